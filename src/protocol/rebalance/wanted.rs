//! Computes the partition syncs that a layout change needs.
//!
//! A member fetches each partition that it gains from enough old owners to overlap every write
//! quorum. It sends each partition that it loses to the new owners, so that no unique data is
//! dropped. Records flow only to owners in the new layout, so a read-only old owner (full disk or
//! failed log) blocks nothing.

use std::collections::BTreeMap;

use crate::ring::Layout;
use crate::types::{NodeId, PartitionId};

/// The syncs that one partition needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Need {
    /// The candidate peers.
    pub with: Vec<NodeId>,
    /// How many of them must be synced.
    pub count: usize,
    /// True to send this node's data, false to fetch the peers'.
    pub gives: bool,
}

/// The needed syncs, by partition.
pub type Wanted = BTreeMap<PartitionId, Need>;

/// The syncs that `me` needs to move from `old` to `new`, given that every acknowledged write is on
/// W owners of `old`.
pub fn wanted(old: &Layout, new: &Layout, me: NodeId, w: u8) -> Wanted {
    let mut wanted = Wanted::new();
    if old.id() == new.id() {
        return wanted;
    }
    for partition in new.partitions_of(me) {
        let count = partners(old, new, partition, me, usize::from(w));
        if count > 0 {
            let need = Need {
                with: old.owners(partition).filter(|owner| *owner != me).collect(),
                count,
                gives: false,
            };
            wanted.insert(partition, need);
        }
    }
    for partition in old.partitions_of(me).filter(|p| !new.owns(me, *p)) {
        let gains = |owner: &NodeId| !old.owns(*owner, partition);
        let mut with: Vec<NodeId> = new.owners(partition).filter(gains).collect();
        if with.is_empty() {
            with = new.owners(partition).collect();
        }
        let need = Need {
            count: with.len(),
            with,
            gives: true,
        };
        wanted.insert(partition, need);
    }
    wanted
}

/// The number of other old owners from which `me` must fetch a partition that it owns in `new`.
fn partners(old: &Layout, new: &Layout, partition: PartitionId, me: NodeId, w: usize) -> usize {
    let (old_n, new_n) = (old.replicas(), new.replicas());
    let old_w = w.clamp(1, old_n);
    let owned = old.owns(me, partition);
    if owned {
        let stay = new.owners(partition).filter(|o| old.owns(*o, partition));
        let stay = stay.count();
        // The fewest new owners that hold a write: all departing owners may be among its W, and
        // incoming owners fetch everything.
        let hold = old_w.saturating_sub(old_n - stay) + new_n - stay;
        if hold >= w.clamp(1, new_n) {
            return 0;
        }
    }
    // Together with this node's own copy, that many owners overlap every write quorum.
    old_n - old_w + 1 - usize::from(owned)
}
