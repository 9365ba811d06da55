//! RING DOCTOR: health checks of the node and the cluster.
//!
//! What is wrong with this node, and with the cluster as this node sees it: RING DOCTOR. Facts are gathered
//! in one place (`facts.rs`); what follows from them is decided here, by functions that look at nothing else,
//! so that a test can bring about each finding. A cluster that is well gives none.
//!
//! Whoever builds something that can go wrong adds its figures to [`Facts`], a line to the catalog, a function
//! to `CHECKS`, a test, and a section of `docs/troubleshooting.md`.

mod catalog;
mod cluster;
mod facts;
mod machine;
pub(crate) mod words;

pub(crate) use catalog::SECOND_CLUSTER;
pub use catalog::{AILMENTS, Ailment};
pub use facts::{Change, Facts, Machine, Other, Replicas, Ring, Storage};

/// How bad it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Reads or writes fail now.
    Critical,
    /// They will, if something more happens or nothing is done.
    Warning,
    /// Good to know; nobody need get up for it.
    Note,
}

impl Severity {
    /// For scripts and people.
    pub fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

/// Something that is not well.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Of which kind.
    pub ailment: Ailment,
    /// The node that it is about; `cluster`: all of them.
    pub about: String,
    /// What is so, in a sentence.
    pub what: String,
}

impl Finding {
    /// What to do about it.
    pub fn advice(&self) -> String {
        self.ailment.advice.replace("{}", &self.about)
    }
}

/// What has been found so far.
#[derive(Debug, Default)]
struct Findings(Vec<Finding>);

impl Findings {
    fn add(&mut self, ailment: Ailment, about: &str, what: String) {
        self.0.push(Finding {
            ailment,
            about: about.to_owned(),
            what,
        });
    }
}

type Check = fn(&Facts, &mut Findings);

/// Each looks at one thing.
const CHECKS: &[Check] = &[
    machine::log,
    machine::disk,
    machine::applier,
    machine::reads,
    machine::memory,
    machine::limits,
    machine::certificates,
    cluster::coverage,
    cluster::others,
    cluster::degraded,
    cluster::kept,
    cluster::remembered,
    cluster::change,
    cluster::layouts,
    cluster::wholeness,
    cluster::replicas,
    cluster::versions,
    cluster::second_clusters,
    cluster::intents,
    cluster::hash_tags,
];

/// Everything that is not well, the worst first.
pub fn findings(facts: &Facts) -> Vec<Finding> {
    let mut found = Findings::default();
    CHECKS.iter().for_each(|check| check(facts, &mut found));
    found.0.sort_by_key(|finding| finding.ailment.severity);
    found.0
}

#[cfg(test)]
mod tests;
