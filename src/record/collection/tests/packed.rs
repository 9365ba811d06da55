//! The packed form against the tree: the same history gives the same deltas, records, digests and listings, whichever
//! replicas are packed.

use bytes::Bytes;

use super::*;
use crate::record::collection::stored::StoredDigest;
use crate::types::{WallMs, hex};

/// A realistic timestamp, so that differences from the base have their real sizes.
const START: u64 = 1_700_000_000_000 << 16;

/// Stores a collection as the memtable does, and reads it back from memory or from disk.
fn stored(mut collection: Collection, from_disk: bool) -> Collection {
    if !collection.pack() {
        collection.unpack();
        return collection;
    }
    let (mut bytes, table) = (Vec::new(), actors());
    let deadline = collection.deadline(actors);
    collection.encode_packed(deadline, &mut bytes);
    let digest = collection.digest(table.entries());
    assert_eq!(packed_digest(&bytes, table.entries()), digest);
    assert_eq!(packed_deadline(&bytes), deadline);
    if !from_disk {
        return Collection::open(&bytes, KEY).expect("it was encoded");
    }
    let head = Head::decode(&bytes).expect("it was encoded");
    let on_disk = StoredDigest::of(&head, Floor::NONE).value(table.entries());
    assert_eq!(on_disk, Some(digest));
    head.into_collection(KEY)
}

/// What readers and other replicas can see.
fn seen(collection: &Collection) -> impl PartialEq + std::fmt::Debug {
    let all = || 0..usize::MAX;
    let listed = (
        collection.fields().collect::<Vec<_>>(),
        collection.members(all()).collect::<Vec<_>>(),
        collection.values(all()).rev().collect::<Vec<_>>(),
        collection.ranked(all()).collect::<Vec<_>>(),
        collection.scored_before(|score, _| score < score_prefix(0.5)),
        [false, true].map(|is_last| collection.end_position(is_last)),
    );
    let digest = collection.digest(actors().entries());
    (listed, digest, collection.is_small(), collection.record())
}

/// Three replicas of one key. Each is held twice: as a tree, and in the form that the memtable would choose.
struct Twins {
    kind: Kind,
    /// How many names there are.
    names: u64,
    replicas: Vec<[Collection; 2]>,
    deltas: Vec<Vec<u8>>,
    hlc: u64,
    /// How often a packed replica has become a tree.
    conversions: usize,
}

impl Twins {
    fn new(kind: Kind, names: u64) -> Self {
        let new = || Collection::new(History::default(), 1, KEY);
        Self {
            kind,
            names,
            replicas: (0..3).map(|_| [new(), new()]).collect(),
            deltas: Vec::new(),
            hlc: START,
            conversions: 0,
        }
    }

    /// Does the same to both twins, and compares the results.
    fn both<T: PartialEq + std::fmt::Debug>(
        &mut self,
        at: usize,
        mut act: impl FnMut(&mut Collection) -> T,
    ) -> T {
        let [tree, other] = &mut self.replicas[at];
        let was_packed = other.is_packed();
        let result = act(tree);
        assert_eq!(act(other), result);
        *other = stored(other.clone(), self.hlc.is_multiple_of(3));
        assert_eq!(other.is_packed(), tree.fits());
        assert_eq!(seen(&other.clone()), seen(tree));
        self.conversions += usize::from(was_packed && !other.is_packed());
        result
    }

    fn name(&self, at: usize, kind: Kind, rng: &mut Rng) -> Vec<u8> {
        let tree = &self.replicas[at][0];
        match (kind, rng.below(self.names)) {
            (Kind::List, _) if (tree.count(kind) as u64) < self.names / 2 => {
                let (is_last, dot) = (rng.below(2) == 0, (self.hlc, at as u64));
                let end = tree.end_position(is_last);
                position::beside(end.as_ref().map(|(_, end)| &**end), is_last, dot).to_vec()
            }
            (Kind::List, _) => element(tree, kind, self.hlc, at as u32, rng),
            (_, 0) => vec![b'n'; [64, 65, 300, 40_000][rng.below(4) as usize]],
            (_, number) => number.to_string().into_bytes(),
        }
    }

