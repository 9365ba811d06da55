//! The commands in which this node's clients are blocked, for the transactions that serve them.
//!
//! Redis serves blocked clients after each request. A commit may hold many requests, so it runs the blocked commands
//! between them (`commands/transaction/buffered/blocked.rs`). Any other write wakes the client through the seat's wait
//! queue (`engine/keyspace/blocked.rs`).
//!
//! Invariant: a call takes effect once. A commit [claims](BlockedCall::claim) it before its first step, and the
//! connection neither runs nor ends the call until that claim has ended.
//!
//! In XREAD, the ID `$` means the stream's last entry at the time of the call. It must be *resolved* to an ID once, or
//! each later run would skip what has arrived in between.
//!
//! A *call* is one blocked command, and a *run* is one execution of a transaction's commands before its commit. A call
//! is *offered* if other clients' transactions may serve it. One that takes elements is *deferred* while a client of
//! another node may be ahead of it. Its `Stage` changes as follows:
//!
//! ```text
//!   Withdrawn ◄── withdraw ── Waiting ── claim ──► Claimed ── commit, doubt ──► Served
//!       └──────── resume ──────► ▲ ◄── no reply ──────┘
//! ```

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::guessed_writes::GuessedWrites;
use super::lease::ClientLease;
use crate::engine::transaction::{Call, Text};
use crate::node::Node;
use crate::record::Kind;
use crate::resp::{OwnedArgv, Protocol};
use crate::session::{ClientHandle, Turn};
use crate::types::Database;
use crate::types::steps::visit;

/// Who waits, and for what.
#[derive(Debug)]
pub struct BlockedClient {
    pub handle: Arc<ClientHandle>,
    pub database: Database,
    pub protocol: Protocol,
    pub keys: Vec<Text>,
    pub kind: Kind,
    /// The consumer group of an XREADGROUP, or the count of a BLMOVEM with EXACTLY.
    pub group: Option<Text>,
    /// The client had left before the command began, during a stall of this node.
    pub has_left: bool,
}

impl BlockedClient {
    fn line(&self) -> (Database, Kind, Option<Text>) {
        (self.database, self.kind, self.group.clone())
    }

    /// Whether its command is XREAD, which takes nothing from other clients.
    pub fn only_reads(&self) -> bool {
        self.kind == Kind::Stream && self.group.is_none()
    }

    /// Whether an element for this client could be lost, because it was killed or a load balancer may have given it up.
    /// This must hold only for a connection that will close. Any other would show that it was passed over.
    pub fn may_have_left(&self, node: &Node) -> bool {
        self.has_left || self.handle.killed.load(SeqCst) || !ClientLease(node).covers(&self.handle)
    }
}

/// What a commit has produced for a blocked client.
#[derive(Debug)]
pub struct Served {
    pub reply: Vec<u8>,
    /// The commands that have run for it, for MONITOR and the statistics.
    pub calls: Vec<Call>,
}

/// What a run has done for a call.
#[derive(Debug)]
pub enum Service {
    Reply(Served),
    /// It has replaced each `$` of an XREAD by an ID. The client goes on waiting.
    Resolved(OwnedArgv),
}

/// Who may act on a call. `Claimed` and `Withdrawn` exclude each other, and both can return to `Waiting`.
#[derive(Debug)]
enum Stage {
    /// A commit may claim it, or its connection may withdraw it.
    Waiting,
    /// A commit has run it, and its outcome is not known yet.
    Claimed,
    /// The connection runs the command outside a transaction, or has stopped waiting.
    Withdrawn,
    /// The error is that of a commit whose outcome is unknown.
    Served(Result<Served, String>),
}

/// Whether other clients' transactions may serve a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Not yet: it is still joining the wait queues.
    Joining,
    /// Never: only its connection can run it.
    Private,
    /// Not yet: the seat has reported an earlier client of another node.
    Deferred,
    /// They may. This is final, because no client that has come earlier can appear later.
    Offered,
}

#[derive(Debug)]
struct State {
    stage: Stage,
    /// The command. `None`: it has a `$` that no transaction has resolved.
    words: Option<OwnedArgv>,
    access: Access,
}

/// Whether another client's transaction can serve a call.
#[derive(Debug)]
pub enum Offer {
    /// It can, by running this command.
    Open(OwnedArgv),
    /// Only its connection can run it, and later clients must not overtake it.
    Closed,
    /// The same, but only if another node still has a blocked client.
    Deferred,
    /// It does not count as blocked yet, so it must not hold up the clients that do.
    Joining,
    /// It has its reply.
    Served,
}

