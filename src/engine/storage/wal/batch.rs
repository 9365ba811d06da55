//! `WriteBatch`: what one worker has written since its last group commit.
//!
//! A write has already changed the memtable when it arrives here. The batch tells everything else that must learn of
//! it, in this order:
//!
//! 1. Client-side caching (`notices`).
//! 2. The other owners (`outbox`), if the change is replicated.
//! 3. The commit log (`log`, `changes`), if the node has one.
//!
//! During a transaction's dry run, the intent gets the write instead of all three.
//!
//! The batch is filled under partition locks and has no lock of its own. A *pass* (pipeline batch) is one run over the
//! buffered requests of a connection. One group commit covers the passes of all ready connections.
//!
//! A write is logged as a full *record*, as a *delta* with the changed elements of a collection, or as a *patch* with
//! the changed bytes of a long string. A *dry run* computes the writes of a transaction without applying them, and
//! `command.captured` is set while it lasts. The *intent* stores those writes until the transaction is decided.

use bytes::Bytes;

use super::barrier::Groups;
use super::patches::{Form, Forms, Parts};
use crate::engine::changes::tracking::Notices;
use crate::engine::keyspace::command_state::CommandState;
use crate::engine::keyspace::large_values::OmittedRecords;
use crate::engine::keyspace::partition::Sizes;
use crate::engine::keyspace::write::patch::is_worth_patching;
use crate::engine::memory::headroom::CHECKED_BYTES;
use crate::engine::replication::outbox::Outbox;
use crate::engine::transaction::Draft;
use crate::env::rng::Sampler;
use crate::membership::Capability;
use crate::record::collection::delta::Delta;
use crate::record::{self, Record};
use crate::store::log::{
    APPEARED, EntryKind, VANISHED, append_delta, append_opaque, append_record, append_record_head,
};
use crate::types::injected::{Bug, is_injected};
use crate::types::threshold::Threshold;
use crate::types::{ActorIndex, Database, Hlc, KeyRef, PartitionId, Writes};

/// A pass ends after the command that exceeds this size. The node's totals, the log and the peer links catch
/// up only when the pass ends. Its buffers grow without a check for room, so they must stay short.
const PASS_BYTES: usize = CHECKED_BYTES;

/// A change of the key count: a write has created or deleted a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CountChange {
    /// The key's partition.
    pub partition: PartitionId,
    /// The key's database.
    pub database: Database,
    /// +1 or −1.
    pub by: i8,
    /// The write's timestamp.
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
    /// The encoded log entries, without the bytes of large records. Empty unless `logged`.
    pub log: Vec<u8>,
    /// Those large records, each with its offset in `log`.
    omitted: OmittedRecords,
    /// The number of entries in `log`. The first one opens a group in `groups`.
    pub entries: u32,
    /// The entries' changes to the key counts. None of them is zero.
    pub changes: Vec<CountChange>,
    /// Whether the node has a commit log.
    pub logged: bool,
    /// No other work waits for the worker, so it may fsync this group on its own thread.
    pub may_block: bool,
    /// Lets other threads wait until this batch's open group is in the log.
    pub(super) groups: Groups,
    /// The writes to replicate. `None` on a single node.
    pub outbox: Option<Box<Outbox>>,
    /// The changed keys, for client-side caching.
    pub notices: Notices,
    /// The change of the memtable's sizes that the node's totals do not have yet.
    pub sizes: Sizes,
    /// The number of writes since this batch was created. A caller compares it to see whether its command wrote.
    pub writes: u64,
    /// [`Self::waiting_bytes`] at the end of the last pass.
    earlier_passes_bytes: usize,
    /// Tracks long strings, so that partial writes can be logged as patches.
    pub parts: Parts,
    /// Buffers that writes reuse.
    pub scratch: Scratch,
    /// The state of the running command, which is not committed.
    pub command: CommandState,
    /// Random numbers, for example for eviction and RANDOMKEY.
    pub sampler: Sampler,
}

impl WriteBatch {
    /// An empty batch without a log. [`Keyspace::write_batch`](crate::engine::Keyspace::write_batch) makes logged ones.
    pub fn unlogged() -> Self {
        Self::sampling(Sampler::from_system())
    }

    /// Like [`Self::unlogged`], with the given source of random numbers.
    pub fn sampling(sampler: Sampler) -> Self {
        Self {
            log: Vec::new(),
            omitted: OmittedRecords::default(),
            earlier_passes_bytes: 0,
            entries: 0,
            changes: Vec::new(),
            sizes: Sizes::default(),
            writes: 0,
            logged: false,
            may_block: false,
            groups: Groups::default(),
            parts: Parts::default(),
            sampler,
            notices: Notices::default(),
            outbox: None,
            scratch: Scratch::default(),
            command: CommandState::default(),
        }
    }

