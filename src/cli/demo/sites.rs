//! `dynamo demo --sites`: two zones, and a prefix with local writes.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{bail, ensure};

use super::{Demo, print_line};
use crate::cli::show;
use crate::resp::Value;

const POLICY: &str = "POLICY SET site: LWW R 1 W 1 WRITES LOCAL";

/// Assigns the demo's nodes to sites.
#[derive(Clone, Copy)]
pub(super) struct Sites {
    /// The number of nodes at the start.
    count: usize,
}

impl Sites {
    pub(super) fn new(count: u16) -> anyhow::Result<Self> {
        ensure!(count >= 2, "--sites needs at least two nodes");
        Ok(Self {
            count: count.into(),
        })
    }

    /// The first half of the nodes is in the east. Added nodes alternate.
    fn zone(self, number: usize) -> &'static str {
        let is_east = if number <= self.count {
            number <= self.count.div_ceil(2)
        } else {
            number % 2 == 1
        };
        if is_east { "east" } else { "west" }
    }

    pub(super) fn settings(self, number: usize) -> [String; 2] {
        let n = if self.count >= 4 { 4 } else { 2 };
        [
            format!("node.zone={}", self.zone(number)),
            format!("cluster.n={n}"),
        ]
    }
}

impl Demo {
    /// Sets the local policy, and describes the sites.
    pub(super) fn open_sites(&mut self, sites: Sites) -> anyhow::Result<()> {
        let words: Vec<&str> = POLICY.split(' ').collect();
        if let Value::Error(text) = self.nodes.call(1, &words)? {
            bail!("{text}");
        }
        for number in 2..=sites.count {
            self.until_policy(number)?;
        }
        for zone in ["east", "west"] {
            let numbers = (1..=sites.count).filter(|it| sites.zone(*it) == zone);
            let numbers: Vec<String> = numbers.map(|it| it.to_string()).collect();
            print_line(&format!("site {zone}: {}", numbers.join(",")))?;
        }
        Ok(print_line(&format!("local keys: {POLICY}"))?)
    }

    fn until_policy(&mut self, number: usize) -> anyhow::Result<()> {
        for _ in 0..600 {
            if self.nodes.call(number, &["POLICY", "LIST"])?
                == self.nodes.call(1, &["POLICY", "LIST"])?
            {
                return Ok(());
            }
            sleep(Duration::from_millis(50));
        }
        bail!("node {number} has not learned the policy")
    }

    /// Prints how far the other site is behind each running node.
    pub(super) fn lag(&mut self) -> anyhow::Result<()> {
        ensure!(self.nodes.sites.is_some(), "start the demo with --sites");
        for number in 1..=self.nodes.len() {
            if self.nodes.state(number) == "runs" {
                let lag = self.nodes.call(number, &["RING", "LAG"])?;
                print_line(&format!("node {number}:\n{}", show::table(&lag)))?;
            }
        }
        Ok(())
    }
}
