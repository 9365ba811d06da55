//! Keeps requests within the memory when they create more data than they carry.
//!
//! A request is admitted by its length. But a short one can copy a key, or run many commands. So a command checks for
//! room before it copies its sources, and a value that it builds is admitted like a request of that length. A script or
//! an EXEC also adds up what its commands have written.

use super::{Command, CommandError, Context};
use crate::node::Node;
use crate::node::status::headroom::{Meter, TRANSACTION_COPIES, check_copy};
use crate::resp::Argv;

/// What an element of a collection costs in a list of them, besides its bytes.
const ELEMENT_BYTES: usize = 32;

impl Context<'_> {
    /// Checks for room for one copy of what is in memory of these keys.
    pub(super) fn check_sources<'k>(
        &mut self,
        keys: impl IntoIterator<Item = &'k [u8]>,
    ) -> Result<(), CommandError> {
        let each = keys.into_iter().map(|key| self.keys.resident_bytes(key));
        Ok(check_copy(each.sum())?)
    }
}

/// Checks that a collection may be stored, given the length of each element.
pub(super) fn check_elements(
    node: &Node,
    lengths: impl Iterator<Item = usize>,
) -> Result<(), CommandError> {
    Ok(node
        .headroom()
        .check_value(lengths.map(|length| length + ELEMENT_BYTES).sum())?)
}

/// What the commands of one script or EXEC have added so far.
#[derive(Debug, Default)]
pub(super) struct Growth {
    meter: Meter,
    /// The size of the write batch before the last command, if that one can add data.
    bytes_before: Option<usize>,
}

impl Growth {
    /// Checks that the next command may run. One that adds no data always may.
    #[inline]
    pub(super) fn admit(
        &mut self,
        context: &Context<'_>,
        (command, argv): (&Command, Argv<'_>),
    ) -> Result<(), CommandError> {
        let adds = command.denyoom || command.publishes;
        if !adds && self.bytes_before.is_none() {
            return Ok(());
        }
        let now = context.keys.stage.batched_bytes();
        if let Some(before) = std::mem::replace(&mut self.bytes_before, adds.then_some(now)) {
            self.meter.add(now.saturating_sub(before));
        }
        if command.publishes {
            self.meter.add(argv.span());
        }
        // In place, the log and the replicas have their copies already. The buffers can still double.
        let copies = if context.is_on_copies() {
            TRANSACTION_COPIES
        } else {
            1
        };
        if adds && !self.meter.has_room(copies) {
            return Err(CommandError::text(
                "OOM the earlier commands of this request have filled the memory",
            ));
        }
        Ok(())
    }
}
