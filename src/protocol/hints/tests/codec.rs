//! Tests of the log format of hints.
//!
//! They check that the format is frozen and canonical, and that no input causes a panic.

use proptest::prelude::*;

use super::*;
use crate::types::unhex;
use crate::version::wire::codec::DecodeError;

fn encoded(entry: &Entry) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_entry(entry, &mut bytes);
    bytes
}

fn assert_frozen(hex: &str, entry: &Entry) {
    let bytes = unhex(hex);
    assert_eq!(encoded(entry), bytes, "this entry's encoding has changed");
    assert_eq!(decode_entry(&bytes).as_ref(), Ok(entry));
}

fn kept() -> Entry {
    let hint = Hint {
        owner: NodeId(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff),
        partition: PartitionId(258),
        database: Database(3),
        token: Token(0x0123_4567_89ab_cdef),
        key: Bytes::from_static(b"cart:17"),
        record: record(1_790_000_000_000 << 16 | 3, "hello"),
        is_delta: false,
        layout: 300,
        taken: Hlc(1_790_000_000_500 << 16),
    };
    Entry::Kept { version: 129, hint }
}

/// A kept entry that holds the delta of a set.
fn kept_delta() -> Entry {
    let Entry::Kept { version, hint } = kept() else {
        unreachable!("it is kept");
    };
    let record = unhex("010001000306010301780100000600").into();
    let hint = Hint {
        record,
        is_delta: true,
        ..hint
    };
    Entry::Kept { version, hint }
}

/// An added entry with the same delta.
fn added() -> Entry {
    let Entry::Kept { version, hint } = kept_delta() else {
        unreachable!("it is kept");
    };
    Entry::Added { version, hint }
}

fn removed() -> Entry {
    Entry::Removed(Removed {
        owner: NodeId(7),
        partition: PartitionId(4095),
        database: Database(15),
        token: Token(u64::MAX),
        key: Bytes::new(),
        version: u64::MAX,
    })
}

#[test]
fn fixture_a_kept_hint_opens() {
    assert_frozen(
        include_str!("../../../../tests/fixtures/hint_v1_kept.hex"),
        &kept(),
    );
}

#[test]
fn fixture_a_kept_delta_opens() {
    assert_frozen(
        include_str!("../../../../tests/fixtures/hint_v1_delta.hex"),
        &kept_delta(),
    );
}

#[test]
fn fixture_an_addition_opens() {
    assert_frozen(
        include_str!("../../../../tests/fixtures/hint_v1_added.hex"),
        &added(),
    );
}

#[test]
fn fixture_a_removed_hint_opens() {
    assert_frozen(
        include_str!("../../../../tests/fixtures/hint_v1_removed.hex"),
        &removed(),
    );
}

#[test]
fn malformed_entries_are_rejected() {
    for entry in [kept(), kept_delta(), added(), removed()] {
        let bytes = encoded(&entry);
        for end in 0..bytes.len() {
            assert!(decode_entry(&bytes[..end]).is_err(), "cut at {end}");
        }
        let mut longer = bytes.clone();
        longer.push(0);
        assert_eq!(decode_entry(&longer), Err(DecodeError::NotCanonical));
    }
    assert_eq!(decode_entry(&[2, 1]), Err(DecodeError::UnknownFormat(2)));
    assert_eq!(decode_entry(&[1, 9]), Err(DecodeError::UnknownKind(9)));
}

proptest! {
    #[test]
    fn only_canonical_encodings_decode(
        bytes in prop::collection::vec(any::<u8>(), 0..80),
        at in any::<prop::sample::Index>(),
        to in any::<u8>(),
        is_kept in any::<bool>(),
    ) {
        let _ = decode_entry(&bytes);
        let mut damaged = encoded(&if is_kept { kept() } else { removed() });
        let place = at.index(damaged.len());
        damaged[place] = to;
        if let Ok(entry) = decode_entry(&damaged) {
            prop_assert_eq!(encoded(&entry), damaged);
        }
    }
}
