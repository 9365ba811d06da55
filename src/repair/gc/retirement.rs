//! Runs the rounds that retire dead actors (`protocol::gc::retirement`), and raises their floors. Each round also
//! raises those of former writers (`engine::repair::gc::former_writers`).

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::horizon::pairs;
use super::period_ms;
use super::replication_barrier::Barrier;
use crate::engine::Keyspace;
use crate::engine::repair::gc::former_writers::{FormerWriters, Writer};
use crate::engine::repair::gc::retirement::Retired;
use crate::engine::replication::routing_table::{NodeIndex, RoutingTable};
use crate::engine::sim_hooks::observer;
use crate::engine::transaction::{IntentActors, LedgerScan};
use crate::env::clock::sleep;
use crate::env::task;
use crate::node::repair::census::census_answer;
use crate::node::status::jobs::Job;
use crate::protocol::gc::Floors;
use crate::protocol::gc::retirement::{Census, Next, Pair, Presence, Progress, Round};
use crate::protocol::seat::Partitions;
use crate::repair::anti_entropy::others;
use crate::repair::partition_sync::RepairDriver;
use crate::replication::rpc;
use crate::types::injected::{Bug, inject, is_injected};
use crate::types::{ActorIndex, Hlc};
use crate::version::Floor;

/// The interval between checks whether a pass is over.
const POLL: Duration = Duration::from_millis(250);

/// What a round starts from. While this is unchanged, another starts only if a record needs one.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Inputs {
    actors: usize,
    layout: u64,
    floor_losses: u64,
    floor_entries: usize,
    /// The last drop of this node's own writes that its floor has not passed, in the partitions that it owns.
    dropped: Option<Hlc>,
    /// The releases that peers have reported.
    releases: u64,
}

impl Inputs {
    fn of(keyspace: &Keyspace, routing: &RoutingTable) -> Self {
        let mut inputs = Self {
            actors: keyspace.actors_met(),
            layout: routing.layout,
            floor_losses: keyspace.floors.lost(),
            releases: keyspace.floors.releases.received(),
            ..Self::default()
        };
        for id in keyspace.partition_ids() {
            if let Ok(partition) = keyspace.lock_unless_busy(id) {
                inputs.floor_entries += partition.floor.len();
                if routing.route(id).mine && !partition.has_own_writes(keyspace.actor()) {
                    inputs.dropped = inputs.dropped.max(partition.last_dropped);
                }
            }
        }
        inputs
    }
}

/// The result of a successful round.
struct Proof {
    retired: Floor,
    first: Census,
    /// This node's intents before the last pass.
    intents: IntentActors,
}

/// The state of the retirement driver.
#[derive(Default)]
pub(in crate::repair) struct Rounds {
    running: RefCell<Option<Round>>,
    /// The earliest start of the next round, or 0 before the first check.
    next_ms: Cell<u64>,
    /// The inputs of the last successful round.
    done_for: Cell<Inputs>,
    /// The actors that were still running in that round.
    living: RefCell<Vec<ActorIndex>>,
}

impl Rounds {
    /// Passes anti-entropy's progress to the running round, if there is one.
    pub(super) fn note(&self, pair: Pair, progress: Progress) {
        if let Some(round) = &mut *self.running.borrow_mut() {
            round.note(pair, progress);
        }
    }

    fn is_comparing(&self) -> bool {
        self.running
            .borrow()
            .as_ref()
            .is_some_and(|round| !round.is_pass_over())
    }
}

