//! The result of a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::resp::Value;

/// The result of a backup.
#[derive(Debug, Default)]
pub(in crate::cli::admin) struct Copied {
    pub(super) records: u64,
    pub(super) partitions: u64,
    /// The total size of the records.
    pub(super) bytes: u64,
    pub(super) elapsed_ms: u64,
    /// Partitions of which too few owners could be read: acknowledged writes may be missing.
    pub(super) incomplete: Vec<u64>,
    /// Nodes whose hints could not be read: acknowledged writes may be missing.
    pub(super) unread_hints: BTreeSet<String>,
    /// Why nodes could not be read.
    pub(super) problems: Vec<String>,
}

impl Copied {
    /// Whether acknowledged writes may be missing.
    pub(in crate::cli::admin) fn is_incomplete(&self) -> bool {
        !self.incomplete.is_empty() || !self.unread_hints.is_empty()
    }

    /// The report, to be printed as text or JSON.
    pub(in crate::cli::admin) fn answer(&self, directory: &Path) -> Value {
        let number = |number: u64| Value::Integer(number as i64);
        let text = |text: &str| Value::Bulk(text.as_bytes().to_vec());
        let fields: BTreeMap<&str, Value> = BTreeMap::from([
            ("bytes", number(self.bytes)),
            ("directory", text(&directory.display().to_string())),
            ("elapsed_ms", number(self.elapsed_ms)),
            (
                "incomplete",
                Value::Array(self.incomplete.iter().map(|id| number(*id)).collect()),
            ),
            ("partitions", number(self.partitions)),
            (
                "problems",
                Value::Array(self.problems.iter().map(|it| text(it)).collect()),
            ),
            ("records", number(self.records)),
            (
                "unread_hints",
                Value::Array(self.unread_hints.iter().map(|it| text(it)).collect()),
            ),
        ]);
        let fields = fields.into_iter();
        Value::Map(fields.map(|(name, value)| (text(name), value)).collect())
    }
}
