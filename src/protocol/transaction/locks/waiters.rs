//! The requests that wait for the locks of one partition, indexed by key.
//!
//! Invariant: no operation visits a request that waits only for other keys, unless it concerns the whole partition.

use std::collections::{BTreeMap, BTreeSet};

use super::Scope;
use crate::protocol::transaction::{LockId, Owner};
use crate::types::MonoMs;
use crate::types::steps::visit;

/// A waiter that has not asked again for this long no longer holds its place.
const LEASE_MS: u64 = 100;

/// The waiters for each key, oldest first. No line is empty.
#[derive(Debug, Default)]
struct Lines(BTreeMap<LockId, BTreeSet<Owner>>);

impl Lines {
    fn insert(&mut self, owner: Owner, keys: &BTreeSet<LockId>) {
        for key in keys {
            self.0.entry(*key).or_default().insert(owner);
        }
    }

    fn remove(&mut self, owner: Owner, keys: &BTreeSet<LockId>) {
        for key in keys {
            if self
                .0
                .get_mut(key)
                .is_some_and(|line| line.remove(&owner) && line.is_empty())
            {
                self.0.remove(key);
            }
        }
    }

    /// The lines whose keys conflict with these.
    fn of(&self, keys: &BTreeSet<LockId>) -> Vec<&BTreeSet<Owner>> {
        if self.0.is_empty() || keys.is_empty() {
            Vec::new()
        } else if keys.contains(&LockId::PARTITION) {
            self.0.values().collect()
        } else {
            let keys = keys.iter().chain([&LockId::PARTITION]);
            keys.filter_map(|key| self.0.get(key)).collect()
        }
    }
}

#[derive(Debug)]
struct Waiter<W> {
    keys: BTreeSet<LockId>,
    until: MonoMs,
    wake: W,
}

#[derive(Debug)]
pub(super) struct Waiters<W> {
    all: BTreeMap<Owner, Waiter<W>>,
    lines: Lines,
    /// The transactions that have given way to an older waiter. A plain command waits only for holders.
    yielding: Lines,
}

impl<W> Default for Waiters<W> {
    fn default() -> Self {
        Self {
            all: BTreeMap::new(),
            lines: Lines::default(),
            yielding: Lines::default(),
        }
    }
}

impl<W: Clone> Waiters<W> {
    /// Queues a request, or renews its place.
    pub(super) fn join(&mut self, owner: Owner, scope: &Scope, wake: &W, now: MonoMs) {
        let keys = match scope {
            Scope::Keys(keys) => keys,
            Scope::Partition => &BTreeSet::from([LockId::PARTITION]),
        };
        let until = MonoMs(now.0 + LEASE_MS);
        if let Some(waiter) = self.all.get_mut(&owner).filter(|it| it.keys == *keys) {
            waiter.until = until;
            return;
        }
        self.remove(owner);
        self.lines.insert(owner, keys);
        self.all.insert(
            owner,
            Waiter {
                keys: keys.clone(),
                until,
                wake: wake.clone(),
            },
        );
    }

    /// Notes that a waiter has given way to an older one.
    pub(super) fn note_yield(&mut self, owner: Owner) {
        let waiter = self.all.get(&owner).expect("it has joined");
        self.yielding.insert(owner, &waiter.keys);
    }

    /// Whether an older request waits for one of these keys.
    pub(super) fn has_older(&self, owner: Owner, keys: &BTreeSet<LockId>, now: MonoMs) -> bool {
        let lines = self.lines.of(keys).into_iter();
        let mut older = lines.flat_map(|it| it.range(..owner)).inspect(visit);
        older.any(|it| self.all.get(it).is_some_and(|it| now < it.until))
    }

    /// Takes a request out of the queue, and returns its keys.
    pub(super) fn remove(&mut self, owner: Owner) -> Option<BTreeSet<LockId>> {
        let keys = self.all.remove(&owner)?.keys;
        self.lines.remove(owner, &keys);
        self.yielding.remove(owner, &keys);
        Some(keys)
    }

    /// Takes a request out of the queue. Returns the next transaction for each of its keys that has given way.
    pub(super) fn leave(&mut self, owner: Owner) -> Vec<&W> {
        let keys = self.remove(owner).unwrap_or_default();
        let lines = self.yielding.of(&keys).into_iter();
        self.wakers(lines.filter_map(|it| it.range(owner..).next()))
    }

    /// Those that wait for one of these keys.
    pub(super) fn of(&self, keys: &BTreeSet<LockId>) -> Vec<&W> {
        self.wakers(self.lines.of(keys).into_iter().flatten())
    }

    fn wakers<'o>(&self, owners: impl Iterator<Item = &'o Owner>) -> Vec<&W> {
        let waiters = owners.inspect(visit).filter_map(|it| self.all.get(it));
        waiters.map(|it| &it.wake).collect()
    }
}
