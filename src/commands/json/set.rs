//! The commands that can create or delete a document: JSON.SET, JSON.MSET, JSON.MERGE and JSON.DEL.

use std::collections::BTreeMap;

use super::document::{self, Document, PathArg, load, new_budget, store};
use crate::commands::args::Args;
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::engine::Deadline;
use crate::json::edit::{self, Condition};
use crate::json::{self, Excerpt, Need, Value};
use crate::resp::Argv;

const NOT_AT_ROOT: CommandError = CommandError::text("ERR new objects must be created at the root");

fn ok_or_null(context: &mut Context<'_>, has_written: bool) -> Outcome {
    if has_written {
        context.reply.ok();
    } else {
        context.reply.null();
    }
    Ok(Flow::Done)
}

fn condition(mut args: Args<'_>) -> Result<Condition, CommandError> {
    let condition = if args.take("NX") {
        Condition::IfMissing
    } else if args.take("XX") {
        Condition::IfPresent
    } else {
        Condition::Always
    };
    if args.take("FPHA") {
        return Err(CommandError::text("ERR FPHA is not supported"));
    }
    args.finish().map(|()| condition)
}

pub(super) fn set(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (mut args, budget) = (Args::new(argv, 1), &mut new_budget());
    let (key, path, value) = (args.bytes()?, args.bytes()?, args.bytes()?);
    let condition = condition(args)?;
    let path = PathArg::parse(Some(path))?.path;
    let value = json::parse_within(value, budget)?;
    let written = if path.is_root() {
        if condition != Condition::Always {
            context.keys.check(key)?;
        }
        let refusing = if document::exists(&mut context.keys, key)? {
            Condition::IfMissing
        } else {
            Condition::IfPresent
        };
        (condition != refusing).then(|| Excerpt::whole(value, &path))
    } else {
        match load(
            context.node,
            &mut context.keys,
            key,
            &path,
            Need::Shape,
            budget,
        )? {
            Some(mut part) => {
                edit::set(&mut part.value, &part.path, &value, condition, budget)?.then_some(part)
            }
            None if condition == Condition::IfPresent => None,
            None => return Err(NOT_AT_ROOT),
        }
    };
    let Some(stored) = written.map(|it| it.into_stored(budget)).transpose()? else {
        return ok_or_null(context, false);
    };
    if path.is_root() {
        // This write is always available, so it must not depend on the replicas' versions as a patch does.
        context.room().check_value(stored.len())?;
        context.keys.set(key, &stored, Deadline::Keep)?;
        document::notify(context, key, "json.set");
    } else {
        store(context, key, &stored, "json.set")?;
    }
    ok_or_null(context, true)
}

/// Edits copies of all documents before it stores any, so an error changes nothing.
pub(super) fn mset(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (mut args, budget) = (Args::new(argv, 1), &mut new_budget());
    if !args.left().is_multiple_of(3) {
        return Err(CommandError::Arity("json.mset".into()));
    }
    let mut edits_left: BTreeMap<&[u8], usize> = BTreeMap::new();
    for key in argv.iter().skip(1).step_by(3) {
        *edits_left.entry(key).or_default() += 1;
    }
    // A document with several edits is parsed once, as a whole.
    let mut unfinished: BTreeMap<&[u8], Value> = BTreeMap::new();
    let mut all = BTreeMap::new();
    while !args.is_done() {
        let (key, path) = (args.bytes()?, PathArg::parse(Some(args.bytes()?))?);
        let value = json::parse_within(args.bytes()?, budget)?;
        let is_last = *edits_left.entry(key).and_modify(|it| *it -= 1).or_default() == 0;
        let (keys, earlier) = (&mut context.keys, unfinished.remove(key));
        let part = if path.path.is_root() {
            document::exists(keys, key)?;
            Excerpt::whole(value, &path.path)
        } else {
            let mut part = match earlier {
                Some(document) => Excerpt::whole(document, &path.path),
                None if is_last => load(context.node, keys, key, &path.path, Need::Shape, budget)?
                    .ok_or(NOT_AT_ROOT)?,
                None => {
                    let text = Document::of(context.node, keys, key)?
                        .ok_or(NOT_AT_ROOT)?
                        .text;
                    let parsed = json::parse_within(text, budget).map_err(document::unreadable)?;
                    Excerpt::whole(parsed, &path.path)
                }
            };
            if !edit::set(
                &mut part.value,
                &part.path,
                &value,
                Condition::Always,
                budget,
            )? {
                return Err(path.missing());
            }
            part
        };
        if is_last {
            all.insert(key, part.into_stored(budget)?);
        } else {
            unfinished.insert(key, part.value);
        }
    }
    let bytes = all.values().map(Vec::len).sum();
    context.room().check_value(bytes)?;
    for (key, stored) in all {
        document::put(context, key, &stored, "json.mset")?;
    }
    ok_or_null(context, true)
}

pub(super) fn merge(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (mut args, budget) = (Args::new(argv, 1), &mut new_budget());
    let (key, path) = (args.bytes()?, PathArg::parse(Some(args.bytes()?))?.path);
    let patch = json::parse_within(args.bytes()?, budget)?;
    let need = match patch.as_object().map(|it| (it.keys().next(), it.len())) {
        Some((Some(name), 1)) => Need::Member(name),
        Some(_) => Need::Everything,
        None => Need::Shape,
    };
    let stored = match load(context.node, &mut context.keys, key, &path, need, budget)? {
        Some(mut part) => {
            if !edit::merge(&mut part.value, &part.path, &patch, budget)? {
                return ok_or_null(context, false);
            }
            part.into_stored(budget)?
        }
        None if path.is_root() => json::to_stored(&patch)?,
        None => return Err(NOT_AT_ROOT),
    };
    store(context, key, &stored, "json.merge")?;
    ok_or_null(context, true)
}

pub(super) fn del(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (key, budget) = (argv.get(1).unwrap_or_default(), &mut new_budget());
    let path = PathArg::last(argv, 2)?.path;
    let mut removed = 0;
    if path.is_root() {
        document::exists(&mut context.keys, key)?;
        if context.keys.delete(key)? {
            document::notify(context, key, "json.del");
            removed = 1;
        }
    } else if let Some(mut part) = load(
        context.node,
        &mut context.keys,
        key,
        &path,
        Need::Shape,
        budget,
    )? {
        removed = edit::delete(&mut part.value, &part.path, budget)?;
        if removed > 0 {
            let stored = part.into_stored(budget)?;
            store(context, key, &stored, "json.del")?;
        }
    }
    context.reply.integer(removed as i64);
    Ok(Flow::Done)
}
