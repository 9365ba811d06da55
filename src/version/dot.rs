//! Dots, which identify writes, and their order under `lww`.

use std::cmp::Ordering;

use super::ActorTable;
use crate::types::{ActorIndex, Hlc};

/// The unique ID of one write to one cell. It is never reused, because each run of a process has its own actor, whose
/// hlc only increases.
///
/// The derived order (hlc, then actor index) sorts the versions in a cell. Indexes differ between nodes, so use
/// [`Dot::lww_order`] to choose a winner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    /// The time of the write. This field comes first so that the derived order is by time.
    pub hlc: Hlc,
    /// The actor that made the write.
    pub actor: ActorIndex,
}

impl Dot {
    /// The dot (actor, hlc).
    pub fn new(actor: ActorIndex, hlc: Hlc) -> Self {
        Self { hlc, actor }
    }

    /// Compares two dots under `lww`: by hlc, then by full actor ID, so that all nodes agree regardless of their
    /// indexes.
    pub fn lww_order(self, other: Self, actors: &ActorTable) -> Ordering {
        self.hlc.cmp(&other.hlc).then_with(|| {
            if self.actor == other.actor {
                return Ordering::Equal;
            }
            actors.actor(self.actor).cmp(&actors.actor(other.actor))
        })
    }
}

/// Compares two versions under `lww`: by stamp, then by dot. The stamp is the time of the *value*. EXPIRE keeps it, and
/// so never shadows a later value that it has not seen.
pub fn lww_order(a: (Hlc, Dot), b: (Hlc, Dot), actors: &ActorTable) -> Ordering {
    a.0.cmp(&b.0).then_with(|| a.1.lww_order(b.1, actors))
}
