//! Reads a *frozen* partition, which is its state at the instant of a backup, in key order.
//!
//! The reader merges the [preimages](crate::engine::changes::preimages) (copies of memtable entries) with a snapshot of
//! the LSM tree.
//!
//! It reads one *space* (a database of the partition) after another. Both sources are sorted by `Position`. If both
//! have a key, the image wins, because the memtable is newer than the tree. Each key yields one `Piece` in the portable
//! format, except that a large collection yields several (`elements.rs`).

use std::collections::VecDeque;
use std::iter::Peekable;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use super::elements::Elements;
use crate::engine::Keyspace;
use crate::engine::changes::preimages::{Budget, Image, Images, Preimages};
use crate::engine::keyspace::partition::Partition;
use crate::engine::keyspace::portable;
use crate::node::Node;
use crate::protocol::snapshot::{Piece, Position};
use crate::record;
use crate::record::collection::stored::Head;
use crate::store::key::{parse_record_key, parse_record_value};
use crate::store::tree::Pairs;
use crate::types::{Database, PartitionId};
use crate::version::{ActorTable, Floor};

/// The budget for preimages is this, plus half of the memtable.
const BUDGET_BYTES: i64 = 256 << 20;

pub(super) const UNDECODABLE: &str = "a record cannot be decoded; see `dynamo check`";

const OVER_BUDGET: &str =
    "too much data was overwritten before it was read; write the backup to a faster destination";

/// The state that all partitions of one snapshot share.
pub(super) struct Context {
    pub(super) actors: ActorTable,
    /// The FLUSHDB marker of each database.
    flushed: Arc<Vec<Floor>>,
    pub(super) budget: Arc<Budget>,
}

impl Context {
    /// Captures the actor table and the FLUSHDB markers. The caller has locked the partitions that it will freeze.
    pub(super) fn of(keyspace: &Keyspace) -> Self {
        let budget = BUDGET_BYTES + keyspace.sums.table_bytes.load(Relaxed) / 2;
        Self {
            actors: keyspace.actors.lock().clone(),
            flushed: keyspace.flushed.load_full(),
            budget: Arc::new(Budget::new(budget)),
        }
    }

    fn marker(&self, database: Database) -> &Floor {
        self.flushed
            .get(usize::from(database.0))
            .unwrap_or(Floor::NONE)
    }

    /// The portable form of a record, without the versions that a FLUSHDB has deleted. `None` if nothing is left.
    pub(super) fn portable(
        &self,
        database: Database,
        bytes: &[u8],
    ) -> Result<Option<Vec<u8>>, String> {
        let left = record::unflushed(bytes, self.marker(database));
        left.map(|left| self.encode(&left)).transpose()
    }

    fn encode(&self, record: &[u8]) -> Result<Vec<u8>, String> {
        let mut out = Vec::with_capacity(record.len() + 10);
        portable::encode(record, &self.actors, &mut out).ok_or(UNDECODABLE)?;
        Ok(out)
    }
}

/// The unread part of one database.
struct FrozenSpace {
    database: Database,
    /// `None` once all images have been taken.
    preimages: Option<Arc<Mutex<Preimages>>>,
    /// The images that have been taken from `preimages` but not read.
    images: Images,
    tree: Peekable<Pairs>,
    /// The next key of the tree, with its record or header. Its cells come next in `tree`.
    stored: Option<(Position, Bytes)>,
}

/// The unread part of a partition. `floor` is its floor at the freeze, which `Elements` adds to histories.
pub(super) struct Frozen {
    id: PartitionId,
    context: Arc<Context>,
    floor: Arc<Floor>,
    spaces: VecDeque<FrozenSpace>,
    /// The collection that is being read.
    collection: Option<(Position, Elements)>,
}

impl Frozen {
    /// Freezes a partition, in a time that does not depend on its size. Only a recently released partition is copied at
    /// once. Transaction ledgers are left out.
    pub(super) fn new(
        node: &Node,
        id: PartitionId,
        partition: &mut Partition,
        context: Arc<Context>,
    ) -> Self {
        // A partition that has moved away is released (`given_up`). The LSM tree keeps stale records of it until the
        // next flush, so only the memtable may be read.
        let is_stale = partition.given_up.is_some();
        let mut spaces = VecDeque::new();
        let count = node.config.load().client.databases;
        // The first 16 databases (`CLASSIC_COUNT`) are read even if the setting is lower.
        for database in Database::selectable(count.max(Database::CLASSIC_COUNT)) {
            // A complete partition has no keys that are only on disk, so an empty memtable means an empty database.
            let in_memory = partition.space(database);
            if partition.complete && in_memory.is_none_or(|it| it.table.is_empty()) {
                continue;
            }
            let space = partition.space_mut(database);
            let budget = Arc::clone(&context.budget);
            let disk = node.disk.clone().filter(|_| !is_stale);
            // This is a placeholder until `refill` gets the snapshot of the tree.
            let tree: Pairs = Box::new(std::iter::empty());
            spaces.push_back(FrozenSpace {
                database,
                preimages: Some(Preimages::attach(space, id, database, disk, budget)),
                images: Images::new(),
                tree: tree.peekable(),
                stored: None,
            });
            if is_stale {
                // Without the tree, an eviction from the cache would lose keys.
                space.seal_snapshots();
            }
        }
        Self {
            id,
            context,
            floor: Arc::clone(&partition.floor),
            spaces,
            collection: None,
        }
    }

