//! Reads a consistent snapshot of a partition.
//!
//! Under the partition's lock, the unflushed records are copied and a snapshot of the LSM tree is opened. Together they
//! hold the partition's state between two writes. Commands wait only for the copy, usually a fraction of a millisecond.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;

use super::{Page, portable};
use crate::node::Node;
use crate::node::keyspace::Keyspace;
use crate::node::keyspace::partition::Known;
use crate::node::storage::{DecodeContext, Gathered};
use crate::record::collection::stored::Head;
use crate::record::{self, Collection};
use crate::store::key::{append_record_key, parse_record_key, parse_record_value, partition_range};
use crate::store::log::append_saved;
use crate::store::table::{Entry, entry};
use crate::store::tree::{Pair, Pairs};
use crate::types::{Database, PartitionId};
use crate::version::{ActorTable, Floor, History};

/// A page ends with the record that reaches this size.
const PAGE_BYTES: usize = 1 << 20;

/// A key with its record, encoded.
struct Held {
    database: Database,
    key: Bytes,
    bytes: Bytes,
}

/// The unread part of a snapshot.
pub(super) struct Reading {
    /// Copied from memory.
    hot: std::vec::IntoIter<Held>,
    /// Tree keys to skip, because the memtable has replaced or deleted them.
    hidden: BTreeSet<Vec<u8>>,
    /// Partly loaded collections, by tree key. Their cells are newer than the tree's.
    parts: BTreeMap<Vec<u8>, Collection>,
    tree: Option<Peekable<Pairs>>,
    actors: ActorTable,
    flushed: Arc<Vec<Floor>>,
    /// As [`Page::floor`].
    floor: Vec<u8>,
}

impl std::fmt::Debug for Reading {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reading").finish_non_exhaustive()
    }
}

impl Reading {
    pub(super) fn of_partition(node: &Node, id: PartitionId) -> Self {
        let keyspace = &node.keyspace;
        let partition = keyspace.lock(id);
        // The tree's records of a released partition are stale.
        let durable = node
            .durable
            .as_ref()
            .filter(|_| partition.given_up.is_none());
        let is_in_tree = durable.map(|durable| durable.has());
        let (mut hot, mut hidden) = (Vec::new(), BTreeSet::new());
        let mut parts = BTreeMap::new();
        for (database, space) in partition.spaces() {
            for slot in space.table.iter() {
                let found = &slot.entry;
                if found.is(entry::LOADING) || is_in_tree.as_ref().is_some_and(|is| is(found)) {
                    continue;
                }
                if let Some(durable) = durable {
                    let (mut name, place) = (Vec::new(), (id, database, slot.token));
                    append_record_key(&mut name, place, found.key(), durable.name_key());
                    if let Known::Partly(part) = partition.look(database, slot.token, found.key()) {
                        parts.insert(name, part.clone());
                        continue;
                    }
                    hidden.insert(name);
                }
                if !found.is(entry::ABSENT) {
                    let collection = space.collections.of(found.record(), keyspace.element_key());
                    let bytes =
                        collection.map_or_else(|| bytes_of(found), |it| encoded(&it.record()));
                    hot.push(Held {
                        database,
                        key: Bytes::copy_from_slice(found.key()),
                        bytes,
                    });
                }
            }
        }
        let (from, to) = partition_range(id);
        let tree = durable.map(|durable| durable.tree().pairs(&from, &to).peekable());
        let actors = keyspace.actors.lock().clone();
        let mut known = History::default();
        known.join_floor(&partition.floor);
        Self {
            hot: hot.into_iter(),
            hidden,
            parts,
            tree,
            floor: portable::encode_past(known, &actors).unwrap_or_default(),
            actors,
            flushed: keyspace.flushed.load_full(),
        }
    }

    /// A snapshot of the hints, which may hold the only reachable copy of an acknowledged write.
    pub(super) fn of_hints(node: &Node) -> Self {
        let keyspace = &node.keyspace;
        let hints = keyspace.handoff.records().into_iter();
        let hot = hints.map(|(database, key, bytes)| Held {
            database,
            key,
            bytes,
        });
        Self {
            hot: hot.collect::<Vec<_>>().into_iter(),
            hidden: BTreeSet::new(),
            parts: BTreeMap::new(),
            tree: None,
            actors: keyspace.actors.lock().clone(),
            flushed: keyspace.flushed.load_full(),
            floor: Vec::new(),
        }
    }

