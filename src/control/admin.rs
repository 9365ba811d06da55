//! Serves `RING STAGE`, `PLAN`, `COMMIT`, `DRAIN` and `LOST` (`node::control::admin_queue`). Gossip spreads staged
//! changes, so every node computes the same plan. The hash of a plan identifies the layout that it leads to.

use bytes::Bytes;

use super::Control;
use super::planner::Planner;
use crate::membership::staged::{is_placement_staged, placement_fact};
use crate::membership::{
    Change, Drained, Input as GossipInput, Staged, Status, drained_fact, staged,
};
use crate::node::control::admin_queue::{AdminRequest, Answer, NEEDS_REVIEW, Wanted};
use crate::node::control::settings::UNSAVED;
use crate::ring::Layout;
use crate::types::{Hlc, NodeId};

/// The minimum length of the hash prefix that COMMIT accepts.
const HASH_SHOWN: usize = 12;

/// A node heard from within this time is running. Gossip, probes and seat messages never pause for longer.
const ANSWERS_MS: u64 = 2_000;

impl From<Wanted> for Staged {
    fn from(wanted: Wanted) -> Self {
        match wanted {
            Wanted::Join => Self::Join,
            Wanted::Leave => Self::Leave,
            Wanted::Replace(gone) => Self::Replace(gone),
            Wanted::Weight(thousandths) => Self::Weight(thousandths),
            Wanted::Zone(zone) => Self::Zone(zone),
        }
    }
}

impl Control {
    /// Serves the admin queue. Layouts are refreshed around each request, so that it sees earlier commits and RING
    /// STATUS shows its result.
    pub(super) fn serve_admin_queue(&mut self) {
        for (request, answer) in self.node.admin_queue.take() {
            self.refresh_layouts();
            let told = self.operate(request);
            self.refresh_layouts();
            // A connection that is gone needs no answer.
            let _ = answer.send(told);
        }
    }

    /// Executes one operator request. Only `AdminRequest::Plan` returns a plan.
    fn operate(&mut self, request: AdminRequest) -> Answer {
        let changes_layout = !matches!(request, AdminRequest::Drain(..) | AdminRequest::Stop);
        match request {
            AdminRequest::Stage {
                node,
                wanted,
                now,
                mandate,
            } => {
                let change = Staged::from(wanted);
                let changes = [(node, change.clone())];
                let planner = self.planner();
                let given_up = planner.given_up(&changes);
                let placement = planner.next_placement(&*planner.newest()?, &given_up);
                let next = planner.next(&changes, placement)?.layout;
                if now {
                    if let Some(gone) = given_up.first() {
                        let name = self.name(*gone);
                        return Err(format!(
                            "ERR {name} is unreachable; replacing it may lose data. {NEEDS_REVIEW}; nothing was changed"
                        ));
                    }
                    planner.refuse_while_changing()?;
                    self.commit_next(&next, mandate?)?;
                    self.clear_staged(Some(node));
                } else {
                    self.set_fact(change.fact(node));
                }
            }
            AdminRequest::Plan => {
                return self.planner().plan().map(|(plan, _)| Some(Box::new(plan)));
            }
            AdminRequest::Commit { hash, mandate } => {
                let planner = self.planner();
                let (plan, next) = planner.plan()?;
                if hash.len() < HASH_SHOWN || !plan.hash.starts_with(&hash.to_ascii_lowercase()) {
                    return Err(format!(
                        "ERR the plan's hash is now {}; nothing was changed, see RING PLAN",
                        plan.hash
                    ));
                }
                planner.refuse_while_changing()?;
                let given_up = planner.given_up(&planner.staged());
                // Like RING LOST, the replacement of a dead member is a remedy for a lost majority.
                let ballot = if given_up.is_empty() {
                    mandate?
                } else {
                    mandate.unwrap_or_default()
                };
                for node in given_up {
                    let status = Status::Lost;
                    self.gossip(GossipInput::Changed(Change::Advanced { node, status }));
                }
                self.commit_next(&next, ballot)?;
                self.clear_staged(None);
            }
            AdminRequest::Clear => self.clear_staged(None),
            AdminRequest::Drain(node, drained) => {
                let drained = if drained { Drained::Yes } else { Drained::No };
                self.set_fact(drained_fact(node, drained));
            }
            AdminRequest::Stop => self.set_fact(drained_fact(self.node.id, Drained::Stops)),
            AdminRequest::Lost(node) => self.declare_lost(node)?,
        }
        if changes_layout && self.memory.lags() {
            return Err(UNSAVED.to_owned());
        }
        Ok(None)
    }

    /// Sets a fact (a gossiped last-writer-wins register) with a fresh timestamp.
    pub(super) fn set_fact(&mut self, fact: (Bytes, Bytes)) {
        let (name, value) = fact;
        let hlc = self.node.keyspace.tick(self.node.clock.wall());
        let change = Change::FactSet { name, value, hlc };
        self.gossip(GossipInput::Changed(change));
    }

    /// Clears the staged changes of one node, or of all.
    fn clear_staged(&mut self, only: Option<NodeId>) {
        for (name, of, _) in staged(self.gossip.state().facts()) {
            if only.is_none_or(|only| only == of) {
                self.set_fact((name, Bytes::new()));
            }
        }
        if only.is_none() && is_placement_staged(self.gossip.state().facts()) {
            self.set_fact(placement_fact(false));
        }
    }

    /// Commits a layout. Departing members are marked as leaving first, or they would be placed again.
    fn commit_next(&mut self, next: &Layout, ballot: Option<Hlc>) -> Result<(), String> {
        let newest = self.planner().newest()?;
        let gone = newest.members().iter().map(|member| member.id);
        let gone: Vec<NodeId> = gone.filter(|id| next.member(*id).is_none()).collect();
        for node in gone {
            let status = Status::Leaving;
            self.gossip(GossipInput::Changed(Change::Advanced { node, status }));
        }
        self.commit(next, ballot);
        Ok(())
    }

    fn declare_lost(&mut self, node: NodeId) -> Result<(), String> {
        let name = self.name(node);
        // A flapping node stays marked down for a while even though it answers.
        let heard = self.node.others.of(node).heard;
        let ago = self.node.mono_ms().saturating_sub(heard.0);
        let answers = ago < ANSWERS_MS && self.node.links.is_connected(node);
        if node == self.node.id || answers || self.monitor.up().contains(&node) {
            return Err(format!(
                "ERR {name} is reachable; remove a running member with RING STAGE LEAVE"
            ));
        }
        if self.is_removed(node) {
            return Ok(());
        }
        // A change in progress continues without the node. If there is none and all other members are reachable, this
        // node commits a layout without it now. Otherwise the lifecycle state machine does so later.
        let placed = self.layouts.placed();
        let answers = |id: &NodeId| {
            [node, self.node.id].contains(id)
                || self.is_removed(*id)
                || self.monitor.up().contains(id)
        };
        let is_calm = !self.layouts.is_changing() && placed.iter().all(answers);
        let next = (placed.contains(&node) && is_calm)
            .then(|| {
                let planner = self.planner();
                let placement = planner.next_placement(&*planner.newest()?, &[node]);
                planner.next(&[(node, Staged::Leave)], placement)
            })
            .transpose()?;
        let status = Status::Lost;
        self.gossip(GossipInput::Changed(Change::Advanced { node, status }));
        next.map_or(Ok(()), |next| self.commit_next(&next.layout, None))
    }

    pub(super) fn planner(&self) -> Planner<'_> {
        Planner {
            node: &self.node,
            state: self.gossip.state(),
            layouts: &self.layouts,
            up: self.monitor.up(),
        }
    }
}
