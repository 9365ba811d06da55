//! Tests of the encoding of RPCs.

use super::*;
use crate::engine::Waiter;
use crate::protocol::partition_sync::{Offer, RecordPosition, encode_offer};
use crate::protocol::transaction::Key;
use crate::record::Kind;
use crate::types::partition_bitmap::has;
use crate::types::{Actor, Hlc, NodeId, PartitionId};
use crate::version::summary::Summary;
use crate::version::wire::codec::Wire as _;

#[test]
fn flush_markers_and_summaries_are_frozen() {
    let marker = vec![(Actor(0x0201), Hlc(300))];
    let bytes = [1, 1, 2, 0, 0, 0, 0, 0, 0, 0xAC, 2];
    let markers = put_markers(&[(Database(200), marker.clone())]);
    assert_eq!(*markers, [&[200][..], &bytes].concat());
    let fixed = Fixed {
        named: marker,
        others: Vec::new(),
    };
    assert_eq!(put_fixed(&fixed), [&bytes[..], &[0]].concat());
    let (summary, mut out) = (
        Summary {
            until: Hlc(300),
            hash: 0x0201,
        },
        Vec::new(),
    );
    summary.put(&mut out);
    assert_eq!(out, [0xAC, 2, 1, 2, 0, 0, 0, 0, 0, 0]);
}

#[test]
fn flush_markers_round_trip_and_garbage_is_refused() {
    let marker = vec![(Actor(1), Hlc(7)), (Actor(u64::MAX), Hlc(1 << 60))];
    let fixed = Fixed {
        named: marker.clone(),
        others: Vec::new(),
    };
    assert_eq!(take_fixed(&put_fixed(&fixed)), Ok(fixed));
    let markers = vec![(Database(0), marker.clone()), (Database(15), marker)];
    let bytes = put_markers(&markers);
    assert_eq!(take_markers(&bytes), Ok(markers));
    assert_eq!(
        take_markers(&bytes[..bytes.len() - 1]),
        Err(DecodeError::Truncated)
    );
    assert_eq!(take_fixed(&[255; 20]), Err(DecodeError::NotCanonical));
}

#[test]
fn a_bitmap_has_what_was_put_in() {
    let bits = bitmap([PartitionId(0), PartitionId(9)].into_iter(), 16);
    let found = (0..16).filter(|id| has(&bits, PartitionId(*id)));
    assert_eq!(found.collect::<Vec<_>>(), [0, 9]);
    assert!(!has(&bits, PartitionId(4_000)));
}

#[track_caller]
fn check<R>(call: &Call<R>, expected: &[&[u8]]) -> Request {
    assert_eq!(call.words()[..], *expected);
    Request::decode(expected).unwrap()
}

#[test]
fn the_request_to_load_is_frozen() {
    let keys = vec![(
        Key::new(Database(2), b"k"),
        vec![(Kind::Hash, Box::from(*b"f"))],
    )];
    let request = check(
        &LoadAhead::call(&keys),
        &[b"load", &[1, 1, 2, 1, b'k', 1, 2, 1, b'f']],
    );
    assert!(matches!(request, Request::LoadAhead(it) if it == keys));
}

