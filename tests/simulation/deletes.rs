//! Tests deletes that meet writes which they have not seen.

use std::rc::Rc;

use dynamo::testing::sim::{Bug, Cluster, Lowered, script};
use dynamo::testing::types::inject_bug;
use tokio::task::spawn_local;

use super::scenarios::{HANDOVER_MS, NOTICED_MS, key_of};

/// Covers few and many survivors, with more elements added while the DEL propagates.
#[test]
#[ignore = "second tier: slow"]
fn a_delete_leaves_what_the_other_side_has_added() {
    for (seen, unseen) in [(3_000, 5), (3_000, 2_500), (500, 2_500)] {
        script(5, move |cluster| async move {
            let split = |owners: &[u8]| owners.iter().filter(|owner| **owner >= 3).count() == 1;
            let key = key_of(&cluster, split);
            let add = |name: &str, count| add(&key, name, count);
            assert_eq!(cluster.ask(0, &add("old", seen)).await, seen.to_string());
            cluster.wait_ms(1_000).await;
            cluster.part(&[3, 4]);
            cluster.wait_ms(NOTICED_MS).await;
            assert_eq!(cluster.ask(3, &format!("DEL {key}")).await, "1");
            assert_eq!(
                cluster.ask(0, &add("new", unseen)).await,
                unseen.to_string()
            );
            cluster.heal();
            for late in 0..50 {
                assert_eq!(cluster.ask(0, &add(&format!("late{late}."), 1)).await, "1");
                cluster.wait_ms(100).await;
            }
            cluster.wait_ms(20_000).await;
            for owner in cluster.owners(&key) {
                let asked = [
                    "READONLY",
                    &format!("SCARD {key}"),
                    &format!("SMISMEMBER {key} old1 new1"),
                ];
                let left = (unseen + 50).to_string();
                assert_eq!(
                    cluster.ask_all(owner, &asked).await,
                    ["OK", &left, "[0, 1]"]
                );
            }
        });
    }
}

/// DELCTX runs through each node, alone or in a transaction. The surviving elements are not sent again.
#[test]
#[ignore = "second tier: slow"]
fn a_delete_with_a_context_leaves_what_was_added_since() {
    script(5, |cluster| async move {
        for node in 0..5 {
            let key = format!("s{node}");
            assert_eq!(cluster.ask(0, &add(&key, "old", 3_000)).await, "3000");
            let (_, context) = cluster.versions(1, &key, false).await;
            assert_eq!(cluster.ask(2, &add(&key, "new", 1_500)).await, "1500");
            let delete = format!("DELCTX {key} {context}");
            let told = match node % 2 {
                0 => cluster.ask_all(node, &[&delete]).await,
                _ => cluster.ask_all(node, &["MULTI", &delete, "EXEC"]).await,
            };
            assert!(told.concat().contains(", 0]"), "{told:?}");
            assert_eq!(cluster.ask(3, &format!("SCARD {key}")).await, "1500");
            cluster.wait_ms(100).await;
            for owner in cluster.owners(&key) {
                let asked = ["READONLY", &format!("SCARD {key}")];
                assert_eq!(cluster.ask_all(owner, &asked).await, ["OK", "1500"]);
            }
        }
    });
}

fn add(key: &str, name: &str, count: usize) -> String {
    let members = (0..count).map(|number| format!("{name}{number}"));
    format!("SADD {key} {}", members.collect::<Vec<_>>().join(" "))
}

/// Regression: only the isolated node knew that its client had lowered W, so the others collected the tombstone.
#[test]
#[ignore = "CI: a few seconds"]
fn a_delete_outranks_an_earlier_write_of_an_isolated_client_with_w_1() {
    script(3, |cluster| async move {
        let mut client = cluster.connect(0);
        assert_eq!(
            client.ask_all(&["QUORUM W 1", "SET k old"]).await,
            ["OK"; 2]
        );
        cluster.wait_ms(NOTICED_MS).await;
        cluster.part(&[0]);
        cluster.wait_ms(NOTICED_MS).await;
        assert_eq!(
            client.ask_all(&["SET k isolated", "SET kept 1"]).await,
            ["OK"; 2]
        );
        cluster.wait_ms(1_000).await;
        assert_eq!(cluster.ask(1, "DEL k").await, "1");
        cluster.wait_ms(15_000).await;
        cluster.heal();
        cluster.wait_ms(2 * NOTICED_MS).await;
        for node in 0..3 {
            assert_eq!(cluster.ask(node, "MGET k kept").await, "[(nil), 1]");
        }
    });
}

