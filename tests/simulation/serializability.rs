//! Checks that a history of list appends and reads is atomic and strictly serializable.
//!
//! Every transaction appends its own number, so a key's final list is the order of its writes, and a read shows which
//! writes came before it. A cycle among these dependencies and real time means that no serial order exists.

use std::collections::{BTreeMap, BTreeSet};

pub(super) type Lists = BTreeMap<usize, Vec<usize>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Committed,
    /// The client was told that nothing was written.
    Refused,
    Unknown,
}

#[derive(Clone, Debug)]
pub(super) struct Transaction {
    /// The element that it appends.
    pub id: usize,
    pub appends: Vec<usize>,
    /// What it read, before its own appends.
    pub reads: Lists,
    pub end: End,
    pub began: u64,
    pub ended: u64,
}

/// The first violation.
pub(super) fn check(history: &[Transaction], lists: &Lists) -> Result<(), String> {
    for one in history {
        let times = |key: &usize| lists[key].iter().filter(|id| **id == one.id).count();
        let counts: BTreeSet<usize> = one.appends.iter().map(times).collect();
        let allowed: &[usize] = match one.end {
            End::Committed => &[1],
            End::Refused => &[0],
            End::Unknown => &[0, 1],
        };
        if counts.len() > 1 || counts.iter().any(|count| !allowed.contains(count)) {
            return Err(format!("not atomic: {one:?} in {lists:?}"));
        }
    }
    // A write with an unknown outcome may take effect at any later time, so it is in no order.
    let committed: Vec<_> = history
        .iter()
        .filter(|one| one.end == End::Committed)
        .collect();
    let unknown: BTreeSet<_> = history
        .iter()
        .filter(|one| one.end == End::Unknown)
        .map(|one| one.id)
        .collect();
    let known = |list: &[usize]| -> Vec<usize> {
        list.iter()
            .copied()
            .filter(|id| !unknown.contains(id))
            .collect()
    };
    let mut before = BTreeSet::new();
    for list in lists.values() {
        before.extend(known(list).windows(2).map(|pair| (pair[0], pair[1])));
    }
    for one in &committed {
        for (key, read) in &one.reads {
            let (read, list) = (known(read), known(&lists[key]));
            if !list.starts_with(&read) {
                return Err(format!("not a prefix: {one:?} in {lists:?}"));
            }
            before.extend(read.last().map(|writer| (*writer, one.id)));
            before.extend(
                list.get(read.len())
                    .filter(|next| **next != one.id)
                    .map(|next| (one.id, *next)),
            );
        }
        let later = committed.iter().filter(|other| one.ended < other.began);
        before.extend(later.map(|other| (one.id, other.id)));
    }
    loop {
        let followers: BTreeSet<usize> = before.iter().map(|(_, second)| *second).collect();
        let leaders: BTreeSet<usize> = before.iter().map(|(first, _)| *first).collect();
        let count = before.len();
        before.retain(|(first, second)| followers.contains(first) && leaders.contains(second));
        if before.is_empty() {
            return Ok(());
        }
        if before.len() == count {
            let involved: Vec<_> = history
                .iter()
                .filter(|one| leaders.contains(&one.id))
                .take(6)
                .collect();
            return Err(format!("cycle: {involved:?} in {lists:?}"));
        }
    }
}

#[test]
#[ignore = "CI: a few seconds"]
fn the_checker_tells_serial_histories_from_anomalies() {
    let one = |id, appends: &[usize], reads: &[(usize, &[usize])], (began, ended)| Transaction {
        id,
        appends: appends.to_vec(),
        reads: reads
            .iter()
            .map(|(key, list)| (*key, list.to_vec()))
            .collect(),
        end: End::Committed,
        began,
        ended,
    };
    let lists = Lists::from([(0, vec![1]), (1, vec![2])]);
    let first = one(1, &[0], &[(1, &[])], (0, 5));
    let verdict =
        |second| check(&[first.clone(), second], &lists).map_err(|text| text[..5].to_owned());
    assert_eq!(verdict(one(2, &[1], &[(0, &[1])], (1, 6))), Ok(()));
    assert_eq!(
        verdict(one(2, &[1], &[(0, &[])], (1, 6))),
        Err("cycle".into()),
        "write skew"
    );
    assert_eq!(
        verdict(one(2, &[0, 1], &[], (1, 6))),
        Err("not a".into()),
        "half a transaction"
    );
    let stale = [one(1, &[0], &[], (0, 1)), one(3, &[], &[(0, &[])], (2, 3))];
    assert!(check(&stale, &lists).is_err());
}
