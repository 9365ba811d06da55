//! Builds the operations of an effect from the elements that a transaction has touched, and their final values.
//!
//! The operations come in four groups: removals, moves of hash fields (`field_order`), puts and increments, and changes
//! of field TTLs. Consecutive puts share one operation.

use std::collections::BTreeMap;

use super::field_order::{FieldOrder, Write};
use super::{Marks, encoded};
use crate::node::Locked;
use crate::protocol::transaction::effect::{Operation, Text};
use crate::record::collection::Element;
use crate::record::{Collection, Kind, stream};
use crate::types::Hlc;

/// Returns the operations for one key. `string` is its value if it is a string counter. Removals come first, because
/// the key may have been emptied and recreated with another type. The marks began at the time `since`.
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
        if !all.keeps_order(kind) && all.field_deadlines().is_none() {
            return vec![put_of_all(all, kind)];
        }
        let names = all.elements(kind, 0..usize::MAX).map(Element::element);
        marks
            .elements
            .extend(names.map(|name| ((kind, name.into()), None)));
    }
    let mut removed: BTreeMap<Kind, Vec<Text>> = BTreeMap::new();
    let mut writes: Vec<Operation> = Vec::new();
    let deadline = |field: &[u8]| collection.and_then(|all| all.field_deadline(field));
    // A field that is put gets its deadline with its value.
    let retimed = marks
        .retimed
        .iter()
        .filter(|field| !marks.is_replaced && !marks.is_put(field));
    let retimed = retimed.map(|name| Operation::ExpireField {
        at: deadline(name),
        value: None,
        name: name.clone(),
    });
    let retimed: Vec<Operation> = retimed.collect();
    let hash = collection.filter(|all| all.count(Kind::Hash) > 0);
    let order = hash.map(|hash| FieldOrder { hash, since });
    let moves = order
        .filter(|it| !marks.is_replaced && it.hash.keeps_order(Kind::Hash))
        .map(|it| it.moves(&marks));
    let elements = marks
        .elements
        .into_iter()
        .map(|((kind, name), before)| Write {
            kind,
            name,
            before,
            is_placeholder: false,
        });
    let mut elements: Vec<Write> = elements.collect();
    // The seat assigns dots in this order. A hash must repeat its copy's order. Otherwise increments follow puts, and
    // the summaries of a stream follow its entries.
    match order {
        Some(order) => elements = order.sorted(elements),
        None => elements.sort_by_cached_key(|it| {
            let is_summary = it.kind == Kind::Stream && stream::name::is_summary(&it.name);
            (it.before.is_some(), is_summary)
        }),
    }
    // No put names a field twice, so the one that has a placeholder ends with it.
    let mut is_put_open = true;
    for Write {
        kind,
        name,
        before,
        is_placeholder,
    } in elements
    {
        let value = match kind {
            _ if is_placeholder => Some(Text::default()),
            Kind::String => string.map(Text::from),
            _ => collection.and_then(|all| Some(encoded(all.element(kind, &name)?.value()))),
        };
        // `value` is `None` for a removed element. `before` is `Some` for one that was only incremented.
        match (value, before) {
            (Some(to), Some(from)) if !marks.is_replaced => {
                writes.push(Operation::Increment {
                    kind,
                    name,
                    from,
                    to,
                });
            }
            (value @ Some(_), _) if kind == Kind::Hash && deadline(&name).is_some() => {
                let at = deadline(&name);
                writes.push(Operation::ExpireField { name, value, at });
            }
            (Some(value), _) => match writes.last_mut() {
                Some(Operation::Put { kind: of, elements }) if *of == kind && is_put_open => {
                    elements.push((name, value));
                }
                _ => writes.push(Operation::Put {
                    kind,
                    elements: vec![(name, value)],
                }),
            },
            // The effect deletes the whole key, so the element needs no removal.
            (None, _) if marks.is_replaced || kind == Kind::String => {}
            (None, _) => removed.entry(kind).or_default().push(name),
        }
        is_put_open = !is_placeholder;
    }
    let removed = removed
        .into_iter()
        .map(|(kind, names)| Operation::Remove { kind, names });
    removed
        .chain(moves.into_iter().flatten())
        .chain(writes)
        .chain(retimed)
        .collect()
}

/// Puts all elements in the order of their tree, which spares the seat a sort. The summaries of a stream come last.
fn put_of_all(collection: &Collection, kind: Kind) -> Operation {
    let mut elements = Vec::with_capacity(collection.count(kind));
    let mut summaries = Vec::new();
    for element in collection.elements(kind, 0..usize::MAX) {
        let put = (Text::from(element.element()), encoded(element.value()));
        if kind == Kind::Stream && stream::name::is_summary(&put.0) {
            summaries.push(put);
        } else {
            elements.push(put);
        }
    }
    elements.append(&mut summaries);
    Operation::Put { kind, elements }
}