/// Regression: a single node removed it after a minute, although no write had seen it.
#[test]
fn a_single_node_keeps_a_value_behind_a_concurrent_delete() {
    script(1, async |cluster| {
        cluster.ask(0, "SET k seen").await;
        let (_, context) = cluster.versions(0, "k", false).await;
        cluster.ask(0, &format!("PUTCTX k {context} unseen")).await;
        cluster.ask(0, &format!("DELCTX k {context}")).await;
        cluster.wait_ms(70_000).await;
        let (values, context) = cluster.versions(0, "k", false).await;
        assert_eq!(values, ["unseen"]);
        cluster.ask(0, &format!("DELCTX k {context}")).await;
        assert_eq!(cluster.ask(0, "DBSIZE").await, "0");
    });
}

/// The seat that fails, and the node through which the clients go on.
const SEAT: u8 = 0;
const OTHER: u8 = 1;

/// Each line has what a key `$` holds, the write that fails at its seat, and the removal. Then comes a read, and the
/// replies that show nothing of the removed 1000. The first of them is that of the read after the removal.
const STRANDED: &str = "
HINCRBY $ n 1000          | HINCRBY $ n 1             | DEL $                  | HGET $ n   | (nil) 1
HINCRBY $ n 1000          | HINCRBY $ n 1             | HDEL $ n               | HGET $ n   | (nil) 1
HINCRBY $ n 1000;HSET $ f v | HINCRBY $ n 1;HINCRBY $ n 1 | HDEL $ n           | HGET $ n   | (nil) 1 2
HINCRBY $ n 1000          | HINCRBY $ n 1             | DEL $;HINCRBY $ n 10   | HGET $ n   | 10 11
HINCRBY $ n 1000          | HINCRBY $ n 1             | HSET $ n 5;HDEL $ n    | HGET $ n   | (nil) 1
HINCRBY $ n 1000          | HINCRBY $ n 1             | DELCTX $ #             | HGET $ n   | (nil) 1
HINCRBY $ n 1000          | HINCRBY $ n 1             | RENAME $ $x            | HGET $ n   | (nil) 1
HINCRBY $ n 1000          | HINCRBY $ n 1   | MULTI;HDEL $ n;INCR $x;INCR $y;EXEC | HGET $ n | (nil) 1
HINCRBY $ n 1000          | HINCRBY $ n 1   | MULTI;HDEL $ n;HINCRBY $ n 10;INCR $x;EXEC | HGET $ n | 10 11
HINCRBY $ n 1000          | HINCRBY $ n 1   | MULTI;DEL $;HSET $ n 10;INCR $x;EXEC | HGET $ n | 10 11
HSET $ n 1000             | HINCRBY $ n 1             | DEL $                  | HGET $ n   | (nil) 1
HSET $ n 1000             | HINCRBYFLOAT $ n 1        | HDEL $ n               | HGET $ n   | (nil)
HSET $ n 1000             | HEXPIRE $ 999 FIELDS 1 n  | DEL $                  | HGET $ n   | (nil)
ZADD $ 1000 m             | ZINCRBY $ 1 m             | DEL $                  | ZSCORE $ m | (nil) 1
ZADD $ 1000 m 1 l         | ZINCRBY $ 1 m             | ZPOPMAX $              | ZSCORE $ m | (nil) 1
ZINCRBY $ 1000 m          | ZINCRBY $ 1 m             | ZREM $ m               | ZSCORE $ m | (nil) 1
ZADD $ 1000 m             | ZINCRBY $ 1 m             | ZADD $ 5 m;ZREM $ m    | ZSCORE $ m | (nil) 1
INCRBY $ 1000             | INCR $                    | DEL $                  | GET $      | (nil) 1
SET $ 1000                | INCR $                    | DEL $                  | GET $      | (nil) 1
SET $ 1000                | INCRBYFLOAT $ 1           | DEL $                  | GET $      | (nil)
SET $ 1000                | APPEND $ 1                | GETDEL $               | GET $      | (nil)
SET $ 1000                | EXPIRE $ 999              | SET $ 5;DEL $          | GET $      | (nil)
SET $ 1000                | EXPIRE $ 999              | DEL $;INCRBY $ 10      | GET $      | 10
SET $ 1000                | APPEND $ 1      | MULTI;DEL $;INCR $x;INCR $y;EXEC | GET $      | (nil)
";

