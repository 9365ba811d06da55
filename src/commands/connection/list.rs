//! CLIENT INFO and CLIENT LIST: one line per connection, with the fields in the order of Redis 7.2.

use std::fmt::Write as _;
use std::sync::atomic::Ordering::Relaxed;

use super::filter::{Filter, Purpose};
use super::tracking::redirect_of;
use crate::commands::args::Args;
use crate::commands::{CommandError, Context, Flow, Outcome, Registry};
use crate::resp::Argv;
use crate::session::{ClientHandle, ClientKind, Gauge, NAME_BYTES_SHOWN, TrackingMode};
use crate::types::{Printable, WallMs};

pub(super) fn flags(handle: &ClientHandle) -> String {
    let mut flags = String::new();
    let mut flag = |set: bool, letter| {
        if set {
            flags.push(letter);
        }
    };
    flag(handle.monitor.load(Relaxed), 'O');
    flag(handle.kind() == ClientKind::Pubsub, 'P');
    flag(handle.queued.load(Relaxed) >= 0, 'x');
    flag(handle.is_blocked(), 'b');
    handle.with_tracker(|tracker| {
        flag(true, 't');
        flag(tracker.is_redirect_broken, 'R');
        flag(tracker.mode == TrackingMode::Broadcast, 'B');
    });
    flag(handle.unix_socket.is_some(), 'U');
    flag(handle.no_evict.load(Relaxed), 'e');
    flag(handle.no_touch.load(Relaxed), 'T');
    if flags.is_empty() {
        flags.push('N');
    }
    flags
}

pub(in crate::commands) fn line(handle: &ClientHandle, now: WallMs) -> String {
    let names = handle.names.lock();
    let text = |bytes: &[u8]| Printable::new(bytes).at_most(NAME_BYTES_SHOWN).to_string();
    let seconds = |since: u64| now.0.saturating_sub(since) / 1_000;
    let command = Registry::get()
        .by_number(handle.last_command.load(Relaxed))
        .map_or("NULL", |command| command.full_name.as_str());
    let query = handle.query_bytes.load(Relaxed);
    let output = handle.gauges.get(Gauge::OutputBytes);
    let mut line = String::new();
    // Writing to a string does not fail.
    let _ = write!(
        line,
        "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={} db={} sub={} psub={} ssub={} \
         multi={} qbuf={query} qbuf-free=0 argv-mem=0 multi-mem=0 rbs=16384 rbp=16384 obl=0 oll=0 \
         omem={output} tot-mem={} events=r cmd={command} user={} redir={} resp={} lib-name={} \
         lib-ver={}",
        handle.id,
        handle.peer_text(),
        handle.local_text(),
        handle.fd,
        text(&names.name),
        seconds(handle.created_ms),
        seconds(handle.active_ms.load(Relaxed)),
        flags(handle),
        handle.database.load(Relaxed),
        handle.channels.load(Relaxed),
        handle.patterns.load(Relaxed),
        handle.shard_channels.load(Relaxed),
        handle.queued.load(Relaxed),
        query + output + handle.mailbox.bytes() as u64,
        Printable::new(&handle.user_name()),
        redirect_of(handle),
        handle.resp.load(Relaxed),
        text(&names.lib_name),
        text(&names.lib_ver),
    );
    line
}

/// Copies the caller's database to its handle. The server does that only after a batch, which may include a SELECT.
pub(super) fn publish_database(context: &Context<'_>) {
    let index = context.session.database.index();
    context.session.handle.database.store(index, Relaxed);
}

pub(super) fn client_info(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    publish_database(context);
    let line = line(&context.session.handle, context.keys.now) + "\n";
    context.reply.verbatim("txt", line.as_bytes());
    Ok(Flow::Done)
}

pub(super) fn client_list(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    publish_database(context);
    let filter = Filter::parse(context, Args::new(argv, 2), Purpose::List)?;
    let clients = filter.select(&context.node.clients);
    let now = context.keys.now;
    let lines: String = clients
        .iter()
        .map(|handle| line(handle, now) + "\n")
        .collect();
    context.reply.verbatim("txt", lines.as_bytes());
    Ok(Flow::Done)
}

/// A client type by name; `None` for those that this node never has (replicas, masters).
pub(super) fn kind_of(name: &[u8]) -> Result<Option<ClientKind>, CommandError> {
    if name.eq_ignore_ascii_case(b"normal") {
        Ok(Some(ClientKind::Normal))
    } else if name.eq_ignore_ascii_case(b"pubsub") {
        Ok(Some(ClientKind::Pubsub))
    } else if [&b"replica"[..], b"slave", b"master", b"primary"]
        .iter()
        .any(|n| name.eq_ignore_ascii_case(n))
    {
        Ok(None)
    } else {
        let name = String::from_utf8_lossy(name).into_owned();
        Err(format!("ERR Unknown client type '{name}'").into())
    }
}
