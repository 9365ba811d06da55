//! Orders a push before the blocked client that it wakes.
//!
//! The pushing client continues only after the woken client has retried its command. So a client that pushes and then
//! reads sees what it would in Redis, although the other connection runs on another thread.

use std::sync::Arc;

use tokio::sync::oneshot;

/// A token that a woken client holds until it has run its command, and passes to any client that it wakes.
#[derive(Clone, Debug)]
pub struct Turn {
    /// Dropping the last clone closes the channel, which ends the turn.
    _over: Arc<oneshot::Sender<()>>,
}

impl Turn {
    /// Creates a turn, and a receiver that completes when it ends.
    pub fn begin() -> (Self, oneshot::Receiver<()>) {
        let (sender, receiver) = oneshot::channel();
        let over = Arc::new(sender);
        (Self { _over: over }, receiver)
    }

    /// Creates a turn that no client waits for.
    pub fn unawaited() -> Self {
        Self::begin().0
    }
}

/// The wake-up state of a connection.
#[derive(Debug, Default)]
pub(super) enum Invitation {
    /// Not blocked on a key.
    #[default]
    None,
    /// Blocked on a key.
    Awaited,
    /// Woken, but not retried yet.
    Come(Turn),
}

impl Invitation {
    /// Stores a wake-up. Returns false if the client is not blocked.
    pub(super) fn bring(&mut self, turn: &Turn) -> bool {
        let awaited = !matches!(self, Self::None);
        if awaited {
            *self = Self::Come(turn.clone());
        }
        awaited
    }

    pub(super) fn take(&mut self) -> Option<Turn> {
        match std::mem::replace(self, Self::Awaited) {
            Self::Come(turn) => Some(turn),
            Self::Awaited => None,
            Self::None => {
                *self = Self::None;
                None
            }
        }
    }
}
