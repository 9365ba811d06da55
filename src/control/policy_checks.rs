//! Refuses a start that would not give the strong keys that the file or the cluster has.

use super::state_file::Memory;
use crate::config::{Config, Engine};
use crate::node::control::activation::strong_facts;
use crate::node::control::settings::{POLICY, has_settings};
use crate::types::ShellWord;

/// Why a member cannot start with this configuration and saved state.
pub(super) fn restart_problem(config: &Config, memory: &Memory) -> Option<String> {
    let facts = memory.state().facts();
    if config.storage.engine == Engine::Memory && strong_facts(facts).next().is_some() {
        return Some(
            "storage.engine = memory: the cluster has a STRONG policy, which needs the disk engine"
                .to_owned(),
        );
    }
    // A policy that a command has set or removed overrides the file.
    let is_unknown = |prefix: &str| {
        facts
            .register(&[POLICY, prefix.as_bytes()].concat())
            .is_none()
    };
    let ignored = config
        .policies
        .iter()
        .find(|it| it.strong && has_settings(facts) && is_unknown(&it.prefix));
    let prefix = &ignored?.prefix;
    let word = ShellWord::new(prefix);
    Some(format!(
        "policy.\"{prefix}\": the file's policies apply only to a new cluster, so these keys would not be strong. \
         Start without this section, and run POLICY SET {word:#} STRONG"
    ))
}
