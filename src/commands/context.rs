//! What a command's code is given, and how it ends.

use std::sync::Arc;
use std::time::Duration;

use super::error::CommandError;
use crate::acl::User;
use crate::node::status::stats::WorkerStats;
use crate::node::{Locked, Node};
use crate::resp::Reply;
use crate::session::Session;
use crate::types::{Database, Slot};

/// What a command works with. Its keys are locked and resident; it writes exactly one reply.
pub struct Context<'a> {
    /// The keys of the command.
    pub keys: Locked<'a>,
    /// The connection.
    pub session: &'a mut Session,
    /// Where the reply goes.
    pub reply: Reply<'a>,
    /// The node.
    pub node: &'a Node,
    /// The worker's counters.
    pub stats: &'a WorkerStats,
}

impl Context<'_> {
    /// Bytes to which a string may grow: `proto-max-bulk-len`, as for one that comes whole.
    pub fn longest_string(&self) -> usize {
        self.node.config.load().client.max_bulk_bytes as usize
    }

    /// Are its keys copies (`scratch`)? Then nothing that is done here is written yet.
    pub fn is_on_copies(&self) -> bool {
        !std::ptr::eq(self.keys.keyspace(), &raw const *self.node.keyspace)
    }

    /// Answers with a count or OK: at once, or when what was said for the whole cluster is kept.
    pub fn once_kept(&mut self, ticket: Option<u64>, count: Option<i64>) -> Flow {
        if let Some(ticket) = ticket {
            return Flow::Wait(Wait::Kept { ticket, count });
        }
        self.reply.count_or_ok(count);
        Flow::Done
    }
}

/// How a command ended; an error becomes its reply.
pub type Outcome = Result<Flow, CommandError>;

/// What the connection does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Flow {
    /// The reply is written.
    Done,
    /// The reply is written by the connection once this has come to pass.
    Wait(Wait),
    /// The reply is written; close the connection after it.
    Close,
    /// Nothing was done: it wants this key too, which is to be loaded before it runs again.
    Load(Database, Box<[u8]>),
    /// Nothing was done: the command is to run again.
    Hold,
}

/// What a connection may wait for without holding anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// WAIT: acknowledgements by other nodes of this connection's writes, or the time-out (`None`:
    /// for ever).
    Replicas {
        /// Wanted.
        count: u64,
        /// At most so long.
        timeout: Option<Duration>,
    },
    /// WAITAOF: an fsync here, and on other nodes.
    Fsync {
        /// Wanted here, 0 or 1.
        local: u64,
        /// Wanted on others.
        others: u64,
        /// At most so long.
        timeout: Option<Duration>,
    },
    /// BLPOP and its kin: something in one of the keys. Nothing was done: the command runs again.
    Keys(Nothing),
    /// SAVE: everything logged so far is in the tree.
    Drain,
    /// A walk that may have to read the tree.
    Walk {
        /// Which.
        walk: Walk,
        /// In which database.
        database: Database,
    },
    /// CONFIG SET, POLICY: what was said for the whole cluster is to outlive a restart.
    Kept {
        /// When it does.
        ticket: u64,
        /// The answer; `None`: OK.
        count: Option<i64>,
    },
    /// FUNCTION LOAD: the library is to outlive a restart.
    Loaded {
        /// When it does.
        ticket: u64,
        /// The library's name, which is the reply.
        name: Box<[u8]>,
    },
    /// CLIENT TRACKING ON: the node begins to read the change feeds of its peers.
    Tracking,
    /// DEBUG SLEEP.
    Sleep(Duration),
    /// RING STAGE and the like: the control task does it.
    Operate(crate::node::control::admin_queue::Request),
    /// RING BACKUP: a page is read where it may block.
    Backup(crate::node::backup::Ask),
    /// SYNC: the connection sends an RDB file, and ends.
    Snapshot,
    /// SHUTDOWN: the node stops.
    Shutdown {
        /// NOSAVE: without a drain.
        no_save: bool,
    },
}

/// What a command that would wait for its keys answers where it may not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nothing {
    /// No element.
    Null,
    /// No key with its elements.
    NullArray,
}

impl Nothing {
    /// Writes the reply.
    pub fn write(self, reply: &mut Reply<'_>) {
        match self {
            Self::Null => reply.null(),
            Self::NullArray => reply.null_array(),
        }
    }
}

/// A walk over the keyspace, and how far it has come: it goes step by step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Walk {
    /// RANDOMKEY.
    RandomKey,
    /// RANDOMKEY for a user who sees only some keys: the first such key after a random position.
    VisibleKey {
        /// Where it continues.
        cursor: u64,
        /// It has reached the end, and started again from the beginning.
        has_wrapped: bool,
        /// Only its filter is used.
        found: Found,
    },
    /// KEYS.
    Keys {
        /// Which.
        pattern: Vec<u8>,
        /// Where it goes on.
        cursor: u64,
        /// Keys so far.
        found: Found,
    },
    /// CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT.
    Slot {
        /// Which.
        slot: Slot,
        /// Where it continues.
        cursor: u64,
        /// Keys to list at most. `None`: they are only counted.
        limit: Option<usize>,
        /// Keys so far.
        count: usize,
        /// Their names.
        found: Found,
    },
    /// CONFLICTS.
    Conflicts {
        /// Where it continues.
        cursor: u64,
        /// PREFIX.
        prefix: Vec<u8>,
        /// COUNT, or what is left of it.
        count: usize,
        /// Keys so far.
        found: Found,
    },
    /// SCAN.
    Scan {
        /// Where it goes on.
        cursor: u64,
        /// MATCH.
        pattern: Option<Vec<u8>>,
        /// TYPE.
        kind: Option<Vec<u8>>,
        /// COUNT, or what is left of it.
        count: usize,
        /// Keys so far.
        found: Found,
    },
}

/// Keys that a walk has found, as they stand in its reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The two numbers are short because the result of every command has room for a walk.
    count: u32,
    most: u32,
    names: Vec<u8>,
    /// Only the keys that this user sees are added.
    filter: Option<Arc<User>>,
}

impl Found {
    /// None yet; beyond so many bytes it is full, and the walk over.
    pub fn upto(most: usize) -> Self {
        Self {
            count: 0,
            names: Vec::new(),
            most: u32::try_from(most).unwrap_or(u32::MAX),
            filter: None,
        }
    }

    pub(crate) fn visible_to(self, filter: Option<Arc<User>>) -> Self {
        Self { filter, ..self }
    }

    pub(crate) fn is_visible(&self, key: &[u8]) -> bool {
        self.filter.as_ref().is_none_or(|user| user.sees(key))
    }

    /// One more.
    pub fn add(&mut self, key: &[u8]) {
        if !self.is_visible(key) {
            return;
        }
        let mut digits = itoa::Buffer::new();
        let length = digits.format(key.len()).as_bytes();
        for part in [&b"$"[..], length, b"\r\n", key, b"\r\n"] {
            self.names.extend_from_slice(part);
        }
        self.count += 1;
    }

    /// Is there to be no more?
    pub fn is_full(&self) -> bool {
        self.names.len() > self.most as usize
    }

    /// Writes them as an array.
    pub fn write(&self, reply: &mut Reply<'_>) {
        reply.array(self.count as usize);
        reply.raw(&self.names);
    }
}
