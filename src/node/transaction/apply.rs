//! Applies a transaction's effects at the seat, which gives them their versions.
//!
//! The key is as it was when the transaction validated it.
//!
//! An *effect* is the net change of one key, as a list of operations without dots. The executor has computed it on a
//! copy (`draft`). Here each operation goes through the ordinary write path. An increment stays an increment, so that
//! it adds up with concurrent ones.
//!
//! The *executor* is the node that runs the transaction's commands. In a *dry run* (`dry_run`), the seat applies the
//! effects to copies, to get deltas that it can store until the decision. `legacy` has the only other `Applier`.

use crate::datatypes::string::parse_integer;
use crate::engine::keyspace::write::NewVersion;
use crate::engine::keyspace::write::patch::LongString;
use crate::engine::transaction::select;
use crate::engine::{BeforeWrite, Change, Deadline, Locked, Refusal};
use crate::protocol::transaction::effect::{Effect, Operation, Text};
use crate::record::Kind;
use crate::record::collection::{ElementRef, ElementValue};
use crate::record::counter::IntentTag;
use crate::types::Hlc;

/// Applies the operations of one effect.
pub trait Applier {
    /// The timestamp with which an operation's values compete against concurrent ones. `None`: the time of their dots.
    fn rank(&self, operation: &Operation) -> Option<Hlc>;

    /// Applies one operation, except `Operation::Replay`, which the caller must run.
    fn apply(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        operation: &Operation,
    ) -> Result<(), Refusal>;
}

/// The applier of a commit in one phase, and of a dry run.
#[derive(Debug)]
pub struct Direct;

impl Applier for Direct {
    fn rank(&self, _: &Operation) -> Option<Hlc> {
        None
    }

    fn apply(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        operation: &Operation,
    ) -> Result<(), Refusal> {
        apply(keys, key, operation, None)
    }
}

/// See [`Applier::apply`]. Only a legacy intent has a `tag`, with which an increment counts once even if two seats
/// apply it.
pub(super) fn apply(
    keys: &mut Locked<'_>,
    key: &[u8],
    operation: &Operation,
    tag: Option<IntentTag>,
) -> Result<(), Refusal> {
    match operation {
        Operation::Delete => drop(keys.delete(key)?),
        Operation::Set { value, expiry } => {
            let deadline = Deadline::exactly(*expiry);
            // The executor has copied a shorter string whole. With replicas, a SET must not depend on their versions.
            if keys.batch.is_alone() {
                LongString::at(keys, key).rewrite(value, deadline)?;
            } else {
                keys.set(key, value, deadline)?;
            }
        }
        // No byte of the long string was written, so only its TTL can have changed.
        Operation::Patch { pieces, expiry } if pieces.is_empty() => {
            keys.set_expiry(key, *expiry)?;
        }
        Operation::Patch { expiry, .. } | Operation::Edit { expiry, .. } => {
            let deadline = Deadline::exactly(*expiry);
            let captured = keys.batch.command.captured.as_ref();
            // A dry run's copy of a long string is hollow: it has no value. This write only makes the new version, and
            // `patches` adds the pieces to it afterwards.
            if captured.is_some_and(|it| it.is_hollow(keys.database, key)) {
                keys.set(key, b"", deadline)?;
            } else {
                LongString::at(keys, key).put_edit(|length| operation.edit(length), deadline)?;
            }
        }
        Operation::Remove { kind, names } => {
            if let Some(mut change) = keys.change_there(key, *kind)? {
                for name in names {
                    change.remove_field(name);
                }
            }
        }
        Operation::Put { kind, elements } => {
            put_with(keys, key, *kind, elements, |change| {
                // An expired field may still be stored. Drop it, so that the put creates a new one.
                if change.collection().field_ttls().summary().is_some() {
                    for (name, _) in elements {
                        change.drop_if_expired(name);
                    }
                }
                let elements = elements.iter();
                change.put_all(
                    elements.map(|(name, value)| (&**name, ElementValue::from_bytes(*kind, value))),
                );
            })?;
        }
        Operation::Increment {
            kind: Kind::String,
            from,
            to,
            ..
        } => {
            // If the key has siblings, `from` is what the policy's merge function has made of them at the executor.
            // Reuse that result, because the function could fail here.
            keys.counters().resolve_counter(key, from)?;
            add_to_string(keys, key, from, to, tag)?;
        }
        Operation::Increment {
            kind,
            name,
            from,
            to,
        } => {
            let mut change = keys.change(key, *kind)?;
            let current = change
                .collection()
                .element(*kind, name)
                .map(ElementRef::value);
            let total = element_sum(*kind, current.as_ref(), from, to)?;
            change.increment(name, &total, tag);
        }
        Operation::Expire { at, is_changed } => {
            // A missing key needs no write, and neither does a side effect that has not happened.
            if (keys.expiry_of(key)?).is_some_and(|current| *is_changed || current != *at) {
                keys.set_expiry(key, *at)?;
            }
        }
        Operation::ExpireField { name, value, at } => {
            let mut change = keys.change(key, Kind::Hash)?;
            match value {
                Some(value) => change.put_expiring(name, value, *at),
                None => change.expire_field(name, *at),
            }
        }
        Operation::Touch => touch(keys, key)?,
        Operation::Replay { .. } => {}
    }
    Ok(())
}

