//! Tests what applications assume of a single Redis server.

use super::nodes::{Cluster, texts};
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

#[test]
fn sentinel_without_a_password_shows_only_addresses() {
    const QUERY: &str = "SENTINEL get-master-addr-by-name mymaster";
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with(directory.path(), 2, &["cluster.partitions=16"]);
    let mut operator = cluster.wire(0);
    let mut operate = |command: &str| {
        let reply = operator.ask(command).unwrap();
        assert!(!reply.is_error(), "{command}: {reply:?}");
    };
    operate("CONFIG SET requirepass garden-gate notify-keyspace-events KEA");
    let client = &mut cluster.wire(0);
    let refused = Reply::Error("NOAUTH Authentication required.".to_owned());
    assert_eq!(client.ask(QUERY).unwrap(), refused);
    operate("CONFIG SET client.sentinel_without_password yes");
    for command in ["HELLO 2", "CLIENT SETNAME app", "PING", "SENTINEL masters"] {
        assert!(!client.ask(command).unwrap().is_error(), "{command}");
    }
    for command in [
        "GET k",
        "INFO",
        "CLIENT LIST",
        "MULTI",
        "PUBLISH c m",
        "SSUBSCRIBE c",
    ] {
        assert_eq!(client.ask(command).unwrap(), refused, "{command}");
    }
    let port = texts(client.ask(QUERY).unwrap()).remove(1);
    client.ask("SUBSCRIBE news").unwrap();
    client.ask("PSUBSCRIBE *").unwrap();
    operate("PUBLISH news private");
    cluster.wire(1).ask("PUBLISH news private").unwrap();
    operate("ACL SETUSER other on >pw");
    operate("SET private 1");
    let is_first = port == cluster.address(0).1.to_string();
    operate(if is_first {
        "RING DRAIN n1"
    } else {
        "RING DRAIN n2"
    });
    loop {
        let message = texts(client.read().unwrap());
        assert!(!message.concat().contains("private"), "{message:?}");
        if message[2] == "+switch-master" {
            break;
        }
    }
}
