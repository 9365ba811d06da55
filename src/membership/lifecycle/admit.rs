//! A member's part: whom it admits, and when it claims a layout for those that have arrived.

use std::collections::BTreeSet;

use super::super::member::{MAX_MEMBERS, MemberEntry, Status};
use super::super::message::{JoinAnswer, Refusal};
use super::{CLAIM_MS, Effect, Lifecycle, Phase, View};
use crate::ring::ZONE_BYTES_MAX;
use crate::types::{MonoMs, NodeId};

impl Lifecycle {
    /// A node asks to be admitted.
    pub(super) fn asked(&self, view: View<'_>, entry: MemberEntry, effects: &mut Vec<Effect>) {
        let to = entry.id;
        if to == self.me.id {
            // A seed that is this node itself: the link says so.
            return;
        }
        match self.phase {
            Phase::Alone | Phase::Serving => {}
            Phase::Waiting => {
                let answer = JoinAnswer::Waiting;
                effects.push(Effect::Answer { to, answer });
                return;
            }
            // It may not know all members yet. The node asks again, and others.
            Phase::Joining | Phase::Stopped => return,
        }
        let known = view.members.get(to).map(|known| known.status);
        if known.is_some_and(|status| !status.is_removed()) {
            // Its answer was lost, or it lost its memory of the cluster but not its id.
            effects.push(Effect::AnswerAdmitted { to });
            return;
        }
        let refusal = match refusal(view, &entry) {
            Some(taken @ Refusal::NameTaken { .. }) => match self.heritage(view, &entry) {
                Heritage::Open => Some(taken),
                // The node asks again.
                Heritage::Later => return,
                Heritage::Of(node) => {
                    let who = format!(
                        "{} has returned with an empty disk; declaring its old ID lost and copying the data from \
                         the other owners",
                        entry.name
                    );
                    effects.extend([Effect::Say(who), Effect::GiveUp { node }]);
                    None
                }
            },
            // The node asks again.
            None if is_only_copy(view, self.me.id) => return,
            refusal => refusal,
        };
        if let Some(refusal) = refusal {
            let answer = JoinAnswer::Refused(refusal);
            effects.push(Effect::Answer { to, answer });
            return;
        }
        Self::admit(view, entry, effects);
    }

    fn admit(view: View<'_>, mut entry: MemberEntry, effects: &mut Vec<Effect>) {
        entry.status = Status::Joining;
        entry.first_seen = view.hlc;
        effects.push(Effect::Admit {
            entry: Box::new(entry),
        });
    }

    /// Whose place does a node take that has a member's name and listens at its address? That member cannot run any
    /// more. Where its disk had the only copy of anything, or others do not answer, people decide.
    fn heritage(&self, view: View<'_>, entry: &MemberEntry) -> Heritage {
        let keeper = view.members.keeper_of(&entry.name);
        let former = keeper.and_then(|id| view.members.get(id));
        let Some(former) = former.filter(|it| it.peer_address == entry.peer_address) else {
            return Heritage::Open;
        };
        if !self.auto_join || !view.has_copies || former.id == self.me.id {
            return Heritage::Open;
        }
        let others_answer = silent(view, self.me.id).iter().all(|id| *id == former.id);
        if view.is_changing || view.reachable.contains(&former.id) || !others_answer {
            return Heritage::Later;
        }
        // What was on this disk, and on another one whose data is not back yet, may be nowhere else. Waiting may not help:
        // the other node may wait for just this disk.
        let lacks = |id: &NodeId| view.resting.contains(id) || view.members.is_removed(*id);
        if view.placed.iter().any(|id| *id != former.id && lacks(id)) {
            return Heritage::Open;
        }
        Heritage::Of(former.id)
    }

    /// Members or beliefs have changed: where the node stands, and who has arrived.
    pub(super) fn look(&mut self, now: MonoMs, view: View<'_>, effects: &mut Vec<Effect>) {
        let Some(me) = view.members.get(self.me.id) else {
            return;
        };
        if me.status.is_removed() {
            return self.stop(Refusal::Removed.text(), effects);
        }
        let was = self.phase;
        self.phase = match me.status {
            Status::Joining => Phase::Joining,
            _ if view.members.present().count() == 1 => Phase::Alone,
            _ => Phase::Serving,
        };
        let serves = |phase| matches!(phase, Phase::Alone | Phase::Serving);
        if serves(self.phase) && !serves(was) {
            effects.push(Effect::Serve);
        }
        if !serves(self.phase) {
            return;
        }
        let arrivals = self.due(view);
        if arrivals.is_empty() {
            self.claim_at = None;
            self.held_by.clear();
        } else if arrivals != self.arrivals || self.claim_at.is_none() {
            self.claim_at = Some(MonoMs(now.0 + CLAIM_MS));
        }
        self.arrivals = arrivals;
    }

