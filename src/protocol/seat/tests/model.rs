//! A randomized model test of seats.
//!
//! Each run injects seeded random faults and then heals the cluster. Serialized (`clean`) writes
//! must always be ordered. After healing, each partition must have one seat, and every increment
//! must be serialized.

use proptest::prelude::*;

use super::Fault;
use super::progress::Reason;
use super::sim::{Bug, Setting, Sim, id};
use crate::protocol::seat::Reports;

/// The number of increments acknowledged during the faults, and how many of them were serialized.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    acked: usize,
    clean: usize,
}

fn chaos(sim: &mut Sim) {
    let nodes = u64::from(sim.setting.nodes);
    for _ in 0..40 {
        let (a, b) = (sim.rng.below(nodes) as usize, sim.rng.below(nodes) as usize);
        match sim.rng.below(20) {
            0 => sim.crash(a),
            1..=3 => sim.restart(a),
            4 | 5 if a != b => sim.cut(a, b),
            6 if a != b => sim.cut_one_way(a, b),
            7 | 8 => sim.heal(),
            9 => sim.suspect(a, b),
            10 => sim.isolate(a),
            11..=13 => sim.wake(a),
            14 => sim.stall(a),
            15 => sim.heal_link(a, b),
            16 => {
                let reason = Reason::draw(&mut sim.rng);
                sim.report(|reports| reason.add(reports, id(a)));
            }
            17 => sim.report(|reports| *reports = Reports::default()),
            _ => {}
        }
        for _ in 0..sim.rng.below(8) {
            let origin = sim.rng.below(nodes) as usize;
            let partition = sim.rng.below(sim.setting.partitions.into()) as u16;
            sim.increment(origin, partition);
            let pause = sim.rng.below(30);
            sim.run_until(sim.now + pause);
        }
        let pause = sim.rng.below(400);
        sim.run_until(sim.now + pause);
    }
}

fn run(setting: Setting, seed: u64) -> Result<Tally, String> {
    let mut sim = Sim::new(setting, seed);
    chaos(&mut sim);
    let acked = sim.ops.iter().filter(|op| op.acked.is_some()).count();
    let clean = sim.ops.iter().filter(|op| op.clean).count();
    sim.check_invariants()?;
    sim.calm_down();
    sim.run_until(sim.now + 15_000);
    sim.check_invariants()?;
    sim.quiescent()?;
    let before = sim.ops.len();
    for i in 0..30 {
        let origin = i % usize::from(setting.nodes);
        sim.increment(origin, i as u16 % setting.partitions);
        let pause = sim.rng.below(6);
        sim.run_until(sim.now + pause);
    }
    sim.run_until(sim.now + 1000);
    sim.check_invariants()?;
    if let Some(op) = sim.ops[before..].iter().find(|op| !op.clean) {
        return Err(format!("unserialized write after healing: {op:?}"));
    }
    Ok(Tally { acked, clean })
}

fn lossy(nodes: u8, n: u8, w: u8) -> Setting {
    Setting {
        partitions: 2,
        loss: 5,
        duplicates: 10,
        delay_ms: 40,
        fifo: false,
        ..Setting::calm(nodes, n, w)
    }
}

/// Runs each seed. Over a quarter of the increments must be serialized, so that the check is not
/// vacuous.
fn runs(setting: Setting, seeds: std::ops::Range<u64>) {
    let mut all = Tally::default();
    for seed in seeds {
        match run(setting, seed) {
            Ok(tally) => {
                all.acked += tally.acked;
                all.clean += tally.clean;
            }
            Err(violation) => panic!("seed {seed}, {setting:?}: {violation}"),
        }
    }
    assert!(all.clean * 4 > all.acked, "{all:?}");
}

#[test]
#[ignore = "second tier: slow"]
fn serialized_writes_are_ordered_with_three_nodes() {
    runs(lossy(3, 3, 2), 0..60);
}

#[test]
fn serialized_writes_are_ordered_with_three_owners_of_five_nodes() {
    runs(lossy(5, 3, 2), 100..140);
}

