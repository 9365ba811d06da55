//! What clients asked of a cluster and what they were told: the only thing that the checks believe.
//! Values are unique, and never written a second time, so that a value names its write.

use std::time::Duration;

/// What was asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Did {
    /// A write, and the values that came with the context it carried.
    Put { value: String, seen: Vec<String> },
    /// A delete, and the values that came with its context.
    Delete { seen: Vec<String> },
    /// A read of all siblings, and what it found.
    Read { found: Vec<String> },
}

/// What came of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Acknowledged,
    /// Surely not done: the answer says so, or nothing was sent.
    Refused,
    /// It may have been done, and may still become visible.
    Unknown,
}

/// One operation. Times are since the test began.
#[derive(Clone, Debug)]
pub(crate) struct Op {
    pub(crate) node: usize,
    pub(crate) key: String,
    pub(crate) did: Did,
    pub(crate) outcome: Outcome,
    /// The answer, where it was no success.
    pub(crate) said: String,
    pub(crate) began: Duration,
    pub(crate) ended: Duration,
}

impl Op {
    pub(crate) fn is_write(&self) -> bool {
        !matches!(self.did, Did::Read { .. })
    }
}

/// Errors that promise that nothing was written.
const NOTHING_WRITTEN: [&str; 9] = [
    "CLUSTERDOWN",
    "TRYAGAIN",
    "LOADING",
    "MISCONF",
    "OOM",
    "BADCTX",
    "TOOMANYSIBLINGS",
    "CONFLICT",
    "ERR",
];

/// What an error reply says of its write.
pub(crate) fn outcome_of(error: &str) -> Outcome {
    let word = error.split(' ').next().unwrap_or_default();
    if NOTHING_WRITTEN.contains(&word) {
        Outcome::Refused
    } else {
        Outcome::Unknown
    }
}
