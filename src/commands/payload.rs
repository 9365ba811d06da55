//! Whole values in Redis's serialized form, for DUMP and RESTORE, and for commands on the keys of several nodes.

use super::stream;
use crate::node::{Change, Deadline, Locked, Refusal};
use crate::rdb::{self, PayloadError, Restored, Texts};
use crate::record::{CodecError, Kind};
use crate::types::WallMs;

/// A value that the keyspace can hold.
pub(super) enum Value {
    Stream(rdb::stream::Stream),
    /// Fields and values, and the deadline of each field.
    ExpiringHash(Texts, Vec<Option<WallMs>>),
    Other(Restored),
}

impl Value {
    pub(super) fn read(payload: &[u8]) -> Result<Self, PayloadError> {
        match rdb::Value::of_payload(payload)? {
            rdb::Value::Plain(value) => Ok(Self::Other(value)),
            rdb::Value::Stream(value) => Ok(Self::Stream(value)),
            rdb::Value::ExpiringHash(fields, deadlines) => {
                Ok(Self::ExpiringHash(fields, deadlines))
            }
        }
    }

    /// As [`put`].
    pub(super) fn put(
        &self,
        keys: &mut Locked<'_>,
        key: &[u8],
        expiry: Option<WallMs>,
    ) -> Result<(), Refusal> {
        match self {
            Self::Stream(value) => replace(keys, (key, Kind::Stream), expiry, |change| {
                stream::payload::restore(change, value);
            }),
            Self::ExpiringHash(fields, deadlines) => {
                let fields = fields.pairs().zip(deadlines);
                let fields = fields.map(|((field, value), at)| (field, value, *at));
                keys.put_hash(key, fields, expiry)
            }
            Self::Other(value) => put(keys, key, value, expiry),
        }
    }
}

/// What a key holds; `None`: there is no such key.
pub(super) fn dump(keys: &mut Locked<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
    Ok(match keys.kind(key)? {
        None => None,
        Some(Kind::List) => keys.list(key)?.map(|list| rdb::dump_list(list.iter())),
        Some(Kind::Hash) => keys
            .hash(key)?
            .map(|hash| rdb::dump_hash_with_deadlines(hash.with_deadlines())),
        Some(Kind::Set) => keys.members(key)?.map(|set| rdb::dump_set(set.iter())),
        Some(Kind::SortedSet) => keys
            .sorted_set(key)?
            .map(|set| rdb::dump_sorted_set(set.iter())),
        Some(Kind::Stream) => {
            let dumped = keys.stream(key)?.map(stream::payload::dump).transpose();
            dumped.map_err(|_| CodecError::Unreadable)?
        }
        Some(Kind::String | Kind::HyperLogLog | Kind::Deadline) => {
            keys.get(key)?.map(|shown| rdb::dump_string(shown.value))
        }
    })
}

/// Puts a value in the place of whatever the key holds, to end at `expiry` or never.
pub(super) fn put(
    keys: &mut Locked<'_>,
    key: &[u8],
    value: &Restored,
    expiry: Option<WallMs>,
) -> Result<(), Refusal> {
    let kind = match value {
        Restored::String(value) => {
            return keys.set(key, value, expiry.map_or(Deadline::Never, Deadline::At));
        }
        Restored::List(_) => Kind::List,
        Restored::Set(_) => Kind::Set,
        Restored::Hash(_) => Kind::Hash,
        Restored::SortedSet(..) => Kind::SortedSet,
    };
    replace(keys, (key, kind), expiry, |change| match value {
        Restored::String(_) => {}
        Restored::List(elements) => elements.iter().for_each(|one| change.push_back(one)),
        Restored::Set(members) => members.iter().for_each(|one| {
            change.add(one);
        }),
        Restored::Hash(fields) => fields.pairs().for_each(|(field, value)| {
            change.put_field(field, value);
        }),
        Restored::SortedSet(members, scores) => {
            for (member, score) in members.iter().zip(scores) {
                change.put_score(member, *score);
            }
        }
    })
}

fn replace(
    keys: &mut Locked<'_>,
    (key, kind): (&[u8], Kind),
    expiry: Option<WallMs>,
    fill: impl FnOnce(&mut Change<'_, '_>),
) -> Result<(), Refusal> {
    keys.delete(key)?;
    let is_told = expiry.is_some() || keys.policy_expiry(key).is_some();
    let mut change = keys.change(key, kind)?;
    fill(&mut change);
    if is_told {
        change.set_deadline(expiry);
    }
    Ok(())
}