#[test]
fn requests_have_the_bytes_of_earlier_releases() {
    let (node, keys) = (7_u128.to_le_bytes(), vec![Key::new(Database(2), b"k")]);
    check(&Count::call(&Raw(vec![5])), &[b"count", &[5]]);
    check(&SyncCells::call(&Raw(vec![5])), &[b"cells", &[5]]);
    check(&PrepareFlush::call(&()), &[b"fix"]);
    check(
        &Flush::call(&Markers(vec![(Database(3), vec![])])),
        &[b"mark", &[3, 0]],
    );
    check(&SettingsHash::call(&()), &[b"agreed"]);
    check(
        &Claiming::call(&vec![PartitionId(4)]),
        &[b"claiming", &[1, 1, 4]],
    );
    check(&Census::call(&()), &[b"census"]);
    check(
        &Released::call(&(PartitionId(4), vec![])),
        &[b"released", &[1, 4, 0]],
    );
    check(&Successor::call(&Actor(3)), &[b"successor", &[1, 3]]);
    check(&Activate::call(&None), &[b"activate", &[1, 0]]);
    check(&Audience::call(&vec![]), &[b"audience", &[1, 0]]);
    check(&Writers::call(&keys), &[b"writers", b"\x01\x01\x02\x01k"]);
    let versions = vec![(keys[0].clone(), (Actor(3), Hlc(9)))];
    check(
        &Superseded::call(&(PartitionId(4), versions)),
        &[b"superseded", b"k	"],
    );
    check(&Evict::call(&keys), &[b"evict", b"\x01\x01\x02\x01k"]);
    check(
        &Shrink::call(&(vec![PartitionId(4)], 9)),
        &[b"shrink", &[1, 1, 4, 9]],
    );
    check(
        &Changed::call(&tracking::FeedOwner(NodeId(7))),
        &[b"changed", &node],
    );
    let from = FeedPosition {
        reader: NodeId(7),
        position: u64::MAX,
    };
    check(
        &Changes::call(&from),
        &[b"changes", &[&node[..], &[255; 8]].concat()],
    );
    let inquiry = Inquiry {
        seat: NodeId(7),
        age_us: 3,
        spreads: true,
        ids: vec![],
    };
    check(
        &Receipts::call(&inquiry),
        &[b"receipts", &[&node[..], &[3, 1]].concat()],
    );
    let watch = |is_local| {
        Fingerprint::call(&WatchedKey {
            key: (*b"k").into(),
            is_local,
        })
    };
    check(&watch(false), &[b"print", b"k"]);
    assert!(
        matches!(check(&watch(true), &[b"print", b"k", b"zone"]), Request::Fingerprint(it) if it.is_local)
    );
    let relayed = RelayedFingerprint::call(&Key::new(Database(2), b"k"));
    check(&relayed, &[b"relayed-print", &[1, 2, 1, b'k']]);
    let deliveries = check(&Deliveries::call(&()), &[b"reached", b"deliveries"]);
    assert!(matches!(deliveries, Request::Deliveries(())));
    for (level, word) in [
        (Level::Peers, b"peers".as_slice()),
        (Level::Owners, b"owners"),
        (Level::Disk, b"disk"),
        (Level::Complete, b"whole"),
    ] {
        let decoded = check(&Reached::call(&level), &[b"reached", word]);
        assert!(matches!(decoded, Request::Reached(it) if it == level));
    }
}

#[test]
fn a_waiter_round_trips() {
    let waiter = Waiter {
        node: NodeId(7),
        client: u64::MAX,
    };
    let who = [&7_u128.to_le_bytes()[..], &[255; 8], &[Kind::Stream as u8]].concat();
    for (group, suffix) in [(None, &b""[..]), (Some("g".into()), b"\x01g")] {
        let request = WaitRequest {
            waiter,
            kind: Kind::Stream,
            group,
            keys: vec![(*b"k").into()],
        };
        let who = [&who, suffix].concat();
        let decoded = check(&Enter::call(&request), &[b"enter", &who, b"k"]);
        assert!(matches!(decoded, Request::Enter(it) if it == request));
        check(&Leave::call(&request), &[b"leave", &who, b"k"]);
        check(&Invite::call(&request), &[b"invite", &who, b"k"]);
    }
}

#[test]
fn optional_words_may_be_missing() {
    let offer = Offer {
        partition: PartitionId(1),
        from: RecordPosition::FIRST,
        to: None,
        held: vec![],
    };
    let mut body = Vec::new();
    encode_offer(&offer, &mut body);
    for (mode, word) in [
        (SyncMode::Normal, &b""[..]),
        (SyncMode::Urgent, b"urgent"),
        (SyncMode::GiveAway, b"gives"),
    ] {
        let page = PageOffer {
            offer: offer.clone(),
            mode,
            floor: Some(vec![0]),
            leaves: None,
        };
        let decoded = check(&SyncPage::call(&page), &[b"exchange", &body, word, &[0]]);
        assert!(matches!(decoded, Request::SyncPage(it) if it.mode == mode));
    }
    assert!(Request::decode(&[b"exchange", &body]).is_ok());
    assert!(Request::decode(&[b"floors", &[1]]).is_ok());
}

#[test]
fn bad_requests_and_replies_have_a_reason() {
    for name in [
        "writers", "evict", "shrink", "audience", "txn", "snapshot", "hashes", "enter",
    ] {
        for body in [&[255; 25][..], &[]] {
            let error = Request::decode(&[name.as_bytes(), body]).err();
            assert_eq!(error, Some(RpcError::Malformed), "{name}");
        }
    }
    assert_eq!(
        Request::decode(&[b"later"]).err(),
        Some(RpcError::Unsupported)
    );
    assert_eq!(decode_reply(b":-2\r\n"), Ok(-2_i64));
    assert_eq!(decode_reply::<i64>(b"+OK\r\n"), Err(RpcError::Malformed));
    assert_eq!(
        decode_reply::<()>(b"-OOM full\r\n"),
        Err(RpcError::Refused("OOM full".into()))
    );
}
