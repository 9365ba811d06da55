//! Blocking commands, such as BLPOP, BLMOVE and BZPOPMIN.
//!
//! The client joins the wait queue of each key, at the key's seat. When it is woken it runs the command again, and
//! keeps its place if another client was faster.
//!
//! When it leaves a queue, the next client is woken for what remains. A transaction of the client's own node does not
//! wake it, but runs its command in the same commit ([`Offer`]).

mod offer;
mod streams;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use self::offer::{Offer, Sharing};
use super::{Subrequests, With};
use crate::commands::blocking::Awaited;
pub(super) use crate::commands::blocking::is_null;
use crate::commands::context::Nothing;
use crate::commands::{Command, Group, acl};
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::{Locked, WaitQueue, Waiter};
use crate::env::net::has_ended;
use crate::node::clients::isolation::closing_fault;
use crate::node::clients::lease::ClientLease;
use crate::replication::rpc;
use crate::resp::{Argv, ErrorCode, request_of};
use crate::server::socket::Woken;
use crate::session::Turn;

/// In a cluster, a client renews its places this often. That bounds the delay after a lost wake-up.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);

/// A client that leaves the elements to earlier ones checks this often that they do take them. One whose first attempt
/// got `TRYAGAIN` repeats it this often.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The fewest elements that count as a backlog in `has_backlog`. The margin covers a local copy that lags, and nodes
/// with more clients than this one.
const BACKLOG_MIN: usize = 64;

/// With strong keys, long timeouts end at multiples of this. Redis checks them only every 100 ms when it is idle.
const TIMEOUT_STEP_MS: u64 = 20;

/// What a client finds when it joins the wait queues of its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Found {
    Nothing,
    /// The keys are empty, and earlier clients are waiting. An attempt now could take an element that is pushed for
    /// them.
    Queued,
    /// The keys have elements, but only enough for the clients that came earlier.
    Promised,
    /// A key has an element that this client may take.
    Something,
}

/// Runs a blocking command. The reply is empty if the client has left.
pub(super) async fn run(
    sub: &mut Subrequests<'_>,
    command: &'static Command,
    argv: Argv<'_>,
) -> Vec<u8> {
    let (began, now) = (sub.now(), sub.worker.node.clock.wall());
    let Ok(awaited) = Awaited::of(command, argv, now) else {
        // The command itself knows which of several wrong arguments Redis reports.
        return attempt(sub, argv).await;
    };
    let deadline = awaited
        .timeout
        .and_then(|most| began.checked_add(rounded(sub, most)));
    let handle = Arc::clone(&sub.session.handle);
    handle.last_command.store(command.number, Ordering::Relaxed);
    if command.spec.group != Group::Stream && has_backlog(sub, &awaited) {
        let reply = attempt(sub, argv).await;
        if !is_null(&reply) && ErrorCode::of_reply(&reply) != Some(ErrorCode::TryAgain) {
            return reply;
        }
    }
    handle.unblock.store(0, Ordering::Relaxed);
    handle.await_invitation();
    sub.parent.trim(sub.session, sub.socket);
    let sharing = Sharing::of(sub, command, argv);
    let reply = if command.spec.group == Group::Stream {
        streams::run(sub, &awaited, sharing, deadline, argv).await
    } else {
        let offer = Offer::begin(sub, &awaited, sharing, argv);
        let reply = wait_in_queues(sub, &awaited, &offer, deadline, argv).await;
        offer.end(sub, &awaited, reply).await
    };
    sub.socket.awaits_element = false;
    wait_for_scripts(sub, &awaited).await;
    leave(sub, &awaited);
    handle.set_blocked(false);
    handle.is_delayed.store(false, Ordering::Relaxed);
    reply
}

/// Lengthens a timeout of a second or more by up to a step, so that the [last attempts](time_out) of idle workers share
/// their transactions.
fn rounded(sub: &Subrequests<'_>, timeout: Duration) -> Duration {
    let node = &sub.worker.node;
    if timeout.as_secs() == 0 || is_alone(sub) || !node.keyspace.policies.load().has_strong() {
        return timeout;
    }
    let end_ms = node.mono_ms() + u64::from(timeout.subsec_millis());
    timeout + Duration::from_millis(end_ms.next_multiple_of(TIMEOUT_STEP_MS) - end_ms)
}

