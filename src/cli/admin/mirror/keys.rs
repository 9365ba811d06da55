//! Makes keys of the target equal to those of the source. It reads both sides, and writes a key whole if they differ,
//! so every step can be repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail};

use super::content::Content;
use super::endpoint::{Endpoint, accepted, run};
use super::siblings::{self, Conflict, Siblings};
use super::undone::Undone;
use crate::cli::admin::import::batch::{Batch, quoted};
use crate::cli::admin::progress::note;
use crate::cli::client::Client;
use crate::env::{Clock, rng};
use crate::rdb::Packing;
use crate::rdb::stream::packing;
use crate::resp::{ErrorCode, Value};
use crate::types::{ColdSort as _, MAX_BULK_BYTES, slot_of};

/// The keys in one pipeline of reads. Their replies are taken one by one, so large values do not add up.
const KEYS_PER_READ: usize = 500;

/// A connection's strong writes wait for a commit whenever their partition changes. So the keys are sorted by slot, and
/// this many connections write different ranges of slots at the same time.
const WRITERS: usize = 16;
const SLOT_RANGES: u16 = 256;

/// A key that is on one side only, and expires within this time, has probably just expired on the other.
pub(super) const EXPIRY_SKEW_MS: u64 = 1_000;

const TOO_LARGE: &str = "it is too large for RESTORE";

/// What the target can lack of a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Value,
    Siblings,
    Producers,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Skipped {
    database: u64,
    key: Vec<u8>,
    part: Part,
}

/// What a mirror has done to the keys.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) copied: u64,
    pub(super) deleted: u64,
    /// A key has differed for another reason than its expiry. The caller clears this.
    pub(super) has_seen_write: bool,
    pub(super) undone: Undone,
    skipped: BTreeSet<Skipped>,
}

impl Tally {
    pub(super) fn skipped(&self) -> usize {
        self.skipped.len()
    }

    pub(super) fn skipped_in(&self, database: u64) -> Vec<Vec<u8>> {
        let skipped = self.skipped.iter().filter(|it| it.database == database);
        skipped.map(|it| it.key.clone()).collect()
    }

    /// Records why the target lacks a part of a key, or that it does not. Names it once.
    fn record(&mut self, database: u64, key: &[u8], part: Part, reason: Option<&str>) {
        let entry = Skipped {
            database,
            key: key.to_vec(),
            part,
        };
        let Some(reason) = reason else {
            self.skipped.remove(&entry);
            return;
        };
        if self.skipped.insert(entry) {
            let what = match part {
                Part::Value => "the key",
                Part::Siblings => "the siblings of the key",
                Part::Producers => "the idempotent producers of the key",
            };
            note(&format!(
                "skipped {what} {} of database {database}: {reason}",
                quoted(key)
            ));
        }
    }
}

/// The side that may have changed a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Source,
    Target,
}

/// What a comparison covers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Depth {
    /// Only what DUMP shows. A pass finds the keys with siblings by CONFLICTS, which omits conflicts of types.
    Shown,
    Siblings,
}

/// What the target needs of a key, besides what DUMP shows.
enum Need {
    Nothing,
    Siblings {
        wanted: Siblings,
        is_held: bool,
    },
    /// Only the target has siblings. This context covers them.
    Removal(Vec<u8>),
}

/// A key as DUMP shows it, or why that has failed.
type Dumped = Result<Option<Content>, String>;

enum Verdict {
    Equal,
    /// Its siblings are compared in another call.
    Later,
    Skip(String),
    Write(Change),
}

enum Change {
    Restore(Content),
    /// A record for RING RESTORE, and its fingerprint.
    Siblings(Vec<u8>, u64),
    /// DEL leaves a hidden value alone, so that takes its context.
    Delete(Option<Vec<u8>>),
}

impl Change {
    fn fingerprint(&self) -> u64 {
        match self {
            Self::Restore(content) => content.fingerprint(),
            Self::Siblings(_, fingerprint) => *fingerprint,
            Self::Delete(_) => 0,
        }
    }
}

/// A command in the batch for the target.
struct Write<'k> {
    key: &'k [u8],
    is_delete: bool,
    is_expiry: bool,
}

/// The next writes of one connection.
#[derive(Default)]
struct Lane<'k> {
    batch: Batch,
    writes: Vec<Write<'k>>,
}

/// The connections over which keys are copied.
pub(super) struct Copier {
    pub(super) source: Client,
    pub(super) target: Client,
    /// Further connections to the target, which write while the first still has replies to read.
    writers: Vec<Client>,
    pub(super) is_to_redis: bool,
}

