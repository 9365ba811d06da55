//! Transactions through the dispatcher.

use crate::commands::testing::Bench;
use crate::commands::{KeySpec, Registry};

#[test]
fn queued_commands_run_as_one() {
    let mut bench = Bench::new();
    bench.check(&[
        ("MULTI", "+OK"),
        ("SET a 1", "+QUEUED"),
        ("INCR a", "+QUEUED"),
        ("GET", "-ERR wrong number of arguments for 'get' command"),
        (
            "EXEC",
            "-EXECABORT Transaction discarded because of previous errors.",
        ),
        ("GET a", "nil"),
        ("MULTI", "+OK"),
        ("SET a x", "+QUEUED"),
        ("INCR a", "+QUEUED"),
        ("GET a", "+QUEUED"),
        (
            "EXEC",
            "[+OK, -ERR value is not an integer or out of range, x]",
        ),
        ("DISCARD", "-ERR DISCARD without MULTI"),
    ]);
}

#[test]
fn an_add_that_changes_nothing_does_not_abort_a_watch() {
    let mut bench = Bench::new();
    bench.check(&[("SADD s a", ":1"), ("ZADD z 1 a", ":1")]);
    for (writes, exec) in [
        ("SADD s a; SADD s a a; ZADD z 1 a; ZINCRBY z 0 a", "[]"),
        ("SADD other a; SMOVE other s a", "[]"),
        ("SADD s b; SADD s a", "nil"),
        ("SADD s a; SREM s b", "nil"),
        ("SADD s c; SREM s c; SADD s a", "nil"),
        ("ZADD z 2 a; ZADD z 2 a", "nil"),
        ("SADD s a; ZADD z 2 a", "[]"),
    ] {
        bench.run("WATCH s z");
        for write in writes.split("; ") {
            bench.run(write);
        }
        bench.run("MULTI");
        assert_eq!(bench.run("EXEC"), exec, "{writes}");
    }
}

#[test]
fn an_add_that_watch_does_not_see_still_wins_over_a_concurrent_removal() {
    let (before, shown) = (["SADD s a"], [("SMEMBERS s", "[a]")]);
    crate::commands::testing::apart(&before, &["WATCH s", "SADD s a"], &["SREM s a"], &shown);
}

#[test]
fn monitor_shows_where_a_transaction_ends() {
    let mut bench = Bench::new();
    bench.run("MONITOR");
    // A monitor may not access keys, so clear the flag. The mailbox still receives the lines.
    bench.session.monitor = false;
    for line in ["MULTI", "SET a 1", "exec", "GET a"] {
        bench.run(line);
    }
    let mut seen = Vec::new();
    bench.session.handle.mailbox.drain(&mut seen);
    let seen = String::from_utf8(seen).expect("text");
    let shown: Vec<_> = seen
        .lines()
        .filter_map(|line| line.split("] ").nth(1))
        .collect();
    let wanted = [
        "\"MULTI\"",
        "\"SET\" \"a\" \"1\"",
        "\"exec\"",
        "\"GET\" \"a\"",
    ];
    assert_eq!(shown, wanted);
}

#[test]
fn a_monitor_cannot_access_keys() {
    let refused = "-ERR Replica can't interact with the keyspace";
    let mut bench = Bench::new();
    bench.check(&[
        ("MONITOR", "+OK"),
        ("GET a", refused),
        ("SET a 1", refused),
        ("PUBLISH a x", refused),
        ("PING", "+PONG"),
    ]);
    // Pending MONITOR lines precede the reply.
    let reply = bench.run_bytes(&[b"RESET"]);
    assert!(reply.ends_with(b"+RESET\r\n"));
    assert!(!String::from_utf8_lossy(&reply).contains("\"RESET\""));
    bench.check(&[("GET a", "nil")]);
}

/// Queued commands use memory too, and the client learns early that the transaction will fail.
#[test]
fn full_memory_rejects_queued_writes() {
    let mut bench = Bench::new();
    bench.check(&[("SET k v", "+OK")]);
    let bound = &bench.node.keyspace.eviction.bound;
    bound.store(1, std::sync::atomic::Ordering::Relaxed);
    bench.check(&[
        ("MULTI", "+OK"),
        ("DEL k", "+QUEUED"),
        (
            "SET k w",
            "-OOM command not allowed when used memory > 'maxmemory'.",
        ),
        (
            "EXEC",
            "-EXECABORT Transaction discarded because of previous errors.",
        ),
        ("GET k", "v"),
    ]);
}

