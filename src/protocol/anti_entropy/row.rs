//! A row of Merkle tree hashes, the unit of comparison.
//!
//! A row is a run of sibling hashes at one level, from partition roots down to leaves.

use std::collections::BTreeMap;

use super::tree::FAN;
use crate::protocol::partition_sync::Leaves;
use crate::types::{Database, PartitionId};

/// The databases in a row of database roots. The others are compared from their groups down.
pub const DATABASES: usize = 16;

/// The maximum hashes per request, which makes a 32 KiB reply.
pub const HASHES_MAX: usize = 4096;

/// Identifies a run of sibling hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Row {
    /// The roots of consecutive partitions: the first, and their number.
    Partitions(PartitionId, u16),
    /// The roots of a partition's databases.
    Databases(PartitionId),
    /// The leaf groups of one database in a partition.
    Groups(PartitionId, Database),
    /// The leaves of one group.
    Leaves(PartitionId, Database, u8),
}

/// A leaf of a tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leaf {
    /// The partition.
    pub partition: PartitionId,
    /// The database.
    pub database: Database,
    /// The leaf's index, in token order.
    pub number: u16,
}

/// The children of one hash in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Below {
    /// More hashes.
    Row(Row),
    /// The hash is a leaf, with only keys below it.
    Leaf(Leaf),
}

impl Row {
    /// How many hashes it has.
    pub fn width(self) -> usize {
        match self {
            Self::Partitions(_, count) => usize::from(count),
            Self::Databases(_) => DATABASES,
            Self::Groups(..) | Self::Leaves(..) => FAN,
        }
    }

    /// The children of the hash at index `place`.
    pub fn below(self, place: usize) -> Below {
        let row = match self {
            Self::Partitions(first, _) => {
                Row::Databases(PartitionId(first.0.saturating_add(place as u16)))
            }
            Self::Databases(partition) => Row::Groups(partition, Database(place as u8)),
            Self::Groups(partition, database) => Row::Leaves(partition, database, place as u8),
            Self::Leaves(partition, database, group) => {
                let number = u16::from(group) * FAN as u16 + place as u16;
                return Below::Leaf(Leaf {
                    partition,
                    database,
                    number,
                });
            }
        };
        Below::Row(row)
    }
}

impl Row {
    /// The groups of the databases up to `last` that [`Self::Databases`] leaves out.
    pub(super) fn further_databases(
        partition: PartitionId,
        last: Database,
    ) -> impl Iterator<Item = Self> {
        (DATABASES as u8..=last.0).map(move |number| Self::Groups(partition, Database(number)))
    }

    /// The partitions that the row covers.
    pub fn partitions(self) -> impl Iterator<Item = PartitionId> {
        let (first, count) = match self {
            Self::Partitions(first, count) => (first, count),
            Self::Databases(id) | Self::Groups(id, _) | Self::Leaves(id, ..) => (id, 1),
        };
        (first.0..first.0.saturating_add(count)).map(PartitionId)
    }
}

impl Below {
    pub(super) fn partition(self) -> PartitionId {
        match self {
            Self::Leaf(leaf) => leaf.partition,
            Self::Row(
                Row::Partitions(id, _)
                | Row::Databases(id)
                | Row::Groups(id, _)
                | Row::Leaves(id, ..),
            ) => id,
        }
    }
}

impl Leaf {
    /// The row that contains this leaf.
    pub fn row(self) -> Row {
        let group = self.number / FAN as u16;
        Row::Leaves(self.partition, self.database, group as u8)
    }
}

/// Pops as many rows as fit in one request.
pub(super) fn take_request_rows(todo: &mut Vec<Row>) -> Vec<Row> {
    let (mut some, mut hashes) = (Vec::new(), 0);
    while let Some(row) = todo.pop_if(|row| hashes + row.width() <= HASHES_MAX) {
        hashes += row.width();
        some.push(row);
    }
    some
}

/// Groups leaves by partition.
pub(super) fn by_partition(leaves: &[Leaf]) -> BTreeMap<PartitionId, Leaves> {
    let mut all: BTreeMap<PartitionId, Leaves> = BTreeMap::new();
    for leaf in leaves {
        let of_partition = all.entry(leaf.partition).or_default();
        of_partition.insert(leaf.database, leaf.number);
    }
    all
}
