//! Which commands run as transactions across partitions, and which run in place.
//!
//! A command runs *in place*, directly on the stored keys, if all that it can write is in one partition. Several
//! partitions need a two-phase commit even at one seat, because their replicas differ.

use crate::commands::{Command, Group, Placement, Plan, is_script, note_refusal, placement};
use crate::node::Node;
use crate::resp::Argv;

/// MGET, MSET, DEL and their like are atomic for each key, not as a whole.
pub(super) fn is_per_key(command: &Command) -> bool {
    command.only_key.is_some() || matches!(command.spec.plan, Plan::PerKey(_))
}

/// Where a command runs if its declared keys are in one partition. `was_refused`: a seat has just refused it.
#[inline]
pub(super) fn placement_of(
    node: &Node,
    (command, argv): (&Command, Argv<'_>),
    was_refused: bool,
) -> Placement {
    if !is_script(command) {
        return Placement::Declared;
    }
    if was_refused {
        note_refusal(node, command, argv);
    }
    placement(node, command, argv)
}

/// Must an EXEC with this command be a transaction? A script cannot start again in the middle of an EXEC that runs in
/// place, and a message must wait for the commit.
pub(super) fn needs_transaction(node: &Node, command: &Command, argv: Argv<'_>) -> bool {
    command.publishes
        || command.spec.group == Group::Scripting
            && placement_of(node, (command, argv), false) != Placement::Declared
}
