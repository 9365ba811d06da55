//! All connections of the node, by id.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use dashmap::DashMap;

use super::gauges::{Gauge, Totals};
use super::handle::ClientHandle;
use super::turn::Turn;
use crate::types::ColdSort as _;
use crate::types::steps::visit;

/// The registry of client connections.
#[derive(Debug, Default)]
pub struct Clients {
    by_id: DashMap<u64, Arc<ClientHandle>>,
    last_id: AtomicU64,
    reserved: AtomicUsize,
    totals: Arc<Totals>,
    /// Wait queues have moved, and the blocked clients have not been woken yet.
    lines_moved: AtomicBool,
}

impl Clients {
    /// The id of the next connection.
    pub fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Registers a connection.
    pub fn add(&self, handle: Arc<ClientHandle>) {
        self.reserved
            .fetch_add(handle.is_reserved.into(), Ordering::Relaxed);
        handle.gauges.register(&self.totals);
        self.by_id.insert(handle.id, handle);
    }

    /// Unregisters a connection.
    pub fn remove(&self, id: u64) {
        if let Some((_, handle)) = self.by_id.remove(&id) {
            self.reserved
                .fetch_sub(handle.is_reserved.into(), Ordering::Relaxed);
            handle.gauges.clear();
            handle.log_off();
        }
    }

    /// Records that some wait queues have moved or were lost. Blocked clients are woken [soon](Self::follow_lines).
    pub fn lines_moved(&self) {
        self.lines_moved.store(true, Ordering::Release);
    }

    /// If wait queues have moved since the last call, wakes all blocked clients so that they join them again. This
    /// visits every connection, so it is batched: many recovering nodes cause hundreds of moves.
    pub fn follow_lines(&self) {
        if self.lines_moved.swap(false, Ordering::AcqRel) {
            let turn = Turn::unawaited();
            self.by_id.iter().for_each(|handle| handle.invite(&turn));
        }
    }

    /// Looks up a connection.
    pub fn get(&self, id: u64) -> Option<Arc<ClientHandle>> {
        self.by_id.get(&id).map(|found| Arc::clone(&found))
    }

    /// All connections, oldest first.
    pub fn all(&self) -> Vec<Arc<ClientHandle>> {
        self.matching(&|_| true)
    }

    /// The connections that pass a test, oldest first. The test must not use this registry.
    pub fn matching(&self, test: &dyn Fn(&ClientHandle) -> bool) -> Vec<Arc<ClientHandle>> {
        let passed = self.by_id.iter().inspect(visit).filter(|found| test(found));
        let mut all: Vec<_> = passed.map(|it| (*it.key(), Arc::clone(&it))).collect();
        // With the ID beside it, the sort reads no handle.
        all.cold_sort_by_key(|(id, _)| *id);
        all.into_iter().map(|(_, handle)| handle).collect()
    }

    /// The sum of a gauge over all connections.
    pub fn total(&self, gauge: Gauge) -> u64 {
        self.totals.get(gauge)
    }

    /// All connection IDs in order, for callers that work in chunks.
    pub fn ids(&self) -> Vec<u64> {
        let mut ids: Vec<_> = self.by_id.iter().map(|found| *found.key()).collect();
        ids.cold_sort();
        ids
    }

    /// The number of connections.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// The number of connections that were admitted beyond `client.max_clients`.
    pub fn reserved(&self) -> usize {
        self.reserved.load(Ordering::Relaxed)
    }

    /// Whether there are no connections.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_follow_the_registered_connections() {
        let nowhere = "127.0.0.1:1".parse().expect("an address");
        let [one, other, peer] =
            [1, 2, 0].map(|id| Arc::new(ClientHandle::new(id, nowhere, nowhere, 0, 0)));
        let clients = Clients::default();
        let totals =
            || [Gauge::Blocked, Gauge::Subscribed, Gauge::OutputBytes].map(|it| clients.total(it));
        clients.add(Arc::clone(&one));
        clients.add(Arc::clone(&other));
        for handle in [&one, &one, &other, &peer] {
            handle.set_blocked(true);
            handle.set_subscriptions([0, 2, 1]);
            handle.gauges.set(Gauge::OutputBytes, 100);
        }
        assert_eq!(totals(), [2, 2, 200]);
        one.set_subscriptions([0; 3]);
        one.gauges.set(Gauge::OutputBytes, 30);
        assert_eq!(totals(), [2, 1, 130]);
        clients.remove(other.id);
        assert_eq!(totals(), [1, 0, 30]);
        // A command can outlive its connection.
        other.set_blocked(true);
        drop(other);
        assert_eq!(totals(), [1, 0, 30]);
    }

    /// Regression: every move of a wait queue woke all blocked clients.
    #[test]
    fn many_queue_moves_wake_a_blocked_client_once() {
        let nowhere = "127.0.0.1:1".parse().expect("an address");
        let handle = Arc::new(ClientHandle::new(1, nowhere, nowhere, 0, 0));
        let clients = Clients::default();
        clients.add(Arc::clone(&handle));
        handle.await_invitation();
        let is_invited = || handle.take_invitation().is_some();
        clients.follow_lines();
        assert!(!is_invited());
        for _ in 0..10 {
            clients.lines_moved();
            assert!(!is_invited());
        }
        clients.follow_lines();
        assert!(is_invited());
        clients.follow_lines();
        assert!(!is_invited());
    }
}
