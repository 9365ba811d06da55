//! Redis's `cmsgpack` library. Every Lua string is packed as a string, regardless of its bytes. A table with the
//! indices 1 to n becomes an array, and numbers use their shortest encoding.

use std::io::ErrorKind;

use mlua::{Either, IntoLua as _, Lua, MultiValue, Table, Value};
use rmpv::Value as Plain;

use super::bulk::{self, Pushed, create_from, for_each_pair};
use super::engine::{NESTING_MAX, in_memory};
use super::json::index_of;
use super::library::raised;
use super::watchdog::{in_time, in_time_at};

/// The maximum nesting depth when packing. Deeper tables become nil, as in Redis.
const DEPTH: usize = 16;

/// Lua's `LUAI_MAXCSTACK`: no function returns more values.
const RESULTS_MAX: usize = 8_000;

const TRUNCATED: &str = "Missing bytes in input.";
const MALFORMED: &str = "Bad data format in input.";

/// Appends a value.
pub(super) fn pack(lua: &Lua, out: &mut Vec<u8>, value: &Value) -> mlua::Result<()> {
    put(lua, out, value, DEPTH)
}

/// Whether a shorter encoding preserves the number exactly. −0 equals 0.
fn is_same(short: f64, number: f64) -> bool {
    short.partial_cmp(&number) == Some(std::cmp::Ordering::Equal)
}

fn put(lua: &Lua, out: &mut Vec<u8>, value: &Value, depth: usize) -> mlua::Result<()> {
    in_memory(out.len())?;
    let plain = match value {
        Value::Boolean(value) => Plain::Boolean(*value),
        Value::Integer(number) => Plain::from(*number),
        Value::Number(number) if is_same(*number as i64 as f64, *number) => {
            Plain::from(*number as i64)
        }
        Value::Number(number) if is_same(f64::from(*number as f32), *number) => {
            Plain::F32(*number as f32)
        }
        Value::Number(number) => Plain::F64(*number),
        Value::String(text) => {
            let text = text.as_bytes();
            match text.len() {
                length @ ..32 => out.push(0xA0 | length as u8),
                length @ ..0x100 => out.extend_from_slice(&[0xD9, length as u8]),
                length => put_length(out, length, [0xDA, 0xDB]),
            }
            out.extend_from_slice(&text);
            return Ok(());
        }
        Value::Table(table) if depth > 0 => return put_table(lua, out, table, depth - 1),
        _ => Plain::Nil,
    };
    // Writing to a vector cannot fail.
    let _ = rmpv::encode::write_value(out, &plain);
    Ok(())
}

/// Writes a 16-bit length after `marks[0]`, or a 32-bit length after `marks[1]`.
fn put_length(out: &mut Vec<u8>, length: usize, marks: [u8; 2]) {
    if let Ok(short) = u16::try_from(length) {
        out.push(marks[0]);
        out.extend_from_slice(&short.to_be_bytes());
    } else {
        out.push(marks[1]);
        out.extend_from_slice(&(length as u32).to_be_bytes());
    }
}

fn put_table(lua: &Lua, out: &mut Vec<u8>, table: &Table, depth: usize) -> mlua::Result<()> {
    in_time(lua)?;
    let (mut last, mut count) = (Some(0), 0);
    for_each_pair(table, DEPTH - depth, |key, _| {
        last = last.and_then(|last| Some(index_of(&key)?.max(last)));
        count += 1;
        Ok(())
    })?;
    if last == Some(count) {
        match count {
            0..16 => out.push(0x90 | count as u8),
            _ => put_length(out, count, [0xDC, 0xDD]),
        }
        for index in 1..=count {
            put(lua, out, &table.raw_get(index)?, depth)?;
        }
        return Ok(());
    }
    match count {
        0..16 => out.push(0x80 | count as u8),
        _ => put_length(out, count, [0xDE, 0xDF]),
    }
    for_each_pair(table, DEPTH - depth, |key, value| {
        put(lua, out, &key, depth)?;
        put(lua, out, &value, depth)
    })
}

