//! The waits that client commands and forwarded commands share. None holds a lock or blocks a thread.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::commands::Wait;
use crate::commands::context::Walk;
use crate::commands::generic::walks::{earlier_writers, may_hold_lock, step_blocking};
use crate::commands::ring::{write_page, write_plan};
use crate::env::clock::sleep;
use crate::env::net::{Stream, has_ended};
use crate::node::Node;
use crate::node::control::settings::UNSAVED;
use crate::node::transaction::{EarlierWriter, UndecidedExpiry};
use crate::protocol::transaction::error::TransactionError;
use crate::resp::Reply;
use crate::session::{Quorum, Session};
use crate::types::{Database, WallMs};

/// A half-closed client looks disconnected but may still read, so its scan continues for this long.
const HALF_CLOSED_GRACE: Duration = Duration::from_secs(10);

/// The error of a stopped scan. The connection closes without sending it.
pub(super) const CLIENT_GONE: &str = "ERR the client has disconnected or closed its sending side";

/// How long a scan waits for a commit that has no lease on this node. Its decision may be out of reach.
const UNLEASED_WAIT: Duration = Duration::from_millis(300);

/// Whether to abandon a command that has run for `waited`, because its client is gone. The end of the grace period
/// stops scans as CLIENT KILL does.
pub(super) fn is_client_gone(session: &Session, stream: &Stream, waited: Duration) -> bool {
    if !session.in_exec && waited > HALF_CLOSED_GRACE && has_ended(stream) {
        session.handle.stops_scan.store(true, Ordering::Release);
    }
    must_stop_scan(session)
}

/// Whether the client's scan must stop. An EXEC that runs key by key must not end halfway.
fn must_stop_scan(session: &Session) -> bool {
    session.handle.stops_scan.load(Ordering::Acquire) && !session.in_exec
}

/// Whether this is the error of a scan that was stopped. The connection must close without it.
pub(super) fn is_stopped_scan(session: &Session, reply: &[u8]) -> bool {
    reply.starts_with(b"-") && must_stop_scan(session)
}

/// Waits, then writes the command's reply. For WAIT and WAITAOF, `copies` is the number of other nodes that have the
/// client's writes.
pub async fn wait(
    node: &Arc<Node>,
    session: &Session,
    stream: &Stream,
    wait: Wait,
    copies: u64,
    reply: &mut Reply<'_>,
) {
    match wait {
        Wait::Replicas { .. } => {
            if !unblock_error(session, reply) {
                reply.integer(copies as i64);
            }
        }
        Wait::Fsync { local, timeout, .. } => {
            let own = if local == 0 {
                node.disk.as_ref().is_some_and(|it| it.log.is_fsynced())
            } else {
                node.fsynced(timeout).await
            };
            if !unblock_error(session, reply) {
                reply.array(2);
                reply.integer(i64::from(own && node.engine().is_logged()));
                reply.integer(copies as i64);
            }
        }
        // Not reached: the connection handles blocking commands itself.
        Wait::Keys(nothing) => nothing.write(reply),
        Wait::Drain => match node.engine().drain().await {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(&error),
        },
        Wait::Walk { walk, database } => {
            let since = node.clock.now();
            let waited = || node.clock.now().saturating_duration_since(since);
            let is_client_gone = || is_client_gone(session, stream, waited());
            walk_off_thread(node, walk, database, session.quorum, is_client_gone, reply).await;
        }
        Wait::Kept { ticket, count } => {
            node.facts.until_kept(ticket).await;
            if node.facts.is_unsaved() {
                reply.error(UNSAVED);
            } else {
                reply.count_or_ok(count);
            }
        }
        Wait::Loaded { ticket, name } => {
            node.facts.until_kept(ticket).await;
            if node.facts.is_unsaved() {
                reply.error(UNSAVED);
            } else {
                reply.bulk(&name);
            }
        }
        Wait::Tracking => {
            super::tracking::await_feeds(node, &session.handle).await;
            reply.ok();
        }
        Wait::Sleep(duration) => {
            sleep(duration).await;
            reply.ok();
        }
        Wait::Operate(request) => match node.admin_queue.ask(request).await {
            Ok(Some(plan)) => write_plan(reply, &plan),
            Ok(None) => reply.ok(),
            Err(error) => reply.error(&error),
        },
        Wait::Backup(ask) => match node.backup(session.handle.id, ask).await {
            Ok(page) => write_page(reply, &page),
            Err(error) => reply.error(&error),
        },
        // Not reached for a client, whose connection sends the snapshot itself.
        Wait::Snapshot | Wait::ClusterBackup(_) => {
            reply.error("ERR a snapshot cannot be forwarded");
        }
        Wait::Shutdown => node.shutdown.request(),
    }
}

