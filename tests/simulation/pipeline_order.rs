//! Which commands of a pipeline wait for earlier ones on other nodes.

use dynamo::testing::env::simulated_ms;
use dynamo::testing::sim::{
    Bug, Cluster, Connection, Lowered, Threshold, override_settings, script, with_one_partition,
};
use dynamo::testing::types::inject_bug;

use super::scenarios::{HANDOVER_MS, NOTICED_MS, key_of};

/// Sends a pipeline to node 0. `FAR` is a key behind a slow link, and `NEAR` one of node 0. Returns whether another
/// client sees `NEAR` before the first write can have reached `FAR`.
async fn overtakes(cluster: &Cluster, pipeline: &str) -> bool {
    let [near, far] = [0, 1].map(|seat| {
        format!(
            "{{{}}}{}",
            key_of(cluster, |owners| owners[0] == seat),
            simulated_ms()
        )
    });
    let pipeline = pipeline.replace("NEAR", &near).replace("FAR", &far);
    let commands: Vec<&str> = pipeline.split("; ").collect();
    let observe = async {
        cluster.wait_ms(20).await;
        cluster.ask(2, &format!("EXISTS {near}")).await == "1"
    };
    cluster.slow(0, 1, 60);
    let (replies, is_seen) = tokio::join!(cluster.ask_all(0, &commands), observe);
    assert!(!replies.last().unwrap().starts_with('-'), "{replies:?}");
    assert_eq!(cluster.ask(2, &format!("EXISTS {near}")).await, "1");
    is_seen
}

#[test]
fn a_push_waits_for_its_payload_and_everything_for_a_condition() {
    script(3, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        for ordered in [
            "SET FAR 1; LPUSH NEAR x",
            "HSET FAR f 1; ZADD NEAR 1 x",
            "RPUSH FAR 1; XADD NEAR * f x",
            "SET FAR 1; SET NEAR2 1; LPUSH NEAR x",
            "SET FAR 1; LPUSH FAR2 x; LPUSH NEAR x",
            "SET FAR 1 EX never; LPUSH NEAR x",
            "SADD FAR 1; MULTI; LPUSH NEAR x; EXEC",
            "MULTI; SET FAR 1; EXEC; LPUSH NEAR x",
            "SET FAR 1; EVAL return(redis.call('lpush',KEYS[1],1)) 1 NEAR",
            "SET FAR 1 NX; SET NEAR 1",
            "MULTI; HSETNX FAR f 1; EXEC; INCR NEAR",
            // None of these is one series.
            "SET FAR 1 NX; SETNX NEAR 1",
            "SET FAR 1 NX; EXPIRE FAR 9; SET NEAR 1",
            "LPUSH FAR x; LTRIM FAR 0 9; RPUSH NEAR x",
            "LPUSH FAR x; EXPIRE FAR2 9; LPUSH NEAR x",
            "LPUSH FAR x; SET FAR 1; LPUSH NEAR x",
            "SET FAR 1; LPUSH FAR2 x; LTRIM FAR2 0 9; LPUSH NEAR x",
            // The push still waits for data that has passed an earlier one.
            "SET FAR 1; LPUSH NEAR2 x; SET FAR2 1; LPUSH NEAR x",
        ] {
            assert!(!overtakes(&cluster, ordered).await, "{ordered}");
        }
    });
}

#[test]
fn a_request_without_keys_shows_no_earlier_time_than_its_pipeline() {
    script(3, |cluster| async move {
        cluster.wait_ms(NOTICED_MS).await;
        let clock = "EVAL local\tt=redis.call('TIME');return(t[1]*1e6+t[2])";
        for node in 0..3 {
            let pipeline = [&*format!("{clock} 1 k"), &*format!("{clock} 0")];
            let times = cluster.ask_all(node, &pipeline).await;
            let times: Vec<u64> = times.iter().map(|it| it.parse().unwrap()).collect();
            assert!(times.is_sorted(), "{times:?}");
            let said = cluster.ask_all(node, &[pipeline[0], "TIME"]).await;
            let (seconds, micros) = said[1].trim_matches(['[', ']']).split_once(", ").unwrap();
            assert!(said[0] <= format!("{seconds}{micros:0>6}"), "{said:?}");
        }
    });
}

