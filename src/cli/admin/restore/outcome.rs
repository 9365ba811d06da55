//! The result of a restore.

use super::Mode;
use crate::node::status::doctor::words::counted;
use crate::resp::Value;
use crate::types::WallMs;

#[derive(Debug, Default)]
pub(in crate::cli::admin) struct Outcome {
    /// Where the backup is.
    pub(super) backup: String,
    /// The time of the backup that `--at` has chosen.
    pub(super) chosen: Option<WallMs>,
    pub(super) mode: Mode,
    pub(super) is_dry_run: bool,
    pub(super) taken: u64,
    /// Deleted or expired records that a merge has stored.
    pub(super) tombstones: u64,
    /// Records that a merge did not need, or keys that exist and were left alone.
    pub(super) known: u64,
    pub(super) forgotten: u64,
    /// Keys that are deleted or expired in the backup, so that there is nothing to write.
    pub(super) dead: u64,
    /// Keys that were deleted because an incremental backup says so.
    pub(super) deleted: u64,
    /// In a dry run: keys whose current value would be replaced.
    pub(super) overwritten: u64,
    pub(super) unmatched: u64,
    pub(super) users: u64,
    /// The size of the requests that were sent.
    pub(super) bytes: u64,
    pub(super) elapsed_ms: u64,
    /// The number of partitions, and of nodes' hints, that are incomplete in the backup.
    pub(super) incomplete: u64,
    /// Keys that were skipped because they exceed the largest possible request.
    pub(super) too_long: Vec<Vec<u8>>,
    /// Counters that were skipped because a merge would lose increments.
    pub(super) unmerged: Vec<Vec<u8>>,
    /// `--match` has selected no key.
    pub(super) has_no_match: bool,
}

impl Outcome {
    /// Whether the cluster may lack data that it had at the time of the backup, or that was asked for.
    pub(in crate::cli::admin) fn is_incomplete(&self) -> bool {
        self.forgotten + self.incomplete > 0
            || !self.too_long.is_empty()
            || !self.unmerged.is_empty()
            || self.has_no_match
    }

    /// Says what was restored and what was skipped.
    pub(in crate::cli::admin) fn summary(&self) -> String {
        let (restored, merged, deleted, skipped) = if self.is_dry_run {
            ("Would restore", "Would merge", "Would delete", "Would skip")
        } else {
            ("Restored", "Merged", "Deleted", "Skipped")
        };
        let (noun, known) = match self.mode {
            Mode::Merge => (
                "record",
                "that the cluster already has, or has changed since; --replace undoes changes",
            ),
            Mode::Anew | Mode::Replace => (
                "key",
                "that the cluster has now; --replace overwrites existing keys",
            ),
        };
        let (taken, time) = (counted(self.taken, noun), self.chosen);
        let time = time.map_or_else(String::new, |it| format!(" as of {it}"));
        let mut sentences = vec![format!("{restored} {taken}{time}.")];
        for (verb, count, what) in [
            ("That overwrites", self.overwritten, "in the cluster"),
            (
                deleted,
                self.deleted,
                "that the incremental backup shows as deleted or expired",
            ),
            (merged, self.tombstones, "of deleted or expired keys"),
            (skipped, self.known, known),
            (
                skipped,
                self.forgotten,
                "that the cluster has deleted since; to undo that, add --replace or --if-missing",
            ),
            (skipped, self.dead, "that had been deleted or had expired"),
            (skipped, self.unmatched, "that --match excludes"),
            (skipped, self.too_long.len() as u64, "above the size limit"),
            (
                skipped,
                self.unmerged.len() as u64,
                "whose increments cannot be merged; --replace overwrites the counters",
            ),
        ] {
            if count > 0 {
                sentences.push(format!("{verb} {} {what}.", counted(count, noun)));
            }
        }
        if self.has_no_match {
            sentences.push("No key of the backup matches.".to_owned());
        }
        if self.incomplete > 0 {
            sentences.push("The backup itself is incomplete.".to_owned());
        }
        sentences.join(" ")
    }

    /// The figures, to be printed as text or JSON.
    pub(in crate::cli::admin) fn answer(&self) -> Value {
        let fields = [
            ("taken", self.taken + self.tombstones),
            ("known", self.known + self.dead),
            ("forgotten", self.forgotten),
            ("deleted", self.deleted),
            ("unmatched", self.unmatched),
            ("incomplete", self.incomplete),
            ("users", self.users),
            ("bytes", self.bytes),
            ("elapsed_ms", self.elapsed_ms),
        ];
        let fields = fields.into_iter();
        let counts = fields.map(|(name, count)| (name, Value::Integer(count as i64)));
        let names =
            |keys: &[Vec<u8>]| Value::Array(keys.iter().cloned().map(Value::Bulk).collect());
        let fields = counts.chain([
            ("too_long", names(&self.too_long)),
            ("unmerged", names(&self.unmerged)),
            ("backup", Value::Bulk(self.backup.clone().into_bytes())),
        ]);
        let fields = fields.map(|(name, value)| (Value::Simple(name.to_owned()), value));
        Value::Map(fields.collect())
    }
}
