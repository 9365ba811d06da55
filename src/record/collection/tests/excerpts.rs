//! Excerpts, and ranks in them.

use proptest::prelude::*;

use super::*;
use crate::record::collection::excerpt::decode_changes;
use crate::record::collection::excerpt::{decode_excerpt, take_changes};

fn of_excerpt(bytes: &[u8]) -> Collection {
    let dot = Dot::new(ActorIndex(0), Hlc(1));
    decode_excerpt(bytes, (dot, &actors()), 1, KEY).expect("an excerpt")
}

fn add(collection: &mut Collection, of: (Kind, &[u8]), value: ElementValue, hlc: u64) {
    let mint = mint(collection.clock(), ActorIndex(0), Hlc(hlc), true);
    collection.put(of.0, of.1, value, mint, Floor::default, |_| {});
}

/// A large list or sorted set. In a sorted set, `alike` members share each score.
fn large(kind: Kind, len: usize, alike: usize) -> Collection {
    let mut collection = Collection::new(History::default(), 1, KEY);
    for number in 0..len {
        let hlc = number as u64 + 1;
        if kind == Kind::List {
            let last = collection
                .elements(kind, 0..collection.count(kind))
                .next_back()
                .map(ElementRef::shared_name);
            let position = position::after(last.as_deref(), (hlc, 0));
            add(
                &mut collection,
                (kind, &position),
                ElementValue::none(),
                hlc,
            );
        } else {
            let score = ElementValue::Score((number / alike) as f64);
            add(
                &mut collection,
                (kind, number.to_string().as_bytes()),
                score,
                hlc,
            );
        }
    }
    collection
}

fn names(of: &Collection, kind: Kind, ranks: std::ops::Range<usize>) -> Vec<Brief> {
    let ranks = of.ranks(kind).loaded_ranks(ranks);
    match kind {
        Kind::List => of
            .elements(kind, ranks)
            .map(ElementRef::shared_name)
            .collect(),
        _ => of.scored(ranks).map(|it| it.member().into()).collect(),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Ranks must not depend on earlier loads. Regression test: elements after a landmark were counted as before it.
    #[test]
    #[ignore = "second tier: slow"]
    fn ranks_are_exact_once_the_required_elements_are_loaded(
        kind in prop_oneof![Just(Kind::List), Just(Kind::SortedSet)],
        len in 3_000..4_000_usize,
        alike in prop_oneof![Just(1), Just(7), Just(5_000)],
        asked in prop::collection::vec((0..3_000_usize, 1..40_usize, any::<bool>()), 1..8),
    ) {
        let (whole, mut lacks) = (large(kind, len, alike), Vec::new());
        for (from, count, is_back) in asked {
            // Half of the ranges are close together.
            let from = if is_back { len - count - from / 4 } else { from.min(len - count) };
            let ranks = from..from + count;
            let part = loop {
                let part = of_excerpt(&whole.excerpts().encode(kind, &lacks, StreamExcerpt::Plain));
                match part.load_planner().lacking(Reach::Ranks(kind, ranks.clone())) {
                    None => break part,
                    Some(Lack::All) => return Ok(()),
                    Some(lack) => lacks.push(lack),
                }
            };
            prop_assert_eq!(names(&part, kind, ranks.clone()), names(&whole, kind, ranks.clone()));
            let loaded = part.ranks(kind).loaded_ranks(ranks.clone());
            prop_assert_eq!(part.ranks(kind).overall_ranks(loaded), ranks);
        }
    }
}

#[test]
fn a_scan_step_that_asks_for_all_elements_loads_them_after_a_sample() {
    let kind = Kind::SortedSet;
    let whole = large(kind, 2_000, 1);
    let head = of_excerpt(&whole.excerpts().encode(kind, &[], StreamExcerpt::Plain));
    let sample = head.load_planner().lacking(Reach::First(kind, 1));
    let part = of_excerpt(
        &whole
            .excerpts()
            .encode(kind, sample.as_slice(), StreamExcerpt::Plain),
    );
    assert_eq!(
        part.load_planner().lacking(Reach::From(kind, 0, 1_999)),
        None
    );
    assert_eq!(
        part.load_planner().lacking(Reach::From(kind, 0, 2_000)),
        Some(Lack::All)
    );
}

#[test]
fn version_1_of_excerpts_is_still_read_and_written() {
    let frozen = include_str!("../../../../tests/fixtures/excerpt_v1.hex");
    let frozen: Vec<Vec<u8>> = frozen.lines().map(unhex).collect();
    let ([lacked, excerpt, changes], kind) = (
        frozen.as_slice().as_array().expect("three"),
        Kind::SortedSet,
    );
    let lacks = Lack::decode(lacked).expect("the fixture decodes");
    let mut again = Vec::new();
    lacks.iter().for_each(|lack| lack.encode(&mut again));
    assert_eq!(again, *lacked);
    let mut part = of_excerpt(excerpt);
    assert_eq!(
        (part.len(), names(&part, kind, 700..701)),
        (2_000, vec![b"m"[..].into()])
    );
    assert_eq!(
        part.excerpts().encode(kind, &lacks, StreamExcerpt::Plain),
        *excerpt
    );
    part.take(kind, b"m", |_| {});
    add(&mut part, (kind, b"no"), ElementValue::Score(1.0), 2);
    assert_eq!(take_changes(&mut part).as_ref(), Some(changes));
    let made = vec![
        (&b"m"[..], None),
        (&b"no"[..], Some(ElementValue::Score(1.0))),
    ];
    assert_eq!(decode_changes(changes), Ok((kind, made)));
}

#[test]
fn the_format_of_a_sparse_excerpt_is_frozen() {
    use crate::record::stream::name;
    let frozen = unhex(include_str!("../../../../tests/fixtures/excerpt_sparse_v1.hex").trim());
    let mut stream = Collection::new(History::default(), 1, KEY);
    for (hlc, name) in (1..).zip([
        name::header(),
        name::group(b"g"),
        name::consumer(b"g", b"c"),
    ]) {
        add(
            &mut stream,
            (Kind::Stream, &name),
            ElementValue::none(),
            hlc,
        );
    }
    let form = StreamExcerpt::Sparse { above: 1 };
    assert_eq!(stream.excerpts().encode(Kind::Stream, &[], form), frozen);
    assert_eq!(
        of_excerpt(&frozen).split_stream().unloaded_members(),
        Some(2)
    );
}
