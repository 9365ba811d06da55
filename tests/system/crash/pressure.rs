//! Tests transient faults: stalled compactions, and a disk that fills suddenly. Writes must resume without a restart.

use std::fs;
use std::thread::{sleep, spawn};
use std::time::Duration;

use super::faults::compile_shim;
use crate::common::mount::Mount;
use crate::common::server::{Launch, Server};
use crate::common::wire::Reply;
use crate::common::writers::{Writers, until, verify};

/// `RUNS_MAX` of `src/store/tree/fjall.rs`.
const RUNS_MAX: u64 = 64;

pub(crate) fn info(server: &Server, name: &str) -> String {
    let text = server
        .connect()
        .ask("INFO dynamo")
        .unwrap()
        .bytes()
        .unwrap();
    let text = String::from_utf8(text).unwrap();
    let mut lines = text.lines();
    let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap().to_owned()
}

fn writers(server: &Server) -> Writers {
    assert_eq!(server.connect().ask("SET first v").unwrap(), Reply::ok());
    Writers::start((0..4).map(|_| server.connect()).collect())
}

#[test]
#[ignore = "second tier: slow or timed"]
fn stalled_merges_hold_writes_at_the_bound_on_unmerged_runs() {
    let directory = tempfile::tempdir().unwrap();
    let shim = compile_shim(directory.path(), "stall_merges");
    let flag = directory.path().join("stall");
    fs::write(&flag, b"").unwrap();
    let launch = Launch::fjall(&directory.path().join("data"), "os")
        .set("storage.dirty_bytes=64kb")
        .environment("LD_PRELOAD", &shim)
        .environment("STALL_MERGES_WHEN", &flag);
    let server = launch.start();
    let writers = writers(&server);
    // Ingestions that happen not to overlap share a run, so there may be a few more tables than runs.
    let unmerged = || info(&server, "tree_unmerged").parse::<u64>().unwrap();
    until("runs pile up", || unmerged() >= RUNS_MAX);
    let mut wire = server.connect();
    until("SAVE is refused", || {
        assert!(unmerged() < 2 * RUNS_MAX);
        wire.ask("SAVE").unwrap().is_error()
    });
    let held = unmerged();
    sleep(Duration::from_millis(500));
    assert_eq!(unmerged(), held);
    assert!(wire.ask("GET first").unwrap().bytes().is_some());

    fs::remove_file(&flag).unwrap();
    writers.progress(30);
    assert_eq!(wire.ask("SAVE").unwrap(), Reply::ok());
    server.kill();
    let keys = writers.finish();
    verify(&mut launch.start().connect(), &keys);
}

#[test]
#[ignore = "second tier: root"]
fn writes_resume_after_the_disk_fills_suddenly_at_everysec() {
    fill_and_free("everysec");
}

#[test]
#[ignore = "second tier: root"]
fn writes_resume_after_the_disk_fills_suddenly_at_always() {
    fill_and_free("always");
}

fn fill_and_free(durability: &str) {
    let directory = tempfile::tempdir().unwrap();
    // The reserve is 64 MB plus the size of the tree, and the writers' keys must not reach it in fifty rounds.
    let mount = Mount::tmpfs(directory.path().join("disk"), 512);
    let launch = Launch::fjall(&mount.path.join("data"), durability);
    let server = launch.start();
    let writers = writers(&server);
    // The tree is written all the time, so that it meets the full disk too.
    let mut saving = server.connect();
    let saver = spawn(move || {
        while saving.ask("SAVE").is_ok() {
            sleep(Duration::from_millis(5));
        }
    });
    let fill = || {
        writers.progress(50);
        until("the disk is full", || {
            mount.fill();
            info(&server, "disk_full") == "1"
        });
        sleep(Duration::from_millis(300));
    };
    // The check of the reserve may come first, and spare the log or the tree.
    let recoveries = ["the commit log has caught up", "the tree was reopened"];
    let have_both_recovered = (0..50).any(|round| {
        println!("round {round}");
        fill();
        let mut wire = server.connect();
        let refused = wire.ask("SET refused v").unwrap();
        assert!(matches!(&refused, Reply::Error(text) if text.starts_with("MISCONF")));
        assert!(wire.ask("GET first").unwrap().bytes().is_some());
        mount.free();
        until("writes resume", || {
            assert_eq!(info(&server, "log_failed"), "no", "{}", server.output());
            wire.ask("SET first v").unwrap() == Reply::ok()
        });
        writers.progress(50);
        until("SAVE succeeds", || wire.ask("SAVE").unwrap() == Reply::ok());
        recoveries.iter().all(|line| server.output().contains(line))
    });
    assert!(have_both_recovered, "{}", server.output());

    // The process ends while the disk is full: by a signal at one level, by a crash at the other.
    fill();
    if durability == "always" {
        server.kill();
    } else {
        let (status, output) = server.terminate();
        assert!(status.success(), "{output}");
    }
    let keys = writers.finish();
    saver.join().unwrap();
    mount.free();
    verify(&mut launch.start().connect(), &keys);
}
