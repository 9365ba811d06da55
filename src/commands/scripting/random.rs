//! `math.random` with Redis's generator (`rand48`), so that `math.randomseed` yields the same sequence as in Redis. The
//! worker seeds every run, and a [restarted](crate::commands::scratch::Again) script gets the same numbers.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Lua, Table, Value, Variadic};

use super::arguments::int;
use super::library::raised;

/// The generator's 48 bits.
pub(super) type State = Rc<Cell<u64>>;

/// The exclusive upper bound of Redis's random integers.
const BOUND: u64 = i32::MAX as u64;

/// The interpreter's generator.
pub(super) fn state(lua: &Lua) -> State {
    Rc::clone(
        &lua.app_data_ref::<State>()
            .expect("`natives` has stored it"),
    )
}

/// Adds `random` and `randomseed` to the prelude's native functions.
pub(super) fn natives(lua: &Lua, table: &Table) -> mlua::Result<()> {
    lua.set_app_data(State::default());
    table.set("randomseed", lua.create_function(random_seed)?)?;
    table.set("random", lua.create_function(random)?)
}

fn random_seed(lua: &Lua, number: Value) -> mlua::Result<()> {
    let number = int(lua, ("randomseed", 1), number)?;
    state(lua).set(u64::from(number as u32) << 16 | 0x330E);
    Ok(())
}

fn random(lua: &Lua, bounds: Variadic<Value>) -> mlua::Result<f64> {
    let generator = state(lua);
    let next = generator
        .get()
        .wrapping_mul(0x5_DEEC_E66D)
        .wrapping_add(0xB);
    let state = next & ((1 << 48) - 1);
    generator.set(state);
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
