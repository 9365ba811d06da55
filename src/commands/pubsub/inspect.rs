//! PUBSUB: reports channels and subscriber counts.

use bytes::Bytes;

use crate::commands::acl::channel_filter;
use crate::commands::dispatch::wrong_subcommand;
use crate::commands::{Context, Flow, Outcome, help};
use crate::resp::Argv;
use crate::session::PubSub;

pub(super) fn pubsub_channels(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    list(context, argv, PubSub::channels)
}

pub(super) fn pubsub_shardchannels(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    list(context, argv, PubSub::shard_channels)
}

fn list(
    context: &mut Context<'_>,
    argv: Argv<'_>,
    channels: fn(&PubSub, Option<&[u8]>) -> Vec<Bytes>,
) -> Outcome {
    if argv.len() > 3 {
        return Err(wrong_subcommand("PUBSUB", argv.get(1).unwrap_or_default()));
    }
    let is_visible = channel_filter(context.node, context.session);
    let mut channels = channels(&context.node.pubsub, argv.get(2));
    channels.retain(|channel| is_visible(channel));
    context.reply.array(channels.len());
    channels
        .iter()
        .for_each(|channel| context.reply.bulk(channel));
    Ok(Flow::Done)
}

pub(super) fn pubsub_numsub(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    count(context, argv, PubSub::listeners)
}

pub(super) fn pubsub_shardnumsub(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    count(context, argv, PubSub::shard_listeners)
}

fn count(
    context: &mut Context<'_>,
    argv: Argv<'_>,
    listeners: fn(&PubSub, &[u8]) -> usize,
) -> Outcome {
    let is_visible = channel_filter(context.node, context.session);
    let channels = argv.from(2);
    context.reply.array(channels.len() * 2);
    for channel in channels.iter() {
        context.reply.bulk(channel);
        let count = is_visible(channel).then(|| listeners(&context.node.pubsub, channel));
        context.reply.integer(count.unwrap_or(0) as i64);
    }
    Ok(Flow::Done)
}

pub(super) fn pubsub_numpat(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    context.reply.integer(context.node.pubsub.patterns() as i64);
    Ok(Flow::Done)
}

pub(super) fn pubsub_help(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    help(context, "pubsub")
}
