//! Search on real nodes, with their own threads, through a kill and a restart.

use super::nodes::{Cluster, field};
use crate::common::server::Launch;
use crate::common::wire::{Reply, Wire};

const HASHES: &str = "FT.CREATE hashes PREFIX 1 h: SCHEMA color TAG n NUMERIC";
const DOCUMENTS: &str = "FT.CREATE documents ON JSON PREFIX 1 d: SCHEMA $.text AS text TEXT";

fn write(wire: &mut Wire, numbers: std::ops::Range<i64>) {
    for n in numbers {
        let color = ["red", "blue"][n as usize % 2];
        for command in [
            format!("HSET h:{n} color {color} n {n}"),
            format!(r#"JSON.SET d:{n} $ {{"text":"running,{color}"}}"#),
        ] {
            // The seats may be moving. Both writes can be repeated.
            assert!(
                (0..20).any(|_| !wire.ask(&command).unwrap().is_error()),
                "{command}"
            );
        }
    }
}

/// A query may fail while a busy machine moves the seats, but its first result must be complete.
fn query(wire: &mut Wire, command: &str) -> Vec<Reply> {
    let mut replies = (0..10).map(|_| wire.ask(command).unwrap());
    match replies.find(|it| !it.is_error()) {
        Some(Reply::Array(items)) => items,
        other => panic!("{command}: {other:?}"),
    }
}

fn bulk(text: impl std::fmt::Display) -> Reply {
    Reply::Bulk(Some(text.to_string().into()))
}

/// Checks the indexes over the first `count` keys, which is an even number.
fn check(wire: &mut Wire, count: i64) {
    let last = query(
        wire,
        "FT.SEARCH hashes @color:{blue} SORTBY n DESC LIMIT 0 1 RETURN 1 n",
    );
    let row = Reply::Array(vec![bulk("n"), bulk(count - 1)]);
    assert_eq!(
        last,
        [
            Reply::Integer(count / 2),
            bulk(format!("h:{}", count - 1)),
            row
        ]
    );
    let found = query(wire, "FT.SEARCH documents runs LIMIT 0 1000");
    assert_eq!(
        (&found[0], found.len() as i64),
        (&Reply::Integer(count), 1 + 2 * count)
    );
    let groups = query(
        wire,
        "FT.AGGREGATE hashes * GROUPBY 0 REDUCE SUM 1 @n AS sum",
    );
    assert_eq!(
        field(&groups[1], "sum"),
        Some(&bulk(count * (count - 1) / 2))
    );
}

#[test]
fn a_single_node_builds_its_indexes_again_after_a_kill() {
    let directory = tempfile::tempdir().unwrap();
    let launch = Launch::fjall(directory.path(), "everysec");
    let server = launch.start();
    let wire = &mut server.connect();
    write(wire, 0..150);
    for command in [HASHES, DOCUMENTS, "SAVE"] {
        assert_eq!(wire.ask(command).unwrap(), Reply::ok());
    }
    write(wire, 150..300);
    check(wire, 300);

    server.kill();
    let server = launch.start();
    let wire = &mut server.connect();
    check(wire, 300);
    assert_eq!(query(wire, "FT.INFO hashes")[9], Reply::Integer(300));
    assert_eq!(wire.ask("FT.DROPINDEX hashes DD").unwrap(), Reply::ok());
    assert_eq!(wire.ask("DBSIZE").unwrap(), Reply::Integer(300));
    assert_eq!(wire.ask("FLUSHALL").unwrap(), Reply::ok());

    server.kill();
    assert_eq!(
        launch.start().connect().ask("FT._LIST").unwrap(),
        Reply::Array(Vec::new())
    );
}

#[test]
fn every_node_finds_all_writes_while_one_is_dead_and_after_its_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), 3, &[]);
    assert_eq!(cluster.wire(0).ask(HASHES).unwrap(), Reply::ok());
    write(&mut cluster.wire(1), 0..40);

    cluster.kill(0);
    cluster.until("a second index is created", |wire| {
        wire.ask(DOCUMENTS).unwrap() == Reply::Error("Index already exists".into())
    });
    write(&mut cluster.wire(2), 40..60);
    cluster.wires().iter_mut().for_each(|wire| check(wire, 60));

    // The node has missed writes and a definition.
    cluster.restart(0);
    cluster.wires().iter_mut().for_each(|wire| check(wire, 60));
    cluster.until_whole();
    cluster.until_settled();
    cluster.wires().iter_mut().for_each(|wire| check(wire, 60));
}
