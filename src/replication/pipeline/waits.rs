//! `Waits`: what one reply of a pipeline waits for.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::node::replication::routing_table::NodeIndex;
use crate::node::transaction::Ticket;
use crate::replication::data_plane::Plane;
use crate::replication::quorum::read::Read;
use crate::replication::quorum::read_before_write::{self, Consulted};
use crate::replication::quorum::write::{Copies, Wanted};
use crate::types::PartitionId;

/// What a reply waits for.
#[derive(Debug)]
pub(crate) enum Waits {
    /// W copies of all that the command wrote; of them DW fsynced.
    Written {
        copies: SmallVec<[Copies; 1]>,
        wanted: Wanted,
    },
    /// Other owners' word that they hold the same.
    Read(Read),
    /// Owners that are read before a write is decided; no reply stands here.
    Before(read_before_write::Asked),
    /// Nothing: the request is made anew, after what it has been read for.
    Anew {
        consulted: Consulted,
        /// CLIENT REPLY OFF or SKIP: nothing is written.
        silent: bool,
    },
    /// A transaction to release a key. The command runs afterwards, and no reply stands here.
    Lock(Arc<Ticket>),
    /// Nothing: the connection has run the request as a transaction, and this is the reply.
    Replied(Vec<u8>),
    /// Nothing: the log has failed, and what the reply says is not so.
    Unlogged,
    /// The reply itself, from the node that runs the command.
    Sent {
        to: NodeIndex,
        number: u64,
        write: bool,
        /// Of its keys; none: it goes to that node whoever the seat is.
        partitions: SmallVec<[PartitionId; 4]>,
        /// CLIENT REPLY OFF or SKIP: nothing is written.
        silent: bool,
    },
}

impl Waits {
    /// Nobody takes the answers.
    pub(super) fn forget(&mut self, plane: &mut Plane) {
        match self {
            Self::Read(read) => read.forget(plane),
            Self::Before(asked) => plane.forget_reads(&mut asked.sent),
            Self::Sent { to, number, .. } => plane.link(*to).commands.forget(*number),
            Self::Written { copies, .. } => copies.iter().for_each(|one| plane.again.give_up(one)),
            Self::Anew { .. } | Self::Lock(_) | Self::Replied(_) | Self::Unlogged => {}
        }
    }
}
