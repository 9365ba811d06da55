//! Moves a client connection to another worker.
//!
//! Between batches, a connection moves to the worker that [`crate::worker::pool`] chooses. It moves to the worker for
//! large requests as soon as a length prefix shows that a request is large. Within a batch, it moves before a script
//! that may run for long.

use tokio::sync::mpsc::error::SendError;

use super::{Connection, Pipeline, Session, Step, Worker};
use crate::env::net;
use crate::server::unregister_connection;
use crate::session::Offer;
use crate::worker::inbox::{MigratingConnection, WorkerMessage};
use crate::worker::pool::LARGE_REQUEST_BYTES;

/// The number of the worker that is to serve this client from now on, if it is another.
pub(super) fn destination(
    worker: &Worker,
    session: &Session,
    pipeline: &Pipeline,
) -> Option<usize> {
    let (spread, here) = (&worker.spread, worker.number);
    let queue = session.queue.as_ref();
    let bytes = pipeline.next_bytes + queue.map_or(0, |queue| queue.bytes);
    let to = spread.worker_for(session.handle.id, bytes);
    let to = spread.or_substitute(to, &worker.node.keyspace.long_scripts);
    // A connection with an incomplete request moves only to or from a dedicated worker.
    let moves = pipeline.input.is_empty() || spread.is_large(to) || spread.is_special(here);
    (to != here && moves).then_some(to)
}

/// Runs the client's requests, after noting in the session whether a script worker is available. Dispatch may then hold
/// a script back, so that the connection moves there first.
pub(super) fn run_movable(worker: &Worker, session: &mut Session, pipeline: &mut Pipeline) -> Step {
    let (spread, here) = (&worker.spread, worker.number);
    let running = &worker.node.keyspace.long_scripts;
    let mut script_workers = spread.script_workers();
    session.script_move.offer = if script_workers.contains(&here) {
        Offer::Here
    } else if script_workers.is_empty() || pipeline.next_bytes > LARGE_REQUEST_BYTES {
        Offer::None
    } else if script_workers.all(|number| running.occupies(number)) {
        Offer::Occupied
    } else {
        Offer::Free
    };
    let step = pipeline.run(session);
    session.script_move.offer = Offer::None;
    step
}

/// The script worker that is to run the next request, if that has asked for one.
pub(super) fn script_destination(worker: &Worker, session: &Session) -> Option<usize> {
    let (spread, node) = (&worker.spread, &worker.node);
    let is_wanted = session.script_move.is_wanted;
    is_wanted.then(|| spread.next_script_worker(&node.keyspace.long_scripts))?
}

impl Connection {
    pub(super) async fn move_to(self, worker: usize) {
        let (here, stream) = (self.worker, self.socket.stream);
        let mut connection_state = Box::new(MigratingConnection {
            session: self.session,
            reader: self.pipeline.reader,
            request: self.pipeline.request,
            input: self.pipeline.input,
            ahead: self.socket.backlog,
            next_bytes: self.pipeline.next_bytes,
        });
        if let (Some(inbox), Ok(stream)) = (here.spread.to(worker), net::hand_over(stream)) {
            match inbox
                .send(WorkerMessage::Client(stream, connection_state))
                .await
            {
                Err(SendError(WorkerMessage::Client(_, back))) => connection_state = back,
                _ => return,
            }
        }
        // The node is stopping.
        unregister_connection(&here.node, &mut connection_state.session).await;
    }
}
