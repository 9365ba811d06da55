//! `cjson.decode`, with the errors of Redis's library.

use mlua::{Lua, Value};

use crate::commands::scripting::engine::NESTING_MAX;
use crate::commands::scripting::json_settings::Settings;
use crate::commands::scripting::watchdog::in_time_at;

/// Decodes JSON. `null` becomes a sentinel value, not nil.
pub(in crate::commands::scripting) fn decode(
    lua: &Lua,
    text: &[u8],
    settings: Settings,
) -> mlua::Result<Result<Value, String>> {
    let mut reader = Reader {
        text,
        at: 0,
        values: 0,
        depth_max: settings.decode_depth.min(NESTING_MAX),
        is_strict: settings.decode_invalid == 0,
    };
    let first = reader.next();
    let value = match reader.value(lua, first, reader.depth_max)? {
        Ok(value) => value,
        Err(text) => return Ok(Err(text)),
    };
    let end = reader.next();
    Ok(match end.0 {
        Token::End => Ok(value),
        _ => Err(expected("the end", &end)),
    })
}

#[derive(Debug, PartialEq)]
enum Token {
    Text(Vec<u8>),
    Number(f64),
    Boolean(bool),
    Null,
    /// One of `{}[],:`.
    Mark(u8),
    End,
    Wrong(&'static str),
}

/// A token and where it begins.
type Found = (Token, usize);

fn expected(what: &str, (found, at): &Found) -> String {
    let found = match found {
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
    format!("Expected {what} but found {found} at character {}", at + 1)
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

impl Reader<'_> {
    fn next(&mut self) -> Found {
        let rest = self.text.get(self.at..).unwrap_or_default();
        let blanks = rest.iter().take_while(|byte| b" \t\r\n".contains(byte));
        self.at += blanks.count();
        let begins = self.at;
        let rest = self.text.get(begins..).unwrap_or_default();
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
    fn string(&mut self) -> Token {
        let mut text = Vec::new();
        self.at += 1;
        loop {
            let Some(byte) = self.text.get(self.at) else {
                return Token::Wrong("unexpected end of string");
            };
            self.at += 1;
            match byte {
                b'"' => return Token::Text(text),
                b'\\' => {
                    if !self.escaped(&mut text) {
                        return Token::Wrong("invalid escape code");
                    }
                }
                byte => text.push(*byte),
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

    fn value(
        &mut self,
        lua: &Lua,
        found: Found,
        depth: usize,
    ) -> mlua::Result<Result<Value, String>> {
        self.values += 1;
        in_time_at(lua, self.values)?;
        Ok(Ok(match found.0 {
            Token::Text(text) => Value::String(lua.create_string(text)?),
            Token::Number(number) => Value::Number(number),
            Token::Boolean(value) => Value::Boolean(value),
            Token::Null => Value::NULL,
            Token::Mark(b'{' | b'[') if depth == 0 => {
                let at = found.1 + 1;
                return Ok(Err(format!(
                    "Found too many nested data structures ({}) at character {at}",
                    self.depth_max + 1
                )));
            }
            Token::Mark(b'[') => return self.array(lua, depth - 1),
            Token::Mark(b'{') => return self.object(lua, depth - 1),
            _ => return Ok(Err(expected("value", &found))),
        }))
    }

    fn array(&mut self, lua: &Lua, depth: usize) -> mlua::Result<Result<Value, String>> {
        let table = lua.create_table()?;
        let mut next = self.next();
        if next.0 == Token::Mark(b']') {
            return Ok(Ok(Value::Table(table)));
        }
        for index in 1.. {
            match self.value(lua, next, depth)? {
                Ok(value) => table.raw_set(index, value)?,
                Err(text) => return Ok(Err(text)),
            }
            let mark = self.next();
            match mark.0 {
                Token::Mark(b']') => break,
                Token::Mark(b',') => next = self.next(),
                _ => return Ok(Err(expected("comma or array end", &mark))),
            }
        }
        Ok(Ok(Value::Table(table)))
    }

    fn object(&mut self, lua: &Lua, depth: usize) -> mlua::Result<Result<Value, String>> {
        let table = lua.create_table()?;
        let mut next = self.next();
        if next.0 == Token::Mark(b'}') {
            return Ok(Ok(Value::Table(table)));
        }
        loop {
            let Token::Text(key) = next.0 else {
                return Ok(Err(expected("object key string", &next)));
            };
            let colon = self.next();
            if colon.0 != Token::Mark(b':') {
                return Ok(Err(expected("colon", &colon)));
            }
            let found = self.next();
            match self.value(lua, found, depth)? {
                Ok(value) => table.raw_set(lua.create_string(key)?, value)?,
                Err(text) => return Ok(Err(text)),
            }
            let mark = self.next();
            match mark.0 {
                Token::Mark(b'}') => return Ok(Ok(Value::Table(table))),
                Token::Mark(b',') => next = self.next(),
                _ => return Ok(Err(expected("comma or object end", &mark))),
            }
        }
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

fn number(text: &[u8]) -> (Token, usize) {
    let of_number = |byte: &&u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    let length = match word_length(unsigned) {
        Some(length) => text.len() - unsigned.len() + length,
        None => text.iter().take_while(of_number).count(),
    };
    let digits = text.get(..length).unwrap_or_default();
    let digits = std::str::from_utf8(digits).unwrap_or_default();
    match digits.parse() {
        Ok(number) => (Token::Number(number), length),
        Err(_) => (Token::Wrong("invalid number"), 0),
    }
}
