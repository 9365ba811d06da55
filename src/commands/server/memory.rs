//! MEMORY.

use crate::commands::args::{Args, integer};
use crate::commands::{Asking, CommandError, Context, Flow, Outcome, help};
use crate::record::collection::Reach;
use crate::resp::Argv;

/// The elements to load for MEMORY USAGE: a sample, or all with SAMPLES 0.
pub(super) fn reach_of_usage(asking: Asking<'_>) -> Result<Reach, CommandError> {
    let is_exact = asking
        .argv
        .from(3)
        .iter()
        .last()
        .is_some_and(|samples| samples == b"0");
    let kind = asking.collection.kinds().next().filter(|_| !is_exact);
    Ok(kind.map_or(Reach::All, |kind| Reach::First(kind, 1)))
}

pub(super) fn memory_usage(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 3);
    while !args.is_done() {
        if !(args.left() >= 2 && args.take("SAMPLES")) {
            return Err(CommandError::Syntax);
        }
        if integer(args.bytes()?)? < 0 {
            return Err(CommandError::Syntax);
        }
    }
    let key = argv.get(2).unwrap_or_default();
    let exists = context.keys.exists(key)?;
    match context.keys.inspector().memory(key).filter(|_| exists) {
        Some(bytes) => context.reply.integer(bytes as i64),
        None => context.reply.null(),
    }
    Ok(Flow::Done)
}

pub(super) fn memory_doctor(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let used = crate::engine::memory::table_bytes(&context.node.keyspace);
    let storage = &context.node.config.load().storage;
    let cache_bytes = context
        .node
        .disk
        .as_ref()
        .map(|it| it.memory.limits.cache_bytes());
    let (bound, setting) = match cache_bytes {
        Some(bytes) if bytes == storage.cache_bytes => (bytes, "storage.cache_bytes"),
        Some(bytes) => (bytes, "half of storage.max_memory"),
        None => (storage.max_memory, "storage.max_memory"),
    };
    let text = if bound == 0 {
        format!("The memtable holds {used} bytes of records and has no limit: see {setting}.")
    } else if used <= bound {
        format!("The memtable is within its limit: {used} of {bound} bytes ({setting}).")
    } else {
        format!(
            "The memtable holds {used} bytes of records, more than {setting} = {bound}: too little can be \
             evicted, or eviction has not caught up yet. See INFO dynamo."
        )
    };
    context.reply.verbatim("txt", text.as_bytes());
    Ok(Flow::Done)
}

pub(super) fn memory_malloc_stats(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let figures = crate::engine::memory::figures(&context.node.keyspace);
    let text = format!(
        "allocated {} active {} resident {}\n",
        figures.allocated, figures.active, figures.resident
    );
    context.reply.verbatim("txt", text.as_bytes());
    Ok(Flow::Done)
}

pub(super) fn memory_purge(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    crate::engine::memory::purge();
    context.reply.ok();
    Ok(Flow::Done)
}

pub(super) fn memory_stats(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let figures = crate::engine::memory::figures(&context.node.keyspace);
    let keys: u64 = context
        .keys
        .summaries()
        .iter()
        .map(|(_, summary)| summary.keys)
        .sum();
    let rows = [
        ("peak.allocated", figures.peak),
        ("total.allocated", figures.allocated),
        ("startup.allocated", 0),
        ("keys.count", keys),
        ("dataset.bytes", figures.table),
        ("allocator.allocated", figures.allocated),
        ("allocator.active", figures.active),
        ("allocator.resident", figures.resident),
    ];
    context.reply.map(rows.len());
    for (name, value) in rows {
        context.reply.bulk(name.as_bytes());
        context.reply.integer(value as i64);
    }
    Ok(Flow::Done)
}

pub(super) fn memory_help(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    help(context, "memory")
}
