//! The steps that the search puts in order, and sets of them.

use super::message::Count;
use super::reply::Value;
use super::request::{KeySet, Request};

/// A request, or a part of one, that takes effect at one instant.
pub(super) struct Step {
    /// Its request's place in the history.
    pub(super) exchange: usize,
    pub(super) role: Role,
    pub(super) database: usize,
    pub(super) request: Request,
    /// `None`: the outcome is unknown. It cannot take effect after a step on its keys that began after its end.
    pub(super) reply: Option<Value>,
    pub(super) keys: KeySet,
    /// The keys that it waits for, if it is a blocking command.
    pub(super) awaited: KeySet,
    /// The time that TIME has shown it.
    pub(super) clock_ms: Option<u64>,
    /// The numbers of subscribers that its reply shows.
    pub(super) counts: Vec<Count>,
    pub(super) from_ms: u64,
    pub(super) to_ms: u64,
    /// The steps of its pipeline that cannot follow it.
    pub(super) after: Vec<usize>,
    /// The steps that are another way to explain the same reply.
    pub(super) rivals: Vec<usize>,
    /// The WATCH that guards it.
    pub(super) watch: Option<usize>,
}

impl Step {
    pub(super) fn is_optional(&self) -> bool {
        self.reply.is_none()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Runs,
    Watches,
    /// An EXEC finds its watched key written.
    Aborts,
    /// A command finds nothing, and blocks. The next step ends its wait.
    Blocks,
    TimesOut {
        earliest_ms: u64,
    },
    /// The subscription with this number begins.
    Subscribes(usize),
    Unsubscribes(usize),
}

/// A set of positions in a list.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subset(Vec<u64>);

impl Subset {
    pub(super) fn of<T>(list: &[T], is_member: impl Fn(&T) -> bool) -> Self {
        let word = |chunk: &[T]| {
            chunk
                .iter()
                .rev()
                .fold(0, |word, it| word << 1 | u64::from(is_member(it)))
        };
        Self(list.chunks(64).map(word).collect())
    }

    pub(super) fn has(&self, index: usize) -> bool {
        self.0[index / 64] >> (index % 64) & 1 == 1
    }

    pub(super) fn remove(&mut self, index: usize) {
        self.0[index / 64] &= !(1 << (index % 64));
    }

    pub(super) fn without(&self, other: &Self) -> Self {
        let words = self.0.iter().zip(&other.0);
        Self(words.map(|(own, other)| own & !other).collect())
    }

    pub(super) fn is_within(&self, other: &Self) -> bool {
        self.0
            .iter()
            .zip(&other.0)
            .all(|(own, other)| own & !other == 0)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = usize> {
        let (mut next, mut word) = (0, 0_u64);
        std::iter::from_fn(move || {
            while word == 0 {
                word = *self.0.get(next)?;
                next += 1;
            }
            let bit = word.trailing_zeros() as usize;
            word &= word - 1;
            Some((next - 1) * 64 + bit)
        })
    }
}
