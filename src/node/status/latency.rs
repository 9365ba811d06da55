//! The events of LATENCY: operations that took at least `slowlog.latency_threshold_ms`. As in Redis, each event keeps
//! its longest sample per second.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;

/// Samples kept per event, as in Redis.
const SAMPLES_MAX: usize = 160;

/// The longest duration within one second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// Unix seconds.
    pub at_seconds: u64,
    /// How long it took.
    pub millis: u64,
}

/// The history of one event.
#[derive(Clone, Debug, Default)]
pub struct Series {
    /// The oldest first; at least one.
    pub samples: VecDeque<Sample>,
    /// The all-time maximum, including discarded samples.
    pub longest_ms: u64,
}

/// All events, by name.
#[derive(Debug, Default)]
pub struct Events(Mutex<BTreeMap<&'static str, Series>>);

impl Events {
    /// Records a slow operation.
    pub fn note(&self, event: &'static str, sample: Sample) {
        let mut events = self.0.lock();
        let series = events.entry(event).or_default();
        series.longest_ms = series.longest_ms.max(sample.millis);
        match series.samples.back_mut() {
            Some(last) if last.at_seconds == sample.at_seconds => {
                last.millis = last.millis.max(sample.millis);
            }
            _ => series.samples.push_back(sample),
        }
        if series.samples.len() > SAMPLES_MAX {
            series.samples.pop_front();
        }
    }

    /// The history of every event.
    pub fn all(&self) -> BTreeMap<&'static str, Series> {
        self.0.lock().clone()
    }

    /// Removes the matching events, and returns their number.
    pub fn reset(&self, is_meant: impl Fn(&str) -> bool) -> usize {
        let mut events = self.0.lock();
        events.extract_if(.., |event, _| is_meant(event)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_samples_and_the_all_time_maximum_are_kept() {
        let events = Events::default();
        for at_seconds in 0..200 {
            let millis = 1_000 - at_seconds;
            events.note("command", Sample { at_seconds, millis });
        }
        let series = &events.all()["command"];
        assert_eq!((series.samples.len(), series.longest_ms), (160, 1_000));
        assert_eq!(series.samples[0].at_seconds, 40);
    }
}
