//! A sequence of requests and their replies. A client connection has one, and so does each run of sub-requests.
//!
//! The owner appends to `input`, calls [`Pipeline::run`], [`Pipeline::commit`] and [`Pipeline::settle`], and takes
//! `output`. There is no timer, channel or task per command.
//!
//! - `run` dispatches requests without waiting. Those of one call are a *batch*. Their replies are provisional.
//! - `commit` waits until the commit log has the batch's writes.
//! - `settle` waits for other nodes, replaces the replies that have changed, and retries requests.
//! - `wait` deals with the request at which `run` has stopped, such as one with a cold key.

mod commit;
mod lease;
mod load;
mod regroup;
mod subscriptions;
mod timings;
mod unknown;
mod wait;

use std::rc::Rc;
use std::time::Instant;

use tokio::sync::oneshot;

use self::commit::Deferred;
use self::timings::{Timings, first_request, parse_first};
use super::socket::{Socket, buffer_limit};
use crate::commands::dispatch::{Dispatch, Ended};
use crate::engine::WriteBatch;
use crate::engine::storage::{CacheHold, Searches};
use crate::replication::{Consulted, DataPlane, PendingReplies, Router, Span, Split};
use crate::resp::{Limits, OwnedArgv, Progress, Reply, Request, RequestReader, looks_like_http};
use crate::session::{Confirmation, Session, Turn};
use crate::types::WallMs;
use crate::types::threshold::Threshold;
use crate::worker::Worker;
use crate::worker::lookahead::Due;

/// Replies beyond this size are written before more commands run, so that large GETs do not pile up in memory.
const WRITE_EARLY_BYTES: usize = 1 << 20;

/// After a large batch, the lists of requests keep room for this many.
const REQUESTS_KEPT: usize = 128;

pub(super) struct Pipeline {
    pub(super) worker: Rc<Worker>,
    /// The progress of parsing the request at `executed`. `request` has its arguments so far.
    pub(super) reader: RequestReader,
    pub(super) request: Request,
    pub(super) input: Vec<u8>,
    /// Bytes of `input` that have been executed. It is at most its length, and always at the start of a request. Those
    /// bytes stay until [`Self::trim`], because a retry parses its request again.
    pub(super) executed: usize,
    /// The length of the incomplete request at the end of `input`, as far as it is known.
    pub(super) next_bytes: usize,
    /// The replies, in request order. None may be sent or moved while `uncommitted` or `pending` has an entry, because
    /// those hold offsets into it.
    pub(super) output: Vec<u8>,
    /// The replies have outgrown what an idle connection keeps, so each batch takes `output` from the worker's pool.
    borrows_output: bool,
    /// Replies that wait for other nodes.
    pub(super) pending: PendingReplies,
    pub(super) held: Held,
    /// Commands run on this node without routing, as its share of a broadcast.
    pub(super) is_local: bool,
    /// How far `input` has been searched for cold keys.
    searches: Searches,
    /// The replies to writes that are not committed yet, and their commit group.
    uncommitted: Vec<Span>,
    group: u64,
    /// Wall clock of the last batch.
    batch_at: WallMs,
    /// When the unanswered requests were read.
    read_at: Option<Instant>,
    timings: Timings,
    /// Retried requests that turned out to concern several nodes. They are the first items of `pending`.
    deferred: Vec<Deferred>,
    /// What has been read from other replicas for the request that is to run again.
    consulted: Consulted,
    /// The last batch has stopped at a write that had to wait for it.
    has_stopped_write: bool,
    /// How the router wants the next request to be split.
    split: Split,
    /// The timeout that QUORUM ONCE gave the last commands, and whether it asked for an fsync.
    once_timeout_ms: Option<u64>,
    once_wants_disk: bool,
    /// The input of the last batch, if several of its requests have waited for an fsync.
    pub(super) fsynced_bytes: usize,
    /// A single node has run a command that may use a strong key. Its reply waits until all that it saw is fsynced.
    has_used_strong: bool,
}

