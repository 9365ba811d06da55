//! A node never passes an empty store, or an old file of Redis, off as the user's data.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, SystemTime};

use super::nodes::number;
use super::operations::says;
use super::peer_logins::seeded;
use crate::common::server::{Launch, Server, page};
use crate::common::wire::{Reply, Wire};
use crate::common::writers::until;

const SNAPSHOT: &[u8] = b"REDIS0004\x00\x01k\x01v\xff";
const AOF: &[u8] = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";

fn fails(wire: &mut Wire, command: &str, text: &str) -> bool {
    matches!(wire.ask(command).unwrap(), Reply::Error(it) if it.contains(text))
}

fn has_key(wire: &mut Wire) -> bool {
    wire.ask("GET k").unwrap() == Reply::Bulk(Some(b"v".to_vec()))
}

fn refuses_data(server: &Server, mut wire: Wire, text: &str) {
    for command in [
        "GET k",
        "SET lock me NX",
        "DBSIZE",
        "SCAN 0",
        "EVAL return 0",
        "SUBSCRIBE c",
        "SYNC",
    ] {
        assert!(fails(&mut wire, command, text), "{command}");
    }
    assert_eq!(number(&wire.ask("RING STATUS").unwrap(), "members"), 1);
    assert_eq!(page(server.port + 2_000, "/readyz").0, 503);
}

fn write(file: &Path, bytes: &[u8]) {
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, bytes).unwrap();
    let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_007);
    File::open(file).unwrap().set_modified(time).unwrap();
}

#[test]
fn a_first_start_beside_a_file_of_redis_waits_for_its_import() {
    for (name, bytes, engine) in [
        ("dump.rdb", SNAPSHOT, "fjall"),
        ("sessions.db", SNAPSHOT, "memory"),
        ("appendonly.aof", AOF, "fjall"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(name);
        write(&file, bytes);
        let launch = Launch::memory(directory.path()).set(&format!("storage.engine={engine}"));
        let launch = launch.set("http.enabled=true");
        launch.start().kill();
        let server = launch.start();
        refuses_data(&server, server.connect(), "LOADING");
        says(server.port, &["import", file.to_str().unwrap()], 0);
        let mut wire = server.connect();
        assert!(has_key(&mut wire), "{name}");
        assert_eq!(page(server.port + 2_000, "/readyz").0, 200);

        for command in ["SAVE", "BGSAVE", "BGREWRITEAOF"] {
            let why = if engine == "memory" {
                "saves nothing"
            } else {
                name
            };
            assert!(fails(&mut wire, command, why), "{name}: {command}");
        }
        assert_eq!(wire.ask("LASTSAVE").unwrap(), Reply::Integer(1_000_000_007));
        let info = wire.ask("INFO persistence").unwrap().bytes().unwrap();
        assert!(
            String::from_utf8(info)
                .unwrap()
                .contains("rdb_last_bgsave_status:err")
        );

        server.terminate();
        let server = launch.start();
        match engine {
            "memory" => refuses_data(&server, server.connect(), "LOADING"),
            _ => assert!(has_key(&mut server.connect()), "{name}"),
        }
    }
}

#[test]
fn a_file_that_is_removed_or_comes_later_stops_no_client() {
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path().join("appendonlydir");
    write(&folder.join("appendonly.aof.1.incr.aof"), AOF);
    let launch = Launch::fjall(directory.path(), "always").set("http.enabled=true");
    let server = launch.start();
    refuses_data(&server, server.connect(), "appendonlydir");
    fs::remove_dir_all(folder).unwrap();
    let mut wire = server.connect();
    for command in ["SET k v", "SAVE"] {
        assert_eq!(wire.ask(command).unwrap(), Reply::ok());
    }
    write(&directory.path().join("dump.rdb"), SNAPSHOT);
    assert!(fails(&mut wire, "BGSAVE", "dump.rdb"));
    server.kill();
    assert!(has_key(&mut launch.start().connect()));
}

/// Regression: the other nodes served the empty store.
#[test]
fn the_peers_of_a_founder_wait_for_its_file_and_ignore_that_of_a_later_node() {
    let directory = tempfile::tempdir().unwrap();
    let node =
        |name: &str| Launch::memory(&directory.path().join(name)).set("cluster.partitions=4");
    let first = node("first");
    let file = first.data.join("dump.rdb");
    write(&file, SNAPSHOT);
    let _founder = first.start();
    let second = seeded(node("second"), &first).start();
    let mut wire = second.connect();
    assert!(fails(&mut wire, "SET lock me NX", "LOADING"));
    says(second.port, &["import", file.to_str().unwrap()], 0);
    until("the peer serves the data", || has_key(&mut wire));

    let third = seeded(node("third"), &first);
    write(&third.data.join("dump.rdb"), SNAPSHOT);
    let third = third.start();
    until("the later node has joined", || {
        let info = wire.ask("INFO").unwrap().bytes().unwrap();
        String::from_utf8(info).unwrap().contains("n_effective:3")
    });
    assert!(fails(&mut third.connect(), "GET k", "LOADING"));
    until("the peer still serves", || has_key(&mut wire));
}

/// Three nodes as in the README. The first loses its disk, and starts with the same command.
fn empty_the_founder(settings: &[&str], first_command: &str, has_flag: bool) {
    let directory = tempfile::tempdir().unwrap();
    let node = |name: &str| {
        let launch = Launch::fjall(&directory.path().join(name), "os").set("node.workers=1");
        let launch = launch.set("cluster.partitions=4").set("http.enabled=true");
        settings.iter().fold(launch, |launch, it| launch.set(it))
    };
    let connect = |server: &Server| {
        let mut wire = server.connect();
        for login in ["AUTH old", "AUTH pw"] {
            wire.ask(login).unwrap();
        }
        wire
    };
    let mut first = node("first");
    let founder = first.start();
    let launches = ["second", "third"].map(|name| seeded(node(name), &first));
    let others = launches.each_ref().map(Launch::start);
    for server in &others {
        let mut wire = connect(server);
        until("it has joined", || {
            let info = wire.ask("INFO").unwrap().bytes().unwrap();
            String::from_utf8(info).unwrap().contains("n_effective:3")
        });
    }
    let mut wire = connect(&founder);
    for command in [first_command, "SET k v"] {
        until(command, || !wire.ask(command).unwrap().is_error());
    }
    founder.kill();
    fs::remove_dir_all(&first.data).unwrap();
    if has_flag {
        first = first.flag("--found");
    }
    let emptied = first.start();
    until("it notices", || {
        emptied.output().contains("has a member at its address")
    });
    refuses_data(&emptied, connect(&emptied), "CLUSTERDOWN");

    // It remembers that while no other member runs.
    drop((emptied, others));
    let emptied = first.start();
    refuses_data(&emptied, connect(&emptied), "--seed");
    drop(emptied);

    let _others = launches.each_ref().map(Launch::start);
    let cured = seeded(first.set("client.password=pw"), &launches[0]).start();
    let mut wire = connect(&cured);
    until("it serves the cluster's data", || has_key(&mut wire));
}

#[test]
fn an_emptied_founder_refuses_its_clients() {
    empty_the_founder(&[], "PING", true);
}

#[test]
#[ignore = "CI: starts many nodes"]
fn an_emptied_founder_notices_a_cluster_with_a_password_or_a_secret() {
    empty_the_founder(&["client.password=pw"], "PING", false);
    empty_the_founder(&[], "CONFIG SET requirepass pw", false);
    empty_the_founder(&["client.password=old"], "CONFIG SET requirepass pw", false);
    empty_the_founder(&["peer.secret=only-for-this-test"], "PING", false);
}
