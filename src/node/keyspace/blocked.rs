//! The wait queues of blocking commands, such as BLPOP, BLMOVE and BZPOPMIN.
//!
//! A key's queue lives in its partition, under the lock that every write of the key already holds.
//!
//! Invariant: clients are woken oldest first, one at a time or as a [`Cohort`]. The next is woken when an
//! earlier one leaves the queue, if elements remain. A wake-up reserves nothing, and a client that finds no element
//! keeps its position.
//!
//! An entry of a stream is for every XREAD and every consumer group. So it wakes all plain readers, and the first
//! consumers of each group.
//!
//! A client *joins* a queue, is *woken*, tries its command, and then *leaves* or joins again. Waking only adds it to a
//! list, `WriteBatch::invited`. The worker notifies those clients after the command.
//!
//! `Queue` holds the clients of one key, and `Waiting` the queues of one database in a partition. Writes call the
//! `wake_*` functions. Blocking commands use `WaitQueue`, which can also read the key.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;

use super::Keyspace;
use super::locked::Locked;
use crate::record::stream::Stream;
use crate::record::{Collection, Kind};
use crate::types::steps::visit;
use crate::types::{Database, NodeId, WallMs};

/// A wake-up expires after this long without a reaction, since the client's node or link has probably failed.
const WAKE_TIMEOUT_MS: u64 = 1_000;

/// Clients of other nodes renew their position every few seconds. They are removed after this long without a renewal.
const SILENT_MS: u64 = 30_000;

/// The most clients that are woken together. It is also the most transactions that their node commits in one batch.
const COHORT_MAX: usize = 256;

/// The types whose elements go to one client each.
const POPPED_KINDS: [Kind; 2] = [Kind::List, Kind::SortedSet];

/// A blocked client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Waiter {
    /// The node that it is connected to.
    pub node: NodeId,
    /// Its client ID on that node.
    pub client: u64,
}

/// How long a client stays in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stay {
    /// A client of this node always removes itself.
    UntilLeft,
    /// A client of another node is also removed if it stops renewing its position, because that node may have failed.
    WhileRenewed,
}

/// How a client is woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wake {
    /// It takes its element and wakes the next client at once.
    Alone,
    /// It could wake the next client only after a round trip or a commit, so it is woken in a [`Cohort`].
    InCohort,
}

/// A client's place in a queue. Those of one type and consumer group compete with each other, and form a *line*.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    /// The type that it waits for.
    kind: Kind,
    /// The consumer group of an XREADGROUP.
    group: Option<Bytes>,
    /// Its number in the order of arrival. It is above 0.
    number: u64,
}

impl Position {
    /// The position before all clients of a line.
    fn front(kind: Kind, group: Option<Bytes>) -> Self {
        Self {
            kind,
            group,
            number: 0,
        }
    }

    fn with_number(&self, number: u64) -> Self {
        Self {
            number,
            ..self.clone()
        }
    }

    fn line(&self) -> RangeInclusive<Self> {
        self.with_number(0)..=self.with_number(u64::MAX)
    }
}

/// One client's entry in a queue.
#[derive(Debug)]
struct QueueEntry {
    waiter: Waiter,
    /// When the client was woken. Joining the queue again clears it.
    woken_at: Option<WallMs>,
    /// Its last renewal. `None` for a local client, which always removes itself.
    renewed_at: Option<WallMs>,
    wake: Wake,
}

impl QueueEntry {
    /// Whether the client was woken, and has not reacted in time.
    fn is_unresponsive(&self, now: WallMs) -> bool {
        self.woken_at
            .is_some_and(|at| now.0.saturating_sub(at.0) > WAKE_TIMEOUT_MS)
    }
}

/// Consecutive clients of one node that are woken together, with an element for each. Their node's executor then runs
/// their commands in this order, and commits them once.
struct Cohort {
    node: NodeId,
    /// How many more clients may join.
    room: usize,
}

