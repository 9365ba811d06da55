//! The read quorum of a node that has no copy of the key.
//!
//! That node forwards the read to the seat, and at the same time asks a second owner, the *witness*, for its digest.
//! The seat replies at once and adds its own digest. If the two are equal, two owners hold what the reply shows.
//! Otherwise the read is forwarded again without a witness, and the seat compares and repairs as usual.
//!
//! So a batch of reads takes one round trip and one message each way for each peer, whichever owners its keys have.

use super::counter::{Hedging, ReadRequest, ReadTimes as _};
use super::hedge::is_worth_waiting;
use super::read::SEAT_HEDGE_DELAY_US;
use crate::engine::Place;
use crate::engine::replication::routing_table::NodeIndex;
use crate::replication::codec::{Malformed, Purpose, ReadItem};
use crate::replication::data_plane::DataPlane;
use crate::replication::link::in_flight::Status;
use crate::types::Database;
use crate::version::wire::{Reader, put_varint};

/// An open request for a digest.
#[derive(Clone, Copy, Debug)]
pub struct Witness {
    pub(in crate::replication) request: ReadRequest,
    /// When it may be given up. It is set once the seat has answered.
    pub(in crate::replication) hedging: Option<Hedging>,
}

impl Witness {
    pub(in crate::replication) fn ask(
        plane: &mut DataPlane,
        to: NodeIndex,
        database: Database,
        place: Place,
        key: &[u8],
    ) -> Self {
        let number = plane.links.get_mut(to).compare(&ReadItem {
            purpose: Purpose::Witness,
            place,
            database,
            key,
            digest: 0,
        });
        Self {
            request: (to, number),
            hedging: None,
        }
    }

    /// Whether the answer is still worth waiting for, now that the seat has answered. It may take twice as long as the
    /// seat's, since both may have had to load the key. Later reads avoid a witness that is late.
    pub(in crate::replication) fn keep_waiting(&mut self, plane: &mut DataPlane) -> bool {
        let hedging = *self.hedging.get_or_insert_with(|| {
            let (times, now_us) = (plane.times(), plane.batch_us);
            let sent = times.sent_at_and_backlog(self.request);
            let waited_us = sent.map_or(0, |(at_us, _)| now_us.saturating_sub(at_us));
            let from_us = now_us + waited_us.min(SEAT_HEDGE_DELAY_US);
            Hedging { from_us }
        });
        is_worth_waiting(plane, self.request, hedging, 1)
    }

    /// Ends the request, and returns the digest if it has arrived and counts.
    pub(in crate::replication) fn finish(self, plane: &mut DataPlane) -> Option<u64> {
        let (to, number) = self.request;
        // As after a timeout, a request without an answer is abandoned.
        match plane.links.take_read_answer(to, number, true) {
            Status::Answered(answer) => answer.digest,
            Status::Waiting | Status::Lost | Status::Unsent => None,
        }
    }
}

/// Appends an entry to the extension `DIGESTS`. That optional field of an answer frame lists request numbers with their
/// digests, in the order of the answers.
pub(in crate::replication) fn put_digest(field: &mut Vec<u8>, number: u64, digest: u64) {
    put_varint(field, number);
    field.extend_from_slice(&digest.to_le_bytes());
}

/// Removes the first entry of the extension `DIGESTS`, if it belongs to this request.
#[inline]
pub(in crate::replication) fn take_digest(
    field: &mut &[u8],
    number: u64,
) -> Result<Option<u64>, Malformed> {
    let mut reader = Reader::new(field);
    if reader.is_empty() || reader.varint()? != number {
        return Ok(None);
    }
    let digest = reader.fixed_u64()?;
    *field = reader.rest();
    Ok(Some(digest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_of_digests_is_frozen() {
        let mut bytes = Vec::new();
        put_digest(&mut bytes, 300, 0x0102);
        assert_eq!(bytes, [0xAC, 2, 2, 1, 0, 0, 0, 0, 0, 0]);
        let mut field = bytes.as_slice();
        let taken = [299, 300, 301].map(|number| take_digest(&mut field, number));
        assert_eq!(taken, [Ok(None), Ok(Some(0x0102)), Ok(None)]);
        assert_eq!(take_digest(&mut &bytes[..9], 300), Err(Malformed));
    }
}
