//! Suspends a connection until its command can continue.
//!
//! What a connection waits for before it goes on with its input: what a command could not do at once, and
//! those who go first.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Connection;
use crate::commands::Wait;
use crate::commands::dispatch::Ended;
use crate::env::clock::sleep;
use crate::env::net::has_ended;
use crate::resp::Reply;
use crate::server::suspend;

/// Whoever puts something in waits so long for those it has invited; one that is stopped holds up nobody
/// for ever.
const TURN_MAX: Duration = Duration::from_secs(1);

impl Connection {
    /// Waits for what a command could not do at once, then answers it.
    pub(super) async fn wait(&mut self, ended: Ended) {
        let handle = Arc::clone(&self.session.handle);
        let blocked = handle.blocked.load(Ordering::Relaxed);
        match ended {
            Ended::Load(database, key) => self.load(database, &key).await,
            Ended::Hold => {
                handle.blocked.store(true, Ordering::Relaxed);
                self.hold_back().await;
                // Whoever has gone in a CLIENT PAUSE may have written anew on another connection, and nothing older comes
                // behind that. Where the disk is behind, who has shut its sending half may have sent all it had: it runs.
                let has_left = self.worker.node.is_paused() && has_ended(&self.stream);
                self.gone |= handle.killed.load(Ordering::Acquire) || has_left;
            }
            Ended::Wait(Wait::Keys(_)) | Ended::Split => {
                self.split(ended == Ended::Split).await;
                // Its duration depends on the number of its parts, so it says nothing about the load.
                self.asked = None;
            }
            Ended::Wait(Wait::Snapshot) => Box::pin(self.send_snapshot()).await,
            Ended::Wait(wait) => {
                handle.unblock.store(0, Ordering::Relaxed);
                handle.blocked.store(true, Ordering::Relaxed);
                let copies = self.copies(&wait).await;
                let start = self.output.len();
                let mut reply = Reply::new(&mut self.output, self.session.protocol);
                let (node, client) = (&self.worker.node, (&self.session, &self.stream));
                suspend::wait(node, client, (wait, copies), &mut reply).await;
                drop(reply);
                self.session.settle_reply(start, &mut self.output);
            }
            // What it waited for was settled with the pass.
            Ended::Again | Ended::Replied | Ended::Close | Ended::Sent => {}
        }
        handle.blocked.store(blocked, Ordering::Relaxed);
    }

    /// Waits a little before a command is tried again that is held back. CLIENT PAUSE may last: the cache is for others
    /// meanwhile, and what has left it is read again.
    pub(super) async fn hold_back(&mut self) {
        (self.loads, self.hold) = (0, None);
        let node = &self.worker.node;
        match self.session.login.paused_until.take() {
            Some(until) => sleep(until.saturating_duration_since(node.clock.now())).await,
            None => node.hold().await,
        }
    }

    /// Lets those go first who have been invited to what this connection has put in.
    pub(super) async fn give_way(&mut self) {
        for over in self.turns.drain(..) {
            // Resolved by the end of the turn, whatever came of it.
            let _ = tokio::time::timeout(TURN_MAX, over).await;
        }
    }
}
