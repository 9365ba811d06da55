//! Tests `dynamo admin` on real processes: the doctor, backups under load, and restores into clusters of other sizes.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use super::nodes::{Cluster, Engine, SOON, field, figure, number, siblings};
use crate::common::server::{Launch, binary};
use crate::common::wire::{Reply, Wire, encode};

pub(super) fn admin(port: u16, words: &[&str]) -> Output {
    let address = format!("127.0.0.1:{port}");
    let mut command = Command::new(binary());
    command
        .args(["admin", "--json", "--addr", &address])
        .args(words);
    command.output().unwrap()
}

/// Runs `dynamo admin`, checks its exit code and returns its output.
pub(crate) fn says(port: u16, words: &[&str], code: i32) -> String {
    let output = admin(port, words);
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert_eq!(
        output.status.code(),
        Some(code),
        "{words:?}: {text}{complaint}"
    );
    text
}

/// Keys of various types, in two databases.
const EVERYTHING: &[&str] = &[
    "SET string value",
    "SET soon gone PX 600000",
    "INCRBY number 41",
    "INCR number",
    "RPUSH list a b c",
    "HSET hash f 1 g 2",
    "SADD set x y z",
    "SREM set y",
    "ZADD zset 1.5 m 2 n",
    "SET deleted x",
    "DEL deleted",
    "POLICY SET cart SIBLINGS",
    "POLICY SET often LWW R 1 W 2 DW 0 TTL 60",
    "SELECT 3",
    "SET string other",
    "SELECT 0",
];

fn fill(wire: &mut Wire, keys: usize) {
    for line in EVERYTHING {
        let reply = wire.ask(line).unwrap();
        assert!(!reply.is_error(), "{line}: {reply:?}");
    }
    for value in ["milk", "bread"] {
        let reply = wire.call(&[b"PUTCTX", b"cart", b"", value.as_bytes()]);
        assert!(!reply.unwrap().is_error());
    }
    let requests = (0..keys).map(|n| encode(&[b"SET", format!("k{n}").as_bytes(), b"v"]));
    wire.send(&requests.collect::<Vec<_>>().concat()).unwrap();
    (0..keys).for_each(|_| assert_eq!(wire.read().unwrap(), Reply::ok()));
}

fn has_everything(wire: &mut Wire, keys: usize) {
    let text = |text: &str| Reply::Bulk(Some(text.as_bytes().to_vec()));
    let numbers = [("r", 1), ("w", 2), ("dw", 0), ("ttl", 60)];
    let numbers = numbers.map(|(name, number)| [text(name), Reply::Integer(number)]);
    let policy = [[text("conflict"), text("lww")]].into_iter().chain(numbers);
    let policy = Reply::Array(policy.flatten().collect());
    for (line, wanted) in [
        ("GET string", text("value")),
        ("GET number", text("42")),
        (
            "LRANGE list 0 -1",
            Reply::Array(vec![text("a"), text("b"), text("c")]),
        ),
        ("HGET hash g", text("2")),
        ("SISMEMBER set x", Reply::Integer(1)),
        ("SCARD set", Reply::Integer(2)),
        ("ZSCORE zset m", text("1.5")),
        ("EXISTS deleted", Reply::Integer(0)),
        ("DBSIZE", Reply::Integer(keys as i64 + 8)),
        ("POLICY GET often", policy),
        ("SELECT 3", Reply::ok()),
        ("GET string", text("other")),
        ("SELECT 0", Reply::ok()),
    ] {
        assert_eq!(wire.ask(line).unwrap(), wanted, "{line}");
    }
    let Reply::Integer(left) = wire.ask("PTTL soon").unwrap() else {
        panic!("a TTL");
    };
    assert!((1..=600_000).contains(&left), "{left}");
    let mut versions = siblings(wire.ask("GETVERSIONS cart").unwrap());
    versions.sort();
    assert_eq!(versions, ["bread", "milk"]);
    let conflict = wire.ask("GET cart").unwrap();
    assert!(matches!(conflict, Reply::Error(text) if text.starts_with("CONFLICT")));
}

