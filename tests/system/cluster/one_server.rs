//! Tests what applications assume of a single Redis server.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};

use super::nodes::{Cluster, field, texts};
use super::operations::admin;
use crate::common::server::{Launch, free_port};
use crate::common::wire::{Reply, Wire, encode};
use crate::common::writers::until;

/// The SHA-1 of `return 1`.
const SCRIPT: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

#[test]
#[ignore = "second tier: slow or timed"]
fn a_script_of_any_member_runs_on_every_node() {
    let directory = tempfile::tempdir().unwrap();
    let settings = ["cluster.partitions=64", "cluster.request_timeout_ms=20000"];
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
#[ignore = "second tier: slow or timed"]
fn sentinel_without_a_password_shows_only_addresses() {
    const QUERY: &str = "SENTINEL get-master-addr-by-name mymaster";
    let directory = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_with(directory.path(), 2, &["cluster.partitions=64"]);
    let (mut operator, mut publisher) = (cluster.wire(0), cluster.wire(1));
    publisher.ask("PING").unwrap();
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
    assert!(!publisher.ask("PUBLISH news private").unwrap().is_error());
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

/// `StackExchange.Redis` needs the mode `sentinel` from every sentinel in its list, and from no master.
#[test]
fn the_sentinel_port_reports_a_sentinel_and_lists_only_such_ports() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), 3, &["cluster.partitions=1"]);
    let ports = [free_port(), free_port()];
    for (n, port) in ports.into_iter().enumerate() {
        cluster.set_one(n, &format!("client.sentinel_port={port}"));
        cluster.stop(n);
        cluster.restart(n);
    }
    let info = |port: u16| {
        let reply = Wire::connect(port).unwrap().ask("INFO server").unwrap();
        String::from_utf8(reply.bytes().unwrap()).unwrap()
    };
    let listed = |wire: &mut Wire| -> Vec<u16> {
        let Reply::Array(all) = wire.ask("SENTINEL sentinels mymaster").unwrap() else {
            panic!("not a list");
        };
        let port = |one: &Reply| field(one, "port").unwrap().clone().bytes().unwrap();
        let all = all.iter().map(|it| String::from_utf8(port(it)).unwrap());
        all.map(|it| it.parse().unwrap()).collect()
    };
    cluster.until_whole();
    let sentinel = &mut Wire::connect(ports[0]).unwrap();
    until("the other port is known", || listed(sentinel) == [ports[1]]);
    assert!(info(ports[1]).contains("redis_mode:sentinel\r\n"));
    let bulk = |text: &str| Reply::Bulk(Some(text.into()));
    let role = vec![bulk("sentinel"), Reply::Array(vec![bulk("mymaster")])];
    assert_eq!(sentinel.ask("ROLE").unwrap(), Reply::Array(role));
    let hello = sentinel.ask("HELLO 2").unwrap();
    assert_eq!(field(&hello, "mode"), Some(&bulk("sentinel")));
    let master = texts(
        sentinel
            .ask("SENTINEL get-master-addr-by-name mymaster")
            .unwrap(),
    );
    let master = info(master[1].parse().unwrap());
    assert!(master.contains("redis_mode:standalone") && master.contains("redis_version:7.4."));
    let mut ordinary = listed(&mut cluster.wire(0));
    ordinary.retain(|port| [1, 2].iter().any(|n| cluster.address(*n).1 == *port));
    assert_eq!(ordinary.len(), 2);
}

/// Serves the keys `events` and `plain`. As in Kvrocks, DUMP fails for the stream. Without a payload, it always fails.
fn serve_source(mut socket: &TcpStream, payload: Option<&[u8]>) {
    let mut lines = BufReader::new(socket).lines().map_while(Result::ok);
    while let Some(header) = lines.next() {
        let count: usize = header[1..].parse().unwrap();
        let words: Vec<String> = (0..count).map(|_| lines.nth(1).unwrap()).collect();
        let reply = match (&*words[0], &*words[count - 1], payload) {
            ("INFO", ..) => b"$0\r\n\r\n".to_vec(),
            ("SCAN", ..) => [&b"*2\r\n$1\r\n0\r\n"[..], &encode(&[b"events", b"plain"])].concat(),
            ("PTTL", ..) => b":-1\r\n".to_vec(),
            ("DUMP", _, None) => b"-ERR this command is disabled\r\n".to_vec(),
            ("DUMP", "events", _) => b"-ERR unsupported object type\r\n".to_vec(),
            ("DUMP", "plain", Some(payload)) => encode(&[payload]).split_off("*1\r\n".len()),
            ("DUMP", ..) => b"$-1\r\n".to_vec(),
            _ => b"-ERR unknown command\r\n".to_vec(),
        };
        socket.write_all(&reply).unwrap();
    }
}

#[test]
fn an_import_skips_a_key_that_the_source_cannot_dump() {
    let directory = tempfile::tempdir().unwrap();
    let server = Launch::memory(directory.path()).start();
    let wire = &mut server.connect();
    wire.ask("SET model v").unwrap();
    for (payload, code) in [(None, 1), (wire.ask("DUMP model").unwrap().bytes(), 2)] {
        let source = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("redis://{}", source.local_addr().unwrap());
        std::thread::spawn(move || {
            for socket in source.incoming() {
                let payload = payload.clone();
                std::thread::spawn(move || serve_source(&socket.unwrap(), payload.as_deref()));
            }
        });
        let output = admin(server.port, &["import", "--scan", &url]);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let notes = String::from_utf8(output.stderr).unwrap();
        assert_eq!(
            notes.contains("skipped the key \"events\""),
            code == 2,
            "{notes}"
        );
    }
    assert_eq!(wire.ask("GET plain").unwrap().bytes().unwrap(), b"v");
}

#[test]
fn an_interrupted_import_remembers_the_failures_of_its_last_batch() {
    let directory = tempfile::tempdir().unwrap();
    let server = Launch::memory(directory.path()).start();
    // INCR fails inside the batch that FUNCTION FLUSH commits. The malformed SWAPDB then stops the import.
    let commands = [
        encode(&[b"SET", b"k", b"text"]),
        encode(&[b"INCR", b"k"]),
        encode(&[b"FUNCTION", b"FLUSH"]),
        encode(&[b"SWAPDB", b"x", b"y"]),
    ];
    let file = directory.path().join("source.aof");
    std::fs::write(&file, commands.concat()).unwrap();
    let stopped = admin(server.port, &["import", file.to_str().unwrap()]);
    assert_eq!(stopped.status.code(), Some(1), "{stopped:?}");
    let finished = admin(server.port, &["import", "--finish"]);
    assert_eq!(finished.status.code(), Some(2), "{finished:?}");
}
