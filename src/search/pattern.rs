//! What a word or a tag in a query matches: one term, or all terms of some form.

use super::SearchError;
use super::error::check_limit;
use super::limits::PATTERN_BYTES_MAX;
use super::meter::{Meter, Stop};
use crate::datatypes::brief::Brief;

#[derive(Debug)]
pub(super) enum Pattern {
    Exact(Brief),
    Prefix(Brief),
    Suffix(Brief),
    Infix(Brief),
    Wildcard(Vec<Piece>),
    /// The terms within a Levenshtein distance.
    Fuzzy {
        word: String,
        distance: usize,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Piece {
    Literal(char),
    AnyOne,
    AnyRun,
}

impl Pattern {
    /// A term with or without a `*` at each end.
    pub(super) fn with_stars(is_open_before: bool, term: &[u8], is_open_after: bool) -> Self {
        match (is_open_before, is_open_after) {
            (false, false) => Self::Exact(term.into()),
            (false, true) => Self::Prefix(term.into()),
            (true, false) => Self::Suffix(term.into()),
            (true, true) => Self::Infix(term.into()),
        }
    }

    /// Parses the inside of `w'...'`.
    pub(super) fn wildcard(text: &[u8]) -> Result<Self, SearchError> {
        check_limit(text.len(), PATTERN_BYTES_MAX, "bytes in a wildcard pattern")?;
        let text = String::from_utf8_lossy(text);
        let mut characters = text.chars();
        let next = || match characters.next()? {
            '\\' => characters.next().map(Piece::Literal),
            '?' => Some(Piece::AnyOne),
            '*' => Some(Piece::AnyRun),
            character => Some(Piece::Literal(character)),
        };
        Ok(Self::Wildcard(std::iter::from_fn(next).collect()))
    }

    pub(super) fn fuzzy(word: &[u8], distance: usize) -> Result<Self, SearchError> {
        check_limit(word.len(), PATTERN_BYTES_MAX, "bytes in a fuzzy word")?;
        let word = String::from_utf8_lossy(word).into_owned();
        Ok(Self::Fuzzy { word, distance })
    }

    /// What all matching terms start with. An ordered map is searched from there.
    pub(super) fn start(&self) -> &[u8] {
        match self {
            Self::Exact(start) | Self::Prefix(start) => start,
            _ => &[],
        }
    }

    /// The empty term matches only itself.
    pub(super) fn matches(&self, term: &[u8], meter: &mut Meter<'_>) -> Result<bool, Stop> {
        meter.spend_on_bytes(term.len())?;
        Ok(match self {
            Self::Exact(exact) => **exact == *term,
            _ if term.is_empty() => false,
            Self::Prefix(prefix) => term.starts_with(prefix),
            Self::Suffix(suffix) => term.ends_with(suffix),
            Self::Infix(infix) => memchr::memmem::find(term, infix).is_some(),
            Self::Wildcard(pieces) => {
                meter.spend(pieces.len() * term.len() / 8)?;
                matches_wildcard(pieces, &String::from_utf8_lossy(term))
            }
            Self::Fuzzy { word, distance } => {
                let term = String::from_utf8_lossy(term);
                meter.spend(1 + (word.len() + term.len()) / 8)?;
                least_distance(word, &term) <= *distance && {
                    meter.spend(16 + word.len() * term.len() / 2)?;
                    strsim::levenshtein(word, &term) <= *distance
                }
            }
        })
    }
}

/// A quick lower bound of the Levenshtein distance. One edit changes the length by at most one, and removes at most one
/// kind of character.
fn least_distance(a: &str, b: &str) -> usize {
    let summary = |text: &str| {
        let add = |(length, kinds): (usize, u64), it| (length + 1, kinds | 1 << (it as u32 % 64));
        text.chars().fold((0, 0), add)
    };
    let ((a_length, a_kinds), (b_length, b_kinds)) = (summary(a), summary(b));
    let kinds = (a_kinds & !b_kinds)
        .count_ones()
        .max((b_kinds & !a_kinds).count_ones());
    a_length.abs_diff(b_length).max(kinds as usize)
}

/// Retries only the last `*`, like [`crate::glob`]. That module matches bytes, and `?` must match a character.
fn matches_wildcard(mut pieces: &[Piece], term: &str) -> bool {
    let mut characters = term.chars();
    let mut last_run = None;
    loop {
        if let [Piece::AnyRun, rest @ ..] = pieces {
            pieces = rest;
            last_run = Some((rest, characters.clone()));
            continue;
        }
        match (pieces, characters.next()) {
            ([], None) => return true,
            (_, None) => return false,
            ([Piece::AnyOne, rest @ ..], Some(_)) => pieces = rest,
            ([Piece::Literal(wanted), rest @ ..], Some(found)) if *wanted == found => pieces = rest,
            _ => {
                let Some((rest, after_run)) = &mut last_run else {
                    return false;
                };
                after_run.next();
                (pieces, characters) = (*rest, after_run.clone());
            }
        }
    }
}
