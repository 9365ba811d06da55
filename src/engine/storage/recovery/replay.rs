//! Replays the unflushed part of the commit log into memtables.
//!
//! An entry holds a resulting state, so replay is idempotent. Two states of a key are merged as usual.
//!
//! Workers may append their groups in a different order than they changed the memtable. An entry can therefore be older
//! than the record that an earlier flush wrote to the tree. Replay loads that record first and merges the two.
//!
//! The running node merged each write under its floor, and its entries need not cover what that floor covers. So replay
//! merges under the floor that is logged so far. Every write below it is earlier in the log, or in the tree.
//!
//! `apply_entry` takes the entries in log order. Each is a whole record, a *delta* (the changed elements of a
//! collection), a *patch* (changed bytes of a long string), a piece of a large group, or metadata.
//!
//! A *floor* is the version vector up to which the node has seen all writes of a partition. A database's FLUSHDB
//! *marker* is the version vector of the writes that it has deleted. A `Space` is the memtable of one database in one
//! partition. It is *stale* if the tree may have obsolete *cells* (elements) for the sweep to delete.

mod install;
mod load;
mod lost_actors;
mod patches;
mod states;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::install::{content, flush, put, put_back};
use self::lost_actors::LostActors;
use self::states::{MergeFloors, counted_flag, is_after, merge_states};
use crate::engine::keyspace::partition::Space;
use crate::engine::keyspace::policy::Policies;
use crate::engine::repair::hints::Restored;
use crate::engine::storage::OpenError;
use crate::engine::storage::cells::DecodeContext;
use crate::engine::storage::metadata::clock_mark::ClockMark;
use crate::engine::storage::metadata::counts::Counts;
use crate::engine::storage::metadata::merkle_snapshot::SavedTrees;
use crate::engine::storage::metadata::meta;
use crate::engine::storage::metadata::watermarks::LoggedFloors;
use crate::env::rng::Sampler;
use crate::record::collection::Arrival;
use crate::record::collection::delta::Delta;
use crate::record::{self, Collection, Patch, Peek};
use crate::store::log::{Body, DeltaRef, Entries, EntryKind, EntryRef, Pieces};
use crate::store::table::{Entry, entry};
use crate::store::tree::{Tree, TreeError};
use crate::types::{Database, Hlc, KeyLocation, PartitionId};
use crate::version::{ActorTable, Floor};

/// The node's constants that a replay needs. See `DurableConfig`.
#[derive(Clone, Copy)]
pub(in crate::engine::storage) struct Constants {
    pub(super) partitions: u16,
    pub(super) name_key: [u8; 16],
    pub(super) element_key: [u8; 16],
    pub(super) alone: bool,
}

/// The state that replay builds.
pub(in crate::engine::storage) struct Replay {
    pub(in crate::engine::storage) actors: ActorTable,
    lost_actors: LostActors,
    pub(in crate::engine::storage) counts: Counts,
    /// The FLUSHDB marker of each database.
    pub(in crate::engine::storage) flushed: Vec<Floor>,
    pub(in crate::engine::storage) policies: Policies,
    /// The highest clock lease so far. No earlier run of the node has assigned a later time.
    pub(in crate::engine::storage) ceiling: Hlc,
    pub(super) clock_mark: Option<ClockMark>,
    /// The node has never had peers.
    alone: bool,
    /// The hints and missed lists for other owners.
    pub(in crate::engine::storage) handoff: Restored,
    /// The floors of the previous incarnation.
    pub(in crate::engine::storage) known: LoggedFloors,
    /// A loss of data follows the current entry, so the replayed state may lack writes that the floors cover.
    pub(super) precedes_loss: bool,
    /// An entry has cancelled the floors, which records a loss of data. The caller resets this.
    pub(super) has_cancelled_floors: bool,
    /// The Merkle trees at the end of the log.
    pub(super) hashed: SavedTrees,
    pub(in crate::engine::storage) spaces: BTreeMap<PartitionId, BTreeMap<Database, Space>>,
    /// Released partitions, whose records in the tree are stale.
    pub(in crate::engine::storage) given_up: BTreeSet<PartitionId>,
    /// An upper bound on the timestamps of writes in flushed segments.
    pub(in crate::engine::storage) last: Hlc,
    /// Holds the records that deltas and late entries are merged with.
    tree: Arc<dyn Tree>,
    /// The first read error. It invalidates the replay, because existing data would appear to be missing.
    read_error: OnceCell<TreeError>,
    /// An entry has the format of a later release. It may be the only copy of an acknowledged write.
    pub(super) has_later_format: bool,
    name_key: [u8; 16],
    element_key: [u8; 16],
    /// Draws the generations of new collections.
    sampler: Sampler,
    /// The tree has had cells of collections.
    pub(in crate::engine::storage) cells: bool,
    /// The current entry is a peer's record, logged as received, that was merged with local data (`EntryKind::BESIDE`).
    beside: bool,
    /// Reassembles a large group that was written in pieces.
    pieces: Pieces,
    partitions: u16,
}

