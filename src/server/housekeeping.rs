//! Periodic tasks of the node.
//!
//! One worker advances the LRU clock, expires and evicts keys, collects tombstones and raises the floors. Its writes go
//! through the worker's write batch like any others.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::config::memory_at_start;
use crate::env::clock::sleep;
use crate::node::clients::isolation::watch_isolation;
use crate::node::clients::message_bus::Bus;
use crate::node::clients::one_address::follow_seat;
use crate::node::keyspace::eviction::Room;
use crate::node::keyspace::expiry::{count_dead, forget, reap_due_except};
use crate::node::repair::gc::horizon::HorizonInputs;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::status::history::record_traffic;
use crate::node::status::memory_watch::follow_limit;
use crate::node::status::obstacles::measure_unevictable;
use crate::node::status::policy_advice::PolicyAdvisor;
use crate::node::transaction::LedgerScan;
use crate::node::{Locked, Moment, Node};
use crate::protocol::transaction::Key;
use crate::repair::gc::{PERIODS, period_ms};
use crate::replication::transaction::ColdKeys;
use crate::resp::OwnedArgv;
use crate::types::{Hlc, MonoMs, NodeId, PartitionId, WallMs};
use crate::worker::Worker;

/// The interval between steps.
const STEP: Duration = Duration::from_millis(100);

/// The keys expired or tombstones collected per chunk, which takes well under a millisecond.
const BUDGET: usize = 500;

/// The maximum chunks per step, about a third of the worker's time. Keys that expire or are deleted faster pile up in
/// memory.
const PIECES_MAX: usize = 50;

/// Steps between logging the watermark of this node's own writes.
const OWN_STEPS: u64 = 10;

/// Steps between checks for partitions to release and tombstones to collect. While there are some, every step checks.
const LOOK_STEPS: u64 = 10;

/// A single node's floor lags by this many watermarks: ten seconds.
const ALONE_AFTER: usize = 10;

/// How long the cluster must be stable before this node releases partitions that it does not own. By then a fallback
/// has delivered its writes to the owners, or knows that it has not.
const STABLE_BEFORE_RELEASE: Duration = Duration::from_secs(10);

/// How long the cluster must be stable before collections expire without a grace period, and deleted increments are
/// collected. By then a recovered node has exchanged its TTL changes and deletes with the others.
const STABLE_BEFORE_EXPIRY: Duration = Duration::from_mins(1);

/// Tracks how long the routing table has been unchanged.
struct StablePeriod {
    /// The version of the routing table that was first seen at `since`.
    number: u64,
    since: Instant,
}

impl StablePeriod {
    /// Whether the routing table has been unchanged for `long`, with all members reachable and no layout change in
    /// progress.
    fn is_for(&mut self, long: Duration, node: &Node) -> bool {
        let routing = node.routing();
        let now = node.clock.now();
        if routing.number != self.number {
            (self.number, self.since) = (routing.number, now);
        }
        let mut linked = routing.nodes.iter().filter(|known| known.linked);
        let is_settled = routing.layout == routing.written && node.transfers.report().is_none();
        let belongs = routing.node(NodeIndex::ME).is_some_and(|me| me.member);
        now.duration_since(self.since) >= long
            && is_settled
            && belongs
            && linked.all(|known| known.reachable)
    }

    /// Whether all nodes must have seen the earlier deletes by now. False while hints or missed keys remain, which can
    /// take longer after a long outage.
    fn have_all_heard(&mut self, node: &Node) -> bool {
        self.is_for(STABLE_BEFORE_EXPIRY, node) && node.keyspace.handoff.is_empty()
    }

