//! COMMAND and its subcommands, all from the table.

use std::sync::{LazyLock, OnceLock};

use super::keys::{key_specs, routing_keys};
use crate::commands::args::Args;
use crate::commands::registry::{Command, Registry};
use crate::commands::spec::{Acl, Arg, ArgKind, Flag, KeySpec, MODULES};
use crate::commands::{CommandError, Context, Flow, Outcome, help, is_script};
use crate::glob;
use crate::node::Node;
use crate::resp::{Argv, Protocol, Reply};

/// The entries of COMMAND and of COMMAND DOCS. Many libraries ask for all of them when they connect.
static DESCRIPTIONS: LazyLock<Encoded> = LazyLock::new(|| Encoded::new(describe));
static DOCUMENTS: LazyLock<Encoded> = LazyLock::new(|| Encoded::new(document));

/// A part of a reply that depends only on a command's row. It is encoded at its first use.
struct Encoded {
    encode: fn(&Command, &mut Reply<'_>),
    /// By the command's number, in RESP2 and in RESP3.
    parts: Vec<[OnceLock<Box<[u8]>>; 2]>,
}

impl Encoded {
    fn new(encode: fn(&Command, &mut Reply<'_>)) -> Self {
        let parts = Registry::get()
            .all()
            .iter()
            .map(|_| [OnceLock::new(), OnceLock::new()])
            .collect();
        Self { encode, parts }
    }

    fn write(&self, command: &Command, reply: &mut Reply<'_>) {
        let parts = self.parts.get(usize::from(command.number));
        let [resp2, resp3] = parts.expect("each command has its parts");
        let protocol = reply.protocol();
        let part = if protocol == Protocol::Resp2 {
            resp2
        } else {
            resp3
        };
        reply.raw(part.get_or_init(|| {
            let mut bytes = Vec::new();
            (self.encode)(command, &mut Reply::new(&mut bytes, protocol));
            bytes.into()
        }));
    }
}

/// The names of the categories, as Redis derives them: from the flags, then those of the table and of a module.
pub(in crate::commands) fn categories(command: &Command) -> Vec<&'static str> {
    let spec = command.spec;
    let mut all = Vec::new();
    let mut add = |wanted: bool, category: Acl| {
        if wanted && !all.contains(&category) {
            all.push(category);
        }
    };
    add(spec.acl.contains(&Acl::Keyspace), Acl::Keyspace);
    // `+@write` and `+@read` grant neither scripts nor POLICY SET and RING RESTORE.
    let is_data = !is_script(command) && !spec.has(Flag::Admin);
    add(is_data && command.write, Acl::Write);
    add(is_data && spec.has(Flag::Readonly), Acl::Read);
    for category in spec.acl {
        add(
            !matches!(
                category,
                Acl::Keyspace | Acl::Read | Acl::Write | Acl::Json | Acl::Search
            ),
            *category,
        );
    }
    add(spec.has(Flag::Pubsub), Acl::Pubsub);
    add(spec.has(Flag::Blocking), Acl::Blocking);
    add(spec.has(Flag::Admin), Acl::Admin);
    add(spec.has(Flag::Admin), Acl::Dangerous);
    add(spec.has(Flag::Fast), Acl::Fast);
    add(!spec.has(Flag::Fast), Acl::Slow);
    add(spec.acl.contains(&Acl::Json), Acl::Json);
    add(spec.acl.contains(&Acl::Search), Acl::Search);
    all.into_iter().map(Acl::name).collect()
}

/// The commands that clients of this node see, without subcommands.
fn top_level(node: &Node) -> Vec<&'static Command> {
    let all = Registry::get().top_level();
    all.filter(|command| command.is_offered(node)).collect()
}

fn describe(command: &Command, reply: &mut Reply<'_>) {
    let spec = command.spec;
    reply.array(10);
    reply.bulk(command.full_name.as_bytes());
    reply.integer(i64::from(spec.arity));
    reply.set(spec.flags.len());
    spec.flags.iter().for_each(|flag| reply.simple(flag.name()));
    let (first, last, step) = match routing_keys(spec) {
        KeySpec::Range {
            first, last, step, ..
        } => (first, last, step),
        KeySpec::Counted { destination, .. } if destination > 0 => {
            (destination, destination as i8, 1)
        }
        KeySpec::Sorted { .. } | KeySpec::Storing { .. } => (1, 1, 1),
        KeySpec::Migrated => (3, 3, 1),
        KeySpec::Counted { .. } | KeySpec::Streams { .. } | KeySpec::None | KeySpec::All => {
            (0, 0, 0)
        }
    };
    reply.integer(i64::from(first));
    reply.integer(i64::from(last));
    reply.integer(i64::from(step));
    let categories = categories(command);
    reply.set(categories.len());
    categories
        .iter()
        .for_each(|category| reply.simple(category));
    reply.set(spec.tips.len());
    spec.tips.iter().for_each(|tip| reply.bulk(tip.as_bytes()));
    key_specs(spec, reply);
    let subcommands = subcommands(command);
    match subcommands.len() {
        0 => reply.set(0),
        some => reply.array(some),
    }
    subcommands.iter().for_each(|sub| describe(sub, reply));
}

fn subcommands(command: &Command) -> Vec<&'static Command> {
    let registry = Registry::get();
    command
        .subcommands
        .iter()
        .filter_map(|number| registry.by_number(*number))
        .collect()
}

