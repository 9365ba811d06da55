//! The functions of Lua's `string` library whose C versions can overflow the stack or ignore the deadline.
//!
//! `guards.lua` builds `gmatch`, and `gsub` with a function or a table, on [`next_match`]. No Rust function calls
//! back into a script, so a script's errors keep their values and its recursion uses no native stack.

#![allow(
    clippy::needless_pass_by_value,
    reason = "arguments of Lua's functions come by value"
)]

use std::ops::Range;

use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::arguments::{bad, int, long, string};
use super::engine::in_memory;
use super::library::raised;
use super::pattern::{Capture, Error, Matcher, before_nul};
use super::watchdog::{in_time, stopped};

/// Adds these functions to those of the prelude.
pub(super) fn natives(lua: &Lua, table: &Table) -> mlua::Result<()> {
    table.set("find", lua.create_function(find)?)?;
    table.set("match", lua.create_function(first_match)?)?;
    table.set("next_match", lua.create_function(next_match)?)?;
    table.set("substitute", lua.create_function(substitute)?)?;
    table.set("rep", lua.create_function(rep)?)
}

fn failed(lua: &Lua, error: Error) -> mlua::Error {
    match error {
        Error::Pattern(text) => raised(lua, text),
        Error::Timeout => stopped(lua),
    }
}

fn number(value: usize) -> Value {
    Value::Number(value as f64)
}

/// Converts the third argument of `find` and `match` to an offset.
fn start(lua: &Lua, function: &str, init: Value, length: usize) -> mlua::Result<usize> {
    if init.is_nil() {
        return Ok(0);
    }
    let (init, length) = (long(lua, (function, 3), init)?, length as i64);
    let offset = if init < 0 { init + length } else { init - 1 };
    Ok(offset.clamp(0, length) as usize)
}

