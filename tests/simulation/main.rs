//! Simulator tests, run with `cargo simulate` (docs/internals/simulator.md).
//!
//! `SIM_SEED=7` replays one seed with its full log. `SIM_KEY=c:0` adds all operations on a key, and
//! `SIM_LOG=dynamo=debug` adds the nodes' logs. `SIM_SECONDS=60` and `SIM_FROM=1` set the duration and the first seed.

#![allow(
    clippy::print_stdout,
    clippy::disallowed_methods,
    clippy::indexing_slicing,
    clippy::too_many_lines,
    clippy::unwrap_used,
    reason = "a report for people, timed by the real clock"
)]

mod activation;
mod applications;
mod deadlines;
mod deletes;
mod disk_limit;
mod eviction;
mod flushes;
mod late_applies;
mod late_writes;
mod local_writes;
mod lost_writes;
mod merges;
mod one_node_fails;
mod oracle;
mod partial_failures;
mod pipeline_order;
mod pipelined_scripts;
mod policy_runs;
mod quorums;
mod report;
mod retirement;
mod retries;
mod rolling_restart;
mod scenarios;
mod sentinel;
mod serializability;
mod sessions;
mod sites;
mod snapshots;
mod streams;
mod strong;
mod strong_commands;
mod tracking;
mod transactions;
mod unread_keys;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use dynamo::sim::{Outcome, Violation, Wrong, simulate};
use parking_lot::Mutex;

/// Use the server's allocator, because a run makes about a million small allocations.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// The injected bug with this name.
fn named(name: &str) -> Option<Wrong> {
    let mut all = Wrong::ALL.iter().copied();
    all.find(|wrong| format!("{wrong:?}") == name)
}

/// Prints the log lines that `SIM_LOG` selects.
fn show_logs() {
    if let Ok(filter) = std::env::var("SIM_LOG") {
        // Another test may have installed the subscriber.
        let _ = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .without_time()
            .try_init();
    }
}

fn tell(outcome: &Outcome) {
    for line in &outcome.log {
        println!("    {line}");
    }
    for violation in &outcome.violations {
        println!("    BROKEN: {}: {}", violation.invariant, violation.text);
    }
}

#[test]
fn a_seed_gives_the_same_run_twice() {
    for seed in 1..4 {
        let (once, again) = (simulate(seed, None), simulate(seed, None));
        assert_eq!(once.trace, again.trace, "seed {seed}");
        assert_eq!(once.violations, again.violations, "seed {seed}");
        assert_eq!(once.delivered, again.delivered, "seed {seed}");
    }
    assert_ne!(simulate(1, None).trace, simulate(2, None).trace);
}

const LOST: &str = "no acknowledged write is lost";
const RETURNS: &str = "nothing superseded returns";
const SEEN: &str = "a read sees what was acknowledged";
const COVERED: &str = "what is covered is live or superseded";
const COUNTED: &str = "an increment is counted";

