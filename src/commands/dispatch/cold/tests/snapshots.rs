//! A snapshot keeps its content through writes, flushes and evictions, and its slices restore a collection on disk.

use super::*;
use crate::node::Node;
use crate::node::backup::{Answer, Collector, Frame, SavedValue, SnapshotSteps, Step};
use crate::types::PartitionId;

const READS: [&str; 7] = [
    "LRANGE l 0 -1",
    "SORT s ALPHA",
    "HGETALL h",
    "ZRANGE z 0 -1 WITHSCORES",
    "MGET k0 k1 k2 k3",
    "LRANGE small 0 -1",
    "PEXPIRETIME h",
];

fn contents(mut run: impl FnMut(&str) -> String) -> [String; 7] {
    READS.map(|line| {
        if line.starts_with('H') {
            sorted(&run(line))
        } else {
            run(line)
        }
    })
}

fn step(node: &Arc<Node>, id: u64, step: Step) -> Answer {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime
        .expect("a runtime")
        .block_on(SnapshotSteps::new(node, id).run(step))
}

fn freeze(node: &Arc<Node>, id: u64) {
    step(node, id, Step::Pause { lease_ms: 100 });
    step(
        node,
        id,
        Step::Freeze {
            decided: Vec::new(),
        },
    );
    assert_eq!(step(node, id, Step::Resume), Answer::Done);
}

/// Each key with its record. `meanwhile` runs after each page.
fn read(node: &Arc<Node>, id: u64, mut meanwhile: impl FnMut()) -> Vec<(Box<[u8]>, Vec<u8>)> {
    let (mut partition, mut collector, mut all) =
        (PartitionId(0), Collector::default(), Vec::new());
    while partition.0 < 16 {
        let answer = step(node, id, Step::Read { partition });
        let Answer::Page { frame, has_more } = answer else {
            panic!("{answer:?}")
        };
        let Some(Frame::Pieces { pieces }) = Frame::decode(&frame) else {
            panic!("no page")
        };
        for mut key in pieces.into_iter().filter_map(|piece| collector.add(piece)) {
            all.push((
                key.position.key.clone(),
                key.take_record().expect("a record"),
            ));
        }
        partition.0 += u16::from(!has_more);
        meanwhile();
    }
    all
}

fn write(pair: &mut Pair, rng: &mut Sampler) {
    let (n, k) = (rng.below(LARGE), rng.below(4));
    pair.run(&match rng.below(6) {
        0 => format!("LPOP l;RPUSH l new{n};LSET l 0 set{k}"),
        1 => format!("SREM s m{n};SADD s new{n}"),
        2 => format!("HDEL h f{n};HINCRBY h f{} 3;EXPIRE h 1{n}", n / 2),
        3 => format!("ZPOPMIN z;ZADD z {n} {}", member(n)),
        4 => format!("APPEND k{k} {n};RPUSH small {n}"),
        _ => format!("DEL k{k};LPOP small"),
    });
}

#[test]
#[ignore = "second tier: slow"]
fn overlapping_snapshots_keep_their_content_on_both_engines() {
    let ((mut pair, _), rng) = (Pair::filled("l h"), &mut Sampler::seeded(1));
    let nodes = [Arc::clone(&pair.0.bench.node), Arc::clone(&pair.1.node)];
    let mut expected = Vec::new();
    for id in 0..4 {
        nodes.iter().for_each(|node| freeze(node, id));
        expected.push(contents(|line| pair.1.run(line)));
        (0..20).for_each(|_| write(&mut pair, rng));
        if id == 1 {
            pair.0.make_cold();
            (0..20).for_each(|_| write(&mut pair, rng));
        }
    }
    for (id, expected) in (0..).zip(expected) {
        if id == 3 {
            pair.run("DEL h;FLUSHALL");
            pair.0.make_cold();
        }
        for (engine, node) in nodes.iter().enumerate() {
            let mut restored = Bench::new();
            for (key, record) in read(node, id, || write(&mut pair, rng)) {
                restored.run_bytes(&[b"RING", b"RESTORE", &key, &record]);
            }
            let found = contents(|line| restored.run(line));
            let wrong = found
                .iter()
                .zip(&expected)
                .position(|(found, expected)| found != expected);
            assert_eq!(wrong, None, "snapshot {id} of engine {engine}");
        }
    }
}

#[test]
#[ignore = "second tier: slow"]
fn slices_restore_a_collection_without_loading_it() {
    let ((mut pair, whole_bytes), rng) = (Pair::filled("h"), &mut Sampler::seeded(2));
    (0..40).for_each(|_| write(&mut pair, rng));
    freeze(&pair.1.node, 0);
    let saved = read(&pair.1.node, 0, || {});
    let (_, record) = saved
        .iter()
        .find(|(key, _)| **key == *b"h")
        .expect("the hash");
    for appends in [false, true] {
        let (value, mut target) = (SavedValue::of(&[record]).expect("a record"), OnDisk::new());
        let slices = if appends {
            value.element_slices(pair.1.node.clock.wall(), 90_000)
        } else {
            value.merge_slices(90_000)
        };
        for slice in slices.expect("slices") {
            let mut words: Vec<&[u8]> = vec![b"RING", b"RESTORE", b"h", &slice];
            words.extend(appends.then_some(b"APPEND".as_slice()));
            assert_eq!(render(&target.run_words(&words)).0, "taken");
            assert!(
                target.bytes() < whole_bytes / 2,
                "{} of {whole_bytes}",
                target.bytes()
            );
            target.make_cold();
        }
        assert_eq!(
            sorted(&target.run("HGETALL h")),
            sorted(&pair.1.run("HGETALL h"))
        );
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_snapshot_that_is_not_read_fails_instead_of_growing() {
    let mut bench = Bench::new();
    bench.run("SET {t} v");
    freeze(&bench.node, 0);
    let mut key = [b"{t}".as_slice(), &vec![0; 16 << 20]].concat();
    for round in 0..17 {
        key[3] = round;
        // Opens the key for writing, and stores nothing.
        assert_eq!(bench.run_bytes(&[b"HDEL", &key, b"field"]), b":0\r\n");
    }
    let partition = bench.node.keyspace.partition_of(b"t");
    let answer = step(&bench.node, 0, Step::Read { partition });
    assert!(
        matches!(&answer, Answer::Refused { reason } if reason.contains("too much data")),
        "{answer:?}"
    );
}

/// The reader seals the first snapshot, and a flush the second. Each takes several steps.
#[test]
#[ignore = "second tier: slow"]
fn a_large_partition_is_sealed_with_its_flushed_and_unflushed_keys() {
    const KEYS: usize = 6_000;
    let set_all = |disk: &mut OnDisk, step: usize, value: &str| {
        for n in (0..KEYS).step_by(step) {
            disk.run(&format!("SET {{t}}{n} {value}"));
        }
    };
    for is_flushed in [false, true] {
        let mut disk = OnDisk::new();
        set_all(&mut disk, 1, "flushed");
        disk.make_cold();
        set_all(&mut disk, 2, "unflushed");
        let node = Arc::clone(&disk.bench.node);
        freeze(&node, 0);
        set_all(&mut disk, 5, "later");
        if is_flushed {
            disk.make_cold();
        }
        let saved = read(&node, 0, || {});
        let count = |value: &[u8]| saved.iter().filter(|it| it.1.ends_with(value)).count();
        let counts = [b"unflushed".as_slice(), b"flushed", b"later"].map(count);
        assert_eq!(counts, [KEYS / 2, KEYS, 0]);
    }
}
