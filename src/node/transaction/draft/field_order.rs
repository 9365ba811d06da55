//! Makes the seat list a hash's fields in the same order as the copy.
//!
//! A field has two times (`record/collection/memory/order.rs`). It is listed by that of its creation, and a TTL moves it
//! to that of its value. The seat assigns its own times, so an effect must repeat both kinds of event in their order.

use super::Marks;
use crate::protocol::transaction::effect::{Operation, Text};
use crate::record::collection::FIELD_DEADLINE_MAX;
use crate::record::{Collection, Kind};
use crate::types::{ColdSort as _, Hlc};

/// One write of an effect.
pub(super) struct Write {
    pub(super) kind: Kind,
    pub(super) name: Text,
    /// The earlier value of an element that was only incremented.
    pub(super) before: Option<Text>,
    /// The write only creates a field. A later one gives it its value.
    pub(super) is_placeholder: bool,
}

/// The copy of a hash at the end of an effect.
#[derive(Clone, Copy)]
pub(super) struct FieldOrder<'c> {
    pub(super) hash: &'c Collection,
    /// The time at which the effect began.
    pub(super) since: Hlc,
}

impl FieldOrder<'_> {
    /// The operations that must precede the writes, for fields that would otherwise keep their old places.
    pub(super) fn moves(self, marks: &Marks) -> Vec<Operation> {
        let (mut moves, mut names) = (Vec::new(), Vec::new());
        for name in marks.displaced.union(&marks.retimed) {
            let field = self.hash.element(Kind::Hash, name);
            let Some(field) = field.filter(|it| it.deadline().is_none()) else {
                continue;
            };
            if field.created() <= self.since {
                // It has had a TTL meanwhile.
                moves.push(Operation::ExpireField {
                    name: name.clone(),
                    value: None,
                    at: Some(FIELD_DEADLINE_MAX),
                });
            } else if marks.is_put(name) {
                names.push(name.clone());
            }
        }
        let kind = Kind::Hash;
        moves.extend((!names.is_empty()).then_some(Operation::Remove { kind, names }));
        moves
    }

    /// Sorts the writes by time. A new field gets a placeholder if another write came before its last one.
    pub(super) fn sorted(self, writes: Vec<Write>) -> Vec<Write> {
        if writes.len() < 2 {
            return writes;
        }
        let mut timed = Vec::with_capacity(writes.len());
        for write in writes {
            let field = self.hash.element(write.kind, &write.name);
            let (created, written) = field
                .map(|it| (it.created(), it.value_time()))
                .unwrap_or_default();
            if self.since < created && created < written {
                let placeholder = Write {
                    kind: write.kind,
                    name: write.name.clone(),
                    before: None,
                    is_placeholder: true,
                };
                timed.push((created, placeholder));
            }
            timed.push((written.max(created), write));
        }
        timed.cold_sort_by_key(|(at, _)| *at);
        let mut sorted: Vec<Write> = Vec::with_capacity(timed.len());
        for (_, write) in timed {
            sorted.pop_if(|last| last.is_placeholder && last.name == write.name);
            sorted.push(write);
        }
        sorted
    }
}

impl Marks {
    /// Whether a hash field was put or removed.
    pub(super) fn is_put(&self, field: &Text) -> bool {
        self.elements.get(&(Kind::Hash, field.clone())) == Some(&None)
    }
}
