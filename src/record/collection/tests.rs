//! Checks collections against records, and against an oracle that uses no clocks. Three replicas exchange full records,
//! and deltas that are delayed, duplicated and reordered.

mod excerpts;
mod field_expiry;
mod incremental_delete;
mod leaves;
mod overwrites;
mod packed;
mod scores;
mod trimming;

use std::collections::BTreeSet;

use super::delta::{Delta, encode_changed, removed};
use super::stored::Head;
use super::*;
use crate::datatypes::position;
use crate::record::counter::{summed_values, winner};
use crate::types::unhex;
use crate::types::{Actor, ActorIndex, Hlc};
use crate::version::mint;
use crate::version::{Dot, Floor};

const KEY: ElementKey = [5; 16];

fn actors() -> ActorTable {
    ActorTable::from_entries([Actor(30), Actor(10), Actor(20)]).expect("the actors are distinct")
}

/// A deterministic random number generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % bound
    }
}

/// The dots that a write added and superseded, for the oracle.
#[derive(Clone, Debug, Default)]
struct Executed {
    minted: Vec<Dot>,
    superseded: Vec<Dot>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    Right,
    /// The delta omits the removed dots.
    OmitsRemovedDots,
    /// One dot for all cells of a write.
    OneDot,
    /// A removal gets no dot, and the delta omits the removed dots.
    RemovalWithoutDot,
}

struct Replica {
    actor: ActorIndex,
    collection: Collection,
    record: Record,
    seen: BTreeSet<usize>,
}

struct Run {
    rule: Rule,
    replicas: Vec<Replica>,
    executed: Vec<Executed>,
    deltas: Vec<Vec<u8>>,
    hlc: u64,
}

const KINDS: [Kind; 4] = [Kind::List, Kind::Hash, Kind::Set, Kind::SortedSet];

/// Picks one of a few element names. In a list, picks an existing position or a new one, between two elements or at an
/// end.
fn element(collection: &Collection, kind: Kind, hlc: u64, actor: u32, rng: &mut Rng) -> Vec<u8> {
    if kind != Kind::List {
        return format!("element-{}", rng.below(3)).into_bytes();
    }
    let count = collection.count(kind) as u64;
    let rank = rng.below(count + 1) as usize;
    let at = |rank| collection.element_at(kind, rank).map(ElementRef::name);
    let (left, right) = (rank.checked_sub(1).and_then(at), at(rank));
    let (left, right) = (left.as_deref(), right.as_deref());
    if let (Some(there), true) = (right, count > 3 || rng.below(2) == 0) {
        return there.to_vec();
    }
    let dot = (hlc, u64::from(actor));
    let position = match (left, right) {
        (Some(left), Some(right)) => position::between(left, right, dot),
        (left @ Some(_), None) => position::after(left, dot),
        (None, right) => position::before(right, dot),
    };
    position.to_vec()
}

impl Run {
    fn new(rule: Rule) -> Self {
        let replica = |actor| Replica {
            actor: ActorIndex(actor),
            collection: Collection::new(History::default(), u64::from(actor), KEY),
            record: Record::default(),
            seen: BTreeSet::new(),
        };
        Self {
            rule,
            replicas: (0..3).map(replica).collect(),
            executed: Vec::new(),
            deltas: Vec::new(),
            hlc: 1,
        }
    }

    fn mint(&mut self, at: usize) -> Mint {
        self.hlc += 1;
        let replica = &self.replicas[at];
        mint(
            replica.collection.clock(),
            replica.actor,
            Hlc(self.hlc),
            true,
        )
    }

