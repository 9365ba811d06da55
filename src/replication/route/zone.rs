//! Routes the requests on local keys, which run at a seat in the client's zone (`docs/internals/local-writes.md`).
//!
//! Invariant: no wait that such a request adds names a node of another zone. So it never runs as a
//! transaction, and ignores the locks of transactions.

use std::sync::Arc;

use smallvec::SmallVec;

use super::atomicity::is_per_key;
use super::locate::Places;
use super::{Router, Send, What};
use crate::commands::blocking::may_block;
use crate::commands::elsewhere::{Before, Routed};
use crate::commands::sort::names_others;
use crate::commands::{
    Command, CommandError, Dependence, Group, Placement, Semantics, Trait, is_script, placement,
    queued,
};
use crate::node::Locked;
use crate::node::replication::routing_table::NodeIndex;
use crate::replication::pipeline::Waits;
use crate::replication::quorum::read_before_write::ReadBeforeWrite;
use crate::replication::transaction::SEAT_MOVING;
use crate::resp::Argv;
use crate::session::Session;
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Database, PartitionId, Writes, hash_tag};

const MIXED: CommandError = CommandError::text(
    "CROSSSLOT a request cannot combine keys that have WRITES LOCAL with other keys; nothing was written",
);
const SPREAD: CommandError = CommandError::text(
    "CROSSSLOT with WRITES LOCAL, the keys of this request need one hash tag; nothing was written",
);
const UNCONFINED: CommandError = CommandError::text(
    "EXECABORT Transaction discarded because it has keys with WRITES LOCAL, and a command on the connection or on \
     the whole keyspace.",
);
const UNTRACKED: CommandError = CommandError::text(
    "ERR with WRITES LOCAL and CLIENT TRACKING, a script can use only KEYS[...]; nothing was written",
);

/// Local writes use at most one in this many bytes of a link's in-flight limit. The rest is for ordinary writes, which
/// are refused at the limit, and for published messages.
const LINK_SHARE: usize = 4;

