//! Runs the `dynamo demo` sessions of the manual and of `examples/demo.md`, and checks their claims.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use crate::common::needs::require;
use crate::common::ports::free_ports;

/// Extracts the typed commands from the documented session that starts with `begins`.
fn story(begins: &str) -> String {
    let told = concat!(
        include_str!("../../docs/getting-started.md"),
        include_str!("../../docs/sites.md"),
        include_str!("../../examples/demo.md")
    );
    let from = told
        .find(&format!("$ {begins}\n"))
        .expect("the page has this session");
    let block = &told[from..];
    let block = &block[..block.find("```").unwrap()];
    let typed: Vec<&str> = block
        .lines()
        .filter_map(|line| line.strip_prefix("dynamo> "))
        .collect();
    assert!(typed.len() > 5, "{block}");
    typed.join("\n")
}

/// Runs a demo script, which must succeed, and returns its output.
fn demo(nodes: u16, script: &str) -> String {
    demo_with(&[], nodes, script)
}

fn demo_with(flags: &[&str], nodes: u16, script: &str) -> String {
    // Reserve one more port for an added node.
    let ports = free_ports(nodes + 1);
    let done = Command::new(env!("CARGO_BIN_EXE_dynamo"))
        .args(["demo", "--nodes", &nodes.to_string()])
        .args(["--port", &ports.to_string(), "--exec", script])
        .args(flags)
        .output()
        .unwrap();
    let said = String::from_utf8(done.stdout).unwrap();
    let complained = String::from_utf8_lossy(&done.stderr).into_owned();
    assert!(done.status.success(), "{said}\n{complained}");
    said
}

/// The output of one command.
fn after<'s>(said: &'s str, command: &str) -> &'s str {
    let from = said.find(&format!("dynamo> {command}\n")).expect(command) + 8 + command.len();
    let rest = &said[from..];
    rest.find("\ndynamo> ").map_or(rest, |to| &rest[..to])
}

#[test]
#[ignore = "second tier: slow or timed"]
fn two_sites_count_on_while_they_are_apart() {
    let said = demo_with(&["--sites"], 4, &story("dynamo demo --sites"));
    assert!(said.contains("site east: 1,2\nsite west: 3,4"), "{said}");
    for (command, reply) in [
        ("\\on 1 INCRBY site:visits 2", "(integer) 2"),
        ("\\on 3 INCRBY site:visits 3", "(integer) 3"),
        ("\\lag", "age_ms"),
        ("\\on 4 GET site:visits", "\"5\""),
    ] {
        assert!(after(&said, command).contains(reply), "{command}: {said}");
    }
}

#[test]
#[ignore = "second tier: slow or timed"]
fn the_demo_makes_its_own_certificates() {
    let script = "SET k v; \\on 3 GET k; \\workload on; \\sleep 300; \\workload off; \\doctor; CONFIG GET peer.tls";
    let said = demo_with(&["--tls"], 3, script);
    assert!(said.starts_with("3 nodes on rediss://"), "{said}");
    assert!(said.contains("redis-cli --tls --cacert /"), "{said}");
    assert!(after(&said, "\\on 3 GET k").contains("\"v\""), "{said}");
    assert!(
        after(&said, "CONFIG GET peer.tls").contains("yes"),
        "{said}"
    );
}

#[test]
#[ignore = "second tier: slow or timed"]
fn both_sides_of_a_partition_write_and_hints_bring_a_killed_node_up_to_date() {
    let said = demo(5, &story("dynamo demo --nodes 5"));
    let versions = after(&said, "\\on all GETVERSIONS cart");
    assert_eq!(versions.matches("\"milk\"").count(), 5, "{said}");
    assert_eq!(versions.matches("\"bread\"").count(), 5, "{said}");
    let put = said.find("\"milk,bread\"").expect("it is typed");
    let resolved = after(&said[put..], "\\on all GETVERSIONS cart");
    assert_eq!(resolved.matches("\"milk,bread\"").count(), 5, "{said}");
    assert!(
        !resolved.contains("\"milk\"") && !resolved.contains("\"bread\""),
        "{said}"
    );
    assert_eq!(
        said.matches("nothing acknowledged is lost").count(),
        5,
        "{said}"
    );
    assert!(kept(after(&said, "\\status"), "hints") > 0, "{said}");
}

#[test]
#[ignore = "second tier: a long fault test"]
fn a_node_is_added_while_another_dies_and_a_third_loses_its_disk() {
    let said = demo(3, &story("dynamo demo --nodes 3"));
    let plan = after(&said, "RING PLAN");
    assert!(
        plan.contains("node4 joins") && plan.contains("transfers"),
        "{said}"
    );
    let watched = after(&said, "\\watch 500");
    assert!(watched.contains("change: to layout"), "{said}");
    let sick = after(&said, "\\doctor");
    assert!(sick.contains("node-silent (node2"), "{said}");
    assert!(after(&said, "\\watch").ends_with("change: none"), "{said}");
    let last = said.rsplit("dynamo> \\doctor\n").next().unwrap();
    assert!(last.contains(": no problems found."), "{said}");
    assert!(
        after(&said, "\\status").contains("members                  4"),
        "{said}"
    );
    assert_eq!(
        said.matches("nothing acknowledged is lost").count(),
        4,
        "{said}"
    );
}

