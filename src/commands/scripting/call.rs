//! `redis.call`: a command run by a script, on the locks that the script's own command holds.

use std::cell::RefCell;
use std::time::Instant;

use mlua::{Lua, MultiValue, Table, Value};
use scoped_tls_hkt::scoped_thread_local;

use super::engine::Failure;
use super::header::Flags;
use super::library::line_of;
use super::values;
use super::watchdog::{Stop, Watchdog, stopped};
use crate::commands::acl::{self, Origin};
use crate::commands::dispatch::{self, Ended};
use crate::commands::registry::{Command, Registry};
use crate::commands::scratch::keys_of;
use crate::commands::spec::{Flag, KeySpec};
use crate::commands::transaction::buffered::{self, Interrupt};
use crate::commands::{CommandError, Context, sort, transaction};
use crate::node::clients::script_cache::Name;
use crate::node::{Locked, Node};
use crate::resp::number::format_double;
use crate::resp::{Argv, ArgvBuilder, MAX_REQUEST_BYTES, Protocol};
use crate::types::Database;

/// What a script may do, and what has become of it.
pub(super) struct Calls<'c, 'a> {
    pub(super) context: &'c mut Context<'a>,
    pub(super) name: &'c Name,
    pub(super) watchdog: &'c Watchdog<'c>,
    /// Its declared keys.
    pub(super) named: Argv<'c>,
    /// The database that its client is in.
    pub(super) database: Database,
    /// What it says of itself; `EVAL_RO` only reads.
    pub(super) flags: Flags,
    /// Writes before it began.
    pub(super) writes: u64,
    /// A key of which it needs more than is here: it is to begin again with that.
    pub(super) cold: Option<(Database, Box<[u8]>)>,
    /// It has published something: that cannot be taken back either.
    pub(super) has_told: bool,
    /// It runs in place and has asked for something outside its partition. From now on it runs as a transaction.
    pub(super) has_strayed: bool,
}

const NOT_HERE: CommandError =
    CommandError::text("ERR Script attempted to access a non local key in a cluster node");

const NOT_COPIED: CommandError = CommandError::text(
    "ERR a script with keys on several nodes can use them only in its client's database",
);

/// The watchdog has stopped the script, and its verdict replaces this error.
const STOPPED: CommandError = CommandError::text("ERR the script was stopped");

/// No client sees it, and no script can catch it.
pub(super) const BEGINS_AGAIN: &str = "ERR the script is restarting";

/// The functions of `redis` that take a command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Function {
    Call,
    Pcall,
    AclCheckCmd,
}

type Call<'a> = dyn Fn(&Lua, &MultiValue, Function) -> mlua::Result<Value> + 'a;

