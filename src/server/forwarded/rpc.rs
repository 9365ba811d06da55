//! Dispatches a peer's RPCs (`replication::rpc`) to their handlers.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;

use super::Forwarded;
use super::backpressure::Serving;
use super::batch::Ran;
use super::session::protocol_of;
use crate::commands::dispatch::Ended;
use crate::commands::is_listing;
use crate::engine::WriteBatch;
use crate::env::task;
use crate::node::backup::SnapshotSteps;
use crate::node::clients::message_bus::Bus;
use crate::node::control::turns;
use crate::node::search;
use crate::node::status::phases;
use crate::protocol::transaction::Key;
use crate::repair::gc::replication_barrier::Barrier;
use crate::repair::partition_sync::superseded;
use crate::repair::{RepairError, writers};
use crate::replication::rpc::{self, Lane, Raw, Request, RpcError};
use crate::replication::{ForwardedRequest, load_ahead};
use crate::resp::{Protocol, Reply, too_long_error};
use crate::search::Definition;
use crate::server::multi_node::optimistic_read;
use crate::server::{
    copies, disk_limit, eviction, index_eviction, key_count, lost_writes, transaction, watch,
};
use crate::session::Session;
use crate::version::wire::codec::decode;

fn words(forwarded: &ForwardedRequest) -> SmallVec<&[u8], 4> {
    forwarded.words.argv().iter().collect()
}

/// Each published message is a request, so it skips the search of the catalog and the copy of its words.
fn is_push(forwarded: &ForwardedRequest) -> bool {
    forwarded.words.argv().get(0) == rpc::PushMessage::NAME.first().copied()
}

/// Whether a transaction can send this request while it holds locks, for which the other commands may be waiting. It
/// does so to list keys, to count subscribers and to publish.
pub(super) fn is_sent_under_locks(forwarded: &ForwardedRequest) -> bool {
    let name = || forwarded.words.argv().get(0);
    if forwarded.inner {
        let names = [
            rpc::PushMessage::NAME,
            rpc::Audience::NAME,
            rpc::Count::NAME,
            rpc::ClientMaps::NAME,
        ];
        names.iter().any(|it| name() == it.first().copied())
    } else {
        forwarded.local && name().is_some_and(is_listing)
    }
}

impl Forwarded {
    /// The declared lane of an RPC, unless it would have to wait in its batch.
    pub(super) fn lane(&self, forwarded: &ForwardedRequest) -> Lane {
        if is_push(forwarded) {
            return Lane::Batch;
        }
        let (node, words) = (&self.worker.node, words(forwarded));
        match Lane::of(&words) {
            Lane::BatchOrTask => match Request::decode(&words) {
                Ok(Request::Fingerprint(it))
                    if !it.is_local && watch::may_be_stale(node, forwarded.database, &it.key) =>
                {
                    Lane::Task
                }
                _ => Lane::Batch,
            },
            lane => lane,
        }
    }

    /// Serves an internal request. Its writes are committed before it is answered.
    pub(super) fn run_rpc(
        &self,
        forwarded: &ForwardedRequest,
        write_batch: &mut WriteBatch,
        output: &mut Vec<u8>,
    ) -> Ran {
        let entries = write_batch.entries;
        let mut reply = Reply::new(output, protocol_of(forwarded));
        let argv = forwarded.words.argv();
        let cold = if is_push(forwarded)
            && let Some(Ok(push)) = argv.get(1).map(decode)
        {
            match argv.get(2).map(decode).transpose() {
                Ok(address) => {
                    let receivers = Bus(&self.worker.node).pushed(push, address);
                    rpc::PushMessage::reply(&receivers, &mut reply);
                }
                Err(_) => reply.error("ERR the address of a message is malformed"),
            }
            None
        } else {
            let words: Vec<Box<[u8]>> = argv.iter().map(Box::from).collect();
            let node = &self.worker.node;
            rpc::answer(node, write_batch, forwarded.database, &words, &mut reply)
        };
        let ended = match cold {
            Some((database, key)) => Ended::Load(database, key),
            None => Ended::Replied,
        };
        Ran {
            digest: None,
            ended,
            wrote: write_batch.entries != entries,
            refused: false,
        }
    }

    /// Serves an RPC in a task of its own.
    pub(super) fn spawn_rpc(self: &Rc<Self>, forwarded: ForwardedRequest) {
        // Counted before its task starts, so that no farewell declines a step that will run.
        let is_step = words(&forwarded).starts_with(rpc::Transaction::NAME);
        let serving = is_step.then(|| Serving::begin(&self.worker.node));
        let this = Rc::clone(self);
        let answer = async move {
            let mut output = Vec::new();
            let mut reply = Reply::new(&mut output, protocol_of(&forwarded));
            if let Err(error) = this.serve(&forwarded, &mut reply).await {
                reply.error(&format!("ERR {error}"));
            }
            drop(reply);
            this.send(forwarded.number, &output);
            drop(serving);
        };
        task::local("rpc", phases::timed(answer));
    }

