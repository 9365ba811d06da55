//! `CommandState`: what the running command shares with the write path, besides its keys.
//!
//! A worker runs one command at a time. The state travels with the worker's write batch, which every write can reach,
//! but a group commit neither reads nor clears it.
//!
//! A transaction uses two modes. Its commands first run on copies of their keys, and a *draft* records the changes. The
//! seat then turns those into deltas in a *dry run*, whose writes are captured instead of committed.

use super::events::Event;
use crate::node::transaction::{Captured, Draft};
use crate::protocol::pubsub::Outgoing;

/// The modes and side effects of the command, script or EXEC that a worker is running.
#[derive(Debug, Default)]
pub(crate) struct CommandState {
    /// Set while commands run on a transaction's copies. It records what they do to them.
    pub(crate) draft: Option<Box<Draft>>,
    /// Set from `DryRun::begin` to `DryRun::finish`. It gets the writes in place of the log and the replicas.
    pub(in crate::node) captured: Option<Box<Captured>>,
    /// The keyspace events that the command has emitted. `None` while notifications are off.
    pub(crate) events: Option<Vec<Event>>,
    /// The messages that the command has published in place, for the other nodes.
    pub(crate) pushes: Vec<Outgoing>,
    /// The bytes of all messages that scripts and EXECs have published. It only grows, so a caller compares its values
    /// before and after a command.
    pub(crate) message_bytes: usize,
    /// The writes that have changed nothing visible, including those of dry runs. It only grows too.
    pub(crate) silent_writes: u64,
    /// The memory engine could not make room when it admitted the command. The writes of a script inherit that.
    pub(in crate::node) found_no_room: bool,
    /// A script is running. SORT then orders a set, as in Redis.
    pub(crate) is_in_script: bool,
    /// The server has stopped a script that ran on copies, so the copies must be discarded.
    pub(crate) has_stopped_script: bool,
    /// The reason for the last stop was SCRIPT KILL.
    pub(crate) has_killed_script: bool,
}
