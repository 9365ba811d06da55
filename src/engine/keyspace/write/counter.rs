//! The write path of counters.
//!
//! If only this node has written a counter, INCR rewrites its digits and timestamp without decoding it, as SET would.
//! Other counters go through [`Record::increment`](crate::record::Record::increment).
//!
//! A counter is a base value plus one *run* for each actor, which sums that actor's increments (`record/counter.rs`).
//! So concurrent increments add up.
//!
//! For example, `SET k 10` and two INCRs give the base value 10 and a run of +2. The fast path stores that as a
//! `Simple` record with the digits `12`. Its `Counted` describes the run, which is `from` 10, and `Below` is the base
//! value's version.

use bytes::Bytes;

use super::{Author, Trimmer, dots};
use crate::datatypes::string::parse_integer;
use crate::engine::keyspace::Place;
use crate::engine::keyspace::locked::views::CounterWrites;
use crate::engine::keyspace::locked::{Locked, Refusal};
use crate::record::collection::ElementValue;
use crate::record::counter::{IntentTag, IntentTags};
use crate::record::{self, Below, Counted, Kind, Payload, Peek, Simple, WriteKind};
use crate::store::table::entry;
use crate::types::{Hlc, WallMs};
use crate::version::{Dot, Floor};

/// Whether a key qualifies for the fast path.
enum Found<'r> {
    /// The key has no record, and its policy has no TTL, which would need a base value.
    Nothing,
    /// A string that only this node has written, and has never dropped.
    Ours(Simple<'r>),
    /// Anything else.
    Other,
}

impl<'r> Found<'r> {
    /// Classifies a key. A `Simple` record claims all earlier writes of the key by its actor, and `may_extend` says
    /// whether that is safe.
    #[inline]
    fn at(locked: &'r Locked<'_>, place: Place, key: &[u8]) -> Result<Self, Refusal> {
        let found = locked.entry_at(place, key);
        let Some(found) = found.filter(|found| !found.is(entry::ABSENT)) else {
            let is_fast = locked.may_extend(place, key, Author::Others)
                && locked.policy_expiry(key).is_none()
                && !locked.must_name_floor(key);
            return Ok(if is_fast { Self::Nothing } else { Self::Other });
        };
        let Peek::Simple(simple) = record::peek(found.record())? else {
            return Ok(Self::Other);
        };
        let is_live = simple.value.is_some() && simple.expiry.is_none_or(|at| locked.now < at);
        let is_fast = is_live
            && locked.may_extend(place, key, Author::of(Some(found)))
            && simple.dot.actor == locked.keyspace.actor()
            && !locked.watermarks().is_inherited(place, simple.dot.hlc);
        if is_fast {
            return Ok(Self::Ours(simple));
        }
        Ok(Self::Other)
    }
}

/// The run that an increment of this string continues. If it has none yet, its value becomes the base of a new run.
#[inline]
fn run_of(simple: &Simple<'_>) -> Counted {
    simple.counted.unwrap_or_else(|| Counted {
        // The caller replaces this with the time of its increment.
        last: Hlc(0),
        began: simple.dot.hlc.next(),
        from: parse_integer(simple.value.unwrap_or_default()).unwrap_or(0),
        below: Some(Below {
            hlc: simple.dot.hlc,
            stamp: simple.stamp,
        }),
    })
}

