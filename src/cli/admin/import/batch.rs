//! Commands that are sent together, and what their replies mean for an import.

use anyhow::bail;

use super::Report;
use crate::resp::{ErrorCode, Value, append_request, request};
use crate::types::Printable;

/// A batch is full with this many commands or bytes.
const COMMANDS_MAX: usize = 1_000;
const BYTES_MAX: usize = 512 << 10;

/// Keys in messages are truncated to this length.
const KEY_BYTES_SHOWN: usize = 200;

/// Encoded commands. A batch selects its own databases, so it can be sent on any connection.
#[derive(Debug, Default)]
pub(in crate::cli::admin) struct Batch {
    bytes: Vec<u8>,
    /// Where each command starts.
    starts: Vec<usize>,
    database: Option<u64>,
}

/// Formats a key for a message.
pub(in crate::cli::admin) fn quoted(key: &[u8]) -> String {
    format!("\"{}\"", Printable::new(key).at_most(KEY_BYTES_SHOWN))
}

/// Formats a command for a message, without its values.
pub(super) fn describe<W: AsRef<[u8]>>(words: &[W]) -> String {
    let word = |at: usize| words.get(at).map_or(&[][..], AsRef::as_ref);
    let name = Printable::new(&word(0).to_ascii_uppercase()).to_string();
    match name.as_str() {
        "XGROUP" | "BITOP" => format!("{name} {}", quoted(word(2))),
        // The first line of a library has its name.
        "FUNCTION" if word(words.len() - 1).starts_with(b"#!") => {
            let mut lines = word(words.len() - 1).split(|byte| *byte == b'\n');
            format!("the library {}", quoted(lines.next().unwrap_or_default()))
        }
        _ if words.len() > 1 => format!("{name} {}", quoted(word(1))),
        _ => name,
    }
}

impl Batch {
    /// A batch of one command.
    pub(in crate::cli::admin) fn of(database: u64, words: &[&[u8]]) -> Self {
        let mut batch = Self::default();
        batch.select(database).push(words);
        batch
    }

    /// Chooses the database of the following commands.
    pub(in crate::cli::admin) fn select(&mut self, database: u64) -> &mut Self {
        if self.database.replace(database) != Some(database) {
            self.push(&[b"SELECT", database.to_string().as_bytes()]);
        }
        self
    }

    pub(in crate::cli::admin) fn push(&mut self, words: &[&[u8]]) {
        self.starts.push(self.bytes.len());
        append_request(&mut self.bytes, words.iter());
    }

    /// Inserts MULTI after the first SELECT, which a transaction on local keys must not include.
    pub(super) fn insert_multi(&mut self) {
        let Some(&at) = self.starts.get(1) else {
            return;
        };
        let multi = request(&[b"MULTI"]);
        for start in self.starts.iter_mut().skip(1) {
            *start += multi.len();
        }
        self.starts.insert(1, at);
        self.bytes.splice(at..at, multi);
    }

    pub(super) fn append(&mut self, other: &Self) {
        let shift = self.bytes.len();
        self.starts.extend(other.starts.iter().map(|at| at + shift));
        self.bytes.extend_from_slice(&other.bytes);
        self.database = other.database.or(self.database);
    }

    pub(in crate::cli::admin) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(in crate::cli::admin) fn len(&self) -> usize {
        self.starts.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    pub(in crate::cli::admin) fn is_full(&self) -> bool {
        self.len() >= COMMANDS_MAX || self.bytes.len() >= BYTES_MAX
    }

    /// The words of a command.
    pub(super) fn command(&self, index: usize) -> Vec<Vec<u8>> {
        let bytes = self.starts.get(index).map(|at| self.bytes.split_at(*at).1);
        let Some(Ok((Value::Array(words), _))) = bytes.map(Value::parse) else {
            return Vec::new();
        };
        let words = words.into_iter().filter_map(|word| match word {
            Value::Bulk(word) => Some(word),
            _ => None,
        });
        words.collect()
    }

    /// Fails if the cluster has refused a command.
    pub(super) fn ensure_accepted(&self, replies: &[Value]) -> anyhow::Result<()> {
        for (index, reply) in replies.iter().enumerate() {
            if let Value::Error(text) = reply {
                let command = describe(&self.command(index));
                bail!("the cluster has refused {command}: {text}");
            }
        }
        Ok(())
    }

    /// Reports the commands that have failed inside a transaction. The others of that transaction have taken effect.
    pub(super) fn report_failures(&self, replies: &[Value], is_retry: bool, report: &mut Report) {
        for (end, reply) in replies.iter().enumerate() {
            let Value::Array(results) = reply else {
                continue;
            };
            for (index, result) in (end.saturating_sub(results.len())..).zip(results) {
                if let Value::Error(text) = result
                    // The first attempt at a piece of a large stream may have taken effect.
                    && !(is_retry && ErrorCode::of(text) == ErrorCode::AlreadyExists)
                {
                    report.skip(&describe(&self.command(index)), text);
                }
            }
        }
    }
}
