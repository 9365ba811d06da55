//! Reads and writes the ledger of a partition: one hash in a database that no client can select.
//!
//! The ledger is logged, replicated and repaired like any key, so a new seat finds in it what the old one has promised.
//! Its fields are:
//!
//! - *Intents*: the prepared writes of a transaction, which lock their keys until it is decided.
//! - *Decisions*: whether a transaction has committed or aborted.
//! - *Terms* and *commit records* of the commit in one round (`term`). A *stub* is a record without its writes.
//! - The saved *bases* of patches (`bases`).
//!
//! [`LedgerView`] reads it, and [`Ledger`] writes it. `summary` answers the questions that every request asks.
//!
//! An intent or a record is *spent* once its writes are merged and replicated, so that only its removal remains. An
//! entry that cannot be read is not absent: `blocks` assumes that it locks every key. `Field::writer` returns the
//! transaction of an entry that holds writes, which is an intent or a record that is no stub.

mod summary;

use std::collections::BTreeSet;
use std::sync::OnceLock;

use smallvec::SmallVec;

use self::summary::HeldLock;
pub use self::summary::LedgerSummary;
use crate::engine::keyspace::locked::Readiness;
use crate::engine::keyspace::partition::{Partition, Residency};
use crate::engine::{Keyspace, Locked, Refusal};
use crate::protocol::seat::Epoch;
use crate::protocol::transaction::ledger::{Decision, Field, Intent};
use crate::protocol::transaction::locks::Scope;
use crate::protocol::transaction::one_round::TermState;
use crate::protocol::transaction::{LockId, TransactionId, Verdict};
use crate::record::{self, Collection, Kind};
use crate::types::injected::{Bug, is_injected};
use crate::types::{Database, MonoMs, PartitionId, Token};
use crate::version::wire::codec::{self, DecodeError, Wire};

/// The name and token of each partition's ledger. The name is the smallest number that hashes to the partition.
#[derive(Debug, Default)]
pub struct LedgerKeys(OnceLock<Vec<(Box<[u8]>, Token)>>);

impl LedgerKeys {
    pub fn of(&self, keyspace: &Keyspace, partition: PartitionId) -> (&[u8], Token) {
        let all = self.0.get_or_init(|| {
            let mut all = vec![None; usize::from(keyspace.partition_count())];
            let (mut missing, mut digits) = (all.len(), itoa::Buffer::new());
            for number in 0_u32.. {
                let name = digits.format(number).as_bytes();
                let slot = all.get_mut(usize::from(keyspace.partition_of(name).0));
                if let Some(slot @ None) = slot {
                    *slot = Some((name.into(), keyspace.token_of(name)));
                    missing -= 1;
                }
                if missing == 0 {
                    break;
                }
            }
            all.into_iter().flatten().collect()
        });
        let found = all.get(usize::from(partition.0));
        let (name, token) = found.expect("every partition has a ledger");
        (name, *token)
    }
}

/// What the memtable knows of a ledger.
#[derive(Clone, Copy, Debug)]
pub enum LedgerView<'p> {
    Empty,
    /// It has entries, which must be loaded first.
    Cold,
    /// It has entries, but loading them has failed.
    Unreadable,
    /// It is in memory. `TermState` is this node's own note of the entries that it has merged.
    Here(
        &'p Collection,
        &'p TermState,
        &'p OnceLock<Box<LedgerSummary>>,
    ),
}

impl<'p> LedgerView<'p> {
    /// Whether the internal database has a key, which needs no lookup.
    #[inline]
    pub fn may_have_entries(partition: &Partition) -> bool {
        let space = partition.space(Database::INTERNAL);
        space.is_some_and(|space| space.keys() > 0)
    }

    /// Whether an entry may lock a key. It needs no lookup either, so a ledger with only its term costs a command
    /// almost nothing. Without a summary, the answer is yes.
    #[inline]
    pub fn may_have_locks(partition: &Partition) -> bool {
        let space = partition.space(Database::INTERNAL);
        space.filter(|it| it.keys() > 0).is_some_and(|space| {
            let summary = space.collections.ledger_summary().get();
            let locks = summary.and_then(|it| it.locks(&partition.term));
            locks.is_none_or(|it| !it.is_empty())
        })
    }