impl RepairDriver {
    /// Starts a round if an actor may have died, if a record waits for the floor of a dead one, or if a partition has
    /// a former writer. So do abandoned reservations: a round brings every write that another seat has merged from
    /// their intents.
    pub(in crate::repair) fn retirement_step(self: &Rc<Self>, routing: &Arc<RoutingTable>) {
        let (node, rounds) = (&self.worker.node, &self.gc.rounds);
        let (keyspace, now) = (&node.keyspace, node.mono_ms());
        if rounds.next_ms.get() == 0 || !self.is_stable(routing) {
            // Let the cluster recover first. A round would most likely be abandoned.
            return rounds
                .next_ms
                .set(now + node.config.load().repair.forget_after_ms);
        }
        if now < rounds.next_ms.get() || rounds.running.borrow().is_some() {
            return;
        }
        rounds.next_ms.set(now + period_ms(&node.config.load()));
        let inputs = Inputs::of(keyspace, routing);
        let is_dead = |actor| !rounds.living.borrow().contains(&actor);
        let is_awaited = keyspace
            .floors
            .retirement
            .uncovered
            .lock()
            .iter()
            .any(|(actor, _)| is_dead(actor));
        let members = routing.nodes.iter().filter(|known| !known.gone).count();
        let is_unneeded =
            inputs.actors <= members && inputs.dropped.is_none() && inputs.releases == 0;
        let is_done = is_unneeded || inputs == rounds.done_for.get() && !is_awaited;
        let abandoned = LedgerScan::of(node.engine()).abandoned_reservations();
        if is_done && abandoned.is_empty() {
            return;
        }
        let mut partitions = Partitions::new();
        for id in keyspace
            .partition_ids()
            .filter(|id| routing.route(*id).mine)
        {
            partitions.insert(id);
        }
        let actors = keyspace.actors.lock().entries().iter().copied().collect();
        rounds
            .running
            .replace(Some(Round::new(actors, pairs(routing))));
        let (this, routing) = (Rc::clone(self), Arc::clone(routing));
        task::local("retirement", async move {
            if let Some(proof) = this.run_round(&routing).await {
                this.worker.node.keyspace.end_reservations(&abandoned);
                let (floors, is_complete) = this.cover_writers(&routing, &proof).await;
                let retired = Retired {
                    actors: Arc::new(proof.retired),
                    partitions,
                    lost: inputs.floor_losses,
                };
                this.retire(retired, floors).await;
                if is_complete {
                    this.gc.rounds.done_for.set(inputs);
                }
            } else {
                tracing::debug!("abandoned a round of retirement: the cluster has not settled");
            }
            this.gc.rounds.running.replace(None);
        });
    }

    /// Tells the owners of the partitions that this node has released, so that they begin a round.
    pub(in crate::repair) fn report_releases(self: &Rc<Self>, routing: &Arc<RoutingTable>) {
        if !routing.covers_former_writers() || !self.is_stable(routing) {
            return;
        }
        let unsent = self.worker.node.keyspace.floors.releases.take_unsent();
        if unsent.is_empty() {
            return;
        }
        let (worker, routing) = (Rc::clone(&self.worker), Arc::clone(routing));
        task::local("releases", async move {
            let (node, keyspace) = (&worker.node, &worker.node.keyspace);
            let mut failed = Floors::new();
            for (id, entries) in unsent {
                let named = entries
                    .iter()
                    .filter_map(|(it, _)| keyspace.actors.lock().actor(it));
                let call = rpc::Released::call(&(id, named.collect()));
                for owner in others(&routing, id) {
                    let reply = worker.call(owner, &call).await;
                    node.record_job(Job::Retirement.with(owner), &reply);
                    if reply.is_err() {
                        failed.insert(id, entries.clone());
                    }
                }
            }
            let pause = Duration::from_millis(period_ms(&node.config.load()));
            sleep(pause).await;
            for (id, entries) in &failed {
                keyspace.floors.releases.queue(*id, entries);
            }
        });
    }

    /// Whether the nodes and the layout are still those of `before`, and all nodes are reachable.
    pub(super) fn is_stable(&self, before: &RoutingTable) -> bool {
        let (node, routing) = (&self.worker.node, self.worker.node.routing());
        let mut peers = routing
            .nodes
            .iter()
            .skip(1)
            .chain(before.nodes.iter().skip(1));
        let are_all_there = peers.all(|known| known.gone || known.reachable);
        inject!(Bug::UnreachableIsDead, are_all_there = true);
        !routing.alone
            && !node.keyspace.eviction.is_on()
            && (routing.layout, routing.written) == (before.layout, before.layout)
            && routing.nodes.len() == before.nodes.len()
            && routing.knows_members
            && are_all_there
    }

    /// Returns `None` if the cluster has changed.
    async fn run_round(&self, routing: &RoutingTable) -> Option<Proof> {
        let rounds = &self.gc.rounds;
        let (mut first, mut intents) = (None, None);
        loop {
            let census = self.census(routing).await?;
            first.get_or_insert_with(|| census.clone());
            let next = rounds.running.borrow_mut().as_mut()?.counted(&census);
            match next {
                Next::Abandon => return None,
                Next::Pass => {
                    intents = LedgerScan::of(self.worker.node.engine()).actors_with_intents();
                }
                Next::Retire(dead, until) => {
                    debug_assert!(census.values().all(|it| !dead.contains(&it.actor)));
                    let actors = self.worker.node.keyspace.actors.lock();
                    rounds.living.replace(
                        census
                            .values()
                            .filter_map(|it| actors.index(it.actor))
                            .collect(),
                    );
                    let retired = dead
                        .iter()
                        .filter_map(|it| Some((actors.index(*it)?, until)));
                    return Some(Proof {
                        retired: retired.collect(),
                        first: first?,
                        intents: intents?,
                    });
                }
            }
            while rounds.is_comparing() && self.is_stable(routing) {
                sleep(POLL).await;
            }
        }
    }

