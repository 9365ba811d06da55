//! Runs the requests that a multi-node command makes on behalf of its client.
//!
//! They run in a pipeline of their own, with the client's session. [`Subrequests::with`] overrides parts of the
//! session for a scope.

use std::mem::swap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Instant;

use smallvec::SmallVec;

use super::key_count;
use super::pipeline::{Pipeline, Step};
use super::socket::Socket;
use crate::commands::dispatch::Ended;
use crate::commands::{Wait, answer_at_once};
use crate::engine::replication::routing_table::NodeIndex;
use crate::node::clients::lease::ClientLease;
use crate::replication::rpc::{self, Call, Response, RpcError};
use crate::replication::{NodeRequest, PendingReplies};
use crate::resp::{Protocol, Reply, Value, move_reply, request, request_of};
use crate::session::{Mandate, Quorum, ReplyMode, Session, Watched};
use crate::types::Database;
use crate::worker::Worker;

/// An override of the state of the session or its pipeline.
pub(super) enum With {
    Database(Database),
    Protocol(Protocol),
    Quorum(Quorum),
    Watched(Vec<Watched>),
    ReplyMode(ReplyMode),
    Authenticated(bool),
    /// If true, the requests skip ACL checks, MONITOR and call counts, which the client's command has covered.
    Reported(bool),
    /// If true, a blocking command makes one attempt and does not wait.
    NoBlock(bool),
    InExec(bool),
    /// If true, the requests run on this node, wherever their seats are.
    Unrouted(bool),
    /// The partitions that listings cover. `None`: all.
    Share(Option<Box<[bool]>>),
    Mandate(Mandate),
}

/// The context of one multi-node command.
pub(super) struct Subrequests<'a> {
    pub(super) worker: Rc<Worker>,
    pub(super) session: &'a mut Session,
    pub(super) socket: &'a mut Socket,
    /// The pipeline that the command came from.
    pub(super) parent: &'a mut Pipeline,
    /// The values to restore at the end of this scope.
    saved: SmallVec<With, 3>,
}

impl Drop for Subrequests<'_> {
    fn drop(&mut self) {
        self.swap_saved();
    }
}

impl<'a> Subrequests<'a> {
    pub(super) fn new(
        parent: &'a mut Pipeline,
        session: &'a mut Session,
        socket: &'a mut Socket,
    ) -> Self {
        Self {
            worker: Rc::clone(&parent.worker),
            session,
            socket,
            parent,
            saved: SmallVec::new(),
        }
    }

