//! Chooses the number of active workers from periodic load samples (*steps*).

/// The load during one step.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Done {
    /// The total CPU use of the active workers, in thousandths of a CPU.
    pub(super) busy: usize,
    /// The machine's idle CPU in the same unit, if known.
    pub(super) spare: Option<usize>,
    pub(super) commands: u64,
    /// How often a worker found a partition locked.
    pub(super) collisions: u64,
}

/// Throughput over several steps.
#[derive(Clone, Copy, Debug, Default)]
struct Rate {
    steps: u32,
    commands: u64,
}

impl Rate {
    fn add(&mut self, commands: u64) {
        self.steps += 1;
        self.commands += commands;
    }

    /// Whether this rate is at least 90 % of the other.
    fn is_about(&self, other: &Self) -> bool {
        let ours = self.commands.saturating_mul(u64::from(other.steps));
        let theirs = other.commands.saturating_mul(u64::from(self.steps));
        ours.saturating_mul(10) >= theirs.saturating_mul(9)
    }
}

/// An experiment with half as many workers, or up to twice as many, to compare throughput.
#[derive(Debug)]
struct Trial {
    /// The number of active workers before the trial.
    from: usize,
    /// Their throughput.
    before: Rate,
    /// The throughput during the trial. `None` in the first step, while connections move.
    since: Option<Rate>,
}

/// The autoscaler's state.
#[derive(Debug)]
pub(super) struct Balance {
    /// The size of the pool, of which `serving` workers are active.
    most: usize,
    serving: usize,
    /// Consecutive steps in which all active workers were busy and the pool could grow.
    full: Rate,
    /// Consecutive steps in which fewer workers would have been enough.
    idle: u32,
    /// Consecutive steps with high lock contention.
    crowded: Rate,
    trial: Option<Trial>,
    /// Steps until the pool may grow again, after fewer workers proved enough.
    enough: u32,
    /// Steps until fewer workers are tried again, after they proved slower.
    needed: u32,
}

impl Balance {
    /// The CPU use at which a worker is saturated.
    const BUSY: usize = 900;
    /// The CPU use up to which a worker still answers promptly.
    const ENOUGH: usize = 800;
    const FULL_STEPS: u32 = 2;
    /// Long enough that a pause between bursts moves no connection.
    const IDLE_STEPS: u32 = 20;
    /// The base threshold for contention, in lock collisions per 1,000 commands.
    const CROWDED: u64 = 15;
    /// Added per active worker: the collisions expected from an even load on a few hundred partitions.
    const CROWDED_EACH: u64 = 4;
    const CROWDED_STEPS: u32 = 2;
    const TRIAL_STEPS: u32 = 3;
    /// A trial's result expires after this many steps, because the workload may change.
    const TRIAL_VALID_STEPS: u32 = 100;

    pub(super) fn new(most: usize) -> Self {
        Self {
            most,
            serving: 1,
            full: Rate::default(),
            idle: 0,
            crowded: Rate::default(),
            trial: None,
            enough: 0,
            needed: 0,
        }
    }

    pub(super) fn serving(&self) -> usize {
        self.serving
    }

    /// Takes a sample, and returns the new number of active workers.
    pub(super) fn step(&mut self, done: &Done) -> usize {
        self.enough = self.enough.saturating_sub(1);
        self.needed = self.needed.saturating_sub(1);
        let serving = self.serving;
        let is_void = |trial: &mut Trial| {
            // The clients have paused, so the trial proves nothing.
            serving > trial.from && done.busy * 2 < trial.from * Self::BUSY
        };
        if let Some(trial) = self.trial.take_if(is_void) {
            self.serve(trial.from);
        } else if let Some(trial) = &mut self.trial {
            trial.go_on(done.commands);
            self.judge();
        } else if !self.try_fewer(done) {
            self.follow(done);
        }
        self.serving
    }

