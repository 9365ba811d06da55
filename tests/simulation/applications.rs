//! The application workloads keep their invariants on fresh seeds, and catch their injected bugs.

use std::time::{Duration, Instant};

use dynamo::sim::{Workload, Wrong, simulate_application};

use crate::{named, number, report, tell};

/// Takes the variables of `promises_hold_on_fresh_seeds`. `SIM_WORKLOAD=Bank` runs only the seeds of one workload.
#[test]
fn invariants_hold_on_fresh_seeds() {
    let variable = |name| std::env::var(name).ok();
    if let Some(filter) = variable("SIM_LOG") {
        let _ = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .without_time()
            .try_init();
    }
    let wrong = variable("SIM_WRONG").and_then(|name| named(&name));
    let only = variable("SIM_WORKLOAD");
    let first = number("SIM_SEED").or(number("SIM_FROM")).unwrap_or(1);
    let limit = Duration::from_secs(number("SIM_SECONDS").unwrap_or(60));
    let (began, mut runs, mut failed) = (Instant::now(), 0, Vec::new());
    let seeds = first..=number("SIM_SEED").unwrap_or(u64::MAX);
    for seed in seeds.take_while(|seed| *seed == first || began.elapsed() < limit) {
        if only
            .as_ref()
            .is_some_and(|name| *name != format!("{:?}", Workload::of(seed)))
        {
            continue;
        }
        let outcome = simulate_application(seed, wrong);
        runs += 1;
        if !outcome.violations.is_empty() || outcome.acknowledged < 30 {
            println!("seed {seed}: {} commands succeeded", outcome.acknowledged);
            tell(&outcome);
            failed.push(seed);
        }
    }
    report::say(&format!("{runs} application runs from seed {first}"));
    assert!(runs > 0, "no seed has the workload {only:?}");
    assert!(failed.is_empty(), "replay with SIM_SEED: {failed:?}");
}

/// One of the workload's first 200 seeds must break `invariant` with the bug, and nothing without it.
fn assert_caught(workload: Workload, wrong: Wrong, invariant: &str) {
    let mut seeds = (0..)
        .filter(|seed| Workload::of(*seed) == workload)
        .take(200);
    let seed = seeds.find(|seed| {
        let violations = simulate_application(*seed, Some(wrong)).violations;
        violations.iter().any(|it| it.invariant == invariant)
    });
    let seed = seed.unwrap_or_else(|| panic!("no seed catches {wrong:?}"));
    println!("{wrong:?}: seed {seed}");
    assert_eq!(
        simulate_application(seed, None).violations,
        [],
        "seed {seed}"
    );
}

#[test]
fn overwrites_catch_a_late_apply() {
    assert_caught(
        Workload::Overwrites,
        Wrong::LateApplyIsANewWrite,
        "a transaction undoes no later write",
    );
}

#[test]
fn the_bank_catches_a_double_increment() {
    assert_caught(
        Workload::Bank,
        Wrong::ReceiptsAreIgnored,
        "a transfer counts once in both accounts",
    );
}

#[test]
fn the_job_queue_catches_a_partial_script() {
    assert_caught(
        Workload::Jobs,
        Wrong::AnEffectIsMissed,
        "a script's writes happen together, once",
    );
}

#[test]
fn the_consumer_group_catches_a_skipped_entry() {
    assert_caught(
        Workload::Streams,
        Wrong::LateEntriesAreSkipped,
        "a group delivers every entry",
    );
}

#[test]
fn the_cache_catches_an_eviction_at_one_owner() {
    assert_caught(
        Workload::Cache,
        Wrong::SeatEvictsAlone,
        "a cached key is whole or gone",
    );
}

#[test]
fn balances_catch_a_write_that_read_no_owner() {
    assert_caught(
        Workload::Balances,
        Wrong::UnreadKeyIsMissing,
        "an existing key is not taken for missing",
    );
}

#[test]
fn moving_jobs_catch_a_torn_snapshot() {
    for wrong in [
        Wrong::SnapshotPausesNothing,
        Wrong::SnapshotIgnoresIntents,
        Wrong::SnapshotReadsLiveData,
    ] {
        assert_caught(Workload::Snapshots, wrong, "a backup has each job");
    }
}

#[test]
fn a_seed_gives_the_same_application_run_twice() {
    for seed in 0..6 {
        let [once, again] = [(); 2].map(|()| simulate_application(seed, None).trace);
        assert_eq!(once, again, "seed {seed}");
    }
}
