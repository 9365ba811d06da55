//! Serves and encodes the watermarks of tombstone garbage collection (GC).
//!
//! Nodes exchange the floors of their partitions (`protocol::gc`). The encoding names actors by ID, not by index, and
//! groups partitions with equal floors.
//!
//! ```text
//!   floors   groups: partitions, a bit for each; count, count x (actor (8 bytes), hlc)
//! ```

use super::{bitmap, has, put_marker, take_marker};
use crate::node::Node;
use crate::protocol::gc::Floors;
use crate::replication::codec::Malformed;
use crate::types::{Hlc, PartitionId};
use crate::version::Floor;
use crate::version::wire::Reader;

/// Encodes this node's floors for the partitions in the bitmap. Omits partitions that lack data.
pub(super) fn known(node: &Node, wanted: &[u8]) -> Vec<u8> {
    let mut groups: Vec<(Floor, Vec<PartitionId>)> = Vec::new();
    for id in node.keyspace.partition_ids() {
        if !has(wanted, id) || node.wholeness.lacks(id) {
            continue;
        }
        let mut floor = node.keyspace.known(id);
        if !node.is_logged() && !node.view.load().alone {
            // This entry covers no write. It lets the other owners retire the actor, of which no disk will tell.
            floor.raise(node.keyspace.actor(), Hlc(1));
        }
        match groups.iter_mut().find(|(known, _)| *known == floor) {
            Some((_, ids)) => ids.push(id),
            None => groups.push((floor, vec![id])),
        }
    }
    let mut out = Vec::new();
    for (floor, ids) in groups {
        let ids = bitmap(ids.into_iter(), node.keyspace.partition_count());
        out.extend_from_slice(&ids);
        out.extend_from_slice(&encode_floor(node, &floor));
    }
    out
}

/// Decodes a peer's floors, and translates its actors to local indexes.
pub fn take_floors(node: &Node, bytes: &[u8]) -> Result<Floors, Malformed> {
    let mut reader = Reader::new(bytes);
    let mut floors = Floors::new();
    let length = usize::from(node.keyspace.partition_count()).div_ceil(8);
    while !reader.is_empty() {
        let ids = reader.bytes(length as u64)?;
        let floor = take_floor(node, &mut reader)?;
        let ids = node.keyspace.partition_ids().filter(|id| has(ids, *id));
        floors.extend(ids.map(|id| (id, floor.clone())));
    }
    Ok(floors)
}

/// Encodes one floor.
pub fn encode_floor(node: &Node, floor: &Floor) -> Vec<u8> {
    let actors = node.keyspace.actors.lock();
    let named = floor.iter();
    let named = named.filter_map(|(index, hlc)| Some((actors.actor(index)?, hlc)));
    let named: Vec<_> = named.collect();
    drop(actors);
    let mut out = Vec::new();
    put_marker(&mut out, &named);
    out
}

/// Decodes one floor.
pub fn decode_floor(node: &Node, bytes: &[u8]) -> Result<Floor, Malformed> {
    let mut reader = Reader::new(bytes);
    let floor = take_floor(node, &mut reader)?;
    if reader.is_empty() {
        Ok(floor)
    } else {
        Err(Malformed)
    }
}

fn take_floor(node: &Node, reader: &mut Reader<'_>) -> Result<Floor, Malformed> {
    let mut floor = Floor::default();
    for (actor, hlc) in take_marker(reader)? {
        floor.raise(node.intern_actor(actor).map_err(|_| Malformed)?, hlc);
    }
    Ok(floor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Engine};
    use crate::env::Clock;
    use crate::types::Actor;

    fn node() -> std::sync::Arc<Node> {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        Node::open(config, Clock::System).expect("opens")
    }

    #[test]
    fn floors_round_trip_between_nodes() {
        let (a, b) = (node(), node());
        let other = a.intern_actor(Actor(5)).expect("there is no log");
        let [p, q] = [PartitionId(3), PartitionId(200)];
        let floor: Floor = [(other, Hlc(77))].into_iter().collect();
        let lost = a.keyspace.floors.lost();
        a.keyspace.raise_floors(&[(p, floor)].into(), lost);
        let wanted = bitmap([p, q].into_iter(), a.keyspace.partition_count());
        let told = take_floors(&b, &known(&a, &wanted)).expect("what was encoded");
        let ours = b.intern_actor(Actor(5)).expect("there is no log");
        let floor: Floor = [(ours, Hlc(77))].into_iter().collect();
        assert_eq!(told, [(p, floor), (q, Floor::default())].into());
        assert!(take_floors(&b, &[1, 2, 3]).is_err());
    }
}
