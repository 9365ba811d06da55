//! Every setting, once, in the order of `dynamo.toml`.

mod buffers;
mod data;
mod logging;
mod node_and_client;
mod ports;
mod tls;

use super::settings::Setting;

const ANY: &str = "a text";
const YES_NO: &str = "true or false (or yes, no)";

/// Defaults for a row: no Redis alias, no unit, immutable and local to the node.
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

const PARTS: &[&[Setting]] = &[
    node_and_client::ROWS,
    buffers::ROWS,
    ports::ROWS,
    tls::ROWS,
    data::ROWS,
    logging::ROWS,
];

const COUNT: usize = {
    let (mut count, mut parts) = (0, PARTS);
    while let [part, later @ ..] = parts {
        (count, parts) = (count + part.len(), later);
    }
    count
};

/// All settings.
pub const SETTINGS: &[Setting] = &{
    let mut all = [PLAIN; COUNT];
    let (mut rest, mut parts) = (all.as_mut_slice(), PARTS);
    while let [part, later @ ..] = parts {
        let (rows, after) = rest.split_at_mut(part.len());
        rows.copy_from_slice(part);
        (rest, parts) = (after, later);
    }
    all
};
