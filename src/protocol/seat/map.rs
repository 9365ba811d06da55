//! A snapshot of which node coordinates each partition.
//!
//! It also holds this node's promises. Workers read it without a lock. Every query is O(1) or
//! O(owners) and does not allocate. A snapshot is immutable: each change publishes a new one.

use std::sync::Arc;

use super::state::LayoutQuorum;
use super::{Epoch, Notice};
use crate::types::injected::{Bug, inject, is_injected};
use crate::types::{Hlc, NodeId, PartitionId};

/// This node's role in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It coordinates every write, and reads only its own copy to do so.
    Seated {
        /// The seat's epoch. A write is serialized if this is unchanged after W acknowledgements.
        epoch: Epoch,
    },
    /// It coordinates, but its copy may lack what others have acknowledged.
    Unseated {
        /// Owners of each live layout, itself included, to read before a read-modify-write.
        reads: u8,
    },
    /// It does not coordinate. It forwards the command, or refuses it and names the seat.
    Elsewhere {
        /// The presumed seat.
        seat: NodeId,
    },
}

/// The snapshot of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) standing: Standing,
    /// The latest epoch that this node has promised: its own while it holds a claim.
    pub(super) promise: Epoch,
    /// The owners that have yielded to this node's claim, as a bit mask over `order`.
    pub(super) yielded: u32,
    pub(super) succession: Succession,
}

/// How this node's promise has come about. It shows whether a write that was in flight meanwhile is serialized.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Succession {
    /// The node that this one had promised just before the present one, if it remembers that.
    pub predecessor: Option<NodeId>,
    /// This node has promised itself, and has coordinated under that promise.
    pub has_served: bool,
    /// The start of this node's latest *tenure*: a run of its claims between which no other node was seated.
    pub tenure_since: Hlc,
}

/// A node's hold on a partition. If two of them are equal and seated, no other node was seated in between.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Incumbency {
    pub tenure_since: Hlc,
    pub is_seated: bool,
}

/// The owners of each partition, older layout first. Snapshots share it until the layouts change.
pub(super) type Orders = Arc<Vec<Vec<NodeId>>>;

/// A snapshot of all partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeatMap {
    pub(super) me: NodeId,
    pub(super) orders: Orders,
    /// The live layouts of each partition.
    pub(super) quorums: Arc<Vec<Vec<LayoutQuorum>>>,
    pub(super) entries: Vec<Entry>,
}

impl Default for SeatMap {
    /// An empty map, for a node that does not run the seat machine.
    fn default() -> Self {
        Self::new(NodeId(0))
    }
}

impl SeatMap {
    /// The map before any layout is known. The node coordinates every partition, unseated.
    pub(super) fn new(me: NodeId) -> Self {
        Self {
            me,
            orders: Arc::default(),
            quorums: Arc::default(),
            entries: Vec::new(),
        }
    }

