//! Keeps the disk engine within `storage.max_disk`: measures the data, has the seats evict the excess, and compacts.
//!
//! A node asks each seat to shrink its partitions to a size, and not by an amount. So owners that fill up together do
//! not evict the same excess several times.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::env::clock::sleep;
use crate::node::keyspace::eviction::replicated::{evict_stored, is_seat};
use crate::node::replication::routing_table::NodeIndex;
use crate::node::status::jobs::Job;
use crate::node::storage::DiskEngine;
use crate::node::storage::disk_limit::ranking::{Page, Ranking};
use crate::protocol::disk_limit::{Admission, Limit, Usage};
use crate::protocol::transaction::Key;
use crate::repair::gc::replication_barrier::Barrier;
use crate::replication::rpc;
use crate::types::PartitionId;
use crate::worker::Worker;
use crate::worker::rpc::Calls;

/// The interval between checks of the size.
const STEP: Duration = Duration::from_millis(50);

/// After a cycle that made no progress or left nothing to free, the next waits this long plus a multiple of the time
/// that it took.
const REST: Duration = Duration::from_millis(500);

/// How long a seat may take to scan and shrink its partitions.
const SHRINK_TIMEOUT: Duration = Duration::from_mins(10);

/// Writes that have waited this long for space are refused, even if more could be freed. Tombstones are normally gone
/// in half of this time.
const HOLD_MAX_MS: u64 = 180_000;

/// After this many removals a seat waits for the replicas, because clients' writes share the links.
const WINDOW_KEYS: usize = 4_096;

/// How often a seat loads a key in order to evict it. The key can leave the cache again in between.
const LOAD_ATTEMPTS: usize = 3;

/// The cap on disk bytes per logical byte. The LSM tree's overhead is below this, so a higher measurement comes from
/// deletes that were flushed during it.
const RATIO_MAX: f64 = 1.25;

/// A request to a seat: some of its partitions, and the total of live bytes that they may keep.
type Share = (Vec<PartitionId>, u64);

/// Checks the size on disk, and runs cycles of eviction and compaction when needed. Runs as long as the worker lives.
pub(super) async fn enforce(worker: Rc<Worker>) {
    let node = &worker.node;
    let Some(durable) = &node.durable else {
        return;
    };
    let (reclaimer, state) = (
        Reclaimer {
            worker: &worker,
            durable,
        },
        &durable.disk_limit,
    );
    // `admitted_ms` is when all writes were last admitted. `settled` has the inputs of a cycle that could free nothing.
    let (mut ratio, mut admitted_ms, mut settled) = (None, 0, None);
    loop {
        durable.check_limit();
        let Some(limit) = durable.max_disk() else {
            state.is_set.notified().await;
            admitted_ms = node.mono_ms();
            continue;
        };
        let began_ms = node.mono_ms();
        if state.is(Admission::All) {
            admitted_ms = began_ms;
        }
        if !limit.must_reclaim(durable.stored_bytes()) {
            state.is_stuck.store(false, Relaxed);
        }
        // If the last cycle could free nothing, another is useless until one of these changes or new writes arrive.
        let inputs = (
            limit,
            node.keyspace.eviction.policy(),
            durable.tree_data_bytes(),
            state.is_stuck.load(Relaxed),
        );
        let is_settled =
            settled == Some(inputs) && node.keyspace.sums.dirty_bytes.load(Relaxed) <= 0;
        if is_settled || !limit.must_reclaim(durable.stored_bytes()) {
            sleep(STEP).await;
            continue;
        }
        let (usage, has_progressed) = reclaimer.cycle(limit, &mut ratio).await;
        let unevictable = (usage.unevictable() as f64 * ratio.unwrap_or(1.0)) as u64;
        let obstacles = &node.stats.obstacles;
        obstacles.unevictable_bytes.store(unevictable, Relaxed);
        let can_free = limit.evicts && (usage.has_victims() || usage.dead > limit.percent(5));
        state
            .is_stuck
            .store(!can_free || began_ms - admitted_ms > HOLD_MAX_MS, Relaxed);
        durable.check_limit();
        settled = (!can_free && !has_progressed).then_some(inputs);
        if !can_free || !has_progressed {
            let factor = if can_free { 1 } else { 4 };
            sleep(REST + Duration::from_millis(factor * (node.mono_ms() - began_ms))).await;
        }
    }
}

