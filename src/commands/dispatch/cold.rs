//! What must be read from the disk before a command may run: its keys, and of large collections the cells
//! that it needs.

use std::collections::BTreeMap;

use crate::commands::registry::Command;
use crate::commands::scratch::narrow::replaced;
use crate::commands::{Asking, Cells, Group, generic};
use crate::node::{Locked, Node};
use crate::record::collection::Reach;
use crate::record::{Collection, Kind};
use crate::resp::Argv;
use crate::types::Database;

/// What runs between the look at a command's keys and the command, and may take elements that it needs.
#[derive(Debug)]
pub(in crate::commands) enum Earlier<'a> {
    /// Commands of its transaction, if any: how many elements of which keys they add, take or draw at most.
    Known(BTreeMap<(Database, &'a [u8]), Option<usize>>),
    /// A script.
    Anything,
}

impl<'a> Earlier<'a> {
    /// Before a command that runs by itself.
    pub(in crate::commands) const NOTHING: Self = Self::Known(BTreeMap::new());

    /// One more command, which has all that it needs.
    pub(in crate::commands) fn note(
        &mut self,
        (node, keys): (&Node, &mut Locked<'_>),
        command: &Command,
        argv: Argv<'a>,
    ) {
        if command.spec.group == Group::Scripting {
            *self = Self::Anything;
        }
        let Self::Known(all) = self else {
            return;
        };
        for (database, key) in named(node, command, argv, keys.database) {
            let reach = keys.partly(key).map_or(Reach::Head, |collection| {
                command.spec.cells.reach(Asking {
                    argv,
                    collection,
                    is_still: true,
                })
            });
            if command.write || matches!(reach, Reach::Draws(..)) {
                let moved = all.entry((database, key)).or_insert(Some(0));
                // It adds no more than it has words.
                let own = reach.most().and_then(|most| most.checked_add(argv.len()));
                *moved = moved.zip(own).and_then(|(sum, own)| sum.checked_add(own));
            }
        }
    }

    /// How many elements of a key come or go; `None`: nobody knows.
    fn moved(&self, database: Database, key: &[u8]) -> Option<usize> {
        let Self::Known(all) = self else {
            return None;
        };
        let all: &BTreeMap<(Database, &[u8]), _> = all;
        all.get(&(database, key)).copied().unwrap_or(Some(0))
    }
}

/// A key of the command that must be loaded before it may run, and its database.
pub(in crate::commands) fn first_cold<'a>(
    node: &Node,
    keys: &mut Locked<'_>,
    command: &Command,
    argv: Argv<'a>,
    earlier: &Earlier<'_>,
) -> Option<(Database, &'a [u8])> {
    let (here, cells) = (keys.database, command.spec.cells);
    let is_still = |key| earlier.moved(here, key) == Some(0);
    let cold = match cells {
        Cells::None | Cells::Named { .. } => command
            .keys(argv)
            .find(|key| keys.lacks_cells(key, cells.of(argv))),
        Cells::Reach(_) => command.keys(argv).find(|key| {
            keys.lacks_reach(key, |collection| {
                let asking = Asking {
                    argv,
                    collection,
                    is_still: is_still(key),
                };
                // Twice: what one command adds may make the next one trim as many at the other end.
                let moved = earlier
                    .moved(here, key)
                    .map(|moved| moved.saturating_mul(2));
                moved.map_or(Reach::All, |moved| cells.reach(asking).widened(moved))
            })
        }),
        Cells::Walked { smallest, stores } if command.keys(argv).all(is_still) => {
            let mut all = command.keys(argv);
            let sources = command.keys(argv).skip(usize::from(stores));
            all.find(|key| keys.lacks_cells(key, std::iter::empty()))
                .or_else(|| first_unwalked(keys, &sources.collect::<Vec<_>>(), smallest))
        }
        Cells::All if command.only_key.is_some() => keys.first_cold(command.keys(argv)),
        Cells::All | Cells::Walked { .. } => {
            let replaced = replaced(command, argv);
            command.keys(argv).find(|key| {
                if replaced == Some(*key) {
                    keys.lacks_cells(key, std::iter::empty())
                } else {
                    keys.first_cold(std::iter::once(*key)).is_some()
                }
            })
        }
    };
    if let Some(key) = cold {
        return Some((here, key));
    }
    let (database, key) = crossing(node, command, argv)?;
    keys.database = database;
    let cold = keys.first_cold(std::iter::once(key));
    keys.database = here;
    cold.map(|key| (database, key))
}

/// The first of some sets, whose heads are here, that lacks what it takes to walk over one of them and ask the others.
fn first_unwalked<'a>(
    keys: &mut Locked<'_>,
    sources: &[&'a [u8]],
    smallest: bool,
) -> Option<&'a [u8]> {
    if sources.iter().all(|key| keys.partly(key).is_none()) {
        return None;
    }
    let mut size = |key: &&[u8]| keys.any_members(key).map_or(0, |(of, kind)| of.count(kind));
    let walked = if smallest {
        sources.iter().min_by_key(|key| size(key))?
    } else {
        sources.first()?
    };
    if keys.first_cold(std::iter::once(*walked)).is_some() {
        return Some(walked);
    }
    let (all, kind) = keys.any_members(walked)?;
    let members = all.elements(kind, 0..all.count(kind));
    let members: Vec<Box<[u8]>> = members.map(|member| member.element().into()).collect();
    let reach = |asked: &Collection| {
        let kind = asked.kinds().next().unwrap_or(Kind::Set);
        // Cells that stand side by side come several times as fast as those that are looked up.
        if members.len() > asked.count(kind) / 4 {
            return Reach::All;
        }
        Reach::Named(kind, members.clone())
    };
    let mut sources = sources.iter().copied();
    sources.find(|key| keys.lacks_reach(key, reach))
}

/// The key that COPY or MOVE writes in a database which it names.
fn crossing<'a>(node: &Node, command: &Command, argv: Argv<'a>) -> Option<(Database, &'a [u8])> {
    if !command.crosses_databases {
        return None;
    }
    let databases = node.config.load().client.databases;
    generic::destination(argv).filter(|(database, _)| database.0 < databases)
}

/// The keys of a command that runs in this database, each where it is.
pub(in crate::commands) fn named<'a>(
    node: &Node,
    command: &Command,
    argv: Argv<'a>,
    database: Database,
) -> impl Iterator<Item = (Database, &'a [u8])> + use<'a> {
    let here = command.keys(argv).map(move |key| (database, key));
    here.chain(crossing(node, command, argv))
}

#[cfg(test)]
mod tests;
