//! Tests blocking commands whose data arrives through other nodes.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use super::nodes::{Cluster, Engine, SOON, number};
use crate::common::server::Launch;
use crate::common::wire::{Reply, Wire};

const END: &str = "end";

/// Key and element of a BLPOP.
fn popped(reply: Reply) -> (String, String) {
    let Reply::Array(both) = reply else {
        panic!("nothing was popped: {reply:?}");
    };
    let [key, element] = <[Reply; 2]>::try_from(both).unwrap();
    let text = |reply: Reply| String::from_utf8(reply.bytes().unwrap()).unwrap();
    (text(key), text(element))
}

fn send(wire: &mut Wire, command: &str) {
    let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
    wire.send(&crate::common::wire::encode(&words)).unwrap();
}

fn push(wire: &mut Wire, key: &str, element: &str) {
    let reply = wire.ask(&format!("RPUSH {key} {element}")).unwrap();
    assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
}

/// Waits until a node reports this many blocked clients.
fn until_waiting(cluster: &Cluster, n: usize, wanted: i64) {
    let mut wire = cluster.wire(n);
    let deadline = Instant::now() + SOON;
    loop {
        let info = wire.ask("INFO clients").unwrap().bytes().unwrap();
        let info = String::from_utf8(info).unwrap();
        let line = info
            .lines()
            .find_map(|l| l.strip_prefix("blocked_clients:"));
        if line.unwrap().parse::<i64>().unwrap() == wanted {
            return;
        }
        assert!(Instant::now() < deadline, "{wanted} on n{}: {info}", n + 1);
        thread::sleep(Duration::from_millis(2));
    }
}

/// Regression: the local copy was always reported as fsynced. A background write or fsync can spoil single attempts.
#[test]
#[ignore = "second tier: slow or timed"]
fn waitaof_0_reports_whether_the_local_copy_is_fsynced() {
    let directory = tempfile::tempdir().unwrap();
    let server = Launch::fjall(directory.path(), "os").start();
    let mut wire = server.connect();
    for (command, fsynced) in [("SET k v", 0), ("WAITAOF 1 0 0", 1)] {
        let wanted = Reply::Array(vec![Reply::Integer(fsynced), Reply::Integer(0)]);
        let is_seen = (0..100).any(|_| {
            wire.ask(command).unwrap();
            wire.ask("WAITAOF 0 0 0").unwrap() == wanted
        });
        assert!(is_seen, "after {command}");
    }
}

/// A write waits for W copies. WAIT can require all N, which is immediate unless an owner is down.
#[test]
#[ignore = "second tier: slow or timed"]
fn more_copies_than_w_are_waited_for() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3, Engine::Fjall);
    let disks = |own, others| Reply::Array(vec![Reply::Integer(own), Reply::Integer(others)]);
    for wire in &mut cluster.wires() {
        for n in 0..30 {
            wire.ask(&format!("SET key{n} value")).unwrap();
        }
        for (command, wanted) in [
            ("WAIT 1 0", Reply::Integer(1)),
            ("WAIT 2 10000", Reply::Integer(2)),
            ("WAIT 3 500", Reply::Integer(2)),
            ("WAITAOF 1 2 10000", disks(1, 2)),
        ] {
            assert_eq!(wire.ask(command).unwrap(), wanted, "{command}");
        }
    }
    cluster.pause(2);
    let wire = &mut cluster.wire(0);
    for n in 0..30 {
        // Writes whose seat is down fail until another node takes it.
        wire.ask(&format!("SET key{n} other")).unwrap();
    }
    assert_eq!(wire.ask("WAIT 2 300").unwrap(), Reply::Integer(1));
    assert_eq!(wire.ask("WAITAOF 1 1 3000").unwrap(), disks(1, 0));
    cluster.resume(2);
    assert_eq!(wire.ask("WAIT 2 20000").unwrap(), Reply::Integer(2));
}

#[test]
#[ignore = "second tier: slow or timed"]
fn each_element_goes_to_exactly_one_blocked_client() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3, Engine::Memory);
    each_element_to_one_client(&cluster);
    woken_by_another_node(&cluster);
    in_order(&cluster);
    another_type(&cluster);
    gone_in_between(&cluster);
    moved_across(&cluster);
    the_seat_dies(&mut cluster);
}

