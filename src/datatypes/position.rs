//! Positions of list elements: byte strings that sort the same on every replica, with room between any two.
//!
//! ```text
//! | number: 1 to 9 bytes | digits ... | 0 | hlc 8 | actor 8 |
//! ```
//!
//! A push increments or decrements the number, so positions stay short however long the list is in use. An insertion
//! picks digits between those of its neighbours. The element's dot at the end makes the position unique. Among
//! concurrent insertions at one place, the earlier sorts first on every replica.
//!
//! A number's first byte gives its sign and length, so that byte order is numeric order:
//!
//! ```text
//!   -257    -2      -1   0    1       256     257
//!   7e 00   7e ff   7f   80   81 00   81 ff   82 00 00
//! ```

use smallvec::SmallVec;

use super::brief::Brief;

/// A list position. Most fit inline.
pub type Position = SmallVec<u8, 32>;

/// The first byte (*head*) of the number 0. Greater heads encode the length of a positive number, and smaller ones that
/// of a negative number.
const ZERO: u8 = 0x80;

/// The bytes that end every position: a zero separator and the dot.
const SUFFIX_BYTES: usize = 17;

/// The longest number of the fast path. With the suffix, it fills the 22 bytes that a [`Brief`] stores inline.
const INLINE_NUMBER_BYTES_MAX: usize = 5;

/// The longest number that 2^48 pushes can produce: the head and six bytes.
const NUMBER_BYTES_MAX: usize = 7;

/// The position after `last`, or the first position of an empty list.
pub fn after(last: Option<&[u8]>, dot: (u64, u64)) -> Position {
    beside(last, true, dot)
}

/// The position before `first`, or the first position of an empty list.
pub fn before(first: Option<&[u8]>, dot: (u64, u64)) -> Position {
    beside(first, false, dot)
}

/// [`after`] if `up` is set, and otherwise [`before`].
pub fn beside(end: Option<&[u8]>, up: bool, dot: (u64, u64)) -> Position {
    let mut number = Position::new();
    match end {
        None => number.push(ZERO),
        Some(end) => step(end, up, &mut number),
    }
    finished(number, dot)
}

/// The fast path of [`beside`]. `end_prefix` is the first eight bytes of the list's last position if `up` is set, and
/// otherwise of its first. Returns the new position's first eight bytes, and the position. Returns `None` if the
/// number is long or changes its length.
///
/// It computes in words, because reading a word that was just written byte by byte stalls the CPU.
#[inline]
pub fn next_to(end_prefix: u64, up: bool, dot: (u64, u64)) -> Option<(u64, Brief)> {
    let (hlc, actor) = dot;
    let head = (end_prefix >> 56) as u8;
    let length = Some(1 + bytes_after(head)).filter(|length| *length <= INLINE_NUMBER_BYTES_MAX)?;
    // The number fills the top bytes of the word, so this is its lowest bit.
    let one = 1_u64 << (64 - 8 * length);
    let number = end_prefix & !(one - 1);
    let number = if up { number + one } else { number - one };
    if (number >> 56) as u8 != head {
        return None;
    }
    // A zero byte separates the number from the dot.
    let bits_before_dot = 8 * (length + 1);
    let words = [
        number | hlc >> bits_before_dot,
        hlc << (64 - bits_before_dot) | actor >> bits_before_dot,
        actor << (64 - bits_before_dot),
    ];
    Some((words[0], Brief::of_words(words, length + SUFFIX_BYTES)))
}

/// A position between two neighbours, `left` before `right`.
pub fn between(left: &[u8], right: &[u8], dot: (u64, u64)) -> Position {
    let mut middle = Position::new();
    let mut at = 0;
    // Copy the common prefix, padding `left` with zeros.
    loop {
        let low = left.get(at).copied().unwrap_or(0);
        let Some(&high) = right.get(at) else {
            // Valid input never gets here: a position ends in a dot, so it is not another one padded with zeros.
            middle.push(0x80);
            return finished(middle, dot);
        };
        at += 1;
        if high > low.saturating_add(1) {
            middle.push(low + (high - low) / 2);
            return finished(middle, dot);
        }
        middle.push(low);
        if low < high {
            break;
        }
    }
    // The result is now less than `right`. Make it greater than the rest of `left`.
    loop {
        let low = left.get(at).copied().unwrap_or(0);
        at += 1;
        if low < u8::MAX {
            middle.push(low + (u8::MAX - low).div_ceil(2));
            return finished(middle, dot);
        }
        middle.push(low);
    }
}