    /// Reads the next page. The error is the client's reply.
    pub(super) fn page(&mut self, keyspace: &Keyspace) -> Result<Page, String> {
        let mut saved = Vec::new();
        let mut page = Page {
            floor: self.floor.clone(),
            ..Page::default()
        };
        while page.entries.len() < PAGE_BYTES {
            let next = match self.hot.next() {
                Some(next) => Some(next),
                None => self.cold(keyspace)?,
            };
            let Some(next) = next else {
                return Ok(page);
            };
            // An unresolved transaction was never acknowledged, and means nothing to another cluster.
            if next.database == Database::INTERNAL {
                continue;
            }
            let Some(record) = self.unflushed(next.database, next.bytes) else {
                continue;
            };
            saved.clear();
            portable::encode(&record, &self.actors, &mut saved)
                .ok_or("ERR a record cannot be decoded: see `dynamo check`")?;
            append_saved(&mut page.entries, next.database, &next.key, &saved);
            page.count += 1;
        }
        page.more = true;
        Ok(page)
    }

    /// The next record that only the tree has.
    fn cold(&mut self, keyspace: &Keyspace) -> Result<Option<Held>, String> {
        let Some(tree) = &mut self.tree else {
            return Ok(None);
        };
        for pair in tree.by_ref() {
            let (name, value) = pair.map_err(|error| format!("ERR {error}"))?;
            let Some(parsed) = parse_record_key(&name) else {
                continue;
            };
            // Skip keys that were copied from memory, and cells that have no current header.
            if !parsed.rest.is_empty() || self.hidden.contains(&name) {
                continue;
            }
            let Some((key, bytes)) = parse_record_value(parsed.name, &value) else {
                continue;
            };
            let (database, key) = (parsed.database, Bytes::copy_from_slice(key));
            let bytes = if Head::is(bytes) {
                let head = Head::decode(bytes).map_err(|error| format!("ERR {error}"))?;
                let decoding = DecodeContext {
                    element_key: keyspace.element_key(),
                    actors: &self.actors,
                };
                let mut gathered = Gathered::new(head, decoding);
                let is_cell = |pair: &Result<Pair, _>| {
                    let pair = pair.as_ref();
                    pair.is_ok_and(|(cell, _)| cell.starts_with(&name))
                };
                while let Some(Ok((cell, value))) = tree.next_if(is_cell) {
                    let rest = cell.get(name.len()..).unwrap_or_default();
                    let taken = gathered.take(rest, &value, decoding);
                    taken.map_err(|error| format!("ERR {error}"))?;
                }
                let whole = gathered.finish();
                let record = match self.parts.remove(&name) {
                    Some(mut part) => {
                        part.complete(*whole, &self.actors);
                        part.record()
                    }
                    None => whole.record(),
                };
                encoded(&record)
            } else {
                Bytes::copy_from_slice(bytes)
            };
            return Ok(Some(Held {
                database,
                key,
                bytes,
            }));
        }
        Ok(None)
    }

    /// Applies the snapshot's FLUSHDB marker to a record.
    fn unflushed(&self, database: Database, bytes: Bytes) -> Option<Bytes> {
        let marker = self.flushed.get(usize::from(database.0));
        let Some(marker) = marker.filter(|marker| !marker.is_empty()) else {
            return Some(bytes);
        };
        let Ok(record) = record::decode(&bytes) else {
            // The caller reports it.
            return Some(bytes);
        };
        if !record.dots().any(|dot| marker.covers(dot)) {
            return Some(bytes);
        }
        let left = record.unflushed(marker)?;
        (left.dots().next().is_some()).then(|| encoded(&left))
    }
}

fn encoded(record: &record::Record) -> Bytes {
    let mut out = Vec::new();
    record::encode(record, &mut out);
    Bytes::from(out)
}

/// The encoded record of a plain entry.
fn bytes_of(found: &Entry) -> Bytes {
    let shared = found.shared().cloned();
    shared.unwrap_or_else(|| Bytes::copy_from_slice(found.record()))
}
