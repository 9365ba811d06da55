//! The table `cjson` and its settings. Those of the global table last for one script; `cjson.new()` has its own.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Lua, LuaString, MultiValue, Table, Value, Variadic};

use super::arguments::{bad, int};
use super::bulk::create_from;
use super::engine::NESTING_MAX;
use super::json;
use super::watchdog::in_time;

/// A switch is 0 for off, 1 for on, or 2 for `null`.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    pub(super) sparse_convert: usize,
    pub(super) sparse_ratio: usize,
    pub(super) sparse_safe: usize,
    pub(super) encode_depth: usize,
    pub(super) decode_depth: usize,
    pub(super) precision: usize,
    keep_buffer: usize,
    pub(super) encode_invalid: usize,
    pub(super) decode_invalid: usize,
}

const DEFAULT: Settings = Settings {
    sparse_convert: 0,
    sparse_ratio: 2,
    sparse_safe: 10,
    encode_depth: NESTING_MAX,
    decode_depth: NESTING_MAX,
    precision: 14,
    keep_buffer: 1,
    encode_invalid: 0,
    decode_invalid: 1,
};

pub(super) type Shared = Rc<Cell<Settings>>;

#[derive(Clone, Copy)]
enum Kind {
    Switch(&'static [&'static str]),
    Integer(i32, i32),
}

/// One argument of a setting's function.
type Parameter = (Kind, fn(&mut Settings) -> &mut usize);

const ON_OFF: Kind = Kind::Switch(&["off", "on"]);

const FUNCTIONS: [(&str, &[Parameter]); 7] = [
    (
        "encode_sparse_array",
        &[
            (ON_OFF, |it| &mut it.sparse_convert),
            (Kind::Integer(0, i32::MAX), |it| &mut it.sparse_ratio),
            (Kind::Integer(0, i32::MAX), |it| &mut it.sparse_safe),
        ],
    ),
    (
        "encode_max_depth",
        &[(Kind::Integer(1, i32::MAX), |it| &mut it.encode_depth)],
    ),
    (
        "decode_max_depth",
        &[(Kind::Integer(1, i32::MAX), |it| &mut it.decode_depth)],
    ),
    (
        "encode_number_precision",
        &[(Kind::Integer(1, 14), |it| &mut it.precision)],
    ),
    ("encode_keep_buffer", &[(ON_OFF, |it| &mut it.keep_buffer)]),
    (
        "encode_invalid_numbers",
        &[(Kind::Switch(&["off", "on", "null"]), |it| {
            &mut it.encode_invalid
        })],
    ),
    (
        "decode_invalid_numbers",
        &[(ON_OFF, |it| &mut it.decode_invalid)],
    ),
];

/// The global table.
pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let settings: Shared = Rc::new(Cell::new(DEFAULT));
    lua.set_app_data(Rc::clone(&settings));
    instance(lua, &settings)
}

/// The settings of the global table.
pub(super) fn global(lua: &Lua) -> Shared {
    Rc::clone(
        &lua.app_data_ref::<Shared>()
            .expect("`library` has stored them"),
    )
}

/// Resets settings before a script.
pub(super) fn reset(settings: &Shared) {
    settings.set(DEFAULT);
}

fn instance(lua: &Lua, settings: &Shared) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.set("null", Value::NULL)?;
    table.set("_NAME", "cjson")?;
    table.set("_VERSION", "2.1.0")?;
    let new = |lua: &Lua, ()| instance(lua, &Rc::new(Cell::new(DEFAULT)));
    table.set("new", lua.create_function(new)?)?;
    let own = Rc::clone(settings);
    let encode = move |lua: &Lua, values: Variadic<Value>| {
        let value = only_one(lua, "encode", &values)?;
        let text = json::encode(lua, value, own.get())?;
        create_from(lua, text.len(), || lua.create_string(&text))
    };
    table.set("encode", lua.create_function(encode)?)?;
    let own = Rc::clone(settings);
    let decode = move |lua: &Lua, texts: Variadic<LuaString>| {
        in_time(lua)?;
        let text = only_one(lua, "decode", &texts)?.as_bytes();
        create_from(lua, text.len(), || json::decode(lua, &text, own.get()))
    };
    table.set("decode", lua.create_function(decode)?)?;
    for (name, parameters) in FUNCTIONS {
        let own = Rc::clone(settings);
        let set = move |lua: &Lua, values| configure(lua, &own, name, parameters, values);
        table.set(name, lua.create_function(set)?)?;
    }
    Ok(table)
}

fn only_one<'v, T>(lua: &Lua, name: &str, values: &'v [T]) -> mlua::Result<&'v T> {
    match values {
        [value] => Ok(value),
        _ => Err(bad(lua, name, 1, "expected 1 argument")),
    }
}

/// Changes the settings that are given, and returns all of the function's settings.
fn configure(
    lua: &Lua,
    shared: &Shared,
    name: &str,
    parameters: &[Parameter],
    mut values: MultiValue,
) -> mlua::Result<MultiValue> {
    if values.len() > parameters.len() {
        let at = parameters.len() + 1;
        return Err(bad(lua, name, at, "found too many arguments"));
    }
    let (mut settings, mut results) = (shared.get(), MultiValue::new());
    for (at, (kind, field)) in (1..).zip(parameters) {
        let field = field(&mut settings);
        match (*kind, values.pop_front().unwrap_or(Value::Nil)) {
            (_, Value::Nil) => {}
            (Kind::Switch(_), Value::Boolean(is_on)) => *field = is_on.into(),
            (Kind::Switch(options), value) => {
                let word = value.to_string()?;
                let found = options.iter().position(|option| *option == word);
                *field =
                    found.ok_or_else(|| bad(lua, name, at, &format!("invalid option '{word}'")))?;
            }
            (Kind::Integer(least, most), value) => {
                let number = int(lua, (name, at), value)?;
                if !(least..=most).contains(&number) {
                    let why = format!("expected integer between {least} and {most}");
                    return Err(bad(lua, name, 1, &why));
                }
                *field = number as usize;
            }
        }
        results.push_back(match (kind, *field) {
            (Kind::Integer(..), number) => Value::Number(number as f64),
            (Kind::Switch(_), 2) => Value::String(lua.create_string("null")?),
            (Kind::Switch(_), switch) => Value::Boolean(switch == 1),
        });
    }
    shared.set(settings);
    Ok(results)
}