/// Whether this node's copy of the first key has plenty of elements for all clients that may be waiting, given that the
/// other nodes have about as many clients. The command then saves the round trip to the wait queue.
fn has_backlog(sub: &Subrequests<'_>, awaited: &Awaited) -> bool {
    let Some(key) = awaited.keys.first().filter(|_| !is_alone(sub)) else {
        return false;
    };
    let (node, write_batch) = (&sub.worker.node, &mut *sub.worker.write_batch.borrow_mut());
    let plenty = BACKLOG_MIN + node.clients.len() * node.routing().nodes.len();
    let mut locked = Locked::new(
        &node.keyspace,
        sub.session.database,
        node.clock.wall(),
        write_batch,
    );
    if locked.locks.try_lock_one(key, None).is_err()
        || locked.loads().request_header(key).is_pending()
    {
        return false;
    }
    let collection = locked.collection(key, awaited.kind).ok().flatten();
    collection.is_some_and(|it| it.count(awaited.kind) > plenty)
}

/// Waits while a long script holds one of the keys. Locking its wait queue would stall the whole worker.
async fn wait_for_scripts(sub: &Subrequests<'_>, awaited: &Awaited) {
    let (node, keyspace) = (&sub.worker.node, &sub.worker.node.keyspace);
    for key in &awaited.keys {
        while keyspace
            .long_scripts
            .holder_of(keyspace.partition_of(key))
            .is_some()
        {
            node.admission().hold().await;
        }
    }
}

fn is_alone(sub: &Subrequests<'_>) -> bool {
    sub.worker.node.routing().alone
}

/// The reply, if the command must not run again.
fn refusal(sub: &mut Subrequests<'_>, argv: Argv<'_>) -> Option<Vec<u8>> {
    if let Err(denied) = acl::recheck(&sub.worker.node, sub.session, argv) {
        return Some(sub.reply(|reply| denied.write(reply)));
    }
    // A load balancer drops the connections of a stalled node, which finds their requests when it resumes.
    let (node, handle) = (&sub.worker.node, &sub.session.handle);
    let needs_client = sub.socket.awaits_element || closing_fault(node, handle).is_some();
    let has_left = needs_client && has_ended(&sub.socket.stream)
        || handle.is_cancelled()
        || !ClientLease(node).covers(handle);
    has_left.then(|| give_up(sub, &Woken::Gone))
}

/// Routes the command and runs it once, without blocking.
async fn attempt(sub: &mut Subrequests<'_>, argv: Argv<'_>) -> Vec<u8> {
    if let Some(reply) = refusal(sub, argv) {
        return reply;
    }
    let request = request_of(argv.iter());
    sub.with([With::NoBlock(true)]).run(request).await
}

