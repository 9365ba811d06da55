//! The JSON commands stay unknown after an upgrade, until the operator turns them on.

use super::cluster::{Cluster, NODES};
use super::users::until;
use super::{FIFTH_RELEASE, admin, release_binary, run};
use crate::common::needs::require;
use crate::common::server::{Launch, binary};
use crate::common::wire::{Reply, Wire};

const TURN_ON: &str = "CONFIG SET cluster.documents yes";

fn ask(port: u16, command: &str) -> String {
    format!("{:?}", Wire::connect(port).unwrap().ask(command).unwrap())
}

/// Dapr sends JSON.GET without arguments.
fn assert_off(port: u16) {
    for command in ["JSON.GET", "JSON.SET k $ 1"] {
        let reply = ask(port, command);
        assert!(reply.contains("ERR unknown command"), "{reply}");
    }
    assert_eq!(
        ask(port, "COMMAND LIST FILTERBY PATTERN json*"),
        "Array([])"
    );
}

#[test]
#[ignore = "second tier: earlier releases"]
fn an_upgraded_cluster_has_no_json_until_the_setting_is_on() {
    require!(Commit(FIFTH_RELEASE));
    let mut cluster = Cluster::start(&release_binary(FIFTH_RELEASE), &[]);
    let backup = cluster.directory.path().join("backup");
    run(admin(&release_binary(FIFTH_RELEASE), cluster.port(0))
        .arg("backup")
        .arg(&backup));
    for node in 0..NODES {
        if node > 0 {
            until(cluster.port(0), TURN_ON, "capability 'documents'");
        }
        cluster.stop(node);
        cluster.restart(node, &binary());
        cluster.wait_until_healthy();
        (0..NODES).for_each(|node| assert_off(cluster.port(node)));
    }
    until(cluster.port(0), TURN_ON, "OK");
    until(cluster.port(1), "JSON.SET k $ [1]", "OK");
    until(cluster.port(2), "JSON.ARRLEN k", "(1)");

    let mut restore = admin(&binary(), cluster.port(0));
    let restored = restore.arg("restore").arg(&backup).output().unwrap();
    let warning = String::from_utf8_lossy(&restored.stderr);
    assert!(warning.contains("cluster.documents no"), "{warning}");

    // An older member hides the commands again, and reads a document as a string.
    cluster.stop(2);
    cluster.restart(2, &release_binary(FIFTH_RELEASE));
    cluster.wait_until_healthy();
    until(cluster.port(0), "JSON.GET", "unknown command");
    let stored = Wire::connect(cluster.port(2)).unwrap().ask("GET k");
    assert_eq!(stored.unwrap().bytes().unwrap().trim_ascii(), b"[1]");
}

#[test]
#[ignore = "second tier: earlier releases"]
fn an_upgraded_node_and_those_that_join_it_have_no_json() {
    require!(Commit(FIFTH_RELEASE));
    let directory = tempfile::tempdir().unwrap();
    let launch = |name: &str| Launch::fjall(&directory.path().join(name), "everysec");
    let mut first = launch("first").flag("--found");
    first.program = release_binary(FIFTH_RELEASE);
    first.start().terminate();
    first.program = binary();
    let server = first.start();
    assert_off(first.port);
    let seeds = format!("peer.seeds=127.0.0.1:{}", first.port + 10_000);
    let second = launch("second").set(&seeds);
    let _second = second.start();
    assert_off(second.port);

    assert_eq!(server.connect().ask(TURN_ON).unwrap(), Reply::ok());
    let third = launch("third").set(&seeds);
    let _third = third.start();
    assert!(ask(third.port, "JSON.GET").contains("wrong number of arguments"));
}
