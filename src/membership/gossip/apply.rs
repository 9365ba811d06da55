//! Merges local changes and received items into the gossip state, corrects this node's own entry,
//! and emits the resulting effects, with `Persist` ahead of those that depend on it.

use std::collections::BTreeSet;

use super::super::codec::{self, item_bytes};
use super::super::exchange::MESSAGE_BYTES;
use super::super::facts::Fact;
use super::super::member::default_name;
use super::super::message::Message;
use super::super::state::{Item, ItemKey, MergeOutcome};
use super::{Change, Effect, Gossip, PUSH_GAP_MS, PUSH_TO, Reason, StepRng};
use crate::types::{Actor, ColdCollect as _, MonoMs};

/// How many reported losing layouts are remembered. They are rare, since each takes a commit by an
/// operator or by `auto_join`.
const REPORTED_MAX: usize = 64;

/// The result of merging a batch of items.
#[derive(Default)]
struct Learned {
    changed: BTreeSet<ItemKey>,
    /// The effects to emit after `Persist`.
    deferred: Vec<Effect>,
}

impl Gossip {
    /// Applies a local change.
    pub(super) fn change(
        &mut self,
        now: MonoMs,
        chance: &mut StepRng,
        change: Change,
        effects: &mut Vec<Effect>,
    ) {
        match self.item_of(change) {
            Err((key, reason)) => effects.push(Effect::Refuse { key, reason }),
            Ok(item) if !codec::is_bounded(&item) => effects.push(Effect::Refuse {
                key: item.key(),
                reason: Reason::TooLarge,
            }),
            Ok(item) => {
                if let Item::Member(entry) = &item
                    && entry.id == self.me.id
                {
                    self.me = entry.clone();
                }
                self.learn(now, chance, vec![item], effects);
            }
        }
    }

    /// Converts a local change to an item.
    fn item_of(&self, change: Change) -> Result<Item, (ItemKey, Reason)> {
        let members = self.state.members();
        match change {
            Change::Described(entry) => {
                let known = members.get(self.me.id).unwrap_or(&self.me);
                let mut me = known.clone();
                me.describe_as(&entry);
                me.incarnation = known.incarnation + 1;
                Ok(Item::Member(me))
            }
            Change::Admitted(entry) => Ok(Item::Member(*entry)),
            Change::Advanced { node, status } => {
                let mut entry = members
                    .get(node)
                    .cloned()
                    .ok_or((ItemKey::Member(node), Reason::Unknown))?;
                entry.status = entry.status.max(status);
                Ok(Item::Member(entry))
            }
            Change::FactSet { name, value, hlc } => {
                // The clock should be above every stamp received, but the change must win even if
                // it is not.
                let known = self.state.facts().register(&name);
                let above = known.map_or(hlc, |known| hlc.max(known.stamp.0.next()));
                let stamp = (above, self.me.id);
                Ok(Item::Fact(name, Fact { stamp, value }))
            }
            Change::FactStamped(name, fact) => Ok(Item::Fact(name, fact)),
            Change::LayoutCommitted(layout) => {
                let layouts = self.state.layouts();
                let oldest = layouts.iter().next().map_or(0, |oldest| oldest.number);
                if layout.number < oldest {
                    return Err((ItemKey::Layout(layout.number), Reason::Unknown));
                }
                Ok(Item::Layout(layout))
            }
        }
    }

    /// Merges items and emits the resulting effects.
    pub(super) fn learn(
        &mut self,
        now: MonoMs,
        chance: &mut StepRng,
        items: Vec<Item>,
        effects: &mut Vec<Effect>,
    ) {
        let mut learned = Learned::default();
        for item in items {
            self.merge_and_record(item, &mut learned);
        }
        // Report the other actor first, because persisting replaces it with the current one.
        let other_actor = self.correct_own_entry(&mut learned);
        effects.extend(other_actor.map(Effect::LivedSince));
        let Learned {
            changed,
            mut deferred,
        } = learned;
        let own = self.state.members().get(self.me.id);
        if let Some(status) = own.map(|own| own.status)
            && status.is_removed()
        {
            // The cluster has removed this node, so it stops gossiping. This is unrelated to retired actors.
            self.retired = true;
            deferred.push(Effect::Retire(status));
        }
        if !changed.is_empty() {
            self.persist_and_notify(&changed, effects);
        }
        effects.append(&mut deferred);
        self.unpushed.extend(changed);
        self.push(now, chance, effects);
    }

