//! Loads a snapshot. Each key goes to its seat, and every node works on one batch while the next is filled.
//!
//! A batch that fails is sent again from its start, before the next one. That keeps the order of a key's commands.

use std::cell::Cell;
use std::io::Read;

use anyhow::bail;

use super::Report;
use super::batch::{Batch, quoted};
use super::cluster::{Cluster, Link};
use super::translate::Translator;
use crate::cli::admin::progress::{Observed, Progress, note, size};
use crate::rdb::file::{ERROR_FIELD, Item, read_file};
use crate::types::Printable;

/// Loads all of a snapshot. Returns the database in which the changes after it begin.
pub(super) fn load(
    snapshot: &mut dyn Read,
    length: Option<u64>,
    cluster: &Cluster<'_>,
    translator: &mut Translator,
) -> anyhow::Result<u64> {
    let lanes = (0..cluster.node_count()).map(|node| Lane::new(Link::new(cluster, node)));
    let (mut lanes, mut link): (Vec<_>, _) = (lanes.collect(), Link::new(cluster, 0));
    let (mut progress, done, mut stream_database) = (Progress::start(), Cell::new(0), 0);
    let total = length.map_or_else(String::new, |length| format!(" of {}", size(length)));
    let count = |part: &[u8]| {
        done.set(done.get() + part.len() as u64);
        Ok(())
    };
    let read = read_file(Observed(snapshot, count), |item| -> anyhow::Result<()> {
        let report = &mut translator.report;
        match item {
            Item::Piece(piece) => {
                let is_whole = piece.is_first && piece.is_last;
                let Some(lane) = lanes.get_mut(cluster.seat_of(piece.key)) else {
                    bail!("the seat of {} is not a known node", quoted(piece.key));
                };
                translator.piece(piece, &mut lane.next);
                // A piece must be complete before the next one is sent.
                if !is_whole || lane.next.is_full() {
                    lane.advance(&mut translator.report)?;
                }
            }
            Item::SkippedKey {
                database,
                key,
                what,
            } => report.skip(
                &format!("the key {} of database {database}", quoted(key)),
                &format!("dynamo does not support {what}"),
            ),
            Item::Skipped(what) => note(&format!("ignored {what}")),
            Item::Library(code) => {
                let is_loaded =
                    link.change_code(&[b"FUNCTION", b"LOAD", b"REPLACE", code], report)?;
                report.libraries += u64::from(is_loaded);
            }
            // Before Redis 7.0, the changes can include EVALSHA.
            Item::Aux(b"lua", code) => drop(link.change_code(&[b"SCRIPT", b"LOAD", code], report)?),
            Item::Aux(b"repl-stream-db", number) => {
                stream_database = String::from_utf8_lossy(number).parse().unwrap_or(0);
            }
            Item::Aux(name, reason) if name == ERROR_FIELD.as_bytes() => {
                bail!(
                    "the export of the source has failed: {}",
                    Printable::new(reason)
                )
            }
            Item::Aux(..) => {}
        }
        let keys = translator.report.keys;
        progress.show(|| format!("importing: {keys} keys, {}{total}", size(done.get())));
        Ok(())
    });
    if read.is_err() {
        // A copy that starts over must not race with this one's last batches.
        lanes.iter_mut().for_each(Lane::drain);
    }
    translator.report.bytes = read?;
    // The first round sends what is left, and the second waits for it.
    for _ in 0..2 {
        for lane in &mut lanes {
            lane.advance(&mut translator.report)?;
        }
    }
    Ok(stream_database)
}

/// The batches of one node.
struct Lane<'a> {
    link: Link<'a>,
    /// The batch whose replies are outstanding, and whether it could be sent.
    sent: Option<(Batch, anyhow::Result<()>)>,
    next: Batch,
}

impl<'a> Lane<'a> {
    fn new(link: Link<'a>) -> Self {
        Self {
            link,
            sent: None,
            next: Batch::default(),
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
        if !self.next.is_empty() {
            let sent = self.link.send(&self.next);
            self.sent = Some((std::mem::take(&mut self.next), sent));
        }
        Ok(())
    }

    /// Waits for the batch that was sent, whatever becomes of it.
    fn drain(&mut self) {
        if let Some((batch, Ok(()))) = self.sent.take() {
            let _ = self.link.receive(&batch);
        }
    }
}
