//! Loads a snapshot. Each key goes to its seat, and every node works on one batch while the next is filled.
//!
//! A batch that fails is sent again from its start, before the next one. That keeps the order of a key's commands.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::Read;

use anyhow::bail;

use super::batch::{Batch, describe, quoted};
use super::cluster::{Cluster, Link};
use super::translate::{SourceJson, Translator};
use super::{Report, aof, indexes};
use crate::cli::admin::progress::{Observed, Progress, note, size};
use crate::rdb::UNREAD_DOCUMENT;
use crate::rdb::file::{ERROR_FIELD, Item, Piece, read_file};
use crate::resp::ErrorCode;
use crate::types::Printable;

/// Sends the items of one or more snapshots to the cluster.
pub(super) struct Loader<'a, 't> {
    cluster: &'a Cluster<'a>,
    translator: &'t mut Translator,
    lanes: Vec<Lane<'a>>,
    link: Link<'a>,
    /// The cluster has yet to be emptied. The loader delays that until the source begins to deliver.
    must_flush: bool,
    /// The libraries loaded so far. Every shard of a Redis Cluster sends the same ones.
    libraries: BTreeSet<Vec<u8>>,
    /// Whether the user may run EXISTS. `None`: no key has needed it yet.
    may_read: Option<bool>,
    progress: Progress,
    /// The bytes that will have been read after the current snapshot, if its length is known.
    total: Option<u64>,
    /// The source is a running server, which can be asked for the documents that its snapshot has in an unknown format.
    pub(super) is_from_server: bool,
}

impl<'a, 't> Loader<'a, 't> {
    pub(super) fn new(
        cluster: &'a Cluster<'a>,
        translator: &'t mut Translator,
        must_flush: bool,
    ) -> Self {
        let lanes = (0..cluster.node_count()).map(|node| Lane::new(cluster, node));
        Self {
            cluster,
            translator,
            lanes: lanes.collect(),
            link: Link::new(cluster, 0),
            must_flush,
            libraries: BTreeSet::new(),
            may_read: None,
            progress: Progress::start(),
            total: None,
            is_from_server: false,
        }
    }

    pub(super) fn report(&mut self) -> &mut Report {
        &mut self.translator.report
    }

    pub(super) fn has_unread_documents(&self) -> bool {
        self.translator.json == SourceJson::Unread
    }

    /// Runs `copy`, which fetches the unread documents. Until it succeeds, they count as one skipped item.
    pub(super) fn fetch_documents(&mut self, copy: impl FnOnce(&mut Self) -> anyhow::Result<()>) {
        self.report().skipped -= u64::from(self.has_unread_documents());
        self.translator.json = SourceJson::Used;
        if let Err(error) = copy(self) {
            self.report().skip("JSON documents", &format!("{error:#}"));
        }
    }

    /// Loads an entire snapshot. Returns the database that is selected at the start of the changes after it.
    pub(super) fn snapshot(
        &mut self,
        snapshot: &mut dyn Read,
        length: Option<u64>,
    ) -> anyhow::Result<u64> {
        let (done, mut stream_database) = (Cell::new(self.report().bytes), 0);
        self.total = length.map(|length| done.get() + length);
        let count = |part: &[u8]| {
            done.set(done.get() + part.len() as u64);
            Ok(())
        };
        read_file(Observed(snapshot, count), |item| {
            if let Item::Aux(b"repl-stream-db", number) = item {
                stream_database = String::from_utf8_lossy(number).parse().unwrap_or(0);
            }
            self.report().bytes = done.get();
            self.take(item)
        })?;
        (self.translator.report.bytes, self.total) = (done.get(), None);
        Ok(stream_database)
    }

    fn flush_once(&mut self) -> anyhow::Result<()> {
        if std::mem::take(&mut self.must_flush) {
            self.link.flush()?;
        }
        Ok(())
    }

