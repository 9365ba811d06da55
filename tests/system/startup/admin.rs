//! The command line of `dynamo admin`.

use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use super::{directory, dynamo};
use crate::common::relay;
use crate::common::server::{Launch, binary};
use crate::crash::faults::compile_shim;

/// Runs a line in a directory. Returns the exit code, standard output and standard error.
fn run(directory: &Path, line: &str) -> (i32, String, String) {
    let mut command = Command::new(binary());
    command.args(line.split(' ')).current_dir(directory);
    let done = command.env_remove("REDISCLI_AUTH").output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (
        done.status.code().unwrap(),
        text(done.stdout),
        text(done.stderr),
    )
}

#[test]
fn options_go_anywhere_and_redis_commands_keep_their_words() {
    let data = directory();
    let launch = Launch::memory(data.path()).set("node.name=n1");
    let server = launch.set("client.password=pw").start();
    for (line, wanted) in [
        ("admin -h 127.0.0.1 -p PORT -a pw PING", "PONG"),
        ("admin Owners k -h localhost -p PORT -a pw", "n1"),
        ("admin -p PORT owners -k --json --pass=pw", "[\"n1\"]"),
        ("admin --addr 127.0.0.1 -p PORT -a pw owners --json", "n1"),
        ("admin -p PORT -a pw repair key --json", "0"),
        ("-p PORT admin hints -a pw", "none"),
        ("admin -p PORT -a pw rpush l -1 --json -h -- -p", "5"),
        (
            "admin -p PORT -a pw lrange l 0 -1",
            "-1\n--json\n-h\n--\n-p",
        ),
        ("admin -u redis://:pw@127.0.0.1:PORT/1 llen l", "0"),
    ] {
        let line = line.replace("PORT", &server.port.to_string());
        let (code, output, errors) = run(data.path(), &line);
        assert_eq!((code, output.trim_end()), (0, wanted), "{line}: {errors}");
    }
}

#[test]
fn a_tool_whose_clock_is_ahead_keeps_live_keys() {
    let (data, files) = (directory(), directory());
    let server = Launch::memory(data.path()).start();
    let shim = compile_shim(files.path(), "clock_ahead");
    let admin = |words: &str| {
        let mut command = Command::new(binary());
        command
            .args(["admin", "-p", &server.port.to_string()])
            .args(words.split(' ').map(|it| it.replace('_', " ")));
        let done = command
            .current_dir(&files)
            .env("LD_PRELOAD", &shim)
            .output()
            .unwrap();
        (
            done.status.success(),
            String::from_utf8([done.stdout, done.stderr].concat()).unwrap(),
        )
    };
    for words in [
        "SET session v EX 1800",
        "backup series --keep 2",
        "export saved.rdb",
        "ACL SETUSER u on >pw ~* +@all -time",
    ] {
        assert!(admin(words).0, "{words}");
    }
    assert!(!admin("restore series --at 1h_ago").0);
    for words in [
        "restore series --at newest --replace",
        "restore series --at newest --if-missing --user u -a pw",
        "restore series --at newest --exact",
        "import saved.rdb",
    ] {
        assert_eq!(admin("DEL session").1, "1\n");
        let (is_done, printed) = admin(words);
        assert!(
            is_done && printed.contains("s ahead of the cluster's"),
            "{words}: {printed}"
        );
        assert_eq!(admin("GET session").1, "v\n", "{words}");
    }
}

/// Starts a proxy that answers each RING BACKUP FLOORS with a timeout, and returns its port.
fn proxy_without_floors(port: u16) -> u16 {
    relay::start(port, |request, client, node| {
        if request.ends_with(b"FLOORS\r\n") {
            client.write_all(b"-ERR n2 did not answer\r\n")
        } else {
            node.write_all(request)
        }
    })
}

