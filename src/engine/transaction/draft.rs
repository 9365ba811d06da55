//! Copies of a transaction's keys, and the draft that records what commands do to them.
//!
//! A *run* is one execution of the transaction's commands, on copies in a private keyspace. Its result is an *effect*
//! for each changed key: the operations that the seat must apply to the real key.
//!
//! 1. `Copies::uses` installs the copy of a key at its first use.
//! 2. The ordinary write path changes the copy, and *marks* what it touches (`Draft::mark_*`).
//! 3. `Copies::finish` makes the effects from the marks and from what the copies hold by then.
//!
//! For example, `HSET h a 1`, `HSET h a 2` and `HDEL h b` mark the fields `a` and `b`. The effect removes `b` and puts
//! `a = 2`. A command with a causal context needs the real versions, so the seat *replays* it instead.
//!
//! A *fingerprint* is the value that WATCH compares, so here it shows whether a copy was written. An *excerpt* is a
//! partial copy of a large collection or a long string. `keys.batch` is the write batch, which holds the draft.

mod elements;
mod field_order;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use self::elements::element_operations;
use super::{KeyTable, ReadSet, Replica, Sources, StringExcerpt, TableSlot, own_actor, select};
use crate::engine::keyspace::expiry::cold::next_deadline;
use crate::engine::{Founding, Keyspace, Locked, WriteBatch};
use crate::env::rng::Sampler;
use crate::protocol::transaction::Key;
use crate::protocol::transaction::effect::{Effect, Operation, Text};
use crate::record::Kind;
use crate::record::collection::ElementValue;
use crate::record::stream::Writer;
use crate::resp::OwnedArgv;
use crate::session::PubSub;
use crate::types::{Actor, Database, Hlc, PartitionId, WallMs};
use crate::version::{ActorTable, Floor};

/// Writes to copies carry this actor. No node writes under it, so a context that names it supersedes nothing.
const DRAFT_ACTOR: Actor = Actor(u64::MAX);

/// The TTL of a key that an effect sets and deletes. The real one could end before the commit, and cause an event.
const STAND_IN_TTL_MS: u64 = 86_400_000;

/// A command that ran on copies, for MONITOR and the statistics.
#[derive(Clone, Debug)]
pub struct Call {
    /// The command's number in the registry.
    pub command: u16,
    pub database: Database,
    /// Kept only for a script's call, and while a client monitors.
    pub words: Option<OwnedArgv>,
    pub is_from_script: bool,
    pub nanos: u64,
    pub error: Option<String>,
    /// The provisional contexts in its reply, each with the number of the seat's reply that has the real one.
    pub contexts: Vec<(Text, u64)>,
    /// For the audit log: the commands that this script was refused, with their errors.
    pub refusals: Vec<(crate::session::AuditEntry, String)>,
}

/// A command about the whole keyspace or all nodes, which the connection runs for its transaction.
pub type Query = (Database, Vec<Text>);

/// The reply to one long step of a scan, from which a script takes its shorter pages.
#[derive(Debug)]
pub struct ScanStep {
    pub from: u64,
    /// The cursor after the step, which is 0 at the end of the scan.
    pub next: u64,
    /// The keys with their cursors, in that order.
    pub keys: Vec<(u64, Text)>,
}

/// Subscribers that a command counts.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Audience {
    /// Those of a channel, and of the patterns that match it.
    Receivers(Text),
    Channel(Text),
    ShardChannel(Text),
}

impl Audience {
    pub fn channel(&self) -> &Text {
        let (Self::Receivers(name) | Self::Channel(name) | Self::ShardChannel(name)) = self;
        name
    }

    /// Their number on this node.
    pub fn count(&self, pubsub: &PubSub) -> usize {
        match self {
            Self::Receivers(name) => pubsub.audience(name),
            Self::Channel(name) => pubsub.listeners(name),
            Self::ShardChannel(name) => pubsub.shard_listeners(name),
        }
    }
}

