//! Holds this node's subscribers and blocked clients to what a run has assumed of them, until its commit has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::commands::{Complete, Serving};
use crate::env::clock::sleep;
use crate::node::Node;
use crate::node::clients::channel_pins::ChannelPin;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::transaction::Text;
use crate::replication::rpc;
use crate::types::planted::{Wrong, is_planted};
use crate::worker::Worker;
use crate::worker::rpc::Calls;
use crate::worker::transactions::Queued;

/// A node that takes longer to count its subscribers counts as having none.
const SUBSCRIBER_COUNT_TIMEOUT: Duration = Duration::from_millis(250);

/// A commit gives way to waiting subscribers for at most this long. They may wait for a commit that needs its locks.
const YIELD_MAX_MS: u64 = 1_000;
const YIELD_POLL: Duration = Duration::from_millis(1);

/// The state of one attempt.
#[derive(Debug, Default)]
pub(super) struct Observers {
    /// It stays for the next run, so that a slow script does not lose every race with the subscribers.
    pin: Option<Arc<ChannelPin>>,
    /// A run has been repeated for a client that blocked meanwhile. Later ones count as arriving after the commit.
    has_admitted_arrivals: bool,
}

impl Observers {
    /// Pins the channels of a run, and claims the calls that it has served. False: the run must be repeated.
    pub(super) async fn hold(
        &mut self,
        node: &Node,
        jobs: &mut [Queued],
        complete: &mut Complete,
    ) -> bool {
        self.hold_subscribers(node, complete).await && self.hold_blocked(node, jobs, complete).await
    }

    async fn hold_subscribers(&mut self, node: &Node, complete: &mut Complete) -> bool {
        if is_planted(Wrong::SubscribersChangeInCommit) {
            return true;
        }
        let executed = complete.results.iter().flatten().flatten();
        let messages = executed.flat_map(|it| it.published.iter().chain(&it.published_after));
        let channels: BTreeSet<Text> = messages
            .filter_map(|it| it.argv().get(1).map(Text::from))
            .collect();
        if channels.is_empty() {
            return true;
        }
        let (pins, limit_ms) = (&node.channel_pins, node.mono_ms() + YIELD_MAX_MS);
        let mut has_yielded = false;
        while self.pin.is_none()
            && pins.has_waiter(&channels, node.mono_ms())
            && node.mono_ms() < limit_ms
        {
            has_yielded = true;
            sleep(YIELD_POLL).await;
        }
        self.pin = Some(Arc::new(pins.pin(channels, node.mono_ms())));
        for executed in complete.results.iter_mut().flatten().flatten() {
            executed.pin.clone_from(&self.pin);
        }
        let mut counted = complete.subscribers.iter();
        !has_yielded
            && counted.all(|(it, count)| node.pubsub.receivers(&it.name, it.is_sharded) == *count)
    }

    async fn hold_blocked(
        &mut self,
        node: &Node,
        jobs: &mut [Queued],
        complete: &mut Complete,
    ) -> bool {
        let mut written = complete.effects.iter().map(|it| &it.key);
        if complete.arrivals != node.blocked.arrivals()
            && written.any(|key| node.blocked.is_awaited(key.database, &key.name))
            && !std::mem::replace(&mut self.has_admitted_arrivals, true)
        {
            return false;
        }
        for Serving { call, job, service } in std::mem::take(&mut complete.servings) {
            let Some(claim) = call.claim(service) else {
                jobs.iter_mut().for_each(|it| it.claims.clear());
                call.await_unclaimed().await;
                return false;
            };
            jobs.get_mut(job)
                .expect("the run has had these jobs")
                .claims
                .push(claim);
        }
        true
    }
}

/// Counts the subscribers of these channels on the other nodes.
pub(super) async fn count_remote_subscribers(
    worker: &Worker,
    channels: BTreeSet<Text>,
) -> BTreeMap<Text, i64> {
    let mut counts: BTreeMap<Text, i64> = channels.into_iter().map(|it| (it, 0)).collect();
    if counts.is_empty() {
        return counts;
    }
    let (call, mut calls) = (
        rpc::Audience::call(&counts.keys().cloned().collect()),
        Calls::new(),
    );
    let nodes = worker.plane.borrow().publish_targets();
    for to in nodes.into_iter().filter(|to| *to != NodeIndex::ME) {
        calls.send(worker, to, &call);
    }
    let round_trip = Duration::from_millis(worker.node.routing().round_trip_ms());
    let deadline = worker.node.clock.now() + SUBSCRIBER_COUNT_TIMEOUT + round_trip;
    for theirs in calls.replies(worker, deadline).await.into_iter().flatten() {
        for (count, more) in counts.values_mut().zip(theirs) {
            *count += more as i64;
        }
    }
    counts
}