/// Whether these bytes are a well-formed position: the number is one that fewer than 2^48 pushes can produce, and a
/// zero byte precedes the dot.
pub fn is_one(bytes: &[u8]) -> bool {
    let number_bytes = bytes.first().map_or(0, |head| 1 + bytes_after(*head));
    let separator_at = bytes.len().checked_sub(SUFFIX_BYTES).filter(|at| *at > 0);
    (1..=NUMBER_BYTES_MAX).contains(&number_bytes)
        && separator_at.and_then(|at| bytes.get(at)) == Some(&0)
}

/// Ends a position with its dot.
#[inline]
pub fn finished(mut digits: Position, dot: (u64, u64)) -> Position {
    let (hlc, actor) = dot;
    let mut end = [0; SUFFIX_BYTES];
    let [_, dot @ ..] = &mut end;
    let dot_of = (u128::from(hlc) << 64) | u128::from(actor);
    dot.copy_from_slice(&dot_of.to_be_bytes());
    digits.extend(&end);
    digits
}

/// How many bytes follow a head.
fn bytes_after(head: u8) -> usize {
    usize::from(head.checked_sub(ZERO).unwrap_or_else(|| ZERO - 1 - head))
}

/// Writes the number of `position`, plus or minus one.
fn step(position: &[u8], up: bool, number: &mut Position) {
    let head = position.first().copied().unwrap_or(ZERO);
    // A position from a peer may be too short for its number. It then counts as zero.
    number.extend(position.get(..=bytes_after(head)).unwrap_or(&[ZERO]));
    let (wraps_at, wraps_to) = if up { (u8::MAX, 0) } else { (0, u8::MAX) };
    for byte in number.iter_mut().skip(1).rev() {
        if *byte != wraps_at {
            *byte = if up { *byte + 1 } else { *byte - 1 };
            return;
        }
        *byte = wraps_to;
    }
    // Every byte wrapped around, so move to the next head, which has a different length.
    let head = if up {
        head.saturating_add(1)
    } else {
        head.saturating_sub(1)
    };
    number.clear();
    number.push(head);
    number.resize(1 + bytes_after(head), wraps_to);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn pushes_stay_short_and_in_order() {
        let (mut first, mut last) = (after(None, (1, 7)), after(None, (1, 7)));
        for hlc in 2..200_000 {
            let next = after(Some(&last), (hlc, 7));
            assert!(next > last && next.len() <= 21, "{next:?}");
            last = next;
            let next = before(Some(&first), (hlc, 7));
            assert!(next < first && next.len() <= 21, "{next:?}");
            first = next;
        }
    }

    #[test]
    fn the_fast_path_gives_the_same_positions() {
        let first = |position: &[u8]| u64::from_be_bytes(*position.first_chunk().unwrap());
        for up in [false, true] {
            let (mut end, mut short) = (after(None, (1, 7)), 0);
            for step in 0..70_000_u64 {
                let dot = (
                    !step.rotate_left(29),
                    step.wrapping_mul(0x9E37_79B9_7F4A_7C15),
                );
                let next = beside(Some(&end), up, dot);
                if let Some((prefix, position)) = next_to(first(&end), up, dot) {
                    assert_eq!((prefix, &*position), (first(&next), &*next));
                    short += 1;
                }
                end = next;
            }
            assert!(short > 69_990, "{short}");
        }
    }

    #[test]
    fn there_is_always_room_between() {
        let (one, two) = (after(None, (1, 7)), after(None, (1, 8)));
        let middle = between(&one, &two, (2, 7));
        assert!(one < middle && middle < two);
    }

    proptest! {
        /// Grows lists by pushes and insertions at random places, some of them concurrent.
        #[test]
        #[ignore = "second tier: slow"]
        fn insertions_stay_in_their_places(steps in prop::collection::vec(
            (any::<prop::sample::Index>(), 1usize..4), 1..300)) {
            let mut list: Vec<Position> = Vec::new();
            let mut hlc = 1;
            for (index, twins) in steps {
                let at = index.index(list.len() + 1);
                let left = at.checked_sub(1).and_then(|i| list.get(i)).cloned();
                let right = list.get(at).cloned();
                let mut new: Vec<Position> = Vec::new();
                for actor in 0..twins {
                    let dot = (hlc, actor as u64 + 1);
                    hlc += (actor % 2) as u64 * 255;
                    new.push(match (&left, &right) {
                        (Some(left), Some(right)) => between(left, right, dot),
                        (Some(left), None) => after(Some(left), dot),
                        (None, right) => before(right.as_deref(), dot),
                    });
                }
                hlc += 1;
                new.sort();
                for (offset, position) in new.into_iter().enumerate() {
                    list.insert(at + offset, position);
                }
                prop_assert!(list.windows(2).all(|pair| pair[0] < pair[1]));
            }
        }
    }
}
