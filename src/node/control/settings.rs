//! Cluster-wide settings and policies.
//!
//! Each is a register (a *fact*) in `membership::facts`, spread by gossip. This module queues local changes and applies
//! the gossiped values.
//!
//! ```text
//!   CONFIG SET, POLICY ─► queue ─► control task: saved, gossiped ─► learn ─► settings and policies
//!                                         ▲ other nodes
//! ```
//!
//! A setting's fact has the setting's name, and the text that CONFIG GET shows. A policy's fact is named `policy/`
//! followed by the prefix.
//!
//! Each queued change gets a *ticket*, an increasing number. A command waits for its ticket before it replies.
//!
//! Two types have the name `FactQueue`. The one in this file is the queue, with what the node has learned so far.
//! `membership::Facts` holds the gossiped registers themselves.

use std::collections::BTreeSet;
use std::str::from_utf8;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::activation::{Activation, strong_facts};
use super::last_backup::LastBackup;
use super::turns::Turns;
use crate::acl::DEFAULT;
use crate::config::settings::{SETTINGS, Setting};
use crate::config::{Config, POLICIES_MAX, PREFIX_BYTES_MAX, retired};
use crate::engine::Conflict;
use crate::engine::keyspace::policy::{Policies, Policy};
use crate::env::progress::Progress;
use crate::membership::{self, MAX_NAME_BYTES, MAX_POLICIES, Namespace};
use crate::node::Node;
use crate::types::{ColdCollect as _, Database, NodeId, ShellWord};

pub const POLICY: &[u8] = Namespace::Policies.spec().prefix.as_bytes();

// A policy is a fact, with the prefix in its name.
const _: () =
    assert!(PREFIX_BYTES_MAX == MAX_NAME_BYTES - POLICY.len() && POLICIES_MAX == MAX_POLICIES);

/// The reply to a change while [`FactQueue::is_unsaved`].
pub const UNSAVED: &str = "ERR this node cannot save the cluster's state, so the change applies only here and a \
                                  restart would undo it; repeat it on another node";

/// A fact's name and new value. An empty value clears it.
pub type FactUpdate = (Bytes, Bytes);

/// A change whose caller has chosen its timestamp. It has no effect unless that is later than the fact's.
pub type StampedUpdate = (Bytes, membership::Fact);

/// Changes of cluster settings that commands have queued for the control task.
#[derive(Debug)]
pub struct FactQueue {
    /// The changes that the control task has not taken yet.
    queue: Mutex<Queue>,
    /// The last ticket that the control task has handled.
    kept: Progress,
    wake: Notify,
    /// A control task consumes the queue.
    has_consumer: AtomicBool,
    /// The last attempt to save the cluster's state has failed.
    is_unsaved: AtomicBool,
    /// The local configuration has been compared with the cluster's since the start.
    is_compared: AtomicBool,
    /// A hash of the applied registers. It is equal on nodes that agree.
    summary: AtomicU64,
    /// The number of staged changes.
    staged: AtomicU64,
    /// The facts of prefixes that have a policy, or had one.
    policies: Mutex<BTreeSet<Bytes>>,
    pub activation: Activation,
    pub last_backup: LastBackup,
    pub turns: Turns,
}

#[derive(Debug, Default)]
struct Queue {
    facts: Vec<FactUpdate>,
    stamped: Vec<StampedUpdate>,
    last_ticket: u64,
}

impl Default for FactQueue {
    fn default() -> Self {
        Self {
            queue: Mutex::default(),
            kept: Progress::new(0),
            wake: Notify::new(),
            has_consumer: AtomicBool::new(false),
            is_unsaved: AtomicBool::new(false),
            is_compared: AtomicBool::new(false),
            summary: AtomicU64::new(0),
            staged: AtomicU64::new(0),
            policies: Mutex::default(),
            activation: Activation::default(),
            last_backup: LastBackup::default(),
            turns: Turns::default(),
        }
    }
}

impl FactQueue {
    /// Registers the control task as the queue's consumer.
    pub fn listen(&self) {
        self.has_consumer.store(true, Ordering::Release);
    }

