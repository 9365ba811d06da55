//! Partition sync driver: exchanges a partition with another replica.
//!
//! It runs `protocol::partition_sync` on worker 0: it reads pages, offers them to the peer, and
//! sends records as operations on the worker's link. It also answers other nodes' offers.

mod compare;
mod markers;
mod pages;
mod records;
pub mod superseded;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use self::markers::ClaimMarkers;
use self::pages::Page;
pub use self::records::PageId;
use super::activation::ActivationState;
use super::anti_entropy::AntiEntropyState;
use super::catch_up::CatchUpState;
use super::gc::GcState;
use super::tree_builder::TreeBuilder;
use super::{Repair, RepairError};
use crate::env::clock::sleep;
use crate::env::task;
use crate::node::status::jobs::Job;
use crate::protocol::gc::Floors;
use crate::protocol::gc::retirement::Progress;
use crate::protocol::partition_sync::{Effect, Exchanges, Input, JobId, Purpose};
use crate::protocol::rebalance;
use crate::protocol::seat::Partitions;
use crate::types::{MonoMs, NodeId, PartitionId};
use crate::version::Floor;
use crate::worker::Worker;

/// The interval between checks of deadlines and of peer reachability.
pub const STEP: Duration = Duration::from_millis(20);

/// The interval while no sync is running.
const IDLE_STEP: Duration = Duration::from_millis(100);

/// The interval on a single node.
const ALONE_STEP: Duration = Duration::from_millis(250);

/// A peer's floor at the start of a sync.
struct PeerFloor {
    floor: Floor,
    /// The local count of floor losses at that time.
    lost: u64,
}

/// The end of a sync that replaces a missed list.
pub(super) struct EndedSync {
    pub(super) with: NodeId,
    pub(super) partition: PartitionId,
    pub(super) done: bool,
}

/// Runs this node's partition syncs, and the anti-entropy, GC and rebuild drivers that use them.
pub struct RepairDriver {
    pub worker: Rc<Worker>,
    repair: Rc<Repair>,
    pub machine: RefCell<Exchanges>,
    pub(super) trees: Rc<TreeBuilder>,
    pub(super) anti_entropy: AntiEntropyState,
    pub(super) gc: GcState,
    pub(super) activation: ActivationState,
    pub(super) catch_up: CatchUpState,
    /// The syncs in progress for this node's rebuild.
    pub(super) rebuild_syncs: RefCell<BTreeSet<(PartitionId, NodeId)>>,
    claim_markers: ClaimMarkers,
    /// The current page of each sync.
    pages: RefCell<BTreeMap<JobId, Page>>,
    peer_floors: RefCell<BTreeMap<JobId, PeerFloor>>,
    /// The syncs that must send the full floor with each page. An offer normally replaces the floor's old entries with
    /// a summary, which works only if the peer has the same old entries.
    unabridged: RefCell<BTreeSet<JobId>>,
    /// The handoff driver takes these.
    pub(super) ended: RefCell<Vec<EndedSync>>,
}

impl RepairDriver {
    /// Starts the driver's task, which runs for the lifetime of the worker.
    pub fn start(repair: Rc<Repair>) -> Rc<Self> {
        let exchanger = Rc::new(Self {
            worker: Rc::clone(&repair.worker),
            trees: TreeBuilder::new(Arc::clone(&repair.worker.node)),
            repair,
            machine: RefCell::default(),
            anti_entropy: AntiEntropyState::default(),
            gc: GcState::default(),
            activation: ActivationState::default(),
            catch_up: CatchUpState::default(),
            rebuild_syncs: RefCell::default(),
            claim_markers: ClaimMarkers::default(),
            pages: RefCell::default(),
            peer_floors: RefCell::default(),
            unabridged: RefCell::default(),
            ended: RefCell::default(),
        });
        task::local("exchanges", Rc::clone(&exchanger).run());
        task::local("catch-ups", Rc::clone(&exchanger).serve_catch_ups());
        exchanger
    }

    async fn run(self: Rc<Self>) {
        let mut up: BTreeMap<NodeId, bool> = BTreeMap::new();
        loop {
            let alone = self.worker.node.routing().alone;
            let is_idle = self.machine.borrow().load() == (0, 0) && self.trees.is_idle();
            sleep(match (alone, is_idle) {
                (true, _) => ALONE_STEP,
                (false, true) => IDLE_STEP,
                (false, false) => STEP,
            })
            .await;
            let routing = self.worker.node.shared_routing();
            for known in routing.nodes.iter().skip(1) {
                let before = up.insert(known.id, known.reachable);
                if before == Some(true) && !known.reachable {
                    self.worker.node.stats.jobs.forget(known.id);
                    self.step(Input::BelievedDown(known.id));
                }
            }
            let due = self.machine.borrow().deadline();
            if due.is_some_and(|at| at.0 <= self.worker.node.mono_ms()) {
                self.step(Input::Ticked);
            }
            self.rebuild_step(&routing);
            self.gc_step(&routing);
            self.horizon_step(&routing);
            self.report_releases(&routing);
            self.renewal_step(&routing);
            self.retirement_step(&routing);
            self.activation_step();
            self.compare_step();
        }
    }

