//! The encodings of persisted metadata: actors, clock leases, floors, FLUSHDB markers and policies.
//!
//! Each value goes to the commit log first, and to the LSM tree's metadata at the next flush. It begins with its format
//! version.
//!
//! Numbers in values are little-endian, and the layouts below give sizes in bytes. A decoder returns `None` for
//! malformed bytes or an unknown version. A `Floor` is a version vector. It serves as a partition's GC watermark, and
//! as a database's FLUSHDB *marker*, which covers the deleted writes.

use crate::engine::keyspace::policy::{Conflict, Policies, Policy};
use crate::protocol::gc::Floors;
use crate::protocol::hints::HintPlace;
use crate::store::log::{Body, Entries, EntryKind, append_opaque};
use crate::types::{Actor, ActorIndex, Database, Hlc, PartitionId};
use crate::version::{ActorTable, Floor};

/// The last log segment that was flushed. This and the following constants are keys of the tree's metadata.
pub(in crate::engine::storage) const APPLIED: &[u8] = b"applied";
/// An upper bound on the timestamps of writes in flushed segments.
pub(in crate::engine::storage) const LAST: &[u8] = b"last";
pub(in crate::engine::storage) const ACTORS: &[u8] = b"actors";
/// The leased ceiling of the hybrid clock.
pub(in crate::engine::storage) const CEILING: &[u8] = b"ceiling";
pub(in crate::engine::storage) const CLOCK_MARK: &[u8] = b"clock";
/// The number of keys by partition and database.
pub(in crate::engine::storage) const COUNTS: &[u8] = b"counts";
/// Present if the counts may be wrong.
pub(in crate::engine::storage) const RECOUNT: &[u8] = b"recount";
pub(in crate::engine::storage) const FLOORS: &[u8] = b"floors";
/// The FLUSHDB marker of each database.
pub(in crate::engine::storage) const FLUSHED: &[u8] = b"flushed";
pub(in crate::engine::storage) const POLICIES: &[u8] = b"policies";
/// Whether the sweep has work left.
pub(in crate::engine::storage) const SWEEP: &[u8] = b"sweep";
/// Whether the tree has had cells of collections.
pub(in crate::engine::storage) const CELLS: &[u8] = b"cells";
/// Missed lists.
pub(in crate::engine::storage) const HANDOFF: &[u8] = b"handoff";
/// The removals that the node remembers.
pub(in crate::engine::storage) const REMOVALS: &[u8] = b"removals";
/// The key prefix of hints.
pub(in crate::engine::storage) const HINTS: &[u8] = b"hint/";

/// The log's last sequence number at the time when part of the log or tree was accepted as lost (`recovery::salvage`).
pub(in crate::engine::storage) const GAPS: &[u8] = b"gaps";

const VERSION: u8 = 1;

pub(in crate::engine::storage) fn encode_u64(value: u64) -> Vec<u8> {
    let mut out = vec![VERSION];
    out.extend_from_slice(&value.to_le_bytes());
    out
}

pub(in crate::engine::storage) fn decode_u64(bytes: &[u8]) -> Option<u64> {
    let rest = bytes.strip_prefix(&[VERSION])?;
    Some(u64::from_le_bytes(rest.try_into().ok()?))
}

/// The metadata key for the hints of one owner and token.
pub(in crate::engine::storage) fn hint_name(place: HintPlace) -> Vec<u8> {
    let (owner, partition, database, token) = place;
    let mut name = HINTS.to_vec();
    name.extend_from_slice(&owner.0.to_be_bytes());
    name.extend_from_slice(&partition.0.to_be_bytes());
    name.push(database.0);
    name.extend_from_slice(&token.0.to_be_bytes());
    name
}

/// Encodes hints, missed lists or removals as a sequence of log entries.
pub(in crate::engine::storage) fn encode_handoff(entries: &[(EntryKind, Vec<u8>)]) -> Vec<u8> {
    let mut out = vec![VERSION];
    for (kind, bytes) in entries {
        append_opaque(&mut out, *kind, bytes);
    }
    out
}

