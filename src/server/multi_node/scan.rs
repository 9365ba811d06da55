//! Scans the keyspace across nodes.
//!
//! A cursor is valid on every node, so a scan needs no state. Each step covers a [`Window`] of partitions, which their
//! owners list in parallel, with one request for each node. One step lists a small database.
//!
//! R owners list each partition for SCAN, CONFLICTS and KEYS. So a key that exists throughout is returned, despite
//! failures and layout changes. A quorum read decides on a key that only some of them list. RANDOMKEY and DBSIZE ask
//! the seats. KEYS asks one owner of a partition that is [in sync](InSync).
//!
//! Only a seat knows its locks, and a TTL that has just changed. So unless R is 1, the seat is one of those
//! owners.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::in_sync::InSync;
use super::listing::Listing;
use super::window::{Answers, Joined, Next, Outcome, Part, Sources, Window};
use super::{Subrequests, With, error};
use crate::commands::Scan;
use crate::commands::acl::key_filter;
use crate::commands::context::Found;
use crate::commands::generic::walks::{SCAN_BYTES, Start, UNREADABLE_KEYS, random_cursor};
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::{cursor_at, partition_of};
use crate::env::clock::sleep;
use crate::env::rng;
use crate::membership::Capability;
use crate::protocol::transaction::error::TransactionError;
use crate::replication::NodeRequest;
use crate::replication::rpc::{self, RpcError};
use crate::resp::{Argv, Value, gathered_bytes_max};
use crate::server::retry::RETRY;
use crate::server::suspend::{CLIENT_GONE, is_client_gone, is_stopped_scan};
use crate::session::Quorum;
use crate::types::{ColdSort as _, PartitionId, Reads, Writes};

/// The most steps in one SCAN. With MATCH or TYPE, a single step would often return nothing.
const STEPS_MAX: usize = 64;

/// SCAN's COUNT if the client gives none. Each step costs a round trip between nodes, so it is larger than on one node.
const SCAN_COUNT: &[u8] = b"50";

/// Keys that KEYS asks each node for at a time.
const KEYS_STEP: &[u8] = b"1000";

/// The keys in a window of CONFLICTS, at least. An owner examines this many, however few conflicts it is asked for.
const CONFLICTS_WINDOW_KEYS: usize = 10_000;

/// The size of a window follows from this many of the node's own partitions. Their median ignores a large hash tag.
const SAMPLED_PARTITIONS: usize = 15;

/// A step waits for running transactions as long as a command waits for their locks.
const HELD_MAX: Duration = Duration::from_secs(30);

/// Too few owners of some partition can be reached.
fn no_quorum(r: usize, answered: usize) -> Value {
    error(format!("CLUSTERDOWN R={r} not met (answered {answered})"))
}

/// Whether a seat has refused because of a running transaction.
fn is_held(error: &str) -> bool {
    TransactionError::Held == error.into()
}

/// One step of a walk.
enum Step {
    Page { cursor: u64, keys: Vec<Vec<u8>> },
    Refused(Value),
}

fn partition_count(sub: &Subrequests<'_>) -> u16 {
    sub.worker.node.keyspace.partition_count()
}

/// Whether the client's scans include this partition. A cluster client has a share (`cluster_scan.rs`).
fn shows(sub: &Subrequests<'_>, partition: PartitionId) -> bool {
    let share = sub.session.share.as_ref();
    share.is_none_or(|it| it.get(usize::from(partition.0)) == Some(&true))
}

/// Whether a scan makes do with the reachable owners, whatever the policies say, and skips partitions without one. Only
/// the console can ask for that, because its page says that the list is partial.
fn is_partial(sub: &Subrequests<'_>) -> bool {
    sub.session.handle.is_console && sub.session.quorum.reads == Some(Reads::Available)
}

/// SCAN, KEYS, RANDOMKEY or DBSIZE.
pub(super) async fn run(
    sub: &mut Subrequests<'_>,
    scan: Scan,
    listing: Listing,
    argv: Argv<'_>,
) -> Vec<u8> {
    let reply = answer(sub, scan, listing, argv).await;
    sub.socket.is_gone |= is_stopped_scan(sub.session, &reply);
    reply
}