/// Runs each of the commands on each key.
fn for_each_key(database: u64, commands: &[&[u8]], keys: &[Vec<u8>]) -> Batch {
    let mut batch = Batch::default();
    batch.select(database);
    for key in keys {
        commands
            .iter()
            .for_each(|command| batch.push(&[command, key]));
    }
    batch
}

/// Separates an error about one key, as the inner one, from those about the server or the user.
pub(super) fn of_one_key(reply: Value) -> anyhow::Result<Result<Value, String>> {
    match (reply.code(), reply) {
        (Some(ErrorCode::Other), Value::Error(text)) if text.starts_with("ERR ") => Ok(Err(text)),
        (Some(ErrorCode::Io | ErrorCode::Siblings | ErrorCode::WrongType), Value::Error(text)) => {
            Ok(Err(text))
        }
        (_, reply) => accepted(reply).map(Ok),
    }
}

/// Takes the replies to PEXPIRETIME and DUMP. If a write comes between them, the feed reports the key again.
fn receive_content(client: &mut Client) -> anyhow::Result<Dumped> {
    Ok(
        match (
            of_one_key(client.receive()?)?,
            of_one_key(client.receive()?)?,
        ) {
            (Err(reason), _) | (_, Err(reason)) => Err(reason),
            (Ok(Value::Integer(-2)), _) | (_, Ok(Value::Null)) => Ok(None),
            (_, Ok(Value::Bulk(payload))) if payload.len() > MAX_BULK_BYTES => {
                Err(TOO_LARGE.to_owned())
            }
            (Ok(Value::Integer(ms)), Ok(Value::Bulk(payload))) => Ok(Some(Content {
                payload,
                expiry_ms: u64::try_from(ms).ok(),
            })),
            _ => bail!("unexpected reply"),
        },
    )
}

impl Copier {
    pub(super) fn connect(
        source: &mut Endpoint<'_>,
        target: &mut Endpoint<'_>,
    ) -> anyhow::Result<Self> {
        let mut source = source.connect()?;
        // The reads must not change the order of eviction. A user who may not ask for that can still copy.
        source.call(&["CLIENT", "NO-TOUCH", "ON"])?;
        Ok(Self {
            source,
            target: target.connect()?,
            writers: (0..WRITERS)
                .map(|_| target.connect())
                .collect::<anyhow::Result<_>>()?,
            is_to_redis: !target.is_dynamo(),
        })
    }

    pub(super) fn missing_from_source(
        &mut self,
        database: u64,
        keys: Vec<Vec<u8>>,
    ) -> anyhow::Result<Vec<Vec<u8>>> {
        let replies = run(
            &mut self.source,
            &for_each_key(database, &[b"EXISTS"], &keys),
        )?;
        let all = keys.into_iter().zip(replies.into_iter().skip(1));
        Ok(all
            .filter(|it| it.1 == Value::Integer(0))
            .map(|it| it.0)
            .collect())
    }

    /// Names the siblings that the target cannot get. At `Depth::Siblings`, compares the others.
    fn find_needs(
        &mut self,
        depth: Depth,
        database: u64,
        keys: &[Vec<u8>],
        tally: &mut Tally,
    ) -> anyhow::Result<Vec<Need>> {
        let found = siblings::find(&mut self.source, database, keys)?;
        for (key, found) in keys.iter().zip(&found) {
            let lost = match found {
                Some(it) if it.has_other_type => Some(Conflict::Types),
                Some(it) if self.is_to_redis => Some(it.conflict),
                _ => None,
            };
            tally.record(database, key, Part::Siblings, lost.map(Conflict::advice));
        }
        if self.is_to_redis || depth == Depth::Shown {
            return Ok(Vec::new());
        }
        let wanted = Siblings::read(&mut self.source, database, keys, &found)?;
        let found = siblings::find(&mut self.target, database, keys)?;
        let held = Siblings::read(&mut self.target, database, keys, &found)?;
        let all = wanted.into_iter().zip(held).zip(found);
        let needs = all.map(|((wanted, held), found)| match (wanted, found) {
            (Some(wanted), _) => Need::Siblings {
                is_held: held.is_some_and(|it| wanted.matches(&it)),
                wanted,
            },
            (None, Some(found)) => Need::Removal(found.context),
            (None, None) => Need::Nothing,
        });
        Ok(needs.collect())
    }

    pub(super) fn copy(
        &mut self,
        database: u64,
        keys: &[Vec<u8>],
        tally: &mut Tally,
    ) -> anyhow::Result<()> {
        self.copy_after(Side::Source, database, keys, tally)
    }

