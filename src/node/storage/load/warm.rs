//! Fills the cache from disk after a start.
//!
//! Warming: after a start a table with room is filled from the tree, so that "not in the table" comes to mean "not at
//! all" again.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::partial_load::complete;
use super::point_read::install_found;
use crate::node::keyspace::partition::Partition;
use crate::node::storage::Durable;
use crate::node::storage::cells::{Found, Gathered, Makings, head_of};
use crate::record::Collection;
use crate::store::key::{parse_record_key, parse_record_value, partition_range};
use crate::store::table::entry;
use crate::store::tree::TreeError;
use crate::types::{Database, PartitionId, Token};

/// How often a partition is read anew when keys were forgotten meanwhile.
const WARM_TRIES: usize = 5;

/// Milliseconds that the end of a partition's warming waits for loads under way.
const LOADS_WAITED: usize = 1_000;

/// Records installed under one hold of a partition's lock while warming.
const WARM_BATCH: usize = 512;

impl Durable {
    /// Has as much been read into the table as there is room for?
    pub fn is_warm(&self) -> bool {
        self.warmed.load(Ordering::Acquire) || !self.keyspace.may_be_cold.load(Ordering::Acquire)
    }

    /// Reads partitions into the table while there is room. A partition that is read whole without
    /// an eviction in between is complete: the tree need not be asked about it any more.
    pub(in crate::node::storage) fn warm(&self) {
        // Whatever was read would be evicted at once.
        if self.limits.cache_bytes() == 0 {
            return;
        }
        let started = self.clock.now();
        let mut complete = 0;
        for id in self.keyspace.partition_ids() {
            // Keys forgotten meanwhile void a pass; a table that is full ends the warming.
            let warmed = (0..WARM_TRIES).any(|_| self.over_bound() || self.warm_one(id));
            if !warmed || self.over_bound() || self.stopping.load(Ordering::Acquire) {
                return;
            }
            complete += 1;
        }
        self.keyspace.may_be_cold.store(false, Ordering::Release);
        // An eviction between the last partition and the line above would be overlooked.
        if self
            .keyspace
            .partition_ids()
            .any(|id| !self.keyspace.lock(id).complete)
        {
            self.keyspace.may_be_cold.store(true, Ordering::Release);
        }
        let millis = self.clock.now().duration_since(started).as_millis() as u64;
        tracing::info!(
            partitions = complete,
            millis,
            "cache warm-up finished; all data is in memory"
        );
    }

    pub(in crate::node::storage) fn warm_one(&self, id: PartitionId) -> bool {
        let evictions = {
            let partition = self.keyspace.lock(id);
            if partition.complete {
                return true;
            }
            partition.evictions
        };
        let (from, to) = partition_range(id);
        let actors = self.keyspace.actors.lock().clone();
        let makings = Makings {
            element_key: self.keyspace.element_key(),
            actors: &actors,
        };
        let mut batch = Batch::default();
        let (mut went_well, mut read) = (true, Ok(()));
        let visited = self.tree.visit(&from, Some(&to), &mut |name, value| {
            read = batch.take(name, value, makings);
            if batch.keys.len() >= WARM_BATCH {
                went_well = self.install_warm(id, evictions, &mut batch);
            }
            if went_well && read.is_ok() && !self.stopping.load(Ordering::Relaxed) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        if let Err(error) = visited.and(read) {
            tracing::error!(%error, "failed to load a partition into the cache");
            self.keyspace
                .sums
                .unreadable
                .fetch_add(1, Ordering::Relaxed);
            return false;
        }
        batch.end();
        if !went_well || !self.install_warm(id, evictions, &mut batch) {
            return false;
        }
        // What a placeholder stands for is not in the table yet; such reads are short.
        for _ in 0..LOADS_WAITED {
            let mut partition = self.keyspace.lock(id);
            let whole = partition.evictions == evictions && !self.stopping.load(Ordering::Relaxed);
            if !whole || !is_loading(&partition) {
                // What was loaded meanwhile may have come in part.
                partition.complete = whole && !has_partial(&partition);
                return partition.complete;
            }
            drop(partition);
            std::thread::sleep(Duration::from_millis(1));
        }
        false
    }

    /// Installs what the table does not have. The tree was opened before: with no eviction since,
    /// what the table lacks cannot have been written meanwhile.
    fn install_warm(&self, id: PartitionId, evictions: u64, batch: &mut Batch) -> bool {
        let mut partition = self.keyspace.lock(id);
        if self.over_bound() || partition.evictions != evictions {
            return false;
        }
        for (database, token, key, found) in batch.keys.drain(..) {
            let space = partition.space_mut(database);
            let at = (database, token);
            if space.table.get(token, &key).is_none() {
                install_found(&self.keyspace, space, at, &key, Some(found));
            } else if let Found::Collection(whole) = found {
                complete(&self.keyspace, space, at, (&key, None), whole);
            }
        }
        true
    }
}

/// Keys read from the tree, to be installed together.
#[derive(Default)]
struct Batch {
    keys: Vec<(Database, Token, Vec<u8>, Found)>,
    /// A collection of which cells may still come.
    open: Option<Open>,
}

struct Open {
    name: Vec<u8>,
    place: (Database, Token, Vec<u8>),
    gathered: Gathered,
}

impl Batch {
    fn take(&mut self, name: &[u8], value: &[u8], makings: Makings<'_>) -> Result<(), TreeError> {
        if let Some(open) = &mut self.open
            && let Some(rest) = name.strip_prefix(open.name.as_slice())
        {
            return open.gathered.take(rest, value, makings);
        }
        self.end();
        let Some(parsed) = parse_record_key(name).filter(|parsed| parsed.rest.is_empty()) else {
            return Ok(()); // A cell of a former life.
        };
        let Some((key, bytes)) = parse_record_value(parsed.name, value) else {
            return Ok(());
        };
        let (database, token, key) = (parsed.database, parsed.token, key.to_vec());
        if let Some(head) = head_of(bytes)? {
            self.open = Some(Open {
                name: name.to_vec(),
                place: (database, token, key),
                gathered: Gathered::new(head, makings),
            });
        } else {
            let found = Found::Record(bytes.to_vec());
            self.keys.push((database, token, key, found));
        }
        Ok(())
    }

    fn end(&mut self) {
        if let Some(open) = self.open.take() {
            let (database, token, key) = open.place;
            let found = Found::Collection(open.gathered.finish());
            self.keys.push((database, token, key, found));
        }
    }
}

fn has_partial(partition: &Partition) -> bool {
    let mut spaces = partition.spaces();
    spaces.any(|(_, space)| space.collections.iter().any(Collection::is_partial))
}

fn is_loading(partition: &Partition) -> bool {
    let mut all = partition.spaces().flat_map(|(_, space)| space.table.iter());
    all.any(|slot| slot.entry.is(entry::LOADING))
}