pub(in crate::engine::storage) fn decode_handoff(
    bytes: &[u8],
) -> Option<Vec<(EntryKind, Vec<u8>)>> {
    let rest = bytes.strip_prefix(&[VERSION])?;
    let mut all = Vec::new();
    for entry in Entries::new(rest) {
        let entry = entry.ok()?;
        let Body::Opaque(bytes) = entry.body else {
            return None;
        };
        all.push((entry.kind, bytes.to_vec()));
    }
    Some(all)
}

/// Encodes one row of the actor table.
pub(in crate::engine::storage) fn encode_actor(index: ActorIndex, actor: Actor) -> Vec<u8> {
    let mut out = vec![VERSION];
    out.extend_from_slice(&index.0.to_le_bytes());
    out.extend_from_slice(&actor.0.to_le_bytes());
    out
}

pub(in crate::engine::storage) fn decode_actor(bytes: &[u8]) -> Option<(ActorIndex, Actor)> {
    let rest = bytes.strip_prefix(&[VERSION])?;
    let (index, rest) = rest.split_first_chunk::<4>()?;
    let actor = Actor(u64::from_le_bytes(rest.try_into().ok()?));
    Some((ActorIndex(u32::from_le_bytes(*index)), actor))
}

pub(in crate::engine::storage) fn encode_actors(actors: &ActorTable) -> Vec<u8> {
    let mut out = vec![VERSION];
    for actor in actors.entries() {
        out.extend_from_slice(&actor.0.to_le_bytes());
    }
    out
}

pub(in crate::engine::storage) fn decode_actors(bytes: &[u8]) -> Option<ActorTable> {
    let rest = bytes.strip_prefix(&[VERSION])?;
    let (chunks, []) = rest.as_chunks::<8>() else {
        return None;
    };
    ActorTable::from_entries(chunks.iter().map(|c| Actor(u64::from_le_bytes(*c)))).ok()
}

/// A count (4), and for each actor its index (4) and time (8).
fn append_floor(out: &mut Vec<u8>, floor: &Floor) {
    out.extend_from_slice(&(floor.len() as u32).to_le_bytes());
    for (actor, hlc) in floor.iter() {
        out.extend_from_slice(&actor.0.to_le_bytes());
        out.extend_from_slice(&hlc.0.to_le_bytes());
    }
}

fn take_floor(bytes: &mut &[u8]) -> Option<Floor> {
    let (count, mut rest) = bytes.split_first_chunk::<4>()?;
    let mut floor = Floor::default();
    for _ in 0..u32::from_le_bytes(*count) {
        let (actor, tail) = rest.split_first_chunk::<4>()?;
        let (hlc, tail) = tail.split_first_chunk::<8>()?;
        floor.raise(
            ActorIndex(u32::from_le_bytes(*actor)),
            Hlc(u64::from_le_bytes(*hlc)),
        );
        rest = tail;
    }
    *bytes = rest;
    Some(floor)
}

/// Encodes the floors and the actor that logs them. Partitions with equal floors are grouped. After the actor (4), each
/// group has a count (2), its partitions (2 each) and their floor.
pub(in crate::engine::storage) fn encode_floors(by: ActorIndex, floors: &Floors) -> Vec<u8> {
    let mut groups: Vec<(&Floor, Vec<PartitionId>)> = Vec::new();
    for (id, floor) in floors {
        match groups.iter_mut().find(|(known, _)| *known == floor) {
            Some((_, ids)) => ids.push(*id),
            None => groups.push((floor, vec![*id])),
        }
    }
    let mut out = vec![VERSION];
    out.extend_from_slice(&by.0.to_le_bytes());
    for (floor, ids) in groups {
        out.extend_from_slice(&(ids.len() as u16).to_le_bytes());
        ids.iter()
            .for_each(|id| out.extend_from_slice(&id.0.to_le_bytes()));
        append_floor(&mut out, floor);
    }
    out
}

