//! Why a step or a transaction has failed. The variants steer restarts, and the texts are for clients and the wire.
//!
//! A peer sends an error as its text. Only this file turns a text into a variant, so the texts are part of the peer
//! protocol, and must not change.

use std::borrow::Cow;
use std::fmt;

use crate::resp::{ErrorCode, NO_OWNER, previous_codes};
use crate::version::wire::Reader;
use crate::version::wire::codec::{DecodeError, Wire, put_bytes};

// Commands outside transactions fail with these too.
pub const CONTENDED: &str = "TRYAGAIN a key is locked by another transaction; nothing was written";
pub const SEAT_MOVING: &str = "TRYAGAIN the partition is changing its seat; nothing was written";
pub const NO_MAJORITY: &str =
    "CLUSTERDOWN a majority of this strong key's owners cannot be reached; nothing was written";
pub const UNDECIDABLE: &str = "CLUSTERDOWN too few owners of a key can be reached for a write that decides; \
    nothing was written";
const UNDECIDABLE_SPREAD: &str = "CLUSTERDOWN too few owners of a key can be reached for a write that decides \
    (keys with one hash tag have the same owners); nothing was written";
pub const UNREACHABLE: &str =
    "CLUSTERDOWN the node that keeps this key cannot be reached; nothing was written";

/// The error of a step, an attempt or a job. It is the client's reply, should the executor give up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionError {
    /// The locks were not granted in time, or were lost.
    Contended,
    /// A seat's answer instead of `Contended` if the lock's holder still has its lease. The executor then waits longer.
    Held,
    /// A seat or its replicas did not answer before anything was decided.
    Unanswered,
    /// A seat's answer instead of `Unanswered` if it was too busy to begin a step in time. The executor then tries
    /// longer.
    BeganLate,
    /// The answer to a step that is not sloppy, if its coordinator may lack an earlier decision. The executor restarts
    /// a transaction that merges with `Terms::is_sloppy`. One that decides waits.
    Unseated,
    /// The answer of a node that is not, or not yet, the partition's seat.
    SeatMoving,
    /// A seat's answer to an ordinary transaction that uses a strong key. The executor restarts it with
    /// `Terms::is_strong`.
    StrongKey,
    /// No majority of a strong key's owners is reachable.
    NoMajority,
    /// Too few owners are reachable for a write that decides. Only its executor says so.
    Undecidable {
        /// Its keys are in several partitions.
        is_spread: bool,
    },
    /// It has writes and messages, and too few peers know that its node publishes. Only its executor says so.
    Unregistered,
    /// A key's value is unknown: the seat may lack it, and no owner has answered.
    NoOwner,
    /// Any other error, such as a full disk or an unmet quorum. Only `From<String>` builds it.
    Other { code: ErrorCode, text: Box<str> },
}

impl TransactionError {
    /// The variants that have a fixed text.
    const FIXED: [Self; 12] = [
        Self::Contended,
        Self::Held,
        Self::Unanswered,
        Self::BeganLate,
        Self::Unseated,
        Self::SeatMoving,
        Self::StrongKey,
        Self::NoMajority,
        Self::Undecidable { is_spread: false },
        Self::Undecidable { is_spread: true },
        Self::Unregistered,
        Self::NoOwner,
    ];

    pub fn text(&self) -> &str {
        match self {
            Self::Contended => CONTENDED,
            Self::Held => "TRYAGAIN a key is locked by a running transaction; nothing was written",
            Self::Unanswered => {
                "TRYAGAIN a node of the transaction did not answer in time; nothing was written"
            }
            Self::BeganLate => {
                "TRYAGAIN a node of the transaction was busy for too long; nothing was written"
            }
            Self::Unseated => {
                "TRYAGAIN a partition of the transaction has no seat; nothing was written"
            }
            Self::SeatMoving => SEAT_MOVING,
            Self::StrongKey => "TRYAGAIN a key of the transaction is strong; nothing was written",
            Self::NoMajority => NO_MAJORITY,
            Self::Undecidable { is_spread: false } => UNDECIDABLE,
            Self::Undecidable { is_spread: true } => UNDECIDABLE_SPREAD,
            Self::Unregistered => {
                "CLUSTERDOWN too few nodes can be reached for the messages of this write; nothing was written"
            }
            Self::NoOwner => NO_OWNER,
            Self::Other { text, .. } => text,
        }
    }

    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Contended
            | Self::Held
            | Self::Unanswered
            | Self::BeganLate
            | Self::Unseated
            | Self::SeatMoving
            | Self::StrongKey => ErrorCode::TryAgain,
            Self::NoMajority | Self::Undecidable { .. } | Self::Unregistered | Self::NoOwner => {
                ErrorCode::ClusterDown
            }
            Self::Other { code, .. } => *code,
        }
    }

    /// The error in an encoded reply, if it is one.
    pub fn of_reply(reply: &[u8]) -> Option<Self> {
        let text = reply.strip_prefix(b"-")?.trim_ascii_end();
        Some(String::from_utf8_lossy(text).into_owned().into())
    }

    /// Whether the transaction may still commit.
    pub fn is_in_doubt(&self) -> bool {
        self.code() == ErrorCode::NoWriteQuorum
    }

    /// Whether a write was refused for overload, or for want of a seat or of replicas.
    pub fn is_unavailable_for_writes(&self) -> bool {
        matches!(self.code(), ErrorCode::ClusterDown | ErrorCode::TryAgain)
    }
}

impl From<String> for TransactionError {
    fn from(text: String) -> Self {
        let fixed = Self::FIXED.into_iter().find(|it| it.text() == text);
        fixed.unwrap_or_else(|| Self::Other {
            code: ErrorCode::of(&text),
            text: text.into(),
        })
    }
}

impl From<&str> for TransactionError {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl fmt::Display for TransactionError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.text())
    }
}

impl Wire for TransactionError {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.text().as_bytes());
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let text = String::take(reader)?;
        Ok(match previous_codes::to_current(text.as_bytes()) {
            Cow::Borrowed(_) => text.into(),
            Cow::Owned(current) => String::from_utf8(current)
                .map_err(|_| DecodeError::NotCanonical)?
                .into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::version::wire::codec::{decode, encode};

    #[test]
    fn an_error_travels_as_its_text_and_arrives_as_its_variant() {
        for error in TransactionError::FIXED.into_iter().chain(["OOM no".into()]) {
            let bytes = encode(&error);
            assert_eq!(bytes, encode(&error.to_string()));
            assert_eq!(decode(&bytes), Ok(error.clone()));
            assert_eq!(error.code(), ErrorCode::of(error.text()));
            let reply = format!("-{error}\r\n");
            assert_eq!(TransactionError::of_reply(reply.as_bytes()), Some(error));
        }
        assert_eq!(TransactionError::of_reply(b"+OK\r\n"), None);
    }

    #[test]
    fn the_codes_of_the_previous_release_are_translated() {
        let bytes = encode(&"NOQUORUM R=2 not met".to_owned());
        let error: TransactionError = decode(&bytes).expect("decodes");
        assert_eq!(error.text(), "CLUSTERDOWN R=2 not met");
        assert_eq!(error.code(), ErrorCode::NoReadQuorum);
    }
}
