//! The same additions must give the same bytes and estimates as redis-server 7.0.15.

use proptest::prelude::*;

use super::*;
use crate::rdb::crc64::checksum;

fn of(names: impl Iterator<Item = String>) -> HyperLogLog {
    let mut sketch = HyperLogLog::default();
    for name in names {
        sketch.add(name.as_bytes()).expect("a valid value");
    }
    sketch
}

fn estimate(sketch: &HyperLogLog) -> u64 {
    let mut registers = Registers::default();
    registers.unite(sketch.as_bytes()).expect("a valid value");
    assert_eq!(super::estimate(sketch.as_bytes()), Ok(registers.estimate()));
    registers.estimate()
}

/// The number of elements added (`e0`, `e1`, ...), the value's length, PFCOUNT, and the value's checksum.
const ADDED: &[(usize, usize, u64, u64)] = &[
    (0, 18, 0, 0x9bd9_1be8_6807_a6dd),
    (1, 21, 1, 0xf843_b6af_9452_1c0f),
    (2, 24, 2, 0xd852_fde3_3db2_b6ce),
    (3, 27, 3, 0x93a4_4838_6eee_0420),
    (10, 48, 10, 0x00ba_0d38_d35e_befd),
    (100, 285, 100, 0x175c_bcaa_0d14_77e6),
    (500, 1_068, 506, 0x6b64_c725_413e_0f7f),
    (1_000, 1_906, 1_008, 0x8d4e_9a76_4a46_3723),
    (1_500, 2_719, 1_509, 0x8592_81a7_9ed9_16eb),
    (1_700, 12_304, 1_700, 0x500b_4daa_3f56_13e6),
    (2_000, 12_304, 2_000, 0x5c4a_bea1_c55f_b69b),
    (10_000, 12_304, 9_973, 0xa006_aebc_de40_2cb4),
    (100_000, 12_304, 100_853, 0xdd3d_e343_20d8_a8f8),
    (300_000, 12_304, 303_182, 0x62dd_2a9a_fa16_c5eb),
];

#[test]
fn bytes_and_estimates_match_redis() {
    let (mut sketch, mut added) = (HyperLogLog::default(), 0);
    for (count, length, estimated, sum) in ADDED {
        for number in added..*count {
            let element = format!("e{number}");
            sketch.add(element.as_bytes()).expect("a valid value");
        }
        added = *count;
        let bytes = sketch.as_bytes();
        assert_eq!((bytes.len(), checksum(bytes)), (*length, *sum), "{count}");
        assert_eq!(estimate(&sketch), *estimated, "{count}");
    }
}

#[test]
fn an_estimate_that_redis_has_cached_counts_until_a_change() {
    let mut sketch = of(["a".to_owned()].into_iter());
    sketch.bytes[HEADER - 8..HEADER].copy_from_slice(&77_u64.to_le_bytes());
    assert_eq!(sketch.add(b"a"), Ok(false));
    assert_eq!(super::estimate(sketch.as_bytes()), Ok(77));
    assert_eq!(sketch.add(b"b"), Ok(true));
    assert_eq!(super::estimate(sketch.as_bytes()), Ok(2));
}

#[test]
fn the_dense_form_holds_every_value_in_every_register_of_a_group() {
    let values: Vec<u8> = (0..REGISTERS)
        .map(|it| ((it + it / 64) % 64) as u8)
        .collect();
    let (mut written, mut raised) = (Vec::new(), vec![0; DENSE_BYTES - HEADER]);
    dense::write(&values, &mut written);
    for (index, value) in values.iter().enumerate() {
        dense::raise(&mut raised, index, value / 2);
        assert_eq!(dense::raise(&mut raised, index, *value), *value > 0);
    }
    let mut read = vec![0; REGISTERS];
    dense::unite(&written, &mut read);
    assert!(written == raised && read == values);
    assert_eq!(dense::histogram(&written), [256; 64]);
}

#[test]
fn unions_match_redis() {
    let parts = [0, 50, 100].map(|from| of((from..from + 100).map(|n| format!("x{n}"))));
    let union = united(&parts.each_ref().map(HyperLogLog::as_bytes)).expect("all values are valid");
    assert_eq!(
        (union.len(), checksum(&union)),
        (498, 0x6bc0_2b61_2d00_8da1)
    );
    assert_eq!(estimate(&HyperLogLog::read(&union).expect("one")), 198);
    // Merging a dense value into a sparse one gives a dense value.
    let mut registers = Registers::default();
    let mut onto = parts[0].clone();
    let dense = of((0..2_000).map(|n| format!("e{n}")));
    for value in [&onto, &dense] {
        registers.unite(value.as_bytes()).expect("a valid value");
    }
    registers.write(&mut onto).expect("a valid value");
    assert_eq!(checksum(onto.as_bytes()), 0x358c_a741_4e22_750a);
    assert_eq!(registers.estimate(), 2_102);
}

#[test]
fn other_strings_and_corrupt_values_get_different_errors() {
    let read = |value: &[u8]| HyperLogLog::read(value).map(|_| ());
    let empty = HyperLogLog::default().bytes;
    for none in [
        &b""[..],
        b"HYLL",
        &empty[..15],
        b"HYLX\x01\0\0\0\0\0\0\0\0\0\0\0",
    ] {
        assert_eq!(read(none), Err(SketchError::NotOne), "{none:?}");
    }
    let mut other = empty.clone();
    other[FORM] = 2;
    assert_eq!(read(&other), Err(SketchError::NotOne));
    other[FORM] = DENSE;
    assert_eq!(
        read(&other),
        Err(SketchError::NotOne),
        "too short for the dense form"
    );
    let mut cut = HyperLogLog::read(&empty[..HEADER]).expect("the header is valid");
    assert_eq!(cut.add(b"x"), Err(SketchError::Corrupt));
    assert_eq!(united(&[&empty[..], b"text"]), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Replicas need these laws to converge.
    #[test]
    #[ignore = "second tier: slow"]
    fn union_is_commutative_associative_and_idempotent(
        sets in prop::array::uniform3(prop::collection::vec(0_u16..5_000, 0..800)),
    ) {
        let [a, b, c] = sets.map(|set| of(set.iter().map(u16::to_string)).bytes);
        let union = |values: &[&[u8]]| united(values).expect("all values are valid");
        let all = union(&[&a, &b, &c]);
        prop_assert_eq!(&union(&[&c, &a, &b, &a]), &all);
        prop_assert_eq!(&union(&[&union(&[&b, &c]), &a]), &all);
        prop_assert_eq!(&union(&[&all, &b]), &all);
    }

    #[test]
    fn arbitrary_bytes_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 12..60), element: u64) {
        let head = [MAGIC, &[SPARSE]].concat();
        bytes.splice(..0, head);
        if let Ok(mut sketch) = HyperLogLog::read(&bytes) {
            let _ = sketch.add(&element.to_le_bytes());
            let _ = Registers::default().unite(&bytes);
            let _ = super::estimate(&bytes);
        }
    }
}
