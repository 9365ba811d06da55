//! The wait queues of blocking commands, such as BLPOP, BLMOVE and BZPOPMIN.
//!
//! A key's queue lives in its partition, under the lock that every write of the key already holds.
//!
//! Invariant: clients are woken (*invited*) oldest first, one at a time or as a [`Cohort`]. The next is woken when an
//! earlier one leaves the queue, if elements remain. A wake-up reserves nothing, and a client that finds no element
//! keeps its position.
//!
//! An entry of a stream is for every XREAD and every consumer group. So it wakes all plain readers, and the first
//! consumers of each group.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Keyspace;
use super::locked::Locked;
use crate::record::stream::Stream;
use crate::record::{Collection, Kind};
use crate::types::{Database, NodeId, WallMs};

/// A wake-up expires after this long without a reaction, since the client's node or link has probably failed.
const WAKE_TIMEOUT_MS: u64 = 1_000;

/// Clients of other nodes renew their position every few seconds. They are removed after this long without a renewal.
const SILENT_MS: u64 = 30_000;

/// Most clients that are woken together. An executor's batch has no more transactions.
const COHORT_MAX: usize = 256;

/// The types whose elements go to one client each.
const AWAITED: [Kind; 2] = [Kind::List, Kind::SortedSet];

/// Whether a wake-up that was sent at `invited` has timed out.
fn is_void(invited: WallMs, now: WallMs) -> bool {
    now.0.saturating_sub(invited.0) > WAKE_TIMEOUT_MS
}

/// A blocked client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Waiter {
    /// The node that it is connected to.
    pub node: NodeId,
    /// Its client ID on that node.
    pub client: u64,
}

/// One client's entry in a queue.
#[derive(Debug)]
struct Standing {
    waiter: Waiter,
    /// The type that it waits for.
    kind: Kind,
    /// The consumer group of an XREADGROUP.
    group: Option<Bytes>,
    /// When the client was woken. Entering the queue again clears it.
    invited: Option<WallMs>,
    /// Its last renewal. `None` for a local client, which always removes itself.
    heard: Option<WallMs>,
    /// It can wake the next client only after a round trip or a commit, so it is woken in a cohort.
    is_slow_to_leave: bool,
}

/// Consecutive clients of one node that are woken together, with an element for each. Their node's executor then runs
/// their commands in this order, and commits them once.
struct Cohort {
    node: NodeId,
    /// How many more clients may join.
    room: usize,
}

impl Cohort {
    fn led_by(first: &Standing, elements: impl FnOnce() -> usize) -> Self {
        let size = if first.is_slow_to_leave {
            elements()
        } else {
            1
        };
        Self {
            node: first.waiter.node,
            room: size.clamp(1, COHORT_MAX) - 1,
        }
    }

    /// Whether the next client of the queue joins. After one that does not, none does.
    fn admits(&mut self, next: &Standing) -> bool {
        let joins = self.room > 0 && next.is_slow_to_leave && next.waiter.node == self.node;
        self.room = if joins { self.room - 1 } else { 0 };
        joins
    }
}

/// The wait queue of one key. It may hold tens of thousands of clients, so entering, renewing and leaving use an index.
#[derive(Debug, Default)]
struct Line {
    /// Ordered by arrival.
    places: BTreeMap<u64, Standing>,
    /// Each client's key in `places`.
    numbers: BTreeMap<(Waiter, Kind), u64>,
    /// The [signal](Stream::signal) of the key's stream when its readers were last invited.
    signal: Option<u64>,
    /// A stream reader has entered this queue. While this is false, a write skips the search for readers.
    has_readers: bool,
}

impl Line {
    /// Adds a client at the end, or renews its position.
    fn enter(&mut self, kind: Kind, waiter: Waiter, heard: Option<WallMs>) -> &mut Standing {
        let next = self.places.last_key_value();
        let next = next.map_or(0, |(last, _)| last + 1);
        let number = *self.numbers.entry((waiter, kind)).or_insert(next);
        let standing = Standing {
            waiter,
            kind,
            group: None,
            invited: None,
            heard,
            is_slow_to_leave: false,
        };
        self.has_readers |= kind == Kind::Stream;
        self.places.entry(number).insert_entry(standing).into_mut()
    }

