//! Drives the flusher, the cache and the loader in the simulator, as tasks instead of threads.
//!
//! They take the same steps as the threads, with random pauses between the steps. So writes, evictions and crashes
//! happen in the middle of a flush or a load.
//!
//! The *flusher* writes dirty records to the LSM tree, and between flushes *sweeps* the tree for dead records. The
//! *cache* task evicts records from the memtable, and *warms* it from disk after a start. The *loader* reads cold keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::DiskEngine;
use super::flush::flusher::Flusher;
use super::load::loader::Job;
use crate::engine::sim_hooks::flushes::steps_per_flush;
use crate::env::clock::sleep;
use crate::env::rng::{self, Sampler};
use crate::env::task;

/// The upper limits of the pauses, in milliseconds.
const BETWEEN_FLUSHER_STEPS_MS: u64 = 1_000;
const WITHIN_FLUSH_MS: u64 = 300;
const BETWEEN_CACHE_STEPS_MS: u64 = 500;
const BEFORE_WARMING_MS: u64 = 5_000;
const READ_MS: u64 = 3;

/// The time that a requested fsync takes. Power can fail meanwhile.
const FSYNC: Duration = Duration::from_millis(1);

/// A part of the disk engine that a simulation can slow down by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskPart {
    /// Each flush.
    Flusher,
    /// Each job of the loader.
    Reads,
    /// Each fsync that a caller waits for, outside a commit.
    Fsyncs,
}

/// The milliseconds that each [`DiskPart`] takes longer than usual.
#[derive(Default)]
pub(super) struct Slowness([AtomicU64; 3]);

impl Slowness {
    fn slot(&self, part: DiskPart) -> &AtomicU64 {
        self.0.get(part as usize).expect("one for each part")
    }

    pub(super) fn of(&self, part: DiskPart) -> Duration {
        Duration::from_millis(self.slot(part).load(Relaxed))
    }
}

async fn pause(limit_ms: u64) {
    pause_after(Duration::ZERO, limit_ms).await;
}

async fn pause_after(fixed: Duration, limit_ms: u64) {
    sleep(fixed + Duration::from_millis(rng::random_u64() % limit_ms)).await;
}

/// Runs a step of the loader a little later.
pub(super) fn run_later(job: Job, slowness: Duration) {
    task::local("read", async move {
        pause_after(slowness, READ_MS).await;
        job();
    });
}

impl DiskEngine {
    /// Starts the tasks that replace the storage threads.
    pub fn start_tasks(self: &Arc<Self>) {
        self.loader.loads.is_simulated.store(true, Relaxed);
        task::local("flusher", Arc::clone(self).run_flusher());
        task::local("cache", Arc::clone(self).run_cache());
    }

    pub fn slow_down(&self, part: DiskPart, ms: u64) {
        self.loader.loads.slowness.slot(part).store(ms, Relaxed);
    }

    /// Evicts every clean key from the memtable.
    pub fn empty_cache(&self) {
        let mut sampler = Sampler::from_system();
        for id in self.keyspace.partition_ids() {
            let mut partition = self.keyspace.lock(id);
            while self.cache().evict_from(&mut partition, &mut sampler) > 0 {}
        }
    }

    /// Does what the sync thread does for a waiting caller. A node with real threads returns at once.
    pub(super) async fn simulate_requested_fsync(&self) {
        if !self.loader.loads.is_simulated.load(Relaxed) || self.log.is_fsynced() {
            return;
        }
        sleep(FSYNC + self.loader.loads.slowness.of(DiskPart::Fsyncs)).await;

        if self.log.failure().is_none()
            && let Err(reason) = self.log.sync_now()
        {
            self.log.fail(&reason);
        }
    }

    async fn run_flusher(self: Arc<Self>) {
        loop {
            pause(BETWEEN_FLUSHER_STEPS_MS).await;
            let is_asked = self.flushes.serve_waiters();
            let is_due =
                self.flusher().is_dirty() && rng::random_u64().is_multiple_of(steps_per_flush());
            if is_asked || is_due || self.wants_flush() {
                let result = self.flusher().flush_with_pauses().await;
                self.flushes.answer(&result);
                if self.wants_flush() {
                    self.flusher().sweep_between_flushes();
                }
            }
            // Sweep even right after a flush, because the real thread has idle steps until the next one is due. The
            // condition does the work: it takes one step, and more only while the sweep is urgent.
            while self.log.is_current()
                && !self.wants_flush()
                && self.sweeper().step() > 0
                && self.sweep.is_sweep_urgent()
            {
                pause(READ_MS).await;
            }
        }
    }

    /// Warms the cache.
    pub async fn warm_between_loads(&self) {
        // Warming would block this thread until the loads have ended.
        while !self.loader.loads.waiting.lock().is_empty() {
            sleep(Duration::from_millis(READ_MS)).await;
        }
        self.cache().warm();
    }

    async fn run_cache(self: Arc<Self>) {
        pause(BEFORE_WARMING_MS).await;
        self.warm_between_loads().await;
        let (mut sampler, mut scan) = (Sampler::from_system(), None);
        loop {
            if self.tend_cache(&mut sampler, &mut scan) {
                pause(READ_MS).await;
            } else {
                pause(BETWEEN_CACHE_STEPS_MS).await;
            }
        }
    }
}

impl Flusher<'_> {
    /// Collects the dirty records, ingests them into the LSM tree and ends the flush. It pauses before one random
    /// partition, and between those phases.
    async fn flush_with_pauses(&self) -> Result<(), String> {
        let mut flush = self.begin_flush()?;
        let mut changes = Vec::new();
        let pause_at = rng::random_u64() % u64::from(self.keyspace.partition_count());
        for id in self.keyspace.partition_ids() {
            if u64::from(id.0) == pause_at {
                pause(WITHIN_FLUSH_MS).await;
            }
            changes.extend(self.collect(&mut flush.collected, std::iter::once(id)));
        }
        pause(WITHIN_FLUSH_MS).await;
        // Wait here for the log's backlog and for open write batches. The ingestion would wait by blocking this thread,
        // and no other task could then end its wait.
        while self.log.failure().is_none()
            && (self.log.is_stalled() || !self.keyspace.moment().is_settled())
        {
            sleep(Duration::from_millis(5)).await;
        }
        if let Some(reason) = self.log.failure() {
            return Err(reason.to_owned());
        }
        let failed = |reason: &String| self.log.fail(reason);
        let ingested = self.ingest_logged(changes.into_iter());
        ingested.inspect_err(failed)?;
        pause_after(
            self.engine.loader.loads.slowness.of(DiskPart::Flusher),
            WITHIN_FLUSH_MS,
        )
        .await;
        self.end_flush(flush).inspect_err(failed)
    }
}
