//! The ledger of a partition: a hidden hash with one field for each intent and each decision.
//!
//! It is replicated, repaired and moved like any key, so a new seat finds what the old one has prepared.
//!
//! ```text
//!   field    tag: 0 intent, 1 decision | transaction ID | for a decision: the seat's epoch
//!   value    version 1 | Intent or Decision
//! ```
//!
//! Frozen by `tests/fixtures/transaction_v1.hex`.

use super::codec::{self, Wire, wire_enum, wire_struct};
use super::effect::{Effect, Operation, Text};
use super::{LockId, TransactionId, Verdict};
use crate::protocol::seat::Epoch;
use crate::types::{Actor, Hlc, PartitionId, WallMs};

/// The name of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    Intent {
        id: TransactionId,
    },
    /// Each epoch has its own field, so that concurrent decisions stay side by side.
    Decision {
        id: TransactionId,
        epoch: Epoch,
    },
}

impl Field {
    /// The field of a verdict that is known to be final. Its epoch is above that of every seat.
    pub(crate) fn conclusion(id: TransactionId) -> Self {
        let epoch = Epoch::forgotten(Hlc(u64::MAX));
        Self::Decision { id, epoch }
    }
}

wire_enum!(Field {
    0 => Intent { id },
    1 => Decision { id, epoch },
});

/// The written partitions of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Participants {
    /// The partition whose ledger holds the decision.
    pub(crate) home: PartitionId,
    pub(crate) all: Vec<PartitionId>,
    /// See [`Terms::is_sloppy`](super::message::Terms::is_sloppy).
    pub(crate) is_sloppy: bool,
    pub(crate) is_strong: bool,
}

wire_struct!(Participants { home, all } with mode);

/// An effect, and the state of its key when it was prepared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Prepared {
    pub(crate) effect: Effect,
    pub(crate) fingerprint: u64,
    /// The key's causal history, if the effect replaces the key. A late apply supersedes only this.
    pub(crate) history: Text,
}

wire_struct!(Prepared {
    effect,
    fingerprint,
    history
});

/// The effects of a prepared transaction in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Intent {
    /// The locks of the written keys. They come first in the encoding, so that a command can check them without
    /// decoding the rest.
    pub(crate) locks: Vec<LockId>,
    pub(crate) participants: Participants,
    /// The transaction's clock reading.
    pub(crate) now: WallMs,
    /// The seat that prepared it, and that seat's hybrid time.
    pub(crate) actor: Actor,
    pub(crate) hlc: Hlc,
    /// A seated node has prepared it. An unseated node must not apply it: that node could have missed an earlier
    /// apply, and the writes that followed. Release 0.2.0 sets this only for increments.
    pub(crate) needs_seat: bool,
    pub(crate) effects: Vec<Prepared>,
}

wire_struct!(Intent {
    locks,
    participants,
    now,
    actor,
    hlc,
    needs_seat,
    effects
});

impl Intent {
    /// The first and the last of the timestamps that its seat has reserved for elements. Every release must compute the
    /// same range.
    pub(crate) fn reserved(&self) -> Option<(Hlc, Hlc)> {
        let operations = self.effects.iter().flat_map(|one| &one.effect.operations);
        let count: u64 = operations.map(Operation::reserved_dots).sum();
        (count > 0).then(|| (self.hlc.next(), Hlc(self.hlc.0.saturating_add(count))))
    }

    /// The locks of an encoded intent. One that does not decode has none.
    pub(crate) fn locks(encoded: &[u8]) -> impl Iterator<Item = LockId> {
        codec::open(encoded).into_iter().flat_map(|mut reader| {
            let count = u64::take(&mut reader).unwrap_or(0);
            (0..count).map_while(move |_| LockId::take(&mut reader).ok())
        })
    }
}

/// How a transaction ends, and which partitions must learn it before the decision may be deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Decision {
    pub(crate) verdict: Verdict,
    pub(crate) participants: Participants,
}

wire_struct!(Decision {
    verdict,
    participants
});

impl Decision {
    /// The decision on a pop, which has one participant.
    pub(crate) fn of_pop(home: PartitionId, verdict: Verdict) -> Self {
        let participants = Participants {
            home,
            all: vec![home],
            is_sloppy: false,
            is_strong: false,
        };
        Self {
            verdict,
            participants,
        }
    }
}

/// The verdict that the home's seat must store and answer, as a Paxos proposer would choose it: the one of the highest
/// epoch, or else the proposal. A commit needs the home's own intent. Without it the transaction was aborted, and the
/// decision has been deleted since.
pub(crate) fn decide(
    stored: impl Iterator<Item = (Epoch, Verdict)>,
    proposal: Verdict,
    has_intent: bool,
) -> Verdict {
    match stored.max_by_key(|(epoch, _)| *epoch) {
        Some((_, verdict)) => verdict,
        None if has_intent => proposal,
        None => Verdict::Abort,
    }
}
