//! All that is done to a cluster while it serves, one after the other on the same nodes: each is stopped and
//! started again, one takes another one's place, joins, gets another weight and another zone, is lost. Clients
//! check what they were told; one of them walks over all keys meanwhile, each step at another node.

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

/// Between two walks.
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

/// Walks over all keys until told to stop; what some walk did not return.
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
                // The cursor is good for the next node.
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

/// The same beside what else is done.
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

/// Asks for a change as soon as it can be made, and waits until so many members serve by it.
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
fn restarts_and_changes_of_members_are_not_noticed() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Fjall);
    fill(&mut cluster.wire(0), SOME);

    // Each is stopped as an operating system does it. Who is refused a connection tries again.
    let all: Vec<_> = (0..3).map(|n| cluster.address(n)).collect();
    // How little clients notice is measured elsewhere: here they would hold up each change.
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
            op.said
        )
    }));
    wrong.extend(broken(cluster, &history, false, began.elapsed()).0);
    fail("rolling restart", wrong);

    // A machine that has much else to do is no node that fails.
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
