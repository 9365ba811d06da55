//! Function libraries in a backup. Each is one entry: the words of the FUNCTION LOAD that creates it.

use anyhow::bail;

use crate::cli::client::Client;
use crate::resp::{ErrorCode, Value, split_words};

/// The first words of a library's entry.
pub(super) const BEGINS: [&[u8]; 2] = [b"FUNCTION", b"LOAD"];

/// The code of each library. A node of an older release has none.
pub(super) fn codes(client: &mut Client) -> anyhow::Result<Vec<Vec<u8>>> {
    let libraries = match client.call(&["FUNCTION", "LIST", "WITHCODE"])? {
        Value::Array(libraries) => libraries,
        Value::Error(text) if ErrorCode::of(&text) == ErrorCode::UnknownCommand => Vec::new(),
        other => bail!("{}", other.plain()),
    };
    let code = |library: &Value| match library.field("library_code") {
        Some(Value::Bulk(code)) => Ok(code.clone()),
        _ => bail!("FUNCTION LIST has returned a library without its code"),
    };
    libraries.iter().map(code).collect()
}

/// The name in the first line of a library's code.
pub(super) fn name(code: &[u8]) -> Vec<u8> {
    let line = code.split(|it| *it == b'\n').next().unwrap_or_default();
    let mut words = split_words(line).unwrap_or_default().into_iter();
    let name = words.find_map(|word| {
        let (key, name) = word.split_at_checked(b"name=".len())?;
        key.eq_ignore_ascii_case(b"name=").then(|| name.to_vec())
    });
    name.unwrap_or_else(|| line.to_vec())
}

/// Loads a library, unless the cluster already has a library with its name, or one of its functions. It then returns
/// the node's error.
pub(super) fn restore(client: &mut Client, entry: &[&[u8]]) -> anyhow::Result<Option<String>> {
    match client.call(entry)? {
        Value::Error(text) if ErrorCode::of(&text) != ErrorCode::AlreadyExists => bail!("{text}"),
        Value::Error(text) => Ok(Some(text)),
        _ => Ok(None),
    }
}