    /// Releases one partition that this node does not own, if the cluster is stable. Returns whether it did.
    fn let_go(&mut self, node: &Node) -> bool {
        if !self.is_for(STABLE_BEFORE_RELEASE, node) {
            return false;
        }
        let (_, missed) = node.keyspace.handoff.metrics(node.keyspace.clock.last());
        if missed.keys + missed.partitions > 0 {
            return false;
        }
        let routing = node.routing();
        let mine = |id: &PartitionId| {
            routing
                .route(*id)
                .keepers()
                .any(|owner| owner == NodeIndex::ME)
        };
        let durable = node.durable.as_deref();
        if durable.is_some_and(|durable| !durable.has_room_for_release()) {
            return false;
        }
        // Under a newer routing table, this node may have just accepted a write as an owner or a fallback.
        let is_calm = || node.routing().number == self.number;
        for id in node.keyspace.partition_ids().filter(|id| !mine(id)) {
            match node.keyspace.let_go(id, durable, is_calm) {
                Ok(false) => {}
                Ok(true) => return true,
                Err(_) => return false,
            }
        }
        false
    }
}

/// The recent watermarks of this node's own writes, one per second. Each is a time up to which all those writes were in
/// the memtable.
#[derive(Default)]
struct Own {
    moments: VecDeque<Moment>,
    /// The group count of the last watermark that was logged.
    told: u64,
}

impl Own {
    /// Takes a new watermark, and logs the latest one whose writes are all in the commit log.
    fn step(&mut self, node: &Node) {
        node.keyspace.tick(node.clock.wall());
        let Some(moment) = node.keyspace.moment_unless_busy() else {
            return;
        };
        self.moments.push_back(moment);
        // The latest fully logged watermark covers all earlier ones.
        let last = self.moments.iter().rfind(|moment| moment.is_logged());
        if let Some(moment) = last.filter(|moment| moment.groups != self.told)
            && let Some(durable) = &node.durable
        {
            match durable.log_own(moment) {
                Ok(_) => self.told = moment.groups,
                Err(error) => {
                    tracing::error!(%error, "failed to write GC watermarks to the commit log");
                }
            }
        }
        // A single node raises its floor after ten seconds. In a cluster, owners exchange floors (`repair::gc`).
        if self.moments.len() > ALONE_AFTER
            && let Some(moment) = self.moments.pop_front()
            && moment.is_logged()
            && node.routing().alone
        {
            if moment.complete_until() < moment.at {
                // No other member is left that could have merged an intent.
                node.keyspace
                    .end_reservations(&LedgerScan::of(node).abandoned_reservations());
            }
            node.keyspace.raise_own_floor(moment.complete_until());
            if !node.routing().alone {
                // Another node has just joined.
                node.keyspace.floors.have_company();
            }
        }
    }
}

/// Decides when tombstones are old enough to collect.
#[derive(Default)]
struct Age {
    /// The present period of the wall clock.
    period: u64,
    /// The hybrid time at the start of each recent period.
    stood: VecDeque<Hlc>,
    /// The hybrid time at the start of the period before those.
    past: Hlc,
}

impl Age {
    /// Returns the time up to which tombstones may be collected. Hybrid time is nearly equal on all nodes, so owners
    /// collect the same records at the same moment, and their Merkle trees stay equal.
    ///
    /// After a clock was ahead, hybrid time stalls until the wall clocks catch up. The hybrid time of a few periods ago
    /// then applies, which is also nearly equal on all nodes. Normally it is the earlier of the two bounds.
    fn forget_until(&mut self, node: &Node) -> Hlc {
        if node.routing().alone {
            return Hlc(u64::MAX);
        }
        let length = period_ms(&node.config.load());
        let (last, wall) = (node.keyspace.clock.last(), node.time().certain().0);
        let period = wall / length;
        if self.period != period {
            self.period = period;
            self.stood.push_back(last);
            if self.stood.len() as u64 > PERIODS + 2 {
                self.past = self.stood.pop_front().unwrap_or_default();
            }
        }
        let now = last.wall().0.max(wall) / length;
        let usual = now.saturating_sub(PERIODS) * length;
        Hlc::from_wall(WallMs(usual)).max(self.past)
    }
}

