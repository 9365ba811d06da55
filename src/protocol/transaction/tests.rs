//! The lock table, the batches, the commit, the recovery and the encoding, each by itself.

use std::collections::BTreeSet;

use super::batches::{Batches, Class, groups};
use super::choice::{CommitKind, RECORD_BYTES_MAX};
use super::commit::{AttemptOutcome, Commit, Next, Plan};
use super::deltas::{Deltas, Write};
use super::effect::{Effect, Operation};
use super::error::TransactionError;
use super::ledger::{Decision, Field, Intent, Participants, Prepared, decide};
use super::locks::{LockTable, Scope};
use super::message::{
    Answer, Answers, Content, PartitionWrites, Parts, Snapshot, Step, Steps, Terms, Want,
};
use super::recovery::{Action, DECISION_KEPT_MS, Entry, Recovery};
use super::{Key, LockId, Owner, TransactionId, Verdict};
use crate::protocol::seat::Epoch;
use crate::record::Kind;
use crate::types::{Actor, Database, Hlc, MonoMs, NodeId, PartitionId, Token, WallMs, hex};
use crate::version::wire::codec::{DecodeError, decode, encode};

const A: PartitionId = PartitionId(1);
const B: PartitionId = PartitionId(2);
const C: PartitionId = PartitionId(3);

fn owner(age: u64) -> Owner {
    let id = TransactionId {
        actor: Actor(7),
        number: age,
    };
    Owner {
        since: Hlc(age),
        id,
    }
}

fn lock(token: u64) -> LockId {
    LockId {
        database: Database(0),
        token: Token(token),
    }
}

fn locks(tokens: &[u64]) -> BTreeSet<LockId> {
    tokens.iter().copied().map(lock).collect()
}

/// Asks at this time, with a lease of 400 ms. A waiter is woken by its age.
fn acquire(table: &mut LockTable<u64>, age: u64, tokens: &[u64], now: u64) -> bool {
    table.acquire(
        owner(age),
        &locks(tokens),
        &age,
        MonoMs(now),
        MonoMs(now + 400),
    )
}

fn pin(table: &mut LockTable<u64>, age: u64, tokens: &[u64]) -> bool {
    table.pin(owner(age).id, locks(tokens).into_iter(), MonoMs(400))
}

#[test]
fn an_older_transaction_wounds_a_younger_one_unless_that_has_prepared() {
    let table = &mut LockTable::default();
    assert!(acquire(table, 5, &[1, 2], 0));
    assert!(!acquire(table, 6, &[2], 0), "the younger one waits");
    assert!(acquire(table, 7, &[3], 0), "another key is free");
    assert!(acquire(table, 4, &[2], 0));
    assert!(
        !pin(table, 5, &[1]),
        "the wounded one has lost all its locks here"
    );
    assert!(pin(table, 4, &[2]));
    assert!(!acquire(table, 3, &[2], 0));
    assert_eq!(
        table.release(owner(4).id).copied().collect::<Vec<_>>(),
        [3, 6]
    );
    assert!(!acquire(table, 6, &[2], 1), "the oldest waiter goes first");
    assert!(acquire(table, 3, &[2], 1));
}

#[test]
fn retained_locks_outlast_the_commit_but_not_their_lease() {
    let table = &mut LockTable::default();
    for age in [1, 2] {
        table.retain(owner(age), MonoMs(400));
        assert!(acquire(table, age, &[age], 0));
        table.release(owner(age).id).for_each(drop);
        assert!(!table.is_active(owner(age).id, MonoMs(0)) && !pin(table, age, &[age]));
    }
    let is_postponed = |key| table.postpones_expiry(lock(key), 1_000, MonoMs(0));
    assert_eq!([1, 2, 3].map(is_postponed), [true, true, false]);
    assert!(!acquire(table, 3, &[1], 0));
    table.end_retention(owner(1).id);
    assert_eq!(table.release(owner(1).id).count(), 1);
    assert!(acquire(table, 3, &[1], 0));
    assert!(!acquire(table, 4, &[2], 399) && acquire(table, 4, &[2], 400));
}

#[test]
fn locks_that_were_lost_do_not_come_back_with_new_ones() {
    let table = &mut LockTable::default();
    assert!(acquire(table, 5, &[1], 0) && acquire(table, 4, &[1], 0));
    assert!(acquire(table, 5, &[2], 0));
    assert!(!pin(table, 5, &[1, 2]));
}

