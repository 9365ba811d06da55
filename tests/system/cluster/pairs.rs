//! Tests features in pairs: each operation that moves data meets each policy, each type and each kind of cluster.
//!
//! Afterwards the data must equal that of a single node without policies, or the operation must have been refused with
//! no change. All rows of a test share one cluster, and the test reports every row that fails.

mod data;
mod rows;

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use self::data::{Data, Dump, Edition, dump, run};
use self::rows::{AT_THE_LIMIT, FROM_REDIS, MEMBERSHIP, ONE_PARTITION, Row, TRANSFERS};
use super::growth::until_changed;
use super::nodes::{Cluster, Engine};
use super::operations::says;
use crate::common::needs::require;
use crate::common::server::{Launch, Server};
use crate::common::wire::Wire;

/// Prefixes and their policies. Only the disk engine allows the last one.
const POLICIES: &[(&str, &str)] = &[
    ("lww:", "LWW"),
    ("siblings:", "SIBLINGS"),
    ("merge:", "MERGE newest"),
    ("ttl:", "LWW TTL 9000"),
    ("local:", "LWW WRITES LOCAL"),
    ("strong:", "STRONG"),
];

const LIBRARY: &str = "#!lua name=pairs\nredis.register_function{function_name='newest', \
                       callback=function(keys, versions) return versions[1] end, flags={'no-writes'}}";

const FEW_PARTITIONS: &str = "cluster.partitions=64";
const EVICTS: &str = "storage.eviction=allkeys-lru";

#[test]
#[ignore = "second tier: slow or timed"]
fn one_node_in_memory() {
    Subject::start(1, Engine::Memory, &[]).check(&[TRANSFERS]);
}

#[test]
#[ignore = "second tier: slow or timed"]
fn one_node_with_a_disk_limit() {
    Subject::start(1, Engine::Fjall, &["storage.max_disk=64mb"]).check(&[TRANSFERS, AT_THE_LIMIT]);
}

#[test]
#[ignore = "second tier: long"]
fn a_cluster_in_memory() {
    Subject::start(3, Engine::Memory, &[]).check(&[TRANSFERS, MEMBERSHIP]);
}

#[test]
#[ignore = "second tier: slow or timed"]
fn a_cluster_on_disk_in_two_zones() {
    let subject = Subject::start(3, Engine::Fjall, &[]);
    subject.admin(&["stage", "zone", "n3", "west", "now"], 0);
    subject.settle();
    subject.check(&[TRANSFERS, MEMBERSHIP]);
}

#[test]
#[ignore = "second tier: long"]
fn a_cluster_with_one_partition() {
    let subject = Subject::start(3, Engine::Fjall, &["cluster.partitions=1"]);
    subject.check(&[TRANSFERS, ONE_PARTITION]);
}

/// The limit is low enough that the nodes flush during the rows, and high enough that they evict nothing.
#[test]
#[ignore = "second tier: long"]
fn a_cache_on_disk() {
    Subject::start(3, Engine::Fjall, &[EVICTS, "storage.max_disk=8mb"])
        .check(&[TRANSFERS, MEMBERSHIP]);
}

#[test]
#[ignore = "second tier: needs redis-server"]
fn imports_from_redis() {
    require!(Part("current"));
    for engine in [Engine::Memory, Engine::Fjall] {
        Subject::start(3, engine, &[]).check(&[FROM_REDIS]);
    }
}

/// The cluster under test.
struct Subject {
    cluster: Cluster,
    data: Data,
    /// What a single node holds after each edition of the data.
    old: Dump,
    new: Dump,
    directory: tempfile::TempDir,
    paths: Cell<u32>,
}

impl Subject {
    fn start(nodes: usize, engine: Engine, settings: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let settings = [&[FEW_PARTITIONS], settings].concat();
        let mut cluster = Cluster::start_on(directory.path(), nodes, engine, None, &settings);
        for setting in &settings {
            cluster.set(setting);
        }
        let lacks_strong = engine == Engine::Memory;
        let policies = &POLICIES[..POLICIES.len() - usize::from(lacks_strong)];
        let data = Data::new(policies.iter().map(|it| it.0));
        let model = Launch::memory(&directory.path().join("model")).start();
        let [old, new] = [Edition::Old, Edition::New].map(|edition| {
            let wire = &mut model.connect();
            run(wire, ["FLUSHALL"]);
            run(wire, data.commands(edition));
            dump(wire)
        });
        assert_eq!(old.len(), data.keys().count());
        let subject = Self {
            cluster,
            data,
            old,
            new,
            directory,
            paths: Cell::new(0),
        };
        let wire = &mut subject.wire();
        assert!(
            !wire
                .call(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()])
                .unwrap()
                .is_error()
        );
        run(
            wire,
            policies
                .iter()
                .map(|(prefix, policy)| format!("POLICY SET {prefix} {policy}")),
        );
        subject
    }

    /// Runs each row on an empty cluster.
    fn check(mut self, tables: &[&[Row]]) {
        let mut failed = Vec::new();
        for (name, row) in tables.concat() {
            println!("row: {name}");
            self.write(["FLUSHALL"]);
            if catch_unwind(AssertUnwindSafe(|| row(&mut self))).is_err() {
                failed.push(name);
            }
        }
        assert!(failed.is_empty(), "these rows failed: {failed:?}");
    }

    fn wire(&self) -> Wire {
        let mut wire = self.cluster.wire(0);
        run(&mut wire, ["QUORUM TIMEOUT 20000"]);
        wire
    }

    fn port(&self) -> u16 {
        self.cluster.address(0).1
    }

    fn admin(&self, words: &[&str], code: i32) -> String {
        says(self.port(), words, code)
    }

    /// Runs commands, and waits until the other zone has their local writes.
    fn write(&self, commands: impl IntoIterator<Item = impl AsRef<str>>) {
        let wire = &mut self.wire();
        run(wire, commands);
        run(
            wire,
            [format!(
                "WAIT {} 20000",
                self.cluster.running().len().min(3) - 1
            )],
        );
    }

    fn fill(&self, edition: Edition) {
        self.write(self.data.commands(edition));
    }

    #[track_caller]
    fn holds(&self, expected: &Dump) {
        data::assert_holds(&mut self.wire(), expected);
    }

    fn settle(&self) {
        until_changed(&self.cluster, self.cluster.running().len());
        self.cluster.until_settled();
    }

    fn new_path(&self) -> String {
        let number = self.paths.replace(self.paths.get() + 1);
        format!("{}/{number}", self.directory.path().display())
    }

    /// An empty node of another cluster.
    fn other_node(&self) -> Server {
        Launch::memory(Path::new(&self.new_path()))
            .set(FEW_PARTITIONS)
            .start()
    }

    /// A node of another cluster, with the old edition.
    fn source(&self) -> Server {
        let source = self.other_node();
        run(&mut source.connect(), self.data.commands(Edition::Old));
        source
    }

    /// Runs `backup` or `export`, and returns the path of the result.
    fn save(&self, port: u16, words: &[&str]) -> String {
        let path = self.new_path();
        says(port, &[words, &[&path]].concat(), 0);
        path
    }
}
