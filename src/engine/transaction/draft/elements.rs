//! Builds the operations with which a seat repeats what a transaction has done to the elements of one key.
//!
//! The commands have run on a copy of the key. The *marks* name the elements that they have touched, and the copy has
//! the final values. The operations come in four groups, in this order:
//!
//! 1. Removals. They are first because the key may have been emptied and recreated with another type.
//! 2. Moves, which take hash fields out of their old places in the listing order (`field_order`).
//! 3. Puts and increments. Consecutive puts share one operation.
//! 4. TTL changes of hash fields that were not put. They are last because an increment may create the field.
//!
//! A key is *replaced* if a command has deleted or overwritten all of it. The caller then deletes it before these
//! operations. It is *filled* if a large collection has replaced it in one step, without a mark for each element.
//!
//! A *placeholder* is a put of an empty value, which only gives a new hash field its place in the listing order:
//!
//! ```text
//! commands     HSET h a 1; HSET h b 2; HSET h a 3; HDEL h c
//! marks        a, b, c
//! operations   Remove [c], Put [a = ""], Put [b = 2, a = 3]
//! ```

use std::collections::BTreeMap;

use super::field_order::{FieldOrder, Write};
use super::{Marks, zero};
use crate::engine::Locked;
use crate::protocol::transaction::effect::{Operation, Text};
use crate::record::collection::ElementRef;
use crate::record::{Collection, Kind, stream};
use crate::types::{Hlc, WallMs};

/// Returns the operations for the key `name`. `string` is its value if it is a string counter, which is marked like a
/// single element. The marks began at the time `since`.
pub(super) fn element_operations(
    keys: &mut Locked<'_>,
    name: &[u8],
    mut marks: Marks,
    since: Hlc,
    string: Option<&[u8]>,
) -> Vec<Operation> {
    let collection = keys.shown_collection(name).ok().flatten();
    // The marks do not list the elements of a filled collection, so all of them count as touched.
    if let Some(all) = collection.filter(|_| marks.is_filled)
        && let Some(kind) = all.kinds().next()
    {
        // Without a listing order, field TTLs or increments, one put says everything.
        if !all.keeps_order(kind) && all.field_ttls().summary().is_none() && marks.bases.is_empty()
        {
            return vec![put_of_all(all, kind)];
        }
        let names = all.elements(kind, 0..usize::MAX).map(ElementRef::name);
        let touched = names.map(|name| ((kind, Text::from(&*name)), None));
        marks.elements.extend(touched);
    }
    let hash = collection.filter(|all| all.count(Kind::Hash) > 0);
    let order = hash.map(|hash| FieldOrder { hash, since });
    // A replaced key is deleted first, so its fields have no old places.
    let moves = order
        .filter(|it| !marks.is_replaced && it.hash.keeps_order(Kind::Hash))
        .map(|it| it.moves(&marks));
    let copy = FinalCopy {
        collection,
        string,
        is_replaced: marks.is_replaced,
        bases: std::mem::take(&mut marks.bases),
    };
    let ttl_changes = copy.ttl_changes(&marks);
    let (removed, writes) = copy.removals_and_writes(in_write_order(marks, order));
    removed
        .into_iter()
        .map(|(kind, names)| Operation::Remove { kind, names })
        .chain(moves.into_iter().flatten())
        .chain(writes)
        .chain(ttl_changes)
        .collect()
}

/// Lists the touched elements in the order in which the seat must give them their dots.
///
/// A hash repeats the order of its copy. For other types, the puts precede the increments, and so share one operation.
/// A *summary* of a stream is an element whose value implies that others exist. It needs a later dot than those, so
/// that a replica which lacks them sees a gap in its history.
fn in_write_order(marks: Marks, order: Option<FieldOrder<'_>>) -> Vec<Write> {
    let touched = marks.elements.into_iter();
    let writes = touched.map(|((kind, name), before)| Write {
        kind,
        name,
        before,
        is_placeholder: false,
    });
    let mut writes: Vec<Write> = writes.collect();
    if let Some(order) = order {
        return order.sorted(writes);
    }
    writes.sort_by_cached_key(|it| {
        let is_increment = it.before.is_some();
        let is_summary = it.kind == Kind::Stream && stream::name::is_summary(&it.name);
        (is_increment, is_summary)
    });
    writes
}

/// The names of the removed elements, by type.
type Removed = BTreeMap<Kind, Vec<Text>>;

/// The copy of a key after the commands. It holds nothing if they have removed its last element.
struct FinalCopy<'c> {
    collection: Option<&'c Collection>,
    string: Option<&'c [u8]>,
    is_replaced: bool,
    /// See [`Marks::bases`].
    bases: BTreeMap<(Kind, Text), Option<Text>>,
}

