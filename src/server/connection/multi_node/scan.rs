//! Scans the keyspace across nodes.
//!
//! SCAN, CONFLICTS, KEYS, RANDOMKEY and DBSIZE over all partitions. An owner's walk stops at the first partition that
//! it does not own; its cursor stands there, good for any node, so that a walk goes from owner to owner and
//! nobody remembers it.
//!
//! A step of SCAN and KEYS is walked by R owners and joined, so that it meets every acknowledged write, as any
//! read does: a key that is there throughout is returned, whoever fails and whatever layout comes meanwhile. What
//! not all of them have, a key that one of them has missed or a delete, is read like by a client. RANDOMKEY
//! and DBSIZE ask one owner.

use std::collections::{BTreeMap, BTreeSet};

use super::listing::Listing;
use super::replies::{Told, error};
use crate::commands::acl::key_filter;
use crate::commands::context::Found;
use crate::commands::generic::walks::{SCAN_BYTES, random_cursor};
use crate::env::clock::sleep;
use crate::env::rng;
use crate::node::clients::slot_map::SlotMap;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::{Place, cursor_at, partition_of};
use crate::replication::{Question, rpc};
use crate::resp::MAX_REPLY_BYTES;
use crate::server::connection::Connection;
use crate::server::retry::RETRY;
use crate::server::suspend::{DESERTED, is_deserted};
use crate::types::{PartitionId, Token};

/// Answers of owners that one SCAN may gather: short stretches of one owner must not make a client
/// come back for nothing.
const STEPS_MAX: usize = 32;

/// Keys that KEYS asks for at a time.
const KEYS_STEP: &[u8] = b"1000";

/// Too few owners of some partition can be reached.
fn unreached(r: usize, answered: usize) -> Told {
    error(&format!("NOQUORUM R={r} not met (answered {answered})"))
}

/// What one owner has walked.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Walked {
    cursor: u64,
    keys: Vec<Vec<u8>>,
}

/// What several have walked from the same place.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Joined {
    cursor: u64,
    /// All of them have these.
    keys: Vec<Vec<u8>>,
    /// Some of them have these.
    doubtful: Vec<Vec<u8>>,
}

/// Joins walks as far as all of them have gone. `at` is the cursor at which a key stands.
fn joined(walked: Vec<Walked>, at: impl Fn(&[u8]) -> u64) -> Joined {
    // 0 is the end, and beyond all others.
    let cursors = walked.iter().map(|one| one.cursor);
    let cursor = cursors.min_by_key(|cursor| cursor.wrapping_sub(1));
    let cursor = cursor.unwrap_or(0);
    let of = walked.len();
    let mut found: BTreeMap<Vec<u8>, usize> = BTreeMap::new();
    for one in walked {
        // An owner may show a key twice: when it moves from the table to the tree.
        for key in one.keys.into_iter().collect::<BTreeSet<_>>() {
            if cursor == 0 || at(&key) < cursor {
                *found.entry(key).or_default() += 1;
            }
        }
    }
    let (all, some): (Vec<_>, Vec<_>) = found.into_iter().partition(|(_, count)| *count == of);
    let names = |keys: Vec<(Vec<u8>, usize)>| keys.into_iter().map(|(key, _)| key).collect();
    Joined {
        cursor,
        keys: names(all),
        doubtful: names(some),
    }
}

/// One step of a walk.
enum Step {
    Went { cursor: u64, keys: Vec<Vec<u8>> },
    Refused(Told),
}

impl Connection {
    fn partitions(&self) -> u16 {
        self.worker.node.keyspace.partition_count()
    }

    /// A cluster client asks every primary and adds up the replies, so it sees only this node's slots.
    fn shows(&self, partition: PartitionId) -> bool {
        !self.session.handle.is_cluster_client
            || SlotMap(&self.worker.node.view.load()).primary(partition) == NodeIndex::ME
    }

    fn owners_up(&self, partition: PartitionId) -> Vec<NodeIndex> {
        let plane = self.worker.plane.borrow();
        plane.owners_up(partition).to_vec()
    }

