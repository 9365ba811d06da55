//! Field TTLs in a cluster with a node of 0.1.0, which would not expire them.

use super::cluster::{Cluster, NODES};
use super::users::until;
use super::{FIRST_RELEASE, release_binary};
use crate::common::needs::require;
use crate::common::server::binary;

#[test]
#[ignore = "second tier: earlier releases"]
fn no_field_gets_a_ttl_until_every_node_is_upgraded() {
    require!(Commit(FIRST_RELEASE));
    let mut cluster = Cluster::start(&release_binary(FIRST_RELEASE), &[]);
    for node in 0..NODES {
        // An old seat does not know the command, and a new one names the old nodes.
        for key in (0..10).filter(|_| node > 0) {
            until(
                cluster.port(0),
                &format!("HSETEX h{key} EX 900 FIELDS 1 f v"),
                "ERR ",
            );
            until(cluster.port(0), &format!("EXISTS h{key}"), "(0)");
        }
        cluster.stop(node);
        cluster.restart(node, &binary());
        cluster.wait_until_healthy();
    }
    until(
        cluster.port(0),
        "HSETEX h EXAT 4102444800 FIELDS 1 f v",
        "(1)",
    );
    until(cluster.port(2), "HEXPIRETIME h FIELDS 1 f", "4102444800");
}
