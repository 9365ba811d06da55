//! Applies a transaction's effects at the seat, which gives them their versions.
//!
//! A commit in one phase and a dry run use [`Applier::DIRECT`]. All other rules here serve legacy intents, which hold
//! effects instead of deltas.
//!
//! Normally the key is as it was when the transaction validated it. An apply is *late* if it is not: a repair has
//! merged a concurrent write, the key was opened, or an earlier seat has applied the effect already. A late effect
//! acts like a concurrent write. It supersedes only what the transaction had seen.
//!
//! An apply cannot see the writes on the other side of a network partition. So its versions get new dots, but rank at
//! the time of the prepare, below every write that followed the transaction.

use super::{select, snapshot};
use crate::datatypes::string::parse_integer;
use crate::node::keyspace::policy::Conflict;
use crate::node::{Change, Deadline, Locked, Node, Refusal};
use crate::protocol::transaction::effect::{Effect, Operation, Text};
use crate::record::collection::{Brief, Element, Value};
use crate::record::counter::Receipt;
use crate::record::{Kind, Version, stream};
use crate::types::planted::{Wrong, is_planted};
use crate::types::{Hlc, WallMs};
use crate::version::History;

/// One apply of a legacy intent, which another seat may have applied too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resolution {
    /// Identifies the intent. Increments carry this receipt, so that two applies count only once.
    pub(crate) receipt: Receipt,
    /// The hybrid time of the prepare.
    pub(crate) prepared: Hlc,
    /// The hybrid time before the apply. This apply has written any version with a later dot.
    pub(crate) began: Hlc,
    /// The seat that prepared the intent applies it, sooner than another node could replace that seat.
    pub(crate) is_prompt: bool,
}

/// Applies the operations of one effect.
#[derive(Debug)]
pub(crate) struct Applier {
    /// Set if the effect comes from an intent. Clients may have written since, so a version that turns out to be
    /// shadowed must not be restamped.
    resolution: Option<Resolution>,
    /// Set for a late apply: the key's causal history at the prepare.
    late: Option<History>,
}

impl Applier {
    /// For a commit in one phase, and for a dry run.
    pub(crate) const DIRECT: Self = Self {
        resolution: None,
        late: None,
    };

    /// For an intent whose key has not changed.
    pub(crate) fn unchanged(resolution: Resolution) -> Self {
        Self {
            resolution: Some(resolution),
            late: None,
        }
    }

    /// For a key that has changed since it had this `history`. All of the key must be loaded.
    pub(crate) fn late(node: &Node, history: &[u8], resolution: Resolution) -> Self {
        let record = snapshot::decode(history, |actor| node.intern_actor(actor).ok());
        Self {
            resolution: Some(resolution),
            late: Some(record.unwrap_or_default().into_parts().0),
        }
    }

    /// The timestamp with which an operation's values compete against concurrent ones. `None`: the time of their dots.
    ///
    /// A rank costs a string 8 bytes, but takes an element out of its compact form. So a prompt apply gives elements
    /// none.
    pub(crate) fn rank(&self, operation: &Operation) -> Option<Hlc> {
        let resolution = self.resolution?;
        let replaces = matches!(operation, Operation::Set { .. } | Operation::Delete);
        let is_ranked = replaces || !resolution.is_prompt;
        (is_ranked && !is_planted(Wrong::LateApplyIsANewWrite)).then(|| resolution.prepared.next())
    }

    fn receipt(&self) -> Option<Receipt> {
        self.resolution.map(|resolution| resolution.receipt)
    }

