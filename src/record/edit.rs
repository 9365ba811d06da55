//! Edits: what turns one value of a long string into the next. A patch adds the versions (`patch.rs`).
//!
//! An edit first *moves* the ranges that stay but change their place, and then writes its *pieces*. Both work in place.
//! Replacing `9` with `10` in `[9,5]` moves `,5]` by one byte, and writes the piece `10` at offset 1.

use std::cmp::Reverse;

use memchr::memmem;
use smallvec::SmallVec;

use crate::types::{common_prefix, common_suffix};
use crate::version::wire::codec::wire_struct;

/// After a difference, two values count as agreeing again where this many bytes are equal.
const ANCHOR_BYTES: usize = 24;

/// How many removed bytes a search skips, besides twice the bytes that it has taken for new. A wider search would more
/// often meet a repetition of the anchor.
const SEARCHED_BYTES: usize = 256;

/// Of several places with the anchor, the one wins that agrees for longest, up to this many bytes.
const COMPARED_BYTES: usize = 1_024;

/// Only so many places are compared, which bounds the time in a repetitive value.
const PLACES_MAX: usize = 16;

/// Between values of one length, a search for moved bytes starts only at a difference of this length. A sketch has many
/// equal ranges, which would be taken for moved ones.
const UNMOVED_BYTES: usize = 64;

/// The search for differences stops after this many, which bounds its time. The rest becomes one piece.
const DIFFERENCES_MAX: usize = 256;

/// About what the numbers of a piece and a move take.
const DIFFERENCE_BYTES: usize = 8;

/// An offset in a string, and the bytes to write there.
pub type Piece<'a> = (usize, &'a [u8]);

/// A range of the old value, and its offset in the new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    pub from: u64,
    pub to: u64,
    pub length: u64,
}

wire_struct!(Move { from, to, length });

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit<'a> {
    /// The length of the new value. Zeroes fill what nothing else writes beyond the old length.
    pub length: usize,
    /// In the order in which they are made.
    pub moves: Vec<Move>,
    /// A later piece overwrites an earlier one.
    pub pieces: SmallVec<Piece<'a>, 1>,
}

impl<'a> Edit<'a> {
    /// Overwrites parts of a string of this length, and extends it if necessary.
    pub fn overwriting(length: usize, pieces: impl IntoIterator<Item = Piece<'a>>) -> Self {
        let pieces: SmallVec<Piece<'a>, 1> = pieces.into_iter().collect();
        let ends = pieces.iter().map(|(at, bytes)| at + bytes.len());
        Self {
            length: ends.fold(length, usize::max),
            moves: Vec::new(),
            pieces,
        }
    }

    /// The edit from `old` to `new`, if it [is small](Self::is_small). It has a piece even if the values are equal,
    /// because an edit without one only changes the TTL.
    pub fn between(old: &[u8], new: &'a [u8]) -> Option<Self> {
        // In place, the value would keep the memory that it no longer needs.
        if new.len() < old.len() / 2 {
            return None;
        }
        let mut edit = Self::overwriting(new.len(), []);
        let start = common_prefix(old, new);
        let (old_rest, new_rest) = (old.split_at(start).1, new.split_at(start).1);
        let tail = common_suffix(old_rest, new_rest);
        let mut old_rest = old_rest.split_at(old_rest.len() - tail).0;
        let mut new_rest = new_rest.split_at(new_rest.len() - tail).0;
        let offset = |value: &[u8], rest: &[u8]| value.len() - tail - rest.len();
        while edit.pieces.len() < DIFFERENCES_MAX
            && let Some((removed, added)) = next_agreement(old_rest, new_rest)
        {
            let (piece, after) = new_rest.split_at(added);
            edit.pieces.push((offset(new, new_rest), piece));
            (old_rest, new_rest) = (old_rest.split_at(removed).1, after);
            let same = common_prefix(old_rest, new_rest);
            edit.keep(offset(old, old_rest), offset(new, new_rest), same);
            (old_rest, new_rest) = (old_rest.split_at(same).1, new_rest.split_at(same).1);
        }
        edit.pieces.push((offset(new, new_rest), new_rest));
        edit.keep(old.len() - tail, new.len() - tail, tail);
        // No move may overwrite a range that has yet to move. So those to the right go last, from the right.
        let order = |it: &Move| {
            (
                it.to > it.from,
                if it.to > it.from { !it.to } else { it.to },
            )
        };
        edit.moves.sort_unstable_by_key(order);
        edit.is_small().then_some(edit)
    }

    fn keep(&mut self, from: usize, to: usize, length: usize) {
        if from != to && length > 0 {
            let [from, to, length] = [from, to, length].map(|it| it as u64);
            self.moves.push(Move { from, to, length });
        }
    }

    /// Whether it takes less than half of the new value.
    pub fn is_small(&self) -> bool {
        let written = self.pieces.iter().map(|(_, bytes)| bytes.len());
        written.sum::<usize>() + DIFFERENCE_BYTES * self.moves.len() < self.length / 2
    }

    /// Whether all its ranges lie within an old value of this length, and within the new one.
    pub fn fits(&self, old_length: usize) -> bool {
        let is_within = |at: u64, length: u64, end: usize| at.saturating_add(length) <= end as u64;
        let moves_fit = self.moves.iter().all(|it| {
            is_within(it.from, it.length, old_length) && is_within(it.to, it.length, self.length)
        });
        let mut pieces = self.pieces.iter();
        moves_fit && pieces.all(|(at, it)| is_within(*at as u64, it.len() as u64, self.length))
    }

