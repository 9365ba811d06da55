//! Suspends a pipeline until its next command can continue.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Pipeline;
use crate::commands::dispatch::Ended;
use crate::commands::{Wait, audit};
use crate::env::clock::sleep;
use crate::env::net::has_ended;
use crate::node::clients::departures::give_way_to_departed;
use crate::node::clients::fence::Fence;
use crate::node::eviction::quorum::Evidence;
use crate::node::status::phases::{self, Phase};
use crate::replication::Split;
use crate::resp::Reply;
use crate::server::multi_node::{self, script_search, snapshot, wait_command};
use crate::server::socket::Socket;
use crate::server::subrequests::Subrequests;
use crate::server::suspend;
use crate::session::{AuditEntry, ScriptSearch, Session};

/// How long a client waits for a blocked client that it has woken, which may be stalled.
const TURN_MAX: Duration = Duration::from_secs(1);

impl Pipeline {
    /// Handles the reason why `run` stopped. After a load or a hold, the caller runs the command again. A blocking or
    /// multi-node command finishes here, and its reply is appended to the output.
    pub async fn wait(&mut self, session: &mut Session, socket: &mut Socket, ended: Ended) {
        let handle = Arc::clone(&session.handle);
        let blocked = handle.is_blocked();
        let was_delayed = handle.is_delayed.load(Ordering::Relaxed);
        let audited = session.audit.waiting.take();
        let is_delay = matches!(ended, Ended::Load(..) | Ended::Hold);
        let is_answered = !is_delay && ended != Ended::Again;
        if is_delay {
            self.timings.note_delay(self.executed);
        }
        match ended {
            Ended::Load(database, key) => self.load(session, database, &key).await,
            Ended::Hold if session.script_search == ScriptSearch::Wanted => {
                Box::pin(script_search::run(&mut Subrequests::new(
                    self, session, socket,
                )))
                .await;
                session.script_search = ScriptSearch::Done;
            }
            Ended::Hold => {
                // Outside CLIENT PAUSE, a blocked BLPOP would tell other clients that its keys are empty.
                if self.worker.node.admission().is_paused() {
                    handle.set_blocked(true);
                }
                handle.is_delayed.store(true, Ordering::Relaxed);
                self.hold(session, socket).await;
                phases::spend(Phase::Queue.here(), self.worker.node.mono_us());
            }
            Ended::Wait(Wait::Keys(_)) | Ended::Split => {
                // The command's duration depends on the number of its sub-requests, so it says nothing about the load.
                self.read_at = None;
                let split = match ended {
                    Ended::Split => std::mem::take(&mut self.split),
                    _ => Split::Blocking,
                };
                let sub = &mut Subrequests::new(self, session, socket);
                Box::pin(multi_node::run_next(sub, split, ended == Ended::Split)).await;
            }
            Ended::Wait(Wait::Snapshot) => {
                let sent =
                    Box::pin(snapshot::send(&mut Subrequests::new(self, session, socket))).await;
                let reply = sent
                    .err()
                    .map_or_else(String::new, |error| format!("-{error}"));
                audit::answered(&self.worker.node, session, audited, reply.as_bytes());
            }
            Ended::Wait(Wait::ClusterBackup(ask)) => {
                self.read_at = None;
                handle.set_blocked(true);
                let reply = crate::server::snapshot::reply(&self.worker, handle.id, ask);
                let (reply, start) = (Box::pin(reply).await, self.output.len());
                reply.write(&mut Reply::new(&mut self.output, session.protocol));
                self.end_wait(session, audited, start);
            }
            Ended::Wait(wait) => {
                handle.unblock.store(0, Ordering::Relaxed);
                handle.set_blocked(true);
                let copies =
                    wait_command::copies(&mut Subrequests::new(self, session, socket), &wait).await;
                let start = self.output.len();
                let mut reply = Reply::new(&mut self.output, session.protocol);
                let node = &self.worker.node;
                let is_scan = matches!(wait, Wait::Walk { .. });
                suspend::wait(node, session, &socket.stream, wait, copies, &mut reply).await;
                drop(reply);
                let (_, reply) = self.output.split_at(start);
                socket.is_gone |= is_scan && suspend::is_stopped_scan(session, reply);
                self.end_wait(session, audited, start);
            }
            // `settle` has already waited for the replicas.
            Ended::Again => {
                self.confirm_lease(session).await;
                self.renew_lease(session, socket).await;
            }
            Ended::Replied | Ended::Close | Ended::Sent => {}
        }
        // The phases of a sub-request are those of the client's command.
        if is_answered && !session.is_reported {
            phases::restart();
        }
        handle.set_blocked(blocked);
        handle.is_delayed.store(was_delayed, Ordering::Relaxed);
    }

    /// Reports the reply that begins at `start`, and applies CLIENT REPLY to it.
    fn end_wait(&mut self, session: &mut Session, audited: Option<Box<AuditEntry>>, start: usize) {
        let (_, reply) = self.output.split_at(start);
        audit::answered(&self.worker.node, session, audited, reply);
        session.settle_reply(start, &mut self.output);
    }

    /// Pauses a held command. A client that has left meanwhile may have written on a new connection. So CLIENT PAUSE
    /// drops its old write, as in Redis, and so do a fence and a node that is cut off. After a disk stall, that write
    /// runs first.
    async fn hold(&mut self, session: &mut Session, socket: &mut Socket) {
        let were_writes_held = self.worker.node.admission().holds(true, false);
        let was_sealed = Fence(&self.worker.node).seal_id() != 0;
        let was_cut_off = self
            .worker
            .node
            .steering
            .isolation
            .disconnects(&session.handle);
        if let Some(w) = session.quorum.w {
            Evidence::lend_quorums(&self.worker.node, session.quorum.r, w);
        }
        if session.login.paused_until.is_some()
            || !Box::pin(self.await_announcement(session, socket)).await
        {
            self.pause(session).await;
        }
        let (node, handle) = (&self.worker.node, &session.handle);
        let has_left = has_ended(&socket.stream);
        let drops_write = node.admission().is_paused() || was_cut_off || was_sealed;
        socket.is_gone |= handle.killed.load(Ordering::Acquire) || has_left && drops_write;
        if were_writes_held && !socket.is_gone {
            if has_left && socket.departure.is_none() {
                socket.departure = Some(node.departures.add(handle.id));
            }
            give_way_to_departed(node, socket.departure.as_ref()).await;
        }
    }

    /// Waits before a held command is retried. Unpins the cache, because CLIENT PAUSE may last long.
    pub async fn pause(&mut self, session: &mut Session) {
        self.held.release_cache();
        let node = &self.worker.node;
        match session.login.paused_until.take() {
            Some(until) => sleep(until.saturating_duration_since(node.clock.now())).await,
            None => node.admission().hold().await,
        }
    }

    /// Waits until the blocked clients that this pipeline has woken have had their turn.
    pub async fn await_woken(&mut self) {
        for over in self.held.woken.drain(..) {
            // The receiver resolves when the turn ends, whether or not the woken client got an element.
            let _ = tokio::time::timeout(TURN_MAX, over).await;
        }
    }
}