/// Runs SCAN, KEYS or RANDOMKEY over keys that may be only in the LSM tree. Each step is a separate job, so that cold
/// reads can run in between, and the scan stops when its client leaves.
pub(super) async fn walk_off_thread(
    node: &Arc<Node>,
    mut walk: Walk,
    database: Database,
    quorum: Quorum,
    is_client_gone: impl Fn() -> bool,
    reply: &mut Reply<'_>,
) {
    let (protocol, now) = (reply.protocol(), node.clock.wall());
    let stopped = node
        .stopped_clock()
        .filter(|_| may_hold_lock(&walk, quorum));
    let now = stopped.unwrap_or(now);
    let writers = earlier_writers(node, &walk, database, quorum);
    if let Err(error) = await_transactions(node, database, now, &writers).await {
        return reply.error(error.text());
    }
    let Some(disk) = &node.disk else {
        while !step_blocking(node, &mut walk, database, now, reply) {}
        return;
    };
    loop {
        let shared = Arc::clone(node);
        let job = move || {
            let mut out = Vec::new();
            let mut reply = Reply::new(&mut out, protocol);
            let is_over = step_blocking(&shared, &mut walk, database, now, &mut reply);
            drop(reply);
            (walk, is_over.then_some(out))
        };
        walk = match disk.loader.run(job).await {
            Some((_, Some(out))) => return reply.raw(&out),
            Some((_, None)) if is_client_gone() => return reply.error(CLIENT_GONE),
            Some((rest, None)) => rest,
            None => return reply.error("TRYAGAIN the node is stopping"),
        };
    }
}

/// Waits for the transactions that may change which keys have expired at `now`.
pub(super) async fn await_transactions(
    node: &Node,
    database: Database,
    now: WallMs,
    writers: &[EarlierWriter],
) -> Result<(), TransactionError> {
    // The refusal must reach a peer before that gives up the step.
    let until_ms = node.mono_ms() + node.routing().request_timeout_ms / 4 * 3;
    await_undecided_expiries(node, database, now).await;
    let is_running = || writers.iter().any(|it| it.enforce_lease(node));
    while is_running() && node.mono_ms() < until_ms {
        sleep(Duration::from_millis(1)).await;
    }
    if is_running() || writers.iter().any(|it| it.may_have_unmerged_writes(node)) {
        return Err(TransactionError::Held);
    }
    Ok(())
}

/// Waits for the commits that may extend a TTL beyond `now`. A transaction that prepares later sees the key as expired.
async fn await_undecided_expiries(node: &Node, database: Database, now: WallMs) {
    let began = node.clock.now();
    let mut awaited = UndecidedExpiry::find(node, database, now);
    while !awaited.is_empty() {
        sleep(Duration::from_millis(1)).await;
        let current = UndecidedExpiry::find(node, database, now);
        let is_early = node.clock.now() < began + UNLEASED_WAIT;
        awaited.retain(|it| current.contains(it) && (it.is_leased || is_early));
    }
}

/// CLIENT UNBLOCK id ERROR answers the blocked command with an error.
fn unblock_error(session: &Session, reply: &mut Reply<'_>) -> bool {
    let error = session.handle.unblock.swap(0, Ordering::AcqRel) == 2;
    if error {
        reply.error("UNBLOCKED client unblocked via CLIENT UNBLOCK");
    }
    error
}
