//! Counters whose values show how often each increment has counted: every increment has its own digit in base 4.

use std::cell::RefCell;

use super::{Ended, Run};
use crate::env::net::simulated::Host;

/// The increments of one counter. Its value must stay exact as a Lua number.
const DIGITS: usize = 24;

pub(super) const COUNTS_ONCE: &str = "each increment counts once";

pub(super) struct Tally {
    prefix: &'static str,
    /// How each increment has ended, by its ID.
    increments: RefCell<Vec<Ended>>,
}

impl Tally {
    pub(super) fn new(prefix: &'static str) -> Self {
        Self {
            prefix,
            increments: RefCell::default(),
        }
    }

    /// Begins an increment. Returns its ID, its key and its amount.
    pub(super) fn begin(&self) -> (usize, String, u64) {
        let id = self.increments.borrow().len();
        self.increments.borrow_mut().push(Ended::Unknown);
        (id, self.key(id), 1 << (2 * (id % DIGITS)))
    }

    pub(super) fn end(&self, id: usize, ended: Ended) {
        if let Some(increment) = self.increments.borrow_mut().get_mut(id) {
            *increment = ended;
        }
    }

    pub(super) fn key(&self, id: usize) -> String {
        format!("{}{{count{}}}", self.prefix, id / DIGITS)
    }

    pub(super) fn keys(&self) -> Vec<String> {
        let ids = (0..self.increments.borrow().len()).step_by(DIGITS);
        ids.map(|id| self.key(id)).collect()
    }

    /// How often a value of an increment's key includes that increment.
    pub(super) fn times(id: usize, value: u64) -> u64 {
        (value >> (2 * (id % DIGITS))) & 3
    }

    /// Reads the counters at a node, and describes the first increment that they miscount.
    pub(super) async fn check(&self, run: &Run, node: Host) -> Result<(), String> {
        let increments = self.increments.borrow().clone();
        for (key, increments) in self.keys().iter().zip(increments.chunks(DIGITS)) {
            let text = run.send(node, &format!("GET {key}")).await.text();
            let Ok(value) = text.replace("(nil)", "0").parse::<u64>() else {
                return Err(format!("node {node}, {key}: {text}"));
            };
            for (digit, ended) in increments.iter().enumerate() {
                let allowed =
                    u64::from(*ended == Ended::Acknowledged)..=u64::from(*ended != Ended::Refused);
                let times = Self::times(digit, value);
                if !allowed.contains(&times) {
                    return Err(format!(
                        "node {node}, {key}: 4^{digit} is {ended:?} and counts {times} times"
                    ));
                }
            }
        }
        Ok(())
    }
}