async fn answer(
    sub: &mut Subrequests<'_>,
    scan: Scan,
    listing: Listing,
    argv: Argv<'_>,
) -> Vec<u8> {
    let value = match scan {
        Scan::Page | Scan::Conflicts => page(sub, listing, argv).await,
        Scan::Keys => return all_keys(sub, listing, argv).await,
        Scan::Random => random_key(sub, listing).await,
        Scan::Count => count_keys(sub, listing).await,
    };
    sub.reply(|reply| value.write(reply))
}

/// The nodes that may answer for a partition.
fn candidates(sub: &Subrequests<'_>, listing: Listing, partition: PartitionId) -> Vec<NodeIndex> {
    match listing {
        Listing::KeysAt(seat) => vec![seat],
        Listing::Keys | Listing::Conflicts => owners_up(sub, partition),
    }
}

fn owners_up(sub: &Subrequests<'_>, partition: PartitionId) -> Vec<NodeIndex> {
    let plane = sub.worker.plane.borrow();
    plane.owners_up(partition).to_vec()
}

/// How many partitions have about this many keys, to judge by this node's own. A wrong guess costs only time: a narrow
/// window takes more steps, and in a wide one some nodes list keys beyond the step's end.
fn width_for(sub: &Subrequests<'_>, keys: usize) -> usize {
    let (keyspace, routing) = (&sub.worker.node.keyspace, sub.worker.node.routing());
    let own = keyspace
        .partition_ids()
        .filter(|it| routing.route(*it).mine);
    let sizes = own.take(SAMPLED_PARTITIONS).filter_map(|id| {
        let partition = keyspace.lock_unless_busy(id).ok()?;
        let space = partition.space(sub.session.database);
        Some(space.map_or(0, |it| it.keys() as usize))
    });
    let mut sizes: Vec<usize> = sizes.collect();
    sizes.cold_sort();
    let median = sizes.get(sizes.len() / 2).filter(|it| **it > 0);
    median.map_or(usize::MAX, |size| keys.div_ceil(*size))
}

/// What the steps of one command share.
struct Steps<'o> {
    listing: Listing,
    options: &'o [&'o [u8]],
    /// The partitions in a window.
    width: usize,
    /// The nodes that have failed to list something. Others are asked first from then on.
    avoided: Vec<NodeIndex>,
    in_sync: Option<InSync>,
}

