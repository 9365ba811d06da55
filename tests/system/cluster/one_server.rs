//! Tests what applications assume of a single Redis server.

use super::nodes::Cluster;
use crate::common::wire::Reply;

/// The SHA-1 of `return 1`.
const SCRIPT: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

#[test]
fn a_script_of_any_member_runs_on_every_node() {
    let directory = tempfile::tempdir().unwrap();
    let settings = ["cluster.partitions=16", "cluster.request_timeout_ms=20000"];
    let mut cluster = Cluster::start_with(directory.path(), 3, &settings);
    let (one, list) = (Reply::Integer(1), Reply::Array(vec![Reply::Integer(1)]));
    let last_reply = |cluster: &Cluster, pipeline: &str| {
        let (mut wire, lines) = (cluster.wire(2), pipeline.replace('#', SCRIPT) + "\n");
        wire.send(lines.as_bytes()).unwrap();
        lines.lines().fold(Reply::ok(), |_, _| wire.read().unwrap())
    };
    let first = &mut cluster.wire(0);
    for (pipeline, expected) in [
        ("EVALSHA # 0", &one),
        ("SET a 1\nEVALSHA_RO # 1 a", &one),
        ("EVAL return(2) 2 a b\nEVALSHA # 2 a b", &one),
        ("MULTI\nEVALSHA # 1 b\nEXEC", &list),
        ("SCRIPT EXISTS #", &list),
    ] {
        assert_eq!(first.ask("SCRIPT FLUSH").unwrap(), Reply::ok());
        assert_ne!(last_reply(&cluster, pipeline), *expected, "{pipeline}");
        first.call(&[b"EVAL", b"return 1", b"0"]).unwrap();
        assert_eq!(last_reply(&cluster, pipeline), *expected, "{pipeline}");
    }
    cluster.kill(2);
    cluster.restart(2);
    cluster.until("the restarted node finds the script", |wire| {
        wire.ask(&format!("EVALSHA {SCRIPT} 0")).unwrap() == one
    });
}
