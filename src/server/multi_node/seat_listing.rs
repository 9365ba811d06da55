//! KEYS, SCAN, DBSIZE and RANDOMKEY as part of a transaction, in a cluster with one partition.
//!
//! The executor locks the partition, and has the connection list the keys at the seat that holds the lock. A lone SCAN
//! that continues from a cursor takes no lock: even on one server, its earlier pages show other moments.

use std::rc::Rc;

use tokio::sync::mpsc;

use super::listing::Listing;
use super::{Subrequests, With, cluster_scan, transaction};
use crate::commands::generic::walks::UNREADABLE_KEYS;
use crate::commands::{Command, Job, Scan, resolve};
use crate::resp::{Argv, ErrorCode, Gathered, OwnedArgv, Protocol};
use crate::server::transaction::execute;
use crate::session::Quorum;
use crate::types::PartitionId;
use crate::types::injected::{Bug, is_injected};
use crate::worker::transactions::{Finish, Lister, Question};

/// Whether this client's transactions list keys at the seat. Ordinary keys stay available without a majority, and so
/// does a client that has asked for one replica.
pub(super) fn applies(sub: &Subrequests<'_>) -> bool {
    if is_injected(Bug::ListingIsUnlocked) {
        return false;
    }
    let (node, quorum) = (&sub.worker.node, &sub.session.quorum);
    let routing = node.routing();
    let needs_majority = node.keyspace.policies.load().has_strong() && routing.r > 1;
    node.keyspace.partition_count() == 1
        && routing.has_transactions()
        && !routing.may_be_local(quorum.writes)
        && quorum.r != Some(1)
        && (needs_majority || routing.reaches_majority(PartitionId(0)))
}

/// Runs a listing that stands alone as a transaction. `None`: the owners must list the keys instead.
pub(super) async fn run_alone(sub: &mut Subrequests<'_>, argv: Argv<'_>) -> Option<Vec<u8>> {
    let has_strong = sub.worker.node.keyspace.policies.load().has_strong();
    // A later page of strong keys needs the transaction to make sure that the seat is current.
    if !applies(sub) || is_later_page(argv) && !has_strong {
        return None;
    }
    let reply = transaction::run(sub, argv).await;
    // Ordinary keys stay available if the seat cannot read its disk.
    let is_unreadable = reply == sub.reply(|out| out.error(UNREADABLE_KEYS));
    (has_strong || !is_unreadable).then_some(reply)
}

fn is_later_page(argv: Argv<'_>) -> bool {
    let is_start = |cursor: &[u8]| cursor.iter().all(|digit| *digit == b'0');
    resolve(argv).and_then(Command::scan) == Some(Scan::Page) && !argv.get(1).is_some_and(is_start)
}

/// Has the executor run a job, and answers its questions meanwhile. `None`: the node is stopping.
pub(super) async fn run(
    sub: &mut Subrequests<'_>,
    job: Job,
    quorum: Quorum,
) -> Option<(Job, Finish)> {
    let (worker, (questions, mut asked)) = (Rc::clone(&sub.worker), mpsc::channel(1));
    let locks = job.is_exec
        || !worker.node.keyspace.policies.load().has_strong()
        || !matches!(&*job.commands, [only] if is_later_page(only.words.argv()));
    let finished = execute(&worker, job, quorum, Some(Lister { locks, questions }));
    let mut answers = Gathered::default();
    // The channel closes when the job leaves the executor.
    while let Some(question) = asked.recv().await {
        if let Some(reply) = answer(sub, &question).await {
            // The attempt may have lost its lock meanwhile.
            let _ = question.reply.send(answers.keep(reply));
        }
    }
    finished.await
}

/// The seat's reply in RESP2. `None`: the seat has not answered.
async fn answer(sub: &mut Subrequests<'_>, question: &Question) -> Option<Vec<u8>> {
    let (database, words) = &question.query;
    let words = OwnedArgv::from_words(words.iter().map(|it| &**it));
    let listing = Listing::KeysAt(sub.worker.node.routing().index_of(question.seat)?);
    // With any other R, the seat would make the scan wait for its own transaction.
    let quorum = Quorum {
        r: Some(1),
        ..sub.session.quorum
    };
    let scope = &mut sub.with([
        With::Quorum(quorum),
        With::Database(*database),
        With::Protocol(Protocol::Resp2),
        With::Reported(true),
    ]);
    let scan = resolve(words.argv())?.scan()?;
    let reply = cluster_scan::list(scope, scan, listing, words.argv()).await;
    let has_failed =
        scope.socket.is_gone || ErrorCode::of_reply(&reply) == Some(ErrorCode::NoReadQuorum);
    (!has_failed).then_some(reply)
}