    /// Compares one key of the source. That finds a flush of the target while its feed has gaps anyway.
    pub(super) fn copy_sample(&mut self, database: u64, tally: &mut Tally) -> anyhow::Result<()> {
        match run(&mut self.source, &Batch::of(database, &[b"RANDOMKEY"]))?.pop() {
            Some(Value::Bulk(key)) if !tally.skipped_in(database).contains(&key) => {
                self.copy(database, &[key], tally)
            }
            _ => Ok(()),
        }
    }

    pub(super) fn copy_after(
        &mut self,
        changed: Side,
        database: u64,
        keys: &[Vec<u8>],
        tally: &mut Tally,
    ) -> anyhow::Result<()> {
        self.copy_all(changed, Depth::Siblings, database, keys, tally)
    }

    /// Like [`Self::copy`], but leaves siblings to a later call of that.
    pub(super) fn copy_shown(
        &mut self,
        database: u64,
        keys: &[Vec<u8>],
        tally: &mut Tally,
    ) -> anyhow::Result<()> {
        self.copy_all(Side::Source, Depth::Shown, database, keys, tally)
    }

    fn copy_all(
        &mut self,
        changed: Side,
        depth: Depth,
        database: u64,
        keys: &[Vec<u8>],
        tally: &mut Tally,
    ) -> anyhow::Result<()> {
        let mut keys = keys.to_vec();
        keys.cold_sort_by_key(|key| slot_of(key).0);
        keys.chunks(KEYS_PER_READ).try_for_each(|keys| {
            let needs = self.find_needs(depth, database, keys, tally)?;
            self.copy_some(changed, database, keys, needs, tally)
        })
    }

    /// Decides what to write of a key, from what DUMP has shown on both sides.
    fn compare(&self, wanted: Dumped, held: &Dumped, need: Need) -> Verdict {
        let is_equal = match (&wanted, held) {
            (Ok(None), Ok(None)) | (Err(_), Err(_)) => true,
            (Ok(Some(wanted)), Ok(Some(held))) => wanted.matches(held, self.is_to_redis),
            _ => false,
        };
        let is_conflict = |reason: &str| ErrorCode::of(reason) == ErrorCode::Siblings;
        let change = match (need, wanted) {
            (Need::Siblings { is_held: true, .. }, _) if is_equal => return Verdict::Equal,
            (Need::Siblings { wanted, .. }, _) => match wanted.record() {
                record if record.len() > MAX_BULK_BYTES => {
                    return Verdict::Skip(TOO_LARGE.to_owned());
                }
                record => Change::Siblings(record, wanted.fingerprint()),
            },
            // CONFLICTS or the feed names this key.
            (_, Err(reason)) if is_conflict(&reason) && !self.is_to_redis => return Verdict::Later,
            (_, Err(reason)) => return Verdict::Skip(reason),
            (Need::Nothing, _) if is_equal => return Verdict::Equal,
            (_, Ok(Some(content))) => Change::Restore(content),
            (Need::Nothing, Ok(None)) => Change::Delete(None),
            (Need::Removal(context), Ok(None)) => Change::Delete(Some(context)),
        };
        Verdict::Write(change)
    }

