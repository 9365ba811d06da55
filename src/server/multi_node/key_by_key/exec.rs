//! EXEC over several seats without a transaction: each seat checks the watched keys, then the commands run in order.

use super::gather::Failed;
use super::sub_transaction::{SubTransaction, exec_all};
use super::{Subrequests, With};
use crate::commands::context::Nothing;
use crate::commands::resolve;
use crate::node::clients::message_bus::Bus;
use crate::resp::{Value, request, request_of};
use crate::server::multi_node::watch::KEYS_AT_ONCE;
use crate::session::Watched;

/// Whether the watched keys are unchanged. A fingerprint may come from a stale copy, so each seat runs an EXEC: a
/// former seat refuses it, and one that may lack a write reads other owners first.
pub(super) async fn are_unchanged(
    sub: &mut Subrequests<'_>,
    watched: &[Watched],
) -> Result<bool, Value> {
    for some in watched.chunks(KEYS_AT_ONCE) {
        let checks = some.iter().map(|one| SubTransaction {
            database: one.database,
            commands: vec![request(&[b"PING"])],
            watched: Some(one.clone()),
        });
        for ran in exec_all(sub, checks.collect()).await {
            match ran {
                Ok(_) => {}
                Err(Failed::Conflict) => return Ok(false),
                Err(Failed::Error(refused)) => return Err(refused),
            }
        }
    }
    Ok(true)
}

/// EXEC.
pub(super) async fn run(sub: &mut Subrequests<'_>) -> Vec<u8> {
    let Some(queue) = sub.session.queue.take() else {
        return Vec::new();
    };
    let watched = std::mem::take(&mut sub.session.watched);
    match are_unchanged(sub, &watched).await {
        Ok(true) => {}
        Ok(false) => return sub.reply(|reply| Nothing::NullArray.write(reply)),
        Err(refused) => return sub.reply(|out| refused.write(out)),
    }
    let commands = queue.commands.iter();
    let requests: Vec<_> = commands
        .map(|words| request_of(words.argv().iter()))
        .collect();
    let replies = sub.with([With::InExec(true)]).run(requests.concat()).await;
    // The commands stop when the client has gone, perhaps between a write and its message.
    let mut commands = queue.commands.iter().filter_map(|it| resolve(it.argv()));
    if sub.socket.is_gone && commands.any(|command| command.publishes) {
        Bus(&sub.worker.node).report_doubt([]);
    }
    sub.reply(|reply| {
        reply.array(requests.len());
        reply.raw(&replies);
    })
}
