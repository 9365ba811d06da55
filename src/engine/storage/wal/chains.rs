//! The latest versions of each long string, and how far each has come on its way to the log and the other owners.
//!
//! A patch is of use only after its *base*, the version that it changes. The log entries of one worker are ordered, and
//! so are its messages under one routing table, but workers have no common order. So a worker may rely on a version if
//! it has batched that itself, or if that has arrived. Otherwise it first *repeats* the patches since the last version
//! on which it can rely. A receiver ignores those that it has already.
//!
//! For example, worker A has batched `1 → 2`, and its group is still open when worker B writes version 3. B logs
//! `1 → 2` and `2 → 3`, so its write survives a crash whichever group comes first.
//!
//! A string's *chain* has a step for each of these versions. It changes only under the string's partition lock.
//! Forgetting any of it is safe, and costs a full record.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use super::barrier::OpenGroup;
use crate::types::KeyLocation;
use crate::version::Dot;

/// Workers that write different strings seldom meet at one of so many locks.
const SHARDS: usize = 8;

/// The memory of one shard. All of them hold about 40,000 strings at rest.
const SHARD_BYTES: usize = 1 << 20;

/// The memory of one chain, which holds some thousand short patches.
const CHAIN_BYTES: usize = SHARD_BYTES / 2;

/// About what a step takes besides its patch, with its share of the map.
const STEP_BYTES: usize = 200;

/// One of the node's workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkerId(u64);

/// How a version was sent to the other owners.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) by: WorkerId,
    /// The number of the routing table.
    pub(super) table: u64,
    /// It lives until each link has its acknowledgement, or has given up.
    pub(super) in_flight: Weak<()>,
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) version: Dot,
    /// Turns the version of the previous step into this one.
    pub(super) patch: Option<Bytes>,
    pub(super) batched_by: WorkerId,
    /// `None` without a log.
    pub(super) group: Option<OpenGroup>,
    pub(super) sent: Option<Sent>,
}

impl Step {
    fn is_logged(&self) -> bool {
        self.group.as_ref().is_none_or(OpenGroup::is_logged)
    }

    fn is_in_flight(&self) -> bool {
        (self.sent.as_ref()).is_some_and(|it| it.in_flight.strong_count() > 0)
    }

    /// Whether it precedes the worker's next entry in the log.
    pub(super) fn is_logged_for(&self, worker: WorkerId) -> bool {
        self.batched_by == worker || self.is_logged()
    }

    /// Whether it precedes the worker's next operation at the other owners.
    pub(super) fn is_sent_for(&self, worker: WorkerId, table: u64) -> bool {
        let sent = self.sent.as_ref();
        sent.is_some_and(|it| it.table == table && (it.by == worker || !self.is_in_flight()))
    }

    fn bytes(&self) -> usize {
        STEP_BYTES + self.patch.as_ref().map_or(0, Bytes::len)
    }
}

#[derive(Debug, Default)]
pub(super) struct Chain {
    steps: VecDeque<Step>,
    bytes: usize,
}

impl Chain {
    /// The patches that lead to `version` from the last step that the receiver `has`. `None`: it needs the full record.
    pub(super) fn patches_to(
        &self,
        version: Dot,
        has: impl Fn(&Step) -> bool,
    ) -> Option<Vec<Bytes>> {
        let mut patches = Vec::new();
        for step in self
            .steps
            .iter()
            .rev()
            .skip_while(|it| it.version != version)
        {
            if has(step) {
                patches.reverse();
                return Some(patches);
            }
            patches.push(step.patch.clone()?);
        }
        None
    }

    /// Adds a version. Its patch counts only if it is based on the last step.
    pub(super) fn push(&mut self, mut step: Step, base: Option<Dot>) {
        if base.is_none() || base != self.steps.back().map(|it| it.version) {
            self.steps.clear();
            self.steps.reserve_exact(1);
            (self.bytes, step.patch) = (0, None);
        }
        // No worker goes back beyond a step that has arrived everywhere.
        let has_arrived = |it: &Step| it.is_logged() && !it.is_in_flight();
        while self.steps.get(1).is_some_and(has_arrived) {
            self.drop_first();
        }
        self.bytes += step.bytes();
        self.steps.push_back(step);
    }

    /// Keeps the chain at about `bytes`, and frees what a burst has left. The base of the last step stays, because a
    /// transaction sends its patch after it has merged it.
    pub(super) fn limit(&mut self, bytes: usize) {
        while self.bytes > CHAIN_BYTES || self.bytes > bytes && self.steps.len() > 2 {
            self.drop_first();
        }
        if self.steps.capacity() > 4 * self.steps.len() {
            self.steps.shrink_to_fit();
        }
    }

    fn drop_first(&mut self) {
        self.bytes -= self.steps.pop_front().map_or(0, |it| it.bytes());
        // The patch of the next step has lost its base.
        let patch = self.steps.front_mut().and_then(|it| it.patch.take());
        self.bytes -= patch.map_or(0, |it| it.len());
    }

    pub(super) fn note_sent(&mut self, version: Dot, sent: Sent) {
        if let Some(step) = self.steps.iter_mut().rfind(|it| it.version == version) {
            step.sent = Some(sent);
        }
    }
}