    pub fn of(keyspace: &Keyspace, id: PartitionId, partition: &'p Partition) -> Self {
        let space = partition.space(Database::INTERNAL);
        let Some(space) = space.filter(|space| space.keys() > 0) else {
            return Self::Empty;
        };
        let (name, token) = keyspace.ledgers.of(keyspace, id);
        match partition.look(Database::INTERNAL, token, name) {
            // A failed load leaves a placeholder that does not parse.
            Residency::Here(found) if record::peek(found.record()).is_err() => Self::Unreadable,
            // `standing_for` finds the entry's collection. The tombstone of an emptied ledger has none.
            Residency::Here(found) => space.standing_for(found).map_or(Self::Empty, |it| {
                Self::Here(it, &partition.term, space.collections.ledger_summary())
            }),
            Residency::Absent => Self::Empty,
            Residency::Partly(_) | Residency::Cold | Residency::Loading => Self::Cold,
        }
    }

    /// Whether it has entries that [`Self::entries`] cannot list.
    pub fn is_unknown(self) -> bool {
        matches!(self, Self::Cold) || self.is_unreadable()
    }

    /// Whether loading it has failed, or a field's name does not decode. Such a field may be any transaction's intent
    /// or decision.
    pub fn is_unreadable(self) -> bool {
        let has_unreadable_name = self.summary().is_some_and(|(it, _)| it.has_unreadable_name);
        debug_assert_eq!(has_unreadable_name, self.decoded().any(|it| it.is_err()));
        matches!(self, Self::Unreadable) || has_unreadable_name
    }

    /// Whether a known entry is the term of another epoch.
    pub fn has_foreign_term(self, own: Epoch) -> bool {
        let is_foreign = |(field, _)| matches!(field, Field::Term { epoch } if epoch != own);
        let terms = self.summary().map(|(it, _)| &it.terms);
        let has_foreign = terms.is_some_and(|all| all.iter().any(|it| *it != own));
        debug_assert_eq!(has_foreign, self.entries().any(is_foreign));
        has_foreign
    }

    #[inline]
    fn summary(self) -> Option<(&'p LedgerSummary, &'p TermState)> {
        let Self::Here(_, term, summary) = self else {
            return None;
        };
        let summary = summary.get_or_init(|| Box::new(LedgerSummary::of(self, term)));
        Some((&**summary, term))
    }

    /// See [`LedgerSummary::locks`].
    #[inline]
    fn summarized_locks(self) -> Option<(&'p [HeldLock], &'p TermState)> {
        let (summary, term) = self.summary()?;
        Some((summary.locks(term)?, term))
    }

    /// The known entries with their encoded values. A caller that relies on the absence of an entry must rule out
    /// [`Self::is_unknown`] first.
    pub fn entries(self) -> impl Iterator<Item = (Field, &'p [u8])> {
        self.decoded().flatten()
    }

    fn decoded(self) -> impl Iterator<Item = Result<(Field, &'p [u8]), DecodeError>> {
        let collection = match self {
            Self::Here(collection, ..) => Some(collection),
            Self::Empty | Self::Cold | Self::Unreadable => None,
        };
        let all = collection.into_iter();
        let all = all.flat_map(|hash| hash.elements(Kind::Hash, 0..hash.count(Kind::Hash)));
        all.map(|one| Ok((codec::decode(one.member())?, one.bytes())))
    }

    /// Whether an entry may lock any key of the partition, if no intent is exempt.
    pub fn may_lock_keys(self) -> bool {
        self.blocks(&Scope::Partition, &[])
    }

    /// Whether it has an intent of a transaction, or a commit record that is no stub.
    pub fn holds_deltas_of(self, id: TransactionId) -> bool {
        self.entries()
            .any(|(field, value)| field.writer(value) == Some(id))
    }

    /// The transaction of an entry that locks its keys: an intent, or a commit record that this node has not merged.
    pub fn unapplied(self, field: Field, value: &[u8]) -> Option<TransactionId> {
        let id = field.writer(value)?;
        let is_merged = matches!(self, Self::Here(_, term, _) if term.has_merged(id));
        (!is_merged).then_some(id)
    }

    /// Whether this node has merged the entry of a transaction, and its deltas are durable.
    pub fn is_spent(self, id: TransactionId) -> bool {
        matches!(self, Self::Here(_, term, _) if term.is_spent(id))
    }

