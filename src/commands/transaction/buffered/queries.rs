//! Answers *queries* inside a transaction: commands about the whole keyspace or node, such as KEYS, SCAN, DBSIZE,
//! RANDOMKEY and INFO.
//!
//! Queries take no locks. The connection runs one outside the transaction, which then restarts with the reply. This
//! file adjusts that reply for the transaction's own uncommitted writes.

use std::collections::BTreeMap;

use crate::commands::acl::key_filter;
use crate::commands::dispatch::Ended;
use crate::commands::generic::type_name;
use crate::commands::{Command, Context, KeySpec, Plan, SWAPDB_ON_CLUSTER, Scan, Semantics};
use crate::glob;
use crate::node::transaction::{Copies, Text};
use crate::record::Kind;
use crate::resp::{Argv, Reply, line_number, split_line};

/// Each step of a SCAN makes its script start again, so a step covers more keys than the script asks for.
const SCRIPT_SCAN_COUNT: [&[u8]; 2] = [b"COUNT", b"10000"];

const NO_FLUSH: &str = "ERR a script cannot flush a database on a cluster";

/// Whether each key that the transaction knows existed before it, and its type now.
type KeyStates = BTreeMap<Text, (bool, Option<Kind>)>;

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
    (command, argv): (&Command, Argv<'_>),
    is_from_script: bool,
) -> Option<Ended> {
    if command.write {
        let is_swap = command.spec.plan == Plan::SwapDb;
        let refusal = if is_swap { SWAPDB_ON_CLUSTER } else { NO_FLUSH };
        context.reply.error(refusal);
        return Some(Ended::Replied);
    }
    let (database, plan) = (context.session.database, command.spec.plan);
    let mut words: Vec<Text> = argv.iter().map(Text::from).collect();
    if plan == Plan::Scan(Scan::Page) && is_from_script && words.len().is_multiple_of(2) {
        words.extend(SCRIPT_SCAN_COUNT.map(Text::from));
    }
    let (query, draft) = ((database, words), context.keys.stage.draft());
    let answers = std::sync::Arc::clone(&draft.answers);
    let Some(answer) = answers.get(&query) else {
        draft.unanswered = Some(query);
        return None;
    };
    let mut known = Copies(&mut context.keys).known(database);
    // The copies include the keys of other clients' transactions in the same batch.
    if let Some(user) =
        key_filter(context.node, context.session).filter(|_| plan != Plan::Scan(Scan::Count))
    {
        known.retain(|key, _| user.sees(key));
    }
    let created = match plan {
        Plan::Scan(Scan::Page) => created_with_types(context, &known),
        _ => Vec::new(),
    };
    let reply = &mut context.reply;
    match plan {
        _ if answer.starts_with(b"-") => reply.raw(answer),
        Plan::Scan(Scan::Count) => {
            let before = split_line(answer).map_or(0, |(line, _)| line_number(line));
            let changes = known
                .values()
                .map(|(existed, now)| i64::from(now.is_some()) - i64::from(*existed));
            reply.integer((before + changes.sum::<i64>()).max(0));
        }
        Plan::Scan(Scan::Keys) => {
            let pattern = argv.get(1).unwrap_or_default();
            let mut names = bulks(answer);
            names.retain(|name| !known.contains_key(*name));
            names.extend(existing(&known).filter(|name| glob::matches(pattern, name)));
            write_names(reply, &names);
        }
        Plan::Scan(Scan::Page) => scan(reply, argv, answer, &known, &created),
        Plan::Scan(Scan::Random) => {
            let drawn = bulks(answer).pop().filter(|name| !is_gone(&known, name));
            match drawn.or_else(|| existing(&known).next()) {
                Some(name) => reply.bulk(name),
                None => reply.null(),
            }
        }
        _ => reply.raw(answer),
    }
    Some(Ended::Replied)
}

/// The keys that the transaction has created, each with the name of its type.
fn created_with_types<'k>(
    context: &mut Context<'_>,
    known: &'k KeyStates,
) -> Vec<(&'k [u8], &'static str)> {
    let created = known.iter().filter(|(_, (existed, _))| !existed);
    let with_type = created.filter_map(|(name, _)| {
        context.keys.forget_places();
        Some((&**name, type_name(context, name).ok()??))
    });
    with_type.collect()
}

/// Writes a SCAN page without the keys that the transaction has deleted. The last page also lists the keys that it has
/// created.
fn scan(
    reply: &mut Reply<'_>,
    argv: Argv<'_>,
    answer: &[u8],
    known: &KeyStates,
    created: &[(&[u8], &str)],
) {
    let mut names = bulks(answer);
    let cursor = if names.is_empty() {
        b"0"
    } else {
        names.remove(0)
    };
    names.retain(|name| !is_gone(known, name));
    let option = |wanted: &[u8]| {
        let at = (2..argv.len()).step_by(2).rfind(|at| {
            argv.get(*at)
                .is_some_and(|word| word.eq_ignore_ascii_case(wanted))
        });
        argv.get(at? + 1)
    };
    let (pattern, kind) = (option(b"MATCH"), option(b"TYPE"));
    for &(name, type_name) in created.iter().filter(|_| cursor == b"0") {
        if kind.is_none_or(|kind| kind.eq_ignore_ascii_case(type_name.as_bytes()))
            && pattern.is_none_or(|pattern| glob::matches(pattern, name))
        {
            names.push(name);
        }
    }
    reply.array(2);
    reply.bulk(cursor);
    write_names(reply, &names);
}

fn is_gone(known: &KeyStates, name: &[u8]) -> bool {
    known.get(name).is_some_and(|(_, now)| now.is_none())
}

fn existing(known: &KeyStates) -> impl Iterator<Item = &[u8]> {
    known
        .iter()
        .filter_map(|(name, (_, now))| now.map(|_| &**name))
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
        if let Some((bulk, rest)) = length.and_then(|length| rest.split_at_checked(length)) {
            all.push(bulk);
            reply = rest.get(2..).unwrap_or_default();
        }
    }
    all
}
