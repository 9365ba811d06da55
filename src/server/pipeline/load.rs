//! Loads the cold keys of a pipeline together.

use super::{Pipeline, parse_first};
use crate::commands::dispatch::add_cold_keys;
use crate::commands::{Trait, resolve};
use crate::engine::storage::LoadBatch;
use crate::resp::{Argv, Progress, Request, RequestReader};
use crate::session::{Quorum, Session};
use crate::types::Database;
use crate::types::threshold::Threshold;

/// A command that loads more keys than this pins the cache. Few commands do, and any cache holds far more.
const LOADS_UNHELD: usize = 100;

/// The search for cold keys ends this far after the waiting request.
const AHEAD_BYTES: usize = 256 << 10;

impl Pipeline {
    /// Loads the key that the next request waits for, its other keys, and those of the requests behind it.
    pub(super) async fn load(&mut self, session: &Session, database: Database, key: &[u8]) {
        let worker = std::rc::Rc::clone(&self.worker);
        let mut batch = LoadBatch::new(&worker.node.keyspace);
        let (mut request, limits) = (Request::default(), self.limits(session));
        let (_, rest) = self.input.split_at(self.executed);
        let (mut length, quorum) = (0, session.quorum_once.unwrap_or(session.quorum));
        if let Ok(Progress::Complete { consumed }) =
            RequestReader::new().next(rest, &limits, &mut request)
        {
            length = consumed;
            self.add_keys(
                session.database,
                &mut batch,
                request.argv(rest),
                quorum,
                true,
            );
        }
        // If the request is an EXEC, it needs the keys of the queued commands.
        for queued in session.queue.iter().flat_map(|queue| &queue.commands) {
            self.add_keys(session.database, &mut batch, queued.argv(), quorum, false);
        }
        // The first batch counts as one load. Most requests need no other, and should not queue to pin the cache.
        self.held.loads += if self.held.loads == 0 {
            1
        } else {
            batch.items().max(1)
        };
        let mut searches = std::mem::take(&mut self.searches);
        searches.run(self.executed as u64, || {
            self.add_pipeline(session, &mut batch, self.executed + length) as u64
        });
        self.searches = searches;
        if Threshold::CommandLoads.is_exceeded(self.held.loads, LOADS_UNHELD)
            && self.held.cache.is_none()
        {
            self.held.cache = worker.node.engine().hold_cache().await;
        }
        worker.share_load(&batch);
        worker.node.load_with(database, key, batch).await;
        // A few large values fill the cache too, and would displace each other.
        if self.held.loads > 1 && worker.node.keyspace.has_large_record(database, key) {
            self.held.loads += LOADS_UNHELD;
        }
    }

    /// Adds the keys of the requests from this offset of the input on. Gives the offset where it has stopped.
    fn add_pipeline(
        &self,
        session: &Session,
        batch: &mut LoadBatch<'_>,
        mut offset: usize,
    ) -> usize {
        let (mut request, limits) = (Request::default(), self.limits(session));
        let end = self.input.len().min(offset + AHEAD_BYTES);
        while !batch.is_full()
            && let Some(rest) = self.input.get(offset..end)
            && let Ok(Progress::Complete { consumed }) =
                RequestReader::new().next(rest, &limits, &mut request)
        {
            let argv = request.argv(rest);
            if resolve(argv).is_some_and(|command| command.is(Trait::SelectsDatabase)) {
                break;
            }
            self.add_keys(session.database, batch, argv, session.quorum, true);
            offset += consumed;
        }
        offset
    }

    /// Adds the keys of the requests that wait for a retry.
    pub(super) fn add_retried(&self, batch: &mut LoadBatch<'_>) {
        for (span, database) in self.pending.to_retry() {
            if !batch.is_full()
                && let Some(asked) = self.input.get(span.asked_from..span.asked_to)
                && let Some((request, _)) = parse_first(asked)
            {
                self.add_keys(
                    database,
                    batch,
                    request.argv(asked),
                    Quorum::default(),
                    false,
                );
            }
        }
    }

    /// `may_batch`: if the request is a read, it will join the pipeline's batch of reads if it can.
    fn add_keys(
        &self,
        database: Database,
        batch: &mut LoadBatch<'_>,
        argv: Argv<'_>,
        quorum: Quorum,
        may_batch: bool,
    ) {
        let (plane, keyspace) = (self.worker.plane.borrow(), &self.worker.node.keyspace);
        add_cold_keys(batch, database, argv, |command, key| {
            if plane.routing.alone || self.is_local {
                return Some(0);
            }
            let has_shortcut = may_batch && plane.may_batch_reads();
            let runs_here = plane.runs_here(command, keyspace.partition_of(key));
            runs_here.then(|| plane.loading_owners(command, key, quorum, has_shortcut))
        });
    }
}
