//! Mutual exclusion for changes of the cluster's definitions: layouts, users, indexes, functions, policies and
//! settings.
//!
//! Such a change reads the gossiped state of its own node, and writes to it. Of two that start from the same state,
//! gossip keeps one. So a change first takes the *turn*, by Lamport's one-bit algorithm:
//!
//! 1. Its node leaves a *claim* with every reachable member. Each answers whether it holds other claims, and with a
//!    hash of its state.
//! 2. If a change with an older [`Ticket`] waits or claims, the node withdraws its claim and waits. The oldest change
//!    never does that, so it gets the turn next.
//! 3. The node has the turn once no member holds another claim, and it has the members' state.
//! 4. It makes the change, waits until the members have that, and ends its claim.
//!
//! Two changes exclude each other if any member answers both. No member is special, so there is no failover. The sides
//! of a split each have a turn, and gossip merges their changes afterwards. It cannot merge two layouts or two changes
//! of an index, so those also need a majority (`server/multi_node/turn.rs`).
//!
//! A node can still be cut off just after its majority has answered, and then makes its change unseen. So such a change
//! has a *ballot*, as in Paxos, and gossip keeps the one with the later ballot. That is a hybrid time between two
//! rounds that both find the turn free. Any later turn has a member in common with the second of them, and its own
//! first round brings it that member's clock.
//!
//! A claim lapses unless it is renewed. If another change then claims the turn, the first learns that it was
//! *overtaken*, and gets no OK.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::{Hlc, MonoMs, NodeId};
use crate::version::wire::codec::{wire_enum, wire_struct};

/// A member remembers this many overtaken claims. Each takes a node that has stalled or died during a change.
const OVERTAKEN_MAX: usize = 64;

/// Identifies a change by the time of its start and its node. The smaller ticket goes first.
pub type Ticket = (Hlc, NodeId);

/// What a change tells the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It keeps its place in the queue, and lets older changes pass.
    Wait,
    /// It wants the turn, or has it.
    Claim,
    End,
}

/// What a member knows of a change's rivals. The greatest verdict of a round counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TurnVerdict {
    #[default]
    Free,
    /// A younger change has a claim, and may have the turn.
    Younger,
    /// An older change waits or has a claim.
    Older,
    /// This change's claim had lapsed when another one came.
    Overtaken,
}

/// A member's answer to a [`Step`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    pub verdict: TurnVerdict,
    /// The hash of its state. `None` while it has a change that gossip does not hold yet.
    pub hash: Option<u64>,
    /// It cannot save its state, so it gossips none of its own changes.
    pub is_unsaved: bool,
}

wire_enum!(Step {
    0 => Wait {},
    1 => Claim {},
    2 => End {},
});
wire_enum!(TurnVerdict {
    0 => Free {},
    1 => Younger {},
    2 => Older {},
    3 => Overtaken {},
});
wire_struct!(Answer {
    verdict,
    hash,
    is_unsaved
});

/// The changes that one member knows of.
#[derive(Debug, Default)]
pub struct Claims {
    /// The last step of each, and when it came.
    live: BTreeMap<Ticket, (Step, MonoMs)>,
    overtaken: BTreeSet<Ticket>,
}

impl Claims {
    /// Records a step. `lease_ms` says how long the steps of a node count.
    pub fn step(
        &mut self,
        now: MonoMs,
        ticket: Ticket,
        step: Step,
        lease_ms: impl Fn(NodeId) -> u64,
    ) -> TurnVerdict {
        self.live.remove(&ticket);
        if step != Step::Claim {
            self.overtaken.remove(&ticket);
        } else if self.overtaken.contains(&ticket) {
            return TurnVerdict::Overtaken;
        }
        if step == Step::End {
            return TurnVerdict::Free;
        }
        let lapsed = self
            .live
            .extract_if(.., |(_, node), (_, at)| at.0 + lease_ms(*node) <= now.0);
        let claims = lapsed.filter(|(_, (step, _))| *step == Step::Claim);
        self.overtaken.extend(claims.map(|(ticket, _)| ticket));
        while self.overtaken.len() > OVERTAKEN_MAX {
            self.overtaken.pop_first();
        }
        let rivals = self.live.iter().map(|(rival, (step, _))| match step {
            _ if *rival < ticket => TurnVerdict::Older,
            Step::Claim => TurnVerdict::Younger,
            Step::Wait | Step::End => TurnVerdict::Free,
        });
        let verdict = rivals.max().unwrap_or_default();
        self.live.insert(ticket, (step, now));
        verdict
    }
}

/// How a member's state compares with that of the asking node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Equal,
    Differs,
    /// It differs, but no change of that member has got OK, because it cannot save its state.
    Unsaved,
    /// It counts as reachable, but has not answered.
    Silent,
}

impl Answer {
    /// The standing of this answer's member, for the node that has given itself the answer `own`.
    pub fn standing(&self, own: &Self) -> Standing {
        if self.hash.is_some() && self.hash == own.hash {
            Standing::Equal
        } else if self.is_unsaved || own.is_unsaved {
            Standing::Unsaved
        } else {
            Standing::Differs
        }
    }
}

