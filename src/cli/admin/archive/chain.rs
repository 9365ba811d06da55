//! Reads an incremental backup and its bases as one backup. All have the same key order, so reading needs no index.

use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::bail;

use super::file::Reader;
use super::{Archive, Source};
use crate::node::backup::{Collector, Frame, Piece, Position, SavedKey};
use crate::types::WallMs;

/// A verified backup and its bases, newest first. Each backup is an increment on the next one.
pub(in crate::cli::admin) struct Chain {
    pub(in crate::cli::admin) newest: Archive,
    pub(in crate::cli::admin) bases: Vec<Archive>,
}

impl Chain {
    /// Opens a backup and its bases. Looks for each base in `given`, then next to its increment, and then at the path
    /// that the increment has recorded.
    pub(in crate::cli::admin) fn open(path: &Path, given: &[PathBuf]) -> anyhow::Result<Self> {
        let newest = Archive::open(path)?;
        let mut given = given
            .iter()
            .map(|it| Archive::open(it))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let mut bases: Vec<Archive> = Vec::new();
        loop {
            let last = bases.last().unwrap_or(&newest);
            let Some((id, original)) = &last.found.base else {
                break;
            };
            let is_base = |it: &Archive| {
                it.found.id == *id && bases.iter().all(|known| known.found.id != *id)
            };
            let mut base = given
                .iter()
                .position(is_base)
                .map(|at| given.swap_remove(at));
            let beside = last
                .path
                .with_file_name(original.file_name().unwrap_or_default());
            let mut failures = Vec::new();
            for place in [&beside, original] {
                if base.is_none() && (place.is_dir() || place.is_file()) {
                    match Archive::open(place) {
                        Ok(found) => base = Some(found).filter(is_base),
                        Err(error) => failures.push(format!("; {error:#}")),
                    }
                }
            }
            let Some(base) = base else {
                if let Some(wrong) = given.first() {
                    bail!(
                        "{} is not the base of {}; that is the backup which was in {}{}",
                        wrong.path.display(),
                        last.path.display(),
                        original.display(),
                        failures.concat()
                    );
                }
                bail!(
                    "{} is incremental, and its base is no longer in {}; put the base beside it, or restore with \
                     --base PATH{}",
                    last.path.display(),
                    original.display(),
                    failures.concat()
                );
            };
            bases.push(base);
        }
        Ok(Self { newest, bases })
    }

    pub(in crate::cli::admin) fn all(&self) -> impl Iterator<Item = &Archive> {
        std::iter::once(&self.newest).chain(&self.bases)
    }

    /// For an incremental backup: its full backup's instant, and its own.
    pub(in crate::cli::admin) fn period(&self) -> Option<Range<WallMs>> {
        Some(self.bases.last()?.found.instant?..self.newest.found.instant?)
    }

    /// The keys in order, each from the newest backup that has it.
    pub(in crate::cli::admin) fn keys(&self) -> anyhow::Result<Keys<'_>> {
        let mut layers = Vec::new();
        for archive in self.all() {
            let (Source::File(file), Some(_)) = (&archive.source, archive.found.instant) else {
                bail!(
                    "{} is not of one instant, so it cannot be a base; take a full backup",
                    archive.path.display()
                );
            };
            layers.push(Layer {
                reader: Reader::new(file)?,
                pieces: Vec::new().into_iter(),
                is_increment: archive.found.base.is_some(),
            });
        }
        Ok(Keys(layers))
    }

    /// Visits every record. A backup that is not a point-in-time snapshot may have several records of one key.
    pub(in crate::cli::admin) fn for_each_key(
        &self,
        mut visit: impl FnMut(SavedKey) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if !self.bases.is_empty() {
            let mut keys = self.keys()?;
            while let Some(key) = keys.next_if(|_| true)? {
                visit(key)?;
            }
            return Ok(());
        }
        let mut collector = Collector::default();
        self.newest.source.for_each(|frame| match frame {
            Frame::Pieces { pieces } => pieces
                .into_iter()
                .filter_map(|it| collector.add(it))
                .try_for_each(&mut visit),
            Frame::About { .. } => Ok(()),
        })
    }
}

/// The read position in one backup of the chain.
struct Layer<'a> {
    reader: Reader<'a>,
    pieces: std::vec::IntoIter<Piece>,
    is_increment: bool,
}

impl Layer<'_> {
    fn peek(&mut self) -> anyhow::Result<Option<&Position>> {
        while self.pieces.as_slice().is_empty()
            && let Some(frame) = self.reader.frame()?
        {
            if let Frame::Pieces { pieces } = frame {
                self.pieces = pieces.into_iter();
            }
        }
        Ok(self.pieces.as_slice().first().map(|piece| &piece.position))
    }
}

/// Merges the sorted keys of several backups, which are ordered newest first.
pub(in crate::cli::admin) struct Keys<'a>(Vec<Layer<'a>>);

impl Keys<'_> {
    pub(in crate::cli::admin) fn next_if(
        &mut self,
        is_wanted: impl Fn(&Position) -> bool,
    ) -> anyhow::Result<Option<SavedKey>> {
        let mut first: Option<&Position> = None;
        for layer in &mut self.0 {
            first = first.into_iter().chain(layer.peek()?).min();
        }
        let Some(first) = first.filter(|it| is_wanted(it)).cloned() else {
            return Ok(None);
        };
        let (mut collector, mut key) = (Collector::default(), None);
        for layer in &mut self.0 {
            while layer.peek()? == Some(&first) {
                let piece = layer.pieces.next();
                key = key.or_else(|| {
                    Some(SavedKey {
                        is_changed: layer.is_increment,
                        ..collector.add(piece?)?
                    })
                });
            }
        }
        Ok(key)
    }
}
