//! `WriteBatch`: the write batch of one worker.
//!
//! It holds the log entries and size changes of the worker's commands since its last group commit. Other threads see
//! them only per group. It is filled under partition locks, and has no lock of its own.

use bytes::Bytes;

use super::barrier::Groups;
use super::patches::{Parts, Patched};
use crate::env::rng::Sampler;
use crate::node::clients::tracking::Notices;
use crate::node::keyspace::blocked::Waiter;
use crate::node::keyspace::events::Event;
use crate::node::keyspace::large_values::{Ahead, OmittedRecords};
use crate::node::keyspace::write::patch::LONG_BYTES;
use crate::node::replication::outbox::Fanout;
use crate::node::transaction::{Captured, Draft};
use crate::protocol::pubsub::Push;
use crate::record::{self, Record};
use crate::resp::OwnedArgv;
use crate::store::log::{
    EntryKind, append_delta, append_opaque, append_record, append_record_head,
};
use crate::types::planted::{Wrong, is_planted};
use crate::types::{ActorIndex, Database, Hlc, KeyRef, PartitionId, Token, Writes};

/// A pipeline batch ends after the command that exceeds this size. The node's totals, the log and the peer links catch
/// up only when the batch ends.
const PASS_BYTES: usize = 16 << 20;

/// A change of the key count: a write has created or deleted a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Change {
    /// The key's partition.
    pub partition: PartitionId,
    /// The key's database.
    pub database: Database,
    /// +1 or −1.
    pub by: i8,
    /// The write's timestamp. A later FLUSHDB voids the change.
    pub at: Hlc,
}

