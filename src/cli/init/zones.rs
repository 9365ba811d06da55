//! The zone of each machine, from `--zone` or from a question. A cluster's machines all have one, or none has.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};

use super::address::Address;
use super::ask;
use super::folder::Node;
use crate::config::{Config, settings};
use crate::types::ColdCollect as _;

pub(super) const ZONE: &str = "node.zone";

/// A machine that a flag names.
struct Placed {
    /// As it was typed. Without a port, it stands for all nodes on that host.
    word: String,
    address: Address,
    zone: String,
}

impl Placed {
    fn is(&self, address: &Address) -> bool {
        self.address == *address || self.word.eq_ignore_ascii_case(&address.host)
    }
}

pub(super) struct Zones {
    placed: Vec<Placed>,
    /// The zone of the new machines that no flag names, and whether there was one.
    rest: Option<String>,
    has_used_rest: bool,
    /// The zones that the cluster has. Empty: it has none.
    known: BTreeSet<String>,
    /// The answers to questions, as values of `--zone`.
    pub(super) answers: Vec<String>,
}

fn checked(zone: &str) -> anyhow::Result<String> {
    let mut config = Config::default();
    let is_valid = settings::set(&mut config, ZONE, zone).is_ok() && config.node.zone == zone;
    ensure!(
        is_valid && !zone.contains([',', '=']) && !zone.contains(char::is_whitespace),
        "a zone is one word of at most 255 bytes; write --zone ZONE=HOST,HOST"
    );
    Ok(config.node.zone)
}

fn has_zone(node: &Node) -> bool {
    node.config.node.zone != Config::default().node.zone
}

impl Zones {
    /// `nodes` are those that the cluster has already.
    pub(super) fn new(flags: &[String], nodes: &[Node]) -> anyhow::Result<Self> {
        let (mut placed, mut rest) = (Vec::<Placed>::new(), None);
        for flag in flags {
            let Some((zone, hosts)) = flag.split_once('=') else {
                ensure!(
                    rest.replace(checked(flag)?).is_none(),
                    "only one --zone can be without machines; write --zone ZONE=HOST,HOST"
                );
                continue;
            };
            for word in hosts.split(',') {
                let address = Address::parse_machine(word).context("--zone ZONE=HOST,HOST")?;
                ensure!(
                    placed.iter().all(|it| it.address != address),
                    "--zone names {word} twice"
                );
                let (word, zone) = (word.to_owned(), checked(zone)?);
                placed.push(Placed {
                    word,
                    address,
                    zone,
                });
            }
        }
        let zoned = nodes.iter().filter(|it| has_zone(it));
        Ok(Self {
            placed,
            rest,
            has_used_rest: false,
            known: zoned.map(|it| it.config.node.zone.clone()).cold_collect(),
            answers: Vec::new(),
        })
    }

    /// The zone that a flag gives this machine by name.
    pub(super) fn named(&self, address: &Address) -> Option<&str> {
        let found = self.placed.iter().find(|it| it.is(address));
        found.map(|it| it.zone.as_str())
    }

    /// The zone of a new machine. `None`: the cluster has no zones.
    pub(super) fn choose(&mut self, address: &Address) -> anyhow::Result<Option<String>> {
        if let Some(zone) = self.named(address) {
            return Ok(Some(zone.to_owned()));
        }
        if self.rest.is_some() || self.known.is_empty() && self.placed.is_empty() {
            self.has_used_rest = true;
            return Ok(self.rest.clone());
        }
        let all = self
            .known
            .iter()
            .chain(self.placed.iter().map(|it| &it.zone));
        let all: BTreeSet<&str> = all.map(String::as_str).cold_collect();
        let all = all.into_iter().collect::<Vec<_>>().join(", ");
        let address = address.short();
        let zone = ask(
            &format!("The cluster has the zones {all}.\n"),
            &format!("The zone of {address}: "),
            &format!(
                "the cluster has the zones {all}, so name that of {address}: --zone ZONE={address}"
            ),
            |answer| checked(answer).ok(),
        )?;
        self.answers.push(format!("{zone}={address}"));
        Ok(Some(zone))
    }

    /// Fails if a flag has had no effect, or has given zones to only some machines.
    pub(super) fn check(&self, nodes: &[Node]) -> anyhow::Result<()> {
        let is_unknown = |it: &&Placed| !nodes.iter().any(|node| it.is(&node.address));
        if let Some(Placed { word, .. }) = self.placed.iter().find(is_unknown) {
            bail!("--zone names {word}, which is not one of the machines");
        }
        ensure!(
            self.rest.is_none() || self.has_used_rest,
            "--zone without machines is for the new ones, and there is none; write --zone ZONE=HOST,HOST"
        );
        let without = nodes.iter().filter(|it| !has_zone(it));
        let without: Vec<String> = without.map(|it| it.address.short()).collect();
        ensure!(
            !self.known.is_empty() || [0, nodes.len()].contains(&without.len()),
            "the other machines need a zone too: --zone ZONE={}",
            without.join(",")
        );
        Ok(())
    }
}
