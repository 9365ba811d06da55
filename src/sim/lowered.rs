//! The [thresholds](Threshold) that one run lowers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::env::rng::Sampler;
use crate::types::threshold::{STATES, State, Threshold};

/// Thresholds with their low values. As text, it is `BatchJobs=1,PageKeys=4`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lowered(BTreeMap<Threshold, usize>);

impl Lowered {
    /// A quarter of the seeds lower nothing, and half lower one threshold in eight. The rest lower every other one,
    /// because some code lies beyond several.
    ///
    /// Each threshold has a generator of its own, so it changes neither the run's other draws nor another threshold.
    pub fn draw(seed: u64) -> Self {
        let sampler = |name: &str| Sampler::seeded(xxh3_64_with_seed(name.as_bytes(), seed));
        let eighths = match sampler("").below(4) {
            0 => 0,
            1 => 4,
            _ => 1,
        };
        let draw = |threshold: &Threshold| {
            let mut sampler = sampler(&format!("{threshold:?}"));
            let values = threshold.low_values();
            let value = values.get(sampler.below(values.len()))?;
            (sampler.below(8) < eighths).then_some((*threshold, *value))
        };
        Self(Threshold::ALL.iter().filter_map(draw).collect())
    }

    /// Calls `run` with exactly these thresholds lowered on this thread. Also returns all that it has crossed.
    pub fn apply<T>(&self, run: impl FnOnce() -> T) -> (T, BTreeSet<Threshold>) {
        let states = Threshold::ALL.iter().map(|it| State {
            lowered: self.0.get(it).copied(),
            is_crossed: false,
        });
        let _outer = Restore(STATES.replace(states.collect()));
        let outcome = run();
        let states = Threshold::ALL.iter().zip(STATES.take());
        let crossed = states.filter_map(|(it, state)| state.is_crossed.then_some(*it));
        (outcome, crossed.collect())
    }
}

/// Puts the earlier states back, even after a panic.
struct Restore(Vec<State>);

impl Drop for Restore {
    fn drop(&mut self) {
        STATES.set(std::mem::take(&mut self.0));
    }
}

impl fmt::Display for Lowered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = self.0.iter().map(|(it, value)| format!("{it:?}={value}"));
        f.write_str(&pairs.collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Lowered {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |pair: &str| {
            let (name, value) = pair.split_once('=')?;
            let threshold = Threshold::ALL.iter().find(|it| format!("{it:?}") == name)?;
            Some((*threshold, value.parse().ok()?))
        };
        text.split_terminator(',')
            .map(|pair| parse(pair).ok_or_else(|| format!("`{pair}` is not THRESHOLD=NUMBER")))
            .collect::<Result<_, _>>()
            .map(Self)
    }
}