#[test]
fn a_backup_that_cannot_read_its_floors_starts_again_and_then_fails() {
    let (data, files) = (directory(), directory());
    let server = Launch::memory(data.path()).start();
    let line = format!("admin -p {} backup b", proxy_without_floors(server.port));
    let (code, _, errors) = run(files.path(), &line);
    assert_eq!(code, 1, "{errors}");
    assert_eq!(errors.matches("n2 did not answer").count(), 2, "{errors}");
    assert!(!files.path().join("b/backup.dyn").exists());
}

#[test]
fn status_lists_the_capabilities_only_for_programs() {
    let data = directory();
    let server = Launch::memory(data.path()).start();
    let lists = |option: &str| {
        let (_, status, _) = run(
            data.path(),
            &format!("admin -p {} status{option}", server.port),
        );
        assert!(status.contains("members"), "{status}");
        status.contains("capabilities")
    };
    assert_eq!([lists(""), lists(" --json")], [false, true]);
}

#[test]
fn help_and_usage_errors_write_no_backup() {
    let (data, empty) = (directory(), directory());
    let server = Launch::memory(data.path()).start();
    let admin = |words: &str| run(empty.path(), &format!("admin -p {} {words}", server.port));
    for words in [
        "backup --help",
        "BACKUP -h",
        "help backup",
        "backup d --help",
    ] {
        let (code, help, _) = admin(words);
        assert_eq!(code, 0, "{words}");
        assert!(help.contains("dynamo admin backup monday"), "{help}");
    }
    assert!(admin("-h").1.contains("Verbs:"));
    for words in ["backup --hlep", "backup", "backup d nodes", "status x"] {
        assert_eq!(admin(words).0, 1, "{words}");
        let (code, json, _) = admin(&format!("--json {words}"));
        let json: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert!(code == 1 && json["error"].is_string(), "{words}: {json}");
    }
    assert_eq!(fs::read_dir(empty.path()).unwrap().count(), 0);
    assert_eq!(admin("backup d NODE --json").0, 0);
    assert!(empty.path().join("d").is_dir());
}

#[test]
fn tables_fit_and_plan_prints_a_command_that_commits_it() {
    let (first, second) = (directory(), directory());
    let one = Launch::memory(first.path())
        .set("cluster.auto_join=no")
        .set("cluster.n=1")
        .set("cluster.r=1")
        .set("cluster.w=1")
        .start();
    let _two = Launch::memory(second.path())
        .set("node.name=dynamo-1.dynamo.default.svc.cluster.local")
        .set(&format!("peer.seeds=127.0.0.1:{}", one.port + 10_000))
        .start();
    let admin = |words: &str| run(first.path(), &format!("admin {words} -p {}", one.port));
    let deadline = Instant::now() + Duration::from_mins(1);
    let (plan, command) = loop {
        admin("stage join dynamo-1.dynamo.default.svc.cluster.local");
        let (_, plan, errors) = admin("plan");
        let command = plan.lines().last().unwrap_or_default();
        let command = command.trim().trim_start_matches("dynamo ").to_owned();
        // Never run a command that could go to the default address.
        if command.ends_with(&format!("--addr 127.0.0.1:{}", one.port))
            && run(first.path(), &command).0 == 0
        {
            break (plan, command);
        }
        assert!(Instant::now() < deadline, "{plan}{errors}");
        thread::sleep(Duration::from_millis(100));
    };
    assert!(command.starts_with("admin commit "), "{plan}");
    let others = ["status", "map", "aae", "explain k"].map(|verb| admin(verb).1);
    for table in others.iter().chain([&plan]) {
        let widest = table.lines().map(str::len).max();
        assert!(widest.is_some_and(|it| it <= 100), "{table}");
    }
    assert!(others[0].contains("peer_address") && others[0].contains("missed"));
}

#[test]
fn completions_know_the_verbs() {
    for shell in ["bash", "zsh", "fish"] {
        let script = String::from_utf8(dynamo(&["completions", shell]).stdout).unwrap();
        assert!(script.contains("undrain"), "{shell}: {script}");
    }
}
