//! Tests a connection's guarantees on a cluster: WATCH and per-key quorums.

use std::cell::RefCell;
use std::rc::Rc;

use dynamo::testing::sim::script;
use tokio::task::spawn_local;

use super::scenarios::{HANDOVER_MS, NOTICED_MS, key_of};

/// WATCH may see a write at the seat that other owners lack. If the next read missed it, EXEC would overwrite a value
/// that the client never saw.
#[test]
#[ignore = "CI: a few seconds"]
fn a_read_after_watch_sees_the_watched_version() {
    script(5, |cluster| async move {
        let key = key_of(&cluster, |owners| owners[0] == 0 && owners.contains(&1));
        assert_eq!(cluster.ask(0, &format!("SET {key} old")).await, "OK");
        let cluster = Rc::new(cluster);
        let third = cluster.owners(&key).into_iter().find(|owner| *owner > 1);
        let third = third.expect("there are three");
        // A node that does not own the key.
        let outsider = (2..5).find(|node| !cluster.owners(&key).contains(node));
        let outsider = outsider.expect("two of five own nothing of it");
        for owner in [1, third] {
            cluster.slow(0, owner, 150);
        }
        let (writer, set) = (Rc::clone(&cluster), format!("SET {key} new"));
        let written = spawn_local(async move { writer.ask(0, &set).await });
        cluster.wait_ms(10).await;
        let [watch, get] = [format!("WATCH {key}"), format!("GET {key}")];
        let said = cluster.ask_all(outsider, &[&watch, &get]).await;
        assert_eq!(said, ["OK", "new"]);
        assert_eq!(written.await.expect("it ends"), "OK");
    });
}

/// The executor reaches the seat of `late` slowly, so that key is still locked when a client sees the other write.
#[test]
fn a_transaction_that_a_client_has_seen_fails_none_of_its_later_watches() {
    script(3, |cluster| async move {
        cluster.wait_ms(NOTICED_MS).await;
        let [early, late] = [0, 1].map(|seat| key_of(&cluster, |owners| owners[0] == seat));
        cluster.slow(0, 1, 30);
        let (mut writer, write) = (cluster.connect(0), format!("MSETNX {early} 1 {late} 1"));
        let written = spawn_local(async move { writer.ask_all(&[&write]).await });
        let mut client = cluster.connect(2);
        while client.ask_all(&[&format!("GET {early}")]).await != ["1"] {
            assert!(!written.is_finished());
        }
        let [watch, increment] = ["WATCH", "INCR"].map(|it| format!("{it} {late}"));
        let replies = client.ask_all(&[&watch, "MULTI", &increment, "EXEC"]).await;
        assert_eq!(replies[3], "[2]");
    });
}

