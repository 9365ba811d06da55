//! Turns the keys of a snapshot into commands for the cluster. `changes` does the same for the commands after it.
//!
//! A large key arrives in several *pieces*. The first replaces the key, and the others add to it. The commands of a
//! piece are idempotent, so the loader can retry them.

mod changes;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub(super) use self::changes::Step;
use super::Report;
use super::batch::{Batch, quoted};
use super::deadlines::{self, Postponed};
use crate::env::Clock;
use crate::json;
use crate::rdb::file::Piece;
use crate::rdb::stream::{self, Producers, RdbStream};
use crate::rdb::{RdbValue, Restored, Texts, dump_unpacked};
use crate::resp::number::format_double;
use crate::types::WallMs;

/// The commands, databases and permissions that the target cluster offers.
#[derive(Clone, Debug)]
pub(super) struct Abilities {
    /// The command names, in lower case.
    pub(super) commands: BTreeSet<Vec<u8>>,
    pub(super) databases: u64,
    /// A seat can fail over, and the user may run the transactions that guard against that.
    pub(super) guards_collections: bool,
}

impl Abilities {
    pub(super) fn has_json(&self) -> bool {
        self.commands.contains(b"json.get".as_slice())
    }
}

/// What the source has shown of JSON documents. Each state includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SourceJson {
    Absent,
    /// It has the commands.
    Offered,
    Used,
    /// Some are in a format that only the source can read, so the import has yet to fetch them with JSON.GET.
    Unread,
}

/// Whether an expiry time belongs to a key or to a hash field.
#[derive(Clone, Copy)]
enum Owner {
    Key,
    Field,
}

/// Makes the commands for one import, and counts what it has translated.
pub(super) struct Translator {
    abilities: Abilities,
    /// Changes will follow the snapshot, so expiry times are postponed.
    is_following: bool,
    /// When the import began. Unless changes follow, it skips the keys that had expired by then.
    began: WallMs,
    /// The elements in the earlier pieces of the current list.
    list_length: usize,
    pub(super) postponed: Postponed,
    pub(super) json: SourceJson,
    /// A snapshot has had the data in which Redis saves its search indexes.
    pub(super) has_saved_indexes: bool,
    pub(super) report: Report,
}

impl Translator {
    pub(super) fn new(abilities: Abilities, is_following: bool) -> Self {
        Self {
            abilities,
            is_following,
            began: Clock::System.wall(),
            list_length: 0,
            postponed: Postponed::default(),
            json: SourceJson::Absent,
            has_saved_indexes: false,
            report: Report::default(),
        }
    }

    /// No more changes follow, and the postponed expiry times are restored.
    pub(super) fn end_changes(&mut self) {
        (self.is_following, self.postponed) = (false, Postponed::default());
    }

    /// Formats an expiry time as an argument, and postpones it if changes follow.
    fn deadline(&mut self, owner: Owner, at: WallMs) -> Vec<u8> {
        if !self.is_following {
            return at.0.to_string().into_bytes();
        }
        match owner {
            Owner::Key => self.postponed.keys = true,
            Owner::Field => self.postponed.fields = true,
        }
        deadlines::postpone(at).0.to_string().into_bytes()
    }

    fn lacks_database(&self, database: u64) -> Option<String> {
        let count = self.abilities.databases;
        (database >= count)
            .then(|| format!("it is in database {database}, and the cluster has {count} databases"))
    }

    /// Adds the commands for a piece of a snapshot.
    pub(super) fn piece(&mut self, piece: Piece<'_>, batch: &mut Batch) {
        if let Some(why) = self.lacks_database(piece.database) {
            if piece.is_first {
                self.report
                    .skip(&format!("the key {}", quoted(piece.key)), &why);
            }
        } else if !self.is_following && piece.deadline.is_some_and(|at| at <= self.began) {
            self.report.expired += u64::from(piece.is_last);
        } else if !(piece.is_first && piece.value.is_empty()) {
            self.report.keys += u64::from(piece.is_last);
            self.write(piece, batch);
        }
    }

