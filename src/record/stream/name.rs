//! The names of a stream's elements. Numbers are big-endian, so the order of names is the order of the collection.
//!
//! ```text
//! header:   | 0 |
//! run:      | 1 | run 5 |
//! group:    | 2 | group |
//! consumer: | 3 | length 4 | group | consumer |
//! pending:  | 4 | length 4 | group | ID 16 | run 5 |
//! entry:    | 5 | ID 16 | run 5 |
//! ```

use smallvec::SmallVec;

use crate::datatypes::stream::Id;

pub type Name = SmallVec<u8, 64>;

pub(super) const HEADER: u8 = 0;
pub(super) const RUN: u8 = 1;
pub(super) const GROUP: u8 = 2;
pub(super) const CONSUMER: u8 = 3;
pub(super) const PENDING: u8 = 4;
pub(super) const ENTRY: u8 = 5;

/// The places of all groups, of all consumers and of all pending entries.
pub const GROUP_PLACE: u64 = place_of_tag(GROUP);
pub const CONSUMER_PLACE: u64 = place_of_tag(CONSUMER);
pub const PENDING_PLACE: u64 = place_of_tag(PENDING);

/// A place between all other elements and the entries.
pub(super) const BEFORE_ENTRIES: u64 = place_of_tag(u8::MAX) + 1;

/// With five bytes, the name of an entry needs no allocation.
const RUN_BYTES: usize = 5;

/// The greatest number of a run.
pub const RUN_MAX: u64 = (1 << (8 * RUN_BYTES)) - 1;

pub(super) const KEY_BYTES: usize = 16 + RUN_BYTES;

/// Names an entry. Its ID alone does not, because both sides of a network partition may choose the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryKey {
    pub id: Id,
    pub run: u64,
}

impl EntryKey {
    /// The smallest key with this ID.
    pub fn first(id: Id) -> Self {
        Self { id, run: 0 }
    }

    /// The greatest key with this ID.
    pub(super) fn last(id: Id) -> Self {
        Self { id, run: RUN_MAX }
    }

    /// The key at the end of the name of an entry or of a pending entry.
    pub(super) fn of(name: &[u8]) -> Self {
        let key = name.last_chunk::<KEY_BYTES>().unwrap_or(&[0; KEY_BYTES]);
        Self {
            id: Id(key.first_chunk().map_or(0, |id| u128::from_be_bytes(*id))),
            run: run_of(key),
        }
    }

    fn append_to(self, mut name: Name) -> Name {
        name.extend(&self.id.0.to_be_bytes());
        with_run(name, self.run)
    }
}

fn with_run(mut name: Name, run: u64) -> Name {
    name.extend(run.to_be_bytes().split_at(8 - RUN_BYTES).1);
    name
}

/// The run at the end of a name.
pub(super) fn run_of(name: &[u8]) -> u64 {
    let bytes = name.last_chunk::<RUN_BYTES>().into_iter().flatten();
    bytes.fold(0, |run, byte| run << 8 | u64::from(*byte))
}

pub fn header() -> Name {
    Name::from(&[HEADER])
}

pub fn run(run: u64) -> Name {
    with_run(Name::from(&[RUN]), run)
}

pub fn group(group: &[u8]) -> Name {
    let mut name = Name::from(&[GROUP]);
    name.extend(group);
    name
}

/// The beginning of the names of a group's consumers, or of its pending entries.
pub(super) fn within(tag: u8, group: &[u8]) -> Name {
    let mut name = Name::from(&[tag]);
    name.extend(&(group.len() as u32).to_be_bytes());
    name.extend(group);
    name
}

/// The group in a name that begins as [`within`] does, with this tag.
pub(super) fn group_of(tag: u8, name: &[u8]) -> Option<&[u8]> {
    let (length, rest) = name.strip_prefix(&[tag])?.split_first_chunk()?;
    rest.get(..u32::from_be_bytes(*length) as usize)
}

