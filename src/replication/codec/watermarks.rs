//! Wire format of the watermarks of tombstone garbage collection (GC).
//!
//! When a digest differs, the replica's answer carries its floor for the key's partition (`protocol::gc`). The floors
//! are a frame extension, which is omitted if all digests match.
//!
//! ```text
//!   read-answer   3   floors: count, count x (number of the item, count, count x (actor's index, hlc))
//! ```

use std::sync::Arc;

use super::{Malformed, put_numbers};
use crate::types::{ActorIndex, Hlc};
use crate::version::Floor;
use crate::version::wire::Reader;

/// On answers to reads.
pub(in crate::replication) const FLOORS: u64 = 3;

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
    if reader.is_empty() {
        Ok(floors)
    } else {
        Err(Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
