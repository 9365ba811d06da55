//! Finds what must be loaded from disk before a command runs: its keys, and the required elements of large collections.

mod walked;

use std::collections::BTreeMap;

use self::walked::{first_unwalked, limit};
use super::lookup;
use crate::commands::args::has_word;
use crate::commands::registry::Command;
use crate::commands::scratch::replaced;
use crate::commands::{Asking, Cells, Group, Trait, generic, sort};
use crate::engine::Locked;
use crate::engine::storage::LoadBatch;
use crate::node::Node;
use crate::record::Kind;
use crate::record::collection::Reach;
use crate::resp::Argv;
use crate::types::Database;

/// The keys that earlier commands of a transaction write, and whether they overwrite them entirely. What a later
/// command needs of such a key is known only when it runs.
#[derive(Debug, Default)]
pub(in crate::commands) struct Earlier<'a>(BTreeMap<(Database, &'a [u8]), bool>);

impl<'a> Earlier<'a> {
    /// Returns a key to load for the next queued command before the transaction begins, and records that command's
    /// writes.
    pub(in crate::commands) fn next(
        &mut self,
        node: &Node,
        keys: &mut Locked<'_>,
        command: &Command,
        argv: Argv<'a>,
    ) -> Option<(Database, Box<[u8]>)> {
        let here = keys.database;
        let cold = next_cold(node, keys, command, argv).and_then(|(database, key)| {
            let written: &BTreeMap<(Database, &[u8]), bool> = &self.0;
            let is_named = matches!(command.spec.cells, Cells::Named { .. });
            keys.database = database;
            let is_needed = written
                .get(&(database, &*key))
                .is_none_or(|is_gone| !is_gone && (is_named || !keys.loads().wants_part(&key)));
            if is_needed {
                return Some((database, key));
            }
            keys.loads().take_wanted(&key);
            let (database, key) = first_without_header(keys, named(node, command, argv, here))?;
            Some((database, key.into()))
        });
        keys.database = here;
        keys.locks.forget_places();
        let deletes = command.is(Trait::Deletes);
        for of in named(node, command, argv, here).filter(|_| command.write) {
            *self.0.entry(of).or_default() |= deletes || replaced(command, argv) == Some(of.1);
        }
        cold
    }
}

/// Adds the keys of a request that has not run yet to a batch of disk reads. `other_owners` says how many of those will
/// need a key too, or `None` if the request does not run here.
pub fn add_cold_keys(
    batch: &mut LoadBatch<'_>,
    database: Database,
    argv: Argv<'_>,
    other_owners: impl Fn(&Command, &[u8]) -> Option<u8>,
) {
    let command = lookup::look_up(argv).ok();
    let Some(command) = command.filter(|it| it.spec.fits(argv.len())) else {
        return;
    };
    for key in command.keys(argv) {
        if let Some(count) = other_owners(command, key) {
            batch.add_shared(database, key, command.spec.cells.of(argv), count);
        }
    }
}

/// Like [`first_cold`], but includes the keys that SORT derives from its patterns.
pub(in crate::commands) fn next_cold(
    node: &Node,
    keys: &mut Locked<'_>,
    command: &Command,
    argv: Argv<'_>,
) -> Option<(Database, Box<[u8]>)> {
    keys.locks.forget_places();
    let cold = first_cold(node, keys, command, argv).map(|(database, key)| (database, key.into()));
    let cold = cold.or_else(|| Some((keys.database, sort::first_cold(keys, command, argv)?)));
    keys.locks.forget_places();
    cold
}

/// A key of the command that must be loaded before it may run, and its database.
pub(in crate::commands) fn first_cold<'a>(
    node: &Node,
    keys: &mut Locked<'_>,
    command: &Command,
    argv: Argv<'a>,
) -> Option<(Database, &'a [u8])> {
    let (here, cells) = (keys.database, command.spec.cells);
    let mut all = command.keys(argv);
    let cold = match cells {
        Cells::None | Cells::Named { .. } => {
            all.find(|key| keys.loads().request_cells(key, cells.of(argv)).is_pending())
        }
        Cells::All if is_string_group(command.spec.group) => {
            all.find(|key| keys.loads().request_header(key).is_pending())
        }
        Cells::Own(first_cold) => first_cold(keys, argv),
        Cells::Reach(reach) => all.find(|key| {
            keys.loads()
                .request_reach(key, |collection| {
                    let is_read = collection.kinds().any(|kind| accepts_kind(command, kind))
                        && replaced(command, argv) != Some(key);
                    let reach = is_read.then(|| reach(Asking { argv, collection }));
                    reach.and_then(Result::ok).unwrap_or(Reach::Head)
                })
                .is_pending()
        }),
        Cells::All | Cells::Walked { .. } => {
            let headless = first_without_header(keys, named(node, command, argv, here));
            return headless.or_else(|| Some((here, first_source(node, keys, command, argv)?)));
        }
    };
    cold.map(|key| (here, key))
}

