//! A transaction commits only its net effect, but its observers see each request: watchers, blocked clients and
//! subscribers. A script sees one moment, also when it lists keys or finds them as it runs.

use std::time::Duration;

use dynamo::testing::env::simulated_ms;
use dynamo::testing::sim::operate::Change;
use dynamo::testing::sim::plan::Fault;
use dynamo::testing::sim::{Bug, Cluster, Subscription, script, with_one_partition};
use dynamo::testing::types::inject_bug;
use tokio::task::{JoinHandle, spawn_local};

use super::batches::{replies, under_recipe};
use super::scenarios::{HANDOVER_MS, NOTICED_MS, key_of};

/// Runs a test under the recipe, at the seat and at another node.
pub(super) fn at_each_position<F: Future<Output = ()> + 'static>(body: fn(Cluster, u8) -> F) {
    for offset in [0, 1] {
        under_recipe(move |cluster, seat| body(cluster, (seat + offset) % 3));
    }
}

/// Also runs it with safe writes in many partitions.
pub(super) fn wherever_commits_are_shared<F: Future<Output = ()> + 'static>(
    body: fn(Cluster, u8) -> F,
) {
    at_each_position(body);
    script(3, move |cluster| async move {
        assert_eq!(
            cluster.ask(0, "CONFIG SET client.safe_writes all").await,
            "OK"
        );
        cluster.wait_ms(NOTICED_MS).await;
        body(cluster, 0).await;
    });
}

/// Sends a command on a connection of its own.
pub(super) fn begin(cluster: &Cluster, node: u8, command: &str) -> JoinHandle<String> {
    let (mut client, command) = (cluster.connect(node), command.to_owned());
    spawn_local(async move { client.ask_all(&[&command]).await.remove(0) })
}

