//! Membership changes: RING STAGE, PLAN, COMMIT, CLEAR, DRAIN, UNDRAIN, LOST and TRANSFERS. These commands send a
//! request to the control task and wait for its reply.

use super::report::{self, Field as _, Move, Planned, Transfer};
use crate::commands::args::Args;
use crate::commands::{CommandError, Context, Flow, Outcome, Wait};
use crate::engine::replication::routing_table::{NodeIndex, NodeInfo, RoutingTable};
use crate::membership::staged::placement_fact;
use crate::node::control::admin_queue::{AdminRequest, NEEDS_REVIEW, Plan, Wanted};
use crate::resp::{Argv, Reply};
use crate::types::{NodeId, Printable, ShellWord};

/// Finds a known node by name or ID. If several share the name, prefers one that has not left.
fn named(routing: &RoutingTable, name: &[u8]) -> Result<NodeId, CommandError> {
    let is_it = |known: &&NodeInfo| {
        known.name.as_bytes() == name || known.id.to_string().as_bytes() == name
    };
    let found = routing.nodes.iter().filter(is_it);
    let found = found.min_by_key(|known| known.gone);
    found.map(|known| known.id).ok_or_else(|| {
        let name = String::from_utf8_lossy(name);
        format!("ERR no node is called '{name}'").into()
    })
}

fn ask(request: AdminRequest) -> Outcome {
    Ok(Flow::Wait(Wait::Operate(request)))
}

/// Parses a decimal weight into thousandths.
fn weight(text: &[u8]) -> Result<u32, CommandError> {
    let text = std::str::from_utf8(text).ok();
    let weight = text.and_then(|text| text.parse::<f64>().ok());
    let weight = weight.filter(|weight| (0.001..=1_000.0).contains(weight));
    let weight = weight.ok_or(CommandError::text(
        "ERR weight must be between 0.001 and 1000",
    ))?;
    Ok((weight * 1_000.0).round() as u32)
}

pub(super) fn stage(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let routing = context.node.shared_routing();
    let mut args = Args::new(argv, 2);
    if args.take("PLACEMENT") {
        if args.take("NOW") {
            return Err(format!(
                "ERR a new placement can move half of all data. {NEEDS_REVIEW}; nothing was changed"
            )
            .into());
        }
        args.finish()?;
        routing.require_members()?;
        let ticket = context.node.facts.enqueue(vec![placement_fact(true)]);
        return Ok(context.once_kept(ticket, None));
    }
    if argv.len() < 4 {
        return Err(CommandError::Arity("ring|stage".into()));
    }
    let (node, wanted) = if args.take("JOIN") {
        (named(&routing, args.bytes()?)?, Wanted::Join)
    } else if args.take("LEAVE") {
        (named(&routing, args.bytes()?)?, Wanted::Leave)
    } else if args.take("REPLACE") {
        let gone = named(&routing, args.bytes()?)?;
        (named(&routing, args.bytes()?)?, Wanted::Replace(gone))
    } else if args.take("WEIGHT") {
        let node = named(&routing, args.bytes()?)?;
        (node, Wanted::Weight(weight(args.bytes()?)?))
    } else if args.take("ZONE") {
        let node = named(&routing, args.bytes()?)?;
        let zone = Printable::new(args.bytes()?).to_string();
        (node, Wanted::Zone(zone))
    } else {
        return Err(CommandError::Syntax);
    };
    let now = args.take("NOW");
    if !args.is_done() {
        return Err(CommandError::Syntax);
    }
    ask(AdminRequest::Stage {
        node,
        wanted,
        now,
        mandate: context.session.mandate.clone(),
    })
}

pub(super) fn plan(_context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    ask(AdminRequest::Plan)
}

pub(super) fn commit(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let hash = argv.get(2).ok_or(CommandError::Syntax)?;
    ask(AdminRequest::Commit {
        hash: String::from_utf8_lossy(hash).into_owned(),
        mandate: context.session.mandate.clone(),
    })
}

pub(super) fn clear(_context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    ask(AdminRequest::Clear)
}

/// The node in the optional argument, or this node.
fn one(context: &Context<'_>, argv: Argv<'_>) -> Result<NodeId, CommandError> {
    match argv.get(2) {
        Some(name) => named(&context.node.routing(), name),
        None => Ok(context.node.id),
    }
}

pub(super) fn drain(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    ask(AdminRequest::Drain(one(context, argv)?, true))
}

pub(super) fn undrain(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    ask(AdminRequest::Drain(one(context, argv)?, false))
}

