//! `Stage`: the write batch of one worker.
//!
//! What the commands of one worker have changed since its last group commit: entries for the log,
//! and the sums that other threads see only per group. Filled under partition locks, without one of
//! its own.

use bytes::Bytes;

use super::barrier::Groups;
use crate::env::rng::Sampler;
use crate::node::clients::tracking::Notices;
use crate::node::keyspace::blocked::Waiter;
use crate::node::keyspace::events::Event;
use crate::node::keyspace::large_values::{Ahead, LeftOut};
use crate::node::keyspace::write::patch::{LONG_BYTES, Parts, Patched};
use crate::node::replication::outbox::{Fanout, Named};
use crate::node::transaction::Draft;
use crate::resp::OwnedArgv;
use crate::store::log::{
    EntryKind, append_delta, append_opaque, append_record, append_record_head,
};
use crate::types::{ActorIndex, Database, Hlc, PartitionId, Token};

/// What one pass may put in, but for its last command: the node's sums know of it, and its log and links have all but
/// its beginning, only when the pass is over.
const PASS_BYTES: usize = 16 << 20;

/// A key appeared (+1) or vanished (−1) with the write of this hybrid time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    /// Where.
    pub partition: PartitionId,
    /// In which database.
    pub database: Database,
    /// +1 or −1.
    pub by: i8,
    /// When: a flush after it makes it void.
    pub at: Hlc,
}