impl CounterWrites<'_, '_> {
    /// Increments the number in a string, and keeps its TTL. `sum` computes the new number from the current value,
    /// which is 0 for a missing key. If it fails, the key is unchanged.
    pub fn increment<E: From<Refusal>>(
        &mut self,
        key: &[u8],
        sum: impl FnOnce(&[u8]) -> Result<i64, E>,
    ) -> Result<i64, E> {
        if self.locked.batch.runs_on_copies() {
            self.note_increment(key);
        }
        let place = self.locked.locks.place(key);
        let ours = match Found::at(self.locked, place, key)? {
            Found::Other => return self.increment_general(key, None, sum),
            Found::Nothing => None,
            Found::Ours(simple) => Some(simple),
        };
        // Use the record's actor, because the node's actor may be replaced at any time.
        let actor = ours.map_or_else(|| self.locked.keyspace.actor(), |it| it.dot.actor);
        let total = sum(ours.and_then(|it| it.value).unwrap_or(b"0"))?;
        let expiry = ours.and_then(|it| it.expiry);
        let run = ours.as_ref().map(run_of);
        let hlc = self.locked.tick_as(WriteKind::Plain);
        // A missing key starts a run from 0, without a base value.
        let mut counted = run.unwrap_or_else(|| Counted {
            last: hlc,
            // Peers may remember having seen a deleted counter of this key. The start time distinguishes the new one.
            began: if self.locked.batch.is_alone() {
                Hlc(0)
            } else {
                hlc
            },
            from: 0,
            below: None,
        });
        counted.last = hlc;
        let mut digits = itoa::Buffer::new();
        let simple = Simple {
            dot: Dot::new(actor, hlc),
            stamp: hlc,
            expiry,
            value: Some(digits.format(total).as_bytes()),
            counted: Some(counted),
        };
        self.locked
            .put_simple(place, key, &simple, Author::ThisNode);
        Ok(total)
    }

    /// EXPIRE of a counter that only this node has written, without decoding it. Returns false for any other key.
    pub(super) fn expire_counter(&mut self, key: &[u8], at: WallMs) -> Result<bool, Refusal> {
        let place = self.locked.locks.place(key);
        let Found::Ours(old) = Found::at(self.locked, place, key)? else {
            return Ok(false);
        };
        let (Some(value), Some(mut counted)) = (old.value, old.counted) else {
            return Ok(false);
        };
        let actor = old.dot.actor;
        // The digits are copied, because the write replaces the record that holds them.
        let digits = smallvec::SmallVec::<u8, 24>::from(value);
        let hlc = self.locked.tick_as(WriteKind::Plain);
        // The TTL belongs to the base value, which gets a new dot and keeps its LWW timestamp. If there was none, the
        // timestamp 0 lets any concurrent SET win.
        let stamp = counted.below.map_or(Hlc(0), |below| below.stamp);
        counted.below = Some(Below { hlc, stamp });
        let simple = Simple {
            dot: Dot::new(actor, hlc),
            stamp: hlc,
            expiry: Some(at),
            value: Some(&digits),
            counted: Some(counted),
        };
        self.locked
            .put_simple(place, key, &simple, Author::ThisNode);
        Ok(true)
    }

    /// Tells a transaction's write set (*draft*) what a counter holds before an increment.
    #[cold]
    pub(super) fn note_increment(&mut self, key: &[u8]) {
        let keys = &mut *self.locked;
        let before = match keys.peek(key) {
            Ok(None) => None,
            Ok(Some(shown)) if parse_integer(shown.value).is_ok() => {
                Some(ElementValue::Bytes(shown.value.into()))
            }
            // The increment will fail, so there is nothing to record.
            _ => return,
        };
        let database = keys.database;
        // A string has no elements, so the element's name is empty.
        keys.batch
            .draft()
            .mark_incremented(database, key, Kind::String, b"", before.as_ref());
    }