/// Serves [`rpc::Shrink`].
pub(super) async fn serve(worker: &Worker, share: Share) {
    if let Some(durable) = &worker.node.durable {
        Reclaimer { worker, durable }.shrink(share).await;
    }
}

struct Reclaimer<'a> {
    worker: &'a Worker,
    durable: &'a Arc<DiskEngine>,
}

impl Reclaimer<'_> {
    /// Evicts the excess, and compacts if that frees space. Returns what is left, and whether it made progress.
    ///
    /// `ratio` is the disk space of a logical byte, which depends on compression. Only a compaction can measure it, so
    /// the first cycle evicts nothing.
    async fn cycle(&self, limit: Limit, ratio: &mut Option<f64>) -> (Usage, bool) {
        let (node, durable) = (&self.worker.node, self.durable);
        let (all, ranking): (Vec<PartitionId>, _) =
            (node.keyspace.partition_ids().collect(), Ranking::new(node));
        durable.flush_for_limit().await;
        let (mut usage, sizes) = self.measure(&all, ranking).await;
        let before = durable.tree_data_bytes();
        let kept = ratio.map_or(1.0, |ratio| limit.kept_share(&usage, ratio));
        let has_evicted = kept < 1.0 && usage.has_victims();
        if has_evicted {
            self.ask_seats(&sizes, kept).await;
            durable.flush_for_limit().await;
            usage = self.measure(&all, ranking).await.0;
        }
        let left = ((usage.live + usage.dead) as f64 * ratio.unwrap_or(1.0).min(1.0)) as u64;
        // A ratio that is too low hides an excess, but it also makes the tree seem to hold garbage.
        let has_garbage = left + limit.percent(1) < before.max(durable.tree_data_bytes());
        if ratio.is_some() && !has_garbage
            || !durable
                .rewrite_for_limit(limit, left.min(before), |needed| {
                    node.fit_snapshots_to_disk(needed)
                })
                .await
        {
            return (usage, false);
        }
        let bytes = durable.tree_data_bytes();
        let (usage, _) = self.measure(&all, ranking).await;
        // Flushes continue during the scan, which sees about half of what they add.
        let bytes = bytes.midpoint(durable.tree_data_bytes());
        let least = limit.percent(1);
        let measured = (bytes + least) as f64 / (usage.scanned + least) as f64;
        let is_first = ratio.replace(measured.min(RATIO_MAX)).is_none();
        tracing::debug!(
            before,
            bytes,
            usage.live,
            usage.dead,
            kept,
            "reclaimed disk space"
        );
        (usage, is_first || has_evicted || bytes + least < before)
    }

    /// Asks each seat to shrink its partitions to the fraction `kept` of their sizes on this node.
    async fn ask_seats(&self, sizes: &[(PartitionId, u64)], kept: f64) {
        let (worker, node) = (self.worker, &self.worker.node);
        let view = Arc::clone(&worker.refreshed().view);
        let mut shares: BTreeMap<NodeIndex, Share> = BTreeMap::new();
        for (id, bytes) in sizes {
            // An incomplete copy does not show how large a partition is.
            let route = view.route(*id);
            let seat = route
                .seat
                .filter(|_| route.mine && !node.wholeness.lacks(*id));
            if let Some(seat) = if view.alone {
                Some(NodeIndex::ME)
            } else {
                seat
            } {
                let share = shares.entry(seat).or_default();
                share.0.push(*id);
                share.1 += (*bytes as f64 * kept) as u64;
            }
        }
        let (own, mut calls) = (shares.remove(&NodeIndex::ME), Calls::new());
        for (seat, share) in &shares {
            calls.send(worker, *seat, &rpc::Shrink::call(share));
        }
        worker.want_fan_out();
        if let Some(own) = own {
            self.shrink(own).await;
        }
        let replies = calls.replies(worker, node.clock.now() + SHRINK_TIMEOUT);
        for (seat, reply) in shares.keys().zip(replies.await) {
            if let Some(seat) = view.node(*seat) {
                node.record_job(Job::DiskEviction.with(seat.id), &reply);
            }
        }
    }

    /// Evicts from partitions whose seat this node holds, until at most `kept` bytes are live in them.
    async fn shrink(&self, (mut ids, kept): Share) {
        let _turn = self.durable.disk_limit.turn.lock().await;
        let node = &self.worker.node;
        let (view, ranking) = (node.view.load_full(), Ranking::new(node));
        ids.retain(|id| {
            id.0 < node.keyspace.partition_count() && (view.alone || is_seat(&view, *id))
        });
        let Some(mut cutoff) = self.measure(&ids, ranking).await.0.cutoff(kept) else {
            return;
        };
        let mut in_flight = 0;
        for id in ids {
            let mut from = Some(Vec::new());
            while let Some(mut page) = self.page(id, &mut from, ranking).await {
                page.keys
                    .retain(|it| it.rank.is_some_and(|rank| cutoff.takes(rank, it.bytes)));
                in_flight += page.keys.len();
                self.evict(page.keys.into_iter().map(|it| it.key).collect())
                    .await;
                if in_flight >= WINDOW_KEYS {
                    in_flight = 0;
                    self.await_replicas().await;
                }
            }
        }
        self.await_replicas().await;
    }

    async fn await_replicas(&self) {
        let within = Duration::from_millis(self.worker.node.view.load().request_timeout_ms);
        Barrier(self.worker)
            .has_reached(rpc::Level::Peers, within)
            .await;
    }

    async fn evict(&self, mut keys: Vec<Key>) {
        let (worker, node) = (self.worker, &self.worker.node);
        for _ in 0..LOAD_ATTEMPTS {
            while node.is_paused() || node.is_flush_behind() {
                node.hold().await;
            }
            if keys.is_empty() || self.durable.may_remove().is_err() {
                return;
            }
            node.load_ahead(keys.iter().map(|key| (key.database, &*key.name)))
                .await;
            {
                let view = Arc::clone(&worker.refreshed().view);
                let stage = &mut *worker.stage.borrow_mut();
                keys.retain(|key| !evict_stored(node, stage, &view, key));
                worker.add_sums(stage);
            }
            worker.want_fan_out();
            worker.commit(worker.group()).await;
        }
    }

    /// Scans partitions. Also returns the live bytes of each.
    async fn measure(
        &self,
        ids: &[PartitionId],
        ranking: Ranking,
    ) -> (Usage, Vec<(PartitionId, u64)>) {
        let (mut usage, mut sizes) = (Usage::default(), Vec::new());
        for id in ids {
            let (before, mut from) = (usage.live, Some(Vec::new()));
            while let Some(page) = self.page(*id, &mut from, ranking).await {
                usage.dead += page.dead;
                usage.scanned += page.scanned;
                page.keys.iter().for_each(|it| usage.add(it.rank, it.bytes));
            }
            sizes.push((*id, usage.live - before));
        }
        (usage, sizes)
    }

    /// Reads the page at the cursor on a reader thread, and advances the cursor.
    async fn page(
        &self,
        id: PartitionId,
        cursor: &mut Option<Vec<u8>>,
        ranking: Ranking,
    ) -> Option<Page> {
        let (durable, from) = (Arc::clone(self.durable), cursor.take()?);
        let mut page = self
            .durable
            .run_blocking(move || durable.ranked_page(id, from, ranking))
            .await?;
        *cursor = page.next.take();
        Some(page)
    }
}