    /// Wakes the plain readers of a stream, and the first cohort of each group. `None`: the stream is gone.
    fn wake_readers(&mut self, stream: Option<Stream<'_>>, now: WallMs, invited: &mut Vec<Waiter>) {
        let (mut cohorts, mut stalled) = (BTreeMap::<_, Cohort>::new(), BTreeSet::new());
        for one in self
            .places
            .values_mut()
            .filter(|it| it.kind == Kind::Stream)
        {
            if let Some(group) = one.group.as_deref() {
                // The clients behind one that does not react may be unreachable too, so the whole group is woken.
                if one.invited.is_some_and(|at| is_void(at, now)) {
                    stalled.insert(group);
                }
                let is_due = match cohorts.entry(group) {
                    Entry::Occupied(mut cohort) => cohort.get_mut().admits(one),
                    Entry::Vacant(first) => {
                        let entries = || stream.map_or(0, |it| it.undelivered(group));
                        first.insert(Cohort::led_by(one, entries));
                        true
                    }
                };
                if !is_due && !stalled.contains(group) {
                    continue;
                }
            }
            // A reader enters again before it reads, so one wake-up is enough until then.
            if one.invited.is_none() {
                one.invited = Some(now);
                invited.push(one.waiter);
            }
        }
    }

    /// Removes a client, and returns its entry.
    fn leave(&mut self, waiter: Waiter) -> Option<Standing> {
        let mut kinds = AWAITED.into_iter().chain([Kind::Stream]);
        let number = kinds.find_map(|kind| self.numbers.remove(&(waiter, kind)))?;
        self.places.remove(&number)
    }

    /// Removes the clients that have gone.
    fn forget(&mut self, is_gone: impl Fn(&Standing) -> bool) {
        let gone = self.places.extract_if(.., |_, one| is_gone(one));
        for (_, one) in gone {
            self.numbers.remove(&(one.waiter, one.kind));
        }
    }
}

/// The wait queues of one database in one partition, by key.
#[derive(Debug, Default)]
pub struct Waiting(BTreeMap<Box<[u8]>, Line>);

impl Waiting {
    /// Adds the clients to wake after a change of a collection to `invited`.
    #[inline]
    pub(in crate::node) fn changed(
        &mut self,
        key: &[u8],
        collection: &Collection,
        now: WallMs,
        invited: &mut Vec<Waiter>,
    ) {
        if self.0.is_empty() {
            return;
        }
        for kind in AWAITED {
            let elements = collection.count(kind);
            if elements > 0 {
                self.invite(key, (kind, None), elements, now, invited);
            }
        }
        self.stream_changed(key, Some(Stream(collection)), now, invited);
    }

    /// Wakes the readers of a stream if its signal has changed. The signal is a number that changes whenever a blocked
    /// reader may get a reply. It is 0 for a deleted stream.
    fn stream_changed(
        &mut self,
        key: &[u8],
        stream: Option<Stream<'_>>,
        now: WallMs,
        invited: &mut Vec<Waiter>,
    ) {
        let Some(line) = self.0.get_mut(key).filter(|line| line.has_readers) else {
            return;
        };
        let signal = Some(stream.map_or(0, Stream::signal));
        if std::mem::replace(&mut line.signal, signal) == signal {
            return;
        }
        line.wake_readers(stream, now, invited);
    }

    /// Whether a client is blocked on this key.
    #[inline]
    pub(in crate::node) fn has_waiters(&self, key: &[u8]) -> bool {
        self.0.contains_key(key)
    }

    /// Wakes the readers of a key that has been replaced, has expired or was evicted.
    pub(in crate::node) fn removed(&mut self, key: &[u8], now: WallMs, invited: &mut Vec<Waiter>) {
        self.stream_changed(key, None, now, invited);
    }

    fn enter(
        &mut self,
        key: &[u8],
        kind: Kind,
        waiter: Waiter,
        heard: Option<WallMs>,
    ) -> &mut Standing {
        let line = self.0.entry(key.into()).or_default();
        line.enter(kind, waiter, heard)
    }

