//! SUBSCRIBE UNSUBSCRIBE PSUBSCRIBE PUNSUBSCRIBE PUBLISH, and their sharded forms. One reply for each channel named.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::commands::{Command, CommandError, Context, Flow, Outcome, Trait, resolve, transaction};
use crate::glob;
use crate::node::Node;
use crate::node::clients::channel_pins::SubscriptionChange;
use crate::node::clients::message_bus::{Bus, Topic};
use crate::resp::{Argv, OwnedArgv, Reply};
use crate::session::{KEPT_BYTES_MAX, Session, kept_bytes};

#[derive(Clone, Copy, PartialEq, Eq)]
enum What {
    Channel,
    Pattern,
    ShardChannel,
}

impl What {
    fn topics(self, argv: Argv<'_>) -> impl Iterator<Item = Topic<'_>> {
        argv.from(1).iter().map(move |name| match self {
            Self::Channel | Self::ShardChannel => Topic::Channel(name),
            Self::Pattern => Topic::Pattern(name),
        })
    }
}

/// Confirms a subscription change. Like published messages, confirmations ignore CLIENT REPLY.
fn confirm(context: &mut Context<'_>, what: What, word: &[u8], name: Option<&[u8]>) {
    let session = &context.session;
    let count = match what {
        What::Channel | What::Pattern => session.channels.len() + session.patterns.len(),
        What::ShardChannel => session.shard_channels.len(),
    };
    let reply = &mut context.reply;
    let from = reply.len();
    reply.push(3);
    reply.bulk(word);
    match name {
        Some(name) => reply.bulk(name),
        None => reply.null(),
    }
    reply.integer(count as i64);
    if context.session.is_muted() {
        let told = Bytes::copy_from_slice(reply.written_from(from));
        context.session.handle.mailbox.push(told);
    }
}

/// Writes pending pushes ahead of an unsubscribe confirmation, since a RESP2 client would mistake later ones for
/// replies. Does nothing inside EXEC's array, or if CLIENT REPLY has muted the client, whose confirmation is queued
/// after the pushes anyway.
pub(in crate::commands) fn write_pending_pushes(context: &mut Context<'_>) {
    if context.session.in_exec || context.session.is_muted() {
        return;
    }
    for frame in context.session.handle.mailbox.take() {
        context.reply.raw(&frame);
    }
}

fn publish_counts(session: &Session) {
    let counts = [
        &session.channels,
        &session.patterns,
        &session.shard_channels,
    ]
    .map(BTreeSet::len);
    session.handle.set_subscriptions(counts);
}

fn names_of(session: &mut Session, what: What) -> &mut BTreeSet<Bytes> {
    match what {
        What::Channel => &mut session.channels,
        What::Pattern => &mut session.patterns,
        What::ShardChannel => &mut session.shard_channels,
    }
}

/// Adds the topics of a request to this node's filter: its own, or those that it has queued if it is an EXEC. Returns
/// whether it must wait until the publishers have them.
#[inline(never)]
pub fn must_announce(
    node: &Node,
    session: &Session,
    command: &'static Command,
    argv: Argv<'_>,
) -> bool {
    let queued = transaction::is_exec(command).then(|| transaction::queued(session));
    let calls = queued.into_iter().flatten().chain([(command, argv)]);
    let subscriptions = calls.filter(|(command, _)| command.is(Trait::Subscribes));
    subscriptions.fold(false, |must, (command, argv)| {
        let what = if command.is(Trait::Patterns) {
            What::Pattern
        } else {
            What::Channel
        };
        Bus(node).must_announce(what.topics(argv)) || must
    })
}

/// Lets a command change its client's subscriptions. `None`: a message that has counted the client as a receiver, or
/// a commit that has counted without it, must come first.
#[cold]
pub(in crate::commands) fn begin_change<'n>(
    node: &'n Node,
    session: &Session,
    argv: Argv<'_>,
) -> Option<SubscriptionChange<'n>> {
    let names = if argv.len() > 1 {
        argv.from(1).iter().map(Box::from).collect()
    } else {
        let all = [
            &session.channels,
            &session.patterns,
            &session.shard_channels,
        ];
        all.into_iter()
            .flatten()
            .map(|it| Box::from(&**it))
            .collect()
    };
    let pins = &node.observers.channel_pins;
    let change = pins.begin_change(session.handle.id, names, node.mono_ms())?;
    let is_heard = |channel: &[u8]| {
        session.channels.contains(channel)
            || session.shard_channels.contains(channel)
            || session.patterns.iter().any(|it| glob::matches(it, channel))
    };
    (!Bus(node).owes_message(is_heard)).then_some(change)
}

fn listen(context: &mut Context<'_>, argv: Argv<'_>, what: What) -> Outcome {
    let names = argv.from(1).iter();
    let more: usize = names.clone().map(kept_bytes).sum();
    if context.session.subscribed_bytes + more > KEPT_BYTES_MAX {
        return Err(CommandError::text(
            "ERR too many subscriptions, more than 1 GB",
        ));
    }
    let word: &[u8] = match what {
        What::Channel => b"subscribe",
        What::Pattern => b"psubscribe",
        What::ShardChannel => b"ssubscribe",
    };
    for name in names {
        let bytes = Bytes::copy_from_slice(name);
        let is_new = names_of(context.session, what).insert(bytes.clone());
        confirm(context, what, word, Some(name));
        if is_new {
            context.session.subscribed_bytes += kept_bytes(name);
            let (pubsub, handle) = (&context.node.pubsub, &context.session.handle);
            match what {
                What::Channel => pubsub.subscribe(bytes, handle),
                What::Pattern => pubsub.psubscribe(bytes, handle),
                What::ShardChannel => pubsub.ssubscribe(bytes, handle),
            }
        }
    }
    Bus(context.node).subscribed(what.topics(argv));
    publish_counts(context.session);
    Ok(Flow::Done)
}