/// Returns a time that has passed on all clocks, for expiry. It is normally one period later than the bound from
/// [`Age`]. So that bound decides, and owners collect at the same moment although their clocks differ.
fn ended(node: &Node) -> u64 {
    if node.routing().alone {
        return u64::MAX;
    }
    let length = period_ms(&node.config.load());
    let period = node.time().certain().0 / length;
    period.saturating_sub(PERIODS - 1) * length
}

/// Removes a node's clients from the wait queues when it becomes unreachable. `known`: the nodes that were down before.
fn remove_unreachable_waiters(node: &Node, known: &mut Vec<NodeId>, now: WallMs) {
    let routing = node.routing();
    let peers = (0..).map(NodeIndex).zip(&routing.nodes).skip(1);
    let down = peers.filter(|(index, _)| !routing.is_reachable(*index));
    let down: Vec<NodeId> = down.map(|(_, peer)| peer.id).collect();
    if down != *known {
        node.keyspace.remove_waiters(now, &down);
        *known = down;
    }
}

/// Steps between removals of blocked clients that have not renewed their places.
const SILENT_STEPS: u64 = 100;

/// Runs as long as the worker lives.
pub(super) async fn housekeeping(worker: Rc<Worker>) {
    let node = Rc::clone(&worker).node.clone();
    let (mut own, mut age) = (Own::default(), Age::default());
    let mut calm = StablePeriod {
        number: 0,
        since: node.clock.now(),
    };
    let mut down = Vec::new();
    let mut steps = 0_u64;
    let (mut lets_go, mut forgets) = (false, false);
    if let Some(durable) = &node.durable
        && let Some(moment) = node.keyspace.moment_unless_busy()
    {
        // Only an actor that has a floor can be retired, and this one may be killed within a second. Later steps report
        // a failure.
        let _ = durable.log_own(&moment);
    }
    let mut memory_bytes = memory_at_start();
    watch_isolation(&node);
    loop {
        sleep(STEP).await;
        let looks = steps.is_multiple_of(LOOK_STEPS);
        if lets_go || looks {
            lets_go = calm.let_go(&node);
        }
        node.look_at_clients();
        node.stats.track_flush(node.durable.as_deref());
        record_traffic(&node);
        node.clients.follow_lines();
        watch_isolation(&node);
        follow_seat(&node);
        PolicyAdvisor::of(&node).watch();
        node.stats.audit.report_omitted(node.mono_ms());
        follow_limit(&node, &mut memory_bytes);
        announce_sentinel_clients(&worker);
        let now = node.clock.wall();
        let seconds = node.mono_ms() / 1_000;
        node.keyspace
            .use_clock
            .store(seconds as u32, Ordering::Relaxed);
        node.lease_in_memory(now);
        node.snapshots.expire(node.mono_ms());
        node.fit_snapshots_to_disk(0);
        node.keyspace.drop_idle_sieves(now);
        node.keyspace.tracking.publish_due(now);
        Bus(&node).trim();
        Bus(&node).settle_debt();
        remove_unreachable_waiters(&node, &mut down, now);
        steps += 1;
        if steps.is_multiple_of(SILENT_STEPS) {
            node.keyspace.forget_silent_waiters(now);
            let is_there = |client| node.clients.get(client).is_some();
            node.backups.let_go(now, is_there);
        }
        if steps.is_multiple_of(OWN_STEPS) {
            own.step(&node);
            Bus(&node).prune_publishers();
            measure_unevictable(&node);
        }
        HorizonInputs::of(&node).observe();
        node.observe_outage();
        let all_there = calm.have_all_heard(&node);
        let floors = &node.keyspace.floors;
        floors.all_there.store(all_there, Ordering::Relaxed);
        floors.ended.store(ended(&node), Ordering::Relaxed);
        let until = age.forget_until(&node);
        let before = floors.until.swap(until.0, Ordering::Relaxed);
        // Always collect at the end of a period, so that all owners do it at the same moment.
        let looks = looks || before != until.0;
        forgets = tidy(&worker, node.time().certain(), forgets || looks).await;
        super::transaction::expire_strong_keys(&worker);
    }
}