/// Runs commands that `;` separates on a key, and returns the last reply. `#` is the key's context.
async fn run(cluster: &Cluster, node: u8, commands: &str, key: &str) -> String {
    let mut commands = commands.replace('$', key);
    if commands.contains('#') {
        commands = commands.replace('#', &cluster.versions(node, key, false).await.1);
    }
    let commands: Vec<&str> = commands.split(';').collect();
    cluster.ask_all(node, &commands).await.pop().unwrap()
}

fn keys_of_seat(cluster: &Cluster) -> impl Iterator<Item = String> {
    let keys = (0..).map(|number| format!("k{number}-"));
    keys.filter(move |key| cluster.owners(key)[0] == SEAT)
}

/// Gives each line of [`STRANDED`] a key, and stores its content.
async fn store_cases(cluster: &Cluster) -> Vec<(String, Vec<&'static str>)> {
    cluster.wait_ms(HANDOVER_MS).await;
    let lines = STRANDED.trim().lines();
    let lines = lines.map(|line| line.split('|').map(str::trim).collect::<Vec<_>>());
    let cases: Vec<_> = keys_of_seat(cluster).zip(lines).collect();
    for (key, case) in &cases {
        assert!(!run(cluster, OTHER, case[0], key).await.starts_with('-'));
    }
    warm_up(cluster).await;
    cases
}

/// Tombstones make the floors rise. An idle seat would also ask its peers before it edits a value.
async fn warm_up(cluster: &Cluster) {
    let tag = keys_of_seat(cluster).next().unwrap();
    for _ in 0..50 {
        run(cluster, SEAT, "APPEND {$}a x;DEL {$}a", &tag).await;
        cluster.wait_ms(80).await;
    }
}

/// Cuts the seat off, and has it begin these writes, which all fail.
async fn strand(cluster: &Rc<Cluster>, writes: impl Iterator<Item = (&String, &'static str)>) {
    cluster.part(&[SEAT]);
    let writes = writes.map(|(key, write)| {
        let (cluster, key) = (Rc::clone(cluster), key.clone());
        spawn_local(async move { run(&cluster, SEAT, write, &key).await })
    });
    for write in writes.collect::<Vec<_>>() {
        let reply = write.await.unwrap();
        assert!(reply.starts_with("-UNCERTAIN"), "{reply}");
    }
}

#[derive(Clone, Copy, Debug)]
struct Outage {
    nodes: u8,
    /// From the removals to the seat's return.
    length_ms: u64,
    /// The seat restarts, so only its disk has the failed writes.
    restarts: bool,
    others: Others,
}

/// What happens to the other nodes between the removals and the seat's return.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Others {
    Stay,
    /// They start again together with the seat's return.
    LosePower,
    /// The same, after a last flush, so that the commit log has none of the removals.
    Stop,
    /// The node that has made the removal of the first line loses its disk.
    LoseRemover,
}

