//! `dynamo admin restore DIR`: verifies the entire backup, then sends its records to a cluster of any size. Each record
//! is a write that merges with the key's current state.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{bail, ensure};

use super::backup::{BEGINS, ENDS, INCOMPLETE};
use super::copies::{self, Copies};
use super::progress::{Progress, size};
use super::{functions, users};
use crate::cli::client::{Client, request};
use crate::node::status::doctor::words::counted;
use crate::resp::{ErrorCode, MAX_REQUEST_BYTES, Value};
use crate::store::disk::RealDisk;
use crate::store::log::{Body, EntryKind, EntryRef, LogConfig, SavedRef, about, replay, report};
use crate::types::MAX_BULK_BYTES;
use crate::types::{Printable, WallMs};

/// Limits of one pipelined batch: commands here, bytes below.
const BATCH: usize = 512;
const BATCH_BYTES: usize = 1 << 20;

/// Delay before a request that was rejected, or whose outcome is unknown, is retried. Merging is idempotent.
const PAUSE: Duration = Duration::from_millis(200);
const TRIES: usize = 300;

/// The summary of a verified backup.
#[derive(Debug, Default)]
pub(in crate::cli) struct Found {
    pub(in crate::cli) records: u64,
    /// The source: the cluster's ID, then `cluster` or a node's name.
    pub(in crate::cli) of: Vec<String>,
    /// Partitions of which acknowledged writes may be missing.
    pub(in crate::cli) incomplete: Vec<String>,
    /// Nodes whose hints may be missing.
    pub(in crate::cli) unread_hints: Vec<String>,
    /// When its last entry was written.
    pub(in crate::cli) finished: WallMs,
    longest: Longest,
    /// The entries that start with ACL.
    users: Vec<Vec<Vec<u8>>>,
}

/// The longest record that a node can be configured to accept. Records are never split.
#[derive(Debug, Default)]
struct Longest {
    bytes: usize,
    key: String,
}

/// The result of a restore.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) taken: u64,
    pub(super) known: u64,
    pub(super) forgotten: u64,
    pub(super) users: u64,
    /// The size of the keys and records that were sent.
    bytes: u64,
    elapsed_ms: u64,
    /// The number of partitions, and of nodes' hints, that are incomplete in the backup.
    pub(super) incomplete: u64,
    /// Keys that were skipped because they exceed the largest possible request.
    pub(super) too_long: Vec<Vec<u8>>,
}

