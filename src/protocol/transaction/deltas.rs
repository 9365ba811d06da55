//! The finished writes of an intent: records and deltas with their dots, as a seat sends them to its replicas.
//!
//! Frozen by `tests/fixtures/intent_v2.hex`.

use super::Key;
use super::codec::wire_struct;
use super::effect::Text;
use super::message::Replies;
use crate::record::Patch;
use crate::types::Actor;

/// One replicated write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Write {
    pub(crate) key: Key,
    /// `bytes` hold the delta of a collection, or the patch of a string. Otherwise they hold a whole record.
    pub(crate) is_delta: bool,
    /// It only writes existing members again, so WATCH and tracking clients must not notice it.
    pub(crate) is_silent: bool,
    pub(crate) bytes: Text,
}

impl Write {
    pub(crate) fn is_patch(&self) -> bool {
        self.is_delta && Patch::is(&self.bytes)
    }
}

wire_struct!(Write {
    key,
    is_delta,
    is_silent,
    bytes
});

/// All that a transaction writes in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Deltas {
    /// The ID of each actor index in the writes. The indexes are those of the preparing node.
    pub(crate) actors: Vec<(u64, Actor)>,
    pub(crate) writes: Vec<Write>,
    /// The replies of the commands that the preparing seat has replayed.
    pub(crate) replies: Replies,
}

impl Deltas {
    /// The patches among the writes, with their keys.
    pub(crate) fn patches(&self) -> impl Iterator<Item = (&Key, Patch<'_>)> {
        let all = self.writes.iter().filter(|it| it.is_patch());
        all.filter_map(|it| Some((&it.key, Patch::decode(&it.bytes).ok()?)))
    }
}

wire_struct!(Deltas {
    actors,
    writes,
    replies
});

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::codec::encode;
    use crate::protocol::transaction::TransactionId;
    use crate::protocol::transaction::ledger::Field;
    use crate::types::{Hlc, hex};

    #[test]
    fn the_format_of_a_saved_base_is_frozen() {
        let (actor, number, made) = (Actor(6), 7, Hlc(77));
        let id = TransactionId { actor, number };
        let (field, value) = (Field::Base { id, made }, Text::from(*b"base"));
        assert_eq!(
            [hex(&encode(&field)), hex(&encode(&value))].join("\n"),
            include_str!("../../../tests/fixtures/saved_base_v1.hex").trim()
        );
    }
}
