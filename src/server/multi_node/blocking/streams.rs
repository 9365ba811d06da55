//! XREAD and XREADGROUP with BLOCK.
//!
//! Only the command can tell whether a stream has something for this client. So the connection joins the wait queues,
//! runs the command, and then waits. The consumers of a group are woken in the order of their arrival.

use std::time::Instant;

use super::{
    Found, RENEW_INTERVAL, Subrequests, With, Woken, attempt, enter, give_up, is_null, time_out,
};
use crate::commands::blocking::{Awaited, claim_interval, consumer_group};
use crate::resp::{Argv, ErrorCode, OwnedArgv, Value};

/// Runs the command until it has a reply or the wait is over.
pub(super) async fn run(
    sub: &mut Subrequests<'_>,
    awaited: &Awaited,
    deadline: Option<Instant>,
    argv: Argv<'_>,
) -> Vec<u8> {
    let group = consumer_group(argv);
    let interval = claim_interval(argv).unwrap_or(RENEW_INTERVAL);
    let is_plain = group.is_none();
    let mut words: Vec<Vec<u8>> = argv.iter().map(Vec::from).collect();
    // The `$` of an XREAD must mean the same entry in every attempt.
    let ids = words.iter_mut().rev().zip(awaited.keys.iter().rev());
    for (id, key) in ids.filter(|(id, _)| is_plain && *id == b"$") {
        let last: [&[u8]; 6] = [b"XREVRANGE", key, b"+", b"-", b"COUNT", b"1"];
        let entries = sub.with([With::NoBlock(true)]).call(&last).await;
        if entries.code().is_some() {
            return sub.reply(|reply| entries.write(reply));
        }
        *id = first_id(&entries).unwrap_or(b"0").into();
    }
    let words = OwnedArgv::from_words(words.iter().map(Vec::as_slice));
    let (mut is_first, mut was_wrong_type, mut was_empty) = (true, false, false);
    loop {
        let found = enter(sub, awaited, group).await;
        let reply = attempt(sub, words.argv()).await;
        let code = ErrorCode::of_reply(&reply);
        was_empty |= is_null(&reply);
        // The stream that the client found may have been replaced just before the attempt, so it looks once more.
        was_wrong_type = !was_wrong_type
            && is_plain
            && code == Some(ErrorCode::WrongType)
            && found == Found::Something;
        if was_wrong_type && !is_first {
            continue;
        }
        // A client that is already blocked waits for the cluster to recover. XREAD also keeps waiting if the key has
        // changed to another type.
        let outlasts = code.is_some_and(ErrorCode::is_unavailable)
            || is_plain && code == Some(ErrorCode::WrongType) && found != Found::Something;
        let waits = is_null(&reply) || code == Some(ErrorCode::TryAgain) || outlasts && !is_first;
        if !waits {
            return reply;
        }
        (is_first, sub.parent.held.turn) = (false, None);
        sub.parent.held.release_cache();
        // A repair, or the expiry of a cold key, may wake no client, so a single node checks again too.
        match sub
            .socket
            .block(sub.session, deadline, Some(interval))
            .await
        {
            Woken::Turn(turn) => sub.parent.held.turn = Some(turn),
            Woken::Due => {}
            Woken::TimedOut if !was_empty => {
                return time_out(sub, awaited, deadline, words.argv()).await;
            }
            ended => return give_up(sub, &ended),
        }
    }
}

/// The ID of the first entry in a reply.
fn first_id(reply: &Value) -> Option<&[u8]> {
    match reply {
        Value::Array(items) => first_id(items.first()?),
        id => id.as_bulk(),
    }
}
