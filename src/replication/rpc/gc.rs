//! Serves and encodes the watermarks of tombstone garbage collection (GC).
//!
//! Nodes exchange the floors of their partitions (`protocol::gc`). The encoding names actors by ID, not by index, and
//! groups partitions with equal floors.
//!
//! A *summary* is a hash of a floor's old entries. A node omits those entries if the peer's summary matches them.
//!
//! ```text
//!   floors   groups: partitions, a bit for each; count, count x (actor (8 bytes), hlc)
//!   summary  time, hash (8 bytes)
//!   held     groups: partitions, a bit for each; summary
//!   abridged count, count x (actor (8 bytes), hlc); a summary of the other entries, if there are any
//! ```
//!
//! A *floor* has one entry for each actor: the time up to which the node has seen all its writes. Each restart adds an
//! actor, so most entries are old and equal on all owners. A request for floors carries `held`, and its reply is
//! `floors`. A partition sync carries one `abridged` floor.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{MarkerForm, bitmap};
use crate::engine::keyspace::flushdb::Marker;
use crate::engine::repair::gc::former_writers::{FormerWriters, NO_WRITE};
use crate::node::Node;
use crate::protocol::gc::Floors;
use crate::replication::codec::Malformed;
use crate::types::partition_bitmap::has;
use crate::types::{Actor, PartitionId};
use crate::version::Floor;
use crate::version::summary::Summary;
use crate::version::wire::Reader;
use crate::version::wire::codec::{Wire, wire_struct};
use crate::version::wire::forms::{FixedWidth, Form};

