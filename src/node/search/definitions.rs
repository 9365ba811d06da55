//! The cluster's index definitions and aliases.
//!
//! They are *facts*: gossiped registers, in which the value with the latest *stamp* wins. Facts are never removed, and
//! applications invent index names without end. So a fact is a reusable *slot*, named `search/NODE/NUMBER`. Only that
//! node fills it, but any node may change or empty it. For a slot whose value has the time `t`:
//!
//! | Change | Its time | Reason |
//! |---|---|---|
//! | FT.ALTER, FT.ALIASUPDATE | `t + 1` | It must lose to a concurrent drop |
//! | A drop, which writes an empty value | `t + LEAD_TICKS` | If it arrives late, it must lose to the slot's next index |
//! | Filling the empty slot | The ballot, and at least `t + LEAD_TICKS` | It must win against every drop of the old value |
//!
//! The *ballot* is that of the change's turn (`protocol::turn`). Of two changes with the time `t + 1`, the later ballot
//! wins: it takes the place of the node in the stamp, which only breaks ties.
//!
//! Each change locks the `Slots`, edits them, publishes a new `Catalog` for readers, and queues the facts for gossip.
//! It returns a *ticket* with which the caller can wait until they are saved, or `None` if nothing was queued. Errors
//! are replies to the client.
//!
//! FT.ALTER has three steps: the nodes `prepare` the new index, `alter` replaces the definition, and
//! `confirm_alteration` checks that no rival has won.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;

use super::Indexes;
use super::threads::start_indexer;
use crate::membership::{Fact, Facts, Namespace};
use crate::node::Node;
use crate::node::control::settings::StampedUpdate;
use crate::protocol::search::Preparation;
use crate::search::{Alias, Definition, Schema, SchemaHash, SearchError};
use crate::types::{ColdSort as _, Hlc, NodeId};

const PREFIX: &str = Namespace::Indexes.spec().prefix;

/// The number is limited because each written key is compared with the prefixes of all indexes.
const INDEXES_MAX: usize = 1_000;

/// Aliases share the slots with the indexes.
const ALIASES_MAX: usize = 1_000;

/// A drop outranks fewer concurrent changes than this. Each FT.ALTER adds a field, and an index has at most 1,024. It
/// is a 32nd of a millisecond, so the stamps of a busy slot do not run ahead of the clock.
const LEAD_TICKS: u64 = 2_048;

/// A node keeps building the index of FT.ALTER for this long after it was last asked about it.
const PREPARED_MS: u64 = 5_000;

/// The reply to an FT.ALTER that has lost to a concurrent change.
const RIVAL: &str = "TRYAGAIN another client has altered or dropped the index meanwhile";

/// The time and the node of a fact.
pub(super) type Stamp = (Hlc, NodeId);

#[derive(Debug)]
struct Slot {
    stamp: Stamp,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Empty,
    Index(Definition),
    Alias(Alias),
    /// The value does not decode, perhaps because a later release has written it. The slot counts as taken.
    Unknown,
}

impl Content {
    fn is_index(&self, name: &[u8]) -> bool {
        matches!(self, Self::Index(it) if it.name == name)
    }

    fn is_alias(&self, name: &[u8]) -> bool {
        matches!(self, Self::Alias(it) if it.name == name)
    }

    fn is_alias_of(&self, index: &[u8]) -> bool {
        matches!(self, Self::Alias(it) if it.index == index)
    }
}

#[derive(Debug)]
pub enum AliasChange {
    Add(Alias),
    Update(Alias),
    Delete(Vec<u8>),
}

/// The schema of an FT.ALTER that has not taken effect yet.
#[derive(Debug)]
struct Prepared {
    schema: Arc<Schema>,
    stamp: Stamp,
    /// The monotonic time at which it is dropped, unless `prepare` is called again.
    until_ms: u64,
}

/// The definitions in effect. If a name is in several slots, the latest wins.
#[derive(Debug, Default)]
pub struct Catalog {
    by_name: BTreeMap<Vec<u8>, Definition>,
    /// The aliases whose index exists.
    aliases: BTreeMap<Vec<u8>, Alias>,
    /// The schemas to index, including prepared ones, each with the stamp of its latest definition. Definitions with
    /// equal schemas share one index.
    pub(super) schemas: BTreeMap<SchemaHash, (Arc<Schema>, Stamp)>,
}

