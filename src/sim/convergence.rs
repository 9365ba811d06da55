//! Checks that anti-entropy converges in an idle cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::direct::Director;
use super::link::Link;
use super::parts::{database_of, part_of};
use super::verdict::around;
use crate::env::clock::{simulated_ms, sleep};
use crate::types::Database;

/// This many consecutive comparisons with a difference mean that repair is not working.
const FAILED_REPAIRS_MAX: usize = 3;

impl Director {
    /// Watches the comparisons until `until_ms`. No client may write meanwhile.
    pub(super) async fn rest(&mut self, until_ms: u64) {
        // For each pair of nodes, the times of the consecutive comparisons that found a difference.
        let mut differing: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        while simulated_ms() < until_ms {
            sleep(Duration::from_millis(
                (until_ms - simulated_ms()).min(1_000),
            ))
            .await;
            for (host, node) in self.nodes() {
                for (with, compared) in node.repairs.last() {
                    let times = differing.entry((host, with)).or_default();
                    if compared.leaves == 0 {
                        times.clear();
                    } else {
                        times.insert(compared.at);
                    }
                }
            }
        }
        let mut endless = differing
            .iter()
            .filter(|(_, times)| times.len() >= FAILED_REPAIRS_MAX);
        if let Some(((host, with), times)) = endless.next() {
            let text = format!(
                "node {host} differs from {with} {} times in a row",
                times.len()
            );
            self.violate("repairs come to an end", text);
            self.log_differences().await;
        }
    }

    /// Logs each owner's versions of the keys whose digests differ, for debugging.
    async fn log_differences(&mut self) {
        let real = |key: String| part_of(&key).map_or(key.clone(), |(name, _)| name.to_owned());
        for key in self.keys().into_iter().map(real).collect::<BTreeSet<_>>() {
            let mut digests = BTreeMap::new();
            for (host, node) in self.nodes() {
                let (keyspace, database) = (&node.keyspace, Database(database_of(&key)));
                let place = keyspace.place(key.as_bytes());
                let actors = keyspace.actors.lock().clone();
                if node.routing().route(place.partition).mine {
                    digests.insert(
                        host,
                        keyspace.digest(database, place, key.as_bytes(), actors.entries()),
                    );
                }
            }
            if digests.values().collect::<BTreeSet<_>>().len() > 1 {
                for (host, digest) in digests {
                    let asked = around(&key, &["GETVERSIONS", &key, "WITHMETA", "LOCAL"]);
                    let shown = Link::to(host).ask(&asked).await.unwrap_or_default().pop();
                    let line = format!(
                        "{:>7} ms: {key} at {host}: {digest:x?}, {shown:?}",
                        simulated_ms()
                    );
                    self.outcome.log.push(line);
                }
            }
        }
    }
}
