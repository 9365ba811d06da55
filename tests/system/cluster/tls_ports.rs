//! TLS on the client and HTTP ports of one node. `compat/run_tls.py` covers the real client libraries.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use rustix::process::Signal;
use rustls::{ClientConnection, StreamOwned};

use super::certificates::{Authority, Issued, admin};
use crate::common::server::{Server, free_port, page};
use crate::common::wire::{Reply, Wire, encode};
use crate::common::writers::until;

/// Starts a node, and returns it with its TLS port.
fn start(issued: &Issued, settings: &[&str]) -> (Server, u16) {
    let port = free_port();
    let launch = issued.launch().set(&format!("tls-port={port}"));
    let launch = settings.iter().fold(launch, |launch, one| launch.set(one));
    (launch.start(), port)
}

fn answers(wire: &mut Wire) -> bool {
    matches!(wire.ask("PING"), Ok(Reply::Simple(_)))
}

fn https(port: u16, ca: &Authority, path: &str) -> String {
    let tls = ClientConnection::new(ca.client(None), "127.0.0.1".try_into().unwrap()).unwrap();
    let socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_mins(1)))
        .unwrap();
    let mut stream = StreamOwned::new(tls, socket);
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"
    )
    .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
#[ignore = "second tier: slow or timed"]
fn a_connection_survives_full_sockets_and_moves_between_workers() {
    let directory = tempfile::tempdir().unwrap();
    let ca = Authority::new(directory.path(), "ca");
    let (server, port) = start(&ca.issue("node", 365), &[]);
    let connect = || Wire::connect_tls(port, &ca.client(None)).unwrap();
    let (mut wire, mut subscriber, mut blocked) = (connect(), connect(), connect());
    subscriber.ask("SUBSCRIBE news").unwrap();

    // A large request and a long script each move the connection, with the next requests already decrypted.
    let large: Vec<u8> = (0..6_000_000_u32).map(|n| (n % 251) as u8).collect();
    let script = b"local n = 0 for i = 1, 3e6 do n = n + 1 end return n";
    let requests = [
        encode(&[b"SET", b"large", &large]),
        encode(&[b"EVAL", script, b"0"]),
        encode(&[b"GET", b"large"]),
        encode(&[b"PUBLISH", b"news", &large]),
    ];
    // Nothing is read until all is sent, so the node reads ahead while its replies wait.
    wire.send(&requests.concat().repeat(2)).unwrap();
    for _ in 0..2 {
        assert_eq!(wire.read().unwrap(), Reply::ok());
        assert_eq!(wire.read().unwrap(), Reply::Integer(3_000_000));
        assert!(wire.read().unwrap().bytes().unwrap() == large);
        assert_eq!(wire.read().unwrap(), Reply::Integer(1));
        let Reply::Array(mut message) = subscriber.read().unwrap() else {
            panic!("not a message");
        };
        assert!(message.pop().unwrap().bytes().unwrap() == large);
    }

    // A blocked client that disconnects is noticed, and a closed one gets close_notify.
    blocked.send(&encode(&[b"BLPOP", b"queue", b"0"])).unwrap();
    let has = |line: &str| {
        let info = server
            .connect()
            .ask("INFO clients")
            .unwrap()
            .bytes()
            .unwrap();
        String::from_utf8(info).unwrap().contains(line)
    };
    until("the client blocks", || has("blocked_clients:1"));
    drop(blocked);
    until("the client is gone", || has("blocked_clients:0"));
    assert_eq!(wire.ask("QUIT").unwrap(), Reply::ok());
    assert_eq!(wire.until_closed().unwrap(), b"");
}

#[test]
fn certificates_reload_without_dropping_connections() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second, third] = ["a", "b", "c"].map(|name| Authority::new(directory.path(), name));
    let (server, port) = start(
        &first.issue("node", 10),
        &["http.enabled=true", "http.tls=true"],
    );
    let http = server.port + 2_000;
    let connect = |ca: &Authority| Wire::connect_tls(port, &ca.client(None)).unwrap();
    let mut open = connect(&first);
    assert!(answers(&mut open));
    let (code, doctor) = first.admin(port, &["doctor"]);
    assert!(
        code == 2 && doctor.contains("certificate-expiring"),
        "{doctor}"
    );
    assert!(https(http, &first, "/metrics").contains("\ndynamo_tls_certificate_expiring 1\n"));

    let renewed = second.issue("node", 31);
    server.signal(Signal::HUP);
    server.expect_output("reloaded the certificate");
    assert!(answers(&mut connect(&second)) && !answers(&mut connect(&first)));
    assert!(https(http, &second, "/metrics").contains("\ndynamo_tls_certificate_expiring 0\n"));
    let (_, doctor) = second.admin(port, &["doctor"]);
    assert!(
        doctor.contains("one-member") && !doctor.contains("certificate"),
        "{doctor}"
    );

    // A half-finished renewal changes nothing.
    let next = third.issue("next", 365);
    std::fs::copy(&next.cert, &renewed.cert).unwrap();
    server.signal(Signal::HUP);
    server.expect_output("keeping the previous certificates");
    let set_cert = format!("CONFIG SET tls-cert-file {}", next.cert.display());
    let refused = open.ask(&set_cert).unwrap();
    assert!(
        matches!(&refused, Reply::Error(text) if text.contains("does not match")),
        "{refused:?}"
    );
    assert!(answers(&mut connect(&second)));

    let set_both = format!("{set_cert} tls-key-file {}", next.key.display());
    assert_eq!(open.ask(&set_both).unwrap(), Reply::ok());
    assert!(answers(&mut connect(&third)) && answers(&mut open));
    let (status, body) = page(http, "/healthz");
    assert!(status == 400 && body.contains("use https"), "{body}");
}