/// What a command holds across its waits, and lends to its sub-requests.
#[derive(Default)]
pub(super) struct Held {
    /// The number of keys loaded for the command. Once they are many, `cache` keeps them in memory.
    loads: usize,
    pub(super) cache: Option<CacheHold>,
    /// Set if this client was woken for an element and has not tried to take it yet. The client that woke it waits
    /// until this token is dropped.
    pub(super) turn: Option<Turn>,
    /// Each receiver resolves when the blocked clients that this client has woken have retried their commands.
    pub(super) woken: Vec<oneshot::Receiver<()>>,
}

impl Held {
    #[inline]
    pub(super) fn release_cache(&mut self) {
        (self.loads, self.cache) = (0, None);
    }
}

/// What to do after a run over the input.
pub(super) enum Step {
    /// Everything that arrived is executed.
    Read,
    /// There is more to execute after these replies are out.
    Write,
    /// A command waits for something.
    Wait(Ended),
    /// Send the pending replies, then close.
    Close,
    /// Like `Close`, but first discard input for a while, because the client may still be sending.
    Refuse,
    /// The client's lease has lapsed, so no further request runs. Send the pending replies, then close.
    Lapsed,
}

impl Pipeline {
    pub(super) fn new(worker: Rc<Worker>, input: Vec<u8>) -> Self {
        Self {
            worker,
            reader: RequestReader::new(),
            request: Request::new(),
            input,
            executed: 0,
            next_bytes: 0,
            output: Vec::new(),
            borrows_output: false,
            pending: PendingReplies::default(),
            held: Held::default(),
            is_local: false,
            searches: Searches::default(),
            uncommitted: Vec::new(),
            group: 0,
            batch_at: WallMs(0),
            read_at: None,
            timings: Timings::default(),
            deferred: Vec::new(),
            consulted: Consulted::default(),
            has_stopped_write: false,
            split: Split::default(),
            once_timeout_ms: None,
            once_wants_disk: false,
            fsynced_bytes: 0,
            has_used_strong: false,
        }
    }

    /// Copies the next request, if it is complete. Adding the returned length to `executed` consumes it.
    pub(super) fn peek(&self) -> Option<(OwnedArgv, usize)> {
        self.upcoming(usize::MAX).next()
    }

    /// Like [`Self::peek`], for each complete request within this many bytes.
    pub(super) fn upcoming(&self, bytes: usize) -> impl Iterator<Item = (OwnedArgv, usize)> {
        let (_, rest) = self.input.split_at(self.executed);
        let mut rest = rest.get(..bytes).unwrap_or(rest);
        std::iter::from_fn(move || {
            let (request, length) = first_request(rest)?;
            rest = rest.get(length..)?;
            Some((request, length))
        })
    }

    /// Runs the complete requests of the input, until one must wait or the replies must be sent.
    pub(super) fn run(&mut self, session: &mut Session) -> Step {
        let worker = Rc::clone(&self.worker);
        let instant = worker.node.clock.now();
        if worker.is_piece_due(&worker.write_batch.borrow(), instant) && worker.has_work_for_peers()
        {
            worker.send_piece(instant);
        }
        let write_batch = &mut *worker.write_batch.borrow_mut();
        let mut plane = worker.plane.borrow_mut();
        plane.refresh(write_batch);
        write_batch.fan_out(true);
        let step = self.run_routed(session, &worker, &mut plane, write_batch, instant);
        write_batch.fan_out(false);
        // A client that was woken itself passes its turn on, and does not wait.
        let turn = self.held.turn.take();
        if !write_batch.command.invited.is_empty() {
            let turn = turn.unwrap_or_else(|| {
                let (turn, over) = Turn::begin();
                self.held.woken.push(over);
                turn
            });
            worker.invite(write_batch, &turn);
        }
        worker.add_sums(write_batch);
        step
    }

