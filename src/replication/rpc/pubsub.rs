//! Sends published messages to the peers. A peer with subscribers fetches those that do not arrive.
//!
//! A message is *registered* once a quorum of the members knows of it, so that its loss is noticed even if this node
//! fails (`protocol/pubsub/registration.rs`).

use std::cmp::Reverse;

use smallvec::SmallVec;

use super::{OfferMessages, PushMessage};
use crate::membership::Capability;
use crate::node::clients::message_bus::Bus;
use crate::node::replication::routing_table::NodeIndex;
use crate::protocol::pubsub::Push;
use crate::replication::codec::transaction::{DIRECT, PLAIN};
use crate::replication::data_plane::DataPlane;
use crate::replication::pipeline::PendingReplies;
use crate::types::Writes;

impl DataPlane {
    /// Sends a message to each connected peer whose link has room. Calls `awaits` with the peer and the number of each
    /// request that the publisher should wait for. `writes` selects those: `Global` means all reachable peers, `Local`
    /// those in this zone, and `None` no peer.
    pub(in crate::replication) fn push_message(
        &mut self,
        push: &Push,
        writes: Option<Writes>,
        mut awaits: impl FnMut(NodeIndex, u64),
    ) {
        let (call, message) = (PushMessage::call(push), &push.entry.message);
        let unawaited = self.unawaited_peers();
        // Index 0 is this node. `is_linked` says that a connection is up, and `linked` that the peer is in a layout.
        for to in (1..self.view.nodes.len()).map(|index| NodeIndex(index as u16)) {
            let has_room = self.is_linked(to) && !self.is_congested(to);
            let Some(peer) = self.view.node(to).filter(|it| it.linked && has_room) else {
                continue;
            };
            let is_remote = writes == Some(Writes::Local) && peer.condition.is_in_other_zone;
            let is_awaited =
                writes.is_some() && peer.reachable && !is_remote && !unawaited.contains(&to);
            // A peer of an older release does not know the RPC, and gets the plain command.
            let number = if push.entry.older_peers.contains(&peer.id) {
                let name: &[u8] = if message.is_sharded {
                    b"SPUBLISH"
                } else {
                    b"PUBLISH"
                };
                let words = [name, &*message.channel, &*message.payload];
                self.link(to).command(&DIRECT, words.into_iter())
            } else {
                self.link(to).command(&PLAIN, call.words().into_iter())
            };
            if is_awaited {
                awaits(to, number);
            } else {
                self.link(to).commands.forget(number);
            }
        }
    }

    /// The slow peers that have no subscribers (`protocol/pubsub/waiver.rs`).
    pub(crate) fn waiving_peers(&self) -> SmallVec<[NodeIndex; 4]> {
        Bus(&self.node).waivers(|it, now_us| {
            it.waiving(now_us)
                .filter_map(|id| self.view.index_of(id))
                .collect()
        })
    }

    /// The waiving peers, except the nearest ones if the registration needs them.
    fn unawaited_peers(&self) -> SmallVec<[NodeIndex; 4]> {
        let mut waiving = self.waiving_peers();
        // A member that misses a message learns its order only from the later messages of peers that have it.
        if waiving.is_empty() || self.view.absent_members().next().is_some() {
            return SmallVec::new();
        }
        waiving.sort_by_key(|it| {
            let condition = self.view.condition(*it);
            Reverse((condition.impairment.is_some(), condition.timing.grace_ms()))
        });
        let peers = (1..self.view.nodes.len()).map(|index| NodeIndex(index as u16));
        let members = peers.filter(|to| self.is_member(*to)).count();
        waiving.truncate(
            members.saturating_sub(Bus(&self.node).registration_quorum(&self.view).into()),
        );
        waiving
    }

    /// Like `push_message`. `pending` collects each peer's number of receivers.
    pub(crate) fn push_and_count(
        &mut self,
        push: &Push,
        writes: Writes,
        pending: &mut PendingReplies,
    ) {
        self.push_awaited(push, writes, pending, Self::await_answer);
    }

    /// Like `push_message`. `pending` also notes the answers that register this message and all earlier ones.
    pub(in crate::replication) fn push_awaited(
        &mut self,
        push: &Push,
        writes: Writes,
        pending: &mut PendingReplies,
        awaits: fn(NodeIndex, u64, &mut PendingReplies),
    ) {
        let mut requests = SmallVec::<[_; 2]>::new();
        self.push_message(push, Some(writes), |to, number| {
            requests.push((to, number));
            awaits(to, number, pending);
        });
        let quorum = Bus(&self.node).registration_quorum(&self.view);
        // With a quorum of 0, messages need no registration.
        if quorum > 0 {
            requests.retain(|(to, _)| self.is_member(*to));
            pending.await_registration(requests, quorum);
        }
    }

    /// Whether a peer counts towards a registration. A joining node does not, because the nodes with subscribers poll
    /// the members, and may not know of it yet.
    fn is_member(&self, to: NodeIndex) -> bool {
        self.view.node(to).is_some_and(|it| it.member && !it.gone)
    }

    /// Whether enough peers are up to register a message.
    pub(crate) fn reaches_registration_quorum(&self) -> bool {
        let peers = (1..self.view.nodes.len()).map(|index| NodeIndex(index as u16));
        let up = peers.filter(|to| self.is_up(*to) && self.is_member(*to));
        up.count() >= usize::from(Bus(&self.node).registration_quorum(&self.view))
    }

    /// Whether a message would skip a reachable peer for lack of room.
    pub(crate) fn has_congested_peer(&self) -> bool {
        let mut peers = (1..self.view.nodes.len()).map(|index| NodeIndex(index as u16));
        peers.any(|to| {
            self.is_congested(to) && self.is_up(to) && !self.unawaited_peers().contains(&to)
        })
    }

    /// Tells a peer that is back how many messages there are, so that its own do not overtake them.
    pub(in crate::replication) fn announce_messages(&mut self, to: NodeIndex) {
        let (bus, peer) = (Bus(&self.node), self.view.node(to));
        if let Some(peer) = peer {
            // Its revocation may have been lost, or it has restarted.
            bus.waivers(|it, now_us| it.receive(peer.id, false, now_us));
        }
        if peer.is_some_and(|it| it.capabilities.contains(Capability::MessageBacklog))
            && bus.has_published()
        {
            let call = OfferMessages::call(&bus.page(None));
            self.link(to).tell(&PLAIN, call.words().into_iter());
        }
    }
}
