//! Checks a command's name, its arity and the connection's state. As in Redis, an unauthenticated client gets the
//! errors for name and arity before NOAUTH.

use std::sync::atomic::Ordering::Release;

use super::unknown::{unknown_command, unknown_subcommand};
use crate::commands::error::CommandError;
use crate::commands::registry::{Command, Registry};
use crate::commands::spec::{Flag, Trait};
use crate::commands::transaction;
use crate::node::Node;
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

/// Whether `client.sentinel_without_password` allows a call that [`check`] has refused. If so, marks the client.
#[cold]
pub(super) fn admit_anonymous(
    node: &Node,
    session: &Session,
    command: &'static Command,
    argv: Argv<'_>,
) -> bool {
    /// Each PUBLISH matches every pattern, so a client without a login gets only a few short ones.
    const SUBSCRIPTIONS_MAX: usize = 32;
    const NAME_BYTES_MAX: usize = 64;
    let is_small = || {
        session.subscriptions() < SUBSCRIPTIONS_MAX
            && argv.iter().all(|it| it.len() <= NAME_BYTES_MAX)
    };
    let is_admitted = !session.authenticated
        && command.is(Trait::ForSentinel)
        && node.config.load().client.sentinel_without_password
        && command.spec.fits(argv.len())
        && transaction::allowed_while_subscribed(session, command).is_ok()
        && (!command.is(Trait::Subscribes) || is_small());
    if is_admitted {
        session.handle.is_anonymous.store(true, Release);
    }
    is_admitted
}
