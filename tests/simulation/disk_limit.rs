//! `storage.max_disk` and full disks on a cluster.

use dynamo::testing::env::simulated_ms;
use dynamo::testing::sim::{
    Bug, Cluster, Lowered, Variant, deployment, script, simulate_disk_limit,
};
use dynamo::testing::types::inject_bug;

use super::eviction::{each, existing, fill};
use super::scenarios::{NOTICED_MS, key_of};

const LIMIT: u64 = 2 << 20;

async fn configure(cluster: &Cluster, policy: &str, limits: &[u64]) {
    for (node, limit) in (0..).zip(limits) {
        let command =
            format!("CONFIG SET maxmemory-policy {policy} maxmemory 1mb storage.max_disk {limit}");
        assert_eq!(cluster.ask(node, &command).await, "OK");
    }
    cluster.wait_ms(NOTICED_MS).await;
}

async fn stored(cluster: &Cluster, node: u8) -> u64 {
    let info = cluster.ask(node, "INFO dynamo").await;
    info.lines()
        .find_map(|line| line.strip_prefix("stored_bytes:"))
        .unwrap()
        .parse()
        .unwrap()
}

#[test]
#[ignore = "second tier: a long fault test"]
fn seats_evict_idle_keys_whole_on_all_owners_for_the_fullest_node() {
    for (policy, limits) in [
        ("allkeys-lru", [LIMIT; 3]),
        ("allkeys-lru", [LIMIT, 0, 9 * LIMIT]),
    ] {
        script(3, move |cluster| async move {
            let members: Vec<String> = (0..1_500).map(|n| n.to_string()).collect();
            cluster
                .ask(0, &format!("SADD large {}", members.join(" ")))
                .await;
            for command in ["SET hot# v", "HSET h# old 1", "INCRBY c# 100"] {
                each(&cluster, 0, 20, command).await;
            }
            configure(&cluster, policy, &limits).await;
            for round in 0..100 {
                assert_eq!(
                    each(&cluster, 2, 20, "GET hot#").await,
                    ["v"; 20],
                    "{policy} {round}"
                );
                fill(&cluster, round % 3, &format!("fill{round}."), 25).await;
                assert!(
                    stored(&cluster, 0).await < LIMIT * 7 / 10,
                    "{policy} {round}"
                );
                // A simulated cycle takes up to five seconds. Faster writes would wait for it, and time out.
                cluster.wait_ms(600).await;
                if round == 70 {
                    // A restart loses the access times, so no cycle may run before the next reads.
                    cluster.wait_ms(2 * NOTICED_MS).await;
                    cluster.kill(1);
                    cluster.start(1);
                    configure(&cluster, policy, &limits).await;
                }
            }
            assert!(stored(&cluster, 0).await > LIMIT / 3);
            assert_eq!(existing(&cluster, 0, "fill85.", 25).await, 25);
            assert_eq!(each(&cluster, 1, 20, "INCR c#").await, ["1"; 20]);
            each(&cluster, 1, 20, "HSET h# new 1").await;
            cluster.wait_ms(100).await;
            for (node, n) in (0..3).flat_map(|node| (0..20).map(move |n| (node, n))) {
                let reads = [
                    "READONLY",
                    &format!("GET c{n}"),
                    &format!("HKEYS h{n}"),
                    "SCARD large",
                ];
                assert_eq!(
                    cluster.ask_all(node, &reads).await,
                    ["OK", "1", "[new]", "0"]
                );
            }
        });
    }
}

#[test]
#[ignore = "second tier: slow"]
fn with_nothing_to_evict_writes_are_refused_until_keys_are_deleted() {
    for (policy, nodes) in [("noeviction", 3), ("volatile-ttl", 1)] {
        script(nodes, move |cluster| async move {
            configure(&cluster, policy, &vec![LIMIT; nodes.into()]).await;
            cluster.ask(0, "SET volatile v EX 9999").await;
            let (value, mut count) = ("x".repeat(20_000), 0);
            let refusal = loop {
                let reply = cluster.ask(0, &format!("SET k{count} {value}")).await;
                if reply != "OK" || count > 110 {
                    break reply;
                }
                count += 1;
                cluster.wait_ms(700).await;
            };
            assert!(
                refusal.starts_with("-OOM") && count > 50,
                "{policy}: {count} {refusal}"
            );
            assert_eq!(
                cluster.ask(0, "GET volatile").await == "v",
                policy == "noeviction"
            );
            assert_eq!(each(&cluster, 0, count, "DEL k#").await, vec!["1"; count]);
            cluster.wait_ms(10_000).await;
            fill(&cluster, 0, "later", 20).await;
        });
    }
}

