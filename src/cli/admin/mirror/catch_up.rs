//! Makes sure that the mirror's reads show every write that the source has acknowledged (`protocol::snapshot`).

use std::ops::Range;

use anyhow::bail;

use super::endpoint::{Endpoint, accepted};
use crate::cli::admin::backup::call_with_catch_up;
use crate::cli::admin::nodes::on_each;
use crate::cli::admin::progress::{Progress, note};
use crate::cli::client::Client;
use crate::node::backup::NOT_CAUGHT_UP;
use crate::resp::Value;

/// The mirror gives up after failures for this long. A node tries again to deliver its hints every 10 s.
const PATIENCE_MS: u64 = 20_000;

/// A source of release 0.9.0 answers at once, so it is asked this often.
const RETRY_MS: u64 = 250;

/// The outcome of the catch-ups so far.
#[derive(Default)]
pub(super) struct CatchUp {
    /// The last one has succeeded.
    has_passed: bool,
    failure: Option<Failure>,
    /// Why the mirror has stopped waiting. The target may then lack writes.
    pub(super) given_up: Option<String>,
}

/// Attempts that have failed in a row.
struct Failure {
    first_ms: u64,
    last_ms: u64,
}

impl CatchUp {
    /// Whether the last attempt has let the mirror go on.
    pub(super) fn is_settled(&self) -> bool {
        self.has_passed || self.given_up.is_some()
    }

    /// Makes one attempt, and returns whether the mirror may go on. Unless it `may_give_up`, that needs a success.
    pub(super) fn attempt(
        &mut self,
        source: &Endpoint<'_>,
        client: &mut Client,
        may_give_up: bool,
        clock: &Progress,
    ) -> anyhow::Result<bool> {
        let (began_ms, before) = (clock.elapsed_ms(), self.failure.as_ref());
        if self.given_up.is_some() || before.is_some_and(|it| began_ms < it.last_ms + RETRY_MS) {
            return Ok(self.given_up.is_some());
        }
        let reason = find_obstacle(source, client)?;
        if let (Some(reason), None) = (&reason, &self.failure) {
            note(&format!("waiting for the source to catch up: {reason}"));
        }
        self.record(reason, began_ms..clock.elapsed_ms(), may_give_up);
        Ok(self.is_settled())
    }

    /// Takes the outcome of an attempt. `reason` says why it has failed.
    fn record(&mut self, reason: Option<String>, span_ms: Range<u64>, may_give_up: bool) {
        self.has_passed = reason.is_none();
        let before = self.failure.take();
        if let Some(reason) = reason {
            let (first_ms, last_ms) = (before.map_or(span_ms.start, |it| it.first_ms), span_ms.end);
            self.failure = Some(Failure { first_ms, last_ms });
            self.given_up = (may_give_up && last_ms >= first_ms + PATIENCE_MS).then_some(reason);
        }
    }
}

/// Why a read may miss an acknowledged write.
fn find_obstacle(source: &Endpoint<'_>, client: &mut Client) -> anyhow::Result<Option<String>> {
    match call_with_catch_up(client, &[b"RING", b"BACKUP", b"CATCHUP"])? {
        Value::Error(text) if text.starts_with(NOT_CAUGHT_UP) => {
            return Ok(Some(text.replacen(NOT_CAUGHT_UP, "", 1)));
        }
        Value::Error(text) if text.starts_with("ERR ") => {}
        reply => return accepted(reply).map(|_| None),
    }
    // A member runs 0.9.0. Every owner has every write once no member holds one for another.
    let replies = on_each(client, source.access, |it| it.ask(&["RING", "HINTS"]))?;
    if let Some(it) = replies.unanswered.first() {
        return Ok(Some(format!("{} does not answer: {}", it.name, it.why)));
    }
    for (holder, reply) in replies.answered {
        let Some(rows) = reply.as_array() else {
            bail!("unexpected reply to RING HINTS");
        };
        let kinds = ["hints", "missed_keys", "missed_partitions"];
        if let Some(row) = rows
            .iter()
            .find(|row| kinds.iter().any(|it| row.count(it) > 0))
        {
            let owner = row.field("owner").map_or_default(Value::plain);
            return Ok(Some(format!(
                "{holder}: hints or missed keys for {owner} have not been delivered yet"
            )));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records a failed attempt, and returns whether the mirror may go on.
    fn fail(catch_up: &mut CatchUp, span_ms: Range<u64>, may_give_up: bool) -> bool {
        catch_up.record(Some("n2 is full".to_owned()), span_ms, may_give_up);
        catch_up.is_settled()
    }

    #[test]
    fn the_mirror_gives_up_20_s_after_the_first_failed_attempt_began() {
        let catch_up = &mut CatchUp::default();
        assert!(!fail(catch_up, 1_000..11_000, true));
        assert!(!fail(catch_up, 11_250..20_999, true));
        assert!(fail(catch_up, 20_999..21_000, true));
        assert_eq!(catch_up.given_up.as_deref(), Some("n2 is full"));
    }

    #[test]
    fn a_success_renews_the_patience_and_a_fenced_source_never_exhausts_it() {
        let catch_up = &mut CatchUp::default();
        assert!(!fail(catch_up, 0..PATIENCE_MS - 1, true));
        catch_up.record(None, PATIENCE_MS..2 * PATIENCE_MS, true);
        assert!(catch_up.is_settled() && catch_up.given_up.is_none());
        assert!(!fail(catch_up, 2 * PATIENCE_MS..3 * PATIENCE_MS - 1, true));
        assert!(!fail(catch_up, 3 * PATIENCE_MS..9 * PATIENCE_MS, false));
    }
}
