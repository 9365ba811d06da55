//! Finds out which actors have written a peer's versions of some keys.
//!
//! A repaired record carries the sender's floor, which tells the peer that its old versions are dead. The peer needs
//! only the floor entries of the actors that wrote those versions (the *writers*), so the sender asks for them first.
//! Otherwise every record would carry one entry for each restart of a node.
//!
//! A cache on disk always asks. Most keys that a peer has missed are long evicted, and the peer never had them. The
//! floor alone would leave it a tombstone for each, which could fill its disk.

use std::collections::BTreeMap;

use super::sender::LOAD_ATTEMPTS;
use crate::engine::Locked;
use crate::protocol::transaction::Key;
use crate::replication::rpc::{self, RpcError};
use crate::types::{Actor, ActorIndex, Database, NodeId};
use crate::version::Floor;
use crate::worker::Worker;

/// The keys of one request, which the peer loads as one batch.
const REQUEST_KEYS: usize = 256;

/// Longer keys are left out of the request: sending such a key twice costs more than sending most floors.
const KEY_BYTES_MAX: usize = 1_024;

/// A cache asks about every key that a missed list can hold.
const CACHE_KEY_BYTES_MAX: usize = 4_096;

/// For each key, its writers, or `None` if the peer could not load it.
type Answer = Vec<Option<Vec<Actor>>>;

/// The writers that a peer has reported, by key.
#[derive(Default)]
pub(super) struct Writers(BTreeMap<Key, Vec<ActorIndex>>);

impl Writers {
    /// Requests the writers of those keys whose partition has a floor with many entries, or that are in a cache. Fails
    /// without a connection, because the records would wait for one, and then arrive with the full floor.
    pub(super) async fn ask<'k>(
        worker: &Worker,
        peer: NodeId,
        keys: impl Iterator<Item = (Database, &'k [u8])>,
    ) -> Result<Self, RpcError> {
        let (keyspace, mut writers) = (&worker.node.keyspace, Self::default());
        let is_cache = worker.node.engine().is_logged() && keyspace.eviction.has_policy();
        let keys: Vec<Key> = keys
            .filter(|(_, key)| {
                is_cache && key.len() <= CACHE_KEY_BYTES_MAX
                    || key.len() <= KEY_BYTES_MAX
                        && keyspace.lock(keyspace.partition_of(key)).floor.is_long()
            })
            .map(|(database, key)| Key::new(database, key))
            .collect();
        for keys in keys.chunks(REQUEST_KEYS).map(<[Key]>::to_vec) {
            let answer = match worker.call(peer, &rpc::Writers::call(&keys)).await {
                Ok(answer) => answer,
                Err(error @ (RpcError::Unreachable | RpcError::Interrupted)) => return Err(error),
                // The remaining records carry the full floor.
                Err(_) => break,
            };
            let actors = keyspace.actors.lock();
            for (key, named) in keys.into_iter().zip(answer) {
                if let Some(named) = named {
                    writers.0.insert(
                        key,
                        named.iter().filter_map(|it| actors.index(*it)).collect(),
                    );
                }
            }
        }
        Ok(writers)
    }

    /// The entries of `floor` that the peer needs for a key. `None`: it may need all.
    pub(super) fn needed(&self, database: Database, key: &[u8], floor: &Floor) -> Option<Floor> {
        let writers = self.0.get(&Key::new(database, key))?;
        Some(
            writers
                .iter()
                .filter_map(|it| Some((*it, floor.get(*it)?)))
                .collect(),
        )
    }
}

/// Answers [`rpc::Writers`].
pub async fn serve(worker: &Worker, keys: &[Key]) -> Result<Answer, RpcError> {
    let node = &worker.node;
    let last = Database::last(node.config.load().client.databases);
    if keys.iter().any(|key| key.database > last) {
        return Err(RpcError::Malformed);
    }
    node.engine()
        .load_ahead(keys.iter().map(|key| (key.database, &*key.name)))
        .await;
    let mut answer = Answer::new();
    for key in keys {
        answer.push(load_writers(worker, key).await);
    }
    Ok(answer)
}

/// The writers of this node's copy. The key can still be cold, if its batch was full or the cache is small.
async fn load_writers(worker: &Worker, key: &Key) -> Option<Vec<Actor>> {
    let node = &worker.node;
    for _ in 0..LOAD_ATTEMPTS {
        {
            let write_batch = &mut *worker.write_batch.borrow_mut();
            let mut locked =
                Locked::new(&node.keyspace, key.database, node.clock.wall(), write_batch);
            locked.locks.lock_one(&key.name);
            if let Some(writers) = locked.replica().writers(&key.name) {
                return Some(writers);
            }
        }
        node.load(key.database, &key.name).await;
    }
    None
}
