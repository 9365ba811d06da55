//! A workload of hash fields and sorted set members that have one writer each.
//!
//! A write with an unknown outcome may still take effect later, so its client then switches to a new field.

use std::collections::BTreeSet;

use super::Client;
use crate::env::clock::simulated_ms;
use crate::sim::history::{Ended, What};
use crate::sim::link::ended;
use crate::sim::parts::{part, taking};
use crate::sim::reply::Reply;

impl Client {
    pub(super) async fn write_own_key(&mut self, collection: &str) {
        let turn = self.fields.get(collection).copied().unwrap_or_default();
        let field = format!("c{}.{turn}", self.id);
        let (key, from) = (part(collection, &field), simulated_ms());
        let is_hash = collection.starts_with('h');
        let (what, ended) = match self.rng.below(12) {
            10.. => return self.prolong(collection).await,
            0..2 => {
                let command = if is_hash { "HGET" } else { "ZSCORE" };
                let shown = match self.command(&[command, collection, &field]).await {
                    Ok(Reply::Bulk(value)) => BTreeSet::from([value]),
                    Ok(Reply::Nil) => BTreeSet::new(),
                    _ => return,
                };
                (What::Read { shown, all: false }, Ended::Acknowledged)
            }
            2 => {
                let reply = self.command(&taking(collection, &field)).await;
                if reply == Ok(Reply::Integer(0)) {
                    return;
                }
                let name = self.name();
                (What::Delete { name, seen: None }, ended(&reply))
            }
            _ => {
                // Use a number, so that it is also a valid score.
                let value = self.name().split_off(1);
                let words = if is_hash {
                    ["HSET", collection, &field, &value]
                } else {
                    ["ZADD", collection, &value, &field]
                };
                let ended = ended(&self.command(&words).await);
                (What::Put { value, seen: None }, ended)
            }
        };
        if ended == Ended::Unknown {
            self.fields.insert(collection.to_owned(), turn + 1);
        }
        self.note(&key, from, what, ended);
    }
}
