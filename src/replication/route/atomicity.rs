//! Which commands run as transactions across partitions, and which run in place.
//!
//! A command runs *in place*, directly on the stored keys, if all that it can write is in one partition. Several
//! partitions need a two-phase commit even at one seat, because their replicas differ.

use crate::commands::{Command, Placement, Plan, is_script, note_refusal, placement};
use crate::node::Node;
use crate::replication::DataPlane;
use crate::resp::Argv;
use crate::session::Session;

/// MGET, MSET, DEL and their like are atomic for each key, not as a whole.
pub(super) fn is_per_key(command: &Command) -> bool {
    command.only_key.is_some() || matches!(command.spec.plan, Plan::PerKey(_))
}

/// A seat may have refused a script on ordinary keys because it cannot run in place. Records that for its next calls.
#[cold]
pub(super) fn note_refused_script(
    plane: &DataPlane,
    session: &Session,
    command: &Command,
    argv: Argv<'_>,
) {
    let is_special =
        || plane.names_strong(command, argv) || plane.names_local(session, command, argv);
    if is_script(command) && plane.view.has_transactions() && !is_special() {
        note_refusal(&plane.node, command, argv);
    }
}

/// Must an EXEC with this command be a transaction? A script cannot start again in the middle of an EXEC that runs in
/// place, and a message must wait for the commit.
pub(super) fn needs_transaction(node: &Node, command: &Command, argv: Argv<'_>) -> bool {
    command.publishes || is_script(command) && placement(node, command, argv) != Placement::Declared
}
