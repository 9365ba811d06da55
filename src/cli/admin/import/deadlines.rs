//! Postpones expiry times (*deadlines*) while an import applies changes, and restores them at the end.
//!
//! The source can extend a TTL at the last moment, and that change arrives later. So, like a Redis replica, the cluster
//! must not expire anything by its own clock. The source sends a DEL when a key expires.
//!
//! Postponing adds `DELAY_MS`, so the value alone identifies a postponed time. Restoring is therefore idempotent, and
//! keeps a TTL that a client has set meanwhile.

use anyhow::bail;

use super::batch::Batch;
use super::cluster::Link;
use crate::cli::admin::progress::Progress;
use crate::resp::Value;
use crate::types::WallMs;

/// Only expiry times before this one, in the year 2109, are postponed. Later ones cannot pass during an import.
const HORIZON_MS: u64 = 1 << 42;

/// The postponement, about 1,670 years. The results stay below 2^46, the latest expiry time of a hash field.
const DELAY_MS: u64 = 3 << 44;

/// Restores a key's expiry time. Like `FIELDS_SCRIPT`, it takes the delay and the horizon as arguments. It has no loop,
/// so that it runs directly at the seat.
const KEY_SCRIPT: &str = "\
local at = redis.call('PEXPIRETIME', KEYS[1]) - ARGV[1]
if at >= 0 and at < tonumber(ARGV[2]) then redis.call('PEXPIREAT', KEYS[1], at) end";

const FIELDS_SCRIPT: &str = "\
if redis.call('TYPE', KEYS[1]).ok ~= 'hash' then return end
for i = 3, #ARGV do
    local at = redis.call('HPEXPIRETIME', KEYS[1], 'FIELDS', 1, ARGV[i])[1] - ARGV[1]
    if at >= 0 and at < tonumber(ARGV[2]) then redis.call('HPEXPIREAT', KEYS[1], at, 'FIELDS', 1, ARGV[i]) end
end";

/// Which kinds of deadlines an import has postponed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Postponed {
    pub(super) keys: bool,
    pub(super) fields: bool,
}

pub(super) fn postpone(at: WallMs) -> WallMs {
    WallMs(if at.0 < HORIZON_MS {
        at.0 + DELAY_MS
    } else {
        at.0
    })
}

/// Scans the cluster, and gives every postponed deadline its real value.
pub(super) fn restore(link: &mut Link<'_>, postponed: Postponed) -> anyhow::Result<()> {
    if postponed == Postponed::default() {
        return Ok(());
    }
    let (mut progress, mut scanned) = (Progress::start(), 0);
    link.scan(|link, database, keys| {
        if postponed.fields {
            restore_fields(link, database, keys)?;
        }
        if postponed.keys {
            restore_keys(link, database, keys)?;
        }
        scanned += keys.len();
        progress.show(|| format!("restoring TTLs: {scanned} keys"));
        Ok(())
    })
}

/// The cursor and the elements of a reply to SCAN or HSCAN.
pub(in crate::cli::admin) fn page(reply: Value) -> anyhow::Result<(Vec<u8>, Vec<Vec<u8>>)> {
    if let Value::Array(both) = reply
        && let Ok([Value::Bulk(cursor), Value::Array(elements)]) = <[Value; 2]>::try_from(both)
    {
        let texts = elements.into_iter().filter_map(|element| match element {
            Value::Bulk(text) => Some(text),
            _ => None,
        });
        return Ok((cursor, texts.collect()));
    }
    bail!("unexpected reply to a scan")
}

/// Runs `command` on each key, and returns the keys whose reply passes `test`.
fn matching<'k>(
    link: &mut Link<'_>,
    database: u64,
    keys: &'k [Vec<u8>],
    command: &[u8],
    test: impl Fn(&Value) -> bool,
) -> anyhow::Result<Vec<&'k [u8]>> {
    let mut batch = Batch::default();
    batch.select(database);
    keys.iter().for_each(|key| batch.push(&[command, key]));
    let replies = link.run(&batch)?;
    let found = keys.iter().zip(replies.iter().skip(1));
    let found = found.filter(|(_, reply)| test(reply));
    Ok(found.map(|(key, _)| key.as_slice()).collect())
}

fn push_script(script: &str, key: &[u8], fields: &[&[u8]], batch: &mut Batch) {
    let (delay, horizon) = (DELAY_MS.to_string(), HORIZON_MS.to_string());
    let call: [&[u8]; 4] = [b"EVAL", script.as_bytes(), b"1", key];
    batch.push(&[&call[..], &[delay.as_bytes(), horizon.as_bytes()], fields].concat());
}

fn restore_keys(link: &mut Link<'_>, database: u64, keys: &[Vec<u8>]) -> anyhow::Result<()> {
    let is_late = |reply: &Value| matches!(reply, Value::Integer(at) if *at >= DELAY_MS as i64);
    let mut batch = Batch::default();
    batch.select(database);
    for key in matching(link, database, keys, b"PEXPIRETIME", is_late)? {
        push_script(KEY_SCRIPT, key, &[], &mut batch);
    }
    link.run(&batch).map(drop)
}

fn restore_fields(link: &mut Link<'_>, database: u64, keys: &[Vec<u8>]) -> anyhow::Result<()> {
    let hashes = matching(link, database, keys, b"TYPE", |it| it.plain() == "hash")?;
    let mut open: Vec<_> = hashes.into_iter().map(|key| (key, b"0".to_vec())).collect();
    while !open.is_empty() {
        let (mut scans, mut scripts) = (Batch::default(), Batch::default());
        for (key, cursor) in &open {
            let scan: [&[u8]; 5] = [b"HSCAN", key, cursor, b"COUNT", b"100"];
            scans.select(database).push(&scan);
        }
        let replies = link.run(&scans)?.into_iter().skip(1);
        for ((key, cursor), reply) in open.iter_mut().zip(replies) {
            let pairs;
            (*cursor, pairs) = page(reply)?;
            let fields: Vec<&[u8]> = pairs.iter().step_by(2).map(Vec::as_slice).collect();
            push_script(FIELDS_SCRIPT, key, &fields, scripts.select(database));
        }
        link.run(&scripts)?;
        open.retain(|(_, cursor)| cursor != b"0");
    }
    Ok(())
}
