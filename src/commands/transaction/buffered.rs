//! Runs a batch of transactions on copies of their keys, and collects their replies and effects.
//!
//! A run has no side effect, so the executor repeats it until nothing is missing. Every run of an attempt sees the same
//! random numbers, and the same time until it needs a new [`ClockReading`]. So it asks for the same keys again.
//!
//! For a key that is not locked yet, the run uses a guess and continues (`engine/transaction/sources.rs`). That finds
//! all new keys in one run, and needs no second run if the seats confirm the guesses.
//!
//! A script that the server stops must write nothing. Its job records the error, and the next run skips the script.

mod blocked;
mod call;
mod clock;
mod flush;
mod footprint;
mod optimistic;
mod queries;
mod run;
mod subscribers;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub use self::blocked::Serving;
use self::blocked::Servings;
pub(in crate::commands) use self::call::{Interrupt, call};
use self::clock::ClockReading;
pub use self::flush::{flushed_databases, is_flush};
pub use self::footprint::Footprint;
pub use self::optimistic::{Abandoned, OptimisticRun};
pub use self::queries::is_listing;
use self::run::{EarlyEnd, Run};
pub use self::subscribers::counts_subscribers;
use super::exec::{in_databases, resolve};
use crate::commands::blocking::is_blocking_pop;
use crate::commands::dispatch::named;
use crate::commands::scratch::Again;
use crate::commands::{Command, Group};
use crate::engine::transaction::{
    Audience, Call, Copies, Effect, Key, KeyTable, Known, Need, Parts, Query, ReadyKeys, Replica,
    Snapshot, Sources, TableSlot, Text, Want,
};
use crate::engine::{Keyspace, Locked, WriteBatch, is_as_it_was};
use crate::membership::Capability;
use crate::node::Node;
use crate::node::clients::blocked_calls::BlockedCall;
use crate::node::clients::message_order::PublishTurn;
use crate::node::status::stats::WorkerStats;
use crate::resp::{Argv, OwnedArgv, Protocol};
use crate::session::{ClientHandle, Session, Watched};
use crate::types::injected::{Bug, inject, is_injected};
use crate::types::{Database, WallMs};

/// A run takes no further request of a divisible job after this long, because it blocks its worker.
const RUN_BUDGET: Duration = Duration::from_millis(50);

/// A run also ends a divisible job once its replies exceed this size.
const REPLY_BUDGET_BYTES: usize = 1 << 20;

/// A table begins with room for at most this many keys, because a request may name one key very often.
const RESERVED_SLOTS_MAX: usize = 2_048;

/// One command of a job.
#[derive(Debug)]
pub struct JobCommand {
    pub command: &'static Command,
    pub words: OwnedArgv,
    /// In a batch, whether CLIENT CACHING applies to it. Outside one, the client's tracker knows that.
    pub has_caching: Option<bool>,
}

impl JobCommand {
    pub fn new(command: &'static Command, words: OwnedArgv) -> Self {
        Self {
            command,
            words,
            has_caching: None,
        }
    }

    /// For a request that dispatch has accepted.
    pub fn resolve(argv: Argv<'_>) -> Self {
        let command = resolve(argv).expect("dispatch has found the command");
        Self::new(command, argv.into())
    }
}