pub(super) fn lost(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let node = one(context, argv)?;
    let mut args = Args::new(argv, 3.min(argv.len()));
    let anyway = args.take("ANYWAY");
    args.finish()?;
    let routing = context.node.routing();
    let others_silent = others_silent(&routing, node);
    if others_silent > 0 && !anyway {
        let known = routing.nodes.iter().find(|known| known.id == node);
        let name = known.map_or_else(|| node.to_string(), |known| known.name.clone());
        let name = ShellWord::new(&name);
        return Err(CommandError::from(format!(
            "ERR {name} may hold the only copy of some data: {others_silent} of its partitions have another \
             owner that is unreachable or lost. RING LOST {name} ANYWAY accepts the permanent loss"
        )));
    }
    ask(AdminRequest::Lost(node))
}

/// Counts the partitions of `node` that have another owner that is unreachable. A lost owner counts until it is
/// replaced.
fn others_silent(routing: &RoutingTable, node: NodeId) -> usize {
    let index = routing.nodes.iter().position(|known| known.id == node);
    let is_silent =
        |owner: &NodeIndex| Some(usize::from(owner.0)) != index && !routing.is_reachable(*owner);
    let owns = |owner: &NodeIndex| Some(usize::from(owner.0)) == index;
    let of_node = routing
        .routes
        .iter()
        .filter(|route| route.owners.iter().any(owns));
    of_node
        .filter(|route| route.owners.iter().any(is_silent))
        .count()
}

/// Partitions as ranges: `0-3,7`.
fn ranges(partitions: &[u16]) -> String {
    let mut found: Vec<(u16, u16)> = Vec::new();
    for partition in partitions {
        match found.last_mut() {
            Some((_, to)) if to.checked_add(1) == Some(*partition) => *to = *partition,
            _ => found.push((*partition, *partition)),
        }
    }
    let shown = found.iter().map(|(from, to)| {
        if from == to {
            from.to_string()
        } else {
            format!("{from}-{to}")
        }
    });
    shown.collect::<Vec<String>>().join(",")
}

/// Writes a plan as the reply.
pub fn write_plan(reply: &mut Reply<'_>, plan: &Plan) {
    let moved = plan.transfers.iter().map(|row| row.partitions.len() as u64);
    let nodes = plan.members.iter().map(|member| Planned {
        name: member.name.clone(),
        zone: member.zone.clone(),
        weight: (f64::from(member.weight) / 1_000.0).to_string(),
        owned: member.before,
        then: member.after,
    });
    let transfers = plan.transfers.iter().map(|row| Move {
        to: row.to.clone(),
        in_place_of: row.from.clone(),
        partitions: row.partitions.len() as u64,
        which: ranges(&row.partitions),
    });
    let report = report::Plan {
        hash: plan.hash.clone(),
        layout: format!("{} to {}", plan.layouts.0, plan.layouts.1),
        staged: plan.staged.clone(),
        moves: moved.sum(),
        nodes: nodes.collect(),
        transfers: transfers.collect(),
        warnings: plan.warnings.clone(),
    };
    report.write(reply);
}

pub(super) fn transfers(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let node = context.node;
    let routing = node.shared_routing();
    let all = node.transfers.running(node.mono_ms());
    let rows = all.into_iter().map(|one| Transfer {
        node: super::name_of(&routing, node.id),
        partition: one.partition.0.into(),
        with: super::name_of(&routing, one.with),
        percent: one.percent.into(),
        bytes: one.bytes,
        bytes_per_second: one.bytes_per_second,
        left_ms: one.left_ms,
    });
    rows.collect::<Vec<_>>().write(&mut context.reply);
    Ok(Flow::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_formatted_as_ranges() {
        assert_eq!(ranges(&[0, 1, 2, 7, 9, 10]), "0-2,7,9-10");
        assert_eq!(ranges(&[]), "");
    }

    /// When a second node is declared lost, the first is still in the layout.
    #[test]
    fn a_lost_owner_counts_as_unreachable() {
        let mut routing = RoutingTable::alone(NodeId(1), 2);
        for id in 2..=3 {
            let mut other = routing.nodes[0].clone();
            other.id = NodeId(id);
            routing.nodes.push(other);
        }
        for route in std::sync::Arc::make_mut(&mut routing.routes) {
            route.owners.extend([NodeIndex(1), NodeIndex(2)]);
        }
        routing.nodes[2].reachable = false;
        assert_eq!(others_silent(&routing, NodeId(3)), 0);
        (routing.nodes[1].reachable, routing.nodes[1].gone) = (false, true);
        assert_eq!(others_silent(&routing, NodeId(3)), 2);
    }

    #[test]
    fn a_weight_is_written_as_a_number() {
        assert_eq!(weight(b"1.5"), Ok(1_500));
        assert!(weight(b"0").is_err() && weight(b"x").is_err() && weight(b"inf").is_err());
    }
}
