//! Splits a query into tokens. As in Redis, punctuation without a meaning only separates words.
//!
//! The inside of braces or brackets is one token, because it has other rules. Tokens keep their escapes.

use super::Dialect;
use crate::search::SearchError;
use crate::search::arguments::is_keyword;
use crate::search::error::check_limit;
use crate::search::limits::{QUERY_BYTES_MAX, TOKENS_MAX};
use crate::search::text::{find_unescaped, is_word_byte};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Token<'a> {
    Term(Term<'a>),
    /// `w'...'`.
    Wildcard(&'a [u8]),
    /// `@a|b:`, without the first and last byte.
    Fields(&'a [u8]),
    /// `@field >= operand`.
    Comparison {
        field: &'a [u8],
        operator: &'a [u8],
        operand: &'a [u8],
    },
    /// `ismissing(@field)`.
    Missing(&'a [u8]),
    Braces(&'a [u8]),
    Brackets(&'a [u8]),
    Arrow,
    /// One of `( ) | - ~ % *`.
    Symbol(u8),
    End,
}

/// A word, a quoted text or a parameter, perhaps with a `*` at either end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Term<'a> {
    pub(super) text: &'a [u8],
    pub(super) form: Form,
    pub(super) is_open_before: bool,
    pub(super) is_open_after: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Plain,
    Quoted,
    Parameter,
}

impl Term<'_> {
    pub(super) fn has_stars(self) -> bool {
        self.is_open_before || self.is_open_after
    }
}

/// A token and its offset in the query.
pub(super) type Lexeme<'a> = (Token<'a>, usize);

pub(super) fn tokenize(query: &[u8], dialect: Dialect) -> Result<Vec<Lexeme<'_>>, SearchError> {
    check_limit(query.len(), QUERY_BYTES_MAX, "bytes in a query")?;
    let mut lexer = Lexer::new(query, dialect);
    let mut lexemes = Vec::new();
    while !lexer.rest.is_empty() {
        let offset = query.len() - lexer.rest.len();
        match lexer.token() {
            Ok(Some(token)) => lexemes.push((token, offset)),
            Ok(None) => {}
            Err(Unreadable) => return Err(syntax_error(query, offset)),
        }
        check_limit(lexemes.len(), TOKENS_MAX, "words and operators in a query")?;
    }
    Ok(lexemes)
}

/// Quotes the first word from the offset on, or else the last word of the query.
pub(super) fn syntax_error(query: &[u8], offset: usize) -> SearchError {
    let words = |text| <[u8]>::split(text, |byte| !is_word_byte(*byte)).filter(|it| !it.is_empty());
    let next = words(query.split_at(offset).1).next();
    let near = next.or_else(|| words(query).next_back());
    SearchError::syntax(offset, near.unwrap_or_default())
}

pub(super) struct Unreadable;

struct Lexer<'a> {
    rest: &'a [u8],
    is_dialect_two: bool,
}

/// One alternative inside the braces of a tag query.
pub(super) enum TagToken<'a> {
    Term(Term<'a>),
    Wildcard(&'a [u8]),
}

/// Splits the inside of `{...}` at `|`. A tag may contain spaces and most punctuation.
pub(super) fn tags(inside: &[u8], dialect: Dialect) -> Result<Vec<TagToken<'_>>, Unreadable> {
    let mut lexer = Lexer::new(inside, dialect);
    let mut tags = Vec::new();
    loop {
        lexer.skip_spaces();
        tags.push(lexer.tag()?);
        lexer.skip_spaces();
        if lexer.rest.is_empty() {
            return Ok(tags);
        }
        lexer.expect(b"|")?;
    }
}

impl<'a> Lexer<'a> {
    fn new(rest: &'a [u8], dialect: Dialect) -> Self {
        Self {
            rest,
            is_dialect_two: dialect == Dialect::Two,
        }
    }

