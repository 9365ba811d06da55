//! The listings of cluster clients, which ask every primary and add up the replies, and CLUSTERSCAN.

use std::sync::Arc;

use super::listing::Listing;
use super::{Subrequests, With, error, scan, unexpected};
use crate::commands::Scan;
use crate::commands::cluster::{ClusterScan, map_age};
use crate::node::clients::slot_history::{MapAge, Share, SlotHistory};
use crate::resp::{Argv, Value};
use crate::types::PartitionId;

/// Runs a listing. For a cluster client, it covers only this node's share of the partitions.
pub(super) async fn list(
    sub: &mut Subrequests<'_>,
    kind: Scan,
    listing: Listing,
    argv: Argv<'_>,
) -> Vec<u8> {
    if !sub.session.handle.is_cluster_client || sub.session.share.is_some() {
        return scan::run(sub, kind, listing, argv).await;
    }
    let node = Arc::clone(&sub.worker.node);
    let (history, now_ms) = (&node.steering.slots, node.mono_ms());
    let cursor = argv.get(1).and_then(number).filter(|it| *it != 0);
    let age = match (kind, cursor) {
        (Scan::Page, None) => Some(map_age(&node, &sub.session.handle)),
        (Scan::Page, Some(cursor)) => history.resume_scan(cursor),
        _ => None,
    };
    let mut share = history.share(&node.routing(), age);
    for (partition, is_covered) in (0..).map(PartitionId).zip(&mut share) {
        *is_covered |= match kind {
            // Nothing is known of this scan's map.
            Scan::Page => age.is_none(),
            Scan::Keys => history.is_handing_over(partition, now_ms),
            Scan::Count | Scan::Random | Scan::Conflicts => false,
        };
    }
    let scope = &mut sub.with([With::Share(Some(share))]);
    let reply = scan::run(scope, kind, listing, argv).await;
    if let Some(age) = age {
        remember(history, &reply, cursor, age);
    }
    reply
}

/// Remembers the cursor of a page, or the request's own one if the client has to send that again.
fn remember(history: &SlotHistory, reply: &[u8], asked: Option<u64>, age: MapAge) {
    // The third line of a page has its cursor.
    let line = reply.splitn(4, |byte| *byte == b'\n').nth(2);
    let next = line.and_then(|it| number(it.trim_ascii_end())).or(asked);
    if let Some(cursor) = next.filter(|it| *it != 0) {
        history.suspend_scan(cursor, age);
    }
}

fn number(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// CLUSTERSCAN: a SCAN of the whole cluster or of one slot, whose cursor is valid on every node.
pub(super) async fn run(sub: &mut Subrequests<'_>, argv: Argv<'_>) -> Value {
    let partitions = sub.worker.node.keyspace.partition_count();
    let request = match ClusterScan::parse(&sub.session.handle, argv, partitions) {
        Ok(request) => request,
        Err(refusal) => return error(refusal),
    };
    let share: Share = (0..partitions).map(|it| request.covers(it)).collect();
    let cursor = request.cursor.to_string();
    let words = [&[b"SCAN", cursor.as_bytes()], &request.options[..]].concat();
    let page = match sub.with([With::Share(Some(share))]).call(&words).await {
        Value::Array(page) => page,
        failure => return failure,
    };
    let Ok([Value::Bulk(next), Value::Array(mut keys)]) = <[Value; 2]>::try_from(page) else {
        return unexpected();
    };
    let Some(next) = number(&next) else {
        return unexpected();
    };
    keys.retain(|key| matches!(key, Value::Bulk(key) if request.lists(key)));
    let next = Value::Bulk(request.format_cursor(next).into_bytes());
    Value::Array(vec![next, Value::Array(keys)])
}