pub fn consumer(group: &[u8], consumer: &[u8]) -> Name {
    let mut name = within(CONSUMER, group);
    name.extend(consumer);
    name
}

pub fn pending(group: &[u8], key: EntryKey) -> Name {
    key.append_to(within(PENDING, group))
}

pub fn entry(key: EntryKey) -> Name {
    key.append_to(Name::from(&[ENTRY]))
}

/// Splits the name of an entry into the first number of its ID, the second without leading zero bytes, and its run.
#[inline]
pub(in crate::record) fn split_entry(name: &[u8]) -> Option<(u64, &[u8], u64)> {
    let key: &[u8; KEY_BYTES] = name.strip_prefix(&[ENTRY])?.try_into().ok()?;
    let (ms, rest) = key.split_first_chunk()?;
    let sequence: &[u8; 8] = rest.first_chunk()?;
    let zeros = u64::from_be_bytes(*sequence).leading_zeros() as usize / 8;
    Some((u64::from_be_bytes(*ms), sequence.get(zeros..)?, run_of(key)))
}

/// The inverse of [`split_entry`].
#[inline]
pub(in crate::record) fn join_entry(ms: u64, sequence: &[u8], run: u64) -> [u8; 1 + KEY_BYTES] {
    let mut name = [ENTRY; 1 + KEY_BYTES];
    // The run goes first, because the ID overwrites its unused high bytes.
    name[1 + KEY_BYTES - 8..].copy_from_slice(&run.to_be_bytes());
    name[1..=16].copy_from_slice(&id_of_split(ms, sequence).0.to_be_bytes());
    name
}

/// The place of an entry, from the result of [`split_entry`].
#[inline]
pub(in crate::record) fn place_of_split(ms: u64, sequence: &[u8]) -> u64 {
    place_of_entry(id_of_split(ms, sequence))
}

#[inline]
fn id_of_split(ms: u64, sequence: &[u8]) -> Id {
    Id::new(
        ms,
        sequence.iter().fold(0, |all, it| all << 8 | u64::from(*it)),
    )
}

/// Whether the element is a run or a group, whose value implies that certain other elements exist. A write gives it a
/// later dot than those elements, so a replica that has it without them sees a gap in its causal history.
pub fn is_summary(name: &[u8]) -> bool {
    matches!(name.first(), Some(&(RUN | GROUP)))
}

/// The place (64-bit sort key) of an element. A greater name never has a smaller place.
pub fn place(name: &[u8]) -> u64 {
    match name {
        [ENTRY, id @ ..] => {
            let id = id.first_chunk().map_or(0, |id| u128::from_be_bytes(*id));
            place_of_entry(Id(id))
        }
        [tag, ..] => place_of_tag(*tag),
        [] => 0,
    }
}

/// All elements with one tag share a place, and so are loaded together. The header is loaded with the runs.
pub(super) const fn place_of_tag(tag: u8) -> u64 {
    match tag {
        HEADER | RUN => 0,
        _ => (tag as u64) << 32,
    }
}

/// The leading bits of an ID whose two numbers are written without leading zeros. Timestamps, and also IDs such as
/// `0-7` or `7-0`, thus spread over many places, and can be loaded in parts.
pub(super) fn place_of_entry(id: Id) -> u64 {
    /// Encodes the count of significant bits, then the bits after the first. Returns them left-aligned, with their
    /// width.
    fn code(number: u64) -> (u128, u32) {
        let significant = number.bit_width();
        let rest = significant.saturating_sub(1);
        let bits = u128::from(number) & ((1 << rest) - 1);
        (
            u128::from(significant) << 121 | bits << (121 - rest),
            7 + rest,
        )
    }
    let ((ms, width), (sequence, _)) = (code(id.ms()), code(id.sequence()));
    1 << 63 | ((ms | sequence >> width) >> 65) as u64
}
