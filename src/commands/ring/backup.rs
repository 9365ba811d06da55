//! RING BACKUP, LASTBACKUP, RESTORE and RESTORED, which `dynamo admin backup` and `restore` send.

use super::number;
use super::repair::known_partition;
use crate::commands::args::Args;
use crate::commands::{Command, CommandError, Context, Flow, Outcome, Trait, Wait};
use crate::engine::Locked;
use crate::node::backup::{Ask, ClusterAsk, Page, RestoreTarget, Restored, Restorer, SavedValue};
use crate::node::control::last_backup::{due_fact, time_fact};
use crate::resp::{Argv, Reply};
use crate::types::WallMs;
use crate::version::wire::codec;

/// A backup's time comes from another clock. One that is further ahead is a mistake, such as a wrong unit.
const AHEAD_MAX_MS: u64 = 3_600_000;

pub(super) fn backup(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 2);
    let of_cluster = [
        ("CATCHUP", ClusterAsk::CatchUp),
        ("SNAPSHOT", ClusterAsk::Snapshot),
        ("FLOORS", ClusterAsk::Floors),
        ("PAGE", ClusterAsk::Page),
    ];
    if let Some((_, ask)) = of_cluster.into_iter().find(|it| args.take(it.0)) {
        context.node.routing().require_members()?;
        return Ok(Flow::Wait(Wait::ClusterBackup(ask)));
    }
    let ask = if args.take("HINTS") {
        Ask::Hints
    } else if args.take("NEXT") {
        Ask::Next
    } else {
        let routing = context.node.routing();
        let id = known_partition(&routing, args.integer()?)?;
        if !routing.route(id).mine {
            let text = format!("ERR this node does not own partition {}", id.0);
            return Err(text.into());
        }
        Ask::Partition(id)
    };
    Ok(Flow::Wait(Wait::Backup(ask)))
}

pub(super) fn restored(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let floors = codec::decode(Args::new(argv, 2).bytes()?);
    let floors = floors.map_err(|it| format!("ERR {}", it.describe("floors")))?;
    context.node.routing().require_members()?;
    Ok(Flow::Wait(Wait::ClusterBackup(ClusterAsk::Adopt(
        Box::new(floors),
    ))))
}

pub(super) fn last_backup(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (mut args, mut facts) = (Args::new(argv, 2), Vec::new());
    let time = |args: &mut Args<'_>| {
        let time = u64::try_from(args.integer()?);
        time.map(WallMs).map_err(|_| CommandError::NotInteger)
    };
    if args.take("UNSCHEDULED") {
        facts.push(due_fact(None));
    } else {
        let taken = time(&mut args)?;
        if taken.0 > context.node.clock.wall().0 + AHEAD_MAX_MS {
            return Err(CommandError::text("ERR the backup's time is in the future"));
        }
        facts.push(time_fact(taken));
        if args.take("DUE") {
            facts.push(due_fact(Some(time(&mut args)?)));
        }
    }
    args.finish()?;
    let ticket = context.node.facts.enqueue(facts);
    Ok(context.once_kept(ticket, None))
}

/// If this request can be the first of a backup or a restore, returns what follows the command's name in the audit
/// log. A further page, a catch-up and a dry run begin none.
pub(in crate::commands) fn opens_bulk(command: &Command, argv: Argv<'_>) -> Option<&'static str> {
    let last = argv.iter().next_back()?;
    let is = |word: &str| last.eq_ignore_ascii_case(word.as_bytes());
    match (command.is(Trait::Restores), argv.len()) {
        (false, _) if ["PAGE", "NEXT", "CATCHUP", "FLOORS"].into_iter().any(is) => None,
        (false, _) if is("SNAPSHOT") => Some(" SNAPSHOT"),
        (true, 5) if is("DRYRUN") => None,
        (true, 5..) if is("REPLACE") => Some(" REPLACE"),
        (true, 5..) if is("ANEW") => Some(" ANEW"),
        _ => Some(""),
    }
}

/// Writes a backup page as the reply.
pub fn write_page(reply: &mut Reply<'_>, page: &Page) {
    reply.map(6);
    number(reply, "records", page.count.into());
    number(reply, "more", page.more.into());
    number(reply, "vouches", page.vouches.into());
    number(reply, "lacks", page.lacks.into());
    reply.bulk(b"floor");
    reply.bulk(&page.floor);
    reply.bulk(b"entries");
    reply.bulk(&page.entries);
}

/// The key of a RING RESTORE that only the key's seat can run, because no effect of a transaction can carry its
/// versions. It merges its record, previews that, or writes versions that a plain write cannot.
pub(in crate::commands) fn versioned_key<'a>(
    command: &Command,
    argv: Argv<'a>,
) -> Option<&'a [u8]> {
    let key = argv.get(2).filter(|_| command.is(Trait::Restores))?;
    if argv
        .get(4)
        .is_none_or(|it| it.eq_ignore_ascii_case(b"DRYRUN"))
    {
        return Some(key);
    }
    let mut copies: Vec<&[u8]> = argv.from(3).iter().collect();
    // The last word is the option.
    copies.pop();
    let needs_versions = SavedValue::of(&copies).is_ok_and(|it| it.needs_versions());
    needs_versions.then_some(key)
}

/// The key, if RING RESTORE must load more of it.
pub(super) fn cold_key<'a>(keys: &mut Locked<'_>, argv: Argv<'a>) -> Option<&'a [u8]> {
    let (key, saved, option) = (argv.get(2)?, argv.get(3)?, argv.get(4));
    if option.is_none_or(|it| it.eq_ignore_ascii_case(b"APPEND")) {
        return RestoreTarget::new(keys, key)
            .request_load(saved, option.is_some())
            .is_pending()
            .then_some(key);
    }
    keys.loads().request_whole(key).is_pending().then_some(key)
}

pub(super) fn restore(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (node, keys) = (context.node, &mut context.keys);
    let words: Vec<&[u8]> = argv.from(2).iter().collect();
    let ends_with = |option: &[u8]| {
        words
            .last()
            .is_some_and(|it| it.eq_ignore_ascii_case(option))
    };
    let restored = match words.as_slice() {
        [key, saved] => node.restore(keys, key, saved),
        [key, copies @ .., _] if ends_with(b"ANEW") => node.write_anew(keys, key, copies),
        [key, copies @ .., _] if ends_with(b"REPLACE") => {
            Restorer::of(node).replace(keys, key, copies)
        }
        [key, saved, _] if ends_with(b"APPEND") => Restorer::of(node).append(keys, key, saved),
        [key, saved, _] if ends_with(b"DRYRUN") => RestoreTarget::new(keys, key).preview(saved),
        _ => return Err(CommandError::Syntax),
    };
    let said = match restored.map_err(CommandError::from)? {
        Restored::Taken => "taken",
        Restored::Known => "known",
        Restored::Forgotten => "forgotten",
    };
    context.reply.bulk(said.as_bytes());
    Ok(Flow::Done)
}
