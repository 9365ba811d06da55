//! Redis's `cjson` library. Strings keep their bytes, and numbers have 14 digits. A table with only array indices
//! becomes an array, with `null` for holes.

mod decode;

use mlua::{Lua, Table, Value};

pub(super) use self::decode::decode;
use super::engine::{NESTING_MAX, in_memory};
use super::json_settings::Settings;
use super::library::raised;
use super::watchdog::in_time;
use crate::resp::number::general;

/// What encoding needs at every level.
type Encoder<'a> = (&'a Lua, &'a Settings);

/// Encodes a value as JSON. Nested tables may be shared, so a small value can yield enormous output.
pub(super) fn encode(lua: &Lua, value: &Value, settings: Settings) -> mlua::Result<Vec<u8>> {
    let mut out = Vec::new();
    put((lua, &settings), &mut out, value, 0)?;
    Ok(out)
}

fn put(
    encoder @ (lua, settings): Encoder<'_>,
    out: &mut Vec<u8>,
    value: &Value,
    depth: usize,
) -> mlua::Result<()> {
    in_memory(out.len())?;
    match value {
        Value::Nil | Value::LightUserData(_) => out.extend_from_slice(b"null"),
        Value::Boolean(true) => out.extend_from_slice(b"true"),
        Value::Boolean(false) => out.extend_from_slice(b"false"),
        Value::Integer(number) => put_number(encoder, out, *number as f64)?,
        Value::Number(number) => put_number(encoder, out, *number)?,
        Value::String(text) => put_text(out, &text.as_bytes())?,
        Value::Table(_) if depth >= settings.encode_depth.min(NESTING_MAX) => {
            let text = format!("Cannot serialise, excessive nesting ({})", depth + 1);
            return Err(raised(lua, &text));
        }
        Value::Table(table) => put_table(encoder, out, table, depth + 1)?,
        other => {
            let kind = other.type_name();
            let text = format!("Cannot serialise {kind}: type not supported");
            return Err(raised(lua, &text));
        }
    }
    Ok(())
}

fn put_number((lua, settings): Encoder<'_>, out: &mut Vec<u8>, number: f64) -> mlua::Result<()> {
    if !number.is_finite() && settings.encode_invalid == 2 {
        out.extend_from_slice(b"null");
        return Ok(());
    }
    if !number.is_finite() && settings.encode_invalid == 0 {
        let text = "Cannot serialise number: must not be NaN or Inf";
        return Err(raised(lua, text));
    }
    out.extend_from_slice(general(number, settings.precision).as_bytes());
    Ok(())
}

fn put_text(out: &mut Vec<u8>, text: &[u8]) -> mlua::Result<()> {
    out.push(b'"');
    for byte in text {
        let short = match byte {
            b'"' | b'\\' | b'/' => *byte,
            8 => b'b',
            9 => b't',
            10 => b'n',
            12 => b'f',
            13 => b'r',
            0..32 | 127 => {
                in_memory(out.len())?;
                out.extend_from_slice(format!("\\u{byte:04x}").as_bytes());
                continue;
            }
            _ => {
                out.push(*byte);
                continue;
            }
        };
        out.extend_from_slice(&[b'\\', short]);
    }
    out.push(b'"');
    Ok(())
}

/// The highest index of a table that is encoded as an array, or `None` for an object.
fn last_index((lua, settings): Encoder<'_>, table: &Table) -> mlua::Result<Option<usize>> {
    let (mut last, mut count) = (0, 0);
    for pair in table.pairs::<Value, Value>() {
        let (key, _) = pair?;
        let Some(index) = index_of(&key) else {
            return Ok(None);
        };
        (last, count) = (last.max(index), count + 1);
    }
    if settings.sparse_ratio > 0
        && last > settings.sparse_safe
        && last > count * settings.sparse_ratio
    {
        if settings.sparse_convert == 1 {
            return Ok(None);
        }
        let text = "Cannot serialise table: excessively sparse array";
        return Err(raised(lua, text));
    }
    Ok(Some(last))
}

/// Converts a table key to an array index, if it is a positive integer.
pub(super) fn index_of(key: &Value) -> Option<usize> {
    let index = match key {
        Value::Integer(index) => *index,
        Value::Number(index) if index.fract() == 0.0 => *index as i64,
        _ => return None,
    };
    usize::try_from(index).ok().filter(|index| *index > 0)
}

fn put_table(
    encoder @ (lua, _): Encoder<'_>,
    out: &mut Vec<u8>,
    table: &Table,
    depth: usize,
) -> mlua::Result<()> {
    in_time(lua)?;
    if let Some(last) = last_index(encoder, table)?.filter(|last| *last > 0) {
        for index in 1..=last {
            out.push(if index == 1 { b'[' } else { b',' });
            put(encoder, out, &table.raw_get(index)?, depth)?;
        }
        out.push(b']');
        return Ok(());
    }
    out.push(b'{');
    for (place, pair) in table.pairs::<Value, Value>().enumerate() {
        let (key, value) = pair?;
        if place > 0 {
            out.push(b',');
        }
        match &key {
            Value::String(text) => put_text(out, &text.as_bytes())?,
            Value::Integer(_) | Value::Number(_) => {
                out.push(b'"');
                put(encoder, out, &key, depth)?;
                out.push(b'"');
            }
            _ => {
                let text = "Cannot serialise table: table key must be a number or string";
                return Err(raised(lua, text));
            }
        }
        out.push(b':');
        put(encoder, out, &value, depth)?;
    }
    out.push(b'}');
    Ok(())
}