/// Searches once. Returns the values that `head` makes of the match, then `least` to `most` captures; or nil.
fn search<const N: usize>(
    lua: &Lua,
    mut matcher: Matcher<'_>,
    from: usize,
    least: usize,
    most: usize,
    head: impl FnOnce(&Matcher<'_>, &Range<usize>) -> [usize; N],
) -> mlua::Result<MultiValue> {
    let Some(found) = matcher.find(from).map_err(|error| failed(lua, error))? else {
        return Ok(MultiValue::from_vec(vec![Value::Nil]));
    };
    let captures = matcher.captures().clamp(least, most);
    let mut values = MultiValue::with_capacity(N + captures);
    values.extend(head(&matcher, &found).map(number));
    for index in 0..captures {
        values.push_back(match matcher.capture(index, &found) {
            Ok(Capture::Text(text)) => Value::String(lua.create_string(text)?),
            Ok(Capture::Position(at)) => number(at),
            Err(error) => return Err(failed(lua, error)),
        });
    }
    Ok(values)
}

fn find(lua: &Lua, args: (Value, Value, Value, bool)) -> mlua::Result<MultiValue> {
    let (subject, pattern, init, is_plain) = args;
    let subject = string(lua, ("find", 1), subject)?.as_bytes();
    let pattern = string(lua, ("find", 2), pattern)?.as_bytes();
    let from = start(lua, "find", init, subject.len())?;
    let is_special = |byte: &u8| b"^$*+?.([%-".contains(byte);
    if is_plain || !before_nul(&pattern).iter().any(is_special) {
        let found = memchr::memmem::find(subject.split_at(from).1, &pattern);
        return Ok(MultiValue::from_vec(match found {
            Some(at) => vec![number(from + at + 1), number(from + at + pattern.len())],
            None => vec![Value::Nil],
        }));
    }
    let is_in_time = || in_time(lua).is_ok();
    let matcher = Matcher::new(&subject, &pattern, true, &is_in_time);
    search(lua, matcher, from, 0, usize::MAX, |_, found| {
        [found.start + 1, found.end]
    })
}

fn first_match(lua: &Lua, args: (Value, Value, Value)) -> mlua::Result<MultiValue> {
    let (subject, pattern, init) = args;
    let subject = string(lua, ("match", 1), subject)?.as_bytes();
    let pattern = string(lua, ("match", 2), pattern)?.as_bytes();
    let from = start(lua, "match", init, subject.len())?;
    let is_in_time = || in_time(lua).is_ok();
    let matcher = Matcher::new(&subject, &pattern, true, &is_in_time);
    search(lua, matcher, from, 1, usize::MAX, |_, _| [])
}

/// Returns the offsets of the next search and of the match's start and end, then the captures; or nil.
fn next_match(
    lua: &Lua,
    args: (LuaString, LuaString, usize, bool, bool),
) -> mlua::Result<MultiValue> {
    let (subject, pattern, from, may_anchor, first_only) = args;
    let (subject, pattern) = (subject.as_bytes(), pattern.as_bytes());
    let is_in_time = || in_time(lua).is_ok();
    let matcher = Matcher::new(&subject, &pattern, may_anchor, &is_in_time);
    let most = if first_only { 1 } else { usize::MAX };
    search(lua, matcher, from, 1, most, |matcher, found| {
        [matcher.resume_after(found), found.start, found.end]
    })
}

/// `gsub` with a replacement string.
fn substitute(lua: &Lua, args: (Value, Value, Value, Value)) -> mlua::Result<(LuaString, i32)> {
    let (subject, pattern, template, most) = args;
    let original = string(lua, ("gsub", 1), subject)?;
    let pattern = string(lua, ("gsub", 2), pattern)?.as_bytes();
    let most = match most {
        Value::Nil => i32::MAX,
        most => int(lua, ("gsub", 4), most)?,
    };
    let Some(template) = lua.coerce_string(template)? else {
        return Err(bad(lua, "gsub", 3, "string/function/table expected"));
    };
    let (subject, template) = (original.as_bytes(), template.as_bytes());
    let is_in_time = || in_time(lua).is_ok();
    let mut matcher = Matcher::new(&subject, &pattern, true, &is_in_time);
    let (mut out, mut count, mut from, mut copied) = (Vec::new(), 0, 0, 0);
    while count < most
        && let Some(found) = matcher.find(from).map_err(|error| failed(lua, error))?
    {
        out.extend_from_slice(subject.get(copied..found.start).expect("matches ascend"));
        let charged = matcher.charge(1 + template.len());
        charged.map_err(|error| failed(lua, error))?;
        expand(lua, &mut out, &template, |digit| {
            match digit.checked_sub(1) {
                Some(index) => matcher.capture(index, &found),
                None => Ok(Capture::Text(
                    subject.get(found.clone()).expect("it is a match"),
                )),
            }
        })?;
        (count, from, copied) = (count + 1, matcher.resume_after(&found), found.end);
    }
    if count == 0 {
        return Ok((original, 0));
    }
    out.extend_from_slice(subject.split_at(copied).1);
    Ok((lua.create_string(out)?, count))
}

/// Appends a replacement string, with `capture(n)` in place of each `%n`.
fn expand<'a>(
    lua: &Lua,
    out: &mut Vec<u8>,
    template: &[u8],
    capture: impl Fn(usize) -> Result<Capture<'a>, Error>,
) -> mlua::Result<()> {
    let mut bytes = template.iter().copied();
    while let Some(byte) = bytes.next() {
        if byte != b'%' {
            out.push(byte);
            continue;
        }
        // After a final `%`, Lua 5.1 copies the string's terminator.
        match bytes.next().unwrap_or(0) {
            digit @ b'0'..=b'9' => match capture(usize::from(digit - b'0')) {
                Ok(Capture::Text(text)) => {
                    in_memory(out.len() + text.len())?;
                    out.extend_from_slice(text);
                }
                Ok(Capture::Position(at)) => out.extend(itoa::Buffer::new().format(at).bytes()),
                Err(error) => return Err(failed(lua, error)),
            },
            escaped => out.push(escaped),
        }
    }
    in_memory(out.len())
}

fn rep(lua: &Lua, args: (Value, Value)) -> mlua::Result<LuaString> {
    let (text, times) = args;
    let text = string(lua, ("rep", 1), text)?.as_bytes();
    let times = usize::try_from(int(lua, ("rep", 2), times)?).unwrap_or(0);
    in_memory(text.len().saturating_mul(times))?;
    lua.create_string(text.repeat(times))
}
