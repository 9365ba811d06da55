//! Spreads and applies cluster-wide settings, policies and users.
//!
//! A command on any node can change them. Each is a last-writer-wins register (a *fact*) that is saved and gossiped.

use std::sync::Arc;

use super::{Control, gossip_bytes};
use crate::commands::acl;
use crate::membership::staged::least_w_fact;
use crate::membership::{Change, Input, ItemKey, LifecycleInput, Message, Namespace};
use crate::node::clients::fence::Fence;
use crate::node::clients::functions::PART_PREFIX;
use crate::node::control::activation::active_fact;
use crate::node::control::settings::{DATABASES, FactUpdate, StampedUpdate, database_count};
use crate::node::search::learn_indexes;
use crate::peer::FrameKind;
use crate::protocol::rebalance::PROGRESS_PREFIX;
use crate::types::{Database, Hlc};

impl Control {
    /// At startup, applies the saved facts. If there are none and this node has just created the cluster (`begins`),
    /// gossips the node's configuration as the first facts.
    pub(super) fn load_facts(&mut self, begins: bool) {
        self.node.facts.listen();
        // Facts are saved outside the commit log, from which hybrid time has resumed.
        let stamps = self.gossip.state().facts().iter().map(|(_, it)| it.stamp.0);
        let _ = self.node.observe(stamps.max().unwrap_or_default());
        let facts = self.gossip.state().facts();
        if facts.iter().any(|(name, _)| is_shared(name)) {
            self.add_databases();
            self.learn(Namespace::ALL);
            self.node.search.begin_warming();
        } else if begins {
            self.publish_facts(self.node.first_facts());
            self.activate_at_once();
        } else {
            self.await_settings();
        }
    }

    /// Adopts a higher number of databases from the configuration of a single node. With peers that would be unsafe:
    /// one that has not heard of it would report the keys of the new databases as absent.
    fn add_databases(&mut self) {
        let state = self.gossip.state();
        let wanted = self.node.config.load().client.databases;
        // The default may only mean that the setting was left out.
        if wanted != Database::CLASSIC_COUNT
            && state.members().present().count() == 1
            && database_count(state.facts()).is_some_and(|it| it < wanted)
        {
            self.publish_facts(vec![(DATABASES.into(), wanted.to_string().into())]);
        }
    }

    /// Gossips the facts that commands have set.
    pub(super) fn facts_ticked(&mut self) {
        let (updates, stamped, ticket) = self.node.facts.take();
        let has_changes = !(updates.is_empty() && stamped.is_empty());
        if !stamped.is_empty() {
            self.publish_stamped(stamped);
        }
        if !updates.is_empty() {
            self.publish_facts(updates);
            if self.links.is_empty() && self.node.routing().alone {
                self.activate_at_once();
            }
        }
        if has_changes {
            self.node.facts.kept(ticket);
        }
        let partners = std::mem::take(&mut *self.node.facts.turns.partners.lock());
        let summary = Message::Summary(self.gossip.state().summary());
        for to in partners.into_iter().filter(|_| !self.memory.lags()) {
            self.links
                .send(to, FrameKind::GOSSIP, &gossip_bytes(&summary));
        }
    }

    /// Shows the workers the hash of all that a change can depend on. That must have taken effect.
    pub(super) fn publish_hash(&self) {
        let items = self.gossip.state().fingerprints().iter();
        let shared =
            items.filter(|(key, _)| !matches!(key, ItemKey::Fact(name) if !is_shared(name)));
        let hash = shared.fold(0, |sum, (_, fingerprint)| sum ^ fingerprint);
        self.node.facts.turns.set_hash(hash);
    }

    /// Saves and gossips the changes that no later one has overtaken.
    fn publish_stamped(&mut self, updates: Vec<StampedUpdate>) {
        let change = |(name, fact)| Input::Changed(Change::FactStamped(name, fact));
        self.gossip_all(updates.into_iter().map(change));
    }

    /// Gossips that clients of this node have lowered W. The other members then keep their tombstones while it is
    /// unreachable, because it may be acknowledging writes.
    pub(super) fn announce_least_w(&mut self) {
        let (floors, me) = (&self.node.keyspace.floors, self.node.id);
        let chosen = floors.chosen_w_below(self.node.routing().w);
        let announced = floors.announced_ws.lock().get(&me).copied();
        // The writes of an earlier incarnation may be undelivered until a barrier has succeeded.
        if chosen != announced && (chosen.is_some() || !floors.horizon.lock().is_held()) {
            self.set_fact(least_w_fact(me, chosen));
        }
    }

    /// Activates the strong policies without a round, because no other node can hold an earlier write.
    fn activate_at_once(&mut self) {
        let activation = &self.node.facts.activation;
        if activation.is_pending() {
            let fact = active_fact(&activation.versions());
            self.publish_facts(vec![fact]);
        }
    }

    /// Timestamps, saves and gossips these facts.
    pub(super) fn publish_facts(&mut self, facts: Vec<FactUpdate>) {
        let node = Arc::clone(&self.node);
        let mut hlc = Hlc::default();
        self.gossip_all(facts.into_iter().map(|(name, value)| {
            // A function library can span several facts. Its parts follow its first fact, and share that timestamp.
            if !name.starts_with(PART_PREFIX.as_bytes()) {
                hlc = node.keyspace.clock.stamp(node.clock.wall());
            }
            Input::Changed(Change::FactSet { name, value, hlc })
        }));
    }

    /// Applies the facts of the namespaces that have changed.
    pub(super) fn learn(&mut self, changed: impl IntoIterator<Item = Namespace>) {
        let state = self.gossip.state();
        let facts = state.fingerprints().iter();
        let facts = facts.filter(|(key, _)| matches!(key, ItemKey::Fact(name) if is_shared(name)));
        let summary = facts.fold(0, |sum, (_, fingerprint)| sum ^ fingerprint);
        for namespace in changed {
            match namespace {
                Namespace::Users => self.node.edit_users(acl::catalog()).learn(state.facts()),
                Namespace::Functions => self.node.functions.learn(state.facts()),
                Namespace::Indexes => learn_indexes(&self.node, state.facts()),
                Namespace::Policies | Namespace::Settings => {
                    Fence(&self.node).learn(state.facts());
                    self.node.learn(state.facts(), summary);
                }
            }
        }
        self.node.facts.set_summary(summary);
        let auto_join = self.node.config.load().cluster.auto_join;
        if std::mem::replace(&mut self.auto_join, auto_join) != auto_join {
            self.live(LifecycleInput::AutoJoinSet(auto_join));
        }
    }

    /// Turns documents off on a node that has no facts and did not create its cluster.
    fn await_settings(&self) {
        let _one_at_a_time = self.node.changing.lock();
        let mut config = self.node.config.load().as_ref().clone();
        config.cluster.documents = false;
        self.node.apply(config);
    }
}

/// Whether a fact applies to the whole cluster. The others hold one node's rebalance progress.
pub(super) fn is_shared(name: &[u8]) -> bool {
    !name.starts_with(PROGRESS_PREFIX)
}
