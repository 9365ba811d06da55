//! A connection's side of a blocked command that this node's transactions may serve (`node/clients/blocked_calls.rs`).

use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use smallvec::SmallVec;

use super::{is_null, leave_former_seat};
use crate::commands::blocking::{Awaited, last_id_positions};
use crate::commands::{Command, Job, JobCommand, report_calls};
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::transaction::lock_id;
use crate::node::clients::blocked_calls::{Access, BlockedCall, BlockedClient};
use crate::node::clients::message_order::has_total_order;
use crate::resp::Argv;
use crate::server::multi_node::{Subrequests, is_local, publish, transaction};
use crate::session::Quorum;
use crate::types::injected::{Bug, is_injected};

/// Which transactions can run a blocked command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sharing {
    /// None: it would change their partitions or their quorums.
    Never,
    /// Those that write its keys. Its own attempts are routed as usual.
    WithWriters,
    /// Its own attempts are transactions too, so it can be served at any moment.
    Always,
}

impl Sharing {
    pub(super) fn of(sub: &Subrequests<'_>, command: &Command, argv: Argv<'_>) -> Self {
        if is_injected(Bug::BlockedClientsMissRequests) {
            return Self::Never;
        }
        let (node, keyspace) = (&sub.worker.node, &sub.worker.node.keyspace);
        let (routing, policies) = (node.routing(), keyspace.policies.load());
        let terms_of = |key: &[u8]| {
            let policy = policies.of(key);
            (
                keyspace.partition_of(key),
                policy.strong,
                policy.w,
                policy.dw,
            )
        };
        let Some(first) = command.keys(argv).next().filter(|_| !routing.alone) else {
            return Self::Never;
        };
        let fits = |key: &[u8]| terms_of(key) == terms_of(first) && !is_local(sub, key);
        if !routing.knows_members
            || sub.session.quorum != Quorum::default()
            || !command.keys(argv).all(fits)
        {
            Self::Never
        } else if policies.is_strong(first) || command.write && node.has_only_safe_writes() {
            Self::Always
        } else {
            Self::WithWriters
        }
    }
}

/// The entry of a blocked command. The connection must [end](Self::end) it.
pub(super) struct Offer {
    /// `None` on a single node, which has no transactions.
    call: Option<Arc<BlockedCall>>,
    sharing: Sharing,
    /// The other nodes whose queues the client has joined.
    seats: RefCell<SmallVec<NodeIndex, 4>>,
}

impl Offer {
    pub(super) fn begin(
        sub: &Subrequests<'_>,
        awaited: &Awaited,
        sharing: Sharing,
        argv: Argv<'_>,
    ) -> Self {
        let node = &sub.worker.node;
        let call = (!node.routing().alone).then(|| {
            let client = BlockedClient {
                handle: Arc::clone(&sub.session.handle),
                database: sub.session.database,
                protocol: sub.session.protocol,
                keys: awaited.keys.clone(),
                kind: awaited.kind,
                group: awaited.group.clone(),
                has_left: publish::has_moved(sub),
            };
            let is_unresolved =
                client.only_reads() && last_id_positions(argv, &client.keys).next().is_some();
            node.observers
                .blocked
                .add(client, (!is_unresolved).then(|| argv.into()))
        });
        Self {
            call,
            sharing,
            seats: RefCell::default(),
        }
    }

    pub(super) fn note_seat(&self, seat: NodeIndex) {
        let mut seats = self.seats.borrow_mut();
        if seat != NodeIndex::ME && !seats.contains(&seat) {
            seats.push(seat);
        }
    }

    /// Whether the entries of other nodes that a new client has met are all stale. That is checked only with one
    /// partition, where clients are meant to use one node.
    pub(super) async fn has_met_stale_entries(&self, sub: &Subrequests<'_>) -> bool {
        let is_new = |it: &BlockedCall| it.access() == Access::Joining && !it.client.only_reads();
        self.sharing == Sharing::Always
            && self.call.as_deref().is_some_and(is_new)
            && has_total_order(&sub.worker.node)
            && !Box::pin(sub.worker.have_peers_consumers()).await
    }

