//! A leaf of an ordered set: neighbouring items, packed into one byte string that is limited by its total size.
//!
//! ```text
//! lengths:  12   0   9
//! bytes:    | first item | third item |
//! apart:    [ second item ]
//! ```
//!
//! An item of over 255 bytes stays *apart*, and has the length 0. So no change of a leaf copies a long value, and
//! snapshots and indexes can share it. An item's offset is the sum of the lengths before it, so a change adjusts no
//! table.

use std::cell::RefCell;
use std::cmp::Ordering;

use super::Packing;
use crate::types::threshold::Threshold;
use crate::types::{fetch, fetch_all};

/// The size at which a leaf splits. An insertion moves half a leaf, which is seldom in the CPU cache. With less, the
/// node and its separator would add over a twentieth to the items.
pub(super) const LEAF_BYTES: usize = 2_048;

/// Beyond this size, a leaf that begins at an edge gets all its room at once, which adds at most an eighth to the set.
/// Growing in steps would allocate and copy six times as much.
const ROOMY_SET_BYTES: usize = 8 * LEAF_BYTES;

/// The length that marks an item as kept apart.
const APART: u8 = 0;

/// What such an item counts towards [`LEAF_BYTES`].
const APART_WEIGHT: usize = 64;

/// The denominator of a *share*, which is a position in a leaf as a fraction of its size.
pub(super) const WHOLE: usize = 1 << 16;

thread_local! {
    /// An item is encoded here first, because its length decides where it goes.
    static PACKED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// A position in a leaf: how many items, bytes and items apart precede it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Slot {
    pub(super) index: usize,
    offset: usize,
    apart: usize,
}

impl Slot {
    fn weight(self) -> usize {
        self.offset + self.apart * APART_WEIGHT
    }
}

/// Sorted items. The methods that change it also update `total`, the [size](super::Ordered::bytes) of its set.
#[derive(Clone, Debug)]
pub(super) struct Leaf<P: Packing> {
    packing: P,
    lengths: Vec<u8>,
    bytes: Vec<u8>,
    apart: Vec<P::Owned>,
}

impl<P: Packing> Leaf<P> {
    pub(super) fn new(packing: P) -> Self {
        Self {
            packing,
            lengths: Vec::new(),
            bytes: Vec::new(),
            apart: Vec::new(),
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.lengths.len()
    }

    /// The slot behind the last item.
    #[inline]
    pub(super) fn end(&self) -> Slot {
        Slot {
            index: self.lengths.len(),
            offset: self.bytes.len(),
            apart: self.apart.len(),
        }
    }

    /// What it counts towards [`LEAF_BYTES`].
    #[inline]
    pub(super) fn weight(&self) -> usize {
        self.end().weight()
    }

    /// The slot with this index, counted from the nearer end.
    #[inline]
    pub(super) fn slot(&self, index: usize) -> Slot {
        let is_late = 2 * index > self.len();
        self.moved(if is_late { self.end() } else { Slot::default() }, index)
    }

    /// The slot with this index, counted from `from`.
    #[inline]
    fn moved(&self, from: Slot, index: usize) -> Slot {
        let between = self
            .lengths
            .get(from.index.min(index)..from.index.max(index));
        let between = between.expect("both slots are in the leaf");
        let bytes = sum(between);
        let apart = if self.apart.is_empty() {
            0
        } else {
            between.iter().map(|it| usize::from(*it == APART)).sum()
        };
        let (offset, apart) = if index < from.index {
            (from.offset - bytes, from.apart - apart)
        } else {
            (from.offset + bytes, from.apart + apart)
        };
        Slot {
            index,
            offset,
            apart,
        }
    }

    /// The slot behind the item at `slot`.
    #[inline]
    pub(super) fn after(&self, slot: Slot) -> Option<Slot> {
        let length = *self.lengths.get(slot.index)?;
        Some(Slot {
            index: slot.index + 1,
            offset: slot.offset + usize::from(length),
            apart: slot.apart + usize::from(length == APART),
        })
    }

    /// The slot of the item before `slot`.
    #[inline]
    pub(super) fn before(&self, slot: Slot) -> Option<Slot> {
        let index = slot.index.checked_sub(1)?;
        let length = *self.lengths.get(index)?;
        Some(Slot {
            index,
            offset: slot.offset - usize::from(length),
            apart: slot.apart - usize::from(length == APART),
        })
    }

    /// The item at `slot`. `None` at the end.
    #[inline]
    pub(super) fn get(&self, slot: Slot) -> Option<P::Item<'_>> {
        Some(match *self.lengths.get(slot.index)? {
            APART => P::lend(self.apart.get(slot.apart)?),
            length => {
                let packed = slot.offset..slot.offset + usize::from(length);
                self.packing.unpack(self.bytes.get(packed)?)
            }
        })
    }

