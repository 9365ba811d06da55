//! Answers SYNC with an RDB file of the whole cluster.
//!
//! The connection scans each database and reads each key as a client would, from R owners. So the file has every key
//! that exists throughout, each as it was at some moment of the scan. The length is not known in advance, so a random
//! mark ends the file. After a failure the mark is missing.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Subrequests, With, without_errors};
use crate::env::clock::sleep;
use crate::env::rng;
use crate::rdb::file::{END_MARK_BYTES, ERROR_FIELD, FileWriter, SIBLINGS_FIELD};
use crate::resp::{Value, request};
use crate::session::ReplyMode;
use crate::types::{Database, Printable, WallMs, hex};

/// Keys that are read at once: at first, and at most. In between, as many as are expected to fill [`BATCH_BYTES`].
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
}

/// Sends the file. The connection ends with it, as in Redis.
pub(crate) async fn send(sub: &mut Subrequests<'_>) {
    sub.session.handle.blocked.store(true, Ordering::Relaxed);
    let mut sub = sub.with_default_timeout(TIMEOUT_MS);
    let sub = &mut sub.with([With::Reported(true), With::ReplyMode(ReplyMode::On)]);
    let mark = hex(&[(); END_MARK_BYTES / 2].map(|()| rng::random_u64() as u8));
    sub.parent.output.extend(format!("$EOF:{mark}\r\n").bytes());
    let mut snapshot = Snapshot {
        file: FileWriter::new(),
        keys_with_siblings: 0,
        batch: FIRST_BATCH,
    };
    let (written, client) = (write_all(sub, &mut snapshot).await, sub.session.handle.id);
    let (mut file, keys_with_siblings) = (snapshot.file, snapshot.keys_with_siblings);
    match written {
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
    let _ = sub.socket.flush(sub.session, &mut sub.parent.output).await;
    sub.socket.is_gone = true;
}

async fn write_all(sub: &mut Subrequests<'_>, snapshot: &mut Snapshot) -> Result<(), String> {
    let node = &sub.worker.node;
    let seconds = node.clock.wall().0 / 1_000;
    snapshot.file.aux("ctime", seconds.to_string().as_bytes());
    for library in node.functions.libraries().values() {
        snapshot.file.library(&library.code);
    }
    if !sub.session.snapshot.wants_no_keys {
        let databases = node.config.load().client.databases;
        for database in (0..databases).map(Database) {
            write_database(&mut sub.with([With::Database(database)]), snapshot).await?;
        }
    }
    Ok(())
}

async fn write_database(sub: &mut Subrequests<'_>, snapshot: &mut Snapshot) -> Result<(), String> {
    let mut cursor = b"0".to_vec();
    loop {
        let scan = request(&[b"SCAN", &cursor, b"COUNT", b"1000"]);
        let Some(Value::Array(page)) = read_all(sub, &[scan]).await?.pop() else {
            return Err(UNEXPECTED.to_owned());
        };
        let Ok([Value::Bulk(next), Value::Array(mut keys)]) = <[Value; 2]>::try_from(page) else {
            return Err(UNEXPECTED.to_owned());
        };
        // A step can list a key twice, and Redis refuses a file that does.
        keys.sort_unstable();
        keys.dedup();
        let keys: Vec<&[u8]> = keys.iter().filter_map(Value::as_bulk).collect();
        let mut rest = keys.as_slice();
        while !rest.is_empty() {
            let (batch, later) = rest.split_at(snapshot.batch.min(rest.len()));
            write_keys(sub, batch, snapshot).await?;
            rest = later;
        }
        if next == b"0" {
            return Ok(());
        }
        cursor = next;
    }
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
        let name = (sub.session.database, *key);
        let added = snapshot.file.key(name, payload, deadline);
        added.ok_or(UNEXPECTED)?;
        snapshot.keys_with_siblings += u64::from(*has_siblings == 1);
    }
    snapshot.file.take(&mut sub.parent.output);
    let fitting = BATCH_BYTES * keys.len() / sub.parent.output.len().max(1);
    snapshot.batch = fitting.clamp(1, BATCH_MAX.min(2 * snapshot.batch));
    let written = sub.socket.flush(sub.session, &mut sub.parent.output).await;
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