/// Two consumers and a producer on each node, two queues.
fn each_element_to_one_client(cluster: &Cluster) {
    const EACH: usize = 40;
    let consume = |n: usize| {
        let mut wire = cluster.wire(n);
        let mut mine = Vec::new();
        loop {
            let (_, element) = popped(wire.ask("BLPOP q1 q2 25").unwrap());
            if element == END {
                return mine;
            }
            mine.push(element);
        }
    };
    // A push waits for the locks of the pops before it, which can take over a second on a busy machine.
    let producer = |n: usize| {
        let mut wire = cluster.wire(n);
        assert_eq!(wire.ask("QUORUM TIMEOUT 20000").unwrap(), Reply::ok());
        wire
    };
    let produce = |n: usize| {
        let mut wire = producer(n);
        for number in 0..EACH {
            push(
                &mut wire,
                &format!("q{}", 1 + number % 2),
                &format!("{n}-{number}"),
            );
        }
    };
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    thread::scope(|scope| {
        let consumers: Vec<_> = (0..6)
            .map(|c| scope.spawn(move || consume(c % 3)))
            .collect();
        let producers: Vec<_> = (0..3).map(|n| scope.spawn(move || produce(n))).collect();
        producers.into_iter().for_each(|one| one.join().unwrap());
        let mut wire = producer(0);
        // BLPOP reads the second queue only when the first is empty, so the end markers come last.
        consumers.iter().for_each(|_| push(&mut wire, "q2", END));
        for one in consumers {
            for element in one.join().unwrap() {
                *seen.entry(element).or_default() += 1;
            }
        }
    });
    assert_eq!(seen.len(), 3 * EACH, "none is lost");
    assert!(seen.values().all(|times| *times == 1), "{seen:?}");
}

/// If a list is created and replaced by a string before the client wakes, the client must keep its place, not get
/// WRONGTYPE.
fn another_type(cluster: &Cluster) {
    let mut waiting = cluster.wire(0);
    let mut wire = cluster.wire(1);
    send(&mut waiting, "BLPOP typed 0");
    until_waiting(cluster, 0, 1);
    for command in [
        "MULTI",
        "RPUSH typed a",
        "DEL typed",
        "SET typed x",
        "EXEC",
        "DEL typed",
    ] {
        wire.ask(command).unwrap();
    }
    push(&mut wire, "typed", "b");
    assert_eq!(
        popped(waiting.read().unwrap()),
        ("typed".to_owned(), "b".to_owned())
    );
    // Once one key has data, the types of the keys before it are checked.
    send(&mut waiting, "BLPOP typed beside 0");
    until_waiting(cluster, 0, 1);
    wire.ask("SET typed x").unwrap();
    push(&mut wire, "beside", "a");
    let reply = waiting.read().unwrap();
    assert!(
        matches!(&reply, Reply::Error(text) if text.starts_with("WRONGTYPE")),
        "{reply:?}"
    );
    wire.ask("DEL typed beside").unwrap();
}

/// Blocked clients are woken by a notification, not by the five-second poll.
fn woken_by_another_node(cluster: &Cluster) {
    const ROUNDS: u32 = 16;
    const WAITS: [(&str, &str); 8] = [
        ("BLPOP NONE KEY 0", "RPUSH KEY x"),
        ("BRPOP NONE KEY 0", "LPUSH KEY x"),
        ("BLMOVE KEY NONE LEFT RIGHT 0", "RPUSH KEY x"),
        ("BRPOPLPUSH KEY NONE 0", "RPUSH KEY x"),
        ("BLMPOP 0 2 NONE KEY LEFT", "RPUSH KEY x"),
        ("BZPOPMIN NONE KEY 0", "ZADD KEY 1 x"),
        ("BZPOPMAX NONE KEY 0", "ZADD KEY 1 x"),
        ("BZMPOP 0 2 NONE KEY MIN", "ZADD KEY 1 x"),
    ];
    let x = format!("{:?}", Reply::Bulk(Some(b"x".to_vec())));
    let began = Instant::now();
    for (round, (wait, add)) in (0..ROUNDS as usize).zip(WAITS.iter().cycle()) {
        let (here, there) = (round % 3, (round + 1) % 3);
        let (key, none) = (format!("far:{round}"), format!("none:{round}"));
        let named = |command: &str| command.replace("KEY", &key).replace("NONE", &none);
        let (mut waiting, mut other) = (cluster.wire(here), cluster.wire(there));
        send(&mut waiting, &named(wait));
        until_waiting(cluster, here, 1);
        assert_eq!(other.ask(&named(add)).unwrap(), Reply::Integer(1));
        let got = format!("{:?}", waiting.read().unwrap());
        assert!(got.contains(&x), "{wait}: {got}");
        assert_eq!(other.ask(&named("EXISTS KEY")).unwrap(), Reply::Integer(0));
        other.ask(&named("DEL NONE")).unwrap();
    }
    let took = began.elapsed();
    assert!(took < ROUNDS * Duration::from_secs(1), "{took:?}");
}

