//! Drives eviction on a cluster of memory engines.
//!
//! A node over its memory limit works in rounds. It chooses keys (*nominees*), asks their seats to evict them, and
//! receives a verdict for each key.

use std::rc::Rc;
use std::time::Duration;

use super::retry::RETRY;
use crate::env::clock::sleep;
use crate::node::keyspace::eviction::replicated::{Evictor, Verdict};
use crate::node::replication::routing_table::NodeIndex;
use crate::protocol::transaction::{Key, codec};
use crate::replication::{PendingReplies, rpc};
use crate::types::{Database, NodeId};
use crate::worker::Worker;

/// A seat that needs longer than this, apart from the round trip, counts as having declined.
const SEAT_TIMEOUT_MS: u64 = 250;

/// Runs rounds whenever the node is over its limit, for as long as the worker lives.
pub(super) async fn evict(worker: Rc<Worker>) {
    loop {
        worker
            .node
            .keyspace
            .eviction
            .pressure
            .is_over
            .notified()
            .await;
        while let Some(has_evicted) = round(&worker).await {
            if has_evicted {
                tokio::task::yield_now().await;
            } else {
                sleep(RETRY).await;
                break;
            }
        }
    }
}

/// Returns whether a key was evicted. `None`: the node is within its limit.
async fn round(worker: &Worker) -> Option<bool> {
    let node = &worker.node;
    let nominees = with_evictor(worker, |mut it| it.nominate())??;
    let (mut pending, mut asked, mut verdicts) =
        (PendingReplies::default(), Vec::new(), Vec::new());
    for (seat, keys) in nominees {
        if seat == NodeIndex::ME {
            let own = with_evictor(worker, |mut it| it.serve(node.id, &keys));
            verdicts.extend(keys.into_iter().zip(own.unwrap_or_default()));
        } else if worker.plane.borrow().is_up(seat) {
            let body = codec::encode(&keys);
            worker
                .plane
                .borrow_mut()
                .inquire(seat, [rpc::EVICT, &body].into_iter(), &mut pending);
            asked.push(keys);
        } else {
            verdicts.extend(keys.into_iter().map(|key| (key, Verdict::Declined)));
        }
    }
    worker.want_fan_out();
    let time_limit = Duration::from_millis(SEAT_TIMEOUT_MS + node.view.load().round_trip_ms());
    worker
        .settle(&mut pending, node.clock.now() + time_limit)
        .await;
    for (keys, reply) in asked.into_iter().zip(pending.take_answers()) {
        let mut bytes = reply
            .as_deref()
            .and_then(rpc::bulk)
            .unwrap_or_default()
            .iter()
            .copied();
        verdicts.extend(
            keys.into_iter()
                .map(|key| (key, Verdict::from_byte(bytes.next()))),
        );
    }
    with_evictor(worker, |mut it| {
        let evicted = verdicts
            .iter()
            .filter(|(key, verdict)| it.conclude(key, *verdict));
        evicted.count() > 0
    })
}

/// Answers [`rpc::EVICT`] with one byte for each nominee. An empty answer declines all.
pub(super) async fn serve(worker: &Worker, from: NodeId, body: &[u8]) -> Vec<u8> {
    let nominees = codec::decode::<Vec<Key>>(body).ok();
    let nominees = nominees.filter(|keys| keys.iter().all(|key| key.database < Database::INTERNAL));
    let verdicts = nominees.and_then(|keys| with_evictor(worker, |mut it| it.serve(from, &keys)));
    // The removals leave before the answer, or the peer would nominate more keys for the same excess.
    worker.commit(worker.group()).await;
    verdicts.into_iter().flatten().map(|it| it as u8).collect()
}

fn with_evictor<T>(worker: &Worker, act: impl FnOnce(Evictor<'_>) -> T) -> Option<T> {
    let stage = &mut *worker.stage.borrow_mut();
    worker.plane.borrow_mut().refresh(stage);
    let result = act(Evictor::new(&worker.node, stage)?);
    worker.add_sums(stage);
    Some(result)
}
