//! One ingestion: seal the log's segment, write the dirty records to the tree, and delete the segment.
//!
//! The order makes a crash safe at any point:
//!
//! 1. Seal the segment, and capture the metadata that is valid at its end.
//! 2. Write the dirty records to the tree. They commit only once the log has them durably too.
//! 3. Store the metadata, which names the sealed segment. Until then, a start replays that segment again.
//! 4. Delete the segment, and let the cache evict the records.
//!
//! `begin_flush` is step 1, `ingest_logged` step 2, and `end_flush` steps 3 and 4. Collected records carry the flush's
//! *epoch*, and the cache keeps them until step 4 resets it to 0. The *sweep* is the scan for dead entries between
//! flushes. A *floor* says up to when this node has seen each actor's writes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::dirty::Collected;
use super::flusher::Flusher;
use super::retained::Retained;
use crate::engine::keyspace::collection::removed_counters::saved as removals;
use crate::engine::storage::disk_full::NO_ROOM;
use crate::engine::storage::metadata::clock_mark::ClockMark;
use crate::engine::storage::metadata::meta;
use crate::engine::storage::wal::Writer;
use crate::store::disk::is_out_of_room;
use crate::store::table::entry;
use crate::store::tree::{TreeChange, TreeValue, ValueChange};
use crate::types::injected::{Bug, is_injected};
use crate::types::{Hlc, OwnedKey};

/// The pause between two checks of whether the collected records are in the log.
const LOGGED_PAUSE: Duration = Duration::from_millis(2);

/// How long one flush may wait for replicas to receive its large records.
const LARGE_RECORDS_WAIT: Duration = Duration::from_secs(3);

/// A flush under way.
pub(in crate::engine::storage) struct Flush {
    /// The last log segment that it covers.
    sealed: u64,
    /// The hybrid time when that segment was sealed.
    sealed_at: Hlc,
    metadata: Metadata,
    pub(in crate::engine::storage) collected: Collected,
    /// The keys of the partitions that were released before it began.
    released_keys: u64,
}

/// The encoded counts, FLUSHDB markers and floors at the end of a log segment.
#[derive(Clone)]
struct Metadata {
    counts: Vec<u8>,
    needs_recount: bool,
    markers: Vec<u8>,
    floors: Vec<u8>,
}

