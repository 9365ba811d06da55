//! Hides writes that change nothing from WATCH and from tracking clients.
//!
//! SADD and ZADD write an existing member again, so that the add wins over a concurrent removal. That changes the
//! collection's clock, and with it the fingerprint. For the collections that were watched last, the seat therefore
//! keeps the fingerprint from before such writes. Losing an entry can abort a transaction, but never lets one pass.
//!
//! A *fingerprint* is a hash of a key's versions. WATCH takes it, and EXEC compares it. A missing key has a *ticket*
//! instead (`missing_watches.rs`).
//!
//! For example, WATCH sees the fingerprint 5, and SADD of an existing member makes it 9. The *alias* `exact: 9, shown:
//! 5` lets EXEC see 5. After a real write the fingerprint is no longer 9, so the alias does not apply, and EXEC fails.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;

use super::inspect::{is_live, new_ticket};
use super::locked::Locked;
use super::missing_watches::Note;
use crate::node::transaction::Copies;
use crate::types::Token;
use crate::version::Dot;

/// The most aliases per partition and database.
const WATCHED_MAX: usize = 32;

/// Maps a collection's actual fingerprint to the one that WATCH compares.
#[derive(Clone, Copy, Debug)]
struct Alias {
    token: Token,
    /// The actual fingerprint. The alias applies only while the collection still has it.
    exact: u64,
    /// The fingerprint from before the writes that changed nothing.
    shown: u64,
}

/// The aliases of the most recently watched collections of one space, oldest first.
#[derive(Debug, Default)]
pub(in crate::node) struct Watches(VecDeque<Alias>);

/// The state of a key before a write that may change nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BeforeWrite {
    /// `None` if the key has no alias and is no transaction's copy, so that there is nothing to keep stable.
    fingerprint: Option<u64>,
    /// The position in the batch's invalidations for tracking clients. The later ones belong to this write.
    notices: usize,
}

impl Locked<'_> {
    /// The fingerprint that WATCH compares with [`is_as_it_was`](super::inspect::is_as_it_was).
    pub fn fingerprint(&mut self, key: &[u8]) -> u64 {
        let exact = self.exact_fingerprint(key);
        if !is_live(exact) {
            return ticket(self, key, exact).unwrap_or(exact);
        }
        let alias = alias(self, key).filter(|alias| alias.exact == exact);
        alias.map_or(exact, |alias| alias.shown)
    }

    /// WATCH: returns the key's fingerprint, and keeps it stable across writes that change nothing.
    pub(crate) fn watch(&mut self, key: &[u8]) -> u64 {
        let (exact, place) = (self.exact_fingerprint(key), self.place(key));
        if is_live(exact) {
            // Only a collection needs an alias.
            if self.collection_at(place, key).is_none() {
                return exact;
            }
            let shown = self.fingerprint(key);
            set_alias(self, key, shown);
            return shown;
        }
        // The key is missing. Clients that already watch it hold its ticket, so a valid one is kept.
        let ticket =
            ticket(self, key, exact).unwrap_or_else(|| new_ticket(self.stage.sampler.bits()));
        note_ticket(self, key, ticket, exact);
        ticket
    }
}

