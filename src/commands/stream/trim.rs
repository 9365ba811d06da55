//! Trims a stream by MAXLEN or MINID, for XADD and XTRIM.
//!
//! The *excess* is the oldest entries, up to the threshold. An exact trim removes all of it. With `~`, `blocks.rs`
//! rounds it down as Redis would.
//!
//! A large stream is only partly in memory, and a [`Read`] fails if it needs another part. So dispatch first calls
//! [`Trim::probe`], which makes the same reads and changes nothing, and loads what is missing.

use super::blocks::{remember_cut, round_to_blocks};
use super::delete::{Groups, References};
use super::runs::drop_runs_before;
use crate::datatypes::stream::Id;
use crate::engine::Change;
use crate::node::Node;
use crate::record::stream::{Entry, Read, Stream};

/// Without LIMIT, an approximate trim removes at most this many entries, so that what it must load does not depend on
/// the settings.
pub(super) const DEFAULT_ENTRIES: usize = 10_000;

/// Which entries stay: the newest so many (MAXLEN), or those from an ID on (MINID).
#[derive(Clone, Copy, Debug)]
pub(super) enum Threshold {
    MaxLength(usize),
    MinId(Id),
}

/// The trimming options of a command.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trim {
    pub(super) threshold: Threshold,
    /// `~`.
    pub(super) is_approximate: bool,
    /// `None`: the default of an approximate trim.
    pub(super) limit: Option<usize>,
    /// KEEPREF, DELREF or ACKED: what happens to entries that are pending in a consumer group.
    pub(super) references: References,
}

/// Why the excess is computed.
#[derive(Clone, Copy)]
enum Pass {
    /// To find what must be loaded, before the command adds this many entries.
    Probe { added: usize },
    /// To remove it. `is_gapless`: this copy has every write that precedes one that it holds.
    Remove { is_gapless: bool },
}

impl Trim {
    /// Tries the reads of a trim after `added` more entries are added, to find out what must be loaded.
    pub(super) fn probe(self, stream: Stream<'_>, added: usize) -> Read<()> {
        let excess = self.find_excess(stream, Pass::Probe { added })?;
        // The ID of a new entry is unknown here.
        let may_reach_new = match self.references {
            _ if added == 0 => false,
            References::Keep => false,
            References::Delete => excess.len() == stream.length()?,
            References::Acknowledged => {
                Groups::of(stream, false)?.delivered_until() > stream.totals()?.last
            }
        };
        if may_reach_new {
            stream.require_all_pending()?;
        } else if self.references == References::Delete {
            require_references(stream, &excess)?;
        }
        self.find_successor(stream, &excess).map(drop)
    }

    /// The entries that an exact trim removes.
    fn find_excess(self, stream: Stream<'_>, pass: Pass) -> Read<Vec<Entry>> {
        let (added, is_gapless) = match pass {
            Pass::Probe { added } => (added, false),
            Pass::Remove { is_gapless } => (0, is_gapless),
        };
        let length = stream.length()? + added;
        let limit = self.limit.unwrap_or(DEFAULT_ENTRIES);
        let (last, count) = match self.threshold {
            Threshold::MaxLength(most) => (Id::MAX, length.saturating_sub(most).min(limit)),
            Threshold::MinId(least) => (least.previous().unwrap_or_default(), limit),
        };
        if self.references != References::Acknowledged {
            return stream.entries((Id::ZERO, last), false, count);
        }
        // ACKED skips the entries that some group still needs. Their number is unknown, so the search doubles its range
        // until it has enough others.
        let groups = Groups::of(stream, is_gapless)?;
        let (last, mut wanted) = (last.min(groups.delivered_until()), count);
        loop {
            let mut entries = stream.entries((Id::ZERO, last), false, wanted)?;
            require_references(stream, &entries)?;
            let is_all = entries.len() < wanted;
            entries.retain(|entry| groups.are_done_with(entry.key));
            if is_all || entries.len() >= count {
                entries.truncate(count);
                return Ok(entries);
            }
            wanted = wanted.saturating_mul(2);
        }
    }

    /// Whether the trim removes only entire blocks. With DELREF or ACKED, Redis removes single entries despite `~`.
    fn is_by_blocks(self) -> bool {
        self.is_approximate && self.references == References::Keep
    }

    /// The entry after the excess. Its size decides whether the last block ends before it.
    fn find_successor(self, stream: Stream<'_>, excess: &[Entry]) -> Read<Option<Entry>> {
        match excess.last().and_then(|last| last.key.id.next()) {
            Some(next) if self.is_by_blocks() => {
                Ok(stream.entries((next, Id::MAX), false, 1)?.pop())
            }
            _ => Ok(None),
        }
    }

    /// Trims the stream, and returns the number of entries removed.
    pub(super) fn apply(self, node: &Node, change: &mut Change<'_, '_>) -> Read<usize> {
        let length = change.stream().length()?;
        let removed = self.remove_entries(node, change)?;
        let may_cut_block = !self.is_by_blocks() && self.references != References::Acknowledged;
        if may_cut_block && removed.len() < length {
            remember_cut(node, &removed);
        }
        Ok(removed.len())
    }

    /// Like [`Self::apply`], for XADD. It also drops the runs that the trim has passed.
    pub(super) fn apply_after_add(self, node: &Node, change: &mut Change<'_, '_>) -> Read<usize> {
        let removed = self.remove_entries(node, change)?;
        if let Some(last) = removed.last() {
            // ACKED can leave earlier entries, which need their runs. All of those are loaded.
            let kept = change.stream().entries((Id::ZERO, last.key.id), false, 1)?;
            drop_runs_before(change, kept.first().unwrap_or(last).key.id)?;
        }
        Ok(removed.len())
    }

    fn remove_entries(self, node: &Node, change: &mut Change<'_, '_>) -> Read<Vec<Entry>> {
        let is_gapless = self.references == References::Acknowledged && change.writer().is_gapless;
        let mut removed = self.find_excess(change.stream(), Pass::Remove { is_gapless })?;
        if self.is_by_blocks() && !removed.is_empty() {
            let successor = self.find_successor(change.stream(), &removed)?;
            round_to_blocks(node, &mut removed, successor, self.limit);
        }
        if removed.is_empty() {
            return Ok(removed);
        }
        change.remove_entries(&removed);
        self.references
            .clear(change, removed.iter().map(|entry| entry.key.id))?;
        Ok(removed)
    }
}

/// Requires the pending entries that may refer to these consecutive entries.
fn require_references(stream: Stream<'_>, entries: &[Entry]) -> Read<()> {
    match entries.first().zip(entries.last()) {
        Some((first, last)) => stream.require_references(first.key.id, last.key.id),
        None => Ok(()),
    }
}