    /// Asks every member which actors can still write, and then checks that all earlier writes have reached their
    /// owners and that no other node holds any. Returns `None` if a step fails.
    async fn census(&self, routing: &RoutingTable) -> Option<Census> {
        let node = &self.worker.node;
        let mut census = Census::from([(node.id, census_answer(node)?)]);
        for known in routing
            .nodes
            .iter()
            .skip(1)
            .filter(|known| !known.gone && known.reachable)
        {
            let answer = self.worker.call(known.id, &rpc::Census::call(&())).await;
            node.record_job(Job::Retirement.with(known.id), &answer);
            census.insert(known.id, answer.ok()?);
        }
        let barrier = Barrier(&self.worker);
        let within = Duration::from_millis(routing.request_timeout_ms);
        if is_injected(Bug::UnreachableIsDead) {
            return self.is_stable(routing).then_some(census);
        }
        let is_delivered = barrier.is_everywhere(within).await
            && barrier.all_reached(rpc::Level::Complete, within).await;
        (is_delivered && self.is_stable(routing)).then_some(census)
    }

    /// The floors of the former writers of this node's partitions, and whether none is left for another round.
    async fn cover_writers(&self, routing: &RoutingTable, proof: &Proof) -> (Floors, bool) {
        let node = &self.worker.node;
        let mut members = Vec::new();
        for (id, &Presence { actor, clock, .. }) in &proof.first {
            // The barriers of a census ask only the members.
            let is_member = |at: &NodeIndex| routing.node(*at).is_some_and(|it| it.member);
            if let Some(at) = routing.index_of(*id).filter(is_member) {
                for (index, actor) in node.keyspace.actors.lock().of_incarnation(actor) {
                    members.push((
                        at,
                        Writer {
                            actor,
                            index,
                            clock,
                        },
                    ));
                }
            }
        }
        let raises_others = routing.covers_former_writers();
        let former = FormerWriters(&node.keyspace);
        let (mut floors, mut is_complete) = (Floors::new(), true);
        for id in node.keyspace.partition_ids() {
            let route = routing.route(id);
            let is_writer =
                |at| at == NodeIndex::ME || raises_others && !route.owners.contains(&at);
            if route.mine {
                node.keyspace.wait_while_stuck(id).await;
                let writers = members.iter().filter(|(at, _)| is_writer(*at));
                is_complete &=
                    former.cover(id, writers.map(|(_, it)| *it), &proof.intents, &mut floors);
            }
        }
        (floors, is_complete)
    }

    /// Applies the result of a round. Adopts `floors`, raises those of the retired actors over the writes that records
    /// are waiting for, and publishes the actors so that counters can fold their increments together.
    async fn retire(&self, mut retired: Retired, mut floors: Floors) {
        let keyspace = &self.worker.node.keyspace;
        let retirement = &keyspace.floors.retirement;
        let uncovered = std::mem::take(&mut *retirement.uncovered.lock());
        let mut members = Floor::default();
        for id in retired.partitions.iter() {
            keyspace.wait_while_stuck(id).await;
            let floor = Arc::clone(&keyspace.lock(id).floor);
            members.join(&floor);
            for (actor, to) in uncovered.iter() {
                if let (Some(until), Some(_)) = (retired.actors.get(actor), floor.get(actor)) {
                    floors.entry(id).or_default().raise(actor, to.min(until));
                }
            }
        }
        if !floors.is_empty() {
            observer::retiring(keyspace, &floors);
            self.adopt_floors(&floors, retired.lost).await;
        }
        // Leave out actors without a floor. Such an actor may be known only from a backup, and restoring a later backup
        // may bring more of its increments.
        let actors: Floor = retired
            .actors
            .iter()
            .filter(|(actor, _)| members.get(*actor).is_some())
            .collect();
        retired.actors = Arc::new(actors);
        tracing::debug!(actors = retired.actors.len(), "retired dead actors");
        retirement.retired.store(Some(Arc::new(retired)));
    }
}