#[test]
fn a_waiting_command_keeps_younger_transactions_out_until_it_leaves() {
    let table = &mut LockTable::default();
    assert!(acquire(table, 1, &[1], 0));
    assert!(!table.wait(owner(2), &Scope::Partition, &2, MonoMs(0)));
    assert_eq!(table.release(owner(1).id).count(), 1);
    assert!(!acquire(table, 3, &[9], 1));
    assert!(table.wait(owner(2), &Scope::Partition, &2, MonoMs(1)));
    assert_eq!(table.leave(owner(2)).copied().collect::<Vec<_>>(), [3]);
    assert!(acquire(table, 3, &[9], 1));
}

#[test]
fn leases_end_for_holders_and_waiters_but_only_under_contention() {
    let table = &mut LockTable::default();
    assert!(acquire(table, 1, &[1], 0) && acquire(table, 2, &[2], 0) && pin(table, 1, &[1]));
    assert!(!acquire(table, 3, &[1], 399));
    assert!(!acquire(table, 4, &[1], 400), "3 waits");
    assert!(acquire(table, 4, &[1], 500), "3 has not come back");
    assert!(!table.is_active(owner(2).id, MonoMs(500)));
    assert!(pin(table, 2, &[2]), "nothing else has asked for its key");
    assert!(!table.is_locked(&Scope::Keys(locks(&[2])), MonoMs(500)));
}

#[test]
fn a_lock_postpones_only_a_later_expiry_and_only_during_its_lease() {
    let table = &mut LockTable::default();
    assert!(acquire(table, 1, &[1], 100) && acquire(table, 1, &[2], 200));
    assert!(table.postpones_expiry(lock(1), 200, MonoMs(300)));
    assert!(!table.postpones_expiry(lock(1), 210, MonoMs(300)));
    assert!(!table.postpones_expiry(lock(1), 0, MonoMs(600)));
}

/// The tens stand for the quorums.
impl Class for u8 {
    fn is_compatible(self, other: Self) -> bool {
        self / 10 == other / 10
    }
}

#[test]
fn classes_mix_only_on_a_shared_key() {
    let mut batches: Batches<u8, u8> = Batches::default();
    for (job, (key, class)) in (0..).zip([(1, 0), (2, 0), (1, 1), (1, 0), (1, 10), (1, 0)]) {
        batches.push(job, vec![lock(key); 2], 0, Some(class));
    }
    let first = batches.start().unwrap();
    assert_eq!(first.jobs, [0, 2, 3]);
    assert_eq!(batches.start().unwrap().jobs, [1]);
    batches.start_part(&[lock(1)]);
    batches.finish(&first.keys);
    assert!(batches.start().is_none(), "a part still has the key");
    batches.finish(&[lock(1)]);
    assert_eq!(batches.start().unwrap().jobs, [4]);
}

#[test]
fn no_job_makes_a_batch_outgrow_its_commit_record() {
    let mut batches: Batches<usize, u8> = Batches::default();
    for (key, halves) in (0..).zip([1, 1, 1, 3, 4, 0]) {
        batches.push(
            halves,
            vec![lock(key)],
            halves * RECORD_BYTES_MAX / 2,
            Some(0),
        );
    }
    let started: Vec<_> = std::iter::from_fn(|| Some(batches.start()?.jobs)).collect();
    assert_eq!(started, [vec![1, 1], vec![1], vec![3, 4], vec![0]]);
}

#[test]
fn a_job_joins_the_groups_of_all_its_keys() {
    let jobs: [&[u64]; 6] = [&[1], &[2], &[3, 3], &[], &[2, 1], &[3]];
    let keys = jobs.into_iter().map(|it| Vec::from_iter(locks(it)));
    assert_eq!(groups(keys), [0, 0, 2, 3, 0, 2]);
}

#[test]
fn jobs_on_a_busy_key_gather_and_keep_their_order() {
    let mut batches: Batches<&str, u8> = Batches::default();
    batches.push("first", vec![lock(1)], 0, Some(0));
    let first = batches.start().unwrap();
    batches.push("both", vec![lock(1), lock(2)], 0, Some(0));
    batches.push("behind", vec![lock(2)], 0, Some(0));
    batches.push("free", vec![lock(3)], 0, Some(0));
    batches.push("other class", vec![lock(4)], 0, Some(1));
    batches.push("alone", vec![lock(5)], 0, None);
    batches.push("alone too", vec![lock(6)], 0, None);
    let started: Vec<_> = std::iter::from_fn(|| batches.start().map(|batch| batch.jobs)).collect();
    assert_eq!(
        started,
        [["free"], ["other class"], ["alone"], ["alone too"]]
    );
    batches.finish(&first.keys);
    assert_eq!(batches.start().unwrap().jobs, ["both", "behind"]);
}