    /// One command: puts and removes elements of one kind, as `engine::keyspace::collection::write` does.
    fn write(&mut self, at: usize, rng: &mut Rng) {
        let mut done = Executed::default();
        let mut history = History::default();
        let mut names: BTreeSet<(Kind, Vec<u8>)> = BTreeSet::new();
        let kind = KINDS[rng.below(4) as usize];
        let mut shared = None;
        for _ in 0..=rng.below(3) {
            let next = self.hlc + 1;
            let name = element(&self.replicas[at].collection, kind, next, at as u32, rng);
            let mut gone = Vec::new();
            if matches!(kind, Kind::Hash | Kind::SortedSet) && rng.below(3) == 0 {
                self.increment(at, kind, &name, rng, &mut history, &mut done);
                names.insert((kind, name));
                continue;
            }
            if rng.below(3) > 0 {
                let mint = match (self.rule, shared) {
                    (Rule::OneDot, Some(mint)) => mint,
                    _ => self.mint(at),
                };
                shared = Some(mint);
                let value = match kind {
                    Kind::SortedSet => ElementValue::Score(rng.below(5) as f64 - 2.0),
                    Kind::Set => ElementValue::none(),
                    _ => ElementValue::Bytes(self.hlc.to_string().as_bytes().into()),
                };
                let replica = &mut self.replicas[at];
                let put = |dot| gone.push(dot);
                replica
                    .collection
                    .put(kind, &name, value, mint, Floor::default, put);
                history.insert(mint.dot.actor, mint.interval());
                done.minted.push(mint.dot);
            } else {
                let collection = &mut self.replicas[at].collection;
                if collection.take(kind, &name, |dot| gone.push(dot)).is_none() {
                    continue;
                }
                if self.rule != Rule::RemovalWithoutDot {
                    let mint = self.mint(at);
                    self.replicas[at].collection.cover(mint);
                    history.insert(mint.dot.actor, mint.interval());
                }
            }
            if !matches!(self.rule, Rule::OmitsRemovedDots | Rule::RemovalWithoutDot) {
                gone.iter().for_each(|dot| history.insert_dot(*dot));
            }
            names.insert((kind, name));
            done.superseded.extend(gone);
        }
        let replica = &mut self.replicas[at];
        let sorted: Vec<(Kind, &[u8])> = names.iter().map(|(k, n)| (*k, n.as_slice())).collect();
        let mut bytes = Vec::new();
        encode_changed(
            &replica.collection,
            &history,
            sorted.into_iter(),
            &mut bytes,
        );
        let delta = Delta::decode(&bytes).expect("it was just encoded");
        let mut again = Vec::new();
        delta.encode(&mut again);
        assert_eq!(again, bytes, "the encoding is canonical");
        let first = delta.cells.first().map(|cell| (cell.kind, &*cell.element));
        let peeked = Delta::first_cell(&bytes).map(|(kind, name, _)| (kind, name));
        assert_eq!(peeked, first);
        let is_put =
            matches!(&*delta.cells, [cell] if matches!(&*cell.versions, [one] if one.is_plain()));
        assert!(!is_put || Puts::read(&bytes, Some).is_some());
        replica.record = replica.collection.record();
        replica.seen.insert(self.executed.len());
        self.executed.push(done);
        self.deltas.push(bytes);
    }

    /// One HINCRBY or ZINCRBY. The delta covers all dots of the cell.
    fn increment(
        &mut self,
        at: usize,
        kind: Kind,
        name: &[u8],
        rng: &mut Rng,
        history: &mut History,
        done: &mut Executed,
    ) {
        let mint = self.mint(at);
        let collection = &mut self.replicas[at].collection;
        let before = collection.element(kind, name).map(ElementRef::value);
        let to = match (kind, before.as_ref()) {
            (Kind::SortedSet, before) => {
                let by = rng.below(7) as f64 / 2.0;
                ElementValue::Score(before.map_or(0.0, ElementValue::score) + by)
            }
            (_, before) => {
                let before = before.map_or(&b"0"[..], ElementValue::bytes);
                let before = crate::datatypes::string::parse_integer(before).unwrap_or(0);
                ElementValue::Bytes((before + 1).to_string().as_bytes().into())
            }
        };
        let before = collection.versions(kind, name);
        let known = |dot| history.insert_dot(dot);
        collection.counter_writer().increment(
            (kind, name),
            &to,
            mint,
            RunRules::under(Floor::NONE),
            &actors(),
            known,
        );
        history.insert(mint.dot.actor, mint.interval());
        let after = collection.versions(kind, name);
        let gone = before
            .iter()
            .filter(|old| after.iter().all(|v| v.dot != old.dot));
        done.superseded.extend(gone.map(|old| old.dot));
        done.minted.extend(after.iter().map(|version| version.dot));
        assert_eq!(
            collection.element(kind, name).map(ElementRef::value),
            Some(to)
        );
    }

