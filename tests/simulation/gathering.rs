//! Seats gather on one node under transactions across partitions, and spread again. Most tests use the real limits.

use std::cell::Cell;

use dynamo::testing::config::Durability;
use dynamo::testing::env::simulated_ms;
use dynamo::testing::sim::{
    Cluster, deployment, override_settings, seeded_script, set_restless_seats,
};

use super::scenarios::{HANDOVER_MS, key_of};

const ACCOUNTS: u64 = 16;

/// A client sends a pipeline of this many scripts at this interval, which makes 200 transactions a second.
const PIPELINE: u64 = 10;
const INTERVAL_MS: u64 = 50;

/// Long enough for five whole periods of load, and for the handover.
const GATHER_MS: u64 = 7_000;

/// Tabs stand for spaces, which would separate the arguments.
const TRANSFER: &str = "redis.call('DECR',KEYS[1])\tredis.call('INCR',KEYS[2])\t\
    return\tredis.call('INCR',KEYS[3])";

/// Transfers between accounts. Each also counts itself.
#[derive(Default)]
struct Bank {
    prefix: &'static str,
    sent: Cell<u64>,
    acknowledged: Cell<u64>,
}

impl Bank {
    /// Sends transfers to a node for `ms`, with `plain` SETs for each. Returns the errors.
    async fn run(&self, cluster: &Cluster, node: u8, ms: u64, plain: u64) -> Vec<String> {
        let (mut client, mut errors) = (cluster.connect(node), Vec::new());
        let (until, prefix) = (simulated_ms() + ms, self.prefix);
        while simulated_ms() < until {
            let first = self.sent.replace(self.sent.get() + PIPELINE);
            let transfer = |number: u64| {
                let (from, to) = (number % ACCOUNTS, number * 7 / 3 % ACCOUNTS);
                format!("EVAL {TRANSFER} 3 {prefix}a{from} {prefix}a{to} {prefix}count")
            };
            let transfers = (first..first + PIPELINE).map(transfer);
            let sets = (0..plain * PIPELINE).map(|key| format!("SET plain{key} v"));
            let commands: Vec<String> = transfers.chain(sets).collect();
            let commands: Vec<&str> = commands.iter().map(String::as_str).collect();
            let (replies, ()) =
                tokio::join!(client.ask_all(&commands), cluster.wait_ms(INTERVAL_MS));
            for reply in replies.into_iter().filter(|reply| reply != "OK") {
                match reply.parse::<u64>() {
                    Ok(_) => self.acknowledged.set(self.acknowledged.get() + 1),
                    Err(_) => errors.push(reply),
                }
            }
        }
        errors
    }

    async fn run_without_errors(&self, cluster: &Cluster, node: u8, ms: u64) {
        assert_eq!(self.run(cluster, node, ms, 0).await, [""; 0]);
    }

    /// Checks in one transaction that no transfer is there in part, and that each acknowledged one counts once.
    async fn audit(&self, cluster: &Cluster, node: u8) {
        let accounts: Vec<String> = (0..ACCOUNTS).map(|it| format!("a{it}")).collect();
        let read = format!("MGET count {}", accounts.join(" "));
        let least = self.acknowledged.get();
        let replies = cluster.ask_all(node, &["MULTI", &read, "EXEC"]).await;
        let values = replies[2].trim_matches(['[', ']']).replace("(nil)", "0");
        let values: Vec<i64> = values.split(", ").map(|it| it.parse().unwrap()).collect();
        assert_eq!(values[1..].iter().sum::<i64>(), 0, "{values:?}");
        let possible = least..=self.sent.get();
        assert!(
            possible.contains(&values[0].unsigned_abs()),
            "{values:?}, {possible:?}"
        );
    }
}

async fn info(cluster: &Cluster, node: u8, name: &str) -> String {
    let info = cluster.ask(node, "INFO dynamo").await;
    let mut fields = info.lines().filter_map(|line| line.split_once(':'));
    fields.find(|it| it.0 == name).unwrap().1.to_owned()
}

/// Checks that these nodes agree on the host, and hold the seats that follow from it.
async fn assert_host(cluster: &Cluster, nodes: &[u8], host: Option<u8>) {
    let name = host.map_or_default(|host| format!("n{host}"));
    for &node in nodes {
        assert_eq!(info(cluster, node, "seats_gathered_on").await, name);
        let seats = info(cluster, node, "partitions_seated").await;
        let expected = match host {
            Some(host) if host == node => 64..=64,
            Some(_) => 0..=0,
            None => 16..=43,
        };
        assert!(
            expected.contains(&seats.parse::<u16>().unwrap()),
            "node {node} has {seats} seats"
        );
    }
}

