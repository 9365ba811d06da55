//! Regroups the writes of a pipeline that has had to wait (`replication/pipeline/regroup.rs`).
//!
//! The connection only reorders its input, so each request takes its usual path, and waits as any other would.
//! `Socket::reply` restores the order of the replies.

use super::Pipeline;
use crate::commands::resolve;
use crate::replication::regroup;
use crate::session::{ReplyMode, ReplyOrder, Session};
use crate::types::threshold::Threshold;

/// The most input that is regrouped at once. It bounds the replies that are kept.
const REGROUPED_BYTES_MAX: usize = 256 << 10;

impl Pipeline {
    /// Call it between two batches of a client's own pipeline, once all replies so far have left.
    pub fn regroup(&mut self, session: &mut Session) {
        if !std::mem::take(&mut self.has_stopped_write) || !self.may_regroup(session) {
            return;
        }
        debug_assert!(self.output.is_empty() && self.pending.is_empty());
        let policies = self.worker.node.keyspace.policies.load();
        let (mut spans, mut end) = (Vec::new(), self.executed);
        let unexecuted = self.input.len() - self.executed;
        let requests =
            self.upcoming(Threshold::RegroupedBytes.limit(unexecuted, REGROUPED_BYTES_MAX));
        let order = regroup(requests.map_while(|(request, length)| {
            let argv = request.argv();
            let command = resolve(argv).filter(|it| it.spec.fits(argv.len()))?;
            spans.push(end..end + length);
            end += length;
            // Strong keys keep the order of their pipeline.
            let is_strong = command.keys(argv).any(|key| policies.is_strong(key));
            (!is_strong).then_some((command, request))
        }));
        // A longer group is noted even if its order stays, so that its next wait does not search it again.
        if order.len() < 3 {
            return;
        }
        let mut regrouped = Vec::new();
        for position in &order {
            let request = spans
                .get(*position)
                .and_then(|it| self.input.get(it.clone()));
            regrouped.extend_from_slice(request.expect("the request was parsed there"));
        }
        let replaced = self.executed..self.executed + regrouped.len();
        self.input.splice(replaced, regrouped);
        session.reply_order = Some(Box::new(ReplyOrder::new(order)));
    }

    /// False where the client was promised one order or is shown it, and in the states that apply to one command.
    fn may_regroup(&self, session: &Session) -> bool {
        let node = &self.worker.node;
        session.reply_order.is_none()
            && session.reply_mode == ReplyMode::On
            && session.quorum_once.is_none()
            && session.queue.is_none()
            && !session.is_tracking
            && !node.monitors.is_monitored()
            && node.keyspace.partition_count() > 1
            && !node.config.load().client.has_strict_pipelines
    }
}
