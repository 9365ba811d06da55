//! Checks of collection elements: an add wins over a concurrent remove, a single writer's last write survives, and
//! lists have one order.
//!
//! With sloppy quorums, a write may not have seen its own client's previous write. The later hybrid time then decides a
//! field's value, and two pushes may appear in either order.

use std::collections::{BTreeMap, BTreeSet};

use super::{Key, Names, Told, Violation, break_promise};
use crate::sim::history::{Ended, Event, What};

impl Key<'_> {
    /// Checks a set member that clients add and remove. It must be present if no remove can have seen some acknowledged
    /// add, and absent if a remove has certainly seen all adds.
    pub(super) fn check_added_and_removed(&self, violations: &mut Vec<Violation>) {
        let done = |event: &&&Event| event.ended != Ended::Refused;
        let is_added = |event: &&&Event| event.what == What::Added;
        let adds: Vec<&&Event> = (self.events.iter().filter(done).filter(is_added)).collect();
        let removals = self.events.iter().filter(done);
        let removals = removals.filter_map(|event| match event.what {
            What::Removed {
                saw_from_ms,
                saw_to_ms,
            } => Some((*event, saw_from_ms, saw_to_ms)),
            _ => None,
        });
        let removals: Vec<(&Event, u64, u64)> = removals.collect();
        let owners = self.told.held.get(self.name);
        let owners: Vec<_> = owners.into_iter().flatten().collect();
        let sure = |event: &Event| event.ended == Ended::Acknowledged;
        for add in adds.iter().filter(|add| sure(add)) {
            let unseen = |before_ms: u64| {
                let mut removals = removals.iter();
                !removals.any(|(removal, _, saw_to_ms)| {
                    // An add that begins as the context arrives cannot be in that context.
                    *saw_to_ms > add.from_ms && removal.from_ms <= before_ms
                })
            };
            if unseen(u64::MAX)
                && let Some((owner, _)) = owners.iter().find(|(_, held)| held.is_empty())
            {
                let text = format!(
                    "{}: added at {} ms, seen by no removal, and node {owner} does not have it",
                    self.name, add.to_ms
                );
                break_promise(violations, "an add stays that no removal has seen", text);
            }
            for read in self.events {
                let What::Read { shown, .. } = &read.what else {
                    continue;
                };
                let strict = read.to_ms < self.told.broken_from_ms && add.to_ms < read.from_ms;
                if strict && shown.is_empty() && unseen(read.to_ms) {
                    let text = format!(
                        "{}: added at {} ms; node {} does not show it at {} ms",
                        self.name, add.to_ms, read.node, read.from_ms
                    );
                    break_promise(violations, "a read sees what was acknowledged", text);
                }
            }
        }
        let held = owners.iter().any(|(_, held)| !held.is_empty());
        if held && adds.is_empty() {
            let text = format!("{}: nobody has added it", self.name);
            break_promise(violations, "what is shown was written", text);
        }
        let in_peace = removals
            .iter()
            .filter(|(removal, ..)| sure(removal) && removal.to_ms < self.told.broken_from_ms);
        for (removal, saw_from_ms, _) in in_peace {
            let seen = |add: &&&Event| sure(add) && add.to_ms < *saw_from_ms;
            if held && !adds.is_empty() && adds.iter().all(seen) {
                let text = format!("{}: removed at {} ms", self.name, removal.to_ms);
                break_promise(violations, "nothing superseded returns", text);
            }
        }
    }

    /// Checks a field with one writer. It must hold the last acknowledged write, or one with an unknown outcome. If
    /// that write may not have seen the earlier ones, any of them is allowed.
    pub(super) fn has_one_writer(&self, violations: &mut Vec<Violation>) {
        self.no_phantom(violations);
        self.strict(violations);
        let sure = |event: &Event| event.ended == Ended::Acknowledged;
        let last = self.writes().filter(|write| sure(write.event)).last();
        let Some(last) = last else {
            return;
        };
        let has_seen = self.told.sees_all(last.event);
        if !has_seen && !last.is_put {
            return;
        }
        let others = self.writes().filter(|write| match write.event.ended {
            Ended::Acknowledged => !has_seen && write.is_put,
            Ended::Refused => false,
            Ended::Unknown => true,
        });
        let possible: BTreeSet<Names<'_>> = others
            .chain([last])
            .map(|write| write.is_put.then_some(write.name).into_iter().collect())
            .collect();
        let owners = self.told.held.get(self.name);
        for (owner, held) in owners.into_iter().flatten() {
            let held: Names<'_> = held.iter().map(String::as_str).collect();
            if !possible.contains(&held) {
                let text = format!(
                    "{}: {} was written last, at {} ms; node {owner} has {held:?}",
                    self.name, last.name, last.event.to_ms
                );
                break_promise(violations, "the last write of an only writer stays", text);
            }
        }
    }
}

impl Told {
    /// Whether this write must have seen all of its client's acknowledged writes.
    fn sees_all(&self, write: &Event) -> bool {
        self.settled_from_ms.is_some() || write.to_ms < self.broken_from_ms
    }
}

/// Checks that a list is equal on all owners, has no duplicates, and keeps each client's push order. Even-numbered
/// lists grow at the back, and odd ones at the front.
pub(super) fn ordered(
    told: &Told,
    list: &str,
    owners: &BTreeMap<u8, Vec<String>>,
    violations: &mut Vec<Violation>,
) {
    let orders: BTreeSet<&Vec<String>> = owners.values().collect();
    if orders.len() > 1 {
        let text = format!("{list}: {owners:?}");
        break_promise(violations, "owners converge", text);
    }
    for order in orders {
        let mut places: BTreeMap<&str, usize> = BTreeMap::new();
        for (place, element) in order.iter().enumerate() {
            if places.insert(element, place).is_some() {
                let text = format!("{list}: {element} is there twice: {order:?}");
                break_promise(violations, "what is pushed once is there once", text);
            }
        }
        let prefix = format!("m:{list}/");
        let pushes = told
            .events
            .iter()
            .filter(|event| event.key.starts_with(&prefix) && event.ended == Ended::Acknowledged);
        let mut before: BTreeMap<u8, (usize, &str)> = BTreeMap::new();
        for event in pushes {
            let What::Put { value, .. } = &event.what else {
                continue;
            };
            let Some(place) = places.get(value.as_str()).copied() else {
                continue;
            };
            let last = before.insert(event.client, (place, value));
            let Some((former, other)) = last else {
                continue;
            };
            if (place > former) != list.ends_with('0') && told.sees_all(event) {
                let text = format!(
                    "{list}: client {} pushed {other} before {value}: {order:?}",
                    event.client
                );
                break_promise(violations, "who pushes keeps its order", text);
            }
        }
    }
}
