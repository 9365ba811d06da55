//! `struct`: packs numbers and strings into binary records, with the formats and errors of Redis's library.

use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::arguments::{bad, long, number, string};
use super::engine::in_memory;
use super::library::raised;
use super::watchdog::in_time_at;

const INTEGER_BYTES_MAX: usize = 32;

/// Lua's `LUAI_MAXCSTACK`.
const RESULTS_MAX: usize = 7_999;

/// One item of a format.
#[derive(Clone, Copy)]
struct Field {
    letter: u8,
    size: usize,
    is_big_endian: bool,
    alignment: usize,
}

impl Field {
    fn padding(self, offset: usize) -> usize {
        if self.size == 0 || self.letter == b'c' {
            return 0;
        }
        let unit = self.size.min(self.alignment);
        (unit - (offset & (unit - 1))) & (unit - 1)
    }

    /// Converts between little-endian bytes and the field's order.
    fn ordered(self, mut bytes: Vec<u8>) -> Vec<u8> {
        if self.is_big_endian {
            bytes.reverse();
        }
        bytes
    }
}

struct Format<'a> {
    lua: &'a Lua,
    function: &'a str,
    left: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(lua: &'a Lua, function: &'a str, text: &'a [u8]) -> Self {
        let left = super::pattern::before_nul(text);
        Self {
            lua,
            function,
            left,
            is_big_endian: false,
            alignment: 1,
        }
    }

    fn count(&mut self, default: usize) -> mlua::Result<usize> {
        let length = self
            .left
            .iter()
            .take_while(|it| it.is_ascii_digit())
            .count();
        let (digits, rest) = self.left.split_at(length);
        self.left = rest;
        match String::from_utf8_lossy(digits).parse::<i32>() {
            _ if digits.is_empty() => Ok(default),
            Ok(count) => Ok(count as usize),
            Err(_) => Err(raised(self.lua, "integral size overflow")),
        }
    }

    fn next(&mut self) -> mlua::Result<Option<Field>> {
        while let Some((&letter, rest)) = self.left.split_first() {
            self.left = rest;
            in_time_at(self.lua, rest.len())?;
            let size = match letter {
                b'b' | b'B' | b'x' => 1,
                b'h' | b'H' => 2,
                b'f' => 4,
                b'l' | b'L' | b'T' | b'd' => 8,
                b's' => 0,
                b'c' => self.count(1)?,
                b'i' | b'I' => match self.count(4)? {
                    size @ ..=INTEGER_BYTES_MAX => size,
                    size => {
                        let text = format!(
                            "integral size {size} is larger than limit of {INTEGER_BYTES_MAX}"
                        );
                        return Err(raised(self.lua, &text));
                    }
                },
                _ => {
                    self.control(letter)?;
                    continue;
                }
            };
            let (is_big_endian, alignment) = (self.is_big_endian, self.alignment);
            return Ok(Some(Field {
                letter,
                size,
                is_big_endian,
                alignment,
            }));
        }
        Ok(None)
    }

    fn control(&mut self, letter: u8) -> mlua::Result<()> {
        match letter {
            b' ' => {}
            b'>' | b'<' => self.is_big_endian = letter == b'>',
            b'!' => {
                self.alignment = self.count(8)?;
                if !self.alignment.is_power_of_two() {
                    let text = format!("alignment {} is not a power of 2", self.alignment);
                    return Err(raised(self.lua, &text));
                }
            }
            _ => {
                let why = format!("invalid format option '{}'", char::from(letter));
                return Err(bad(self.lua, self.function, 1, &why));
            }
        }
        Ok(())
    }
}

/// The table `struct`.
pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.set("pack", lua.create_function(pack)?)?;
    table.set("unpack", lua.create_function(unpack)?)?;
    table.set("size", lua.create_function(size)?)?;
    Ok(table)
}

