//! Answers SYNC with an RDB file of the whole cluster.
//!
//! The file shows a snapshot of one instant. If the cluster cannot take one, and the client agrees or a member is too
//! old, the connection scans each database and reads each key from R owners. The length is not known in advance, so a
//! random mark ends the file. After a failure the mark is missing.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Subrequests, With, without_errors};
use crate::commands::{DumpString, Exported, count_strings, export_key};
use crate::engine::{Keyspace, Refusal};
use crate::env::clock::sleep;
use crate::env::{rng, task};
use crate::node::backup::{Collector, Frame, NO_INSTANT, Position, SavedKey, with_scratch};
use crate::rdb::file::{
    END_MARK_BYTES, ERROR_FIELD, FileWriter, INSTANT_FIELD, SCAN_FIELD, SIBLINGS_FIELD,
};
use crate::rdb::{self, Packing, Restored};
use crate::resp::{Value, request};
use crate::server::snapshot::{check_zones, next_page, take};
use crate::session::ReplyMode;
use crate::types::{Database, Printable, WallMs, hex};

/// The number of keys that a scan reads in its first batch. Later batches have as many as are expected to fill
/// [`BATCH_BYTES`], up to `BATCH_MAX`.
const FIRST_BATCH: usize = 4;
const BATCH_MAX: usize = 1_000;
const BATCH_BYTES: usize = 4 << 20;

/// Large collections take longer than the usual request.
const TIMEOUT_MS: u64 = 30_000;

/// Reads that fail are retried, so that a snapshot outlasts a failover.
const ATTEMPTS: usize = 20;
const PAUSE: Duration = Duration::from_millis(250);

const UNEXPECTED: &str = "a node has sent an unexpected reply";

struct Snapshot {
    file: FileWriter,
    keys_with_siblings: u64,
    batch: usize,
    /// `None` if documents and filters stay strings.
    dump_marked: Option<DumpString>,
}

/// Sends the file. The connection ends with it, as in Redis. Returns the result for the audit log.
pub async fn send(sub: &mut Subrequests<'_>) -> Result<(), String> {
    sub.session.handle.set_blocked(true);
    let mut sub = sub.with_default_timeout(TIMEOUT_MS);
    let sub = &mut sub.with([With::Reported(true), With::ReplyMode(ReplyMode::On)]);
    // A node that does not know all members takes no snapshot, and scans instead.
    let members = sub.worker.node.routing().require_members();
    let needs_instant = members.is_ok() && !sub.session.snapshot.takes_scan;
    let instant = instant(sub, members).await;
    // redis-cli would not show a warning in the file.
    if let Err(error) = &instant
        && needs_instant
    {
        let reply = sub.reply(|reply| reply.error(error));
        sub.parent.output.extend(reply);
        return Err(error.clone());
    }
    let mark = hex(&[(); END_MARK_BYTES / 2].map(|()| rng::random_u64() as u8));
    sub.parent.output.extend(format!("$EOF:{mark}\r\n").bytes());
    let dump_marked: DumpString = if sub.worker.node.has_documents() {
        rdb::dump_string_or_document
    } else {
        rdb::dump_string_or_filter
    };
    let mut snapshot = Snapshot {
        file: FileWriter::new(),
        keys_with_siblings: 0,
        batch: FIRST_BATCH,
        dump_marked: (!sub.session.snapshot.wants_only_strings).then_some(dump_marked),
    };
    let is_new = sub.session.snapshot.has_new_packing;
    snapshot.file.packing = is_new.map(|it| if it { Packing::New } else { Packing::Old });
    let written = write_all(sub, &mut snapshot, instant).await;
    let client = sub.session.handle.id;
    let (mut file, keys_with_siblings) = (snapshot.file, snapshot.keys_with_siblings);
    match &written {
        Ok(()) => {
            tracing::info!(client, keys_with_siblings, "exported a snapshot");
            file.aux(SIBLINGS_FIELD, keys_with_siblings.to_string().as_bytes());
            file.finish(&mut sub.parent.output);
            sub.parent.output.extend(mark.bytes());
        }
        Err(reason) => {
            tracing::warn!(client, "the export of a snapshot has failed: {reason}");
            file.aux(ERROR_FIELD, reason.as_bytes());
            file.take(&mut sub.parent.output);
        }
    }
    // The connection ends either way.
    let sent = sub
        .socket
        .send_file(sub.session, &mut sub.parent.output)
        .await;
    sub.socket.is_gone = true;
    written.and(sent.map_err(|error| error.to_string()))
}

