//! Users in a cluster with a node of 0.1.0, which cannot enforce rules.

use super::cluster::{Cluster, NODES, wait_until};
use super::{FIRST_RELEASE, release_binary};
use crate::common::needs::require;
use crate::common::server::binary;
use crate::common::wire::{Reply, Wire};

/// Waits until a command's reply contains a text.
pub(crate) fn until(port: u16, command: &str, text: &str) {
    wait_until(|| {
        let reply = format!("{:?}", Wire::connect(port).unwrap().ask(command).unwrap());
        reply.contains(text).then_some(()).ok_or(reply)
    });
}

#[test]
#[ignore = "second tier: earlier releases"]
fn a_downgraded_node_admits_no_user_and_runs_no_script_for_one() {
    require!(Commit(FIRST_RELEASE));
    let mut cluster = Cluster::start(&binary(), &[]);
    until(cluster.port(0), "ACL SETUSER u on >pw ~*own +@all", "OK");
    until(cluster.port(2), "AUTH u pw", "OK");
    cluster.stop(2);
    cluster.restart(2, &release_binary(FIRST_RELEASE));
    cluster.wait_until_healthy();
    let mut probes = 0..;
    wait_until(|| {
        let command = format!("ACL SETUSER new{}", probes.next().unwrap());
        let reply = format!(
            "{:?}",
            Wire::connect(cluster.port(0)).unwrap().ask(&command)
        );
        reply.contains("upgrade n3").then_some(()).ok_or(reply)
    });
    until(cluster.port(2), "AUTH u pw", "WRONGPASS");
    let mut wire = Wire::connect(cluster.port(0)).unwrap();
    assert!(!wire.ask("AUTH u pw").unwrap().is_error());
    // Some of these keys have their seat at the old node.
    for tag in 0..10 * NODES {
        let eval = format!("EVAL return(redis.call('set',ARGV[1],1)) 1 {{{tag}}}own {{{tag}}}");
        wait_until(|| {
            let reply = format!("{:?}", wire.ask(&format!("{eval}other")).unwrap());
            assert!(reply.starts_with("Error"), "{reply}");
            reply.contains("ACL failure").then_some(()).ok_or(reply)
        });
        wait_until(|| {
            let reply = wire.ask(&format!("{eval}own")).unwrap();
            (!reply.is_error())
                .then_some(())
                .ok_or(format!("{reply:?}"))
        });
    }
    // An upgraded seat runs the script itself, so it finds undeclared keys with the same hash tag.
    let mut admin = Wire::connect(cluster.port(0)).unwrap();
    let has_upgraded_seat = |tag: &usize| {
        let Reply::Array(owners) = admin.ask(&format!("RING OWNERS {{{tag}}}")).unwrap() else {
            panic!("RING OWNERS is a list");
        };
        owners[0] != Reply::Bulk(Some(b"n3".to_vec()))
    };
    for tag in (0..usize::MAX).filter(has_upgraded_seat).take(40) {
        let eval =
            format!("EVAL return(redis.call('set',ARGV[1],1)) 1 {{{tag}}}own {{{tag}}}more-own");
        wait_until(|| {
            let reply = wire.ask(&eval).unwrap();
            (reply == Reply::ok())
                .then_some(())
                .ok_or(format!("{reply:?}"))
        });
    }
    // A revocation needs no capability, and the old node keeps it for its upgrade.
    until(cluster.port(0), "ACL SETUSER u -eval", "OK");
    cluster.stop(2);
    cluster.restart(2, &binary());
    until(cluster.port(2), "ACL DRYRUN u EVAL x 0", "Bulk");
}
