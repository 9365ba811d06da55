//! The cluster's index definitions, which are facts (gossiped cluster settings).
//!
//! Facts are never removed, and applications invent index names without end. So a fact is a *slot*, named
//! `search/NODE/NUMBER`, and a node creates an index in its own lowest empty slot. Any node drops it with an empty
//! value that is stamped one tick after the creation. A drop that arrives late then loses to the slot's next index.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;

use super::threads::start_indexer;
use crate::membership::{Fact, Facts, Namespace};
use crate::node::Node;
use crate::node::control::settings::StampedUpdate;
use crate::search::{Definition, Schema, SchemaHash, SearchError};
use crate::types::{Hlc, NodeId};

const PREFIX: &str = Namespace::Indexes.spec().prefix;

/// Each written key is compared with the prefixes of all indexes.
const INDEXES_MAX: usize = 1_000;

/// The time and the node of a fact.
pub(super) type Stamp = (Hlc, NodeId);

#[derive(Debug)]
struct Slot {
    stamp: Stamp,
    is_empty: bool,
    /// A slot that is not empty has none if a later release has written it.
    definition: Option<Definition>,
}

/// The definitions in effect. If a name is in several slots, the latest wins.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    by_name: BTreeMap<Vec<u8>, Definition>,
    /// Each with the stamp of its latest definition.
    pub(super) schemas: BTreeMap<SchemaHash, (Arc<Schema>, Stamp)>,
}

impl Catalog {
    pub(crate) fn get(&self, name: &[u8]) -> Option<&Definition> {
        self.by_name.get(name)
    }

    /// In the order of their names.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Definition> {
        self.by_name.values()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Definitions {
    slots: Mutex<Slots>,
    catalog: ArcSwap<Catalog>,
}

impl Definitions {
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.catalog.load_full()
    }
}

/// All slots by name, with the local changes that gossip does not hold yet.
#[derive(Debug, Default)]
struct Slots(BTreeMap<Bytes, Slot>);

impl Slots {
    /// `now` has the time and the ID of this node. The error is the reply.
    fn create(&mut self, definition: Definition, now: Stamp) -> Result<StampedUpdate, String> {
        let catalog = self.catalog();
        if catalog.get(&definition.name).is_some() {
            return Err(SearchError::IndexExists.to_string());
        }
        if catalog.len() >= INDEXES_MAX {
            return Err(format!(
                "ERR a cluster can have at most {INDEXES_MAX} indexes"
            ));
        }
        let (hlc, node) = now;
        let names =
            (0..=self.0.len()).map(|it| Bytes::from(format!("{PREFIX}{:032x}/{it}", node.0)));
        let mut free = names.filter(|name| self.0.get(name).is_none_or(|slot| slot.is_empty));
        let name = free.next().expect("there are more names than slots");
        let limit = Namespace::Indexes.spec().limit;
        let hlc = match self.0.get(&name) {
            Some(emptied) => hlc.max(emptied.stamp.0.next()),
            None if self.0.len() < limit => hlc,
            None => {
                return Err(format!(
                    "ERR the cluster has reached its limit of {limit} index records; use a node that has created \
                     more indexes before"
                ));
            }
        };
        let value = definition.encode().into();
        let slot = Slot {
            stamp: (hlc, node),
            is_empty: false,
            definition: Some(definition),
        };
        self.0.insert(name.clone(), slot);
        Ok(StampedUpdate { name, value, hlc })
    }

    /// Empties the slots that hold the index of this name, or all slots.
    fn empty(&mut self, index: Option<&[u8]>, node: NodeId) -> Vec<StampedUpdate> {
        let mut updates = Vec::new();
        for (name, slot) in self.0.iter_mut().filter(|(_, slot)| !slot.is_empty) {
            let held = slot.definition.as_ref().map(|it| it.name.as_slice());
            if index.is_none() || index == held {
                let hlc = slot.stamp.0.next();
                *slot = Slot {
                    stamp: (hlc, node),
                    is_empty: true,
                    definition: None,
                };
                let (name, value) = (name.clone(), Bytes::new());
                updates.push(StampedUpdate { name, value, hlc });
            }
        }
        updates
    }

    fn merge(&mut self, name: &Bytes, fact: &Fact) {
        if self
            .0
            .get(name)
            .is_some_and(|slot| slot.stamp >= fact.stamp)
        {
            return;
        }
        let decoded = (!fact.value.is_empty()).then(|| Definition::decode(&fact.value));
        if let Some(Err(error)) = &decoded {
            tracing::warn!(?name, %error, "ignoring an index definition, possibly from a later version");
        }
        let slot = Slot {
            stamp: fact.stamp,
            is_empty: fact.value.is_empty(),
            definition: decoded.and_then(Result::ok),
        };
        self.0.insert(name.clone(), slot);
    }

