//! Writers in all languages share one key on four nodes, through a kill and a split.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::mpsc::{self, Receiver};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::driver::{Driver, LIBRARIES};
use crate::common::needs::require;
use crate::common::server::{Launch, Server, free_port};
use crate::compat::carts::{ask, until};

const NAMES: [&str; 4] = ["n1", "n2", "n3", "n4"];

/// Adds unique items until it is stopped.
struct Writer {
    acknowledgements: Receiver<()>,
    thread: JoinHandle<(Driver, Vec<String>)>,
}

impl Writer {
    fn start(library: &str, node: &Server, key: &str) -> Self {
        let (key, port) = (key.to_owned(), node.port);
        let mut driver = Driver::start(library, "resp3", port);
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

fn launches(directory: &Path, cluster_ports: [u16; 4]) -> Vec<Launch> {
    let mut launches: Vec<Launch> = Vec::new();
    for (name, cluster_port) in NAMES.into_iter().zip(cluster_ports) {
        let launch = Launch::fjall(&directory.join(name), "everysec")
            .flag("--allow-faults")
            .set(&format!("node.name={name}"))
            .set(&format!("client.cluster_port={cluster_port}"));
        launches.push(match launches.first() {
            Some(first) => launch.flag(format!("--seed=127.0.0.1:{}", first.port + 10_000)),
            None => launch.flag("--found"),
        });
    }
    launches
}

fn await_status(nodes: &[Server], field: &str, wanted: &str) {
    for node in nodes {
        until(&wanted.to_owned(), || {
            let status: BTreeMap<String, redis::Value> = ask(node, &["RING", "STATUS"])?;
            Ok(redis::from_redis_value_ref(&status[field])?)
        });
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

#[test]
#[ignore = "second tier: outside programs"]
fn concurrent_writers_lose_no_item_through_a_kill_and_a_split() {
    require!(Part("helpers"));
    let directory = tempfile::tempdir().unwrap();
    let cluster_ports = NAMES.map(|_| free_port());
    let launches = launches(directory.path(), cluster_ports);
    let mut nodes: Vec<Server> = launches.iter().map(Launch::start).collect();
    await_status(&nodes, "reachable", "4");
    await_status(&nodes, "change", "none");
    let policy = ["POLICY", "SET", "wishes:", "SIBLINGS", "READS", "AVAILABLE"];
    until(&(), || ask(&nodes[0], &policy));
    let key = &choose_key(&nodes[0]);
    let start = |node| LIBRARIES.map(|library| Writer::start(library, node, key));
    let writers: Vec<Writer> = [&nodes[0], &nodes[2]].into_iter().flat_map(start).collect();
    await_progress(&writers);

    nodes.remove(0).kill();
    await_progress(&writers[LIBRARIES.len()..]);
    nodes.insert(0, launches[0].start());
    await_status(&nodes, "reachable", "4");
    await_progress(&writers);

    for (side, [a, b]) in nodes.chunks(2).zip([["n3", "n4"], ["n1", "n2"]]) {
        for node in side {
            ask::<()>(node, &["RING", "CUT", a, b]).unwrap();
        }
    }
    await_progress(&writers);
    let (mut drivers, items): (Vec<_>, Vec<_>) = writers.into_iter().map(Writer::stop).unzip();
    let items = items.concat();
    println!("{} items were acknowledged", items.len());
    for driver in &mut drivers {
        let missing = missing_items(&driver.call(key, "get"), &items);
        assert!(!missing.is_empty(), "each side must lack the other's items");
    }

    for node in &nodes {
        ask::<()>(node, &["RING", "CUT"]).unwrap();
    }
    let cluster_clients = ["redis-py", "ioredis", "go-redis"];
    await_status(&nodes, "reachable", "4");
    drivers.extend(cluster_clients.map(|it| Driver::start(it, "cluster", cluster_ports[1])));
    drivers.push(Driver::start("ioredis", "pipelined", cluster_ports[1]));
    for request in ["get", "add last"] {
        for driver in &mut drivers {
            until(&Vec::new(), || {
                Ok(missing_items(&driver.call(key, request), &items))
            });
        }
    }
    // Regression: some calls threw MOVED.
    let pipelined = drivers.last_mut().unwrap();
    (0..10).for_each(|_| pipelined.check("wishes:absent", "get", "missing"));
}
