//! This node's subscriptions to channels and patterns.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::RwLock;

use super::handle::ClientHandle;
use super::login::Account;
use crate::acl::notified_key;
use crate::glob;
use crate::resp::{Protocol, Reply};

type Listeners = BTreeMap<u64, Arc<ClientHandle>>;

/// A published message, encoded once per protocol for all subscribers.
pub struct Message {
    resp2: Option<Bytes>,
    resp3: Option<Bytes>,
}

/// The subscribers of each channel and pattern.
#[derive(Debug, Default)]
pub struct PubSub {
    channels: RwLock<BTreeMap<Bytes, Listeners>>,
    patterns: RwLock<BTreeMap<Bytes, Listeners>>,
    shard_channels: RwLock<BTreeMap<Bytes, Listeners>>,
    /// The default user's account, once the cluster has users.
    default_account: OnceLock<Arc<Account>>,
}

impl Message {
    fn new() -> Self {
        Self {
            resp2: None,
            resp3: None,
        }
    }

    /// Returns false if the subscriber is being closed. It must not hear a message that follows a gap.
    fn deliver(&mut self, to: &ClientHandle, parts: &[&[u8]]) -> bool {
        if to.killed.load(Ordering::Relaxed) {
            return false;
        }
        let resp3 = to.resp.load(Ordering::Relaxed) == 3;
        let (kept, protocol) = if resp3 {
            (&mut self.resp3, Protocol::Resp3)
        } else {
            (&mut self.resp2, Protocol::Resp2)
        };
        let frame = kept.get_or_insert_with(|| {
            let mut out = Vec::new();
            let mut reply = Reply::new(&mut out, protocol);
            reply.push(parts.len());
            parts.iter().for_each(|part| reply.bulk(part));
            drop(reply);
            Bytes::from(out)
        });
        to.mailbox.push(frame.clone())
    }
}

impl PubSub {
    /// Subscribes to a channel.
    pub fn subscribe(&self, channel: Bytes, handle: &Arc<ClientHandle>) {
        self.channels
            .write()
            .entry(channel)
            .or_default()
            .insert(handle.id, Arc::clone(handle));
    }

    /// Subscribes to a pattern.
    pub fn psubscribe(&self, pattern: Bytes, handle: &Arc<ClientHandle>) {
        self.patterns
            .write()
            .entry(pattern)
            .or_default()
            .insert(handle.id, Arc::clone(handle));
    }

    /// Ends a subscription to a channel.
    pub fn unsubscribe(&self, channel: &[u8], id: u64) {
        Self::drop_listener(&self.channels, channel, id);
    }

    /// Ends a subscription to a pattern.
    pub fn punsubscribe(&self, pattern: &[u8], id: u64) {
        Self::drop_listener(&self.patterns, pattern, id);
    }

    pub fn ssubscribe(&self, channel: Bytes, handle: &Arc<ClientHandle>) {
        let mut all = self.shard_channels.write();
        let listeners = all.entry(channel).or_default();
        listeners.insert(handle.id, Arc::clone(handle));
    }

    pub fn sunsubscribe(&self, channel: &[u8], id: u64) {
        Self::drop_listener(&self.shard_channels, channel, id);
    }

    fn drop_listener(of: &RwLock<BTreeMap<Bytes, Listeners>>, name: &[u8], id: u64) {
        let mut all = of.write();
        if let Some(listeners) = all.get_mut(name) {
            listeners.remove(&id);
            if listeners.is_empty() {
                all.remove(name);
            }
        }
    }

    /// Delivers a message and returns the number of receivers. Subscribers that are closed for not reading do not
    /// count.
    pub fn publish(&self, channel: &[u8], message: &[u8]) -> usize {
        let has_login = |to: &ClientHandle| !to.is_anonymous.load(Ordering::Acquire);
        if let Some(default) = self.default_account.get()
            && let Some(key) = notified_key(channel, Some(message))
        {
            let sees =
                |to: &ClientHandle| to.account().as_ref().unwrap_or(default).user().sees(key);
            return self.publish_if(channel, message, |to| has_login(to) && sees(to));
        }
        self.publish_if(channel, message, has_login)
    }

    /// From now on, a keyspace notification reaches only the subscribers whose user may see its key.
    pub fn enforce_users(&self, default: &Arc<Account>) {
        self.default_account.get_or_init(|| Arc::clone(default));
    }