/// The keys whose blocked clients may have a reply, in the order of their first writes.
#[derive(Debug, Default)]
pub struct ReadyKeys {
    order: VecDeque<Key>,
    members: BTreeSet<Key>,
}

impl ReadyKeys {
    pub fn push(&mut self, key: Key) {
        if self.members.insert(key.clone()) {
            self.order.push_back(key);
        }
    }

    pub fn pop(&mut self) -> Option<Key> {
        self.members.take(&self.order.pop_front()?)
    }
}

/// The type of a key at the start of a run, and now. `None`: the key is missing.
#[derive(Clone, Copy, Debug, Default)]
pub struct KnownKey {
    pub before: Option<Kind>,
    pub now: Option<Kind>,
}

/// The parts of a key that commands have touched since its last effect.
#[derive(Debug, Default)]
struct Marks {
    /// The key was overwritten or deleted, so nothing that the seat has of it stays.
    is_replaced: bool,
    /// The replacement is a large collection, whose first elements `elements` does not list.
    is_filled: bool,
    /// The touched elements. An element that was only incremented maps to its earlier value, and any other to `None`. A
    /// string counter is the element "" of [`Kind::String`].
    elements: BTreeMap<(Kind, Text), Option<Text>>,
    /// The elements that were incremented after a put, a removal or the key's replacement, each with its value in
    /// between. The effect keeps such an increment apart, so that it adds up with concurrent ones.
    bases: BTreeMap<(Kind, Text), Option<Text>>,
    /// A command has set the key's TTL, perhaps to the time that it had.
    has_set_ttl: bool,
    /// Hash fields whose TTL has changed.
    retimed: BTreeSet<Text>,
    /// An element was put, so a removed one may be unknown to the seat.
    has_put: bool,
    /// Hash fields that were removed or put with a TTL. Either ends a field's place in the order.
    displaced: BTreeSet<Text>,
}

/// What a copy was like at some point.
#[derive(Clone, Copy, Debug, Default)]
struct State {
    fingerprint: u64,
    exists: bool,
    expiry: Option<WallMs>,
    /// Later writes of the copy have greater times.
    at: Hlc,
}

impl State {
    fn of(keys: &mut Locked<'_>, name: &[u8]) -> Self {
        // `None`: the key is missing. `Some(None)`: it has no TTL.
        let expiry = if keys.needs_merge(name)
            && let Ok(record) = keys.record(name)
        {
            // `expiry_of` would run the policy's merge function on the siblings. It could fail, and the expiry time
            // does not depend on it.
            Some(record.into_read().last_expiry_of_siblings(keys.now))
        } else {
            keys.expiry_of(name).ok().flatten()
        };
        Self {
            fingerprint: keys.fingerprints().of(name),
            exists: expiry.is_some(),
            expiry: expiry.flatten(),
            at: keys.keyspace.clock.last(),
        }
    }
}

/// What the draft knows about one key.
#[derive(Debug, Default)]
pub(super) struct Tracked {
    /// The fingerprint when the copy was installed.
    loaded: u64,
    /// The fingerprint that the copy has for as long as no write has changed anything visible.
    unchanged: u64,
    /// The type when the copy was installed. Only a run that `has_queries` records it.
    loaded_kind: Option<Kind>,
    /// The state after the key's last effect. The next effect describes the changes since then.
    base: State,
    marks: Marks,
    /// The key had a TTL after the last write that left it alive. Only a run that `marks_removals` records it.
    was_volatile: bool,
    /// A flush has erased a write of this run. WATCH must notice that write, even if the key was missing before it.
    is_erased: bool,
    /// For a stream: what its seat allows a write to assume.
    writer: Option<Writer>,
    /// The run has only [looked at](Copies::peeks) the key.
    pub(super) is_peeked: bool,
}

/// The optional operations that effects may have.
#[derive(Clone, Copy, Debug, Default)]
pub struct Allowed {
    /// [`Operation::Touch`].
    pub touch: bool,
    /// [`Operation::Edit`].
    pub edit: bool,
}

