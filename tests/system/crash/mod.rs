//! Tests that acknowledged writes survive, and that any loss is reported. The faults are repeated kill -9 and power
//! loss under load, log corruption, a torn tail, a full disk and fsync failures.
//!
//! These tests run the real program on a real directory.

pub(crate) mod faults;
mod health;
mod host_memory;
mod large_values;
mod light_load;
mod max_disk;
mod max_memory;
mod memory_limit;
mod model;
mod power;
mod pressure;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::Duration;

use crate::common::server::{Launch, Server};
use crate::common::wire::{Reply, Wire, encode};
use model::{Client, SHARED};

/// How often the server is killed on one directory.
const LIVES: usize = 10;
const CLIENTS: u64 = 4;

#[test]
#[ignore = "second tier: slow or timed"]
fn kill_nine_under_load_loses_nothing_acknowledged_at_everysec() {
    kill_again_and_again("everysec");
}

#[test]
#[ignore = "second tier: a long fault test"]
fn kill_nine_under_load_loses_nothing_acknowledged_at_always() {
    kill_again_and_again("always");
}

#[test]
#[ignore = "second tier: a long fault test"]
fn kill_nine_under_load_loses_nothing_acknowledged_at_os() {
    kill_again_and_again("os");
}

fn kill_again_and_again(durability: &str) {
    let directory = tempfile::tempdir().unwrap();
    let launch = Launch::fjall(&directory.path().join("data"), durability);
    crash_repeatedly(&launch, LIVES, Server::kill);
}

/// Repeatedly starts a server on one directory, applies load and stops it with `end`. Each start must find all
/// acknowledged writes.
fn crash_repeatedly(launch: &Launch, lives: usize, end: impl Fn(Server)) {
    let mut clients: Vec<Client> = (0..CLIENTS).map(Client::new).collect();
    let mut bounds = (0, 0);
    for life in 0..lives {
        let server = launch.start();
        bounds = verify(&server, &mut clients, bounds, life);
        let before: u64 = clients.iter().map(|client| client.acknowledged).sum();
        let (stop, answered) = (AtomicBool::new(false), AtomicBool::new(false));
        let port = server.port;
        thread::scope(|scope| {
            for client in &mut clients {
                let (stop, answered) = (&stop, &answered);
                scope.spawn(move || client.load(port, stop, answered));
            }
            scope.spawn(|| ingest(port, &stop));
            // Wait for the first acknowledgement: on a busy disk, one fsync may outlast a short run.
            for _ in 0..30_000 {
                if answered.load(Ordering::Relaxed) {
                    break;
                }
                sleep(Duration::from_millis(1));
            }
            // Vary the moment of the crash: during the first writes, between syncs, and after one.
            sleep(Duration::from_millis(150 + 230 * life as u64 % 1500));
            end(server);
            stop.store(true, Ordering::Relaxed);
        });
        let acknowledged = clients
            .iter()
            .map(|client| client.acknowledged)
            .sum::<u64>()
            - before;
        assert!(
            acknowledged > 0,
            "life {life} acknowledged nothing: no test"
        );
    }
    let server = launch.start();
    verify(&server, &mut clients, bounds, lives);
    let acknowledged: u64 = clients.iter().map(|client| client.acknowledged).sum();
    let unknown: u64 = clients.iter().map(|client| client.unknown).sum();
    eprintln!("{lives} lives, {acknowledged} acknowledged, {unknown} unknown");
    assert!(server.terminate().0.success());
}

/// Runs SAVE in a loop, so that recovery finds writes in the log, in the LSM tree or in both.
fn ingest(port: u16, stop: &AtomicBool) {
    let Ok(mut wire) = Wire::connect(port) else {
        return;
    };
    while !stop.load(Ordering::Relaxed) && wire.call(&[b"SAVE"]).is_ok() {
        sleep(Duration::from_millis(20));
    }
}

/// Checks every client's keys and the shared counter, which must be within what was acknowledged
/// and what may have happened. `counted` is its value at the last start and the acknowledged
/// increments until then; the new pair is returned.
fn verify(server: &Server, clients: &mut [Client], counted: (i64, i64), life: usize) -> (i64, i64) {
    let mut wire = server.connect();
    for client in clients.iter_mut() {
        client.verify(&mut wire, life);
    }
    let value = match wire.call(&[b"GET", SHARED]).unwrap().bytes() {
        Some(text) => String::from_utf8(text).unwrap().parse().unwrap(),
        None => 0,
    };
    let acknowledged: i64 = clients.iter().map(|client| client.shared.0).sum();
    let unknown: i64 = clients.iter().map(|client| client.shared.1).sum();
    let least = counted.0 + acknowledged - counted.1;
    assert!(
        (least..=least + unknown).contains(&value),
        "after crash {life}: the shared counter is {value}, not {least} to {}",
        least + unknown,
    );
    for client in clients.iter_mut() {
        client.shared.1 = 0;
    }
    (value, acknowledged)
}

