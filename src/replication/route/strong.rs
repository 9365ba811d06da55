//! Routes the commands on strong keys (`docs/internals/strong.md`).
//!
//! A read of one key runs in place, and then waits for votes. If it gets too few, it runs at the seat, and after that
//! as a transaction. Every other request is a transaction from the start.

use super::locate::Places;
use super::quorum::copies_of;
use super::{Router, Send, What};
use crate::commands::elsewhere::Routed;
use crate::commands::{Command, CommandError, is_script, queued};
use crate::node::Locked;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::transaction::LedgerView;
use crate::protocol::seat::Epoch;
use crate::protocol::transaction::message::NO_MAJORITY;
use crate::replication::DataPlane;
use crate::replication::pipeline::Waits;
use crate::replication::quorum::majority::Majority;
use crate::replication::quorum::votes::Votes;
use crate::resp::Argv;
use crate::session::Session;
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Database, PartitionId};

const UNKNOWN_MEMBERS: CommandError =
    CommandError::text("TRYAGAIN this node does not know all members yet; nothing was written");

impl DataPlane {
    /// Whether a node that is alone still has intents from its time in a cluster. Its commands must then pass the
    /// router, which makes them wait for locks.
    pub(crate) fn has_leftover_intents(&mut self) -> bool {
        let keyspace = &self.node.keyspace;
        self.is_free_of_intents = self.is_free_of_intents
            || !keyspace
                .partition_ids()
                .any(|at| LedgerView::of(keyspace, at, &keyspace.lock(at)).may_lock_keys());
        !self.is_free_of_intents
    }
}

impl Router<'_> {
    /// Whether some keys need majorities. A single node runs everything in place.
    #[inline]
    pub(super) fn has_strong(&self) -> bool {
        self.plane.has_strong && !self.plane.view.alone
    }

    fn is_strong(&self, key: &[u8]) -> bool {
        self.plane.node.keyspace.policies.load().is_strong(key)
    }

    #[inline]
    pub(super) fn names_strong(&self, command: &Command, argv: Argv<'_>) -> bool {
        self.has_strong()
            && command.keys(argv).any(|key| self.is_strong(key))
            && !(command.write && is_planted(Wrong::StrongWriteRunsInPlace))
    }

    /// Whether a key of a write has become strong since the write was routed.
    pub(super) fn must_reroute(&self, named: &[(Database, &[u8])]) -> bool {
        !self.anyway
            && named.iter().any(|(_, key)| self.is_strong(key))
            && !is_planted(Wrong::StrongWriteRunsInPlace)
    }

    /// Routes a command that names a strong key.
    pub(super) fn route_strong(
        &mut self,
        session: &Session,
        command: &'static Command,
        argv: Argv<'_>,
    ) -> Routed {
        let has_failed = self.gate.take_timeout() || self.was_refused;
        let mut keys = command.keys(argv);
        let only_key = keys.next().filter(|_| keys.next().is_none());
        let Some(key) = only_key.filter(|_| !command.write && !is_script(command) && !has_failed)
        else {
            return self.route_as_transaction(command.keys(argv), command.write);
        };
        let (view, partition) = (&self.plane.view, self.plane.node.keyspace.partition_of(key));
        if !self.forwarded && !view.reaches_majority(partition) {
            self.count_unreachable();
            return Routed::Refused(CommandError::text(NO_MAJORITY));
        }
        // This node's vote and the seat's are a majority of up to three owners.
        let route = view.route(partition);
        let at_seat = self.compared || !route.mine || route.keepers().count() > 3;
        let places = self.place_all(at_seat, command, std::iter::once(key));
        if places.is_unreachable || self.compared && places.to == Some(NodeIndex::ME) {
            return self.route_as_transaction(std::iter::once(key), false);
        }
        self.reads_strong = true;
        let send = Send {
            write: false,
            what: What::Command(command, argv),
        };
        self.settle_route(session, &places, &send)
    }

    /// Routes an EXEC if it names or watches a strong key.
    #[inline]
    pub(super) fn route_strong_exec(&mut self, session: &Session) -> Option<Routed> {
        let keys = || {
            let named = queued(session).flat_map(|(command, argv)| command.keys(argv));
            named.chain(session.watched.iter().map(|watched| &*watched.key))
        };
        let is_strong = self.has_strong() && keys().any(|key| self.is_strong(key));
        is_strong.then(|| self.route_as_transaction(keys(), true))
    }

    /// Only the client's node can run a transaction, so a forwarded request is handed back.
    fn route_as_transaction<'k>(
        &mut self,
        keys: impl Iterator<Item = &'k [u8]>,
        write: bool,
    ) -> Routed {
        let keyspace = &self.plane.node.keyspace;
        self.partitions = keys.map(|key| keyspace.partition_of(key)).collect();
        if self.forwarded {
            let places = Places {
                partitions: self.partitions.clone(),
                ..Places::default()
            };
            self.refuse(&places, write)
        } else if self.plane.view.has_transactions() {
            Routed::Split
        } else {
            Routed::Refused(UNKNOWN_MEMBERS)
        }
    }

    /// Makes the reply of a read in place wait for its votes.
    pub(super) fn confirm_strong_read(
        &mut self,
        keys: &mut Locked<'_>,
        read: &mut dyn Iterator<Item = &[u8]>,
    ) {
        if let Some(key) = read.next()
            && !is_planted(Wrong::StrongReadIsUnconfirmed)
        {
            let votes = Votes::for_key(self.plane, keys, key);
            self.push(Waits::Votes(votes));
        }
    }

    /// Makes a transaction's step wait until a majority has confirmed this seat's epoch.
    pub(in crate::replication) fn confirm_epoch(&mut self, partition: PartitionId, epoch: Epoch) {
        let votes = Votes::for_epoch(self.plane, partition, epoch);
        self.push(Waits::Votes(votes));
    }

    /// Like [`Self::wrote`], for a step of a strong transaction. `w` and `dw` count only if they exceed a majority.
    pub(in crate::replication) fn wrote_strong(&mut self, keys: &mut Locked<'_>, w: u8, dw: u8) {
        if let Some(fanout) = &keys.stage.fanout {
            let wants_disk = !is_planted(Wrong::StrongSkipsFsync);
            for (touched, copies) in fanout.touched.iter().rev().zip(copies_of(fanout)) {
                self.plane.wants_disk |= wants_disk;
                let write = Majority {
                    partition: touched.partition,
                    epoch: self.plane.view.seats.promised(touched.partition),
                    copies,
                    is_durable: !wants_disk || !self.plane.node.is_logged(),
                };
                self.push(Waits::Majority(write));
            }
        }
        let majority = self.plane.view.widest / 2 + 1;
        let [w, dw] = [w, dw].map(|asked| if asked > majority { asked } else { 0 });
        self.wrote(keys, Some(w), Some(dw));
    }
}
