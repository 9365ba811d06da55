//! Tests of the failure detector's effects and their timing.

use super::values::id;
use crate::membership::{
    Belief, DOWN_AFTER_MS, Detector, DetectorEffect as Effect, DetectorInput as Input,
};
use crate::types::MonoMs;

/// A detector with one peer, a clock, and a record of what was decided when.
struct World {
    detector: Detector,
    now: u64,
    trace: Vec<(u64, Effect)>,
    /// When the answer to a probe comes.
    pending: Option<u64>,
}

const PROBE: Effect = Effect::Probe {
    to: crate::types::NodeId(2 << 120 | 2),
};
const DOWN: Effect = Effect::BelievedDown {
    node: crate::types::NodeId(2 << 120 | 2),
};
const UP: Effect = Effect::BelievedUp {
    node: crate::types::NodeId(2 << 120 | 2),
};

impl World {
    fn new() -> Self {
        let mut world = Self {
            detector: Detector::default(),
            now: 0,
            trace: Vec::new(),
            pending: None,
        };
        world.input(Input::PeersSet(vec![id(2)]));
        world
    }

    fn input(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.detector.step(MonoMs(self.now), input, &mut effects);
        self.trace
            .extend(effects.into_iter().map(|effect| (self.now, effect)));
    }

    /// Advances time. `answers` decides by a probe's time whether it is answered, 5 ms later.
    fn run(&mut self, until: u64, answers: impl Fn(u64) -> bool) {
        loop {
            let pending = self.pending;
            let timer = self.detector.deadline().map(|at| at.0.max(self.now));
            let next = timer.into_iter().chain(pending).min();
            let Some(next) = next.filter(|next| *next <= until) else {
                self.now = until;
                return;
            };
            self.now = next;
            let before = self.trace.len();
            if pending == Some(next) {
                self.pending = None;
                self.input(Input::ProbeAnswered(id(2)));
            } else {
                self.input(Input::ProbeDue);
            }
            if self.trace[before..]
                .iter()
                .any(|(_, effect)| *effect == PROBE)
                && answers(self.now)
            {
                self.pending.get_or_insert(self.now + 5);
            }
        }
    }

    fn take(&mut self) -> Vec<(u64, Effect)> {
        std::mem::take(&mut self.trace)
    }

    /// Up, idle and answered at time 0.
    fn settled() -> Self {
        let mut world = Self::new();
        world.input(Input::ProbeDue);
        world.input(Input::ProbeAnswered(id(2)));
        world.take();
        world
    }

    fn belief(&self) -> Belief {
        self.detector.belief(id(2))
    }

    /// The time until a peer that is down now is marked up, if it answers every probe.
    fn recover(&mut self) -> u64 {
        let fell = self.now;
        self.take();
        self.run(self.now + 100_000, |_| true);
        let up = self.take().into_iter().find(|(_, effect)| *effect == UP);
        up.expect("it comes up").0 - fell
    }

    fn fall(&mut self) {
        self.input(Input::ConnectRefused(id(2)));
        assert_eq!(self.belief(), Belief::Down);
    }
}

#[test]
fn an_idle_node_is_probed_once_a_second() {
    let mut world = World::new();
    world.run(3500, |_| true);
    let expected = [(0, PROBE), (1000, PROBE), (2000, PROBE), (3000, PROBE)];
    assert_eq!(world.take(), expected);
    assert_eq!(world.belief(), Belief::Up);
}

#[test]
fn traffic_that_is_answered_makes_probes_needless() {
    let mut world = World::settled();
    for _ in 0..1000 {
        world.input(Input::Asked(id(2)));
        world.run(world.now + 3, |_| true);
        world.input(Input::Heard(id(2)));
    }
    assert_eq!(world.take(), []);
}

#[test]
fn a_node_under_traffic_that_stops_answering_is_down_within_400_ms() {
    let mut world = World::settled();
    world.now = 50;
    for _ in 0..1000 {
        world.input(Input::Asked(id(2)));
        world.run(world.now + 1, |_| false);
    }
    let expected = [(250, PROBE), (350, PROBE), (450, DOWN)];
    assert_eq!(world.take()[..3], expected);
    assert_eq!(450 - 50, DOWN_AFTER_MS);
}

#[test]
fn a_node_behind_a_long_link_has_longer_to_answer() {
    let mut world = World::settled();
    world.detector.set_grace(id(2), 300);
    world.input(Input::Asked(id(2)));
    world.run(800, |_| false);
    assert_eq!(world.take().last(), Some(&(700, DOWN)));
    assert_eq!(world.detector.outages(id(2)), 1);
}

#[test]
fn an_idle_node_that_dies_is_down_within_a_second_and_a_half() {
    let mut world = World::settled();
    world.run(1450, |_| false);
    let expected = [(1000, PROBE), (1200, PROBE), (1300, PROBE), (1400, DOWN)];
    assert_eq!(world.take(), expected);
}

#[test]
fn slow_is_not_down() {
    // Requests get no reply but probes do, so the peer is only slow.
    let mut world = World::settled();
    for _ in 0..100 {
        world.input(Input::Asked(id(2)));
        world.run(world.now + 100, |_| true);
    }
    let trace = world.take();
    assert!(
        trace.iter().all(|(_, effect)| *effect == PROBE),
        "{trace:?}"
    );
    assert_eq!(trace[0], (200, PROBE));
}

