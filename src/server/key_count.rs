//! One node's part of DBSIZE on a cluster.

use super::suspend::await_transactions;
use crate::engine::{Locked, WriteBatch};
use crate::node::Node;
use crate::node::transaction::EarlierWriter;
use crate::replication::rpc::Count;
use crate::resp::Reply;
use crate::types::Database;
use crate::types::partition_bitmap::has;

/// Counts the keys of the partitions in `bitmap`. Like a scan, it first waits for the transactions that may change
/// which of them have expired.
pub(super) async fn serve(node: &Node, database: Database, bitmap: &[u8], out: &mut Reply<'_>) {
    let keyspace = &node.keyspace;
    let now = node.stopped_clock().unwrap_or_else(|| node.clock.wall());
    let partitions = keyspace.partition_ids().filter(|id| has(bitmap, *id));
    let may_hold_lock = true;
    let writers = EarlierWriter::find(node, database, partitions, may_hold_lock);
    if let Err(error) = await_transactions(node, database, now, &writers).await {
        return out.error(error.text());
    }
    // A count locks every partition, so a long script would stall this worker.
    keyspace.wait_while_any_stuck().await;
    let (mut write_batch, mut keys, mut is_exact) = (WriteBatch::unlogged(), 0, true);
    let mut locked = Locked::new(keyspace, database, now, &mut write_batch);
    locked.locks.for_each_partition(|id, partition| {
        if let Some(space) = partition.space(database).filter(|_| has(bitmap, id)) {
            keys += space.live_keys(keyspace, now);
            is_exact &= !space.is_recounting();
        }
    });
    if is_exact {
        Count::reply(&(keys as i64), out);
    } else {
        out.error("TRYAGAIN this node is counting its keys");
    }
}