    fn deliver(&mut self, number: usize, to: usize) {
        let delta = Delta::decode(&self.deltas[number]).expect("it was just encoded");
        let replica = &mut self.replicas[to];
        let as_record = delta.record();
        replica
            .record
            .merge_into(Floor::NONE, as_record, Floor::NONE);
        // The fast path must give the same result.
        let puts = Puts::read(&self.deltas[number], Some).filter(|_| number.is_multiple_of(2));
        let collection = &mut replica.collection;
        if !puts.is_some_and(|puts| collection.merger().take_puts(&puts)) {
            collection
                .merger()
                .merge(Floor::NONE, delta.into(), Floor::NONE, &actors());
        }
        replica.seen.insert(number);
    }

    fn exchange(&mut self, from: usize, to: usize) {
        let (record, seen) = (
            self.replicas[from].collection.record(),
            self.replicas[from].seen.clone(),
        );
        let replica = &mut self.replicas[to];
        replica
            .record
            .merge_into(Floor::NONE, record.clone(), Floor::NONE);
        replica
            .collection
            .merger()
            .merge(Floor::NONE, record.into(), Floor::NONE, &actors());
        replica.seen.extend(seen);
    }

    fn check(&self, at: usize) -> Result<(), String> {
        let replica = &self.replicas[at];
        let seen = || replica.seen.iter().map(|number| &self.executed[*number]);
        let mut truth: BTreeSet<Dot> = seen().flat_map(|e| e.minted.iter().copied()).collect();
        for dot in seen().flat_map(|e| &e.superseded) {
            truth.remove(dot);
        }
        let held: Vec<Dot> = replica.collection.dots().collect();
        let live: BTreeSet<Dot> = held.iter().copied().collect();
        if live != truth || live.len() != held.len() {
            return Err(format!("live {held:?}, expected {truth:?}"));
        }
        if replica.collection.record() != replica.record {
            return Err("the collection differs from the reference record".to_owned());
        }
        let table = actors();
        for kind in KINDS {
            let cells = replica.record.cells();
            let counted = cells.iter().filter(|cell| cell.kind == kind).count();
            if replica.collection.count(kind) != counted {
                return Err(format!("{counted} cells of {kind:?} are not counted"));
            }
        }
        let list = replica.collection.elements(Kind::List, 0..usize::MAX);
        let list = list.map(|it| it.name().to_vec());
        let cells = replica.record.cells().iter();
        let positions = cells.filter(|cell| cell.kind == Kind::List);
        if !list.eq(positions.map(|cell| cell.element.as_ref())) {
            return Err("the list is not sorted by position".to_owned());
        }
        let mut scores: Vec<(f64, Vec<u8>)> = Vec::new();
        for cell in replica.record.cells() {
            let read = summed_values(cell.kind, &cell.versions, &table);
            if let (Kind::SortedSet, Some(winner)) = (cell.kind, winner(&read, &table)) {
                let value =
                    ElementValue::from_bytes(cell.kind, winner.value.as_deref().unwrap_or(b""));
                scores.push((value.score(), cell.element.to_vec()));
            }
        }
        scores.sort_by(|a, b| a.0.total_cmp(&b.0).then_with(|| a.1.cmp(&b.1)));
        let index = replica.collection.scored(0..usize::MAX);
        let index: Vec<_> = index.map(|s| (s.score(), s.member().to_vec())).collect();
        if index != scores {
            return Err(format!("index {index:?}, scores {scores:?}"));
        }
        let made = Collection::from_record(replica.record.clone(), 9, KEY, &table);
        if made.digest(table.entries()) != replica.collection.digest(table.entries()) {
            return Err("the digest is not that of the live dots".to_owned());
        }
        Ok(())
    }

    fn go(seed: u64, rule: Rule) -> Result<(), String> {
        let mut rng = Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
        let mut run = Self::new(rule);
        for _ in 0..60 {
            let at = rng.below(3) as usize;
            match rng.below(8) {
                0..3 => run.write(at, &mut rng),
                3..7 if !run.deltas.is_empty() => {
                    let number = rng.below(run.deltas.len() as u64) as usize;
                    run.deliver(number, at);
                }
                _ => run.exchange(rng.below(3) as usize, at),
            }
            run.check(at)?;
        }
        for to in 0..3 {
            for number in 0..run.deltas.len() {
                run.deliver(number, to);
            }
            run.check(to)?;
        }
        let shown: Vec<Record> = run.replicas.iter().map(|r| r.record.clone()).collect();
        if shown
            .windows(2)
            .any(|pair| pair[0].cells() != pair[1].cells())
        {
            return Err("replicas with the same writes differ".to_owned());
        }
        Ok(())
    }
}

