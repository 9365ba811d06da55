//! A workload of sets and lists. Each element is unique and added once, and the oracle checks it as a separate key.

use std::collections::BTreeSet;

use super::Client;
use crate::env::clock::simulated_ms;
use crate::sim::history::{Ended, What};
use crate::sim::link::{Link, ended};
use crate::sim::parts::{listed, listing, part, putting, taking};
use crate::sim::reply::{Reply, words};

impl Client {
    pub(super) async fn in_a_collection(&mut self, name: &str) {
        match self.rng.below(10) {
            0..3 => self.list(name).await,
            3..5 => self.remove_element(name).await,
            _ => self.add_element(name).await,
        }
    }

    async fn add_element(&mut self, name: &str) {
        let from = simulated_ms();
        let new: Vec<String> = (0..=self.rng.below(3)).map(|_| self.name()).collect();
        self.members(name, |known| known.extend(new.iter().cloned()));
        let words = [putting(name), name].into_iter();
        let words: Vec<&str> = words.chain(new.iter().map(String::as_str)).collect();
        let ended = ended(&self.command(&words).await);
        for value in &new {
            let what = What::Put {
                value: value.clone(),
                seen: Some(BTreeSet::new()),
            };
            self.note(&part(name, value), from, what, ended);
        }
    }

    /// Like `add_element`, through the given node.
    pub(in crate::sim) async fn add_element_at(&mut self, node: u8, name: &str) {
        self.link = Link::to(node);
        self.add_element(name).await;
    }

    /// Reads one owner's copy of a set. The connection keeps R = 1 and W = 1 afterwards.
    pub(in crate::sim) async fn held_by(&mut self, owner: u8, name: &str) -> Vec<String> {
        self.link = Link::to(owner);
        let requests = ["QUORUM R 1 W 1", &format!("SMEMBERS {name}")].map(words);
        let replies = self.ask(&requests).await.unwrap_or_default();
        let Some(Reply::Array(members)) = replies.last() else {
            return Vec::new();
        };
        listed(name, members)
            .into_iter()
            .map(|(member, _)| member)
            .collect()
    }

    /// Deletes a set on an isolated owner, so that the members which the delete covers are known.
    pub(in crate::sim) async fn clear_alone(&mut self, owner: u8, name: &str) {
        let (from, held) = (simulated_ms(), self.held_by(owner, name).await);
        if held.is_empty() {
            return;
        }
        drop(self.command(&["DEL", name]).await);
        for gone in held {
            let (key, seen) = (part(name, &gone), Some(BTreeSet::from([gone])));
            let name = self.name();
            self.note(&key, from, What::Delete { name, seen }, Ended::Unknown);
        }
    }

    /// The oracle's keys for all elements ever added to a collection.
    pub(in crate::sim) fn parts_of(&self, name: &str) -> Vec<String> {
        self.members(name, |known| {
            known.iter().map(|one| part(name, one)).collect()
        })
    }

    /// Removes a random element that any client has added.
    async fn remove_element(&mut self, collection: &str) {
        let known: Vec<String> = self.members(collection, |known| known.iter().cloned().collect());
        let Some(gone) = known.get(self.rng.below(known.len())) else {
            return;
        };
        let (from, name) = (simulated_ms(), self.name());
        let reply = self.command(&taking(collection, gone)).await;
        if reply == Ok(Reply::Integer(0)) {
            return;
        }
        let seen = Some(BTreeSet::from([gone.clone()]));
        let what = What::Delete { name, seen };
        self.note(&part(collection, gone), from, what, ended(&reply));
    }

    pub(super) async fn list(&mut self, name: &str) {
        let from = simulated_ms();
        let known: BTreeSet<String> = self.members(name, |known| known.clone());
        let [list, _] = listing(name);
        let Ok(Reply::Array(members)) = self.command(&list).await else {
            return;
        };
        let there = listed(name, &members);
        let there: BTreeSet<&str> = there.iter().map(|(element, _)| element.as_str()).collect();
        for one in known {
            let shown = there.contains(one.as_str()).then(|| one.clone());
            let shown = shown.into_iter().collect();
            let what = What::Read { shown, all: true };
            self.note(&part(name, &one), from, what, Ended::Acknowledged);
        }
    }

    pub(super) fn members<T>(&self, name: &str, act: impl FnOnce(&mut BTreeSet<String>) -> T) -> T {
        let mut notes = self.notes.borrow_mut();
        act(notes.members.entry(name.to_owned()).or_default())
    }
}