    /// Removes a client. Returns its entry only if other clients remain in the queue.
    fn leave(&mut self, key: &[u8], waiter: Waiter) -> Option<Standing> {
        let line = self.0.get_mut(key)?;
        let left = line.leave(waiter)?;
        if line.places.is_empty() {
            self.0.remove(key);
            return None;
        }
        Some(left)
    }

    /// Wakes the first cohort of this type and consumer group, except those who have been woken already.
    fn invite(
        &mut self,
        key: &[u8],
        (kind, group): (Kind, Option<&[u8]>),
        elements: usize,
        now: WallMs,
        invited: &mut Vec<Waiter>,
    ) {
        let places = self
            .0
            .get_mut(key)
            .into_iter()
            .flat_map(|line| line.places.values_mut());
        let mut candidates = places
            .filter(|one| one.kind == kind && one.group.as_deref() == group)
            .filter(|one| !one.invited.is_some_and(|at| is_void(at, now)));
        let Some(first) = candidates.next() else {
            return;
        };
        let mut cohort = Cohort::led_by(first, || elements);
        let others = candidates
            .take(cohort.room)
            .take_while(|one| cohort.admits(one));
        for one in std::iter::once(first).chain(others) {
            if one.invited.is_none() {
                one.invited = Some(now);
                invited.push(one.waiter);
            }
        }
    }

    /// Removes the clients that have not renewed their places, and those of the nodes that are down.
    fn forget_silent(&mut self, now: WallMs, down: &[NodeId]) {
        let is_silent = |at: WallMs| now.0.saturating_sub(at.0) > SILENT_MS;
        self.0.retain(|_, line| {
            line.forget(|one| one.heard.is_some_and(is_silent) || down.contains(&one.waiter.node));
            !line.places.is_empty()
        });
    }
}

impl Keyspace {
    /// Removes the clients of other nodes that have stopped renewing their positions.
    pub fn forget_silent_waiters(&self, now: WallMs) {
        self.remove_waiters(now, &[]);
    }

    /// Also removes the clients of these unreachable nodes, which would hold up the clients behind them.
    pub(crate) fn remove_waiters(&self, now: WallMs, down: &[NodeId]) {
        for id in self.partition_ids() {
            let Ok(mut partition) = self.lock_unless_busy(id) else {
                continue;
            };
            let spaces = partition.spaces_mut();
            spaces.for_each(|(_, space)| space.waiting.forget_silent(now, down));
        }
    }
}