    /// The write set of a transaction whose commands run on copies of their keys, with this batch.
    pub fn draft(&mut self) -> &mut Draft {
        self.command.draft.get_or_insert_default()
    }

    /// Enables logging, with this group counter.
    pub(super) fn log_as(&mut self, groups: Groups) {
        self.logged = true;
        self.groups = groups;
    }

    /// Marks the open group as logged.
    pub(super) fn end_group(&self) {
        self.groups.end();
    }

    /// Counts an entry. The first one opens a group.
    #[inline]
    fn count_entry(&mut self) {
        if self.entries == 0 {
            self.groups.begin();
        }
        self.entries += 1;
    }

    /// Adds a write as a record or a delta. `change` is its effect on the key count (-1, 0 or 1), and `at` its time.
    #[inline]
    pub fn add(&mut self, key: KeyRef<'_>, shape: Shape<'_>, change: i8, at: Hlc) {
        match shape {
            Shape::Record(record) => self.add_record(key, record, change, at),
            Shape::Delta(delta) => self.add_delta(key, delta, change, at),
        }
    }

    /// Like [`Self::add`], for the full new record of a key.
    #[inline]
    pub fn add_record(&mut self, key: KeyRef<'_>, record: &[u8], change: i8, at: Hlc) {
        if let Some(captured) = &mut self.command.captured {
            return captured.push(key, Shape::Record(record), at);
        }
        self.note_write(key, at);
        if is_worth_patching(record.len()) {
            return self.add_long(key, record, None, change, at);
        }
        if let Some(outbox) = &mut self.outbox {
            outbox.queue_record(key, record);
        }
        if self.logged {
            append_record(&mut self.log, flags(change), key, record);
            self.count_write(key, change, at);
        }
    }

    fn add_delta(&mut self, key: KeyRef<'_>, delta: &[u8], change: i8, at: Hlc) {
        if let Some(captured) = &mut self.command.captured {
            return captured.push(key, Shape::Delta(delta), at);
        }
        self.note_write(key, at);
        if let Some(outbox) = &mut self.outbox {
            outbox.queue_delta(key, delta);
        }
        if self.logged {
            append_delta(&mut self.log, flags(change), key, delta);
            self.count_write(key, change, at);
        }
    }

    /// Like [`Self::add_record`], but keeps a reference to a large record instead of copying it.
    #[cold]
    pub fn add_shared(&mut self, key: KeyRef<'_>, record: &Bytes, change: i8, at: Hlc) {
        if let Some(captured) = &mut self.command.captured {
            return captured.push(key, Shape::Record(record), at);
        }
        self.note_write(key, at);
        self.add_long(key, record, Some(record), change, at);
    }

    /// Logs and sends a long record, each in the shortest form that its receiver can merge. `shared` is the record too.
    #[cold]
    fn add_long(
        &mut self,
        key: KeyRef<'_>,
        record: &[u8],
        shared: Option<&Bytes>,
        change: i8,
        at: Hlc,
    ) {
        if !self.logged && self.is_alone() {
            return;
        }
        let (groups, outbox) = (
            self.logged.then_some(&self.groups),
            self.outbox.as_deref_mut(),
        );
        let Forms { logged, sent } = self.parts.note(key.location(), record, groups, outbox);
        if let Some(outbox) = self.outbox.as_mut().filter(|it| it.on) {
            match (sent, shared) {
                (Form::Record, None) => outbox.queue_record(key, record),
                (Form::Record, Some(record)) => outbox.queue_shared(key, record),
                (Form::Patches(patches), _) => {
                    for patch in &patches {
                        outbox.queue_part(key, Shape::Delta(patch), record);
                    }
                }
                (Form::Siblings(part), _) => {
                    let mut bytes = Vec::new();
                    record::encode(&part, &mut bytes);
                    outbox.queue_part(key, Shape::Record(&bytes), record);
                }
            }
        }
        if !self.logged {
            return;
        }
        match (logged, shared) {
            (Form::Record, None) => append_record(&mut self.log, flags(change), key, record),
            (Form::Record, Some(record)) => {
                append_record_head(&mut self.log, flags(change), key, record.len());
                self.omitted.add(self.log.len(), record.clone());
            }
            (Form::Patches(patches), _) => {
                let (own, repeated) = patches.split_last().expect("the write has a patch");
                for patch in repeated {
                    append_delta(&mut self.log, 0, key, patch);
                    self.count_entry();
                }
                append_delta(&mut self.log, flags(change), key, own);
            }
            // Replay takes a record for the key's full state, and merges a delta with the stored one.
            (Form::Siblings(part), _) => {
                let ((history, cells), mut bytes) = (part.into_parts(), Vec::new());
                Delta { history, cells }.encode(&mut bytes);
                append_delta(&mut self.log, flags(change), key, &bytes);
            }
        }
        self.count_write(key, change, at);
    }

