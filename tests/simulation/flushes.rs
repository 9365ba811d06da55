//! FLUSHALL takes effect at one moment, and reaches every owner. `no_quorum` has the flushes that are refused.

use std::cell::Cell;
use std::rc::Rc;

use dynamo::testing::sim::{Bug, Cluster, script, with_one_partition};
use dynamo::testing::types::inject_bug;
use tokio::task::spawn_local;

use super::eviction::{each, existing};
use super::scenarios::{HANDOVER_MS, NOTICED_MS, key_of, write_alone};

/// Each case stores 7777, has writes that carry it along, and reads it. `@` stands for a prefix.
const BUSY_KEYS: &[[&str; 3]] = &[
    ["SET @a 7777", "APPEND @a x", "GET @a"],
    ["SET @b 7777", "SETRANGE @b 9 x", "GET @b"],
    ["SET @c 77770000", "INCR @c", "GET @c"],
    ["SET @d 77770000", "INCRBYFLOAT @d 1", "GET @d"],
    ["SET @e 7777", "EXPIRE @e 9000", "GET @e"],
    ["HSET @f f 77770000", "HINCRBYFLOAT @f f 1", "HGET @f f"],
    ["ZADD @g 77770000 m", "ZINCRBY @g 1 m", "ZSCORE @g m"],
    ["RPUSH @h 7777", "LMOVE @h @h LEFT RIGHT", "LRANGE @h 0 -1"],
    ["SADD @i 7777", "SUNIONSTORE @i @i @none", "SMEMBERS @i"],
    ["SET @j 7777", "RENAME @j @k;RENAME @k @j", "MGET @j @k"],
    ["SET @l 7777", "COPY @l @m REPLACE", "GET @m"],
    ["SET @n 7777", "MULTI;APPEND @n x;INCR @o;EXEC", "GET @n"],
    [
        "SET @p 7777",
        "EVAL return(redis.call('SET',KEYS[1],redis.call('GET',KEYS[1])or'x')) 1 @p",
        "GET @p",
    ],
];

async fn ask(cluster: &Cluster, node: u8, commands: &str) -> String {
    let commands: Vec<&str> = commands.split(';').collect();
    cluster.ask_all(node, &commands).await.join(";")
}

/// Flushes once through each node while all keys are being written. Returns the writes that have kept old content.
fn busy_survivors(policy: &'static str, prefix: &'static str, bug: Option<Bug>) -> Vec<String> {
    script(3, move |cluster| async move {
        let (cluster, mut survivors) = (Rc::new(cluster), Vec::new());
        cluster.wait_ms(HANDOVER_MS).await;
        assert_eq!(cluster.ask(0, policy).await, "OK");
        inject_bug(bug);
        let cases = BUSY_KEYS.iter();
        let cases = cases.map(|case| case.map(|it| it.replace('@', prefix)));
        for (node, flush) in [(0, "FLUSHALL"), (1, "FLUSHDB"), (2, "MULTI;FLUSHALL;EXEC")] {
            let (is_over, mut writers) = (Rc::new(Cell::new(false)), Vec::new());
            for [store, ..] in cases.clone() {
                ask(&cluster, 0, &store).await;
            }
            for (number, [_, write, _]) in (node..).zip(cases.clone()) {
                let (cluster, is_over) = (Rc::clone(&cluster), Rc::clone(&is_over));
                writers.push(spawn_local(async move {
                    let mut connection = cluster.connect(number % 3);
                    while !is_over.get() {
                        let commands: Vec<&str> = write.split(';').collect();
                        for reply in connection.ask_all(&commands).await {
                            let is_fine = !reply.starts_with('-') || reply == "-ERR no such key";
                            assert!(is_fine, "{write}: {reply}");
                        }
                    }
                }));
            }
            cluster.wait_ms(20).await;
            let reply = ask(&cluster, node, flush).await;
            assert!(["OK", "OK;QUEUED;[OK]"].contains(&&*reply), "{reply}");
            is_over.set(true);
            for writer in writers {
                writer.await.unwrap();
            }
            for [_, write, read] in cases.clone() {
                if ask(&cluster, node, &read).await.contains("7777") {
                    survivors.push(write);
                }
            }
        }
        inject_bug(None);
        survivors
    })
}

