//! The record encoding is frozen and canonical, and the decoder never panics.

use bytes::Bytes;
use proptest::prelude::*;

use super::{cell, dot, history, string, version};
use crate::record::codec::*;
use crate::record::counter::{Annotation, Run};
use crate::record::{Counts, Kind, Record, Version};
use crate::types::injected::{Bug, inject_bug};
use crate::types::unhex;
use crate::types::{Hlc, WallMs};

fn encoded(record: &Record) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(record, &mut bytes);
    bytes
}

/// Asserts that the fixture decodes to `record`, and that `record` encodes to the fixture.
fn assert_frozen(hex: &str, record: &Record) {
    let bytes = unhex(hex);
    assert_eq!(encoded(record), bytes, "this record's encoding has changed");
    assert_eq!(decode(&bytes).as_ref(), Ok(record));
}

const HLC: u64 = 1_790_000_000_000 << 16 | 3;

#[test]
fn fixture_a_plain_string_opens() {
    let record = string(history(&[(7, 0, HLC)]), &[version(dot(7, HLC), "hello")]);
    assert_frozen(
        include_str!("../../../tests/fixtures/record_v1_string.hex"),
        &record,
    );
}

#[test]
fn fixture_an_expiring_string_with_a_stamp_opens() {
    let shown = Version {
        stamp: Hlc(HLC - 70_000),
        expiry: Some(WallMs(1_790_000_060_000)),
        ..version(dot(7, HLC), "hello")
    };
    let record = string(history(&[(7, 0, HLC)]), &[shown]);
    assert_frozen(
        include_str!("../../../tests/fixtures/record_v1_expiring.hex"),
        &record,
    );
}

#[test]
fn fixture_a_tombstone_opens() {
    let tombstone = Version {
        value: None,
        ..version(dot(7, HLC), "")
    };
    let record = string(history(&[(7, 0, HLC)]), &[tombstone]);
    assert_frozen(
        include_str!("../../../tests/fixtures/record_v1_tombstone.hex"),
        &record,
    );
}

#[test]
fn fixture_a_string_with_two_siblings_opens() {
    let deleted = Version {
        value: None,
        expiry: Some(WallMs(1_790_000_060_000)),
        stamp: Hlc(HLC - 70_000),
        ..version(dot(1, HLC + 9), "")
    };
    let record = string(
        history(&[(1, 0, HLC - 2), (1, HLC, HLC + 9), (300, 0, HLC)]),
        &[version(dot(300, HLC), "theirs"), deleted],
    );
    assert_frozen(
        include_str!("../../../tests/fixtures/record_v1_siblings.hex"),
        &record,
    );
}

#[test]
fn fixture_a_hash_of_two_fields_opens() {
    let record = Record::from_parts(
        history(&[(0, 5, HLC), (2, 0, HLC + 1)]),
        vec![
            cell(Kind::Hash, "name", &[version(dot(0, HLC), "Ada")]),
            cell(Kind::Hash, "born", &[version(dot(2, HLC + 1), "1815")]),
        ],
    );
    assert_frozen(
        include_str!("../../../tests/fixtures/record_v1_hash.hex"),
        &record,
    );
}

#[test]
fn fixture_a_deleted_collection_is_its_clock() {
    let record = Record::from_parts(history(&[(0, 0, HLC)]), Vec::new());
    assert_frozen(
        include_str!("../../../tests/fixtures/record_v1_clock.hex"),
        &record,
    );
}

/// A run that started at time `began` from the number `from`, and has reached `to`.
fn run(dot: crate::version::Dot, began: u64, from: i64, to: &'static str) -> Version {
    let mut run = version(dot, to);
    run.counts.run = Some(Run {
        began: Hlc(began),
        from: from as u64,
    });
    run
}

#[test]
fn fixture_a_counter_that_incr_began_opens() {
    let record = string(history(&[(7, 0, HLC)]), &[run(dot(7, HLC), 0, 0, "42")]);
    assert_frozen(
        include_str!("../../../tests/fixtures/record_v3_counter.hex"),
        &record,
    );
}

#[test]
fn fixture_a_counter_on_a_value_opens() {
    let value = version(dot(7, HLC - 9), "-10");
    let versions = [value, run(dot(7, HLC), HLC - 8, -10, "-8")];
    assert_frozen(
        include_str!("../../../tests/fixtures/record_v3_set_then_counted.hex"),
        &string(history(&[(7, 0, HLC)]), &versions),
    );
}

#[test]
fn fixture_a_counter_with_a_deadline_opens() {
    let deadline = Version {
        stamp: Hlc(0),
        expiry: Some(WallMs(1_790_000_060_000)),
        ..version(dot(7, HLC), "0")
    };
    let versions = [run(dot(7, HLC - 5), 0, 0, "2"), deadline];
    assert_frozen(
        include_str!("../../../tests/fixtures/record_v3_counted_then_expiring.hex"),
        &string(history(&[(7, 0, HLC)]), &versions),
    );
}

