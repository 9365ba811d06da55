//! Where the keys of a command are and what it does with them: the key specifications of COMMAND INFO, COMMAND
//! GETKEYS and GETKEYSANDFLAGS.

use crate::commands::registry::{Command, Registry};
use crate::commands::spec::{CommandSpec, Flag, KeySpec};
use crate::commands::{CommandError, Context, Flow, Outcome, Trait};
use crate::node::Node;
use crate::resp::{Argv, Reply};

/// The usage flags of a STORE destination.
const DESTINATION: &[&str] = &["OW", "update"];

/// The usage flags of a key that is only read.
const READ: &[&str] = &["RO", "access"];

/// How a key is used that MIGRATE moves.
const MOVED: &[&str] = &["RW", "access", "delete"];

const ONE_KEY: [(&str, i64); 3] = [("lastkey", 0), ("keystep", 1), ("limit", 0)];

/// What a cluster client routes a command by: its keys, its shard channels or its cursor.
pub(super) fn routing_keys(spec: &CommandSpec) -> KeySpec {
    let has_cursor = spec.traits.contains(&Trait::ScansCluster);
    if !spec.traits.contains(&Trait::Sharded) && !has_cursor {
        return spec.keys;
    }
    let has_message = spec.traits.contains(&Trait::Publishes);
    let last = if has_message || has_cursor { 1 } else { -1 };
    KeySpec::Range {
        first: 1,
        last,
        step: 1,
        usage: &["not_key"],
    }
}

/// Writes the key specifications, which let a client find the keys of a call.
pub(super) fn key_specs(spec: &CommandSpec, reply: &mut Reply<'_>) {
    match routing_keys(spec) {
        KeySpec::None | KeySpec::All => reply.set(0),
        KeySpec::Sorted { stores } => {
            reply.set(2 + usize::from(stores));
            key_range(1, 1, 1, READ, reply);
            // The keys of BY and GET depend on the content of the first key.
            unknown(READ, reply);
            if stores {
                unknown(DESTINATION, reply);
            }
        }
        KeySpec::Storing { words, from } => {
            reply.set(1 + words.len());
            key_range(1, 1, 1, READ, reply);
            for word in words {
                begin_search_after(word, from, DESTINATION, reply);
                find_keys("range", &ONE_KEY, reply);
            }
        }
        KeySpec::Migrated => {
            reply.set(2);
            key_range(3, 3, 1, MOVED, reply);
            // A password may be the word KEYS.
            unknown(MOVED, reply);
        }
        KeySpec::Streams { from } => {
            reply.set(1);
            begin_search_after("STREAMS", from, READ, reply);
            find_keys(
                "range",
                &[("lastkey", -1), ("keystep", 1), ("limit", 2)],
                reply,
            );
        }
        KeySpec::Range {
            first,
            last,
            step,
            usage,
        } if spec.others.is_empty() => {
            reply.set(1);
            key_range(first, last, step, usage, reply);
        }
        KeySpec::Range {
            first,
            last,
            step,
            usage,
        } => {
            reply.set(2);
            key_range(first, first as i8, step, usage, reply);
            key_range(first + step, last, step, spec.others, reply);
        }
        KeySpec::Counted {
            destination,
            count,
            usage,
        } => {
            reply.set(1 + usize::from(destination > 0));
            if destination > 0 {
                key_range(destination, destination as i8, 1, DESTINATION, reply);
            }
            begin_search(count, usage, reply);
            find_keys(
                "keynum",
                &[
                    ("keynumidx", 0),
                    ("firstkey", 1),
                    ("keystep", spec.key_step() as i64),
                ],
                reply,
            );
        }
    }
}

/// Writes the specification for keys that only the server can determine.
fn unknown(usage: &[&str], reply: &mut Reply<'_>) {
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(usage.len());
    usage.iter().for_each(|usage| reply.simple(usage));
    for part in ["begin_search", "find_keys"] {
        reply.bulk(part.as_bytes());
        reply.map(2);
        reply.bulk(b"type");
        reply.bulk(b"unknown");
        reply.bulk(b"spec");
        reply.map(0);
    }
}

fn key_range(first: u8, last: i8, step: u8, usage: &[&str], reply: &mut Reply<'_>) {
    begin_search(first, usage, reply);
    let relative = if last < 0 {
        i64::from(last)
    } else {
        i64::from(last) - i64::from(first)
    };
    let parts = [
        ("lastkey", relative),
        ("keystep", i64::from(step)),
        ("limit", 0),
    ];
    find_keys("range", &parts, reply);
}

