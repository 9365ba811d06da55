//! The network server: client connections and the socket loops of peer links.
//!
//! - `startup`, `listener`, `simulated`: start a node and accept clients.
//! - `shutdown`, `succession`: stop it gracefully, and hand its seats over.
//! - `connection`, `socket`, `pipeline`: a client connection, its I/O and its requests.
//! - `multi_node`, `subrequests`: commands that are made of other requests.
//! - `transaction`: transactions across partitions.
//! - `dialler`, `peers`, `forwarded`: peer links and the commands that peers forward.
//! - `retry`, `suspend`: the waits that both kinds of command share.
//! - `lost_writes`: the outcome of writes whose seat has failed.
//! - `housekeeping`, `idle_clients`: periodic tasks.
//! - `eviction`, `disk_limit`: eviction at the memory limit in a cluster, and at the disk limit.
//! - `snapshot`: snapshots of the cluster, for backups and exports.
//! - `pubsub`, `registration`: published messages that a node has missed, and the quorum for its own.
//! - `tracking`: client-side caching between nodes.
//! - `watch`: WATCH at a node that is not yet seated.

pub mod connection;
mod copies;
mod dialler;
mod disk_limit;
mod eviction;
mod forwarded;
mod housekeeping;
mod idle_clients;
mod index_eviction;
mod key_count;
pub mod listener;
mod lost_writes;
mod multi_node;
mod peers;
mod pipeline;
mod pubsub;
mod registration;
mod retry;
pub mod shutdown;
#[cfg(feature = "simulation")]
pub mod simulated;
mod snapshot;
mod socket;
mod startup;
mod subrequests;
mod succession;
mod suspend;
mod tracking;
mod transaction;
mod watch;
mod withheld;

use std::sync::Arc;
use std::sync::atomic::Ordering;

pub use listener::{Bound, Server};
pub use startup::{EnterError, take_part};
pub use startup::{check_identity, enter_or_rejoin};

use crate::node::Node;
use crate::node::clients::tracking::stop_tracking;
use crate::session::{ClientHandle, Gauge, Session};
use crate::types::WallMs;

/// Creates the session of a new client.
fn welcome(node: &Node, handle: Arc<ClientHandle>) -> Session {
    let open = node.is_open();
    if open {
        handle.stranger_ms.store(0, Ordering::Relaxed);
    }
    Session::new(handle, open)
}

/// Unregisters a connection that has ended. Yields in between, because it may have a million subscriptions.
async fn unregister_connection(node: &Node, session: &mut Session) {
    crate::commands::audit::disconnected(node, session);
    stop_tracking(node, session);
    while unsubscribe_some(node, session) {
        tokio::task::yield_now().await;
    }
    let id = session.handle.id;
    node.monitors.remove(id);
    node.clients.remove(id);
}

/// Ends some subscriptions of a client that leaves. False: it has none left.
fn unsubscribe_some(node: &Node, session: &mut Session) -> bool {
    /// This many take about a millisecond.
    const AT_A_TIME: usize = 1_000;
    let id = session.handle.id;
    for _ in 0..AT_A_TIME {
        if let Some(channel) = session.channels.pop_first() {
            node.pubsub.unsubscribe(&channel, id);
        } else if let Some(pattern) = session.patterns.pop_first() {
            node.pubsub.punsubscribe(&pattern, id);
        } else if let Some(channel) = session.shard_channels.pop_first() {
            node.pubsub.sunsubscribe(&channel, id);
        } else {
            return false;
        }
    }
    true
}

/// Copies the session's state to its shared handle after each batch, for CLIENT LIST and the idle checks.
fn publish_state(session: &Session, query_bytes: usize, now: WallMs) {
    let handle = &session.handle;
    handle.active_ms.store(now.0, Ordering::Relaxed);
    handle
        .database
        .store(session.database.index(), Ordering::Relaxed);
    if session.authenticated {
        handle.stranger_ms.store(0, Ordering::Relaxed);
    } else if handle.stranger_ms.load(Ordering::Relaxed) == 0 {
        handle.stranger_ms.store(now.0, Ordering::Relaxed);
    }
    handle
        .query_bytes
        .store(query_bytes as u64, Ordering::Relaxed);
    let queued = session
        .queue
        .as_ref()
        .map_or(-1, |queue| queue.commands.len() as i64);
    handle.queued.store(queued, Ordering::Relaxed);
    handle
        .gauges
        .set(Gauge::Watching, (!session.watched.is_empty()).into());
}