    /// `needs` has an entry for each key, or none.
    fn copy_some(
        &mut self,
        changed: Side,
        database: u64,
        keys: &[Vec<u8>],
        needs: Vec<Need>,
        tally: &mut Tally,
    ) -> anyhow::Result<()> {
        let reads = for_each_key(database, &[b"PEXPIRETIME", b"DUMP"], keys);
        self.source.send(reads.bytes())?;
        self.target.send(reads.bytes())?;
        accepted(self.source.receive()?)?;
        accepted(self.target.receive()?)?;
        let mut needs = needs.into_iter();
        let mut lanes: [Lane<'_>; WRITERS] = Default::default();
        for key in keys {
            let failed =
                |side: &str| format!("cannot read the key {} from the {side}", quoted(key));
            let wanted = receive_content(&mut self.source).with_context(|| failed("source"))?;
            let held = receive_content(&mut self.target).with_context(|| failed("target"))?;
            if let (true, Ok(wanted)) = (self.is_to_redis, &wanted) {
                let reason = wanted
                    .as_ref()
                    .filter(|it| it.has_producers())
                    .map(|_| "Redis does not restore them");
                tally.record(database, key, Part::Producers, reason);
            }
            let soon_ms = Clock::System.wall().0 + EXPIRY_SKEW_MS;
            let is_expiry = match (&wanted, &held) {
                (Ok(Some(lone)), Ok(None)) | (Ok(None), Ok(Some(lone))) => {
                    lone.expiry_ms.is_some_and(|it| it <= soon_ms)
                }
                _ => false,
            };
            let change = match self.compare(wanted, &held, needs.next().unwrap_or(Need::Nothing)) {
                Verdict::Write(change) => change,
                Verdict::Later => continue,
                Verdict::Equal => {
                    tally.record(database, key, Part::Value, None);
                    continue;
                }
                Verdict::Skip(reason) => {
                    tally.record(database, key, Part::Value, Some(&reason));
                    continue;
                }
            };
            if changed == Side::Target
                && !is_expiry
                && !tally.undone.try_repair(database, key, change.fingerprint())
            {
                tally.record(
                    database,
                    key,
                    Part::Value,
                    Some("it changes again and again on the target"),
                );
                continue;
            }
            let range = usize::from(slot_of(key).partition(SLOT_RANGES).0);
            let Lane { batch, writes } = lanes.get_mut(range % WRITERS).context("no such lane")?;
            writes.push(Write {
                key,
                is_delete: matches!(change, Change::Delete(_)),
                is_expiry,
            });
            batch.select(database);
            match change {
                Change::Restore(Content { payload, expiry_ms }) => {
                    let payload = self.repack(database, key, payload)?;
                    let at = expiry_ms.unwrap_or(0).to_string();
                    batch.push(&[
                        b"RESTORE",
                        key,
                        at.as_bytes(),
                        &payload,
                        b"REPLACE",
                        b"ABSTTL",
                    ]);
                }
                Change::Siblings(record, _) => {
                    batch.push(&[b"RING", b"RESTORE", key, &record, b"REPLACE"]);
                }
                Change::Delete(None) => batch.push(&[b"DEL", key]),
                Change::Delete(Some(context)) => batch.push(&[b"DELCTX", key, &context]),
            }
            if batch.is_full() {
                self.write(database, &std::mem::take(&mut lanes), tally)?;
            }
        }
        self.write(database, &lanes, tally)
    }

    /// Gives a stream the target's packing, if that matters.
    fn repack(&mut self, database: u64, key: &[u8], payload: Vec<u8>) -> anyhow::Result<Vec<u8>> {
        let Some(stream) = packing::affected(&payload) else {
            return Ok(payload);
        };
        if !self.is_to_redis {
            return Ok(stream.dump_for(Some(Packing::Old)));
        }
        let idle = self.writers.first_mut().context("no connection")?;
        idle.ask(&["SELECT", &database.to_string()])?;
        idle.send(&packing::probe(key, rng::random_u64()))?;
        for _ in 1..packing::PROBE_REPLIES {
            idle.receive()?;
        }
        Ok(stream.dump_for(packing::of_probe(&idle.receive()?)))
    }

    fn write(
        &mut self,
        database: u64,
        lanes: &[Lane<'_>; WRITERS],
        tally: &mut Tally,
    ) -> anyhow::Result<()> {
        let writers = self.writers.iter_mut().zip(lanes);
        let sent: Vec<_> = writers
            .map(|(writer, lane)| writer.send(lane.batch.bytes()))
            .collect();
        // All replies are awaited, so that no write of this attempt runs after those of the next.
        let mut answers: Vec<anyhow::Result<Vec<Value>>> = Vec::new();
        for ((writer, lane), sent) in self.writers.iter_mut().zip(lanes).zip(sent) {
            if answers.iter().any(Result::is_err) {
                // That failure has given the others their time.
                writer.set_read_timeout(Duration::from_secs(1))?;
            }
            answers.push(
                sent.and_then(|()| (0..lane.batch.len()).map(|_| writer.receive()).collect()),
            );
        }
        for (lane, replies) in lanes.iter().zip(answers) {
            Self::count(
                database,
                &lane.writes,
                replies.context("cannot write to the target")?,
                tally,
            )?;
        }
        Ok(())
    }

    fn count(
        database: u64,
        writes: &[Write<'_>],
        replies: Vec<Value>,
        tally: &mut Tally,
    ) -> anyhow::Result<()> {
        let mut replies = replies.into_iter();
        // The first reply is that of SELECT.
        replies.next().map(accepted).transpose()?;
        for (write, reply) in writes.iter().zip(replies) {
            let failed = || format!("the target has refused the key {}", quoted(write.key));
            let refusal = of_one_key(reply).with_context(failed)?.err();
            let reason = refusal.map(|text| format!("the target cannot restore its type ({text})"));
            tally.record(database, write.key, Part::Value, reason.as_deref());
            if reason.is_none() {
                tally.has_seen_write |= !write.is_expiry;
                tally.deleted += u64::from(write.is_delete);
                tally.copied += u64::from(!write.is_delete);
            }
        }
        Ok(())
    }
}
