//! GETVERSIONS, MGETVERSIONS, PUTCTX and DELCTX. Replies are the same arrays in RESP2 and RESP3. A missing key yields
//! an empty result, never nil.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::Ordering::Relaxed;

use crate::commands::args::Args;
use crate::commands::string::{Until, until};
use crate::commands::{Asking, CommandError, Context, Flow, Outcome};
use crate::node::Locked;
use crate::record::collection::{Reach, Value};
use crate::record::{Collection, Kind, Record, Version};
use crate::resp::Argv;
use crate::resp::number::format_double;
use crate::types::WallMs;
use crate::types::planted::{Wrong, inject, is_planted};
use crate::version::{ContextKey, History, decode_context, encode_context, lww_order};

/// Encodes a history of this key as a context token.
fn token(context: &Context<'_>, key: &[u8], history: &History) -> String {
    let keyspace = context.keys.keyspace();
    let actors = keyspace.actors.read();
    let secret = ContextKey(keyspace.context_key);
    encode_context(history, context.keys.database, key, &actors, &secret)
}

/// Decodes a client's context token. A foreign or forged token has no side effects.
fn seen(context: &Context<'_>, key: &[u8], token: &[u8]) -> Result<History, CommandError> {
    let keyspace = context.keys.keyspace();
    let secret = ContextKey(keyspace.context_key);
    // Persist a new actor before any record refers to it. If the log has failed, it rejects such a record too.
    let intern = |actor| {
        let kept = (!context.is_on_copies()).then(|| context.node.intern_actor(actor).ok());
        kept.flatten()
            .unwrap_or_else(|| keyspace.actors.intern(actor))
    };
    decode_context(token, context.keys.database, key, &secret, intern).map_err(|error| {
        context
            .node
            .keyspace
            .sums
            .contexts_rejected
            .fetch_add(1, Relaxed);
        CommandError::from(format!("BADCTX {error}"))
    })
}

/// The live versions, starting with the one that GET returns.
fn shown(context: &Context<'_>, record: &Record) -> Vec<Version> {
    let actors = context.keys.keyspace().actors.read();
    let mut versions: Vec<Version> = record.live_siblings(context.keys.now).cloned().collect();
    versions.sort_by(|a, b| lww_order((b.stamp, b.dot), (a.stamp, a.dot), &actors));
    versions
}

fn write_versions(context: &mut Context<'_>, key: &[u8], record: &Record, history: &History) {
    let token = token(context, key, history);
    let mut versions = shown(context, record);
    if is_planted(Wrong::ContextCoversUnseen) {
        versions.truncate(1);
    }
    context.reply.array(2);
    context.reply.bulk(token.as_bytes());
    context.reply.array(versions.len());
    for version in versions {
        context
            .reply
            .bulk(version.value.as_deref().unwrap_or_default());
    }
}

/// Writes the WITHMETA reply: all versions with their metadata, including tombstones and a collection's conflicts.
fn write_meta(context: &mut Context<'_>, key: &[u8], record: &Record, history: &History) {
    let (types, divided) = context.keys.conflicts(key);
    let token = token(context, key, history);
    let now = context.keys.now;
    let mut versions = shown(context, record);
    let dead = record
        .siblings()
        .iter()
        .filter(|version| !version.is_live(now));
    versions.extend(dead.cloned());
    let elements = divided.iter().map(|cell| cell.versions.len());
    let all = versions.len() + types.len() + elements.sum::<usize>();
    context.reply.array(2);
    context.reply.bulk(token.as_bytes());
    context.reply.array(all);
    for version in versions {
        context.reply.map(6);
        write_version(context, Kind::String, &version, version.value.as_deref());
    }
    for (kind, length) in types {
        context.reply.map(2);
        context.reply.bulk(b"type");
        context.reply.bulk(kind.name().as_bytes());
        context.reply.bulk(b"length");
        context.reply.integer(length as i64);
    }
    for cell in divided {
        for version in &cell.versions {
            context.reply.map(8);
            context.reply.bulk(b"type");
            context.reply.bulk(cell.kind.name().as_bytes());
            context.reply.bulk(b"element");
            context.reply.bulk(&cell.element);
            let shown = version.value.as_deref().map(|bytes| match cell.kind {
                Kind::SortedSet => {
                    let score = Value::from_bytes(cell.kind, bytes).score();
                    format_double(score).as_bytes().to_vec()
                }
                _ => bytes.to_vec(),
            });
            write_version(context, cell.kind, version, shown.as_deref());
        }
    }
}