impl Catalog {
    pub fn get(&self, name: &[u8]) -> Option<&Definition> {
        self.by_name.get(name)
    }

    /// Finds an index by its name or an alias.
    pub fn resolve(&self, name: &[u8]) -> Option<&Definition> {
        self.get(name).or_else(|| self.aliased(name))
    }

    pub fn aliased(&self, alias: &[u8]) -> Option<&Definition> {
        self.get(&self.aliases.get(alias)?.index)
    }

    pub fn aliases(&self) -> impl Iterator<Item = &Alias> {
        self.aliases.values()
    }

    /// In the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Definition> {
        self.by_name.values()
    }

    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }
}

#[derive(Debug, Default)]
pub struct Definitions {
    slots: Mutex<Slots>,
    /// Lock it after the slots.
    prepared: Mutex<BTreeMap<SchemaHash, Prepared>>,
    catalog: ArcSwap<Catalog>,
}

impl Definitions {
    pub fn catalog(&self) -> Arc<Catalog> {
        self.catalog.load_full()
    }
}

/// All slots by name, with the local changes that gossip does not hold yet.
#[derive(Debug, Default)]
struct Slots(BTreeMap<Bytes, Slot>);

impl Slots {
    /// Adds an index, and returns the fact to gossip. `now` has the ballot and the ID of this node.
    fn create(&mut self, definition: Definition, now: Stamp) -> Result<StampedUpdate, String> {
        let catalog = self.catalog();
        if catalog.resolve(&definition.name).is_some() {
            return Err(SearchError::IndexExists.to_string());
        }
        if catalog.len() >= INDEXES_MAX {
            return Err(format!(
                "ERR a cluster can have at most {INDEXES_MAX} indexes"
            ));
        }
        self.fill(Content::Index(definition), now)
    }

    fn change_alias(
        &mut self,
        change: AliasChange,
        now: Stamp,
    ) -> Result<Vec<StampedUpdate>, String> {
        let catalog = self.catalog();
        let (_, node) = now;
        let alias = match change {
            AliasChange::Delete(name) => return Ok(self.empty_if(|it| it.is_alias(&name), node)),
            AliasChange::Add(alias) if catalog.aliased(&alias.name).is_some() => {
                return Err("Alias already exists".to_owned());
            }
            AliasChange::Add(alias) | AliasChange::Update(alias) => alias,
        };
        if catalog.get(&alias.name).is_some() {
            return Err("Alias conflicts with an existing index name".to_owned());
        }
        if let Some(slot) = self.latest(|it| it.is_alias(&alias.name)) {
            return Ok(vec![self.replace(
                slot,
                Content::Alias(alias),
                tie_breaker(now),
            )]);
        }
        if catalog.aliases.len() >= ALIASES_MAX {
            return Err(format!(
                "ERR a cluster can have at most {ALIASES_MAX} aliases"
            ));
        }
        Ok(vec![self.fill(Content::Alias(alias), now)?])
    }

    /// Takes this node's lowest empty slot.
    fn fill(&mut self, content: Content, now: Stamp) -> Result<StampedUpdate, String> {
        let (hlc, node) = now;
        let names =
            (0..=self.0.len()).map(|it| Bytes::from(format!("{PREFIX}{:032x}/{it}", node.0)));
        let mut free = names.filter(|name| {
            self.0
                .get(name)
                .is_none_or(|it| matches!(it.content, Content::Empty))
        });
        let name = free.next().expect("there are more names than slots");
        let limit = Namespace::Indexes.spec().limit;
        let hlc = match self.0.get(&name) {
            // The value must win against all concurrent drops, even if this node's clock is behind them.
            Some(emptied) => hlc.max(Hlc(emptied.stamp.0.0 + LEAD_TICKS)),
            // A new slot stays forever, so only that counts against the cluster's limit on facts.
            None if self.0.len() < limit => hlc,
            None => {
                return Err(format!(
                    "ERR the cluster has reached its limit of {limit} index records; use a node that has created \
                     more indexes before"
                ));
            }
        };
        Ok(self.write(name, content, (hlc, node)))
    }

