//! Imports the AOFs of a stopped Redis Cluster. `compat/differential/import_sources.py` has those of real servers.

use std::fs;
use std::process::Command;

use super::backups::{has, run};
use crate::common::server::{Launch, binary};
use crate::common::wire::encode;

/// The key `moved` has gone from `giver` to `taker`.
const SHARDS: [(&str, &str); 4] = [
    (
        "taker",
        "SET a 1; SET moved 5; INCR moved; PEXPIREAT moved 4102444800001",
    ),
    (
        "giver",
        "SET old 1; FLUSHALL; RPUSH b x; SET moved 5; DEL moved",
    ),
    ("third", "SET early 1; FLUSHDB; INCR c"),
    ("twin", "SET a 2"),
];

const READ: &str = "DBSIZE; MGET a moved c; LRANGE b 0 -1; PEXPIRETIME moved";
const ALL: &str = "4 1 6 1 x 4102444800001";

/// Regression: the second shard was refused with the advice to add `--flush`, which deleted the first.
#[test]
fn the_history_of_one_shard_leaves_the_keys_of_the_others_alone() {
    let directory = tempfile::tempdir().unwrap();
    for (name, commands) in SHARDS {
        let encoded = commands
            .split("; ")
            .flat_map(|line| encode(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>()));
        fs::write(directory.path().join(name), encoded.collect::<Vec<_>>()).unwrap();
    }
    let node = Launch::memory(&directory.path().join("data")).start();
    let wire = &mut node.connect();
    let import = |words: &str, code: i32| {
        let words = format!("admin -p {} import {words}", node.port);
        let mut command = Command::new(binary());
        let done = command
            .args(words.split(' '))
            .current_dir(&directory)
            .output()
            .unwrap();
        let said = String::from_utf8(done.stderr).unwrap();
        assert_eq!(done.status.code(), Some(code), "{words}: {said}");
        said
    };
    import("taker", 0);
    import("third", 0);
    has(&import("giver", 1), "also those that are imported already");
    has(&import("--flush taker missing", 1), "missing");
    assert_eq!(run(wire, "MGET a moved c"), "1 6 1");
    for order in ["taker giver third", "third giver taker"] {
        import(&format!("--flush {order}"), 0);
        assert_eq!(run(wire, READ), ALL, "{order}");
    }
    has(&import("--flush taker twin", 2), "two AOFs have it");
    assert_eq!(run(wire, "DBSIZE; GET a"), "2 2");
}