/// Verifies the entire backup. The error names the damage and its position.
pub(in crate::cli) fn verify(directory: &Path) -> anyhow::Result<Found> {
    let shown = directory.display();
    // Opening would create the directory if the path is mistyped.
    ensure!(directory.is_dir(), "{shown} is not a directory");
    let disk = RealDisk::open_directory(directory)?;
    let found = report(&disk, &LogConfig::default())?;
    if !found.damage.is_empty() {
        let damage: Vec<String> = found.damage.iter().map(ToString::to_string).collect();
        bail!("the backup in {shown} is damaged: {}", damage.join("; "));
    }
    let (mut begins, mut ends, mut saved) = (false, None, Found::default());
    replay(&disk, 1, &mut |_, entry| match parsed(&entry) {
        Parsed::About(words) if words.starts_with(&BEGINS) => {
            begins = true;
            saved.of = words
                .iter()
                .skip(BEGINS.len())
                .map(|word| text(word))
                .collect();
        }
        Parsed::About(words) if words.first() == Some(&ENDS) => {
            let count = words
                .get(1)
                .and_then(|count| std::str::from_utf8(count).ok());
            ends = count.and_then(|count| count.parse::<u64>().ok());
            if let Some([INCOMPLETE, partitions, nodes @ ..]) = words.get(2..) {
                let partitions = text(partitions);
                saved.incomplete = partitions.split_whitespace().map(str::to_owned).collect();
                saved.unread_hints = nodes.iter().map(|word| text(word)).collect();
            }
        }
        Parsed::About(words) if words.starts_with(&users::BEGINS) => {
            saved.users.push(words.into_iter().map(Vec::from).collect());
        }
        Parsed::Record(SavedRef { key, record, .. }) => {
            saved.records += 1;
            saved.longest.see(record.len(), key);
        }
        Parsed::About(_) | Parsed::Other => {}
    })?;
    ensure!(
        begins,
        "{shown} contains no backup that this version can read"
    );
    let last = found.segments.iter().rfind(|segment| segment.groups > 0);
    let place = last.map_or_else(String::new, |last| {
        format!(
            " ends in segment {}, at byte {}, and",
            last.segment, last.bytes
        )
    });
    ensure!(
        ends == Some(saved.records) && found.recovery.torn_bytes == 0,
        "the backup in {shown}{place} is truncated: it was not finished, or files are missing"
    );
    saved.finished = found.recovery.last_good_time;
    Ok(saved)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Longest {
    fn see(&mut self, bytes: usize, key: &[u8]) {
        if bytes > self.bytes && bytes <= MAX_BULK_BYTES {
            let key = text(key);
            *self = Self { bytes, key };
        }
    }
}

/// Whether any configuration accepts a request with arguments of these lengths. A value near the maximum length yields
/// a record above it, and several records of a key may be too large together.
fn fits_hard_limits(mut lengths: impl Iterator<Item = usize>) -> bool {
    // Allowance for the line with the argument count, and for each argument's length line.
    const LINES_BYTES: usize = 16;
    let all = lengths.try_fold(LINES_BYTES, |all, length| {
        (length <= MAX_BULK_BYTES).then_some(all + LINES_BYTES + length)
    });
    all.is_some_and(|all| all <= MAX_REQUEST_BYTES)
}

/// Checks the node's size limit up front, since an oversized request would close the connection mid-restore.
fn check_bulk_limit(client: &mut Client, Longest { bytes, key }: &Longest) -> anyhow::Result<()> {
    const BOUND: &str = "client.max_bulk_bytes";
    let settings = client.ask(&["CONFIG", "GET", BOUND])?;
    let bound = settings.field(BOUND).map(Value::plain);
    let bound = bound.and_then(|bound| bound.parse::<usize>().ok());
    ensure!(
        bound.is_none_or(|bound| *bytes <= bound),
        "nothing was restored: the record of {key} has {bytes} bytes, which exceeds the node's limit; raise \
         {BOUND} with CONFIG SET first"
    );
    Ok(())
}

enum Parsed<'a> {
    Record(SavedRef<'a>),
    About(Vec<&'a [u8]>),
    Other,
}

fn parsed<'a>(entry: &EntryRef<'a>) -> Parsed<'a> {
    let Body::Opaque(bytes) = entry.body else {
        return Parsed::Other;
    };
    let found = match entry.kind {
        EntryKind::SAVED => SavedRef::parse(bytes).map(Parsed::Record),
        EntryKind::ABOUT => about(bytes).map(Parsed::About),
        _ => None,
    };
    found.unwrap_or(Parsed::Other)
}

/// Restores a backup. With `anew`, it restores only missing keys, as new writes.
pub(super) fn restore(
    client: &mut Client,
    directory: &Path,
    anew: bool,
) -> anyhow::Result<Outcome> {
    let progress = Progress::start();
    let found = verify(directory)?;
    check_bulk_limit(client, &found.longest)?;
    let disk = RealDisk::open_directory(directory)?;
    let mut hashes = Vec::new();
    if anew {
        replay(&disk, 1, &mut |_, entry| {
            if let Parsed::Record(saved) = parsed(&entry) {
                hashes.push(copies::hash(&saved));
            }
        })?;
    }
    let mut sender = Sender {
        client,
        anew: anew.then(|| Copies::of(hashes)),
        database: None,
        waiting: Vec::new(),
        bytes: 0,
        progress,
        records: found.records,
        outcome: Outcome {
            incomplete: (found.incomplete.len() + found.unread_hints.len()) as u64,
            ..Outcome::default()
        },
    };
    loop {
        let mut done = Ok(());
        replay(&disk, 1, &mut |_, entry| {
            if done.is_ok() {
                done = match parsed(&entry) {
                    Parsed::Record(saved) => sender.put(&saved),
                    Parsed::About(words) if words.starts_with(&functions::BEGINS) => sender
                        .flush()
                        .and_then(|()| functions::restore(sender.client, &words)),
                    Parsed::About(words) => sender.policy(&words),
                    Parsed::Other => Ok(()),
                };
            }
        })?;
        done?;
        sender.flush()?;
        if !sender.anew.as_mut().is_some_and(Copies::again) {
            // Last, because a user's rules may end this connection's own permissions.
            sender.outcome.users = users::restore(sender.client, found.of.first(), &found.users)?;
            sender.outcome.elapsed_ms = sender.progress.elapsed_ms();
            return Ok(sender.outcome);
        }
    }
}