#[test]
fn jobs_gather_only_while_several_batches_run() {
    let mut batches: Batches<(), u8> = Batches::default();
    for key in 0..4 {
        batches.push((), vec![lock(key)], 0, Some(0));
        assert!(!batches.should_gather(256));
        assert_eq!(batches.should_gather(1), key >= 2);
        batches.start().unwrap();
    }
    batches.push((), vec![lock(4)], 0, Some(0));
    assert!(batches.should_gather(256));
    batches.finish(&[lock(0)]);
    assert!(!batches.should_gather(256));
}

fn effect(operations: Vec<Operation>) -> Effect {
    Effect {
        key: Key::new(Database(0), b"k"),
        existed: true,
        operations,
    }
}

/// A transaction that has read A, B and C, and written these. B's seat is local.
fn begin(written: &[PartitionId]) -> (Commit, Next) {
    let plan = Plan {
        kind: if written == [B] {
            CommitKind::OnePhase
        } else {
            CommitKind::TwoPhases
        },
        reads: [A, B, C].map(|at| (at, Vec::new())).into(),
        effects: written
            .iter()
            .map(|at| (*at, vec![effect(vec![Operation::Delete])]))
            .collect(),
        ..Plan::default()
    };
    Commit::begin(plan, |at| at == B)
}

/// The steps, or the outcome and its cleanup, in short.
fn show(next: &Next) -> String {
    let steps = |steps: &Steps| {
        let each = steps.iter().map(|(at, step)| {
            let name = match step {
                Step::Resolve { verdict } => format!("{verdict:?}!"),
                Step::Decide {
                    is_strict: true, ..
                } => "DecideStrictly".to_owned(),
                step => format!("{step:?}").split(' ').next().unwrap().to_owned(),
            };
            format!("{name} {}", at.0)
        });
        each.collect::<Vec<_>>().join(", ")
    };
    match next {
        Next::Send(all) => steps(all),
        Next::Resend(all) => format!("again {}", steps(all)),
        Next::End { outcome, cleanup } => {
            let outcome = format!("{outcome:?}");
            format!("{}: {}", outcome.split('(').next().unwrap(), steps(cleanup))
        }
    }
}

fn answer(commit: &mut Commit, answers: &[(PartitionId, Answer)]) -> String {
    show(&commit.answered(answers.to_vec()))
}

const PREPARED: Answer = Answer::Prepared { is_seated: true };
const COMMITTED: Answer = Answer::Decided {
    verdict: Verdict::Commit,
};

fn prepared() -> Commit {
    let (mut commit, next) = begin(&[A, B]);
    assert_eq!(show(&next), "Validate 3, Prepare 1, Prepare 2");
    let answers = [(A, PREPARED), (B, PREPARED), (C, Answer::DONE)];
    assert_eq!(answer(&mut commit, &answers), "DecideStrictly 2");
    commit
}

#[test]
fn a_commit_is_reported_only_once_every_partition_has_applied_it() {
    let commit = &mut prepared();
    assert_eq!(answer(commit, &[(B, COMMITTED)]), "Commit! 1, Commit! 2");
    assert_eq!(
        answer(commit, &[(A, Answer::Lost), (B, Answer::DONE)]),
        "again Commit! 1"
    );
    assert_eq!(answer(commit, &[(A, Answer::DONE)]), "Committed: Forget 2");
    let commit = &mut prepared();
    answer(commit, &[(B, COMMITTED)]);
    assert_eq!(
        answer(commit, &[(A, Answer::Unreplicated), (B, Answer::DONE)]),
        "InDoubt: "
    );
}

#[test]
fn the_executor_aborts_only_while_no_seat_can_have_stored_its_proposal() {
    let (mut commit, _) = begin(&[A, B]);
    let next = commit.answered(vec![(A, PREPARED), (B, Answer::Lost), (C, Answer::DONE)]);
    assert_eq!(show(&next), "Restart: Abort! 1, Abort! 2");
    assert!(
        matches!(next, Next::End { outcome: AttemptOutcome::Restart(error), .. } if error == TransactionError::Unanswered)
    );

    let commit = &mut prepared();
    assert_eq!(
        answer(commit, &[(B, Answer::retry("moving"))]),
        "again DecideStrictly 2"
    );
    assert_eq!(show(&commit.give_up()), "Restart: Abort! 1, Abort! 2");

    let commit = &mut prepared();
    answer(commit, &[(B, Answer::Lost)]);
    answer(commit, &[(B, Answer::retry("moving"))]);
    assert_eq!(show(&commit.give_up()), "InDoubt: ");

    let aborted = Answer::Decided {
        verdict: Verdict::Abort,
    };
    assert_eq!(
        answer(&mut prepared(), &[(B, aborted)]),
        "Restart: Abort! 1, Abort! 2"
    );
}

