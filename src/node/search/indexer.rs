//! The indexer: the one task that changes the rows of this node's indexes.
//!
//! It reads a key and then updates its rows, and does nothing else in between. Marks, resets, deadlines and walks all
//! pass through it in that way, so an older state of a key never replaces a newer one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::time::Duration;

use super::local_index::LocalIndex;
use super::marks::{self, Prefixes, with_marks};
use super::reader::{Content, KeyCopy, Reader};
use super::walk;
use crate::env::clock::sleep;
use crate::node::clients::functions::CallableByName;
use crate::node::keyspace::lazy_free::free;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::status::memory_watch::is_short;
use crate::node::{Node, Policies};
use crate::search::{Partitions, Schema, SchemaHash};
use crate::types::planted::{Wrong, is_planted};
use crate::types::{PartitionId, Token, WallMs};

/// An index outlives its last definition this long, because some clients drop and create theirs at each start.
const UNUSED_MS: u64 = 10_000;

/// Above this many marks, writers pause. The indexer needs about a second for as many long texts.
const BACKLOG_MAX: u64 = 5_000;

/// From this percentage of the memory limit on, clients may add no documents.
const FULL_PERCENT: u64 = 90;

/// The marks of partitions with another seat that one pass takes, before it returns to those that queries wait for.
const REPLICA_KEYS: usize = 512;

/// The rows that are expired or removed under one hold of the write lock.
const ROWS_AT_ONCE: usize = 1_024;

/// The longest rest while there are indexes, and the pause before a walk tries an unreadable key again.
const TICK_MS: u64 = 1_000;

/// The rules that decide what a key with siblings shows.
#[derive(Debug)]
pub(super) struct Resolution {
    policies: Arc<Policies>,
    functions: Arc<CallableByName>,
}

impl Resolution {
    /// Whether the keys with siblings have been marked since the last change of the rules.
    pub(super) fn is_current(node: &Node) -> bool {
        node.search.resolution.load().as_ref().is_some_and(|it| {
            Arc::ptr_eq(&it.policies, &node.keyspace.policies.load())
                && Arc::ptr_eq(&it.functions, &node.functions.callable())
        })
    }
}

pub(super) struct Indexer {
    node: Arc<Node>,
    reader: Reader,
    /// The indexes that are not discarded.
    active: Vec<Arc<LocalIndex>>,
    /// When each index without a definition was first seen so, in [`Node::mono_ms`].
    unused_since: BTreeMap<SchemaHash, u64>,
    /// When the walk may return to each partition that it could not read.
    retry_at: BTreeMap<PartitionId, u64>,
    /// The partition with another seat whose marks were taken last.
    last_replica: PartitionId,
    counted_ms: u64,
}

