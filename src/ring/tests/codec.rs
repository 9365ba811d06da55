//! Tests that the layout encoding is frozen and canonical, and that no input causes a panic.

use proptest::prelude::*;

use super::{grown, member, ungrouped};
use crate::ring::{BadLayout, Layout, decode, encode};
use crate::types::unhex;

fn encoded(layout: &Layout) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(layout, &mut bytes);
    bytes
}

fn founder() -> Layout {
    Layout::found(member(0x0102_0304 << 96 | 7, "default", 1000), 64, 3).unwrap()
}

fn five() -> Layout {
    let members: Vec<_> = [("eu-1", 1000), ("eu-2", 500), ("", 2000), ("zürich", 1000)]
        .into_iter()
        .zip(8..)
        .map(|((zone, capacity), id)| member(id << 100 | id, zone, capacity))
        .chain([founder().members()[0].clone()])
        .collect();
    ungrouped(&founder(), &members, 3).unwrap()
}

/// Checks that a version 1 fixture decodes to `layout` and encodes to the same bytes.
fn assert_frozen(hex: &str, layout: &Layout) {
    let bytes = unhex(hex);
    let opened = decode(&bytes).expect("a fixture must always decode");
    assert_eq!(encoded(&opened), bytes);
    assert_eq!(&opened, layout, "this layout's encoding has changed");
    assert_eq!(opened.hash(), layout.hash());
}

#[test]
fn fixture_a_founders_layout_opens() {
    assert_frozen(
        include_str!("../../../tests/fixtures/layout_v1_founder.hex"),
        &founder(),
    );
}

#[test]
fn fixture_a_layout_of_five_opens() {
    assert_frozen(
        include_str!("../../../tests/fixtures/layout_v1_five.hex"),
        &five(),
    );
}

#[test]
fn malformed_layouts_are_rejected() {
    let good = encoded(&five());
    let members_from = 1 + 8 + 16 + 1 + 2 + 2;
    let damage = |at: usize, bytes: &[u8]| {
        let mut bad = good.clone();
        bad[at..at + bytes.len()].copy_from_slice(bytes);
        decode(&bad).unwrap_err()
    };
    assert_eq!(damage(0, &[2]), BadLayout::Version(2));
    assert_eq!(damage(1, &[0; 8]), BadLayout::Field("number"));
    assert_eq!(damage(25, &[0]), BadLayout::Field("n"));
    for partitions in [0u16, 3, 65, 8192] {
        let bytes = partitions.to_le_bytes();
        assert_eq!(damage(26, &bytes), BadLayout::Field("partitions"));
    }
    for members in [0u16, 4097] {
        let bytes = members.to_le_bytes();
        assert_eq!(damage(28, &bytes), BadLayout::Field("number of members"));
    }
    let id_after_all = [255; 16];
    let order = BadLayout::Field("order of members");
    assert_eq!(damage(members_from, &id_after_all), order);
    let capacity = BadLayout::Field("capacity");
    assert_eq!(damage(members_from + 16, &[0; 4]), capacity);
    assert_eq!(damage(members_from + 16, &[255; 4]), capacity);
    assert_eq!(damage(members_from + 21, &[255]), BadLayout::Field("zone"));
    assert_eq!(damage(good.len() - 2, &[5, 0]), BadLayout::Field("owner"));
    for length in 0..good.len() {
        assert_eq!(decode(&good[..length]), Err(BadLayout::Truncated));
    }
    assert_eq!(
        decode(&[&good[..], &[0]].concat()),
        Err(BadLayout::Trailing)
    );
}

#[test]
fn the_hash_covers_the_ancestry() {
    let layout = five();
    let members = layout.members().to_vec();
    let here = ungrouped(&layout, &members, 3).unwrap();
    let there = ungrouped(
        &ungrouped(&founder(), &members[..3], 3).unwrap(),
        &members,
        3,
    )
    .unwrap();
    assert_eq!(here.number(), there.number());
    assert_ne!(here.hash(), there.hash());
}

proptest! {
    #[test]
    #[ignore = "second tier: slow"]
    fn layouts_round_trip(count in 1u128..40, n in 1u8..6) {
        let members: Vec<_> = (0..count)
            .map(|id| member(id * id, &"z".repeat(id as usize % 9), 1 + id as u32))
            .collect();
        let layout = grown(&members, 64, n);
        prop_assert_eq!(decode(&encoded(&layout)), Ok(layout));
    }

    #[test]
    fn only_canonical_encodings_decode(
        at in any::<prop::sample::Index>(),
        byte in any::<u8>(),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut bytes = encoded(&five());
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if byte.is_multiple_of(4) {
            bytes.truncate(cut.index(bytes.len()));
        }
        if let Ok(layout) = decode(&bytes) {
            prop_assert_eq!(encoded(&layout), bytes);
            // Checking a decoded layout never panics.
            let _ = layout.validate();
            let _ = layout.warnings();
        }
    }

    #[test]
    fn noise_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
        let _ = decode(&bytes);
        let _ = decode(&[&[1], &bytes[..]].concat());
    }
}
