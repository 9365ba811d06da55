//! The carts of `examples/` through a network partition, and their merge policy through a restart and a backup.

#[allow(dead_code, reason = "its `main` only prints what `run` returns")]
#[path = "../../../examples/cart.rs"]
mod rust_cart;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use redis::{Connection, FromRedisValue, RedisResult};

use super::{root, run};
use crate::common::needs::require;
use crate::common::server::{Launch, Server, binary};

const LIBRARY: &str = include_str!("../../../examples/cart.lua");
const KEYS: [&str; 3] = ["cart:node", "cart:python", "cart:rust"];

pub(super) fn connect(server: &Server) -> Connection {
    let client = redis::Client::open(("127.0.0.1", server.port)).unwrap();
    client.get_connection().unwrap()
}

pub(super) fn ask<T: FromRedisValue>(server: &Server, words: &[&str]) -> RedisResult<T> {
    redis::cmd(words[0])
        .arg(&words[1..])
        .query(&mut connect(server))
}

/// Polls until `probe` returns `wanted`. A cluster that forms or heals may answer with errors meanwhile.
pub(super) fn until<T: PartialEq + std::fmt::Debug>(
    wanted: &T,
    mut probe: impl FnMut() -> RedisResult<T>,
) {
    let deadline = Instant::now() + Duration::from_mins(2);
    loop {
        let found = probe();
        if found.as_ref().is_ok_and(|found| found == wanted) {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "wanted {wanted:?}, found {found:?}"
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Runs the program that the key is named after.
fn cart(server: &Server, key: &str, change: &[&str]) -> String {
    let port = server.port.to_string();
    let arguments = [&[port.as_str(), key], change].concat();
    let installed = root().join("target/compat");
    let (program, source) = match key {
        "cart:python" => (installed.join("venv/bin/python"), "examples/cart.py"),
        "cart:node" => ("node".into(), "examples/cart.mjs"),
        _ => return rust_cart::run(&arguments).unwrap(),
    };
    let mut command = Command::new(program);
    command.env("NODE_PATH", installed.join("helpers/node_modules"));
    run(command.arg(root().join(source)).args(arguments))
        .trim()
        .to_owned()
}

fn conflicts(server: &Server) -> RedisResult<BTreeSet<String>> {
    let (mut cursor, mut all) = ("0".to_owned(), BTreeSet::new());
    loop {
        let (next, keys): (String, Vec<String>) =
            ask(server, &["CONFLICTS", &cursor, "PREFIX", "cart:"])?;
        all.extend(keys);
        if next == "0" {
            return Ok(all);
        }
        cursor = next;
    }
}

/// The distinct items and removals in these values, unmerged.
fn lines_of<'v>(values: impl IntoIterator<Item = &'v String>) -> String {
    let lines = values.into_iter().flat_map(|value| value.lines());
    let items: BTreeSet<&str> = lines.map(|line| line.split_once('=').unwrap().1).collect();
    let shown = items
        .into_iter()
        .map(|it| if it.is_empty() { "(removed)" } else { it });
    shown.collect::<Vec<_>>().join(" ")
}

fn stored(server: &Server, key: &str) -> RedisResult<String> {
    let (_, versions): (String, Vec<String>) = ask(server, &["GETVERSIONS", key, "LOCAL"])?;
    Ok(lines_of(&versions))
}

fn three_nodes(directory: &Path) -> [Server; 3] {
    let launch = |name: &str| {
        let launch = Launch::memory(&directory.join(name)).flag("--allow-faults");
        launch.set(&format!("node.name={name}"))
    };
    let first = launch("n1").flag("--found").start();
    let seed = format!("127.0.0.1:{}", first.port + 10_000);
    let [second, third] = ["n2", "n3"].map(|name| launch(name).flag("--seed").flag(&seed).start());
    let nodes = [first, second, third];
    for node in &nodes {
        until(&3, || {
            Ok(ask::<Vec<String>>(node, &["RING", "OWNERS", "any"])?.len())
        });
        until(&"none".to_owned(), || {
            let status: BTreeMap<String, redis::Value> = ask(node, &["RING", "STATUS"])?;
            Ok(redis::from_redis_value_ref(&status["change"])?)
        });
    }
    nodes
}

#[test]
#[ignore = "second tier: outside programs"]
fn a_removed_item_stays_removed_in_python_node_and_rust() {
    require!(Part("helpers"));
    let directory = tempfile::tempdir().unwrap();
    let nodes = three_nodes(directory.path());
    let [alone, second, third] = &nodes;
    // One of three nodes can read and write by itself only with this policy.
    let policy = [
        "POLICY",
        "SET",
        "cart:",
        "MERGE",
        "cart_merge",
        "W",
        "1",
        "READS",
        "AVAILABLE",
    ];
    until(&(), || {
        ask(alone, &["FUNCTION", "LOAD", "REPLACE", LIBRARY])
    });
    until(&(), || ask(alone, &policy));
    for key in KEYS {
        until(&(), || ask(second, &["SET", key, "", "EX", "3600"]));
        for node in &nodes {
            until(&1, || {
                Ok(
                    ask::<(String, Vec<String>)>(node, &["GETVERSIONS", key, "LOCAL"])?
                        .1
                        .len(),
                )
            });
        }
        cart(second, key, &["add", "milk"]);
    }
    for node in &nodes {
        until(&true, || {
            Ok(ask::<redis::Value>(node, &["POLICY", "GET", "cart:"])? != redis::Value::Nil)
        });
        for key in KEYS {
            until(&"milk".to_owned(), || stored(node, key));
        }
    }

    ask::<()>(alone, &["RING", "CUT", "n2", "n3"]).unwrap();
    for node in [second, third] {
        ask::<()>(node, &["RING", "CUT", "n1"]).unwrap();
    }
    // Until a node notices the cut, it can forward a write across it, and the outcome is unknown.
    for (node, reachable) in nodes.iter().zip([1_i64, 2, 2]) {
        until(&reachable, || {
            let status: BTreeMap<String, redis::Value> = ask(node, &["RING", "STATUS"])?;
            Ok(redis::from_redis_value_ref(&status["reachable"])?)
        });
    }
    for key in KEYS {
        assert_eq!(cart(alone, key, &["remove", "milk"]), "", "{key}");
        assert_eq!(cart(third, key, &["add", "eggs"]), "eggs milk", "{key}");
    }
    for node in &nodes {
        ask::<()>(node, &["RING", "CUT"]).unwrap();
    }

    for key in KEYS {
        for node in &nodes {
            // A sibling still has the milk.
            until(&"(removed) eggs milk".to_owned(), || stored(node, key));
            until(&"(removed) eggs".to_owned(), || {
                Ok(lines_of([&ask(node, &["GET", key])?]))
            });
        }
    }
    until(&KEYS.map(str::to_owned).into(), || conflicts(second));
    for key in KEYS {
        assert_eq!(cart(alone, key, &["add", "tea"]), "eggs tea", "{key}");
        until(&true, || Ok(ask::<i64>(alone, &["TTL", key])? > 0));
        until(&"(removed) eggs tea".to_owned(), || stored(third, key));
    }
}

#[test]
#[ignore = "second tier: outside programs"]
fn siblings_merge_after_a_restart_and_after_a_restore() {
    let directory = tempfile::tempdir().unwrap();
    let launch =
        Launch::fjall(&directory.path().join("data"), "os").set("storage.cache_bytes=1048576");
    let server = launch.start();
    ask::<()>(&server, &["FUNCTION", "LOAD", LIBRARY]).unwrap();
    ask::<()>(&server, &["POLICY", "SET", "cart:", "MERGE", "cart_merge"]).unwrap();
    // More than the cache holds, so that some conflicts are only on disk.
    let large = format!("a={}\n", "x".repeat(40_000));
    let mut keys: BTreeSet<String> = (0..50).map(|number| format!("cart:{number}")).collect();
    for key in &keys {
        ask::<()>(&server, &["PUTCTX", key, "", &large]).unwrap();
        ask::<()>(&server, &["PUTCTX", key, "", "a=\nb=eggs\n"]).unwrap();
    }
    ask::<()>(&server, &["PUTCTX", "cart:deleted", "", "c=tea\n"]).unwrap();
    ask::<()>(&server, &["DELCTX", "cart:deleted", ""]).unwrap();
    ask::<()>(&server, &["SET", "cart:plain", "d=milk\n"]).unwrap();
    keys.insert("cart:deleted".to_owned());
    let check = |server: &Server| {
        assert_eq!(conflicts(server).unwrap(), keys);
        let values: Vec<String> = ask(server, &["MGET", "cart:7", "cart:deleted"]).unwrap();
        assert_eq!(values, ["a=\nb=eggs\n", "c=tea\n"]);
    };
    let admin = |server: &Server, verb: &str, backup: &str, more: &[&str]| {
        let address = format!("127.0.0.1:{}", server.port);
        let mut command = Command::new(binary());
        command.args(["admin", "--addr", &address, verb]);
        run(command.arg(directory.path().join(backup)).args(more));
    };
    let restored = |backup: &str, more: &[&str]| {
        let fresh = Launch::memory(&directory.path().join("fresh")).start();
        admin(&fresh, "restore", backup, more);
        fresh
    };

    server.terminate();
    let server = launch.start();
    check(&server);
    admin(&server, "backup", "complete", &[]);
    check(&restored("complete", &[]));
    check(&restored("complete", &["anew"]));

    ask::<()>(&server, &["FUNCTION", "FLUSH"]).unwrap();
    admin(&server, "backup", "without-function", &[]);
    let fresh = restored("without-function", &[]);
    let policy: Vec<String> = ask(&fresh, &["POLICY", "GET", "cart:"]).unwrap();
    assert_eq!(policy, ["conflict", "siblings"]);
    assert_eq!(conflicts(&fresh).unwrap(), keys);
}
