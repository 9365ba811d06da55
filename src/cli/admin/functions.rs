//! Function libraries in a backup. Each is one entry: the words of the FUNCTION LOAD that creates it.

use anyhow::bail;

use crate::cli::client::Client;
use crate::resp::{ErrorCode, Value};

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

/// Loads a library, unless the cluster already has a library with its name, or one of its functions.
pub(super) fn restore(client: &mut Client, entry: &[&[u8]]) -> anyhow::Result<()> {
    match client.call(entry)? {
        Value::Error(text) if ErrorCode::of(&text) != ErrorCode::AlreadyExists => bail!("{text}"),
        _ => Ok(()),
    }
}
