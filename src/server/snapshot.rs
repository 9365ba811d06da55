//! Coordinates a snapshot of the cluster for one client, and reads it page by page (`protocol::snapshot`).
//!
//! The seats first catch up with every acknowledged write. Then all nodes pause writes, they check that the seats lack
//! none, the seats freeze their partitions, and all nodes resume. RING BACKUP and SYNC call this. A mirror asks only
//! for the catch-up, so all tools that call a copy complete share that check.

use std::rc::Rc;
use std::time::{Duration, Instant};

use crate::commands::ring::name;
use crate::engine::replication::routing_table::{NodeIndex, NodeInfo};
use crate::env::clock::sleep;
use crate::env::{rng, task};
use crate::membership::losses::Loss;
use crate::membership::{Capability, Fact};
use crate::node::backup::{
    CATCH_UP_TIMEOUT, ClusterAsk, Cursor, NO_INSTANT, NO_SNAPSHOT, NOT_CAUGHT_UP, SILENT_MS,
    SLOW_SYNC, SnapshotSteps,
};
use crate::protocol::saved_floors::{NamedFloor, SavedFloors};
use crate::protocol::snapshot::{Answer, Step, after_freeze, after_pause, after_survey, seats_in};
use crate::replication::rpc;
use crate::resp::Value;
use crate::types::{NodeId, PartitionId, WallMs};
use crate::version::wire::codec;
use crate::worker::Worker;
use crate::worker::rpc::Calls;

/// The longest pause of writes on a LAN. Held writes notice its end within 10 ms.
const PAUSE_MS: u64 = 150;

/// The rounds, and the transactions that they wait for, take this many round trips.
const ROUND_TRIPS: u64 = 6;

/// The coordinator retries for this long, which outlasts a failover. Writes run for at least `RETRY_MS` between two
/// attempts.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_MS: u64 = 300;

/// A node answers the survey and the check at once, unless it is overloaded.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);

const READ_TIMEOUT: Duration = Duration::from_secs(25);
const RENEW_INTERVAL: Duration = Duration::from_secs(1);

const UNEXPECTED: &str = "a node has sent an unexpected reply";

/// A snapshot that has been taken.
pub(super) struct Taken {
    pub(super) time: WallMs,
    /// An upper bound on how long writes were held.
    pause: Duration,
}

/// The nodes of one attempt.
struct Round {
    worker: Rc<Worker>,
    id: u64,
    nodes: Vec<NodeIndex>,
}

impl Round {
    /// Runs a step on all nodes at once. Fails unless each of them succeeds.
    async fn ask(&self, step: Step, timeout: Duration) -> Result<Vec<Answer>, String> {
        let (worker, node) = (&self.worker, &self.worker.node);
        let (deadline, mut calls) = (node.clock.now() + timeout, Calls::new());
        let call = rpc::Snapshot::call(&(self.id, step.clone()));
        for to in self.nodes.iter().filter(|to| **to != NodeIndex::ME) {
            calls.send(worker, *to, &call);
        }
        let mut local = None;
        if let Some(position) = self.nodes.iter().position(|it| *it == NodeIndex::ME) {
            // The other steps have limits of their own, and must not stop halfway.
            let is_sync = matches!(step, Step::Sync { .. });
            let run = SnapshotSteps::new(node, self.id).run(step);
            let answer = if is_sync {
                let answer = tokio::time::timeout(timeout, run).await;
                answer.unwrap_or_else(|_| Answer::Refused {
                    reason: SLOW_SYNC.to_owned(),
                })
            } else {
                run.await
            };
            local = Some((position, answer));
        }
        let mut replies = calls.replies(worker, deadline).await;
        if let Some((position, answer)) = local {
            replies.insert(position, Ok(answer));
        }
        let answers = self.nodes.iter().zip(replies).map(|(to, reply)| {
            let who = || self.name_of(*to);
            match reply {
                Ok(Answer::Refused { reason }) => Err(format!("{}: {reason}", who())),
                reply => reply.map_err(|error| format!("{}: {error}", who())),
            }
        });
        answers.collect()
    }

    fn name_of(&self, at: NodeIndex) -> String {
        let routing = self.worker.node.routing();
        routing.node(at).map_or_default(name)
    }

    fn ids(&self, nodes: &[NodeIndex]) -> Result<Vec<NodeId>, String> {
        let routing = self.worker.node.routing();
        let ids = nodes.iter().map(|at| routing.node(*at).map(|it| it.id));
        Ok(ids.collect::<Option<_>>().ok_or("a node has left")?)
    }