    /// One second has passed since the last arrival.
    pub(super) fn claim(&mut self, now: MonoMs, view: View<'_>, effects: &mut Vec<Effect>) {
        // Should it come to nothing, here or at another node, it is looked at again.
        self.claim_at = Some(MonoMs(now.0 + CLAIM_MS));
        let due = self.due(view);
        if due.is_empty() {
            self.claim_at = None;
            return;
        }
        // Who has no place waits for a layout, and would wait for itself.
        let has_place = |id: &NodeId| view.placed.is_empty() || view.placed.contains(id);
        let mut voters = view.members.present().filter(|member| {
            matches!(member.status, Status::Member | Status::Leaving)
                && has_place(&member.id)
                && (member.id == self.me.id || view.reachable.contains(&member.id))
        });
        // Entries are sorted by id: the first is the smallest.
        if voters.next().is_none_or(|first| first.id != self.me.id) {
            return;
        }
        if view.is_changing {
            return;
        }
        let silent = silent(view, self.me.id);
        if !silent.is_empty() {
            // Every member has to acknowledge a layout: this one would wait, and stand in the way of what an
            // operator does about the silent one.
            if self.held_by != silent {
                effects.push(Effect::Say(held(view, &silent)));
                self.held_by = silent;
            }
            return;
        }
        self.held_by.clear();
        // Who has a place keeps it, also one that was to leave by a layout that came to nothing.
        let members = view.members.present();
        let owners = members.filter(|member| is_placed(view, member) || due.contains(&member.id));
        effects.push(Effect::ClaimLayout {
            members: owners.map(|member| member.id).collect(),
        });
    }

    /// Who is to enter the layout, or to go out of it: the latter by an operator's word, whatever
    /// `auto_join` says.
    fn due(&self, view: View<'_>) -> BTreeSet<NodeId> {
        let gone = view.placed.iter().copied();
        let gone = gone.filter(|id| view.members.is_removed(*id));
        let arrived = joining(view, self.me.id).filter(|_| self.auto_join);
        gone.chain(arrived).collect()
    }
}

/// What the name and the address of a node that asks say.
enum Heritage {
    /// Nothing.
    Open,
    /// It may take a member's place, once all others answer and no layout changes.
    Later,
    /// It takes the place of this one.
    Of(NodeId),
}

/// Whether this node has bootstrapped the cluster with others, and none of them has started yet. If its disk were lost
/// now, they would form a new cluster, and leave a node that it had admitted behind.
fn is_only_copy(view: View<'_>, me: NodeId) -> bool {
    let members = view.members.present();
    let mut others = members
        .filter(|it| it.id != me && view.placed.contains(&it.id))
        .peekable();
    others.peek().is_some() && others.all(|it| !it.has_started())
}

/// In the newest layout.
fn is_placed(view: View<'_>, member: &MemberEntry) -> bool {
    if view.placed.is_empty() {
        // It is not known here: members are in one.
        return member.status == Status::Member;
    }
    view.placed.contains(&member.id)
}

/// Members that own partitions and do not answer, those that are to leave among them: they take part in a change.
fn silent(view: View<'_>, me: NodeId) -> BTreeSet<NodeId> {
    let members = view.members.present();
    let members = members.filter(|member| is_placed(view, member));
    let members = members.map(|member| member.id);
    members
        .filter(|id| *id != me && !view.reachable.contains(id))
        .collect()
}

fn held(view: View<'_>, silent: &BTreeSet<NodeId>) -> String {
    let name = |id: &NodeId| view.members.get(*id).map(|entry| entry.name.clone());
    let names: Vec<String> = silent.iter().filter_map(name).collect();
    let names = names.join(", ");
    format!(
        "cannot commit a layout while a member is unreachable: {names}; start it, replace it with RING STAGE \
         REPLACE, or declare it lost with RING LOST"
    )
}

/// Who waits for a layout, and the silent members that it waits for; `None`: nobody waits, or for nobody.
pub fn held_up(view: View<'_>, me: NodeId) -> Option<(Vec<NodeId>, Vec<NodeId>)> {
    let waiting: Vec<NodeId> = joining(view, me).collect();
    let silent = silent(view, me);
    // Who is in no layout yet cannot tell.
    let is_changing = view.is_changing && !waiting.contains(&me);
    let is_held = !waiting.is_empty() && !silent.is_empty() && !is_changing;
    is_held.then(|| (waiting, silent.into_iter().collect()))
}

/// Who has arrived, or lost its place to another layout of the same number, and can be reached: a node that
/// died while joining holds up nobody.
fn joining(view: View<'_>, me: NodeId) -> impl Iterator<Item = NodeId> {
    let unplaced = move |id: &NodeId| !view.placed.is_empty() && !view.placed.contains(id);
    view.members
        .present()
        .filter(move |member| match member.status {
            Status::Joining => true,
            Status::Member => unplaced(&member.id),
            _ => false,
        })
        .map(|member| member.id)
        .filter(move |id| *id == me || view.reachable.contains(id))
}

/// Why a node that is not in the cluster may not get in. That its name is taken comes last: it may be its own.
fn refusal(view: View<'_>, entry: &MemberEntry) -> Option<Refusal> {
    if view.members.get(entry.id).is_some() {
        return Some(Refusal::Removed);
    }
    // No layout could take a member with a longer zone.
    if !entry.is_bounded() || entry.zone.len() > ZONE_BYTES_MAX {
        return Some(Refusal::Malformed);
    }
    if view.members.len() >= MAX_MEMBERS {
        return Some(Refusal::Full);
    }
    let name = entry.name.clone();
    let is_taken = view.members.keeper_of(&name).is_some();
    is_taken.then_some(Refusal::NameTaken { name })
}
