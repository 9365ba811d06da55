//! Dispatch: looks a command up, checks it, locks its keys, runs it and updates statistics. The commands of an EXEC
//! take the same steps.
//!
//! Client pipelines and forwarded batches call `Dispatch::execute_placed`. A request then passes through
//! `execute_guarded` (ACL and rate limits, if any), `tracked` (client-side caching), `checked` (validation and
//! routing), `run_here` (locks and cold keys) and `run_timed` (the command's handler).

mod batch;
mod cold;
mod count;
pub(crate) mod foresee;
mod guard;
mod locking;
mod lookup;
mod tracked;
mod unknown;

pub(crate) use batch::{BatchRequest, admit_to_batch, find_followers, has_only_strong_keys};
pub(crate) use cold::add_cold_keys;
pub(in crate::commands) use cold::{Earlier, named, next_cold};
pub(crate) use count::{report_calls, report_end, report_start, show};
pub use foresee::{Foreseen, foresee};
pub(in crate::commands) use locking::{busy_error, lock};
pub(crate) use tracked::{end_caching, track_request};
pub(in crate::commands) use unknown::{printed, wrong_subcommand};

use std::sync::atomic::Ordering;
use std::time::Instant;

use self::cold::first_cold;
use self::count::{count, count_look_ups};
use super::context::{Context, Flow, Outcome, Wait};
use super::elsewhere::{Alone, Before, Elsewhere, Routed};
use super::error::CommandError;
use super::registry::Command;
use super::spec::Trait;
use super::transaction;
use super::unread::check_unread;
use super::{audit, blocking, cluster, notifications, pubsub, scripting, sort};
use crate::membership::Capability;
use crate::node::status::stats::WorkerStats;
use crate::node::{AHEAD_BYTES, Locked, Node, Place, WriteBatch};
use crate::resp::{Argv, Reply};
use crate::session::{ScriptSearch, Session};
use crate::types::{Database, WallMs};

/// The worker state that dispatch borrows to run commands.
pub struct Dispatch<'a, E = Alone> {
    /// The node.
    pub node: &'a Node,
    /// The worker's write batch. The field keeps its released name.
    pub stage: &'a mut WriteBatch,
    /// The worker's counters.
    pub stats: &'a WorkerStats,
    /// The router, or `None` on a single node.
    pub elsewhere: Option<&'a mut E>,
    /// Wall clock of this batch.
    pub now: WallMs,
    /// When the previous command ended, or the batch began. It doubles as the next command's start time, to save a
    /// clock read.
    pub instant: Instant,
}

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// Its reply is in the buffer.
    Replied,
    /// Its reply is in the buffer; the connection closes after it.
    Close,
    /// The connection waits, then writes the reply.
    Wait(Wait),
    /// This key is not in memory. The caller must load it and run the command again. Nothing was done or written.
    Load(Database, Box<[u8]>),
    /// The command was forwarded to another node, which supplies the reply.
    Sent,
    /// The command spans several nodes, so the connection must split it. Nothing was done or written.
    Split,
    /// CLIENT PAUSE, too much unflushed data, a script or a cut: try again later. Nothing was done or written.
    Hold,
    /// The caller must run the command again once other nodes have replied. Nothing was done or written.
    Again,
}

impl Ended {
    /// Has the request yet to run, after a wait?
    #[inline]
    pub(crate) fn runs_again(&self) -> bool {
        matches!(
            self,
            Self::Load(..) | Self::Hold | Self::Again | Self::Split | Self::Wait(Wait::Keys(_))
        )
    }
}

