//! Checks of commands without contexts: SET, SETNX, DEL and GET, with or without a TTL.

use super::{Key, Names, Violation, Write, break_promise};
use crate::sim::history::{Ended, What};

impl Key<'_> {
    /// Plain SET, SETNX, DEL and GET.
    pub(super) fn plain(&self, violations: &mut Vec<Violation>) {
        self.no_phantom(violations);
        let held = self.held();
        for write in self.writes() {
            let is_sure = write.is_put && write.event.ended == Ended::Acknowledged;
            if !is_sure || held.contains(write.name) {
                continue;
            }
            // A chain of superseding writes must end in a surviving value or a delete.
            let superseded = self.writes().any(|other| {
                (held.contains(other.name) || !other.is_put)
                    && other.event.ended != Ended::Refused
                    && other.ends_ms() >= write.event.from_ms
            });
            if !superseded {
                let text = format!(
                    "{}: {} was acknowledged at {} ms, no later write can have seen it, and it is \
                     not there: {held:?}",
                    self.name, write.name, write.event.to_ms
                );
                break_promise(violations, "no acknowledged write is lost", text);
            }
        }
        self.strict(violations);
        self.later_wins(violations);
        self.last_writer_alone(violations);
        self.deleted_stays_deleted(violations);
    }

    /// Checks that a write acknowledged before a DEL or flush in a healthy cluster does not return.
    fn deleted_stays_deleted(&self, violations: &mut Vec<Violation>) {
        let held = self.held();
        let sure = |write: &Write<'_>| write.event.ended == Ended::Acknowledged;
        for gone in self.writes().filter(|write| !write.is_put && sure(write)) {
            if gone.event.to_ms >= self.told.broken_from_ms {
                continue;
            }
            for put in self.writes().filter(|write| write.is_put && sure(write)) {
                if put.event.to_ms < gone.event.from_ms && held.contains(put.name) {
                    let text = format!(
                        "{}: {} was deleted at {} ms, and is there",
                        self.name, put.name, gone.event.to_ms
                    );
                    break_promise(violations, "nothing superseded returns", text);
                }
            }
        }
    }

    /// Checks that the final reads never return the earlier of two sequential acknowledged writes, whatever the clock
    /// skew.
    fn later_wins(&self, violations: &mut Vec<Violation>) {
        let settled = self.told.settled_from_ms.unwrap_or(u64::MAX);
        let reads = (self.events.iter()).filter(|event| event.from_ms >= settled);
        for read in reads {
            let What::Read { shown, all: false } = &read.what else {
                continue;
            };
            for write in self.writes().filter(|write| shown.contains(write.name)) {
                let later = self.writes().find(|later| {
                    later.event.ended == Ended::Acknowledged
                        && later.event.from_ms > write.ends_ms()
                        && later.event.to_ms < read.from_ms
                });
                if let Some(later) = later {
                    let text = format!(
                        "{}: {} was written at {} ms, {} after it at {} ms; node {} shows the first",
                        self.name,
                        write.name,
                        write.event.to_ms,
                        later.name,
                        later.event.from_ms,
                        read.node
                    );
                    break_promise(violations, "of two writes the later one is shown", text);
                }
            }
        }
    }

    /// Checks that a plain write in the recovered cluster replaces all siblings.
    fn last_writer_alone(&self, violations: &mut Vec<Violation>) {
        let last = self.writes().max_by_key(|write| write.event.from_ms);
        let Some(last) = last.filter(|write| {
            write.event.from_ms >= self.told.whole_from_ms
                && write.event.ended == Ended::Acknowledged
        }) else {
            return;
        };
        let alone = self
            .writes()
            .all(|other| other.name == last.name || other.event.to_ms < last.event.from_ms);
        let held = self.held();
        let wanted: Names<'_> = last.is_put.then_some(last.name).into_iter().collect();
        if alone && held != wanted {
            let text = format!(
                "{}: {} was written last, when all was whole, and there is {held:?}",
                self.name, last.name
            );
            break_promise(violations, "no false siblings", text);
        }
    }
}
