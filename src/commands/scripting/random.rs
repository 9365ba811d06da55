//! `math.random` with Redis's generator (`rand48`), so that `math.randomseed` yields the same sequence as in Redis. The
//! worker seeds every run, and a [restarted](crate::commands::scratch::Again) script gets the same numbers.

use std::cell::Cell;

use mlua::{Lua, Table, Value, Variadic};

use super::arguments::int;
use super::library::raised;

/// 48 bits.
struct Rand48(Cell<u64>);

/// The exclusive upper bound of Redis's random integers.
const BOUND: u64 = i32::MAX as u64;

/// Sets the generator's state.
pub(super) fn seed(lua: &Lua, state: u64) {
    if let Some(rng) = lua.app_data_ref::<Rand48>() {
        rng.0.set(state);
    }
}

/// Adds `random` and `randomseed` to the prelude's native functions.
pub(super) fn natives(lua: &Lua, table: &Table) -> mlua::Result<()> {
    lua.set_app_data(Rand48(Cell::default()));
    table.set("randomseed", lua.create_function(random_seed)?)?;
    table.set("random", lua.create_function(random)?)
}

fn random_seed(lua: &Lua, number: Value) -> mlua::Result<()> {
    let number = int(lua, ("randomseed", 1), number)?;
    seed(lua, u64::from(number as u32) << 16 | 0x330E);
    Ok(())
}

fn random(lua: &Lua, bounds: Variadic<Value>) -> mlua::Result<f64> {
    let state = lua.app_data_ref::<Rand48>().map_or(0, |rng| {
        let next = rng.0.get().wrapping_mul(0x5_DEEC_E66D).wrapping_add(0xB);
        rng.0.set(next & ((1 << 48) - 1));
        rng.0.get()
    });
    let share = ((state >> 17) % BOUND) as f64 / BOUND as f64;
    let bounds = (1..).zip(bounds);
    let bounds = bounds.map(|(at, bound)| int(lua, ("random", at), bound));
    let (least, most, at) = match *bounds.collect::<mlua::Result<Vec<_>>>()? {
        [] => return Ok(share),
        [most] => (1, most, 1),
        [least, most] => (least, most, 2),
        _ => return Err(raised(lua, "wrong number of arguments")),
    };
    if least > most {
        let text = format!("bad argument #{at} to 'random' (interval is empty)");
        return Err(raised(lua, &text));
    }
    let (least, most) = (f64::from(least), f64::from(most));
    Ok((share * (most - least + 1.0)).floor() + least)
}
