//! CLIENT TRACKING CACHING GETREDIR TRACKINGINFO.

use std::sync::{Arc, Weak};

use bytes::Bytes;

use crate::commands::args::Args;
use crate::commands::{CommandError, Context, Flow, Outcome, Wait};
use crate::node::Node;
use crate::node::clients::tracking::{has_tried_feeds, start_tracking, stop_tracking};
use crate::resp::Argv;
use crate::session::{ClientHandle, Tracker, TrackingMode};
use crate::types::Printable;

/// Prefixes of one connection. Each is compared with every other.
const PREFIXES_MAX: usize = 4_096;

/// Bytes of a prefix that an error shows.
const PREFIX_BYTES_SHOWN: usize = 128;

/// The options of CLIENT TRACKING.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "one for each option")]
struct Options<'a> {
    redirect: Option<(u64, Weak<ClientHandle>)>,
    prefixes: Vec<&'a [u8]>,
    broadcast: bool,
    opt_in: bool,
    opt_out: bool,
    no_loop: bool,
}

impl<'a> Options<'a> {
    fn read(node: &Node, mut args: Args<'a>) -> Result<Self, CommandError> {
        let mut options = Self::default();
        while !args.is_done() {
            if args.left() > 1 && args.take("REDIRECT") {
                if options.redirect.is_some() {
                    return Err(CommandError::text(
                        "ERR A client can only redirect to a single other client",
                    ));
                }
                let target = node.clients.get(args.integer()? as u64);
                let target = target.ok_or(CommandError::text(
                    "ERR The client ID you want redirect to does not exist",
                ))?;
                options.redirect = Some((target.id, Arc::downgrade(&target)));
            } else if args.left() > 1 && args.take("PREFIX") {
                options.prefixes.push(args.bytes()?);
            } else if args.take("BCAST") {
                options.broadcast = true;
            } else if args.take("OPTIN") {
                options.opt_in = true;
            } else if args.take("OPTOUT") {
                options.opt_out = true;
            } else if args.take("NOLOOP") {
                options.no_loop = true;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(options)
    }

    /// The mode that they choose, for a connection that has the mode `present`. The checks are in Redis's order.
    fn mode(&self, present: Option<TrackingMode>) -> Result<TrackingMode, &'static str> {
        use TrackingMode::{Broadcast, OptIn, OptOut, Reads};
        if !self.broadcast && !self.prefixes.is_empty() {
            return Err("ERR PREFIX option requires BCAST mode to be enabled");
        }
        if present.is_some_and(|mode| (mode == Broadcast) != self.broadcast) {
            return Err(
                "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then \
                 re-enabling it with a different mode.",
            );
        }
        match (self.broadcast, self.opt_in, self.opt_out, present) {
            (true, false, false, _) => Ok(Broadcast),
            (true, ..) => Err("ERR OPTIN and OPTOUT are not compatible with BCAST"),
            (_, true, true, _) => Err("ERR You can't specify both OPTIN mode and OPTOUT mode"),
            (_, true, _, Some(OptOut)) | (_, _, true, Some(OptIn)) => Err(
                "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then \
                 re-enabling it with a different mode.",
            ),
            (_, true, ..) => Ok(OptIn),
            (_, _, true, _) => Ok(OptOut),
            _ => Ok(Reads),
        }
    }

    fn check_prefixes(&self, present: &[Bytes]) -> Result<(), CommandError> {
        if present.len() + self.prefixes.len() > PREFIXES_MAX {
            return Err(format!("ERR a client can have at most {PREFIXES_MAX} prefixes").into());
        }
        for (at, prefix) in self.prefixes.iter().enumerate() {
            let existing = present.iter().map(|other| ("an existing", &**other));
            let later = self.prefixes.iter().skip(at + 1);
            let mut others = existing.chain(later.map(|other| ("another provided", *other)));
            let overlap =
                others.find(|(_, other)| other.starts_with(prefix) || prefix.starts_with(other));
            if let Some((which, other)) = overlap {
                let [prefix, other] =
                    [*prefix, other].map(|it| Printable::new(it).at_most(PREFIX_BYTES_SHOWN));
                return Err(format!(
                    "ERR Prefix '{prefix}' overlaps with {which} prefix '{other}'. Prefixes for a single client \
                     must not overlap."
                )
                .into());
            }
        }
        Ok(())
    }
}

pub(super) fn client_tracking(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let options = Options::read(context.node, Args::new(argv, 3))?;
    let mut status = Args::new(argv, 2);
    if status.take("ON") {
        return turn_on(context, options);
    }
    if !status.take("OFF") {
        return Err(CommandError::Syntax);
    }
    stop_tracking(context.node, context.session);
    context.reply.ok();
    Ok(Flow::Done)
}

fn turn_on(context: &mut Context<'_>, mut options: Options<'_>) -> Outcome {
    let (node, handle) = (context.node, Arc::clone(&context.session.handle));
    let present = handle.with_tracker(|it| (it.mode, it.prefixes.iter().cloned().collect()));
    let (present, prefixes): (_, Option<Vec<Bytes>>) = present.unzip();
    let mode = options.mode(present).map_err(CommandError::text)?;
    options.check_prefixes(&prefixes.unwrap_or_default())?;
    if mode == TrackingMode::Broadcast && options.prefixes.is_empty() {
        options.prefixes.push(b"");
    }
    // The wait only spares the client a null invalidation, which the first read of each feed causes.
    let waits = present.is_none() && context.session.may_wait() && !has_tried_feeds(node);
    {
        let mut tracker = handle.tracker.lock();
        let tracker = tracker.get_or_insert_default();
        (tracker.mode, tracker.no_loop) = (mode, options.no_loop);
        (tracker.redirect, tracker.is_redirect_broken) = (options.redirect, false);
        tracker.is_starting = waits;
        let prefixes = options.prefixes.into_iter().map(Bytes::copy_from_slice);
        tracker.prefixes.extend(prefixes);
        // On a cluster, the other commands of this EXEC may have run already.
        if context.session.in_exec && !node.routing().alone {
            tracker.begin_read();
            tracker.invalidate(&handle, None);
        }
    }
    start_tracking(node, context.session);
    if waits {
        return Ok(Flow::Wait(Wait::Tracking));
    }
    context.reply.ok();
    Ok(Flow::Done)
}

pub(super) fn client_caching(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let handle = &context.session.handle;
    let mode = handle.with_tracker(|it| it.mode).ok_or(CommandError::text(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
    ))?;
    let mut args = Args::new(argv, 2);
    let (needed, refusal) = if args.take("YES") {
        let refusal =
            "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.";
        (TrackingMode::OptIn, refusal)
    } else if args.take("NO") {
        let refusal =
            "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.";
        (TrackingMode::OptOut, refusal)
    } else {
        return Err(CommandError::Syntax);
    };
    if mode != needed {
        return Err(CommandError::text(refusal));
    }
    handle.with_tracker(|it| it.has_caching = true);
    context.reply.ok();
    Ok(Flow::Done)
}

/// The `redir` of CLIENT LIST: −1 without tracking, and 0 without REDIRECT.
pub(super) fn redirect_of(handle: &ClientHandle) -> i64 {
    handle.with_tracker(|it| it.redirect_id()).unwrap_or(-1)
}

pub(super) fn client_getredir(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    context.reply.integer(redirect_of(&context.session.handle));
    Ok(Flow::Done)
}

fn flags(tracker: &Tracker) -> Vec<&'static str> {
    let is = |mode| tracker.mode == mode;
    let (opt_in, opt_out) = (is(TrackingMode::OptIn), is(TrackingMode::OptOut));
    let all = [
        (true, "on"),
        (is(TrackingMode::Broadcast), "bcast"),
        (opt_in, "optin"),
        (opt_in && tracker.has_caching, "caching-yes"),
        (opt_out, "optout"),
        (opt_out && tracker.has_caching, "caching-no"),
        (tracker.no_loop, "noloop"),
        (tracker.is_redirect_broken, "broken_redirect"),
    ];
    let set = all.into_iter().filter(|(is_set, _)| *is_set);
    set.map(|(_, name)| name).collect()
}

pub(super) fn client_trackinginfo(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let (handle, reply) = (&context.session.handle, &mut context.reply);
    let (flags, prefixes) = handle
        .with_tracker(|it| (flags(it), it.prefixes.clone()))
        .unzip();
    let flags = flags.unwrap_or_else(|| vec!["off"]);
    let prefixes = prefixes.unwrap_or_default();
    reply.map(3);
    reply.bulk(b"flags");
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
    reply.bulk(b"redirect");
    reply.integer(redirect_of(handle));
    reply.bulk(b"prefixes");
    reply.array(prefixes.len());
    prefixes.iter().for_each(|prefix| reply.bulk(prefix));
    Ok(Flow::Done)
}

#[cfg(test)]
mod tests;
