//! Keyspace scans: SCAN, KEYS, RANDOMKEY and CONFLICTS. If keys may be only on disk, the scan runs on a thread that may
//! block, and the connection waits.

use crate::commands::acl::key_filter;
use crate::commands::args::{Args, integer};
use crate::commands::collection::cursor;
use crate::commands::context::{Found, Walk};
use crate::commands::{CommandError, Context, Flow, Outcome, Wait};
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::{Locked, Scanner, Select, StringType, WriteBatch, cursor_at, partition_of};
use crate::glob;
use crate::node::Node;
use crate::node::transaction::{EarlierWriter, UndecidedExpiry};
use crate::record::Kind;
use crate::resp::{Argv, Reply, gathered_bytes_max};
use crate::session::{Quorum, Session};
use crate::types::{Database, PartitionId, WallMs, partition_bitmap, slot_of};

/// Keys per step of a scan. Other work can run between steps.
const STEP_KEYS: usize = 1_000;

/// SCAN's COUNT when none is given.
const SCAN_COUNT: usize = 10;

/// A SCAN reply ends after this many bytes of keys, regardless of COUNT. The next call continues from there.
pub const SCAN_BYTES: usize = 64 << 20;

/// The reply of a scan that would omit keys.
pub const UNREADABLE_KEYS: &str = "ERR some keys cannot be read from disk";

/// Whether a listing is a part of one across nodes. The commands of a script are reported too, but come from a client.
fn is_from_node(session: &Session) -> bool {
    session.is_reported && !session.in_unit
}

pub(super) fn randomkey(context: &mut Context<'_>, _argv: Argv<'_>) -> Outcome {
    let Some(user) = key_filter(context.node, context.session) else {
        // Only a seat knows its locks, and a TTL that has just changed.
        let (routing, keyspace) = (context.node.shared_routing(), &context.node.keyspace);
        let is_seat = |id: &PartitionId| routing.route(*id).seat == Some(NodeIndex::ME);
        let seats = keyspace.partition_ids().filter(is_seat);
        let only = (is_from_node(context.session) && !routing.alone)
            .then(|| partition_bitmap::bitmap(seats, keyspace.partition_count()));
        return walk(context, Walk::RandomKey { only });
    };
    let visible = Walk::VisibleKey {
        cursor: random_cursor(context.node, context.keys.batch.sampler.bits()),
        has_wrapped: false,
        found: Found::upto(0).visible_to(Some(user)),
    };
    walk(context, visible)
}

/// The position of the key whose name is these random bits.
pub fn random_cursor(node: &Node, bits: u64) -> u64 {
    cursor_at(node.keyspace.place(&bits.to_le_bytes()))
}

pub(in crate::commands) fn found_upto(context: &mut Context<'_>, bytes: usize) -> Found {
    Found::upto(bytes.min(gathered_bytes_max()))
        .visible_to(key_filter(context.node, context.session))
}

pub(super) fn keys(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let found = found_upto(context, usize::MAX);
    walk(
        context,
        Walk::Keys {
            pattern: argv.get(1).unwrap_or_default().to_vec(),
            cursor: 0,
            found,
        },
    )
}

/// The first argument of SCAN or CONFLICTS. A node that runs a scan across nodes can add the partitions that it wants.
pub struct Start {
    pub cursor: u64,
    /// A bitmap. Only a node with `Capability::ReleaseTen` accepts one.
    pub only: Option<Box<[u8]>>,
}

impl Start {
    pub fn encode(&self) -> Box<[u8]> {
        let mut word = self.cursor.to_string().into_bytes();
        if let Some(only) = &self.only {
            word.push(b':');
            word.extend_from_slice(only);
        }
        word.into()
    }

    fn parse(session: &Session, argv: Argv<'_>) -> Result<Self, CommandError> {
        let word = argv.get(1).unwrap_or_default();
        let mut pieces = word.splitn(2, |byte| is_from_node(session) && *byte == b':');
        Ok(Self {
            cursor: cursor(pieces.next().unwrap_or_default())?,
            only: pieces.next().map(Box::from),
        })
    }
}

