//! The commands that only read documents.

use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::document::{
    Document, NO_KEY, PathArg, load, new_budget, reply_each, reply_length, reply_number,
    unreadable, wrong_type,
};
use crate::commands::args::{Args, integer};
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::engine::memory::headroom::check_copy;
use crate::engine::{Locked, Refusal};
use crate::json::{self, Budget, Excerpt, Format, JsonError, Need, Value, Writer, values};
use crate::node::Node;
use crate::resp::{Argv, Protocol, Reply};

/// Each direct path is looked up by a pass over its objects' members. Many paths share one parse instead.
const SLICED_PATHS_MAX: usize = 16;

/// The options and the paths of JSON.GET.
struct Selection<'a> {
    format: Format<'a>,
    /// A repeated path is here once.
    paths: Vec<PathArg<'a>>,
    /// The call has several paths, so the reply is an object.
    is_keyed: bool,
}

fn get_arguments<'a>(
    mut args: Args<'a>,
    budget: &mut Budget,
) -> Result<Selection<'a>, CommandError> {
    /// A parsed path takes at most about so much memory for each byte of its text.
    const BYTES_PER_PATH_BYTE: usize = 100;
    let (mut format, mut paths, mut texts) = (Format::default(), Vec::new(), BTreeSet::new());
    let mut is_keyed = false;
    while !args.is_done() {
        if args.take("INDENT") {
            format.indent = args.bytes()?;
        } else if args.take("NEWLINE") {
            format.newline = args.bytes()?;
        } else if args.take("SPACE") {
            format.space = args.bytes()?;
        } else if args.take("FORMAT") {
            return Err(CommandError::text("ERR FORMAT is not supported"));
        } else if !args.take("NOESCAPE") {
            let text = args.bytes()?;
            is_keyed = !texts.is_empty();
            if texts.insert(text) {
                paths.push(PathArg::parse(Some(text))?);
                budget.charge_bytes(BYTES_PER_PATH_BYTE * text.len())?;
            }
        }
    }
    if paths.is_empty() {
        paths.push(PathArg::parse(None)?);
    }
    Ok(Selection {
        format,
        paths,
        is_keyed,
    })
}

pub(super) fn get(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (key, budget) = (argv.get(1).unwrap_or_default(), &mut new_budget());
    let selection = get_arguments(Args::new(argv, 2), budget)?;
    let Some(document) = Document::of(context.node, &mut context.keys, key)? else {
        context.reply.null();
        return Ok(Flow::Done);
    };
    match render(&document, &selection, budget)? {
        Ok(rendered) => context.reply.bulk(&rendered),
        Err(missing) => return Err(missing.missing()),
    }
    Ok(Flow::Done)
}

pub(super) fn mget(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (count, budget) = (argv.len() - 2, &mut new_budget());
    let selection = Selection {
        format: Format::default(),
        paths: vec![PathArg::parse(argv.get(count + 1))?],
        is_keyed: false,
    };
    // A repeated key is parsed once. These are the positions of the replies so far.
    let mut replied: BTreeMap<&[u8], (usize, usize)> = BTreeMap::new();
    context.reply.array(count);
    for key in argv.from(1).iter().take(count) {
        let start = context.reply.len();
        if context.reply.is_too_long() {
            break;
        }
        let first = match replied.entry(key) {
            Entry::Vacant(first) => first,
            Entry::Occupied(earlier) => {
                let &(start, length) = earlier.get();
                let (earlier, _) = context.reply.written_from(start).split_at(length);
                let earlier = earlier.to_vec();
                context.reply.raw(&earlier);
                continue;
            }
        };
        let rendered = match Document::of(context.node, &mut context.keys, key) {
            Ok(Some(document)) => render(&document, &selection, budget)?.ok(),
            Ok(None) | Err(Refusal::WrongType) => None,
            Err(refusal) => return Err(refusal.into()),
        };
        match rendered {
            Some(rendered) => context.reply.bulk(&rendered),
            None => context.reply.null(),
        }
        budget.release();
        first.insert((start, context.reply.len() - start));
    }
    Ok(Flow::Done)
}