/// Waits in the queues until the command takes an element or the wait ends.
async fn wait_in_queues(
    sub: &mut Subrequests<'_>,
    awaited: &Awaited,
    offer: &Offer,
    deadline: Option<Instant>,
    argv: Argv<'_>,
) -> Vec<u8> {
    // In a cluster the command has not run yet. It joins the queues first, because attempts differ in duration and
    // would change the order. Its first attempt reports a wrong type or an unreachable key.
    let (mut is_first, mut refused) = (!is_alone(sub), false);
    // After a first attempt that got `TRYAGAIN`, the client is *unsure* until an attempt has found the keys empty.
    let (mut was_empty, mut is_unsure) = (false, false);
    loop {
        // A push after this call wakes the client. An earlier push shows in `found`.
        let found = match enter(sub, awaited, offer).await {
            Found::Queued | Found::Promised if is_first && offer.needs_attempt(sub) => {
                Found::Nothing
            }
            found => found,
        };
        let has_element = found == Found::Something;
        // As in Redis, a client that has closed its sending half still gets an element that was there already.
        sub.socket.awaits_element = !(is_first && has_element);
        is_first &= found != Found::Queued;
        if found == Found::Promised || !is_first && (!has_element || refused) {
            // The wait may be long, so unpin the cache.
            sub.parent.held.release_cache();
            let renewed = if found == Found::Promised || is_unsure {
                Some(RECHECK_INTERVAL)
            } else {
                (!is_alone(sub)).then_some(RENEW_INTERVAL)
            };
            // The other node's client may never take its element, so the keys do not count as empty yet.
            let is_delayed = is_first && found == Found::Promised && offer.is_behind_other_node();
            let handle = &sub.session.handle;
            handle
                .is_delayed
                .store(is_delayed || is_unsure, Ordering::Relaxed);
            match sub.socket.block(sub.session, deadline, renewed).await {
                Woken::Due if !refused && (!is_unsure || found == Found::Promised) => continue,
                Woken::Turn(turn) => sub.parent.held.turn = Some(turn),
                Woken::Due => {}
                Woken::TimedOut if !was_empty => {
                    let is_promised = is_first && found == Found::Promised;
                    return time_out(sub, awaited, offer, is_promised, deadline, argv).await;
                }
                ended => return give_up(sub, &ended),
            }
        }
        let reply = offer.attempt(sub, argv).await;
        if offer.is_served() {
            return reply;
        }
        let code = ErrorCode::of_reply(&reply);
        was_empty |= is_null(&reply);
        is_unsure = (is_first || is_unsure) && !was_empty;
        if std::mem::take(&mut is_first) {
            if !is_null(&reply) && code != Some(ErrorCode::TryAgain) {
                return reply;
            }
            continue;
        }
        refused = code.is_some_and(ErrorCode::is_unavailable);
        // A key of another type has replaced the element. The client waits on, unless another key has an element.
        let was_replaced = code == Some(ErrorCode::WrongType) && !has_element && !is_unsure;
        if !refused && !is_null(&reply) && !was_replaced {
            return reply;
        }
    }
}

/// Ends a wait in which no attempt has found the keys empty. Strong keys get a last attempt, because a replaced seat
/// may have queued the client although they have elements. So does a client that has only found
/// [promised](Found::Promised) elements, because the seat may keep those for a wait that has ended.
async fn time_out(
    sub: &mut Subrequests<'_>,
    awaited: &Awaited,
    offer: &Offer,
    is_promised: bool,
    deadline: Option<Instant>,
    argv: Argv<'_>,
) -> Vec<u8> {
    let policies = sub.worker.node.keyspace.policies.load_full();
    let is_strong = awaited.keys.iter().any(|key| policies.is_strong(key));
    let is_in_doubt = is_strong || is_promised && !offer.is_behind_own_node(sub);
    // CLIENT UNBLOCK ends a wait before its deadline, and must take no element.
    if is_in_doubt && !is_alone(sub) && deadline.is_some_and(|at| at <= sub.now()) {
        let reply = offer.attempt(sub, argv).await;
        // Only a client that has been blocked outlasts a key of another type.
        let was_replaced = ErrorCode::of_reply(&reply) == Some(ErrorCode::WrongType)
            && sub.session.handle.is_blocked();
        if !is_null(&reply) && !was_replaced {
            return reply;
        }
    }
    give_up(sub, &Woken::TimedOut)
}

/// The reply to a wait that has ended without a result.
fn give_up(sub: &mut Subrequests<'_>, ended: &Woken) -> Vec<u8> {
    // Without the lease, transactions pass the client over, so a timeout would not mean that the keys were empty.
    let is_covered = ClientLease(&sub.worker.node).covers(&sub.session.handle);
    let ended = if is_covered { ended } else { &Woken::Gone };
    sub.socket.is_gone |= matches!(ended, Woken::Gone);
    sub.reply(|reply| match ended {
        Woken::Gone => {}
        Woken::Unblocked => reply.error("UNBLOCKED client unblocked via CLIENT UNBLOCK"),
        _ => Nothing::NullArray.write(reply),
    })
}

