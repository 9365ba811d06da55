//! The data of the key page: the versions of a key, what each replica holds, and which write had seen which.
//!
//! A record has one causal history for all of its versions, which gives two facts. Siblings had not seen each other.
//! A version had seen another if some replica holds it alone, and has seen the other.

use axum::http::StatusCode;
use bytes::Bytes;
use serde::Serialize;

use super::client::{Client, REPLY_BYTES_MAX};
use super::failure::{Failure, Part};
use super::params::{Params, url};
use super::text::Text;
use crate::commands::ring::report::{Explained, LocalRecord, Unanswered, reports};
use crate::resp::Value;
use crate::types::Hlc;

/// The values of one page share this budget, within the bounds for one value.
const SHOWN_BYTES: usize = 256 << 10;
const VALUE_BYTES_MIN: usize = 256;
const VALUE_BYTES_MAX: usize = 64 << 10;

/// The values that only some replicas hold are fetched if all replicas together have no more than this.
const STALE_BYTES_MAX: u64 = 1 << 20;

const ELEMENTS_MAX: usize = 100;

reports! {
    /// An entry of `GETVERSIONS WITHMETA`: a version of a string, a collection's type and length, or a version of one
    /// of its elements.
    struct Entry {
        r#type: String,
        length: Option<u64>,
        #[serde(skip)]
        element: Bytes,
        #[serde(skip)]
        value: Option<Bytes>,
        dot: String,
        ttl: i64,
    }
}

impl Entry {
    pub(super) fn is_string(&self) -> bool {
        self.r#type.is_empty()
    }
}