    /// Starts the syncs for a seat claim.
    pub fn claimed(self: &Rc<Self>, purpose: Purpose, partitions: &Partitions, with: NodeId) {
        tracing::debug!(partitions = partitions.len(), %with, "syncing partitions for a seat claim");
        self.claim_markers.promised(with);
        for partition in partitions.iter() {
            self.step(Input::Wanted {
                with,
                partition,
                purpose,
            });
        }
    }

    /// Lowers the priority of the remaining claim syncs of these partitions.
    pub fn seated(self: &Rc<Self>, partitions: Partitions) {
        self.step(Input::Seated(partitions));
    }

    /// Starts the sync of a partition that changes owners.
    pub fn moved(self: &Rc<Self>, purpose: Purpose, partition: PartitionId, with: NodeId) {
        let node = &self.worker.node;
        node.transfers.began(partition, with, node.mono_ms());
        self.step(Input::Wanted {
            with,
            partition,
            purpose,
        });
    }

    fn missed_ended(&self, with: NodeId, partition: PartitionId, done: bool) {
        self.ended.borrow_mut().push(EndedSync {
            with,
            partition,
            done,
        });
    }

    fn move_ended(&self, ticket: u64, partition: PartitionId, with: NodeId, done: bool) {
        let how = rebalance::Input::Exchanged {
            ticket,
            partition,
            with,
            done,
        };
        let transfers = &self.worker.node.transfers;
        transfers.ended((partition, with), how);
    }

    /// Records the result of a page for operators.
    fn record(&self, job: JobId, result: &Result<(), RepairError>) {
        if let Some((with, partition)) = self.machine.borrow().pair(job) {
            let scope = Job::PartitionSync.with(with).on(partition);
            self.worker.node.record_job(scope, result);
        }
    }

    fn fail(self: &Rc<Self>, job: JobId, error: RepairError) {
        self.record(job, &Err(error));
        self.step(Input::Failed { job });
    }

    pub fn step(self: &Rc<Self>, input: Input) {
        let now = MonoMs(self.worker.node.mono_ms());
        let job = match &input {
            Input::Answered { job, .. } | Input::Sent { job } => Some(*job),
            _ => None,
        };
        let gives = job.is_some_and(|job| self.machine.borrow().gives(job));
        let mut effects = Vec::new();
        {
            let mut machine = self.machine.borrow_mut();
            machine.step(now, input, &mut effects);
            let mut pages = self.pages.borrow_mut();
            pages.retain(|job, _| machine.is_running(*job));
        }
        for effect in effects {
            self.execute(effect, job, gives);
        }
        let machine = self.machine.borrow();
        let mut peer_floors = self.peer_floors.borrow_mut();
        peer_floors.retain(|job, _| machine.is_running(*job));
        self.unabridged
            .borrow_mut()
            .retain(|job| machine.is_running(*job));
    }