    /// Applies overrides, at most one of each kind, until the result is dropped.
    pub(super) fn with(&mut self, overrides: impl IntoIterator<Item = With>) -> Subrequests<'_> {
        let mut scope = Subrequests::new(self.parent, self.session, self.socket);
        scope.saved.extend(overrides);
        scope.swap_saved();
        scope
    }

    /// Applies a timeout, unless the client has set its own.
    pub(super) fn with_default_timeout(&mut self, timeout_ms: u64) -> Subrequests<'_> {
        let mut quorum = self.session.quorum;
        quorum.timeout_ms.get_or_insert(timeout_ms);
        self.with([With::Quorum(quorum)])
    }

    fn swap_saved(&mut self) {
        for saved in &mut self.saved {
            match saved {
                With::Database(it) => swap(it, &mut self.session.database),
                With::Protocol(it) => swap(it, &mut self.session.protocol),
                With::Quorum(it) => swap(it, &mut self.session.quorum),
                With::Watched(it) => swap(it, &mut self.session.watched),
                With::ReplyMode(it) => swap(it, &mut self.session.reply_mode),
                With::Authenticated(it) => swap(it, &mut self.session.authenticated),
                With::Reported(it) => swap(it, &mut self.session.is_reported),
                With::NoBlock(it) => swap(it, &mut self.session.again),
                With::InExec(it) => swap(it, &mut self.session.in_exec),
                With::Unrouted(it) => swap(it, &mut self.parent.is_local),
                With::Share(it) => swap(it, &mut self.session.share),
                With::Mandate(it) => swap(it, &mut self.session.mandate),
            }
        }
    }

    pub(super) fn now(&self) -> Instant {
        self.worker.node.clock.now()
    }

    /// When a request that starts now times out.
    pub(super) fn deadline(&self) -> Instant {
        self.now() + self.parent.timeout(self.session)
    }

    /// Encodes a reply in the client's protocol.
    pub(super) fn reply(&self, write: impl FnOnce(&mut Reply<'_>)) -> Vec<u8> {
        let mut out = Vec::new();
        write(&mut Reply::new(&mut out, self.session.protocol));
        out
    }

    /// Runs encoded requests. Returns their encoded replies, in order.
    pub(super) async fn run(&mut self, requests: Vec<u8>) -> Vec<u8> {
        self.run_each(requests, |_, _| false).await
    }

    /// Runs `first`, then the requests that `next` appends until it returns false. `next` may change the session.
    /// All requests start before any is awaited, unless one has to load a key from this node's disk.
    pub(super) async fn run_each(
        &mut self,
        first: Vec<u8>,
        mut next: impl FnMut(&mut Session, &mut Vec<u8>) -> bool,
    ) -> Vec<u8> {
        let (session, socket) = (&mut *self.session, &mut *self.socket);
        let mut pipeline = Pipeline::new(Rc::clone(&self.worker), first);
        pipeline.is_local = self.parent.is_local;
        // The command keeps its pinned cache and its turn in a wait queue while its parts run.
        pipeline.held = std::mem::take(&mut self.parent.held);
        // These may be the parts of a retry, while a later command of the client waits for its result.
        let audited = session.audit.waiting.take();
        let mut replies = Vec::new();
        while !socket.is_gone {
            let mut step = pipeline.run(session);
            while matches!(step, Step::Read) && next(session, &mut pipeline.input) {
                step = pipeline.run(session);
            }
            pipeline.commit(session).await;
            if !pipeline.pending.is_empty() {
                pipeline.settle(session, socket).await;
            }
            // A batch ends once the output is long, and copies it if a reply changes. So each begins without any.
            move_reply(&mut replies, std::mem::take(&mut pipeline.output));
            match step {
                Step::Write => {}
                // WAIT and WAITAOF do not block inside an EXEC.
                Step::Wait(Ended::Wait(wait @ (Wait::Replicas { .. } | Wait::Fsync { .. })))
                    if session.in_exec =>
                {
                    let out = &mut pipeline.output;
                    answer_at_once(&wait, &mut Reply::new(out, session.protocol));
                }
                // The command's own EXEC runs even if the client has gone: other keys may have been written already.
                Step::Wait(Ended::Hold) if session.queue.is_some() => pipeline.pause(session).await,
                Step::Wait(ended) => Box::pin(pipeline.wait(session, socket, ended)).await,
                Step::Lapsed => socket.is_gone = true,
                Step::Read | Step::Close | Step::Refuse => break,
            }
        }
        self.parent.held = pipeline.held;
        session.audit.waiting = session.audit.waiting.take().or(audited);
        move_reply(&mut replies, pipeline.output);
        replies
    }

    /// Runs encoded requests in RESP2, and parses their replies.
    pub(super) async fn values(&mut self, requests: Vec<u8>) -> Vec<Value> {
        let mut scope = self.with([With::Protocol(Protocol::Resp2)]);
        Value::parse_all(&scope.run(requests).await).collect()
    }

    /// Runs one command in RESP2, and parses its reply.
    pub(super) async fn call(&mut self, words: &[&[u8]]) -> Value {
        let reply = self.values(request(words)).await.pop();
        reply.unwrap_or_else(unexpected)
    }

    /// Sends the same command to each of these nodes.
    pub(super) async fn ask_each<'w>(
        &mut self,
        nodes: &[NodeIndex],
        words: impl IntoIterator<Item = &'w [u8]>,
    ) -> Vec<Option<Value>> {
        let words: Vec<Box<[u8]>> = words.into_iter().map(Box::from).collect();
        let copies = nodes.iter().zip(std::iter::repeat_n(words, nodes.len()));
        let requests = copies.map(|(&to, words)| NodeRequest {
            to,
            inner: false,
            words,
        });
        self.ask(&requests.collect::<Vec<_>>()).await
    }

    /// Sends each request to its node, which may be this one, all at once. `None`: no reply came in time.
    pub(super) async fn ask(&mut self, requests: &[NodeRequest]) -> Vec<Option<Value>> {
        let answers = self.answers(requests).await.into_iter();
        answers
            .map(|it| Value::parse_all(&it.ok()?).next())
            .collect()
    }

    /// Like [`Self::ask`], for RPCs in the session's database.
    pub(super) async fn rpcs<R: Response>(
        &mut self,
        calls: &[(NodeIndex, Call<R>)],
    ) -> Vec<Result<R, RpcError>> {
        let requests: Vec<_> = calls.iter().map(|(to, call)| call.to(*to)).collect();
        let answers = self.answers(&requests).await.into_iter();
        answers.map(|it| rpc::decode_reply(&it?)).collect()
    }

    async fn answers(&mut self, requests: &[NodeRequest]) -> Vec<Result<Vec<u8>, RpcError>> {
        if !ClientLease(&self.worker.node).covers(&self.session.handle) {
            self.socket.is_gone = true;
            let unsent = requests.iter().map(|_| Err(RpcError::Unreachable));
            return unsent.collect();
        }
        let mut scope = self.with([With::Protocol(Protocol::Resp2)]);
        let (deadline, mut pending) = (scope.deadline(), PendingReplies::default());
        {
            let mut plane = scope.worker.refreshed();
            for request in requests.iter().filter(|one| one.to != NodeIndex::ME) {
                plane.rpc().ask(scope.session, request, &mut pending);
            }
        }
        if !pending.is_empty() {
            scope.worker.want_fan_out();
        }
        let mut local = Vec::new();
        for request in requests.iter().filter(|one| one.to == NodeIndex::ME) {
            local.push(scope.ask_locally(request).await);
        }
        scope
            .socket
            .watch(
                scope.session,
                pin!(scope.worker.settle(&mut pending, deadline)),
            )
            .await;
        let (mut local, mut remote) = (local.into_iter(), pending.take_answers().into_iter());
        let reply = |request: &NodeRequest| match request.to {
            NodeIndex::ME => local.next(),
            _ => remote.next()?.map(Vec::from),
        };
        let is_late = scope.now() >= deadline;
        let replies = requests.iter().map(reply);
        replies
            .map(|it| it.ok_or(RpcError::unanswered(is_late)))
            .collect()
    }

    async fn ask_locally(&mut self, NodeRequest { inner, words, .. }: &NodeRequest) -> Vec<u8> {
        if !inner {
            let request = request_of(words.iter());
            return self.with([With::Unrouted(true)]).run(request).await;
        }
        let (worker, mut cold) = (&self.worker, None);
        if let [name, bitmap] = &words[..]
            && rpc::Count::NAME == [&**name]
        {
            let mut out = Vec::new();
            let mut reply = Reply::new(&mut out, self.session.protocol);
            key_count::serve(&worker.node, self.session.database, bitmap, &mut reply).await;
            drop(reply);
            return out;
        }
        loop {
            let reply = self.reply(|reply| {
                let write_batch = &mut *worker.write_batch.borrow_mut();
                cold = rpc::answer(
                    &worker.node,
                    write_batch,
                    self.session.database,
                    words,
                    reply,
                );
                worker.add_sums(write_batch);
            });
            match cold.take() {
                Some((database, key)) => worker.node.load(database, &key).await,
                None => return reply,
            }
        }
    }
}

/// The error for a reply that is missing or has the wrong shape.
pub(super) fn unexpected() -> Value {
    Value::Error("IOERR a part of this command got an unexpected reply".into())
}
