//! Builds the operations of an effect from the elements that a transaction has touched, and their final values.

use std::collections::BTreeMap;

use super::{Marks, encoded};
use crate::node::Locked;
use crate::protocol::transaction::effect::{Operation, Text};
use crate::record::collection::Element;
use crate::record::{Collection, Kind, stream};

/// Returns the operations for one key. `string` is its value if it is a string counter. Removals come first, because
/// the key may have been emptied and recreated with another type.
pub(super) fn element_operations(
    keys: &mut Locked<'_>,
    name: &[u8],
    mut marks: Marks,
    string: Option<&[u8]>,
) -> Vec<Operation> {
    let collection = keys.shown_collection(name).ok().flatten();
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
    let is_put = |field: &Text| marks.elements.get(&(Kind::Hash, field.clone())) == Some(&None);
    let retimed = marks
        .retimed
        .into_iter()
        .filter(|field| !marks.is_replaced && !is_put(field));
    let retimed = retimed.map(|name| Operation::ExpireField {
        at: deadline(&name),
        value: None,
        name,
    });
    let retimed: Vec<Operation> = retimed.collect();
    let mut elements: Vec<_> = marks.elements.into_iter().collect();
    // The seat creates new fields in the order of these writes.
    let ordered = collection.filter(|all| all.keeps_order(Kind::Hash));
    elements.sort_by_cached_key(|((kind, name), before)| {
        let field = ordered.and_then(|all| all.element(*kind, name));
        let field = field.filter(|_| *kind == Kind::Hash);
        let is_summary = *kind == Kind::Stream && stream::name::is_summary(name);
        (field.map(Element::created), before.is_some(), is_summary)
    });
    for ((kind, name), before) in elements {
        let value = match kind {
            Kind::String => string.map(Text::from),
            _ => collection.and_then(|all| Some(encoded(all.element(kind, &name)?.value()))),
        };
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
                Some(Operation::Put { kind: of, elements }) if *of == kind => {
                    elements.push((name, value));
                }
                _ => writes.push(Operation::Put {
                    kind,
                    elements: vec![(name, value)],
                }),
            },
            (None, _) if marks.is_replaced || kind == Kind::String => {}
            (None, _) => removed.entry(kind).or_default().push(name),
        }
    }
    let removed = removed
        .into_iter()
        .map(|(kind, names)| Operation::Remove { kind, names });
    removed.chain(writes).chain(retimed).collect()
}

/// Puts all elements in the order of their tree, which spares the seat a sort. The summaries of a stream come last.
fn put_of_all(collection: &Collection, kind: Kind) -> Operation {
    let (mut elements, mut summaries) = (Vec::with_capacity(collection.count(kind)), Vec::new());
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
