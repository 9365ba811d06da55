//! At ten times the size, the work for each item is at most doubled, and no request fails or starts again.
//!
//! The sizes are those of waiting clients, of the keys in a request, and of the position of an element. The last tests
//! count the commits of requests that arrive together.

use std::rc::Rc;

use dynamo::testing::node::observer;
use dynamo::testing::sim::{Cluster, script, search_steps};
use tokio::task::spawn_local;

use super::rounds::repeated;
use super::{Cost, send};
use crate::batches::under_recipe;
use crate::observers::{begin, eval};
use crate::progress::{hold_lock, numbered};
use crate::scenarios::NOTICED_MS;
use crate::transactions::info;

/// What all nodes have allocated and searched, and what the executor of the clients' node has done.
#[derive(Clone, Copy, Debug)]
struct Work {
    allocated: u64,
    steps: u64,
    batches: u64,
    restarts: u64,
}

impl Work {
    async fn of(cluster: &Cluster, node: u8, load: impl Future<Output = ()>) -> Self {
        // The dot oracle copies each key that changes.
        observer::listen(false);
        let batches = info(cluster, node, "transaction_batches").await;
        let restarts = info(cluster, node, "transaction_restarts").await;
        let (allocated, steps) = (Cost::so_far(cluster).allocated, search_steps());
        load.await;
        Self {
            allocated: Cost::so_far(cluster).allocated - allocated,
            steps: search_steps() - steps,
            batches: info(cluster, node, "transaction_batches").await - batches,
            restarts: info(cluster, node, "transaction_restarts").await - restarts,
        }
    }
}

/// Compares the work at two sizes. The second has `factor` times the items.
fn assert_scales(case: &str, works: &[Work], factor: u64) {
    println!("{case:.90}: {works:?}");
    let fits = |count: fn(&Work) -> u64| count(&works[1]) <= 2 * factor * count(&works[0]).max(1);
    assert!(
        fits(|it| it.allocated) && fits(|it| it.steps) && fits(|it| it.batches),
        "{case}"
    );
    assert_eq!(works[1].restarts, 0, "{case}");
}

/// Sends a pipeline, or `N x` a pipeline, that must succeed.
async fn run(cluster: &Cluster, node: u8, text: &str) {
    let text = repeated(text).join("; ");
    send(
        &mut cluster.connect(node),
        &text.split("; ").collect::<Vec<_>>(),
    )
    .await;
}

/// Has this many clients send a pipeline at once.
async fn together(cluster: &Rc<Cluster>, node: u8, clients: usize, text: &str) {
    let start = |number: usize| {
        let (cluster, text) = (Rc::clone(cluster), text.replace('#', &number.to_string()));
        spawn_local(async move { run(&cluster, node, &text).await })
    };
    for client in (0..clients).map(start).collect::<Vec<_>>() {
        client.await.unwrap();
    }
}

fn in_both_setups<F: Future<Output = ()> + 'static>(body: fn(Rc<Cluster>, u8) -> F) {
    under_recipe(move |cluster, seat| body(Rc::new(cluster), seat));
    script(3, move |cluster| async move {
        cluster.wait_ms(NOTICED_MS).await;
        let node = cluster.owners("{k}")[1];
        body(Rc::new(cluster), node).await;
    });
}

#[test]
#[ignore = "second tier: slow"]
fn a_request_costs_the_same_however_many_clients_wait() {
    in_both_setups(|cluster, node| async move {
        run(&cluster, node, "XGROUP CREATE {k}s g $ MKSTREAM").await;
        for (waiting, request) in [
            ("BRPOP {k}a {k}b 0", "BRPOP {k}a {k}b 0.01"),
            ("BRPOP {k}a {k}b 0", "LPUSH {k}b job"),
            ("BRPOP {k}# 0", "LPUSH {k}a job; BRPOP {k}a 0"),
            ("BZPOPMIN {k}a 0", "LPUSH {k}a job; BRPOP {k}a 0"),
            (
                "XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS {k}s >",
                "XADD {k}s * f v",
            ),
            (
                "XREAD BLOCK 0 STREAMS {k}s $",
                "XREAD BLOCK 10 STREAMS {k}s $",
            ),
        ] {
            let mut works = Vec::new();
            for size in [30, 300] {
                let block = |it: u64| begin(&cluster, node, &waiting.replace('#', &it.to_string()));
                let clients: Vec<_> = (0..size).map(block).collect();
                for _ in 0..10 {
                    cluster.wait_ms(300).await;
                    if info(&cluster, node, "blocked_clients").await == size {
                        break;
                    }
                }
                assert_eq!(info(&cluster, node, "blocked_clients").await, size);
                let load = async {
                    for _ in 0..20 {
                        run(&cluster, node, request).await;
                        cluster.wait_ms(10).await;
                    }
                };
                works.push(Work::of(&cluster, node, load).await);
                clients.iter().for_each(tokio::task::JoinHandle::abort);
                cluster.wait_ms(100).await;
            }
            assert_scales(&format!("{request} beside {waiting}"), &works, 1);
        }
    });
}