impl<'o> Steps<'o> {
    /// Each window is to have about `keys` keys.
    fn new(sub: &Subrequests<'_>, listing: Listing, options: &'o [&'o [u8]], keys: usize) -> Self {
        Self {
            listing,
            options,
            width: width_for(sub, keys),
            avoided: Vec::new(),
            in_sync: None,
        }
    }

    /// The steps of a command that reads on to the end. A window has work for all nodes, of which two list each key.
    fn for_all(sub: &Subrequests<'_>, listing: Listing, options: &'o [&'o [u8]]) -> Self {
        let nodes = sub.worker.plane.borrow().members().up.len();
        Self::new(
            sub,
            listing,
            options,
            count_of(options) * (nodes / 2).max(1),
        )
    }

    /// Runs one step, and repeats it while a seat refuses it because of a running transaction.
    async fn run(&mut self, sub: &mut Subrequests<'_>, cursor: u64) -> Step {
        let since = sub.now();
        loop {
            let step = self.try_run(sub, cursor).await;
            let is_held = matches!(&step, Step::Refused(Value::Error(text)) if is_held(text));
            // The executor repeats a listing at the seat, because it must survey that seat again.
            if !is_held || self.is_at_seat() || sub.now() > since + HELD_MAX {
                return step;
            }
            if is_client_gone(sub.session, &sub.socket.stream, sub.now() - since) {
                return Step::Refused(error(CLIENT_GONE));
            }
            sleep(RETRY).await;
        }
    }

    fn is_at_seat(&self) -> bool {
        matches!(self.listing, Listing::KeysAt(_))
    }

    /// Has R owners list each partition of the window at the cursor. It replaces an owner that does not answer, lacks
    /// the partition, or cannot read its disk.
    async fn try_run(&mut self, sub: &mut Subrequests<'_>, cursor: u64) -> Step {
        let deadline = sub.deadline();
        let mut window = window_at(sub, cursor, self.width);
        loop {
            match window.next(|partition, answers| self.sources(sub, partition, answers)) {
                Next::Join => return join(sub, self.listing, window).await,
                Next::Ask(parts) => {
                    if let Err(refusal) = self.ask(sub, &mut window, &parts).await {
                        return Step::Refused(refusal);
                    }
                }
                Next::Lacks {
                    has_read_error: true,
                    ..
                } => {
                    if window.width() == 1 {
                        return Step::Refused(error(UNREADABLE_KEYS));
                    }
                    // The owners may have failed in different partitions.
                    window = window_at(sub, cursor, window.width() / 2);
                }
                Next::Lacks {
                    partition,
                    answered,
                    ..
                } => {
                    if self.is_at_seat() || sub.socket.is_gone || sub.now() > deadline {
                        return Step::Refused(no_quorum(self.r(sub, partition), answered));
                    }
                    // A node has failed or the layout is changing. The routing table will soon name other owners.
                    sleep(RETRY).await;
                    window = window_at(sub, cursor, self.width);
                }
            }
        }
    }

    fn r(&self, sub: &Subrequests<'_>, partition: PartitionId) -> usize {
        if self.is_at_seat() {
            1
        } else {
            read_quorum(sub, partition, self.options)
        }
    }

    fn sources(&self, sub: &Subrequests<'_>, partition: PartitionId, answers: &Answers) -> Sources {
        let r = self.r(sub, partition);
        let is_in_sync = self
            .in_sync
            .as_ref()
            .is_some_and(|it| it.contains(partition));
        if is_in_sync && r <= 2 && answers.are_complete() {
            return Sources {
                nodes: vec![NodeIndex::ME],
                needed: 1,
                is_sloppy: false,
            };
        }
        let seat = sub.worker.plane.borrow().seat(partition);
        let mut nodes = candidates(sub, self.listing, partition);
        nodes.sort_by_key(|it| {
            let (is_other, is_avoided) = (Some(*it) != seat, self.avoided.contains(it));
            (
                r > 1 && is_other,
                is_avoided,
                *it != NodeIndex::ME,
                is_other,
            )
        });
        let able = nodes.len().saturating_sub(answers.without_data);
        let is_sloppy =
            able < r && (is_partial(sub) || reads_fewer_owners(sub, partition, r, self.options));
        Sources {
            nodes,
            needed: if is_sloppy { able.max(1) } else { r },
            is_sloppy,
        }
    }

    /// Runs one round. The error is the client's reply.
    async fn ask(
        &mut self,
        sub: &mut Subrequests<'_>,
        window: &mut Window,
        parts: &[Part],
    ) -> Result<(), Value> {
        let takes_bitmap = sub.worker.node.routing().supports(Capability::ReleaseTen);
        let requests = parts.iter().map(|part| {
            let only = || rpc::bitmap(part.partitions.iter().copied(), partition_count(sub));
            let start = Start {
                cursor: part.cursor,
                only: takes_bitmap.then(only),
            };
            let mut words = vec![self.listing.command().into(), start.encode()];
            words.extend(self.options.iter().copied().map(Box::from));
            NodeRequest {
                to: part.node,
                inner: false,
                words,
            }
        });
        let requests: Vec<_> = requests.collect();
        for (part, reply) in parts.iter().zip(sub.ask(&requests).await) {
            let outcome = match reply {
                Some(Value::Array(both)) => parse_page(both).unwrap_or(Outcome::Silent),
                Some(reply) if reply == error(UNREADABLE_KEYS) => Outcome::Unreadable,
                Some(reply @ Value::Error(_)) => return Err(reply),
                _ => Outcome::Silent,
            };
            let at = |key: &[u8]| cursor_at(sub.worker.node.keyspace.place(key));
            if !window.record(part, outcome, at) && !self.avoided.contains(&part.node) {
                self.avoided.push(part.node);
            }
        }
        Ok(())
    }
}

/// The next partitions that the client's scan includes.
fn window_at(sub: &Subrequests<'_>, cursor: u64, width: usize) -> Window {
    let later = (partition_of(cursor).0..partition_count(sub)).map(PartitionId);
    let is_skipped = |it| is_partial(sub) && owners_up(sub, it).is_empty();
    Window::new(
        cursor,
        later.filter(|it| shows(sub, *it) && !is_skipped(*it)),
        width,
    )
}

/// A page of SCAN ends once its keys have more bytes.
fn page_bytes_max() -> usize {
    SCAN_BYTES.min(gathered_bytes_max())
}

/// Whether every key that a scan can list may be read from fewer than `r` owners.
fn reads_fewer_owners(
    sub: &Subrequests<'_>,
    partition: PartitionId,
    r: usize,
    options: &[&[u8]],
) -> bool {
    let (node, mut chosen) = (&sub.worker.node, sub.session.quorum);
    chosen.r = Some(r as u8);
    let (routing, policies) = (node.routing(), node.keyspace.policies.load());
    let mut quorums = policies
        .under(prefix_of(options))
        .map(|it| routing.quorums(chosen, it).read);
    let route = routing.route(partition);
    // An owner that is about to connect may have the keys that the others lack.
    let is_connecting = owners_up(sub, partition).len() < routing.owners_up(route);
    quorums
        .all(|it| routing.is_one_owner_enough(route, it) && (it.is_available() || !is_connecting))
}

/// The client's R. A scan that can list only local keys does without the unreachable owners of other zones.
fn read_quorum(sub: &Subrequests<'_>, partition: PartitionId, options: &[&[u8]]) -> usize {
    let (routing, quorum) = (&sub.worker.plane.borrow().routing, &sub.session.quorum);
    let mut r = usize::from(quorum.r.unwrap_or(routing.r).min(routing.n));
    let policies = sub.worker.node.keyspace.policies.load();
    if routing.may_be_local(quorum.writes) && policies.are_local(prefix_of(options), quorum.writes)
    {
        let in_zone = routing.route_for(Writes::Local, partition).owners.len();
        r = r.min(owners_up(sub, partition).len().max(in_zone));
    }
    r.max(1)
}

/// The literal start of the last MATCH pattern.
fn prefix_of<'o>(options: &[&'o [u8]]) -> &'o [u8] {
    let prefix = options.chunks(2).rev().find_map(|pair| match *pair {
        [name, pattern] if name.eq_ignore_ascii_case(b"match") => {
            pattern.split(|byte| b"*?[\\".contains(byte)).next()
        }
        _ => None,
    });
    prefix.unwrap_or_default()
}