/// Clients are served in arrival order, across all nodes.
fn in_order(cluster: &Cluster) {
    for round in 0..6 {
        let key = format!("order:{round}");
        let mut waiting: Vec<Wire> = (0..3).map(|n| cluster.wire((round + n) % 3)).collect();
        for (n, wire) in waiting.iter_mut().enumerate() {
            send(wire, &format!("BLPOP {key} 0"));
            until_waiting(cluster, (round + n) % 3, 1);
        }
        push(&mut cluster.wire(round % 3), &key, "0 1 2");
        for (n, wire) in waiting.iter_mut().enumerate() {
            assert_eq!(popped(wire.read().unwrap()), (key.clone(), n.to_string()));
        }
    }
}

/// If a blocked client disconnects, the next one is served, even on another node.
fn gone_in_between(cluster: &Cluster) {
    for round in 0..6 {
        let key = format!("gone:{round}");
        let (mut first, mut second) = (cluster.wire(round % 3), cluster.wire((round + 1) % 3));
        send(&mut first, &format!("BLPOP {key} 0"));
        until_waiting(cluster, round % 3, 1);
        send(&mut second, &format!("BLPOP {key} 0"));
        until_waiting(cluster, (round + 1) % 3, 1);
        drop(first);
        until_waiting(cluster, round % 3, 0);
        push(&mut cluster.wire((round + 2) % 3), &key, "x");
        assert_eq!(popped(second.read().unwrap()), (key, "x".to_owned()));
    }
}

/// Moves elements between lists, most of which have different seats.
fn moved_across(cluster: &Cluster) {
    for round in 0..6 {
        let (from, to) = (format!("from:{round}"), format!("to:{round}"));
        let (mut waiting, mut other) = (cluster.wire(round % 3), cluster.wire((round + 1) % 3));
        send(&mut waiting, &format!("BLMOVE {from} {to} LEFT RIGHT 0"));
        until_waiting(cluster, round % 3, 1);
        push(&mut other, &from, "x");
        let x = Reply::Bulk(Some(b"x".to_vec()));
        assert_eq!(waiting.read().unwrap(), x);
        assert_eq!(
            other.ask(&format!("LLEN {from}")).unwrap(),
            Reply::Integer(0)
        );
        assert_eq!(other.ask(&format!("LPOP {to}")).unwrap(), x);
    }
}

/// A key's wait queue is at its seat. If the seat dies, blocked clients queue at the new one.
fn the_seat_dies(cluster: &mut Cluster) {
    let keys: Vec<String> = (0..12).map(|key| format!("moved:{key}")).collect();
    let mut waiting: Vec<Wire> = keys.iter().map(|_| cluster.wire(0)).collect();
    for (wire, key) in waiting.iter_mut().zip(&keys) {
        send(wire, &format!("BLPOP {key} 0"));
    }
    until_waiting(cluster, 0, keys.len() as i64);
    cluster.kill(1);
    cluster.until("the others know it", |wire| {
        let status = wire.ask("RING STATUS").unwrap();
        number(&status, "reachable") == 2 && number(&status, "partitions_without_seat") == 0
    });
    let mut wire = cluster.wire(2);
    for key in &keys {
        push(&mut wire, key, "x");
    }
    for (wire, key) in waiting.iter_mut().zip(keys) {
        assert_eq!(popped(wire.read().unwrap()), (key, "x".to_owned()));
    }
}
