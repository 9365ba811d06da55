//! Tests that FLUSHALL reaches every owner, whichever node learns of it first.

use dynamo::sim::script;

use super::scenarios::{NOTICED_MS, key_of};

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
        assert_eq!(cluster.ask(0, "FLUSHALL").await, "OK");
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
