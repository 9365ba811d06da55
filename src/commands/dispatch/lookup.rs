//! Checks a command's name, its arity and the connection's state. As in Redis, an unauthenticated client gets the
//! errors for name and arity before NOAUTH.

use super::unknown::{unknown_command, unknown_subcommand};
use crate::commands::error::CommandError;
use crate::commands::registry::{Command, Registry};
use crate::commands::spec::Flag;
use crate::commands::transaction;
use crate::resp::Argv;
use crate::session::Session;

/// The command that these arguments name.
#[inline]
pub(super) fn look_up(argv: Argv<'_>) -> Result<&'static Command, CommandError> {
    let registry = Registry::get();
    let name = argv.get(0).unwrap_or_default();
    let command = registry.find(name).ok_or_else(|| unknown_command(argv))?;
    match argv.get(1).filter(|_| !command.subcommands.is_empty()) {
        None => Ok(command),
        Some(sub) => registry.find_subcommand(command, sub).ok_or_else(|| {
            let container = command.spec.name.to_ascii_uppercase();
            unknown_subcommand(&container, sub)
        }),
    }
}

/// Checks the argument count, and that the connection may run the command.
#[inline]
pub(super) fn check(
    session: &Session,
    command: &'static Command,
    argv: Argv<'_>,
) -> Result<(), CommandError> {
    if !command.spec.fits(argv.len()) {
        return Err(CommandError::Arity(command.full_name.as_str().into()));
    }
    if !session.authenticated && !command.no_auth {
        return Err(CommandError::NO_AUTH);
    }
    transaction::allowed_while_subscribed(session, command)?;
    let touches_keys = command.write || command.tells || command.has(Flag::Readonly);
    if session.monitor && touches_keys {
        return Err(CommandError::text(
            "ERR Replica can't interact with the keyspace",
        ));
    }
    Ok(())
}
