//! What a node knows about the outage for which it remembers removals, and when it may forget them.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use parking_lot::Mutex;

use super::PERIOD_MS;
use super::saved::Saved;
use crate::engine::repair::gc::NodeFloors;
use crate::engine::storage::wal::batch::WriteBatch;
use crate::store::log::EntryKind;
use crate::types::{Actor, ActorIndex, Hlc, WallMs};
use crate::version::ActorTable;
use crate::version::wire::codec;

#[derive(Debug, Default)]
pub struct Outage {
    /// The memory of the remembered removals.
    pub(super) bytes: AtomicUsize,
    /// They differ from those in the LSM tree.
    pub(super) is_changed: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The members' incarnations since the outage began. A version of any other is from a backup, and is not stranded.
    writers: Vec<Actor>,
    /// Periods in which barriers have shown that there was no split. A later split or start casts no doubt on them.
    unsplit: Vec<(Hlc, Hlc)>,
    /// The commit log has both lists.
    is_logged: bool,
    /// When the latest removal was remembered, if any is.
    last: Option<Hlc>,
    /// When the removals were last needed.
    needed_at: WallMs,
}

impl State {
    fn saved(&self) -> Vec<u8> {
        codec::encode(&Saved::Outage {
            writers: self.writers.clone(),
            unsplit: self.unsplit.clone(),
        })
    }

    fn add_writers(&mut self, writers: impl Iterator<Item = Actor>) {
        for actor in writers {
            if !self.writers.contains(&actor) {
                self.writers.push(actor);
                self.is_logged = false;
            }
        }
    }

    fn add_unsplit(&mut self, from: Hlc, to: Hlc) {
        match self.unsplit.iter_mut().find(|(known, _)| *known == from) {
            Some((_, known)) => *known = to.max(*known),
            None => self.unsplit.push((from, to)),
        }
        self.is_logged = false;
    }
}

impl Outage {
    /// Records the present incarnations of the members.
    pub fn observe(&self, members: impl Iterator<Item = Actor>, awaits_stranded: bool) {
        let mut state = self.state.lock();
        if !awaits_stranded && state.last.is_none() {
            state.writers.clear();
        }
        state.add_writers(members);
    }

    /// Records that a removal is remembered.
    pub(super) fn extend(&self, time: Hlc, now: WallMs) {
        let mut state = self.state.lock();
        (state.last, state.needed_at) = (state.last.max(Some(time)), now);
        self.is_changed.store(true, Relaxed);
    }

    /// Whether the removals may go.
    pub(super) fn is_over(&self) -> bool {
        self.state.lock().last.is_none()
    }

    /// Follows the horizon, and ends the outage. Call it several times in a period.
    pub fn tend(&self, floors: &NodeFloors, batch: &mut WriteBatch, now: WallMs) {
        let mut state = self.state.lock();
        let Some(last) = state.last else {
            return;
        };
        let horizon = floors.horizon_for(Hlc(0)).hlc;
        let since = floors.split_until();
        let known = state.unsplit.iter().map(|(_, to)| *to).max();
        if known.unwrap_or_default().max(since) < last.min(horizon) {
            state.add_unsplit(since, horizon);
        }
        // After a start, the horizon waits until the data of the reachable owners has been compared.
        if horizon < last {
            floors.awaits_horizon.store(true, Relaxed);
        }
        if horizon < last || floors.awaits_stranded() {
            state.needed_at = now;
        } else if now.0 >= state.needed_at.0 + PERIOD_MS {
            (state.last, state.unsplit) = (None, Vec::new());
            self.bytes.store(0, Relaxed);
            self.is_changed.store(true, Relaxed);
            return;
        }
        drop(state);
        self.log(batch);
    }

    /// Logs the lists, if they have changed.
    pub(super) fn log(&self, batch: &mut WriteBatch) {
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.is_logged, true) {
            self.is_changed.store(true, Relaxed);
            batch.add_opaque(EntryKind::REMOVAL, &state.saved());
        }
    }

    /// The lists as a log entry, if any removal is remembered.
    pub(super) fn saved(&self) -> Option<Vec<u8>> {
        let state = self.state.lock();
        state.last.map(|_| state.saved())
    }

    pub(super) fn restore(&self, writers: Vec<Actor>, unsplit: Vec<(Hlc, Hlc)>) {
        let mut state = self.state.lock();
        state.add_writers(writers.into_iter());
        for (from, to) in unsplit {
            state.add_unsplit(from, to);
        }
    }

    /// The actors whose writes can be stranded.
    pub(super) fn writers(&self, actors: &ActorTable) -> Vec<ActorIndex> {
        let state = self.state.lock();
        let all = state
            .writers
            .iter()
            .flat_map(|it| actors.of_incarnation(*it));
        all.map(|(index, _)| index).collect()
    }

    /// Whether a seat had seen every acknowledged write at this time. A split may have begun before it was noticed.
    pub(super) fn was_unsplit(&self, time: Hlc, floors: &NodeFloors) -> bool {
        let has_time = |(from, to): &(Hlc, Hlc)| *from < time && time <= *to;
        // A node that has just started has observed nothing.
        let since = floors.split_until();
        Hlc(0) < since && since < time || self.state.lock().unsplit.iter().any(has_time)
    }
}
