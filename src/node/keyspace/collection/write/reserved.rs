//! Writes that use or supersede the dots that an intent has reserved (`node/transaction/reserved.rs`).

use std::ops::Range;

use super::Change;
use crate::record::Kind;
use crate::types::Hlc;
use crate::version::Mint;

impl Change<'_, '_> {
    /// Assigns these timestamps to the next dots, if a second apply can replace all that this write adds. It would not
    /// replace the state of a stream, or a TTL that is extended to the new elements.
    pub(in crate::node) fn use_reserved(&mut self, times: Range<u64>) {
        let top = self.collection().clock().top(self.locked.keyspace.actor());
        if top < Some(Hlc(times.start))
            && self.kind != Kind::Stream
            && !self.collection().has_deadline()
        {
            self.reserved = times;
        }
    }

    /// Adds a reserved range to the key's history, unless this write is empty or the history reaches that far already.
    /// A copy that has a version in the range does, because the first apply calls this too.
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
