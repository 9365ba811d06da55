//! The four nodes on which the helpers meet faults. Keys under `wishes:` keep their siblings.

use std::collections::BTreeMap;
use std::path::Path;

use crate::common::server::{Launch, Server, free_port};
use crate::compat::carts::{ask, until};

const NAMES: [&str; 4] = ["n1", "n2", "n3", "n4"];

pub(super) struct Cluster {
    pub(super) nodes: Vec<Server>,
    pub(super) launches: Vec<Launch>,
    pub(super) slot_ports: [u16; 4],
}

impl Cluster {
    pub(super) fn start(directory: &Path) -> Self {
        let slot_ports = NAMES.map(|_| free_port());
        let launches = launches(directory, slot_ports);
        let cluster = Self {
            nodes: launches.iter().map(Launch::start).collect(),
            launches,
            slot_ports,
        };
        cluster.await_status("reachable", "4");
        cluster.await_status("change", "none");
        let policy = ["POLICY", "SET", "wishes:", "SIBLINGS", "READS", "AVAILABLE"];
        until(&(), || ask(&cluster.nodes[0], &policy));
        cluster
    }

    pub(super) fn await_status(&self, field: &str, wanted: &str) {
        for node in &self.nodes {
            until(&wanted.to_owned(), || {
                let status: BTreeMap<String, redis::Value> = ask(node, &["RING", "STATUS"])?;
                Ok(redis::from_redis_value_ref(&status[field])?)
            });
        }
    }

    /// Separates the first two nodes from the other two.
    pub(super) fn split(&self) {
        for (side, [a, b]) in self.nodes.chunks(2).zip([["n3", "n4"], ["n1", "n2"]]) {
            for node in side {
                ask::<()>(node, &["RING", "CUT", a, b]).unwrap();
            }
        }
    }

    pub(super) fn heal(&self) {
        for node in &self.nodes {
            ask::<()>(node, &["RING", "CUT"]).unwrap();
        }
        self.await_status("reachable", "4");
    }
}

fn launches(directory: &Path, slot_ports: [u16; 4]) -> Vec<Launch> {
    let mut launches: Vec<Launch> = Vec::new();
    for (name, cluster_port) in NAMES.into_iter().zip(slot_ports) {
        let launch = Launch::fjall(&directory.join(name), "everysec")
            .flag("--allow-faults")
            .set(&format!("node.name={name}"))
            .set(&format!("client.cluster_port={cluster_port}"));
        launches.push(match launches.first() {
            Some(first) => launch.flag(format!("--seed=127.0.0.1:{}", first.port + 10_000)),
            None => launch.flag("--found"),
        });
    }
    launches
}
