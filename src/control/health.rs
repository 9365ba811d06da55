//! Moves seats away from *impaired* nodes, which are slow or have unreliable links.
//!
//! Each node judges its own health (`membership/health.rs`) and gossips the result. All nodes then rank an impaired
//! owner after the healthy ones when they choose a seat.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::Control;
use crate::membership::{Capability, DetectorInput, Report, impaired, impaired_fact};
use crate::node::control::links::Trouble;
use crate::types::{MonoMs, NodeId};

/// A timer that is later than this has waited for a CPU. The control task mostly sleeps, so the kernel runs it promptly
/// however busy the workers are.
const LATE: Duration = Duration::from_millis(25);

/// The trouble of each link at the last check.
#[derive(Debug, Default)]
pub(super) struct LinkFaults {
    troubles: BTreeMap<NodeId, Trouble>,
}

impl LinkFaults {
    pub(super) fn has_fault(&self, peer: NodeId) -> bool {
        matches!(self.troubles.get(&peer), Some(Trouble::Link(_)))
    }

    /// What a probe tells the peer of a fault of its link, in place of the number of outages.
    pub(super) fn report(&self, peer: NodeId, is_relayed: bool) -> Option<u8> {
        match self.troubles.get(&peer)? {
            Trouble::Link(fault) if fault.blocks_requests() && !is_relayed => {
                Some(Report::UNREACHED)
            }
            Trouble::Link(_) => Some(Report::LINK_FAULT),
            Trouble::Name(_) => None,
        }
    }
}

impl Control {
    /// Logs each change in the trouble of a link, tells the peer, and counts the faults towards this node's health.
    /// Also reads the probes that have waited for this scan.
    fn check_links(&mut self) {
        let (now, mono) = (self.now(), MonoMs(self.node.mono_ms()));
        let mut before = std::mem::take(&mut self.link_faults.troubles);
        let (mut changed, mut stalled, mut probes) = (Vec::new(), Vec::new(), Vec::new());
        for (peer, link) in &self.links {
            let old = before.remove(peer);
            let (new, wants_probe) = self.node.links.with(*peer, |it| {
                probes.extend(it.unread_probe.take().map(|probe| (*peer, probe)));
                (it.trouble(mono), std::mem::take(&mut it.state.wants_probe))
            });
            if wants_probe && self.up.contains(peer) {
                stalled.push(*peer);
            }
            let is_fault = |it: &Option<Trouble>| matches!(it, Some(Trouble::Link(_)));
            if old != new && (is_fault(&old) || is_fault(&new)) {
                changed.push(*peer);
            }
            let Some(trouble) = new else {
                if old.is_some() && self.up.contains(peer) {
                    tracing::info!(
                        name = self.name(*peer),
                        "the link to a node is healthy again"
                    );
                }
                continue;
            };
            if old.as_ref() != Some(&trouble) {
                let (me, name) = (self.name(self.node.id), self.name(*peer));
                tracing::warn!("{}", trouble.describe(&me, &name, &link.address));
            }
            if let Trouble::Link(_) = trouble {
                self.health.link_failed(now, *peer);
            }
            self.link_faults.troubles.insert(*peer, trouble);
        }
        for (peer, probe) in probes {
            self.return_paths.insert(peer, probe.back);
            self.probed(peer, &probe.body);
        }
        for peer in changed {
            if !self.carries_requests(peer) {
                self.detect(DetectorInput::ConnectRefused(peer));
            }
            self.probe(peer);
        }
        for peer in stalled {
            self.probe(peer);
        }
    }

    /// Records that the control task woke `by` after its timer was due.
    pub(super) fn woke_late(&mut self, by: Duration) {
        if by > LATE {
            self.health.waited_for_cpu(by.as_millis() as u64);
        }
    }

    /// Gossips this node's health if it has changed.
    pub(super) fn check_health(&mut self) {
        self.check_links();
        let waited_ms = self.node.stats.slow_commit_ms.swap(0, Relaxed);
        self.health.waited_for_disk(waited_ms);
        // An older node would rank the owners differently, and compete for seats.
        let is_supported = self.node.routing().supports(Capability::LinkHealth);
        let verdict = self.health.judge(self.now(), self.links.len());
        let verdict = verdict.filter(|_| is_supported);
        let told = impaired(self.gossip.state().facts());
        if told.get(&self.node.id).copied() != verdict {
            if let Some(reason) = verdict {
                tracing::warn!(
                    ?reason,
                    "this node is impaired; other owners take its seats"
                );
            } else {
                tracing::info!("this node is no longer impaired");
            }
            self.set_fact(impaired_fact(self.node.id, verdict));
        }
    }
}
