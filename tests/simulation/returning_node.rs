//! One of five nodes is cut off, and returns link by link. No command builds on an old copy.

use std::collections::BTreeSet;

use dynamo::testing::env::simulated_ms;
use dynamo::testing::sim::{Bug, Cluster, deployment, script};
use dynamo::testing::types::inject_bug;

use crate::progress::numbered;
use crate::scenarios::{HANDOVER_MS, NOTICED_MS, key_of};
use crate::transactions::info;

/// The seat, the key's other owners, and a fallback.
const SEAT: u8 = 0;
const OWNERS: [u8; 2] = [1, 2];
const FALLBACK: u8 = 3;

/// Returns a key of those owners, which all hold `old`.
async fn old_key(cluster: &Cluster) -> String {
    cluster.wait_ms(HANDOVER_MS).await;
    let key = key_of(cluster, |owners| owners == [SEAT, OWNERS[0], OWNERS[1]]);
    let set = format!("SET {key} old");
    assert_eq!(
        cluster.ask_all(SEAT, &["QUORUM W 3", &set]).await,
        ["OK"; 2]
    );
    key
}

async fn final_value(cluster: &Cluster, key: &str) -> String {
    cluster.heal();
    cluster.wait_ms(NOTICED_MS).await;
    let get = format!("GET {key}");
    let mut replies = cluster.ask_all(FALLBACK, &["QUORUM R 3", &get]).await;
    replies.pop().unwrap()
}

/// Runs a scenario without the bug and with it.
fn both<T>(bug: Bug, run: impl Fn() -> T) -> [T; 2] {
    [None, Some(bug)].map(|bug| {
        inject_bug(bug);
        let outcome = run();
        inject_bug(None);
        outcome
    })
}

/// The seat misses a write, and then reaches only a fallback that has no hint of it. Returns its replies to commands
/// that read the key, and the final value.
async fn return_to_fallback(cluster: Cluster) -> (Vec<String>, String) {
    let key = old_key(&cluster).await;
    cluster.part(&[SEAT]);
    cluster.wait_ms(NOTICED_MS).await;
    let mset = format!("MSET {key} new fresh{{{key}}} new");
    assert_eq!(cluster.ask(FALLBACK, &mset).await, "OK");
    let fallback = (3..5).find(|node| cluster.kept(*node) == 0);
    cluster.heal_link(SEAT, fallback.unwrap());
    cluster.wait_ms(NOTICED_MS).await;
    let mut replies = Vec::new();
    for command in [
        format!("GET {key}"),
        format!("SET fresh{{{key}}} second NX"),
        format!("EVAL return(redis.call('GET',KEYS[1])) 1 {key}"),
        format!("APPEND {key} ."),
    ] {
        let reply = cluster.ask(SEAT, &command).await;
        replies.push(reply.split(' ').next().unwrap().to_owned());
    }
    (replies, final_value(&cluster, &key).await)
}

