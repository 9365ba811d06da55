//! `cjson.decode`, with the errors of Redis's library.

use std::borrow::Cow;

use mlua::{Either, IntoLua as _, Lua, Value};

use crate::commands::scripting::bulk::{self, Pushed};
use crate::commands::scripting::engine::NESTING_MAX;
use crate::commands::scripting::json_settings::Settings;
use crate::commands::scripting::library::raised;
use crate::commands::scripting::watchdog::in_time_at;

/// Decodes JSON. `null` becomes a sentinel value, not nil.
pub(in crate::commands::scripting) fn decode(
    lua: &Lua,
    text: &[u8],
    settings: Settings,
) -> mlua::Result<Value> {
    let mut reader = Reader {
        text,
        at: 0,
        values: 0,
        depth_max: settings.decode_depth.min(NESTING_MAX),
        is_strict: settings.decode_invalid == 0,
    };
    let first = reader.next();
    let value = reader.value(lua, first, reader.depth_max)?;
    match reader.next() {
        (Token::End, _) => value.into_lua(lua),
        other => Err(expected(lua, "the end", &other)),
    }
}

#[derive(Debug)]
enum Token<'t> {
    /// It is borrowed from the input unless it has an escape.
    Text(Cow<'t, [u8]>),
    Number(f64),
    Boolean(bool),
    Null,
    /// One of `{}[],:`.
    Mark(u8),
    End,
    Wrong(&'static str),
}

/// A token and where it begins.
type Found<'t> = (Token<'t>, usize);

#[cold]
fn expected(lua: &Lua, what: &str, found: &Found<'_>) -> mlua::Error {
    let (token, at) = found;
    let found = match token {
        Token::Text(_) => "T_STRING",
        Token::Number(_) => "T_NUMBER",
        Token::Boolean(_) => "T_BOOLEAN",
        Token::Null => "T_NULL",
        Token::Mark(b'{') => "T_OBJ_BEGIN",
        Token::Mark(b'}') => "T_OBJ_END",
        Token::Mark(b'[') => "T_ARR_BEGIN",
        Token::Mark(b']') => "T_ARR_END",
        Token::Mark(b',') => "T_COMMA",
        Token::Mark(_) => "T_COLON",
        Token::End => "T_END",
        Token::Wrong(why) => why,
    };
    let text = format!("Expected {what} but found {found} at character {}", at + 1);
    raised(lua, &text)
}

#[inline]
fn string<'t>(lua: &Lua, text: Cow<'t, [u8]>) -> mlua::Result<Pushed<'t>> {
    match text {
        Cow::Borrowed(text) => bulk::string(lua, text),
        Cow::Owned(text) => Ok(Either::Right(Value::String(lua.create_string(text)?))),
    }
}

struct Reader<'t> {
    text: &'t [u8],
    at: usize,
    /// Values read so far.
    values: usize,
    depth_max: usize,
    /// Only the numbers of the JSON standard are accepted.
    is_strict: bool,
}

impl<'t> Reader<'t> {
    /// Consumes this mark, if it is the next token.
    #[inline]
    fn take(&mut self, mark: u8) -> bool {
        self.skip_blanks();
        let is_next = self.text.get(self.at) == Some(&mark);
        self.at += usize::from(is_next);
        is_next
    }