/// Expires and evicts keys, and collects tombstones if `looks` is set. Yields between chunks. Returns whether it found
/// tombstones old enough to check, so that more may follow.
async fn tidy(worker: &Worker, now: WallMs, looks: bool) -> bool {
    let node = &worker.node;
    // Dropping a tombstone is logged, and must not take the last room on the disk.
    let has_room = || {
        node.durable
            .as_ref()
            .is_none_or(|it| it.may_remove().is_ok())
    };
    let (mut reaps, mut forgets) = (!node.is_paused(), looks && has_room());
    let mut looked = 0;
    for _ in 0..PIECES_MAX {
        reaps = reaps && reap(worker, now).await >= BUDGET;
        let grows = {
            let write_batch = &mut *worker.write_batch.borrow_mut();
            if forgets {
                looked = forget(&node.keyspace, write_batch, now, BUDGET);
                forgets = looked >= BUDGET;
            }
            // Enforce a lowered memory limit even if no client writes.
            let room = node.make_room(write_batch);
            let is_full = &node.stats.obstacles.is_memory_full;
            is_full.store(room == Room::Full, Ordering::Relaxed);
            worker.add_sums(write_batch);
            room == Room::Growing
        };
        worker.publish_events();
        if !(reaps || forgets || grows) {
            break;
        }
        tokio::task::yield_now().await;
    }
    if looks {
        count_dead(&node.keyspace);
    }
    // No reply depends on these writes, so one group commits all chunks.
    let has_writes = !worker.write_batch.borrow().is_empty();
    if has_writes {
        worker.commit(worker.group()).await;
    }
    looked > 0
}

/// Loads some cold keys whose expiry is due and observed.
async fn load_expired(worker: &Worker, now: WallMs) {
    /// A slow disk must not hold up the expiry of other keys.
    const WAIT: Duration = Duration::from_millis(50);

    let (node, keyspace) = (&worker.node, &worker.node.keyspace);
    // This also limits the load of a large collection to what decides whether it exists.
    let is_cold = |key: &Key| {
        let write_batch = &mut *worker.write_batch.borrow_mut();
        let mut keys = Locked::new(keyspace, key.database, now, write_batch);
        keys.try_lock_one(&key.name, None).is_ok() && keys.request_header(&key.name).is_pending()
    };
    let due = std::iter::from_fn(|| keyspace.cold_deadlines.pop_due(now)).take(BUDGET);
    let cold: ColdKeys = due
        .filter(is_cold)
        .map(|it| (it.database, it.name))
        .collect();
    if !cold.is_empty() {
        let _ = tokio::time::timeout(WAIT, node.load_each(&cold)).await;
    }
}

/// Removes one chunk of expired keys, and returns how many items it handled.
async fn reap(worker: &Worker, now: WallMs) -> usize {
    let keyspace = &worker.node.keyspace;
    let mut overdue = Vec::new();
    load_expired(worker, now).await;
    if keyspace.tracking.is_on() {
        // The routing table decides which replica reports an expiry.
        drop(worker.refreshed());
    }
    // `expired` must follow the events of the write that has set the TTL.
    let unpublished = |at| {
        worker
            .node
            .transactions
            .locks
            .retained_keys(at, MonoMs(worker.node.mono_ms()))
    };
    let reaped = reap_due_except(
        keyspace,
        &mut worker.write_batch.borrow_mut(),
        now,
        BUDGET,
        &mut overdue,
        &unpublished,
    );
    let mut ended = 0;
    if !overdue.is_empty() {
        let needs_contact = worker.refreshed().needs_contact_for(&overdue);
        if needs_contact {
            // A client may write one of the reaped keys meanwhile.
            worker.publish_events();
            worker.renew_contact().await;
        }
        let write_batch = &mut *worker.write_batch.borrow_mut();
        // Routing table 0 describes a single node even if the node belongs to a cluster.
        let routing = worker.node.routing();
        let all_there = routing.alone && routing.number > 0
            || keyspace.floors.all_there.load(Ordering::Relaxed);
        let grace = if all_there {
            0
        } else {
            keyspace.grace_ms().min(keyspace.floors.horizon_lag_ms(now))
        };
        ended = worker.plane.borrow_mut().end(write_batch, &overdue, grace);
        let strong = overdue
            .iter()
            .filter(|one| worker.plane.borrow().expires_by_transaction(&one.key));
        worker
            .transactions
            .expired
            .borrow_mut()
            .extend(strong.map(|one| Key::new(one.database, &one.key)));
        if ended > 0 {
            worker.want_fan_out();
        }
    }
    reaped + overdue.len().max(ended as usize)
}

