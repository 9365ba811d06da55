//! Finds the node that must run a request, from the partitions of its keys.
//!
//! A write goes to its partition's seat. A read stays on this node if that is an owner, and otherwise goes to the
//! nearest one. The result is a [`Places`], which `path.rs` turns into a path. Nothing here changes the router's state.
//!
//! A script's [`ScriptPlacement`] says which keys it may use: only those that it names (`Declared`), any of their
//! partition (`Partition`), or any at all (`Buffered`). The last kind needs a transaction.
//!
//! `attempt.compared` marks the second run of a read that another owner has not confirmed. `pending.order` knows where
//! the earlier requests of the pipeline went (`pipeline/order.rs`). A route is `mine` if this node is an owner.

use smallvec::SmallVec;

use super::atomicity::is_per_key;
use super::{Chooser, Path};
use crate::commands::blocking::is_blocking_pop;
use crate::commands::{Command, Join, Plan, ScriptPlacement, WriteClass, is_script, placement};
use crate::engine::replication::routing_table::{NodeIndex, NodeInfo};
use crate::node::transaction::is_in_failover;
use crate::replication::DataPlane;
use crate::replication::codec::transaction::quorum_of;
use crate::replication::quorum::read::ReadQuorum;
use crate::replication::transaction::is_seated;
use crate::resp::Argv;
use crate::types::injected::{Bug, is_injected};
use crate::types::{PartitionId, Writes};

/// Which copies a request that runs in place relies on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Consistency {
    /// R or W of all owners.
    #[default]
    Quorum,
    /// R or W of the owners in this zone.
    Zone,
    /// A majority, for a read of one strong key.
    Majority,
    /// This node's alone.
    OwnCopy,
}

/// Where a request must run, given its keys.
#[derive(Debug, Default)]
pub(super) struct Places {
    /// The node for the first key. `None` means that the request has no keys and runs here.
    pub(super) to: Option<NodeIndex>,
    /// The connection must split the request or run it as a transaction, for example because its keys are on several
    /// nodes.
    pub(super) must_split: bool,
    /// The partitions of its keys.
    pub(super) partitions: SmallVec<PartitionId, 4>,
    /// An earlier command of the pipeline is still pending, and could see this one's effects.
    pub(super) overtakes: bool,
    /// No node is reachable for some key, so the request waits here.
    pub(super) is_unreachable: bool,
    /// The request may write.
    pub(super) write: bool,
    /// It is a write that decides.
    pub(super) decides: bool,
    pub(super) consistency: Consistency,
    /// The command is a script that may touch any key of its partition.
    pub(super) covers_partition: bool,
}

impl DataPlane {
    /// Will a command run here, if its key is in this partition?
    pub fn runs_here(&self, command: &Command, partition: PartitionId) -> bool {
        let route = self.routing.route(partition);
        if command.write {
            // The key is not known here. It may have `WRITES LOCAL`, so the seat of this zone counts too.
            route.seat == Some(NodeIndex::ME)
                || self.routing.zone.is_some()
                    && self.routing.route_for(Writes::Local, partition).seat == Some(NodeIndex::ME)
        } else {
            route.mine
        }
    }
}

impl Places {
    #[inline]
    pub(super) fn is_remote(&self) -> bool {
        self.to.is_some_and(|to| to != NodeIndex::ME)
    }

    #[inline]
    pub(super) fn is_in_zone(&self) -> bool {
        self.consistency == Consistency::Zone
    }

    /// Which route names the seat and the replicas.
    #[inline]
    pub(super) fn writes(&self) -> Writes {
        if self.is_in_zone() {
            Writes::Local
        } else {
            Writes::Global
        }
    }
}