    pub(super) fn take(&mut self, item: Item<'_>) -> anyhow::Result<()> {
        self.flush_once()?;
        let Self {
            cluster,
            translator,
            lanes,
            link,
            ..
        } = self;
        let report = &mut translator.report;
        match item {
            Item::Piece(piece) => {
                let is_whole = piece.is_first && piece.is_last;
                let Some(lane) = lanes.get_mut(cluster.seat_of(piece.key)) else {
                    bail!("the seat of {} is not a known node", quoted(piece.key));
                };
                if translator.needs_transaction(&piece) {
                    if self.may_read.is_none() {
                        // A tenant may read only its own keys, so the probe needs one of those.
                        let reply = link.call(&[b"EXISTS", piece.key])?;
                        self.may_read = Some(reply.code() != Some(ErrorCode::NoPerm));
                    }
                    let may_read = self.may_read == Some(true);
                    lane.transaction.add(translator, piece, may_read);
                } else {
                    translator.piece(piece, &mut lane.next);
                }
                // Each piece of a large key must be applied before the next one is sent.
                if !is_whole || lane.next.is_full() || lane.transaction.commands.is_full() {
                    lane.advance(&mut translator.report)?;
                }
            }
            Item::SkippedKey {
                what: UNREAD_DOCUMENT,
                ..
            } if self.is_from_server => {
                if std::mem::replace(&mut translator.json, SourceJson::Unread) != SourceJson::Unread
                {
                    report.skipped += 1;
                    note("the JSON documents are copied with JSON.GET at the end");
                }
            }
            Item::SkippedKey {
                database,
                key,
                what: what @ UNREAD_DOCUMENT,
            } => {
                translator.json = SourceJson::Used;
                report.skip(
                    &format!("the key {} of database {database}", quoted(key)),
                    &format!("dynamo does not support {what}; import from the running server"),
                );
            }
            Item::SkippedKey {
                database,
                key,
                what,
            } => report.skip(
                &format!("the key {} of database {database}", quoted(key)),
                &format!("dynamo does not support {what}"),
            ),
            Item::SkippedCommand { database, words } => {
                report.skip(
                    &format!("{} in database {database}", describe(words)),
                    "it ran during the sync that wrote this file; save the file again",
                );
            }
            Item::Skipped(what) if what.ends_with(indexes::MODULE_TYPE) => {
                // A running server is asked for its indexes.
                if !std::mem::replace(&mut translator.has_saved_indexes, true)
                    && !self.is_from_server
                {
                    note(&format!(
                        "ignored {what}, which define any search indexes; create those again, or import from the \
                         running server"
                    ));
                }
            }
            Item::Skipped(what) => note(&format!("ignored {what}")),
            Item::Library(code) if !self.libraries.contains(code) => {
                self.libraries.insert(code.to_vec());
                link.change_code(&[b"FUNCTION", b"LOAD", b"REPLACE", code], report)?;
            }
            // Before Redis 7.0, the changes can include EVALSHA.
            Item::Aux(b"lua", code) => link.change_code(&[b"SCRIPT", b"LOAD", code], report)?,
            _ if aof::is_mark(&item) => report.skip(
                "the writes since this snapshot",
                "it is the base of an AOF; import the directory with its manifest",
            ),
            Item::Aux(name, reason) if name == ERROR_FIELD.as_bytes() => {
                bail!(
                    "the export of the source has failed: {}",
                    Printable::new(reason)
                )
            }
            Item::Aux(..) | Item::Library(_) => {}
        }
        let (Report { keys, bytes, .. }, total) = (&self.translator.report, self.total);
        self.progress.show(|| {
            let total = total.map_or_else(String::new, |total| format!(" of {}", size(total)));
            format!("importing: {keys} keys, {}{total}", size(*bytes))
        });
        Ok(())
    }

    /// Waits until the cluster has everything.
    pub(super) fn finish(mut self) -> anyhow::Result<()> {
        self.flush_once()?;
        // The first round sends what is left, and the second waits for it.
        for _ in 0..2 {
            for lane in &mut self.lanes {
                lane.advance(&mut self.translator.report)?;
            }
        }
        Ok(())
    }
}

/// A copy that starts over after an error must not race with this one's last batches.
impl Drop for Loader<'_, '_> {
    fn drop(&mut self) {
        self.lanes.iter_mut().for_each(Lane::drain);
    }
}

/// Pieces that are written in one transaction. It also reads a key, and so *decides*: a seat that crashes keeps nothing
/// of it that the next seat lacks.
#[derive(Default)]
pub(super) struct Transaction {
    commands: Batch,
    has_read: bool,
}

impl Transaction {
    pub(super) fn add(&mut self, translator: &mut Translator, piece: Piece<'_>, may_read: bool) {
        let (key, before) = (piece.key, self.commands.len());
        translator.piece(piece, &mut self.commands);
        // An empty piece adds only a SELECT.
        if may_read && !self.has_read && self.commands.len() > before.max(1) {
            self.commands.push(&[b"EXISTS", key]);
            self.has_read = true;
        }
    }

    pub(super) fn append_to(mut self, batch: &mut Batch) {
        if self.commands.len() > 1 {
            self.commands.insert_multi();
            batch.append(&self.commands);
            batch.push(&[b"EXEC"]);
        }
    }
}

/// The batches of one node.
struct Lane<'a> {
    link: Link<'a>,
    /// The batch whose replies are outstanding, and whether it could be sent.
    sent: Option<(Batch, anyhow::Result<()>)>,
    next: Batch,
    /// The end of the next batch.
    transaction: Transaction,
}

impl<'a> Lane<'a> {
    fn new(cluster: &'a Cluster<'a>, node: usize) -> Self {
        Self {
            link: Link::new(cluster, node),
            sent: None,
            next: Batch::default(),
            transaction: Transaction::default(),
        }
    }

    /// Completes the batch that was sent, and sends the next.
    fn advance(&mut self, report: &mut Report) -> anyhow::Result<()> {
        if let Some((batch, sent)) = self.sent.take() {
            let (replies, is_retry) = match sent.and_then(|()| self.link.receive(&batch)) {
                Ok(replies) => (replies, false),
                Err(error) => {
                    self.link.back_off(error)?;
                    (self.link.run(&batch)?, true)
                }
            };
            batch.ensure_accepted(&replies)?;
            batch.report_failures(&replies, is_retry, report);
        }
        std::mem::take(&mut self.transaction).append_to(&mut self.next);
        if !self.next.is_empty() {
            let sent = self.link.send(&self.next);
            self.sent = Some((std::mem::take(&mut self.next), sent));
        }
        Ok(())
    }

    /// Waits for the batch in flight, and ignores its outcome.
    fn drain(&mut self) {
        if let Some((batch, Ok(()))) = self.sent.take() {
            let _ = self.link.receive(&batch);
        }
    }
}