/// Regression: the verdict that nothing can be evicted outlived the data and the policy that it was about.
#[test]
#[ignore = "CI: a few seconds"]
fn a_full_store_refuses_no_write_after_a_change_that_makes_room() {
    const EVICT: &str = "CONFIG SET maxmemory-policy allkeys-lru";
    for (nodes, policy, idle_ms, changes, writes) in [
        (3, "noeviction", 0, ["FLUSHALL", EVICT], 60),
        (1, "noeviction", 0, ["FLUSHALL", "PING"], 30),
        (1, "volatile-lru", 0, ["FLUSHDB", "PING"], 15),
        (1, "noeviction", 190_000, [EVICT, "PING"], 60),
    ] {
        script(nodes, async move |cluster| {
            configure(&cluster, policy, &vec![LIMIT / 2; nodes.into()]).await;
            let value = "x".repeat(20_000);
            let set = async |key: String| cluster.ask(0, &format!("SET {key} {value}")).await;
            let mut count = 0;
            while !set(format!("old{count}")).await.starts_with("-OOM") {
                count += 1;
                assert!(count < 200, "{policy}: the store fills up");
            }
            cluster.wait_ms(idle_ms).await;
            for change in changes {
                for node in 0..if change == EVICT { nodes } else { 1 } {
                    assert!(!cluster.ask(node, change).await.starts_with('-'));
                }
            }
            let mut written = 0;
            for attempt in 0..10 * writes {
                let reply = set(format!("new{written}")).await;
                assert!(
                    !reply.starts_with("-OOM"),
                    "{policy} {changes:?}: {attempt}"
                );
                written += usize::from(reply == "OK");
                if written == writes {
                    break;
                }
            }
            assert_eq!(written, writes);
        });
    }
}

/// Regression: a client used up the room of each cycle before it had ended. The node took that for one long wait, and
/// replied `OOM` after three minutes.
#[test]
#[ignore = "second tier: a long flood"]
fn a_client_that_outruns_eviction_is_never_refused() {
    script(1, |cluster| async move {
        configure(&cluster, "allkeys-lru", &[LIMIT / 2]).await;
        let (value, end_ms) = ("x".repeat(20_000), simulated_ms() + 220_000);
        let (mut sent, mut written) = (0, 0);
        while simulated_ms() < end_ms {
            let reply = cluster.ask(0, &format!("SET k{sent} {value}")).await;
            assert!(!reply.starts_with("-OOM"), "after {written} writes");
            (sent, written) = (sent + 1, written + u64::from(reply == "OK"));
        }
        assert!(written * 20_000 > 2 * LIMIT, "{written}");
    });
}

/// Each seed selects an outage that exposes its bug under any schedule.
#[test]
#[ignore = "second tier: five floods"]
fn a_flooded_cache_catches_injected_bugs() {
    for (bug, seed, invariant) in [
        (Bug::EvictsStrongKeys, 28, "no protected key is evicted"),
        (
            Bug::StrongWaitsForEviction,
            0,
            "a full cache holds no strong write",
        ),
        (Bug::CacheKeepsTombstones, 1, "a cache takes writes"),
        (Bug::RemovalHidesTtl, 73, "a cache takes writes"),
        (Bug::OnlySeatsEvict, 6, "a cache takes writes"),
    ] {
        let found = simulate_disk_limit(seed, Variant::With(bug)).violations;
        assert!(
            found.iter().any(|it| it.invariant == invariant),
            "{bug:?}: {found:?}"
        );
    }
}

/// CLIENT PAUSE stops the cycle after it has chosen its victims.
#[test]
fn a_victim_that_has_become_strong_is_spared() {
    script(1, |cluster| async move {
        each(&cluster, 0, 2, "SET old# v").await;
        each(
            &cluster,
            0,
            56,
            &format!("SET fill# {}", "x".repeat(20_000)),
        )
        .await;
        assert_eq!(cluster.ask(0, "CLIENT PAUSE 60000 WRITE").await, "OK");
        configure(&cluster, "allkeys-lru", &[LIMIT]).await;
        cluster.wait_ms(8_000).await;
        let commands = [
            "EXISTS old0 old1",
            "CLIENT UNPAUSE",
            "POLICY SET old0 STRONG",
        ];
        assert_eq!(cluster.ask_all(0, &commands).await, ["2", "OK", "OK"]);
        cluster.wait_ms(100).await;
        assert_eq!(each(&cluster, 0, 2, "GET old#").await, ["v", "(nil)"]);
    });
}