    /// Queues changes, and returns the ticket to wait for. Returns `None` if there are no changes, or no control task
    /// (in tests).
    pub fn enqueue(&self, facts: Vec<FactUpdate>) -> Option<u64> {
        self.enqueue_both(facts, Vec::new())
    }

    /// Like [`Self::enqueue`], for changes that bring their own time.
    pub fn enqueue_stamped(&self, stamped: Vec<StampedUpdate>) -> Option<u64> {
        self.enqueue_both(Vec::new(), stamped)
    }

    fn enqueue_both(&self, facts: Vec<FactUpdate>, stamped: Vec<StampedUpdate>) -> Option<u64> {
        let is_empty = facts.is_empty() && stamped.is_empty();
        if is_empty || !self.has_consumer.load(Ordering::Acquire) {
            return None;
        }
        let mut queue = self.queue.lock();
        queue.facts.extend(facts);
        queue.stamped.extend(stamped);
        queue.last_ticket += 1;
        let ticket = queue.last_ticket;
        drop(queue);
        self.wake.notify_one();
        Some(ticket)
    }

    /// Takes the queued changes, plain and stamped, with the ticket to pass to [`Self::kept`].
    pub fn take(&self) -> (Vec<FactUpdate>, Vec<StampedUpdate>, u64) {
        let queue = &mut *self.queue.lock();
        let stamped = std::mem::take(&mut queue.stamped);
        (std::mem::take(&mut queue.facts), stamped, queue.last_ticket)
    }

    /// Records that the control task has applied all changes up to this ticket, and has tried to save them.
    pub fn kept(&self, ticket: u64) {
        self.kept.raise(ticket);
    }

    /// Waits until the control task has tried to save the ticket's changes. `is_unsaved` reports a failure.
    pub async fn until_kept(&self, ticket: u64) {
        self.kept.reached(ticket).await;
    }

    /// Whether the control task has yet to handle a queued change.
    pub fn has_queued(&self) -> bool {
        self.queue.lock().last_ticket > self.kept.get()
    }

    /// Has the control task start a gossip exchange with each of these peers.
    pub fn gossip_with(&self, peers: impl Iterator<Item = NodeId>) {
        self.turns.partners.lock().extend(peers);
        self.wake.notify_one();
    }

    pub fn set_unsaved(&self, is_unsaved: bool) {
        self.is_unsaved.store(is_unsaved, Ordering::Release);
    }

    /// Whether this node holds changes that it could not save. It does not gossip them.
    pub fn is_unsaved(&self) -> bool {
        self.is_unsaved.load(Ordering::Acquire)
    }

    /// Waits for a queued change.
    pub async fn some(&self) {
        self.wake.notified().await;
    }

    /// A hash of all that has taken effect here: the same on nodes that agree.
    pub fn summary(&self) -> u64 {
        self.summary.load(Ordering::Acquire)
    }

    pub fn set_summary(&self, summary: u64) {
        self.summary.store(summary, Ordering::Release);
    }

    /// The number of staged changes.
    pub fn staged(&self) -> u64 {
        self.staged.load(Ordering::Relaxed)
    }

    /// Queues the cluster-wide settings that differ between two configurations.
    pub fn enqueue_settings(&self, before: &Config, now: &Config) -> Option<u64> {
        let changed = shared_settings().filter(|setting| setting.get(before) != setting.get(now));
        self.enqueue(changed.map(|setting| fact_of(setting, now)).collect())
    }

    /// Queues a prefix's new policy, or its removal.
    pub fn enqueue_policy(&self, prefix: &[u8], policy: Option<&Policy>) -> Option<u64> {
        let text = policy.map_or_default(Policy::to_string);
        self.enqueue_policy_text(prefix, text)
    }

    /// Like [`Self::enqueue_policy`], for the [text](Policies::text) of a policy, which can name a merge function.
    pub fn enqueue_policy_text(&self, prefix: &[u8], text: String) -> Option<u64> {
        self.enqueue(vec![policy_fact(prefix, text)])
    }

