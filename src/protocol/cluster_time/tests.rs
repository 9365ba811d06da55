//! Each rule of the cluster's time. Offsets are in seconds here, and the true time is 0.

use super::*;

const SECOND: i64 = 1_000_000;
const HOUR: i64 = 3_600;

struct Bench {
    time: ClusterTime,
    members: usize,
    now: MonoMs,
}

impl Bench {
    fn running(members: usize) -> Self {
        Self {
            time: ClusterTime::new(0, None, Trust::Confirmed),
            members,
            now: MonoMs(0),
        }
    }

    /// The previous run ended a minute ago.
    fn starting(members: usize, machine: i64) -> Self {
        Self {
            time: ClusterTime::new(machine * SECOND, Some(-60 * SECOND), Trust::Unheard),
            ..Self::running(members)
        }
    }

    /// Reads these machines, whose nodes have confirmed the time `theirs`. Returns the node's time.
    fn round(&mut self, own: i64, peers: &[i64], theirs: Option<i64>) -> i64 {
        self.now.0 += 1_000;
        self.time.read_machine(self.now, own * SECOND, || None);
        let up = (1..=peers.len() as u128).map(NodeId).collect();
        let bounds = |seconds: i64| Bounds::exactly(seconds * SECOND);
        for (id, machine) in (1..).zip(peers) {
            let reading = Reading {
                asked: self.now,
                machine: bounds(*machine),
                time: theirs.map_or(PeerTime::Unconfirmed, |it| PeerTime::Confirmed(bounds(it))),
            };
            self.time.read_peer(NodeId(id), reading);
        }
        self.time.decide(self.now, self.members, &up);
        self.time.offset() / SECOND
    }
}

#[test]
fn only_a_majority_moves_the_time() {
    for jump in [HOUR, -HOUR] {
        for (members, own, peers, expected) in [
            (3, jump, vec![0, 0], 0),
            (3, jump, vec![], 0),
            (3, 0, vec![jump], 0),
            (2, jump, vec![0], 0),
            (4, jump, vec![jump, 0, 0], 0),
            (5, jump, vec![jump], 0),
            (2, jump, vec![jump], jump),
            (3, 0, vec![jump, jump], jump),
            (3, jump, vec![2 * jump], jump),
        ] {
            let found = Bench::running(members).round(own, &peers, Some(0));
            assert_eq!(found, expected, "{own} and {peers:?} of {members}");
        }
    }
}

#[test]
fn two_faults_in_a_row_are_no_majority() {
    let mut bench = Bench::running(3);
    assert_eq!(bench.round(0, &[HOUR, 0], Some(0)), 0);
    assert_eq!(bench.round(HOUR, &[], None), 0);
    assert!(bench.time.take_wants_readings());
}

#[test]
fn a_node_that_stood_still_catches_up_with_one_peer() {
    let mut bench = Bench::running(5);
    assert_eq!(bench.round(0, &[0], Some(0)), 0);
    bench.time.glimpse_peer(bench.now, NodeId(1), HOUR * SECOND);
    assert!(bench.time.take_wants_readings());
    assert_eq!(bench.round(0, &[HOUR], Some(HOUR)), HOUR);
    assert_eq!(Bench::running(2).round(0, &[-HOUR], Some(-HOUR)), 0);
}

#[test]
fn a_start_trusts_a_majority_or_a_confirmed_peer() {
    for (own, peers, theirs, expected, trust) in [
        (HOUR, vec![], None, HOUR, Trust::Unheard),
        (HOUR, vec![0], Some(0), 0, Trust::Confirmed),
        (-HOUR, vec![0, 0], None, 0, Trust::Confirmed),
        (0, vec![0], None, 0, Trust::Confirmed),
        (HOUR, vec![0], None, 0, Trust::Guessed),
        (-HOUR, vec![0], None, 0, Trust::Guessed),
        (0, vec![-HOUR], None, 0, Trust::Guessed),
    ] {
        let mut bench = Bench::starting(3, own);
        let found = bench.round(own, &peers, theirs);
        assert_eq!(
            (found, bench.time.trust()),
            (expected, trust),
            "{own} and {peers:?}"
        );
        assert_eq!(bench.time.passed(), Some(-60 * SECOND));
    }
}

#[test]
fn a_suspension_counts_as_far_as_both_clocks_show_it() {
    for (wall, boot, expected) in [(9, 9, 9), (HOUR, 9, 9), (9, HOUR, 9), (9, 0, 0), (-9, 9, 0)] {
        let mut time = Bench::running(2).time.with_boot_clock(Some(0));
        time.read_machine(MonoMs(1), wall * SECOND, || Some(boot * SECOND));
        assert_eq!(time.offset(), expected * SECOND, "{wall} and {boot}");
    }
}

#[test]
fn any_jump_makes_the_next_decisions_urgent() {
    for (own, peer) in [(HOUR, 0), (0, HOUR)] {
        let mut bench = Bench::running(3);
        let is_calm_after = |bench: &mut Bench, own, peer| {
            bench.round(own, &[peer, 0], Some(0));
            bench.time.take_wants_readings();
            bench.time.is_calm(bench.now)
        };
        assert!((0..5).any(|_| is_calm_after(&mut bench, 0, 0)));
        assert!((0..5).all(|_| !is_calm_after(&mut bench, own, peer)));
        assert!(is_calm_after(&mut bench, own, peer));
    }
    assert!(!Bench::starting(3, 0).time.is_calm(MonoMs(60_000)));
}
