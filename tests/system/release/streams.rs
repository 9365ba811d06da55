//! Streams in a cluster with a node of 0.1.0, which cannot store them.

use super::cluster::{Cluster, NODES};
use super::users::until;
use super::{FIRST_RELEASE, release_binary};
use crate::common::needs::require;
use crate::common::server::binary;

#[test]
#[ignore = "second tier: earlier releases"]
fn no_stream_is_written_until_every_node_is_upgraded() {
    require!(Commit(FIRST_RELEASE));
    let mut cluster = Cluster::start(&release_binary(FIRST_RELEASE), &[]);
    for node in 0..NODES {
        // Some of these keys have their seat at an old node.
        for key in (0..10).filter(|_| node > 0) {
            until(cluster.port(0), &format!("XADD s{key} * f v"), "upgrade n");
            until(cluster.port(0), &format!("EXISTS s{key}"), "(0)");
            until(
                cluster.port(0),
                &format!("DELEX s{key}"),
                "redis-8-commands",
            );
        }
        cluster.stop(node);
        cluster.restart(node, &binary());
        cluster.wait_until_healthy();
    }
    until(cluster.port(0), "XGROUP CREATE s g $ MKSTREAM", "OK");
    until(cluster.port(2), "TYPE s", "stream");
    until(cluster.port(1), "DELEX s", "(1)");
}
