//! Copies a whole collection to another key, for RENAME and COPY.
//!
//! `whole` reads the names, values and expiry times without their dots. `put_all` writes them as new elements, so the
//! copy shares no causal history with its source.

use super::HashView;
use crate::engine::keyspace::locked::{Locked, Refusal};
use crate::record::Kind;
use crate::record::collection::{Brief, ElementValue, FIELD_DEADLINE_MAX};
use crate::types::WallMs;

/// The visible contents of a collection.
#[derive(Clone, Debug)]
pub struct Whole {
    kind: Kind,
    /// Each element's name and value. A `Brief` is a byte string that is stored inline if it is short.
    elements: Vec<(Brief, ElementValue)>,
    /// One for each element of a hash that has field TTLs. Otherwise empty.
    deadlines: Vec<Option<WallMs>>,
    expiry: Option<WallMs>,
}

impl Whole {
    /// About how many bytes it takes in memory.
    pub fn bytes(&self) -> usize {
        let each = self.elements.iter();
        let lengths = each.map(|(name, value)| name.len() + value.bytes().len());
        size_of_val(&*self.elements) + lengths.sum::<usize>()
    }
}

impl Locked<'_> {
    /// Copies a collection and its expiry time. Returns `None` for a missing key or a string.
    pub fn whole(&mut self, key: &[u8]) -> Result<Option<Whole>, Refusal> {
        let Some(kind) = self.kind(key)?.filter(|kind| *kind != Kind::String) else {
            return Ok(None);
        };
        let expiry = self.expiry_of(key)?.flatten();
        let now = self.now;
        let Some(collection) = self.collection(key, kind)? else {
            return Ok(None);
        };
        let (hash, mut deadlines) = (HashView(collection, now), Vec::new());
        let elements = if kind == Kind::Hash && hash.has_deadlines() {
            let fields = hash.with_deadlines().map(|(field, value, at)| {
                deadlines.push(at);
                (field.into(), ElementValue::Bytes(value.into()))
            });
            fields.collect()
        } else if collection.keeps_order(kind) {
            // A small hash lists its fields in the order of their creation, which the copy must keep.
            let owned =
                |(field, value): (&[u8], &[u8])| (field.into(), ElementValue::Bytes(value.into()));
            collection.fields().map(owned).collect()
        } else {
            let elements = collection.elements(kind, 0..collection.count(kind));
            let owned = elements.map(|one| (one.shared_name(), one.value()));
            owned.collect()
        };
        Ok(Some(Whole {
            kind,
            elements,
            deadlines,
            expiry,
        }))
    }

    /// Replaces a key with a collection. Each element gets its own dot.
    pub fn put_all(&mut self, key: &[u8], whole: Whole) -> Result<(), Refusal> {
        if !whole.deadlines.is_empty() {
            let fields = whole.elements.iter().zip(whole.deadlines);
            let fields = fields.map(|((field, value), at)| (&**field, value.bytes(), at));
            return self.put_hash(key, fields, whole.expiry);
        }
        self.delete(key)?;
        let mut change = self.change(key, whole.kind)?;
        let elements = whole.elements.iter();
        change.put_all(elements.map(|(name, value)| (&**name, value.clone())));
        change.set_deadline(whole.expiry);
        Ok(())
    }

    /// Replaces a key by a hash that expires at `expiry`. Each field has its value and its deadline; expired ones are
    /// skipped.
    pub fn put_hash<'f>(
        &mut self,
        key: &[u8],
        fields: impl Iterator<Item = (&'f [u8], &'f [u8], Option<WallMs>)>,
        expiry: Option<WallMs>,
    ) -> Result<(), Refusal> {
        self.delete(key)?;
        let now = self.now;
        let mut change = self.change(key, Kind::Hash)?;
        for (field, value, at) in fields.filter(|(.., at)| at.is_none_or(|at| at > now)) {
            change.put_expiring(field, value, at.map(|at| at.min(FIELD_DEADLINE_MAX)));
        }
        // If all fields have expired, the key stays deleted.
        if !change.is_empty() {
            change.set_deadline(expiry);
        }
        Ok(())
    }
}
