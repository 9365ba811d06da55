//! A cluster whose hybrid time a wrong clock has left far ahead resumes from the clock marks 2 of a release.
//!
//! `clock-lead.tar.xz` has the data directories of three nodes that once ran with clocks a year ahead.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use super::cluster::{Cluster, NODES, wait_until};
use super::data::{ask, execute};
use super::tree::StoredTree;
use super::{SEVENTH_RELEASE, archives_after, pack, run, unpack};
use crate::common::needs::find_program;
use crate::common::server::binary;
use crate::common::wire::Wire;

pub(super) const ARCHIVE: &str = "clock-lead.tar.xz";

/// How far a hybrid time that is ahead advances in a millisecond. A timestamp counts 65,536 for each.
const PACE_PER_MS: u64 = 32_000;

/// The nodes' courses differ by less. A node that ignores its mark falls behind by half the fixture's age.
const MARGIN: u64 = 10_000 << 16;

#[test]
#[ignore = "CI: stored data of the releases"]
fn hybrid_time_resumes_the_course_that_each_release_has_stored() {
    for archive in archives_after(SEVENTH_RELEASE, ARCHIVE) {
        let directory = unpack(&archive);
        let origin = stored_course(&directory.path().join("n1")).unwrap();
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let reached = origin + u64::try_from(now_ms.as_millis()).unwrap() * PACE_PER_MS;
        let cluster = Cluster::start_in(directory, &binary(), &[]);
        for n in 0..NODES {
            let wire = &mut Wire::connect(cluster.port(n)).unwrap();
            assert_eq!(ask(wire, "MGET early tree log"), ["1", "2", "3"]);
            ask(wire, &format!("SET new{n} 4"));
            let version = ask(wire, &format!("GETVERSIONS new{n} WITHMETA"));
            let mut from_name = version.iter().skip_while(|it| *it != "hlc");
            let timestamp: u64 = from_name.nth(1).unwrap().parse().unwrap();
            assert!(timestamp + MARGIN > reached, "{timestamp} < {reached}");
        }
    }
}

/// The last field of the clock mark 2 in a node's LSM tree: the hybrid time that its course had at wall time 0.
fn stored_course(data: &Path) -> Result<u64, String> {
    match StoredTree::read(data).clock_mark.as_deref() {
        Some([2, fields @ ..]) => Ok(u64::from_le_bytes(*fields.last_chunk().unwrap())),
        other => Err(format!("no clock mark 2: {other:?}")),
    }
}

/// Writes the archive with the binary of a release.
pub(super) fn record(program: &Path, release: &Path) {
    let scripts = tempfile::tempdir().unwrap();
    let fast = with_fast_clock(program, scripts.path());
    let mut cluster = Cluster::start(&fast, &["cluster.partitions=4"]);
    let (directory, port) = (cluster.directory.path().to_owned(), cluster.port(0));
    let wire = &mut Wire::connect(port).unwrap();
    execute(wire, "QUORUM W 3\nSET early 1", "");
    cluster.kill_all();
    (0..NODES).for_each(|n| cluster.restart(n, program));
    cluster.wait_until_healthy();
    let wire = &mut Wire::connect(port).unwrap();
    // The mark has a course only once the node has confirmed its time.
    wait_until(|| {
        execute(wire, "QUORUM W 3\nSET tree 2\nSAVE", "");
        stored_course(&directory.join("n1")).map(drop)
    });
    ask(wire, "SET log 3");
    cluster.kill_all();
    pack(&directory, &["n1", "n2", "n3"], &release.join(ARCHIVE));
}

/// Writes a script that runs the program with a wall clock that is a year ahead. The script replaces itself with the
/// program, which `faketime` does not, so that a signal reaches the node.
fn with_fast_clock(program: &Path, folder: &Path) -> PathBuf {
    let faketime = find_program("faketime").unwrap();
    let library = run(Command::new(faketime).args(["-m", "now", "printenv", "LD_PRELOAD"]));
    let text = format!(
        "#!/bin/sh\nFAKETIME=+365d DONT_FAKE_MONOTONIC=1 LD_PRELOAD='{}' exec '{}' \"$@\"\n",
        library.trim(),
        program.display()
    );
    let script = folder.join("dynamo");
    fs::write(&script, text).unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    script
}
