//! Serves `RING STAGE`, `PLAN`, `COMMIT`, `DRAIN` and `LOST` (`node::control::admin_queue`). Gossip spreads staged
//! changes, so every node computes the same plan. The hash of a plan identifies the layout that it leads to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::Control;
use super::rebalance::ring_member;
use crate::membership::staged::{is_placement_staged, placement_fact};
use crate::membership::{
    Capability, Change, Drained, Input as GossipInput, Staged, Status, drained_fact, staged,
};
use crate::node::control::admin_queue::{
    Answer, Moved, NEEDS_REVIEW, Plan, Planned, Request, Wanted,
};
use crate::ring::{Capacity, Claimed, Layout, Member, Placement, claim_with, moves};
use crate::types::{ColdCollect as _, NodeId, ShellWord, hex};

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
        for (request, answer) in self.node.desk.take() {
            self.refresh_layouts();
            let told = self.operate(request);
            self.refresh_layouts();
            // A connection that is gone needs no answer.
            let _ = answer.send(told);
        }
    }

    /// Executes one operator request. Only `Request::Plan` returns a plan.
    fn operate(&mut self, request: Request) -> Answer {
        match request {
            Request::Stage { node, wanted, now } => {
                let change = Staged::from(wanted);
                let changes = [(node, change.clone())];
                let given_up = self.given_up(&changes);
                let placement = self.next_placement(&*self.newest()?, &given_up);
                let next = self.next(&changes, placement)?.layout;
                if now {
                    if let Some(gone) = given_up.first() {
                        let name = self.name(*gone);
                        return Err(format!(
                            "ERR {name} is unreachable; replacing it may lose data. {NEEDS_REVIEW}; nothing was changed"
                        ));
                    }
                    self.commit_plan(&next)?;
                    self.clear_staged(Some(node));
                } else {
                    self.set_fact(change.fact(node));
                }
            }
            Request::Plan => return self.plan().map(|(plan, _)| Some(Box::new(plan))),
            Request::Commit(hash) => {
                let (plan, next) = self.plan()?;
                if hash.len() < HASH_SHOWN || !plan.hash.starts_with(&hash.to_ascii_lowercase()) {
                    return Err(format!(
                        "ERR the plan's hash is now {}; nothing was changed, see RING PLAN",
                        plan.hash
                    ));
                }
                self.refuse_while_changing()?;
                for node in self.given_up(&self.staged()) {
                    let status = Status::Lost;
                    self.gossip(GossipInput::Changed(Change::Advanced { node, status }));
                }
                self.commit_next(&next)?;
                self.clear_staged(None);
            }
            Request::Clear => self.clear_staged(None),
            Request::Drain(node, drained) => {
                let drained = if drained { Drained::Yes } else { Drained::No };
                self.set_fact(drained_fact(node, drained));
            }
            Request::Stop => self.set_fact(drained_fact(self.node.id, Drained::Stops)),
            Request::Lost(node) => self.declare_lost(node)?,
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

    pub(super) fn name(&self, node: NodeId) -> String {
        let entry = self.gossip.state().members().get(node);
        entry.map_or_else(|| node.to_string(), |entry| entry.name.clone())
    }

    pub(super) fn is_removed(&self, node: NodeId) -> bool {
        self.gossip.state().members().is_removed(node)
    }

    fn newest(&self) -> Result<Arc<Layout>, String> {
        let none = || "TRYAGAIN this node has no layout yet; nothing was changed".to_owned();
        self.layouts.newest().cloned().ok_or_else(none)
    }

    /// The layout that these changes lead to.
    fn next(&self, changes: &[(NodeId, Staged)], placement: Placement) -> Result<Claimed, String> {
        let newest = self.newest()?;
        // The next layout always drops members that were declared lost.
        let placed = newest.members().iter().filter(|m| !self.is_removed(m.id));
        let mut members: BTreeMap<NodeId, Member> =
            placed.map(|m| (m.id, m.clone())).cold_collect();
        let comes = |members: &mut BTreeMap<NodeId, Member>, node| {
            let known = self.gossip.state().members();
            let entry = known.present().find(|entry| entry.id == node);
            let entry = entry.ok_or_else(|| format!("ERR {} is not a member", self.name(node)))?;
            if newest.member(node).is_some() {
                return Err(format!(
                    "ERR {} already owns partitions; to remove a member that will never return, use RING LOST",
                    entry.name
                ));
            }
            members.insert(node, ring_member(entry));
            Ok(())
        };
        let owns_nothing = |node| {
            format!(
                "ERR {} owns no partitions, so the staged changes cannot be applied; RING CLEAR discards them",
                self.name(node)
            )
        };
        for (node, change) in changes {
            match change {
                Staged::Join => comes(&mut members, *node)?,
                Staged::Leave => {
                    members.remove(node).ok_or_else(|| owns_nothing(*node))?;
                }
                Staged::Replace(gone) => {
                    members.remove(gone).ok_or_else(|| owns_nothing(*gone))?;
                    comes(&mut members, *node)?;
                }
                Staged::Weight(_) | Staged::Zone(_) => {}
            }
        }
        for (node, change) in changes {
            let member = members.get_mut(node);
            match change {
                Staged::Weight(thousandths) => {
                    let member = member.ok_or_else(|| owns_nothing(*node))?;
                    let capacity = Capacity::new(*thousandths);
                    member.capacity =
                        capacity.ok_or("ERR weight must be between 0.001 and 1000")?;
                }
                Staged::Zone(zone) => {
                    member.ok_or_else(|| owns_nothing(*node))?.zone = zone.as_str().into();
                }
                _ => {}
            }
        }
        let members: Vec<Member> = members.into_values().collect();
        let n = self.node.config.load().cluster.n;
        let only_regroups = members == newest.members() && n == newest.n();
        if only_regroups && placement != Placement::Regrouped {
            return Err("ERR no staged change affects the layout".to_owned());
        }
        let next = claim_with(&newest, &members, n, placement);
        let next = next.map_err(|error| format!("ERR {error}"))?;
        if only_regroups && next.layout.strays() >= newest.strays() {
            return Err(
                "ERR no staged change affects the layout: the replicas are already grouped; RING CLEAR discards the \
                 staged placement"
                    .to_owned(),
            );
        }
        self.node.policy_rules().check_layout(&next.layout)?;
        Ok(next)
    }

    fn staged(&self) -> Vec<(NodeId, Staged)> {
        let changes = staged(self.gossip.state().facts()).into_iter();
        changes.map(|(_, node, change)| (node, change)).collect()
    }

    /// The unreachable members that are being replaced. The commit declares them lost instead of waiting for their
    /// data.
    fn given_up(&self, changes: &[(NodeId, Staged)]) -> Vec<NodeId> {
        let replaced = changes.iter().filter_map(|(_, change)| match change {
            Staged::Replace(gone) => Some(*gone),
            _ => None,
        });
        let silent = |gone: &NodeId| *gone != self.node.id && !self.up.contains(gone);
        replaced.filter(silent).collect()
    }

    /// Computes the layout that the staged changes lead to, and its description for `RING PLAN`.
    fn plan(&self) -> Result<(Plan, Layout), String> {
        let changes = self.staged();
        let (newest, given_up) = (self.newest()?, self.given_up(&changes));
        let placement = if is_placement_staged(self.gossip.state().facts()) {
            self.node.routing().require(Capability::GroupedPlacement)?;
            Placement::Regrouped
        } else {
            self.next_placement(&newest, &given_up)
        };
        let claimed = self.next(&changes, placement)?;
        let next = &claimed.layout;
        let regroups = (placement == Placement::Regrouped).then(|| {
            format!(
                "a seat will have at most {} replica peers instead of {}",
                next.most_peers(),
                newest.most_peers()
            )
        });
        let copies = (next.n() != newest.n()).then(|| {
            format!(
                "every key will have {} replicas instead of {}",
                next.n(),
                newest.n()
            )
        });
        let descriptions = changes
            .iter()
            .map(|(node, change)| self.describe_change(*node, change))
            .chain(copies)
            .chain(regroups);
        let mut warnings = self.warnings(&newest, next, &given_up);
        warnings.extend(placement_warning(&newest, &claimed, placement));
        let plan = Plan {
            hash: hex(&hash(next, &given_up)),
            layouts: (newest.number(), next.number()),
            staged: descriptions.collect(),
            members: self.planned(&newest, next),
            transfers: self.transfers(&newest, next),
            warnings,
        };
        Ok((plan, claimed.layout))
    }

    /// What the operator should know about the layout `next`, and about the members that the change needs.
    fn warnings(&self, newest: &Layout, next: &Layout, given_up: &[NodeId]) -> Vec<String> {
        let warnings = next
            .warnings()
            .into_iter()
            .map(|warning| warning.told(|node| self.name(node)));
        let mut warnings: Vec<String> = warnings.collect();
        let copies = usize::from(next.partitions()) * next.replicas();
        if next.members().len() > copies {
            warnings.push(format!(
                "cluster.partitions is {}, so only {copies} members get data",
                next.partitions()
            ));
        }
        warnings.extend(self.commit_refusal());
        let (r, w) = {
            let config = self.node.config.load();
            (usize::from(config.cluster.r), usize::from(config.cluster.w))
        };
        let n = next.replicas();
        if r.min(n) + w.min(n) <= n {
            warnings.push(format!(
                "r + w = {} is not greater than n = {n}: a read may miss an acknowledged write",
                r + w
            ));
        }
        for gone in given_up {
            warnings.push(format!(
                "{} is unreachable: COMMIT declares it permanently lost, with any data that only it holds",
                self.name(*gone)
            ));
        }
        let waited_for = |id| !self.is_removed(id) && !given_up.contains(&id);
        let leaves = |id: &NodeId| next.member(*id).is_none() && waited_for(*id);
        let members = newest.members().iter().map(|member| member.id);
        for gone in members.filter(leaves) {
            if gone != self.node.id && !self.up.contains(&gone) {
                let name = self.name(gone);
                let name = ShellWord::new(&name);
                warnings.push(format!(
                    "{name} is unreachable: the change waits for it; if it is gone for good, run RING LOST {name}"
                ));
            }
        }
        for member in next.members() {
            let entry = self.gossip.state().members().get(member.id);
            if !self.up.contains(&member.id) && member.id != self.node.id {
                let name = self.name(member.id);
                warnings.push(format!("{name} is unreachable: the change waits for it"));
            }
            if let Some(entry) = entry.filter(|entry| *entry.zone != *member.zone) {
                warnings.push(format!(
                    "{} is configured with zone {}, but the layout has {}",
                    entry.name, entry.zone, member.zone
                ));
            }
        }
        warnings
    }

    /// Describes a staged change for the operator.
    fn describe_change(&self, node: NodeId, change: &Staged) -> String {
        let name = self.name(node);
        match change {
            Staged::Join => format!("{name} joins"),
            Staged::Leave => format!("{name} leaves"),
            Staged::Replace(gone) => format!("{name} replaces {}", self.name(*gone)),
            Staged::Weight(weight) => {
                format!("{name} has weight {}", f64::from(*weight) / 1_000.0)
            }
            Staged::Zone(zone) => format!("{name} moves to zone {zone}"),
        }
    }

    /// Lists the members of either layout, with their partition counts before and after the change.
    fn planned(&self, old: &Layout, new: &Layout) -> Vec<Planned> {
        let members = old.members().iter().chain(new.members());
        let ids: BTreeSet<NodeId> = members.map(|member| member.id).collect();
        let of = |id: NodeId| {
            let member = new.member(id).or_else(|| old.member(id))?;
            Some(Planned {
                name: self.name(id),
                zone: member.zone.to_string(),
                weight: member.capacity.thousandths(),
                before: old.partitions_of(id).count() as u64,
                after: new.partitions_of(id).count() as u64,
            })
        };
        ids.into_iter().filter_map(of).collect()
    }

    fn transfers(&self, old: &Layout, new: &Layout) -> Vec<Moved> {
        let mut rows: BTreeMap<(NodeId, Option<NodeId>), Vec<u16>> = BTreeMap::new();
        for moved in moves(old, new) {
            let row = rows.entry((moved.to, moved.from)).or_default();
            row.push(moved.partition.0);
        }
        let named = |((to, from), partitions): ((NodeId, Option<NodeId>), Vec<u16>)| Moved {
            to: self.name(to),
            from: from.map_or_else(String::new, |from| self.name(from)),
            partitions,
        };
        rows.into_iter().map(named).collect()
    }

    fn commit_plan(&mut self, next: &Layout) -> Result<(), String> {
        self.refuse_while_changing()?;
        self.commit_next(next)
    }

    fn refuse_while_changing(&self) -> Result<(), String> {
        if let Some(why) = self.non_owner_refusal() {
            return Err(format!("TRYAGAIN {why}; nothing was changed"));
        }
        if self.layouts.is_changing() {
            let report = self.node.transfers.stands_since(self.node.mono_ms());
            let waits_for = report
                .map(|(report, _)| report.waits_for)
                .unwrap_or_default();
            let silent = waits_for
                .iter()
                .find(|id| **id != self.node.id && !self.up.contains(id));
            let advice = silent.map_or_else(
                || "see RING STATUS".to_owned(),
                |id| {
                    let name = self.name(*id); let name = ShellWord::new(&name);
                    format!(
                        "it is waiting for {name}, which is unreachable: start it, or run RING LOST {name}"
                    )
                },
            );
            return Err(format!(
                "TRYAGAIN a layout change is in progress; nothing was changed, {advice}"
            ));
        }
        Ok(())
    }

    /// Commits a layout. Departing members are marked as leaving first, or they would be placed again.
    fn commit_next(&mut self, next: &Layout) -> Result<(), String> {
        let newest = self.newest()?;
        let gone = newest.members().iter().map(|member| member.id);
        let gone: Vec<NodeId> = gone.filter(|id| next.member(*id).is_none()).collect();
        for node in gone {
            let status = Status::Leaving;
            self.gossip(GossipInput::Changed(Change::Advanced { node, status }));
        }
        self.commit(next);
        Ok(())
    }

    fn declare_lost(&mut self, node: NodeId) -> Result<(), String> {
        let name = self.name(node);
        // A flapping node stays marked down for a while even though it answers.
        let heard = self.node.others.of(node).heard;
        let ago = self.node.mono_ms().saturating_sub(heard.0);
        let answers = ago < ANSWERS_MS && self.node.links.is_connected(node);
        if node == self.node.id || answers || self.up.contains(&node) {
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
            [node, self.node.id].contains(id) || self.is_removed(*id) || self.up.contains(id)
        };
        let is_calm = !self.layouts.is_changing() && placed.iter().all(answers);
        let next = (placed.contains(&node) && is_calm)
            .then(|| {
                let placement = self.next_placement(&*self.newest()?, &[node]);
                self.next(&[(node, Staged::Leave)], placement)
            })
            .transpose()?;
        let status = Status::Lost;
        self.gossip(GossipInput::Changed(Change::Advanced { node, status }));
        next.map_or(Ok(()), |next| self.commit_next(&next.layout))
    }
}

/// Says what the plan spends on few replica peers, or that it leaves the seats with many.
fn placement_warning(newest: &Layout, next: &Claimed, placement: Placement) -> Option<String> {
    let (moved, least) = (moves(newest, &next.layout).len(), next.least_moves);
    if moved > least {
        return Some(format!(
            "{moved} replicas move instead of {least}, so that each seat has few replica peers; a node needs room \
             for its new replicas before it drops any"
        ));
    }
    let stays_scattered = newest.is_scattered() && next.layout.strays() > 0;
    (placement == Placement::Grouped && stays_scattered).then(|| {
        format!(
            "a seat has up to {} replica peers, which slows writes; RING STAGE PLACEMENT groups them",
            next.layout.most_peers()
        )
    })
}

/// Identifies a plan by its resulting layout and the members that it declares lost.
fn hash(next: &Layout, given_up: &[NodeId]) -> [u8; 16] {
    let gone = given_up.iter().fold(0, |all, gone| all ^ gone.0);
    (u128::from_be_bytes(next.hash()) ^ gone).to_be_bytes()
}
