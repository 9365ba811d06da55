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

pub mod addresses;
pub mod bootstrap;
mod capability;
pub mod catch_up;
mod codec;
mod detector;
mod exchange;
mod facts;
pub mod gathering;
mod gossip;
mod health;
pub mod lag;
mod lifecycle;
pub mod link;
pub mod losses;
mod member;
mod message;
mod namespace;
pub mod opinions;
mod persist;
mod round_trip;
pub mod staged;
mod state;

pub use capability::{Capabilities, Capability, TOO_OLD};
pub use detector::PROBE_GRID_MS;
pub use detector::{
    Belief, DOWN_AFTER_MS, Detector, Effect as DetectorEffect, Input as DetectorInput,
};
#[cfg(test)]
pub use exchange::{GossipDelta, GossipDigest, MESSAGE_BYTES};
pub use facts::{
    Fact, Facts, GossipedLayout, LAYOUTS_KEPT, MAX_NAME_BYTES, MAX_POLICIES, MAX_VALUE_BYTES,
};
pub use gossip::{Change, Effect, Gossip, Input, Start};
#[cfg(test)]
pub use gossip::{ROUND_MS, Reason};
pub use health::{Health, Impairment, Report, StorageDelays, Strain, impaired, impaired_fact};
pub use lifecycle::{
    Effect as LifecycleEffect, Input as LifecycleInput, Lifecycle, Phase, Saved, Setup, StopReason,
    View, held_up,
};
#[cfg(test)]
pub use member::{MAX_MEMBERS, MAX_TEXT_BYTES};
pub use member::{MemberEntry, Members, Status, default_name};
pub use message::{JoinAnswer, JoinRefusal, MAX_MESSAGE_BYTES, Message};
pub use namespace::Namespace;
pub use persist::Persisted;
pub use round_trip::{LinkTiming, RoundTrips};
pub use staged::{
    DRAINED_PREFIX, Drained, Staged, drained, drained_fact, refuses, refuses_fact, staged,
};
#[cfg(test)]
pub use state::MergeOutcome;
pub use state::{Item, ItemKey, State};

#[cfg(test)]
mod tests;
