//! The slots of which this node was the primary, for the cluster clients whose maps still say so.
//!
//! Such a client lists keys by asking each primary that it knows. So SCAN also covers the partitions that the node has
//! lost, and a read of one gets MOVED, which makes the client load a new map. A node cannot see a client's map. It
//! assumes that one is as old as its connection, or `MAP_AGE_MS`.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;

use super::slot_map::SlotMap;
use crate::node::replication::routing_table::{NodeIndex, RoutingTable};
use crate::types::PartitionId;

/// A node that has lost a slot keeps serving it for this long. The new primary may not know yet, and would send the
/// client back.
const HANDOVER_MS: u64 = 1_000;

/// A client may use a map of this age on a new connection, for example in a long scan of one node after another.
const MAP_AGE_MS: u64 = 3_600_000;

/// The limit on remembered cursors. A scan whose cursor is forgotten covers all partitions.
const CURSORS_MAX: usize = 4_096;

/// A flag for each partition that a listing covers.
pub(crate) type Share = Box<[bool]>;

/// When a client may have loaded its map. Times are those of `Node::mono_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MapAge {
    pub(crate) connected_ms: u64,
    /// When its request or its scan began.
    pub(crate) asked_ms: u64,
}

#[derive(Clone, Copy, Debug)]
struct Loss {
    at_ms: u64,
    /// When the partition was last lost while the node had any key. Other losses are those of a cluster that forms.
    with_keys_ms: Option<u64>,
}

#[derive(Debug, Default)]
struct State {
    losses: BTreeMap<PartitionId, Loss>,
    /// The wall-clock time of the last change of this node's slots.
    epoch: u64,
    /// The cursors that clients are yet to use, the oldest first.
    cursors: VecDeque<(u64, MapAge)>,
}

#[derive(Debug, Default)]
pub(crate) struct SlotHistory(Mutex<State>);

/// The circumstances of a change of the routing table.
pub(crate) struct Change<F> {
    pub(crate) mono_ms: u64,
    pub(crate) wall_ms: u64,
    pub(crate) has_keys: F,
}

fn own_slots(routing: &RoutingTable) -> impl Iterator<Item = (PartitionId, bool)> {
    let partitions = (0..routing.routes.len() as u16).map(PartitionId);
    partitions.map(|it| (it, SlotMap(routing).primary(it) == NodeIndex::ME))
}

impl Loss {
    fn may_be_unknown(self, age: MapAge) -> bool {
        self.at_ms + HANDOVER_MS > age.connected_ms.min(age.asked_ms)
            || self
                .with_keys_ms
                .is_some_and(|it| it + MAP_AGE_MS > age.asked_ms)
    }
}

impl SlotHistory {
    /// Records how this node's slots change. Call this before `next` is published.
    pub(crate) fn note(
        &self,
        before: &RoutingTable,
        next: &RoutingTable,
        change: Change<impl FnOnce() -> bool>,
    ) {
        if !SlotMap(next).lists_this_node() && !SlotMap(before).lists_this_node() {
            return;
        }
        let both = own_slots(before).zip(own_slots(next));
        let changed: Vec<_> = both
            .filter(|(old, new)| old != new)
            .map(|it| it.0)
            .collect();
        // A node without a layout gives no map.
        let lost = changed.iter().filter(|it| it.1 && before.has_layout());
        let with_keys_ms =
            (lost.clone().next().is_some() && (change.has_keys)()).then_some(change.mono_ms);
        let mut state = self.0.lock();
        if !changed.is_empty() || state.epoch == 0 {
            state.epoch = change.wall_ms.max(state.epoch + 1);
        }
        for (partition, _) in lost {
            let earlier = state.losses.get(partition).and_then(|it| it.with_keys_ms);
            let loss = Loss {
                at_ms: change.mono_ms,
                with_keys_ms: with_keys_ms.or(earlier),
            };
            state.losses.insert(*partition, loss);
        }
    }

    /// A number that grows whenever this node gains or loses a slot, and when it restarts.
    pub(crate) fn epoch(&self) -> u64 {
        self.0.lock().epoch
    }

    /// Whether this node has lost the partition so recently that its new primary may not know.
    pub(crate) fn is_handing_over(&self, partition: PartitionId, now_ms: u64) -> bool {
        let loss = self.0.lock().losses.get(&partition).copied();
        loss.is_some_and(|it| now_ms < it.at_ms + HANDOVER_MS)
    }