    #[inline]
    fn skip_blanks(&mut self) {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\r' | b'\n')) {
            self.at += 1;
        }
    }

    fn next(&mut self) -> Found<'t> {
        self.skip_blanks();
        let begins = self.at;
        let (_, rest) = self.text.split_at(begins);
        let word = |word: &[u8]| rest.starts_with(word);
        let (token, length) = match rest.first() {
            None => (Token::End, 0),
            Some(mark @ (b'{' | b'}' | b'[' | b']' | b',' | b':')) => (Token::Mark(*mark), 1),
            Some(b'"') => return (self.string(), begins),
            Some(b'+') if self.is_strict => (Token::Wrong("invalid token"), 0),
            Some(b'-' | b'0') if self.is_strict && is_nonstandard(rest) => {
                (Token::Wrong("invalid number"), 0)
            }
            Some(b'-' | b'+' | b'.' | b'0'..=b'9') => number(rest),
            Some(_) if word(b"true") => (Token::Boolean(true), 4),
            Some(_) if word(b"false") => (Token::Boolean(false), 5),
            Some(_) if word(b"null") => (Token::Null, 4),
            Some(_) if !self.is_strict && word_length(rest).is_some() => number(rest),
            Some(_) => (Token::Wrong("invalid token"), 0),
        };
        self.at += length;
        (token, begins)
    }

    /// Reads a quoted string.
    fn string(&mut self) -> Token<'t> {
        let mut unescaped = Vec::new();
        self.at += 1;
        loop {
            let (_, rest) = self.text.split_at(self.at);
            let Some(length) = memchr::memchr2(b'"', b'\\', rest) else {
                return Token::Wrong("unexpected end of string");
            };
            self.at += length + 1;
            let (plain, rest) = rest.split_at(length);
            let is_last = rest.first() == Some(&b'"');
            if is_last && unescaped.is_empty() {
                return Token::Text(Cow::Borrowed(plain));
            }
            unescaped.extend_from_slice(plain);
            if is_last {
                return Token::Text(Cow::Owned(unescaped));
            }
            if !self.escaped(&mut unescaped) {
                return Token::Wrong("invalid escape code");
            }
        }
    }

    fn escaped(&mut self, text: &mut Vec<u8>) -> bool {
        let Some(byte) = self.text.get(self.at) else {
            return false;
        };
        self.at += 1;
        text.push(match byte {
            b'"' | b'\\' | b'/' => *byte,
            b'b' => 8,
            b't' => 9,
            b'n' => 10,
            b'f' => 12,
            b'r' => 13,
            b'u' => return self.unicode(text),
            _ => return false,
        });
        true
    }

    /// Decodes the four digits of a Unicode escape, and the second half of a surrogate pair.
    fn unicode(&mut self, text: &mut Vec<u8>) -> bool {
        let Some(first) = self.digits(self.at) else {
            return false;
        };
        self.at += 4;
        let mut code = first;
        if (0xD800..0xDC00).contains(&first) {
            let is_pair = self.text.get(self.at..self.at + 2) == Some(b"\\u");
            let second = self.digits(self.at + 2).filter(|_| is_pair);
            let Some(second) = second.filter(|second| (0xDC00..0xE000).contains(second)) else {
                return false;
            };
            self.at += 6;
            code = 0x10000 + ((first - 0xD800) << 10) + (second - 0xDC00);
        }
        let Some(letter) = char::from_u32(code) else {
            return false;
        };
        text.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
        true
    }

    fn digits(&self, at: usize) -> Option<u32> {
        let digits = self.text.get(at..at + 4)?;
        let text = std::str::from_utf8(digits).ok()?;
        let is_hex = digits.iter().all(u8::is_ascii_hexdigit);
        u32::from_str_radix(text, 16).ok().filter(|_| is_hex)
    }

    #[inline]
    fn value(&mut self, lua: &Lua, found: Found<'t>, depth: usize) -> mlua::Result<Pushed<'t>> {
        self.values += 1;
        in_time_at(lua, self.values)?;
        Ok(Either::Right(match found.0 {
            Token::Text(text) => return string(lua, text),
            Token::Number(number) => Value::Number(number),
            Token::Boolean(value) => Value::Boolean(value),
            Token::Null => Value::NULL,
            Token::Mark(b'{' | b'[') if depth == 0 => {
                let (levels, at) = (self.depth_max + 1, found.1 + 1);
                let text =
                    format!("Found too many nested data structures ({levels}) at character {at}");
                return Err(raised(lua, &text));
            }
            Token::Mark(b'[') => self.array(lua, depth - 1)?,
            Token::Mark(b'{') => self.object(lua, depth - 1)?,
            _ => return Err(expected(lua, "value", &found)),
        }))
    }

    fn array(&mut self, lua: &Lua, depth: usize) -> mlua::Result<Value> {
        let table = lua.create_table()?;
        let (mut length, mut is_open) = (0, !self.take(b']'));
        while is_open {
            let found = self.next();
            length += 1;
            table.raw_seti(length, self.value(lua, found, depth)?)?;
            is_open = self.take(b',');
            if !is_open && !self.take(b']') {
                return Err(expected(lua, "comma or array end", &self.next()));
            }
        }
        Ok(Value::Table(table))
    }

    /// The table grows as in Redis, so that `pairs` has the same order.
    fn object(&mut self, lua: &Lua, depth: usize) -> mlua::Result<Value> {
        let table = lua.create_table()?;
        let mut is_open = !self.take(b'}');
        while is_open {
            let key = match self.next() {
                (Token::Text(key), _) => key,
                other => return Err(expected(lua, "object key string", &other)),
            };
            if !self.take(b':') {
                return Err(expected(lua, "colon", &self.next()));
            }
            let found = self.next();
            let value = self.value(lua, found, depth)?;
            table.raw_set(string(lua, key)?, value)?;
            is_open = self.take(b',');
            if !is_open && !self.take(b'}') {
                return Err(expected(lua, "comma or object end", &self.next()));
            }
        }
        Ok(Value::Table(table))
    }
}

/// Is it a word, hexadecimal, or padded with zeros?
fn is_nonstandard(text: &[u8]) -> bool {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    matches!(unsigned, [b'0', b'0'..=b'9' | b'x' | b'X', ..]) || word_length(unsigned).is_some()
}

/// The length of a leading `infinity`, `inf` or `nan`.
fn word_length(text: &[u8]) -> Option<usize> {
    let begins = |word: &&&str| {
        let begin = text.get(..word.len());
        begin.is_some_and(|begin| begin.eq_ignore_ascii_case(word.as_bytes()))
    };
    let word = ["infinity", "inf", "nan"].iter().find(begins)?;
    Some(word.len())
}

fn number(text: &[u8]) -> (Token<'static>, usize) {
    let of_number = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E');
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let is_word = unsigned.first().is_some_and(u8::is_ascii_alphabetic);
    let length = match is_word.then(|| word_length(unsigned)).flatten() {
        Some(length) => text.len() - unsigned.len() + length,
        None => text.iter().take_while(of_number).count(),
    };
    let (digits, _) = text.split_at(length);
    let digits = std::str::from_utf8(digits).unwrap_or_default();
    match digits.parse() {
        Ok(number) => (Token::Number(number), length),
        Err(_) => (Token::Wrong("invalid number"), 0),
    }
}
