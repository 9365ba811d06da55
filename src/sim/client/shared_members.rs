//! A workload in which all clients add and remove the same few set members.
//!
//! A remove with a context covers what the set held when the context was read, and nothing later.

use super::Client;
use crate::env::clock::simulated_ms;
use crate::sim::history::{Ended, What};
use crate::sim::link::ended;
use crate::sim::parts::{part, taking};
use crate::sim::reply::{Reply, versions};

/// The number of members at which an add or remove can start.
const MEMBERS: usize = 3;

/// A set's context, and when it was read.
struct Seen {
    token: String,
    from_ms: u64,
    to_ms: u64,
}

impl Client {
    pub(super) async fn again(&mut self, set: &str) {
        match self.rng.below(12) {
            10.. => self.prolong(set).await,
            0 => self.list(set).await,
            1..3 => self.remove(set).await,
            3..7 => {
                if let Some(seen) = self.see(set).await {
                    self.add(set).await;
                    self.remove_what_was_seen(set, seen).await;
                }
            }
            _ => self.add(set).await,
        }
    }

    async fn add(&mut self, set: &str) {
        let from = simulated_ms();
        let first = self.rng.below(MEMBERS);
        let names = (first..=first + self.rng.below(2)).map(|number| format!("m{number}"));
        let names: Vec<String> = names.collect();
        self.members(set, |known| known.extend(names.iter().cloned()));
        let words = ["SADD", set].into_iter();
        let words: Vec<&str> = words.chain(names.iter().map(String::as_str)).collect();
        let ended = ended(&self.command(&words).await);
        for name in &names {
            self.note(&part(set, name), from, What::Added, ended);
        }
    }

    /// Sends SREM, which covers whatever its coordinator held at some time before the reply.
    async fn remove(&mut self, set: &str) {
        let from = simulated_ms();
        let name = format!("m{}", self.rng.below(MEMBERS));
        let reply = self.command(&taking(set, &name)).await;
        if reply == Ok(Reply::Integer(0)) {
            return;
        }
        let ended = ended(&reply);
        let saw_to_ms = match ended {
            Ended::Unknown => u64::MAX,
            _ => simulated_ms(),
        };
        let what = What::Removed {
            saw_from_ms: from,
            saw_to_ms,
        };
        self.note(&part(set, &name), from, what, ended);
    }

    async fn see(&mut self, set: &str) -> Option<Seen> {
        let from_ms = simulated_ms();
        let reply = self.command(&["GETVERSIONS", set]).await.ok()?;
        let (token, _) = versions(&reply)?;
        Some(Seen {
            token,
            from_ms,
            to_ms: simulated_ms(),
        })
    }

    /// Sends DELCTX with an earlier context. It covers only the members of that time, whenever it takes effect.
    async fn remove_what_was_seen(&mut self, set: &str, seen: Seen) {
        let from = simulated_ms();
        let ended = ended(&self.command(&["DELCTX", set, &seen.token]).await);
        for name in self.members(set, |known| known.clone()) {
            let what = What::Removed {
                saw_from_ms: seen.from_ms,
                saw_to_ms: seen.to_ms,
            };
            self.note(&part(set, &name), from, what, ended);
        }
    }
}
