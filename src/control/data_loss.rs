//! Detects a lost or rolled-back disk, and gossips which data the members lack.
//!
//! The node has lost data (`node::repair::rebuild`) if a peer or its own state file knows an incarnation of which its
//! commit log and LSM tree have no record.

use super::Control;
use crate::membership::losses;
use crate::membership::staged::{loading, loading_fact};
use crate::node::Node;
use crate::node::clients::missing_data::MissingData;
use crate::peer::FrameKind;
use crate::protocol::seat::Input;
use crate::types::{Actor, Hlc, NodeId};

/// Starts a rebuild if the stored data lacks incarnation `life`, which was last heard from at hybrid time `last`.
pub(super) fn detect_data_loss(node: &Node, life: Actor, last: Hlc) {
    // A member entry from before the node's first start has no actor.
    if life == Actor(0)
        || node.rebuild_state.is_noticed()
        || !node.keyspace.has_forgotten(life, last)
    {
        return;
    }
    node.note_loss();
    if let Some(disk) = &node.disk {
        // Otherwise a start after the rebuild would restore the floors. If the log fails, the loss marker stays.
        let _ = disk.log.drop_floors();
    }
    tracing::warn!(
        %life,
        "this node's data was lost or replaced with an old copy; rebuilding from the other owners, see RING AAE"
    );
}

impl Control {
    /// Sends a restarted peer the last timestamp seen from its previous incarnation. A disk restored from an old copy
    /// ends before that time.
    pub(super) fn send_last_incarnation(&self, peer: NodeId, life: Actor) {
        let index = self.node.routing().index_of(peer);
        let heard = index.and_then(|index| self.node.heartbeats.former_incarnation(index));
        let members = self.gossip.state().members();
        let remembered = members.get(peer).map(|entry| (entry.actor, Hlc(0)));
        let former = heard.or(remembered).filter(|(actor, _)| *actor != life);
        if let Some((actor, last)) = former {
            let body = [actor.0.to_le_bytes(), last.0.to_le_bytes()].concat();
            self.links.send(peer, FrameKind::FORMER, &body);
        }
    }

    /// Handles a peer's report of this node's previous incarnation (see `send_last_incarnation`).
    pub(super) fn last_incarnation_received(&self, body: &[u8]) {
        // A later version may append fields.
        let (words, _) = body.as_chunks::<8>();
        if let &[actor, last, ..] = words {
            let [actor, last] = [actor, last].map(u64::from_le_bytes);
            detect_data_loss(&self.node, Actor(actor), Hlc(last));
        }
    }

    /// Gossips a new loss, unless every member is an owner. No hint exists then, so the rebuild finds all copies.
    pub(super) fn announce_loss(&mut self) {
        if !self.node.rebuild_state.take_unannounced() {
            return;
        }
        let (routing, members) = (self.node.shared_routing(), self.gossip.state().members());
        if !routing.knows_members || members.present().count() > usize::from(routing.n) {
            self.set_fact(losses::loss_fact(self.node.id));
        }
    }

    /// Gossips whether the cluster waits for the import of Redis's files beside this node. Only the cluster's first
    /// node `may_begin` that wait, because a stray file on a new member must not stop a cluster that has data.
    pub(super) fn announce_import(&mut self, may_begin: bool) {
        let (me, state) = (self.node.id, self.gossip.state());
        let is_announced = loading(state.facts()).any(|(id, _)| id == me);
        if (may_begin || is_announced) && MissingData(&self.node).awaits_import() != is_announced {
            let name = state.members().get(me).map(|it| it.name.as_str());
            self.set_fact(loading_fact(me, name.filter(|_| !is_announced)));
        }
    }

    /// Shows the workers which data the members lack.
    pub(super) fn learn_missing_data(&self) {
        let state = self.gossip.state();
        *self.node.rebuild_state.unsettled.lock() = losses::unsettled(state);
        let mut waiting = loading(state.facts());
        let peer = waiting.find(|(id, _)| *id != self.node.id && !self.is_removed(*id));
        MissingData(&self.node).follow_peer(peer.map(|(_, name)| name));
    }

    /// Tells the seat state machine which partitions lack data on this node.
    pub(super) fn report_rebuild_state(&mut self) {
        let lacking = self.seats.take_lacking();
        let rebuild = &self.node.rebuild_state;
        let is_rebuilt = !rebuild.is_partial() && !rebuild.may_vote();
        self.step_seats(Input::Lacks(lacking));
        if is_rebuilt {
            if self.node.keyspace.policies.load().has_strong() {
                self.step_seats(Input::Rebuilt);
            }
            self.node.rebuild_state.promises_renewed();
        }
    }
}
