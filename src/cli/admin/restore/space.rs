//! Refuses a restore that cannot fit the limit of a node that does not evict, before it changes anything. For a
//! node that evicts, it warns.
//!
//! The estimate of the keys is low, so that the backup of a nearly full cluster passes.

use std::collections::BTreeSet;

use anyhow::ensure;

use super::{Mode, RestoreArgs, saved};
use crate::cli::admin::archive::Chain;
use crate::cli::admin::capacity::Capacity;
use crate::cli::admin::copies;
use crate::cli::admin::progress::{note, size};
use crate::cli::client::{Client, request};
use crate::commands::ring::report::info_field;
use crate::env::Clock;
use crate::node::backup::{Position, SLOT_BYTES, SavedValue};
use crate::rdb;
use crate::resp::Value;

/// The most keys, and about the most bytes, that are looked up and compressed together.
const BATCH_KEYS: usize = 512;
const BATCH_BYTES: usize = 1 << 20;

/// The space that keys take in each engine.
#[derive(Clone, Copy, Default)]
struct Footprint {
    memory: u64,
    disk: u64,
}

impl Footprint {
    fn add<'a>(&mut self, keys: impl Iterator<Item = &'a Key>) {
        let contents: Vec<&[u8]> = keys.map(|it| it.contents.as_slice()).collect();
        let joined = contents.concat();
        self.memory += (joined.len() + contents.len() * SLOT_BYTES) as u64;
        if !joined.is_empty() {
            // DUMP compresses about as well as the LSM tree does.
            self.disk += rdb::dump_string(&joined).len() as u64;
        }
    }
}

struct Key {
    position: Position,
    contents: Vec<u8>,
}

/// The footprint of the selected live keys, and of those that the cluster does not have.
#[derive(Default)]
struct Estimate {
    all: Footprint,
    missing: Footprint,
}

impl Estimate {
    fn of(client: &mut Client, chain: &Chain, args: &RestoreArgs) -> anyhow::Result<Self> {
        let (mut estimate, mut batch, mut bytes) = (Self::default(), Vec::<Key>::new(), 0);
        let (has_repeats, mut seen) = (chain.newest.found.instant.is_none(), BTreeSet::new());
        chain.for_each_key(|mut key| {
            if !args.selects(&key)
                || has_repeats && !seen.insert(copies::hash(&saved(&key.position, &[])))
            {
                return Ok(());
            }
            let value = SavedValue::of(&[key.take_record()?])?;
            if value.is_live(Clock::System.wall()) {
                let (mut contents, position) = (key.position.key.to_vec(), key.position);
                value
                    .contents()
                    .for_each(|it| contents.extend_from_slice(it));
                bytes += contents.len();
                batch.push(Key { position, contents });
            }
            if batch.len() >= BATCH_KEYS || bytes >= BATCH_BYTES {
                bytes = 0;
                estimate.add(client, &std::mem::take(&mut batch))?;
            }
            Ok(())
        })?;
        estimate.add(client, &batch)?;
        Ok(estimate)
    }

    fn add(&mut self, client: &mut Client, batch: &[Key]) -> anyhow::Result<()> {
        let mut missing = Vec::new();
        for keys in batch.chunk_by(|one, next| one.position.database == next.position.database) {
            let database = keys.first().map_or(0, |it| it.position.database.index());
            client.ask(&["SELECT", database.to_string().as_str()])?;
            let lookups = keys
                .iter()
                .flat_map(|it| request(&[&b"EXISTS"[..], &it.position.key[..]]));
            client.send(&lookups.collect::<Vec<u8>>())?;
            for key in keys {
                if client.receive()? == Value::Integer(0) {
                    missing.push(key);
                }
            }
        }
        self.all.add(batch.iter());
        self.missing.add(missing.into_iter());
        Ok(())
    }
}

/// Whether the cluster has an eviction policy. Also true if the user may not read INFO.
pub(super) fn may_evict(client: &mut Client) -> anyhow::Result<bool> {
    let info = client.call(&["INFO", "memory"])?;
    let info = info.as_bulk().map(String::from_utf8_lossy);
    Ok(info.is_none_or(|it| info_field(&it, "maxmemory_policy") != "noeviction"))
}

/// Checks the nodes that report a limit. A user who may not read the reports relies on the nodes' own refusals.
pub(super) fn check(
    client: &mut Client,
    capacity: &Capacity,
    chain: &Chain,
    args: &RestoreArgs,
) -> anyhow::Result<()> {
    if capacity.limits.is_empty() {
        return Ok(());
    }
    let Estimate { all, missing } = Estimate::of(client, chain, args)?;
    for limit in &capacity.limits {
        let share = |keys: Footprint| {
            limit.share_of(if limit.is_on_disk {
                keys.disk
            } else {
                keys.memory
            })
        };
        let replaced = if args.mode() == Mode::Replace {
            share(all)
        } else {
            0
        };
        let needed = if args.exact && args.patterns.is_empty() {
            replaced
        } else {
            replaced.max(limit.used + share(missing))
        };
        if limit.evicts && needed > limit.room() {
            note(&format!(
                "warning: the keys need {} or more, and {}",
                size(needed),
                limit.describe()
            ));
        }
        ensure!(
            limit.evicts || needed <= limit.bytes.max(limit.used),
            "nothing was restored: {} would hold {} or more, and its {} is {}; raise the limit, select fewer keys \
             with --match, or add --no-space-check",
            limit.node,
            size(needed),
            limit.setting,
            size(limit.bytes)
        );
    }
    Ok(())
}
