//! XREAD and XREADGROUP with BLOCK.
//!
//! Only the command can tell whether a stream has something for this client. So the connection joins the wait queues,
//! runs the command, and then waits. Every append wakes all clients of the stream.

use std::time::Instant;

use super::{Connection, Found, RENEWED, Woken, is_null, is_refusal, is_wrong_type};
use crate::commands::blocking::Awaited;
use crate::resp::split_line;
use crate::server::connection::await_quorum::request_of;

impl Connection {
    /// Runs the command until it has a reply or the wait is over.
    pub(super) async fn follow(
        &mut self,
        awaited: &Awaited,
        deadline: Option<Instant>,
        words: &[Box<[u8]>],
    ) -> Vec<u8> {
        let is_plain = words
            .first()
            .is_some_and(|name| name.eq_ignore_ascii_case(b"xread"));
        let mut words = words.to_vec();
        if is_plain && let Err(reply) = self.pin_ends(awaited, &mut words).await {
            return reply;
        }
        let mut is_first = true;
        loop {
            let found = self.enter(awaited).await;
            let reply = self.attempt(&words).await;
            // A client that is blocked already waits for the cluster to recover. XREAD also outlasts a key of another
            // type.
            let outlasts = is_refusal(&reply)
                || is_plain && is_wrong_type(&reply) && found != Found::Something;
            let waits = is_null(&reply) || reply.starts_with(b"-TRYAGAIN") || outlasts && !is_first;
            if !waits {
                return reply;
            }
            (is_first, self.turn, self.loads, self.hold) = (false, None, 0, None);
            // A flush, an expiry or a repair may wake no client, so a single node checks again too.
            match self.woken(deadline, Some(RENEWED)).await {
                Woken::Invited | Woken::Due => {}
                ended => return self.give_up(&ended),
            }
        }
    }

    /// Replaces each `$` of an XREAD with the ID of the stream's last entry. The error is the reply.
    async fn pin_ends(
        &mut self,
        awaited: &Awaited,
        words: &mut [Box<[u8]>],
    ) -> Result<(), Vec<u8>> {
        let ids = words.iter_mut().rev().zip(awaited.keys.iter().rev());
        for (id, key) in ids.filter(|(id, _)| ***id == *b"$") {
            let last: [&[u8]; 6] = [b"XREVRANGE", key, b"+", b"-", b"COUNT", b"1"];
            self.session.again = true;
            let reply = self.aside(vec![request_of(last.into_iter())]).await;
            self.session.again = false;
            if reply.starts_with(b"-") {
                return Err(reply);
            }
            *id = first_id(&reply).unwrap_or(b"0").into();
        }
        Ok(())
    }
}

/// The ID in a reply with one entry.
fn first_id(reply: &[u8]) -> Option<&[u8]> {
    let (_length, rest) = split_line(reply.strip_prefix(b"*1\r\n*2\r\n")?)?;
    Some(split_line(rest)?.0)
}
