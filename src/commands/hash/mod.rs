//! Hashes.

mod expiry;
mod expiry_args;
mod fields;
mod numbers;
mod show;
mod table;
mod table_expiry;

pub(super) use table::COMMANDS;
pub(super) use table_expiry::COMMANDS as EXPIRY;

#[cfg(test)]
pub(super) mod tests;
