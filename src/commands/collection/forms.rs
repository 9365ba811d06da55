//! Commands on packed collections and on trees. The internal database is never packed, so it serves as the reference.

use crate::commands::testing::Bench;
use crate::engine::{Incoming, Locked};
use crate::env::rng::Sampler;
use crate::types::{ActorIndex, Database};

const LISTINGS: [&str; 5] = [
    "HGETALL h",
    "HSCAN h 0 COUNT 1000",
    "LRANGE l 0 -1",
    "ZRANGE z 0 -1 WITHSCORES",
    "SORT s ALPHA",
];

/// `N` stands for a name, `V` for a value, `I` for a small number and `S` for a score.
const COMMANDS: &[&str] = &[
    "HSET h N V N V N V",
    "HSET h N V",
    "HSETNX h N V",
    "HINCRBY h N I",
    "HDEL h N N",
    "HGET h N",
    "HKEYS h",
    "SADD s N N N",
    "SREM s N N",
    "SMOVE s t N",
    "SMEMBERS s",
    "SINTERCARD 2 s t",
    "SUNIONSTORE t t s",
    "SSCAN s 0 COUNT 3",
    "ZADD z S N S N S N",
    "ZINCRBY z S N",
    "ZREM z N",
    "ZPOPMIN z",
    "ZPOPMAX z 2",
    "ZRANK z N",
    "ZSCORE z N",
    "ZCOUNT z S +inf",
    "ZREVRANGEBYSCORE z +inf S LIMIT 1 3",
    "ZREMRANGEBYRANK z I I",
    "RPUSH l V V V",
    "LPUSH l V V",
    "LPOP l",
    "RPOP l 2",
    "LSET l I V",
    "LINSERT l BEFORE V V",
    "LREM l -1 V",
    "LINDEX l I",
    "LPOS l V RANK -1",
    "LMOVE l l LEFT RIGHT",
    "LMOVEM l l RIGHT LEFT COUNT 3 BULK",
    "LTRIM l 1 -2",
    "PEXPIRE h 100000",
    "PERSIST h",
    "OBJECT ENCODING h",
    "OBJECT ENCODING l",
    "OBJECT ENCODING s",
];

