//! Reads a collection of a backup snapshot in pieces: first the elements in memory, then those that only the LSM tree
//! has.
//!
//! A *piece* is a record with some of the cells. Only the last piece has the history, so a reader must join all of them
//! ([`saved_key`](super::saved_key)) before it merges the key.
//!
//! A *cell* is one element with its versions. *Singleton* cells, such as the TTL, exist at most once in a key. In the
//! LSM tree, a collection's header (`Head`) is followed by its cells. A partition's *floor* covers the writes that this
//! replica has seen, and a FLUSHDB *marker* covers those that were flushed.

use std::iter::Peekable;

use bytes::Bytes;

use super::frozen::UNDECODABLE;
use crate::record::collection::ElementKey;
use crate::record::collection::stored::{Head, decode_versions};
use crate::record::{Cell, Collection, Kind, Record};
use crate::store::key::{parse_cell_name, parse_record_key, parse_record_value};
use crate::store::tree::{Pair, Pairs, TreeError};
use crate::version::{Floor, History, Interval};

/// The unread part of a collection.
pub(super) struct Elements {
    collection: Collection,
    /// The types whose elements in memory are still unread. `rank` is the next element of the last type in the list.
    kinds: Vec<Kind>,
    rank: usize,
    /// The number of elements that the tree has yet to supply.
    stored: u64,
    /// The key's history, which grows to cover each dot that is read. The last piece takes it.
    history: History,
}

/// An upper bound on the encoded size of a cell.
pub(super) fn cell_bytes(cell: &Cell) -> usize {
    // A version gets this much for its metadata, and as much again for each entry of a counter's `seen` list.
    const VERSION_BYTES: usize = 64;
    let versions = cell.versions.iter();
    let versions = versions.map(|it| {
        VERSION_BYTES * (1 + it.counts.annotations.len()) + it.value.as_ref().map_or(0, Bytes::len)
    });
    cell.element.len() + versions.sum::<usize>()
}

impl Elements {
    /// Starts on a collection from the memtable, which may be loaded only in part.
    pub(super) fn in_memory(collection: Collection) -> Self {
        Self {
            kinds: collection.kinds().collect(),
            rank: 0,
            // `cell_count` counts only the loaded elements.
            stored: (collection.len() - collection.loaded().cell_count()) as u64,
            history: collection.clock().clone(),
            collection,
        }
    }

    /// Starts on a collection of which only the header has been read from the tree.
    pub(super) fn stored(head: Head, key: ElementKey) -> Self {
        // A small collection is packed into its header, and has no cells in the LSM tree.
        let counts = head.counts.iter().filter(|_| head.has_cells());
        let stored = counts.map(|(_, count)| *count).sum();
        Self {
            stored,
            ..Self::in_memory(head.into_collection(key))
        }
    }

    /// Reads a piece, and returns whether it is the last. The last piece has the history and the singleton cells.
    /// Versions that the FLUSHDB `marker` covers are left out.
    pub(super) fn read(
        &mut self,
        tree: &mut Peekable<Pairs>,
        floor: &Floor,
        marker: &Floor,
        piece_bytes: usize,
    ) -> Result<(Record, bool), String> {
        let (mut cells, mut bytes, mut is_last) = (Vec::new(), 0, false);
        while bytes < piece_bytes && !is_last {
            let next = match self.next_in_memory() {
                None => self.next_stored(tree)?,
                found => found,
            };
            is_last = next.is_none();
            bytes += next.as_ref().map_or(0, cell_bytes);
            cells.extend(next);
        }
        if is_last {
            // Fewer cells than the header counts mean damage, except after a FLUSHDB. The GC scan removes the elements
            // that it has deleted, without updating that count.
            if self.stored > 0 && marker.is_empty() {
                return Err(
                    "collection elements are missing from the LSM tree; see `dynamo check`"
                        .to_owned(),
                );
            }
            cells.extend_from_slice(self.collection.single());
        }
        for cell in &mut cells {
            cell.versions.retain(|version| !marker.covers(version.dot));
            // A backup has no floor, so the history must cover every live dot.
            for dot in cell.versions.iter().map(|version| version.dot) {
                if !self.history.covers(dot) && floor.covers(dot) {
                    self.history.insert(dot.actor, Interval::up_to(dot.hlc));
                }
            }
        }
        let history = if is_last {
            // A long history may omit actors that the floor covers, so add them again.
            self.history.untrim(floor);
            std::mem::take(&mut self.history)
        } else {
            History::default()
        };
        Ok((Record::from_parts(history, cells), is_last))
    }

    /// The next loaded element. Concurrent writes can leave elements of several types in one key.
    fn next_in_memory(&mut self) -> Option<Cell> {
        loop {
            let kind = *self.kinds.last()?;
            if let Some(element) = self.collection.element_at(kind, self.rank) {
                self.rank += 1;
                return Some(Cell {
                    kind,
                    element: Bytes::copy_from_slice(&element.name()),
                    versions: element.versions(),
                });
            }
            self.kinds.pop();
            self.rank = 0;
        }
    }

    /// The next cell of this collection in `tree`. It never moves past the next key's record.
    fn next_stored(&mut self, tree: &mut Peekable<Pairs>) -> Result<Option<Cell>, String> {
        // A cell's name is its key's name followed by a `rest`. So an entry without one begins the next key.
        let is_next_key = |pair: &Result<Pair, TreeError>| {
            pair.as_ref()
                .is_ok_and(|(name, _)| parse_record_key(name).is_some_and(|it| it.rest.is_empty()))
        };
        while self.stored > 0
            && let Some(pair) = tree.next_if(|pair| !is_next_key(pair))
        {
            let (name, value) = pair.map_err(|error| error.to_string())?;
            let cell = parse_record_key(&name).and_then(|it| parse_cell_name(it.rest));
            // Index entries are no cells, and another generation is left over from an earlier value of the key.
            let Some(cell) = cell.filter(|it| it.generation == self.collection.generation()) else {
                continue;
            };
            let kind = Kind::from_code(cell.kind).ok_or(UNDECODABLE)?;
            let (element, versions) = parse_record_value(cell.name, &value).ok_or(UNDECODABLE)?;
            // Memory has the newer state of this element, and has been read already.
            if self.collection.is_partial() && self.collection.loaded().knows(kind, element) {
                continue;
            }
            self.stored -= 1;
            return Ok(Some(Cell {
                kind,
                element: Bytes::copy_from_slice(element),
                versions: decode_versions(versions).map_err(|_| UNDECODABLE)?,
            }));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{ActorIndex, Hlc};

    /// Otherwise an older backup that is restored beside it would bring removed elements back.
    #[test]
    fn a_backup_has_the_history_that_trimming_has_dropped() {
        let floor: Floor = (0..100).map(|actor| (ActorIndex(actor), Hlc(9))).collect();
        for (writers, saved) in [(3, 3), (50, 100)] {
            let clock: History = (0..writers)
                .map(|actor| (ActorIndex(actor), Interval::up_to(Hlc(9))))
                .collect();
            let mut collection = Collection::new(clock, 1, [1; 16]);
            collection.trim_clock(&[&floor]);
            let tree: Pairs = Box::new(std::iter::empty());
            let read = Elements::in_memory(collection).read(
                &mut tree.peekable(),
                &floor,
                Floor::NONE,
                usize::MAX,
            );
            assert_eq!(read.unwrap().0.history().len(), saved);
        }
    }
}
