//! Refuses a large value whose copies would exceed the memory limit of the process.
//!
//! No memory is set aside. A request or frame is checked again as its bytes arrive, so concurrent ones see each other's
//! buffers, and a client that only announces a length takes no room.

use rustix::process::{Resource, getrlimit};

use super::doctor::words::size;
use super::memory::{allocated, resident_set};
use crate::config::machine_memory;
use crate::node::{AHEAD_BYTES, Node};

/// Smaller values are not checked, because the check takes several system calls.
const CHECKED_BYTES: usize = 4 << 20;

/// The most copies that a write holds on any node. A flush has three: the record, its block, and the compressed block.
const COPIES: u64 = 3;

/// The copies at the seat of a write that runs as a transaction.
const TRANSACTION_COPIES: u64 = 10;

/// `ulimit -d` and `-v` also count stacks, the spare capacity of buffers and the address ranges that the allocator keeps.
/// Under them, each copy counts this many times.
const MAPPED_FACTOR: u64 = 4;

/// Spare room in a buffer, so that the small arguments after a value do not double it.
const SPARE_BYTES: usize = 256 << 10;

impl Node {
    /// Checks that a command may build a value of `bytes`. The error is the reply.
    #[inline]
    pub(crate) fn check_headroom(&self, bytes: usize) -> Result<(), String> {
        self.admit_request(&mut Vec::new(), bytes, 0)
    }

    /// Checks that a client's request of `bytes` fits, and makes room in `buffer` for those that are `missing`.
    #[inline]
    pub(crate) fn admit_request(
        &self,
        buffer: &mut Vec<u8>,
        bytes: usize,
        missing: usize,
    ) -> Result<(), String> {
        if bytes < CHECKED_BYTES {
            return Ok(());
        }
        // Each margin also lets a replica with equal memory accept what its peer has accepted.
        let is_alone = self.view.load().alone;
        let has_strong = self.keyspace.policies.load().has_strong();
        let copies = if !is_alone && (has_strong || self.has_only_safe_writes()) {
            // The request is incomplete, so it may be such a write.
            TRANSACTION_COPIES + 1
        } else if self.is_logged() {
            // The compaction of an earlier value can overlap with this one.
            2 * COPIES
        } else {
            // A forwarding node keeps the request while it merges its own copy.
            COPIES + u64::from(!is_alone)
        };
        admit(buffer, bytes, missing, copies)
    }

    /// Like [`Self::admit_request`], for a peer's frame whose start is in `buffer`.
    pub(crate) fn admit_frame(&self, buffer: &mut Vec<u8>, missing: usize) -> Result<(), String> {
        let bytes = buffer.len() + missing;
        if bytes < CHECKED_BYTES {
            return Ok(());
        }
        // The cache can still hold the record during its compaction.
        admit(buffer, bytes, missing, COPIES + u64::from(self.is_logged()))
    }
}

#[cold]
fn admit(buffer: &mut Vec<u8>, bytes: usize, missing: usize, copies: u64) -> Result<(), String> {
    let needed = bytes as u64 * copies;
    let refusal = |needed: u64, why: &str| {
        let [bytes, needed] = [bytes as u64, needed].map(size);
        format!("OOM a value of {bytes} needs {needed} of memory, {why}; nothing was written")
    };
    let check = |needed: u64, used: u64, limit: u64| {
        if used + needed <= limit {
            return Ok(());
        }
        let [used, limit] = [used, limit].map(size);
        Err(refusal(
            needed,
            &format!("and this process uses {used} of its limit of {limit}"),
        ))
    };
    let resident = resident_set().saturating_sub(buffer.len() as u64);
    let ulimits = [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current);
    if let Some(limit) = ulimits.into_iter().flatten().min() {
        let mapped = allocated().saturating_sub(buffer.capacity() as u64);
        check(needed * MAPPED_FACTOR, mapped.max(resident), limit)?;
    }
    check(needed, resident, machine_memory())?;
    // Size the buffer once, because each doubling copies it.
    if buffer.len() >= AHEAD_BYTES && buffer.capacity() - buffer.len() < missing {
        let reserved = buffer.try_reserve(missing + SPARE_BYTES);
        reserved.map_err(|_| refusal(needed, "which the system has refused"))?;
    }
    Ok(())
}
