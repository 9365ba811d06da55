//! WATCH of keys for which this node is not seated.

use super::{Subrequests, With, error, is_local};
use crate::engine::replication::routing_table::NodeIndex;
use crate::env::clock::sleep;
use crate::replication::rpc;
use crate::resp::{Argv, Value, request};
use crate::server::retry::RETRY;
use crate::server::watch::{catch_up, may_be_stale};
use crate::session::Watched;
use crate::types::Database;

const NO_SEAT: &str = "CLUSTERDOWN no node that keeps this key can be reached; nothing was written";

/// The most keys in one round of requests. More would delay the worker's other clients.
pub(super) const KEYS_AT_ONCE: usize = 256;

/// The request for a key's fingerprint. `None`: the key has no seat.
fn seat_call(sub: &Subrequests<'_>, key: &[u8]) -> Option<(NodeIndex, rpc::Call<i64>)> {
    let (plane, keyspace) = (sub.worker.plane.borrow(), &sub.worker.node.keyspace);
    let to = plane
        .routing
        .route_of_key(keyspace, key, sub.session.writes())
        .seat?;
    let watched = rpc::WatchedKey {
        key: key.into(),
        is_local: is_local(sub, key),
    };
    Some((to, rpc::Fingerprint::call(&watched)))
}

/// Records who has given a key's fingerprint. The reads of local keys have other routes, and decide nothing.
fn note_source(sub: &mut Subrequests<'_>, key: &[u8], from: NodeIndex) {
    let partition = sub.worker.node.keyspace.partition_of(key);
    let source = sub.worker.node.routing().node(from).map(|it| it.id);
    if let Some(source) = source.filter(|_| !is_local(sub, key)) {
        sub.session.note_watch_source(partition, source);
    }
}

/// Reads the fingerprints of keys of one database from their seats. If a seat fails, its successor is asked.
async fn fingerprints(sub: &mut Subrequests<'_>, keys: &[(Database, &[u8])]) -> Option<Vec<u64>> {
    let (database, _) = *keys.first()?;
    let deadline = sub.deadline();
    let mut prints: Vec<Option<u64>> = vec![None; keys.len()];
    for (_, key) in keys {
        if is_local(sub, key) {
            // Any read brings the copy of the zone's seat up to date.
            let read = request(&[b"TYPE".as_slice(), key]);
            sub.with([With::Database(database)]).run(read).await;
        } else if seat_call(sub, key).is_some_and(|(to, _)| to == NodeIndex::ME)
            && may_be_stale(&sub.worker.node, database, key)
            && sub.now() < deadline
        {
            catch_up(&sub.worker, database, key).await;
        }
    }
    loop {
        let missing = keys.iter().zip(&prints).filter(|(_, it)| it.is_none());
        let calls = missing.map(|((_, key), _)| seat_call(sub, key));
        let Some(calls) = calls.collect::<Option<Vec<_>>>() else {
            if sub.now() >= deadline {
                return None;
            }
            sleep(RETRY).await;
            continue;
        };
        let replies = sub.with([With::Database(database)]).rpcs(&calls).await;
        let mut is_over = sub.now() >= deadline;
        let missing = keys.iter().zip(&mut prints).filter(|(_, it)| it.is_none());
        for (((_, key), print), (reply, (to, _))) in missing.zip(replies.into_iter().zip(&calls)) {
            if let Ok(reply) = reply {
                *print = Some(reply as u64);
                note_source(sub, key, *to);
                // Cold keys take time, so the deadline does not apply while replies keep coming.
                is_over = false;
            }
        }
        let all: Option<Vec<u64>> = prints.iter().copied().collect();
        if all.is_some() || is_over {
            return all;
        }
        sleep(RETRY).await;
    }
}

/// Reads the fingerprints of keys of any databases, in order.
pub(super) async fn watch_keys(
    sub: &mut Subrequests<'_>,
    keys: &[(Database, &[u8])],
) -> Result<Vec<Watched>, Value> {
    sub.session.begin_watch();
    let mut all = Vec::with_capacity(keys.len());
    let of_one = keys.chunk_by(|(one, _), (next, _)| one == next);
    for keys in of_one.flat_map(|keys| keys.chunks(KEYS_AT_ONCE)) {
        let prints = fingerprints(sub, keys)
            .await
            .ok_or_else(|| error(NO_SEAT))?;
        let watched = keys.iter().zip(prints);
        all.extend(watched.map(|((database, key), fingerprint)| Watched {
            database: *database,
            key: (*key).into(),
            fingerprint,
        }));
    }
    Ok(all)
}

/// WATCH.
pub(super) async fn run(sub: &mut Subrequests<'_>, argv: Argv<'_>) -> Value {
    if sub.session.queue.is_some() {
        return error("ERR WATCH inside MULTI is not allowed");
    }
    let database = sub.session.database;
    let keys = argv.from(1).iter();
    let keys: Vec<_> = match sub.session.unwatched(keys) {
        Ok(keys) => keys.into_iter().map(|key| (database, key)).collect(),
        Err(refused) => return error(refused),
    };
    match watch_keys(sub, &keys).await {
        Ok(watched) => sub.session.watched.extend(watched),
        Err(refused) => return refused,
    }
    Value::Simple("OK".into())
}