/// Takes a snapshot of the cluster and returns its time, unless the client wants no keys.
async fn instant(
    sub: &Subrequests<'_>,
    members: Result<(), String>,
) -> Result<Option<WallMs>, String> {
    if sub.session.snapshot.wants_no_keys {
        return Ok(None);
    }
    members?;
    let taken = take(&sub.worker, sub.session.handle.id).await?;
    // The node may have noticed a cut only while it took the snapshot.
    check_zones(&sub.worker).map_err(|reason| format!("{NO_INSTANT}{reason}"))?;
    Ok(Some(taken.time))
}

/// Writes the function libraries and the keys. If `instant` is an error, there is no snapshot, and a scan reads the
/// keys.
async fn write_all(
    sub: &mut Subrequests<'_>,
    snapshot: &mut Snapshot,
    instant: Result<Option<WallMs>, String>,
) -> Result<(), String> {
    let node = &sub.worker.node;
    let seconds = node.clock.wall().0 / 1_000;
    snapshot.file.aux("ctime", seconds.to_string().as_bytes());
    for library in node.functions.libraries().values() {
        snapshot.file.library(&library.code);
    }
    let reason = match instant {
        Ok(None) => return Ok(()),
        Ok(Some(time)) => return write_frozen(sub, snapshot, time).await,
        Err(reason) => reason,
    };
    tracing::warn!("an export is not of one instant: {reason}");
    snapshot.file.aux(SCAN_FIELD, reason.as_bytes());
    let databases = node.config.load().client.databases;
    for database in Database::selectable(databases) {
        write_database(&mut sub.with([With::Database(database)]), snapshot).await?;
    }
    Ok(())
}

