//! Translates a redis.conf into settings.
//!
//! A directive that is a setting's name or Redis alias sets it. A directive whose loss would be unsafe is an error
//! (`unsupported`). All others are named in one warning.

mod syntax;
#[cfg(test)]
mod tests;
mod unsupported;

use std::path::{Path, PathBuf};

use self::syntax::Directive;
pub(super) use self::syntax::is_redis_conf;
use super::encoding::{NOT_UTF8, has_escapes};
use super::settings::{Setting, find};
use super::value::truth;
use super::{ClientAuth, Config, Durability, Engine, PeerTls};
use crate::types::Printable;

/// Applies a file and those that it includes. Returns the warnings.
pub(super) fn apply(
    config: &mut Config,
    path: &Path,
    text: &str,
    problems: &mut Vec<String>,
) -> Vec<String> {
    let (mut directives, directory) = syntax::parse(path, text, problems);
    let mut translation = Translation {
        config,
        directory,
        named: Vec::new(),
        ignored: Vec::new(),
        is_append_only: false,
        has_snapshots: true,
    };
    // These two are checked against settings that may follow them.
    directives.sort_by_key(|it| matches!(it.name.as_str(), "user" | "tls-protocols"));
    for directive in &directives {
        if let Err(reason) = translation.take(directive) {
            let (place, name) = (&directive.place, &directive.name);
            problems.push(format!("{place}: {name}: {}", Printable::new(&reason)));
        }
    }
    translation.apply_redis_defaults();
    let warnings = translation.warnings().into_iter();
    warnings
        .map(|warning| format!("{}: {warning}", path.display()))
        .collect()
}

/// The settings so far, and the directives whose meaning depends on others.
struct Translation<'a> {
    config: &'a mut Config,
    /// The file's `dir`. Redis resolves relative paths against it.
    directory: PathBuf,
    /// The settings that the file has set.
    named: Vec<&'static str>,
    /// The directives without effect, in order of appearance.
    ignored: Vec<String>,
    is_append_only: bool,
    /// Redis saves snapshots unless the file has `save ""`.
    has_snapshots: bool,
}

impl Translation<'_> {
    fn take(&mut self, directive: &Directive) -> Result<(), String> {
        let name = directive.name.as_str();
        if let Some(setting) = find(name) {
            return self.set(setting, directive);
        }
        unsupported::check(directive, self.config)?;
        let is_honored = match name {
            "appendonly" => {
                self.is_append_only = truth(directive.value()?).ok_or("must be yes or no")?;
                true
            }
            "save" => {
                self.has_snapshots = directive.arguments != [""];
                true
            }
            "daemonize" => directive.is("no"),
            "logfile" => directive.is(""),
            "user" => true,
            _ => false,
        };
        if !is_honored && !self.ignored.contains(&directive.name) {
            self.ignored.push(directive.name.clone());
        }
        Ok(())
    }

    fn set(&mut self, setting: &'static Setting, directive: &Directive) -> Result<(), String> {
        let text = match directive.name.as_str() {
            "bind" => {
                // Redis's `*` is IPv4 only.
                let addresses = directive.arguments.iter().map(|it| match it.as_str() {
                    "*" => "0.0.0.0",
                    "-*" => "-0.0.0.0",
                    other => other,
                });
                addresses.collect::<Vec<&str>>().join(" ")
            }
            "dir" => {
                directive.value()?;
                self.directory.display().to_string()
            }
            "client-output-buffer-limit" => directive.arguments.join(" "),
            "enable-debug-command" if directive.is("local") => "no".to_owned(),
            // Both name `peer.tls`, which is on if either of them is.
            "tls-cluster" | "tls-replication" if self.config.peer.tls == PeerTls::Yes => {
                return Ok(());
            }
            _ if setting.is_list() => directive.arguments.join(" "),
            _ if setting.is_path() && setting.name != "node.data_dir" => {
                self.resolve(directive.value()?)
            }
            _ => directive.value()?.to_owned(),
        };
        if has_escapes(&text) {
            return Err(NOT_UTF8.to_owned());
        }
        self.named.push(setting.name);
        setting.set(self.config, &text)
    }

    fn resolve(&self, path: &str) -> String {
        if path.is_empty() || path.starts_with('~') {
            return path.to_owned();
        }
        self.directory.join(path).display().to_string()
    }

    /// Sets what follows from several directives, or from the absence of one.
    fn apply_redis_defaults(&mut self) {
        let config = &mut *self.config;
        if config.client.tls_port != 0 && !self.named.contains(&"tls.auth_clients") {
            config.tls.auth_clients = ClientAuth::Yes;
        }
        let storage = &mut config.storage;
        // Redis fsyncs each snapshot, even with `appendfsync no`.
        if self.has_snapshots && storage.durability == Durability::Os {
            storage.durability = Durability::Everysec;
        }
        // Without eviction, a Redis that does not persist by itself may still be saved with BGSAVE.
        let is_cache =
            !self.has_snapshots && !self.is_append_only && storage.eviction != "noeviction";
        if is_cache && !self.named.contains(&"storage.engine") {
            storage.engine = Engine::Memory;
        }
    }

    fn warnings(&self) -> Vec<String> {
        let (client, storage) = (&self.config.client, &self.config.storage);
        let is_on_disk = storage.engine == Engine::Fjall;
        let mut warnings = Vec::new();
        let explained = self.ignored.iter().map(|name| match name.as_str() {
            "daemonize" => "daemonize (the node stays in the foreground)",
            "logfile" => "logfile (the log goes to standard error)",
            name => name,
        });
        let mut ignored: Vec<&str> = explained.collect();
        if is_on_disk && storage.eviction != "noeviction" {
            ignored.push("maxmemory-policy (only storage.engine memory evicts keys)");
        }
        if is_on_disk && !self.has_snapshots && !self.is_append_only {
            ignored.push("save (keys are on disk unless storage.engine is memory)");
        }
        if !ignored.is_empty() {
            warnings.push(format!(
                "these directives have no effect: {}",
                ignored.join(", ")
            ));
        }
        if !is_on_disk && !self.named.contains(&"storage.engine") {
            warnings.push(
                "this file evicts keys and does not persist them, so it selects storage.engine memory: a restart loses \
                 this node's data"
                    .to_owned(),
            );
        }
        let admits_remote_clients =
            !client.protected_mode || !client.password.is_empty() || !client.acl_file.is_empty();
        if admits_remote_clients && !self.named.contains(&"client.bind") {
            warnings.push(
                "no bind directive: the default is loopback only, unlike in Redis; `bind * -::*` admits other hosts"
                    .to_owned(),
            );
        }
        warnings
    }
}