impl Cohort {
    /// Begins a cohort with `first`. `elements` counts what the key has to hand out, which limits the cohort's size.
    fn led_by(first: &QueueEntry, elements: impl FnOnce() -> usize) -> Self {
        let size = match first.wake {
            Wake::Alone => 1,
            Wake::InCohort => elements(),
        };
        Self {
            node: first.waiter.node,
            room: size.clamp(1, COHORT_MAX) - 1,
        }
    }

    /// Adds the next client of the queue if it fits, and returns whether it did. One that does not closes the cohort.
    fn try_admit(&mut self, next: &QueueEntry) -> bool {
        let joins = self.room > 0 && next.wake == Wake::InCohort && next.waiter.node == self.node;
        self.room = if joins { self.room - 1 } else { 0 };
        joins
    }
}

/// The wait queue of one key. It may hold tens of thousands of clients, so joining, renewing and leaving use an index.
#[derive(Debug, Default)]
struct Queue {
    entries: BTreeMap<Position, QueueEntry>,
    arrivals: u64,
    /// The position of each client. It has exactly the clients of `entries`.
    positions: BTreeMap<(Waiter, Kind), Position>,
    /// The stream's *signal* when its readers were last woken. That number changes whenever a reader may get a reply.
    signal: Option<u64>,
    /// A stream reader has joined this queue. While this is false, a write skips the search for readers.
    has_readers: bool,
}

impl Queue {
    /// Adds a client at the end, or renews its position.
    /// Either way the entry is new, so the client no longer counts as woken. The caller sets its `wake`.
    fn join(
        &mut self,
        line: &Position,
        waiter: Waiter,
        renewed_at: Option<WallMs>,
    ) -> &mut QueueEntry {
        self.arrivals += 1;
        let last = || line.with_number(self.arrivals);
        let position = self
            .positions
            .entry((waiter, line.kind))
            .or_insert_with(last);
        if position.group != line.group {
            // The request to leave after the client's previous command was lost.
            self.entries.remove(&std::mem::replace(position, last()));
        }
        let entry = QueueEntry {
            waiter,
            woken_at: None,
            renewed_at,
            wake: Wake::Alone,
        };
        self.has_readers |= line.kind == Kind::Stream;
        self.entries
            .entry(position.clone())
            .insert_entry(entry)
            .into_mut()
    }

    /// Wakes the plain readers of a stream, and the first cohort of each group. `None`: the stream is gone.
    fn wake_readers(&mut self, stream: Option<Stream<'_>>, now: WallMs, woken: &mut Vec<Waiter>) {
        let mut from = Position::front(Kind::Stream, None);
        while let Some((position, first)) = self.entries.range(from.clone()..).next()
            && position.kind == Kind::Stream
        {
            from = position.with_number(u64::MAX);
            let undelivered = |group: &[u8]| stream.map_or(0, |it| it.undelivered(group));
            let mut cohort = from
                .group
                .as_deref()
                .map(|group| Cohort::led_by(first, || undelivered(group)));
            let line = self.entries.range_mut(from.line()).inspect(visit);
            for (index, (_, entry)) in line.enumerate() {
                // The clients behind one that does not react may be unreachable too, so the whole group is woken.
                cohort.take_if(|_| entry.is_unresponsive(now));
                if index > 0 && cohort.as_mut().is_some_and(|it| !it.try_admit(entry)) {
                    break;
                }
                // A reader joins again before it reads, so one wake-up is enough until then.
                if entry.woken_at.is_none() {
                    entry.woken_at = Some(now);
                    woken.push(entry.waiter);
                }
            }
        }
    }

    /// The clients that are ahead of `waiter` in its line.
    fn ahead_of(&self, kind: Kind, waiter: Waiter) -> impl Iterator<Item = &QueueEntry> {
        let own = self.positions.get(&(waiter, kind)).into_iter();
        let ahead = own.flat_map(|it| self.entries.range(it.with_number(0)..it.clone()));
        ahead.inspect(visit).map(|(_, entry)| entry)
    }