/// Gives the key a new version with the same content, so that WATCH and tracking clients notice writes that have
/// cancelled each other. A missing key gets a tombstone.
fn touch(keys: &mut Locked<'_>, key: &[u8]) -> Result<(), Refusal> {
    match keys.kind(key)? {
        Some(Kind::String) => {
            // Setting the TTL that it has writes a new version.
            let expiry = keys.expiry_of(key)?.flatten();
            keys.set_expiry(key, expiry)?;
        }
        Some(kind) => keys.change(key, kind)?.touch(),
        None => {
            keys.overwrite(key, NewVersion::TOMBSTONE)?;
            let place = keys.locks.place(key);
            let space = keys.space_mut(place.partition);
            // The key is missing before and after, so a WATCH must be failed explicitly.
            space.fail_missing_watch(place.token);
        }
    }
    Ok(())
}

/// Lets `put` write the elements. WATCH does not notice members that are only written again.
pub(super) fn put_with(
    keys: &mut Locked<'_>,
    key: &[u8],
    kind: Kind,
    elements: &[(Text, Text)],
    put: impl FnOnce(&mut Change<'_, '_>),
) -> Result<(), Refusal> {
    let before = BeforeWrite::of(keys, key);
    let mut change = keys.change(key, kind)?;
    let is_there = |(name, value): &(Text, Text)| {
        let element = change.collection().element(kind, name);
        element.is_some_and(|it| it.value() == ElementValue::from_bytes(kind, value))
    };
    let is_same = matches!(kind, Kind::Set | Kind::SortedSet) && elements.iter().all(is_there);
    put(&mut change);
    drop(change);
    if is_same {
        before.changed_nothing(keys, key);
    }
    Ok(())
}

/// Increments a string counter by `to − from`.
pub(super) fn add_to_string(
    keys: &mut Locked<'_>,
    key: &[u8],
    from: &[u8],
    to: &[u8],
    tag: Option<IntentTag>,
) -> Result<(), Refusal> {
    let sum = |current: &[u8]| sum(current, from, to);
    match tag {
        None => keys.counters().increment(key, sum).map(drop),
        Some(_) => keys.counters().increment_general(key, tag, sum).map(drop),
    }
}

/// Like [`sum`], for a hash field or a score.
fn element_sum(
    kind: Kind,
    current: Option<&ElementValue>,
    from: &[u8],
    to: &[u8],
) -> Result<ElementValue, Refusal> {
    Ok(if kind == Kind::SortedSet {
        let [from, to] = [from, to].map(|bytes| ElementValue::from_bytes(kind, bytes).score());
        let current = current.map_or(0.0, ElementValue::score);
        let shifted = current + (to - from);
        // If the score is unchanged, store the executor's result, because recomputing it could round differently.
        // Infinite scores can yield NaN, which is no valid score.
        let keeps_result = current.to_bits() == from.to_bits() || shifted.is_nan();
        ElementValue::Score(if keeps_result { to } else { shifted })
    } else {
        let total = sum(current.map_or(b"0", ElementValue::bytes), from, to)?;
        ElementValue::Bytes(itoa::Buffer::new().format(total).as_bytes().into())
    })
}

/// Whether an element that the effect pops is gone.
pub fn lacks_popped(keys: &mut Locked<'_>, effect: &Effect) -> bool {
    let key = select(keys, &effect.key);
    effect.elements().into_iter().any(|(kind, name)| {
        let collection = keys.collection(key, kind);
        !matches!(collection, Ok(Some(it)) if it.element(kind, name).is_some())
    })
}

/// Revokes a pop that a failed seat may have applied: writes the effect's elements again, where they still exist. A
/// removal takes only the versions that it has seen, so the new ones survive if that seat returns.
pub fn renew(keys: &mut Locked<'_>, effect: &Effect) -> Result<(), Refusal> {
    let key = select(keys, &effect.key);
    for (kind, name) in effect.elements() {
        let mut change = match keys.change_there(key, kind) {
            Ok(Some(change)) => change,
            Ok(None) | Err(Refusal::WrongType) => continue,
            Err(refusal) => return Err(refusal),
        };
        let element = change.collection().element(kind, name);
        if let Some(value) = element.map(ElementRef::value) {
            change.put(name, value);
        }
    }
    Ok(())
}

/// `current + to − from`. It wraps, as concurrent increments do.
fn sum(current: &[u8], from: &[u8], to: &[u8]) -> Result<i64, Refusal> {
    let number = |digits| parse_integer(digits).map_err(|_| Refusal::WrongType);
    Ok(number(current)?.wrapping_add(number(to)?.wrapping_sub(number(from)?)))
}