fn command(sampler: &mut Sampler, names: usize) -> String {
    let words = COMMANDS[sampler.below(COMMANDS.len())].split(' ');
    let words = words.map(|word| match (word, sampler.below(names)) {
        ("N" | "V", 0) => "x".repeat(65),
        ("N", number) => number.to_string(),
        ("V", number) => (number % 9).to_string(),
        ("I", number) => (number as i64 % 7 - 3).to_string(),
        ("S", number) => (number as f64 % 11.0 / 4.0 - 1.0).to_string(),
        _ => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Commands that fill each collection with this many elements.
fn fill(count: usize) -> [String; 4] {
    let each = |words: fn(usize) -> String| (1..=count).map(words).collect::<String>();
    [
        format!("HSET h{}", each(|at| format!(" {at} 1"))),
        format!("SADD s{}", each(|at| format!(" {at}"))),
        format!("ZADD z{}", each(|at| format!(" {} {at}", at % 5))),
        format!("RPUSH l{}", each(|at| format!(" {}", at % 9))),
    ]
}

fn digest(bench: &Bench, key: &str) -> Option<u64> {
    let keyspace = &bench.node.keyspace;
    let actors = keyspace.actors.lock().entries().to_vec();
    let (place, database) = (keyspace.place(key.as_bytes()), bench.session.database);
    keyspace.digest(database, place, key.as_bytes(), &actors)
}

#[test]
#[ignore = "second tier: slow"]
fn replies_are_the_same_in_both_forms() {
    for (seed, count) in [(1, 3), (2, 10), (3, 126), (4, 510)] {
        let (mut bench, sampler) = (Bench::new(), &mut Sampler::seeded(seed));
        let random = (0..600).map(|_| command(sampler, 2 * count));
        for line in fill(count)
            .into_iter()
            .chain(random)
            .chain(LISTINGS.map(String::from))
        {
            let [packed, tree] = [Database(0), Database::INTERNAL].map(|database| {
                bench.session.database = database;
                bench.run(&line)
            });
            assert_eq!(packed, tree, "seed {seed}: {line}");
        }
    }
}

#[test]
#[ignore = "second tier: slow"]
fn replicas_of_different_forms_converge() {
    for (seed, count) in [(5, 4), (6, 12), (7, 126)] {
        let (mut pair, sampler) = (Bench::apart(), &mut Sampler::seeded(seed));
        pair[1].session.database = Database::INTERNAL;
        for line in fill(count) {
            pair[0].run(&line);
        }
        for round in 0..60 {
            Bench::meet(&mut pair);
            for line in LISTINGS {
                let [packed, tree] = pair.each_mut().map(|bench| bench.run(line));
                let is_by_hash = line.starts_with('H') && packed.contains("xxx");
                assert!(packed == tree || is_by_hash, "{seed} {round} {line}");
            }
            for key in ["h", "s", "z", "l"] {
                assert_eq!(digest(&pair[0], key), digest(&pair[1], key), "{key}");
            }
            for _ in 0..8 {
                pair.iter().for_each(|bench| bench.pass(3));
                pair[sampler.below(2)].run(&command(sampler, 2 * count));
            }
        }
    }
}

#[test]
fn a_collection_takes_little_memory_in_both_forms() {
    let mut bench = Bench::new();
    let usage = |bench: &mut Bench, key: &str| -> usize {
        let reply = bench.run(&format!("MEMORY USAGE {key}"));
        reply[1..].parse().expect("a number")
    };
    for (count, most) in [(5, 130), (128, 2_000)] {
        bench.run("DEL h s z l");
        for line in fill(count) {
            bench.run(&line);
        }
        for key in ["h", "s", "z", "l"] {
            assert!(usage(&mut bench, key) < most, "{key} of {count}");
        }
    }
    bench.check(&[("RPUSH l 1", ":129"), ("OBJECT ENCODING l", "quicklist")]);
    assert!((1_400..2_500).contains(&usage(&mut bench, "l")));
    bench.check(&[("RPOP l", "1"), ("OBJECT ENCODING l", "listpack")]);
    assert!(usage(&mut bench, "l") < 2_000);
}

#[test]
fn a_small_hash_lists_its_fields_in_insertion_order() {
    let long = format!("HSET h m {}", "x".repeat(65));
    Bench::new().check(&[
        ("HSET h z 1 a 2 m 3", ":3"),
        ("HINCRBY h c 4", ":4"),
        ("HSET h b 5 z 6", ":1"),
        ("HINCRBY h a 1", ":3"),
        ("HSET h c 7 a 8", ":0"),
        ("HGETALL h", "[z, 6, a, 8, m, 3, c, 7, b, 5]"),
        ("HDEL h z", ":1"),
        ("HSET h z 9", ":1"),
        ("HSCAN h 0 COUNT 1", "[0, [a, 8, m, 3, c, 7, b, 5, z, 9]]"),
        (&long, ":0"),
        ("HKEYS h", "[a, m, c, b, z]"),
        ("HSET h m 0", ":0"),
        ("RENAME h g", "+OK"),
        ("HVALS g", "[8, 0, 7, 5, 9]"),
    ]);
}

/// Repair and backups carry only the last version of each field.
#[test]
fn a_replica_that_gets_the_whole_record_has_the_same_order() {
    let [mut from, mut to] = Bench::apart();
    from.check(&[("HSET h z 1 a 2 m 3", ":3"), ("HSET h a 4 z 5", ":0")]);
    let (keyspace, now) = (&from.node.keyspace, from.node.clock.wall());
    let mut locked = Locked::new(keyspace, Database(0), now, &mut from.write_batch);
    locked.locks.lock_all();
    let record = locked.export(keyspace.place(b"h"), b"h").encoded();
    let (names, keyspace) = (keyspace.actors.lock().clone(), &to.node.keyspace);
    let intern = |actor: &_| keyspace.actors.lock().intern(*actor).0;
    let actors: Vec<ActorIndex> = names.entries().iter().map(intern).collect();
    let mut keys = Locked::new(keyspace, Database(0), now, &mut to.write_batch);
    keys.locks.lock_all();
    let absorbed = keys.replica().absorb(&Incoming {
        place: keyspace.place(b"h"),
        key: b"h",
        record: &record.expect("it exists"),
        actors: &actors,
    });
    absorbed.expect("it decodes");
    drop(keys);
    to.check(&[("HGETALL h", "[z, 5, a, 4, m, 3]"), ("TTL h", ":-1")]);
}
