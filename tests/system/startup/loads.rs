//! Imports, restores and scheduled backups do not exit with 0 while keys are missing. Each once did.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::Path;
use std::process::Command;

use super::directory;
use crate::common::server::{Launch, Server, binary};
use crate::common::wire::Reply;
use crate::common::writers::until;

const KEYS: i64 = 100;

/// Runs `dynamo admin` in a directory, and returns all that it prints.
fn admin(root: &Path, server: &Server, words: &str, code: i32) -> String {
    let words = format!("admin -p {} {words}", server.port);
    let output = Command::new(binary())
        .args(words.split(' '))
        .current_dir(root)
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{words}: {text}");
    text
}

fn launch(root: &Path, name: &str) -> Launch {
    Launch::fjall(&root.join(name), "everysec").set("cluster.partitions=1")
}

#[test]
#[ignore = "CI: five nodes"]
fn a_load_that_exceeds_a_limit_warns_first_and_reports_its_loss() {
    let root = directory();
    let root = root.path();
    let source = launch(root, "source").start();
    let (wire, hasher) = (
        &mut source.connect(),
        BuildHasherDefault::<DefaultHasher>::new(),
    );
    for key in 0..KEYS {
        let value: Vec<u8> = (0..4_000)
            .flat_map(|n| hasher.hash_one((key, n)).to_le_bytes())
            .collect();
        assert_eq!(
            wire.call(&[b"SET", key.to_string().as_bytes(), &value])
                .unwrap(),
            Reply::ok()
        );
    }
    admin(root, &source, "backup saved", 0);
    admin(root, &source, "export saved.rdb", 0);
    for words in ["import saved.rdb", "restore saved"] {
        let target = launch(root, words)
            .set("storage.max_disk=5mb")
            .set("storage.eviction=allkeys-lru")
            .start();
        let report = admin(root, &target, words, 2);
        let count = || {
            admin(root, &target, "dbsize", 0)
                .trim()
                .parse::<i64>()
                .unwrap()
        };
        for part in [
            "warning: the keys",
            &format!("removed {} keys", KEYS - count()),
            "storage.max_disk",
        ] {
            assert!(report.contains(part), "{part}: {report}");
        }
        admin(root, &target, "config set storage.max_disk 200mb", 0);
        let report = admin(
            root,
            &target,
            &words.replace("restore", "restore --if-missing"),
            0,
        );
        assert!(
            !report.contains("warning: the keys") && count() == KEYS,
            "{report}"
        );
    }
    for (policy, code, part) in [
        ("allkeys-lru", 2, "Eviction has removed"),
        ("noeviction", 1, "full after about"),
    ] {
        let target = Launch::memory(&root.join(policy)).set("storage.max_memory=2mb");
        let target = target.set(&format!("storage.eviction={policy}")).start();
        let report = admin(root, &target, "import saved.rdb", code);
        assert!(
            report.contains(part) && report.contains("storage.max_memory"),
            "{report}"
        );
    }
}

#[test]
#[ignore = "CI: jobs that wait"]
fn a_shared_job_saves_the_latest_writes_but_no_empty_successor() {
    const JOB: &str = "backup series --keep 2 --incremental --shared";
    let root = directory();
    let root = root.path();
    let lost = launch(root, "lost").set("client.databases=20").start();
    admin(root, &lost, JOB, 0);
    admin(root, &lost, "set key v", 0);
    admin(root, &lost, JOB, 0);
    let new = launch(root, "new")
        .set("client.databases=20")
        .set("client.disabled_commands=config")
        .start();
    assert!(admin(root, &new, JOB, 1).contains("this cluster is empty"));
    admin(root, &new, "-u redis://127.0.0.1/19 set later v", 0);
    admin(root, &new, "restore series --at newest --exact", 0);
    assert_eq!(admin(root, &new, "get key", 0), "v\n");
    assert_eq!(
        admin(root, &new, "-u redis://127.0.0.1/19 dbsize", 0),
        "0\n"
    );
    admin(root, &new, JOB, 0);
}

#[test]
fn the_idle_timeout_spares_the_connections_of_an_import() {
    let root = directory();
    let server = Launch::memory(root.path()).start();
    let (mut import, application) = (server.connect(), &mut server.connect());
    import
        .ask("CLIENT SETNAME import-0123@dynamo-admin")
        .unwrap();
    application.ask("CONFIG SET timeout 1").unwrap();
    until("the timeout", || application.has_ended());
    assert!(import.ask("PING").is_ok());
}
