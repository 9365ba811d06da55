//! Tests the error texts and statistics of commands that are rejected before they run.

use std::sync::Arc;

use super::Ended;
use crate::commands::testing::Bench;

/// A node whose INFO includes this connection's counters.
fn counted() -> Bench {
    let bench = Bench::new();
    bench.node.stats.add_worker(Arc::clone(&bench.stats));
    bench
}

/// The fields of an INFO line, without timings.
fn told(bench: &mut Bench, name: &str) -> String {
    let info = bench.run("INFO everything");
    let line = info.split("\r\n").find_map(|line| {
        let (found, fields) = line.split_once(':')?;
        (found == name).then(|| fields.to_owned())
    });
    let line = line.unwrap_or_default();
    let fields = line.split(',').filter(|field| !field.starts_with("usec"));
    fields.collect::<Vec<_>>().join(",")
}

/// The expected counts are those of redis-server 7.0.15.
#[test]
fn refusals_are_counted() {
    let mut bench = counted();
    for line in ["FOO a", "GET", "GET", "CONFIG NOSUCH", "CLIENT ID a"] {
        assert!(bench.run(line).starts_with("-ERR "), "{line}");
    }
    assert_eq!(told(&mut bench, "errorstat_ERR"), "count=5");
    assert_eq!(told(&mut bench, "total_error_replies"), "5");
    let get = "calls=0,rejected_calls=2,failed_calls=0";
    assert_eq!(told(&mut bench, "cmdstat_get"), get);
    for line in ["MULTI", "SET a", "EXEC", "MULTI", "SET a b", "EXEC"] {
        bench.run(line);
    }
    let exec = "calls=2,rejected_calls=0,failed_calls=1";
    assert_eq!(told(&mut bench, "cmdstat_exec"), exec);
    assert_eq!(told(&mut bench, "errorstat_EXECABORT"), "count=1");
    assert_eq!(told(&mut bench, "errorstat_ERR"), "count=6");
    let set = "calls=1,rejected_calls=1,failed_calls=0";
    assert_eq!(told(&mut bench, "cmdstat_set"), set);
}

/// The expected replies are those of redis-server 7.0.15.
#[test]
fn name_and_arity_errors_precede_noauth() {
    let mut bench = counted();
    bench.session.authenticated = false;
    let no_auth = "NOAUTH Authentication required.";
    let aborted = "-EXECABORT Transaction discarded because of: ";
    let arity = "wrong number of arguments for";
    bench.check(&[
        ("GET a", &format!("-{no_auth}")),
        ("GET", &format!("-ERR {arity} 'get' command")),
        (
            "FOO",
            "-ERR unknown command 'FOO', with args beginning with: ",
        ),
        ("CONFIG", &format!("-ERR {arity} 'config' command")),
        ("CONFIG GET", &format!("-ERR {arity} 'config|get' command")),
        (
            "CONFIG NOSUCH",
            "-ERR unknown subcommand 'NOSUCH'. Try CONFIG HELP.",
        ),
        ("CLUSTER INFO", &format!("-{no_auth}")),
        (
            "CLUSTER NOSUCH",
            "-ERR unknown subcommand 'NOSUCH'. Try CLUSTER HELP.",
        ),
        ("EXEC", &format!("{aborted}{no_auth}")),
        ("EXEC a", &format!("{aborted}{arity} 'exec' command")),
    ]);
    bench.session.authenticated = true;
    assert_eq!(told(&mut bench, "errorstat_NOAUTH"), "count=2");
}