#[test]
#[ignore = "second tier: slow"]
fn seats_gather_at_the_clients_node_and_spread_again_without_an_error() {
    deployment(3, 1, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        assert_eq!(cluster.ask(0, "POLICY SET s: STRONG").await, "OK");
        let local = key_of(&cluster, |owners| owners[0] == 2);
        let policy = format!("POLICY SET {local} LWW WRITES LOCAL");
        assert_eq!(cluster.ask(0, &policy).await, "OK");
        let (bank, count) = (Bank::default(), Cell::new(0));
        // Another node's client sees one order of writes through both moves.
        let watch = async |ms: u64| {
            let until = simulated_ms() + ms;
            let plain = key_of(&cluster, |owners| owners[0] == 0);
            let keys = [plain.clone(), format!("s:{{{plain}}}"), local.clone()];
            while simulated_ms() < until {
                count.set(count.get() + 1);
                for key in &keys {
                    let reply = cluster.ask(2, &format!("INCR {key}")).await;
                    assert_eq!(reply, count.get().to_string(), "{key}");
                }
                bank.audit(&cluster, 2).await;
                cluster.wait_ms(50).await;
            }
        };
        bank.run_without_errors(&cluster, 1, 3_000).await;
        assert_host(&cluster, &[0, 1, 2], None).await;
        tokio::join!(bank.run_without_errors(&cluster, 1, 4_000), watch(4_000));
        assert_host(&cluster, &[0, 1, 2], Some(1)).await;
        for node in 0..3 {
            let explained = cluster.ask(node, &format!("RING EXPLAIN {local}")).await;
            assert!(explained.contains("seat, n2"), "{explained}");
            let findings = cluster.ask(node, "RING DOCTOR").await;
            assert!(!findings.contains("seat"), "{findings}");
        }
        cluster.wait_ms(28_000).await;
        assert_host(&cluster, &[0, 1, 2], Some(1)).await;
        watch(6_000).await;
        assert_host(&cluster, &[0, 1, 2], None).await;
    });
}

/// Regression: the seats moved just before an even split was noticed, and neither side could seat a node.
#[test]
#[ignore = "second tier: slow"]
fn seats_stay_spread_if_an_even_split_could_seat_nobody() {
    override_settings(Some(|config| config.cluster.n = 4));
    deployment(4, 1, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        let bank = Bank::default();
        bank.run_without_errors(&cluster, 1, GATHER_MS).await;
        assert_host(&cluster, &[0, 1, 2, 3], None).await;
    });
    override_settings(None);
}

