//! Hides writes that change nothing from WATCH and from tracking clients, and repairs from WATCH.
//!
//! SADD and ZADD write an existing member again, so that the add wins over a concurrent removal. That changes the
//! collection's clock, and with it the fingerprint. For the collections that were watched last, the seat therefore
//! keeps the fingerprint from before such writes. Losing an entry can abort a transaction, but never lets one pass.
//!
//! A *fingerprint* is a hash of a key's versions. WATCH takes it, and EXEC compares it. A missing key has a *ticket*
//! instead, and so has a collection in a cluster (`watch_notes.rs`).
//!
//! For example, WATCH sees the fingerprint 5, and SADD of an existing member makes it 9. The *alias* `exact: 9, shown:
//! 5` lets EXEC see 5. After a real write the fingerprint is no longer 9, so the alias does not apply, and EXEC fails.
//!
//! A repair can add a peer's floor to a key's history. That looks like writes that have cancelled each other, so
//! [`BeforeMerge`] hides it only if it cannot stand for any:
//!
//! - This node has seen all of that history.
//! - Or the key is strong, and this node is seated. Every write then passes its `merge_deltas`, which ends the note. It
//!   may have been replaced without knowing, so the note also ends with its epoch, which an EXEC confirms.

use super::inspect::{MISSING, is_as_it_was, is_live, new_ticket};
use super::locked::Locked;
use super::locked::views::Fingerprints;
use super::watch_notes::Note;
use super::{Keyspace, Place};
use crate::engine::repair::collection_sync::SyncView;
use crate::engine::transaction::Copies;
use crate::protocol::seat::Incumbency;
use crate::types::{Hlc, WallMs};
use crate::version::History;

/// The state of a key before a write that may change nothing.
#[derive(Clone, Copy, Debug)]
pub struct BeforeWrite {
    /// `None` if the key has no alias and is no transaction's copy, so that there is nothing to keep stable.
    fingerprint: Option<u64>,
    /// The position in the batch's invalidations for tracking clients. The later ones belong to this write.
    notices: usize,
}

impl Fingerprints<'_, '_> {
    /// The fingerprint that WATCH compares with [`is_as_it_was`].
    pub fn of(&mut self, key: &[u8]) -> u64 {
        let exact = self.exact(key);
        let place = self.locked.locks.place(key);
        valid_note(self.locked, place, exact).map_or(exact, |note| note.shown)
    }

    /// Whether a key is unchanged since a transaction has read this fingerprint under its lock. A WATCH takes no lock,
    /// and may have given the key a random fingerprint meanwhile.
    pub fn is_as_read(&mut self, key: &[u8], then: u64) -> bool {
        is_as_it_was(then, self.exact(key)) || then == self.of(key)
    }

    /// Whether a locked key that is not [as read](Self::is_as_read) has only met its expiry. Either it has expired
    /// since and still has its data, or it was missing already and has lost what had expired.
    pub fn has_only_expired(&mut self, key: &[u8], then: u64) -> bool {
        if !is_live(then) {
            return !is_live(self.exact(key));
        }
        let is_unreaped = self.locked.is_unreaped(key);
        let now = std::mem::replace(&mut self.locked.now, WallMs(0));
        let is_unwritten = self.is_as_read(key, then);
        self.locked.now = now;
        is_unreaped && is_unwritten
    }

    /// WATCH: returns the key's fingerprint, and keeps it stable across repairs and writes that change nothing.
    pub fn watch(&mut self, key: &[u8]) -> u64 {
        let (exact, place) = (self.exact(key), self.locked.locks.place(key));
        // A string needs no note.
        if is_live(exact) && self.locked.collection_at(place, key).is_none() {
            return exact;
        }
        let keyspace = self.locked.keyspace;
        let incumbency = incumbency(keyspace, place);
        // The note of a strong key ends with its epoch. No epoch has the time 0.
        let is_strong = incumbency.is_some() && keyspace.policies.load().is_strong(key);
        let epoch = is_strong.then(|| strong_epoch(keyspace, place).unwrap_or(Hlc(0)));
        // Other clients may watch the key already, so a valid note is kept.
        let shown = match valid_note(self.locked, place, exact) {
            Some(note) => note.shown,
            None if incumbency.is_none() && is_live(exact) => exact,
            None => new_ticket(self.locked.batch.sampler.bits()),
        };
        let note = Note {
            shown,
            exact,
            incumbency,
            epoch,
        };
        store_note(self.locked, place, note);
        note.shown
    }
}