async fn a_batch_waits_for_its_last_element(cluster: Cluster, node: u8) {
    let other = (node + 1) % cluster.owners("l").len() as u8;
    for destination in ["{l}2", "far"] {
        let command = format!("BLMOVEM l {destination} LEFT RIGHT 0 EXACTLY 3 BULK");
        let batch = begin(&cluster, node, &command);
        cluster.wait_ms(100).await;
        // A key of another type does not end the wait, and a later pop does not overtake it.
        replies(&cluster, node, "SET l v; DEL l").await;
        let pop = begin(&cluster, other, "BLPOP l 0");
        cluster.wait_ms(100).await;
        replies(&cluster, other, "RPUSH l a b c").await;
        cluster.wait_ms(100).await;
        assert!(batch.is_finished() && !pop.is_finished());
        assert_eq!(batch.await.unwrap(), "[a, b, c]");
        // While the list is too short for the batch, later pops are not held up.
        let batch = begin(&cluster, node, &command);
        cluster.wait_ms(100).await;
        let later = begin(&cluster, node, "BLPOP l 0");
        cluster.wait_ms(100).await;
        for element in ["d", "e", "f", "g"] {
            replies(&cluster, node, &format!("RPUSH l {element}")).await;
            cluster.wait_ms(100).await;
        }
        assert!(pop.is_finished() && later.is_finished() && !batch.is_finished());
        assert_eq!(pop.await.unwrap(), "[l, d]");
        assert_eq!(later.await.unwrap(), "[l, e]");
        replies(&cluster, other, "LINSERT l BEFORE g x").await;
        cluster.wait_ms(100).await;
        assert!(batch.is_finished());
        assert_eq!(batch.await.unwrap(), "[f, x, g]");
        let short = "BLMOVEM {l}2 l LEFT LEFT 0.1 EXACTLY 7 OBO";
        assert_eq!(cluster.ask(node, short).await, "(nil)");
        assert_eq!(cluster.ask(node, &format!("LLEN {destination}")).await, "6");
    }
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_blocked_batch_is_woken_when_its_list_is_long_enough() {
    wherever_commits_are_shared(a_batch_waits_for_its_last_element);
    for nodes in [1, 3] {
        script(nodes, |cluster| async move {
            // The seats of a new cluster still move, which can reorder blocked clients.
            cluster.wait_ms(6_000).await;
            a_batch_waits_for_its_last_element(cluster, 0).await;
        });
    }
}

pub(super) fn eval(text: &str, arguments: &str) -> String {
    format!("EVAL {} {arguments}", text.replace(' ', "\t"))
}

#[test]
#[ignore = "CI: a few seconds"]
fn these_tests_catch_their_injected_bugs() {
    let controls: [(Bug, fn()); _] = [
        (
            Bug::WatchIsUnchecked,
            watch_sees_writes_that_cancel_each_other,
        ),
        (Bug::AnEffectIsMissed, a_script_lists_its_own_writes),
        (
            Bug::NetEffectHidesWrites,
            watch_sees_writes_that_cancel_each_other,
        ),
        (
            Bug::BlockedClientsMissRequests,
            blocked_clients_are_served_after_each_request,
        ),
        (
            Bug::SubscribersChangeInCommit,
            a_script_counts_exactly_the_subscribers_that_get_its_message,
        ),
        (
            Bug::MessagesOvertakeCommit,
            messages_follow_the_clocks_of_their_requests,
        ),
        (
            Bug::EventsFollowRelease,
            the_events_of_a_key_follow_its_writes_through_all_nodes,
        ),
        (
            Bug::OverwriteHidesExpiry,
            an_expiry_is_published_once_before_the_write_that_follows_it,
        ),
        (Bug::ListingIsUnlocked, a_script_that_lists_keys_is_isolated),
        (
            Bug::ClockPrecedesLocks,
            a_write_shows_no_earlier_time_than_a_read_that_missed_it,
        ),
    ];
    let missed = controls.into_iter().filter_map(|(bug, test)| {
        let run = std::thread::spawn(move || {
            inject_bug(Some(bug));
            test();
        });
        run.join().is_ok().then_some(bug)
    });
    assert_eq!(missed.collect::<Vec<_>>(), []);
}

#[test]
fn watch_sees_writes_that_cancel_each_other() {
    wherever_commits_are_shared(|cluster, node| async move {
        for (setup, writes, is_change) in [
            ("PING", "SET k v; DEL k", true),
            ("PING", "MULTI; RPUSH k v; LPOP k; INCR other; EXEC", true),
            ("SET k v", "EXPIRE k 100; PERSIST k", true),
            ("INCR k", "INCR k; DECR k", true),
            ("RPUSH k a", "RPUSH k b; RPOP k", true),
            ("HSET k f v", "HSET k g v; HDEL k g", true),
            (
                "HSET k f v",
                "HEXPIRE k 100 FIELDS 1 f; HPERSIST k FIELDS 1 f",
                true,
            ),
            ("SADD k a b", "SREM k a; SADD k a", true),
            ("ZADD k 1 a", "ZADD k 2 a; ZADD k 1 a", true),
            ("XADD k 1 f v", "EXPIRE k 100; PERSIST k", true),
            ("SADD k a", "SADD k a; SADD k a; SREM k b", false),
            ("ZADD k 1 a", "ZADD k 1 a; ZADD k 1 a", false),
        ] {
            let mut watcher = cluster.connect(node);
            let before = watcher
                .ask_all(&["DEL k", setup, "WATCH k", "TYPE k", "TTL k"])
                .await;
            replies(&cluster, node, writes).await;
            let after = watcher
                .ask_all(&["MULTI", "INCR ran", "EXEC", "TYPE k", "TTL k"])
                .await;
            assert_eq!(after[2] == "(nil)", is_change, "{writes}");
            assert_eq!(after[3..], before[3..], "{writes}");
        }
    });
}

/// Regression: each retry wrote the consumer's seen time.
#[test]
fn the_retries_of_a_blocked_consumer_fail_no_watch() {
    async fn check(cluster: Cluster, node: u8) {
        for streams in ["s >", "s t > >"] {
            let setup = "DEL s; XGROUP CREATE s g $ MKSTREAM; DEL t; XGROUP CREATE t g $ MKSTREAM";
            replies(&cluster, node, setup).await;
            // With this CLAIM, the consumer retries every 100 ms.
            let read = format!("XREADGROUP GROUP g c BLOCK 0 CLAIM 1000 STREAMS {streams}");
            let consumer = begin(&cluster, node, &read);
            cluster.wait_ms(300).await;
            let mut watcher = cluster.connect(node);
            watcher.ask_all(&["WATCH s"]).await;
            cluster.wait_ms(1_200).await;
            let after = watcher.ask_all(&["MULTI", "XADD s 5 f a", "EXEC"]).await;
            assert_eq!(after[2], "[5-0]", "{streams}");
            assert_eq!(consumer.await.unwrap(), "[[s, [[5-0, [f, a], 0, 0]]]]");
        }
    }
    wherever_commits_are_shared(check);
    for node in 0..3 {
        script(3, move |cluster| check(cluster, node));
    }
}

#[test]
fn blocked_clients_are_served_after_each_request() {
    wherever_commits_are_shared(|cluster, node| async move {
        let (read, consume) = (
            "XREAD BLOCK 900 STREAMS s $",
            "XREADGROUP GROUP g c BLOCK 900 STREAMS s >",
        );
        let (five, six) = ("[[s, [[5-0, [f, a]]]]]", "[[s, [[6-0, [f, b]]]]]");
        let cases: [(&[&str], &str, &str, &[&str]); 7] = [
            (&[read, read], "XADD s 5 f a; DEL s", "5-0 1", &[five, five]),
            (
                &[consume, consume],
                "XADD s 5 f a; XADD s 6 f b",
                "5-0 6-0",
                &[five, six],
            ),
            (&["BLPOP l 1"], "LPUSH l a; LPUSH l b", "1 1", &["[l, a]"]),
            (
                &["BLPOP l 1"],
                "MULTI; LPUSH l a; LPUSH l b; EXEC",
                "[1,2]",
                &["[l, b]"],
            ),
            (
                &["BLPOP l 1"],
                "MULTI; LPUSH l a; DEL l; EXEC",
                "[1,1]",
                &["(nil)"],
            ),
            (
                &["BLPOP l 1", "BZPOPMIN l 1"],
                "ZADD l 1 a; LPUSH l b",
                "1 1",
                &["[l, b]", "[l, a, 1]"],
            ),
            (
                &["BLPOP {l}2 1", "BRPOPLPUSH l {l}2 1"],
                "LPUSH l a; LPOP {l}2",
                "1 (nil)",
                &["[{l}2, a]", "a"],
            ),
        ];
        for (blocked, writes, written, served) in cases {
            replies(
                &cluster,
                node,
                "DEL s; DEL l; XADD s 1 f old; XGROUP CREATE s g $",
            )
            .await;
            let mut clients = Vec::new();
            for command in blocked {
                clients.push(begin(&cluster, node, command));
                cluster.wait_ms(100).await;
            }
            assert_eq!(replies(&cluster, node, writes).await, written, "{writes}");
            for (client, expected) in clients.into_iter().zip(served) {
                assert_eq!(client.await.unwrap(), *expected, "{writes}");
            }
        }
    });
}

#[test]
fn a_commit_serves_a_client_that_has_waited_through_a_short_stall() {
    at_each_position(|cluster, node| async move {
        let closes = "CONFIG SET client.when_cut_off close";
        assert_eq!(cluster.ask(node, closes).await, "OK");
        let blocked = begin(&cluster, node, "BLPOP l 4");
        cluster.wait_ms(300).await;
        cluster.stand_still(node, 520).await;
        cluster.wait_ms(1_000).await;
        assert_eq!(replies(&cluster, node, "LPUSH l a; LPUSH l b").await, "1 1");
        assert_eq!(blocked.await.unwrap(), "[l, a]");
    });
}

#[test]
fn a_commit_serves_no_client_before_an_earlier_one_of_another_node() {
    at_each_position(|cluster, node| async move {
        let first = begin(&cluster, (node + 1) % 3, "BLPOP l 1");
        cluster.wait_ms(100).await;
        let second = begin(&cluster, node, "BLPOP l 1");
        cluster.wait_ms(100).await;
        cluster.ask(node, "LPUSH l a").await;
        assert_eq!(
            [first.await.unwrap(), second.await.unwrap()],
            ["[l, a]", "(nil)"]
        );
    });
}

#[test]
fn a_stale_entry_of_another_node_holds_up_no_client() {
    under_recipe(|cluster, seat| async move {
        let other = (seat + 1) % 3;
        let _lost = begin(&cluster, other, "BLPOP early late 0");
        cluster.wait_ms(100).await;
        let early = begin(&cluster, seat, "BLPOP early 3");
        cluster.wait_ms(100).await;
        cluster.kill(other);
        cluster.start(other);
        let late = begin(&cluster, seat, "BLPOP late 3");
        cluster.wait_ms(800).await;
        for (key, client) in [("late", late), ("early", early)] {
            let writes = format!("LPUSH {key} a; DEL {key}");
            assert_eq!(replies(&cluster, seat, &writes).await, "1 0", "{key}");
            assert_eq!(client.await.unwrap(), format!("[{key}, a]"));
        }
    });
}

/// Regression: the seat kept the element for a client whose wait had ended, so the pop timed out beside it.
#[test]
fn a_short_wait_takes_the_element_that_a_stale_entry_holds() {
    for node in [0, 2] {
        script(3, async move |cluster| {
            cluster.wait_ms(HANDOVER_MS).await;
            let key = key_of(&cluster, |owners| owners[0] == 0);
            let ended = begin(&cluster, 1, &format!("BLPOP {key} 0.1"));
            cluster.wait_ms(50).await;
            cluster.part(&[1]);
            assert_eq!(ended.await.unwrap(), "(nil)");
            assert_eq!(cluster.ask(0, &format!("RPUSH {key} a")).await, "1");
            let popped = cluster.ask(node, &format!("BLPOP {key} 0.02")).await;
            assert_eq!(popped, format!("[{key}, a]"));
        });
    }
}

#[test]
fn a_client_whose_attempts_fail_does_not_count_as_blocked() {
    for (write, read, expected) in [
        ("RPUSH k a", "BLPOP k 4", "[k, a]"),
        (
            "XADD k 1 f a",
            "XREAD BLOCK 4000 STREAMS k 0",
            "[[k, [[1-0, [f, a]]]]]",
        ),
    ] {
        under_recipe(move |cluster, seat| async move {
            let other = (seat + 1) % 3;
            cluster.ask(seat, write).await;
            let (mut client, mut holder) = (cluster.connect(seat), cluster.connect(other));
            assert_eq!(client.ask_all(&["QUORUM TIMEOUT 50"]).await, ["OK"]);
            // With a timeout of its own, a write locks its key first. It holds that lock while the answer travels.
            assert_eq!(holder.ask_all(&["QUORUM TIMEOUT 5000"]).await, ["OK"]);
            cluster.slow(seat, other, 300);
            let _held = spawn_local(async move { holder.ask_all(&["EXPIRE k 100"]).await });
            cluster.wait_ms(20).await;
            let reply = spawn_local(async move { client.ask_all(&[read]).await.remove(0) });
            for _ in 0..10 {
                cluster.wait_ms(20).await;
                let clients = cluster.ask(seat, "CLIENT LIST").await;
                assert!(!clients.contains("flags=b"), "{clients}");
            }
            cluster.heal();
            assert_eq!(reply.await.unwrap(), expected);
        });
    }
}

#[test]
fn a_script_counts_exactly_the_subscribers_that_get_its_message() {
    wherever_commits_are_shared(|cluster, node| async move {
        (0..3).for_each(|it| cluster.set_fsync(it, 10));
        let publish = "redis.call('INCR',KEYS[1]) return redis.call('PUBLISH',ARGV[1],'m')";
        for delay_ms in 0..20 {
            let (channel, mut leaver) = (format!("c{delay_ms}"), cluster.connect(node));
            leaver.ask_all(&[&format!("SUBSCRIBE {channel}")]).await;
            let count = begin(&cluster, node, &eval(publish, &format!("1 k {channel}")));
            cluster.wait_ms(delay_ms).await;
            let has_heard = leaver.ask_all(&["UNSUBSCRIBE"]).await[0].starts_with("[message");
            assert_eq!(count.await.unwrap(), u8::from(has_heard).to_string());

            let count = begin(&cluster, node, &eval(publish, &format!("1 k {channel}")));
            cluster.wait_ms(delay_ms).await;
            let joiner = Subscription::to(node, &channel).await.unwrap();
            let count = count.await.unwrap();
            cluster.wait_ms(10).await;
            assert_eq!(count, joiner.messages().len().to_string());
        }
    });
}

#[test]
fn messages_follow_the_clocks_of_their_requests() {
    at_each_position(|cluster, node| async move {
        (0..3).for_each(|it| cluster.set_fsync(it, 10));
        let subscription = Subscription::to(node, "c").await.unwrap();
        let publish = "local t = redis.call('TIME') redis.call('PUBLISH','c',string.format('%s%06d',t[1],t[2]))";
        let write = eval(&format!("redis.call('INCR',KEYS[1]) {publish}"), "1 k");
        for delay_ms in 0..20 {
            let writer = begin(&cluster, node, &write);
            cluster.wait_ms(delay_ms).await;
            cluster.ask(node, &eval(publish, "0")).await;
            writer.await.unwrap();
        }
        cluster.wait_ms(10).await;
        let times = subscription.messages();
        assert!(times.len() == 40 && times.is_sorted(), "{times:?}");
    });
}

#[test]
fn the_events_of_a_key_follow_its_writes_through_all_nodes() {
    script(3, |cluster| async move {
        cluster.ask(0, "CONFIG SET notify-keyspace-events Kl").await;
        cluster.wait_ms(NOTICED_MS).await;
        let subscription = Subscription::to(0, "__keyspace@0__:k").await.unwrap();
        for round in 0..45 {
            cluster.ask(0, "DEL k").await;
            let transaction = begin(
                &cluster,
                round % 3,
                &eval("return redis.call('RPUSH','k','v')", "0"),
            );
            cluster.wait_ms(u64::from(round / 3)).await;
            cluster.ask((round + 1) % 3, "LPUSH k v").await;
            let is_first = transaction.await.unwrap() == "1";
            cluster.wait_ms(10).await;
            assert_eq!(
                subscription.messages().join(" "),
                if is_first {
                    "rpush lpush"
                } else {
                    "lpush rpush"
                }
            );
        }
    });
}

#[test]
fn a_replica_that_is_cut_off_announces_no_expiry() {
    under_recipe(|cluster, seat| async move {
        cluster
            .ask(seat, "CONFIG SET notify-keyspace-events Kgx")
            .await;
        let subscription = Subscription::to(seat, "__keyspace@0__:k").await.unwrap();
        cluster.ask(seat, "SET k v PX 2000").await;
        cluster.wait_ms(200).await;
        let cut = Fault::Split(vec![(seat + 1) % 3]);
        cluster.strike(&cut);
        assert_eq!(cluster.ask(seat, "PERSIST k").await, "1");
        cluster.wait_ms(2_500).await;
        cluster.end_fault(&cut);
        cluster.wait_ms(NOTICED_MS).await;
        assert!(!subscription.is_closed());
        assert_eq!(subscription.messages(), ["expire", "persist"]);
    });
}

#[test]
fn an_expiry_is_published_once_before_the_write_that_follows_it() {
    wherever_commits_are_shared(|cluster, node| async move {
        for it in 0..3 {
            cluster
                .ask(it, "CONFIG SET notify-keyspace-events KA")
                .await;
        }
        let subscription = Subscription::to(node, "__keyspace@0__:k").await.unwrap();
        for (setup, write, expected) in [
            ("SET k v PX 40", "SET k v NX", "set expire expired set"),
            (
                "SET k v PX 40",
                "SET k v; DEL k",
                "set expire expired set del",
            ),
            (
                "RPUSH k v; PEXPIRE k 40",
                "RPUSH k v",
                "rpush expire expired rpush",
            ),
            (
                "HSET k f v g v; HPEXPIRE k 40 FIELDS 1 f",
                "HSET k f v",
                "hset hexpire hexpired hset",
            ),
            (
                "HSET k f v; HPEXPIRE k 40 FIELDS 1 f",
                "HSET k f v",
                "hset hexpire hexpired del hset",
            ),
        ] {
            for _ in 0..3 {
                cluster.ask(node, "DEL k").await;
                cluster.wait_ms(70).await;
                subscription.messages();
                replies(&cluster, node, setup).await;
                cluster.wait_ms(41).await;
                replies(&cluster, node, write).await;
                cluster.wait_ms(300).await;
                assert_eq!(subscription.messages().join(" "), expected);
            }
        }
    });
}

#[test]
fn a_script_that_lists_keys_is_isolated() {
    at_each_position(|cluster, node| async move {
        for is_empty in [
            "#redis.call('KEYS','*')==0",
            "#redis.call('SCAN',0)[2]==0",
            "redis.call('DBSIZE')==0",
            "not redis.call('RANDOMKEY')",
        ] {
            let admit = format!("if {is_empty} then redis.call('SET',KEYS[1],1) end");
            let rivals = [0, 1, 2, 3].map(|it| {
                begin(
                    &cluster,
                    (node + it) % 3,
                    &eval(&admit, &format!("1 k{it}")),
                )
            });
            for rival in rivals {
                assert_eq!(rival.await.unwrap(), "(nil)");
            }
            assert_eq!(
                cluster.ask(node, "DEL k0 k1 k2 k3").await,
                "1",
                "{is_empty}"
            );
        }
    });
}

/// The executor gets only the SCAN of this EXEC, and once ran it without a lock, as if it stood alone.
#[test]
fn a_scan_in_an_exec_shows_the_writes_whose_messages_precede_its_own() {
    under_recipe(|cluster, seat| async move {
        let subscription = Subscription::to(seat, "c").await.unwrap();
        for offset in [1, 2] {
            cluster.set_round_trip(seat, (seat + offset) % 3, 20);
        }
        let write = "redis.call('SET',KEYS[1],1) redis.call('PUBLISH','c','set')";
        for delay_ms in (0..40).step_by(4) {
            cluster.ask(seat, "DEL k").await;
            let exec = replies(&cluster, seat, "MULTI; PUBLISH c scan; SCAN 0; EXEC");
            let (listed, _) = tokio::join!(biased; exec, async {
                cluster.wait_ms(delay_ms).await;
                cluster.ask(seat, &eval(write, "1 k")).await
            });
            cluster.wait_ms(100).await;
            let expected = if listed.contains('k') {
                "set scan"
            } else {
                "scan set"
            };
            assert_eq!(subscription.messages().join(" "), expected, "{delay_ms} ms");
        }
    });
}

#[test]
fn expired_follows_the_message_of_a_reader_that_has_seen_the_key() {
    assert_message_precedes_expiry("GET k", "[v, 1]");
}

#[test]
fn expired_follows_the_message_of_an_earlier_commit_on_another_key() {
    assert_message_precedes_expiry("INCR other", "[1, 1]");
}

/// The key `k` expires while a majority confirms an EXEC of this command and a PUBLISH.
fn assert_message_precedes_expiry(command: &'static str, reply: &'static str) {
    under_recipe(move |cluster, seat| async move {
        let enable = "CONFIG SET notify-keyspace-events Ex";
        assert_eq!(cluster.ask(seat, enable).await, "OK");
        cluster.wait_ms(NOTICED_MS).await;
        let channel = "__keyevent@0__:expired";
        let subscription = Subscription::to(seat, channel).await.unwrap();
        // This registers the node as a publisher, so the EXEC reads at once.
        let mut client = cluster.connect(seat);
        client.ask_all(&["PUBLISH other m"]).await;
        assert_eq!(cluster.ask(seat, "SET k v PX 100").await, "OK");
        cluster.wait_ms(40).await;
        for offset in [1, 2] {
            cluster.set_round_trip(seat, (seat + offset) % 3, 180);
        }
        let publish = format!("PUBLISH {channel} seen");
        let said = client.ask_all(&["MULTI", command, &publish, "EXEC"]).await;
        assert_eq!(said[3], reply);
        cluster.wait_ms(1_000).await;
        assert_eq!(subscription.messages().join(" "), "seen k");
    });
}

/// An EXEC without keys has no commit that could give it a place among the messages.
#[test]
fn no_message_comes_between_those_of_an_exec_without_keys() {
    under_recipe(|cluster, seat| async move {
        let subscription = Subscription::to(seat, "c").await.unwrap();
        for offset in [1, 2] {
            cluster.set_round_trip(seat, (seat + offset) % 3, 50);
        }
        let exec = "MULTI; PUBLISH c a; CLIENT ID; PUBLISH c b; EXEC";
        let twice = || replies(&cluster, seat, exec);
        tokio::join!(biased; twice(), twice());
        cluster.wait_ms(100).await;
        assert_eq!(subscription.messages().join(" "), "a b a b");
    });
}

/// The seat must judge each listing and each lock by the clock of the transaction.
#[test]
fn a_script_that_lists_keys_sees_one_moment_while_they_expire() {
    at_each_position(|cluster, node| async move {
        for offset in [1, 2] {
            cluster.set_round_trip(node, (node + offset) % 3, 20);
        }
        let _subscription = Subscription::to(node, "c").await.unwrap();
        let now = "local t=redis.call('TIME') t=t[1]*1000+math.floor(t[2]/1000)";
        // One counter expires in each millisecond.
        let fill = format!(
            "{now} for i=1,900 do redis.call('INCR','e'..i) redis.call('PEXPIREAT','e'..i,t+300+i) end return t+1200"
        );
        let check = format!(
            "{now} local keys,read=redis.call('KEYS','*'),0 \
             for _,k in ipairs(keys) do read=read+(redis.call('GET',k) or 0) redis.call('PERSIST',k) end \
             local scanned,size=#redis.call('SCAN',0,'COUNT',1000)[2],redis.call('DBSIZE') \
             if ARGV[2] then redis.call('PUBLISH',ARGV[2],1) end \
             return table.concat({{ARGV[1]-t,#keys,read,scanned,size}},',')"
        );
        let sum = "local n=0 for i=1,900 do n=n+(redis.call('GET','e'..i) or 0) redis.call('DEL','e'..i) end return n";
        // A message makes the transaction advance its clock.
        for arguments in ["", " c"] {
            let last = cluster.ask(node, &eval(&fill, "0")).await;
            cluster.wait_ms(300).await;
            let reply = cluster
                .ask(node, &eval(&check, &format!("0 {last}{arguments}")))
                .await;
            let counts: Vec<i64> = reply
                .split(',')
                .map(|it| it.parse().expect(&reply))
                .collect();
            assert!((1..900).contains(&counts[0]), "{reply}");
            assert_eq!(counts, [counts[0]; 5]);
            // The replicas have reaped some of the keys that the script has kept.
            cluster.wait_ms(1_000).await;
            let kept = cluster.ask((node + 1) % 3, &eval(sum, "0")).await;
            assert_eq!(kept, counts[0].to_string());
        }
    });
}

#[test]
fn a_script_lists_its_own_writes() {
    wherever_commits_are_shared(|cluster, node| async move {
        cluster.ask(node, "MSET a 1 b 1 c 1").await;
        let retype = "redis.call('DEL','a') redis.call('RPUSH','a',1) return redis.call('SCAN',0,'TYPE','list')[2]";
        assert_eq!(cluster.ask(node, &eval(retype, "0")).await, "[a]");
        let drain = "for n=0,9 do local k=redis.call('RANDOMKEY') if not k then return n end redis.call('DEL',k) end";
        assert_eq!(cluster.ask(node, &eval(drain, "0")).await, "3");
    });
}

/// Regression: it ran in place, where a script cannot list keys after its first write.
#[test]
fn a_script_takes_a_listing_from_its_arguments() {
    script(3, async |cluster| {
        assert_eq!(cluster.ask(0, "POLICY SET {t} LWW W 1").await, "OK");
        let list = "redis.call('SET',KEYS[1],1) return redis.call(ARGV[1],'*')";
        assert_eq!(cluster.ask(0, &eval(list, "1 {t}k KEYS")).await, "[{t}k]");
    });
}

/// Regression: a seat that listed no partition replied that there was no key.
#[test]
#[ignore = "CI: a few seconds"]
fn randomkey_finds_a_key_while_the_seat_is_replaced() {
    under_recipe(async |cluster, seat| {
        assert_eq!(cluster.ask(seat, "SET k v").await, "OK");
        let change = cluster.operate(1, vec![(Duration::ZERO, Change::Replace(seat, 3))]);
        tokio::join!(biased; change, async {
            while cluster.members().contains(&seat) {
                assert_ne!(cluster.ask((seat + 1) % 3, "RANDOMKEY").await, "(nil)");
                cluster.wait_ms(10).await;
            }
        });
    });
}

/// Regression: its entry stayed there, and took the next client's wake-up once the seat had returned.
#[test]
fn a_blocked_client_leaves_the_queue_of_a_former_seat() {
    script(3, async |cluster| {
        cluster.wait_ms(HANDOVER_MS).await;
        let key = key_of(&cluster, |owners| owners[0] == 0);
        let (mut first, pop) = (cluster.connect(1), format!("BLPOP {key} 2"));
        tokio::join!(biased; async { first.ask_all(&[&pop]).await }, async {
            cluster.wait_ms(100).await;
            assert_eq!(cluster.ask(0, "RING DRAIN n0").await, "OK");
        });
        assert_eq!(cluster.ask(0, "RING UNDRAIN n0").await, "OK");
        cluster.wait_ms(NOTICED_MS).await;
        cluster.slow(0, 1, 80);
        let second = begin(&cluster, 0, &pop);
        cluster.wait_ms(300).await;
        let began_ms = simulated_ms();
        cluster.ask(0, &format!("RPUSH {key} a")).await;
        assert_eq!(second.await.unwrap(), format!("[{key}, a]"));
        assert!(simulated_ms() - began_ms < 80);
    });
}

/// Regression: the events of a transaction overtook the expiry that its seat had found at the merge.
#[test]
fn a_distant_subscriber_hears_an_expiry_before_the_next_write() {
    under_recipe(async |cluster, seat| {
        let (writer, listener) = ((seat + 1) % 3, (seat + 2) % 3);
        cluster
            .ask(seat, "CONFIG SET notify-keyspace-events K$x")
            .await;
        let subscription = Subscription::to(listener, "__keyspace@0__:k")
            .await
            .unwrap();
        cluster.slow(seat, listener, 60);
        for ttl_ms in (300..400).step_by(20) {
            cluster.ask(seat, &format!("SET k v PX {ttl_ms}")).await;
            let left_ms = cluster.ask(seat, "PTTL k").await.parse().unwrap();
            cluster.wait_ms(left_ms).await;
            cluster.ask(writer, "SET k v").await;
            cluster.wait_ms(300).await;
            assert_eq!(subscription.messages(), ["set", "expired", "set"]);
        }
    });
}

/// A SCAN that continues from a cursor, and so takes no lock. That cursor precedes all keys.
const LATER_PAGE: &str = "SCAN 1";

#[test]
fn a_later_page_takes_no_lock_but_needs_a_majority() {
    under_recipe(|cluster, seat| async move {
        cluster.ask(seat, "SET a 1").await;
        cluster.set_round_trip(seat, (seat + 1) % 3, 50);
        cluster.set_round_trip(seat, (seat + 2) % 3, 50);
        let write = begin(&cluster, seat, "SET a 2");
        cluster.wait_ms(10).await;
        let began_ms = simulated_ms();
        assert_eq!(cluster.ask(seat, LATER_PAGE).await, "[0, [a]]");
        assert!(simulated_ms() - began_ms < 75);
        write.await.unwrap();
        cluster.part(&[seat]);
        let listings = [LATER_PAGE, "SCAN 0", "KEYS *", "DBSIZE", "RANDOMKEY"]
            .map(|it| begin(&cluster, seat, it));
        for (listing, stale) in listings
            .into_iter()
            .zip(["[0, [a]]", "[0, [a]]", "[a]", "1", "a"])
        {
            assert_ne!(listing.await.unwrap(), stale);
        }
    });
}

#[test]
fn a_scan_lists_a_key_whose_ttl_a_running_commit_extends() {
    under_recipe(|cluster, seat| async move {
        for offset in [1, 2] {
            cluster.slow(seat, (seat + offset) % 3, 20);
        }
        let mut extended = 0;
        for lead_ms in 1..30 {
            assert_eq!(cluster.ask(seat, "SET k v PX 300").await, "OK");
            let asked_ms = simulated_ms();
            let deadline_ms = asked_ms + cluster.ask(seat, "PTTL k").await.parse::<u64>().unwrap();
            cluster
                .wait_ms(deadline_ms - lead_ms - 10 - simulated_ms())
                .await;
            // The scan has the seat confirmed first, so it reads the keys during the commit.
            let scan = begin(&cluster, seat, LATER_PAGE);
            cluster.wait_ms(10).await;
            if cluster.ask(seat, "PERSIST k").await == "1" {
                assert_eq!(scan.await.unwrap(), "[0, [k]]", "{lead_ms} ms");
                extended += 1;
            }
        }
        assert!(extended > 20);
    });
}

/// Regression: a step asked only the seat of its first partition.
#[test]
fn a_listing_knows_a_ttl_that_only_the_seat_has() {
    script(3, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        for (seat, reader) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            let key = key_of(&cluster, |it| it[0] == seat);
            // The seat then keeps its lease, so the PEXPIRE below runs at once.
            cluster.ask(seat, &format!("PERSIST {key}")).await;
            for (ttl_ms, new_ttl_ms, is_listed) in [(9_000, 5, false), (40, 9_000, true)] {
                let delay = |ms: u64| {
                    cluster.slow(seat, (seat + 1) % 3, ms);
                    cluster.slow(seat, (seat + 2) % 3, ms);
                };
                cluster.wait_ms(200).await;
                let set = format!("SET {key} v PX {ttl_ms}");
                assert_eq!(cluster.ask_all(seat, &["QUORUM W 3", &set]).await[1], "OK");
                delay(80);
                let write = begin(&cluster, seat, &format!("PEXPIRE {key} {new_ttl_ms}"));
                cluster.wait_ms(45).await;
                let read = begin(&cluster, reader, &format!("EXISTS {key}"));
                let listed = cluster.ask(reader, &format!("KEYS {key}")).await;
                assert_eq!(write.await.unwrap(), "1");
                assert_eq!(listed.contains(&key), is_listed, "{seat}, {reader}");
                assert_eq!(read.await.unwrap() == "1", is_listed, "{seat}, {reader}");
                delay(1);
            }
        }
    });
}