/// One blocked command.
#[derive(Debug)]
pub struct BlockedCall {
    pub client: BlockedClient,
    /// Its position in the order of arrival. It is above 0.
    pub number: u64,
    state: Mutex<State>,
    /// Notified whenever a [`Claim`] ends.
    unclaimed: Notify,
}

impl BlockedCall {
    pub fn offer(&self) -> Offer {
        let state = self.state.lock();
        match (&state.stage, state.access, &state.words) {
            (Stage::Served(_), _, _) => Offer::Served,
            (_, Access::Joining, _) => Offer::Joining,
            (_, Access::Deferred, _) => Offer::Deferred,
            // A claimed call stays on offer, because its claim may end without a reply.
            (Stage::Waiting | Stage::Claimed, Access::Offered, Some(words)) => {
                Offer::Open(words.clone())
            }
            _ => Offer::Closed,
        }
    }

    pub fn access(&self) -> Access {
        self.state.lock().access
    }

    /// The command, unless it has an unresolved `$`.
    pub fn words(&self) -> Option<OwnedArgv> {
        self.state.lock().words.clone()
    }

    pub fn is_served(&self) -> bool {
        matches!(self.state.lock().stage, Stage::Served(_))
    }

    /// Reserves the call for one commit. `None`: the call is not waiting, so the run does not count.
    pub fn claim(self: &Arc<Self>, service: Service) -> Option<Claim> {
        let mut state = self.state.lock();
        if !matches!(state.stage, Stage::Waiting) {
            return None;
        }
        state.stage = Stage::Claimed;
        // Store the resolved IDs now, not at the commit. The key's next writer can get its lock before this claim ends.
        // It must then find the call on offer, so that it waits for the claim. `Claim::drop` undoes this if the commit
        // fails.
        if let Service::Resolved(words) = &service {
            state.words = Some(words.clone());
        }
        Some(Claim {
            call: Arc::clone(self),
            service: Some(service),
        })
    }

    /// Waits until no commit has claimed the call.
    pub async fn await_unclaimed(&self) {
        self.when_unclaimed(|_| ()).await;
    }

    /// Keeps transactions from serving the call, unless one has done so.
    pub async fn withdraw(&self) {
        let withdraw = |stage: &mut Stage| {
            if matches!(stage, Stage::Waiting) {
                *stage = Stage::Withdrawn;
            }
        };
        self.when_unclaimed(withdraw).await;
    }

    /// Undoes [`Self::withdraw`].
    pub fn resume(&self) {
        let mut state = self.state.lock();
        if matches!(state.stage, Stage::Withdrawn) {
            state.stage = Stage::Waiting;
        }
    }

    async fn when_unclaimed<T>(&self, act: impl FnOnce(&mut Stage) -> T) -> T {
        loop {
            // Subscribe before checking, so that the end of a claim is not missed.
            let unclaimed = self.unclaimed.notified();
            {
                let mut state = self.state.lock();
                if !matches!(state.stage, Stage::Claimed) {
                    return act(&mut state.stage);
                }
            }
            unclaimed.await;
        }
    }
}

/// A commit's hold on a call. If it is only dropped, the client goes on waiting.
#[derive(Debug)]
pub struct Claim {
    call: Arc<BlockedCall>,
    /// `None` once the commit's outcome is recorded.
    service: Option<Service>,
}

impl Claim {
    pub fn handle(&self) -> &Arc<ClientHandle> {
        &self.call.client.handle
    }

    /// Records that the commit has succeeded. The client gets its reply, or keeps its resolved IDs and goes on waiting.
    pub fn commit(mut self) {
        if let Some(Service::Reply(served)) = self.service.take() {
            self.serve(Ok(served));
        }
    }

    /// Records that the commit's outcome is unknown. That fails a command that may have taken an element.
    pub fn doubt(self, error: &str) {
        if !self.call.client.only_reads() {
            self.serve(Err(error.to_owned()));
        }
    }

    /// Stores the result, and wakes the connection.
    fn serve(&self, result: Result<Served, String>) {
        self.call.state.lock().stage = Stage::Served(result);
        self.handle().invite(&Turn::unawaited());
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut state = self.call.state.lock();
        // The run that resolved `$` has not committed, so its IDs are void.
        if matches!(self.service, Some(Service::Resolved(_))) {
            state.words = None;
        }
        if matches!(state.stage, Stage::Claimed) {
            state.stage = Stage::Waiting;
        }
        drop(state);
        self.call.unclaimed.notify_waiters();
    }
}

/// The calls that wait for the same thing, in their order of arrival. It is never empty.
type Line = BTreeMap<u64, Arc<BlockedCall>>;

