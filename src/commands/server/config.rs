//! CONFIG: the settings of `dynamo.toml` under their own names and under Redis's.

use std::borrow::Cow;
use std::sync::atomic::Ordering::Relaxed;

use super::refusal::reason;
use crate::commands::acl::{is_administrator, set_default_password};
use crate::commands::redact::is_secret_setting;
use crate::commands::{CommandError, Context, Flow, Outcome, help};
use crate::config;
use crate::config::settings::{SETTINGS, find};
use crate::env::descriptors;
use crate::glob;
use crate::resp::Argv;
use crate::types::ColdSort as _;

/// Redis settings that tools query, and that are fixed here. Other values would imply guarantees that do not hold.
const CONSTANTS: &[(&str, &str)] = &[
    ("save", ""),
    ("min-replicas-to-write", "0"),
    ("min-slaves-to-write", "0"),
];

/// Whether this is one of the names of [`fixed`].
pub(in crate::commands) fn is_fixed_setting(name: &str) -> bool {
    let mut names = CONSTANTS.iter().map(|it| it.0).chain(["appendonly"]);
    names.any(|it| it.eq_ignore_ascii_case(name))
}

/// The constants, and `appendonly`, which depends on the engine.
fn fixed(
    context: &Context<'_>,
) -> impl Iterator<Item = (&'static str, &'static str)> + Clone + use<> {
    let logged = if context.node.engine().is_logged() {
        "yes"
    } else {
        "no"
    };
    let engine = std::iter::once(("appendonly", logged));
    engine.chain(CONSTANTS.iter().copied())
}

/// The rows of CONFIG GET: our settings, their Redis aliases, the no-op settings and the constants. Only the values of
/// wanted names are formatted.
fn rows(
    context: &Context<'_>,
    shows_secrets: bool,
    is_wanted: impl Fn(&str) -> bool,
) -> Vec<(&'static str, String)> {
    let config = context.node.config.load();
    let mut rows = Vec::new();
    let has_wanted = |names: &[&str]| names.iter().any(|name| is_wanted(name));
    for setting in SETTINGS
        .iter()
        .filter(|it| is_wanted(it.name) || has_wanted(it.aliases))
    {
        let mut value = setting.get(&config);
        // An empty value would suggest that no password is needed.
        if setting.name == "client.password" && context.node.users.overrides_password(&value) {
            "(overridden)".clone_into(&mut value);
        }
        // Redis does not show `user` lines. Any other secret would make its reader an administrator.
        let is_hidden =
            setting.name == "client.users" || !shows_secrets && is_secret_setting(setting.name);
        if is_hidden && !value.is_empty() {
            "(redacted)".clone_into(&mut value);
        }
        let in_redis = match (setting.name, value.as_str()) {
            ("log.level", "error") => "nothing",
            ("log.level", "warn") => "warning",
            ("log.level", "info") => "notice",
            (_, same) => same,
        };
        rows.extend(
            setting
                .aliases
                .iter()
                .map(|alias| (*alias, in_redis.to_owned())),
        );
        rows.push((setting.name, value));
    }
    for idle in config::IDLE.iter().filter(|it| has_wanted(it.names)) {
        let value = idle.get(&config);
        rows.extend(idle.names.iter().map(|name| (*name, value.to_owned())));
    }
    let fixed = fixed(context);
    rows.extend(fixed.map(|(name, value)| (name, value.to_owned())));
    rows.retain(|(name, _)| is_wanted(name));
    rows.cold_sort();
    rows
}

pub(super) fn config_get(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let patterns = argv.from(2);
    let shows_secrets = is_administrator(context.node, context.session);
    let found = rows(context, shows_secrets, |name| {
        patterns
            .iter()
            .any(|pattern| glob::matches_ignoring_case(pattern, name.as_bytes()))
    });
    context.reply.map(found.len());
    for (name, value) in found {
        // Echo an exact name in the client's letter case.
        let mut asked = patterns.iter();
        let asked = asked.find(|asked| asked.eq_ignore_ascii_case(name.as_bytes()));
        context.reply.bulk(asked.unwrap_or(name.as_bytes()));
        context.reply.bulk(value.as_bytes());
    }
    Ok(Flow::Done)
}

fn refused(name: &str, reason: &str) -> CommandError {
    format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}").into()
}

fn too_many_clients(room: u32) -> CommandError {
    let reason = format!(
        "The operating system is not able to handle the specified number of clients, try with {room}"
    );
    refused("maxclients", &reason)
}

/// Whether a value of `save` consists of pairs of seconds and changes.
fn is_schedule(value: &str) -> bool {
    let words = || value.split_whitespace();
    words().count().is_multiple_of(2) && words().all(|word| word.parse::<u64>().is_ok())
}

