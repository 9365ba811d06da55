//! The cluster port through the dispatcher. `compat/suites/cluster_clients.py` has the real clients.

use std::sync::Arc;

use crate::commands::testing::Bench;
use crate::node::clients::slot_map::tests::three_nodes;

/// The first of three nodes. `b` is in one of its slots, and `a` too; `c` and `d` are not.
fn on_cluster_port() -> Bench {
    let mut bench = Bench::new();
    bench.node.view.store(Arc::new(three_nodes()));
    let handle = Arc::get_mut(&mut bench.session.handle).expect("it is not shared");
    handle.is_cluster_client = true;
    bench
}

#[test]
fn a_slot_of_another_primary_is_redirected() {
    let moved = "-MOVED 7365 10.0.0.1:7000";
    let aborted = "-EXECABORT Transaction discarded because of previous errors.";
    on_cluster_port().check(&[
        ("SET b 1", "+OK"),
        ("SET c 1", moved),
        ("MGET c {c}2", moved),
        ("MSET c 1 b 2", "+OK"),
        ("MULTI", "+OK"),
        ("GET c", moved),
        ("EXEC", aborted),
        ("READONLY", "+OK"),
        ("GET c", "1"),
        ("DEL c", moved),
        ("READWRITE", "+OK"),
        ("ASKING", "+OK"),
        ("GET c", moved),
    ]);
}

#[test]
fn the_keys_of_a_slot_are_counted_and_listed() {
    let mut bench = on_cluster_port();
    for number in 0..3_000 {
        bench.run(&format!("MSET {{b}}{number} 1 other:{number} 1"));
    }
    bench.check(&[
        ("SET a 1", "+OK"),
        ("CLUSTER KEYSLOT {b}1", ":3300"),
        ("CLUSTER COUNTKEYSINSLOT 3300", ":3000"),
        ("CLUSTER GETKEYSINSLOT 15495 5", "[a]"),
        ("CLUSTER GETKEYSINSLOT 3300 0", "[]"),
        ("CLUSTER COUNTKEYSINSLOT 16384", "-ERR Invalid slot"),
        (
            "CLUSTER GETKEYSINSLOT 1 -1",
            "-ERR Invalid slot or number of keys",
        ),
    ]);
    let listed = bench.run("CLUSTER GETKEYSINSLOT 3300 7");
    assert_eq!(listed.matches("{b}").count(), 7);
}

#[test]
fn the_ordinary_port_has_no_cluster_mode() {
    let mut bench = Bench::new();
    bench.node.view.store(Arc::new(three_nodes()));
    let disabled = "-ERR This instance has cluster support disabled";
    bench.check(&[
        ("SET c 1", "+OK"),
        ("CLUSTER SLOTS", disabled),
        ("CLUSTER FORGET x", disabled),
        ("ASKING", disabled),
    ]);
}