/// Regression: with several partitions, DBSIZE and RANDOMKEY did not wait for a running transaction.
#[test]
fn a_count_and_a_random_key_know_the_ttl_that_a_running_commit_sets() {
    script(3, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        let key = key_of(&cluster, |it| it[0] == 0);
        let expire = eval(
            "return redis.call('PEXPIRE',KEYS[1],ARGV[1])",
            &format!("1 {key}"),
        );
        // The first commit of a partition takes a round before its lock.
        cluster.ask(0, &format!("SET {key} v")).await;
        assert_eq!(cluster.ask(0, &format!("{expire} 9000")).await, "1");
        let rows = [(9_000, 10, ["0", "(nil)"]), (400, 9_000, ["1", &key])];
        for (reader, (ttl_ms, new_ttl_ms, wanted)) in
            (0..2).flat_map(|it| rows.map(|row| (it, row)))
        {
            assert_eq!(
                cluster.ask(0, &format!("SET {key} v PX {ttl_ms}")).await,
                "OK"
            );
            let left_ms: u64 = cluster
                .ask(0, &format!("PTTL {key}"))
                .await
                .parse()
                .unwrap();
            cluster.wait_ms(left_ms.min(400) - 20).await;
            for peer in [1, 2] {
                cluster.slow(0, peer, 80);
            }
            let write = begin(&cluster, 0, &format!("{expire} {new_ttl_ms}"));
            cluster.wait_ms(40).await;
            let listings = ["DBSIZE", "RANDOMKEY"].map(|it| begin(&cluster, reader, it));
            assert_eq!(write.await.unwrap(), "1");
            let [count, random] = listings;
            let replies = [count.await.unwrap(), random.await.unwrap()];
            assert_eq!(replies, wanted, "{reader}, {ttl_ms}");
            for peer in [1, 2] {
                cluster.slow(0, peer, 1);
            }
            cluster.wait_ms(200).await;
        }
    });
}