#[test]
fn fixture_a_value_with_a_partly_seen_run_opens() {
    let mut value = version(dot(1, HLC - 2), "7");
    value.counts.annotations = Box::new([Annotation {
        dot: dot(2, HLC - 6),
        began: Hlc(HLC - 8),
        amount: 3,
    }]);
    let versions = [value, run(dot(2, HLC), HLC - 8, 0, "4")];
    let record = string(history(&[(1, 0, HLC - 2), (2, 0, HLC)]), &versions);
    assert_frozen(
        include_str!("../../../tests/fixtures/record_v3_counters_of_two.hex"),
        &record,
    );
    let shown = record.into_read();
    assert_eq!(shown.siblings()[0].value.as_deref(), Some(&b"8"[..]));
}

#[test]
fn fixture_two_runs_with_tags_of_one_intent_open() {
    let versions = [(1, HLC - 2, 0b10), (2, HLC, 0b11)].map(|(actor, hlc, flags)| {
        let mut run = run(dot(actor, hlc), hlc, 0, "5");
        run.counts.annotations = Box::new([Annotation {
            dot: run.dot,
            began: Hlc(flags << 62 | 0x4d),
            amount: 5,
        }]);
        run
    });
    let record = string(history(&[(1, 0, HLC - 2), (2, 0, HLC)]), &versions);
    assert_frozen(
        include_str!("../../../tests/fixtures/record_v3_receipts.hex"),
        &record,
    );
    let shown = |record: Record| record.into_read().siblings()[0].value.clone();
    assert_eq!(shown(record.clone()).as_deref(), Some(&b"5"[..]));
    inject_bug(Some(Bug::ReceiptsAreIgnored));
    assert_eq!(shown(record).as_deref(), Some(&b"10"[..]));
    inject_bug(None);
}

#[test]
fn fixture_runs_with_an_expiry_time_open() {
    let mut versions = [1, 2].map(|actor| Version {
        expiry: Some(WallMs(100)),
        ..run(dot(actor, 9), 5, 0, "1")
    });
    versions[1].reap();
    assert_frozen(
        include_str!("../../../tests/fixtures/record_v3_expiring_runs.hex"),
        &string(history(&[(1, 0, 9), (2, 0, 9)]), &versions),
    );
}

#[test]
fn non_canonical_counters_are_rejected() {
    let bytes = encoded(&string(
        history(&[(7, 0, HLC)]),
        &[run(dot(7, HLC), 0, 0, "42")],
    ));
    for flags in 0..=255 {
        let mut other = bytes.clone();
        other[1] = flags;
        assert_eq!(decode(&other).is_ok(), flags == 1, "{flags:#x}");
    }
    let digits = [&bytes[..14], &b"042"[..]].concat();
    assert_eq!(decode(&digits), Err(CodecError::NotCanonical));
    // A plain record with a counter's format byte, and the reverse.
    let plain = encoded(&string(history(&[(7, 1, 9)]), &[version(dot(7, 9), "v")]));
    assert_eq!((plain[0], plain[1]), (1, 0));
    let with = |first: u8, bytes: &[u8]| decode(&[&[first], &bytes[1..]].concat());
    assert_eq!(with(3, &plain), Err(CodecError::NotCanonical));
    let counted = encoded(&string(
        history(&[(7, 1, HLC)]),
        &[run(dot(7, HLC), 1, 0, "42")],
    ));
    assert_eq!(with(1, &counted), Err(CodecError::NotCanonical));
}

#[test]
fn a_simple_record_is_read_and_written_in_place() {
    for (expiry, stamp, value) in [
        (None, HLC, Some(b"abc".as_slice())),
        (Some(WallMs(9)), HLC, Some(b"".as_slice())),
        (Some(WallMs(9)), HLC - 1, None),
        (None, HLC - 1, Some(b"abc".as_slice())),
    ] {
        let simple = Simple {
            dot: dot(7, HLC),
            stamp: Hlc(stamp),
            expiry,
            value,
            counted: None,
        };
        let mut bytes = Vec::new();
        encode_simple(&simple, &mut bytes);
        assert_eq!(bytes.len(), simple_len(&simple));
        assert_eq!(peek(&bytes), Ok(Peek::Simple(simple)));
        let record = Record::from(simple);
        assert_eq!(as_simple(&record), Some(simple));
        assert_eq!(encoded(&record), bytes);
        let mut slice = vec![0; bytes.len()];
        assert!(write_simple(&simple, &mut slice));
        assert_eq!(slice, bytes);
        assert!(!write_simple(&simple, &mut vec![0; bytes.len() + 1]));
    }
}

