//! SENTINEL: the queries with which client libraries find their master. Every node is a sentinel.

use super::spec::Run;
use super::{
    Acl, Arg, ArgKind, CommandError, CommandSpec, Context, Flag, Flow, Group, Outcome, Trait,
};
use crate::node::Node;
use crate::node::clients::sentinel::{Sentinels, ready_master};
use crate::node::clients::slot_map::redis_id;
use crate::node::replication::routing_table::{Known, View};
use crate::resp::{Argv, Reply};

const fn query(name: &'static str, arity: i16, summary: &'static str, run: Run) -> CommandSpec {
    const NAME: &[Arg] = &[Arg::new("master-name", ArgKind::String)];
    CommandSpec {
        name,
        group: Group::Server,
        since: "2.8.4",
        arity,
        flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
        acl: &[Acl::Connection],
        args: if arity == 3 { NAME } else { &[] },
        summary,
        run,
        ..CommandSpec::DEFAULT
    }
}

const NO_REPLICAS: &str = "Returns an empty list: every node is a master.";

pub(super) const COMMANDS: &[CommandSpec] = &[CommandSpec {
    name: "sentinel",
    group: Group::Server,
    since: "2.8.4",
    arity: -2,
    summary: "Commands for Sentinel clients.",
    complexity: "By subcommand",
    traits: &[Trait::UsesSession],
    subcommands: &[
        query(
            "get-master-addr-by-name",
            3,
            "Returns the address of a ready node.",
            address,
        ),
        query("master", 3, "Describes one master.", master),
        query(
            "masters",
            2,
            "Describes the masters of client.sentinel_names.",
            masters,
        ),
        query("replicas", 3, NO_REPLICAS, replicas),
        query("slaves", 3, NO_REPLICAS, replicas),
        query("sentinels", 3, "Describes the other members.", others),
        query("myid", 2, "Returns the node's ID.", myid),
        query("help", 2, "Lists the subcommands.", help),
    ],
    ..CommandSpec::DEFAULT
}];

fn sentinels<'v>(context: &Context<'_>, view: &'v View) -> Sentinels<'v> {
    let (handle, config) = (&context.session.handle, context.node.config.load());
    // A client of the Unix socket is sent to the plain port, if there is one.
    let port = match handle.unix_socket {
        Some(_) => config.client_port(),
        None => handle.local.port(),
    };
    let has_tls = config.is_tls_port(port);
    Sentinels { view, has_tls }
}

fn known_name(node: &Node, argv: Argv<'_>) -> Result<String, CommandError> {
    let config = node.config.load();
    let mut names = config.client.sentinel_names.iter();
    let name = names.find(|name| Some(name.as_bytes()) == argv.get(2));
    name.cloned()
        .ok_or(CommandError::text("ERR No such master with that name"))
}

fn address(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let view = context.node.view.load();
    let (sentinels, name) = (sentinels(context, &view), known_name(context.node, argv));
    match name
        .ok()
        .and_then(|name| ready_master(context.node, sentinels, &name))
    {
        Some(master) => {
            let (host, port) = sentinels.address(master);
            context.reply.array(2);
            context.reply.bulk(host.as_bytes());
            context.reply.bulk(port.to_string().as_bytes());
        }
        None => context.reply.null_array(),
    }
    Ok(Flow::Done)
}

fn master(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    describe_master(context, &known_name(context.node, argv)?);
    Ok(Flow::Done)
}

fn masters(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    let config = context.node.config.load();
    let names = &config.client.sentinel_names;
    context.reply.array(names.len());
    names.iter().for_each(|name| describe_master(context, name));
    Ok(Flow::Done)
}

fn describe_master(context: &mut Context<'_>, name: &str) {
    let view = context.node.view.load();
    let sentinels = sentinels(context, &view);
    let (known, flags) = match ready_master(context.node, sentinels, name) {
        Some(master) => (Some(master), "master"),
        None => (view.nodes.first(), "s_down,o_down,master"),
    };
    let others = sentinels.all().count().saturating_sub(1).to_string();
    let fields = [
        ("name", name),
        ("flags", flags),
        ("role-reported", "master"),
        ("config-epoch", &view.layout.to_string()),
        ("num-slaves", "0"),
        ("num-other-sentinels", &others),
        ("quorum", "1"),
    ];
    match known {
        Some(known) => describe(&mut context.reply, sentinels, known, &fields),
        None => context.reply.map(0),
    }
}

fn describe(
    reply: &mut Reply<'_>,
    sentinels: Sentinels<'_>,
    known: &Known,
    fields: &[(&str, &str)],
) {
    let (host, port) = sentinels.address(known);
    let (port, id) = (port.to_string(), redis_id(known));
    let common = [("ip", host), ("port", &port), ("runid", &id)];
    reply.map(fields.len() + common.len());
    for (name, value) in fields.iter().chain(&common) {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

fn replicas(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    known_name(context.node, argv)?;
    context.reply.array(0);
    Ok(Flow::Done)
}

fn others(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    known_name(context.node, argv)?;
    let view = context.node.view.load();
    let sentinels = sentinels(context, &view);
    let others: Vec<_> = sentinels
        .all()
        .filter(|it| it.id != context.node.id)
        .collect();
    context.reply.array(others.len());
    for known in others {
        let flags = if known.reachable {
            "sentinel"
        } else {
            "s_down,sentinel,disconnected"
        };
        let fields = [("name", known.name.as_str()), ("flags", flags)];
        describe(&mut context.reply, sentinels, known, &fields);
    }
    Ok(Flow::Done)
}

fn myid(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    let id = context.node.view.load().nodes.first().map(redis_id);
    context.reply.bulk(id.unwrap_or_default().as_bytes());
    Ok(Flow::Done)
}

fn help(context: &mut Context<'_>, _: Argv<'_>) -> Outcome {
    super::help(context, "sentinel")
}