    /// The strong prefixes in this node's file for which the cluster has never had a policy.
    pub fn ignored_strong_prefixes(&self, config: &Config) -> Vec<String> {
        // Until the cluster's settings have arrived, every prefix would seem to be ignored.
        if !self.is_compared.load(Ordering::Acquire) {
            return Vec::new();
        }
        let policy_facts = self.policies.lock();
        let strong = config.policies.iter().filter(|it| it.strong);
        strong
            .filter(|it| !policy_facts.contains([POLICY, it.prefix.as_bytes()].concat().as_slice()))
            .map(|it| it.prefix.clone())
            .collect()
    }
}

fn shared_settings() -> impl Iterator<Item = &'static Setting> {
    SETTINGS.iter().filter(|setting| setting.shared)
}

/// The setting that a new member needs before it receives a partition.
pub const DATABASES: &str = "client.databases";

/// The name of the fact. A release that does not know it stores and relays it.
pub const FENCE_FACT: &str = "fence";

/// The setting that a new member needs before its first client asks for JSON. A cluster that was created without its
/// fact has it off, whatever the nodes' files say.
const DOCUMENTS: &str = "cluster.documents";

/// The cluster's number of databases, once this node has heard it.
pub fn database_count(facts: &membership::Facts) -> Option<u8> {
    let text = from_utf8(facts.get(DATABASES.as_bytes())?).ok()?;
    text.parse().ok()
}

/// The writer and the user in the name of a user's fact.
pub fn split_user_fact(fact: &[u8]) -> Option<(NodeId, &str)> {
    let prefix = Namespace::Users.spec().prefix;
    let (writer, name) = from_utf8(fact)
        .ok()?
        .strip_prefix(prefix)?
        .split_once('/')?;
    Some((NodeId(u128::from_str_radix(writer, 16).ok()?), name))
}

/// The facts that a new member begins with: the strong policies, `cluster.documents`, the fence, a wait for an import,
/// a number of databases above the default, and the default user, without whose rules it would ask no client or peer
/// for a login.
pub fn joining_facts(
    facts: &membership::Facts,
) -> impl Iterator<Item = (&Bytes, &membership::Fact)> {
    let has_many = database_count(facts).is_some_and(|count| count > Database::CLASSIC_COUNT);
    let is_needed = move |name: &Bytes| {
        *name == DOCUMENTS
            || *name == FENCE_FACT
            || name.starts_with(membership::staged::LOADING_PREFIX)
            || (has_many && *name == DATABASES)
            || split_user_fact(name).is_some_and(|(_, user)| user == DEFAULT)
    };
    let settings = facts.iter().filter(move |(name, _)| is_needed(name));
    settings.chain(strong_facts(facts))
}

/// Whether the cluster's settings have arrived, beyond the [`joining_facts`].
pub fn has_settings(facts: &membership::Facts) -> bool {
    let mut later = shared_settings().filter(|it| ![DATABASES, DOCUMENTS].contains(&it.name));
    later.any(|it| facts.register(it.name.as_bytes()).is_some())
}

fn fact_of(setting: &Setting, config: &Config) -> FactUpdate {
    (setting.name.into(), setting.get(config).into())
}

fn policy_fact(prefix: &[u8], text: String) -> FactUpdate {
    ([POLICY, prefix].concat().into(), text.into())
}

impl Node {
    /// Whether clients see documents and their commands: `cluster.documents` is on.
    pub fn has_documents(&self) -> bool {
        self.config.load().cluster.documents
    }

    /// Checks that a policy for this prefix is within the cluster's limits.
    pub fn check_prefix(&self, prefix: &[u8]) -> Result<(), String> {
        if prefix.len() > PREFIX_BYTES_MAX {
            return Err(format!(
                "ERR a prefix can have at most {PREFIX_BYTES_MAX} bytes"
            ));
        }
        let policy_facts = self.facts.policies.lock();
        if policy_facts.len() >= MAX_POLICIES
            && !policy_facts.contains([POLICY, prefix].concat().as_slice())
        {
            return Err(format!(
                "ERR a cluster can have policies for at most {MAX_POLICIES} prefixes, including deleted ones"
            ));
        }
        Ok(())
    }

