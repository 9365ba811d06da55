//! BITFIELD and `BITFIELD_RO`.

use crate::commands::collection::looked_up;
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::datatypes::bitfield as fields;
use crate::resp::Argv;

fn operate(context: &mut Context<'_>, argv: Argv<'_>, read_only: bool) -> Outcome {
    let key = argv.get(1).unwrap_or_default();
    let operations = fields::parse(argv.from(2).iter(), read_only, context.longest_string())
        .map_err(|error| CommandError::from(error.to_string()))?;
    let room = context.room();
    let string = context.keys.string(key)?;
    if !operations.iter().any(fields::Operation::writes) {
        looked_up(context.stats, string.is_some());
    }
    let mut string = string.unwrap_or_default();
    let mut windows = fields::Windows::of(&operations, |range| string.read(range).into_owned());
    let results: Vec<_> = operations.iter().map(|it| windows.run(*it)).collect();
    let furthest = windows.changes().map(|(at, bytes)| at + bytes.len()).max();
    if let Some(end) = furthest {
        room.check_growth(string.len(), end)?;
    }
    for (at, bytes) in windows.changes() {
        context.keys.put_part(key, at, bytes)?;
    }
    context.notify_if(windows.changes().next().is_some(), ('$', "setbit"), key);
    context.reply.array(results.len());
    for result in results {
        match result {
            Some(value) => context.reply.integer(value),
            None => context.reply.null(),
        }
    }
    Ok(Flow::Done)
}

pub(super) fn bitfield(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    operate(context, argv, false)
}

pub(super) fn bitfield_ro(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    operate(context, argv, true)
}
