//! RING STATUS MAP HINTS: the whole cluster at a glance.

use std::collections::BTreeMap;

use super::{age_ms, name, name_at, name_of, number, text, texts};
use crate::commands::{Context, Flow, Outcome};
use crate::node::control::rebalance::{Held, Report, Step};
use crate::node::repair::hints::Kept;
use crate::node::replication::routing_table::{Known, NodeIndex, View};
use crate::resp::{Argv, Reply};
use crate::types::{NodeId, SLOTS};

/// Partitions owned and seated, by node.
fn shares(view: &View) -> Vec<(u64, u64)> {
    let mut shares = vec![(0, 0); view.nodes.len()];
    let mut add = |index: NodeIndex, owned, seated| {
        if let Some(share) = shares.get_mut(usize::from(index.0)) {
            *share = (share.0 + owned, share.1 + seated);
        }
    };
    for route in view.routes.iter() {
        route.owners.iter().for_each(|owner| add(*owner, 1, 0));
        if let Some(seat) = route.seat {
            add(seat, 0, 1);
        }
    }
    shares
}

/// A quorum as it holds, and as it was asked for where the members are too few.
fn quorum(reply: &mut Reply<'_>, field: &str, holds: u8, asked: u8) {
    reply.bulk(field.as_bytes());
    if holds < asked {
        let said = format!("{holds} (clipped from {asked} by the members)");
        reply.bulk(said.as_bytes());
    } else {
        reply.integer(i64::from(holds));
    }
}

pub(super) fn status(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let node = context.node;
    let view = node.view.load_full();
    let cluster = &node.config.load().cluster;
    let kept = node.keyspace.handoff.kept();
    let sum = |of: fn(&Kept) -> u64| kept.values().map(of).sum::<u64>();
    let members = view.nodes.iter().filter(|known| known.member).count();
    let reachable = view
        .nodes
        .iter()
        .filter(|known| known.member && known.reachable);
    let unserved = view
        .routes
        .iter()
        .filter(|route| route.seat.is_none())
        .count();
    let shares = shares(&view);
    let lacking = node.wholeness.lacking(&view).len();
    let reply = &mut context.reply;
    reply.map(19);
    text(reply, "node", &name_at(&view, NodeIndex::ME));
    text(reply, "cluster", &node.cluster.to_string());
    let ready = node.readiness();
    text(
        reply,
        "ready",
        ready.as_ref().err().map_or("yes", |why| why),
    );
    text(reply, "writes", &node.takes_writes());
    number(reply, "layout", view.layout);
    let change = match node.transfers.held() {
        Some(held) => waits(&view, &held),
        None => change(&view, node.transfers.report()),
    };
    text(reply, "change", &change);
    number(reply, "partitions", view.routes.len() as u64);
    number(reply, "members", members as u64);
    number(reply, "reachable", reachable.count() as u64);
    quorum(reply, "n", view.n, cluster.n);
    quorum(reply, "r", view.r, cluster.r);
    quorum(reply, "w", view.w, cluster.w);
    number(reply, "partitions_without_seat", unserved as u64);
    number(reply, "partitions_lacking_data", lacking as u64);
    number(reply, "hints", sum(|kept| kept.hints));
    number(reply, "missed_keys", sum(|kept| kept.missed_keys));
    number(
        reply,
        "missed_partitions",
        sum(|kept| kept.missed_partitions),
    );
    reply.bulk(b"nodes");
    reply.array(view.nodes.len());
    let has_tls = view.nodes.iter().any(|known| !known.tls_address.is_empty());
    for (index, known) in view.nodes.iter().enumerate() {
        let share = shares.get(index).copied().unwrap_or_default();
        let kept = kept.get(&known.id).copied().unwrap_or_default();
        one(reply, (index, known), (lacking > 0, has_tls), share, kept);
    }
    text(reply, "capabilities", &view.capabilities.to_string());
    Ok(Flow::Done)
}

fn names(view: &View, ids: &[NodeId]) -> String {
    let names: Vec<String> = ids.iter().map(|id| name_of(view, *id)).collect();
    names.join(", ")
}