    fn write(&mut self, piece: Piece<'_>, batch: &mut Batch) {
        let (key, batch) = (piece.key, batch.select(piece.database));
        // A key must not expire between two of its pieces.
        let deadline = piece.deadline.filter(|_| piece.is_last);
        let deadline = deadline.map(|at| self.deadline(Owner::Key, at));
        let (value, field_deadlines) = match piece.value {
            RdbValue::ExpiringHash(fields, deadlines) => {
                let commands = self.expire_fields(key, &fields, &deadlines);
                (RdbValue::Plain(Restored::Hash(fields)), commands)
            }
            other => (other, Batch::default()),
        };
        // An export may have written a document as a string.
        if let RdbValue::Plain(Restored::String(stored)) | RdbValue::Document(stored) = &value
            && json::document_text(stored).is_some()
        {
            self.json = self.json.max(SourceJson::Used);
        }
        if piece.is_first {
            self.list_length = 0;
            replace(key, &value, deadline.as_deref(), batch);
        } else {
            self.extend(key, &value, piece.is_last, batch);
            if let Some(deadline) = deadline {
                batch.push(&[b"PEXPIREAT", key, &deadline]);
            }
        }
        batch.append(&field_deadlines);
        if let RdbValue::Plain(Restored::List(elements)) = &value {
            self.list_length += elements.len();
        }
    }

    fn expire_fields(&mut self, key: &[u8], fields: &Texts, deadlines: &[Option<WallMs>]) -> Batch {
        let mut batch = Batch::default();
        if !self.abilities.commands.contains(b"hpexpireat".as_slice()) {
            let what = format!("the field TTLs of the key {}", quoted(key));
            self.report.skip(&what, "the cluster has no HPEXPIREAT");
            return batch;
        }
        for ((field, _), deadline) in fields.pairs().zip(deadlines) {
            if let Some(at) = deadline {
                let at = self.deadline(Owner::Field, *at);
                batch.push(&[b"HPEXPIREAT", key, &at, b"FIELDS", b"1", field]);
            }
        }
        batch
    }

    /// Adds the commands for a piece other than the key's first.
    fn extend(&self, key: &[u8], value: &RdbValue, is_last: bool, batch: &mut Batch) {
        match value {
            _ if value.is_empty() => {}
            RdbValue::Plain(Restored::List(elements)) => {
                let last = (self.list_length + elements.len() - 1).to_string();
                push_all(&[b"RPUSH", key], elements, batch);
                // If an earlier attempt has taken effect, this trims the duplicates.
                batch.push(&[b"LTRIM", key, b"0", last.as_bytes()]);
            }
            RdbValue::Plain(Restored::Set(members)) => push_all(&[b"SADD", key], members, batch),
            RdbValue::Plain(Restored::Hash(fields)) | RdbValue::ExpiringHash(fields, _) => {
                push_all(&[b"HSET", key], fields, batch);
            }
            RdbValue::Plain(Restored::SortedSet(members, scores)) => {
                let scores: Vec<_> = scores.iter().copied().map(format_double).collect();
                let pairs = scores.iter().zip(members.iter());
                let words = pairs.flat_map(|(score, member)| [score.as_bytes(), member]);
                push_all(&[b"ZADD", key], &words.collect(), batch);
            }
            RdbValue::Plain(Restored::String(text)) | RdbValue::Document(text) => {
                batch.push(&[b"SET", key, text]);
            }
            RdbValue::Stream(stream) => {
                // IDs must ascend, so a second attempt adds nothing.
                for (id, words) in &stream.entries {
                    push_all(&[b"XADD", key, &id.text()], words, batch);
                }
                if is_last {
                    complete_stream(key, stream, batch);
                    if let Some(producers) = &stream.producers
                        && self.abilities.commands.contains(b"xidmprecord".as_slice())
                    {
                        record_producers(key, producers, batch);
                    }
                }
            }
        }
    }

