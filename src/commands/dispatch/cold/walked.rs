//! Finds the elements to load for intersections and differences, which iterate over one set and probe the others.

use crate::commands::Trait;
use crate::commands::registry::Command;
use crate::engine::Locked;
use crate::record::collection::{LEAST_CELLS, Reach};
use crate::record::{Collection, Kind};
use crate::resp::Argv;
use crate::resp::number::parse_i64;

type Members = Vec<Box<[u8]>>;

/// The LIMIT of SINTERCARD or ZINTERCARD.
pub(super) fn limit(command: &Command, argv: Argv<'_>) -> Option<usize> {
    if !command.is(Trait::Limited) {
        return None;
    }
    let said = argv.iter().skip(2 + command.keys(argv).count()).last()?;
    usize::try_from(parse_i64(said)?)
        .ok()
        .filter(|limit| *limit > 0)
}

/// The first source with required elements that are not in memory. The headers must be loaded. The command iterates
/// over (*walks*) the smallest source if `smallest` is set, and otherwise over the first.
pub(super) fn first_unwalked<'a>(
    keys: &mut Locked<'_>,
    sources: &[&'a [u8]],
    smallest: bool,
    limit: Option<usize>,
) -> Option<&'a [u8]> {
    let mut size = |key: &&[u8]| keys.any_members(key).map_or(0, |(of, kind)| of.count(kind));
    let walked = if smallest {
        *sources.iter().min_by_key(|key| size(key))?
    } else {
        *sources.first()?
    };
    let (of, kind) = keys.any_members(walked)?;
    let all = of.count(kind);
    // With LIMIT, a prefix may be enough. Double it each round while it is a small part of the set.
    let mut far = limit.map_or(all, |limit| limit.max(LEAST_CELLS));
    loop {
        let is_all = far > all / 4;
        let reach = if is_all {
            Reach::All
        } else {
            Reach::First(kind, far)
        };
        if keys.loads().request_reach(walked, |_| reach).is_pending() {
            return Some(walked);
        }
        let members = keys
            .any_members(walked)?
            .0
            .elements(kind, 0..if is_all { all } else { far });
        let members: Members = members.map(|member| member.member().into()).collect();
        let mut asked = sources.iter().copied().filter(|key| *key != walked);
        let cold = asked.find(|key| {
            keys.loads()
                .request_reach(key, |of| reach_of(of, &members))
                .is_pending()
        });
        if cold.is_some() || is_all || Some(common(keys, sources, members)) >= limit {
            return cold;
        }
        far *= 2;
    }
}

/// The elements to load in order to probe a set for `members`.
fn reach_of(asked: &Collection, members: &Members) -> Reach {
    match asked.kinds().next() {
        Some(kind @ (Kind::Set | Kind::SortedSet))
            if !asked.load_planner().touches_all(kind, members.len()) =>
        {
            Reach::Named(kind, members.clone())
        }
        Some(Kind::Set | Kind::SortedSet) => Reach::All,
        _ => Reach::Head,
    }
}

/// Counts the `members` that are in every source.
fn common(keys: &mut Locked<'_>, sources: &[&[u8]], mut members: Members) -> usize {
    for key in sources {
        let set = keys.any_members(key);
        members.retain(|member| set.is_some_and(|(of, kind)| of.element(kind, member).is_some()));
    }
    members.len()
}