/// One client's command, EXEC, or batch of pipelined requests.
#[derive(Debug)]
pub struct Job {
    pub commands: Vec<JobCommand>,
    /// For a batch, the index in `commands` at which each request ends. Such a job is *divisible*: the run may stop
    /// after any request, and the result then has fewer entries. Empty for a single request.
    pub request_ends: Vec<usize>,
    /// The job's writes enter no record before they are decided, even if it has only one partition.
    pub wants_intents: bool,
    /// It may write several keys, so that holds at their seat too, at any size, and without a seated node.
    pub is_compound: bool,
    /// Its only writes are MSET, DEL and their like, outside an EXEC. A failure may leave some of their keys unwritten.
    pub is_blind: bool,
    /// It is an EXEC outside a batch. `commands` lacks what its connection runs, so it can look like a lone command.
    pub is_exec: bool,
    /// It shares no batch, and its run stops after the first request. See [`Trial::NeedsIsolation`].
    pub is_isolated: bool,
    pub watched: Vec<Watched>,
    pub database: Database,
    pub protocol: Protocol,
    pub handle: Arc<ClientHandle>,
    /// The replies to the queries that earlier runs have made.
    pub answers: Arc<BTreeMap<Query, Vec<u8>>>,
    /// The results of the scripts that the server has stopped in earlier runs, by their index in `commands`.
    pub stopped: BTreeMap<usize, Executed>,
    /// Set if the job is an attempt of a blocked client, whom another transaction may serve first.
    pub blocked: Option<Arc<BlockedCall>>,
    /// The channels of the PUBLISH commands that the connection runs with the job's own messages.
    pub channels: BTreeSet<Text>,
    /// The executor sets it when a job with messages has committed.
    pub turn: Option<PublishTurn>,
}

impl Job {
    /// The commands of each request.
    pub fn requests(&self) -> impl Iterator<Item = Range<usize>> {
        let only_end = self.request_ends.is_empty().then_some(self.commands.len());
        let ends = self.request_ends.iter().copied().chain(only_end);
        ends.scan(0, |start, end| Some(std::mem::replace(start, end)..end))
    }

    /// The number of requests that these results answer.
    pub fn requests_in(&self, executed: &[Executed]) -> usize {
        self.request_ends
            .partition_point(|end| *end <= executed.len())
            .max(1)
    }

    /// Whether a run may stop after the command at this position.
    fn may_stop_after(&self, position: usize) -> bool {
        self.request_ends.binary_search(&(position + 1)).is_ok()
    }

    pub fn planned(&self) -> impl Iterator<Item = (&'static Command, Argv<'_>)> + Clone {
        self.commands.iter().map(|it| (it.command, it.words.argv()))
    }

    fn session(&self) -> Session {
        session_of(&self.handle, self.database, self.protocol)
    }

    /// The keys that the job names or watches.
    pub fn keys(&self, node: &Node) -> Vec<Key> {
        let planned: Vec<_> = self.planned().collect();
        let commands = in_databases(node, self.database, &planned);
        let keys =
            commands.flat_map(|(database, command, argv)| named(node, command, argv, database));
        let watched = self.watched.iter().map(|one| (one.database, &*one.key));
        keys.chain(watched)
            .map(|(database, name)| Key::new(database, name))
            .collect()
    }

    pub fn is_blocking_pop(&self) -> bool {
        matches!(&*self.commands, [only] if is_blocking_pop(only.command))
    }

    /// Whether the job has a command that may show versions. It cannot share a batch, because the copies lack the real
    /// versions of what other jobs write.
    pub fn must_run_alone(&self) -> bool {
        self.is_isolated
            || self
                .planned()
                .any(|(command, _)| command.spec.group == Group::Dynamo)
    }
}

/// The session in which a client's commands run on copies.
fn session_of(handle: &Arc<ClientHandle>, database: Database, protocol: Protocol) -> Session {
    let mut session = Session::new(Arc::clone(handle), true);
    (session.protocol, session.database) = (protocol, database);
    session.is_tracking = handle.tracker.lock().is_some();
    // The connection reports the commands, once, after the commit.
    (session.in_exec, session.in_unit, session.again) = (true, true, true);
    session
}

/// What one command of a job has produced.
#[derive(Clone, Debug, Default)]
pub struct Executed {
    pub reply: Vec<u8>,
    /// If the seat replays the command, the number of the seat's reply, which replaces `reply`.
    pub replay: Option<u64>,
    /// PUBLISH commands, to be run after the commit.
    pub published: Vec<OwnedArgv>,
    /// For the last command of a request, the messages of the blocked clients that the request has served.
    pub published_after: Vec<OwnedArgv>,
    /// The command itself, and those of its script.
    pub calls: Vec<Call>,
}

