//! Copies what a read would show of a key, so that its rows can be built without the partition's lock.
//!
//! It loads cold keys, and of a large hash only the indexed fields. Its reads do not count as uses for eviction.
//!
//! A *row* is what an index holds for one key. `Reader::read_batch` makes a `KeyCopy` under the lock, and
//! `KeyCopy::row` later turns it into a row for each index.
//!
//! What a key shows can change without a write: when a field or a sibling expires, or when a new policy picks another
//! sibling. So a copy has a `KeyState`, with the next such expiry (its *deadline*) and whether there are siblings. A
//! key that may become a document in this way gets a row without values, which makes the indexer read it again then.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use crate::engine::changes::marks::DATABASE;
use crate::engine::memory::headroom::check_copy;
use crate::engine::{Locked, Refusal, WriteBatch};
use crate::json::{JsonError, MARKER, document_text};
use crate::node::Node;
use crate::record::{self, Cell, Collection, Kind, Peek, Simple};
use crate::search::{
    ContentDeadline, DOCUMENT_BYTES_MAX, Document, KeyState, KeyType, Row, RowContent, Schema,
    Shortage,
};
use crate::types::injected::{Bug, is_injected};
use crate::types::{Hlc, PartitionId, WallMs};

/// A batch ends at this many keys or bytes. Its rows enter an index under one hold of the write lock.
const BATCH_KEYS: usize = 64;
const BATCH_BYTES: usize = 1 << 20;

/// After this many loads in vain, the cache is too small to keep the key, so eviction must pause.
const LOADS_BEFORE_HOLD: usize = 3;

/// After this many, the key counts as unreadable.
const LOADS_MAX: usize = 20;

/// A key as it was read.
#[derive(Debug)]
pub(super) struct KeyCopy {
    pub(super) key: Box<[u8]>,
    pub(super) content: Content,
}

/// What a key means to the indexes. A *document* is a hash or a JSON value.
#[derive(Debug)]
pub(super) enum Content {
    /// Only a write could make the key a document.
    Irrelevant,
    /// The record holds a document. The body is `None` if a read does not show it now.
    Relevant(KeyState, Option<Body>),
    /// The key could not be loaded or decoded.
    Unreadable,
}

#[derive(Debug)]
pub(super) enum Body {
    /// The indexed fields.
    Hash(Vec<(Vec<u8>, Vec<u8>)>),
    Json(Vec<u8>),
    /// The process has no room for a copy.
    Uncopied,
}

impl KeyCopy {
    fn body(&self) -> Option<&Body> {
        match &self.content {
            Content::Relevant(_, body) => body.as_ref(),
            Content::Irrelevant | Content::Unreadable => None,
        }
    }

    fn bytes(&self) -> usize {
        match self.body() {
            Some(Body::Hash(fields)) => fields.iter().map(|(_, value)| value.len()).sum(),
            Some(Body::Json(text)) => text.len(),
            Some(Body::Uncopied) | None => 0,
        }
    }

    /// The time of its last write, if it shows a document.
    pub(super) fn written(&self) -> Option<Hlc> {
        match &self.content {
            Content::Relevant(state, Some(_)) => Some(state.written),
            _ => None,
        }
    }

    /// The key's row, if it needs one. Unchanged fields are taken from the `previous` row. Fails if the row exceeds
    /// `bytes_max`, or the process is short of memory.
    pub(super) fn row(
        &self,
        schema: &Schema,
        previous: Option<&RowContent>,
        bytes_max: u64,
    ) -> Result<Option<Row>, Shortage> {
        let Content::Relevant(state, body) = &self.content else {
            return Ok(None);
        };
        let document = match (body, schema.key_type()) {
            (Some(Body::Hash(fields)), KeyType::Hash) => Some(Document::hash(
                fields.iter().map(|(name, value)| (&**name, &**value)),
            )),
            (Some(Body::Json(text)), KeyType::Json) => match Document::json(text, schema.paths()) {
                Err(JsonError::NoMemory) => return Err(Shortage::Process),
                // SET can forge a document's marker. Text that does not parse is no document.
                parsed => parsed.ok(),
            },
            (Some(Body::Uncopied), _) => return Err(Shortage::Process),
            // It is no document of this index now, but may become one without a write.
            _ if state.has_siblings || state.deadline.is_some_and(|it| !it.ends_key) => None,
            _ => return Ok(None),
        };
        Row::new(
            schema,
            &self.key,
            *state,
            document.as_ref(),
            previous,
            bytes_max as usize,
        )
        .map(Some)
    }
}

