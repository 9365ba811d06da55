//! Refuses forwarded writes that are past their deadline (see `replication/link/request_age.rs`).

use std::time::Duration;

use crate::commands::queued;
use crate::commands::registry::Registry;
use crate::env::clock::sleep;
use crate::node::Node;
use crate::replication::ForwardedRequest;
use crate::session::Session;

/// The deadline for both [`is_too_late`] and the router's check under the lock. An EXEC that only reads has none,
/// although the router admits it like a write if it watches keys. `session` is prepared for `request`.
pub(super) fn deadline_of(
    request: &ForwardedRequest,
    session: &Session,
    default_timeout_ms: u64,
) -> Option<u64> {
    let has_effect = || queued(session).any(|(command, _)| command.write || command.publishes);
    (!request.unit || has_effect()).then(|| request.deadline_us(default_timeout_ms))
}

/// Whether this is a write that may no longer begin. A late read does no harm.
pub(super) fn is_too_late(
    request: &ForwardedRequest,
    deadline_us: Option<u64>,
    now_us: u64,
) -> bool {
    if request.inner || deadline_us.is_none_or(|at| now_us <= at) {
        return false;
    }
    if request.unit {
        return true;
    }
    let (registry, argv) = (Registry::get(), request.words.argv());
    let command = argv.get(0).and_then(|name| registry.find(name));
    let subcommand = command.zip(argv.get(1));
    let subcommand = subcommand.and_then(|(command, name)| registry.find_subcommand(command, name));
    command
        .into_iter()
        .chain(subcommand)
        .any(|command| command.write)
}

/// Waits until no node may begin any of these commands. An error for a write that was passed on must not come sooner.
pub(super) async fn wait_out(node: &Node, requests: &[ForwardedRequest]) {
    let default_timeout_ms = node.routing().request_timeout_ms;
    let deadlines = requests
        .iter()
        .map(|request| request.deadline_us(default_timeout_ms));
    let left_us = deadlines.max().unwrap_or(0).saturating_sub(node.mono_us());
    sleep(Duration::from_micros(left_us) + Duration::from_millis(default_timeout_ms / 16)).await;
}
