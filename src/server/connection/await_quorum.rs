//! How a client connection commits its writes, waits for quorums and retries a request.
//!
//! The loop itself is [`crate::server::retry`].

use std::rc::Rc;
use std::time::{Duration, Instant};

use super::{Connection, Step};
use crate::commands::dispatch::{Dispatch, Ended};
use crate::replication::{Anew, Asked, Hook, Pass, Span, travel_ms};
use crate::resp::{Limits, Progress, Protocol, Reply, Request, RequestReader};
use crate::server::retry::{self, ColdKey, Pipeline, work_ms};
use crate::session::{Quorum, ReplyMode, Session};
use crate::types::MAX_BULK_BYTES;

/// Batches longer than this take their time by themselves.
const QUICK_BYTES: usize = 16 * 1024;

/// A retried request that the connection must take apart or run as a transaction, and the session that it came with.
pub(super) struct Deferred {
    words: Vec<Box<[u8]>>,
    asked: Asked,
    silent: bool,
}

impl Connection {
    /// Runs the deferred requests, and gives the pass their replies.
    async fn run_deferred(&mut self) {
        let mut pass = std::mem::take(&mut self.pass);
        for (
            item,
            Deferred {
                words,
                asked,
                silent,
            },
        ) in std::mem::take(&mut self.deferred).into_iter().enumerate()
        {
            let later = as_asked(&mut self.session, asked);
            let session = &mut self.session;
            let before = (session.quorum, session.reply_mode, session.authenticated);
            session.quorum = session.quorum_once.take().unwrap_or(session.quorum);
            (session.reply_mode, session.authenticated) = (ReplyMode::On, true);
            let reply = self.whole(&words).await;
            let session = &mut self.session;
            (session.quorum, session.reply_mode, session.authenticated) = before;
            as_asked(session, later);
            pass.resolve(item, if silent { Vec::new() } else { reply });
        }
        self.pass = pass;
    }

    /// Nothing is acknowledged before its group is committed. When that fails the replies of the
    /// writes will be replaced: their outcome is unknown.
    pub(super) async fn commit(&mut self) {
        if self.uncommitted.is_empty() {
            if !self.pass.is_empty() || self.worker.has_operations() {
                self.worker.want_fan_out();
            }
            return;
        }
        let (worker, writes) = (&self.worker, self.uncommitted.len());
        if !worker
            .commit_or_replicate(self.group, &self.pass, writes)
            .await
        {
            let plane = &mut self.worker.plane.borrow_mut();
            self.pass.unlogged(plane, &self.uncommitted);
        }
        self.session.unanswered.nanos += self.worker.commit_us.get() * 1_000;
        self.sync_alone().await;
        self.uncommitted.clear();
    }

    /// Waits for other nodes; afterwards the output holds every reply as it is to be sent.
    pub(super) async fn settle(&mut self) {
        let worker = Rc::clone(&self.worker);
        let deadline = worker.node.clock.now() + self.patience();
        retry::settle(&worker, self, deadline).await;
    }

    /// On a cluster of one DW is this node's disk; elsewhere the pass waits for it (`Worker::settle`).
    async fn sync_alone(&mut self) {
        let once = std::mem::take(&mut self.once_wants_disk);
        let wants_disk = {
            let view = &self.worker.plane.borrow().view;
            let by_policy = || {
                let policies = self.worker.node.keyspace.policies.load();
                policies.iter().any(|(_, policy)| policy.dw > Some(0))
            };
            view.alone && (once || self.session.quorum.dw.unwrap_or(view.dw) > 0 || by_policy())
        };
        if wants_disk {
            let began = self.worker.node.clock.now();
            self.worker.node.fsynced(None).await;
            let waited = self.worker.node.clock.now() - began;
            self.session.unanswered.nanos += waited.as_nanos() as u64;
        }
    }

    /// The replies of a pass are complete: counts how long the client waited, unless it is its own doing.
    pub(super) fn answered(&mut self, step: &Step) {
        // QUORUM ONCE was for one command, whether that waited for others or not.
        self.once_timeout_ms = None;
        crate::commands::record_batch(&self.worker.stats, &mut self.session.unanswered);
        match step {
            // The same requests go on.
            Step::Wait(Ended::Load(..) | Ended::Again) => return,
            Step::Read | Step::Write | Step::Close if self.executed > QUICK_BYTES => {}
            Step::Read | Step::Write | Step::Close if self.executed > 0 => {
                if let Some(asked) = self.asked {
                    self.worker.answered(asked);
                }
            }
            _ => {}
        }
        self.asked = None;
    }

    pub(super) fn patience(&self) -> Duration {
        let shipped = self.worker.plane.borrow().view.request_timeout_ms;
        let own = self.session.quorum.timeout_ms.unwrap_or(shipped);
        // All of a pass wait together: as long as the most patient of them.
        let patience = match self.once_timeout_ms {
            Some(once) if self.pass.len() <= 1 => once,
            Some(once) => once.max(own),
            None => own,
        };
        let bytes = self.input.len() + self.output.len();
        Duration::from_millis(patience + travel_ms(bytes) + work_ms(self.pass.len()))
    }

