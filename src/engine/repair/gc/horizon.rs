//! This node's GC horizon (`protocol::gc::horizon`), and the test of whether unreachable members can be writing.
//!
//! A tombstone must meet every concurrent write before it is dropped. Otherwise a write that it should have outranked
//! would win. The *horizon* is the time up to which that has happened. It stops during a *split*, while the unreachable
//! members are enough to accept writes of their own.
//!
//! For example, with W = 2 one unreachable member is no split, since it cannot acknowledge a write alone. Two are.
//!
//! The horizon is a `Time` with two parts: a hybrid time that bounds dots, and a wall time that bounds expiry times.
//! The *driver* (`repair/gc`) moves it once the members have confirmed that their writes have arrived.

use std::sync::atomic::Ordering::Relaxed;

use super::NodeFloors;
use crate::engine::keyspace::hlc::NodeTime;
use crate::engine::replication::routing_table::{NodeIndex, NodeInfo, RoutingTable};
use crate::protocol::gc::horizon::Time;
use crate::record::{Kind, Record};
use crate::types::injected::{Bug, inject};
use crate::types::{Hlc, NodeId, PartitionId, WallMs};
use crate::version::Floor;

impl NodeFloors {
    /// Records the `absent` members, if they can be accepting writes.
    pub fn observe_split(&self, now_ms: u64, now: Time, absent: Option<Vec<NodeId>>) {
        let is_split = absent.is_some();
        let was_split = self.was_split.swap(is_split, Relaxed);
        if is_split && !was_split {
            self.split_at.store(now.hlc.0, Relaxed);
        }
        let mut horizon = self.horizon.lock();
        horizon.observe(now_ms, now, absent);
        if horizon.is_split() {
            let now = now.hlc.max(Hlc::from_wall(now.wall));
            self.split_until.fetch_max(now.0, Relaxed);
        }
    }

    /// Whether unreachable members could be accepting writes at the last observation.
    pub fn is_split(&self) -> bool {
        self.was_split.load(Relaxed)
    }

    /// Since this time, there has been no split. So a seat has seen every acknowledged write of its keys.
    pub fn split_until(&self) -> Hlc {
        Hlc(self.split_until.load(Relaxed))
    }

    /// Whether an owner that is absent, or has just returned, may hold writes that it began as it failed.
    pub fn awaits_stranded(&self) -> bool {
        self.awaits_stranded.load(Relaxed)
    }

    /// Whether a tombstone must stay to outrank such a write, which may have copied the deleted value.
    pub fn is_kept_for_stranded(&self, id: PartitionId, record: &Record) -> bool {
        self.awaits_stranded()
            && record.is_inherited_tombstone()
            && self.horizon.lock().stranded.contains(id)
    }

    /// When this node last noticed the start of a network partition.
    pub fn split_at(&self) -> Hlc {
        Hlc(self.split_at.load(Relaxed))
    }

    /// How long the horizon has been unable to move.
    pub fn held_ms(&self) -> u64 {
        self.horizon.lock().held_ms()
    }

    /// The horizon for a record whose oldest version was `written` at this time.
    pub fn horizon_for(&self, written: Hlc) -> Time {
        if self.is_alone() {
            Time::END
        } else {
            self.horizon.lock().time_for(written)
        }
    }

    /// The latest horizon of any record. It selects the records to examine.
    pub fn latest_horizon(&self) -> Time {
        self.horizon_for(Time::END.hlc)
    }

    /// How long ago a TTL must have ended for all its extensions to be here. Asks the driver to move the horizon.
    pub fn horizon_lag_ms(&self, now: WallMs) -> u64 {
        self.awaits_horizon.store(true, Relaxed);
        now.0.saturating_sub(self.horizon_for(Hlc(0)).wall.0)
    }

    /// Whether a dead record has met all concurrent writes. If not, asks the driver to move the horizon.
    pub fn is_stable(&self, id: PartitionId, record: &Record) -> bool {
        if self.is_kept_for_stranded(id, record) {
            return false;
        }
        let oldest = record.dots().map(|dot| dot.hlc).min().unwrap_or_default();
        let Time { hlc, wall } = if self.is_alone() {
            Time::END
        } else {
            let horizon = self.horizon.lock();
            if !horizon.applies_to(id, oldest) {
                return false;
            }
            horizon.time_for(oldest)
        };
        // A record without an expiry time passes the second test, since `None` is less than any `Some`.
        let is_stable =
            record.dots().all(|dot| dot.hlc <= hlc) && record.last_deadline() <= Some(wall);
        if !is_stable {
            self.awaits_horizon.store(true, Relaxed);
        }
        is_stable
    }

    /// Whether a record is only the TTL of a deleted collection, and GC may drop it. A merge drops such a record before
    /// it adds the received one.
    pub fn is_stale_ttl(
        &self,
        id: PartitionId,
        record: &Record,
        floor: &Floor,
        now: WallMs,
    ) -> bool {
        // `false` is the cautious choice: it does not assume that all nodes have seen the record's notes on counters.
        matches!(record.cells(), [only] if only.kind == Kind::Deadline)
            && record.is_forgettable(floor, false, now)
            && self.is_stable(id, record)
    }
}

impl RoutingTable {
    /// Whether an owner of the partition is unreachable, and may return.
    pub fn has_absent_owner(&self, id: PartitionId) -> bool {
        let owners = self.routes.get(usize::from(id.0)).map(|it| &it.owners);
        let peers = owners
            .into_iter()
            .flatten()
            .filter(|it| **it != NodeIndex::ME);
        peers.filter_map(|it| self.node(*it)).any(is_absent)
    }