/// The text that JSON.GET gives for a document, or a legacy path that has no match.
fn render<'t, 'p>(
    document: &Document<'t>,
    selection: &'p Selection<'p>,
    budget: &mut Budget,
) -> Result<Result<Cow<'t, [u8]>, &'p PathArg<'p>>, CommandError> {
    let (text, scan) = (document.text, document.scan());
    let paths = || selection.paths.iter().map(|it| &it.path);
    let is_legacy = paths().all(json::JsonPath::is_legacy);
    let is_plain = selection.format == Format::default()
        && paths().len() <= SLICED_PATHS_MAX
        && paths().all(json::JsonPath::is_direct);
    let depth = paths().map(json::JsonPath::depth).max().unwrap_or(0);
    let outline = is_plain.then(|| scan(text, depth, budget)).flatten();
    // The root can be read even if it exceeds the limits on size.
    if is_plain && depth == 0 && !selection.is_keyed {
        if outline.is_none() {
            json::check(text).map_err(unreadable)?;
        }
        return Ok(Ok(if is_legacy {
            Cow::Borrowed(text)
        } else {
            check_copy(text.len())?;
            Cow::Owned([b"[", text, b"]"].concat())
        }));
    }
    let document = match outline {
        Some(_) => Value::Null,
        None => json::parse_for_with(text, &scan, paths(), budget).map_err(unreadable)?,
    };
    let mut all = Vec::with_capacity(paths().len());
    for path in &selection.paths {
        let matches = match &outline {
            Some(outline) => Matches::Texts(outline.texts_at(&path.path)),
            None => Matches::Parsed(path.path.select(&document, budget)?),
        };
        if is_legacy && matches.is_empty() {
            return Ok(Err(path));
        }
        all.push((path.text, matches));
    }
    let mut writer = Writer::new(selection.format, budget);
    match all.pop_if(|_| !selection.is_keyed) {
        Some((_, only)) => only.write(&mut writer, is_legacy)?,
        None => writer.object(all, |writer, it| it.write(writer, is_legacy))?,
    }
    Ok(Ok(Cow::Owned(writer.finish())))
}

/// What one path of JSON.GET has found.
enum Matches<'a> {
    /// As they are stored.
    Texts(Vec<&'a [u8]>),
    Parsed(Vec<&'a Value>),
}

impl Matches<'_> {
    fn is_empty(&self) -> bool {
        match self {
            Self::Texts(all) => all.is_empty(),
            Self::Parsed(all) => all.is_empty(),
        }
    }

    fn write(self, writer: &mut Writer<'_>, is_legacy: bool) -> Result<(), JsonError> {
        match self {
            Self::Texts(all) if is_legacy => all.iter().take(1).try_for_each(|it| writer.text(it)),
            Self::Texts(all) => {
                let separated = all.into_iter().flat_map(|it| [b",", it]).skip(1);
                let mut parts = [b"[".as_slice()]
                    .into_iter()
                    .chain(separated)
                    .chain([b"]".as_slice()]);
                parts.try_for_each(|it| writer.text(it))
            }
            Self::Parsed(all) => match all.first() {
                Some(first) if is_legacy => writer.value(first),
                _ => writer.array(all),
            },
        }
    }
}

/// The key's document and the path of a command that has no other arguments.
struct Read<'a> {
    document: Option<Excerpt<'a>>,
    path: PathArg<'a>,
    budget: Budget,
}

impl<'a> Read<'a> {
    fn new(
        node: &'a Node,
        keys: &'a mut Locked<'_>,
        argv: Argv<'a>,
        need: Need<'_>,
    ) -> Result<Self, CommandError> {
        let (path, mut budget) = (PathArg::last(argv, 2)?, new_budget());
        let key = argv.get(1).unwrap_or_default();
        let document = load(node, keys, key, &path.path, need, &mut budget)?;
        Ok(Self {
            document,
            path,
            budget,
        })
    }

