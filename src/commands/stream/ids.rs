//! Entry IDs as arguments, with Redis's errors.

use crate::commands::CommandError;
use crate::commands::args::Args;
use crate::datatypes::stream::Id;
use crate::resp::Argv;

const INVALID: CommandError =
    CommandError::text("ERR Invalid stream ID specified as stream command argument");

/// `ms` or `ms-sequence`.
pub(super) fn exact(text: &[u8]) -> Result<Id, CommandError> {
    Id::parse(text, 0).ok_or(INVALID)
}

/// Parses each argument as an exact ID.
pub(super) fn all(words: Argv<'_>) -> Result<Vec<Id>, CommandError> {
    words.iter().map(exact).collect()
}

/// Takes the count that follows IDS, and that many arguments.
pub(super) fn counted<'a>(
    argv: Argv<'a>,
    args: &mut Args<'a>,
    [bad_count, too_few]: [&'static str; 2],
) -> Result<Argv<'a>, CommandError> {
    let count = args.integer().ok().filter(|count| *count > 0);
    let count = count.ok_or(CommandError::text(bad_count))? as usize;
    if count > args.left() {
        return Err(CommandError::text(too_few));
    }
    let first = argv.len() - args.left();
    *args = Args::new(argv, first + count);
    Ok(argv.from(first).first(count))
}

/// Parses `ms`, `ms-sequence`, `-` or `+`.
pub(super) fn bound(text: &[u8], missing_sequence: u64) -> Result<Id, CommandError> {
    match text {
        b"-" => Ok(Id::ZERO),
        b"+" => Ok(Id::MAX),
        _ => Id::parse(text, missing_sequence).ok_or(INVALID),
    }
}

/// The first ID of a range. `(` excludes the given one.
pub(super) fn start(text: &[u8]) -> Result<Id, CommandError> {
    let invalid = CommandError::text("ERR invalid start ID for the interval");
    match text.strip_prefix(b"(") {
        Some(excluded) => exact(excluded)?.next().ok_or(invalid),
        None => bound(text, 0),
    }
}

/// The last ID of a range.
pub(super) fn end(text: &[u8]) -> Result<Id, CommandError> {
    let invalid = CommandError::text("ERR invalid end ID for the interval");
    match text.strip_prefix(b"(") {
        Some(excluded) => Id::parse(excluded, u64::MAX)
            .ok_or(INVALID)?
            .previous()
            .ok_or(invalid),
        None => bound(text, u64::MAX),
    }
}

/// The ID argument of XADD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewId {
    /// `*`.
    Generated,
    /// `ms-*`.
    InMillisecond(u64),
    Given(Id),
}

impl NewId {
    pub(super) fn parse(text: &[u8]) -> Result<Self, CommandError> {
        match text.strip_suffix(b"-*") {
            _ if text == b"*" => Ok(Self::Generated),
            Some(ms) if !ms.contains(&b'-') => Ok(Self::InMillisecond(exact(ms)?.ms())),
            _ => exact(text).map(Self::Given),
        }
    }

    /// The ID of the entry that follows `last`.
    pub(super) fn behind(self, last: Id, now_ms: u64) -> Result<Id, CommandError> {
        let next = last.next().ok_or(CommandError::text(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        ))?;
        let id = match self {
            Self::Generated => next.max(Id::new(now_ms, 0)),
            Self::InMillisecond(ms) if ms == next.ms() => next,
            Self::InMillisecond(ms) => Id::new(ms, 0),
            Self::Given(id) => id,
        };
        (id > last).then_some(id).ok_or(CommandError::text(
            "ERR The ID specified in XADD is equal or smaller than the target stream top item",
        ))
    }
}
