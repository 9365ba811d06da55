//! A run frees its memory. A reference cycle once kept every node, and a search of seeds took many gigabytes.

use dynamo::testing::sim::script;
use tikv_jemalloc_ctl::thread::{allocatedp, deallocatedp};

/// The thread keeps the oracles' state of its last run, and a few caches. One leaked node takes over a megabyte.
const KEPT_BYTES_MAX: i64 = 20_000;

/// The bytes that this thread has allocated, less those that it has freed.
#[expect(
    unsafe_code,
    reason = "the library reads the thread's counters through pointers"
)]
fn held_bytes() -> i64 {
    let (allocated, freed) = (allocatedp::read().unwrap(), deallocatedp::read().unwrap());
    // SAFETY: the counters live until this thread ends, and no destructor calls this.
    unsafe { allocated.get().wrapping_sub(freed.get()).cast_signed() }
}

/// Kills a node while clients wait, and ends with requests in flight.
fn run() {
    script(3, |cluster| async move {
        let requests = [
            "SET a 1",
            "RENAME a b",
            "RPUSH list x",
            "LPOP list",
            "EVAL return(1) 0",
        ];
        let replies = cluster.ask_all(0, &requests).await;
        assert_eq!(replies, ["OK", "OK", "1", "x", "1"]);
        let restart = async {
            cluster.wait_ms(100).await;
            cluster.kill(1);
            cluster.start(1);
            cluster.wait_ms(1_000).await;
        };
        let blocked = |node| cluster.ask(node, "BLPOP list 0");
        tokio::select! {
            biased;
            () = restart => {}
            _ = async { tokio::join!(blocked(0), blocked(1)) } => panic!("the list is empty"),
        }
    });
}

#[test]
fn a_run_frees_its_memory() {
    // The first run fills the tables that are built once.
    run();
    let before = held_bytes();
    run();
    let kept = held_bytes() - before;
    assert!(kept < KEPT_BYTES_MAX, "a run has kept {kept} bytes");
}