#[test]
#[ignore = "second tier: slow or timed"]
fn three_nodes_have_no_fallback_and_keep_missed_lists() {
    let said = demo(3, &story("dynamo demo"));
    let status = after(&said, "\\status");
    assert!(!said.contains("capabilities"), "{said}");
    assert_eq!(kept(status, "hints"), 0, "{said}");
    assert!(kept(status, "missed_keys") > 0, "{said}");
    let local = after(&said, "\\on 2 GETVERSIONS cart LOCAL");
    assert!(local.contains("\"eggs\""), "{said}");
    assert_eq!(
        said.matches("nothing acknowledged is lost").count(),
        3,
        "{said}"
    );
}

#[test]
#[ignore = "second tier: slow or timed"]
fn a_cluster_grows_and_shrinks_while_it_works() {
    let said = demo(4, &story("dynamo demo --nodes 4"));
    let plan = after(&said, "RING PLAN");
    assert!(plan.contains("node2 leaves"), "{said}");
    let settled = after(&said, "\\leave 2");
    assert!(settled.contains("node 2 left"), "{said}");
    assert!(settled.contains("node 5 reaches 4 of 4 members"), "{said}");
    assert_eq!(
        said.matches("nothing acknowledged is lost").count(),
        4,
        "{said}"
    );
}

/// A field of a status.
fn kept(status: &str, field: &str) -> u64 {
    let value = |line: &str| line.strip_prefix(field)?.trim().parse().ok();
    status
        .lines()
        .find_map(value)
        .unwrap_or_else(|| panic!("{field}: {status}"))
}

#[test]
#[ignore = "second tier: slow or timed"]
fn every_other_verb_does_what_it_says() {
    let script = "\
\\help
SET k v
\\pause 3
\\on 1 SET k w
\\start 3
\\cut 1>2
\\on 2 SET k x
\\heal
\\ring k
\\workload on
\\wipe 2
\\sleep 300
\\workload off
\\on all GET k
\\quit
SET never typed";
    let said = demo(3, script);
    assert!(
        after(&said, "\\ring k").matches("siblings").count() >= 3,
        "{said}"
    );
    assert_eq!(
        after(&said, "\\on all GET k").matches("\"x\"").count(),
        3,
        "{said}"
    );
    assert!(
        after(&said, "\\workload off").contains("nothing acknowledged is lost"),
        "{said}"
    );
    assert!(!said.contains("never"), "{said}");
}

#[test]
#[ignore = "second tier: slow or timed"]
fn the_workload_fails_over_and_piped_input_can_say_help_and_exit() {
    let mut child = Command::new(env!("CARGO_BIN_EXE_dynamo"))
        .args(["demo", "--memory", "-p", &free_ports(3).to_string()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = child.stdin.take().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut until = |start: &str| {
        let mut lines = lines.by_ref().map(Result::unwrap);
        lines.find(|line| line.starts_with(start)).expect(start)
    };
    writeln!(input, "HELP\n\\kill 2\n\\workload on").unwrap();
    until("\\partition");
    let has_failed_over = (0..300).any(|_| {
        writeln!(input, "\\sleep 100; \\status").unwrap();
        let report = until("workload:");
        report.contains("ok ") && report.contains("failed over")
    });
    assert!(has_failed_over);
    writeln!(input, "exit\n\\kill 7").unwrap();
    assert!(child.wait().unwrap().success());
}

/// Types at the demo on a pseudo-terminal, and ends it with each of Ctrl-D, Ctrl-C and SIGTERM.
const ON_A_TERMINAL: &str = r#"
import os, pty, signal, socket, subprocess, sys, termios
signal.alarm(240)
for ending, code in [(b"\x04", 0), (b"\x03", 130), (None, 130)]:
    keyboard, terminal = pty.openpty()
    before = termios.tcgetattr(terminal)
    demo = subprocess.Popen(sys.argv[1:], stdin=terminal, stdout=terminal, env={**os.environ, "TERM": "xterm"})
    def prompt_after(text):
        seen = b""
        while b"dynamo> " not in seen.partition(text)[2]:
            seen += os.read(keyboard, 4096)
    prompt_after(b"nodes on")
    os.write(keyboard, b"NCR a\x01I\r")  # Ctrl-A goes to the start of the line.
    prompt_after(b"(integer) 1")
    os.write(keyboard, b"\x1b[A\r")  # The up arrow.
    prompt_after(b"(integer) 2")
    assert termios.tcgetattr(terminal) != before
    os.write(keyboard, ending) if ending else demo.terminate()
    assert demo.wait() == code, ending
    assert termios.tcgetattr(terminal) == before, ending
    assert not ending or socket.socket().connect_ex(("127.0.0.1", int(sys.argv[-1]))) != 0, ending
"#;

#[test]
#[ignore = "second tier: Python"]
fn the_prompt_edits_recalls_and_restores_the_terminal() {
    require!(Program("python3"));
    let done = Command::new("python3")
        .args(["-c", ON_A_TERMINAL, env!("CARGO_BIN_EXE_dynamo")])
        .args(["demo", "--nodes", "1", "--memory"])
        .args(["--port", &free_ports(1).to_string()])
        .status();
    assert!(done.unwrap().success());
}

#[test]
#[ignore = "second tier: slow or timed"]
fn a_command_that_fails_fails_the_script() {
    let done = Command::new(env!("CARGO_BIN_EXE_dynamo"))
        .args([
            "demo",
            "--nodes",
            "1",
            "--memory",
            "--exec",
            "\\kill 7; \\quit",
        ])
        .args(["--port", &free_ports(1).to_string()])
        .output()
        .unwrap();
    assert_eq!(done.status.code(), Some(1));
    let said = String::from_utf8(done.stdout).unwrap();
    assert!(
        said.contains("(failed) nodes are numbered 1 to 1"),
        "{said}"
    );
}