    /// The large handlers are boxed, so that the task of a transaction step stays small.
    async fn serve(
        &self,
        forwarded: &ForwardedRequest,
        out: &mut Reply<'_>,
    ) -> Result<(), RepairError> {
        let (worker, node) = (&self.worker, &self.worker.node);
        let timeout_ms = node.routing().request_timeout_ms;
        let request = Request::decode(&words(forwarded))?;
        match request {
            Request::Transaction((terms, steps)) => {
                let deadline_us = forwarded.deadline_us(timeout_ms);
                let answers =
                    transaction::serve(worker, terms, steps, deadline_us, forwarded.id).await;
                rpc::Transaction::reply(&answers, out);
            }
            Request::ReadOwned(((database, is_resp3), words)) => {
                let mut session = Session::new(Arc::clone(&self.session.borrow().handle), true);
                session.database = database;
                if is_resp3 {
                    session.protocol = Protocol::Resp3;
                }
                let reply = Box::pin(optimistic_read::serve(worker, session, &words)).await;
                rpc::ReadOwned::reply(&reply, out);
            }
            Request::Snapshot((id, step)) => {
                let answer = SnapshotSteps::new(node, id).run(step).await;
                rpc::Snapshot::reply(&answer, out);
            }
            Request::FlushBounds(()) => rpc::FlushBounds::reply(&worker.flush_bounds().await, out),
            Request::StoreFlush((flush, needs_disk)) => {
                match Box::pin(worker.store_flush(&flush, needs_disk)).await {
                    Ok(promises) => rpc::StoreFlush::reply(&promises, out),
                    Err(error) => out.error(error),
                }
            }
            Request::Search(task) => {
                rpc::Search::reply(&Box::pin(search::serve(node, task)).await, out);
            }
            Request::PrepareIndex(encoded) => {
                let definition = Definition::decode(&encoded).map_err(|_| RpcError::Malformed)?;
                rpc::PrepareIndex::reply(&node.indexes().prepare(&definition), out);
            }
            Request::UseCursor(request) => match node.indexes().answer_cursor(&request) {
                Some(page) if !node.headroom().may_send(&page) => {
                    out.error(too_long_error(page.len()));
                }
                reply => rpc::UseCursor::reply(&reply.map(Box::from), out),
            },
            Request::EvictIndexed(keys) => {
                rpc::EvictIndexed::reply(&Box::pin(index_eviction::serve(worker, keys)).await, out);
            }
            Request::Turn((ticket, step)) => {
                rpc::Turn::reply(&turns::answer(node, ticket, step), out);
            }
            Request::LoadAhead(keys) => {
                load_ahead(node, &keys);
                rpc::LoadAhead::reply(&(), out);
            }
            Request::Ping(()) => rpc::Ping::reply(&(), out),
            Request::FetchMarkers(()) => rpc::FetchMarkers::reply(&node.keyspace.markers(), out),
            Request::SyncPage(page) => {
                let answer = Box::pin(self.repair.answer_offer(self.peer, page)).await?;
                rpc::SyncPage::reply(&Raw(answer), out);
            }
            Request::Writers(keys) => {
                rpc::Writers::reply(&writers::serve(worker, &keys).await?, out);
            }
            Request::Superseded((partition, versions)) => {
                let verdicts = superseded::serve(worker, partition, &versions).await?;
                rpc::Superseded::reply(&verdicts, out);
            }
            Request::Evict(keys) => {
                rpc::Evict::reply(&eviction::serve(worker, self.peer, &keys).await?, out);
            }
            Request::Shrink((ids, kept)) => {
                Box::pin(disk_limit::serve(worker, ids, kept)).await;
                rpc::Shrink::reply(&(), out);
            }
            Request::Receipts(inquiry) => {
                let reports = Box::pin(lost_writes::owner::serve(worker, &inquiry)).await;
                rpc::Receipts::reply(&reports.ok_or(RepairError::Unacknowledged)?, out);
            }
            Request::Deliveries(()) => rpc::Deliveries::reply(&copies::report(node), out),
            Request::Reached(level) => {
                let within =
                    Duration::from_millis(forwarded.quorum.timeout_ms.unwrap_or(timeout_ms));
                let has_reached = Barrier(worker).has_reached(level, within).await;
                rpc::Reached::reply(&has_reached.into(), out);
            }
            Request::Fingerprint(it) => Box::pin(self.watch(forwarded, &it.key, out)).await?,
            Request::RelayedFingerprint(key) => {
                watch::catch_up(worker, key.database, &key.name).await;
                out.raw(&self.load_and_answer(forwarded).await);
            }
            Request::Count(Raw(bitmap)) => {
                key_count::serve(node, forwarded.database, &bitmap, out).await;
            }
            _ => debug_assert!(false, "no handler"),
        }
        Ok(())
    }

    /// Serves a WATCH for which this node may not be the seat.
    async fn watch(
        &self,
        forwarded: &ForwardedRequest,
        key: &[u8],
        out: &mut Reply<'_>,
    ) -> Result<(), RpcError> {
        match watch::ask_seat(&self.worker, &Key::new(forwarded.database, key)).await {
            Some(print) => rpc::Fingerprint::reply(&print?, out),
            None => out.raw(&self.load_and_answer(forwarded).await),
        }
        Ok(())
    }

    /// Runs the handler that a batch would run.
    async fn load_and_answer(&self, forwarded: &ForwardedRequest) -> Vec<u8> {
        let mut output = Vec::new();
        while let Ended::Load(database, key) = self.with_context(|tools| {
            self.run_rpc(forwarded, tools.write_batch, &mut output)
                .ended
        }) {
            self.worker.node.load(database, &key).await;
        }
        output
    }
}
