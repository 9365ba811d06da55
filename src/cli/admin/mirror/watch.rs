//! Finds the changes of the target. They include the mirror's own writes, so each of those is read back.

use super::endpoint::{Endpoint, Refused};
use super::feed::{Changes, Feed};
use crate::cli::client::Client;

/// The lines of INFO for the writes that Redis does not report to a tracking client.
const UNTRACKED: [&str; 9] = [
    "cmdstat_swapdb:",
    "cmdstat_xack",
    "cmdstat_xautoclaim:",
    "cmdstat_xclaim:",
    "cmdstat_xgroup|",
    "cmdstat_xnack:",
    "cmdstat_xreadgroup:",
    "cmdstat_xsetid:",
    "cmdstat_xcfgset:",
];

pub(super) struct Watch {
    /// `None`: the target refuses CLIENT TRACKING, or a Redis refuses INFO.
    feed: Option<Feed>,
    /// The last statistics of those commands, if the target is a Redis.
    untracked: Option<String>,
}

fn untracked_calls(client: &mut Client) -> anyhow::Result<Option<String>> {
    Ok(client
        .call(&["INFO", "commandstats"])?
        .as_bulk()
        .map(|info| {
            let info = String::from_utf8_lossy(info);
            let is_untracked = |line: &&str| UNTRACKED.iter().any(|it| line.starts_with(it));
            info.lines().filter(is_untracked).collect()
        }))
}

impl Watch {
    pub(super) fn open(target: &mut Endpoint<'_>) -> anyhow::Result<Self> {
        let mut client = target.connect()?;
        let untracked = if target.is_dynamo() {
            None
        } else {
            untracked_calls(&mut client)?
        };
        let feed = match Feed::open(client) {
            Ok(feed) => (target.is_dynamo() || untracked.is_some()).then_some(feed),
            Err(error) if error.is::<Refused>() => None,
            Err(error) => return Err(error),
        };
        Ok(Self { feed, untracked })
    }

    /// Whether only a comparison of all keys can find a change.
    pub(super) fn is_blind(&self) -> bool {
        self.feed.is_none()
    }

    /// As [`Feed::take`].
    pub(super) fn take(&mut self, is_final: bool) -> anyhow::Result<Changes> {
        match &mut self.feed {
            Some(feed) => feed.take(is_final && self.untracked.is_none()),
            None => Ok(Changes {
                keys: Vec::new(),
                has_gap: is_final,
                lacks_member: false,
            }),
        }
    }

    /// Whether a write that the feed omits has run since the last call.
    pub(super) fn take_untracked(&mut self, target: &mut Client) -> anyhow::Result<bool> {
        let Some(before) = &mut self.untracked else {
            return Ok(false);
        };
        let now = untracked_calls(target)?.unwrap_or_default();
        Ok(std::mem::replace(before, now) != *before)
    }
}
