//! A seat's side of the transaction protocol: carries out one step in one partition, without I/O.
//!
//! A step follows the rules of any write. It runs only at the partition's coordinator, an unseated coordinator reads
//! other replicas first, and the answer waits for W. The driver (`server/transaction/seat.rs`) does the waiting.
//!
//! The driver calls `Participant::attempt`, which adds its requests to other replicas to a `PendingReplies`. Once those
//! have ended, `Participant::settle` makes the answer final, or clears it so that the driver tries again. See
//! `protocol::transaction` for the terms *intent*, *ledger* and *decision*.
//!
//! The *executor*, on the client's node, sends the steps. A seat stores its prepared writes as an intent in the
//! partition's ledger, which is an internal key. A step's answer counts only if the seat has kept its *tenure* until
//! the replicas have replied.
//!
//! The tenure is the seat's claim, or *epoch*. `Terms` are the transaction's options: its ID, quorums and timeouts. A
//! *sloppy* transaction accepts coordinators that are not seated. Of the failures, `Answer::retry` lets the executor
//! try again, `Answer::refused` is an error for the client, and `Answer::Unreplicated` means that the outcome is
//! unknown.
//!
//! An attempt has three phases: `admit` checks what needs no lock, `prepare_keys` makes this node's copies complete,
//! and `Seat::carry_out` (`steps.rs`) runs the step.

mod confirmation;
mod room;
mod steps;
mod strong;
pub mod term;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use self::confirmation::Confirmations;
pub use self::steps::flush::MarkerHolder;
use super::Consulted;
use super::data_plane::DataPlane;
use super::pipeline::fence::{Fence, Role};
use super::pipeline::{PendingReplies, Settled, Span};
use super::route::Router;
use crate::commands::elsewhere::{Before, Elsewhere as _};
use crate::commands::{Command, ReplayRoom};
use crate::engine::replication::routing_table::{NodeIndex, RoutingTable};
use crate::engine::transaction::{Ledger, select};
use crate::engine::{Locked, Refusal, WriteBatch};
use crate::node::Node;
use crate::node::status::stats::WorkerStats;
use crate::node::transaction::Ticket;
use crate::protocol::seat::{Epoch, Standing};
use crate::protocol::transaction::effect::Effect;
use crate::protocol::transaction::error::TransactionError;
use crate::protocol::transaction::flush::Flush;
use crate::protocol::transaction::ledger::Intent;
use crate::protocol::transaction::message::{Answer, Step, Terms};
use crate::protocol::transaction::{Key, Verdict};
use crate::record::CodecError;
use crate::resp::{Argv, Protocol, Reply};
use crate::types::injected::{Bug, inject, is_injected};
use crate::types::{Database, MonoMs, PartitionId};
use crate::version::wire::codec;

/// A read quorum of zero. It lets a transaction lock keys even if none of their owners can be read.
pub const R_NONE: u8 = 0;

const OWNERS_FULL: &str = "MISCONF too many owners of a key take no writes; nothing was written";

/// Whether writes of a pipeline, each in one partition, may take effect in any order of their partitions.
pub fn are_concurrent<'a>(
    node: &Node,
    mut writes: impl Iterator<Item = (&'a Command, Argv<'a>, PartitionId)>,
) -> bool {
    let mut fence = Fence::default();
    let is_strict = node.config.load().client.has_strict_pipelines;
    writes.all(|(command, argv, at)| fence.admit(Role::of(command, argv), &[at], is_strict))
}

/// Keys to load from the disk.
pub type ColdKeys = BTreeSet<(Database, Box<[u8]>)>;

fn cold_keys(keys: impl IntoIterator<Item = Key>) -> ColdKeys {
    keys.into_iter().map(|it| (it.database, it.name)).collect()
}

/// Does this node hold the partition's seat, with every acknowledged write in its copy?
pub fn is_seated(routing: &RoutingTable, partition: PartitionId) -> bool {
    routing.alone || matches!(routing.seats.standing(partition), Standing::Seated { .. })
}

/// A coordinator's claim to a partition when a step began.
#[derive(Clone, Copy, Debug)]
struct Tenure {
    epoch: Epoch,
    is_seated: bool,
}

