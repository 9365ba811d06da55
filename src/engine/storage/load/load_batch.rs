//! Cold keys that are loaded together.
//!
//! When a command has to wait for a key, the keys of the commands behind it are loaded with that key. The commands then
//! run in one pass and share a commit group. Those other keys are only a hint: each command still checks its own.
//!
//! A *cold* key is on disk and not in memory. A large collection can be *partly* loaded: its header, and some of its
//! *cells* (elements). This file also has the entry points for loads, on `Loader` and on `EngineRef`.

use std::collections::BTreeMap;
#[cfg(test)]
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use super::dense_read::{ENTRIES_PER_KEY_MAX, KEYS_MIN};
use super::loader::{BATCH_BYTES, Loader};
use crate::engine::EngineRef;
use crate::engine::keyspace::Keyspace;
use crate::engine::keyspace::partition::Space;
use crate::engine::keyspace::partition::{CellsToLoad, Residency};
use crate::engine::storage::CacheHold;
use crate::record::Kind;
use crate::types::threshold::Threshold;
use crate::types::{Database, KeyRef, OwnedKey};

/// A batch is full at this many keys and elements. Other clients' loads wait behind it.
const ITEMS_MAX: usize = 256;

/// How often the same part of a queue may be searched again for cold keys.
const REPEATS_MAX: u8 = 3;

/// What a batch needs of one key.
#[derive(Debug, Default)]
pub(in crate::engine::storage) struct Need {
    /// A command waits for this key. `Space::wanted` lists the parts that the command needs.
    pub(super) is_required: bool,
    /// The elements that later commands name, if it is a large collection.
    pub(in crate::engine::storage) cells: CellsToLoad,
    /// How many other owners will load it too, once those commands have run here.
    other_owners: u8,
}

impl Need {
    pub(super) const REQUIRED: Self = Self {
        is_required: true,
        cells: CellsToLoad::new(),
        other_owners: 0,
    };
}

/// Limits how often a queue of waiting commands is searched for cold keys. A loaded key may be evicted before its
/// command runs, so a few repeats are allowed. Without a limit, commands that always wait, or a cache that is too
/// small, would cause one search per command.
#[derive(Debug, Default)]
pub struct Searches {
    /// The queue position up to which commands have been searched. A search that starts before it is a repeat.
    end: u64,
    repeats: u8,
}

impl Searches {
    /// Calls `search` for the command at `position`, unless the repeats are used up. `search` returns the position at
    /// which it stopped.
    pub fn run(&mut self, position: u64, search: impl FnOnce() -> u64) {
        if position >= self.end {
            (self.end, self.repeats) = (search(), 0);
        } else if self.repeats < REPEATS_MAX {
            self.repeats += 1;
            search();
        }
    }
}

/// The keys of one load.
#[derive(Debug)]
pub struct LoadBatch<'k> {
    keyspace: &'k Keyspace,
    /// In the order of the LSM tree.
    keys: BTreeMap<OwnedKey, Need>,
    /// The keys and elements that `add` has added. The batch is full at [`ITEMS_MAX`].
    items: usize,
    /// Whether one scan may replace the point reads. It is false if clients wait, because a scan also passes the LSM
    /// tree's delete markers, and nothing bounds their number.
    may_scan: bool,
}

impl<'k> LoadBatch<'k> {
    pub fn new(keyspace: &'k Keyspace) -> Self {
        Self {
            keyspace,
            keys: BTreeMap::new(),
            items: 0,
            may_scan: false,
        }
    }

    /// The number of keys and elements that [`Self::add`] has added.
    pub fn items(&self) -> usize {
        self.items
    }

    pub fn is_full(&self) -> bool {
        Threshold::LoadBatchItems.is_reached(self.items, ITEMS_MAX)
    }

    /// Adds a key that is needed soon, unless it is in memory or the batch is full. Of a large collection, only the
    /// head and these elements are read. The caller holds no partition's lock.
    pub fn add<'c>(
        &mut self,
        database: Database,
        key: &[u8],
        cells: impl IntoIterator<Item = (Kind, &'c [u8])>,
    ) {
        self.add_shared(database, key, cells, 0);
    }

    /// Like [`Self::add`], for a key that so many other owners need as well.
    pub fn add_shared<'c>(
        &mut self,
        database: Database,
        key: &[u8],
        cells: impl IntoIterator<Item = (Kind, &'c [u8])>,
        other_owners: u8,
    ) {
        if self.is_full() {
            return;
        }
        let key_ref = self.keyspace.locate(database, key);
        let partition = self.keyspace.lock(key_ref.partition);
        let partly = match partition.look_up(key_ref) {
            Residency::Cold => None,
            // A doubtful collection's header does not match its cells on disk. It must be loaded in full, so single
            // cells would not help it.
            Residency::Partly(collection) if !collection.loaded().is_doubtful() => Some(collection),
            // That case aside, the key is in memory, absent, or being loaded.
            _ => return,
        };
        let cells = cells.into_iter();
        let lacking =
            cells.filter(|(kind, name)| !partly.is_some_and(|it| it.loaded().knows(*kind, name)));
        let mut lacking: CellsToLoad = lacking.map(|(kind, name)| (kind, name.into())).collect();
        if partly.is_some() && lacking.is_empty() {
            return;
        }
        drop(partition);
        // A key without named elements counts as one item.
        self.items += lacking.len().max(1);
        let need = self.need(key_ref);
        need.cells.append(&mut lacking);
        need.other_owners = need.other_owners.max(other_owners);
    }

