//! Answers *queries* inside a transaction: commands about the whole keyspace or node, such as KEYS, SCAN, DBSIZE,
//! RANDOMKEY and INFO.
//!
//! The connection runs a query on the stored keys, and the run is repeated with the reply. This file adjusts that reply
//! for the transaction's own uncommitted writes. With one partition, the transaction holds the partition's lock while
//! the connection lists keys (`server/multi_node/seat_listing.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::commands::acl::key_filter;
use crate::commands::dispatch::Ended;
use crate::commands::generic::type_name;
use crate::commands::{
    Command, Context, KeySpec, Plan, Registry, SWAPDB_ON_CLUSTER, Scan, Semantics,
};
use crate::engine::cursor_at;
use crate::engine::transaction::{Copies, Key, KnownKey, Query, ScanStep, Text};
use crate::glob;
use crate::resp::{Argv, Reply, line_number, split_line};
use crate::types::ColdSort as _;

/// Each step of a SCAN makes its script start again, so one step supplies many of its pages.
const SCRIPT_SCAN_COUNT: [&[u8]; 2] = [b"COUNT", b"10000"];

/// The length of such a page if the script gives no COUNT, as outside a script.
const PAGE_KEYS: usize = 50;

const NO_FLUSH: &str = "ERR a script cannot flush a database on a cluster";
const NO_POLICY_CHANGE: &str = "ERR a script that runs as a transaction cannot change a policy";

/// A transaction's later RANDOMKEYs draw among at least this many keys, if the database has them.
const SAMPLE_MIN: usize = 1_000;

/// The keys that the transaction knows.
type KeyStates = BTreeMap<Text, KnownKey>;

/// The replies to queries, in RESP2.
type Answers = BTreeMap<Query, Vec<u8>>;

/// Whether the command with this name lists or counts the keys of a database.
pub fn is_listing(name: &[u8]) -> bool {
    let scan = Registry::get().find(name).and_then(Command::scan);
    scan.is_some_and(|it| it != Scan::Conflicts)
}

/// The reply to a query. `None`: the connection has yet to run it.
pub(super) fn look_up<'a>(
    context: &mut Context<'_>,
    answers: &'a Answers,
    words: Vec<Text>,
) -> Option<&'a [u8]> {
    let query = (context.session.database, words);
    let answer = answers.get(&query).map(Vec::as_slice);
    if context.keys.batch.draft().flushed.contains(&query.0) {
        // The run has flushed all stored keys. The connection still checks the options of a scan.
        let command = query.1.first().and_then(|name| Registry::get().find(name));
        match command.and_then(Command::scan) {
            Some(Scan::Count) => return Some(b":0\r\n"),
            Some(Scan::Keys) => return Some(b"*0\r\n"),
            Some(Scan::Random) => return Some(b"$-1\r\n"),
            Some(Scan::Page | Scan::Conflicts)
                if answer.is_some_and(|it| !it.starts_with(b"-")) =>
            {
                return Some(b"*2\r\n$1\r\n0\r\n*0\r\n");
            }
            _ => {}
        }
    }
    if answer.is_none() {
        context.keys.batch.draft().unanswered = Some(query);
    }
    answer
}

pub(super) fn is_query(command: &Command) -> bool {
    let is_wide = matches!(
        command.spec.semantics,
        Semantics::Coverage | Semantics::NodeWide
    );
    is_wide || command.spec.keys == KeySpec::All
}