/// A returning seat coordinates before it has the writes that it missed. They precede the WATCH, so they are no change.
#[test]
#[ignore = "CI: a few seconds"]
fn writes_that_a_returning_seat_missed_do_not_fail_a_watch() {
    script(3, |cluster| async move {
        let tag = key_of(&cluster, |owners| owners[0] == 0);
        let keys: Vec<_> = (0..200).map(|n| format!("{{{tag}}}{n}")).collect();
        cluster.kill(0);
        cluster.wait_ms(NOTICED_MS).await;
        for node in [1, 2] {
            cluster.slow(0, node, 30);
            cluster.slow(node, 0, 30);
        }
        let set = format!("MSET {} 1", keys.join(" 1 "));
        assert_eq!(cluster.ask(1, &set).await, "OK");
        cluster.start(0);
        let (cluster, mut clients) = (Rc::new(cluster), Vec::new());
        for (key, node) in keys.into_iter().zip([1, 0].into_iter().cycle()) {
            cluster.wait_ms(15).await;
            let cluster = Rc::clone(&cluster);
            clients.push(spawn_local(async move {
                let (watch, increment) = (format!("WATCH {key}"), format!("INCR {key}"));
                cluster
                    .ask_all(node, &[&watch, "MULTI", &increment, "EXEC"])
                    .await
            }));
        }
        for (number, client) in clients.into_iter().enumerate() {
            assert_eq!(
                client.await.expect("it ends"),
                ["OK", "OK", "QUEUED", "[2]"],
                "client {number}"
            );
        }
    });
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_blocked_command_enters_the_slow_log_when_it_is_served() {
    for nodes in [1, 3] {
        script(nodes, |cluster| async move {
            let all = "CONFIG SET slowlog-log-slower-than 0";
            assert_eq!(cluster.ask(0, all).await, "OK");
            let cluster = Rc::new(cluster);
            let client = Rc::clone(&cluster);
            let popped = spawn_local(async move { client.ask(0, "BLPOP list 0").await });
            cluster.wait_ms(100).await;
            let logged = async || cluster.ask(0, "SLOWLOG GET").await.matches("BLPOP").count();
            assert_eq!(logged().await, 0);
            cluster.ask(0, "RPUSH list a").await;
            assert_eq!(popped.await.expect("it ends"), "[list, a]");
            assert_eq!(logged().await, 1);
        });
    }
}

/// Only calls that may write need W nodes.
#[test]
#[ignore = "CI: a few seconds"]
fn read_only_calls_of_write_commands_need_no_write_quorum() {
    script(3, |cluster| async move {
        let key = key_of(&cluster, |owners| owners[0] == 0);
        assert_eq!(cluster.ask(0, &format!("RPUSH {key} 2 1")).await, "2");
        cluster.part(&[0]);
        cluster.wait_ms(NOTICED_MS).await;
        let [sort, store] = [format!("SORT {key}"), format!("SORT {key} STORE {key}")];
        let said = cluster.ask_all(0, &["QUORUM R 1", &sort, &store]).await;
        assert!(said[1].starts_with("[1,"), "{said:?}");
        assert!(said[2].starts_with("-CLUSTERDOWN W=2"), "{said:?}");
    });
}

/// One key's policy must not lower W for the other keys of an MSET.
#[test]
#[ignore = "CI: a few seconds"]
fn a_policy_lowers_w_for_its_own_keys_only() {
    script(3, |cluster| async move {
        let key = key_of(&cluster, |owners| owners[0] == 0);
        assert_eq!(cluster.ask(0, "POLICY SET cheap: LWW W 1").await, "OK");
        cluster.part(&[0]);
        let [cheap, dear] = [format!("cheap:{{{key}}}"), format!("dear:{{{key}}}")];
        let [one, both] = [format!("SET {cheap} 1"), format!("MSET {cheap} 2 {dear} 2")];
        let said = cluster.ask_all(0, &[&one, &both]).await;
        assert_eq!(said[0], "OK");
        assert!(said[1].starts_with("-UNCERTAIN W=2"), "{said:?}");
    });
}

#[test]
#[ignore = "CI: a few seconds"]
fn an_exec_without_keys_checks_the_watched_keys() {
    script(3, |cluster| async move {
        let [key, other] = [0, 1].map(|seat| key_of(&cluster, |owners| owners[0] == seat));
        let bodies: [&[&str]; 7] = [
            &[],
            &["PING"],
            &["SELECT 1"],
            &["CLIENT GETNAME"],
            &["PUBLISH channel message"],
            &["EVAL return(1) 0"],
            &["FLUSHDB"],
        ];
        let write = format!("INCR {key}");
        for watch in [format!("WATCH {key}"), format!("WATCH {key} {other}")] {
            for (node, body) in (0..3).flat_map(|node| bodies.map(|body| (node, body))) {
                for between in [write.as_str(), "PING"] {
                    let all = [&[watch.as_str(), between, "MULTI"], body, &["EXEC"]].concat();
                    let reply = cluster.ask_all(node, &all).await.pop().unwrap();
                    let wanted = if between == write { "(nil)" } else { "[" };
                    assert!(reply.starts_with(wanted), "node {node}, {all:?}: {reply}");
                }
            }
        }
    });
}

/// Regression: a node that had just lost the seat gave no ticket, so the flush hid the write.
#[test]
fn a_watch_that_reaches_a_former_seat_sees_a_flushed_write() {
    script(3, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        let key = key_of(&cluster, |owners| owners == [0, 1, 2]);
        let (mut watcher, watch) = (cluster.connect(2), format!("WATCH {key}"));
        cluster.slow(2, 0, 200);
        tokio::join!(biased; async { watcher.ask_all(&[&watch]).await }, async {
            assert_eq!(cluster.ask(0, "RING DRAIN n0").await, "OK");
        });
        cluster.slow(2, 0, 1);
        cluster.wait_ms(NOTICED_MS).await;
        let hidden = [&format!("SET {key} 1"), "FLUSHALL"];
        assert_eq!(cluster.ask_all(1, &hidden).await, ["OK"; 2]);
        let exec = ["MULTI", &format!("SET {key} 2"), "EXEC"];
        assert_eq!(watcher.ask_all(&exec).await, ["OK", "QUEUED", "(nil)"]);
    });
}