/// Each injected bug, a seed that catches it, and the invariant that it must violate. Other violations may be unrelated
/// to the bug. If a code change makes a seed miss its bug, the test searches for another seed and prints it.
const RECORDED: &[(Wrong, u64, &str)] = &[
    (Wrong::OverwritesInsteadOfMerging, 1, LOST),
    (Wrong::DotsAreIgnored, 1, LOST),
    (Wrong::ContextCoversUnseen, 1, LOST),
    (Wrong::ContextBeforeQuorum, 1, LOST),
    (Wrong::ForwardIsRepeated, 35, COUNTED),
    (Wrong::HistoryIsFlat, 1, LOST),
    (Wrong::UnseenIsMintedOver, 1, LOST),
    (Wrong::CountersAreTheGreatest, 1, COUNTED),
    (Wrong::ForeignRunsAreTakenOver, 15, COUNTED),
    (Wrong::CellsShareADot, 1, LOST),
    (Wrong::UnseenIsMintedOver, 1, "an add stays"),
    (Wrong::PlacesGoByTime, 1, "who pushes keeps its order"),
    (Wrong::ClockBeforeCells, 23, "the last write"),
    (Wrong::OneNodeCountsTwice, 25, LOST),
    (Wrong::HintCountsAtOnce, 101, LOST),
    (Wrong::HintsGoByAge, 1, LOST),
    (Wrong::FailedLogAcknowledges, 2, LOST),
    (Wrong::RefusedCounts, 2, LOST),
    (Wrong::ActorIsReused, 4, LOST),
    (Wrong::FloorIsScalar, 1, LOST),
    (Wrong::FlushIsScalar, 6, LOST),
    (Wrong::ExpiryForgets, 7, RETURNS),
    (Wrong::TombstonesGoByAge, 7, RETURNS),
    (Wrong::ExpireIsAWrite, 8, SEEN),
    (Wrong::FirstOwnerIsSeat, 10, COUNTED),
    (Wrong::UnseatedReadsNobody, 10, COUNTED),
    (Wrong::ServeAfterYield, 10, "a whole cluster decides"),
    (Wrong::ReadsAskNobody, 12, SEEN),
    (Wrong::LostIsWhole, 13, SEEN),
    (Wrong::ReadUnsynced, 14, SEEN),
    (Wrong::FirstLayoutStays, 15, "a change of members ends"),
    (Wrong::HintGoesUnconditionally, 3, LOST),
    (Wrong::SyncBeforeAll, 116, SEEN),
    (Wrong::RetireEarly, 17, SEEN),
    (Wrong::TransferIsUnverified, 39, SEEN),
    (Wrong::FallbackExtends, 19, LOST),
    (Wrong::RunsGoByActor, 19, COUNTED),
    (Wrong::FloorBeforeExchange, 20, LOST),
    (Wrong::ForgetsWhenAllAgree, 71, RETURNS),
    (Wrong::ClearedIsAVector, 22, LOST),
    (Wrong::LeavesLackCells, 2, "owners converge"),
    (Wrong::RemovalMintsNothing, 23, "a watched key"),
    (Wrong::AnybodyFolds, 24, COUNTED),
    (Wrong::LeavesHaveHistory, 25, "repairs come to an end"),
    (Wrong::MergeMiscounts, 1, "a collection has as many"),
    (Wrong::ClockComesAlone, 4, LOST),
    (Wrong::TimesStayAtHome, 33, "a cluster forms"),
    (Wrong::EvictsDuringFlush, 4, COVERED),
    (Wrong::FilterMissesEvictions, 2, LOST),
    (Wrong::SegmentGoesEarly, 3, COVERED),
    // The dot oracle: counterexamples F1a, F1b, F2 and F3.
    (Wrong::HistoryIsFlat, 1, COVERED),
    (Wrong::FallbackExtends, 19, COVERED),
    (Wrong::ClearedIsAVector, 22, COVERED),
    (Wrong::FloorIsScalar, 5, COVERED),
    (Wrong::RemovalTakesUnseen, 24, COVERED),
    (Wrong::MergeMiscounts, 1, "a collection is counted right"),
    (Wrong::CellsShareADot, 1, "no dot is minted twice"),
];

/// The number of new seeds within which an injected bug must be caught.
const FRESH: u64 = 500;

/// Returns the violation if this seed violates the invariant with the bug, and passes without it.
fn caught(seed: u64, wrong: Wrong, promise: &str) -> Option<Violation> {
    let mut broken = simulate(seed, Some(wrong)).violations.into_iter();
    let broken = broken.find(|one| one.invariant.starts_with(promise))?;
    is_clean(seed).then_some(broken)
}

/// Whether a seed passes without an injected bug. Cached, because several bugs share a seed.
fn is_clean(seed: u64) -> bool {
    static KNOWN: Mutex<BTreeMap<u64, bool>> = Mutex::new(BTreeMap::new());
    let known = KNOWN.lock().get(&seed).copied();
    let is_clean = known.unwrap_or_else(|| simulate(seed, None).violations.is_empty());
    KNOWN.lock().insert(seed, is_clean);
    is_clean
}

/// Calls `act` for each item, on two threads.
fn each<T: Sync>(all: &[T], act: impl Fn(&T) + Sync) {
    let next = AtomicUsize::new(0);
    let work = || {
        while let Some(one) = all.get(next.fetch_add(1, Ordering::Relaxed)) {
            act(one);
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(work);
        scope.spawn(work);
    });
}

#[test]
fn every_wrong_rule_is_caught() {
    let lines = Mutex::new(Vec::new());
    each(RECORDED, |(wrong, recorded, promise)| {
        let mut seeds = std::iter::once(*recorded).chain(1..=FRESH);
        let found = seeds.find_map(|seed| Some((seed, caught(seed, *wrong, promise)?)));
        let (seed, broken) =
            found.unwrap_or_else(|| panic!("no seed catches {wrong:?} by {promise:?}"));
        let moved = if seed == *recorded {
            ""
        } else {
            " (record it)"
        };
        let line = format!("\n    {wrong:?}: seed {seed}{moved}: {}", broken.invariant);
        lines.lock().push(line);
    });
    let mut lines = lines.into_inner();
    lines.sort();
    report::say(&format!(
        "wrong rules, and the promise that each broke:{}",
        lines.concat()
    ));
}

