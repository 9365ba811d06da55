//! Random runs of strong keys beside ordinary ones, through overlapping faults and membership changes.

mod group;
mod journal;

use std::rc::Rc;

pub(super) use self::group::Group;
use self::journal::Journal;
use super::tally::{COUNTS_ONCE, Tally};
use super::{Ended, Run, Variant, schedule};
use crate::config::Durability;
use crate::env::net::simulated::{Delay, Host};
use crate::env::rng::Sampler;
use crate::sim::direct::Outcome;
use crate::sim::linearizability::UNCHECKED_PREFIX;
use crate::sim::machine::Shape;
use crate::sim::operate::{Change, present};
use crate::sim::plan::{self, Fault, PARTITIONS};

pub(super) const POLICY: &str = "POLICY SET strong: STRONG";

const GROUPS: usize = 5;

const OUTAGES: usize = 6;

/// Recovery delivers a leftover decision after 10 s, which must change nothing.
const LATE_EFFECTS_MS: u64 = 12_000;

struct Clients {
    groups: [Group; GROUPS],
    journal: Journal,
    ordinary: Tally,
    /// The run's settings let faults lose acknowledged writes of ordinary keys.
    is_lossy: bool,
    /// Keys expire during the run. The clocks are then exact, because expiry is linearizable only without skew.
    has_short_ttls: bool,
}

/// Runs strong keys under the faults of a seed.
pub fn simulate_strong(seed: u64, variant: Variant) -> Outcome {
    let mut random = Sampler::seeded(seed ^ 0x5790);
    let machines = 3 + random.below(3) as u8;
    let mut changes = plan::changes(seed, machines);
    changes.retain(|(_, change)| machines > 3 || !matches!(change, Change::Leave(_)));
    // The changes were planned for a longer run.
    changes.iter_mut().for_each(|(after, _)| *after /= 3);
    let shape = Shape {
        machines,
        spares: changes.iter().filter(|(_, change)| change.adds()).count() as u8,
        durability: if random.below(2) == 0 {
            Durability::Always
        } else {
            Durability::Everysec
        },
        sloppy: random.below(4) != 0,
        partitions: PARTITIONS,
        cache_bytes: plan::cache_bytes(seed),
    };
    let delay = Delay {
        least_ms: 1,
        more_ms: random.below(4) as u64,
    };
    let has_short_ttls = seed % 4 == 3;
    let mut outages = outages(&mut random, machines);
    outages.retain(|faults| !(has_short_ttls && matches!(faults.as_slice(), [Fault::Clock(..)])));
    let body = async move |run: Rc<Run>| {
        run.log(&format!("{shape:?}"));
        if !has_short_ttls {
            run.skew_clocks();
        }
        run.form().await;
        let w = *run.pick(&[2_u8, 2, 2, 2, 3]);
        let clients = Rc::new(Clients {
            groups: std::array::from_fn(|_| Group::new(&run)),
            journal: Journal::create(&run).await,
            ordinary: Tally::new(UNCHECKED_PREFIX),
            is_lossy: shape.durability != Durability::Always,
            has_short_ttls,
        });
        // The policy is set on existing data.
        for group in clients.groups.iter().cycle().take(3 * GROUPS) {
            group.command(&run, run.any_node()).await;
        }
        run.set_policy(variant, POLICY).await;
        tokio::join!(
            schedule::drive(&run, outages, &clients, Clients::step),
            schedule::operate(&run, changes),
            change_w(&run, w),
        );
        clients.check(&run).await;
    };
    Run::simulate((seed, random), (shape, delay), variant.bug(), false, body)
}

/// Strong keys must survive a power loss under any `storage.durability`, and one lost disk.
fn outages(random: &mut Sampler, machines: u8) -> Vec<Vec<Fault>> {
    let mut losses = 1;
    let outage = |_| {
        if random.below(16) == 0 {
            return (0..machines)
                .map(|host| Fault::PowerLoss(host, random.bits()))
                .collect();
        }
        match plan::fault(random, machines, Durability::Always, &mut losses) {
            // A node cannot detect so recent a copy, and the guarantee excludes that.
            Fault::OldCopy(host) => vec![Fault::Wipe(host)],
            fault => vec![fault],
        }
    };
    (0..OUTAGES).map(outage).collect()
}

async fn change_w(run: &Run, w: u8) {
    run.cluster.wait_ms(run.below(5_000) as u64).await;
    let command = format!("CONFIG SET cluster.w {w}");
    let reply = run.cluster.ask(run.any_node(), &command).await;
    run.log(&format!("{command}: {reply}"));
}

impl Clients {
    async fn step(&self, run: &Run, node: Host) {
        if self.has_short_ttls && run.below(8) == 0 {
            run.pick(&self.groups).expire_soon(run, node).await;
        } else if run.below(11) == 0 {
            self.journal.append(run, node).await;
        } else if run.below(12) == 0 {
            let (id, key, amount) = self.ordinary.begin();
            let ended = run
                .send(node, &format!("INCRBY {key} {amount}"))
                .await
                .ended();
            if !self.is_lossy || ended == Ended::Refused {
                self.ordinary.end(id, ended);
            }
        } else {
            let tally = (!self.is_lossy).then_some(&self.ordinary);
            run.pick(&self.groups).step(run, node, tally).await;
        }
    }

    async fn check(&self, run: &Run) {
        for group in &self.groups {
            group.read_all(run).await;
            group.command(run, run.any_node()).await;
        }
        run.cluster.wait_ms(LATE_EFFECTS_MS).await;
        for group in &self.groups {
            group.read_all(run).await;
            group.check(run);
        }
        self.journal.check(run).await;
        let counts = async || {
            let node = *run.pick(&present(&run.cluster.machines));
            self.ordinary.check(run, node).await
        };
        run.eventually(COUNTS_ONCE, counts).await;
    }
}
