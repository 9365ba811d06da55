//! Reads the settings and users of a running Redis. A managed server or a restricted user may refuse any of the
//! queries, so each has a fallback, or is reported as unread.

use anyhow::{Context as _, ensure};

use super::Access;
use super::documents::has_json;
use super::url::Url;
use crate::cli::client::{Client, TlsArgs};
use crate::config::encoding::escaped;
use crate::config::{Inherited, RedisVersion};
use crate::resp::{ErrorCode, Value};
use crate::types::{EventClasses, Printable};

/// Settings that a cluster does not inherit, and that an application can miss.
const NOTABLE: [&str; 4] = ["tls-port", "unixsocket", "cluster-enabled", "replicaof"];

/// Commands that operators disable or rename, and that every Redis since 2.8 has otherwise.
const OFTEN_DISABLED: &str = "bgrewriteaof bgsave client config debug del dump eval evalsha flushall flushdb info keys \
                              migrate monitor move pexpire psync rename restore save scan script select shutdown \
                              slaveof slowlog sort spop srem sync";

/// Redis's default, for a server that does not tell its own.
const DATABASES: u64 = 16;

/// The text of a reply. Unlike `Value::plain`, it keeps control characters.
fn text(reply: &Value) -> Option<String> {
    reply.as_bulk().map(escaped)
}

/// The value of a setting. `None`: the server does not have it, or refuses CONFIG.
fn setting(client: &mut Client, name: &str) -> anyhow::Result<Option<String>> {
    Ok(match client.call(&["CONFIG", "GET", name])? {
        Value::Map(pairs) => pairs.first().and_then(|(_, value)| text(value)),
        Value::Array(pair) => pair.get(1).and_then(text),
        _ => None,
    })
}

/// The lines of an ACL subcommand. `None`: the server refuses it.
fn acl(client: &mut Client, subcommand: &str) -> anyhow::Result<Option<Vec<String>>> {
    Ok(match client.call(&["ACL", subcommand])? {
        Value::Array(lines) => Some(lines.iter().filter_map(text).collect()),
        _ => None,
    })
}

/// The configuration of a running server, as the directives of a redis.conf.
pub(in crate::cli) struct OldServer {
    /// `HOST:PORT`.
    pub(in crate::cli) address: String,
    /// `None`: INFO does not show it.
    pub(in crate::cli) version: Option<RedisVersion>,
    /// Each is a name and its arguments.
    pub(in crate::cli) directives: Vec<Vec<String>>,
    /// What the server has not told, one sentence each.
    pub(in crate::cli) unread: Vec<String>,
}

impl OldServer {
    pub(in crate::cli) fn read(url: &str, tls: TlsArgs) -> anyhow::Result<Self> {
        let url = Url::parse(url)?;
        let access = Access::for_source(&url, tls)?;
        let mut server = Self {
            address: url.address,
            version: None,
            directives: Vec::new(),
            unread: Vec::new(),
        };
        let read = server.query(&access);
        read.with_context(|| format!("cannot read the old server {}", server.address))?;
        Ok(server)
    }

    fn add(&mut self, name: &str, value: &str) {
        self.directives
            .push(vec![name.to_owned(), value.to_owned()]);
    }

    fn query(&mut self, access: &Access) -> anyhow::Result<()> {
        let client = &mut access.connect(&self.address)?;
        let info = client.call(&["INFO"])?;
        ensure!(
            !matches!(info.code(), Some(ErrorCode::NoAuth | ErrorCode::Denied)),
            "{}; write redis://[USER]:PASSWORD@HOST:PORT",
            info.plain()
        );
        let info = text(&info).unwrap_or_default();
        let field = |name: &str| {
            let mut lines = info.lines();
            lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
        };
        ensure!(
            field("redis_mode") != Some("sentinel"),
            "this is a Sentinel; give the address of its master"
        );
        self.version = field("redis_version").and_then(RedisVersion::parse);
        let mut refused = Vec::new();
        for name in Inherited::SETTINGS {
            let in_info = || field(&name.replace('-', "_")).map(str::to_owned);
            match setting(client, name)?.or_else(in_info) {
                Some(value) => self.add(name, &value),
                // Redis has this one only since 6.2.
                None if name == "acl-pubsub-default" => {}
                None => refused.push(name),
            }
        }
        if refused.contains(&"databases") {
            let used = info.lines().filter_map(|line| {
                let (number, _) = line.strip_prefix("db")?.split_once(':')?;
                number.parse::<u64>().ok()?.checked_add(1)
            });
            self.add("databases", &used.fold(DATABASES, u64::max).to_string());
        }
        // This password has just worked, whereas `requirepass` can be outdated.
        let is_default_user = access.user.as_deref().is_none_or(|it| it == "default");
        if let Some(password) = access.password.as_deref().filter(|_| is_default_user) {
            self.add("requirepass", password.trim_end_matches(['\r', '\n']));
            refused.retain(|name| *name != "requirepass");
        }
        if !refused.is_empty() {
            let names = refused.join(", ");
            self.unread
                .push(format!("{names}: the server refuses CONFIG GET"));
        }
        self.query_notable(client)?;
        self.query_disabled(client)?;
        self.query_users(client, field("redis_version").unwrap_or_default())
    }

