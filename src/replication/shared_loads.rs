//! Lets the owners of a cold key read their disks at the same time.
//!
//! A coordinator must load a key before it can send a write or a digest, and each replica must load it before it can
//! answer. So a coordinator whose disk is slow names the keys to those replicas when its own load begins. The request
//! is only a hint: nothing waits for it, and a replica that misses it loads the key when the write arrives.
//!
//! Most reads need no hint. Another owner confirms them by a Merkle leaf, without its disk (`quorum/read_batch.rs`), or
//! has been asked as a witness already (`quorum/witness.rs`).

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::DataPlane;
use super::codec::transaction::PLAIN;
use super::quorum::read::best_owner;
use super::quorum::read_batch::BATCH_QUORUM;
use super::rpc::LoadAhead;
use crate::commands::{Command, is_script};
use crate::engine::keyspace::partition::CellsToLoad;
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::storage::LoadBatch;
use crate::node::Node;
use crate::protocol::transaction::Key;
use crate::session::Quorum;
use crate::types::Database;

/// As a number of other owners: all of them.
pub const ALL_OWNERS: u8 = u8::MAX;

impl DataPlane {
    /// How many other owners must load a key after a command has run on it here. `has_shortcut`: a leaf or a witness
    /// can confirm a plain read.
    pub fn loading_owners(
        &self,
        command: &Command,
        key: &[u8],
        quorum: Quorum,
        has_shortcut: bool,
    ) -> u8 {
        if self.routing.alone || command.own_copy {
            return 0;
        }
        let policy = self.policies.of(key);
        if command.write || policy.strong {
            return ALL_OWNERS;
        }
        match self.routing.quorums(quorum, policy).read.r {
            r if r == BATCH_QUORUM.r && has_shortcut && !is_script(command) => 0,
            r => r.saturating_sub(1),
        }
    }

    /// Names the shared keys of a batch to their other owners. Returns whether it has queued a request.
    pub fn share_load(&mut self, batch: &LoadBatch<'_>) -> bool {
        let shared = batch.shared();
        let mut shared = shared
            .filter(|it| it.0.database != Database::INTERNAL)
            .peekable();
        // A read from the page cache takes less time than the message would.
        if shared.peek().is_none() || !self.node.engine().has_slow_loads() {
            return false;
        }
        let mut by_owner: BTreeMap<NodeIndex, Vec<(Key, CellsToLoad)>> = BTreeMap::new();
        for (key, cells, count) in shared {
            let route = self.routing.route(key.partition);
            let mut owners = SmallVec::<NodeIndex, 2>::new();
            // This is the order in which a read asks them.
            while owners.len() < count.into()
                && let Some(to) = best_owner(self, route, &owners)
            {
                owners.push(to);
                // A digest needs only the header of a collection.
                let cells = (count == ALL_OWNERS).then(|| cells.clone());
                let wanted = (Key::new(key.database, key.key), cells.unwrap_or_default());
                by_owner.entry(to).or_default().push(wanted);
            }
        }
        let mut has_queued = false;
        for (to, keys) in by_owner {
            let call = LoadAhead::call(&keys);
            let peer = self.routing.node(to);
            let is_known = peer.is_some_and(|it| {
                call.needs
                    .is_none_or(|needs| it.capabilities.contains(needs))
            });
            if is_known && !self.links.is_full(to) {
                self.links
                    .get_mut(to)
                    .tell(&PLAIN, call.words().into_iter());
                has_queued = true;
            }
        }
        has_queued
    }
}

/// Starts to load the keys that a coordinator has named.
pub fn load_ahead(node: &Node, keys: &[(Key, CellsToLoad)]) {
    let keyspace = &node.keyspace;
    let mut batch = LoadBatch::new(keyspace);
    for (key, cells) in keys {
        // The partition of a long script would stall this worker.
        let partition = keyspace.partition_of(&key.name);
        if keyspace.long_scripts.holder_of(partition).is_none() {
            let cells = cells.iter().map(|(kind, name)| (*kind, &**name));
            batch.add(key.database, &key.name, cells);
        }
    }
    node.engine().load_batch_soon(batch);
}
