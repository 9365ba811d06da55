//! What a node does after it has lost some of its own writes: it records the loss, and takes a new actor.
//! `engine::keyspace::rollback` detects that under a partition's lock.

use crate::env::rng;
use crate::node::Node;
use crate::types::Actor;

impl Node {
    /// Switches to a new actor if the node is forgetful. The data plane calls this without any partition lock.
    #[inline]
    pub fn renew_actor(&self) {
        if self.keyspace.is_forgetful() {
            take_new_actor(self);
        }
    }

    /// Records a data loss. Until it is rebuilt, the node reports the loss, is not authoritative and has no floors.
    pub fn note_loss(&self) {
        self.keyspace.drop_floors();
        if let Err(error) = self.rebuild_state.lose() {
            tracing::error!(%error, "failed to persist the data-loss marker; shutting down");
            self.shutdown.request();
        }
    }
}

#[cold]
fn take_new_actor(node: &Node) {
    match node
        .engine()
        .intern_actor(Actor::from_random(rng::random_u64()))
    {
        Ok(actor) => {
            // The floors, in memory and in the log, cover the lost writes and would mark them as deleted.
            node.note_loss();
            node.keyspace.begin_incarnation(actor);
            if let Some(disk) = &node.disk {
                // Log this under the new actor, because recovery assumes that the last actor to log floors has lost
                // nothing. If the log fails, the next start still finds the loss marker.
                let _ = disk.log.drop_floors();
            }
        }
        // Until this succeeds, each write's history claims only its own dot, which is safe.
        Err(error) => tracing::error!(error, "failed to persist a new actor ID"),
    }
}