#[test]
fn non_canonical_records_are_rejected() {
    let simple = encoded(&string(history(&[(7, 0, 9)]), &[version(dot(7, 9), "v")]));
    let with = |place: usize, byte: u8| {
        let mut bytes = simple.clone();
        bytes[place] = byte;
        decode(&bytes)
    };
    assert_eq!(with(0, 2), Err(CodecError::UnknownFormat(2)));
    assert_eq!(with(1, 0x11), Err(CodecError::Unknown));
    assert_eq!(
        with(1, 0x02),
        Err(CodecError::Unknown),
        "flags without SIMPLE"
    );
    assert_eq!(
        with(1, 0x05),
        Err(CodecError::NotCanonical),
        "a tombstone with a value"
    );
    assert_eq!(with(1, 0x03), Err(CodecError::Truncated), "no expiry");
    assert_eq!(decode(&[]), Err(CodecError::Truncated));
    assert_eq!(decode(&simple[..13]), Err(CodecError::Truncated));

    let canonical = |bytes: &[u8]| decode(bytes).map(drop);
    let bad = Err(CodecError::NotCanonical);
    // A record that has a simple form, in the general one.
    assert_eq!(
        canonical(&[1, 0, 1, 7, 3, 9, 1, 0, 0, 1, 0, 7, 9, 1, b'v']),
        bad
    );
    // The same with history {7: [1, 9]} has only this form; then one byte too many.
    assert_eq!(
        canonical(&[1, 0, 1, 7, 2, 1, 8, 1, 0, 0, 1, 0, 7, 9, 1, b'v']),
        Ok(())
    );
    assert_eq!(
        canonical(&[1, 0, 1, 7, 2, 1, 8, 1, 0, 0, 1, 0, 7, 9, 1, b'v', 0]),
        bad
    );
    assert_eq!(
        canonical(&[1, 0, 1, 7, 2, 0, 9, 0]),
        bad,
        "a start at 0 has a flag of its own"
    );
    assert_eq!(
        canonical(&[1, 0, 1, 7, 0, 0]),
        bad,
        "an actor without an interval"
    );
    assert_eq!(
        canonical(&[1, 0, 0x81, 0, 7, 3, 9, 0]),
        bad,
        "an overlong count"
    );
    assert_eq!(
        canonical(&[1, 0, 2, 7, 3, 9, 7, 3, 9, 0]),
        bad,
        "an actor twice"
    );
    assert_eq!(
        canonical(&[1, 0, 0, 1, 2, 1, b'f', 0]),
        bad,
        "a cell without a version"
    );
    let twice = [
        1, 0, 0, 2, 3, 1, b'm', 1, 0, 7, 9, 0, 3, 1, b'm', 1, 0, 7, 9, 0,
    ];
    assert_eq!(canonical(&twice), bad, "a cell twice");
    assert_eq!(
        canonical(&[1, 0, 0, 1, 3, 1, b'm', 2, 0, 7, 9, 0, 0, 7, 9, 0]),
        bad,
        "a dot twice"
    );
    assert_eq!(
        canonical(&[1, 0, 0, 1, 99, 0, 1, 0, 7, 9, 0]),
        Err(CodecError::Unknown),
        "a kind"
    );
    let claims = [
        1, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1,
    ];
    assert_eq!(
        canonical(&claims),
        Err(CodecError::Truncated),
        "a count of 2^64 - 1"
    );
}

fn any_version() -> impl Strategy<Value = Version> {
    (
        (0..4u32, any::<u64>()),
        proptest::option::of(any::<u64>()),
        proptest::option::of(any::<u64>()),
        proptest::option::of(prop::collection::vec(any::<u8>(), 0..5)),
    )
        .prop_map(|((actor, hlc), stamp, expiry, value)| Version {
            dot: dot(actor, hlc),
            stamp: Hlc(stamp.unwrap_or(hlc)),
            expiry: expiry.map(WallMs),
            value: value.map(Bytes::from),
            counts: Counts::default(),
        })
}

/// Versions that sometimes have counter state: runs, and notes on runs.
fn any_counted() -> impl Strategy<Value = Version> {
    let run = proptest::option::of((any::<u64>(), any::<u64>()));
    let seen = prop::collection::vec((0..4u32, any::<u64>(), any::<u64>()), 0..3);
    (any_version(), run, seen).prop_map(|(mut version, run, seen)| {
        if let Some((began, from)) = run {
            let value = version.value.unwrap_or_default();
            version = super::version(version.dot, "");
            version.value = Some(value);
            let began = Hlc(began);
            version.counts.run = Some(Run { began, from });
        }
        let seen = seen.into_iter().map(|(actor, hlc, amount)| Annotation {
            dot: dot(actor, hlc),
            began: Hlc(hlc / 2),
            amount,
        });
        version.counts.annotations = seen.collect();
        version.counts.annotations.sort_by_key(|seen| seen.dot);
        version
    })
}

