//! Applies each batch of changes exactly once.
//!
//! A batch is one transaction, which also stores the position in the source that it reaches. After an unknown outcome,
//! the stored position tells whether to send it again. WATCH on the position aborts an earlier attempt that is still on
//! its way.
//!
//! The WATCH also makes the transaction *decide*, so a seat that crashes cannot keep a write that its successor has not
//! seen. That needs a W above 1. The transaction therefore increments a counter too, which shows if a batch has taken
//! effect on both sides of a network partition.

use anyhow::{anyhow, ensure};

use super::Report;
use super::batch::Batch;
use super::cluster::Link;
use super::deadlines::Postponed;
use crate::cli::admin::progress::note;
use crate::resp::Value;

/// The key that stores the position. It and `COUNTER` are in database 0. Their slots are in different halves of the
/// slot range, so they are in different partitions unless the cluster has only one.
pub(in crate::cli::admin) const POSITION: &[u8] = b"dynamo:import:position";
const COUNTER: &[u8] = b"dynamo:import:count";

#[derive(Debug, thiserror::Error)]
#[error(
    "the keys dynamo:import:* have changed unexpectedly: another import has taken over, a client has written or \
     flushed them, or a batch took effect twice in a network partition; unless another import is running, start \
     over with --flush, and import every source again"
)]
struct Disturbed;

/// A place in the replication stream of the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Position {
    /// The replication ID.
    pub(super) id: String,
    pub(super) offset: u64,
    /// The database that the stream has selected.
    pub(super) database: u64,
}

/// The value of [`POSITION`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) position: Position,
    pub(super) postponed: Postponed,
    /// The keys and commands that have been skipped so far.
    pub(super) skipped: u64,
    /// What [`COUNTER`] should be.
    batches: u64,
}

impl Entry {
    fn encode(&self) -> String {
        let Position {
            id,
            offset,
            database,
        } = &self.position;
        let Postponed { keys, fields } = self.postponed;
        let (skipped, batches) = (self.skipped, self.batches);
        format!("{id} {offset} {database} {keys} {fields} {skipped} {batches}")
    }

    fn decode(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let mut next = || words.next();
        Some(Self {
            position: Position {
                id: next()?.to_owned(),
                offset: next()?.parse().ok()?,
                database: next()?.parse().ok()?,
            },
            postponed: Postponed {
                keys: next()?.parse().ok()?,
                fields: next()?.parse().ok()?,
            },
            skipped: next()?.parse().ok()?,
            batches: next()?.parse().ok()?,
        })
    }
}

/// The values of the journal's two keys, as read from the cluster.
pub(super) struct Stored {
    pub(super) entry: Option<Entry>,
    counter: Option<u64>,
}

impl Stored {
    fn of(replies: &[Value]) -> Self {
        let mut texts = replies.iter().rev().map(Value::plain);
        Self {
            counter: texts.next().and_then(|text| text.parse().ok()),
            entry: texts.next().and_then(|text| Entry::decode(&text)),
        }
    }

    /// The entry, if the counter confirms that each batch up to its position took effect exactly once.
    pub(super) fn intact(&self) -> Option<&Entry> {
        let entry = self.entry.as_ref();
        entry.filter(|entry| Some(entry.batches) == self.counter)
    }
}

/// Commits batches, and knows what the last commit has stored.
pub(super) struct Journal<'a> {
    pub(super) link: Link<'a>,
    /// The entry that the cluster must hold. With `None`, the next commit overwrites whatever is stored.
    pub(super) last: Option<Entry>,
}

/// Reads both keys at their seats, and watches them.
fn watch() -> Batch {
    let mut batch = Batch::of(0, &[b"UNWATCH"]);
    batch.push(&[b"WATCH", POSITION, COUNTER]);
    batch.push(&[b"GET", POSITION]);
    batch.push(&[b"GET", COUNTER]);
    batch
}

impl<'a> Journal<'a> {
    pub(super) fn new(link: Link<'a>) -> Self {
        Self { link, last: None }
    }

    pub(super) fn read(&mut self) -> anyhow::Result<Stored> {
        Ok(Stored::of(&self.link.run(&watch())?))
    }