#[test]
#[ignore = "second tier: slow"]
fn serialized_writes_are_ordered_with_five_owners() {
    runs(lossy(5, 5, 3), 200..230);
    runs(lossy(5, 5, 4), 230..250);
}

#[test]
fn serialized_writes_are_ordered_in_the_only_partition() {
    for (nodes, seeds) in [(3, 400..430), (5, 430..440)] {
        let setting = Setting {
            partitions: 1,
            ..lossy(nodes, 3, 2)
        };
        runs(setting, seeds);
    }
}

#[test]
fn serialized_writes_are_ordered_with_extreme_quorums() {
    runs(lossy(3, 3, 3), 300..320);
    for seed in 320..340 {
        // With W = 1 a claimant needs all owners. Few writes are serialized, so check only their
        // order.
        run(lossy(3, 3, 1), seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 0, ..ProptestConfig::default() })]
    #[test]
    fn serialized_writes_are_ordered_on_any_network(
        seed in any::<u64>(), loss in 0..30u64, duplicates in 0..40u64, delay_ms in 1..200u64,
        partitions in 1..3u16,
        (nodes, n, w) in prop_oneof![Just((3, 3, 2)), Just((5, 3, 2)), Just((5, 5, 3))],
    ) {
        let setting = Setting { partitions, loss, duplicates, delay_ms, ..lossy(nodes, n, w) };
        let outcome = run(setting, seed);
        prop_assert!(outcome.is_ok(), "{:?}", outcome);
    }
}

#[test]
fn a_seat_claims_again_although_a_restarted_owners_refusal_is_lost() {
    let setting = Setting {
        loss: 25,
        duplicates: 26,
        delay_ms: 87,
        ..lossy(5, 3, 2)
    };
    let outcome = run(setting, 2_382_885_189_233_573_671);
    assert!(outcome.is_ok(), "{outcome:?}");
}

/// Whether any seed below `seeds` fails with this bug in the machine or in the driver.
fn catches(fault: Fault, bug: Bug, seeds: u64) -> bool {
    let setting = Setting {
        fault,
        bug,
        ..lossy(3, 3, 2)
    };
    (0..seeds).any(|seed| run(setting, seed).is_err())
}

#[test]
fn the_model_catches_serving_after_a_yield() {
    assert!(catches(Fault::ServeAfterYield, Bug::None, 20));
}

/// The seat is replaced, and writes to an owner that has just restarted, all before it notices a cut.
fn write_through_restarted_owner(fault: Fault) -> Result<(), String> {
    let setting = Setting {
        fault,
        delay_ms: 1,
        ..Setting::calm(3, 3, 2)
    };
    let mut sim = Sim::new(setting, 1);
    sim.run_until(1_000);
    sim.cut(0, 1);
    // So neither owner tells the seat of the new claim.
    sim.suspect(2, 0);
    sim.suspect(1, 0);
    sim.run_until(1_005);
    sim.increment(1, 0);
    sim.run_until(1_010);
    sim.crash(2);
    sim.restart(2);
    sim.increment(0, 0);
    sim.run_until(1_015);
    sim.check_invariants()
}

#[test]
fn the_model_catches_promises_broken_by_a_restart() {
    assert_eq!(write_through_restarted_owner(Fault::None), Ok(()));
    assert!(write_through_restarted_owner(Fault::TrustAfterRestart).is_err());
}

#[test]
#[ignore = "second tier: slow"]
fn the_model_catches_reuse_of_an_outdated_sync() {
    assert!(catches(Fault::ReuseOutdatedSync, Bug::None, 20_000));
}

#[test]
fn the_model_catches_a_skipped_sync() {
    assert!(catches(Fault::None, Bug::NoExchange, 100));
}

#[test]
fn the_model_catches_replicas_that_send_no_notice() {
    assert!(catches(Fault::None, Bug::NoNotice, 100));
}

#[test]
fn the_model_catches_an_unseated_claimant_that_does_not_read() {
    assert!(catches(Fault::None, Bug::NoReads, 100));
}