    /// This node's settings and policies, as the initial facts of a new cluster.
    pub fn first_facts(&self) -> Vec<FactUpdate> {
        let config = self.config.load();
        // Until this is turned on, each node's own value applies, as it does in a cluster from an earlier release.
        let is_unset =
            |it: &Setting| it.name == "client.when_cut_off" && !config.client.closes_when_cut_off;
        let settings = shared_settings()
            .filter(|it| !is_unset(it))
            .map(|it| fact_of(it, &config));
        let settings = settings.filter(|(_, value)| !value.is_empty());
        let policies = self.keyspace.policies.load();
        let facts = policies
            .iter()
            .map(|(prefix, _)| policy_fact(prefix, policies.text(prefix)));
        settings.chain(facts).collect()
    }

    /// Applies the cluster's settings and policies, and publishes `summary`, which is the hash of `facts`.
    pub fn learn(&self, facts: &membership::Facts, summary: u64) {
        let staged = membership::staged(facts).len() as u64
            + u64::from(membership::staged::is_placement_staged(facts));
        self.facts.staged.store(staged, Ordering::Relaxed);
        self.facts.last_backup.learn(facts);
        // Tombstone GC needs the lowest W that the clients of each member have chosen.
        *self.keyspace.floors.announced_ws.lock() = membership::staged::least_ws(facts);
        let one_at_a_time = self.changing.lock();
        let before = self.config.load_full();
        let config = settings_in(facts, &before);
        let current = self.keyspace.policies.load_full();
        let names = facts.iter().map(|(name, _)| name);
        let policy_facts: BTreeSet<Bytes> = names
            .filter(|name| name.starts_with(POLICY))
            .cloned()
            .cold_collect();
        // If the cluster has never had policies, keep the local ones.
        let policies = if policy_facts.is_empty() {
            (*current).clone()
        } else {
            policies_in(facts, &current)
        };
        *self.facts.policies.lock() = policy_facts;
        // Warn once, when the cluster's settings first arrive. After that, `before` no longer shows this node's file.
        if has_settings(facts) && !self.facts.is_compared.swap(true, Ordering::AcqRel) {
            warn_of_differences(&before, &config, &policies);
            for prefix in self.facts.ignored_strong_prefixes(&self.config.load()) {
                let prefix = ShellWord::new(&prefix);
                tracing::error!(
                    "policy {prefix:#}: the file's STRONG policy is not in effect. Run POLICY SET {prefix:#} STRONG \
                     or remove the section, or this node will refuse to restart"
                );
            }
        }
        if policies != *current {
            // Remember the lowest W of the old policies, under which writes may still be in flight.
            self.replication.write_quorums.note(self);
            self.keyspace.policies.store(Arc::new(policies.clone()));
            if let Err(error) = self.engine().keep_policies() {
                tracing::error!(
                    error,
                    "failed to write the cluster's policies to the commit log"
                );
            }
        }
        if config != *before {
            self.apply(config);
        }
        // This comes last, because a node may report a strong policy only once it is in effect.
        self.facts.activation.learn(facts);
        let active = (!self.facts.activation.is_pending()).then_some(policies);
        let active = Arc::new(active.unwrap_or_default());
        self.keyspace.active_policies.store(active);
        drop(one_at_a_time);
        self.facts.set_summary(summary);
    }
}

/// The configuration `before`, with the cluster's value of each shared setting.
fn settings_in(facts: &membership::Facts, before: &Config) -> Config {
    let mut config = before.clone();
    // A cluster without this fact has documents off, whatever this node's file says.
    config.cluster.documents &= facts.register(DOCUMENTS.as_bytes()).is_some();
    for setting in shared_settings() {
        // An empty value counts too: it turns notifications off.
        let fact = facts.register(setting.name.as_bytes());
        let Some(mut text) = fact.and_then(|it| from_utf8(&it.value).ok()) else {
            continue;
        };
        // The default replaces a retired value, so that the nodes agree whatever their files say.
        if retired::check(setting.name, text).is_some() {
            text = setting.default.trim_matches('"');
        }
        if let Err(reason) = setting.set(&mut config, text) {
            tracing::warn!(
                setting = setting.name,
                text,
                reason,
                "ignoring an invalid cluster setting, possibly from a later version"
            );
        }
    }
    config
}

