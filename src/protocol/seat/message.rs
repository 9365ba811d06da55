//! The messages of the seat protocol.
//!
//! Each message covers many partitions. A node failure therefore costs each claimant two messages
//! per peer: a claim and a yield.
//!
//! ```text
//!  claimant ── Claim ──────────▶ owner        asks to coordinate under a new epoch
//!           ◀────────── Kept ──               the previous promise was to the same node
//!           ◀───────── Yield ──               grants the claim; lists what the owner was serving
//!           ◀────── Promised ──               refuses the claim: a later epoch is promised
//!  replica  ── Promised ───────▶ writer       in an acknowledgement: the writer is not the seat
//!           ── Foreign ────────▶ seat         the replica merged another coordinator's write
//! ```

use super::Partitions;
use crate::types::{Hlc, NodeId, PartitionId};

/// Identifies a claim by its hybrid time and its claimant. Later epochs win. A node's claim times
/// increase, even across restarts, so no epoch is claimed twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch {
    /// The time of the claim. This field comes first so that epochs sort by time.
    pub hlc: Hlc,
    /// The claimant, or 0 for no node. See [`Epoch::forgotten`].
    pub node: NodeId,
}

/// The id that stands for "nobody" in an epoch. Node ids are 128 random bits.
const NOBODY: NodeId = NodeId(0);

impl Epoch {
    /// The lowest epoch. A coordinator without a claim stamps its writes with it.
    pub const NONE: Self = Self {
        hlc: Hlc(0),
        node: NOBODY,
    };

    /// The implicit promise of a node that started at `hlc`. Its earlier promises are lost, but all
    /// were below `hlc`, so it refuses every claim below that time.
    pub fn forgotten(hlc: Hlc) -> Self {
        Self { hlc, node: NOBODY }
    }

    /// The node that claimed it, if it is a claim.
    pub fn seat(self) -> Option<NodeId> {
        (self.node != NOBODY).then_some(self.node)
    }
}

/// Part of a write's acknowledgement. The replica merged the write, but has not promised the
/// coordinator's epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The partition that was written.
    pub partition: PartitionId,
    /// The epoch that the replica has promised.
    pub promised: Epoch,
}

impl From<Notice> for Message {
    /// Converts the notice to a message for the coordinator's seat machine.
    fn from(notice: Notice) -> Self {
        let partitions = [notice.partition].into_iter().collect();
        Self::Promised {
            promises: vec![(notice.promised, partitions)],
        }
    }
}

/// A message between two seat machines. The enclosing frame supplies the sender's ID and clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// The sender claims these partitions under the epoch (`hlc`, sender).
    Claim {
        /// The time of the epoch.
        hlc: Hlc,
        /// The claimed partitions.
        partitions: Partitions,
    },
    /// The sender has promised the epoch (`hlc`, receiver), and no longer coordinates these
    /// partitions.
    Yield {
        /// The time of the receiver's epoch.
        hlc: Hlc,
        /// The yielded partitions.
        partitions: Partitions,
        /// The subset that the sender was coordinating until now, so no other node was.
        served: Partitions,
    },
    /// Precedes the yield for the same epoch. The sender's previous promise was to an earlier epoch
    /// of the receiver, so it has accepted no serialized write from another node since then.
    Kept {
        /// The time of the receiver's new epoch.
        hlc: Hlc,
        /// The partitions that were already promised to the receiver.
        partitions: Partitions,
    },
    /// The sender has promised these epochs: a refusal of an earlier claim, or a [`Notice`].
    Promised {
        /// The epochs in ascending order, each with its partitions.
        promises: Vec<(Epoch, Partitions)>,
    },
    /// Informs the seat that the sender merged a write from another coordinator.
    Foreign {
        /// The partitions that were written.
        partitions: Partitions,
    },
}
