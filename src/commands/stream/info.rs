//! XINFO.

use std::collections::BTreeMap;

use super::pending::since;
use super::{no_group, reach, write_entries, write_entry};
use crate::commands::args::Args;
use crate::commands::dispatch::wrong_subcommand;
use crate::commands::{Asking, CommandError, Context, Flow, Outcome};
use crate::datatypes::stream::Id;
use crate::rdb::stream::NODE_ENTRIES;
use crate::record::collection::Reach;
use crate::record::stream::producers::Producers;
use crate::record::stream::{Consumer, EntryKey, Group, Pending, Read, Stream};
use crate::resp::{Argv, Reply};

/// How many entries FULL lists by default.
const FULL_COUNT: usize = 10;

type Consumers<'c> = BTreeMap<&'c [u8], (Consumer, Vec<(EntryKey, Pending)>)>;

/// The consumers of a group, each with its pending entries.
fn consumers<'c>(stream: Stream<'c>, name: &[u8], group: &Group) -> Consumers<'c> {
    let all = stream
        .consumers(name)
        .map(|(name, consumer)| (name, (consumer, Vec::new())));
    let mut all: Consumers<'c> = all.collect();
    for (key, pending) in stream.pending(name, group, Id::ZERO) {
        if let Some((_, own)) = all.get_mut(&*pending.consumer)
            && !pending.is_released()
        {
            own.push((key, pending));
        }
    }
    all
}

fn number(reply: &mut Reply<'_>, name: &str, value: Option<i64>) {
    reply.bulk(name.as_bytes());
    match value {
        Some(value) => reply.integer(value),
        None => reply.null(),
    }
}

fn count(reply: &mut Reply<'_>, name: &str, value: usize) {
    number(reply, name, Some(value as i64));
}

fn text(reply: &mut Reply<'_>, name: &str, value: &[u8]) {
    reply.bulk(name.as_bytes());
    reply.bulk(value);
}

fn write_position(reply: &mut Reply<'_>, stream: Stream<'_>, group: &Group) -> Read<()> {
    text(reply, "last-delivered-id", &group.last_delivered.text());
    let read = group.entries_read.map(|read| read as i64);
    number(reply, "entries-read", read);
    number(reply, "lag", group.lag(stream)?);
    Ok(())
}

pub(super) fn reach_of_consumers(asking: Asking<'_>) -> Result<Reach, CommandError> {
    reach(asking, |stream| {
        stream.require_members()?;
        stream.require_counts()
    })
}

pub(super) fn xinfo_consumers(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (mut args, now_ms) = (Args::new(argv, 2), context.keys.now.0);
    let (key, name) = (args.bytes()?, args.bytes()?);
    let stream = context.keys.stream(key)?.ok_or(CommandError::NoSuchKey)?;
    let group = stream.group(name)?.ok_or_else(|| no_group(key, name))?;
    let (counts, reply) = (stream.pending_counts(name, &group), &mut context.reply);
    reply.array(stream.consumers(name).count());
    for (name, Consumer { seen_ms, active_ms }) in stream.consumers(name) {
        reply.map(4);
        text(reply, "name", name);
        let pending = counts.consumers.get(name).copied().unwrap_or(0);
        count(reply, "pending", pending);
        number(reply, "idle", Some(since(now_ms, seen_ms)));
        number(
            reply,
            "inactive",
            Some(if active_ms == 0 {
                -1
            } else {
                since(now_ms, active_ms)
            }),
        );
    }
    Ok(Flow::Done)
}

pub(super) fn reach_of_groups(asking: Asking<'_>) -> Result<Reach, CommandError> {
    reach(asking, |stream| {
        stream.require_members()?;
        stream.require_counts().and_then(|()| stream.first_id())
    })
}

pub(super) fn xinfo_groups(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let stream = context.keys.stream(Args::new(argv, 2).bytes()?)?;
    let (stream, reply) = (stream.ok_or(CommandError::NoSuchKey)?, &mut context.reply);
    let groups = stream.groups()?;
    reply.array(groups.len());
    for (name, group) in groups {
        reply.map(6);
        text(reply, "name", name);
        count(reply, "consumers", stream.consumers(name).count());
        let pending = stream.pending_counts(name, &group).total;
        count(reply, "pending", pending);
        write_position(reply, stream, &group)?;
    }
    Ok(Flow::Done)
}

/// With FULL, how many items each list has at most.
fn parse_full(argv: Argv<'_>) -> Result<Option<usize>, CommandError> {
    let mut args = Args::new(argv, 3);
    match args.left() {
        0 => Ok(None),
        1 if args.take("FULL") => Ok(Some(FULL_COUNT)),
        3 if args.take("FULL") && args.take("COUNT") => Ok(Some(match args.integer()? {
            ..0 => FULL_COUNT,
            0 => usize::MAX,
            count => count as usize,
        })),
        _ => Err(wrong_subcommand("XINFO", argv.get(1).unwrap_or_default())),
    }
}

