//! Drills of collections and counters: a remove affects only what it has seen, WATCH notices it, and an increment
//! counts once.

use super::layouts::STEP_MS;
use super::{Drill, NOTICED_MS, wait_ms};
use crate::node::Node;
use crate::sim::client::Each;
use crate::sim::link::Link;
use crate::sim::machine::Machine;
use crate::sim::plan::Fault;
use crate::sim::reply::{Reply, words};

impl Drill<'_> {
    /// An owner misses one add to each of two sets, receives the later ones, and deletes one set (counterexample F2).
    /// The fallback with the hints is then wiped, so only anti-entropy can repair the other set (F4).
    pub(super) async fn gap(&mut self) {
        let Some(cast) = self.cast() else { return };
        let sets = [0, 1].map(|number| cast.key("s", number));
        let [deleted, _] = &sets;
        self.strike(&Fault::Split(vec![cast.last]));
        wait_ms(NOTICED_MS).await;
        for round in 0..STEP_MS / 200 {
            for set in &sets {
                self.client.add_element_at(self.first, set).await;
            }
            if round == 0 {
                self.join(cast.last, self.first);
            }
            wait_ms(200).await;
            if !self.client.held_by(cast.last, deleted).await.is_empty() {
                break;
            }
        }
        self.cut(cast.last, self.first);
        wait_ms(NOTICED_MS).await;
        self.client.clear_alone(cast.last, deleted).await;
        for set in &sets {
            self.keys.extend(self.client.parts_of(set));
        }
        let keeps = |node: &Node| !node.keyspace.handoff.is_empty();
        let mut outsiders = cast.outsiders.iter().copied();
        if let Some(holder) = outsiders.find(|host| self.at(*host, keeps) == Some(true)) {
            self.strike(&Fault::Wipe(holder));
        }
    }

    /// The first node increments and restarts. Then both sides of a network partition increment (F12). One side also
    /// adds a member again while the other removes it, which the dot oracle checks.
    pub(super) async fn both_count(&mut self) {
        let keys = self.fresh("n");
        let of_sets =
            |command| [0, 1, 2, 3, 4, 5].map(|set| words(&format!("{command} w:s{set} m")));
        drop(Link::to(self.first).ask(&of_sets("SADD")).await);
        for _ in 0..3 {
            self.burst(self.first, Each::Count, &keys).await;
        }
        self.strike(&Fault::Kill(self.first));
        self.director.machine(self.first, Machine::restart);
        self.strike(&self.pair());
        wait_ms(2 * NOTICED_MS).await;
        for (node, command) in [(self.first, "SREM"), (self.third(), "SADD")] {
            self.burst(node, Each::Count, &keys).await;
            drop(Link::to(node).ask(&of_sets(command)).await);
        }
    }

    /// Without faults, WATCH must notice another client's change, even one that only removes data (G1).
    pub(super) async fn watched(&mut self) {
        let (mut watcher, mut writer) = (Link::to(self.first), Link::to(self.second));
        for (made, changed) in [
            ("SADD w:s a b", "SREM w:s a"),
            ("RPUSH w:l a b", "LPOP w:l"),
            ("HSET w:h a 1 b 2", "HDEL w:h a"),
            ("ZADD w:z 1 a 2 b", "ZINCRBY w:z 1 a"),
            ("SET w:p a", "DEL w:p"),
        ] {
            let key = made.split(' ').nth(1).unwrap_or_default();
            drop(writer.ask(&[words(made)]).await);
            drop(watcher.ask(&[words(&format!("WATCH {key}"))]).await);
            let change = writer.ask(&[words(changed)]).await.unwrap_or_default();
            let transaction = ["MULTI", &format!("DEL {key}"), "EXEC"].map(words);
            let replies = watcher.ask(&transaction).await.unwrap_or_default();
            let is_changed = matches!(change.first(), Some(Reply::Integer(1) | Reply::Bulk(_)));
            if is_changed && matches!(replies.last(), Some(Reply::Array(_))) {
                let text = format!("EXEC ran after {changed}");
                self.director
                    .violate("a watched key that changes is noticed", text);
            }
        }
    }
}
