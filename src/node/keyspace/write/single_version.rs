//! The fast write path for strings without siblings.
//!
//! It handles records with one version and several actors in their history ([`Plain`]). After a change of seat, nearly
//! every SET meets one, on the seat and on the replicas. They are rewritten without full decoding. Anything more
//! complex falls back to the general path.
//!
//! The tests `the_fast_overwrites_agree_with_the_general_one` and `the_fast_path_agrees_with_the_general_merge` compare
//! the results.
//!
//! The *floor* is the partition's GC watermark: this node has seen every write at or below it. Stored histories may be
//! *trimmed* of the dots that it covers.

use super::{Author, NewVersion, Trimmer};
use crate::node::keyspace::Place;
use crate::node::keyspace::large_values::AHEAD_BYTES;
use crate::node::keyspace::locked::{Locked, Refusal};
use crate::node::keyspace::merge::{Absorbed, Incoming, NotAbsorbed};
use crate::record::{self, Plain, Simple};
use crate::types::planted::{Wrong, inject};

use crate::version::History;

/// Overwrites a plain record. Returns false, and changes nothing, if the general path is needed.
pub(super) fn try_overwrite_plain(
    locked: &mut Locked<'_>,
    place: Place,
    key: &[u8],
    new: NewVersion<'_>,
) -> Result<bool, Refusal> {
    let Some(bytes) = locked.record_bytes_at(place, key) else {
        return Ok(false);
    };
    let Some(old) = record::plain(bytes)? else {
        return Ok(false);
    };
    // Trimming could drop the old version's dot from the new history. Other owners would then not learn that it is
    // superseded.
    if locked.floor_covers(place, old.version.dot) {
        return Ok(false);
    }
    // The new version gets a fresh dot. It inherits the old history, and so supersedes the old version.
    let mut history = old.history;
    let mint = locked.mint_for(place, key, &history);
    history.insert(mint.dot.actor, mint.interval());
    let version = new.with_dot(mint.dot);
    put_plain(locked, place, key, history, version, Author::ThisNode);
    Ok(true)
}

/// Merges a plain record that supersedes the local one, and ignores a long one that brings no new version. Returns
/// `None`, and changes nothing, if the general path is needed.
pub(in crate::node::keyspace) fn merge_plain(
    locked: &mut Locked<'_>,
    incoming: &Incoming<'_>,
    author: Author,
) -> Result<Option<Absorbed>, NotAbsorbed> {
    let Incoming { place, key, .. } = *incoming;
    let theirs = record::plain(incoming.record)?;
    inject!(Wrong::OverwritesInsteadOfMerging, theirs = None);
    let Some(theirs) = theirs else {
        return Ok(None);
    };
    let here = locked.record_bytes_at(place, key);
    let is_long = incoming.record.len().max(here.map_or(0, <[u8]>::len)) > AHEAD_BYTES;
    let Some(ours) = here.map(record::plain).transpose()?.flatten() else {
        return Ok(None);
    };
    // Each node numbers the actors in its own way, so convert the sender's numbers to ours.
    let mut history = incoming.actor_map().history(&theirs.history)?;
    let dot = incoming.actor_map().dot(theirs.version.dot)?;
    let old = ours.version.dot;
    let supersedes = history.covers(old) && !ours.history.covers(dot);
    // Expiry drops a value and keeps its dot. So the same dot is news only if their value is gone and ours is not.
    let brings_expiry = theirs.version.value.is_none() && ours.version.value.is_some();
    let is_duplicate = dot == old && !brings_expiry;
    let is_already_seen = ours.history.covers(dot) || locked.floor_covers(place, dot);
    // Their version was superseded here, and their history does not supersede ours.
    let is_late = is_already_seen && dot != old && !history.covers(old);
    // A duplicate or late record could only add history that supersedes nothing here. That is not worth copying a large
    // value under the lock.
    if is_long && (is_duplicate || is_late) {
        return Ok(Some(Absorbed::Known));
    }
    // A version below the floor or a FLUSHDB marker may be deleted although no history says so. Only the general path
    // checks for that, and trims the history of such a version.
    let may_be_deleted = |dot| locked.floor_covers(place, dot) || locked.is_flushed_dot(dot);
    if !supersedes || may_be_deleted(dot) || may_be_deleted(old) {
        return Ok(None);
    }
    // A peer that knows a later write of this node than the node itself may reveal that it was rolled back.
    let me = locked.keyspace.actor();
    locked.detect_rollback(place, ours.history.top(me), history.top(me));
    history.join(&ours.history);
    let version = Simple {
        dot,
        ..theirs.version
    };
    put_plain(locked, place, key, history, version, author);
    Ok(Some(Absorbed::Changed { hidden: false }))
}

