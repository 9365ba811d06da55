//! `--follow`: copies a server, and then applies its changes until the operator stops the import. It reconnects if the
//! connection to the server fails.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};

use super::Report;
use super::apply::{Applier, Tail, finish};
use super::batch::Batch;
use super::cluster::{Cluster, Link};
use super::deadlines::Postponed;
use super::journal::{Journal, Position};
use super::load::Loader;
use super::replica::{Replica, Start};
use super::source::Source;
use super::translate::{SourceJson, Translator};
use crate::cli::admin::progress::{Progress, note, size};
use crate::cli::admin::switch::watch_signals;
use crate::env::Clock;
use crate::rdb::file::FileError;

const POLL: Duration = Duration::from_millis(100);
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// A source that is silent for this long counts as lost. This is Redis's default `repl-timeout`. A live server sends
/// PING every 10 s.
const SILENCE_MAX: Duration = Duration::from_mins(1);

/// The import finishes only after the server has had no write for this long.
const QUIET: Duration = Duration::from_secs(1);

/// Why a connection to the source has ended.
enum End {
    CaughtUp,
    Lost(anyhow::Error),
    /// A command cannot be applied, so the import needs a new snapshot.
    CopyAgain,
}

/// Where the cluster's keys came from, which decides whether a new snapshot may delete them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contents {
    Empty,
    /// This process wrote the keys, or the operator passed `--flush`. They may be deleted.
    Disposable,
    /// An earlier import wrote the keys. They must stay, because clients may have written since.
    Inherited,
}

struct Follower<'a> {
    source: Source,
    applier: Applier<'a>,
    contents: Contents,
    is_finishing: Arc<AtomicBool>,
}

/// Runs until a signal has come and the cluster has every write of the source.
pub(super) fn follow<'a>(
    mut source: Source,
    cluster: &'a Cluster<'a>,
    translator: &'a mut Translator,
    may_flush: bool,
) -> anyhow::Result<()> {
    cluster.ensure_transactions()?;
    source.offset()?;
    let mut journal = Journal::new(Link::new(cluster, 0));
    if !may_flush {
        journal.take_over()?;
    }
    let contents = if let Some(last) = &journal.last {
        translator.postponed = last.postponed;
        translator.report.skipped = last.skipped;
        Contents::Inherited
    } else if may_flush {
        Contents::Disposable
    } else if let Some(database) = journal.link.used_database()? {
        bail!(
            "--follow needs an empty cluster, but database {database} has keys. To add to them, as with a further \
             shard, import without --follow. --flush would delete them all, also those of earlier imports"
        );
    } else {
        Contents::Empty
    };
    // The earlier import may have left the documents for its end.
    let may_lack_documents = source.has_json && translator.report.skipped > 0;
    let mut follower = Follower {
        source,
        applier: Applier {
            cluster,
            translator,
            applied: journal.last.as_ref().map(|last| last.position.clone()),
            journal,
        },
        contents,
        is_finishing: watch_signals(
            "aborted: keys do not expire until this import is run again and finished, or run with --finish",
        )?,
    };
    follower.run()?;
    follower.applier.journal.verify()?;
    // The source takes no more writes, so its documents are final.
    let mut loader = Loader::new(cluster, follower.applier.translator, false);
    if may_lack_documents || loader.has_unread_documents() {
        follower.source.copy_documents(&mut loader);
    }
    loader.finish()?;
    note(match follower.applier.translator.report.skipped {
        0 => "caught up: the cluster has every write of the source",
        _ => "caught up, but the cluster lacks what was skipped",
    });
    follower.applier.finish()
}

/// `--finish`: completes an import that was killed, without contacting the source.
pub(super) fn finish_killed(cluster: &Cluster<'_>, report: &mut Report) -> anyhow::Result<()> {
    let mut journal = Journal::new(Link::new(cluster, 0));
    journal.take_over()?;
    let entry = journal.read()?.entry;
    let entry = entry.context(
        "nothing to finish: no import is open, or it was killed before its copy was complete",
    )?;
    report.skipped = entry.skipped;
    finish(&mut journal, entry.postponed)
}

/// Whether an error during a snapshot comes from the connection, rather than from the data or the cluster.
fn is_lost(error: &anyhow::Error) -> bool {
    let outermost = error.chain().next();
    outermost.is_some_and(|error| {
        let file = error.downcast_ref::<FileError>();
        error.is::<io::Error>()
            || matches!(
                file,
                Some(FileError::Io { .. } | FileError::Truncated { .. })
            )
    })
}