/// Regression: a scan waited only for a key that looked expired already.
#[test]
fn a_scan_omits_a_key_whose_new_deadline_passes_during_the_commit() {
    under_recipe(|cluster, seat| async move {
        assert_eq!(cluster.ask(seat, "SET k v").await, "OK");
        for offset in [1, 2] {
            cluster.slow(seat, (seat + offset) % 3, 60);
        }
        // The scan has the seat confirmed first, so it reads the keys during the commit.
        let scan = begin(&cluster, seat, LATER_PAGE);
        cluster.wait_ms(25).await;
        assert_eq!(cluster.ask(seat, "PEXPIRE k 10").await, "1");
        assert_eq!(scan.await.unwrap(), "[0, []]");
    });
}

/// Regression: it passed the partition's lock, and judged deadlines by the stopped clock.
#[test]
fn a_listing_of_ordinary_keys_waits_for_a_script_that_lists_keys() {
    with_one_partition(|| {
        script(3, |cluster| async move {
            cluster.wait_ms(HANDOVER_MS).await;
            for node in 0..3 {
                cluster.set_round_trip(node, (node + 1) % 3, 40);
            }
            let expire = "redis.call('PEXPIRE',KEYS[1],5) redis.call('KEYS','*') \
                return redis.call('PEXPIRETIME',KEYS[1])";
            let time = "local t=redis.call('TIME') return t[1]*1000+math.floor(t[2]/1000)";
            for node in 0..3 {
                for wait_ms in (10..300).step_by(20) {
                    assert_eq!(cluster.ask(node, "SET k v").await, "OK");
                    let write = begin(&cluster, node, &eval(expire, "1 k"));
                    cluster.wait_ms(wait_ms).await;
                    let reader = (node + 1) % 3;
                    let now: u64 = cluster.ask(reader, &eval(time, "0")).await.parse().unwrap();
                    let listed = cluster.ask(reader, "KEYS *").await;
                    let deadline: u64 = write.await.unwrap().parse().unwrap();
                    assert!(now <= deadline || listed == "[]", "{node}, {wait_ms} ms");
                }
            }
        });
    });
}

