//! Keeps a worker serving while it waits for its disk.
//!
//! During a commit that fsyncs, the worker *runs ahead*: it reads its peers' frames and sends its own, so that reads
//! and the replicas' commits do not wait for this disk.
//!
//! After a slow commit, the disk *lags*, and the worker runs ahead under any durability. A write that W other nodes
//! have is then acknowledged without this node's commit, and this node's copy is not counted.

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use super::Worker;
use crate::engine::storage::wal::commit::SLOW_DISK_US;
use crate::engine::{Committed, WriteBatch};
use crate::node::status::disk_answer::DiskAnswer;
use crate::node::status::phases::{self, Phase};
use crate::replication::PendingReplies;

/// The limit on bytes queued for the next commit. Above it, client writes and peers' operations wait for the disk.
const AHEAD_BYTES_MAX: usize = 8 << 20;

impl Worker {
    /// Whether a commit is likely to wait for the disk.
    #[inline]
    fn commits_wait(&self) -> bool {
        self.disk_lags.get() || self.node.engine().fsyncs_each_group()
    }

    /// Whether the worker goes on during the current commit, and has room for that.
    #[inline]
    pub fn runs_ahead(&self) -> bool {
        self.commits_wait() && self.write_batch.borrow().waiting_bytes() < AHEAD_BYTES_MAX
    }

    /// Commits a group and times it.
    pub(super) async fn commit_group(&self, group: &mut WriteBatch) -> Committed {
        // Large requests take long on any disk.
        if self.spread.is_large(self.number) {
            let began_us = self.node.mono_us();
            let committed = self.node.commit(group).await;
            self.laps.note_commit(began_us, self.node.mono_us());
            return committed;
        }
        let (began_us, has_writes) = (self.node.mono_us(), !group.is_empty());
        let fsyncs = self.node.engine().fsyncs_each_group();
        group.may_block = fsyncs && self.has_one_client(began_us);
        let (committed, answered) = if self.commits_wait() {
            self.commit_while_sending(group, began_us).await
        } else {
            self.commit_with_timer(group, began_us).await
        };
        self.stats.committed();
        if has_writes {
            let now_us = self.node.mono_us();
            self.commit_us.set(now_us - began_us);
            self.laps.note_commit(began_us, now_us);
            let fsync_us = if fsyncs { now_us - began_us } else { 0 };
            self.plane.borrow_mut().pairing.note_fsync(fsync_us);
            self.disk_lags.set(now_us - began_us >= SLOW_DISK_US);
            let answered_us = answered.map_or(now_us, |it| self.node.mono_us_at(it).min(now_us));
            if answered_us >= began_us + SLOW_DISK_US {
                self.node.stats.log_waits.add(began_us, answered_us);
            }
        }
        committed
    }

    /// Whether a single connection waits for the commit, and no reader is likely to come during it.
    fn has_one_client(&self, now_us: u64) -> bool {
        let pairing = &mut self.plane.borrow_mut().pairing;
        pairing.refresh(&self.node, now_us);
        self.waiting.borrow().len() == 1 && !pairing.serves_reads(now_us)
    }

    /// Also returns when the disk has answered, if the commit had to wait for that.
    async fn commit_with_timer(
        &self,
        group: &mut WriteBatch,
        began_us: u64,
    ) -> (Committed, Option<Instant>) {
        let mut commit = pin!(self.node.commit(group));
        self.stats.commits(began_us);
        // Most commits end at once, and allocate no waker.
        let first = std::future::poll_fn(|context| Poll::Ready(commit.as_mut().poll(context)));
        if let Poll::Ready(committed) = first.await {
            return (committed, None);
        }
        let timer = (Arc::clone(&self.stats), began_us);
        let answer = DiskAnswer::new(self.node.clock.clone(), Some(timer));
        let (committed, answered) = answer.of(commit).await;
        (committed, Some(answered))
    }

    async fn commit_while_sending(
        &self,
        group: &mut WriteBatch,
        began_us: u64,
    ) -> (Committed, Option<Instant>) {
        let mut commit = pin!(self.commit_with_timer(group, began_us));
        let mut is_next_wanted = false;
        let committed = loop {
            tokio::select! {
                biased;
                committed = &mut commit => break committed,
                () = self.wanted.notified() => {
                    is_next_wanted = true;
                    tokio::task::yield_now().await;
                    self.fan_out();
                }
            }
        };
        if is_next_wanted {
            self.wanted.notify_one();
        }
        committed
    }

    /// Like [`Self::commit`] for a pass in which this many commands have written. While the disk lags, it also
    /// succeeds once each of them has W copies on other nodes.
    pub async fn commit_or_replicate(
        &self,
        group: u64,
        pending: &PendingReplies,
        writes: usize,
    ) -> bool {
        if !self.disk_lags.get() {
            return self.commit(group).await;
        }
        let replicated = std::future::poll_fn(|context| {
            let mut plane = self.plane.borrow_mut();
            if self.runs_ahead() && pending.is_replicated(&plane, writes) {
                return Poll::Ready(());
            }
            plane
                .wakeups
                .add_for_any_frame(context.waker(), self.node.clock.now());
            self.start_ticker();
            Poll::Pending
        });
        tokio::select! {
            biased;
            is_committed = self.commit(group) => is_committed,
            () = replicated => {
                phases::spend(Phase::Fsync.here(), self.node.mono_us());
                true
            }
        }
    }
}