#[test]
#[ignore = "second tier: slow"]
fn the_failure_of_the_host_is_a_failure_of_a_seat() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Fault {
        Kill,
        Cut,
        Drain,
    }
    for fault in [Fault::Kill, Fault::Cut, Fault::Drain] {
        deployment(3, 1, move |cluster| async move {
            let bank = Bank::default();
            bank.run_without_errors(&cluster, 0, GATHER_MS).await;
            assert_host(&cluster, &[0, 1, 2], Some(0)).await;
            let strike = async {
                // A commit of each client is under way.
                cluster.wait_ms(INTERVAL_MS + 12).await;
                match fault {
                    Fault::Kill => cluster.kill(0),
                    Fault::Cut => cluster.part(&[0]),
                    Fault::Drain => assert_eq!(cluster.ask(0, "RING DRAIN").await, "OK"),
                }
            };
            let (at_host, (), ()) = tokio::join!(
                bank.run(&cluster, 0, 300, 0),
                bank.run_without_errors(&cluster, 1, 3_000),
                strike
            );
            // The commit that was under way may have succeeded, so only a later one must fail.
            let errors = [at_host, bank.run(&cluster, 0, 1, 0).await].concat();
            assert_eq!(
                errors.is_empty(),
                fault == Fault::Drain,
                "{fault:?}: {errors:?}"
            );
            assert_host(&cluster, &[1, 2], None).await;
            bank.audit(&cluster, 2).await;
            match fault {
                Fault::Kill => cluster.start(0),
                Fault::Cut => cluster.heal(),
                Fault::Drain => assert_eq!(cluster.ask(0, "RING UNDRAIN").await, "OK"),
            }
            bank.run_without_errors(&cluster, 1, GATHER_MS + 3_000)
                .await;
            assert_host(&cluster, &[0, 1, 2], Some(1)).await;
            for node in 0..3 {
                bank.audit(&cluster, node).await;
            }
        });
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_fourth_node_spreads_the_seats() {
    deployment(3, 1, |cluster| async move {
        let bank = Bank::default();
        bank.run_without_errors(&cluster, 0, GATHER_MS).await;
        assert_host(&cluster, &[0, 1, 2], Some(0)).await;
        cluster.join(3);
        bank.run_without_errors(&cluster, 0, 2 * GATHER_MS).await;
        for node in 0..4 {
            assert_eq!(info(&cluster, node, "seats_gathered_on").await, "");
            assert_eq!(info(&cluster, node, "partitions_seated").await, "16");
        }
        bank.audit(&cluster, 3).await;
    });
}

#[test]
#[ignore = "second tier: slow"]
fn seats_stay_spread_with_a_hash_tag_with_mostly_plain_writes_or_with_a_long_link() {
    for (prefix, plain, round_trip_ms) in [("s:{tag}", 0, 2), ("", 16, 2), ("", 0, 12)] {
        deployment(3, 1, move |cluster| async move {
            // A script on strong keys is a transaction, even in one partition.
            assert_eq!(cluster.ask(0, "POLICY SET s: STRONG").await, "OK");
            cluster.set_round_trip(0, 2, round_trip_ms);
            cluster.wait_ms(10_000).await;
            let bank = Bank {
                prefix,
                ..Bank::default()
            };
            assert_eq!(bank.run(&cluster, 0, GATHER_MS, plain).await, [""; 0]);
            assert!(bank.acknowledged.get() > GATHER_MS / 8, "enough to gather");
            assert_host(&cluster, &[0, 1, 2], None).await;
        });
    }
}

#[test]
#[ignore = "second tier: slow"]
fn long_pipelines_leave_the_seats_spread() {
    deployment(3, 1, |cluster| async move {
        cluster.wait_ms(HANDOVER_MS).await;
        let transfer = format!("EVAL {TRANSFER} 3 a b count");
        let (mut client, until) = (cluster.connect(0), simulated_ms() + GATHER_MS);
        let commands = [transfer.as_str(); 20];
        while simulated_ms() < until {
            tokio::join!(client.ask_all(&commands), cluster.wait_ms(2 * INTERVAL_MS));
        }
        let count: u64 = cluster.ask(0, "GET count").await.parse().unwrap();
        assert!(count > 150 * GATHER_MS / 1_000, "{count}");
        assert_host(&cluster, &[0, 1, 2], None).await;
    });
}

const ENQUEUE: &str = "redis.call('RPUSH',KEYS[1],1)\treturn\tredis.call('RPUSH',KEYS[3],1)";
const REQUEUE: &str = "return\t#redis.call('ZRANGEBYSCORE',KEYS[2],0,0)";
const RESERVE: &str = "if\tredis.call('LPOP',KEYS[1])\tthen\t\
    redis.call('ZADD',KEYS[2],1,'job')\tredis.call('LPOP',KEYS[3])\tend";

/// Runs the steps of Laravel's queue, with a producer, four workers and a client that only removes jobs. Returns the
/// replies that fail or take long.
async fn troubles_of_a_queue(cluster: Cluster) -> Vec<String> {
    let [queue, reserved, notify] = [0, 1, 2].map(|at| key_of(&cluster, |owners| owners[0] == at));
    let eval = |script| format!("EVAL {script} 3 {queue} {reserved} {notify}");
    let (produce, work) = (
        [eval(ENQUEUE)],
        [eval(REQUEUE), eval(RESERVE), format!("ZREM {reserved} job")],
    );
    let until = simulated_ms() + 12_000;
    let client = async |node: u8, steps: &[String]| {
        let (mut client, mut troubles) = (cluster.connect(node), Vec::new());
        for step in steps.iter().cycle().take_while(|_| simulated_ms() < until) {
            let began_ms = simulated_ms();
            let reply = client.ask_all(&[step]).await.concat();
            if reply.starts_with('-') || simulated_ms() > began_ms + 700 {
                troubles.push(format!("{began_ms} to {} ms: {reply}", simulated_ms()));
            }
        }
        troubles
    };
    let all = tokio::join!(
        client(0, &produce),
        client(1, &work),
        client(2, &work),
        client(0, &work),
        client(1, &work),
        client(1, &work[2..])
    );
    <[_; 6]>::from(all).concat()
}

#[test]
#[ignore = "second tier: slow"]
fn a_busy_queue_does_not_notice_that_the_seats_gather_and_spread() {
    set_restless_seats(true);
    for seed in 1..=3 {
        let run = seeded_script(seed, 3, Durability::Always, troubles_of_a_queue);
        assert_eq!(run, (Vec::new(), None), "seed {seed}");
    }
    set_restless_seats(false);
}

/// Regression: a plain command that waited for a lock stayed at the former seat. That node had the new seat's intents
/// in its ledger for as long as the queue was busy, so the command took over a second or got `TRYAGAIN`.
#[test]
#[ignore = "CI: slow"]
fn a_command_that_waits_for_a_lock_follows_the_seat() {
    for drain_ms in [200, 203, 206] {
        deployment(3, 1, move |cluster| async move {
            cluster.wait_ms(HANDOVER_MS).await;
            let [one, other] =
                [1, 2].map(|at| key_of(&cluster, |owners| owners == [at, 0, 3 - at]));
            let until = simulated_ms() + drain_ms + 1_000;
            let repeat = async |node: u8, command: &str| {
                let mut client = cluster.connect(node);
                while simulated_ms() < until {
                    let began_ms = simulated_ms();
                    let reply = client.ask_all(&[command]).await.concat();
                    let took_ms = simulated_ms() - began_ms;
                    assert!(
                        reply.parse::<i64>().is_ok() && took_ms < 500,
                        "{reply}, {took_ms} ms"
                    );
                }
            };
            let drain = async {
                cluster.wait_ms(drain_ms).await;
                assert_eq!(cluster.ask(1, "RING DRAIN").await, "OK");
            };
            let (transfer, plain) = (
                format!("EVAL {TRANSFER} 3 {one} {other} {other}"),
                format!("INCR {one}"),
            );
            tokio::join!(
                repeat(0, &transfer),
                repeat(2, &transfer),
                repeat(1, &plain),
                repeat(2, &plain),
                drain
            );
        });
    }
}
