//! The number of keys per partition and database, according to the commit log. Each flush stores the counts, so DBSIZE
//! is correct immediately after a restart.

use crate::node::storage::is_void;
use crate::node::storage::wal::batch::Change;
use crate::types::{ActorIndex, Database, PartitionId};
use crate::version::Floor;

const VERSION: u8 = 1;
/// A database number has one byte.
const DATABASES: usize = 256;

/// Keys by partition and database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::node::storage) struct Counts {
    /// Indexed by partition, then by database up to the highest one used.
    partitions: Vec<Vec<i64>>,
    /// Recovery has found that the counts may be wrong.
    pub(in crate::node::storage) needs_recount: bool,
}

impl Counts {
    pub(in crate::node::storage) fn new(partitions: u16) -> Self {
        Self {
            partitions: vec![Vec::new(); usize::from(partitions)],
            needs_recount: false,
        }
    }

    /// Adds a worker's changes, except those that a FLUSHDB has voided meanwhile. `flushed` has each database's FLUSHDB
    /// marker, and `actor` is this node's.
    pub(in crate::node::storage) fn add(
        &mut self,
        changes: &[Change],
        flushed: &[Floor],
        actor: ActorIndex,
    ) {
        for change in changes {
            if !is_void(change, flushed, actor) {
                self.change(change.partition, change.database, i64::from(change.by));
            }
        }
    }

    pub(in crate::node::storage) fn change(
        &mut self,
        partition: PartitionId,
        database: Database,
        by: i64,
    ) {
        let Some(by_database) = self.partitions.get_mut(usize::from(partition.0)) else {
            return;
        };
        let index = usize::from(database.0);
        if index >= by_database.len() {
            by_database.resize((index + 1).min(DATABASES), 0);
        }
        if let Some(count) = by_database.get_mut(index) {
            *count += by;
        }
    }

    /// Resets the counts of these databases.
    pub(in crate::node::storage) fn clear(&mut self, databases: &[Database]) {
        for by_database in &mut self.partitions {
            for database in databases {
                if let Some(count) = by_database.get_mut(usize::from(database.0)) {
                    *count = 0;
                }
            }
        }
    }

    /// Resets the counts of a partition, and returns their sum.
    pub(in crate::node::storage) fn clear_partition(&mut self, partition: PartitionId) -> u64 {
        let by_database = self.partitions.get_mut(usize::from(partition.0));
        let keys: i64 = by_database.map_or(0, |by_database| by_database.drain(..).sum());
        keys.max(0).cast_unsigned()
    }

    /// The positive counts.
    pub(in crate::node::storage) fn iter(
        &self,
    ) -> impl Iterator<Item = (PartitionId, Database, u64)> {
        let positive = self.all().filter(|(.., count)| *count > 0);
        positive.map(|(partition, database, count)| (partition, database, count.cast_unsigned()))
    }

    /// The non-zero counts. One may briefly be negative, if a key's deletion is logged before another worker logs its
    /// creation.
    fn all(&self) -> impl Iterator<Item = (PartitionId, Database, i64)> {
        let partitions = (0..).map(PartitionId).zip(&self.partitions);
        partitions.flat_map(|(partition, by_database)| {
            let counts = by_database.iter().zip(0..=u8::MAX);
            let counts =
                counts.map(move |(count, database)| (partition, Database(database), *count));
            counts.filter(|(.., count)| *count != 0)
        })
    }

    /// All keys together.
    pub(in crate::node::storage) fn total(&self) -> u64 {
        self.iter().map(|(.., count)| count).sum()
    }

    /// A version byte, and for each count its partition (2 bytes), database (1) and value (8).
    pub(in crate::node::storage) fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        for (partition, database, count) in self.all() {
            out.extend_from_slice(&partition.0.to_le_bytes());
            out.push(database.0);
            out.extend_from_slice(&count.to_le_bytes());
        }
        out
    }

    pub(in crate::node::storage) fn decode(bytes: &[u8], partitions: u16) -> Option<Self> {
        let mut rest = bytes.strip_prefix(&[VERSION])?;
        let mut counts = Self::new(partitions);
        while let Some((one, tail)) = rest.split_first_chunk::<11>() {
            let [p0, p1, database, count @ ..] = *one;
            let partition = PartitionId(u16::from_le_bytes([p0, p1]));
            counts.change(partition, Database(database), i64::from_le_bytes(count));
            rest = tail;
        }
        rest.is_empty().then_some(counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Hlc;

    #[test]
    fn counts_round_trip_and_flushdb_voids_earlier_changes() {
        let mut counts = Counts::new(4);
        let change = |at| Change {
            partition: PartitionId(3),
            database: Database(1),
            by: 1,
            at: Hlc(at),
        };
        let mut marker = Floor::default();
        marker.raise(ActorIndex(0), Hlc(10));
        let flushed = [Floor::default(), marker];
        counts.add(
            &[change(9), change(10), change(11), change(12)],
            &flushed,
            ActorIndex(0),
        );
        assert_eq!(
            counts.iter().collect::<Vec<_>>(),
            [(PartitionId(3), Database(1), 2)]
        );
        assert_eq!(Counts::decode(&counts.encode(), 4), Some(counts.clone()));
        counts.change(PartitionId(2), Database(0), -1);
        assert_eq!(counts.iter().count(), 1);
        assert_eq!(Counts::decode(&counts.encode(), 4), Some(counts.clone()));
        counts.change(PartitionId(2), Database(0), 1);
        counts.clear(&[Database(1)]);
        assert_eq!(counts.iter().count(), 0);
        assert_eq!(Counts::decode(b"", 4), None);
    }
}
