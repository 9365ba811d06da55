//! The commands that can create or delete a document: JSON.SET, JSON.MSET, JSON.MERGE and JSON.DEL.

use std::collections::BTreeMap;

use super::document::{self, PathArg, load, new_budget, store};
use crate::commands::args::Args;
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::json::edit::{self, Condition};
use crate::json::{self, Value};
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
        (condition != refusing).then_some(value)
    } else {
        match load(context, key, budget)? {
            Some(mut document) => {
                edit::set(&mut document, (&path, &value), condition, budget)?.then_some(document)
            }
            None if condition == Condition::IfPresent => None,
            None => return Err(NOT_AT_ROOT),
        }
    };
    let has_written = written.is_some();
    if let Some(document) = written {
        store(context, (key, document), "json.set")?;
    }
    ok_or_null(context, has_written)
}

/// Edits copies of all documents before it stores any, so an error changes nothing.
pub(super) fn mset(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (mut args, budget) = (Args::new(argv, 1), &mut new_budget());
    if !args.left().is_multiple_of(3) {
        return Err(CommandError::Arity("json.mset".into()));
    }
    let mut documents: BTreeMap<&[u8], Value> = BTreeMap::new();
    while !args.is_done() {
        let (key, path) = (args.bytes()?, PathArg::parse(Some(args.bytes()?))?);
        let mut value = json::parse_within(args.bytes()?, budget)?;
        if path.path.is_root() {
            document::exists(&mut context.keys, key)?;
        } else {
            let mut document = match documents.remove(key) {
                Some(document) => document,
                None => load(context, key, budget)?.ok_or(NOT_AT_ROOT)?,
            };
            let change = (&path.path, &value);
            if !edit::set(&mut document, change, Condition::Always, budget)? {
                return Err(path.missing());
            }
            value = document;
        }
        documents.insert(key, value);
    }
    let encode = |(key, document)| json::to_stored(&document).map(|stored| (key, stored));
    let all: Result<Vec<_>, _> = documents.into_iter().map(encode).collect();
    let all = all?;
    let bytes = all.iter().map(|(_, stored)| stored.len()).sum();
    context.room().check_value(bytes)?;
    for (key, stored) in all {
        document::put(context, (key, &stored), "json.mset")?;
    }
    ok_or_null(context, true)
}

pub(super) fn merge(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (mut args, budget) = (Args::new(argv, 1), &mut new_budget());
    let (key, path) = (args.bytes()?, PathArg::parse(Some(args.bytes()?))?.path);
    let patch = json::parse_within(args.bytes()?, budget)?;
    let document = match load(context, key, budget)? {
        Some(mut document) => {
            if !edit::merge(&mut document, (&path, &patch), budget)? {
                return ok_or_null(context, false);
            }
            document
        }
        None if path.is_root() => patch,
        None => return Err(NOT_AT_ROOT),
    };
    store(context, (key, document), "json.merge")?;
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
    } else if let Some(mut document) = load(context, key, budget)? {
        removed = edit::delete(&mut document, &path, budget)?;
        if removed > 0 {
            store(context, (key, document), "json.del")?;
        }
    }
    context.reply.integer(removed as i64);
    Ok(Flow::Done)
}
