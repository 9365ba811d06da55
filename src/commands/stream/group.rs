//! XGROUP: creates, moves and removes groups and consumers.

use super::pending::OpenGroup;
use super::{NEW_CONSUMER, change, checked_name, ids, no_group, reach, reach_of, touch};
use crate::commands::args::Args;
use crate::commands::dispatch::wrong_subcommand;
use crate::commands::{Asking, CommandError, Context, Flow, Outcome};
use crate::datatypes::stream::Id;
use crate::engine::Change;
use crate::record::Kind;
use crate::record::collection::Reach;
use crate::record::stream::{Group, Header, Stream, name};
use crate::resp::Argv;

const NO_KEY: CommandError = CommandError::text(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option \
     to create an empty stream automatically.",
);

fn wrong_arguments(argv: Argv<'_>) -> CommandError {
    wrong_subcommand("XGROUP", argv.get(1).unwrap_or_default())
}

/// The key, the group name and the next argument.
fn names(argv: Argv<'_>) -> [&[u8]; 3] {
    [2, 3, 4].map(|at| argv.get(at).unwrap_or_default())
}

/// MKSTREAM and ENTRIESREAD.
fn options(argv: Argv<'_>, creates: bool) -> Result<(bool, Option<u64>), CommandError> {
    let (mut args, mut makes_stream, mut entries_read) = (Args::new(argv, 5), false, None);
    while !args.is_done() {
        if creates && args.take("MKSTREAM") {
            makes_stream = true;
        } else if args.left() > 1 && args.take("ENTRIESREAD") {
            entries_read = match args.integer()? {
                ..-1 => {
                    return Err(CommandError::text(
                        "ERR value for ENTRIESREAD must be positive or -1",
                    ));
                }
                read => u64::try_from(read).ok(),
            };
        } else {
            return Err(wrong_arguments(argv));
        }
    }
    Ok((makes_stream, entries_read))
}

/// Removes the consumers and pending entries of a group.
fn clear(change: &mut Change<'_, '_>, group: &[u8]) {
    let stream = change.stream();
    let consumers = stream
        .consumers(group)
        .map(|(consumer, _)| name::consumer(group, consumer));
    let pending = stream
        .stored_pending(group, Id::ZERO)
        .map(|(key, _)| name::pending(group, key));
    for name in consumers.chain(pending).collect::<Vec<_>>() {
        change.remove(&name);
    }
}

/// Returns the group at a new position. That resets its record of acknowledgements, so this first removes the stored
/// pending entries that only this record hides.
pub(super) fn moved(
    change: &mut Change<'_, '_>,
    name: &[u8],
    group: &Group,
    start: Id,
    entries_read: Option<u64>,
) -> Group {
    for (key, _) in change.stream().stale(name, group) {
        change.remove(&name::pending(name, key));
    }
    group.moved(start, entries_read)
}

/// The reach of a subcommand that reads all consumers and pending entries of its group.
pub(super) fn reach_of_group(asking: Asking<'_>) -> Result<Reach, CommandError> {
    let [_, name, _] = names(asking.argv);
    reach(asking, |stream| {
        stream.require_members()?;
        stream.require_matching(name, Id::ZERO, usize::MAX, |_, _| true)
    })
}

pub(super) fn reach_of_consumer(asking: Asking<'_>) -> Result<Reach, CommandError> {
    let [_, name, consumer] = names(asking.argv);
    reach(asking, |stream| stream.require_assigned(name, consumer))
}

pub(super) fn reach_of_create(asking: Asking<'_>) -> Result<Reach, CommandError> {
    let [_, name, _] = names(asking.argv);
    match Stream(asking.collection).has_group(name) {
        Ok(false) => reach_of_group(asking),
        read => Ok(reach_of(read)),
    }
}

pub(super) fn reach_of_new_consumer(asking: Asking<'_>) -> Result<Reach, CommandError> {
    let [_, name, consumer] = names(asking.argv);
    reach(asking, |stream| stream.require_member(name, Some(consumer)))
}

pub(super) fn reach_of_setid(asking: Asking<'_>) -> Result<Reach, CommandError> {
    let [_, name, _] = names(asking.argv);
    reach(asking, |stream| {
        stream.require_member(name, None)?;
        stream.require_counts()
    })
}

