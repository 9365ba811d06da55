//! Redis's errors for unknown commands and subcommands.

use crate::commands::CommandError;
use crate::resp::Argv;

/// Truncates like C's `%.*s`: at `limit` bytes or the first zero byte.
pub(in crate::commands) fn printed(bytes: &[u8], limit: usize) -> &[u8] {
    let shown = bytes.get(..limit).unwrap_or(bytes);
    shown.split(|byte| *byte == 0).next().unwrap_or_default()
}

/// Redis quotes the name and at most 128 bytes of arguments.
pub(super) fn unknown_command(argv: Argv<'_>) -> CommandError {
    let mut arguments = Vec::new();
    for argument in argv.from(1).iter() {
        if arguments.len() >= 128 {
            break;
        }
        let shown = printed(argument, 128 - arguments.len());
        arguments.extend_from_slice(&[b"'", shown, b"' "].concat());
    }
    let name = printed(argv.get(0).unwrap_or_default(), 128);
    let text: [&[u8]; 4] = [
        b"ERR unknown command '",
        name,
        b"', with args beginning with: ",
        &arguments,
    ];
    CommandError::Quoted(text.concat())
}

/// The error for a subcommand with too many arguments.
pub(in crate::commands) fn wrong_subcommand(container: &str, sub: &[u8]) -> CommandError {
    let text: [&[u8]; 5] = [
        b"ERR unknown subcommand or wrong number of arguments for '",
        printed(sub, 128),
        b"'. Try ",
        container.as_bytes(),
        b" HELP.",
    ];
    CommandError::Quoted(text.concat())
}

pub(in crate::commands) fn unknown_subcommand(container: &str, sub: &[u8]) -> CommandError {
    let text: [&[u8]; 5] = [
        b"ERR unknown subcommand '",
        printed(sub, 128),
        b"'. Try ",
        container.as_bytes(),
        b" HELP.",
    ];
    CommandError::Quoted(text.concat())
}