impl<E: Elsewhere> Dispatch<'_, E> {
    /// Runs one command and leaves its reply in `out`.
    pub fn execute(&mut self, session: &mut Session, argv: Argv<'_>, out: &mut Vec<u8>) -> Ended {
        self.execute_placed(session, (argv, None), out)
    }

    /// Like `execute`, but reuses the first key's location if the [prefetch](foresee()) has computed it.
    #[inline]
    pub fn execute_placed(
        &mut self,
        session: &mut Session,
        placed: (Argv<'_>, Option<Place>),
        out: &mut Vec<u8>,
    ) -> Ended {
        let (argv, place) = placed;
        // A request that has been reported has been checked too: this is a part of it, a retry or a forwarded copy.
        if self.node.users.need_checks() && !session.is_reported {
            return self.execute_guarded(session, argv, place, out);
        }
        self.execute_permitted(session, argv, place, out)
    }

    /// Runs a request that needs no further ACL check, and applies CLIENT REPLY to its reply.
    fn execute_permitted(
        &mut self,
        session: &mut Session,
        argv: Argv<'_>,
        place: Option<Place>,
        out: &mut Vec<u8>,
    ) -> Ended {
        let start = out.len();
        let ended = self.tracked(session, argv, place, out);
        self.stage.ahead.clear();
        self.stage.command.pushes.clear();
        self.stage.reset_route();
        if !matches!(ended, Ended::Load(..) | Ended::Hold | Ended::Again) {
            session.script_search = ScriptSearch::Idle;
        }
        // The connection replies to a waiting command, or reruns it, later. A forwarded command has no reply yet.
        if matches!(ended, Ended::Replied | Ended::Close | Ended::Sent) {
            session.settle_reply(start, out);
        }
        ended
    }

    /// Looks up and checks the command. If it is rejected or queued for EXEC, writes the reply and returns `Err`. It
    /// also returns `Err` if the connection must fetch a script first.
    fn admitted(
        &mut self,
        session: &mut Session,
        argv: Argv<'_>,
        out: &mut Vec<u8>,
    ) -> Result<&'static Command, Ended> {
        let command = match lookup::look_up(argv) {
            Ok(command) => command,
            Err(error) => return Err(self.refuse(session, None, argv, &error, out)),
        };
        if let Err(mut error) = lookup::check(session, command, argv)
            && !lookup::admit_anonymous(self.node, session, command, argv)
        {
            if transaction::is_exec(command) {
                error = transaction::abort(session, &error);
            }
            return Err(self.refuse_at_entry(session, command, argv, &error, out));
        }
        if (session.handle.is_cluster_client
            || self.node.steering.isolation.disconnects(&session.handle))
            && let Some(diversion) = cluster::redirect(self.node, session, command, argv)
        {
            return Err(match diversion {
                cluster::Diversion::Wait => Ended::Hold,
                cluster::Diversion::Refuse(why) => {
                    self.refuse_at_entry(session, command, argv, &why, out)
                }
            });
        }
        if command.is_any([
            Trait::NeedsRedis8,
            Trait::NeedsDocuments,
            Trait::AuditedInBulk,
        ]) && let Err(error) = admit_rare(self.node, session, command, argv)
        {
            return Err(self.refuse_at_entry(session, command, argv, &error, out));
        }
        if self.elsewhere.is_some()
            && !scripting::missing_scripts(&self.node.scripts, command, argv).is_empty()
            && session.may_search_scripts()
        {
            session.script_search = ScriptSearch::Wanted;
            return Err(Ended::Hold);
        }
        if command.write || super::is_script(command) {
            session.write_window.note_write(self.instant);
        }
        if session.queue.is_some() && !command.is(Trait::NotQueued) {
            // In a cluster, EXEC checks memory on the nodes that hold the keys.
            let admitted = if self.elsewhere.is_none() {
                self.may_write(command, argv.span())
            } else {
                transaction::check_seats(self.node, command)
            };
            if let Err(error) =
                admitted.and_then(|()| transaction::queue(self.node, session, command, argv))
            {
                return Err(self.refuse(session, Some(command), argv, &error, out));
            }
            Reply::new(out, session.protocol).simple("QUEUED");
            return Err(Ended::Replied);
        }
        Ok(command)
    }

    /// Refuses a request that was not admitted. A command that is not offered is unknown, whatever else is wrong.
    #[cold]
    fn refuse_at_entry(
        &self,
        session: &mut Session,
        command: &Command,
        argv: Argv<'_>,
        error: &CommandError,
        out: &mut Vec<u8>,
    ) -> Ended {
        if command.is_offered(self.node) {
            return self.refuse(session, Some(command), argv, error, out);
        }
        self.refuse(session, None, argv, &unknown::unknown_command(argv), out)
    }

    /// Validates and routes a request, and runs it if the router chooses this node.
    fn checked(
        &mut self,
        session: &mut Session,
        argv: Argv<'_>,
        place: Option<Place>,
        out: &mut Vec<u8>,
    ) -> Ended {
        let command = match self.admitted(session, argv, out) {
            Ok(command) => command,
            Err(ended) => return ended,
        };
        if self.held(session, command, argv)
            || scripting::moves(self.node, session, command, argv, self.instant)
        {
            return Ended::Hold;
        }
        let _change;
        if command.is_any([Trait::RunsInParts, Trait::ChangesSubscriptions]) {
            if command.is(Trait::RunsInParts) {
                return Ended::Split;
            }
            // An EXEC would wait for its own commit.
            if self.elsewhere.is_some() && !session.in_exec {
                let Some(change) = pubsub::begin_change(self.node, session, argv) else {
                    return Ended::Hold;
                };
                _change = change;
            }
        }
        if let Some(elsewhere) = &mut self.elsewhere {
            let routed = if transaction::is_exec(command) {
                elsewhere.route_exec(session)
            } else {
                elsewhere.route(session, command, argv)
            };
            match routed {
                Routed::Here => {}
                Routed::Sent => {
                    if !session.is_reported {
                        show(self.node, session, command, argv);
                        session.timing = Some(report_start(self.stats, session, command));
                    }
                    if transaction::is_exec(command) {
                        let queue = session.queue.take().unwrap_or_default();
                        let databases = self.node.config.load().client.databases;
                        let chosen = transaction::database_after(&queue, databases);
                        session.database = chosen.unwrap_or(session.database);
                        elsewhere.keep(queue, std::mem::take(&mut session.watched));
                    }
                    return Ended::Sent;
                }
                Routed::Split => return Ended::Split,
                Routed::Again => return Ended::Again,
                Routed::Refused(error) => {
                    if transaction::is_exec(command) {
                        transaction::forget(session);
                    }
                    return self.refuse(session, Some(command), argv, &error, out);
                }
            }
        }
        if transaction::is_exec(command) {
            let start = out.len();
            let ended = transaction::exec(self, session, argv, out);
            if matches!(ended, Ended::Replied | Ended::Close) {
                self.count_exec(session, command, out.split_at(start).1);
            }
            return ended;
        }
        // The client's node has checked only its own indexes.
        let admitted = super::search::check_full(self.node, session, (command, argv));
        if let Err(error) = admitted.and_then(|()| self.may_write(command, argv.span())) {
            return self.refuse(session, Some(command), argv, &error, out);
        }
        if command.write {
            copy_ahead(self.stage, argv);
        }
        self.run_here(session, command, argv, place, out)
    }

    /// Locks the command's keys, and runs it unless data must be fetched first.
    fn run_here(
        &mut self,
        session: &mut Session,
        command: &'static Command,
        argv: Argv<'_>,
        place: Option<Place>,
        out: &mut Vec<u8>,
    ) -> Ended {
        let (writes, database) = (self.stage.writes, session.database);
        let mut context = Context {
            keys: Locked::new(&self.node.keyspace, database, self.now, self.stage),
            reply: Reply::new(out, session.protocol),
            session,
            node: self.node,
            stats: self.stats,
        };
        let keys = &mut context.keys;
        if let Err(busy) = lock(self.node, keys, command, argv, place) {
            drop(context);
            return match busy_error(self.node, session, busy) {
                Some(error) => self.refuse(session, Some(command), argv, &error, out),
                None => Ended::Hold,
            };
        }
        if self.node.may_be_cold()
            && !keys.is_unlocked()
            && let Some((database, key)) = first_cold(self.node, keys, command, argv)
        {
            return Ended::Load(database, key.into());
        }
        if self.node.may_be_cold()
            && let Some(key) = sort::first_cold(keys, command, argv)
        {
            keys.forget_places();
            keys.take_wanted(&key);
            return Ended::Split;
        }
        if let Some(elsewhere) = self.elsewhere.as_mut().filter(|_| !command.own_copy) {
            let named = &mut named(self.node, command, argv, database);
            let before = if command.write {
                elsewhere.before(keys, named)
            } else {
                elsewhere.before_read(keys, named)
            };
            if before == Before::Again {
                return Ended::Again;
            }
            let (calls, unread) = (&[(command, argv)], elsewhere.unread());
            if let Err(error) = check_unread(self.node, context.session, calls, &[], unread) {
                drop(context);
                return self.refuse(session, Some(command), argv, &error, out);
            }
        }
        let waits = self.elsewhere.is_some();
        if context.session.is_tracking && !waits {
            tracked::expire_before_read(&mut context, command, argv);
        }
        let ended = run_timed(command, &mut context, argv, &mut self.instant, waits);
        // A script that must load another key first has not run.
        if let Some(elsewhere) = &mut self.elsewhere
            && !command.own_copy
            && !matches!(ended, Ended::Load(..) | Ended::Hold)
        {
            let Context { keys, session, .. } = &mut context;
            let wrote = keys.stage.has_acted(writes);
            elsewhere.ran(session, keys, &mut command.keys(argv), wrote);
        }
        ended
    }

    /// Whether the command must be held back. EXEC's queue is inspected only while the node holds any commands back.
    fn held(&self, session: &Session, command: &Command, argv: Argv<'_>) -> bool {
        let held = |(command, argv): (&Command, Argv<'_>)| {
            self.node.holds(command.write, command.tells)
                && !scripting::is_declared_read_only(self.node, command, argv)
        };
        let names_strong = |(command, argv): (&Command, Argv<'_>)| {
            let policies = self.node.keyspace.policies.load();
            policies.has_strong() && command.keys(argv).any(|key| policies.is_strong(key))
        };
        let any = |test: &dyn Fn((&Command, Argv<'_>)) -> bool| {
            test((command, argv))
                || transaction::is_exec(command) && transaction::queued(session).any(test)
        };
        self.node.holds(true, true)
            && !command.no_auth
            && any(&held)
            && (self.node.holds_strong_writes() || !any(&names_strong))
    }

    /// Checks that memory, disk and the commit log can accept a write of this length.
    pub fn may_write(&mut self, command: &Command, length: usize) -> Result<(), CommandError> {
        if !command.write {
            return Ok(());
        }
        self.node
            .may_write(command.denyoom, length, self.stage)
            .map_err(CommandError::text)
    }
}

