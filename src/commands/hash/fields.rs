//! HSET HSETNX HMSET HGET HMGET HEXISTS HSTRLEN HDEL HLEN: fields by name.

use super::show::bulk_or_null;
use crate::commands::args::Args;
use crate::commands::collection::looked_up;
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::record::Kind;
use crate::record::collection::PutEffect;
use crate::resp::Argv;

/// Sets the field-value pairs after the key, and returns the number of new fields.
fn put_pairs(
    context: &mut Context<'_>,
    argv: Argv<'_>,
    name: &'static str,
) -> Result<i64, CommandError> {
    if argv.len() % 2 == 1 {
        return Err(CommandError::Arity(name.into()));
    }
    let mut args = Args::new(argv, 1);
    let key = args.bytes()?;
    let only = argv.get(2).zip(argv.get(3)).filter(|_| argv.len() == 4);
    let keys = &mut context.keys;
    let effect = only.and_then(|(field, value)| keys.put_element(key, Kind::Hash, field, value));
    let mut new = i64::from(effect == Some(PutEffect::Added));
    if effect.is_none() {
        let mut change = keys.change(key, Kind::Hash)?;
        while !args.is_done() {
            let (field, value) = (args.bytes()?, args.bytes()?);
            new += i64::from(change.put_field(field, value));
        }
    }
    context.notify(('h', "hset"), key);
    Ok(new)
}

pub(super) fn hset(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let new = put_pairs(context, argv, "hset")?;
    context.reply.integer(new);
    Ok(Flow::Done)
}

pub(super) fn hmset(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    put_pairs(context, argv, "hmset")?;
    context.reply.ok();
    Ok(Flow::Done)
}

pub(super) fn hsetnx(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 1);
    let (key, field, value) = (args.bytes()?, args.bytes()?, args.bytes()?);
    let mut change = context.keys.change(key, Kind::Hash)?;
    let is_new = change.hash().get(field).is_none() && change.put_field(field, value);
    drop(change);
    context.notify_if(is_new, ('h', "hset"), key);
    context.reply.integer(i64::from(is_new));
    Ok(Flow::Done)
}

pub(super) fn hget(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 1);
    let (key, field) = (args.bytes()?, args.bytes()?);
    let hash = context.keys.hash(key)?;
    looked_up(context.stats, hash.is_some());
    let value = hash.and_then(|hash| hash.get(field));
    bulk_or_null(&mut context.reply, value);
    Ok(Flow::Done)
}

pub(super) fn hmget(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 1);
    let key = args.bytes()?;
    let hash = context.keys.hash(key)?;
    looked_up(context.stats, hash.is_some());
    let fields = argv.from(2);
    context.reply.measured(|reply| {
        reply.array(fields.len());
        for field in fields.iter() {
            bulk_or_null(reply, hash.and_then(|hash| hash.get(field)));
        }
    });
    Ok(Flow::Done)
}

pub(super) fn hexists(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    of_field(context, argv, |value| i64::from(value.is_some()))
}

pub(super) fn hstrlen(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    of_field(context, argv, |value| {
        value.map_or(0, |value| value.len() as i64)
    })
}

fn of_field(
    context: &mut Context<'_>,
    argv: Argv<'_>,
    number: fn(Option<&[u8]>) -> i64,
) -> Outcome {
    let mut args = Args::new(argv, 1);
    let (key, field) = (args.bytes()?, args.bytes()?);
    let hash = context.keys.hash(key)?;
    looked_up(context.stats, hash.is_some());
    let value = hash.and_then(|hash| hash.get(field));
    context.reply.integer(number(value));
    Ok(Flow::Done)
}

pub(super) fn hdel(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 1);
    let key = args.bytes()?;
    let mut change = context.keys.change(key, Kind::Hash)?;
    let mut removed = 0;
    while !args.is_done() {
        removed += i64::from(change.remove_field(args.bytes()?).is_some());
    }
    drop(change);
    context.notify_if(removed > 0, ('h', "hdel"), key);
    context.reply.integer(removed);
    Ok(Flow::Done)
}

pub(super) fn hlen(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let key = argv.get(1).unwrap_or_default();
    let len = context.keys.hash(key)?.map_or(0, |hash| hash.len());
    looked_up(context.stats, len > 0);
    context.reply.integer(len as i64);
    Ok(Flow::Done)
}