impl Router<'_> {
    /// A quick test: whether the next request can have a local key.
    #[inline]
    pub(super) fn may_be_local(&self, session: &Session) -> bool {
        if self.forwarded {
            self.came_local
        } else {
            self.plane.view.may_be_local(session.writes())
        }
    }

    /// Whether all of these keys are local, or `None` if none is. The client's node decides that for a forwarded
    /// request, because two nodes can differ while a policy spreads.
    fn are_all_local(&self, session: &Session, keys: &[&[u8]]) -> Option<bool> {
        let policies = self.plane.node.keyspace.policies.load();
        let asked = self.forwarded.then_some(Writes::Local).or(session.writes());
        let count = keys
            .iter()
            .filter(|it| policies.is_local(it, asked))
            .count();
        (count > 0).then_some(count == keys.len())
    }

    fn is_spread(&self, keys: &[&[u8]]) -> bool {
        let keyspace = &self.plane.node.keyspace;
        keys.split_first().is_some_and(|(first, rest)| {
            rest.iter()
                .any(|key| keyspace.partition_of(key) != keyspace.partition_of(first))
        })
    }

    /// Routes a command, unless it has no local key.
    pub(super) fn route_local(
        &mut self,
        session: &Session,
        command: &'static Command,
        argv: Argv<'_>,
    ) -> Option<Routed> {
        let keys: SmallVec<[&[u8]; 4]> = command.keys(argv).collect();
        let is_mixed = !self.are_all_local(session, &keys)?;
        let is_spread = self.is_spread(&keys);
        // Any other command can run key by key.
        let must_be_atomic = || {
            is_script(command)
                || command.write && command.spec.group == Group::Stream
                || (command.spec.dependence)(argv) == Dependence::Conditional
        };
        Some(if is_mixed && (self.forwarded || !is_per_key(command)) {
            Routed::Refused(MIXED)
        } else if is_spread && must_be_atomic() {
            Routed::Refused(SPREAD)
        } else if is_mixed
            || is_spread
            || names_others(command, argv)
            || may_block(command, argv) && session.may_wait()
        {
            Routed::Split
        } else {
            let send = Send {
                write: command.write,
                what: What::Command(command, argv),
            };
            let is_open = self.may_use_undeclared(command, argv);
            self.route_to_zone_seat(session, &keys, &send, is_open)
        })
    }

    /// Routes an EXEC, unless it has no local key.
    pub(super) fn route_local_exec(&mut self, session: &Session) -> Option<Routed> {
        let mut keys: Vec<&[u8]> = session.watched.iter().map(|one| &*one.key).collect();
        let (mut write, mut is_unconfined, mut is_open) = (false, false, false);
        for (command, argv) in queued(session) {
            keys.extend(command.keys(argv).filter(|_| !command.own_copy));
            let is_wide = matches!(
                command.spec.semantics,
                Semantics::Coverage | Semantics::NodeWide
            );
            write |= command.write || command.publishes;
            is_open |= self.may_use_undeclared(command, argv);
            is_unconfined |= is_wide && !command.publishes
                || command.own_copy
                || command.is(Trait::UsesSession)
                || names_others(command, argv);
        }
        Some(if !self.are_all_local(session, &keys)? {
            Routed::Refused(MIXED)
        } else if self.is_spread(&keys) {
            Routed::Refused(SPREAD)
        } else if is_unconfined {
            Routed::Refused(UNCONFINED)
        } else {
            let what = What::Unit;
            self.route_to_zone_seat(session, &keys, &Send { write, what }, is_open)
        })
    }

    /// Whether this is a script that may use other keys of its hash tag.
    fn may_use_undeclared(&self, command: &Command, argv: Argv<'_>) -> bool {
        is_script(command)
            && command.keys(argv).any(|key| hash_tag(key) != key)
            && placement(&self.plane.node, command, argv) != Placement::Declared
    }

    /// Routes a request on keys of one partition. Reads run at the seat too, because with W = 1 no other owner is sure
    /// to have the client's last write. `is_open`: the request may use keys that it does not declare.
    fn route_to_zone_seat(
        &mut self,
        session: &Session,
        keys: &[&[u8]],
        send: &Send<'_>,
        is_open: bool,
    ) -> Routed {
        if is_open && session.is_tracking {
            return Routed::Refused(UNTRACKED);
        }
        self.writes = Writes::Local;
        let mut places = Places::default();
        if self.plane.view.zone.is_none() {
            // No policy has started the zone's seat machine, and this is the first session to need it.
            self.plane.node.seats.want_zone();
            let keyspace = &self.plane.node.keyspace;
            let partition = keys.first().map(|key| keyspace.partition_of(key));
            places.partitions.extend(partition);
            return self.postpone(session, &places, SEAT_MOVING.to_owned());
        }
        self.place_unit(&mut places, send.write, keys.iter().copied());
        if !send.write && is_planted(Wrong::LocalReadsUseAnyOwner) {
            places.to = Some(NodeIndex::ME);
        }
        // An unseated coordinator cannot read undeclared keys from the other owners beforehand.
        let is_unseated = |at: &PartitionId| !self.is_current(*at);
        if is_open
            && places.to == Some(NodeIndex::ME)
            && !places.overtakes
            && !places.is_unreachable
            && places.partitions.iter().any(is_unseated)
        {
            return self.postpone(session, &places, SEAT_MOVING.to_owned());
        }
        self.settle_route(session, &places, send)
    }

    /// Whether this node's copy has all that the zone has written to the partition.
    fn is_current(&self, partition: PartitionId) -> bool {
        let plane = &*self.plane;
        plane.view.is_seated_in_zone(partition)
            && !plane.node.pulses.has_stood_still(plane.batch_us)
            || is_planted(Wrong::ZoneSeatReadsNobody)
    }

    /// Decides under the partition lock whether a request on local keys may run. An unseated coordinator first reads
    /// the keys from the zone's other owners, even for a command that writes nothing.
    pub(super) fn may_run_in_zone(
        &mut self,
        keys: &mut Locked<'_>,
        named: &mut dyn Iterator<Item = (Database, &[u8])>,
        is_write: bool,
    ) -> Before {
        self.unread.clear();
        if is_write && (self.is_late(keys) || self.has_stale_view()) {
            return Before::Again;
        }
        let (Some(&partition), Some(zone)) = (self.partitions.first(), &self.plane.view.zone)
        else {
            return Before::Again;
        };
        let epoch = zone.seats.promised(partition);
        let mut consulted = std::mem::take(&mut self.consulted);
        let mut waits = is_write && self.pending.order.has_postponed(&self.partitions);
        let is_read = consulted.covers(partition, epoch) || self.compared && !is_write;
        if !is_read && !self.is_current(partition) && !is_planted(Wrong::LocalReadsUseAnyOwner) {
            let selected = keys.database;
            for (database, key) in named {
                keys.database = database;
                waits |= self.consult_zone(keys, key);
            }
            keys.database = selected;
            consulted.add(partition, epoch);
        }
        if waits {
            self.consulted = consulted;
            return Before::Again;
        }
        self.replicate_in_zone(keys, partition);
        Before::Run
    }

    /// Reads a key from all other reachable owners in the zone. Returns false if there is none.
    fn consult_zone(&mut self, keys: &Locked<'_>, key: &[u8]) -> bool {
        let view = Arc::clone(&self.plane.view);
        let place = self.plane.node.keyspace.place(key);
        let owners = view.route_for(Writes::Local, place.partition).keepers();
        let mut has_asked = false;
        for owner in owners.filter(|it| *it != NodeIndex::ME && view.is_reachable(*it)) {
            let mut asked = ReadBeforeWrite {
                place,
                database: keys.database,
                key: key.into(),
                digest: keys.digest_at(place, key, &self.plane.actors).unwrap_or(0),
                sent: SmallVec::new(),
                unlinked: SmallVec::new(),
                wanted: 1,
                heard: None,
                epoch: None,
                ahead: Vec::new(),
            };
            if self.plane.is_linked(owner) {
                asked.ask(self.plane, owner);
            } else {
                asked.unlinked.push(owner);
            }
            self.push(Waits::Before(asked));
            has_asked = true;
        }
        has_asked
    }

    /// Makes the request's writes follow the zone's route, and skip the remote owners that are too far behind.
    fn replicate_in_zone(&self, keys: &mut Locked<'_>, partition: PartitionId) {
        let Some(fanout) = &mut keys.stage.fanout else {
            return;
        };
        fanout.writes = Writes::Local;
        fanout.touched.clear();
        fanout.congested.clear();
        let limit = self.plane.in_flight_bytes_max / LINK_SHARE;
        for &owner in &self.plane.view.route_for(Writes::Local, partition).remote {
            let room = limit.saturating_sub(fanout.batch(owner).len());
            if room == 0 || self.plane.link_of(owner).is_some_and(|it| it.is_full(room)) {
                fanout.congested.push(owner);
            }
        }
    }

    /// Caps R at the zone's owners. An owner that is rebuilding does not count, because it may need another zone to
    /// finish.
    pub(super) fn zone_read_quorum(&self, partition: PartitionId, r: u8) -> u8 {
        let view = &self.plane.view;
        let owners = view.route_for(Writes::Local, partition).owners.iter();
        let others = owners.filter(|owner| **owner != NodeIndex::ME);
        let warm = others.filter(|owner| view.node(**owner).is_some_and(|it| !it.warms));
        r.min(1 + warm.count() as u8)
    }
}
