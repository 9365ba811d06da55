//! What a command on copies does without. Of a destination it needs to know that it is there; of a large set that is only
//! asked about some members, or gives a range of them, it needs a copy with just those.

use super::amends;
use crate::commands::{Cells, Command, Group};
use crate::rdb::{self, Restored};
use crate::resp::number::parse_f64;
use crate::resp::{Argv, OwnedArgv};

/// Sets of so many members are copied as they are: asking takes a round trip more.
pub const SMALL: usize = 1_024;

/// How the members are found that matter of a command's large sources.
#[derive(Debug)]
pub enum Narrowed<'a> {
    /// They are those of one source.
    Walked {
        /// All of them, in their order.
        sources: Vec<&'a [u8]>,
        /// That is the smallest one; otherwise the first.
        smallest: bool,
        /// Sorted sets are among those that the command takes.
        takes_scores: bool,
    },
    /// They are what a command shows of the only source.
    Shown {
        /// Its key.
        source: &'a [u8],
        /// The words of that command.
        by: Vec<&'a [u8]>,
        /// It shows each with its score.
        with_scores: bool,
        /// What is to run on a copy that has those members; `None`: the call itself, and the copy has those too that it names.
        then: Option<OwnedArgv>,
    },
}

/// The key whose value a call replaces without looking at it.
pub fn replaced<'a>(command: &Command, argv: Argv<'a>) -> Option<&'a [u8]> {
    let key = match command.spec.name {
        "sinterstore" | "sunionstore" | "sdiffstore" | "zinterstore" | "zunionstore"
        | "zdiffstore" | "zrangestore" | "geosearchstore" => argv.get(1),
        "rename" | "renamenx" | "copy" => argv.get(2),
        "georadius" | "georadiusbymember" | "sort" => command.keys(argv).skip(1).last(),
        _ => None,
    };
    key.filter(|_| !amends(command, argv))
}

/// A copy of such a key, if it is there.
pub fn stand_in() -> Vec<u8> {
    rdb::dump_string(b"")
}

/// `None`: all of each source is needed.
pub fn narrowed<'a>(command: &Command, argv: Argv<'a>) -> Option<Narrowed<'a>> {
    if amends(command, argv) {
        return None;
    }
    if let Cells::Walked { smallest, stores } = command.spec.cells {
        return Some(Narrowed::Walked {
            sources: command.keys(argv).skip(usize::from(stores)).collect(),
            smallest,
            takes_scores: command.spec.group == Group::SortedSet,
        });
    }
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let has = |name| argv.from(5).iter().any(|word| is(word, name));
    let (mut with_scores, mut then) = (false, None);
    let mut by: Vec<&[u8]> = argv.iter().collect();
    match command.spec.name {
        "zrangestore" if !has("WITHSCORES") => {
            let all = by.iter().take(3).copied().chain([&b"0"[..], b"-1"]);
            then = Some(OwnedArgv::from_words(all));
            by.splice(..2, [&b"ZRANGE"[..]]);
            with_scores = !has("BYLEX");
            by.extend(with_scores.then_some(&b"WITHSCORES"[..]));
        }
        "geosearchstore" => {
            by.splice(..2, [&b"GEOSEARCH"[..]]);
            by.retain(|word| !is(word, "STOREDIST"));
        }
        "georadius" | "georadiusbymember" => {
            let stores = |word: &&[u8]| is(word, "STORE") || is(word, "STOREDIST");
            while let Some(at) = by.iter().skip(5).position(stores) {
                by.drain(at + 5..by.len().min(at + 7));
            }
        }
        _ => return None,
    }
    Some(Narrowed::Shown {
        source: by.get(1)?,
        by,
        with_scores,
        then,
    })
}

/// The members of a copy; none unless it is of a set or a sorted set.
pub fn members_of(payload: &[u8]) -> Vec<Box<[u8]>> {
    match rdb::restore(payload) {
        Ok(Restored::Set(all) | Restored::SortedSet(all, _)) => all.iter().map(Box::from).collect(),
        _ => Vec::new(),
    }
}

/// A copy that has these members, with the scores as a reply has them if it is of a sorted set; `None`: there are none.
pub fn copy_of(mut members: Vec<(&[u8], &[u8])>, is_sorted: bool) -> Option<Vec<u8>> {
    members.sort_unstable();
    members.dedup_by_key(|(member, _)| *member);
    if members.is_empty() {
        return None;
    }
    if !is_sorted {
        return Some(rdb::dump_set(members.iter().map(|(member, _)| *member)));
    }
    let scored = |(member, score)| (member, parse_f64(score).unwrap_or_default());
    let mut members: Vec<(&[u8], f64)> = members.into_iter().map(scored).collect();
    members.sort_by(|a, b| a.1.total_cmp(&b.1));
    Some(rdb::dump_sorted_set(members.iter().copied()))
}
