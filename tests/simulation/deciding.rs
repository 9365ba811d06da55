//! Deciding writes on ordinary keys: where they succeed, and what a failure cannot do to them.
//!
//! The scenarios in `deciding/*.txt` line up the faults that each rule guards against. `strong/player.rs` lists their
//! statements.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use dynamo::testing::config::Config;
use dynamo::testing::env::simulated_ms;
use dynamo::testing::sim::operate::Change;
use dynamo::testing::sim::{Cluster, Variant, deployment, override_settings, script};
use tokio::task::spawn_local;

use crate::named;
use crate::one_node_fails::SETTLE_MS;
use crate::scenarios::{HANDOVER_MS, NOTICED_MS, key_of};
use crate::strong::player::play;
use crate::strong::{catches, check_scenarios, scenarios};

/// Requires that a scenario passes, and that it fails with each bug that it names.
fn assert_guards(name: &str) {
    let mut all = scenarios("deciding").into_iter();
    let (_, scenario) = all.find(|it| it.0 == name).unwrap();
    let violations = play(&scenario, 0, Variant::Correct);
    assert!(violations.is_empty(), "{violations:#?}");
    for bug in scenario.arguments("catches").into_iter().flatten() {
        let variant = Variant::With(named(bug).expect("the name of an injected bug"));
        assert!(
            (0..4).any(|seed| catches(&scenario, seed, variant)),
            "{bug}"
        );
    }
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_replaced_seat_decides_nothing() {
    assert_guards("two_seats");
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_decision_waits_for_the_commits_of_earlier_seats() {
    assert_guards("inherited_commit");
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_decision_never_counts_a_fallback() {
    assert_guards("minority_with_fallback");
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_seat_that_is_cut_off_replaces_no_decision() {
    assert_guards("cut_off_seat");
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_short_cut_replaces_no_decision() {
    assert_guards("short_cut");
}

#[test]
#[ignore = "second tier: slow"]
fn scenarios_keep_one_order() {
    check_scenarios("deciding");
}

/// Sends a pipeline, with `key` for each `@`, and returns its last reply.
async fn last(cluster: &Cluster, node: u8, key: &str, pipeline: &str) -> String {
    let pipeline = pipeline.replace('@', key);
    let commands: Vec<&str> = pipeline.split("; ").collect();
    cluster.ask_all(node, &commands).await.pop().unwrap()
}

fn is_refusal(reply: &str) -> bool {
    reply.starts_with("-CLUSTERDOWN") && reply.contains("nothing was written")
}

/// The jobs that a reply shows.
fn jobs(reply: &str) -> Vec<String> {
    let items = reply.split(['[', ']', ',', ' ']);
    let jobs = items.filter(|it| it.starts_with("job"));
    jobs.map(str::to_owned).collect()
}

/// Node 0 is the seat of some lists, and fails during their pops, which start a millisecond apart. So the failure meets
/// each phase of a commit. Each list is popped again at the next seat.
fn pops_lose_nothing(nodes: u8, configure: fn(&mut Config)) {
    const LISTS: u64 = 24;
    override_settings(Some(configure));
    deployment(nodes, 1, move |cluster| async move {
        cluster.wait_ms(SETTLE_MS).await;
        let cluster = Rc::new(cluster);
        let tag = key_of(&cluster, |owners| owners[0] == 0);
        for is_killed in [false, true] {
            let key = |list: u64| format!("{{{tag}}}{is_killed}{list}");
            for list in 0..LISTS {
                let fill = "RPUSH @ job0 job1 job2 job3; LPOP @";
                assert_eq!(last(&cluster, 1, &key(list), fill).await, "job0");
            }
            let client = |list: u64| {
                let (cluster, key) = (Rc::clone(&cluster), key(list));
                let pop = if list.is_multiple_of(2) {
                    "LPOP @"
                } else {
                    "BLPOP @ 5"
                };
                let node = 1 + (list / 2 % u64::from(nodes - 1)) as u8;
                spawn_local(async move {
                    cluster.wait_ms(list).await;
                    let first = last(&cluster, node, &key, pop).await;
                    cluster.wait_ms(1_000).await;
                    [first, last(&cluster, node, &key, pop).await]
                })
            };
            let clients: Vec<_> = (0..LISTS).map(client).collect();
            cluster.wait_ms(LISTS - 6).await;
            // The seat still gets requests, so it strands as many writes as it can.
            (1..nodes).for_each(|peer| cluster.deafen(0, peer));
            cluster.wait_ms(10).await;
            if is_killed {
                cluster.kill(0);
                cluster.heal();
            } else {
                cluster.part(&[0]);
            }
            let mut replies = Vec::new();
            for client in clients {
                replies.push(client.await.unwrap());
            }
            cluster.heal();
            cluster.start(0);
            cluster.wait_ms(SETTLE_MS).await;
            for (list, replies) in (0..).zip(replies) {
                let left = last(&cluster, 0, &key(list), "LRANGE @ 0 -1").await;
                let all = format!("{}, {left}", replies.join(", "));
                assert_eq!(jobs(&all), ["job1", "job2", "job3"], "{}: {all}", key(list));
                assert_eq!(jobs(&left), ["job3"], "{}: {all}", key(list));
            }
        }
    });
    override_settings(None);
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_pop_loses_nothing_when_another_node_fails() {
    pops_lose_nothing(4, |_| {});
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_pop_with_dw_loses_nothing_when_another_node_fails() {
    pops_lose_nothing(3, |config| config.cluster.dw = 2);
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_pop_with_four_owners_loses_nothing_when_another_node_fails() {
    pops_lose_nothing(4, |config| config.cluster.n = 4);
}

/// Regression: the other side committed the pop, and its client got `UNCERTAIN`. Sidekiq and Celery lost that job. The
/// pops start a millisecond apart, so the cut meets each phase of a commit.
#[test]
#[ignore = "second tier: slow"]
fn a_blocking_pop_loses_nothing_when_its_own_node_is_cut_off() {
    const LISTS: u64 = 16;
    deployment(5, 1, |cluster| async move {
        cluster.wait_ms(SETTLE_MS).await;
        let cluster = Rc::new(cluster);
        // The seat is on the larger side, and then on the clients' side.
        for place in [1, 0] {
            let tag = key_of(&cluster, |it| it[place] == 0 && !it.contains(&1));
            let key = |list: u64| format!("{{{tag}}}{list}");
            for list in 0..LISTS {
                let fill = "RPUSH @ job0 job1; LPOP @";
                assert_eq!(last(&cluster, 0, &key(list), fill).await, "job0");
            }
            let client = |list: u64| {
                let (cluster, key) = (Rc::clone(&cluster), key(list));
                spawn_local(async move {
                    let mut client = cluster.connect(0);
                    cluster.wait_ms(list).await;
                    client.ask_all(&[&format!("BLPOP {key} 2")]).await.remove(0)
                })
            };
            let clients: Vec<_> = (0..LISTS).map(client).collect();
            cluster.wait_ms(LISTS - 2).await;
            cluster.part(&[0, 1]);
            cluster.wait_ms(2 * NOTICED_MS).await;
            let waiting = clients.iter().filter(|it| !it.is_finished()).count();
            assert!(waiting > 0, "the cut has met no commit");
            for list in 0..LISTS {
                let push = "MULTI; RPUSH @ later; SET @:flag 1; EXEC";
                let reply = last(&cluster, 0, &key(list), push).await;
                assert!(reply.ends_with("OK]"), "{reply}");
            }
            cluster.heal();
            cluster.wait_ms(2 * SETTLE_MS).await;
            for (list, client) in (0..).zip(clients) {
                let left = last(&cluster, 2, &key(list), "LRANGE @ 0 -1").await;
                let all = format!("{}, {left}", client.await.unwrap());
                assert_eq!(jobs(&all), ["job1"], "{}: {all}", key(list));
            }
        }
    });
}

/// Only the owners know that the seat is beyond the split, so another node asks them until its time is up.
#[test]
#[ignore = "CI: a few seconds"]
fn a_refusal_keeps_its_reason_if_the_last_attempt_gets_no_answer() {
    override_settings(Some(|config| config.cluster.n = 4));
    deployment(5, 1, |cluster| async move {
        cluster.wait_ms(SETTLE_MS).await;
        let key = key_of(&cluster, |owners| !owners.contains(&0));
        assert_eq!(
            last(&cluster, 0, &key, "QUORUM W 4; RPUSH @ job").await,
            "1"
        );
        cluster.part(&cluster.owners(&key)[..2]);
        cluster.wait_ms(NOTICED_MS).await;
        let pop = last(&cluster, 0, &key, "QUORUM TIMEOUT 400; LPOP @");
        let lose_answers = async {
            // This is between two attempts.
            cluster.wait_ms(290).await;
            (1..5).for_each(|peer| cluster.deafen(peer, 0));
        };
        let (reply, ()) = tokio::join!(pop, lose_answers);
        assert!(is_refusal(&reply), "{reply}");
    });
    override_settings(None);
}

/// Regression: INCR of a counter at 1,000,000 replied 1.
#[test]
#[ignore = "CI: a few seconds"]
fn an_increment_needs_one_owner() {
    script(5, |cluster| async move {
        let near_owners = |owners: &[u8]| owners.iter().filter(|it| **it < 2).count();
        let [far, near] = [0, 1].map(|count| key_of(&cluster, |it| near_owners(it) == count));
        for key in [&far, &near] {
            assert_eq!(last(&cluster, 0, key, "QUORUM W 3; SET @ 1000").await, "OK");
        }
        cluster.part(&[0, 1]);
        cluster.wait_ms(NOTICED_MS).await;
        for increment in [
            "INCR @",
            "DECRBY @ 2",
            "HINCRBY {@}h f 1",
            "ZINCRBY {@}z 1 m",
        ] {
            let reply = last(&cluster, 0, &far, increment).await;
            assert!(is_refusal(&reply), "{increment}: {reply}");
        }
        assert_eq!(last(&cluster, 0, &near, "INCR @").await, "1001");
        cluster.heal();
        cluster.wait_ms(2 * NOTICED_MS).await;
        assert_eq!(
            cluster.ask(2, &format!("MGET {far} {near}")).await,
            "[1000, 1001]"
        );
    });
}

#[test]
#[ignore = "CI: a few seconds"]
fn available_reads_and_a_w_of_one_decide_on_both_sides() {
    script(5, |cluster| async move {
        for policy in ["available: LWW READS AVAILABLE", "one: LWW W 1"] {
            assert_eq!(cluster.ask(0, &format!("POLICY SET {policy}")).await, "OK");
        }
        cluster.wait_ms(HANDOVER_MS).await;
        let tag = key_of(&cluster, |owners| {
            owners.contains(&0) && !owners.contains(&1)
        });
        // The prefix of the keys, and what the connection sends first.
        let choices = [
            ("available:", "PING"),
            ("one:", "PING"),
            ("a", "QUORUM READS AVAILABLE"),
            ("b", "QUORUM W 1"),
            ("default", "PING"),
        ];
        for (prefix, _) in choices {
            let key = format!("{prefix}{{{tag}}}");
            assert_eq!(
                last(&cluster, 0, &key, "QUORUM W 3; RPUSH @list a b").await,
                "2"
            );
        }
        cluster.part(&[0, 1]);
        cluster.wait_ms(NOTICED_MS).await;
        for (prefix, choice) in choices {
            for (decision, expected) in [
                ("SET @lock 1 NX", "OK"),
                ("LPOP @list", "a"),
                ("EVAL return(redis.call('INCR',KEYS[1])) 1 @count", "1"),
            ] {
                let (key, pipeline) = (
                    format!("{prefix}{{{tag}}}"),
                    format!("{choice}; {decision}"),
                );
                assert_eq!(
                    last(&cluster, 2, &key, &pipeline).await,
                    expected,
                    "{key}: {pipeline}"
                );
                let reply = last(&cluster, 1, &key, &pipeline).await;
                let is_right = if prefix == "default" {
                    is_refusal(&reply)
                } else {
                    reply == expected
                };
                assert!(is_right, "{key}: {pipeline}: {reply}");
            }
        }
    });
}

/// Round `n` of client `c`, as lines of `pipeline => last reply`. Each round uses other partitions.
fn round(c: u8, n: u64) -> String {
    format!(
        "SET {c}:{n}:lock {n} NX => OK
         APPEND {c}:log x => {n}
         SET {c}:{n}:lock new IFEQ {n} => OK
         DELEX {c}:{n}:lock IFEQ new => 1
         ZADD {c}:best GT CH {n} player => 1
         RPUSH {c}:{n}:queue a b; LPOP {c}:{n}:queue => a
         LMOVE {c}:{n}:queue {c}:{n}:done LEFT RIGHT => b
         BLPOP {c}:{n}:done 5 => [{c}:{n}:done, b]
         EVAL return(redis.call('INCR',KEYS[1])) 1 {c}:count => {n}
         WATCH {c}:watched; MULTI; INCR {c}:watched; EXEC => [{n}]"
    )
}

/// Runs `change` under a steady load of decisions, which must all get their exact replies. The clients avoid the node
/// in the cell, as they would behind a balancer.
fn no_decision_fails(nodes: u8, change: impl AsyncFnOnce(&Cluster, &Cell<Option<u8>>) + 'static) {
    crate::show_logs();
    deployment(nodes, 1, move |cluster| async move {
        (0..nodes).for_each(|node| cluster.warm_up(node));
        cluster.wait_ms(SETTLE_MS).await;
        let shared = Rc::new((cluster, Cell::new(None::<u8>), Cell::new(false)));
        let client = |c: u8| {
            let shared = Rc::clone(&shared);
            spawn_local(async move {
                let (cluster, avoided, is_over) = &*shared;
                // The WATCH of a missing key ends when its seat moves.
                assert_eq!(cluster.ask(0, &format!("SET {c}:watched 0")).await, "OK");
                let (mut n, mut problems) = (0, Vec::new());
                while !is_over.get() && problems.is_empty() {
                    n += 1;
                    for line in round(c, n).lines() {
                        let (pipeline, expected) = line.trim().split_once(" => ").unwrap();
                        let node = (c + u8::from(avoided.get() == Some(c))) % nodes;
                        let began_ms = simulated_ms();
                        let reply = last(cluster, node, "", pipeline).await;
                        if reply != expected {
                            let ms = began_ms..simulated_ms();
                            problems.push(format!("{ms:?} ms, node {node}, {pipeline}: {reply}"));
                        }
                        cluster.wait_ms(10).await;
                    }
                }
                assert!(
                    n > 2 || !problems.is_empty(),
                    "the change has ended too soon"
                );
                problems
            })
        };
        let clients: Vec<_> = (0..nodes).map(client).collect();
        let (cluster, avoided, is_over) = &*shared;
        cluster.wait_ms(100).await;
        change(cluster, avoided).await;
        is_over.set(true);
        let mut problems = Vec::new();
        for client in clients {
            problems.extend(client.await.unwrap());
        }
        assert!(problems.is_empty(), "{problems:#?}");
    });
}

async fn until(cluster: &Cluster, what: &str, is_done: impl AsyncFn() -> bool) {
    let deadline_ms = simulated_ms() + 60_000;
    while !is_done().await {
        assert!(simulated_ms() < deadline_ms, "waiting for {what}");
        cluster.wait_ms(50).await;
    }
}

#[test]
#[ignore = "CI: a few seconds"]
fn the_handovers_of_a_drain_fail_no_decision() {
    no_decision_fails(4, async |cluster, _| {
        let lines = cluster
            .operate(1, vec![(Duration::ZERO, Change::Drain(0, 1_500))])
            .await;
        assert!(lines[0].contains("done, and back: done"), "{lines:?}");
        cluster.wait_ms(HANDOVER_MS).await;
    });
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_join_fails_no_decision() {
    no_decision_fails(3, async |cluster, _| {
        cluster.join(3);
        let has_joined = async || {
            let mut keys = (0..20).map(|number| format!("k{number}"));
            keys.any(|key| cluster.owners(&key).first() == Some(&3)) && cluster.is_settled()
        };
        until(cluster, "the join", has_joined).await;
        cluster.wait_ms(HANDOVER_MS).await;
    });
}

#[test]
#[ignore = "second tier: slow"]
fn a_rolling_restart_fails_no_decision() {
    for nodes in [3, 5] {
        no_decision_fails(nodes, async move |cluster, avoided| {
            for node in 0..nodes {
                avoided.set(Some(node));
                cluster.wait_ms(300).await;
                cluster.stop(node, 20).await;
                cluster.wait_ms(200).await;
                cluster.start(node);
                until(cluster, "all links", async || cluster.is_connected()).await;
                cluster.warm_up(node);
                until(cluster, "readiness", async || cluster.is_ready(node)).await;
            }
        });
    }
}

/// Regression: the node took its seats from peers that had not reached it yet, so it was no recipient of their writes.
#[test]
#[ignore = "second tier: slow"]
fn the_return_of_a_node_fails_no_decision_in_flight() {
    deployment(5, 1, |cluster| async move {
        (0..5).for_each(|node| cluster.warm_up(node));
        cluster.wait_ms(SETTLE_MS).await;
        for returning in 0..5 {
            if returning % 2 == 0 {
                cluster.stop(returning, 20).await;
            } else {
                cluster.kill(returning);
            }
            cluster.wait_ms(500 + 70 * u64::from(returning)).await;
            cluster.start(returning);
            cluster.warm_up(returning);
            let is_over = Cell::new(false);
            let comes_back = async {
                until(&cluster, "readiness", async || cluster.is_ready(returning)).await;
                cluster.wait_ms(200).await;
                is_over.set(true);
            };
            let lock = async |step: u8| {
                let mut client = cluster.connect((returning + step) % 5);
                while !is_over.get() {
                    let lock = |n| format!("SET {step}:{}:{n} v NX", simulated_ms());
                    let locks: Vec<String> = (0..4).map(lock).collect();
                    let locks: Vec<&str> = locks.iter().map(String::as_str).collect();
                    assert_eq!(client.ask_all(&locks).await, ["OK"; 4], "{returning}");
                }
            };
            tokio::join!(comes_back, lock(1), lock(2), lock(3), lock(4));
        }
    });
}
