//! Finds the node or nodes that hold the keys of a command.

use smallvec::SmallVec;

use super::Router;
use super::atomicity::{is_per_key, placement_of};
use crate::commands::blocking::is_blocking_pop;
use crate::commands::elsewhere::Routed;
use crate::commands::{
    Command, CommandError, Group, Placement, Trait, check_stream_capability, is_script,
};
use crate::membership::Capability;
use crate::node::replication::routing_table::{NodeIndex, NodeInfo};
use crate::replication::DataPlane;
use crate::replication::transaction::is_seated;
use crate::resp::Argv;
use crate::session::Session;
use crate::types::{PartitionId, Writes};

/// Where a request must run, given its keys.
#[derive(Debug, Default)]
pub(super) struct Places {
    /// The node for the first key. `None` means that the request has no keys and runs here.
    pub(super) to: Option<NodeIndex>,
    /// The connection must split the request or run it as a transaction, for example because its keys are on several
    /// nodes.
    pub(super) several: bool,
    pub(super) partitions: SmallVec<[PartitionId; 4]>,
    /// An earlier command of the pipeline is still pending, and could see this one's effects.
    pub(super) overtakes: bool,
    /// No node is reachable for some key, so the request waits here.
    pub(super) is_unreachable: bool,
}

impl DataPlane {
    /// Whether a blocking pop at another seat runs as a transaction.
    fn has_safe_pops(&self) -> bool {
        self.view.supports(Capability::RevocablePops) && self.node.config.load().client.safe_pops
    }

    /// Will a command run here, if its key is in this partition?
    pub(crate) fn runs_here(&self, command: &Command, partition: PartitionId) -> bool {
        let route = self.view.route(partition);
        if command.write {
            // The key may be local.
            route.seat == Some(NodeIndex::ME)
                || self.view.zone.is_some()
                    && self.view.route_for(Writes::Local, partition).seat == Some(NodeIndex::ME)
        } else {
            route.mine
        }
    }
}

impl Places {
    fn add(&mut self, partition: PartitionId, to: NodeIndex) {
        self.several |= self.to.is_some_and(|first| first != to);
        self.to.get_or_insert(to);
        if !self.partitions.contains(&partition) {
            self.partitions.push(partition);
        }
    }
}

