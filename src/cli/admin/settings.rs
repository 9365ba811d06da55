//! Settings in a backup: all that CONFIG SET can change, except secrets.

use std::collections::BTreeMap;

use anyhow::bail;

use crate::cli::client::Client;
use crate::commands::redact::is_secret_setting;
use crate::commands::ring::report::{Field as _, Replies, Settings};
use crate::config::Config;
use crate::config::settings::{SETTINGS, Setting};
use crate::resp::{ErrorCode, Value};
use crate::types::Database;

/// Each setting's name and value.
pub(super) type Values = BTreeMap<String, String>;

fn is_saved(setting: &Setting) -> bool {
    setting.mutable && !is_secret_setting(setting.name)
}

/// The cluster's settings. If the nodes differ in one, it has the first value that is not the default.
pub(super) fn read(client: &mut Client) -> anyhow::Result<Values> {
    let own = client.ask(&["CONFIG", "GET", "*"])?;
    if !matches!(own, Value::Map(_)) {
        bail!("CONFIG GET has returned no map");
    }
    let others = client.call(&["RING", "OTHERS", "RING", "SETTINGS"])?;
    let others = Replies::<Settings>::read("", &Value::Null, &others).answered;
    let (defaults, mut values) = (Config::default(), Values::new());
    for setting in SETTINGS.iter().filter(|it| is_saved(it)) {
        let Some(own) = own.field(setting.name).and_then(String::read) else {
            continue;
        };
        let rows = others.iter().flat_map(|(_, rows)| rows);
        let theirs = rows.filter(|it| it.0 == setting.name).map(|it| &it.1);
        let (default, mut all) = (setting.get(&defaults), [&own].into_iter().chain(theirs));
        let value = all.find(|it| **it != default).unwrap_or(&own);
        values.insert(setting.name.to_owned(), value.clone());
    }
    Ok(values)
}

/// The number of databases. If the server refuses CONFIG, SELECT finds it, and the connection ends in database 0.
pub(super) fn database_count(client: &mut Client) -> anyhow::Result<u8> {
    let setting = client.call(&["CONFIG", "GET", "databases"])?;
    if let Some(count) = setting
        .field("databases")
        .and_then(|it| it.plain().parse().ok())
    {
        return Ok(count);
    }
    let mut count = 1;
    while count < u8::MAX {
        match client.call(&["SELECT", &count.to_string()])?.code() {
            None => count += 1,
            Some(ErrorCode::Other) => break,
            // The user may not select it, which says nothing of their number.
            Some(_) if count < Database::CLASSIC_COUNT => count = Database::CLASSIC_COUNT,
            Some(_) => break,
        }
    }
    client.call(&["SELECT", "0"])?;
    Ok(count)
}

/// Why a restore never applies a setting. These belong to the machines and the network, or can delete data.
pub(super) fn why_never_applied(setting: &Setting) -> Option<&'static str> {
    let key = setting.key();
    let is_limit = key.starts_with("max_") && setting.section() != "slowlog"
        || key.ends_with("_limit")
        || key.ends_with("_max_keys");
    Some(match setting.name {
        _ if !is_saved(setting) => "CONFIG SET cannot change it",
        "cluster.n" => "a restore never changes N",
        "storage.eviction" => "a restore never changes eviction",
        _ if is_limit => "a restore never changes limits",
        _ if setting.is_path() => "a restore never changes paths",
        "tls.auth_clients" | "client.protected_mode" | "http.hosts" => {
            "a restore never changes who can connect"
        }
        _ => return None,
    })
}