    /// The encoded intent of a transaction.
    pub fn intent(self, id: TransactionId) -> Option<&'p [u8]> {
        let mut entries = self.entries();
        entries.find_map(|(field, value)| (field == Field::Intent { id }).then_some(value))
    }

    /// The fields that hold the decisions of these transactions.
    pub fn decisions_of(self, ids: &[TransactionId]) -> Vec<Field> {
        let fields = self.entries().map(|(field, _)| field);
        fields
            .filter(|field| matches!(field, Field::Decision { id, .. } if ids.contains(id)))
            .collect()
    }

    /// The verdicts that seats have stored for a transaction, with their epochs.
    pub fn verdicts_of(self, id: TransactionId) -> Result<Vec<(Epoch, Verdict)>, DecodeError> {
        let verdicts = self.entries().filter_map(|(field, value)| match field {
            Field::Decision { id: of, epoch } if of == id => {
                Some(codec::decode::<Decision>(value).map(|it| (epoch, it.verdict)))
            }
            _ => None,
        });
        verdicts.collect()
    }

    /// The keys that its entries may still write here. Expiry and eviction wait for them. If an entry cannot be read,
    /// that is the whole partition.
    pub fn prepared_keys(self) -> Scope {
        match self.locks() {
            Ok(locks) if !matches!(self, Self::Cold | Self::Unreadable) => Scope::Keys(locks),
            _ => Scope::Partition,
        }
    }

    /// The locks of all intents and commit records that this node has not merged.
    fn locks(self) -> Result<BTreeSet<LockId>, DecodeError> {
        let mut locks = BTreeSet::new();
        for entry in self.decoded() {
            let (field, value) = entry?;
            if self.unapplied(field, value).is_some() {
                for lock in Intent::locks(value)? {
                    locks.insert(lock?);
                }
            }
        }
        // This is the lock of a FLUSHDB, which needs no key to stay.
        locks.remove(&LockId::PARTITION);
        Ok(locks)
    }

    /// Whether an intent may lock a key in `scope`, which is assumed while the entries are unknown. `opened` lists
    /// the intents whose keys recovery has unlocked.
    pub fn blocks(self, scope: &Scope, opened: &[TransactionId]) -> bool {
        let Some((locks, term)) = self.summarized_locks() else {
            return self.blocks_by_scan(scope, opened);
        };
        let mut conflicts = locks.iter().filter(|(lock, _)| scope.contains(lock));
        let blocks = conflicts.any(|(_, id)| !term.has_merged(*id) && !opened.contains(id));
        debug_assert_eq!(blocks, self.blocks_by_scan(scope, opened));
        blocks
    }

    /// [`Self::blocks`] for one key. It needs no allocation, and visits only that key's locks.
    pub fn blocks_key(self, key: LockId, opened: &[TransactionId]) -> bool {
        let scan = || self.blocks_by_scan(&Scope::Keys([key].into()), opened);
        let Some((locks, term)) = self.summarized_locks().filter(|_| key != LockId::PARTITION)
        else {
            return !matches!(self, Self::Empty) && scan();
        };
        let is_held = |wanted: LockId| {
            let (_, rest) = locks.split_at(locks.partition_point(|(lock, _)| *lock < wanted));
            let mut conflicts = rest.iter().take_while(|(lock, _)| *lock == wanted);
            conflicts.any(|(_, id)| !term.has_merged(*id) && !opened.contains(id))
        };
        let blocks = is_held(key) || is_held(LockId::PARTITION);
        debug_assert_eq!(blocks, scan());
        blocks
    }

    /// The general path of [`Self::blocks`].
    fn blocks_by_scan(self, scope: &Scope, opened: &[TransactionId]) -> bool {
        let locks_scope = |(field, value)| {
            self.unapplied(field, value)
                .is_some_and(|id| !opened.contains(&id) && Intent::may_lock(value, scope))
        };
        // A field that does not decode blocks too.
        matches!(self, Self::Cold | Self::Unreadable)
            || self.decoded().any(|entry| entry.map_or(true, locks_scope))
    }
}

/// The ledger of a partition that the caller has locked.
pub struct Ledger<'l, 'a> {
    keys: &'l mut Locked<'a>,
    partition: PartitionId,
}

