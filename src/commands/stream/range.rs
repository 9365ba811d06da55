//! XLEN, XRANGE and XREVRANGE.

use super::{ids, reach, write_entries};
use crate::commands::args::Args;
use crate::commands::{Asking, CommandError, Context, Flow, Outcome};
use crate::datatypes::stream::Id;
use crate::record::collection::Reach;
use crate::record::stream::Stream;
use crate::resp::Argv;

pub(super) fn xlen(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let stream = context.keys.stream(Args::new(argv, 1).bytes()?)?;
    context
        .reply
        .integer(stream.map_or(Ok(0), Stream::length)? as i64);
    Ok(Flow::Done)
}

/// The first and the last ID, and the count.
fn parse(argv: Argv<'_>, is_back: bool) -> Result<((Id, Id), usize), CommandError> {
    let mut args = Args::new(argv, 2);
    let (one, other) = (args.bytes()?, args.bytes()?);
    let (start, end) = if is_back { (other, one) } else { (one, other) };
    let (range, mut count) = ((ids::start(start)?, ids::end(end)?), usize::MAX);
    while args.left() > 1 && args.take("COUNT") {
        count = args.integer()?.max(0) as usize;
    }
    args.finish()?;
    Ok((range, count))
}

pub(super) fn reach_of_range<const IS_BACK: bool>(
    asking: Asking<'_>,
) -> Result<Reach, CommandError> {
    let (range, count) = parse(asking.argv, IS_BACK)?;
    reach(asking, |stream| stream.entries(range, IS_BACK, count))
}

pub(super) fn range<const IS_BACK: bool>(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (range, count) = parse(argv, IS_BACK)?;
    match context.keys.stream(Args::new(argv, 1).bytes()?)? {
        None => context.reply.array(0),
        Some(_) if count == 0 => context.reply.null_array(),
        Some(stream) => write_entries(&mut context.reply, &stream.entries(range, IS_BACK, count)?),
    }
    Ok(Flow::Done)
}