#[test]
fn other_commands_wait_only_in_strict_order() {
    script(3, |cluster| async move {
        for (order, is_concurrent) in [("relaxed", true), ("strict", false)] {
            let set = format!("CONFIG SET client.pipeline_order {order}");
            assert_eq!(cluster.ask(2, &set).await, "OK");
            cluster.wait_ms(NOTICED_MS).await;
            for pipeline in [
                "SET FAR 1; SET NEAR 1",
                "GET FAR; LPUSH NEAR x",
                "LPUSH FAR x; LPUSH NEAR x",
                "LPUSH FAR x; LTRIM FAR 0 9; EXPIRE FAR 9; LPUSH NEAR x",
            ] {
                assert_eq!(
                    overtakes(&cluster, pipeline).await,
                    is_concurrent,
                    "{order}: {pipeline}"
                );
            }
        }
        assert!(
            cluster
                .ask(0, "CONFIG SET client.pipeline_order any")
                .await
                .starts_with("-ERR")
        );
    });
}

#[test]
#[ignore = "second tier: slow"]
fn pairs_never_time_out_and_do_not_wait_under_one_hash_tag() {
    script(3, |cluster| async move {
        for (tag, took_ms) in [("", 0..200), ("{t}", 0..100)] {
            let pairs =
                (0..400).flat_map(|n| [format!("SET {tag}p{n} 1"), format!("LPUSH {tag}q {n}")]);
            let (commands, began) = (pairs.collect::<Vec<_>>(), simulated_ms());
            let commands: Vec<&str> = commands.iter().map(String::as_str).collect();
            let expected: Vec<_> = (1..=400)
                .flat_map(|n| ["OK".to_owned(), n.to_string()])
                .collect();
            assert_eq!(cluster.ask_all(0, &commands).await, expected);
            assert!(took_ms.contains(&(simulated_ms() - began)), "{tag}");
        }
    });
}

/// The commands of a pattern for each number. `#` is that number, and `@` the prefix.
fn expand(pattern: &str, prefix: &str, count: usize) -> Vec<String> {
    let pattern = pattern.replace('@', prefix);
    let commands = |number: usize| {
        let all = pattern.split("; ");
        all.map(move |it| it.replace('#', &number.to_string()))
    };
    (0..count).flat_map(commands).collect()
}

async fn ask_expanded(client: &mut Connection, commands: &[String]) -> Vec<String> {
    let commands: Vec<&str> = commands.iter().map(String::as_str).collect();
    client.ask_all(&commands).await
}

/// Regression: each repetition waited for the one before it.
#[test]
#[ignore = "CI: a few seconds"]
fn repeated_patterns_take_a_few_rounds() {
    script(5, async |cluster| {
        cluster.wait_ms(HANDOVER_MS).await;
        let client = &mut cluster.connect(0);
        let mut time_ms = async |commands: Vec<String>| {
            let began_ms = simulated_ms();
            let replies = ask_expanded(client, &commands).await;
            assert!(!replies.iter().any(|it| it.starts_with('-')), "{replies:?}");
            simulated_ms() - began_ms
        };
        // The first decision in a partition waits for its seat.
        time_ms(expand("SET @# 1 NX", "first", 256)).await;
        let round_ms = time_ms(expand("SET @# 1", "plain", 48)).await;
        let patterns = [
            ("LPUSH @# x; LTRIM @# 0 9", 1),
            ("ZADD @# 1 x; EXPIRE @# 60", 1),
            ("XADD @# * f x; XTRIM @# MAXLEN 9", 1),
            ("SET @# 1 NX", 1),
            ("ZADD @# GT 1 x; EXPIRE @# 60", 1),
            ("HSET @# f 1; LPUSH @queue #", 3),
            (
                "HSET @# f 1; EXPIRE @# 60; RPUSH @queue# #; LTRIM @queue# 0 9",
                3,
            ),
            // In these, a write that changes nothing precedes another one of its key.
            ("DEL @#; RPUSH @# x; EXPIRE @# 60", 4),
            ("DEL @#; SADD @# x; EXPIRE @# 60", 4),
            ("LPUSH @# x; LTRIM @# 0 9; EXPIRE @# 60", 4),
        ];
        let mut slow = Vec::new();
        for (number, (pattern, rounds)) in patterns.into_iter().enumerate() {
            let took_ms = time_ms(expand(pattern, &format!("p{number}:"), 48)).await;
            println!("{pattern}: {took_ms} ms, and {round_ms} for a round");
            slow.extend((took_ms > (rounds + 1) * round_ms).then_some(pattern));
        }
        assert!(slow.is_empty(), "{slow:?}");
    });
}

