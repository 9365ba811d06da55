//! Transfers between accounts. Each also writes a marker key, so the final balances are known exactly.

use std::rc::Rc;

use super::{Ended, Run, eval};
use crate::env::net::simulated::Host;

const ACCOUNTS: usize = 40;

const TRANSFER: &str = "redis.call('DECRBY', KEYS[1], ARGV[1]) redis.call('INCRBY', KEYS[2], ARGV[1]) \
    return redis.call('SET', KEYS[3], 1)";

#[derive(Debug)]
struct Transfer {
    marker: String,
    from: usize,
    to: usize,
    amount: i64,
    ended: Ended,
}

pub(super) async fn check(run: &Rc<Run>) {
    let mut committed = Vec::new();
    for transfer in run.drive(16, step).await {
        let exists = run
            .must(&format!("EXISTS {}", transfer.marker))
            .await
            .text()
            == "1";
        let impossible = if exists {
            Ended::Refused
        } else {
            Ended::Acknowledged
        };
        run.require(
            transfer.ended != impossible,
            "a transfer ends as its reply says",
            &transfer,
        );
        committed.extend(exists.then_some(transfer));
    }
    for account in 0..ACCOUNTS {
        let change = |it: &Transfer| {
            it.amount * (i64::from(it.to == account) - i64::from(it.from == account))
        };
        let expected: i64 = committed.iter().map(change).sum();
        let found = sum(&run.must(&format!("GET account:{account}")).await.items());
        run.require(
            found == Some(expected),
            "a transfer counts once in both accounts",
            (account, found, expected),
        );
    }
}

fn sum(balances: &[String]) -> Option<i64> {
    balances.iter().map(|it| it.parse::<i64>().ok()).sum()
}

async fn step(run: &Run, node: Host) -> Transfer {
    if run.is_healthy && run.below(4) == 0 {
        let reads: Vec<_> = (0..ACCOUNTS).map(|n| format!("GET account:{n}")).collect();
        let balances = run.exec(node, &reads).await.items();
        run.require(
            sum(&balances) == Some(0),
            "an audit sees whole transfers",
            &balances,
        );
    }
    let (from, amount) = (run.below(ACCOUNTS), 1 + run.below(100_000) as i64);
    let to = (from + 1 + run.below(ACCOUNTS - 1)) % ACCOUNTS;
    let marker = format!("transfer:{}", run.next_id());
    let response = if run.below(2) == 0 {
        let arguments = format!("3 account:{from} account:{to} {marker} {amount}");
        run.send(node, &eval(TRANSFER, &arguments)).await
    } else {
        let debit = format!("DECRBY account:{from} {amount}");
        let credit = format!("INCRBY account:{to} {amount}");
        run.exec(node, &[debit, credit, format!("SET {marker} 1")])
            .await
    };
    Transfer {
        marker,
        from,
        to,
        amount,
        ended: response.ended(),
    }
}