#[test]
fn sigterm_ends_with_status_zero_and_everything_there() {
    for durability in ["everysec", "os"] {
        let directory = tempfile::tempdir().unwrap();
        let launch = Launch::fjall(&directory.path().join("data"), durability);
        let server = launch.start();
        fill(&server, 5000);
        let (status, output) = server.terminate();
        assert_eq!(status.code(), Some(0), "{output}");
        let server = launch.start();
        check(&server, 5000);
    }
}

#[test]
fn a_second_start_on_the_same_directory_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let first = Launch::fjall(&data, "everysec").start();
    fill(&first, 10);
    let (status, output) = Launch::fjall(&data, "everysec").start_refused();
    assert_eq!(status.code(), Some(1), "{output}");
    assert!(output.contains("in use"), "{output}");
    assert!(output.contains(&*data.to_string_lossy()), "{output}");
    // The first server is unaffected.
    check(&first, 10);
}

#[test]
fn a_damaged_byte_in_the_middle_of_the_log_refuses_the_start_and_names_the_place() {
    let directory = tempfile::tempdir().unwrap();
    let launch = Launch::fjall(&directory.path().join("data"), "always");
    let server = launch.start();
    fill(&server, 400);
    server.kill();
    let segment = last_segment(&launch.data);
    let mut bytes = fs::read(&segment).unwrap();
    let written = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    bytes[written / 2] ^= 0x10;
    fs::write(&segment, &bytes).unwrap();
    let (status, output) = launch.start_refused();
    assert_eq!(status.code(), Some(1), "{output}");
    let name = segment.file_name().unwrap().to_string_lossy().into_owned();
    assert!(output.contains(&name), "which segment? {output}");
    let offset = offset_in(&output).unwrap_or_else(|| panic!("at which offset? {output}"));
    assert!(
        offset <= written / 2 && written / 2 - offset < 1024,
        "damaged at {}, reported at {offset}: {output}",
        written / 2,
    );
    // The failed start changed nothing: restoring the byte repairs the log.
    bytes[written / 2] ^= 0x10;
    fs::write(&segment, &bytes).unwrap();
    check(&launch.start(), 400);
}

#[test]
fn a_torn_tail_is_cut_and_the_server_starts() {
    for tail in [&[0_u8; 300][..], &[0xA5; 777], b"x"] {
        let directory = tempfile::tempdir().unwrap();
        let launch = Launch::fjall(&directory.path().join("data"), "always");
        let server = launch.start();
        fill(&server, 200);
        server.kill();
        let segment = last_segment(&launch.data);
        let mut file = fs::File::options().append(true).open(segment).unwrap();
        file.write_all(tail).unwrap();
        drop(file);
        let server = launch.start();
        check(&server, 200);
        // New writes survive another crash.
        fill(&server, 300);
        server.kill();
        check(&launch.start(), 300);
    }
}

/// A cleanly truncated log, as from an old copy, looks valid. The high-water mark reveals the loss, and the node serves
/// only after the operator accepts it.
#[test]
fn a_truncated_log_is_served_only_after_the_loss_is_accepted() {
    let directory = tempfile::tempdir().unwrap();
    let launch = Launch::fjall(&directory.path().join("data"), "always");
    let server = launch.start();
    fill(&server, 400);
    wait_for_mark(&launch.data, 400);
    server.kill();
    let segment = last_segment(&launch.data);
    let bytes = fs::read(&segment).unwrap();
    let written = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    fs::write(&segment, &bytes[..written / 2]).unwrap();

    let (status, output) = launch.start_refused();
    assert_eq!(status.code(), Some(1), "{output}");
    let name = segment.file_name().unwrap().to_string_lossy().into_owned();
    assert!(output.contains(&name), "which segment? {output}");
    assert!(
        output.contains("dynamo check"),
        "what is to be done? {output}"
    );

    let check_with = |flags: &[&str]| check_data(&launch.data, flags);
    let (code, told) = check_with(&[]);
    assert_eq!(code, Some(1), "{told}");
    assert!(
        told.contains(&name) && told.contains("--accept-loss"),
        "{told}"
    );
    let (code, told) = check_with(&["--accept-loss"]);
    assert_eq!(code, Some(0), "{told}");

    let server = launch.start();
    check(&server, 100);
    let mut wire = server.connect();
    let Reply::Integer(left) = wire.ask("DBSIZE").unwrap() else {
        panic!("DBSIZE is an integer");
    };
    assert!(
        (100..400).contains(&left),
        "{left} keys of a log cut in half"
    );
}

