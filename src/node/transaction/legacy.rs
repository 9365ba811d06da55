//! Applies legacy intents, which hold effects instead of deltas. The ledgers of a killed cluster of 0.2.0
//! have them, and a seat of 0.9.0 writes them while it does not know all members.
//!
//! Normally the key is as it was when the transaction validated it. An apply is *late* if it is not: a repair has
//! merged a concurrent write, the key was opened, or an earlier seat has applied the effect already. A late effect
//! acts like a concurrent write. It supersedes only what the transaction had seen.
//!
//! An apply cannot see the writes on the other side of a network partition. So its versions get new dots, but rank at
//! the time of the prepare, below every write that followed the transaction.
//!
//! An *intent* is a prepared transaction's stored writes. Its *effects* are operations without dots, so each apply
//! assigns its own. A key is *opened* if commands may use it although its intent is undecided. A version's *rank*, or
//! `stamp`, is the timestamp with which it competes under last-writer-wins (LWW). It is normally the time of its dot.

use super::Applier;
use super::apply::{add_to_string, apply, put_with};
use crate::engine::keyspace::policy::Conflict;
use crate::engine::keyspace::portable;
use crate::engine::transaction::{select, snapshot};
use crate::engine::{Change, Locked, Refusal};
use crate::node::Node;
use crate::protocol::transaction::Key;
use crate::protocol::transaction::effect::{Operation, Text};
use crate::record::collection::{Brief, ElementRef, ElementValue};
use crate::record::counter::IntentTag;
use crate::record::{CodecError, Kind, Version, stream};
use crate::types::injected::{Bug, is_injected};
use crate::types::{Hlc, WallMs};
use crate::version::History;

/// One apply of a legacy intent, which another seat may have applied too.
#[derive(Clone, Copy, Debug)]
pub struct Resolution {
    /// Identifies the intent. Increments carry this tag, so that two applies count only once.
    pub tag: IntentTag,
    /// The hybrid time of the prepare.
    pub prepared: Hlc,
    /// The hybrid time before the apply. This apply has written any version with a later dot.
    pub began: Hlc,
}

/// Applies the operations of one effect of a legacy intent.
#[derive(Debug)]
pub struct LegacyApplier {
    resolution: Resolution,
    /// Set for a late apply: the key's causal history at the prepare.
    late: Option<History>,
}

impl Applier for LegacyApplier {
    fn rank(&self, _: &Operation) -> Option<Hlc> {
        let is_ranked = !is_injected(Bug::LateApplyIsANewWrite);
        is_ranked.then(|| self.resolution.prepared.next())
    }

    fn apply(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        operation: &Operation,
    ) -> Result<(), Refusal> {
        // Clients may have written since the prepare, so a version that turns out to be shadowed must not be restamped.
        keys.batch.set_exact(true);
        let applied = match &self.late {
            Some(history) => self.apply_late(keys, key, operation, history),
            None => apply(keys, key, operation, Some(self.resolution.tag)),
        };
        keys.batch.set_exact(false);
        applied
    }
}

impl LegacyApplier {
    /// For a key that has not changed.
    pub fn unchanged(resolution: Resolution) -> Self {
        Self {
            resolution,
            late: None,
        }
    }

    /// For a key that has changed since it had this `history`, which is empty unless the effect replaces the key. All
    /// of the key must be loaded.
    pub fn late(node: &Node, history: &[u8], resolution: Resolution) -> Result<Self, Refusal> {
        let late = Some(if history.is_empty() {
            History::default()
        } else {
            let record = snapshot::decode(history, |actor| node.engine().intern_actor(actor).ok());
            record.ok_or(CodecError::Unknown)?.into_parts().0
        });
        Ok(Self { resolution, late })
    }

    /// Applies the part of an operation that no later write has overwritten.
    fn apply_late(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        operation: &Operation,
        history: &History,
    ) -> Result<(), Refusal> {
        let tag = Some(self.resolution.tag);
        match operation {
            // The key has changed since, which its observers have seen.
            Operation::Touch => Ok(()),
            Operation::Delete => self.replace(keys, key, history, None, None),
            Operation::Set { value, expiry } => {
                self.replace(keys, key, history, Some(value), *expiry)
            }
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
            Operation::Put { kind, elements } => put_with(keys, key, *kind, elements, |change| {
                for (name, value) in elements {
                    if let Some(joined) = join_stream_state(change, name, value) {
                        change.put_encoded(name, joined);
                    } else if !self.is_newer(change.collection().element(*kind, name)) {
                        change.put(name, ElementValue::from_bytes(*kind, value));
                    }
                }
            }),
            // An increment adds up with later writes, and its tag keeps it from counting twice.
            Operation::Increment {
                kind: Kind::String,
                from,
                to,
                ..
            } => add_to_string(keys, key, from, to, tag),
            // A later TTL stays. So does the key's TTL if the transaction has not changed it.
            Operation::Expire { is_changed, .. }
                if !is_changed || self.has_later_expiry(keys, key)? =>
            {
                Ok(())
            }
            Operation::ExpireField { name, value, .. }
                if self.has_later_field(keys, key, name, value.is_some())? =>
            {
                Ok(())
            }
            _ => apply(keys, key, operation, tag),
        }
    }

