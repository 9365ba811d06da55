//! Tests of partial writes of long strings.

use super::*;
use crate::engine::Deadline;
use crate::membership::Capabilities;

/// Runs SETRANGE on the first node, and returns the number of bytes queued for one replica.
fn write(world: &mut World, key: &str, part: &str) -> usize {
    queued_bytes(world, &["SETRANGE", key, "70000", part], b":100000\r\n")
}

fn queued_bytes(world: &mut World, words: &[&str], reply: &[u8]) -> usize {
    let mut running = Running::new(None, words);
    let peer = &mut world.peers[0];
    peer.advance(&mut running, false);
    peer.plane.refresh(&mut peer.write_batch);
    peer.plane.flush(&mut peer.write_batch);
    let bytes = peer.plane.links.get_mut(index(0, 1)).out.len();
    for _ in 0..5 {
        world.pump();
        world.peers[0].advance(&mut running, false);
    }
    assert_eq!(running.output, reply);
    bytes
}

#[test]
fn replicas_get_a_patch_and_then_the_full_value_after_a_refusal() {
    let mut world = World::seated();
    let key = world.key_of(0);
    let long = "x".repeat(100_000);
    assert_eq!(world.run(0, &["SET", &key, &long]), "+OK\r\n");
    let bytes = write(&mut world, &key, "there");
    assert!(bytes < 500, "{bytes} bytes");
    for peer in &mut world.peers {
        let value = peer.own(&key);
        assert!(value.starts_with("$100000\r\n") && value.contains("xxtherexx"));
    }
    // One replica gets a different value.
    let peer = &mut world.peers[2];
    let now = peer.node.clock.wall();
    let mut locked = Locked::new(&peer.node.keyspace, Database(0), now, &mut peer.write_batch);
    locked.locks.lock_one(key.as_bytes());
    let done = locked.set(key.as_bytes(), b"other", Deadline::Never);
    done.expect("sets");
    drop(locked);
    assert!(write(&mut world, &key, "again") < 500);
    assert_eq!(world.peers[2].own(&key), "$5\r\nother\r\n");
    assert!(write(&mut world, &key, "whole") > 100_000);
    for (at, peer) in world.peers.iter_mut().enumerate() {
        assert!(peer.own(&key).contains("xxwholexx"), "{at}");
    }
}

/// A member of 0.9.0 does not know the patch that moves bytes.
#[test]
fn an_edit_of_a_document_is_sent_whole_beside_an_older_member() {
    for capabilities in [Capabilities::all(), Capabilities::default()] {
        let mut world = World::seated();
        let key = world.key_of(0);
        let node = &world.peers[0].node;
        let mut routing = RoutingTable::clone(&node.routing());
        routing.capabilities = capabilities;
        node.routing.store(Arc::new(routing));
        let document = format!(r#"[9,"{}"]"#, "x".repeat(100_000));
        assert_eq!(world.run(0, &["JSON.SET", &key, "$", &document]), "+OK\r\n");
        let words = ["JSON.NUMINCRBY", &key, "$[0]", "1"];
        let bytes = queued_bytes(&mut world, &words, b"$4\r\n[10]\r\n");
        assert_eq!(
            bytes < 500,
            capabilities == Capabilities::all(),
            "{bytes} bytes"
        );
        let edited = document.replace('9', "10");
        assert!(
            world
                .peers
                .iter_mut()
                .all(|it| it.own(&key).contains(&edited))
        );
    }
}
