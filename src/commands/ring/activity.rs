//! Reports on what this node's clients do.

use super::others::require_all_keys;
use super::report::{Field as _, Interval, KeyCount, KeyCounts};
use crate::commands::args::integer;
use crate::commands::{Context, Flow, Outcome};
use crate::node::status::history::Counters;
use crate::resp::Argv;

pub(super) fn hot_keys(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let node = context.node;
    require_all_keys(node, context.session)?;
    let seconds = u64::try_from(integer(argv.get(2).unwrap_or_default())?);
    let Ok(seconds @ ..=KeyCounts::SECONDS_MAX) = seconds else {
        return Err(format!("ERR seconds must be from 0 to {}", KeyCounts::SECONDS_MAX).into());
    };
    let (counter, now_ms) = (&node.stats.hot_keys, node.mono_ms());
    if seconds > 0 {
        counter.extend(&node.monitors, now_ms, seconds * 1_000);
    }
    let (window_ms, rows) = counter.read(now_ms);
    let rows = rows.into_iter().take(KeyCounts::KEYS_MAX);
    let keys = rows.map(|row| KeyCount {
        key: row.key.into(),
        db: row.database.into(),
        commands: row.count,
    });
    let keys = keys.collect();
    KeyCounts { window_ms, keys }.write(&mut context.reply);
    Ok(Flow::Done)
}

pub(super) fn traffic(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let (node, now) = (context.node, Counters::of(context.node));
    let intervals = node.stats.history.lock().intervals(node.mono_ms(), &now);
    let rows = intervals
        .iter()
        .map(|(start_ms, length_ms, counts)| Interval {
            start_ms: *start_ms,
            length_ms: *length_ms,
            reads: trimmed(&counts.reads.buckets),
            writes: trimmed(&counts.writes.buckets),
            conflicts: trimmed(&counts.conflicts),
            errors: counts.errors,
        });
    rows.collect::<Vec<_>>().write(&mut context.reply);
    Ok(Flow::Done)
}

fn trimmed(mut counts: &[u64]) -> Vec<u64> {
    while let [rest @ .., 0] = counts {
        counts = rest;
    }
    counts.to_vec()
}