    /// A node of these that runs 0.9.0, and so cannot take part in a catch-up.
    fn older_node(&self) -> Option<String> {
        let routing = self.worker.node.routing();
        let mut nodes = self.nodes.iter().filter_map(|at| routing.node(*at));
        let older = nodes.find(|it| !it.capabilities.contains(Capability::ReleaseTen));
        older.map(name)
    }

    /// Gives each seat every write that was acknowledged before, and returns the seats. The hints come first, because
    /// one may reach an owner other than the seat.
    async fn catch_up(&self, spreads: bool, end: Instant) -> Result<Vec<NodeIndex>, String> {
        let (node, up) = (&self.worker.node, self.ids(&self.nodes)?);
        let down: Vec<String> = unreachable(&self.worker).iter().map(name).collect();
        let losses = node.rebuild_state.unsettled.lock().clone();
        let survey = async || {
            let step = Step::Survey { up: up.clone() };
            let answers = self.ask(step, SURVEY_TIMEOUT).await?;
            after_survey(&answers, &down, node.routing().w).map(|()| answers)
        };
        let answers = survey().await?;
        let found = seats_in(&self.nodes, &answers, node.keyspace.partition_count())?;
        let seats = self.ids(&found)?;
        // A coordinator that is no owner can have the only copy of a key in its missed list.
        let check = Step::Check {
            seats: seats.clone(),
        };
        self.ask(check, SURVEY_TIMEOUT).await?;
        let left = end.saturating_duration_since(node.clock.now());
        let sync = Step::Sync {
            seats,
            up: up.clone(),
            // A loss is settled only once each write has several copies again.
            spreads: spreads || down.is_empty() && !losses.is_empty(),
        };
        self.ask(sync, left).await?;
        if down.is_empty() {
            let settle = |loss: Loss| {
                let ((name, value), stamp) = (loss.settlement, (loss.hlc, node.id));
                (name, Fact { stamp, value })
            };
            let settlements = losses.into_iter().map(settle);
            node.facts.enqueue_stamped(settlements.collect());
        } else {
            // A node may have lost a write before its seat has fetched that.
            survey().await?;
        }
        Ok(found)
    }

    /// Runs the rounds. Returns the node that has frozen each partition.
    async fn freeze(&self, end: Instant) -> Result<(Vec<NodeIndex>, Taken), String> {
        let node = &self.worker.node;
        let caught_up = match (self.older_node(), unreachable(&self.worker).first()) {
            _ if node.routing().alone => None,
            (None, _) => Some(self.catch_up(false, end).await?),
            // The hints and missed lists of all members show what a seat lacks.
            (Some(_), None) => None,
            (Some(older), Some(down)) => {
                let down = name(down);
                return Err(format!(
                    "{down} is unreachable, and {older} runs an older release"
                ));
            }
        };
        let lease_ms = PAUSE_MS + ROUND_TRIPS * node.routing().round_trip_ms();
        let (began, timeout) = (node.clock.now(), Duration::from_millis(2 * lease_ms));
        let paused = self.ask(Step::Pause { lease_ms }, timeout).await?;
        let seats = seats_in(&self.nodes, &paused, node.keyspace.partition_count())?;
        if caught_up.is_some_and(|it| it != seats) {
            return Err("a seat has moved".to_owned());
        }
        let routing = node.shared_routing();
        if !routing.alone {
            let seats = self.ids(&seats)?;
            self.ask(Step::Check { seats }, timeout).await?;
        }
        let time = node.clock.wall();
        after_freeze(&self.ask(after_pause(paused), timeout).await?)?;
        self.ask(Step::Resume, timeout).await?;
        let pause = node.clock.now().saturating_duration_since(began);
        Ok((seats, Taken { time, pause }))
    }

    /// Sends a step and ignores failures. Leases make up for a lost step.
    async fn notify(&self, step: Step) {
        let _ = self.ask(step, RENEW_INTERVAL).await;
    }

    /// Renews the snapshot until its client has finished, left or gone idle.
    async fn keep_alive(self, client: u64) {
        let node = &self.worker.node;
        let cursors = &node.snapshots.cursors;
        let is_read = |it: &Cursor| it.id == self.id && node.mono_ms() < it.used_ms + SILENT_MS;
        loop {
            sleep(RENEW_INTERVAL).await;
            if node.clients.get(client).is_none()
                || !cursors.lock().get(&client).is_some_and(is_read)
            {
                break;
            }
            self.notify(Step::Renew).await;
        }
        cursors.lock().retain(|_, cursor| cursor.id != self.id);
        self.notify(Step::Release).await;
    }
}

