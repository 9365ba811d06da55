//! Elements in the leaves of a tree: each reads back as it was written, in little more than its own bytes.

use bytes::Bytes;

use super::*;
use crate::datatypes::stream::Id;
use crate::record::Counts;
use crate::record::stream::{EntryKey, name};
use crate::types::WallMs;

const START: u64 = 1_700_000_000_000 << 16;

const ALL_KINDS: [Kind; 5] = [
    Kind::List,
    Kind::Hash,
    Kind::Set,
    Kind::SortedSet,
    Kind::Stream,
];

/// A number of any magnitude.
fn any_number(rng: &mut Rng) -> u64 {
    (rng.below(u64::MAX) << 11 | rng.below(2_048)) >> rng.below(64)
}

/// Short bytes, or bytes around the length from which an element stays apart.
fn any_bytes(rng: &mut Rng) -> Vec<u8> {
    let length = [rng.below(20), 200 + rng.below(70)][usize::from(rng.below(8) == 0)];
    (0..length).map(|_| rng.below(256) as u8).collect()
}

fn any_name(kind: Kind, rng: &mut Rng) -> Vec<u8> {
    match (kind, rng.below(8)) {
        (Kind::List, 1..) => {
            let digits = (&any_bytes(rng)[..]).into();
            position::finished(digits, (any_number(rng), rng.below(2))).to_vec()
        }
        (Kind::Stream, 1..) => {
            let id = Id::new(any_number(rng), any_number(rng));
            let run = [7, name::RUN_MAX][rng.below(2) as usize];
            name::entry(EntryKey { id, run }).to_vec()
        }
        // Also a name with the tag of an entry and another length.
        (Kind::Stream, _) => [&[rng.below(6) as u8][..], &any_bytes(rng)].concat(),
        _ => any_bytes(rng),
    }
}

fn any_versions(kind: Kind, hlc: u64, rng: &mut Rng) -> Versions {
    let count = 1 + u32::from(rng.below(6) == 0);
    let version = |actor| {
        let hlc = Hlc(hlc + u64::from(actor));
        let value = match kind {
            Kind::Set => Vec::new(),
            Kind::SortedSet => (rng.below(99) as f64 / 8.0 - 6.0).to_le_bytes().to_vec(),
            _ => any_bytes(rng),
        };
        let expiry = match (kind, rng.below(8)) {
            (Kind::Hash, 0) => Some(WallMs(5_000)),
            (Kind::Hash, 1) => memory::order::encode_created(Hlc(START - 9), hlc),
            _ => None,
        };
        let mut counts = Counts::default();
        if count == 1 && expiry.is_none() && kind == Kind::SortedSet && rng.below(3) == 0 {
            let (began, from) = (Hlc(hlc.0 - 1), 0);
            counts.run = Some(crate::record::counter::Run { began, from });
        }
        Version {
            dot: Dot::new(ActorIndex(actor + rng.below(2) as u32), hlc),
            stamp: hlc,
            expiry,
            value: Some(Bytes::from(value)),
            counts,
        }
    };
    (0..count).map(version).collect()
}

#[test]
fn every_element_reads_back_through_splits_and_joins() {
    for kind in ALL_KINDS {
        let (rng, table) = (&mut Rng(0x1EAF + kind as u64), actors());
        let mut collection = Collection::new(History::default(), 1, KEY);
        let (mut model, mut hlc) = (std::collections::BTreeMap::new(), START);
        for _ in 0..1_500 {
            hlc += 2 + (any_number(rng) >> 24);
            let (name, versions) = (any_name(kind, rng), any_versions(kind, hlc, rng));
            collection.set_cell(kind, &name, versions.clone(), &table);
            model.insert((collection.prefix(kind, &name), name), versions);
        }
        for kept_one_in in [1, 9] {
            model.retain(|(_, name), _| {
                rng.below(kept_one_in) == 0 || collection.take(kind, name, |_| {}).is_none()
            });
            assert_eq!(collection.count(kind), model.len());
            let stored = collection.elements(kind, 0..usize::MAX);
            for (stored, ((place, name), versions)) in stored.zip(&model) {
                let whole = Element::from_versions(kind, *place, name, versions.clone(), &table);
                let whole = whole.expect("it has versions");
                assert_eq!((stored.prefix(), &*stored.name()), (*place, &**name));
                assert_eq!(&collection.versions(kind, name), versions);
                assert_eq!(&stored.to_element().versions(), versions);
                assert_eq!(
                    (stored.dot(), &stored.value()),
                    (whole.dot(), whole.value())
                );
                assert_eq!(stored.bytes(), whole.value().bytes());
                assert_eq!(stored.created(), whole.created());
                assert_eq!(stored.deadline(), whole.deadline());
                assert_eq!(stored.is_counted(), whole.is_counted());
                assert_eq!(
                    stored.dots().collect::<BTreeSet<_>>(),
                    whole.dots().collect()
                );
            }
        }
    }
}

