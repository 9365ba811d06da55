//! Sets.

mod combine;
mod members;
mod random;
mod table;
mod table_combine;

pub(super) use table::COMMANDS;
pub(super) use table_combine::COMMANDS as SEVERAL;

#[cfg(test)]
mod tests;
