//! An incremental delete must equal an ordinary merge at the moment when it finishes, despite writes during the scan.

use super::*;
use crate::record::collection::write::incremental_delete::CHUNK;
use crate::types::WallMs;

const NOW: WallMs = WallMs(1_000);

/// Writers of a large hash and a large sorted set under one key.
struct Writers {
    rng: Rng,
    hlc: u64,
}

impl Writers {
    /// Puts or removes one of a few thousand elements.
    fn write(&mut self, collection: &mut Collection, actor: u32) {
        self.hlc += 1;
        let mint = mint(collection.clock(), ActorIndex(actor), Hlc(self.hlc), true);
        let name = self.rng.below(2 * CHUNK as u64).to_string();
        let (kind, value) = match self.rng.below(2) {
            0 => (Kind::Hash, ElementValue::Bytes(name.as_bytes().into())),
            _ => (
                Kind::SortedSet,
                ElementValue::Score(self.rng.below(9) as f64),
            ),
        };
        if self.rng.below(8) == 0 {
            collection.take(kind, name.as_bytes(), |_| {});
            collection.cover(mint);
        } else {
            collection.put(kind, name.as_bytes(), value, mint, Floor::default, |_| {});
        }
    }

    fn written(&mut self, actor: u32, writes: usize) -> Collection {
        let mut collection = Collection::new(History::default(), 1, KEY);
        (0..writes).for_each(|_| self.write(&mut collection, actor));
        collection
    }
}

/// Deletes from a replica that has both writes that the deleter saw and concurrent ones. Returns whether the result
/// equals the ordinary merge, and whether it started a new generation.
fn sifted(seed: u64, seen: usize, unseen: usize, tracks_changes: bool) -> (bool, bool) {
    let (rng, table) = (Rng(seed), actors());
    let mut writers = Writers { rng, hlc: 0 };
    let mut theirs = writers.written(0, seen);
    let mut ours = writers.written(1, unseen);
    ours.merger()
        .merge(Floor::NONE, theirs.record().into(), Floor::NONE, &table);
    // The deleter has seen these writes, but they reach our replica during the scan.
    let late = writers.written(2, 20);
    theirs
        .merger()
        .merge(Floor::NONE, late.record().into(), Floor::NONE, &table);
    let kept = theirs
        .record()
        .cells()
        .iter()
        .step_by(97)
        .cloned()
        .collect();
    drop(theirs.empty(2));
    theirs.keep(kept, &table);
    (0..20).for_each(|_| writers.write(&mut theirs, 0));
    let arrival = Arrival::from(theirs.record());
    assert!(arrival.needs_sieve(&ours) && !ours.sieve().is_sifted_for(&arrival, NOW));
    let mut chunks = 0;
    while ours.sieve().sift(NOW, &table) {
        let untold = ours.notes.sieve.take_if(|_| !tracks_changes);
        (0..30).for_each(|_| writers.write(&mut ours, 1));
        chunks += 1;
        if chunks == 2 {
            ours.merger()
                .merge(Floor::NONE, late.record().into(), Floor::NONE, &table);
        }
        ours.notes.sieve = untold.or(ours.notes.sieve.take());
    }
    assert!(chunks >= ours.len() / CHUNK && ours.sieve().is_sifted_for(&arrival, NOW));
    let mut plain = ours.clone();
    plain
        .merger()
        .merge(Floor::NONE, arrival.clone(), Floor::NONE, &table);
    assert!(
        ours.sieve()
            .merge_sifted(Floor::NONE, (arrival, 3), &table, drop)
    );
    let all = |one: &Collection| {
        let scored = one.scored(0..usize::MAX);
        let scored: Vec<_> = scored.map(|one| one.member().to_vec()).collect();
        (one.record(), one.digest(table.entries()), one.bytes, scored)
    };
    (all(&ours) == all(&plain), ours.generation() == 3)
}

#[test]
#[ignore = "second tier: slow"]
fn an_incremental_delete_equals_the_ordinary_merge() {
    for seed in 1..=8 {
        for ((seen, unseen), is_new) in [
            ((9_000, 10), true),
            ((9_000, 3_000), true),
            ((300, 9_000), false),
        ] {
            assert_eq!(
                sifted(seed, seen, unseen, true),
                (true, is_new),
                "{seed} {seen} {unseen}"
            );
            assert!(
                !sifted(seed, seen, unseen, false).0,
                "a scan that misses changes must give a wrong result"
            );
        }
    }
}

#[test]
fn a_scan_blocks_other_deletes_until_it_is_cancelled() {
    let rng = Rng(1);
    let mut writers = Writers { rng, hlc: 0 };
    let mut ours = writers.written(0, 3_000);
    let mut delete = |ours: &mut Collection| {
        let record = Record::from_parts(ours.clock().clone(), Vec::new());
        writers.write(ours, 1);
        Arrival::from(record)
    };
    let (first, second) = (delete(&mut ours), delete(&mut ours));
    assert!(!ours.sieve().is_sifted_for(&first, NOW));
    while ours.sieve().sift(NOW, &actors()) {
        assert!(!ours.sieve().is_sifted_for(&second, NOW));
    }
    assert!(ours.sieve().is_sifted_for(&first, NOW));
    let later = WallMs(NOW.0 + 1_000);
    let idle = [&first, &second].map(|own| ours.sieve_idle_ms(later, Some(own)));
    assert_eq!(idle, [None, Some(1_000)]);
    drop(ours.sieve().cancel());
    assert!(!ours.sieve().is_sifted_for(&second, later));
    while ours.sieve().sift(later, &actors()) {}
    assert!(ours.sieve().is_sifted_for(&second, later));
}

/// Regression test: merging an old copy, such as a backup, started a new generation of the entire collection.
#[test]
fn an_incremental_merge_of_an_identical_copy_changes_nothing() {
    let rng = Rng(1);
    let mut writers = Writers { rng, hlc: 0 };
    let mut ours = writers.written(0, 2_000);
    let old = Arrival::from(ours.record());
    assert!(old.cells.len() > CHUNK && !ours.sieve().is_sifted_for(&old, NOW));
    while ours.sieve().sift(NOW, &actors()) {}
    assert!(
        !ours
            .sieve()
            .merge_sifted(Floor::NONE, (old, 2), &actors(), drop)
    );
}