/// Merges the owners' pages, hides the keys that the client may not see, and checks doubtful keys with quorum reads.
async fn join(sub: &mut Subrequests<'_>, listing: Listing, window: Window) -> Step {
    let Joined {
        cursor,
        mut keys,
        mut doubtful,
        sloppy,
    } = window.join(page_bytes_max());
    let stats = &sub.worker.node.stats;
    stats.sloppy_reads.fetch_add(sloppy as u64, Relaxed);
    if let Some(user) = key_filter(&sub.worker.node, sub.session) {
        keys.retain(|key| user.sees(key));
        doubtful.retain(|key| user.sees(key));
    }
    if !doubtful.is_empty() {
        let requests = doubtful.iter().flat_map(|key| listing.probe(key)).collect();
        let replies = sub.values(requests).await;
        let found = doubtful.into_iter().zip(replies);
        let found = found.filter(|(_, reply)| listing.confirms(reply));
        keys.extend(found.map(|(key, _)| key));
    }
    Step::Page { cursor, keys }
}

/// SCAN and CONFLICTS.
pub(super) async fn page(sub: &mut Subrequests<'_>, listing: Listing, argv: Argv<'_>) -> Value {
    let text = argv.get(1).and_then(|text| std::str::from_utf8(text).ok());
    let default: &[&[u8]] = match listing {
        Listing::Keys | Listing::KeysAt(_) => &[b"COUNT", SCAN_COUNT],
        Listing::Conflicts => &[],
    };
    // The last COUNT applies.
    let options = default.iter().copied().chain(argv.from(2).iter());
    let options = &options.collect::<Vec<_>>();
    let cursor = match text.map(|text| (text, text.parse::<u64>())) {
        Some((_, Ok(cursor))) => cursor,
        Some(("", _)) => 0,
        _ => return error("ERR invalid cursor"),
    };
    let wanted = count_of(options);
    let window_keys = match listing {
        Listing::Keys | Listing::KeysAt(_) => wanted,
        Listing::Conflicts => wanted.max(CONFLICTS_WINDOW_KEYS),
    };
    let mut steps = Steps::new(sub, listing, options, window_keys);
    let (mut at, mut found, mut bytes) = (cursor, Vec::new(), 0);
    for _ in 0..STEPS_MAX {
        match steps.run(sub, at).await {
            Step::Page { cursor, keys } => {
                bytes += keys.iter().map(Vec::len).sum::<usize>();
                found.extend(keys);
                at = cursor;
            }
            // Return the keys found so far. The next SCAN gets the error.
            Step::Refused(_) if !found.is_empty() => break,
            Step::Refused(reply) => return reply,
        }
        if at == 0 || found.len() >= wanted || bytes > page_bytes_max() {
            break;
        }
    }
    let cursor = Value::Bulk(at.to_string().into_bytes());
    let keys = found.into_iter().map(Value::Bulk).collect();
    Value::Array(vec![cursor, Value::Array(keys)])
}