/// Regression: a scan stopped waiting after 3/4 of the request timeout, and showed the key.
#[test]
fn a_scan_outwaits_a_long_transaction() {
    under_recipe(|cluster, seat| async move {
        let far = (seat + 1) % 3;
        assert_eq!(cluster.ask(seat, "SET k v").await, "OK");
        cluster.set_round_trip(seat, far, 100);
        // Each run finds one more channel, whose count takes a round trip. Its new key renews the lease.
        let mut subscriptions = Vec::new();
        for channel in 1..13 {
            subscriptions.push(Subscription::to(seat, &channel.to_string()).await.unwrap());
        }
        cluster.ask(far, "PUBLISH other m").await;
        // The new keys also renew the script's clock reading, so a relative deadline would lie after the scan's start.
        let slow = "redis.call('PEXPIREAT',KEYS[1],ARGV[1]) \
            for i=1,99 do redis.call('GET',i) if redis.call('PUBLISH',i,1)==0 then return i end end";
        let soon = "local t=redis.call('TIME') return t[1]*1000+math.floor(t[2]/1000)+300";
        let deadline = cluster.ask(seat, &eval(soon, "0")).await;
        let write = begin(&cluster, far, &eval(slow, &format!("1 k {deadline}")));
        cluster.wait_ms(400).await;
        let asked_ms = simulated_ms();
        // The executor repeats the first scan, and the connection the second.
        let scan = begin(&cluster, seat, LATER_PAGE);
        let direct = replies(&cluster, seat, "QUORUM R 1; SCAN 0").await;
        assert_eq!(direct, "OK [0,[]]");
        assert_eq!(scan.await.unwrap(), "[0, []]");
        // The seat refuses a step after 750 ms, so a later one has replied.
        assert!(simulated_ms() > asked_ms + 850);
        assert_eq!(write.await.unwrap(), "13");
    });
}

