//! Takes merged deltas out of the ledgers once they are durable. A commit record becomes a stub, and an intent goes.
//!
//! One task per worker does this in rounds. In a busy partition, where merges are at most [`BUSY_MS`] apart, it first
//! lets the next commit remove the entry, which saves a write.
//!
//! The task drops an entry if it gets no majority, if its write fails, or if a long script holds the partition (the
//! unrelated "busy" of `lock_unless_busy`). The entry then stays in the ledger, where `sweep` in
//! `server/transaction/recovery.rs` finds it.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use super::{TermWriter, await_majorities};
use crate::env::clock::sleep;
use crate::env::task;
use crate::protocol::transaction::Branch;
use crate::protocol::transaction::one_round::BUSY_MS;
use crate::replication::PendingReplies;
use crate::replication::transaction::term::{MergedEntry, Urgency};
use crate::worker::Worker;

/// Merged records wait at least this long for their stubs. Under load, later commits fsync their deltas meanwhile.
const STUB_DELAY: Duration = Duration::from_millis(10);

/// After this many delays the seat asks for the fsyncs itself, which costs a write in each partition.
const STUB_DELAYS_MAX: u32 = 4;

/// Queues a merged entry for the worker's cleanup task, and starts that task if necessary.
pub(in crate::server::transaction) fn finish_later(worker: &Rc<Worker>, entry: MergedEntry) {
    worker.transactions.merged.borrow_mut().push(entry);
    if !worker.transactions.is_finishing.replace(true) {
        task::local("commit stubs", finish_all(Rc::clone(worker)));
    }
}

/// A spent entry that waits for the next write of its ledger.
struct Deferred {
    entry: MergedEntry,
    until_ms: u64,
}

/// The cleanup task. It ends when no entry is left.
async fn finish_all(worker: Rc<Worker>) {
    let node = &worker.node;
    let mut deferred: VecDeque<Deferred> = VecDeque::new();
    loop {
        let merged = worker.transactions.merged.take();
        if merged.is_empty() && deferred.is_empty() {
            return worker.transactions.is_finishing.set(false);
        }
        // This sleeps at least once, even without entries, so the loop does not spin while `deferred` waits.
        for entry in await_durable(&worker, merged).await {
            let Branch { partition, id } = entry.branch;
            if !entry.is_busy {
                finish(&worker, &entry);
            } else if let Ok(mut partition) = node.keyspace.lock_unless_busy(partition)
                && partition.term.has_merged(id)
            {
                // `has_merged` holds until a write of the ledger removes the entry.
                partition.term.note_spent(id);
                let until_ms = node.mono_ms() + BUSY_MS;
                deferred.push_back(Deferred { entry, until_ms });
            }
        }
        let now_ms = node.mono_ms();
        let due = deferred.partition_point(|it| it.until_ms <= now_ms);
        for Deferred { entry, .. } in deferred.drain(..due) {
            let Branch { partition, id } = entry.branch;
            let is_still_in_ledger = node
                .keyspace
                .lock_unless_busy(partition)
                .is_ok_and(|it| it.term.has_merged(id));
            if is_still_in_ledger {
                finish(&worker, &entry);
            }
        }
    }
}

fn finish(worker: &Worker, entry: &MergedEntry) {
    TermWriter::new(worker, entry.branch.partition, entry.epoch)
        .write_or_leave_to_sweep(Urgency::Lazy, |term| entry.finish(term));
}

/// Waits for the deltas of these entries, and returns the entries whose deltas are durable.
async fn await_durable(worker: &Worker, entries: Vec<MergedEntry>) -> Vec<MergedEntry> {
    let open = worker.node.keyspace.open_groups();
    for _ in 0..STUB_DELAYS_MAX {
        sleep(STUB_DELAY).await;
        let plane = worker.plane.borrow();
        if !entries.iter().any(|it| it.lacks_fsyncs(&plane)) {
            break;
        }
    }
    let (mut pending, mut asked_to_fsync) = (PendingReplies::default(), BTreeSet::new());
    let (mut durable, mut unsynced) = (Vec::with_capacity(entries.len()), Vec::new());
    for mut entry in entries {
        let partition = entry.branch.partition;
        let lacks_fsyncs = entry.lacks_fsyncs(&worker.plane.borrow());
        if lacks_fsyncs && asked_to_fsync.insert(partition) {
            request_fsyncs(&TermWriter::new(worker, partition, entry.epoch));
        }
        if entry.add_wait_to(&mut pending) {
            unsynced.push(entry);
        } else {
            durable.push(entry);
        }
    }
    if await_majorities(worker, &mut pending, &open).await {
        let all = unsynced.into_iter().zip(pending.take_majorities());
        durable.extend(all.filter_map(|(entry, has_majority)| has_majority.then_some(entry)));
    }
    durable
}

/// Only a write can ask a replica for an fsync. Opening the term again is one that changes nothing.
#[allow(
    clippy::redundant_closure_for_method_calls,
    reason = "the method is not generic over the term's lifetimes"
)]
fn request_fsyncs(writer: &TermWriter<'_>) {
    writer.write_or_leave_to_sweep(Urgency::Durable, |term| term.open());
}
