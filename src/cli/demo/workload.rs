//! A little traffic that goes on while links are cut: SETs and GETs on every node in turn. It keeps the
//! last value that was acknowledged of every key, and checks in the end that none of them is lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{JoinHandle, sleep};
use std::time::Duration;

use parking_lot::Mutex;

use crate::cli::client::{Answer, Client, Connector};
use crate::env::task;

/// Between two commands.
const PACE: Duration = Duration::from_millis(2);

/// A node that does not answer is left for another after so long.
const PATIENCE: Duration = Duration::from_millis(1_500);

/// Keys that are written.
const KEYS: u64 = 200;

/// Each run writes greater numbers than those before it: what these have left is no loss.
const TURNS: u64 = 1 << 32;

/// What has come of it so far.
#[derive(Debug, Default)]
struct Outcomes {
    /// Commands by outcome: `ok`, the first word of an error, or `no answer`.
    words: BTreeMap<String, u64>,
    /// By key: the last value that was acknowledged, and the last that was tried.
    written: BTreeMap<u64, (u64, u64)>,
}

/// Runs until it is dropped.
pub(super) struct Workload {
    stop: Arc<AtomicBool>,
    outcomes: Arc<Mutex<Outcomes>>,
    thread: Option<JoinHandle<()>>,
}

impl Workload {
    /// `number` counts the runs.
    pub(super) fn start(
        ports: Vec<u16>,
        tls: Option<Connector>,
        number: u64,
    ) -> std::io::Result<Self> {
        let (stop, outcomes) = (Arc::default(), Arc::default());
        let (stopped, counted) = (Arc::clone(&stop), Arc::clone(&outcomes));
        let first = number * TURNS;
        let thread = task::thread("workload", move || {
            run(&ports, tls.as_ref(), first, &stopped, &counted);
        })?;
        Ok(Self {
            stop,
            outcomes,
            thread: Some(thread),
        })
    }

    /// What has come of it so far.
    pub(super) fn report(&self) -> String {
        let outcomes = self.outcomes.lock();
        let said = outcomes
            .words
            .iter()
            .map(|(what, count)| format!("{what} {count}"));
        said.collect::<Vec<String>>().join(", ")
    }

    /// Ends the traffic. What has been written stays to be checked.
    pub(super) fn end(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // It cannot have panicked.
            let _ = thread.join();
        }
    }

    /// Reads every key from all its owners; keys whose last acknowledged value is not there, nor one
    /// that was written after it. The number of keys that were looked at.
    pub(super) fn check(&self, client: &mut Client) -> anyhow::Result<(usize, Vec<String>)> {
        let outcomes = self.outcomes.lock();
        let mut lost = Vec::new();
        for (number, (acknowledged, tried)) in &outcomes.written {
            let answer = client.call(&["GET", &key(*number)])?;
            let found = match &answer {
                Answer::Text(text) => String::from_utf8_lossy(text).parse().unwrap_or(0),
                Answer::Null => 0,
                other => anyhow::bail!("{} cannot be read: {}", key(*number), other.plain()),
            };
            if !(*acknowledged..=*tried).contains(&found) {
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

fn run(
    ports: &[u16],
    tls: Option<&Connector>,
    mut turn: u64,
    stop: &AtomicBool,
    outcomes: &Mutex<Outcomes>,
) {
    let mut clients: BTreeMap<u16, Client> = BTreeMap::new();
    while !stop.load(Ordering::Relaxed) {
        for port in ports {
            turn += 1;
            let number = (turn / 2) % KEYS;
            let write = turn.is_multiple_of(2);
            let said = one(&mut clients, (*port, tls), number, write.then_some(turn));
            let outcomes = &mut *outcomes.lock();
            if write {
                let (acknowledged, tried) = outcomes.written.entry(number).or_default();
                *tried = turn;
                if said == "ok" {
                    *acknowledged = turn;
                }
            }
            *outcomes.words.entry(said).or_default() += 1;
            sleep(PACE);
        }
    }
}

fn one(
    clients: &mut BTreeMap<u16, Client>,
    (port, tls): (u16, Option<&Connector>),
    number: u64,
    write: Option<u64>,
) -> String {
    let key = key(number);
    let value = write.map(|value| value.to_string());
    let words: &[&str] = match &value {
        Some(value) => &["SET", &key, value],
        None => &["GET", &key],
    };
    let client = match clients.remove(&port) {
        Some(client) => Ok(client),
        None => Client::connect(&format!("127.0.0.1:{port}"), tls, PATIENCE),
    };
    let answer = client.and_then(|mut client| {
        let answer = client.call(words)?;
        clients.insert(port, client);
        Ok(answer)
    });
    match answer {
        Ok(Answer::Error(text)) => text.split(' ').next().unwrap_or_default().to_owned(),
        Ok(_) => "ok".to_owned(),
        Err(_) => "no answer".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What an earlier run had left was greater than all that this one had tried: it passed for lost.
    #[test]
    fn each_run_writes_greater_numbers_than_the_one_before() {
        let numbers = |run| {
            // Nobody listens there.
            let mut workload = Workload::start(vec![1], None, run).expect("a thread");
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
