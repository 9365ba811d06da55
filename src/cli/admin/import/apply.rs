//! Applies the commands of a followed server or of an AOF, in batches that the journal commits exactly once.

use std::time::Instant;

use anyhow::Context as _;

use super::batch::Batch;
use super::cluster::Cluster;
use super::deadlines::{self, Postponed};
use super::journal::{Journal, Position};
use super::translate::{Step, Translator};
use crate::env::Clock;

/// The applier keeps a transaction of the source in one batch, up to this size.
const TRANSACTION_BYTES_MAX: usize = 64 << 20;

/// The read position and the uncommitted commands of one replication stream or AOF.
pub(super) struct Tail {
    /// The position after the last command that was read.
    pub(super) position: Position,
    pub(super) changes: Batch,
    pub(super) is_in_transaction: bool,
    /// When the last write arrived. Deletes that expiry may have caused do not count, because an idle server keeps
    /// expiring keys.
    pub(super) last_write: Instant,
    /// The offset at which the import finishes, unless a write comes first.
    pub(super) goal: Option<u64>,
}

impl Tail {
    pub(super) fn at(position: Position) -> Self {
        Self {
            position,
            changes: Batch::default(),
            is_in_transaction: false,
            last_write: Clock::System.now(),
            goal: None,
        }
    }
}

/// Translates commands and commits them.
pub(super) struct Applier<'a> {
    pub(super) cluster: &'a Cluster<'a>,
    pub(super) translator: &'a mut Translator,
    pub(super) journal: Journal<'a>,
    /// Everything up to here has been applied. `None`: a snapshot is needed.
    pub(super) applied: Option<Position>,
}

impl Applier<'_> {
    /// Applies the changes that lead to `position`, and clears them.
    pub(super) fn commit(
        &mut self,
        changes: &mut Batch,
        position: &Position,
    ) -> anyhow::Result<()> {
        // Without changes, the import can resume from the stored position, so no commit is needed.
        if !changes.is_empty() || self.journal.last.is_none() {
            let (changes, translator) = (std::mem::take(changes), &mut *self.translator);
            self.journal.commit(
                &changes,
                position,
                translator.postponed,
                &mut translator.report,
            )?;
        }
        self.applied = Some(position.clone());
        Ok(())
    }

    /// Handles one command of the stream. Returns false if it cannot be applied, so that a new snapshot is needed.
    pub(super) fn take(
        &mut self,
        words: &[&[u8]],
        length: u64,
        tail: &mut Tail,
    ) -> anyhow::Result<bool> {
        let database = tail.position.database;
        let step = self.translator.change(words, database, &mut tail.changes);
        if matches!(
            step,
            Step::Wrote | Step::Flush(_) | Step::Code(_) | Step::Index(_)
        ) {
            (tail.last_write, tail.goal) = (Clock::System.now(), None);
        }
        match step {
            Step::Nothing | Step::Wrote | Step::Deleted => {}
            Step::Select(database) => tail.position.database = database,
            Step::Multi => tail.is_in_transaction = true,
            Step::Exec => tail.is_in_transaction = false,
            Step::CopyAgain => return Ok(false),
            Step::Flush(words) => {
                self.commit(&mut tail.changes, &tail.position)?;
                self.journal.verify()?;
                // FLUSHALL can come while the stream is in a database that the cluster lacks.
                let database = database.min(self.cluster.abilities.databases - 1);
                self.journal.link.ask(database, &words)?;
                // The flush may have deleted the stored position.
                self.journal.last = None;
                tail.position.offset += length;
                self.commit(&mut tail.changes, &tail.position)?;
                return Ok(true);
            }
            Step::Code(words) => {
                self.commit(&mut tail.changes, &tail.position)?;
                self.journal
                    .link
                    .change_code(&words, &mut self.translator.report)?;
            }
            Step::Index(change) => {
                self.commit(&mut tail.changes, &tail.position)?;
                change.apply(&mut self.journal.link, &mut self.translator.report)?;
            }
        }
        tail.position.offset += length;
        let may_cut =
            !tail.is_in_transaction || tail.changes.bytes().len() >= TRANSACTION_BYTES_MAX;
        if may_cut && tail.changes.is_full() {
            self.commit(&mut tail.changes, &tail.position)?;
        }
        Ok(true)
    }

    pub(super) fn finish(mut self) -> anyhow::Result<()> {
        finish(&mut self.journal, self.translator.postponed)
    }
}

/// Restores the postponed expiry times, and removes the journal's keys.
pub(super) fn finish(journal: &mut Journal<'_>, postponed: Postponed) -> anyhow::Result<()> {
    journal.close()?;
    let restored = deadlines::restore(&mut journal.link, postponed);
    restored.context("some TTLs are not restored yet; run `dynamo admin import --finish`")?;
    journal.remove()
}