#[test]
fn an_exec_that_cannot_be_executed_ends_the_transaction() {
    let mut bench = Bench::new();
    bench.check(&[
        ("MULTI", "+OK"),
        ("SET a 1", "+QUEUED"),
        (
            "EXEC now",
            "-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' \
             command",
        ),
        ("GET a", "nil"),
        ("EXEC", "-ERR EXEC without MULTI"),
    ]);
}

#[test]
fn watch_detects_writes_that_restore_the_old_state() {
    let mut bench = Bench::new();
    for (before, between, reply) in [
        ("PING", "GET a", "[1]"),
        ("SET a 1", "GET a", "[1]"),
        ("SET a 1", "SET a 1", "nil"),
        ("SET a 1", "PERSIST a", "[1]"),
        ("SET a 1", "EXPIRE a 100", "nil"),
        ("SET a 1", "DEL a", "nil"),
        ("DEL a", "DEL a", "nil-key"),
        ("DEL a", "SET a 2", "nil"),
    ] {
        let first = if before == "PING" { "SET a 1" } else { before };
        bench.run(first);
        bench.check(&[("WATCH a", "+OK")]);
        bench.run(between);
        bench.check(&[("MULTI", "+OK"), ("GET a", "+QUEUED")]);
        let wanted = if reply == "nil-key" { "[nil]" } else { reply };
        assert_eq!(bench.run("EXEC"), wanted, "{before}, WATCH, {between}");
    }
    // The key is set and deleted again, or set with a TTL that then expires.
    bench.check(&[
        ("DEL a", ":1"),
        ("WATCH a", "+OK"),
        ("SET a 3", "+OK"),
        ("DEL a", ":1"),
    ]);
    bench.check(&[("MULTI", "+OK"), ("GET a", "+QUEUED"), ("EXEC", "nil")]);
    bench.check(&[("WATCH a", "+OK"), ("SET a 3 PX 5", "+OK")]);
    bench.pass(10);
    bench.check(&[("MULTI", "+OK"), ("GET a", "+QUEUED"), ("EXEC", "nil")]);
    // A key that was already deleted at WATCH may be garbage-collected without aborting EXEC.
    bench.check(&[
        ("WATCH a nosuch", "+OK"),
        ("MULTI", "+OK"),
        ("GET a", "+QUEUED"),
    ]);
    bench.check(&[("EXEC", "[nil]")]);
}

#[test]
fn watch_detects_a_key_that_is_created_and_flushed() {
    let mut bench = Bench::new();
    for (write, reply) in [
        ("SET other 1", "[]"),
        ("SET k 1", "nil"),
        ("SET k 1", "nil"),
        ("SET other 1", "[]"),
        ("SADD k a", "nil"),
        ("XADD k * f v", "nil"),
    ] {
        for line in ["WATCH k", write, "FLUSHALL", "MULTI"] {
            bench.run(line);
        }
        assert_eq!(bench.run("EXEC"), reply, "{write}");
    }
}

/// Regression: the seat forgot the watch, and the flush removed every trace of the write.
#[test]
fn many_other_watches_do_not_hide_a_write() {
    for (pause_ms, write, reply) in [
        (0, "GET {k}", "[]"),
        (0, "SET {k} 1", "nil"),
        (20_000, "SET {k} 1", "nil"),
    ] {
        let mut bench = Bench::new();
        let share = (1 << 16) / usize::from(bench.node.keyspace.partition_count());
        bench.run("WATCH {k}");
        let watched = std::mem::take(&mut bench.session.watched);
        for round in 0..3 {
            let others: Vec<String> = (0..share).map(|it| format!("{{k}}{round}:{it}")).collect();
            bench.run(&format!("WATCH {}", others.join(" ")));
            bench.pass(pause_ms);
        }
        bench.session.watched = watched;
        for line in [write, "FLUSHALL", "MULTI"] {
            bench.run(line);
        }
        assert_eq!(bench.run("EXEC"), reply, "{write} after {pause_ms} ms");
    }
}

/// Regression: all emptied collections had one fingerprint.
#[test]
fn watch_detects_a_deleted_key_that_lives_for_a_moment() {
    let cycles = [
        ["SET k 1", "DEL k"],
        ["INCR k", "DEL k"],
        ["RPUSH k a", "LPOP k"],
        ["SADD k a", "DEL k"],
        ["HSET k f v", "HDEL k f"],
        ["ZADD k 1 a", "PEXPIREAT k 1"],
        ["XADD k * f v", "DEL k"],
    ];
    for before in cycles {
        let mut bench = Bench::new();
        for between in cycles.into_iter().flat_map(|it| [before, it, it]) {
            bench.run("WATCH k");
            between.iter().for_each(|line| drop(bench.run(line)));
            bench.run("MULTI");
            assert_eq!(bench.run("EXEC"), "nil", "{before:?}, {between:?}");

            for line in ["WATCH k", "DEL k", "LPOP k", "MULTI"] {
                bench.run(line);
            }
            assert_eq!(bench.run("EXEC"), "[]", "{before:?}, {between:?}");
        }
    }
}

