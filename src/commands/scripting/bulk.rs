//! Moves many values into or out of Lua cheaply.
//!
//! Under a memory limit, mlua wraps each allocation in a protected call, which costs several times as much as the
//! allocation. Invariant: the limit is lifted only for work that is known to stay below it.

use mlua::{Either, Lua, Table, Value};

/// Lua's values take at most this many bytes for each byte of JSON, `MessagePack` or RESP that they are made from.
const EXPANSION_MAX: usize = 256;

/// Each nested `Table::for_each` takes one of the 200 C calls that Lua can nest. Deeper tables use an iterator.
const NESTED_CALLS_MAX: usize = 8;

/// A value on its way into a table. mlua pushes a `&str` straight onto the stack, and other bytes through a reference.
pub(super) type Pushed<'t> = Either<&'t str, Value>;

/// Runs `create`, which makes Lua values from so many bytes and runs no Lua code.
pub(super) fn create_from<T>(
    lua: &Lua,
    input_bytes: usize,
    create: impl FnOnce() -> mlua::Result<T>,
) -> mlua::Result<T> {
    let limit = lua.set_memory_limit(0)?;
    if input_bytes > limit.saturating_sub(lua.used_memory()) / EXPANSION_MAX {
        lua.set_memory_limit(limit)?;
    }
    let created = create();
    lua.set_memory_limit(limit)?;
    created
}

/// A string for a table.
#[inline]
pub(super) fn string<'t>(lua: &Lua, bytes: &'t [u8]) -> mlua::Result<Pushed<'t>> {
    Ok(match str::from_utf8(bytes) {
        Ok(text) => Either::Left(text),
        Err(_) => Either::Right(Value::String(lua.create_string(bytes)?)),
    })
}

/// Visits the pairs of a table in the order of `next`. `nesting` is the number of such visits under way.
pub(super) fn for_each_pair(
    table: &Table,
    nesting: usize,
    mut visit: impl FnMut(Value, Value) -> mlua::Result<()>,
) -> mlua::Result<()> {
    if nesting < NESTED_CALLS_MAX {
        return table.for_each(visit);
    }
    let mut pairs = table.pairs();
    pairs.try_for_each(|pair| pair.and_then(|(key, value)| visit(key, value)))
}