impl Flusher<'_> {
    /// Flushes the dirty records, and returns the number of tree entries written. The simulator takes the same steps.
    pub(in crate::engine::storage) fn ingest_dirty(&self) -> Result<u64, String> {
        let mut flush = self.begin_flush()?;
        flush.collected.wait_left = LARGE_RECORDS_WAIT;
        let changes = self.collect(&mut flush.collected, self.keyspace.partition_ids());
        // Once the segment is sealed, any error fails the node.
        let ingested = self.ingest_logged(changes);
        let ended = ingested.and_then(|count| self.end_flush(flush).map(|()| count));
        ended.inspect_err(|reason| self.engine.tree_writer().fail_unless_stopping(reason))
    }

    /// Seals the log's segment.
    pub(in crate::engine::storage) fn begin_flush(&self) -> Result<Flush, String> {
        if let Some(reason) = self.log.failure() {
            return Err(reason.to_owned());
        }
        // The disk needs room for the unflushed records, and for nothing more.
        if !self.space.has_room_for(0) || !self.tree.is_ready() {
            return Err(NO_ROOM.to_owned());
        }
        let log_bytes = self.state.pending();
        // Capture markers and counts at the same instant. Recovery finds any later FLUSHDB in the log.
        let capture = |writer: &Writer| {
            let markers = meta::encode_flushed(&self.keyspace.flushed.load());
            let needs_recount = !self.log.counts_in_doubt().is_empty();
            let counts = writer.counts.encode();
            (counts, markers, needs_recount, writer.known.clone())
        };
        let (segment, (counts, markers, needs_recount, logged)) = self.log.rotate(capture)?;
        // Add before subtracting, so that a concurrent `unflushed_bytes` never misses these bytes.
        self.state
            .flushing_bytes
            .store(log_bytes, Ordering::Release);
        self.state.pending.fetch_sub(log_bytes, Ordering::Release);
        let floors = meta::encode_floors(self.keyspace.actor(), logged.floors());
        let epoch = next_epoch(self.state.finished_flushes());
        let flush = Flush {
            sealed: segment,
            sealed_at: self.keyspace.clock.last(),
            metadata: Metadata {
                counts,
                needs_recount,
                markers,
                floors,
            },
            collected: Collected {
                epoch,
                ..Collected::default()
            },
            released_keys: self.state.released_keys.load(Ordering::Relaxed),
        };
        // The cache must know the epoch before the first record loses its dirty flag, or it could evict that record.
        self.state.epoch.store(epoch, Ordering::Release);
        // An injected bug for the simulator: steps 3 and 4 come before step 2.
        if is_injected(Bug::SegmentGoesEarly) {
            self.put_meta(flush.sealed, flush.sealed_at, flush.metadata.clone(), true)?;
            let unlinked = self.log.unlink_through(segment);
            unlinked.map_err(|error| error.to_string())?;
        }
        Ok(flush)
    }

    /// Writes the collected records to the LSM tree. The ingestion commits only after `log_first` has succeeded.
    pub(in crate::engine::storage) fn ingest_logged(
        &self,
        changes: impl Iterator<Item = ValueChange>,
    ) -> Result<u64, String> {
        // The tree commits as soon as the iterator ends. So the fsync of the log is the iterator's last step.
        let sync_log = std::iter::from_fn(|| match self.log_first() {
            Ok(()) => None,
            Err(reason) => Some(self.abort_ingestion(&reason)),
        });
        let ingested = self.ingest(changes.chain(sync_log.map(TreeValue::wrap)))?;
        self.engine.compaction.note_ingested(ingested);
        Ok(ingested)
    }

    /// Records in the tree how far it covers the log, and deletes those segments.
    pub(in crate::engine::storage) fn end_flush(&self, flush: Flush) -> Result<(), String> {
        let sealed = flush.sealed;
        // The metadata says whether the sweep has work: for these records, or for a FLUSHDB that came meanwhile. The
        // sweep does not run during a flush, so it cannot finish that work in between.
        let has_changes = flush.collected.dirty_bytes != 0 || !self.state.emptied.lock().is_empty();
        let sweep = self.engine.sweeper().plan(has_changes);
        self.put_meta(flush.sealed, flush.sealed_at, flush.metadata, sweep)?;
        // No start replays a write below the stored floors, so the tombstones that they cover may now be dropped.
        self.keyspace
            .floors
            .set_flushed(self.engine.stored_floors());
        assert_eq!(
            self.state.epoch.load(Ordering::Acquire),
            flush.collected.epoch,
            "invariant 5: collected records stay pinned until their flush ends"
        );
        self.state.tree_version.fetch_add(1, Ordering::Release);
        self.state.epoch.store(0, Ordering::Release);
        loop {
            match self.log.record_flushed(sealed) {
                Err(error) if is_out_of_room(&error) => {
                    self.engine.tree_writer().wait_for_room()?;
                }
                recorded => break recorded.map_err(|error| error.to_string())?,
            }
        }
        self.log
            .unlink_through(sealed)
            .map_err(|error| error.to_string())?;
        let dirty_bytes = &self.keyspace.sums.dirty_bytes;
        dirty_bytes.fetch_sub(flush.collected.dirty_bytes, Ordering::Relaxed);
        self.engine.memory.pacer.end_flush();
        self.forget_absent(flush.collected.absent);
        self.finish_releases(flush.released_keys);
        self.state.flushing_bytes.store(0, Ordering::Release);
        self.state.finished_flushes.fetch_add(1, Ordering::Relaxed);
        self.state
            .last_drain
            .store(self.engine.now().0, Ordering::Relaxed);
        Ok(())
    }

    /// Ingests the changes, and starts over if the disk fills up meanwhile. The iterator can be read only once, so a
    /// retry begins with a copy of what earlier attempts have consumed.
    fn ingest(&self, mut changes: impl Iterator<Item = ValueChange>) -> Result<u64, String> {
        let mut retained = Retained::default();
        self.engine.tree_writer().retry_while_full(|| {
            let mut later = Retained::default();
            let rest = changes.by_ref().inspect(|change| later.push(change));
            let ingested = self.tree.ingest(&mut retained.iter().chain(rest));
            retained.append(later);
            ingested
        })
    }

    /// Makes the collected records durable in the log before the tree commits them. Some were written after the segment
    /// was sealed, so a power loss could otherwise leave only part of a transaction.
    fn log_first(&self) -> Result<(), String> {
        // A moment notes the workers' open write batches, and is settled once they are all in the log.
        let collected = self.keyspace.moment();
        // This takes milliseconds, unless a worker runs a long command or the disk is slow. Only tests set a limit.
        for _ in 0..self.state.log_first.as_millis() / LOGGED_PAUSE.as_millis() {
            if collected.is_settled() {
                break;
            }
            if let Some(reason) = self.log.failure() {
                return Err(reason.to_owned());
            }
            if self.engine.stopping.load(Ordering::Acquire) {
                return Err("the node is stopping".to_owned());
            }
            std::thread::sleep(LOGGED_PAUSE);
        }
        self.engine.tree_writer().sync_all()
    }

    /// Fails the node and returns an invalid change, which makes the tree abort the whole ingestion.
    pub(super) fn abort_ingestion(&self, reason: &str) -> TreeChange {
        self.engine.tree_writer().fail_unless_stopping(reason);
        (Vec::new(), None)
    }

    /// Stores all metadata in one write. `sweep` tells the next start that the sweep has work left.
    fn put_meta(
        &self,
        sealed: u64,
        last: Hlc,
        metadata: Metadata,
        sweep: bool,
    ) -> Result<(), String> {
        let keyspace = self.keyspace;
        let actors = meta::encode_actors(&keyspace.actors.lock());
        let mark = ClockMark::now(keyspace, keyspace.clock.ceiling(), self.engine.now());
        let policies = meta::encode_policies(&keyspace.policies.load());
        let has_had_cells = self.state.has_had_cells.load(Ordering::Relaxed);
        let number = |value: u64| Some(meta::encode_u64(value));
        // A value of `None` deletes its entry. `RECOUNT` is a flag, of which only the presence counts.
        let all = [
            (meta::COUNTS, Some(metadata.counts)),
            (meta::RECOUNT, number(1).filter(|_| metadata.needs_recount)),
            (meta::ACTORS, Some(actors)),
            (meta::CEILING, number(mark.ceiling.0)),
            (meta::CLOCK_MARK, Some(mark.encode())),
            (meta::FLOORS, Some(metadata.floors)),
            (meta::FLUSHED, Some(metadata.markers)),
            (meta::POLICIES, Some(policies)),
            (meta::SWEEP, number(sweep.into())),
            (meta::CELLS, number(has_had_cells.into())),
            (meta::LAST, number(last.0)),
            (meta::APPLIED, number(sealed)),
        ];
        let mut all = Vec::from(all.map(|(name, value)| (name.to_vec(), value)));
        // Removals, hints and missed lists must outlive the log segments that hold their entries.
        if let Some(removals) = removals::changed(keyspace) {
            let removals = (!removals.is_empty()).then(|| meta::encode_handoff(&removals));
            all.push((meta::REMOVALS.to_vec(), removals));
        }
        if let Some(missed) = keyspace.handoff.changed_missed() {
            let missed = meta::encode_handoff(&missed);
            all.push((meta::HANDOFF.to_vec(), Some(missed)));
        }
        keyspace.handoff.changed_hints(|place, hints| {
            let hints = (!hints.is_empty()).then(|| meta::encode_handoff(&hints));
            all.push((meta::hint_name(place), hints));
        });
        self.engine
            .tree_writer()
            .retry_while_full(|| self.tree.put_meta_all(&all))
    }

    /// Removes the "absent" markers of keys that the tree has now dropped.
    fn forget_absent(&self, absent: Vec<OwnedKey>) {
        for marker in absent {
            let (database, token, key) = (marker.database, marker.token, marker.key);
            let mut partition = self.keyspace.lock(marker.partition);
            // A scan that began before this flush may have read the old record, which only the marker hides. The
            // changed count makes it discard what it has read.
            partition.evictions += 1;
            let space = partition.space_mut(database);
            let is_still_absent = space
                .table
                .get(token, &key)
                .is_some_and(|found| found.is(entry::ABSENT) && !found.is(entry::DIRTY));
            if is_still_absent && let Some(gone) = space.evict(token, &key) {
                self.keyspace.add_sums(gone.sizes);
                // Free the empty pages now. The cache's size omits them, so they would pile up as the sweep or a repair
                // fills one partition after another.
                space.table.shrink();
            }
        }
    }
}

/// Epochs cycle from 1 to 255, because 0 means that no ingestion is running.
fn next_epoch(finished_flushes: u64) -> u8 {
    (finished_flushes % 255) as u8 + 1
}
