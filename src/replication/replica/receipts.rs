//! Collects the receipts and keys of the group that is arriving, and stores them in the connection's inbox.
//!
//! A *receipt* holds the reply of a forwarded write. The entry node asks for it if the seat fails before it answers
//! (see `protocol::receipts`).
//!
//! A *group* is the writes that the seat commits together. Its receipts arrive first, with the number of its last
//! operation. It is `Pending` until this node acknowledges it. It then becomes `Clean`, which confirms its replies, or
//! `Trace`, which only shows that its writes ran.

use std::sync::Arc;

use parking_lot::Mutex;

use super::Served;
use crate::node::replication::receipts::{Inbox, ReceiptGroup};
use crate::peer::Parsed;
use crate::protocol::receipts::Holding;
use crate::protocol::seat::SeatMap;
use crate::replication::codec::Malformed;
use crate::replication::codec::epochs::{DECIDED, take_epochs};
use crate::replication::codec::operations::Acknowledged;
use crate::version::wire::Reader;

#[derive(Debug, Default)]
pub(super) struct Collector {
    /// Where inquiries find the complete groups.
    inbox: Option<Arc<Mutex<Inbox>>>,
    /// The group that is arriving. Between groups, it holds `Nothing`.
    pub(super) group: ReceiptGroup,
}

impl Collector {
    /// Handles a frame of receipts. The operations of their group follow it.
    pub(super) fn begin(&mut self, frame: &Parsed<'_>) -> Result<(), Malformed> {
        if self.is_open() {
            return Err(Malformed);
        }
        let (mut reader, group) = (Reader::new(frame.body), &mut self.group);
        (group.last, group.layout) = (reader.varint()?, frame.header.layout);
        group.holding = Holding::Pending;
        let decided = frame.extensions.get(DECIDED);
        group.decided = decided.map_or(Ok(Vec::new()), take_epochs)?;
        group.receipts.extend_from_slice(reader.rest());
        Ok(())
    }

    /// Whether a group's receipts have arrived, but not yet all of its operations.
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.group.holding != Holding::Nothing
    }

    /// Stores the open group if it is complete, given that all operations up to `number` have arrived.
    #[inline]
    pub(super) fn store_if_complete(&mut self, number: u64) {
        if self.is_open() && number >= self.group.last {
            let group = std::mem::take(&mut self.group);
            if let Some(inbox) = &self.inbox {
                // `store` returns an empty group, whose buffers are reused.
                self.group = inbox.lock().store(group);
            }
        }
    }
}

impl Served {
    /// Keeps the peer's receipts in this inbox.
    pub fn with_inbox(mut self, inbox: Arc<Mutex<Inbox>>) -> Self {
        self.receipts.inbox = Some(inbox);
        self
    }

    /// Handles the end of the connection. An incomplete group is stored too: it shows that its writes ran, but does not
    /// confirm their replies.
    pub fn close(&mut self, now_us: u64) {
        // No more operations will come, so the group is stored as if its last one had arrived.
        let last = self.receipts.group.last;
        self.receipts.store_if_complete(last);
        if let Some(inbox) = &self.receipts.inbox {
            inbox.lock().close(now_us);
        }
    }

    /// Marks the acknowledged groups as clean, unless `ack` reports a refusal, a shadowed write or another seat.
    pub(super) fn acknowledge_receipts(&mut self, ack: &Acknowledged, seats: &SeatMap) {
        let has_objection = ack.has_objection();
        // The objection may concern the part of the open group that has arrived.
        if has_objection && self.receipts.is_open() {
            self.receipts.group.holding = Holding::Trace;
        }
        if let Some(inbox) = &self.receipts.inbox {
            inbox
                .lock()
                .acknowledge(ack.committed, has_objection, seats);
        }
    }
}
