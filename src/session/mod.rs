//! The state of connections between commands: private state ([`Session`]), shared state ([`ClientHandle`]) and
//! subscriptions ([`PubSub`]).

mod audit;
mod gauges;
mod handle;
mod login;
mod mailbox;
mod pubsub;
mod registry;
mod reply_order;
mod script_move;
mod timing;
mod tracker;
mod turn;
mod watch_sources;
mod write_window;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

pub use audit::{AuditEntry, BulkEntry};
pub use gauges::Gauge;
pub use handle::{ClientHandle, ClientKind};
pub use login::{Account, Denials, Login};
pub use pubsub::PubSub;
pub use registry::Clients;
pub use reply_order::ReplyOrder;
pub use script_move::{Offer, ScriptMove};
pub use timing::{Timing, Unanswered};
pub use tracker::{Tracker, TrackingMode};
pub use turn::Turn;

use self::watch_sources::WatchSources;
use crate::resp::{OwnedArgv, Protocol};
use crate::types::{Database, Hlc, NodeId};
pub use crate::types::{Reads, Writes};

/// The ballot of a change's turn (`protocol::turn`), if it has one. The error is the reply to a change that needs a
/// majority, and has not reached one.
pub type Mandate = Result<Option<Hlc>, String>;

/// Bytes of a client's name, library name or library version that CLIENT LIST and SLOWLOG show.
pub const NAME_BYTES_SHOWN: usize = 1_024;

/// The memory limit per connection for each of: commands queued by MULTI, watched keys, and subscriptions. Redis bounds
/// only the first, by its query buffer limit.
pub const KEPT_BYTES_MAX: usize = 1 << 30;

/// The overhead of storing a name in lists and sets.
const BESIDE_NAME_BYTES: usize = 256;

/// The memory charged for storing a key or channel name.
pub fn kept_bytes(name: &[u8]) -> usize {
    name.len() + BESIDE_NAME_BYTES
}

/// CLIENT REPLY's three modes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplyMode {
    /// Every command is answered.
    #[default]
    On,
    /// None is.
    Off,
    /// The next one is not.
    SkipNext,
    /// This one is not.
    Skipping,
}

/// Commands queued by MULTI.
#[derive(Debug, Default)]
pub struct Queue {
    /// In order.
    pub commands: Vec<OwnedArgv>,
    /// Their bytes, for the limit.
    pub bytes: usize,
    /// A command was refused while queueing: EXEC aborts.
    pub aborted: bool,
}

/// A key under WATCH.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    /// In which database.
    pub database: Database,
    /// The key.
    pub key: Box<[u8]>,
    /// The key's state at WATCH. See `Fingerprints::of`.
    pub fingerprint: u64,
}

/// Quorums asked for by QUORUM: `None` means the cluster's or the policy's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quorum {
    /// Reads.
    pub r: Option<u8>,
    /// Writes.
    pub w: Option<u8>,
    /// Writes acknowledged after an fsync.
    pub dw: Option<u8>,
    /// Milliseconds.
    pub timeout_ms: Option<u64>,
    pub reads: Option<Reads>,
    pub writes: Option<Writes>,
}

/// The options that a client has set with REPLCONF, for the snapshot that SYNC sends.
#[derive(Clone, Copy, Debug, Default)]
pub struct SnapshotOptions {
    /// The client does not need the length in advance.
    pub takes_end_mark: bool,
    pub wants_no_stream: bool,
    /// It wants only the function libraries.
    pub wants_no_keys: bool,
    /// It prefers a scan of the keys to an error, if the cluster cannot take a snapshot.
    pub takes_scan: bool,
    /// It wants JSON documents and Bloom filters as strings, for a server without their modules.
    pub wants_only_strings: bool,
    /// Whether its target packs streams as Redis 8.8 does, if it has said so.
    pub has_new_packing: Option<bool>,
}

/// The search on other members for scripts that the next request names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptSearch {
    Idle,
    /// The request is held until the connection has searched.
    Wanted,
    /// The request runs, whatever was found.
    Done,
}

/// Whether a peer has confirmed the client lease since the connection last read its socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    Missing,
    /// A write waits for it.
    Wanted,
    /// It counts until this time, in microseconds since the node started.
    Until(u64),
}