pub(in crate::engine::storage) fn decode_floors(bytes: &[u8]) -> Option<(ActorIndex, Floors)> {
    let rest = bytes.strip_prefix(&[VERSION])?;
    let (by, mut rest) = rest.split_first_chunk::<4>()?;
    let mut floors = Floors::new();
    while !rest.is_empty() {
        let (count, tail) = rest.split_first_chunk::<2>()?;
        let count = usize::from(u16::from_le_bytes(*count));
        let (ids, mut tail) = tail.split_at_checked(count * 2)?;
        let floor = take_floor(&mut tail)?;
        for id in ids.as_chunks::<2>().0 {
            floors.insert(PartitionId(u16::from_le_bytes(*id)), floor.clone());
        }
        rest = tail;
    }
    Some((ActorIndex(u32::from_le_bytes(*by)), floors))
}

/// One database's flush marker, as the log carries it.
pub(in crate::engine::storage) fn encode_flush(database: Database, flushed: &[Floor]) -> Vec<u8> {
    let mut out = vec![VERSION, database.0];
    let marker = flushed.get(usize::from(database.0));
    append_floor(&mut out, marker.unwrap_or(Floor::NONE));
    out
}

pub(in crate::engine::storage) fn decode_flush(bytes: &[u8]) -> Option<(Database, Floor)> {
    let ([VERSION, database], mut rest) = bytes.split_first_chunk::<2>()? else {
        return None;
    };
    let floor = take_floor(&mut rest)?;
    rest.is_empty().then_some((Database(*database), floor))
}

/// The flush markers of all databases in order, as the tree's metadata holds them.
pub(in crate::engine::storage) fn encode_flushed(flushed: &[Floor]) -> Vec<u8> {
    let mut out = vec![VERSION];
    flushed
        .iter()
        .for_each(|floor| append_floor(&mut out, floor));
    out
}

pub(in crate::engine::storage) fn decode_flushed(bytes: &[u8]) -> Option<Vec<Floor>> {
    let mut rest = bytes.strip_prefix(&[VERSION])?;
    let mut flushed = Vec::new();
    while !rest.is_empty() {
        flushed.push(take_floor(&mut rest)?);
    }
    Some(flushed)
}

/// The format of policies. `recovery/migrate.rs` reads the earlier ones.
pub(in crate::engine::storage) const POLICIES_VERSION: u8 = 3;

/// The mode byte of a policy that keeps siblings.
const SIBLINGS: u8 = 1;
/// The mode byte of a strong policy.
const STRONG: u8 = 2;

/// Encodes all policies in one value, since there are few. Each policy has:
///
/// - the length of its prefix (4), and the prefix
/// - the mode (1): 0 for last-writer-wins, 1 for siblings, or `STRONG`
/// - R (1) and W (1), or 0 if unset
/// - the number of durable writes plus one (1), or 0 if unset
/// - the TTL in seconds (8), or `u64::MAX` if unset
pub(in crate::engine::storage) fn encode_policies(policies: &Policies) -> Vec<u8> {
    let mut out = vec![POLICIES_VERSION];
    for (prefix, policy) in policies.iter() {
        out.extend_from_slice(&(prefix.len() as u32).to_le_bytes());
        out.extend_from_slice(prefix);
        out.push(if policy.strong {
            STRONG
        } else {
            u8::from(policy.conflict == Conflict::Siblings)
        });
        out.push(policy.r.unwrap_or(0));
        out.push(policy.w.unwrap_or(0));
        out.push(policy.dw.map_or(0, |dw| dw.saturating_add(1)));
        out.extend_from_slice(&policy.ttl_seconds.unwrap_or(u64::MAX).to_le_bytes());
    }
    out
}