    /// Replies with the length of each match. `legacy` gives the error for a legacy path whose first match has no
    /// length, or `None` for the reply nil.
    fn reply_lengths(
        mut self,
        reply: &mut Reply<'_>,
        length: fn(&Value) -> Option<usize>,
        legacy: fn(&PathArg<'_>, Option<&Value>) -> Option<CommandError>,
    ) -> Outcome {
        let Some(document) = &self.document else {
            return self.reply_without_key(reply);
        };
        let matches = document.matches(&mut self.budget)?;
        let length = |found: &Value| Some(length(found)? + document.omitted);
        if !self.path.path.is_legacy() {
            reply_each(reply, matches.into_iter().map(length), reply_length);
            return Ok(Flow::Done);
        }
        let first = matches.first().copied();
        match first
            .and_then(length)
            .ok_or_else(|| legacy(&self.path, first))
        {
            Ok(length) => reply_length(reply, length),
            Err(None) => reply.null(),
            Err(Some(error)) => return Err(error),
        }
        Ok(Flow::Done)
    }

    fn reply_without_key(&self, reply: &mut Reply<'_>) -> Outcome {
        if !self.path.path.is_legacy() {
            return Err(NO_KEY);
        }
        reply.null();
        Ok(Flow::Done)
    }
}

pub(super) fn strlen(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    Read::new(context.node, &mut context.keys, argv, Need::Shape)?.reply_lengths(
        &mut context.reply,
        |found| found.as_str().map(str::len),
        |path, first| Some(first.map_or_else(|| path.missing(), |it| wrong_type("string", it))),
    )
}

pub(super) fn arrlen(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    Read::new(context.node, &mut context.keys, argv, Need::Gap(None))?.reply_lengths(
        &mut context.reply,
        |found| found.as_array().map(Vec::len),
        |path, first| {
            Some(first.map_or_else(|| path.missing(), |_| path.missing_or_not("an array")))
        },
    )
}

pub(super) fn objlen(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    Read::new(context.node, &mut context.keys, argv, Need::Names)?.reply_lengths(
        &mut context.reply,
        |found| Some(found.as_object()?.len()),
        |_, first| first.map(|it| wrong_type("object", it)),
    )
}

pub(super) fn objkeys(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut read = Read::new(context.node, &mut context.keys, argv, Need::Names)?;
    let reply = &mut context.reply;
    let Some(document) = &read.document else {
        return read.reply_without_key(reply);
    };
    let mut matches = document.matches(&mut read.budget)?;
    if read.path.path.is_legacy() {
        matches.truncate(1);
        match matches.first() {
            None => reply.null(),
            Some(Value::Object(_)) => {}
            Some(_) => return Err(read.path.missing_or_not("an object")),
        }
    } else {
        reply.array(matches.len());
    }
    for found in matches {
        let Value::Object(members) = found else {
            reply.null();
            continue;
        };
        reply.array(members.len());
        for name in members.keys() {
            read.budget.spend_on_text(name.len())?;
            reply.bulk(name.as_bytes());
        }
    }
    Ok(Flow::Done)
}

pub(super) fn type_of(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut read = Read::new(context.node, &mut context.keys, argv, Need::Shape)?;
    let reply = &mut context.reply;
    let matches = read
        .document
        .as_ref()
        .map(|it| it.matches(&mut read.budget))
        .transpose()?;
    let write =
        |reply: &mut Reply<'_>, found: &Value| reply.bulk(values::type_name(found).as_bytes());
    if reply.protocol() == Protocol::Resp3 {
        reply.array(1);
    }
    match matches {
        Some(matches) if !read.path.path.is_legacy() => {
            reply_each(reply, matches.into_iter().map(Some), write);
        }
        _ => match matches.unwrap_or_default().first() {
            Some(first) => write(reply, first),
            None => reply.null(),
        },
    }
    Ok(Flow::Done)
}

pub(super) fn resp(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut read = Read::new(context.node, &mut context.keys, argv, Need::Everything)?;
    let reply = &mut context.reply;
    let Some(document) = &read.document else {
        reply.null();
        return Ok(Flow::Done);
    };
    let mut matches = document.matches(&mut read.budget)?;
    if !read.path.path.is_legacy() {
        reply.array(matches.len());
    } else if matches.is_empty() {
        return Err(read.path.missing());
    } else {
        matches.truncate(1);
    }
    for found in matches {
        values::charge_copy(found, &mut read.budget)?;
        write_resp(reply, found);
    }
    Ok(Flow::Done)
}

fn write_resp(reply: &mut Reply<'_>, value: &Value) {
    match value {
        Value::Null => reply.null(),
        Value::Bool(true) => reply.simple("true"),
        Value::Bool(false) => reply.simple("false"),
        Value::Number(_) => reply_number(reply, value),
        Value::String(text) => reply.bulk(text.as_bytes()),
        Value::Array(elements) => {
            reply.array(1 + elements.len());
            reply.simple("[");
            elements.iter().for_each(|it| write_resp(reply, it));
        }
        Value::Object(members) => {
            reply.array(1 + 2 * members.len());
            reply.simple("{");
            for (name, member) in members {
                reply.bulk(name.as_bytes());
                write_resp(reply, member);
            }
        }
    }
}

pub(super) fn arrindex(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (mut args, budget) = (Args::new(argv, 1), &mut new_budget());
    let (key, path) = (args.bytes()?, PathArg::parse(Some(args.bytes()?))?);
    let wanted = json::parse_within(args.bytes()?, budget)?;
    let bound = |position| argv.get(position).map_or(Ok(0), integer);
    let (start, stop) = (bound(4)?, bound(5)?);
    Args::new(argv, 6).finish()?;
    let document = load(
        context.node,
        &mut context.keys,
        key,
        &path.path,
        Need::Everything,
        budget,
    )?;
    let document = document.ok_or_else(|| path.missing())?;
    let mut matches = document.matches(budget)?;
    let reply = &mut context.reply;
    if path.path.is_legacy() {
        matches.truncate(1);
        match matches.first() {
            None => return Err(path.missing()),
            Some(Value::Array(_)) => {}
            Some(other) => return Err(wrong_type("array", other)),
        }
    } else {
        reply.array(matches.len());
    }
    for found in matches {
        match found {
            Value::Array(elements) => {
                let position = values::position(elements, &wanted, start, stop, budget)?;
                reply.integer(position.map_or(-1, |it| it as i64));
            }
            _ => reply.null(),
        }
    }
    Ok(Flow::Done)
}