#[test]
fn one_phase_writes_after_the_other_partitions_have_validated() {
    assert_eq!(show(&begin(&[A]).1), "Validate 2, Validate 3, Prepare 1");
    let validated = [(A, Answer::DONE), (C, Answer::DONE)];
    for (last, end) in [
        (Answer::DONE, "Committed: "),
        (
            Answer::retry(TransactionError::Contended),
            "Restart: Release 2",
        ),
        (Answer::refused("OOM"), "Refused: Release 2"),
        (Answer::Lost, "InDoubt: "),
        (Answer::Unreplicated, "InDoubt: "),
    ] {
        let (mut commit, next) = begin(&[B]);
        assert_eq!(show(&next), "Validate 1, Validate 3");
        assert_eq!(answer(&mut commit, &validated), "Commit 2");
        assert_eq!(answer(&mut commit, &[(B, last)]), end);
    }
    let (mut commit, _) = begin(&[B]);
    assert_eq!(
        answer(
            &mut commit,
            &[(A, Answer::retry(TransactionError::Contended))]
        ),
        "Restart: Release 2"
    );
}

fn pop() -> Effect {
    let names = vec![b"p"[..].into()];
    effect(vec![Operation::Remove {
        kind: Kind::List,
        names,
    }])
}

/// A transaction that pops in these partitions. B's seat is local.
#[test]
fn a_strong_write_is_always_prepared_and_trusts_only_a_certain_verdict() {
    let proposed = || {
        let plan = Plan {
            effects: [(B, vec![pop()])].into(),
            is_strong: true,
            ..Plan::default()
        };
        let (mut commit, next) = Commit::begin(plan, |at| at == B);
        assert_eq!(show(&next), "Prepare 2");
        assert_eq!(answer(&mut commit, &[(B, PREPARED)]), "DecideStrictly 2");
        commit
    };
    for verdict in [Verdict::Abort, Verdict::Commit] {
        assert_eq!(
            answer(&mut proposed(), &[(B, Answer::Presumed { verdict })]),
            "InDoubt: "
        );
    }
    let mut commit = proposed();
    assert_eq!(answer(&mut commit, &[(B, COMMITTED)]), "Commit! 2");
    assert_eq!(show(&commit.give_up()), "Committed: ");
}

#[test]
fn the_encoding_of_strong_transactions_is_frozen() {
    let participants = Participants {
        is_strong: true,
        ..participants()
    };
    let verdict = Verdict::Commit;
    let steps = vec![
        Step::Conclude {
            decision: Decision {
                verdict,
                participants,
            },
        },
        Step::Seal,
    ];
    let value = (steps, Answer::Presumed { verdict });
    let bytes = [1, 2, 20, 1, 2, 2, 1, 2, 2, 21, 20, 1];
    assert_eq!(encode(&value), bytes);
    assert_eq!(decode(&bytes), Ok(value));
    assert_eq!(
        decode::<Participants>(&[1, 2, 0, 3]),
        Err(DecodeError::UnknownKind(3))
    );
}

#[test]
fn the_encoding_of_exact_commits_is_frozen() {
    let steps = vec![
        Step::Survey {
            locks: true,
            clock_us: None,
        },
        Step::Retain,
    ];
    let value = (steps, Operation::Touch);
    let bytes = [1, 2, 50, 1, 0, 51, 9];
    assert_eq!(encode(&value), bytes);
    assert_eq!(decode(&bytes), Ok(value));
}

fn begin_pop(written: &[PartitionId], kind: CommitKind) -> (Commit, Next) {
    let plan = Plan {
        effects: written.iter().map(|at| (*at, vec![pop()])).collect(),
        kind,
        ..Plan::default()
    };
    Commit::begin(plan, |at| at == B)
}

#[test]
fn a_pop_counts_as_decided_even_if_a_seat_cannot_apply_it() {
    let commit = &mut begin_pop(&[A, B], CommitKind::TwoPhases).0;
    answer(commit, &[(A, PREPARED), (B, PREPARED)]);
    answer(commit, &[(B, COMMITTED)]);
    let answers = [(A, Answer::Unreplicated), (B, Answer::DONE)];
    assert_eq!(answer(commit, &answers), "InDoubt: ");
    assert!(commit.is_decided());
}

#[test]
fn the_steps_of_a_pop_keep_their_encoding() {
    let writes = PartitionWrites {
        reads: Vec::new(),
        effects: Vec::new(),
        now: WallMs(5),
        denyoom: false,
    };
    let (forgets, effects) = (Vec::new(), Vec::new());
    let steps = (Step::Pop { writes, forgets }, Step::Revoke { effects });
    assert_eq!(hex(&encode(&steps)), "010800000500000900");
    assert_eq!(decode(&encode(&steps)), Ok(steps));
}

