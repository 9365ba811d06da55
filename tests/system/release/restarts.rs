//! A cluster of a release that has restarted many times opens with this build, and so does its backup.
//!
//! `restarted.tar.xz` has three data directories and a backup. They hold folded counters and trimmed clocks, under the
//! default policy, a strong one and a local one.

use std::path::Path;

use serde_json::Value;

use super::cluster::{Cluster, NODES, wait_until};
use super::data::ask;
use super::{SECOND_RELEASE, admin, pack, releases_after, run, unpack};
use crate::common::needs::require;
use crate::common::server::binary;
use crate::common::wire::Wire;

pub(super) const ARCHIVE: &str = "restarted.tar.xz";

/// The hash tag gives all keys one seat.
const PREFIXES: [&str; 3] = ["plain:{k}", "strong:{k}", "local:{k}"];

/// More than the actors that a trimmed clock keeps.
const RESTARTS: usize = 30;

#[test]
#[ignore = "CI: stored data of the releases"]
fn folded_counters_trimmed_clocks_and_policies_of_each_release_open_and_restore() {
    require!(Program("tar"), Program("xz"));
    for release in releases_after(SECOND_RELEASE) {
        let archive = release.join(ARCHIVE);
        verify(&Cluster::start_in(unpack(&archive), &binary(), &[]));

        let (saved, empty) = (unpack(&archive), Cluster::start(&binary(), &[]));
        let backup = saved.path().join("backup");
        run(admin(&binary(), empty.port(0)).arg("restore").arg(backup));
        verify(&empty);
    }
}

/// Reads and continues the data through each node.
fn verify(cluster: &Cluster) {
    for n in 0..NODES {
        let wire = &mut Wire::connect(cluster.port(n)).unwrap();
        for policy in ["strong", "local"] {
            wait_until(|| {
                let shown = explain(&binary(), cluster.port(n), &format!("{policy}:key"));
                let (rules, _) = shown["policy"].as_str().unwrap().split_once('(').unwrap();
                rules
                    .contains(policy)
                    .then_some(())
                    .ok_or(shown.to_string())
            });
        }
        let next = (RESTARTS + n + 1).to_string();
        for prefix in PREFIXES {
            assert_eq!(increment(wire, prefix, 1), [&*next; 2], "{prefix}");
            assert_eq!(ask(wire, &format!("HKEYS {prefix}hash")), ["count"]);
        }
    }
}

fn increment(wire: &mut Wire, prefix: &str, by: usize) -> Vec<String> {
    let string = ask(wire, &format!("INCRBY {prefix}counter {by}"));
    let field = ask(wire, &format!("HINCRBY {prefix}hash count {by}"));
    [string, field].concat()
}

fn explain(program: &Path, port: u16, key: &str) -> Value {
    serde_json::from_str(&run(admin(program, port).args(["explain", key]))).unwrap()
}

/// Writes `restarted.tar.xz` with the binary of a release.
pub(super) fn record(program: &Path, release: &Path) {
    let mut cluster = Cluster::start(program, &["repair.forget_after_ms=3000"]);
    cluster.make_strong("strong:");
    let wire = &mut Wire::connect(cluster.port(0)).unwrap();
    ask(wire, "POLICY SET local: LWW WRITES LOCAL");
    for prefix in PREFIXES {
        ask(wire, &format!("HSET {prefix}hash count 0 removed 1"));
        ask(wire, &format!("HDEL {prefix}hash removed"));
    }
    let name = ask(wire, "RING OWNERS k").remove(0);
    let seat = name[1..].parse::<usize>().unwrap() - 1;
    let port = cluster.port(seat);
    for _ in 0..RESTARTS {
        cluster.stop(seat);
        cluster.restart(seat, program);
        cluster.wait_until_healthy();
        wait_until(|| {
            let shown = explain(program, port, "k");
            (shown["seat"] == name)
                .then_some(())
                .ok_or(shown.to_string())
        });
        for prefix in PREFIXES {
            increment(&mut Wire::connect(port).unwrap(), prefix, 1);
        }
        // An actor is folded only if a floor names it.
        wait_until(|| {
            let record = &explain(program, port, "plain:{k}counter")["record"];
            let has_floor = |version: &Value| {
                let (actor, _) = version["dot"].as_str().unwrap().split_once(':').unwrap();
                record["floor"].to_string().contains(actor)
            };
            let mut versions = record["siblings"].as_array().unwrap().iter();
            versions
                .all(has_floor)
                .then_some(())
                .ok_or(record.to_string())
        });
    }
    let wire = &mut Wire::connect(port).unwrap();
    for prefix in PREFIXES {
        wait_until(|| {
            // Trimming waits for a flush, and folding for a write.
            ask(wire, "SAVE");
            increment(wire, prefix, 0);
            let record = |key| explain(program, port, &format!("{prefix}{key}"))["record"].take();
            let runs = record("counter")["versions"].as_u64().unwrap();
            let actors = record("hash")["history"].as_array().unwrap().len();
            (runs < 10 && actors < RESTARTS)
                .then_some(())
                .ok_or(format!("{prefix} has {runs} runs and {actors} actors"))
        });
    }
    let directory = cluster.directory.path().to_owned();
    run(admin(program, port)
        .arg("backup")
        .arg(directory.join("backup")));
    cluster.kill_all();
    pack(
        &directory,
        &["n1", "n2", "n3", "backup"],
        &release.join(ARCHIVE),
    );
}