fn is_string_group(group: Group) -> bool {
    matches!(
        group,
        Group::String | Group::Bitmap | Group::HyperLogLog | Group::Json | Group::Bloom
    )
}

/// Whether the command accepts a collection of this type.
fn accepts_kind(command: &Command, kind: Kind) -> bool {
    let combines = matches!(command.spec.cells, Cells::All | Cells::Walked { .. });
    match command.spec.group {
        Group::Hash => kind == Kind::Hash,
        Group::List => kind == Kind::List,
        Group::Set => kind == Kind::Set,
        Group::Stream => kind == Kind::Stream,
        Group::SortedSet | Group::Geo => kind == Kind::SortedSet || combines && kind == Kind::Set,
        _ => true,
    }
}

/// The first of these keys whose header is not in memory.
fn first_without_header<'a>(
    keys: &mut Locked<'_>,
    mut all: impl Iterator<Item = (Database, &'a [u8])>,
) -> Option<(Database, &'a [u8])> {
    let here = keys.database;
    let cold = all.find(|(database, key)| {
        keys.database = *database;
        keys.loads().request_header(key).is_pending()
    });
    keys.database = here;
    cold
}

/// The first source key with elements that the command needs and that are not in memory. The headers must be loaded.
fn first_source<'a>(
    node: &Node,
    keys: &mut Locked<'_>,
    command: &Command,
    argv: Argv<'a>,
) -> Option<&'a [u8]> {
    let replaced = replaced(command, argv);
    let sources = command.keys(argv).filter(|key| Some(*key) != replaced);
    if sources.clone().all(|key| keys.partly(key).is_none()) || is_no_op(node, keys, command, argv)
    {
        return None;
    }
    let skipped = matches!(command.spec.cells, Cells::Walked { stores: true, .. });
    let sources: Vec<&[u8]> = if skipped {
        command.keys(argv).skip(1).collect()
    } else {
        sources.collect()
    };
    let mut kinds = sources
        .iter()
        .filter_map(|key| keys.kind(key).ok().flatten());
    if !kinds.all(|kind| accepts_kind(command, kind)) {
        return None;
    }
    match command.spec.cells {
        Cells::Walked { smallest, .. } => {
            first_unwalked(keys, &sources, smallest, limit(command, argv))
        }
        // An expired key has nothing to load.
        _ => sources.into_iter().find(|key| {
            keys.exists(key) == Ok(true)
                && keys.loads().request_reach(key, |_| Reach::All).is_pending()
        }),
    }
}

/// Whether a RENAME, COPY or MOVE is a no-op: its destination is its source, or exists and may not be replaced.
fn is_no_op(node: &Node, keys: &mut Locked<'_>, command: &Command, argv: Argv<'_>) -> bool {
    if !command.is(Trait::Transfers) {
        return false;
    }
    let replaces = !command.is(Trait::SparesDestination) || has_word(argv, 3, "replace");
    let here = keys.database;
    let Some((database, key)) = named(node, command, argv, here).last() else {
        return false;
    };
    keys.database = database;
    let is_spared = !replaces && keys.exists(key) == Ok(true);
    keys.database = here;
    is_spared || (database, Some(key)) == (here, argv.get(1))
}

/// The key that COPY or MOVE writes in a database which it names.
fn cross_database_key<'a>(
    node: &Node,
    command: &Command,
    argv: Argv<'a>,
) -> Option<(Database, &'a [u8])> {
    if !command.crosses_databases {
        return None;
    }
    let databases = node.config.load().client.databases;
    generic::destination(command, argv).filter(|(database, _)| database.index() < databases)
}

/// The command's keys with their databases, if it runs in `database`.
pub(in crate::commands) fn named<'a>(
    node: &Node,
    command: &Command,
    argv: Argv<'a>,
    database: Database,
) -> impl Iterator<Item = (Database, &'a [u8])> + use<'a> {
    let here = command.keys(argv).map(move |key| (database, key));
    here.chain(cross_database_key(node, command, argv))
}

#[cfg(test)]
mod tests;
