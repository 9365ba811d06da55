//! The directives that prevent startup, because a node without them would be less protected or would serve other data
//! than the file intends.

use super::modules::{self, OTHER_DEFAULT};
use super::syntax::Directive;
use crate::config::Config;
use crate::config::settings::{self, SETTINGS};

/// Directives, the value with which they are harmless, and the advice for any other value.
const UNSUPPORTED: &[(&[&str], Option<&str>, &str)] = &[
    (
        &["loadmodule"],
        None,
        "the module's commands and types would be missing; remove the line if no client needs them",
    ),
    (&["search-default-dialect"], Some("1"), OTHER_DEFAULT),
    (&["search-default-scorer"], Some("bm25std"), OTHER_DEFAULT),
    (
        &["replicaof", "slaveof", "primaryof"],
        Some("no one"),
        "the node would be writable and would not have the primary's data; remove the line, and copy a Redis with \
         `dynamo admin import` or join a cluster with --seed",
    ),
    (
        &["cluster-enabled"],
        Some("no"),
        "the node would not join a Redis Cluster; remove the line, join nodes with --seed, and set \
         client.cluster_port for cluster clients",
    ),
    (
        &["sentinel"],
        None,
        "this is a Sentinel's file; every node answers Sentinel clients for client.sentinel_names",
    ),
    (
        &["min-replicas-to-write", "min-slaves-to-write"],
        Some("0"),
        "writes could be acknowledged with fewer copies; remove the line and set cluster.w",
    ),
    (
        &["tls-auth-clients-user"],
        Some("off"),
        "a client with a certificate would be the default user; let clients send AUTH",
    ),
];

/// Checks a directive that is not a setting. An error says why it cannot be ignored.
pub(super) fn check(directive: &Directive, config: &Config) -> Result<(), String> {
    let name = directive.name.as_str();
    let row = UNSUPPORTED.iter().find(|row| row.0.contains(&name));
    let is_built_in = modules::is_built_in(directive);
    let advice = match (row, name) {
        _ if is_built_in && modules::changes_default(directive) => OTHER_DEFAULT,
        _ if is_built_in => return Ok(()),
        (Some((_, Some(harmless), _)), _) if directive.is(harmless) => return Ok(()),
        (Some((_, _, advice)), _) => *advice,
        (None, "tls-protocols") if config.client.tls_port != 0 && !allows_tls_1_2(directive) => {
            "the node accepts both TLSv1.2 and TLSv1.3; remove the line if that is acceptable"
        }
        _ => return check_spelling(name),
    };
    Err(format!("not supported, and unsafe to ignore: {advice}"))
}

fn allows_tls_1_2(directive: &Directive) -> bool {
    let protocols = directive.arguments.concat().to_ascii_lowercase();
    protocols.is_empty() || protocols.contains("tlsv1.2")
}

/// Refuses a likely typo: ignoring `requirepas` would leave the node open.
fn check_spelling(name: &str) -> Result<(), String> {
    if name.contains('.') {
        return Err(settings::unknown(name));
    }
    if super::flags::is_known(name) {
        return Ok(());
    }
    let aliases = SETTINGS.iter().flat_map(|setting| setting.aliases);
    let unsupported = UNSUPPORTED.iter().flat_map(|row| row.0);
    let mut known = aliases.chain(unsupported).chain(&[
        "include",
        "user",
        "rename-command",
        "appendonly",
        "save",
    ]);
    let is_near = |known: &&&str| {
        let most = if known.len() < 8 { 1 } else { 2 };
        (1..=most).contains(&strsim::damerau_levenshtein(known, name))
    };
    match known.find(is_near) {
        Some(near) => Err(format!("unknown directive; did you mean {near}?")),
        None => Ok(()),
    }
}
