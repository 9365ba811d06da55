//! Rejects a write early when it cannot reach W replicas.
//!
//! The check precedes the write, so the client learns that nothing was written.

use super::{Router, What};
use crate::commands::{CommandError, is_to_write, queued};
use crate::node::replication::routing_table::{NodeIndex, Route};
use crate::replication::codec::transaction::quorum_of;
use crate::session::Session;
use crate::types::PartitionId;

impl Router<'_> {
    /// Returns the error that rejects the current write, if any.
    #[inline]
    pub(super) fn precheck_error(
        &self,
        session: &Session,
        what: &What<'_>,
    ) -> Option<CommandError> {
        let view = &self.plane.view;
        let mut routes = self
            .partitions
            .iter()
            .map(|at| view.route_for(self.writes, *at));
        if routes.clone().any(|route| self.is_full(route)) {
            return Some(super::quorum::OVERLOAD);
        }
        if routes.all(|route| route.short_of(view.widest).is_none()) {
            return None;
        }
        self.too_few(session, what)
    }

    /// Whether this node cannot run a forwarded write, but another node soon will. The client's node then reroutes the
    /// write instead of passing this node's error on. `is_unable`: the write cannot reach its quorum from here.
    #[inline]
    pub(super) fn is_losing_seat(&self, is_unable: bool) -> bool {
        let view = &self.plane.view;
        // A peer has just forwarded this write. So if all peers seem unreachable, this node has only just reconnected.
        let is_cut_off =
            is_unable && !view.alone && !view.nodes.iter().skip(1).any(|known| known.reachable);
        let can_write = |owner: NodeIndex| {
            owner != NodeIndex::ME
                && view.is_reachable(owner)
                && !view.condition(owner).is_read_only
        };
        let has_successor =
            |at: &PartitionId| view.route_for(self.writes, *at).keepers().any(can_write);
        is_cut_off || self.plane.node.refuses_writes() && self.partitions.iter().all(has_successor)
    }

    /// Returns an error if the reachable nodes cannot meet this write's W.
    #[cold]
    fn too_few(&self, session: &Session, what: &What<'_>) -> Option<CommandError> {
        let commands = match *what {
            What::Command(command, argv) => vec![(command, argv)],
            What::Unit => queued(session).collect(),
        };
        let (view, node) = (&self.plane.view, &self.plane.node);
        let writes = commands
            .iter()
            .filter(|(command, argv)| is_to_write(node, command, *argv));
        let mut keys = writes.flat_map(|(command, argv)| command.keys(*argv));
        let keyspace = &node.keyspace;
        let (w, reached) = keys.find_map(|key| {
            let w = self.w_of(quorum_of(session).w, key);
            // This node's copy counts even if it is not an owner.
            let w = Some(w.min(view.widest)).filter(|w| *w > 1)?;
            view.route_for(self.writes, keyspace.partition_of(key))
                .short_of(w)
        })?;
        Some(Self::short_of(w, reached))
    }

    /// Returns the error that rejects a transaction's write to this partition, if any.
    pub(in crate::replication) fn refusal(
        &self,
        partition: PartitionId,
        w: u8,
    ) -> Option<CommandError> {
        let route = self.plane.view.route(partition);
        if self.is_full(route) {
            return Some(self.overloaded());
        }
        let w = Some(w.min(self.plane.view.widest)).filter(|w| *w > 1)?;
        route
            .short_of(w)
            .map(|(w, reached)| Self::short_of(w, reached))
            .inspect(|_| self.count_unreachable())
    }

    fn short_of(w: u8, reached: u8) -> CommandError {
        format!("CLUSTERDOWN W={w} cannot be met (reachable {reached}); nothing was written").into()
    }

    /// The W for a key: the client's choice, else the key's policy, else the cluster's default.
    pub(super) fn w_of(&self, asked: Option<u8>, key: &[u8]) -> u8 {
        let of_key = || self.plane.node.keyspace.policies.load().of(key).w;
        asked.or_else(of_key).unwrap_or(self.plane.view.w)
    }

    fn is_full(&self, route: &Route) -> bool {
        route
            .targets
            .iter()
            .any(|target| self.plane.is_full(target.to))
    }
}