    /// Continues from the stored position, if it is intact. The commit aborts any transaction that an earlier import
    /// still has in flight.
    pub(super) fn take_over(&mut self) -> anyhow::Result<()> {
        loop {
            self.last = self.read()?.intact().cloned();
            let Some(last) = self.last.clone() else {
                return Ok(());
            };
            let mut report = Report {
                skipped: last.skipped,
                ..Report::default()
            };
            match self.commit(
                &Batch::default(),
                &last.position,
                last.postponed,
                &mut report,
            ) {
                Err(error) if error.is::<Disturbed>() => {}
                done => return done,
            }
        }
    }

    /// Applies the changes that lead to `position`.
    pub(super) fn commit(
        &mut self,
        changes: &Batch,
        position: &Position,
        postponed: Postponed,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let next = Entry {
            position: position.clone(),
            postponed,
            skipped: report.skipped,
            batches: self.last.as_ref().map_or(0, |last| last.batches + 1),
        };
        let mut transaction = Batch::default();
        transaction.push(&[b"MULTI"]);
        transaction.append(changes);
        transaction.select(0);
        transaction.push(&[b"SET", POSITION, next.encode().as_bytes()]);
        match self.last {
            Some(_) => transaction.push(&[b"INCR", COUNTER]),
            None => transaction.push(&[b"SET", COUNTER, b"0"]),
        }
        transaction.push(&[b"EXEC"]);
        while let Err(error) = self.attempt(&transaction, &next, report)? {
            self.link.back_off(error)?;
        }
        self.link.end_outage();
        let has_failures = report.skipped > next.skipped;
        self.last = Some(next);
        if has_failures {
            // The entry was encoded before these failures were known. An import that takes over needs their count.
            return self.commit(&Batch::default(), position, postponed, report);
        }
        Ok(())
    }

    /// Tries once to commit, unless an earlier attempt has succeeded. The outer error is fatal. The inner one may be
    /// transient, so the caller retries.
    fn attempt(
        &mut self,
        transaction: &Batch,
        next: &Entry,
        report: &mut Report,
    ) -> anyhow::Result<anyhow::Result<()>> {
        let watch = watch();
        let stored = match self.link.attempt(&watch) {
            Ok(replies) => watch
                .ensure_accepted(&replies)
                .map(|()| Stored::of(&replies))?,
            Err(error) => return Ok(Err(error)),
        };
        if stored.intact() == Some(next) {
            note(
                "a batch was applied, but its replies were lost; if the cluster rejected any of its commands, they are \
                 not reported",
            );
            return Ok(Ok(()));
        }
        ensure!(
            self.last.is_none() || stored.intact() == self.last.as_ref(),
            Disturbed
        );
        let replies = match self.link.attempt(transaction) {
            Ok(replies) => replies,
            Err(error) => return Ok(Err(error)),
        };
        transaction.ensure_accepted(&replies)?;
        if replies.last() == Some(&Value::Null) {
            return Ok(Err(anyhow!(
                "the position has changed during the transaction"
            )));
        }
        transaction.report_failures(&replies, false, report);
        Ok(Ok(()))
    }

    /// Fails unless the cluster holds what the last commit has left.
    pub(super) fn verify(&mut self) -> anyhow::Result<()> {
        let stored = self.read()?;
        ensure!(stored.intact() == self.last.as_ref(), Disturbed);
        Ok(())
    }

    /// Deletes the counter, so that no import can continue from the stored position.
    pub(super) fn close(&mut self) -> anyhow::Result<()> {
        self.link.ask(0, &[b"DEL", COUNTER]).map(drop)
    }

    pub(super) fn remove(&mut self) -> anyhow::Result<()> {
        self.link.ask(0, &[b"DEL", POSITION]).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::slot_of;

    #[test]
    fn the_two_keys_are_in_different_partitions() {
        let [position, counter] = [POSITION, COUNTER].map(|key| slot_of(key).partition(2));
        assert_ne!(position, counter);
    }

    #[test]
    fn a_position_is_intact_only_if_the_counter_agrees() {
        let stored = |counter: &str| {
            let texts = ["abc 120 3 true false 2 7", counter];
            Stored::of(&texts.map(|text| Value::Bulk(text.into())))
        };
        let entry = stored("7").intact().map(Entry::encode);
        assert_eq!(entry.as_deref(), Some("abc 120 3 true false 2 7"));
        assert!(stored("8").intact().is_none() && stored("8").entry.is_some());
    }
}
