//! CLIENT KILL, PAUSE, UNPAUSE and UNBLOCK, which act on other clients.

use super::filter::{Filter, Purpose, has_address};
use super::list::publish_database;
use crate::commands::args::{Args, integer};
use crate::commands::blocking::timeout_ms;
use crate::commands::dispatch::wrong_subcommand;
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::resp::Argv;

pub(super) fn client_kill(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let me = context.session.handle.id;
    if argv.len() == 3 {
        let address = String::from_utf8_lossy(argv.get(2).unwrap_or_default()).into_owned();
        let found = context
            .node
            .clients
            .matching(&has_address(address, |it| it.peer));
        let Some(handle) = found.first() else {
            return Err(CommandError::text("ERR No such client"));
        };
        context.reply.ok();
        if handle.id == me {
            return Ok(Flow::Close);
        }
        handle.cancel();
        return Ok(Flow::Done);
    }
    publish_database(context);
    let filter = Filter::parse(context, Args::new(argv, 2), Purpose::Kill)?;
    let (mut killed, mut myself) = (0, false);
    for handle in filter.select(&context.node.clients) {
        killed += 1;
        if handle.id == me {
            myself = true;
        } else {
            handle.cancel();
        }
    }
    context.reply.integer(killed);
    Ok(if myself { Flow::Close } else { Flow::Done })
}

pub(super) fn client_pause(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    if argv.len() > 4 {
        return Err(wrong_subcommand("CLIENT", argv.get(1).unwrap_or_default()));
    }
    // Redis validates the mode first.
    let all = match argv.get(3) {
        None => true,
        Some(mode) if mode.eq_ignore_ascii_case(b"all") => true,
        Some(mode) if mode.eq_ignore_ascii_case(b"write") => false,
        Some(_) => {
            return Err(CommandError::text(
                "ERR CLIENT PAUSE mode must be WRITE or ALL",
            ));
        }
    };
    let millis = timeout_ms(argv.get(2).unwrap_or_default(), context.keys.now)?;
    let until = context.node.mono_ms().saturating_add(millis);
    // As in Redis, a new pause never weakens an active one.
    if all || !context.node.admission().is_paused() {
        context.node.pause.set_holds_reads(all);
    }
    context.node.pause.extend(until);
    context.reply.ok();
    Ok(Flow::Done)
}

pub(super) fn client_unpause(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    context.node.pause.end();
    context.reply.ok();
    Ok(Flow::Done)
}

pub(super) fn client_unblock(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    if argv.len() > 4 {
        return Err(wrong_subcommand("CLIENT", argv.get(1).unwrap_or_default()));
    }
    let how = match argv.get(3) {
        None => 1,
        Some(how) if how.eq_ignore_ascii_case(b"timeout") => 1,
        Some(how) if how.eq_ignore_ascii_case(b"error") => 2,
        Some(_) => {
            return Err(CommandError::text(
                "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR",
            ));
        }
    };
    let id = integer(argv.get(2).unwrap_or_default())?;
    let blocked = u64::try_from(id)
        .ok()
        .and_then(|id| context.node.clients.get(id))
        .filter(|handle| handle.is_blocked());
    if let Some(handle) = &blocked {
        handle.unblock(how);
    }
    context.reply.integer(i64::from(blocked.is_some()));
    Ok(Flow::Done)
}
