//! Tests of read repair of large collections.

use std::sync::atomic::Ordering::Relaxed;

use super::*;
use crate::replication::quorum::read_before_write::ReadBeforeWrite;
use crate::replication::read_repair::collections::PeerHistory;
use crate::types::Actor;
use crate::version::History;

fn fill(world: &mut World) {
    add(world, "member");
}

fn add(world: &mut World, name: &str) {
    let members: Vec<String> = (0..2_000).map(|n| format!("{name}-{n}")).collect();
    let mut words = vec!["SADD", "s"];
    words.extend(members.iter().map(String::as_str));
    assert_eq!(world.run(0, &words), ":2000\r\n");
    world.pump();
}

/// Copies of a busy set always differ slightly. The read waits for the in-flight writes instead of fetching the set.
#[test]
fn a_read_waits_for_writes_in_flight() {
    let mut world = World::of_three();
    fill(&mut world);
    world.cut.insert((0, 2));
    assert_eq!(world.run(0, &["SADD", "s", "late"]), ":1\r\n");
    // Node 2 asks node 1, which has the write.
    world.set_routing(2, &[1, 2]);
    let mut running = Running::new(None, &["SISMEMBER", "s", "late"]);
    world.peers[2].advance(&mut running, false);
    assert_eq!(running.output, b":0\r\n", "what it has itself");
    for _ in 0..3 {
        world.pump();
        world.peers[2].advance(&mut running, false);
    }
    // A copy would have come by now.
    assert!(!running.is_settled());
    world.cut.clear();
    for _ in 0..ROUNDS {
        world.pump();
        world.peers[2].advance(&mut running, false);
    }
    assert_eq!(running.output, b":1\r\n");
}

/// A floor spreads much later than a write, and does not change the set.
#[test]
fn a_read_waits_for_no_floor() {
    let mut world = World::of_three();
    fill(&mut world);
    world.forget();
    world.peers[2].node.keyspace.drop_floors();
    world.cut.insert((0, 2));
    assert_eq!(world.run(0, &["SADD", "s", "late"]), ":1\r\n");
    // Node 2 asks node 1, which has the write.
    world.set_routing(2, &[1, 2]);
    let mut running = Running::new(None, &["SISMEMBER", "s", "late"]);
    world.peers[2].advance(&mut running, false);
    world.pump();
    world.cut.clear();
    for _ in 0..ROUNDS {
        world.pump();
        world.peers[2].advance(&mut running, false);
    }
    assert_eq!(running.output, b":1\r\n");
}

/// Regression: each node has its own bound on the oldest version, so a floor seemed to cover versions that its node had
/// too. A successor waited for that floor, and left a commit unfinished.
#[test]
fn the_floor_of_a_copy_with_equal_versions_is_not_awaited() {
    let mut world = World::of_three();
    fill(&mut world);
    let peer = &mut world.peers[2];
    let (keyspace, database) = (&peer.node.keyspace, Database(0));
    let (place, other) = (keyspace.place(b"s"), keyspace.actors.intern(Actor(8)));
    let digest = keyspace.digest(database, place, b"s", &peer.plane.actors);
    let digest = digest.expect("the set is in memory");
    let mut ahead = PeerHistory {
        from: index(2, 1),
        database,
        place,
        key: b"s".as_slice().into(),
        history: History::default(),
        floor: [(other, keyspace.clock.last())].into_iter().collect(),
        since_us: None,
    };
    for (theirs, is_caught_up) in [(!digest, false), (digest, true)] {
        ahead.join_if_equal(&peer.plane, theirs, &mut peer.write_batch);
        assert_eq!(ahead.poll_caught_up(&peer.plane), is_caught_up);
    }
}

/// Regression: the other copy lost its extra member, so no repair brought its history, and a successor waited for that.
#[test]
fn an_owner_that_stays_ahead_is_asked_again() {
    let mut world = World::of_three();
    fill(&mut world);
    world.cut.insert((0, 2));
    assert_eq!(world.run(0, &["SADD", "s", "brief"]), ":1\r\n");
    let peer = &mut world.peers[2];
    let (keyspace, now) = (&peer.node.keyspace, peer.node.clock.wall());
    let mut keys = Locked::new(keyspace, Database(0), now, &mut peer.write_batch);
    let place = keyspace.place(b"s");
    keys.locks.lock_at(place.partition);
    let mut read = ReadBeforeWrite::new(&peer.plane, &keys, place, b"s");
    drop(keys);
    read.ask_for_copies();
    read.unasked.push(index(2, 1));
    let is_done = |world: &mut World, read: &mut ReadBeforeWrite| {
        (0..ROUNDS).any(|_| {
            world.pump();
            read.advance(&mut world.peers[2].plane, false)
        })
    };
    assert!(!is_done(&mut world, &mut read));
    assert_eq!(world.run(0, &["SREM", "s", "brief"]), ":1\r\n");
    read.asks_again_us = Some(0);
    assert!(is_done(&mut world, &mut read));
}

/// A node missed the set's deletion but has all later additions. The others have collected the tombstone, so only their
/// floors show that the old members are deleted.
#[test]
fn a_read_waits_for_a_delete_whose_tombstone_was_collected() {
    let mut world = World::of_three();
    fill(&mut world);
    world.set_routing(0, &[0, 1]);
    assert_eq!(world.run(0, &["DEL", "s"]), ":1\r\n");
    world.pump();
    world.forget();
    world.peers[2].node.keyspace.drop_floors();
    let sums = &world.peers[0].node.keyspace.sums;
    assert_eq!(sums.forgotten.load(Relaxed), 1);
    world.set_routing(0, &[0, 1, 2]);
    add(&mut world, "new");
    let reply = world.run(2, &["SCARD", "s"]);
    assert_eq!(reply, "-CLUSTERDOWN R=2 not met (answered 1)\r\n");
}

/// A node with the newest copy replies at once, whatever the others lack.
#[test]
fn a_read_does_not_wait_for_stale_replicas() {
    let mut world = World::of_three();
    fill(&mut world);
    world.cut.insert((0, 2));
    assert_eq!(world.run(0, &["SADD", "s", "late"]), ":1\r\n");
    world.set_routing(0, &[0, 2]);
    world.cut.clear();
    world.cut.extend([(0, 1), (1, 0)]);
    let mut running = Running::new(None, &["SCARD", "s"]);
    for _ in 0..ROUNDS {
        world.peers[0].advance(&mut running, false);
        world.pump();
    }
    assert_eq!(running.output, b":2001\r\n");
}

#[test]
fn a_read_requests_repair_if_missing_writes_do_not_arrive() {
    let mut world = World::of_three();
    fill(&mut world);
    world.cut.insert((0, 2));
    assert_eq!(world.run(0, &["SADD", "s", "lost"]), ":1\r\n");
    let mut running = Running::new(None, &["SCARD", "s"]);
    let repairs = &Arc::clone(&world.peers[2].node).repairs;
    let mut wanted = Vec::new();
    for _ in 0..200 {
        world.pump();
        world.peers[2].advance(&mut running, false);
        wanted.append(&mut repairs.demands());
        std::thread::sleep(std::time::Duration::from_millis(1));
    }
    assert_eq!(wanted.len(), 1, "once: {wanted:?}");
    world.peers[2].advance(&mut running, true);
    assert_eq!(running.output, b"-CLUSTERDOWN R=2 not met (answered 1)\r\n");
}
