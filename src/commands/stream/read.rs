//! XREAD and XREADGROUP. If there is nothing to read and BLOCK is given, the connection waits and runs them again.

use std::ops::Range;

use super::budget::Budget;
use super::{
    Delivery, NEW_CONSUMER, checked_name, ids, quoting, reach_of, touch, write_entries,
    write_entry, write_id_and_fields,
};
use crate::commands::args::Args;
use crate::commands::blocking::timeout_ms;
use crate::commands::context::Nothing;
use crate::commands::{CommandError, Context, Flow, Outcome, Wait};
use crate::datatypes::stream::Id;
use crate::engine::{Change, Locked};
use crate::record::Kind;
use crate::record::stream::{Entry, Group, Pending, Read, Stream, name};
use crate::resp::number::parse_i64;
use crate::resp::{Argv, OwnedArgv, Protocol, Reply, gathered_bytes_max};
use crate::types::WallMs;
use crate::types::injected::{Bug, is_injected};

/// A call that may have run before and finds no entry updates the seen time at most this often, because each update is
/// a replicated write.
const SEEN_INTERVAL_MS: u64 = 1_000;

/// Replaces `>` in a *passive* read, which the server makes for a consumer that is already blocked. As an argument, it
/// reaches any seat or transaction. It is the largest ID, which every release takes for `>`, with a leading zero.
const PASSIVE_ID: &[u8] = b"018446744073709551615-18446744073709551615";

/// XREADGROUP delivers no further entry once its reply has this size. A reply that is too long would lose its entries.
fn delivery_bytes() -> usize {
    gathered_bytes_max() / 4
}

/// The positions of a call's keys. There are none if its options are invalid.
pub(in crate::commands) fn key_positions(argv: Argv<'_>) -> Range<usize> {
    let mut at = 1;
    while let Some(word) = argv.get(at) {
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        let left = argv.len() - at - 1;
        at += match word {
            _ if is("STREAMS") && left.is_multiple_of(2) => return at + 1..at + 1 + left / 2,
            _ if is("GROUP") => 3,
            _ if is("COUNT") || is("BLOCK") || is("CLAIM") => 2,
            _ if is("MAXCOUNT") || is("MAXSIZE") => 2,
            _ if is("NOACK") => 1,
            _ => break,
        };
    }
    0..0
}

/// The words with which the server repeats a blocked read. They leave an XREADGROUP without entries nothing to write.
pub fn passive_read(argv: Argv<'_>) -> OwnedArgv {
    let is_group = Request::parse(argv, true, WallMs(0)).is_ok();
    let mut words: Vec<&[u8]> = argv.iter().collect();
    for id in words.iter_mut().skip(key_positions(argv).end) {
        if is_group && *id == b">" {
            *id = PASSIVE_ID;
        }
    }
    OwnedArgv::from_words(words)
}

/// The arguments of a call.
pub(in crate::commands) struct Request<'a> {
    /// The group and the consumer.
    pub(in crate::commands) reader: Option<(&'a [u8], &'a [u8])>,
    /// The most entries of one stream.
    count: usize,
    budget: Budget,
    /// The timeout of BLOCK, where 0 means none.
    pub(in crate::commands) block_ms: Option<u64>,
    /// CLAIM: pending entries that have been idle for this long come first.
    pub(in crate::commands) min_idle_ms: Option<i64>,
    now_ms: u64,
    is_acknowledged: bool,
    /// The keys, and then as many IDs.
    streams: Argv<'a>,
}

/// Where the read of one stream begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    /// `$`.
    End,
    /// `+`.
    Last,
    /// `>`.
    Undelivered,
    Behind(Id),
}

