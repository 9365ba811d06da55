//! Scans the keys that are only on disk.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering::Relaxed;

use super::{RangeQuery, Stretch, behind};
use crate::node::keyspace::locked::Locked;
use crate::node::storage::{DiskEngine, surviving_flushdb};
use crate::record::Kind;
use crate::store::key::{parse_record_key, parse_record_value, token_range};
use crate::types::Token;

/// Reads the selected keys from the LSM tree up to the token `end`, except the `hot` keys of the memtable.
pub(super) fn cold_keys(
    locked: &Locked<'_>,
    durable: &DiskEngine,
    query: &RangeQuery<'_>,
    end: Option<Token>,
    hot: &BTreeSet<&[u8]>,
) -> Stretch {
    let (database, now, keyspace) = (locked.database, locked.now, locked.keyspace());
    let last = end.map_or(Token(u64::MAX), |end| Token(end.0.saturating_sub(1)));
    let (low, high) = token_range(query.id, database, query.from, last);
    let mut keys: Vec<(Token, Vec<u8>, Kind)> = Vec::new();
    let (mut stopped, mut last_seen, mut looked) = (None, None, 0);
    let visited = durable.tree().visit(&low, Some(&high), &mut |name, value| {
        let Some(parsed) = parse_record_key(name) else {
            return ControlFlow::Continue(());
        };
        if (keys.len() >= query.wanted || looked >= query.left)
            && let Some(boundary) = last_seen.and_then(behind)
            && parsed.token >= boundary
        {
            stopped = Some(boundary);
            return ControlFlow::Break(());
        }
        looked += 1;
        last_seen = Some(parsed.token);
        if !parsed.rest.is_empty() {
            return ControlFlow::Continue(()); // A cell: its key came before it.
        }
        if let Some((key, bytes)) = parse_record_value(parsed.name, value)
            && !hot.contains(key)
            && let Some(bytes) = surviving_flushdb(keyspace, database, bytes)
            && let Some(kind) = query.select.in_tree(keyspace, (key, &*bytes), now)
        {
            keys.push((parsed.token, key.to_vec(), kind));
        }
        ControlFlow::Continue(())
    });
    if let Err(error) = visited {
        tracing::error!(%error, "a scan failed to read the LSM tree");
        keyspace.sums.unreadable.fetch_add(1, Relaxed);
    }
    Stretch {
        keys,
        end: stopped,
        looked,
    }
}