/// Regression: it showed the seat's clock.
#[test]
fn time_in_a_listing_shows_the_clock_of_the_clients_node() {
    under_recipe(|cluster, seat| async move {
        let time = "local t=redis.call('TIME') return t[1]*1000+math.floor(t[2]/1000)";
        let plain = eval(time, "0");
        let listing = eval(&format!("redis.call('DBSIZE') {time}"), "0");
        for (offset, ahead_ms) in [(1, 100), (2, -100)] {
            let (node, mut times) = ((seat + offset) % 3, Vec::<u64>::new());
            cluster.set_clock(node, ahead_ms);
            cluster.wait_ms(500).await;
            for command in [&plain, &listing, &plain] {
                times.push(cluster.ask(node, command).await.parse().unwrap());
            }
            assert!(times.is_sorted(), "{ahead_ms}: {times:?}");
        }
    });
}

/// Regression: the seat delayed expiry only for the messages of its own clients.
#[test]
fn expired_follows_an_earlier_time_in_the_message_of_another_node() {
    under_recipe(|cluster, seat| async move {
        let (far, channel) = ((seat + 1) % 3, "__keyevent@0__:expired");
        let enable = "CONFIG SET notify-keyspace-events Ex";
        assert_eq!(cluster.ask(seat, enable).await, "OK");
        cluster.wait_ms(NOTICED_MS).await;
        let subscription = Subscription::to(far, channel).await.unwrap();
        for offset in [1, 2] {
            cluster.set_round_trip(seat, (seat + offset) % 3, 80);
        }
        let report = "redis.call('INCR',KEYS[1]) local t=redis.call('TIME') \
            redis.call('PUBLISH',ARGV[1],t[1]*1000+t[2]/1000<ARGV[2]+0 and 'early' or 'late')";
        for ttl_ms in (200..700).step_by(30) {
            cluster.ask(seat, &format!("SET k v PX {ttl_ms}")).await;
            let deadline = cluster.ask(seat, "PEXPIRETIME k").await;
            let arguments = format!("1 other {channel} {deadline}");
            cluster.ask(far, &eval(report, &arguments)).await;
            cluster.wait_ms(1_000).await;
        }
        let heard: Vec<_> = subscription
            .messages()
            .chunks(2)
            .map(|it| it.join(" "))
            .collect();
        assert!(heard.iter().any(|it| it == "early k"), "{heard:?}");
        assert!(heard.iter().all(|it| it != "k early"), "{heard:?}");
    });
}