/// What one run on copies has done so far. It lives in that run's [`WriteBatch`].
#[derive(Debug, Default)]
pub struct Draft {
    /// The attempt lends its table to each run.
    pub keys: KeyTable,
    /// The effects that were fixed before the end of the run, in order. See [`Copies::flush`].
    effects: Vec<Effect>,
    /// The databases that the run has emptied. All effects on their keys follow that.
    pub flushed: BTreeSet<Database>,
    pub sources: Sources,
    /// Set if the run is an optimistic read, which uses the node's own keys instead of copies.
    pub read_set: Option<ReadSet>,
    /// The number of commands since the run first used data that no seat has confirmed. A limit on it stops a script
    /// that loops on such data.
    pub speculative_calls: usize,
    /// The subscribers on other nodes, by channel.
    pub audiences: BTreeMap<Text, i64>,
    /// The channels missing from `audiences`. The run has assumed that they have no such subscribers.
    pub guessed: BTreeSet<Text>,
    /// The subscribers on this node, as the run has counted them.
    pub subscribers: BTreeMap<Audience, usize>,
    /// The keys whose blocked clients the run has yet to serve. `None`: it serves no other client.
    pub ready: Option<ReadyKeys>,
    /// A transaction of the run has the reply to a `Query`.
    pub has_queries: bool,
    /// A RANDOMKEY has used that reply.
    pub has_drawn: bool,
    /// The replies to queries.
    pub answers: Arc<BTreeMap<Query, Vec<u8>>>,
    /// The last step of each scan of a script, by its database and options.
    pub scans: BTreeMap<Query, ScanStep>,
    /// After the run, the keys that it has read and not written.
    pub read: Vec<Key>,
    /// The first query without a reply. The connection runs it, and the run is then repeated.
    pub unanswered: Option<Query>,
    pub calls: Vec<Call>,
    /// A read in the running script has returned a provisional context.
    pub has_read_provisional: bool,
    /// A command has run that Redis refuses when memory is full.
    pub denyoom: bool,
    pub allowed: Allowed,
    /// The tombstone of an ordinary key must show whether the key had a TTL (`eviction/marks.rs`).
    pub marks_removals: bool,
    /// TIME has run. With this and the next two fields, the executor decides whether a later clock reading could change
    /// the run's result.
    pub has_shown_time: bool,
    /// The earliest deadline of a key that the run has found, or that a write has left on a key or a field.
    pub first_deadline: Option<WallMs>,
    /// The hashes that have come with field TTLs.
    pub expiring: BTreeSet<Key>,
}

impl Draft {
    fn note_deadline(&mut self, deadline: Option<WallMs>) {
        self.first_deadline = self.first_deadline.into_iter().chain(deadline).min();
    }

    fn tracked(&mut self, database: Database, name: &[u8]) -> &mut Tracked {
        let slot = self.keys.entry(database, name);
        slot.tracked.get_or_insert_default()
    }

    fn marks(&mut self, database: Database, name: &[u8]) -> &mut Marks {
        &mut self.tracked(database, name).marks
    }

    /// A value or a tombstone has replaced the whole key.
    #[cold]
    pub fn mark_replaced(&mut self, database: Database, name: &[u8]) {
        let slot = self.keys.entry(database, name);
        if let Some(excerpt) = &mut slot.supply.string {
            excerpt.is_replaced = true;
        }
        slot.tracked.get_or_insert_default().marks = Marks {
            is_replaced: true,
            ..Marks::default()
        };
    }

    /// A new collection with many elements has replaced the whole key.
    #[cold]
    pub fn mark_filled(&mut self, database: Database, name: &[u8]) {
        self.mark_replaced(database, name);
        self.marks(database, name).is_filled = true;
    }

