//! XACK and XPENDING.

use smallvec::SmallVec;

use super::{change, ids, no_key_or_group, reach};
use crate::commands::args::Args;
use crate::commands::{Asking, CommandError, Context, Flow, Outcome};
use crate::datatypes::stream::Id;
use crate::engine::Change;
use crate::record::collection::Reach;
use crate::record::stream::{EntryKey, Group, Neighbours, Pending, Read, Run, Stream, name};
use crate::resp::{Argv, Reply};
use crate::types::steps::visit;

/// A group whose pending entries a command changes.
pub(super) struct OpenGroup<'n> {
    pub(super) name: &'n [u8],
    pub(super) state: Group,
    stored: Group,
    is_gapless: bool,
}

impl<'n> OpenGroup<'n> {
    /// `None`: there is no such group.
    pub(super) fn open(change: &mut Change<'_, '_>, name: &'n [u8]) -> Read<Option<Self>> {
        let is_gapless = change.writer().is_gapless;
        Ok(change.stream().group(name)?.map(|stored| Self {
            name,
            state: stored.clone(),
            stored,
            is_gapless,
        }))
    }

    /// The pending entries with this ID: at most one, unless nodes chose it concurrently.
    pub(super) fn with_id(
        &self,
        change: &Change<'_, '_>,
        id: Id,
    ) -> SmallVec<(EntryKey, Pending), 1> {
        let stored = change.stream().stored_pending(self.name, id);
        let stored = stored.take_while(|(key, _)| key.id == id);
        stored
            .filter(|(key, _)| !self.state.has_acknowledged(*key))
            .collect()
    }

    /// For a pending entry whose stream entry is missing: whether that was deleted. Otherwise it may still arrive.
    pub(super) fn is_deleted(&self, change: &Change<'_, '_>, key: EntryKey) -> Read<bool> {
        let stream = change.stream();
        let last = match stream.runs()?.find(|(run, _)| *run == key.run) {
            Some((_, run)) if run.owner != Run::ENDED => run.last,
            Some(_) => Id::MAX,
            None => stream
                .header()?
                .last
                .max(super::reused_ids::marked(stream)?),
        };
        Ok(self.is_gapless && key.id <= last)
    }

    /// Removes a pending entry and records it as acknowledged, so that a concurrent delivery or claim cannot restore
    /// it.
    pub(super) fn remove_pending(
        &mut self,
        change: &mut Change<'_, '_>,
        key: EntryKey,
        pending: &Pending,
    ) {
        change.remove(&name::pending(self.name, key));
        let beside = loop {
            let beside = change.stream().pending_beside(self.name, key);
            // A merge can leave entries that were acknowledged elsewhere.
            let Some(stale) = beside
                .into_iter()
                .flatten()
                .find(|it| self.state.has_acknowledged(*it))
            else {
                break beside;
            };
            change.remove(&name::pending(self.name, stale));
        };
        let neighbours = if self.is_gapless {
            Neighbours::Pending(beside)
        } else {
            Neighbours::PreviousInRun(pending.previous)
        };
        self.state.acknowledge(key, neighbours);
    }

    /// Removes the pending entries with this ID. False: there are none.
    pub(super) fn acknowledge(&mut self, change: &mut Change<'_, '_>, id: Id) -> bool {
        let found = self.with_id(change, id);
        for (key, pending) in &found {
            self.remove_pending(change, *key, pending);
        }
        !found.is_empty()
    }

    /// Stores the group if it has changed.
    pub(super) fn close(self, change: &mut Change<'_, '_>) {
        if self.state != self.stored {
            change.put_encoded(&name::group(self.name), self.state.encode());
        }
    }
}

pub(super) fn reach_of_xack(asking: Asking<'_>) -> Result<Reach, CommandError> {
    let group = Args::new(asking.argv, 2).bytes()?;
    let ids = ids::all(asking.argv.from(3)).unwrap_or_default();
    reach(asking, |stream| {
        stream.require_member(group, None)?;
        ids.iter()
            .try_for_each(|id| stream.require_pending(group, *id, 1))
    })
}

