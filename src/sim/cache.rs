//! A client with a local cache, for scenarios of client-side caching.
//!
//! It is naive on purpose: it stores a value when the reply arrives, whatever invalidations came before.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::link::Link;
use super::machine::client_address;
use super::reply::{Reply, request, words};
use super::script::shown;
use crate::env::clock::sleep;
use crate::env::net::Stream;
use crate::env::net::simulated::Host;

/// A node orders its writes to two connections, but the network can swap them by its jitter. This delay exceeds that
/// jitter.
const JITTER: Duration = Duration::from_millis(3);

#[derive(Default)]
struct Shared {
    values: RefCell<BTreeMap<String, String>>,
    /// The key of each invalidation, or `*` for all.
    heard: RefCell<Vec<String>>,
    /// The ID of the subscribed connection.
    id: Cell<Option<i64>>,
}

/// A cache with two connections: one for commands, and one that is subscribed to invalidations.
pub struct Cache {
    commands: Link,
    shared: Rc<Shared>,
}

impl Cache {
    /// Tracks the keys that it reads through `node`, with these further options of CLIENT TRACKING.
    pub async fn tracking(node: Host, options: &str) -> Option<Self> {
        let mut cache = Self::listening(node, node, |_| None).await?;
        let on = tracking_on(cache.shared.id.get()?, options);
        (cache.ask(&[&on]).await == ["OK"]).then_some(cache)
    }

    /// Receives invalidations of all keys from `node`, and reads through `reads_from` without tracking.
    pub async fn broadcast(node: Host, reads_from: Host) -> Option<Self> {
        Self::listening(node, reads_from, |id| Some(tracking_on(id, "BCAST"))).await
    }

    async fn listening(
        node: Host,
        reads_from: Host,
        prepare: fn(i64) -> Option<String>,
    ) -> Option<Self> {
        let mut subscriber = Subscriber::connect(node).await?;
        let Reply::Integer(id) = subscriber.ask("CLIENT ID").await? else {
            return None;
        };
        if let Some(command) = prepare(id) {
            subscriber.ask(&command).await?;
        }
        subscriber.ask("SUBSCRIBE __redis__:invalidate").await?;
        let shared = Rc::new(Shared::default());
        shared.id.set(Some(id));
        tokio::task::spawn_local(subscriber.listen(Rc::clone(&shared)));
        let commands = Link::to(reads_from);
        Some(Self { commands, shared })
    }

    /// Sends commands together, and returns their replies.
    pub async fn ask(&mut self, commands: &[&str]) -> Vec<String> {
        let requests: Vec<_> = commands.iter().copied().map(words).collect();
        let replies = self.commands.ask(&requests).await.unwrap_or_default();
        replies.iter().map(shown).collect()
    }

    /// The cached value of a key, or else the reply to GET.
    pub async fn get(&mut self, key: &str) -> String {
        self.fetch(key, &[&format!("GET {key}")]).await
    }

    /// The cached value of a key, or else the first reply to these commands. An error is not cached.
    pub async fn fetch(&mut self, key: &str, commands: &[&str]) -> String {
        if let Some(value) = self.shared.values.borrow().get(key) {
            return value.clone();
        }
        let reply = self.ask(commands).await.into_iter().next();
        let reply = reply.unwrap_or_else(|| "-no reply".to_owned());
        if !reply.starts_with('-') {
            let mut values = self.shared.values.borrow_mut();
            values.insert(key.to_owned(), reply.clone());
        }
        reply
    }

    /// The keys that were invalidated since the last call, with `*` for all keys.
    pub fn heard(&self) -> Vec<String> {
        self.shared.heard.take()
    }
}

fn tracking_on(redirect: i64, options: &str) -> String {
    let command = format!("CLIENT TRACKING ON REDIRECT {redirect} {options}");
    command.trim_end().to_owned()
}

/// A connection that is subscribed to one channel.
pub struct Subscription(Rc<RefCell<Vec<String>>>);

impl Subscription {
    /// Subscribes to `channel` at `node`.
    pub async fn to(node: Host, channel: &str) -> Option<Self> {
        let mut subscriber = Subscriber::connect(node).await?;
        subscriber.ask(&format!("SUBSCRIBE {channel}")).await?;
        let messages = Rc::new(RefCell::new(Vec::<String>::new()));
        let subscription = Self(Rc::clone(&messages));
        tokio::task::spawn_local(async move {
            while let Some(Reply::Array(message)) = subscriber.next().await {
                messages.borrow_mut().extend(message.last().map(shown));
            }
        });
        Some(subscription)
    }

    /// Whether the node has closed the connection.
    pub fn is_closed(&self) -> bool {
        Rc::strong_count(&self.0) == 1
    }

    /// The messages since the last call.
    pub fn messages(&self) -> Vec<String> {
        self.0.take()
    }
}

pub(super) struct Subscriber {
    stream: Stream,
    arrived: Vec<u8>,
}

impl Subscriber {
    pub(super) async fn connect(node: Host) -> Option<Self> {
        let stream = Stream::connect(&client_address(node)).await.ok()?;
        Some(Self {
            stream,
            arrived: Vec::new(),
        })
    }

    pub(super) async fn send(&mut self, command: &str) -> Option<()> {
        self.stream.write_all(&request(&words(command))).await.ok()
    }

    async fn ask(&mut self, command: &str) -> Option<Reply> {
        self.send(command).await?;
        self.next().await
    }

    pub(super) async fn next(&mut self) -> Option<Reply> {
        loop {
            let mut end = 0;
            if let Some(reply) = Reply::take(&self.arrived, &mut end) {
                self.arrived.drain(..end);
                return Some(reply);
            }
            if self.stream.read_buf(&mut self.arrived).await.ok()? == 0 {
                return None;
            }
        }
    }

    async fn listen(mut self, shared: Rc<Shared>) {
        while let Some(Reply::Array(message)) = self.next().await {
            sleep(JITTER).await;
            let (mut values, mut heard) = (shared.values.borrow_mut(), shared.heard.borrow_mut());
            if let Some(Reply::Array(keys)) = message.last() {
                for key in keys.iter().map(shown) {
                    values.remove(&key);
                    heard.push(key);
                }
            } else {
                values.clear();
                heard.push("*".to_owned());
            }
        }
    }
}
