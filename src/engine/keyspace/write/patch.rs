//! Partial writes of long strings: SETBIT, SETRANGE, APPEND, BITFIELD, BF.ADD and a new TTL. Commands that compute
//! a whole value from the old one, such as PFADD and those of JSON, become such writes by a comparison (`rewrite`).
//!
//! They change the value in place. The write batch (`Locked::batch`) logs and sends them as a [`Patch`] where it can
//! (`engine/storage/wal/patches.rs`).
//!
//! - An *edit* has *pieces*, each an offset with the bytes to write there. It may also move ranges of the string.
//! - A *patch* has the edit that turns the *base* version (`Patch::changed`) into a new one (`Patch::made`).
//! - A *hollow* record is one whose value is left out. An `Outline` adds the value's length.
//! - A record is *simple* if its history is just the writes of one actor, up to the record's dot.
//!
//! Local writes and merges both try to work in place, and otherwise build the full value:
//!
//! | Change | Entry point | In place | With the full value |
//! |---|---|---|---|
//! | A local write | `put_edit` | `edit` | `Locked::set` |
//! | A peer's patch | `absorb_patch` | `merge_in_place` | `LocalReplica::absorb` |

use bytes::Bytes;

use super::{Author, Deadline, Trimmer};
use crate::engine::keyspace::Place;
use crate::engine::keyspace::locked::views::LocalReplica;
use crate::engine::keyspace::locked::{Locked, Refusal};
use crate::engine::keyspace::merge::{Absorbed, Incoming, NotAbsorbed};
use crate::engine::keyspace::policy::Conflict;
use crate::engine::transaction::holds_base;
use crate::record::{self, CodecError, Edit, Patch, Piece, Plain};
use crate::store::table::entry::Splice;
use crate::types::threshold::Threshold;
use crate::version::Dot;

/// For shorter strings, a patch with its overhead saves nothing.
const LONG_BYTES: usize = 2_048;

#[inline]
pub fn is_worth_patching(bytes: usize) -> bool {
    Threshold::PatchedBytes.is_reached(bytes, LONG_BYTES)
}

/// A string with one version, without its bytes.
#[derive(Clone, Debug)]
pub struct Outline {
    pub hollow: Plain<'static>,
    pub length: usize,
}

impl Outline {
    /// `None` unless the record is a string with one version, which has a value and is no counter.
    pub fn of(record: &[u8]) -> Option<Self> {
        let plain = record::plain(record).ok().flatten()?;
        let length = plain.version.value?.len();
        Some(Self {
            hollow: plain.hollow(),
            length,
        })
    }

    pub fn dot(&self) -> Dot {
        self.hollow.version.dot
    }

    /// The outline after the merge of a patch. `None` unless the patch is based on this version, supersedes it, is new
    /// here and fits the value.
    pub fn after(&self, patch: &Patch<'_>) -> Option<Self> {
        let (mut hollow, length) = (patch.hollow().ok()?, patch.value_len());
        let follows = self.dot() == patch.changed
            && hollow.version.dot == patch.made
            && hollow.history.covers(patch.changed)
            && !self.hollow.history.covers(patch.made)
            && patch.edit().fits(self.length);
        hollow.history.join(&self.hollow.history);
        follows.then_some(Self { hollow, length })
    }
}

impl Locked<'_> {
    /// Whether a key's record is long enough for a write to leave a part of it out.
    #[inline]
    pub fn is_long(&self, place: Place, key: &[u8]) -> bool {
        (self.record_bytes_at(place, key)).is_some_and(|it| is_worth_patching(it.len()))
    }

    /// Overwrites part of a string, and extends it with zeroes if necessary.
    pub fn put_part(&mut self, key: &[u8], at: usize, part: &[u8]) -> Result<(), Refusal> {
        self.put_parts(key, &[(at, part)])
    }

    /// Like [`Self::put_part`], for several parts in one write. A later part overwrites an earlier one.
    pub fn put_parts(&mut self, key: &[u8], pieces: &[Piece<'_>]) -> Result<(), Refusal> {
        // A transaction may have fetched only an excerpt of the string. Its copy of the key then holds a placeholder.
        if let Some((excerpt, expiry)) = self.string_excerpt(key) {
            for &(at, part) in pieces {
                excerpt.write(at, part);
            }
            // A new version of the placeholder marks the key as written.
            return self.set_expiry(key, expiry).map(drop);
        }
        let edit = |length| Edit::overwriting(length, pieces.iter().copied());
        LongString::at(self, key).put_edit(edit, Deadline::Keep)
    }
}