/// Sends the keys of the snapshot that was taken at `time`, page by page.
async fn write_frozen(
    sub: &mut Subrequests<'_>,
    snapshot: &mut Snapshot,
    time: WallMs,
) -> Result<(), String> {
    snapshot
        .file
        .aux(INSTANT_FIELD, time.0.to_string().as_bytes());
    let mut collector = Collector::default();
    let dump_string = snapshot.dump_marked.unwrap_or(rdb::dump_string);
    while let Some(page) = next_page(&sub.worker, sub.session.handle.id).await? {
        if sub.socket.is_gone || sub.session.handle.killed.load(Ordering::Acquire) {
            return Err("the connection was closed".to_owned());
        }
        let Some(Frame::Pieces { pieces }) = Frame::decode(&page) else {
            return Err(UNEXPECTED.to_owned());
        };
        let keys: Vec<SavedKey> = pieces
            .into_iter()
            .filter_map(|it| collector.add(it))
            .collect();
        let keyspace = Arc::clone(&sub.worker.node.keyspace);
        // A large collection would stall the other clients of this worker.
        let exported = if keys.iter().any(|key| key.records.len() > 1) {
            let (done, result) = tokio::sync::oneshot::channel();
            let job = move || drop(done.send(convert(&keyspace, time, keys, dump_string)));
            task::thread("export", job).map_err(|error| error.to_string())?;
            result.await.map_err(|error| error.to_string())?
        } else {
            convert(&keyspace, time, keys, dump_string)
        };
        let converted = exported?;
        snapshot.keys_with_siblings += converted.hidden;
        for (at, key) in converted.keys {
            let added = snapshot
                .file
                .key(at.database, &at.key, &key.payload, key.deadline);
            added.ok_or(UNEXPECTED)?;
            snapshot.keys_with_siblings += u64::from(key.has_siblings);
        }
        snapshot.file.take(&mut sub.parent.output);
        let written = sub
            .socket
            .send_file(sub.session, &mut sub.parent.output)
            .await;
        written.map_err(|error| error.to_string())?;
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// The keys of one page of a snapshot.
#[derive(Default)]
struct Converted {
    keys: Vec<(Position, Exported)>,
    /// The number of keys that are left out although they have a value, because a sibling hides it.
    hidden: u64,
}

/// Converts the keys that existed at `time`.
fn convert(
    real: &Keyspace,
    time: WallMs,
    keys: Vec<SavedKey>,
    dump_string: DumpString,
) -> Result<Converted, String> {
    let mut records = Vec::with_capacity(keys.len());
    for mut key in keys {
        let record = key.take_record().map_err(|error| error.to_string())?;
        records.push((key.position, record));
    }
    with_scratch(real, time, &records, |keys| -> Result<_, Refusal> {
        let mut all = Converted::default();
        for (at, _) in &records {
            keys.database = at.database;
            match export_key(keys, &at.key, dump_string)? {
                Some(exported) => all.keys.push((at.clone(), exported)),
                None => all.hidden += u64::from(count_strings(keys, &at.key)? > 0),
            }
        }
        Ok(all)
    })?
    .map_err(|error| error.to_string())
}

async fn write_database(sub: &mut Subrequests<'_>, snapshot: &mut Snapshot) -> Result<(), String> {
    let mut cursor = Some(b"0".to_vec());
    while let Some(keys) = list_keys(sub, b"SCAN", &mut cursor).await? {
        let keys: Vec<&[u8]> = keys.iter().filter_map(Value::as_bulk).collect();
        let mut rest = keys.as_slice();
        while !rest.is_empty() {
            let (batch, later) = rest.split_at(snapshot.batch.min(rest.len()));
            write_keys(sub, batch, snapshot).await?;
            rest = later;
        }
    }
    // SCAN omits a key whose values a sibling hides. CONFLICTS lists it.
    let mut cursor = Some(b"0".to_vec());
    while let Some(keys) = list_keys(sub, b"CONFLICTS", &mut cursor).await? {
        let keys = keys.iter().filter_map(Value::as_bulk);
        let requests: Vec<_> = keys.map(|key| request(&[b"EXISTS", key])).collect();
        let replies = read_all(sub, &requests).await?;
        let hidden = replies.iter().filter(|it| **it == Value::Integer(0));
        snapshot.keys_with_siblings += hidden.count() as u64;
    }
    Ok(())
}

/// The next page of SCAN or CONFLICTS. The cursor becomes `None` at the last page.
async fn list_keys(
    sub: &mut Subrequests<'_>,
    command: &[u8],
    cursor: &mut Option<Vec<u8>>,
) -> Result<Option<Vec<Value>>, String> {
    let Some(from) = cursor.take() else {
        return Ok(None);
    };
    let step = request(&[command, &from, b"COUNT", b"1000"]);
    let Some(Value::Array(page)) = read_all(sub, &[step]).await?.pop() else {
        return Err(UNEXPECTED.to_owned());
    };
    let Ok([Value::Bulk(next), Value::Array(mut keys)]) = <[Value; 2]>::try_from(page) else {
        return Err(UNEXPECTED.to_owned());
    };
    *cursor = Some(next).filter(|next| next != b"0");
    // A step can list a key twice, and Redis refuses a file that does.
    keys.sort_unstable();
    keys.dedup();
    Ok(Some(keys))
}

async fn write_keys(
    sub: &mut Subrequests<'_>,

    keys: &[&[u8]],
    snapshot: &mut Snapshot,
) -> Result<(), String> {
    let requests: Vec<_> = keys.iter().map(|key| request(&[b"DUMPKEY", key])).collect();
    for (key, reply) in keys.iter().zip(read_all(sub, &requests).await?) {
        // A key that has been deleted since the scan is nil.
        let Value::Array(reply) = reply else { continue };
        let [
            Value::Bulk(payload),
            Value::Integer(deadline),
            Value::Integer(has_siblings),
        ] = reply.as_slice()
        else {
            return Err(UNEXPECTED.to_owned());
        };
        let deadline = u64::try_from(*deadline).ok().map(WallMs);
        let database = sub.session.database;
        // DUMPKEY gives a document or a filter as a string.
        let marked = match snapshot
            .dump_marked
            .map(|dump| (dump, rdb::restore(payload)))
        {
            Some((dump, Ok(Restored::String(stored)))) => Some(dump(&stored)),
            _ => None,
        };
        let payload = marked.as_ref().unwrap_or(payload);
        let added = snapshot.file.key(database, key, payload, deadline);
        added.ok_or(UNEXPECTED)?;
        snapshot.keys_with_siblings += u64::from(*has_siblings == 1);
    }
    snapshot.file.take(&mut sub.parent.output);
    let fitting = BATCH_BYTES * keys.len() / sub.parent.output.len().max(1);
    snapshot.batch = fitting.clamp(1, BATCH_MAX.min(2 * snapshot.batch));
    let written = sub
        .socket
        .send_file(sub.session, &mut sub.parent.output)
        .await;
    tokio::task::yield_now().await;
    written.map_err(|error| error.to_string())
}

/// One reply for each request, none of them an error.
async fn read_all(sub: &mut Subrequests<'_>, requests: &[Vec<u8>]) -> Result<Vec<Value>, String> {
    let mut reason = UNEXPECTED.to_owned();
    for _ in 0..ATTEMPTS {
        if sub.socket.is_gone || sub.session.handle.killed.load(Ordering::Acquire) {
            return Err("the connection was closed".to_owned());
        }
        match without_errors(sub.values(requests.concat()).await) {
            Err(Value::Error(text)) => reason = Printable::new(&text).to_string(),
            Ok(replies) if replies.len() == requests.len() => return Ok(replies),
            _ => {}
        }
        sleep(PAUSE).await;
    }
    Err(reason)
}