struct Sender<'c> {
    client: &'c mut Client,
    /// Set with `anew`. Each key is written once all its records have been read.
    anew: Option<Copies>,
    /// The selected database.
    database: Option<u8>,
    /// Requests for the next batch.
    waiting: Vec<Vec<u8>>,
    bytes: usize,
    progress: Progress,
    /// The number of records in the backup.
    records: u64,
    outcome: Outcome,
}

impl Sender<'_> {
    fn put(&mut self, saved: &SavedRef<'_>) -> anyhow::Result<()> {
        let Some(copies) = &mut self.anew else {
            return self.say(saved.database.0, saved.key, &[saved.record]);
        };
        for together in copies.take(saved) {
            let mut rest: Vec<&[u8]> = together.records.iter().map(Vec::as_slice).collect();
            rest.push(b"ANEW");
            self.say(together.database, &together.key, &rest)?;
        }
        Ok(())
    }

    /// Queues RING RESTORE for a key. `rest` holds its records and options.
    fn say(&mut self, database: u8, key: &[u8], rest: &[&[u8]]) -> anyhow::Result<()> {
        let command: [&[u8]; 3] = [b"RING", b"RESTORE", key];
        let words = [&command[..], rest].concat();
        if !fits_hard_limits(words.iter().map(|word| word.len())) {
            self.outcome.too_long.push(key.to_vec());
            return Ok(());
        }
        if self.database != Some(database) {
            self.flush()?;
            self.client.ask(&["SELECT", &database.to_string()])?;
            self.database = Some(database);
        }
        let (outcome, all) = (&mut self.outcome, self.records);
        outcome.bytes += (key.len() + rest.iter().map(|it| it.len()).sum::<usize>()) as u64;
        self.progress.show(|| {
            let done = outcome.taken + outcome.known + outcome.forgotten;
            format!(
                "restoring: {done} of {all} records, {}",
                size(outcome.bytes)
            )
        });
        let request = request(&words);
        self.bytes += request.len();
        self.waiting.push(request);
        if self.waiting.len() >= BATCH || self.bytes >= BATCH_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Restores a policy, unless the cluster has one for that prefix.
    fn policy(&mut self, words: &[&[u8]]) -> anyhow::Result<()> {
        let [b"POLICY", b"SET", prefix, ..] = words else {
            return Ok(());
        };
        self.flush()?;
        if self.client.ask(&[&b"POLICY"[..], b"GET", prefix])? != Value::Null {
            return Ok(());
        }
        match (self.client.call(words)?, words) {
            // The data matters more than its policy, and SIBLINGS hides none of it.
            (Value::Error(text), [_, _, _, b"merge", _, options @ ..]) => {
                tracing::warn!(prefix = %Printable::new(prefix), "restoring a MERGE policy as SIBLINGS: {text}");
                let siblings: [&[u8]; 4] = [b"POLICY", b"SET", prefix, b"SIBLINGS"];
                self.client
                    .ask(&[&siblings[..], options].concat())
                    .map(drop)
            }
            (Value::Error(text), _) => bail!("{text}"),
            _ => Ok(()),
        }
    }

    /// Sends the queued requests, and retries those that get a transient error.
    fn flush(&mut self) -> anyhow::Result<()> {
        self.bytes = 0;
        let mut waiting = std::mem::take(&mut self.waiting);
        let mut why = String::new();
        for _ in 0..TRIES {
            self.client.send(&waiting.concat())?;
            let mut again = Vec::new();
            for request in waiting {
                match self.client.receive()? {
                    Value::Error(text) if ErrorCode::of(text.as_str()).is_transient() => {
                        again.push(request);
                        why = text;
                    }
                    Value::Error(text) => bail!("{text}"),
                    answer => self.count(&answer.plain()),
                }
            }
            if again.is_empty() {
                return Ok(());
            }
            waiting = again;
            sleep(PAUSE);
        }
        bail!(
            "the cluster rejected the restore: {why}; {} records were restored so far, and it is safe to run it \
             again",
            self.outcome.taken
        )
    }

    fn count(&mut self, said: &str) {
        let counted = match said {
            "taken" => &mut self.outcome.taken,
            "forgotten" => &mut self.outcome.forgotten,
            _ => &mut self.outcome.known,
        };
        *counted += 1;
    }
}