/// Writes the reply. `None`: the connection has yet to run the query.
pub(super) fn answer(
    context: &mut Context<'_>,
    command: &Command,
    argv: Argv<'_>,
    is_from_script: bool,
) -> Option<Ended> {
    if command.write {
        context.reply.error(match command.spec.plan {
            Plan::SwapDb => SWAPDB_ON_CLUSTER,
            Plan::ClusterSetting => NO_POLICY_CHANGE,
            _ => NO_FLUSH,
        });
        return Some(Ended::Replied);
    }
    let plan = command.spec.plan;
    let answers = Arc::clone(&context.keys.batch.draft().answers);
    if plan == Plan::Scan(Scan::Page)
        && is_from_script
        && argv.len().is_multiple_of(2)
        && let Some(cursor) = argv.get(1).and_then(number)
    {
        return scan_in_script(context, &answers, argv, cursor).map(|()| Ended::Replied);
    }
    let answer = look_up(context, &answers, argv.iter().map(Text::from).collect())?;
    let known = match plan {
        Plan::Scan(Scan::Count) => Copies(&mut context.keys).known(context.session.database),
        Plan::Scan(Scan::Keys | Scan::Random) => visible_keys(context),
        _ => KeyStates::new(),
    };
    let reply = &mut context.reply;
    match plan {
        _ if answer.starts_with(b"-") => reply.raw(answer),
        Plan::Scan(Scan::Count) => {
            let before = split_line(answer).map_or(0, |(line, _)| line_number(line));
            let changes = known
                .values()
                .map(|it| i64::from(it.now.is_some()) - i64::from(it.before.is_some()));
            reply.integer((before + changes.sum::<i64>()).max(0));
        }
        Plan::Scan(Scan::Keys) => {
            let pattern = argv.get(1).unwrap_or_default();
            let mut names = bulks(answer);
            names.retain(|name| !is_gone(&known, name));
            let mut unlisted: BTreeSet<_> =
                existing(&known).filter(|it| matches(pattern, it)).collect();
            for name in &names {
                unlisted.remove(name);
            }
            names.extend(unlisted);
            write_names(reply, &names);
        }
        Plan::Scan(Scan::Page) => {
            let (next, names) = parse_page(answer);
            write_page(context, argv, next, names);
        }
        Plan::Scan(Scan::Random) => random_key(context, &answers, bulks(answer).pop(), &known)?,
        _ => reply.raw(answer),
    }
    Some(Ended::Replied)
}

/// The known keys that the client may see. The copies include those of other clients in the same batch.
fn visible_keys(context: &mut Context<'_>) -> KeyStates {
    let mut known = Copies(&mut context.keys).known(context.session.database);
    if let Some(user) = key_filter(context.node, context.session) {
        known.retain(|key, _| user.sees(key));
    }
    known
}

/// Writes the reply of RANDOMKEY. The key that the connection has `drawn` serves once. Later calls draw among the keys
/// that follow it in a scan. `None`: the connection has yet to run a step of that scan.
fn random_key(
    context: &mut Context<'_>,
    answers: &Answers,
    drawn: Option<&[u8]>,
    known: &KeyStates,
) -> Option<()> {
    let mut sample: BTreeSet<&[u8]> = existing(known).collect();
    if let Some(drawn) = drawn {
        let is_first = !std::mem::replace(&mut context.keys.batch.draft().has_drawn, true);
        if is_first && !is_gone(known, drawn) {
            context.reply.bulk(drawn);
            return Some(());
        }
        let start = cursor_at(context.node.keyspace.place(drawn)).to_string();
        let (mut cursor, mut ends, wanted) = (start.as_bytes(), 0, sample.len() + SAMPLE_MIN);
        // The scan wraps around once.
        while sample.len() < wanted && ends < 2 {
            let words = [b"SCAN".as_slice(), cursor]
                .into_iter()
                .chain(SCRIPT_SCAN_COUNT);
            let page = look_up(context, answers, words.map(Text::from).collect())?;
            let mut names = bulks(page).into_iter();
            let Some(next) = names.next() else {
                context.reply.raw(page);
                return Some(());
            };
            sample.extend(names.filter(|name| !is_gone(known, name)));
            (cursor, ends) = (next, ends + usize::from(next == b"0"));
        }
    }
    let rank = context.keys.batch.sampler.below(sample.len().max(1));
    match sample.into_iter().nth(rank) {
        Some(name) => context.reply.bulk(name),
        None => context.reply.null(),
    }
    Some(())
}

/// The keys that the transaction has created or given another type, each with the name of its type.
fn created_with_types<'k>(
    context: &mut Context<'_>,
    known: &'k KeyStates,
) -> Vec<(&'k [u8], &'static str)> {
    let created = known.iter().filter(|(_, it)| it.before != it.now);
    let with_type = created.filter_map(|(name, _)| {
        context.keys.locks.forget_places();
        Some((&**name, type_name(context, name).ok()??))
    });
    with_type.collect()
}

fn number(digits: &[u8]) -> Option<u64> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// The last value of an option of SCAN.
fn option<'a>(argv: Argv<'a>, wanted: &[u8]) -> Option<&'a [u8]> {
    let is_wanted = |at: &usize| {
        argv.get(*at)
            .is_some_and(|it| it.eq_ignore_ascii_case(wanted))
    };
    argv.get((2..argv.len()).step_by(2).rfind(is_wanted)? + 1)
}

/// The next cursor and the keys of a SCAN that has succeeded.
fn parse_page(answer: &[u8]) -> (u64, Vec<&[u8]>) {
    let mut words = bulks(answer).into_iter();
    (words.next().and_then(number).unwrap_or(0), words.collect())
}

