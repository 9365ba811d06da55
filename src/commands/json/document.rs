//! Loads and stores the document of a key, and reads the path of a call.

use crate::commands::args::Args;
use crate::commands::{CommandError, Context};
use crate::engine::keyspace::write::patch::LongString;
use crate::engine::memory::headroom::check_copy;
use crate::engine::{Deadline, Locked, Refusal, StringType};
use crate::json::{self, Budget, Excerpt, JsonError, JsonPath, Need, Outline, Value};
use crate::node::Node;
use crate::node::outlines::{DocumentId, Outlines};
use crate::resp::{Argv, Reply};

pub(super) const NO_KEY: CommandError =
    CommandError::text("ERR could not perform this operation on a key that doesn't exist");

impl From<JsonError> for CommandError {
    fn from(error: JsonError) -> Self {
        error.to_string().into()
    }
}

/// The budget of one command.
pub(super) fn new_budget() -> Budget {
    Budget::new(|bytes| check_copy(bytes).is_ok())
}

/// A path, with its text for errors.
pub(super) struct PathArg<'a> {
    pub(super) text: &'a str,
    pub(super) path: JsonPath,
}

impl<'a> PathArg<'a> {
    /// Without an argument, the path is the legacy root, also in RESP3.
    pub(super) fn parse(argument: Option<&'a [u8]>) -> Result<Self, CommandError> {
        let text = str::from_utf8(argument.unwrap_or(b"."))
            .map_err(|_| CommandError::text("ERR the path is not UTF-8"))?;
        let path = JsonPath::parse(text)?;
        Ok(Self { text, path })
    }

    /// The optional path at this position, after which no argument may follow.
    pub(super) fn last(argv: Argv<'a>, position: usize) -> Result<Self, CommandError> {
        Args::new(argv, position + 1).finish()?;
        Self::parse(argv.get(position))
    }

    /// The error for a legacy path without a match.
    pub(super) fn missing(&self) -> CommandError {
        format!(
            "ERR Path '{}' does not exist",
            JsonPath::normalize(self.text)
        )
        .into()
    }

    /// The error for a legacy path without a match of the wanted type. `kind` has its article.
    pub(super) fn missing_or_not(&self, kind: &str) -> CommandError {
        format!("ERR Path '{}' does not exist or not {kind}", self.text).into()
    }
}

pub(super) fn wrong_type(expected: &str, found: &Value) -> CommandError {
    let found = json::values::type_name(found);
    format!("WRONGTYPE wrong type of path value - expected {expected} but found {found}").into()
}

/// The unchecked text of a key's document.
pub(super) struct Document<'k> {
    pub(super) text: &'k [u8],
    /// Set if the node keeps the outlines of such texts.
    kept: Option<(&'k Outlines, DocumentId)>,
}

impl<'k> Document<'k> {
    pub(super) fn of(
        node: &'k Node,
        keys: &'k mut Locked<'_>,
        key: &[u8],
    ) -> Result<Option<Self>, Refusal> {
        // The dots of a transaction's copies are not those of the stored versions.
        let is_stored = !keys.batch.runs_on_copies();
        let outline = is_stored.then(|| LongString::at(keys, key).outline());
        let (version, database) = (outline.flatten().map(|it| it.dot()), keys.database);
        let Some(shown) = keys.get(key)? else {
            return Ok(None);
        };
        let text = json::document_text(shown.value).ok_or(Refusal::WrongType)?;
        let kept = Outlines::keeps(text.len()).then(|| {
            let key = (node.keyspace.token_of(key), database);
            (&node.outlines, DocumentId { key, version })
        });
        Ok(Some(Self { text, kept }))
    }

    /// Like [`Outline::scan`], for its text.
    pub(super) fn scan(&self) -> impl Fn(&'k [u8], usize, &mut Budget) -> Option<Outline<'k>> {
        |text, depth, budget| match self.kept {
            Some((outlines, id)) => outlines.scan(id, text, depth, budget),
            None => Outline::scan(text, depth, budget),
        }
    }
}

/// The error for a stored text that a string command or a merge function has left.
pub(super) fn unreadable(error: JsonError) -> CommandError {
    match error {
        JsonError::Syntax(reason) => {
            format!("ERR the stored document is not JSON: {reason}").into()
        }
        other => other.into(),
    }
}

pub(super) fn load<'k>(
    node: &'k Node,
    keys: &'k mut Locked<'_>,
    key: &[u8],
    path: &JsonPath,
    need: Need<'_>,
    budget: &mut Budget,
) -> Result<Option<Excerpt<'k>>, CommandError> {
    let parsed = Document::of(node, keys, key)?
        .map(|it| Excerpt::open(it.text, &it.scan(), path, need, budget));
    parsed.transpose().map_err(unreadable)
}

/// Whether a key has a document. Unlike [`load`], it accepts siblings, which a write of the root replaces.
pub(super) fn exists(keys: &mut Locked<'_>, key: &[u8]) -> Result<bool, Refusal> {
    match keys.exists(key) {
        Err(Refusal::Unmerged(_)) => Ok(true),
        Ok(true) if keys.string_type(key, true)? != StringType::Document => Err(Refusal::WrongType),
        exists => exists,
    }
}

/// Stores a document, and emits the event of the command.
pub(super) fn store(
    context: &mut Context<'_>,
    key: &[u8],
    stored: &[u8],
    event: &'static str,
) -> Result<(), CommandError> {
    context.room().check_value(stored.len())?;
    put(context, key, stored, event)
}

pub(super) fn put(
    context: &mut Context<'_>,
    key: &[u8],
    stored: &[u8],
    event: &'static str,
) -> Result<(), CommandError> {
    LongString::at(&mut context.keys, key).rewrite(stored, Deadline::Keep)?;
    notify(context, key, event);
    Ok(())
}

/// As in Redis, the events have the class of modules.
pub(super) fn notify(context: &mut Context<'_>, key: &[u8], event: &'static str) {
    context.notify(('d', event), key);
}

/// The reply to a `$` path. `None` stands for a match of the wrong type.
pub(super) fn reply_each<T>(
    reply: &mut Reply<'_>,
    results: impl ExactSizeIterator<Item = Option<T>>,
    write: impl Fn(&mut Reply<'_>, T),
) {
    reply.array(results.len());
    for result in results {
        match result {
            Some(result) => write(reply, result),
            None => reply.null(),
        }
    }
}

pub(super) fn reply_length(reply: &mut Reply<'_>, length: usize) {
    reply.integer(length as i64);
}

pub(super) fn reply_number(reply: &mut Reply<'_>, number: &Value) {
    match (number.as_i64(), number.as_f64()) {
        (Some(integer), _) => reply.integer(integer),
        (None, Some(float)) => reply.double(float),
        (None, None) => reply.null(),
    }
}
