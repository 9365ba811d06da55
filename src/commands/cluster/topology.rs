//! CLUSTER SLOTS, SHARDS, NODES, INFO and MYID.
//!
//! All of them show every reachable node as a primary. No reply depends on the client.
//!
//! A node that is down is shown as a failed replica. go-redis and Lettuce would send their listings to a failed primary
//! even if it has no slots, libvalkey rejects a node without a role, and Lettuce follows no MOVED to an unlisted node.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::require_cluster_port;
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::engine::replication::routing_table::{NodeIndex, NodeInfo, RoutingTable};
use crate::node::clients::slot_history::GivenMap;
use crate::node::clients::slot_map::{SlotMap, SlotRange, host_and_port, redis_id};
use crate::resp::{Argv, Protocol, Reply};
use crate::types::{NodeId, PartitionId, SLOTS};

/// Fails if this node is starting or cut off, because its map would claim all slots. The client then asks another node.
fn require_map(routing: &RoutingTable) -> Result<(), CommandError> {
    let down = CommandError::text("CLUSTERDOWN this node is starting or cut off; ask another node");
    (routing.has_layout() && !routing.client_priority.is_cut_off())
        .then_some(())
        .ok_or(down)
}

/// The primary of each range.
fn primaries(routing: &RoutingTable, ranges: &[SlotRange]) -> Vec<NodeId> {
    let nodes = ranges.iter().filter_map(|it| routing.node(it.primary));
    nodes.map(|known| known.id).collect()
}

/// The ranges of one primary.
fn ranges_of(ranges: &[SlotRange], primary: NodeIndex) -> impl Iterator<Item = &SlotRange> {
    ranges.iter().filter(move |it| it.primary == primary)
}

/// Records that the client will ask these nodes for their keys.
fn note_map(context: &mut Context<'_>, primaries: Vec<NodeId>) {
    let now_ms = context.node.clock.wall().0;
    let history = &context.node.steering.slots;
    history.note_map(GivenMap::new(primaries, now_ms));
    context.session.map_reloaded_ms = now_ms;
}

/// SHARDS and NODES also show the primaries without slots. Some listings of some libraries include those.
fn note_all_nodes(context: &mut Context<'_>, routing: &RoutingTable, ranges: &[SlotRange]) {
    let all = SlotMap(routing).up().map(|(_, known)| known.id);
    note_map(context, all.collect());
    note_map(context, primaries(routing, ranges));
}

pub(super) fn slots(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    let routing = context.node.routing();
    require_map(&routing)?;
    let ranges = SlotMap(&routing).ranges();
    note_map(context, primaries(&routing, &ranges));
    let (reply, mut encoded) = (&mut context.reply, BTreeMap::new());
    let protocol = reply.protocol();
    reply.array(ranges.len());
    for range in ranges {
        let primary = encoded.entry(range.primary).or_insert_with(|| {
            encode_address(
                routing.node(range.primary).expect("a primary is known"),
                protocol,
            )
        });
        reply.array(4);
        reply.integer(range.first.into());
        reply.integer(range.last.into());
        // The primary is its own replica. Without any, phpredis fails its reads if it is set to read from replicas.
        reply.raw(primary);
        reply.raw(primary);
    }
    Ok(Flow::Done)
}

/// A node as SLOTS shows it, for each of its ranges.
fn encode_address(known: &NodeInfo, protocol: Protocol) -> Vec<u8> {
    let ((host, port), mut bytes) = (host_and_port(&known.cluster_address), Vec::new());
    let mut reply = Reply::new(&mut bytes, protocol);
    reply.array(4);
    reply.bulk(host.as_bytes());
    reply.integer(port.into());
    reply.bulk(redis_id(known).as_bytes());
    reply.map(0);
    drop(reply);
    bytes
}

pub(super) fn shards(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    let has_tls = context.node.config.load().client.tls_port != 0;
    let routing = context.node.routing();
    require_map(&routing)?;
    let ranges = SlotMap(&routing).ranges();
    note_all_nodes(context, &routing, &ranges);
    let (map, reply) = (SlotMap(&routing), &mut context.reply);
    reply.array(map.up().count());
    for (index, known) in map.up() {
        reply.map(2);
        reply.bulk(b"slots");
        reply.array(2 * ranges_of(&ranges, index).count());
        for range in ranges_of(&ranges, index) {
            reply.integer(range.first.into());
            reply.integer(range.last.into());
        }
        reply.bulk(b"nodes");
        reply.array(1 + replicas_of(&routing, index).count());
        describe(known, has_tls, reply);
        replicas_of(&routing, index).for_each(|(_, down)| describe(down, has_tls, reply));
    }
    Ok(Flow::Done)
}

