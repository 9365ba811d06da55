//! Passes over the parts of an RDB file that dynamo has no type for, and names them.
//!
//! ```text
//! module value: | module ID | opcode, item ... | 0 |
//! module ID:    | 9 letters of 6 bits | version, 10 bits |
//! array:        | elements | has a cursor | cursor, if so | index, tag, item ... |
//! ```

use super::input::Input;
use super::length::{read_number, read_plain};
use super::string;
use super::value::{Decoded, Dialect};

const MODULE_1: u8 = 6;
const MODULE_2: u8 = 7;
const ARRAY: u8 = 28;

/// In Redis, precedes a key to which modules have attached data.
pub(super) const KEY_METADATA: u8 = 243;

const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Handles a type that is no string, collection or stream.
pub(super) fn skip_value<'a>(
    kind: u8,
    dialect: Dialect,
    input: &mut impl Input<'a>,
) -> Option<Decoded> {
    let name = match (kind, dialect) {
        (MODULE_2, _) => return skip_module(input).map(Decoded::Skipped),
        (ARRAY, Dialect::Redis) => {
            skip_array(input)?;
            return Some(Decoded::Skipped("the type array".to_owned()));
        }
        (MODULE_1, _) => "the module format of Redis 4.0's release candidates",
        (29..=32 | 242, Dialect::Redis) => "hash templates",
        (KEY_METADATA, Dialect::Redis) => "modules' metadata of a key",
        (_, Dialect::Redis) => return Some(Decoded::Unknown(format!("Redis's RDB type {kind}"))),
        (_, Dialect::Valkey) => return Some(Decoded::Unknown(format!("Valkey's RDB type {kind}"))),
    };
    Some(Decoded::Unknown(name.to_owned()))
}

/// Passes over a module's value or its auxiliary data, and names the module's type.
pub(super) fn skip_module<'a>(input: &mut impl Input<'a>) -> Option<String> {
    let id = read_number(input)?;
    skip_module_items(input)?;
    let letter = |place: u64| LETTERS.get((id >> (58 - 6 * place) & 63) as usize);
    let name: String = (0..9)
        .filter_map(letter)
        .map(|it| char::from(*it))
        .collect();
    Some(format!("the module type {name}"))
}

/// Passes over what follows [`KEY_METADATA`].
pub(super) fn skip_key_metadata<'a>(input: &mut impl Input<'a>) -> Option<()> {
    for _ in 0..read_plain(input)? {
        let _class = input.array::<4>()?;
        skip_module_items(input)?;
    }
    Some(())
}

fn skip_module_items<'a>(input: &mut impl Input<'a>) -> Option<()> {
    loop {
        match read_number(input)? {
            0 => return Some(()),
            // Signed and unsigned integers, floats, doubles and strings.
            1 | 2 => read_number(input).map(drop),
            3 => input.array::<4>().map(drop),
            4 => input.array::<8>().map(drop),
            5 => string::read(input).map(drop),
            _ => None,
        }?;
    }
}

fn skip_array<'a>(input: &mut impl Input<'a>) -> Option<()> {
    let count = read_number(input)?;
    if read_number(input)? == 1 {
        read_number(input)?;
    }
    for _ in 0..count {
        let _index = read_number(input)?;
        match read_number(input)? {
            // Long and short strings; integers and doubles.
            0 | 3 => string::read(input).map(drop),
            1 | 2 => input.array::<8>().map(drop),
            _ => None,
        }?;
    }
    Some(())
}
