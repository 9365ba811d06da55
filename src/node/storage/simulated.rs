//! Drives the flusher, the cache and the loader in the simulator, as tasks instead of threads.
//!
//! They take the same steps as the threads, with random pauses between the steps. So writes, evictions and crashes
//! happen in the middle of a flush or a load.
//!
//! The *flusher* writes dirty records to the LSM tree, and between flushes *sweeps* the tree for dead records. The
//! *cache* task evicts records from the memtable, and *warms* it from disk after a start. The *loader* reads cold keys.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::DiskEngine;
use super::load::loader::Job;
use crate::env::clock::sleep;
use crate::env::rng::{self, Sampler};
use crate::env::task;
use crate::node::sim_hooks::flushes::steps_per_flush;

/// The upper limits of the pauses, in milliseconds.
const BETWEEN_FLUSHER_STEPS_MS: u64 = 1_000;
const WITHIN_FLUSH_MS: u64 = 300;
const BETWEEN_CACHE_STEPS_MS: u64 = 500;
const BEFORE_WARMING_MS: u64 = 5_000;
const READ_MS: u64 = 3;

/// The time that a requested fsync takes. Power can fail meanwhile.
const FSYNC: Duration = Duration::from_millis(1);

async fn pause(limit_ms: u64) {
    sleep(Duration::from_millis(rng::random_u64() % limit_ms)).await;
}

/// Runs a step of the loader a little later.
pub(super) fn run_later(job: Job) {
    task::local("read", async move {
        pause(READ_MS).await;
        job();
    });
}

impl DiskEngine {
    /// Starts the tasks that replace the storage threads.
    pub(crate) fn start_tasks(self: &Arc<Self>) {
        self.loader.loads.is_simulated.store(true, Relaxed);
        task::local("flusher", Arc::clone(self).run_flusher());
        task::local("cache", Arc::clone(self).run_cache());
    }

    /// Does what the sync thread does for a waiting caller. A node with real threads returns at once.
    pub(super) async fn simulate_requested_fsync(&self) {
        if !self.loader.loads.is_simulated.load(Relaxed) || self.is_fsynced() {
            return;
        }
        sleep(FSYNC).await;
        let (asked, second_is_over) = (true, false);
        if self.failure().is_none()
            && let Err(reason) = self.sync_once(asked, second_is_over)
        {
            self.fail(&reason);
        }
    }

    async fn run_flusher(self: Arc<Self>) {
        loop {
            pause(BETWEEN_FLUSHER_STEPS_MS).await;
            let is_asked = self.flusher.serve_waiters();
            let is_due = self.is_dirty() && rng::random_u64().is_multiple_of(steps_per_flush());
            if is_asked || is_due || self.wants_flush() {
                let result = self.flush_with_pauses().await;
                self.flusher.answer(&result);
                if self.wants_flush() {
                    self.sweep_between_flushes();
                }
            }
            // Sweep even right after a flush, because the real thread has idle steps until the next one is due. The
            // condition does the work: it takes one step, and more only while the sweep is urgent.
            while self.is_log_current()
                && !self.wants_flush()
                && self.sweep_step() > 0
                && self.flusher.is_sweep_urgent()
            {
                pause(READ_MS).await;
            }
        }
    }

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
        while self.failure().is_none()
            && (self.stall.holds_log() || !self.keyspace.moment().is_settled())
        {
            sleep(Duration::from_millis(5)).await;
        }
        if let Some(reason) = self.failure() {
            return Err(reason.to_owned());
        }
        let failed = |reason: &String| self.fail(reason);
        let ingested = self.ingest_logged(changes.into_iter());
        ingested.inspect_err(failed)?;
        pause(WITHIN_FLUSH_MS).await;
        self.end_flush(flush).inspect_err(failed)
    }

    /// Warms the cache.
    pub(crate) async fn warm_between_loads(&self) {
        // Warming would block this thread until the loads have ended.
        while !self.loader.loads.waiting.lock().is_empty() {
            sleep(Duration::from_millis(READ_MS)).await;
        }
        self.warm();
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