/// KEYS.
async fn all_keys(sub: &mut Subrequests<'_>, listing: Listing, argv: Argv<'_>) -> Vec<u8> {
    let pattern = argv.get(1).unwrap_or_default();
    let options: [&[u8]; 4] = [b"MATCH", pattern, b"COUNT", KEYS_STEP];
    let (mut at, mut found) = (0, Found::upto(gathered_bytes_max()));
    let (since, mut steps) = (sub.now(), Steps::for_all(sub, listing, &options));
    loop {
        // One step lists a small keyspace, so it needs no comparison.
        if at != 0 && steps.in_sync.is_none() && listing == Listing::Keys {
            steps.in_sync = Some(InSync::find(sub).await);
        }
        match steps.run(sub, at).await {
            Step::Page { cursor, keys } => {
                keys.iter().for_each(|key| found.add(key));
                at = cursor;
            }
            Step::Refused(reply) => return sub.reply(|out| reply.write(out)),
        }
        if at == 0 || found.is_full() {
            return sub.reply(|reply| found.write_all(reply));
        }
        let waited = sub.now() - since;
        if is_client_gone(sub.session, &sub.socket.stream, waited) {
            return sub.reply(|reply| reply.error(CLIENT_GONE));
        }
        // A step at this node does not wait, and a transaction must renew its lease.
        tokio::task::yield_now().await;
    }
}

/// RANDOMKEY by a scan: one of the first keys after a random position that the user may see.
async fn visible_key(sub: &mut Subrequests<'_>, listing: Listing) -> Value {
    let options: [&[u8]; 2] = [b"COUNT", KEYS_STEP];
    let mut at = random_cursor(&sub.worker.node, rng::random_u64());
    let (since, mut has_wrapped) = (sub.now(), false);
    let mut steps = Steps::new(sub, listing, &options, count_of(&options));
    loop {
        let (cursor, keys) = match steps.run(sub, at).await {
            Step::Page { cursor, keys } => (cursor, keys),
            Step::Refused(reply) => return reply,
        };
        if !keys.is_empty() || cursor == 0 && std::mem::replace(&mut has_wrapped, true) {
            let chosen = rng::random_u64() as usize % keys.len().max(1);
            return keys
                .into_iter()
                .nth(chosen)
                .map_or(Value::Null, Value::Bulk);
        }
        let waited = sub.now() - since;
        if is_client_gone(sub.session, &sub.socket.stream, waited) {
            return error(CLIENT_GONE);
        }
        at = cursor;
    }
}

/// RANDOMKEY: asks the seat of a random partition, and if that has no key, all nodes at once.
async fn random_key(sub: &mut Subrequests<'_>, listing: Listing) -> Value {
    let rounds = match listing {
        _ if key_filter(&sub.worker.node, sub.session).is_some() => Vec::new(),
        Listing::KeysAt(seat) => vec![vec![seat]],
        Listing::Keys | Listing::Conflicts => {
            let chosen = PartitionId((rng::random_u64() % u64::from(partition_count(sub))) as u16);
            let plane = sub.worker.plane.borrow();
            vec![Vec::from_iter(plane.seat(chosen)), plane.members().up]
        }
    };
    for nodes in rounds {
        let replies = sub.ask_each(&nodes, [&b"RANDOMKEY"[..]]).await;
        let mut replies = replies.into_iter().flatten();
        if let Some(key) = replies.find(|it| matches!(it, Value::Bulk(_))) {
            return key;
        }
    }
    // A node answers only for the partitions that it coordinates, so only a scan shows that there is no key.
    let reply = visible_key(sub, listing).await;
    if listing != Listing::Keys || reply != error(UNREADABLE_KEYS) {
        return reply;
    }
    // Any key will do, so one owner that can read its disk is enough.
    let quorum = Quorum {
        r: Some(1),
        ..sub.session.quorum
    };
    visible_key(&mut sub.with([With::Quorum(quorum)]), listing).await
}