    /// Like `publish`, but only to the subscribers for which `is_for` holds.
    pub fn publish_if(
        &self,
        channel: &[u8],
        message: &[u8],
        is_for: impl Fn(&ClientHandle) -> bool,
    ) -> usize {
        let mut count = 0;
        if let Some(listeners) = self.channels.read().get(channel) {
            let mut frames = Message::new();
            for handle in listeners.values().filter(|handle| is_for(handle)) {
                let delivered = frames.deliver(handle, &[b"message", channel, message]);
                count += usize::from(delivered);
            }
        }
        for (pattern, listeners) in self.patterns.read().iter() {
            if !glob::matches(pattern, channel) {
                continue;
            }
            let mut frames = Message::new();
            for handle in listeners.values().filter(|handle| is_for(handle)) {
                let delivered = frames.deliver(handle, &[b"pmessage", pattern, channel, message]);
                count += usize::from(delivered);
            }
        }
        count
    }

    /// Delivers the message of a PUBLISH or SPUBLISH command, and returns the number of receivers.
    pub fn deliver(&self, channel: &[u8], message: &[u8], is_sharded: bool) -> usize {
        if !is_sharded {
            return self.publish(channel, message);
        }
        let (all, mut frames) = (self.shard_channels.read(), Message::new());
        let listeners = all.get(channel).into_iter().flat_map(BTreeMap::values);
        listeners
            .filter(|handle| frames.deliver(handle, &[b"smessage", channel, message]))
            .count()
    }

    /// How many would receive the message of such a command.
    pub fn receivers(&self, channel: &[u8], is_sharded: bool) -> usize {
        if is_sharded {
            self.shard_listeners(channel)
        } else {
            self.audience(channel)
        }
    }

    /// Whether there is a subscription to a name that is not exempt.
    pub fn has_subscribers(&self, is_exempt: fn(&[u8]) -> bool) -> bool {
        let all = [&self.channels, &self.patterns, &self.shard_channels];
        all.iter()
            .any(|names| names.read().keys().any(|name| !is_exempt(name)))
    }

    /// Calls `visit` with each name that has a subscriber, and with whether it is a pattern.
    pub fn for_each_name(&self, mut visit: impl FnMut(&[u8], bool)) {
        for names in [&self.channels, &self.shard_channels] {
            names.read().keys().for_each(|name| visit(name, false));
        }
        self.patterns.read().keys().for_each(|it| visit(it, true));
    }

    /// Closes the connections that have such a subscription, and returns their number.
    pub fn close_subscribers(&self, is_exempt: fn(&[u8]) -> bool) -> u64 {
        let mut closed = 0;
        for names in [&self.channels, &self.patterns, &self.shard_channels] {
            let names = names.read();
            let affected = names.iter().filter(|(name, _)| !is_exempt(name));
            for handle in affected.flat_map(|(_, listeners)| listeners.values()) {
                if !handle.killed.load(Ordering::Acquire) {
                    handle.kill();
                    closed += 1;
                }
            }
        }
        closed
    }

    pub fn shard_channels(&self, pattern: Option<&[u8]>) -> Vec<Bytes> {
        matching(&self.shard_channels.read(), pattern)
    }

    pub fn shard_listeners(&self, channel: &[u8]) -> usize {
        self.shard_channels
            .read()
            .get(channel)
            .map_or(0, BTreeMap::len)
    }

    /// The number of subscribers that a message would reach, including pattern subscribers.
    pub fn audience(&self, channel: &[u8]) -> usize {
        let patterns = self.patterns.read();
        let fits = |(pattern, _): &(&Bytes, &Listeners)| glob::matches(pattern, channel);
        let fitting = patterns.iter().filter(fits);
        let by_pattern: usize = fitting.map(|(_, listeners)| listeners.len()).sum();
        self.listeners(channel) + by_pattern
    }

    /// Channels with listeners, those that match when a pattern is given.
    pub fn channels(&self, pattern: Option<&[u8]>) -> Vec<Bytes> {
        matching(&self.channels.read(), pattern)
    }

    /// The numbers of channels and of shard channels with listeners.
    pub fn channel_counts(&self) -> [usize; 2] {
        [&self.channels, &self.shard_channels].map(|it| it.read().len())
    }

    /// Listeners of one channel.
    pub fn listeners(&self, channel: &[u8]) -> usize {
        self.channels.read().get(channel).map_or(0, BTreeMap::len)
    }

    /// Patterns with listeners.
    pub fn patterns(&self) -> usize {
        self.patterns.read().len()
    }
}

fn matching(channels: &BTreeMap<Bytes, Listeners>, pattern: Option<&[u8]>) -> Vec<Bytes> {
    let fits = |name: &&Bytes| pattern.is_none_or(|pattern| glob::matches(pattern, name));
    channels.keys().filter(fits).cloned().collect()
}
