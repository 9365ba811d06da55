//! What the cluster adds to a command: whether it runs here, and what its reply waits for. Commands and
//! dispatch know no more of the cluster than this; in a cluster of one there is nobody to ask.

use super::error::CommandError;
use super::registry::Command;
use super::scripting::says_it_only_reads;
use super::spec::KeySpec;
use crate::node::{Locked, Node};
use crate::resp::Argv;
use crate::session::{Queue, Session, Watched};
use crate::types::Database;

/// May this call write, as far as its words tell? SORT without STORE does not, nor a script that says so.
pub fn is_to_write(node: &Node, command: &Command, argv: Argv<'_>) -> bool {
    let writes = match command.spec.keys {
        KeySpec::Sorted { .. } | KeySpec::Storing { .. } => command.keys(argv).count() > 1,
        _ => !says_it_only_reads(node, command, argv),
    };
    command.write && writes
}

/// Where a command runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Routed {
    /// On this node.
    Here,
    /// On another, which has been asked; its reply takes this place.
    Sent,
    /// On several: the connection takes the command apart.
    Split,
    /// Nowhere: nothing was done.
    Refused(CommandError),
    /// Not yet: it is routed anew once what came before it is done.
    Again,
}

/// Whether a command that was routed here may run, its partitions locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Before {
    /// It may.
    Run,
    /// Not yet: it is to be run again, routed anew. What has to be read first has been asked for.
    Again,
}

/// See the module's head.
pub trait Elsewhere {
    /// Before anything is locked: where does it run?
    fn route(&mut self, session: &Session, command: &'static Command, argv: Argv<'_>) -> Routed;

    /// The same for EXEC and what it runs.
    fn route_exec(&mut self, session: &Session) -> Routed;

    /// Its partitions are locked and its keys are in the table: may it run, on what is `named`? Only `write`s are asked for,
    /// and units that publish or have something under WATCH.
    fn before(
        &mut self,
        keys: &mut Locked<'_>,
        named: &mut dyn Iterator<Item = (Database, &[u8])>,
    ) -> Before;

    /// The same for a command that only reads. It waits while a transaction has locked one of its keys.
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

    /// It has run here, its partitions still locked; `wrote`: it changed something, or published.
    fn ran(
        &mut self,
        session: &Session,
        keys: &mut Locked<'_>,
        read: &mut dyn Iterator<Item = &[u8]>,
        wrote: bool,
    );

    /// An EXEC has run, here or elsewhere, and its session has nothing queued any more: what it ran, in
    /// case that it is to be made anew.
    fn keep(&mut self, queue: Queue, watched: Vec<Watched>);
}

/// A cluster of one: every command runs here, and nobody is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alone {}

impl Elsewhere for Alone {
    fn route(&mut self, _: &Session, _: &'static Command, _: Argv<'_>) -> Routed {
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
