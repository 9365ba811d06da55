//! Imports an append-only file (AOF): an optional snapshot, followed by commands.
//!
//! The import checks all files before it changes the cluster. It then applies each command exactly once, as `--follow`
//! does. It postpones expiry times, because a later command can extend a TTL that has long since ended.
//!
//! SWAPDB is never sent, because it is not repeatable. The check collects the committed swaps, and the replay writes
//! each key to the database in which it ends up.

mod commands;
mod manifest;
mod neighbours;
mod swaps;

use std::io::{BufRead as _, Read as _};

use anyhow::{Context as _, ensure};

use self::commands::Commands;
pub(super) use self::neighbours::{Slots, bring_back};
use self::swaps::Swaps;
use super::apply::{Applier, Tail};
use super::cluster::{Cluster, Link};
use super::journal::{Journal, Position};
use super::load::Loader;
use super::translate::Translator;
use crate::cli::admin::location::{Input, Location, ReadAhead};
use crate::cli::admin::progress::{Progress, size};
use crate::rdb::check_file;
use crate::rdb::file::{Item, read_file};

/// The auxiliary fields of a snapshot end within this many bytes.
const HEADER_BYTES: u64 = 4_096;

/// Whether an item marks its snapshot as the start of an AOF.
pub(super) fn is_mark(item: &Item<'_>) -> bool {
    matches!(item, Item::Aux(b"aof-base" | b"aof-preamble", b"1"))
}

fn starts_with_command(bytes: &[u8]) -> bool {
    matches!(bytes, [b'*', ..] | [b'#', b'T', b'S', ..])
}

/// One file. It stays open, so a rewrite by a running server cannot remove it.
struct Part {
    location: Location,
    file: Input,
    /// Where the commands start, and where the last complete command or transaction ends.
    start: u64,
    end: u64,
}

impl Part {
    fn open(location: Location) -> anyhow::Result<Self> {
        Ok(Self {
            file: location.open_existing()?,
            location,
            start: 0,
            end: 0,
        })
    }

    /// Reads the whole file, and adds its committed swaps to `swaps`. Returns the number of bytes after its last
    /// complete command or transaction.
    fn check(&mut self, swaps: &mut Swaps) -> anyhow::Result<u64> {
        let length = self.file.length();
        let mut input = self.file.reader(ReadAhead::Far);
        if length > 0 && !starts_with_command(input.fill_buf()?) {
            self.start = check_file(&mut input).map_err(anyhow::Error::from_boxed)?;
        }
        self.end = self.start;
        let (mut commands, mut progress) = (Commands::new(input, self.start), Progress::start());
        let (mut is_in_transaction, mut pending_swaps) = (false, Vec::new());
        while let Some(words) = commands.read()? {
            let is = |name: &[u8]| {
                words
                    .first()
                    .is_some_and(|it| it.eq_ignore_ascii_case(name))
            };
            is_in_transaction = (is_in_transaction || is(b"MULTI")) && !is(b"EXEC");
            pending_swaps.extend(swaps::swapped(&words));
            if !is_in_transaction {
                self.end = commands.offset;
                pending_swaps
                    .drain(..)
                    .for_each(|(a, b)| swaps.exchange(a, b));
            }
            progress.show(|| format!("checking: {} of {}", size(commands.offset), size(length)));
        }
        Ok(length - self.end)
    }
}

/// A checked AOF.
pub(super) struct Aof {
    parts: Vec<Part>,
    swaps: Swaps,
    /// What the files lack, and why.
    gaps: Vec<(String, &'static str)>,
}

impl Aof {
    /// Opens a directory, a manifest or a single AOF. `None`: the path is something else.
    pub(super) fn open(location: &Location) -> anyhow::Result<Option<Self>> {
        let mut gaps = Vec::new();
        let paths = if let Some(paths) = manifest::files_of(location)? {
            paths
        } else if let Some(file) = location.open()?
            && is_single(&file)?
        {
            if manifest::has_name_of_part(location) {
                gaps.push((
                    "the other files of this AOF".to_owned(),
                    "import the directory with its manifest",
                ));
            }
            vec![location.clone()]
        } else {
            return Ok(None);
        };
        let mut parts = paths
            .into_iter()
            .map(Part::open)
            .collect::<anyhow::Result<Vec<_>>>()?;
        let (mut swaps, count) = (Swaps::default(), parts.len());
        for (index, part) in parts.iter_mut().enumerate() {
            let shown = part.location.to_string();
            let extra = part.check(&mut swaps).with_context(|| shown.clone())?;
            ensure!(
                index == 0 || part.start == 0,
                "{shown} is a snapshot, but not the base file"
            );
            if extra > 0 {
                // A crash can truncate only the file that was being written.
                ensure!(
                    index + 1 == count,
                    "{shown} ends early, after offset {}",
                    part.end
                );
                let why = "the file ends inside a command or transaction";
                gaps.push((format!("the last {extra} bytes of {shown}"), why));
            }
        }
        Ok(Some(Self {
            parts,
            swaps: swaps.inverse(),
            gaps,
        }))
    }

