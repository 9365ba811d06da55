//! The facts for staged membership changes, and for drained and read-only members. Gossip spreads
//! them, so every node computes the same plan.
//!
//! ```text
//!   staged/<node>/place     join | leave | replace <node>
//!   staged/<node>/weight    thousandths
//!   staged/<node>/zone      =name
//!   staged/placement        1
//!   drained/<node>          warms | 1 | stop
//!   refuses/<node>          1
//!   least-w/<node>          number
//!   loading/<node>          its name
//! ```

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::facts::Facts;
use crate::types::{ColdCollect as _, NodeId};

const STAGED: &[u8] = b"staged/";
const PLACEMENT: &[u8] = b"staged/placement";
/// The name prefix of the facts that mark drained members.
pub const DRAINED_PREFIX: &[u8] = b"drained/";
/// The name prefix of the facts that mark read-only members.
pub const REFUSES_PREFIX: &[u8] = b"refuses/";
/// The name prefix of the fact that a cluster's first node waits for an import.
pub const LOADING_PREFIX: &[u8] = b"loading/";

/// One staged change of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Staged {
    /// The member enters the layout.
    Join,
    /// The member gives its partitions away and leaves.
    Leave,
    /// The member replaces this one, which leaves.
    Replace(NodeId),
    /// Its share of the load, in thousandths.
    Weight(u32),
    /// Its failure domain.
    Zone(String),
}

pub(super) fn parse_node(text: &str) -> Option<NodeId> {
    u128::from_str_radix(text, 16).ok().map(NodeId)
}

impl Staged {
    /// The name and value of the fact that stages this change for the member `of`. A later change of the same kind
    /// overwrites it.
    pub fn fact(&self, of: NodeId) -> (Bytes, Bytes) {
        let (kind, value) = match self {
            Self::Join => ("place", "join".to_owned()),
            Self::Leave => ("place", "leave".to_owned()),
            Self::Replace(gone) => ("place", format!("replace {gone}")),
            Self::Weight(thousandths) => ("weight", thousandths.to_string()),
            Self::Zone(zone) => ("zone", format!("={zone}")),
        };
        let name = format!("staged/{of}/{kind}");
        (Bytes::from(name), Bytes::from(value))
    }

    fn read(name: &[u8], value: &[u8]) -> Option<(NodeId, Self)> {
        let name = std::str::from_utf8(name.strip_prefix(STAGED)?).ok()?;
        let value = std::str::from_utf8(value).ok()?;
        let (of, kind) = name.split_once('/')?;
        let staged = match (kind, value.split_once(' ')) {
            ("place", Some(("replace", gone))) => Self::Replace(parse_node(gone)?),
            ("place", None) if value == "join" => Self::Join,
            ("place", None) if value == "leave" => Self::Leave,
            ("weight", None) => Self::Weight(value.parse().ok()?),
            ("zone", _) => Self::Zone(value.strip_prefix('=')?.to_owned()),
            _ => return None,
        };
        Some((parse_node(of)?, staged))
    }
}

/// All staged changes, each with its fact's name and its member.
pub fn staged(facts: &Facts) -> Vec<(Bytes, NodeId, Staged)> {
    let all = facts.with_prefix(STAGED);
    let all = all.filter_map(|(name, value)| {
        let (of, staged) = Staged::read(name, value)?;
        Some((name.clone(), of, staged))
    });
    all.collect()
}

/// The fact that stages a regrouping of all replicas, or discards it.
pub fn placement_fact(is_staged: bool) -> (Bytes, Bytes) {
    let value: &[u8] = if is_staged { b"1" } else { b"" };
    (Bytes::from_static(PLACEMENT), Bytes::from_static(value))
}

/// Whether a regrouping of all replicas is staged.
pub fn is_placement_staged(facts: &Facts) -> bool {
    facts.get(PLACEMENT).is_some()
}

/// Whether and why a member is drained, so that it coordinates only if no other owner can. If all
/// owners are drained, earlier variants are preferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Drained {
    /// Not drained.
    No,
    /// Warming up: it is loading or rebuilding its data, so other owners are faster.
    Warms,
    /// Drained by an operator.
    Yes,
    /// Shutting down. This lasts until its next start.
    Stops,
}

/// The fact that a member is drained, or is not.
pub fn drained_fact(of: NodeId, drained: Drained) -> (Bytes, Bytes) {
    let name = format!("drained/{of}");
    let value: &[u8] = match drained {
        Drained::No => b"",
        Drained::Warms => b"warms",
        Drained::Yes => b"1",
        Drained::Stops => b"stop",
    };
    (Bytes::from(name), Bytes::from_static(value))
}