    fn write(&mut self, name: Bytes, content: Content, stamp: Stamp) -> StampedUpdate {
        let value = match &content {
            Content::Index(definition) => definition.encode().into(),
            Content::Alias(alias) => alias.encode().into(),
            Content::Empty | Content::Unknown => Bytes::new(),
        };
        self.0.insert(name.clone(), Slot { stamp, content });
        (name, Fact { stamp, value })
    }

    /// Stamps the new content one tick after the old. A drop gets more, so that it wins against concurrent changes.
    /// Neither uses the clock, with which a late one could overwrite the slot's next index.
    fn replace(&mut self, name: Bytes, content: Content, node: NodeId) -> StampedUpdate {
        let (old, _) = self.0.get(&name).expect("the slot exists").stamp;
        let hlc = match content {
            Content::Empty => Hlc(old.0 + LEAD_TICKS),
            _ => old.next(),
        };
        self.write(name, content, (hlc, node))
    }

    /// The name of the latest slot with such content.
    fn latest(&self, is_wanted: impl Fn(&Content) -> bool) -> Option<Bytes> {
        let wanted = self.0.iter().filter(|(_, slot)| is_wanted(&slot.content));
        let (name, _) = wanted.max_by_key(|(_, slot)| slot.stamp)?;
        Some(name.clone())
    }

    /// Empties the slots that hold the index of this name and its aliases. `None` empties all slots.
    fn empty(&mut self, index: Option<&[u8]>, node: NodeId) -> Vec<StampedUpdate> {
        let Some(index) = index else {
            return self.empty_if(|it| !matches!(it, Content::Empty), node);
        };
        // An older slot may give one of the index's alias names to another index. It is emptied too, because it would
        // otherwise take effect.
        let mut aliases = self.catalog().aliases;
        aliases.retain(|_, it| it.index == index);
        let is_dropped = |it: &Content| {
            it.is_index(index)
                || it.is_alias_of(index)
                || aliases.keys().any(|name| it.is_alias(name))
        };
        self.empty_if(is_dropped, node)
    }

    /// Empties the slots with such content, and returns the facts to gossip.
    fn empty_if(
        &mut self,
        is_dropped: impl Fn(&Content) -> bool,
        node: NodeId,
    ) -> Vec<StampedUpdate> {
        let dropped = self.0.iter().filter(|(_, slot)| is_dropped(&slot.content));
        let names: Vec<_> = dropped.map(|(name, _)| name.clone()).collect();
        names
            .into_iter()
            .map(|it| self.replace(it, Content::Empty, node))
            .collect()
    }

    /// Adopts a gossiped fact, if it is later than the slot's value.
    fn merge(&mut self, name: &Bytes, fact: &Fact) {
        let known = self.0.get(name);
        if known.is_some_and(|slot| slot.stamp >= fact.stamp) {
            return;
        }
        let content = match Definition::decode(&fact.value) {
            _ if fact.value.is_empty() => Content::Empty,
            Ok(definition) => Content::Index(definition),
            Err(_) => Alias::decode(&fact.value).map_or(Content::Unknown, Content::Alias),
        };
        if matches!(content, Content::Unknown) {
            tracing::warn!(
                ?name,
                "ignoring an index definition, possibly from a later version"
            );
        }
        let stamp = fact.stamp;
        self.0.insert(name.clone(), Slot { stamp, content });
    }