    /// SCAN's step at R owners of the cursor's partition. Who is not its owner any more, or lacks some of its
    /// data, walks nothing, and another one is asked.
    async fn step(&mut self, listing: Listing, cursor: u64, rest: &[Box<[u8]>]) -> Step {
        let mut later = (partition_of(cursor).0..self.partitions()).map(PartitionId);
        let partition = later.find(|it| listing == Listing::Conflicts || self.shows(*it));
        let partition = partition.unwrap_or(PartitionId(self.partitions()));
        let cursor = if partition == partition_of(cursor) {
            cursor
        } else {
            cursor_at(Place {
                partition,
                token: Token(0),
            })
        };
        if partition.0 >= self.partitions() {
            return Step::Went {
                cursor: 0,
                keys: Vec::new(),
            };
        }
        let mut words: Vec<Box<[u8]>> = vec![listing.command().into()];
        words.push(cursor.to_string().into_bytes().into());
        words.extend_from_slice(rest);
        let deadline = self.worker.node.clock.now() + self.patience();
        let (mut asked, mut walked) = (Vec::new(), Vec::new());
        loop {
            let r = self.read_quorum();
            let left = r.saturating_sub(walked.len());
            let mut whom = self.owners_up(partition);
            whom.retain(|owner| !asked.contains(owner));
            whom.truncate(left);
            if whom.is_empty() && left > 0 {
                if self.worker.node.clock.now() > deadline {
                    return Step::Refused(unreached(r, walked.len()));
                }
                // Somebody has failed, or the layout changes: soon others are known to own it.
                sleep(RETRY).await;
                (asked, walked) = (Vec::new(), Vec::new());
                continue;
            }
            let question = |to: &NodeIndex| Question {
                to: *to,
                inner: false,
                words: words.clone(),
            };
            let questions: Vec<Question> = whom.iter().map(question).collect();
            asked.extend(whom);
            for told in self.ask(&questions).await.into_iter().flatten() {
                match told {
                    Told::Array(both) => walked.extend(taken(both).filter(|one| {
                        let stands = one.cursor.max(1) == cursor.max(1) && one.cursor != 0;
                        !stands || !one.keys.is_empty()
                    })),
                    told @ Told::Error(_) => return Step::Refused(told),
                    _ => {}
                }
            }
            if walked.len() >= r {
                return self.join(listing, walked).await;
            }
        }
    }

    /// How many must have what is shown to this connection.
    fn read_quorum(&self) -> usize {
        let view = &self.worker.plane.borrow().view;
        usize::from(self.session.quorum.r.unwrap_or(view.r).min(view.n)).max(1)
    }

    async fn join(&mut self, listing: Listing, walked: Vec<Walked>) -> Step {
        let Joined {
            cursor,
            mut keys,
            mut doubtful,
        } = {
            let keyspace = &self.worker.node.keyspace;
            joined(walked, |key| cursor_at(keyspace.place(key)))
        };
        if self.session.handle.is_cluster_client && listing == Listing::Keys {
            let is_shown = |key: &Vec<u8>| self.shows(self.worker.node.keyspace.partition_of(key));
            keys.retain(is_shown);
            doubtful.retain(is_shown);
        }
        if let Some(user) = key_filter(&self.worker.node, &mut self.session) {
            keys.retain(|key| user.sees(key));
            doubtful.retain(|key| user.sees(key));
        }
        if !doubtful.is_empty() {
            let requests = doubtful.iter().map(|key| listing.probe(key)).collect();
            let told = self.run_in(self.session.database, requests).await;
            let found = doubtful.into_iter().zip(told);
            let found = found.filter(|(_, told)| listing.confirms(told));
            keys.extend(found.map(|(key, _)| key));
        }
        Step::Went { cursor, keys }
    }