    /// Merges one item into the state, and records the outcome in `learned`.
    fn merge_and_record(&mut self, item: Item, learned: &mut Learned) {
        let key = item.key();
        match self.state.merge_item(item) {
            MergeOutcome::Unchanged => {}
            MergeOutcome::Changed => {
                learned.changed.insert(key);
            }
            MergeOutcome::Full => learned.deferred.push(Effect::Refuse {
                key,
                reason: Reason::Full,
            }),
            MergeOutcome::Disputed {
                kept,
                lost,
                changed,
            } => {
                if changed {
                    learned.changed.insert(key);
                }
                // Report each loser once, however many peers send it. Layouts no longer kept need
                // no entry.
                let layouts = self.state.layouts();
                self.reported
                    .retain(|(number, _)| layouts.get(*number).is_some());
                if self.reported.len() >= REPORTED_MAX {
                    self.reported.clear();
                }
                if self.reported.insert((lost.number, lost.rank)) {
                    learned.deferred.push(Effect::LayoutDisputed { kept, lost });
                }
            }
        }
    }

    /// Overrides a differing description of this node, and resolves a name conflict. Returns the
    /// actor that the merged entry had, if it is not the current one. Each start of a node is a new
    /// actor, so that one comes from a start that the saved state does not record.
    fn correct_own_entry(&mut self, learned: &mut Learned) -> Option<Actor> {
        let known = self.state.members().get(self.me.id)?;
        let contested = !known.same_description(&self.me);
        let other_actor = Some(known.actor).filter(|actor| *actor != self.me.actor);
        let heard = known.incarnation;
        self.me.status = known.status;
        self.me.first_seen = known.first_seen;
        if self.me.status.is_removed() {
            return None;
        }
        // Of the nodes with one name, the one that was seen first keeps it. The lower ID breaks a tie.
        let keeper = self.state.members().keeper_of(&self.me.name);
        // An older node may have even our default name, so the last resort is the full ID.
        let last_resort = format!("node-{}", self.me.id);
        let lost_to = keeper.filter(|keeper| *keeper != self.me.id && self.me.name != last_resort);
        if let Some(keeper) = lost_to {
            let name = std::mem::replace(&mut self.me.name, default_name(self.me.id));
            if name == self.me.name {
                self.me.name = last_resort;
            }
            learned.deferred.push(Effect::LoseName { name, keeper });
        }
        if contested || lost_to.is_some() {
            self.me.incarnation = self.me.incarnation.max(heard) + 1;
            self.merge_and_record(Item::Member(self.me.clone()), learned);
        }
        other_actor
    }

    /// Emits `Persist`, followed by the change notifications.
    fn persist_and_notify(&self, changed: &BTreeSet<ItemKey>, effects: &mut Vec<Effect>) {
        let items = changed.iter().filter_map(|key| self.state.item(key));
        effects.push(Effect::Persist(items.collect()));
        let (mut members, mut facts, mut layouts) = (Vec::new(), Vec::new(), Vec::new());
        for key in changed {
            match key {
                ItemKey::Member(id) => members.push(*id),
                ItemKey::Fact(name) => facts.push(name.clone()),
                ItemKey::Layout(number) => {
                    layouts.extend(self.state.layouts().get(*number).cloned());
                }
            }
        }
        if !members.is_empty() {
            effects.push(Effect::MembersChanged(members));
        }
        if !facts.is_empty() {
            effects.push(Effect::FactsChanged(facts));
        }
        effects.extend(layouts.into_iter().map(Effect::LayoutChanged));
    }

    /// Pushes one message of pending changes, unless the last push was too recent. A removed node
    /// pushes regardless, because it gets no later chance.
    pub(super) fn push(&mut self, now: MonoMs, chance: &mut StepRng, effects: &mut Vec<Effect>) {
        let waits = now < self.push_from && !self.retired;
        if self.unpushed.is_empty() || waits {
            return;
        }
        let unpushed = std::mem::take(&mut self.unpushed);
        let mut keys = unpushed.iter();
        let items = self.gather(&mut keys);
        let rest: BTreeSet<ItemKey> = keys.cloned().cold_collect();
        let mut peers = self.peers();
        for _ in 0..PUSH_TO {
            let Some(at) = chance.pick(peers.len()) else {
                break;
            };
            let to = peers.swap_remove(at);
            let message = Message::Items(items.clone());
            effects.push(Effect::Send { to, message });
        }
        debug_assert!(rest.len() < unpushed.len(), "each push makes progress");
        self.unpushed = rest;
        self.push_from = MonoMs(now.0 + PUSH_GAP_MS);
    }

    /// Items of the next keys, for one message. The limit is soft: the last item may exceed [`MESSAGE_BYTES`].
    pub(super) fn gather<'a>(&self, keys: &mut impl Iterator<Item = &'a ItemKey>) -> Vec<Item> {
        let mut items = Vec::new();
        let mut bytes = 0;
        while bytes < MESSAGE_BYTES {
            let Some(key) = keys.next() else { break };
            if let Some(item) = self.state.item(key) {
                bytes += item_bytes(&item);
                items.push(item);
            }
        }
        items
    }
}