#[test]
fn a_lost_connection_is_probed_at_once_and_a_refused_one_counts_at_once() {
    let mut world = World::settled();
    world.now = 10;
    world.input(Input::ConnectionLost(id(2)));
    assert_eq!(world.belief(), Belief::Suspect);
    world.now = 12;
    world.input(Input::ConnectRefused(id(2)));
    assert_eq!(world.take(), [(10, PROBE), (12, DOWN)]);
    // After a dropped connection, one reply clears the suspicion.
    let mut world = World::settled();
    world.input(Input::ConnectionLost(id(2)));
    world.pending = Some(5);
    world.run(500, |_| true);
    assert_eq!(world.take(), [(0, PROBE)]);
    assert_eq!(world.belief(), Belief::Up);
}

#[test]
fn probes_of_a_down_node_back_off() {
    let mut world = World::settled();
    world.fall();
    world.run(30_000, |_| false);
    let probes: Vec<u64> = world.take().iter().skip(1).map(|(at, _)| *at).collect();
    assert_eq!(
        probes,
        [250, 1150, 2550, 4950, 9350, 13_750, 18_150, 22_550, 26_950]
    );
}

#[test]
fn a_node_that_answers_again_is_up_after_two_answers() {
    let mut world = World::settled();
    world.fall();
    world.run(1000, |_| true);
    assert_eq!(
        world.take(),
        [(0, DOWN), (250, PROBE), (355, PROBE), (360, UP)]
    );
}

#[test]
fn a_missed_probe_restarts_the_recovery() {
    let mut world = World::settled();
    world.fall();
    world.run(2000, |at| at == 250 || at > 500);
    assert_eq!(
        world.take(),
        [
            (0, DOWN),
            (250, PROBE),
            // This probe times out at 755, and the next follows 250 ms later.
            (355, PROBE),
            (1005, PROBE),
            (1110, PROBE),
            (1115, UP),
        ]
    );
}

#[test]
fn a_flapping_node_recovers_more_slowly_each_time() {
    let mut world = World::settled();
    let mut waits = Vec::new();
    for _ in 0..12 {
        // It fails again as soon as it is up.
        world.fall();
        let fell = world.now;
        while world.belief() == Belief::Down {
            world.run(world.now + 1, |_| true);
        }
        waits.push(world.now - fell);
    }
    assert!(waits[0] < 500, "{waits:?}");
    assert!(
        waits[..8].windows(2).all(|pair| pair[0] < pair[1]),
        "{waits:?}"
    );
    assert!(waits[11] > 25_000 && waits[11] < 40_000, "{waits:?}");
}

/// If it stayed down for longer than the seat hold, this node would take its seats, and both could
/// return the same INCR result.
#[test]
fn a_restarted_node_is_marked_up_at_once() {
    let mut world = World::settled();
    for _ in 0..6 {
        world.fall();
        while world.belief() == Belief::Down {
            world.run(world.now + 1, |_| true);
        }
    }
    world.fall();
    world.run(world.now + 10_000, |_| false);
    world.input(Input::Restarted(id(2)));
    assert!(world.recover() < 200);
}

/// Regression: a node was found down just after its restart, and lost the seat that it had claimed.
#[test]
fn a_restart_begins_the_silence_anew() {
    let mut world = World::settled();
    world.input(Input::Asked(id(2)));
    world.run(DOWN_AFTER_MS - 1, |_| false);
    world.input(Input::Restarted(id(2)));
    world.run(2 * DOWN_AFTER_MS - 2, |_| false);
    assert_eq!(world.belief(), Belief::Suspect);
    world.run(2 * DOWN_AFTER_MS, |_| false);
    assert_eq!(world.belief(), Belief::Down);
}

#[test]
fn relapses_are_forgiven_with_time() {
    let mut world = World::settled();
    for _ in 0..4 {
        world.fall();
        world.recover();
    }
    // Each `recover` above ran for 100 s, so none of the four counted against the next.
    world.fall();
    assert!(world.recover() < 600);
}

#[test]
fn a_link_cut_in_one_direction_is_down() {
    // Its requests keep arriving, but ours get no reply.
    let mut world = World::settled();
    for _ in 0..500 {
        world.input(Input::Asked(id(2)));
        world.input(Input::Contacted(id(2)));
        world.run(world.now + 1, |_| false);
    }
    let expected = [(200, PROBE), (300, PROBE), (400, DOWN)];
    assert_eq!(world.take(), expected);
}

#[test]
fn a_node_that_is_down_and_sends_something_is_probed_soon() {
    let mut world = World::settled();
    world.fall();
    world.run(10_000, |_| false);
    world.take();
    world.input(Input::Contacted(id(2)));
    world.run(10_700, |_| true);
    assert_eq!(
        world.take(),
        [(10_250, PROBE), (10_355, PROBE), (10_360, UP)]
    );
}

#[test]
fn a_local_stall_marks_no_peer_down() {
    let mut world = World::settled();
    world.input(Input::Asked(id(2)));
    // The process stalls for ten seconds, and then handles its timer before its sockets.
    world.now = 10_000;
    world.input(Input::ProbeDue);
    assert_eq!(world.take(), []);
    world.now = 10_001;
    world.input(Input::Heard(id(2)));
    assert_eq!(world.belief(), Belief::Up);
    // A real failure is still detected afterwards.
    world.input(Input::Asked(id(2)));
    world.run(10_500, |_| false);
    assert_eq!(world.take().last(), Some(&(10_401, DOWN)));
}

#[test]
fn unknown_nodes_are_down_and_ignored() {
    let mut world = World::settled();
    assert_eq!(world.detector.belief(id(9)), Belief::Down);
    for input in [
        Input::Heard(id(9)),
        Input::Asked(id(9)),
        Input::ConnectRefused(id(9)),
    ] {
        world.input(input);
    }
    assert_eq!(world.take(), []);
    world.input(Input::PeersSet(Vec::new()));
    assert_eq!(world.detector.deadline(), None);
    assert_eq!(world.belief(), Belief::Down);
}