/// The state of a watched key before a merge that may bring no write.
#[derive(Clone, Copy, Debug)]
pub(super) struct BeforeMerge {
    place: Place,
    note: Note,
    digest: u64,
    /// The received history stands for no write that this node has missed.
    is_known: bool,
}

impl BeforeMerge {
    /// Call this before merging `theirs` into a resident key. `None`: the key has no valid note.
    #[inline]
    pub(super) fn of(
        locked: &mut Locked<'_>,
        place: Place,
        key: &[u8],
        theirs: &History,
    ) -> Option<Self> {
        alias(locked, place).or_else(|| ticket(locked, place))?;
        let (exact, digest) = fingerprint_and_digest(locked, place, key)?;
        Some(Self {
            place,
            note: valid_note(locked, place, exact)?,
            digest,
            is_known: SyncView(locked).heard(place, key).includes(theirs),
        })
    }

    /// Takes the received history for the floor of an owner that has collected the key's tombstone. A strong key needs
    /// no such guess.
    pub(super) fn presume_collected(&mut self, keyspace: &Keyspace, key: &[u8]) {
        self.is_known |= !keyspace.policies.load().is_strong(key);
    }

    /// Call this after the merge. It hides the merge from WATCH, unless that may have brought a write.
    #[cold]
    pub(super) fn merged(self, locked: &mut Locked<'_>, key: &[u8]) {
        if let Some(note) = self.kept_note(locked, key) {
            store_note(locked, self.place, note);
        }
    }

    fn kept_note(self, locked: &mut Locked<'_>, key: &[u8]) -> Option<Note> {
        let (exact, digest) = fingerprint_and_digest(locked, self.place, key)?;
        // The key must have the same versions, except that a missing key may lose its dead ones.
        if is_live(exact) != is_live(self.note.exact) || ![self.digest, 0].contains(&digest) {
            return None;
        }
        let keyspace = locked.keyspace;
        let is_only_writer = self.note.epoch.is_some()
            && keyspace.policies.load().is_strong(key)
            && keyspace.active_policies.load().is_strong(key);
        (self.is_known || is_only_writer).then_some(Note { exact, ..self.note })
    }
}

/// Fails the WATCH of a collection that a commit has written, even if [`BeforeMerge`] took that write for a repair.
#[inline]
pub fn reveal_commit(locked: &mut Locked<'_>, place: Place) {
    if alias(locked, place).is_some_and(|alias| alias.epoch.is_some())
        && let Some(aliases) = &mut locked.space_mut(place.partition).aliases
    {
        aliases.written(place.token);
    }
}

/// The actual fingerprint of a received key, and the hash of its versions. Neither needs the elements to be loaded.
#[cold]
fn fingerprint_and_digest(locked: &mut Locked<'_>, place: Place, key: &[u8]) -> Option<(u64, u64)> {
    // Places are cached by the key's address, and received keys may share a buffer.
    locked.locks.forget_places();
    let exact = locked.fingerprints().exact(key);
    locked.locks.forget_places();
    let actors = locked.keyspace.actors.read();
    Some((exact, locked.export(place, key).digest(actors.entries())?))
}

fn incumbency(keyspace: &Keyspace, place: Place) -> Option<[Incumbency; 2]> {
    let all = keyspace.incumbencies.load();
    all.get(usize::from(place.partition.0)).copied()
}

fn strong_epoch(keyspace: &Keyspace, place: Place) -> Option<Hlc> {
    let epochs = keyspace.strong_epochs.load();
    *epochs.get(usize::from(place.partition.0))?
}

