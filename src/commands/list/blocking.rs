//! BLPOP, BRPOP, BLMPOP, BLMOVE and BRPOPLPUSH. If the lists are empty, the connection waits and runs the command
//! again.

use super::ends::{Several, Side, shift, take};
use crate::commands::args::Args;
use crate::commands::blocking::timeout;
use crate::commands::context::Nothing;
use crate::commands::{CommandError, Context, Flow, Outcome, Wait};
use crate::record::Kind;
use crate::resp::Argv;

fn pop(context: &mut Context<'_>, argv: Argv<'_>, side: Side) -> Outcome {
    let last = argv.len() - 1;
    timeout(argv.get(last).unwrap_or_default(), context.keys.now)?;
    for key in argv.iter().take(last).skip(1) {
        if context.keys.list(key)?.is_none() {
            continue;
        }
        let element = take(&mut context.keys.change(key, Kind::List)?, side);
        context.notify(side.popped(), key);
        context.reply.array(2);
        context.reply.bulk(key);
        context.reply.bulk(&element.unwrap_or_default());
        return Ok(Flow::Done);
    }
    Ok(Flow::Wait(Wait::Keys(Nothing::NullArray)))
}

pub(super) fn blpop(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    pop(context, argv, Side::Left)
}

pub(super) fn brpop(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    pop(context, argv, Side::Right)
}

pub(super) fn blmpop(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let several = Several::parse(argv, 2)?;
    timeout(argv.get(1).unwrap_or_default(), context.keys.now)?;
    Ok(if several.pop(context)? {
        Flow::Done
    } else {
        Flow::Wait(Wait::Keys(Nothing::NullArray))
    })
}

/// The last argument is the time-out.
fn shift_or_wait(context: &mut Context<'_>, argv: Argv<'_>, from: Side, to: Side) -> Outcome {
    let last = argv.get(argv.len() - 1).unwrap_or_default();
    timeout(last, context.keys.now)?;
    let mut args = Args::new(argv, 1);
    let (source, destination) = (args.bytes()?, args.bytes()?);
    match shift(context, source, from, destination, to)? {
        Some(element) => context.reply.bulk(&element),
        None => return Ok(Flow::Wait(Wait::Keys(Nothing::Null))),
    }
    Ok(Flow::Done)
}

/// The ends that BLMOVE pops from and pushes to.
pub(super) fn sides(argv: Argv<'_>) -> Result<(Side, Side), CommandError> {
    let mut args = Args::new(argv, 3);
    Ok((Side::take(&mut args)?, Side::take(&mut args)?))
}

pub(super) fn blmove(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (from, to) = sides(argv)?;
    shift_or_wait(context, argv, from, to)
}

pub(super) fn brpoplpush(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    shift_or_wait(context, argv, Side::Right, Side::Left)
}
