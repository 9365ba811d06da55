//! Reads the concurrent values of strings, which DUMP does not carry, and decides what the target needs.
//!
//! The target gets them as a restored backup does: all at once, in the same order, with new dots. It uses only commands
//! of release 0.9.0.

use anyhow::{Context as _, bail};
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::endpoint::accepted;
use super::keys::{EXPIRY_SKEW_MS, of_one_key};
use crate::cli::admin::import::batch::Batch;
use crate::cli::client::Client;
use crate::engine::keyspace::portable::encode_siblings;
use crate::record::Payload;
use crate::resp::Value;
use crate::types::WallMs;

/// Returns the versions, and the time from which their TTLs count. That time is exact if the key shows a TTL, and can
/// otherwise be a moment late.
const READ_VERSIONS: &[u8] = b"\
local time, at = redis.call('TIME'), redis.pcall('PEXPIRETIME', KEYS[1])
local now = time[1] * 1000 + math.floor(time[2] / 1000)
if type(at) == 'number' and at > 0 then now = at - redis.call('PTTL', KEYS[1]) end
return {now, redis.call('GETVERSIONS', KEYS[1], 'WITHMETA')[2]}";

/// Why DUMP does not show all values of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Conflict {
    Several,
    /// The key looks missing.
    Hidden,
    /// The key has values of several types, and the target gets only the type that it shows.
    Types,
}

impl Conflict {
    pub(super) fn advice(self) -> &'static str {
        match self {
            Self::Several => "only one value can be copied; resolve them with PUTCTX",
            Self::Hidden => {
                "a concurrent delete or expiry hides a value; resolve that with PUTCTX or DELCTX"
            }
            Self::Types => {
                "a concurrent value of another type hides one; resolve that with PUTCTX or DELCTX"
            }
        }
    }
}

/// A key's conflict, and the context that covers its values.
pub(super) struct Found {
    pub(super) conflict: Conflict,
    /// This can hold beside any conflict of the key's strings.
    pub(super) has_other_type: bool,
    pub(super) context: Vec<u8>,
}

/// Returns an entry for each key.
pub(super) fn find(
    client: &mut Client,
    database: u64,
    keys: &[Vec<u8>],
) -> anyhow::Result<Vec<Option<Found>>> {
    let mut batch = Batch::default();
    batch.select(database);
    for key in keys {
        batch.push(&[b"GETVERSIONS", key, b"WITHMETA"]);
        batch.push(&[b"TYPE", key]);
    }
    client.send(batch.bytes())?;
    accepted(client.receive()?)?;
    let receive = |_| {
        // The command refuses the kinds of key that cannot have siblings.
        let versions = of_one_key(client.receive()?)?.ok();
        let kind = of_one_key(client.receive()?)?.map(|it| it.plain());
        let Some([Value::Bulk(context), Value::Array(entries)]) =
            versions.as_ref().and_then(Value::as_array)
        else {
            return Ok(None);
        };
        let is_value = |it: &&Value| {
            it.field("element").is_none() && it.field("tombstone") == Some(&Value::Integer(0))
        };
        let values = entries.iter().filter(is_value).count();
        let types = entries.iter().filter(|it| it.field("length").is_some());
        let mut types = types.filter_map(|it| it.field("type")).map(Value::plain);
        let is_collection = |it: &str| matches!(it, "list" | "hash" | "set" | "zset" | "stream");
        let shown = kind.as_deref().unwrap_or("string");
        let has_other_type = values > 0 && is_collection(shown)
            || shown != "none" && types.any(|it| is_collection(&it) && it != shown);
        let conflict = match (values, kind.as_deref()) {
            (1.., Ok("none")) => Conflict::Hidden,
            (2.., _) | (1, Err(_)) if !is_collection(shown) => Conflict::Several,
            _ if has_other_type => Conflict::Types,
            _ => return Ok(None),
        };
        Ok(Some(Found {
            conflict,
            has_other_type,
            context: context.clone(),
        }))
    };
    keys.iter().map(receive).collect()
}

/// The versions of a string with a conflict.
pub(super) struct Siblings {
    /// The live values, newest first.
    values: Vec<Payload>,
    is_hidden: bool,
    /// A merge function sees a concurrent delete even if that hides nothing.
    has_delete: bool,
}

