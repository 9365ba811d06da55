//! The gossiped state other than members: *facts* (cluster settings and policies) and layouts.
//!
//! A fact is a named last-writer-wins register, ordered by (hlc, node). A deleted fact stays with
//! an empty value, so that an old copy cannot restore it.
//!
//! Layouts are never combined. The greater number wins. Of two with the same number, every node
//! keeps the one with the smaller rank, and the loser is reported so that its changes can be staged
//! again. The last few layouts are kept: two are live during a change, and three on a member that
//! has not seen the previous change end.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::member::MAX_MEMBERS;
use super::namespace::Namespace;
use super::state::MergeOutcome;
use crate::types::injected::{Bug, is_injected};
use crate::types::{Hlc, NodeId};

/// The lifetime limit on a cluster's policies, including deleted ones. The command that would
/// exceed it fails.
pub const MAX_POLICIES: usize = Namespace::Policies.spec().limit;

/// The facts per member: its progress, whether it is drained, read-only or impaired, its least W,
/// the owners that lag behind it, its loss of data, and three staged changes.
const MEMBER_FACTS: usize = 10;

/// The maximum number of facts, including deleted ones. It must cover every kind: if peers dropped
/// a node's progress fact, a layout change would wait for it forever.
pub const MAX_FACTS: usize = Namespace::room(&Namespace::ALL) + MEMBER_FACTS * MAX_MEMBERS;

/// The maximum length of a fact's name, such as `policy/` followed by a key prefix.
pub const MAX_NAME_BYTES: usize = 1024;

/// The maximum length of a fact's value, about a hundred times what a setting needs.
pub const MAX_VALUE_BYTES: usize = 16 * 1024;

/// Bytes of an encoded layout: 4,096 partitions, a few owners each, at ten bytes an owner.
pub const MAX_LAYOUT_BYTES: usize = 256 * 1024;

/// The number of layouts kept: the two of a change, and the previous one, which a lagging member
/// may still use.
pub const LAYOUTS_KEPT: usize = 3;

/// A named register's content.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fact {
    /// The time and node of the write. The greater stamp wins.
    pub stamp: (Hlc, NodeId),
    /// The value, or empty if the fact was deleted.
    pub value: Bytes,
}

/// The named registers of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    entries: BTreeMap<Bytes, Fact>,
}

impl Facts {
    /// The value of a fact, or `None` if it is unset or deleted.
    pub fn get(&self, name: &[u8]) -> Option<&Bytes> {
        let value = &self.entries.get(name)?.value;
        (!value.is_empty()).then_some(value)
    }

    /// A fact with its stamp, even if it is deleted.
    pub fn register(&self, name: &[u8]) -> Option<&Fact> {
        self.entries.get(name)
    }

    /// Names and values of facts that are not deleted and whose name starts with `prefix`.
    pub fn with_prefix<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a Bytes, &'a Bytes)> {
        self.entries
            .range(Bytes::copy_from_slice(prefix)..)
            .take_while(move |(name, _)| name.starts_with(prefix))
            .filter(|(_, fact)| !fact.value.is_empty())
            .map(|(name, fact)| (name, &fact.value))
    }

    /// All registers, deleted ones included.
    pub fn iter(&self) -> impl Iterator<Item = (&Bytes, &Fact)> {
        self.entries.iter()
    }

    /// Merges one fact. The greater stamp wins. With equal stamps the greater value wins, so that
    /// the result does not depend on the order.
    pub fn merge_fact(&mut self, name: Bytes, fact: Fact) -> MergeOutcome {
        if let Some(known) = self.entries.get_mut(&name) {
            if fact <= *known {
                return MergeOutcome::Unchanged;
            }
            *known = fact;
            return MergeOutcome::Changed;
        }
        if self.entries.len() >= MAX_FACTS {
            return MergeOutcome::Full;
        }
        self.entries.insert(name, fact);
        MergeOutcome::Changed
    }
}

/// A layout as gossip sees it: a number, a rank among its rivals, and bytes that `ring` understands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipedLayout {
    /// The layout's sequence number in the cluster.
    pub number: u64,
    /// A hash of the content, unless the layout has a ballot.
    pub rank: [u8; 16],
    /// The layout, encoded.
    pub bytes: Bytes,
}

impl GossipedLayout {
    /// Ranks the layout of a turn with this ballot (`protocol::turn`) before those of earlier ballots. Eight zero bytes
    /// put it before all that have a hash too, which the cluster has committed by itself and will repeat.
    #[must_use]
    pub fn with_ballot(self, ballot: Hlc) -> Self {
        let rank = u128::from(!ballot.0).to_be_bytes();
        Self { rank, ..self }
    }
}

/// The newest layouts, one per number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layouts {
    by_number: BTreeMap<u64, GossipedLayout>,
}

impl Layouts {
    /// The layout with the greatest number.
    pub fn newest(&self) -> Option<&GossipedLayout> {
        self.by_number.last_key_value().map(|(_, layout)| layout)
    }

    /// The layout of a number, if it is among those kept.
    pub fn get(&self, number: u64) -> Option<&GossipedLayout> {
        self.by_number.get(&number)
    }

    /// The kept layouts, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &GossipedLayout> {
        self.by_number.values()
    }

    /// Merges one layout. Returns `Disputed` if a different layout has the same number.
    pub fn merge_layout(&mut self, layout: GossipedLayout) -> MergeOutcome {
        let number = layout.number;
        if let Some(known) = self.by_number.get_mut(&number) {
            // Comparing the bytes too keeps the merge commutative if the ranks are equal.
            let (kept, lost, changed) =
                match (layout.rank, &layout.bytes).cmp(&(known.rank, &known.bytes)) {
                    std::cmp::Ordering::Equal => return MergeOutcome::Unchanged,
                    _ if is_injected(Bug::FirstLayoutStays) => return MergeOutcome::Unchanged,
                    std::cmp::Ordering::Less => (layout.clone(), known.clone(), true),
                    std::cmp::Ordering::Greater => (known.clone(), layout, false),
                };
            known.clone_from(&kept);
            return MergeOutcome::Disputed {
                kept,
                lost,
                changed,
            };
        }
        let oldest = self.by_number.keys().next().copied();
        if self.by_number.len() >= LAYOUTS_KEPT && oldest.is_some_and(|oldest| number < oldest) {
            return MergeOutcome::Unchanged;
        }
        self.by_number.insert(number, layout);
        MergeOutcome::Changed
    }

    /// Removes the oldest layout if there are too many, and returns its number.
    pub(super) fn trim(&mut self) -> Option<u64> {
        if self.by_number.len() <= LAYOUTS_KEPT {
            return None;
        }
        self.by_number.pop_first().map(|(number, _)| number)
    }
}