    /// SCAN and CONFLICTS.
    pub(super) async fn scan(&mut self, listing: Listing, words: &[Box<[u8]>]) -> Told {
        let text = words.get(1).and_then(|text| std::str::from_utf8(text).ok());
        let rest = words.get(2..).unwrap_or_default();
        let cursor = match text.map(|text| (text, text.parse::<u64>())) {
            Some((_, Ok(cursor))) => cursor,
            Some(("", _)) => 0,
            _ => return error("ERR invalid cursor"),
        };
        let wanted = count_of(rest);
        let (mut at, mut found, mut bytes) = (cursor, Vec::new(), 0);
        for _ in 0..STEPS_MAX {
            match self.step(listing, at, rest).await {
                Step::Went { cursor, keys } => {
                    bytes += keys.iter().map(Vec::len).sum::<usize>();
                    found.extend(keys);
                    at = cursor;
                }
                // What was found is not lost: the next step meets the refusal again.
                Step::Refused(_) if !found.is_empty() => break,
                Step::Refused(told) => return told,
            }
            if at == 0 || found.len() >= wanted || bytes > SCAN_BYTES {
                break;
            }
        }
        let cursor = Told::Bulk(Some(at.to_string().into_bytes()));
        Told::Array(vec![cursor, names(found)])
    }

    /// KEYS.
    pub(in crate::server::connection) async fn keys(&mut self, words: &[Box<[u8]>]) -> Vec<u8> {
        let pattern = words.get(1).cloned().unwrap_or_default();
        let rest: [Box<[u8]>; 4] = [
            b"MATCH"[..].into(),
            pattern,
            b"COUNT"[..].into(),
            KEYS_STEP.into(),
        ];
        let (mut at, mut found) = (0, Found::upto(MAX_REPLY_BYTES));
        let clock = self.worker.node.clock.clone();
        let since = clock.now();
        loop {
            match self.step(Listing::Keys, at, &rest).await {
                Step::Went { cursor, keys } => {
                    keys.iter().for_each(|key| found.add(key));
                    at = cursor;
                }
                Step::Refused(told) => return self.told(&told),
            }
            if at == 0 || found.is_full() {
                return self.reply(|reply| found.write(reply));
            }
            let waited = clock.now().saturating_duration_since(since);
            if is_deserted(&self.session, &self.stream, waited) {
                return self.reply(|reply| reply.error(DESERTED));
            }
        }
    }

    /// RANDOMKEY for a user who sees only some keys: one of the first such keys after a random position.
    async fn visible_key(&mut self) -> Told {
        let rest: [Box<[u8]>; 2] = [b"COUNT"[..].into(), KEYS_STEP.into()];
        let mut at = random_cursor(&self.worker.node, rng::random_u64());
        let (since, mut has_wrapped) = (self.worker.node.clock.now(), false);
        loop {
            let (cursor, keys) = match self.step(Listing::Keys, at, &rest).await {
                Step::Went { cursor, keys } => (cursor, keys),
                Step::Refused(told) => return told,
            };
            if !keys.is_empty() || cursor == 0 && std::mem::replace(&mut has_wrapped, true) {
                let chosen = rng::random_u64() as usize % keys.len().max(1);
                return Told::Bulk(keys.into_iter().nth(chosen));
            }
            let waited = self.worker.node.clock.now() - since;
            if is_deserted(&self.session, &self.stream, waited) {
                return error(DESERTED);
            }
            at = cursor;
        }
    }

    /// RANDOMKEY: of an owner of a partition taken by chance; of everybody when that one has none.
    pub(super) async fn random_key(&mut self) -> Told {
        if key_filter(&self.worker.node, &mut self.session).is_some() {
            return self.visible_key().await;
        }
        let partitions = self.partitions();
        let chosen = PartitionId((rng::random_u64() % u64::from(partitions)) as u16);
        let first = self.owners_up(chosen);
        let whom = self.worker.plane.borrow().whom();
        let mut covered = true;
        for to in first.into_iter().take(1).chain(whom.up) {
            let question = Question {
                to,
                inner: false,
                words: vec![b"RANDOMKEY"[..].into()],
            };
            match self.ask(&[question]).await.pop().flatten() {
                Some(told @ Told::Bulk(Some(_))) => return told,
                Some(Told::Bulk(None)) => {}
                _ => covered = false,
            }
        }
        covered &= (0..partitions).all(|id| !self.owners_up(PartitionId(id)).is_empty());
        if covered {
            Told::Bulk(None)
        } else {
            unreached(1, 0)
        }
    }

