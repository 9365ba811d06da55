//! A cluster of a release that was killed in the middle of a FLUSHDB finishes it with this build.
//!
//! `flush.tar.xz` has the three data directories, with intents of version 3.

use std::path::Path;

use super::cluster::{Cluster, NODES, wait_until};
use super::data::{ask, info};
use super::tree::StoredTree;
use super::{FIFTH_RELEASE, archives_after, pack, unpack};
use crate::common::server::binary;
use crate::common::wire::{Wire, encode};

pub(super) const ARCHIVE: &str = "flush.tar.xz";

const KEYS: usize = 40;

/// How the intent of a flush starts: version 3, and one lock, on token 0 of database 16.
const INTENT: [u8; 4] = [3, 1, 16, 0];

fn keys() -> Vec<String> {
    (0..KEYS).map(|n| format!("key:{n}")).collect()
}

fn holds_intents(archive: &Path) -> bool {
    let tree = StoredTree::read_with_log(&unpack(archive).path().join("n1"));
    let mut entries = tree.ledger_entries.iter();
    entries.any(|entry| entry.windows(INTENT.len()).any(|it| it == INTENT))
}

#[test]
#[ignore = "CI: stored data of the releases"]
fn the_open_flush_of_each_release_ends_in_all_partitions_or_in_none() {
    for archive in archives_after(FIFTH_RELEASE, ARCHIVE) {
        assert!(holds_intents(&archive));
        let cluster = Cluster::start_in(unpack(&archive), &binary(), &[]);
        let connect = |n| Wire::connect(cluster.port(n)).unwrap();
        let total = |field| {
            (0..NODES)
                .map(|n| info(&mut connect(n), field))
                .sum::<u64>()
        };
        wait_until(
            || match ["transaction_intents_recovered", "transaction_intents"].map(total) {
                [recovered, 0] if recovered > 0 => Ok(()),
                other => Err(format!("recovered and open intents: {other:?}")),
            },
        );
        let exists = format!("EXISTS {}", keys().join(" "));
        let left = ask(&mut connect(0), &exists);
        assert!(left == ["0"] || left == [KEYS.to_string()], "{left:?}");
        for wire in &mut [1, 2].map(connect) {
            assert_eq!(ask(wire, &exists), left);
            ask(wire, "SELECT 1");
            assert_eq!(ask(wire, &exists), [KEYS.to_string()]);
        }
        // No partition is still locked.
        fill(&mut connect(0));
        assert_eq!(ask(&mut connect(1), &exists), [KEYS.to_string()]);
    }
}

fn fill(wire: &mut Wire) {
    ask(wire, &format!("MSET {} v", keys().join(" v ")));
}

/// Writes `flush.tar.xz` with the binary of a release. It tries again if the kill misses the flush.
pub(super) fn record(program: &Path, release: &Path) {
    let archive = release.join(ARCHIVE);
    for _ in 0..10 {
        let mut cluster = Cluster::start(program, &[]);
        let [mut observer, mut wire] = [0, 1].map(|n| Wire::connect(cluster.port(n)).unwrap());
        for database in [1, 0] {
            ask(&mut wire, &format!("SELECT {database}"));
            fill(&mut wire);
        }
        // INFO counts the intents only once a second, but the commit log grows with each.
        let mut logged = || info(&mut observer, "log_undrained_bytes");
        let goal = logged() + 4_000;
        wire.send(&encode(&[b"FLUSHDB"])).unwrap();
        if (0..500).any(|_| logged() > goal) {
            cluster.kill_all();
            pack(cluster.directory.path(), &["n1", "n2", "n3"], &archive);
            if holds_intents(&archive) {
                return;
            }
            std::fs::remove_file(&archive).unwrap();
        }
    }
    panic!("no kill has met an open flush");
}