impl LocalReplica<'_, '_> {
    /// Merges a patch from another node. Fails with `Unfounded` if this node lacks the base version.
    pub fn absorb_patch(&mut self, incoming: &Incoming<'_>) -> Result<Absorbed, NotAbsorbed> {
        let Incoming { place, key, .. } = *incoming;
        // Each node numbers the actors in its own way, so convert the sender's numbers to ours.
        let translated = incoming.actor_map().encoded_patch(incoming.record)?;
        let patch = Patch::decode(&translated)?;
        if self.locked.loads().request_whole(key).is_pending() {
            return Ok(Absorbed::Cold);
        }
        // A patch that makes no new version is a question: does this node hold both a prepared transaction's patch and
        // its base (`engine/transaction/bases.rs`)?
        if patch.made == patch.changed {
            if holds_base(self.locked, place, key, patch.changed) {
                return Ok(Absorbed::Known);
            }
            return Err(NotAbsorbed::Unfounded);
        }
        let merged = LongString::at(self.locked, key).merge_in_place(place, &patch);
        if merged.is_some() {
            return Ok(Absorbed::Changed { hidden: false });
        }
        // Otherwise build the full value. That needs the base as our only version, unless the patch is a duplicate.
        let here = self.locked.record_bytes_at(place, key).map(record::plain);
        let base = match here.transpose()?.flatten() {
            Some(here) if here.version.dot == patch.changed => here.version.value,
            Some(here) if here.history.covers(patch.made) => return Ok(Absorbed::Known),
            _ if self.locked.locks.floor_covers(place, patch.made) => return Ok(Absorbed::Known),
            _ => None,
        };
        // `absorb` converts the actors itself, so the full record is built from the patch as it was sent.
        let whole = Patch::decode(incoming.record)?.apply(base.ok_or(NotAbsorbed::Unfounded)?)?;
        self.locked.batch.parts.begin(patch.changed, &patch.edit());
        let absorbed = self.absorb(&Incoming {
            record: &whole,
            ..*incoming
        });
        self.locked.batch.parts.end();
        absorbed
    }
}

/// A locked key that may hold a long string.
pub struct LongString<'l, 'a> {
    locked: &'l mut Locked<'a>,
    key: &'l [u8],
}

impl<'l, 'a> LongString<'l, 'a> {
    #[inline]
    pub fn at(locked: &'l mut Locked<'a>, key: &'l [u8]) -> Self {
        Self { locked, key }
    }

    /// Like [`Locked::set`], for a value that is likely to differ little from the stored one.
    pub fn rewrite(&mut self, value: &[u8], deadline: Deadline) -> Result<(), Refusal> {
        if is_worth_patching(value.len())
            && self.locked.batch.wants_edits()
            && self.outline().is_some()
            && let Some(old) = self.locked.peek(self.key)?
            && let Some(edit) = Edit::between(old.value, value)
        {
            return self.put_edit(|_| edit.clone(), deadline);
        }
        self.locked.set(self.key, value, deadline)
    }

