//! Turns text into terms: words, tags, lower case and stems. Documents and queries use the same rules.

use std::ops::Range;

use rust_stemmers::{Algorithm, Stemmer};

use crate::datatypes::brief::Brief;

/// Redis's default list, in order.
const STOP_WORDS: [&str; 33] = [
    "a", "an", "and", "are", "as", "at", "be", "but", "by", "for", "if", "in", "into", "is", "it",
    "no", "not", "of", "on", "or", "such", "that", "the", "their", "then", "there", "these",
    "they", "this", "to", "was", "will", "with",
];

/// Redis stems no shorter word, and English has no longer one.
const STEMMED_BYTES: std::ops::RangeInclusive<usize> = 4..=64;

/// The steps of finding one stem.
pub(super) const STEM_STEPS: usize = 50;

pub(super) fn is_default_stop_word(word: &[u8]) -> bool {
    word.len() <= 5
        && STOP_WORDS
            .binary_search_by(|stop_word| stop_word.as_bytes().cmp(word))
            .is_ok()
}

/// Whether a byte continues a word without an escape.
pub(super) fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// Calls `visit` with each word in lower case, and its place. A backslash makes the next byte part of the word.
pub(super) fn for_each_word<E>(
    text: &[u8],
    mut visit: impl FnMut(&[u8], Range<usize>) -> Result<(), E>,
) -> Result<(), E> {
    let (mut word, mut start) = (Vec::new(), 0);
    let mut bytes = text.iter().copied();
    loop {
        match bytes.next() {
            Some(b'\\') => word.extend(bytes.next()),
            Some(byte) if is_word_byte(byte) => word.push(byte),
            separator => {
                let next = text.len() - bytes.len();
                if !word.is_empty() {
                    fold_case(&mut word);
                    visit(&word, start..next - usize::from(separator.is_some()))?;
                    word.clear();
                }
                if separator.is_none() {
                    return Ok(());
                }
                start = next;
            }
        }
    }
}

/// Converts to lower case one character at a time, so that a prefix stays a prefix. Invalid UTF-8 is kept.
pub(super) fn fold_case(text: &mut Vec<u8>) {
    if text.is_ascii() {
        return text.make_ascii_lowercase();
    }
    let mut folded = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars().flat_map(char::to_lowercase) {
            folded.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        folded.extend_from_slice(chunk.invalid());
    }
    *text = folded;
}

pub(super) fn folded(text: &[u8]) -> Vec<u8> {
    let mut text = text.to_vec();
    fold_case(&mut text);
    text
}

/// Removes each backslash that escapes a byte.
pub(super) fn unescaped(text: &[u8]) -> Vec<u8> {
    let mut bytes = text.iter().copied();
    let next = || match bytes.next()? {
        b'\\' => bytes.next(),
        byte => Some(byte),
    };
    std::iter::from_fn(next).collect()
}

/// The position of the first byte that is wanted and not escaped.
pub(super) fn find_unescaped(text: &[u8], is_wanted: impl Fn(u8) -> bool) -> Option<usize> {
    let mut position = 0;
    loop {
        match *text.get(position)? {
            b'\\' => position += 2,
            byte if is_wanted(byte) => return Some(position),
            _ => position += 1,
        }
    }
}

/// The English stem of a word, if it differs from the word.
pub(super) fn stem(word: &[u8]) -> Option<Brief> {
    if !STEMMED_BYTES.contains(&word.len()) {
        return None;
    }
    let stem = Stemmer::create(Algorithm::English).stem(str::from_utf8(word).ok()?);
    (stem.as_bytes() != word).then(|| stem.as_bytes().into())
}