/// An owner is full of keys whose deletes are hints on a dead node, so their seat has nothing to evict. It has also
/// missed a PERSIST. Returns whether it makes room, and whether that key survives.
fn stale_owner(bug: Option<Bug>) -> (bool, bool) {
    inject_bug(bug);
    let outcome = script(4, |cluster| async move {
        cluster.wait_ms(2 * NOTICED_MS).await;
        let owners = cluster.owners("t");
        let (seat, stale) = (owners[0], owners[2]);
        for node in 0..4 {
            let settings = "CONFIG SET repair.enabled no maxmemory-policy volatile-lru";
            assert_eq!(cluster.ask(node, settings).await, "OK");
        }
        cluster
            .ask_all(seat, &["HSET t f v", "EXPIRE t 9000"])
            .await;
        each(
            &cluster,
            seat,
            70,
            &format!("SET {{t}}# {} EX 9000", "x".repeat(20_000)),
        )
        .await;
        cluster.wait_ms(100).await;
        cluster.part(&[stale]);
        cluster.wait_ms(NOTICED_MS).await;
        assert_eq!(cluster.ask(seat, "PERSIST t").await, "1");
        each(&cluster, seat, 70, "DEL {t}#").await;
        cluster.wait_ms(100).await;
        cluster.kill((0..4).find(|it| !owners.contains(it)).unwrap());
        cluster.heal();
        cluster.wait_ms(NOTICED_MS).await;
        cluster
            .ask(stale, &format!("CONFIG SET storage.max_disk {LIMIT}"))
            .await;
        cluster.wait_ms(20_000).await;
        (
            stored(&cluster, stale).await < LIMIT / 2,
            cluster.ask(seat, "HGET t f").await == "v",
        )
    });
    inject_bug(None);
    outcome
}

#[test]
#[ignore = "second tier: a long fault test"]
fn a_full_node_evicts_by_itself_what_the_seat_lacks() {
    assert_eq!(stale_owner(None), (true, true));
}

#[test]
#[ignore = "second tier: two more runs of a scenario"]
fn a_stale_owner_catches_injected_bugs() {
    assert_eq!(stale_owner(Some(Bug::OnlySeatsEvict)), (false, true));
    assert_eq!(stale_owner(Some(Bug::EvictsStaleCopy)), (true, false));
}

#[test]
#[ignore = "second tier: slow"]
fn deletes_work_however_many_disks_are_full() {
    deployment(3, 1, |cluster| async move {
        for full in 0..3 {
            each(
                &cluster,
                0,
                12,
                &format!("MSET a{full}# v b{full}# v c{full}# v"),
            )
            .await;
            each(&cluster, 0, 12, &format!("RPUSH l{full}# x y")).await;
        }
        for full in 0..3 {
            cluster.fill_disk(full);
            cluster.wait_ms(NOTICED_MS).await;
            assert_eq!(
                each(&cluster, 0, 12, &format!("DEL a{full}#")).await,
                ["1"; 12],
                "{full}"
            );
            assert_eq!(
                each(&cluster, 1, 12, &format!("LPOP l{full}#")).await,
                ["x"; 12],
                "{full}"
            );
            assert_eq!(
                each(&cluster, 2, 12, &format!("UNLINK b{full}# c{full}#")).await,
                ["2"; 12],
                "{full}"
            );
            // The full nodes fall behind.
            each(&cluster, 2, 100, "SET missed# v").await;
        }
        assert!(cluster.ask(0, "SET k v").await.starts_with("-MISCONF"));
        assert_eq!(
            cluster.ask_all(0, &["FLUSHALL", "DBSIZE"]).await,
            ["OK", "0"]
        );
    });
}

/// Regression: keys with one reachable owner could be written but not evicted, so they filled the disk.
#[test]
#[ignore = "second tier: a long flood"]
fn three_of_five_nodes_keep_evicting() {
    script(5, |cluster| async move {
        configure(&cluster, "allkeys-lru", &[LIMIT; 5]).await;
        let tag = key_of(&cluster, |owners| {
            owners.contains(&3) && owners.contains(&4)
        });
        (3..5).for_each(|node| cluster.kill(node));
        cluster.wait_ms(NOTICED_MS).await;
        for round in 0..100 {
            fill(&cluster, round % 3, &format!("{{{tag}}}{round}."), 25).await;
            cluster.wait_ms(600).await;
        }
    });
}

