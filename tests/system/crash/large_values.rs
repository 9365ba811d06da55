//! The memory that a large value takes, and its refusal under a limit.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::common::server::Launch;
use crate::common::wire::{Reply, Wire};

/// Too little to start a flush by itself.
const VALUE_BYTES: usize = 60 << 20;

fn ask(wire: &mut Wire, command: &str) -> String {
    format!("{:?}", wire.ask(command).unwrap())
}

/// Regression: both took five times the value.
#[test]
#[ignore = "second tier: slow or timed"]
fn a_large_set_and_its_replay_hold_three_copies() {
    let value = vec![7; VALUE_BYTES];
    let copies = |is_replayed: bool| {
        let directory = tempfile::tempdir().unwrap();
        let launch = Launch::fjall(directory.path(), "os").set("storage.dirty_bytes=1gb");
        let mut server = launch.start();
        let idle = server.resident();
        server.connect().call(&[b"SET", b"k", &value]).unwrap();
        if is_replayed {
            server.kill();
            server = launch.start();
        }
        let wire = &mut server.connect();
        assert!(ask(wire, "SAVE").contains("OK"));
        assert_eq!(
            wire.ask("STRLEN k").unwrap(),
            Reply::Integer(VALUE_BYTES as i64)
        );
        (server.peak_resident() - idle) as f64 / VALUE_BYTES as f64
    };
    for is_replayed in [false, true] {
        // A periodic flush that overlaps with the request holds a fourth copy.
        let mut attempts = (0..3)
            .map(|_| copies(is_replayed))
            .inspect(|it| eprintln!("{it:.2} copies"));
        assert!(attempts.any(|it| it < 3.7), "replayed: {is_replayed}");
    }
}

/// Regression: the node aborted.
#[test]
#[ignore = "second tier: slow or timed"]
fn a_value_that_cannot_fit_is_refused_with_the_reason() {
    let directory = tempfile::tempdir().unwrap();
    let server = Launch::fjall(directory.path(), "os").start();
    let (current, maximum) = (Some(2 << 30), Some(2 << 30));
    let pid = Pid::from_raw(server.pid() as i32).unwrap();
    prlimit(Some(pid), Resource::Data, Rlimit { current, maximum }).unwrap();
    let wire = &mut server.connect();
    for command in [
        "SETRANGE k 500000000 x",
        "SETBIT k 4000000000 1",
        "BITFIELD k SET u8 4000000000 1",
    ] {
        assert!(ask(wire, command).contains("OOM a value of"), "{command}");
    }
    let mut socket = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_mins(1)))
        .unwrap();
    socket
        .write_all(b"PING\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$500000000\r\n")
        .unwrap();
    let replies = std::io::read_to_string(socket).unwrap();
    assert!(replies.starts_with("+PONG\r\n-OOM a value of"), "{replies}");
    server.expect_output("OOM a value of");
    let fitting = wire.call(&[b"APPEND", b"k", &vec![7; 8 << 20]]);
    assert_eq!(fitting.unwrap(), Reply::Integer(8 << 20));
}
