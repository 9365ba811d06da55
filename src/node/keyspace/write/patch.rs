//! Partial writes of long strings: SETBIT, SETRANGE, APPEND and BITFIELD.
//!
//! Only the changed range (a [`Patch`]) is logged and replicated, if the receiver is sure to have the base version.
//! That holds if the same worker staged it: a worker's log entries are ordered, and so are its messages within one
//! view. An owner that lacks the base anyway refuses the patch, and later gets the full record as a missed write.

use std::ops::Range;
use std::sync::atomic::Ordering;

use smallvec::SmallVec;

use super::Deadline;
use crate::node::keyspace::locked::{Locked, Refusal};
use crate::node::keyspace::merge::{Absorbed, Incoming, NotAbsorbed, translate};
use crate::node::keyspace::policy::Conflict;
use crate::record::{self, Patch, Peek, Simple};
use crate::store::table::{Edit, entry};
use crate::types::{Database, PartitionId, Token};
use crate::version::Dot;

/// For shorter strings, a patch with its overhead saves nothing.
pub(in crate::node) const LONG_BYTES: usize = 2_048;

/// The most long strings that a worker tracks.
const KNOWN_MAX: usize = 64;

/// Where a key lives.
type Named = (PartitionId, Database, Token);

/// A version that this worker has staged.
#[derive(Clone, Copy, Debug)]
struct StagedVersion {
    of: Named,
    version: Dot,
    /// The number of the routing table under which it was sent to the other owners, if it was sent.
    sent: Option<u64>,
}

/// The long strings that a worker has staged recently, and the range that the current write changes.
#[derive(Debug, Default)]
pub struct Parts {
    known: SmallVec<[StagedVersion; 2]>,
    /// The index in `known` for the next new string. It wraps around, so the oldest is replaced.
    next: usize,
    /// The base version of the current write, and the byte range that it changes.
    changed: Option<(Dot, Range<usize>)>,
    /// The keyspace's reset count at the last check.
    resets: u64,
}

/// A patch that can replace the full record in the log.
pub(in crate::node) struct Patched {
    pub(in crate::node) bytes: Vec<u8>,
    /// It can be sent to the other owners too.
    pub(in crate::node) is_sent: bool,
}

impl Parts {
    /// Tracks a long record that is being staged, and sent under routing table `sent`. Returns a patch if this worker
    /// also staged its base version.
    pub(in crate::node) fn note(
        &mut self,
        of: Named,
        record: &[u8],
        sent: Option<u64>,
    ) -> Option<Patched> {
        let version = record::plain(record).ok()??.version.dot;
        let now = StagedVersion { of, version, sent };
        let Some(known) = self.known.iter_mut().find(|known| known.of == of) else {
            match self.known.get_mut(self.next) {
                Some(oldest) => *oldest = now,
                None => self.known.push(now),
            }
            self.next = (self.next + 1) % KNOWN_MAX;
            return None;
        };
        let before = std::mem::replace(known, now);
        let (changed, part) = self.changed.take()?;
        if before.version != changed {
            return None;
        }
        let mut bytes = Vec::new();
        Patch::of(record, changed, &part)?.encode(&mut bytes);
        Some(Patched {
            bytes,
            is_sent: sent.is_some() && before.sent == sent,
        })
    }

    /// Sets the base version and range of the next write. After a reset, all tracked versions are dropped, because
    /// replay may no longer find them.
    fn begin(&mut self, changed: (Dot, Range<usize>), resets: u64) {
        if self.resets != resets {
            self.forget();
        }
        (self.changed, self.resets) = (Some(changed), resets);
    }

    /// Drops all tracked versions. An owner that has refused an operation may lack them.
    pub fn forget(&mut self) {
        self.known.clear();
        self.next = 0;
    }
}

