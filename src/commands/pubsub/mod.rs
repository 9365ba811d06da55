//! Publish and subscribe.

mod channels;
mod inspect;
mod table;

pub(super) use channels::{send, show_pushed};
pub(super) use table::COMMANDS;