/// Under one hash tag, no write passes another.
#[test]
#[ignore = "CI: a few seconds"]
fn regrouped_writes_change_no_reply() {
    script(3, async |cluster| {
        let patterns = [
            "INCRBY @n #; RPUSH @q #",
            "DEL @#; INCRBY @# #; INCRBY @n #; DECR @#",
            "LPUSH @# x y; LREM @# 0 z; LTRIM @# 0 0; LPUSH @# x",
            "SET @# x; LPUSH @q #; INCR @#; LPUSH @# x; LPUSH @q #",
            "SADD @# x; RPUSH @q #; DEL @q; HSET @h# f 1; RPUSH @q #; RPUSH @q #",
            "SET @# #; RPUSH @q #; GETEX @#; APPEND @# x; INCR @n; RPUSH @q #; LLEN @q",
            "SET @# 1; RPUSH @q #; SET @#; UNKNOWN; INCR @n; RPUSH @q #; LPOP @q",
            "SET @# 1; RPUSH @q #; INCR @n; SELECT 1; INCR @n; RPUSH @q #; SELECT 0",
            "SET @# 1; QUORUM ONCE W 3; RPUSH @q #; INCR @n; RPUSH @q #",
            "INCR @#; MULTI; RPUSH @q #; EXEC; INCR @n; RPUSH @q #",
        ];
        let client = &mut cluster.connect(0);
        for (number, pattern) in patterns.into_iter().enumerate() {
            let [spread, tagged] = [format!("p{number}:"), format!("{{p{number}}}")];
            assert_eq!(
                ask_expanded(client, &expand(pattern, &spread, 6)).await,
                ask_expanded(client, &expand(pattern, &tagged, 6)).await,
                "{pattern}"
            );
        }
    });
}

/// The limit ends within a request. Under one hash tag, no write passes another.
#[test]
fn a_pipeline_beyond_the_limit_is_regrouped_in_parts() {
    let lowered: Lowered = "RegroupedBytes=250".parse().unwrap();
    let ((), crossed) = lowered.apply(|| {
        script(3, async |cluster| {
            let client = &mut cluster.connect(0);
            let pattern = "INCRBY @n #; DEL @#; RPUSH @q #; RPUSH @# x y";
            assert_eq!(
                ask_expanded(client, &expand(pattern, "p:", 12)).await,
                ask_expanded(client, &expand(pattern, "{p}", 12)).await,
            );
            let queues = client
                .ask_all(&["LRANGE p:q 0 -1", "LRANGE {p}q 0 -1"])
                .await;
            assert_eq!(queues[0], queues[1]);
        });
    });
    assert!(crossed.contains(&Threshold::RegroupedBytes));
}

#[test]
#[ignore = "CI: a few seconds"]
fn a_consumer_finds_the_data_of_each_id() {
    const JOBS: usize = 24;
    script(3, async |cluster| {
        cluster.wait_ms(HANDOVER_MS).await;
        let queue = key_of(&cluster, |owners| owners[0] == 0);
        cluster.slow(0, 1, 40);
        for (prefix, has_failure) in [("calm", false), ("failover", true)] {
            let jobs = expand(&format!("HSET @# f 1; RPUSH {queue} @#"), prefix, JOBS);
            let consume = async {
                let mut client = cluster.connect(2);
                for _ in 0..JOBS {
                    let popped = client.ask_all(&[&format!("BLPOP {queue} 9")]).await;
                    let (_, id) = popped[0].trim_end_matches(']').split_once(", ").unwrap();
                    assert_eq!(client.ask_all(&[&format!("HGET {id} f")]).await, ["1"]);
                }
            };
            if has_failure {
                // The writes for that seat are retried, and the pushes must wait for those retries.
                cluster.kill(1);
                cluster.wait_ms(5).await;
            }
            let producer = &mut cluster.connect(0);
            let (replies, ()) = tokio::join!(ask_expanded(producer, &jobs), consume);
            assert!(!replies.iter().any(|it| it.starts_with('-')), "{replies:?}");
        }
    });
}

/// With one partition, all keys count as having the same hash tag.
#[test]
fn one_partition_keeps_the_order_of_all_writes() {
    with_one_partition(|| {
        script(3, async |cluster| {
            cluster.wait_ms(NOTICED_MS).await;
            let seat = cluster.owners("k")[0];
            let writes = expand("DEL @#; SET @# 1; SET last# 1", "k", 8);
            let observe = async {
                for _ in 0..20 {
                    let reply = cluster.ask(seat, "MGET k7 last7").await;
                    assert_ne!(reply, "[(nil), 1]");
                }
            };
            let client = &mut cluster.connect(seat);
            tokio::join!(ask_expanded(client, &writes), observe);
        });
    });
}