/// The steps of admission that few commands need. The others skip them with one test of their traits.
#[inline(never)]
fn admit_rare(
    node: &Node,
    session: &mut Session,
    command: &Command,
    argv: Argv<'_>,
) -> Result<(), CommandError> {
    if command.is(Trait::NeedsRedis8) {
        node.routing().require(Capability::Redis8Commands)?;
    }
    // The client's node has decided for a forwarded request. This node may hear of the setting later.
    if command.is(Trait::NeedsDocuments) && !session.is_reported {
        if !node.has_documents() {
            return Err(unknown::unknown_command(argv));
        }
        node.routing().require(Capability::Documents)?;
    }
    if command.is(Trait::AuditedInBulk) {
        audit::begin_bulk(node, session, command, argv);
    }
    Ok(())
}

/// Copies a write's large arguments before its partitions are locked, so that the copy blocks no other command.
#[inline]
pub(super) fn copy_ahead(write_batch: &mut WriteBatch, argv: Argv<'_>) {
    #[cold]
    fn copy(write_batch: &mut WriteBatch, argv: Argv<'_>) {
        write_batch.ahead.copy(argv.iter());
    }
    if argv.span() > AHEAD_BYTES {
        copy(write_batch, argv);
    }
}

/// Runs a command whose keys are locked. An error replaces any partial reply.
pub fn run(
    command: &'static Command,
    context: &mut Context<'_>,
    argv: Argv<'_>,
    instant: &mut Instant,
) -> Ended {
    run_timed(command, context, argv, instant, false)
}