    /// Elements were put or removed.
    #[cold]
    pub fn mark_written<'e>(
        &mut self,
        database: Database,
        name: &[u8],
        kind: Kind,
        elements: impl Iterator<Item = &'e [u8]>,
        has_put: bool,
    ) {
        let marks = self.marks(database, name);
        marks.has_put |= has_put;
        for element in elements.map(|name| (kind, Text::from(name))) {
            marks.bases.remove(&element);
            marks.elements.insert(element, None);
        }
    }

    /// An element that has this value is about to be incremented.
    #[cold]
    pub fn mark_incremented(
        &mut self,
        database: Database,
        name: &[u8],
        kind: Kind,
        element: &[u8],
        before: Option<&ElementValue>,
    ) {
        let (marks, element) = (self.marks(database, name), (kind, Text::from(element)));
        let before = before.map(encoded);
        // An earlier mark stays, because it has the value before the first increment.
        if marks.is_replaced || marks.elements.get(&element) == Some(&None) {
            marks.bases.entry(element.clone()).or_insert(before);
            marks.elements.insert(element, None);
        } else {
            marks
                .elements
                .entry(element)
                .or_insert_with(|| before.or_else(|| Some(zero(kind))));
        }
    }

    /// A hash field was removed, or put with a TTL.
    #[cold]
    pub fn mark_displaced(&mut self, database: Database, name: &[u8], field: &[u8]) {
        self.marks(database, name).displaced.insert(field.into());
    }

    /// A command has given the key a TTL.
    #[cold]
    pub fn mark_ttl_set(&mut self, database: Database, name: &[u8]) {
        self.marks(database, name).has_set_ttl = true;
    }

    /// The TTL of a hash field has changed.
    #[cold]
    pub fn mark_retimed(&mut self, database: Database, name: &[u8], field: &[u8]) {
        self.marks(database, name).retimed.insert(field.into());
    }

    /// What a write to the stream of a key may assume.
    pub fn writer(&mut self, database: Database, name: &[u8]) -> &mut Writer {
        let tracked = self.tracked(database, name);
        tracked.writer.get_or_insert(Writer::UNOWNED)
    }
}

fn has_field_ttls(keys: &mut Locked<'_>, name: &[u8]) -> bool {
    let place = keys.locks.place(name);
    matches!(keys.tree_at(place, name), Some(hash) if hash.field_ttls().summary().is_some())
}

fn encoded(value: &ElementValue) -> Text {
    value.with_bytes(|bytes| bytes.into())
}

/// The value from which a missing element counts.
fn zero(kind: Kind) -> Text {
    match kind {
        Kind::SortedSet => encoded(&ElementValue::Score(0.0)),
        _ => b"0"[..].into(),
    }
}

/// The locked private keyspace that holds a run's copies. Its write batch (`WriteBatch`) holds the draft.
pub struct Copies<'l, 'a>(pub &'l mut Locked<'a>);

impl Copies<'_, '_> {
    /// Notes when a key expires that a command has just written.
    pub fn note_deadline(&mut self, database: Database, name: &[u8]) {
        let place = self.0.locks.place(name);
        let space = self.0.locks.partition(place.partition).space(database);
        let deadline = space.and_then(|it| next_deadline(it, place.token, name));
        self.draft().note_deadline(deadline);
        if self.draft().marks_removals && !self.0.keyspace.policies.load().is_strong(name) {
            self.unrecorded(|draft, keys| {
                let slot = draft.keys.entry(database, name);
                slot.select(keys);
                let state = State::of(keys, name);
                if let Some(tracked) = slot.tracked.as_mut().filter(|_| state.exists) {
                    tracked.was_volatile = state.expiry.is_some();
                }
            });
        }
    }

    /// Creates an empty keyspace of one partition for copies of the keys of `real`, and a write batch for it.
    pub fn keyspace(
        real: &Keyspace,
        replica: Option<&Replica>,
        seed: u64,
    ) -> (Arc<Keyspace>, WriteBatch) {
        let mut actors = replica.map_or_else(ActorTable::default, |replica| replica.actors.clone());
        let (actor, _) = actors.intern(DRAFT_ACTOR);
        let keyspace = Keyspace::new(Founding {
            partitions: 1,
            token_key: *real.element_key(),
            context_key: real.context_key,
            actor,
            actors,
            clock_from: real.clock.last(),
            // These times are never stored, so the clock needs no lease and gets a limit that it cannot reach.
            ceiling: Hlc(u64::MAX >> 1),
            leased: Hlc(0),
            floor: Floor::default(),
            complete: true,
        });
        keyspace.adopt_policies(real);
        let mut write_batch = WriteBatch::sampling(Sampler::seeded(seed));
        // List positions end in their writer's name, which must differ between nodes.
        write_batch.scratch.minted_by = Some((actor, own_actor(real).0));
        (keyspace, write_batch)
    }