impl Tenure {
    fn of(routing: &RoutingTable, partition: PartitionId) -> Self {
        Self {
            epoch: routing.seats.promised(partition),
            is_seated: is_seated(routing, partition),
        }
    }

    /// Does the node still have that epoch, and is it still seated if it was?
    fn holds(self, routing: &RoutingTable, partition: PartitionId) -> bool {
        let now = Self::of(routing, partition);
        now.epoch == self.epoch && (now.is_seated || !self.is_seated)
    }
}

/// What a step waits for before it is tried again.
#[derive(Debug)]
pub enum Wait {
    /// Replies from other replicas.
    Replicas,
    Load(ColdKeys),
    /// A key lock. The step's `Ticket` or a timer wakes the driver.
    Lock,
    /// The end of a pause, or of back-pressure from the disk.
    Hold,
    /// The distribution of a committed flush's marker. The driver then sets `marker_holders`.
    Flush(Flush),
}

/// The state of one step at its seat, kept across attempts.
#[derive(Debug)]
pub struct Participant {
    pub partition: PartitionId,
    step: Step,
    /// Provisional until `settle` has checked the replies of the replicas.
    answer: Option<Answer>,
    /// The state of the read of other replicas that an unseated coordinator makes first.
    consulted: Consulted,
    /// The number of keys that `consulted` covers.
    consulted_keys: usize,
    /// The step has read the copies of other replicas, and need not do so again. `Resolve` and `Revoke` set this when
    /// they send the reads. If those fail, the step answers with a retry.
    has_asked_replicas: bool,
    /// If the node has lost this tenure when the replicas have replied, the answer becomes `Unreplicated`.
    tenure: Option<Tenure>,
    /// What a `Resolve` step has written, and continues with after the replies of the replicas.
    awaited: Option<steps::intent::Awaited>,
    /// The answer of a `Resolve` step whose deltas have W. Only the removal of the intent is left.
    merged: Option<Answer>,
    /// An intent whose deltas have W, and that a later write of the ledger removes.
    spent: Option<term::MergedEntry>,
    /// How far a `Record` step, the commit in one round, has come.
    written: steps::one_round::Written,
    /// Whether to release the transaction's locks in this partition once the answer is final.
    releases: bool,
    /// The step's place in the queue for key locks.
    ticket: Option<Ticket>,
    /// The request that a majority confirm this seat's epoch.
    confirmation: strong::Confirmation,
    /// A one-phase commit from another node must begin by this time, because its client may get `UNCERTAIN` afterwards.
    deadline_us: Option<u64>,
    /// The nodes that have stored the marker of this transaction, if it is a flush.
    pub marker_holders: Option<Arc<[MarkerHolder]>>,
}

/// The worker's state that a step borrows for one attempt.
pub struct StepContext<'a> {
    pub plane: &'a mut DataPlane,
    pub write_batch: &'a mut WriteBatch,
    pub stats: &'a WorkerStats,
    pub pending: &'a mut PendingReplies,
}

impl Participant {
    pub fn new(partition: PartitionId, step: Step, deadline_us: Option<u64>) -> Self {
        Self {
            deadline_us: deadline_us
                .filter(|_| step.writes_in_place() || matches!(step, Step::Record { .. })),
            partition,
            step,
            answer: None,
            consulted: Consulted::default(),
            consulted_keys: 0,
            has_asked_replicas: false,
            tenure: None,
            awaited: None,
            merged: None,
            spent: None,
            written: steps::one_round::Written::Nothing,
            releases: false,
            ticket: None,
            confirmation: strong::Confirmation::default(),
            marker_holders: None,
        }
    }

    pub fn is_answered(&self) -> bool {
        self.answer.is_some()
    }

    /// The encoded answer of a one-phase commit that has just been applied.
    pub fn commit_reply(&self) -> Option<Vec<u8>> {
        let (true, Some(answer @ Answer::Done { .. })) =
            (self.step.writes_in_place(), &self.answer)
        else {
            return None;
        };
        let (answers, mut reply) = (vec![(self.partition, answer.clone())], Vec::new());
        Reply::new(&mut reply, Protocol::Resp2).bulk(&codec::encode(&answers));
        Some(reply)
    }