impl Locked<'_> {
    /// Enters the queue of a locked key, or renews the position. Returns true if the key already has an element.
    /// `renews` means that the client renews periodically, and is removed if it stops.
    pub fn enter_line(&mut self, key: &[u8], kind: Kind, waiter: Waiter, renews: bool) -> bool {
        let mut queue = WaitQueue::of(self, key);
        queue.join(kind, None, waiter, renews, false);
        queue.has_elements(kind)
    }

    /// Leaves the queue, and wakes the next client if elements remain.
    pub fn leave_line(&mut self, key: &[u8], waiter: Waiter) {
        WaitQueue::of(self, key).leave(waiter);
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

    /// Like [`Locked::enter_line`], but does not read the key, which may be cold. With `is_slow_to_leave`, the client
    /// is woken together with its neighbours.
    pub(crate) fn join(
        &mut self,
        kind: Kind,
        group: Option<Bytes>,
        waiter: Waiter,
        renews: bool,
        is_slow_to_leave: bool,
    ) {
        let key = self.key;
        let heard = renews.then_some(self.locked.now);
        // The first client of a queue makes an attempt, and then joins again. Until then, a cohort could overtake it.
        let is_attempting = kind != Kind::Stream && !self.waiting().has_waiters(key);
        let standing = self.waiting().enter(key, kind, waiter, heard);
        (standing.group, standing.is_slow_to_leave) = (group, is_slow_to_leave && !is_attempting);
    }

    /// Whether the clients ahead of `waiter` in the queue will take all elements of the key.
    pub(crate) fn is_behind(&mut self, kind: Kind, waiter: Waiter) -> bool {
        let key = self.key;
        let count = match self.locked.collection(key, kind) {
            Ok(Some(collection)) => collection.count(kind),
            _ => return false,
        };
        let now = self.locked.now;
        let places = self
            .waiting()
            .0
            .get(key)
            .into_iter()
            .flat_map(|line| line.places.values());
        let mut ahead = places
            .filter(|one| one.kind == kind)
            .take_while(|one| one.waiter != waiter);
        // Only a recent wake-up shows that the queue advances. Its first client may be on a node that has died.
        let invited = ahead.next().and_then(|first| first.invited);
        invited.is_some_and(|at| !is_void(at, now)) && 1 + ahead.take(count).count() >= count
    }

    /// Whether another client is ahead of `waiter` in the queue.
    pub(crate) fn has_earlier(&mut self, waiter: Waiter) -> bool {
        let key = self.key;
        let line = self.waiting().0.get(key);
        line.and_then(|line| line.places.values().next())
            .is_some_and(|first| first.waiter != waiter)
    }

    /// Whether a client of another node is ahead of `waiter`, and competes with it.
    pub(crate) fn is_behind_other_node(&mut self, kind: Kind, waiter: Waiter) -> bool {
        let key = self.key;
        let Some(line) = self.waiting().0.get(key) else {
            return false;
        };
        // The index is ordered by node, so this spares a long queue of one node the search.
        let ends = [
            line.numbers.first_key_value(),
            line.numbers.last_key_value(),
        ];
        let has_others = ends
            .into_iter()
            .flatten()
            .any(|((it, _), _)| it.node != waiter.node);
        let number = line.numbers.get(&(waiter, kind)).filter(|_| has_others);
        number
            .and_then(|it| line.places.get_key_value(it))
            .is_some_and(|(number, own)| {
                let mut ahead = line.places.range(..*number).map(|(_, it)| it);
                ahead.any(|it| {
                    it.waiter.node != waiter.node && it.kind == kind && it.group == own.group
                })
            })
    }

    pub(crate) fn has_elements(&mut self, kind: Kind) -> bool {
        matches!(self.locked.collection(self.key, kind), Ok(Some(_)))
    }

    /// See [`Locked::leave_line`].
    fn leave(&mut self, waiter: Waiter) {
        let key = self.key;
        let left = self.waiting().leave(key, waiter);
        let takes_turns = |it: &Standing| AWAITED.contains(&it.kind) || it.group.is_some();
        let Some(Standing { kind, group, .. }) = left.filter(takes_turns) else {
            return;
        };
        let collection = self.locked.collection(key, kind).ok().flatten();
        let elements = collection.map(|it| match &group {
            Some(group) => Stream(it).undelivered(group),
            None => it.count(kind),
        });
        // An evicted key may have elements, and the woken client will load it. Only a consumer's own read can tell
        // whether its group has more entries, or has been destroyed.
        if group.is_some() || elements.is_some() || self.locked.lacks_cells(key, std::iter::empty())
        {
            let (now, elements, mut next) = (self.locked.now, elements.unwrap_or(0), Vec::new());
            self.waiting()
                .invite(key, (kind, group.as_deref()), elements, now, &mut next);
            self.locked.stage.invited.append(&mut next);
        }
    }

    fn waiting(&mut self) -> &mut Waiting {
        let (partition, database) = (self.locked.place(self.key).partition, self.locked.database);
        &mut self
            .locked
            .partition_mut(partition)
            .space_mut(database)
            .waiting
    }
}