impl<'l, 'a> Ledger<'l, 'a> {
    pub fn new(keys: &'l mut Locked<'a>, partition: PartitionId) -> Self {
        Self { keys, partition }
    }

    pub fn view(self) -> LedgerView<'l> {
        let (keys, id): (&'l Locked<'a>, _) = (self.keys, self.partition);
        LedgerView::of(keys.keyspace, id, keys.locks.partition(id))
    }

    /// Selects the internal database, and returns the ledger's key.
    fn select(&mut self) -> &'a [u8] {
        self.keys.database = Database::INTERNAL;
        self.keys.locks.forget_places();
        self.keys.keyspace.ledger_key(self.partition)
    }

    /// Requests all of the ledger, which a write needs.
    pub fn request(&mut self) -> Readiness {
        let name = self.select();
        self.keys.loads().request_whole(name)
    }

    /// Counts a merge, and returns whether the partition is busy with commits. See [`TermState::count_merge`].
    pub fn count_merge(self, now: MonoMs) -> bool {
        let partition = self.keys.locks.partition_mut(self.partition);
        partition.term.count_merge(now)
    }

    pub fn put(self, field: Field, value: &impl Wire) -> Result<(), Refusal> {
        self.replace(&[], field, value)
    }

    /// Removes some fields and puts one, in a single write.
    pub fn replace(
        mut self,
        old: &[Field],
        field: Field,
        value: &impl Wire,
    ) -> Result<(), Refusal> {
        let name = self.select();
        let mut change = self.keys.change(name, Kind::Hash)?;
        change.put_field(&codec::encode(&field), &codec::encode(value));
        for field in old {
            change.remove(&codec::encode(field));
        }
        Ok(())
    }

    /// Puts an intent or a record. The same write removes the spent intents, and the other entries that are `needless`.
    pub fn add(
        self,
        field: Field,
        value: &impl Wire,
        is_needless: impl Fn(LedgerView<'_>, Field, &[u8]) -> bool,
    ) -> Result<(), Refusal> {
        let Self { keys, partition } = self;
        let ledger = Ledger::new(keys, partition).view();
        let old = ledger.entries().filter(|&(field, value)| match field {
            Field::Intent { id } => ledger.is_spent(id),
            _ => is_needless(ledger, field, value),
        });
        let old: SmallVec<Field, 4> = old.map(|(field, _)| field).collect();
        Ledger::new(keys, partition).replace(&old, field, value)?;
        // The removed entries need no more cleanup, so the node drops its notes about them.
        let term = &mut keys.locks.partition_mut(partition).term;
        for field in old {
            if let Field::Intent { id } | Field::Record { id, .. } = field {
                term.note_finished(id);
            }
        }
        Ok(())
    }

    /// Writes the whole ledger again, with the floor. A replica that merges it learns of all earlier removals.
    pub fn rewrite(mut self) -> Result<(), Refusal> {
        let name = self.select();
        let mut record = self.keys.record(name)?;
        let place = self.keys.locks.place(name);
        // The fields keep their versions. Only the history grows, by the floor and one new dot.
        let mint = self.keys.mint_for(place, name, record.history());
        record.know(&self.keys.locks.floor_at(self.partition));
        record.cover(mint);
        self.keys.put_record(place, name, &record, mint.dot.hlc);
        Ok(())
    }

    pub fn remove(mut self, fields: &[Field]) -> Result<(), Refusal> {
        let name = self.select();
        if let Some(mut change) = self.keys.change_there(name, Kind::Hash)? {
            for field in fields {
                change.remove(&codec::encode(field));
            }
        }
        Ok(())
    }
}

/// Whether no record of another epoch can still be adopted. `keys` holds the partition.
pub fn is_fenced(keys: &Locked<'_>, at: PartitionId, epoch: Epoch) -> bool {
    keys.locks.partition(at).is_fenced(keys.keyspace, at, epoch)
}

impl Partition {
    /// See [`is_fenced`].
    pub fn is_fenced(&self, keyspace: &Keyspace, id: PartitionId, epoch: Epoch) -> bool {
        if is_injected(Bug::SeatServesUnfenced) {
            return true;
        }
        let ledger = LedgerView::of(keyspace, id, self);
        // While it is sealing, this node has removed the earlier terms, but that is not durable yet.
        !(self.term.is_sealing || ledger.is_unknown() || ledger.has_foreign_term(epoch))
    }
}
