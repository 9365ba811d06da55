//! Drills of layout changes with strict quorums: a read returns the acknowledged write on any node and under any layout
//! (counterexample F11).

use tokio::task::{JoinHandle, spawn_local};

use super::order::finish;
use super::{Drill, NOTICED_MS, tell, wait_ms};
use crate::env::net::simulated::Host;
use crate::node::Node;
use crate::node::control::rebalance::Step;
use crate::sim::client::{Each, Quorum};
use crate::sim::link::Link;
use crate::sim::plan::Fault;
use crate::sim::reply::words;

/// Longer than one step of a layout change, unless it waits for an unreachable node.
pub(super) const STEP_MS: u64 = 8_000;

/// Lowers the weight of `whom`, so that it hands over nearly all its partitions.
pub(super) async fn lower_weight(at: Host, whom: Host) {
    tell(at, &format!("RING STAGE WEIGHT n{whom} 0.1 NOW")).await;
}

impl Drill<'_> {
    /// Whether a node knows of a layout change, but still reads under the old layout.
    fn waits_for_data(&self, host: Host) -> bool {
        let report = self.at(host, |node| node.transfers.report()).flatten();
        report.is_some_and(|report| report.step != Step::Switch)
    }

    /// The first node hands over most of its partitions, and learns of each step late. Some keys are written throughout
    /// and read on that node. Others are only read, on the new owners (F11).
    pub(super) async fn moving(&mut self) {
        let (resting, written) = (self.fresh("p"), self.fresh("p"));
        let (first, second) = (self.first, self.second);
        self.client
            .burst(second, Quorum::Uneven, Each::Set, &resting)
            .await;
        let mut others = self.others.clone();
        others.push(second);
        self.slow(first, 80);
        let readers = [
            self.meanwhile(others, Quorum::Uneven, Each::Get, resting, 30),
            self.meanwhile(vec![first], Quorum::Uneven, Each::Get, written.clone(), 50),
        ];
        lower_weight(second, first).await;
        while !readers.iter().all(JoinHandle::is_finished) {
            self.client
                .burst(second, Quorum::Uneven, Each::Set, &written)
                .await;
            wait_ms(20).await;
        }
    }

    /// Both sides of a cut commit a layout, because their operators have waived the majority.
    pub(super) async fn dispute(&mut self) {
        let keys = self.fresh("p");
        self.burst(self.first, Each::Set, &keys).await;
        self.strike(&Fault::Split(vec![self.first, self.second]));
        for node in [self.first, self.third()] {
            let commit = format!("RING STAGE WEIGHT n{node} 0.4 NOW");
            let requests = ["QUORUM W 1", &commit].map(words);
            drop(Link::to(node).ask(&requests).await);
        }
        wait_ms(1_000).await;
    }

    /// The first node learns of a change late, and keeps writing under the old layout. It cannot reach the new owner,
    /// which is read as soon as it serves reads.
    pub(super) async fn late_writer(&mut self) {
        let Some(cast) = self.cast() else { return };
        let heir = cast.outsiders.first().copied().unwrap_or(cast.kept);
        self.slow(self.first, 80);
        self.cut(self.first, heir);
        wait_ms(NOTICED_MS).await;
        let (tags, mut keys, mut bursts) = (self.fresh("p"), Vec::new(), Vec::new());
        // The writes must go on while the command waits for its ballot and for the first node.
        bursts.push(spawn_local(lower_weight(cast.last, cast.last)));
        let mut has_begun = false;
        for round in 0..STEP_MS / 80 {
            match (has_begun, self.waits_for_data(heir)) {
                (true, false) => break,
                (_, waits) => has_begun = waits,
            }
            let new: Vec<String> = tags
                .iter()
                .map(|tag| format!("p:{{{tag}}}{round}"))
                .collect();
            keys.extend(new.clone());
            bursts.push(self.beside(self.first, Quorum::Uneven, Each::Set, new));
            wait_ms(80).await;
        }
        self.keys.extend(keys.iter().cloned());
        self.client
            .burst(heir, Quorum::Uneven, Each::Get, &keys)
            .await;
        for burst in bursts {
            finish(burst).await;
        }
    }

    /// An owner hands over its partition, and is cut off before it learns that the transfer is complete. The others
    /// switch to the new layout, while it is read under the old one.
    pub(super) async fn late_reader(&mut self) {
        let Some(cast) = self.cast() else { return };
        let key = self.key(&cast, "p");
        self.client
            .burst(self.first, Quorum::Uneven, Each::Set, &key)
            .await;
        // A new owner needs two old owners, but reaches only one.
        let stay = [self.first, cast.kept];
        let apart = cast
            .outsiders
            .iter()
            .flat_map(|new| stay.map(|old| (*new, old)));
        let apart: Vec<(Host, Host)> = apart.collect();
        apart.iter().for_each(|(new, old)| self.cut(*new, *old));
        lower_weight(cast.last, cast.last).await;
        let giver = self.at(cast.last, |node| node.id);
        let has_given = |node: &Node| {
            let report = node.transfers.report();
            let transfer = report.filter(|report| report.step == Step::Transfer);
            transfer.is_some_and(|report| !report.waits_for.iter().any(|id| Some(*id) == giver))
        };
        self.until(STEP_MS, |drill| {
            drill.at(cast.kept, has_given) == Some(true)
        })
        .await;
        apart.iter().for_each(|(new, old)| self.join(*new, *old));
        self.strike(&Fault::Split(vec![cast.last]));
        wait_ms(STEP_MS).await;
        self.client
            .burst(self.first, Quorum::Uneven, Each::Set, &key)
            .await;
        wait_ms(1).await;
        self.client
            .burst(cast.last, Quorum::Uneven, Each::Get, &key)
            .await;
    }

    /// A node receives partitions over slow links, but learns of the change over a fast one. It is read as soon as it
    /// considers the change complete.
    pub(super) async fn slow_heir(&mut self) {
        let Some(cast) = self.cast() else { return };
        let keys = self.fresh("p");
        self.client
            .burst(self.first, Quorum::Uneven, Each::Set, &keys)
            .await;
        let heir = cast.outsiders.first().copied().unwrap_or(cast.kept);
        self.cut(self.first, heir);
        for owner in [cast.kept, cast.last] {
            self.strike(&Fault::Slow(heir, owner, 150));
        }
        wait_ms(NOTICED_MS).await;
        lower_weight(cast.last, cast.last).await;
        self.until(STEP_MS, |drill| drill.waits_for_data(heir))
            .await;
        self.until(2 * STEP_MS, |drill| !drill.waits_for_data(heir))
            .await;
        self.client
            .burst(heir, Quorum::Uneven, Each::Get, &keys)
            .await;
    }
}
