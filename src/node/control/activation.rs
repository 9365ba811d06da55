//! Which strong policies are active, and this node's part in activating the others (`protocol::activation`).
//!
//! The *version* of a strong prefix is a hash of the facts of that prefix and of all longer ones, with their stamps.
//! One more fact lists the active versions. So a policy that was removed or overridden in between, even on a node that
//! was cut off, is pending again.
//!
//! A policy is *pending* until the ordinary writes from before it have reached the disks of all owners. One node, the
//! *leader*, gets there by giving each member one task after another.
//!
//! A *fact* is a gossiped last-writer-wins register, and its *stamp* is the time and node of its last write. The
//! control task passes the facts to `learn`. The leader's polls arrive at `activation_report`. The *driver*
//! (`repair/activation.rs`) takes each task from `open_task`, runs it and calls `finish`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::settings::{FactUpdate, POLICY};
use crate::engine::{Conflict, Policy};
use crate::membership::{Fact, Facts};
use crate::node::Node;
use crate::protocol::activation::{Basis, Report, Task};
use crate::types::{ColdCollect as _, ColdSort as _};

/// The fact that lists the active versions, in 8 bytes each.
const ACTIVE: &[u8] = b"strong/active";

/// The facts of the strong policies.
pub fn strong_facts(facts: &Facts) -> impl Iterator<Item = (&Bytes, &Fact)> {
    // `Lww` is only the fallback for an unknown conflict mode, which does not matter here.
    let is_strong =
        |fact: &Fact| Policy::parse(&String::from_utf8_lossy(&fact.value), Conflict::Lww).strong;
    facts
        .iter()
        .filter(move |(name, fact)| name.starts_with(POLICY) && is_strong(fact))
}

/// The fact which says that these versions are active.
pub fn active_fact(versions: &[u64]) -> FactUpdate {
    (
        Bytes::from_static(ACTIVE),
        versions.iter().flat_map(|it| it.to_le_bytes()).collect(),
    )
}

/// The version of the policy whose fact has this name. Longer prefixes count because they override it for some keys.
fn version_of(facts: &Facts, name: &[u8]) -> u64 {
    let covered = facts.iter().filter(|(other, _)| other.starts_with(name));
    covered.fold(0, |hash, (name, fact)| {
        let (hlc, node) = fact.stamp;
        let parts: [&[u8]; 4] = [
            name,
            &fact.value,
            &hlc.0.to_le_bytes(),
            &node.0.to_le_bytes(),
        ];
        parts
            .iter()
            .fold(hash, |hash, part| xxh3_64_with_seed(part, hash))
    })
}

#[derive(Clone, Copy, Debug)]
struct Status {
    version: u64,
    is_active: bool,
}

/// The last task from a leader.
#[derive(Clone, Copy, Debug, Default)]
struct Assignment {
    task: Option<Task>,
    is_done: bool,
}

/// The state that the control task, the commands and the driver share.
#[derive(Debug, Default)]
pub struct Activation {
    by_prefix: Mutex<BTreeMap<Bytes, Status>>,
    /// Whether `by_prefix` has an inactive entry, for readers that take no lock.
    is_pending: AtomicBool,
    assignment: Mutex<Assignment>,
}

impl Activation {
    /// Reads the versions from the facts. The policies must be in effect already.
    pub(super) fn learn(&self, facts: &Facts) {
        let active = facts.get(ACTIVE).cloned().unwrap_or_default();
        let all = strong_facts(facts).map(|(name, _)| {
            let version = version_of(facts, name);
            let is_active = active.as_chunks::<8>().0.contains(&version.to_le_bytes());
            (name.slice(POLICY.len()..), Status { version, is_active })
        });
        let all: BTreeMap<_, _> = all.cold_collect();
        self.is_pending
            .store(all.values().any(|it| !it.is_active), Ordering::Release);
        *self.by_prefix.lock() = all;
    }

    /// Whether some strong policy is not active yet.
    pub fn is_pending(&self) -> bool {
        self.is_pending.load(Ordering::Acquire)
    }

    /// The strong prefixes that are not active yet.
    pub fn pending(&self) -> Vec<Box<[u8]>> {
        let all = self.by_prefix.lock();
        let pending = all.iter().filter(|(_, status)| !status.is_active);
        pending.map(|(prefix, _)| Box::from(&**prefix)).collect()
    }