#[test]
#[ignore = "second tier: slow"]
fn a_flush_keeps_no_old_content_of_busy_keys() {
    for bug in [None, Some(Bug::FlushKeepsBusyKeys)] {
        for survivors in [
            busy_survivors("POLICY SET s: LWW", "", bug),
            busy_survivors("POLICY SET s: STRONG", "s:", bug),
            with_one_partition(|| busy_survivors("POLICY SET \"\" STRONG", "", bug)),
        ] {
            assert_eq!(survivors.is_empty(), bug.is_none(), "{survivors:?}");
        }
    }
}

/// Makes the keys of a prefix strong, and returns the owners of `s:a`, its seat first.
async fn strong_owners(cluster: &Cluster, prefix: &str) -> [u8; 3] {
    cluster.wait_ms(HANDOVER_MS).await;
    let policy = format!("POLICY SET {prefix} STRONG");
    assert_eq!(cluster.ask(0, &policy).await, "OK");
    cluster.owners("s:a").try_into().unwrap()
}

/// Cuts a node off during a flush, and has the majority write to two keys. Returns whether the flush took effect.
/// `roles` has the ranks of the client's node and of the victim among the owners.
async fn interrupt(cluster: Cluster, prefix: &str, roles: [usize; 2], after_ms: u64) -> bool {
    let owners = strong_owners(&cluster, prefix).await;
    let ([entry, victim], third) = (roles.map(|rank| owners[rank]), owners[2]);
    assert_eq!(
        ask(&cluster, third, "HSET s:h old 1;SET s:a old").await,
        "1;OK"
    );
    let (reply, ()) = tokio::join!(cluster.ask(entry, "FLUSHALL"), async {
        cluster.wait_ms(after_ms).await;
        cluster.part(&[victim]);
    });
    let case = format!("{after_ms} ms, at {entry}, without {victim}: {reply}");
    let during = ask(&cluster, third, "APPEND s:a new;HSET s:h new 1;HLEN s:h").await;
    let (is_flushed, expected) = match &*during {
        "3;1;1" => (true, "new;1"),
        "6;1;2" => (false, "oldnew;2"),
        _ => panic!("{case}, then {during}"),
    };
    let is_unknown = reply.starts_with("-UNCERTAIN W=");
    assert!(is_unknown || is_flushed == (reply == "OK"), "{case}");
    cluster.heal();
    cluster.wait_ms(NOTICED_MS).await;
    for node in 0..3 {
        let after = ask(&cluster, node, "GET s:a;HLEN s:h").await;
        assert_eq!(after, expected, "{case}");
    }
    is_flushed
}

/// Cuts the client's node or the seat off at each stage of a flush.
fn interrupt_flushes(prefix: &'static str, all_roles: &[[usize; 2]], stages_ms: &[u64]) {
    let mut outcomes = Vec::new();
    for &roles in all_roles {
        for &after_ms in stages_ms {
            outcomes.push(script(3, move |cluster| {
                interrupt(cluster, prefix, roles, after_ms)
            }));
        }
    }
    assert!(outcomes.contains(&true) && outcomes.contains(&false));
}

#[test]
#[ignore = "second tier: a long fault test"]
fn an_interrupted_flush_of_one_partition_takes_effect_once_or_never() {
    with_one_partition(|| {
        interrupt_flushes("\"\"", &[[0, 0], [1, 0], [1, 1]], &[2, 7, 11, 16, 22]);
    });
}

#[test]
#[ignore = "second tier: a long fault test"]
fn an_interrupted_flush_of_many_partitions_takes_effect_once_or_never() {
    interrupt_flushes("s:", &[[1, 0], [1, 1]], &[4, 12, 18, 26]);
}

/// Breaks a link, before any node can notice.
async fn disconnect(cluster: &Cluster, one: u8, other: u8) {
    cluster.deafen(one, other);
    cluster.deafen(other, one);
    cluster.reset(one, other);
    cluster.wait_ms(10).await;
}

