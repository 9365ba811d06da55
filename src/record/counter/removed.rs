//! What the removal of a hash field or a member has seen of its counter.

use super::{Annotation, Counts, active_runs, overwrite_notes};
use crate::record::{Kind, Version};
use crate::types::{Hlc, WallMs};
use crate::version::{Dot, Floor, History};

/// The latest note on each actor's runs. No actor continues a run after it has begun another.
#[derive(Debug, Default)]
pub(crate) struct RemovedCount(Vec<Annotation>);

impl RemovedCount {
    pub(crate) fn of(kind: Kind, removed: &[Version]) -> Self {
        let mut count = Self::default();
        if let Some(any) = removed.first() {
            let notes = overwrite_notes(kind, removed, &History::default(), any.dot, Floor::NONE);
            count.join(&Self(notes.into()));
        }
        count
    }

    pub(crate) fn join(&mut self, other: &Self) {
        for note in other
            .0
            .iter()
            .filter(|it| it.tag().is_none() && !it.is_mark())
        {
            match self.0.iter_mut().find(|it| it.dot.actor == note.dot.actor) {
                Some(known) if known.dot < note.dot => *known = *note,
                Some(_) => {}
                None => self.0.push(*note),
            }
        }
        self.0.sort_by_key(Annotation::order);
    }

    /// Whether these versions show some of the count: in a run that has continued, or as a member's old score.
    pub(crate) fn has_returned(&self, versions: &[Version]) -> bool {
        let runs = active_runs(versions);
        let has_continued = runs.iter().any(|run| {
            self.0.iter().any(|it| {
                it.is_note_on(run.version) && Some(it.dot) > run.note.map(|known| known.dot)
            })
        });
        let first = runs.iter().min_by_key(|it| it.version.counts.origin());
        has_continued
            || first.is_some_and(|it| it.run.from != 0)
                && versions.iter().all(|it| it.counts.run.is_some())
    }

    /// A value of 0 with the notes. It ranks below every other value.
    pub(in crate::record) fn base(&self, kind: Kind, dot: Dot, expiry: Option<WallMs>) -> Version {
        let mut base = Version {
            dot,
            stamp: Hlc(0),
            expiry,
            value: None,
            counts: Counts {
                run: None,
                seen: self.0.as_slice().into(),
            },
        };
        base.make_base(kind);
        base
    }
}
