//! The node's backlog and inbox of pub/sub messages (`protocol::pubsub`), which all workers share.
//!
//! One lock covers numbering, delivery and closing, so subscribers get messages in the order that the inbox decides.
//! A node without peers delivers its messages directly.
//!
//! - The *backlog* keeps this node's recent messages, for peers that have missed them.
//! - The *inbox* delivers the messages of all nodes in order. If it cannot fill a gap, it closes the subscribers.
//! - The *interest* is this node's filter of channels, and the *audience* has those of its peers.
//! - The *registration* tells the peers that this node publishes, so that they can judge what its silence hides.
//! - A *debt* is a write that may still become visible without its messages. Subscribers then close once more.
//!
//! The guarantee is that a subscriber hears every acknowledged message, or its connection closes. So the answer to any
//! possible loss is to close subscribers (`docs/internals/pubsub.md`). This file does no I/O. A message travels so:
//!
//! 1. `publish` numbers it in the backlog, and chooses the peers to which the caller pushes it.
//! 2. `pushed` gives it to a peer's inbox. A push may be lost.
//! 3. So the *driver* (`server/pubsub.rs`) of a node with subscribers polls its peers. `polling` builds the request,
//!    which names the `Wanted` messages. `answer` returns a `Page` of the backlog, and `reported` or `polled` takes it.
//! 4. A node that stops offers its last messages to its peers (`hand_over`, `offered`).

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{one_address, sentinel};
use crate::engine::replication::routing_table::{NodeIndex, NodeInfo, RoutingTable};
use crate::node::Node;
pub use crate::protocol::pubsub::Topic;
use crate::protocol::pubsub::{
    Address, Announcement, Audience, Backlog, Channel, Debt, Gap, Inbox, Incarnation, Interest,
    Message, Outgoing, Page, Peer, Poll, Position, Push, Registration, Report, Subscribers, Target,
    Wanted,
};
use crate::resp::Argv;
use crate::types::injected::{Bug, is_injected};
use crate::types::{Actor, NodeId};

/// The shard channel of a marker. No pattern matches a shard channel.
const MARKER: &[u8] = b"__dynamo__:register";

/// A load balancer does not move the clients of a node that was silent for less than this.
const SILENT_US: u64 = 1_000_000;

/// Up to this quorum of a registration, every message goes to all nodes. That spares the subscribers of a small cluster
/// a close when a node fails, for the price of a few pushes.
const BROADCAST_QUORUM_MAX: u8 = 2;

#[derive(Debug)]
struct State {
    backlog: Backlog,
    inbox: Inbox,
    registration: Registration,
    interest: Interest,
    audience: Audience,
}

/// The state behind [`Bus`]. Take `debt` before `state`, if both are needed.
#[derive(Debug)]
pub struct MessageBus {
    state: Mutex<State>,
    debt: Mutex<Option<Debt>>,
    /// Wakes the driver at the first subscription.
    pub subscribed: Notify,
    /// Wakes it to poll the peers for which a held message waits.
    pub polls_due: Notify,
    /// Wakes the task that announces this node's filter.
    pub filter_due: Notify,
    /// Wakes the waiting subscribers after each announcement.
    pub announced: Notify,
    /// Asks the driver to hand over the last messages, and reports that it has done so.
    pub sealed: Notify,
    pub handed_over: Notify,
    /// The connections that were closed because they may have missed a message.
    pub closed_subscribers: AtomicU64,
}

impl MessageBus {
    pub fn new(node: NodeId) -> Self {
        // `start` replaces this placeholder.
        let unstarted = Incarnation {
            node,
            actor: Actor(0),
            former: None,
        };
        Self {
            state: Mutex::new(State {
                backlog: Backlog::new(unstarted),
                inbox: Inbox::new(node),
                registration: Registration::default(),
                interest: Interest::new(unstarted),
                audience: Audience::default(),
            }),
            debt: Mutex::new(None),
            subscribed: Notify::new(),
            polls_due: Notify::new(),
            filter_due: Notify::new(),
            announced: Notify::new(),
            sealed: Notify::new(),
            handed_over: Notify::new(),
            closed_subscribers: AtomicU64::new(0),
        }
    }