/// Decodes up to `limit` consecutive values.
pub(super) fn unpack(lua: &Lua, left: &mut &[u8], limit: usize) -> mlua::Result<MultiValue> {
    let (mut values, mut slots) = (MultiValue::new(), left.len());
    create_from(lua, left.len(), || {
        while !left.is_empty() && values.len() < limit {
            if values.len() >= RESULTS_MAX {
                return Err(raised(lua, "too many results to unpack"));
            }
            values.push_back(take(lua, left, &mut slots, NESTING_MAX)?.into_lua(lua)?);
        }
        Ok(values)
    })
}

/// Decodes one value. Arrays and maps are built directly in Lua, where the memory limit applies: as `rmpv` values
/// they would take 40 bytes for each byte of input.
///
/// `slots` is the number of elements that may still be allocated. Valid input has a byte for each, but the headers of
/// truncated input can announce many more.
fn take<'t>(
    lua: &Lua,
    left: &mut &'t [u8],
    slots: &mut usize,
    depth: usize,
) -> mlua::Result<Pushed<'t>> {
    let (is_map, length, rest) = match *left {
        [mark @ 0x80..=0x9F, rest @ ..] => (*mark < 0x90, usize::from(mark & 15), rest),
        [mark @ (0xDC | 0xDE), a, b, rest @ ..] => {
            (*mark == 0xDE, u16::from_be_bytes([*a, *b]).into(), rest)
        }
        [mark @ (0xDD | 0xDF), a, b, c, d, rest @ ..] => {
            let length = u32::from_be_bytes([*a, *b, *c, *d]);
            (*mark == 0xDF, length as usize, rest)
        }
        [mark @ 0xA0..=0xBF, rest @ ..] => {
            let split = rest.split_at_checked(usize::from(mark & 31));
            let (text, rest) = split.ok_or_else(|| raised(lua, TRUNCATED))?;
            *left = rest;
            return bulk::string(lua, text);
        }
        _ => return take_scalar(lua, left).map(Either::Right),
    };
    let unused = slots.checked_sub(length).filter(|_| length <= rest.len());
    *slots = unused.ok_or_else(|| raised(lua, TRUNCATED))?;
    let depth = depth.checked_sub(1).ok_or_else(|| raised(lua, MALFORMED))?;
    *left = rest;
    let (array, hash) = if is_map { (0, length) } else { (length, 0) };
    in_time(lua)?;
    let table = lua.create_table_with_capacity(array, hash)?;
    for index in 1..=length {
        in_time_at(lua, index)?;
        let first = take(lua, left, slots, depth)?;
        if !is_map {
            table.raw_seti(index, first)?;
            continue;
        }
        let value = take(lua, left, slots, depth)?;
        if !matches!(first, Either::Right(Value::Nil)) {
            table.raw_set(first, value)?;
        }
    }
    Ok(Either::Right(Value::Table(table)))
}

fn take_scalar(lua: &Lua, left: &mut &[u8]) -> mlua::Result<Value> {
    Ok(match rmpv::decode::read_value(left) {
        Ok(Plain::Nil) => Value::Nil,
        Ok(Plain::Boolean(value)) => Value::Boolean(value),
        Ok(Plain::Integer(value)) => Value::Number(value.as_f64().unwrap_or_default()),
        Ok(Plain::F32(value)) => Value::Number(f64::from(value)),
        Ok(Plain::F64(value)) => Value::Number(value),
        Ok(Plain::String(text)) => Value::String(lua.create_string(text.as_bytes())?),
        Ok(Plain::Binary(bytes) | Plain::Ext(_, bytes)) => Value::String(lua.create_string(bytes)?),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
            return Err(raised(lua, TRUNCATED));
        }
        Ok(Plain::Array(_) | Plain::Map(_)) | Err(_) => return Err(raised(lua, MALFORMED)),
    })
}
