//! Periodic tasks of the node.
//!
//! What one worker does for the node between commands: the clock of uses, expiry, eviction, forgetting, the
//! floor. Its writes go through the worker's stage like any other.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::env::clock::sleep;
use crate::node::keyspace::eviction::Room;
use crate::node::keyspace::expiry::{count_dead, forget, reap_due};
use crate::node::replication::routing_table::NodeIndex;
use crate::node::{Moment, Node, Stage};
use crate::repair::gc::{PERIODS, period_ms};
use crate::types::{Hlc, NodeId, PartitionId, WallMs};
use crate::worker::Worker;

/// How often.
const STEP: Duration = Duration::from_millis(100);

/// Keys reaped, and records forgotten, in one piece: well under a millisecond.
const BUDGET: usize = 500;

/// Pieces in one step while there is more to do. What expires or is deleted faster than they go piles up in memory: they
/// may take a third of the worker's time.
const PIECES_MAX: usize = 50;

/// How far the node's own writes are in its log is said every so many steps.
const OWN_STEPS: u64 = 10;

/// Whether partitions or dead records can go is looked at every so many steps, and in each while some go.
const LOOK_STEPS: u64 = 10;

/// The floor of a one-member cluster follows by so many of these: ten seconds.
const ALONE_AFTER: usize = 10;

/// Nothing has changed in the cluster for so long, as far as this node sees it: then what others own may go.
/// A node that stood in for owners has given them what it took by then, or knows that it has not.
const CALM: Duration = Duration::from_secs(10);

/// For so long before collections end at once, and before it is forgotten which increments were deleted: whoever was
/// away has heard by then that a deadline was moved, or what was deleted, or the others from it.
const CALM_TO_END: Duration = Duration::from_mins(1);

/// Since when the view has been the same.
struct Calm {
    number: u64,
    since: Instant,
}

impl Calm {
    /// Has nothing changed for so long, and is everybody there?
    fn is_for(&mut self, long: Duration, node: &Node) -> bool {
        let view = node.view.load();
        let now = node.clock.now();
        if view.number != self.number {
            (self.number, self.since) = (view.number, now);
        }
        let mut linked = view.nodes.iter().filter(|known| known.linked);
        let is_settled = view.layout == view.written && node.transfers.report().is_none();
        let belongs = view.node(NodeIndex::ME).is_some_and(|me| me.member);
        now.duration_since(self.since) >= long
            && is_settled
            && belongs
            && linked.all(|known| known.reachable)
    }

    /// Has everybody been there for long enough to have heard of what had been deleted before? Not while something is kept
    /// for somebody: after a long cut that can take longer.
    fn have_all_heard(&mut self, node: &Node) -> bool {
        self.is_for(CALM_TO_END, node) && node.keyspace.handoff.is_empty()
    }

    /// Lets go of one partition that other nodes own, if all is calm. True: there was one.
    fn let_go(&mut self, node: &Node) -> bool {
        if !self.is_for(CALM, node) {
            return false;
        }
        let (_, missed) = node.keyspace.handoff.metrics(node.keyspace.clock.last());
        if missed.keys + missed.partitions > 0 {
            return false;
        }
        let view = node.view.load();
        let mine = |id: &PartitionId| {
            view.route(*id)
                .keepers()
                .any(|owner| owner == NodeIndex::ME)
        };
        // By a newer view what has just come may be this node's to keep: as an owner, or for one that is away.
        let is_calm = || node.view.load().number == self.number;
        for id in node.keyspace.partition_ids().filter(|id| !mine(id)) {
            match node.keyspace.let_go(id, node.durable.as_deref(), is_calm) {
                Ok(false) => {}
                Ok(true) => return true,
                Err(_) => return false,
            }
        }
        false
    }
}

/// What this node has written itself, second by second.
#[derive(Default)]
struct Own {
    moments: VecDeque<Moment>,
    /// Groups of which the log says that it has them.
    told: u64,
}

