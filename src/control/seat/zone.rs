//! The seats of this node's zone, which coordinate local keys (`docs/internals/local-writes.md`).
//!
//! This is a second instance of the seat machine. Its owners are the reachable owners in the zone, and its W is 1. So a
//! claimant is seated once it has synced with all of them, and never needs another zone.

use std::collections::BTreeSet;

use super::effects::{Act, Seating};
use crate::protocol::seat::Input;
use crate::types::{Hlc, MonoMs, NodeId};

/// The zone's seat machine, and what it needs to follow the inputs of the cluster's.
#[derive(Debug)]
pub(in crate::control) struct ZoneSeating {
    pub(in crate::control) seating: Seating,
    /// The members in the zone.
    pub(in crate::control) members: BTreeSet<NodeId>,
    down: BTreeSet<NodeId>,
    /// For each live layout, the ranked owners of each partition in all zones.
    live: Vec<Vec<Vec<NodeId>>>,
}

impl ZoneSeating {
    pub(super) fn new(me: NodeId) -> Self {
        Self {
            seating: Seating::new(me),
            members: BTreeSet::new(),
            down: BTreeSet::new(),
            live: Vec::new(),
        }
    }

    /// Handles an input of the cluster's seat machine, if it concerns the zone too. `hlc` gives fresh hybrid times.
    pub(super) fn follow(&mut self, now: MonoMs, hlc: impl Fn() -> Hlc, input: &Input) -> Vec<Act> {
        let mut acts = Vec::new();
        let (is_shared, changes_owners) = match input {
            Input::LayoutsChanged { live, .. } => {
                self.live.clone_from(live);
                (false, true)
            }
            Input::BelievedDown(id) => (true, self.down.insert(*id) && self.members.contains(id)),
            Input::BelievedUp(id) => (true, self.down.remove(id) && self.members.contains(id)),
            // A sync names its claim, and each machine ignores the claims of the other.
            Input::StoodStill | Input::Exchanged { .. } => (true, false),
            // This includes a rebuild, whose end may depend on another zone.
            _ => (false, false),
        };
        if is_shared {
            self.seating.step(now, hlc(), input.clone(), &mut acts);
        }
        if changes_owners {
            let mut live = self.live.clone();
            for owners in live.iter_mut().flatten() {
                owners.retain(|id| self.members.contains(id) && !self.down.contains(id));
            }
            let (n, w) = (u8::MAX, 1);
            let changed = Input::LayoutsChanged { live, n, w };
            self.seating.step(now, hlc(), changed, &mut acts);
        }
        acts
    }
}