/// Cuts a value to one byte more than can be indexed. It is then still rejected as too long, without a full copy.
fn capped(value: &[u8]) -> &[u8] {
    value.get(..=DOCUMENT_BYTES_MAX).unwrap_or(value)
}

pub(super) struct Reader {
    node: Arc<Node>,
    /// `Locked` needs one. It stays empty.
    write_batch: WriteBatch,
}

impl Reader {
    pub(super) fn new(node: &Arc<Node>) -> Self {
        Self {
            node: Arc::clone(node),
            write_batch: WriteBatch::unlogged(),
        }
    }

    pub(super) async fn read_one(&mut self, key: &[u8], schema: &Schema) -> KeyCopy {
        let mut copies = self
            .read_batch(&mut VecDeque::from([key.into()]), &[schema])
            .await;
        copies.pop().expect("a batch has at least one key")
    }

    /// Takes some of the first keys from the queue, at least one, and copies what these schemas need of them.
    pub(super) async fn read_batch(
        &mut self,
        queue: &mut VecDeque<Box<[u8]>>,
        schemas: &[&Schema],
    ) -> Vec<KeyCopy> {
        // While this holds a guard, the memtable evicts nothing.
        let mut cache_hold = None;
        for loads in 0..LOADS_MAX {
            let copies = self.read_resident(queue, schemas);
            // An empty result with keys left means that they are cold.
            let first = match queue.front() {
                Some(first) if copies.is_empty() => first,
                _ => return copies,
            };
            // First load the whole batch at once. If none of it stays in memory, insist only on the first key.
            if loads == 0 {
                let keys = queue.iter().take(BATCH_KEYS).map(|key| (DATABASE, &**key));
                self.node.engine().load_ahead(keys).await;
                continue;
            }
            if loads >= LOADS_BEFORE_HOLD && cache_hold.is_none() {
                cache_hold = self.node.engine().hold_cache().await;
            }
            self.node.load(DATABASE, first).await;
        }
        // Give up on the first key, so that the caller makes progress.
        let content = Content::Unreadable;
        let unreadable = queue.pop_front().map(|key| KeyCopy { key, content });
        unreadable.into_iter().collect()
    }

    /// Copies a batch of the keys that are in memory. The cold keys stay at the front of the queue.
    fn read_resident(
        &mut self,
        queue: &mut VecDeque<Box<[u8]>>,
        schemas: &[&Schema],
    ) -> Vec<KeyCopy> {
        let (mut copies, mut cold, mut bytes) = (Vec::new(), Vec::new(), 0);
        while copies.len() + cold.len() < BATCH_KEYS
            && bytes < BATCH_BYTES
            && let Some(key) = queue.pop_front()
        {
            if let Some(content) = self.read(&key, schemas) {
                let copy = KeyCopy { key, content };
                bytes += copy.bytes();
                copies.push(copy);
            } else {
                cold.push(key);
            }
        }
        cold.into_iter().rev().for_each(|key| queue.push_front(key));
        copies
    }