#[test]
#[ignore = "second tier: slow"]
fn three_replicas_match_the_oracle() {
    for seed in 1..2_000 {
        Run::go(seed, Rule::Right).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
    }
}

#[test]
fn the_oracle_catches_injected_bugs() {
    for rule in [
        Rule::OmitsRemovedDots,
        Rule::OneDot,
        Rule::RemovalWithoutDot,
    ] {
        let caught = (1..500).find(|seed| Run::go(*seed, rule).is_err());
        assert!(caught.is_some(), "{rule:?} passed");
    }
}

fn grown(members: u64) -> (Collection, Vec<usize>) {
    let mut collection = Collection::new(History::default(), 1, KEY);
    let mut sizes = Vec::new();
    let base = 1_700_000_000_000 << 16;
    for number in 0..members {
        let name = format!("member-{number:09}");
        let mint = mint(
            collection.clock(),
            ActorIndex(0),
            Hlc(base + number + 1),
            true,
        );
        collection.put(
            Kind::Set,
            name.as_bytes(),
            ElementValue::none(),
            mint,
            Floor::default,
            |_| {},
        );
        let mut history = History::default();
        history.insert(mint.dot.actor, mint.interval());
        let mut bytes = Vec::new();
        let names = [(Kind::Set, name.as_bytes())];
        encode_changed(&collection, &history, names.into_iter(), &mut bytes);
        sizes.push(bytes.len());
    }
    (collection, sizes)
}

#[test]
#[ignore = "second tier: slow"]
fn the_size_of_a_delta_does_not_grow_with_the_collection() {
    let (collection, sizes) = grown(100_000);
    assert!(
        sizes.iter().all(|size| *size <= 64),
        "{:?}",
        sizes.iter().max()
    );
    let each = collection.bytes() / 100_000;
    // Redis uses about 65 bytes for a 16-byte member.
    assert!(each <= 3 * 65, "{each} bytes a member");
    assert_eq!(
        collection.clock().len(),
        1,
        "one interval, however many writes"
    );
}

#[test]
fn a_collection_is_restored_from_its_header_and_cells() {
    let mut run = Run::new(Rule::Right);
    let mut rng = Rng(77);
    for _ in 0..40 {
        run.write(0, &mut rng);
        run.write(1, &mut rng);
    }
    run.exchange(1, 0);
    let collection = &mut run.replicas[0].collection;
    let mut head = Vec::new();
    collection.head().encode(&mut head);
    let decoded = Head::decode(&head).expect("it was just encoded");
    assert_eq!(decoded, collection.head());
    let counts = decoded.counts.to_vec();
    let mut cells = Vec::new();
    for changed in collection.unflushed().take_cells().flatten() {
        let cell = changed.stored();
        cells.push((cell.kind, cell.element.to_vec(), cell.bytes));
    }
    let mut back = decoded.clone().into_collection(KEY);
    for (kind, element, bytes) in &cells {
        let bytes = bytes.as_deref().expect("no cell was removed");
        back.loading()
            .restore(*kind, element, bytes, &actors())
            .expect("decodes");
    }
    assert!(back.loading().restored(&counts));
    assert_eq!(back.record(), collection.record());
    // A lost cell must not be treated as removed.
    let mut damaged = decoded.into_collection(KEY);
    for (kind, element, bytes) in cells.iter().skip(1) {
        let bytes = bytes.as_deref().expect("no cell was removed");
        damaged
            .loading()
            .restore(*kind, element, bytes, &actors())
            .expect("decodes");
    }
    assert!(!damaged.loading().restored(&counts));
    damaged.merger().merge(
        Floor::NONE,
        collection.record().into(),
        Floor::NONE,
        &actors(),
    );
    assert_eq!(damaged.record(), collection.record());
}

#[test]
fn malformed_deltas_and_headers_are_rejected() {
    let (collection, _) = grown(3);
    let names = [(Kind::Set, &b"member-000000000"[..])];
    let mut bytes = Vec::new();
    encode_changed(
        &collection,
        collection.clock(),
        names.into_iter(),
        &mut bytes,
    );
    for end in 0..bytes.len() {
        assert!(Delta::decode(&bytes[..end]).is_err(), "{end} bytes");
    }
    let longer = [bytes.as_slice(), &[0]].concat();
    assert!(Delta::decode(&longer).is_err());
    let mut head = Vec::new();
    collection.head().encode(&mut head);
    for end in 0..head.len() {
        assert!(Head::decode(&head[..end]).is_err(), "{end} bytes");
    }
}