impl Locked<'_> {
    /// Overwrites part of a string, and extends it with zeroes if necessary.
    pub fn put_part(&mut self, key: &[u8], at: usize, part: &[u8]) -> Result<(), Refusal> {
        if self.edit(key, at, part)? {
            return Ok(());
        }
        let shown = self.get(key)?;
        let mut value = shown.map_or_else(Vec::new, |shown| shown.value.to_vec());
        let range = at..at + part.len();
        value.resize(value.len().max(range.end), 0);
        if let Some(place) = value.get_mut(range.clone()) {
            place.copy_from_slice(part);
        }
        self.set_part(key, &value, range)
    }

    /// Sets a value that differs from the previous one only in `part` and in its length. Keeps the TTL.
    pub fn set_part(
        &mut self,
        key: &[u8],
        value: &[u8],
        part: Range<usize>,
    ) -> Result<(), Refusal> {
        self.with_part(key, value.len(), part, |locked| {
            locked.set(key, value, Deadline::Keep)
        })
    }

    /// Runs `write`, which changes only `part` of a string of this length, so that it can be staged as a patch.
    pub(super) fn with_part<T>(
        &mut self,
        key: &[u8],
        length: usize,
        part: Range<usize>,
        write: impl FnOnce(&mut Self) -> T,
    ) -> T {
        if length >= LONG_BYTES
            && part.len() < length / 2
            && let Some(version) = self.only_version(key)
        {
            self.begin_part((version, part));
        }
        let done = write(self);
        self.stage.parts.changed = None;
        done
    }

    /// Overwrites or extends the value in place. Returns false, and changes nothing, if it must be copied.
    fn edit(&mut self, key: &[u8], at: usize, part: &[u8]) -> Result<bool, Refusal> {
        let place = self.place(key);
        let here = self.record_bytes_at(place, key);
        if here.is_none_or(|record| record.len() < LONG_BYTES) {
            return Ok(false);
        }
        let Some(changed) = self.only_version(key) else {
            return Ok(false);
        };
        if !self.fits_simple_record(place, key)? {
            return Ok(false);
        }
        let Some(Peek::Simple(old)) = self
            .record_bytes_at(place, key)
            .map(record::peek)
            .transpose()?
        else {
            return Ok(false);
        };
        let length = old.value.map_or(0, <[u8]>::len);
        if old.stamp != old.dot.hlc {
            return Ok(false);
        }
        let expiry = old.expiry;
        let hlc = self.tick();
        let new = Simple {
            dot: Dot::new(self.keyspace.actor(), hlc),
            stamp: hlc,
            expiry,
            value: Some(&[]),
            counted: None,
        };
        let mut head = Vec::new();
        record::encode_simple(&new, &mut head);
        let edit = Edit {
            at: head.len() + at,
            len: head.len() + length.max(at + part.len()),
            head: head.into(),
            bytes: part.into(),
        };
        self.begin_part((changed, at..at + part.len()));
        if let Some(draft) = &mut self.stage.draft {
            draft.replaced(self.database, key);
        }
        self.put_edited(place, key, &new, true, edit);
        self.stage.parts.changed = None;
        Ok(true)
    }

    fn begin_part(&mut self, changed: (Dot, Range<usize>)) {
        let resets = self.keyspace.resets.load(Ordering::Acquire);
        self.stage.parts.begin(changed, resets);
    }

    /// The dot of a key's only live version. `None` under the policy `siblings`, which always uses full records.
    fn only_version(&mut self, key: &[u8]) -> Option<Dot> {
        if self.keyspace.policies.load().of(key).conflict == Conflict::Siblings {
            return None;
        }
        let place = self.place(key);
        let version = record::plain(self.record_bytes_at(place, key)?)
            .ok()??
            .version;
        let is_there = version.value.is_some() && version.expiry.is_none_or(|at| self.now < at);
        is_there.then_some(version.dot)
    }

    /// Merges a patch from another node.
    pub fn absorb_patch(&mut self, incoming: &Incoming<'_>) -> Result<Absorbed, NotAbsorbed> {
        let Incoming { place, key, .. } = *incoming;
        let patch = Patch::decode(incoming.record)?;
        if self.first_cold(std::iter::once(key)).is_some() {
            return Ok(Absorbed::Cold);
        }
        let ours = |dot: Dot| {
            let actor = translate(dot.actor, incoming.actors);
            actor.map(|actor| Dot::new(actor, dot.hlc))
        };
        let (changed, made) = (ours(patch.changed)?, ours(patch.made)?);
        if self.edit_from(incoming, &patch, (changed, made))? {
            return Ok(Absorbed::Changed { hidden: false });
        }
        let here = self.record_bytes_at(place, key).map(record::plain);
        let here = here.transpose()?.flatten();
        let whole = match &here {
            Some(here) if here.version.dot == changed => here.version.value,
            Some(here) if here.history.covers(made) => return Ok(Absorbed::Known),
            _ => None,
        };
        let Some(whole) = whole.map(|value| patch.apply(value)) else {
            return Err(NotAbsorbed::Unfounded);
        };
        self.begin_part((changed, patch.part()));
        let absorbed = self.absorb(&Incoming {
            record: &whole,
            ..*incoming
        });
        self.stage.parts.changed = None;
        absorbed
    }

    /// Applies a received patch in place, if one actor has written the key's whole history. Otherwise returns false.
    fn edit_from(
        &mut self,
        incoming: &Incoming<'_>,
        patch: &Patch<'_>,
        (changed, made): (Dot, Dot),
    ) -> Result<bool, NotAbsorbed> {
        let Incoming { place, key, .. } = *incoming;
        let space = self.partition(place.partition).space(self.database);
        let Some(found) = space.and_then(|space| space.table.get(place.token, key)) else {
            return Ok(false);
        };
        let is_other = made.actor != self.keyspace.actor() && !self.is_flushed_dot(made);
        let edited = edit_of(patch, found.record(), (changed, made));
        let Some((new, edit)) = edited.filter(|_| is_other) else {
            return Ok(false);
        };
        let mine = found.is(entry::MINE);
        self.begin_part((changed, patch.part()));
        self.put_edited(place, key, &new, mine, edit);
        self.stage.parts.changed = None;
        Ok(true)
    }
}

/// The in-place edit for a patch, if one actor has written the record's whole history and the patch.
pub(in crate::node) fn edit_of<'p>(
    patch: &Patch<'p>,
    record: &[u8],
    (changed, made): (Dot, Dot),
) -> Option<(Simple<'p>, Edit)> {
    let Ok(Peek::Simple(old)) = record::peek(record) else {
        return None;
    };
    let length = old.value?.len();
    let new = Simple {
        dot: made,
        ..patch.simple()?
    };
    let mut head = Vec::new();
    record::encode_simple(&new, &mut head);
    let is_all = old.dot == changed
        && changed.actor == made.actor
        && old.counted.is_none()
        && length <= patch.value_len()
        && record.len() == head.len() + length;
    is_all.then(|| {
        let edit = Edit {
            at: head.len() + patch.part().start,
            len: head.len() + patch.value_len(),
            head: head.into(),
            bytes: patch.bytes().into(),
        };
        (new, edit)
    })
}
