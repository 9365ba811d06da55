//! The commands that change the matches of one type: numbers, booleans, strings or arrays. JSON.CLEAR takes several.

use super::document::{
    NO_KEY, PathArg, load, new_budget, reply_each, reply_length, reply_number, store, wrong_type,
};
use crate::commands::args::{Args, integer};
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::json::values::{self, Arithmetic};
use crate::json::{self, Budget, JsonError, Need, Value, edit};
use crate::resp::{Argv, Protocol, Reply};

/// One call of such a command.
struct Edit<'a> {
    key: &'a [u8],
    path: PathArg<'a>,
    event: &'static str,
    need: Need<'a>,
    budget: Budget,
}

impl<'a> Edit<'a> {
    fn new(argv: Argv<'a>, path: PathArg<'a>, event: &'static str) -> Self {
        Self {
            key: argv.get(1).unwrap_or_default(),
            path,
            event,
            need: Need::Shape,
            budget: new_budget(),
        }
    }

    /// For a command whose second argument is its path, if it has one.
    fn parse(argv: Argv<'a>, event: &'static str) -> Result<Self, CommandError> {
        Ok(Self::new(argv, PathArg::parse(argv.get(2))?, event))
    }

    /// Calls `change` for each match, and stores the document if a result `is_change`. `change` also gets the
    /// number of elements that its array omits.
    fn apply<T>(
        &mut self,
        context: &mut Context<'_>,
        mut change: impl FnMut(&mut Value, usize, &mut Budget) -> Result<T, JsonError>,
        is_change: fn(&T) -> bool,
    ) -> Result<Vec<T>, CommandError> {
        let (path, budget) = (&self.path.path, &mut self.budget);
        let mut part = load(
            context.node,
            &mut context.keys,
            self.key,
            path,
            self.need,
            budget,
        )?
        .ok_or(NO_KEY)?;
        let results = edit::each(&mut part.value, &part.path, budget, |found, budget| {
            change(found, part.omitted, budget)
        })?;
        if results.iter().any(is_change) {
            let stored = part.into_stored(budget)?;
            store(context, self.key, &stored, self.event)?;
        }
        Ok(results)
    }

