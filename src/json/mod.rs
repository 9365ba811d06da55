//! JSON documents: their stored form, Redis's two path dialects, and edits.
//!
//! A document is a string that starts with [`MARKER`]. SET can forge that, so every reader checks the text. All work
//! that can exceed the length of its input is charged to a [`Budget`].

mod budget;
pub mod edit;
mod error;
mod excerpt;
mod kept;
mod outline;
mod path;
mod pruned;
mod read;
#[cfg(test)]
mod tests;
pub mod values;
mod write;

pub use budget::Budget;
pub use error::JsonError;
pub use excerpt::{Excerpt, Need};
pub use kept::KeptOutline;
pub use outline::Outline;
pub use path::JsonPath;
pub use pruned::{parse_for, parse_for_with};
pub use read::{check, parse, parse_within};
pub use serde_json::Value;
pub use write::{Format, Writer, to_compact, to_stored};

/// The start of a stored document. It is JSON whitespace, so the whole string is still valid JSON. It is part of the
/// stored format, and never changes.
pub const MARKER: &[u8; 8] = b"\t\r \n\n \r\t";

/// What TYPE calls a document.
pub const TYPE_NAME: &str = "ReJSON-RL";

/// The longest text of a document. An edit copies all of it under the partition's lock.
const TEXT_BYTES_MAX: usize = 16 << 20;

/// The most values in a document. Each takes 72 bytes or more while a command runs, however short its text is.
const VALUES_MAX: usize = 2_000_000;

/// The most arrays and objects around a value. It is the limit of `serde_json`, and of Redis.
pub const NESTING_MAX: usize = 127;

/// The text of a stored document. `None` if the string is no document.
pub fn document_text(stored: &[u8]) -> Option<&[u8]> {
    stored.strip_prefix(MARKER)
}

/// The stored form of a document's text.
pub fn with_marker(text: &[u8]) -> Vec<u8> {
    [MARKER, text].concat()
}