/// Takes node 2 to 90 % of its limit, and returns that limit. Node 1 is the seat of the keys, and a pause keeps it from
/// evicting them.
async fn fill_beyond_eviction(cluster: &Cluster) -> u64 {
    let tag = key_of(cluster, |owners| owners[0] == 1);
    let fill = format!("SET {{{tag}}}# {}", "x".repeat(20_000));
    each(cluster, 1, 70, &fill).await;
    assert_eq!(cluster.ask(0, "POLICY SET strong: STRONG").await, "OK");
    cluster.wait_ms(8_000).await;
    assert_eq!(cluster.ask(1, "CLIENT PAUSE 90000 WRITE").await, "OK");
    let limit = stored(cluster, 2).await * 10 / 9;
    let settings = format!("CONFIG SET maxmemory-policy allkeys-lru storage.max_disk {limit}");
    assert_eq!(cluster.ask(2, &settings).await, "OK");
    cluster.wait_ms(8_000).await;
    limit
}

/// Regression: the successor refused the ordinary keys of its own sync, so strong keys had no seat.
#[test]
fn strong_keys_fail_over_to_a_node_that_refuses_copies() {
    script(3, |cluster| async move {
        let limit = fill_beyond_eviction(&cluster).await;
        let tag = key_of(&cluster, |owners| owners == [0, 2, 1]);
        let (small, large) = (format!("{{{tag}}}small"), format!("{{{tag}}}large"));
        let members: Vec<String> = (0..1_500).map(|n| n.to_string()).collect();
        let add = format!("SADD {large} {}", members.join(" "));
        let set = format!("SET {small} v");
        assert_eq!(cluster.ask_all(0, &[&set, &add]).await, ["OK", "1500"]);
        cluster.wait_ms(3_000).await;
        assert!(cluster.versions(2, &small, true).await.0.is_empty());

        cluster.kill(0);
        cluster.wait_ms(NOTICED_MS).await;
        let strong = format!("SET strong:{{{tag}}} v");
        assert_eq!(cluster.ask(2, &strong).await, "OK");
        assert!(stored(&cluster, 2).await > limit * 8 / 10);
    });
}

/// Regression: removals took the node beyond the mark at which strong writes wait.
#[test]
fn strong_writes_go_on_however_much_removals_add() {
    script(3, |cluster| async move {
        let limit = fill_beyond_eviction(&cluster).await;
        let [removed, strong] = [0, 2].map(|seat| key_of(&cluster, |owners| owners[0] == seat));
        let key = format!("{{{removed}}}#{}", "k".repeat(10_000));
        each(&cluster, 0, 50, &format!("SET {key} v")).await;
        each(&cluster, 0, 50, &format!("DEL {key}")).await;
        cluster.wait_ms(100).await;
        assert!(stored(&cluster, 2).await > limit * 115 / 100);

        let set = format!("SET strong:{{{strong}}}# {}", "x".repeat(50_000));
        let began_ms = simulated_ms();
        assert_eq!(each(&cluster, 2, 1, &set).await, ["OK"]);
        assert!(simulated_ms() - began_ms < 100);
        // Their own bytes still count, so further ones wait.
        let began_ms = simulated_ms();
        for number in 1..6 {
            let set = set.replace('#', &number.to_string());
            assert_eq!(cluster.ask(2, &set).await, "OK");
        }
        assert!(simulated_ms() - began_ms > 1_000);
    });
}