impl Follower<'_> {
    fn run(&mut self) -> anyhow::Result<()> {
        // If the first attempt fails, the address or the permissions are probably wrong.
        let mut connected = Ok(self.source.changes(self.applier.applied.as_ref())?);
        let mut last_reason = String::new();
        loop {
            let end = match connected {
                Ok((replica, start)) => {
                    last_reason.clear();
                    self.serve(replica, start)?
                }
                Err(error) => End::Lost(error),
            };
            match end {
                End::CaughtUp => return Ok(()),
                End::CopyAgain => self.applier.applied = None,
                End::Lost(error) => {
                    let reason = format!("reconnecting to the source: {error:#}");
                    if reason != last_reason {
                        note(&reason);
                    }
                    last_reason = reason;
                    sleep(RECONNECT_PAUSE);
                }
            }
            connected = self.source.changes(self.applier.applied.as_ref());
        }
    }

    /// Handles one connection to the source: loads its snapshot, if it sends one, and then applies its changes.
    fn serve(&mut self, mut replica: Replica, start: Start) -> anyhow::Result<End> {
        let position = match start {
            Start::Continue(id) => {
                let applied = self.applier.applied.clone();
                let applied = applied.context("the source has sent no snapshot")?;
                note(&format!("continuing at offset {}", applied.offset));
                Position {
                    id: id.unwrap_or(applied.id),
                    ..applied
                }
            }
            Start::Snapshot(id, offset) => match self.copy(&mut replica, &id) {
                Ok(database) => Position {
                    id,
                    offset,
                    database,
                },
                Err(error) if is_lost(&error) => return Ok(End::Lost(error)),
                Err(error) => return Err(error),
            },
        };
        self.contents = Contents::Disposable;
        self.applier.commit(&mut Batch::default(), &position)?;
        note("following: to switch over, stop the writes to the source and press Ctrl-C");
        self.tail(&mut replica, position)
    }

    /// Replaces the contents of the cluster with the snapshot of the replication stream `id`.
    fn copy(&mut self, replica: &mut Replica, id: &str) -> anyhow::Result<u64> {
        // A source that has restarted may be empty, and the cluster may hold the only copy.
        let last = self.applier.journal.last.as_ref();
        let has_restarted = last.is_some_and(|last| last.position.id != id);
        ensure!(
            self.contents != Contents::Inherited && !has_restarted,
            "the source cannot continue where the import stopped, and may have restarted; run the import with --flush \
             to delete all keys of the cluster and copy again, or with --finish to keep them"
        );
        let database = replica.read_snapshot(|snapshot, length| {
            if self.contents == Contents::Disposable {
                note("emptying the cluster for a full copy");
                self.applier.journal.link.flush()?;
            }
            (
                self.contents,
                self.applier.applied,
                self.applier.journal.last,
            ) = (Contents::Disposable, None, None);
            self.applier.translator.postponed = Postponed::default();
            self.applier.translator.report = Report::default();
            self.applier.translator.json = self.applier.translator.json.min(SourceJson::Used);
            self.source
                .report_missing_shards(&mut self.applier.translator.report);
            let mut loader = Loader::new(self.applier.cluster, self.applier.translator, false);
            loader.is_from_server = true;
            let database = loader.snapshot(snapshot, length)?;
            loader.finish().map(|()| database)
        })?;
        // The cluster then builds them before the switch. The changes repeat what has happened since the snapshot.
        self.source
            .copy_indexes(self.applier.cluster, self.applier.translator)?;
        Ok(database)
    }

    /// Applies changes until the connection fails, a new snapshot is needed or the import can finish.
    fn tail(&mut self, replica: &mut Replica, position: Position) -> anyhow::Result<End> {
        let now = Clock::System.now();
        let mut tail = Tail::at(position);
        let (mut progress, mut last_heard) = (Progress::start(), now);
        loop {
            let applied = self
                .applier
                .applied
                .as_ref()
                .map_or(0, |applied| applied.offset);
            progress.show(|| self.status(applied));
            let arrived = replica
                .acknowledge(applied)
                .and_then(|()| Ok(replica.wait(POLL)?));
            match arrived {
                Ok(true) => last_heard = Clock::System.now(),
                Ok(false) if last_heard.elapsed() < SILENCE_MAX => {}
                Ok(false) => return Ok(End::Lost(anyhow!("it has sent nothing for a minute"))),
                Err(error) => return Ok(End::Lost(error)),
            }
            while let Some((words, length)) = replica.next_command()? {
                if !self.applier.take(&words, length, &mut tail)? {
                    return Ok(End::CopyAgain);
                }
            }
            if tail.is_in_transaction {
                continue;
            }
            self.applier.commit(&mut tail.changes, &tail.position)?;
            if self.is_finishing.load(Ordering::Relaxed) && tail.last_write.elapsed() >= QUIET {
                match tail.goal.map_or_else(|| self.source.offset(), Ok) {
                    Ok(goal) if goal <= tail.position.offset => return Ok(End::CaughtUp),
                    Ok(goal) => tail.goal = Some(goal),
                    Err(error) => return Ok(End::Lost(error)),
                }
            }
        }
    }

    fn status(&mut self, applied: u64) -> String {
        let lag = self
            .source
            .offset()
            .map(|it| size(it.saturating_sub(applied)));
        let lag = lag.unwrap_or_else(|_| "unknown".to_owned());
        let state = if self.is_finishing.load(Ordering::Relaxed) {
            "finishing"
        } else {
            "following"
        };
        format!(
            "{state}: lag {lag}, {} changes",
            self.applier.translator.report.changes
        )
    }
}