#[test]
#[ignore = "second tier: slow"]
fn clients_that_come_together_cost_each_the_same() {
    in_both_setups(|cluster, node| async move {
        for request in [
            "BRPOP {k}a {k}b 0.05",
            "LPUSH {k}a job; BRPOP {k}a 0",
            "MULTI; INCR {k}n; INCR {k}#; EXEC",
            "WATCH {k}w; MULTI; INCR {k}n; INCR {k}#; EXEC",
            "SUBSCRIBE c#; UNSUBSCRIBE c#; PUBLISH c# m",
        ] {
            let mut works = Vec::new();
            for size in [60, 600] {
                works.push(Work::of(&cluster, node, together(&cluster, node, size, request)).await);
            }
            assert_scales(request, &works, 10);
        }
    });
}

#[test]
#[ignore = "CI: a few seconds"]
fn idle_workers_share_the_transactions_that_end_their_waits() {
    under_recipe(|cluster, seat| async move {
        let mut workers = Vec::new();
        for _ in 0..50 {
            workers.push(begin(&cluster, seat, "BRPOP a b 1"));
            cluster.wait_ms(2).await;
        }
        cluster.wait_ms(800).await;
        assert!(!workers[0].is_finished());
        let work = Work::of(&cluster, seat, cluster.wait_ms(300)).await;
        assert!(workers.iter().all(tokio::task::JoinHandle::is_finished));
        assert!((1..=10).contains(&work.batches), "{work:?}");
    });
}

#[test]
#[ignore = "second tier: slow"]
fn requests_that_wait_for_a_lock_cost_others_nothing() {
    under_recipe(|cluster, seat| async move {
        // Until a node has measured the slow link, it takes that for stalled, and holds the holder's request back.
        cluster.set_round_trip(seat, (seat + 1) % 3, 300);
        cluster.wait_ms(2 * NOTICED_MS).await;
        for waiting in ["GET held", "INCR held"] {
            let (mut beside, mut behind) = (Vec::new(), Vec::new());
            for size in [30, 300] {
                let holder = hold_lock(&cluster, seat, "INCR held").await;
                let mut clients = vec![holder, begin(&cluster, seat, "BLPOP held 0")];
                cluster.wait_ms(5).await;
                clients.extend((0..size).map(|_| begin(&cluster, seat, waiting)));
                cluster.wait_ms(10).await;
                let load = async {
                    for _ in 0..10 {
                        run(&cluster, seat, "INCR free").await;
                    }
                };
                beside.push(Work::of(&cluster, seat, load).await);
                assert!(!clients[2].is_finished());
                let rest = async {
                    for client in clients.drain(2..) {
                        client.await.unwrap().parse::<u64>().unwrap();
                    }
                };
                behind.push(Work::of(&cluster, seat, rest).await);
                cluster.wait_ms(1_000).await;
            }
            assert!(
                beside[1].steps <= 2 * beside[0].steps,
                "{waiting}: {beside:?}"
            );
            assert_scales(waiting, &behind, 10);
        }
    });
}

/// Computation takes no simulated time, so slow links let keys expire between a request's locks and its commit.
#[test]
#[ignore = "second tier: slow"]
fn a_large_request_ends_while_its_keys_expire() {
    in_both_setups(|cluster, node| async move {
        let node = (node + 1) % 3;
        (0..3).for_each(|it| cluster.set_round_trip(it, (it + 1) % 3, 60));
        cluster.wait_ms(NOTICED_MS).await;
        let each = |call: &str| eval(&format!("for i=0,ARGV[1]-1 do {call} end"), "1 @ SIZE");
        let (string, hash) = (
            "redis.call('SET',KEYS[1]..i,1)",
            "redis.call('HSET',KEYS[1]..i,'f',1)",
        );
        let cases = [
            (string, "MSET PAIRS".to_owned()),
            (string, "MGET NAMES".to_owned()),
            (hash, "MULTI; DEL NAMES; EXEC".to_owned()),
            (string, "MULTI; MGET NAMES; MSET PAIRS; EXEC".to_owned()),
            (hash, each("redis.call('HINCRBY',KEYS[1]..i,'f',1)")),
            (
                string,
                each("redis.call('TIME') redis.call('DEL',KEYS[1]..i)"),
            ),
        ];
        for (case, (create, request)) in cases.into_iter().enumerate() {
            let mut works = Vec::new();
            for size in [100, 1_000] {
                let expand = |text: &str| {
                    let text = text
                        .replace("PAIRS", &numbered("@# 2", size))
                        .replace("NAMES", &numbered("@#", size));
                    text.replace('@', &format!("{case}:{size}:"))
                        .replace("SIZE", &size.to_string())
                };
                let fill = each(&format!(
                    "{create} redis.call('PEXPIRE',KEYS[1]..i,500+i*2000/SIZE)"
                ));
                run(&cluster, node, &expand(&fill)).await;
                cluster.wait_ms(300).await;
                works.push(Work::of(&cluster, node, run(&cluster, node, &expand(&request))).await);
                cluster.wait_ms(3_000).await;
            }
            // A sweep of expiry that meets the locks takes a few steps, and may miss those of the small request.
            works[0].steps = works[0].steps.max(10);
            assert_scales(&request, &works, 10);
        }
    });
}

