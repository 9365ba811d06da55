//! The ordered set against a sorted vector.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::leaf::LEAF_BYTES;
use super::node::Node;
use super::{Keys, Name, Ordered, Packing};
use crate::datatypes::brief::Brief;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Word {
    prefix: u64,
    number: u32,
    value: Vec<u8>,
}

/// Packs a word's number as its difference from this one, so bytes that move to another leaf unchanged read wrong.
#[derive(Clone, Debug, Default)]
struct From(u32);

type Seen<'a> = (u64, u32, &'a [u8]);

impl Packing for From {
    type Owned = Word;
    type Item<'a> = Seen<'a>;

    fn rebased(&self, first: &Word) -> Self {
        Self(first.number)
    }

    fn pack(&self, word: &Word, out: &mut Vec<u8>) {
        out.extend(word.prefix.to_le_bytes());
        out.extend(word.number.wrapping_sub(self.0).to_le_bytes());
        out.extend(&word.value);
    }

    fn unpack<'a>(&'a self, packed: &'a [u8]) -> Seen<'a> {
        let (prefix, rest) = packed.split_first_chunk().unwrap();
        let (number, value) = rest.split_first_chunk().unwrap();
        let number = u32::from_le_bytes(*number).wrapping_add(self.0);
        (u64::from_le_bytes(*prefix), number, value)
    }

    fn lend(word: &Word) -> Seen<'_> {
        (word.prefix, word.number, &word.value)
    }

    fn own((prefix, number, value): Seen<'_>) -> Word {
        let value = value.to_vec();
        Word {
            prefix,
            number,
            value,
        }
    }

    fn apart_bytes(word: &Word) -> usize {
        word.value.len()
    }

    fn prefix(item: Seen<'_>) -> u64 {
        item.0
    }

    fn name(item: Self::Item<'_>) -> Name<'_> {
        Name::Built((&item.1.to_be_bytes()).into())
    }

    fn shared_name(item: Seen<'_>) -> Brief {
        item.1.to_be_bytes()[..].into()
    }
}

/// Few prefixes, so that names decide too. The lengths include the longest that is packed, and the next.
fn word(number: u32, value: u32) -> Word {
    let length = [0, 4, 4, 4, 90, 243, 244, 600][value as usize % 8];
    Word {
        prefix: u64::from(number / 7),
        number,
        value: vec![value as u8; length],
    }
}

#[derive(Clone, Default)]
struct Both {
    set: Ordered<From>,
    model: Vec<Word>,
}

impl Both {
    fn place(&self, word: &Word) -> Result<usize, usize> {
        let key = |it: &Word| (it.prefix, it.number);
        self.model.binary_search_by_key(&key(word), key)
    }

    fn insert(&mut self, new: Word) {
        match self.place(&new) {
            Ok(at) => self.model[at] = new.clone(),
            Err(at) => {
                self.model.insert(at, new.clone());
                let is_last = at + 1 == self.model.len();
                if (at == 0 || is_last) && new.number.is_multiple_of(2) {
                    return self.set.push_beyond(new, is_last);
                }
            }
        }
        self.set.insert(new);
    }

    fn remove(&mut self, old: &Word, is_by_rank: bool) {
        let place = self.place(old);
        if let Ok(at) = place {
            self.model.remove(at);
        }
        match place {
            Ok(at) if is_by_rank => self.set.take_out(&self.set.find_rank(at).unwrap().0),
            _ => self.set.remove(old.prefix, &old.number.to_be_bytes()),
        }
    }

    fn remove_range(&mut self, from: usize, count: usize) {
        self.set.remove_range(from..from + count);
        let len = self.model.len();
        self.model.drain(from.min(len)..(from + count).min(len));
    }

    fn check(&self) {
        let (set, model) = (&self.set, self.model.iter().map(From::lend));
        assert_eq!(set.len(), model.len());
        assert!(set.iter().eq(model.clone()));
        assert!(set.iter().rev().eq(model.clone().rev()));
        for (rank, word) in model.clone().enumerate() {
            let key = (word.0, &word.1.to_be_bytes()[..]);
            assert_eq!(set.at(rank), Some(word));
            assert_eq!(set.rank_where(|prefix, name| (prefix, name) < key), rank);
            assert_eq!(set.rank(key.0, key.1), rank);
            assert_eq!(set.rank(key.0, &[key.1, b"+"].concat()), rank + 1);
            assert_eq!(set.get(key.0, key.1), Some(word));
        }
        assert_eq!(set.at(model.len()), None);
        // Prefetching accepts any prefix, and reports only items that exist.
        let there: BTreeSet<u64> = model.clone().map(|word| word.0).collect();
        let target = (0..200).chain([u64::MAX]);
        set.prefetch(target, true, |found| assert!(there.contains(&found.0)));
        let size = |(.., value): Seen<'_>| match value.len() {
            long @ 244.. => long + 1,
            short => (short + 13) * 9 / 8,
        };
        assert_eq!(set.bytes(), model.map(size).sum::<usize>());
        assert!(weights(&set.root).iter().all(|it| *it <= LEAF_BYTES));
    }
}