/// Writes the six map fields that describe a version, with `value` as its value.
fn write_version(context: &mut Context<'_>, kind: Kind, version: &Version, value: Option<&[u8]>) {
    let now = context.keys.now;
    let actor = context
        .keys
        .keyspace()
        .actors
        .read()
        .actor(version.dot.actor);
    let actor = actor.map_or_else(String::new, |actor| actor.to_string());
    let live = version.is_live(now);
    let ttl = match version.expires(kind) {
        Some(at) => at.0.saturating_sub(now.0) as i64,
        None => -1,
    };
    let reply = &mut context.reply;
    reply.bulk(b"value");
    match value.filter(|_| live) {
        Some(value) => reply.bulk(value),
        None => reply.null(),
    }
    reply.bulk(b"dot");
    reply.bulk(format!("{actor}:{}", version.dot.hlc.0).as_bytes());
    reply.bulk(b"hlc");
    reply.integer(version.stamp.0 as i64);
    reply.bulk(b"actor");
    reply.bulk(actor.as_bytes());
    reply.bulk(b"ttl");
    reply.integer(ttl);
    reply.bulk(b"tombstone");
    reply.integer(i64::from(!live));
}

/// A key's record, and the context that goes with it. A collection has a context and no versions.
fn read(context: &mut Context<'_>, key: &[u8]) -> Result<(Record, History), CommandError> {
    let (record, history) = context.keys.versions(key)?;
    Ok((record.into_read(), history))
}

/// The elements to load for GETVERSIONS. WITHMETA searches all of them for conflicts.
pub(super) fn reach(asking: Asking<'_>) -> Result<Reach, CommandError> {
    let mut options = asking.argv.from(2).iter();
    let meta = options.any(|word| word.eq_ignore_ascii_case(b"WITHMETA"));
    Ok(if meta { Reach::All } else { Reach::Head })
}

pub(super) fn getversions(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 1);
    let key = args.bytes()?;
    let mut meta = false;
    while !args.is_done() {
        if args.take("WITHMETA") {
            meta = true;
        } else if !args.take("LOCAL") {
            return Err(CommandError::Syntax);
        }
    }
    let (record, history) = read(context, key)?;
    if meta {
        write_meta(context, key, &record, &history);
    } else {
        write_versions(context, key, &record, &history);
    }
    Ok(Flow::Done)
}

pub(super) fn mgetversions(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    // Each key is read once, so that the reply's length is known before a repeated key is copied.
    let (keys, start) = (argv.from(1), context.reply.len());
    context.reply.array(keys.len());
    let mut written = BTreeMap::new();
    let mut has_repeats = false;
    for key in keys.iter() {
        let Entry::Vacant(entry) = written.entry(key) else {
            has_repeats = true;
            continue;
        };
        let (record, history) = read(context, key)?;
        let from = context.reply.len() - start;
        write_versions(context, key, &record, &history);
        entry.insert(from..context.reply.len() - start);
        if context.reply.is_too_long() {
            return Err(CommandError::text(context.reply.too_long_error()));
        }
    }
    if has_repeats {
        let distinct = context.reply.written_from(start).to_vec();
        context.reply.truncate(start);
        context.reply.measured(|reply| {
            reply.array(keys.len());
            let parts = keys.iter().filter_map(|key| written.get(key));
            parts.for_each(|part| {
                reply.raw(distinct.get(part.clone()).expect("it was written above"))
            });
        });
    }
    Ok(Flow::Done)
}

/// The key to load before PUTCTX or DELCTX can run. No elements are needed if the context covers the entire collection.
pub(super) fn first_cold<'a>(
    keys: &mut Locked<'_>,
    argv: Argv<'a>,
    puts: bool,
) -> Option<&'a [u8]> {
    let (key, token) = (argv.get(1)?, argv.get(2)?);
    let (keyspace, database) = (keys.keyspace(), keys.database);
    let has = |option: &[u8]| {
        let mut options = argv.from(3 + usize::from(puts)).iter();
        options.any(|word| word.eq_ignore_ascii_case(option))
    };
    let reach = |collection: &Collection| {
        let mut actors = keyspace.actors.read().clone();
        let secret = ContextKey(keyspace.context_key);
        let intern = |actor| actors.intern(actor).0;
        match decode_context(token, database, key, &secret, intern) {
            Ok(seen) if has(b"TYPE") || !collection.is_all_seen_by(&seen) => Reach::All,
            _ => Reach::Head,
        }
    };
    keys.request_reach(key, reach).is_pending().then_some(key)
}

