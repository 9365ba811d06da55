//! Applies a configuration to the running node, at the start and after CONFIG SET.
//!
//! Most code reads `Node::config` whenever it needs a setting. The parts that keep their own copy get it here.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::config::Config;
use crate::env::log;
use crate::node::Node;
use crate::node::keyspace::eviction::victims::EvictionPolicy;

impl Node {
    /// Applies a configuration that CONFIG SET has changed.
    pub fn apply(&self, config: Config) {
        let eviction = &self.keyspace.eviction;
        self.limit_memory(config.storage.max_memory);
        if let Some(durable) = &self.durable {
            *durable.durability.lock() = config.storage.durability;
        }
        if let Some(policy) = EvictionPolicy::parse(&config.storage.eviction) {
            eviction.set_policy(policy);
        }
        if let Some(durable) = &self.durable {
            match config.max_disk_bytes() {
                Ok(bytes) => durable.set_max_disk(bytes),
                Err(error) => {
                    tracing::error!(%error, "storage.max_disk is not applied: the disk's size is unknown");
                }
            }
        }
        if config.log.level != self.config.load().log.level {
            log::set_level(&config.log.level);
        }
        self.keyspace
            .events
            .configure(config.client.notify_keyspace_events);
        let max_keys = config.client.tracking_table_max_keys;
        self.keyspace.tracking.limit(max_keys);
        // `Node::may_be_slow` skips commands below 20 microseconds, unless this flag says that the limit is lower.
        let limit = config.slowlog.slower_than_us;
        self.slowlog_all
            .store((0..20).contains(&limit), Ordering::Relaxed);
        self.config.store(Arc::new(config));
        self.search.wake_indexer();
    }

    /// Gives the keys what the search indexes leave of `storage.max_memory`.
    fn limit_memory(&self, max_memory: u64) {
        let left = max_memory.saturating_sub(self.search.memory_bytes());
        // 0 means no limit, so a limit that the indexes have used up becomes 1.
        let bytes = if max_memory == 0 { 0 } else { left.max(1) };
        match &self.durable {
            Some(durable) => durable.limits.set_total(bytes),
            None => self.keyspace.eviction.bound.store(bytes, Ordering::Relaxed),
        }
    }

    /// Call this when the size of the search indexes has changed.
    pub(in crate::node) fn share_memory_with_indexes(&self) {
        let _one_at_a_time = self.changing.lock();
        self.limit_memory(self.config.load().storage.max_memory);
    }
}
