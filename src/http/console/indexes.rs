//! The data of the index page: one page of `FT._LIST`, with FT.INFO of each index.
//!
//! `FT._LIST` returns only the indexes whose keys the user may read, so the console filters nothing.

use axum::http::StatusCode;
use bytes::Bytes;
use serde::Serialize;

use super::client::{Client, unexpected};
use super::failure::{Failure, Part};
use super::params::Params;
use super::text::Text;
use crate::node::search::DOES_NOT_FIT;
use crate::resp::Value;
use crate::types::ShellWord;

/// The indexes of a page. FT.INFO asks every node, and waits up to half a second for an index that is being built.
const LISTED: usize = 20;

const DEFINITION_BYTES_MAX: usize = 4 << 10;
const ERROR_BYTES_MAX: usize = 512;

#[derive(Debug, Serialize)]
pub(super) struct Indexes {
    pub(super) indexes: Vec<Index>,
    /// The parameter `at` of the next page. `None`: this page is the last.
    pub(super) next: Option<usize>,
    #[serde(skip)]
    pub(super) is_first: bool,
}

#[derive(Debug, Serialize)]
pub(super) struct Index {
    pub(super) name: Text,
    /// The arguments of FT.CREATE after the name, quoted as for a shell.
    pub(super) definition: Text,
    pub(super) status: Part<Status>,
}

#[derive(Debug, Serialize)]
pub(super) struct Status {
    pub(super) state: State,
    pub(super) percent_indexed: u64,
    pub(super) documents: u64,
    /// The documents that cannot be indexed.
    pub(super) failures: u64,
    /// On the node where the index is largest.
    pub(super) memory_bytes: u64,
    /// Why the index is discarded, or why one document cannot be indexed.
    pub(super) reason: Option<Text>,
    /// The key of that document.
    pub(super) failed_key: Option<Text>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Ready,
    /// Some partitions are not indexed yet, or cannot be reached.
    Incomplete,
    Discarded,
}

fn bytes(value: &Value) -> Option<&[u8]> {
    match value {
        Value::Simple(text) => Some(text.as_bytes()),
        other => other.as_bulk(),
    }
}

/// A member of a map in RESP2.
fn member<'v>(map: &'v Value, name: &str) -> Option<&'v Value> {
    let mut pairs = map.as_array()?.as_chunks::<2>().0.iter();
    let pair = pairs.find(|[key, _]| bytes(key) == Some(name.as_bytes()));
    pair.map(|[_, value]| value)
}

impl Status {
    fn from_info(info: &Value) -> Option<Self> {
        let number = |name: &str| -> Option<f64> {
            match member(info, name)? {
                Value::Integer(integer) => Some(*integer as f64),
                other => str::from_utf8(bytes(other)?).ok()?.parse().ok(),
            }
        };
        let errors = member(info, "Index Errors")?;
        let reason = bytes(member(errors, "last indexing error")?)?;
        let key = bytes(member(errors, "last indexing error key")?)?;
        let state = if reason.starts_with(DOES_NOT_FIT.as_bytes()) {
            State::Discarded
        } else if number("indexing")? > 0.0 {
            State::Incomplete
        } else {
            State::Ready
        };
        let failures = number("hash_indexing_failures")? as u64;
        let is_discarded = state == State::Discarded;
        Some(Self {
            state,
            percent_indexed: (number("percent_indexed")? * 100.0) as u64,
            documents: number("num_docs")? as u64,
            failures,
            memory_bytes: (number("total_index_memory_sz_mb")? * f64::from(1 << 20)) as u64,
            reason: (failures > 0 || is_discarded).then(|| Text::of_value(reason, ERROR_BYTES_MAX)),
            failed_key: (failures > 0 && !is_discarded).then(|| Text::of_key(key)),
        })
    }
}

pub(super) async fn report(client: &mut Client, params: &Params) -> Result<Indexes, Failure> {
    if !client.node.has_documents() {
        let message = "This page needs the setting cluster.documents.";
        return Err(Failure::new(StatusCode::NOT_FOUND, message));
    }
    let first = params.number("at")? as usize;
    let definitions: Vec<Vec<Bytes>> = client.ask("FT._LIST DEFINITIONS", &[]).await?;
    let mut indexes = Vec::new();
    for words in definitions.iter().skip(first).take(LISTED) {
        let (name, arguments) = words.split_first().ok_or_else(|| unexpected("FT._LIST"))?;
        let info = client.call("FT.INFO", &[name]).await;
        let status =
            info.and_then(|it| Status::from_info(&it).ok_or_else(|| unexpected("FT.INFO")));
        let quoted = arguments.iter().map(|it| ShellWord::new(it).to_string());
        let definition = quoted.collect::<Vec<_>>().join(" ");
        indexes.push(Index {
            name: Text::of_key(name),
            definition: Text::of_value(definition.as_bytes(), DEFINITION_BYTES_MAX),
            status: Part::from(status),
        });
    }
    Ok(Indexes {
        indexes,
        next: Some(first.saturating_add(LISTED)).filter(|it| *it < definitions.len()),
        is_first: first == 0,
    })
}
