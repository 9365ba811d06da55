//! The intents that this node has applied, and that a later seat could apply again.
//!
//! While an intent is listed, later increments keep its receipt (`record/counter/receipt.rs`). It is listed from
//! the apply until that write has W under the seat's epoch. If the write fails, it stays.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::record::counter::IntentId;

/// The oldest entries go beyond this number. Once both receipts of an intent have met, they stay without an entry.
const CAPACITY: usize = 1024;

/// See the module's head.
#[derive(Debug, Default)]
pub(crate) struct Unconfirmed(Mutex<VecDeque<IntentId>>);

impl Unconfirmed {
    pub(crate) fn insert(&self, intent: IntentId) {
        let all = &mut *self.0.lock();
        all.truncate(CAPACITY - 1);
        all.push_front(intent);
    }

    pub(crate) fn confirm(&self, intent: IntentId) {
        let all = &mut *self.0.lock();
        if let Some(place) = all.iter().position(|one| *one == intent) {
            all.remove(place);
        }
    }

    pub(crate) fn contains(&self, intent: IntentId) -> bool {
        self.0.lock().contains(&intent)
    }
}