#[test]
#[ignore = "second tier: slow or timed"]
fn the_doctor_is_quiet_until_something_is_wrong() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 3, Engine::Memory);
    let (_, port) = cluster.address(0);
    let healthy = says(port, &["doctor"], 0);
    assert!(
        healthy.contains("\"asked\":[\"n1\",\"n2\",\"n3\"]"),
        "{healthy}"
    );
    assert!(healthy.contains("\"findings\":[]"), "{healthy}");
    cluster.kill(2);
    cluster.until("n3 is missed", |wire| {
        let found = format!("{:?}", wire.ask("RING DOCTOR").unwrap());
        let text = |text: &str| format!("{:?}", Reply::Bulk(Some(text.into())));
        found.contains(&text("node-silent"))
    });
    let found = says(port, &["doctor"], 2);
    for part in [
        "node-silent",
        "\"about\":\"n3\"",
        "\"told_by\":[\"n1\",\"n2\"]",
        "dynamo admin lost n3",
    ] {
        assert!(found.contains(part), "{part}: {found}");
    }
}

#[test]
#[ignore = "second tier: slow or timed"]
fn a_backup_goes_into_any_number_of_nodes_and_damage_is_refused() {
    const KEYS: usize = 3_000;
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let (all, one) = (path("all"), path("one"));
    let of = |path: &Path| path.display().to_string();
    {
        let cluster = &mut Cluster::start(&path("first"), 3, Engine::Fjall);
        let (_, port) = cluster.address(1);
        fill(&mut cluster.wire(0), KEYS);
        let copied = says(port, &["backup", &of(&all)], 0);
        assert!(copied.contains("\"incomplete\":[]"), "{copied}");
        // With N = 3 each of three nodes has everything.
        says(port, &["backup", &of(&one), "node"], 0);
        assert_eq!(
            admin(port, &["backup", &of(&all)]).status.code(),
            Some(1),
            "not empty"
        );
        // A restore does not undo later writes and deletes.
        let mut wire = cluster.wire(2);
        assert_eq!(wire.ask("DEL string k1").unwrap(), Reply::Integer(2));
        assert_eq!(wire.ask("SET k2 later").unwrap(), Reply::ok());
        says(port, &["restore", &of(&all)], 0);
        assert_eq!(wire.ask("EXISTS string k1").unwrap(), Reply::Integer(0));
        assert_eq!(
            wire.ask("GET k2").unwrap(),
            Reply::Bulk(Some(b"later".to_vec()))
        );
        // With `anew`, it recreates deleted keys.
        says(port, &["restore", &of(&all), "anew"], 0);
        assert_eq!(wire.ask("EXISTS string k1").unwrap(), Reply::Integer(2));
        assert_eq!(
            wire.ask("GET k2").unwrap(),
            Reply::Bulk(Some(b"later".to_vec()))
        );
    }
    // Restore a cluster's backup into one node. A damaged backup changes nothing.
    let server = Launch::memory(&path("alone")).start();
    refuses_damage(&all, &path("damaged"), server.port);
    assert_eq!(server.connect().ask("DBSIZE").unwrap(), Reply::Integer(0));
    says(server.port, &["restore", &of(&all)], 0);
    has_everything(&mut server.connect(), KEYS);
    drop(server);
    // Restore one node's backup into three nodes.
    let cluster = &mut Cluster::start(&path("second"), 3, Engine::Memory);
    says(cluster.address(0).1, &["restore", &of(&one)], 0);
    has_everything(&mut cluster.wire(2), KEYS);
}

/// All nodes advertise the first node's address. The backup must not mistake that node for the others.
#[test]
#[ignore = "second tier: slow or timed"]
fn a_backup_that_missed_the_owners_is_incomplete() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let cluster = &mut Cluster::start(&directory.path().join("cluster"), 3, Engine::Fjall);
    fill(&mut cluster.wire(0), 50);
    let (_, port) = cluster.address(0);
    for n in 1..3 {
        cluster.stop(n);
        cluster.set_one(n, &format!("client.advertise=127.0.0.1:{port}"));
        cluster.restart(n);
        cluster.until_whole();
    }
    // While the first node holds all seats, it is authoritative for everything.
    cluster.until("each coordinates its part", |wire| {
        figure(wire, "partitions_seated") > 0
    });
    let said = format!("127.0.0.1:{port}");
    cluster.until("all are said to be where the first one is", |wire| {
        let status = wire.ask("RING STATUS").unwrap();
        let Some(Reply::Array(nodes)) = field(&status, "nodes") else {
            return false;
        };
        let mut at = nodes.iter().map(|node| field(node, "address"));
        at.all(|at| matches!(at, Some(Reply::Bulk(Some(at))) if at == said.as_bytes()))
    });
    // A snapshot travels over the peer links, so it needs no client address.
    says(port, &["backup", &path("snapshot")], 0);
    cluster.kill(1);
    cluster.kill(2);
    let told = says(port, &["backup", &path("backup")], 2);
    assert!(
        told.contains("not of one instant (too many nodes are unreachable"),
        "{told}"
    );
    assert!(
        told.contains("set client.advertise on the intended node"),
        "{told}"
    );
    assert!(!told.contains("\"incomplete\":[]"), "{told}");
    let hints = "\"unread_hints\":[\"n2\",\"n3\"]";
    assert!(told.contains(hints), "{told}");
    let check = Command::new(binary())
        .args(["check", "--backup", &path("backup")])
        .output()
        .unwrap();
    let complaint = String::from_utf8_lossy(&check.stderr).into_owned();
    assert!(
        !check.status.success() && complaint.contains("incomplete"),
        "{complaint}"
    );
    assert!(complaint.contains("the hints of n2 n3"), "{complaint}");
    assert!(
        complaint.contains("could not read enough owners of partitions"),
        "{complaint}"
    );
    // The doctor does not take one node for three either.
    let found = says(port, &["doctor"], 2);
    assert!(found.contains("\"asked\":[\"n1\"]"), "{found}");
}

