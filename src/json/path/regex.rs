//! The operator `=~`. A pattern becomes a small DFA, so a match takes one step for each byte.
//!
//! The build has no Unicode tables. So `\w`, `\d`, `\s`, `\b` and `(?i)` know only ASCII, and a pattern that names
//! other characters cannot use them.

use std::collections::BTreeMap;

use regex_automata::Input;
use regex_automata::dfa::{Automaton as _, StartKind, dense};
use regex_automata::nfa::thompson;
use regex_automata::util::syntax;

use crate::json::{Budget, JsonError};

/// The limit on each form of a compiled pattern. A DFA can be exponentially larger than its pattern.
const COMPILED_BYTES_MAX: usize = 256 << 10;

const PATTERN_BYTES_MAX: usize = 4 << 10;

/// The steps for compiling any pattern. Each byte of its DFA adds one.
const COMPILE_STEPS: usize = 5_000;

/// The patterns that one evaluation has compiled.
#[derive(Default)]
pub(super) struct Regexes(BTreeMap<String, Regex>);

struct Regex {
    dfa: dense::DFA<Vec<u32>>,
    /// The DFA reads UTF-8. Otherwise it reads one byte for each character.
    is_unicode: bool,
}

impl Regexes {
    /// Whether the pattern matches any part of the text.
    pub(super) fn is_match(
        &mut self,
        pattern: &str,
        text: &str,
        budget: &mut Budget,
    ) -> Result<bool, JsonError> {
        budget.spend_on_text(pattern.len() + 4 * text.len())?;
        if let Some(regex) = self.0.get(pattern) {
            return regex.is_match(text);
        }
        let regex = Regex::compile(pattern).ok_or(JsonError::Regex)?;
        budget.spend(COMPILE_STEPS + regex.dfa.memory_usage())?;
        let is_match = regex.is_match(text);
        self.0.insert(pattern.to_owned(), regex);
        is_match
    }
}

impl Regex {
    fn compile(pattern: &str) -> Option<Self> {
        const UNICODE_SYNTAX: [&str; 6] = [r"\x", r"\u", r"\U", r"\p", r"\P", "(?u"];
        if pattern.len() > PATTERN_BYTES_MAX {
            return None;
        }
        let is_unicode =
            !pattern.is_ascii() || UNICODE_SYNTAX.iter().any(|it| pattern.contains(it));
        let limit = Some(COMPILED_BYTES_MAX);
        let syntax = syntax::Config::new().nest_limit(32);
        let dfa = dense::Config::new().start_kind(StartKind::Unanchored);
        let dfa = dense::Builder::new()
            .syntax(syntax.unicode(is_unicode).utf8(is_unicode))
            .thompson(thompson::Config::new().utf8(false).nfa_size_limit(limit))
            .configure(dfa.dfa_size_limit(limit).determinize_size_limit(limit))
            .build(pattern)
            .ok()?;
        Some(Self { dfa, is_unicode })
    }

    fn is_match(&self, text: &str) -> Result<bool, JsonError> {
        let narrowed: Vec<u8>;
        let bytes = if self.is_unicode || text.is_ascii() {
            text.as_bytes()
        } else {
            // `.` and `[^a]` must match a whole character.
            let narrow = |it: char| if it.is_ascii() { it as u8 } else { u8::MAX };
            narrowed = text.chars().map(narrow).collect();
            &narrowed
        };
        let found = self.dfa.try_search_fwd(&Input::new(bytes).earliest(true));
        found.map(|it| it.is_some()).map_err(|_| JsonError::Regex)
    }
}
