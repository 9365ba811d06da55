//! One open fjall database, with its three keyspaces and their periodic housekeeping (`tick`). A full disk poisons the
//! database permanently, so `FjallTree` then opens a new one.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use ::fjall::compaction::Leveled;
use ::fjall::config::{
    BloomConstructionPolicy, FilterPolicy, FilterPolicyEntry, PartitioningPolicy,
};
use ::fjall::{AbstractTree as _, Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use parking_lot::Mutex;

use super::{FjallConfig, TABLE_BYTES, merge_bytes, merge_hook};
use crate::store::blocking::assert_not_worker;
use crate::store::tree::TreeSizes;

/// The number of ticks that rotate fjall's memtable after the table files change. One rotation truncates the journal,
/// the next deletes the files that it pinned, and the third is a margin.
const TICKS_AFTER_CHANGE: u32 = 3;

/// `meta` is rotated once in this many rotations, so that it does not pin a journal for ever.
const META_ROTATION: u64 = 64;

/// The number of table files kept open. The client limit reserves descriptors for them (`env/descriptors.rs`).
const TABLES_OPEN: usize = 256;

/// The number of fjall's flush and compaction threads. With several, the first keeps requeueing each compaction until
/// another takes it, which wastes a core while they compact. One suffices, because the only flushes are those of our
/// ticks, which can wait.
const THREADS: usize = 1;

pub(super) struct Keyspaces {
    pub(super) database: Database,
    pub(super) data: Keyspace,
    pub(super) meta: Keyspace,
    tick: Keyspace,
    unmerged_threshold: usize,
    /// The error of the write that found the disk full.
    pub(super) full: OnceLock<String>,
    pub(super) pace: Mutex<Pace>,
    /// A [`Reader`] that kept replaced files has ended since the last tick.
    has_released_files: AtomicBool,
    /// The number of ticks that have found the table files changed.
    changes: AtomicU64,
    file_sizes: Mutex<FileSizes>,
}

/// The sizes of the table files in one version of `data`. A table never changes, so each is measured once.
#[derive(Default)]
struct FileSizes {
    version: Option<u64>,
    by_table: BTreeMap<u64, u64>,
}

/// Accompanies a long-lived iterator. It keeps the database from being reopened. When it ends, the next ticks delete the
/// files that were replaced meanwhile.
pub(super) struct Reader {
    open: Arc<Keyspaces>,
    changes: u64,
}

impl Reader {
    pub(super) fn new(open: Arc<Keyspaces>) -> Self {
        let changes = open.changes.load(Relaxed);
        Self { open, changes }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        // A change that no tick has seen yet is followed by rotations anyway.
        if self.open.changes.load(Relaxed) != self.changes {
            self.open.has_released_files.store(true, Relaxed);
        }
    }
}

/// The table statistics at the last tick, and the number of ticks that must still rotate.
#[derive(Default)]
pub(super) struct Pace {
    tables: (usize, usize, u64),
    pub(super) left: u32,
    pub(super) rotations: u64,
    /// fjall's count of completed compactions when a tick last requested one.
    requested_at: Option<usize>,
}

impl Keyspaces {
    pub(super) fn open(directory: &Path, config: FjallConfig) -> ::fjall::Result<Self> {
        let database = Database::builder(directory)
            .cache_size(config.cache_bytes)
            .worker_threads(THREADS)
            .with_compaction_filter_factories(Arc::new(merge_hook::factory))
            .max_cached_files(Some(TABLES_OPEN))
            .max_journaling_size(128 << 20)
            .manual_journal_persist(true)
            .open()?;
        let bloom = FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(10.0));
        let levels = Leveled::default()
            .with_l0_threshold(config.unmerged_threshold)
            .with_table_target_size(TABLE_BYTES);
        let data = database.keyspace("data", || {
            // A table's index and filter take about a megabyte. Unless they are split into small blocks, a read loads
            // them whole once the tables outgrow the block cache.
            KeyspaceCreateOptions::default()
                .index_block_partitioning_policy(PartitioningPolicy::all(true))
                .filter_block_partitioning_policy(PartitioningPolicy::all(true))
                .filter_policy(FilterPolicy::all(bloom))
                .compaction_strategy(Arc::new(levels))
        })?;
        let small = || KeyspaceCreateOptions::default().max_memtable_size(4 << 20);
        let meta = database.keyspace("meta", small)?;
        let tick = database.keyspace("tick", small)?;
        // Reading verifies the blocks. Startup needs all metadata, so detect any damage now.
        for pair in meta.iter() {
            pair.into_inner()?;
        }
        // The first ticks delete the obsolete tables that a killed process left.
        let pace = Pace {
            left: TICKS_AFTER_CHANGE,
            ..Pace::default()
        };
        Ok(Self {
            database,
            data,
            meta,
            tick,
            unmerged_threshold: config.unmerged_threshold.into(),
            full: OnceLock::new(),
            pace: Mutex::new(pace),
            has_released_files: AtomicBool::new(false),
            changes: AtomicU64::new(0),
            file_sizes: Mutex::default(),
        })
    }

    /// Sorted runs in the first level. An ingestion adds at most one.
    pub(super) fn unmerged_runs(&self) -> usize {
        self.data.tree.l0_run_count()
    }

    /// Fails if fjall's worker has died. Ingestion does not check that.
    pub(super) fn check_worker(&self) -> ::fjall::Result<()> {
        self.database.persist(PersistMode::Buffer)
    }

    /// Statistics by which a tick detects changed table files: all tables, first-level tables and bytes on disk.
    pub(super) fn tables(&self) -> (usize, usize, u64) {
        (
            self.data.table_count(),
            self.data.l0_table_count(),
            self.data.disk_space(),
        )
    }

    pub(super) fn measure(&self) -> TreeSizes {
        assert_not_worker();
        let (data_bytes, unmerged) = (self.table_bytes(), self.data.l0_table_count() as u64);
        // Only a failed journal has no size, and the next write reports that.
        let all_keyspaces = self.database.disk_space().unwrap_or(0);
        TreeSizes {
            data_bytes,
            disk_bytes: all_keyspaces.saturating_sub(self.data.disk_space()) + data_bytes,
            entries: self.data.approximate_len() as u64,
            unmerged_tables: unmerged,
            merge_bytes: merge_bytes(data_bytes, unmerged, self.unmerged_threshold as u64),
        }
    }

    /// The size of the current table files. fjall's `disk_space` omits their indexes and filters, which long keys make
    /// larger than the data.
    fn table_bytes(&self) -> u64 {
        let version = self.data.tree.current_version();
        let mut sizes = self.file_sizes.lock();
        if sizes.version.replace(version.id()) != Some(version.id()) {
            let known = std::mem::take(&mut sizes.by_table);
            for table in version.iter_tables() {
                let bytes = known.get(&table.id()).copied().unwrap_or_else(|| {
                    // The reads of a lost file report it. Its recorded size is the best estimate.
                    let file = std::fs::metadata(&*table.path);
                    file.map_or(table.metadata.file_size, |it| it.len())
                });
                sizes.by_table.insert(table.id(), bytes);
            }
        }
        sizes.by_table.values().sum()
    }

    /// The size of all table files, including the replaced and unfinished ones.
    pub(super) fn all_file_bytes(&self) -> u64 {
        let files = std::fs::read_dir(self.data.path().join("tables"))
            .into_iter()
            .flatten();
        let sizes = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len()));
        sizes.sum()
    }

    /// Merges all tables into one run.
    pub(super) fn compact(&self) -> ::fjall::Result<()> {
        self.data.major_compact()?;
        self.pace.lock().left = TICKS_AFTER_CHANGE;
        Ok(())
    }

    pub(super) fn tick(&self) -> ::fjall::Result<()> {
        self.check_worker()?;
        let mut pace = self.pace.lock();
        let tables = self.tables();
        self.changes
            .fetch_add(u64::from(tables != pace.tables), Relaxed);
        if !self.has_released_files.swap(false, Relaxed) && tables == pace.tables {
            self.request_merge(&mut pace)?;
        } else {
            pace.tables = tables;
            pace.left = TICKS_AFTER_CHANGE;
        }
        // Flushes queue behind a compaction, and fjall blocks the caller once four rotations are waiting.
        if pace.left == 0 || self.database.outstanding_flushes() > 0 {
            return Ok(());
        }
        pace.left -= 1;
        pace.rotations += 1;
        self.tick.insert("tick", pace.rotations.to_le_bytes())?;
        if pace.rotations.is_multiple_of(META_ROTATION) {
            self.meta.rotate_memtable()?;
        }
        self.tick.rotate_memtable()?;
        Ok(())
    }

    /// fjall does one compaction step per ingestion, and may spend it on a deeper level. A writer that waits for
    /// the first level to shrink would then wait forever. An empty ingestion requests one more step.
    fn request_merge(&self, pace: &mut Pace) -> ::fjall::Result<()> {
        let completed = Some(self.database.compactions_completed());
        let is_idle = self.database.active_compactions() == 0;
        let is_due = self.data.l0_table_count() >= self.unmerged_threshold;
        if is_due && is_idle && pace.requested_at != completed {
            pace.requested_at = completed;
            self.data.start_ingestion()?.finish()?;
        }
        Ok(())
    }
}
