//! Drills of tombstone GC: deleted data does not return, and no node treats an unseen write as deleted.

use std::sync::atomic::Ordering::Relaxed;

use super::cast::Cast;
use super::layouts::{STEP_MS, lower_weight};
use super::{Drill, FAR_AHEAD_MS, NOTICED_MS, wait_ms};
use crate::env::clock::simulated_ms;
use crate::env::net::simulated::Host;
use crate::node::Node;
use crate::sim::client::{Each, Quorum};
use crate::sim::link::Link;
use crate::sim::machine::Machine;
use crate::sim::plan::Fault;
use crate::sim::reply::{Reply, words};
use crate::sim::script::restore_requests;

/// Long enough for floors to rise and tombstones to be collected.
const FORGOTTEN_MS: u64 = 15_000;

/// Long enough for a floor to rise on a node without tombstones, which skips most periods of GC.
const IDLE_RISE_MS: u64 = 50_000;

/// Some rules of GC apply only after the routing table has been unchanged for this long.
const STABLE_MS: u64 = 60_000;

impl Drill<'_> {
    /// Two isolated nodes write, and stay cut off long enough for the others to collect their own tombstones (G2).
    pub(super) async fn long_cut(&mut self) {
        let (keys, dead) = (self.fresh("p"), self.fresh("c"));
        self.strike(&self.pair());
        self.strike(&Fault::Clock(self.third(), FAR_AHEAD_MS));
        wait_ms(NOTICED_MS).await;
        self.burst(self.first, Each::Set, &keys).await;
        for each in [Each::Sibling, Each::Delete] {
            self.burst(self.third(), each, &dead).await;
        }
        wait_ms(FORGOTTEN_MS).await;
    }

    /// While the first node is cut off for a long time, its last writes are deleted or replaced by expiring values
    /// (F3).
    pub(super) async fn absence(&mut self) {
        let (deleted, passed) = (self.fresh("c"), self.fresh("c"));
        let both = [deleted.as_slice(), &passed].concat();
        self.burst(self.first, Each::Sibling, &both).await;
        self.strike(&Fault::Split(vec![self.first]));
        wait_ms(NOTICED_MS).await;
        self.burst(self.second, Each::Delete, &deleted).await;
        self.burst(self.second, Each::Pass, &passed).await;
        wait_ms(FORGOTTEN_MS).await;
    }

    /// All owners collect a tombstone. Then an older backup is restored, and one owner restarts on an older disk (F3).
    pub(super) async fn old_disk(&mut self) {
        let (forgotten, recent) = (self.fresh("c"), self.fresh("c"));
        let keys = [forgotten.as_slice(), &recent].concat();
        self.burst(self.second, Each::Sibling, &keys).await;
        self.strike(&Fault::OldCopy(self.first));
        let backup = self.back_up(&forgotten).await;
        self.burst(self.second, Each::Delete, &forgotten).await;
        wait_ms(STABLE_MS + FORGOTTEN_MS).await;
        self.burst(self.second, Each::Delete, &recent).await;
        let restored = Link::to(self.third())
            .ask(&backup)
            .await
            .unwrap_or_default();
        let restored = restored.iter().filter_map(Reply::bulk).count();
        self.director
            .outcome
            .faults
            .insert("record of an old backup", restored as u64);
        self.director.machine(self.first, Machine::put_back);
    }

    /// Backs up these keys' partitions on the first node. Returns the requests that restore the drill's keys from that
    /// backup.
    async fn back_up(&self, keys: &[String]) -> Vec<Vec<Vec<u8>>> {
        let of = |key: &String| {
            self.at(self.first, |node| {
                node.keyspace.partition_of(key.as_bytes())
            })
        };
        let partitions = keys.iter().filter_map(of).map(|id| id.0);
        let is_wanted = |key: &[u8]| self.keys.contains(&*String::from_utf8_lossy(key));
        restore_requests(self.first, partitions, is_wanted).await
    }

    /// The first node writes and increments, then hands its partitions over and releases them. Once cut off, it does
    /// both again as a fallback without the old data (F1b, G3).
    pub(super) async fn stand_in(&mut self) {
        let (keys, counters) = (self.fresh("c"), self.fresh("n"));
        self.burst(self.first, Each::Sibling, &keys).await;
        for _ in 0..3 {
            self.burst(self.first, Each::Count, &counters).await;
        }
        lower_weight(self.second, self.first).await;
        wait_ms(FORGOTTEN_MS + NOTICED_MS).await;
        self.strike(&Fault::Split(vec![self.first]));
        wait_ms(NOTICED_MS).await;
        self.client
            .burst(self.first, Quorum::Alone, Each::Sibling, &keys)
            .await;
        self.client
            .burst(self.first, Quorum::Alone, Each::Count, &counters)
            .await;
    }

    /// An owner that has missed a write starts a repair, and is cut off before it receives the write (G2).
    pub(super) async fn interrupted(&mut self) {
        let Some(cast) = self.cast() else { return };
        let key = self.key(&cast, "p");
        // If it were only cut off, it would claim the seat, and that claim's sync would bring it the write.
        self.strike(&Fault::Kill(cast.last));
        wait_ms(NOTICED_MS).await;
        self.burst(self.first, Each::Set, &key).await;
        delete_for(self.first, &cast, STEP_MS).await;
        // It still reaches the other members, because a node without peers holds its floors.
        self.cut(cast.last, self.first);
        self.strike(&Fault::Slow(cast.last, cast.kept, 40));
        self.director.machine(cast.last, Machine::restart);
        let repairs = |node: &Node| node.repairs.running.load(Relaxed) > 0;
        self.until(STEP_MS, |drill| drill.at(cast.last, repairs) == Some(true))
            .await;
        self.cut(cast.last, cast.kept);
        wait_ms(IDLE_RISE_MS).await;
    }
}

/// Creates tombstones for `ms`, because floors rise quickly only while some exist. The oracle ignores these keys.
async fn delete_for(node: Host, cast: &Cast, ms: u64) {
    let until = simulated_ms() + ms;
    while simulated_ms() < until {
        let key = cast.key("x", simulated_ms() as usize);
        let lines = [
            "QUORUM R 1 W 1",
            &format!("SET {key} v"),
            &format!("DEL {key}"),
        ];
        drop(Link::to(node).ask(&lines.map(words)).await);
        wait_ms(500).await;
    }
}