/// The reply to `GETVERSIONS WITHMETA`.
#[derive(Debug, Default)]
pub(super) struct Read {
    pub(super) context: String,
    pub(super) entries: Vec<Entry>,
    /// Why these are only this node's versions.
    pub(super) warning: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Key {
    pub(super) key: Text,
    pub(super) db: u64,
    #[serde(skip)]
    pub(super) url: String,
    /// Covers the `current` versions. Empty if they could not be read.
    pub(super) context: String,
    pub(super) warning: Option<String>,
    pub(super) versions: Vec<Version>,
    pub(super) collections: Vec<Collection>,
    /// The first elements of collections that have concurrent versions.
    pub(super) elements: Vec<Element>,
    /// The owners, and other nodes that hold something of the key.
    pub(super) replicas: Part<Vec<Explained>>,
    pub(super) unanswered: Vec<Unanswered>,
}

/// A version of a string.
#[derive(Debug, Default, Serialize)]
pub(super) struct Version {
    pub(super) dot: String,
    pub(super) state: State,
    /// The node that coordinated the write. Empty if it has restarted since, or the user may not know.
    pub(super) writer: String,
    pub(super) age_ms: u64,
    pub(super) ttl_ms: Option<u64>,
    pub(super) tombstone: bool,
    pub(super) bytes: u64,
    pub(super) value: Option<Text>,
    /// Indices into the versions.
    pub(super) had_seen: Vec<usize>,
    pub(super) had_not_seen: Vec<usize>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    /// The read has returned it.
    #[default]
    Current,
    /// A replica holds it, and another one has replaced it.
    Replaced,
    /// A replica holds it, but the read has not returned it.
    Unread,
}

#[derive(Debug, Serialize)]
pub(super) struct Collection {
    pub(super) r#type: String,
    /// Known only if the key has several types.
    pub(super) length: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(super) struct Element {
    pub(super) r#type: String,
    pub(super) element: Text,
    pub(super) value: Option<Text>,
    pub(super) age_ms: u64,
}

/// Reads with the quorum, or else this node's copy. A context is safe either way: it covers only what was read.
pub(super) async fn read(client: &mut Client, key: &[u8]) -> Result<Read, Failure> {
    let mut warning = None;
    let mut reply = client.ask("GETVERSIONS", &[key, b"WITHMETA"]).await;
    if let Err(failure) = &reply
        && failure.status == StatusCode::SERVICE_UNAVAILABLE
    {
        let (node, error) = (&client.name, &failure.error);
        warning = Some(format!(
            "The read failed, so this is only what {node} holds: {error}"
        ));
        reply = client
            .ask("GETVERSIONS", &[key, b"WITHMETA", b"LOCAL"])
            .await;
    }
    let (context, entries): (String, Vec<Entry>) = reply?;
    Ok(Read {
        context,
        entries,
        warning,
    })
}

pub(super) async fn report(client: &mut Client, params: &Params) -> Result<Key, Failure> {
    let (key, db) = (params.required("key")?, params.number("db")?);
    client.select(db).await?;
    let mut unanswered = Vec::new();
    // The replicas are asked first, because the quorum read repairs them.
    let replicas = client
        .ask_all::<Explained>("RING EXPLAIN", &[key])
        .await
        .map(|replies| {
            let all = replies
                .noting(&mut unanswered)
                .into_iter()
                .map(|(_, it)| it);
            all.filter(is_involved).collect::<Vec<_>>()
        });
    let replicas = Part::from(replicas);
    let held = replicas.ready().map_or(&[][..], Vec::as_slice);
    let mut stale = Vec::new();
    if differ(held) && held.iter().map(string_bytes).sum::<u64>() <= STALE_BYTES_MAX {
        let args: [&[u8]; 3] = [key, b"WITHMETA", b"LOCAL"];
        let local = client
            .ask_all::<(String, Vec<Entry>)>("GETVERSIONS", &args)
            .await?;
        let local = local.noting(&mut unanswered).into_iter();
        stale.extend(local.flat_map(|(_, (_, entries))| entries));
    }
    let read = if held
        .iter()
        .any(|it| string_bytes(it) > REPLY_BYTES_MAX as u64)
    {
        let warning = "The values exceed 16 MiB. Read and resolve them with a Redis client.";
        Read {
            warning: Some(warning.to_owned()),
            ..Read::default()
        }
    } else {
        read(client, key).await?
    };
    let now_ms = client.node.clock.wall().0;
    let collections = collections(client, key, &read.entries).await;
    let elements = read
        .entries
        .iter()
        .filter(|it| !it.is_string() && it.length.is_none());
    let elements = elements.take(ELEMENTS_MAX).map(|entry| Element {
        r#type: entry.r#type.clone(),
        element: Text::of_key(&entry.element),
        value: entry
            .value
            .as_ref()
            .map(|it| Text::of_value(it, VALUE_BYTES_MIN)),
        age_ms: age_ms(&entry.dot, now_ms),
    });
    let elements = elements.collect();
    Ok(Key {
        key: Text::of_key(key),
        db,
        url: url("/key?key=", key, db),
        versions: versions((&read.entries, &stale), held, now_ms),
        collections,
        elements,
        context: read.context,
        warning: read.warning,
        replicas,
        unanswered,
    })
}

/// GETVERSIONS lists the types only if there are several, so a key without a live string needs TYPE too.
async fn collections(client: &mut Client, key: &[u8], entries: &[Entry]) -> Vec<Collection> {
    let types = entries.iter().filter(|it| it.length.is_some());
    let mut all: Vec<_> = types.map(|it| (it.r#type.clone(), it.length)).collect();
    if all.is_empty()
        && !entries
            .iter()
            .any(|it| it.is_string() && it.value.is_some())
        && let Ok(Value::Simple(name)) = client.call("TYPE", &[key]).await
        && !["none", "string"].contains(&name.as_str())
    {
        all.push((name, None));
    }
    let collection = |(r#type, length)| Collection { r#type, length };
    all.into_iter().map(collection).collect()
}

fn is_involved(node: &Explained) -> bool {
    node.owners.contains(&node.node)
        || node.record.versions > 0
        || !node.kept.hints_for.is_empty()
        || !node.kept.missed_by.is_empty()
}

fn string_dots(record: &LocalRecord) -> impl Iterator<Item = &str> {
    let strings = record.siblings.iter().filter(|it| it.r#type == "string");
    strings.map(|it| it.dot.as_str())
}

fn string_bytes(node: &Explained) -> u64 {
    let strings = node
        .record
        .siblings
        .iter()
        .filter(|it| it.r#type == "string");
    strings.map(|it| it.bytes).sum()
}

/// Whether some nodes hold different versions of a string. Each node has its own order.
fn differ(nodes: &[Explained]) -> bool {
    let mut dots = nodes.iter().flat_map(|node| string_dots(&node.record));
    dots.any(|dot| nodes.iter().any(|node| !holds(&node.record, dot)))
}

pub(super) fn holds(record: &LocalRecord, dot: &str) -> bool {
    record.siblings.iter().any(|it| it.dot == dot)
}

/// RING EXPLAIN lists only the first versions of a large record, so an absent one proves nothing there.
pub(super) fn has_replaced(record: &LocalRecord, dot: &str) -> bool {
    record.siblings.len() as u64 == record.versions && record.has_seen(dot) && !holds(record, dot)
}

fn age_ms(dot: &str, now_ms: u64) -> u64 {
    let time = dot.split_once(':').and_then(|(_, time)| time.parse().ok());
    time.map_or(0, |time| now_ms.saturating_sub(Hlc(time).wall().0))
}

/// The versions of the read, and then the others that replicas hold. `stale` may have the values of those.
pub(super) fn versions(
    (current, stale): (&[Entry], &[Entry]),
    replicas: &[Explained],
    now_ms: u64,
) -> Vec<Version> {
    let records = || replicas.iter().map(|node| &node.record);
    let strings = current.iter().filter(|it| it.is_string());
    let mut dots: Vec<&str> = strings.map(|it| it.dot.as_str()).collect();
    let read = dots.len();
    for dot in records().flat_map(string_dots) {
        if !dots.contains(&dot) {
            dots.push(dot);
        }
    }
    let most = (SHOWN_BYTES / dots.len().max(1)).clamp(VALUE_BYTES_MIN, VALUE_BYTES_MAX);
    let version = |(index, dot): (usize, &&str)| {
        let copies = || {
            records()
                .flat_map(|it| &it.siblings)
                .filter(|it| it.dot == *dot)
        };
        let entry = current.iter().chain(stale).find(|it| it.dot == *dot);
        let (ttl, tombstone, bytes) = match (entry, copies().next()) {
            (Some(entry), _) => {
                let bytes = entry.value.as_ref().map_or(0, |it| it.len() as u64);
                (entry.ttl, entry.value.is_none(), bytes)
            }
            (None, copy) => copy.map_or((-1, false, 0), |it| (it.ttl_ms, it.tombstone, it.bytes)),
        };
        let holds_it_alone = |record: &&LocalRecord| record.versions == 1 && holds(record, dot);
        let had_seen = dots.iter().enumerate().filter(|(_, other)| {
            records()
                .filter(holds_it_alone)
                .any(|it| has_replaced(it, other))
        });
        let writer = copies().map(|it| &it.writer).find(|name| !name.is_empty());
        Version {
            dot: (*dot).to_owned(),
            state: match () {
                () if index < read => State::Current,
                () if records().any(|it| has_replaced(it, dot)) => State::Replaced,
                () => State::Unread,
            },
            writer: writer.cloned().unwrap_or_default(),
            age_ms: age_ms(dot, now_ms),
            ttl_ms: u64::try_from(ttl).ok(),
            tombstone,
            bytes,
            value: entry
                .and_then(|it| it.value.as_ref())
                .map(|it| Text::of_value(it, most)),
            had_seen: had_seen.map(|(other, _)| other).collect(),
            had_not_seen: (0..read)
                .filter(|other| index < read && *other != index)
                .collect(),
        }
    };
    dots.iter().enumerate().map(version).collect()
}
