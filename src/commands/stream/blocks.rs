//! Computes where Redis would end the blocks of a stream.
//!
//! Redis stores entries in listpacks, here called *blocks*, and a trim with `~` removes only entire ones. Streams here
//! have no blocks, so this adds up the sizes that the entries would have there. An exact trim can end inside a block.
//! The node remembers that *cut*, because the removed entries still count towards the block's limits.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::trim::DEFAULT_ENTRIES;
use crate::datatypes::encoding::packed_bytes;
use crate::node::Node;
use crate::node::clients::trimmed_blocks::Block;
use crate::record::stream::Entry;

/// Without LIMIT, an approximate trim removes at most this many blocks, as in Redis.
const DEFAULT_BLOCKS: usize = 100;

/// Shortens the `excess` of a trim to entire blocks. `successor` is the entry after it, and `limit` the trim's LIMIT.
pub(super) fn round_to_blocks(
    node: &Node,
    excess: &mut Vec<Entry>,
    successor: Option<Entry>,
    limit: Option<usize>,
) {
    let blocks = BlockLimits::configured(node);
    let limit = limit.unwrap_or(DEFAULT_BLOCKS * blocks.entries);
    let most = excess.len().min(limit);
    excess.extend(successor);
    let cut = excess.first().and_then(|it| node.trimmed_blocks.before(it));
    excess.truncate(blocks.count_in_whole_blocks(cut, excess, most));
}

/// Records how much of their last block the removed entries have filled.
pub(super) fn remember_cut(node: &Node, removed: &[Entry]) {
    let blocks = BlockLimits::configured(node);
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
struct BlockLimits {
    entries: usize,
    bytes: usize,
}

impl BlockLimits {
    fn configured(node: &Node) -> Self {
        let config = node.config.load();
        let limit = |value: usize| if value == 0 { usize::MAX } else { value };
        Self {
            entries: limit(config.client.stream_node_max_entries).min(DEFAULT_ENTRIES),
            bytes: limit(config.client.stream_node_max_bytes as usize),
        }
    }

    /// The greatest number of entries, up to `most`, that make whole blocks. They continue the block `cut`.
    fn count_in_whole_blocks(self, cut: Option<Block>, entries: &[Entry], most: usize) -> usize {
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

    /// Adds an entry to the block, or to a new one if it does not fit. `rdb/stream.rs` describes the listpack whose
    /// size this adds up.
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