pub(super) fn putctx(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 1);
    let (key, token, value) = (args.bytes()?, args.bytes()?, args.bytes()?);
    let (mut named, mut keep, mut full) = (None, false, false);
    while !args.is_done() {
        if args.take("RETURN") {
            full = true;
        } else if named.is_none() && args.take("KEEPTTL") {
            keep = true;
        } else if named.is_none()
            && !keep
            && let Some(until) = Until::take(&mut args)?
        {
            named = Some(until);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let expiry = match named {
        Some((unit, amount)) => Some(until(unit, amount, context.keys.now, "putctx")?),
        None if keep => context.keys.kept_expiry(key)?,
        None => context.keys.policy_expiry(key),
    };
    let flow = write(context, key, token, Some(value), expiry, full)?;
    context.notify_set(key, keep);
    Ok(flow)
}

pub(super) fn delctx(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 1);
    let (key, token) = (args.bytes()?, args.bytes()?);
    let kind = args.take("TYPE").then(|| args.bytes()).transpose()?;
    let full = args.take("RETURN");
    args.finish()?;
    let Some(name) = kind else {
        return write(context, key, token, None, None, full);
    };
    let kinds = (0..).map_while(Kind::from_code);
    let mut kinds = kinds.filter(|kind| *kind != Kind::Deadline);
    let kind = kinds.find(|kind| kind.name().as_bytes().eq_ignore_ascii_case(name));
    let kind = kind.ok_or(CommandError::Syntax)?;
    let seen = seen(context, key, token)?;
    context.keys.delete_kind(key, &seen, kind)?;
    let (record, history) = read(context, key)?;
    if full {
        write_versions(context, key, &record, &history);
        return Ok(Flow::Done);
    }
    let siblings = record.live_siblings(context.keys.now).count();
    Ok(written(context, key, &history, siblings))
}

/// Writes the short reply to a write: the new context and the number of remaining siblings.
fn written(context: &mut Context<'_>, key: &[u8], history: &History, siblings: usize) -> Flow {
    let token = token(context, key, history);
    context.reply.array(2);
    context.reply.bulk(token.as_bytes());
    context.reply.integer(siblings as i64);
    Flow::Done
}

/// Runs DELCTX on a large collection. Some elements may survive, and the returned context does not cover them.
fn delctx_large_collection(context: &mut Context<'_>, key: &[u8], mut seen: History) -> Flow {
    let deleted = if context.session.may_begin_again() {
        context.keys.delete_seen(key, &seen)
    } else {
        context.keys.delete_seen_at_once(key, &seen)
    };
    let Some(dot) = deleted else {
        return Flow::Load(context.keys.database, key.into());
    };
    let blind = &context.node.keyspace.sums.blind_writes;
    blind.fetch_add(seen.is_empty().into(), Relaxed);
    seen.insert_dot(dot);
    written(context, key, &seen, 0)
}

fn write(
    context: &mut Context<'_>,
    key: &[u8],
    token_bytes: &[u8],
    value: Option<&[u8]>,
    expiry: Option<WallMs>,
    full: bool,
) -> Outcome {
    let seen = seen(context, key, token_bytes)?;
    if value.is_none() && !full && context.keys.is_partly_seen_by(key, &seen) {
        return Ok(delctx_large_collection(context, key, seen));
    }
    let (record, dot) = context.keys.write_with_context(key, &seen, value, expiry)?;
    if token_bytes.is_empty() {
        let blind = &context.node.keyspace.sums.blind_writes;
        blind.fetch_add(1, Relaxed);
    }
    let floor = context.keys.floor_of(key);
    if full {
        let history = record.context(&floor);
        write_versions(context, key, &record.into_read(), &history);
        return Ok(Flow::Done);
    }
    let returned = record.returned_context(&seen, dot, &floor);
    inject!(
        Wrong::ContextBeforeQuorum,
        returned = record.context(&floor)
    );
    let siblings = record.into_read().live_siblings(context.keys.now).count();
    Ok(written(context, key, &returned, siblings))
}
