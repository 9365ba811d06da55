//! Routes commands that change the client's session, which limits where and when they can run.

use crate::commands::Command;

/// Does it change the session of its client, or show what the client's node holds?
pub(super) fn is_of_session(command: &Command) -> bool {
    let name = command.container.unwrap_or(command.spec.name);
    let names = [
        "acl",
        "asking",
        "auth",
        "client",
        "cluster",
        "hello",
        "psubscribe",
        "punsubscribe",
        "quorum",
        "readonly",
        "readwrite",
        "sentinel",
        "ssubscribe",
        "subscribe",
        "sunsubscribe",
        "unsubscribe",
    ];
    command.own_copy || names.contains(&name)
}

/// Does it change how its client is answered, or what it may ask? Then it waits for those before it, which may have to
/// be made anew.
pub(super) fn changes_replies(command: &Command) -> bool {
    let names = [
        "auth",
        "hello",
        "monitor",
        "psubscribe",
        "reset",
        "ssubscribe",
        "subscribe",
    ];
    command.container.is_none() && names.contains(&command.spec.name)
}