    /// Computes the definitions in effect. It visits the slots from old to new, so the latest of each name wins.
    fn catalog(&self) -> Catalog {
        let mut catalog = Catalog::default();
        let mut latest = BTreeMap::new();
        let mut slots: Vec<_> = self.0.values().collect();
        slots.cold_sort_by_key(|it| it.stamp);
        for slot in slots {
            match &slot.content {
                Content::Index(it) => _ = latest.insert(it.name.as_slice(), (it, slot.stamp)),
                Content::Alias(it) => _ = catalog.aliases.insert(it.name.clone(), it.clone()),
                Content::Empty | Content::Unknown => {}
            }
        }
        catalog
            .aliases
            .retain(|_, it| latest.contains_key(it.index.as_slice()));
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

/// The second half of a stamp that orders changes with equal times by their ballots, and then by their nodes.
fn tie_breaker(stamp: Stamp) -> NodeId {
    let (ballot, node) = stamp;
    NodeId(u128::from(ballot.0) << 64 | node.0 & u128::from(u64::MAX))
}

// `Indexes` wraps the node, so `self.0` is the `Node` from here on.
impl Indexes<'_> {
    /// Replaces a definition, unless it has changed.
    pub fn alter(
        self,
        old: &Definition,
        altered: Definition,
        ballot: Hlc,
    ) -> Result<Option<u64>, String> {
        let mut slots = self.0.search.definitions.slots.lock();
        let catalog = self.0.search.definitions.catalog();
        let held = catalog.get(&old.name).map(|it| it.schema.hash());
        if held != Some(old.schema.hash()) {
            return Err(RIVAL.to_owned());
        }
        let slot = slots.latest(|it| it.is_index(&old.name)).ok_or(RIVAL)?;
        let update = slots.replace(
            slot,
            Content::Index(altered),
            tie_breaker((ballot, self.0.id)),
        );
        self.publish_catalog(&slots);
        Ok(self.0.facts.enqueue_stamped(vec![update]))
    }

    /// Fails if a concurrent change at another node has won.
    pub fn confirm_alteration(self, altered: &Definition) -> Result<(), String> {
        match self.0.search.definitions.catalog().get(&altered.name) {
            // A later FT.ALTER that has kept these fields is no rival.
            Some(held) if held.schema.extends(&altered.schema) => Ok(()),
            _ => Err(RIVAL.to_owned()),
        }
    }

    /// Has the indexer build the index of an FT.ALTER before it is defined, and reports the progress. The caller polls
    /// this, which keeps the preparation alive.
    pub fn prepare(self, altered: &Definition) -> Preparation {
        let definitions = &self.0.search.definitions;
        let hash = altered.schema.hash();
        let slots = definitions.slots.lock();
        let until_ms = self.0.mono_ms() + PREPARED_MS;
        let new = || Prepared {
            schema: Arc::clone(&altered.schema),
            stamp: (self.0.keyspace.clock.stamp(self.0.clock.wall()), self.0.id),
            until_ms,
        };
        // A poll keeps the first stamp, because a later one would rebuild an index that has not fitted into memory.
        let mut prepared = definitions.prepared.lock();
        prepared.entry(hash).or_insert_with(new).until_ms = until_ms;
        drop(prepared);
        self.publish_catalog(&slots);
        match self.0.search.indexes.load().get(&hash) {
            // The indexer has discarded its rows for lack of memory.
            Some(index) if index.stays_discarded(self.0) => Preparation::NoRoom,
            // The walk, which indexes the existing keys, has ended.
            Some(index) if !index.is_walking() && index.discarded().is_none() => Preparation::Ready,
            _ => Preparation::Building,
        }
    }

    /// Drops the prepared indexes that no FT.ALTER has asked about for `PREPARED_MS`.
    pub(super) fn end_preparations(self, now_ms: u64) {
        let definitions = &self.0.search.definitions;
        let ended = definitions
            .prepared
            .lock()
            .extract_if(.., |_, it| it.until_ms <= now_ms)
            .count();
        if ended > 0 {
            self.publish_catalog(&definitions.slots.lock());
        }
    }

    pub fn change_alias(self, change: AliasChange, ballot: Hlc) -> Result<Option<u64>, String> {
        let mut slots = self.0.search.definitions.slots.lock();
        let updates = slots.change_alias(change, (ballot, self.0.id))?;
        self.publish_catalog(&slots);
        Ok(self.0.facts.enqueue_stamped(updates))
    }

    /// Drops the index of this name, or all indexes. Returns the ticket to wait for, if there was one to drop.
    pub fn remove(self, name: Option<&[u8]>) -> Option<u64> {
        let mut slots = self.0.search.definitions.slots.lock();
        let updates = slots.empty(name, self.0.id);
        if !updates.is_empty() {
            self.publish_catalog(&slots);
        }
        self.0.facts.enqueue_stamped(updates)
    }

    /// Publishes the catalog of these slots, and wakes the indexer. The caller holds the slots' lock.
    fn publish_catalog(self, slots: &Slots) {
        let mut catalog = slots.catalog();
        let mut prepared = self.0.search.definitions.prepared.lock();
        // A preparation ends once its schema is defined. The others are indexed without a name.
        prepared.retain(|hash, _| !catalog.schemas.contains_key(hash));
        for (hash, it) in prepared.iter() {
            catalog
                .schemas
                .insert(*hash, (Arc::clone(&it.schema), it.stamp));
        }
        self.0.search.definitions.catalog.store(Arc::new(catalog));
        self.0.search.wake_indexer();
    }
}

/// Creates an index. Returns the ticket to wait for until that is saved. The error is the reply.
pub fn create_index(
    node: &Arc<Node>,
    definition: Definition,
    ballot: Hlc,
) -> Result<Option<u64>, String> {
    node.routing().require_members()?;
    start_indexer(node)?;
    let mut slots = node.search.definitions.slots.lock();
    let update = slots.create(definition, (ballot, node.id))?;
    node.indexes().publish_catalog(&slots);
    Ok(node.facts.enqueue_stamped(vec![update]))
}

/// Merges the definitions that gossip holds.
pub fn learn_indexes(node: &Arc<Node>, facts: &Facts) {
    let mut slots = node.search.definitions.slots.lock();
    for (name, fact) in facts.iter() {
        if name.starts_with(PREFIX.as_bytes()) {
            slots.merge(name, fact);
        }
    }
    node.indexes().publish_catalog(&slots);
    if !node.search.definitions.catalog().is_empty()
        && let Err(error) = start_indexer(node)
    {
        tracing::error!(error, "this node builds no search index");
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

    fn deliver(slots: &mut Slots, (name, fact): &StampedUpdate) {
        slots.merge(name, fact);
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
            let fact = Fact {
                stamp: (Hlc(1), TWO),
                value: other.encode().into(),
            };
            slots.merge(&format!("{PREFIX}other/{number}").into(), &fact);
        }
        let refusal = slots.create(definition("more", "f"), (Hlc(1), ONE));
        assert!(refusal.unwrap_err().contains("at most 1000"));
    }

    #[test]
    fn a_drop_wins_over_concurrent_alterations_and_loses_to_the_next_index() {
        let (mut one, mut two) = (Slots::default(), Slots::default());
        let created = one.create(definition("i", "a"), (Hlc(5), ONE)).unwrap();
        deliver(&mut two, &created);
        let dropped = one.empty(Some(b"i"), ONE);
        for field in ["b", "c", "d"] {
            let content = Content::Index(definition("i", field));
            deliver(&mut one, &two.replace(created.0.clone(), content, TWO));
        }
        let mut three = Slots::default();
        let content = Content::Index(definition("i", "e"));
        deliver(&mut three, &two.replace(created.0, content, TWO));
        deliver(&mut two, &dropped[0]);
        assert!(one.catalog().is_empty() && two.catalog().is_empty());

        one.create(definition("next", "a"), (Hlc(6), ONE)).unwrap();
        deliver(&mut one, &three.empty(Some(b"i"), NodeId(3))[0]);
        assert_eq!(one.catalog().len(), 1);
    }

    #[test]
    fn the_latest_definition_of_a_name_wins_and_a_drop_removes_both() {
        let (mut one, mut two) = (Slots::default(), Slots::default());
        let earlier = one.create(definition("i", "a"), (Hlc(5), ONE)).unwrap();
        let later = two.create(definition("i", "b"), (Hlc(6), TWO)).unwrap();
        deliver(&mut one, &later);
        deliver(&mut two, &earlier);
        for slots in [&one, &two] {
            assert_eq!(slots.catalog().get(b"i").unwrap().encode(), later.1.value);
        }
        for update in one.empty(Some(b"i"), ONE) {
            deliver(&mut two, &update);
        }
        assert!(one.catalog().is_empty() && two.catalog().is_empty());
    }
}