/// Deduplication must not be quadratic: 100,000 keys would stall the worker.
#[test]
fn a_key_is_watched_once_in_each_database() {
    let mut bench = Bench::new();
    bench.check(&[("WATCH b a b", "+OK"), ("WATCH c a", "+OK")]);
    bench.check(&[("SELECT 1", "+OK"), ("WATCH a", "+OK")]);
    let watched = bench.session.watched.iter();
    let watched = watched.map(|one| (one.database.0, &*one.key));
    let wanted: [(u8, &[u8]); 4] = [(0, b"b"), (0, b"a"), (0, b"c"), (1, b"a")];
    assert_eq!(watched.collect::<Vec<_>>(), wanted);
}

#[test]
fn a_key_that_expires_under_watch_has_changed() {
    let mut bench = Bench::new();
    bench.check(&[("SET a 1 PX 50", "+OK"), ("WATCH a", "+OK")]);
    bench.pass(60);
    bench.check(&[("MULTI", "+OK"), ("SET b 1", "+QUEUED"), ("EXEC", "nil")]);
    // A key that expired before WATCH counts as missing.
    bench.check(&[("WATCH a", "+OK"), ("MULTI", "+OK"), ("SET b 1", "+QUEUED")]);
    bench.check(&[("EXEC", "[+OK]")]);
}

/// INFO counts keys in partitions whose keys the transaction does not name.
#[test]
fn info_inside_a_transaction_sees_every_partition() {
    let mut bench = Bench::new();
    bench.check(&[
        ("MULTI", "+OK"),
        ("INFO keyspace", "+QUEUED"),
        ("SET a 1", "+QUEUED"),
    ]);
    let reply = bench.run("EXEC");
    assert!(reply.contains("# Keyspace"), "{reply}");
}

/// It must not count the locked partition once for every partition.
#[test]
fn memory_stats_inside_a_transaction_counts_each_key_once() {
    let mut bench = Bench::new();
    bench.check(&[
        ("MULTI", "+OK"),
        ("SET a 1", "+QUEUED"),
        ("MEMORY STATS", "+QUEUED"),
    ]);
    let reply = bench.run("EXEC");
    assert!(reply.contains("keys.count, :1, "), "{reply}");
}

/// A command that declares no keys but accesses an unlocked partition would panic.
#[test]
fn keyless_commands_run_in_a_transaction_with_any_keys() {
    let all = Registry::get().all().iter();
    for command in all.filter(|command| command.spec.keys == KeySpec::None) {
        let mut words: Vec<&[u8]> = command.full_name.split('|').map(str::as_bytes).collect();
        let least = usize::from(command.spec.arity.unsigned_abs());
        words.resize(words.len().max(least), b"x");
        let mut bench = Bench::new();
        // Keys of two partitions.
        bench.check(&[("MULTI", "+OK"), ("GET a", "+QUEUED"), ("GET b", "+QUEUED")]);
        bench.end(&words);
        bench.end(&[b"EXEC"]);
    }
}

/// Otherwise MONITOR lines would follow EXEC's reply.
#[test]
fn monitor_is_rejected_in_a_transaction() {
    let mut bench = Bench::new();
    bench.check(&[
        ("MULTI", "+OK"),
        ("MONITOR", "+QUEUED"),
        (
            "EXEC",
            "[-ERR MONITOR isn't allowed for DENY BLOCKING client]",
        ),
    ]);
    assert!(!bench.session.monitor);
}

/// Otherwise a later BLPOP in a multi-node EXEC would block indefinitely.
#[test]
fn an_exec_inside_another_does_not_end_it() {
    let mut bench = Bench::new();
    bench.session.in_exec = true;
    bench.check(&[("MULTI", "+OK"), ("GET a", "+QUEUED"), ("EXEC", "[nil]")]);
    assert!(bench.session.in_exec);
}

/// Regression: a seat skipped the commands that only the forwarding node knew, and ran the others.
#[test]
fn a_queue_with_an_unknown_command_is_aborted() {
    let mut bench = Bench::new();
    bench.check(&[("MULTI", "+OK"), ("SET a 1", "+QUEUED")]);
    let unknown = crate::resp::OwnedArgv::from_words([b"LATER".as_slice()]);
    bench.session.queue.as_mut().unwrap().commands.push(unknown);
    assert!(bench.run("EXEC").starts_with("-EXECABORT"));
    bench.check(&[("GET a", "nil")]);
}