impl Executed {
    /// Keeps only the reply of a script that the server has stopped.
    fn forget_script(&mut self) {
        self.published.clear();
        self.calls.retain(|call| !call.is_from_script);
    }
}

/// The result of a run that lacked nothing.
#[derive(Debug)]
pub struct Complete {
    /// By job. `None`: a watched key has changed.
    pub results: Vec<Option<Vec<Executed>>>,
    pub effects: Vec<Effect>,
    /// The databases that it has flushed. Its effects follow that.
    pub flushed: Vec<Database>,
    /// The keys that it has used and not written.
    pub read: Vec<Key>,
    /// Some command may add data, so a seat that is out of memory refuses the effects.
    pub denyoom: bool,
    /// The subscribers that it has counted on this node.
    pub subscribers: BTreeMap<Audience, usize>,
    /// What it has done for blocked clients, and their count of arrivals when it began.
    pub servings: Vec<Serving>,
    pub arrivals: u64,
    /// It has left a blocked client unserved for the sake of another node's client.
    pub has_deferred: bool,
}

/// A script that the server has stopped at a limit, or for SCRIPT KILL.
#[derive(Debug)]
pub struct StoppedScript {
    /// The job's index in the batch.
    pub job: usize,
    /// The script's index in the job.
    command: usize,
    executed: Executed,
}

impl StoppedScript {
    /// Makes later runs of its job reply with the script's error instead of running it.
    pub fn record_in(mut self, job: &mut Job) {
        self.executed.forget_script();
        job.stopped.insert(self.command, self.executed);
    }
}

/// What a run has found out if its guesses are right.
#[derive(Debug)]
pub enum RunResult {
    Complete(Complete),
    Stopped(StoppedScript),
}

/// How a run ended.
#[derive(Debug)]
pub enum Trial {
    /// The job with this index needs the reply to a query, and leaves the batch.
    Asks(usize, Query),
    /// A script of the job with this index has read a provisional context, perhaps only because an earlier request of
    /// the run has written the key. The job leaves the batch.
    NeedsIsolation(usize),
    /// SCRIPT KILL has stopped a script. That counts whatever the run has read, unlike a stop at a limit, which a wrong
    /// guess can cause.
    Killed(StoppedScript),
    Ran {
        /// Channels whose subscribers on other nodes are to be counted.
        guessed: BTreeSet<Text>,
        /// The result if all guesses about keys and those channels are right. `None`: the run was interrupted.
        result: Option<RunResult>,
    },
}

/// What one attempt has read, and what all its runs share.
#[derive(Debug)]
pub struct Workspace {
    pub keys: KeyTable,
    /// This node's own copies, from which a run takes its guesses.
    pub replica: Option<Replica>,
    /// The number of subscribers on other nodes, for each channel that has been counted.
    pub audiences: BTreeMap<Text, i64>,
    /// The clock reading and random seed of all runs, and the parts of collections that earlier runs lacked.
    again: Again,
    /// A command has needed the real versions of a key.
    needs_versions: bool,
    pub clock: ClockReading,
    /// The count of arrivals of blocked clients at the clock reading.
    pub arrivals: u64,
    /// The commit is safe enough to take elements for blocked clients.
    pub serves_blocked: bool,
}