impl Replay {
    pub(in crate::engine::storage) fn new(
        constants: Constants,
        tree: Arc<dyn Tree>,
        actors: ActorTable,
        counts: Counts,
        flushed: Vec<Floor>,
        policies: Policies,
    ) -> Self {
        Self {
            actors,
            lost_actors: LostActors::default(),
            counts,
            flushed,
            policies,
            ceiling: Hlc(0),
            clock_mark: None,
            alone: constants.alone,
            handoff: Restored::default(),
            known: LoggedFloors::default(),
            precedes_loss: false,
            has_cancelled_floors: false,
            hashed: SavedTrees::default(),
            spaces: BTreeMap::new(),
            given_up: BTreeSet::new(),
            last: Hlc(0),
            tree,
            read_error: OnceCell::new(),
            has_later_format: false,
            name_key: constants.name_key,
            element_key: constants.element_key,
            sampler: Sampler::from_system(),
            cells: false,
            beside: false,
            pieces: Pieces::default(),
            partitions: constants.partitions,
        }
    }

    /// Raises the clock ceiling to that of an earlier incarnation.
    pub(in crate::engine::storage) fn raise_ceiling(&mut self, ceiling: Hlc) {
        self.ceiling = self.ceiling.max(ceiling);
    }

    /// Checks that the replay is complete enough for the node to start.
    pub(in crate::engine::storage) fn check(&mut self, directory: &str) -> Result<(), OpenError> {
        match self.read_error.take() {
            None if !self.has_later_format => Ok(()),
            None | Some(TreeError::Later(_)) => Err(OpenError::Later(directory.to_owned())),
            Some(error) => Err(OpenError::Tree(error, directory.to_owned())),
        }
    }

    /// Replays one entry.
    pub(in crate::engine::storage) fn apply_entry(&mut self, entry: &EntryRef<'_>) {
        if self.read_error.get().is_some() || self.has_later_format {
            return;
        }
        // Saved Merkle trees are valid only if nothing follows them in the log.
        if entry.kind != EntryKind::HASHES {
            self.hashed.discard();
        }
        // The write has created its key (1), deleted it (-1) or done neither.
        let change = i8::from(entry.appeared()) - i8::from(entry.vanished());
        match entry.body {
            Body::Record {
                partition,
                database,
                token,
                key,
                record,
            } => {
                if partition.0 < self.partitions {
                    let location = KeyLocation::new(partition, database, token);
                    self.apply_record(location, key, record, change);
                }
            }
            Body::Opaque(bytes) if entry.kind == EntryKind::DELTA => match DeltaRef::parse(bytes) {
                Some(delta) if delta.partition.0 < self.partitions => {
                    self.apply_delta(&delta, change);
                }
                // As with a record, an entry of a partition that does not exist is skipped.
                Some(_) => {}
                None => self.has_later_format = true,
            },
            Body::Opaque(bytes) if entry.kind == EntryKind::PIECE => {
                // Only the last piece yields the group, so a group that a crash has cut short has no effect.
                if let Some(payload) = self.pieces.take(bytes) {
                    let entries = Entries::new(&payload).filter_map(Result::ok);
                    entries.for_each(|entry| self.apply_entry(&entry));
                }
            }
            Body::Opaque(bytes) => {
                self.has_later_format = self.apply_metadata(entry.kind, bytes).is_none();
            }
        }
        // A `BESIDE` entry describes the entry that follows it.
        self.beside = entry.kind == EntryKind::BESIDE;
    }