/// Writes COUNT keys of the step that covers the cursor. `None`: the connection has yet to run that step.
fn scan_in_script(
    context: &mut Context<'_>,
    answers: &Answers,
    argv: Argv<'_>,
    cursor: u64,
) -> Option<()> {
    let scan: Query = (
        context.session.database,
        argv.from(2).iter().map(Text::from).collect(),
    );
    let count = option(argv, b"COUNT")
        .and_then(number)
        .map_or(PAGE_KEYS, |it| it as usize);
    let covers = |it: &ScanStep| it.from <= cursor && (it.next == 0 || cursor < it.next);
    let step = if let Some(step) = context
        .keys
        .batch
        .draft()
        .scans
        .remove(&scan)
        .filter(covers)
    {
        step
    } else {
        let is_short = number(SCRIPT_SCAN_COUNT[1]) > Some(count as u64);
        let words = argv
            .iter()
            .chain(SCRIPT_SCAN_COUNT.into_iter().filter(|_| is_short));
        let answer = look_up(context, answers, words.map(Text::from).collect())?;
        if answer.starts_with(b"-") {
            context.reply.raw(answer);
            return Some(());
        }
        let (next, names) = parse_page(answer);
        let placed = |name: &[u8]| {
            (
                cursor_at(context.node.keyspace.place(name)),
                Text::from(name),
            )
        };
        let mut keys: Vec<_> = names.into_iter().map(placed).collect();
        keys.cold_sort();
        ScanStep {
            from: cursor,
            next,
            keys,
        }
    };
    let (_, rest) = step
        .keys
        .split_at(step.keys.partition_point(|(at, _)| *at < cursor));
    // Keys with the same cursor share a page.
    let last = rest
        .get(count.saturating_sub(1))
        .map_or(u64::MAX, |(at, _)| *at);
    let (page, later) = rest.split_at(rest.partition_point(|(at, _)| *at <= last));
    let next = later.first().map_or(step.next, |(at, _)| *at);
    write_page(
        context,
        argv,
        next,
        page.iter().map(|(_, name)| &**name).collect(),
    );
    context.keys.batch.draft().scans.insert(scan, step);
    Some(())
}

/// Writes a SCAN page without the keys that the transaction has deleted. The last page also lists the keys that it has
/// created.
fn write_page(context: &mut Context<'_>, argv: Argv<'_>, next: u64, listed: Vec<&[u8]>) {
    let known = if next == 0 {
        visible_keys(context)
    } else {
        let keys: Vec<_> = listed
            .iter()
            .map(|it| Key::new(context.session.database, it))
            .collect();
        Copies(&mut context.keys).known_among(&keys)
    };
    let mut names = listed;
    names.retain(|name| {
        known
            .get(*name)
            .is_none_or(|it| it.now.is_some() && it.now == it.before)
    });
    if next == 0 {
        let (pattern, kind) = (option(argv, b"MATCH"), option(argv, b"TYPE"));
        for (name, type_name) in created_with_types(context, &known) {
            if kind.is_none_or(|kind| kind.eq_ignore_ascii_case(type_name.as_bytes()))
                && pattern.is_none_or(|pattern| matches(pattern, name))
            {
                names.push(name);
            }
        }
    }
    context.reply.array(2);
    context.reply.bulk(next.to_string().as_bytes());
    write_names(&mut context.reply, &names);
}

/// In KEYS and SCAN, `*` also matches the empty key.
fn matches(pattern: &[u8], name: &[u8]) -> bool {
    pattern == b"*" || glob::matches(pattern, name)
}

fn is_gone(known: &KeyStates, name: &[u8]) -> bool {
    known.get(name).is_some_and(|it| it.now.is_none())
}

fn existing(known: &KeyStates) -> impl Iterator<Item = &[u8]> {
    known
        .iter()
        .filter_map(|(name, it)| it.now.map(|_| &**name))
}

fn write_names(reply: &mut Reply<'_>, names: &[&[u8]]) {
    reply.array(names.len());
    names.iter().for_each(|name| reply.bulk(name));
}

/// All bulk strings of a RESP2 reply, in order.
fn bulks(mut reply: &[u8]) -> Vec<&[u8]> {
    let mut all = Vec::new();
    while let Some((line, rest)) = split_line(reply) {
        reply = rest;
        let length = usize::try_from(line_number(line))
            .ok()
            .filter(|_| line.starts_with(b"$"));
        if let Some((bulk, [_, _, rest @ ..])) = length.and_then(|it| rest.split_at_checked(it)) {
            all.push(bulk);
            reply = rest;
        }
    }
    all
}
