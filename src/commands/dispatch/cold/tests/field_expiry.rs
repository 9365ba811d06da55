//! Tests that a hash with field TTLs gives the same replies from disk as from memory, without being fully loaded.
//!
//! A `Pair` runs each command on both engines and compares the replies. `make_cold` flushes and evicts all keys, and `pass`
//! advances the clock.

use super::*;
use crate::commands::hash::tests::expiry::{all_ttls, filling, random_command};

const FIELDS: usize = 4_000;

fn filled() -> Pair {
    let mut pair = Pair(OnDisk::new(), Bench::new());
    filling(FIELDS).for_each(|line| pair.run(&line));
    pair
}

impl OnDisk {
    fn reclaim_fields(&mut self) -> usize {
        let removed = self.bench.reclaim_fields();
        // Any command commits the pending write batch.
        self.run("PING");
        removed
    }
}

impl Pair {
    fn pass(&self, millis: u64) {
        self.0.bench.pass(millis);
        self.1.pass(millis);
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_partly_loaded_hash_behaves_like_a_full_one() {
    let (mut pair, mut rng) = (filled(), Sampler::seeded(1));
    let (whole, mut in_part) = (pair.0.bytes(), 0);
    for step in 0..80 {
        if step % 4 == 0 {
            pair.0.make_cold();
        }
        pair.pass(4);
        let mut one = || random_command(FIELDS, &mut rng);
        match step % 5 {
            0 => pair.run(&format!("MULTI;{};{};EXEC", one(), one())),
            1 => pair.run(&script(&[one(), one()], "h")),
            _ => pair.run(&one()),
        }
        for field in elements(&pair.0.run("HRANDFIELD h 3")) {
            pair.1.check(&[(&format!("HEXISTS h {field}"), ":1")]);
        }
        if step % 7 == 0 {
            pair.0.reclaim_fields();
        }
        in_part += usize::from(pair.0.bytes() * 2 < whole);
    }
    assert!(in_part > 60, "it was in part after {in_part} steps");
    pair.0.make_cold();
    pair.run(&format!(
        "HLEN h;COPY h copy;HGETALL copy;{}",
        all_ttls("copy", FIELDS)
    ));
}

/// After the HDEL, the header still stores the deleted field's expiry time as the latest one.
#[test]
fn a_hash_on_disk_ends_with_its_last_field_although_a_later_one_was_deleted() {
    let mut pair = filled();
    pair.run("HSETEX h PX 5000 FIELDS 1 last 1");
    pair.0.make_cold();
    pair.run("HDEL h last");
    pair.0.make_cold();
    pair.pass(999);
    pair.run("EXISTS h");
    pair.0.make_cold();
    pair.pass(1);
    assert_eq!(pair.0.run("EXISTS h"), ":0");
    pair.0.reclaim_fields();
    assert_eq!(pair.0.run("DBSIZE"), ":0");
}

#[test]
fn the_gc_scan_finds_expired_fields_that_are_only_on_disk() {
    let mut pair = filled();
    pair.0.make_cold();
    pair.pass(100);
    let mut removed = 0;
    for _ in 0..12_000 {
        removed += pair.0.reclaim_fields();
        if removed >= FIELDS / 10 {
            break;
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    assert_eq!(removed, FIELDS / 10);
    pair.0.make_cold();
    pair.run("HLEN h");
}

#[test]
#[ignore = "second tier: slow"]
fn swapdb_moves_keys_that_are_only_on_disk() {
    let mut pair = filled();
    pair.run("SET s 1 PX 500;SELECT 1;RPUSH s a b");
    pair.0.make_cold();
    pair.run("SWAPDB 0 1");
    pair.0.make_cold();
    pair.run(&format!(
        "GET s;PTTL s;{};SELECT 0;LRANGE s 0 -1",
        all_ttls("h", FIELDS)
    ));
    assert_eq!(pair.0.run("DBSIZE"), ":1");
}
