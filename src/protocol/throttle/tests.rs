//! Tests of the throttle.
//!
//! In the model, background work slows client requests. The throttle must find an acceptable pace,
//! never stop the work, and return to full pace when the clients leave.

use proptest::prelude::*;

use super::*;

/// A node with parallel lanes that sync pages. Request latency grows with the number of pages in
/// progress.
struct World {
    admission: Admission,
    answered: Durations,
    now_us: u64,
    /// For each lane, when its current page or wait ends, and whether it is working.
    lanes: [(u64, bool); RUNNING_MAX],
    page_us: u64,
    /// Requests per second, base latency, and added latency per page in progress.
    load: (u64, u64, u64),
    target_ms: u64,
    pages: u64,
    random: u64,
}

const STEP_US: u64 = 1_000;

impl World {
    fn new(load: (u64, u64, u64), page_us: u64, target_ms: u64) -> Self {
        Self {
            admission: Admission::default(),
            answered: Durations::default(),
            now_us: 0,
            lanes: [(0, false); RUNNING_MAX],
            page_us,
            load,
            target_ms,
            pages: 0,
            random: 7,
        }
    }

    fn next_random(&mut self) -> u64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        self.random >> 33
    }

    /// One millisecond.
    fn step(&mut self) {
        self.now_us += STEP_US;
        for lane in 0..RUNNING_MAX {
            let (until, works) = self.lanes[lane];
            if until > self.now_us {
                continue;
            }
            self.lanes[lane] = if works {
                self.pages += 1;
                self.admission.took(Work::Exchange, self.page_us);
                let wait = self.admission.turn(Work::Exchange, self.now_us);
                assert!(wait <= WAIT_MAX_US);
                (self.now_us + wait, false)
            } else {
                (self.now_us + self.page_us, true)
            };
        }
        let busy = self.lanes.iter().filter(|(_, works)| *works).count() as u64;
        let (a_second, alone, each) = self.load;
        let requests =
            (a_second / 1_000) + u64::from(self.next_random() % 1_000 < a_second % 1_000);
        for _ in 0..requests {
            let took = alone + each * busy;
            // Add up to 50 % of jitter. The p99 is close to that maximum.
            let took = took + self.next_random() % (took / 2 + 1);
            self.answered.0[step_of(took)] += 1;
        }
        let now = MonoMs(self.now_us / 1_000);
        if now.0.is_multiple_of(100) {
            self.admission.look(now, self.target_ms, &self.answered);
        }
        assert!((FLOOR..=FULL).contains(&self.admission.pace()));
    }

    /// Runs for `seconds`, and returns the p99 latency and the pages per second.
    fn run(&mut self, seconds: u64) -> (u64, u64) {
        let (before, pages) = (self.answered.clone(), self.pages);
        (0..seconds * 1_000).for_each(|_| self.step());
        let p99 = self.answered.since(&before).p99_us().unwrap_or(0);
        (p99, (self.pages - pages) / seconds)
    }
}

#[test]
fn latency_stays_near_the_target_while_work_continues() {
    // Requests take 2 ms without background work, and up to 50 ms with all lanes busy.
    let mut world = World::new((5_000, 2_000, 4_000), 20_000, 20);
    world.run(10);
    let (p99, pages) = world.run(30);
    assert!(p99 <= 25_000, "{p99}");
    assert!(pages >= 50, "{pages}");
    // Disable the throttle.
    world.target_ms = 0;
    world.run(2);
    let (p99, pages) = world.run(5);
    assert!(p99 > 45_000 && pages >= 350, "{p99} {pages}");
}

#[test]
fn work_continues_when_high_latency_has_another_cause() {
    let mut world = World::new((2_000, 80_000, 0), 20_000, 20);
    world.run(10);
    assert_eq!(world.admission.pace(), FLOOR);
    let (_, pages) = world.run(10);
    assert!((10..=14).contains(&pages), "a quarter of the time: {pages}");
    // Throttling ends within two seconds after the clients leave.
    world.load.0 = 0;
    world.run(2);
    assert_eq!(world.admission.pace(), FULL);
    assert_eq!(world.admission.p99_us(), None);
}

