//! Every setting, once, in the order of `dynamo.toml`.

mod data;
mod reach;
mod telling;
mod tls;

use super::settings::Setting;

const ANY: &str = "a text";
const YES_NO: &str = "true or false (or yes, no)";

/// A row that has no Redis name, no unit, is read at the start only, and is each node's own.
const PLAIN: Setting = Setting {
    name: "",
    aliases: &[],
    default: "",
    allowed: ANY,
    unit: "",
    doc: "",
    mutable: false,
    shared: false,
    get: |_| String::new(),
    put: |_, _| None,
};

/// All of them.
pub const SETTINGS: &[Setting] = &{
    let mut all =
        [PLAIN; reach::ROWS.len() + tls::ROWS.len() + data::ROWS.len() + telling::ROWS.len()];
    let (first, rest) = all.split_at_mut(reach::ROWS.len());
    let (second, rest) = rest.split_at_mut(tls::ROWS.len());
    let (third, fourth) = rest.split_at_mut(data::ROWS.len());
    first.copy_from_slice(reach::ROWS);
    second.copy_from_slice(tls::ROWS);
    third.copy_from_slice(data::ROWS);
    fourth.copy_from_slice(telling::ROWS);
    all
};
