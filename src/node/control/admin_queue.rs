//! The queue of operator requests for the control task.
//!
//! A command queues a cluster change here, and blocks until the control task replies.

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::session::Mandate;
use crate::types::NodeId;

/// Part of the refusal of a change that needs a plan, such as replacing an unreachable member. `dynamo admin` looks for
/// it.
pub const NEEDS_REVIEW: &str = "Stage without NOW and review RING PLAN";

/// A change to one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The node gets partitions.
    Join,
    /// The node hands over its partitions.
    Leave,
    /// The node replaces the given one, which leaves.
    Replace(NodeId),
    /// Its share of the load, in thousandths.
    Weight(u32),
    /// Its failure domain.
    Zone(String),
}

/// What an operator asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminRequest {
    /// Stages a change.
    Stage {
        /// The affected node.
        node: NodeId,
        /// The change.
        wanted: Wanted,
        /// Plans and commits this change at once, without other staged changes.
        now: bool,
        mandate: Mandate,
    },
    /// Computes the plan for the staged changes.
    Plan,
    /// Commits the plan of this hash.
    Commit { hash: String, mandate: Mandate },
    /// Discards the staged changes.
    Clear,
    /// Drains a member's seats, or undrains it.
    Drain(NodeId, bool),
    /// Drains this node for a shutdown, until its next start.
    Stop,
    /// Declares a member lost, with any data that only it held.
    Lost(NodeId),
}

/// One member in a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Planned {
    /// Its name.
    pub name: String,
    /// Its failure domain.
    pub zone: String,
    /// Its share of the load, in thousandths.
    pub weight: u32,
    /// Partitions that it owns now.
    pub before: u64,
    /// Partitions that it will own.
    pub after: u64,
}

/// Partitions that one member gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moved {
    /// Its name.
    pub to: String,
    /// The member that it replaces as owner. Empty if the number of copies grows.
    pub from: String,
    /// The partition numbers.
    pub partitions: Vec<u16>,
}

/// What a commit would do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Identifies the plan to COMMIT.
    pub hash: String,
    /// The numbers of the present layout and the next.
    pub layouts: (u64, u64),
    /// Descriptions of the staged changes.
    pub staged: Vec<String>,
    /// The members of either layout.
    pub members: Vec<Planned>,
    /// Every transfer.
    pub transfers: Vec<Moved>,
    /// What an operator should know.
    pub warnings: Vec<String>,
}

/// The result of a request. The error is the client's reply.
pub type Answer = Result<Option<Box<Plan>>, String>;

/// The queue of operator requests.
#[derive(Debug, Default)]
pub struct AdminQueue {
    asked: Mutex<Vec<(AdminRequest, oneshot::Sender<Answer>)>>,
    wake: Notify,
}

impl AdminQueue {
    /// Queues a request and waits for its result.
    pub async fn ask(&self, request: AdminRequest) -> Answer {
        let (answer, wait) = oneshot::channel();
        self.asked.lock().push((request, answer));
        self.wake.notify_one();
        let gone = |_| Err("ERR the node is stopping; nothing was changed".to_owned());
        wait.await.unwrap_or_else(gone)
    }

    /// Takes all queued requests.
    pub fn take(&self) -> Vec<(AdminRequest, oneshot::Sender<Answer>)> {
        std::mem::take(&mut self.asked.lock())
    }

    /// Waits for a request.
    pub async fn some(&self) {
        self.wake.notified().await;
    }
}
