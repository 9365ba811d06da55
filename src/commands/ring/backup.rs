//! RING BACKUP RESTORE: what `dynamo admin backup` and `restore` are made of (`docs/backup.md`).

use super::number;
use super::repair::known_partition;
use crate::commands::args::Args;
use crate::commands::{CommandError, Context, Flow, Outcome, Wait};
use crate::node::backup::{Ask, Page, Restored};
use crate::resp::{Argv, Reply};

pub(super) fn backup(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 2);
    let ask = if args.take("HINTS") {
        Ask::Hints
    } else if args.take("NEXT") {
        Ask::Next
    } else {
        let view = context.node.view.load();
        let id = known_partition(&view, args.integer()?)?;
        if !view.route(id).mine {
            let text = format!("ERR this node does not own partition {}", id.0);
            return Err(text.into());
        }
        Ask::Partition(id)
    };
    Ok(Flow::Wait(Wait::Backup(ask)))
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

pub(super) fn restore(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (node, keys) = (context.node, &mut context.keys);
    let words: Vec<&[u8]> = argv.from(2).iter().collect();
    let restored = match *words {
        [key, _, .., last] if last.eq_ignore_ascii_case(b"ANEW") => {
            let copies = words.get(1..words.len() - 1).unwrap_or_default();
            node.write_anew(keys, key, copies)
        }
        [key, saved] => node.restore(keys, key, saved),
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