    /// Sets up dispatch, with a router unless all commands run on this node, and runs the requests.
    fn run_routed(
        &mut self,
        session: &mut Session,
        worker: &Worker,
        plane: &mut DataPlane,
        write_batch: &mut WriteBatch,
        instant: Instant,
    ) -> Step {
        let now = worker.node.clock.wall();
        (self.batch_at, self.read_at) = (now, self.read_at.or(Some(instant)));
        let mut dispatch = Dispatch {
            node: &worker.node,
            batch: write_batch,
            stats: &worker.stats,
            elsewhere: None,
            now,
            instant,
        };
        let consulted = std::mem::take(&mut self.consulted);
        // A single node needs no router, unless transactions from its time in a cluster still lock keys.
        let is_alone_with_strong = plane.routing.alone && plane.has_strong;
        let has_intents = is_alone_with_strong && plane.check_for_intents();
        if plane.routing.alone && !has_intents || self.is_local {
            let from = self.executed;
            let step = self.run_all(session, worker, &mut dispatch);
            worker.note_run(instant, dispatch.instant);
            self.has_used_strong |= is_alone_with_strong && self.may_have_used_strong(from);
            return step;
        }
        self.has_used_strong |= has_intents;
        let mut pending = std::mem::take(&mut self.pending);
        let router = Router::new(plane, &mut pending);
        let mut router = router.allow_postponing().allow_batching();
        router.set_consulted(consulted);
        if self.held.loads > 0 {
            router.batch_single_keys();
        }
        let step = if let Some(step) = self.apply_lease(session, &mut router) {
            step
        } else {
            dispatch.elsewhere = Some(&mut router);
            let step = self.run_all(session, worker, &mut dispatch);
            worker.note_run(instant, dispatch.instant);
            step
        };
        match step {
            Step::Wait(Ended::Again) => {
                self.consulted = router.take_consulted();
                self.has_stopped_write = router.has_stopped_write();
                if router.wants_confirmation() {
                    session.confirmation = Confirmation::Wanted;
                }
            }
            Step::Wait(Ended::Split) => self.split = router.split(),
            _ => {}
        }
        pending.send_reads(plane);
        self.pending = pending;
        step
    }

    /// Parses and dispatches requests in order. `lookahead` holds those parsed early to prefetch their keys.
    fn run_all(
        &mut self,
        session: &mut Session,
        worker: &Worker,
        dispatch: &mut Dispatch<'_, Router<'_>>,
    ) -> Step {
        let mut limits = self.limits(session);
        let mut was_authenticated = session.authenticated;
        let lookahead = &mut *worker.lookahead.borrow_mut();
        lookahead.forget();
        loop {
            let (_, rest) = self.input.split_at(self.executed);
            let due = if let Some(due) = lookahead.next(rest) {
                due
            } else {
                let consumed = match self.read_request(session, &limits) {
                    Ok(consumed) => consumed,
                    Err(step) => return step,
                };
                let (_, rest) = self.input.split_at(self.executed);
                let argv = self.request.argv(rest);
                let later = Some(rest.split_at(consumed).1).filter(|later| !later.is_empty());
                let place = later.and_then(|later| {
                    if let Some(router) = &mut dispatch.elsewhere {
                        router.batch_single_keys();
                    }
                    let (router, database) = (dispatch.elsewhere.as_deref(), session.database);
                    lookahead.read(later, &limits);
                    lookahead.prefetch(&worker.node.keyspace, argv, later, database, router)
                });
                Due {
                    argv,
                    consumed,
                    place,
                }
            };
            let Due { argv, consumed, .. } = due;
            if argv.is_empty() {
                self.executed += consumed;
                continue;
            }
            if looks_like_http(argv) {
                tracing::warn!(
                    client = session.handle.id,
                    "closed a connection that sent HTTP to the Redis port"
                );
                return Step::Close;
            }
            let (start, writes_before) = (self.output.len(), dispatch.batch.writes);
            let (once, database) = (session.quorum_once, session.database);
            let ended = dispatch.execute_placed(session, (argv, due.place), &mut self.output);
            let span = Span {
                from: start,
                to: self.output.len(),
                asked_from: self.executed,
                asked_to: self.executed + consumed,
            };
            if let Some(router) = &mut dispatch.elsewhere {
                let waiting = router.has_unplaced().then_some(span);
                self.timings.report_run(worker, session, argv, waiting);
                router.place(span);
            }
            self.end_once(session, once, &ended);
            if dispatch.batch.writes != writes_before && dispatch.batch.logged {
                self.uncommitted.push(span);
                self.group = worker.group();
            }
            if ended.runs_again() {
                // Not executed: the same request runs again after the wait.
                self.reader = RequestReader::new();
                return Step::Wait(ended);
            }
            self.executed += consumed;
            self.held.release_cache();
            match ended {
                Ended::Replied if session.closing => return Step::Close,
                // A forwarded EXEC selects another database only if it runs, so later requests wait for it.
                Ended::Sent if session.database != database => return Step::Write,
                Ended::Replied | Ended::Sent => {}
                Ended::Close => return Step::Close,
                waiting => return Step::Wait(waiting),
            }
            // Blocked clients get a pushed element before the next command sees it.
            if Threshold::ReplyBytes.is_exceeded(self.output.len(), WRITE_EARLY_BYTES)
                || dispatch.batch.ends_pass(writes_before)
            {
                return Step::Write;
            }
            // The requests after an AUTH or a RESET were parsed ahead under the wrong limits.
            if was_authenticated != session.authenticated {
                was_authenticated = session.authenticated;
                limits = self.limits(session);
                lookahead.forget();
            }
        }
    }

