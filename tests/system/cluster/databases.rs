//! Tests more than 16 databases, whose indexes differ from their stored numbers.

use super::nodes::{Cluster, field, siblings, texts};
use super::operations::says;
use crate::common::server::Launch;
use crate::common::wire::{Reply, Wire};
use crate::common::writers::until;

/// Both sides of the internal database, and numbers that look like the marks of a read request.
const INDEXES: [u8; 8] = [0, 15, 16, 31, 127, 191, 253, 254];
const SETTINGS: [&str; 2] = ["client.databases=255", "cluster.partitions=64"];
const KEYS: [&str; 3] = ["a", "b", "strong:c"];

/// Runs commands, and returns the last reply.
fn run(wire: &mut Wire, commands: &str) -> Reply {
    let mut last = Reply::ok();
    for command in commands.split("; ") {
        last = wire.ask(command).unwrap();
        assert!(!last.is_error(), "{command}: {last:?}");
    }
    last
}

fn has_all(wire: &mut Wire) -> bool {
    INDEXES.iter().all(|index| {
        run(wire, &format!("SELECT {index}"));
        let value = Reply::Bulk(Some(index.to_string().into()));
        KEYS.iter()
            .all(|key| wire.ask(&format!("GET {key}")).unwrap() == value)
    })
}

#[test]
fn a_single_node_restarts_with_more_databases_and_shows_their_indexes() {
    let directory = tempfile::tempdir().unwrap();
    let launch = Launch::fjall(directory.path(), "os").set(SETTINGS[1]);
    assert!(
        launch
            .start()
            .connect()
            .ask("SELECT 16")
            .unwrap()
            .is_error()
    );
    let server = launch.clone().flag("--databases").flag("64").start();
    let (wire, listener) = (&mut server.connect(), &mut server.connect());
    assert!(wire.ask("SELECT 64").unwrap().is_error());
    run(
        listener,
        "CONFIG SET notify-keyspace-events KA; PSUBSCRIBE *",
    );
    run(
        wire,
        "SELECT 16; SET k v; COPY k k DB 63; MOVE k 17; SWAPDB 17 40",
    );
    assert_eq!(texts(listener.read().unwrap())[2], "__keyspace@16__:k");
    let text = |reply: Reply| String::from_utf8(reply.bytes().unwrap()).unwrap();
    assert!(text(run(wire, "CLIENT INFO")).contains(" db=16 "));
    server.kill();
    let server = launch.start();
    let info = text(run(&mut server.connect(), "SELECT 63; INFO keyspace"));
    let used = info.lines().filter_map(|it| Some(it.split_once(':')?.0));
    assert_eq!(used.collect::<Vec<_>>(), ["db40", "db63"]);
}

#[test]
#[ignore = "second tier: four nodes build the trees of 255 databases"]
fn every_database_is_replicated_repaired_backed_up_and_flushed() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), 3, &SETTINGS);
    let (wire, port) = (&mut cluster.wire(0), cluster.address(0).1);
    run(wire, "QUORUM TIMEOUT 20000");
    until("the policy is active", || {
        wire.ask("POLICY SET strong: STRONG").unwrap() == Reply::ok()
    });
    for index in INDEXES {
        run(
            wire,
            &format!("MULTI; SELECT {index}; SET a {index}; SET b {index}; EXEC"),
        );
        run(wire, &format!("SET strong:c {index}"));
    }
    cluster.kill(2);
    cluster.empty_disk(2);
    cluster.restart(2);
    cluster.until("each node has its own copies", |wire| {
        INDEXES.iter().all(|index| {
            let own = run(wire, &format!("SELECT {index}; GETVERSIONS a LOCAL"));
            siblings(own) == [index.to_string()]
        })
    });
    // The new node has the default in its own configuration.
    cluster.add();
    cluster.until_whole();
    cluster.until("the join has finished", |wire| {
        field(&run(wire, "RING STATUS"), "change") == Some(&Reply::Bulk(Some("none".into())))
    });
    cluster.until("each node reads all keys", has_all);
    for (save, load) in [("backup", "restore"), ("export", "import")] {
        let (path, data) = (directory.path().join(save), directory.path().join(load));
        says(port, &[save, path.to_str().unwrap()], 0);
        let other = Launch::fjall(&data, "os")
            .set(SETTINGS[0])
            .set(SETTINGS[1])
            .start();
        says(other.port, &[load, path.to_str().unwrap()], 0);
        assert!(has_all(&mut other.connect()), "{load}");
    }
    assert_eq!(
        run(wire, "SELECT 16; FLUSHDB; SELECT 15; DBSIZE"),
        Reply::Integer(3)
    );
    assert_eq!(run(wire, "FLUSHALL; SELECT 254; DBSIZE"), Reply::Integer(0));
}
