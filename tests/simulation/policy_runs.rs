//! Random runs of strong keys, and of local keys in zones. The same runs without the policy must fail.
//!
//! `SIM_RUNS` and `SIM_FROM` set the number of seeds and the first. `SIM_SEED`, `SIM_LOG` and `SIM_WRONG` replay one.

use std::time::Instant;

use dynamo::sim::linearizability::LINEARIZABLE;
use dynamo::sim::{Outcome, Variant, simulate_sites, simulate_strong};
use parking_lot::Mutex;

use crate::{each, named, number, report, show_logs, tell};

type Simulate = fn(u64, Variant) -> Outcome;

fn search(simulate: Simulate, default_runs: u64) {
    show_logs();
    let bug = std::env::var("SIM_WRONG").ok();
    let variant = bug.map_or(Variant::Correct, |name| {
        Variant::With(named(&name).unwrap())
    });
    let (first, runs) = match number("SIM_SEED") {
        Some(seed) => (seed, 1),
        None => (
            number("SIM_FROM").unwrap_or(1),
            number("SIM_RUNS").unwrap_or(default_runs),
        ),
    };
    let seeds: Vec<u64> = (first..first + runs).collect();
    let (began, outcomes) = (Instant::now(), Mutex::new(Vec::new()));
    each(&seeds, |seed| {
        let outcome = simulate(*seed, variant);
        let mut outcomes = outcomes.lock();
        if runs == 1 || !outcome.violations.is_empty() {
            println!("seed {seed}:");
            tell(&outcome);
        }
        outcomes.push(outcome);
    });
    let outcomes: Vec<Outcome> = outcomes.into_inner();
    report(&outcomes, first, began.elapsed());
    let failed = outcomes.iter().filter(|it| !it.violations.is_empty());
    let failed: Vec<u64> = failed.map(|it| it.seed).collect();
    assert!(failed.is_empty(), "replay with SIM_SEED: {failed:?}");
    let acknowledged: u64 = outcomes.iter().map(|it| it.acknowledged).sum();
    assert!(
        acknowledged >= 50 * runs,
        "too few requests succeed to show anything"
    );
}

fn assert_caught(simulate: Simulate, variant: Variant, invariant: &str) {
    let is_caught = (0..40).any(|seed| {
        let violations = simulate(seed, variant).violations;
        violations.iter().any(|it| it.invariant == invariant)
    });
    assert!(
        is_caught,
        "no seed breaks {invariant:?} in the variant {variant:?}"
    );
}

#[test]
fn strong_keys_on_fresh_seeds() {
    search(simulate_strong, 10);
}

#[test]
fn local_keys_on_fresh_seeds() {
    search(simulate_sites, 8);
}

#[test]
fn ordinary_keys_are_not_linearizable() {
    assert_caught(simulate_strong, Variant::WithoutPolicy, LINEARIZABLE);
}

#[test]
fn ordinary_keys_wait_for_other_zones() {
    let invariant = "a healthy zone serves without the others";
    assert_caught(simulate_sites, Variant::WithoutPolicy, invariant);
}

#[test]
fn sites_catch_a_lost_increment() {
    let variant = Variant::With(dynamo::sim::Wrong::CountersAreTheGreatest);
    assert_caught(simulate_sites, variant, "each increment counts once");
}

#[test]
fn a_seed_gives_the_same_strong_run_twice() {
    let [once, again] = [(); 2].map(|()| simulate_strong(1, Variant::Correct).trace);
    assert_eq!(once, again);
}