/// Tells the other members which hosts have Sentinel clients. The host takes the place of the name in an address query,
/// which needs no capability: an earlier release ignores an unknown name.
fn announce_sentinel_clients(worker: &Worker) {
    for host in worker.node.steering.isolation.take_news() {
        let host = host.to_string();
        let query = OwnedArgv::from_words(
            ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", host.as_str()].map(str::as_bytes),
        );
        worker.refreshed().broadcast(query.argv());
        worker.want_fan_out();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicU64;

    use super::*;
    use crate::config::{Config, Engine};
    use crate::env::Clock;
    use crate::node::replication::routing_table::{Route, RoutingTable};
    use crate::node::{Deadline, Locked};
    use crate::types::{Database, NodeId};

    /// Regression: deleted increments were collected before the other side of a long network partition saw the delete,
    /// so it kept its old sum.
    #[test]
    fn a_missed_list_delays_collecting_deletes() {
        let worker = Worker::alone();
        let node = &worker.node;
        let since = node.clock.now().checked_sub(STABLE_BEFORE_EXPIRY);
        let mut calm = StablePeriod {
            number: node.routing().number,
            since: since.expect("time goes back that far"),
        };
        assert!(calm.have_all_heard(node));
        let write_batch = &mut worker.write_batch.borrow_mut();
        let handoff = &node.keyspace.handoff;
        handoff.note_partition(NodeId(2), PartitionId(0), write_batch);
        assert!(!calm.have_all_heard(node));
    }

    /// Regression: a single node waited a minute after startup, as if a peer could have changed the TTL.
    #[test]
    fn a_single_node_expires_a_collection_without_a_grace_period() {
        let worker = Worker::alone();
        let (node, mut write_batch) = (&worker.node, worker.write_batch.borrow_mut());
        let then = WallMs(node.clock.wall().0 - 2_000);
        let mut routing = RoutingTable::clone(&node.routing());
        routing.number += 1;
        node.view.store(Arc::new(routing));
        let mut locked = Locked::new(&node.keyspace, Database(0), then, &mut write_batch);
        locked.lock_one(b"s");
        let set = locked.change(b"s", crate::record::Kind::Set);
        set.expect("a set").add(b"m");
        let ends = locked.set_expiry(b"s", Some(WallMs(then.0 + 1_000)));
        assert_eq!(ends, Ok(true));
        drop(locked);
        drop(write_batch);
        assert_eq!(node.keyspace.count(Database(0)), 1);
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime
            .expect("a runtime")
            .block_on(reap(&worker, node.clock.wall()));
        assert_eq!(node.keyspace.count(Database(0)), 0);
    }

    /// Regression: the owners were marked down during a release, which dropped the writes that this node had just
    /// accepted for them.
    #[test]
    fn a_partition_is_released_only_under_the_latest_routing_table() {
        let node = Arc::clone(&Worker::alone().node);
        let mut routing = RoutingTable::clone(&node.routing());
        let route = Route {
            owners: [NodeIndex(1)].into_iter().collect(),
            ..Route::default()
        };
        routing.routes = vec![route; routing.routes.len()].into();
        node.view.store(Arc::new(routing.clone()));
        let now = node.clock.now();
        let calm = |number| StablePeriod {
            number,
            since: now
                .checked_sub(STABLE_BEFORE_RELEASE)
                .expect("the machine runs for longer"),
        };
        let mut before = calm(routing.number);
        let mut write_batch = crate::node::WriteBatch::unlogged();
        let mut locked = Locked::new(
            &node.keyspace,
            Database(0),
            node.clock.wall(),
            &mut write_batch,
        );
        locked.lock_one(b"k");
        let set = locked.set(b"k", b"v", Deadline::Never);
        set.expect("there is room");
        drop(locked);
        let collisions = || node.keyspace.sums.collisions.load(Ordering::Relaxed);
        routing.number += 1;
        let went = std::thread::scope(|scope| {
            let partition = node.keyspace.lock(node.keyspace.place(b"k").partition);
            let collided = collisions();
            let letting_go = scope.spawn(|| before.let_go(&node));
            // Wait until the thread blocks on the partition lock.
            while collisions() == collided && !letting_go.is_finished() {
                std::thread::yield_now();
            }
            node.view.store(Arc::new(routing.clone()));
            drop(partition);
            letting_go.join().expect("it comes to its end")
        });
        assert!(!went);
        assert_eq!(node.keyspace.count(Database(0)), 1);
        assert!(calm(routing.number).let_go(&node));
        assert_eq!(node.keyspace.count(Database(0)), 0);
    }

    /// Regression: after one node's clock was an hour ahead, no tombstone was collected for an hour.
    #[test]
    fn tombstones_are_collected_on_time_while_hybrid_time_stalls() {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        let time = Arc::new(AtomicU64::new(1_700_000_000_000));
        let clock = Clock::Manual(Arc::clone(&time));
        let node = Node::open(config, clock).expect("the memory engine opens nothing");
        let mut routing = RoutingTable::clone(&node.routing());
        routing.alone = false;
        node.view.store(Arc::new(routing));
        let died = node.keyspace.tick(node.clock.wall());
        time.fetch_sub(3_600_000, Ordering::Relaxed);
        assert!(ended(&node) < node.clock.wall().0);
        let (mut age, length) = (Age::default(), period_ms(&node.config.load()));
        let mut is_old = || age.forget_until(&node) >= died;
        assert!(!is_old());
        let periods = (1..100).find(|_| {
            time.fetch_add(length, Ordering::Relaxed);
            is_old()
        });
        assert_eq!(periods, Some(PERIODS + 2));
    }

    /// Regression: only half of them were removed, so memory grew without bound at this expiry rate.
    #[test]
    fn twenty_thousand_keys_expire_in_one_step() {
        let worker = Worker::alone();
        let node = &worker.node;
        let now = node.clock.wall();
        let end = WallMs(now.0 + 60_000);
        {
            let write_batch = &mut *worker.write_batch.borrow_mut();
            let mut locked = Locked::new(&node.keyspace, Database(0), now, write_batch);
            for number in 0..20_000_u32 {
                let key = number.to_le_bytes();
                locked.lock_one(&key);
                let set = locked.set(&key, b"v", Deadline::At(end));
                set.expect("there is room");
            }
        }
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let runtime = runtime.expect("a runtime");
        // Nothing expires during CLIENT PAUSE.
        node.paused_until.store(u64::MAX, Ordering::Relaxed);
        runtime.block_on(tidy(&worker, end, false));
        assert_eq!(node.keyspace.count(Database(0)), 20_000);
        node.paused_until.store(0, Ordering::Relaxed);
        runtime.block_on(tidy(&worker, end, false));
        assert_eq!(node.keyspace.count(Database(0)), 0);
    }
}