#[test]
fn work_that_begins_under_load_begins_slowly() {
    let mut admission = Admission::default();
    let mut answered = Durations::default();
    for second in 1..5 {
        answered.0[step_of(500)] += 1_000;
        admission.look(MonoMs(second * 1_000), 20, &answered);
    }
    assert_eq!((admission.pace(), admission.p99_us()), (FIRST, Some(512)));
    // A small sample adjusts the pace only after ten seconds.
    assert_eq!(admission.turn(Work::Trees, 4_000_000), 0);
    // No duration is measured yet, so the assumed one spaces out the next unit.
    assert_eq!(admission.turn(Work::Trees, 4_000_000), 80_000);
    answered.0[step_of(500)] += 10;
    admission.look(MonoMs(5_000), 20, &answered);
    assert_eq!(admission.pace(), FIRST);
    admission.look(MonoMs(14_000), 20, &answered);
    assert_eq!(admission.pace(), FIRST * 3 / 2);
}

/// A target that a machine cannot keep anyway must not hold up its repairs.
#[test]
fn the_target_is_at_least_twice_the_baseline_latency() {
    let mut admission = Admission::default();
    let mut answered = Durations::default();
    let mut second = |admission: &mut Admission, now: u64, us: u64| {
        answered.0[step_of(us)] += 1_000;
        admission.look(MonoMs(now * 1_000), 20, &answered);
        admission.pace()
    };
    for now in 1..5 {
        assert_eq!(second(&mut admission, now, 40_000), FIRST);
    }
    admission.turn(Work::Exchange, 5_000_000);
    assert!(second(&mut admission, 5, 50_000) > FIRST);
    admission.turn(Work::Exchange, 6_000_000);
    assert!(second(&mut admission, 6, 150_000) < FIRST * 3 / 2);
}

#[test]
fn each_kind_of_work_has_its_own_schedule() {
    let mut admission = Admission {
        pace: FLOOR,
        ..Admission::default()
    };
    admission.took(Work::Handoff, 50_000);
    assert_eq!(admission.turn(Work::Handoff, 1_000), 0);
    assert!(admission.is_early(Work::Handoff, 200_999));
    assert!(!admission.is_early(Work::Handoff, 201_000));
    assert!(!admission.is_early(Work::Trees, 1_000));
    // Units that arrive early queue up.
    assert_eq!(admission.turn(Work::Handoff, 101_000), 100_000);
    assert_eq!(admission.turn(Work::Handoff, 101_000), 300_000);
    for _ in 0..100 {
        assert!(admission.turn(Work::Handoff, 101_000) <= WAIT_MAX_US);
    }
}

/// Checks that latency settles near the target, or near the best that the minimum pace allows.
fn converges(alone: u64, each: u64, page: u64, requests: u64) {
    let mut world = World::new((requests, alone, each), page * 1_000, 20);
    world.run(20);
    let (p99, pages) = world.run(20);
    // At the floor a page is under way a quarter of the time.
    let least = (alone + each) * 3 / 2;
    assert!(
        p99 <= least.max(20_000) * 3 / 2,
        "{p99} {}",
        world.admission.pace()
    );
    assert!(pages * page * 10 >= FLOOR * 8, "{pages} pages");
    if (alone + each * RUNNING_MAX as u64) * 3 / 2 < 11_000 {
        assert_eq!(world.admission.pace(), FULL);
    }
    // The last few requests are judged after ten seconds.
    world.load.0 = 0;
    world.run(12);
    assert_eq!(world.admission.pace(), FULL);
}

/// A case found by the property test.
#[test]
fn the_pace_converges_with_few_requests() {
    converges(200, 1_344, 31, 102);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    #[ignore = "second tier: slow"]
    fn the_pace_converges_under_any_load(
        alone in 200..8_000u64, each in 0..12_000u64, page in 1..60u64, requests in 50..4_000u64,
    ) {
        converges(alone, each, page, requests);
    }
}
