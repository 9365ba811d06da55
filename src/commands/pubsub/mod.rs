//! Publish and subscribe.

mod channels;
mod inspect;
mod table;

pub(crate) use channels::end_shard_subscriptions;
pub(super) use channels::{begin_change, send, write_pending_pushes};
pub(super) use table::COMMANDS;