/// The form in which a write is logged and replicated.
#[derive(Clone, Copy, Debug)]
pub enum Shape<'a> {
    /// The full record.
    Record(&'a [u8]),
    /// Only the changes.
    Delta(&'a [u8]),
}

/// The uncommitted writes of one worker.
#[derive(Debug)]
pub struct WriteBatch {
    /// The encoded log entries, without the bytes of large records. Empty if there is no log.
    pub log: Vec<u8>,
    left_out: OmittedRecords,
    /// [`Self::waiting_bytes`] at the end of the last pipeline batch.
    waited: usize,
    /// Large values that the running command copied before it took its locks.
    pub ahead: Ahead,
    /// How many entries.
    pub entries: u32,
    /// The entries' changes to the key counts.
    pub changes: Vec<Change>,
    /// Change of the table's logical bytes.
    pub table_bytes: isize,
    /// Change of the dirty records' logical bytes.
    pub dirty_bytes: isize,
    /// The number of writes since this batch was created. A caller compares it to see whether its command wrote.
    pub writes: u64,
    /// The writes that have changed nothing visible, including those of dry runs.
    pub(crate) silent_writes: u64,
    /// Is there a log?
    pub logged: bool,
    groups: Groups,
    /// Tracks long strings, so that partial writes can be logged as patches.
    pub parts: Parts,
    /// Random numbers, for example for eviction and RANDOMKEY.
    pub sampler: Sampler,
    /// The memory engine could not make room for the current write.
    pub(in crate::node::storage) is_full: bool,
    /// The blocked clients to wake after the command, because their key has received data.
    pub invited: Vec<Waiter>,
    /// PUBLISH commands that have run on copies, and wait for the commit.
    pub published: Vec<OwnedArgv>,
    /// The messages that the running command has published in place, for the other nodes.
    pub(crate) pushes: Vec<Push>,
    /// The bytes of all messages that scripts and EXECs have published. A caller compares it, like `writes`.
    pub(crate) message_bytes: usize,
    /// The events that the running command has emitted. `None`: notifications are off.
    pub(crate) events: Option<Vec<Event>>,
    /// The changed keys, for client-side caching.
    pub(crate) notices: Notices,
    /// A script is running. SORT then orders a set, as in Redis.
    pub(crate) is_in_script: bool,
    /// The server has stopped a script that ran on copies, so the copies must be discarded.
    pub(crate) has_stopped_script: bool,
    /// A buffer in which packed collections are encoded.
    pub(in crate::node) packed: Vec<u8>,
    /// A buffer in which deltas are encoded.
    delta: Vec<u8>,
    /// Caches the index and ID of the actor that assigned the last dot.
    pub(in crate::node) minted_by: Option<(ActorIndex, u64)>,
    /// The writes to replicate. `None` on a single node.
    pub fanout: Option<Box<Fanout>>,
    /// Set while commands run on a transaction's copies.
    pub(crate) draft: Option<Box<Draft>>,
    /// Set during the dry run of an intent. It gets the writes in place of the log and the replicas.
    pub(in crate::node) captured: Option<Box<Captured>>,
}

impl WriteBatch {
    /// An empty batch without a log. [`Keyspace::write_batch`](crate::node::Keyspace::write_batch) makes logged ones.
    pub fn unlogged() -> Self {
        Self::sampling(Sampler::from_system())
    }

    /// Like [`Self::unlogged`], with the given source of random numbers.
    pub(in crate::node) fn sampling(sampler: Sampler) -> Self {
        Self {
            log: Vec::new(),
            left_out: OmittedRecords::default(),
            waited: 0,
            ahead: Ahead::default(),
            entries: 0,
            changes: Vec::new(),
            table_bytes: 0,
            dirty_bytes: 0,
            writes: 0,
            silent_writes: 0,
            logged: false,
            groups: Groups::default(),
            parts: Parts::default(),
            sampler,
            is_full: false,
            invited: Vec::new(),
            published: Vec::new(),
            pushes: Vec::new(),
            message_bytes: 0,
            events: None,
            notices: Notices::default(),
            is_in_script: false,
            has_stopped_script: false,
            packed: Vec::new(),
            delta: Vec::new(),
            minted_by: None,
            fanout: None,
            draft: None,
            captured: None,
        }
    }

    /// The draft of a batch that belongs to a transaction's copies.
    pub(crate) fn draft(&mut self) -> &mut Draft {
        self.draft.get_or_insert_default()
    }

    /// An empty buffer for a delta.
    #[inline]
    pub(in crate::node) fn take_delta_buffer(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.delta)
    }

    /// Keeps a buffer for the next delta, unless it is large.
    #[inline]
    pub(in crate::node) fn keep_delta_buffer(&mut self, mut buffer: Vec<u8>) {
        const KEPT_BYTES: usize = 16 << 10;
        if (1..=KEPT_BYTES).contains(&buffer.capacity()) {
            buffer.clear();
            self.delta = buffer;
        }
    }

    /// Enables logging, with this group counter.
    pub(super) fn log_as(&mut self, groups: Groups) {
        (self.logged, self.groups) = (true, groups);
    }

    /// Marks the open group as logged.
    pub(super) fn logged_group(&self) {
        self.groups.end();
    }

    /// Counts an entry. The first one opens a group.
    #[inline]
    fn count(&mut self) {
        if self.entries == 0 {
            self.groups.begin();
        }
        self.entries += 1;
    }

    /// Adds the new state of a record.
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
        let named = KeyRef {
            partition,
            database,
            token,
            key,
        };
        if let Some(captured) = &mut self.captured {
            return captured.push(database, token, key, Shape::Record(record), at);
        }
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

    /// Like [`Self::record`], but keeps a reference to a large record instead of copying it.
    #[cold]
    pub(in crate::node) fn shared(
        &mut self,
        named: KeyRef<'_>,
        record: &Bytes,
        change: i8,
        at: Hlc,
    ) {
        let KeyRef {
            partition,
            database,
            token,
            key,
        } = named;
        if let Some(captured) = &mut self.captured {
            return captured.push(database, token, key, Shape::Record(record), at);
        }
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

    /// Adds a long string as a patch of its previous version. Returns false if the full record is needed.
    #[cold]
    fn patched(&mut self, named: KeyRef<'_>, record: &[u8], change: i8, at: Hlc) -> bool {
        let location = named.location();
        let fanout = self.fanout.as_mut().filter(|fanout| fanout.on);
        let sent = fanout.as_ref().map(|fanout| fanout.view.number);
        let Some(Patched { bytes, is_sent }) = self.parts.note(location, record, sent) else {
            return false;
        };
        self.writes += 1;
        match fanout {
            Some(fanout) if is_sent => fanout.patch(named, &bytes, record),
            Some(fanout) => fanout.record(named, record),
            None => {}
        }
        if self.logged {
            append_delta(
                &mut self.log,
                flags(change),
                location.into_tuple(),
                named.key,
                &bytes,
            );
            self.noted((named.partition, named.database), change, at);
        }
        true
    }

    /// Logs that this node has dropped the versions of a dead record. The entry is the record's history without them,
    /// so it removes nothing else, in whatever order the groups are logged. Other nodes do not get it.
    #[cold]
    pub(in crate::node) fn forgotten(&mut self, key_ref: KeyRef<'_>, dead: &Record) {
        let KeyRef {
            partition,
            database,
            token,
            key,
        } = key_ref;
        if is_planted(Wrong::ReplayRevivesForgotten) {
            return;
        }
        if !self.logged || self.captured.is_some() {
            return;
        }
        let (mut history, mut bytes) = (dead.history().clone(), Vec::new());
        dead.dots().for_each(|dot| history.insert_dot(dot));
        record::encode(&Record::from_parts(history, Vec::new()), &mut bytes);
        append_record(&mut self.log, 0, partition, database, token, key, &bytes);
        self.count();
    }

    /// Takes the large records that belong into `log`.
    pub(super) fn take_omitted(&mut self) -> OmittedRecords {
        std::mem::take(&mut self.left_out)
    }

    /// Adds a changed key, as a record or a delta.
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
        if let Some(captured) = &mut self.captured {
            return captured.push(database, token, key, shape, at);
        }
        self.notices.written(database, key, at);
        self.writes += 1;
        if let Some(fanout) = &mut self.fanout {
            let named = KeyRef {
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

    /// Counts a log entry, and records its change of the key count.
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

    /// Sets whether the following changes are replicated. Commands' writes are. Reaping and merging are local.
    #[inline]
    pub fn fan_out(&mut self, on: bool) {
        if let Some(fanout) = &mut self.fanout {
            fanout.on = on;
            fanout.touched.clear();
        }
    }

    /// Like [`Self::fan_out`], in the middle of a command. Returns the previous setting.
    pub(in crate::node) fn set_replicating(&mut self, on: bool) -> bool {
        let fanout = self.fanout.as_mut();
        fanout.is_some_and(|fanout| std::mem::replace(&mut fanout.on, on))
    }

    /// Sets whether the missed lists deliver the following writes. Returns the previous setting.
    pub(in crate::node) fn defer(&mut self, on: bool) -> bool {
        let fanout = self.fanout.as_mut();
        fanout.is_some_and(|fanout| std::mem::replace(&mut fanout.defers, on))
    }

    /// Whether the current request runs on local keys, at the seat of this node's zone.
    pub(crate) fn has_local_keys(&self) -> bool {
        self.fanout
            .as_ref()
            .is_some_and(|it| it.writes == Writes::Local)
    }

    /// Ends a request. Later writes, such as evictions, follow the ordinary routes.
    #[inline]
    pub(crate) fn reset_route(&mut self) {
        if let Some(fanout) = &mut self.fanout {
            fanout.writes = Writes::Global;
        }
    }

    /// Sets whether the following writes have an explicit context, so that they must not be restamped.
    pub(in crate::node) fn exact(&mut self, exact: bool) {
        if let Some(fanout) = &mut self.fanout {
            fanout.exact = exact;
        }
    }

    /// Adds an entry that is not a local record, such as a hint or a missed key.
    pub fn own(&mut self, kind: EntryKind, bytes: &[u8]) {
        if self.captured.is_some() {
            return;
        }
        self.writes += 1;
        if self.logged {
            append_opaque(&mut self.log, kind, bytes);
            self.count();
        }
    }

    /// Whether changes have a consumer: the log, other nodes, or a transaction's draft or dry run.
    #[inline]
    pub(in crate::node) fn has_consumer(&self) -> bool {
        self.logged || self.is_writing() || self.draft.is_some() || self.captured.is_some()
    }

    /// Whether changes are currently replicated.
    #[inline]
    pub(in crate::node) fn is_writing(&self) -> bool {
        self.fanout.as_ref().is_some_and(|fanout| fanout.on)
    }

    /// Whether the running command has had a visible effect. `writes` is the write count before the command.
    #[inline]
    pub fn has_acted(&self, writes: u64) -> bool {
        self.writes != writes || !self.published.is_empty() || !self.pushes.is_empty()
    }

    /// Bytes that wait for the log and for other nodes.
    pub fn waiting_bytes(&self) -> usize {
        let fanout = self.fanout.as_ref().map_or(0, |fanout| fanout.bytes());
        self.log.len() + self.left_out.bytes() + fanout
    }

    /// The bytes that the writes of this batch take in the memtable, the log and the copies for other nodes, plus
    /// `message_bytes`.
    #[inline]
    pub(crate) fn batched_bytes(&self) -> usize {
        self.waiting_bytes() + self.table_bytes.max(0).cast_unsigned() + self.message_bytes
    }

    /// What this batch adds to the log or to the tree, whichever is more. The node's totals do not count it yet.
    #[inline]
    pub(in crate::node) fn disk_bytes(&self) -> usize {
        (self.log.len() + self.left_out.bytes()).max(self.dirty_bytes.max(0).cast_unsigned())
    }

    /// Ends a pipeline batch, after the node's totals have been updated.
    pub fn end_pass(&mut self) {
        self.waited = self.waiting_bytes();
        self.notices.publish();
    }

    /// Whether the pipeline batch must end after this command, because it wakes a blocked client or the batch is large.
    /// Even short commands can create large values. `writes` is the write count before the command.
    #[inline]
    pub fn ends_pass(&self, writes: u64) -> bool {
        !self.invited.is_empty() || self.writes != writes && self.is_long()
    }

    /// Whether the pipeline batch has exceeded its size limit.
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

    /// Empties the batch and keeps its memory, unless a burst made it large.
    pub fn clear(&mut self) {
        const KEPT_BYTES: usize = 1 << 20;
        if self.log.capacity() > KEPT_BYTES {
            self.log = Vec::new();
        }
        self.log.clear();
        self.left_out = OmittedRecords::default();
        (self.entries, self.waited) = (0, 0);
        self.changes.clear();
    }
}

/// The log entry's flags for a change of the key count: 1 if the key was created, 2 if it was deleted.
#[inline]
fn flags(change: i8) -> u8 {
    match change {
        1 => 1,
        -1 => 2,
        _ => 0,
    }
}
