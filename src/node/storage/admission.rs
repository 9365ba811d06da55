//! Admission: decides whether a write may run now, must wait, or is refused.
//!
//! A write is *held* for a cause that passes by itself: CLIENT PAUSE, a snapshot, or a flusher that is behind. Its
//! connection tries it again. A write is *refused* with an error if the memory or the disk has no room, or the log has
//! failed. Both are decided before the command changes anything.
//!
//! `Node::durable` is the disk engine, which has its own checks. If it is `None`, the node runs the memory engine,
//! which makes room by evicting keys. `denyoom` is Redis's flag for a command that may add data. Other writes, such as
//! DEL, are admitted when memory is full, because they can free it.

use std::sync::atomic::Ordering;

use super::flush::pacer::HOLD;
use crate::env::clock::sleep;
use crate::env::rng::Sampler;
use crate::node::keyspace::eviction::replicated::Evictor;
use crate::node::keyspace::eviction::{Room, evict_until, used_bytes};
use crate::node::status::memory_watch::is_short;
use crate::node::{DiskEngine, Node, WriteBatch};
use crate::types::planted::{Wrong, is_planted};

impl Node {
    /// Whether a command must wait for CLIENT PAUSE, a snapshot or the flusher. `publishes` marks a command such as
    /// PUBLISH, which is paused like a write.
    #[inline]
    pub fn holds(&self, write: bool, publishes: bool) -> bool {
        // CLIENT PAUSE ALL sets `paused_all`, and holds reads too.
        let paused =
            self.is_paused() && (write || publishes || self.paused_all.load(Ordering::Relaxed));
        paused
            || (write && self.is_paused_for_snapshot())
            || (write && self.durable.as_ref().is_some_and(|it| it.holds_writes()))
    }

    /// Whether a write of a strong key must wait. Eviction at the disk limit holds such writes later than others,
    /// because clients could otherwise not renew their locks.
    pub(crate) fn holds_strong_writes(&self) -> bool {
        if is_planted(Wrong::StrongWaitsForEviction) {
            return self.holds(true, false);
        }
        let durable = self.durable.as_deref();
        self.is_paused()
            || self.is_paused_for_snapshot()
            || durable.is_some_and(DiskEngine::holds_strong_writes)
    }

    /// Whether CLIENT PAUSE is in effect. Reads the clock only if a pause is set.
    #[inline]
    pub fn is_paused(&self) -> bool {
        let pause = &self.paused_until;
        let until = pause.load(Ordering::Relaxed);
        // 0 means that no pause is set.
        if until == 0 {
            return false;
        }
        let lasts = self.mono_ms() < until;
        if !lasts {
            // Clear the pause, unless it has just been extended.
            let _ = pause.compare_exchange(until, 0, Ordering::Relaxed, Ordering::Relaxed);
        }
        lasts
    }

    /// Waits a little before a held command is tried again.
    pub async fn hold(&self) {
        sleep(HOLD).await;
        self.grant_writes();
    }

    /// Follows each pause of a held write. Only then do some writes pass a flush that does not advance.
    pub(crate) fn grant_writes(&self) {
        if let Some(durable) = &self.durable {
            durable.grant_writes(self.mono_ms());
        }
    }

    /// Whether writes have outrun the flusher, and a flush can still make room.
    pub(crate) fn is_flush_behind(&self) -> bool {
        self.durable.as_ref().is_some_and(|it| it.is_behind()) && !self.refuses_writes()
    }

    /// Evicts a limited number of keys if the memory engine is above its limit.
    #[inline]
    pub fn make_room(&self, write_batch: &mut WriteBatch) -> Room {
        make_room_for(self, 0, write_batch)
    }

