//! The JSON commands. Each parses what it needs of a document, and an edit stores all of it again, with its TTL.
//!
//! With a `$` path, a command replies for each match, and with nil for a match of the wrong type. With a legacy path, a
//! read replies for the first match, and an edit for the last one that it has changed.

mod document;
mod edit;
mod read;
mod set;
mod table;
#[cfg(test)]
mod tests;

pub(super) use table::COMMANDS;