/// An oversized record would make the node close the connection mid-restore.
#[test]
fn an_oversized_record_is_reported_before_the_restore_starts() {
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("backup").display().to_string();
    let start = |name: &str| {
        let launch = Launch::memory(&directory.path().join(name));
        launch.set("client.max_bulk_bytes=1mb").start()
    };
    let server = start("first");
    let mut wire = server.connect();
    assert_eq!(wire.ask("SET small v").unwrap(), Reply::ok());
    assert_eq!(
        wire.ask("CONFIG SET client.max_bulk_bytes 4mb").unwrap(),
        Reply::ok()
    );
    assert_eq!(
        wire.ask("SETRANGE long 2999999 v").unwrap(),
        Reply::Integer(3_000_000)
    );
    says(server.port, &["backup", &backup], 0);
    let other = start("second");
    let mut wire = other.connect();
    let refused = says(other.port, &["restore", &backup], 1);
    for part in ["the record of long has 3", "client.max_bulk_bytes"] {
        assert!(refused.contains(part), "{part}: {refused}");
    }
    assert_eq!(wire.ask("DBSIZE").unwrap(), Reply::Integer(0));
    let raised = wire.ask("CONFIG SET client.max_bulk_bytes 4mb").unwrap();
    assert_eq!(raised, Reply::ok());
    says(other.port, &["restore", &backup], 0);
    assert_eq!(wire.ask("STRLEN long").unwrap(), Reply::Integer(3_000_000));
}

/// Checks that a corrupt, truncated or empty backup is rejected, with the damage's position, before any write.
fn refuses_damage(whole: &Path, copy: &Path, port: u16) {
    type Damage = fn(&mut Vec<u8>);
    let damages: [(Damage, &str); 3] = [
        (|bytes| bytes[5_000] ^= 1, "damaged in the frame at byte "),
        (
            |bytes| bytes.truncate(60_000),
            "truncated or damaged after byte ",
        ),
        (Vec::clear, "contains no backup"),
    ];
    for (damage, place) in damages {
        let _ = fs::remove_dir_all(copy);
        fs::create_dir(copy).unwrap();
        for entry in fs::read_dir(whole).unwrap() {
            let path = entry.unwrap().path();
            let mut bytes = fs::read(&path).unwrap();
            if path.ends_with("backup.dyn") {
                damage(&mut bytes);
            }
            fs::write(copy.join(path.file_name().unwrap()), bytes).unwrap();
        }
        let output = admin(port, &["restore", &copy.display().to_string()]);
        let complaint = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(output.status.code(), Some(1), "{complaint}");
        assert!(complaint.contains(place), "{complaint}");
    }
    // An empty directory is rejected too.
    fs::remove_dir_all(copy).unwrap();
    fs::create_dir(copy).unwrap();
    let output = admin(port, &["restore", &copy.display().to_string()]);
    assert_eq!(output.status.code(), Some(1));
}