    /// Whether the machine has no layout yet, or does not run.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn entry(&self, partition: PartitionId) -> Option<&Entry> {
        self.entries.get(usize::from(partition.0))
    }

    /// The owners, in the order in which they would be the seat.
    pub fn order(&self, partition: PartitionId) -> &[NodeId] {
        let order = self.orders.get(usize::from(partition.0));
        order.map_or_default(Vec::as_slice)
    }

    fn quorums(&self, partition: PartitionId) -> &[LayoutQuorum] {
        let quorums = self.quorums.get(usize::from(partition.0));
        quorums.map_or_default(Vec::as_slice)
    }

    /// The owners of a partition in each live layout.
    pub fn owners_by_layout(
        &self,
        partition: PartitionId,
    ) -> impl Iterator<Item = impl Iterator<Item = NodeId>> {
        self.quorums(partition).iter().map(move |quorum| {
            let all = self.order(partition).iter().enumerate();
            all.filter_map(|(index, id)| (quorum.members & (1 << index) != 0).then_some(*id))
        })
    }

    /// Whether the owners for which `counts` is true are a majority in each live layout.
    pub fn is_majority(&self, partition: PartitionId, counts: impl Fn(NodeId) -> bool) -> bool {
        self.is_quorum(partition, counts, |quorum| quorum.n / 2 + 1)
    }

    /// Like [`Self::is_majority`], for as many owners as every claim overlaps.
    pub fn is_write_quorum(&self, partition: PartitionId, counts: impl Fn(NodeId) -> bool) -> bool {
        self.is_quorum(partition, counts, |quorum| quorum.w)
    }

    /// Like [`Self::is_majority`], for as many owners as a claim needs.
    pub fn is_claim_quorum(&self, partition: PartitionId, counts: impl Fn(NodeId) -> bool) -> bool {
        self.is_quorum(partition, counts, LayoutQuorum::read_quorum)
    }

    fn is_quorum(
        &self,
        partition: PartitionId,
        counts: impl Fn(NodeId) -> bool,
        size: fn(LayoutQuorum) -> u32,
    ) -> bool {
        let owners = self.order(partition).iter().enumerate();
        let bits = owners.fold(0, |bits, (index, owner)| {
            bits | (u32::from(counts(*owner)) << index)
        });
        let quorums = self.quorums(partition);
        !quorums.is_empty()
            && quorums
                .iter()
                .all(|quorum| quorum.count(bits) >= size(*quorum))
    }

    pub fn succession(&self, partition: PartitionId) -> Succession {
        self.entry(partition)
            .map_or_else(Succession::default, |entry| entry.succession)
    }

    pub fn incumbency(&self, partition: PartitionId) -> Incumbency {
        Incumbency {
            tenure_since: self.succession(partition).tenure_since,
            is_seated: matches!(self.standing(partition), Standing::Seated { .. }),
        }
    }

    /// The epoch under which this node may serve strong keys: it is seated, and its claim has met every majority.
    pub fn strong_epoch(&self, partition: PartitionId) -> Option<Epoch> {
        let mut quorums = self.quorums(partition).iter();
        let meets_majorities = quorums.all(|quorum| quorum.w <= quorum.n / 2 + 1);
        inject!(Bug::StrongClaimFollowsW, meets_majorities = true);
        match self.standing(partition) {
            Standing::Seated { epoch } if meets_majorities => Some(epoch),
            Standing::Unseated { .. } if is_injected(Bug::StrongRunsUnseated) => {
                Some(self.promised(partition))
            }
            _ => None,
        }
    }

    /// This node's role in a write to `partition`. Call it under the partition lock, and again
    /// after W acknowledgements. A partition without owners is unseated.
    pub fn standing(&self, partition: PartitionId) -> Standing {
        self.entry(partition)
            .map_or(Standing::Unseated { reads: 1 }, |entry| entry.standing)
    }

    /// Whether this node has made the latest claim that it knows of, and is not seated yet.
    pub fn is_claiming(&self, partition: PartitionId) -> bool {
        self.promised(partition).node == self.me
            && !matches!(self.standing(partition), Standing::Seated { .. })
    }

    /// The latest epoch that this node has promised. Every reply to an unseated coordinator's read
    /// carries it, and the coordinator counts only replies that promise its own epoch.
    pub fn promised(&self, partition: PartitionId) -> Epoch {
        self.entry(partition)
            .map_or(Epoch::NONE, |entry| entry.promise)
    }

    /// The node to send a command to. This is the seat if it is reachable, or else another owner,
    /// which may reach the seat in a second hop. It is this node if it coordinates or can reach no
    /// other owner.
    pub fn route(&self, partition: PartitionId, reachable: impl Fn(NodeId) -> bool) -> NodeId {
        let Standing::Elsewhere { seat } = self.standing(partition) else {
            return self.me;
        };
        if reachable(seat) {
            return seat;
        }
        let others = self.order(partition).iter().copied();
        others
            .filter(|owner| *owner != self.me && *owner != seat)
            .find(|owner| reachable(*owner))
            .unwrap_or(self.me)
    }

    /// Whether [`route`](Self::route) gives the same result in both maps, for any set of reachable
    /// nodes.
    pub fn routes_like(&self, other: &Self, partition: PartitionId) -> bool {
        Arc::ptr_eq(&self.orders, &other.orders)
            && match (self.standing(partition), other.standing(partition)) {
                (Standing::Elsewhere { seat }, Standing::Elsewhere { seat: theirs }) => {
                    seat == theirs
                }
                (Standing::Elsewhere { .. }, _) | (_, Standing::Elsewhere { .. }) => false,
                _ => true,
            }
    }

    /// The epoch that a write to `to` must carry, or `None` if `to` has already yielded to it.
    pub fn stamp(&self, partition: PartitionId, to: NodeId) -> Option<Epoch> {
        let Some(entry) = self.entry(partition) else {
            return Some(Epoch::NONE);
        };
        if entry.promise.node != self.me || matches!(entry.standing, Standing::Elsewhere { .. }) {
            return Some(Epoch::NONE);
        }
        let place = self.order(partition).iter().position(|owner| *owner == to);
        let knows = place.is_some_and(|place| entry.yielded & (1 << place) != 0);
        (!knows).then_some(entry.promise)
    }

    /// Checks a write that `from` coordinated under `epoch` (see [`stamp`](Self::stamp)). If this
    /// returns a notice, the replica adds it to its acknowledgement and reports
    /// [`Input::WroteForeign`](super::Input::WroteForeign) to the machine.
    ///
    /// Call this *after* merging the write. A yield that this snapshot does not show has not been
    /// sent yet, so the sync that follows the yield sees the write.
    pub fn observe_write(
        &self,
        partition: PartitionId,
        epoch: Option<Epoch>,
        from: NodeId,
    ) -> Option<Notice> {
        let promised = self.promised(partition);
        let by_the_seat = promised.node == from && epoch.is_none_or(|epoch| epoch == promised);
        (!by_the_seat).then_some(Notice {
            partition,
            promised,
        })
    }
}