    /// The items between two slots.
    #[inline]
    pub(super) fn items(&self, from: Slot, to: Slot) -> Option<Items<'_, P>> {
        Some(Items {
            packing: &self.packing,
            lengths: self.lengths.get(from.index..to.index)?,
            bytes: self.bytes.get(from.offset..to.offset)?,
            apart: self.apart.get(from.apart..to.apart)?,
        })
    }

    /// Like `binary_search_by`, for a target whose `share` can be predicted. The search walks from there, which reads
    /// few cache lines and mispredicts one branch.
    #[inline]
    pub(super) fn search<'a>(
        &'a self,
        share: usize,
        order: impl Fn(P::Item<'a>) -> Ordering,
    ) -> Result<Slot, Slot> {
        /// With uniform prefixes, about one search in a hundred is further off.
        const STEPS_MAX: usize = 12;
        let mut slot = self.slot(share * self.len() / WHOLE);
        let order_at = |slot| self.get(slot).map_or(Ordering::Greater, &order);
        match order_at(slot) {
            Ordering::Equal => return Ok(slot),
            Ordering::Less => {
                for _ in 0..STEPS_MAX {
                    slot = self.after(slot).expect("an item is there");
                    match order_at(slot) {
                        Ordering::Less => {}
                        Ordering::Equal => return Ok(slot),
                        Ordering::Greater => return Err(slot),
                    }
                }
            }
            Ordering::Greater => {
                for _ in 0..STEPS_MAX {
                    let before = self.before(slot).ok_or(slot)?;
                    match order_at(before) {
                        Ordering::Less => return Err(slot),
                        Ordering::Equal => return Ok(before),
                        Ordering::Greater => slot = before,
                    }
                }
            }
        }
        self.bisect(order)
    }

    /// Like `binary_search_by`.
    #[inline(never)]
    pub(super) fn bisect<'a>(
        &'a self,
        order: impl Fn(P::Item<'a>) -> Ordering,
    ) -> Result<Slot, Slot> {
        let (mut low, mut high) = (Slot::default(), self.len());
        while low.index < high {
            let slot = self.moved(low, low.index.midpoint(high));
            match self.get(slot).map_or(Ordering::Greater, &order) {
                Ordering::Less => low = self.after(slot).expect("an item is there"),
                Ordering::Equal => return Ok(slot),
                Ordering::Greater => high = slot.index,
            }
        }
        Err(low)
    }

    /// Prefetches what a search from `share` reads first. Its two reads then wait for memory together.
    #[inline]
    pub(super) fn fetch_near(&self, share: usize) {
        const NEAR_BYTES: usize = 64;
        let at = share * self.bytes.len() / WHOLE;
        let near = at.saturating_sub(NEAR_BYTES)..self.bytes.len().min(at + NEAR_BYTES);
        fetch_all(self.bytes.get(near).unwrap_or_default());
        self.lengths.first().inspect(|it| fetch(*it));
    }

    /// Prefetches what an insertion or a removal at `slot` moves.
    #[inline]
    pub(super) fn fetch_behind(&self, slot: Slot) {
        fetch_all(self.bytes.split_at(slot.offset).1);
    }

    /// Replaces the item at an `Ok` slot, or inserts one at an `Err`. If the leaf splits, returns its right half.
    ///
    /// `is_edge`: the item precedes or follows all others of the set. It then begins a leaf instead of halving a full
    /// one, so pushes and sorted loads produce full leaves.
    #[inline]
    pub(super) fn put(
        &mut self,
        at: Result<Slot, Slot>,
        is_edge: bool,
        item: P::Owned,
        total: &mut usize,
    ) -> Option<Self> {
        let is_over = |weight| Threshold::LeafBytes.is_exceeded(weight, LEAF_BYTES);
        if self.len() == 0 {
            self.packing = self.packing.rebased(&item);
        }
        PACKED.with_borrow_mut(|packed| {
            let (Ok(slot) | Err(slot)) = at;
            let weight = self.pack(&item, packed);
            if at.is_ok() {
                let old = self.after(slot).map(|end| slot.offset..end.offset);
                let old = old.and_then(|old| self.bytes.get_mut(old));
                if let Some(old) = old.filter(|old| !old.is_empty() && old.len() == packed.len()) {
                    old.copy_from_slice(packed);
                    return None;
                }
                self.remove(slot, 1, total);
            } else if is_edge && self.len() > 0 && is_over(self.weight() + weight) {
                let mut begun = Self::new(self.packing.rebased(&item));
                if *total > ROOMY_SET_BYTES {
                    begun.lengths.reserve_exact(size_class(self.lengths.len()));
                    begun.bytes.reserve_exact(size_class(self.bytes.len()));
                }
                begun.pack(&item, packed);
                begun.insert(Slot::default(), item, packed, total);
                if slot.index == 0 {
                    std::mem::swap(self, &mut begun);
                }
                return Some(begun);
            }
            self.insert(slot, item, packed, total);
            (self.len() > 1 && is_over(self.weight())).then(|| self.split())
        })
    }

    /// Leaves `packed` empty if the item must stay apart. Returns its weight.
    #[inline]
    fn pack(&self, item: &P::Owned, packed: &mut Vec<u8>) -> usize {
        packed.clear();
        self.packing.pack(item, packed);
        if (1..=usize::from(u8::MAX)).contains(&packed.len()) {
            return packed.len();
        }
        packed.clear();
        APART_WEIGHT
    }

    #[inline]
    fn insert(&mut self, slot: Slot, item: P::Owned, packed: &[u8], total: &mut usize) {
        insert_bytes(&mut self.lengths, slot.index, &[packed.len() as u8]);
        *total += packed_bytes(packed.len() as u8);
        if packed.is_empty() {
            *total += P::apart_bytes(&item);
            if self.apart.len() == self.apart.capacity() {
                self.apart.reserve_exact(self.apart.len() / 4 + 1);
            }
            self.apart.insert(slot.apart, item);
        } else {
            insert_bytes(&mut self.bytes, slot.offset, packed);
        }
    }

    /// Removes `count` items from `from` on.
    #[inline]
    pub(super) fn remove(&mut self, from: Slot, count: usize, total: &mut usize) {
        let to = self.moved(from, from.index + count);
        let lengths = self.lengths.drain(from.index..to.index);
        *total -= lengths.map(packed_bytes).sum::<usize>();
        let apart = self.apart.drain(from.apart..to.apart);
        *total -= apart.map(|it| P::apart_bytes(&it)).sum::<usize>();
        self.bytes.drain(from.offset..to.offset);
        if 3 * self.bytes.len() < 2 * self.bytes.capacity()
            || 2 * self.apart.len() < self.apart.capacity()
        {
            self.shrink();
        }
    }

    fn shrink(&mut self) {
        self.lengths.shrink_to(size_class(self.lengths.len()));
        self.bytes.shrink_to(size_class(self.bytes.len()));
        self.apart.shrink_to_fit();
    }

    /// Moves the second half by weight into a new leaf.
    #[cold]
    fn split(&mut self) -> Self {
        let mut slots = std::iter::successors(self.after(Slot::default()), |it| self.after(*it));
        let is_middle = |it: &Slot| 2 * it.weight() >= self.weight() || it.index + 1 == self.len();
        let middle = slots.find(is_middle).expect("it has two items");
        let right = Self {
            packing: self.packing.clone(),
            lengths: self.lengths.split_off(middle.index),
            bytes: self.bytes.split_off(middle.offset),
            apart: self.apart.split_off(middle.apart),
        };
        self.shrink();
        right
    }

    /// Takes the items of the right neighbour. Those of the smaller leaf are encoded again, because the packings can
    /// differ.
    #[cold]
    pub(super) fn join(&mut self, mut other: Self, total: &mut usize) {
        let is_left_smaller = self.len() < other.len();
        if is_left_smaller {
            std::mem::swap(self, &mut other);
        }
        let first = if is_left_smaller { 0 } else { self.len() };
        let items = other.items(Slot::default(), other.end());
        PACKED.with_borrow_mut(|packed| {
            for (index, item) in (first..).zip(items.into_iter().flatten()) {
                let item = P::own(item);
                self.pack(&item, packed);
                self.insert(self.slot(index), item, packed, total);
            }
        });
        other.remove(Slot::default(), other.len(), total);
    }
}