pub(super) fn reach_of_stream(asking: Asking<'_>) -> Result<Reach, CommandError> {
    let full = parse_full(asking.argv)?;
    reach(asking, |stream| {
        stream.require_members()?;
        if full.is_some() {
            stream.require_all_pending()?;
        }
        stream.entries((Id::ZERO, Id::MAX), false, full.unwrap_or(1))?;
        stream.end(full.is_none())
    })
}

/// The fields about idempotent producers. Other streams omit them, because some clients reject unknown fields.
fn producer_fields(producers: Producers<'_>, now_ms: u64) -> Vec<(&'static str, usize)> {
    if !producers.are_used() {
        return Vec::new();
    }
    let (window, counts, mut messages) =
        (producers.window(), producers.counts(), producers.messages());
    messages.retain(|(_, id)| window.covers(*id, now_ms));
    let by_producer = messages.chunk_by(|one, next| one.0.producer == next.0.producer);
    vec![
        ("idmp-duration", window.seconds as usize),
        ("idmp-maxsize", window.messages as usize),
        ("pids-tracked", by_producer.count()),
        ("iids-tracked", messages.len()),
        ("iids-added", counts.added as usize),
        ("iids-duplicates", counts.duplicates as usize),
    ]
}

pub(super) fn xinfo_stream(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let now_ms = context.keys.now.0;
    let stream = context.keys.stream(Args::new(argv, 2).bytes()?)?;
    let (stream, reply) = (stream.ok_or(CommandError::NoSuchKey)?, &mut context.reply);
    let full = parse_full(argv)?;
    let (length, totals, groups) = (stream.length()?, stream.totals()?, stream.groups()?);
    let producers = producer_fields(Producers::of(stream)?, now_ms);
    reply.map(producers.len() + if full.is_some() { 9 } else { 10 });
    count(reply, "length", length);
    // There is no radix tree. These are about what Redis would have.
    count(reply, "radix-tree-keys", length.div_ceil(NODE_ENTRIES));
    count(reply, "radix-tree-nodes", length.div_ceil(NODE_ENTRIES) + 1);
    text(reply, "last-generated-id", &totals.last.text());
    text(reply, "max-deleted-entry-id", &totals.max_deleted.text());
    count(reply, "entries-added", totals.added as usize);
    text(reply, "recorded-first-entry-id", &stream.first_id()?.text());
    for (name, value) in producers {
        count(reply, name, value);
    }
    let Some(most) = full else {
        count(reply, "groups", groups.len());
        for (name, is_last) in [("first-entry", false), ("last-entry", true)] {
            reply.bulk(name.as_bytes());
            match stream.end(is_last)? {
                Some(entry) => write_entry(reply, &entry),
                None => reply.null(),
            }
        }
        return Ok(Flow::Done);
    };
    reply.bulk(b"entries");
    write_entries(reply, &stream.entries((Id::ZERO, Id::MAX), false, most)?);
    reply.bulk(b"groups");
    reply.array(groups.len());
    for (name, group) in &groups {
        write_full_group(reply, stream, name, group, most)?;
    }
    Ok(Flow::Done)
}

fn write_full_group(
    reply: &mut Reply<'_>,
    stream: Stream<'_>,
    name: &[u8],
    group: &Group,
    most: usize,
) -> Read<()> {
    let pending: Vec<_> = stream.pending(name, group, Id::ZERO).collect();
    let released = pending.iter().filter(|(_, it)| it.is_released()).count();
    let write_pending =
        |reply: &mut Reply<'_>, all: &[(EntryKey, Pending)], names_consumer: bool| {
            count(reply, "pel-count", all.len());
            if names_consumer && released > 0 {
                count(reply, "nacked-count", released);
            }
            reply.bulk(b"pending");
            reply.array(all.len().min(most));
            for (key, pending) in all.iter().take(most) {
                reply.array(3 + usize::from(names_consumer));
                reply.bulk(&key.id.text());
                if names_consumer {
                    reply.bulk(&pending.consumer);
                }
                reply.integer(pending.shown_ms() as i64);
                reply.integer(pending.deliveries as i64);
            }
        };
    reply.map(7 + usize::from(released > 0));
    text(reply, "name", name);
    write_position(reply, stream, group)?;
    write_pending(reply, &pending, true);
    let consumers = consumers(stream, name, group);
    reply.bulk(b"consumers");
    reply.array(consumers.len());
    for (name, (Consumer { seen_ms, active_ms }, pending)) in consumers {
        reply.map(5);
        text(reply, "name", name);
        number(reply, "seen-time", Some(seen_ms as i64));
        let active = Some(if active_ms == 0 { -1 } else { active_ms as i64 });
        number(reply, "active-time", active);
        write_pending(reply, &pending, false);
    }
    Ok(())
}

pub(super) fn help(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    crate::commands::help(context, "xinfo")
}
