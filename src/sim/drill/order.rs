//! Drills of ordering with strict quorums: a read returns the acknowledged write, the later of two writes wins, and no
//! two increments return the same number.

use std::rc::Rc;

use tokio::task::{JoinHandle, spawn_local};

use super::{Drill, FAR_AHEAD_MS, NOTICED_MS, wait_ms};
use crate::env::clock::simulated_ms;
use crate::env::net::simulated::Host;
use crate::sim::client::{Client, Each, Quorum};
use crate::sim::machine::Machine;
use crate::sim::plan::Fault;

/// How long background clients run.
const MEANWHILE_MS: u64 = 6_000;

impl Drill<'_> {
    /// The first node sets a TTL on a value that the others have overwritten (counterexample F13).
    pub(super) async fn late_deadline(&mut self) {
        let keys = self.fresh("p");
        self.burst(self.first, Each::Set, &keys).await;
        self.strike(&Fault::Split(vec![self.first]));
        self.strike(&Fault::Clock(self.first, FAR_AHEAD_MS));
        wait_ms(NOTICED_MS).await;
        self.burst(self.second, Each::Set, &keys).await;
        self.client
            .burst(self.first, Quorum::Alone, Each::Prolong, &keys)
            .await;
    }

    /// The second node receives nothing from the first, whose clock is ahead, and writes after it (F5, F6).
    pub(super) async fn skew(&mut self) {
        let keys = self.fresh("p");
        self.strike(&Fault::OneWay(self.first, self.second));
        self.strike(&Fault::Clock(self.first, FAR_AHEAD_MS));
        wait_ms(NOTICED_MS).await;
        for node in [self.first, self.second] {
            self.burst(node, Each::Set, &keys).await;
            wait_ms(1).await;
        }
    }

    /// Sends one burst in the background.
    pub(super) fn beside(
        &mut self,
        host: Host,
        quorum: Quorum,
        each: Each,
        keys: Vec<String>,
    ) -> JoinHandle<()> {
        let notes = Rc::clone(&self.director.notes);
        let mut client = Client::new(104, host, self.rng.bits(), notes);
        spawn_local(async move { client.burst(host, quorum, each, &keys).await })
    }

    /// Sends a burst every `apart_ms` to these nodes in turn, without waiting for replies. The task ends when all are
    /// answered.
    pub(super) fn meanwhile(
        &mut self,
        nodes: Vec<Host>,
        quorum: Quorum,
        each: Each,
        keys: Vec<String>,
        apart_ms: u64,
    ) -> JoinHandle<()> {
        let (notes, seed) = (Rc::clone(&self.director.notes), self.rng.bits());
        let keys = Rc::new(keys);
        spawn_local(async move {
            let mut bursts = Vec::new();
            for node in nodes
                .into_iter()
                .cycle()
                .take((MEANWHILE_MS / apart_ms) as usize)
            {
                let mut client = Client::new(104, node, seed, Rc::clone(&notes));
                let keys = Rc::clone(&keys);
                bursts.push(spawn_local(async move {
                    client.burst(node, quorum, each, &keys).await;
                }));
                wait_ms(apart_ms).await;
            }
            for burst in bursts {
                finish(burst).await;
            }
        })
    }

    /// Starts clients that increment through the first three nodes.
    async fn counting(&mut self) -> JoinHandle<()> {
        let (keys, nodes) = (self.fresh("n"), vec![self.first, self.second, self.third()]);
        let clients = self.meanwhile(nodes, Quorum::Usual, Each::Count, keys, 60);
        wait_ms(300).await;
        clients
    }

    /// The first node dies before the second has its last writes, and returns without the others' later writes (G4,
    /// F9).
    pub(super) async fn failover(&mut self) {
        let clients = self.counting().await;
        for other in self.others.clone() {
            self.strike(&Fault::Slow(self.second, other, 60));
        }
        self.strike(&Fault::OneWay(self.first, self.second));
        wait_ms(250).await;
        self.strike(&Fault::Kill(self.first));
        wait_ms(1_500).await;
        self.director.heal();
        finish(clients).await;
    }

    /// The first two nodes cannot reach each other, but all others reach both. The seat alternates, so two increments
    /// may return the same number (`docs/internals/seats.md`). Each must still count.
    pub(super) async fn rivals(&mut self) {
        let clients = self.counting().await;
        self.ordered_until_ms = simulated_ms();
        self.strike(&Fault::OneWay(self.first, self.second));
        self.strike(&Fault::OneWay(self.second, self.first));
        wait_ms(2_500).await;
        self.director.heal();
        finish(clients).await;
    }

    /// The second node is read before an acknowledged write has reached it.
    pub(super) async fn lagging(&mut self) {
        let keys = self.fresh("p");
        self.strike(&Fault::Slow(self.first, self.second, 150));
        for _ in 0..3 {
            self.burst(self.first, Each::Set, &keys).await;
            wait_ms(1).await;
            self.burst(self.second, Each::Get, &keys).await;
        }
    }

    /// The first node is read as soon as it restarts with an empty disk.
    pub(super) async fn emptied(&mut self) {
        let keys = self.fresh("p");
        self.client
            .burst(self.first, Quorum::Uneven, Each::Set, &keys)
            .await;
        self.strike(&Fault::Wipe(self.first));
        self.director.machine(self.first, Machine::restart);
        for _ in 0..20 {
            wait_ms(100).await;
            self.client
                .burst(self.first, Quorum::Uneven, Each::Get, &keys)
                .await;
        }
    }
}

pub(super) async fn finish(client: JoinHandle<()>) {
    // The panic hook counts a client's panic, which fails the run.
    let _ = client.await;
}