impl<'a> Request<'a> {
    pub(in crate::commands) fn parse(
        argv: Argv<'a>,
        is_group: bool,
        now: WallMs,
    ) -> Result<Self, CommandError> {
        let group_only = |option: &str| {
            Err(format!(
                "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
            )
            .into())
        };
        let mut args = Args::new(argv, 1);
        let (mut reader, mut count, mut block_ms, mut is_acknowledged) =
            (None, usize::MAX, None, true);
        let (mut min_idle_ms, mut max_count, mut max_bytes) = (None, None, None);
        while !(args.left() > 1 && args.take("STREAMS")) {
            if args.left() > 1 && args.take("BLOCK") {
                block_ms = Some(timeout_ms(args.bytes()?, now)?);
            } else if args.left() > 1 && args.take("COUNT") {
                let given = usize::try_from(args.integer()?).ok();
                count = given.filter(|count| *count > 0).unwrap_or(usize::MAX);
            } else if args.left() > 1 && args.take("MAXCOUNT") {
                max_count = Some(positive(args.integer()?, "MAXCOUNT")?);
            } else if args.left() > 1 && args.take("MAXSIZE") {
                max_bytes = Some(positive(args.integer()?, "MAXSIZE")?);
            } else if args.left() > 2 && args.take("GROUP") {
                if !is_group {
                    return group_only("GROUP");
                }
                reader = Some((args.bytes()?, checked_name(args.bytes()?)?));
            } else if args.left() > 1 && args.take("CLAIM") {
                if !is_group {
                    return group_only("CLAIM");
                }
                min_idle_ms = Some(min_idle(args.bytes()?)?);
            } else if args.take("NOACK") {
                if !is_group {
                    return group_only("NOACK");
                }
                is_acknowledged = false;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        if args.left() % 2 == 1 {
            let (name, word) = if is_group {
                ("xreadgroup", '>')
            } else {
                ("xread", '$')
            };
            return Err(format!(
                "ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{word}' must be specified."
            )
            .into());
        }
        if is_group && reader.is_none() {
            return Err(CommandError::text(
                "ERR Missing GROUP option for XREADGROUP",
            ));
        }
        if count != usize::MAX && max_count.is_some_and(|it| it < count) {
            return Err(CommandError::text(
                "ERR MAXCOUNT must be greater than or equal to COUNT",
            ));
        }
        let streams = argv.from(argv.len() - args.left());
        let budget = Budget::new(max_count, max_bytes);
        Ok(Self {
            reader,
            count: count.min(budget.entries()),
            budget,
            block_ms,
            min_idle_ms,
            now_ms: now.0,
            is_acknowledged,
            streams,
        })
    }

    /// Each key with its ID argument.
    fn streams(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        self.streams
            .iter()
            .zip(self.streams.from(self.streams.len() / 2).iter())
    }

    fn position(&self, id: &[u8]) -> Result<Position, CommandError> {
        match (id, self.reader) {
            (b"$", None) => Ok(Position::End),
            (b"+", None) => Ok(Position::Last),
            (b"$" | b"+", Some(_)) => Err(format!(
                "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of this \
                 consumer by specifying a proper ID, or use the > ID to get new messages. The {0} ID would just \
                 return an empty result set.",
                id.escape_ascii()
            )
            .into()),
            (b">", None) => Err(CommandError::text(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
            )),
            (b">", Some(_)) => Ok(Position::Undelivered),
            (_, reader) => Ok(match ids::exact(id)? {
                // Redis represents `>` by this ID.
                Id::MAX if reader.is_some() => Position::Undelivered,
                id => Position::Behind(id),
            }),
        }
    }

    /// Checks one key, its group and its ID, in Redis's order.
    fn check(&self, keys: &mut Locked<'_>, key: &[u8], id: &[u8]) -> Result<(), CommandError> {
        let stream = keys.stream(key)?;
        if let Some((group, _)) = self.reader
            && !stream.map_or(Ok(false), |stream| stream.has_group(group))?
        {
            let parts = [
                "NOGROUP No such key '",
                "' or consumer group '",
                "' in XREADGROUP with GROUP option",
            ];
            return Err(quoting(parts, key, group));
        }
        self.position(id).map(drop)
    }

    /// The entries that CLAIM takes: released ones first, and then the longest idle. Skips deleted entries.
    fn claimable(
        &self,
        stream: Stream<'_>,
        name: &[u8],
        group: &Group,
        count: usize,
    ) -> Read<Vec<(Entry, Pending)>> {
        let Some(min_idle_ms) = self.min_idle_ms else {
            return Ok(Vec::new());
        };
        stream.require_all_pending()?;
        let all = stream.pending(name, group, Id::ZERO);
        let mut idle: Vec<_> = all
            .filter(|(_, it)| it.is_idle(self.now_ms, min_idle_ms))
            .collect();
        idle.sort_by_key(|(_, it)| (!it.is_released(), it.delivered_ms));
        let mut found = Vec::new();
        for chunk in idle.chunks(count) {
            let entries = stream.find(chunk.iter().map(|(key, _)| *key))?;
            let both = entries.into_iter().zip(chunk);
            found.extend(both.filter_map(|(entry, (_, pending))| Some((entry?, pending.clone()))));
            if found.len() >= count {
                break;
            }
        }
        found.truncate(count);
        Ok(found)
    }

    /// Tries the reads for one stream, to find out what must be loaded.
    fn probe(&self, stream: Stream<'_>, position: Option<Position>, count: usize) -> Read<()> {
        let Some((name, consumer)) = self.reader else {
            return behind(stream, position, count).map(drop);
        };
        stream.require_member(name, Some(consumer))?;
        match (stream.group(name)?, position) {
            (Some(group), Some(Position::Undelivered)) => {
                stream.first_id()?;
                self.claimable(stream, name, &group, count)?;
                let entries = group.undelivered(stream, count)?;
                stream.require_names(entries.iter().map(|entry| name::pending(name, entry.key)))
            }
            (Some(group), Some(Position::Behind(id))) => {
                let first = id.next().unwrap_or(id);
                stream.require_matching(name, first, count, |_, it| it.belongs_to(consumer))?;
                history(stream, name, &group, consumer, id, count).map(drop)
            }
            _ => Ok(()),
        }
    }
}

fn positive(number: i64, option: &str) -> Result<usize, CommandError> {
    let number = usize::try_from(number).ok().filter(|it| *it > 0);
    number.ok_or_else(|| format!("ERR {option} must be a positive integer").into())
}

fn min_idle(text: &[u8]) -> Result<i64, CommandError> {
    match parse_i64(text) {
        None => Err(CommandError::text(
            "ERR min-idle-time is not an integer or out of range",
        )),
        Some(..0) => Err(CommandError::text(
            "ERR min-idle-time must be a positive integer",
        )),
        Some(ms) => Ok(ms),
    }
}

/// The entries that XREAD returns from this position.
fn behind(stream: Stream<'_>, position: Option<Position>, count: usize) -> Read<Vec<Entry>> {
    match position {
        Some(Position::Behind(id)) if id < Id::MAX => {
            stream.entries((Id(id.0 + 1), Id::MAX), false, count)
        }
        Some(Position::Last) => stream.entries((Id::ZERO, Id::MAX), true, 1),
        _ => Ok(Vec::new()),
    }
}

/// A consumer's pending entries after an ID, each with its stream entry unless that was deleted.
fn history(
    stream: Stream<'_>,
    name: &[u8],
    group: &Group,
    consumer: &[u8],
    id: Id,
    count: usize,
) -> Read<Vec<Delivery>> {
    let own = stream.assigned(name, group, consumer, id.next().unwrap_or(id));
    let own: Vec<_> = own.take(count).collect();
    let entries = stream.find(own.iter().map(|(key, _)| *key))?;
    Ok(own.into_iter().zip(entries).collect())
}

/// The first key with entries that the call needs and that are not in memory.
pub(super) fn first_cold<'a>(
    keys: &mut Locked<'_>,
    argv: Argv<'a>,
    is_group: bool,
) -> Option<&'a [u8]> {
    let request = Request::parse(argv, is_group, keys.now).ok()?;
    let cold = request.streams().find(|(key, id)| {
        keys.loads()
            .request_reach(key, |collection| {
                // A repeated key continues after the entries that the call has already delivered.
                let times = request.streams().filter(|(other, _)| other == key).count();
                let count = request.count.saturating_mul(times);
                reach_of(request.probe(Stream(collection), request.position(id).ok(), count))
            })
            .is_pending()
    });
    cold.map(|(key, _)| key)
}

