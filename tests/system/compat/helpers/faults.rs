//! Writers in all languages share one key on four nodes, through a kill and a split.

use std::collections::BTreeSet;
use std::sync::mpsc::{self, Receiver};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::cluster::Cluster;
use super::driver::{CLUSTER_LIBRARIES, Driver, LIBRARIES, install_helpers, modes};
use crate::common::server::Server;
use crate::compat::carts::{ask, until};

/// Adds unique items until it is stopped.
struct Writer {
    acknowledgements: Receiver<()>,
    thread: JoinHandle<(Driver, Vec<String>)>,
}

impl Writer {
    fn start(library: &str, node: &Server, key: &str) -> Self {
        let (key, port) = (key.to_owned(), node.port);
        let mut driver = Driver::start(library, modes(library)[0], port);
        // A fast writer waits for the slow ones, which bounds the size of the value.
        let (sender, acknowledgements) = mpsc::sync_channel(10);
        let thread = thread::spawn(move || {
            let mut acknowledged = Vec::new();
            for number in 0..u32::MAX {
                let item = format!("{}-{port}-{number}", driver.name);
                let outcome = driver.call(&key, &format!("add {item}"));
                if outcome == "unknown" {
                    continue;
                }
                assert!(outcome.starts_with("ok "), "{item}: {outcome}");
                acknowledged.push(item);
                if sender.send(()).is_err() {
                    break;
                }
            }
            (driver, acknowledged)
        });
        Self {
            acknowledgements,
            thread,
        }
    }

    /// Returns the driver and its acknowledged items.
    fn stop(self) -> (Driver, Vec<String>) {
        drop(self.acknowledgements);
        self.thread.join().unwrap()
    }
}

/// Waits until each writer has begun and finished an update, and leaves all of them running.
fn await_progress(writers: &[Writer]) {
    for _ in 0..3 {
        for writer in writers {
            writer.acknowledgements.try_iter().for_each(drop);
        }
        for writer in writers {
            writer
                .acknowledgements
                .recv_timeout(Duration::from_mins(2))
                .unwrap();
        }
    }
}

/// Waits for a key whose seat is the first node. The side of the other two owners has a read quorum in the split.
fn choose_key(node: &Server) -> String {
    let find = || {
        let mut keys = (0..200).map(|number| format!("wishes:{number}"));
        keys.find(|key| {
            let owners: Vec<String> = ask(node, &["RING", "OWNERS", key]).unwrap();
            owners.len() == 3 && owners[0] == "n1" && !owners.iter().any(|name| name == "n2")
        })
    };
    until(&true, || Ok(find().is_some()));
    find().unwrap()
}

fn missing_items(outcome: &str, items: &[String]) -> Vec<String> {
    let found: BTreeSet<&str> = outcome.split(' ').collect();
    items
        .iter()
        .filter(|item| !found.contains(item.as_str()))
        .cloned()
        .collect()
}

/// A cluster client must also route PEXPIRETIME, DELCTX and TYPE.
fn check_the_other_commands(driver: &mut Driver, node: &Server) {
    let key = &format!("wishes:{}", driver.name);
    ask::<()>(node, &["SET", key, "[]", "EX", "3600"]).unwrap();
    driver.check(key, "add tea", "ok tea");
    assert!(ask::<i64>(node, &["TTL", key]).unwrap() > 0);
    driver.check(key, "delete", "ok");
    driver.check(key, "get", "missing");
}

#[test]
#[ignore = "second tier: outside programs"]
fn concurrent_writers_lose_no_item_through_a_kill_and_a_split() {
    install_helpers();
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path());
    let key = &choose_key(&cluster.nodes[0]);
    let start = |at: usize| LIBRARIES.map(|it| Writer::start(it, &cluster.nodes[at], key));
    let writers: Vec<Writer> = [0, 2].into_iter().flat_map(start).collect();
    await_progress(&writers);

    cluster.nodes.remove(0).kill();
    await_progress(&writers[LIBRARIES.len()..]);
    // Regression: Spring on Jedis never reached a node that its first map had lacked.
    let port = cluster.slot_ports[1];
    let mut cluster_drivers = CLUSTER_LIBRARIES.map(|it| Driver::start(it, "cluster", port));
    for driver in &mut cluster_drivers {
        until(&true, || Ok(driver.call(key, "get").starts_with("ok ")));
    }
    cluster.nodes.insert(0, cluster.launches[0].start());
    cluster.await_status("reachable", "4");
    await_progress(&writers);

    cluster.split();
    await_progress(&writers);
    let (mut drivers, items): (Vec<_>, Vec<_>) = writers.into_iter().map(Writer::stop).unzip();
    let items = items.concat();
    println!("{} items were acknowledged", items.len());
    for driver in &mut drivers {
        let missing = missing_items(&driver.call(key, "get"), &items);
        assert!(!missing.is_empty(), "each side must lack the other's items");
    }

    cluster.heal();
    drivers.extend(cluster_drivers);
    drivers.push(Driver::start("ioredis", "pipelined", port));
    for request in ["get", "add last"] {
        for driver in &mut drivers {
            until(&None, || {
                let outcome = driver.call(key, request);
                let missing = missing_items(&outcome, &items).len();
                let name = &driver.name;
                Ok((missing > 0).then(|| format!("{name} lacks {missing} items: {outcome:.300}")))
            });
        }
    }
    for driver in &mut drivers[2 * LIBRARIES.len()..] {
        check_the_other_commands(driver, &cluster.nodes[0]);
    }
    // Regression: some calls threw MOVED.
    let pipelined = drivers.last_mut().unwrap();
    (0..10).for_each(|_| pipelined.check("wishes:absent", "get", "missing"));
}
