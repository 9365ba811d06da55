//! SLOWLOG.

use crate::commands::args::integer;
use crate::commands::dispatch::wrong_subcommand;
use crate::commands::{CommandError, Context, Flow, Outcome, help};
use crate::resp::Argv;

pub(super) fn slowlog_get(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    if argv.len() > 3 {
        return Err(wrong_subcommand("SLOWLOG", argv.get(1).unwrap_or_default()));
    }
    let count = match argv.get(2) {
        None => 10,
        Some(count) => match integer(count) {
            Ok(-1) => Some(usize::MAX),
            Ok(count) => usize::try_from(count).ok(),
            Err(_) => None,
        }
        .ok_or(CommandError::text(
            "ERR count should be greater than or equal to -1",
        ))?,
    };
    let entries = context.node.slowlog.newest(count);
    let reply = &mut context.reply;
    reply.array(entries.len());
    for entry in entries {
        reply.array(6);
        reply.integer(entry.id as i64);
        reply.integer(entry.at_seconds as i64);
        reply.integer(entry.micros as i64);
        reply.array(entry.arguments.len());
        entry
            .arguments
            .iter()
            .for_each(|argument| reply.bulk(argument));
        reply.bulk(entry.peer.as_bytes());
        reply.bulk(&entry.client_name);
    }
    Ok(Flow::Done)
}

pub(super) fn slowlog_len(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    context.reply.integer(context.node.slowlog.len() as i64);
    Ok(Flow::Done)
}

pub(super) fn slowlog_reset(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    context.node.slowlog.reset();
    context.reply.ok();
    Ok(Flow::Done)
}

pub(super) fn slowlog_help(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    help(context, "slowlog")
}