    /// Replays a metadata entry. Returns `None` if it is not understood and not optional.
    fn apply_metadata(&mut self, kind: EntryKind, bytes: &[u8]) -> Option<()> {
        match kind {
            EntryKind::HLC_LEASE => self.raise_ceiling(Hlc(meta::decode_u64(bytes)?)),
            EntryKind::ACTOR => {
                let (index, actor) = meta::decode_actor(bytes)?;
                self.apply_actor(index, actor);
            }
            EntryKind::POLICY => self.policies = super::migrate::decode_policies(bytes)?,
            EntryKind::FLUSH => {
                let (database, marker) = meta::decode_flush(bytes)?;
                self.apply_flush(database, &marker);
            }
            EntryKind::GIVEN_UP => {
                let partition = PartitionId(u16::from_le_bytes(bytes.try_into().ok()?));
                self.spaces.remove(&partition);
                self.counts.clear_partition(partition);
                self.known.give_up(partition);
                self.given_up.insert(partition);
            }
            EntryKind::FLOORS => {
                let had_floors = !self.known.floors().is_empty();
                self.known.replay(bytes)?;
                self.has_cancelled_floors |= had_floors && self.known.floors().is_empty();
            }
            EntryKind::HASHES => self.hashed.replay(bytes),
            EntryKind::HINT if self.is_lost_hint(bytes) => {}
            EntryKind::HINT | EntryKind::MISSED | EntryKind::REMOVAL => {
                self.handoff.entry(kind, bytes)?;
            }
            EntryKind::RECOUNT => self.counts.needs_recount = true,
            EntryKind::CLOCK_MARK => {
                self.clock_mark = self.clock_mark.max(ClockMark::decode(bytes));
            }
            // `apply_entry` sets `beside` for it.
            EntryKind::BESIDE => {}
            // These kinds are for entries of later releases that are safe to skip.
            _ if kind >= EntryKind::OPTIONAL => {}
            _ => return None,
        }
        Some(())
    }

    /// Raises a FLUSHDB marker, and removes what it covers from the state so far.
    fn apply_flush(&mut self, database: Database, marker: &Floor) {
        let index = usize::from(database.0);
        if self.flushed.len() <= index {
            self.flushed.resize(index + 1, Floor::default());
        }
        if let Some(flushed) = self.flushed.get_mut(index) {
            flushed.join(marker);
        }
        self.counts.clear(&[database]);
        let decoding = DecodeContext {
            element_key: &self.element_key,
            actors: &self.actors,
        };
        for (partition, spaces) in &mut self.spaces {
            if let Some(space) = spaces.get_mut(&database) {
                flush(space, *partition, database, marker, decoding);
            }
        }
    }

    /// Merges a logged record into the key's replayed state. `change` is its effect on the key count.
    fn apply_record(&mut self, location: KeyLocation, key: &[u8], bytes: &[u8], change: i8) {
        let KeyLocation {
            partition,
            database,
            token,
        } = location;
        // Its actor's ID was in a lost part of the log: see `lost_actors`.
        if self.is_lost(bytes) {
            return;
        }
        // The write may have happened before a FLUSHDB, and been logged after it.
        let Some(left) = record::unflushed(bytes, self.marker(database)) else {
            return;
        };
        let bytes = &*left;
        self.counts.change(partition, database, i64::from(change));
        self.load_before_replay(location, key, is_after(bytes, self.last));
        // An entry that holds the key's full state removes the versions below the floor that it lacks (`states`).
        let is_state = !self.beside;
        let floors = MergeFloors::new(&self.known, partition, self.precedes_loss, is_state);
        let space = space_of(&mut self.spaces, location);
        let found = space.table.get(token, key).map(Entry::record);
        // The merge is plain if neither side is a collection. `peek` tells the common forms without decoding.
        let plain = match (found.map(record::peek), record::peek(bytes)) {
            (Some(Ok(Peek::Collection(_) | Peek::Packed)), _) => false,
            (_, Ok(Peek::Simple(_))) => true,
            _ => record::decode(bytes).is_ok_and(|record| !record.has_elements()),
        };
        if !plain {
            match record::decode(bytes) {
                Ok(record) => self.merge_collection(location, key, record.into()),
                Err(_) => self.has_later_format = true,
            }
            return;
        }
        let is_dirty = true;
        let Some(found) = space.table.get_mut(token, key, is_dirty) else {
            put(space, token, key, bytes);
            // The tree may have a collection under this name.
            space.stale |= self.cells;
            return;
        };
        if let Some(merged) = merge_states(found.record(), bytes, floors) {
            found.hold(content(&merged));
            // Set `COUNTED` (for DBSIZE) if the result has a value, and clear it otherwise.
            let counted = counted_flag(&merged);
            found.change_state(counted, entry::COUNTED & !counted);
        }
    }

