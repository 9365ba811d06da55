//! Commands on copies.

use super::*;
use crate::commands::Registry;
use crate::commands::testing::Bench;
use crate::rdb;

fn held(key: &str, value: Option<&str>, deadline_ms: u64) -> Held {
    Held {
        database: Database(0),
        key: key.as_bytes().into(),
        payload: value.map(|value| rdb::dump_string(value.as_bytes())),
        deadline_ms,
    }
}

fn ran(line: &str, held: &[Held]) -> Made {
    ran_at(&mut Bench::new(), line, held)
}

fn ran_at(bench: &mut Bench, line: &str, held: &[Held]) -> Made {
    let words = OwnedArgv::from_words(line.split(' ').map(str::as_bytes));
    let name = words.argv().get(0).unwrap();
    let command = Registry::get().find(name).unwrap();
    let stats = WorkerStats::new(Registry::get().len());
    let node = std::sync::Arc::clone(&bench.node);
    Scratch::run(
        (&node, &stats),
        &mut bench.session,
        (command, words.argv()),
        (held, &mut Again::new(&node, command)),
    )
    .unwrap()
    .expect("none of them is an excerpt")
}

fn set(key: &str, value: &str, deadline_ms: u64) -> Touched {
    Touched::Set {
        database: Database(0),
        key: key.as_bytes().into(),
        payload: rdb::dump_string(value.as_bytes()),
        deadline_ms,
    }
}

/// Deduplication must not be quadratic: 100,000 keys would stall the worker.
#[test]
fn a_key_that_is_named_twice_is_read_once() {
    for (line, wanted) in [
        ("SUNION c a c b a", [(0, "a"), (0, "b"), (0, "c")]),
        ("COPY b a DB 1", [(0, "a"), (0, "b"), (1, "a")]),
    ] {
        let words = OwnedArgv::from_words(line.split(' ').map(str::as_bytes));
        let name = words.argv().get(0).unwrap();
        let command = Registry::get().find(name).unwrap();
        let keys = keys_of(command, words.argv(), Database(0));
        let keys = keys.iter().map(|(database, key)| (database.0, &**key));
        let wanted = wanted.map(|(database, key): (u8, &str)| (database, key.as_bytes()));
        assert_eq!(keys.collect::<Vec<_>>(), wanted, "{line}");
    }
}

/// Otherwise `SUNIONSTORE a a b` would drop members that were added to `a` after it was read.
#[test]
fn a_command_that_reads_its_destination_amends_it() {
    for (line, wanted) in [
        ("EVAL return(1) 2 a b", true),
        ("EVAL_RO return(1) 2 a b", false),
        ("SUNIONSTORE a a b", true),
        ("SUNIONSTORE c a b", false),
        ("SUNION a a b", false),
        ("ZUNIONSTORE a 2 a b", true),
        ("BITOP OR a b a", true),
        ("PFMERGE a a b", false),
        ("RENAME a b", false),
    ] {
        let words = OwnedArgv::from_words(line.split(' ').map(str::as_bytes));
        let name = words.argv().get(0).unwrap();
        let command = Registry::get().find(name).unwrap();
        assert_eq!(amends(command, words.argv()), wanted, "{line}");
    }
}

#[test]
fn a_rename_sets_one_and_removes_one() {
    let at = 1_900_000_000_000;
    let made = ran(
        "RENAME a b",
        &[held("a", Some("1"), at), held("b", None, 0)],
    );
    let gone = Touched::Gone {
        database: Database(0),
        key: b"a"[..].into(),
    };
    assert_eq!(made.reply, b"+OK\r\n");
    assert_eq!(made.touched, [gone, set("b", "1", at)]);
}

#[test]
fn failed_and_read_only_commands_change_nothing() {
    let none = [held("a", None, 0), held("b", Some("x"), 0)];
    let made = ran("RENAME a b", &none);
    assert_eq!(made.reply, b"-ERR no such key\r\n");
    assert_eq!(made.touched, []);
    let both = [
        held("a", Some("ohmytext"), 0),
        held("b", Some("mynewtext"), 0),
    ];
    let made = ran("LCS a b", &both);
    assert_eq!(made.reply, b"$6\r\nmytext\r\n");
    assert_eq!(made.touched, []);
    let made = ran("RENAMENX a b", &both);
    assert_eq!(
        (made.reply.as_slice(), made.touched),
        (&b":0\r\n"[..], vec![])
    );
}