    /// Executes one effect. `job` is the sync that the last input advanced, and may have finished. `gives`: that
    /// sync only sends.
    fn execute(self: &Rc<Self>, effect: Effect, job: Option<JobId>, gives: bool) {
        let this = Rc::clone(self);
        match effect {
            Effect::Look {
                job,
                with,
                partition,
            } => {
                task::local("exchange", this.compare_trees(job, with, partition));
            }
            Effect::Read {
                job,
                partition,
                range,
            } => {
                task::local("exchange", this.read(job, partition, range));
            }
            Effect::Offer { job, to, offer } => {
                debug_assert_eq!(self.machine.borrow().pair(job), Some((to, offer.partition)));
                task::local("exchange", this.offer(job, to, offer));
            }
            Effect::Send { job, to, wanted } => {
                task::local("exchange", this.send(job, to, wanted));
            }
            Effect::Done {
                with,
                partition,
                purpose,
            } => {
                let scope = Job::PartitionSync.with(with).on(partition);
                self.worker
                    .node
                    .record_job(scope, &Ok::<(), RepairError>(()));
                self.activation.sync_ended((with, partition), purpose, true);
                if purpose == Purpose::Repair {
                    // A repair may cover only some ranges.
                    return self.repaired(with, partition, true);
                }
                if gives || matches!(purpose, Purpose::CatchUp { .. }) {
                    // A node that has received none of the peer's records must not adopt the peer's floor. A catch-up
                    // needs no floor.
                    return self.done(partition, with, purpose);
                }
                let peer_floor = job.and_then(|job| self.peer_floors.borrow_mut().remove(&job));
                task::local("exchanged", async move {
                    // Adopt the floor before this copy counts as synced. It accounts for the tombstones that the peer
                    // has collected.
                    if let Some(it) = peer_floor.filter(|it| !it.floor.is_empty()) {
                        let floors = Floors::from([(partition, it.floor)]);
                        this.adopt_floors(&floors, it.lost).await;
                    }
                    if !this.make_durable(purpose).await
                        || matches!(purpose, Purpose::Claim(_))
                            && !this.claim_markers.fetch(&this.worker, with).await
                    {
                        return;
                    }
                    this.done(partition, with, purpose);
                    this.exchanged(partition, with);
                });
            }
            Effect::Owed {
                with,
                partition,
                ranges,
            } => {
                let routing = self.worker.node.routing();
                let owners = &routing.route(partition).owners;
                // An incoming owner needs no repair: it receives the entire partition
                // (`protocol::rebalance`).
                if routing
                    .index_of(with)
                    .is_some_and(|with| owners.contains(&with))
                {
                    self.step(Input::Differs {
                        with,
                        partition,
                        ranges,
                    });
                }
            }
            Effect::GivenUp {
                with,
                partition,
                purpose,
            } => match purpose {
                Purpose::Missed => {
                    self.activation
                        .sync_ended((with, partition), purpose, false);
                    self.missed_ended(with, partition, false);
                }
                Purpose::Move { ticket, .. } => self.move_ended(ticket, partition, with, false),
                Purpose::CatchUp { .. } => self.catch_up.sync_ended((with, partition), false),
                Purpose::Whole => self.end_rebuild_sync(partition, with),
                // The seat machine requests the sync again when the peer returns.
                Purpose::Claim(_) | Purpose::ZoneClaim(_) => {}
                Purpose::Repair => self.repaired(with, partition, false),
            },
        }
    }

    /// Persists and adopts floors, unless one was lost since `lost` was read.
    pub(super) async fn adopt_floors(&self, floors: &Floors, lost: u64) {
        let node = &self.worker.node;
        if let Some(disk) = &node.disk
            && !disk.log.keep_floors(floors, lost).await
        {
            return;
        }
        for id in floors.keys() {
            node.keyspace.wait_while_stuck(*id).await;
        }
        node.keyspace.raise_floors(floors, lost);
    }

    /// Reports a successful sync to the component that requested it.
    fn done(&self, partition: PartitionId, with: NodeId, purpose: Purpose) {
        match purpose {
            // The claim has asked again since this sync's last page, because of a write that it may have missed.
            Purpose::Claim(_) | Purpose::ZoneClaim(_)
                if self.machine.borrow().has(with, partition, purpose) => {}
            Purpose::Claim(claim) | Purpose::ZoneClaim(claim) => {
                let seats = &self.worker.node.seats;
                seats.exchanged(claim, partition, with);
            }
            Purpose::Missed => self.missed_ended(with, partition, true),
            Purpose::Move { ticket, .. } => self.move_ended(ticket, partition, with, true),
            Purpose::CatchUp { .. } => self.catch_up.sync_ended((with, partition), true),
            Purpose::Whole | Purpose::Repair => {}
        }
    }

    /// Reports the end of a repair to tombstone GC and to actor retirement. `done` is false if it was abandoned.
    fn repaired(&self, with: NodeId, partition: PartitionId, done: bool) {
        let mut rising = self.gc.rising.borrow_mut();
        rising.repaired(with, partition, done);
        let progress = if done {
            Progress::Synced
        } else {
            Progress::Failed
        };
        self.note_progress(with, [partition], progress);
        self.worker
            .node
            .replication
            .zone_lag
            .compared(with, &[partition], progress);
    }

    /// Fsyncs a moved or rebuilt partition if there are strong keys, because this copy replaces a fsynced one. Returns
    /// false if the commit log has failed.
    async fn make_durable(&self, purpose: Purpose) -> bool {
        let node = &self.worker.node;
        let is_new_copy =
            matches!(purpose, Purpose::Move { .. }) || node.rebuild_state.is_partial();
        let is_needed = is_new_copy && node.keyspace.policies.load().has_strong();
        !is_needed || self.worker.persist_all().await
    }

    fn is_urgent(&self, job: JobId) -> bool {
        self.machine.borrow().is_urgent(job)
    }
}
