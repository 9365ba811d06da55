//! The data of the key browser: one page of SCAN, with the type, length, size and TTL of each key.
//!
//! SCAN returns only the keys that match the user's patterns, so the console filters nothing.

use bytes::Bytes;
use serde::Serialize;

use super::client::{Client, encode};
use super::conflicts::{Linked, WALK_MS};
use super::failure::Failure;
use super::params::{Params, url};
use super::text::Text;
use crate::commands::ring::report::{Field as _, length_command};
use crate::resp::Value;
use crate::types::ColdSort as _;

/// The page lists the keys of entire SCAN replies until it has at least this many.
pub(super) const LISTED: usize = 50;

/// The COUNT of SCAN grows to this while few keys match.
const STEP_MAX: usize = 1_000;

/// The link to a larger key leads to its value alone, because reading its versions would load all of it.
const INSPECTED_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Serialize)]
pub(super) struct Keys {
    pub(super) db: u64,
    pub(super) pattern: Text,
    pub(super) keys: Vec<Listed>,
    /// The cursor of the next page, as a text because it needs 64 bits. `None`: this page is the last.
    pub(super) cursor: Option<String>,
    /// The URL of the first page.
    #[serde(skip)]
    pub(super) url: String,
    #[serde(skip)]
    pub(super) is_first: bool,
}

#[derive(Debug, Serialize)]
pub(super) struct Listed {
    #[serde(flatten)]
    pub(super) key: Linked,
    #[serde(flatten)]
    pub(super) summary: Summary,
}

/// A field is `None` if the key is missing, or its command has failed.
#[derive(Debug, Default, Serialize)]
pub(super) struct Summary {
    pub(super) r#type: Option<String>,
    /// Elements, or the bytes of a string.
    pub(super) length: Option<u64>,
    pub(super) memory_bytes: Option<u64>,
    /// -1: the key does not expire.
    pub(super) ttl_ms: Option<i64>,
    /// The first error of those commands.
    pub(super) error: Option<String>,
}

fn error_of(reply: &Value) -> Option<String> {
    let Value::Error(text) = reply else {
        return None;
    };
    Some(text.clone())
}

/// Describes each key, in two round trips.
pub(super) async fn summaries(
    client: &mut Client,
    keys: &[Bytes],
) -> Result<Vec<Summary>, Failure> {
    let mut requests = Vec::new();
    for key in keys {
        requests.extend(["TYPE", "PTTL", "MEMORY USAGE"].map(|it| encode(it, &[key])));
    }
    let replies = client.pipeline(&requests).await?;
    let (mut summaries, mut requests) = (Vec::new(), Vec::new());
    for (key, [kind, ttl, memory]) in keys.iter().zip(replies.as_chunks::<3>().0) {
        let r#type = match kind {
            Value::Simple(name) if name != "none" => Some(name.clone()),
            _ => None,
        };
        requests.extend(r#type.as_ref().map(|it| encode(length_command(it), &[key])));
        summaries.push(Summary {
            r#type,
            length: None,
            memory_bytes: u64::read(memory),
            ttl_ms: i64::read(ttl).filter(|ttl| *ttl >= -1),
            error: [kind, ttl, memory].into_iter().find_map(error_of),
        });
    }
    let lengths = client.pipeline(&requests).await?;
    let existing = summaries.iter_mut().filter(|it| it.r#type.is_some());
    for (summary, length) in existing.zip(&lengths) {
        summary.length = u64::read(length);
        summary.error = summary.error.take().or_else(|| error_of(length));
    }
    Ok(summaries)
}

pub(super) async fn report(client: &mut Client, params: &Params) -> Result<Keys, Failure> {
    let (db, first) = (params.number("db")?, params.number("cursor")?);
    let pattern = params.get("match").unwrap_or_default();
    client.select(db).await?;
    let (mut names, cursor) = if pattern.is_empty() {
        scan(client, b"*", first, LISTED).await?
    } else if pattern.iter().any(|byte| br"*?[\".contains(byte)) {
        scan(client, pattern, first, LISTED).await?
    } else if client.ask::<bool>("EXISTS", &[pattern]).await? {
        (vec![Bytes::copy_from_slice(pattern)], None)
    } else {
        (Vec::new(), None)
    };
    names.cold_sort();
    names.dedup();
    let keys = listed(client, &names, db).await?;
    Ok(Keys {
        db,
        pattern: Text::of_key(pattern),
        keys,
        cursor,
        url: url("/keys?match=", pattern, db),
        is_first: first == 0,
    })
}

pub(super) async fn listed(
    client: &mut Client,
    names: &[Bytes],
    db: u64,
) -> Result<Vec<Listed>, Failure> {
    let summaries = summaries(client, names).await?;
    let keys = names.iter().zip(summaries).map(|(name, summary)| {
        let is_large = summary.memory_bytes > Some(INSPECTED_BYTES_MAX);
        let start = if is_large {
            "/key?at=0&key="
        } else {
            "/key?key="
        };
        Listed {
            key: Linked::new(start, name, db),
            summary,
        }
    });
    Ok(keys.collect())
}

/// Scans from the cursor `first` until it has `wanted` keys or its time is up. Also returns the next cursor.
pub(super) async fn scan(
    client: &mut Client,
    pattern: &[u8],
    first: u64,
    wanted: usize,
) -> Result<(Vec<Bytes>, Option<String>), Failure> {
    let until_ms = client.node.mono_ms() + WALK_MS;
    let (mut cursor, mut step, mut found) = (first.to_string(), wanted.min(STEP_MAX), Vec::new());
    loop {
        let command = format!("SCAN {cursor} COUNT {step} MATCH");
        let (next, keys) = client
            .ask::<(String, Vec<Bytes>)>(&command, &[pattern])
            .await?;
        if keys.len() < LISTED / 4 {
            step = STEP_MAX.min(step * 2);
        }
        found.extend(keys);
        if next == "0" || found.len() >= wanted || client.node.mono_ms() >= until_ms {
            return Ok((found, Some(next).filter(|it| it != "0")));
        }
        cursor = next;
    }
}
