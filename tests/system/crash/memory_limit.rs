//! Accepted requests keep a node within its memory limit.
//!
//! A private mount namespace shows the node a cgroup limit. A test fails wherever the kernel would kill the node: when
//! the peak of its resident set exceeds that limit. The kernel itself enforces `ulimit -d`.

use super::pressure::info;
use crate::common::needs::require;
use crate::common::server::{Launch, Server};
use crate::common::wire::{Reply, encode};
use crate::common::writers::until;

const LIMIT: u64 = 256 << 20;

fn in_pod(mut launch: Launch) -> Launch {
    require!(Program("unshare"));
    let script = format!(
        r#"mount -t tmpfs none /sys/fs/cgroup && echo {LIMIT} >/sys/fs/cgroup/memory.max && exec "$@""#
    );
    launch.wrapper = ["unshare", "-m", "sh", "-c", &script, "-"]
        .map(Into::into)
        .into();
    launch
}

#[track_caller]
fn assert_within_limit(server: &Server) {
    let peak = server.peak_resident();
    eprintln!("peak: {} MiB", peak >> 20);
    assert!(peak <= LIMIT);
}

fn is_refusal(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.contains("memory"))
}

/// Regression: a merge held one value of each run, and did so again after each restart.
#[test]
#[ignore = "second tier: needs root"]
fn large_values_are_merged_and_read_within_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    let launch = in_pod(Launch::fjall(directory.path(), "os").set("storage.cache_bytes=40mb"));
    let server = launch.start();
    let keys: Vec<String> = (0..12).map(|n| format!("large:{n}")).collect();
    let value = |n: usize| vec![n as u8; 25 << 20];
    for (n, key) in keys.iter().enumerate() {
        until("the value is accepted", || {
            let reply = server.connect().call(&[b"SET", key.as_bytes(), &value(n)]);
            reply.is_ok_and(|it| it == Reply::ok())
        });
        // Small keys make the runs overlap.
        let mut wire = server.connect();
        for small in 0..20 {
            wire.ask(&format!("SET {n}:{small} v")).unwrap();
        }
        assert_eq!(wire.ask("SAVE").unwrap(), Reply::ok());
    }
    until("the runs are merged", || {
        info(&server, "tree_unmerged").parse::<u64>().unwrap() < 10
    });
    assert_within_limit(&server);
    server.kill();

    let server = launch.start();
    let connect = || {
        let wire = server.connect();
        wire.timeout(std::time::Duration::from_mins(4)).unwrap();
        wire
    };
    let mut wire = connect();
    assert!(is_refusal(
        &wire.ask(&format!("MGET {}", keys.join(" "))).unwrap()
    ));
    assert_within_limit(&server);
    std::thread::scope(|scope| {
        for (n, key) in keys.iter().enumerate() {
            let mut wire = connect();
            scope.spawn(move || {
                until("the value is read", || {
                    let reply = wire.ask(&format!("GET {key}")).unwrap();
                    !is_refusal(&reply) && reply.bytes() == Some(value(n))
                });
            });
        }
    });
    assert_within_limit(&server);
}

#[test]
#[ignore = "second tier: needs root"]
fn unread_replies_and_a_growing_string_stay_within_the_limit() {
    let directory = tempfile::tempdir().unwrap();
    let server = in_pod(Launch::fjall(directory.path(), "os")).start();
    let (mut wire, part) = (server.connect(), vec![7; 3 << 20]);
    assert!((0..40).any(|_| is_refusal(&wire.call(&[b"APPEND", b"k", &part]).unwrap())));
    let mut slow: Vec<_> = (0..20).map(|_| server.connect()).collect();
    for wire in &mut slow {
        wire.send(&encode(&[b"GET", b"k"])).unwrap();
    }
    for wire in &slow {
        wire.stream().peek(&mut [0]).unwrap();
    }
    let replies = slow.iter_mut().map(|wire| wire.read().unwrap());
    assert!((1..20).contains(&replies.filter(is_refusal).count()));
    assert_within_limit(&server);
}

/// Regression: the node aborted.
#[test]
#[ignore = "second tier: slow or timed"]
fn a_reply_that_cannot_fit_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let mut launch = Launch::fjall(directory.path(), "os").set("node.workers=2");
    launch.wrapper = ["sh", "-c", r#"ulimit -d 1048576 && exec "$@""#, "-"]
        .map(Into::into)
        .into();
    let server = launch.start();
    let (mut wire, value) = (server.connect(), vec![7; 3 << 20]);
    wire.call(&[b"SET", b"k", &value]).unwrap();
    assert!(is_refusal(
        &wire.ask(&format!("MGET{}", " k".repeat(330))).unwrap()
    ));
    wire.ask("MULTI").unwrap();
    for _ in 0..330 {
        wire.ask("GET k").unwrap();
    }
    match wire.ask("EXEC").unwrap() {
        Reply::Array(replies) => assert!(replies.iter().any(is_refusal)),
        reply => assert!(is_refusal(&reply)),
    }
    let is_whole = |reply: &Reply| matches!(reply, Reply::Bulk(Some(it)) if *it == value);
    let reply = wire.ask("MGET k k k k").unwrap();
    assert!(matches!(reply, Reply::Array(all) if all.len() == 4 && all.iter().all(is_whole)));
}

/// Regression: an idle node kept its freed memory, and refused values because of it.
#[test]
#[ignore = "second tier: slow or timed"]
#[cfg(feature = "jemalloc")]
fn freed_memory_returns_to_the_system() {
    let directory = tempfile::tempdir().unwrap();
    // jemalloc's own decay would hide a missing purge.
    let launch =
        Launch::memory(directory.path()).environment("_RJEM_MALLOC_CONF", "dirty_decay_ms:-1");
    let server = launch.start();
    let (mut wire, value) = (server.connect(), vec![7; 100_000]);
    let bound = server.resident() + (30 << 20);
    for asks in [true, false] {
        for key in 0..600 {
            wire.call(&[b"SET", key.to_string().as_bytes(), &value])
                .unwrap();
        }
        assert!(server.resident() > bound);
        if asks {
            for key in 0..600 {
                wire.ask(&format!("DEL {key}")).unwrap();
            }
            assert_eq!(wire.ask("MEMORY PURGE").unwrap(), Reply::ok());
            assert!(server.resident() < bound);
        } else {
            wire.ask("FLUSHALL ASYNC").unwrap();
            until("the memory is returned", || server.resident() < bound);
        }
    }
}