impl BeforeWrite {
    /// Call this before a write that may change nothing.
    #[inline]
    pub fn of(locked: &mut Locked<'_>, key: &[u8]) -> Self {
        let place = locked.locks.place(key);
        let is_observed = locked.batch.runs_on_copies() || alias(locked, place).is_some();
        Self {
            fingerprint: is_observed.then(|| locked.fingerprints().of(key)),
            notices: locked.batch.notices.mark(),
        }
    }

    /// Hides the write from WATCH and tracking clients, because it has changed nothing visible.
    #[inline]
    pub fn changed_nothing(self, locked: &mut Locked<'_>, key: &[u8]) {
        // In a transaction's dry run, the write is only captured, to be merged at the commit.
        if let Some(captured) = &mut locked.batch.command.captured {
            captured.silence_last();
        }
        locked.batch.notices.withdraw(self.notices);
        locked.batch.command.silent_writes += 1;
        // Keep showing the old fingerprint: in the transaction's copy of the key, or through an alias.
        match self.fingerprint {
            Some(shown) if locked.batch.runs_on_copies() => Copies(locked).silence(key, shown),
            Some(shown) => set_alias(locked, key, shown),
            None => {}
        }
    }
}

#[inline]
fn alias<'l>(locked: &'l Locked<'_>, place: Place) -> Option<&'l Note> {
    let space = locked.space(place.partition)?;
    space.aliases.as_ref()?.get(place.token)
}

#[inline]
fn ticket<'l>(locked: &'l Locked<'_>, place: Place) -> Option<&'l Note> {
    let space = locked.space(place.partition)?;
    space.missing_watches.as_ref()?.get(place.token)
}

/// The note that applies to a key whose actual fingerprint is `exact`.
#[inline]
fn valid_note(locked: &Locked<'_>, place: Place, exact: u64) -> Option<Note> {
    let keyspace = locked.keyspace;
    let note = if is_live(exact) {
        alias(locked, place).filter(|it| it.exact == exact)
    } else {
        // The tombstone must be the same one, or have been collected since.
        ticket(locked, place).filter(|it| [it.exact, MISSING].contains(&exact))
    };
    note.filter(|it| it.incumbency == incumbency(keyspace, place))
        .filter(|it| it.epoch.is_none() || it.epoch == strong_epoch(keyspace, place))
        .copied()
}

fn store_note(locked: &mut Locked<'_>, place: Place, note: Note) {
    let (partitions, now) = (locked.keyspace.partition_count(), locked.now);
    let space = locked.space_mut(place.partition);
    let notes = if is_live(note.exact) {
        space.aliases.get_or_insert_default()
    } else {
        space.missing_watches.get_or_insert_default()
    };
    notes.insert(place.token, note, now, partitions);
}

/// Makes a collection whose alias has shown this fingerprint keep it until its next write.
fn set_alias(locked: &mut Locked<'_>, key: &[u8], shown: u64) {
    let (exact, place) = (locked.fingerprints().exact(key), locked.locks.place(key));
    let continued = alias(locked, place).filter(|it| it.shown == shown && is_live(exact));
    if let Some(&note) = continued {
        store_note(locked, place, Note { exact, ..note });
    }
}

#[cfg(test)]
mod tests {
    use super::{BeforeWrite, Incumbency, reveal_commit};
    use crate::engine::keyspace::fixture::Fixture;
    use crate::engine::keyspace::merge::{Absorbed, Incoming};
    use crate::engine::keyspace::policy::{Conflict, Policies};
    use crate::record::{self, Kind, Record};
    use crate::types::{Actor, Hlc, PartitionId};
    use crate::version::Floor;