    /// One write of one element or of the deadline.
    fn write(&mut self, at: usize, rng: &mut Rng, may_remove: bool) {
        self.hlc += 1 + (rng.below(1_000) << (16 * rng.below(3)));
        let is_conflict = may_remove && rng.below(200) == 0;
        let kind = if is_conflict { Kind::Set } else { self.kind };
        let (name, hlc) = (self.name(at, kind, rng), Hlc(self.hlc));
        let value = match (kind, rng.below(40)) {
            (Kind::Set, _) => ElementValue::none(),
            (Kind::SortedSet, 0) => ElementValue::Score(-0.0),
            (Kind::SortedSet, score) => ElementValue::Score(score as f64 / 3.0 - 5.0),
            (_, 0) if may_remove => ElementValue::Bytes(vec![b'v'; 40_000][..].into()),
            (_, 1) if may_remove => ElementValue::Bytes(vec![b'v'; 300][..].into()),
            (_, number) => ElementValue::Bytes(number.to_string().as_bytes().into()),
        };
        let action = if may_remove { rng.below(12) } else { 11 };
        let delta = self.both(at, |collection| {
            let mint = mint(collection.clock(), ActorIndex(at as u32), hlc, true);
            let (mut history, mut cell) = (History::default(), (kind, &*name));
            history.insert(mint.dot.actor, mint.interval());
            let gone = |dot| history.insert_dot(dot);
            match action {
                0..4 => drop(collection.take(kind, &name, gone)),
                4 => {
                    collection
                        .ttl_mut()
                        .put(Some(WallMs(hlc.0)), Bytes::new(), mint, gone);
                    cell = (Kind::Deadline, b"");
                }
                5 | 6 if matches!(kind, Kind::Hash | Kind::SortedSet) => {
                    collection.counter_writer().increment(
                        cell,
                        &value,
                        mint,
                        RunRules::under(Floor::NONE),
                        &actors(),
                        gone,
                    );
                }
                _ => drop(
                    collection
                        .put(cell.0, cell.1, value.clone(), mint, Floor::default, gone)
                        .0,
                ),
            }
            collection.cover(mint);
            let mut bytes = Vec::new();
            encode_changed(collection, &history, [cell].into_iter(), &mut bytes);
            bytes
        });
        self.deltas.push(delta);
    }

    fn deliver(&mut self, number: usize, to: usize) {
        let bytes = self.deltas[number].clone();
        self.both(to, |collection| {
            // Only packed twins take the short path, so that it is compared with the general merge.
            let puts = Puts::read(&bytes, Some).filter(|_| collection.is_packed());
            if !puts.is_some_and(|puts| collection.merger().take_puts(&puts)) {
                let delta = Delta::decode(&bytes).expect("it was encoded");
                collection
                    .merger()
                    .merge(Floor::NONE, delta.into(), Floor::NONE, &actors());
            }
        });
    }

    fn exchange(&mut self, from: usize, to: usize) {
        let record = self.replicas[from][1].clone().record();
        let mut merged = self.replicas[to][0].record();
        merged.merge_into(Floor::NONE, record.clone(), Floor::NONE);
        self.both(to, |collection| {
            collection
                .merger()
                .merge(Floor::NONE, record.clone().into(), Floor::NONE, &actors())
        });
        assert_eq!(self.replicas[to][1].clone().record(), merged);
    }

    fn run(&mut self, steps: usize, rng: &mut Rng) {
        for _ in 0..steps {
            let at = rng.below(3) as usize;
            match rng.below(10) {
                0 => self.exchange(rng.below(3) as usize, at),
                1..5 if !self.deltas.is_empty() => {
                    let back = rng.below(self.deltas.len().min(8) as u64) as usize;
                    self.deliver(self.deltas.len() - 1 - back, at);
                }
                _ => self.write(at, rng, true),
            }
        }
        for (from, to) in [(0, 1), (1, 2), (2, 0), (0, 1)] {
            self.exchange(from, to);
        }
        for [_, other] in &self.replicas {
            assert_eq!(seen(&other.clone()), seen(&self.replicas[0][0]));
        }
    }
}

