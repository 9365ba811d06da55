//! Tests scripts on partial copies of large collections, as a remote coordinator runs them.

use super::*;
use crate::commands::Registry;
use crate::commands::scratch::{Again, Held, Scratch, Touched};
use crate::node::status::stats::WorkerStats;
use crate::record::Kind;
use crate::replication::rpc::bulk;
use crate::resp::OwnedArgv;
use crate::types::Database;

/// Runs a script on a copy of its only key, and writes the changes back. Returns the reply, and whether the entire
/// collection was copied.
fn on_copy(seat: &mut OnDisk, line: &str, key: &[u8]) -> (String, bool) {
    let words = OwnedArgv::from_words(line.split(' ').map(str::as_bytes));
    let command = Registry::get().find(b"eval").expect("a command");
    let (node, stats) = (
        Arc::clone(&seat.bench.node),
        WorkerStats::new(Registry::get().len()),
    );
    let mut again = Again::new(&node, command);
    let (made, is_whole) = loop {
        let lacked = again.lacked(Database(0), key);
        let read = match &lacked {
            Some(lacked) => seat.run_words(&[b"DUMPPART", key, lacked]),
            None => seat.run_words(&[b"DUMP", key]),
        };
        let held = [Held {
            database: Database(0),
            key: key.into(),
            payload: bulk(&read).map(Vec::from),
            deadline_ms: 0,
        }];
        let (session, call) = (&mut seat.bench.session, (command, words.argv()));
        let made = Scratch::run((&node, &stats), session, call, (&held, &mut again));
        if let Some(made) = made.expect("it parses") {
            break (made, lacked.is_none());
        }
    };
    for touched in &made.touched {
        let written = match touched {
            Touched::Changed { changes, .. } => {
                seat.run_words(&[b"RESTOREPART", key, b"0", changes])
            }
            Touched::Set { payload, .. } => {
                seat.run_words(&[b"RESTORE", key, b"0", payload, b"REPLACE"])
            }
            other => panic!("{other:?}"),
        };
        assert_eq!(written, b"+OK\r\n");
    }
    (render(&made.reply).0, is_whole)
}

#[test]
#[ignore = "second tier: slow"]
fn scripts_on_partial_copies_behave_as_on_full_ones() {
    for (seed, key) in [(4, "l"), (5, "z"), (6, "x")] {
        let (mut pair, _) = Pair::filled(key);
        let (mut rng, mut wholes) = (Sampler::seeded(seed), 0);
        for step in 0..150 {
            let mut one = || random_command(key, &mut rng);
            let line = script(&[one(), one(), one()], key);
            let (reply, is_whole) = on_copy(&mut pair.0, &line, key.as_bytes());
            let hot = pair.1.run(&line);
            assert!(reply == hot, "{line}: {reply:.400} is not {hot:.400}");
            wholes += usize::from(is_whole);
            if step % 6 == 0 {
                pair.0.make_cold();
            }
        }
        assert!(wholes < 50, "all of {key} was read {wholes} times");
        let all = if key == "l" { "LRANGE" } else { "ZRANGE" };
        pair.run(&format!("{all} {key} 0 -1"));
    }
}

/// Otherwise each rerun would need a different element, until the entire collection was loaded.
#[test]
fn a_restarted_script_gets_the_same_time_and_random_numbers() {
    let (Pair(mut seat, _), whole) = Pair::filled("s");
    for line in [
        "EVAL return(redis.call('SADD',KEYS[1],table.concat(redis.call('TIME')))) 1 s",
        "EVAL return(redis.call('SADD',KEYS[1],redis.call('SPOP',KEYS[1])..'!')) 1 s",
        "EVAL return(redis.call('SADD',KEYS[1],math.random())) 1 s",
        // If these could catch the error for an unloaded element, they would loop until killed.
        "EVAL repeat(type)(0)until(redis.pcall('SISMEMBER',KEYS[1],'no')==0)return(1) 1 s",
        "EVAL repeat(type)(0)until(pcall(redis.call,'SISMEMBER',KEYS[1],'no'))return(1) 1 s",
    ] {
        assert_eq!(on_copy(&mut seat, line, b"s"), (":1".to_owned(), false));
        assert!(seat.bytes() * 5 < whole);
    }
    assert_eq!(seat.run("SCARD s"), format!(":{}", LARGE + 2));
}

/// A restart for each argument would cost as much as loading the entire collection.
#[test]
fn elements_named_in_script_arguments_are_fetched_together() {
    let (Pair(mut seat, _), whole) = Pair::filled("s");
    let each = "for\t_,m\tin\tipairs(ARGV)do\tredis.call('SADD',KEYS[1],m)end";
    let names: Vec<String> = (0..200).map(|number| format!("new{number}")).collect();
    let line = format!("EVAL {each}\treturn(1) 1 s {}", names.join(" "));
    assert_eq!(on_copy(&mut seat, &line, b"s"), (":1".to_owned(), false));
    assert!(seat.bytes() * 5 < whole);
    assert_eq!(seat.run("SCARD s"), format!(":{}", LARGE + 200));
}

#[test]
fn invalid_partial_payloads_are_rejected() {
    let (Pair(mut seat, _), _) = Pair::filled("l z");
    let (list, sorted) = (Kind::List as u8, Kind::SortedSet as u8);
    for (key, changes) in [
        (b"l", &[255, 1, list, 1, 1, b'p', 1, b'v'][..]),
        (b"l", &[255, 1, Kind::String as u8]),
        (b"l", &[255, 2, list]),
        (b"z", &[255, 1, sorted, 1, 1, b'm', 1, 0]),
        (
            b"z",
            &[255, 1, sorted, 1, 1, b'm', 8, 0, 0, 0, 0, 0, 0, 248, 127],
        ),
        (b"z", &[255, 1, sorted, 0, 9, b'm']),
    ] {
        let refused = seat.run_words(&[b"RESTOREPART", key, b"0", changes]);
        assert_eq!(refused, b"-ERR Bad data format\r\n", "{changes:?}");
    }
    let other = seat.run_words(&[b"RESTOREPART", b"z", b"0", &[255, 1, list]]);
    assert!(other.starts_with(b"-WRONGTYPE"));
    // This name is too long for the LSM tree.
    let long = [
        &[5, 0, 1][..],
        &[0; 8],
        &[128, 128, 4],
        &vec![b'm'; 1 << 16],
        &[255; 8],
        &[0],
    ]
    .concat();
    assert_eq!(
        seat.run_words(&[b"DUMPPART", b"z", &long]),
        b"-ERR Bad data format\r\n"
    );
    assert_eq!(seat.run("DUMPPART l x"), "-ERR Bad data format");
}

/// A context that covers every dot of the partial copy must not delete the entire set.
#[test]
fn delctx_on_a_partial_copy_keeps_unseen_elements() {
    let (Pair(mut seat, _), _) = Pair::filled("s");
    let versions = seat.run("GETVERSIONS s");
    let context = elements(&versions).next().expect("a context");
    seat.run("SADD s unseen");
    on_copy(
        &mut seat,
        &format!("EVAL redis.call('DELCTX',KEYS[1],'{context}') 1 s"),
        b"s",
    );
    assert_eq!(seat.run("SISMEMBER s unseen"), ":1");
}
