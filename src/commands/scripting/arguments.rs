//! Argument conversion for library functions written in Rust, with the rules and errors of Lua's C library.

use mlua::{Lua, LuaString, Value};

use super::library::raised;

/// A function's name and the position of one of its arguments, counted from 1.
pub(super) type Argument<'a> = (&'a str, usize);

/// Returns the error for an argument that a function cannot use.
pub(super) fn bad(lua: &Lua, function: &str, at: usize, why: &str) -> mlua::Error {
    raised(lua, &format!("bad argument #{at} to '{function}' ({why})"))
}

fn mistyped(lua: &Lua, argument: Argument<'_>, expected: &str, got: &str) -> mlua::Error {
    let got = match got {
        "integer" => "number",
        "lightuserdata" => "userdata",
        got => got,
    };
    let why = format!("{expected} expected, got {got}");
    bad(lua, argument.0, argument.1, &why)
}

/// Converts a string or a number to a string.
pub(super) fn string(lua: &Lua, argument: Argument<'_>, value: Value) -> mlua::Result<LuaString> {
    let got = value.type_name();
    let text = lua.coerce_string(value)?;
    text.ok_or_else(|| mistyped(lua, argument, "string", got))
}

/// Converts a number or a numeral to a number.
pub(super) fn number(lua: &Lua, argument: Argument<'_>, value: Value) -> mlua::Result<f64> {
    let got = value.type_name();
    let number = lua.coerce_number(value)?;
    number.ok_or_else(|| mistyped(lua, argument, "number", got))
}

/// Converts a number or a numeral to an integer. Values out of range become `i64::MIN`, as in C on x86-64.
pub(super) fn long(lua: &Lua, argument: Argument<'_>, value: Value) -> mlua::Result<i64> {
    let number = number(lua, argument, value)?;
    Ok(if number.abs() < i64::MAX as f64 {
        number as i64
    } else {
        i64::MIN
    })
}

/// Converts a number or a numeral to C's `int`, which keeps the low 32 bits.
pub(super) fn int(lua: &Lua, argument: Argument<'_>, value: Value) -> mlua::Result<i32> {
    long(lua, argument, value).map(|number| number as i32)
}
