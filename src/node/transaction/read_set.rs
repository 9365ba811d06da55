//! The keys that an optimistic read has used on this node's replica, and the checksum that confirms them.
//!
//! The reader and the confirming owner compute the same checksum over each key's version and the epoch that they have
//! promised for its partition. The node that an epoch names also checks that it is seated, and that the key is
//! unlocked. Each part excludes one failure:
//!
//! - The versions exclude a replica that lags, and a write during the run.
//! - The lock check excludes a transaction that has merged only some of its writes.
//! - The epochs exclude a replaced seat. N is at most 3, so the reader and its peer are a majority.
//!
//! An *optimistic read* is a read-only transaction that runs without transaction locks, and is validated afterwards.
//! Equal checksums show that the seat still had each version, unlocked, after the run had ended. So a run that has seen
//! one write of a transaction has seen all of them. A *promise* is the latest seat epoch that a node has accepted.

use std::hash::Hasher as _;

use siphasher::sip::SipHasher13;

use super::is_fenced;
use crate::membership::Capability;
use crate::node::{Locked, Node, Place};
use crate::protocol::seat::Epoch;
use crate::protocol::transaction::LockId;
use crate::record::collection::{Summary, packed_summary};
use crate::record::{self, Peek};
use crate::types::planted::{Wrong, inject};
use crate::types::threshold::Threshold;
use crate::types::{Database, Hlc, MonoMs, PartitionId, Token, WallMs};
use crate::version::wire::{Reader, put_varint};

/// A larger read is a transaction. The limit bounds the time for which a confirmation holds a partition's lock, and it
/// stops a script that loops on an inconsistent state.
const KEYS_MAX: usize = 20_000;

/// The version of a key that has no record.
const MISSING: u64 = 0;

/// A key that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadKey<'a> {
    pub(crate) database: Database,
    pub(crate) place: Place,
    pub(crate) name: &'a [u8],
}

impl<'a> ReadKey<'a> {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.database.0);
        put_varint(out, u64::from(self.place.partition.0));
        out.extend_from_slice(&self.place.token.0.to_le_bytes());
        put_varint(out, self.name.len() as u64);
        out.extend_from_slice(self.name);
    }

    fn decode(reader: &mut Reader<'a>, partitions: u16) -> Option<Self> {
        let database = Database(reader.byte().ok()?);
        let partition = u16::try_from(reader.varint().ok()?).ok()?;
        let token = Token(reader.fixed_u64().ok()?);
        let length = reader.varint().ok()?;
        let key = Self {
            database,
            place: Place {
                partition: PartitionId(partition),
                token,
            },
            name: reader.bytes(length).ok()?,
        };
        (partition < partitions && database != Database::INTERNAL).then_some(key)
    }
}

#[derive(Debug)]
struct Entry {
    database: Database,
    place: Place,
    version: u64,
    /// The offset in `ReadSet::names` after its name.
    name_end: usize,
}

/// What one run has read. A key appears once for each use.
#[derive(Debug, Default)]
pub(crate) struct ReadSet {
    entries: Vec<Entry>,
    /// The names of all entries, concatenated.
    names: Vec<u8>,
    /// The earliest deadline of a key that the run saw alive.
    expiry: Option<WallMs>,
    /// The run has met something that needs a transaction, so its result is discarded.
    pub(crate) is_abandoned: bool,
}

impl ReadSet {
    /// Adds a key that is locked and in memory. `None`: an optimistic read cannot use it.
    pub(crate) fn add(&mut self, keys: &mut Locked<'_>, name: &[u8]) -> Option<()> {
        let place = keys.place(name);
        let summary = summarize(keys, place, name)?;
        if summary.may_expire {
            // A version does not show that a key or a field has expired. So field TTLs rule the read out, and the key's
            // own deadline is kept for `has_expired`.
            let collection = keys.tree_at(place, name);
            if collection.is_some_and(|it| it.field_deadlines().is_some()) {
                return None;
            }
            let expiry = keys.expiry_of(name).ok()?.flatten();
            self.expiry = self.expiry.into_iter().chain(expiry).min();
        }
        self.names.extend_from_slice(name);
        self.entries.push(Entry {
            database: keys.database,
            place,
            version: version_of(summary),
            name_end: self.names.len(),
        });
        (!Threshold::OptimisticKeys.is_exceeded(self.entries.len(), KEYS_MAX)).then_some(())
    }

    /// Each key with the version that the run saw.
    pub(crate) fn keys(&self) -> impl Iterator<Item = (ReadKey<'_>, u64)> {
        self.entries.iter().scan(0, |start, entry| {
            let name = self.names.get(*start..entry.name_end);
            let name = name.expect("the names are in the order of the entries");
            *start = entry.name_end;
            let key = ReadKey {
                database: entry.database,
                place: entry.place,
                name,
            };
            Some((key, entry.version))
        })
    }

    /// Whether a key that the run saw alive has expired by now.
    pub(crate) fn has_expired(&self, now: WallMs) -> bool {
        self.expiry.is_some_and(|expiry| expiry <= now)
    }
}

/// The checksum of some keys, in order. Peers are authenticated, so it need not be keyed.
#[derive(Debug, Default)]
pub(crate) struct Checksum(SipHasher13);

impl Checksum {
    pub(crate) fn add(&mut self, version: u64, promise: Epoch) {
        inject!(Wrong::OptimisticReadIgnoresDigests, version = 0);
        self.0.write(&version.to_le_bytes());
        self.0.write(&promise.hlc.0.to_le_bytes());
        self.0.write(&promise.node.0.to_le_bytes());
    }