    /// Reads the next piece. A collection is cut after `piece_bytes`. May block on the disk.
    pub(super) fn next(
        &mut self,
        keyspace: &Keyspace,
        piece_bytes: usize,
    ) -> Result<Option<Piece>, String> {
        let piece = |position: Position, record: Vec<u8>, is_last: bool| {
            Some(Piece {
                position,
                record: record.into(),
                is_last,
                is_deleted: false,
            })
        };
        while let Some(space) = self.spaces.front_mut() {
            let marker = self.context.marker(space.database);
            // Finish the current collection before the next key, because both advance `space.tree`.
            if let Some((position, mut elements)) = self.collection.take() {
                let (part, is_last) =
                    elements.read(&mut space.tree, &self.floor, marker, piece_bytes)?;
                if !is_last {
                    self.collection = Some((position.clone(), elements));
                }
                let mut bytes = Vec::new();
                portable::encode_decoded(part, &self.context.actors, &mut bytes)
                    .ok_or(UNDECODABLE)?;
                return Ok(piece(position, bytes, is_last));
            }
            space.refill(keyspace, self.id);
            // Writers stop saving images once the budget is exceeded, so the rest would not show one instant.
            if self.context.budget.is_exceeded() {
                return Err(OVER_BUDGET.to_owned());
            }
            match space.next(&self.context.budget)? {
                None => drop(self.spaces.pop_front()),
                // The key did not exist. `Stored` gets here only if the tree has no record either.
                Some((_, Image::Stored | Image::Missing)) => {}
                Some((position, Image::Collection(collection))) => {
                    self.collection = Some((position, Elements::in_memory(*collection)));
                }
                Some((position, Image::Record(bytes))) if Head::is(&bytes) => {
                    let head = Head::decode(&bytes).map_err(|_| UNDECODABLE)?;
                    let is_flushed = !marker.is_empty() && head.is_flushed(marker);
                    if !is_flushed {
                        let elements = Elements::stored(head, *keyspace.element_key());
                        self.collection = Some((position, elements));
                    }
                }
                Some((position, Image::Record(bytes))) => {
                    if let Some(record) = self.context.portable(position.database, &bytes)? {
                        return Ok(piece(position, record, true));
                    }
                }
            }
        }
        Ok(None)
    }
}

impl FrozenSpace {
    /// Takes the next images under the partition's lock, once the previous ones have been read.
    fn refill(&mut self, keyspace: &Keyspace, id: PartitionId) {
        while self.images.is_empty()
            && let Some(shared) = self.preimages.take()
        {
            let mut partition = keyspace.lock(id);
            let (images, tree, has_more) = shared.lock().take(partition.space_mut(self.database));
            // Otherwise the next step could take the lock again before a waiting worker wakes up.
            MutexGuard::unlock_fair(partition);
            self.images = images;
            self.preimages = has_more.then_some(shared);
            if let Some(tree) = tree {
                self.tree = tree.peekable();
            }
        }
    }

    /// The next key of the images or of the tree. An image hides the tree's record.
    fn next(&mut self, budget: &Budget) -> Result<Option<(Position, Image)>, String> {
        // Look ahead to the LSM tree's next key. This skips any cells of the previous key that were not needed.
        while self.stored.is_none()
            && let Some(pair) = self.tree.next()
        {
            let (name, value) = pair.map_err(|error| error.to_string())?;
            self.stored = parse_record(&name, &Bytes::from(value));
        }
        // The tree's key is next if it precedes the first image. Otherwise that image is.
        let first = self.images.keys().next();
        let is_next = |position: &Position| first.is_none_or(|first| position < first);
        if let Some((position, bytes)) = self.stored.take_if(|(position, _)| is_next(position)) {
            return Ok(Some((position, Image::Record(bytes))));
        }
        let Some((position, (image, charged))) = self.images.pop_first() else {
            return Ok(None);
        };
        budget.refund(charged);
        let same_key_in_tree = self.stored.take_if(|(stored, _)| *stored == position);
        let image = match (image, same_key_in_tree) {
            (Image::Stored, Some((_, bytes))) => Image::Record(bytes),
            // The unloaded elements of a partial collection follow its header in the tree, so that must be there.
            (Image::Collection(it), None) if it.is_partial() => return Err(UNDECODABLE.to_owned()),
            (image, _) => image,
        };
        Ok(Some((position, image)))
    }
}

/// Parses a tree entry that holds a record or a collection's header. Returns `None` for a cell (one element of a
/// collection) or an index entry.
fn parse_record(name: &[u8], value: &Bytes) -> Option<(Position, Bytes)> {
    let parsed = parse_record_key(name).filter(|parsed| parsed.rest.is_empty())?;
    let (key, record) = parse_record_value(parsed.name, value)?;
    let position = Position {
        partition: parsed.partition,
        database: parsed.database,
        token: parsed.token,
        key: key.into(),
    };
    Some((position, value.slice_ref(record)))
}
