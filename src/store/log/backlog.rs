//! Buffers the commit log's writes while the disk is full. `Log` queues them here, and `Log::resume` writes them.
//!
//! Unlike a failed fsync, a write to a full disk leaves a known state: the file ends with a prefix of the bytes. The
//! rest waits here, and every later append queues behind it. The files therefore always hold a prefix of the log, and a
//! crash leaves an ordinary torn tail.

use std::collections::VecDeque;
use std::io;

use super::scan::segment_name;
use super::sync::Synced;
use crate::store::disk::{Disk, DiskFile};

/// The node refuses writes while there is a backlog, so it holds little more than the groups that were in flight.
/// Beyond this size the log fails.
const BYTES_MAX: usize = 1 << 30;

/// The unwritten end of the log, oldest segment first.
pub(super) struct Backlog<F> {
    tails: VecDeque<Tail<F>>,
    /// The last group that is entirely in the files.
    pub(super) written: Synced,
}

/// The unwritten end of one segment.
struct Tail<F> {
    file: F,
    segment: u64,
    /// Where `bytes` belong in the file. Some of them may be there already.
    offset: u64,
    bytes: Vec<u8>,
}

impl<F: DiskFile> Backlog<F> {
    pub(super) fn after(written: Synced) -> Self {
        let tails = VecDeque::new();
        Self { tails, written }
    }

    /// Queues bytes that belong at `offset` of a segment, directly after those queued before.
    pub(super) fn push(
        &mut self,
        file: &F,
        segment: u64,
        offset: u64,
        parts: [&[u8]; 2],
    ) -> io::Result<()> {
        let queued: usize = self.tails.iter().map(|tail| tail.bytes.len()).sum();
        if queued > BYTES_MAX {
            return Err(io::Error::other("too much data waits for a full disk"));
        }
        match self.tails.back_mut() {
            Some(tail) if tail.segment == segment => {
                for part in parts {
                    tail.bytes.extend_from_slice(part);
                }
            }
            _ => self.tails.push_back(Tail {
                file: file.clone(),
                segment,
                offset,
                bytes: parts.concat(),
            }),
        }
        Ok(())
    }

    /// The segment file that the written part of the log ends in.
    pub(super) fn file(&self) -> Option<&F> {
        self.tails.front().map(|tail| &tail.file)
    }

    /// Writes everything. After an error for lack of room, the next call continues where this one stopped.
    pub(super) fn write<D: Disk<File = F>>(&mut self, disk: &D) -> io::Result<()> {
        while let Some(tail) = self.tails.front() {
            let length = disk.length(&segment_name(tail.segment))?;
            let done = length.checked_sub(tail.offset);
            let rest = done.and_then(|done| tail.bytes.get(done as usize..));
            let rest = rest.ok_or_else(|| io::Error::other("its length has changed"))?;
            tail.file.append([rest, &[]])?;
            // A sealed segment is durable before the next one gets a byte. The error is wrapped so that it never
            // counts as lack of room: an fsync must not be retried.
            if self.tails.len() > 1 {
                tail.file.sync().map_err(io::Error::other)?;
            }
            self.tails.pop_front();
        }
        Ok(())
    }
}