    /// The keys that other owners need as well, each with its elements and the number of those owners.
    pub fn shared(&self) -> impl Iterator<Item = (KeyRef<'_>, &CellsToLoad, u8)> {
        let shared = self.keys.iter().filter(|(_, need)| need.other_owners > 0);
        shared.map(|(key, need)| (key.to_ref(), &need.cells, need.other_owners))
    }

    /// Adds a key that a command waits for.
    pub fn require(&mut self, database: Database, key: &[u8]) {
        let key_ref = self.keyspace.locate(database, key);
        self.need(key_ref).is_required = true;
    }

    fn need(&mut self, key_ref: KeyRef<'_>) -> &mut Need {
        self.keys.entry(key_ref.into()).or_default()
    }

    /// Whether the keys lie so close together in the LSM tree that one scan should read them. Tokens are uniform, so
    /// their distance gives the number of keys between them.
    pub(super) fn is_dense(&self) -> bool {
        if !self.may_scan || !Threshold::DenseReadKeys.is_reached(self.keys.len(), KEYS_MIN) {
            return false;
        }
        let mut keys = self.keys.keys();
        let (Some(first), Some(last)) = (keys.next(), keys.next_back()) else {
            return false;
        };
        if (first.partition, first.database) != (last.partition, last.database) {
            return false;
        }
        let partition = self.keyspace.lock(first.partition);
        let all = partition.space(first.database).map_or(0, Space::keys);
        // The batch spans this share of the 2^64 tokens, and thus of all keys.
        let between = (u128::from(last.token.0 - first.token.0) * u128::from(all)) >> u64::BITS;
        between <= (self.keys.len() * ENTRIES_PER_KEY_MAX) as u128
    }

    pub(super) fn into_keys(self) -> impl ExactSizeIterator<Item = (OwnedKey, Need)> {
        self.keys.into_iter()
    }
}

impl Loader {
    /// Loads a cold key.
    #[cfg(test)]
    pub async fn load(&self, database: Database, key: &[u8]) {
        let mut batch = LoadBatch::new(&self.keyspace);
        batch.require(database, key);
        self.load_batch(batch).await;
    }

    /// Loads several keys together.
    #[cfg(test)]
    pub async fn load_each(&self, keys: &BTreeSet<(Database, Box<[u8]>)>) {
        let mut batch = LoadBatch::new(&self.keyspace);
        for (database, key) in keys {
            batch.require(*database, key);
        }
        self.load_batch(batch).await;
    }

    /// Loads the cold ones among the first `ITEMS_MAX` keys, for background work. Returns the number of keys checked.
    pub(in crate::engine::storage) async fn load_ahead<'a>(
        &self,
        keys: impl Iterator<Item = (Database, &'a [u8])>,
    ) -> usize {
        let (mut batch, mut checked) = (LoadBatch::new(&self.keyspace), 0);
        batch.may_scan = true;
        for (database, key) in keys.take(ITEMS_MAX) {
            batch.add(database, key, []);
            checked += 1;
        }
        self.load_batch(batch).await;
        checked
    }
}

impl EngineRef<'_> {
    /// Starts loading a key without waiting. Does nothing if the readers' queue is full.
    pub fn load_soon(self, database: Database, key: &[u8]) {
        if let Some(disk) = self.disk {
            disk.loader.begin(database, key);
        }
    }

    /// Like [`Self::load_soon`], for the keys of a batch.
    pub fn load_batch_soon(self, batch: LoadBatch<'_>) {
        if let Some(disk) = self.disk {
            disk.loader.begin_batch(batch);
        }
    }

    /// Whether loads wait for a device, as opposed to being served from the page cache.
    pub fn has_slow_loads(self) -> bool {
        self.disk.is_some_and(|disk| disk.loader.is_slow())
    }

    /// Suspends eviction, so that loaded keys stay in memory until their command has run.
    pub async fn hold_cache(self) -> Option<CacheHold> {
        match self.disk {
            Some(disk) => disk.cache().hold().await,
            None => None,
        }
    }

    /// Checks up to `ITEMS_MAX` of these keys, and loads the cold ones. Returns the number of keys checked, or of all
    /// keys if none can be cold.
    pub async fn load_ahead<'a>(self, keys: impl Iterator<Item = (Database, &'a [u8])>) -> usize {
        match self.disk.filter(|_| self.keyspace.may_be_cold()) {
            Some(disk) => disk.loader.load_ahead(keys).await,
            None => keys.count(),
        }
    }
}

impl Keyspace {
    /// May some key be in the tree only?
    #[inline]
    pub fn may_be_cold(&self) -> bool {
        self.may_be_cold.load(Relaxed)
    }

    /// Whether the key is in memory, and as large as a whole batch may be.
    pub fn has_large_record(&self, database: Database, key: &[u8]) -> bool {
        let place = self.place(key);
        self.lock_unless_busy(place.partition)
            .is_ok_and(|partition| {
                let known = partition.look(database, place.token, key);
                matches!(known, Residency::Here(found) if found.bytes() >= BATCH_BYTES)
            })
    }
}
