//! Light background traffic: SETs and GETs on every node in turn. The workload records the last acknowledged value of
//! each key, and finally checks that none is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{JoinHandle, sleep};
use std::time::Duration;

use parking_lot::Mutex;

use super::failover::Failover;
use crate::cli::client::{Client, Connector};
use crate::env::task;
use crate::resp::Value;

/// Delay between commands.
const PACE: Duration = Duration::from_millis(2);

/// The number of distinct keys to write.
const KEYS: u64 = 200;

/// Each run writes greater numbers than earlier runs, so that their values are not mistaken for its own.
const TURNS: u64 = 1 << 32;

/// The results so far.
#[derive(Debug, Default)]
struct Outcomes {
    /// Commands by outcome: `ok`, the first word of an error, or `no answer`.
    words: BTreeMap<String, u64>,
    /// By key: the last value that was acknowledged, and the last that was tried.
    written: BTreeMap<u64, (u64, u64)>,
    /// Values that a node received without answering. A paused node writes them when it resumes, over later ones.
    in_doubt: BTreeSet<u64>,
    /// Commands that another node answered in place of a failed one.
    failovers: u64,
}

/// A background client that runs until it is dropped.
pub(super) struct Workload {
    stop: Arc<AtomicBool>,
    outcomes: Arc<Mutex<Outcomes>>,
    thread: Option<JoinHandle<()>>,
}

impl Workload {
    /// Starts the workload. `number` distinguishes this run's values from those of earlier runs.
    pub(super) fn start(
        ports: Vec<u16>,
        tls: Option<Connector>,
        number: u64,
    ) -> std::io::Result<Self> {
        let (stop, outcomes) = (Arc::default(), Arc::default());
        let (stopped, counted) = (Arc::clone(&stop), Arc::clone(&outcomes));
        let first = number * TURNS;
        let thread = task::thread("workload", move || {
            run(Failover::new(ports, tls), first, &stopped, &counted);
        })?;
        Ok(Self {
            stop,
            outcomes,
            thread: Some(thread),
        })
    }

    /// The results so far, on one line.
    pub(super) fn report(&self) -> String {
        let outcomes = self.outcomes.lock();
        let said = outcomes
            .words
            .iter()
            .map(|(what, count)| format!("{what} {count}"));
        let said = said.collect::<Vec<String>>().join(", ");
        match outcomes.failovers {
            0 => said,
            count => format!("{said} ({count} failed over to another node)"),
        }
    }

    /// Stops the traffic, and keeps the results for [`Self::check`].
    pub(super) fn end(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // It cannot have panicked.
            let _ = thread.join();
        }
    }

    /// Reads every key. Returns the number of keys, and a message for each whose last acknowledged write is lost.
    pub(super) fn check(&self, client: &mut Client) -> anyhow::Result<(usize, Vec<String>)> {
        let outcomes = self.outcomes.lock();
        let mut lost = Vec::new();
        for (number, (acknowledged, tried)) in &outcomes.written {
            let answer = client.call(&["GET", &key(*number)])?;
            let found = match &answer {
                Value::Bulk(text) => String::from_utf8_lossy(text).parse().unwrap_or(0),
                Value::Null => 0,
                other => anyhow::bail!("{} cannot be read: {}", key(*number), other.plain()),
            };
            if !(*acknowledged..=*tried).contains(&found) && !outcomes.in_doubt.contains(&found) {
                lost.push(format!(
                    "{} is {found}: the last acknowledged value was {acknowledged}, the last attempted {tried}",
                    key(*number)
                ));
            }
        }
        Ok((outcomes.written.len(), lost))
    }
}

impl Drop for Workload {
    fn drop(&mut self) {
        self.end();
    }
}

fn key(number: u64) -> String {
    format!("load:{number}")
}

fn run(mut nodes: Failover, mut turn: u64, stop: &AtomicBool, outcomes: &Mutex<Outcomes>) {
    while !stop.load(Ordering::Relaxed) {
        turn += 1;
        let number = (turn / 2) % KEYS;
        // The phase shifts with each pass, so that every node gets writes even if their number is even.
        let is_write = (turn + turn / (2 * KEYS)).is_multiple_of(2);
        let sent = if is_write {
            nodes.call(&["SET", &key(number), &turn.to_string()])
        } else {
            nodes.call(&["GET", &key(number)])
        };
        let outcome = match &sent.answer {
            Some(Value::Error(text)) => text.split(' ').next().unwrap_or_default(),
            Some(_) => "ok",
            None => "no answer",
        };
        let mut outcomes = outcomes.lock();
        if is_write {
            let (acknowledged, tried) = outcomes.written.entry(number).or_default();
            *tried = turn;
            if outcome == "ok" {
                *acknowledged = turn;
            }
            outcomes.in_doubt.extend(sent.is_in_doubt.then_some(turn));
        }
        *outcomes.words.entry(outcome.to_owned()).or_default() += 1;
        outcomes.failovers += u64::from(sent.failed_over);
        drop(outcomes);
        sleep(PACE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise the check would report an earlier run's value as a loss.
    #[test]
    fn each_run_writes_greater_numbers_than_the_one_before() {
        let numbers = |run| {
            let mut workload = Workload::start(Vec::new(), None, run).expect("a thread");
            while workload.outcomes.lock().written.is_empty() {
                sleep(PACE);
            }
            workload.end();
            let outcomes = workload.outcomes.lock();
            let tried = outcomes.written.values().map(|(_, tried)| *tried);
            tried.collect::<Vec<u64>>()
        };
        assert!(numbers(1).iter().max() < numbers(2).iter().min());
    }
}