/// Regression: a transaction copied a list piece by piece, and searched it from its end after each piece.
#[test]
#[ignore = "second tier: slow"]
fn a_transaction_searches_a_list_once_and_does_not_copy_it() {
    in_both_setups(|cluster, node| async move {
        observer::listen(false);
        run(
            &cluster,
            node,
            &format!("RPUSH {{k}} {}", numbered("#", 20_000)),
        )
        .await;
        cluster.wait_ms(NOTICED_MS).await;
        for (search, depth) in [
            ("LPOS {k} 1000", 1_000),
            ("LPOS {k} 10000", 10_000),
            ("LREM {k} 1 absent", 20_000),
            ("LREM {k} -1 10000", 10_000),
            ("LINSERT {k} BEFORE 19000 new", 19_000),
        ] {
            let request = format!("MULTI; {search}; INCR other; EXEC");
            let work = Work::of(&cluster, node, run(&cluster, node, &request)).await;
            println!("{search}: {work:?}");
            assert!((depth - 1..depth + 1_000).contains(&work.steps), "{search}");
            assert!(work.allocated < 1_500_000, "{search}");
        }
    });
}

/// Regression: each change between LPUSH and BRPOP took a commit.
#[test]
#[ignore = "second tier: slow"]
fn each_pair_of_kinds_on_one_key_shares_commits() {
    const CLIENTS: u64 = 32;
    in_both_setups(|cluster, node| async move {
        run(&cluster, node, "CONFIG SET client.safe_writes all").await;
        run(
            &cluster,
            node,
            &format!("RPUSH {{k}} {}", numbered("#", 1_000)),
        )
        .await;
        (0..3).for_each(|it| cluster.set_round_trip(it, (it + 1) % 3, 20));
        cluster.wait_ms(NOTICED_MS).await;
        let kinds = [
            "LPUSH {k} job",
            "BRPOP {k} 1",
            "BLMOVE {k} {k}active RIGHT LEFT 1",
            "EVAL redis.call('LPUSH',KEYS[1]..'','job') 1 {k}",
            "MULTI; LPUSH {k} job; INCR other; EXEC",
        ];
        for (index, one) in kinds.into_iter().enumerate() {
            for other in kinds.into_iter().skip(index) {
                let load = async {
                    let mut clients = Vec::new();
                    for request in [one, other].into_iter().cycle().take(CLIENTS as usize) {
                        let own = Rc::clone(&cluster);
                        clients.push(spawn_local(async move { run(&own, node, request).await }));
                        cluster.wait_ms(1).await;
                    }
                    for client in clients {
                        client.await.unwrap();
                    }
                };
                let work = Work::of(&cluster, node, load).await;
                println!("{one} beside {other}: {work:?}");
                assert!(
                    (1..=CLIENTS / 8).contains(&work.batches),
                    "{one} beside {other}"
                );
            }
        }
    });
}

#[test]
#[ignore = "CI: a few seconds"]
fn batches_are_sized_by_bytes_in_every_mode() {
    under_recipe(|cluster, seat| async move {
        let cluster = Rc::new(cluster);
        let pipeline = repeated("200 x SET k# v");
        let pipeline: Vec<&str> = pipeline.iter().map(String::as_str).collect();
        for mode in ["OFF", "ON", "ON OPTIN", "ON BCAST NOLOOP"] {
            let mut client = cluster.connect(seat);
            send(&mut client, &[&format!("CLIENT TRACKING {mode}")]).await;
            let work = Work::of(&cluster, seat, send(&mut client, &pipeline)).await;
            assert_eq!(work.batches, 1, "{mode}");
        }
        // rueidis sends these for a SET and a cached GET.
        let cached = ["SET k v", "CLIENT CACHING YES", "MULTI", "GET k", "EXEC"].repeat(50);
        let mut client = cluster.connect(seat);
        send(&mut client, &["CLIENT TRACKING ON OPTIN"]).await;
        let load = async {
            let replies = client.ask_all(&cached[1..]).await.join(" ");
            assert_eq!(
                replies,
                "OK OK QUEUED [(nil)]".to_owned() + &" OK OK OK QUEUED [v]".repeat(49)
            );
        };
        assert_eq!(Work::of(&cluster, seat, load).await.batches, 1);
        let before = info(&cluster, seat, "transactions_one_round").await;
        together(
            &cluster,
            seat,
            48,
            &format!("SET large# {}", "x".repeat(20_000)),
        )
        .await;
        assert_eq!(
            info(&cluster, seat, "transactions_one_round").await,
            before + 48
        );
    });
}
