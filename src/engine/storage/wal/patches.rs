//! Chooses the shortest form in which a worker may log and send a write of a long string.
//!
//! A write says what it changes with `begin`, adds its record to the write batch, which calls `note`, and then calls
//! `end`. A [`Patch`] needs its base version, so [`chains`](super::chains) decides whether a receiver can get one. An
//! owner that lacks the base anyway refuses the patch, and later gets the full record as a missed write. A change of
//! some siblings is a causal delta, which needs no base.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use super::barrier::Groups;
use super::chains::{Chain, Chains, Sent, Step, WorkerId};
use crate::engine::replication::outbox::Outbox;
use crate::record::{self, Edit, Move, Patch, Plain, Record};
use crate::types::{Database, KeyLocation, KeyRef};
use crate::version::{Dot, History};

/// What the current write changes.
#[derive(Debug)]
enum Changed {
    /// The edit of the version `base`, whose pieces are in the new record.
    Value {
        base: Dot,
        moves: Vec<Move>,
        ranges: SmallVec<Range<usize>, 1>,
    },
    Siblings(Record),
}

/// What a receiver gets of a write.
#[derive(Debug, Default)]
pub(super) enum Form {
    #[default]
    Record,
    /// The last is that of the write, and the others lead to its base.
    Patches(Vec<Bytes>),
    /// The result of [`Record::change_of_siblings`].
    Siblings(Record),
}

#[derive(Debug, Default)]
pub(super) struct Forms {
    pub(super) logged: Form,
    pub(super) sent: Form,
}

/// A worker's access to its node's chains, and what its current write changes. The default makes no patches.
#[derive(Debug, Default)]
pub struct Parts {
    chains: Option<(Arc<Chains>, WorkerId)>,
    changed: Option<Changed>,
}

impl Parts {
    pub fn of(chains: &Arc<Chains>) -> Self {
        Self {
            chains: Some((Arc::clone(chains), chains.add_worker())),
            changed: None,
        }
    }

    /// Tracks a long record that is about to enter the open one of these `groups`, and this `outbox`.
    pub(super) fn note(
        &mut self,
        location: KeyLocation,
        record: &[u8],
        groups: Option<&Groups>,
        outbox: Option<&mut Outbox>,
    ) -> Forms {
        // A write can begin with one to the ledger, which saves its base.
        let changed = self
            .changed
            .take_if(|_| location.database != Database::INTERNAL);
        let changed = match changed {
            Some(Changed::Siblings(change)) => {
                let (logged, sent) = (Form::Siblings(change.clone()), Form::Siblings(change));
                return Forms { logged, sent };
            }
            changed => changed,
        };
        // Only a string with a single version can be patched.
        let (Some((chains, worker)), Ok(Some(new))) = (&self.chains, record::plain(record)) else {
            return Forms::default();
        };
        let (worker, version) = (*worker, new.version.dot);
        let (base, patch) = changed.and_then(|it| it.into_patch(new)).unzip();
        let mut outbox = outbox.filter(|it| it.on && !it.defers);
        let step = Step {
            version,
            patch: patch.clone(),
            batched_by: worker,
            group: groups.map(Groups::open),
            sent: outbox.as_deref_mut().map(|it| sent_by(worker, it)),
        };
        let (to_log, to_send) = chains.with(location, |chain| {
            let to_log = base.and_then(|it| chain.patches_to(it, |it| it.is_logged_for(worker)));
            let to_send = base.zip(outbox);
            let to_send = to_send.and_then(|(base, it)| unsent(chain, location, base, worker, it));
            chain.push(step, base);
            chain.limit(record.len() / 2);
            (to_log, to_send)
        });
        let form = |earlier: Option<Vec<Bytes>>| {
            let patches = earlier.map(|it| it.into_iter().chain(patch.clone()).collect());
            patches.map_or(Form::Record, Form::Patches)
        };
        Forms {
            logged: form(to_log),
            sent: form(to_send),
        }
    }

    /// The patches that must precede one of this version at the other owners. `None`: they need the full record.
    pub fn unsent(
        &self,
        location: KeyLocation,
        version: Dot,
        outbox: &Outbox,
    ) -> Option<Vec<Bytes>> {
        let (chains, worker) = self.chains.as_ref()?;
        chains.with(location, |it| {
            unsent(it, location, version, *worker, outbox)
        })
    }

    /// Queues those patches, for a caller that sends one of this version itself.
    pub fn send_base(&self, key: KeyRef<'_>, version: Dot, outbox: &mut Outbox) {
        for patch in self
            .unsent(key.location(), version, outbox)
            .unwrap_or_default()
        {
            outbox.queue_delta(key, &patch);
        }
    }

    /// Records that a batched version has now entered the outbox.
    pub fn note_sent(&self, location: KeyLocation, version: Dot, outbox: &mut Outbox) {
        if let Some((chains, worker)) = &self.chains {
            chains.with(location, |it| {
                it.note_sent(version, sent_by(*worker, outbox));
            });
        }
    }

    /// The next record is the result of this edit of the version `base`.
    pub fn begin(&mut self, base: Dot, edit: &Edit<'_>) {
        let ranges = edit.pieces.iter().map(|&(at, bytes)| at..at + bytes.len());
        self.changed = Some(Changed::Value {
            base,
            moves: edit.moves.clone(),
            ranges: ranges.collect(),
        });
    }

    /// The next record is this one, to which [`Record::change_of_siblings`] applies.
    pub fn begin_siblings(&mut self, record: &Record, before: &[Dot], seen: History) {
        if let Some(change) = record.change_of_siblings(before, seen) {
            self.changed = Some(Changed::Siblings(change));
        }
    }

    /// Ends that write.
    pub fn end(&mut self) {
        self.changed = None;
    }
}

impl Changed {
    /// The base and the encoded patch that give the record `new`.
    fn into_patch(self, new: Plain<'_>) -> Option<(Dot, Bytes)> {
        let (
            Self::Value {
                base,
                moves,
                ranges,
            },
            Some(value),
        ) = (self, new.version.value)
        else {
            return None;
        };
        let pieces = ranges
            .into_iter()
            .map(|it| Some((it.start, value.get(it)?)));
        let edit = Edit {
            length: value.len(),
            moves,
            pieces: pieces.collect::<Option<_>>()?,
        };
        Some((base, Patch::between(base, &new.hollow(), &edit).into()))
    }
}

fn sent_by(worker: WorkerId, outbox: &mut Outbox) -> Sent {
    Sent {
        by: worker,
        table: outbox.routing.number,
        in_flight: Arc::downgrade(outbox.in_flight.get_or_insert_default()),
    }
}

fn unsent(
    chain: &Chain,
    location: KeyLocation,
    version: Dot,
    worker: WorkerId,
    outbox: &Outbox,
) -> Option<Vec<Bytes>> {
    let patches = chain.patches_to(version, |it| it.is_sent_for(worker, outbox.routing.number))?;
    // All targets get the same number of operations, and a fallback takes no patch.
    (patches.is_empty() || !outbox.uses_fallback(location.partition)).then_some(patches)
}
