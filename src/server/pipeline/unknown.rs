//! What a client's pipeline does with writes of unknown outcome: it repeats them, or closes the connection.

use super::{Pipeline, first_request};
use crate::commands::repeat::Repeatable;
use crate::config::RepeatWrites;
use crate::replication::{SavedSession, Span};
use crate::resp::reply_length;

impl Pipeline {
    /// Whether `cluster.repeat_writes` lets this request run again, if no owner has a trace of it.
    pub(super) fn may_repeat(&self, span: Span, asked: &SavedSession, has_crashed: bool) -> bool {
        let class = if let Some((queue, watched)) = asked.unit.as_deref() {
            let mut commands = queue.iter().flat_map(|queue| &queue.commands);
            let worst = commands.try_fold(Repeatable::Removal, |worst, command| {
                Some(worst.max(Repeatable::of(command.argv())?))
            });
            worst.filter(|_| watched.is_empty())
        } else {
            let request = self
                .input
                .get(span.asked_from..span.asked_to)
                .and_then(first_request);
            request.and_then(|(request, _)| Repeatable::of(request.argv()))
        };
        class.is_some_and(
            |class| match self.worker.node.config.load().cluster.repeat_writes {
                RepeatWrites::Safe => class == Repeatable::Removal,
                RepeatWrites::Crash => class == Repeatable::Removal || has_crashed,
                RepeatWrites::All => true,
            },
        )
    }

    /// With `client.unknown_outcome = "close"`, drops the first reply that reports an unknown outcome, and all later
    /// ones. Returns whether the connection must close.
    #[inline]
    pub(crate) fn cut_at_unknown_outcome(&mut self) -> bool {
        if !self
            .worker
            .node
            .config
            .load()
            .client
            .closes_on_unknown_outcome
        {
            return false;
        }
        let mut left = self.output.as_slice();
        while !left.starts_with(b"-NOQUORUM W=") && !left.starts_with(b"-NOQUORUM DW=") {
            match reply_length(left).and_then(|length| left.get(length..)) {
                Some(rest) if !rest.is_empty() => left = rest,
                _ => return false,
            }
        }
        let kept = self.output.len() - left.len();
        self.output.truncate(kept);
        true
    }
}
