//! Scenario tests of missed keys. Each checks the whole list of effects.

use super::*;

fn replayed(log: &[Entry<'static>]) -> MissedList {
    let mut replay = Replay::default();
    for entry in log {
        replay.apply(entry.clone());
    }
    replay.finish(MissedLimits::default(), owners())
}

/// Counterexample G7: three nodes with N = 3 have no fallback, and so no hints.
#[test]
fn a_missed_key_is_sent_when_the_owner_returns_and_removed_when_acknowledged() {
    let mut list = list();
    assert_eq!(note(&mut list, C, 5), [noted(C, 1, 5)]);
    assert_eq!(note(&mut list, C, 5), [], "already queued");
    assert_eq!(note(&mut list, C, 6), [noted(C, 2, 6)]);
    assert_eq!(note(&mut list, B, 5), [noted(B, 1, 5)]);
    let up = step(&mut list, 0, Input::BelievedUp(C));
    assert_eq!(up, [send(1, C, [5, 6])]);
    let end = step(&mut list, 1, delivered(1, C));
    assert_eq!(end, [forget(C, 2)]);
    let metrics = list.metrics();
    assert_eq!((metrics.owners, metrics.keys, metrics.delivered), (1, 1, 2));
    assert_eq!(step(&mut list, 2, delivered(1, C)), [], "late input");
}

#[test]
fn a_key_noted_while_in_flight_is_queued_again() {
    let mut list = list();
    note(&mut list, C, 5);
    note(&mut list, C, 6);
    step(&mut list, 0, Input::BelievedUp(C));
    assert_eq!(note(&mut list, C, 5), [noted(C, 3, 5)]);
    assert_eq!(note(&mut list, C, 5), []);
    let after = step(&mut list, 1, delivered(1, C));
    assert_eq!(after, [forget(C, 2), send(2, C, [5])]);
    assert_eq!(step(&mut list, 2, delivered(2, C)), [forget(C, 3)]);
    assert_eq!(list.metrics().keys, 0);
}

#[test]
fn a_key_queued_twice_after_a_failure_is_sent_once() {
    let mut list = list();
    note(&mut list, C, 5);
    note(&mut list, C, 6);
    step(&mut list, 0, Input::BelievedUp(C));
    note(&mut list, C, 5);
    assert_eq!(step(&mut list, 1, failed(1, C)), []);
    let up = step(&mut list, 2, Input::BelievedUp(C));
    assert_eq!(up, [send(2, C, [6, 5])]);
    assert_eq!(step(&mut list, 3, delivered(2, C)), [forget(C, 3)]);
}

#[test]
fn batches_are_bounded_and_retired_in_order() {
    let mut list = list();
    let keys = BATCH_KEYS as u16;
    for number in 0..keys * 6 {
        note(&mut list, C, number);
    }
    let batch = |number: u16| send(u64::from(number) + 1, C, number * keys..(number + 1) * keys);
    let up = step(&mut list, 0, Input::BelievedUp(C));
    assert_eq!(up, [batch(0), batch(1), batch(2), batch(3)]);
    // The second batch is acknowledged first, but is retired only with the first.
    assert_eq!(step(&mut list, 1, delivered(2, C)), []);
    let both = step(&mut list, 2, delivered(1, C));
    assert_eq!(both, [forget(C, 512), batch(4), batch(5)]);
    // A failure abandons the batches in flight. Delivery restarts at the first pending key.
    assert_eq!(step(&mut list, 3, failed(3, C)), []);
    assert_eq!(step(&mut list, 4, delivered(4, C)), []);
    assert_eq!(list.metrics().keys, 4 * u64::from(keys));
    let look = step(&mut list, 5, Input::Started);
    assert_eq!(look, [send(7, C, [2 * keys])], "one key, until it answers");
    let flowing = step(&mut list, 6, delivered(7, C));
    assert_eq!(flowing.len(), 1 + BATCHES_MAX);
    assert_eq!(flowing[0], forget(C, u64::from(2 * keys + 1)));
}

#[test]
fn long_keys_end_a_batch_early() {
    let mut list = list();
    let key = [7; NOTED_KEY_MAX];
    let in_a_batch = BATCH_BYTES / NOTED_KEY_MAX;
    for token in 0..=in_a_batch as u64 {
        let place = (PartitionId(0), Database(0), Token(token));
        assert_eq!(list.note(C, place, &key).len(), 1);
    }
    let lengths: Vec<usize> = step(&mut list, 0, Input::BelievedUp(C))
        .iter()
        .map(|effect| match effect {
            Effect::SendCurrent { keys, .. } => keys.len(),
            _ => 0,
        })
        .collect();
    assert_eq!(lengths, [in_a_batch, 1]);
}

#[test]
fn keys_collapse_into_partition_syncs_at_the_limit() {
    let mut list = list_for(3);
    let mut log = Vec::new();
    for number in [1, 2, 5] {
        log.extend(note(&mut list, C, number));
    }
    step(&mut list, 0, Input::BelievedUp(C));
    let collapsed = note(&mut list, C, 7);
    let expected = [
        Entry::PartitionsNoted {
            owner: C,
            sequence: 4,
            partitions: vec![PartitionId(1), PartitionId(2), PartitionId(3)],
        },
        Entry::Forgotten {
            owner: C,
            sequence: 3,
        },
    ];
    assert_eq!(collapsed, expected);
    log.extend(collapsed);
    assert_eq!(
        note(&mut list, C, 1),
        [],
        "its partition has a pending sync"
    );
    log.extend(note(&mut list, C, 4));
    let metrics = list.metrics();
    assert_eq!(
        (metrics.keys, metrics.partitions, metrics.collapsed),
        (1, 3, 1)
    );

    assert_eq!(step(&mut list, 1, delivered(1, C)), [], "abandoned batch");
    let up = step(&mut list, 2, Input::BelievedUp(C));
    assert_eq!(up, [send(2, C, [4]), exchange(C, 1)]);
    // The exchange may have passed this key already.
    log.extend(note(&mut list, C, 9));
    let next = step(&mut list, 3, exchanged(1, C));
    let expected = [forget_partition(C, 4, 1), send(3, C, [9]), exchange(C, 2)];
    assert_eq!(next, expected);

    let mut again = replayed(&log);
    let up = step(&mut again, 0, Input::BelievedUp(C));
    assert_eq!(up, [send(1, C, [4, 9]), exchange(C, 1)]);
}

#[test]
fn a_failed_sync_is_retried() {
    let mut list = list_for(0);
    note(&mut list, C, 1);
    let up = step(&mut list, 0, Input::BelievedUp(C));
    assert_eq!(up, [exchange(C, 1)]);
    let broken = Input::ExchangeFailed {
        partition: PartitionId(1),
        to: C,
    };
    assert_eq!(step(&mut list, 1, broken), []);
    assert_eq!(step(&mut list, 2, exchanged(1, C)), [], "late input");
    let look = step(&mut list, 3, Input::Started);
    assert_eq!(look, [exchange(C, 1)]);
    let end = step(&mut list, 4, exchanged(1, C));
    assert_eq!(end, [forget_partition(C, 1, 1)]);
}

/// Otherwise, after one failed batch, a sync that never ends would block all keys.
#[test]
fn keys_do_not_wait_for_a_sync() {
    let mut list = list();
    let long = [7; NOTED_KEY_MAX + 1];
    assert_eq!(list.note(C, place(6), &long).len(), 1);
    note(&mut list, C, 5);
    let up = step(&mut list, 0, Input::BelievedUp(C));
    assert_eq!(up, [send(1, C, [5]), exchange(C, 2)]);
    assert_eq!(step(&mut list, 1, failed(1, C)), []);
    let look = step(&mut list, 2, Input::Started);
    assert_eq!(look, [send(2, C, [5])]);
    assert_eq!(step(&mut list, 3, delivered(2, C)), [forget(C, 2)]);
}

#[test]
fn a_partition_noted_during_its_sync_is_synced_again() {
    let mut list = list_for(0);
    note(&mut list, C, 1);
    step(&mut list, 0, Input::BelievedUp(C));
    assert_eq!(note(&mut list, C, 5).len(), 2);
    let next = step(&mut list, 1, exchanged(1, C));
    assert_eq!(next, [forget_partition(C, 1, 1), exchange(C, 1)]);
    assert_eq!(
        step(&mut list, 2, exchanged(1, C)),
        [forget_partition(C, 2, 1)]
    );
}

#[test]
fn an_oversized_key_schedules_a_partition_sync() {
    let mut list = list();
    let key = vec![7; NOTED_KEY_MAX + 1];
    let entries = list.note(C, place(6), &key);
    let expected = Entry::PartitionsNoted {
        owner: C,
        sequence: 1,
        partitions: vec![PartitionId(2)],
    };
    assert_eq!(entries.as_slice(), [expected]);
    assert!(list.is_noted(C, place(6), &key));
}

/// With a timeout, a slow link would resend a batch forever and ignore each late acknowledgement.
#[test]
fn a_paused_owner_is_probed_and_a_batch_has_no_timeout() {
    let mut list = list();
    note(&mut list, C, 5);
    note(&mut list, C, 6);
    assert_eq!(list.deadline(), None);
    assert_eq!(step(&mut list, 0, Input::Started), [send(1, C, [5])]);
    assert_eq!(list.deadline(), Some(MonoMs(LOOK_PERIOD_MS)));
    assert_eq!(step(&mut list, 1, Input::Ticked), [], "before its deadline");
    for look in 1..=7 {
        let now = look * LOOK_PERIOD_MS;
        assert_eq!(step(&mut list, now, Input::Ticked), []);
    }
    let now = 7 * LOOK_PERIOD_MS;
    let wrong = step(&mut list, now, delivered(1, B));
    assert_eq!(wrong, [], "an acknowledgement from the wrong node");
    let flowing = step(&mut list, now, delivered(1, C));
    assert_eq!(flowing, [forget(C, 1), send(2, C, [6])]);
}

#[test]
fn notes_are_dropped_when_their_owner_loses_the_partition() {
    let mut list = list();
    for number in [1, 2] {
        note(&mut list, B, number);
        note(&mut list, C, number);
    }
    // B owns only partition 2, and C owns none.
    let lists = [vec![A], vec![A], vec![A, B], vec![A]];
    let gone = step(&mut list, 0, changed(Owners::new(2, lists)));
    assert_eq!(gone, [forget(C, 2)]);
    let up = step(&mut list, 1, Input::BelievedUp(B));
    assert_eq!(up, [send(1, B, [2])]);
    assert_eq!(step(&mut list, 2, delivered(1, B)), [forget(B, 2)]);
    assert_eq!(note(&mut list, C, 1), [noted(C, 3, 1)], "sequences go on");
    let unsent = step(&mut list, 3, Input::BelievedUp(C));
    assert_eq!(unsent, [forget(C, 3)], "nothing to send");
}

/// A coordinator that is not an owner may hold the last copy of an acknowledged write.
#[test]
fn key_notes_of_a_fallback_pass_to_the_current_owners() {
    let (fallback, d) = (NodeId(8), NodeId(9));
    let change = |lists: [Vec<NodeId>; 4]| Input::OwnersChanged {
        owners: Owners::new(2, lists),
        me: fallback,
    };
    let mut list = list();
    let mut log = note(&mut list, C, 5);
    log.extend(note(&mut list, C, 6));
    let lists = || [vec![A, C], vec![B, d], vec![A, C], vec![A, C]];
    let passed = step(&mut list, 0, change(lists()));
    assert_eq!(
        passed,
        [noted(B, 1, 5), noted(d, 1, 5)].map(Effect::Log),
        "C keeps its other partition"
    );
    assert_eq!(step(&mut list, 1, change(lists())), [], "no change");
    let up = step(&mut list, 2, Input::BelievedUp(d));
    assert_eq!(up, [send(1, d, [5])]);

    // This also works after a restart, before the first delivery attempt.
    let mut again = replayed(&log);
    let passed = step(&mut again, 0, change([vec![A], vec![], vec![d], vec![C]]));
    assert_eq!(passed, [Effect::Log(noted(d, 1, 6)), forget(C, 2)]);
}

#[test]
fn partition_notes_of_a_fallback_pass_to_the_current_owners() {
    let mut list = list_for(0);
    note(&mut list, C, 1);
    let owners = Owners::new(2, (0..4).map(|_| vec![B]));
    let me = NodeId(8);
    let passed = step(&mut list, 0, Input::OwnersChanged { owners, me });
    let noted = Entry::PartitionsNoted {
        owner: B,
        sequence: 1,
        partitions: vec![PartitionId(1)],
    };
    assert_eq!(passed, [Effect::Log(noted), forget_partition(C, 1, 1)]);
}

#[test]
fn replay_accepts_entries_in_any_order() {
    let mut list = list();
    let mut log = Vec::new();
    for number in [5, 6, 7] {
        log.extend(note(&mut list, C, number));
    }
    step(&mut list, 0, Input::BelievedUp(C));
    log.extend(note(&mut list, C, 5));
    let mut backwards: Vec<_> = log.iter().rev().cloned().collect();
    backwards.extend(log.clone());
    for log in [&log, &backwards] {
        let mut again = replayed(log);
        let up = step(&mut again, 0, Input::BelievedUp(C));
        assert_eq!(up, [send(1, C, [6, 7, 5])]);
    }
    log.push(Entry::Forgotten {
        owner: C,
        sequence: 3,
    });
    let mut backwards: Vec<_> = log.iter().rev().cloned().collect();
    backwards.extend(log.clone());
    for log in [&log, &backwards] {
        let mut again = replayed(log);
        assert_eq!(
            note(&mut again, C, 8),
            [noted(C, 5, 8)],
            "no sequence twice"
        );
        let up = step(&mut again, 0, Input::BelievedUp(C));
        assert_eq!(up, [send(1, C, [5, 8])]);
    }
}

/// Regression: each flush rewrote up to 64 MiB of keys for each owner that was down.
#[test]
fn a_long_list_is_stored_as_syncs_of_its_partitions() {
    let restarted = |list: &MissedList, later: Vec<Entry<'static>>| {
        let (noted, mut replay) = (list.noted(), Replay::default());
        for entry in noted.iter().flat_map(Noted::entries).chain(later) {
            replay.apply(entry);
        }
        let list = replay.finish(MissedLimits::default(), owners());
        list.by_owner().collect::<Vec<_>>()
    };
    let mut list = list();
    let fitting = STORED_BYTES_MAX / (NOTE_HEAD_BYTES + 2 + INDEX_BYTES);
    for number in 0..fitting as u16 {
        note(&mut list, C, number);
    }
    note(&mut list, B, 0);
    assert_eq!(restarted(&list, vec![]), [(B, 1, 0), (C, fitting, 0)]);
    note(&mut list, C, 60_000);
    assert_eq!(restarted(&list, vec![]), [(B, 1, 0), (C, 0, 4)]);
    assert_eq!(list.metrics().keys, fitting + 2, "memory keeps the keys");
    // The last key is in partition 0. A sync that began before its note does not cover it.
    for (sequence, left) in [(fitting, 4), (fitting + 2, 3)] {
        let synced = Entry::PartitionForgotten {
            owner: C,
            sequence,
            partition: PartitionId(0),
        };
        assert_eq!(restarted(&list, vec![synced])[1], (C, 0, left));
    }
}
