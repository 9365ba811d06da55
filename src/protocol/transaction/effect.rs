//! Effects: what a transaction did to one key, as deterministic operations that the key's seat repeats.
//!
//! They name elements and list positions, and keep increments apart from values. So they merge with concurrent writes
//! as the commands themselves would.

use super::Key;
use crate::record::{Edit, Kind, Move};
use crate::types::WallMs;
use crate::version::wire::codec::{wire_enum, wire_struct};

/// A name or a value.
pub type Text = Box<[u8]>;

/// Parts of a string, with their offsets.
pub type Pieces = Vec<(u64, Text)>;

/// One operation on one key. Element values have their stored encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    Delete,
    Set {
        value: Text,
        expiry: Option<WallMs>,
    },
    Remove {
        kind: Kind,
        names: Vec<Text>,
    },
    Put {
        kind: Kind,
        elements: Vec<(Text, Text)>,
    },
    /// Adds `to − from` to a string, a hash field or a score.
    Increment {
        kind: Kind,
        name: Text,
        from: Text,
        to: Text,
    },
    /// The key's expiry time after the operations before it.
    Expire {
        at: Option<WallMs>,
        /// Whether the transaction set the expiry time. If not, this operation only undoes what the earlier
        /// operations do to it as a side effect.
        is_changed: bool,
    },
    /// A command that takes or returns a causal context. Only the seat knows the versions, so it runs the command
    /// again, and its reply replaces the executor's.
    Replay {
        number: u64,
        protocol: u8,
        words: Vec<Text>,
    },
    /// Sets when a hash field expires, and its value if there is one.
    ExpireField {
        name: Text,
        value: Option<Text>,
        at: Option<WallMs>,
    },
    /// Overwrites parts of a long string, if there are any, and sets its expiry time. It is the only operation on its
    /// key.
    Patch {
        pieces: Pieces,
        expiry: Option<WallMs>,
    },
    /// Gives the key a new version, because commands have changed it although the operations before this one may not.
    /// WATCH and tracking clients notice that version.
    Touch,
    /// Like `Patch`, for a string that the transaction has read and then written whole. It needs
    /// `Capability::ReleaseTen`.
    Edit {
        length: u64,
        moves: Vec<Move>,
        pieces: Pieces,
        expiry: Option<WallMs>,
    },
}

impl Operation {
    pub fn of_edit(edit: Edit<'_>, expiry: Option<WallMs>) -> Self {
        let pieces = edit
            .pieces
            .iter()
            .map(|&(at, bytes)| (at as u64, bytes.into()));
        Self::Edit {
            length: edit.length as u64,
            pieces: pieces.collect(),
            moves: edit.moves,
            expiry,
        }
    }

    /// What `Patch` or `Edit` does to a string of this length. Any other operation gives an empty edit.
    pub fn edit(&self, old_length: usize) -> Edit<'_> {
        let (Self::Patch { pieces, .. } | Self::Edit { pieces, .. }) = self else {
            return Edit::overwriting(old_length, []);
        };
        let pieces = pieces.iter().map(|(at, bytes)| (*at as usize, &**bytes));
        let mut edit = Edit::overwriting(old_length, pieces);
        if let Self::Edit { length, moves, .. } = self {
            edit.length = *length as usize;
            edit.moves.clone_from(moves);
        }
        edit
    }
}

wire_enum!(Operation {
    0 => Delete {},
    1 => Set { value, expiry },
    2 => Remove { kind, names },
    3 => Put { kind, elements },
    4 => Increment { kind, name, from, to },
    5 => Expire { at, is_changed },
    6 => Replay { number, protocol, words },
    7 => ExpireField { name, value, at },
    8 => Patch { pieces, expiry },
    9 => Touch {},
    10 => Edit { length, moves, pieces, expiry },
});

/// All that a transaction did to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effect {
    pub key: Key,
    /// The transaction found the key. The seat then applies the operations at the transaction's time, even if the key
    /// has expired since.
    pub existed: bool,
    pub operations: Vec<Operation>,
}

wire_struct!(Effect {
    key,
    existed,
    operations
});

impl Effect {
    /// The time at which a seat runs the operations. `then` is the transaction's clock reading. The key must look as it
    /// did to the transaction: still there, or already expired.
    pub fn time(&self, then: WallMs, now: WallMs) -> WallMs {
        if self.existed { then } else { now.max(then) }
    }

    /// Does it replace the whole key?
    pub fn replaces(&self) -> bool {
        let mut operations = self.operations.iter();
        operations.any(|one| matches!(one, Operation::Delete | Operation::Set { .. }))
    }

    pub fn patches(&self) -> bool {
        matches!(
            *self.operations,
            [Operation::Patch { .. } | Operation::Edit { .. }]
        )
    }

    pub fn puts(&self) -> bool {
        let mut operations = self.operations.iter();
        operations.any(|one| matches!(one, Operation::Put { .. }))
    }

    pub fn replays(&self) -> bool {
        let mut operations = self.operations.iter();
        operations.any(|one| matches!(one, Operation::Replay { .. }))
    }

    /// About how many bytes it writes.
    pub fn bytes(&self) -> usize {
        /// What an element costs beside its name and value.
        const ELEMENT_BYTES: usize = 32;
        let each = self.operations.iter().map(|operation| match operation {
            Operation::Set { value, .. } => value.len(),
            Operation::Patch { pieces, .. } | Operation::Edit { pieces, .. } => pieces
                .iter()
                .map(|(_, bytes)| bytes.len() + ELEMENT_BYTES)
                .sum(),
            Operation::Remove { names: words, .. } | Operation::Replay { words, .. } => {
                words.iter().map(|word| word.len() + ELEMENT_BYTES).sum()
            }
            Operation::Put { elements, .. } => {
                let each = elements
                    .iter()
                    .map(|(name, value)| name.len() + value.len());
                each.sum::<usize>() + elements.len() * ELEMENT_BYTES
            }
            Operation::ExpireField { name, value, .. } => {
                name.len() + value.as_ref().map_or(0, |value| value.len()) + ELEMENT_BYTES
            }
            Operation::Delete
            | Operation::Touch
            | Operation::Increment { .. }
            | Operation::Expire { .. } => ELEMENT_BYTES,
        });
        self.key.name.len() + each.sum::<usize>()
    }

    /// The elements of the stored key that it touches. Those that it puts after a `Delete` are not among them.
    pub fn elements(&self) -> Vec<(Kind, &[u8])> {
        let mut all = Vec::new();
        for operation in &self.operations {
            match operation {
                Operation::Delete => break,
                Operation::Remove { kind, names } => {
                    all.extend(names.iter().map(|name| (*kind, &**name)));
                }
                Operation::Put { kind, elements } => {
                    all.extend(elements.iter().map(|(name, _)| (*kind, &**name)));
                }
                Operation::Increment { kind, name, .. } if *kind != Kind::String => {
                    all.push((*kind, name));
                }
                Operation::ExpireField { name, .. } => all.push((Kind::Hash, name)),
                _ => {}
            }
        }
        all
    }
}