    #[test]
    fn history_below_the_floor_fails_no_watch_of_a_collection() {
        let mut fixture = Fixture::new(1, false);
        let other = fixture.keyspace.actors.lock().intern(Actor(8)).0;
        let actors = [fixture.keyspace.actor(), other];
        let floor = |until: u64| -> Floor { [(other, Hlc(until))].into_iter().collect() };
        let watched = fixture.run(|keys| {
            keys.change(b"k", Kind::Set).expect("a set").add(b"a");
            keys.fingerprints().watch(b"k")
        });
        let keyspace = &fixture.keyspace;
        keyspace.raise_floors(
            &[(PartitionId(0), floor(20))].into(),
            keyspace.floors.lost(),
        );
        for (until, is_kept) in [(20, true), (30, false)] {
            let (mut theirs, mut encoded) = (Record::default(), Vec::new());
            theirs.know(&floor(until));
            record::encode(&theirs, &mut encoded);
            let incoming = Incoming {
                place: fixture.keyspace.place(b"k"),
                key: b"k",
                record: &encoded,
                actors: &actors,
            };
            let merged = fixture.run(|keys| keys.replica().absorb(&incoming));
            assert!(matches!(merged, Ok(Absorbed::Changed { .. })));
            let now = fixture.run(|keys| keys.fingerprints().of(b"k"));
            assert_eq!(now == watched, is_kept);
        }
    }

    /// A seat with the set `k` and without `k:missing`, both under an active policy.
    fn seat(policy: &str) -> Fixture {
        let mut fixture = Fixture::new(1, false);
        add(&mut fixture, b"k");
        let mut policies = Policies::default();
        policies.set_text(b"k", policy, Conflict::Lww);
        fixture.keyspace.policies.store(policies.clone().into());
        fixture.keyspace.active_policies.store(policies.into());
        set_epoch(&fixture, Some(Hlc(1)));
        set_tenure(&fixture, Hlc(1));
        fixture
    }

    fn set_tenure(fixture: &Fixture, tenure_since: Hlc) {
        let held = Incumbency {
            tenure_since,
            is_seated: true,
        };
        fixture.keyspace.incumbencies.store(vec![[held; 2]].into());
    }

    fn add(fixture: &mut Fixture, key: &[u8]) {
        fixture.run(|keys| {
            keys.change(key, Kind::Set).expect("a set").add(b"a");
        });
    }

    fn set_epoch(fixture: &Fixture, epoch: Option<Hlc>) {
        fixture.keyspace.strong_epochs.store(vec![epoch].into());
    }

    /// Merges history that is above this node's floor, and returns the key's fingerprint.
    fn repair(fixture: &mut Fixture, key: &[u8]) -> u64 {
        let other = fixture.keyspace.actors.intern(Actor(8));
        let floor: Floor = [(other, Hlc(20))].into_iter().collect();
        let (mut theirs, mut encoded) = (Record::default(), Vec::new());
        theirs.know(&floor);
        record::encode(&theirs, &mut encoded);
        let incoming = Incoming {
            place: fixture.keyspace.place(key),
            key,
            record: &encoded,
            actors: &[fixture.keyspace.actor(), other],
        };
        let merged = fixture.run(|keys| keys.replica().absorb(&incoming));
        assert!(matches!(merged, Ok(Absorbed::Changed { .. })));
        fixture.run(|keys| keys.fingerprints().of(key))
    }

    const KEYS: [&[u8]; 2] = [b"k", b"k:missing"];

    #[test]
    fn a_repair_fails_no_watch_of_a_strong_key_while_the_epoch_lasts() {
        for key in KEYS {
            let mut fixture = seat("strong");
            let watched = fixture.run(|keys| keys.fingerprints().watch(key));
            for other in 0..100 {
                add(&mut fixture, &[other]);
                fixture.run(|keys| keys.fingerprints().watch(&[other]));
            }
            assert_eq!(repair(&mut fixture, key), watched);
            fixture.run(|keys| BeforeWrite::of(keys, key).changed_nothing(keys, key));
            assert_eq!(fixture.run(|keys| keys.fingerprints().watch(key)), watched);
            set_epoch(&fixture, Some(Hlc(2)));
            assert_ne!(fixture.run(|keys| keys.fingerprints().of(key)), watched);
        }
    }