/// The link between the two survivors never breaks, so only their periodic comparison exchanges markers too. That can
/// hide the injected bug in one run.
#[test]
#[ignore = "CI: a few seconds"]
fn a_new_seat_knows_a_flush_that_it_has_missed() {
    let length = |bug: Option<Bug>, delay_ms: u64| {
        let body = async move |cluster: Cluster| {
            let [seat, successor, third] = strong_owners(&cluster, "\"\"").await;
            cluster.wait_ms(delay_ms).await;
            inject_bug(bug);
            assert_eq!(cluster.ask(seat, "SET s:a old").await, "OK");
            cluster.wait_ms(200).await;
            disconnect(&cluster, seat, successor).await;
            assert_eq!(cluster.ask(seat, "FLUSHALL").await, "OK");
            cluster.wait_ms(20).await;
            cluster.kill(seat);
            cluster.wait_ms(1_000).await;
            let length = cluster.ask(third, "APPEND s:a new").await;
            inject_bug(None);
            length
        };
        with_one_partition(|| script(3, body))
    };
    let mut delays_ms = [0, 1_700, 3_400].into_iter();
    let delay_ms = delays_ms.find(|it| length(Some(Bug::ClaimIgnoresFlushes), *it) == "6");
    assert_eq!(length(None, delay_ms.expect("the bug shows")), "3");
}

/// One survivor has not heard of the write. The other has restarted, and no longer knows when it heard from the seat.
#[test]
#[ignore = "CI: a few seconds"]
fn a_flush_removes_the_last_strong_write_of_a_dead_seat() {
    for (prefix, bug, expected) in [
        ("\"\"", None, "(nil)"),
        ("s:", None, "(nil)"),
        ("s:", Some(Bug::FlushKeepsBusyKeys), "old"),
    ] {
        let body = async move |cluster: Cluster| {
            let [seat, deaf, witness] = strong_owners(&cluster, prefix).await;
            inject_bug(bug);
            // A marker covers the first seconds after the last contact anyway.
            cluster.part(&[deaf]);
            cluster.wait_ms(NOTICED_MS).await;
            assert_eq!(cluster.ask(seat, "SET s:a old").await, "OK");
            cluster.reset(deaf, witness);
            cluster.kill(seat);
            cluster.kill(witness);
            cluster.heal_link(deaf, witness);
            cluster.start(witness);
            cluster.wait_ms(NOTICED_MS).await;
            let replies = ask(&cluster, deaf, "GET s:a;FLUSHALL;GET s:a").await;
            assert_eq!(replies, format!("old;OK;{expected}"));
            inject_bug(None);
        };
        with_one_partition(|| script(3, body));
    }
}

/// A node must relay a FLUSHALL that it learns of after its links are up. Otherwise two owners would differ
/// permanently.
#[test]
fn flushall_is_relayed_to_other_owners() {
    script(3, |cluster| async move {
        let key = key_of(&cluster, |owners| owners[0] == 0);
        assert_eq!(cluster.ask(0, &format!("SET {key} old")).await, "OK");
        cluster.wait_ms(100).await;
        cluster.part(&[0]);
        cluster.wait_ms(NOTICED_MS).await;
        assert_eq!(ask(&cluster, 0, "QUORUM R 1 W 1;FLUSHALL").await, "OK;OK");
        cluster.heal();
        cluster.deafen(0, 2);
        cluster.deafen(2, 0);
        cluster.wait_ms(NOTICED_MS).await;
        cluster.kill(0);
        cluster.wait_ms(45_000).await;
        for node in [1, 2] {
            let (values, _) = cluster.versions(node, &key, true).await;
            assert!(values.is_empty(), "node {node} has {values:?}");
        }
    });
}

/// The flush covers a member's writes as far as the others have heard from it, which includes all that had W = 2.
#[test]
#[ignore = "CI: a few seconds"]
fn a_flush_without_one_member_removes_exactly_the_earlier_writes() {
    for (is_killed, ahead_ms) in [(true, 5_000), (false, -5_000)] {
        script(3, move |cluster| async move {
            cluster.wait_ms(HANDOVER_MS).await;
            cluster.set_clock(0, ahead_ms);
            assert_eq!(each(&cluster, 0, 20, "SET old# 1").await, ["OK"; 20]);
            if is_killed {
                cluster.kill(0);
            } else {
                cluster.part(&[0]);
            }
            cluster.wait_ms(NOTICED_MS).await;
            assert_eq!(cluster.ask(1, "FLUSHALL").await, "OK");
            assert_eq!(each(&cluster, 2, 20, "SET new# 1").await, ["OK"; 20]);
            if is_killed {
                cluster.start(0);
            } else {
                write_alone(&cluster, 0, "SET new20 1").await;
                cluster.heal();
            }
            cluster.wait_ms(2 * NOTICED_MS).await;
            for node in 0..3 {
                assert_eq!(existing(&cluster, node, "old", 20).await, 0);
                assert_eq!(
                    existing(&cluster, node, "new", 21).await,
                    21 - usize::from(is_killed)
                );
            }
        });
    }
}

