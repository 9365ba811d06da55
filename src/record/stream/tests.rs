//! The order of names, sets of spans, joins, and the frozen format.

use std::collections::BTreeSet;

use super::spans::{Span, Spans};
use super::*;
use crate::datatypes::stream::Id;
use crate::env::rng::Sampler;
use crate::record::collection::{Brief, STEP_BITS};

#[test]
fn places_follow_the_order_of_names() {
    let numbers = (0..64).flat_map(|bit| [(1 << bit) - 1, 1 << bit, (1 << bit) + 1]);
    let numbers: Vec<u64> = numbers.chain([u64::MAX]).collect();
    let ids = numbers
        .iter()
        .flat_map(|ms| numbers.iter().map(|sequence| Id::new(*ms, *sequence)));
    let mut names: Vec<_> = ids.map(|id| name::entry(EntryKey::first(id))).collect();
    let pending = name::pending(b"g", EntryKey::first(Id::MAX));
    names.extend([
        name::header(),
        name::run(1),
        name::group(b"g"),
        name::consumer(b"g", b"c"),
        pending,
    ]);
    names.sort();
    assert!(names.iter().map(|name| name::place(name)).is_sorted());
}

/// The entries of one step are loaded together, so the usual ways of numbering must not put a whole stream into one.
#[test]
fn usual_ids_spread_over_steps() {
    let step = |ms, sequence| name::place_of_entry(Id::new(ms, sequence)) >> STEP_BITS;
    assert!(step(1_800_000_000_000, 9) < step(1_800_000_000_001, 0));
    assert!(step(0, 1_000_000) < step(0, 1_000_001));
    assert!(step(1_000_000, 0) < step(1_000_001, 0));
}

fn span(rng: &mut Sampler) -> Span {
    let first = rng.below(30) as u128;
    Span {
        run: rng.below(2) as u64,
        first: Id(first),
        last: Id(first + rng.below(6) as u128),
    }
}

fn points(spans: &[Span]) -> BTreeSet<(u64, u128)> {
    let all = spans
        .iter()
        .flat_map(|span| (span.first.0..=span.last.0).map(|id| (span.run, id)));
    all.collect()
}

#[test]
fn spans_are_sets() {
    let (mut rng, mut spans, mut model) = (Sampler::seeded(1), Spans::default(), BTreeSet::new());
    for _ in 0..1_000 {
        let one = span(&mut rng);
        assert_eq!(
            points(spans.missing(one).as_slice()),
            &points(&[one]) - &model
        );
        if rng.below(2) == 0 {
            spans.insert(one);
            model = &model | &points(&[one]);
        } else {
            spans.remove(one);
            model = &model - &points(&[one]);
        }
        assert_eq!(points(spans.as_slice()), model);
        assert!(
            spans
                .as_slice()
                .is_sorted_by(|a, b| (a.run, a.last.0 + 1) < (b.run, b.first.0))
        );
    }
}

/// Each node orders versions by its own numbers for their writers.
#[test]
fn groups_join_to_the_same_in_any_order() {
    let mut rng = Sampler::seeded(2);
    for _ in 0..500 {
        let [a, b, c] = [(); 3].map(|()| {
            let mut group = Group::new(Id(10 * rng.below(3) as u128), Some(rng.below(2) as u64));
            group.resets = rng.below(5) as u64 / 4;
            group.delivered.insert(span(&mut rng));
            group.acknowledged.insert(span(&mut rng));
            group.encode()
        });
        let joined = |all: [&Brief; 3]| join(&name::group(b"g"), all.into_iter().map(|one| &**one));
        assert_eq!(joined([&a, &b, &c]), joined([&c, &a, &b]));
        assert_eq!(joined([&a, &b, &c]), joined([&b, &c, &a]));
    }
}

#[test]
fn the_format_is_frozen() {
    let (first, id) = (Id::new(1_700_000_000_000, 1), Id::new(1_700_000_000_300, 2));
    let (key, run) = (
        EntryKey {
            id,
            run: 0x01_0203_0405,
        },
        0x01_0203_0405,
    );
    let header = Header {
        last: id,
        max_deleted: first,
        added: 7,
    };
    let state = Run {
        owner: 99,
        first,
        last: id,
        added: 2,
    };
    let mut group = Group::new(first, Some(5)).moved(first, Some(6));
    group.delivered.insert(Span {
        run,
        first,
        last: id,
    });
    group.acknowledged.insert(Span {
        run,
        first,
        last: first,
    });
    let consumer = Consumer {
        seen_ms: 1_000,
        active_ms: 900,
    };
    let pending = Pending {
        delivered_ms: 900,
        deliveries: 3,
        previous: first,
        consumer: b"ann"[..].into(),
    };
    let elements = [
        (name::header(), header.encode()),
        (name::run(run), state.encode()),
        (name::group(b"g"), group.encode()),
        (name::consumer(b"g", b"ann"), consumer.encode()),
        (name::pending(b"g", key), pending.encode()),
        (
            name::entry(key),
            Entry::encode(id, first, [&b"f"[..], b""].into_iter()),
        ),
    ];
    let hex = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect::<Vec<_>>()
            .concat()
    };
    let lines = elements
        .iter()
        .map(|(name, value)| format!("{:016x} {} {}\n", name::place(name), hex(name), hex(value)));
    assert_eq!(
        lines.collect::<Vec<_>>().concat(),
        include_str!("../../../tests/fixtures/stream_v1.hex")
    );
    let values = elements.map(|(_, value)| value);
    assert_eq!(Header::decode(&values[0]), header);
    assert_eq!(Run::decode(&values[1]), state);
    assert_eq!(Group::decode(&values[2]), group);
    assert_eq!(Consumer::decode(&values[3]), consumer);
    assert_eq!(Pending::decode(&values[4]), pending);
    let [.., value] = values;
    let entry = Entry { key, value };
    assert_eq!(
        (entry.previous(), entry.words().collect()),
        (first, vec![&b"f"[..], b""])
    );
}
