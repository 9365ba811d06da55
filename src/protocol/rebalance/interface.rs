//! Inputs and effects of the rebalance state machine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Progress;
use crate::membership::Members;
use crate::ring::{Layout, LayoutId};
use crate::types::{NodeId, PartitionId};

/// The cluster state that a step reads.
#[derive(Clone, Copy, Debug)]
pub struct World<'a> {
    /// The layouts that gossip keeps, by number.
    pub layouts: &'a [Arc<Layout>],
    /// All members, including removed ones.
    pub members: &'a Members,
    /// The progress that each member has announced.
    pub progress: &'a BTreeMap<NodeId, Progress>,
    /// The nodes that this node considers up.
    pub up: &'a BTreeSet<NodeId>,
    /// W of the cluster.
    pub w: u8,
}

/// An event for the rebalance machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// The [`World`] may have changed.
    Looked,
    /// The [`Effect::Settle`] with this ticket has completed.
    Settled(u64),
    /// A sync requested by [`Effect::Exchange`] has ended.
    Exchanged {
        /// The ticket of the request.
        ticket: u64,
        /// The partition of the sync.
        partition: PartitionId,
        /// The peer of the sync.
        with: NodeId,
        /// True if the recipient has all of the sender's data, false if the sync was abandoned.
        done: bool,
    },
}

/// An action for the driver. Effects must be executed in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Make the workers route by `Transition::live` and `Transition::reads`.
    Publish,
    /// Report [`Input::Settled`] once every worker uses the published layouts, and its earlier
    /// writes are acknowledged or abandoned. This cancels any earlier ticket.
    Settle {
        /// The ID to report completion under.
        ticket: u64,
    },
    /// Start a new sync of a partition.
    Exchange {
        /// The ID to report the result under.
        ticket: u64,
        /// The partition to sync.
        partition: PartitionId,
        /// The peer to sync with.
        with: NodeId,
        /// True to send this node's data, false to fetch the peer's.
        gives: bool,
    },
    /// Announce this node's progress to all members.
    Say(Progress),
    /// Roll back by committing this layout, which serves reads, again. The newest layout would
    /// leave a partition without owners.
    TakeBack(LayoutId),
}

/// What a change waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Members that do not write to the new layout yet.
    Acknowledge,
    /// Members that have not finished their syncs.
    Transfer,
    /// Members that read by the old layout.
    Switch,
}

/// The status of a layout change, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The number of the old layout.
    pub from: u64,
    /// The number of the new layout.
    pub to: u64,
    /// The current step.
    pub step: Step,
    /// The members that have not completed that step.
    pub waits_for: Vec<NodeId>,
    /// The number of partitions that this node must still sync.
    pub left: usize,
}
