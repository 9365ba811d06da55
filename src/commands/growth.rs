//! Keeps requests within the memory and the disk when they create more data than they carry.
//!
//! A request is admitted by its length. But a short one can copy a key, or run many commands. So a command checks for
//! room before it copies its sources, and a value that it builds is admitted like a request of that length. A script or
//! an EXEC also adds up what its commands have written.

use super::{Command, CommandError, Context};
use crate::engine::memory::headroom::{Meter, TRANSACTION_COPIES, check_copy};
use crate::engine::storage::room::DiskRoom;
use crate::node::headroom::Headroom;
use crate::resp::Argv;

/// What an element of a collection costs in a list of them, besides its bytes.
const ELEMENT_BYTES: usize = 32;

impl<'a> Context<'a> {
    /// The checks for the values that this command writes.
    #[inline]
    pub(super) fn room(&self) -> Room<'a> {
        Room {
            memory: self.node.headroom(),
            // The seat checks its own disk for what a command writes on copies.
            disk: if self.is_on_copies() {
                DiskRoom::default()
            } else {
                self.node.engine().disk_room(self.keys.batch)
            },
        }
    }

    /// Checks that a key may get a new TTL. That writes a string again.
    #[inline]
    pub(super) fn check_new_ttl(&mut self, key: &[u8]) -> Result<(), CommandError> {
        Ok(self
            .room()
            .check_rewrite(self.keys.inspector().record_len(key))?)
    }

    /// Checks for room for one copy of what is in memory of these keys.
    pub(super) fn check_sources<'k>(
        &mut self,
        keys: impl IntoIterator<Item = &'k [u8]>,
    ) -> Result<(), CommandError> {
        let each = keys
            .into_iter()
            .map(|key| self.keys.inspector().decoded_bytes(key));
        Ok(check_copy(each.sum())?)
    }
}

/// Checks a command's values against the free memory and disk space. Each error is the reply.
#[derive(Clone, Copy)]
pub(super) struct Room<'n> {
    memory: Headroom<'n>,
    disk: DiskRoom<'n>,
}

impl Room<'_> {
    /// For a value that the command has built.
    #[inline]
    pub(super) fn check_value(self, bytes: usize) -> Result<(), String> {
        self.memory.check_value(bytes)?;
        self.disk.check(bytes)
    }

    /// For a change up to the offset `end` in a string of `before` bytes.
    #[inline]
    pub(super) fn check_growth(self, before: usize, end: usize) -> Result<(), String> {
        self.memory.check_growth(before, end)?;
        self.disk.check(before.max(end))
    }

    /// For stored values that get a new version.
    #[inline]
    pub(super) fn check_rewrite(self, bytes: usize) -> Result<(), String> {
        self.disk.check(bytes)
    }

    /// For a collection, given the length of each element.
    pub(super) fn check_elements(self, lengths: impl Iterator<Item = usize>) -> Result<(), String> {
        self.check_value(lengths.map(|length| length + ELEMENT_BYTES).sum())
    }
}

/// A command that adds no data counts only if it writes this much beyond its own words, as HEXPIRE of a long value and
/// a script can. So a request can delete any number of keys when the memory is full.
const REWRITE_BYTES: usize = 1 << 10;

/// The copies of a command's words in a write batch, and of a message in place on a cluster.
const BATCH_COPIES: usize = 4;

/// The most that a script without a time limit may add to a write batch. One more command must fit a group of the log,
/// which holds 4 GB.
const BATCH_BYTES_MAX: usize = 1 << 30;

/// What the commands of one script or EXEC have added so far.
#[derive(Debug, Default)]
pub(super) struct Growth {
    meter: Meter,
    /// Set if the last command can write or publish.
    last: Option<Begun>,
    /// A command that adds no data has counted.
    has_rewritten: bool,
    counts_every_write: bool,
}

#[derive(Debug)]
struct Begun {
    /// The size of the write batch before the command.
    bytes_before: usize,
    /// The command does not count up to this growth.
    free_bytes: usize,
}

impl Growth {
    /// For a script that no time limit ends. Even small writes that add no data would fill its batch without bound.
    pub(super) fn count_every_write(&mut self) {
        (self.counts_every_write, self.has_rewritten) = (true, true);
    }

    /// Checks that the next command may run. A read always may.
    #[inline]
    pub(super) fn admit(
        &mut self,
        context: &mut Context<'_>,
        command: &Command,
        argv: Argv<'_>,
    ) -> Result<(), CommandError> {
        let adds = command.denyoom || command.publishes;
        let acts = adds || command.write;
        if !acts && self.last.is_none() {
            return Ok(());
        }
        let now = context.keys.batch.batched_bytes();
        if let Some(last) = self.last.take() {
            let grown = now.saturating_sub(last.bytes_before);
            if grown > last.free_bytes {
                self.meter.add(grown);
                self.has_rewritten |= last.free_bytes > 0;
            }
        }
        if !acts {
            return Ok(());
        }
        let is_on_copies = context.is_on_copies();
        // In place, the log and the replicas have their copies already. The buffers can still double.
        let copies = if is_on_copies { TRANSACTION_COPIES } else { 1 };
        if (adds || self.has_rewritten) && !self.meter.has_room(copies)
            || self.counts_every_write && context.keys.batch.waiting_bytes() > BATCH_BYTES_MAX
        {
            return Err(CommandError::text(
                "OOM the earlier commands of this request have filled the memory",
            ));
        }
        if (command.denyoom || self.has_rewritten) && !context.room().disk.holds_batch() {
            return Err(CommandError::text(
                "MISCONF the earlier commands of this request have filled the disk",
            ));
        }
        if command.publishes {
            let is_sent = !is_on_copies && !context.node.routing().alone;
            context.keys.batch.command.message_bytes +=
                argv.span() * if is_sent { BATCH_COPIES } else { 1 };
        }
        let free_bytes = if adds || self.counts_every_write {
            0
        } else {
            REWRITE_BYTES + BATCH_COPIES * argv.span()
        };
        self.last = Some(Begun {
            bytes_before: now,
            free_bytes,
        });
        Ok(())
    }
}