impl Outcome {
    /// Whether the cluster may lack data that it had at the time of the backup.
    pub(super) fn is_incomplete(&self) -> bool {
        self.forgotten + self.incomplete > 0 || !self.too_long.is_empty()
    }

    /// Explains `forgotten`, if there are such records.
    pub(super) fn advice(&self) -> Option<String> {
        let records = counted(self.forgotten, "record");
        (self.forgotten > 0).then(|| format!(
            "not restored: {records} that the cluster has deleted since the backup; to write them again, add --anew"
        ))
    }

    /// The report, to be printed as text or JSON.
    pub(super) fn answer(&self) -> Value {
        let fields = [
            ("taken", self.taken),
            ("known", self.known),
            ("forgotten", self.forgotten),
            ("incomplete", self.incomplete),
            ("users", self.users),
            ("bytes", self.bytes),
            ("elapsed_ms", self.elapsed_ms),
        ];
        let fields = fields.into_iter();
        let counts = fields.map(|(name, count)| (name, Value::Integer(count as i64)));
        let too_long = self.too_long.iter().cloned().map(Value::Bulk).collect();
        let fields = counts.chain([("too_long", Value::Array(too_long))]);
        let fields = fields.map(|(name, value)| (Value::Simple(name.to_owned()), value));
        Value::Map(fields.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_1_backup_verifies_unless_truncated() {
        let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/backup-v1");
        let found = verify(Path::new(fixture)).expect("whole");
        assert_eq!((found.records, found.of[1].as_str()), (11, "cluster"));
        let directory = tempfile::tempdir().expect("a directory");
        let refused = |text: &str| {
            let error = verify(directory.path()).expect_err("not whole");
            assert!(error.to_string().contains(text), "{error}");
        };
        refused("contains no backup");
        let name = "log-0000000000000001.seg";
        let bytes = std::fs::read(Path::new(fixture).join(name)).expect("the fixture");
        for length in [200, 700, bytes.len() - 1] {
            let cut = bytes.get(..length).expect("it is longer");
            std::fs::write(directory.path().join(name), cut).expect("written");
            refused("is truncated");
        }
    }

    /// One string of the maximum length must not prevent the restore of other keys.
    #[test]
    fn records_above_the_hard_limit_are_skipped() {
        let mut longest = Longest::default();
        for (bytes, key) in [(7, "a"), (MAX_BULK_BYTES + 24, "bitmap"), (5, "b")] {
            longest.see(bytes, key.as_bytes());
        }
        assert_eq!((longest.bytes, longest.key.as_str()), (7, "a"));
        longest.see(MAX_BULK_BYTES, b"c");
        assert_eq!(longest.key, "c");
        let is_taken = |copies: &[usize]| fits_hard_limits(copies.iter().copied());
        assert!(is_taken(&[7, MAX_BULK_BYTES]));
        assert!(!is_taken(&[7, MAX_BULK_BYTES + 1]));
        // Records of one key, each small enough on its own.
        assert!(is_taken(&[400 << 20; 2]) && !is_taken(&[400 << 20; 3]));
    }
}
