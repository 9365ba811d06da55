//! A node finds its memory limit under the settings of common hosts, and keeps little memory for idle clients.
//!
//! Each node sees its settings in a private mount namespace. The kernel enforces none of them.

use std::fs;
use std::path::Path;

use crate::common::needs::require;
use crate::common::server::{Launch, Server};
use crate::common::wire::{Reply, Wire, encode};
use crate::common::writers::until;

/// A node that sees each of `shown` in place of the system's file or folder.
fn with_mounts(mut launch: Launch, shown: &[(&Path, &str)]) -> Server {
    require!(Program("unshare"));
    let mount = |(from, to): &(&Path, &str)| format!("mount --bind '{}' {to} && ", from.display());
    let script = shown.iter().map(mount).collect::<String>() + r#"exec "$@""#;
    launch.wrapper = ["unshare", "-m", "sh", "-c", &script, "-"]
        .map(Into::into)
        .into();
    launch.start()
}

fn memory_field(wire: &mut Wire, name: &str) -> u64 {
    let info = String::from_utf8(wire.ask("INFO memory").unwrap().bytes().unwrap()).unwrap();
    let value = info
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap().parse().unwrap()
}

fn is_refusal(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("OOM"))
}

/// Regression: where they are `always` on, an idle node grew past its limit and refused writes.
#[test]
#[cfg(target_os = "linux")]
fn a_node_uses_no_transparent_huge_pages() {
    let directory = tempfile::tempdir().unwrap();
    let server = Launch::memory(directory.path()).start();
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    assert!(status.contains("THP_enabled:\t0"), "{status}");
}

#[test]
#[ignore = "second tier: needs root"]
fn the_cache_follows_a_throttling_limit_that_changes() {
    const KEY_BYTES: u64 = 500_000;
    let directory = tempfile::tempdir().unwrap();
    let cgroup = tempfile::tempdir().unwrap();
    let resize = |bytes: u64| {
        let next = cgroup.path().join("next");
        fs::write(&next, bytes.to_string()).unwrap();
        fs::rename(next, cgroup.path().join("memory.high")).unwrap();
    };
    resize(1 << 30);
    let launch = Launch::fjall(directory.path(), "os").set("storage.dirty_bytes=20mb");
    let server = with_mounts(launch, &[(cgroup.path(), "/sys/fs/cgroup")]);
    let wire = &mut server.connect();
    let value = vec![7; KEY_BYTES as usize];
    for key in 0..200 {
        let reply = wire.call(&[b"SET", key.to_string().as_bytes(), &value]);
        assert_eq!(reply.unwrap(), Reply::ok());
    }
    for limit in [1 << 30, 280 << 20, 2 << 30] {
        resize(limit);
        let cache = limit / 100 * 25;
        for (setting, bytes) in [("cache_bytes", cache), ("dirty_bytes", 20 << 20)] {
            until(setting, || {
                let reply = wire.ask(&format!("CONFIG GET storage.{setting}")).unwrap();
                matches!(reply, Reply::Array(pair) if pair[1] == Reply::Bulk(Some(bytes.to_string().into())))
            });
        }
        assert_eq!(memory_field(wire, "total_system_memory"), limit);
        until("the cache has its size", || {
            let cached: u64 = super::pressure::info(&server, "table_bytes")
                .parse()
                .unwrap();
            cached <= cache && (cached >= 200 * KEY_BYTES || limit != 1 << 30)
        });
    }
}

/// Under `vm.overcommit_memory = 2`, an allocation beyond the kernel's limit would abort the node.
#[test]
#[ignore = "second tier: needs root"]
fn writes_stop_while_the_kernel_can_commit_no_more_memory() {
    let directory = tempfile::tempdir().unwrap();
    let [mode, meminfo] = ["mode", "meminfo"].map(|name| directory.path().join(name));
    let commit = |kilobytes: u64| {
        let fields = "MemTotal: 4194304 kB\nCommitLimit: 2097152 kB\nCommitted_AS:";
        fs::write(&meminfo, format!("{fields} {kilobytes} kB\n")).unwrap();
    };
    commit(100_000);
    fs::write(&mode, "2\n").unwrap();
    let shown = [
        (&*mode, "/proc/sys/vm/overcommit_memory"),
        (&*meminfo, "/proc/meminfo"),
    ];
    let server = with_mounts(Launch::memory(&directory.path().join("data")), &shown);
    let wire = &mut server.connect();
    assert_eq!(memory_field(wire, "total_system_memory"), 2 << 30);
    assert_eq!(wire.ask("SET k v").unwrap(), Reply::ok());
    commit(2_090_000);
    until("writes are refused", || {
        is_refusal(&wire.ask("SET k v").unwrap())
    });
    commit(100_000);
    until("writes resume", || {
        wire.ask("SET k v").unwrap() == Reply::ok()
    });
}

/// Regression: each kept up to 64 kB.
#[test]
#[ignore = "second tier: slow"]
#[cfg(feature = "jemalloc")]
fn idle_clients_keep_no_buffer_of_a_large_reply() {
    const CLIENTS: u64 = 200;
    let directory = tempfile::tempdir().unwrap();
    let server = Launch::fjall(directory.path(), "os")
        .set("node.workers=1")
        .start();
    let (wire, value) = (&mut server.connect(), vec![7; 30_000]);
    wire.call(&[b"SET", b"k", &value]).unwrap();
    let mut clients: Vec<_> = (0..CLIENTS).map(|_| server.connect()).collect();
    for client in &mut clients {
        client.ask("PING").unwrap();
    }
    let before = memory_field(wire, "allocator_allocated");
    let check = |wire: &mut Wire, what: &str| {
        let each = memory_field(wire, "allocator_allocated").saturating_sub(before) / CLIENTS;
        eprintln!("{each} bytes after {what}");
        assert!(each < 10_000, "{each} bytes after {what}");
    };
    for client in &mut clients {
        assert_eq!(client.ask("GET k").unwrap().bytes().as_ref(), Some(&value));
    }
    check(wire, "a reply");
    let deep = encode(&[b"SET", b"small", b"v"]).repeat(500);
    for client in &mut clients {
        client.send(&deep).unwrap();
        assert!((0..500).all(|_| client.read().unwrap() == Reply::ok()));
    }
    check(wire, "a deep pipeline");
    for (number, client) in clients.iter_mut().enumerate() {
        let channel = number.to_string();
        client
            .send(&encode(&[b"SUBSCRIBE", channel.as_bytes()]))
            .unwrap();
        client.read().unwrap();
        wire.call(&[b"PUBLISH", channel.as_bytes(), &value])
            .unwrap();
        client.read().unwrap();
    }
    check(wire, "a message");
}
