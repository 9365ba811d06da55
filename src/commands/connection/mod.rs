//! Connection commands: handshake, database selection and CLIENT.

mod basic;
mod filter;
mod hello;
mod identity;
mod kill;
mod list;
mod table;
mod tracking;

pub(super) use basic::database_of;
pub(super) use list::line as client_line;
pub(super) use table::COMMANDS;

#[cfg(test)]
mod tests;
