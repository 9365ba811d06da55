//! Wire format of a forwarded command's options, and of a forwarded EXEC.
//!
//! An EXEC is sent as one list of arguments: the watched keys, then the queued commands.
//!
//! ```text
//!   number of watched keys, then for each: database, key, fingerprint
//!   for each command: number of arguments, arguments
//! ```

use super::{CommandItem, INNER, READS_AVAILABLE, READS_STRICT, Words};
use crate::resp::Protocol;
use crate::session::{Quorum, Reads, Session};
use crate::types::Database;

/// Encodes an EXEC: the watched keys, then each command preceded by its argument count.
pub(in crate::replication) fn encode_exec(session: &Session) -> Vec<Box<[u8]>> {
    let mut words: Vec<Box<[u8]>> = Vec::new();
    let number = |value: u64| -> Box<[u8]> { value.to_string().into_bytes().into() };
    words.push(number(session.watched.len() as u64));
    for watched in &session.watched {
        words.push(number(u64::from(watched.database.0)));
        words.push(watched.key.clone());
        words.push(number(watched.fingerprint));
    }
    let commands = session.queue.as_ref().map(|queue| &queue.commands);
    for command in commands.into_iter().flatten() {
        let argv = command.argv();
        words.push(number(argv.len() as u64));
        words.extend(argv.iter().map(Box::from));
    }
    words
}

/// The quorum options for the session's next command.
pub(in crate::replication) fn quorum_of(session: &Session) -> Quorum {
    session.quorum_once.unwrap_or(session.quorum)
}

/// Builds the options of a forwarded command from its session. On the wire 0 means the default, so DW is sent plus one,
/// and a timeout is at least 1.
pub(in crate::replication) fn item(session: &Session, flags: u8) -> CommandItem<'static> {
    let quorum = quorum_of(session);
    let reads = match quorum.reads {
        None => 0,
        Some(Reads::Available) => READS_AVAILABLE,
        Some(Reads::Strict) => READS_STRICT,
    };
    CommandItem {
        flags: flags | reads,
        protocol: match session.protocol {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        },
        database: session.database,
        r: quorum.r.unwrap_or(0),
        w: quorum.w.unwrap_or(0),
        dw: quorum.dw.map_or(0, |dw| dw.saturating_add(1)),
        timeout_ms: quorum.timeout_ms.map_or(0, |ms| ms.max(1)),
        words: Words::NONE,
    }
}

/// The options of an internal request that belongs to no session.
pub(in crate::replication) const PLAIN: CommandItem<'static> = CommandItem {
    flags: INNER,
    protocol: 2,
    database: Database(0),
    r: 0,
    w: 0,
    dw: 0,
    timeout_ms: 0,
    words: Words::NONE,
};

/// The options of a command that belongs to no session, and that the receiver runs whether or not it is a seat.
pub(in crate::replication) const DIRECT: CommandItem<'static> = CommandItem {
    flags: super::LOCAL,
    ..PLAIN
};
