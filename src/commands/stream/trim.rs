//! Trims a stream by MAXLEN or MINID, for XADD and XTRIM.
//!
//! With `~`, Redis removes only entire listpack blocks. Streams here have no blocks, so the trim computes where those
//! of Redis would end.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::delete::{Groups, References};
use crate::datatypes::encoding::packed_bytes;
use crate::datatypes::stream::Id;
use crate::node::clients::trimmed_blocks::Block;
use crate::node::{Change, Node};
use crate::record::stream::{Entry, Read, Run, Stream, name};

/// Without LIMIT, an approximate trim removes at most this many blocks, as in Redis.
const DEFAULT_BLOCKS: usize = 100;

/// It also removes at most this many entries, so that what it must load does not depend on the settings.
const DEFAULT_ENTRIES: usize = 10_000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Threshold {
    MaxLength(usize),
    MinId(Id),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Trim {
    pub(super) threshold: Threshold,
    /// `~`.
    pub(super) is_approximate: bool,
    /// `None`: the default of an approximate trim.
    pub(super) limit: Option<usize>,
    pub(super) references: References,
}

impl Trim {
    /// Tries the reads of a trim after `coming` more entries are added, to find out what must be loaded.
    pub(super) fn probe(self, stream: Stream<'_>, coming: usize) -> Read<()> {
        let excess = self.excess(stream, coming, false)?;
        // The ID of a new entry is unknown here.
        let may_reach_new = match self.references {
            _ if coming == 0 => false,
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
        self.successor(stream, &excess).map(drop)
    }

    /// The entries that an exact trim removes.
    fn excess(self, stream: Stream<'_>, coming: usize, is_gapless: bool) -> Read<Vec<Entry>> {
        let (length, limit) = (
            stream.length()? + coming,
            self.limit.unwrap_or(DEFAULT_ENTRIES),
        );
        let (last, count) = match self.threshold {
            Threshold::MaxLength(most) => (Id::MAX, length.saturating_sub(most).min(limit)),
            Threshold::MinId(least) => (least.previous().unwrap_or_default(), limit),
        };
        if self.references != References::Acknowledged {
            return stream.entries((Id::ZERO, last), false, count);
        }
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
    fn successor(self, stream: Stream<'_>, excess: &[Entry]) -> Read<Option<Entry>> {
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
        let mut doomed = self.excess(change.stream(), 0, is_gapless)?;
        if self.is_by_blocks() && !doomed.is_empty() {
            let blocks = Blocks::configured(node);
            let most = doomed
                .len()
                .min(self.limit.unwrap_or(DEFAULT_BLOCKS * blocks.entries));
            let successor = self.successor(change.stream(), &doomed)?;
            doomed.extend(successor);
            let cut = doomed
                .first()
                .and_then(|first| node.trimmed_blocks.before(first));
            doomed.truncate(blocks.whole(cut, &doomed, most));
        }
        if doomed.is_empty() {
            return Ok(doomed);
        }
        for entry in &doomed {
            change.remove(&name::entry(entry.key));
        }
        self.references
            .clear(change, doomed.iter().map(|entry| entry.key.id))?;
        Ok(doomed)
    }
}

/// Requires the pending entries that may refer to these consecutive entries.
fn require_references(stream: Stream<'_>, entries: &[Entry]) -> Read<()> {
    match entries.first().zip(entries.last()) {
        Some((first, last)) => stream.require_references(first.key.id, last.key.id),
        None => Ok(()),
    }
}

/// Records how much of their last block the removed entries have filled.
fn remember_cut(node: &Node, removed: &[Entry]) {
    let blocks = Blocks::configured(node);
    let earlier = removed
        .first()
        .and_then(|first| node.trimmed_blocks.before(first));
    let cut = removed
        .iter()
        .fold(earlier, |block, entry| Some(blocks.append(block, entry)));
    if let Some((last, cut)) = removed.last().zip(cut) {
        node.trimmed_blocks.insert(last.key, cut);
    }
}

/// The limits of one block.
#[derive(Clone, Copy)]
struct Blocks {
    entries: usize,
    bytes: usize,
}

impl Blocks {
    fn configured(node: &Node) -> Self {
        let config = node.config.load();
        let limit = |value: usize| if value == 0 { usize::MAX } else { value };
        Self {
            entries: limit(config.client.stream_node_max_entries).min(DEFAULT_ENTRIES),
            bytes: limit(config.client.stream_node_max_bytes as usize),
        }
    }

    /// The greatest number of entries, up to `most`, that make whole blocks. They continue the block `cut`.
    fn whole(self, cut: Option<Block>, entries: &[Entry], most: usize) -> usize {
        if entries.len() <= most {
            return entries.len();
        }
        // Most XADDs leave less than a block to trim, and a rough size shows that.
        let rough = entries.iter().chain(entries.first()).map(bytes_at_most);
        if cut.is_none() && entries.len() <= self.entries && rough.sum::<usize>() < self.bytes {
            return 0;
        }
        let (mut block, mut whole) = (cut, 0);
        for (count, entry) in entries.iter().enumerate().take(most + 1) {
            let grown = self.append(block, entry);
            if grown.entries == 1 {
                whole = count;
            }
            block = Some(grown);
        }
        whole
    }

    /// Adds an entry to the block, or to a new one if it does not fit. `rdb/stream.rs` describes the listpack whose size
    /// this adds up.
    fn append(self, block: Option<Block>, entry: &Entry) -> Block {
        /// The listpack's header and end, and the block's two counts and terminator.
        const EMPTY_BYTES: usize = 7 + 3 * 2;
        const FLAGS_BYTES: usize = 2;
        let (mut pairs, mut fields, mut raw_bytes, mut value_bytes) = (0, 0, 0, 0);
        let mut words = entry.words();
        while let Some((field, value)) = words.next().zip(words.next()) {
            pairs += 1;
            fields = xxh3_64_with_seed(field, fields);
            raw_bytes += field.len() + value.len();
            value_bytes += packed_bytes(value);
        }
        let field_bytes =
            || integer_bytes(pairs) + entry.words().step_by(2).map(packed_bytes).sum::<usize>();
        let id = entry.key.id;
        let open =
            block.filter(|it| it.entries < self.entries && it.bytes + raw_bytes < self.bytes);
        let mut block = open.unwrap_or_else(|| Block {
            first: id,
            fields,
            entries: 0,
            bytes: EMPTY_BYTES + field_bytes(),
        });
        block.entries += 1;
        block.bytes += FLAGS_BYTES
            + integer_bytes(id.ms().wrapping_sub(block.first.ms()))
            + integer_bytes(id.sequence().wrapping_sub(block.first.sequence()))
            + value_bytes;
        block.bytes += if fields == block.fields {
            integer_bytes(pairs + 3)
        } else {
            field_bytes() + integer_bytes(2 * pairs + 4)
        };
        block
    }
}

/// An upper bound on the size of an entry in a listpack, and on that of the header of a block that it begins.
fn bytes_at_most(entry: &Entry) -> usize {
    /// Flags, an ID and two counts.
    const FRAMING_BYTES: usize = 2 + 2 * 10 + 2 * 5;
    let words = entry
        .words()
        .map(|word| word.len() + if word.len() < 64 { 2 } else { 10 });
    FRAMING_BYTES + words.sum::<usize>()
}

/// The size of a signed number in a listpack.
fn integer_bytes(number: u64) -> usize {
    match number {
        0..128 => 2,
        _ => packed_bytes(itoa::Buffer::new().format(number as i64).as_bytes()),
    }
}

/// Removes the runs that end before the first entry. An empty stream keeps its last run. This only saves space, so it
/// is left to a later XADD if the first entry is not loaded.
pub(super) fn drop_emptied_runs(change: &mut Change<'_, '_>) -> Read<()> {
    let Ok(first) = change.stream().entries((Id::ZERO, Id::MAX), false, 1) else {
        return Ok(());
    };
    let last = change.stream().totals()?.last;
    drop_runs_before(change, first.first().map_or(last, |entry| entry.key.id))
}

/// Removes the runs that end before an ID up to which the stream was trimmed. The header keeps their counts.
///
/// Only XADD may do this. The new header survives a concurrent DEL, so XTRIM would bring back an empty stream.
fn drop_runs_before(change: &mut Change<'_, '_>, id: Id) -> Read<()> {
    // The marker of XSETID has its greatest ID in `first` (`reused_ids.rs`).
    let runs = change
        .stream()
        .runs()?
        .filter(|(_, run)| run.last.max(run.first) < id);
    let runs: Vec<(u64, Run)> = runs.collect();
    // An entry that is still to arrive needs its run, or no group would look for it.
    if runs.is_empty() || !change.writer().is_gapless {
        return Ok(());
    }
    let mut header = change.stream().header()?;
    for (number, run) in runs {
        header.added = header.added.saturating_add(run.added);
        header.last = header.last.max(run.last).max(run.first);
        change.remove(&name::run(number));
    }
    change.put_encoded(&name::header(), header.encode());
    Ok(())
}
