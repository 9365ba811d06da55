//! Wire format of the watermarks of tombstone garbage collection (GC).
//!
//! When a digest differs, the replica's answer carries its floor for the key's partition (`protocol::gc`). The floors
//! are a frame extension, which is omitted if all digests match.
//!
//! ```text
//!   read-answer   3   floors: count, count x (number of the item, count, count x (actor's index, hlc))
//!   read-answer   5   changes, to the end: sequence number, number of the item, partition, count,
//!                     count x (actor's index, hlc + 1 or 0 for no entry)
//! ```
//!
//! A *floor* gives, for each actor, the time up to which a replica has seen all its writes. So it lets the reader tell
//! a version that the replica has deleted from one that it has never received.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Malformed, finish, put_numbers};
use crate::types::{ActorIndex, Hlc, PartitionId};
use crate::version::Floor;
use crate::version::wire::Reader;

/// On answers to reads: complete floors.
pub(in crate::replication) const FLOORS: u64 = 3;

/// On answers to reads: floors with many entries, encoded as changes (see `SentFloors`).
pub(in crate::replication) const FLOOR_CHANGES: u64 = 5;

/// On answers to reads: the sender's flush markers, once on each connection after they have changed.
pub(in crate::replication) const MARKERS: u64 = 7;

/// The long floors that one connection has carried. Both ends keep them, so the sender encodes only the differences
/// from the partition's previous floor. If there is none, it uses the last floor sent for any partition. The entries of
/// dead actors are thus sent once.
#[derive(Debug, Default)]
pub(in crate::replication) struct SentFloors {
    by_partition: BTreeMap<PartitionId, Arc<Floor>>,
    last: Arc<Floor>,
    /// The number of floors so far. It is sent as a sequence number, so the receiver detects a gap.
    count: u64,
}

impl SentFloors {
    /// The floor against which the partition's next one is encoded.
    fn base(&self, partition: PartitionId) -> &Floor {
        self.by_partition.get(&partition).unwrap_or(&self.last)
    }

    /// Makes a floor the base of later ones. Both ends call it in the same order. Equal floors in a row share their
    /// memory.
    fn keep(&mut self, partition: PartitionId, floor: Arc<Floor>) {
        if floor != self.last {
            self.last = floor;
        }
        self.by_partition.insert(partition, Arc::clone(&self.last));
        self.count += 1;
    }

    /// Appends the floor for a read request.
    pub(in crate::replication) fn put(
        &mut self,
        out: &mut Vec<u8>,
        number: u64,
        partition: PartitionId,
        floor: Arc<Floor>,
    ) {
        let base = self.base(partition);
        let changed = floor
            .iter()
            .filter(|(actor, end)| base.get(*actor) != Some(*end));
        let removed = base.iter().filter(|(actor, _)| floor.get(*actor).is_none());
        // 0 removes an actor's entry, so each time is sent plus one.
        let changes: Vec<[u64; 2]> = changed
            .map(|(actor, end)| [u64::from(actor.0), end.0.saturating_add(1)])
            .chain(removed.map(|(actor, _)| [u64::from(actor.0), 0]))
            .collect();
        put_numbers(out, &[self.count, number, u64::from(partition.0)]);
        put_numbers(out, &[changes.len() as u64]);
        put_numbers(out, changes.as_flattened());
        self.keep(partition, floor);
    }

    /// Decodes the floors of one frame, like [`take_floors`].
    pub(in crate::replication) fn take(
        &mut self,
        field: &[u8],
        actors: &[ActorIndex],
    ) -> Result<Vec<(u64, Floor)>, Malformed> {
        let (mut reader, mut floors) = (Reader::new(field), Vec::new());
        while !reader.is_empty() {
            if reader.varint()? != self.count {
                return Err(Malformed);
            }
            let number = reader.varint()?;
            let partition = PartitionId(u16::try_from(reader.varint()?).map_err(|_| Malformed)?);
            let mut entries: BTreeMap<ActorIndex, Hlc> = self.base(partition).iter().collect();
            for _ in 0..reader.varint()? {
                let actor = usize::try_from(reader.varint()?).map_err(|_| Malformed)?;
                let actor = actors.get(actor).ok_or(Malformed)?;
                match reader.varint()?.checked_sub(1) {
                    Some(end) => entries.insert(*actor, Hlc(end)),
                    None => entries.remove(actor),
                };
            }
            let floor: Floor = entries.into_iter().collect();
            self.keep(partition, Arc::new(floor.clone()));
            floors.push((number, floor));
        }
        Ok(floors)
    }
}

