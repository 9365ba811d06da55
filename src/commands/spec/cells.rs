//! What of a large collection a command reads: the cells that its arguments name, some that stand together, or all.

use crate::commands::CommandError;
use crate::node::Locked;
use crate::record::collection::Reach;
use crate::record::{Collection, Kind};
use crate::resp::Argv;

/// What a command needs of a collection before it runs: of a large one that is on disk no more is read.
#[derive(Clone, Copy, Debug)]
pub enum Cells {
    /// All of it, if it is of a type that the command takes and is not replaced by it.
    All,
    /// Its type, its size, its deadline.
    None,
    /// Beside these the cells that arguments name.
    Named {
        /// Of this kind.
        kind: Kind,
        /// The first of them.
        first: u8,
        /// The last; −1 is the last argument.
        last: i8,
        /// Distance between them.
        step: u8,
    },
    /// What a function says, which is asked again after each read. A call that it cannot read needs nothing: the command
    /// will refuse it in the same words.
    Reach(fn(Asking<'_>) -> Result<Reach, CommandError>),
    /// What its keys need differs: a function looks at them, and names one that lacks something.
    Own(for<'a> fn(&mut Locked<'_>, Argv<'a>) -> Option<&'a [u8]>),
    /// All of one key, and of the others the members that this one has.
    Walked {
        /// The smallest one; otherwise the first.
        smallest: bool,
        /// Before these stands the key under which the result is stored.
        stores: bool,
    },
}

/// A call, and what is here of a collection under one of its keys.
#[derive(Clone, Copy, Debug)]
pub struct Asking<'a> {
    /// The call.
    pub argv: Argv<'a>,
    /// Its head at least.
    pub collection: &'a Collection,
}

impl Cells {
    /// The cells of a kind that arguments name: from the first to the last, so far apart.
    pub const fn at(kind: Kind, first: u8, last: i8, step: u8) -> Self {
        Self::Named {
            kind,
            first,
            last,
            step,
        }
    }

    /// Of an intersection.
    pub const fn common(stores: bool) -> Self {
        let smallest = true;
        Self::Walked { smallest, stores }
    }

    /// Of a difference.
    pub const fn except(stores: bool) -> Self {
        let smallest = false;
        Self::Walked { smallest, stores }
    }

    /// The kind of the cells that arguments name, and the first such argument.
    #[inline]
    pub fn first_named(self) -> Option<(Kind, usize)> {
        match self {
            Self::Named { kind, first, .. } => Some((kind, first.into())),
            _ => None,
        }
    }

    /// The cells that a call names.
    pub fn of(self, argv: Argv<'_>) -> impl Iterator<Item = (Kind, &[u8])> {
        let (kind, first, last, step) = match self {
            Self::Named {
                kind,
                first,
                last,
                step,
            } => (kind, first, last, step),
            _ => (Kind::Hash, 1, 0, 1),
        };
        let last = if last < 0 {
            argv.len().saturating_sub(usize::from(last.unsigned_abs()))
        } else {
            usize::from(last.unsigned_abs())
        };
        let places = (usize::from(first)..=last).step_by(usize::from(step.max(1)));
        places.filter_map(move |place| Some((kind, argv.get(place)?)))
    }
}