/// A collection of elements with ten bytes each, written a millisecond apart.
fn typical(kind: Kind, len: u64) -> Collection {
    let mut collection = Collection::new(History::default(), 1, KEY);
    for number in 0..len {
        let (text, hlc) = (format!("m{number:09}").into_bytes(), START + (number << 16));
        let value = ElementValue::Bytes(text[..].into());
        let (name, value) = match kind {
            Kind::List => {
                let last = collection.end_position(true);
                let last = last.as_ref().map(|(_, position)| &**position);
                (position::after(last, (hlc, 77)).to_vec(), value)
            }
            Kind::Stream => {
                let (id, run) = (Id::new(hlc >> 16, 0), 77);
                (name::entry(EntryKey { id, run }).to_vec(), value)
            }
            Kind::SortedSet => (text, ElementValue::Score(number as f64)),
            _ => (text, ElementValue::none()),
        };
        let mint = mint(collection.clock(), ActorIndex(0), Hlc(hlc), true);
        collection.put(kind, &name, value, mint, Floor::default, |_| {});
    }
    collection
}

#[test]
fn an_element_takes_little_more_than_its_bytes() {
    for (kind, most) in ALL_KINDS.into_iter().zip([24, 31, 31, 55, 24]) {
        let each = typical(kind, 3_000).bytes() / 3_000;
        assert!((14..=most).contains(&each), "{kind:?}: {each}");
    }
}

#[test]
fn a_range_goes_as_its_elements_do_one_by_one() {
    for kind in [Kind::List, Kind::Stream] {
        for ranks in [0..0, 0..1, 3..450, 200..700, 0..700] {
            let mut whole = typical(kind, 700);
            whole.unflushed().take_cells();
            let (mut single, mut names, mut dots) = (whole.clone(), Vec::new(), Vec::new());
            whole.take_range(kind, ranks.clone(), |it| names.push(it), |it| dots.push(it));
            for (name, dot) in names.iter().zip(dots) {
                let old = single.take_at(kind, ranks.start, |it| assert_eq!(it, dot));
                assert_eq!(old.expect("it is there").name(), &**name);
            }
            assert_eq!(
                (names.len(), whole.record()),
                (ranks.len(), single.record())
            );
            assert_eq!(whole.live_dots(), single.live_dots());
            assert_eq!(whole.unflushed().take_cells().cell_count(), ranks.len());
        }
    }
}

/// All elements of a stream's group have one place, and the flush sorts each batch by itself.
#[test]
fn a_flush_of_a_new_collection_takes_a_snapshot_in_batches_of_whole_places() {
    let mut stream = typical(Kind::Stream, 2_500);
    for number in 0..1_500_u64 {
        let mint = mint(stream.clock(), ActorIndex(1), Hlc(START + number), true);
        let name = name::consumer(b"group", &number.to_be_bytes());
        stream.put(
            Kind::Stream,
            &name,
            ElementValue::none(),
            mint,
            Floor::default,
            |_| {},
        );
    }
    let changes = stream.unflushed().take_cells();
    stream.take_range(Kind::Stream, 0..4_000, drop, drop);
    assert_eq!(changes.cell_count(), 4_000);
    let lengths: Vec<usize> = changes.map(|batch| batch.len()).collect();
    assert_eq!(lengths, [1_500, 1_025, 1_025, 450]);
}

#[test]
fn a_record_is_limited_by_its_total_size() {
    for (fields, length, is_packed) in [(10, 100, true), (2, 4_000, true), (2, 5_000, false)] {
        let mut hash = Collection::new(History::default(), 1, KEY);
        hash.begin_packed(Kind::Hash);
        // The second round overwrites each field.
        for number in 0..2 * fields {
            let mint = mint(hash.clock(), ActorIndex(0), Hlc(START + number), true);
            let (name, value) = ([(number % fields) as u8], vec![7; length]);
            let value = ElementValue::Bytes(value[..].into());
            hash.put(Kind::Hash, &name, value, mint, Floor::default, |_| {});
        }
        assert_eq!((hash.is_packed(), hash.pack()), (is_packed, is_packed));
        assert!(!hash.is_small(), "Redis keeps it in a hash table");
    }
}
