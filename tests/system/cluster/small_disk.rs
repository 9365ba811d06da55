//! No request fails a node's log by its size: the sweep of `small_disk.txt`, whose values exceed the free space.

use std::time::{Duration, Instant};

use dynamo::commands::KeySpec;

use super::nodes::{Cluster, name};
use super::sweep::{Case, Form, Target, assert_complete, errors_of, insist, words};
use crate::common::mount::Mount;
use crate::common::writers::until;

const FILE: &str = "small_disk.txt";

/// About the size of the file's keys. A node reserves as much again for a compaction.
const STORED_MEBIBYTES: u64 = 40;

/// `storage.reserve_bytes`, and a little more.
const SPARE_MEBIBYTES: u64 = 12;

const FORMS: [Form; 3] = [Form::Alone, Form::Exec, Form::Script];

/// What a node logs when an append does not fit.
const STALL: &str = "the disk is full: writes are refused until there is room";

/// Flushes each node that has a small disk, and shrinks the disk.
fn shrink(cluster: &Cluster, mounts: &[Mount]) {
    for (node, mount) in mounts.iter().enumerate() {
        let mut wire = cluster.wire(node);
        until("the node has flushed", || {
            !wire.ask("SAVE").unwrap().is_error()
        });
        let used = mount.used_mebibytes();
        mount.resize(used + used.max(STORED_MEBIBYTES) + SPARE_MEBIBYTES);
    }
}

/// The first `small` nodes have a small disk.
fn sweep(nodes: usize, small: usize, forms: &[Form]) {
    let directory = tempfile::tempdir().unwrap();
    let mount = |node| Mount::tmpfs(directory.path().join(name(node)), 512);
    let mounts: Vec<Mount> = (0..small).map(mount).collect();
    let settings = ["storage.reserve_bytes=5mb", "storage.segment_bytes=1mb"];
    let cluster = &Cluster::start_with(directory.path(), nodes, &settings);
    let (Target { entry, other_key }, mut wrong) = (Target::prepare(cluster, FILE), Vec::new());
    shrink(cluster, &mounts);
    // A node notices within a second that its disk has shrunk.
    std::thread::sleep(Duration::from_secs(3));
    for case in &Case::selected(FILE) {
        if nodes > 1 && case.line.starts_with("SWAPDB") {
            continue;
        }
        // Large disks would accept all the repetitions, which takes minutes.
        let is_quick = small == nodes || case.line.starts_with("SETBIT");
        for form in forms.iter().filter(|it| is_quick || **it == Form::Alone) {
            shrink(cluster, &mounts);
            let (name, began) = (format!("{form:?}: {}", case.line), Instant::now());
            let errors =
                errors_of(cluster.wire(entry), &form.requests(case, &other_key)).expect(&name);
            eprintln!("{:5} ms {name} {errors:?}", began.elapsed().as_millis());
            // The first rename that succeeds takes its source away.
            let is_right = |it: &String| it.contains("disk") || it.contains("no such key");
            wrong.extend(
                errors
                    .iter()
                    .filter(|it| !is_right(it))
                    .map(|error| format!("{name}: {error}")),
            );
            for node in 0..small {
                assert!(
                    !cluster.output(node).contains(STALL),
                    "{name} at node {node}"
                );
            }
            for command in ["DEL @t", "SET @alive 1"] {
                insist(cluster, &words(command));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "second tier: root"]
fn on_one_node() {
    sweep(1, 1, &FORMS);
}

#[test]
#[ignore = "second tier: root"]
fn on_three_nodes() {
    sweep(3, 3, &[&FORMS[..], &[Form::WideExec]].concat());
}

#[test]
#[ignore = "second tier: root"]
fn on_one_replica_of_three() {
    sweep(3, 1, &FORMS);
}

#[test]
fn every_write_is_swept_or_exempt() {
    assert_complete(FILE, |it| it.write && it.spec.keys != KeySpec::None);
}