/// Regression: the next seat had missed both writes, and its claim found the same versions as it had.
#[test]
fn a_watch_sees_writes_that_cancel_each_other_although_the_next_seat_has_missed_them() {
    script(3, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        let key = key_of(&cluster, |owners| owners == [0, 1, 2]);
        let [create, add, remove] =
            ["SADD @ a", "SADD @ b", "SREM @ b"].map(|it| it.replace('@', &key));
        assert_eq!(cluster.ask(0, &create).await, "1");
        let mut watcher = cluster.connect(2);
        assert_eq!(watcher.ask_all(&[&format!("WATCH {key}")]).await, ["OK"]);
        cluster.cut(0, 1);
        assert_eq!(cluster.ask_all(0, &[&add, &remove]).await, ["1", "1"]);
        cluster.kill(0);
        cluster.wait_ms(NOTICED_MS).await;
        assert_eq!(watcher.ask_all(&["MULTI", &add, "EXEC"]).await[2], "(nil)");
    });
}

/// Regression: the owner in between answered itself, and gave a missing key no ticket.
#[test]
fn a_node_that_cannot_reach_the_seat_watches_through_another_owner() {
    script(3, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        for node in 0..3 {
            assert_eq!(cluster.ask(node, "CONFIG SET peer.relay no").await, "OK");
        }
        let key = key_of(&cluster, |owners| owners == [0, 1, 2]);
        cluster.cut(0, 2);
        cluster.wait_ms(NOTICED_MS).await;
        let mut watcher = cluster.connect(2);
        let [watch, set] = ["WATCH @", "SET @ 1"].map(|it| it.replace('@', &key));
        for (written, reply) in [("SET other 1", "[OK]"), (&set, "(nil)")] {
            assert_eq!(cluster.ask(1, "FLUSHALL").await, "OK");
            assert_eq!(watcher.ask_all(&[&watch]).await, ["OK"]);
            assert_eq!(cluster.ask_all(1, &[written, "FLUSHALL"]).await, ["OK"; 2]);
            assert_eq!(watcher.ask_all(&["MULTI", &set, "EXEC"]).await[2], reply);
        }
    });
}

/// Regression: after a split, the read came from owners that lacked the write which WATCH had seen, and EXEC succeeded.
#[test]
fn a_read_at_another_node_than_the_watch_aborts_the_exec() {
    script(3, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        let key = key_of(&cluster, |owners| owners == [0, 1, 2]);
        let [watch, get, set] = ["WATCH @", "GET @", "SET @ 1"].map(|it| it.replace('@', &key));
        let exec = ["MULTI", &get, "EXEC"];
        assert_eq!(cluster.ask(0, &set).await, "OK");
        let [mut at_seat, mut elsewhere, mut silent] = [0, 2, 2].map(|it| cluster.connect(it));
        for client in [&mut at_seat, &mut elsewhere, &mut silent] {
            assert_eq!(client.ask_all(&[&watch, &get]).await, ["OK", "1"]);
        }
        assert_eq!(cluster.ask(0, "RING DRAIN n0").await, "OK");
        cluster.wait_ms(HANDOVER_MS).await;
        assert_eq!(silent.ask_all(&exec).await[2], "[1]");
        for client in [&mut at_seat, &mut elsewhere] {
            assert_eq!(client.ask_all(&[&get]).await, ["1"]);
            assert_eq!(client.ask_all(&exec).await[2], "(nil)");
            assert_eq!(client.ask_all(&[&watch, &get]).await, ["OK", "1"]);
            assert_eq!(client.ask_all(&exec).await[2], "[1]");
        }
    });
}

