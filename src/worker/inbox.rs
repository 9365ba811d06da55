//! The messages that a worker receives from other threads, and the events that it sends to the control task.

use tokio::sync::{mpsc, oneshot};

use super::backlog::Ahead;
use super::large_records::Long;
use crate::env::net::Handed;
use crate::peer::FrameKind;
use crate::protocol::partition_sync::Purpose;
use crate::protocol::seat::Partitions;
use crate::resp::{Request, RequestReader};
use crate::session::Session;
use crate::types::{Actor, Hlc, NodeId, PartitionId};

/// A message in the inbox of a worker.
#[derive(Debug)]
pub(crate) enum WorkerMessage {
    /// A client's, new or from another worker.
    Client(Handed, Box<Luggage>),
    /// A peer's, whose worker has dialled us.
    Peer(Handed, NodeId, Actor),
    /// Where the worker tells what becomes of its own connections to peers.
    Events(mpsc::Sender<Event>),
    /// Whatever is on its way to a node goes; told once the node has it, or cannot be reached.
    HandOver(NodeId, oneshot::Sender<()>),
    /// The newest view is taken; told once what was written under older ones has ended.
    Settle(oneshot::Sender<()>),
    /// A partition changes its owners: it is to be exchanged with this node, to that end.
    Move(Purpose, PartitionId, NodeId),
    /// These are to be exchanged with a node, for the claim of this time.
    Exchange(Hlc, Partitions, NodeId),
    /// This node is the seat of these now.
    Seated(Partitions),
    /// For the worker for large requests: a record to be sent; told whether the node has it.
    Long(Long, oneshot::Sender<bool>),
}

/// All of a connection between two batches, but for its socket.
#[derive(Debug)]
pub(crate) struct Luggage {
    pub(crate) session: Session,
    pub(crate) reader: RequestReader,
    pub(crate) request: Request,
    /// What has arrived of the next request.
    pub(crate) input: Vec<u8>,
    pub(crate) ahead: Ahead,
    pub(crate) next_bytes: usize,
}

impl From<Session> for Luggage {
    fn from(session: Session) -> Self {
        Self {
            session,
            reader: RequestReader::new(),
            request: Request::new(),
            input: Vec::new(),
            ahead: Ahead::default(),
            next_bytes: 0,
        }
    }
}

/// A message for the control task, from a worker or a control connection.
#[derive(Debug)]
pub(crate) enum Event {
    /// A frame on a control connection.
    Frame {
        /// Who sent it; proved by the handshake.
        from: NodeId,
        kind: FrameKind,
        body: Vec<u8>,
        /// Frames for the same connection, for whoever has no other.
        back: mpsc::Sender<Vec<u8>>,
    },
    /// A connection of ours stands.
    Connected(NodeId),
    /// Connections to a peer should go through this relay, or directly.
    Path(NodeId, Option<NodeId>),
    /// A connection of a worker broke.
    Lost(NodeId),
    /// The control connection broke: until it stands again, nothing that is heard speaks for the peer.
    Unlinked(NodeId),
    /// Nobody listens there.
    Refused(NodeId),
    /// A handshake: this is the node's present life.
    Lives(NodeId, Actor),
    /// Workers have sent what was minted before a handover.
    HandedOver(u64),
    /// Workers route by the view that was published for this ticket.
    Settled(u64),
}