    /// Whether the facts have a strong policy for exactly this prefix.
    pub fn is_known(&self, prefix: &[u8]) -> bool {
        self.by_prefix.lock().contains_key(prefix)
    }

    /// The version of the prefix's strong policy, if that is active.
    pub fn active_version(&self, prefix: &[u8]) -> Option<u64> {
        let status = *self.by_prefix.lock().get(prefix)?;
        status.is_active.then_some(status.version)
    }

    /// The state of a strong prefix, as commands show it.
    pub fn state(&self, prefix: &[u8]) -> &'static str {
        self.active_version(prefix).map_or("pending", |_| "active")
    }

    pub fn versions(&self) -> Vec<u64> {
        self.by_prefix
            .lock()
            .values()
            .map(|it| it.version)
            .collect()
    }

    /// The task that this node has yet to finish.
    pub fn open_task(&self) -> Option<Task> {
        let Assignment { task, is_done } = *self.assignment.lock();
        task.filter(|_| !is_done && self.is_pending())
    }

    /// Marks a task as done, unless another has replaced it.
    pub fn finish(&self, task: Task) {
        let mut current = self.assignment.lock();
        current.is_done |= current.task == Some(task);
    }

    /// Takes on a task. Repeating the current one, or `None`, keeps its progress.
    fn assign(&self, task: Option<Task>) -> Assignment {
        let mut current = self.assignment.lock();
        if task.is_some() && current.task != task {
            *current = Assignment {
                task,
                is_done: false,
            };
        }
        *current
    }
}

/// Answers the leader's poll, which may bring a new task. The report has the `Basis` on which all members must agree,
/// and the first obstacle that keeps this node from taking part.
pub fn activation_report(node: &Node, task: Option<Task>) -> Report {
    let (activation, routing) = (&node.facts.activation, node.routing());
    let Assignment { task, is_done } = activation.assign(task);
    // Read the versions before `is_unsaved`, which the control task sets before it applies a fact. So an unsaved
    // version is never reported without that obstacle.
    let versions = activation.versions();
    let present = routing.nodes.iter().filter(|it| !it.gone);
    let mut members: Vec<_> = present.map(|it| it.id).collect();
    members.cold_sort();
    let is_unsaved = node.facts.is_unsaved();
    // During a change, writes already go to a newer layout than the one that reads use.
    let is_changing_layout = !routing.has_layout() || routing.layout != routing.written;
    let is_rebuilding = !node.rebuild_state.lacking(&routing).is_empty();
    // The old connection of a restarted peer may still deliver writes. This call also tells it to close.
    let has_old_link = node.keyspace.floors.retirement.connected_actors().is_none();
    let obstacles = [
        (node.disk.is_none(), "has no disk"),
        (is_unsaved, "cannot save the cluster's state"),
        (is_changing_layout, "is changing its layout"),
        (is_rebuilding, "is rebuilding"),
        (
            has_old_link,
            "is still connected to a process that has ended",
        ),
    ];
    let obstacle = obstacles.into_iter().find(|(applies, _)| *applies);
    Report {
        actor: node.keyspace.incarnation(),
        basis: Basis {
            versions,
            layout: routing.layout,
            members,
        },
        has_disk: node.disk.is_some(),
        obstacle: obstacle.map(|(_, text)| text.to_owned()),
        task,
        is_done,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Hlc, NodeId};

    #[test]
    fn a_change_under_a_strong_prefix_makes_only_that_prefix_pending() {
        let (activation, mut facts, mut time) = (Activation::default(), Facts::default(), 0);
        let mut set = |(name, value): FactUpdate| {
            time += 1;
            facts.merge_fact(
                name,
                Fact {
                    stamp: (Hlc(time), NodeId(1)),
                    value,
                },
            );
            activation.learn(&facts);
            [activation.state(b"a:"), activation.state(b"b:")]
        };
        set(("policy/a:".into(), "strong".into()));
        assert_eq!(set(("policy/b:".into(), "strong".into())), ["pending"; 2]);
        // This node may never have seen the policy that the last two changes replace.
        for (name, text) in [
            ("policy/a:x", "lww"),
            ("policy/a:y", ""),
            ("policy/a:", "strong"),
        ] {
            set(active_fact(&activation.versions()));
            assert_eq!(set(("policy/a".into(), "siblings".into())), ["active"; 2]);
            assert!(!activation.is_pending());
            assert_eq!(set((name.into(), text.into())), ["pending", "active"]);
        }
    }
}
