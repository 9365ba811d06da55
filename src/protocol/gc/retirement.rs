//! Decides when dead actors are *retired*. An actor is dead once its process has ended, and retired once every owner
//! has all of its writes that still exist. `repair/gc/retirement.rs` is the driver.
//!
//! A round alternates two steps. In a *census*, every member reports which actors can still write. In a *pass*, this
//! node compares each of its partitions with each other owner. `docs/internals/tombstone-gc.md` has the argument.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::{Actor, ColdCollect as _, Hlc, NodeId, PartitionId};
use crate::version::wire::codec::wire_struct;

/// After the first pass this node has the dead actors' writes. After the second, all owners have them. After the third,
/// this node also has each write whose coordinator had seen only some of them.
const PASSES: u8 = 3;

/// One member's answer to a census.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Presence {
    /// The actor under which the member writes.
    pub actor: Actor,
    /// The actors that have a connection to the member, or an intent in its ledgers. A dead actor's writes may still
    /// arrive from there.
    pub connected: Vec<Actor>,
    /// The member's hybrid time. All of its future writes are later.
    pub clock: Hlc,
    pub layout: u64,
    /// The number of records that the member has restored from backups, and of intents that it has merged for others.
    pub restored: u64,
}

wire_struct!(Presence {
    actor,
    connected,
    clock,
    layout,
    restored
});

/// The answers of all members, given after each has delivered its hints and missed keys.
pub type Census = BTreeMap<NodeId, Presence>;

/// A partition of this node, with another of its owners.
pub type Pair = (NodeId, PartitionId);

/// What has happened to a [`Pair`] in anti-entropy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Comparing,
    Equal,
    /// A sync of all differences has begun.
    Syncing,
    Synced,
    Failed,
}

/// One comparison of each pair.
#[derive(Clone, Debug, Default)]
pub struct Pass {
    pending: BTreeMap<Pair, Option<Progress>>,
}

impl Pass {
    pub fn of(pairs: &[Pair]) -> Self {
        Self {
            pending: pairs.iter().map(|pair| (*pair, None)).cold_collect(),
        }
    }

    /// Records anti-entropy's progress on a pair. Only a comparison that began during this pass counts.
    pub fn note(&mut self, pair: Pair, progress: Progress) {
        let Some(last) = self.pending.get_mut(&pair) else {
            return;
        };
        match (*last, progress) {
            (_, Progress::Comparing) | (Some(Progress::Comparing), Progress::Syncing) => {
                *last = Some(progress);
            }
            (Some(Progress::Comparing), Progress::Equal)
            | (Some(Progress::Syncing), Progress::Synced) => {
                self.pending.remove(&pair);
            }
            _ => *last = None,
        }
    }

    pub fn pending(&self) -> impl Iterator<Item = Pair> {
        self.pending.keys().copied()
    }

    pub fn is_over(&self) -> bool {
        self.pending.is_empty()
    }
}

/// What follows a census.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    Pass,
    Abandon,
    /// These actors are retired, with their writes up to this time.
    Retire(BTreeSet<Actor>, Hlc),
}

/// One attempt to retire actors.
#[derive(Clone, Debug, Default)]
pub struct Round {
    /// The candidates for retirement. Each census removes those whose incarnation is running or connected.
    dead: BTreeSet<Actor>,
    pairs: Vec<Pair>,
    /// The first census. The round is abandoned if a later one has other members, actors, layouts or restore counts.
    first: Option<Census>,
    passes: u8,
    pass: Pass,
}

impl Round {
    /// Starts a round with `actors` as candidates. The caller must list them before the first census, so that none of
    /// them starts after it.
    pub fn new(actors: BTreeSet<Actor>, pairs: Vec<Pair>) -> Self {
        Self {
            dead: actors,
            pairs,
            ..Self::default()
        }
    }

    /// Evaluates a census, which must have begun after the last pass, and returns the next step.
    pub fn counted(&mut self, census: &Census) -> Next {
        let first = self.first.get_or_insert_with(|| census.clone());
        let state = |(node, it): (&NodeId, &Presence)| (*node, it.actor, it.layout, it.restored);
        let layouts: BTreeSet<u64> = census.values().map(|it| it.layout).cold_collect();
        if !self.pass.is_over()
            || layouts.len() != 1
            || !first.iter().map(state).eq(census.iter().map(state))
        {
            return Next::Abandon;
        }
        // Each member names all the others, and each name costs a pass over the candidates.
        let running: BTreeSet<&Actor> = census
            .values()
            .flat_map(|it| it.connected.iter().chain([&it.actor]))
            .cold_collect();
        for actor in running {
            self.dead.retain(|it| !it.shares_incarnation(*actor));
        }
        if self.passes == PASSES {
            assert!(
                first.values().all(|it| !self.dead.contains(&it.actor)) && self.pass.is_over(),
                "invariant 15: an actor is retired only after its process and the last pass have ended"
            );
            let until = first.values().map(|it| it.clock).min();
            return Next::Retire(std::mem::take(&mut self.dead), until.unwrap_or_default());
        }
        self.passes += 1;
        self.pass = Pass::of(&self.pairs);
        Next::Pass
    }

    pub fn note(&mut self, pair: Pair, progress: Progress) {
        self.pass.note(pair, progress);
    }

    pub fn is_pass_over(&self) -> bool {
        self.pass.is_over()
    }
}

#[cfg(test)]
mod tests {
    use super::Progress::{Comparing, Equal, Failed, Synced, Syncing};
    use super::*;

    const PAIR: Pair = (NodeId(2), PartitionId(0));

    fn begun() -> (Round, Census) {
        let presence = |n: u64| Presence {
            actor: Actor(n),
            connected: vec![Actor(3)],
            clock: Hlc(100 * n),
            layout: 1,
            restored: 0,
        };
        let census = Census::from([(NodeId(1), presence(1)), (NodeId(2), presence(2))]);
        // A member has announced this successor, or has since gone on to another.
        let actors = (1..=4).map(Actor).chain([Actor(2).successor(u64::MAX)]);
        let mut round = Round::new(actors.collect(), vec![PAIR]);
        assert_eq!(round.counted(&census), Next::Pass);
        (round, census)
    }

    #[test]
    fn three_passes_retire_the_unconnected_actors_up_to_the_slowest_clock() {
        let (mut round, census) = begun();
        for wanted in [
            Next::Pass,
            Next::Pass,
            Next::Retire([Actor(4)].into(), Hlc(100)),
        ] {
            for progress in [
                Equal, Syncing, Synced, Comparing, Syncing, Failed, Synced, Comparing, Syncing,
            ] {
                round.note(PAIR, progress);
                assert!(!round.is_pass_over());
            }
            round.note(PAIR, Synced);
            assert_eq!(round.counted(&census), wanted);
        }
    }

    #[test]
    fn a_restart_a_layout_change_or_a_restore_ends_the_round() {
        let changes: [fn(&mut Presence); 3] = [
            |it| it.actor = Actor(9),
            |it| it.layout = 2,
            |it| it.restored = 1,
        ];
        for change in changes {
            let (mut round, mut census) = begun();
            round.note(PAIR, Comparing);
            round.note(PAIR, Equal);
            census.values_mut().for_each(change);
            assert_eq!(round.counted(&census), Next::Abandon);
        }
    }
}