    /// Names this incarnation, before the node knows any peer.
    pub fn start(&self, me: Incarnation) {
        let mut state = self.state.lock();
        (state.backlog, state.interest) = (Backlog::new(me), Interest::new(me));
    }

    /// Forgets a peer's filter if that peer has restarted.
    pub fn note_incarnation(&self, peer: NodeId, actor: Actor) {
        self.state.lock().audience.note_incarnation(peer, actor);
    }
}

/// A message that this node has accepted.
pub struct Published {
    /// The subscribers on this node.
    pub receivers: usize,
    /// What the caller should send to the peers, if anything.
    pub push: Option<Outgoing>,
}

/// The operations on a node's [`MessageBus`].
#[derive(Clone, Copy)]
pub struct Bus<'a>(pub &'a Node);

/// Whether each node writes a channel's messages itself, so that no other node's failure can cause a gap.
fn is_node_local(channel: &[u8]) -> bool {
    channel == b"__redis__:invalidate"
        || sentinel::CHANNELS.iter().any(|it| it.as_bytes() == channel)
}

/// [`Bus::may_skip`] for a known quorum. A node that joins or leaves gets no new filters, so it skips nothing.
fn may_skip(routing: &RoutingTable, registration_quorum: u8) -> bool {
    routing.nodes.first().is_some_and(|me| me.member)
        && !(1..=BROADCAST_QUORUM_MAX).contains(&registration_quorum)
}

impl Subscribers for Bus<'_> {
    fn deliver(&mut self, message: &Message) -> usize {
        self.0
            .pubsub
            .deliver(&message.channel, &message.payload, message.is_sharded)
    }

    fn close(&mut self, node: NodeId, gap: Gap) {
        // The channels of the missing messages are unknown, so only subscribers with none but node-local ones stay.
        let clients = self.0.pubsub.close_subscribers(is_node_local);
        if clients > 0 {
            let closed = &self.0.messages.closed_subscribers;
            closed.fetch_add(clients, Relaxed);
            let routing = self.0.routing();
            let known = routing.nodes.iter().find(|it| it.id == node);
            let node = known.map_or_else(|| node.to_string(), |it| it.name.clone());
            tracing::warn!(
                clients,
                node,
                "closed subscribers that may have missed messages: {gap}"
            );
        }
    }
}

