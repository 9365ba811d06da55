//! The plan of a run, derived from its seed: the cluster's shape and the sequence of faults.

use std::time::Duration;

use super::machine::Shape;
use super::network_faults::{NetworkFault, has_network_faults};
use super::operate::Change;
use crate::config::Durability;
use crate::env::net::simulated::{Delay, Host};
use crate::env::rng::Sampler;

/// A fault to inject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// kill -9; the node starts again afterwards.
    Kill(Host),
    /// A power loss. Unsynced bytes are lost or torn, and connections are not closed.
    PowerLoss(Host, u64),
    /// SIGSTOP.
    Stop(Host),
    /// A network partition between these nodes and the rest.
    Split(Vec<Host>),
    /// Cuts the link from the first node to the second, in that direction only.
    OneWay(Host, Host),
    /// A slow link, both ways.
    Slow(Host, Host, u64),
    /// Resets the connections between two nodes, and loses the bytes in flight.
    Reset(Host, Host),
    /// Offsets a wall clock from the true time, in milliseconds.
    Clock(Host, i64),
    /// The log fails; the node starts again afterwards.
    BrokenLog(Host),
    /// The node is killed, and an old copy of its disk comes back.
    OldCopy(Host),
    /// The node is killed, and its data is gone.
    Wipe(Host),
    /// A fault of the network that is no cut.
    Network(NetworkFault),
}

impl Fault {
    /// For the report.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Kill(_) => "kill -9",
            Self::PowerLoss(..) => "power loss",
            Self::Stop(_) => "standstill",
            Self::Split(_) => "partition",
            Self::OneWay(..) => "one-way cut",
            Self::Slow(..) => "slow link",
            Self::Reset(..) => "connections broken",
            Self::Clock(..) => "clock set",
            Self::BrokenLog(_) => "log failed",
            Self::OldCopy(_) => "old copy of the disk",
            Self::Wipe(_) => "data wiped",
            Self::Network(fault) => fault.name(),
        }
    }
}

/// A fault with its time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Strike {
    /// The delay after the start of the previous fault.
    pub after: Duration,
    /// The fault to inject.
    pub fault: Fault,
    /// The fault's duration.
    pub lasts: Duration,
}

/// A data loss at the end of the fault phase.
#[derive(Clone, Debug)]
pub(super) struct Lost {
    /// The nodes that are cut off beforehand. The first loses its data.
    pub(super) side: Vec<Host>,
    /// How long before the end the cut begins. The shorter choice leaves no time to detect it.
    pub(super) cut_ms: u64,
    /// All nodes are killed at that moment, so copies that are only in memory are lost.
    pub(super) kills: bool,
    /// The second node's commit log fails at the cut, so its later acknowledgements must not count.
    pub(super) breaks_log: bool,
}

/// Everything about a run that is chosen before it starts.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) shape: Shape,
    pub(super) usual: Delay,
    pub(super) skews_ms: Vec<i64>,
    pub(super) strikes: Vec<Strike>,
    /// Tests that acknowledged writes really had W copies.
    pub(super) lost: Option<Lost>,
    pub(super) clients: u8,
    /// The operator's changes, each with its delay after the previous one.
    pub(super) changes: Vec<(Duration, Change)>,
}

/// Time without faults at the beginning.
pub(super) const QUIET: Duration = Duration::from_secs(10);

/// Time in which faults begin.
pub(super) const BROKEN: Duration = Duration::from_mins(1);

/// The minimum number of faults per run.
pub(super) const FAULTS_MIN: usize = 10;

/// A small count, which keeps scans of all partitions short.
pub(super) const PARTITIONS: u16 = 64;

/// All keys of a run fit this cache. They are cold only after a start.
pub(super) const LARGE_CACHE_BYTES: u64 = 1 << 30;

/// Half of the runs have a small cache. The smallest has room for the filters of only some partitions.
pub(super) fn cache_bytes(seed: u64) -> u64 {
    match Sampler::seeded(seed ^ 0xc01d).below(4) {
        0 => 512,
        1 => 4_096,
        _ => LARGE_CACHE_BYTES,
    }
}