/// Returns the lines of [`STRANDED`] whose removed content is back.
fn revived_by(outage: Outage) -> Vec<String> {
    script(outage.nodes, async move |cluster| {
        let cluster = Rc::new(cluster);
        let cases = store_cases(&cluster).await;
        strand(&cluster, cases.iter().map(|(key, case)| (key, case[1]))).await;
        for (key, case) in &cases {
            let reply = run(&cluster, OTHER, case[2], key).await;
            assert!(!reply.starts_with('-'), "{case:?}: {reply}");
            let shown = run(&cluster, OTHER, case[3], key).await;
            assert_eq!(Some(&*shown), case[4].split(' ').next(), "{case:?}");
        }
        if outage.restarts {
            cluster.kill(SEAT);
        }
        cluster.wait_ms(outage.length_ms).await;
        match outage.others {
            Others::Stay => {}
            Others::LosePower => {
                (1..outage.nodes).for_each(|it| cluster.lose_power(it));
                (1..outage.nodes).for_each(|it| cluster.start(it));
            }
            Others::Stop => {
                for node in 1..outage.nodes {
                    cluster.stop(node, 60_000).await;
                }
                (1..outage.nodes).for_each(|it| cluster.start(it));
            }
            Others::LoseRemover => {
                let remover = cluster.owners(&cases[0].0)[1];
                cluster.kill(remover);
                cluster.wipe(remover);
                cluster.start(remover);
            }
        }
        cluster.heal();
        if outage.restarts {
            cluster.start(SEAT);
        }
        let mut revived = Vec::new();
        // No read may show it for a moment either, unless the only other copy of the removal is lost.
        let reads = if outage.others == Others::LoseRemover {
            0
        } else {
            12
        };
        for node in (0..outage.nodes).cycle().take(reads) {
            for (key, case) in &cases {
                let shown = run(&cluster, node, case[3], key).await;
                if !shown.starts_with('-') && !case[4].split(' ').any(|it| it == shown) {
                    revived.push(format!("{case:?} reads {shown} at {node}"));
                }
            }
            cluster.wait_ms(250).await;
        }
        cluster.wait_ms(2 * NOTICED_MS).await;
        for (key, case) in &cases {
            let read = format!("READONLY;{}", case[3]);
            for owner in cluster.owners(key) {
                let shown = run(&cluster, owner, &read, key).await;
                if !case[4].split(' ').any(|it| it == shown) {
                    revived.push(format!("{case:?} shows {shown} at {owner}"));
                    break;
                }
            }
        }
        revived
    })
}

/// It outlasts both a tombstone and the memory of a local key's removal.
const LONG_OUTAGE: Outage = Outage {
    nodes: 3,
    length_ms: 25_000,
    restarts: false,
    others: Others::Stay,
};

#[test]
#[ignore = "CI: a few seconds"]
fn a_failed_write_brings_no_deleted_content_back() {
    assert_eq!(revived_by(LONG_OUTAGE), [""; 0]);
}

#[test]
#[ignore = "second tier: slow"]
fn nor_does_it_after_a_restart_or_on_five_nodes() {
    for (nodes, length_ms, restarts) in [(3, 0, false), (3, 12_000, true), (5, 12_000, false)] {
        let outage = Outage {
            nodes,
            length_ms,
            restarts,
            others: Others::Stay,
        };
        assert_eq!(revived_by(outage), [""; 0], "{outage:?}");
    }
}

/// Regression: only the removing node knew of a removal, and only in memory.
#[test]
#[ignore = "CI: a few seconds"]
fn nor_does_it_if_the_removing_node_fails_too() {
    for others in [Others::LosePower, Others::Stop, Others::LoseRemover] {
        let outage = Outage {
            length_ms: 8_000,
            others,
            ..LONG_OUTAGE
        };
        assert_eq!(revived_by(outage), [""; 0], "{outage:?}");
    }
}