    /// Parses the next request. Returns its length if it is complete, and otherwise what to do instead.
    #[inline]
    fn read_request(&mut self, session: &Session, limits: &Limits) -> Result<usize, Step> {
        let (_, rest) = self.input.split_at(self.executed);
        match self.reader.next(rest, limits, &mut self.request) {
            Ok(Progress::Complete { consumed }) => Ok(consumed),
            Ok(Progress::Incomplete { .. }) if rest.len() > buffer_limit(session) => {
                Err(Step::Close)
            }
            Ok(Progress::Incomplete { missing }) => {
                self.next_bytes = rest.len() + missing;
                let (node, bytes) = (&self.worker.node, self.next_bytes);
                let Err(text) = node
                    .headroom()
                    .admit_request(&mut self.input, bytes, missing)
                else {
                    return Err(Step::Read);
                };
                tracing::warn!(client = session.handle.id, "closed a client: {text}");
                Err(self.refuse_request(session, &text))
            }
            Err(error) => {
                Err(self.refuse_request(session, &format!("ERR Protocol error: {error}")))
            }
        }
    }

    /// Answers a request that will not be read to its end.
    #[cold]
    fn refuse_request(&mut self, session: &Session, text: &str) -> Step {
        self.worker.node.stats.error(text);
        Reply::new(&mut self.output, session.protocol).error(text);
        Step::Refuse
    }

    fn limits(&self, session: &Session) -> Limits {
        if session.authenticated {
            Limits::trusted(self.worker.node.config.load().client.max_bulk_bytes as usize)
        } else {
            Limits::unauthenticated()
        }
    }

    /// Prepares room for the replies of a batch.
    #[inline]
    pub(super) fn borrow_output(&mut self) {
        if self.borrows_output && self.output.capacity() == 0 {
            self.output = self.worker.buffers.take();
        }
    }

    /// Gives up a large buffer of replies, and the lists that a deep pipeline has grown, before the connection waits.
    #[inline]
    pub(super) fn return_output(&mut self) {
        if self
            .worker
            .buffers
            .reclaim_output(&mut self.output, self.borrows_output)
        {
            self.borrows_output = true;
            self.uncommitted.shrink_to(REQUESTS_KEPT);
            self.pending.shrink_to(REQUESTS_KEPT);
        }
    }

    /// Frees the buffers between batches, except for an incomplete request and some room for replies.
    pub(super) fn trim(&mut self, session: &Session, socket: &Socket) {
        if self.executed == self.input.len() {
            self.worker
                .buffers
                .give_back(std::mem::take(&mut self.input));
        } else if self.executed > 0 {
            self.input.drain(..self.executed);
        }
        (self.executed, self.searches) = (0, Searches::default());
        self.return_output();
        let unexecuted = self.input.len() + socket.backlog.bytes();
        super::publish_state(session, unexecuted, self.batch_at);
    }
}
