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
        self.indexes().share_memory(config.storage.max_memory);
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
}
