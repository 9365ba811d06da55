//! Drills after which what was acknowledged must be there, and what was superseded must not: W copies were W copies,
//! and nobody takes a write for dead that it has never seen.

use super::{Drill, FAR_AHEAD_MS, NOTICED_MS, wait_ms};
use crate::sim::client::{Each, Quorum};
use crate::sim::link::Link;
use crate::sim::machine::Machine;
use crate::sim::plan::Fault;
use crate::sim::reply::words;

/// Long enough for floors to rise, and for what is dead to be forgotten.
const FORGOTTEN_MS: u64 = 15_000;

impl Drill<'_> {
    /// The first node writes before it has noticed a cut, and afterwards. Then it is lost, and the second one's memory.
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

    pub(super) async fn lone_writer(&mut self) {
        self.written_apart(Fault::Split(vec![self.first])).await;
    }

    pub(super) async fn lost_half(&mut self) {
        self.written_apart(self.pair()).await;
    }

    pub(super) async fn failed_half(&mut self) {
        self.strike(&Fault::BrokenLog(self.second));
        self.written_apart(self.pair()).await;
    }

    /// Its disk is gone, and what its system had yet to send.
    fn lose_first(&mut self) {
        self.strike(&Fault::PowerLoss(self.first, 0));
        self.strike(&Fault::Wipe(self.first));
    }

    /// The first two against the rest.
    fn pair(&self) -> Fault {
        Fault::Split(vec![self.first, self.second])
    }

    /// The first node reaches the second alone, which slowly reaches all: what that keeps for others is on its way to them
    /// while it is written anew (counterexample F8). Each key is written last at another moment.
    pub(super) async fn bridge(&mut self) {
        let keys = self.fresh("p");
        for other in self.others.clone() {
            self.strike(&Fault::OneWay(self.first, other));
            self.strike(&Fault::OneWay(other, self.first));
            self.strike(&Fault::Slow(self.second, other, 60));
        }
        wait_ms(NOTICED_MS).await;
        for done in 0..keys.len() {
            let left = keys.get(done..).unwrap_or_default();
            self.burst(self.first, Each::Set, left).await;
            wait_ms(1 + self.chance.below(100) as u64).await;
        }
        wait_ms(1_000).await;
        self.lose_first();
    }

    /// The first node comes back on a disk that lacks its last writes, and writes beside them before it hears of them (F1).
    pub(super) async fn amnesia(&mut self) {
        let keys = self.fresh("c");
        self.strike(&Fault::OldCopy(self.first));
        self.burst(self.first, Each::Sibling, &keys).await;
        self.strike(&Fault::Split(vec![self.first]));
        self.director.machine(self.first, Machine::put_back);
        self.director.machine(self.first, Machine::restart);
        wait_ms(2 * NOTICED_MS).await;
        let alone = (self.first, Quorum::Alone);
        self.client.burst(alone, Each::Sibling, &keys).await;
    }

    /// What two write stays away from the others for as long as those need to forget what they delete (G2).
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

    /// Two write after the others have flushed, by clocks that are behind (F7).
    pub(super) async fn flush_beside_cut(&mut self) {
        let keys = self.fresh("f");
        self.strike(&self.pair());
        self.strike(&Fault::Clock(self.third(), FAR_AHEAD_MS));
        wait_ms(NOTICED_MS).await;
        drop(
            Link::to(self.third())
                .ask(&["SELECT 1", "FLUSHDB"].map(words))
                .await,
        );
        self.burst(self.first, Each::Set, &keys).await;
    }

    /// What the first node has just written is deleted, or overwritten by what expires, while it is away for long (F3).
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
}
