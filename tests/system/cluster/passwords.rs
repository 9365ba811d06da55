//! A password changes on all nodes, or the reply and the doctor say that it has not.

use std::process::Command;

use super::nodes::{Cluster, texts};
use super::operations::{admin, says};
use crate::common::server::{Launch, binary};
use crate::common::wire::{Reply, Wire};
use crate::common::writers::until;

fn accepts(cluster: &Cluster, n: usize, password: &str) -> bool {
    let (host, port) = cluster.address(n);
    let reply =
        Wire::connect_to(&host, port).and_then(|mut it| it.ask(&format!("AUTH {password}")));
    reply.is_ok_and(|it| it == Reply::ok())
}

/// Repeats a change until every node has confirmed it, which a busy machine can delay.
fn change(wire: &mut Wire, command: &str) {
    until(command, || wire.ask(command).unwrap() == Reply::ok());
}

/// CONFIG SET once changed only the node that the balancer had chosen.
#[test]
fn a_password_changes_on_every_node_or_the_reply_names_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), 3, &["cluster.partitions=1"]);
    let port = cluster.address(0).1;
    let mut wire = cluster.wire(1);
    change(&mut wire, "CONFIG SET requirepass leaked");
    change(&mut wire, "CONFIG SET requirepass fresh");
    for n in 0..3 {
        assert!(accepts(&cluster, n, "fresh") && !accepts(&cluster, n, "leaked"));
    }

    // The procedure without downtime leaves the setting of that node behind.
    change(&mut wire, "ACL SETUSER default >next");
    change(&mut wire, "ACL SETUSER default resetpass >next");
    let shown = texts(wire.ask("CONFIG GET requirepass").unwrap());
    assert_eq!(shown[1], "(overridden)");
    let found = says(port, &["doctor", "-a", "next"], 2);
    assert!(
        found.contains("\"password-overridden\",\"about\":\"n2\""),
        "{found}"
    );
    until("the advice is followed", || {
        let words = [
            "-a",
            "next",
            "--all",
            "config",
            "set",
            "requirepass",
            "next",
        ];
        admin(port, &words).status.success()
    });
    assert_eq!(
        texts(wire.ask("CONFIG GET requirepass").unwrap())[1],
        "next"
    );
    let found = admin(port, &["doctor", "-a", "next"]).stdout;
    let found = String::from_utf8(found).unwrap();
    assert!(
        found.contains("n3") && !found.contains("password-overridden"),
        "{found}"
    );

    cluster.pause(2);
    change(&mut wire, "ACL SETUSER default >added");
    for command in ["ACL SETUSER default <added", "CONFIG SET requirepass last"] {
        let reply = wire.ask(command).unwrap();
        assert!(
            matches!(&reply, Reply::Error(it) if it.contains("not yet everywhere") && it.contains("n3")),
            "{command}: {reply:?}"
        );
    }
    cluster.resume(2);
    until("the change arrives", || accepts(&cluster, 2, "last"));
    assert!(!accepts(&cluster, 2, "next"));
}

/// The chart gives one Secret to the node as a file, and to its jobs as a variable.
#[test]
fn admin_logs_in_with_a_secret_that_ends_with_a_line_break() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("password");
    std::fs::write(&file, "secret\r\n").unwrap();
    for (variable, value) in [
        ("DYNAMO_CLIENT_PASSWORD_FILE", file.to_str().unwrap()),
        ("DYNAMO_CLIENT_PASSWORD", "secret\r\n"),
    ] {
        let launch = Launch::memory(&directory.path().join(variable));
        let server = launch.environment(variable, value).start();
        for (password, is_valid) in [("secret\r\n", true), ("other\n", false)] {
            let mut admin = Command::new(binary());
            admin.args(["admin", "-p", &server.port.to_string(), "ping"]);
            let output = admin.env("REDISCLI_AUTH", password).output().unwrap();
            assert_eq!(output.status.success(), is_valid, "{variable}: {output:?}");
        }
    }
}