    /// Reads the files once more, for the slots of their keys.
    pub(super) fn slots(&self) -> anyhow::Result<Slots> {
        let mut slots = Slots::default();
        for part in &self.parts {
            let mut input = part.file.reader(ReadAhead::Far).take(part.end);
            if part.start > 0 {
                read_file(&mut input, |item| -> anyhow::Result<()> {
                    if let Item::Piece(piece) = item {
                        slots.add_key(piece.key);
                    }
                    Ok(())
                })?;
            }
            let mut commands = Commands::new(input, part.start);
            while let Some(words) = commands.read()? {
                slots.add_command(&words);
            }
        }
        Ok(slots)
    }

    /// Loads the AOF into a cluster that has no key in its `slots`, or without them no key at all. `translator` must
    /// postpone expiry times, and the caller restores them.
    pub(super) fn replay<'a>(
        mut self,
        slots: Option<&Slots>,
        cluster: &'a Cluster<'a>,
        translator: &'a mut Translator,
    ) -> anyhow::Result<()> {
        let mut applier = Applier {
            cluster,
            translator,
            journal: Journal::new(Link::new(cluster, 0)),
            applied: None,
        };
        let mut tail = Tail::at(Position {
            id: "aof".to_owned(),
            offset: 0,
            database: 0,
        });
        let mut progress = Progress::start();
        for part in &self.parts {
            let mut input = part.file.reader(ReadAhead::Far).take(part.end);
            if part.start > 0 {
                let must_flush = false;
                let mut loader = Loader::new(cluster, applier.translator, must_flush);
                read_file(&mut input, |mut item| {
                    if let Item::Piece(piece) = &mut item {
                        piece.database = self.swaps.get(piece.database);
                    }
                    if is_mark(&item) {
                        Ok(())
                    } else {
                        loader.take(item)
                    }
                })?;
                loader.finish()?;
            }
            let (mut commands, mut selected) = (Commands::new(input, part.start), 0);
            while let Some(mut words) = commands.read()? {
                if self.swaps.redirect(&mut words, &mut selected) {
                    tail.position.database = self.swaps.get(selected);
                    apply(&mut applier, &words, slots, &mut tail)?;
                }
                progress
                    .show(|| format!("replaying: {} of {}", size(commands.offset), size(part.end)));
            }
            applier.translator.report.bytes += part.end;
        }
        applier.commit(&mut tail.changes, &tail.position)?;
        applier.journal.verify()?;
        for (what, why) in &self.gaps {
            applier.translator.report.skip(what, why);
        }
        Ok(())
    }
}

fn apply(
    applier: &mut Applier<'_>,
    words: &[Vec<u8>],
    slots: Option<&Slots>,
    tail: &mut Tail,
) -> anyhow::Result<()> {
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    let is = |name: &[u8]| {
        words
            .first()
            .is_some_and(|it| it.eq_ignore_ascii_case(name))
    };
    if let Some(slots) = slots.filter(|_| is(b"FLUSHALL") || is(b"FLUSHDB")) {
        applier.commit(&mut tail.changes, &tail.position)?;
        let only = is(b"FLUSHDB").then_some(tail.position.database);
        return slots.flush(&mut applier.journal.link, only);
    }
    // For an AOF, the position counts commands instead of bytes.
    let is_taken = applier.take(&words, 1, tail)?;
    // The applier declines only SWAPDB, and `redirect` has consumed every valid one.
    ensure!(is_taken, "a SWAPDB is malformed");
    Ok(())
}

/// Whether a file starts with a command, or with the snapshot that precedes the commands before Redis 7.0.
fn is_single(file: &Input) -> anyhow::Result<bool> {
    let mut header = Vec::new();
    file.reader(ReadAhead::Near)
        .take(HEADER_BYTES)
        .read_to_end(&mut header)?;
    let mut has_preamble = false;
    // The header alone is no valid file. The full check reports any damage.
    let _ = read_file(header.as_slice(), |item| -> anyhow::Result<()> {
        has_preamble |= matches!(item, Item::Aux(b"aof-preamble", b"1"));
        Ok(())
    });
    Ok(has_preamble || starts_with_command(&header))
}