impl Indexer {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self {
            reader: Reader::new(&node),
            node,
            active: Vec::new(),
            unused_since: BTreeMap::new(),
            retry_at: BTreeMap::new(),
            last_replica: PartitionId(0),
            counted_ms: 0,
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            self.follow_definitions();
            self.follow_resolution();
            let has_expired = self.expire();
            let has_applied = self.apply_marks().await;
            let has_walked = self.walk().await;
            if !has_walked {
                self.node.search.is_warming.store(false, Release);
            }
            self.count_documents();
            self.publish(false);
            if !(has_expired || has_applied || has_walked) {
                self.rest().await;
            }
        }
    }

    async fn rest(&self) {
        let search = &self.node.search;
        if search.indexes.load().is_empty() {
            return search.backlog.woken().await;
        }
        let deadline = self.active.iter().map(|it| it.next_deadline().0).min();
        let left_ms = deadline.map_or(TICK_MS, |it| it.saturating_sub(self.node.clock.wall().0));
        tokio::select! {
            biased;
            () = search.backlog.woken() => {}
            () = sleep(Duration::from_millis(left_ms.clamp(1, TICK_MS))) => {}
        }
    }

    /// Creates the indexes of new schemas, builds discarded ones again if they may fit now, and drops unused ones.
    fn follow_definitions(&mut self) {
        let node = Arc::clone(&self.node);
        let (catalog, indexes) = (
            node.search.definitions.catalog(),
            node.search.indexes.load_full(),
        );
        let is_unused = |hash: &SchemaHash| !catalog.schemas.contains_key(hash);
        self.unused_since.retain(|hash, _| is_unused(hash));
        for hash in indexes.keys().filter(|it| is_unused(it)) {
            self.unused_since.entry(*hash).or_insert(node.mono_ms());
        }
        let is_due = |_: &SchemaHash, since: &mut u64| node.mono_ms() >= *since + UNUSED_MS;
        let dropped: Vec<_> = self.unused_since.extract_if(.., is_due).collect();
        let needs_walk =
            |index: &Arc<LocalIndex>| index.discarded().is_some() && !index.stays_discarded(&node);
        let schemas = catalog.schemas.iter();
        let added: Vec<_> = schemas
            .filter(|(hash, _)| indexes.get(hash).is_none_or(needs_walk))
            .collect();
        if dropped.is_empty() && added.is_empty() {
            return;
        }
        let mut next = BTreeMap::clone(&indexes);
        let dropped: Vec<_> = dropped.iter().map(|(hash, _)| next.remove(hash)).collect();
        for (hash, (schema, _)) in added {
            let index = LocalIndex::new(schema, node.keyspace.partition_count());
            next.insert(*hash, Arc::new(index));
        }
        node.search.indexes.store(Arc::new(next));
        self.activate();
        drop(indexes);
        free(dropped);
    }

    /// Makes writes mark the keys of the indexes that are not discarded. This precedes the walk of a new one.
    fn activate(&mut self) {
        let (node, search) = (&self.node, &self.node.search);
        let indexes = search.indexes.load();
        self.active = indexes
            .values()
            .filter(|it| it.discarded().is_none())
            .cloned()
            .collect();
        if is_planted(Wrong::WalkPrecedesHook) && self.active.iter().any(|it| it.is_walking()) {
            return;
        }
        let prefixes: Prefixes = self
            .active
            .iter()
            .flat_map(|it| it.schema.prefixes())
            .collect();
        if prefixes != **search.prefixes.load() {
            let prefixes = Arc::new(prefixes);
            marks::install(&node.keyspace, &search.backlog, &prefixes);
            search.prefixes.store(prefixes);
        }
    }

    /// Marks the keys with siblings after a change of the policies or the merge functions.
    fn follow_resolution(&self) {
        let node = &self.node;
        if Resolution::is_current(node) {
            return;
        }
        let resolution = Resolution {
            policies: node.keyspace.policies.load_full(),
            functions: node.functions.callable(),
        };
        for index in &self.active {
            let keys: Vec<_> = (index.read().keys_with_siblings())
                .map(|(key, state)| (key.to_vec(), state.partition))
                .collect();
            for (key, partition) in keys {
                with_marks(&node.keyspace, partition, |marks| marks.mark(&key));
            }
        }
        node.search.resolution.store(Some(Arc::new(resolution)));
    }

    /// Handles some rows whose deadlines have passed. Returns whether there were any.
    fn expire(&self) -> bool {
        let (keyspace, now): (_, WallMs) = (&self.node.keyspace, self.node.clock.wall());
        let mut has_expired = false;
        for index in self.active.iter().filter(|it| it.next_deadline() <= now) {
            let mut due: Vec<_> = (index.read().due(now).take(ROWS_AT_ONCE))
                .map(|(key, state)| (key.to_vec(), state))
                .collect();
            // The row of an unchanged key that has ended needs no read. The others become marks.
            due.retain(|(key, state)| {
                let has_ended = with_marks(keyspace, state.partition, |marks| {
                    let has_ended =
                        state.deadline.is_some_and(|it| it.ends_key) && !marks.has_changed(key);
                    if !has_ended {
                        marks.mark(key);
                    }
                    has_ended
                });
                has_ended.unwrap_or(true)
            });
            index.change(|rows| due.iter().for_each(|(key, _)| rows.remove(key)));
            has_expired = true;
        }
        has_expired
    }

    /// Applies the marks of the partitions whose seat is this node, and of some others. Returns whether there were any.
    async fn apply_marks(&mut self) -> bool {
        let node = Arc::clone(&self.node);
        let marked = node
            .keyspace
            .partition_ids()
            .filter(|it| node.search.backlog.has_marks(*it));
        let (seats, mut replicas): (Vec<_>, Vec<_>) = marked.partition(|it| is_seat(&node, *it));
        let has_marks = !(seats.is_empty() && replicas.is_empty());
        for partition in seats {
            self.apply_changes(partition).await;
        }
        let served = replicas.partition_point(|it| *it <= self.last_replica);
        replicas.rotate_left(served);
        let mut keys = 0;
        for partition in replicas {
            keys += self.apply_changes(partition).await;
            self.last_replica = partition;
            if keys >= REPLICA_KEYS {
                break;
            }
        }
        has_marks
    }

    /// Returns the number of changed keys.
    async fn apply_changes(&mut self, partition: PartitionId) -> usize {
        let backlog = Arc::clone(&self.node.search.backlog);
        let changes = marks::take(&self.node.keyspace, &backlog, partition);
        if is_planted(Wrong::MarksCountWhenTaken) {
            backlog.set_applied(partition, changes.marked);
        }
        if changes.is_reset {
            self.reset(partition);
        }
        let (count, indexes) = (changes.keys.len(), self.active.clone());
        let keys = changes.keys.into_iter().collect();
        self.index_keys(partition, keys, &indexes, false).await;
        backlog.set_applied(partition, changes.marked);
        self.node.search.progressed.notify_waiters();
        count
    }

    fn reset(&self, partition: PartitionId) {
        for index in &self.active {
            index.rewind_walk(partition, Token(0));
            while !index.change(|rows| rows.reset_partition(partition, ROWS_AT_ONCE)) {}
        }
    }

    /// Indexes the next page for all indexes that lack it, this node's seats first. Returns false if none can go on.
    async fn walk(&mut self) -> bool {
        let node = Arc::clone(&self.node);
        let mut indexes: Vec<_> = self
            .active
            .iter()
            .filter(|it| it.is_walking())
            .cloned()
            .collect();
        if indexes.is_empty() {
            return false;
        }
        self.retry_at.retain(|_, at| *at > node.mono_ms());
        let position = |partition: PartitionId| {
            let positions = indexes.iter().filter_map(|it| it.walk_position(partition));
            Some((partition, positions.min()?))
        };
        let open = || {
            node.keyspace
                .partition_ids()
                .filter(|it| !self.retry_at.contains_key(it))
        };
        let of_seat = open().filter(|it| is_seat(&node, *it)).find_map(position);
        let Some((partition, from)) = of_seat.or_else(|| open().find_map(position)) else {
            return false;
        };
        indexes.retain(|it| it.walk_position(partition).is_some());
        let is_wanted = |key: &[u8]| indexes.iter().any(|it| it.schema.covers(key));
        match walk::page(&node, partition, from, is_wanted) {
            Ok(page) => {
                let keys = page.keys.into_iter().map(|(_, key)| key).collect();
                self.index_keys(partition, keys, &indexes, true).await;
                if !self.retry_at.contains_key(&partition) {
                    indexes
                        .iter()
                        .for_each(|it| it.advance_walk(partition, page.next));
                }
            }
            Err(error) => {
                tracing::error!(%error, partition = partition.0, "failed to list the keys for a search index");
                self.retry_at.insert(partition, node.mono_ms() + TICK_MS);
                for index in &indexes {
                    index.record_failed_read(partition);
                }
            }
        }
        if is_planted(Wrong::WalkPrecedesHook) {
            self.activate();
        }
        true
    }

    /// Brings the rows of these keys up to date.
    async fn index_keys(
        &mut self,
        partition: PartitionId,
        mut keys: VecDeque<Box<[u8]>>,
        indexes: &[Arc<LocalIndex>],
        is_walk: bool,
    ) {
        let schemas: Vec<&Schema> = indexes.iter().map(|it| &*it.schema).collect();
        while !keys.is_empty() {
            let copies = self.reader.read_batch(&mut keys, &schemas).await;
            #[cfg(feature = "simulation")]
            crate::node::sim_hooks::indexer::pause(&self.node).await;
            if is_planted(Wrong::ResetOvertakesIndexer)
                && marks::take(&self.node.keyspace, &self.node.search.backlog, partition).is_reset
            {
                self.reset(partition);
            }
            for copy in copies
                .iter()
                .filter(|it| matches!(it.content, Content::Unreadable))
            {
                self.postpone(partition, &copy.key, indexes);
            }
            update_rows(&copies, indexes);
            self.publish(is_walk);
        }
    }

    /// Leaves a partition incomplete until its walk has read this key.
    fn postpone(&mut self, partition: PartitionId, key: &[u8], indexes: &[Arc<LocalIndex>]) {
        let token = self.node.keyspace.token_of(key);
        for index in indexes.iter().filter(|it| it.schema.covers(key)) {
            index.rewind_walk(partition, token);
            index.record_failed_read(partition);
        }
        let retry_at = self.node.mono_ms() + TICK_MS;
        if self.retry_at.insert(partition, retry_at).is_none() {
            tracing::error!(
                partition = partition.0,
                "a search index lacks a key that cannot be read"
            );
        }
    }

    fn count_documents(&mut self) {
        let now_ms = self.node.mono_ms();
        if now_ms >= self.counted_ms + TICK_MS {
            self.counted_ms = now_ms;
            let all: Partitions = self.node.keyspace.partition_ids().collect();
            self.active.iter().for_each(|it| it.count_documents(&all));
        }
    }

    /// Enforces the memory limit, tells the workers which writes to hold back, and wakes the queries.
    fn publish(&mut self, is_walk: bool) {
        let node = Arc::clone(&self.node);
        let (search, limit) = (&node.search, node.search_memory_limit());
        // A full process refuses the writes of clients, but nothing else would stop a walk.
        if is_walk && is_short() {
            self.discard_largest(LocalIndex::is_walking);
        }
        while self.memory_bytes() > limit {
            self.discard_largest(|_| true);
        }
        let bytes = self.memory_bytes();
        if search.memory_bytes.swap(bytes, Relaxed) != bytes {
            node.share_memory_with_indexes();
        }
        let is_full = bytes > limit / 100 * FULL_PERCENT;
        let is_behind = search.backlog.len() > BACKLOG_MAX;
        let was_full = search.is_full.swap(is_full, Relaxed);
        let was_behind = search.is_behind.swap(is_behind, Relaxed);
        if (was_full, was_behind) != (is_full, is_behind) {
            node.users.set_search_checks(is_full || is_behind);
        }
        search.progressed.notify_waiters();
    }

    fn memory_bytes(&self) -> u64 {
        self.active.iter().map(|it| it.memory_bytes()).sum()
    }

    /// Indexes without a definition go first.
    fn discard_largest(&mut self, is_candidate: impl Fn(&LocalIndex) -> bool) {
        let is_unused = |index: &LocalIndex| self.unused_since.contains_key(&index.schema.hash());
        let candidates = self.active.iter().filter(|it| is_candidate(it));
        let Some(index) = candidates.max_by_key(|it| (is_unused(it), it.memory_bytes())) else {
            return;
        };
        let catalog = self.node.search.definitions.catalog();
        for definition in catalog
            .iter()
            .filter(|it| it.schema.hash() == index.schema.hash())
        {
            tracing::error!(
                index = %definition.name.escape_ascii(),
                bytes = index.memory_bytes(),
                "discarded a search index that does not fit into memory; raise search.max_memory to build it again"
            );
        }
        index.discard(&self.node);
        self.activate();
    }
}

fn is_seat(node: &Node, partition: PartitionId) -> bool {
    node.routing().route(partition).seat == Some(NodeIndex::ME)
}

/// Builds the rows without a lock, and then puts them into the indexes.
pub(super) fn update_rows(copies: &[KeyCopy], indexes: &[Arc<LocalIndex>]) {
    let documents: Vec<_> = copies.iter().map(KeyCopy::document).collect();
    for index in indexes {
        let covered = copies
            .iter()
            .zip(&documents)
            .filter(|(it, _)| index.schema.covers(&it.key));
        let updates: Vec<_> = covered
            .map(|(copy, document)| (&copy.key, copy.row(&index.schema, document.as_ref())))
            .collect();
        if updates.is_empty() || index.discarded().is_some() {
            continue;
        }
        index.change(|rows| {
            for (key, row) in updates {
                match row {
                    Some(row) => rows.update(row),
                    None => rows.remove(key),
                }
            }
        });
    }
}
