//! Writes that outrun the flushers of a cluster.

use dynamo::env::clock::simulated_ms;
use dynamo::sim::script;

/// Regression: a full write buffer stopped all writes until a flush had ended, which takes up to two seconds here.
#[test]
fn writes_slow_down_and_never_stop_for_a_flush() {
    script(3, |cluster| async move {
        for node in 0..3 {
            // A quarter of it is the write buffer.
            assert_eq!(cluster.ask(node, "CONFIG SET maxmemory 1mb").await, "OK");
        }
        let (value, mut longest_ms) = ("x".repeat(1_000), 0);
        for index in 0..700 {
            let began_ms = simulated_ms();
            assert_eq!(cluster.ask(0, &format!("SET k{index} {value}")).await, "OK");
            longest_ms = longest_ms.max(simulated_ms() - began_ms);
        }
        assert!((40..300).contains(&longest_ms), "{longest_ms} ms");
    });
}
