//! `--follow`: copies a server, applies its changes until the operator ends that, and reconnects when it must.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};

use super::batch::Batch;
use super::cluster::{Cluster, Link};
use super::deadlines::{self, Postponed};
use super::journal::{Journal, Position};
use super::replica::{Replica, Start};
use super::source::Source;
use super::translate::{Step, Translator};
use super::{Report, load};
use crate::cli::admin::progress::{Progress, note, size};
use crate::cli::signals::Signals;
use crate::env::{Clock, task};
use crate::rdb::file::FileError;
use crate::resp::Value;

const POLL: Duration = Duration::from_millis(100);
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// A server sends PING every 10 s. This is the default of Redis's `repl-timeout`.
const SILENCE_MAX: Duration = Duration::from_mins(1);

/// The import finishes only after the server has had no write for this long.
const QUIET: Duration = Duration::from_secs(1);

/// A transaction of the source is applied as one, up to this size.
const TRANSACTION_BYTES_MAX: usize = 64 << 20;

/// Why a connection to the source has ended.
enum End {
    CaughtUp,
    Lost(anyhow::Error),
    /// A command cannot be applied.
    CopyAgain,
}

/// What a new snapshot may do about the keys that the cluster has.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contents {
    Empty,
    /// This process has written them, or the operator has given them up.
    Disposable,
    /// An earlier import has written them. Clients may have written since.
    Inherited,
}

struct Follower<'a> {
    source: Source,
    cluster: &'a Cluster<'a>,
    translator: &'a mut Translator,
    journal: Journal<'a>,
    contents: Contents,
    /// Everything up to here has been applied. `None`: a snapshot is needed.
    applied: Option<Position>,
    is_finishing: Arc<AtomicBool>,
}

/// Runs until a signal has come and the cluster has every write of the source.
pub(super) fn follow<'a>(
    mut source: Source,
    cluster: &'a Cluster<'a>,
    translator: &'a mut Translator,
    may_flush: bool,
) -> anyhow::Result<()> {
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
    } else {
        for database in 0..cluster.abilities.databases {
            ensure!(
                journal.link.ask(database, &[b"DBSIZE"])? == Value::Integer(0),
                "--follow needs an empty cluster, but database {database} has keys; add --flush to delete them all"
            );
        }
        Contents::Empty
    };
    let mut follower = Follower {
        source,
        cluster,
        translator,
        applied: journal.last.as_ref().map(|last| last.position.clone()),
        journal,
        contents,
        is_finishing: watch_signals()?,
    };
    follower.run()?;
    follower.journal.verify()?;
    note(match follower.translator.report.skipped {
        0 => "caught up: the cluster has every write of the source",
        _ => "caught up, but the cluster lacks what was skipped",
    });
    finish(
        &mut follower.journal,
        cluster,
        follower.translator.postponed,
    )
}

/// `--finish`.
pub(super) fn finish_killed(cluster: &Cluster<'_>, report: &mut Report) -> anyhow::Result<()> {
    let mut journal = Journal::new(Link::new(cluster, 0));
    journal.take_over()?;
    let entry = journal.read()?.entry;
    let entry = entry.context(
        "nothing to finish: no import is open, or it was killed before its copy was complete",
    )?;
    report.skipped = entry.skipped;
    finish(&mut journal, cluster, entry.postponed)
}

fn finish(
    journal: &mut Journal<'_>,
    cluster: &Cluster<'_>,
    postponed: Postponed,
) -> anyhow::Result<()> {
    journal.close()?;
    let restored = deadlines::restore(&mut journal.link, cluster.abilities.databases, postponed);
    restored.context("some TTLs are not restored yet; run `dynamo admin import --finish`")?;
    journal.remove()
}

/// The first SIGINT or SIGTERM sets the flag, and the second ends the process.
fn watch_signals() -> io::Result<Arc<AtomicBool>> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build()?;
    let mut signals = runtime.block_on(async { Signals::new() })?;
    let is_finishing = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_finishing);
    task::thread("signals", move || {
        runtime.block_on(signals.next());
        note(
            "finishing once the source takes no more writes and the lag is zero; press Ctrl-C again to abort",
        );
        flag.store(true, Ordering::Relaxed);
        runtime.block_on(signals.next());
        note(
            "aborted: keys do not expire until this import is run again and finished, or run with --finish",
        );
        std::process::exit(1);
    })?;
    Ok(is_finishing)
}

