//! Broadcasts a command to all nodes.
//!
//! Commands done on every node: FLUSHDB and FLUSHALL in two rounds, PUBLISH and PUBSUB, RING TRANSFERS; and those that change what the
//! whole cluster agrees upon, CONFIG SET and POLICY.

use std::time::Duration;

use super::replies::{Told, error};
use crate::commands::Command;
use crate::commands::acl::channel_filter;
use crate::env::clock::sleep;
use crate::node::keyspace::flushdb::joined;
use crate::node::replication::routing_table::NodeIndex;
use crate::replication::{Question, rpc};
use crate::resp::Argv;
use crate::server::connection::Connection;
use crate::types::Database;

/// News of the cluster goes from node to node in milliseconds; whoever takes longer is as good as away.
const AGREED_WITHIN: Duration = Duration::from_secs(1);

/// A flush is waited for longer than other requests, unless the client has said how long: where much is written
/// meanwhile every key is looked at.
const FLUSHED_WITHIN_MS: u64 = 30_000;

const BETWEEN_LOOKS: Duration = Duration::from_millis(2);

impl Connection {
    async fn ask_each(
        &mut self,
        whom: &[NodeIndex],
        inner: bool,
        words: &[Box<[u8]>],
    ) -> Vec<Option<Told>> {
        let question = |to: &NodeIndex| Question {
            to: *to,
            inner,
            words: words.to_vec(),
        };
        let questions: Vec<Question> = whom.iter().map(question).collect();
        self.ask(&questions).await
    }

    /// FLUSHDB, FLUSHALL. A member that cannot be reached is flushed up to what was last heard from
    /// it; it learns the marker when it is met again.
    pub(super) async fn flush_all(&mut self, words: &[Box<[u8]>], all: bool) -> Told {
        let own = self.session.quorum.timeout_ms;
        self.session.quorum.timeout_ms = own.or(Some(FLUSHED_WITHIN_MS));
        let told = self.flush_in_rounds(words, all).await;
        self.session.quorum.timeout_ms = own;
        told
    }

    async fn flush_in_rounds(&mut self, words: &[Box<[u8]>], all: bool) -> Told {
        let how = words.get(1).map(|how| how.to_ascii_lowercase());
        if words.len() > 2 || how.is_some_and(|how| how != b"sync" && how != b"async") {
            return error("ERR syntax error");
        }
        let whom = self.worker.plane.borrow().whom().up;
        let said = self.ask_each(&whom, true, &[rpc::FIX.into()]).await;
        let fixed: Vec<_> = said
            .into_iter()
            .filter_map(|told| match told {
                Some(Told::Bulk(Some(bytes))) => rpc::take_fixed(&bytes).ok(),
                _ => None,
            })
            .collect();
        let marker = joined(&fixed);
        let databases = self.worker.node.config.load().client.databases;
        let flushed: Vec<_> = (0..databases)
            .map(Database)
            .filter(|database| all || *database == self.session.database)
            .map(|database| (database, marker.clone()))
            .collect();
        let words = [rpc::MARK.into(), rpc::put_markers(&flushed)];
        let said = self.ask_each(&whom, true, &words).await;
        if let Some(refused) = said
            .iter()
            .flatten()
            .find(|told| matches!(told, Told::Error(_)))
        {
            return refused.clone();
        }
        let (members, acked) = (whom.len(), said.iter().flatten().count());
        if acked < members {
            return error(&format!(
                "NOQUORUM W={members} not met (acked {acked}); the flush may still become visible"
            ));
        }
        Told::Simple(b"OK".to_vec())
    }

    /// PUBLISH, SPUBLISH and PUBSUB run on every reachable node. A cluster client adds up the replies to PUBSUB itself.
    pub(super) async fn listeners(&mut self, command: &Command, words: &[Box<[u8]>]) -> Told {
        let whom = if self.session.handle.is_cluster_client && !command.publishes {
            vec![NodeIndex::ME]
        } else {
            self.worker.plane.borrow().whom_to_tell()
        };
        let said = self.ask_each(&whom, false, words).await;
        let mut all = of_all(said.into_iter().flatten());
        if let Some(Told::Array(channels)) = &mut all {
            hide_channels(
                channels,
                channel_filter(&self.worker.node, &mut self.session),
            );
        }
        all.unwrap_or_else(|| error("ERR the command could not be run"))
    }

    /// What was published on this node alone.
    pub(super) async fn tell_others(&mut self, message: Argv<'_>) {
        let mut others = self.worker.plane.borrow().whom_to_tell();
        others.retain(|to| *to != NodeIndex::ME);
        let words: Vec<Box<[u8]>> = message.iter().map(Box::from).collect();
        self.ask_each(&others, false, &words).await;
    }

    /// RING TRANSFERS: what every node that can be reached has to tell, row by row.
    pub(super) async fn rows(&mut self, words: &[Box<[u8]>]) -> Told {
        let whom = self.worker.plane.borrow().whom().up;
        let said = self.ask_each(&whom, false, words).await;
        let rows = said.into_iter().flatten().flat_map(|told| match told {
            Told::Array(rows) => rows,
            _ => Vec::new(),
        });
        let as_map = |row| match row {
            Told::Array(fields) => Told::Map(fields),
            other => other,
        };
        Told::Array(rows.map(as_map).collect())
    }