    /// Applies one operation, except `Operation::Replay`, which the caller must run.
    pub(crate) fn apply(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        operation: &Operation,
    ) -> Result<(), Refusal> {
        keys.stage.exact(self.resolution.is_some());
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
            } => {
                if self.late.is_none() {
                    keys.resolve_counter(key, from)?;
                }
                keys.increment_general(key, self.receipt(), |now| sum(now, (from, to)))
                    .map(drop)
            }
            Operation::Increment {
                kind,
                name,
                from,
                to,
            } => self.add_to_element(keys, key, (*kind, name), (from, to)),
            Operation::Expire { at, is_changed } => {
                let differs = keys.expiry_of(key)?.is_some_and(|now| now != *at);
                if differs
                    && (self.late.is_none() || *is_changed && !self.has_later_expiry(keys, key)?)
                {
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
        let is_overwritten = self.late.is_some() && {
            let versions = change.collection().versions(Kind::Hash, name);
            versions.iter().any(|version| match value {
                Some(_) => self.is_later_value(version),
                None => self.is_later_expiry(version),
            })
        };
        match value {
            _ if is_overwritten => {}
            Some(value) => change.put_expiring(name, value, at),
            None => change.expire_field(name, at),
        }
        Ok(())
    }

    /// Sets the key to `value`, or deletes it if there is none.
    fn replace(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        value: Option<&[u8]>,
        expiry: Option<WallMs>,
    ) -> Result<(), Refusal> {
        let Some(history) = &self.late else {
            return match value {
                Some(value) => keys.set(key, value, expiry.map_or(Deadline::Never, Deadline::At)),
                None => keys.delete(key).map(drop),
            };
        };
        // Under LWW, a write that came after the transaction would shadow the new version. Under the other policies it
        // is a sibling, so it is left out only if an earlier seat has written it.
        let is_lww = keys.keyspace().policies.load().of(key).conflict == Conflict::Lww;
        let (record, _) = keys.versions(key)?;
        let mut later = record
            .siblings()
            .iter()
            .filter(|it| self.is_later_value(it));
        if !later.any(|version| is_lww || version.value.as_deref() == value) {
            keys.write_with_context(key, history, value, expiry)?;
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

    /// In a late apply, merges a write to a stream's state with the stored state, as a concurrent write would be
    /// merged. `None`: there is nothing to merge.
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
            // If the score is unchanged, store the executor's result, because recomputing it could round differently.
            let shifted = Some(now + (to - from))
                .filter(|sum| now.to_bits() != from.to_bits() && !sum.is_nan());
            Value::Score(shifted.unwrap_or(to))
        } else {
            let total = sum(now.map_or(b"0", Value::bytes), (from, to))?;
            Value::Bytes(itoa::Buffer::new().format(total).as_bytes().into())
        };
        change.increment(name, &total, self.receipt());
        Ok(())
    }

    /// Is `time` after the prepare, in a version that this apply did not write?
    fn follows(&self, version: &Version, time: Hlc) -> bool {
        self.resolution
            .is_some_and(|it| time > it.prepared && version.dot.hlc <= it.began)
    }

    /// Is this a value or a tombstone from after the prepare? An increment is neither.
    fn is_later_value(&self, version: &Version) -> bool {
        self.follows(version, version.stamp) && version.counts.run.is_none()
    }

    /// Did this value get its expiry time after the prepare? EXPIRE keeps the stamp, so the dot decides.
    fn is_later_expiry(&self, version: &Version) -> bool {
        self.follows(version, version.dot.hlc) && version.counts.run.is_none()
    }

    /// Has a write set or cleared the key's TTL after the prepare?
    fn has_later_expiry(&self, keys: &mut Locked<'_>, key: &[u8]) -> Result<bool, Refusal> {
        if let Some(collection) = keys.shown_collection(key)? {
            let versions = collection.versions(Kind::Deadline, b"");
            return Ok(versions.iter().any(|it| self.is_later_value(it)));
        }
        let record = keys.record(key)?;
        Ok(record.siblings().iter().any(|it| self.is_later_expiry(it)))
    }

    /// Whether the apply is late and this element was written after the prepare.
    fn is_newer(&self, element: Option<&Element>) -> bool {
        let element = element.filter(|_| self.late.is_some());
        element.is_some_and(|element| {
            element
                .versions()
                .iter()
                .any(|it| self.follows(it, it.stamp))
        })
    }
}

/// Writes the elements of an effect again, where they still exist. A removal takes only the versions that it has seen,
/// so they survive an apply of that effect on another node.
pub(crate) fn renew(keys: &mut Locked<'_>, effect: &Effect) -> Result<(), Refusal> {
    let key = select(keys, &effect.key);
    for (kind, name) in effect.elements() {
        let mut change = match keys.change_there(key, kind) {
            Ok(Some(change)) => change,
            Ok(None) | Err(Refusal::WrongType) => continue,
            Err(refusal) => return Err(refusal),
        };
        let element = change.collection().element(kind, name);
        if let Some(value) = element.map(|it| it.value().clone()) {
            change.put(name, value);
        }
    }
    Ok(())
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
    use crate::record::counter::IntentId;
    use crate::types::Actor;

    /// The applier of an intent that was prepared before `write`.
    fn late_after(fixture: &mut Fixture, write: impl FnOnce(&mut Fixture)) -> Applier {
        let prepared = fixture.keyspace.clock.last();
        write(fixture);
        let resolution = Resolution {
            receipt: Receipt {
                intent: IntentId::new(Actor(1), prepared),
                is_permanent: true,
            },
            prepared,
            began: fixture.keyspace.clock.last(),
            is_prompt: false,
        };
        Applier {
            resolution: Some(resolution),
            late: Some(History::default()),
        }
    }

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
            let applier = late_after(&mut fixture, |fixture| {
                fixture.set("k", later, None);
            });
            let record = fixture.run(|keys| {
                applier.replace(keys, b"k", Some(b"late"), None)?;
                keys.record(b"k")
            });
            assert_eq!(record.unwrap().siblings().len(), siblings, "{conflict:?}");
        }
    }
}
