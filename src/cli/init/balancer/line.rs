//! One line of a balancer's file, split into words by the rules of section 2.2 of its configuration manual.

use anyhow::{Context as _, ensure};

pub(super) struct Word<'t> {
    /// As it is written.
    pub(super) raw: &'t str,
    /// Without quotes and escapes. Variables are not expanded.
    pub(super) text: String,
}

pub(super) struct Line<'t> {
    /// From 1.
    pub(super) number: usize,
    /// Up to the end of the last word.
    pub(super) code: &'t str,
    /// White space and the comment.
    pub(super) rest: &'t str,
    pub(super) words: Vec<Word<'t>>,
    /// Those that the balancer expands, which it does only between double quotes.
    pub(super) variables: Vec<&'t str>,
}

pub(super) fn parse(text: &str) -> anyhow::Result<Vec<Line<'_>>> {
    let lines = (1..).zip(text.lines());
    lines
        .map(|(number, line)| Line::parse(number, line).with_context(|| format!("line {number}")))
        .collect()
}

fn is_space(character: char) -> bool {
    character.is_ascii_whitespace()
}

/// Takes the character that a backslash stands for from the text after it.
fn unescape(rest: &mut &str, is_quoted: bool) -> anyhow::Result<char> {
    let (character, length) = match rest.chars().next() {
        Some(it @ (' ' | '#' | '\\' | '\'' | '"')) => (it, 1),
        Some('$') if is_quoted => ('$', 1),
        Some('n') => ('\n', 1),
        Some('r') => ('\r', 1),
        Some('t') => ('\t', 1),
        Some('x') => {
            let byte = rest
                .get(1..3)
                .and_then(|it| u8::from_str_radix(it, 16).ok());
            (byte.context("\\x needs two hexadecimal digits")?.into(), 3)
        }
        _ => ('\\', 0),
    };
    *rest = rest.split_at(length).1;
    Ok(character)
}

impl<'t> Line<'t> {
    fn parse(number: usize, text: &'t str) -> anyhow::Result<Self> {
        let mut line = Self {
            number,
            code: "",
            rest: text,
            words: Vec::new(),
            variables: Vec::new(),
        };
        loop {
            let start = line.rest.trim_start_matches(is_space);
            if start.is_empty() || start.starts_with('#') {
                line.code = text.split_at(text.len() - line.rest.len()).0;
                return Ok(line);
            }
            line.take_word(start)?;
        }
    }

    fn take_word(&mut self, start: &'t str) -> anyhow::Result<()> {
        let (mut rest, mut quote, mut text) = (start, None, String::new());
        while let Some(character) = rest.chars().next() {
            if quote.is_none() && (is_space(character) || character == '#') {
                break;
            }
            rest = rest.split_at(character.len_utf8()).1;
            match (quote, character) {
                (None, '"' | '\'') => quote = Some(character),
                (Some(open), _) if open == character => quote = None,
                (None | Some('"'), '\\') => text.push(unescape(&mut rest, quote.is_some())?),
                (Some('"'), '$') => {
                    let ends_name = |it: char| !it.is_ascii_alphanumeric() && it != '_';
                    self.variables
                        .extend(rest.trim_start_matches('{').split(ends_name).next());
                    text.push(character);
                }
                _ => text.push(character),
            }
        }
        ensure!(quote.is_none(), "a quote is not closed");
        let raw = start.split_at(start.len() - rest.len()).0;
        self.words.push(Word { raw, text });
        self.rest = rest;
        Ok(())
    }

    /// The word at this position, or an empty one.
    pub(super) fn word(&self, index: usize) -> &str {
        self.words.get(index).map_or("", |it| &it.text)
    }

    /// Whether these words follow each other in the line.
    pub(super) fn has(&self, words: &[&str]) -> bool {
        self.words
            .windows(words.len())
            .any(|it| it.iter().zip(words).all(|(word, text)| word.text == *text))
    }

    pub(super) fn with_options(&self, options: &str) -> String {
        format!("{} {options}{}", self.code, self.rest)
    }

    pub(super) fn unchanged(&self) -> String {
        [self.code, self.rest].concat()
    }
}
