//! Search indexes in a backup. Each is one entry: the words of the FT.CREATE that defines it. So is each alias.

use anyhow::bail;

use super::import::info_number;
use super::progress::note;
use crate::cli::client::Client;
use crate::resp::{ErrorCode, Value};

/// The first word of an index's entry.
pub(super) const CREATE: &[u8] = b"FT.CREATE";

/// The first word of an alias's entry. The alias and its index follow.
pub(super) const ALIAS: &[u8] = b"FT.ALIASUPDATE";

pub(super) const LIST_ALIASES: [&[u8]; 2] = [b"FT._LIST", b"ALIASES"];

/// Why a cluster without the search commands gets no index.
pub(super) const SEARCH_IS_OFF: &str =
    "search is off in the cluster; run `CONFIG SET cluster.documents yes`, and repeat this command";

/// Why a node lists fewer indexes than it counts.
pub(super) const UNLISTED: &str =
    "cluster.documents is off, or the user may not run FT._LIST or read all keys";

/// The entry of each index that the user may see. A node without the search commands shows none. The connection must be
/// in database 0.
pub(super) fn entries(client: &mut Client) -> anyhow::Result<Vec<Vec<Vec<u8>>>> {
    listed(CREATE, client.call(&["FT._LIST", "DEFINITIONS"])?)
}

/// The entry of each alias, from the reply to [`LIST_ALIASES`]. Release 0.6.0 has none, and lacks that option.
pub(super) fn aliases(reply: Value) -> anyhow::Result<Vec<Vec<Vec<u8>>>> {
    match reply {
        Value::Error(text) if text == "ERR syntax error" => Ok(Vec::new()),
        reply => listed(ALIAS, reply),
    }
}

/// Those of one index. A drop removes them, so they must be added again when the index is replaced.
pub(super) fn aliases_of(index: &[u8], reply: Value) -> anyhow::Result<Vec<Vec<Vec<u8>>>> {
    let mut all = aliases(reply)?;
    all.retain(|words| words.last().is_some_and(|it| it == index));
    Ok(all)
}

fn listed(command: &[u8], reply: Value) -> anyhow::Result<Vec<Vec<Vec<u8>>>> {
    let definitions = match reply {
        Value::Array(definitions) => definitions,
        Value::Error(text) if ErrorCode::of(&text) == ErrorCode::UnknownCommand => Vec::new(),
        other => bail!("{}", other.plain()),
    };
    let entry = |definition: &Value| -> Option<Vec<Vec<u8>>> {
        let arguments = definition.as_array()?.iter().map(Value::as_bulk);
        let words = [Some(command)].into_iter().chain(arguments);
        words.map(|word| word.map(<[u8]>::to_vec)).collect()
    };
    match definitions.iter().map(entry).collect() {
        Some(entries) => Ok(entries),
        None => bail!("FT._LIST has returned an invalid definition"),
    }
}

/// The number of a cluster's indexes, also of those that it does not list. `None`: the server does not tell.
pub(super) fn count(client: &mut Client) -> anyhow::Result<Option<u64>> {
    let info = client.call(&["INFO", "dynamo"])?;
    Ok(info_number(&info, "search_indexes"))
}

/// The entries for a backup. Keys matter more than definitions, so it only warns of those that it cannot get.
pub(super) fn entries_for_backup(client: &mut Client) -> anyhow::Result<Vec<Vec<Vec<u8>>>> {
    let defined = count(client)?;
    if defined == Some(0) {
        return Ok(Vec::new());
    }
    let mut listed = entries(client).unwrap_or_else(|error| {
        note(&format!("cannot list the search indexes: {error:#}"));
        Vec::new()
    });
    if let Some(defined) = defined.filter(|it| *it > listed.len() as u64) {
        note(&format!(
            "warning: the backup has only {} of {defined} search indexes: {UNLISTED}",
            listed.len()
        ));
    }
    if !listed.is_empty() {
        listed.extend(aliases(client.call(&LIST_ALIASES)?)?);
    }
    Ok(listed)
}

/// Whether the cluster is known to have an index.
pub(super) fn exist(client: &mut Client) -> anyhow::Result<bool> {
    Ok(match count(client)? {
        Some(count) => count > 0,
        None => entries(client).is_ok_and(|it| !it.is_empty()),
    })
}
