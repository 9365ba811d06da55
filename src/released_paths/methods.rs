//! Earlier names of public methods.

use crate::config::Config;
use crate::datatypes::ordered::{Item, Ordered};
use crate::node::control::heartbeats::Heartbeats;
use crate::node::keyspace::Keyspace;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::{
    Incoming, Locked, Node, Place, Policy, Shape, Stay, WaitQueue, Waiter, Wake, WriteBatch,
};
use crate::record::collection::Reach;
use crate::record::{Collection, Kind};
use crate::replication::DataPlane;
use crate::store::log::EntryKind;
use crate::types::{Actor, Database, Hlc, KeyLocation, PartitionId, Token};

#[doc(hidden)]
impl Node {
    pub fn say_settings(&self, before: &Config, now: &Config) -> Option<u64> {
        self.enqueue_settings(before, now)
    }

    pub fn say_policy(&self, prefix: &[u8], policy: Option<&Policy>) -> Option<u64> {
        self.enqueue_policy(prefix, policy)
    }
}

#[doc(hidden)]
impl Locked<'_> {
    pub fn first_cold<'k>(&mut self, mut keys: impl Iterator<Item = &'k [u8]>) -> Option<&'k [u8]> {
        keys.find(|key| self.request_whole(key).is_pending())
    }

    pub fn lacks_cells<'k>(
        &mut self,
        key: &[u8],
        cells: impl Iterator<Item = (Kind, &'k [u8])>,
    ) -> bool {
        self.request_cells(key, cells).is_pending()
    }

    pub fn lacks_cells_at<'k>(
        &mut self,
        at: (Place, &[u8]),
        cells: impl Iterator<Item = (Kind, &'k [u8])>,
    ) -> bool {
        self.request_cells_at(at.0, at.1, cells).is_pending()
    }

    pub fn lacks_reach(&mut self, key: &[u8], reach: impl FnOnce(&Collection) -> Reach) -> bool {
        self.request_reach(key, reach).is_pending()
    }

    pub fn lacks_for_delta(&mut self, incoming: &Incoming<'_>) -> bool {
        self.request_for_delta(incoming).is_pending()
    }

    pub fn lacks_for_record(&mut self, incoming: &Incoming<'_>) -> bool {
        self.request_for_record(incoming).is_pending()
    }

    pub fn enter_line(&mut self, key: &[u8], kind: Kind, waiter: Waiter, renews: bool) -> bool {
        let mut queue = WaitQueue::of(self, key);
        let stay = if renews {
            Stay::WhileRenewed
        } else {
            Stay::UntilLeft
        };
        queue.join(kind, None, waiter, stay, Wake::Alone);
        queue.has_elements(kind)
    }

    pub fn leave_line(&mut self, key: &[u8], waiter: Waiter) {
        WaitQueue::of(self, key).leave(waiter);
    }
}

#[doc(hidden)]
impl WriteBatch {
    #[expect(clippy::too_many_arguments, reason = "released")]
    pub fn record(
        &mut self,
        partition: PartitionId,
        database: Database,
        token: Token,
        key: &[u8],
        record: &[u8],
        change: i8,
        at: Hlc,
    ) {
        let key = KeyLocation::new(partition, database, token).with_key(key);
        self.add_record(key, record, change, at);
    }

    pub fn shaped(
        &mut self,
        location: (PartitionId, Database, Token),
        key: &[u8],
        shape: Shape<'_>,
        change: i8,
        at: Hlc,
    ) {
        let key = KeyLocation::new(location.0, location.1, location.2).with_key(key);
        self.add(key, shape, change, at);
    }

    pub fn own(&mut self, kind: EntryKind, bytes: &[u8]) {
        self.add_opaque(kind, bytes);
    }
}

#[doc(hidden)]
impl Heartbeats {
    pub fn lives(&self, peer: NodeIndex, actor: Actor, hlc: Hlc) {
        self.record_incarnation(peer, actor, hlc);
    }

    pub fn named(&self, peer: NodeIndex, actor: Actor) {
        self.record_member_entry(peer, actor);
    }

    pub fn former(&self, peer: NodeIndex) -> Option<(Actor, Hlc)> {
        self.former_incarnation(peer)
    }

    pub fn minted(&self, peer: NodeIndex) -> Option<(Actor, Hlc)> {
        self.incarnation(peer)
    }

    pub fn expect(&self, due_us: u64) {
        self.set_stall_deadline(due_us);
    }

    pub fn has_stood_still(&self, now_us: u64) -> bool {
        self.has_stalled(now_us)
    }

    pub fn of(&self, peer: NodeIndex) -> (u64, u64) {
        self.last_contact(peer)
    }
}

#[doc(hidden)]
impl DataPlane {
    pub fn let_count(&mut self) {
        self.count_held_acks();
    }
}

#[doc(hidden)]
impl Keyspace {
    pub fn glance(&self, keys: impl Iterator<Item = (Database, Place)>) {
        self.prefetch(keys);
    }

    pub fn glance_within(
        &self,
        location: (Database, Place),
        key: &[u8],
        visit: impl FnOnce(&Collection),
    ) {
        self.prefetch_within(location, key, visit);
    }
}

#[doc(hidden)]
impl Collection {
    pub fn is_far(&self) -> bool {
        self.exceeds_cpu_cache()
    }

    pub fn glance<'n>(
        &self,
        kind: Kind,
        names: impl Iterator<Item = &'n [u8]>,
        scores: impl Iterator<Item = f64>,
    ) {
        self.prefetch(kind, names, scores);
    }
}

#[doc(hidden)]
impl<T: Item> Ordered<T> {
    pub fn glance(
        &self,
        prefixes: impl Iterator<Item = u64>,
        will_remove: bool,
        found: impl FnMut(&T),
    ) {
        self.prefetch(prefixes, will_remove, found);
    }
}
