//! Counts and logs denials, and shows them with ACL LOG.

use super::check::Origin;
use crate::acl::Reason;
use crate::commands::args::integer;
use crate::commands::connection::client_line;
use crate::commands::dispatch::wrong_subcommand;
use crate::commands::{Context, Flow, Outcome};
use crate::node::Node;
use crate::node::clients::denial_log::Denied;
use crate::resp::Argv;
use crate::session::Session;

/// The log keeps this much of a key, channel or name.
const BYTES_KEPT: usize = 1_024;

pub(super) fn record(
    node: &Node,
    session: &Session,
    reason: Reason,
    origin: Origin,
    username: &[u8],
    object: &[u8],
) {
    let users = &node.users;
    users.denials.add(reason);
    if let Some(account) = users.account(username) {
        account.denials.add(reason);
    }
    let cut = |text: &[u8]| text.get(..BYTES_KEPT).unwrap_or(text).to_vec();
    let denied = Denied {
        reason,
        context: origin.name(),
        object: cut(object),
        username: cut(username),
    };
    let (now, max_len) = (node.clock.wall(), node.config.load().client.acl_log_max_len);
    let client = client_line(&session.handle, now);
    users.log.add(denied, client, now, max_len as usize);
}

pub(super) fn log(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    if argv.len() > 3 {
        return Err(wrong_subcommand("ACL", argv.get(1).unwrap_or_default()));
    }
    let (log, reply) = (&context.node.users.log, &mut context.reply);
    let count = match argv.get(2) {
        None => 10,
        Some(word) if word.eq_ignore_ascii_case(b"reset") => {
            log.clear();
            reply.ok();
            return Ok(Flow::Done);
        }
        Some(count) => usize::try_from(integer(count)?).unwrap_or(0),
    };
    let entries = log.newest(count);
    reply.array(entries.len());
    for entry in entries {
        reply.map(10);
        reply.bulk(b"count");
        reply.integer(entry.count as i64);
        for (name, value) in [
            ("reason", entry.denied.reason.name().as_bytes()),
            ("context", entry.denied.context.as_bytes()),
            ("object", &entry.denied.object),
            ("username", &entry.denied.username),
        ] {
            reply.bulk(name.as_bytes());
            reply.bulk(value);
        }
        reply.bulk(b"age-seconds");
        reply.double(context.keys.now.0.saturating_sub(entry.updated.0) as f64 / 1_000.0);
        reply.bulk(b"client-info");
        reply.bulk(entry.client.as_bytes());
        for (name, value) in [
            ("entry-id", entry.id),
            ("timestamp-created", entry.created.0),
            ("timestamp-last-updated", entry.updated.0),
        ] {
            reply.bulk(name.as_bytes());
            reply.integer(value as i64);
        }
    }
    Ok(Flow::Done)
}