    /// Matches the number of workers to their CPU use.
    fn follow(&mut self, done: &Done) {
        let wanted = done.busy.div_ceil(Self::ENOUGH).max(1);
        // A worker without a free CPU waits milliseconds for one, and so do its clients.
        let free = done.spare.map_or(self.most, |spare| spare / Self::ENOUGH);
        let may_grow = self.enough == 0 && self.serving < self.most && free > 0;
        if may_grow && done.busy >= self.serving * Self::BUSY {
            self.full.add(done.commands);
        } else {
            self.full = Rate::default();
        }
        self.idle = if wanted < self.serving {
            self.idle + 1
        } else {
            0
        };
        if self.full.steps >= Self::FULL_STEPS {
            // Saturated workers hide the real demand, so run a trial.
            self.try_with(self.serving + free.min(self.serving), self.full);
        } else if self.idle >= Self::IDLE_STEPS {
            self.serve(wanted);
        }
    }

    fn serve(&mut self, serving: usize) {
        self.serving = serving.clamp(1, self.most);
        (self.full, self.idle, self.crowded) = (Rate::default(), 0, Rate::default());
    }

    fn try_with(&mut self, serving: usize, before: Rate) {
        self.trial = Some(Trial {
            from: self.serving,
            before,
            since: None,
        });
        self.serve(serving);
    }

    /// Starts a trial with half the workers after sustained contention. Returns whether it did.
    fn try_fewer(&mut self, done: &Done) -> bool {
        let usual = Self::CROWDED + Self::CROWDED_EACH * self.serving as u64;
        let collide = done.collisions.saturating_mul(1_000) > done.commands.saturating_mul(usual);
        if !collide || self.serving == 1 || self.needed > 0 {
            self.crowded = Rate::default();
            return false;
        }
        self.crowded.add(done.commands);
        if self.crowded.steps < Self::CROWDED_STEPS {
            return false;
        }
        self.try_with(self.serving / 2, self.crowded);
        true
    }

    /// Ends a finished trial. The smaller pool wins if its throughput is about the same, because it uses less CPU.
    fn judge(&mut self) {
        let over = self.trial.take_if(|trial| {
            let since = trial.since.unwrap_or_default();
            since.steps >= Self::TRIAL_STEPS
        });
        if let Some(Trial {
            from,
            before,
            since,
        }) = over
        {
            let (since, now) = (since.unwrap_or_default(), self.serving);
            let (fewer, more) = if now < from {
                (since, before)
            } else {
                (before, since)
            };
            if fewer.is_about(&more) {
                self.enough = Self::TRIAL_VALID_STEPS;
                self.serve(from.min(now));
            } else {
                self.needed = Self::TRIAL_VALID_STEPS;
                self.serve(from.max(now));
            }
        }
    }
}

