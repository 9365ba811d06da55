//! Acknowledges durable writes (DW) to peers after an fsync.
//!
//! One fsync serves all peers that are waiting when it begins. Other acknowledgements do not wait for it.

use std::rc::{Rc, Weak};
use std::time::Duration;

use super::Worker;
use super::net::shared_writer::Wire;
use crate::env::clock::sleep;
use crate::env::task;
use crate::replication::put_synced;

/// The waiting peers, each with its last operation number, or `None` if the fsync task is not running. Weak references
/// let closed connections be freed.
pub(crate) type Waiting = Option<Vec<(Weak<Wire>, u64)>>;

/// Tells the peer once operations up to this number are fsynced.
pub(crate) fn ack_when_synced(worker: &Rc<Worker>, wire: &Rc<Wire>, number: u64) {
    let mut waiting = worker.disk_waiting.borrow_mut();
    let is_first = waiting.is_none();
    let all = waiting.get_or_insert_default();
    all.push((Rc::downgrade(wire), number));
    if is_first {
        task::local("disk", sync_and_acknowledge(Rc::clone(worker)));
    }
}

/// Fsyncs the log and acknowledges to the waiting peers, until none is left.
async fn sync_and_acknowledge(worker: Rc<Worker>) {
    loop {
        let due = match &mut *worker.disk_waiting.borrow_mut() {
            Some(all) if !all.is_empty() => std::mem::take(all),
            waiting => {
                *waiting = None;
                return;
            }
        };
        // After a failed fsync nothing is acknowledged, so the writes time out.
        if worker.node.fsynced(None).await {
            for (wire, number) in due {
                if let Some(wire) = wire.upgrade() {
                    let mut out = Vec::new();
                    put_synced(&worker.plane.borrow(), number, &mut out);
                    wire.send(&mut out);
                }
            }
        }
    }
}

impl Worker {
    /// Waits until everything in the memtable is fsynced, including the open write batches of other workers. Returns
    /// false if the commit log has failed.
    pub(crate) async fn persist_all(&self) -> bool {
        let Some(durable) = &self.node.durable else {
            return true;
        };
        let open = self.node.keyspace.open_groups();
        let has_writes = !self.write_batch.borrow().is_empty();
        if has_writes && !self.commit(self.group()).await {
            return false;
        }
        while !open.is_settled() {
            if durable.may_write().is_err() {
                return false;
            }
            sleep(Duration::from_millis(1)).await;
        }
        durable.is_fsynced() || durable.fsynced(None).await
    }
}