    /// Edits a stored string. `edit` gets its length.
    pub fn put_edit<'e>(
        &mut self,
        edit: impl Fn(usize) -> Edit<'e>,
        deadline: Deadline,
    ) -> Result<(), Refusal> {
        if self.edit(&edit, deadline) {
            return Ok(());
        }
        let shown = self.locked.get(self.key)?;
        let mut value = shown.map_or_else(Vec::new, |shown| shown.value.to_vec());
        let (key, edit) = (self.key, edit(value.len()));
        if !edit.fits(value.len()) {
            return Err(CodecError::NotCanonical.into());
        }
        edit.apply(&mut value, 0);
        self.with_part(&edit, |locked| locked.set(key, &value, deadline))
    }

    /// Runs `write`, which makes only this edit, so that it can be logged as a patch.
    pub(super) fn with_part<T>(
        &mut self,
        edit: &Edit<'_>,
        write: impl FnOnce(&mut Locked<'a>) -> T,
    ) -> T {
        if is_worth_patching(edit.length)
            && edit.is_small()
            && let Some(old) = self.outline()
        {
            self.locked.batch.parts.begin(old.dot(), edit);
        }
        let done = write(self.locked);
        self.locked.batch.parts.end();
        done
    }

    /// Writes a new version in place. Returns false, and changes nothing, if the caller must write the full value.
    pub(super) fn edit<'e>(
        &mut self,
        edit: impl Fn(usize) -> Edit<'e>,
        deadline: Deadline,
    ) -> bool {
        let Some(old) = self.outline() else {
            return false;
        };
        let edit = edit(old.length);
        if !edit.fits(old.length) {
            return false;
        }
        let place = self.locked.locks.place(self.key);
        let mut hollow = old.hollow.clone();
        let mint = self.locked.mint_for(place, self.key, &hollow.history);
        hollow.history.insert(mint.dot.actor, mint.interval());
        hollow.version.dot = mint.dot;
        let stays_simple = old.hollow.is_simple() && hollow.is_simple();
        // `splice` may trim the dots below the floor (GC watermark) from a history that is not simple. The old
        // version's dot must stay in it, to tell other owners that the version is superseded.
        if !stays_simple && self.locked.locks.floor_covers(place, old.dot()) {
            return false;
        }
        hollow.version.expiry = match deadline {
            Deadline::At(at) => Some(at),
            Deadline::Keep => hollow.version.expiry,
            Deadline::Unset => self.locked.policy_expiry(self.key),
            Deadline::Never => None,
        };
        // Without pieces only the TTL changes. The value then keeps its last-writer-wins timestamp, so that it cannot
        // outrank a later value.
        if !edit.pieces.is_empty() {
            hollow.version.stamp = self.locked.backdated.unwrap_or(mint.dot.hlc);
            if let Some(draft) = &mut self.locked.batch.command.draft {
                draft.mark_replaced(self.locked.database, self.key);
            }
        }
        self.splice(place, &old, hollow, &edit, Author::ThisNode);
        true
    }

    /// Gives the stored record a new head and this edit, without copying the rest of its value.
    fn splice(
        &mut self,
        place: Place,
        old: &Outline,
        mut hollow: Plain<'static>,
        edit: &Edit<'_>,
        author: Author,
    ) {
        // If a prepared transaction holds a patch to the old value, save that value before it is replaced.
        let (locked, key) = (&mut *self.locked, self.key);
        locked.keep_base(place, key, |dot| hollow.history.covers(dot));
        let mut write = locked.write_of(place, key, &hollow.version, author);
        // The history may reach beyond the version. A FLUSHDB must cover that too before it drops the record.
        write.hlc = write.hlc.max(hollow.history.last());
        if !hollow.is_simple() {
            hollow.history = Trimmer::at(self.locked, place).trimmed(hollow.history);
        }
        let splice = Splice {
            head: &hollow.head(edit.length),
            old_value_len: old.length,
            value_len: edit.length,
            edit: &|value| edit.write(value),
        };
        self.locked.batch.parts.begin(old.dot(), edit);
        self.locked.install(&write, splice);
        self.locked.batch.parts.end();
    }

    /// A key's only version, if that is a long live string. `None` under the policy `siblings`, which always uses full
    /// records.
    pub fn outline(&mut self) -> Option<Outline> {
        let place = self.locked.locks.place(self.key);
        let record = self.locked.record_bytes_at(place, self.key);
        let outline = Outline::of(record.filter(|it| is_worth_patching(it.len()))?)?;
        let expiry = outline.hollow.version.expiry;
        let is_live = expiry.is_none_or(|at| self.locked.now < at);
        let policy = self.locked.keyspace.policies.load().of(self.key);
        (is_live && policy.conflict != Conflict::Siblings).then_some(outline)
    }

    /// Like [`Self::outline`], with a reference to the value. While that exists, an edit must copy the value.
    pub fn share(&mut self) -> Option<(Outline, Bytes)> {
        let outline = self.outline()?;
        let place = self.locked.locks.place(self.key);
        let space = self.locked.space_mut(place.partition);
        // Sharing does not make the entry dirty, hence `false`. The value is the last part of the record.
        let record = space.table.get_mut(place.token, self.key, false)?.share();
        let value = record.slice(record.len() - outline.length..);
        Some((outline, value))
    }

    /// Applies a translated patch in place. `None`: it needs the general merge.
    fn merge_in_place(&mut self, place: Place, patch: &Patch<'_>) -> Option<()> {
        let found = self.locked.entry_at(place, self.key)?;
        let old = Outline::of(found.record())?;
        let author = Author::of(Some(found));
        let new = old.after(patch)?;
        let stays_simple = old.hollow.is_simple() && new.hollow.is_simple();
        // A version below a FLUSHDB marker or the floor may be deleted although no history says so. Between two simple
        // records of one actor the floor does not matter: the later one supersedes the earlier.
        let needs_general_merge = |dot| {
            self.locked.watermarks().is_flushed_dot(dot)
                || !stays_simple && self.locked.locks.floor_covers(place, dot)
        };
        if needs_general_merge(patch.changed) || needs_general_merge(patch.made) {
            return None;
        }
        // A peer that knows a later write of this node than the node itself may reveal that it was rolled back.
        let me = self.locked.keyspace.actor();
        let [ours, theirs] = [&old, &new].map(|it| it.hollow.history.top(me));
        self.locked.detect_rollback(place, ours, theirs);
        self.splice(place, &old, new.hollow, &patch.edit(), author);
        Some(())
    }
}
