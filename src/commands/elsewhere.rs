//! The routing interface: decides whether a command runs on this node, and what its reply waits for. It is all that
//! dispatch knows of the cluster. A single node has no router.

use super::error::CommandError;
use super::registry::Command;
use super::scripting::is_declared_read_only;
use super::spec::KeySpec;
use crate::engine::Locked;
use crate::node::Node;
use crate::resp::Argv;
use crate::session::{Queue, Session, Watched};
use crate::types::Database;

/// Whether this call may write, judging by its arguments. SORT without STORE and a script declared read-only do not.
pub fn is_to_write(node: &Node, command: &Command, argv: Argv<'_>) -> bool {
    let writes = match command.spec.keys {
        KeySpec::Sorted { .. } | KeySpec::Storing { .. } => command.keys(argv).count() > 1,
        _ => !is_declared_read_only(node, command, argv),
    };
    command.write && writes
}

/// Where a command runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Routed {
    /// On this node.
    Here,
    /// The command was forwarded to another node, which supplies the reply.
    Sent,
    /// The command spans several nodes, so the connection must split it.
    Split,
    /// The command was rejected, and nothing was done.
    Refused(CommandError),
    /// The command must be routed again after the earlier ones have finished.
    Again,
}

/// Whether a local command may run, decided while its partitions are locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Before {
    /// The command may run.
    Run,
    /// The command must be routed and run again. Any reads that it needs first have been requested.
    Again,
}

/// The router that dispatch calls before and after a command.
pub trait Elsewhere {
    /// Decides where a command runs. Called before anything is locked.
    fn route(&mut self, session: &mut Session, command: &'static Command, argv: Argv<'_>)
    -> Routed;

    /// Like `route`, for EXEC and its queued commands.
    fn route_exec(&mut self, session: &Session) -> Routed;

    /// Decides whether a command may run on the `named` keys, which are locked and in memory. Called only for writes,
    /// and for transactions that publish or watch keys.
    fn before(
        &mut self,
        keys: &mut Locked<'_>,
        named: &mut dyn Iterator<Item = (Database, &[u8])>,
    ) -> Before;

    /// Like `before`, for a read-only command. It waits while a transaction has locked one of its keys.
    fn before_read(
        &mut self,
        _keys: &mut Locked<'_>,
        _named: &mut dyn Iterator<Item = (Database, &[u8])>,
    ) -> Before {
        Before::Run
    }

    /// After [`Self::before`] has let a command run: those of its keys of which no owner could be read, sorted.
    fn unread(&self) -> &[(Database, Box<[u8]>)] {
        &[]
    }

    /// An EXEC has run here and written nothing. It has read these keys, which may be in several databases.
    fn ran_reads(
        &mut self,
        session: &Session,
        keys: &mut Locked<'_>,
        read: &mut dyn Iterator<Item = (Database, &[u8])>,
    ) {
        self.ran(session, keys, &mut read.map(|(_, key)| key), false);
    }

    /// Called after a local command, while its partitions are still locked. `wrote` means that it changed data or
    /// published.
    fn ran(
        &mut self,
        session: &Session,
        keys: &mut Locked<'_>,
        read: &mut dyn Iterator<Item = &[u8]>,
        wrote: bool,
    );

    /// Takes the queue and the watched keys of an EXEC that has run or been forwarded, in case it must be retried.
    fn keep(&mut self, queue: Queue, watched: Vec<Watched>);
}

/// The router type of a single node, where every command runs locally.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alone {}

impl Elsewhere for Alone {
    fn route(&mut self, _: &mut Session, _: &'static Command, _: Argv<'_>) -> Routed {
        match *self {}
    }

    fn route_exec(&mut self, _: &Session) -> Routed {
        match *self {}
    }

    fn before(
        &mut self,
        _: &mut Locked<'_>,
        _: &mut dyn Iterator<Item = (Database, &[u8])>,
    ) -> Before {
        match *self {}
    }

    fn ran(
        &mut self,
        _: &Session,
        _: &mut Locked<'_>,
        _: &mut dyn Iterator<Item = &[u8]>,
        _: bool,
    ) {
        match *self {}
    }

    fn keep(&mut self, _: Queue, _: Vec<Watched>) {
        match *self {}
    }
}
