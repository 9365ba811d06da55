//! HINCRBY and HINCRBYFLOAT. An integer increment is a counter update. A float increment is a read-modify-write.

use crate::commands::args::Args;
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::datatypes::float::{self, FloatError};
use crate::record::Kind;
use crate::resp::Argv;
use crate::resp::number::parse_i64;

pub(super) fn hincrby(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 1);
    let (key, field, by) = (args.bytes()?, args.bytes()?, args.integer()?);
    let mut change = context.keys.change(key, Kind::Hash)?;
    let before = match change.hash().get(field) {
        Some(value) => {
            parse_i64(value).ok_or(CommandError::text("ERR hash value is not an integer"))?
        }
        None => 0,
    };
    let sum = before.checked_add(by).ok_or(CommandError::text(
        "ERR increment or decrement would overflow",
    ))?;
    change.increment_field(field, sum);
    drop(change);
    context.notify(('h', "hincrby"), key);
    context.reply.integer(sum);
    Ok(Flow::Done)
}

pub(super) fn hincrbyfloat(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 1);
    let (key, field, by) = (args.bytes()?, args.bytes()?, args.bytes()?);
    // Validate the increment first: its errors take precedence over the key's.
    float::increment_by_float(b"0", by).map_err(|error| match error {
        FloatError::NotAFloat => CommandError::NotFloat,
        FloatError::NotFinite => CommandError::text("ERR value is NaN or Infinity"),
    })?;
    let mut change = context.keys.change(key, Kind::Hash)?;
    let before = change.hash().get(field).unwrap_or(b"0");
    let sum = float::increment_by_float(before, by).map_err(|error| match error {
        FloatError::NotAFloat => CommandError::text("ERR hash value is not a float"),
        FloatError::NotFinite => CommandError::from(error.to_string()),
    })?;
    let deadline = change.hash().deadline(field);
    change.put_expiring(field, &sum, deadline);
    drop(change);
    context.notify(('h', "hincrbyfloat"), key);
    context.reply.bulk(&sum);
    Ok(Flow::Done)
}
