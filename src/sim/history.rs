//! What clients have done and seen: the whole input of the oracle, and nothing of how it came about.

use std::collections::BTreeSet;

/// How a request ended, for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// Answered, and not with an error.
    Acknowledged,
    /// Answered that nothing was done.
    Refused,
    /// Answered that the outcome is unknown, or not at all.
    Unknown,
}

/// What was asked, and what was answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// A value was written; `seen`: values (and deletes) that its context had seen. `None`: a plain
    /// write, which has seen whatever its coordinator held.
    Put {
        /// Unique in the history.
        value: String,
        /// Names of writes.
        seen: Option<BTreeSet<String>>,
    },
    /// A value whose deadline is near was written: it may go at any time.
    Passing {
        /// Unique in the history.
        value: String,
        /// Names of writes; `None`: whatever its coordinator held.
        seen: Option<BTreeSet<String>>,
    },
    /// A delete, named so that others can have seen it.
    Delete {
        /// Unique in the history.
        name: String,
        /// Names of writes; `None`: whatever its coordinator held.
        seen: Option<BTreeSet<String>>,
    },
    /// A read, and the values that it showed.
    Read {
        /// All siblings, or the one that is shown.
        shown: BTreeSet<String>,
        /// Were all siblings asked for?
        all: bool,
    },
    /// INCR, HINCRBY or ZINCRBY, and the number that it answered.
    Increment {
        /// What the counter then was.
        answered: Option<i64>,
    },
    /// A member was put into a set in which it may have been before.
    Added,
    /// It was taken out again, by somebody who had seen all that was over at the first of these times, and
    /// nothing that began after the second.
    Removed {
        /// When it began to look.
        saw_from_ms: u64,
        /// When it had looked.
        saw_to_ms: u64,
    },
}

/// One request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// By which client.
    pub client: u8,
    /// Of which node.
    pub node: u8,
    /// Of which key.
    pub key: String,
    /// When it was sent, in milliseconds of the simulation.
    pub from_ms: u64,
    /// When it was answered, or given up.
    pub to_ms: u64,
    /// What.
    pub what: What,
    /// How it ended.
    pub ended: Ended,
}