    /// Replies in the path's dialect. A result is `None` if its match was not of the type `kind`.
    fn reply<T>(
        &self,
        context: &mut Context<'_>,
        results: Vec<Option<T>>,
        kind: &str,
        write: impl Fn(&mut Reply<'_>, T),
    ) -> Outcome {
        if self.path.path.is_legacy() {
            let last = results.into_iter().flatten().next_back();
            let last = last.ok_or_else(|| self.path.missing_or_not(kind))?;
            write(&mut context.reply, last);
        } else {
            reply_each(&mut context.reply, results.into_iter(), write);
        }
        Ok(Flow::Done)
    }
}

pub(super) fn clear(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut edit = Edit::new(argv, PathArg::last(argv, 2)?, "json.clear");
    let cleared = edit.apply(context, |found, _, _| Ok(values::clear(found)), |it| *it)?;
    let count = cleared.into_iter().filter(|it| *it).count();
    context.reply.integer(count as i64);
    Ok(Flow::Done)
}

pub(super) fn toggle(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut edit = Edit::parse(argv, "json.toggle")?;
    let toggle = |found: &mut Value, _, _: &mut Budget| {
        let toggled = found.as_bool().map(|it| !it);
        if let Some(toggled) = toggled {
            *found = toggled.into();
        }
        Ok(toggled)
    };
    let results = edit.apply(context, toggle, Option::is_some)?;
    let is_legacy = edit.path.path.is_legacy();
    edit.reply(context, results, "a bool", |reply, toggled| {
        if is_legacy {
            reply.bulk(toggled.to_string().as_bytes());
        } else {
            reply.integer(toggled.into());
        }
    })
}

pub(super) fn numincrby(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    calculate(context, argv, Arithmetic::Add, "json.numincrby")
}

pub(super) fn nummultby(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    calculate(context, argv, Arithmetic::Multiply, "json.nummultby")
}

fn calculate(
    context: &mut Context<'_>,
    argv: Argv<'_>,
    arithmetic: Arithmetic,
    event: &'static str,
) -> Outcome {
    let mut edit = Edit::parse(argv, event)?;
    let operand = json::parse_within(argv.get(3).unwrap_or_default(), &mut edit.budget)?;
    let Value::Number(operand) = operand else {
        return Err(CommandError::text("ERR bad input number"));
    };
    let calculate = |found: &mut Value, _, _: &mut Budget| {
        let Value::Number(number) = found else {
            return Ok(Value::Null);
        };
        *number = arithmetic.apply(number, &operand)?;
        Ok(found.clone())
    };
    let results = edit.apply(context, calculate, Value::is_number)?;
    let reply = &mut context.reply;
    if reply.protocol() == Protocol::Resp3 {
        reply.array(results.len());
        results.iter().for_each(|it| reply_number(reply, it));
    } else if !edit.path.path.is_legacy() {
        reply.bulk(&json::to_compact(&results.into()));
    } else if let Some(last) = results.iter().rfind(|it| it.is_number()) {
        reply.bulk(&json::to_compact(last));
    } else {
        let missing = edit.path.missing();
        return Err(format!("{missing} or does not contains a number").into());
    }
    Ok(Flow::Done)
}

pub(super) fn strappend(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (path, suffix) = match (argv.get(2), argv.get(3)) {
        (suffix, None) => (None, suffix),
        both => both,
    };
    Args::new(argv, 4).finish()?;
    let mut edit = Edit::new(argv, PathArg::parse(path)?, "json.strappend");
    let suffix = json::parse_within(suffix.unwrap_or_default(), &mut edit.budget)?;
    let text = suffix.as_str();
    let text = text.ok_or_else(|| wrong_type("string", &suffix))?;
    let append = |found: &mut Value, _, budget: &mut Budget| match found {
        Value::String(string) => values::append_text(string, text, budget).map(Some),
        _ => Ok(None),
    };
    let results = edit.apply(context, append, Option::is_some)?;
    edit.reply(context, results, "a string", reply_length)
}

pub(super) fn arrappend(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let edit = Edit::parse(argv, "json.arrappend")?;
    insert(context, edit, None, argv.from(3))
}

pub(super) fn arrinsert(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let edit = Edit::parse(argv, "json.arrinsert")?;
    let index = Args::new(argv, 3).integer()?;
    insert(context, edit, Some(index), argv.from(4))
}

fn insert(
    context: &mut Context<'_>,
    mut edit: Edit<'_>,
    index: Option<i64>,
    texts: Argv<'_>,
) -> Outcome {
    let parse = |text| json::parse_within(text, &mut edit.budget);
    let inserted = texts.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    edit.need = Need::Gap(index);
    let insert = |found: &mut Value, omitted: usize, budget: &mut Budget| {
        // An array that omits elements is only the gap at the index.
        let index = index.filter(|_| omitted == 0);
        let insert = |array| values::insert(array, index, &inserted, budget).map(|it| it + omitted);
        found.as_array_mut().map(insert).transpose()
    };
    let results = edit.apply(context, insert, Option::is_some)?;
    edit.reply(context, results, "an array", reply_length)
}

pub(super) fn arrpop(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    Args::new(argv, 4).finish()?;
    let mut edit = Edit::parse(argv, "json.arrpop")?;
    let index = argv.get(3).map_or(Ok(-1), integer)?;
    edit.need = Need::Element(index);
    let pop = |found: &mut Value, _, budget: &mut Budget| {
        let pop = |array| values::pop(array, index, budget);
        found.as_array_mut().map(pop).transpose()
    };
    let results = edit.apply(context, pop, |it| matches!(it, Some(Some(_))))?;
    edit.reply(context, results, "an array", |reply, popped| match popped {
        Some(popped) => reply.bulk(&json::to_compact(&popped)),
        None => reply.null(),
    })
}

pub(super) fn arrtrim(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (mut edit, mut args) = (Edit::parse(argv, "json.arrtrim")?, Args::new(argv, 3));
    let (start, stop) = (args.integer()?, args.integer()?);
    edit.need = Need::Trimmed { start, stop };
    let trim = |found: &mut Value, omitted: usize, budget: &mut Budget| {
        let trim = |array| values::trim(array, start, stop, budget).map(|it| it + omitted);
        found.as_array_mut().map(trim).transpose()
    };
    let results = edit.apply(context, trim, Option::is_some)?;
    edit.reply(context, results, "an array", reply_length)
}
