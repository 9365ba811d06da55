//! Partial failures for scripts: long and lossy links, slow and full disks, a lack of CPU, and zones.

use std::cell::Cell;
use std::time::Duration;

use super::script::{Cluster, script};
use crate::config::{Config, Engine, SafeWrites};
use crate::engine::sim_hooks::{flushes, gathering, indexer, slow_disk, threads};
use crate::engine::storage::DiskPart;
use crate::env::clock::simulated_ms;
use crate::env::net::simulated::{Host, with};
use crate::node::search::audit::compare_with_keys;

/// Nodes of a deployment refuse writes below this much free space.
const RESERVE_BYTES: u64 = 64 << 20;

/// The longest stall of a thread in a random run. It reorders the threads, and is too short to look like a fault.
const STALL_MAX_MS: u64 = 10;

thread_local! {
    static HAS_TWO_WORKERS: Cell<bool> = const { Cell::new(false) };
    static HAS_ONE_PARTITION: Cell<bool> = const { Cell::new(false) };
    static HAS_RESTLESS_SEATS: Cell<bool> = const { Cell::new(false) };
    static HAS_SAFE_WRITES: Cell<bool> = const { Cell::new(false) };
    static KEEPS_CLUSTER_TIME: Cell<bool> = const { Cell::new(false) };
    /// The number of zones of the running deployment. `None`: the run is no deployment.
    static ZONES: Cell<Option<u8>> = const { Cell::new(None) };
    static RELAYS: Cell<bool> = const { Cell::new(false) };
    static OVERRIDE: Cell<Option<fn(&mut Config)>> = const { Cell::new(None) };
}

/// Like [`script`], with the defaults that other scripts turn off: relays, and a reserve on the disk. Node `i` is in
/// zone `i % zones`.
pub fn deployment<T: 'static, F>(
    nodes: u8,
    zones: u8,
    body: impl FnOnce(Cluster) -> F + 'static,
) -> T
where
    F: Future<Output = T> + 'static,
{
    ZONES.set(Some(zones));
    let outcome = script(nodes, body);
    ZONES.set(None);
    outcome
}

/// Like [`script`], with the memory engine.
pub fn script_in_memory<T: 'static, F>(nodes: u8, body: impl FnOnce(Cluster) -> F + 'static) -> T
where
    F: Future<Output = T> + 'static,
{
    OVERRIDE.set(Some(|config| config.storage.engine = Engine::Memory));
    let outcome = script(nodes, body);
    OVERRIDE.set(None);
    outcome
}

/// Gives one partition to the clusters that `run` simulates.
pub fn with_one_partition<T>(run: impl FnOnce() -> T) -> T {
    HAS_ONE_PARTITION.set(true);
    let outcome = run();
    HAS_ONE_PARTITION.set(false);
    outcome
}

/// Gives the nodes that `run` simulates a second worker, which serves the requests of peers.
pub fn with_peer_worker<T>(run: impl FnOnce() -> T) -> T {
    threads::ARE_LINKS_CROSSED.set(true);
    let outcome = run();
    threads::ARE_LINKS_CROSSED.set(false);
    outcome
}

/// Lets the seats of the next scripts on this thread gather and spread every few seconds, whatever the load.
pub fn set_restless_seats(are_restless: bool) {
    HAS_RESTLESS_SEATS.set(are_restless);
}

/// Starts a run. A third of the seeds relay around broken links. In the others, and in plain scripts, a cut link stays
/// cut, as it does where no relay is available.
pub(super) fn begin(seed: u64) {
    slow_disk::reset();
    indexer::set_pause_ms(None);
    flushes::set_steps_per_flush(flushes::USUAL_STEPS);
    gathering::set_restless(HAS_RESTLESS_SEATS.get());
    threads::set_stall_max_ms(0);
    HAS_TWO_WORKERS.set(false);
    HAS_SAFE_WRITES.set(false);
    KEEPS_CLUSTER_TIME.set(false);
    RELAYS.set(ZONES.get().is_some() || seed.is_multiple_of(3));
}

/// Gives the nodes of every seventh random run two workers, makes all writes safe in two runs of eleven, and lets the
/// seats gather without a load in six of seventeen. In nine of nineteen, the nodes agree on a time despite their skewed
/// clocks. No other choice by seed has those periods.
pub(super) fn vary_settings(seed: u64) {
    KEEPS_CLUSTER_TIME.set(seed % 19 % 2 == 1);
    HAS_SAFE_WRITES.set(matches!(seed % 11, 4 | 10));
    gathering::set_restless(seed % 17 < 6);
    if seed % 7 == 5 {
        HAS_TWO_WORKERS.set(true);
        threads::set_stall_max_ms(STALL_MAX_MS);
    }
}

pub(super) fn keeps_cluster_time() -> bool {
    KEEPS_CLUSTER_TIME.get()
}

