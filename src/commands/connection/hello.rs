//! HELLO and AUTH.

use std::sync::atomic::Ordering::Relaxed;

use super::identity::checked_name;
use crate::commands::acl::authenticate;
use crate::commands::args::Args;
use crate::commands::spec::write_modules;
use crate::commands::{CommandError, Context, Flow, Outcome};
use crate::node::clients::sentinel::reported_master;
use crate::resp::number::parse_i64;
use crate::resp::{Argv, Protocol};

pub(super) fn auth(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (user, password) = match (argv.get(1), argv.get(2), argv.len()) {
        (Some(password), None, _) => {
            let default = context.node.users.default.user();
            let config = context.node.config.load();
            if default.passwords.is_open(&config.client.password) {
                return Err(CommandError::text(
                    "ERR AUTH <password> called without any password configured for the default \
                     user. Are you sure your configuration is correct?",
                ));
            }
            (&b"default"[..], password)
        }
        (Some(user), Some(password), 3) => (user, password),
        _ => return Err(CommandError::Syntax),
    };
    authenticate(context, argv.get(0).unwrap_or_default(), user, password)?;
    context.reply.ok();
    Ok(Flow::Done)
}

pub(super) fn hello(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut protocol = context.session.protocol;
    let mut args = Args::new(argv, 1);
    if !args.is_done() {
        let version = parse_i64(args.bytes()?).ok_or(CommandError::text(
            "ERR Protocol version is not an integer or out of range",
        ))?;
        protocol = match version {
            2 => Protocol::Resp2,
            3 => Protocol::Resp3,
            _ => return Err(CommandError::text("NOPROTO unsupported protocol version")),
        };
    }
    let (mut credentials, mut name) = (None, None);
    while !args.is_done() {
        if args.left() >= 3 && args.take("AUTH") {
            credentials = Some((args.bytes()?, args.bytes()?));
        } else if args.left() >= 2 && args.take("SETNAME") {
            name = Some(checked_name(args.bytes()?)?);
        } else {
            let option = String::from_utf8_lossy(args.bytes()?).into_owned();
            return Err(format!("ERR Syntax error in HELLO option '{option}'").into());
        }
    }
    if let Some((user, password)) = credentials {
        authenticate(context, argv.get(0).unwrap_or_default(), user, password)?;
    }
    if !context.session.authenticated
        && !context.node.config.load().client.sentinel_without_password
    {
        return Err(CommandError::text(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
             HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and \
             select the RESP protocol version at the same time",
        ));
    }
    if let Some(name) = name {
        context.session.handle.names.lock().name = name.to_vec();
    }
    context.session.protocol = protocol;
    context
        .session
        .handle
        .resp
        .store(if protocol == Protocol::Resp3 { 3 } else { 2 }, Relaxed);
    let server = if context.node.config.load().client.hello_as_redis {
        "redis"
    } else {
        "dynamo"
    };
    let version = context.node.config.load().client.redis_version.to_string();
    let role =
        reported_master(context.node, &context.session.handle).map_or("master", |_| "replica");
    let reply = &mut context.reply;
    reply.set_protocol(protocol);
    reply.map(7);
    reply.bulk(b"server");
    reply.bulk(server.as_bytes());
    reply.bulk(b"version");
    reply.bulk(version.as_bytes());
    reply.bulk(b"proto");
    reply.integer(if protocol == Protocol::Resp3 { 3 } else { 2 });
    reply.bulk(b"id");
    reply.integer(context.session.handle.id as i64);
    reply.bulk(b"mode");
    reply.bulk(context.session.handle.mode().as_bytes());
    reply.bulk(b"role");
    reply.bulk(role.as_bytes());
    reply.bulk(b"modules");
    write_modules(context.node, reply);
    Ok(Flow::Done)
}
