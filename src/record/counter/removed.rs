//! What the removal of a counter has seen of it.

use super::number::Number;
use super::{Annotation, Counts, Run, Versions, active_runs, overwrite_notes, winner};
use crate::record::{Kind, Version};
use crate::types::{Actor, Hlc, WallMs};
use crate::version::wire::codec::wire_struct;
use crate::version::{ActorTable, Dot, Floor, History};

/// A counter as it was removed.
#[derive(Debug, Default)]
pub struct RemovedCount {
    /// The latest note on each actor's runs. No actor continues a run after it has begun another.
    notes: Vec<Annotation>,
    /// The latest stamp of a value to which the runs added, or 0. A concurrent change of the TTL brings that value
    /// back.
    stamp: Hlc,
    /// The time of a removal that had seen every acknowledged write, or 0. Any earlier version is from a failed one.
    pub complete_at: Hlc,
}

/// A [`RemovedCount`] that names actors by their IDs.
#[derive(Debug)]
pub struct PortableCount {
    notes: Vec<PortableNote>,
    stamp: Hlc,
    complete_at: Hlc,
}

#[derive(Debug)]
struct PortableNote {
    actor: Actor,
    last: Hlc,
    began: Hlc,
    amount: u64,
}

wire_struct!(PortableCount {
    notes,
    stamp,
    complete_at
});
wire_struct!(PortableNote {
    actor,
    last,
    began,
    amount
});

impl RemovedCount {
    pub fn portable(&self, actors: &ActorTable) -> PortableCount {
        let notes = self.notes.iter().map(|it| PortableNote {
            actor: actors
                .actor(it.dot.actor)
                .expect("the table has every index in use"),
            last: it.dot.hlc,
            began: it.began,
            amount: it.amount,
        });
        PortableCount {
            notes: notes.collect(),
            stamp: self.stamp,
            complete_at: self.complete_at,
        }
    }

    /// A link names its actors before it uses them, so a note lacks one only if this node has lost part of its log.
    pub fn from_portable(count: &PortableCount, actors: &ActorTable) -> Self {
        let notes = count.notes.iter().filter_map(|it| {
            let (actor, hlc) = (actors.index(it.actor)?, it.last);
            Some(Annotation {
                dot: Dot::new(actor, hlc),
                began: it.began,
                amount: it.amount,
            })
        });
        Self {
            notes: notes.collect(),
            stamp: count.stamp,
            complete_at: count.complete_at,
        }
    }

    pub fn of(kind: Kind, removed: &[Version]) -> Self {
        let mut count = Self::default();
        if let Some(any) = removed.first() {
            let notes = overwrite_notes(kind, removed, &History::default(), any.dot, Floor::NONE);
            let values = removed.iter().filter(|it| it.counts.run.is_none());
            let stamp = values.map(|it| it.stamp).max();
            let has_runs = removed.iter().any(|it| it.counts.run.is_some());
            count.join(&Self {
                notes: notes.into(),
                stamp: stamp.filter(|_| has_runs).unwrap_or_default(),
                complete_at: Hlc(0),
            });
        }
        count
    }

    pub fn join(&mut self, other: &Self) {
        self.stamp = self.stamp.max(other.stamp);
        self.complete_at = self.complete_at.max(other.complete_at);
        let notes = other.notes.iter();
        for note in notes.filter(|it| it.tag().is_none() && !it.is_mark()) {
            let mut known = self.notes.iter_mut();
            match known.find(|it| it.dot.actor == note.dot.actor) {
                Some(known) if known.dot < note.dot => *known = *note,
                Some(_) => {}
                None => self.notes.push(*note),
            }
        }
        self.notes.sort_by_key(Annotation::order);
    }

    /// Whether this version is from a failed write, which the removal would have taken if it had arrived.
    pub fn precedes_removal(&self, version: &Version) -> bool {
        version.dot.hlc <= self.complete_at
    }

    /// Whether a change of the TTL has copied this version from the removed value. Up to release 0.8.0, a field's
    /// copy has the whole sum.
    fn is_copied_by(&self, version: &Version) -> bool {
        let is_number = |it: &[u8]| Number::read(Kind::Hash, it).is_some();
        version.counts.run.is_none()
            && version.stamp != version.dot.hlc
            && version.stamp <= self.stamp
            && !version.is_unset_base()
            && version.value.as_deref().is_some_and(is_number)
    }

    /// Whether the counter had a value besides its increments.
    pub fn has_value(&self) -> bool {
        self.stamp > Hlc(0)
    }

    /// Whether the runs of a string add to a copy of the removed value.
    pub fn is_base_of(&self, versions: &[Version], actors: &ActorTable) -> bool {
        let shown = winner(versions.iter().filter(|it| it.counts.run.is_none()), actors);
        versions.iter().any(|it| it.counts.run.is_some())
            && shown.is_some_and(|it| !it.is_zero_base() && self.is_copied_by(it))
    }

    /// Whether these versions show some of the count: in a run that has continued, as a member's old score, or in a
    /// field's old value.
    pub fn has_returned(&self, versions: &[Version]) -> bool {
        let runs = active_runs(versions);
        let has_continued = runs.iter().any(|run| {
            self.notes.iter().any(|it| {
                it.is_note_on(run.version) && Some(it.dot) > run.note.map(|known| known.dot)
            })
        });
        has_continued
            || starts_from_old_value(versions)
            || versions.iter().any(|it| self.is_copied_by(it))
    }

    /// Takes the count out of `versions`, with a new version that has the notes and this dot. `expiry` is the deadline
    /// that the element shows.
    pub(in crate::record) fn take_from(
        &self,
        kind: Kind,
        versions: &mut Versions,
        dot: Dot,
        expiry: Option<WallMs>,
        actors: &ActorTable,
    ) {
        let mut new = Version {
            dot,
            stamp: Hlc(0),
            expiry,
            value: Some(Number::from_bits(kind, 0).bytes()),
            counts: Counts {
                run: None,
                annotations: self.notes.as_slice().into(),
            },
        };
        if let Some(copy) = winner(versions.iter().filter(|it| self.is_copied_by(it)), actors) {
            // A base of 0 replaces the copies, and takes their TTL. It outranks further ones until it has replaced
            // those too, but no value that was set later.
            (new.stamp, new.expiry) = (copy.stamp.next(), copy.expiry);
            new.make_base(kind);
            versions.retain(|it| !self.is_copied_by(it));
        } else if kind == Kind::Hash && !starts_from_old_value(versions) {
            // An empty run has room for the notes too. Unlike a base, it cannot outrank an HEXPIRE that is in flight.
            let began = dot.hlc;
            (new.stamp, new.counts.run) = (began, Some(Run { began, from: 0 }));
        } else {
            // It ranks below every other value.
            new.make_base(kind);
        }
        let index = versions.partition_point(|it| it.dot < dot);
        versions.insert(index, new);
    }
}

/// Whether an element has only runs, of which the first holds the number at which it began.
fn starts_from_old_value(versions: &[Version]) -> bool {
    let runs = active_runs(versions);
    let first = runs.iter().min_by_key(|it| it.version.counts.origin());
    first.is_some_and(|it| it.run.from != 0) && versions.iter().all(|it| it.counts.run.is_some())
}