    /// Installs the copy of a key that a command is about to use. True: this is its first use.
    pub fn uses(&mut self, database: Database, name: &[u8]) -> bool {
        self.install(database, name, false)
    }

    /// Like [`Self::uses`], but the key keeps its idle time.
    pub fn peeks(&mut self, database: Database, name: &[u8]) {
        self.install(database, name, true);
    }

    fn install(&mut self, database: Database, name: &[u8], is_peeked: bool) -> bool {
        self.unrecorded(|draft, keys| {
            let slot = draft.keys.entry(database, name);
            // Bytes that a string excerpt lacks read as zeroes, on which a script could loop. So check at every use.
            draft.sources.check_string(slot);
            if let Some(tracked) = &mut slot.tracked {
                tracked.is_peeked &= is_peeked;
                return false;
            }
            slot.select(keys);
            let writer = if draft.flushed.contains(&database) {
                None
            } else {
                draft.sources.install(keys, slot)
            };
            let name = slot.select(keys);
            let loaded = State::of(keys, name);
            if has_field_ttls(keys, name) {
                draft.expiring.insert(slot.key.clone());
            }
            slot.tracked = Some(Tracked {
                loaded: loaded.fingerprint,
                unchanged: loaded.fingerprint,
                loaded_kind: draft.has_queries.then(|| kind_of(keys, name)).flatten(),
                base: loaded,
                marks: Marks::default(),
                was_volatile: false,
                is_erased: false,
                writer,
                is_peeked,
            });
            draft.note_deadline(loaded.expiry);
            true
        })
    }

    /// FLUSHDB: forgets all that the run has done in a database, whose keys are missing from now on.
    pub fn empty(&mut self, database: Database) {
        self.unrecorded(|draft, keys| {
            draft.flushed.insert(database);
            draft.scans.retain(|(of, _), _| *of != database);
            // They stay until the end of the run, because their positions number the replies of replayed commands.
            for effect in draft
                .effects
                .iter_mut()
                .filter(|it| it.key.database == database)
            {
                effect.operations.clear();
            }
            for slot in draft.keys.slots_mut() {
                let name = slot.select(keys);
                let fingerprint = keys.fingerprints().of(name);
                if let Some(tracked) = &mut slot.tracked {
                    tracked.is_erased |=
                        slot.key.database == database && fingerprint != tracked.unchanged;
                }
            }
            drop(
                keys.locks
                    .partition_mut(PartitionId(0))
                    .space_mut(database)
                    .empty(),
            );
            for slot in draft.keys.slots_mut() {
                if slot.key.database != database || slot.tracked.is_none() {
                    continue;
                }
                // The supply stays, because it says what the earlier commands have lacked.
                if let Some(excerpt) = &mut slot.supply.string {
                    excerpt.is_replaced = true;
                }
                let name = slot.select(keys);
                let base = State::of(keys, name);
                slot.tracked = Some(Tracked {
                    loaded: base.fingerprint,
                    unchanged: base.fingerprint,
                    base,
                    is_erased: slot.tracked.as_ref().is_some_and(|it| it.is_erased),
                    ..Tracked::default()
                });
            }
        });
    }

