//! All connections of the node, by id.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use dashmap::DashMap;

use super::handle::ClientHandle;
use super::turn::Turn;

/// Who is connected.
#[derive(Debug, Default)]
pub struct Clients {
    by_id: DashMap<u64, Arc<ClientHandle>>,
    last_id: AtomicU64,
    /// The lines of keys have moved, and who waits has not been told yet.
    lines_moved: AtomicBool,
}

impl Clients {
    /// The id of the next connection.
    pub fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// A connection begins.
    pub fn add(&self, handle: Arc<ClientHandle>) {
        self.by_id.insert(handle.id, handle);
    }

    /// A connection has ended.
    pub fn remove(&self, id: u64) {
        if let Some((_, handle)) = self.by_id.remove(&id) {
            handle.log_off();
        }
    }

    /// Some lines of keys are elsewhere now, or gone: whoever waits is told [soon](Self::follow_lines).
    pub fn lines_moved(&self) {
        self.lines_moved.store(true, Ordering::Release);
    }

    /// Lets everybody who waits for a key look again, and take a place where its line is now, if lines have moved since
    /// this was last called. When many nodes come back at once they do so hundreds of times, and all connections are
    /// gone over for it.
    pub fn follow_lines(&self) {
        if self.lines_moved.swap(false, Ordering::AcqRel) {
            let turn = Turn::unawaited();
            self.by_id.iter().for_each(|handle| handle.invite(&turn));
        }
    }

    /// One of them.
    pub fn get(&self, id: u64) -> Option<Arc<ClientHandle>> {
        self.by_id.get(&id).map(|found| Arc::clone(&found))
    }

    /// All of them, oldest first.
    pub fn all(&self) -> Vec<Arc<ClientHandle>> {
        let mut all: Vec<_> = self.by_id.iter().map(|found| Arc::clone(&found)).collect();
        all.sort_unstable_by_key(|handle| handle.id);
        all
    }

    /// The ids of all of them, in order: for whoever looks at some at a time.
    pub fn ids(&self) -> Vec<u64> {
        let mut ids: Vec<_> = self.by_id.iter().map(|found| *found.key()).collect();
        ids.sort_unstable();
        ids
    }

    /// How many.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Is nobody connected?
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each time that a line had moved everybody looked again.
    #[test]
    fn whoever_waits_looks_once_however_often_lines_have_moved() {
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