    /// Replays a patch or a collection's delta, unless its actor is lost or a FLUSHDB covers it.
    fn apply_delta(&mut self, entry: &DeltaRef<'_>, change: i8) {
        let (partition, database, key) = (entry.partition, entry.database, entry.key);
        let location = KeyLocation::new(partition, database, entry.token);
        let delta = entry.delta;
        if Patch::is(delta) {
            return self.apply_patch(location, key, delta, change);
        }
        let Ok(delta) = Delta::decode(delta) else {
            self.has_later_format = true;
            return;
        };
        if self.has_lost_actor(&delta.history) {
            return;
        }
        let marker = self.marker(database);
        if !marker.is_empty() && delta.history.is_below(marker) {
            return;
        }
        self.counts.change(partition, database, i64::from(change));
        self.merge_collection(location, key, delta.into());
    }

    /// Merges a collection's record or delta with the key's replayed state, or else with its state in the tree.
    fn merge_collection(&mut self, location: KeyLocation, key: &[u8], mut arrival: Arrival) {
        // It was logged as received, without the FLUSHDB marker applied.
        arrival.strip(self.marker(location.database));
        // However new a delta is, it needs the stored collection.
        let supersedes_tree = false;
        self.load_before_replay(location, key, supersedes_tree);
        let (number, mut collection) = self.lend(location, key);
        let is_state = arrival.whole && !self.beside;
        let partition = location.partition;
        let floors = MergeFloors::new(&self.known, partition, self.precedes_loss, is_state);
        let replaced = collection.is_partial() && arrival.replaces(&collection, floors.replayed);
        if replaced {
            // The entry supersedes all cells, so do not load the rest. A new generation disowns those in the LSM tree.
            drop(collection.empty(self.sampler.bits()));
        }
        self.load_cells_for(location, key, &mut collection, &arrival);
        // The LSM tree may still have had cells that a FLUSHDB has deleted.
        let marker = self.marker(location.database);
        if !collection.live_dots().is_above(marker) {
            collection.merger().strip(marker, &self.actors);
        }
        collection
            .merger()
            .merge(floors.replayed, arrival, floors.entry, &self.actors);
        let space = space_of(&mut self.spaces, location);
        space.stale |= replaced;
        let key_ref = location.with_key(key);
        put_back(space, key_ref, (number, collection), &self.actors);
    }

    /// Borrows the key's collection with its index in `Space::collections`, if it has one. A plain record or a missing
    /// key becomes a new collection. `put_back` returns it to the memtable.
    fn lend(&mut self, location: KeyLocation, key: &[u8]) -> (Option<u32>, Box<Collection>) {
        let space = space_of(&mut self.spaces, location);
        let found = space.table.get(location.token, key).map(Entry::record);
        if let Some(lent) =
            found.and_then(|record| space.collections.lend_of(record, &self.element_key))
        {
            return lent;
        }
        let record = found.and_then(|bytes| record::decode(bytes).ok());
        let record = record.unwrap_or_default();
        let generation = self.sampler.bits();
        let made = Collection::from_record(record, generation, self.element_key, &self.actors);
        (None, Box::new(made))
    }

    /// The database's FLUSHDB marker at this point of the log.
    fn marker(&self, database: Database) -> &Floor {
        let marker = self.flushed.get(usize::from(database.0));
        marker.unwrap_or(Floor::NONE)
    }
}

/// The replayed state of one database in one partition, created on demand.
fn space_of(
    spaces: &mut BTreeMap<PartitionId, BTreeMap<Database, Space>>,
    location: KeyLocation,
) -> &mut Space {
    let of_partition = spaces.entry(location.partition).or_default();
    of_partition.entry(location.database).or_default()
}