    /// Removes a client, and returns its position.
    fn leave(&mut self, waiter: Waiter) -> Option<Position> {
        let mut kinds = POPPED_KINDS.into_iter().chain([Kind::Stream]);
        let position = kinds.find_map(|kind| self.positions.remove(&(waiter, kind)))?;
        self.entries.remove(&position);
        Some(position)
    }

    /// Removes the clients that have gone.
    fn remove_if(&mut self, is_gone: impl Fn(&QueueEntry) -> bool) {
        let gone = self.entries.extract_if(.., |_, entry| is_gone(entry));
        for (position, entry) in gone {
            self.positions.remove(&(entry.waiter, position.kind));
        }
    }
}

/// The wait queues of one database in one partition, by key. No queue is empty.
#[derive(Debug, Default)]
pub struct Waiting(BTreeMap<Box<[u8]>, Queue>);

impl Waiting {
    /// Adds the clients to wake after a change of a collection to `woken`.
    #[inline]
    pub(in crate::node) fn wake_changed(
        &mut self,
        key: &[u8],
        collection: &Collection,
        now: WallMs,
        woken: &mut Vec<Waiter>,
    ) {
        if self.0.is_empty() {
            return;
        }
        for kind in POPPED_KINDS {
            let elements = collection.count(kind);
            if elements > 0 {
                self.wake_first(key, &Position::front(kind, None), elements, now, woken);
            }
        }
        self.wake_on_signal(key, Some(Stream(collection)), now, woken);
    }

    /// Wakes the readers of a stream if its signal has changed. The signal is a number that changes whenever a blocked
    /// reader may get a reply. It is 0 for a deleted stream.
    fn wake_on_signal(
        &mut self,
        key: &[u8],
        stream: Option<Stream<'_>>,
        now: WallMs,
        woken: &mut Vec<Waiter>,
    ) {
        let Some(queue) = self.0.get_mut(key).filter(|queue| queue.has_readers) else {
            return;
        };
        let signal = Some(stream.map_or(0, Stream::signal));
        if std::mem::replace(&mut queue.signal, signal) == signal {
            return;
        }
        queue.wake_readers(stream, now, woken);
    }

    /// Whether a client is blocked on this key.
    #[inline]
    pub(in crate::node) fn has_waiters(&self, key: &[u8]) -> bool {
        self.0.contains_key(key)
    }

    /// Wakes the readers of a key that has been replaced, has expired or was evicted.
    pub(in crate::node) fn wake_removed(
        &mut self,
        key: &[u8],
        now: WallMs,
        woken: &mut Vec<Waiter>,
    ) {
        self.wake_on_signal(key, None, now, woken);
    }

    fn join(
        &mut self,
        key: &[u8],
        line: &Position,
        waiter: Waiter,
        renewed_at: Option<WallMs>,
    ) -> &mut QueueEntry {
        let queue = self.0.entry(key.into()).or_default();
        queue.join(line, waiter, renewed_at)
    }

    /// Removes a client. Returns its position only if other clients remain, whom the caller may have to wake.
    fn leave(&mut self, key: &[u8], waiter: Waiter) -> Option<Position> {
        let queue = self.0.get_mut(key)?;
        let left = queue.leave(waiter)?;
        if queue.entries.is_empty() {
            self.0.remove(key);
            return None;
        }
        Some(left)
    }

    /// Wakes the first cohort of a line, except those who have been woken already.
    fn wake_first(
        &mut self,
        key: &[u8],
        line: &Position,
        elements: usize,
        now: WallMs,
        woken: &mut Vec<Waiter>,
    ) {
        let queue = self.0.get_mut(key).into_iter();
        let entries = queue.flat_map(|it| it.entries.range_mut(line.line()));
        // A client that has ignored its wake-up keeps its position, but no longer holds up those behind it.
        let mut candidates = entries
            .inspect(visit)
            .map(|(_, entry)| entry)
            .filter(|entry| !entry.is_unresponsive(now));
        let Some(first) = candidates.next() else {
            return;
        };
        let mut cohort = Cohort::led_by(first, || elements);
        // `take` ends the search through a long queue as soon as the cohort is full.
        let others = candidates
            .take(cohort.room)
            .take_while(|entry| cohort.try_admit(entry));
        for entry in std::iter::once(first).chain(others) {
            if entry.woken_at.is_none() {
                entry.woken_at = Some(now);
                woken.push(entry.waiter);
            }
        }
    }

