//! Random runs of `WRITES LOCAL` keys in zones that are 80 ms apart. All sites write the same keys.
//!
//! In half of the runs only the links between zones fail, so the guarantees of a healthy zone apply. In the others
//! nodes fail too, and members may change. No disk is lost, because W is 1.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::strong::{self, Group};
use super::tally::{COUNTS_ONCE, Tally};
use super::{Ended, Response, Run, Variant, eval, schedule};
use crate::config::Durability;
use crate::env::clock::simulated_ms;
use crate::env::net::simulated::{Delay, Host};
use crate::env::rng::Sampler;
use crate::sim::conditions;
use crate::sim::direct::Outcome;
use crate::sim::machine::Shape;
use crate::sim::operate::{Change, present};
use crate::sim::plan::{self, Fault, LARGE_CACHE_BYTES, PARTITIONS};

const POLICY: &str = "POLICY SET site: LWW R 1 W 1 WRITES LOCAL";

const ROUND_TRIP_MS: u64 = 80;

const OUTAGES: usize = 5;

const INCREMENT: &str = "return redis.call('INCRBY', KEYS[1], ARGV[1])";

/// The commands that add the element `$` to a collection, remove it, and list all elements.
const COLLECTIONS: [[&str; 3]; 3] = [
    [
        "RPUSH site:list $",
        "LREM site:list 0 $",
        "LRANGE site:list 0 -1",
    ],
    [
        "ZADD site:ranks 1 $",
        "ZREM site:ranks $",
        "ZRANGE site:ranks 0 -1",
    ],
    ["SADD site:set $", "SREM site:set $", "SORT_RO site:set"],
];

struct Sites {
    /// Node `i` is in zone `i % zones`.
    zones: u8,
    are_healthy: bool,
    tally: Tally,
    /// The acknowledged increments.
    increments: RefCell<Vec<Increment>>,
    /// Whether each element must be present in the end, by the command that lists it. `None`: it may be.
    elements: RefCell<BTreeMap<&'static str, Vec<Element>>>,
    strong: Option<Group>,
}

type Element = (String, Option<bool>);

#[derive(Debug)]
struct Increment {
    id: usize,
    zone: u8,
    reply: u64,
    ended_ms: u64,
}

/// Runs local keys under the faults of a seed.
pub fn simulate_sites(seed: u64, variant: Variant) -> Outcome {
    let (machines, zones): (u8, u8) = match seed / 2 % 4 {
        0 => (4, 2),
        1 => (2, 2),
        2 => (5, 2),
        _ => (4, 3),
    };
    let are_healthy = seed.is_multiple_of(2);
    let changes = if are_healthy {
        Vec::new()
    } else {
        changes(seed, machines, zones)
    };
    let shape = Shape {
        machines,
        spares: u8::from(!changes.is_empty()),
        durability: Durability::Always,
        sloppy: true,
        partitions: PARTITIONS,
        // A cold read could take as long as a round trip between zones.
        cache_bytes: if are_healthy {
            LARGE_CACHE_BYTES
        } else {
            plan::cache_bytes(seed)
        },
    };
    let delay = Delay {
        least_ms: 1,
        more_ms: 1,
    };
    let body = async move |run: Rc<Run>| {
        run.log(&format!("{machines} nodes in {zones} zones"));
        let sites = Rc::new(Sites {
            zones,
            are_healthy,
            tally: Tally::new("site:"),
            increments: RefCell::default(),
            elements: RefCell::default(),
            strong: (run.below(2) == 0).then(|| Group::new(&run)),
        });
        sites.form(&run, variant).await;
        let outages = (0..OUTAGES).map(|_| sites.outage(&run)).collect();
        tokio::join!(
            schedule::drive(&run, outages, &sites, Sites::step),
            schedule::operate(&run, changes),
        );
        sites.check(&run).await;
    };
    conditions::set_zones(Some(zones));
    if machines > 2 && zones == 2 {
        conditions::override_settings(Some(|config| config.cluster.n = 4));
    }
    let random = Sampler::seeded(seed ^ 0x517e);
    let outcome = Run::simulate(seed, random, shape, delay, variant.bug(), false, body);
    conditions::override_settings(None);
    conditions::set_zones(None);
    outcome
}