/// One connection's own state.
#[derive(Debug)]
pub struct Session {
    /// The state that other tasks can see.
    pub handle: Arc<ClientHandle>,
    /// RESP2 until HELLO 3.
    pub protocol: Protocol,
    /// Chosen by SELECT.
    pub database: Database,
    /// May run commands.
    pub authenticated: bool,
    /// Its user's rules and limits.
    pub login: Login,
    /// MULTI is open.
    pub queue: Option<Queue>,
    /// `WATCHed` keys.
    pub watched: Vec<Watched>,
    watch_sources: WatchSources,
    /// Channels subscribed to.
    pub channels: BTreeSet<Bytes>,
    /// Patterns subscribed to.
    pub patterns: BTreeSet<Bytes>,
    /// Shard channels subscribed to.
    pub shard_channels: BTreeSet<Bytes>,
    /// The [memory charged](kept_bytes) for all three sets.
    pub subscribed_bytes: usize,
    /// CLIENT REPLY.
    pub reply_mode: ReplyMode,
    /// Set while requests run in another order than the client has sent them.
    pub reply_order: Option<Box<ReplyOrder>>,
    /// Reads do not touch the LRU clock (CLIENT NO-TOUCH).
    pub no_touch: bool,
    /// MONITOR is on.
    pub monitor: bool,
    /// CLIENT TRACKING is on. Its options are in the handle.
    pub is_tracking: bool,
    /// While a batch runs on copies: whether CLIENT CACHING applies to the current command.
    pub has_caching: Option<bool>,
    /// For how many more safe writes `client.safe_writes` treats the client as a queue's consumer.
    pub consumer_writes: u8,
    /// The node and ID of the client whose command runs, if it has chosen NOLOOP.
    pub writer: Option<(NodeId, u64)>,
    /// REPLCONF.
    pub snapshot: SnapshotOptions,
    /// QUORUM for the connection.
    pub quorum: Quorum,
    /// QUORUM ONCE for the next command.
    pub quorum_once: Option<Quorum>,
    /// The lowest W ever chosen with QUORUM or QUORUM ONCE. WAIT assumes no more copies than this.
    pub least_w: u8,
    /// The writes that the next WAIT covers.
    pub write_window: write_window::WriteWindow,
    /// An EXEC or a forwarded command is running, so no command blocks.
    pub in_exec: bool,
    /// The commands of an EXEC are running atomically, so none can be restarted.
    pub in_unit: bool,
    /// The start time of the running script. The script sees this time until it has passed its time limit.
    pub script_since_us: Option<u64>,
    /// Whether a script moves the connection to another worker.
    pub script_move: ScriptMove,
    /// The search on other members for scripts that the next request names.
    pub script_search: ScriptSearch,
    /// Whether a peer has confirmed the client lease since the last read of the socket.
    pub confirmation: Confirmation,
    /// A blocked command is being retried, or a transaction runs on copies. The command does not block, and is not
    /// counted in the statistics.
    pub again: bool,
    /// The client's connection has checked the command against its user's rules, counted it and shown it to MONITOR,
    /// on this node or another.
    pub is_reported: bool,
    /// What the command's turn allows a commit of a layout.
    pub mandate: Mandate,
    /// The last command's statistics, if the connection must still add the time that it waits for the reply.
    pub timing: Option<Timing>,
    /// The commands that have run since replies were last sent.
    pub unanswered: Unanswered,
    /// A script fails with the error of a command that it called, which INFO has counted already.
    pub is_error_counted: bool,
    /// What the audit log remembers of this client.
    pub audit: audit::AuditState,
    /// Close after the replies so far are written.
    pub closing: bool,
    /// During a cluster client's listing, a flag for each partition that it covers.
    pub share: Option<Box<[bool]>>,
    /// It has sent READONLY, so any owner of a key serves a cluster client's reads.
    pub is_readonly: bool,
    /// When a cluster client last loaded its map or was told to, in wall-clock milliseconds.
    pub map_reloaded_ms: u64,
}