/// Regression: it counted such a hash until the seat had deleted it.
#[test]
fn dbsize_omits_a_hash_whose_last_field_has_expired() {
    at_each_position(|cluster, node| async move {
        replies(
            &cluster,
            node,
            "HSET kept f v g v; HPEXPIRE kept 5 FIELDS 1 f",
        )
        .await;
        for wait_ms in (5..200).step_by(13) {
            assert_eq!(cluster.ask(node, "HSETEX h PX 5 FIELDS 1 f v").await, "1");
            cluster.wait_ms(wait_ms).await;
            assert_eq!(cluster.ask(node, "DBSIZE").await, "1", "{wait_ms} ms");
        }
    });
}

#[test]
fn a_script_does_not_revive_a_field_that_has_expired_before_its_lock() {
    under_recipe(|cluster, seat| async move {
        let far = (seat + 1) % 3;
        cluster.set_round_trip(seat, far, 40);
        let renew =
            "redis.call('PUBLISH','c',1) return redis.call('HPERSIST',ARGV[1],'FIELDS',1,'f')";
        let mut outcomes = std::collections::BTreeSet::new();
        for lead_ms in (0..150).step_by(10) {
            replies(&cluster, seat, "HSET h f v g v; HPEXPIRE h 300 FIELDS 1 f").await;
            cluster.wait_ms(300 - lead_ms).await;
            let renewal = begin(&cluster, far, &eval(renew, "1 declared h"));
            cluster.wait_ms(lead_ms).await;
            let first = cluster.ask(seat, "HEXISTS h f").await;
            renewal.await.unwrap();
            assert_eq!(cluster.ask(seat, "HEXISTS h f").await, first, "{lead_ms}");
            outcomes.insert(first);
        }
        assert_eq!(outcomes.len(), 2);
    });
}

