//! Runs a series of operations on one cluster under load: a rolling restart, a replacement, a join, weight and zone
//! changes, and a node loss. The clients' histories are checked. Another client scans all keys throughout, and sends
//! each SCAN call to a different node.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use super::clients::with_load;
use super::faults::{broken, fail};
use super::growth::{SOME, all_there, fill, refused};
use super::history::Outcome;
use super::nodes::{Cluster, Engine, SOON, field, number, texts};
use crate::common::wire::{Reply, Wire};

/// Delay between scans.
const PAUSE: Duration = Duration::from_millis(200);

/// One step of SCAN at a node, if it answers.
fn step((host, port): &(String, u16), cursor: &str) -> Option<(String, Vec<String>)> {
    let mut wire = Wire::connect_to(host, *port).ok()?;
    let scan = format!("SCAN {cursor} MATCH old:* COUNT 1000");
    let Ok(Reply::Array(both)) = wire.ask(&scan) else {
        return None;
    };
    let [at, keys] = <[Reply; 2]>::try_from(both).unwrap();
    Some((String::from_utf8(at.bytes().unwrap()).unwrap(), texts(keys)))
}

/// Scans all keys repeatedly until stopped. Returns the number of scans, and what they missed.
fn walk(addresses: &[(String, u16)], stop: &AtomicBool) -> (usize, Vec<String>) {
    let (mut walks, mut wrong, mut turn) = (0, Vec::new(), 0);
    while walks == 0 || !stop.load(Ordering::Relaxed) {
        sleep(PAUSE);
        let (mut cursor, mut found) = ("0".to_owned(), BTreeSet::new());
        loop {
            turn += 1;
            match step(&addresses[turn % addresses.len()], &cursor) {
                Some((next, keys)) => {
                    found.extend(keys);
                    cursor = next;
                }
                // Retry the same cursor at the next node.
                None => sleep(Duration::from_millis(5)),
            }
            if cursor == "0" && !found.is_empty() {
                break;
            }
        }
        walks += 1;
        let all = (0..SOME).map(|n| format!("old:{n}"));
        let missed: Vec<String> = all.filter(|key| !found.contains(key)).collect();
        if let Some(first) = missed.first() {
            let count = missed.len();
            wrong.push(format!("SCAN missed {count} keys in walk {walks}: {first}"));
        }
    }
    (walks, wrong)
}

/// Runs `walk` concurrently with `during`.
fn walked(addresses: &[(String, u16)], during: impl FnOnce()) -> Vec<String> {
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let walker = scope.spawn(|| walk(addresses, &stop));
        let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(during));
        stop.store(true, Ordering::Relaxed);
        let (walks, wrong) = walker.join().unwrap();
        eprintln!("{walks} walks over {SOME} keys");
        match done {
            Ok(()) => wrong,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}

/// Retries a membership command until it is accepted, and waits for a new layout with this many members.
fn change(cluster: &Cluster, command: &str, members: i64) {
    let began = Instant::now();
    let mut wire = cluster.wire(0);
    let before = number(&wire.ask("RING STATUS").unwrap(), "layout");
    while let Reply::Error(text) = wire.ask(command).unwrap() {
        assert!(began.elapsed() < SOON, "{command}: {text}");
        sleep(Duration::from_millis(20));
    }
    cluster.until(command, |wire| {
        let status = wire.ask("RING STATUS").unwrap();
        let of = |name| number(&status, name);
        of("layout") > before
            && field(&status, "change") == Some(&Reply::Bulk(Some(b"none".to_vec())))
            && of("members") == members
            && of("partitions_without_seat") == 0
    });
    eprintln!("{command}: {:?}", began.elapsed());
}

#[test]
#[ignore = "second tier: a long fault test"]
fn restarts_and_changes_of_members_are_not_noticed() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Fjall);
    fill(&mut cluster.wire(0), SOME);

    // Stop each node with SIGTERM. Clients retry refused connections.
    let all: Vec<_> = (0..3).map(|n| cluster.address(n)).collect();
    // Disable throttling, which would slow down every change. Client latency is tested elsewhere.
    cluster.set("repair.foreground_p99_ms=0");
    let began = Instant::now();
    let (history, mut wrong) = with_load(("restart", began), &all, || {
        walked(&all, || {
            sleep(Duration::from_millis(300));
            for n in 0..3 {
                let began = Instant::now();
                cluster.stop(n);
                let stopped = began.elapsed();
                cluster.restart(n);
                cluster.until_whole();
                eprintln!(
                    "n{}: down after {stopped:?}, back after {:?}",
                    n + 1,
                    began.elapsed()
                );
            }
        })
    });
    let failed = history.iter();
    let failed = failed.filter(|op| op.outcome != Outcome::Acknowledged);
    wrong.extend(failed.map(|op| {
        let at = op.began.as_secs_f64();
        format!(
            "failed at {at:.3} s on n{}: {:?} {}",
            op.node + 1,
            op.did,
            op.error_text
        )
    }));
    wrong.extend(broken(cluster, &history, false, began.elapsed()).0);
    fail("rolling restart", wrong);

    // Use a long timeout, so that a busy machine does not look like a node failure.
    for setting in ["auto_join no", "request_timeout_ms 2500"] {
        let set = format!("CONFIG SET cluster.{setting}");
        assert_eq!(cluster.wire(0).ask(&set).unwrap(), Reply::ok());
    }
    let stay = [cluster.address(0), cluster.address(2)];
    let began = Instant::now();
    let (history, mut wrong) = with_load(("changes", began), &stay, || {
        walked(&stay, || {
            cluster.add();
            change(cluster, "RING STAGE REPLACE n2 n4 NOW", 3);
            cluster.until_ended(1);
            cluster.add();
            change(cluster, "RING STAGE JOIN n5 NOW", 4);
            change(cluster, "RING STAGE WEIGHT n1 0.5 NOW", 4);
            change(cluster, "RING STAGE ZONE n1 east NOW", 4);
            cluster.stop(4);
            change(cluster, "RING LOST n5", 3);
        })
    });
    wrong.extend(refused(&history));
    wrong.extend(broken(cluster, &history, false, began.elapsed()).0);
    fail("changes of members", wrong);
    all_there(cluster, 2, SOME);
}