/// Runs a `merge` that brings no new version. It may add another owner's floor, or remove a tombstone that the owner
/// has collected. Neither is a write to the clients that watch the missing key.
#[cold]
pub(super) fn keep_ticket(
    locked: &mut Locked<'_>,
    key: &[u8],
    merge: impl FnOnce(&mut Locked<'_>),
) {
    let before = locked.exact_fingerprint(key);
    let ticket = ticket(locked, key, before);
    merge(locked);
    if let Some(ticket) = ticket {
        let after = locked.exact_fingerprint(key);
        note_ticket(locked, key, ticket, after);
    }
}

/// Runs a `merge` that adds only history below this node's floor. It brings no unseen write, so a watched collection
/// keeps its fingerprint unless it loses a version.
#[cold]
pub(super) fn keep_alias<T>(
    locked: &mut Locked<'_>,
    key: &[u8],
    merge: impl FnOnce(&mut Locked<'_>) -> T,
) -> T {
    // Places are cached by the key's address, and received keys may share a buffer.
    locked.forget_places();
    let before = watched_dots(locked, key).map(|dots| (dots, locked.fingerprint(key)));
    let merged = merge(locked);
    if let Some((dots, shown)) = before
        && watched_dots(locked, key) == Some(dots)
    {
        set_alias(locked, key, shown);
    }
    locked.forget_places();
    merged
}

/// The dots of a collection that has an alias and is fully loaded.
fn watched_dots(locked: &mut Locked<'_>, key: &[u8]) -> Option<Vec<Dot>> {
    alias(locked, key)?;
    let place = locked.place(key);
    let collection = locked.collection_at(place, key)?;
    (!collection.is_partial()).then(|| collection.dots().collect())
}

/// Stores the ticket of a missing key whose actual fingerprint is `exact`.
fn note_ticket(locked: &mut Locked<'_>, key: &[u8], ticket: u64, exact: u64) {
    let place = locked.place(key);
    let (keyspace, now) = (locked.keyspace, locked.now);
    let seat_losses = keyspace.seat_losses.load(Relaxed);
    let note = Note {
        ticket,
        exact,
        seat_losses,
    };
    let space = locked.space_mut(place.partition);
    let watches = space.missing_watches.get_or_insert_default();
    watches.note(place.token, note, now, keyspace.partition_count());
}

/// The ticket of a missing key, if it has one that is still valid.
fn ticket(locked: &mut Locked<'_>, key: &[u8], exact: u64) -> Option<u64> {
    let place = locked.place(key);
    let space = locked.partition(place.partition).space(locked.database)?;
    let watches = space.missing_watches.as_ref()?;
    let seat_losses = locked.keyspace.seat_losses.load(Relaxed);
    watches.ticket(place.token, exact, seat_losses)
}

impl BeforeWrite {
    /// Call this before a write that may change nothing.
    #[inline]
    pub(crate) fn of(locked: &mut Locked<'_>, key: &[u8]) -> Self {
        let is_observed = locked.runs_on_copies() || alias(locked, key).is_some();
        Self {
            fingerprint: is_observed.then(|| locked.fingerprint(key)),
            notices: locked.stage.notices.mark(),
        }
    }

    /// Hides the write from WATCH and tracking clients, because it has changed nothing visible.
    #[inline]
    pub(crate) fn changed_nothing(self, locked: &mut Locked<'_>, key: &[u8]) {
        // In a transaction's dry run, the write is only captured, to be merged at the commit.
        if let Some(captured) = &mut locked.stage.command.captured {
            captured.silence_last();
        }
        locked.stage.notices.withdraw(self.notices);
        locked.stage.command.silent_writes += 1;
        // Keep showing the old fingerprint: in the transaction's copy of the key, or through an alias.
        match self.fingerprint {
            Some(shown) if locked.runs_on_copies() => Copies(locked).silence(key, shown),
            Some(shown) => set_alias(locked, key, shown),
            None => {}
        }
    }
}

#[inline]
fn alias(locked: &mut Locked<'_>, key: &[u8]) -> Option<Alias> {
    let place = locked.place(key);
    let space = locked.partition(place.partition).space(locked.database)?;
    let mut aliases = space.watches.0.iter();
    aliases.find(|alias| alias.token == place.token).copied()
}

/// Makes the key show this fingerprint until its next write.
fn set_alias(locked: &mut Locked<'_>, key: &[u8], shown: u64) {
    let exact = locked.exact_fingerprint(key);
    let place = locked.place(key);
    let space = locked.space_mut(place.partition);
    let (aliases, token) = (&mut space.watches.0, place.token);
    aliases.retain(|alias| alias.token != token);
    if aliases.len() == WATCHED_MAX {
        aliases.pop_front();
    }
    aliases.push_back(Alias {
        token,
        exact,
        shown,
    });
}

#[cfg(test)]
mod tests {
    use crate::node::keyspace::fixture::Fixture;
    use crate::node::keyspace::merge::{Absorbed, Incoming};
    use crate::node::keyspace::policy::{Conflict, Policies};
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
            keys.watch(b"k")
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
            let merged = fixture.run(|keys| keys.absorb(&incoming));
            assert!(matches!(merged, Ok(Absorbed::Changed { .. })));
            let now = fixture.run(|keys| keys.fingerprint(b"k"));
            assert_eq!(now == watched, is_kept);
        }
    }

    #[test]
    fn a_repair_that_adds_older_history_fails_no_watch_of_a_strong_key() {
        assert!(keeps_watch_through_older_history("strong"));
        assert!(!keeps_watch_through_older_history("lww"));
    }

    fn keeps_watch_through_older_history(policy: &str) -> bool {
        let mut fixture = Fixture::new(1, false);
        let mut policies = Policies::default();
        policies.set_text(b"k", policy, Conflict::Lww);
        fixture.keyspace.policies.store(policies.into());
        let writer = fixture.keyspace.actors.intern(Actor(8));
        let other = fixture.keyspace.actors.intern(Actor(9));
        let actors = [fixture.keyspace.actor(), writer, other];
        let mut merge_and_watch = |actor, until| {
            let mut floor = Floor::default();
            floor.raise(actor, Hlc(until));
            let (mut emptied, mut encoded) = (Record::default(), Vec::new());
            emptied.know(&floor);
            record::encode(&emptied, &mut encoded);
            let incoming = Incoming {
                place: fixture.keyspace.place(b"k"),
                key: b"k",
                record: &encoded,
                actors: &actors,
            };
            let merged = fixture.run(|keys| keys.absorb(&incoming));
            assert!(matches!(merged, Ok(Absorbed::Changed { .. })));
            fixture.run(|keys| keys.watch(b"k"))
        };
        let ticket = merge_and_watch(writer, 20);
        let after_older = merge_and_watch(other, 10);
        assert_ne!(merge_and_watch(writer, 30), after_older);
        after_older == ticket
    }

    #[test]
    fn a_repair_that_removes_a_collected_tombstone_fails_no_watch() {
        let mut fixture = Fixture::new(1, false);
        fixture.set("k", "v", None);
        fixture.delete("k");
        let mut floor = Floor::default();
        floor.raise(fixture.keyspace.actor(), fixture.keyspace.clock.last());
        let ticket = fixture.run(|keys| keys.watch(b"k"));
        let nothing = Incoming {
            place: fixture.keyspace.place(b"k"),
            key: b"k",
            record: &[],
            actors: &[],
        };
        let merged = fixture.run(|keys| keys.absorb_under(&nothing, &floor));
        assert!(matches!(merged, Ok(Absorbed::Changed { .. })));
        assert_eq!(fixture.run(|keys| keys.fingerprint(b"k")), ticket);
        fixture.set("k", "v", None);
        fixture.delete("k");
        assert_ne!(fixture.run(|keys| keys.fingerprint(b"k")), ticket);
    }
}
