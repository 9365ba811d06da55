//! Stream access in the keyspace: the view for readers, and the `Writer` state for writes.
//!
//! A *run* is a sequence of entries that one process, its *owner*, has appended (`docs/internals/records.md`). This
//! file decides whether a write may continue this process's latest run.
//!
//! It may only if this replica has the run's last entry. Otherwise the write begins a new run, which is always safe. A
//! stream's *clock* is its causal history, with intervals of time for each actor. An *intent* is a transaction's
//! prepared write, whose dots are *reserved* until it is merged.

use std::sync::atomic::Ordering::Relaxed;

use crate::engine::keyspace::Place;
use crate::engine::keyspace::locked::{Locked, Refusal};
use crate::engine::keyspace::write::Author;
use crate::engine::transaction::ReservedDots;
use crate::record::stream::{Stream, Writer, name};
use crate::record::{Collection, Kind};

use crate::types::injected::{Bug, inject};
use crate::version::Dot;

/// Limits an owner ID to 28 bits, so that the encoded value of a run needs no allocation.
const OWNER_MASK: u64 = (1 << 28) - 1;

impl Locked<'_> {
    /// A stream to read; `None`: there is no such key.
    pub fn stream(&mut self, key: &[u8]) -> Result<Option<Stream<'_>>, Refusal> {
        Ok(self.collection(key, Kind::Stream)?.map(Stream))
    }

    /// The `Writer` that the seat sends to a transaction's executor. Returns `None` if the key has no stream.
    pub fn stream_writer(&mut self, key: &[u8]) -> Option<Writer> {
        let (place, owner) = (self.locks.place(key), self.stream_owner());
        let stream = self
            .tree_at(place, key)
            .filter(|it| it.count(Kind::Stream) > 0)?;
        let author = Author::of(self.entry_at(place, key));
        let extend = self.may_extend(place, key, author);
        Some(self.writer_of(place, stream, owner, extend))
    }

    /// The owner ID of this process's runs. It is greater than the IDs that are reserved for runs without an owner.
    ///
    /// An undecided intent whose keys were unlocked may still append to a run. So each such unlock, like each new
    /// actor, has its own ID, under which the process continues no earlier run.
    pub fn stream_owner(&mut self) -> u64 {
        let changes = self.keyspace.stream_owners.load(Relaxed);
        let actor = self.actor_id(self.keyspace.actor());
        (actor.wrapping_add(changes) & OWNER_MASK).max(Writer::UNOWNED.owner + 1)
    }

    /// Whether this replica certainly has the last entry that this process appended to a run. Continuing from an
    /// earlier one would fork the run. A node that has detected a rollback is never certain.
    fn has_latest_state(&self, place: Place, stream: &Collection, run: u64, extend: bool) -> bool {
        // The partition has dropped none of this process's writes, and none waits in an intent. `Author::Others` asks
        // that without relying on the key's own flag.
        let has_all_own_writes = || {
            self.has_kept_own_writes(place.partition, Author::Others)
                && ReservedDots::of(self, place).last().is_none()
        };
        // Or one interval of the clock reaches from the run's last write to this process's latest write of the key.
        let has_own_writes_since_run = || {
            let (clock, me) = (stream.clock(), self.keyspace.actor());
            let run_cell = stream.element(Kind::Stream, &name::run(run));
            let (Some(run_cell), Some(latest)) = (run_cell, clock.top(me)) else {
                return false;
            };
            extend && clock.spans(run_cell.dot(), Dot::new(me, latest))
        };
        self.keyspace.floors.is_alone() || has_all_own_writes() || has_own_writes_since_run()
    }

    /// Finds the run that `owner` may continue, and checks whether this replica's history of the stream has gaps.
    /// `extend` means that this node has not dropped the key since it last wrote it.
    pub fn writer_of(&self, place: Place, stream: &Collection, owner: u64, extend: bool) -> Writer {
        let clock = stream.clock();
        let is_alone = self.keyspace.floors.is_alone();
        let is_latest = |run: &u64| self.has_latest_state(place, stream, *run, extend);
        let runs = Stream(stream).runs().into_iter().flatten();
        let newest_own = runs
            .filter(|(_, run)| run.owner == owner)
            .max_by_key(|(_, run)| run.last);
        let floor = &self.locks.partition(place.partition).floor;
        // The floor covers each actor's writes up to some time. An interval that begins later leaves a gap before it.
        let is_gapless = clock.iter().all(|(actor, interval)| {
            let first_uncovered = floor.get(actor).map_or(0, |end| end.0.saturating_add(1));
            interval.from.0 <= first_uncovered
        });
        inject!(Bug::GapsAreIgnored, is_gapless = true);
        Writer {
            owner,
            run: newest_own.map(|(number, _)| number).filter(is_latest),
            is_gapless: is_gapless || is_alone,
        }
    }
}