    /// Whether a client's map may still name this node for a partition that it has lost.
    pub(crate) fn may_be_mapped(&self, partition: PartitionId, age: MapAge) -> bool {
        let loss = self.0.lock().losses.get(&partition).copied();
        loss.is_some_and(|it| it.may_be_unknown(age))
    }

    /// The partitions for which a map of this age may name this node. `None`: just its present ones.
    pub(crate) fn share(&self, routing: &RoutingTable, age: Option<MapAge>) -> Share {
        let was_own = |partition| age.is_some_and(|age| self.may_be_mapped(partition, age));
        own_slots(routing)
            .map(|(it, is_own)| is_own || was_own(it))
            .collect()
    }

    /// Remembers the scan that continues at this cursor.
    pub(crate) fn suspend_scan(&self, cursor: u64, age: MapAge) {
        let cursors = &mut self.0.lock().cursors;
        if cursors.len() == CURSORS_MAX {
            cursors.pop_front();
        }
        cursors.push_back((cursor, age));
    }

    /// The age of the map of the scan at this cursor. `None`: the scan is unknown, as after a restart.
    ///
    /// Scans can meet at one cursor. Each then goes on as the oldest, because nothing tells them apart.
    pub(crate) fn resume_scan(&self, cursor: u64) -> Option<MapAge> {
        let cursors = &mut self.0.lock().cursors;
        let last = cursors.iter().rposition(|(known, _)| *known == cursor)?;
        let (_, mut age) = cursors.remove(last)?;
        let others = cursors.iter_mut().filter(|(known, _)| *known == cursor);
        let mut others: Vec<_> = others.map(|(_, age)| age).collect();
        for other in &others {
            age.connected_ms = age.connected_ms.min(other.connected_ms);
            age.asked_ms = age.asked_ms.min(other.asked_ms);
        }
        others.iter_mut().for_each(|other| **other = age);
        Some(age)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::clients::slot_map::tests::three_nodes;

    /// The first node was the primary of the third one's partitions until 5 s.
    fn after_a_return(has_keys: bool) -> SlotHistory {
        let (history, next) = (SlotHistory::default(), three_nodes());
        let mut before = next.clone();
        before.nodes[2].reachable = false;
        let change = Change {
            mono_ms: 5_000,
            wall_ms: 77,
            has_keys: || has_keys,
        };
        history.note(&before, &next, change);
        history
    }

    fn age(connected_ms: u64, asked_ms: u64) -> MapAge {
        MapAge {
            connected_ms,
            asked_ms,
        }
    }

    #[test]
    fn a_lost_slot_is_served_for_a_second_and_changes_the_epoch() {
        let history = after_a_return(true);
        assert!(history.is_handing_over(PartitionId(2), 5_999));
        assert!(!history.is_handing_over(PartitionId(2), 6_000));
        assert!(!history.is_handing_over(PartitionId(1), 5_000));
        assert_eq!(history.epoch(), 77);
    }

    #[test]
    fn a_scan_covers_a_lost_partition_while_a_map_may_name_this_node() {
        let late_ms = 5_000 + MAP_AGE_MS;
        for (has_keys, age, covers) in [
            (true, None, false),
            (true, Some(age(late_ms - 1, late_ms - 1)), true),
            (true, Some(age(late_ms, late_ms)), false),
            (true, Some(age(4_000, late_ms)), true),
            (false, Some(age(6_000, 6_000)), false),
            (false, Some(age(4_000, late_ms)), true),
        ] {
            let share = after_a_return(has_keys).share(&three_nodes(), age);
            assert_eq!(share[..3], [true, false, covers], "{has_keys} {age:?}");
        }
    }

    #[test]
    fn scans_that_meet_go_on_as_the_oldest_and_too_many_are_forgotten() {
        let history = SlotHistory::default();
        history.suspend_scan(7, age(1, 2));
        history.suspend_scan(7, age(8, 9));
        let resumed = [7, 7, 7].map(|it| history.resume_scan(it));
        assert_eq!(resumed, [Some(age(1, 2)), Some(age(1, 2)), None]);
        (0..=CURSORS_MAX as u64).for_each(|it| history.suspend_scan(it, age(1, 2)));
        assert_eq!(
            [0, 1].map(|it| history.resume_scan(it)),
            [None, Some(age(1, 2))]
        );
    }
}