pub(super) fn xack(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let (mut args, mut acknowledged) = (Args::new(argv, 1), 0);
    if let Some(mut change) = change(context, args.bytes()?)?
        && let Some(mut group) = OpenGroup::open(&mut change, args.bytes()?)?
    {
        let ids: SmallVec<Id, 4> = argv
            .from(3)
            .iter()
            .map(ids::exact)
            .collect::<Result<_, _>>()?;
        for id in ids {
            acknowledged += i64::from(group.acknowledge(&mut change, id));
        }
        group.close(&mut change);
    }
    context.reply.integer(acknowledged);
    Ok(Flow::Done)
}

/// The arguments of XPENDING's extended form.
struct Filter<'a> {
    idle_ms: i64,
    range: (Id, Id),
    count: usize,
    consumer: Option<&'a [u8]>,
}

impl<'a> Filter<'a> {
    fn parse(argv: Argv<'a>) -> Result<Self, CommandError> {
        let mut args = Args::new(argv, 3);
        if !(3..=6).contains(&args.left()) {
            return Err(CommandError::Syntax);
        }
        let idle_ms = if args.take("IDLE") {
            args.integer()?
        } else {
            0
        };
        let (start, end, count) = (args.bytes()?, args.bytes()?, args.integer()?);
        Ok(Self {
            idle_ms,
            range: (ids::start(start)?, ids::end(end)?),
            count: count.max(0) as usize,
            consumer: args.peek(),
        })
    }
}

/// The milliseconds since `then_ms`, or 0 if another node's clock has put it in the future.
pub(super) fn since(now_ms: u64, then_ms: u64) -> i64 {
    now_ms.saturating_sub(then_ms) as i64
}

pub(super) fn reach_of_xpending(asking: Asking<'_>) -> Result<Reach, CommandError> {
    let group = Args::new(asking.argv, 2).bytes()?;
    let filter = (asking.argv.len() > 3)
        .then(|| Filter::parse(asking.argv))
        .transpose()?;
    reach(asking, |stream| match filter {
        None => stream.require_ends(group),
        // The time is unknown here, so no entry counts as idle.
        Some(filter) => stream.require_matching(group, filter.range.0, filter.count, |key, one| {
            key.id > filter.range.1
                || filter.idle_ms <= 0 && filter.consumer.is_none_or(|it| one.belongs_to(it))
        }),
    })
}

pub(super) fn xpending(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let filter = (argv.len() > 3).then(|| Filter::parse(argv)).transpose()?;
    let (mut args, now_ms) = (Args::new(argv, 1), context.keys.now.0);
    let (key, name) = (args.bytes()?, args.bytes()?);
    let missing = || no_key_or_group(key, name);
    let stream = context.keys.stream(key)?.ok_or_else(missing)?;
    let (group, reply) = (stream.group(name)?.ok_or_else(missing)?, &mut context.reply);
    let Some(filter) = filter else {
        write_summary(reply, stream, name, &group);
        return Ok(Flow::Done);
    };
    let (first, last) = filter.range;
    let all: &mut dyn Iterator<Item = (EntryKey, Pending)> = match filter.consumer {
        Some(consumer) => &mut stream.assigned(name, &group, consumer, first),
        None => &mut stream.pending(name, &group, first),
    };
    let wanted = all
        .inspect(visit)
        .take_while(|(key, _)| key.id <= last)
        .filter(|(_, one)| one.is_idle(now_ms, filter.idle_ms));
    let wanted: Vec<_> = wanted.take(filter.count).collect();
    reply.array(wanted.len());
    for (key, one) in wanted {
        reply.array(4);
        reply.bulk(&key.id.text());
        reply.bulk(&one.consumer);
        reply.integer(if one.is_released() {
            -1
        } else {
            since(now_ms, one.delivered_ms)
        });
        reply.integer(one.deliveries as i64);
    }
    Ok(Flow::Done)
}

fn write_summary(reply: &mut Reply<'_>, stream: Stream<'_>, name: &[u8], group: &Group) {
    let counts = stream.pending_counts(name, group);
    reply.array(4);
    reply.integer(counts.total as i64);
    for end in stream.pending_ends(name, group) {
        match end {
            Some(id) => reply.bulk(&id.text()),
            None => reply.null(),
        }
    }
    if counts.total == 0 {
        return reply.null_array();
    }
    reply.array(counts.consumers.len());
    for (consumer, count) in counts.consumers {
        reply.array(2);
        reply.bulk(consumer);
        reply.bulk(itoa::Buffer::new().format(count).as_bytes());
    }
}
