//! Redis's `cjson` library. Strings keep their bytes, and numbers have 14 digits. A table with only array indices
//! becomes an array, with `null` for holes.

mod decode;

use mlua::{Lua, Table, Value};

pub(super) use self::decode::decode;
use super::bulk::for_each_pair;
use super::engine::{NESTING_MAX, in_memory};
use super::json_settings::Settings;
use super::library::raised;
use super::watchdog::in_time;
use crate::resp::number::general;

/// Most documents are shorter, so their buffer need not grow.
const USUAL_BYTES: usize = 512;

/// What encoding needs at every level.
#[derive(Clone, Copy)]
struct Encoder<'a> {
    lua: &'a Lua,
    settings: &'a Settings,
}

/// Encodes a value as JSON. Nested tables may be shared, so a small value can yield enormous output.
pub(super) fn encode(lua: &Lua, value: &Value, settings: Settings) -> mlua::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(USUAL_BYTES);
    let settings = &settings;
    put(Encoder { lua, settings }, &mut out, value, 0)?;
    Ok(out)
}

fn put(encoder: Encoder<'_>, out: &mut Vec<u8>, value: &Value, depth: usize) -> mlua::Result<()> {
    let Encoder { lua, settings } = encoder;
    in_memory(out.len())?;
    match value {
        Value::Nil | Value::LightUserData(_) => out.extend_from_slice(b"null"),
        Value::Boolean(true) => out.extend_from_slice(b"true"),
        Value::Boolean(false) => out.extend_from_slice(b"false"),
        Value::Integer(number) if number.unsigned_abs() < 10_u64.pow(settings.precision as u32) => {
            out.extend_from_slice(itoa::Buffer::new().format(*number).as_bytes());
        }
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

fn put_number(encoder: Encoder<'_>, out: &mut Vec<u8>, number: f64) -> mlua::Result<()> {
    let Encoder { lua, settings } = encoder;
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

fn put_text(out: &mut Vec<u8>, mut text: &[u8]) -> mlua::Result<()> {
    /// The letter after the backslash for each byte, or 0 if the byte needs no escape.
    const ESCAPES: [u8; 256] = {
        let mut escapes = [0; 256];
        escapes
            .split_at_mut(32)
            .0
            .copy_from_slice(b"uuuuuuuubtnufruuuuuuuuuuuuuuuuuu");
        (escapes[0x22], escapes[0x2F], escapes[0x5C], escapes[0x7F]) = (b'"', b'/', b'\\', b'u');
        escapes
    };
    let escape = |byte: u8| ESCAPES.get(usize::from(byte)).copied().unwrap_or(0);
    out.push(b'"');
    loop {
        let length = text.iter().position(|byte| escape(*byte) != 0);
        let (plain, rest) = text.split_at(length.unwrap_or(text.len()));
        out.extend_from_slice(plain);
        let Some((byte, rest)) = rest.split_first() else {
            out.push(b'"');
            return Ok(());
        };
        out.extend_from_slice(&[b'\\', escape(*byte)]);
        if escape(*byte) == b'u' {
            in_memory(out.len())?;
            out.extend_from_slice(format!("{byte:04x}").as_bytes());
        }
        text = rest;
    }
}

/// What the keys of a table have shown so far.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys {
    /// All are array indices. This is their number, and the highest.
    Indices { count: usize, last: usize },
    /// The first is no index, so the pairs are written as they come.
    Names,
    /// A later one is no index.
    Mixed,
}

/// Whether a table with so many indices is encoded as an array, and not as an object.
fn is_array(encoder: Encoder<'_>, count: usize, last: usize) -> mlua::Result<bool> {
    let Encoder { lua, settings } = encoder;
    let is_sparse = settings.sparse_ratio > 0
        && last > settings.sparse_safe
        && last > count * settings.sparse_ratio;
    if is_sparse && settings.sparse_convert != 1 {
        let text = "Cannot serialise table: excessively sparse array";
        return Err(raised(lua, text));
    }
    Ok(count > 0 && !is_sparse)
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
    encoder: Encoder<'_>,
    out: &mut Vec<u8>,
    table: &Table,
    depth: usize,
) -> mlua::Result<()> {
    in_time(encoder.lua)?;
    let (start, mut keys) = (out.len(), Keys::Indices { count: 0, last: 0 });
    let put_pair = |out: &mut Vec<u8>, key: &Value, value: &Value| {
        out.push(if out.len() == start { b'{' } else { b',' });
        put_key(encoder, out, key)?;
        put(encoder, out, value, depth)
    };
    for_each_pair(table, depth, |key, value| {
        if let Keys::Indices { count, last } = keys {
            keys = match index_of(&key) {
                Some(index) => Keys::Indices {
                    count: count + 1,
                    last: last.max(index),
                },
                None if count == 0 => Keys::Names,
                None => Keys::Mixed,
            };
        }
        if keys == Keys::Names {
            put_pair(out, &key, &value)?;
        }
        Ok(())
    })?;
    match keys {
        Keys::Indices { count, last } if is_array(encoder, count, last)? => {
            for index in 1..=last {
                out.push(if index == 1 { b'[' } else { b',' });
                put(encoder, out, &table.raw_get(index)?, depth)?;
            }
            out.push(b']');
            return Ok(());
        }
        Keys::Indices { count: 0, .. } => out.push(b'{'),
        Keys::Names => {}
        Keys::Indices { .. } | Keys::Mixed => {
            for_each_pair(table, depth, |key, value| put_pair(out, &key, &value))?;
        }
    }
    out.push(b'}');
    Ok(())
}

/// Writes the key of an object's member, and the colon.
fn put_key(encoder: Encoder<'_>, out: &mut Vec<u8>, key: &Value) -> mlua::Result<()> {
    match key {
        Value::String(text) => put_text(out, &text.as_bytes())?,
        Value::Integer(_) | Value::Number(_) => {
            out.push(b'"');
            put(encoder, out, key, 0)?;
            out.push(b'"');
        }
        _ => {
            let text = "Cannot serialise table: table key must be a number or string";
            return Err(raised(encoder.lua, text));
        }
    }
    out.push(b':');
    Ok(())
}