    /// SCRIPT LOAD and FLUSH: every node that can be reached does it; the others' clients have EVAL.
    pub(super) async fn everywhere(&mut self, words: &[Box<[u8]>]) -> Told {
        let whom = self.worker.plane.borrow().whom().up;
        let said = self.ask_each(&whom, false, words).await;
        let own = whom.iter().position(|to| *to == NodeIndex::ME);
        own.and_then(|own| said.into_iter().nth(own).flatten())
            .unwrap_or_else(|| error("ERR the command could not be run"))
    }

    /// SCRIPT KILL: a script may run on any node. OK goes before UNKILLABLE, and that before NOTBUSY.
    pub(super) async fn kill_scripts(&mut self, words: &[Box<[u8]>]) -> Told {
        let whom = self.worker.plane.borrow().whom().up;
        let said = self.ask_each(&whom, false, words).await;
        let rank = |told: &Told| match told {
            Told::Error(text) if text.starts_with(b"-UNKILLABLE") => 1,
            Told::Error(_) => 2,
            _ => 0,
        };
        let best = said.into_iter().flatten().min_by_key(rank);
        best.unwrap_or_else(|| error("ERR the command could not be run"))
    }

    /// A change of settings, policies or users. It runs here, and gossip spreads it. The reply waits for the reachable
    /// members to have it; the others learn it when they reconnect.
    pub(super) async fn for_all(&mut self, words: &[Box<[u8]>]) -> Told {
        let own = self.ask_each(&[NodeIndex::ME], false, words).await;
        let Some(own) = own.into_iter().next().flatten() else {
            return error("ERR the command could not be run");
        };
        if matches!(own, Told::Error(_)) {
            return own;
        }
        let node = std::sync::Arc::clone(&self.worker.node);
        let mut others = self.worker.plane.borrow().whom().up;
        others.retain(|to| *to != NodeIndex::ME);
        let until = node.clock.now() + AGREED_WITHIN;
        while node.clock.now() < until {
            let said = self.ask_each(&others, true, &[rpc::AGREED.into()]).await;
            let ours = Told::Integer(node.facts.summary() as i64);
            if said.iter().flatten().all(|told| *told == ours) {
                break;
            }
            sleep(BETWEEN_LOOKS).await;
        }
        own
    }
}

/// What nodes say of their listeners, together: numbers add up, and a channel is named once.
fn of_all(said: impl Iterator<Item = Told>) -> Option<Told> {
    let mut all = said.reduce(with_those_of)?;
    if let Told::Array(channels) = &mut all
        && !is_counted(channels)
    {
        // Each node names its own in order: to a sort that sees this they are nearly sorted.
        channels.sort();
        channels.dedup();
    }
    Some(all)
}

/// Removes the channels that the client may not see from a list, or sets their counts to 0. The other nodes have
/// replied without knowing the client's user.
fn hide_channels(reply: &mut Vec<Told>, is_visible: impl Fn(&[u8]) -> bool) {
    let is_hidden = |item: &Told| matches!(item, Told::Bulk(Some(name)) if !is_visible(name));
    if !is_counted(reply) {
        return reply.retain(|channel| !is_hidden(channel));
    }
    for [channel, count] in reply.as_chunks_mut().0 {
        if is_hidden(channel) {
            *count = Told::Integer(0);
        }
    }
}

/// What two nodes say: a channel may be named twice.
fn with_those_of(ours: Told, theirs: Told) -> Told {
    match (ours, theirs) {
        (Told::Integer(one), Told::Integer(other)) => Told::Integer(one + other),
        (Told::Array(ours), Told::Array(theirs)) if is_counted(&ours) => {
            let both = ours.into_iter().zip(theirs);
            Told::Array(both.map(|(one, other)| with_those_of(one, other)).collect())
        }
        (Told::Array(mut ours), Told::Array(theirs)) => {
            ours.extend(theirs);
            Told::Array(ours)
        }
        (ours, _) => ours,
    }
}

/// Channels, each with the number of those who listen.
fn is_counted(listeners: &[Told]) -> bool {
    matches!(listeners.get(1), Some(Told::Integer(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_of_all_nodes_are_counted_together() {
        let all = |said: &[Told]| of_all(said.iter().cloned());
        let name = |name: &str| Told::Bulk(Some(name.into()));
        let counts = |a, b| {
            Told::Array(vec![
                name("a"),
                Told::Integer(a),
                name("b"),
                Told::Integer(b),
            ])
        };
        let counted = [counts(1, 0), counts(2, 5), counts(0, 1)];
        assert_eq!(all(&counted), Some(counts(3, 6)));
        let channels = |names: &[&str]| Told::Array(names.iter().map(|one| name(one)).collect());
        let named = [&["a", "c"][..], &["b", "c"], &[], &["c"]].map(channels);
        assert_eq!(all(&named), Some(channels(&["a", "b", "c"])));
        let refused = error("ERR wrong number of arguments");
        let refusals = [refused.clone(), refused.clone()];
        assert_eq!(all(&refusals), Some(refused));
        assert_eq!(all(&[]), None);
    }
}
