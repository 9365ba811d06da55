//! RING OWNERS and EXPLAIN: a key's placement, and this node's record of it.

use bytes::Bytes;

use super::report::{Explained, Field as _, LocalRecord, Owed, Sibling};
use super::{age_ms, name_at, name_of};
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::engine::repair::hints::OfKey;
use crate::engine::replication::routing_table::{NodeIndex, Route, RoutingTable};
use crate::node::Node;
use crate::record::{Kind, Record, Version};
use crate::resp::Argv;
use crate::types::{ActorIndex, ColdSort as _, NodeId, PartitionId, Printable, WallMs, slot_of};
use crate::version::{ActorTable, Floor};

/// The most versions to show. This covers all siblings of a key, but a large collection has one version per element.
const SHOWN_MAX: usize = 100;

pub(super) fn owners(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let key = argv.get(2).ok_or(CommandError::Syntax)?;
    let routing = context.node.shared_routing();
    let route = routing.route(context.node.keyspace.place(key).partition);
    context.reply.array(route.owners.len());
    for owner in &route.owners {
        context.reply.bulk(name_at(&routing, *owner).as_bytes());
    }
    Ok(Flow::Done)
}

pub(super) fn explain(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let key = argv.get(2).ok_or(CommandError::Syntax)?;
    let record = context.keys.record(key)?;
    let node = context.node;
    let floor = context.keys.locks.floor_of(key);
    let floor = node.keyspace.everywhere().unwrap_or(floor);
    let routing = node.shared_routing();
    let place = node.keyspace.place(key);
    let route = routing.route(place.partition);
    let ids: Vec<NodeId> = routing.nodes.iter().map(|known| known.id).collect();
    let database = context.keys.database;
    let kept = node.keyspace.handoff.kept_of(&ids, database, key, place);
    let now = context.keys.now;
    let owners = route.owners.iter().map(|owner| name_at(&routing, *owner));
    // A local key has the same owners, and the seat of this zone.
    let route = routing.route_of_key(&node.keyspace, key, context.session.writes());
    let (targets, nobody_stands_in_for) = targets(&routing, route);
    let explained = Explained {
        key: Bytes::copy_from_slice(key),
        slot: slot_of(key).0.into(),
        partition: place.partition.0.into(),
        token: format!("{:016x}", place.token.0),
        layout: routing.layout,
        owners: owners.collect(),
        seat: route.seat.map(|seat| name_at(&routing, seat)),
        targets,
        nobody_stands_in_for,
        node: name_at(&routing, NodeIndex::ME),
        record: describe(node, &routing, key, &record, &floor, now),
        kept: owed(&routing, &kept, now),
        remembered: remembered(node, &routing, place.partition, &record, &floor, now),
        policy: policy(node, key),
    };
    explained.write(&mut context.reply);
    Ok(Flow::Done)
}

/// The policy that applies to a key, and where it comes from.
fn policy(node: &Node, key: &[u8]) -> String {
    let policies = node.keyspace.policies.load();
    let Some((prefix, policy)) = policies.longest_match(key) else {
        return "lww (default)".to_owned();
    };
    let (text, shown) = (policies.text(prefix), Printable::new(prefix));
    if policy.strong {
        return format!(
            "{text} (prefix '{shown}', {})",
            node.facts.activation.state(prefix)
        );
    }
    format!("{text} (prefix '{shown}')")
}

/// Explains why a tombstone is retained: actors whose writes this node may not have fully seen, or nodes that may lack
/// the delete.
fn remembered(
    node: &Node,
    routing: &RoutingTable,
    partition: PartitionId,
    record: &Record,
    floor: &Floor,
    now: WallMs,
) -> Vec<String> {
    if record.is_empty() || !record.is_dead(now) {
        return Vec::new();
    }
    let history = record.history().iter().map(|(by, span)| (by, span.to));
    let named = record.dots().map(|dot| (dot.actor, dot.hlc));
    let open = history.chain(named);
    let mut open: Vec<ActorIndex> = open
        .filter(|(by, to)| floor.get(*by).is_none_or(|end| end < *to))
        .map(|(by, _)| by)
        .collect();
    open.cold_sort();
    open.dedup();
    if open.is_empty() {
        let heard = node.keyspace.floors.have_all_heard();
        let goes = record.is_forgettable(floor, heard, now);
        let why = if goes && !node.keyspace.floors.is_stable(partition, record) {
            "another node may hold a concurrent write"
        } else if goes {
            "it is about to be collected"
        } else {
            "a node that was unreachable may continue its increments"
        };
        return vec![why.to_owned()];
    }
    if node.keyspace.eviction.is_on() {
        return vec!["it is recent, or an owner may not have it yet".to_owned()];
    }
    let actors = node.keyspace.actors.lock();
    let reason = |by: ActorIndex| match writer(node, routing, &actors, by) {
        Some(NodeIndex::ME) => "it is recent".to_owned(),
        Some(peer) if routing.is_reachable(peer) => {
            format!(
                "not compared with {} since the write",
                name_at(routing, peer)
            )
        }
        Some(peer) => format!("{} is unreachable", name_at(routing, peer)),
        None => "written by an earlier incarnation of a node".to_owned(),
    };
    open.into_iter().map(reason).collect()
}

