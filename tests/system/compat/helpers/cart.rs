//! All languages share carts through a split, and no removed item returns.

use super::cluster::Cluster;
use super::driver::{Driver, LIBRARIES, install_helpers, modes};
use crate::common::server::Server;
use crate::compat::carts::{ask, until};

/// Each cart starts with milk and tea. One side makes these removals, while the other adds eggs, and tea again.
const REMOVALS: [&[&str]; 2] = [&["cart-remove milk", "cart-remove tea"], &["cart-clear"]];

fn values(node: &Server, words: &[&str]) -> redis::RedisResult<Vec<String>> {
    Ok(ask::<(String, Vec<String>)>(node, words)?.1)
}

/// Waits until all three owners have both items, because a side can remove only what it has seen.
fn await_copies(nodes: &[Server], key: &str) {
    until(&3, || {
        let mut complete = 0;
        for node in nodes {
            let stored = values(node, &["GETVERSIONS", key, "LOCAL"])?.concat();
            complete += usize::from(stored.contains("=milk\n") && stored.contains("=tea\n"));
        }
        Ok(complete)
    });
}

fn await_items(driver: &mut Driver, key: &str, items: &str) {
    until(&format!("{}: ok {items}", driver.name), || {
        let outcome = driver.call(key, "cart-get");
        Ok(format!("{}: {outcome}", driver.name))
    });
}

#[test]
#[ignore = "second tier: outside programs"]
fn no_removed_item_returns_in_any_language() {
    install_helpers();
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(directory.path());
    let nodes = &cluster.nodes;
    // Neighbours in the list are on different sides, and share carts.
    let mut drivers = Vec::new();
    let mut carts = Vec::new();
    for (remover, library) in LIBRARIES.into_iter().enumerate() {
        let port = nodes[remover % 2 * 2].port;
        drivers.push(Driver::start(library, modes(library)[0], port));
        let adder = if remover == 0 { 1 } else { remover - 1 };
        for (number, removals) in REMOVALS.into_iter().enumerate() {
            let key = format!("wishes:cart:{library}:{number}");
            carts.push((key, remover, adder, removals));
        }
    }
    for (key, remover, adder, _) in &carts {
        drivers[*adder].check(key, "cart-add milk", "ok");
        drivers[*remover].check(key, "cart-add tea", "ok");
        await_copies(nodes, key);
    }

    cluster.split();
    cluster.await_status("reachable", "2");
    for (key, remover, adder, removals) in &carts {
        for removal in *removals {
            drivers[*remover].check(key, removal, "ok");
        }
        drivers[*adder].check(key, "cart-add eggs", "ok");
        drivers[*adder].check(key, "cart-add tea", "ok");
        await_items(&mut drivers[*adder], key, "eggs milk tea");
    }

    cluster.heal();
    for (key, remover, ..) in &carts {
        for driver in &mut drivers {
            await_items(driver, key, "eggs tea");
        }
        // Those reads have merged a sibling that still has the milk.
        until(&true, || {
            let siblings = values(&nodes[1], &["GETVERSIONS", key])?;
            Ok(siblings.len() > 1 && siblings.concat().contains("=milk\n"))
        });
        drivers[*remover].check(key, "cart-add bread", "ok");
        for driver in &mut drivers {
            await_items(driver, key, "bread eggs tea");
        }
    }
}
