//! CLUSTER SLOTS, SHARDS, NODES, INFO and MYID.
//!
//! SHARDS and NODES give each node one role, so they show all nodes as primaries. Only SLOTS can show replicas.

use std::fmt::Write as _;

use super::require_cluster_port;
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::node::clients::slot_map::{SlotMap, host_and_port, redis_id};
use crate::node::replication::routing_table::{NodeIndex, NodeInfo, RoutingTable};
use crate::resp::{Argv, Reply};
use crate::session::ClientHandle;
use crate::types::SLOTS;

/// Fails if this node is starting or cut off, because its map would claim all slots. The client then asks another node.
fn require_map(routing: &RoutingTable) -> Result<(), CommandError> {
    let down = CommandError::text("CLUSTERDOWN this node is starting or cut off; ask another node");
    (routing.has_layout() && !routing.client_priority.is_cut_off())
        .then_some(())
        .ok_or(down)
}

/// redis-py and its forks take a MOVED that names a replica for a failover, and no longer ask the former primary for
/// its keys. So they are shown the primary in place of each replica.
fn takes_moves_for_failovers(client: &ClientHandle) -> bool {
    let library = &client.names.lock().lib_name;
    library.starts_with(b"redis-py") || library.starts_with(b"valkey-py")
}

pub(super) fn slots(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    let (routing, reply) = (context.node.routing(), &mut context.reply);
    require_map(&routing)?;
    let mut ranges = SlotMap(&routing).ranges_by_role();
    if takes_moves_for_failovers(&context.session.handle) {
        ranges
            .iter_mut()
            .for_each(|it| it.replicas.fill(it.primary));
    }
    reply.array(ranges.len());
    for range in ranges {
        let indexes = std::iter::once(range.primary).chain(range.replicas);
        let nodes: Vec<&NodeInfo> = indexes.filter_map(|index| routing.node(index)).collect();
        reply.array(2 + nodes.len());
        reply.integer(range.first.into());
        reply.integer(range.last.into());
        for known in nodes {
            let (host, port) = host_and_port(&known.cluster_address);
            reply.array(4);
            reply.bulk(host.as_bytes());
            reply.integer(port.into());
            reply.bulk(redis_id(known).as_bytes());
            reply.map(0);
        }
    }
    Ok(Flow::Done)
}

pub(super) fn shards(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    let has_tls = context.node.config.load().client.tls_port != 0;
    let (routing, reply) = (context.node.routing(), &mut context.reply);
    require_map(&routing)?;
    let map = SlotMap(&routing);
    // go-redis sends DBSIZE and its like to every shard, even to one that has failed and has no slots.
    let nodes = || map.nodes().filter(|(_, known)| known.reachable);
    reply.array(nodes().count());
    for (index, known) in nodes() {
        let slots = map.slots_of(index);
        reply.map(2);
        reply.bulk(b"slots");
        reply.array(2 * slots.len());
        for (first, last) in slots {
            reply.integer(first.into());
            reply.integer(last.into());
        }
        reply.bulk(b"nodes");
        reply.array(1);
        describe(known, has_tls, reply);
    }
    Ok(Flow::Done)
}

fn describe(known: &NodeInfo, has_tls: bool, reply: &mut Reply<'_>) {
    let text = |reply: &mut Reply<'_>, name: &str, value: &str| {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    };
    let (host, port) = host_and_port(&known.cluster_address);
    reply.map(7);
    text(reply, "id", &redis_id(known));
    reply.bulk(if has_tls { b"tls-port" } else { b"port" });
    reply.integer(port.into());
    text(reply, "ip", host);
    text(reply, "endpoint", host);
    text(reply, "role", "master");
    reply.bulk(b"replication-offset");
    reply.integer(0);
    text(reply, "health", "online");
}

pub(super) fn nodes(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    let (routing, mut text) = (context.node.routing(), String::new());
    require_map(&routing)?;
    for (index, known) in SlotMap(&routing).nodes() {
        let (host, port) = host_and_port(&known.cluster_address);
        let (id, peer_port) = (redis_id(known), host_and_port(&known.peer_address).1);
        let (flags, link) = match index {
            NodeIndex::ME => ("myself,master", "connected"),
            _ if known.reachable => ("master", "connected"),
            // Lettuce sends KEYS and its like to every master, even to one that has failed and has no slots.
            _ => ("fail", "disconnected"),
        };
        let epoch = routing.layout;
        // Writing to a string does not fail.
        let _ = write!(
            text,
            "{id} {host}:{port}@{peer_port} {flags} - 0 0 {epoch} {link}"
        );
        for (first, last) in SlotMap(&routing).slots_of(index) {
            let _ = write!(text, " {first}-{last}");
        }
        text.push('\n');
    }
    context.reply.verbatim("txt", text.as_bytes());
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
    let has_slots = |(index, _): &(NodeIndex, &NodeInfo)| !map.slots_of(*index).is_empty();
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

/// REPLICAS, SLAVES and LINKS.
pub(super) fn empty_list(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    context.reply.array(0);
    Ok(Flow::Done)
}
