//! Collections against payloads of a real server (redis-server 7.0.15), in every form that it reads, and
//! against damage.

use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;

use super::*;
use crate::datatypes::encoding::packed_bytes;
use crate::rdb::tests::{seal, unhex};
use crate::rdb::{RestoreError, Texts, restore};

fn texts(texts: &[&str]) -> Texts {
    texts.iter().map(|text| text.as_bytes()).collect()
}

fn long(text: &str) -> String {
    text.repeat(65)
}

/// Values, and what DUMP answered for them.
#[rustfmt::skip]
fn dumped() -> Vec<(Restored, &'static str)> {
    let seventy = "x".repeat(70);
    vec![
        (Restored::List(texts(&["a", "1", "-5000", "hello world", "300000", "9223372036854775807", &seventy])),
            "120102c33340751f7500000007008161020101f178ec038b68656c6c6f20776f726c640cf2e093040204f4ff\
             8000047f09e04678e03c000148ff0a00fbda3f2101af6df5"),
        (Restored::Set(texts(&["-2", "1", "300"])), "0b0e0200000003000000feff01002c010a005b0aa862f794600a"),
        (Restored::Set(texts(&["1", "70000"])), "0b10040000000200000001000000701101000a002735436efd6656c4"),
        (Restored::Set(texts(&["1", "5000000000"])),
            "0b180800000002000000010000000000000000f2052a010000000a0054f5a26ae707b5fc"),
        (Restored::Set(texts(&["a", "7"])), "02020161c0070a009c8dd116ce4be11c"),
        (Restored::Hash(texts(&["f", "v", "n", "12"])), "1012120000000400816602817602816e020c01ff0a0001369481d35b8974"),
        (Restored::Hash(texts(&["f", &long("y")])), "04010166c3094041017979e034000179790a0021ef8f5990cf4fd0"),
        (Restored::SortedSet(texts(&["b", "c", "a", "d"]), vec![-3.0, 0.1, 1.5, f64::INFINITY]),
            "11c32c3513350000000800816202dffd0281630293302e3130e0050012311481610283312e350481640283696e6604ff\
             0a001accc027b0a01388"),
        (Restored::SortedSet(texts(&[&long("m")]), vec![2.5]),
            "0501c3094041016d6de03400016d6d00000000000004400a006b884f3a708032a9"),
    ]
}

/// Payloads in the encodings of older and newer servers. redis-server 7.0.15 restores each to these values, except the
/// last, which is the encoding of small sets in 7.2.
#[rustfmt::skip]
fn other_forms() -> Vec<(Restored, &'static [&'static str])> {
    vec![
        (Restored::List(texts(&["a", "1", "300"])), &[
            "010301610131033330300a005cce1a697a5e6241",
            "0a14140000000f000000030000016103f202c02c01ff0a008c4509931fc6e45a",
            "0e0114140000000f000000030000016103f202c02c01ff0a00b6d95d9c8a68f5df",
            "1201020f0f00000003008161020101c12c02ff0a00c9192395a7ba060f",
            "120301016101013101033330300a001fc89a2962280879",
        ]),
        (Restored::Hash(texts(&["f", "v", "n", "12"])), &[
            "040201660176016e0231320a00dfe03c8726110d57",
            "090d020166010076016e02003132ff0a00fdeec04adca31ebe",
            "0d161600000013000000040000016603017603016e03fdff0a00b2dda0b4e7bec799",
        ]),
        (Restored::SortedSet(texts(&["a", "b"]), vec![1.5, -3.0]), &[
            "0302016103312e350162022d330a000fb361ed92dd56e1",
            "05020161000000000000f83f016200000000000008c00a00af6d8dd16b43bc19",
        ]),
        (Restored::SortedSet(texts(&["b", "a"]), vec![-3.0, 1.5]), &[
            "0c191900000013000000040000016203fefd0301610303312e35ff0a004aa93729c0ec3957",
            "1115150000000400816202dffd0281610283312e3504ff0a005007ba517f3890cd",
        ]),
        (Restored::Set(texts(&["a", "7"])), &["140c0c00000002008161020701ff0b00a48e366a6e46a2f6"]),
    ]
}

fn dump(value: &Restored) -> Vec<u8> {
    match value {
        Restored::String(value) => crate::rdb::dump_string(value),
        Restored::List(elements) => dump_list(elements.iter()),
        Restored::Set(members) => dump_set(members.iter()),
        Restored::Hash(both) => dump_hash(both.pairs()),
        Restored::SortedSet(members, scores) => {
            dump_sorted_set(members.iter().zip(scores.iter().copied()))
        }
    }
}

#[test]
fn collections_are_written_as_redis_writes_them() {
    for (value, payload) in dumped() {
        assert_eq!(dump(&value), unhex(payload), "{value:?}");
    }
}

#[test]
fn collections_are_read_in_every_form_that_redis_reads() {
    for (value, payload) in dumped() {
        assert_eq!(restore(&unhex(payload)), Ok(value));
    }
    for (value, payloads) in other_forms() {
        for payload in payloads {
            assert_eq!(restore(&unhex(payload)).as_ref(), Ok(&value), "{payload}");
        }
    }
}

