//! Tests membership changes on clusters with data, under load.

use std::thread::sleep;
use std::time::{Duration, Instant};

use super::clients::with_load;
use super::faults::{broken, fail};
use super::history::{Op, Outcome};
use super::nodes::{Cluster, Engine, field, number};
use crate::common::wire::{Reply, Wire, encode};

/// The number of keys written before a change, for a large transfer. `SOME` is for a small one.
const MANY: usize = 100_000;
pub(super) const SOME: usize = 10_000;

/// Time allowed for the transfer, in a debug build on a busy machine.
const MOVED: Duration = Duration::from_secs(90);

pub(super) fn fill(wire: &mut Wire, count: usize) {
    for batch in (0..count).collect::<Vec<_>>().chunks(1_000) {
        let mut request = Vec::new();
        for n in batch {
            let (key, value) = (format!("old:{n}"), format!("value {n}"));
            request.extend_from_slice(&encode(&[b"SET", key.as_bytes(), value.as_bytes()]));
        }
        wire.send(&request).unwrap();
        for _ in batch {
            assert_eq!(wire.read().unwrap(), Reply::ok());
        }
    }
}

/// Checks every key's value with quorum reads through node `n`.
pub(super) fn all_there(cluster: &Cluster, n: usize, count: usize) {
    let keys: Vec<String> = (0..count).map(|n| format!("old:{n}")).collect();
    let replies = cluster.ask_each(n, &keys, |key| vec!["GET".to_owned(), key.to_owned()]);
    let lost = replies
        .iter()
        .enumerate()
        .filter(|(n, reply)| **reply != Reply::Bulk(Some(format!("value {n}").into_bytes())));
    let lost: Vec<_> = lost.collect();
    assert!(
        lost.is_empty(),
        "{} of {count} keys are not there: {:?}",
        lost.len(),
        lost.first()
    );
}

/// Waits until all running nodes report a stable layout with this many members.
pub(super) fn until_changed(cluster: &Cluster, members: usize) {
    let deadline = Instant::now() + MOVED;
    for n in cluster.running() {
        let mut wire = cluster.wire(n);
        loop {
            let status = wire.ask("RING STATUS").unwrap();
            let change = field(&status, "change").cloned().and_then(Reply::bytes);
            let of = |name| number(&status, name);
            if change.as_deref() == Some(b"none")
                && of("members") == members as i64
                && of("partitions_without_seat") == 0
            {
                break;
            }
            if Instant::now() > deadline {
                let logs: Vec<String> = (0..cluster.len()).map(|n| cluster.output(n)).collect();
                panic!(
                    "the layout does not change:\n{status:?}\n{}",
                    logs.join("\n")
                );
            }
            sleep(Duration::from_millis(50));
        }
    }
}

/// Runs a command that must succeed.
pub(super) fn told(wire: &mut Wire, command: &str) -> Reply {
    let reply = wire.ask(command).unwrap();
    assert!(!reply.is_error(), "{command}: {reply:?}");
    reply
}

/// The failed operations, except for errors that client libraries retry.
pub(super) fn refused(history: &[Op]) -> Vec<String> {
    let again = ["TRYAGAIN", "CLUSTERDOWN", "LOADING"];
    let failed = history
        .iter()
        .filter(|op| op.outcome != Outcome::Acknowledged);
    let failed = failed.filter(|op| !again.iter().any(|word| op.error_text.starts_with(word)));
    failed
        .map(|op| {
            let took = op.ended.saturating_sub(op.began);
            format!(
                "failed at {:?} after {took:?}: {:?} {}",
                op.began, op.did, op.error_text
            )
        })
        .collect()
}

#[test]
#[ignore = "second tier: a long fault test"]
fn one_node_with_records_grows_to_three_under_load() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 1, Engine::Fjall);
    fill(&mut cluster.wire(0), MANY);
    let addresses = [cluster.address(0)];
    let began = Instant::now();
    let (history, took) = with_load(("growth", began), &addresses, || {
        sleep(Duration::from_millis(300));
        cluster.add();
        cluster.add();
        // One node crashes during the transfer, and resumes it after a restart.
        cluster.until("the change has begun", |wire| {
            let status = wire.ask("RING STATUS").unwrap();
            let change = field(&status, "change").cloned().and_then(Reply::bytes);
            change.is_some_and(|change| change.starts_with(b"to layout"))
        });
        cluster.kill(2);
        sleep(Duration::from_millis(700));
        cluster.restart(2);
        until_changed(cluster, 3);
        let took = began.elapsed();
        sleep(Duration::from_millis(300));
        took
    });
    eprintln!(
        "{} operations while {MANY} keys moved in {took:?}",
        history.len()
    );
    let (mut wrong, _) = broken(cluster, &history, false, began.elapsed());
    wrong.extend(refused(&history));
    fail("growth", wrong);
    // With three replicas, the data survives the loss of any node.
    cluster.kill(0);
    all_there(cluster, 1, MANY);
}

#[test]
#[ignore = "second tier: a long fault test"]
fn members_join_and_leave_under_load() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Memory);
    fill(&mut cluster.wire(0), SOME);
    let stay = [cluster.address(0), cluster.address(2)];
    let began = Instant::now();
    let (history, ()) = with_load(("leave", began), &stay, || {
        cluster.add();
        until_changed(cluster, 4);
        let mut wire = cluster.wire(0);
        let missing = wire.ask("RING STAGE LEAVE n9").unwrap();
        assert!(matches!(missing, Reply::Error(text) if text.contains("no node is called 'n9'")));
        told(&mut wire, "RING STAGE LEAVE n2");
        // Another node shows the same plan, and refuses to commit a different one.
        let mut other = cluster.wire(3);
        let plan = loop {
            let plan = other.ask("RING PLAN").unwrap();
            if !plan.is_error() {
                break plan;
            }
            sleep(Duration::from_millis(50));
        };
        let hash = field(&plan, "hash")
            .cloned()
            .and_then(Reply::bytes)
            .unwrap();
        let hash = String::from_utf8(hash).unwrap();
        assert_eq!(number(&plan, "moves"), 192, "{plan:?}");
        let wrong = other.ask("RING COMMIT 0123456789abcdef").unwrap();
        assert!(matches!(wrong, Reply::Error(text) if text.contains(&hash)));
        told(&mut other, &format!("RING COMMIT {hash}"));
        cluster.until_ended(1);
        until_changed(cluster, 3);
    });
    let mut wrong = refused(&history);
    // A drained node has no seats, so stopping it does not affect clients.
    told(&mut cluster.wire(0), "RING DRAIN n4");
    cluster.until("n4 has no seat", |wire| {
        let status = wire.ask("RING STATUS").unwrap();
        let Some(Reply::Array(nodes)) = field(&status, "nodes") else {
            return false;
        };
        let name = |node: &&Reply| field(node, "name") == Some(&Reply::Bulk(Some(b"n4".to_vec())));
        nodes
            .iter()
            .find(name)
            .is_some_and(|node| number(node, "seated") == 0)
    });
    let (drained, ()) = with_load(("drain", began), &stay, || {
        sleep(Duration::from_millis(300));
        cluster.stop(3);
        sleep(Duration::from_millis(700));
    });
    let failed = drained
        .iter()
        .filter(|op| op.outcome != Outcome::Acknowledged);
    wrong.extend(failed.map(|op| format!("failed at the stop: {:?} {}", op.did, op.error_text)));
    fail("come and go", wrong);
    cluster.restart(3);
    cluster.until("all three are there", |wire| {
        number(&wire.ask("RING STATUS").unwrap(), "reachable") == 3
    });
    all_there(cluster, 2, SOME);
}
