//! Subscribers on real nodes hear every acknowledged message, or their connections close.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use super::nodes::{Cluster, Engine, field, number, texts};
use crate::common::wire::{Reply, Wire};

/// Longer than a node may be silent before its peers close their subscribers.
const BEYOND_THE_LIMIT: Duration = Duration::from_secs(6);

/// Three nodes whose layout changes are quick.
fn start(directory: &Path) -> Cluster {
    let settings = ["cluster.partitions=64", "repair.foreground_p99_ms=0"];
    let mut cluster = Cluster::start_on(directory, 3, Engine::Memory, None, &settings);
    settings.iter().for_each(|setting| cluster.set(setting));
    cluster
}

fn subscribe(cluster: &Cluster, node: usize) -> Wire {
    let mut wire = cluster.wire(node);
    for command in [
        "SUBSCRIBE news",
        "SSUBSCRIBE shard",
        "PSUBSCRIBE __keyevent*",
    ] {
        assert!(matches!(wire.ask(command).unwrap(), Reply::Array(_)));
    }
    wire
}

fn run(wire: &mut Wire, command: &str) {
    let reply = wire.ask(command).unwrap();
    assert!(!reply.is_error(), "{command}: {reply:?}");
}

fn next(subscriber: &mut Wire) -> String {
    texts(subscriber.read().unwrap()).pop().unwrap()
}

fn assert_hears(cluster: &Cluster, publisher: usize, subscriber: &mut Wire, text: &str) {
    run(
        &mut cluster.wire(publisher),
        &format!("PUBLISH news {text}"),
    );
    assert_eq!(next(subscriber), text);
}

/// Regression: a node that was marked down got no messages, and its subscribers never learned of that.
#[test]
#[ignore = "second tier: needs peers that answer within seconds"]
fn the_messages_of_a_stall_arrive_late_once_and_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut start(directory.path());
    run(&mut cluster.wire(0), "CONFIG SET notify-keyspace-events E$");
    let mut subscriber = subscribe(cluster, 2);
    cluster.pause(2);
    cluster.until("the paused node is marked down", |wire| {
        number(&wire.ask("RING STATUS").unwrap(), "reachable") == 2
    });
    let commands = [
        "PUBLISH news",
        "SPUBLISH shard",
        "EVAL redis.call('publish','news',ARGV[1]) 0",
        "EVAL redis.call('sadd',KEYS[1],1);redis.call('publish','news',KEYS[1]) 1",
        "INCR",
    ];
    // The publisher alternates between two nodes, as a pool behind a load balancer does.
    let mut wires = cluster.wires();
    for n in 0..20 {
        run(&mut wires[n % 2], &format!("{} {n}", commands[n % 5]));
    }
    cluster.resume(2);
    (0..20).for_each(|n| assert_eq!(next(&mut subscriber), n.to_string()));
    assert_hears(cluster, 0, &mut subscriber, "last");
}

#[test]
#[ignore = "second tier: a long fault test"]
fn a_cut_closes_subscribers_once_and_each_side_goes_on() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut start(directory.path());
    let subscribers = [0, 2].map(|node| subscribe(cluster, node));
    cluster.separate(&[0], &[1, 2]);
    for mut subscriber in subscribers {
        assert_eq!(subscriber.until_closed().unwrap(), b"");
    }
    let [mut alone, mut other] = [0, 2].map(|node| subscribe(cluster, node));
    sleep(BEYOND_THE_LIMIT);
    assert_hears(cluster, 0, &mut alone, "minority");
    assert_hears(cluster, 1, &mut other, "majority");
    // The minority's message dies with its node.
    cluster.kill(0);
    cluster.heal();
    cluster.restart(0);
    assert_eq!(other.until_closed().unwrap(), b"");
    let info = cluster.wire(2).ask("INFO stats").unwrap().bytes().unwrap();
    assert!(
        String::from_utf8(info)
            .unwrap()
            .contains("pubsub_gap_disconnections:2\r")
    );
}

#[test]
#[ignore = "second tier: a long fault test"]
fn a_restart_a_join_and_a_leave_close_no_subscriber_of_another_node() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = &mut start(directory.path());
    let mut subscriber = subscribe(cluster, 2);
    assert_hears(cluster, 0, &mut subscriber, "first");
    cluster.stop(0);
    cluster.restart(0);
    assert_hears(cluster, 0, &mut subscriber, "restarted");
    cluster.add();
    assert_hears(cluster, 3, &mut subscriber, "joined");
    super::growth::until_changed(cluster, 4);
    let mut wire = cluster.wire(0);
    run(&mut wire, "RING STAGE LEAVE n2");
    let plan = wire.ask("RING PLAN").unwrap();
    let hash = field(&plan, "hash")
        .cloned()
        .and_then(Reply::bytes)
        .unwrap();
    run(&mut wire, &format!("RING COMMIT {}", hash.escape_ascii()));
    cluster.until_ended(1);
    sleep(BEYOND_THE_LIMIT);
    assert_hears(cluster, 0, &mut subscriber, "left");
}