/// Flushes while node 0 is paused, and then sends it requests. Returns those that have seen an old value.
fn seen_after_a_pause(bug: Option<Bug>) -> Vec<String> {
    script(3, move |cluster| async move {
        let (cluster, mut clients, mut seen) = (Rc::new(cluster), Vec::new(), Vec::new());
        cluster.wait_ms(HANDOVER_MS).await;
        each(&cluster, 1, 45, "SET k# 1000").await;
        inject_bug(bug);
        for number in 0..45 {
            let [request, old] = [
                ["GET @", "1000"],
                ["EXPIRE @ 900", "1"],
                ["APPEND @ 1", "5"],
            ][number % 3];
            let request = request.replace('@', &format!("k{number}"));
            let (cluster, mut connection) = (Rc::clone(&cluster), cluster.connect(0));
            connection.ask_all(&["PING"]).await;
            clients.push(spawn_local(async move {
                cluster.wait_ms(NOTICED_MS + 1_000).await;
                let replies = connection.ask_all(&[&request]).await;
                (replies == [old]).then_some(request)
            }));
        }
        let paused = Rc::clone(&cluster);
        spawn_local(async move { paused.stand_still(0, NOTICED_MS + 1_100).await });
        cluster.wait_ms(NOTICED_MS).await;
        assert_eq!(cluster.ask(1, "FLUSHALL").await, "OK");
        for client in clients {
            seen.extend(client.await.unwrap());
        }
        inject_bug(None);
        seen
    })
}

#[test]
fn a_node_that_has_slept_through_a_flush_serves_no_old_key() {
    assert_eq!(seen_after_a_pause(None), [""; 0]);
    assert_ne!(seen_after_a_pause(Some(Bug::ReadIgnoresFlushes)), [""; 0]);
}

#[test]
#[ignore = "CI: a few seconds"]
fn three_of_five_nodes_can_flush_and_two_cannot() {
    script(5, |cluster| async move {
        each(&cluster, 0, 60, "SET k# old").await;
        cluster.part(&[0, 1]);
        cluster.wait_ms(NOTICED_MS).await;
        assert!(cluster.ask(0, "FLUSHALL").await.starts_with("-CLUSTERDOWN"));
        assert!(
            ask(&cluster, 2, "QUORUM R 2;FLUSHALL")
                .await
                .contains("-CLUSTERDOWN R=2")
        );
        assert_eq!(cluster.ask(2, "FLUSHALL").await, "OK");
        cluster.heal();
        cluster.wait_ms(NOTICED_MS).await;
        assert_eq!(each(&cluster, 0, 60, "EXISTS k#").await, ["0"; 60]);
    });
}

/// Regression: a marker is in no worker's group, so its reply waited for no fsync.
#[test]
fn acknowledged_flushes_and_definitions_survive_a_power_cut() {
    let library =
        "FUNCTION LOAD #!lua~name=lib\nredis.register_function('f',function()return(7)end)";
    let cases = [
        ("FLUSHALL", "EXISTS k", "0"),
        ("FLUSHDB", "EXISTS k", "0"),
        ("MULTI;FLUSHALL;EXEC", "EXISTS k", "0"),
        ("POLICY SET p: LWW", "POLICY DEL p:", "1"),
        ("ACL SETUSER ann on >pw", "ACL DELUSER ann", "1"),
        (library, "FCALL f 0", "7"),
        ("FT.CREATE i SCHEMA f TAG", "FT.DROPINDEX i", "OK"),
    ];
    for nodes in [1, 3] {
        script(nodes, move |cluster| async move {
            for (change, check, expected) in cases {
                assert_eq!(cluster.ask(0, "SET k old").await, "OK");
                let commands = change.split(';');
                let words = |it: &str| -> Vec<String> {
                    it.split(' ').map(|it| it.replace('~', " ")).collect()
                };
                let requests: Vec<Vec<String>> = commands.map(words).collect();
                let replies = cluster.connect(0).ask_words(&requests).await;
                assert!(!replies.iter().any(|it| it.starts_with('-')), "{replies:?}");
                (0..nodes).for_each(|node| cluster.lose_power(node));
                (0..nodes).for_each(|node| cluster.start(node));
                cluster.wait_ms(NOTICED_MS).await;
                assert_eq!(cluster.ask(0, check).await, expected, "{nodes}: {change}");
            }
        });
    }
}
