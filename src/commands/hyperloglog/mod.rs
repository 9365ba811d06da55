//! PFADD, PFCOUNT and PFMERGE. A `HyperLogLog` is stored as a string. Concurrent versions are read as their union
//! (`record/sketches.rs`).

mod table;
#[cfg(test)]
mod tests;

pub(super) use table::COMMANDS;

use super::collection::looked_up;
use super::{CommandError, Context, Flow, Outcome};
use crate::datatypes::hyperloglog::{self, HyperLogLog, Registers};
use crate::engine::Deadline;
use crate::engine::keyspace::write::patch::LongString;
use crate::resp::Argv;

fn text(error: impl std::fmt::Display) -> CommandError {
    error.to_string().into()
}

/// As in Redis, PFADD without elements creates a missing key.
fn pfadd(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let key = argv.get(1).unwrap_or_default();
    let (mut sketch, mut changed) = match context.keys.get(key)? {
        Some(shown) => (HyperLogLog::read(shown.value).map_err(text)?, false),
        None => (HyperLogLog::default(), true),
    };
    for element in argv.from(2).iter() {
        changed |= sketch.add(element).map_err(text)?;
    }
    if changed {
        LongString::at(&mut context.keys, key).rewrite(sketch.as_bytes(), Deadline::Keep)?;
        context.notify(('$', "pfadd"), key);
    }
    context.reply.integer(i64::from(changed));
    Ok(Flow::Done)
}

/// The union of what these keys hold; a missing one adds nothing.
fn union(context: &mut Context<'_>, argv: Argv<'_>) -> Result<Registers, CommandError> {
    let mut registers = Registers::default();
    for key in argv.from(1).iter() {
        let shown = context.keys.get(key)?;
        looked_up(context.stats, shown.is_some());
        if let Some(shown) = shown {
            registers.unite(shown.value).map_err(text)?;
        }
    }
    Ok(registers)
}

fn pfcount(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let estimate = if argv.len() > 2 {
        union(context, argv)?.estimate()
    } else {
        let shown = context.keys.get(argv.get(1).unwrap_or_default())?;
        looked_up(context.stats, shown.is_some());
        let estimate = shown.map_or(Ok(0), |it| hyperloglog::estimate(it.value));
        estimate.map_err(text)?
    };
    context.reply.integer(estimate as i64);
    Ok(Flow::Done)
}

fn pfmerge(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let registers = union(context, argv)?;
    let key = argv.get(1).unwrap_or_default();
    let mut onto = match context.keys.get(key)? {
        Some(shown) => HyperLogLog::read(shown.value).map_err(text)?,
        None => HyperLogLog::default(),
    };
    registers.write(&mut onto).map_err(text)?;
    LongString::at(&mut context.keys, key).rewrite(onto.as_bytes(), Deadline::Keep)?;
    context.notify(('$', "pfadd"), key);
    context.reply.ok();
    Ok(Flow::Done)
}