impl Session {
    /// A fresh connection.
    pub fn new(handle: Arc<ClientHandle>, authenticated: bool) -> Self {
        Self {
            handle,
            protocol: Protocol::Resp2,
            database: Database(0),
            authenticated,
            login: Login::default(),
            queue: None,
            watched: Vec::new(),
            watch_sources: WatchSources::default(),
            channels: BTreeSet::new(),
            patterns: BTreeSet::new(),
            shard_channels: BTreeSet::new(),
            subscribed_bytes: 0,
            reply_mode: ReplyMode::On,
            reply_order: None,
            no_touch: false,
            monitor: false,
            is_tracking: false,
            has_caching: None,
            consumer_writes: 0,
            writer: None,
            snapshot: SnapshotOptions::default(),
            quorum: Quorum::default(),
            quorum_once: None,
            least_w: u8::MAX,
            write_window: write_window::WriteWindow::default(),
            in_exec: false,
            in_unit: false,
            script_since_us: None,
            script_move: ScriptMove::default(),
            script_search: ScriptSearch::Idle,
            confirmation: Confirmation::Missing,
            again: false,
            is_reported: false,
            mandate: Ok(None),
            timing: None,
            unanswered: Unanswered::default(),
            is_error_counted: false,
            audit: audit::AuditState::default(),
            closing: false,
            share: None,
            is_readonly: false,
            map_reloaded_ms: 0,
        }
    }

    /// Only the client's own connection searches, and once for each request. Sessions of peers have the ID 0.
    pub fn may_search_scripts(&self) -> bool {
        !self.is_reported && self.handle.id != 0 && self.script_search != ScriptSearch::Done
    }

    /// Counts safe writes that have ended.
    pub fn spend_consumer_writes(&mut self, count: usize) {
        let count = u8::try_from(count).unwrap_or(u8::MAX);
        self.consumer_writes = self.consumer_writes.saturating_sub(count);
    }

    /// Keeps or discards the reply that begins at `start`, according to CLIENT REPLY.
    pub fn settle_reply(&mut self, start: usize, out: &mut Vec<u8>) {
        match self.reply_mode {
            ReplyMode::On => {}
            ReplyMode::SkipNext => self.reply_mode = ReplyMode::Skipping,
            ReplyMode::Off => out.truncate(start),
            ReplyMode::Skipping => {
                out.truncate(start);
                self.reply_mode = ReplyMode::On;
            }
        }
    }

    /// Whether CLIENT REPLY suppresses the current command's reply.
    pub fn is_muted(&self) -> bool {
        matches!(self.reply_mode, ReplyMode::Off | ReplyMode::Skipping)
    }

    /// Whether a command may block on its keys.
    pub fn may_wait(&self) -> bool {
        !self.in_exec && !self.again
    }

    /// The session's choice of coordinator for its next command. `None` leaves it to the key's policy.
    #[inline]
    pub fn writes(&self) -> Option<Writes> {
        self.quorum_once.as_ref().unwrap_or(&self.quorum).writes
    }

    /// Whether the current command may stop and be run again. It may not inside a script or an EXEC.
    pub fn may_begin_again(&self) -> bool {
        !self.in_unit && self.script_since_us.is_none()
    }

    /// Returns the distinct keys that are not watched yet, or an error reply if they would exceed the limit.
    pub fn unwatched<'k>(
        &self,
        keys: impl Iterator<Item = &'k [u8]> + Clone,
    ) -> Result<Vec<&'k [u8]>, &'static str> {
        let (mut new, mut bytes): (BTreeSet<&[u8]>, _) = (keys.clone().collect(), 0);
        for one in &self.watched {
            bytes += kept_bytes(&one.key);
            if one.database == self.database {
                new.remove(&*one.key);
            }
        }
        bytes += new.iter().copied().map(kept_bytes).sum::<usize>();
        if bytes > KEPT_BYTES_MAX {
            return Err("ERR too many keys are watched, more than 1 GB");
        }
        Ok(keys.filter(|key| new.remove(key)).collect())
    }

    /// Subscriptions of all kinds.
    pub fn subscriptions(&self) -> usize {
        self.channels.len() + self.patterns.len() + self.shard_channels.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watched_keys_are_distinct_and_bounded() {
        let nowhere = "127.0.0.1:1".parse().expect("an address");
        let handle = ClientHandle::new(1, nowhere, nowhere, 0, 0);
        let mut session = Session::new(Arc::new(handle), true);
        let watched = |database, key: Vec<u8>| Watched {
            database: Database(database),
            key: key.into(),
            fingerprint: 0,
        };
        session.watched = vec![watched(0, b"a".into()), watched(1, b"b".into())];
        let asked: [&[u8]; 3] = [b"a", b"b", b"b"];
        let new = session.unwatched(asked.into_iter());
        assert_eq!(new, Ok(vec![b"b".as_slice()]));
        // Memory that is never touched.
        let half = || vec![0; KEPT_BYTES_MAX / 2];
        session.watched.push(watched(1, half()));
        assert!(session.unwatched(asked.into_iter()).is_ok());
        assert!(session.unwatched([half().as_slice()].into_iter()).is_err());
    }
}