    /// Removes the clients that have not renewed their positions, and those of the nodes that are down.
    fn remove_silent(&mut self, now: WallMs, down: &[NodeId]) {
        let is_silent = |at: WallMs| now.0.saturating_sub(at.0) > SILENT_MS;
        self.0.retain(|_, queue| {
            queue.remove_if(|entry| {
                entry.renewed_at.is_some_and(is_silent) || down.contains(&entry.waiter.node)
            });
            !queue.entries.is_empty()
        });
    }
}

impl Keyspace {
    /// Removes the clients of other nodes that have stopped renewing their positions.
    pub fn forget_silent_waiters(&self, now: WallMs) {
        let no_nodes_down = &[];
        self.remove_waiters(now, no_nodes_down);
    }

    /// Also removes the clients of these unreachable nodes, which would hold up the clients behind them.
    pub(crate) fn remove_waiters(&self, now: WallMs, down: &[NodeId]) {
        for id in self.partition_ids() {
            // A partition that a long script holds is left to a later call.
            let Ok(mut partition) = self.lock_unless_busy(id) else {
                continue;
            };
            let spaces = partition.spaces_mut();
            spaces.for_each(|(_, space)| space.waiting.remove_silent(now, down));
        }
    }
}

/// The wait queue of a locked key.
pub(crate) struct WaitQueue<'l, 'a> {
    locked: &'l mut Locked<'a>,
    key: &'l [u8],
}

impl<'l, 'a> WaitQueue<'l, 'a> {
    pub(crate) fn of(locked: &'l mut Locked<'a>, key: &'l [u8]) -> Self {
        Self { locked, key }
    }

    /// Adds a client at the end, or renews its position. Does not read the key, which may be cold.
    pub(crate) fn join(
        &mut self,
        kind: Kind,
        group: Option<Bytes>,
        waiter: Waiter,
        stay: Stay,
        wake: Wake,
    ) {
        let key = self.key;
        let renewed_at = (stay == Stay::WhileRenewed).then_some(self.locked.now);
        // The first client of a new queue tries its command once more, and then joins again. Until then it is woken
        // alone, because the other clients of a cohort could overtake that attempt.
        let is_attempting = kind != Kind::Stream && !self.waiting().has_waiters(key);
        let entry = self
            .waiting()
            .join(key, &Position::front(kind, group), waiter, renewed_at);
        entry.wake = if is_attempting { Wake::Alone } else { wake };
    }

    /// Whether the clients ahead of `waiter` in the queue will take all elements of the key.
    pub(crate) fn is_behind(&mut self, kind: Kind, waiter: Waiter) -> bool {
        let count = match self.locked.collection(self.key, kind) {
            Ok(Some(collection)) => collection.count(kind),
            _ => return false,
        };
        let now = self.locked.now;
        let queue = self.queue().into_iter();
        let mut ahead = queue.flat_map(|it| it.ahead_of(kind, waiter));
        // Only a recent wake-up shows that the queue advances. Its first client may be on a node that has died.
        let is_awake = |it: &QueueEntry| it.woken_at.is_some() && !it.is_unresponsive(now);
        // The 1 counts that first client, and `take` bounds the walk through a long queue.
        ahead.next().is_some_and(is_awake) && 1 + ahead.take(count).count() >= count
    }

    /// Whether another client is ahead of `waiter` in its line.
    pub(crate) fn has_earlier(&mut self, kind: Kind, waiter: Waiter) -> bool {
        self.queue()
            .is_some_and(|it| it.ahead_of(kind, waiter).next().is_some())
    }