/// Whether a node has the state that earlier changes have left, judging by the standings of its peers.
///
/// A hash does not show which side is behind, so the node first waits for all peers. Later it goes by the vote: a
/// change has reached the healthy members before its OK, so they agree with each other, and a member that lags is
/// outvoted.
pub fn is_current(peers: impl Iterator<Item = Standing>, has_waited: bool) -> bool {
    let peers: Vec<Standing> = peers.collect();
    let count = |wanted| peers.iter().filter(|it| **it == wanted).count();
    if has_waited {
        count(Standing::Equal) >= count(Standing::Differs)
    } else {
        count(Standing::Differs) + count(Standing::Silent) == 0
    }
}

/// Whether the peers that lack a node's change could outvote the members that have it. The change then gets no OK.
pub fn is_outvoted(peers: impl Iterator<Item = Standing> + Clone) -> bool {
    let holders = 1 + peers.clone().filter(|it| *it == Standing::Equal).count();
    peers.filter(|it| *it == Standing::Differs).count() > holders
}

#[cfg(test)]
mod tests {
    use super::Standing::{Differs, Equal, Silent, Unsaved};
    use super::*;

    const LEASE_MS: u64 = 100;

    fn step(claims: &mut Claims, now: u64, change: u64, step: Step) -> TurnVerdict {
        let ticket = (Hlc(change), NodeId(change.into()));
        claims.step(MonoMs(now), ticket, step, |_| LEASE_MS)
    }

    #[test]
    fn the_oldest_change_gets_the_turn_after_its_holder() {
        let claims = &mut Claims::default();
        assert_eq!(step(claims, 0, 2, Step::Claim), TurnVerdict::Free);
        assert_eq!(step(claims, 0, 3, Step::Claim), TurnVerdict::Older);
        assert_eq!(step(claims, 0, 3, Step::Wait), TurnVerdict::Older);
        assert_eq!(step(claims, 0, 1, Step::Claim), TurnVerdict::Younger);
        step(claims, 0, 2, Step::End);
        assert_eq!(step(claims, 0, 3, Step::Wait), TurnVerdict::Older);
        assert_eq!(step(claims, 0, 1, Step::Claim), TurnVerdict::Free);
        step(claims, 0, 1, Step::End);
        assert_eq!(step(claims, 0, 3, Step::Claim), TurnVerdict::Free);
    }

    #[test]
    fn a_lapsed_claim_is_overtaken_only_by_a_rival() {
        let claims = &mut Claims::default();
        step(claims, 0, 1, Step::Claim);
        assert_eq!(step(claims, 500, 1, Step::Claim), TurnVerdict::Free);
        assert_eq!(step(claims, 599, 2, Step::Claim), TurnVerdict::Older);
        assert_eq!(step(claims, 600, 2, Step::Claim), TurnVerdict::Free);
        step(claims, 600, 2, Step::End);
        assert_eq!(step(claims, 600, 1, Step::Claim), TurnVerdict::Overtaken);
        // A change that has not run yet starts again.
        step(claims, 600, 1, Step::Wait);
        assert_eq!(step(claims, 600, 1, Step::Claim), TurnVerdict::Free);
    }

    #[test]
    fn the_claims_of_dead_nodes_take_bounded_room() {
        let claims = &mut Claims::default();
        for change in 0..2 * OVERTAKEN_MAX as u64 {
            let verdict = step(claims, change * LEASE_MS, change, Step::Claim);
            assert_eq!(verdict, TurnVerdict::Free);
        }
        assert_eq!(claims.live.len(), 1);
        assert_eq!(claims.overtaken.len(), OVERTAKEN_MAX);
    }

    /// Regression: a change got OK while only its own node had it, and the next change of a peer replaced it.
    #[test]
    fn a_change_is_outvoted_exactly_if_a_member_without_it_would_count_as_current() {
        for (holders, others) in (1..5).flat_map(|it| (1..5).map(move |others| (it, others))) {
            let peers = |equal, differs| [vec![Equal; equal], vec![Differs; differs]].concat();
            assert_eq!(
                is_outvoted(peers(holders - 1, others).into_iter()),
                is_current(peers(others - 1, holders).into_iter(), true),
                "{holders} against {others}"
            );
        }
    }

    #[test]
    fn a_node_that_most_members_differ_from_is_never_current() {
        let judge =
            |peers: &[Standing]| [false, true].map(|it| is_current(peers.iter().copied(), it));
        assert_eq!(judge(&[]), [true, true]);
        assert_eq!(judge(&[Equal, Unsaved, Unsaved]), [true, true]);
        assert_eq!(judge(&[Equal, Silent]), [false, true]);
        assert_eq!(judge(&[Equal, Differs]), [false, true]);
        assert_eq!(judge(&[Differs]), [false, false]);
        assert_eq!(judge(&[Equal, Differs, Differs, Silent]), [false, false]);
    }
}