/// Is it the connection that has failed during a snapshot, rather than its contents or the cluster?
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
        let mut connected = Ok(self.source.changes(self.applied.as_ref())?);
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
                End::CopyAgain => self.applied = None,
                End::Lost(error) => {
                    let reason = format!("reconnecting to the source: {error:#}");
                    if reason != last_reason {
                        note(&reason);
                    }
                    last_reason = reason;
                    sleep(RECONNECT_PAUSE);
                }
            }
            connected = self.source.changes(self.applied.as_ref());
        }
    }

    fn serve(&mut self, mut replica: Replica, start: Start) -> anyhow::Result<End> {
        let position = match start {
            Start::Continue(id) => {
                let applied = self.applied.clone();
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
        self.commit(&mut Batch::default(), &position)?;
        note("following: to switch over, stop the writes to the source and press Ctrl-C");
        self.tail(&mut replica, position)
    }

    /// Replaces the contents of the cluster with the snapshot of the replication stream `id`.
    fn copy(&mut self, replica: &mut Replica, id: &str) -> anyhow::Result<u64> {
        // A source that has restarted may be empty, and the cluster may hold the only copy.
        let last = self.journal.last.as_ref();
        let has_restarted = last.is_some_and(|last| last.position.id != id);
        ensure!(
            self.contents != Contents::Inherited && !has_restarted,
            "the source cannot continue where the import stopped, and may have restarted; run the import with --flush \
             to delete all keys of the cluster and copy again, or with --finish to keep them"
        );
        replica.read_snapshot(|snapshot, length| {
            if self.contents == Contents::Disposable {
                note("emptying the cluster for a full copy");
                self.journal.link.flush()?;
            }
            (self.contents, self.applied, self.journal.last) = (Contents::Disposable, None, None);
            self.translator.postponed = Postponed::default();
            self.translator.report = Report::default();
            load::load(snapshot, length, self.cluster, self.translator)
        })
    }

    /// Applies the changes that lead to `position`, and clears them.
    fn commit(&mut self, changes: &mut Batch, position: &Position) -> anyhow::Result<()> {
        // Without changes, the stored position is as good as this one.
        if !changes.is_empty() || self.journal.last.is_none() {
            let (changes, translator) = (std::mem::take(changes), &mut *self.translator);
            let reached = (position, translator.postponed);
            self.journal
                .commit(&changes, reached, &mut translator.report)?;
        }
        self.applied = Some(position.clone());
        Ok(())
    }

    fn tail(&mut self, replica: &mut Replica, position: Position) -> anyhow::Result<End> {
        let now = Clock::System.now();
        let mut tail = Tail {
            position,
            changes: Batch::default(),
            is_in_transaction: false,
            last_write: now,
            goal: None,
        };
        let (mut progress, mut last_heard) = (Progress::start(), now);
        loop {
            let applied = self.applied.as_ref().map_or(0, |applied| applied.offset);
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
                if !self.take(&words, length, &mut tail)? {
                    return Ok(End::CopyAgain);
                }
            }
            if tail.is_in_transaction {
                continue;
            }
            self.commit(&mut tail.changes, &tail.position)?;
            if self.is_finishing.load(Ordering::Relaxed) && tail.last_write.elapsed() >= QUIET {
                match tail.goal.map_or_else(|| self.source.offset(), Ok) {
                    Ok(goal) if goal <= tail.position.offset => return Ok(End::CaughtUp),
                    Ok(goal) => tail.goal = Some(goal),
                    Err(error) => return Ok(End::Lost(error)),
                }
            }
        }
    }

    /// Handles one command of the stream. False: it needs a new snapshot.
    fn take(&mut self, words: &[&[u8]], length: u64, tail: &mut Tail) -> anyhow::Result<bool> {
        let database = tail.position.database;
        let step = self.translator.change(words, database, &mut tail.changes);
        if matches!(step, Step::Wrote | Step::Flush(_) | Step::Code(_)) {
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
        }
        tail.position.offset += length;
        let may_cut =
            !tail.is_in_transaction || tail.changes.bytes().len() >= TRANSACTION_BYTES_MAX;
        if may_cut && tail.changes.is_full() {
            self.commit(&mut tail.changes, &tail.position)?;
        }
        Ok(true)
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
            self.translator.report.changes
        )
    }
}

/// What has been read on one connection to the source.
struct Tail {
    /// Where `changes` end.
    position: Position,
    changes: Batch,
    is_in_transaction: bool,
    /// Deletes that expiry may have caused do not count, because an idle server keeps expiring keys.
    last_write: Instant,
    /// The offset at which the import finishes, unless a write comes first.
    goal: Option<u64>,
}
