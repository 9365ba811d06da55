//! Applies a transaction's effects at the seat, which gives them their versions.
//!
//! Normally the key is as it was when the transaction validated it. An apply is *late* if it is not: a repair has
//! merged a concurrent write, the key was opened, or an earlier seat has applied the effect already. A late effect
//! acts like a concurrent write. It supersedes only what the transaction had seen.

use super::snapshot;
use crate::datatypes::string::parse_integer;
use crate::node::keyspace::policy::Conflict;
use crate::node::{Change, Deadline, Locked, Node, Refusal};
use crate::protocol::transaction::effect::{Operation, Text};
use crate::protocol::transaction::ledger::Intent;
use crate::record::collection::{Brief, Element, Value};
use crate::record::counter::Receipt;
use crate::record::{Kind, Version, stream};
use crate::types::{Hlc, WallMs};
use crate::version::History;

/// What a late apply knows of the moment of the prepare.
#[derive(Debug)]
struct Late {
    hlc: Hlc,
    history: History,
}

impl Late {
    /// Is this version a value or a tombstone that was written after the prepare? An increment is neither.
    fn precedes(&self, version: &Version) -> bool {
        version.stamp > self.hlc && version.counts.run.is_none()
    }
}

/// Applies the operations of one effect.
#[derive(Debug)]
pub(crate) struct Applier {
    /// Set if the effect comes from an intent. Another seat may have applied that too, so increments carry the receipt.
    /// Clients may have written since, so a version that turns out to be hidden must not be restamped.
    receipt: Option<Receipt>,
    late: Option<Late>,
}

impl Applier {
    /// For a commit in one phase.
    pub(crate) const DIRECT: Self = Self {
        receipt: None,
        late: None,
    };

    /// For an intent whose key has not changed.
    pub(crate) fn on_time(receipt: Receipt) -> Self {
        Self {
            receipt: Some(receipt),
            late: None,
        }
    }

    /// For a key that has changed since `intent` was prepared. All of the key must be loaded.
    pub(crate) fn late(node: &Node, intent: &Intent, history: &[u8], receipt: Receipt) -> Self {
        let record = snapshot::decode(history, |actor| node.intern_actor(actor).ok());
        let late = Late {
            hlc: intent.hlc,
            history: record
                .map(|record| record.into_parts().0)
                .unwrap_or_default(),
        };
        Self {
            receipt: Some(receipt),
            late: Some(late),
        }
    }

    /// Applies one operation. A replayed command is the caller's to run.
    pub(crate) fn apply(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        operation: &Operation,
    ) -> Result<(), Refusal> {
        keys.stage.exact(self.receipt.is_some());
        let applied = self.perform(keys, key, operation);
        keys.stage.exact(false);
        applied
    }

    fn perform(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        operation: &Operation,
    ) -> Result<(), Refusal> {
        match operation {
            Operation::Delete => self.replace(keys, key, None, None),
            Operation::Set { value, expiry } => self.replace(keys, key, Some(value), *expiry),
            Operation::Remove { kind, names } => {
                if let Some(mut change) = keys.change_there(key, *kind)? {
                    for name in names {
                        if !self.is_newer(change.collection().element(*kind, name)) {
                            change.remove(name);
                        }
                    }
                }
                Ok(())
            }
            Operation::Put { kind, elements } => self.put(keys, key, *kind, elements),
            Operation::Increment {
                kind: Kind::String,
                from,
                to,
                ..
            } => keys
                .increment_general(key, self.receipt, |now| sum(now, (from, to)))
                .map(drop),
            Operation::Increment {
                kind,
                name,
                from,
                to,
            } => self.add_to_element(keys, key, (*kind, name), (from, to)),
            Operation::Expire { at, is_changed } => {
                let differs = keys.expiry_of(key)?.is_some_and(|now| now != *at);
                if differs && (*is_changed || self.late.is_none()) {
                    keys.set_expiry(key, *at)?;
                }
                Ok(())
            }
            Operation::ExpireField { name, value, at } => {
                self.expire_field(keys, key, (name, value.as_deref()), *at)
            }
            Operation::Replay { .. } => Ok(()),
        }
    }

    fn expire_field(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        (name, value): (&[u8], Option<&[u8]>),
        at: Option<WallMs>,
    ) -> Result<(), Refusal> {
        let mut change = keys.change(key, Kind::Hash)?;
        let is_overwritten = self.late.as_ref().is_some_and(|late| {
            let versions = change.collection().versions(Kind::Hash, name);
            versions.iter().any(|version| late.precedes(version))
        });
        match value {
            _ if is_overwritten => {}
            Some(value) => change.put_expiring(name, value, at),
            None => change.expire_field(name, at),
        }
        Ok(())
    }