    #[inline]
    fn note_write(&mut self, key: KeyRef<'_>, at: Hlc) {
        self.notices.written(key.database, key.key, at);
        self.writes += 1;
    }

    /// Logs that this node has dropped the versions of a dead record. The entry is the record's history without them,
    /// so it removes nothing else, in whatever order the groups are logged. Other nodes do not get it.
    #[cold]
    pub fn add_collected(&mut self, key: KeyRef<'_>, dead: &Record) {
        if is_injected(Bug::ReplayRevivesForgotten) {
            return;
        }
        if !self.logged || self.command.captured.is_some() {
            return;
        }
        let (mut history, mut bytes) = (dead.history().clone(), Vec::new());
        dead.dots().for_each(|dot| history.insert_dot(dot));
        record::encode(&Record::from_parts(history, Vec::new()), &mut bytes);
        // The key was dead already, so the entry has no flag for the key count.
        append_record(&mut self.log, 0, key, &bytes);
        self.count_entry();
    }

    /// Takes the large records that belong into `log`.
    pub(super) fn take_omitted(&mut self) -> OmittedRecords {
        std::mem::take(&mut self.omitted)
    }

    /// Counts a log entry, and records its change of the key count.
    #[inline]
    fn count_write(&mut self, key: KeyRef<'_>, by: i8, at: Hlc) {
        self.count_entry();
        if by != 0 {
            self.changes.push(CountChange {
                partition: key.partition,
                database: key.database,
                by,
                at,
            });
            self.groups.changes().set_len(self.changes.len());
        }
    }

    /// Sets whether the following changes are replicated. Commands' writes are, but not merges or the removal of
    /// expired data. It also resets `touched`, the fanout's note of what the last command has written.
    #[inline]
    pub fn fan_out(&mut self, on: bool) {
        if let Some(outbox) = &mut self.outbox {
            outbox.on = on;
            outbox.touched.clear();
        }
    }

    /// Like [`Self::fan_out`], in the middle of a command. Returns the previous setting.
    pub fn set_replicating(&mut self, on: bool) -> bool {
        let outbox = self.outbox.as_mut();
        outbox.is_some_and(|outbox| std::mem::replace(&mut outbox.on, on))
    }

    /// Sets whether the following writes are only noted in the owners' missed lists, from which repair sends them
    /// later. Returns the previous setting.
    pub fn set_deferring(&mut self, on: bool) -> bool {
        let outbox = self.outbox.as_mut();
        outbox.is_some_and(|outbox| std::mem::replace(&mut outbox.defers, on))
    }

    /// Whether the current request runs on local keys, at the seat of this node's zone.
    pub fn has_local_keys(&self) -> bool {
        let outbox = self.outbox.as_ref();
        outbox.is_some_and(|it| it.writes == Writes::Local)
    }

    /// Ends a request. Later writes, such as evictions, follow the ordinary routes.
    #[inline]
    pub fn reset_route(&mut self) {
        if let Some(outbox) = &mut self.outbox {
            outbox.writes = Writes::Global;
        }
    }

    /// Sets whether the following writes must keep their versions, as those with an explicit context must. Other writes
    /// are *restamped*: they get a later timestamp if a sibling hides them at a replica.
    pub fn set_exact(&mut self, exact: bool) {
        if let Some(outbox) = &mut self.outbox {
            outbox.exact = exact;
        }
    }

    /// Adds an entry that is not a local record, such as a hint or a missed key.
    pub fn add_opaque(&mut self, kind: EntryKind, bytes: &[u8]) {
        if self.command.captured.is_some() {
            return;
        }
        self.writes += 1;
        if self.logged {
            append_opaque(&mut self.log, kind, bytes);
            self.count_entry();
        }
    }

    /// Whether this is a single node, which replicates nothing.
    pub fn is_alone(&self) -> bool {
        self.outbox.is_none()
    }