fn any_record() -> impl Strategy<Value = Record> {
    let kinds = prop::sample::select(vec![Kind::String, Kind::Hash, Kind::Set, Kind::SortedSet]);
    let element = prop::sample::select(vec!["", "f", "fg"]);
    let version = prop_oneof![3 => any_version(), 1 => any_counted()];
    let versions = prop::collection::vec(version, 1..3);
    let cells = prop::collection::vec((kinds, element, versions), 0..4);
    let spans = prop::collection::vec((0..4u32, any::<u64>(), any::<u64>()), 0..8);
    (spans, cells).prop_map(|(spans, cells)| {
        let spans: Vec<_> = spans
            .into_iter()
            .map(|(actor, a, b)| (actor, a.min(b), a.max(b)))
            .collect();
        let mut cells: Vec<_> = cells
            .into_iter()
            .map(|(kind, element, versions)| cell(kind, element, &versions))
            .collect();
        cells.sort_by(|a, b| (a.kind, &a.element).cmp(&(b.kind, &b.element)));
        cells.dedup_by(|a, b| (a.kind, &a.element) == (b.kind, &b.element));
        Record::from_parts(history(&spans), cells)
    })
}

/// Bytes that resemble a simple counter, with random flags and numbers. Many of the numbers are small.
fn counter_bytes() -> impl Strategy<Value = Vec<u8>> {
    let number = prop_oneof![0..6u64, any::<u64>()];
    let numbers = prop::collection::vec(number, 1..7);
    (any::<u8>(), numbers, "-?[0-9]{1,3}").prop_map(|(flags, numbers, digits)| {
        let mut bytes = vec![3, flags | 1, 7, 0, 0, 0];
        numbers.iter().for_each(|n| bytes.extend(n.to_le_bytes()));
        bytes.extend(digits.as_bytes());
        bytes
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn a_counter_has_one_encoding(bytes in counter_bytes()) {
        if let Ok(record) = decode(&bytes) {
            prop_assert_eq!(encoded(&record), bytes);
        }
    }

    #[test]
    fn any_record_round_trips(record in any_record()) {
        prop_assert_eq!(decode(&encoded(&record)), Ok(record));
    }

    #[test]
    fn plain_is_one_string_of_one_version(record in any_record()) {
        let bytes = encoded(&record);
        let is_one = match record.cells() {
            [cell] => {
                let counts = cell.versions.iter().any(|version| !version.counts.is_none());
                let named = (cell.kind, cell.element.len(), cell.versions.len());
                named == (Kind::String, 0, 1) && !counts
            }
            _ => false,
        };
        let found = plain(&bytes).expect("decodes");
        prop_assert_eq!(found.is_some(), is_one);
        if let Some(found) = found {
            prop_assert_eq!(&found.history, record.history());
            let mut again = Vec::new();
            found.encode(&mut again);
            prop_assert_eq!(again, bytes);
        }
    }

    #[test]
    fn any_accepted_input_is_canonical(
        record in any_record(), place in any::<prop::sample::Index>(), byte in any::<u8>(),
    ) {
        let mut bytes = encoded(&record);
        let place = place.index(bytes.len());
        bytes[place] = byte;
        if let Ok(record) = decode(&bytes) {
            prop_assert_eq!(encoded(&record), bytes);
        }
    }

    #[test]
    fn a_truncated_general_record_is_rejected(record in any_record(), cut in any::<prop::sample::Index>()) {
        let bytes = encoded(&record);
        prop_assume!(as_simple(&record).is_none());
        prop_assert!(decode(&bytes[..cut.index(bytes.len())]).is_err());
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
        let _ = decode(&bytes);
        for frame in [&[1, 0][..], &[3, 0], &[3]] {
            let framed = [frame, &bytes].concat();
            if let Ok(record) = decode(&framed) {
                prop_assert_eq!(encoded(&record), framed);
            }
        }
    }
}

/// Found by the fuzzer: `peek` accepted a counter that `decode` rejects.
#[test]
fn peek_rejects_a_counter_with_invalid_digits() {
    let actor_and_hlc = [0xff, 0xff, 0xff, 0xe0, 1, 0, 0, 0, 0, 0, 0, 0];
    for (digits, opens) in [(b"12".as_slice(), true), (b"1x", false), (b"", false)] {
        let bytes = [&[3, 1], &actor_and_hlc[..], digits].concat();
        assert_eq!(peek(&bytes).is_ok(), opens, "{digits:?}");
        assert_eq!(decode(&bytes).is_ok(), opens, "{digits:?}");
    }
}
