//! Copies a server that forbids SYNC, with SCAN and DUMP. Each key is read at a different moment.

use std::time::Duration;

use anyhow::{Context as _, bail};

use super::batch::{Batch, quoted};
use super::deadlines::page;
use super::load::Loader;
use crate::cli::client::Client;
use crate::env::Clock;
use crate::rdb::file::{Item, Piece};
use crate::rdb::{self, PayloadError};
use crate::resp::{ErrorCode, Value};
use crate::types::WallMs;

/// The source holds the payloads of one step in its output buffer.
const KEYS_PER_STEP: &[u8] = b"200";

/// DUMP of a large key can take long.
const REPLY_TIMEOUT: Duration = Duration::from_mins(5);

/// Copies all databases and libraries.
pub(super) fn copy(mut client: Client, loader: &mut Loader<'_, '_>) -> anyhow::Result<()> {
    client.set_timeouts(REPLY_TIMEOUT)?;
    let info = client
        .ask(&["INFO", "keyspace"])
        .context("the source has refused INFO")?;
    let info = String::from_utf8_lossy(info.as_bulk().unwrap_or_default());
    let number = |line: &str| {
        line.strip_prefix("db")?
            .split_once(':')?
            .0
            .parse::<u64>()
            .ok()
    };
    let others = info.lines().filter_map(number).filter(|it| *it != 0);
    let mut scan = Scan {
        client,
        database: 0,
        has_absolute_ttls: None,
    };
    // Many managed servers have one database, and no SELECT.
    scan.keys(loader)?;
    for database in others {
        let selected = scan.client.ask(&["SELECT", &database.to_string()]);
        selected.context("the source has refused SELECT")?;
        scan.database = database;
        scan.keys(loader)?;
    }
    match scan.client.call(&["FUNCTION", "DUMP"])? {
        Value::Bulk(payload) => {
            for code in rdb::restore_libraries(&payload)? {
                loader.take(Item::Library(&code))?;
            }
        }
        Value::Error(text) if ErrorCode::of(&text) == ErrorCode::UnknownCommand => {}
        other => loader
            .report()
            .skip("any function libraries", &other.plain()),
    }
    Ok(())
}

struct Scan {
    client: Client,
    database: u64,
    /// Whether PEXPIRETIME works, once that is known. Redis has it since 7.0.
    has_absolute_ttls: Option<bool>,
}

impl Scan {
    fn keys(&mut self, loader: &mut Loader<'_, '_>) -> anyhow::Result<()> {
        let mut cursor = b"0".to_vec();
        loop {
            let step: [&[u8]; 4] = [b"SCAN", &cursor, b"COUNT", KEYS_PER_STEP];
            let reply = self
                .client
                .ask(&step)
                .context("the source has refused SCAN")?;
            let keys;
            (cursor, keys) = page(reply)?;
            self.fetch(&keys, loader)?;
            if cursor == b"0" {
                return Ok(());
            }
        }
    }

    fn fetch(&mut self, keys: &[Vec<u8>], loader: &mut Loader<'_, '_>) -> anyhow::Result<()> {
        if let (None, Some(key)) = (self.has_absolute_ttls, keys.first()) {
            let reply = self.client.call(&[b"PEXPIRETIME".as_slice(), key])?;
            self.has_absolute_ttls = Some(matches!(reply, Value::Integer(_)));
        }
        let (ttl_command, base_ms) = match self.has_absolute_ttls {
            Some(true) => ("PEXPIRETIME", 0),
            _ => ("PTTL", Clock::System.wall().0),
        };
        let mut batch = Batch::default();
        for key in keys {
            batch.push(&[b"DUMP", key]);
            batch.push(&[ttl_command.as_bytes(), key]);
        }
        self.client.send(batch.bytes())?;
        for key in keys {
            let failed = || format!("cannot read the key {} from the source", quoted(key));
            let payload = self.client.receive().with_context(failed)?;
            match (payload, self.client.receive().with_context(failed)?) {
                (Value::Error(text), _)
                    if ErrorCode::of(&text) == ErrorCode::NoPerm && text.contains("to access") =>
                {
                    loader
                        .report()
                        .skip(&format!("the key {}", quoted(key)), &text);
                }
                (Value::Error(text), _) | (_, Value::Error(text)) => bail!("{}: {text}", failed()),
                // The key has expired or was deleted since SCAN.
                (Value::Null, _) | (_, Value::Integer(-2)) => {}
                (Value::Bulk(payload), Value::Integer(ms)) => {
                    let deadline = u64::try_from(ms).ok().map(|ms| WallMs(base_ms + ms));
                    self.load(key, &payload, deadline, loader)?;
                }
                _ => bail!("{}: unexpected reply", failed()),
            }
        }
        Ok(())
    }

    fn load(
        &self,
        key: &[u8],
        payload: &[u8],
        deadline: Option<WallMs>,
        loader: &mut Loader<'_, '_>,
    ) -> anyhow::Result<()> {
        let database = self.database;
        loader.report().bytes += payload.len() as u64;
        let pieces = match rdb::Value::pieces_of_payload(payload) {
            Err(PayloadError::Unsupported(what)) => {
                return loader.take(Item::SkippedKey {
                    database,
                    key,
                    what: &what,
                });
            }
            decoded => decoded.with_context(|| format!("cannot decode the key {}", quoted(key)))?,
        };
        let count = pieces.len();
        for (index, value) in pieces.into_iter().enumerate() {
            let (is_first, is_last) = (index == 0, index + 1 == count);
            loader.take(Item::Piece(Piece {
                database,
                key,
                deadline,
                value,
                is_first,
                is_last,
            }))?;
        }
        Ok(())
    }
}