impl Plan {
    /// The plan of a seed.
    pub(super) fn of(seed: u64) -> Self {
        let mut rng = Sampler::seeded(seed ^ 0x5eed);
        let machines = 5;
        let durability = if rng.below(2) == 0 {
            Durability::Always
        } else {
            Durability::Everysec
        };
        let changes = changes(seed, machines);
        let joining = changes.iter().filter(|(_, change)| change.adds()).count() as u8;
        let shape = Shape {
            machines,
            spares: joining,
            durability,
            sloppy: rng.below(4) != 0,
            partitions: PARTITIONS,
            cache_bytes: cache_bytes(seed),
        };
        let usual = Delay {
            least_ms: 1,
            more_ms: match rng.below(4) {
                0 => 0,
                1 => 2,
                2 => 10,
                _ => 40,
            },
        };
        let skews_ms = (0..machines)
            .map(|_| match rng.below(4) {
                0 => 0,
                1 => rng.below(1_200_000) as i64 - 600_000,
                _ => rng.below(4_000) as i64 - 2_000,
            })
            .collect();
        let count = FAULTS_MIN + rng.below(8);
        let each = BROKEN.as_millis() as usize / count;
        // W = 2 survives one lost disk, but not two.
        let mut losses = 1;
        let mut strikes: Vec<Strike> = (0..count)
            .map(|_| Strike {
                after: Duration::from_millis((each / 2 + rng.below(each)) as u64),
                fault: fault(&mut rng, machines + joining, durability, &mut losses),
                lasts: Duration::from_millis(match rng.below(4) {
                    0 => 100 + rng.below(900),
                    1 => 1_000 + rng.below(3_000),
                    _ => 2_000 + rng.below(8_000),
                } as u64),
            })
            .collect();
        if has_network_faults(seed) {
            let mut rng = Sampler::seeded(seed ^ 0x0e70);
            for strike in strikes.iter_mut().step_by(2) {
                let node = rng.below(usize::from(machines)) as Host;
                strike.fault = Fault::Network(NetworkFault::draw(&mut rng, node, machines));
            }
        }
        let lost = (losses > 0 && rng.below(2) == 0).then(|| {
            let host = rng.below(usize::from(machines)) as Host;
            let other = (host + 1 + rng.below(4) as Host) % machines;
            Lost {
                side: match rng.below(3) {
                    0 => vec![host],
                    _ => vec![host, other],
                },
                cut_ms: if rng.below(3) == 0 { 500 } else { 6_000 },
                kills: rng.below(2) == 0,
                breaks_log: rng.below(4) == 0,
            }
        });
        Self {
            shape,
            usual,
            skews_ms,
            strikes,
            lost,
            clients: 5,
            changes,
        }
    }
}

/// The membership changes, which half of the runs have. With N = 3, two members may leave while another loses its data.
pub fn changes(seed: u64, machines: u8) -> Vec<(Duration, Change)> {
    let mut rng = Sampler::seeded(seed ^ 0x00c4_a26e);
    let one = rng.below(usize::from(machines)) as Host;
    let other = (one + 1 + rng.below(usize::from(machines) - 1) as Host) % machines;
    let (new, newer) = (machines, machines + 1);
    let changes = match rng.below(14) {
        0 => vec![Change::Join(new)],
        1 => vec![Change::Leave(one)],
        2 => vec![Change::Join(new), Change::Leave(one)],
        3 => vec![Change::Replace(one, new)],
        4 => vec![Change::Replace(one, new), Change::Replace(other, newer)],
        5 => {
            let percent = 30 + rng.below(200) as u32;
            vec![Change::Weight(one, percent), Change::Join(new)]
        }
        6 => vec![
            Change::Drain(one, 2_000 + rng.below(8_000) as u64),
            Change::Leave(one),
        ],
        _ => Vec::new(),
    };
    // Some changes begin before the faults, while reads are checked strictly.
    let mut wait = match rng.below(2) {
        0 => QUIET.as_millis() as usize,
        _ => 0,
    };
    let changes = changes.into_iter().map(|change| {
        let after = std::mem::replace(&mut wait, 0) + rng.below(10_000);
        (Duration::from_millis(after as u64), change)
    });
    changes.collect()
}

/// Draws a fault. `losses` counts down the disks that may still be lost.
pub fn fault(rng: &mut Sampler, machines: u8, durability: Durability, losses: &mut u32) -> Fault {
    let host = rng.below(usize::from(machines)) as u8;
    let other = (host + 1 + rng.below(usize::from(machines) - 1) as u8) % machines;
    match rng.below(22) {
        0..3 if durability == Durability::Always => Fault::PowerLoss(host, rng.bits()),
        0..5 => Fault::Kill(host),
        5..7 => Fault::Stop(host),
        7..9 => Fault::Split(vec![host]),
        9..12 => Fault::Split(vec![host, other]),
        12..14 => Fault::OneWay(host, other),
        14..16 => Fault::Slow(host, other, 20 + rng.below(400) as u64),
        18 => Fault::Clock(host, rng.below(7_200_000) as i64 - 3_600_000),
        19 => Fault::BrokenLog(host),
        20 if *losses > 0 => {
            *losses -= 1;
            Fault::OldCopy(host)
        }
        21 if *losses > 0 => {
            *losses -= 1;
            Fault::Wipe(host)
        }
        _ => Fault::Reset(host, other),
    }
}
