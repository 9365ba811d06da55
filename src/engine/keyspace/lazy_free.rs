//! Frees large values on a background thread.
//!
//! Freeing a million long elements takes a tenth of a second, which must not block a lock or a worker.

use std::sync::OnceLock;
use std::sync::mpsc::{SyncSender, sync_channel};

use crate::env::task;
use crate::record::Collection;

/// Larger collections, from a few thousand elements, are worth the handoff to another thread.
const LARGE_BYTES: usize = 256 << 10;

/// Larger records are handed off too, because returning their pages to the system takes milliseconds.
const LONG_BYTES: usize = 16 << 20;

/// The queue's capacity. When it is full, the caller frees the value itself.
const WAITING_MAX: usize = 64;

type Garbage = Box<dyn Send>;

/// Whether a collection is too large to process under a lock.
pub(super) fn is_large(collection: &Collection) -> bool {
    collection.loaded().decoded_bytes() > LARGE_BYTES
}

/// Whether a record is too large to free under a lock.
pub fn is_long(record: &[u8]) -> bool {
    record.len() > LONG_BYTES
}

/// Frees a removed collection, in the background if it is large.
pub fn free_collection(gone: Box<Collection>) {
    if is_large(&gone) {
        free(gone);
    }
}

/// Drops a value on the background thread.
pub fn free(thing: impl Send + 'static) {
    static QUEUE: OnceLock<Option<SyncSender<Garbage>>> = OnceLock::new();
    if let Some(queue) = QUEUE.get_or_init(start) {
        // If the queue is full, the value is dropped here.
        let _ = queue.try_send(Box::new(thing));
    }
}

/// Starts the thread, with a low priority. If that fails, `free` drops every value on its caller's thread.
fn start() -> Option<SyncSender<Garbage>> {
    let (sender, things) = sync_channel::<Garbage>(WAITING_MAX);
    let run = move || {
        task::stand_back(task::Share::Tenth);
        while let Ok(thing) = things.recv() {
            drop(thing);
        }
    };
    task::thread("free", run).ok().map(|_| sender)
}

#[cfg(test)]
mod tests {
    use crate::engine::keyspace::fixture::Fixture;
    use crate::env::Clock;
    use crate::record::Kind;

    #[test]
    #[ignore = "second tier: slow"]
    fn a_large_set_is_not_freed_under_the_lock() {
        let clock = Clock::System;
        let mut fixture = Fixture::new(4, false);
        // Use the best of several runs, to tolerate scheduling delays.
        let tries = (0..5).map(|_| {
            let began = clock.now();
            fixture.run(|l| {
                let mut change = l.change(b"s", Kind::Set).expect("a set");
                for number in 0..50_000u32 {
                    change.add(&number.to_be_bytes());
                }
            });
            let built = clock.now();
            assert!(fixture.delete("s"));
            (
                built.duration_since(began),
                clock.now().duration_since(built),
            )
        });
        let (built, deleted): (Vec<_>, Vec<_>) = tries.unzip();
        let (built, deleted) = (built.iter().min(), deleted.iter().min());
        // Freeing it inline would take a tenth of the time needed to build it.
        assert!(
            deleted.map(|took| *took * 30) < built.copied(),
            "{deleted:?} of {built:?}"
        );
    }
}
