//! Drills of durability: an acknowledged write has W real copies, and a superseded one does not return.

use super::{Drill, FAR_AHEAD_MS, NOTICED_MS, wait_ms};
use crate::env::clock::simulated_ms;
use crate::node::Node;
use crate::sim::client::{Each, Quorum};
use crate::sim::link::Link;
use crate::sim::machine::Machine;
use crate::sim::plan::Fault;
use crate::sim::reply::words;

impl Drill<'_> {
    /// The first node writes before and after it detects a network partition. Then it loses its disk, and the second
    /// node is killed.
    async fn written_apart(&mut self, side: Fault) {
        let (early, late) = (self.fresh("p"), self.fresh("p"));
        self.strike(&side);
        self.burst(self.first, Each::Set, &early).await;
        wait_ms(NOTICED_MS).await;
        self.burst(self.first, Each::Set, &late).await;
        wait_ms(2_000).await;
        self.lose_first();
        self.strike(&Fault::Kill(self.second));
    }

    /// Runs `written_apart` with the first node isolated.
    pub(super) async fn lone_writer(&mut self) {
        self.written_apart(Fault::Split(vec![self.first])).await;
    }

    /// Runs `written_apart` with the first two nodes cut off from the rest.
    pub(super) async fn lost_half(&mut self) {
        self.written_apart(self.pair()).await;
    }

    /// Like `lost_half`, after the second node's commit log has failed.
    pub(super) async fn failed_half(&mut self) {
        self.strike(&Fault::BrokenLog(self.second));
        self.written_apart(self.pair()).await;
    }

    /// Destroys the first node's disk and its unsent network data.
    fn lose_first(&mut self) {
        self.strike(&Fault::PowerLoss(self.first, 0));
        self.strike(&Fault::Wipe(self.first));
    }

    /// A network partition between the first two nodes and the rest.
    pub(super) fn pair(&self) -> Fault {
        Fault::Split(vec![self.first, self.second])
    }

    /// The first node reaches only one fallback, whose slow links to the others then return. Its last write is still on
    /// its way, and overwrites a hint that is being delivered (counterexample F8). The first node is destroyed as soon
    /// as the fallback has no hints.
    pub(super) async fn bridge(&mut self) {
        let Some(cast) = self.cast() else { return };
        let key = self.key(&cast, "p");
        let bridge = cast.outsiders.first().copied().unwrap_or(cast.kept);
        let mut others = self.director.staying();
        others.retain(|it| ![self.first, bridge].contains(it));
        for &other in &others {
            self.cut(self.first, other);
            self.cut(bridge, other);
            self.strike(&Fault::Slow(bridge, other, 100));
        }
        self.strike(&Fault::Slow(self.first, bridge, 60));
        wait_ms(NOTICED_MS).await;
        self.burst(self.first, Each::Set, &key).await;
        for other in others {
            self.join(bridge, other);
        }
        let keeps = |node: &Node| {
            node.keyspace
                .handoff
                .kept()
                .iter()
                .any(|(_, kept)| kept.hints > 0)
        };
        // Longer than the interval between hint deliveries.
        let until_ms = simulated_ms() + 12_000;
        while simulated_ms() < until_ms {
            self.burst(self.first, Each::Set, &key).await;
            wait_ms(1).await;
            if self.at(bridge, keeps) != Some(true) {
                break;
            }
        }
        self.lose_first();
    }

    /// The first node restarts on a disk that lacks its last writes, and writes siblings before it learns of them (F1).
    pub(super) async fn amnesia(&mut self) {
        let keys = self.fresh("c");
        self.strike(&Fault::OldCopy(self.first));
        self.burst(self.first, Each::Sibling, &keys).await;
        self.strike(&Fault::Split(vec![self.first]));
        self.director.machine(self.first, Machine::put_back);
        self.director.machine(self.first, Machine::restart);
        wait_ms(2 * NOTICED_MS).await;
        self.client
            .burst(self.first, Quorum::Alone, Each::Sibling, &keys)
            .await;
    }

    /// Two isolated nodes with lagging clocks write after the others have run FLUSHDB (F7).
    pub(super) async fn flush_beside_cut(&mut self) {
        let keys = self.fresh("f");
        self.strike(&self.pair());
        self.strike(&Fault::Clock(self.third(), FAR_AHEAD_MS));
        wait_ms(NOTICED_MS).await;
        drop(
            Link::to(self.third())
                .ask(&["SELECT 1", "QUORUM R 1", "FLUSHDB"].map(words))
                .await,
        );
        self.burst(self.first, Each::Set, &keys).await;
    }
}
