//! Chooses the writes that run as two-phase transactions instead of being forwarded (`client.safe_writes`).
//!
//! A forwarded write has an unknown outcome if its seat fails before another owner has it. An intent changes nothing
//! until it is decided, so the client's node can finish or restart it at the next seat.

use super::What;
use super::quorum_of;
use crate::commands::blocking::is_blocking_pop;
use crate::commands::{Command, Group, Plan, queued};
use crate::membership::Capability;
use crate::replication::DataPlane;
use crate::resp::Argv;
use crate::session::{Quorum, Session};

/// Whether a transaction can replace this request with no other change. It cannot if the client has chosen its own
/// quorums or versions, or must not wait for another zone. Nor can it under NOLOOP, which transactions ignore.
pub(super) fn can_be_transaction(plane: &DataPlane, session: &Session, what: &What<'_>) -> bool {
    let policies = plane.node.keyspace.policies.load();
    let is_ordinary = |command: &Command, argv: Argv<'_>| {
        command.spec.group != Group::Dynamo
            && !command.keys(argv).any(|key| policies.is_local(key, None))
    };
    plane.view.supports(Capability::DeltaIntents)
        && quorum_of(session) == Quorum::default()
        && session.writer.is_none()
        && match *what {
            // `client.safe_pops` has already decided.
            What::Command(command, _) if is_blocking_pop(command) => false,
            What::Command(command, argv) => {
                command.spec.plan == Plan::Keyed && is_ordinary(command, argv)
            }
            What::Unit => queued(session).all(|(command, argv)| is_ordinary(command, argv)),
        }
}