/// This includes PUBLISH, PFCOUNT and an EXEC that writes.
#[test]
fn a_pause_for_writes_holds_what_redis_holds() {
    let mut bench = Bench::new();
    let mut ended = |words: &str| {
        let words: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
        bench.end(&words).0
    };
    let paused = "CLIENT PAUSE 1000000 WRITE";
    assert_eq!(ended(paused), Ended::Replied);
    for held in ["SET a b", "PUBLISH a b", "PFCOUNT h", "EVAL return(1) 0"] {
        assert_eq!(ended(held), Ended::Hold, "{held}");
    }
    for free in [
        "GET a",
        "SUBSCRIBE a",
        "RESET",
        "EVAL_RO return(1) 0",
        "PING",
    ] {
        assert_eq!(ended(free), Ended::Replied, "{free}");
    }
    for (queued, then) in [
        ("GET a", Ended::Replied),
        ("SET a b", Ended::Hold),
        ("PUBLISH a b", Ended::Hold),
    ] {
        assert_eq!(ended("MULTI"), Ended::Replied);
        assert_eq!(ended(queued), Ended::Replied);
        assert_eq!(ended("EXEC"), then, "{queued}");
        ended("RESET");
    }
}

/// The expected counts are those of redis-server 7.0.15, for an existing key and a missing one.
#[test]
fn look_ups_are_counted_as_redis_counts_them() {
    let mut bench = counted();
    bench.run("RPUSH l a");
    bench.run("SADD m a");
    let mut looked_up = |line: &str| {
        bench.run("SET s abc");
        bench.run("CONFIG RESETSTAT");
        bench.run(line);
        let (hits, misses) = (&bench.stats.hits, &bench.stats.misses);
        (hits.get(), misses.get())
    };
    for (line, found) in [
        ("GET s", (1, 0)),
        ("GETEX s", (1, 0)),
        ("GETEX no", (0, 1)),
        ("GETDEL s", (1, 0)),
        ("GETSET s x", (1, 0)),
        ("SET s x GET", (1, 0)),
        ("SET s x", (0, 0)),
        ("APPEND s x", (0, 0)),
        ("STRLEN no", (0, 1)),
        ("STRLEN l", (1, 0)),
        ("TTL s", (1, 0)),
        ("TOUCH s no", (1, 1)),
        ("EXISTS s no", (1, 1)),
        ("MGET s l no", (2, 1)),
        ("BITFIELD s GET u8 0", (1, 0)),
        ("BITFIELD s SET u8 0 1", (0, 0)),
        ("BITFIELD_RO s GET u8 0", (1, 0)),
        ("BITOP AND to s no", (1, 1)),
        ("SUNIONSTORE to m no", (1, 1)),
        ("COPY s to2", (1, 0)),
        ("LLEN l", (1, 0)),
        ("OBJECT ENCODING no", (0, 1)),
    ] {
        assert_eq!(looked_up(line), found, "{line}");
    }
}

/// A command that took the lock would never return.
#[test]
fn commands_run_while_the_actor_table_is_locked() {
    let mut bench = Bench::new();
    let node = Arc::clone(&bench.node);
    let _locked = node.keyspace.actors.lock();
    bench.check(&[
        ("HINCRBY h f 2", ":2"),
        ("HINCRBY h f 3", ":5"),
        ("EXPIRE h 100", ":1"),
        ("HSET h g 1", ":1"),
        ("HGET h f", "5"),
        ("INCR n", ":1"),
        ("EXPIRE n 100", ":1"),
        ("INCR n", ":2"),
        ("GET n", "2"),
        ("DEL h n", ":2"),
    ]);
}

#[test]
fn a_command_that_has_waited_for_its_partition_revives_no_key() {
    let mut bench = Bench::new();
    bench.run("SET k v PX 10");
    bench.pass(10);
    bench.check(&[("EXISTS k", ":0"), ("SET lease v PX 9000", "+OK")]);
    bench.delay_ms = 5;
    bench.check(&[
        ("EXPIRE k 100", ":0"),
        ("EXISTS a b k", ":0"),
        ("PTTL lease", ":9000"),
    ]);
    for line in ["MULTI", "PERSIST k", "EXEC"] {
        bench.run(line);
    }
    bench.check(&[("EXISTS k", ":0")]);
}
