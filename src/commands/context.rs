//! The input and the result of a command handler.

use std::sync::Arc;
use std::time::Duration;

use super::error::CommandError;
use crate::acl::User;
use crate::engine::Locked;
use crate::node::Node;
use crate::node::status::stats::WorkerStats;
use crate::resp::Reply;
use crate::session::Session;
use crate::types::{Database, Slot};

/// The environment of a command handler. The keys are locked and in memory. The handler writes exactly one reply.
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
    /// The maximum length that a string may grow to: `proto-max-bulk-len`, as for an argument.
    pub fn longest_string(&self) -> usize {
        self.node.config.load().client.max_bulk_bytes as usize
    }

    /// Whether the command runs on copies of its keys (`scratch`), so that its writes are not stored yet. An
    /// optimistic read counts too, because it may be discarded.
    pub fn is_on_copies(&self) -> bool {
        !std::ptr::eq(self.keys.keyspace, &raw const *self.node.keyspace)
            || self.keys.batch.runs_on_copies()
    }

    /// Replies with `count` or OK. With a `ticket`, the reply waits until the cluster-wide change is persisted.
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
    /// The connection waits for this event and then writes the reply.
    Wait(Wait),
    /// The reply is written; close the connection after it.
    Close,
    /// Nothing was done. The caller must load this key and run the command again.
    Load(Database, Box<[u8]>),
    /// Nothing was done: the command is to run again.
    Hold,
}

/// An event that a connection waits for without holding locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// WAIT: other nodes have acknowledged this connection's writes.
    Replicas {
        /// The required number of replicas.
        count: u64,
        /// The timeout, or `None` to wait indefinitely.
        timeout: Option<Duration>,
    },
    /// WAITAOF: an fsync here, and on other nodes.
    Fsync {
        /// Required local fsyncs: 0 or 1.
        local: u64,
        /// Required fsyncs on other nodes.
        others: u64,
        /// The timeout, or `None` to wait indefinitely.
        timeout: Option<Duration>,
    },
    /// A blocking command, such as BLPOP: one of its keys has data. Nothing was done, and the command runs again.
    Keys(Nothing),
    /// SAVE: all logged writes have been flushed to the LSM tree.
    Drain,
    /// A keyspace scan that may have to read from disk.
    Walk {
        /// The scan and its progress.
        walk: Walk,
        /// The database to scan.
        database: Database,
    },
    /// CONFIG SET, POLICY: the cluster-wide change has been persisted.
    Kept {
        /// Identifies the change to wait for.
        ticket: u64,
        /// The integer reply, or `None` for OK.
        count: Option<i64>,
    },
    /// FUNCTION LOAD: the library has been persisted.
    Loaded {
        /// Identifies the change to wait for.
        ticket: u64,
        /// The library's name, which is the reply.
        name: Box<[u8]>,
    },
    /// CLIENT TRACKING ON: the node begins to read the change feeds of its peers.
    Tracking,
    /// DEBUG SLEEP.
    Sleep(Duration),
    /// The control task has run an admin request, such as RING STAGE.
    Operate(crate::node::control::admin_queue::AdminRequest),
    /// RING BACKUP: a thread that may block has read the page.
    Backup(crate::node::backup::Ask),
    /// RING BACKUP: the cluster has caught up, taken a snapshot, or read its next page.
    ClusterBackup(crate::node::backup::ClusterAsk),
    /// SYNC: the connection sends an RDB file, and ends.
    Snapshot,
    /// SHUTDOWN: the node stops.
    Shutdown,
}

/// The reply of a blocking command that finds no data and may not block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nothing {
    /// A null in place of an element.
    Null,
    /// A null array in place of a key and its elements.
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

/// The state of an incremental keyspace scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Walk {
    /// RANDOMKEY.
    RandomKey {
        /// A bitmap of the partitions to choose from. `None`: all.
        only: Option<Box<[u8]>>,
    },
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
        /// The glob pattern.
        pattern: Vec<u8>,
        /// Where the scan continues.
        cursor: u64,
        /// Keys so far.
        found: Found,
    },
    /// CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT.
    Slot {
        /// The hash slot to scan.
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
        /// The bitmap of the partitions that another node has asked for.
        only: Option<Box<[u8]>>,
        /// PREFIX.
        prefix: Vec<u8>,
        /// COUNT, or what is left of it.
        count: usize,
        /// Keys so far.
        found: Found,
    },
    /// SCAN.
    Scan {
        /// Where the scan continues.
        cursor: u64,
        /// The bitmap of the partitions that another node has asked for.
        only: Option<Box<[u8]>>,
        /// MATCH.
        pattern: Option<Box<[u8]>>,
        /// TYPE.
        kind: Option<Box<[u8]>>,
        /// COUNT, or what is left of it.
        count: usize,
        /// Keys so far.
        found: Found,
    },
}

/// The keys that a scan has found, encoded as RESP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The number of keys. This and `most` are narrow integers, because every command's result is large enough to hold
    /// a scan.
    count: u32,
    most: u32,
    names: Vec<u8>,
    /// Only the keys that this user sees are added.
    filter: Option<Arc<User>>,
}

impl Found {
    /// Creates an empty result. The scan ends once it exceeds `most` bytes.
    pub fn upto(most: usize) -> Self {
        Self {
            count: 0,
            names: Vec::new(),
            most: u32::try_from(most).unwrap_or(u32::MAX),
            filter: None,
        }
    }

    pub fn visible_to(self, filter: Option<Arc<User>>) -> Self {
        Self { filter, ..self }
    }

    pub fn is_visible(&self, key: &[u8]) -> bool {
        self.filter.as_ref().is_none_or(|user| user.sees(key))
    }

    /// Adds a key, if the user may see it.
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

    /// Whether the size limit has been exceeded.
    pub fn is_full(&self) -> bool {
        self.names.len() > self.most as usize
    }

    /// Like [`Self::write`], for a reply that has no cursor. It is an error if the limit has ended the scan.
    pub fn write_all(&self, reply: &mut Reply<'_>) {
        if self.is_full() {
            reply.error(crate::resp::too_long_error(self.names.len()));
        } else {
            self.write(reply);
        }
    }

    /// Writes the keys as an array.
    pub fn write(&self, reply: &mut Reply<'_>) {
        reply.array(self.count as usize);
        reply.raw(&self.names);
    }
}