/// Calls the command's handler, and reports the call to MONITOR and the statistics. `waits`: the reply may wait for
/// other nodes, so the connection completes the command's duration.
fn run_timed(
    command: &'static Command,
    context: &mut Context<'_>,
    argv: Argv<'_>,
    instant: &mut Instant,
    waits: bool,
) -> Ended {
    let before = context.reply.len();
    let handle = &context.session.handle;
    handle.last_command.store(command.number, Ordering::Relaxed);
    if !context.session.again && !context.session.is_reported {
        show(context.node, context.session, command, argv);
    }
    if command.looked_up.1 > 0 {
        count_look_ups(command, context, argv);
    }
    context.keys.no_touch = context.session.no_touch;
    tracked::track_read(context, command, argv, waits);
    let is_unseen = command.is(Trait::WritesGroups) && tracked::is_unseen(context, command, argv);
    let unseen_from = is_unseen.then(|| context.keys.stage.notices.mark());
    let mut outcome: Outcome = if context.node.keyspace.events.is_on() {
        notifications::run(command, context, argv)
    } else {
        (command.run)(context, argv)
    };
    if let Some(mark) = unseen_from {
        context.keys.stage.notices.withdraw(mark);
    }
    if context.reply.is_too_long() {
        outcome = Err(CommandError::text(context.reply.too_long_error()));
    }
    let failed = outcome.is_err();
    let ended = match outcome {
        Ok(Flow::Done) => {
            if context.session.again && !context.keys.runs_on_copies() {
                blocking::leave_wait_queues(command, context, argv);
            }
            Ended::Replied
        }
        Ok(Flow::Wait(Wait::Keys(nothing))) if !context.session.may_wait() => {
            nothing.write(&mut context.reply);
            Ended::Replied
        }
        Ok(Flow::Close) => Ended::Close,
        Ok(Flow::Load(database, key)) => {
            // The command replies when it runs again.
            context.reply.truncate(before);
            return Ended::Load(database, key);
        }
        Ok(Flow::Hold) => {
            context.reply.truncate(before);
            return Ended::Hold;
        }
        Ok(Flow::Wait(wait)) => Ended::Wait(wait),
        Err(error) => {
            let text = error.to_string();
            // A transaction reports its commands once it has committed.
            let is_counted = std::mem::take(&mut context.session.is_error_counted);
            if !context.keys.runs_on_copies() && !is_counted {
                context.node.stats.error(&text);
            }
            context.reply.truncate(before);
            error.write(&mut context.reply);
            Ended::Replied
        }
    };
    if !context.session.again {
        let waits = waits || matches!(ended, Ended::Wait(Wait::Keys(_)));
        count(command, argv, context, instant, failed, waits);
    }
    ended
}

#[cfg(test)]
mod tests;