    pub fn ticket(&self) -> Option<&Ticket> {
        self.ticket.as_ref()
    }

    /// Tries the step, and returns what the driver must wait for. `index` is the step's position in the slice that
    /// `settle` gets.
    pub fn attempt(&mut self, step_context: StepContext<'_>, terms: &Terms, index: usize) -> Wait {
        debug_assert!(!(terms.is_strong && terms.is_sloppy));
        let StepContext {
            plane,
            write_batch,
            stats,
            pending,
        } = step_context;
        let (node, routing) = (Arc::clone(&plane.node), Arc::clone(&plane.routing));
        let mut router = Router::new(plane, pending);
        // A proposal checks its deadline itself, after it has assigned its timestamps.
        router.set_deadline(self.deadline_us.filter(|_| !self.proposes()));
        self.confirmation.is_pending = false;
        // While this is on, each change is also queued for the replicas.
        write_batch.fan_out(true);
        let early_result = self.admit(&node, &routing, &router, write_batch, terms);
        let tried = early_result.unwrap_or_else(|| {
            let mut room = ReplayRoom::default();
            // The database is a placeholder: `select` sets it for each key.
            let mut keys = Locked::new(&node.keyspace, Database(0), node.clock.wall(), write_batch);
            // An executor on this node notes the uses of its keys itself.
            keys.no_touch = terms.owner.id.actor == node.keyspace.incarnation();
            self.lock_mutex(&node, &mut keys)?;
            let intent = match self.intent_to_apply(&mut keys, terms) {
                Ok(intent) => intent,
                Err(error) => return Ok(Answer::refused(&Refusal::from(error))),
            };
            self.prepare_keys(&mut keys, &mut router, terms, intent.as_ref())?;
            // Some key's value is unknown: this node may lack it, and no owner has answered.
            if !router.unread().is_empty() && self.step.wants().is_some() && terms.r != R_NONE {
                return Ok(Answer::Refused {
                    error: TransactionError::NoOwner,
                });
            }
            // A commit record that has been written can no longer be refused.
            if !self.written.may_commit()
                && let Err(error) = room::check(&node, &mut keys, &self.step)
            {
                return Ok(Answer::refused(&error));
            }
            let seat = steps::Seat {
                node: &node,
                partition: self.partition,
                routing: &routing,
                stats,
                terms,
            };
            seat.carry_out(self, keys, &mut room, &mut router, intent)
        });
        write_batch.fan_out(false);
        // Label the step's waits with its index, by which `settle` finds it.
        router.place(Span {
            asked_from: index,
            ..Span::default()
        });
        match tried {
            Ok(answer) => {
                (self.answer, self.ticket) = (Some(answer), None);
                Wait::Replicas
            }
            Err(wait) => wait,
        }
    }

    /// Whether this is a `Record` step that has yet to write its commit record.
    fn proposes(&self) -> bool {
        matches!(self.step, Step::Record { .. }) && !self.written.may_commit()
    }

    /// Takes the partition's mutex, unless the step must wait for a long script or for a snapshot.
    fn lock_mutex(&self, node: &Node, keys: &mut Locked<'_>) -> Result<(), Wait> {
        let locks = self.step.only_locks() || matches!(self.step, Step::LockAndPrepare { .. });
        if self.proposes() || locks {
            // A first step does not block the worker while a long script holds the partition.
            keys.locks
                .lock_unless_stuck(self.partition)
                .map_err(|_| Wait::Hold)?;
        } else {
            // A later step must not time out, because its transaction holds locks.
            keys.locks.lock_at(self.partition);
        }
        // Checked under the lock, so that a snapshot finds every decision that precedes its pause.
        let decides = self.proposes() || matches!(self.step, Step::Decide { .. });
        if decides && node.is_paused_for_snapshot() {
            return Err(Wait::Hold);
        }
        Ok(())
    }