fn epoch(hlc: u64) -> Epoch {
    Epoch {
        hlc: Hlc(hlc),
        node: NodeId(9),
    }
}

#[test]
fn the_decision_of_the_highest_epoch_stands() {
    use Verdict::{Abort, Commit};
    let stored = [(epoch(1), Commit), (epoch(3), Abort), (epoch(2), Commit)];
    assert_eq!(decide(stored.into_iter(), Commit, true), Abort);
    assert_eq!(decide(stored.into_iter().take(1), Abort, false), Commit);
    assert_eq!(decide(std::iter::empty(), Commit, true), Commit);
    assert_eq!(decide(std::iter::empty(), Commit, false), Abort);
}

fn participants() -> Participants {
    Participants {
        home: B,
        all: vec![A, B],
        is_sloppy: false,
        is_strong: false,
    }
}

#[test]
fn an_orphan_is_decided_at_once_and_opened_only_when_that_fails_for_long() {
    for (is_cut_off, opens_at) in [(true, 200), (false, 5_000)] {
        let (mut recovery, id) = (
            Recovery::default(),
            super::recovery::EntryId {
                branch: owner(1).id.at(A),
                is_orphan: true,
            },
        );
        let look = |recovery: &mut Recovery, now| {
            let orphan = Entry::Orphan {
                participants: participants(),
                is_cut_off,
            };
            let actions = recovery.observe(vec![(id.branch, orphan)], MonoMs(now));
            actions
                .into_iter()
                .map(|(_, action)| action)
                .collect::<Vec<_>>()
        };
        assert_eq!(look(&mut recovery, 0), [Action::Decide(participants())]);
        assert!(look(&mut recovery, opens_at - 1).is_empty() && recovery.is_urgent());
        assert_eq!(look(&mut recovery, opens_at), [Action::Open]);
        recovery.finished(id);
        assert_eq!(look(&mut recovery, 9_000), [Action::Decide(participants())]);
        assert!(!recovery.is_urgent());
        assert_eq!(recovery.orphans(MonoMs(9_000)), (1, 9_000));
        recovery.observe(Vec::new(), MonoMs(9_001));
        assert_eq!(recovery.orphans(MonoMs(9_001)), (0, 0));
    }
}

/// Regression: a seat that returned from a cut served the old values of a transaction that had committed.
#[test]
fn an_orphan_locks_its_keys_again_after_a_cut() {
    let opens = |recovery: &mut Recovery, is_cut_off, now| {
        let orphan = Entry::Orphan {
            participants: participants(),
            is_cut_off,
        };
        let actions = recovery.observe(vec![(owner(1).id.at(A), orphan)], MonoMs(now));
        actions.iter().any(|(_, action)| *action == Action::Open)
    };
    let recovery = &mut Recovery::default();
    assert!(!opens(recovery, true, 0) && opens(recovery, true, 200));
    // Too few peers have returned.
    recovery.closed();
    assert!(opens(recovery, true, 7_000));
    recovery.closed();
    assert!(!opens(recovery, false, 8_000) && recovery.is_urgent());
    assert!(!opens(recovery, false, 12_999) && opens(recovery, false, 13_000));
    // The return of another peer does not prolong the lock.
    recovery.closed();
    assert!(opens(recovery, false, 13_020));
}

#[test]
fn an_undecodable_intent_is_reported_and_opened_but_never_decided() {
    let mut recovery = Recovery::default();
    let actions = [0, 5_000, 900_000].map(|now| {
        let entries = vec![(owner(1).id.at(A), Entry::UndecodableIntent)];
        recovery
            .observe(entries, MonoMs(now))
            .pop()
            .map(|(_, action)| action)
    });
    assert_eq!(actions, [None, Some(Action::Open), None]);
    assert_eq!(recovery.orphans(MonoMs(900_000)), (1, 900_000));
}

/// A seat aborted a transaction that a fallback coordinator had committed, just after a network partition healed.
#[test]
fn a_sloppy_orphan_is_decided_only_after_all_members_have_been_reachable_for_a_while() {
    let participants = Participants {
        is_sloppy: true,
        ..participants()
    };
    let look = |recovery: &mut Recovery, now| {
        let orphan = Entry::Orphan {
            participants: participants.clone(),
            is_cut_off: false,
        };
        recovery
            .observe(vec![(owner(1).id.at(A), orphan)], MonoMs(now))
            .pop()
            .map(|(_, action)| action)
    };
    let recovery = &mut Recovery::default();
    assert_eq!(
        [0, 1_000].map(|now| look(recovery, now)),
        [None, Some(Action::Open)]
    );
    recovery.degraded(MonoMs(20_000));
    assert_eq!(look(recovery, 34_999), None);
    assert_eq!(
        look(recovery, 35_000),
        Some(Action::Decide(participants.clone()))
    );
}

