//! Large requests on keys that expire while they run. In the simulator a step takes no time, so no key expires in one.
//!
//! `DYNAMO_KEYS=100000` sets the number of keys.

use std::time::Duration;

use super::nodes::{Cluster, figure};
use crate::common::wire::Reply;

/// Regression: the seat copied a key that had expired between the start of its step and the lock, and then reaped it.
#[test]
#[ignore = "second tier: slow"]
fn a_large_request_does_not_restart_for_its_expiring_keys() {
    let count: usize = std::env::var("DYNAMO_KEYS").map_or(10_000, |it| it.parse().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with(directory.path(), 3, &["cluster.partitions=1"]);
    let mut wire = cluster.wire(0);
    wire.timeout(Duration::from_mins(2)).unwrap();
    assert_eq!(
        wire.call(&[b"POLICY", b"SET", b"", b"STRONG"]).unwrap(),
        Reply::ok()
    );
    for (prefix, create, request, suffix) in [
        ("a", "'SET',k,1", "MSET", " 2"),
        ("b", "'SET',k,1", "MGET", ""),
        ("c", "'HSET',k,'f',1", "DEL", ""),
        (
            "d",
            "'SET',k,1",
            "EVAL for\t_,k\tin\tipairs(ARGV)do\tredis.call('INCR',k)end 1 declared",
            "",
        ),
    ] {
        // About one key expires in each millisecond.
        let fill = format!(
            "for i=ARGV[1],ARGV[1]+499 do local k='{prefix}'..i redis.call({create}) \
             redis.call('PEXPIRE',k,1+i*7919%{count}) end return 1"
        );
        for first in (0..count).step_by(500).map(|it| it.to_string()) {
            let reply = wire.call(&[b"EVAL", fill.as_bytes(), b"0", first.as_bytes()]);
            assert_eq!(reply.unwrap(), Reply::Integer(1));
        }
        let before = figure(&mut wire, "transaction_restarts");
        let keys: Vec<_> = (0..count)
            .map(|it| format!("{prefix}{it}{suffix}"))
            .collect();
        let line = format!("{request} {}", keys.join(" "));
        let reply = wire
            .call(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
            .unwrap();
        assert!(!matches!(reply, Reply::Error(_)), "{request}: {reply:?}");
        assert_eq!(
            figure(&mut wire, "transaction_restarts"),
            before,
            "{request}"
        );
    }
}