#[test]
fn each_failed_handshake_is_logged_once_with_its_cause() {
    let directory = tempfile::tempdir().unwrap();
    let [ca, other] = ["ca", "other"].map(|name| Authority::new(directory.path(), name));
    let node = ca.issue("node", 365);
    let (server, port) = start(&node, &["tls-auth-clients=yes"]);
    let (expired, foreign) = (ca.issue("expired", -1), other.issue("foreign", 365));
    let is_served = |identity| answers(&mut Wire::connect_tls(port, &ca.client(identity)).unwrap());
    for _ in 0..3 {
        let reply = Wire::connect(port).unwrap().ask("PING").unwrap();
        assert!(matches!(&reply, Reply::Error(text) if text.contains("plain text on a TLS port")));
        assert!(!is_served(None) && !is_served(Some(&expired)) && !is_served(Some(&foreign)));
    }
    assert!(is_served(Some(&node)));

    let (cert, key) = (node.cert.to_str().unwrap(), node.key.to_str().unwrap());
    let ping = ["--cert", cert, "--key", key, "ping"];
    let plain = format!("127.0.0.1:{port}");
    let with = |flags: &[&'static str]| [flags, &ping].concat();
    for ((code, printed), wanted) in [
        (ca.admin(port, &ping), "PONG"),
        (other.admin(port, &with(&["--insecure"])), "PONG"),
        (ca.admin(port, &["ping"]), "requires a client certificate"),
        (other.admin(port, &ping), "not signed by a trusted CA"),
        (
            admin(&["--addr", &plain, "ping"]),
            "plain text on a TLS port",
        ),
        (
            ca.admin(port, &with(&["--sni", "db.test"])),
            "not valid for the name db.test",
        ),
    ] {
        assert!(printed.contains(wanted), "{wanted}: {printed}");
        assert_eq!(code, i32::from(wanted != "PONG"), "{printed}");
    }
    for cause in [
        "check its names",
        "it does not trust the CA",
        "plain text on a TLS port",
        "the client sent no certificate",
        "the certificate expired on",
        "not signed by a trusted CA",
    ] {
        server.expect_output(cause);
        let log = server.output();
        assert_eq!(log.matches(cause).count(), 1, "{cause}: {log}");
    }

    let optional = server.connect().ask("CONFIG SET tls-auth-clients optional");
    assert_eq!(optional.unwrap(), Reply::ok());
    assert!(is_served(None) && is_served(Some(&node)) && !is_served(Some(&foreign)));
}

#[test]
#[ignore = "second tier: slow or timed"]
fn stalled_handshakes_are_bounded_and_keep_no_client_out() {
    const LIMIT: usize = 256;
    let directory = tempfile::tempdir().unwrap();
    let ca = Authority::new(directory.path(), "ca");
    let (server, port) = start(&ca.issue("node", 365), &[]);
    let stall = |_| {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
        socket.write_all(&[0x16, 3, 1]).unwrap();
        socket
    };
    let stalled: Vec<TcpStream> = (0..LIMIT + 50).map(stall).collect();
    assert!(answers(&mut server.connect()));
    assert!(answers(
        &mut Wire::connect_tls(port, &ca.client(None)).unwrap()
    ));
    let is_open = |socket: &&TcpStream| {
        socket.set_nonblocking(true).unwrap();
        matches!(socket.peek(&mut [0]), Err(error) if error.kind() == ErrorKind::WouldBlock)
    };
    assert!(stalled.iter().filter(is_open).count() <= LIMIT);
    until("the rest time out", || {
        !stalled.iter().any(|it| is_open(&it))
    });
    server.expect_output("TLS handshake failed: it timed out");
}

#[test]
fn a_node_with_an_expired_certificate_does_not_start() {
    let directory = tempfile::tempdir().unwrap();
    let expired = Authority::new(directory.path(), "ca").issue("node", -1);
    let launch = expired.launch().set(&format!("tls-port={}", free_port()));
    let (status, output) = launch.start_refused();
    assert_eq!(
        (status.code(), output.lines().count()),
        (Some(1), 1),
        "{output}"
    );
    assert!(
        output.contains("node.crt: the certificate expired on"),
        "{output}"
    );
}