impl Siblings {
    /// Returns an entry for each key, which is `None` unless it is a string with a conflict. If a write has come since
    /// [`find`], the feed reports the key again.
    pub(super) fn read(
        client: &mut Client,
        database: u64,
        keys: &[Vec<u8>],
        found: &[Option<Found>],
    ) -> anyhow::Result<Vec<Option<Self>>> {
        let conflicts = found.iter().map(|it| {
            let conflict = it.as_ref().map(|it| it.conflict);
            conflict.filter(|it| *it != Conflict::Types)
        });
        let mut batch = Batch::default();
        for (key, _) in keys
            .iter()
            .zip(conflicts.clone())
            .filter(|it| it.1.is_some())
        {
            // `find` has selected the database.
            batch.push(&[b"EVAL_RO", READ_VERSIONS, b"1", key]);
        }
        client.send(batch.bytes())?;
        let mut receive = |conflict| Self::parse(&accepted(client.receive()?)?, conflict);
        let all = conflicts.map(|it| it.map(&mut receive).transpose());
        let all: anyhow::Result<_> = all.collect();
        all.with_context(|| format!("cannot read siblings in database {database}"))
    }

    fn parse(reply: &Value, conflict: Conflict) -> anyhow::Result<Self> {
        let Some([Value::Integer(now_ms), Value::Array(versions)]) = reply.as_array() else {
            bail!("unexpected reply");
        };
        let (mut values, mut has_delete) = (Vec::new(), false);
        for version in versions {
            // A script gets each map as a list. Those of a collection have other lengths.
            let Some([_, value, _, _, _, _, _, _, _, Value::Integer(ttl_ms), _, _]) =
                version.as_array()
            else {
                continue;
            };
            let expiry = (*ttl_ms >= 0).then(|| WallMs((now_ms + ttl_ms).unsigned_abs()));
            match value.as_bulk() {
                Some(value) => {
                    values.push(Payload::value(Bytes::copy_from_slice(value)).expiring(expiry));
                }
                None => has_delete |= expiry.is_none(),
            }
        }
        Ok(Self {
            values,
            is_hidden: conflict == Conflict::Hidden,
            has_delete,
        })
    }

    /// Whether both have the same values. A delete that hides nothing does not count, because a restore keeps it only
    /// for a merge function, and DUMP shows that function's result.
    pub(super) fn matches(&self, copy: &Self) -> bool {
        let is_same = |(one, other): (&Payload, &Payload)| {
            let is_close = match (one.expiry, other.expiry) {
                (Some(one), Some(other)) => one.0.abs_diff(other.0) <= EXPIRY_SKEW_MS,
                (one, other) => one == other,
            };
            is_close && one.value == other.value
        };
        (self.is_hidden, self.values.len()) == (copy.is_hidden, copy.values.len())
            && self.values.iter().zip(&copy.values).all(is_same)
    }

    /// The argument of RING RESTORE.
    pub(super) fn record(&self) -> Vec<u8> {
        let first = (self.has_delete && !self.is_hidden).then(Payload::tombstone);
        let last = self.is_hidden.then(Payload::tombstone);
        let values = self.values.iter().rev().cloned();
        encode_siblings(first.into_iter().chain(values).chain(last))
    }

    /// Changes with the values, but not with the moment of their reading.
    pub(super) fn fingerprint(&self) -> u64 {
        let values = self.values.iter().filter_map(|it| it.value.as_deref());
        values.fold(self.is_hidden.into(), |seed, it| {
            xxh3_64_with_seed(it, seed)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two values, of which the older one has this expiry time.
    fn expiring(at_ms: Option<u64>) -> Siblings {
        let older = Payload::value("old").expiring(at_ms.map(WallMs));
        Siblings {
            values: vec![Payload::value("new"), older],
            is_hidden: false,
            has_delete: false,
        }
    }

    #[test]
    fn the_expiry_times_of_equal_siblings_differ_by_at_most_a_second() {
        let wanted = expiring(Some(5_000));
        for (at_ms, is_equal) in [
            (Some(3_999), false),
            (Some(4_000), true),
            (Some(6_000), true),
            (Some(6_001), false),
            (None, false),
        ] {
            assert_eq!(wanted.matches(&expiring(at_ms)), is_equal, "{at_ms:?}");
        }
        assert!(expiring(None).matches(&expiring(None)));
    }
}