/// The node whose present incarnation is this actor.
fn writer(
    node: &Node,
    routing: &RoutingTable,
    actors: &ActorTable,
    by: ActorIndex,
) -> Option<NodeIndex> {
    let by = actors.actor(by)?;
    if by.shares_incarnation(node.keyspace.incarnation()) {
        return Some(NodeIndex::ME);
    }
    let mut peers = (1..routing.nodes.len()).map(|place| NodeIndex(place as u16));
    peers.find(|peer| {
        let minted = node.heartbeats.incarnation(*peer);
        minted.is_some_and(|(actor, _)| actor.shares_incarnation(by))
    })
}

/// Where a write goes from here, and the unreachable owners that have no fallback.
fn targets(routing: &RoutingTable, route: &Route) -> (Vec<String>, Vec<String>) {
    if let Some(seat) = route.seat.filter(|seat| *seat != NodeIndex::ME) {
        let seat = format!(
            "{}, which coordinates it; ask there",
            name_at(routing, seat)
        );
        return (vec![seat], Vec::new());
    }
    let targets = route.targets.iter().map(|target| {
        let to = name_at(routing, target.to);
        match target.stands_for {
            Some(owner) => format!("{to} in place of {}", name_at(routing, owner)),
            None => to,
        }
    });
    let missed = route.missed.iter().map(|owner| name_at(routing, *owner));
    let remote = route.remote.iter().map(|owner| name_at(routing, *owner));
    (targets.chain(remote).collect(), missed.collect())
}

fn describe(
    node: &Node,
    routing: &RoutingTable,
    key: &[u8],
    record: &Record,
    floor: &Floor,
    now: WallMs,
) -> LocalRecord {
    let shown = node.keyspace.shown_version(key, record, now);
    let actors = &*node.keyspace.actors.lock();
    let named = |index| {
        let actor = actors.actor(index);
        actor.map_or_else(String::new, |actor| actor.to_string())
    };
    let history = record.history().iter().map(|(actor, interval)| {
        let actor = named(actor);
        if interval.from.0 == 0 {
            format!("{actor}:{}", interval.to.0)
        } else {
            format!("{actor}:{}-{}", interval.from.0, interval.to.0)
        }
    });
    let winner = shown
        .as_ref()
        .or_else(|| record.winner(actors))
        .map(|version| version.dot);
    let cells = record.cells().iter();
    let versions = cells.flat_map(|cell| cell.versions.iter().map(|version| (cell.kind, version)));
    let sibling = |(kind, version): (Kind, &Version)| {
        let dot = version.dot;
        let writer = writer(node, routing, actors, dot.actor);
        let expires = version.expires(kind);
        let kind = match kind {
            _ if version.counts.run.is_some() => "counter",
            Kind::HyperLogLog => "hyperloglog",
            Kind::Deadline => "expiry",
            kind => kind.name(),
        };
        Sibling {
            dot: format!("{}:{}", named(dot.actor), dot.hlc.0),
            age_ms: age_ms(now, dot.hlc.wall()),
            bytes: version.value.as_ref().map_or(0, |value| value.len() as u64),
            ttl_ms: expires.map_or(-1, |at| at.0.saturating_sub(now.0) as i64),
            tombstone: version.value.is_none(),
            shown: winner == Some(dot),
            r#type: kind.to_owned(),
            writer: writer.map_or_else(String::new, |writer| name_at(routing, writer)),
        }
    };
    let floor = floor.iter();
    LocalRecord {
        history: history.collect(),
        versions: versions.clone().count() as u64,
        siblings: versions.take(SHOWN_MAX).map(sibling).collect(),
        floor: floor
            .map(|(actor, to)| format!("{}:{}", named(actor), to.0))
            .collect(),
    }
}

/// This node's hints for the key, and the owners known to have missed it.
fn owed(routing: &RoutingTable, kept: &OfKey, now: WallMs) -> Owed {
    let hints = kept.hints.iter().map(|(owner, bytes, taken)| {
        let age = age_ms(now, taken.wall());
        format!("{}: {bytes} bytes, {age} ms old", name_of(routing, *owner))
    });
    Owed {
        hints_for: hints.collect(),
        missed_by: kept.missed.iter().map(|id| name_of(routing, *id)).collect(),
    }
}
