//! Changes the expiry time of the collection that is being written.
//!
//! The expiry time (*deadline*) is a cell of its own, with versions like any element. It also lists the writes that it
//! covers. A concurrent write that has not seen the TTL is not covered, so its elements *survive* the expiry. A write
//! that has seen it *joins* the deadline, which then covers that write too.
//!
//! A *leftover* is the deadline of a deleted collection whose key was created again. The key shows no TTL then, and a
//! write *leaves* that deadline instead. `record/collection/expiry/deadline.rs` has the rules.
//!
//! Each change of the deadline does two things for the write's delta: it adds the replaced dots to `history`, and lists
//! the cell in `single`.

use bytes::Bytes;

use super::Change;
use crate::engine::keyspace::locked::Refusal;
use crate::record::Kind;
use crate::store::table::Entry;
use crate::types::WallMs;
use crate::types::injected::{Bug, inject};

impl Change<'_, '_> {
    /// EXPIRE and PERSIST of the whole collection.
    pub fn set_deadline(&mut self, expiry: Option<WallMs>) {
        let seen = self.covered_history();
        let mint = self.mint();
        let (collection, history) = self.parts();
        collection
            .ttl_mut()
            .put(expiry, seen, mint, |dot| history.insert_dot(dot));
        if let Some(stamp) = self.locked.backdated {
            // The write must rank at an earlier time than its dot's. The deadline's cell has an empty name.
            self.parts().0.backdate(Kind::Deadline, b"", stamp);
        }
        self.single.push(Kind::Deadline);
    }

    /// The encoded history that a new deadline covers. Empty on a single node, where it covers everything.
    fn covered_history(&self) -> Bytes {
        let keyspace = self.locked.keyspace;
        if keyspace.floors.is_alone() {
            return Bytes::new();
        }
        let floor = self.locked.locks.floor_at(self.place.partition);
        let actors = keyspace.actors.read();
        self.collection()
            .ttl()
            .encode_covered(keyspace.actor(), &floor, &actors)
    }

    /// Updates the deadline at the end of a write. An emptied collection loses it, and a new one gets its policy's TTL.
    pub(super) fn settle_deadline(&mut self) {
        let Some(collection) = &mut self.collection else {
            return;
        };
        let is_emptied = collection.is_plain();
        if is_emptied {
            // The deadline goes. In a cache, a mark replaces it: a full disk may drop the tombstone only if the key had
            // a TTL (`eviction/marks.rs`).
            let (locked, history) = (&self.locked, &mut self.history);
            let needs_mark = locked.marks_removals_of(self.key)
                && locked.keyspace.has_own_deadline(collection)
                && !self.has_leftover;
            if needs_mark {
                let mint = self.mint();
                let (collection, history) = self.parts();
                collection.mark_volatile(mint, |dot| history.insert_dot(dot));
                self.single.push(Kind::Deadline);
            } else if collection.ttl_mut().take(|dot| history.insert_dot(dot)) {
                self.single.push(Kind::Deadline);
            }
        } else if self.begun
            && self.touched
            && !collection.ttl().has_cell()
            && let Some(at) = self.locked.policy_expiry(self.key)
        {
            // This write has created the collection, and has named no TTL.
            self.set_deadline(Some(at));
        } else if collection.ttl().has_cell() && !self.single.contains(&Kind::Deadline) {
            // The collection has a deadline that this write has not set.
            self.renew_deadline();
        }
    }

    /// Joins the existing deadline, so that this write's elements expire with it. Leaves it instead if it is a
    /// leftover.
    fn renew_deadline(&mut self) {
        let keyspace = self.locked.keyspace;
        let collection = self.collection();
        let me = keyspace.actor();
        // A write that only removes elements has no dot yet.
        let adds = self.first.is_some();
        let expiry = collection.deadline(|| keyspace.actors.read().clone());
        if expiry.is_none() {
            // The winning version is a PERSIST. The TTLs that lost to it must not apply to the new elements later.
            let (collection, history) = self.parts();
            if adds
                && collection
                    .ttl_mut()
                    .drop_outranked(|dot| history.insert_dot(dot))
            {
                self.single.push(Kind::Deadline);
            }
            return;
        }
        // A concurrent DEL would remove the deadline but not this write, so the write carries the deadline again.
        let may_race_with_delete = !keyspace.floors.is_alone();
        inject!(Bug::SurvivorsLoseTtl, may_race_with_delete = false);
        let leaves = self.has_leftover;
        let is_needed = if leaves {
            // An actor leaves only once.
            !collection.ttl().is_left_by(me)
        } else {
            // Only new versions need covering. On a single node, the deadline covers them already, unless it covers
            // only the writes of other actors.
            adds && (may_race_with_delete || collection.ttl().omits_writes_of(me))
        };
        if !is_needed {
            return;
        }
        let mint = self.mint();
        // The change applies from this write's first dot on.
        let from = self.first.unwrap_or(mint.dot.hlc);
        let actors = keyspace.actors.read();
        let (collection, history) = self.parts();
        let add_to_history = |dot| history.insert_dot(dot);
        if leaves {
            collection
                .ttl_mut()
                .leave(from, mint, &actors, add_to_history);
        } else {
            collection
                .ttl_mut()
                .join(from, mint, &actors, add_to_history);
        }
        self.single.push(Kind::Deadline);
    }

    /// Opens the elements that have survived the collection's expiry. Returns false if there are none.
    pub(super) fn open_survivors(&mut self) -> Result<bool, Refusal> {
        let token = self.place.token;
        let key = self.key;
        let keyspace = self.locked.keyspace;
        let left = self.locked.collection_at(self.place, key);
        match left.map_or(Ok(None), |it| {
            keyspace.shown_kind_of(key, &it, self.locked.now)
        })? {
            None => return Ok(false),
            Some(shown) if shown != self.kind => return Err(Refusal::WrongType),
            Some(_) => {}
        }
        let space = self.space();
        let record = space.table.get(token, key).map(Entry::record);
        let lent = record.and_then(|at| space.collections.lend_of(at, keyspace.element_key()));
        let (number, collection) = lent.unzip();
        (self.number, self.collection) = (number.flatten(), collection);
        Ok(self.collection.is_some())
    }
}