    /// Adds what the last command lacked to the excerpt of a key. False: the seat must send it.
    pub fn extend(&mut self, database: Database, name: &[u8]) -> bool {
        self.unrecorded(|draft, keys| {
            let slot = draft.keys.entry(database, name);
            let name = slot.select(keys);
            let before = keys.fingerprints().of(name);
            let is_extended = draft.sources.extend(keys, slot).is_some();
            let after = keys.fingerprints().of(&slot.key.name);
            // An excerpt that becomes complete gets the replica's clock, and so a new fingerprint. That is no write, so
            // the saved fingerprints that matched before must match again.
            if let Some(tracked) = &mut slot.tracked {
                let all = [
                    &mut tracked.loaded,
                    &mut tracked.unchanged,
                    &mut tracked.base.fingerprint,
                ];
                for fingerprint in all.into_iter().filter(|it| **it == before) {
                    *fingerprint = after;
                }
            }
            if has_field_ttls(keys, &slot.key.name) {
                draft.expiring.insert(slot.key.clone());
            }
            is_extended
        })
    }

    /// Changes the copies in a way that does not count as a write of the transaction.
    fn unrecorded<T>(&mut self, change: impl FnOnce(&mut Draft, &mut Locked<'_>) -> T) -> T {
        let keys = &mut *self.0;
        let (database, writes) = (keys.database, keys.batch.writes);
        // Without a draft in the batch, the write path marks nothing.
        let mut draft = keys.batch.command.draft.take().unwrap_or_default();
        let before = keys.batch.sizes.table_bytes();
        let result = change(&mut draft, keys);
        // What was installed counts against the memory that the run may take.
        let copied = (keys.batch.sizes.table_bytes() - before).max(0);
        draft.sources.count(copied.cast_unsigned());
        keys.batch.command.draft = Some(draft);
        (keys.database, keys.batch.writes) = (database, writes);
        keys.locks.forget_places();
        result
    }

    fn draft(&mut self) -> &mut Draft {
        self.0.batch.draft()
    }

    fn tracked(&mut self, name: &[u8]) -> Option<&mut Tracked> {
        let database = self.0.database;
        self.draft().keys.entry(database, name).tracked.as_mut()
    }

    /// Does the copy of this key hold live data?
    pub fn exists(&mut self, key: &Key) -> bool {
        let name = select(self.0, key);
        State::of(self.0, name).exists
    }

    /// Has the run written this key?
    pub fn is_written(&mut self, key: &Key) -> bool {
        let name = select(self.0, key);
        let loaded = self.tracked(name).map(|it| it.loaded);
        loaded.is_some_and(|loaded| loaded != self.0.fingerprints().of(name))
    }

    /// Has the run written this key in a way that WATCH notices?
    pub fn is_changed(&mut self, key: &Key) -> bool {
        let name = select(self.0, key);
        let unchanged = self.tracked(name).map(|it| it.unchanged);
        unchanged.is_some_and(|it| it != self.0.fingerprints().of(name))
    }

    /// The last write of a key has changed nothing visible. `before` is the fingerprint that it has found.
    #[cold]
    pub fn silence(&mut self, name: &[u8], before: u64) {
        let after = self.0.fingerprints().of(name);
        if let Some(tracked) = self.tracked(name).filter(|it| it.unchanged == before) {
            tracked.unchanged = after;
        }
    }

    /// The keys of a database that the run has used, or would find missing.
    pub fn known(&mut self, database: Database) -> BTreeMap<Text, KnownKey> {
        self.unrecorded(|draft, keys| {
            let slots = draft.keys.slots().filter(|it| it.key.database == database);
            slots.filter_map(|it| known_key(keys, it)).collect()
        })
    }

    /// Like [`Self::known`], for only these keys.
    pub fn known_among(&mut self, among: &[Key]) -> BTreeMap<Text, KnownKey> {
        self.unrecorded(|draft, keys| {
            let slots = among
                .iter()
                .filter_map(|it| draft.keys.get(it.database, &it.name));
            slots.filter_map(|it| known_key(keys, it)).collect()
        })
    }

    /// Turns what has happened to a key so far into an effect.
    pub fn flush(&mut self, key: &Key) {
        self.unrecorded(|draft, keys| {
            let slot = draft.keys.entry(key.database, &key.name);
            draft.effects.extend(effect_of(keys, slot, draft.allowed));
        });
    }

    /// Records that the seat must replay the command that has run since [`Self::flush`], in place of that command's
    /// changes to the copy. Returns the number that identifies the seat's reply.
    pub fn replay(&mut self, key: &Key, protocol: u8, words: Vec<Text>) -> u64 {
        let name = select(self.0, key);
        let state = State::of(self.0, name);
        let draft = self.draft();
        let tracked = draft.tracked(key.database, name);
        let existed = std::mem::replace(&mut tracked.base, state).exists;
        tracked.marks = Marks::default();
        let number = draft.effects.len() as u64;
        draft.effects.push(Effect {
            key: key.clone(),
            existed,
            operations: vec![Operation::Replay {
                number,
                protocol,
                words,
            }],
        });
        number
    }

    /// Ends the run: the draft, and its effects in order.
    pub fn finish(self) -> (Box<Draft>, Vec<Effect>) {
        let mut draft = self.0.batch.command.draft.take().unwrap_or_default();
        let mut effects = std::mem::take(&mut draft.effects);
        effects.retain(|it| !it.operations.is_empty());
        for slot in draft.keys.slots_mut() {
            draft.sources.check_string(slot);
            if let Some(effect) = effect_of(self.0, slot, draft.allowed) {
                effects.push(effect);
            } else if matches!(&slot.tracked, Some(it) if it.is_erased && !it.base.exists) {
                effects.push(Effect {
                    key: slot.key.clone(),
                    existed: false,
                    operations: vec![Operation::Touch],
                });
            } else if matches!(&slot.tracked, Some(it) if it.base.exists && !it.is_peeked) {
                draft.read.push(slot.key.clone());
            }
        }
        (draft, effects)
    }
}

/// `None`: the run has not used the key, and no seat has reported it as missing.
fn known_key(keys: &mut Locked<'_>, slot: &TableSlot) -> Option<(Text, KnownKey)> {
    let name = slot.select(keys);
    let (before, now) = match &slot.tracked {
        Some(tracked) => (tracked.loaded_kind, kind_of(keys, name)),
        None if slot.locked()?.exists() => return None,
        None => (None, None),
    };
    Some((name.into(), KnownKey { before, now }))
}

/// The type of a copy. Only the siblings of a string can fail to show one.
fn kind_of(keys: &mut Locked<'_>, name: &[u8]) -> Option<Kind> {
    keys.kind(name).unwrap_or(Some(Kind::String))
}

/// Turns the changes since `tracked.base` into an effect, then advances the base and clears the marks. `None`: the seat
/// has nothing to do.
fn effect_of(keys: &mut Locked<'_>, slot: &mut TableSlot, allowed: Allowed) -> Option<Effect> {
    slot.select(keys);
    let (key, tracked) = (&slot.key, slot.tracked.as_mut()?);
    let (name, excerpt) = (&*key.name, slot.supply.string.as_deref());
    let state = State::of(keys, name);
    let before = std::mem::replace(&mut tracked.base, state);
    let marks = std::mem::take(&mut tracked.marks);
    if state.fingerprint == before.fingerprint {
        return None;
    }
    let has_put = marks.has_put;
    let was_volatile = std::mem::take(&mut tracked.was_volatile);
    let mut operations = if was_volatile && !before.exists && !state.exists {
        // The key has come and gone. The seat must see a TTL, or a full cache could not drop the tombstone.
        let (value, expiry) = (Text::default(), Some(WallMs(keys.now.0 + STAND_IN_TTL_MS)));
        vec![Operation::Set { value, expiry }, Operation::Delete]
    } else if allowed.edit
        && marks.is_replaced
        && marks.bases.is_empty()
        // The seat still has the value of the excerpt.
        && (before.exists && before.fingerprint == tracked.loaded)
        && let Some(excerpt) = excerpt
        && let Ok(Some(shown)) = keys.peek(name)
        && let Some(edit) = excerpt.edit_to(shown.value)
    {
        vec![Operation::of_edit(edit, state.expiry)]
    } else {
        net_operations(keys, name, before, state, marks, excerpt)
    };
    // Writes that cancel each other are writes all the same, to WATCH and to tracking clients.
    let is_visible =
        state.exists != before.exists || operations.iter().any(|it| is_surely_visible(it, has_put));
    let must_be_visible = state.fingerprint != tracked.unchanged;
    if allowed.touch && must_be_visible && !is_visible {
        operations.push(Operation::Touch);
    }
    (!operations.is_empty()).then(|| Effect {
        key: key.clone(),
        existed: before.exists,
        operations,
    })
}

/// Whether WATCH and tracking clients notice an operation, whatever the key holds. A put into a set may repeat a
/// member. With `has_put`, a removal may name an element that only this transaction had added.
fn is_surely_visible(operation: &Operation, has_put: bool) -> bool {
    match operation {
        Operation::Put { kind, .. } => !matches!(kind, Kind::Set | Kind::SortedSet),
        Operation::Remove { .. } => !has_put,
        Operation::Expire { is_changed, .. } => *is_changed,
        Operation::ExpireField { value, .. } => value.is_some(),
        Operation::Delete
        | Operation::Set { .. }
        | Operation::Increment { .. }
        | Operation::Replay { .. }
        | Operation::Patch { .. }
        | Operation::Edit { .. }
        | Operation::Touch => true,
    }
}

/// The operations that take a key from the state `before` to its present `state`.
fn net_operations(
    keys: &mut Locked<'_>,
    name: &[u8],
    before: State,
    state: State,
    mut marks: Marks,
    excerpt: Option<&StringExcerpt>,
) -> Vec<Operation> {
    if !state.exists && !before.exists {
        return Vec::new();
    }
    debug_assert!(
        before.exists || marks.is_replaced || !marks.elements.is_empty(),
        "a command has created a copy without marking it, so the seat would lose the key"
    );
    if !marks.bases.is_empty() && keys.keyspace.policies.load().is_strong(name) {
        // No write of a strong key is concurrent with another, so its final values say everything.
        marks.bases.clear();
    }
    let base = marks.bases.get(&(Kind::String, Text::default())).cloned();
    let shown = keys.peek(name).ok().flatten();
    let string: Option<Text> = shown.map(|shown| shown.value.into());
    match string {
        Some(value) if marks.is_replaced && base.is_none() => {
            let expiry = state.expiry;
            vec![Operation::Set { value, expiry }]
        }
        // The copy of a long string is only a placeholder. The excerpt has the written bytes.
        Some(value) if excerpt.is_some() && *value == *StringExcerpt::PLACEHOLDER => {
            let pieces = excerpt.map_or_default(StringExcerpt::pieces);
            let expiry = state.expiry;
            vec![Operation::Patch { pieces, expiry }]
        }
        // The key was deleted whole. One that has only lost its last elements takes the next arm, which removes just
        // those.
        _ if !state.exists && (marks.is_replaced || marks.elements.is_empty()) => {
            vec![Operation::Delete]
        }
        // A collection or a string counter, which changes element by element.
        string => {
            // A counter's new base replaces the key by itself.
            let deletes = marks.is_replaced && before.exists && base.flatten().is_none();
            let mut operations: Vec<Operation> =
                deletes.then_some(Operation::Delete).into_iter().collect();
            // Even an equal TTL must outrank an earlier one that the seat has not seen.
            let is_changed =
                state.expiry != before.expiry || marks.has_set_ttl && state.expiry.is_some();
            let counter = string.as_deref();
            operations.extend(element_operations(keys, name, marks, before.at, counter));
            // The operations may create the key, or empty and recreate it. It then has no expiry time or that of its
            // policy, so the effect must state the right one. A single operation on an existing key does neither.
            let may_begin = !before.exists || operations.len() != 1;
            if state.exists && (is_changed || may_begin) {
                let at = state.expiry;
                operations.push(Operation::Expire { at, is_changed });
            }
            operations
        }
    }
}