/// Joins each wait queue, or renews the place in it.
async fn enter(sub: &mut Subrequests<'_>, awaited: &Awaited, offer: &Offer) -> Found {
    wait_for_scripts(sub, awaited).await;
    let calls = seat_requests(sub, rpc::Enter::call, awaited, awaited.group.as_deref());
    for (seat, _) in &calls {
        offer.note_seat(*seat);
    }
    let replies = sub.rpcs(&calls).await;
    let answers = || replies.iter().map(|reply| *reply.as_ref().unwrap_or(&0));
    let is_marked = |answer: i64| answer > rpc::BEHIND_OTHER_NODE / 2;
    let is_behind_other_node = answers().any(is_marked);
    let is_stale = is_behind_other_node && offer.has_met_stale_entries(sub).await;
    offer.note_position(sub, is_behind_other_node && !is_stale);
    let numbers = || answers().map(|it| it - i64::from(is_marked(it)) * rpc::BEHIND_OTHER_NODE);
    if numbers().any(|number| number > 0) {
        Found::Something
    } else if !is_stale && numbers().any(|number| number == rpc::PROMISED) {
        Found::Promised
    } else if !is_stale && !replies.is_empty() && numbers().all(|number| number == rpc::QUEUED) {
        Found::Queued
    } else {
        Found::Nothing
    }
}

/// One request for each seat, with its keys.
fn seat_requests(
    sub: &Subrequests<'_>,
    call: fn(&rpc::WaitRequest) -> rpc::Call<i64>,
    awaited: &Awaited,
    group: Option<&[u8]>,
) -> Vec<(NodeIndex, rpc::Call<i64>)> {
    let plane = sub.worker.plane.borrow();
    let mut seats: BTreeMap<NodeIndex, Vec<Box<[u8]>>> = BTreeMap::new();
    for key in &awaited.keys {
        let (keyspace, asked) = (&sub.worker.node.keyspace, sub.session.writes());
        if let Some(seat) = plane.routing.route_of_key(keyspace, key, asked).seat {
            seats.entry(seat).or_default().push(Box::from(&**key));
        }
    }
    let request = |keys| rpc::WaitRequest {
        waiter: waiter_of(sub),
        kind: awaited.kind,
        group: group.map(bytes::Bytes::copy_from_slice),
        keys,
    };
    let seats = seats.into_iter();
    seats.map(|(to, keys)| (to, call(&request(keys)))).collect()
}

fn waiter_of(sub: &Subrequests<'_>) -> Waiter {
    Waiter {
        node: sub.worker.node.id,
        client: sub.session.handle.id,
    }
}

/// Leaves the queues of a node that has lost its seats during the wait. If it regained them, the entries would hold up
/// later clients.
fn leave_former_seat(sub: &Subrequests<'_>, awaited: &Awaited, seat: NodeIndex) {
    let mut plane = sub.worker.plane.borrow_mut();
    let (keyspace, asked) = (&sub.worker.node.keyspace, sub.session.writes());
    let mut keys = awaited.keys.iter();
    if keys.any(|key| plane.routing.route_of_key(keyspace, key, asked).seat == Some(seat)) {
        return;
    }
    let call = rpc::Leave::call(&rpc::WaitRequest {
        waiter: waiter_of(sub),
        kind: awaited.kind,
        group: None,
        keys: awaited.keys.iter().map(|key| Box::from(&**key)).collect(),
    });
    plane.rpc().tell(sub.session, &call.to(seat));
    sub.worker.want_fan_out();
}

/// Leaves the wait queues. An unused wake-up passes to the next client.
fn leave(sub: &mut Subrequests<'_>, awaited: &Awaited) {
    let turn = sub.session.handle.decline().or(sub.parent.held.turn.take());
    let worker = Rc::clone(&sub.worker);
    let waiter = waiter_of(sub);
    let requests = seat_requests(sub, rpc::Leave::call, awaited, None);
    {
        // This node may have been the seat when the wait began.
        let write_batch = &mut *worker.write_batch.borrow_mut();
        let (keyspace, now) = (&worker.node.keyspace, worker.node.clock.wall());
        let mut locked = Locked::new(keyspace, sub.session.database, now, write_batch);
        for key in &awaited.keys {
            locked.locks.lock_one(key);
            WaitQueue::of(&mut locked, key).leave(waiter);
        }
        drop(locked);
        worker.invite(write_batch, &turn.unwrap_or_else(Turn::unawaited));
    }
    let mut plane = worker.plane.borrow_mut();
    for (to, call) in requests.iter().filter(|(to, _)| *to != NodeIndex::ME) {
        plane.rpc().tell(sub.session, &call.to(*to));
        worker.want_fan_out();
    }
}
