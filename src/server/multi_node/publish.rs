//! PUBLISH and SPUBLISH on a cluster, and the messages of a committed transaction.
//!
//! The reply waits for the reachable recipients. So it counts their subscribers, and a client cannot outrun them.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use smallvec::SmallVec;

use super::Subrequests;
use crate::commands::{Command, Trait, resolve};
use crate::env::clock::sleep;
use crate::env::net::has_ended;
use crate::node::Node;
use crate::node::clients::channel_pins::{PIN_MAX_MS, yield_to_subscribers};
use crate::node::clients::isolation::{Fault, closing_fault};
use crate::node::clients::message_bus::Bus;
use crate::node::clients::message_order::{PublishTurn, has_total_order};
use crate::replication::PendingReplies;
use crate::replication::rpc::decode_reply;
use crate::resp::{Argv, OwnedArgv};
use crate::server::registration;
use crate::types::Writes;

/// How often a publisher checks a congested link.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Publishes the messages of a committed command. With `has_local_keys`, it waits only for this zone.
pub(super) async fn committed(
    sub: &mut Subrequests<'_>,
    messages: &[OwnedArgv],
    has_local_keys: bool,
    turn: Option<PublishTurn>,
) {
    if !messages.is_empty() {
        let writes = if has_local_keys {
            Writes::Local
        } else {
            Writes::Global
        };
        let messages = messages.iter().map(OwnedArgv::argv);
        let turn = await_turn(&sub.worker.node, turn, messages.clone()).await;
        send(sub, messages, writes, turn).await;
    }
}

/// Runs PUBLISH or SPUBLISH, and returns the number of receivers.
pub(super) async fn run(sub: &mut Subrequests<'_>, command: &Command, argv: Argv<'_>) -> i64 {
    sub.session
        .handle
        .last_command
        .store(command.number, Relaxed);
    await_room(sub, argv.get(1)).await;
    let turn = await_turn(&sub.worker.node, None, [argv]).await;
    // The message of an EXEC belongs to writes that have committed.
    if !sub.session.in_exec && has_moved(sub) {
        sub.socket.is_gone = true;
        return 0;
    }
    send(sub, [argv], Writes::Global, turn)
        .await
        .into_iter()
        .sum()
}

/// Whether the client has left during a stall of this node. It may have published later messages through another.
pub(super) fn has_moved(sub: &Subrequests<'_>) -> bool {
    closing_fault(&sub.worker.node, &sub.session.handle) == Some(Fault::Own)
        && has_ended(&sub.socket.stream)
}

/// Waits while a message on this channel would skip a peer. `None`: any channel.
pub(super) async fn await_room(sub: &Subrequests<'_>, channel: Option<&[u8]>) {
    let deadline = sub.deadline();
    while sub.worker.refreshed().rpc().has_congested_peer(channel) && sub.now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the earlier messages of this node have left. `turn` is that of the messages' commit. Without one, they
/// join the end of the queue, unless it is empty.
pub(super) async fn await_turn<'a>(
    node: &Node,
    turn: Option<PublishTurn>,
    messages: impl IntoIterator<Item = Argv<'a>>,
) -> Option<PublishTurn> {
    let mut messages = messages.into_iter().peekable();
    messages.peek()?;
    let turn = match turn {
        Some(turn) => turn,
        None if node.observers.message_order.is_empty() => return None,
        None => {
            let channels = messages.filter_map(|it| it.get(1)).map(Box::from).collect();
            yield_to_subscribers(node, &channels).await;
            node.observers.message_order.turn(Arc::new(
                node.observers.channel_pins.pin(channels, node.mono_ms()),
            ))
        }
    };
    await_due(&turn).await;
    Some(turn)
}

/// Takes a turn for a request that has none, but publishes in several rounds. No other message can come between them.
pub(super) async fn exclude_others(node: &Node) -> Option<PublishTurn> {
    if !has_total_order(node) {
        return None;
    }
    let pin = node.observers.channel_pins.pin([].into(), node.mono_ms());
    let turn = node.observers.message_order.turn(Arc::new(pin));
    await_due(&turn).await;
    Some(turn)
}

async fn await_due(turn: &PublishTurn) {
    // An EXEC can run a slow command between its messages.
    let _ = tokio::time::timeout(Duration::from_millis(PIN_MAX_MS), turn.wait()).await;
}

/// Publishes messages in one round, and returns the number of receivers of each. Call [`await_turn`] first.
pub(super) async fn send<'a>(
    sub: &mut Subrequests<'_>,
    commands: impl IntoIterator<Item = Argv<'a>>,
    writes: Writes,
    turn: Option<PublishTurn>,
) -> Vec<i64> {
    let all: SmallVec<_, 2> = {
        let _together = sub.worker.node.observers.message_order.lock();
        let publish = |argv| {
            let is_sharded = resolve(argv).is_some_and(|command| command.is(Trait::Sharded));
            Bus(&sub.worker.node).publish(argv, is_sharded)
        };
        commands.into_iter().map(publish).collect()
    };
    let _pin = turn.map(PublishTurn::end);
    // For each message, its receivers on this node and the number of peers that will answer.
    let (mut pending, mut sent) = (PendingReplies::default(), Vec::new());
    for published in all {
        let Some(published) = published else {
            // The node is about to exit, and must not acknowledge the message.
            sub.socket.is_gone = true;
            break;
        };
        let asked_before = pending.len();
        if let Some(push) = published.push {
            sub.worker
                .refreshed()
                .rpc()
                .push_and_count(&push, writes, &mut pending);
            sub.worker.want_fan_out();
        }
        sent.push((published.receivers as i64, pending.len() - asked_before));
    }
    Bus(&sub.worker.node).add_publisher(sub.session.handle.id);
    sub.worker.settle(&mut pending, sub.deadline()).await;
    pending.check_deliveries();
    // The new deadline lets the peers close their subscribers before this client publishes through one of them.
    if !sub.socket.is_gone && !registration::confirm(&sub.worker, &pending, sub.deadline()).await {
        sub.socket.is_gone = true;
    }
    let mut answers = pending.take_answers().into_iter();
    let receivers = |(own, peers): (i64, usize)| {
        let answers = answers.by_ref().take(peers).flatten();
        own + answers
            .filter_map(|it| decode_reply::<i64>(&it).ok())
            .map(i64::abs)
            .sum::<i64>()
    };
    sent.into_iter().map(receivers).collect()
}