pub(super) fn create(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let ([key, name, id], (makes_stream, entries_read)) = (names(argv), options(argv, true)?);
    if context.keys.stream(key)?.is_none() && !makes_stream {
        return Err(NO_KEY);
    }
    if argv.len() > 8 {
        return Err(wrong_arguments(argv));
    }
    checked_name(name)?;
    let start = (id != b"$").then(|| ids::exact(id)).transpose()?;
    let mut change = context.keys.change(key, Kind::Stream)?;
    if change.stream().group(name)?.is_some() {
        return Err(CommandError::text(
            "BUSYGROUP Consumer Group name already exists",
        ));
    }
    let totals = change.stream().totals()?;
    let start = start.unwrap_or(totals.last);
    let entries_read = entries_read.map(|read| read.min(totals.added));
    if change.is_empty() {
        change.put_encoded(&name::header(), Header::default().encode());
    }
    // A claim that was concurrent with XGROUP DESTROY may have left consumers and pending entries. On a replica with a
    // gap, they may instead belong to a group that has yet to arrive.
    if change.writer().is_gapless {
        clear(&mut change, name);
    }
    change.put_encoded(&name::group(name), Group::new(start, entries_read).encode());
    drop(change);
    context.notify(('t', "xgroup-create"), key);
    context.reply.ok();
    Ok(Flow::Done)
}

pub(super) fn setid(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let ([key, name, id], (_, entries_read)) = (names(argv), options(argv, false)?);
    let mut change = change(context, key)?.ok_or(NO_KEY)?;
    let group = change
        .stream()
        .group(name)?
        .ok_or_else(|| no_group(key, name))?;
    let start = match id {
        _ if argv.len() > 7 => return Err(wrong_arguments(argv)),
        b"$" => change.stream().totals()?.last,
        _ => ids::bound(id, 0)?,
    };
    let added = change.stream().totals()?.added;
    let entries_read = entries_read.map(|read| read.min(added));
    let group = moved(&mut change, name, &group, start, entries_read);
    change.put_encoded(&name::group(name), group.encode());
    drop(change);
    context.notify(('t', "xgroup-setid"), key);
    context.reply.ok();
    Ok(Flow::Done)
}

pub(super) fn destroy(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let [key, name, _] = names(argv);
    let mut change = change(context, key)?.ok_or(NO_KEY)?;
    let exists = change.stream().has_group(name)?;
    clear(&mut change, name);
    change.remove(&name::group(name));
    drop(change);
    context.notify_if(exists, ('t', "xgroup-destroy"), key);
    context.reply.integer(exists.into());
    Ok(Flow::Done)
}

pub(super) fn create_consumer(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let ([key, name, consumer], now_ms) = (names(argv), context.keys.now.0);
    checked_name(consumer)?;
    let mut change = change(context, key)?.ok_or(NO_KEY)?;
    if !change.stream().has_group(name)? {
        return Err(no_group(key, name));
    }
    let is_new = change.stream().consumer(name, consumer).is_none();
    if is_new {
        touch(&mut change, name, consumer, now_ms, false);
    }
    drop(change);
    context.notify_if(is_new, NEW_CONSUMER, key);
    context.reply.integer(is_new.into());
    Ok(Flow::Done)
}

pub(super) fn delete_consumer(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let [key, name, consumer] = names(argv);
    let mut change = change(context, key)?.ok_or(NO_KEY)?;
    let mut group = OpenGroup::open(&mut change, name)?.ok_or_else(|| no_group(key, name))?;
    let own = change
        .stream()
        .assigned(name, &group.state, consumer, Id::ZERO);
    let own: Vec<_> = own.collect();
    for (key, pending) in &own {
        group.remove_pending(&mut change, *key, pending);
    }
    let existed = change.stream().consumer(name, consumer).is_some();
    change.remove(&name::consumer(name, consumer));
    group.close(&mut change);
    drop(change);
    context.notify_if(existed, ('t', "xgroup-delconsumer"), key);
    context.reply.integer(own.len() as i64);
    Ok(Flow::Done)
}

pub(super) fn help(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    crate::commands::help(context, "xgroup")
}