#[derive(Debug, Default)]
struct Shard {
    chains: BTreeMap<KeyLocation, Chain>,
    bytes: usize,
}

/// The chains of one node.
#[derive(Debug, Default)]
pub struct Chains {
    shards: [Mutex<Shard>; SHARDS],
    workers: AtomicU64,
}

impl Chains {
    pub(super) fn add_worker(&self) -> WorkerId {
        WorkerId(self.workers.fetch_add(1, Ordering::Relaxed))
    }

    fn shard(&self, location: KeyLocation) -> &Mutex<Shard> {
        let shard = self.shards.get(location.token.0 as usize % SHARDS);
        shard.expect("a remainder is below its divisor")
    }

    /// Lends the chain of a string, which is empty for an unknown one.
    pub(super) fn with<T>(&self, location: KeyLocation, act: impl FnOnce(&mut Chain) -> T) -> T {
        let Shard { chains, bytes } = &mut *self.shard(location).lock();
        let chain = chains.entry(location).or_default();
        *bytes -= chain.bytes;
        let result = act(chain);
        *bytes += chain.bytes;
        if chain.steps.is_empty() {
            chains.remove(&location);
        }
        while *bytes > SHARD_BYTES {
            // Keys are ordered by a hash, so the next one is a random choice.
            let mut others = chains.range(location..).skip(1).chain(&*chains);
            let victim = *others.next().expect("the bytes are those of chains").0;
            *bytes -= chains.remove(&victim).map_or(0, |it| it.bytes);
        }
        result
    }

    /// An owner has not got a write of this key, so the next one is sent in full.
    pub fn note_refused(&self, location: KeyLocation) {
        let mut shard = self.shard(location).lock();
        if let Some(chain) = shard.chains.get_mut(&location) {
            chain.steps.iter_mut().for_each(|it| it.sent = None);
        }
    }

    /// Call this when keys vanish without a write, because replay may then no longer find their versions.
    pub fn clear(&self) {
        for shard in &self.shards {
            *shard.lock() = Shard::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::types::{ActorIndex, Database, Hlc, PartitionId, Token};

    const WORKERS: [WorkerId; 2] = [WorkerId(0), WorkerId(1)];

    fn version(number: u64) -> Dot {
        Dot::new(ActorIndex(0), Hlc(number))
    }

    /// The first worker sends the next version under table 7.
    fn push(chain: &mut Chain, number: u64, in_flight: Weak<()>) {
        let (by, table) = (WORKERS[0], 7);
        let step = Step {
            version: version(number),
            patch: Some(number.to_string().into()),
            batched_by: by,
            group: None,
            sent: Some(Sent {
                by,
                table,
                in_flight,
            }),
        };
        chain.push(step, Some(version(number - 1)));
        chain.limit(usize::MAX);
    }

    fn unsent(chain: &Chain, number: u64, worker: usize, table: u64) -> Option<Vec<Bytes>> {
        chain.patches_to(version(number), |it| it.is_sent_for(WORKERS[worker], table))
    }

    #[test]
    fn another_worker_repeats_the_patches_in_flight() {
        let (mut chain, groups) = (Chain::default(), [(); 3].map(Arc::new));
        for (number, group) in (1..).zip(&groups) {
            push(&mut chain, number, Arc::downgrade(group));
        }
        assert_eq!(unsent(&chain, 3, 0, 7), Some(vec![]));
        assert_eq!(unsent(&chain, 3, 0, 8), None);
        assert_eq!(
            unsent(&chain, 3, 1, 7),
            None,
            "the full record is in flight"
        );
        let [first, second, third] = groups;
        drop(first);
        assert_eq!(unsent(&chain, 3, 1, 7), Some(vec!["2".into(), "3".into()]));
        assert_eq!(unsent(&chain, 2, 1, 7), Some(vec!["2".into()]));
        drop((second, third));
        assert_eq!(unsent(&chain, 3, 1, 7), Some(vec![]));
        push(&mut chain, 4, Weak::new());
        assert_eq!(chain.steps.len(), 2);
        push(&mut chain, 9, Weak::new());
        assert_eq!(unsent(&chain, 4, 0, 7), None, "version 9 has another base");
    }

    #[test]
    fn chains_stay_within_their_memory() {
        let (chains, in_flight) = (Chains::default(), Arc::new(()));
        let at =
            |token| KeyLocation::new(PartitionId(0), Database(0), Token(token * SHARDS as u64));
        for number in 1..=6_000 {
            chains.with(at(number), |it| push(it, 1, Weak::new()));
            chains.with(at(0), |it| push(it, number, Arc::downgrade(&in_flight)));
        }
        let shard = chains.shard(at(0)).lock();
        let steps = shard.chains.values().flat_map(|it| &it.steps);
        assert_eq!(steps.map(Step::bytes).sum::<usize>(), shard.bytes);
        assert!((SHARD_BYTES / 3..=SHARD_BYTES).contains(&shard.bytes));
        assert!(shard.chains.values().all(|it| it.bytes <= CHAIN_BYTES));
    }
}