    /// The unreachable members that may return.
    pub fn absent_members(&self) -> impl Iterator<Item = &NodeInfo> + Clone {
        // Skip the first entry, which is this node.
        self.nodes.iter().skip(1).filter(|it| is_absent(it))
    }
}

/// A `linked` peer receives writes, and one that is `gone` was removed.
fn is_absent(peer: &NodeInfo) -> bool {
    peer.linked && !peer.gone && !peer.reachable
}

/// What the horizon must know of this node: the time, and whether unreachable members can be writing.
#[derive(Clone, Copy)]
pub struct HorizonInputs<'n> {
    time: NodeTime<'n>,
}

impl<'n> HorizonInputs<'n> {
    pub fn of(time: NodeTime<'n>) -> Self {
        Self { time }
    }

    /// Whether the unreachable members are enough to acknowledge a write. Any W nodes are, through fallbacks.
    pub fn is_split(self, routing: &RoutingTable) -> bool {
        // Assume a split while the members are unknown. Routing table 0 describes a single node even if the node
        // belongs to a cluster.
        if routing.number == 0 || !routing.has_layout() {
            return true;
        }
        // A majority may have lowered W, or changed the members, without this node.
        if !routing.alone && !routing.are_most_members(|it| routing.is_reachable(*it)) {
            return true;
        }
        let policies = self.time.keyspace.policies.load();
        // Find the least W that any write may use. A policy with `WRITES LOCAL` counts as 1.
        let least_w = if policies.has_local() {
            1
        } else {
            let chosen = self.time.keyspace.floors.least_chosen_w.load(Relaxed);
            policies
                .iter()
                .filter_map(|(_, policy)| policy.w)
                .chain(policies.has_strong().then_some(routing.widest / 2 + 1))
                .fold(routing.w.min(chosen), u8::min)
        };
        // The clients of an absent member may have chosen a still lower W, which it has gossiped.
        let announced = self.time.keyspace.floors.announced_ws.lock();
        let absent = routing.absent_members();
        let theirs = absent.clone().filter_map(|it| announced.get(&it.id));
        let least_w = theirs.copied().fold(least_w, u8::min);
        // Whatever W is, a split needs at least one absent member.
        absent.count() >= usize::from(least_w.max(1))
    }

    /// The present time, later than every write that this node has seen.
    pub fn now(self) -> Time {
        // The horizon lets expired data go, so it takes only the wall time that has certainly passed.
        let wall = self.time.certain();
        Time {
            hlc: self.time.keyspace.tick(wall),
            wall,
        }
    }

    /// Tells the horizon about the current routing table.
    pub fn observe(self, routing: &RoutingTable, mono_ms: u64) {
        let is_split = self.is_split(routing);
        let now = Time {
            hlc: self.time.keyspace.clock.last(),
            wall: self.time.clock.wall(),
        };
        let floors = &self.time.keyspace.floors;
        let absent = is_split.then(|| routing.absent_members().map(|it| it.id).collect());
        floors.observe_split(mono_ms, now, absent);
        let has_peer = routing
            .nodes
            .iter()
            .skip(1)
            .any(|it| it.linked && it.reachable);
        let mut horizon = floors.horizon.lock();
        horizon.observe_contact(has_peer);
        let ids = (0..self.time.keyspace.partition_count()).map(PartitionId);
        let is_owned = |id| routing.alone || routing.has_layout() && routing.route(id).mine;
        horizon
            .gained
            .observe(ids.clone().filter(|id| !is_owned(*id)));
        let lacks_owner = |id| !routing.alone && is_owned(id) && routing.has_absent_owner(id);
        horizon.stranded.observe(ids.filter(|id| lacks_owner(*id)));
        let awaits_stranded = !routing.alone && !horizon.stranded.is_empty();
        inject!(Bug::StrandedWriteRevives, awaits_stranded = false);
        floors.awaits_stranded.store(awaits_stranded, Relaxed);
        // A single node has no concurrent writes to wait for.
        if routing.alone && !is_split {
            horizon.advance(now);
        }
        drop(horizon);
        let actors = routing.nodes.iter().filter_map(|it| it.actor);
        floors.removals.observe(actors, awaits_stranded);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Engine};
    use crate::engine::keyspace::policy::{Conflict, Policies};
    use crate::env::Clock;
    use crate::node::Node;

    #[test]
    fn a_split_needs_as_many_absent_members_as_the_least_write_quorum() {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        let node = Node::open(config, Clock::Manual(std::sync::Arc::default())).expect("it opens");
        let splits = |w| {
            [0, 1, 2].map(|absent| {
                let mut routing = RoutingTable::alone(node.id, 1);
                (routing.number, routing.w, routing.alone) = (1, w, false);
                routing.nodes = vec![routing.nodes[0].clone(); 3];
                routing
                    .nodes
                    .iter_mut()
                    .skip(3 - absent)
                    .for_each(|it| it.reachable = false);
                HorizonInputs::of(node.time()).is_split(&routing)
            })
        };
        for (policy, is_one_enough) in [
            ("lww w=1", true),
            ("lww writes=local", true),
            ("lww w=3", false),
        ] {
            let mut policies = Policies::default();
            policies.set_text(b"p", policy, Conflict::Lww);
            node.keyspace.policies.store(policies.into());
            assert_eq!(splits(2), [false, is_one_enough, true], "{policy}");
        }
        assert_eq!(splits(3), [false, false, true], "a majority can lower W");
        node.keyspace.floors.note_chosen_w(1);
        assert_eq!(splits(2), [false, true, true]);
    }
}