#[test]
#[ignore = "second tier: slow"]
fn deleted_content_returns_if_the_seat_forgets_its_removals() {
    inject_bug(Some(Bug::StrandedWriteRevives));
    let revived = revived_by(LONG_OUTAGE).concat();
    inject_bug(None);
    for write in [
        "HINCRBY $ n 1",
        "ZINCRBY $ 1",
        "APPEND",
        "EXPIRE $ 999",
        "HEXPIRE",
    ] {
        assert!(revived.contains(write), "{write}: {revived}");
    }
    // With room for 11 removals on a node, no DEL lists its counters, and the last removals are forgotten.
    let lowered: Lowered = "RemovedBytes=2100".parse().unwrap();
    let (revived, _) = lowered.apply(|| revived_by(LONG_OUTAGE));
    let has_first = revived.iter().any(|it| it.contains(r#"n 1", "DEL $""#));
    let has_last = revived.iter().any(|it| it.contains("ZINCRBY"));
    assert!(!has_first && has_last, "{revived:#?}");
}

/// The tombstones of keys that begin in an outage must not pile up. Those of older keys go when the seat is back.
#[test]
#[ignore = "CI: a few seconds"]
fn only_the_tombstones_of_older_keys_wait_for_a_failed_seat() {
    script(3, async |cluster| {
        let keys: Vec<String> = keys_of_seat(&cluster).take(3).collect();
        let fail = async || {
            cluster.part(&[SEAT]);
            cluster.wait_ms(NOTICED_MS).await;
        };
        // The next seat writes the second key itself, in an earlier outage.
        fail().await;
        run(&cluster, OTHER, "SET $ v", &keys[1]).await;
        cluster.heal();
        cluster.wait_ms(2 * NOTICED_MS).await;
        run(&cluster, OTHER, "SET $ v", &keys[0]).await;
        cluster.wait_ms(NOTICED_MS).await;
        fail().await;
        run(&cluster, OTHER, "SET $ v", &keys[2]).await;
        for key in &keys {
            assert_eq!(run(&cluster, OTHER, "DEL $", key).await, "1");
        }
        let collected = || keys.iter().map(|key| cluster.collectors(key).len());
        cluster.wait_ms(12_000).await;
        assert_eq!(collected().collect::<Vec<_>>(), [0, 0, 2]);
        cluster.heal();
        cluster.wait_ms(20_000).await;
        assert!(collected().all(|count| count >= 2));
    });
}

/// Regression: the next seat had written the string in an earlier outage. If it wrote the string again before the
/// delete, the tombstone passed for that of a new key, and was collected.
#[test]
#[ignore = "CI: a few seconds"]
fn a_tombstone_waits_for_a_failed_seat_whoever_has_written_the_string() {
    script(3, async |cluster| {
        let removals = [
            "SET $ 5;DEL $",
            "INCR $;DEL $",
            "APPEND $ 5;DEL $",
            "EXPIRE $ 999;DEL $",
            "SET $ 5 XX;DEL $",
            "MULTI;SET $ 5;INCR $x;INCR $y;EXEC;DEL $",
        ];
        let cluster = Rc::new(cluster);
        let keys: Vec<String> = keys_of_seat(&cluster).take(removals.len()).collect();
        cluster.part(&[SEAT]);
        cluster.wait_ms(NOTICED_MS).await;
        for key in &keys {
            assert_eq!(run(&cluster, OTHER, "SET $ 1000", key).await, "OK");
        }
        cluster.heal();
        cluster.wait_ms(NOTICED_MS).await;
        warm_up(&cluster).await;
        strand(&cluster, keys.iter().map(|key| (key, "APPEND $ 1"))).await;
        for (key, removal) in keys.iter().zip(removals) {
            assert_eq!(run(&cluster, OTHER, removal, key).await, "1");
        }
        cluster.wait_ms(12_000).await;
        cluster.heal();
        cluster.wait_ms(2 * NOTICED_MS).await;
        let mut shown = Vec::new();
        for key in &keys {
            shown.push(run(&cluster, SEAT, "GET $", key).await);
        }
        assert_eq!(shown, removals.map(|_| "(nil)"));
    });
}

/// Regression: the marker ended at the seat's last contact, so its failed writes returned with the flushed content.
#[test]
#[ignore = "CI: a few seconds"]
fn a_failed_write_brings_no_flushed_content_back() {
    for flush in ["FLUSHALL", "MULTI;FLUSHALL;EXEC"] {
        script(3, async move |cluster| {
            let cluster = Rc::new(cluster);
            let cases = store_cases(&cluster).await;
            let writes = cases.iter().map(|(key, case)| (key, case[1]));
            tokio::join!(strand(&cluster, writes), async {
                let reply = run(&cluster, OTHER, flush, "").await;
                assert!(["OK", "[OK]"].contains(&&*reply), "{reply}");
            });
            cluster.heal();
            cluster.wait_ms(2 * NOTICED_MS).await;
            assert_eq!(cluster.ask(SEAT, "KEYS k*").await, "[]");
        });
    }
}

/// An idle seat notices a cut later than the others. A flush must cover every increment that it accepts until then.
#[test]
#[ignore = "CI: a few seconds"]
fn a_late_increment_brings_no_flushed_total_back() {
    for idle_ms in [0, 900] {
        script(3, async move |cluster| {
            cluster.wait_ms(HANDOVER_MS).await;
            let key = keys_of_seat(&cluster).next().unwrap();
            assert_eq!(run(&cluster, SEAT, "INCRBY $ 1000", &key).await, "1000");
            cluster.part(&[SEAT]);
            let flush = async { assert_eq!(cluster.ask(OTHER, "FLUSHALL").await, "OK") };
            tokio::join!(flush, async {
                cluster.wait_ms(idle_ms).await;
                for _ in 0..3 {
                    assert!(run(&cluster, SEAT, "INCR $", &key).await.starts_with('-'));
                }
            });
            cluster.heal();
            cluster.wait_ms(2 * NOTICED_MS).await;
            assert_eq!(
                run(&cluster, SEAT, "GET $", &key).await,
                "(nil)",
                "{idle_ms}"
            );
        });
    }
}

/// The other side of a split acknowledges its writes, so no removal may take them unseen.
#[test]
#[ignore = "CI: a few seconds"]
fn a_removal_in_a_split_keeps_the_earlier_increments_of_the_other_side() {
    script(5, async |cluster| {
        cluster.wait_ms(HANDOVER_MS).await;
        let key = keys_of_seat(&cluster).next().unwrap();
        let owners = cluster.owners(&key);
        run(&cluster, SEAT, "HINCRBY $ n 1000", &key).await;
        cluster.wait_ms(500).await;
        cluster.part(&owners[..2]);
        // The seat has not noticed the split, so it continues its run.
        let writes = "HSET $ f v;HINCRBY $ n 1";
        assert_eq!(run(&cluster, SEAT, writes, &key).await, "1001");
        cluster.wait_ms(NOTICED_MS).await;
        assert_eq!(run(&cluster, owners[2], "DEL $", &key).await, "1");
        cluster.heal();
        cluster.wait_ms(2 * NOTICED_MS).await;
        assert_eq!(run(&cluster, SEAT, "HMGET $ n f", &key).await, "[1, v]");
    });
}

/// Regression: the client's node sent the PUTCTX again, and the first run returned after the second was deleted.
#[test]
#[ignore = "CI: a few seconds"]
fn a_putctx_that_its_seat_may_have_run_is_not_repeated() {
    for policy in ["LWW", "SIBLINGS"] {
        script(3, async move |cluster| {
            assert_eq!(run(&cluster, OTHER, "POLICY SET k $", policy).await, "OK");
            cluster.wait_ms(HANDOVER_MS).await;
            let key = keys_of_seat(&cluster).next().unwrap();
            run(&cluster, OTHER, "PUTCTX $x \"\" v", &format!("{{{key}}}")).await;
            (1..3).for_each(|node| cluster.deafen(SEAT, node));
            let (reply, ()) = tokio::join!(run(&cluster, OTHER, "PUTCTX $ \"\" v", &key), async {
                cluster.wait_ms(100).await;
                cluster.part(&[SEAT]);
            });
            assert!(reply.starts_with("-UNCERTAIN"), "{reply}");
            assert_eq!(cluster.versions(OTHER, &key, false).await.0, [""; 0]);
            cluster.heal();
            cluster.wait_ms(2 * NOTICED_MS).await;
            assert_eq!(cluster.versions(OTHER, &key, false).await.0, ["v"]);
        });
    }
}