    /// Makes the checks that need no partition lock. `None` lets the step run. Otherwise it ends with that answer
    /// (`Ok`), or must wait (`Err`).
    fn admit(
        &mut self,
        node: &Node,
        routing: &RoutingTable,
        router: &Router<'_>,
        write_batch: &mut WriteBatch,
        terms: &Terms,
    ) -> Option<Result<Answer, Wait>> {
        // These two steps only concern this node's locks, so they need no seat.
        let locks = &node.transactions.locks;
        if self.step == Step::Retain {
            let until = MonoMs(node.mono_ms().saturating_add(terms.lease_ms));
            locks.retain(self.partition, terms.owner, until);
            return Some(Ok(Answer::DONE));
        }
        if self.step == Step::Release {
            locks.end_retention(terms.branch(self.partition));
            self.releases = true;
            return Some(Ok(Answer::DONE));
        }
        if routing.route(self.partition).seat != Some(NodeIndex::ME) {
            if terms.is_sloppy {
                // Withdraw the success of a merge whose intent is still stored, so that the executor has the next seat
                // remove it. Recovery would do that too, but would leave the keys locked for a second.
                self.merged = None;
            }
            return Some(Ok(Answer::retry(TransactionError::SeatMoving)));
        }
        if self.deadline_us.is_some_and(|at| at < node.mono_us()) {
            return Some(Ok(Answer::retry(TransactionError::BeganLate)));
        }
        self.refusal(node, router, write_batch, terms).transpose()
    }

    /// The answer that ends the step, if this node or its replicas cannot take its writes.
    fn refusal(
        &self,
        node: &Node,
        router: &Router<'_>,
        write_batch: &mut WriteBatch,
        terms: &Terms,
    ) -> Result<Option<Answer>, Wait> {
        // Whether writes wait for a pause or for the disk. Strong ones go on for longer at the disk limit.
        let (write, publishes) = (true, false);
        let is_held = || {
            node.admission().holds(write, publishes)
                && (!terms.is_strong || node.admission().holds_strong_writes())
        };
        let lacks_replicas = || router.precheck_step(self.partition, terms.w);
        // Steps that only read always pass. New writes may be held, and need W reachable nodes and room. Steps that
        // finish a transaction only need a node that takes writes.
        let refusal = match &self.step {
            Step::Validate { .. } | Step::Inquire { .. } => None,
            // Two phases can refuse a write as a whole, which the second of two rounds cannot.
            &Step::Pin { denyoom, .. } => {
                let lacks_room = denyoom
                    && (node.engine().refuses_writes()
                        || node.routing().lacks_writers(self.partition)
                        || node.admission().may_write(true, 0, write_batch).is_err());
                (lacks_room || is_held() || lacks_replicas().is_some())
                    .then(|| Answer::retry(TransactionError::Contended))
            }
            step if step.only_locks() => None,
            // It has written its commit record and must finish, or it only reads.
            Step::Record { proposal }
                if self.written.may_commit() || proposal.writes.effects.is_empty() =>
            {
                None
            }
            // The seat will move, because this node takes no writes.
            _ if node.engine().refuses_writes()
                && !keeps_seat_for_deletes(node, self.partition) =>
            {
                // Ask about an empty write that may add data, only to get the text of the error.
                let error = node.admission().may_write(true, 0, write_batch).err();
                Some(Answer::retry(
                    error.map_or(TransactionError::SeatMoving, Into::into),
                ))
            }
            Step::Decide { .. } | Step::Revoke { .. } | Step::PrepareFlush { .. } => {
                lacks_replicas().map(|error| Answer::refused(&error))
            }
            step => {
                let Some(writes) = step.writes() else {
                    return Ok(None);
                };
                if is_held() {
                    return Err(Wait::Hold);
                }
                let length = writes.effects.iter().map(Effect::bytes).sum();
                if let Some(error) = lacks_replicas() {
                    return Ok(Some(Answer::refused(&error)));
                }
                // Full owners would store it in the room that they keep for deletes.
                if writes.denyoom && terms.w > 1 && node.routing().lacks_writers(self.partition) {
                    let error = node.admission().may_write(true, 0, write_batch).err();
                    return Ok(Some(Answer::refused(error.unwrap_or(OWNERS_FULL))));
                }
                let room = node
                    .admission()
                    .may_write(writes.denyoom, length, write_batch);
                room.err().map(Answer::refused)
            }
        };
        Ok(refusal)
    }