    /// Whether the keys are a transaction's copies, so that a write changes nothing until the transaction commits.
    #[inline]
    pub fn runs_on_copies(&self) -> bool {
        self.command.draft.is_some()
    }

    /// Whether changes have a consumer: the log, other nodes, or a transaction's draft or dry run.
    #[inline]
    pub fn has_consumer(&self) -> bool {
        self.logged
            || self.is_replicating()
            || self.command.draft.is_some()
            || self.command.captured.is_some()
    }

    /// Whether a command that writes a whole value should look for the part that it has changed. The seats of several
    /// zones write a local key concurrently, so its replicas often lack the base of a patch.
    pub fn wants_edits(&self) -> bool {
        let takes_moves = |it: &Outbox| {
            it.writes == Writes::Global && it.routing.supports(Capability::ReleaseTen)
        };
        !self.runs_on_copies()
            && self.command.captured.is_none()
            && self.outbox.as_deref().map_or(self.logged, takes_moves)
    }

    /// Whether changes are currently replicated.
    #[inline]
    pub fn is_replicating(&self) -> bool {
        self.outbox.as_ref().is_some_and(|outbox| outbox.on)
    }

    /// Whether the running command has had a visible effect. `writes` is the write count before the command.
    #[inline]
    pub fn has_acted(&self, writes: u64) -> bool {
        self.writes != writes
            || !self.command.published.is_empty()
            || !self.command.pushes.is_empty()
    }

    /// Bytes that wait for the log and for other nodes.
    pub fn waiting_bytes(&self) -> usize {
        let outbox = self.outbox.as_ref().map_or(0, |outbox| outbox.bytes());
        self.log.len() + self.omitted.bytes() + outbox
    }

    /// The bytes that the writes of this batch take in the memtable, the log and the copies for other nodes, plus
    /// `message_bytes`.
    #[inline]
    pub fn batched_bytes(&self) -> usize {
        self.waiting_bytes()
            + self.sizes.table_bytes().max(0).cast_unsigned()
            + self.command.message_bytes
    }

    /// What this batch adds to the log or to the tree, whichever is more. The node's totals do not count it yet.
    #[inline]
    pub fn disk_bytes(&self) -> usize {
        (self.log.len() + self.omitted.bytes()).max(self.sizes.dirty_bytes().max(0).cast_unsigned())
    }

    /// Ends a pass, after the node's totals have been updated.
    pub fn end_pass(&mut self) {
        self.earlier_passes_bytes = self.waiting_bytes();
        self.notices.publish();
    }

    /// Whether the pass must end after this command, because it wakes a blocked client or the batch is large.
    /// Even short commands can create large values. `writes` is the write count before the command.
    #[inline]
    pub fn ends_pass(&self, writes: u64) -> bool {
        !self.command.invited.is_empty() || (self.writes != writes && self.is_long())
    }

    /// Whether the pass has exceeded its size limit.
    #[inline]
    pub fn is_long(&self) -> bool {
        let dirty = self.sizes.dirty_bytes().max(0).cast_unsigned();
        let waiting = self.waiting_bytes();
        let of_this_pass = waiting.saturating_sub(self.earlier_passes_bytes);
        Threshold::PassBytes.is_exceeded(of_this_pass.max(dirty), PASS_BYTES)
    }

    /// Whether there is nothing to log.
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
        self.omitted = OmittedRecords::default();
        self.entries = 0;
        self.earlier_passes_bytes = 0;
        self.changes.clear();
    }
}

/// Buffers and caches that the encoding of one write leaves for the next.
#[derive(Debug, Default)]
pub struct Scratch {
    /// For packed collections. It holds leftovers between writes.
    pub packed: Vec<u8>,
    /// For deltas. It is empty between writes.
    delta: Vec<u8>,
    /// The index and ID of the actor that assigned the last dot.
    pub minted_by: Option<(ActorIndex, u64)>,
}

impl Scratch {
    /// An empty buffer for a delta.
    #[inline]
    pub fn take_delta(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.delta)
    }

    /// Keeps a buffer for the next delta, unless it is large.
    #[inline]
    pub fn keep_delta(&mut self, mut buffer: Vec<u8>) {
        const KEPT_BYTES: usize = 16 << 10;
        // A buffer without capacity must not replace one that has some.
        if (1..=KEPT_BYTES).contains(&buffer.capacity()) {
            buffer.clear();
            self.delta = buffer;
        }
    }
}

/// The log entry's flags for a change of the key count.
#[inline]
fn flags(change: i8) -> u8 {
    match change {
        1 => APPEARED,
        -1 => VANISHED,
        _ => 0,
    }
}