/// The unreachable members whose data has not been given up.
fn unreachable(worker: &Worker) -> Vec<NodeInfo> {
    let (members, routing) = (worker.refreshed().members(), worker.node.routing());
    let down = members.down.iter().filter_map(|at| routing.node(*at));
    down.filter(|it| !it.gone).cloned().collect()
}

/// Fails if a zone that can acknowledge local writes alone is unreachable. A backup instead lists its partitions.
pub(super) fn check_zones(worker: &Worker) -> Result<(), String> {
    let node = &worker.node;
    let (down, routing) = (unreachable(worker), node.routing());
    let is_up = |it: &&NodeInfo| it.linked && !it.gone && !down.iter().any(|down| down.id == it.id);
    let has_zone = |zone: &str| routing.nodes.iter().filter(is_up).any(|it| it.zone == zone);
    match down.iter().find(|it| !has_zone(&it.zone)) {
        Some(it) if node.keyspace.policies.load().has_local() => Err(format!(
            "{} is unreachable, and may have local writes",
            name(it)
        )),
        _ => Ok(()),
    }
}

/// Repeats an attempt on the reachable members. Each write is on W nodes, so fewer than W may be missing.
async fn retry<T>(
    worker: &Rc<Worker>,
    attempt: impl AsyncFn(&Round, Instant) -> Result<T, String>,
) -> Result<(Round, T), String> {
    let node = &worker.node;
    let (end, mut deadline) = (node.clock.now() + CATCH_UP_TIMEOUT, None);
    loop {
        let down: Vec<String> = unreachable(worker).iter().map(name).collect();
        if down.len() >= usize::from(node.routing().w.max(1)) {
            let down = down.join(", ");
            return Err(format!("too many nodes are unreachable: {down}"));
        }
        let round = Round {
            worker: Rc::clone(worker),
            id: rng::random_u64(),
            nodes: worker.refreshed().members().up,
        };
        let reason = match attempt(&round, end).await {
            Ok(outcome) => return Ok((round, outcome)),
            Err(reason) => reason,
        };
        round.notify(Step::Release).await;
        // The first attempt can spend long on its catch-up, so the retries count from its end.
        let now = node.clock.now();
        if now >= end.min(*deadline.get_or_insert(now + RETRY_TIMEOUT)) {
            return Err(reason);
        }
        tracing::debug!("retrying a snapshot or a catch-up: {reason}");
        sleep(Duration::from_millis(RETRY_MS + round.id % RETRY_MS)).await;
    }
}

/// Waits until a read of a majority shows every write that was acknowledged before. The error is the client's reply.
async fn catch_up(worker: &Rc<Worker>) -> Result<(), String> {
    let attempt = async |round: &Round, end| {
        if let Some(older) = round.older_node() {
            return Ok(Err(format!("ERR {older} runs an older release")));
        }
        round.catch_up(true, end).await?;
        check_zones(worker).map(Ok)
    };
    let outcome = retry(worker, attempt).await;
    outcome.map_err(|it| format!("{NOT_CAUGHT_UP}{it}"))?.1
}

/// Takes a snapshot, in place of the client's previous one. The error is the client's reply.
pub(super) async fn take(worker: &Rc<Worker>, client: u64) -> Result<Taken, String> {
    let node = &worker.node;
    node.snapshots.cursors.lock().remove(&client);
    let frozen = retry(worker, Round::freeze).await;
    let (round, (seats, taken)) = frozen.map_err(|it| format!("{NO_INSTANT}{it}"))?;
    tracing::info!(client, pause = ?taken.pause, "took a snapshot");
    let cursor = Cursor {
        id: round.id,
        seats,
        next: PartitionId(0),
        used_ms: node.mono_ms(),
    };
    node.snapshots.cursors.lock().insert(client, cursor);
    task::local("snapshot", round.keep_alive(client));
    Ok(taken)
}