    /// Whether a client of another node is ahead of `waiter`, and competes with it.
    pub(crate) fn is_behind_other_node(&mut self, kind: Kind, waiter: Waiter) -> bool {
        let Some(queue) = self.queue() else {
            return false;
        };
        // The index is ordered by node. If both its ends are of the waiter's node, all are, and no search is needed.
        let mut nodes = queue.positions.keys().map(|(it, _)| it.node);
        let ends = [nodes.next(), nodes.next_back()];
        if ends.into_iter().flatten().all(|it| it == waiter.node) {
            return false;
        }
        queue
            .ahead_of(kind, waiter)
            .any(|it| it.waiter.node != waiter.node)
    }

    pub(crate) fn has_elements(&mut self, kind: Kind) -> bool {
        matches!(self.locked.collection(self.key, kind), Ok(Some(_)))
    }

    /// Removes a client, and wakes the next one if elements remain.
    pub(crate) fn leave(&mut self, waiter: Waiter) {
        let key = self.key;
        let left = self.waiting().leave(key, waiter);
        // A plain XREAD takes nothing, so no other client was waiting for it to leave.
        let takes_turns = |it: &Position| POPPED_KINDS.contains(&it.kind) || it.group.is_some();
        let Some(Position { kind, group, .. }) = left.filter(takes_turns) else {
            return;
        };
        let collection = self.locked.collection(key, kind).ok().flatten();
        let elements = collection.map(|it| match &group {
            Some(group) => Stream(it).undelivered(group),
            None => it.count(kind),
        });
        // Only a consumer's own read can tell whether its group has more entries, or has been destroyed.
        let may_get_reply = group.is_some() || elements.is_some();
        // A cold key may have elements too, and the woken client will load it.
        if may_get_reply || self.locked.request_header(key).is_pending() {
            let now = self.locked.now;
            // An unknown count wakes one client, because a cohort always has its first.
            let elements = elements.unwrap_or(0);
            let mut next = Vec::new();
            self.waiting()
                .wake_first(key, &Position::front(kind, group), elements, now, &mut next);
            self.locked.stage.invited.append(&mut next);
        }
    }

    fn queue(&mut self) -> Option<&Queue> {
        let key = self.key;
        self.waiting().0.get(key)
    }

    fn waiting(&mut self) -> &mut Waiting {
        let partition = self.locked.place(self.key).partition;
        &mut self.locked.space_mut(partition).waiting
    }
}

