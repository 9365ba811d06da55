//! Commands that write a whole large collection, while other clients use other keys.
//!
//! `DYNAMO_MEMBERS=1000000` sets the size of the collection.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use super::nodes::{Cluster, figure};
use crate::common::wire::{Reply, Wire};

/// In the second tier's build, this many take about as long as a million in a release build.
const MEMBERS: i64 = 400_000;

const PATIENCE: Duration = Duration::from_mins(2);

fn down_marks(wires: &mut [Wire]) -> usize {
    wires
        .iter_mut()
        .map(|wire| figure(wire, "peers_believed_down"))
        .sum()
}

/// Increments keys of all partitions until it is stopped. Returns what the first failed request has got.
fn increment(mut wire: Wire, client: usize, is_stopped: &AtomicBool) -> Option<String> {
    for number in (0..).take_while(|_| !is_stopped.load(Relaxed)) {
        match wire.ask(&format!("INCR other:{client}:{number}")) {
            Ok(Reply::Integer(1)) => std::thread::sleep(Duration::from_millis(20)),
            other => return Some(format!("{other:?}")),
        }
    }
    None
}

fn stays_in_service(settings: &[&str], is_strong: bool) {
    let members = std::env::var("DYNAMO_MEMBERS").map_or(MEMBERS, |it| it.parse().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with(directory.path(), 3, settings);
    let wires = || {
        let wires = cluster.wires();
        wires
            .iter()
            .for_each(|wire| wire.timeout(PATIENCE).unwrap());
        wires
    };
    let mut writers = wires();
    if is_strong {
        let reply = writers[0].call(&[b"POLICY", b"SET", b"", b"STRONG"]);
        assert_eq!(reply.unwrap(), Reply::ok());
    }
    for first in (0..members).step_by(1_000) {
        let pairs = (first..members.min(first + 1_000)).map(|it| format!("{it} member{it}"));
        let reply = writers[0].ask(&format!(
            "ZADD next {}",
            pairs.collect::<Vec<_>>().join(" ")
        ));
        assert!(matches!(reply, Ok(Reply::Integer(1..))), "{reply:?}");
    }
    let (marks, is_stopped) = (down_marks(&mut writers), &AtomicBool::new(false));
    let (replies, failures) = std::thread::scope(|scope| {
        let others = wires().into_iter().enumerate();
        let others =
            others.map(|(client, wire)| scope.spawn(move || increment(wire, client, is_stopped)));
        let others: Vec<_> = others.collect();
        let commands = [
            "COPY next live",
            "ZUNIONSTORE live 1 next",
            "RENAME next live",
        ];
        let asked = writers.iter_mut().zip(commands);
        let replies: Vec<_> = asked
            .map(|(wire, command)| wire.ask(command).ok())
            .collect();
        // The last replica merges after the reply.
        std::thread::sleep(Duration::from_secs(2));
        is_stopped.store(true, Relaxed);
        let failures = others.into_iter().filter_map(|it| it.join().unwrap());
        (replies, failures.collect::<Vec<_>>())
    });
    let expected = [Reply::Integer(1), Reply::Integer(members), Reply::ok()];
    assert_eq!(replies, expected.map(Some));
    assert_eq!(failures, [""; 0]);
    assert_eq!(down_marks(&mut writers), marks);
    for wire in &mut writers {
        assert_eq!(wire.ask("ZCARD live").unwrap(), Reply::Integer(members));
    }
}

#[test]
#[ignore = "second tier: slow"]
fn no_connection_closes_and_no_node_is_marked_down_under_the_recipe() {
    let settings = [
        "node.workers=1",
        "cluster.partitions=1",
        "client.when_cut_off=close",
        "client.unknown_outcome=close",
    ];
    stays_in_service(&settings, true);
}

#[test]
#[ignore = "second tier: slow"]
fn no_request_fails_and_no_node_is_marked_down_on_default_nodes() {
    stays_in_service(&["node.workers=1"], false);
}
