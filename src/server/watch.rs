//! Updates a key's local copy before WATCH takes its fingerprint.
//!
//! An unseated coordinator may lack acknowledged writes. EXEC reads them from the other owners, and would take them for
//! a change since the WATCH.

use std::time::Duration;

use crate::node::{Locked, Node};
use crate::replication::transaction::is_seated;
use crate::replication::{PendingReplies, Router};
use crate::types::Database;
use crate::worker::Worker;

/// Whether this node may lack acknowledged writes of the key.
pub(super) fn may_be_stale(node: &Node, key: &[u8]) -> bool {
    !is_seated(&node.routing(), node.keyspace.partition_of(key))
}

/// Reads the key from other owners, as before a write. If they do not answer in time, the fingerprint may be stale.
/// That can abort a transaction, but never lets one pass.
pub(super) async fn catch_up(worker: &Worker, database: Database, key: &[u8]) {
    let node = &worker.node;
    let timeout = Duration::from_millis(node.routing().request_timeout_ms / 2);
    let deadline = node.clock.now() + timeout;
    if node.may_be_cold() {
        node.load(database, key).await;
    }
    let mut pending = PendingReplies::default();
    {
        let write_batch = &mut *worker.write_batch.borrow_mut();
        let plane = &mut *worker.plane.borrow_mut();
        plane.refresh(write_batch);
        let mut keys = Locked::new(&node.keyspace, database, node.clock.wall(), write_batch);
        keys.lock_one(key);
        Router::new(plane, &mut pending).read_for_watch(&mut keys, key);
    }
    if !pending.is_empty() {
        worker.want_fan_out();
        worker.settle(&mut pending, deadline).await;
    }
}