impl FinalCopy<'_> {
    /// The value to write for an element. `None`: the element was removed.
    fn value(&self, write: &Write) -> Option<Text> {
        match write.kind {
            _ if write.is_placeholder => Some(Text::default()),
            Kind::String => self.string.map(Text::from),
            kind => {
                let element = self.collection?.element(kind, &write.name)?;
                Some(element.with_value(|value| Text::from(value)))
            }
        }
    }

    /// The expiry time of a hash field.
    fn deadline(&self, field: &[u8]) -> Option<WallMs> {
        self.collection?.field_ttls().deadline(field)
    }

    /// Groups 1 and 3: sorts out the removed elements, and turns the others into operations, in the given order.
    fn removals_and_writes(&self, touched: Vec<Write>) -> (Removed, Vec<Operation>) {
        let (mut removed, mut writes) = (Removed::new(), Vec::<Operation>::new());
        let mut was_placeholder = false;
        for write in touched {
            let follows_placeholder = std::mem::replace(&mut was_placeholder, write.is_placeholder);
            let (value, kind, name) = (self.value(&write), write.kind, write.name);
            let Some(to) = value else {
                // A replaced key or a string is deleted whole, so its elements need no removal.
                if !self.is_replaced && kind != Kind::String {
                    removed.entry(kind).or_default().push(name);
                }
                continue;
            };
            let element = (kind, name);
            let base = self.bases.get(&element).filter(|_| !write.is_placeholder);
            let (_, name) = element;
            if let Some(base) = base {
                if base.is_none() && !self.is_replaced && kind != Kind::String {
                    removed.entry(kind).or_default().push(name.clone());
                }
                writes.extend(self.restarted_counter(kind, name, base.clone(), to));
            } else if let Some(from) = write.before {
                // The element was only incremented. As an increment, it adds up with concurrent ones.
                writes.push(Operation::Increment {
                    kind,
                    name,
                    from,
                    to,
                });
            } else if kind == Kind::Hash && self.deadline(&name).is_some() {
                // This operation sets a field's value and its TTL together.
                let (value, at) = (Some(to), self.deadline(&name));
                writes.push(Operation::ExpireField { name, value, at });
            } else if let Some(Operation::Put { kind: of, elements }) = writes.last_mut()
                && *of == kind
                && !follows_placeholder
            {
                // Join the previous put. A placeholder ends its put, so that no put names a field twice.
                elements.push((name, to));
            } else {
                let elements = vec![(name, to)];
                writes.push(Operation::Put { kind, elements });
            }
        }
        (removed, writes)
    }

    /// Puts the `base` of an element if it has one, and increments it. A TTL comes last, because it may have ended at
    /// the seat, where the increment would then create an element without one.
    fn restarted_counter(
        &self,
        kind: Kind,
        name: Text,
        base: Option<Text>,
        to: Text,
    ) -> impl Iterator<Item = Operation> {
        let put = base.clone().map(|value| match kind {
            Kind::String => Operation::Set {
                value,
                expiry: None,
            },
            _ => Operation::Put {
                kind,
                elements: vec![(name.clone(), value)],
            },
        });
        let at = self.deadline(&name).filter(|_| kind == Kind::Hash);
        let ttl = at.map(|_| Operation::ExpireField {
            name: name.clone(),
            value: None,
            at,
        });
        let from = base.unwrap_or_else(|| zero(kind));
        put.into_iter()
            .chain([Operation::Increment {
                kind,
                name,
                from,
                to,
            }])
            .chain(ttl)
    }

    /// Group 4. It omits a field that is put, as all of a replaced key are, because that gets its TTL with its value.
    fn ttl_changes(&self, marks: &Marks) -> Vec<Operation> {
        let retimed = marks.retimed.iter();
        let not_put = retimed.filter(|field| !self.is_replaced && !marks.is_put(field));
        let changes = not_put.map(|name| Operation::ExpireField {
            at: self.deadline(name),
            value: None,
            name: name.clone(),
        });
        changes.collect()
    }
}

/// Puts all elements in the order of their tree, which spares the seat a sort. The summaries of a stream come last.
fn put_of_all(collection: &Collection, kind: Kind) -> Operation {
    let mut elements = Vec::with_capacity(collection.count(kind));
    let mut summaries = Vec::new();
    for element in collection.elements(kind, 0..usize::MAX) {
        let put = (
            Text::from(&*element.name()),
            element.with_value(|value| Text::from(value)),
        );
        if kind == Kind::Stream && stream::name::is_summary(&put.0) {
            summaries.push(put);
        } else {
            elements.push(put);
        }
    }
    elements.append(&mut summaries);
    Operation::Put { kind, elements }
}