/// The cluster's policies. An unknown conflict mode from a later release falls back to the one in `held`.
fn policies_in(facts: &membership::Facts, held: &Policies) -> Policies {
    let mut policies = Policies::default();
    for (name, value) in facts.with_prefix(POLICY) {
        let (_, prefix) = name.split_at(POLICY.len());
        let text = String::from_utf8_lossy(value);
        let conflict = held.get(prefix).unwrap_or_default().conflict;
        policies.set_text(prefix, &text, conflict);
        // Parsing drops unknown options, so a policy that had some prints differently.
        let policy = policies.text(prefix);
        if policy != text {
            tracing::warn!(?name, %text, %policy, "a policy has options that this version does not support");
        }
    }
    policies
}

/// Logs both values wherever the local configuration differs from the cluster's.
fn warn_of_differences(file: &Config, cluster: &Config, policies: &Policies) {
    // A setting with its default value was probably not configured, and gets no warning.
    let defaults = Config::default();
    for setting in shared_settings() {
        let (asked, held) = (setting.get(file), setting.get(cluster));
        if asked != held && asked != setting.get(&defaults) {
            let remedy = if setting.mutable {
                "use CONFIG SET to change it on all nodes"
            } else {
                "to change it, restore a backup into a new cluster"
            };
            tracing::warn!(
                "{} = {asked} is configured here, but the cluster's value {held} applies; {remedy}",
                setting.name
            );
        }
    }
    for (prefix, asked) in policies_of(file).iter() {
        let held = policies.get(prefix);
        if held != Some(*asked) {
            let held = held.map_or_else(|| "none".to_owned(), |held| held.to_string());
            tracing::warn!(
                "policy {:?}: {asked} is configured here, but the cluster's policy {held} applies; use POLICY to \
                 change it on all nodes",
                String::from_utf8_lossy(prefix)
            );
        }
    }
}