/// Changes the settings of every node that starts on this thread from now on.
pub fn override_settings(change: Option<fn(&mut Config)>) {
    OVERRIDE.set(change);
}

/// Spreads the nodes of the next runs on this thread over zones, as in a [`deployment`].
pub(super) fn set_zones(zones: Option<u8>) {
    ZONES.set(zones);
}

/// Completes the settings of a node that starts.
pub(super) fn configure(host: Host, config: &mut Config) {
    config.peer.relay = RELAYS.get();
    if HAS_TWO_WORKERS.get() || threads::ARE_LINKS_CROSSED.get() {
        config.node.workers = 2;
    }
    if HAS_ONE_PARTITION.get() {
        config.cluster.partitions = 1;
    }
    if HAS_SAFE_WRITES.get() {
        config.client.safe_writes = SafeWrites::All;
    }
    if let Some(change) = OVERRIDE.get() {
        change(config);
    }
    if let Some(zones) = ZONES.get() {
        config.node.zone = format!("z{}", host % zones);
        config.storage.reserve_bytes = RESERVE_BYTES;
    }
}

impl Cluster {
    /// Cuts the link between two nodes, in both directions.
    pub fn cut(&self, one: Host, other: Host) {
        self.deafen(one, other);
        self.deafen(other, one);
    }

    /// Sets the round trip between two nodes.
    pub fn set_round_trip(&self, one: Host, other: Host, ms: u64) {
        self.slow(one, other, ms / 2);
        self.slow(other, one, ms / 2);
    }

    /// Loses this share of the packets between two nodes, in both directions.
    pub fn lose_packets(&self, one: Host, other: Host, percent: usize) {
        with(|network| {
            network.set_loss(one, other, percent);
            network.set_loss(other, one, percent);
        });
    }

    /// Sets the time that each fsync of a running node takes.
    pub fn set_fsync(&self, node: Host, ms: u64) {
        if let Some(node) = self.at(node, |machine| machine.node()).flatten() {
            slow_disk::set(node.id, Duration::from_millis(ms));
        }
    }

    /// Makes one part of a running node's disk engine take this much longer.
    pub fn slow_down(&self, node: Host, part: DiskPart, ms: u64) {
        let node = self.at(node, |machine| machine.node()).flatten();
        if let Some(disk) = node.as_ref().and_then(|it| it.disk.as_ref()) {
            disk.slow_down(part, ms);
        }
    }

    /// Flushes a node's keys, and evicts them from its memory.
    pub async fn make_cold(&self, node: Host) {
        assert_eq!(self.ask(node, "SAVE").await, "OK");
        let node = self.at(node, |machine| machine.node()).flatten();
        if let Some(disk) = node.as_ref().and_then(|it| it.disk.as_ref()) {
            disk.empty_cache();
        }
    }

    /// Makes one in this many steps of each flusher a flush to the tree. A step takes up to a second.
    pub fn set_steps_per_flush(&self, steps: u64) {
        flushes::set_steps_per_flush(steps);
    }

    /// Sets the time that every indexer takes for a batch of keys. `None` makes it short and random.
    pub fn set_indexing_ms(&self, ms: Option<u64>) {
        indexer::set_pause_ms(ms);
    }

    /// Makes the scans of a node's LSM tree fail, or work again.
    pub fn fail_scans(&self, node: Host, fails: bool) {
        self.at(node, |machine| machine.fail_scans(fails));
    }

    /// Checks that a running node's search indexes equal ones that are built afresh from its keys.
    pub async fn audit_indexes(&self, node: Host) -> Result<(), String> {
        let task = self
            .at(node, |machine| machine.spawn(compare_with_keys))
            .flatten();
        let task = task.ok_or("the node does not run")?;
        task.await.map_err(|error| error.to_string())?
    }

    /// Leaves a node of a deployment less free space than its reserve.
    pub fn fill_disk(&self, node: Host) {
        self.at(node, |machine| machine.limit_disk(RESERVE_BYTES / 2));
    }

    /// On nodes with several workers, stalls the control task and each worker but the first at random, for up to `ms`.
    pub fn stall_threads(&self, ms: u64) {
        threads::set_stall_max_ms(ms);
    }

    /// Keeps a node's [worker for peers](with_peer_worker) busy for `ms`, as the merge of a large collection does. The
    /// node still answers probes. The work begins within 400 ms.
    pub fn occupy_worker(&self, node: Host, ms: u64) {
        if let Some(node) = self.at(node, |machine| machine.node()).flatten() {
            threads::add_long_work(node.id, ms);
        }
    }

    /// For `ms`, lets a node run only for this many milliseconds of every 100, as a CPU quota does.
    pub async fn throttle(&self, node: Host, percent: u64, ms: u64) {
        let until = simulated_ms() + ms;
        while simulated_ms() < until {
            self.stand_still(node, 100 - percent).await;
            self.wait_ms(percent).await;
        }
    }
}