/// The lines of one name, by database, type and consumer group.
type Queue = BTreeMap<(Database, Kind, Option<Text>), Line>;

/// A new call looks for a blocked one among this many at each end of its line. In a burst, all may be new.
const NEIGHBOURS_MAX: usize = 4;

/// All blocked calls of a node of a cluster.
#[derive(Debug, Default)]
pub struct BlockedCalls {
    queues: Mutex<BTreeMap<Text, Queue>>,
    /// Counts the calls that have arrived or have been offered.
    arrivals: AtomicU64,
    /// Each [`Cutoff`] holds a reference.
    cutoffs: Arc<()>,
    pub guessed_writes: Arc<GuessedWrites>,
}

/// Held by a transaction that will not repeat its run for further calls, until it has claimed those that it has served.
/// Meanwhile each new call [makes an attempt](BlockedCalls::needs_attempt), which comes after that transaction.
#[derive(Debug)]
pub struct Cutoff {
    _counted: Arc<()>,
}

impl BlockedCalls {
    /// Adds a call that is not offered yet. `words` is `None` if the command has a `$`.
    pub fn add(&self, client: BlockedClient, words: Option<OwnedArgv>) -> Arc<BlockedCall> {
        let call = Arc::new(BlockedCall {
            client,
            number: self.arrivals.fetch_add(1, SeqCst) + 1,
            state: Mutex::new(State {
                stage: Stage::Waiting,
                words,
                access: Access::Joining,
            }),
            unclaimed: Notify::new(),
        });
        let mut queues = self.queues.lock();
        for key in &call.client.keys {
            let queue = queues.entry(key.clone()).or_default();
            queue
                .entry(call.client.line())
                .or_default()
                .insert(call.number, Arc::clone(&call));
        }
        call
    }

    /// Sets whether other clients' transactions may serve a call, unless they already may.
    pub fn set_access(&self, call: &BlockedCall, access: Access) {
        let mut state = call.state.lock();
        if state.access != Access::Offered {
            state.access = access;
            if access == Access::Offered {
                self.arrivals.fetch_add(1, SeqCst);
            }
        }
    }

    /// Offers the deferred calls that had arrived when [`Self::arrivals`] had this value.
    pub fn offer_deferred(&self, arrivals: u64) {
        let queues = self.queues.lock();
        for call in queues
            .values()
            .flat_map(Queue::values)
            .flat_map(Line::values)
            .inspect(visit)
        {
            if call.number <= arrivals && call.access() == Access::Deferred {
                self.set_access(call, Access::Offered);
            }
        }
    }

    /// Whether any call may still take an element.
    pub fn has_consumers(&self, node: &Node) -> bool {
        let queues = self.queues.lock();
        let mut calls = queues
            .values()
            .flat_map(Queue::values)
            .flat_map(Line::values)
            .inspect(visit);
        calls.any(|it| !(it.client.only_reads() || it.is_served() || it.client.may_have_left(node)))
    }

    /// Ends a call, and returns its result if a transaction has served it.
    pub async fn remove(&self, call: &BlockedCall) -> Option<Result<Served, String>> {
        for key in &call.client.keys {
            let mut queues = self.queues.lock();
            if let Some(queue) = queues.get_mut(key)
                && let Entry::Occupied(mut line) = queue.entry(call.client.line())
            {
                line.get_mut().remove(&call.number);
                if line.get().is_empty() {
                    line.remove();
                }
                if queue.is_empty() {
                    queues.remove(key);
                }
            }
        }
        // A running transaction may still hold the call. Withdrawing it makes that transaction's `claim` fail.
        let withdraw = |stage: &mut Stage| std::mem::replace(stage, Stage::Withdrawn);
        match call.when_unclaimed(withdraw).await {
            Stage::Served(result) => Some(result),
            Stage::Waiting | Stage::Claimed | Stage::Withdrawn => None,
        }
    }

    /// A number that changes whenever a run could serve a further call.
    pub fn arrivals(&self) -> u64 {
        self.arrivals.load(SeqCst)
    }

