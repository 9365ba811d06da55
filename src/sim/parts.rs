//! The commands for each collection type, and the names under which the oracle checks each element as a separate key.

use super::reply::Reply;

/// The number of collections of each kind. The final check leaves half of them to background repair.
pub(super) const EACH: usize = 2;

/// The oracle's key for an element. Its prefix selects the check: `n` for a counter, `o` for a single writer, `g` for a
/// member that is added and removed repeatedly, and `m` for one that is added once.
pub(super) fn part(collection: &str, element: &str) -> String {
    let promise = match collection.split(':').next() {
        Some("h" | "z") if matches!(collection, "h:2" | "z:3") => "n",
        Some("h" | "z") => "o",
        Some("s") if matches!(collection, "s:2" | "s:3") => "g",
        _ => "m",
    };
    format!("{promise}:{collection}/{element}")
}

/// Splits an oracle key into its collection and element.
pub(super) fn part_of(key: &str) -> Option<(&str, &str)> {
    let (promise, rest) = key.split_once(':')?;
    rest.split_once('/')
        .filter(|_| matches!(promise, "m" | "g" | "o" | "n"))
}

/// The database of a key. Keys with the prefix `f:` are in database 1, which clients flush.
pub(super) fn database_of(key: &str) -> u8 {
    u8::from(key.starts_with("f:"))
}

/// The command that adds an element. Even-numbered lists grow at the back, and odd ones at the front.
pub(super) fn putting(collection: &str) -> &'static str {
    match collection {
        "l:0" => "RPUSH",
        "l:1" => "LPUSH",
        _ => "SADD",
    }
}

/// The command that increments a key, a field or a score.
pub(super) fn counting(key: &str) -> Vec<&str> {
    match part_of(key) {
        Some((hash, field)) if hash.starts_with('h') => vec!["HINCRBY", hash, field, "1"],
        Some((sorted, member)) => vec!["ZINCRBY", sorted, "1", member],
        None => vec!["INCR", key],
    }
}

/// The command that removes one element.
pub(super) fn taking<'a>(collection: &'a str, element: &'a str) -> Vec<&'a str> {
    match collection.split(':').next() {
        Some("l") => vec!["LREM", collection, "1", element],
        Some("h") => vec!["HDEL", collection, element],
        Some("z") => vec!["ZREM", collection, element],
        _ => vec!["SREM", collection, element],
    }
}

/// The commands that list a collection and count its elements.
pub(super) fn listing(collection: &str) -> [Vec<&str>; 2] {
    let (list, rest, count): (_, &[&str], _) = match collection.split(':').next() {
        Some("l") => ("LRANGE", &["0", "-1"], "LLEN"),
        Some("h") => ("HGETALL", &[], "HLEN"),
        Some("z") => ("ZRANGE", &["0", "-1", "WITHSCORES"], "ZCARD"),
        _ => ("SMEMBERS", &[], "SCARD"),
    };
    let list = [list, collection].into_iter().chain(rest.iter().copied());
    [list.collect(), vec![count, collection]]
}

/// Elements with their values, in the order in which they were listed; the value of a member is its name.
pub(super) fn listed(collection: &str, reply: &[Reply]) -> Vec<(String, String)> {
    let texts: Vec<&str> = reply.iter().filter_map(Reply::bulk).collect();
    let width = if collection.starts_with(['h', 'z']) {
        2
    } else {
        1
    };
    let pairs = texts.chunks_exact(width);
    let pairs = pairs.filter_map(|pair| Some((pair.first()?, pair.last()?)));
    pairs
        .map(|(element, value)| ((*element).to_owned(), (*value).to_owned()))
        .collect()
}