/// Encodes floors, each with the number of its read request.
pub(in crate::replication) fn put_floors(floors: &[(u64, Arc<Floor>)]) -> Vec<u8> {
    let mut out = Vec::new();
    put_numbers(&mut out, &[floors.len() as u64]);
    for (number, floor) in floors {
        put_numbers(&mut out, &[*number, floor.len() as u64]);
        for (actor, hlc) in floor.iter() {
            put_numbers(&mut out, &[u64::from(actor.0), hlc.0]);
        }
    }
    out
}

/// Decodes floors and translates the sender's actor indexes to this node's.
pub(in crate::replication) fn take_floors(
    field: &[u8],
    actors: &[ActorIndex],
) -> Result<Vec<(u64, Floor)>, Malformed> {
    let mut reader = Reader::new(field);
    let mut floors = Vec::new();
    for _ in 0..reader.varint()? {
        let (number, entries) = (reader.varint()?, reader.varint()?);
        let mut floor = Floor::default();
        for _ in 0..entries {
            let actor = usize::try_from(reader.varint()?).map_err(|_| Malformed)?;
            let actor = actors.get(actor).ok_or(Malformed)?;
            floor.raise(*actor, Hlc(reader.varint()?));
        }
        floors.push((number, floor));
    }
    finish(&reader, floors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_carries_only_the_changes_of_floors() {
        let actors: Vec<ActorIndex> = (0..4).map(ActorIndex).collect();
        let (mut sender, mut receiver) = (SentFloors::default(), SentFloors::default());
        for (partition, entries, wanted) in [
            (1, [(0, 5), (1, 6)], vec![0_u8, 7, 1, 2, 0, 6, 1, 7]),
            (2, [(0, 5), (3, 2)], vec![1, 7, 2, 2, 3, 3, 1, 0]),
            (1, [(0, 4), (1, 6)], vec![2, 7, 1, 1, 0, 5]),
        ] {
            let floor: Floor = entries
                .into_iter()
                .map(|(actor, end)| (ActorIndex(actor), Hlc(end)))
                .collect();
            let mut bytes = Vec::new();
            sender.put(
                &mut bytes,
                7,
                PartitionId(partition),
                Arc::new(floor.clone()),
            );
            assert_eq!(bytes, wanted);
            assert_eq!(receiver.take(&bytes, &actors), Ok(vec![(7, floor)]));
            assert_eq!(receiver.take(&bytes, &actors), Err(Malformed));
        }
    }

    #[test]
    fn version_1_is_frozen() {
        let floor: Floor = [(ActorIndex(0), Hlc(300)), (ActorIndex(2), Hlc(5))]
            .into_iter()
            .collect();
        let bytes = put_floors(&[(7, Arc::new(floor)), (9, Arc::default())]);
        assert_eq!(bytes, [2, 7, 2, 0, 0xAC, 2, 2, 5, 9, 0]);
        let ours = [ActorIndex(4), ActorIndex(5), ActorIndex(1)];
        let floor: Floor = [(ActorIndex(4), Hlc(300)), (ActorIndex(1), Hlc(5))]
            .into_iter()
            .collect();
        assert_eq!(
            take_floors(&bytes, &ours),
            Ok(vec![(7, floor), (9, Floor::default())])
        );
        assert_eq!(take_floors(&bytes, &ours[..2]), Err(Malformed));
        assert_eq!(take_floors(&bytes[..6], &ours), Err(Malformed));
        assert_eq!(take_floors(&[0, 0], &ours), Err(Malformed));
    }
}
