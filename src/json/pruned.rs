//! Parses a document without the members that some paths cannot reach.

use serde_json::Map;

use super::outline::{Item, Outline, Scan};
use super::{Budget, JsonError, JsonPath, Value, parse_within};

/// A value in which these paths have the same matches as in the whole document.
pub fn parse_for<'p>(
    text: &[u8],
    paths: impl Iterator<Item = &'p JsonPath>,
    budget: &mut Budget,
) -> Result<Value, JsonError> {
    parse_for_with(text, &Outline::scan, paths, budget)
}

/// Like [`parse_for`], with the caller's source of outlines.
pub fn parse_for_with<'p, 't>(
    text: &'t [u8],
    scan: Scan<'_, 't>,
    paths: impl Iterator<Item = &'p JsonPath>,
    budget: &mut Budget,
) -> Result<Value, JsonError> {
    let mut routes: Vec<Vec<&str>> = paths.map(JsonPath::leading_names).collect();
    routes.sort_unstable();
    let depth = routes.iter().map(Vec::len).max().unwrap_or(0);
    if !routes.first().is_some_and(Vec::is_empty)
        && let Some(outline) = scan(text, depth, budget)
    {
        return prune(outline.root(), &routes, 0, budget);
    }
    parse_within(text, budget)
}

/// The routes are sorted, and their first `depth` names lead to the item.
fn prune(
    item: Item<'_, '_>,
    routes: &[Vec<&str>],
    depth: usize,
    budget: &mut Budget,
) -> Result<Value, JsonError> {
    if routes.first().is_some_and(|it| it.len() == depth) {
        return parse_within(item.text(), budget);
    }
    let mut members = Map::new();
    for member in item.children().take_while(|_| item.is_object()) {
        let name = member.name();
        let order = |route: &Vec<&str>| route.get(depth).map(|it| it.as_bytes()).cmp(&Some(&name));
        let rest = routes
            .split_at(routes.partition_point(|it| order(it).is_lt()))
            .1;
        let named = rest
            .split_at(rest.partition_point(|it| order(it).is_eq()))
            .0;
        if let Some(name) = named.first().and_then(|it| it.get(depth)) {
            members.insert((*name).to_owned(), prune(member, named, depth + 1, budget)?);
        }
    }
    Ok(members.into())
}