/// The node ID and value of each fact whose name is `prefix` followed by a node ID.
pub(super) fn about<'a>(
    facts: &'a Facts,
    prefix: &'a [u8],
) -> impl Iterator<Item = (NodeId, &'a Bytes)> {
    facts.with_prefix(prefix).filter_map(|(name, value)| {
        let name = std::str::from_utf8(name.strip_prefix(prefix)?).ok()?;
        Some((parse_node(name)?, value))
    })
}

/// The drained members, with the reasons.
pub fn drained(facts: &Facts) -> BTreeMap<NodeId, Drained> {
    let why = |value: &[u8]| match value {
        b"warms" => Drained::Warms,
        b"stop" => Drained::Stops,
        _ => Drained::Yes,
    };
    let all = about(facts, DRAINED_PREFIX);
    all.map(|(of, value)| (of, why(value))).cold_collect()
}

/// The fact that marks a member as read-only, or clears the mark.
pub fn refuses_fact(of: NodeId, refuses: bool) -> (Bytes, Bytes) {
    let name = format!("refuses/{of}");
    let value: &[u8] = if refuses { b"1" } else { b"" };
    (Bytes::from(name), Bytes::from_static(value))
}

/// The read-only members.
pub fn refuses(facts: &Facts) -> BTreeSet<NodeId> {
    about(facts, REFUSES_PREFIX).map(|(of, _)| of).collect()
}

/// The fact with the least W that a member's clients have chosen.
pub fn least_w_fact(of: NodeId, w: Option<u8>) -> (Bytes, Bytes) {
    let value = w.map_or_default(|w| w.to_string());
    (format!("least-w/{of}").into(), value.into())
}

/// The members whose clients have chosen a W, each with the least.
pub fn least_ws(facts: &Facts) -> BTreeMap<NodeId, u8> {
    let parsed = |value: &[u8]| std::str::from_utf8(value).ok()?.parse::<u8>().ok();
    about(facts, b"least-w/")
        .map(|(of, value)| (of, parsed(value).unwrap_or(1)))
        .cold_collect()
}

/// The fact that the member with this `name` waits for the import of Redis's files. `None` clears it.
pub fn loading_fact(of: NodeId, name: Option<&str>) -> (Bytes, Bytes) {
    let value = name.unwrap_or_default().to_owned();
    (format!("loading/{of}").into(), value.into())
}

/// The members that wait for an import, with their names. A new node learns those before it knows the members.
pub fn loading(facts: &Facts) -> impl Iterator<Item = (NodeId, &Bytes)> {
    about(facts, LOADING_PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Fact;
    use crate::types::Hlc;

    #[test]
    fn staged_changes_round_trip_through_facts() {
        let all = [
            (NodeId(1), Staged::Join),
            (NodeId(2), Staged::Leave),
            (NodeId(3), Staged::Replace(NodeId(u128::MAX))),
            (NodeId(3), Staged::Weight(1_500)),
            (NodeId(3), Staged::Zone(String::new())),
            (NodeId(4), Staged::Zone("b c/d".to_owned())),
        ];
        let mut facts = Facts::default();
        let mut stamp = 0;
        let mut set = |facts: &mut Facts, (name, value): (Bytes, Bytes)| {
            stamp += 1;
            let stamp = (Hlc(stamp), NodeId(9));
            facts.merge_fact(name, Fact { stamp, value });
        };
        for (of, change) in &all {
            set(&mut facts, change.fact(*of));
        }
        set(&mut facts, drained_fact(NodeId(7), Drained::Yes));
        set(&mut facts, drained_fact(NodeId(8), Drained::Stops));
        set(&mut facts, drained_fact(NodeId(9), Drained::Warms));
        let all_drained = [
            (NodeId(7), Drained::Yes),
            (NodeId(8), Drained::Stops),
            (NodeId(9), Drained::Warms),
        ];
        assert_eq!(drained(&facts), all_drained.into());
        set(&mut facts, drained_fact(NodeId(8), Drained::No));
        set(&mut facts, drained_fact(NodeId(9), Drained::No));
        let found: Vec<_> = staged(&facts)
            .into_iter()
            .map(|(_, of, s)| (of, s))
            .collect();
        assert_eq!(found.len(), all.len());
        assert!(all.iter().all(|one| found.contains(one)));
        assert_eq!(drained(&facts), [(NodeId(7), Drained::Yes)].into());
        set(&mut facts, refuses_fact(NodeId(8), true));
        assert_eq!(refuses(&facts), BTreeSet::from([NodeId(8)]));
        set(&mut facts, refuses_fact(NodeId(8), false));
        assert_eq!(refuses(&facts), BTreeSet::new());
        // A later change of the same kind replaces the earlier one.
        set(&mut facts, Staged::Leave.fact(NodeId(1)));
        assert!(
            staged(&facts)
                .iter()
                .any(|(_, of, s)| (*of, s) == (NodeId(1), &Staged::Leave))
        );
        assert_eq!(staged(&facts).len(), all.len());
    }
}