    pub fn begin_cutoff(&self) -> Cutoff {
        Cutoff {
            _counted: Arc::clone(&self.cutoffs),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.queues.lock().is_empty()
    }

    /// Whether any call waits for this key. Call numbers begin at 1.
    pub fn is_awaited(&self, database: Database, name: &[u8]) -> bool {
        self.next(database, name, 0, |_, _| true).is_some()
    }

    /// Whether a new call has to run its command before it may count as blocked. That is needless behind clients that
    /// are still blocked, because a commit that adds an element would have claimed them.
    pub fn needs_attempt(&self, call: &BlockedCall) -> bool {
        let client = &call.client;
        let is_blocked = |other: &Arc<BlockedCall>| {
            other.client.handle.is_blocked() && matches!(other.state.lock().stage, Stage::Waiting)
        };
        let queues = self.queues.lock();
        let is_behind = |key: &Text| {
            let line = queues.get(key).and_then(|it| it.get(&client.line()));
            line.is_some_and(|line| {
                let earlier = || line.range(..call.number).inspect(visit);
                let last = earlier().rev().take(NEIGHBOURS_MAX);
                earlier()
                    .take(NEIGHBOURS_MAX)
                    .chain(last)
                    .any(|(_, other)| is_blocked(other))
            })
        };
        // The run after a cutoff locks `queues` too. So either it sees this call, or this call sees the cutoff.
        let may_be_missed = Arc::strong_count(&self.cutoffs) > 1;
        // A call that is not offered must not overtake the client of another node that is ahead of it.
        (may_be_missed || !client.keys.iter().all(is_behind)) && call.access() == Access::Offered
    }

    /// Whether an earlier call of this node competes with this one for any of its keys.
    pub fn has_earlier(&self, call: &BlockedCall) -> bool {
        let (queues, line) = (self.queues.lock(), call.client.line());
        let keys = call.client.keys.iter();
        let mut lines = keys.filter_map(|key| queues.get(key)?.get(&line));
        lines.any(|it| it.range(..call.number).next().is_some())
    }

    /// The first call that waits for a key and has arrived after the call with this number. `is_due` selects the
    /// types and consumer groups.
    pub fn next(
        &self,
        database: Database,
        name: &[u8],
        after: u64,
        is_due: impl Fn(Kind, &Option<Text>) -> bool,
    ) -> Option<Arc<BlockedCall>> {
        let queues = self.queues.lock();
        let lines = queues.get(name)?.iter().inspect(visit);
        let due = lines.filter(|((of, kind, group), _)| *of == database && is_due(*kind, group));
        let firsts = due.filter_map(|(_, line)| line.range(after + 1..).next());
        firsts
            .min_by_key(|(number, _)| **number)
            .map(|(_, call)| Arc::clone(call))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::net::UNIX_ADDRESS;

    fn add(calls: &BlockedCalls) -> Arc<BlockedCall> {
        let client = BlockedClient {
            handle: Arc::new(ClientHandle::new(1, UNIX_ADDRESS, UNIX_ADDRESS, -1, 0)),
            database: Database(0),
            protocol: Protocol::Resp2,
            keys: vec![Text::from(b"l".as_slice())],
            kind: Kind::List,
            group: None,
            has_left: false,
        };
        let words = ["BLPOP", "l", "0"].map(str::as_bytes);
        calls.add(client, Some(OwnedArgv::from_words(words)))
    }

    #[test]
    fn a_call_holds_up_no_other_before_it_has_joined_its_queues() {
        let calls = BlockedCalls::default();
        let call = add(&calls);
        assert!(matches!(call.offer(), Offer::Joining));
        calls.set_access(&call, Access::Deferred);
        assert!(matches!(call.offer(), Offer::Deferred));
        calls.set_access(&call, Access::Offered);
        assert!(matches!(call.offer(), Offer::Open(_)));
    }

    #[test]
    fn an_answer_of_the_peers_frees_only_the_calls_that_preceded_the_question() {
        let calls = BlockedCalls::default();
        let (private, earlier) = (add(&calls), add(&calls));
        let (arrivals, later) = (calls.arrivals(), add(&calls));
        calls.set_access(&private, Access::Private);
        calls.set_access(&earlier, Access::Deferred);
        calls.set_access(&later, Access::Deferred);
        calls.offer_deferred(arrivals);
        // A renewal meets the stale entry again.
        calls.set_access(&earlier, Access::Deferred);
        assert!(matches!(private.offer(), Offer::Closed));
        assert!(matches!(earlier.offer(), Offer::Open(_)));
        assert!(matches!(later.offer(), Offer::Deferred));
    }

    #[test]
    fn a_call_that_a_run_may_miss_makes_an_attempt() {
        let calls = BlockedCalls::default();
        let (first, second) = (add(&calls), add(&calls));
        first.client.handle.set_blocked(true);
        calls.set_access(&second, Access::Offered);
        let cutoff = calls.begin_cutoff();
        assert!(calls.needs_attempt(&second));
        drop(cutoff);
        assert!(!calls.needs_attempt(&second));
    }
}