/// Regression: each return of the seat locked the keys for another second, and put off the decision.
#[test]
fn a_sloppy_orphan_keeps_its_age_while_the_seat_is_away() {
    let participants = Participants {
        is_sloppy: true,
        ..participants()
    };
    let mut recovery = Recovery::default();
    let mut regain_seat = |now| -> Vec<Action> {
        recovery.observe(Vec::new(), MonoMs(now));
        let orphan = Entry::Orphan {
            participants: participants.clone(),
            is_cut_off: false,
        };
        let actions = recovery.observe(vec![(owner(1).id.at(A), orphan)], MonoMs(now));
        actions.into_iter().map(|(_, action)| action).collect()
    };
    assert_eq!(regain_seat(20_000), []);
    assert_eq!(regain_seat(34_999), [Action::Open]);
    let decide = Action::Decide(participants.clone());
    assert_eq!(regain_seat(35_000), [Action::Open, decide]);
    // After ten minutes, the node has forgotten it.
    assert_eq!(regain_seat(620_000), []);
}

#[test]
fn a_decision_is_left_to_its_executor_at_first() {
    let decision = Decision {
        verdict: Verdict::Commit,
        participants: participants(),
    };
    let mut recovery = Recovery::default();
    let mut look = |now| {
        recovery.observe(
            vec![(owner(1).id.at(B), Entry::Decision(decision.clone()))],
            MonoMs(now),
        )
    };
    assert!(look(0).is_empty() && look(DECISION_KEPT_MS - 1).is_empty());
    assert_eq!(
        look(DECISION_KEPT_MS)[0].1,
        Action::Deliver(decision.clone())
    );
}

fn every_operation() -> Effect {
    let text = |text: &str| Box::<[u8]>::from(text.as_bytes());
    effect(vec![
        Operation::Delete,
        Operation::Set {
            value: text("v"),
            expiry: Some(WallMs(300)),
        },
        Operation::Remove {
            kind: Kind::Set,
            names: vec![text("m")],
        },
        Operation::Put {
            kind: Kind::Hash,
            elements: vec![(text("f"), text("1"))],
        },
        Operation::Increment {
            kind: Kind::String,
            name: text(""),
            from: text("1"),
            to: text("3"),
        },
        Operation::Expire {
            at: None,
            is_changed: true,
        },
        Operation::Replay {
            number: 4,
            protocol: 2,
            words: vec![text("DELCTX")],
        },
    ])
}

fn request() -> (Terms, Steps) {
    let (key, effects) = (every_operation().key, vec![every_operation()]);
    let reads = vec![(key.clone(), 99)];
    let writes = PartitionWrites {
        reads: reads.clone(),
        effects,
        now: WallMs(200),
        denyoom: true,
    };
    let proposal = Decision {
        verdict: Verdict::Commit,
        participants: participants(),
    };
    let steps = [
        Step::Lock {
            keys: vec![Want {
                key,
                parts: Parts::All,
            }],
        },
        Step::Validate {
            reads,
            confirms: super::message::Confirms::Copies,
        },
        Step::Commit {
            writes: writes.clone(),
        },
        Step::Prepare {
            writes,
            participants: participants(),
        },
        Step::Decide {
            proposal,
            is_strict: true,
        },
        Step::Resolve {
            verdict: Verdict::Abort,
        },
        Step::Release,
        Step::Forget,
    ];
    let terms = Terms {
        owner: owner(1),
        r: 2,
        w: 3,
        dw: 1,
        lease_ms: 400,
        wait_ms: 1_000,
        hops: 1,
        is_sloppy: true,
        is_strong: false,
    };
    (terms, steps.map(|step| (A, step)).into())
}

