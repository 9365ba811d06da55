//! A command on copies gets excerpts of its large collections. Where one lacks something it begins again, with all that has
//! been lacked so far read at one moment. A script is told the same time and draws the same lots each time, so that it comes as far.

use std::collections::BTreeMap;

use crate::commands::{Cells, Command};
use crate::env::rng::random_u64;
use crate::node::{Locked, Node};
use crate::record::Kind;
use crate::record::collection::Lack;
use crate::resp::Argv;
use crate::types::Database;

/// To begin again takes as long as to copy so many elements.
const RUN_CELLS: usize = 256;

/// A longer word of a script's request is taken for a value, and for no name of an element.
const NAME_BYTES: usize = 256;

/// What has been lacked of a key.
#[derive(Debug, Default)]
struct Lacked {
    /// As DUMPPART takes it.
    encoded: Vec<u8>,
    cells: usize,
    /// In so many runs elements were lacked by name.
    by_name: usize,
    /// What all runs have cost for its sake, in elements.
    spent: usize,
    /// That is more than it has: the next run gets all of it.
    is_all: bool,
}

/// What the runs of one command have in common.
#[derive(Debug)]
pub struct Again {
    /// When it began.
    pub(in crate::commands) since_us: u64,
    /// Who lacks something of one key lacks all of each.
    takes_all: bool,
    pub(in crate::commands) chance: u64,
    lacked: BTreeMap<(Database, Box<[u8]>), Lacked>,
}

impl Again {
    /// Before the first.
    pub fn new(node: &Node, command: &Command) -> Self {
        Self {
            takes_all: matches!(command.spec.cells, Cells::All),
            ..Self::for_transaction(node)
        }
    }

    /// The same for any number of commands.
    pub(in crate::commands) fn for_transaction(node: &Node) -> Self {
        Self {
            since_us: node.clock.wall_micros(),
            takes_all: false,
            chance: random_u64(),
            lacked: BTreeMap::new(),
        }
    }

    /// What DUMPPART is to be asked of a key; `None`: all of it is needed.
    pub fn lacked(&self, database: Database, key: &[u8]) -> Option<Vec<u8>> {
        if self.takes_all && !self.lacked.is_empty() {
            return None;
        }
        match self.lacked.get(&(database, key.into())) {
            None => Some(Vec::new()),
            Some(lacked) => (!lacked.is_all).then(|| lacked.encoded.clone()),
        }
    }

    /// A run of this request has ended for want of something of this key.
    pub(in crate::commands) fn note(
        &mut self,
        keys: &mut Locked<'_>,
        key: Box<[u8]>,
        argv: Argv<'_>,
    ) {
        let mut lack = keys.take_wanted(&key).unwrap_or(Lack::All);
        let (here, all) = keys
            .partly(&key)
            .map_or((0, 0), |of| (of.len_here(), of.len()));
        let lacked = self.lacked.entry((keys.database, key)).or_default();
        if let Lack::Cells(cells) = &mut lack
            && let Some((kind, _)) = cells
                .first()
                .filter(|(kind, _)| !matches!(kind, Kind::List | Kind::Stream))
        {
            // Who asks for one name after the other mostly goes through his arguments.
            lacked.by_name += 1;
            if lacked.by_name == 2 && argv.len() < all / 4 {
                let kind = *kind;
                let names = argv.iter().filter(|word| word.len() <= NAME_BYTES);
                cells.extend(names.map(|name| (kind, name.into())));
            }
        }
        lack.encode(&mut lacked.encoded);
        lacked.cells = lacked.cells.saturating_add(lack.cells());
        lacked.spent += here.max(RUN_CELLS);
        lacked.is_all = lacked.spent.max(lacked.cells) >= all;
    }
}