    #[test]
    fn the_watch_of_a_strong_key_fails_in_another_epoch_even_without_a_trace_of_a_write() {
        for key in KEYS {
            for epoch in [None, Some(Hlc(1))] {
                let mut fixture = seat("strong");
                set_epoch(&fixture, epoch);
                let watched = fixture.run(|keys| keys.fingerprints().watch(key));
                set_epoch(&fixture, Some(Hlc(2)));
                assert_ne!(fixture.run(|keys| keys.fingerprints().of(key)), watched);
                assert_ne!(fixture.run(|keys| keys.fingerprints().watch(key)), watched);
            }
        }
    }

    #[test]
    fn the_watch_of_an_ordinary_key_lasts_as_long_as_the_tenure() {
        for key in KEYS {
            let mut fixture = seat("lww");
            for tenure in 2..4 {
                let watched = fixture.run(|keys| keys.fingerprints().watch(key));
                set_epoch(&fixture, Some(Hlc(tenure)));
                fixture.run(|keys| BeforeWrite::of(keys, key).changed_nothing(keys, key));
                assert_eq!(fixture.run(|keys| keys.fingerprints().of(key)), watched);
                set_tenure(&fixture, Hlc(tenure));
                fixture.run(|keys| BeforeWrite::of(keys, key).changed_nothing(keys, key));
                assert_ne!(fixture.run(|keys| keys.fingerprints().of(key)), watched);
            }
        }
    }

    #[test]
    fn a_watch_restarts_no_transaction_that_has_read_its_key() {
        for key in KEYS {
            let mut fixture = seat("strong");
            let before = fixture.run(|keys| keys.fingerprints().of(key));
            let reads = [before, fixture.run(|keys| keys.fingerprints().watch(key))];
            for then in reads {
                assert!(fixture.run(|keys| keys.fingerprints().is_as_read(key, then)));
            }
            add(&mut fixture, key);
            for then in reads {
                assert!(!fixture.run(|keys| keys.fingerprints().is_as_read(key, then)));
            }
        }
    }

    #[test]
    fn new_history_fails_a_watch_if_another_node_may_have_written() {
        for key in KEYS {
            let (unseated, pending) = (seat("strong"), seat("strong"));
            set_epoch(&unseated, None);
            let none = Policies::default();
            pending.keyspace.active_policies.store(none.into());
            for mut fixture in [seat("lww"), unseated, pending] {
                let watched = fixture.run(|keys| keys.fingerprints().watch(key));
                assert_ne!(repair(&mut fixture, key), watched);
            }
        }
    }

    #[test]
    fn a_commit_that_adds_only_history_fails_a_watch() {
        let mut fixture = seat("strong");
        let watched = fixture.run(|keys| keys.fingerprints().watch(b"k"));
        repair(&mut fixture, b"k");
        let place = fixture.keyspace.place(b"k");
        fixture.run(|keys| reveal_commit(keys, place));
        assert_ne!(fixture.run(|keys| keys.fingerprints().of(b"k")), watched);
    }

    #[test]
    fn a_repair_that_removes_a_collected_tombstone_fails_no_watch() {
        let mut fixture = Fixture::new(1, false);
        fixture.set("k", "v", None);
        fixture.delete("k");
        let mut floor = Floor::default();
        floor.raise(fixture.keyspace.actor(), fixture.keyspace.clock.last());
        let ticket = fixture.run(|keys| keys.fingerprints().watch(b"k"));
        let nothing = Incoming {
            place: fixture.keyspace.place(b"k"),
            key: b"k",
            record: &[],
            actors: &[],
        };
        let merged = fixture.run(|keys| keys.replica().absorb_under(&nothing, &floor));
        assert!(matches!(merged, Ok(Absorbed::Changed { .. })));
        assert_eq!(fixture.run(|keys| keys.fingerprints().of(b"k")), ticket);
        fixture.set("k", "v", None);
        fixture.delete("k");
        assert_ne!(fixture.run(|keys| keys.fingerprints().of(b"k")), ticket);
    }
}