#[test]
fn the_encoding_is_frozen() {
    let bytes: Box<[u8]> = [1, 2].into();
    let contents = [
        Content::Missing,
        Content::Record {
            bytes: bytes.clone(),
        },
        Content::Excerpt {
            bytes: bytes.clone(),
            expiry: None,
        },
    ];
    let answers = [
        Answer::Locked {
            snapshots: contents
                .map(|content| Snapshot {
                    fingerprint: 5,
                    content,
                })
                .into(),
        },
        PREPARED,
        COMMITTED,
        Answer::Done {
            replies: vec![(4, bytes.clone())],
        },
        Answer::retry("a"),
        Answer::refused("b"),
        Answer::Unreplicated,
        Answer::Lost,
    ];
    let answers: Answers = answers.map(|answer| (B, answer)).into();
    let id = owner(1).id;
    let fields = vec![
        Field::Intent { id },
        Field::Decision {
            id,
            epoch: epoch(8),
        },
    ];
    let intent = Intent {
        locks: vec![lock(1), lock(u64::MAX)],
        participants: participants(),
        now: WallMs(200),
        actor: Actor(6),
        hlc: Hlc(77),
        needs_seat: true,
        effects: vec![Prepared {
            effect: every_operation(),
            fingerprint: 99,
            history: bytes,
        }],
        deltas: None,
        flush: None,
    };
    let encoded = [
        encode(&request()),
        encode(&answers),
        encode(&fields),
        encode(&intent),
    ];
    let frozen = include_str!("../../../tests/fixtures/transaction_v1.hex");
    let lines: Vec<String> = encoded.iter().map(|bytes| hex(bytes)).collect();
    assert_eq!(lines, frozen.lines().collect::<Vec<_>>());
    assert_eq!(decode(&encoded[0]), Ok(request()));
    assert_eq!(decode(&encoded[1]), Ok(answers));
    assert_eq!(decode(&encoded[2]), Ok(fields));
    assert_eq!(
        Intent::locks(&encoded[3])
            .unwrap()
            .flatten()
            .collect::<Vec<_>>(),
        intent.locks
    );
    assert_eq!(decode(&encoded[3]), Ok(intent));
}

#[test]
fn an_intent_with_deltas_keeps_its_encoding() {
    let write = |is_delta: bool| Write {
        key: Key::new(Database(3), b"k"),
        is_delta,
        is_silent: !is_delta,
        bytes: [7, 8].into(),
    };
    let intent = Intent {
        locks: vec![lock(1)],
        participants: participants(),
        now: WallMs(200),
        actor: Actor(6),
        hlc: Hlc(77),
        needs_seat: true,
        effects: Vec::new(),
        deltas: Some(Deltas {
            actors: vec![(0, Actor(6)), (4, Actor(9))],
            writes: vec![write(true), write(false)],
            replies: vec![(1, [5].into())],
        }),
        flush: None,
    };
    let mut encoded = encode(&intent);
    assert_eq!(
        hex(&encoded),
        include_str!("../../../tests/fixtures/intent_v2.hex").trim()
    );
    assert_eq!(
        Intent::locks(&encoded)
            .unwrap()
            .flatten()
            .collect::<Vec<_>>(),
        intent.locks
    );
    assert_eq!(decode(&encoded), Ok(intent));
    for length in 0..encoded.len() {
        assert!(decode::<Intent>(&encoded[..length]).is_err(), "{length}");
    }
    for version in [1, 3] {
        encoded[0] = version;
        assert!(decode::<Intent>(&encoded).is_err(), "{version}");
    }
}

#[test]
fn the_intent_of_a_flush_keeps_its_encoding() {
    let intent = Intent {
        locks: vec![LockId::PARTITION],
        participants: Participants {
            home: PartitionId(2),
            all: Vec::new(),
            is_sloppy: false,
            is_strong: true,
        },
        now: WallMs(100),
        actor: Actor(6),
        hlc: Hlc(77),
        needs_seat: true,
        effects: Vec::new(),
        deltas: Some(Deltas::default()),
        flush: Some(super::flush::Flush {
            databases: vec![Database(0), Database(3)],
            marker: vec![(Actor(6), Hlc(70))],
        }),
    };
    let encoded = encode(&intent);
    let frozen = include_str!("../../../tests/fixtures/intent_v3.hex");
    assert_eq!(hex(&encoded), frozen.trim());
    assert!(Intent::may_lock(&encoded, &Scope::Keys(locks(&[9]))));
    assert!(!Intent::may_lock(&encoded, &Scope::Keys(locks(&[]))));
    for length in 0..encoded.len() {
        assert!(decode::<Intent>(&encoded[..length]).is_err(), "{length}");
    }
    assert_eq!(decode(&encoded), Ok(intent));
}

#[test]
fn the_lock_of_a_partition_conflicts_with_every_key() {
    let (mut table, all) = (LockTable::default(), [LockId::PARTITION].into());
    let (now, until) = (MonoMs(0), MonoMs(400));
    assert!(table.acquire(owner(1), &locks(&[1]), &1, now, until));
    assert!(!table.acquire(owner(2), &all, &2, now, until));
    // A younger request does not overtake the flush.
    assert!(!table.acquire(owner(3), &locks(&[3]), &3, now, until));
    assert_eq!(table.release(owner(1).id).collect::<Vec<_>>(), [&2]);
    assert!(table.acquire(owner(2), &all, &2, now, until));
    assert!(!table.acquire(owner(3), &locks(&[3]), &3, now, until));
    assert!(table.is_locked(&Scope::Keys(locks(&[4])), now));
}

