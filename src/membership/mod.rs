//! Membership: the gossiped list of members, and each node's local failure detector.
//!
//! ```text
//!   bootstrap   nodes with the same arguments elect the founder
//!   lifecycle   creates or joins a cluster, and chooses the member that commits joins
//!      │ admits
//!   gossip      one random peer a second: summary → digest → delta → items
//!      │ merges              message   the wire format
//!   state       members + facts (cluster settings) + layouts: a join-semilattice, key by key
//!                            persist   the disk format; state is saved before it is used
//!   detector    up, suspect, down: a local verdict that affects routing, never membership
//! ```
//!
//! Gossip, lifecycle and detector are independent state machines. The control task passes the
//! effects of one to another as inputs.
//!
//! The state only grows in its semilattice, so nodes converge even if messages are lost, delayed,
//! reordered or repeated (the Dynamo paper, section 4.8). The detector never changes the state, so
//! an outage does not change membership.

pub(crate) mod addresses;
pub(crate) mod bootstrap;
mod capability;
pub(crate) mod catch_up;
mod codec;
mod detector;
mod exchange;
mod facts;
pub(crate) mod gathering;
mod gossip;
mod health;
pub(crate) mod lag;
mod lifecycle;
pub(crate) mod link;
mod member;
mod message;
mod namespace;
pub(crate) mod opinions;
mod persist;
mod round_trip;
pub(crate) mod staged;
mod state;

pub(crate) use capability::{Capabilities, Capability};
pub use codec::CodecError;
pub(crate) use detector::PROBE_GRID_MS;
pub use detector::{
    Belief, DOWN_AFTER_MS, Detector, Effect as DetectorEffect, Input as DetectorInput,
};
pub use exchange::{Delta, Digest, MAX_WANTED, MESSAGE_BYTES};
pub use facts::{
    Fact, Facts, LAYOUTS_KEPT, Layout, Layouts, MAX_FACTS, MAX_LAYOUT_BYTES, MAX_NAME_BYTES,
    MAX_POLICIES, MAX_VALUE_BYTES,
};
pub use gossip::{Change, Effect, Gossip, Input, MAX_SEEDS, ROUND_MS, Reason, Start};
pub(crate) use health::{Health, Impairment, Report, impaired, impaired_fact};
pub use lifecycle::{
    Effect as LifecycleEffect, Input as LifecycleInput, Lifecycle, Phase, Saved, Setup, View,
    held_up,
};
pub use member::{
    MAX_LATER_BYTES, MAX_MEMBERS, MAX_TEXT_BYTES, MemberEntry, Members, Status, default_name,
};
pub use message::{FORMAT, JoinAnswer, MAX_MESSAGE_BYTES, Message, Refusal};
pub(crate) use namespace::Namespace;
pub use persist::Persisted;
pub(crate) use round_trip::{LinkTiming, RoundTrips};
pub use staged::{
    DRAINED_PREFIX, Drained, REFUSES_PREFIX, Staged, drained, drained_fact, refuses, refuses_fact,
    staged,
};
pub use state::{Item, Key, Outcome, State};

#[cfg(test)]
mod tests;