    fn catalog(&self) -> Catalog {
        let mut latest: BTreeMap<&[u8], (&Definition, Stamp)> = BTreeMap::new();
        for slot in self.0.values() {
            if let Some(definition) = &slot.definition
                && latest
                    .get(definition.name.as_slice())
                    .is_none_or(|(_, stamp)| *stamp < slot.stamp)
            {
                latest.insert(&definition.name, (definition, slot.stamp));
            }
        }
        let mut catalog = Catalog::default();
        for (name, (definition, stamp)) in latest {
            let schema = &definition.schema;
            let entry = catalog.schemas.entry(schema.hash());
            let (_, newest) = entry.or_insert((Arc::clone(schema), stamp));
            *newest = stamp.max(*newest);
            catalog.by_name.insert(name.to_vec(), definition.clone());
        }
        catalog
    }
}

impl Node {
    /// Creates an index. Returns the ticket to wait for until that is saved. The error is the reply.
    pub(crate) fn create_index(
        self: &Arc<Self>,
        definition: Definition,
    ) -> Result<Option<u64>, String> {
        self.require_namespace(Namespace::Indexes)?;
        start_indexer(self)?;
        let mut slots = self.search.definitions.slots.lock();
        let now = (self.keyspace.tick(self.clock.wall()), self.id);
        let update = slots.create(definition, now)?;
        self.apply_definitions(&slots);
        Ok(self.facts.enqueue_stamped(vec![update]))
    }

    /// Drops the index of this name, or all indexes. Returns the ticket to wait for, if there was one to drop.
    pub(crate) fn drop_indexes(&self, name: Option<&[u8]>) -> Option<u64> {
        let mut slots = self.search.definitions.slots.lock();
        let updates = slots.empty(name, self.id);
        if !updates.is_empty() {
            self.apply_definitions(&slots);
        }
        self.facts.enqueue_stamped(updates)
    }

    /// Merges the definitions that gossip holds.
    pub(crate) fn learn_indexes(self: &Arc<Self>, facts: &Facts) {
        let mut slots = self.search.definitions.slots.lock();
        for (name, fact) in facts
            .iter()
            .filter(|(name, _)| name.starts_with(PREFIX.as_bytes()))
        {
            slots.merge(name, fact);
        }
        self.apply_definitions(&slots);
        if !self.search.definitions.catalog().is_empty()
            && let Err(error) = start_indexer(self)
        {
            tracing::error!(error, "this node builds no search index");
        }
    }

    fn apply_definitions(&self, slots: &Slots) {
        let catalog = Arc::new(slots.catalog());
        self.search.definitions.catalog.store(catalog);
        self.search.backlog.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::OwnedArgv;

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);

    fn definition(name: &str, field: &str) -> Definition {
        let words = ["FT.CREATE", name, "SCHEMA", field, "TAG"].map(str::as_bytes);
        Definition::parse(OwnedArgv::from_words(words).argv()).unwrap()
    }

    fn deliver(slots: &mut Slots, from: NodeId, update: &StampedUpdate) {
        let fact = Fact {
            stamp: (update.hlc, from),
            value: update.value.clone(),
        };
        slots.merge(&update.name, &fact);
    }

    #[test]
    fn random_names_use_one_slot_and_the_number_of_indexes_is_limited() {
        let mut slots = Slots::default();
        for number in 0..20 {
            let name = format!("run-{number}");
            slots.create(definition(&name, "f"), (Hlc(1), ONE)).unwrap();
            assert_eq!(slots.empty(Some(name.as_bytes()), ONE).len(), 1);
        }
        assert_eq!(slots.0.len(), 1);

        let mut other = definition("", "f");
        for number in 0..INDEXES_MAX {
            other.name = number.to_string().into();
            let update = StampedUpdate {
                name: format!("{PREFIX}other/{number}").into(),
                value: other.encode().into(),
                hlc: Hlc(1),
            };
            deliver(&mut slots, TWO, &update);
        }
        let refusal = slots.create(definition("more", "f"), (Hlc(1), ONE));
        assert!(refusal.unwrap_err().contains("at most 1000"));
    }

    #[test]
    fn the_latest_definition_of_a_name_wins_and_a_drop_removes_both() {
        let (mut one, mut two) = (Slots::default(), Slots::default());
        let earlier = one.create(definition("i", "a"), (Hlc(5), ONE)).unwrap();
        let later = two.create(definition("i", "b"), (Hlc(6), TWO)).unwrap();
        deliver(&mut one, TWO, &later);
        deliver(&mut two, ONE, &earlier);
        for slots in [&one, &two] {
            assert_eq!(slots.catalog().get(b"i").unwrap().encode(), later.value);
        }
        for update in one.empty(Some(b"i"), ONE) {
            deliver(&mut two, ONE, &update);
        }
        assert!(one.catalog().is_empty() && two.catalog().is_empty());
    }
}