    /// The intent of a step that resolves a commit. A missing intent counts as applied, so one that cannot be read is
    /// an error.
    fn intent_to_apply(
        &self,
        keys: &mut Locked<'_>,
        terms: &Terms,
    ) -> Result<Option<Intent>, CodecError> {
        let ledger = Ledger::new(keys, self.partition).view();
        match self.step {
            _ if ledger.is_unreadable() => Err(CodecError::Unreadable),
            Step::Resolve {
                verdict: Verdict::Commit,
            } if self.merged.is_none() => {
                let intent = ledger.intent(terms.owner.id).map(codec::decode);
                intent.transpose().map_err(|_| CodecError::Unknown)
            }
            _ => Ok(None),
        }
    }

    /// Loads the step's keys and the ledger, and reads other replicas if this node is unseated.
    fn prepare_keys(
        &mut self,
        keys: &mut Locked<'_>,
        router: &mut Router<'_>,
        terms: &Terms,
        intent: Option<&Intent>,
    ) -> Result<(), Wait> {
        let mut cold = ColdKeys::new();
        if Ledger::new(keys, self.partition).request().is_pending() {
            let ledger = keys.keyspace.ledger_key(self.partition);
            cold.insert((Database::INTERNAL, ledger.into()));
        }
        let named: Vec<&Key> = match &self.step {
            step if let Some(keys) = step.wants() => keys.iter().map(|want| &want.key).collect(),
            Step::Write { writes, .. } => writes.effects.iter().map(|it| &it.key).collect(),
            Step::Validate { reads, .. } => reads.iter().map(|(key, _)| key).collect(),
            Step::Record { proposal } if !self.written.may_commit() => proposal.keys().collect(),
            Step::LockAndPrepare {
                guesses, writes, ..
            } => writes.keys_with(guesses).collect(),
            Step::Revoke { effects } => effects.iter().map(|effect| &effect.key).collect(),
            Step::Commit { writes }
            | Step::Pop { writes, .. }
            | Step::Prepare { writes, .. }
            | Step::PrepareFlushAndWrites { writes, .. } => {
                writes.reads.iter().map(|(key, _)| key).collect()
            }
            _ => intent
                .iter()
                .flat_map(|intent| &intent.effects)
                .map(|it| &it.effect.key)
                .collect(),
        };
        for key in &named {
            let name = select(keys, key);
            if keys.loads().request_header(name).is_pending() {
                cold.insert((key.database, key.name.clone()));
            }
        }
        if !cold.is_empty() {
            return Err(Wait::Load(cold));
        }
        // Reading other replicas may have fetched the intent. Its keys then need a read too.
        if std::mem::replace(&mut self.consulted_keys, named.len()) < named.len() {
            self.consulted = Consulted::default();
        }
        router.set_consulted(self.consulted.clone());
        let mut named = named.iter().map(|key| (key.database, &*key.name));
        if terms.is_strong && is_injected(Bug::StrongRunsUnseated) {
            return Ok(());
        }
        // A majority confirms each strong step. The steps that end a transaction build on no key.
        let is_new = self.step.writes().is_some() && !self.written.may_commit();
        let reads = self.step.only_locks() || matches!(self.step, Step::Validate { .. });
        router.set_needs_lease(!terms.is_strong && terms.w > 1 && (is_new || reads));
        if router.check_seat(keys, &mut named) == Before::Again {
            self.consulted = router.take_consulted();
            return Err(Wait::Replicas);
        }
        Ok(())
    }

    /// Updates the steps' answers once the requests in `pending` have ended, and releases the locks of finished steps.
    /// `is_logged` says whether this node's commit log has their writes.
    pub fn settle(
        all: &mut [Self],
        pending: &mut PendingReplies,
        plane: &DataPlane,
        terms: &Terms,
        is_logged: bool,
    ) {
        for (index, settled) in pending.take_settled() {
            if let Some(state) = all.get_mut(index) {
                state.note_outcome(settled);
            }
        }
        let routing = plane.node.routing();
        for state in all.iter_mut().filter(|state| state.answer.is_some()) {
            state.finalize(&plane.node, &routing, terms, is_logged);
        }
    }