#[test]
#[ignore = "second tier: slow or timed"]
fn a_running_cluster_takes_another_number_of_replicas() {
    const KEYS: usize = 2_000;
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut Cluster::start(directory.path(), 4, Engine::Memory);
    fill(&mut cluster.wire(0), KEYS);
    let mut wire = cluster.wire(1);
    for n in [2, 3] {
        assert_eq!(
            wire.ask(&format!("CONFIG SET cluster.n {n}")).unwrap(),
            Reply::ok()
        );
        let plan = wire.ask("RING PLAN").unwrap();
        let hash = field(&plan, "hash").cloned().unwrap().bytes().unwrap();
        assert!(
            format!("{plan:?}").contains(&format!(
                "{:?}",
                Reply::Bulk(Some(
                    format!("every key will have {n} replicas instead of {}", 5 - n).into()
                ))
            )),
            "{plan:?}"
        );
        assert_eq!(
            wire.call(&[b"RING", b"COMMIT", &hash]).unwrap(),
            Reply::ok()
        );
        cluster.until("the layout is in effect", |wire| {
            let status = wire.ask("RING STATUS").unwrap();
            let change = field(&status, "change").cloned().and_then(Reply::bytes);
            number(&status, "n") == n && change.as_deref() == Some(b"none")
        });
        has_everything(&mut cluster.wire(3), KEYS);
    }
    // With three replicas again, the data survives the loss of any node.
    cluster.kill(0);
    cluster.until("the dead node is passed over", |wire| {
        let status = wire.ask("RING STATUS").unwrap();
        number(&status, "reachable") == 3 && number(&status, "partitions_without_seat") == 0
    });
    has_everything(&mut cluster.wire(2), KEYS);
}

#[test]
#[ignore = "second tier: slow or timed"]
fn a_backup_under_load_has_all_that_was_acknowledged_and_no_half_of_a_transaction() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let cluster = &mut Cluster::start(&path("cluster"), 3, Engine::Fjall);
    // Use a long timeout, so that no transaction fails on a busy machine.
    let patient = "CONFIG SET cluster.request_timeout_ms 20000";
    assert_eq!(cluster.wire(0).ask(patient).unwrap(), Reply::ok());
    let (stop, acknowledged) = (AtomicBool::new(false), AtomicU64::new(0));
    let port = cluster.address(2).1;
    let mut before = Vec::new();
    scope(|scope| {
        let mut wire = cluster.wire(0);
        let (stop, acknowledged) = (&stop, &acknowledged);
        scope.spawn(move || {
            let mut n = 0;
            while !stop.load(Ordering::Relaxed) {
                let units: Vec<Vec<u8>> = (n..n + TOGETHER).map(|n| both(n + 1)).collect();
                wire.send(&units.concat()).unwrap();
                for _ in 0..TOGETHER {
                    let replies: Vec<Reply> = (0..4).map(|_| wire.read().unwrap()).collect();
                    let is_done = matches!(&replies[3], Reply::Array(all) if all.len() == 2);
                    assert!(is_done, "{replies:?}");
                    n += 1;
                    acknowledged.store(n, Ordering::Release);
                }
            }
        });
        for round in 1..=3 {
            let deadline = Instant::now() + SOON;
            while acknowledged.load(Ordering::Acquire) < round * 4 * TAGS {
                assert!(
                    Instant::now() < deadline,
                    "no transactions are acknowledged"
                );
                sleep(Duration::from_millis(5));
            }
            before.push(acknowledged.load(Ordering::Acquire));
            let backup = path(&format!("b{round}")).display().to_string();
            says(port, &["backup", &backup], 0);
        }
        stop.store(true, Ordering::Relaxed);
    });
    for (round, before) in (1..).zip(before) {
        let server = Launch::memory(&path("alone")).start();
        let backup = path(&format!("b{round}")).display().to_string();
        says(server.port, &["restore", &backup], 0);
        let mut wire = server.connect();
        for tag in 0..TAGS {
            let reply = wire.ask(&format!("MGET {{t{tag}}}a {{t{tag}}}b")).unwrap();
            let Reply::Array(both) = reply else {
                panic!("{reply:?}");
            };
            assert_eq!(both[0], both[1], "half of a transaction");
            let found = both[0].clone().bytes().unwrap();
            let found: u64 = String::from_utf8(found).unwrap().parse().unwrap();
            // This tag's last transaction that was acknowledged before the backup.
            let wanted = before - (before + TAGS - tag) % TAGS;
            assert!(
                found >= wanted,
                "t{tag}: {found}, {wanted} was acknowledged"
            );
        }
    }
}

/// The number of key pairs, and of transactions per pipeline.
const TAGS: u64 = 10;
const TOGETHER: u64 = 20;

/// A transaction that gives two keys of one partition the same value.
fn both(n: u64) -> Vec<u8> {
    let value = n.to_string();
    let mut unit = encode(&[b"MULTI"]);
    for name in ["a", "b"] {
        let key = format!("{{t{}}}{name}", n % TAGS);
        unit.extend(encode(&[b"SET", key.as_bytes(), value.as_bytes()]));
    }
    unit.extend(encode(&[b"EXEC"]));
    unit
}