impl Router<'_> {
    /// The node that serves a read of this partition.
    fn reader(&self, partition: PartitionId) -> Option<NodeIndex> {
        let route = self.plane.view.route(partition);
        // Use the same node as earlier commands of the pipeline, so that the connection sees its own writes.
        if let Some(to) = self.pending.order.followed(partition) {
            return Some(to);
        }
        if route.mine {
            return Some(NodeIndex::ME);
        }
        let live = |to: &&NodeIndex| self.plane.is_up(**to);
        let rank = |to: &&NodeIndex| {
            let link = self.plane.link_of(**to);
            let lacks_quorum =
                link.is_some_and(|it| it.lacks_quorum_until_us > self.plane.batch_us);
            (
                lacks_quorum,
                self.plane.view.node(**to).map(NodeInfo::read_rank),
            )
        };
        let nearest = route.owners.iter().filter(live).min_by_key(rank);
        nearest.copied().or(route.seat)
    }

    /// The node that runs a write. A forwarded write goes only to the seat.
    pub(super) fn writer(&self, partition: PartitionId) -> Option<NodeIndex> {
        if self.forwarded || self.writes == Writes::Local {
            self.plane.view.route_for(self.writes, partition).seat
        } else {
            self.plane.coordinator(partition)
        }
    }

    /// Whether a command on this key must wait before it runs at `to`. Any command waits for earlier ones that went to
    /// another node. A write also waits for reads of its key, and a read waits for retries.
    fn overtakes(
        &self,
        write: bool,
        (partition, key): (PartitionId, &[u8]),
        to: NodeIndex,
    ) -> bool {
        let order = &self.pending.order;
        let went = order.followed(partition);
        let token = || self.plane.node.keyspace.place(key).token;
        let changes_route = || order.is_in_zone(partition) != (self.writes == Writes::Local);
        went.is_some_and(|went| went != to || changes_route())
            || if write {
                order.may_be_reading(token)
            } else {
                order.postpones()
            }
    }

    /// The node that serves a read after WATCH, normally the seat. WATCH saw the seat's copy, so a read from another
    /// owner could make EXEC succeed on stale data.
    fn watched_reader(&self, partition: PartitionId) -> Option<NodeIndex> {
        let is_slow = |to: NodeIndex| self.compared && self.plane.lags(to);
        let answers =
            |to: &NodeIndex| *to == NodeIndex::ME || self.plane.is_up(*to) && !is_slow(*to);
        let seat = self.writer(partition).filter(answers);
        seat.or_else(|| self.reader(partition))
    }

    /// Where a command runs. One that must be a transaction has `several` set.
    pub(super) fn place_command(
        &mut self,
        session: &Session,
        command: &Command,
        argv: Argv<'_>,
    ) -> Result<Places, CommandError> {
        let plane = &*self.plane;
        // An older seat would answer that it does not know the command.
        if command.write && command.spec.group == Group::Stream {
            check_stream_capability(&plane.node)?;
        }
        if !plane.view.has_transactions() {
            return Ok(self.place_all(!session.watched.is_empty(), command, command.keys(argv)));
        }
        let placement = placement_of(&plane.node, (command, argv), self.was_refused);
        // A replica may hold a state that the seat never had. So a read that the seat has not confirmed runs there.
        let at_seat =
            self.compared || !session.watched.is_empty() || placement != Placement::Declared;
        let mut places = self.place_all(at_seat, command, command.keys(argv));
        let is_spread = places.partitions.len() > 1 && !is_per_key(command);
        // A local read of several partitions needs no transaction: the seats confirm every key, or the read runs again.
        // A node to which it was forwarded could not restart it.
        let is_local_read =
            !command.write && places.to == Some(NodeIndex::ME) && placement == Placement::Declared;
        // An unseated coordinator would have to read each undeclared key from other replicas first. So would a fallback,
        // and a node that has stalled and may have lost its seat.
        let is_unseated = |at: &PartitionId| {
            !is_seated(&plane.view, *at)
                && plane.view.unseated
                && plane.seat(*at) == Some(NodeIndex::ME)
                || plane.node.pulses.has_stood_still(plane.batch_us)
        };
        // A transaction tells this node what a script calls, so that MONITOR can show it.
        let is_monitored = plane.node.is_monitored() && !self.forwarded && is_script(command);
        // Client tracking must know the keys that a script reads. So the script is forwarded only if it declares them
        // all.
        let is_tracked = session.is_tracking && placement != Placement::Declared;
        // This node must know the elements of a pop before another node removes them.
        let is_safe_pop = is_blocking_pop(command) && !self.forwarded && plane.has_safe_pops();
        if is_spread && !is_local_read
            || (is_monitored || is_tracked || is_safe_pop)
                && places.to.is_some_and(|to| to != NodeIndex::ME)
            || placement == Placement::Buffered
            || placement == Placement::Partition && places.partitions.iter().any(is_unseated)
        {
            // A transaction waits for all commands before it.
            (places.several, places.overtakes) = (true, false);
            places.to.get_or_insert(NodeIndex::ME);
        }
        self.gate.covers_partition = placement == Placement::Partition;
        Ok(places)
    }

    /// Finds the node for each key. With `at_seat`, a read goes to the seat if the seat is responsive.
    pub(super) fn place_all<'k>(
        &self,
        at_seat: bool,
        command: &Command,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> Places {
        let mut places = Places::default();
        for key in keys {
            let partition = self.plane.node.keyspace.partition_of(key);
            let to = if command.write {
                self.writer(partition)
            } else if at_seat {
                self.watched_reader(partition)
            } else {
                self.reader(partition)
            };
            self.place_key(&mut places, command.write, (partition, key), to);
        }
        places
    }

    /// Will a command run here, if its key is in this partition?
    pub fn runs_here(&self, command: &Command, partition: PartitionId) -> bool {
        self.plane.runs_here(command, partition)
    }

    /// Routes WATCH, which fingerprints each key at its seat. Unless this node is seated, that takes a multi-node
    /// command.
    pub(super) fn route_watch(
        &self,
        session: &Session,
        command: &Command,
        argv: Argv<'_>,
    ) -> Routed {
        let here = |key| {
            let partition = self.plane.node.keyspace.partition_of(key);
            self.plane.view.route(partition).seat == Some(NodeIndex::ME)
                && (!self.plane.view.unseated || is_seated(&self.plane.view, partition))
                && !self
                    .plane
                    .view
                    .is_local(&self.plane.node.keyspace, key, session.writes())
        };
        if self.forwarded || command.keys(argv).all(here) {
            Routed::Here
        } else {
            Routed::Split
        }
    }

    /// Adds the seats of these keys of an EXEC to `all`. Its reads run at the seats too.
    pub(super) fn place_unit<'k>(
        &self,
        all: &mut Places,
        write: bool,
        keys: impl Iterator<Item = &'k [u8]>,
    ) {
        for key in keys {
            let partition = self.plane.node.keyspace.partition_of(key);
            self.place_key(all, write, (partition, key), self.writer(partition));
        }
    }

    /// Adds a key that goes to the node `to`. Without a reachable node, it waits here.
    #[inline]
    fn place_key(
        &self,
        places: &mut Places,
        write: bool,
        (partition, key): (PartitionId, &[u8]),
        to: Option<NodeIndex>,
    ) {
        places.is_unreachable |= to.is_none();
        let to = to.unwrap_or(NodeIndex::ME);
        places.overtakes |= self.overtakes(write, (partition, key), to);
        places.add(partition, to);
    }
}

/// Whether the command is `GETVERSIONS key LOCAL`.
pub(super) fn is_local_getversions(command: &Command, argv: Argv<'_>) -> bool {
    command.is(Trait::ReadsVersions)
        && argv
            .from(2)
            .iter()
            .any(|word| word.eq_ignore_ascii_case(b"local"))
}