#[test]
fn a_transaction_cannot_prepare_after_a_scan_has_outwaited_its_lease() {
    let (mut table, id, until) = (LockTable::default(), owner(1).id, MonoMs(400));
    assert!(table.acquire(owner(1), &locks(&[1]), &1, MonoMs(0), until));
    table.enforce_lease(id, MonoMs(399));
    assert_eq!(table.uncommitted().count(), 1);
    table.enforce_lease(id, until);
    assert!(!table.pin(id, std::iter::empty(), until));
}

#[test]
fn a_stopped_clock_only_advances_and_ends_with_its_lock() {
    let (mut table, all) = (LockTable::default(), [LockId::PARTITION].into());
    let (id, now, until) = (owner(2).id, MonoMs(0), MonoMs(400));
    assert!(table.acquire(owner(2), &all, &2, now, until));
    let readings = [5, 7, 6].map(|at_us| table.stop_clock(id, at_us));
    assert_eq!(readings, [5, 7, 7].map(Some));
    // The pinned holder does not yield to an older request that waits for it.
    assert!(table.pin(id, std::iter::empty(), until));
    assert!(!table.acquire(owner(1), &locks(&[1]), &1, now, until));
    assert!(table.acquire(owner(2), &locks(&[1]), &2, now, until));
    assert_eq!(table.stopped_clock_us(until), Some(7));
    assert_eq!(table.stopped_clock_us(MonoMs(3_000)), None);
    assert!(!table.has_holders());
}

#[test]
fn a_new_ttl_repeats_a_string_and_a_delete_does_not() {
    let content = Content::Record {
        bytes: vec![0; 900].into(),
    };
    let expire = Operation::Expire {
        at: None,
        is_changed: true,
    };
    for (operation, bytes) in [(expire, 900), (Operation::Delete, 0)] {
        let effect = Effect {
            operations: vec![operation],
            ..every_operation()
        };
        assert_eq!(content.bytes_repeated_by(&effect), bytes);
    }
}

#[test]
fn the_ttl_of_a_hash_field_keeps_its_encoding() {
    let operation = Operation::ExpireField {
        name: b"f"[..].into(),
        value: Some(b"v"[..].into()),
        at: Some(WallMs(5)),
    };
    assert_eq!(hex(&encode(&operation)), "010701660101760105");
    assert_eq!(decode(&encode(&operation)), Ok(operation));
}

#[test]
fn parts_and_digests_keep_their_encoding() {
    let lacks = [9].into();
    let parts = vec![Parts::All, Parts::Listed { lacks }, Parts::Digest];
    let both = (
        parts,
        Content::Digest {
            digest: 7,
            writer: None,
        },
    );
    assert_eq!(hex(&encode(&both)), "01030001010902040700");
    assert_eq!(decode(&encode(&both)), Ok(both));
}

#[test]
fn the_parts_of_long_strings_keep_their_encoding() {
    let (pieces, expiry) = (vec![(2_u64, Box::<[u8]>::from([7]))], Some(WallMs(5)));
    let touched = Parts::Touched {
        lacks: [9].into(),
        ranges: vec![(2, 3)],
    };
    let content = Content::LongString {
        length: 6,
        expiry,
        pieces: pieces.clone(),
    };
    let all = (
        (Parts::Outline, touched),
        (content, Operation::Patch { pieces, expiry }),
    );
    assert_eq!(
        hex(&encode(&all)),
        "0103040109010203050601050102010708010201070105"
    );
    assert_eq!(decode(&encode(&all)), Ok(all));
}

#[test]
fn an_edit_keeps_its_encoding() {
    let (from, to, length) = (1, 2, 3);
    let edit = Operation::Edit {
        length: 6,
        moves: vec![crate::record::Move { from, to, length }],
        pieces: vec![(1, [7].into())],
        expiry: Some(WallMs(5)),
    };
    assert_eq!(hex(&encode(&edit)), "010a0601010203010101070105");
    assert_eq!(decode(&encode(&edit)), Ok(edit));
}

#[test]
fn damaged_bytes_are_refused() {
    let bytes = encode(&request());
    let read = |bytes: &[u8]| decode::<(Terms, Steps)>(bytes);
    for end in 0..bytes.len() {
        assert_eq!(
            read(&bytes[..end]),
            Err(DecodeError::Truncated),
            "cut at {end}"
        );
    }
    assert_eq!(
        read(&[&bytes[..], &[0]].concat()),
        Err(DecodeError::NotCanonical)
    );
}
