//! Bursts for fault scenarios: one pipelined command per key, with a given node and quorum.

use std::collections::BTreeSet;

use super::Client;
use super::expiring::FAR;
use crate::env::clock::simulated_ms;
use crate::sim::history::{Ended, What};
use crate::sim::link::{Link, Silence, ended};
use crate::sim::parts::database_of;
use crate::sim::reply::{Reply, words};

/// The command to run on each key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sim) enum Each {
    Set,
    Get,
    Count,
    /// Sets a distant expiry time.
    Prolong,
    /// Writes a value with an empty context.
    Sibling,
    /// Deletes this client's last write.
    Delete,
    /// Replaces this client's last write with a value that expires almost at once.
    Pass,
}

/// How many nodes a burst waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sim) enum Quorum {
    /// R = 2 and W = 2.
    Usual,
    /// R = 1 and W = 3, which also overlap.
    Uneven,
    /// R = 1 and W = 1, which guarantees nothing.
    Alone,
}

impl Client {
    /// Sends a burst and records its outcomes.
    pub(in crate::sim) async fn burst(
        &mut self,
        node: u8,
        quorum: Quorum,
        each: Each,
        keys: &[String],
    ) {
        let Some(first) = keys.first() else { return };
        let from = simulated_ms();
        let mut requests = vec![
            words(&format!("SELECT {}", database_of(first))),
            words(match quorum {
                Quorum::Usual => "QUORUM DEFAULT",
                Quorum::Uneven => "QUORUM R 1 W 3",
                Quorum::Alone => "QUORUM R 1 W 1",
            }),
        ];
        let before = requests.len();
        let names: Vec<String> = keys.iter().map(|_| self.name()).collect();
        requests.extend(
            keys.iter()
                .zip(&names)
                .map(|(key, name)| self.request(each, key, name)),
        );
        self.link = Link::to(node);
        let replies = self.ask(&requests).await;
        for (place, (key, name)) in keys.iter().zip(names).enumerate() {
            let reply = replies.as_ref().map_err(|silence| *silence);
            let reply =
                reply.and_then(|all| all.get(before + place).cloned().ok_or(Silence::Broken));
            let ended = match ended(&reply) {
                Ended::Acknowledged if quorum == Quorum::Alone => Ended::Unknown,
                ended => ended,
            };
            if let Some(what) = self.done(each, key, name, reply.ok()) {
                self.note(key, from, what, ended);
            }
        }
    }

    fn request(&self, each: Each, key: &str, name: &str) -> Vec<String> {
        let token = self.contexts.get(key).map_or("", |(token, _)| token);
        words(&match each {
            Each::Set => format!("SET {key} {name}"),
            Each::Get => format!("GET {key}"),
            Each::Count => format!("INCR {key}"),
            Each::Prolong => format!("EXPIRE {key} {FAR}"),
            Each::Sibling => format!("PUTCTX {key}  {name}"),
            Each::Delete => format!("DELCTX {key} {token}"),
            Each::Pass => format!("PUTCTX {key} {token} {name} PX 100"),
        })
    }

    /// The history entry for a command, or `None` if the oracle does not check it.
    fn done(&mut self, each: Each, key: &str, name: String, reply: Option<Reply>) -> Option<What> {
        let seen = self.contexts.get(key).map(|(_, seen)| seen.clone());
        let seen = Some(seen.unwrap_or_default());
        let read = |shown| What::Read { shown, all: false };
        Some(match (each, reply) {
            (Each::Set, _) => What::Put {
                value: name,
                seen: None,
            },
            (Each::Get, Some(Reply::Bulk(value))) => read(BTreeSet::from([value])),
            (Each::Get, Some(Reply::Nil)) => read(BTreeSet::new()),
            (Each::Get | Each::Prolong, _) => return None,
            (Each::Count, Some(Reply::Integer(number))) => What::Increment {
                answered: Some(number),
            },
            (Each::Count, _) => What::Increment { answered: None },
            (Each::Sibling, reply) => {
                if let Some(Reply::Array(parts)) = reply
                    && let Some(token) = parts.first().and_then(Reply::bulk)
                {
                    let known = (token.to_owned(), BTreeSet::from([name.clone()]));
                    self.contexts.insert(key.to_owned(), known);
                }
                What::Put {
                    value: name,
                    seen: Some(BTreeSet::new()),
                }
            }
            (Each::Delete, _) => What::Delete { name, seen },
            (Each::Pass, _) => What::Passing { value: name, seen },
        })
    }
}
