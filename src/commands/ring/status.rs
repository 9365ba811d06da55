//! RING STATUS MAP HINTS LINKS LAG: the whole cluster at a glance.

use super::report::{
    Field as _, Health, Hints, IfAny, Lag, Link, Member, Partition, Quorum, Status,
};
use super::{age_ms, name, name_at, name_of};
use crate::commands::{Context, Flow, Outcome};
use crate::node::control::rebalance::{Held, Report, Step};
use crate::node::repair::hints::Kept;
use crate::node::replication::routing_table::{NodeIndex, NodeInfo, Route, RoutingTable};
use crate::node::status::cluster_stats::is_below_quorum;
use crate::resp::Argv;
use crate::types::{NodeId, SLOTS, ShellWord};

/// Partitions owned and seated, by node.
fn shares(view: &RoutingTable) -> Vec<(u64, u64)> {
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

/// The effective quorum, with the configured one if there are too few members for it.
fn quorum(holds: u8, asked: u8) -> Quorum {
    if holds < asked {
        Quorum::Clipped(format!(
            "{holds} (capped from {asked} by the current layout)"
        ))
    } else {
        Quorum::Configured(holds.into())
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
    let has_tls = view.nodes.iter().any(|known| !known.tls_address.is_empty());
    let nodes = view.nodes.iter().enumerate().map(|(index, known)| {
        let share = shares.get(index).copied().unwrap_or_default();
        let kept = kept.get(&known.id).copied().unwrap_or_default();
        member((index, known), (lacking > 0, has_tls), share, kept)
    });
    let ready = node.readiness();
    let max_clients = node.config.load().client.max_clients;
    let status = Status {
        node: name_at(&view, NodeIndex::ME),
        cluster: node.cluster.to_string(),
        ready: ready.err().unwrap_or_else(|| "yes".to_owned()),
        writes: node.takes_writes(),
        layout: view.layout,
        change: match node.transfers.held() {
            Some(held) => waits(&view, &held),
            None => change(&view, node.transfers.report()),
        },
        partitions: view.routes.len() as u64,
        members: members as u64,
        reachable: reachable.count() as u64,
        n: quorum(view.n, cluster.n),
        r: quorum(view.r, cluster.r),
        w: quorum(view.w, cluster.w),
        partitions_without_seat: unserved as u64,
        partitions_lacking_data: lacking as u64,
        hints: sum(|kept| kept.hints),
        missed_keys: sum(|kept| kept.missed_keys),
        missed_partitions: sum(|kept| kept.missed_partitions),
        nodes: nodes.collect(),
        capabilities: view.capabilities.to_string(),
        staged: node.facts.staged(),
        pending: IfAny(pending(&view, cluster.n).filter(|_| node.transfers.report().is_none())),
        import: IfAny(node.stats.redis_files.advice(node.cluster)),
        connections: IfAny(
            (node.clients.len() >= max_clients as usize)
                .then(|| format!("refused: client.max_clients ({max_clients}) is reached")),
        ),
    };
    status.write(&mut context.reply);
    Ok(Flow::Done)
}

/// Describes a change of `cluster.n` that no layout has yet.
fn pending(view: &RoutingTable, asked: u8) -> Option<String> {
    let members = view.nodes.iter().filter(|known| known.member).count();
    let (now, next) = (usize::from(view.n), members.min(asked.into()));
    (next > 0 && next != now && view.layout == view.written).then(|| {
        format!("the change of N from {now} to {next} waits for `dynamo admin plan` and `dynamo admin commit`")
    })
}

fn names(view: &RoutingTable, ids: &[NodeId]) -> String {
    let names: Vec<String> = ids.iter().map(|id| name_of(view, *id)).collect();
    names.join(", ")
}

/// Describes why a layout change cannot start.
fn waits(view: &RoutingTable, held: &Held) -> String {
    let (waiting, silent) = (names(view, &held.waiting), names(view, &held.silent));
    // Each command takes one node.
    let first =
        |ids: &[NodeId]| ShellWord::new(&names(view, ids.get(..1).unwrap_or(ids))).to_string();
    let (new, dead) = (first(&held.waiting), first(&held.silent));
    format!(
        "none: {waiting} waits for a layout while {silent} is unreachable; start {silent}, or run `dynamo admin stage \
         replace {dead} {new} now` or `dynamo admin lost {dead}`"
    )
}

/// Describes the layout change in progress.
fn change(view: &RoutingTable, report: Option<Report>) -> String {
    let Some(report) = report else {
        return "none".to_owned();
    };
    let waits = match report.step {
        Step::Acknowledge => "to acknowledge the layout",
        Step::Transfer => "to receive partitions",
        Step::Switch => "to switch reads to the layout",
    };
    let (to, whom) = (report.to, names(view, &report.waits_for));
    format!("to layout {to}: waiting for {whom} {waits}")
}

fn member(
    (index, known): (usize, &NodeInfo),
    (repairing, has_tls): (bool, bool),
    (owned, seated): (u64, u64),
    kept: Kept,
) -> Member {
    let drained = match known {
        _ if known.gone => "",
        _ if known.drained => ", drained",
        _ if known.warms => ", warming up",
        _ => "",
    };
    Member {
        name: name(known),
        id: known.id.to_string(),
        zone: known.zone.clone(),
        address: known.client_address.clone(),
        tls_address: IfAny(has_tls.then(|| known.tls_address.clone())),
        peer_address: known.peer_address.clone(),
        status: format!("{}{drained}", state(index, known, repairing)),
        owned,
        seated,
        hints: kept.hints,
        missed: kept.missed_keys + kept.missed_partitions,
        version: IfAny(Some(known.version.clone())),
    }
}

fn state(index: usize, known: &NodeInfo, repairing: bool) -> &'static str {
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

fn health(view: &RoutingTable, route: &Route) -> Health {
    match view.owners_up(route) {
        0 => Health::Unavailable,
        _ if is_below_quorum(view, route) => Health::BelowQuorum,
        up if up < route.owners.len() => Health::Degraded,
        _ => Health::Healthy,
    }
}

pub(super) fn map(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let view = context.node.view.load_full();
    let width = usize::from(SLOTS) / view.routes.len().max(1);
    let rows = view.routes.iter().enumerate().map(|(partition, route)| {
        let first = partition * width;
        let owners = route.owners.iter().map(|owner| name_at(&view, *owner));
        Partition {
            partition: partition as u64,
            slots: format!("{first}-{}", first + width - 1),
            owners: owners.collect(),
            seat: route.seat.map(|seat| name_at(&view, seat)),
            health: health(&view, route),
        }
    });
    rows.collect::<Vec<_>>().write(&mut context.reply);
    Ok(Flow::Done)
}

pub(super) fn hints(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let node = context.node;
    let view = node.view.load_full();
    let now = context.keys.now;
    let kept = node.keyspace.handoff.kept().into_iter();
    let rows = kept.map(|(owner, kept)| Hints {
        owner: name_of(&view, owner),
        hints: kept.hints,
        bytes: kept.hint_bytes,
        oldest_age_ms: kept.oldest.map_or(0, |taken| age_ms(now, taken.wall())),
        missed_keys: kept.missed_keys,
        missed_partitions: kept.missed_partitions,
    });
    rows.collect::<Vec<_>>().write(&mut context.reply);
    Ok(Flow::Done)
}

pub(super) fn links(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let view = context.node.view.load_full();
    let others = view.nodes.iter().skip(1).filter(|known| !known.gone);
    let rows = others.map(|known| Link {
        to: name(known),
        reachable: known.reachable,
        round_trip_ms: known.condition.timing.round_trip_ms,
        jitter_ms: known.condition.timing.jitter_ms,
        via: known.condition.via.map(|relay| name_of(&view, relay)),
    });
    rows.collect::<Vec<_>>().write(&mut context.reply);
    Ok(Flow::Done)
}

pub(super) fn lag(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let view = context.node.view.load_full();
    let rows = context.node.zone_lags().into_iter().map(|lag| Lag {
        from: view.own_zone().to_owned(),
        to: lag.zone,
        age_ms: lag.age_ms,
        bytes: lag.bytes,
        unverified: lag.is_unverified,
    });
    rows.collect::<Vec<_>>().write(&mut context.reply);
    Ok(Flow::Done)
}
