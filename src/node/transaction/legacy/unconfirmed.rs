//! The legacy intents that this node has applied, and that a later seat could apply again.
//!
//! While an intent is listed, later increments keep its tag (`record/counter/intent_tag.rs`). It is listed from
//! the apply until that write has W under the seat's epoch. If the write fails, it stays. It also stays if a
//! fallback may have counted for an owner that has the intent: that owner can become the seat without the write.
//!
//! A *legacy intent* holds a prepared transaction's operations without dots, so a second apply would repeat its
//! increments. Each therefore leaves a *tag* in its counter, and a reader that finds two equal tags counts only one.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::record::counter::IntentId;
use crate::types::Hlc;

/// The limit on listed intents, above which the oldest are dropped. A counter that has both tags of an intent keeps
/// them even if the intent is not listed.
const CAPACITY: usize = 1024;

/// The list of one node.
#[derive(Debug, Default)]
pub(crate) struct Unconfirmed {
    intents: Mutex<VecDeque<IntentId>>,
    /// The hybrid time at which a peer was last marked as down.
    last_outage: AtomicU64,
}

impl Unconfirmed {
    pub(crate) fn insert(&self, intent: IntentId) {
        let all = &mut *self.intents.lock();
        all.truncate(CAPACITY - 1);
        all.push_front(intent);
    }

    /// Removes an intent that no later seat can apply again.
    pub(crate) fn confirm(&self, intent: IntentId) {
        let all = &mut *self.intents.lock();
        if let Some(place) = all.iter().position(|one| *one == intent) {
            all.remove(place);
        }
    }

    pub(crate) fn note_outage(&self, at: Hlc) {
        self.last_outage.store(at.0, Ordering::Release);
    }

    /// Whether a peer has been marked as down since an intent was prepared at this time. A fallback may then have
    /// counted towards W, so the caller checks that before it confirms the intent.
    pub(crate) fn has_outage_since(&self, prepared: Hlc) -> bool {
        self.last_outage.load(Ordering::Acquire) >= prepared.0
    }

    pub(crate) fn contains(&self, intent: IntentId) -> bool {
        self.intents.lock().contains(&intent)
    }
}
