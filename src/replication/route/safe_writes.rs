//! Chooses the writes that run as two-phase transactions instead of being forwarded (`client.safe_writes`).
//!
//! A forwarded write has an unknown outcome if its seat fails before another owner has it. An intent changes nothing
//! until it is decided, so the client's node can finish or restart it at the next seat.

use super::{Chooser, Request, quorum_of};
use crate::commands::blocking::is_blocking_pop;
use crate::commands::{Command, Group, Plan};
use crate::membership::Capability;
use crate::resp::Argv;
use crate::session::Quorum;

impl Chooser<'_> {
    /// Whether a write for another seat runs as a transaction.
    #[inline]
    pub(super) fn is_safe_write(&self) -> bool {
        let load = || self.plane.node.config.load().client.safe_writes;
        let setting = self.batch.safe_writes.get_or_init(load);
        setting.covers(self.session.consumer_writes > 0) && self.can_be_transaction()
    }

    /// Whether a transaction can replace this request with no other change. It cannot if the client has chosen its own
    /// quorums or versions, or must not wait for another zone. Nor can it under NOLOOP, which transactions ignore.
    fn can_be_transaction(&self) -> bool {
        let policies = self.plane.node.keyspace.policies.load();
        let is_special = |command: &Command, argv: Argv<'_>| {
            command.spec.group == Group::Dynamo
                || command.keys(argv).any(|key| policies.is_local(key, None))
        };
        // For a blocking pop, `client.safe_pops` has already decided.
        let has_own_plan = |it: &Command| is_blocking_pop(it) || it.spec.plan != Plan::Keyed;
        !self.hop.is_from_peer()
            && self.attempt.repeat.is_none()
            && self.plane.view.supports(Capability::DeltaIntents)
            && quorum_of(self.session) == Quorum::default()
            && self.session.writer.is_none()
            && !matches!(self.request, Request::Command(command, _) if has_own_plan(command))
            && !self.request.any(self.session, is_special)
    }
}