/// Why there is no way to another layout, in words.
fn waits(view: &View, held: &Held) -> String {
    let (waiting, silent) = (names(view, &held.waiting), names(view, &held.silent));
    format!(
        "none: {waiting} waits for a layout while {silent} is silent; start it, replace it (RING STAGE \
         REPLACE {silent} {waiting}) or give it up (RING LOST {silent})"
    )
}

/// The way to another layout, in words.
fn change(view: &View, report: Option<Report>) -> String {
    let Some(report) = report else {
        return "none".to_owned();
    };
    let waits = match report.step {
        Step::Acknowledge => "to acknowledge it",
        Step::Transfer => "to have its partitions",
        Step::Switch => "to read by it",
    };
    let (to, whom) = (report.to, names(view, &report.waits_for));
    format!("to layout {to}: waiting for {whom} {waits}")
}

fn one(
    reply: &mut Reply<'_>,
    (index, known): (usize, &Known),
    (repairing, has_tls): (bool, bool),
    (owned, seated): (u64, u64),
    kept: Kept,
) {
    reply.map(10 + usize::from(has_tls));
    text(reply, "name", &name(known));
    text(reply, "id", &known.id.to_string());
    text(reply, "zone", &known.zone);
    text(reply, "address", &known.client_address);
    if has_tls {
        text(reply, "tls_address", &known.tls_address);
    }
    text(reply, "peer_address", &known.peer_address);
    let drained = match known {
        _ if known.gone => "",
        _ if known.drained => ", drained",
        _ if known.warms => ", warming up",
        _ => "",
    };
    text(
        reply,
        "status",
        &format!("{}{drained}", state(index, known, repairing)),
    );
    number(reply, "owned", owned);
    number(reply, "seated", seated);
    number(reply, "hints", kept.hints);
    number(reply, "missed", kept.missed_keys + kept.missed_partitions);
}

fn state(index: usize, known: &Known, repairing: bool) -> &'static str {
    if known.gone {
        return "left";
    }
    match (index, known.member, known.reachable) {
        (0, true, _) if repairing => "member, this node, repairing",
        (0, true, _) => "member, this node",
        (0, false, _) => "this node, owns nothing",
        (_, true, true) => "member, reachable",
        (_, true, false) => "member, unreachable",
        (_, false, true) => "owns nothing, reachable",
        (_, false, false) => "owns nothing, unreachable",
    }
}

pub(super) fn map(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let view = context.node.view.load_full();
    let reply = &mut context.reply;
    let width = usize::from(SLOTS) / view.routes.len().max(1);
    reply.array(view.routes.len());
    for (partition, route) in view.routes.iter().enumerate() {
        let names: Vec<String> = route
            .owners
            .iter()
            .map(|owner| name_at(&view, *owner))
            .collect();
        reply.map(4);
        number(reply, "partition", partition as u64);
        let first = partition * width;
        text(reply, "slots", &format!("{first}-{}", first + width - 1));
        texts(reply, "owners", &names);
        reply.bulk(b"seat");
        match route.seat {
            Some(seat) => reply.bulk(name_at(&view, seat).as_bytes()),
            None => reply.null(),
        }
    }
    Ok(Flow::Done)
}

pub(super) fn hints(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let node = context.node;
    let view = node.view.load_full();
    let kept: BTreeMap<NodeId, Kept> = node.keyspace.handoff.kept();
    let now = context.keys.now;
    let reply = &mut context.reply;
    reply.array(kept.len());
    for (owner, kept) in kept {
        reply.map(6);
        text(reply, "owner", &name_of(&view, owner));
        number(reply, "hints", kept.hints);
        number(reply, "bytes", kept.hint_bytes);
        let oldest = kept.oldest.map_or(0, |taken| age_ms(now, taken.wall()));
        number(reply, "oldest_age_ms", oldest);
        number(reply, "missed_keys", kept.missed_keys);
        number(reply, "missed_partitions", kept.missed_partitions);
    }
    Ok(Flow::Done)
}
