//! A client's text cannot forge a line of INFO, of the metrics or of the log.

use std::process::Command;

use super::open_server;
use crate::common::server::{Launch, binary, free_port, page};
use crate::common::wire::Wire;

fn text(wire: &mut Wire, command: &str) -> String {
    String::from_utf8(wire.ask(command).unwrap().bytes().unwrap()).unwrap()
}

fn eval(wire: &mut Wire, script: &str) {
    wire.call(&[b"EVAL", script.as_bytes(), b"0"]).unwrap();
}

fn assert_plain(text: &str, longest: usize) {
    for line in text.lines() {
        assert!(line.len() <= longest, "{line:.200}");
        assert!(!line.contains(char::is_control), "{line:?}");
    }
}

#[test]
fn error_codes_are_short_and_plain_in_info_and_metrics() {
    let (directory, http) = (tempfile::tempdir().unwrap(), free_port());
    let server = Launch::memory(&directory.path().join("data"))
        .set("http.enabled=true")
        .set(&format!("http.port={http}"))
        .start();
    let mut wire = server.connect();
    // The list of capabilities grows with each release. It may be longer than other lines if the client leaves it alone.
    let before = text(&mut wire, "INFO everything");
    let capabilities = before.lines().find(|it| it.starts_with("capabilities:"));
    eval(&mut wire, r"error({err = 'C\nrole:slave\n x'})");
    eval(&mut wire, r"error({err = 'a:b,c=\27\255 x'})");
    eval(&mut wire, "error({err = ('x'):rep(3e6)})");
    for code in 0..200 {
        eval(&mut wire, &format!("error({{err = 'E{code}'}})"));
    }
    wire.ask("EVALSHA 0 0").unwrap();
    let info = text(&mut wire, "INFO everything");
    assert_plain(&info.replacen(capabilities.unwrap(), "", 1), 500);
    assert!(!info.contains("role:slave"));
    for line in [
        "errorstat_C:count=1",
        "errorstat_a_b_c___:count=1",
        "errorstat_OTHER:count=75",
        "errorstat_NOSCRIPT:count=1",
        "total_error_replies:204",
    ] {
        assert!(info.lines().any(|shown| shown == line), "{line}: {info}");
    }
    let (_, metrics) = page(http, "/metrics");
    assert_plain(&metrics, 500);
    assert!(metrics.contains("\"a_b_c___\"} 1"), "{metrics}");
}

#[test]
fn a_script_logs_one_bounded_line() {
    let (server, _directory) = open_server();
    let mut wire = server.connect();
    eval(&mut wire, r"redis.log(3, 'a\nERROR forged\27[2J', 'b')");
    eval(&mut wire, "redis.log(3, ('x'):rep(3e6))");
    let (_, log) = server.terminate();
    assert_plain(&log, 1_200);
    assert!(log.contains(r"script: a\nERROR forged\x1b[2J b"), "{log}");
    assert!(log.contains("xxx..."), "{log}");
}

#[test]
fn names_are_escaped_and_bounded_where_operators_see_them() {
    let directory = tempfile::tempdir().unwrap();
    let server = Launch::memory(&directory.path().join("da\nta"))
        .set("node.name=a\x1b[2J\nb")
        .set("node.zone=z\x07")
        .start();
    let mut wire = server.connect();
    wire.call(&[b"CLIENT", b"SETNAME", &vec![b'n'; 1 << 20]])
        .unwrap();
    wire.ask("CONFIG SET slowlog-log-slower-than 0").unwrap();
    wire.call(&[b"GET", b"\x1b[2J\n"]).unwrap();
    let admin = |verb: &[&str]| {
        let address = format!("127.0.0.1:{}", server.port);
        let mut command = Command::new(binary());
        let output = command.args(["admin", "--addr", &address]).args(verb);
        let output = output.output().unwrap();
        let shown = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_plain(&shown, 2_000);
        shown
    };
    assert!(admin(&["status"]).contains(r"a\x1b[2J\nb"));
    assert!(admin(&["slowlog", "get"]).contains(r"GET, \x1b[2J\n"));
    assert!(admin(&["client", "list"]).contains("nnn... age="));
    assert!(admin(&["no\x1bsuch"]).contains(r"no\x1bsuch"));
    for line in admin(&["info", "everything"]).lines() {
        assert!(line.is_empty() || line.contains(['#', ':']), "{line}");
    }
}