fn pack(lua: &Lua, args: (Value, MultiValue)) -> mlua::Result<LuaString> {
    let (format, mut values) = args;
    let text = string(lua, ("pack", 1), format)?.as_bytes();
    let (mut format, mut out, mut at) = (Format::new(lua, "pack", &text), Vec::new(), 1);
    while let Some(field) = format.next()? {
        in_memory(out.len())?;
        out.resize(out.len() + field.padding(out.len()), 0);
        if field.letter == b'x' {
            out.push(0);
            continue;
        }
        at += 1;
        let value = values.pop_front().unwrap_or(Value::Nil);
        if matches!(field.letter, b'c' | b's') {
            let bytes = string(lua, ("pack", at), value)?.as_bytes();
            let size = if field.size == 0 {
                bytes.len()
            } else {
                field.size
            };
            // Redis names the next argument.
            let short = || bad(lua, "pack", at + 1, "string too short");
            out.extend_from_slice(bytes.get(..size).ok_or_else(short)?);
            out.extend((field.letter == b's').then_some(0));
            continue;
        }
        let value = number(lua, ("pack", at), value)?;
        let mut bytes = match field.letter {
            b'f' => (value as f32).to_le_bytes().to_vec(),
            b'd' => value.to_le_bytes().to_vec(),
            _ if value < 0.0 => (value as i64).to_le_bytes().to_vec(),
            _ => (value as u64).to_le_bytes().to_vec(),
        };
        bytes.resize(field.size, 0);
        out.extend(field.ordered(bytes));
    }
    lua.create_string(out)
}

fn unpack(lua: &Lua, args: (Value, Value, Value)) -> mlua::Result<MultiValue> {
    let (format, data, start) = args;
    let text = string(lua, ("unpack", 1), format)?.as_bytes();
    let data = string(lua, ("unpack", 2), data)?.as_bytes();
    let start = if start.is_nil() {
        1
    } else {
        long(lua, ("unpack", 3), start)?
    };
    let offset = (start as usize).checked_sub(1);
    let mut offset = offset.ok_or_else(|| bad(lua, "unpack", 3, "offset must be 1 or greater"))?;
    let (mut format, mut values) = (Format::new(lua, "unpack", &text), MultiValue::new());
    let short = || bad(lua, "unpack", 2, "data string too short");
    while let Some(field) = format.next()? {
        if values.len() >= RESULTS_MAX {
            return Err(raised(lua, "stack overflow (too many results)"));
        }
        offset = offset.saturating_add(field.padding(offset));
        let rest = data.get(offset..).ok_or_else(short)?;
        let size = match (field.letter, field.size) {
            (b'c', 0) => {
                let previous = values
                    .pop_back()
                    .map(|value| lua.coerce_number(value))
                    .transpose()?;
                previous
                    .flatten()
                    .ok_or_else(|| raised(lua, "format 'c0' needs a previous size"))?
                    as usize
            }
            (b's', _) => {
                memchr::memchr(0, rest).ok_or_else(|| raised(lua, "unfinished string in data"))?
            }
            (_, size) => size,
        };
        let bytes = rest.get(..size).ok_or_else(short)?;
        offset += size + usize::from(field.letter == b's');
        match field.letter {
            b'x' => {}
            b'c' | b's' => values.push_back(Value::String(lua.create_string(bytes)?)),
            _ => values.push_back(Value::Number(read_number(field, bytes))),
        }
    }
    values.push_back(Value::Number(offset as f64 + 1.0));
    Ok(values)
}

fn read_number(field: Field, bytes: &[u8]) -> f64 {
    let little = field.ordered(bytes.to_vec());
    let bits = little
        .iter()
        .rev()
        .fold(0_u64, |bits, byte| bits << 8 | u64::from(*byte));
    let unused = 64 - 8 * field.size.clamp(1, 8);
    match field.letter {
        b'f' => f32::from_bits(bits as u32).into(),
        b'd' => f64::from_bits(bits),
        letter if letter.is_ascii_lowercase() => ((bits << unused) as i64 >> unused) as f64,
        _ => bits as f64,
    }
}

fn size(lua: &Lua, format: Value) -> mlua::Result<f64> {
    let text = string(lua, ("size", 1), format)?.as_bytes();
    let (mut format, mut size) = (Format::new(lua, "size", &text), 0);
    while let Some(field) = format.next()? {
        let option = match (field.letter, field.size) {
            (b's', _) => "s",
            (b'c', 0) => "c0",
            _ => {
                size += field.padding(size) + field.size;
                continue;
            }
        };
        let why = format!("option '{option}' has no fixed size");
        return Err(bad(lua, "size", 1, &why));
    }
    Ok(size as f64)
}