    /// Records the seat's answer. A transaction must not serve this client before an earlier one of another node.
    pub(super) fn note_position(&self, sub: &Subrequests<'_>, is_behind_other_node: bool) {
        if let Some(call) = &self.call {
            let access = if self.sharing == Sharing::Never {
                Access::Private
            } else if is_behind_other_node && !call.client.only_reads() {
                Access::Deferred
            } else {
                Access::Offered
            };
            sub.worker.node.observers.blocked.set_access(call, access);
        }
    }

    /// Whether the first attempt is due although the seat has earlier clients in its queue. A running commit may have
    /// served them, and left an element. The attempt serves any others first.
    pub(super) fn needs_attempt(&self, sub: &Subrequests<'_>) -> bool {
        let call = self
            .call
            .as_ref()
            .filter(|_| self.sharing == Sharing::Always);
        call.is_some_and(|it| sub.worker.node.observers.blocked.needs_attempt(it))
    }

    /// Whether only an earlier client of another node keeps transactions from serving this pop.
    pub(super) fn is_behind_other_node(&self) -> bool {
        let is_deferred = |it: &BlockedCall| it.access() == Access::Deferred;
        self.sharing == Sharing::Always && self.call.as_deref().is_some_and(is_deferred)
    }

    /// Whether an earlier client of this node waits for one of the keys.
    pub(super) fn is_behind_own_node(&self, sub: &Subrequests<'_>) -> bool {
        let blocked = &sub.worker.node.observers.blocked;
        self.call.as_ref().is_some_and(|it| blocked.has_earlier(it))
    }

    /// Whether [`Self::end`] has the reply.
    pub(super) fn is_served(&self) -> bool {
        self.call.as_ref().is_some_and(|it| it.is_served())
    }

    /// Runs the command once, without blocking. The reply means nothing if the client [is served](Self::is_served).
    pub(super) async fn attempt(&self, sub: &mut Subrequests<'_>, argv: Argv<'_>) -> Vec<u8> {
        let Some(call) = &self.call else {
            return super::attempt(sub, argv).await;
        };
        let (node, client) = (&sub.worker.node, &call.client);
        if self.sharing != Sharing::Never && !client.handle.is_blocked() {
            let keys = client.keys.iter();
            let locks = keys.map(|key| lock_id(&node.keyspace, client.database, key));
            let guessed_writes = &node.observers.blocked.guessed_writes;
            let ended = pin!(guessed_writes.await_current(locks));
            sub.socket.watch(sub.session, ended).await;
        }
        if self.sharing != Sharing::Always {
            call.withdraw().await;
        }
        if call.is_served() {
            return Vec::new();
        }
        if self.sharing != Sharing::Always {
            let reply = super::attempt(sub, argv).await;
            if is_null(&reply) {
                call.resume();
            }
            return reply;
        }
        if let Some(reply) = super::refusal(sub, argv) {
            return reply;
        }
        let job = Job {
            blocked: Some(Arc::clone(call)),
            ..transaction::new_job(sub, vec![JobCommand::resolve(argv)])
        };
        transaction::run_command(sub, job).await
    }

    /// Returns the client's reply: that of a transaction which has served it, or else `own`.
    pub(super) async fn end(
        self,
        sub: &mut Subrequests<'_>,
        awaited: &Awaited,
        own: Vec<u8>,
    ) -> Vec<u8> {
        let (worker, Some(call)) = (Rc::clone(&sub.worker), self.call) else {
            return own;
        };
        let result = worker.node.observers.blocked.remove(&call).await;
        for seat in self.seats.into_inner() {
            leave_former_seat(sub, awaited, seat);
        }
        match result {
            Some(Ok(served)) => {
                report_calls(&worker.node, &worker.stats, sub.session, &served.calls);
                served.reply
            }
            Some(Err(error)) => transaction::refuse(sub, &error),
            None => own,
        }
    }
}