/// Wakes the readers of all streams in a database that is being flushed.
pub(in crate::node) fn wake_flushed(locked: &mut Locked<'_>, database: Database) {
    let (now, mut invited) = (locked.now, Vec::new());
    locked.for_each_partition(|_, partition| {
        let spaces = partition.spaces_mut().filter(|(it, _)| *it == database);
        for line in spaces.flat_map(|(_, space)| space.waiting.0.values_mut()) {
            line.signal = None;
            line.wake_readers(None, now, &mut invited);
        }
    });
    locked.stage.invited.append(&mut invited);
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

    fn invited(fixture: &mut Fixture) -> Vec<u64> {
        let invited = fixture.write_batch.invited.drain(..);
        invited.map(|waiter| waiter.client).collect()
    }

    #[test]
    fn clients_are_woken_in_order_while_elements_remain() {
        let mut fixture = Fixture::new(4, true);
        assert!(![1, 2, 3].into_iter().any(|who| enter(&mut fixture, who)));
        push(&mut fixture, 2);
        assert_eq!(invited(&mut fixture), [1]);
        // Waking a second client now could serve them out of order.
        push(&mut fixture, 1);
        pop(&mut fixture);
        assert!(invited(&mut fixture).is_empty());
        leave(&mut fixture, 1);
        assert_eq!(invited(&mut fixture), [2]);
        pop(&mut fixture);
        pop(&mut fixture);
        leave(&mut fixture, 2);
        assert!(invited(&mut fixture).is_empty(), "nothing is left");
        push(&mut fixture, 1);
        assert_eq!(invited(&mut fixture), [3]);
        leave(&mut fixture, 3);
        fixture.run(|l| assert!(WaitQueue::of(l, KEY).waiting().0.is_empty()));
    }

    #[test]
    fn a_cohort_ends_with_the_elements_or_at_another_node() {
        let mut fixture = Fixture::new(4, true);
        for (client, node) in [(1, 1), (1, 1), (2, 1), (3, 1), (4, 2), (5, 1)] {
            let node = NodeId(node);
            let waiter = Waiter { node, client };
            fixture.run(|l| WaitQueue::of(l, KEY).join(Kind::List, None, waiter, true, true));
        }
        push(&mut fixture, 2);
        assert_eq!(invited(&mut fixture), [1, 2]);
        push(&mut fixture, 3);
        assert_eq!(invited(&mut fixture), [3]);
        for who in 1..=3 {
            assert!(invited(&mut fixture).is_empty());
            pop(&mut fixture);
            leave(&mut fixture, who);
        }
        assert_eq!(invited(&mut fixture), [4]);
    }

    #[test]
    fn a_woken_client_keeps_its_position_until_it_leaves() {
        let mut fixture = Fixture::new(4, true);
        enter(&mut fixture, 1);
        enter(&mut fixture, 2);
        push(&mut fixture, 1);
        pop(&mut fixture);
        assert_eq!(invited(&mut fixture), [1]);
        assert!(!enter(&mut fixture, 1), "somebody was faster");
        push(&mut fixture, 1);
        assert_eq!(invited(&mut fixture), [1]);
        // The woken client times out before it retries.
        leave(&mut fixture, 1);
        assert_eq!(invited(&mut fixture), [2]);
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
            assert_eq!(invited(&mut fixture), [1], "removal {number}");
        }
    }

    #[test]
    fn wait_queues_survive_flushdb() {
        let mut fixture = Fixture::new(4, true);
        enter(&mut fixture, 1);
        fixture.run(|l| l.flush(&[Database(0)], true));
        push(&mut fixture, 1);
        assert_eq!(invited(&mut fixture), [1]);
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
        assert_eq!(invited(&mut fixture), [2]);
        pop(&mut fixture);
        fixture.run(|l| {
            l.change(KEY, Kind::SortedSet)
                .expect("none")
                .put_score(b"m", 1.0)
        });
        assert_eq!(invited(&mut fixture), [1]);
    }

    /// With a linear search, this would hold the partition's lock for seconds.
    #[test]
    fn a_long_wait_queue_keeps_its_order() {
        const MANY: u64 = 20_000;
        let mut waiting = Waiting::default();
        let now = WallMs(1);
        for who in (0..MANY).chain((0..MANY).rev()) {
            waiting.enter(KEY, Kind::List, client(who), Some(now));
        }
        for who in 0..MANY {
            let mut invited = Vec::new();
            waiting.invite(KEY, (Kind::List, None), 1, now, &mut invited);
            assert_eq!(invited, [client(who)]);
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
        assert_eq!(invited(&mut fixture), [1]);
        fixture.now.0 += WAKE_TIMEOUT_MS + 1;
        push(&mut fixture, 1);
        assert_eq!(invited(&mut fixture), [2]);
        let later = WallMs(fixture.now.0 + SILENT_MS);
        fixture.run(|l| {
            WaitQueue::of(l, KEY).waiting().forget_silent(later, &[]);
            let mut queue = WaitQueue::of(l, KEY);
            let left = queue.waiting().0.values();
            let left = left.flat_map(|line| line.places.values());
            assert_eq!(left.map(|one| one.waiter.client).collect::<Vec<_>>(), [2]);
        });
    }
}