scoped_thread_local!(static CALL: for<'a> &'a Call<'a>);

/// Adds them to the functions of the prelude.
pub(super) fn natives(lua: &Lua, table: &Table) -> mlua::Result<()> {
    for (name, function) in [
        ("call", Function::Call),
        ("pcall", Function::Pcall),
        ("acl_check_cmd", Function::AclCheckCmd),
    ] {
        let call =
            move |lua: &Lua, words: MultiValue| CALL.with(|call| call(lua, &words, function));
        table.set(name, lua.create_function(call)?)?;
    }
    Ok(())
}

/// Runs a script whose commands go to `calls`.
pub(super) fn serve<T>(calls: &RefCell<Calls<'_, '_>>, script: impl FnOnce() -> T) -> T {
    let call =
        |lua: &Lua, words: &MultiValue, function| calls.borrow_mut().call(lua, words, function);
    CALL.set(&call, script)
}

impl Calls<'_, '_> {
    /// Has the script done what others may have seen?
    pub(super) fn has_written(&self) -> bool {
        self.has_told || self.context.keys.stage.writes != self.writes
    }

    /// `redis.call` raises the error that `redis.pcall` returns.
    fn call(&mut self, lua: &Lua, words: &MultiValue, function: Function) -> mlua::Result<Value> {
        let now = self.context.node.clock.now();
        if !self.watchdog.allows(now) {
            return Err(stopped(lua));
        }
        let result = match function {
            Function::Call | Function::Pcall => self.run(lua, words, now)?,
            Function::AclCheckCmd => self.acl_check(words).map_err(|error| error.to_string()),
        };
        match result {
            Ok(value) => Ok(value),
            Err(_) if self.watchdog.verdict().is_some() => Err(stopped(lua)),
            Err(text) if function != Function::Pcall || self.cold.is_some() => {
                let line = line_of(lua);
                Err(mlua::Error::external(Failure { text, line }))
            }
            Err(text) => {
                let table = lua.create_table()?;
                table.raw_set("err", text)?;
                Ok(Value::Table(table))
            }
        }
    }

    fn acl_check(&mut self, words: &MultiValue) -> Result<Value, CommandError> {
        let mut texts = ArgvBuilder::default();
        collect(words, &mut texts, MAX_REQUEST_BYTES)?;
        acl::allows(self.context, texts.argv()).map(Value::Boolean)
    }

    fn run(
        &mut self,
        lua: &Lua,
        words: &MultiValue,
        now: Instant,
    ) -> mlua::Result<Result<Value, String>> {
        let mut texts = ArgvBuilder::default();
        let run = collect(words, &mut texts, MAX_REQUEST_BYTES)
            .and_then(|()| self.command(texts.argv(), now));
        let from = match run {
            Ok(from) => from,
            Err(error) => return Ok(Err(error.to_string())),
        };
        let reply = self.context.reply.written_from(from);
        let value = match reply.split_first() {
            Some((b'-', text)) => Err(values::line(text)),
            _ => Ok(values::read(lua, reply)?),
        };
        self.context.reply.truncate(from);
        Ok(value)
    }

    /// Runs a command; where its reply begins.
    fn command(&mut self, argv: Argv<'_>, mut now: Instant) -> Result<usize, CommandError> {
        let command = looked_up(argv)?;
        let Context { node, session, .. } = &mut *self.context;
        acl::refresh(node, session);
        acl::check((node, session), (command, argv), Origin::Script)?;
        // PUBLISH is told to others, too.
        if (command.write || command.tells) && self.flags.only_reads {
            let text = "ERR Write commands are not allowed from read-only scripts.";
            return Err(CommandError::text(text));
        }
        self.context.keys.database = self.context.session.database;
        let is_buffered = self.context.keys.stage.draft.is_some();
        if self.cold.is_some() {
            return Err(CommandError::text(BEGINS_AGAIN));
        }
        if !is_buffered {
            self.admit(command, argv)?;
        }
        if (command.write || command.publishes) && !self.watchdog.begin_write() {
            return Err(STOPPED);
        }
        // The words of the last command may have stood where these do.
        self.context.keys.forget_places();
        let (from, protocol) = (self.context.reply.len(), self.context.reply.protocol());
        self.context.reply.set_protocol(Protocol::Resp2);
        let ended = if is_buffered {
            buffered::call(self.context, (command, argv), true).map(|(ended, _)| ended)
        } else {
            Ok(dispatch::run(command, self.context, argv, &mut now))
        };
        if let Ok(Ended::Wait(wait)) = &ended {
            transaction::answer_at_once(wait, &mut self.context.reply);
        }
        self.context.reply.set_protocol(protocol);
        self.context.keys.forget_places();
        self.cold = ended
            .err()
            .map(|Interrupt { database, key }| (database, key));
        self.cold
            .as_ref()
            .map_or(Ok(from), |_| Err(CommandError::text(BEGINS_AGAIN)))
    }

    /// May a command run in place? Gets what it needs from the disk.
    fn admit(&mut self, command: &Command, argv: Argv<'_>) -> Result<(), CommandError> {
        if self.context.node.view.load().alone && !self.context.is_on_copies() {
            self.cover(command, argv)?;
        } else if let Err(error) = self.reach(command, argv) {
            return Err(self.stray(error));
        }
        if command.publishes
            && self.context.node.view.load().has_transactions()
            && self.may_restart()
        {
            return Err(self.stray(NOT_HERE));
        }
        self.supply(command, argv)?;
        // A script that has written something is not stopped in the middle.
        let denyoom = command.denyoom && !self.flags.allows_oom && !self.has_written();
        self.has_told |= command.publishes;
        let Context { keys, node, .. } = &mut *self.context;
        if command.write {
            node.may_write_in_script(denyoom, keys.stage)
                .map_err(CommandError::text)?;
        }
        Ok(())
    }

    fn may_restart(&self) -> bool {
        !self.has_written() && !self.context.session.in_unit && !self.context.is_on_copies()
    }

    /// The script has left its partition. If it has written nothing it starts again, and is then routed as a
    /// transaction.
    fn stray(&mut self, error: CommandError) -> CommandError {
        self.has_strayed = self.context.node.view.load().has_transactions();
        if self.has_strayed && self.may_restart() {
            let key = self.named.get(0).unwrap_or_default();
            self.cold = Some((self.database, key.into()));
        }
        error
    }

    /// On a cluster, may the script touch the keys of a command?
    fn reach(&mut self, command: &Command, argv: Argv<'_>) -> Result<(), CommandError> {
        let is_copy = self.context.is_on_copies();
        let Context { keys, node, .. } = &mut *self.context;
        if is_copy {
            // Nothing was read in other databases, and nothing is written back there.
            let touched = keys_of(command, argv, keys.database);
            if touched.iter().any(|(there, _)| *there != self.database) {
                return Err(NOT_COPIED);
            }
        }
        if command.spec.keys == KeySpec::All || sort::names_others(command, argv) {
            return Err(NOT_HERE);
        }
        let mut others = command
            .keys(argv)
            .filter(|key| !self.named.iter().any(|named| named == *key));
        if others.any(|key| is_copy || !is_coordinated_here(node, keys, key)) {
            return Err(NOT_HERE);
        }
        Ok(())
    }

    /// On a single node, makes sure that the partitions of a command are locked. One is missing only if the scan of the
    /// script was wrong. The script then starts again with all partitions. If it cannot, it locks the others and
    /// releases none, which keeps it atomic.
    fn cover(&mut self, command: &Command, argv: Argv<'_>) -> Result<(), CommandError> {
        let (node, keys) = (self.context.node, &self.context.keys);
        let is_held = |key| keys.holds(node.keyspace.partition_of(key));
        if keys.holds_all()
            || command.spec.keys != KeySpec::All
                && !sort::names_others(command, argv)
                && command.keys(argv).all(is_held)
        {
            return Ok(());
        }
        node.scripts
            .traits
            .update(self.name, |traits| traits.is_confined = false);
        let watchdog = self.watchdog;
        if self.may_restart() {
            watchdog.stop(Stop::Relock);
            return Err(STOPPED);
        }
        watchdog.extend();
        let is_locked = self
            .context
            .keys
            .lock_rest(|| watchdog.allows(node.clock.now()));
        is_locked.then_some(()).ok_or(STOPPED)
    }

    /// Gets what a command needs. A part of a large collection is read here and now: to begin again for each would take
    /// ever longer, and never end where the script names another each time. For a whole key it begins again, if it can, so
    /// that nobody waits with it. On copies it always can.
    fn supply(&mut self, command: &Command, argv: Argv<'_>) -> Result<(), CommandError> {
        let is_copy = self.context.is_on_copies();
        let is_bound = self.has_written() || self.context.session.in_unit;
        let Context { keys, node, .. } = &mut *self.context;
        while self.cold.is_none()
            && (is_copy || node.may_be_cold())
            && let Some((database, key)) = dispatch::next_cold(node, keys, command, argv)
        {
            if is_copy || !(is_bound || keys.wants_part(&key)) {
                self.cold = Some((database, key));
            } else {
                let began = node.clock.now();
                keys.read_in_place(node, database, &key)?;
                self.watchdog.allow(node.clock.now() - began);
            }
        }
        self.cold
            .as_ref()
            .map_or(Ok(()), |_| Err(CommandError::text(BEGINS_AGAIN)))
    }
}

/// A key that the script's command did not name may be touched where this node coordinates it anyway.
fn is_coordinated_here(node: &Node, keys: &Locked<'_>, key: &[u8]) -> bool {
    let view = node.view.load();
    let place = node.keyspace.place(key);
    let is_unseated = view.is_unseated(place.partition);
    keys.holds(place.partition) && !is_unseated && view.route(place.partition).mine
}

fn looked_up(argv: Argv<'_>) -> Result<&'static Command, CommandError> {
    let registry = Registry::get();
    let command = argv.get(0).and_then(|name| registry.find(name));
    let Some(mut command) = command else {
        return Err(CommandError::text(
            "ERR Unknown Redis command called from script",
        ));
    };
    if !command.subcommands.is_empty() {
        let sub = argv
            .get(1)
            .and_then(|sub| registry.find_subcommand(command, sub));
        command = sub.unwrap_or(command);
    }
    if !command.spec.fits(argv.len()) {
        return Err(CommandError::text(
            "ERR Wrong number of args calling Redis command from script",
        ));
    }
    if command.spec.has(Flag::Noscript) {
        return Err(CommandError::text(
            "ERR This Redis command is not allowed from script",
        ));
    }
    Ok(command)
}

const TOO_LONG: CommandError = CommandError::text("ERR the command is longer than 1 GB");

/// Collects the words of a command, which may be `most` bytes long together.
fn collect(words: &MultiValue, texts: &mut ArgvBuilder, most: usize) -> Result<(), CommandError> {
    /// A longer command is measured before it is copied: one Lua string can stand in it thousands of times.
    const UNMEASURED_BYTES: usize = 64 << 10;
    if words.is_empty() {
        return Err(CommandError::text(
            "ERR Please specify at least one argument for this redis lib call",
        ));
    }
    let (mut length, mut is_measured) = (0, false);
    let mut push = |text: &[u8]| {
        length += text.len();
        if length > UNMEASURED_BYTES && !std::mem::replace(&mut is_measured, true) {
            let strings = words.iter().filter_map(Value::as_string);
            if strings.map(|text| text.as_bytes().len()).sum::<usize>() > most {
                return Err(TOO_LONG);
            }
        }
        if length > most {
            return Err(TOO_LONG);
        }
        texts.push(text);
        Ok(())
    };
    words.iter().try_for_each(|word| match word {
        Value::String(text) => push(&text.as_bytes()),
        Value::Integer(number) => push(itoa::Buffer::new().format(*number).as_bytes()),
        // Both zeros are written alike.
        Value::Number(number) => push(format_double(number + 0.0).as_bytes()),
        _ => Err(CommandError::text(
            "ERR Lua redis lib command arguments must be strings or integers",
        )),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Behind 4 GB other words stood where a command's own were looked for.
    #[test]
    fn a_command_of_a_script_is_no_longer_than_a_clients() {
        let take = |most| {
            let words = MultiValue::from_vec(vec![Value::Integer(123), Value::Integer(45)]);
            let mut texts = ArgvBuilder::default();
            collect(&words, &mut texts, most).ok()?;
            Some(texts.argv().span())
        };
        assert_eq!(take(5), Some(5));
        assert_eq!(take(4), None);
    }
}