fn leave(context: &mut Context<'_>, argv: Argv<'_>, what: What) -> Outcome {
    let word: &[u8] = match what {
        What::Channel => b"unsubscribe",
        What::Pattern => b"punsubscribe",
        What::ShardChannel => b"sunsubscribe",
    };
    let names: Vec<Bytes> = if argv.len() > 1 {
        argv.from(1).iter().map(Bytes::copy_from_slice).collect()
    } else {
        names_of(context.session, what).iter().cloned().collect()
    };
    if names.is_empty() {
        confirm(context, what, word, None);
    }
    let id = context.session.handle.id;
    for name in names {
        if names_of(context.session, what).remove(&name) {
            context.session.subscribed_bytes -= kept_bytes(&name);
        }
        match what {
            What::Channel => context.node.pubsub.unsubscribe(&name, id),
            What::Pattern => context.node.pubsub.punsubscribe(&name, id),
            What::ShardChannel => context.node.pubsub.sunsubscribe(&name, id),
        }
        write_pending_pushes(context);
        confirm(context, what, word, Some(&name));
    }
    publish_counts(context.session);
    Ok(Flow::Done)
}

/// Tells a cluster client that its shard channels have moved, as Redis does when a slot moves.
pub fn end_shard_subscriptions(node: &Node, session: &mut Session) {
    // Most libraries ignore the notice, or drop the channels for good. So by default a client gets its messages until
    // the connection closes, and a node that has left sends the notice just before it stops. A library that is known to
    // follow the notice gets it early, which shortens its gap. In Lettuce, the application's listener has to follow.
    let has_left = !node.routing().nodes.first().is_some_and(|me| me.member);
    let is = |library: &[u8]| session.handle.names.lock().lib_name.starts_with(library);
    let follows = is(b"node-redis") || is(b"Glide") || has_left && is(b"Lettuce");
    if !(follows || has_left && node.shutdown.is_closing()) {
        return;
    }
    while let Some(name) = session.shard_channels.pop_first() {
        session.subscribed_bytes -= kept_bytes(&name);
        node.pubsub.sunsubscribe(&name, session.handle.id);
        let mut frame = Vec::new();
        let mut reply = Reply::new(&mut frame, session.protocol);
        reply.push(3);
        reply.bulk(b"sunsubscribe");
        reply.bulk(&name);
        reply.integer(session.shard_channels.len() as i64);
        drop(reply);
        session.handle.mailbox.push(frame.into());
    }
    publish_counts(session);
}

pub(super) fn subscribe(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    listen(context, argv, What::Channel)
}

pub(super) fn psubscribe(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    listen(context, argv, What::Pattern)
}

pub(super) fn unsubscribe(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    leave(context, argv, What::Channel)
}

pub(super) fn punsubscribe(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    leave(context, argv, What::Pattern)
}

pub(super) fn ssubscribe(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    listen(context, argv, What::ShardChannel)
}

pub(super) fn sunsubscribe(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    leave(context, argv, What::ShardChannel)
}

/// PUBLISH and SPUBLISH.
pub(super) fn publish(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let listeners = send(context, argv);
    context.reply.integer(listeners as i64);
    Ok(Flow::Done)
}

/// Delivers the message of such a command here, and queues it for the other nodes. Returns its receivers here.
pub(in crate::commands) fn send(context: &mut Context<'_>, argv: Argv<'_>) -> usize {
    let node = context.node;
    let is_sharded = resolve(argv).is_some_and(|command| command.is(Trait::Sharded));
    // On copies, the script's writes are not stored yet. Defer the message, so that its receivers can read them.
    if context.is_on_copies() {
        context
            .keys
            .batch
            .command
            .published
            .push(OwnedArgv::from(argv));
        return node
            .pubsub
            .receivers(argv.get(1).unwrap_or_default(), is_sharded);
    }
    let Some(published) = Bus(node).publish(argv, is_sharded) else {
        // The node is about to exit, and has no client left.
        return 0;
    };
    context.keys.batch.command.pushes.extend(published.push);
    published.receivers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::testing::Bench;

    #[test]
    fn subscriptions_are_counted_and_limited() {
        let mut bench = Bench::new();
        for line in ["SUBSCRIBE a b a", "PSUBSCRIBE a", "UNSUBSCRIBE a c"] {
            bench.run_bytes(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        assert_eq!(bench.session.subscribed_bytes, 2 * kept_bytes(b"a"));
        bench.session.subscribed_bytes = KEPT_BYTES_MAX;
        let refused = "-ERR too many subscriptions, more than 1 GB";
        bench.check(&[("SUBSCRIBE d", refused), ("RESET", "+RESET")]);
        assert_eq!(bench.session.subscribed_bytes, 0);
    }
}
