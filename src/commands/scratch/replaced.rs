//! Destinations that a command overwrites. Only their existence matters, so their values are not copied.

use crate::commands::{Command, Trait};
use crate::rdb;
use crate::resp::Argv;

/// The key whose value a call replaces without looking at it.
pub fn replaced<'a>(command: &Command, argv: Argv<'a>) -> Option<&'a [u8]> {
    let key = if command.is(Trait::StoresLast) {
        command.keys(argv).skip(1).last()
    } else if command.is(Trait::StoresFirst) {
        command.keys(argv).next()
    } else {
        None
    };
    // A destination that is also a source is read.
    key.filter(|key| command.keys(argv).filter(|it| it == key).count() == 1)
}

/// A placeholder payload for such a key, if it exists.
pub fn stand_in() -> Vec<u8> {
    rdb::dump_string(b"")
}