impl Bus<'_> {
    /// Calls `act` with the state, the time in microseconds, and the subscribers to deliver to. The clock is read under
    /// the lock, so that the state machines never see it go back.
    fn with<T>(mut self, act: impl FnOnce(&mut State, u64, &mut Self) -> T) -> T {
        let node = self.0;
        let mut state = node.messages.state.lock();
        let result = act(&mut state, node.mono_us(), &mut self);
        if !state.inbox.urgent().is_empty() {
            node.messages.polls_due.notify_one();
        }
        result
    }

    /// Accepts the message of a PUBLISH or SPUBLISH command. `None`: the node has already told its peers that it stops.
    pub fn publish(self, command: Argv<'_>, is_sharded: bool) -> Option<Published> {
        let [channel, payload] = [1, 2].map(|at| command.get(at).unwrap_or_default());
        self.publish_to(channel, payload, is_sharded, false)
    }

    /// Publishes an empty message to all nodes, which tells them of this node's earlier ones.
    pub fn publish_marker(self) -> Option<Outgoing> {
        self.publish_to(MARKER, b"", true, true)?.push
    }

    fn publish_to(
        self,
        channel: &[u8],
        payload: &[u8],
        is_sharded: bool,
        is_marker: bool,
    ) -> Option<Published> {
        let routing = self.0.routing();
        // The first node of a routing table is this one.
        let peers = routing.nodes.iter().skip(1);
        if routing.alone && peers.clone().all(|it| it.gone) {
            let receivers = self.0.pubsub.deliver(channel, payload, is_sharded);
            return Some(Published {
                receivers,
                push: None,
            });
        }
        let message = Message {
            is_sharded,
            channel: channel.into(),
            payload: payload.into(),
        };
        let targets = peers.filter(|it| it.linked && !it.gone).map(|it| Target {
            node: it.id,
            is_reachable: it.reachable,
        });
        let registration_quorum = self.registration_quorum(&routing);
        let may_skip = !is_marker && may_skip(&routing, registration_quorum);
        let needs_quorum = may_skip && registration_quorum > 0;
        let channel = Channel::new(channel, is_sharded);
        let (delivered, mut outgoing) = self.with(|state, now_us, to| {
            let (number, audience) = (state.backlog.end(), &mut state.audience);
            // A message that leaves this node needs its registration, for which half of the members must have it.
            let must_register = needs_quorum
                && targets
                    .clone()
                    .any(|it| audience.is_interested(it.node, channel));
            let (mut recipients, is_for_all) =
                audience.choose(channel, number, &targets, may_skip && !must_register);
            // Every inbox delivers the messages that this node has seen before the new one. That keeps the order of a
            // client that publishes through several nodes.
            let mut since = number;
            for recipient in &mut recipients {
                // A marker that follows an undelivered message is awaited everywhere.
                recipient.is_interested |= is_marker && registration_quorum == 0;
                since = since.min(recipient.skipped_from);
                recipient.after = state.inbox.take_shared(recipient.node);
            }
            let after = state.inbox.take_dependencies(since, number);
            let push = state.backlog.append(message, after, now_us)?;
            state.registration.renew(None, now_us);
            let delivered = state.inbox.pushed(&push, now_us, to);
            let outgoing = Outgoing {
                push,
                recipients,
                is_for_all,
                is_held: false,
            };
            Some((delivered, outgoing))
        })?;
        // If the inbox holds the message back for earlier ones, count the subscribers that will get it.
        let receivers = delivered.unwrap_or_else(|| self.receivers(&outgoing.push));
        outgoing.is_held = delivered.is_none() && receivers > 0;
        let is_done = !outgoing.is_for_all && outgoing.recipients.is_empty() && !outgoing.is_held;
        Some(Published {
            receivers,
            push: (!is_done).then_some(outgoing),
        })
    }

    /// Whether messages go only to the peers whose filters pass them.
    pub fn may_skip(self, routing: &RoutingTable) -> bool {
        may_skip(routing, self.registration_quorum(routing))
    }

    /// Whether a peer may have subscribers for any of these ordinary channels or shard channels.
    pub fn is_interested<'c>(
        self,
        peer: NodeIndex,
        mut channels: impl Iterator<Item = &'c [u8]>,
    ) -> bool {
        let Some(peer) = self.0.routing().node(peer).map(|it| it.id) else {
            return false;
        };
        self.with(|State { audience, .. }, _, _| {
            channels.any(|it| audience.is_interested(peer, Channel::new(it, false)))
        })
    }

    /// Adopts a peer's filter. Returns the messages that were published before.
    pub fn adopt_filter(self, announcement: Announcement) -> Position {
        self.with(|state, _, _| {
            state.audience.adopt(announcement, state.backlog.end());
            state.backlog.position()
        })
    }

    /// Closes the subscribers of all nodes, because this node has dropped a message without publishing it.
    pub fn report_loss(self) {
        self.with(|state, now_us, to| {
            let State {
                backlog,
                inbox,
                audience,
                ..
            } = state;
            // A skipped number is a gap that no peer can fill.
            backlog.skip(now_us);
            audience.note_loss(backlog.end());
            // The peers find the gap by polling. This node notifies its own inbox directly.
            inbox.lost(&backlog.read(None, now_us), to);
        });
    }

    /// Closes the subscribers of all nodes, because a write with messages has an unknown outcome. `keys` are those that
    /// it declares.
    pub fn report_doubt<'k>(self, keys: impl IntoIterator<Item = &'k [u8]>) {
        if is_injected(Bug::MessageInDoubtIsDropped) {
            return;
        }
        // A write of ordinary keys can become visible after the subscribers have reconnected, so it leaves a debt.
        let is_strong = self.report_unpublished(keys);
        if !is_strong {
            *self.0.messages.debt.lock() = Some(Debt::new(self.0.mono_ms()));
        }
    }

    /// Closes the subscribers that may miss a write of `keys`, whose messages this node has dropped. Returns true if
    /// the keys are strong.
    pub fn report_unpublished<'k>(self, keys: impl IntoIterator<Item = &'k [u8]>) -> bool {
        // A strong write precedes every later read of its keys, so a subscriber that catches up finds it.
        let policies = self.0.keyspace.policies.load();
        let mut keys = keys.into_iter().peekable();
        let is_strong = keys.peek().is_some() && keys.all(|key| policies.is_strong(key));
        // After this node's own outage, it is therefore enough to close the older subscriptions. The peers learn the
        // time of the write from the registration, so that must be in use.
        if is_strong
            && let Some(began_ms) = self.0.steering.isolation.outage_began_ms(self.0.mono_ms())
            && self.registration_quorum(&self.0.routing()) > 0
        {
            self.report_earlier_doubt(began_ms);
        } else {
            self.report_loss();
        }
        is_strong
    }

    /// Reports a strong write that this node's own stall or cut has left in doubt, with the last time at which it could
    /// begin. Only older subscriptions close. A client that has subscribed and caught up since has missed nothing.
    fn report_earlier_doubt(self, outage_began_ms: u64) {
        // A seat begins a write only within three quarters of its timeout (`replication/link/request_age.rs`).
        let begin_within_us = self.0.routing().request_timeout_ms * 1_000 * 3 / 4;
        self.with(|state, now_us, to| {
            let registration = &mut state.registration;
            // The write was sent when the last transaction or the outage began, whichever was later.
            let sent_us = registration.transaction_us.max(outage_began_ms * 1_000);
            let doubt_us = now_us.min(sent_us + begin_within_us);
            registration.doubt_us = registration.doubt_us.max(Some(doubt_us));
            let age_us = now_us - doubt_us;
            state.inbox.doubted(self.0.id, age_us, now_us, to);
        });
    }

    /// How many peers must know of a message before this node acknowledges it. With this node, they are at least half
    /// of the members that hold data. It is 0 if a smaller group may serve clients.
    pub fn registration_quorum(self, routing: &RoutingTable) -> u8 {
        // A smaller group serves clients if a node that is cut off keeps them, with W = 1, or with local writes.
        let is_on = self.0.steering.isolation.closes() && routing.w > 1 && routing.zone.is_none();
        if !is_on {
            return 0;
        }
        let members = routing.nodes.iter().filter(|it| it.member && !it.gone);
        // With few partitions, some members own none.
        let copies = routing.routes.len() * usize::from(routing.n);
        let owners = members.count().min(copies);
        // This is half of the owners, rounded up, minus this node: 1 of 3 or 4 owners, and 2 of 5.
        u8::try_from(owners.saturating_sub(1) / 2).unwrap_or(u8::MAX)
    }

    /// Keeps this node registered until the client leaves.
    pub fn add_publisher(self, client: u64) {
        if self.0.steering.isolation.closes() {
            self.with(|state, now_us, _| state.registration.renew(Some(client), now_us));
        }
    }

    /// Renews the registration before a transaction that may publish. Returns false if the node must register first.
    pub fn begin_transaction(self, client: u64) -> bool {
        self.registration_quorum(&self.0.routing()) == 0
            || self.with(|State { registration, .. }, now_us, _| {
                registration.transaction_us = now_us;
                registration.renew(Some(client), now_us)
            })
    }

    /// Whether enough peers know that this node publishes.
    pub fn is_registered(self) -> bool {
        self.registration_quorum(&self.0.routing()) == 0
            || self.with(|state, now_us, _| state.registration.is_registered(now_us))
    }

    /// Records that a quorum of peers has answered a push, and so knows that this node publishes.
    pub fn confirm_registration(self) {
        self.with(|state, _, _| state.registration.confirm());
    }

    pub fn is_publisher(self, client: u64) -> bool {
        self.with(|state, _, _| state.registration.has_client(client))
    }

    /// Forgets the publishers that have left. Call it periodically.
    pub fn prune_publishers(self) {
        let is_connected = |client| self.0.clients.get(client).is_some();
        self.with(|state, _, _| state.registration.retain_clients(is_connected));
    }

    /// Closes the subscribers again once a write in doubt may have become visible. Call it periodically.
    pub fn settle_debt(self) {
        let (node, mut debt) = (self.0, self.0.messages.debt.lock());
        // A change of routes can reveal the write, so the debt is due again after each.
        let rerouted_ms = node.transactions.rerouted_ms.load(Relaxed);
        let is_due = |debt: &mut Debt| debt.is_due(rerouted_ms, node.mono_ms());
        if debt.as_mut().is_some_and(is_due) {
            self.report_loss();
            let routing = node.routing();
            // The debt stays while an unreachable node may hold the write.
            if routing.nodes.iter().all(|it| it.reachable || it.gone) {
                *debt = None;
            }
        }
    }

    /// Handles a peer's new message. Returns its subscribers here, even if they get it a moment later. In that case,
    /// a push with an address gets the negated number.
    pub fn pushed(self, mut push: Push, address: Option<Address>) -> i64 {
        let sign = if address.is_some() { -1 } else { 1 };
        let delivered = self.with(|state, now_us, to| {
            let State {
                inbox, interest, ..
            } = state;
            if interest.note_push(&push) {
                self.0.messages.filter_due.notify_one();
            }
            let Some(address) = address else {
                return inbox.pushed(&push, now_us, to);
            };
            let skipped = interest.believed(push.from, address.skipped_from..push.entry.number);
            inbox.addressed(&mut push, address, skipped, now_us, to)
        });
        delivered.map_or_else(|| sign * self.receivers(&push) as i64, |it| it as i64)
    }

    pub fn interest<T>(self, act: impl FnOnce(&mut Interest) -> T) -> T {
        self.with(|state, _, _| act(&mut state.interest))
    }

    /// Whether a client must wait before it subscribes, until the publishers have a filter that covers these topics.
    pub fn must_announce<'t>(self, topics: impl Iterator<Item = Topic<'t>>) -> bool {
        let must = self.interest(|it| topics.filter(|topic| !it.want(*topic)).count() > 0);
        if must {
            self.0.messages.filter_due.notify_one();
        }
        must
    }

    fn receivers(self, push: &Push) -> usize {
        let message = &push.entry.message;
        self.0
            .pubsub
            .receivers(&message.channel, message.is_sharded)
    }

    /// Whether the inbox holds back a message of this node on a channel for which `is_heard` is true. PUBLISH has
    /// counted its receivers already, so they must not change their subscriptions yet.
    pub fn owes_message(self, is_heard: impl Fn(&[u8]) -> bool) -> bool {
        self.with(|state, _, _| state.inbox.own_held().any(|it| is_heard(&it.channel)))
    }

    /// Call this after adding subscriptions, and before the client gets their confirmations.
    pub fn subscribed<'t>(self, topics: impl Iterator<Item = Topic<'t>>) {
        self.with(|state, now_us, _| {
            for topic in topics {
                if !state.interest.subscribed(topic) {
                    self.0.messages.filter_due.notify_one();
                }
            }
            // Polling starts with the first subscriber of a channel that is not node-local.
            if !state.inbox.is_listening() && self.0.pubsub.has_subscribers(is_node_local) {
                state.inbox.listen(&self.peers(), now_us);
                self.0.messages.subscribed.notify_one();
            }
        });
    }

    /// Checks the time limits. Returns the peers to poll, or `None` if there is no subscriber.
    pub fn tick(self) -> Option<Vec<NodeId>> {
        self.with(|state, now_us, to| {
            let State {
                inbox, interest, ..
            } = state;
            if !inbox.is_listening() || !self.0.pubsub.has_subscribers(is_node_local) {
                inbox.rest();
                return None;
            }
            let mut peers = self.peers();
            if self.may_skip(&self.0.routing()) {
                // Such a peer registers no message that its filters stop, so nobody can vouch for it.
                for peer in peers.iter_mut().filter(|it| interest.distrusts(it.id)) {
                    peer.registration_quorum = 0;
                }
            }
            inbox.tick(&peers, now_us, to);
            if self.0.config.load().client.closes_when_cut_off {
                // A balancer moves the publishers of a failed peer, and their unacknowledged messages are lost.
                inbox.close_for_moves(&peers, to);
            }
            let polled = peers.iter().filter(|it| it.is_polled);
            Some(polled.map(|it| it.id).collect())
        })
    }

    /// What the inbox needs to know about each other node.
    pub fn peers(self) -> Vec<Peer> {
        let routing = self.0.routing();
        // Skip this node, which is the first.
        let others = (0..).map(NodeIndex).zip(&routing.nodes).skip(1);
        let is_long_unheard = |index| {
            let (_, heard_us) = self.0.heartbeats.last_contact(index);
            heard_us + SILENT_US <= self.0.mono_us()
        };
        let registration_quorum = self.registration_quorum(&routing);
        // With a succession of seats, all clients use one node. Otherwise they spread over the peers too.
        let shares_clients = one_address::succession(&routing).is_none();
        let peer = |(index, known): (NodeIndex, &NodeInfo)| Peer {
            id: known.id,
            actor: self.0.heartbeats.announced(index),
            is_polled: known.linked && !known.gone,
            is_removed: known.gone,
            is_silent: !known.reachable && is_long_unheard(index),
            registration_quorum,
            shares_clients,
        };
        others.map(peer).collect()
    }

    /// Builds the next poll of a peer. It also asks what that peer has last heard from the other, silent ones.
    pub fn polling(self, peer: NodeId, wanted: Option<Wanted>) -> Poll {
        let mut poll = self.with(|state, _, _| Poll {
            wanted: state.inbox.polling(peer, wanted),
            silent: state.inbox.silent_peers(),
        });
        poll.silent.retain(|it| *it != peer);
        poll
    }

    /// The peers to poll at once.
    pub fn urgent(self) -> Vec<NodeId> {
        let state = self.0.messages.state.lock();
        state.inbox.urgent().iter().copied().collect()
    }

    pub fn incarnation(self) -> Incarnation {
        self.with(|state, _, _| state.backlog.incarnation())
    }

    /// Answers a peer's poll, with the number from which all messages were skipped for that peer.
    pub fn answer(self, peer: Incarnation, poll: &Poll) -> ((Page, Report), Option<u64>) {
        let may_skip = self.may_skip(&self.0.routing());
        self.with(|state, now_us, _| {
            state.audience.note_incarnation(peer.node, peer.actor);
            let skipped_from = state.audience.skipped_from(peer.node).filter(|_| may_skip);
            (self.report(state, poll, now_us), skipped_from)
        })
    }

    fn report(self, state: &State, poll: &Poll, now_us: u64) -> (Page, Report) {
        let quorum = self.registration_quorum(&self.0.routing());
        let last_messages = state.inbox.last_messages(&poll.silent, now_us);
        let is_stopping = self.0.shutdown.has_begun();
        let report = state
            .registration
            .report(quorum, is_stopping, last_messages, now_us);
        (state.backlog.read(poll.wanted, now_us), report)
    }

    /// Handles the reply to a poll. Returns the messages to request at once, if any.
    pub fn reported(
        self,
        page: &Page,
        report: &Report,
        skipped_from: Option<u64>,
    ) -> Option<Wanted> {
        self.with(|state, now_us, to| {
            let State {
                inbox, interest, ..
            } = state;
            if let Some(first) = skipped_from {
                inbox.skip(page.from, interest.believed(page.from, first..page.end), to);
            }
            let wanted = inbox.reported(page, report, now_us, to);
            if skipped_from.is_none() {
                inbox.follow(page);
            }
            wanted
        })
    }

    /// Handles a page that a peer has sent unasked. Returns the messages that this node still lacks.
    pub fn offered(self, page: &Page) -> Option<Wanted> {
        self.with(|State { inbox, .. }, now_us, to| {
            let wanted = inbox.read(page, now_us, to);
            inbox.follow(page);
            wanted
        })
    }

    /// Reads this node's backlog.
    pub fn page(self, wanted: Option<Wanted>) -> Page {
        self.with(|state, now_us, _| state.backlog.read(wanted, now_us))
    }

    pub fn has_published(self) -> bool {
        self.with(|state, _, _| state.backlog.end() > 0)
    }

    /// Frees old messages.
    pub fn trim(self) {
        self.with(|state, now_us, _| state.backlog.trim(now_us));
    }

    /// Ends publishing, and waits until the driver has offered the last messages to the peers.
    pub async fn hand_over(self) {
        // A node with a debt skips the handover on purpose. The peers then close their subscribers, as after a crash.
        if self.0.messages.debt.lock().is_some() {
            return;
        }
        self.with(|state, _, _| state.backlog.seal());
        self.0.messages.sealed.notify_one();
        self.0.messages.handed_over.notified().await;
    }
}