impl Workspace {
    /// Reads the transaction's clock.
    pub fn new<'k>(
        node: &Node,
        replica: Option<Replica>,
        declared: impl Iterator<Item = &'k Key> + Clone,
    ) -> Self {
        let capacity = declared.clone().take(RESERVED_SLOTS_MAX).count();
        let mut keys = KeyTable::new(&node.keyspace, capacity);
        for key in declared {
            keys.add(key.database, &key.name);
        }
        Self {
            keys,
            replica,
            audiences: BTreeMap::new(),
            arrivals: node.observers.blocked.arrivals(),
            again: Again::for_transaction(node),
            needs_versions: false,
            clock: ClockReading::default(),
            serves_blocked: true,
        }
    }

    /// Reads the clock again, because the executor has locked more keys.
    pub fn read_clock(&mut self, node: &Node) {
        self.arrivals = node.observers.blocked.arrivals();
        self.again.since_us = node.clock.wall_micros();
        self.clock
            .note_reading(|key| self.keys.locked(key).is_some());
    }

    /// Takes the time at which the seat has stopped the partition's clock as the reading.
    pub fn stop_clock(&mut self, at_us: u64) {
        self.again.since_us = at_us;
        self.clock.stopped_at = Some(self.now());
    }

    /// The reading, if it has been renewed and now differs from the stopped clock.
    pub fn renewed_clock_us(&self) -> Option<u64> {
        (self.clock.stopped_at? != self.now()).then_some(self.again.since_us)
    }

    /// The transaction's clock reading.
    pub fn now(&self) -> WallMs {
        WallMs(self.again.since_us / 1_000)
    }

    /// About how many bytes the intents of these effects hold.
    pub fn intent_bytes(&self, effects: &[Effect]) -> usize {
        let bytes = |effect: &Effect| {
            if effect.replaces() && !effect.patches() {
                return effect.bytes();
            }
            let slot = self.keys.get(effect.key.database, &effect.key.name);
            let snapshot = slot.and_then(TableSlot::snapshot);
            effect.bytes() + snapshot.map_or(0, |it| it.content.bytes_repeated_by(effect))
        };
        effects.iter().map(bytes).sum()
    }

    /// Takes the seat's snapshot of the key at this position. False: it refutes a guess of the last run.
    pub fn learn(&mut self, position: usize, snapshot: Snapshot) -> bool {
        let known = &mut self.keys.at(position).known;
        if matches!(known, Known::Locked(old) if old.fingerprint != snapshot.fingerprint) {
            self.clock.note_changed_key();
        }
        let is_wrong = matches!(known, Known::Guessed(it) if !snapshot.has_same_versions(it));
        *known = Known::Locked(snapshot);
        !is_wrong
    }

    /// Runs the jobs in order, on fresh copies. Fails if a snapshot does not decode, or the copies do not fit.
    pub fn run<'j>(
        &mut self,
        node: &Node,
        stats: &WorkerStats,
        jobs: impl Iterator<Item = &'j Job> + Clone,
    ) -> Result<Trial, String> {
        let (arrivals, seed) = (node.observers.blocked.arrivals(), self.again.random_seed);
        let mut run = Run::new(node, stats, &mut self.again, self.replica.as_ref());
        let draft = run.draft();
        draft.sources = Sources::new(&self.keys, self.replica.clone(), seed);
        draft.keys = std::mem::take(&mut self.keys);
        draft.keys.begin_run();
        draft.sources.keeps_versions = self.needs_versions || jobs.clone().any(Job::must_run_alone);
        draft.audiences.clone_from(&self.audiences);
        draft.allowed.touch = !is_injected(Bug::NetEffectHidesWrites);
        draft.allowed.edit = node.routing().supports(Capability::ReleaseTen);
        draft.marks_removals = node.keyspace.eviction.policy().only_volatile();
        draft.has_queries = jobs.clone().any(|job| !job.answers.is_empty());
        draft.ready =
            (self.serves_blocked && !node.observers.blocked.is_empty()).then(ReadyKeys::default);
        let (mut results, mut end, mut servings) = (Vec::new(), None, Servings::default());
        for (index, job) in jobs.enumerate() {
            let has_failed = has_watch_failed(&mut run.lock(), job);
            inject!(Bug::WatchIsUnchecked, has_failed = false);
            if has_failed {
                results.push(None);
                continue;
            }
            match run.run_job(index, job, &mut servings) {
                Ok(executed) => results.push(Some(executed)),
                Err(early) => {
                    end = Some((index, early));
                    break;
                }
            }
        }
        let (mut draft, effects) = Copies(&mut run.lock()).finish();
        let is_whole = run.is_whole;
        self.keys = std::mem::take(&mut draft.keys);
        if let copies @ 1.. = draft.sources.whole_copies {
            node.transactions
                .stats
                .whole_copies
                .fetch_add(copies, Relaxed);
        }
        let result = match end {
            Some((index, EarlyEnd::Asks(query))) => return Ok(Trial::Asks(index, query)),
            Some((index, EarlyEnd::NeedsIsolation)) => return Ok(Trial::NeedsIsolation(index)),
            Some((_, EarlyEnd::Killed(script))) => return Ok(Trial::Killed(*script)),
            Some((_, EarlyEnd::Stopped(script))) => RunResult::Stopped(*script),
            None => RunResult::Complete(Complete {
                results,
                effects,
                flushed: draft.flushed.into_iter().collect(),
                read: draft.read,
                denyoom: draft.denyoom,
                subscribers: draft.subscribers,
                has_deferred: servings.has_deferred,
                servings: servings.into_vec(),
                arrivals,
            }),
        };
        draft.sources.failure.map_or(Ok(()), Err)?;
        let need = self.keys.slots().map(|it| it.supply.need).max();
        self.needs_versions |= need == Some(Need::Versions);
        self.clock.first_deadline = draft.first_deadline;
        self.clock.note_run(
            self.keys.has_guesses(),
            draft.has_shown_time,
            draft.expiring,
        );
        Ok(Trial::Ran {
            guessed: draft.guessed,
            result: (is_whole && need <= Some(Need::Nothing)).then_some(result),
        })
    }

    /// The first requests for the keys of these slots.
    pub fn first_wants<'s>(&self, slots: impl Iterator<Item = &'s TableSlot>) -> Vec<Want> {
        let want = |TableSlot { key, .. }: &TableSlot| {
            let (key, lacks, ranges) = (key.clone(), Text::default(), Vec::new());
            let parts = match &self.replica {
                Some(replica) if replica.has(&key) => Parts::Outline,
                Some(_) => Parts::Touched { lacks, ranges },
                None => Parts::Listed { lacks },
            };
            Want { key, parts }
        };
        slots.map(want).collect()
    }

    /// Asks for the keys that the last run has guessed, and for the content that it has lacked.
    pub fn wants(&mut self) -> Vec<Want> {
        let is_supplied = |it: &TableSlot| it.supply.need == Need::Nothing;
        let mut wanted = self.first_wants(self.keys.guesses().filter(|it| is_supplied(it)));
        let is_partial = self.replica.is_some();
        for slot in self.keys.slots_mut().filter(|it| !is_supplied(it)) {
            let (key, supply) = (slot.key.clone(), &slot.supply);
            let parts = match self.again.lacked(key.database, &key.name).map(Text::from) {
                None => Parts::All,
                Some(lacks) if is_partial && supply.need == Need::Content => {
                    let ranges = supply.string.as_ref().map(|it| slot.ranges.request(it));
                    let ranges = ranges.unwrap_or_default();
                    Parts::Touched { lacks, ranges }
                }
                Some(lacks) => Parts::Listed { lacks },
            };
            wanted.push(Want { key, parts });
        }
        wanted
    }
}

fn has_watch_failed(keys: &mut Locked<'_>, job: &Job) -> bool {
    job.watched.iter().any(|watched| {
        let key = Key::new(watched.database, &watched.key);
        let existed = match keys.batch.draft().keys.locked(&key) {
            Some(it) if is_as_it_was(watched.fingerprint, it.fingerprint) => it.exists(),
            _ => return true,
        };
        let mut copies = Copies(keys);
        copies.peeks(key.database, &key.name);
        // The key may have expired between its lock and the clock reading.
        copies.is_changed(&key) || existed && !copies.exists(&key)
    })
}

fn lock<'a>(keyspace: &'a Keyspace, now: WallMs, write_batch: &'a mut WriteBatch) -> Locked<'a> {
    let mut keys = Locked::new(keyspace, Database(0), now, write_batch);
    keys.locks.lock_all();
    keys
}

#[cfg(test)]
mod tests;