/// `encode_new` must produce the same bytes as `encode_changed`.
#[test]
fn both_encoders_give_the_same_delta_for_a_new_collection() {
    let actors = actors();
    let mut collection = Collection::new(History::default(), 1, KEY);
    let mut history = History::default();
    for number in 0..300_u64 {
        let mint = Mint {
            dot: Dot::new(ActorIndex(1), Hlc(10 + number)),
            interval_from: Hlc(10),
        };
        history.insert(mint.dot.actor, mint.interval());
        let name = format!("member-{}", number * 7919 % 1_000);
        let of = (Kind::SortedSet, name.as_bytes());
        let value = ElementValue::Score(number as f64);
        let (stood, _) = collection.put(of.0, of.1, value, mint, Floor::default, |_| {});
        assert_eq!(stood, Stood::Nothing);
    }
    let single = [Kind::String, Kind::Deadline];
    let mut new = Vec::new();
    delta::encode_new(&collection, &history, Kind::SortedSet, &single, &mut new);
    let mut names: Vec<_> = collection
        .elements(Kind::SortedSet, 0..300)
        .map(|element| (Kind::SortedSet, element.member()))
        .collect();
    names.extend(single.map(|kind| (kind, &[][..])));
    names.sort_unstable();
    let mut changed = Vec::new();
    encode_changed(&collection, &history, names.into_iter(), &mut changed);
    assert!(new == changed);
    // Merging the delta reproduces the collection.
    let delta = Delta::decode(&new).expect("encoded here");
    let mut other = Collection::new(History::default(), 1, KEY);
    assert!(
        other
            .merger()
            .merge(Floor::NONE, delta.into(), Floor::NONE, &actors)
    );
    assert_eq!(other.record(), collection.record());
}

#[test]
fn version_1_of_the_delta_and_version_2_of_the_head_still_open() {
    let bytes = unhex(include_str!("../../../tests/fixtures/delta_v1_set.hex"));
    let delta = Delta::decode(&bytes).expect("the fixture decodes");
    let mut history = History::default();
    history.insert(
        ActorIndex(1),
        crate::version::Interval {
            from: Hlc(101),
            to: Hlc(110),
        },
    );
    history.insert_dot(Dot::new(ActorIndex(2), Hlc(7)));
    assert_eq!(delta.history, history);
    assert_eq!(delta.cells[0], removed(Kind::Set, b"a"));
    assert_eq!(delta.cells[1].element.as_ref(), b"bc");
    assert_eq!(
        delta.cells[1].versions[0].dot,
        Dot::new(ActorIndex(1), Hlc(110))
    );
    let mut again = Vec::new();
    delta.encode(&mut again);
    assert_eq!(again, bytes);

    let bytes = unhex(include_str!("../../../tests/fixtures/delta_v2_counter.hex"));
    let delta = Delta::decode(&bytes).expect("the fixture decodes");
    let read = summed_values(Kind::Hash, &delta.cells[0].versions, &actors());
    assert_eq!(read[0].value.as_deref(), Some(&b"6"[..]));
    let mut again = Vec::new();
    delta.encode(&mut again);
    assert_eq!(again, bytes);

    let bytes = unhex(include_str!(
        "../../../tests/fixtures/collection_v2_head.hex"
    ));
    let head = Head::decode(&bytes).expect("the fixture decodes");
    assert_eq!(
        (head.generation, head.counts[0]),
        (0x0102_0304_0506_0708, (Kind::Set, 300))
    );
    assert_eq!(head.clock, History::up_to(Dot::new(ActorIndex(0), Hlc(9))));
    let mut again = Vec::new();
    head.encode(&mut again);
    assert_eq!(again, bytes);

    let bytes = unhex(include_str!(
        "../../../tests/fixtures/collection_v2_cell.hex"
    ));
    let mut collection = head.into_collection(KEY);
    collection
        .loading()
        .restore(Kind::Hash, b"f", &bytes, &actors())
        .expect("the fixture decodes");
    let element = collection.element(Kind::Hash, b"f").expect("is there");
    assert_eq!(
        (element.dot(), element.bytes()),
        (Dot::new(ActorIndex(0), Hlc(9)), &b"v"[..])
    );
    let bytes = unhex(include_str!(
        "../../../tests/fixtures/collection_v2_counting_cell.hex"
    ));
    collection
        .loading()
        .restore(Kind::SortedSet, b"m", &bytes, &actors())
        .expect("the fixture decodes");
    let element = collection.element(Kind::SortedSet, b"m");
    assert_eq!(
        element.map(ElementRef::value),
        Some(ElementValue::Score(2.5))
    );
    collection.set_cell(Kind::Hash, b"f", SmallVec::new(), &actors());
    collection.notes.unkept = Unkept::All;
    let again = collection.unflushed().take_cells();
    let again = again.flatten().filter_map(|changed| changed.stored().bytes);
    assert_eq!(again.collect::<Vec<_>>(), [bytes]);
}

