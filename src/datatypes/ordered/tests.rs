//! The ordered set against a sorted vector.

use proptest::prelude::*;

use super::leaf::LEAF_MAX;
use super::{Item, Ordered};
use crate::datatypes::brief::Brief;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Word {
    prefix: u64,
    name: Brief,
    value: u32,
}

impl Item for Word {
    fn prefix(&self) -> u64 {
        self.prefix
    }

    fn name(&self) -> &[u8] {
        &self.name
    }

    fn shared_name(&self) -> Brief {
        self.name.clone()
    }
}

fn word(number: u32, value: u32) -> Word {
    // Few prefixes, so that names decide too.
    Word {
        prefix: u64::from(number / 7),
        name: Brief::from(number.to_be_bytes().as_slice()),
        value,
    }
}

fn check(set: &Ordered<Word>, model: &[Word]) {
    assert_eq!(set.len(), model.len());
    assert!(set.iter().eq(model.iter()));
    assert!(set.iter().rev().eq(model.iter().rev()));
    for (rank, word) in model.iter().enumerate() {
        assert_eq!(set.at(rank), Some(word));
        assert_eq!(set.rank(word.prefix, &word.name), (rank, true));
        assert_eq!(set.get(word.prefix, &word.name), Some(word));
    }
    assert_eq!(set.at(model.len()), None);
    // Prefetching accepts any prefix, and reports only items that exist.
    let prefixes = model.iter().map(|word| word.prefix);
    let there: std::collections::BTreeSet<u64> = prefixes.collect();
    let target = (0..200).chain([u64::MAX]);
    set.prefetch(target, true, |found| assert!(there.contains(&found.prefix)));
    assert_eq!((set.first(), set.last()), (model.first(), model.last()));
}

fn apply(set: &mut Ordered<Word>, model: &mut Vec<Word>, add: bool, number: u32, value: u32) {
    let new = word(number, value);
    let key = |w: &Word| (w.prefix, w.name.clone());
    let place = model.binary_search_by_key(&key(&new), key);
    if add {
        let old = match place {
            Ok(at) => Some(std::mem::replace(&mut model[at], new.clone())),
            Err(at) => {
                model.insert(at, new.clone());
                None
            }
        };
        // `push` and `insert` must give the same result.
        let put = if value % 3 == 1 {
            set.push(new)
        } else {
            set.insert(new)
        };
        assert_eq!(put, old);
    } else {
        let old = place.ok().map(|at| model.remove(at));
        let removed = match place {
            // By its rank, or by its name.
            Ok(at) if value % 2 == 1 => set.remove_at(at),
            _ => set.remove(new.prefix, &new.name),
        };
        assert_eq!(removed, old);
    }
}

proptest! {
    #[test]
    #[ignore = "second tier: slow"]
    fn the_set_behaves_like_a_sorted_vector(steps in prop::collection::vec(
        (prop::bool::weighted(0.6), 0u32..900, any::<u32>()), 0..1500)) {
        let (mut set, mut model) = (Ordered::default(), Vec::new());
        for step in steps {
            let (add, number, value) = step;
apply(&mut set, &mut model, add, number, value);
        }
        check(&set, &model);
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn a_range_is_a_slice(len in 0u32..3000, from in 0usize..3100, count in 0usize..3100,
        ends in prop::collection::vec(any::<bool>(), 0..40)) {
        let mut set = Ordered::default();
        let model: Vec<Word> = (0..len).map(|n| word(n, n)).collect();
        for word in &model {
            set.insert(word.clone());
        }
        let to = (from + count).min(model.len());
        let slice = &model[from.min(to)..to];
        prop_assert!(set.range(from..from + count).eq(slice.iter()));
        let (mut range, mut expected) = (set.range(from..from + count), slice.iter());
        for front in ends {
            let (got, wanted) = if front {
                (range.next(), expected.next())
            } else {
                (range.next_back(), expected.next_back())
            };
            prop_assert_eq!(got, wanted);
        }
        let bound = (from / 7) as u64;
        let before = model.iter().filter(|w| w.prefix < bound).count();
        prop_assert_eq!(set.rank_where(|prefix, _| prefix < bound), before);
    }
}

#[test]
#[ignore = "second tier: slow"]
fn the_set_grows_and_shrinks_from_either_end() {
    for forward in [true, false] {
        let (mut set, mut model) = (Ordered::default(), Vec::new());
        let numbers: Vec<u32> = if forward {
            (0..20_000).collect()
        } else {
            (0..20_000).rev().collect()
        };
        for &number in &numbers {
            apply(&mut set, &mut model, true, number, number);
        }
        check(&set, &model);
        for &number in &numbers[..19_990] {
            apply(&mut set, &mut model, false, number, 0);
        }
        check(&set, &model);
        for &number in &numbers {
            apply(&mut set, &mut model, false, number, 0);
        }
        assert!(set.is_empty());
    }
}

fn leaves<T>(node: &super::node::Node<T>) -> usize {
    match node {
        super::node::Node::Leaf(_) => 1,
        super::node::Node::Inner(inner) => inner.children.iter().map(leaves).sum(),
    }
}

#[test]
fn pushes_in_order_fill_leaves() {
    let mut set = Ordered::default();
    for number in 0..10_000 {
        set.insert(word(number, number));
    }
    // Every leaf but the last is full.
    assert_eq!(leaves(&set.root), 10_000usize.div_ceil(LEAF_MAX));
}

#[test]
fn prefetching_reports_the_items_with_the_given_prefixes() {
    let mut set = Ordered::default();
    let spread = |number: u32| u64::from(number).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    for number in (0..20_000).step_by(2) {
        let prefix = spread(number);
        set.insert(Word {
            prefix,
            ..word(number, number)
        });
    }
    let mut found = Vec::new();
    set.prefetch((0..20_000).map(spread), false, |word| {
        found.push(word.value);
    });
    assert!(found.into_iter().eq((0..20_000).step_by(2)));
}

/// Uniformly distributed prefixes, like hashes, with two names each.
#[test]
fn interpolation_search_finds_hashed_items() {
    let hashed = |number: u32| Word {
        prefix: u64::from(number / 2).wrapping_mul(0x9E37_79B9_7F4A_7C15),
        ..word(number, number)
    };
    let mut set = Ordered::default();
    for number in 0..10_000 {
        assert_eq!(set.insert(hashed(number)), None);
    }
    for word in (0..10_000).step_by(3).map(hashed) {
        assert_eq!(set.remove(word.prefix, &word.name), Some(word.clone()));
        assert_eq!(set.get(word.prefix, &word.name), None);
    }
    let left = (0..10_000).filter(|number| number % 3 != 0);
    let mut model: Vec<Word> = left.map(hashed).collect();
    model.sort_by_key(|word| (word.prefix, word.name.clone()));
    check(&set, &model);
}

#[test]
fn snapshots_are_unaffected_by_later_splits_and_joins() {
    let (mut set, mut model, mut snapshots) = (Ordered::default(), Vec::new(), Vec::new());
    for step in 0..20_000_u32 {
        apply(
            &mut set,
            &mut model,
            step < 10_000,
            step * 7_919 % 10_000,
            step,
        );
        if step.is_multiple_of(3_000) {
            snapshots.push((set.snapshot(), model.clone()));
        } else if step.is_multiple_of(700) {
            drop(set.snapshot());
        }
    }
    check(&set, &model);
    snapshots.iter().for_each(|(set, model)| check(set, model));
}