    /// `None`: the key must be loaded first.
    fn read(&mut self, key: &[u8], schemas: &[&Schema]) -> Option<Content> {
        let (mut fields, mut wants_json) = (BTreeSet::new(), false);
        for schema in schemas.iter().filter(|it| it.covers(key)) {
            match schema.key_type() {
                KeyType::Hash => fields.extend(schema.identifiers()),
                KeyType::Json => wants_json = true,
            }
        }
        let node = &*self.node;
        let mut keys = Locked::new(&node.keyspace, DATABASE, WallMs(0), &mut self.write_batch);
        // This read must not make the key look recently used.
        keys.no_touch = true;
        keys.locks.lock_one(key);
        // The real time replaces the 0 only now, because the wait for the lock can be long.
        keys.now = node.clock.wall();
        // A large hash is loaded field by field. Each field is one of its cells.
        let cells = fields.iter().map(|name| (Kind::Hash, *name));
        if keys.loads().request_cells(key, cells).is_pending() {
            return None;
        }
        Some(read_content(&mut keys, key, &fields, wants_json).unwrap_or(Content::Unreadable))
    }
}

/// Copies these hash fields of a loaded key or, if `wants_json`, its JSON text.
fn read_content(
    keys: &mut Locked<'_>,
    key: &[u8],
    fields: &BTreeSet<&[u8]>,
    wants_json: bool,
) -> Result<Content, Refusal> {
    let place = keys.locks.place(key);
    let mut summary = RecordSummary::new(place.partition, keys.now);
    let mut body = None;
    if let Some(collection) = keys.collection_at(place, key) {
        let shown = keys.keyspace.shown_kind_of(key, &collection, keys.now);
        let hash = summary.add_collection(keys, &collection, fields);
        body = hash.filter(|_| shown == Ok(Some(Kind::Hash)));
    } else if let Some(bytes) = keys.record_bytes_at(place, key) {
        // The two encodings of a string with one version are read in place. Only other records are decoded.
        if let Peek::Simple(version) = record::peek(bytes)? {
            summary.add_only_version(version);
        } else if let Some(plain) = record::plain(bytes)? {
            summary.add_only_version(plain.version);
        } else {
            summary.add_strings(record::decode(bytes)?.cells());
        }
    }
    let has_json = summary.has_json && wants_json;
    // Concurrent writes can leave both a hash and a string. The string matters only if the hash does not show.
    if has_json && body.is_none() {
        body = shown_document(keys, key)?;
    }
    Ok(if has_json || summary.has_hash {
        Content::Relevant(summary.state, body)
    } else {
        Content::Irrelevant
    })
}

/// Copies the JSON text that a read of the key shows, if any.
fn shown_document(keys: &mut Locked<'_>, key: &[u8]) -> Result<Option<Body>, Refusal> {
    // This gives `None` for a string that is no JSON document.
    let text = |value: &[u8]| {
        let text = capped(document_text(value)?);
        Some(check_copy(text.len()).map_or(Body::Uncopied, |()| Body::Json(text.to_vec())))
    };
    match keys.peek(key) {
        Ok(shown) => Ok(shown.and_then(|it| text(it.value))),
        Err(Refusal::WrongType) => Ok(None),
        // The policy's merge function has not resolved the siblings. As under `SIBLINGS`, the row has the later value,
        // and a query reports the conflict when it fetches the document.
        Err(Refusal::Unmerged(_)) => {
            let record = keys.record(key)?.into_read();
            let winner = record.winner(&keys.keyspace.actors.read());
            let live = winner.filter(|it| it.is_live(keys.now));
            Ok(live.and_then(|it| text(it.value.as_deref()?)))
        }
        Err(refusal) => Err(refusal),
    }
}

/// What expires at a deadline.
#[derive(Clone, Copy)]
enum Ends {
    /// The whole key, so the indexer can remove its row without a read.
    Key,
    /// Perhaps only a field or a sibling, so the indexer must read the key again.
    Part,
}

/// Collects which documents a key's record holds, visible or not, and when a read of it will next change.
struct RecordSummary {
    now: WallMs,
    state: KeyState,
    has_json: bool,
    has_hash: bool,
}

