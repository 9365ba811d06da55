//! Read-modify-write commands on keys that all their owners have stored. Concurrent updates can hide each other, but no
//! command may take such a key for missing, even if all its owners are unreachable.

use std::rc::Rc;

use super::{Run, eval};
use crate::env::net::simulated::Host;

const KEYS: usize = 60;

/// Balances start here and only grow.
const OPENING: u64 = 1_000;

const DEPOSIT: &str =
    "for _, key in ipairs(KEYS) do redis.call('SET', key, (redis.call('GET', key) or 0) + 5) end";

const INVARIANT: &str = "an existing key is not taken for missing";

pub(super) async fn check(run: &Rc<Run>) {
    for key in 0..KEYS {
        run.must(&format!("SET balance:{key} {OPENING}")).await;
    }
    run.drive(8, step).await;
    for key in 0..KEYS {
        let balance = run.must(&format!("GET balance:{key}")).await.text();
        run.require(is_intact(&balance), INVARIANT, (key, &balance));
    }
}

fn is_intact(balance: &str) -> bool {
    balance.parse().is_ok_and(|balance: u64| balance >= OPENING)
}

async fn step(run: &Run, node: Host) {
    let [key, other] = [(); 2].map(|()| format!("balance:{}", run.below(KEYS)));
    let (command, is_right): (String, fn(&str) -> bool) = match run.below(8) {
        0 => (format!("SET {key} 0 NX"), |reply| reply == "(nil)"),
        1 => (format!("MSETNX {key} 0 {other} 0"), |reply| reply == "0"),
        2 => (format!("GET {key}"), is_intact),
        3 => (format!("GETSET {key} {OPENING}"), is_intact),
        // These two merge, so the rules of decisions do not protect them.
        4 => (format!("INCRBY {key} 5"), is_intact),
        5 => (format!("GETEX {key} PERSIST"), is_intact),
        6 => (eval(DEPOSIT, &format!("1 {key}")), |_| true),
        _ => (eval(DEPOSIT, &format!("2 {key} {other}")), |_| true),
    };
    let response = run.send(node, &command).await;
    run.require(
        !response.is_ok() || is_right(&response.text()),
        INVARIANT,
        (command, &response),
    );
}