    /// Whether a copy of this piece on a crashed seat would do harm when it merges with the retried one.
    pub(super) fn needs_transaction(&self, piece: &Piece<'_>) -> bool {
        match piece.value {
            RdbValue::Plain(Restored::String(_)) | RdbValue::Document(_) => false,
            // The appended elements would be doubled.
            RdbValue::Plain(Restored::List(_)) | RdbValue::Stream(_) if !piece.is_first => true,
            // Elements that are removed meanwhile would return.
            _ => self.is_following || self.abilities.guards_collections,
        }
    }
}

fn replace(key: &[u8], value: &RdbValue, deadline: Option<&[u8]>, batch: &mut Batch) {
    let payload = match (value, deadline) {
        (RdbValue::Plain(Restored::String(text)) | RdbValue::Document(text), None) => {
            return batch.push(&[b"SET", key, text]);
        }
        (RdbValue::Plain(Restored::String(text)) | RdbValue::Document(text), Some(at)) => {
            return batch.push(&[b"SET", key, text, b"PXAT", at]);
        }
        (RdbValue::Plain(value), _) => dump_unpacked(value),
        (RdbValue::ExpiringHash(fields, _), _) => dump_unpacked(&Restored::Hash(fields.clone())),
        (RdbValue::Stream(value), _) => stream::dump(value),
    };
    let at = deadline.unwrap_or(b"0");
    batch.push(&[b"RESTORE", key, at, &payload, b"REPLACE", b"ABSTTL"]);
}

fn push_all(head: &[&[u8]], rest: &Texts, batch: &mut Batch) {
    let words: Vec<&[u8]> = head.iter().copied().chain(rest.iter()).collect();
    batch.push(&words);
}

/// XIDMPRECORD refuses a message whose entry has been deleted, so the import reports that as skipped.
fn record_producers(key: &[u8], producers: &Producers, batch: &mut Batch) {
    let [seconds, size] = producers.window.map(|it| it.to_string().into_bytes());
    let window: [&[u8]; 4] = [b"IDMP-DURATION", &seconds, b"IDMP-MAXSIZE", &size];
    batch.push(&[&[b"XCFGSET", key], &window[..]].concat());
    for (producer, messages) in &producers.messages {
        for (name, id) in messages {
            batch.push(&[b"XIDMPRECORD", key, producer, name, &id.text()]);
        }
    }
}

/// Sets the counters and creates the groups. As in Redis's AOF, this drops the pending entries that have been deleted.
fn complete_stream(key: &[u8], stream: &RdbStream, batch: &mut Batch) {
    let (last, deleted) = (stream.last.text(), stream.max_deleted.text());
    let added = stream.added.to_string();
    let counters: [&[u8]; 4] = [b"ENTRIESADDED", added.as_bytes(), b"MAXDELETEDID", &deleted];
    batch.push(&[&[b"XSETID", key, &last], &counters[..]].concat());
    for (name, group) in &stream.groups {
        let read = group
            .entries_read
            .map_or(-1, |read| read as i64)
            .to_string();
        let start = group.last_delivered.text();
        let create: [&[u8]; 5] = [b"XGROUP", b"CREATE", key, name, &start];
        batch.push(&[&create[..], &[b"ENTRIESREAD", read.as_bytes()]].concat());
        for (consumer, state) in &group.consumers {
            batch.push(&[b"XGROUP", b"CREATECONSUMER", key, name, consumer]);
            for id in &state.pending {
                let (ms, count) = group.pending.get(id).copied().unwrap_or_default();
                let (id, ms, count) = (id.text(), ms.to_string(), count.to_string());
                let claim: [&[u8]; 8] = [
                    b"XCLAIM", key, name, consumer, b"0", &id, b"FORCE", b"JUSTID",
                ];
                let delivery: [&[u8]; 4] =
                    [b"TIME", ms.as_bytes(), b"RETRYCOUNT", count.as_bytes()];
                batch.push(&[&claim[..], &delivery].concat());
            }
        }
    }
}