#[test]
fn a_failed_script_keeps_its_earlier_writes() {
    let none = [held("a", None, 0), held("b", None, 0)];
    for (end, told) in [
        ("return(redis.error_reply('LIMIT'))", "-ERR LIMIT"),
        ("redis.call('lpush',KEYS[1],2)", "-WRONGTYPE"),
    ] {
        let script = format!("redis.call('set',KEYS[1],1);{end}");
        let made = ran(&format!("EVAL {script} 2 a b"), &none);
        assert!(made.reply.starts_with(told.as_bytes()), "{end}");
        assert_eq!(made.touched, [set("a", "1", 0)], "{end}");
    }
}

/// A subscriber may read the keys as soon as it gets the message.
#[test]
fn script_messages_are_deferred_until_the_writes_are_stored() {
    let mut bench = Bench::new();
    let handle = std::sync::Arc::clone(&bench.session.handle);
    bench.node.pubsub.subscribe("done".into(), &handle);
    bench.node.pubsub.psubscribe("d*".into(), &handle);
    bench.node.pubsub.psubscribe("x*".into(), &handle);
    let none = [held("a", None, 0), held("b", None, 0)];
    let script = "return(redis.call('publish','done','x'))";
    let made = ran_at(&mut bench, &format!("EVAL {script} 2 a b"), &none);
    assert_eq!(made.reply, b":2\r\n");
    let mut heard = Vec::new();
    handle.mailbox.drain(&mut heard);
    assert_eq!(heard, b"");
    let published = made.published.iter().map(|words| words.argv().get(2));
    assert_eq!(published.collect::<Vec<_>>(), [Some(&b"x"[..])]);
}

/// Changes in other databases are not written back, so MOVE would lose its key.
#[test]
fn a_script_stays_in_the_database_of_its_client() {
    let keys = [held("a", Some("1"), 0), held("b", None, 0)];
    let refused = "-ERR a script with keys on several nodes";
    for calls in [
        "redis.call('move',KEYS[1],1)",
        "redis.call('copy',KEYS[1],KEYS[2],'DB',1)",
        "redis.call('select',1);redis.call('set',KEYS[2],2)",
    ] {
        let made = ran(&format!("EVAL {calls} 2 a b"), &keys);
        assert!(made.reply.starts_with(refused.as_bytes()), "{calls}");
        assert_eq!(made.touched, [], "{calls}");
    }
    let there = "redis.call('copy',KEYS[1],KEYS[2],'DB',0)";
    let made = ran(&format!("EVAL {there} 2 a b"), &keys);
    assert_eq!(made.touched, [set("b", "1", 0)]);
}

#[test]
fn bitop_writes_its_destination_alone() {
    let keys = [
        held("to", None, 0),
        held("a", Some("\x03"), 0),
        held("b", Some("\x05"), 0),
    ];
    let made = ran("BITOP AND to a b", &keys);
    assert_eq!(made.reply, b":1\r\n");
    assert_eq!(made.touched, [set("to", "\x01", 0)]);
}
#[test]
fn collections_are_copied_too() {
    let collection = |words: &str| {
        let mut bench = Bench::new();
        bench.run(words);
        let key = words.split(' ').nth(1).unwrap();
        let reply = bench.run_bytes(&[b"DUMP", key.as_bytes()]);
        let head = reply.iter().position(|byte| *byte == b'\n').unwrap();
        reply[head + 1..reply.len() - 2].to_vec()
    };
    let of = |key: &str, payload: Option<Vec<u8>>| Held {
        payload,
        ..held(key, None, 0)
    };
    let (one, two) = (collection("SADD a x y"), collection("SADD b y z"));
    let keys = [of("a", Some(one)), of("b", Some(two)), of("to", None)];
    assert_eq!(ran("SINTER a b", &keys).reply, b"*1\r\n$1\r\ny\r\n");
    let made = ran("SINTERSTORE to a b", &keys);
    assert_eq!(made.reply, b":1\r\n");
    let stored = Touched::Set {
        database: Database(0),
        key: b"to"[..].into(),
        payload: collection("SADD to y"),
        deadline_ms: 0,
    };
    assert_eq!(made.touched, [stored]);
    let wrong = ran("GET a", &keys);
    assert!(wrong.reply.starts_with(b"-WRONGTYPE") && wrong.touched.is_empty());
}

#[test]
fn a_script_that_the_server_stops_changes_no_key() {
    for (end, touched) in [("error('own')", 1), ("string.rep('x',2^27)", 0)] {
        let made = ran(
            &format!("EVAL redis.call('SET',KEYS[1],1){end} 1 a"),
            &[held("a", None, 0)],
        );
        assert!(made.reply.starts_with(b"-ERR"));
        assert_eq!(made.touched.len(), touched, "{end}");
    }
}