/// Invalid bodies with valid checksums.
#[test]
fn malformed_collections_are_rejected() {
    let refused = |body: &[u8], why: &str| {
        assert_eq!(restore(&seal(body, 10)), Err(RestoreError::Format), "{why}");
    };
    for kind in [
        LIST,
        SET,
        HASH,
        SORTED_SET,
        SORTED_SET_2,
        LIST_QUICKLIST,
        LIST_QUICKLIST_2,
    ] {
        refused(&[kind, 0], "an empty collection");
        let endless = [&[kind, 0x81][..], &[0xff; 8], b"\x01a"].concat();
        refused(&endless, "more elements than there are");
    }
    refused(b"\x02\x02\x01a\x01a", "a member twice");
    refused(b"\x04\x02\x01f\x01v\x01f\x01w", "a field twice");
    refused(
        b"\x05\x01\x01a\0\0\0\0\0\0\xf8\x7f",
        "a score that is no number",
    );
    refused(b"\x03\x01\x01a\xfd", "the same as text");
    refused(b"\x12\x01\x03\x01a", "a node of no known form");
    refused(
        b"\x0b\x0c\x02\0\0\0\x02\0\0\0\x02\0\x01\0",
        "integers that do not ascend",
    );
    refused(
        b"\x0b\x0a\x03\0\0\0\x01\0\0\0\x01\0",
        "integers of three bytes",
    );
    refused(
        b"\x10\x0a\x0a\0\0\0\x01\0\x81f\x02\xff",
        "a field without its value",
    );
    refused(
        b"\x12\x01\x02\x0a\x0a\0\0\0\x01\0\x81a\x03\xff",
        "a wrong size behind an element",
    );
    refused(
        b"\x12\x01\x02\x0a\x0a\0\0\0\x02\0\x81a\x02\xff",
        "a wrong number of elements",
    );
    refused(
        b"\x0a\x0e\x0e\0\0\0\x0b\0\0\0\x01\0\0\x01a\xff",
        "a wrong place of the last",
    );
}

#[test]
fn a_long_list_has_many_nodes_and_comes_back() {
    let elements: Vec<String> = (0..20_000).map(|n| format!("element {n}")).collect();
    let list: Texts = elements.iter().map(String::as_bytes).collect();
    let payload = dump_list(list.iter());
    assert_eq!(restore(&payload), Ok(Restored::List(list)));
}

/// Integer strings of every width, and arbitrary strings.
fn text() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        (any::<i64>(), 0_u32..64).prop_map(|(n, shift)| (n >> shift).to_string().into_bytes()),
        vec(any::<u8>(), 0..80),
        (0_usize..5_000).prop_map(|length| vec![b'x'; length]),
    ]
}

fn value() -> impl Strategy<Value = Restored> {
    let score = prop_oneof![
        Just(f64::NEG_INFINITY),
        (-50.0..50.0_f64).prop_map(f64::round),
        -1e30..1e30_f64
    ];
    let all = |texts: &[Vec<u8>]| texts.iter().map(Vec::as_slice).collect::<Texts>();
    prop_oneof![
        vec(text(), 1..200).prop_map(move |list| Restored::List(all(&list))),
        btree_set(text(), 1..200).prop_map(|set| {
            // Use the order in which an intset is written.
            let mut members: Vec<Vec<u8>> = set.into_iter().collect();
            members.sort_by_key(|member| parse_integer(member).ok());
            Restored::Set(members.iter().map(Vec::as_slice).collect())
        }),
        btree_map(text(), text(), 1..100).prop_map(|hash| {
            let both = hash.iter().flat_map(|(field, value)| [&**field, &**value]);
            Restored::Hash(both.collect())
        }),
        btree_map(text(), score, 1..200).prop_map(|set| {
            let members = set.keys().map(Vec::as_slice).collect();
            Restored::SortedSet(members, set.into_values().collect())
        }),
    ]
}

proptest! {
    #[test]
    #[ignore = "second tier: slow"]
    fn restore_undoes_dump(value in value()) {
        prop_assert_eq!(restore(&dump(&value)), Ok(value));
    }

    /// Damage with a valid checksum yields an error or another well-formed value.
    #[test]
    fn damage_never_panics(
        which in any::<prop::sample::Index>(),
        changes in vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut payloads: Vec<&str> = dumped().into_iter().map(|(_, payload)| payload).collect();
        payloads.extend(other_forms().into_iter().flat_map(|(_, payloads)| payloads));
        let whole = unhex(payloads[which.index(payloads.len())]);
        let mut body = whole[..whole.len() - 10].to_vec();
        for (place, byte) in changes {
            let place = place.index(body.len());
            body[place] = byte;
        }
        if let Ok(value) = restore(&seal(&body, 11)) {
            prop_assert_eq!(restore(&dump(&value)).is_ok(), true);
        }
        let _ = restore(&seal(&body[..cut.index(body.len())], 11));
    }
}

/// OBJECT ENCODING uses the computed size to decide what fits a listpack.
#[test]
fn the_computed_listpack_size_matches_the_encoding() {
    let ends = [0, 7, 12, 15, 23, 31, 62].map(|bits| (1i64 << bits) - 1);
    let integers = ends
        .iter()
        .flat_map(|end| [*end, end + 1, -end, -end - 1, -end - 2]);
    let integers = integers
        .chain([i64::MAX, i64::MIN])
        .map(|number| number.to_string());
    let lengths = [
        0, 1, 63, 64, 125, 126, 4_095, 4_096, 16_377, 16_378, 2_100_000,
    ];
    for text in integers.chain(lengths.map(|len| "x".repeat(len))) {
        let mut node = Listpack::default();
        let before = node.len();
        node.push(text.as_bytes());
        let said = packed_bytes(text.as_bytes());
        assert_eq!(
            node.len() - before,
            said,
            "{} bytes: {text:.30}",
            text.len()
        );
    }
}