/// Regression: each round of retries loaded one key and paused, so most of the pipeline timed out.
#[test]
#[ignore = "CI: a few seconds"]
fn a_postponed_pipeline_of_cold_keys_finishes() {
    const KEYS: usize = 2_000;
    override_settings(Some(|config| config.storage.cache_bytes = 64 << 10));
    script(3, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        let tag = key_of(&cluster, |owners| owners[0] == 0);
        let commands: Vec<_> = (0..KEYS)
            .map(|key| format!("INCR {{{tag}}}{key}"))
            .collect();
        let commands: Vec<_> = commands.iter().map(String::as_str).collect();
        assert_eq!(cluster.ask_all(0, &commands).await, vec!["1"; KEYS]);
        assert_eq!(cluster.ask(0, "SAVE").await, "OK");
        cluster.kill(1);
        cluster.kill(2);
        cluster.wait_ms(NOTICED_MS).await;
        let restart = async {
            cluster.wait_ms(50).await;
            cluster.start(1);
        };
        let mut client = cluster.connect(0);
        assert_eq!(client.ask_all(&["QUORUM TIMEOUT 2000"]).await, ["OK"]);
        let (replies, ()) = tokio::join!(client.ask_all(&commands), restart);
        assert_eq!(replies, vec!["2"; KEYS]);
    });
    override_settings(None);
}

/// Regression: a retry that met a flush or a pause failed at its timeout, although a first run would have waited.
#[test]
fn a_postponed_write_waits_for_a_pause() {
    script(3, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        let set = format!("SET {} v", key_of(&cluster, |owners| owners[0] == 0));
        cluster.kill(1);
        cluster.kill(2);
        cluster.wait_ms(NOTICED_MS).await;
        let pause = async {
            cluster.wait_ms(50).await;
            assert_eq!(cluster.ask(0, "CLIENT PAUSE 1500 WRITE").await, "OK");
            cluster.start(1);
        };
        assert_eq!(tokio::join!(cluster.ask(0, &set), pause).0, "OK");
    });
}

/// Makes keys with one tag, whose seat is node 0. What node 1 sends there takes 40 ms, so a read that the seat does not
/// confirm arrives again after 80 ms.
async fn far_from_the_seat(cluster: &Cluster, policy: &str) -> [String; 2] {
    cluster.wait_ms(HANDOVER_MS).await;
    let tag = key_of(cluster, |owners| owners[0] == 0);
    let keys = ["data", "ready"].map(|name| format!("{{{tag}}}{name}"));
    assert_eq!(
        cluster
            .ask(0, &format!("POLICY SET {{{tag}}} {policy}"))
            .await,
        "OK"
    );
    assert_eq!(
        cluster
            .ask(0, &format!("MSET {} 1 {} 0", keys[0], keys[1]))
            .await,
        "OK"
    );
    cluster.wait_ms(NOTICED_MS).await;
    cluster.slow(1, 0, 40);
    keys
}

/// Regression: only the first read ran again, so it showed a flag that the second read's data predated.
#[test]
fn a_later_read_shows_no_older_state() {
    for (policy, bug) in [
        ("LWW", None),
        ("STRONG", None),
        ("STRONG", Some(Bug::LaterReadStands)),
    ] {
        inject_bug(bug);
        let replies = script(3, move |cluster| async move {
            let [data, ready] = far_from_the_seat(&cluster, policy).await;
            let reads = [format!("GET {ready}"), format!("GET {data}")];
            let writes = async {
                cluster.wait_ms(10).await;
                cluster.ask(0, &format!("SET {ready} 1")).await;
                cluster.wait_ms(30).await;
                cluster.ask(0, &format!("MSET {data} 2 {ready} 2")).await;
            };
            let reads = reads.each_ref().map(String::as_str);
            tokio::join!(cluster.ask_all(1, &reads), writes).0
        });
        inject_bug(None);
        assert_eq!(
            replies,
            ["2", if bug.is_some() { "1" } else { "2" }],
            "{policy}"
        );
    }
}