fn describe(known: &NodeInfo, has_tls: bool, reply: &mut Reply<'_>) {
    let text = |reply: &mut Reply<'_>, name: &str, value: &str| {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    };
    let (host, port) = host_and_port(&known.cluster_address);
    let (role, health) = if known.reachable {
        ("master", "online")
    } else {
        ("replica", "fail")
    };
    reply.map(7);
    text(reply, "id", &redis_id(known));
    reply.bulk(if has_tls { b"tls-port" } else { b"port" });
    reply.integer(port.into());
    text(reply, "ip", host);
    text(reply, "endpoint", host);
    text(reply, "role", role);
    reply.bulk(b"replication-offset");
    reply.integer(0);
    text(reply, "health", health);
}

/// The primary that the nodes that are down are shown to replicate.
fn first_primary(routing: &RoutingTable) -> NodeIndex {
    SlotMap(routing).primary(PartitionId(0))
}

fn replicas_of(
    routing: &RoutingTable,
    primary: NodeIndex,
) -> impl Iterator<Item = (NodeIndex, &NodeInfo)> {
    let has_replicas = primary == first_primary(routing);
    let nodes = SlotMap(routing).nodes();
    nodes.filter(move |(_, known)| has_replicas && !known.reachable)
}

/// A node's line in NODES and REPLICAS.
fn line(
    routing: &RoutingTable,
    ranges: &[SlotRange],
    index: NodeIndex,
    known: &NodeInfo,
) -> String {
    let (host, port) = host_and_port(&known.cluster_address);
    let (id, peer_port) = (redis_id(known), host_and_port(&known.peer_address).1);
    let (flags, primary, link) = match index {
        NodeIndex::ME => ("myself,master", None, "connected"),
        _ if known.reachable => ("master", None, "connected"),
        _ => {
            let primary = routing.node(first_primary(routing));
            ("slave,fail", primary.map(redis_id), "disconnected")
        }
    };
    let (primary, epoch) = (primary.as_deref().unwrap_or("-"), routing.layout);
    let mut text = format!("{id} {host}:{port}@{peer_port} {flags} {primary} 0 0 {epoch} {link}");
    for SlotRange { first, last, .. } in ranges_of(ranges, index) {
        // Writing to a string does not fail.
        let _ = write!(text, " {first}-{last}");
    }
    text
}

pub(super) fn nodes(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    let routing = context.node.routing();
    require_map(&routing)?;
    let ranges = SlotMap(&routing).ranges();
    note_all_nodes(context, &routing, &ranges);
    let nodes = SlotMap(&routing).nodes();
    let text: String = nodes
        .map(|(index, known)| line(&routing, &ranges, index, known) + "\n")
        .collect();
    context.reply.verbatim("txt", text.as_bytes());
    Ok(Flow::Done)
}

/// REPLICAS and SLAVES.
pub(super) fn replicas(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    let routing = context.node.routing();
    let id = String::from_utf8_lossy(argv.get(2).unwrap_or_default());
    let mut nodes = SlotMap(&routing).nodes();
    let Some((asked, known)) = nodes.find(|(_, known)| redis_id(known) == id) else {
        return Err(format!("ERR Unknown node {id}").into());
    };
    if !known.reachable {
        return Err(CommandError::text("ERR The specified node is not a master"));
    }
    context.reply.array(replicas_of(&routing, asked).count());
    for (index, known) in replicas_of(&routing, asked) {
        // A node that is down has no slots.
        context
            .reply
            .bulk(line(&routing, &[], index, known).as_bytes());
    }
    Ok(Flow::Done)
}

pub(super) fn info(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    let routing = context.node.routing();
    let (map, epoch) = (SlotMap(&routing), routing.layout);
    let (state, ok, failed) = if require_map(&routing).is_ok() {
        ("ok", SLOTS, 0)
    } else {
        ("fail", 0, SLOTS)
    };
    let (known, own_epoch) = (map.nodes().count(), context.node.steering.slots.epoch());
    let ranges = map.ranges();
    let has_slots =
        |(index, _): &(NodeIndex, &NodeInfo)| ranges_of(&ranges, *index).next().is_some();
    let size = map.nodes().filter(has_slots).count();
    let text = format!(
        "cluster_state:{state}\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{ok}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:{failed}\r\ncluster_known_nodes:{known}\r\ncluster_size:{size}\r\n\
         cluster_current_epoch:{epoch}\r\ncluster_my_epoch:{own_epoch}\r\ncluster_stats_messages_sent:0\r\n\
         cluster_stats_messages_received:0\r\ntotal_cluster_links_buffer_limit_exceeded:0\r\n"
    );
    context.reply.verbatim("txt", text.as_bytes());
    Ok(Flow::Done)
}

pub(super) fn myid(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    let id = context.node.routing().node(NodeIndex::ME).map(redis_id);
    context.reply.bulk(id.unwrap_or_default().as_bytes());
    Ok(Flow::Done)
}

pub(super) fn links(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    context.reply.array(0);
    Ok(Flow::Done)
}
