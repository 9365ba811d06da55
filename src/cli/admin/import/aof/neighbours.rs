//! Keeps an AOF away from the keys that it has not written, such as those of a Redis Cluster's other shards.
//!
//! An AOF is a history. It can flush its server, or delete a key that has since moved to another shard. So a flush
//! deletes only the keys in the AOF's own slots, and the keys that earlier shards have in those slots are renamed for
//! the time of the replay.

use super::super::Report;
use super::super::batch::{Batch, quoted};
use super::super::cluster::Link;
use crate::commands::{is_script, resolve};
use crate::resp::{OwnedArgv, Value};
use crate::types::{SLOTS, slot_of};

/// The start of all keys in which an import keeps its state.
const BOOKKEEPING: &[u8] = b"dynamo:import:";
const ASIDE: &[u8] = b"dynamo:import:aside:";

/// The hash slots of the keys that an AOF has ever named.
#[derive(Clone)]
pub(in crate::cli::admin::import) struct Slots(Vec<bool>);

impl Default for Slots {
    fn default() -> Self {
        Self(vec![false; SLOTS.into()])
    }
}

impl Slots {
    pub(super) fn add_key(&mut self, key: &[u8]) {
        if let Some(slot) = self.0.get_mut(usize::from(slot_of(key).0)) {
            *slot = true;
        }
    }

    pub(super) fn add_command(&mut self, words: &[Vec<u8>]) {
        let owned = OwnedArgv::from_words(words.iter().map(Vec::as_slice));
        match resolve(owned.argv()) {
            // Before Redis 5.0, an AOF has whole scripts, which can use any key.
            Some(command) if is_script(command) => self.0.fill(true),
            Some(command) => command.keys(owned.argv()).for_each(|it| self.add_key(it)),
            // Such as RESTORE-ASKING.
            None => words.get(1).into_iter().for_each(|it| self.add_key(it)),
        }
    }

    pub(in crate::cli::admin::import) fn add_all(&mut self, other: &Self) {
        self.0
            .iter_mut()
            .zip(&other.0)
            .for_each(|(own, it)| *own |= it);
    }

    pub(in crate::cli::admin::import) fn overlap(&self, other: &Self) -> bool {
        self.0.iter().zip(&other.0).any(|(own, it)| *own && *it)
    }

    fn has(&self, key: &[u8]) -> bool {
        self.0.get(usize::from(slot_of(key).0)) == Some(&true) && !key.starts_with(BOOKKEEPING)
    }

    /// A key of the cluster that a replay could change, or that belongs to an unfinished import.
    pub(in crate::cli::admin::import) fn find_key(
        &self,
        link: &mut Link<'_>,
    ) -> anyhow::Result<Option<String>> {
        let mut found = None;
        link.scan(|_, _, keys| {
            let key = keys
                .iter()
                .find(|it| self.has(it) || it.starts_with(BOOKKEEPING));
            found = found.take().or_else(|| key.map(|it| quoted(it)));
            Ok(())
        })?;
        Ok(found)
    }

    /// Does the work of FLUSHDB, or without a database that of FLUSHALL.
    pub(super) fn flush(&self, link: &mut Link<'_>, only: Option<u64>) -> anyhow::Result<()> {
        link.scan(|link, database, keys| {
            let mut batch = Batch::default();
            batch.select(database);
            let own = keys
                .iter()
                .filter(|it| self.has(it) && only.is_none_or(|it| it == database));
            own.for_each(|key| batch.push(&[b"DEL", key]));
            link.run(&batch).map(drop)
        })
    }

    pub(in crate::cli::admin::import) fn set_aside(
        &self,
        link: &mut Link<'_>,
    ) -> anyhow::Result<()> {
        link.scan(|link, database, keys| {
            let own = keys.iter().filter(|it| self.has(it));
            let pairs: Vec<_> = own
                .map(|key| [key.clone(), [ASIDE, key].concat()])
                .collect();
            rename(link, database, &pairs).map(drop)
        })
    }
}

/// Gives the keys that were set aside their names again. If the replay has made the same key, that one stays.
pub(in crate::cli::admin::import) fn bring_back(
    link: &mut Link<'_>,
    report: &mut Report,
) -> anyhow::Result<()> {
    link.scan(|link, database, keys| {
        let pair = |key: &Vec<u8>| Some([key.clone(), key.strip_prefix(ASIDE)?.to_vec()]);
        let pairs: Vec<_> = keys.iter().filter_map(pair).collect();
        for [aside, key] in rename(link, database, &pairs)? {
            link.ask(database, &[b"DEL", aside])?;
            report.skip(
                &format!(
                    "one value of the key {} of database {database}",
                    quoted(key)
                ),
                "two AOFs have it, and the one that was named later applies",
            );
        }
        Ok(())
    })
}

/// Renames each key that still exists, so a retry or a repeated key of SCAN does no harm. Returns the pairs whose new
/// name was taken.
fn rename<'p>(
    link: &mut Link<'_>,
    database: u64,
    pairs: &'p [[Vec<u8>; 2]],
) -> anyhow::Result<Vec<&'p [Vec<u8>; 2]>> {
    const SCRIPT: &[u8] =
        b"return redis.call('EXISTS', KEYS[1]) == 0 and 1 or redis.call('RENAMENX', KEYS[1], KEYS[2])";
    let mut batch = Batch::default();
    batch.select(database);
    for [from, to] in pairs {
        batch.push(&[b"EVAL", SCRIPT, b"2", from, to]);
    }
    let replies = link.run(&batch)?.into_iter().skip(1);
    let taken = pairs
        .iter()
        .zip(replies)
        .filter(|it| it.1 == Value::Integer(0));
    Ok(taken.map(|it| it.0).collect())
}