/// Regression: such a key left a tombstone without the volatile mark, so a split filled the cache with them.
#[test]
#[ignore = "second tier: three floods"]
fn a_key_that_a_transaction_creates_and_deletes_is_cached_data_if_it_had_a_ttl() {
    let is_freed = |writes: &'static [&'static str]| {
        script(3, move |cluster| async move {
            for command in [
                "CONFIG SET repair.forget_after_ms 600000",
                "POLICY SET k LWW R 1 W 1",
            ] {
                assert_eq!(cluster.ask(0, command).await, "OK");
            }
            configure(&cluster, "volatile-lru", &[LIMIT; 3]).await;
            let [here, there] = [0, 1].map(|seat| key_of(&cluster, |owners| owners[0] == seat));
            cluster.part(&[2]);
            cluster.wait_ms(NOTICED_MS).await;
            for number in 0..106 {
                let key = format!("k{{{here}}}{number}{}", "k".repeat(10_000));
                let writes = writes.iter().map(|it| it.replace('@', &key)).collect();
                let begin = vec!["MULTI".to_owned(), format!("SET {there} v")];
                let commands = [begin, writes, vec!["EXEC".to_owned()]].concat();
                let commands: Vec<&str> = commands.iter().map(String::as_str).collect();
                // The log must not take the node to the size at which writes wait.
                cluster.wait_ms(if number < 80 { 500 } else { 8_000 }).await;
                let reply = cluster.ask_all(0, &commands).await.pop().unwrap();
                assert!(reply.starts_with("[OK"), "{number}: {reply}");
            }
            cluster.wait_ms(10_000).await;
            stored(&cluster, 0).await < LIMIT / 2
        })
    };
    assert!(is_freed(&["SET @ v EX 900", "DEL @"]));
    assert!(is_freed(&["SADD @ m", "EXPIRE @ 900", "SREM @ m"]));
    assert!(!is_freed(&["SET @ v EX 900", "PERSIST @", "DEL @"]));
}

/// Regression: Merkle repair gave a node its dropped tombstones back, again and again, and it refused writes meanwhile.
#[test]
#[ignore = "second tier: a flood"]
fn dropped_tombstones_do_not_return_from_a_peer_that_has_room_for_them() {
    script(3, |cluster| async move {
        for command in [
            "CONFIG SET repair.forget_after_ms 600000",
            "POLICY SET k LWW R 1 W 1",
        ] {
            assert_eq!(cluster.ask(0, command).await, "OK");
        }
        // The tombstones take 45 % of the first node's limit, and 54 % of the second's.
        configure(&cluster, "allkeys-lru", &[LIMIT, LIMIT * 5 / 6, LIMIT]).await;
        cluster.part(&[2]);
        cluster.wait_ms(NOTICED_MS).await;
        for number in 0..94 {
            let key = format!("k{number}{}", "k".repeat(10_000));
            let commands = [&*format!("SET {key} v"), &*format!("DEL {key}")];
            assert_eq!(cluster.ask_all(0, &commands).await, ["OK", "1"], "{number}");
            cluster.wait_ms(if number < 60 { 500 } else { 8_000 }).await;
        }
        for _ in 0..60 {
            assert!(stored(&cluster, 0).await > LIMIT * 2 / 5);
            assert!(stored(&cluster, 1).await < LIMIT / 3);
            cluster.wait_ms(500).await;
        }
    });
}

/// Regression: it looked up only one batch of its missed keys. It got a tombstone without the volatile mark for each
/// further key that had come and gone, and so stalled its writes. The same happened if a delivery began just before
/// its connection, which some of the delays bring about.
#[test]
#[ignore = "CI: a few seconds"]
fn a_returning_node_stores_nothing_for_keys_that_it_has_never_had() {
    let lowered: Lowered = "LoadBatchItems=1".parse().unwrap();
    let run = |delay_ms: u64| {
        script(3, move |cluster| async move {
            cluster.wait_ms(delay_ms).await;
            configure(&cluster, "volatile-lru", &[10 * LIMIT; 3]).await;
            assert_eq!(cluster.ask(0, "SET old v EX 900").await, "OK");
            cluster.wait_ms(10_000).await;
            cluster.kill(2);
            cluster.wait_ms(NOTICED_MS).await;
            let key = format!("{{#}}{}", "k".repeat(4_000));
            each(&cluster, 0, 100, &format!("SET {key} v EX 900")).await;
            each(&cluster, 0, 100, &format!("DEL {key}")).await;
            assert_eq!(
                cluster.ask_all(0, &["DEL old", "SET new v"]).await,
                ["1", "OK"]
            );
            // The others collect their tombstones.
            cluster.wait_ms(25_000).await;

            cluster.start(2);
            for _ in 0..30 {
                cluster.wait_ms(200).await;
                let bytes = stored(&cluster, 2).await;
                assert!(bytes < 100_000, "{delay_ms}: {bytes}");
            }
            assert_eq!([cluster.kept(0), cluster.kept(1)], [0, 0]);
            assert!(cluster.versions(2, "old", true).await.0.is_empty());
            assert_eq!(cluster.versions(2, "new", true).await.0, ["v"]);
        });
    };
    lowered.apply(|| [0, 700, 2_800].map(run));
}
