//! `Waits`: what one reply of a pipeline waits for.
//!
//! The router attaches one to each request that it cannot answer yet, and `PendingReplies::advance` polls it until the
//! outcome is known. Some variants wait for nothing, and only keep the request's place among the replies.

use std::sync::Arc;

use smallvec::SmallVec;

use super::Sent;
use super::shared_votes::SharedVotes;
use crate::engine::replication::routing_table::NodeIndex;
use crate::node::transaction::Ticket;
use crate::replication::data_plane::DataPlane;
use crate::replication::quorum::counter::Hedging;
use crate::replication::quorum::majority::Majority;
use crate::replication::quorum::read::Read;
use crate::replication::quorum::read_before_write::{Consulted, ReadBeforeWrite};
use crate::replication::quorum::votes::Votes;
use crate::replication::quorum::write::{Copies, WriteQuorum};

/// What a reply waits for.
#[derive(Debug)]
pub enum Waits {
    /// W copies of each write, DW of them fsynced.
    Written {
        copies: SmallVec<Copies, 1>,
        wanted: WriteQuorum,
    },
    /// Confirmation that other owners hold the same data.
    Read(Read),
    /// A majority of fsynced copies of a strong write.
    Majority(Majority),
    /// Confirmation that the seat of a strong key has not been replaced.
    Votes(Votes),
    /// The same confirmation, for which an earlier read has asked.
    SharedVotes(SharedVotes),
    /// The quorum read before a write. This item has no reply.
    Consult(ReadBeforeWrite),
    /// Nothing: the request is retried once the reads before it have finished.
    Retry {
        /// The reads from other owners that were already made for this write.
        consulted: Consulted,
        /// The client wants no reply (CLIENT REPLY OFF or SKIP).
        silent: bool,
    },
    /// More reachable nodes. The request is retried, and gets this error if its time is up.
    TooFewNodes { error: String, silent: bool },
    /// A transaction to release a key. The command runs afterwards, and this item has no reply.
    Lock(Arc<Ticket>),
    /// Nothing: the connection has run the request as a transaction, and this is the reply.
    Replied(Vec<u8>),
    /// Nothing: the commit log has failed, so an error replaces the reply.
    Unlogged,
    /// The reply itself, from the node that runs the command.
    Sent(Sent),
}

impl Waits {
    /// The answer to a request that addresses one node, seat or not.
    pub fn answer(to: NodeIndex, number: u64) -> Self {
        Self::Sent(Sent {
            to,
            number,
            write: false,
            is_last_try: true,
            tracer: None,
            witness: None,
            partitions: SmallVec::new(),
            silent: false,
        })
    }

    pub(super) fn votes_mut(&mut self) -> Option<&mut Votes> {
        match self {
            Self::Votes(votes) => Some(votes),
            _ => None,
        }
    }

    /// From when the digest reads of this wait may hedge.
    #[inline]
    pub(in crate::replication) fn hedging(&self) -> Hedging {
        match self {
            Self::Read(read) => read.hedging,
            Self::Votes(votes) => votes.hedging(),
            // Its only digest read is that of its witness.
            Self::Sent(sent) => sent
                .witness
                .and_then(|it| it.hedging)
                .unwrap_or(Hedging::AT_ONCE),
            _ => Hedging::NEVER,
        }
    }

    /// Abandons the requests that this reply waits for.
    pub(super) fn forget(&mut self, plane: &mut DataPlane) {
        match self {
            Self::Read(read) => read.forget(plane),
            Self::Consult(read) => plane.links.forget_reads(&mut read.open),
            Self::Sent(sent) => {
                plane.links.get_mut(sent.to).commands.forget(sent.number);
                if let Some(witness) = sent.witness {
                    witness.finish(plane);
                }
            }
            Self::Written { copies, .. } => {
                copies.iter().for_each(|one| plane.restamps.give_up(one));
            }
            Self::Votes(votes) => plane.links.forget_reads(&mut votes.open),
            Self::Majority(_)
            | Self::SharedVotes(_)
            | Self::Retry { .. }
            | Self::TooFewNodes { .. }
            | Self::Lock(_)
            | Self::Replied(_)
            | Self::Unlogged => {}
        }
    }
}