    /// Whether a hash field was written after the prepare: its value if `by_value` is set, and otherwise its TTL.
    fn has_later_field(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        name: &[u8],
        by_value: bool,
    ) -> Result<bool, Refusal> {
        let change = keys.change(key, Kind::Hash)?;
        let versions = change.collection().versions(Kind::Hash, name);
        if by_value {
            return Ok(versions.iter().any(|it| self.is_later_value(it)));
        }
        Ok(versions.iter().any(|it| self.is_later_expiry(it)))
    }

    /// Sets the key to `value`, or deletes it if there is none.
    fn replace(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        history: &History,
        value: Option<&[u8]>,
        expiry: Option<WallMs>,
    ) -> Result<(), Refusal> {
        // Under LWW, any later write would shadow the new version, so none is written. Under the other policies it
        // becomes a sibling, unless a later version has the same value, which is taken for an earlier seat's apply.
        let is_lww = keys.keyspace.policies.load().of(key).conflict == Conflict::Lww;
        let (record, _) = keys.causal().versions(key)?;
        let siblings = record.siblings().iter();
        let mut later = siblings.filter(|it| self.is_later_value(it));
        let is_needless = later.any(|version| is_lww || version.value.as_deref() == value);
        if !is_needless {
            keys.causal()
                .write_with_context(key, history, value, expiry)?;
        }
        Ok(())
    }

    /// Whether a write came between the prepare and this apply. `time` is the version's rank or the time of its dot.
    fn is_intervening(&self, version: &Version, time: Hlc) -> bool {
        time > self.resolution.prepared && version.dot.hlc <= self.resolution.began
    }

    /// Is this a value or a tombstone from after the prepare? An increment, which has a `run`, is neither.
    fn is_later_value(&self, version: &Version) -> bool {
        self.is_intervening(version, version.stamp) && version.counts.run.is_none()
    }

    /// Did this value get its expiry time after the prepare? EXPIRE keeps the stamp, so the dot decides.
    fn is_later_expiry(&self, version: &Version) -> bool {
        self.is_intervening(version, version.dot.hlc) && version.counts.run.is_none()
    }

    /// Has a write set or cleared the key's TTL after the prepare?
    fn has_later_expiry(&self, keys: &mut Locked<'_>, key: &[u8]) -> Result<bool, Refusal> {
        if let Some(collection) = keys.shown_collection(key)? {
            // A collection stores its TTL as the value of a cell without a name.
            let versions = collection.versions(Kind::Deadline, b"");
            return Ok(versions.iter().any(|it| self.is_later_value(it)));
        }
        let record = keys.record(key)?;
        Ok(record.siblings().iter().any(|it| self.is_later_expiry(it)))
    }

    /// Whether this element was written after the prepare.
    fn is_newer(&self, element: Option<ElementRef<'_>>) -> bool {
        let is_later = |version: &Version| self.is_intervening(version, version.stamp);
        element.is_some_and(|element| element.versions().iter().any(is_later))
    }
}

/// Merges a write to a stream's state with the stored state, as a concurrent write would be merged. `None`: there is
/// nothing to merge.
fn join_stream_state(change: &Change<'_, '_>, name: &[u8], value: &[u8]) -> Option<Brief> {
    let current = change.collection().element(Kind::Stream, name)?;
    stream::join(name, [current.bytes(), value].into_iter())
}

/// The causal history of a key, in a form that every node can read.
pub fn history_of(keys: &mut Locked<'_>, key: &Key) -> Result<Text, Refusal> {
    let name = select(keys, key);
    let (record, _) = keys.causal().versions(name)?;
    let mut history = record.history().clone();
    record.dots().for_each(|dot| history.insert_dot(dot));
    let bytes = portable::encode_bare_history(history, &keys.keyspace.actors.read());
    Ok(bytes.ok_or(CodecError::Unknown)?.into())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::engine::keyspace::fixture::Fixture;
    use crate::engine::keyspace::policy::{Policies, Policy};
    use crate::record::counter::IntentId;
    use crate::types::Actor;

    /// The applier of an intent that was prepared before `write`.
    fn late_after(fixture: &mut Fixture, write: impl FnOnce(&mut Fixture)) -> LegacyApplier {
        let prepared = fixture.keyspace.clock.last();
        write(fixture);
        let resolution = Resolution {
            tag: IntentTag {
                intent: IntentId::new(Actor(1), prepared),
                is_permanent: true,
            },
            prepared,
            began: fixture.keyspace.clock.last(),
        };
        LegacyApplier {
            resolution,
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
                applier.replace(keys, b"k", &History::default(), Some(b"late"), None)?;
                keys.record(b"k")
            });
            assert_eq!(record.unwrap().siblings().len(), siblings, "{conflict:?}");
        }
    }
}
