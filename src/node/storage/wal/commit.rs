//! What a [`Node`] commits to its log: the workers' groups, new actors, policies and FLUSHDB markers.
//!
//! Callers need not know the engine. The memory engine has no log, so there every commit succeeds at once.

use std::time::Duration;

use crate::node::{DiskEngine, Locked, Node, WriteBatch};
use crate::types::{Actor, ActorIndex, Database};

/// The outcome of a group commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Committed {
    /// It is as durable as the settings promise: acknowledge.
    Yes,
    /// The log has failed or the disk is full. No write of the group may be acknowledged.
    No,
}

/// The error reply for a change that could not be logged.
pub const LOG_FAILED: &str = "NOQUORUM W=1 not met (acked 0): the log could not be written; the change \
                          may still become visible";

impl Node {
    /// Persists the policies. The error is the client's reply.
    pub fn keep_policies(&self) -> Result<(), &'static str> {
        match &self.durable {
            Some(durable) => durable.log_policies().map_err(|_| LOG_FAILED),
            None => Ok(()),
        }
    }

    /// Returns the local index of an actor. A new actor is logged before any record can use it.
    pub fn intern_actor(&self, actor: Actor) -> Result<ActorIndex, &'static str> {
        if let Some(index) = self.keyspace.actors.read().index(actor) {
            return Ok(index);
        }
        // Another thread may have added it since. The lock is held until the row is logged.
        let mut actors = self.keyspace.actors.lock();
        let (index, new) = actors.intern(actor);
        if new && let Some(durable) = &self.durable {
            durable.log_actor(index, actor).map_err(|_| LOG_FAILED)?;
        }
        Ok(index)
    }

    /// Is there a log that writes go to?
    #[inline]
    pub fn is_logged(&self) -> bool {
        self.durable.is_some()
    }

    /// Commits a worker's group.
    pub async fn commit(&self, write_batch: &mut WriteBatch) -> Committed {
        match &self.durable {
            Some(durable) if !write_batch.is_empty() => {
                let committed = durable.commit(write_batch).await;
                #[cfg(feature = "simulation")]
                crate::node::sim_hooks::slow_disk::fsync(self.id).await;
                committed
            }
            _ => Committed::Yes,
        }
    }

    /// Has the log written every group that it was given?
    pub(crate) fn is_log_current(&self) -> bool {
        self.durable
            .as_deref()
            .is_none_or(DiskEngine::is_log_current)
    }

    /// Runs FLUSHDB, or FLUSHALL if `database` is `None`. All partitions stay locked until the log has the *marker*,
    /// the version vector at or below which all writes count as deleted.
    pub fn flush(
        &self,
        locked: &mut Locked<'_>,
        database: Option<Database>,
    ) -> Result<(), &'static str> {
        let databases: Vec<Database> = match database {
            Some(one) => vec![one],
            None => Database::selectable(self.config.load().client.databases).collect(),
        };
        let raises_markers = true;
        locked.flush(&databases, raises_markers);
        if let Some(durable) = &self.durable {
            // No key survives this flush, so the list of survivors is empty.
            durable.log_flush(&databases, &[]).map_err(|_| LOG_FAILED)?;
        }
        Ok(())
    }

    /// Whether a committed group is also fsynced.
    pub fn fsyncs_each_group(&self) -> bool {
        let durable = self.durable.as_ref();
        durable.is_some_and(|durable| durable.fsyncs_each_group())
    }

    /// Waits until this node has fsynced everything written so far, and returns whether it has. Without a log it never
    /// has.
    pub async fn fsynced(&self, timeout: Option<Duration>) -> bool {
        match &self.durable {
            Some(durable) => durable.fsynced(timeout).await,
            None => false,
        }
    }

    /// Flushes everything logged so far to the tree.
    pub async fn drain(&self) -> Result<(), String> {
        match &self.durable {
            Some(durable) => durable.drain().await,
            None => Ok(()),
        }
    }
}