    fn replace(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        value: Option<&[u8]>,
        expiry: Option<WallMs>,
    ) -> Result<(), Refusal> {
        let Some(late) = &self.late else {
            return match value {
                Some(value) => keys.set(key, value, expiry.map_or(Deadline::Never, Deadline::At)),
                None => keys.delete(key).map(drop),
            };
        };
        // Under LWW, the new version would have the latest timestamp and hide a write that came after the transaction.
        // Under the other policies it hides nothing, so it is left out only if an earlier seat has written it.
        let is_lww = keys.keyspace().policies.load().of(key).conflict == Conflict::Lww;
        let (record, _) = keys.versions(key)?;
        let mut later = record.siblings().iter().filter(|it| late.precedes(it));
        if !later.any(|version| is_lww || version.value.as_deref() == value) {
            keys.write_with_context(key, &late.history, value, expiry)?;
        }
        Ok(())
    }

    fn put(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        kind: Kind,
        elements: &[(Text, Text)],
    ) -> Result<(), Refusal> {
        let before = keys.before_write(key);
        let mut change = keys.change(key, kind)?;
        let is_there = |(name, value): &(Text, Text)| {
            let element = change.collection().element(kind, name);
            element.is_some_and(|it| *it.value() == Value::from_bytes(kind, value))
        };
        let is_same = matches!(kind, Kind::Set | Kind::SortedSet) && elements.iter().all(is_there);
        for (name, value) in elements {
            if let Some(joined) = self.joined(&change, name, value) {
                change.put_encoded(name, joined);
            } else if self.late.is_none() || !self.is_newer(change.collection().element(kind, name))
            {
                change.put(name, Value::from_bytes(kind, value));
            }
        }
        drop(change);
        if is_same {
            keys.changed_nothing(key, before);
        }
        Ok(())
    }

    /// A late write to the state of a stream is joined with what is there, as a concurrent one would be.
    fn joined(&self, change: &Change<'_, '_>, name: &[u8], value: &[u8]) -> Option<Brief> {
        self.late.as_ref()?;
        let current = change
            .collection()
            .element(Kind::Stream, name)?
            .value()
            .bytes();
        stream::join(name, [current, value].into_iter())
    }

    fn add_to_element(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        (kind, name): (Kind, &[u8]),
        (from, to): (&[u8], &[u8]),
    ) -> Result<(), Refusal> {
        let mut change = keys.change(key, kind)?;
        let element = change.collection().element(kind, name);
        let now = element.map(Element::value);
        let total = if kind == Kind::SortedSet {
            let [from, to] = [from, to].map(|bytes| Value::from_bytes(kind, bytes).score());
            let now = now.map_or(0.0, Value::score);
            // The executor's own sum is exact to the last digit.
            let shifted = Some(now + (to - from))
                .filter(|sum| now.to_bits() != from.to_bits() && !sum.is_nan());
            Value::Score(shifted.unwrap_or(to))
        } else {
            let total = sum(now.map_or(b"0", Value::bytes), (from, to))?;
            Value::Bytes(itoa::Buffer::new().format(total).as_bytes().into())
        };
        change.increment(name, &total, self.receipt);
        Ok(())
    }

    /// Was this element written after the prepare?
    fn is_newer(&self, element: Option<&Element>) -> bool {
        let both = self.late.as_ref().zip(element);
        both.is_some_and(|(late, element)| element.dots().any(|dot| dot.hlc > late.hlc))
    }
}

/// `now + to − from`. It wraps, as concurrent increments do.
fn sum(now: &[u8], (from, to): (&[u8], &[u8])) -> Result<i64, Refusal> {
    let number = |digits| parse_integer(digits).map_err(|_| Refusal::WrongType);
    Ok(number(now)?.wrapping_add(number(to)?.wrapping_sub(number(from)?)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::node::keyspace::fixture::Fixture;
    use crate::node::keyspace::policy::{Policies, Policy};

    #[test]
    fn a_late_write_becomes_a_sibling_unless_it_would_hide_a_later_one() {
        for (conflict, later, siblings) in [
            (Conflict::Lww, "other", 1),
            (Conflict::Siblings, "other", 2),
            (Conflict::Siblings, "late", 1),
        ] {
            let (mut fixture, mut policies) = (Fixture::new(1, false), Policies::default());
            policies.set_with(b"k", Policy::parse("", conflict), None);
            fixture.keyspace.policies.store(Arc::new(policies));
            let late = Late {
                hlc: fixture.keyspace.clock.last(),
                history: History::default(),
            };
            let applier = Applier {
                receipt: None,
                late: Some(late),
            };
            fixture.set("k", later, None);
            let record = fixture.run(|keys| {
                applier.replace(keys, b"k", Some(b"late"), None)?;
                keys.record(b"k")
            });
            assert_eq!(record.unwrap().siblings().len(), siblings, "{conflict:?}");
        }
    }
}