/// The membership changes of a seed. Only a node of the new node's zone leaves, so each zone keeps an owner.
fn changes(seed: u64, machines: u8, zones: u8) -> Vec<(Duration, Change)> {
    let (new, old) = (machines, machines % zones);
    let changes = match seed % 5 {
        0 => vec![Change::Join(new)],
        2 => vec![Change::Join(new), Change::Leave(old)],
        3 => vec![Change::Replace(old, new)],
        _ => Vec::new(),
    };
    let mut random = Sampler::seeded(seed ^ 0xc4a2);
    let delayed = |change| (Duration::from_millis(random.below(5_000) as u64), change);
    changes.into_iter().map(delayed).collect()
}

impl Sites {
    /// The nodes in the zone of `node`.
    fn zone_of(&self, run: &Run, node: Host) -> Vec<Host> {
        (node % self.zones..run.cluster.count)
            .step_by(self.zones.into())
            .collect()
    }

    async fn form(&self, run: &Run, variant: Variant) {
        let machines = run.cluster.machines.borrow().len() as Host;
        for one in 0..machines {
            for other in (0..one).filter(|other| other % self.zones != one % self.zones) {
                run.cluster.set_round_trip(one, other, ROUND_TRIP_MS);
            }
        }
        run.skew_clocks();
        run.form().await;
        run.finish_rebalancing().await;
        run.set_policy(variant, POLICY).await;
        if self.strong.is_some() {
            if run.cluster.owners("strong:").len() > 3 {
                // STRONG needs W to be a majority.
                for node in 0..run.cluster.count {
                    run.send(node, "CONFIG SET cluster.w 3").await;
                }
            }
            run.set_policy(variant, strong::POLICY).await;
        }
        // Gossip carries the policy to the other nodes.
        run.cluster.wait_ms(3_000).await;
    }

    fn outage(&self, run: &Run) -> Vec<Fault> {
        let node = run.any_node();
        let zone = self.zone_of(run, node);
        let links = run.cluster.across(&zone).into_iter();
        match run.below(if self.are_healthy { 4 } else { 10 }) {
            0 | 1 => vec![Fault::Split(zone)],
            2 => links.map(|(from, to)| Fault::OneWay(from, to)).collect(),
            3 => links.map(|(one, other)| Fault::Reset(one, other)).collect(),
            4 => zone
                .into_iter()
                .map(|host| Fault::PowerLoss(host, run.next_id()))
                .collect(),
            5 | 6 => vec![Fault::Kill(node)],
            7 => vec![Fault::Stop(node)],
            8 => vec![Fault::Split(vec![node])],
            _ => vec![Fault::Clock(node, run.below(7_200_000) as i64 - 3_600_000)],
        }
    }

    async fn send(&self, run: &Run, node: Host, command: &str) -> Response {
        let began_ms = simulated_ms();
        let response = run.send(node, command).await;
        let took_ms = simulated_ms() - began_ms;
        run.require(
            !self.are_healthy || response.is_ok() && took_ms < ROUND_TRIP_MS,
            "a healthy zone serves without the others",
            (node, command, &response, took_ms),
        );
        response
    }

    async fn step(&self, run: &Run, node: Host) {
        match (run.below(8), &self.strong) {
            (0 | 1, Some(group)) => group.step(run, node).await,
            (2 | 3, _) => self.add_and_remove(run, node).await,
            (4, _) => {
                let write =
                    *run.pick(&["SET site:value $", "SET site:value $ NX", "DEL site:value"]);
                self.send(run, node, &write.replace('$', &run.next_id().to_string()))
                    .await;
            }
            _ => self.increment(run, node).await,
        }
    }