/// Regression: the fallback completed the quorums, and the APPEND replaced the acknowledged value on all nodes.
#[test]
#[ignore = "CI: a few seconds"]
fn a_node_that_reaches_only_a_fallback_does_not_use_its_old_copy() {
    let run = || script(5, return_to_fallback);
    let [(replies, value), wrong] = both(Bug::NodeTrustsItsDetector, run);
    assert!(replies.iter().all(|it| it.starts_with('-')), "{replies:?}");
    assert_eq!(value, "new");
    // Decisions need two owners anyway.
    assert_eq!(wrong.0, ["old", "-CLUSTERDOWN", "old", "-CLUSTERDOWN"]);
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_node_that_reaches_only_a_fallback_serves_through_it() {
    let (replies, value) = deployment(5, 1, return_to_fallback);
    assert_eq!(replies, ["new", "(nil)", "new", "4"]);
    assert_eq!(value, "new.");
}

/// Regression: with W = N the seat trusted its own copy, although a fallback had stood in for it.
#[test]
#[ignore = "CI: a few seconds"]
fn a_returning_seat_reads_another_owner_even_if_w_is_n() {
    script(5, |cluster| async move {
        assert_eq!(cluster.ask(1, "CONFIG SET cluster.w 3").await, "OK");
        let key = old_key(&cluster).await;
        cluster.part(&[SEAT]);
        cluster.wait_ms(NOTICED_MS).await;
        assert_eq!(cluster.ask(1, &format!("SET {key} new")).await, "OK");
        // The hint is lost.
        for fallback in [3, 4] {
            cluster.kill(fallback);
            cluster.wipe(fallback);
        }
        cluster.heal();
        let append = format!("APPEND {key} .");
        while cluster.ask(SEAT, &append).await.starts_with("-CLUSTERDOWN") {
            cluster.wait_ms(5).await;
        }
        assert_eq!(cluster.ask(SEAT, &format!("GET {key}")).await, "new.");
    });
}

/// Regression: the seat had not noticed the cut yet. Its APPEND failed, but later won over the successor's write.
#[test]
#[ignore = "CI: a few seconds"]
fn an_idle_seat_that_has_been_replaced_builds_on_nothing() {
    let run = || {
        script(5, |cluster| async move {
            let key = old_key(&cluster).await;
            // The seat has just heard from all peers, so it probes them again only after a second.
            assert_eq!(cluster.ask(SEAT, "DBSIZE").await, "1");
            cluster.part(&[SEAT]);
            let set = format!("SET {key} new");
            while cluster.ask(OWNERS[0], &set).await != "OK" {}
            let reply = cluster.ask(SEAT, &format!("APPEND {key} .")).await;
            assert!(reply.starts_with('-'), "{reply}");
            final_value(&cluster, &key).await
        })
    };
    assert_eq!(both(Bug::SeatNeedsNoLease, run), ["new", "old."]);
}

/// Regression: the links returned within the request's timeout, so both sides acknowledged the same number.
#[test]
#[ignore = "CI: a few seconds"]
fn a_write_that_the_next_seat_has_not_seen_is_not_acknowledged() {
    let run = || {
        script(5, |cluster| async move {
            let incr = format!("INCR n{{{}}}", old_key(&cluster).await);
            cluster.part(&[SEAT]);
            let others = async {
                // The read makes the owners notice the cut.
                cluster.ask(OWNERS[0], &incr.replace("INCR", "GET")).await;
                cluster.wait_ms(450).await;
                assert_eq!(cluster.ask(OWNERS[0], &incr).await, "1");
                cluster.heal();
            };
            let (reply, ()) = tokio::join!(cluster.ask(SEAT, &incr), others);
            reply.split(' ').next().unwrap().to_owned()
        })
    };
    assert_eq!(both(Bug::BypassedWriteCounts, run), ["-UNCERTAIN", "1"]);
}

/// Without a relay, two owners that cannot reach each other take the seat in turn.
#[test]
#[ignore = "second tier: slow"]
fn two_owners_without_a_link_never_serve_at_once() {
    let repeats = |round_trip_ms| {
        script(5, move |cluster| async move {
            let incr = format!("INCR n{{{}}}", old_key(&cluster).await);
            cluster.set_round_trip(OWNERS[0], OWNERS[1], round_trip_ms);
            cluster.cut(SEAT, OWNERS[0]);
            cluster.wait_ms(HANDOVER_MS).await;
            let until_ms = simulated_ms() + 6_000;
            let count = async |node: u8| {
                let mut numbers = Vec::new();
                while simulated_ms() < until_ms {
                    numbers.push(cluster.ask(node, &incr).await.parse::<u64>().unwrap());
                }
                numbers
            };
            let counts = tokio::join!(count(SEAT), count(OWNERS[0]), count(OWNERS[1]), count(SEAT));
            let counts = <[_; 4]>::from(counts);
            assert!(counts.iter().all(|it| it.len() > 30), "{counts:?}");
            let all = counts.concat();
            all.len() - all.iter().collect::<BTreeSet<_>>().len()
        })
    };
    // Only some swaps of the seat meet a write in flight.
    let run = || repeats(10) + repeats(60);
    let [repeated, wrong] = both(Bug::NodeTrustsItsDetector, run);
    assert!(repeated == 0 && wrong > 0, "{repeated} and {wrong}");
}

/// Regression: a fallback acknowledged first, so the returning owner could read the other one before it had the write.
#[test]
#[ignore = "CI: a few seconds"]
fn a_fallback_counts_only_in_place_of_an_owner_that_does_not_answer() {
    let run = || {
        script(5, |cluster| async move {
            let key = old_key(&cluster).await;
            cluster.kill(OWNERS[0]);
            cluster.slow(SEAT, OWNERS[1], 60);
            cluster.wait_ms(NOTICED_MS).await;
            assert_eq!(cluster.ask(SEAT, &format!("SET {key} new")).await, "OK");
            let (copy, _) = cluster.versions(OWNERS[1], &key, true).await;
            cluster.pause(OWNERS[1]);
            assert_eq!(cluster.ask(SEAT, &format!("SET {key} last")).await, "OK");
            copy
        })
    };
    assert_eq!(both(Bug::FallbackOutrunsOwner, run), [["new"], ["old"]]);
}

/// The nodes agree on a failure within the timeout of a request that meets it, even if most of them are idle.
#[test]
#[ignore = "CI: a few seconds"]
fn a_side_of_two_serves_as_soon_as_it_has_noticed_the_split() {
    deployment(5, 1, |cluster| async move {
        let key = old_key(&cluster).await;
        cluster.part(&[SEAT, FALLBACK]);
        cluster.ask(SEAT, &format!("GET {key}")).await;
        assert_eq!(cluster.ask(SEAT, &format!("DEL {key}")).await, "1");
        assert_eq!(cluster.ask(FALLBACK, &format!("GET {key}")).await, "(nil)");
    });
}

/// Regression: a cut-off owner checked the watched key against its own copy, and confirmed only the queued reads.
#[test]
#[ignore = "CI: a few seconds"]
fn an_exec_without_writes_confirms_its_watched_keys() {
    script(5, |cluster| async move {
        let key = old_key(&cluster).await;
        let mut client = cluster.connect(SEAT);
        assert_eq!(client.ask_all(&[&format!("WATCH {key}")]).await, ["OK"]);
        cluster.part(&[SEAT]);
        cluster.wait_ms(NOTICED_MS).await;
        assert_eq!(cluster.ask(FALLBACK, &format!("SET {key} new")).await, "OK");
        let replies = client.ask_all(&["MULTI", "PING", "EXEC"]).await;
        assert!(replies[2].starts_with("-CLUSTERDOWN R="), "{replies:?}");
    });
}

/// A transaction adds a member to a set of this size, and SREM removes it. The seat's successor misses both, which
/// leave no trace in a sync, and finds the add in the ledger. It must finish that commit without bringing the member
/// back.
fn assert_successor_knows_removal(size: usize) {
    // The commit takes one round in one partition, and two phases otherwise.
    for has_one_partition in [true, false] {
        let run = || {
            script(5, move |cluster| async move {
                let tag = old_key(&cluster).await;
                let other = key_of(&cluster, |owners| owners[0] == FALLBACK);
                let other = if has_one_partition { &tag } else { &other };
                let fill = format!("SADD q{{{tag}}} {}", numbered("m#", size));
                assert_eq!(cluster.ask(SEAT, &fill).await, size.to_string());
                let [add, remove] = ["SADD", "SREM"].map(|it| format!("{it} q{{{tag}}} job"));
                let round = ["MULTI", &add, &format!("SET {other} new"), "EXEC", &remove];
                let mut client = cluster.connect(SEAT);
                for is_last in [false, false, true] {
                    if is_last {
                        cluster.deafen(SEAT, OWNERS[0]);
                    }
                    assert_eq!(client.ask_all(&round).await[4], "1");
                }
                cluster.kill(SEAT);
                // The removals from another key keep the successor's lease.
                for _ in 0..20 {
                    cluster
                        .ask(OWNERS[0], &format!("SREM idle{{{tag}}} job"))
                        .await;
                    cluster.wait_ms(50).await;
                }
                let removed = cluster.ask(OWNERS[0], &remove).await;
                let pop = cluster.ask(OWNERS[0], &format!("SPOP q{{{tag}}}")).await;
                assert!(pop.starts_with('m'), "{has_one_partition}: {pop}");
                removed
            })
        };
        let replies = both(Bug::SuccessorMergesUnread, run);
        assert_eq!(replies, ["0", "1"], "{has_one_partition}");
    }
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_successor_does_not_bring_back_what_a_transaction_has_added() {
    assert_successor_knows_removal(1);
}

/// Regression: no repair brings a large collection's history if the versions are equal. The successor first waited for
/// it, so that the key stayed locked, and then did without it.
#[test]
#[ignore = "second tier: slow"]
fn nor_does_it_in_a_large_collection() {
    assert_successor_knows_removal(1_500);
}

/// Regression: no partition of the absent node had a seat. So the others opened the keys of its transaction without a
/// verdict, and the transaction could later merge with their writes.
#[test]
#[ignore = "second tier: slow"]
fn a_majority_gives_the_verdict_even_if_w_is_n() {
    let run = || {
        script(5, |cluster| async move {
            assert_eq!(cluster.ask(1, "CONFIG SET cluster.w 3").await, "OK");
            let here = old_key(&cluster).await;
            let there = key_of(&cluster, |it| it[0] != SEAT && it.contains(&SEAT));
            let seat = cluster.owners(&there)[0];
            let (first, second) = (format!("RPUSH l{{{here}}} x"), format!("RPUSH {there} x"));
            for cut_after_ms in (25..200).step_by(40) {
                (1..5).for_each(|peer| cluster.slow(SEAT, peer, 20));
                let cut = async {
                    cluster.wait_ms(cut_after_ms).await;
                    cluster.part(&[SEAT]);
                    cluster.wait_ms(NOTICED_MS).await;
                };
                let transaction = ["MULTI", &first, &second, "EXEC"];
                tokio::join!(cluster.ask_all(SEAT, &transaction), cut);
                if info(&cluster, seat, "transaction_intents:").await > 0 {
                    return "undecided";
                }
                if info(&cluster, seat, "transaction_intents_recovered:").await > 0 {
                    return "decided";
                }
                cluster.heal();
                cluster.wait_ms(NOTICED_MS).await;
            }
            "never cut in flight"
        })
    };
    assert_eq!(both(Bug::SeatNeedsAllOfW, run), ["decided", "undecided"]);
}