/// Only a WATCH that spans a handover may abort its EXEC.
#[test]
fn a_handover_aborts_at_most_one_exec_of_a_client() {
    script(3, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        let key = key_of(&cluster, |owners| owners == [0, 1, 2]);
        cluster.set_round_trip(1, 2, 10);
        let mut client = cluster.connect(1);
        let [watch, push] = ["WATCH @", "RPUSH @ a"].map(|it| it.replace('@', &key));
        let mut aborts = 0;
        for round in 0..60 {
            let order = match round {
                10 => "RING DRAIN n0",
                _ => "PING",
            };
            let requests = [watch.as_str(), "MULTI", &push, "EXEC"];
            let (replies, _) =
                tokio::join!(biased; client.ask_all(&requests), cluster.ask(0, order));
            assert!(!replies[3].starts_with('-'), "{replies:?}");
            aborts += u32::from(replies[3] == "(nil)");
        }
        assert!(aborts <= 1, "{aborts}");
    });
}

/// Consumers on the seat and on two other nodes wait for a queue. `<key>` and `<node>` are replaced in the commands.
fn consumers_take_turns(prepare: &'static str, push: &'static str, pop: &'static str) {
    script(3, move |cluster| async move {
        let key = key_of(&cluster, |owners| owners[0] == 0);
        let [prepare, push, pop] = [prepare, push, pop].map(|it| it.replace("<key>", &key));
        cluster.ask(0, &prepare).await;
        let (cluster, served) = (Rc::new(cluster), Rc::new(RefCell::new(Vec::new())));
        for node in [2, 1, 0] {
            let (client, served) = (Rc::clone(&cluster), Rc::clone(&served));
            let pop = pop.replace("<node>", &node.to_string());
            spawn_local(async move {
                while client.ask(node, &pop).await.contains("job") {
                    served.borrow_mut().push(node);
                }
            });
            cluster.wait_ms(50).await;
        }
        let produce = async |rounds: u8, burst: usize| {
            for round in 0..rounds {
                cluster
                    .ask_all(round % 2, &vec![push.as_str(); burst])
                    .await;
                cluster.wait_ms(50 * burst as u64).await;
            }
            served.take()
        };
        assert_eq!(produce(9, 1).await, [2, 1, 0].repeat(3));
        // The consumer of the dead node is first in the queue.
        cluster.kill(2);
        cluster.wait_ms(2_000).await;
        assert_eq!(produce(4, 1).await, [1, 0, 1, 0]);
        assert_eq!(produce(1, 5).await.len(), 5);
    });
}

#[test]
#[ignore = "CI: a few seconds"]
fn consumers_of_a_stream_take_turns() {
    consumers_take_turns(
        "XGROUP CREATE <key> g $ MKSTREAM",
        "XADD <key> * job 1",
        "XREADGROUP GROUP g <node> COUNT 1 BLOCK 0 STREAMS <key> >",
    );
}

#[test]
#[ignore = "CI: a few seconds"]
fn consumers_of_a_list_take_turns() {
    for pop in [
        "BLPOP <key> 0",
        "BRPOP a b c <key> 0",
        "BLMOVE <key> active<node> LEFT LEFT 0",
    ] {
        consumers_take_turns("PING", "RPUSH <key> job", pop);
    }
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_burst_and_a_delete_reach_the_consumers_of_every_group() {
    script(3, |cluster| async move {
        let (cluster, mut consumers) = (Rc::new(cluster), Vec::new());
        // The seats of a new cluster still move, which can reorder blocked clients.
        cluster.wait_ms(6_000).await;
        for group in ["a", "b"] {
            cluster
                .ask(0, &format!("XGROUP CREATE s {group} $ MKSTREAM"))
                .await;
            for number in 0..4 {
                let read =
                    format!("XREADGROUP GROUP {group} {number} COUNT 1 BLOCK 2000 STREAMS s >");
                let client = Rc::clone(&cluster);
                consumers.push(spawn_local(
                    async move { client.ask(number % 3, &read).await },
                ));
                cluster.wait_ms(50).await;
            }
        }
        cluster
            .ask_all(
                0,
                &["MULTI", "XADD s * first 1", "XADD s * second 1", "EXEC"],
            )
            .await;
        cluster.wait_ms(200).await;
        cluster.ask(0, "DEL s").await;
        let wanted = ["first", "second", "-NOGROUP", "-NOGROUP"].repeat(2);
        for (consumer, wanted) in consumers.into_iter().zip(wanted) {
            let reply = consumer.await.unwrap();
            assert!(reply.contains(wanted), "{wanted}: {reply}");
        }
    });
}