/// Applies all settings, or none if one is invalid.
pub(super) fn config_set(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    if !argv.len().is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    let _one_at_a_time = context.node.changing.lock();
    let mut config = context.node.config.load().as_ref().clone();
    let mut seen = Vec::new();
    let fixed = fixed(context);
    let mut arguments = argv.from(2).iter();
    while let (Some(name), Some(value)) = (arguments.next(), arguments.next()) {
        let name = String::from_utf8_lossy(name).into_owned();
        let failed = |reason: &str| refused(&name, reason);
        let text = String::from_utf8_lossy(value);
        let value = &*text;
        let mut fixed = fixed.clone();
        if let Some((_, is)) = fixed.find(|(known, _)| known.eq_ignore_ascii_case(&name)) {
            // As for a redis.conf, the commit log meets any schedule of snapshots.
            let is_met = name.eq_ignore_ascii_case("save")
                && context.node.engine().is_logged()
                && is_schedule(value);
            if is_met || is.eq_ignore_ascii_case(value) {
                continue;
            }
            return Err(failed("can't set immutable config"));
        }
        if let Some(idle) = config::Idle::find(&name) {
            let name = idle.names.first().copied().unwrap_or_default();
            if seen.contains(&name) {
                return Err(failed("duplicate parameter"));
            }
            seen.push(name);
            idle.set(&mut config, value).map_err(failed)?;
            continue;
        }
        if let Some(verdict) = config::retired::check(&name, value) {
            verdict.map_err(failed)?;
            continue;
        }
        let Some(setting) = find(&name) else {
            return Err(format!(
                "ERR Unknown option or number of arguments for CONFIG SET - '{name}'"
            )
            .into());
        };
        if seen.contains(&setting.name) {
            return Err(failed("duplicate parameter"));
        }
        seen.push(setting.name);
        if !setting.mutable {
            // Setup scripts may set an immutable setting to its current value.
            if setting.get(&config).eq_ignore_ascii_case(value) {
                continue;
            }
            return Err(failed("can't set immutable config"));
        }
        if setting.name == "client.password"
            && !config.client.password_file.is_empty()
            && context.node.users.uses_configured_password()
        {
            return Err(failed(
                "the password comes from client.password_file: change the file and send SIGHUP",
            ));
        }
        setting
            .set(&mut config, value)
            .map_err(|_| failed(&reason(setting, &name, value)))?;
        // A lossy UTF-8 conversion would silently change a password.
        if matches!(text, Cow::Owned(_)) {
            return Err(failed("argument must be UTF-8"));
        }
    }
    let quorums = config::quorum_problems(&config);
    if let Some(problem) = config::problems(&config).iter().chain(&quorums).next() {
        return Err(format!("ERR CONFIG SET failed - {problem}").into());
    }
    context.node.policy_rules().check_settings(&config)?;
    if seen.iter().any(|name| name.starts_with("tls.")) {
        let loaded = config.load_certificates();
        loaded.map_err(|problem| format!("ERR CONFIG SET failed - {problem}"))?;
    }
    let before = context.node.config.load_full();
    let clients = config.client.max_clients;
    if clients != before.client.max_clients {
        descriptors::make_room(clients).map_err(too_many_clients)?;
    }
    let known = config::warnings(&before);
    for warning in config::warnings(&config) {
        if !known.contains(&warning) {
            tracing::warn!("{warning}");
        }
    }
    let mut ticket = None;
    if seen.contains(&"client.password") {
        ticket = set_default_password(context.node, &config.client.password)?;
    }
    let ticket = context
        .node
        .facts
        .enqueue_settings(&before, &config)
        .or(ticket);
    context.node.apply(config);
    Ok(context.once_kept(ticket, None))
}

pub(super) fn config_resetstat(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    context.node.stats.reset();
    context.node.users.reset_stats();
    let sums = &context.node.keyspace.sums;
    sums.expired_keys.store(0, Relaxed);
    sums.evicted_keys.store(0, Relaxed);
    context.reply.ok();
    Ok(Flow::Done)
}

/// The live settings go to the file that the node was started with: never a directory or an address.
pub(super) fn config_rewrite(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let _one_at_a_time = context.node.changing.lock();
    config::rewrite(&context.node.config.load()).map_err(|error| format!("ERR {error}"))?;
    context.reply.ok();
    Ok(Flow::Done)
}

pub(super) fn config_help(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    help(context, "config")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::keyspace::eviction::victims::EvictionPolicy;

    #[test]
    fn the_settings_know_the_eviction_policies() {
        let setting = find("maxmemory-policy").expect("is a setting");
        for name in EvictionPolicy::names() {
            let mut config = config::Config::default();
            assert_eq!(setting.set(&mut config, name), Ok(()));
        }
    }

    #[test]
    fn a_retired_setting_takes_only_the_behaviour_that_is_left() {
        let refusal = "-ERR CONFIG SET failed (possibly related to argument 'client.safe_pops') - this setting is \
                       gone, because every pop now keeps its element if a node fails";
        crate::commands::testing::Bench::new().check(&[
            ("CONFIG SET client.safe_pops yes", "+OK"),
            ("CONFIG SET client.safe_pops no", refusal),
            ("CONFIG GET client.safe_pops", "[]"),
        ]);
    }
}
