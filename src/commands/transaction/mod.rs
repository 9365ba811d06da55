//! MULTI, EXEC, DISCARD, WATCH, UNWATCH: queued commands run as one, with all their partitions locked.

pub(super) mod buffered;
pub(super) mod compound;
pub(super) mod contexts;
pub(super) mod effects;
mod exec;

use std::sync::atomic::Ordering;

use super::context::{Context, Flow, Outcome};
use super::error::CommandError;
use super::registry::Command;
use super::spec::{Arg, Cells, CommandSpec, Flag, Group, KeySpec, Plan, Trait};
use crate::node::Node;
use crate::resp::{Argv, OwnedArgv};
use crate::session::{KEPT_BYTES_MAX, Queue, Session, Watched};
use crate::types::Database;

pub(super) use exec::exec;
pub(in crate::commands) use exec::in_databases;
pub use exec::resolve;
pub use exec::{answer_at_once, queued};

const SESSION_FLAGS: &[Flag] = &[
    Flag::Noscript,
    Flag::Loading,
    Flag::Stale,
    Flag::Fast,
    Flag::AllowBusy,
];

pub(super) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "multi",
        arity: 1,
        flags: SESSION_FLAGS,
        summary: "Begins a transaction: the commands that follow are queued.",
        traits: &[Trait::NotQueued, Trait::BeginsTransaction],
        run: multi,
        ..CommandSpec::new(Group::Transactions, "1.2.0")
    },
    CommandSpec {
        name: "exec",
        arity: 1,
        flags: &[
            Flag::Noscript,
            Flag::Loading,
            Flag::Stale,
            Flag::SkipSlowlog,
        ],
        summary: "Runs the queued commands as a transaction.",
        complexity: "Depends on commands in the transaction",
        plan: Plan::Exec,
        traits: &[Trait::NotQueued],
        run: exec_without_multi,
        ..CommandSpec::update(Group::Transactions, "1.2.0")
    },
    CommandSpec {
        name: "discard",
        arity: 1,
        flags: SESSION_FLAGS,
        summary: "Discards the queued commands.",
        complexity: "O(N), when N is the number of queued commands",
        traits: &[Trait::NotQueued],
        run: discard,
        ..CommandSpec::new(Group::Transactions, "2.0.0")
    },
    CommandSpec {
        name: "watch",
        arity: -2,
        flags: SESSION_FLAGS,
        keys: KeySpec::range(1, -1, &["RO"]),
        summary: "Makes the next EXEC fail if one of the keys changes.",
        complexity: "O(1) for every key.",
        args: &[Arg::key("key").many()],
        cells: Cells::None,
        plan: Plan::Watch,
        traits: &[Trait::NotQueued],
        run: watch,
        ..CommandSpec::new(Group::Transactions, "2.2.0")
    },
    CommandSpec {
        name: "unwatch",
        arity: 1,
        flags: SESSION_FLAGS,
        summary: "Stops watching all keys.",
        run: unwatch,
        ..CommandSpec::new(Group::Transactions, "2.2.0")
    },
];

/// Is this EXEC itself?
pub(super) fn is_exec(command: &Command) -> bool {
    matches!(command.spec.plan, Plan::Exec)
}

/// The database that a transaction's last valid SELECT chooses. It applies even if another node runs the transaction.
pub(super) fn database_after(queue: &Queue, databases: u8) -> Option<Database> {
    let mut chosen = queue.commands.iter().filter_map(|words| {
        let is_select = resolve(words.argv())?.is(Trait::SelectsDatabase);
        super::connection::database_of(words.argv()).filter(|_| is_select)
    });
    chosen.rfind(|database| database.index() < databases)
}

/// Discards the queued commands and the watched keys.
pub(super) fn forget(session: &mut Session) {
    session.queue = None;
    session.watched.clear();
}

/// Discards the transaction, and returns the EXECABORT error for the client.
pub(super) fn abort(session: &mut Session, error: &CommandError) -> CommandError {
    forget(session);
    let text = error.to_string();
    let text = text.strip_prefix("ERR ").unwrap_or(&text);
    format!("EXECABORT Transaction discarded because of: {text}").into()
}

/// Queues a command for EXEC.
pub(super) fn queue(
    node: &Node,
    session: &mut Session,
    command: &Command,
    argv: Argv<'_>,
) -> Result<(), CommandError> {
    if command.spec.has(Flag::NoMulti) {
        return Err(CommandError::text(
            "ERR Command not allowed inside a transaction",
        ));
    }
    let owned = OwnedArgv::from(argv);
    let Queue {
        commands, bytes, ..
    } = session.queue.get_or_insert_default();
    *bytes += owned.size();
    if *bytes > KEPT_BYTES_MAX {
        return Err(CommandError::text("ERR the transaction is too big"));
    }
    if !commands.is_empty() {
        node.headroom()
            .check_growth(*bytes - owned.size(), *bytes)?;
    }
    commands.push(owned);
    Ok(())
}

/// Restricts RESP2 subscribers to the commands that Redis allows them. The protocol is read from the handle, because
/// subrequests switch the session to RESP2 for every client.
pub(super) fn allowed_while_subscribed(
    session: &Session,
    command: &Command,
) -> Result<(), CommandError> {
    if session.subscriptions() == 0 || session.handle.resp.load(Ordering::Relaxed) == 3 {
        return Ok(());
    }
    if command.is(Trait::WhileSubscribed) {
        return Ok(());
    }
    Err(format!(
        "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
         are allowed in this context",
        command.full_name
    )
    .into())
}

fn multi(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    if context.session.queue.is_some() {
        return Err(CommandError::text("ERR MULTI calls can not be nested"));
    }
    context.session.queue = Some(Queue::default());
    context.reply.ok();
    Ok(Flow::Done)
}

fn exec_without_multi(_context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    Err(CommandError::text("ERR EXEC without MULTI"))
}

fn discard(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    if context.session.queue.take().is_none() {
        return Err(CommandError::text("ERR DISCARD without MULTI"));
    }
    context.session.watched.clear();
    context.reply.ok();
    Ok(Flow::Done)
}

fn watch(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    if context.session.queue.is_some() {
        return Err(CommandError::text("ERR WATCH inside MULTI is not allowed"));
    }
    let database = context.session.database;
    let keys = context.session.unwatched(argv.from(1).iter());
    context.session.begin_watch();
    for key in keys.map_err(CommandError::text)? {
        let fingerprint = context.keys.fingerprints().watch(key);
        let partition = context.keys.locks.place(key).partition;
        context
            .session
            .note_watch_source(partition, context.node.id);
        context.session.watched.push(Watched {
            database,
            key: key.into(),
            fingerprint,
        });
    }
    context.reply.ok();
    Ok(Flow::Done)
}

fn unwatch(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    context.session.watched.clear();
    context.reply.ok();
    Ok(Flow::Done)
}

#[cfg(test)]
mod tests;
