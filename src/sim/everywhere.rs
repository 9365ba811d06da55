//! The final write check: every node writes to every partition at once. A healthy cluster must accept all writes, and
//! serialize those of each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use super::direct::Director;
use super::link::Link;
use super::oracle::is_one_order;
use super::reply::{Reply, words};
use crate::env::clock::sleep;
use crate::env::net::simulated::Host;
use crate::node::Node;

/// The time for seats to return to their first owners after all nodes are up.
const SEATED: Duration = Duration::from_secs(3);

impl Director {
    /// Runs the check. The cluster must have been healed long enough for all nodes to be considered up.
    pub(super) async fn write_everywhere(&mut self) {
        sleep(SEATED).await;
        let keys = self.fresh_keys("w:");
        // The seed decides which command each partition gets.
        let odd = (self.seed % 2) as usize;
        let commands = keys.iter().enumerate().map(|(place, key)| {
            if place % 2 == odd {
                format!("INCR {key}")
            } else {
                format!("SETNX {key} v")
            }
        });
        let commands: Vec<String> = commands.collect();
        let mut answers = self.ask_everywhere(&commands).await;
        for (host, replies) in &mut answers {
            ask_again(*host, &commands, replies).await;
        }
        let mut broken = BTreeMap::new();
        for (place, (key, command)) in keys.iter().zip(&commands).enumerate() {
            let of_key = answers.iter();
            let of_key = of_key.map(|(host, replies)| (*host, replies.get(place)));
            let of_key: BTreeMap<Host, Option<&Reply>> = of_key.collect();
            let numbers = of_key.values().map(|reply| match reply {
                Some(Reply::Integer(number)) => Some(*number),
                _ => None,
            });
            let promise = match numbers.collect::<Option<Vec<i64>>>() {
                None => "a whole cluster answers",
                Some(numbers) if is_one_order(command.starts_with("INCR"), &numbers) => continue,
                Some(_) => "a whole cluster decides in one order",
            };
            let seats = self.seats(key);
            let text = format!("{command}: {of_key:?}; seats by node: {seats:?}");
            let (count, _) = broken.entry(promise).or_insert((0, text));
            *count += 1;
        }
        for (promise, (count, first)) in broken {
            let text = format!("{count} of {} partitions: {first}", keys.len());
            self.violate(promise, text);
        }
    }

    /// Sends the commands to every node at once. A node that does not answer has no replies.
    async fn ask_everywhere(&self, commands: &[String]) -> BTreeMap<Host, Vec<Reply>> {
        let requests: Rc<[Vec<String>]> = commands.iter().map(|command| words(command)).collect();
        let asked: Vec<_> = (self.staying().into_iter())
            .map(|host| {
                let requests = Rc::clone(&requests);
                tokio::task::spawn_local(async move {
                    let replies = Link::to(host).ask(&requests).await;
                    (host, replies.unwrap_or_default())
                })
            })
            .collect();
        let mut answers = BTreeMap::new();
        for asked in asked {
            // The panic hook counts a client's panic, which fails the run.
            answers.extend(asked.await);
        }
        answers
    }

    /// Returns one key with this prefix in each partition.
    pub(super) fn fresh_keys(&self, begin: &str) -> Vec<String> {
        let Some((_, node)) = self.nodes().into_iter().next() else {
            return Vec::new();
        };
        let mut found = BTreeSet::new();
        let is_new = |key: &String| {
            let partition = node.keyspace.partition_of(key.as_bytes());
            found.insert(partition)
        };
        let keys = (0..).map(|number| format!("{begin}{number}"));
        let count = usize::from(self.plan.shape.partitions);
        keys.filter(is_new).take(count).collect()
    }

    /// The seat of a key according to each node.
    fn seats(&self, key: &str) -> BTreeMap<Host, String> {
        let seat = |node: &Node| {
            let routing = node.routing();
            let partition = node.keyspace.partition_of(key.as_bytes());
            let known = routing
                .route(partition)
                .seat
                .and_then(|seat| routing.node(seat));
            known.map_or_else(|| "nobody".to_owned(), |known| known.name.clone())
        };
        let nodes = self.nodes().into_iter();
        nodes.map(|(host, node)| (host, seat(&node))).collect()
    }
}

/// Retries the commands that got TRYAGAIN once, as a client would. All nodes were writing the same keys at once.
async fn ask_again(host: Host, commands: &[String], replies: &mut [Reply]) {
    for (command, reply) in commands.iter().zip(replies) {
        let is_refused = matches!(reply, Reply::Error(text)
            if text.starts_with("TRYAGAIN"));
        if is_refused && let Ok(again) = Link::to(host).ask(&[words(command)]).await {
            *reply = again.into_iter().next().unwrap_or_else(|| reply.clone());
        }
    }
}
