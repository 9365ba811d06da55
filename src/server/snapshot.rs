//! Coordinates a snapshot of the cluster for one client, and reads it page by page (`protocol::snapshot`).
//!
//! A snapshot takes four rounds: all nodes pause writes, they check that the seats lack none, the seats freeze their
//! partitions, and all nodes resume. RING BACKUP and SYNC call this.

use std::rc::Rc;
use std::time::Duration;

use crate::commands::ring::name;
use crate::env::clock::sleep;
use crate::env::{rng, task};
use crate::membership::Capability;
use crate::node::backup::{Cursor, NO_INSTANT, NO_SNAPSHOT, SILENT_MS, SnapshotSteps};
use crate::node::replication::routing_table::NodeIndex;
use crate::protocol::snapshot::{Answer, Step, after_freeze, after_pause};
use crate::replication::rpc;
use crate::resp::Value;
use crate::types::{PartitionId, WallMs};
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

const READ_TIMEOUT: Duration = Duration::from_secs(25);
const RENEW_INTERVAL: Duration = Duration::from_secs(1);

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
            local = Some((position, SnapshotSteps::new(node, self.id).run(step).await));
        }
        let mut replies = calls.replies(worker, deadline).await;
        if let Some((position, answer)) = local {
            replies.insert(position, Ok(answer));
        }
        let answers = self.nodes.iter().zip(replies).map(|(to, reply)| {
            let who = || node.routing().node(*to).map(name).unwrap_or_default();
            match reply {
                Ok(Answer::Refused { reason }) => Err(format!("{}: {reason}", who())),
                reply => reply.map_err(|error| format!("{}: {error}", who())),
            }
        });
        answers.collect()
    }

    /// Runs the rounds. Returns the node that has frozen each partition.
    async fn freeze(&self) -> Result<(Vec<NodeIndex>, Taken), String> {
        let node = &self.worker.node;
        let lease_ms = PAUSE_MS + ROUND_TRIPS * node.routing().round_trip_ms();
        let (began, timeout) = (node.clock.now(), Duration::from_millis(2 * lease_ms));
        let paused = self.ask(Step::Pause { lease_ms }, timeout).await?;
        let paused = self.nodes.iter().copied().zip(paused);
        let (seats, freeze) = after_pause(paused, node.keyspace.partition_count())?;
        let routing = node.shared_routing();
        if !routing.alone && routing.supports(Capability::CheckedSnapshots) {
            let ids = seats.iter().map(|at| routing.node(*at).map(|it| it.id));
            let seats = ids.collect::<Option<_>>().ok_or("a seat has left")?;
            self.ask(Step::Check { seats }, timeout).await?;
        }
        let time = node.clock.wall();
        after_freeze(&self.ask(freeze, timeout).await?)?;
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

/// The reachable members. Each write is on W nodes, so fewer than W may be missing.
fn participants(worker: &Worker) -> Result<Vec<NodeIndex>, String> {
    let (members, routing) = (worker.refreshed().members(), worker.node.routing());
    let down = members.down.iter().filter_map(|at| routing.node(*at));
    let down: Vec<String> = down.filter(|it| !it.gone).map(name).collect();
    if down.len() >= usize::from(routing.w.max(1)) {
        return Err(format!(
            "too many nodes are unreachable: {}",
            down.join(", ")
        ));
    }
    Ok(members.up)
}

/// Takes a snapshot, in place of the client's previous one. The error is the client's reply.
pub(super) async fn take(worker: &Rc<Worker>, client: u64) -> Result<Taken, String> {
    let node = &worker.node;
    let deadline = node.clock.now() + RETRY_TIMEOUT;
    let refusal = |reason: String| format!("{NO_INSTANT}{reason}");
    node.snapshots.cursors.lock().remove(&client);
    loop {
        let (id, nodes) = (rng::random_u64(), participants(worker).map_err(refusal)?);
        let round = Round {
            worker: Rc::clone(worker),
            id,
            nodes,
        };
        let frozen = round.freeze().await;
        match frozen {
            Ok((seats, taken)) => {
                tracing::info!(client, pause = ?taken.pause, "took a snapshot");
                let cursor = Cursor {
                    id,
                    seats,
                    next: PartitionId(0),
                    used_ms: node.mono_ms(),
                };
                node.snapshots.cursors.lock().insert(client, cursor);
                task::local("snapshot", round.keep_alive(client));
                return Ok(taken);
            }
            Err(reason) => {
                round.notify(Step::Release).await;
                if node.clock.now() >= deadline {
                    return Err(refusal(reason));
                }
                tracing::debug!(client, "retrying a snapshot: {reason}");
                sleep(Duration::from_millis(RETRY_MS + id % RETRY_MS)).await;
            }
        }
    }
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
        Ok(Some(_)) => Err("a node has sent an unexpected reply".to_owned()),
        Err(reason) => Err(reason),
    };
    cursors.remove(&client);
    end
}

/// The reply to RING BACKUP SNAPSHOT if `begins`, or else to RING BACKUP PAGE.
pub(super) async fn reply(worker: &Rc<Worker>, client: u64, begins: bool) -> Value {
    if !begins {
        return match next_page(worker, client).await {
            Ok(page) => page.map_or(Value::Null, |frame| Value::Bulk(frame.into_vec())),
            Err(reason) => Value::Error(format!("ERR {reason}")),
        };
    }
    let field = |name: &str, number: u64| (Value::Bulk(name.into()), Value::Integer(number as i64));
    match take(worker, client).await {
        Ok(Taken { time, pause }) => Value::Map(vec![
            field("time_ms", time.0),
            field("pause_us", pause.as_micros() as u64),
        ]),
        Err(error) => Value::Error(error),
    }
}