/// What is staged of a changed key.
#[derive(Clone, Copy, Debug)]
pub enum Shape<'a> {
    /// All of its record.
    Record(&'a [u8]),
    /// What has changed.
    Delta(&'a [u8]),
}

/// Staged writes of one worker.
#[derive(Debug)]
pub struct Stage {
    /// Entries for the log, encoded, but for large records; stays empty when there is no log.
    pub log: Vec<u8>,
    left_out: LeftOut,
    /// Bytes that waited when the last pass was over.
    waited: usize,
    /// Values that the command at hand has copied before it locked its partitions.
    pub ahead: Ahead,
    /// How many entries.
    pub entries: u32,
    /// Counts to be kept beside them.
    pub changes: Vec<Change>,
    /// Change of the table's logical bytes.
    pub table_bytes: isize,
    /// Change of the dirty records' logical bytes.
    pub dirty_bytes: isize,
    /// Writes since the stage was made: tells a caller whether its command wrote.
    pub writes: u64,
    /// Is there a log?
    pub logged: bool,
    groups: Groups,
    /// Long strings, of which parts may be changed.
    pub parts: Parts,
    /// Chance for sampling: eviction, RANDOMKEY, LFU.
    pub sampler: Sampler,
    /// The cache engine could not make room for the write at hand.
    pub(in crate::node::storage) is_full: bool,
    /// Who is to be told, once the command is over, that something has come into its key.
    pub invited: Vec<Waiter>,
    /// PUBLISH as the command at hand has run it on this node: EXEC and scripts run on one, and the others are
    /// to be told.
    pub published: Vec<OwnedArgv>,
    /// The events that the running command has emitted. `None`: notifications are off.
    pub(crate) events: Option<Vec<Event>>,
    /// The changed keys, for client-side caching.
    pub(crate) notices: Notices,
    /// A script is running. SORT then orders a set, as in Redis.
    pub(crate) is_in_script: bool,
    /// A buffer in which packed collections are encoded.
    pub(in crate::node) packed: Vec<u8>,
    /// Who minted last, by its own name.
    pub(in crate::node) minted_by: Option<(ActorIndex, u64)>,
    /// What goes to other nodes; `None` in a cluster of one.
    pub fanout: Option<Box<Fanout>>,
    /// Set while commands run on a transaction's copies.
    pub(crate) draft: Option<Box<Draft>>,
}

impl Stage {
    /// An empty stage without a log; [`Keyspace::stage`](crate::node::Keyspace::stage) makes those with one.
    pub fn unlogged() -> Self {
        Self::sampling(Sampler::from_system())
    }

    /// The same with this source of random numbers.
    pub(in crate::node) fn sampling(sampler: Sampler) -> Self {
        Self {
            log: Vec::new(),
            left_out: LeftOut::default(),
            waited: 0,
            ahead: Ahead::default(),
            entries: 0,
            changes: Vec::new(),
            table_bytes: 0,
            dirty_bytes: 0,
            writes: 0,
            logged: false,
            groups: Groups::default(),
            parts: Parts::default(),
            sampler,
            is_full: false,
            invited: Vec::new(),
            published: Vec::new(),
            events: None,
            notices: Notices::default(),
            is_in_script: false,
            packed: Vec::new(),
            minted_by: None,
            fanout: None,
            draft: None,
        }
    }

    /// The draft of a stage that belongs to a transaction's copies.
    pub(crate) fn draft(&mut self) -> &mut Draft {
        self.draft.get_or_insert_default()
    }

    /// Its groups go to a log, and are counted here.
    pub(super) fn log_as(&mut self, groups: Groups) {
        (self.logged, self.groups) = (true, groups);
    }

    /// Its group is in the log.
    pub(super) fn logged_group(&self) {
        self.groups.end();
    }

    /// One entry more.
    #[inline]
    fn count(&mut self) {
        if self.entries == 0 {
            self.groups.begin();
        }
        self.entries += 1;
    }

    /// Notes one record as it now is.
    #[inline]
    #[allow(
        clippy::too_many_arguments,
        reason = "one entry of the log, field by field"
    )]
    pub fn record(
        &mut self,
        partition: PartitionId,
        database: Database,
        token: Token,
        key: &[u8],
        record: &[u8],
        change: i8,
        at: Hlc,
    ) {
        let named = Named {
            partition,
            database,
            token,
            key,
        };
        self.notices.written(database, key, at);
        if record.len() >= LONG_BYTES && self.patched(named, record, change, at) {
            return;
        }
        self.writes += 1;
        if let Some(fanout) = &mut self.fanout {
            fanout.record(named, record);
        }
        if !self.logged {
            return;
        }
        let (log, flags) = (&mut self.log, flags(change));
        append_record(log, flags, partition, database, token, key, record);
        self.noted((partition, database), change, at);
    }

    /// The same of a record that is shared: none of it is copied now.
    #[cold]
    pub(in crate::node) fn shared(
        &mut self,
        (partition, database, token): (PartitionId, Database, Token),
        key: &[u8],
        record: &Bytes,
        change: i8,
        at: Hlc,
    ) {
        let named = Named {
            partition,
            database,
            token,
            key,
        };
        self.notices.written(database, key, at);
        if self.patched(named, record, change, at) {
            return;
        }
        self.writes += 1;
        if let Some(fanout) = &mut self.fanout {
            fanout.shared(named, record);
        }
        if !self.logged {
            return;
        }
        let place = (partition, database, token);
        append_record_head(&mut self.log, flags(change), place, key, record.len());
        self.left_out.add(self.log.len(), record.clone());
        self.noted((partition, database), change, at);
    }

    /// Notes what has changed of a long string, where its last version is known. False: all of it is to be noted.
    #[cold]
    fn patched(&mut self, named: Named<'_>, record: &[u8], change: i8, at: Hlc) -> bool {
        let place = (named.partition, named.database, named.token);
        let fanout = self.fanout.as_mut().filter(|fanout| fanout.on);
        let sent = fanout.as_ref().map(|fanout| fanout.view.number);
        let Some(Patched { bytes, is_sent }) = self.parts.note(place, record, sent) else {
            return false;
        };
        self.writes += 1;
        match fanout {
            Some(fanout) if is_sent => fanout.patch(named, &bytes, record),
            Some(fanout) => fanout.record(named, record),
            None => {}
        }
        if self.logged {
            append_delta(&mut self.log, flags(change), place, named.key, &bytes);
            self.noted((named.partition, named.database), change, at);
        }
        true
    }

    /// Puts large records where they belong in `log`: before it is written.
    pub(in crate::node) fn complete(&mut self) {
        if !self.left_out.is_empty() {
            self.log = self.left_out.put_in(std::mem::take(&mut self.log));
        }
    }

    /// Notes one changed key.
    pub fn shaped(
        &mut self,
        (partition, database, token): (PartitionId, Database, Token),
        key: &[u8],
        shape: Shape<'_>,
        change: i8,
        at: Hlc,
    ) {
        let delta = match shape {
            Shape::Record(record) => {
                self.record(partition, database, token, key, record, change, at);
                return;
            }
            Shape::Delta(delta) => delta,
        };
        self.notices.written(database, key, at);
        self.writes += 1;
        if let Some(fanout) = &mut self.fanout {
            let named = Named {
                partition,
                database,
                token,
                key,
            };
            fanout.delta(named, delta);
        }
        if !self.logged {
            return;
        }
        let place = (partition, database, token);
        append_delta(&mut self.log, flags(change), place, key, delta);
        self.noted((partition, database), change, at);
    }

    #[inline]
    fn noted(&mut self, (partition, database): (PartitionId, Database), by: i8, at: Hlc) {
        self.count();
        if by != 0 {
            self.changes.push(Change {
                partition,
                database,
                by,
                at,
            });
        }
    }

    /// Does what is noted from now on go to other nodes? Only writes of commands do: reaping and merging
    /// change this copy alone.
    #[inline]
    pub fn fan_out(&mut self, on: bool) {
        if let Some(fanout) = &mut self.fanout {
            fanout.on = on;
            fanout.touched.clear();
        }
    }

    /// What is noted from now on was written with a context: it keeps its dots.
    pub(in crate::node) fn exact(&mut self, exact: bool) {
        if let Some(fanout) = &mut self.fanout {
            fanout.exact = exact;
        }
    }

    /// Adds an entry that is no record of this node's own: a hint, a note.
    pub fn own(&mut self, kind: EntryKind, bytes: &[u8]) {
        self.writes += 1;
        if self.logged {
            append_opaque(&mut self.log, kind, bytes);
            self.count();
        }
    }

    /// Does anybody take what is noted now: a log, or other nodes?
    #[inline]
    pub(in crate::node) fn is_heard(&self) -> bool {
        self.logged || self.is_writing() || self.draft.is_some()
    }

    /// Is what is noted now a write, which goes to other nodes?
    #[inline]
    pub(in crate::node) fn is_writing(&self) -> bool {
        self.fanout.as_ref().is_some_and(|fanout| fanout.on)
    }

    /// Has the command at hand, before which there were so many writes, done what others may have seen?
    #[inline]
    pub fn has_acted(&self, writes: u64) -> bool {
        self.writes != writes || !self.published.is_empty()
    }

    /// Bytes that wait for the log and for other nodes.
    pub fn waiting_bytes(&self) -> usize {
        let fanout = self.fanout.as_ref().map_or(0, |fanout| fanout.bytes());
        self.log.len() + self.left_out.bytes() + fanout
    }

    /// A pass is over, and the node's sums know of it.
    pub fn end_pass(&mut self) {
        self.waited = self.waiting_bytes();
        self.notices.publish();
    }

    /// Is the pass at hand to end with this command, before which there were so many writes: since it has put in what
    /// others wait for, or much has been put in by now? Short commands may make long values.
    #[inline]
    pub fn ends_pass(&self, writes: u64) -> bool {
        !self.invited.is_empty() || self.writes != writes && self.is_long()
    }

    /// Has it put in much?
    #[inline]
    pub fn is_long(&self) -> bool {
        let dirty = self.dirty_bytes.max(0).cast_unsigned();
        let waiting = self.waiting_bytes().saturating_sub(self.waited);
        waiting.max(dirty) > PASS_BYTES
    }

    /// Is there something to commit?
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.entries == 0
    }

    /// Empties the stage and keeps its memory, unless a burst made it large.
    pub fn clear(&mut self) {
        const KEPT_BYTES: usize = 1 << 20;
        if self.log.capacity() > KEPT_BYTES {
            self.log = Vec::new();
        }
        self.log.clear();
        (self.entries, self.waited) = (0, 0);
        self.changes.clear();
    }
}

#[inline]
fn flags(change: i8) -> u8 {
    match change {
        1 => 1,
        -1 => 2,
        _ => 0,
    }
}
