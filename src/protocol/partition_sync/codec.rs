//! Wire format of partition sync.
//!
//! This is format version 1, frozen by `tests/fixtures/exchange_v1.hex`. The decoders never panic,
//! allocate in proportion to their input, and accept only the canonical encoding.
//!
//! ```text
//!  offer  = version (1)  kind 1  partition varint  place  end  count varint, count × (place, digest 8 bytes)
//!  answer = version (1)  kind 2  end  count varint, count × place
//!  place  = database (1), token (8 bytes)        end = 0, or 1 and a place
//! ```

use thiserror::Error;

use super::machine::PAGE_ITEMS_MAX;
use super::{Answer, Held, Offer, Place};
use crate::types::{Database, PartitionId, Token};
use crate::version::wire::{Reader, WireError, put_varint};

pub(super) const VERSION: u8 = 1;
const OFFER: u8 = 1;
const ANSWER: u8 = 2;
/// An answer from a rebuilding replica. It has its own kind, so that an older release rejects it
/// instead of counting it.
const PARTIAL_ANSWER: u8 = 3;

/// The maximum message size: a full page and its header. This is well below the frame limit.
pub const MAX_BODY_BYTES: usize = PAGE_ITEMS_MAX * 17 + 64;

/// An error in decoding a partition sync message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BadExchange {
    /// Written by a version that this build does not know.
    #[error("partition sync message of unknown version {0}")]
    Version(u8),
    /// The input is truncated, has trailing bytes, or is out of order.
    #[error("malformed partition sync message")]
    Malformed,
}

impl From<WireError> for BadExchange {
    fn from(_: WireError) -> Self {
        Self::Malformed
    }
}

pub(super) fn put_place(out: &mut Vec<u8>, place: Place) {
    out.push(place.database.0);
    out.extend_from_slice(&place.token.0.to_le_bytes());
}

pub(super) fn take_place(reader: &mut Reader<'_>) -> Result<Place, WireError> {
    Ok(Place {
        database: Database(reader.byte()?),
        token: Token(reader.fixed_u64()?),
    })
}

fn put_end(out: &mut Vec<u8>, end: Option<Place>) {
    out.push(u8::from(end.is_some()));
    if let Some(end) = end {
        put_place(out, end);
    }
}

fn take_end(reader: &mut Reader<'_>) -> Result<Option<Place>, BadExchange> {
    match reader.byte()? {
        0 => Ok(None),
        1 => Ok(Some(take_place(reader)?)),
        _ => Err(BadExchange::Malformed),
    }
}

fn begin(bytes: &[u8]) -> Result<(Reader<'_>, u8), BadExchange> {
    if bytes.len() > MAX_BODY_BYTES {
        return Err(BadExchange::Malformed);
    }
    let mut reader = Reader::new(bytes);
    let version = reader.byte()?;
    if version != VERSION {
        return Err(BadExchange::Version(version));
    }
    let kind = reader.byte()?;
    Ok((reader, kind))
}

/// Appends an offer.
pub fn encode_offer(offer: &Offer, out: &mut Vec<u8>) {
    out.extend_from_slice(&[VERSION, OFFER]);
    put_varint(out, u64::from(offer.partition.0));
    put_place(out, offer.from);
    put_end(out, offer.to);
    put_varint(out, offer.held.len() as u64);
    for held in &offer.held {
        put_place(out, held.place);
        out.extend_from_slice(&held.digest.to_le_bytes());
    }
}

/// Decodes an offer, and checks that its locations ascend and lie within its page.
pub fn decode_offer(bytes: &[u8]) -> Result<Offer, BadExchange> {
    let (mut reader, OFFER) = begin(bytes)? else {
        return Err(BadExchange::Malformed);
    };
    let partition = u16::try_from(reader.varint()?).map_err(|_| BadExchange::Malformed)?;
    let mut offer = Offer {
        partition: PartitionId(partition),
        from: take_place(&mut reader)?,
        to: take_end(&mut reader)?,
        held: Vec::new(),
    };
    let mut least = offer.from;
    for number in 0..reader.varint()? {
        let place = take_place(&mut reader)?;
        let ascends = if number == 0 {
            place >= least
        } else {
            place > least
        };
        if !ascends || offer.to.is_some_and(|to| place >= to) {
            return Err(BadExchange::Malformed);
        }
        let digest = reader.fixed_u64()?;
        offer.held.push(Held { place, digest });
        least = place;
    }
    expect_end(&reader).map(|()| offer)
}

/// Appends an answer.
pub fn encode_answer(answer: &Answer, out: &mut Vec<u8>) {
    let kind = if answer.whole { ANSWER } else { PARTIAL_ANSWER };
    out.extend_from_slice(&[VERSION, kind]);
    put_end(out, answer.compared_to);
    put_varint(out, answer.wanted.len() as u64);
    for place in &answer.wanted {
        put_place(out, *place);
    }
}

/// Decodes an answer, and checks that its locations ascend.
pub fn decode_answer(bytes: &[u8]) -> Result<Answer, BadExchange> {
    let (mut reader, kind @ (ANSWER | PARTIAL_ANSWER)) = begin(bytes)? else {
        return Err(BadExchange::Malformed);
    };
    let mut answer = Answer {
        compared_to: take_end(&mut reader)?,
        wanted: Vec::new(),
        whole: kind == ANSWER,
    };
    for _ in 0..reader.varint()? {
        let place = take_place(&mut reader)?;
        if answer.wanted.last().is_some_and(|last| *last >= place) {
            return Err(BadExchange::Malformed);
        }
        answer.wanted.push(place);
    }
    expect_end(&reader).map(|()| answer)
}

fn expect_end(reader: &Reader<'_>) -> Result<(), BadExchange> {
    if reader.is_empty() {
        Ok(())
    } else {
        Err(BadExchange::Malformed)
    }
}
