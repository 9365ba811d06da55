//! EXPIRE and its family, TTL and its family, PERSIST.

use crate::commands::args::{Args, integer};
use crate::commands::dispatch::printed;
use crate::commands::notifications::{EXPIRE, PERSIST};
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::resp::Argv;
use crate::types::WallMs;

/// Conditions of EXPIRE.
#[derive(Clone, Copy, Debug, Default)]
struct Conditions {
    /// Only if the key has no TTL.
    nx: bool,
    /// Only if the key has a TTL.
    xx: bool,
    /// Only if the new expiry time is later.
    gt: bool,
    /// Only if the new expiry time is earlier.
    lt: bool,
}

pub(super) fn expire(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    set(context, argv, "expire", 1_000, true)
}

pub(super) fn pexpire(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    set(context, argv, "pexpire", 1, true)
}

pub(super) fn expireat(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    set(context, argv, "expireat", 1_000, false)
}

pub(super) fn pexpireat(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    set(context, argv, "pexpireat", 1, false)
}

fn conditions(mut args: Args<'_>) -> Result<Conditions, CommandError> {
    let mut all = Conditions::default();
    while let Some(next) = args.peek() {
        let flag = if args.take("NX") {
            &mut all.nx
        } else if args.take("XX") {
            &mut all.xx
        } else if args.take("GT") {
            &mut all.gt
        } else if args.take("LT") {
            &mut all.lt
        } else {
            let text: [&[u8]; 2] = [b"ERR Unsupported option ", printed(next, usize::MAX)];
            return Err(CommandError::Quoted(text.concat()));
        };
        *flag = true;
    }
    if all.nx && (all.xx || all.gt || all.lt) {
        return Err(CommandError::text(
            "ERR NX and XX, GT or LT options at the same time are not compatible",
        ));
    }
    if all.gt && all.lt {
        return Err(CommandError::text(
            "ERR GT and LT options at the same time are not compatible",
        ));
    }
    Ok(all)
}

fn set(
    context: &mut Context<'_>,
    argv: Argv<'_>,
    name: &str,
    unit_ms: i64,
    relative: bool,
) -> Outcome {
    let conditions = conditions(Args::new(argv, 3))?;
    let key = argv.get(1).unwrap_or_default();
    let amount = integer(argv.get(2).unwrap_or_default())?;
    let base = match (relative, amount) {
        (false, _) => 0,
        (true, ..=0) => context.keys.now.0 as i64,
        (true, _) => context.keys.ttl_base().0 as i64,
    };
    let at = amount
        .checked_mul(unit_ms)
        .and_then(|ms| ms.checked_add(base))
        .ok_or_else(|| format!("ERR invalid expire time in '{name}' command"))?;
    let Some(expiry) = context.keys.expiry_of(key)? else {
        context.reply.integer(0);
        return Ok(Flow::Done);
    };
    let present = expiry.map(|at| at.0 as i64);
    let allowed = match present {
        None => !conditions.xx && !conditions.gt,
        Some(present) => {
            !conditions.nx && (!conditions.gt || at > present) && (!conditions.lt || at < present)
        }
    };
    if !allowed {
        context.reply.integer(0);
        return Ok(Flow::Done);
    }
    if at <= context.keys.now.0 as i64 {
        context.keys.delete(key)?;
    } else {
        context.check_new_ttl(key)?;
        context.keys.set_expiry(key, Some(WallMs(at as u64)))?;
        context.notify(EXPIRE, key);
    }
    context.reply.integer(1);
    Ok(Flow::Done)
}

pub(super) fn persist(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let key = argv.get(1).unwrap_or_default();
    let had = context
        .keys
        .expiry_of(key)?
        .is_some_and(|expiry| expiry.is_some());
    if had {
        context.check_new_ttl(key)?;
        context.keys.set_expiry(key, None)?;
        context.notify(PERSIST, key);
    }
    context.reply.integer(i64::from(had));
    Ok(Flow::Done)
}

pub(super) fn ttl(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    reply_with_expiry(context, argv, |at, now| {
        (at.saturating_sub(now) + 500) / 1_000
    })
}

pub(super) fn pttl(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    reply_with_expiry(context, argv, u64::saturating_sub)
}

pub(super) fn expiretime(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    reply_with_expiry(context, argv, |at, _| at.saturating_add(500) / 1_000)
}

pub(super) fn pexpiretime(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    reply_with_expiry(context, argv, |at, _| at)
}

/// Replies with `of(expiry, now)`, −2 for a missing key, or −1 for a key without a TTL.
fn reply_with_expiry(
    context: &mut Context<'_>,
    argv: Argv<'_>,
    of: impl FnOnce(u64, u64) -> u64,
) -> Outcome {
    let now = context.keys.now.0;
    let answer = match context.keys.expiry_of(argv.get(1).unwrap_or_default())? {
        None => -2,
        Some(expiry) => expiry.map_or(-1, |at| of(at.0, now) as i64),
    };
    context.reply.integer(answer);
    Ok(Flow::Done)
}