pub(super) fn read<const IS_GROUP: bool>(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let now_ms = context.keys.now.0;
    let request = Request::parse(argv, IS_GROUP, context.keys.now)?;
    for (key, id) in request.streams() {
        request.check(&mut context.keys, key, id)?;
    }
    // A forwarded call does not say whether it has run before.
    let is_retry =
        context.session.again || context.session.is_reported && request.block_ms.is_some();
    let (protocol, mut body, mut served) = (context.reply.protocol(), Vec::with_capacity(256), 0);
    let (mut reply, mut budget) = (Reply::new(&mut body, protocol), request.budget);
    for (key, id) in request.streams() {
        let (position, from) = (request.position(id)?, reply.len());
        if protocol == Protocol::Resp2 {
            reply.array(2);
        }
        reply.bulk(key);
        if budget.is_spent(reply.len()) {
            reply.truncate(from);
            break;
        }
        let count = request.count.min(budget.entries());
        let is_served = if let Some(reader) = request.reader {
            let mut change = context.keys.change(key, Kind::Stream)?;
            let is_new = change.stream().consumer(reader.0, reader.1).is_none();
            let mut read = GroupRead {
                change: &mut change,
                request: &request,
                count,
                budget: &mut budget,
                reader,
                now_ms,
                is_passive: id == PASSIVE_ID,
            };
            let is_served = match position {
                Position::Behind(id) => read.again(id, &mut reply).map(|()| true)?,
                _ => read.next(is_retry, &mut reply)?,
            };
            drop(change);
            context.notify_if(is_new, NEW_CONSUMER, key);
            is_served
        } else {
            let stream = context.keys.stream(key)?;
            let entries = stream.map(|stream| behind(stream, Some(position), count));
            let mut entries = entries.transpose()?.unwrap_or_default();
            entries.truncate(budget.take(reply.len(), entries.iter().map(Some)));
            write_entries(&mut reply, &entries);
            !entries.is_empty()
        };
        if reply.is_too_long() {
            return Err(CommandError::text(reply.too_long_error()));
        }
        served += usize::from(is_served);
        if !is_served {
            reply.truncate(from);
        }
    }
    drop(reply);
    match (served, protocol) {
        (0, _) if request.block_ms.is_some() => {
            return Ok(Flow::Wait(Wait::Keys(Nothing::NullArray)));
        }
        (0, _) => context.reply.null_array(),
        (_, Protocol::Resp2) => context.reply.array(served),
        (_, Protocol::Resp3) => context.reply.map(served),
    }
    context.reply.raw(&body);
    Ok(Flow::Done)
}