pub(super) fn scan(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let Start { cursor, only } = Start::parse(context.session, argv)?;
    let (mut pattern, mut kind, mut count) = (None, None, SCAN_COUNT);
    let mut args = Args::new(argv, 2);
    while !args.is_done() {
        if args.take("MATCH") {
            pattern = Some(args.bytes()?.into());
        } else if args.take("TYPE") {
            kind = Some(args.bytes()?.into());
        } else if args.take("COUNT") {
            count = count_in(&mut args)?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let found = found_upto(context, SCAN_BYTES);
    walk(
        context,
        Walk::Scan {
            cursor,
            only,
            pattern,
            kind,
            count,
            found,
        },
    )
}

pub(in crate::commands) fn conflicts(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let Start { cursor, only } = Start::parse(context.session, argv)?;
    let (mut prefix, mut count) = (Vec::new(), SCAN_COUNT);
    let mut args = Args::new(argv, 2);
    while !args.is_done() {
        if args.take("PREFIX") {
            prefix = args.bytes()?.to_vec();
        } else if args.take("COUNT") {
            count = count_in(&mut args)?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let found = found_upto(context, SCAN_BYTES);
    walk(
        context,
        Walk::Conflicts {
            cursor,
            only,
            prefix,
            count,
            found,
        },
    )
}

/// The number after COUNT.
fn count_in(args: &mut Args<'_>) -> Result<usize, CommandError> {
    let count = usize::try_from(integer(args.bytes()?)?).ok();
    count.filter(|n| *n > 0).ok_or(CommandError::Syntax)
}

pub(in crate::commands) fn walk(context: &mut Context<'_>, mut walk: Walk) -> Outcome {
    let quorum = context.session.quorum;
    let Context {
        keys, node, reply, ..
    } = context;
    let database = keys.database;
    if keys.locks.is_unlocked()
        && (node.keyspace.may_be_cold()
            || !UndecidedExpiry::find(node, database, keys.now).is_empty()
            || !earlier_writers(node, &walk, database, quorum).is_empty())
    {
        return Ok(Flow::Wait(Wait::Walk { walk, database }));
    }
    let now = keys.now;
    if !keys.locks.is_unlocked() || may_hold_lock(&walk, quorum) {
        keys.now = node.stopped_clock().unwrap_or(now);
    }
    while !step(&mut walk, keys, node, reply) {}
    keys.now = now;
    Ok(Flow::Done)
}

/// Whether a walk may belong to the transaction that has locked the partition. It then uses the stopped clock, and does
/// not wait for that lock. Such a transaction sends its SCANs with R = 1 (`server/multi_node/seat_listing.rs`).
pub fn may_hold_lock(walk: &Walk, quorum: Quorum) -> bool {
    !matches!(walk, Walk::Scan { .. }) || quorum.r == Some(1)
}

/// The transactions that a scan waits for. On a cluster, KEYS consists of SCANs too.
pub fn earlier_writers(
    node: &Node,
    walk: &Walk,
    database: Database,
    quorum: Quorum,
) -> Vec<EarlierWriter> {
    let (cursor, only) = match walk {
        Walk::Scan { cursor, only, .. } => (*cursor, only),
        Walk::RandomKey { only } if only.is_some() => (0, only),
        _ => return Vec::new(),
    };
    let routing = node.routing();
    let reachable = (partition_of(cursor).0..node.keyspace.partition_count())
        .map(PartitionId)
        .filter(|id| {
            only.as_ref()
                .is_none_or(|it| partition_bitmap::has(it, *id))
        })
        .take_while(|id| routing.route(*id).mine || matches!(walk, Walk::RandomKey { .. }));
    EarlierWriter::find(node, database, reachable, may_hold_lock(walk, quorum))
}

/// Runs one step of a scan, and may block. Returns true once the scan has ended and its reply is written.
pub fn step_blocking(
    node: &Node,
    walk: &mut Walk,
    database: Database,
    now: WallMs,
    reply: &mut Reply<'_>,
) -> bool {
    let mut write_batch = WriteBatch::unlogged();
    let mut locked = Locked::new(&node.keyspace, database, now, &mut write_batch);
    step(walk, &mut locked, node, reply)
}

/// Matches a key against a pattern. In KEYS and SCAN, `*` also matches the empty key.
fn fits(pattern: &[u8], key: &[u8]) -> bool {
    pattern == b"*" || glob::matches(pattern, key)
}

/// Runs one step over the partitions that this node owns and is not rebuilding.
fn step(walk: &mut Walk, locked: &mut Locked<'_>, node: &Node, reply: &mut Reply<'_>) -> bool {
    let Some(progress) = try_step(walk, locked, node, reply) else {
        reply.error(UNREADABLE_KEYS);
        return true;
    };
    progress == Progress::Replied
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    NeedsStep,
    Replied,
}

/// `None`: a read of the LSM tree has failed, and no reply is written.
fn try_step(
    walk: &mut Walk,
    locked: &mut Locked<'_>,
    node: &Node,
    reply: &mut Reply<'_>,
) -> Option<Progress> {
    let (routing, disk) = (node.routing(), node.disk.as_deref());
    let mine = |id| routing.route(id).mine && (routing.alone || !node.rebuild_state.lacks(id));
    match walk {
        Walk::Slot { .. } => return step_in_slot(walk, locked, node, reply),
        Walk::RandomKey { only } => {
            let is_wanted = |id| only.as_ref().is_none_or(|it| partition_bitmap::has(it, id));
            let mine = |id| mine(id) && is_wanted(id);
            let mut scanner = Scanner::new(locked, disk, &mine);
            match scanner.random_key() {
                Some(key) => reply.bulk(&key),
                None if scanner.has_failed() => return None,
                None => reply.null(),
            }
        }
        Walk::VisibleKey {
            cursor,
            has_wrapped,
            found,
        } => {
            let mut scanner = Scanner::new(locked, disk, &|_| true);
            let step = scanner.try_step(Select::Live, *cursor, STEP_KEYS)?;
            *cursor = step.cursor;
            match step.keys.iter().find(|(key, _)| found.is_visible(key)) {
                Some((key, _)) => reply.bulk(key),
                None if *cursor == 0 && std::mem::replace(has_wrapped, true) => reply.null(),
                None => return Some(Progress::NeedsStep),
            }
        }
        Walk::Keys {
            pattern,
            cursor,
            found,
        } => {
            let mut scanner = Scanner::new(locked, disk, &|_| true);
            let step = scanner.try_step(Select::Live, *cursor, STEP_KEYS)?;
            let names = step.keys.into_iter().map(|(key, _)| key);
            let fitting = names.filter(|key| fits(pattern, key));
            fitting.for_each(|key| found.add(&key));
            *cursor = step.cursor;
            // An oversized reply is rejected when it is written, so stop searching once it is full.
            if *cursor != 0 && !found.is_full() {
                return Some(Progress::NeedsStep);
            }
            found.write_all(reply);
        }
        Walk::Scan {
            cursor,
            only,
            pattern,
            kind,
            count,
            found,
        } => {
            let wanted = STEP_KEYS.min(*count);
            let (select, kind) = selection(node, kind.as_deref());
            let mut scanner = Scanner::new(locked, disk, &mine).only(only.as_deref());
            let step = scanner.try_step(select, *cursor, wanted)?;
            let fits = |(key, shown): &(Vec<u8>, Kind)| {
                let pattern = pattern.as_ref();
                pattern.is_none_or(|pattern| fits(pattern, key))
                    && kind.is_none_or(|kind| kind.eq_ignore_ascii_case(shown.name().as_bytes()))
            };
            let fitting = step.keys.into_iter().filter(fits);
            fitting.for_each(|(key, _)| found.add(&key));
            (*cursor, *count) = (step.cursor, *count - wanted);
            return Some(end_page(
                *cursor,
                *count,
                found,
                &passes(only.as_deref(), &mine),
                reply,
            ));
        }
        Walk::Conflicts {
            cursor,
            only,
            prefix,
            count,
            found,
        } => {
            let wanted = STEP_KEYS.min(*count);
            let mut scanner = Scanner::new(locked, disk, &mine).only(only.as_deref());
            let step = scanner.try_step(Select::Conflicts(prefix), *cursor, wanted)?;
            step.keys.iter().for_each(|(key, _)| found.add(key));
            (*cursor, *count) = (step.cursor, *count - wanted);
            return Some(end_page(
                *cursor,
                *count,
                found,
                &passes(only.as_deref(), &mine),
                reply,
            ));
        }
    }
    Some(Progress::Replied)
}

/// What SCAN selects for its option TYPE, and the type that the selected keys must have besides.
fn selection<'k>(node: &Node, kind: Option<&'k [u8]>) -> (Select<'static>, Option<&'k [u8]>) {
    let is = |name: &str| kind.is_some_and(|it| it.eq_ignore_ascii_case(name.as_bytes()));
    if let Some(wanted) = StringType::ALL.into_iter().find(|it| is(it.name())) {
        let has_documents = node.has_documents();
        return (
            Select::Strings {
                wanted,
                has_documents,
            },
            None,
        );
    }
    (Select::Live, kind)
}

/// Whether a scan gets through a partition, by reading it or by passing over it.
fn passes(only: Option<&[u8]>, mine: &dyn Fn(PartitionId) -> bool) -> impl Fn(PartitionId) -> bool {
    move |id| mine(id) || only.is_some_and(|it| !partition_bitmap::has(it, id))
}

/// Writes the reply of SCAN or CONFLICTS, unless the scan needs another step first.
fn end_page(
    cursor: u64,
    count: usize,
    found: &Found,
    passes: &dyn Fn(PartitionId) -> bool,
    reply: &mut Reply<'_>,
) -> Progress {
    if cursor != 0 && count > 0 && !found.is_full() && passes(partition_of(cursor)) {
        return Progress::NeedsStep;
    }
    reply.array(2);
    reply.bulk(cursor.to_string().as_bytes());
    found.write(reply);
    Progress::Replied
}

/// Runs one step of a scan for a slot. It scans the slot's entire partition, because the keys are spread over it.
fn step_in_slot(
    walk: &mut Walk,
    locked: &mut Locked<'_>,
    node: &Node,
    reply: &mut Reply<'_>,
) -> Option<Progress> {
    let Walk::Slot {
        slot,
        cursor,
        limit,
        count,
        found,
    } = walk
    else {
        return Some(Progress::Replied);
    };
    let partition = partition_of(*cursor);
    let mine = |id| id == partition;
    let mut scanner = Scanner::new(locked, node.disk.as_deref(), &mine);
    let step = scanner.try_step(Select::Live, *cursor, STEP_KEYS)?;
    for (key, _) in step.keys {
        if slot_of(&key) == *slot && found.is_visible(&key) && Some(*count) != *limit {
            *count += 1;
            if limit.is_some() {
                found.add(&key);
            }
        }
    }
    *cursor = step.cursor;
    let has_more = *cursor != 0 && partition_of(*cursor) == partition;
    if has_more && Some(*count) != *limit && !found.is_full() {
        return Some(Progress::NeedsStep);
    }
    match limit {
        Some(_) => found.write_all(reply),
        None => reply.integer(*count as i64),
    }
    Some(Progress::Replied)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use super::*;
    use crate::config::{Config, Engine};
    use crate::engine::Deadline;
    use crate::env::Clock;
    use crate::resp::Protocol;

    /// A node with 5,000 keys.
    fn filled() -> Arc<Node> {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        let node = Node::open(config, Clock::System).expect("the memory engine opens nothing");
        let now = node.clock.wall();
        for i in 0..5_000 {
            let (mut write_batch, key) = (WriteBatch::unlogged(), format!("key-{i}"));
            let mut locked = Locked::new(&node.keyspace, Database(0), now, &mut write_batch);
            locked.locks.lock_one(key.as_bytes());
            let set = locked.set(key.as_bytes(), b"v", Deadline::Unset);
            set.expect("sets");
        }
        node
    }

    fn names(reply: &[u8]) -> BTreeSet<String> {
        let text = std::str::from_utf8(reply).expect("text");
        let names = text.lines().filter(|line| line.starts_with("key-"));
        names.map(str::to_owned).collect()
    }

    /// Without steps, two KEYS or large SCAN calls could occupy the loader threads and block all other disk reads.
    #[test]
    fn a_long_scan_runs_in_steps_and_finds_every_key() {
        let node = filled();
        let now = node.clock.wall();
        let found = Found::upto(usize::MAX);
        let keys = Walk::Keys {
            pattern: b"*".to_vec(),
            cursor: 0,
            found: found.clone(),
        };
        let scan = Walk::Scan {
            cursor: 0,
            only: None,
            pattern: None,
            kind: Some(b"string"[..].into()),
            count: usize::MAX,
            found,
        };
        for mut walk in [keys, scan] {
            let (mut out, mut steps) = (Vec::new(), 1);
            let mut reply = Reply::new(&mut out, Protocol::Resp2);
            while !step_blocking(&node, &mut walk, Database(0), now, &mut reply) {
                steps += 1;
            }
            drop(reply);
            assert!(steps >= 5, "{steps} steps");
            assert_eq!(names(&out).len(), 5_000);
        }
    }

    /// KEYS must not collect all keys in memory for a reply that will be rejected as too large.
    #[test]
    fn a_scan_stops_at_the_reply_size_limit() {
        let node = filled();
        let now = node.clock.wall();
        let ends = |mut walk: Walk| {
            let mut out = Vec::new();
            let mut reply = Reply::new(&mut out, Protocol::Resp2);
            assert!(step_blocking(
                &node,
                &mut walk,
                Database(0),
                now,
                &mut reply
            ));
            drop(reply);
            out
        };
        let found = Found::upto(1_000);
        let keys = ends(Walk::Keys {
            pattern: b"*".to_vec(),
            cursor: 0,
            found: found.clone(),
        });
        assert!(names(&keys).len() < 5_000);
        // SCAN goes on from there.
        let (mut cursor, mut all) = (0, BTreeSet::new());
        loop {
            let scan = ends(Walk::Scan {
                cursor,
                only: None,
                pattern: None,
                kind: None,
                count: usize::MAX,
                found: found.clone(),
            });
            all.append(&mut names(&scan));
            let text = String::from_utf8(scan).expect("text");
            let next = text.lines().nth(2).map(str::parse::<u64>);
            cursor = next.expect("a cursor").expect("a number");
            if cursor == 0 {
                break;
            }
        }
        assert_eq!(all.len(), 5_000);
    }
}
