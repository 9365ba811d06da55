//! Builds the delta of a collection write for the commit log and the replicas.

use smallvec::SmallVec;

use super::Change;
use crate::record::collection::delta;
use crate::record::{Collection, Kind};

/// A new collection with more elements is encoded by iterating over it, instead of looking up each name.
const FEW: usize = 64;

impl Change<'_, '_> {
    /// Encodes the changes. Empty if the delta has no consumer.
    pub(super) fn delta(&mut self, collection: &Collection) -> Vec<u8> {
        if !self.has_consumer {
            return Vec::new();
        }
        let mut bytes = Vec::with_capacity(128 + 64 * self.changed.len().min(FEW));
        if let ([name], [], Some((dot, value))) = (&*self.changed, &*self.single, &self.plain) {
            let (history, cell) = (&self.history, (self.kind, &**name));
            value.with_bytes(|value| {
                delta::encode_put(collection, history, cell, (*dot, value), &mut bytes);
            });
            return bytes;
        }
        let is_new =
            self.begun && self.adds_only && self.changed.len() == collection.count(self.kind);
        if is_new && self.changed.len() > FEW {
            self.single.sort_unstable();
            self.single.dedup();
            let (history, single) = (&self.history, &self.single);
            delta::encode_new(collection, history, self.kind, single, &mut bytes);
            return bytes;
        }
        self.changed.sort_unstable();
        self.changed.dedup();
        if self.single.is_empty() {
            let names = self.changed.iter().map(|name| (self.kind, &**name));
            delta::encode_changed(collection, &self.history, names, &mut bytes);
            return bytes;
        }
        let names = self.single.iter().map(|kind| (*kind, &[][..]));
        let mut names: SmallVec<[(Kind, &[u8]); 8]> = names.collect();
        names.extend(self.changed.iter().map(|name| (self.kind, &**name)));
        names.sort_unstable();
        names.dedup();
        delta::encode_changed(collection, &self.history, names.into_iter(), &mut bytes);
        bytes
    }
}