/// The number of entries that begin within this many bytes of a reply.
fn fitting<'e>(entries: impl Iterator<Item = &'e Entry>, room: usize) -> usize {
    /// An upper bound on the RESP overhead of an entry, a field or a value.
    const FRAMING: usize = 64;
    let mut bytes = 0;
    let begins_within = |entry: &&Entry| {
        let start = bytes;
        bytes += FRAMING
            + entry
                .words()
                .map(|word| FRAMING + word.len())
                .sum::<usize>();
        start < room
    };
    entries.take_while(begins_within).count()
}

/// XREADGROUP on one stream, whose group exists.
struct GroupRead<'r, 'c, 'a> {
    change: &'r mut Change<'c, 'a>,
    request: &'r Request<'r>,
    /// The most entries of this stream.
    count: usize,
    budget: &'r mut Budget,
    reader: (&'r [u8], &'r [u8]),
    now_ms: u64,
    /// The consumer has not asked, so it is seen only if it gets an entry. A write would fail a WATCH of the stream.
    is_passive: bool,
}

impl GroupRead<'_, '_, '_> {
    /// Delivers idle and new entries, and returns whether there were any. `is_retry` means that the call may have
    /// run before.
    fn next(&mut self, is_retry: bool, reply: &mut Reply<'_>) -> Read<bool> {
        let ((name, consumer), mut count) = (self.reader, self.count);
        if reply.len() >= delivery_bytes() {
            return Ok(false);
        }
        let is_gapless = self.change.writer().is_gapless;
        let stream = self.change.stream();
        let before = stream.group(name)?.unwrap_or_default();
        let mut claimed = self.request.claimable(stream, name, &before, count)?;
        count -= claimed.len();
        let (mut entries, mut group) = (before.undelivered(stream, count)?, before.clone());
        let all = claimed.iter().map(|(entry, _)| entry).chain(&entries);
        let fitting = fitting(all.clone(), delivery_bytes() - reply.len());
        let fitting = self.budget.take(reply.len(), all.take(fitting).map(Some));
        claimed.truncate(fitting);
        if fitting < claimed.len() + entries.len() {
            count = fitting - claimed.len();
            entries.truncate(count);
        }
        if self.is_passive && fitting == 0 && stream.consumer(name, consumer).is_some() {
            return Ok(false);
        }
        // A read with a count of 0 has not shown that the gaps in the group's delivered ranges are empty.
        if count > 0 {
            group.deliver(stream, &entries, count, is_gapless)?;
        }
        let is_fresh = |seen_ms: u64| self.now_ms < seen_ms.saturating_add(SEEN_INTERVAL_MS);
        let is_quiet = is_retry
            && fitting == 0
            && stream
                .consumer(name, consumer)
                .is_some_and(|it| is_fresh(it.seen_ms));
        let is_active = self.request.is_acknowledged && !entries.is_empty();
        if !is_quiet {
            let active = is_active || !claimed.is_empty();
            touch(self.change, name, consumer, self.now_ms, active);
        }
        for (entry, pending) in &claimed {
            self.redeliver(entry, pending);
        }
        for entry in entries.iter().filter(|_| is_active) {
            let pending = Pending {
                delivered_ms: self.now_ms,
                deliveries: 1,
                previous: entry.previous(),
                consumer: consumer.into(),
            };
            self.change
                .put_encoded(&name::pending(name, entry.key), pending.encode());
            if is_injected(Bug::DeliveryRewritesEntry) {
                let value = Entry::encode(entry.key.id, entry.previous(), entry.words());
                self.change.put_encoded(&name::entry(entry.key), value);
            }
        }
        if group != before {
            self.change.put_encoded(&name::group(name), group.encode());
        }
        if self.request.min_idle_ms.is_some() {
            self.write_with_history(reply, &claimed, &entries);
        } else {
            write_entries(reply, &entries);
        }
        Ok(fitting > 0)
    }

    /// With CLAIM, each entry also shows its idle time and its earlier deliveries.
    fn write_with_history(
        &self,
        reply: &mut Reply<'_>,
        claimed: &[(Entry, Pending)],
        new: &[Entry],
    ) {
        reply.array(claimed.len() + new.len());
        let claimed = claimed.iter().map(|(entry, it)| {
            (
                entry,
                self.now_ms.saturating_sub(it.shown_ms()),
                it.deliveries,
            )
        });
        for (entry, idle_ms, deliveries) in claimed.chain(new.iter().map(|entry| (entry, 0, 0))) {
            reply.array(4);
            write_id_and_fields(reply, entry);
            reply.integer(idle_ms as i64);
            reply.integer(deliveries as i64);
        }
    }

    fn redeliver(&mut self, entry: &Entry, before: &Pending) {
        let (group, consumer) = self.reader;
        let pending = Pending {
            delivered_ms: self.now_ms,
            deliveries: before
                .deliveries
                .saturating_add(1)
                .min(Pending::DELIVERIES_MAX),
            previous: before.previous,
            consumer: consumer.into(),
        };
        self.change
            .put_encoded(&name::pending(group, entry.key), pending.encode());
    }

    /// Delivers the consumer's pending entries again.
    fn again(&mut self, id: Id, reply: &mut Reply<'_>) -> Read<()> {
        let ((name, consumer), stream) = (self.reader, self.change.stream());
        let group = stream.group(name)?.unwrap_or_default();
        let mut history = history(stream, name, &group, consumer, id, self.count)?;
        let entries = history.iter().map(|(_, entry)| entry.as_ref());
        history.truncate(self.budget.take(reply.len(), entries));
        touch(self.change, name, consumer, self.now_ms, false);
        reply.array(history.len());
        for ((key, pending), entry) in history {
            let Some(entry) = entry else {
                reply.array(2);
                reply.bulk(&key.id.text());
                reply.null_array();
                continue;
            };
            write_entry(reply, &entry);
            self.redeliver(&entry, &pending);
        }
        Ok(())
    }
}
