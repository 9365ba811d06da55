//! Of a destination a command needs to know no more than that it is there.

use super::amends;
use crate::commands::Command;
use crate::rdb;
use crate::resp::Argv;

/// The key whose value a call replaces without looking at it.
pub fn replaced<'a>(command: &Command, argv: Argv<'a>) -> Option<&'a [u8]> {
    let key = match command.spec.name {
        "sinterstore" | "sunionstore" | "sdiffstore" | "zinterstore" | "zunionstore"
        | "zdiffstore" | "zrangestore" | "geosearchstore" => argv.get(1),
        "rename" | "renamenx" | "copy" => argv.get(2),
        "georadius" | "georadiusbymember" | "sort" => command.keys(argv).skip(1).last(),
        _ => None,
    };
    key.filter(|_| !amends(command, argv))
}

/// A copy of such a key, if it is there.
pub fn stand_in() -> Vec<u8> {
    rdb::dump_string(b"")
}