    fn advance(&mut self, bytes: usize) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(bytes.min(self.rest.len()));
        self.rest = rest;
        taken
    }

    fn take(&mut self, text: &[u8]) -> bool {
        let is_next = self.rest.starts_with(text);
        self.advance(if is_next { text.len() } else { 0 });
        is_next
    }

    fn expect(&mut self, text: &[u8]) -> Result<(), Unreadable> {
        self.take(text).then_some(()).ok_or(Unreadable)
    }

    fn skip_spaces(&mut self) {
        self.rest = self.rest.trim_ascii_start();
    }

    fn take_until(&mut self, is_end: impl Fn(u8) -> bool) -> &'a [u8] {
        self.advance(find_unescaped(self.rest, is_end).unwrap_or(self.rest.len()))
    }

    fn word(&mut self) -> Result<&'a [u8], Unreadable> {
        let word = self.take_until(|byte| !is_word_byte(byte));
        Some(word).filter(|it| !it.is_empty()).ok_or(Unreadable)
    }

    /// Takes `open`, the text up to `close`, and `close`. Takes nothing if one of them is missing.
    fn enclosed(&mut self, open: &[u8], close: u8) -> Option<&'a [u8]> {
        let length = find_unescaped(self.rest.strip_prefix(open)?, |byte| byte == close)?;
        self.advance(open.len());
        let inside = self.advance(length);
        self.advance(1);
        Some(inside)
    }

    fn quoted(&mut self) -> Option<&'a [u8]> {
        match self.rest.first()? {
            b'"' => self.enclosed(b"\"", b'"'),
            b'\'' if self.is_dialect_two => self.enclosed(b"'", b'\''),
            _ => None,
        }
    }

    fn wildcard(&mut self) -> Option<&'a [u8]> {
        self.is_dialect_two.then(|| self.enclosed(b"w'", b'\''))?
    }

    /// Returns `None` after a byte that only separates tokens.
    fn token(&mut self) -> Result<Option<Token<'a>>, Unreadable> {
        if let Some(pattern) = self.wildcard() {
            return Ok(Some(Token::Wildcard(pattern)));
        }
        if let Some(field) = self.missing()? {
            return Ok(Some(Token::Missing(field)));
        }
        if let Some(term) = self.term()? {
            return Ok(Some(Token::Term(term)));
        }
        Ok(Some(match self.rest {
            [b'@', ..] => self.field()?,
            [b'{', ..] => Token::Braces(self.braces()?),
            [b'[', ..] => Token::Brackets(self.enclosed(b"[", b']').ok_or(Unreadable)?),
            [b'=', b'>', ..] => {
                self.advance(2);
                Token::Arrow
            }
            [
                symbol @ (b'(' | b')' | b'|' | b'-' | b'~' | b'%' | b'*'),
                ..,
            ] => {
                self.advance(1);
                Token::Symbol(*symbol)
            }
            [b'"' | b'}' | b']' | b':' | b';', ..] => return Err(Unreadable),
            _ => {
                self.advance(1);
                return Ok(None);
            }
        }))
    }

    /// Takes nothing if no term is next.
    fn term(&mut self) -> Result<Option<Term<'a>>, Unreadable> {
        let start = self.rest;
        let is_open_before = self.take(b"*");
        let (text, form) = if let Some(text) = self.quoted() {
            (text, Form::Quoted)
        } else if self.take(b"$") {
            (self.parameter()?, Form::Parameter)
        } else if let Some(length) = number_length(self.rest) {
            (self.advance(length), Form::Plain)
        } else if let Ok(word) = self.word() {
            // Two apostrophes inside words are no quotes. Redis refuses them.
            if self.rest.starts_with(b"'") && self.quoted().is_some() {
                return Err(Unreadable);
            }
            (word, Form::Plain)
        } else {
            self.rest = start;
            return Ok(None);
        };
        Ok(Some(Term {
            text,
            form,
            is_open_before,
            is_open_after: self.take(b"*"),
        }))
    }

    fn parameter(&mut self) -> Result<&'a [u8], Unreadable> {
        self.word()
            .ok()
            .filter(|_| self.is_dialect_two)
            .ok_or(Unreadable)
    }

    fn missing(&mut self) -> Result<Option<&'a [u8]>, Unreadable> {
        const CALL: &str = "ismissing(";
        let start = self.rest.get(..CALL.len());
        if !self.is_dialect_two || !start.is_some_and(|it| is_keyword(it, CALL)) {
            return Ok(None);
        }
        self.advance(CALL.len());
        self.skip_spaces();
        self.expect(b"@")?;
        let field = self.word()?;
        self.skip_spaces();
        self.expect(b")")?;
        Ok(Some(field))
    }

    fn field(&mut self) -> Result<Token<'a>, Unreadable> {
        self.advance(1);
        let start = self.rest;
        let field = self.word()?;
        self.skip_spaces();
        let operators: [&[u8]; 6] = [b"==", b"!=", b"<=", b">=", b"<", b">"];
        if self.is_dialect_two
            && let Some(operator) = operators.into_iter().find(|it| self.take(it))
        {
            self.skip_spaces();
            let sign = usize::from(matches!(self.rest.first(), Some(b'-' | b'+')));
            let operand = self.rest;
            self.advance(sign);
            match number_length(self.rest) {
                Some(length) => _ = self.advance(length),
                None => _ = (self.take(b"$"), self.word()?),
            }
            let operand = self.taken_since(operand);
            return Ok(Token::Comparison {
                field,
                operator,
                operand,
            });
        }
        while self.take(b"|") {
            self.skip_spaces();
            self.word()?;
            self.skip_spaces();
        }
        let names = self.taken_since(start);
        self.expect(b":")?;
        Ok(Token::Fields(names))
    }

    fn taken_since(&self, start: &'a [u8]) -> &'a [u8] {
        start.split_at(start.len() - self.rest.len()).0
    }

    /// A brace inside a quoted tag does not close.
    fn braces(&mut self) -> Result<&'a [u8], Unreadable> {
        self.advance(1);
        let start = self.rest;
        loop {
            self.skip_spaces();
            self.take(b"*");
            _ = self.quoted().or_else(|| self.wildcard());
            self.take_until(|byte| matches!(byte, b'|' | b'}'));
            if !self.take(b"|") {
                let inside = self.taken_since(start);
                return self.expect(b"}").map(|()| inside);
            }
        }
    }

    fn tag(&mut self) -> Result<TagToken<'a>, Unreadable> {
        if let Some(pattern) = self.wildcard() {
            return Ok(TagToken::Wildcard(pattern));
        }
        let is_open_before = self.take(b"*");
        let (text, form) = if let Some(text) = self.quoted() {
            (text, Form::Quoted)
        } else if self.take(b"$") {
            (self.parameter()?, Form::Parameter)
        } else {
            let text = self.take_until(|byte| matches!(byte, b'|' | b'*' | b'{' | b'$'));
            let trimmed = text.trim_ascii_end();
            // An odd number of backslashes escapes the first of the trimmed spaces.
            let backslashes = trimmed.iter().rev().take_while(|it| **it == b'\\').count();
            let text = text.get(..trimmed.len() + backslashes % 2).unwrap_or(text);
            (
                Some(text).filter(|it| !it.is_empty()).ok_or(Unreadable)?,
                Form::Plain,
            )
        };
        Ok(TagToken::Term(Term {
            text,
            form,
            is_open_before,
            is_open_after: self.take(b"*"),
        }))
    }
}

/// The length of the number at the start, such as `-1.5e-3`, unless a word continues it. A number is one term.
fn number_length(text: &[u8]) -> Option<usize> {
    // The end of the digits after one of the prefixes.
    let digits = |start: usize, prefixes: &[&[u8]]| {
        let rest = text.get(start..)?;
        let rest = prefixes.iter().find_map(|it| rest.strip_prefix(*it))?;
        let count = rest.iter().take_while(|it| it.is_ascii_digit()).count();
        (count > 0).then_some(text.len() - rest.len() + count)
    };
    let end = digits(0, &[b"-", b""])?;
    let end = digits(end, &[b"."]).unwrap_or(end);
    let end = digits(end, &[b"e-", b"e+", b"e", b"E-", b"E+", b"E"]).unwrap_or(end);
    let is_continued = text
        .get(end)
        .is_some_and(|it| is_word_byte(*it) || *it == b'\\');
    (!is_continued).then_some(end)
}