/// `dynamo check` must detect a corrupt block in the LSM tree.
#[test]
#[ignore = "second tier: slow or timed"]
fn a_damaged_tree_is_reported_and_salvaged_when_the_loss_is_accepted() {
    const KEYS: usize = 3_000;
    let directory = tempfile::tempdir().unwrap();
    let launch = Launch::fjall(&directory.path().join("data"), "os");
    let server = launch.start();
    fill(&server, KEYS);
    // A graceful shutdown flushes everything to the LSM tree.
    let (status, output) = server.terminate();
    assert_eq!(status.code(), Some(0), "{output}");
    assert_eq!(check_data(&launch.data, &[]).0, Some(0));
    let tables = fs::read_dir(launch.data.join("tree/keyspaces/1/tables")).unwrap();
    let tables = tables.map(|entry| entry.unwrap().path());
    let longest = tables.max_by_key(|path| fs::metadata(path).unwrap().len());
    let longest = longest.unwrap();
    let mut bytes = fs::read(&longest).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 4;
    fs::write(longest, bytes).unwrap();

    let (code, told) = check_data(&launch.data, &[]);
    assert_eq!(code, Some(1), "{told}");
    assert!(told.contains("the LSM tree is unreadable"), "{told}");
    let (code, told) = check_data(&launch.data, &["--accept-loss"]);
    assert_eq!(code, Some(0), "{told}");
    let (code, told) = check_data(&launch.data, &[]);
    assert_eq!(code, Some(0), "{told}");

    let server = launch.start();
    // "Not found" does not count until the node knows that no other node has the data.
    for _ in 0..1_000 {
        if !launch.data.join("repairing").exists() {
            break;
        }
        sleep(Duration::from_millis(10));
    }
    let mut wire = server.connect();
    let mut lost = 0;
    for number in 0..KEYS {
        let (key, value) = pair(number);
        match wire.call(&[b"GET", &key]).unwrap().bytes() {
            Some(found) => assert_eq!(found, value, "{}", String::from_utf8_lossy(&key)),
            None => lost += 1,
        }
    }
    assert!((1..KEYS / 5).contains(&lost), "{lost} of {KEYS}");
}

/// The exit code and output of `dynamo check` for a data directory.
fn check_data(data: &Path, flags: &[&str]) -> (Option<i32>, String) {
    let mut command = std::process::Command::new(crate::common::server::binary());
    command.arg("check").arg("--data-dir").arg(data);
    let done = command.args(flags).output().unwrap();
    let text = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    (done.status.code(), text)
}

/// Waits until the high-water mark reaches this sequence number.
fn wait_for_mark(data: &Path, sequence: u64) {
    for _ in 0..3_000 {
        let bytes = fs::read(data.join("high-water")).unwrap_or_default();
        let marked = [0, 4096].into_iter().filter_map(|slot| {
            let field = bytes.get(slot + 28..slot + 36)?;
            Some(u64::from_le_bytes(field.try_into().unwrap()))
        });
        if marked.max().is_some_and(|marked| marked >= sequence) {
            return;
        }
        sleep(Duration::from_millis(10));
    }
    panic!("half a minute without a mark");
}

/// Sets `count` keys, one acknowledged write after the other.
fn fill(server: &Server, count: usize) {
    let mut wire = server.connect();
    for number in 0..count {
        let (key, value) = pair(number);
        assert_eq!(wire.call(&[b"SET", &key, &value]).unwrap(), Reply::ok());
    }
}

fn check(server: &Server, count: usize) {
    let mut wire = server.connect();
    let request: Vec<u8> = (0..count)
        .flat_map(|number| encode(&[b"GET", &pair(number).0]))
        .collect();
    wire.send(&request).unwrap();
    for number in 0..count {
        let (key, value) = pair(number);
        let found = wire.read().unwrap().bytes();
        assert_eq!(found, Some(value), "{}", String::from_utf8_lossy(&key));
    }
}

fn pair(number: usize) -> (Vec<u8>, Vec<u8>) {
    let value = format!("value {number} {}", "v".repeat(number % 100));
    (format!("key:{number}").into_bytes(), value.into_bytes())
}

/// The log segment that was written last.
fn last_segment(data: &Path) -> PathBuf {
    let mut found = Vec::new();
    let mut folders = vec![data.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "seg") {
                found.push(path);
            }
        }
    }
    found.sort_by_key(|path| path.file_name().map(ToOwned::to_owned));
    found.pop().expect("a log segment in the data directory")
}

/// The number after the word "offset".
fn offset_in(text: &str) -> Option<usize> {
    let rest = &text[text.find("offset")? + "offset".len()..];
    let digits: String = rest
        .chars()
        .skip_while(|character| !character.is_ascii_digit())
        .take_while(char::is_ascii_digit)
        .collect();
    digits.parse().ok()
}
