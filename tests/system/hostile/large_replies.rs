//! A reply of more than 1 GB is refused before it is allocated.

use super::open_server;
use crate::common::wire::Reply;

const VALUE_BYTES: usize = 1 << 20;

fn words(command: &str) -> Vec<&[u8]> {
    command.split(' ').map(str::as_bytes).collect()
}

/// Commands that show one value `times` times.
fn repeating(times: usize) -> Vec<String> {
    vec![
        format!("SRANDMEMBER set -{times}"),
        format!("HRANDFIELD hash -{times} WITHVALUES"),
        format!("ZRANDMEMBER zset -{times}"),
        format!("MGET{}", " string".repeat(times)),
        format!("MGETVERSIONS{}", " string".repeat(times)),
        format!("HMGET hash{}", " field".repeat(times)),
        format!("SORT set BY nosort{}", " GET #".repeat(times)),
        format!("SORT list BY nosort{}", " GET str*".repeat(times)),
        format!("EVAL {} 0 {times}", table_of("v")),
        format!("EVAL {} 0 {times}", table_of("{err=v}")),
    ]
}

/// A script, with tabs for spaces, that returns an array of one element repeated.
fn table_of(element: &str) -> String {
    let script = format!(
        "local v, t = redis.call('get', 'string'), {{}} for i = 1, ARGV[1] do t[i] = {element} end return t"
    );
    script.replace(' ', "\t")
}

fn length(reply: &Reply) -> usize {
    match reply {
        Reply::Array(items) => items.iter().map(length).sum(),
        Reply::Bulk(Some(bytes)) => bytes.len(),
        Reply::Error(text) => text.len(),
        _ => 0,
    }
}

#[test]
#[ignore = "second tier: slow or timed"]
fn a_repeated_value_is_measured_before_it_is_copied() {
    let (server, _directory) = open_server();
    let mut wire = server.connect();
    let value = "v".repeat(VALUE_BYTES);
    for command in ["SADD set", "HSET hash field", "ZADD zset 1", "SET string"] {
        wire.call(&words(&format!("{command} {value}"))).unwrap();
    }
    wire.ask("RPUSH list ing").unwrap();
    wire.ask(&format!("RPUSH many{}", " ing".repeat(2_000)))
        .unwrap();
    let before = server.peak_resident();
    let mut commands = repeating(2_000);
    commands.push("SORT many BY str* ALPHA".to_owned());
    commands.push("SORT many BY nosort GET str* STORE stored".to_owned());
    commands.push(format!("SORT many BY nosort{}", " GET x".repeat(40_000)));
    for command in commands {
        let reply = wire.call(&words(&command)).unwrap();
        let is_refused = matches!(&reply, Reply::Error(text) if text.contains(" 1 GB"));
        assert!(is_refused, "{command:.60}");
        let grown = server.peak_resident().saturating_sub(before);
        assert!(grown < 200 << 20, "{command:.60}: {grown} bytes");
    }
    // Long enough to be measured first, and short enough to be sent.
    for command in repeating(12) {
        let reply = wire.call(&words(&command)).unwrap();
        assert_eq!(length(&reply) / VALUE_BYTES, 12, "{command:.60}");
    }
}