/// Consecutive items of a leaf.
#[derive(Clone, Debug)]
pub(super) struct Items<'a, P: Packing> {
    packing: &'a P,
    lengths: &'a [u8],
    bytes: &'a [u8],
    apart: &'a [P::Owned],
}

impl<'a, P: Packing> Iterator for Items<'a, P> {
    type Item = P::Item<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        Some(match *self.lengths.split_off_first()? {
            APART => P::lend(self.apart.split_off_first()?),
            length => (self.packing).unpack(self.bytes.split_off(..usize::from(length))?),
        })
    }
}

impl<P: Packing> DoubleEndedIterator for Items<'_, P> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        Some(match *self.lengths.split_off_last()? {
            APART => P::lend(self.apart.split_off_last()?),
            length => {
                let start = self.bytes.len() - usize::from(length);
                self.packing.unpack(self.bytes.split_off(start..)?)
            }
        })
    }
}

/// The memory of a packed item, with its length and its share of the node and of the unused capacity.
#[inline]
fn packed_bytes(length: u8) -> usize {
    (usize::from(length) + 1) * 9 / 8
}

/// Adds eight lengths at a time. The compiler's loop takes longer to set up than a leaf has lengths.
#[inline]
fn sum(lengths: &[u8]) -> usize {
    const EVEN: u64 = 0x00FF_00FF_00FF_00FF;
    let (words, rest) = lengths.as_chunks();
    let last = match lengths.last_chunk() {
        Some(last) => u64::from_le_bytes(*last).unbounded_shr(64 - 8 * rest.len() as u32),
        None => rest.iter().fold(0, |word, it| word << 8 | u64::from(*it)),
    };
    let in_pairs = |word: u64| (word & EVEN) + (word >> 8 & EVEN);
    let words = words.iter().map(|word| in_pairs(u64::from_le_bytes(*word)));
    // A leaf has less than 64 kB, so no lane overflows. The product adds the four lanes in the highest.
    let lanes = words.fold(in_pairs(last), |all, word| all + word);
    (lanes.wrapping_mul(0x0001_0001_0001_0001) >> 48) as usize
}

/// The size of the allocation that jemalloc makes for this many bytes. Growing to exactly that leaves no other slack.
#[inline]
fn size_class(bytes: usize) -> usize {
    bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(32))
}

#[inline]
fn insert_bytes(bytes: &mut Vec<u8>, at: usize, new: &[u8]) {
    let len = bytes.len();
    if len + new.len() > bytes.capacity() {
        bytes.reserve_exact(size_class(len + new.len()) - len);
    }
    bytes.extend_from_slice(new);
    if at < len {
        bytes.copy_within(at..len, at + new.len());
        let (place, _) = bytes.split_at_mut(at).1.split_at_mut(new.len());
        place.copy_from_slice(new);
    }
}