pub(in crate::engine::storage) fn decode_policies(bytes: &[u8]) -> Option<Policies> {
    let mut rest = bytes.strip_prefix(&[POLICIES_VERSION])?;
    let mut policies = Policies::default();
    while !rest.is_empty() {
        let (length, tail) = rest.split_first_chunk::<4>()?;
        let (prefix, tail) = tail.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        let ([mode, r, w, dw], tail) = tail.split_first_chunk::<4>()?;
        let (ttl, tail) = tail.split_first_chunk::<8>()?;
        let conflict = if *mode == SIBLINGS {
            Conflict::Siblings
        } else {
            Conflict::Lww
        };
        let count = |n: u8| (n > 0).then_some(n);
        let ttl = u64::from_le_bytes(*ttl);
        let ttl_seconds = (ttl != u64::MAX).then_some(ttl);
        policies.set(
            prefix,
            Policy {
                conflict,
                r: count(*r),
                w: count(*w),
                dw: dw.checked_sub(1),
                ttl_seconds,
                strong: *mode == STRONG,
                ..Policy::default()
            },
        );
        rest = tail;
    }
    Some(policies)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::hex;

    #[test]
    fn the_format_of_a_strong_policy_is_frozen() {
        let stored = [3, 1, 0, 0, 0, b's', 2, 0, 3, 0, 60, 0, 0, 0, 0, 0, 0, 0];
        let policies = decode_policies(&stored).expect("version 3");
        assert_eq!(policies.text(b"s"), "strong w=3 ttl=60");
        assert_eq!(encode_policies(&policies), stored);
    }

    #[test]
    fn floor_encoding_matches_the_fixture() {
        let floor: Floor = [(ActorIndex(1), Hlc(0x0102_0304)), (ActorIndex(7), Hlc(9))]
            .into_iter()
            .collect();
        let mut floors: Floors = (1..4).map(|id| (PartitionId(id), floor.clone())).collect();
        floors.insert(
            PartitionId(4095),
            [(ActorIndex(1), Hlc(5))].into_iter().collect(),
        );
        let encoded = encode_floors(ActorIndex(7), &floors);
        let fixture = include_str!("../../../../tests/fixtures/floors_v1.hex");
        assert_eq!(hex(&encoded), fixture.trim());
        assert_eq!(decode_floors(&encoded), Some((ActorIndex(7), floors)));
    }

    #[test]
    fn metadata_round_trips_and_garbage_is_rejected() {
        let mut floor = Floor::default();
        floor.raise(ActorIndex(2), Hlc(77));
        let mut floors: Floors = (3..9).map(|id| (PartitionId(id), floor.clone())).collect();
        floors.insert(PartitionId(5), Floor::default());
        let encoded = encode_floors(ActorIndex(2), &floors);
        assert_eq!(decode_floors(&encoded), Some((ActorIndex(2), floors)));
        assert_eq!(decode_floors(&encoded[..encoded.len() - 1]), None);
        let flushed = vec![Floor::default(), floor.clone()];
        assert_eq!(
            decode_flushed(&encode_flushed(&flushed)),
            Some(flushed.clone())
        );
        assert_eq!(
            decode_flush(&encode_flush(Database(1), &flushed)),
            Some((Database(1), floor))
        );
        let mut policies = Policies::default();
        policies.set(
            b"cart:",
            Policy {
                conflict: Conflict::Siblings,
                ..Policy::default()
            },
        );
        policies.set(
            b"t:",
            Policy {
                r: Some(1),
                ttl_seconds: Some(0),
                ..Policy::default()
            },
        );
        let decoded = decode_policies(&encode_policies(&policies)).expect("what was encoded");
        assert!(policies.iter().eq(decoded.iter()));
        let actors = ActorTable::from_entries([Actor(5), Actor(9)]).expect("two actors");
        let decoded = decode_actors(&encode_actors(&actors)).expect("what was encoded");
        assert_eq!(decoded.entries(), actors.entries());
        for length in 0..20 {
            let garbage = vec![0xFF; length];
            assert!(decode_floors(&garbage).is_none() && decode_policies(&garbage).is_none());
            assert!(decode_actors(&garbage).is_none() && decode_flush(&garbage).is_none());
        }
    }
}