    fn query_notable(&mut self, client: &mut Client) -> anyhow::Result<()> {
        for name in NOTABLE {
            if let Some(value) = setting(client, name)? {
                self.add(name, &value);
            }
        }
        if setting(client, "appendfsync")?.is_some_and(|it| it == "always") {
            self.add("appendfsync", "always");
        }
        if let Some(dialect) = setting(client, "search-default-dialect")?.filter(|it| it != "1") {
            self.add("search-default-dialect", &dialect);
        }
        if let Value::Array(modules) = client.call(&["MODULE", "LIST"])? {
            for module in modules {
                let name = match &module {
                    Value::Array(fields) => fields.get(1),
                    map => map.field("name"),
                };
                // Valkey lists its engine for scripts as a module.
                if let Some(name) = name.map(Value::plain).filter(|it| it != "lua") {
                    self.add("loadmodule", &name);
                }
            }
        }
        // A managed server may hide its modules.
        if has_json(client)? {
            self.add("loadmodule", "ReJSON");
        }
        Ok(())
    }

    /// CONFIG GET does not show `rename-command`, but COMMAND no longer knows the name.
    fn query_disabled(&mut self, client: &mut Client) -> anyhow::Result<()> {
        // A dynamo node lacks some of these, and lists those that it has disabled.
        let mut disabled = setting(client, "client.disabled_commands")?;
        if client.call(&["RING"])?.code() == Some(ErrorCode::UnknownCommand) {
            let names = OFTEN_DISABLED.split(' ');
            let words: Vec<&str> = ["COMMAND", "INFO"]
                .into_iter()
                .chain(names.clone())
                .collect();
            disabled = client.call(&words)?.as_array().map(|known| {
                let missing = names.zip(known).filter(|it| *it.1 == Value::Null);
                missing.map(|it| it.0).collect::<Vec<_>>().join(" ")
            });
        }
        let Some(disabled) = disabled else {
            self.unread
                .push("rename-command: the server does not list its disabled commands".to_owned());
            return Ok(());
        };
        for name in disabled.split_whitespace() {
            self.directives
                .push(["rename-command", name, ""].map(str::to_owned).into());
        }
        Ok(())
    }

    fn query_users(&mut self, client: &mut Client, version: &str) -> anyhow::Result<()> {
        let Some(lines) = acl(client, "LIST")? else {
            let major = version.split('.').next().and_then(|it| it.parse().ok());
            if major.is_none_or(|major: u32| major >= 6) {
                self.unread
                    .push("users: the server refuses ACL LIST".to_owned());
            }
            return Ok(());
        };
        for line in lines {
            let mut words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            // Redis 6.0 has no rules for channels, and allows all.
            if version.starts_with("6.0.") {
                words.push("&*".to_owned());
            }
            self.directives.push(words);
        }
        Ok(())
    }
}

/// What an application can depend on besides the data, as far as a server tells it.
pub(super) struct Profile {
    users: Option<Vec<String>>,
    events: Option<EventClasses>,
    /// The eviction policy and whether it has a limit to act on.
    eviction: Option<(String, bool)>,
}

impl Profile {
    pub(super) fn read(client: &mut Client) -> anyhow::Result<Self> {
        let events = setting(client, "notify-keyspace-events")?;
        // A dynamo node with the disk engine evicts at the first of these.
        let limit = match setting(client, "storage.engine")?.as_deref() {
            Some("fjall") => "storage.max_disk",
            _ => "maxmemory",
        };
        let has_limit = setting(client, limit)?.is_some_and(|it| it != "0");
        Ok(Self {
            users: acl(client, "USERS")?,
            events: events.as_deref().and_then(EventClasses::parse),
            eviction: setting(client, "maxmemory-policy")?.map(|it| (it, has_limit)),
        })
    }

    fn evicting_policy(&self) -> Option<&str> {
        let (policy, has_limit) = self.eviction.as_ref()?;
        (*has_limit && policy != "noeviction").then_some(policy)
    }

    /// Describes what this source has and the target lacks. `role` is the word for the target.
    pub(super) fn missing_from(&self, cluster: &Self, role: &str) -> Vec<String> {
        let mut found = Vec::new();
        if let (Some(ours), Some(theirs)) = (&self.users, &cluster.users) {
            let missing = ours.iter().filter(|it| !theirs.contains(it));
            let missing: Vec<String> = missing.map(|it| Printable::new(it).to_string()).collect();
            if !missing.is_empty() {
                found.push(format!("the {role} lacks the users {}", missing.join(", ")));
            }
        }
        if let (Some(ours), Some(theirs)) = (self.events, cluster.events)
            && ours != theirs
            && ours != EventClasses::default()
        {
            found.push(format!(
                "notify-keyspace-events is \"{ours}\" on the source, and \"{theirs}\" on the {role}"
            ));
        }
        if let Some(policy) = self.evicting_policy()
            && cluster.eviction.is_some()
            && cluster.evicting_policy().is_none()
        {
            found.push(format!(
                "the source evicts by {}, and the {role} evicts nothing; see docs/recipes/cache.md",
                Printable::new(policy)
            ));
        }
        found
    }
}