pub(super) fn command(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let all = top_level(context.node);
    context.reply.array(all.len());
    all.iter()
        .for_each(|command| DESCRIPTIONS.write(command, &mut context.reply));
    Ok(Flow::Done)
}

pub(super) fn command_count(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    context.reply.integer(top_level(context.node).len() as i64);
    Ok(Flow::Done)
}

/// Finds a command by a name such as `get` or `client|id`.
fn by_full_name(node: &Node, name: &[u8]) -> Option<&'static Command> {
    let registry = Registry::get();
    let found = match name.iter().position(|byte| *byte == b'|') {
        None => registry.find(name),
        Some(bar) => {
            let container = registry.find(name.get(..bar)?)?;
            registry.find_subcommand(container, name.get(bar + 1..)?)
        }
    };
    found.filter(|command| command.is_offered(node))
}

pub(super) fn command_info(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let names = argv.from(2);
    if names.is_empty() {
        return command(context, argv);
    }
    context.reply.measured(|reply| {
        reply.array(names.len());
        for name in names.iter() {
            match by_full_name(context.node, name) {
                Some(command) => DESCRIPTIONS.write(command, reply),
                None => reply.null(),
            }
        }
    });
    Ok(Flow::Done)
}

pub(super) fn command_list(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let registry = Registry::get();
    let mut args = Args::new(argv, 2);
    let mut found: Vec<&Command> = registry.all().iter().collect();
    found.retain(|command| command.is_offered(context.node));
    if args.left() == 3 && args.take("FILTERBY") {
        if args.take("MODULE") {
            let name = args.bytes()?;
            let module = MODULES.iter().find(|it| it.name.as_bytes() == name);
            found.retain(|command| module.is_some_and(|it| it.group == command.spec.group));
        } else if args.take("ACLCAT") {
            let category = [b"@", args.bytes()?].concat();
            found.retain(|command| {
                categories(command)
                    .iter()
                    .any(|of| of.as_bytes().eq_ignore_ascii_case(&category))
            });
        } else if args.take("PATTERN") {
            let pattern = args.bytes()?;
            found.retain(|command| {
                glob::matches_ignoring_case(pattern, command.full_name.as_bytes())
            });
        } else {
            return Err(CommandError::Syntax);
        }
    } else if !args.is_done() {
        return Err(CommandError::Syntax);
    }
    context.reply.array(found.len());
    found
        .iter()
        .for_each(|command| context.reply.bulk(command.full_name.as_bytes()));
    Ok(Flow::Done)
}

pub(super) fn command_docs(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let names = argv.from(2);
    let found: Vec<&Command> = if names.is_empty() {
        top_level(context.node)
    } else {
        let find = |name| by_full_name(context.node, name);
        names.iter().filter_map(find).collect()
    };
    context.reply.measured(|reply| {
        reply.map(found.len());
        found
            .iter()
            .for_each(|command| DOCUMENTS.write(command, reply));
    });
    Ok(Flow::Done)
}

fn document(command: &Command, reply: &mut Reply<'_>) {
    let spec = command.spec;
    let subcommands = subcommands(command);
    reply.bulk(command.full_name.as_bytes());
    let rows = 4 + usize::from(!spec.args.is_empty()) + usize::from(!subcommands.is_empty());
    reply.map(rows);
    for (name, value) in [
        ("summary", spec.summary),
        ("since", spec.since),
        ("group", spec.group.name()),
        ("complexity", spec.complexity),
    ] {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    if !spec.args.is_empty() {
        reply.bulk(b"arguments");
        arguments(spec.args, reply);
    }
    if !subcommands.is_empty() {
        reply.bulk(b"subcommands");
        reply.map(subcommands.len());
        subcommands.iter().for_each(|sub| document(sub, reply));
    }
}

fn arguments(args: &[Arg], reply: &mut Reply<'_>) {
    reply.array(args.len());
    for arg in args {
        let flags: Vec<&str> = [(arg.optional, "optional"), (arg.multiple, "multiple")]
            .iter()
            .filter(|(set, _)| *set)
            .map(|(_, name)| *name)
            .collect();
        let is_key = arg.kind == ArgKind::Key;
        let shows_text = !matches!(
            arg.kind,
            ArgKind::OneOf | ArgKind::Block | ArgKind::PureToken
        );
        let rows = 2
            + usize::from(shows_text)
            + usize::from(is_key)
            + usize::from(arg.token.is_some())
            + usize::from(arg.since.is_some())
            + usize::from(!flags.is_empty())
            + usize::from(!arg.children.is_empty());
        reply.map(rows);
        let mut row = |name: &str, value: &str| {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        };
        row("name", arg.name);
        row("type", arg.kind.name());
        if shows_text {
            row("display_text", arg.name);
        }
        if let Some(token) = arg.token {
            row("token", token);
        }
        if let Some(since) = arg.since {
            row("since", since);
        }
        if is_key {
            reply.bulk(b"key_spec_index");
            reply.integer(0);
        }
        if !flags.is_empty() {
            reply.bulk(b"flags");
            reply.set(flags.len());
            flags.iter().for_each(|flag| reply.simple(flag));
        }
        if !arg.children.is_empty() {
            reply.bulk(b"arguments");
            arguments(arg.children, reply);
        }
    }
}

pub(super) fn command_help(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    help(context, "command")
}