impl Trial {
    fn go_on(&mut self, commands: u64) {
        match &mut self.since {
            Some(since) => since.add(commands),
            None => self.since = Some(Rate::default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of active workers after `steps` steps of a demand for `load` thousandths of a CPU.
    fn after(balance: &mut Balance, steps: usize, load: usize) -> usize {
        for _ in 0..steps {
            let busy = load.min(balance.serving * 1_000);
            balance.step(&Done {
                busy,
                commands: 100 * busy as u64,
                ..Done::default()
            });
        }
        balance.serving
    }

    #[test]
    fn the_pool_grows_within_two_seconds_and_shrinks_when_idle() {
        let mut balance = Balance::new(8);
        assert_eq!(after(&mut balance, 100, 700), 1);
        assert_eq!(after(&mut balance, 20, 5_000), 8);
        assert_eq!(after(&mut balance, 100, 3_000), 4);
        assert_eq!(after(&mut balance, 20, 0), 1);
    }

    #[test]
    fn a_steady_load_resizes_the_pool_only_for_trials() {
        for load in (0..8_000).step_by(50) {
            let mut balance = Balance::new(8);
            let mut steps = [0; 9];
            after(&mut balance, 100, load);
            for _ in 0..1_000 {
                steps[after(&mut balance, 1, load)] += 1;
            }
            assert!(
                steps.iter().any(|steps| *steps > 950),
                "load {load}: {steps:?}"
            );
        }
    }

    /// `benches/many_cores.py` gives the SETs a second and the CPU use of each number of workers.
    #[test]
    fn the_pool_grows_to_32_workers_unless_they_wait_for_each_other() {
        let settled = |from_16: [(u64, usize); 2]| {
            let (mut balance, mut steps) = (Balance::new(32), [0; 33]);
            for _ in 0..1_000 {
                let (commands, busy) = match balance.serving {
                    workers @ ..16 => (120 * workers as u64, 1_000),
                    workers => from_16[workers / 32],
                };
                steps[balance.step(&Done {
                    busy: busy * balance.serving,
                    commands,
                    ..Done::default()
                })] += 1;
            }
            steps.iter().position(|steps| *steps > 900)
        };
        assert_eq!(settled([(1_820, 1_000), (3_130, 1_000)]), Some(32));
        assert_eq!(settled([(490, 270), (250, 80)]), Some(8), "a convoy");
    }

    /// If every request wakes its worker, two workers use more CPU for the same work.
    #[test]
    fn a_worker_that_adds_no_throughput_is_deactivated() {
        let mut balance = Balance::new(2);
        let mut steps_of_two = 0;
        for _ in 0..600 {
            let is_alone = balance.serving == 1;
            let serving = balance.step(&Done {
                busy: if is_alone { 950 } else { 1_300 },
                commands: if is_alone { 4_000 } else { 3_000 },
                ..Done::default()
            });
            steps_of_two += usize::from(serving == 2);
        }
        assert!((1..30).contains(&steps_of_two), "{steps_of_two}");
    }

    /// Regression: with the client on the second of two CPUs, each trial made some requests five times slower.
    #[test]
    fn the_pool_does_not_grow_beyond_the_free_cpus() {
        let most = |others: usize| {
            let mut balance = Balance::new(8);
            let steps = (0..600).map(|_| {
                let busy = balance.serving * 1_000;
                balance.step(&Done {
                    busy,
                    spare: Some(8_000_usize.saturating_sub(others + busy)),
                    commands: 100 * busy as u64,
                    collisions: 0,
                })
            });
            steps.max()
        };
        assert_eq!([0, 3_000, 6_400].map(most), [8, 5, 1].map(Some));
    }

    /// Regression: if the load ended during a trial, the pool could not grow for ten seconds.
    #[test]
    fn a_pause_in_a_trial_decides_nothing() {
        let mut balance = Balance::new(8);
        assert_eq!(after(&mut balance, 3, 5_000), 2);
        assert_eq!(after(&mut balance, 10, 0), 1);
        assert_eq!(after(&mut balance, 20, 5_000), 8);
    }

    /// The mean number of active workers over a minute of contention for one partition. `commands` maps workers to
    /// throughput.
    fn crowded(commands: impl Fn(usize) -> u64) -> f64 {
        let mut balance = Balance::new(8);
        let mut sum = 0;
        for _ in 0..600 {
            let commands = commands(balance.serving);
            sum += balance.step(&Done {
                busy: balance.serving * 1_000,
                commands,
                collisions: if balance.serving > 1 { commands / 2 } else { 0 },
                ..Done::default()
            });
        }
        sum as f64 / 600.0
    }

    #[test]
    fn workers_that_only_add_contention_are_deactivated() {
        let none_helps = crowded(|serving| 100_000 / serving as u64);
        assert!(none_helps < 1.2, "{none_helps}");
        // Two are of use, more are not.
        let one_helps = crowded(|serving| [0, 60_000, 100_000][serving.min(2)]);
        assert!((1.8..2.5).contains(&one_helps), "{one_helps}");
        let all_help = crowded(|serving| 100_000 * serving as u64);
        assert!(all_help > 7.0, "{all_help}");
    }
}