/// Encodes and installs a record with this one version. The version that it replaces must be above the floor.
fn put_plain(
    locked: &mut Locked<'_>,
    place: Place,
    key: &[u8],
    history: History,
    version: Simple<'_>,
    author: Author,
) {
    /// Enough for a history of three actors and a version's header.
    const HEAD_BYTES: usize = 64;
    // If an intent holds a patch to the old value, save that value before it is replaced.
    locked.keep_base(place, key, |dot| history.covers(dot));
    let mut write = locked.write_of(place, key, &version, author);
    // The history may reach beyond the version. A FLUSHDB must cover that too before it drops the record.
    write.hlc = write.hlc.max(history.last());
    let history = Trimmer::at(locked, place).trimmed(history);
    let plain = Plain { history, version };
    // A large value may have been copied before the lock was taken, with room for the record's header.
    if let Some(shared) = locked.stage.ahead.take_plain(&plain) {
        return locked.put_encoded(&write, shared);
    }
    let mut encoded = Vec::with_capacity(HEAD_BYTES + version.value.map_or(0, <[u8]>::len));
    plain.encode(&mut encoded);
    locked.put_encoded(&write, encoded);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::node::keyspace::fixture::Fixture;
    use crate::record::{Kind, Payload, Record};
    use crate::types::{ActorIndex, Hlc, WallMs};
    use crate::version::{Dot, Floor, Interval, Mint};

    /// A record with one version and a history of several actors.
    fn any_record() -> impl Strategy<Value = Record> {
        let actors = prop::collection::vec((0..4u32, 1..6u64, 0..6u64), 0..4);
        (actors, 0..4u32, 1..12u64, any::<bool>()).prop_map(|(past, actor, hlc, live)| {
            let mut record = Record::default();
            let mint = |actor: u32, from: u64, to: u64| Mint {
                dot: Dot::new(ActorIndex(actor), Hlc(to << 20)),
                interval_from: Hlc(from << 20),
            };
            for (actor, from, more) in past {
                record.cover(mint(actor, from - 1, from + more));
            }
            let value = live.then(|| Bytes::from(format!("{actor} at {hlc}")));
            let payload = Payload {
                value,
                ..Payload::default()
            };
            record.overwrite(
                mint(actor, hlc - 1, hlc),
                Kind::String,
                Bytes::new(),
                payload,
            );
            record
        })
    }

    fn encoded(record: &Record) -> Vec<u8> {
        let mut bytes = Vec::new();
        record::encode(record, &mut bytes);
        bytes
    }

    proptest! {
        #[test]
        fn plain_dot_agrees_with_the_decoded_version(record in any_record()) {
            let bytes = encoded(&record);
            if record::peek(&bytes) == Ok(record::Peek::General) {
                let plain = record::plain(&bytes).expect("encoded here");
                let dot = plain.map(|plain| plain.version.dot);
                prop_assert_eq!(record::plain_dot(&bytes), dot);
            }
        }

        #[test]
        fn the_fast_overwrites_agree_with_the_general_one(
            old in prop::option::of(any_record()),
            writes in prop::collection::vec(0..3_usize, 1..4),
        ) {
            let versions = [
                NewVersion::TOMBSTONE,
                NewVersion::new(Some(b"v"), None),
                NewVersion::new(Some(b"w"), Some(WallMs(1 << 42))),
            ];
            let (mut fast, mut general) = (Fixture::new(4, false), Fixture::new(4, false));
            let place = general.keyspace.place(b"k");
            if let Some(old) = &old {
                fast.run(|locked| locked.put_whole(b"k", old));
                general.run(|locked| locked.put_whole(b"k", old));
            }
            for new in writes.into_iter().map(|it| versions[it]) {
                fast.run(|l| l.overwrite(b"k", new)).expect("decodes");
                general.run(|l| l.overwrite_general(place, b"k", new)).expect("decodes");
                prop_assert_eq!(fast.run(|l| l.record(b"k")), general.run(|l| l.record(b"k")));
                prop_assert_eq!(fast.count(), general.count());
            }
        }

        #[test]
        fn the_fast_path_agrees_with_the_general_merge(
            ours in any_record(),
            theirs in any_record(),
        ) {
            let mut fixture = Fixture::new(4, false);
            fixture.run(|locked| locked.put_whole(b"k", &ours));
            let place = fixture.keyspace.place(b"k");
            let actors: Vec<ActorIndex> = (0..4).map(ActorIndex).collect();
            let bytes = encoded(&theirs);
            let incoming = Incoming { place, key: b"k", record: &bytes, actors: &actors };
            let taken = fixture.run(|locked| merge_plain(locked, &incoming, Author::Others));
            let after = fixture.run(|locked| locked.record(b"k")).expect("decodes");
            let mut merged = ours.clone();
            merged.merge_into(Floor::NONE, theirs, Floor::NONE);
            if let Some(absorbed) = taken.expect("decodes") {
                prop_assert_eq!(absorbed, Absorbed::Changed { hidden: false });
                prop_assert_eq!(after, merged);
            } else {
                prop_assert_eq!(after, ours);
            }
        }
    }

    /// Anti-entropy may resend a write with the sender's floor added to its history.
    #[test]
    fn a_duplicate_of_a_large_value_is_not_rewritten() {
        let mut fixture = Fixture::new(4, false);
        fixture.set("k", &"v".repeat(AHEAD_BYTES + 1), None);
        let mut record = fixture.run(|locked| locked.record(b"k")).expect("decodes");
        record.know(&[(ActorIndex(9), Hlc(5))].into_iter().collect());
        let actors: Vec<ActorIndex> = (0..10).map(ActorIndex).collect();
        let incoming = Incoming {
            place: fixture.keyspace.place(b"k"),
            key: b"k",
            record: &encoded(&record),
            actors: &actors,
        };
        for is_there in [true, false] {
            assert_eq!(fixture.run(|l| l.absorb(&incoming)), Ok(Absorbed::Known));
            assert_eq!(fixture.delete("k"), is_there);
        }
        // A late, superseded record does not cause a rewrite either.
        let mut deleted = fixture.run(|locked| locked.record(b"k")).expect("decodes");
        deleted.know(&[(ActorIndex(9), Hlc(5))].into_iter().collect());
        fixture.set("k", &"v".repeat(AHEAD_BYTES + 1), None);
        let record = &encoded(&deleted);
        let absorbed = fixture.run(|l| l.absorb(&Incoming { record, ..incoming }));
        assert_eq!(absorbed, Ok(Absorbed::Known));
    }

    /// FLUSHDB drops a memtable without a scan if its marker covers `newest`. That must not lose a history that records
    /// later removals.
    #[test]
    fn a_records_history_raises_the_newest_timestamp() {
        let mut fixture = Fixture::new(4, false);
        fixture.set("k", "ours", None);
        let later = Hlc(fixture.keyspace.clock.last().0 + (1 << 30));
        let mut history = History::default();
        history.insert(ActorIndex(9), Interval::up_to(later));
        let place = fixture.keyspace.place(b"k");
        let version = Simple {
            dot: Dot::new(ActorIndex(9), Hlc(5)),
            stamp: Hlc(5),
            expiry: None,
            value: Some(b"theirs"),
            counted: None,
        };
        let newest = fixture.run(|locked| {
            put_plain(locked, place, b"k", history, version, Author::Others);
            let space = locked.partition(place.partition).space(locked.database);
            space.map(|space| space.newest)
        });
        assert_eq!(newest, Some(later));
    }

    #[test]
    fn an_overwrite_keeps_the_history_of_other_actors() {
        let mut fixture = Fixture::new(4, false);
        let theirs = Dot::new(ActorIndex(9), Hlc(5));
        let past = Record::from(Simple {
            dot: theirs,
            stamp: theirs.hlc,
            expiry: None,
            value: Some(b"old"),
            counted: None,
        });
        fixture.run(|locked| locked.put_whole(b"k", &past));
        let place = fixture.keyspace.place(b"k");
        let done = fixture
            .run(|l| try_overwrite_plain(l, place, b"k", NewVersion::new(Some(b"new"), None)));
        assert_eq!(done, Ok(true));
        let record = fixture.run(|locked| locked.record(b"k")).expect("decodes");
        assert!(record.history().covers(theirs));
        let dots: Vec<Dot> = record.dots().collect();
        assert_eq!(dots.len(), 1);
        let me = (dots[0].actor, Interval::up_to(dots[0].hlc));
        assert!(record.history().iter().any(|entry| entry == me));
    }

    /// A returning owner sends our own superseded write. A false alarm would switch actors, and the old actor's
    /// tombstones would never be collected.
    #[test]
    fn an_old_copy_of_a_local_write_is_not_a_rollback() {
        let mut fixture = Fixture::new(4, false);
        fixture.set("k", "ours", None);
        let ours = fixture.run(|locked| locked.record(b"k")).expect("decodes");
        let mut later = ours.clone();
        let mint = Mint {
            dot: Dot::new(ActorIndex(9), fixture.keyspace.clock.last().next()),
            interval_from: Hlc(0),
        };
        let payload = Payload {
            value: Some(Bytes::from_static(b"theirs")),
            ..Payload::default()
        };
        later.overwrite(mint, Kind::String, Bytes::new(), payload);
        let place = fixture.keyspace.place(b"k");
        let actors: Vec<ActorIndex> = (0..10).map(ActorIndex).collect();
        let mut take = |record: &Record| {
            let record = &encoded(record);
            let (key, actors) = (b"k".as_slice(), actors.as_slice());
            fixture.run(|locked| {
                locked.absorb(&Incoming {
                    place,
                    key,
                    record,
                    actors,
                })
            })
        };
        assert_eq!(take(&later), Ok(Absorbed::Changed { hidden: false }));
        assert_eq!(take(&ours), Ok(Absorbed::Known));
        assert!(!fixture.keyspace.is_forgetful());
    }

    /// A peer's history may include the floor that we reported, which is not a write of this key.
    #[test]
    fn an_echo_of_the_reported_floor_is_not_a_rollback() {
        let mut fixture = Fixture::new(4, false);
        fixture.set("k", "ours", None);
        let keyspace = Arc::clone(&fixture.keyspace);
        let place = keyspace.place(b"k");
        let actors: Vec<ActorIndex> = (0..10).map(ActorIndex).collect();
        let mut take = |known: Hlc| {
            let mut record = fixture.run(|locked| locked.record(b"k")).expect("decodes");
            record.know(&[(keyspace.actor(), known)].into_iter().collect());
            let record = &encoded(&record);
            let (key, actors) = (b"k".as_slice(), actors.as_slice());
            let incoming = Incoming {
                place,
                key,
                record,
                actors,
            };
            fixture
                .run(|locked| locked.absorb(&incoming))
                .expect("decodes");
            keyspace.is_forgetful()
        };
        let said = keyspace.tick(WallMs(1 << 40));
        for _ in 0..2 {
            keyspace.begin_period(&keyspace.moment(), std::iter::empty());
        }
        assert!(!take(said));
        assert!(take(said.next()));
    }
}
