//! Replays the seeds of `recorded_seeds.txt`, and searches for another where one misses its injected bug.
//!
//! A change in the timing of any message alters every run, so the file only saves time. `BLESS=1` updates it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

use parking_lot::Mutex;

use crate::each;

const HEADER: &str =
    "# The seed that catches each injected bug. `cargo record-seeds` writes this file.\n";

/// Tests run side by side, and share the file.
static FILE_LOCK: Mutex<()> = Mutex::new(());

/// A negative control: a run with an injected bug, which some seeds catch.
pub(crate) struct Control {
    /// Its key in the file.
    pub(crate) name: String,
    /// The seeds that a search tries, in ascending order.
    pub(crate) candidates: Vec<u64>,
    /// Seeds that differ by a multiple of this run the same scenario. A search begins with that of the stale seed.
    pub(crate) scenarios: u64,
    pub(crate) catches: Box<dyn Fn(u64) -> bool + Sync>,
}

impl Control {
    pub(crate) fn new(
        name: String,
        candidates: RangeInclusive<u64>,
        catches: impl Fn(u64) -> bool + Sync + 'static,
    ) -> Self {
        Self {
            name,
            candidates: candidates.collect(),
            scenarios: 1,
            catches: Box::new(catches),
        }
    }

    /// The first candidate that catches the bug, however many cores search.
    fn search(&self, stale: Option<u64>) -> Option<u64> {
        let found = Mutex::new(BTreeSet::new());
        let mut seeds = self.candidates.clone();
        seeds.sort_by_key(|seed| {
            stale.is_some_and(|it| !seed.abs_diff(it).is_multiple_of(self.scenarios))
        });
        let seeds = seeds.into_iter().enumerate();
        each(
            seeds.take_while(|_| found.lock().is_empty()),
            |(rank, seed)| {
                if (self.catches)(seed) {
                    found.lock().insert((rank, seed));
                }
            },
        );
        found.into_inner().pop_first().map(|(_, seed)| seed)
    }
}

pub(crate) fn assert_all_caught(controls: impl IntoIterator<Item = Control>) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("recorded_seeds.txt");
    let controls: Vec<_> = controls.into_iter().collect();
    let missed = uncaught(&file, &controls, std::env::var_os("BLESS").is_some());
    assert!(
        missed.is_empty(),
        "No seed catches these bugs, so a checker or a workload has become too weak:\n{}",
        missed.join("\n")
    );
}

/// The controls that neither their recorded seed nor a search catches. `saves`: the file gets the seeds found.
fn uncaught<'a>(file: &Path, controls: &'a [Control], saves: bool) -> Vec<&'a str> {
    let mut missed = Vec::new();
    let recorded = {
        let _lock = FILE_LOCK.lock();
        read(file)
    };
    let stale = stale(&recorded, controls);
    for control in &stale {
        println!("{}: no recorded seed catches it", control.name);
    }
    for control in stale {
        let name = control.name.as_str();
        match control.search(recorded.get(name).copied()) {
            Some(seed) if saves => record(file, name, seed),
            Some(seed) => {
                println!("{name}: found seed {seed}, which `cargo record-seeds` would keep");
            }
            None => missed.push(name),
        }
    }
    missed
}

fn read(file: &Path) -> BTreeMap<String, u64> {
    let entry = |line: &str| {
        let (name, seed) = line.rsplit_once(" = ").expect("a line is NAME = SEED");
        (name.to_owned(), seed.parse().expect("a seed is a number"))
    };
    let text = fs::read_to_string(file).unwrap();
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .map(entry)
        .collect()
}

/// The controls that have no recorded seed, or one that misses their bug.
fn stale<'a>(recorded: &BTreeMap<String, u64>, controls: &'a [Control]) -> Vec<&'a Control> {
    let stale = Mutex::new(BTreeMap::new());
    each(controls.iter(), |control| {
        if !recorded
            .get(&control.name)
            .is_some_and(|seed| (control.catches)(*seed))
        {
            stale.lock().insert(&control.name, control);
        }
    });
    stale.into_inner().into_values().collect()
}

/// Saves a seed at once, so an interrupted command keeps its progress.
fn record(file: &Path, name: &str, seed: u64) {
    let _lock = FILE_LOCK.lock();
    let mut recorded = read(file);
    recorded.insert(name.to_owned(), seed);
    let mut text = HEADER.to_owned();
    text.extend(
        recorded
            .iter()
            .map(|(name, seed)| format!("{name} = {seed}\n")),
    );
    fs::write(file, text).unwrap();
}

#[test]
fn only_stale_seeds_are_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("seeds.txt");
    fs::write(&file, "current = 9\nstale = 2\nweak = 1\n").unwrap();
    let controls = [("current", 3), ("new", 4), ("stale", 5), ("weak", 99)]
        .map(|(name, first)| Control::new(name.to_owned(), 1..=20, move |seed| seed >= first));
    assert_eq!(uncaught(&file, &controls, false), ["weak"]);
    assert_eq!(stale(&read(&file), &controls).len(), 3);
    assert_eq!(uncaught(&file, &controls, true), ["weak"]);
    let expected = format!("{HEADER}current = 9\nnew = 4\nstale = 5\nweak = 1\n");
    assert_eq!(fs::read_to_string(&file).unwrap(), expected);
    assert_eq!(stale(&read(&file), &controls).len(), 1);
}

#[test]
fn a_search_begins_with_the_scenario_of_the_stale_seed() {
    let control = Control {
        scenarios: 10,
        ..Control::new(String::new(), 1..=30, |seed| [5, 23].contains(&seed))
    };
    let found = [Some(3), Some(4), None].map(|stale| control.search(stale));
    assert_eq!(found, [Some(23), Some(5), Some(5)]);
}