    async fn increment(&self, run: &Run, node: Host) {
        let (id, key, amount) = self.tally.begin();
        let command = if run.below(4) == 0 {
            eval(INCREMENT, &format!("1 {key} {amount}"))
        } else {
            format!("INCRBY {key} {amount}")
        };
        let began_ms = simulated_ms();
        let response = self.send(run, node, &command).await;
        self.tally.end(id, response.ended());
        let (true, Ok(reply)) = (self.are_healthy, response.text().parse::<u64>()) else {
            return;
        };
        let new = Increment {
            id,
            zone: node % self.zones,
            reply,
            ended_ms: simulated_ms(),
        };
        for old in self
            .increments
            .borrow()
            .iter()
            .filter(|it| it.zone == new.zone && self.tally.key(it.id) == key)
        {
            let follows = Tally::times(old.id, reply) == 1;
            let precedes = Tally::times(id, old.reply) == 1 && began_ms <= old.ended_ms;
            run.require(
                follows != precedes,
                "a healthy zone orders its increments",
                (old, &new),
            );
        }
        self.increments.borrow_mut().push(new);
    }

    async fn add_and_remove(&self, run: &Run, node: Host) {
        let [add, remove, list] = *run.pick(&COLLECTIONS);
        let element = run.next_id().to_string();
        let added = self.send(run, node, &add.replace('$', &element)).await;
        let mut is_present = (added.ended() != Ended::Unknown).then_some(added.is_ok());
        if self.are_healthy {
            let listed = self.send(run, node, list).await.items();
            run.require(
                listed.contains(&element),
                "a client reads its own writes",
                (node, list, &element),
            );
        }
        if added.is_ok() && run.below(2) == 0 {
            run.cluster.wait_ms(run.below(200) as u64).await;
            let removed = self
                .send(run, run.any_node(), &remove.replace('$', &element))
                .await;
            is_present = match removed.ended() {
                Ended::Refused => Some(true),
                Ended::Acknowledged if removed.text() == "1" => Some(false),
                // After a coordinator has failed, the reply 0 can come from a repeat of the removal.
                Ended::Acknowledged | Ended::Unknown => self.are_healthy.then_some(true),
            };
        }
        self.elements
            .borrow_mut()
            .entry(list)
            .or_default()
            .push((element, is_present));
    }

    async fn check(&self, run: &Run) {
        run.finish_rebalancing().await;
        run.eventually("the sites converge", async || self.compare_nodes(run).await)
            .await;
        // A node can leave between two attempts.
        let counts = async || {
            for node in present(&run.cluster.machines) {
                self.tally.check(run, node).await?;
            }
            Ok(())
        };
        run.eventually(COUNTS_ONCE, counts).await;
        let elements = async || {
            for node in present(&run.cluster.machines) {
                self.check_elements(run, node).await?;
            }
            Ok(())
        };
        run.eventually("an element is present once, until it is removed", elements)
            .await;
        if let Some(group) = &self.strong {
            group.read_all(run).await;
            group.check(run);
        }
    }

    async fn compare_nodes(&self, run: &Run) -> Result<(), String> {
        let mut reads = vec!["GET site:value".to_owned()];
        reads.extend(COLLECTIONS.map(|[_, _, list]| list.to_owned()));
        reads.extend(self.tally.keys().iter().map(|key| format!("GET {key}")));
        let nodes = present(&run.cluster.machines);
        let (first_node, others) = nodes.split_first().expect("a cluster has a member");
        for read in reads {
            let first = run.send(*first_node, &read).await;
            for &node in others {
                let other = run.send(node, &read).await.text();
                if !first.is_ok() || other != first.text() {
                    return Err(format!(
                        "{read}: {} at node {first_node}, {other} at node {node}",
                        first.text()
                    ));
                }
            }
        }
        Ok(())
    }

    async fn check_elements(&self, run: &Run, node: Host) -> Result<(), String> {
        let collections = self.elements.borrow().clone();
        for (list, elements) in collections {
            let listed = run.send(node, list).await.items();
            for (element, is_present) in elements {
                let times = listed.iter().filter(|it| **it == element).count();
                if times > 1 || is_present == Some(times == 0) {
                    return Err(format!(
                        "node {node}, {list}: {element} is there {times} times"
                    ));
                }
            }
        }
        Ok(())
    }
}
