//! Pins the tombstones that an unreachable member of a memory cache needs.
//!
//! That member can hold only the keys that existed when its outage began. Their tombstones stay until it has received
//! them, and take about as much memory as those keys did at most. All other tombstones may still be dropped, and so may
//! those of the partitions of which the member can have no copy (`protocol::gc::outage`).
//!
//! A full node takes tombstones from the GC queue (`Space::dead`) to drop them. In an outage it first calls `pin`, and
//! a pinned one stays in the memtable, outside the queue. The outage ends when the members are back and the GC
//! *horizon*, up to which all writes have arrived, has passed it. A *space* is one database of one partition, and a
//! *token* is a key's hash.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use crate::node::Node;
use crate::node::keyspace::partition::Space;
use crate::node::repair::gc::horizon::HorizonInputs;
use crate::node::replication::routing_table::RoutingTable;
use crate::protocol::gc::outage::{Observation, Outage, OutageId};
use crate::store::table::entry;
use crate::types::{Hlc, MonoMs, NodeId, PartitionId, Token};

/// Pinned tombstones are given up at this multiple of the limit. One outage cannot reach it.
const PINNED_FACTOR_MAX: u64 = 2;

/// The keys that one space had in an outage, before it dropped any tombstone.
#[derive(Debug)]
pub(in crate::node) struct Pins {
    outage: OutageId,
    /// The keys in ascending order, each with the size of its pinned tombstone. A size of 0 means that it has none.
    tokens: Box<[(Token, u64)]>,
    /// The number and the sum of the sizes in `tokens` that are not 0.
    pub(in crate::node) count: u64,
    pub(in crate::node) bytes: u64,
}

impl Pins {
    /// Records the size of a key's tombstone. Returns false if the key is newer than the outage.
    fn set(&mut self, token: Token, bytes: u64) -> bool {
        let at = self.tokens.binary_search_by_key(&token, |it| it.0);
        let Some((_, size)) = at.ok().and_then(|at| self.tokens.get_mut(at)) else {
            return false;
        };
        let before = std::mem::replace(size, bytes);
        self.bytes = self.bytes + bytes - before;
        self.count = self.count + u64::from(bytes > 0) - u64::from(before > 0);
        true
    }

    fn pinned(&self) -> impl Iterator<Item = (Token, u64)> {
        self.tokens.iter().copied().filter(|it| it.1 > 0)
    }
}

impl Space {
    /// Pins a tombstone that has left the queue. Returns false if there is none, or if no member needs it.
    pub(in crate::node::keyspace) fn pin(&mut self, token: Token, outage: OutageId) -> bool {
        // The first pin of an outage lists the keys that exist. The pins of an earlier outage carry over.
        if self.pins.as_ref().is_none_or(|it| it.outage != outage) {
            let mut tokens: Box<[(Token, u64)]> =
                self.table.iter().map(|slot| (slot.token, 0)).collect();
            tokens.sort_unstable();
            let mut pins = Pins {
                outage,
                tokens,
                count: 0,
                bytes: 0,
            };
            for (token, bytes) in self.pins.iter().flat_map(|it| it.pinned()) {
                pins.set(token, bytes);
            }
            self.pins = Some(Box::new(pins));
        }
        // An entry that is not in the key count is a tombstone. If the key lives again, the size 0 removes its pin.
        let slots = self.table.slots_of(token);
        let dead = slots.filter(|slot| !slot.entry.is(entry::COUNTED));
        let bytes: u64 = dead.map(|slot| slot.entry.bytes() as u64).sum();
        let predates_outage = self.pins.as_mut().is_some_and(|it| it.set(token, bytes));
        predates_outage && bytes > 0
    }

    /// Returns the pinned tombstones to the queue. With time 0, each is due as soon as it reaches the front.
    pub(in crate::node::keyspace) fn unpin(&mut self) {
        if let Some(pins) = self.pins.take() {
            for (token, _) in pins.pinned() {
                self.dead.push(Hlc(0), token);
            }
        }
    }
}

/// The outage for which a partition's tombstones are pinned.
pub(super) fn outage_of(
    routing: &RoutingTable,
    outage: Option<&Outage>,
    id: PartitionId,
) -> Option<OutageId> {
    let owners = routing
        .route(id)
        .keepers()
        .filter_map(|it| routing.node(it));
    // A bypassed node pins all that it holds, also as a fallback or a former owner.
    outage?.id_for(owners.chain(routing.nodes.first()).map(|it| it.id))
}

impl Node {
    /// The members that a peer has marked down since the last call. This node is among them if an absent member may
    /// have keys of any partition.
    fn take_bypassed(&self, routing: &RoutingTable) -> BTreeSet<NodeId> {
        let mut bypassed = self.opinions.lock().take_reported_down();
        bypassed.retain(|id| routing.nodes.iter().any(|it| it.id == *id && it.linked));
        // Hints from before a change of the layout go to all new owners.
        let pressure = &self.keyspace.eviction.pressure;
        let has_moved = pressure.layout.swap(routing.written, Relaxed) != routing.layout;
        // After a start or a pause, this node cannot know what it has missed. In a split, the others write any key.
        let was_apart = self.keyspace.floors.horizon.lock().is_split();
        if has_moved
            || routing.layout != routing.written
            || was_apart
            || HorizonInputs::of(self).is_split(routing)
        {
            bypassed.insert(self.id);
        }
        bypassed
    }

    /// Whether this is a memory cache, and only the horizon keeps the next outage from pinning fewer partitions.
    pub(crate) fn pins_await_horizon(&self) -> bool {
        let (eviction, now) = (&self.keyspace.eviction, MonoMs(self.mono_ms()));
        eviction.is_on()
            && !self.is_logged()
            && eviction.pressure.outages.lock().awaits_horizon(now)
    }

    /// Updates and returns the outage for which tombstones are pinned.
    pub(crate) fn observe_outage(&self) -> Option<Outage> {
        let eviction = &self.keyspace.eviction;
        let floors = &self.keyspace.floors;
        let (horizon, routing) = (floors.horizon_for(Hlc(0)).hlc, self.routing());
        let bypassed = self.take_bypassed(&routing);
        let mut outages = eviction.pressure.outages.lock();
        outages.observe(Observation {
            absent: routing.absent_members().map(|it| it.id).collect(),
            bypassed,
            now: MonoMs(self.mono_ms()),
            hlc: self.keyspace.clock.last(),
            horizon,
        });
        if eviction.is_on() {
            // GC moves the horizon only on demand, so ask for that if the outage waits for nothing else.
            let all_are_back = outages.is_healing();
            floors.awaits_horizon.fetch_or(all_are_back, Relaxed);
            let pinned = eviction.pressure.pinned_bytes.load(Relaxed);
            let is_excessive = pinned / PINNED_FACTOR_MAX > eviction.bound.load(Relaxed);
            // `abandon` ends the outage early. `count_dead` then unpins its tombstones.
            if is_excessive && outages.abandon() {
                tracing::warn!(
                    "no memory for the deletes that other members have missed; restart those members, or deleted \
                     keys can return"
                );
            }
        }
        outages.current()
    }
}