    pub(crate) fn value(&self) -> u64 {
        self.0.finish()
    }

    /// The checksum of these encoded keys as this node holds them now. `None`: the request is malformed, or this node
    /// cannot vouch for some key. `keys` holds no lock.
    ///
    /// If a transaction has locked a key, the checksum is inverted. That confirms nothing, but shows the reader whether
    /// its versions are still current.
    pub(crate) fn of(node: &Node, keys: &mut Locked<'_>, encoded: &[u8]) -> Option<u64> {
        let mut reader = Reader::new(encoded);
        let (mut checksum, mut has_met_lock) = (Self::default(), false);
        let now = MonoMs(node.mono_ms());
        let may_be_cold = node.may_be_cold();
        // The locked partition and its promise, which consecutive keys share.
        let mut held: Option<(PartitionId, Epoch)> = None;
        while !reader.is_empty() {
            let key = ReadKey::decode(&mut reader, node.keyspace.partition_count())?;
            let Place { partition, token } = key.place;
            let promise = match held {
                Some((locked, promise)) if locked == partition => promise,
                _ => lock_and_vote(node, keys, partition)?,
            };
            (held, keys.database) = (Some((partition, promise)), key.database);
            let (locks, database) = (&node.transactions.locks, key.database);
            // Only the seat has the locks. The strong test also counts intents that recovery lets commands bypass.
            let is_locked = promise.node == node.id
                && locks.blocks_strong(keys, partition, LockId { database, token }, now);
            inject!(Wrong::OptimisticReadIgnoresLocks, is_locked = false);
            let version = version_of(summarize(keys, key.place, key.name)?);
            // A key that is not in memory may be on disk, with a version that is unknown here.
            let is_cold = version == MISSING
                && may_be_cold
                && keys.request_header_at(key.place, key.name).is_pending();
            if is_cold || is_locked && !node.routing().supports(Capability::ExactCommits) {
                return None;
            }
            has_met_lock |= is_locked;
            // For eviction, the read counts as a use of the key.
            keys.note_remote_read(key.place, key.name);
            checksum.add(version, promise);
        }
        let value = checksum.value();
        Some(if has_met_lock { !value } else { value })
    }
}

/// Identifies the state of a key on any owner, and never returns to an earlier value. The digest alone would: it covers
/// only live dots, so a pop restores the digest from before its push.
fn version_of(summary: Summary) -> u64 {
    let last_write = summary.last_write;
    inject!(Wrong::OptimisticReadIgnoresRemovals, last_write = Hlc(0));
    summary.digest.wrapping_add(last_write.0)
}

/// The key's digest, its last write and whether it may have a TTL, which is assumed where that is not cheap to see.
/// `None`: the record does not decode.
fn summarize(keys: &Locked<'_>, place: Place, name: &[u8]) -> Option<Summary> {
    let Some(bytes) = keys.record_bytes_at(place, name) else {
        return Some(Summary {
            digest: MISSING,
            last_write: Hlc(0),
            may_expire: false,
        });
    };
    let actors = keys.keyspace().actors.read();
    let (last_write, may_expire) = match record::peek(bytes).ok()? {
        Peek::Packed => return packed_summary(bytes, actors.entries()),
        // The digest of a plain string never repeats, because each write or delete gives it a new dot.
        Peek::Simple(simple) => (Hlc(0), simple.expiry.is_some()),
        Peek::General => (record::decode(bytes).ok()?.last(), true),
        Peek::Collection(_) => (keys.tree_at(place, name)?.clock().last(), true),
    };
    Some(Summary {
        digest: keys.digest_at(place, name, actors.entries())?,
        last_write,
        may_expire,
    })
}

/// Locks a partition, and returns this node's promise. `None`: its copy does not count, or the promise names it and
/// it cannot serve as the seat.
fn lock_and_vote(node: &Node, keys: &mut Locked<'_>, partition: PartitionId) -> Option<Epoch> {
    keys.lock_unless_stuck(partition).ok()?;
    let routing = node.routing();
    let promise = routing.seats.promised(partition);
    // A node that has lost data may not vote.
    if !routing.route(partition).mine || !node.rebuild_state().may_vote() {
        return None;
    }
    if promise.node != node.id {
        return Some(promise);
    }
    // A seat is fenced once no commit of an earlier seat can still turn up (`term`).
    let is_seated = routing.seats.strong_epoch(partition) == Some(promise);
    (is_seated && is_fenced(keys, partition, promise)).then_some(promise)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::NodeId;

    #[test]
    fn the_format_is_frozen() {
        let key = ReadKey {
            database: Database(3),
            place: Place {
                partition: PartitionId(2),
                token: Token(4),
            },
            name: b"k",
        };
        let mut bytes = Vec::new();
        key.encode(&mut bytes);
        assert_eq!(bytes, [3, 2, 4, 0, 0, 0, 0, 0, 0, 0, 1, b'k']);
        assert_eq!(ReadKey::decode(&mut Reader::new(&bytes), 3), Some(key));
        assert_eq!(ReadKey::decode(&mut Reader::new(&bytes), 2), None);
        assert_eq!(ReadKey::decode(&mut Reader::new(&bytes[..11]), 3), None);

        let (mut checksum, mut expected) = (Checksum::default(), SipHasher13::new());
        let (hlc, node) = (Hlc(6), NodeId(7));
        checksum.add(5, Epoch { hlc, node });
        [5_u64, 6, 7, 0]
            .iter()
            .for_each(|word| expected.write(&word.to_le_bytes()));
        assert_eq!(checksum.value(), expected.finish());
    }
}