fn begin_search(index: u8, usage: &[&str], reply: &mut Reply<'_>) {
    begin(usage, "index", reply);
    reply.map(1);
    reply.bulk(b"index");
    reply.integer(i64::from(index));
}

/// The search for keys behind a word.
fn begin_search_after(word: &str, from: u8, usage: &[&str], reply: &mut Reply<'_>) {
    begin(usage, "keyword", reply);
    reply.map(2);
    reply.bulk(b"keyword");
    reply.bulk(word.as_bytes());
    reply.bulk(b"startfrom");
    reply.integer(i64::from(from));
}

fn begin(usage: &[&str], kind: &str, reply: &mut Reply<'_>) {
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(usage.len());
    usage.iter().for_each(|usage| reply.simple(usage));
    reply.bulk(b"begin_search");
    reply.map(2);
    reply.bulk(b"type");
    reply.bulk(kind.as_bytes());
    reply.bulk(b"spec");
}

fn find_keys(kind: &str, parts: &[(&str, i64)], reply: &mut Reply<'_>) {
    reply.bulk(b"find_keys");
    reply.map(2);
    reply.bulk(b"type");
    reply.bulk(kind.as_bytes());
    reply.bulk(b"spec");
    reply.map(parts.len());
    for (name, value) in parts {
        reply.bulk(name.as_bytes());
        reply.integer(*value);
    }
}

fn keys_of<'a>(
    node: &Node,
    argv: Argv<'a>,
) -> Result<(&'static Command, Vec<&'a [u8]>), CommandError> {
    let registry = Registry::get();
    let invalid = CommandError::text("ERR Invalid command specified");
    let mut command = registry
        .find(argv.get(0).unwrap_or_default())
        .filter(|command| command.is_offered(node))
        .ok_or_else(|| invalid.clone())?;
    if let Some(sub) = argv.get(1).filter(|_| !command.subcommands.is_empty()) {
        command = registry.find_subcommand(command, sub).ok_or(invalid)?;
    }
    if matches!(command.spec.keys, KeySpec::None | KeySpec::All) {
        return Err(CommandError::text("ERR The command has no key arguments"));
    }
    if !command.spec.fits(argv.len()) {
        return Err(CommandError::text(
            "ERR Invalid number of arguments specified for command",
        ));
    }
    let keys: Vec<&[u8]> = command.said_keys(argv).collect();
    // The key count does not match the arguments.
    let is_short = match command.spec.keys {
        KeySpec::Counted { destination, .. } => keys.len() <= usize::from(destination > 0),
        KeySpec::Streams { .. } => keys.is_empty(),
        _ => false,
    };
    if is_short && !command.spec.has(Flag::NoMandatoryKeys) {
        return Err(CommandError::text(
            "ERR Invalid arguments specified for command",
        ));
    }
    Ok((command, keys))
}

pub(super) fn command_getkeys(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (_, keys) = keys_of(context.node, argv.from(2))?;
    context.reply.array(keys.len());
    keys.iter().for_each(|key| context.reply.bulk(key));
    Ok(Flow::Done)
}

pub(super) fn command_getkeysandflags(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let argv = argv.from(2);
    let (command, keys) = keys_of(context.node, argv)?;
    context.reply.array(keys.len());
    for (number, key) in keys.iter().enumerate() {
        let usage = usage_of(command.spec, number, argv);
        context.reply.array(2);
        context.reply.bulk(key);
        context.reply.set(usage.len());
        usage.iter().for_each(|usage| context.reply.simple(usage));
    }
    Ok(Flow::Done)
}

/// What a call does with one of its keys.
pub(in crate::commands) fn usage_of(
    spec: &CommandSpec,
    number: usize,
    argv: Argv<'_>,
) -> &'static [&'static str] {
    const CHANGED: &[&str] = &["RW", "access", "update"];
    match spec.keys {
        KeySpec::Range { .. } if number > 0 && !spec.others.is_empty() => spec.others,
        KeySpec::Range { usage, .. } if usage.contains(&"variable_flags") => {
            (spec.narrower_usage)(argv).unwrap_or(CHANGED)
        }
        KeySpec::Range { usage, .. } => usage,
        KeySpec::Streams { .. } => READ,
        KeySpec::Migrated => MOVED,
        KeySpec::Sorted { .. } | KeySpec::Storing { .. } if number == 0 => READ,
        KeySpec::Counted {
            destination, usage, ..
        } if number > 0 || destination == 0 => usage,
        KeySpec::Sorted { .. } | KeySpec::Storing { .. } | KeySpec::Counted { .. } => DESTINATION,
        KeySpec::None | KeySpec::All => &[],
    }
}
