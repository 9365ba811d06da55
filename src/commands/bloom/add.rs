//! BF.RESERVE, BF.ADD, BF.MADD and BF.INSERT. An add writes only the bytes that it changes.

use smallvec::SmallVec;

use super::options::Options;
use super::{NOT_FOUND, check_members, check_new, check_storable, create, find};
use crate::commands::growth::Room;
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::datatypes::bloom::{AddError, Edit, Filter, Item};
use crate::engine::keyspace::write::patch::LongString;
use crate::engine::memory::headroom::check_copy;
use crate::engine::{Deadline, StringView};
use crate::record::Piece;
use crate::resp::Argv;

/// For each item, whether it is new.
type Added = SmallVec<Result<bool, AddError>, 16>;

pub(super) fn reserve(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (key, options) = (argv.get(1).unwrap_or_default(), Options::of_reserve(argv)?);
    check_members(context)?;
    if find(&mut context.keys, key)?.is_some() {
        return Err(CommandError::text("ERR item exists"));
    }
    create(context, key, &options.header()?)?;
    context.reply.ok();
    Ok(Flow::Done)
}

pub(super) fn add(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let key = argv.get(1).unwrap_or_default();
    for is_new in add_items(context, key, &Options::DEFAULT, argv.from(2))? {
        context.reply.boolean(is_new?);
    }
    Ok(Flow::Done)
}

pub(super) fn madd(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let key = argv.get(1).unwrap_or_default();
    add_and_reply(context, key, &Options::DEFAULT, argv.from(2))
}

pub(super) fn insert(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (options, items) = Options::of_insert(argv)?;
    add_and_reply(context, argv.get(1).unwrap_or_default(), &options, items)
}

fn add_and_reply(
    context: &mut Context<'_>,
    key: &[u8],
    options: &Options,
    items: Argv<'_>,
) -> Outcome {
    let added = add_items(context, key, options, items)?;
    context.reply.array(added.len());
    for result in added {
        match result {
            Ok(is_new) => context.reply.boolean(is_new),
            Err(error) => context.reply.error_element(error.to_string().as_bytes()),
        }
    }
    Ok(Flow::Done)
}

/// Nothing is written if the call as a whole fails.
fn add_items(
    context: &mut Context<'_>,
    key: &[u8],
    options: &Options,
    items: Argv<'_>,
) -> Result<Added, CommandError> {
    check_members(context)?;
    let (room, bytes_max) = (context.room(), context.longest_string());
    let mut filter = if let Some(string) = context.keys.string(key)? {
        let mut filter = Filter::open(string, items.len())?;
        check_copy(filter.bytes_to_add(items.len()))?;
        filter.reserve(items.len());
        filter
    } else if options.creates {
        let header = options.header()?;
        check_new(context, &header)?;
        Filter::empty(header)
    } else {
        return Err(NOT_FOUND);
    };
    let added = add_each(&mut filter, items, room, bytes_max)?;
    if !added.contains(&Ok(true)) {
        return Ok(added);
    }
    check_storable(filter.header())?;
    room.check_rewrite(filter.header().stored_len())?;
    match filter.into_edit() {
        Edit::Whole(stored) => {
            room.check_value(stored.len())?;
            LongString::at(&mut context.keys, key).rewrite(&stored, Deadline::Keep)?;
        }
        Edit::Pieces(pieces) => {
            let pieces = pieces.iter().map(|(at, bytes)| (*at, bytes.as_slice()));
            let pieces: SmallVec<Piece<'_>, 32> = pieces.collect();
            context.keys.put_parts(key, &pieces)?;
        }
    }
    Ok(added)
}

fn add_each(
    filter: &mut Filter<StringView<'_>>,
    items: Argv<'_>,
    room: Room<'_>,
    bytes_max: usize,
) -> Result<Added, CommandError> {
    let mut added = Added::new();
    for item in items.iter().map(Item::of) {
        if filter.contains(item) {
            added.push(Ok(false));
            continue;
        }
        match filter.header().next_layer(bytes_max) {
            Ok(None) => {}
            Ok(Some((layer, length))) => {
                room.check_value(length)?;
                filter.push(layer);
            }
            Err(error) => {
                added.push(Err(error));
                // As in Redis, a full filter ends the reply.
                if error == AddError::Full {
                    break;
                }
                continue;
            }
        }
        filter.insert(item);
        added.push(Ok(true));
    }
    Ok(added)
}
