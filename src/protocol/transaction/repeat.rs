//! Why an executor repeats work. It *restarts* a batch with new locks after a failed attempt, and *reruns* the commands
//! within an attempt. INFO and the metrics count both by reason.

use super::message::{CONTENDED, STRONG_KEY, UNSEATED};

/// Why an attempt has failed without writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Restart {
    /// A key has changed, an older transaction has taken a lock, or a client of the batch has left.
    Conflict,
    /// Another transaction has held a lock for longer than the attempt could wait.
    LockWait,
    /// The batch has used a strong key that it had not declared.
    StrongKey,
    /// A partition has a coordinator, but no seat.
    Unseated,
    /// A seat is moving, busy or silent, or lacks replicas.
    Unavailable,
}

impl Restart {
    /// In the order of the variants.
    pub(crate) const NAMES: [&str; 5] = [
        "conflict",
        "lock_wait",
        "strong_key",
        "unseated",
        "unavailable",
    ];

    /// The reason behind a seat's error. `has_waited`: a step has run out of time.
    pub(crate) fn of(error: &str, has_waited: bool) -> Self {
        match error {
            CONTENDED if has_waited => Self::LockWait,
            CONTENDED => Self::Conflict,
            STRONG_KEY => Self::StrongKey,
            UNSEATED => Self::Unseated,
            _ => Self::Unavailable,
        }
    }
}

/// Why a run does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rerun {
    /// It has lacked data of another node, or has guessed it wrongly.
    Data,
    /// A job needs the reply to a query, such as KEYS.
    Query,
    /// The server has stopped a script, or a script must run alone.
    Script,
    /// A client could tell that its clock reading is too early, or from another node.
    Clock,
    /// The subscribers of one of its channels have changed.
    Subscribers,
    /// A client has begun or ended a wait for one of its keys.
    BlockedClients,
}

impl Rerun {
    /// In the order of the variants.
    pub(crate) const NAMES: [&str; 6] = [
        "data",
        "query",
        "script",
        "clock",
        "subscribers",
        "blocked_clients",
    ];
}