    /// DBSIZE: each partition counted at its seat, which has all that was acknowledged, or at another owner.
    pub(super) async fn size(&mut self) -> Told {
        let of = self.partitions();
        let mut left: Vec<PartitionId> = (0..of).map(PartitionId).collect();
        left.retain(|partition| self.shows(*partition));
        let (mut failed, mut keys): (Vec<NodeIndex>, i64) = (Vec::new(), 0);
        while !left.is_empty() {
            let mut parts: BTreeMap<NodeIndex, Vec<PartitionId>> = BTreeMap::new();
            for partition in left.drain(..) {
                let seat = self.worker.plane.borrow().view.route(partition).seat;
                let mut owners = self.owners_up(partition);
                owners.sort_by_key(|owner| Some(*owner) != seat);
                let Some(to) = owners.into_iter().find(|to| !failed.contains(to)) else {
                    return unreached(1, 0);
                };
                parts.entry(to).or_default().push(partition);
            }
            let questions = parts.iter().map(|(to, part)| Question {
                to: *to,
                inner: true,
                words: vec![rpc::COUNT.into(), rpc::bitmap(part.iter().copied(), of)],
            });
            let told = self.ask(&questions.collect::<Vec<_>>()).await;
            for ((to, part), told) in parts.into_iter().zip(told) {
                if let Some(Told::Integer(some)) = told {
                    keys += some;
                } else {
                    failed.push(to);
                    left.extend(part);
                }
            }
        }
        Told::Integer(keys)
    }
}

fn names(keys: Vec<Vec<u8>>) -> Told {
    let names = keys.into_iter().map(|key| Told::Bulk(Some(key)));
    Told::Array(names.collect())
}

/// Cursor and keys.
fn taken(both: Vec<Told>) -> Option<Walked> {
    let Ok([Told::Bulk(Some(cursor)), Told::Array(keys)]) = <[Told; 2]>::try_from(both) else {
        return None;
    };
    let cursor = std::str::from_utf8(&cursor).ok()?.parse().ok()?;
    let name = |key| match key {
        Told::Bulk(Some(key)) => Some(key),
        _ => None,
    };
    let keys = keys.into_iter().filter_map(name).collect();
    Some(Walked { cursor, keys })
}

/// SCAN's COUNT; what does not parse is for the owner to refuse.
fn count_of(rest: &[Box<[u8]>]) -> usize {
    let mut count = 10;
    for pair in rest.chunks(2) {
        if let [name, value] = pair
            && name.eq_ignore_ascii_case(b"count")
            && let Some(number) = std::str::from_utf8(value).ok().and_then(|v| v.parse().ok())
        {
            count = number;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A key's place is its number.
    fn at(key: &[u8]) -> u64 {
        std::str::from_utf8(key).unwrap().parse().unwrap()
    }

    fn keys(numbers: &[u64]) -> Vec<Vec<u8>> {
        let name = |number: &u64| number.to_string().into_bytes();
        numbers.iter().map(name).collect()
    }

    fn walked(cursor: u64, numbers: &[u64]) -> Walked {
        let keys = keys(numbers);
        Walked { cursor, keys }
    }

    #[test]
    fn what_one_owner_has_missed_another_one_shows() {
        let found = joined(vec![walked(0, &[2, 4, 4, 5]), walked(0, &[4, 5, 7])], at);
        assert_eq!((found.cursor, found.keys), (0, keys(&[4, 5])));
        assert_eq!(found.doubtful, keys(&[2, 7]));
    }

    /// One has gone on to 9, the other to 6: what the first has behind that comes with the next step.
    #[test]
    fn a_step_ends_where_the_slowest_owner_stands() {
        let found = joined(vec![walked(9, &[2, 5, 6, 8]), walked(6, &[2, 5])], at);
        assert_eq!((found.cursor, found.keys), (6, keys(&[2, 5])));
        assert_eq!(found.doubtful, keys(&[]));
        let found = joined(vec![walked(0, &[2, 6]), walked(6, &[])], at);
        assert_eq!((found.cursor, found.doubtful), (6, keys(&[2])));
    }
}