#[test]
#[ignore = "second tier: slow"]
fn both_forms_agree_through_concurrent_writes_and_merges() {
    for kind in KINDS {
        let mut conversions = 0;
        for seed in 1..=12 {
            let mut twins = Twins::new(kind, 4 + seed * 2);
            twins.run(150, &mut Rng(seed * 0x9E37_79B9));
            conversions += twins.conversions;
        }
        assert!(conversions >= 3, "{kind:?}: {conversions}");
    }
}

#[test]
fn both_forms_agree_around_the_limit_of_elements() {
    for kind in [Kind::List, Kind::SortedSet] {
        let (mut twins, rng) = (Twins::new(kind, 260), &mut Rng(0x5EED));
        while twins.replicas[0][0].count(kind) <= 128 {
            twins.write(0, rng, false);
        }
        assert!(!twins.replicas[0][1].is_packed());
        twins.exchange(0, 1);
        twins.run(100, rng);
    }
}

/// A hash with an overwritten field, a counter of another actor and a deadline, and a list of nine.
fn samples() -> [Collection; 2] {
    let at = |actor, hlc| Mint {
        dot: Dot::new(ActorIndex(actor), Hlc(START + hlc)),
        interval_from: Hlc(0),
    };
    let text = |text: &str| ElementValue::Bytes(text.as_bytes().into());
    let [mut hash, mut list] = [(); 2].map(|()| Collection::new(History::default(), 1, KEY));
    for (name, value, hlc) in [("z", "1", 1), ("a", "2", 2), ("z", "3", 70_000)] {
        let field = (Kind::Hash, name.as_bytes());
        hash.put(
            field.0,
            field.1,
            text(value),
            at(0, hlc),
            Floor::default,
            |_| {},
        );
    }
    let (field, mint) = ((Kind::Hash, &b"m"[..]), at(1, 80_000));
    hash.counter_writer().increment(
        field,
        &text("5"),
        mint,
        RunRules::under(Floor::NONE),
        &actors(),
        |_| {},
    );
    hash.ttl_mut()
        .put(Some(WallMs(99)), Bytes::new(), at(0, 90_000), |_| {});
    let mut last = None;
    for number in 1..=9 {
        let position = position::after(last.as_deref(), (START + number, 7 + number / 9));
        let (value, mint) = (text(&number.to_string()), at(0, number));
        list.put(Kind::List, &position, value, mint, Floor::default, |_| {});
        last = Some(position);
    }
    [hash, list]
}

fn encoded(mut collection: Collection) -> Vec<u8> {
    let mut bytes = Vec::new();
    assert!(collection.pack());
    collection.encode_packed(collection.deadline(actors), &mut bytes);
    bytes
}

#[test]
fn the_fixtures_of_format_3_open() {
    let fixtures = [
        include_str!("../../../../tests/fixtures/collection_v3_hash.hex"),
        include_str!("../../../../tests/fixtures/collection_v3_list.hex"),
    ];
    for (sample, digits) in samples().into_iter().zip(fixtures) {
        assert_eq!(hex(&encoded(sample.clone())), digits.trim());
        let head = Head::decode(&unhex(digits)).expect("it must always open");
        assert_eq!(seen(&head.into_collection(KEY)), seen(&sample));
    }
}

#[test]
fn a_damaged_record_is_refused_or_readable() {
    for bytes in samples().map(encoded) {
        for end in 0..bytes.len() {
            assert!(Head::decode(&bytes[..end]).is_err(), "{end}");
        }
        for (at, bit) in (0..bytes.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << bit;
            if let Ok(head) = Head::decode(&damaged) {
                let counted = head.counts[0].1 as usize;
                assert!(head.into_collection(KEY).record().cells().len() <= counted + 1);
            }
        }
    }
}