fn weights<P: Packing>(node: &Node<P>) -> Vec<usize> {
    match node {
        Node::Leaf(leaf) => vec![leaf.weight()],
        Node::Inner(inner) => inner.children.iter().flat_map(weights).collect(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn the_set_behaves_like_a_sorted_vector(
        steps in prop::collection::vec((0..100, 0u32..900, any::<u32>()), 0..1500),
    ) {
        let mut both = Both::default();
        for (action, number, value) in steps {
            match action {
                0 => both.remove_range(number as usize / 4, value as usize % 60),
                1..30 => both.remove(&word(number, 0), value % 2 == 1),
                _ => both.insert(word(number, value)),
            }
        }
        both.check();
    }

    #[test]
    fn a_range_is_a_slice(len in 0u32..3000, from in 0usize..3100, count in 0usize..3100,
        ends in prop::collection::vec(any::<bool>(), 0..80)) {
        let mut both = Both::default();
        (0..len).for_each(|number| both.insert(word(number, number)));
        let to = (from + count).min(both.model.len());
        let mut expected = both.model[from.min(to)..to].iter().map(From::lend);
        let mut range = both.set.range(from..from + count);
        prop_assert!(range.clone().eq(expected.clone()));
        for is_front in ends {
            if is_front {
                prop_assert_eq!(range.next(), expected.next());
            } else {
                prop_assert_eq!(range.next_back(), expected.next_back());
            }
        }
    }
}

#[test]
#[ignore = "second tier: slow"]
fn the_set_grows_and_shrinks_from_either_end() {
    for numbers in [Vec::from_iter(0..40_000), Vec::from_iter((0..40_000).rev())] {
        let mut both = Both::default();
        numbers.iter().for_each(|it| both.insert(word(*it, *it)));
        both.check();
        let mut trimmed = both.clone();
        trimmed.remove_range(5, 39_990);
        trimmed.check();
        for number in &numbers[..39_990] {
            both.remove(&word(*number, 0), false);
        }
        both.check();
        both.remove_range(0, 11);
        both.check();
        assert!(both.set.is_empty());
    }
}

#[test]
fn pushes_at_either_end_fill_leaves() {
    let mut both = Both::default();
    for number in 0..3_200 {
        both.insert(word(10_000 + number, 1));
        both.insert(word(9_999 - number, 1));
    }
    let weights = weights(&both.set.root);
    let inner = &weights[1..weights.len() - 1];
    assert!(inner.len() > 40 && inner.iter().all(|it| *it == LEAF_BYTES));
}

/// Each of these items follows the last of a full leaf. None may get a leaf of its own.
#[test]
fn insertions_behind_a_full_leaf_do_not_begin_leaves() {
    let mut both = Both::default();
    for number in (0..128).chain((1_000..3_000).rev()) {
        both.insert(word(number, 1));
    }
    assert!(weights(&both.set.root).len() <= 2 * 2_128 / 128 + 2);
}

#[test]
fn removals_join_small_leaves() {
    let mut both = Both::default();
    (0..6_400).for_each(|number| both.insert(word(number, 1)));
    for number in (0..6_400).filter(|it| it % 32 != 0) {
        both.remove(&word(number, 0), false);
    }
    both.check();
    assert!(weights(&both.set.root).len() <= 8);
}

/// Uniformly distributed prefixes, like hashes, with two names each.
fn hashed(number: u32) -> Word {
    Word {
        prefix: u64::from(number / 2).wrapping_mul(0x9E37_79B9_7F4A_7C15),
        ..word(number, number)
    }
}

#[test]
fn prefetching_reports_the_items_with_the_given_prefixes() {
    let mut set = Ordered::<From>::default();
    (0..20_000).step_by(4).for_each(|it| set.insert(hashed(it)));
    let mut found = Vec::new();
    let prefixes = (0..20_000).step_by(2).map(|it| hashed(it).prefix);
    set.prefetch(prefixes, false, |word| found.push(word.1));
    assert!(found.into_iter().eq((0..20_000).step_by(4)));
}

#[test]
fn interpolation_search_finds_hashed_items() {
    let mut both = Both::default();
    (0..5_000).for_each(|number| both.insert(hashed(number)));
    for word in (0..5_000).step_by(3).map(hashed) {
        both.remove(&word, false);
        assert_eq!(both.set.get(word.prefix, &word.number.to_be_bytes()), None);
    }
    both.check();
}

#[test]
fn snapshots_are_unaffected_by_later_splits_and_joins() {
    let (mut both, mut snapshots) = (Both::default(), Vec::new());
    for step in 0..10_000_u32 {
        let word = word(step * 7_919 % 5_000, step);
        if step < 5_000 {
            both.insert(word);
        } else {
            both.remove(&word, step % 2 == 1);
        }
        if step.is_multiple_of(3_000) {
            let (set, model) = (both.set.snapshot(), both.model.clone());
            snapshots.push(Both { set, model });
        } else if step.is_multiple_of(700) {
            drop(both.set.snapshot());
        }
    }
    both.check();
    snapshots.iter().for_each(Both::check);
}

#[test]
fn an_index_shares_only_long_names() {
    let mut index = Ordered::<Keys>::default();
    for (length, is_shared) in [(240, false), (241, true)] {
        let name = Brief::from(&vec![7; length][..]);
        index.insert((1, name.clone()));
        let stored = index.get(1, &name).unwrap().shared_name();
        assert_eq!(
            (stored.as_ptr() == name.as_ptr(), &stored),
            (is_shared, &name)
        );
    }
}