    /// Admits a write of `length` bytes, or returns the error reply. The memory engine evicts first. `denyoom` marks a
    /// command that may add data.
    #[inline]
    pub fn may_write(
        &self,
        denyoom: bool,
        length: usize,
        write_batch: &mut WriteBatch,
    ) -> Result<(), &'static str> {
        check_process_memory(self, denyoom)?;
        if let Some(durable) = &self.durable {
            return durable.admit(denyoom, length);
        }
        // The batch keeps the result, so that the calls of a script can check it too.
        write_batch.command.found_no_room = make_room_for(self, length, write_batch) == Room::Full;
        check_room(denyoom, write_batch)
    }

    /// Admits a write inside a script. Eviction ran before the script: it may lock any partition, and the script
    /// already holds some.
    pub fn may_write_in_script(
        &self,
        denyoom: bool,
        write_batch: &WriteBatch,
    ) -> Result<(), &'static str> {
        check_process_memory(self, denyoom)?;
        match &self.durable {
            // The write's length is not known here.
            Some(durable) => durable.admit(denyoom, 0),
            None => check_room(denyoom, write_batch),
        }
    }

    /// Whether a client's command that adds data gets `OOM`.
    pub(crate) fn is_memory_full(&self) -> bool {
        let denyoom = true;
        self.stats.obstacles.is_memory_full.load(Ordering::Relaxed)
            || check_process_memory(self, denyoom).is_err()
    }

    /// Admits a write of `length` bytes from a peer.
    pub fn may_merge(
        &self,
        length: usize,
        write_batch: &mut WriteBatch,
    ) -> Result<(), &'static str> {
        match &self.durable {
            Some(durable) => durable.may_merge(length),
            // Without `denyoom`, the memory engine evicts for the write, but never refuses it.
            None => self.may_write(false, length, write_batch),
        }
    }

    /// Whether the disk engine takes a delete from a peer. Deletes may use the disk's reserve, so this can hold while
    /// [`Self::may_merge`] fails. The flusher must still keep up.
    pub(crate) fn may_merge_removal(&self) -> bool {
        let durable = self.durable.as_ref();
        durable.is_some_and(|it| it.may_remove().is_ok() && it.keeps_up().is_ok())
    }

    /// Whether the disk engine refuses writes, except perhaps deletes.
    pub fn refuses_writes(&self) -> bool {
        let durable = self.durable.as_ref();
        durable.is_some_and(|durable| durable.may_write().is_err())
    }

    /// Whether the node's settings let it evict keys.
    pub(crate) fn is_cache(&self) -> bool {
        match &self.durable {
            Some(durable) => durable.max_disk().is_some_and(|it| it.evicts),
            None => self.keyspace.eviction.is_on(),
        }
    }
}

/// Like [`Node::make_room`], before a write of `length` bytes.
#[inline]
fn make_room_for(node: &Node, length: usize, write_batch: &mut WriteBatch) -> Room {
    /// This many evictions take well under a millisecond.
    const EVICTIONS_MAX: usize = 500;
    // A bound of 0 means no limit. The disk engine's cache thread keeps its own.
    let bound = node.keyspace.eviction.bound.load(Ordering::Relaxed);
    if bound == 0 || node.durable.is_some() || used_bytes(&node.keyspace, write_batch) <= bound {
        return Room::Enough;
    }
    // In a cluster, evictions are replicated. Without an evictor, the node drops only its own copies.
    if let Some(mut evictor) = Evictor::new(node, write_batch) {
        return evictor.admit(length);
    }
    // The sampler is moved out for the call, which borrows the whole batch.
    let mut sampler = std::mem::replace(&mut write_batch.sampler, Sampler::seeded(0));
    let limits = (bound, EVICTIONS_MAX);
    let room = evict_until(&node.keyspace, write_batch, &mut sampler, limits);
    write_batch.sampler = sampler;
    room
}

/// Refuses to add data to a process that is at its memory limit. A memory engine that evicts is exempt, because it
/// no longer grows.
#[inline]
fn check_process_memory(node: &Node, denyoom: bool) -> Result<(), &'static str> {
    if denyoom && is_short() && !node.keyspace.eviction.is_on() {
        return Err("OOM command not allowed when the process is at its memory limit.");
    }
    Ok(())
}

/// Refuses a command that may add data, if the eviction before it could not make room.
fn check_room(denyoom: bool, write_batch: &WriteBatch) -> Result<(), &'static str> {
    if denyoom && write_batch.command.found_no_room {
        return Err("OOM command not allowed when used memory > 'maxmemory'.");
    }
    Ok(())
}