/// Finds the first seed that catches each injected bug. `SIM_CONTROLS` limits the seeds, and `SIM_WRONG` the bugs.
#[test]
#[ignore = "a long search: cargo simulate wrong_rules --ignored"]
fn wrong_rules_on_fresh_seeds() {
    let most = number("SIM_CONTROLS").unwrap_or(FRESH);
    let first = number("SIM_FROM").unwrap_or(1);
    let only = std::env::var("SIM_WRONG").ok();
    let mut wanted = Wrong::ALL.to_vec();
    wanted.retain(|wrong| {
        only.as_ref()
            .is_none_or(|only| only.split(',').any(|name| name == format!("{wrong:?}")))
    });
    let missed = Mutex::new(Vec::new());
    each(&wanted, |wrong| {
        let found = (first..first + most).find_map(|seed| Some((seed, caught(seed, *wrong, "")?)));
        match found {
            Some((seed, broken)) => println!("    {wrong:?}: seed {seed}: {}", broken.invariant),
            None if RECORDED.iter().any(|(known, ..)| known == wrong) => missed.lock().push(*wrong),
            None => println!("    {wrong:?}: not caught, as docs/internals/simulator.md says"),
        }
    });
    assert_eq!(missed.into_inner(), [], "not caught in {most} seeds");
}

#[test]
fn promises_hold_on_fresh_seeds() {
    if let Some(seed) = number("SIM_SEED") {
        show_logs();
        let wrong = std::env::var("SIM_WRONG").ok();
        let wrong = wrong.and_then(|name| named(&name));
        let outcome = simulate(seed, wrong);
        println!(
            "seed {seed}: {} requests, {} outcomes acknowledged, {} ms, trace {:016x}",
            outcome.requests, outcome.acknowledged, outcome.simulated_ms, outcome.trace
        );
        if let Ok(key) = std::env::var("SIM_KEY") {
            for event in outcome.events.iter().filter(|event| event.key == key) {
                println!("    {event:?}");
            }
        }
        tell(&outcome);
        assert!(outcome.violations.is_empty(), "seed {seed} breaks promises");
        return;
    }
    let limit = Duration::from_secs(number("SIM_SECONDS").unwrap_or(60));
    let first = number("SIM_FROM").unwrap_or(1);
    let next = AtomicU64::new(first);
    let began = Instant::now();
    let work = || {
        let mut outcomes = Vec::new();
        while began.elapsed() < limit {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            outcomes.push(simulate(seed, None));
        }
        outcomes
    };
    let outcomes: Vec<Outcome> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..2).map(|_| scope.spawn(work)).collect();
        let joined = threads
            .into_iter()
            .map(|thread| thread.join().expect("no panic"));
        joined.flatten().collect()
    });
    report(&outcomes, first, began.elapsed());
    let bad: Vec<u64> = outcomes
        .iter()
        .filter(|outcome| !outcome.violations.is_empty())
        .map(|outcome| outcome.seed)
        .collect();
    assert!(bad.is_empty(), "replay with SIM_SEED: {bad:?}");
    for outcome in outcomes {
        let faults: u64 = outcome.faults.values().sum();
        let is_full = outcome.requests >= 300 && faults >= 10 && outcome.simulated_ms >= 100_000;
        assert!(is_full, "seed {} tries too little", outcome.seed);
    }
}

fn report(outcomes: &[Outcome], first: u64, took: Duration) {
    let sum = |of: fn(&Outcome) -> u64| outcomes.iter().map(of).sum::<u64>();
    let mut faults: BTreeMap<&str, u64> = BTreeMap::new();
    for (name, count) in outcomes.iter().flat_map(|outcome| &outcome.faults) {
        *faults.entry(name).or_default() += count;
    }
    let mut report = format!(
        "seeds {first} to {}: {} runs in {:.1} s ({:.0} a minute), {} requests of clients by chance, {} outcomes acknowledged in all, \
         {} messages, {} simulated seconds",
        first + outcomes.len() as u64 - 1,
        outcomes.len(),
        took.as_secs_f64(),
        outcomes.len() as f64 * 60.0 / took.as_secs_f64(),
        sum(|outcome| outcome.requests),
        sum(|outcome| outcome.acknowledged),
        sum(|outcome| outcome.delivered),
        sum(|outcome| outcome.simulated_ms) / 1_000,
    );
    let faults = faults.iter();
    report.extend(faults.map(|(name, count)| format!("\n    {count:>6} {name}")));
    report::say(&report);
    let mut broken: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for outcome in outcomes {
        let mut named: Vec<_> = outcome.violations.iter().map(|one| one.invariant).collect();
        named.dedup();
        for name in named {
            broken.entry(name).or_default().push(outcome.seed);
        }
    }
    for (name, mut seeds) in broken {
        seeds.dedup();
        println!(
            "    BROKEN in {} seeds: {name}: {:?}",
            seeds.len(),
            &seeds[..seeds.len().min(12)]
        );
    }
}