#[test]
fn a_write_shows_no_earlier_time_than_a_read_that_missed_it() {
    under_recipe(async |cluster, seat| {
        let far = (seat + 1) % 3;
        cluster.set_round_trip(seat, far, 80);
        let time = "local t=redis.call('TIME') return t[1]*1e6+t[2]";
        let write = format!("redis.call('INCR',ARGV[1]) {time}");
        for delay_ms in (10..200).step_by(30) {
            for keys in ["0", "1 other"] {
                let key = format!("k{}", simulated_ms());
                let write = begin(&cluster, far, &eval(&write, &format!("{keys} {key}")));
                cluster.wait_ms(delay_ms).await;
                let read: u64 = cluster.ask(seat, &eval(time, "0")).await.parse().unwrap();
                let is_seen = cluster.ask(seat, &format!("GET {key}")).await == "1";
                let written: u64 = write.await.unwrap().parse().unwrap();
                assert!(is_seen || read <= written, "{keys}, {delay_ms} ms");
            }
        }
    });
}

#[test]
fn a_listing_does_not_wait_behind_the_requests_that_wait_for_it() {
    under_recipe(|cluster, seat| async move {
        let node = (seat + 1) % 3;
        cluster.slow(node, seat, 5);
        for listing in ["KEYS *", "DBSIZE", "RANDOMKEY"] {
            let (began_ms, mut all) = (simulated_ms(), vec![begin(&cluster, node, listing)]);
            for _ in 0..30 {
                all.push(begin(&cluster, node, "GET k"));
                cluster.wait_ms(1).await;
            }
            for request in all {
                assert!(!request.await.unwrap().starts_with('-'), "{listing}");
            }
            assert!(simulated_ms() - began_ms < 500, "{listing}");
        }
    });
}

#[test]
fn a_client_that_arrives_during_a_push_takes_what_earlier_clients_leave() {
    at_each_position(|cluster, node| async move {
        for delay_ms in 0..10 {
            let first = begin(&cluster, node, "BLPOP l 1");
            cluster.wait_ms(100).await;
            let push = begin(&cluster, node, "RPUSH l a b");
            cluster.wait_ms(delay_ms).await;
            let second = begin(&cluster, node, "BLPOP l 1");
            assert_eq!(first.await.unwrap(), "[l, a]");
            let later = cluster.ask_all(node, &["CLIENT LIST", "LLEN l"]).await;
            assert!(
                !later[0].contains("flags=b") || later[1] == "0",
                "{later:?}"
            );
            assert_eq!(
                [push.await.unwrap(), second.await.unwrap()],
                ["2", "[l, b]"]
            );
        }
    });
}

#[test]
fn a_client_that_blocks_after_a_restart_of_its_node_misses_no_write() {
    under_recipe(|cluster, seat| async move {
        let node = (seat + 1) % 3;
        cluster.kill(node);
        cluster.start(node);
        cluster.wait_ms(3_000).await;
        let blocked = begin(&cluster, node, "BLPOP l 1");
        cluster.wait_ms(100).await;
        assert_eq!(replies(&cluster, node, "LPUSH l a; DEL l").await, "1 0");
        assert_eq!(blocked.await.unwrap(), "[l, a]");
    });
}