/// Regression: the read ran again after the write, and saw what another client had done because of that write.
#[test]
fn a_write_does_not_overtake_a_read_of_its_hash_tag() {
    script(3, |cluster| async move {
        let [data, ready] = far_from_the_seat(&cluster, "LWW").await;
        let pipeline = [format!("GET {data}"), format!("SET {ready} 1")];
        let other = async {
            cluster.wait_ms(10).await;
            cluster.ask(0, &format!("SET {data} before")).await;
            while cluster.ask(0, &format!("GET {ready}")).await != "1" {}
            cluster.ask(0, &format!("SET {data} after")).await;
        };
        let pipeline = pipeline.each_ref().map(String::as_str);
        let (replies, ()) = tokio::join!(cluster.ask_all(1, &pipeline), other);
        assert_eq!(replies, ["before", "OK"]);
    });
}

/// Regression: the same at the seat, if the write's reply waited for no replica or for its events.
#[test]
fn a_seat_repeats_no_read_behind_a_write() {
    for setting in ["cluster.w 1", "notify-keyspace-events KA"] {
        script(3, async move |cluster| {
            let [data, ready] = far_from_the_seat(&cluster, "LWW").await;
            assert_eq!(cluster.ask(0, &format!("CONFIG SET {setting}")).await, "OK");
            // Whichever replica is asked first, the other one gets its request after the later writes.
            for (slow, quick) in [(1, 2), (2, 1), (1, 2)] {
                cluster.slow(slow, 0, 90);
                cluster.slow(quick, 0, 1);
                cluster.ask(0, &format!("SET {data} before")).await;
                cluster.wait_ms(300).await;
                let pipeline = [format!("GET {data}"), format!("SET {ready} 1")];
                let pipeline = pipeline.each_ref().map(String::as_str);
                let other = async {
                    cluster.wait_ms(3).await;
                    cluster.ask(0, &format!("SET {data} after")).await;
                };
                let (replies, ()) = tokio::join!(cluster.ask_all(0, &pipeline), other);
                assert_eq!(replies, ["before", "OK"], "{setting}");
            }
        });
    }
}

/// Regression: the read kept its older reply because a write followed, although the seat had handed that back too.
#[test]
fn a_read_runs_again_after_a_script_that_its_seat_hands_back() {
    script(3, async |cluster| {
        let [data, ready] = far_from_the_seat(&cluster, "LWW").await;
        let foreign = key_of(&cluster, |owners| owners[0] == 2);
        let strays = "redis.call('GET',ARGV[1]);return(redis.call('GET',KEYS[1]))";
        let pipeline = [
            // The reads follow this write to the seat.
            format!("SET {ready} 1"),
            format!("EVAL_RO {strays} 1 {data} {foreign}"),
            format!("GET {data}"),
            format!("SET {ready} 2"),
        ];
        let pipeline = pipeline.each_ref().map(String::as_str);
        let other = async {
            cluster.wait_ms(55).await;
            cluster.ask(0, &format!("SET {data} 2")).await;
        };
        let (replies, ()) = tokio::join!(cluster.ask_all(1, &pipeline), other);
        assert_eq!(replies, ["OK", "2", "2", "OK"]);
    });
}

/// The seat has run a read and then a write of the same hash tag, and loses its requests for the read. A second run
/// would show what a client has written after it had seen that write.
#[test]
#[ignore = "CI: a few seconds"]
fn a_read_whose_replicas_fail_stays_before_the_later_write() {
    for (broken, expected) in [(&[1][..], "old"), (&[2], "old"), (&[1, 2], "-CLUSTERDOWN")] {
        let reply = script(3, move |cluster| async move {
            cluster.wait_ms(HANDOVER_MS).await;
            let tag = key_of(&cluster, |owners| owners[0] == 0);
            let set = format!("SET {{{tag}}}a old");
            assert_eq!(cluster.ask_all(0, &["QUORUM W 3", &set]).await[1], "OK");
            for owner in [1, 2] {
                cluster.slow(owner, 0, 60);
            }
            let (read, write) = (format!("GET {{{tag}}}a"), format!("SET {{{tag}}}b 1"));
            let commands = [read.as_str(), &write];
            let react = async {
                cluster.wait_ms(5).await;
                let (see, set) = (format!("GET {{{tag}}}b"), format!("SET {{{tag}}}a new"));
                let replies = cluster.ask_all(0, &["QUORUM R 1 W 1", &see, &set]).await;
                assert_eq!(replies, ["OK", "1", "OK"]);
                for owner in broken {
                    cluster.reset(0, *owner);
                }
            };
            let (mut replies, ()) = tokio::join!(cluster.ask_all(0, &commands), react);
            replies.remove(0)
        });
        assert!(reply.starts_with(expected), "{broken:?}: {reply}");
    }
}