/// A large collection is usable with only its header, and loads cells on demand.
#[test]
fn a_header_with_a_digest_is_usable_without_its_cells() {
    let bytes = unhex(include_str!(
        "../../../tests/fixtures/collection_v2_head_digested.hex"
    ));
    let head = Head::decode(&bytes).expect("the fixture decodes");
    let mut again = Vec::new();
    head.encode(&mut again);
    assert_eq!(again, bytes);
    let alone = |marker: &Floor| head.clone().into_partial(marker, 1, KEY);
    let flushed: Floor = [(ActorIndex(0), Hlc(3))].into_iter().collect();
    assert!(alone(&flushed).is_none(), "some of it may be flushed");
    let mut set = alone(Floor::NONE).expect("nothing is flushed");
    assert!(set.is_partial() && set.count(Kind::Set) == 300 && !set.is_plain());
    assert!(!set.loaded().knows(Kind::Set, b"x") && !set.loaded().knows(Kind::Set, b"y"));
    let digest = set.digest(actors().entries());
    let cell = unhex(include_str!(
        "../../../tests/fixtures/collection_v2_cell.hex"
    ));
    set.loading()
        .learn((Kind::Set, b"x"), Some(&cell), &actors())
        .expect("a cell");
    set.loading()
        .learn((Kind::Set, b"y"), None, &actors())
        .expect("no cell");
    assert!(set.loaded().knows(Kind::Set, b"x") && set.loaded().knows(Kind::Set, b"y"));
    assert!(set.element(Kind::Set, b"x").is_some() && set.element(Kind::Set, b"y").is_none());
    assert_eq!(set.count(Kind::Set), 300, "it was counted already");
    assert_eq!(set.digest(actors().entries()), digest);
    assert!(set.take(Kind::Set, b"x", |_| {}).is_some());
    assert!(set.loaded().knows(Kind::Set, b"x") && set.count(Kind::Set) == 299);
    // Cells that are missing on disk are not removals, so the clock shrinks to the remaining dots.
    let mut whole = head.into_collection(KEY);
    whole
        .loading()
        .restore(Kind::Set, b"z", &cell, &actors())
        .expect("a cell");
    let dot = |hlc| Dot::new(ActorIndex(0), Hlc(hlc));
    assert!(set.clock().covers(dot(5)) && !set.loading().complete(whole, &actors()));
    assert!(!set.is_partial() && set.count(Kind::Set) == 1);
    assert!(set.clock().covers(dot(9)) && !set.clock().covers(dot(5)));
}

/// Regression test: names that were once looked up and absent used memory for as long as the set received writes.
#[test]
fn adding_a_member_frees_its_absence_marker() {
    let bytes = unhex(include_str!(
        "../../../tests/fixtures/collection_v2_head_digested.hex"
    ));
    let head = Head::decode(&bytes).expect("the fixture decodes");
    let alone = head.into_partial(Floor::NONE, 1, KEY);
    let mut set = alone.expect("nothing is flushed");
    let elements_before = set.part(Kind::Set).map_or(0, Part::bytes);
    let before = set.bytes();
    let member = (Kind::Set, &b"y"[..]);
    set.loading()
        .learn(member, None, &actors())
        .expect("no cell");
    assert!(set.bytes() > before);
    let mint = mint(set.clock(), ActorIndex(0), Hlc(99), true);
    set.put(
        member.0,
        member.1,
        ElementValue::none(),
        mint,
        Floor::default,
        |_| {},
    );
    let part = set.part(Kind::Set).expect("it was put");
    assert_eq!(set.bytes() - part.bytes(), before - elements_before);
    assert!(set.take(Kind::Set, b"y", |_| {}).is_some());
    assert!(set.loaded().knows(Kind::Set, b"y") && set.bytes() > before);
}