    /// QUORUM ONCE is for one command, or for MULTI with all up to its EXEC; not for one that is yet
    /// to run.
    #[inline]
    pub(super) fn end_once(&mut self, once: Option<Quorum>, ended: &Ended) {
        let Some(once) = once else { return };
        if !ended.runs_again()
            && self.session.queue.is_none()
            && self.session.quorum_once == Some(once)
        {
            self.session.quorum_once = None;
            self.once_timeout_ms = once.timeout_ms;
            self.once_wants_disk |= once.dw > Some(0);
        }
    }
}

impl Pipeline for Connection {
    fn pending(&mut self) -> &mut Pass {
        &mut self.pass
    }

    fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output
    }

    fn protocol(&self) -> Protocol {
        self.session.protocol
    }

    fn settled(&mut self, pass: &mut Pass) {
        self.timings.settled(pass);
        if let Some(database) = pass.not_chosen(self.executed) {
            self.session.database = database;
        }
    }

    async fn commit(&mut self) {
        Connection::commit(self).await;
        if !self.deferred.is_empty() {
            Box::pin(self.run_deferred()).await;
        }
    }

    fn retry(
        &mut self,
        span: Span,
        how: Anew,
        deadline: Instant,
        out: &mut Vec<u8>,
    ) -> Option<ColdKey> {
        let worker = Rc::clone(&self.worker);
        let asked = self.input.get(span.asked_from..span.asked_to);
        let bytes = asked.unwrap_or_default().to_vec();
        let mut request = Request::new();
        let limits = Limits::trusted(MAX_BULK_BYTES);
        let Ok(Progress::Complete { .. }) =
            RequestReader::new().next(&bytes, &limits, &mut request)
        else {
            Reply::new(out, self.session.protocol)
                .error("ERR the request is no longer available for a retry");
            return None;
        };
        let start = out.len();
        let stage = &mut *worker.stage.borrow_mut();
        let mut plane = worker.plane.borrow_mut();
        plane.refresh(stage);
        stage.fan_out(true);
        let mut pass = std::mem::take(&mut self.pass);
        let mut hook = Hook::new(&mut plane, &mut pass);
        hook.set_consulted(how.consulted);
        hook.set_compared(how.compared);
        hook.set_refused(how.refused);
        // A deferred request runs once all before it have ended.
        let may_defer = hook.waiting() == self.deferred.len();
        let instant: Instant = worker.node.clock.now();
        hook.set_left(deadline.saturating_duration_since(instant));
        let mut dispatch = Dispatch {
            node: &worker.node,
            stage,
            stats: &worker.stats,
            elsewhere: Some(&mut hook),
            now: worker.node.clock.wall(),
            instant,
        };
        let mode = self.session.reply_mode;
        self.session.reply_mode = if how.silent {
            ReplyMode::Off
        } else {
            ReplyMode::On
        };
        // Later requests of the pass may have ended with RESET, chosen another database, or opened a MULTI.
        let authenticated = std::mem::replace(&mut self.session.authenticated, true);
        let database = how.asked.database;
        let later = as_asked(&mut self.session, how.asked);
        let writes = dispatch.stage.writes;
        let is_reported = std::mem::replace(&mut self.session.is_reported, true);
        let ended = dispatch.execute(&mut self.session, request.argv(&bytes), out);
        self.session.is_reported = is_reported;
        let has_written = dispatch.stage.writes != writes && dispatch.stage.logged;
        let mut left = as_asked(&mut self.session, later);
        if span.asked_to == self.executed {
            // Nothing has run since: what an EXEC chooses stays.
            self.session.database = left.database;
        }
        self.session.reply_mode = mode;
        self.session.authenticated = authenticated;
        stage.fan_out(false);
        stage.notices.publish();
        let mut cold = None;
        match ended {
            Ended::Load(database, key) => {
                cold = Some((database, key));
                hook.try_again(how.silent);
            }
            Ended::Split if may_defer => {
                hook.try_again(how.silent);
                self.deferred.push(Deferred {
                    words: request.argv(&bytes).iter().map(Box::from).collect(),
                    asked: Asked {
                        database,
                        once: left.once,
                        unit: left.unit.take(),
                    },
                    silent: how.silent,
                });
            }
            Ended::Hold | Ended::Again | Ended::Split | Ended::Wait(_) => {
                hook.try_again(how.silent);
            }
            Ended::Replied | Ended::Sent | Ended::Close => {}
        }
        hook.keep_asked(Asked { database, ..left });
        let span = Span {
            from: start,
            to: out.len(),
            ..span
        };
        hook.place(span);
        if has_written {
            self.uncommitted.push(span);
            self.group = worker.group();
        }
        self.pass = pass;
        cold
    }
}

/// Makes the session what it was when it asked; what it was before.
fn as_asked(session: &mut Session, asked: Asked) -> Asked {
    let (queue, watched) = asked.unit.map(|unit| *unit).unwrap_or_default();
    let queue = std::mem::replace(&mut session.queue, queue);
    let watched = std::mem::replace(&mut session.watched, watched);
    Asked {
        database: std::mem::replace(&mut session.database, asked.database),
        once: std::mem::replace(&mut session.quorum_once, asked.once),
        unit: (queue.is_some() || !watched.is_empty()).then(|| Box::new((queue, watched))),
    }
}

/// Words as a request of the wire, for a command that a connection makes by itself.
pub(super) fn request_of<'k>(words: impl ExactSizeIterator<Item = &'k [u8]>) -> Vec<u8> {
    let mut out = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
    out
}
