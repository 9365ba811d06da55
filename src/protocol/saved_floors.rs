//! The floors of a snapshot's partitions, as a backup stores them (`node::backup::floors`).

use std::collections::BTreeMap;

use crate::types::{Actor, Hlc, PartitionId};
use crate::version::wire::codec::wire_struct;

/// A floor that names its actors by their IDs.
pub type NamedFloor = Vec<(Actor, Hlc)>;

/// Each increment has them too, so partitions with equal floors share one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedFloors {
    distinct: Vec<NamedFloor>,
    /// The position of each partition's floor.
    positions: Vec<u16>,
}

wire_struct!(SavedFloors { distinct, positions } if SavedFloors::is_valid);

impl SavedFloors {
    /// `floors` are in the order of their partitions.
    pub fn new(floors: &[NamedFloor]) -> Self {
        let (mut distinct, mut known) = (Vec::new(), BTreeMap::new());
        let mut positions = Vec::new();
        for floor in floors {
            positions.push(*known.entry(floor).or_insert_with(|| {
                distinct.push(floor.clone());
                (distinct.len() - 1) as u16
            }));
        }
        Self {
            distinct,
            positions,
        }
    }

    fn is_valid(&self) -> bool {
        let is_known = |it: &u16| usize::from(*it) < self.distinct.len();
        self.positions.iter().all(is_known)
    }

    /// What all the floors cover that share slots with the partition `id` of a cluster with `count` partitions.
    pub fn within(&self, id: PartitionId, count: u16) -> NamedFloor {
        let (id, count, saved) = (usize::from(id.0), usize::from(count), self.positions.len());
        let shared = self
            .positions
            .get(id * saved / count..((id + 1) * saved).div_ceil(count));
        let shared = shared.into_iter().flatten();
        let floors = shared.filter_map(|it| self.distinct.get(usize::from(*it)));
        let least = |(actor, _): &(Actor, Hlc)| {
            let entry = |floor: &NamedFloor| floor.iter().find(|it| it.0 == *actor).map(|it| it.1);
            // `None` is the least.
            Some((*actor, floors.clone().map(entry).min()??))
        };
        let first = floors.clone().take(1).flatten();
        first.filter_map(least).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{hex, unhex};
    use crate::version::wire::codec::{decode, encode};

    #[test]
    fn a_partition_gets_the_least_of_the_floors_that_share_its_slots() {
        let stored = include_str!("../../tests/fixtures/saved_floors_v1.hex").trim();
        let saved: SavedFloors = decode(&unhex(stored)).unwrap();
        let (a, b) = (Actor(1), Actor(2));
        let (both, one) = (vec![(a, Hlc(5)), (b, Hlc(6))], vec![(a, Hlc(3))]);
        let floors =
            |count| Vec::from_iter((0..count).map(|it| saved.within(PartitionId(it), count)));
        assert_eq!(floors(1), [&*one]);
        assert_eq!(floors(2), [&*both, &*one]);
        assert_eq!(floors(4), [&*both, &*both, &*both, &*one]);
        assert_eq!(floors(8).split_at(5).1, [&*both, &*one, &*one]);
        assert_eq!(hex(&encode(&SavedFloors::new(&floors(4)))), stored);
        assert!(decode::<SavedFloors>(&[1, 0, 1, 0]).is_err());
    }
}
