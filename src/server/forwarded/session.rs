//! Prepares the session of a forwarded command to match its client's.

use crate::replication::ForwardedRequest;
use crate::resp::{OwnedArgv, Protocol};
use crate::session::{Queue, ReplyMode, Session, Watched};
use crate::types::Database;

pub(super) fn protocol_of(request: &ForwardedRequest) -> Protocol {
    if request.protocol == 3 {
        Protocol::Resp3
    } else {
        Protocol::Resp2
    }
}

/// Resets the session to the state that the command came with.
pub(super) fn prepare(session: &mut Session, request: &ForwardedRequest) {
    session.protocol = protocol_of(request);
    session.database = request.database;
    session.quorum = request.quorum;
    session.queue = None;
    // Many clients share this session, so no state may carry over.
    session.reply_mode = ReplyMode::On;
    session.no_touch = false;
    session.writer = request.writer;
    session.is_reported = true;
    // A forwarded command never blocks. The client's node does the waiting.
    session.in_exec = true;
    session.watched.clear();
    if request.unit {
        let mut words = request.words.argv().iter();
        session.watched = take_watched(&mut words);
        session.queue = Some(take_queue(&mut words));
    }
}

/// The commands of a forwarded EXEC.
pub(super) fn commands_of(exec: &ForwardedRequest) -> Vec<OwnedArgv> {
    let mut words = exec.words.argv().iter();
    take_watched(&mut words);
    take_queue(&mut words).commands
}

fn take_number<'k>(words: &mut impl Iterator<Item = &'k [u8]>) -> Option<u64> {
    std::str::from_utf8(words.next()?).ok()?.parse().ok()
}

/// Decodes the first arguments of a forwarded EXEC: a count, then each watched key's database, name and fingerprint.
fn take_watched<'k>(words: &mut impl Iterator<Item = &'k [u8]>) -> Vec<Watched> {
    let count = take_number(words).unwrap_or(0);
    let mut all = Vec::new();
    for _ in 0..count {
        let Some(database) = take_number(words) else {
            break;
        };
        let Some(key) = words.next() else { break };
        let Some(fingerprint) = take_number(words) else {
            break;
        };
        all.push(Watched {
            database: Database(database as u8),
            key: key.into(),
            fingerprint,
        });
    }
    all
}

/// Decodes the rest of a forwarded EXEC: for each command, a count and that many arguments.
fn take_queue<'k>(words: &mut impl Iterator<Item = &'k [u8]>) -> Queue {
    let mut queue = Queue::default();
    while let Some(count) = take_number(words) {
        let command: Vec<&[u8]> = words.by_ref().take(count as usize).collect();
        queue.commands.push(OwnedArgv::from_words(command));
    }
    queue
}