/// The encoded floors of the client's snapshot.
async fn floors(worker: &Rc<Worker>, client: u64) -> Result<Vec<u8>, String> {
    let cursors = &worker.node.snapshots.cursors;
    let taken = cursors
        .lock()
        .get(&client)
        .map(|it| (it.id, it.seats.clone()));
    let (id, mut nodes) = taken.ok_or(NO_SNAPSHOT)?;
    let mut all = vec![NamedFloor::new(); nodes.len()];
    nodes.sort_unstable();
    nodes.dedup();
    let worker = Rc::clone(worker);
    let round = Round { worker, id, nodes };
    if round.older_node().is_none() {
        for answer in round.ask(Step::Floors, SURVEY_TIMEOUT).await? {
            let Answer::Floors { floors } = answer else {
                return Err(UNEXPECTED.to_owned());
            };
            for (partition, floor) in floors {
                *all.get_mut(usize::from(partition.0)).ok_or(UNEXPECTED)? = floor;
            }
        }
    }
    Ok(codec::encode(&SavedFloors::new(&all)))
}

/// Gives the seats all restored keys, and then the floors of their backup. The error is the client's reply.
async fn adopt(worker: &Rc<Worker>, floors: &SavedFloors) -> Result<(), String> {
    let attempt = async |round: &Round, end| {
        if let Some(older) = round.older_node() {
            return Ok(Err(format!("ERR {older} runs an older release")));
        }
        let node = &worker.node;
        let seats = if node.routing().alone {
            vec![node.id; node.keyspace.partition_count().into()]
        } else {
            round.ids(&round.catch_up(false, end).await?)?
        };
        let floors = floors.clone();
        let step = Step::Adopt { seats, floors };
        round.ask(step, SURVEY_TIMEOUT).await.map(|_| Ok(()))
    };
    let outcome = retry(worker, attempt).await;
    outcome.map_err(|it| format!("{NOT_CAUGHT_UP}{it}"))?.1
}

/// The next page of the client's snapshot, as an encoded frame. `None` after the last. An error ends the snapshot.
pub(super) async fn next_page(
    worker: &Rc<Worker>,
    client: u64,
) -> Result<Option<Box<[u8]>>, String> {
    let cursors = &worker.node.snapshots.cursors;
    let place = cursors.lock().get(&client).map(|it| {
        (
            it.id,
            it.next,
            it.seats.get(usize::from(it.next.0)).copied(),
        )
    });
    let (id, partition, seat) = place.ok_or(NO_SNAPSHOT)?;
    let round = Round {
        worker: Rc::clone(worker),
        id,
        nodes: seat.into_iter().collect(),
    };
    let answers = round.ask(Step::Read { partition }, READ_TIMEOUT).await;
    let mut cursors = cursors.lock();
    let end = match answers.map(|mut answers| answers.pop()) {
        Ok(Some(Answer::Page { frame, has_more })) => {
            if let Some(cursor) = cursors.get_mut(&client) {
                cursor.next.0 += u16::from(!has_more);
                cursor.used_ms = worker.node.mono_ms();
            }
            return Ok(Some(frame));
        }
        Ok(None) => Ok(None),
        Ok(Some(_)) => Err(UNEXPECTED.to_owned()),
        Err(reason) => Err(reason),
    };
    cursors.remove(&client);
    end
}

/// The reply to RING RESTORED, or to RING BACKUP CATCHUP, SNAPSHOT, FLOORS or PAGE.
pub(super) async fn reply(worker: &Rc<Worker>, client: u64, ask: ClusterAsk) -> Value {
    let field = |name: &str, number: u64| (Value::Bulk(name.into()), Value::Integer(number as i64));
    let ok = |()| Value::Simple("OK".to_owned());
    let reply = match ask {
        ClusterAsk::CatchUp => catch_up(worker).await.map(ok),
        ClusterAsk::Adopt(floors) => adopt(worker, &floors).await.map(ok),
        ClusterAsk::Floors => {
            let floors = floors(worker, client).await;
            floors.map(Value::Bulk).map_err(|it| format!("ERR {it}"))
        }
        ClusterAsk::Snapshot => take(worker, client).await.map(|Taken { time, pause }| {
            Value::Map(vec![
                field("time_ms", time.0),
                field("pause_us", pause.as_micros() as u64),
            ])
        }),
        ClusterAsk::Page => match next_page(worker, client).await {
            Ok(page) => Ok(page.map_or(Value::Null, |frame| Value::Bulk(frame.into_vec()))),
            Err(reason) => Err(format!("ERR {reason}")),
        },
    };
    reply.unwrap_or_else(Value::Error)
}
