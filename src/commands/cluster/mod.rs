//! Redis Cluster's commands and redirections, for the clients of `client.cluster_port`.

mod slots;
mod table;
#[cfg(test)]
mod tests;
mod topology;

pub(super) use table::COMMANDS;

use super::{Command, CommandError, Context, Flow, Outcome};
use crate::node::Node;
use crate::node::clients::slot_map::{SlotMap, host_and_port};
use crate::node::replication::routing_table::NodeIndex;
use crate::resp::Argv;
use crate::session::Session;
use crate::types::slot_of;

/// On the other ports a node is a Redis without cluster mode.
fn require_cluster_port(context: &Context<'_>) -> Result<(), CommandError> {
    /// Clients match the text of Redis's error, so the advice goes to the log.
    static ADVISED: std::sync::Once = std::sync::Once::new();
    let disabled = CommandError::text("ERR This instance has cluster support disabled");
    let is_enabled = context.session.handle.is_cluster_client;
    if !is_enabled {
        ADVISED.call_once(|| {
            tracing::info!("refused a CLUSTER command: cluster clients need client.cluster_port");
        });
    }
    is_enabled.then_some(()).ok_or(disabled)
}

/// Answers MOVED if the keys of a call are in one slot, and another node is its primary.
pub(super) fn redirect(
    node: &Node,
    session: &Session,
    (command, argv): (&Command, Argv<'_>),
) -> Result<(), CommandError> {
    // A part of a larger command, or a retry, has been accepted already. READONLY sets R to 1.
    let is_replica_read = !command.write && session.quorum.r == Some(1);
    if session.is_reported || session.in_exec || command.own_copy || is_replica_read {
        return Ok(());
    }
    let mut slots = command.keys(argv).map(slot_of);
    let Some(slot) = slots.next() else {
        return Ok(());
    };
    let (view, partitions) = (node.view.load(), node.keyspace.partition_count());
    let partition = slot.partition(partitions);
    let primary = SlotMap(&view).primary(partition);
    if primary == NodeIndex::ME
        || slots.any(|other| other != slot)
        || node.handovers.is_recent(partition, node.mono_ms())
    {
        return Ok(());
    }
    let address = view.node(primary).map_or("", |it| &it.cluster_address);
    let (host, port) = host_and_port(address);
    Err(format!("MOVED {} {host}:{port}", slot.0).into())
}

/// No node answers ASK, so there is nothing to permit.
fn asking(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    context.reply.ok();
    Ok(Flow::Done)
}

fn unsupported(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    Err(CommandError::text(
        "ERR this cluster manages its own slots and failovers; see RING HELP",
    ))
}

fn help(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    require_cluster_port(context)?;
    super::help(context, "cluster")
}