    /// The general path of [`Self::increment`]. It decodes the record, and can store a transaction's tag in it. The tag
    /// makes the increment count once, even if two seats apply it.
    #[cold]
    pub fn increment_general<E: From<Refusal>>(
        &mut self,
        key: &[u8],
        tag: Option<IntentTag>,
        sum: impl FnOnce(&[u8]) -> Result<i64, E>,
    ) -> Result<i64, E> {
        let place = self.locked.locks.place(key);
        // 1. Compute the total from what readers see. Nothing is written if that fails.
        let shown = self
            .locked
            .get(key)?
            .map(|it| (it.value.to_vec(), it.expiry));
        let before = shown.as_ref().map_or(&b"0"[..], |(value, _)| value);
        let total = sum(before)?;
        // 2. If a merge function has produced that value from siblings, store its result.
        if shown.is_some() {
            self.resolve_counter(key, before)?;
        }
        // 3. Read the record, and give it a new base value if it needs one. Of a dead collection, the header is enough.
        let header = self.locked.collection_header(place, key);
        let mut record = header.map_or_else(|| self.locked.record(key), Ok)?;
        let expiry = match &shown {
            Some((_, expiry)) => *expiry,
            None => self.locked.policy_expiry(key),
        };
        // No write can be concurrent with those below this floor. Only a single node has one.
        let settled = self.locked.watermarks().settled(place.partition);
        let settled = settled.as_deref().unwrap_or(Floor::NONE);
        let old_dots = dots(&record);
        let is_others = |dot: &Dot| dot.actor != self.locked.keyspace.actor();
        // The increment will fold the other actors' versions into its own if none of them can still change.
        let mut others = old_dots.iter().copied().filter(is_others).peekable();
        let folds = others.peek().is_some() && others.all(|dot| settled.covers(dot));
        let siblings = record.sibling_count();
        let keyspace = self.locked.keyspace;
        let is_merged = keyspace
            .merge_function(key, &record, self.locked.now)
            .is_some();
        if is_merged && let Some(draft) = &mut self.locked.batch.command.draft {
            // Send the seat the total. For an increment it would run the merge function, which may fail there.
            draft.mark_replaced(self.locked.database, key);
        }
        // A TTL needs a base value to attach to. A missing key has none, and folding replaces the old one.
        let ttl_needs_base = expiry.is_some() && (shown.is_none() || folds);
        // Readers see the merge function's result, so it replaces the siblings. Without a function, dead siblings get
        // no base value: it would outrank a concurrent SET, which would then win or lose depending on when GC ran.
        let replaces_siblings = is_merged && siblings > 1;
        // Under `SIBLINGS`, the total may build on a value that a later delete or expiry outranks.
        let is_outranked = siblings > 1
            && shown.is_some()
            && keyspace.shows_live_siblings(key)
            && !record.demote_dead_siblings(self.locked.now, &keyspace.actors.read());
        let needs_base = ttl_needs_base || replaces_siblings || is_outranked;
        if needs_base {
            let mint = self.locked.mint_for(place, key, record.history());
            let value = Payload::value(before.to_vec()).expiring(expiry);
            record.overwrite(mint, Kind::String, Bytes::new(), value);
        }
        // 4. Combine the runs of actors that write no more, and add the increment to this actor's run.
        if let Some(retired) = self.locked.watermarks().retired(place.partition) {
            record.fold_runs(&retired);
        }
        let mint = self.locked.mint_for(place, key, record.history());
        let actors = self.locked.keyspace.actors.read();
        let tags = IntentTags { new: tag };
        // A tombstone that must outrank a stranded value stays as the base, and counts as 0.
        let keeps_tombstone = siblings == 1
            && record.is_inherited_tombstone()
            && self.locked.watermarks().doubted_epoch(place).is_some();
        let starts_from_zero = shown.is_none() && !needs_base && !keeps_tombstone;
        record.increment(mint, total, starts_from_zero, settled, tags, &actors);
        if siblings > 1 {
            // The total builds on the winning sibling, so the losing values can go.
            record.drop_shadowed(mint.dot, &actors);
        }
        drop(actors);
        // 5. Drop the history that the floor implies, and store the record.
        self.locked
            .note_siblings(key, siblings, record.sibling_count());
        Trimmer::at(self.locked, place).trim(&mut record, &old_dots);
        self.locked.put_record(place, key, &record, mint.dot.hlc);
        Ok(total)
    }
}
