//! Deletes the data of partitions that this node no longer owns.
//!
//! Partitions that were given up (`node::control::rebalance::release`): an entry of the log says so at once, and the
//! next ingestion takes what the tree still has of them.

use std::ops::ControlFlow;

use crate::node::storage::{Durable, Writer};
use crate::store::key::partition_range;
use crate::store::log::{EntryKind, LogError};
use crate::store::tree::Change;
use crate::types::PartitionId;

impl Durable {
    /// Says that nothing of a partition counts from here on. Its lock is held.
    pub fn log_given_up(&self, partition: PartitionId) -> Result<(), LogError> {
        let entry = (EntryKind::GIVEN_UP, partition.0.to_le_bytes().to_vec());
        let emptied = |writer: &mut Writer| {
            writer.counts.clear_partition(partition);
            writer.known.give_up(partition);
        };
        let logged = self.append_own(&[entry], emptied);
        logged.or_else(LogError::queued).map(|_| ())
    }

    /// What the tree has of a partition from before it was given up goes with the same ingestion.
    pub(super) fn take_given_up(
        &self,
        id: PartitionId,
        given_up: Option<u64>,
        changes: &mut Vec<Change>,
    ) {
        let Some(time) = given_up else { return };
        let (from, to) = partition_range(id);
        let mut gone: Vec<Change> = Vec::new();
        let visited = self.tree.visit(&from, Some(&to), &mut |name, _| {
            if changes
                .binary_search_by(|(known, _)| known.as_slice().cmp(name))
                .is_err()
            {
                gone.push((name.to_vec(), None));
            }
            ControlFlow::Continue(())
        });
        if let Err(error) = visited {
            // What has come since would go with the rest next time. A start knows from the log what to do.
            let reason = format!("failed to read a released partition: {error}");
            changes.push(self.given_up_for(&reason));
            return;
        }
        changes.append(&mut gone);
        changes.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        self.applier.emptied.lock().push((id, time));
    }

    /// The ingestion is durable: from now on the tree may be asked about these partitions again.
    pub(super) fn given_up_is_gone(&self) {
        for (id, time) in std::mem::take(&mut *self.applier.emptied.lock()) {
            let mut partition = self.keyspace.lock(id);
            // Given up again meanwhile: what the ingestion has brought in is for the next one to take.
            partition.given_up = partition.given_up.filter(|last| *last != time);
        }
    }
}
