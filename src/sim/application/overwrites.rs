//! A client writes new keys in a transaction, and overwrites them once it has a reply. The later writes must stay,
//! whether that reply was a success or an error.

use std::rc::Rc;

use super::{Response, Run};
use crate::env::net::simulated::Host;

/// Commands on the key `@`: a setup, the transaction's write, the later write, a read, and its right reply.
type Case = [&'static str; 5];

#[rustfmt::skip]
const CASES: &[Case] = &[
    ["SET @ first", "SET @ old", "SET @ new", "GET @", "new"],
    ["SET @ first", "DEL @", "SET @ new", "GET @", "new"],
    ["SET @ first", "SET @ old", "DEL @", "GET @", "(nil)"],
    ["SET @ first", "EXPIRE @ 9000", "SET @ new", "TTL @", "-1"],
    ["HSET @ f first", "HSET @ f old", "HSET @ f new", "HGET @ f", "new"],
    ["HSET @ f first", "DEL @", "HSET @ f new", "HGET @ f", "new"],
    ["ZADD @ 1 m", "ZADD @ 2 m", "ZADD @ 3 m", "ZSCORE @ m", "3"],
    ["SADD @ m", "SREM @ m", "SADD @ m", "SMEMBERS @", "[m]"],
    ["SETRANGE @ 17000 .", "APPEND @ old", "SET @ new", "GET @", "new"],
];

pub(super) async fn check(run: &Rc<Run>) {
    for [_, old, new, read, expected] in run.drive(80, step).await.into_iter().flatten() {
        let found = run.must(&read).await.text();
        run.require(
            found == expected,
            "a transaction undoes no later write",
            (old, new, &found),
        );
    }
}

/// Returns the cases whose later write was acknowledged.
async fn step(run: &Run, node: Host) -> Vec<[String; 5]> {
    let cases = CASES.iter().cycle().skip(run.below(CASES.len()));
    let cases = cases.take(1 + run.below(4)).map(|case| {
        let key = format!("key:{}:", run.next_id());
        case.map(|command| command.replace('@', &key))
    });
    let cases: Vec<[String; 5]> = cases.collect();
    let column = |index: usize| -> Vec<String> {
        cases
            .iter()
            .filter_map(|case| case.get(index).cloned())
            .collect()
    };
    if !run
        .pipeline(node, &column(0))
        .await
        .iter()
        .all(Response::is_ok)
    {
        return Vec::new();
    }
    // With a single case, this read makes the transaction commit in one phase.
    let read = vec![format!("EXISTS other:{}", run.next_id())];
    if run.exec(node, &[column(1), read].concat()).await.0.is_err() {
        return Vec::new();
    }
    let responses = run.pipeline(node, &column(2)).await;
    let written = cases
        .into_iter()
        .zip(responses)
        .filter(|([_, _, new, ..], response)| {
            // A DEL that finds nothing writes nothing.
            response.is_ok() && !(new.starts_with("DEL") && response.text() == "0")
        });
    written.map(|(case, _)| case).collect()
}