    /// Adjusts the provisional answer to the outcome of one of its waits. Without an answer, the step runs again.
    fn note_outcome(&mut self, settled: Settled) {
        // The step has waited for a majority to confirm its epoch.
        if self.confirmation.is_pending {
            if settled != Settled::Final {
                self.answer = Some(Answer::retry(TransactionError::SeatMoving));
            }
            return;
        }
        // The step has waited for reads, and runs again if they have succeeded. The run that then writes sets
        // `releases`, and is handled below.
        let reads_first = matches!(self.step, Step::Resolve { .. } | Step::Revoke { .. });
        if reads_first && self.has_asked_replicas && !self.releases {
            if matches!(settled, Settled::Error(_) | Settled::Retry) {
                self.answer = Some(Answer::retry(TransactionError::Unanswered));
            }
            return;
        }
        if self.answer.is_none() {
            return;
        }
        let reads = matches!(self.step, Step::Validate { .. });
        match settled {
            Settled::Final | Settled::Reply(_) => {}
            // A read that misses its quorum has changed nothing. A write that misses it may still take effect.
            Settled::Error(error) if reads => self.answer = Some(Answer::refused(&error)),
            Settled::Error(_) => self.answer = Some(Answer::Unreplicated),
            // Read repair has changed this node's copy, so the step runs again on that.
            Settled::Stale => (self.answer, self.has_asked_replicas) = (None, true),
            Settled::Retry | Settled::Unsent => self.answer = None,
        }
    }

    /// Withdraws the answer if this node has lost its tenure or its log, and ends the step or begins its next stage.
    fn finalize(&mut self, node: &Node, routing: &RoutingTable, terms: &Terms, is_logged: bool) {
        let tenure = self.tenure.take();
        let has_kept_tenure = tenure.is_none_or(|it| it.holds(routing, self.partition));
        inject!(Bug::StrongIgnoresTenure, has_kept_tenure = true);
        let writes = !self.step.only_locks() && !matches!(self.step, Step::Validate { .. });
        let has_written = writes && self.answer.as_ref().is_some_and(Answer::is_success);
        if !has_kept_tenure || has_written && !is_logged {
            self.answer = Some(Answer::Unreplicated);
        }
        // `Resolve` and `Record` have several stages. These calls clear the answer if another stage follows.
        self.settle_awaited(node, terms);
        self.settle_written();
        if std::mem::take(&mut self.releases) {
            let locks = &node.transactions.locks;
            locks.release(terms.branch(self.partition));
        }
    }

    /// Takes the intent that a `Resolve` step has left in the ledger.
    pub fn take_spent(&mut self) -> Option<term::MergedEntry> {
        self.spent.take()
    }

    /// Whether the step has ended, or only has to remove the intent that it has applied.
    pub fn has_result(&self) -> bool {
        self.answer.is_some() || self.merged.is_some()
    }

    /// The final answer. A step that has none by now has written nothing.
    pub fn into_answer(self) -> (PartitionId, Answer) {
        debug_assert!(!self.written.may_commit(), "`end_record` comes first");
        // A step with a ticket still waits for a key: for the recovery of an abandoned intent, or for a live
        // transaction. Any other step waits for replicas or for this node.
        let error = match &self.ticket {
            Some(ticket) if ticket.has_met_orphan() => TransactionError::Contended,
            Some(_) => TransactionError::Held,
            None => TransactionError::Unanswered,
        };
        let answer = self.merged.or(self.answer);
        let answer = answer.unwrap_or_else(|| Answer::retry(error));
        (self.partition, answer)
    }
}

/// Whether all reachable owners are read-only, as with full disks, and this node can still delete. The seat then stays
/// here and serves the transactions that add no data.
#[cold]
fn keeps_seat_for_deletes(node: &Node, partition: PartitionId) -> bool {
    let routing = node.routing();
    let mut owners = routing.route(partition).keepers();
    node.engine().may_merge_removal()
        && owners.all(|it| routing.condition(it).is_read_only || !routing.is_reachable(it))
}
