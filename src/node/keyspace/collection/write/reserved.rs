//! Writes that use or supersede the dots that an intent has reserved (`node/transaction/reserved.rs`).
//!
//! The seat that first applies an intent takes its dots from the reserved range. If a later seat applies the intent
//! again, it supersedes that range.

use std::ops::Range;

use super::Change;
use crate::record::Kind;
use crate::types::Hlc;
use crate::version::Mint;

impl Change<'_, '_> {
    /// Makes the next dots use these timestamps, if a second apply of the intent can replace all that this write adds.
    /// A second apply cannot replace the state of a stream, or a TTL that was extended to the new elements.
    pub(in crate::node) fn use_reserved(&mut self, times: Range<u64>) {
        let top = self.collection().clock().top(self.locked.keyspace.actor());
        if top < Some(Hlc(times.start))
            && self.kind != Kind::Stream
            && !self.collection().has_deadline()
        {
            self.reserved = times;
        }
    }

    /// Adds a reserved range to the key's history, unless this write is empty or the history already reaches the end of
    /// the range. The first apply calls this too, so a replica that has a version from it adds nothing.
    pub(in crate::node) fn cover_reserved(&mut self, range: Mint) {
        let actor = range.dot.actor;
        self.reserved = 0..0;
        if self.touched
            && self.kind != Kind::Stream
            && self.collection().clock().top(actor) < Some(range.dot.hlc)
        {
            self.locked.reapplies(self.key, range);
            self.last = self.last.max(range.dot.hlc);
            let (collection, history) = self.parts();
            collection.cover(range);
            history.insert(actor, range.interval());
        }
    }
}
