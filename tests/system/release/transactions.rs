//! A cluster of a release that was killed in the middle of transactions finishes them with this build.
//!
//! `cluster.tar.xz` has the three data directories, with their intents, decisions, receipts and commit records. Each
//! client increments three numbers in one transaction. `acknowledged.json` counts each client's commits.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::{fs, io, thread};

use super::cluster::{Cluster, NODES, wait_until};
use super::data::{ask, info};
use super::{FIRST_RELEASE, pack, releases_after, unpack, words};
use crate::common::needs::require;
use crate::common::server::binary;
use crate::common::wire::{Reply, Wire};

pub(super) const ARCHIVE: &str = "cluster.tar.xz";
const ACKNOWLEDGED: &str = "acknowledged.json";

/// Its intents hold effects. Its seats dropped an intent before another owner had the result, so the next seat can lack
/// that result until the backup that the changelog asks for.
const RELEASE_WITH_EFFECTS: &str = "cbf02725";

/// Enough that the kill finds transactions in every phase.
const CLIENTS_PER_FORMAT: usize = 24;
const CLIENTS: usize = CLIENTS_PER_FORMAT * Format::ALL.len();

/// A transaction patches a string of this size, instead of copying it.
const LONG_STRING_BYTES: usize = 20_000;

/// What a client's open transaction leaves on disk. Archives before 0.4.0 have only the first kind of client.
#[derive(Clone, Copy, PartialEq)]
enum Format {
    Intent,
    /// From strong keys of one partition.
    CommitRecord,
    /// From two ranges of a long string.
    Patch,
}

impl Format {
    const ALL: [Self; 3] = [Self::Intent, Self::CommitRecord, Self::Patch];

    fn of(client: usize) -> Self {
        Self::ALL[client / CLIENTS_PER_FORMAT]
    }
}

#[test]
#[ignore = "CI: stored data of the releases"]
fn the_open_transactions_of_each_release_end_whole_and_count_once() {
    require!(Program("tar"), Program("xz"));
    for release in releases_after(FIRST_RELEASE) {
        recover(&binary(), &release);
    }
}

fn recover(program: &Path, release: &Path) {
    let cluster = Cluster::start_in(unpack(&release.join(ARCHIVE)), program, &[]);
    let counts = fs::read(cluster.directory.path().join(ACKNOWLEDGED)).unwrap();
    let counts: Vec<usize> = serde_json::from_slice(&counts).unwrap();
    let connect = |n: usize| Wire::connect(cluster.port(n % NODES)).unwrap();
    let total = |field| {
        (0..NODES)
            .map(|n| info(&mut connect(n), field))
            .sum::<u64>()
    };
    wait_until(
        || match ["transaction_intents_recovered", "transaction_intents"].map(total) {
            [recovered, 0] if recovered > 0 => Ok(()),
            other => Err(format!("recovered and open intents: {other:?}")),
        },
    );
    if release.ends_with(RELEASE_WITH_EFFECTS) {
        ask(&mut connect(0), "RING BACKUP SNAPSHOT");
    }
    for (client, count) in counts.into_iter().enumerate() {
        let found = words(transact(&mut connect(client), client).unwrap());
        // The transaction that was in flight may have committed.
        let is_whole = |next: usize| found == vec![next.to_string(); 3];
        assert!(
            is_whole(count + 1) || is_whole(count + 2),
            "client {client}: {found:?} after {count}"
        );
    }
}

fn transact(wire: &mut Wire, client: usize) -> io::Result<Reply> {
    let prefix = match Format::of(client) {
        Format::CommitRecord => format!("strong:{{{client}}}"),
        Format::Intent | Format::Patch => client.to_string(),
    };
    wire.ask("MULTI")?;
    wire.ask(&format!("INCR {prefix}:first"))?;
    if Format::of(client) == Format::Patch {
        wire.ask(&format!("BITFIELD {prefix}:long INCRBY u32 #0 1"))?;
        wire.ask(&format!("BITFIELD {prefix}:long INCRBY u32 #4000 1"))?;
    } else {
        wire.ask(&format!("INCR {prefix}:second"))?;
        wire.ask(&format!("RPUSH {prefix}:list x"))?;
    }
    wire.ask("EXEC")
}

/// Writes `cluster.tar.xz` with the binary of a release, and checks that the release itself recovers from it.
pub(super) fn record(program: &Path, release: &Path) {
    let mut cluster = Cluster::start(program, &[]);
    cluster.make_strong("strong:");
    let counts: Vec<_> = (0..CLIENTS).map(|_| AtomicUsize::new(0)).collect();
    let has_ended = &AtomicBool::new(false);
    let wait_for_commits = || {
        let goals: Vec<_> = counts.iter().map(|it| it.load(SeqCst) + 5).collect();
        for (count, goal) in counts.iter().zip(goals) {
            wait_until(|| {
                (count.load(SeqCst) >= goal)
                    .then_some(())
                    .ok_or("a client has failed".to_owned())
            });
        }
    };
    thread::scope(|scope| {
        for (client, count) in counts.iter().enumerate() {
            let mut wire = Wire::connect(cluster.port(client % NODES)).unwrap();
            if Format::of(client) == Format::Patch {
                ask(
                    &mut wire,
                    &format!("SETRANGE {client}:long {LONG_STRING_BYTES} end"),
                );
            }
            scope.spawn(move || {
                while !has_ended.load(SeqCst)
                    && let Ok(Reply::Array(_)) = transact(&mut wire, client)
                {
                    count.fetch_add(1, SeqCst);
                }
                // On a busy machine one client can fail early. The others must not keep the scope open.
                has_ended.store(true, SeqCst);
            });
        }
        wait_for_commits();
        // One node has these formats in its LSM tree too.
        let wire = &mut Wire::connect(cluster.port(0)).unwrap();
        ask(wire, "SAVE");
        assert!(info(wire, "transactions_one_round") > 0);
        wait_for_commits();
        cluster.kill_all();
    });
    let directory = cluster.directory.path();
    fs::write(
        directory.join(ACKNOWLEDGED),
        serde_json::to_vec(&counts).unwrap(),
    )
    .unwrap();
    pack(
        directory,
        &["n1", "n2", "n3", ACKNOWLEDGED],
        &release.join(ARCHIVE),
    );
    recover(program, release);
}