/// Encodes this node's floors for the partitions in the bitmap. Omits partitions that lack data or are stuck, and the
/// entries that the peer has according to its [`summaries`]. Those are in `held`. A partition is *stuck* while a long
/// script holds its lock.
pub(super) fn encode_floors(node: &Node, wanted: &[u8], held: &[u8]) -> Vec<u8> {
    let mut reader = Reader::new(held);
    let next = || {
        // All bitmaps have the same length.
        let ids = reader.bytes(wanted.len() as u64).ok()?;
        Some((ids, Summary::take(&mut reader).ok()?))
    };
    let held: Vec<(&[u8], Summary)> = std::iter::from_fn(next).collect();
    let mut groups: Vec<(Floor, Vec<PartitionId>)> = Vec::new();
    for id in node.keyspace.partition_ids() {
        if !has(wanted, id) || node.rebuild_state.lacks(id) || node.keyspace.is_stuck(id) {
            continue;
        }
        let mut floor = node.keyspace.known(id);
        let summary = held.iter().find(|(ids, _)| has(ids, id));
        if let Some((_, recent)) = summary.and_then(|(_, summary)| split(node, *summary, &floor)) {
            floor = recent;
        }
        if !node.engine().is_logged() && !node.routing().alone {
            // This lets the other owners retire the actor, which this node will forget at a restart because it has no
            // commit log.
            floor.raise(node.keyspace.actor(), NO_WRITE);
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

/// Records a peer's release of a partition. The error is the reply.
pub(super) fn note_release(
    node: &Node,
    id: PartitionId,
    actors: &[Actor],
) -> Result<(), &'static str> {
    let indexes = actors.iter().map(|it| node.engine().intern_actor(*it));
    let indexes = indexes.collect::<Result<_, _>>()?;
    FormerWriters(&node.keyspace).receive_release(id, indexes);
    Ok(())
}

/// Summarizes the old entries of a floor, if it has some.
pub fn summary(node: &Node, floor: &Floor) -> Option<Summary> {
    Summary::of(floor, &node.keyspace.actors.lock())
}

/// Encodes the summaries of this node's floors.
pub fn summaries(node: &Node, ids: impl Iterator<Item = PartitionId>) -> Vec<u8> {
    let mut groups: BTreeMap<Summary, Vec<PartitionId>> = BTreeMap::new();
    for id in ids {
        let locked = node.keyspace.lock_unless_stuck(id);
        let floor = locked.map(|partition| Arc::clone(&partition.floor));
        if let Some(summary) = floor.ok().and_then(|floor| summary(node, &floor)) {
            groups.entry(summary).or_default().push(id);
        }
    }
    let mut out = Vec::new();
    for (summary, ids) in groups {
        out.extend_from_slice(&bitmap(ids.into_iter(), node.keyspace.partition_count()));
        summary.put(&mut out);
    }
    out
}

/// Encodes a floor, with the summary in the place of its old entries if it matches them.
pub fn abridge(node: &Node, floor: &Floor, summary: Option<Summary>) -> Vec<u8> {
    if let Some(summary) = summary
        && let Some((_old, recent)) = split(node, summary, floor)
    {
        let mut out = encode_floor(node, &recent);
        summary.put(&mut out);
        return out;
    }
    encode_floor(node, floor)
}

/// Reverses [`abridge`] with the old entries of `ours`. Returns `None` if those do not match the summary, or if the
/// bytes are malformed.
pub fn restore_abridged(
    node: &Node,
    bytes: &[u8],
    ours: &Floor,
) -> Option<(Floor, Option<Summary>)> {
    let mut reader = Reader::new(bytes);
    let recent = take_floor(node, &mut reader).ok()?;
    if reader.is_empty() {
        return Some((recent, None));
    }
    let summary = Summary::take(&mut reader).ok()?;
    let (mut floor, _) = split(node, summary, ours)?;
    floor.join(&recent);
    reader.is_empty().then_some((floor, Some(summary)))
}

/// Splits a floor into its old and its recent entries. `None`: the old ones do not match the summary.
fn split(node: &Node, summary: Summary, floor: &Floor) -> Option<(Floor, Floor)> {
    summary.split(floor, &node.keyspace.actors.lock())
}

wire_struct!(Summary { until, hash as FixedWidth });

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
    // A floor has the same encoding as a flush's marker.
    MarkerForm::put(&named, &mut out);
    out
}

fn take_floor(node: &Node, reader: &mut Reader<'_>) -> Result<Floor, Malformed> {
    let marker: Marker = MarkerForm::take(reader).map_err(|_| Malformed)?;
    let mut floor = Floor::default();
    for (actor, hlc) in marker {
        floor.raise(
            node.engine().intern_actor(actor).map_err(|_| Malformed)?,
            hlc,
        );
    }
    Ok(floor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Engine};
    use crate::env::Clock;
    use crate::types::Hlc;

    fn node() -> Arc<Node> {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        Node::open(config, Clock::System).expect("opens")
    }

    #[test]
    fn an_abridged_floor_is_restored_exactly_or_not_at_all() {
        let (a, b) = (node(), node());
        b.engine()
            .intern_actor(Actor(150))
            .expect("there is no log");
        let floor = |node: &Node, count: u64| -> Floor {
            (1..=count)
                .map(|n| {
                    (
                        node.engine()
                            .intern_actor(Actor(n))
                            .expect("there is no log"),
                        Hlc(10 * n),
                    )
                })
                .collect()
        };
        let sent = floor(&a, 200);
        let summary = Summary::of(&sent, &a.keyspace.actors.lock());
        let bytes = abridge(&a, &sent, summary);
        assert!(bytes.len() < 100);
        let mut ours = floor(&b, 195);
        assert_eq!(
            restore_abridged(&b, &bytes, &ours),
            Some((floor(&b, 200), summary))
        );
        assert_eq!(restore_abridged(&b, &bytes, &floor(&b, 190)), None);
        ours.raise(
            b.engine().intern_actor(Actor(1)).expect("there is no log"),
            Hlc(11),
        );
        assert_eq!(restore_abridged(&b, &bytes, &ours), None);
    }

    #[test]
    fn floors_round_trip_between_nodes() {
        let (a, b) = (node(), node());
        let other = a.engine().intern_actor(Actor(5)).expect("there is no log");
        let [p, q] = [PartitionId(3), PartitionId(200)];
        let floor: Floor = [(other, Hlc(77))].into_iter().collect();
        let lost = a.keyspace.floors.lost();
        a.keyspace.raise_floors(&[(p, floor)].into(), lost);
        let wanted = bitmap([p, q].into_iter(), a.keyspace.partition_count());
        let told = take_floors(&b, &encode_floors(&a, &wanted, &[])).expect("what was encoded");
        let ours = b.engine().intern_actor(Actor(5)).expect("there is no log");
        let floor: Floor = [(ours, Hlc(77))].into_iter().collect();
        assert_eq!(told, [(p, floor), (q, Floor::default())].into());
        assert!(take_floors(&b, &[1, 2, 3]).is_err());
    }
}
