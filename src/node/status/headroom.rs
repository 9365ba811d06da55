//! Refuses a large value whose copies would exceed the memory limit of the process.
//!
//! Nothing is reserved. A request is checked again as its bytes arrive, so concurrent requests see each other's buffers,
//! and a client that only announces a length takes no room.

use rustix::process::{Resource, getrlimit};

use super::doctor::words::size;
use super::memory::resident_set;
use crate::config::machine_memory;
use crate::node::Node;

/// Smaller values are not checked, because the check takes several system calls.
const CHECKED_BYTES: usize = 4 << 20;

/// The request and the record.
const BASE_COPIES: u64 = 2;

/// The blocks that a compaction reads and writes. A flush needs fewer. Either can overlap with a request.
const TREE_COPIES: u64 = 4;

/// `ulimit -d` and `-v` also count stacks, the spare capacity of buffers and the address ranges that the allocator keeps.
/// Under them, each copy counts this many times.
const MAPPED_FACTOR: u64 = 4;

impl Node {
    /// Checks that a value of `bytes` fits in memory, of which `buffered` are there already. The error is the reply.
    #[inline]
    pub(crate) fn check_headroom(&self, bytes: usize, buffered: usize) -> Result<(), String> {
        if bytes < CHECKED_BYTES {
            return Ok(());
        }
        self.check_large(bytes as u64, buffered as u64)
    }

    #[cold]
    fn check_large(&self, bytes: u64, buffered: u64) -> Result<(), String> {
        let view = self.view.load();
        // One frame for each other owner, and the buffer from which it is encoded.
        let sent = if view.alone { 0 } else { u64::from(view.n) };
        let stored = if self.is_logged() { TREE_COPIES } else { 0 };
        let copies = bytes * (BASE_COPIES + stored + sent);
        let used = resident_set().saturating_sub(buffered);
        let ulimits = [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current);
        let mapped = ulimits
            .into_iter()
            .flatten()
            .map(|limit| (copies * MAPPED_FACTOR, limit));
        let mut limits = mapped.chain([(copies, machine_memory())]);
        let Some((needed, limit)) = limits.find(|(needed, limit)| used + needed > *limit) else {
            return Ok(());
        };
        let [bytes, needed, used, limit] = [bytes, needed, used, limit].map(size);
        Err(format!(
            "OOM a value of {bytes} needs {needed} of memory, and this process uses {used} of its limit of {limit}; \
             nothing was written"
        ))
    }
}