impl RecordSummary {
    fn new(partition: PartitionId, now: WallMs) -> Self {
        let state = KeyState {
            partition,
            written: Hlc(0),
            deadline: None,
            has_siblings: false,
        };
        Self {
            now,
            state,
            has_json: false,
            has_hash: false,
        }
    }

    /// Keeps the earliest future deadline.
    fn add_deadline(&mut self, time: Option<WallMs>, ends: Ends) {
        if let Some(time) = time.filter(|it| *it > self.now)
            && self.state.deadline.is_none_or(|it| time < it.time)
        {
            let ends_key = matches!(ends, Ends::Key);
            self.state.deadline = Some(ContentDeadline { time, ends_key });
        }
    }

    /// Adds a string without siblings. A JSON document is a string that begins with `MARKER`.
    fn add_only_version(&mut self, version: Simple<'_>) {
        self.state.written = version.dot.hlc;
        self.has_json = version.value.is_some_and(|it| it.starts_with(MARKER));
        self.add_deadline(version.expiry, Ends::Key);
    }

    /// Adds all string versions among a record's cells. When one expires, another may show, so none ends the key.
    fn add_strings(&mut self, cells: &[Cell]) {
        for cell in cells.iter().filter(|it| it.kind == Kind::String) {
            self.state.has_siblings |= cell.versions.len() > 1;
            for version in &cell.versions {
                self.state.written = self.state.written.max(version.dot.hlc);
                let value = version.value.as_deref();
                self.has_json |= value.is_some_and(|it| it.starts_with(MARKER));
                self.add_deadline(version.expiry, Ends::Part);
            }
        }
    }

    /// Adds a collection, and any strings that were written concurrently. Returns these fields, if the key shows a
    /// hash.
    fn add_collection(
        &mut self,
        keys: &Locked<'_>,
        collection: &Collection,
        fields: &BTreeSet<&[u8]>,
    ) -> Option<Body> {
        let actors = || keys.keyspace.actors.read().clone();
        // These are the cells that are not elements, such as the TTL and a concurrent string.
        let singletons = collection.single();
        self.add_strings(singletons);
        self.state.written = collection.clock().last();
        self.has_hash = !fields.is_empty() && collection.count(Kind::Hash) > 0;
        if let Some(deadline) = collection.deadline(actors) {
            // Something can outlive the TTL in three cases: there is a concurrent string, the TTL is left over from a
            // deleted collection, or it covers only some of the elements.
            let may_survive = singletons.iter().any(|it| it.kind != Kind::Deadline)
                || collection.ttl().is_leftover()
                || collection.ttl().may_have_survivors(&actors());
            let ends = if may_survive { Ends::Part } else { Ends::Key };
            self.add_deadline(Some(deadline), ends);
        }
        if !self.has_hash || collection.shown_kind(self.now, actors) != Some(Kind::Hash) {
            return None;
        }
        let hash = collection.visible(self.now, actors);
        if !is_injected(Bug::RowsIgnoreFieldExpiry) {
            // The key itself may end with the last of its fields.
            self.add_deadline(hash.field_ttls().summary().map(|it| it.last), Ends::Part);
            for name in fields {
                self.add_deadline(hash.field_ttls().deadline(name), Ends::Part);
            }
        }
        let live = fields
            .iter()
            .filter(|name| !hash.field_ttls().is_expired(name, self.now));
        let values: Vec<_> = live
            .filter_map(|name| Some((name, hash.value(Kind::Hash, name)?)))
            .collect();
        if check_copy(values.iter().map(|(_, value)| capped(value).len()).sum()).is_err() {
            return Some(Body::Uncopied);
        }
        let copies = values
            .iter()
            .map(|(name, value)| (name.to_vec(), capped(value).to_vec()));
        Some(Body::Hash(copies.collect()))
    }
}
