//! Tells all members how far a returning owner is behind, so that it takes its seats only once it has caught up.
//!
//! A claimant must fetch all that it has missed before it is seated, and its transactions wait meanwhile. Only the
//! nodes that hold those writes know their size. Each gossips `lagging/<holder>`, a list of `<owner>=<level>`.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::facts::Facts;
use super::staged::{about, parse_node};
use crate::types::NodeId;
use crate::types::threshold::Threshold;

const PREFIX: &str = "lagging/";

/// An owner lags once it has missed as many bytes as a sync's page of such keys has, which is 256 KiB. A simulated run
/// with shorter pages so has a lower limit.
const PAGE_KEYS: usize = 1024;
const KEY_BYTES: usize = 256;

/// Each level stands for this many times the bytes of the one below, so that an outage changes the fact only rarely.
const LEVEL_FACTOR: u64 = 16;

/// This many entries fit in a fact.
const OWNERS_MAX: usize = 256;

/// The owners that lag, each with its level. Of two owners, the one with the higher level has missed more.
pub(crate) type Lags = BTreeMap<NodeId, u32>;

/// Writes that this node holds for another.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Held {
    pub(crate) owner: NodeId,
    pub(crate) bytes: u64,
    pub(crate) is_reachable: bool,
}

/// The lags that a holder should report, after it has reported `before`. A level rises only while its owner is
/// unreachable, so load alone moves no seat. It stays until the owner has all the writes.
pub(crate) fn judge(before: &Lags, held: impl Iterator<Item = Held>) -> Lags {
    let least = (Threshold::SyncPageKeys.limit(0, PAGE_KEYS) * KEY_BYTES) as u64;
    let mut lags = Lags::new();
    for it in held {
        let level = (it.bytes / least).checked_ilog(LEVEL_FACTOR);
        let level = level.filter(|_| !it.is_reachable);
        if let Some(level) = level.max(before.get(&it.owner).copied())
            && lags.len() < OWNERS_MAX
        {
            raise(&mut lags, it.owner, level);
        }
    }
    lags
}

fn raise(lags: &mut Lags, owner: NodeId, level: u32) {
    let known = lags.entry(owner).or_default();
    *known = level.max(*known);
}

/// The name and value of the fact with a holder's report.
pub(crate) fn lag_fact(holder: NodeId, lags: &Lags) -> (Bytes, Bytes) {
    let entries = lags.iter().map(|(owner, level)| format!("{owner}={level}"));
    let value = entries.collect::<Vec<_>>().join(",");
    (format!("{PREFIX}{holder}").into(), value.into())
}

/// The highest level that the chosen holders report for each owner. Entries in a later release's form are skipped.
pub(crate) fn reported(facts: &Facts, is_chosen: impl Fn(NodeId) -> bool) -> Lags {
    let parse = |entry: &[u8]| {
        let (owner, level) = std::str::from_utf8(entry).ok()?.split_once('=')?;
        Some((parse_node(owner)?, level.parse().ok()?))
    };
    let mut lags = Lags::new();
    for (_, value) in about(facts, PREFIX.as_bytes()).filter(|(holder, _)| is_chosen(*holder)) {
        for (owner, level) in value.split(|it| *it == b',').filter_map(parse) {
            raise(&mut lags, owner, level);
        }
    }
    lags
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::{Fact, MAX_VALUE_BYTES};
    use crate::types::Hlc;

    const OWNER: NodeId = NodeId(2);

    fn held(owner: NodeId, kib: u64, is_reachable: bool) -> Held {
        Held {
            owner,
            bytes: kib << 10,
            is_reachable,
        }
    }

    #[test]
    fn a_level_rises_during_an_outage_and_stays_until_all_is_delivered() {
        let mut lags = Lags::new();
        for (kib, is_reachable, level) in [
            (100_000, true, None),
            (255, false, None),
            (256, false, Some(0)),
            (4_096, false, Some(1)),
            (100_000, true, Some(1)),
            (0, true, Some(1)),
        ] {
            lags = judge(&lags, [held(OWNER, kib, is_reachable)].into_iter());
            assert_eq!(lags.get(&OWNER).copied(), level, "{kib} KiB");
        }
        assert_eq!(judge(&lags, [].into_iter()), Lags::new());
    }

    #[test]
    fn the_highest_report_of_the_chosen_holders_counts() {
        let mut facts = Facts::default();
        for (holder, level) in [(3, 1), (4, 0), (5, 2)] {
            let lags = Lags::from([(OWNER, level), (NodeId(holder + 10), 0)]);
            let (name, value) = lag_fact(NodeId(holder), &lags);
            let stamp = (Hlc(1), NodeId(holder));
            facts.merge_fact(name, Fact { stamp, value });
        }
        let expected = Lags::from([(OWNER, 1), (NodeId(13), 0), (NodeId(14), 0)]);
        assert_eq!(reported(&facts, |holder| holder != NodeId(5)), expected);
    }

    #[test]
    fn a_report_on_very_many_owners_fits_in_a_fact() {
        let owners = (0..1_000).map(|it| held(NodeId(u128::MAX - it), u64::MAX >> 10, false));
        let lags = judge(&Lags::new(), owners);
        assert_eq!(lags.len(), OWNERS_MAX);
        assert!(lag_fact(OWNER, &lags).1.len() <= MAX_VALUE_BYTES);
    }
}