/// Wakes the readers of all streams in a database that is being flushed.
pub(in crate::node) fn wake_flushed(locked: &mut Locked<'_>, database: Database) {
    let (now, mut woken) = (locked.now, Vec::new());
    locked.for_each_partition(|_, partition| {
        let spaces = partition.spaces_mut().filter(|(it, _)| *it == database);
        for queue in spaces.flat_map(|(_, space)| space.waiting.0.values_mut()) {
            // Forget the signal, so that the key's next change wakes its readers whatever signal it has.
            queue.signal = None;
            queue.wake_readers(None, now, &mut woken);
        }
    });
    locked.stage.invited.append(&mut woken);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::keyspace::fixture::Fixture;

    const KEY: &[u8] = b"k";

    fn client(client: u64) -> Waiter {
        Waiter {
            node: NodeId(1),
            client,
        }
    }

    fn enter(fixture: &mut Fixture, who: u64) -> bool {
        fixture.run(|l| l.enter_line(KEY, Kind::List, client(who), false))
    }

    fn leave(fixture: &mut Fixture, who: u64) {
        fixture.run(|l| l.leave_line(KEY, client(who)));
    }

    fn push(fixture: &mut Fixture, elements: u8) {
        fixture.now.0 += 1;
        fixture.run(|l| {
            let mut change = l.change(KEY, Kind::List).expect("a list");
            (0..elements).for_each(|element| change.push_back(&[element]));
        });
    }

    fn pop(fixture: &mut Fixture) {
        fixture.run(|l| l.change(KEY, Kind::List).expect("a list").remove_at(0));
    }

    fn woken(fixture: &mut Fixture) -> Vec<u64> {
        let woken = fixture.write_batch.invited.drain(..);
        woken.map(|waiter| waiter.client).collect()
    }

    #[test]
    fn clients_are_woken_in_order_while_elements_remain() {
        let mut fixture = Fixture::new(4, true);
        assert!(![1, 2, 3].into_iter().any(|who| enter(&mut fixture, who)));
        push(&mut fixture, 2);
        assert_eq!(woken(&mut fixture), [1]);
        // Waking a second client now could serve them out of order.
        push(&mut fixture, 1);
        pop(&mut fixture);
        assert!(woken(&mut fixture).is_empty());
        leave(&mut fixture, 1);
        assert_eq!(woken(&mut fixture), [2]);
        pop(&mut fixture);
        pop(&mut fixture);
        leave(&mut fixture, 2);
        assert!(woken(&mut fixture).is_empty(), "nothing is left");
        push(&mut fixture, 1);
        assert_eq!(woken(&mut fixture), [3]);
        leave(&mut fixture, 3);
        fixture.run(|l| assert!(WaitQueue::of(l, KEY).waiting().0.is_empty()));
    }

    #[test]
    fn a_cohort_ends_with_the_elements_or_at_another_node() {
        let mut fixture = Fixture::new(4, true);
        for (client, node) in [(1, 1), (1, 1), (2, 1), (3, 1), (4, 2), (5, 1)] {
            let node = NodeId(node);
            let waiter = Waiter { node, client };
            fixture.run(|l| {
                WaitQueue::of(l, KEY).join(
                    Kind::List,
                    None,
                    waiter,
                    Stay::WhileRenewed,
                    Wake::InCohort,
                );
            });
        }
        push(&mut fixture, 2);
        assert_eq!(woken(&mut fixture), [1, 2]);
        push(&mut fixture, 3);
        assert_eq!(woken(&mut fixture), [3]);
        for who in 1..=3 {
            assert!(woken(&mut fixture).is_empty());
            pop(&mut fixture);
            leave(&mut fixture, who);
        }
        assert_eq!(woken(&mut fixture), [4]);
    }

    #[test]
    fn a_woken_client_keeps_its_position_until_it_leaves() {
        let mut fixture = Fixture::new(4, true);
        enter(&mut fixture, 1);
        enter(&mut fixture, 2);
        push(&mut fixture, 1);
        pop(&mut fixture);
        assert_eq!(woken(&mut fixture), [1]);
        assert!(!enter(&mut fixture, 1), "somebody was faster");
        push(&mut fixture, 1);
        assert_eq!(woken(&mut fixture), [1]);
        // The woken client times out before it retries.
        leave(&mut fixture, 1);
        assert_eq!(woken(&mut fixture), [2]);
        assert!(enter(&mut fixture, 2));
    }

    /// Regression: the reader noticed only when it checked again, after 5 s.
    #[test]
    fn a_stream_reader_is_woken_by_a_flush_and_by_expiry() {
        let removals: [fn(&mut Fixture); 3] = [
            |fixture| {
                fixture.run(|l| l.flush(&[Database(0)], true));
            },
            |fixture| {
                fixture.run(|l| {
                    l.lock_all();
                    crate::node::keyspace::flushdb::flush_below(
                        l,
                        &[(Database(0), crate::version::Floor::default())],
                    )
                });
            },
            |fixture| {
                let later = WallMs(fixture.now.0 + 2_000);
                crate::node::keyspace::expiry::reap_due(
                    &fixture.keyspace,
                    &mut fixture.write_batch,
                    later,
                    10,
                    &mut Vec::new(),
                );
            },
        ];
        for (number, remove) in removals.into_iter().enumerate() {
            let mut fixture = Fixture::new(4, true);
            let deadline = WallMs(fixture.now.0 + 10);
            fixture.run(|l| {
                l.change(KEY, Kind::Stream)
                    .expect("a stream")
                    .put_encoded(&[0], crate::record::stream::Header::default().encode());
                assert_eq!(l.set_expiry(KEY, Some(deadline)), Ok(true));
                l.enter_line(KEY, Kind::Stream, client(1), false)
            });
            remove(&mut fixture);
            assert_eq!(woken(&mut fixture), [1], "removal {number}");
        }
    }

    #[test]
    fn wait_queues_survive_flushdb() {
        let mut fixture = Fixture::new(4, true);
        enter(&mut fixture, 1);
        fixture.run(|l| l.flush(&[Database(0)], true));
        push(&mut fixture, 1);
        assert_eq!(woken(&mut fixture), [1]);
    }

    #[test]
    fn a_new_waiter_does_not_overtake_a_moving_queue() {
        let mut fixture = Fixture::new(4, true);
        let is_behind = |fixture: &mut Fixture, who| {
            fixture.run(|l| WaitQueue::of(l, KEY).is_behind(Kind::List, client(who)))
        };
        enter(&mut fixture, 1);
        enter(&mut fixture, 2);
        push(&mut fixture, 2);
        enter(&mut fixture, 3);
        assert_eq!(
            [1, 2, 3].map(|who| is_behind(&mut fixture, who)),
            [false, false, true]
        );
        fixture.now.0 += WAKE_TIMEOUT_MS + 1;
        assert!(!is_behind(&mut fixture, 3));
    }

    #[test]
    fn only_clients_waiting_for_the_keys_type_are_woken() {
        let mut fixture = Fixture::new(4, true);
        fixture.run(|l| l.enter_line(KEY, Kind::SortedSet, client(1), false));
        enter(&mut fixture, 2);
        push(&mut fixture, 1);
        assert_eq!(woken(&mut fixture), [2]);
        pop(&mut fixture);
        fixture.run(|l| {
            l.change(KEY, Kind::SortedSet)
                .expect("none")
                .put_score(b"m", 1.0)
        });
        assert_eq!(woken(&mut fixture), [1]);
    }

    /// With a linear search, this would hold the partition's lock for seconds.
    #[test]
    fn a_long_wait_queue_keeps_its_order() {
        const MANY: u64 = 20_000;
        let mut waiting = Waiting::default();
        let line = Position::front(Kind::List, None);
        let now = WallMs(1);
        for who in (0..MANY).chain((0..MANY).rev()) {
            waiting.join(KEY, &line, client(who), Some(now));
        }
        for who in 0..MANY {
            let mut woken = Vec::new();
            waiting.wake_first(KEY, &line, 1, now, &mut woken);
            assert_eq!(woken, [client(who)]);
            let is_last = who == MANY - 1;
            assert_eq!(waiting.leave(KEY, client(who)).is_none(), is_last);
        }
        assert!(waiting.0.is_empty());
    }

    #[test]
    fn an_unresponsive_client_is_skipped_and_removed() {
        let mut fixture = Fixture::new(4, true);
        fixture.run(|l| l.enter_line(KEY, Kind::List, client(1), true));
        enter(&mut fixture, 2);
        push(&mut fixture, 1);
        assert_eq!(woken(&mut fixture), [1]);
        fixture.now.0 += WAKE_TIMEOUT_MS + 1;
        push(&mut fixture, 1);
        assert_eq!(woken(&mut fixture), [2]);
        let later = WallMs(fixture.now.0 + SILENT_MS);
        fixture.run(|l| {
            WaitQueue::of(l, KEY).waiting().remove_silent(later, &[]);
            let mut queue = WaitQueue::of(l, KEY);
            let left = queue.waiting().0.values();
            let left = left.flat_map(|queue| queue.entries.values());
            assert_eq!(
                left.map(|entry| entry.waiter.client).collect::<Vec<_>>(),
                [2]
            );
        });
    }
}
