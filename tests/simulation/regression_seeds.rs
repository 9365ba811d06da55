//! The seeds that have found a bug. A search adds them to a file, and the second tier replays them.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use crate::random_runs::Kind;

pub(crate) struct RegressionSeeds(PathBuf);

impl RegressionSeeds {
    pub(crate) fn committed() -> Self {
        Self(Path::new(env!("CARGO_MANIFEST_DIR")).join("regression_seeds.txt"))
    }

    pub(crate) fn of(&self, kind: Kind) -> Vec<u64> {
        let (text, prefix) = (fs::read_to_string(&self.0).unwrap(), format!("{kind:?} "));
        let seeds = text.lines().filter_map(|line| line.strip_prefix(&prefix));
        seeds
            .map(|seed| seed.parse().expect("a line is KIND SEED"))
            .collect()
    }

    pub(crate) fn add(&self, kind: Kind, seed: u64) {
        if !self.of(kind).contains(&seed) {
            let mut file = File::options().append(true).open(&self.0).unwrap();
            file.write_all(format!("{kind:?} {seed}\n").as_bytes())
                .unwrap();
        }
    }
}

#[test]
fn a_seed_is_kept_once_for_its_kind() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let seeds = RegressionSeeds(file.path().to_owned());
    for (kind, seed) in [
        (Kind::Mixed, 7),
        (Kind::Local, 8),
        (Kind::Mixed, 9),
        (Kind::Mixed, 7),
    ] {
        seeds.add(kind, seed);
    }
    assert_eq!(seeds.of(Kind::Mixed), [7, 9]);
    assert_eq!(seeds.of(Kind::Local), [8]);
}