/// The policies of a configuration.
pub fn policies_of(config: &Config) -> Policies {
    let mut policies = Policies::default();
    for section in &config.policies {
        let conflict = if section.siblings {
            Conflict::Siblings
        } else {
            Conflict::Lww
        };
        let policy = Policy {
            conflict,
            r: section.r,
            w: section.w,
            dw: section.dw,
            ttl_seconds: section.ttl_seconds,
            reads: section.reads,
            writes: section.writes,
            strong: section.strong,
        };
        policies.set(section.prefix.as_bytes(), policy);
    }
    policies
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Engine;
    use crate::engine::Conflict;
    use crate::env::Clock;
    use crate::membership::{Fact, Facts as Registers};
    use crate::types::Hlc;

    fn node() -> Arc<Node> {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        Node::open(config, Clock::System).expect("opens")
    }

    fn merge_all(facts: &mut Registers, at: u64, updates: Vec<FactUpdate>) {
        for (name, value) in updates {
            let stamp = (Hlc(at), NodeId(1));
            facts.merge_fact(name, Fact { stamp, value });
        }
    }

    #[test]
    fn settings_and_policies_propagate_to_another_node() {
        let (founder, other) = (node(), node());
        founder.facts.listen();
        let mut facts = Registers::default();
        merge_all(&mut facts, 1, founder.first_facts());
        other.learn(&facts, 5);
        assert_eq!(other.facts.summary(), 5);
        assert_eq!(*other.config.load(), *founder.config.load());

        let before = founder.config.load_full();
        let mut now = (*before).clone();
        (now.cluster.r, now.client.timeout_seconds) = (1, 9);
        assert_eq!(founder.facts.enqueue_settings(&before, &now), Some(1));
        let policy = Policy {
            conflict: Conflict::Siblings,
            w: Some(3),
            ..Policy::default()
        };
        assert_eq!(
            founder.facts.enqueue_policy(b"cart:", Some(&policy)),
            Some(2)
        );
        let (updates, _, ticket) = founder.facts.take();
        assert_eq!(
            (updates.len(), ticket),
            (2, 2),
            "a time-out is each node's own"
        );
        merge_all(&mut facts, 2, updates);
        other.learn(&facts, 6);
        assert_eq!(other.config.load().cluster.r, 1);
        assert_eq!(other.keyspace.policies.load().get(b"cart:"), Some(policy));

        founder.facts.enqueue_policy(b"cart:", None);
        merge_all(&mut facts, 3, founder.facts.take().0);
        other.learn(&facts, 7);
        assert!(other.keyspace.policies.load().is_empty());
    }

    #[test]
    fn stored_values_that_are_retired_are_dropped() {
        let (node, mut facts) = (node(), Registers::default());
        let mut stored = |at, values: &[(&'static str, &'static str)]| {
            let updates = values.iter().map(|it| (it.0.into(), it.1.into()));
            merge_all(&mut facts, at, updates.collect());
            node.learn(&facts, at);
            node.config.load().client.safe_writes
        };
        let all = [("client.safe_writes", "all"), ("client.safe_pops", "no")];
        assert_eq!(stored(1, &all), crate::config::SafeWrites::All);
        let default = Config::default().client.safe_writes;
        assert_eq!(stored(2, &[("client.safe_writes", "none")]), default);
    }

    #[test]
    fn documents_are_off_in_a_cluster_that_was_created_without_their_setting() {
        let (node, mut facts) = (node(), Registers::default());
        let (documents, older): (Vec<_>, _) =
            (node.first_facts().into_iter()).partition(|(name, _)| name == DOCUMENTS);
        merge_all(&mut facts, 1, older);
        node.learn(&facts, 1);
        assert!(!node.has_documents());
        assert_eq!(joining_facts(&facts).count(), 0);
        merge_all(&mut facts, 2, documents);
        node.learn(&facts, 2);
        assert!(node.has_documents());
        assert_eq!(joining_facts(&facts).count(), 1);
    }

    /// Regression: a new member that had heard only of another user let anyone in as the default one.
    #[test]
    fn a_new_member_begins_with_every_version_of_the_default_user() {
        let mut facts = Registers::default();
        let names = ["1/ann", "1/default", "2/default", "2/not/default"];
        let users = names.map(|it| (format!("user/{it}").into(), "rules".into()));
        merge_all(&mut facts, 1, users.to_vec());
        let first: Vec<_> = joining_facts(&facts).map(|(name, _)| name).collect();
        assert_eq!(first, ["user/1/default", "user/2/default"]);
    }

    /// If the whole policy were ignored, GET would show one sibling, and the next write would discard the others.
    #[test]
    fn the_known_options_of_a_later_policy_apply() {
        let node = node();
        let mut facts = Registers::default();
        for (at, text) in [(1, "siblings ttl=60"), (2, "merge w=3 x=1")] {
            merge_all(&mut facts, at, vec![("policy/cart:".into(), text.into())]);
            node.learn(&facts, at);
        }
        let known = Policy {
            conflict: Conflict::Siblings,
            w: Some(3),
            ..Policy::default()
        };
        assert_eq!(node.keyspace.policies.load().get(b"cart:"), Some(known));
    }

    /// Gossip would silently drop the policy after the client had received OK.
    #[test]
    #[ignore = "second tier: slow"]
    fn a_policy_over_the_limit_is_refused_up_front() {
        let node = node();
        let policy = Policy::default();
        let mut facts = Registers::default();
        for number in 0..MAX_POLICIES {
            let prefix = number.to_string();
            let text = (number > 0).then(|| policy.to_string());
            let update = policy_fact(prefix.as_bytes(), text.unwrap_or_default());
            merge_all(&mut facts, 1, vec![update]);
        }
        assert_eq!(node.check_prefix(b"new"), Ok(()));
        node.learn(&facts, 1);
        assert!(node.check_prefix(b"new").is_err());
        assert_eq!(node.check_prefix(b"7"), Ok(()), "it has one already");
        assert_eq!(node.check_prefix(b"0"), Ok(()), "it had one");
    }

    #[test]
    fn no_ticket_is_issued_without_a_consumer_or_a_change() {
        let node = node();
        assert_eq!(node.facts.enqueue_policy(b"p", None), None);
        node.facts.listen();
        let config = node.config.load_full();
        assert_eq!(
            node.facts.enqueue_settings(&config, &config),
            None,
            "nothing changed"
        );
    }
}
