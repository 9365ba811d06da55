//! The JSON documents and search indexes of a release open with this build, and so do its backups of format 3.
//!
//! `search.tar.xz` has three data directories, a full backup and an increment. As in `data.rs`, a key's prefix says
//! whether it is in the LSM tree or in the commit log. Each prefix has its own indexes.

use std::fs;
use std::path::Path;

use super::cluster::{Cluster, NODES, wait_until};
use super::data::{ask, execute};
use super::tree::StoredTree;
use super::{FIFTH_RELEASE, admin, archives_after, pack, run, unpack, words};
use crate::common::server::{Launch, binary};
use crate::common::wire::Wire;

pub(super) const ARCHIVE: &str = "search.tar.xz";

/// `@` stands for the prefix. The hashes' vectors are two floats whose bytes are letters.
const CREATE: &str = r#"FT.CREATE @documents ON JSON PREFIX 1 @doc: SCHEMA $.name AS name TEXT $.tags[*] AS tags TAG $.price AS price NUMERIC SORTABLE
FT.CREATE @hashes PREFIX 1 @hash: SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2
FT.CREATE @dropped SCHEMA name TEXT
FT.DROPINDEX @dropped
JSON.SET @doc:1 $ {"name":"boots","tags":["red"],"price":1.5,"more":{"z":null,"a":true}}
JSON.SET @doc:2 $ {"name":"hat","tags":[],"price":9}
JSON.ARRAPPEND @doc:2 $.tags "blue"
PEXPIREAT @doc:2 4102444800001
HSET @hash:1 v AAAAAAAA
HSET @hash:2 v CCCCCCCC"#;

const FIRST: &str = r#"{"name":"boots","tags":["red"],"price":1.5,"more":{"z":null,"a":true}}"#;

/// An index, a query, and the only key that it finds.
const QUERIES: [[&str; 3]; 4] = [
    ["documents", "boot", "doc:1"],
    ["documents", "@tags:{blue}", "doc:2"],
    ["documents", "@price:[1 2]", "doc:1"],
    ["hashes", "*=>[KNN 1 @v $near]", "hash:2"],
];

fn contains(bytes: &[u8], part: &str) -> bool {
    bytes.windows(part.len()).any(|it| it == part.as_bytes())
}

#[test]
#[ignore = "CI: stored data of the releases"]
fn the_documents_and_indexes_of_each_release_open() {
    for archive in archives_after(FIFTH_RELEASE, ARCHIVE) {
        let directory = unpack(&archive);
        let tree = StoredTree::read(&directory.path().join("n1"));
        assert!(contains(&tree.records["tree:doc:1"], FIRST));
        assert!(!tree.records.contains_key("log:doc:1"));
        let cluster = Cluster::start_in(directory, &binary(), &[]);
        for n in 0..NODES {
            expect(
                &mut Wire::connect(cluster.port(n)).unwrap(),
                &["tree:", "log:"],
            );
        }
    }
}

#[test]
#[ignore = "CI: stored data of the releases"]
fn the_backups_of_each_release_restore_documents_indexes_and_settings() {
    for archive in archives_after(FIFTH_RELEASE, ARCHIVE) {
        let directory = unpack(&archive);
        let server = Launch::fjall(&directory.path().join("empty"), "everysec").start();
        let wire = &mut server.connect();
        for (name, prefixes, deleted) in [
            ("full", &["tree:"][..], "1"),
            ("increment", &["tree:", "log:"], "0"),
        ] {
            let backup = directory.path().join(name);
            let file = fs::read(backup.join("backup.dyn")).unwrap();
            assert!(file.starts_with(b"dynamo backup 3\n"), "{name}");
            let mut restore = admin(&binary(), server.port);
            run(restore
                .arg("restore")
                .arg(backup)
                .args(["--exact", "--apply-config"]));
            expect(wire, prefixes);
            assert_eq!(ask(wire, "EXISTS deleted"), [deleted]);
            assert_eq!(ask(wire, "CONFIG GET slowlog-max-len")[1], "77");
        }
    }
}

fn expect(wire: &mut Wire, prefixes: &[&str]) {
    assert_eq!(ask(wire, "FT._LIST").len(), 2 * prefixes.len());
    for prefix in prefixes {
        assert_eq!(ask(wire, &format!("TYPE {prefix}doc:1")), ["ReJSON-RL"]);
        let document = wire.ask(&format!("JSON.GET {prefix}doc:1")).unwrap();
        assert_eq!(document.bytes().unwrap(), FIRST.as_bytes());
        assert_eq!(
            ask(wire, &format!("PEXPIRETIME {prefix}doc:2")),
            ["4102444800001"]
        );
        for [index, query, key] in QUERIES {
            let command = format!(
                "FT.SEARCH|{prefix}{index}|{query}|NOCONTENT|PARAMS|2|near|DDDDDDDD|DIALECT|2"
            );
            let arguments: Vec<_> = command.split('|').map(str::as_bytes).collect();
            // A node builds its indexes in the background.
            wait_until(|| {
                let reply = wire.call(&arguments).unwrap();
                if reply.is_error() {
                    return Err(format!("{command}: {reply:?}"));
                }
                assert_eq!(words(reply), ["1", &format!("{prefix}{key}")], "{command}");
                Ok(())
            });
        }
    }
}

/// Writes `search.tar.xz` with the binary of a release.
pub(super) fn record(program: &Path, release: &Path) {
    let mut cluster = Cluster::start(program, &["cluster.partitions=4"]);
    let (directory, port) = (cluster.directory.path().to_owned(), cluster.port(0));
    let back_up = |words: &[&str]| {
        run(admin(program, port)
            .arg("backup")
            .args(words)
            .current_dir(&directory))
    };
    let wire = &mut Wire::connect(port).unwrap();
    execute(
        wire,
        "QUORUM W 3\nCONFIG SET slowlog-max-len 77\nSET deleted v",
        "",
    );
    execute(wire, CREATE, "tree:");
    back_up(&["full"]);
    execute(wire, "SAVE\nDEL deleted", "");
    execute(wire, CREATE, "log:");
    back_up(&["increment", "--since", "full"]);
    expect(wire, &["tree:", "log:"]);
    cluster.kill_all();
    pack(
        &directory,
        &["n1", "n2", "n3", "full", "increment"],
        &release.join(ARCHIVE),
    );
}