impl Chooser<'_> {
    /// The node that serves a read of this partition.
    fn find_reader(&self, partition: PartitionId) -> Option<NodeIndex> {
        let route = self.plane.routing.route(partition);
        // Use the same node as earlier commands of the pipeline, so that the connection sees its own writes.
        if let Some(to) = self.pending.order.followed(partition) {
            return Some(to);
        }
        if route.mine {
            return Some(NodeIndex::ME);
        }
        let live = |to: &&NodeIndex| self.plane.is_up(**to);
        // The least rank wins: an owner that has not just missed a read quorum, then a healthy one, then a near one.
        let rank = |to: &&NodeIndex| {
            let link = self.plane.links.get(**to);
            let lacks_quorum =
                link.is_some_and(|it| it.lacks_quorum_until_us > self.plane.batch_us);
            let read_rank = self.plane.routing.node(**to).map(NodeInfo::read_rank);
            (lacks_quorum, read_rank)
        };
        let nearest = route.owners.iter().filter(live).min_by_key(rank);
        nearest.copied().or(route.seat)
    }

    /// The node that runs a write: normally the seat. After a refusal, the client's node tries the other owners in turn
    /// (`coordinator`), except for local keys.
    fn find_writer(&self, writes: Writes, partition: PartitionId) -> Option<NodeIndex> {
        if self.hop.is_from_peer() || writes == Writes::Local {
            self.plane.routing.route_for(writes, partition).seat
        } else {
            self.plane.coordinator(partition)
        }
    }

    /// The node that serves a read after WATCH, normally the seat. WATCH saw the seat's copy, so a read from another
    /// owner could make EXEC succeed on stale data.
    fn find_watched_reader(&self, partition: PartitionId) -> Option<NodeIndex> {
        let is_slow = |to: NodeIndex| self.attempt.compared && self.plane.lags(to);
        let answers =
            |to: &NodeIndex| *to == NodeIndex::ME || self.plane.is_up(*to) && !is_slow(*to);
        let seat = if self.session.watched.is_empty() {
            self.find_writer(Writes::Global, partition)
        } else {
            // WATCH asks the presumed seat even after a refusal, and a read elsewhere would abort the EXEC.
            self.plane.seat(partition)
        };
        seat.filter(answers).or_else(|| self.find_reader(partition))
    }

    /// Locates a command on ordinary keys. Sets `must_split` if it must be a transaction.
    #[inline]
    pub(super) fn place_command(&self, places: &mut Places, command: &Command, argv: Argv<'_>) {
        let (plane, session) = (self.plane, self.session);
        let is_watching = !session.watched.is_empty();
        let class = self.write_class();
        places.decides = class != WriteClass::Merges;
        if !plane.routing.has_transactions() {
            return self.place_all(places, is_watching, command.keys(argv));
        }
        let placement = if !is_script(command) {
            ScriptPlacement::Declared
        } else if self.is_safe_compound() {
            ScriptPlacement::Buffered
        } else {
            placement(&plane.node, command, argv)
        };
        // A replica may hold a state that the seat never had. So a read that the seat has not confirmed runs there.
        let at_seat =
            self.attempt.compared || is_watching || placement != ScriptPlacement::Declared;
        self.place_all(places, at_seat, command.keys(argv));
        // The rest collects the reasons for a transaction.
        let is_spread = places.partitions.len() > 1 && !is_per_key(command);
        // This node can read several partitions in place, and start again if some key is not confirmed. A node to which
        // the read was forwarded could not restart it.
        let can_read_here = || {
            !command.write
                && places.to == Some(NodeIndex::ME)
                && placement == ScriptPlacement::Declared
                && !self.needs_versions(places, command.keys(argv))
        };
        // Only the client's node checks the stamps of MGET and its like. A string's digest never returns to an earlier
        // value, but that of a missing collection does, and EXISTS would show it.
        let needs_stamps = || match command.spec.plan {
            Plan::PerKey(join) if !command.write && !self.hop.is_from_peer() => {
                places.is_remote()
                    || join == Join::Sum && self.needs_versions(places, command.keys(argv))
            }
            _ => false,
        };
        // An unseated coordinator would have to read each undeclared key from other replicas first. So would a
        // fallback, and a node that has stalled and may have lost its seat.
        let coordinates = |at| plane.seat(at) == Some(NodeIndex::ME);
        let is_unseated =
            |at| plane.routing.unseated && coordinates(at) && !is_seated(&plane.routing, at);
        let has_stalled = || plane.node.heartbeats.has_stalled(plane.batch_us);
        let may_lack_writes = |at: &PartitionId| is_unseated(*at) || has_stalled();
        // A transaction tells this node what a script calls, so that MONITOR can show it.
        let is_monitored = || is_script(command) && plane.node.monitors.is_monitored();
        // Client tracking must know the keys that a script reads. So the script is forwarded only if it declares them
        // all.
        let is_tracked = session.is_tracking && placement != ScriptPlacement::Declared;
        // Even with W = 1 or `READS AVAILABLE`, this node must know a blocking pop's elements before another node
        // removes them.
        let is_safe_pop = || is_blocking_pop(command);
        let must_stay =
            || is_tracked || !self.hop.is_from_peer() && (is_monitored() || is_safe_pop());
        let lacks_undeclared_keys = || {
            placement == ScriptPlacement::Partition && places.partitions.iter().any(may_lack_writes)
        };
        // Only a transaction waits until a new seat has adopted or aborted the pops of the former one.
        let may_repeat_pop =
            || is_safe_pop() && !self.hop.is_from_peer() && is_in_failover(&plane.node);
        let needs_transaction = is_spread && !can_read_here()
            || places.partitions.len() > 1 && needs_stamps()
            || class == WriteClass::DecidesInTransaction
            || places.is_remote() && must_stay()
            || placement == ScriptPlacement::Buffered
            || lacks_undeclared_keys()
            || may_repeat_pop();
        if needs_transaction {
            // A transaction waits for all commands before it.
            (places.must_split, places.overtakes) = (true, false);
            places.to.get_or_insert(NodeIndex::ME);
        }
        places.covers_partition = placement == ScriptPlacement::Partition;
    }

    /// Finds the node for each key. With `at_seat`, a read goes to the seat if the seat is responsive.
    pub(super) fn place_all<'k>(
        &self,
        places: &mut Places,
        at_seat: bool,
        keys: impl Iterator<Item = &'k [u8]>,
    ) {
        let write = places.write;
        self.place(places, write, keys, |partition| match (write, at_seat) {
            (true, _) => self.find_writer(Writes::Global, partition),
            (false, true) => self.find_watched_reader(partition),
            (false, false) => self.find_reader(partition),
        });
    }

    /// Adds keys whose reads run at the seats too: those of an EXEC, and local keys.
    pub(super) fn place_at_seats<'k>(
        &self,
        places: &mut Places,
        write: bool,
        keys: impl Iterator<Item = &'k [u8]>,
    ) {
        let writes = places.writes();
        self.place(places, write, keys, |at| self.find_writer(writes, at));
    }

    /// Adds each key with the node for its partition. Without a reachable node, it waits here.
    #[inline]
    fn place<'k>(
        &self,
        places: &mut Places,
        write: bool,
        keys: impl Iterator<Item = &'k [u8]>,
        node_for: impl Fn(PartitionId) -> Option<NodeIndex>,
    ) {
        let (keyspace, order) = (&self.plane.node.keyspace, &self.pending.order);
        for key in keys {
            let partition = keyspace.partition_of(key);
            let to = node_for(partition);
            places.is_unreachable |= to.is_none();
            let to = to.unwrap_or(NodeIndex::ME);
            // Any command waits for earlier ones that took another route. A write also waits for reads of its key, and
            // a read waits for retries.
            let differs = |went| went != to || order.is_in_zone(partition) != places.is_in_zone();
            places.overtakes |= order.followed(partition).is_some_and(differs)
                || write && order.may_be_reading(|| keyspace.place(key).token)
                || write && self.overtakes_read(key, partition, to)
                || !write && order.postpones();
            // The first key chooses the node. A key that needs another one splits the request.
            places.must_split |= *places.to.get_or_insert(to) != to;
            // Unlike `contains`, this compiles to vector instructions. An EXEC can name thousands of keys.
            let matches = places.partitions.iter().map(|it| *it == partition);
            if !matches.fold(false, std::ops::BitOr::bitor) {
                places.partitions.push(partition);
            }
        }
        // The keys may share a node only because a refusal has diverted some from their seat.
        if places.partitions.len() > 1 && places.is_remote() && !places.must_split {
            places.must_split = self.plane.reroutes_across_seats(&places.partitions);
        }
    }

    /// Whether a write at `to` could precede the second run of a read of another key with its hash tag. A seat's own
    /// reads of ordinary keys need no second run.
    #[inline]
    fn overtakes_read(&self, key: &[u8], partition: PartitionId, to: NodeIndex) -> bool {
        let (keyspace, order) = (&self.plane.node.keyspace, &self.pending.order);
        let may_rerun =
            order.awaits_votes || to != NodeIndex::ME && order.may_be_reading_in(partition);
        may_rerun && keyspace.is_tagged(key)
    }

    /// Whether a read of several partitions must be confirmed by versions, as an optimistic read is. Other seats
    /// confirm at different moments, and a digest can return to an earlier value in between.
    #[cold]
    fn needs_versions<'k>(
        &self,
        places: &Places,
        mut keys: impl Iterator<Item = &'k [u8]>,
    ) -> bool {
        if is_injected(Bug::SpreadReadComparesDigests) {
            return false;
        }
        let (plane, quorum) = (self.plane, quorum_of(self.session));
        let seats = || places.partitions.iter().map(|at| plane.seat(*at));
        // Versions are needed if another node is a seat, unless the read gives up isolation. It does so rather than
        // wait for a seat that is down or late, and with R = 1 or `READS AVAILABLE`.
        let answers = |seat| seat == NodeIndex::ME || plane.is_up(seat) && !plane.lags(seat);
        seats().any(|seat| seat != Some(NodeIndex::ME))
            && seats().all(|seat| seat.is_some_and(answers))
            && keys.all(|key| {
                let quorum = ReadQuorum::for_key(&plane.routing, quorum, &plane.policies, key);
                quorum.r > 1 && !quorum.is_available()
            })
    }

    /// WATCH fingerprints each key at its seat. Unless this node is seated, that takes subrequests.
    pub(super) fn choose_for_watch(&self, command: &Command, argv: Argv<'_>) -> Path {
        let (routing, keyspace) = (&self.plane.routing, &self.plane.node.keyspace);
        let here = |key| {
            let partition = keyspace.partition_of(key);
            routing.route(partition).seat == Some(NodeIndex::ME)
                && (!routing.unseated || is_seated(routing, partition))
                && !routing.is_local(keyspace, key, self.session.writes())
        };
        if self.hop.is_from_peer() || command.keys(argv).all(here) {
            Path::ThisNode
        } else {
            self.split()
        }
    }
}
