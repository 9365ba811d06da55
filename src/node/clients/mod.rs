//! State that all client connections share.
//!
//! - `auth_limiter`: the rate limit on failed AUTH.
//! - `users`, `denial_log`: ACL users, and ACL LOG.
//! - `monitor`: MONITOR.
//! - `message_bus`, `message_order`: pub/sub between nodes, and the order of this node's messages.
//! - `channel_pins`, `blocked_calls`: the subscribers and blocked clients that a commit depends on.
//! - `guessed_writes`: the commits that a new blocked client must wait for.
//! - `tracking`: client-side caching.
//! - `slot_map`, `sentinel`: the ring as cluster clients and Sentinel clients see it.
//! - `isolation`: when those clients should leave this node.
//! - `fence`: when all clients must leave this cluster.
//! - `one_address`: which node a load balancer should choose.
//! - `lease`: which connections a load balancer may have given up.
//! - `departures`: clients that left while their writes were held.
//! - `trimmed_blocks`: where XTRIM has cut the blocks of streams.
//! - `functions`: function libraries.
//! - `script_cache`, `script_traits`: scripts by SHA-1, and what is known about them.

pub(super) mod auth_limiter;
pub(crate) mod blocked_calls;
pub(crate) mod channel_pins;
pub(crate) mod denial_log;
pub(crate) mod departures;
pub(crate) mod fence;
pub(crate) mod functions;
pub(crate) mod guessed_writes;
pub(crate) mod isolation;
pub(crate) mod lease;
pub(crate) mod message_bus;
pub(crate) mod message_order;
pub(super) mod monitor;
pub(crate) mod one_address;
pub(crate) mod referral;
pub mod script_cache;
pub(crate) mod script_traits;
pub(crate) mod sentinel;
pub(crate) mod slot_history;
pub(crate) mod slot_map;
pub(crate) mod tracking;
pub(crate) mod trimmed_blocks;
pub(crate) mod users;

/// The subscribers and blocked clients that a commit depends on (`docs/internals/observers.md`).
#[derive(Debug, Default)]
pub(crate) struct Observers {
    pub(crate) channel_pins: channel_pins::ChannelPins,
    pub(crate) message_order: message_order::MessageOrder,
    pub(crate) blocked: blocked_calls::BlockedCalls,
}

/// What decides whether a client stays on this node or is sent to another (`docs/internals/clients.md`).
#[derive(Debug, Default)]
pub(crate) struct Steering {
    /// Slots that have just moved to other nodes.
    pub(crate) slots: slot_history::SlotHistory,
    pub(crate) referral: referral::Referral,
    /// Whether clients should leave this node.
    pub(crate) isolation: isolation::Isolation,
    fence: fence::FenceState,
    following: one_address::Following,
    /// Which connections may still run requests.
    client_lease: lease::LeaseState,
}
