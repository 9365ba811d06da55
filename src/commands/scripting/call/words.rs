//! Turns the arguments of `redis.call` into a command.

use mlua::{MultiValue, Value};

use crate::commands::{Command, CommandError, Flag, Registry};
use crate::node::Node;
use crate::resp::number::format_double;
use crate::resp::{Argv, ArgvBuilder};

pub(super) fn looked_up(node: &Node, argv: Argv<'_>) -> Result<&'static Command, CommandError> {
    let registry = Registry::get();
    let command = argv.get(0).and_then(|name| registry.find(name));
    let command = command.filter(|it| it.is_offered(node) && !node.users.is_disabled(argv));
    let Some(mut command) = command else {
        return Err(CommandError::text(
            "ERR Unknown Redis command called from script",
        ));
    };
    if !command.subcommands.is_empty() {
        let sub = argv
            .get(1)
            .and_then(|sub| registry.find_subcommand(command, sub));
        command = sub.unwrap_or(command);
    }
    if !command.spec.fits(argv.len()) {
        return Err(CommandError::text(
            "ERR Wrong number of args calling Redis command from script",
        ));
    }
    if command.has(Flag::Noscript) {
        return Err(CommandError::text(
            "ERR This Redis command is not allowed from script",
        ));
    }
    Ok(command)
}

const TOO_LONG: CommandError =
    CommandError::text("ERR the command is longer than 1 GB, or too long for the memory");

/// Collects the words of a command, which may be `most` bytes long together.
pub(super) fn collect(
    words: &MultiValue,
    texts: &mut ArgvBuilder,
    most: usize,
) -> Result<(), CommandError> {
    /// A longer command is measured before it is copied: one Lua string can stand in it thousands of times.
    const UNMEASURED_BYTES: usize = 64 << 10;
    if words.is_empty() {
        return Err(CommandError::text(
            "ERR Please specify at least one argument for this redis lib call",
        ));
    }
    let (mut length, mut is_measured) = (0, false);
    let mut push = |text: &[u8]| {
        length += text.len();
        if length > UNMEASURED_BYTES && !std::mem::replace(&mut is_measured, true) {
            let strings = words.iter().filter_map(Value::as_string);
            if strings.map(|text| text.as_bytes().len()).sum::<usize>() > most {
                return Err(TOO_LONG);
            }
        }
        if length > most {
            return Err(TOO_LONG);
        }
        texts.push(text);
        Ok(())
    };
    words.iter().try_for_each(|word| match word {
        Value::String(text) => push(&text.as_bytes()),
        Value::Integer(number) => push(itoa::Buffer::new().format(*number).as_bytes()),
        // Adding 0.0 turns −0 into 0.
        Value::Number(number) => push(format_double(number + 0.0).as_bytes()),
        _ => Err(CommandError::text(
            "ERR Lua redis lib command arguments must be strings or integers",
        )),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Argument offsets would overflow beyond 4 GB.
    #[test]
    fn script_commands_obey_the_request_size_limit() {
        let take = |most| {
            let words = MultiValue::from_vec(vec![Value::Integer(123), Value::Integer(45)]);
            let mut texts = ArgvBuilder::default();
            collect(&words, &mut texts, most).ok()?;
            Some(texts.argv().span())
        };
        assert_eq!(take(5), Some(5));
        assert_eq!(take(4), None);
    }
}
