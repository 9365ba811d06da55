//! However late and however often a transaction is applied, it does not undo a write that followed it.

use dynamo::sim::{Cluster, Wrong, script};
use dynamo::types::planted::plant;

use super::scenarios::key_of;

/// Commands on the key `@`: a setup, the transaction's write, the later write, a read, and its right reply.
type Case = [&'static str; 5];

#[rustfmt::skip]
const OVERWRITES: &[Case] = &[
    ["SET @ first", "SET @ old", "SET @ new", "GET @", "new"],
    ["SET @ first", "DEL @", "SET @ new", "GET @", "new"],
    ["SET @ first", "SET @ old", "DEL @", "GET @", "(nil)"],
    ["SET @ first", "EXPIRE @ 900", "SET @ new", "TTL @", "-1"],
    ["HSET @ f first", "HSET @ f old", "HSET @ f new", "HGET @ f", "new"],
    ["HSET @ f first", "HSETEX @ EX 900 FIELDS 1 f old", "HSET @ f new", "HGET @ f", "new"],
    ["HSET @ f first", "DEL @", "HSET @ f new", "HGET @ f", "new"],
    ["ZADD @ 1 m", "ZADD @ 2 m", "ZADD @ 3 m", "ZSCORE @ m", "3"],
    ["RPUSH @ first", "LSET @ 0 old", "LSET @ 0 new", "LINDEX @ 0", "new"],
    ["SADD @ m", "SREM @ m", "SADD @ m", "SMEMBERS @", "[m]"],
    ["SADD @ m", "EXPIRE @ 900", "EXPIREAT @ 1900000000", "EXPIRETIME @", "1900000000"],
];

/// These hold if only one seat applies the transaction.
#[rustfmt::skip]
const REMOVALS: &[Case] = &[
    ["DEL @", "RPUSH @ job", "LPOP @", "LLEN @", "0"],
    ["DEL @", "SADD @ m", "SREM @ m", "SCARD @", "0"],
    ["DEL @", "HSET @ f old", "DEL @", "HLEN @", "0"],
    ["SET @ first", "EXPIRE @ 900", "PERSIST @", "TTL @", "-1"],
];

/// Node 0 is the seat of every case.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The seat is cut off, and the client continues at its successor.
    SeatIsCutOff,
    /// The client continues at the seat, with a fallback. The other owners take over only afterwards.
    SuccessorIsLate,
}

/// Starts the fault `after_ms` into a transaction. Returns the cases that end with a wrong reply.
async fn undone(cluster: Cluster, fault: Fault, after_ms: u64) -> Vec<Case> {
    let (client, side): (u8, &[u8]) = match fault {
        Fault::SeatIsCutOff => (2, &[0]),
        Fault::SuccessorIsLate => (3, &[0, 3]),
    };
    let [tag, other] =
        [0, 2].map(|seat| key_of(&cluster, |owners| owners[0] == seat && !owners.contains(&3)));
    let cases = [OVERWRITES, REMOVALS].concat();
    let column = |column: usize| -> Vec<String> {
        let all = cases.iter().enumerate();
        all.map(|(n, case)| case[column].replace('@', &format!("{{{tag}}}{n}")))
            .collect()
    };
    let send = async |commands: Vec<String>| {
        let commands: Vec<&str> = commands.iter().map(String::as_str).collect();
        cluster.ask_all(client, &commands).await
    };
    // The default. A delete outranks a late apply only while its tombstone is kept.
    let keep_tombstones = "CONFIG SET repair.forget_after_ms 60000";
    assert_eq!(cluster.ask(client, keep_tombstones).await, "OK");
    cluster.wait_ms(3_000).await;
    send(column(0)).await;
    let begin = vec!["MULTI".to_owned(), format!("SET {other} old")];
    let writes = async {
        send([begin, column(1), vec!["EXEC".to_owned()]].concat()).await;
        cluster.wait_ms(1_500).await;
        let replies = send(column(2)).await;
        assert!(
            !replies[..OVERWRITES.len()]
                .iter()
                .any(|it| it.starts_with('-')),
            "{after_ms} ms: {replies:?}"
        );
    };
    let cut = async {
        cluster.wait_ms(after_ms).await;
        cluster.part(side);
        if matches!(fault, Fault::SuccessorIsLate) {
            tokio::join!(cluster.stand_still(1, 6_000), cluster.stand_still(2, 6_000));
            cluster.wait_ms(3_000).await;
        }
    };
    tokio::join!(writes, cut);
    let is_applied_once = matches!(fault, Fault::SeatIsCutOff)
        && cluster.versions(0, &format!("{{{tag}}}0"), true).await.0 == ["first"];
    cluster.heal();
    cluster.wait_ms(8_000).await;
    let mut replies = send(column(3)).await;
    if !is_applied_once {
        replies.truncate(OVERWRITES.len());
    }
    let wrong = cases
        .iter()
        .zip(replies)
        .filter(|(case, reply)| case[4] != reply);
    wrong.map(|(case, _)| *case).collect()
}

/// Tries each millisecond of the commit. The injected bug must break `witness`, or the times miss the protocol.
fn check(nodes: u8, fault: Fault, witness: Case) {
    let run = |after_ms| script(nodes, move |cluster| undone(cluster, fault, after_ms));
    let times_ms = 6..26;
    for after_ms in times_ms.clone() {
        let undone = run(after_ms);
        assert!(undone.is_empty(), "cut after {after_ms} ms: {undone:?}");
    }
    plant(Some(Wrong::LateApplyIsANewWrite));
    let is_caught = times_ms
        .rev()
        .any(|after_ms| run(after_ms).contains(&witness));
    plant(None);
    assert!(is_caught);
}

#[test]
fn a_step_that_reaches_a_replaced_seat_undoes_nothing() {
    check(3, Fault::SeatIsCutOff, REMOVALS[0]);
}

#[test]
fn a_successor_ranks_its_apply_below_writes_that_it_cannot_see() {
    check(4, Fault::SuccessorIsLate, OVERWRITES[4]);
}
