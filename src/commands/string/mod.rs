//! Strings.

mod bounded;
mod change;
mod compare;
mod expiry;
mod multi_key;
mod read;
mod set;
mod table;

pub(super) use expiry::{Until, until};
pub(super) use table::COMMANDS;

#[cfg(test)]
mod tests;