/// DBSIZE: each partition counted at its seat, which has all that was acknowledged, or at another owner.
async fn count_keys(sub: &mut Subrequests<'_>, listing: Listing) -> Value {
    let (of, since) = (partition_count(sub), sub.now());
    let mut left: Vec<PartitionId> = (0..of).map(PartitionId).collect();
    left.retain(|partition| shows(sub, *partition));
    let (mut failed, mut keys): (Vec<NodeIndex>, i64) = (Vec::new(), 0);
    while !left.is_empty() {
        let mut parts: BTreeMap<NodeIndex, Vec<PartitionId>> = BTreeMap::new();
        for partition in left.drain(..) {
            let seat = sub.worker.plane.borrow().routing.route(partition).seat;
            let mut owners = candidates(sub, listing, partition);
            owners.sort_by_key(|owner| Some(*owner) != seat);
            let Some(to) = owners.into_iter().find(|to| !failed.contains(to)) else {
                return no_quorum(1, 0);
            };
            parts.entry(to).or_default().push(partition);
        }
        let calls = parts.iter().map(|(to, part)| {
            let bitmap = rpc::bitmap(part.iter().copied(), of);
            (*to, rpc::Count::call(&rpc::Raw(bitmap.into())))
        });
        let replies = sub.rpcs(&calls.collect::<Vec<_>>()).await;
        for ((to, part), reply) in parts.into_iter().zip(replies) {
            let is_held = matches!(&reply, Err(RpcError::Refused(text)) if is_held(text));
            if let Ok(some) = reply {
                keys += some;
            } else if is_held && listing == Listing::Keys {
                if sub.now() > since + HELD_MAX {
                    return error(TransactionError::Held.text());
                }
                sleep(RETRY).await;
                left.extend(part);
            } else if matches!(listing, Listing::KeysAt(_))
                && key_filter(&sub.worker.node, sub.session).is_none()
            {
                return Box::pin(count_by_scan(sub, listing)).await;
            } else {
                failed.push(to);
                left.extend(part);
            }
        }
    }
    Value::Integer(keys)
}

/// DBSIZE at a seat that does not know its count, because it is counting its keys again.
async fn count_by_scan(sub: &mut Subrequests<'_>, listing: Listing) -> Value {
    let options: [&[u8]; 2] = [b"COUNT", KEYS_STEP];
    let (since, mut at, mut count) = (sub.now(), 0, 0);
    let mut steps = Steps::for_all(sub, listing, &options);
    loop {
        match steps.run(sub, at).await {
            Step::Page { cursor, keys } => (at, count) = (cursor, count + keys.len()),
            Step::Refused(reply) => return reply,
        }
        if at == 0 {
            return Value::Integer(count as i64);
        }
        if is_client_gone(sub.session, &sub.socket.stream, sub.now() - since) {
            return error(CLIENT_GONE);
        }
        tokio::task::yield_now().await;
    }
}

fn parse_page(both: Vec<Value>) -> Option<Outcome> {
    let Ok([Value::Bulk(cursor), Value::Array(keys)]) = <[Value; 2]>::try_from(both) else {
        return None;
    };
    let cursor = std::str::from_utf8(&cursor).ok()?.parse().ok()?;
    let name = |key| match key {
        Value::Bulk(key) => Some(key),
        _ => None,
    };
    let keys = keys.into_iter().filter_map(name).collect();
    Some(Outcome::Page { cursor, keys })
}

/// SCAN's COUNT. The owner rejects an invalid one.
fn count_of(options: &[&[u8]]) -> usize {
    let mut count = 10;
    for pair in options.chunks(2) {
        if let [name, value] = pair
            && name.eq_ignore_ascii_case(b"count")
            && let Some(number) = std::str::from_utf8(value).ok().and_then(|v| v.parse().ok())
        {
            count = number;
        }
    }
    count
}