impl Own {
    fn step(&mut self, node: &Node) {
        node.keyspace.tick(node.clock.wall());
        let Some(moment) = node.keyspace.moment_unless_busy() else {
            return;
        };
        self.moments.push_back(moment);
        // Whatever was there then was there later, too.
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
        // Alone, everything is known after ten seconds. Among several, owners tell each other
        // (`repair::gc`).
        if self.moments.len() > ALONE_AFTER
            && let Some(moment) = self.moments.pop_front()
            && moment.is_logged()
            && node.view.load().alone
        {
            node.keyspace.raise_own_floor(moment.at);
            if !node.view.load().alone {
                // Somebody has joined in this very moment.
                node.keyspace.floors.have_company();
            }
        }
    }
}

/// How old what is dead must be to be forgotten.
#[derive(Default)]
struct Age {
    /// The present period of the wall clock.
    period: u64,
    /// Hybrid time at the beginning of the last ones.
    stood: VecDeque<Hlc>,
    /// Hybrid time before all of these.
    past: Hlc,
}

impl Age {
    /// What was written after this is not forgotten yet. Hybrid time is nearly the same on all nodes, so owners
    /// forget the same records at the same moments, and their hash trees stay equal.
    ///
    /// Where a clock was ahead hybrid time stands still until the others have caught up with it. Then what it was some
    /// periods ago counts, which is nearly the same on all nodes, too; as a rule that is the earlier of the two.
    fn forget_until(&mut self, node: &Node) -> Hlc {
        if node.view.load().alone {
            return Hlc(u64::MAX);
        }
        let length = period_ms(&node.config.load());
        let (last, wall) = (node.keyspace.clock.last(), node.clock.wall().0);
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

/// Deadlines up to here are past by all clocks. A period later than what [`Age`] says where hybrid time is right: there
/// that decides, and owners forget at the same moments though their clocks differ.
fn ended(node: &Node) -> u64 {
    if node.view.load().alone {
        return u64::MAX;
    }
    let length = period_ms(&node.config.load());
    let period = node.clock.wall().0 / length;
    period.saturating_sub(PERIODS - 1) * length
}

/// Removes a node's clients from the wait queues when it becomes unreachable. `known`: the nodes that were down before.
fn remove_unreachable_waiters(node: &Node, known: &mut Vec<NodeId>, now: WallMs) {
    let view = node.view.load();
    let peers = (0..).map(NodeIndex).zip(&view.nodes).skip(1);
    let down = peers.filter(|(index, _)| !view.is_reachable(*index));
    let down: Vec<NodeId> = down.map(|(_, peer)| peer.id).collect();
    if down != *known {
        node.keyspace.remove_waiters(now, &down);
        *known = down;
    }
}

/// Every so many steps whoever waits and has not been heard of is forgotten.
const SILENT_STEPS: u64 = 100;

/// Runs as long as the worker lives.
pub(super) async fn housekeeping(worker: Rc<Worker>) {
    let node = Rc::clone(&worker).node.clone();
    let (mut own, mut age) = (Own::default(), Age::default());
    let mut calm = Calm {
        number: 0,
        since: node.clock.now(),
    };
    let mut down = Vec::new();
    let mut steps = 0_u64;
    let (mut lets_go, mut forgets) = (false, false);
    loop {
        sleep(STEP).await;
        let looks = steps.is_multiple_of(LOOK_STEPS);
        if lets_go || looks {
            lets_go = calm.let_go(&node);
        }
        node.look_at_clients();
        node.writes_since_flush();
        node.clients.follow_lines();
        let now = node.clock.wall();
        let seconds = node.mono_ms() / 1_000;
        node.keyspace
            .use_clock
            .store(seconds as u32, Ordering::Relaxed);
        node.lease_in_memory(now);
        node.keyspace.drop_idle_sieves(now);
        node.keyspace.tracking.publish_due(now);
        remove_unreachable_waiters(&node, &mut down, now);
        steps += 1;
        if steps.is_multiple_of(SILENT_STEPS) {
            node.keyspace.forget_silent_waiters(now);
            let is_there = |client| node.clients.get(client).is_some();
            node.backups.let_go(now, is_there);
        }
        if steps.is_multiple_of(OWN_STEPS) {
            own.step(&node);
        }
        let all_there = calm.have_all_heard(&node);
        let floors = &node.keyspace.floors;
        floors.all_there.store(all_there, Ordering::Relaxed);
        floors.ended.store(ended(&node), Ordering::Relaxed);
        let until = age.forget_until(&node);
        let before = floors.until.swap(until.0, Ordering::Relaxed);
        // Owners forget at the same moments: when a period is over.
        let looks = looks || before != until.0;
        forgets = tidy(&worker, now, forgets || looks).await;
    }
}

/// Reaps, evicts and, if it `looks`, forgets what is dead, piece by piece: between two others have their turn. True: some
/// of the dead were old enough to be looked at, and more may be soon.
async fn tidy(worker: &Worker, now: WallMs, looks: bool) -> bool {
    let node = &worker.node;
    let (mut reaps, mut forgets) = (!node.is_paused(), looks);
    let mut looked = 0;
    for _ in 0..PIECES_MAX {
        let grows = {
            let stage = &mut *worker.stage.borrow_mut();
            reaps = reaps && reap(worker, stage, now) >= BUDGET;
            if forgets {
                looked = forget(&node.keyspace, stage, now, BUDGET);
                forgets = looked >= BUDGET;
            }
            // A bound that was lowered is kept though nobody writes.
            let grows = node.make_room(stage) == Room::Growing;
            worker.add_sums(stage);
            grows
        };
        if worker.plane.borrow_mut().publish_events() {
            worker.want_fan_out();
        }
        if !(reaps || forgets || grows) {
            break;
        }
        tokio::task::yield_now().await;
    }
    if looks {
        count_dead(&node.keyspace);
    }
    // No reply rests on any of it: one group has it all, however many pieces there were.
    let is_staged = !worker.stage.borrow().is_empty();
    if is_staged {
        worker.commit(worker.group()).await;
    }
    looked > 0
}

/// Reaps one piece of what is past its deadline; how much was there?
fn reap(worker: &Worker, stage: &mut Stage, now: WallMs) -> usize {
    let keyspace = &worker.node.keyspace;
    let mut overdue = Vec::new();
    let reaped = reap_due(keyspace, stage, now, BUDGET, &mut overdue);
    let mut ended = 0;
    if !overdue.is_empty() {
        // The very first view is that of a node on its own, whatever it is a part of.
        let view = worker.node.view.load();
        let all_there =
            view.alone && view.number > 0 || keyspace.floors.all_there.load(Ordering::Relaxed);
        let grace = if all_there { 0 } else { keyspace.grace_ms() };
        ended = worker.plane.borrow_mut().end(stage, &overdue, grace);
        if ended > 0 {
            worker.want_fan_out();
        }
    }
    reaped + overdue.len().max(ended as usize)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::AtomicU64;

    use super::*;
    use crate::config::{Config, Engine};
    use crate::env::Clock;
    use crate::node::replication::routing_table::{Route, View};
    use crate::node::{Deadline, Locked};
    use crate::types::{Database, NodeId};

    /// Deleted increments were forgotten before the other side of a long cut was told of them, and it went on with its old
    /// sum.
    #[test]
    fn who_is_owed_something_has_not_heard_of_all() {
        let worker = Worker::alone();
        let node = &worker.node;
        let since = node.clock.now().checked_sub(CALM_TO_END);
        let mut calm = Calm {
            number: node.view.load().number,
            since: since.expect("time goes back that far"),
        };
        assert!(calm.have_all_heard(node));
        let stage = &mut worker.stage.borrow_mut();
        let handoff = &node.keyspace.handoff;
        handoff.note_partition(NodeId(2), PartitionId(0), stage);
        assert!(!calm.have_all_heard(node));
    }

    /// It waited a minute after its start, as if others could have moved the deadline.
    #[test]
    fn who_is_alone_ends_a_collection_at_once() {
        let worker = Worker::alone();
        let (node, stage) = (&worker.node, &mut *worker.stage.borrow_mut());
        let then = WallMs(node.clock.wall().0 - 2_000);
        let mut view = View::clone(&node.view.load());
        view.number += 1;
        node.view.store(Arc::new(view));
        let mut locked = Locked::new(&node.keyspace, Database(0), then, stage);
        locked.lock_one(b"s");
        let set = locked.change(b"s", crate::record::Kind::Set);
        set.expect("a set").add(b"m");
        let ends = locked.set_expiry(b"s", Some(WallMs(then.0 + 1_000)));
        assert_eq!(ends, Ok(true));
        drop(locked);
        assert_eq!(node.keyspace.count(Database(0)), 1);
        reap(&worker, stage, node.clock.wall());
        assert_eq!(node.keyspace.count(Database(0)), 0);
    }

    /// Its owners were taken for dead while partitions were let go of, and what this node had just taken for them went.
    #[test]
    fn a_partition_is_let_go_of_by_the_newest_view() {
        let node = Arc::clone(&Worker::alone().node);
        let mut view = View::clone(&node.view.load());
        let route = Route {
            owners: [NodeIndex(1)].into_iter().collect(),
            ..Route::default()
        };
        view.routes = vec![route; view.routes.len()].into();
        node.view.store(Arc::new(view.clone()));
        let now = node.clock.now();
        let calm = |number| Calm {
            number,
            since: now.checked_sub(CALM).expect("the machine runs for longer"),
        };
        let mut before = calm(view.number);
        let mut stage = Stage::unlogged();
        let mut locked = Locked::new(&node.keyspace, Database(0), node.clock.wall(), &mut stage);
        locked.lock_one(b"k");
        let set = locked.set(b"k", b"v", Deadline::Never);
        set.expect("there is room");
        drop(locked);
        let collisions = || node.keyspace.sums.collisions.load(Ordering::Relaxed);
        view.number += 1;
        let went = std::thread::scope(|scope| {
            let partition = node.keyspace.lock(node.keyspace.place(b"k").partition);
            let collided = collisions();
            let letting_go = scope.spawn(|| before.let_go(&node));
            // Until it waits for the partition.
            while collisions() == collided && !letting_go.is_finished() {
                std::thread::yield_now();
            }
            node.view.store(Arc::new(view.clone()));
            drop(partition);
            letting_go.join().expect("it comes to its end")
        });
        assert!(!went);
        assert_eq!(node.keyspace.count(Database(0)), 1);
        assert!(calm(view.number).let_go(&node));
        assert_eq!(node.keyspace.count(Database(0)), 0);
    }

    /// One node had been an hour ahead. For an hour nothing more was forgotten, and all that was deleted piled up.
    #[test]
    fn what_dies_while_hybrid_time_stands_still_is_forgotten_as_soon() {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        let time = Arc::new(AtomicU64::new(1_700_000_000_000));
        let clock = Clock::Manual(Arc::clone(&time));
        let node = Node::open(config, clock).expect("the memory engine opens nothing");
        let mut view = View::clone(&node.view.load());
        view.alone = false;
        node.view.store(Arc::new(view));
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

    /// Half of them stayed. Where as many came in each step memory grew without end.
    #[test]
    fn twenty_thousand_keys_that_end_at_once_are_gone_after_one_step() {
        let worker = Worker::alone();
        let node = &worker.node;
        let now = node.clock.wall();
        let end = WallMs(now.0 + 60_000);
        {
            let stage = &mut *worker.stage.borrow_mut();
            let mut locked = Locked::new(&node.keyspace, Database(0), now, stage);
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
