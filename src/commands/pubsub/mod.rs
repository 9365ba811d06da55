//! Publish and subscribe.

mod channels;
mod inspect;
mod table;

pub(super) use channels::{send, write_pending_pushes};
pub(super) use table::COMMANDS;