    /// Edits an old value that it [fits](Self::fits). The caller has extended that with zeroes if the new one is
    /// longer, and cuts it afterwards if it is shorter.
    pub fn write(&self, value: &mut [u8]) {
        for Move { from, to, length } in &self.moves {
            value.copy_within(*from as usize..(from + length) as usize, *to as usize);
        }
        for &(at, bytes) in &self.pieces {
            let place = value.get_mut(at..at + bytes.len());
            place.expect("the edit fits").copy_from_slice(bytes);
        }
    }

    /// Edits the value that begins at `start` and ends the buffer. The edit must fit it.
    pub fn apply(&self, buffer: &mut Vec<u8>, start: usize) {
        buffer.resize(buffer.len().max(start + self.length), 0);
        self.write(buffer.split_at_mut(start).1);
        buffer.truncate(start + self.length);
    }
}

/// How many bytes to skip in two values that differ at their starts, so that they agree again.
fn next_agreement(old: &[u8], new: &[u8]) -> Option<(usize, usize)> {
    let mut added = 4;
    loop {
        let anchor = new.get(added..added + ANCHOR_BYTES)?;
        let is_aligned = old.len() == new.len();
        if is_aligned && old.split_at(added).1.starts_with(anchor) {
            return Some((added, added));
        }
        if !is_aligned || added >= UNMOVED_BYTES {
            let near = old.split_at(old.len().min(2 * added + SEARCHED_BYTES)).0;
            let next = new
                .split_at(new.len().min(added + COMPARED_BYTES))
                .0
                .split_at(added)
                .1;
            let agreement = |at: &usize| common_prefix(old.split_at(*at).1, next);
            let places = memmem::find_iter(near, anchor).take(PLACES_MAX);
            if let Some(removed) = places.min_by_key(|at| Reverse(agreement(at))) {
                return Some((removed, added));
            }
        }
        added *= 2;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn edited(edit: &Edit<'_>, old: &[u8]) -> Vec<u8> {
        assert!(edit.fits(old.len()), "{edit:?}");
        let mut value = old.to_vec();
        edit.apply(&mut value, 0);
        value
    }

    fn written_bytes(edit: &Edit<'_>) -> usize {
        edit.pieces.iter().map(|(_, bytes)| bytes.len()).sum()
    }

    fn document(count: usize) -> String {
        let item = |it| format!(r#"{{"id":{it},"description":"the same in each of the items"}},"#);
        (0..count).map(item).collect()
    }

    proptest! {
        /// Two letters make many false anchors.
        #[test]
        fn an_edit_turns_the_old_value_into_the_new(
            old in prop::collection::vec(prop_oneof![9 => Just(0_u8), 1 => Just(1)], 0..2_000),
            changes in prop::collection::vec(
                (any::<prop::sample::Index>(), 0..40_usize, prop::collection::vec(0..3_u8, 0..40)),
                0..6,
            ),
        ) {
            let mut new = old.clone();
            for (at, removed, added) in changes {
                let at = at.index(new.len() + 1);
                new.splice(at..new.len().min(at + removed), added);
            }
            if let Some(edit) = Edit::between(&old, &new) {
                prop_assert!(!edit.pieces.is_empty());
                prop_assert_eq!(&edited(&edit, &old), &new);
            }
        }
    }

    #[test]
    fn distant_changes_of_any_length_stay_small() {
        let old = document(2_000);
        let removed = &old[70_000..90_000];
        for changes in [
            &[][..],
            &[(":9,", ":10,")],
            &[
                (":9,", ":1000000,"),
                (":700,", ":7,"),
                (":1900,", ":[1900],"),
            ],
            &[(":10,", ":1,"), (":1500,", ":\"a longer value\",")],
            &[(":9,", ":10,"), (":1000,", ":999,")],
            &[(":10,", ":11,"), (":1500,", ":1501,")],
            &[(removed, "")],
        ] {
            let change = |text: String, (from, to): &(&str, &str)| text.replacen(from, to, 1);
            let new = changes.iter().fold(old.clone(), change);
            let edit = Edit::between(old.as_bytes(), new.as_bytes()).expect("it is small");
            assert!(written_bytes(&edit) < 200, "{edit:?}");
            assert!(edited(&edit, old.as_bytes()) == new.as_bytes());
        }
    }

    #[test]
    fn neighbouring_changes_of_a_sparse_sketch_move_nothing() {
        let old: Vec<u8> = (0..12_000).map(|it| u8::from(it % 97 == 0)).collect();
        let mut new = old.clone();
        for at in [15, 500, 510, 9_000] {
            new[at] = 3;
        }
        let edit = Edit::between(&old, &new).expect("it is small");
        assert!(
            edit.moves.is_empty() && written_bytes(&edit) < 50,
            "{edit:?}"
        );
        assert!(edited(&edit, &old) == new);
    }

    #[test]
    fn differences_beyond_the_limit_become_one_piece() {
        let old = vec![0; 200_000];
        let mut new = old.clone();
        (0..DIFFERENCES_MAX + 50).for_each(|it| new[it * 100] = 1);
        let edit = Edit::between(&old, &new).expect("it is small");
        assert_eq!(edit.pieces.len(), DIFFERENCES_MAX + 1);
        assert!(edit.moves.is_empty() && edited(&edit, &old) == new);
    }

    #[test]
    fn a_value_that_is_mostly_new_or_gone_has_no_edit() {
        let old = document(100);
        assert_eq!(
            Edit::between(old.as_bytes(), &old.as_bytes()[..2_000]),
            None
        );
        assert_eq!(
            Edit::between(old.as_bytes(), old.to_uppercase().as_bytes()),
            None
        );
    }
}
