//! Tests that FLUSHALL reaches every owner, whichever node learns of it first.

use dynamo::sim::script;

use super::eviction::{each, existing};
use super::scenarios::{HANDOVER_MS, NOTICED_MS, key_of, write_alone};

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

/// The flush covers a member's writes as far as the others have heard from it, which includes all that had W = 2.
#[test]
#[ignore = "CI: a few seconds"]
fn a_flush_without_one_member_removes_exactly_the_earlier_writes() {
    for (is_killed, ahead_ms) in [(true, 5_000), (false, -5_000)] {
        script(3, move |cluster| async move {
            cluster.wait_ms(HANDOVER_MS).await;
            cluster.set_clock(0, ahead_ms);
            assert_eq!(each(&cluster, 0, 20, "SET old# 1").await, ["OK"; 20]);
            if is_killed {
                cluster.kill(0);
            } else {
                cluster.part(&[0]);
            }
            cluster.wait_ms(NOTICED_MS).await;
            assert_eq!(cluster.ask(1, "FLUSHALL").await, "OK");
            assert_eq!(each(&cluster, 2, 20, "SET new# 1").await, ["OK"; 20]);
            if is_killed {
                cluster.start(0);
            } else {
                write_alone(&cluster, 0, "SET new20 1").await;
                cluster.heal();
            }
            cluster.wait_ms(2 * NOTICED_MS).await;
            for node in 0..3 {
                assert_eq!(existing(&cluster, node, "old", 20).await, 0);
                assert_eq!(
                    existing(&cluster, node, "new", 21).await,
                    21 - usize::from(is_killed)
                );
            }
        });
    }
}
