//! The hybrid clock, dot assignment, and the order of `lww`.

use std::cmp::Ordering;

use super::{dot, interval};
use crate::types::{Actor, ActorIndex, Hlc, WallMs};
use crate::version::*;

const DAY_MS: u64 = 86_400_000;

fn at(ms: u64) -> Hlc {
    Hlc::from_wall(WallMs(ms))
}

#[test]
fn a_remote_time_is_adopted_unless_the_skew_is_too_large() {
    let heard = |remote| observed(at(1_000), remote, WallMs(2_000), DAY_MS);
    assert_eq!(heard(at(500)), Ok(at(1_000)));
    assert_eq!(heard(at(600_000)), Ok(at(600_000)));
    let refused = SkewTooLarge {
        ahead_ms: DAY_MS + 1,
        limit_ms: DAY_MS,
    };
    assert_eq!(heard(at(2_000 + DAY_MS + 1)), Err(refused));
}

/// Regression test: after all clocks had been a year ahead and were corrected, the other nodes rejected a restarted
/// node for the rest of that year.
#[test]
fn skew_is_measured_against_hybrid_time_after_clocks_are_set_back() {
    let (now, year) = (1_000, 365 * DAY_MS);
    let heard = |last, remote| observed(at(now + last), at(now + remote), WallMs(now), DAY_MS);
    let restarted = year + 60_000;
    assert_eq!(heard(year, restarted), Ok(at(now + restarted)));
    assert!(heard(year, year + DAY_MS + 1).is_err());
    // A peer that repeatedly advances its clock cannot pull others more than a day ahead.
    assert!(heard(DAY_MS, DAY_MS + 60_000).is_err());
}

#[test]
fn absurd_wall_clocks_do_not_overflow() {
    assert_eq!(
        next_hlc(Hlc(7), WallMs(u64::MAX), Hlc(u64::MAX)),
        Hlc(u64::MAX << 16)
    );
    assert_eq!(next_hlc(Hlc(u64::MAX), WallMs(0), Hlc(0)), Hlc(u64::MAX));
    assert!(lease_needed(Hlc(u64::MAX), WallMs(u64::MAX), Hlc(0)).is_some());
}

#[test]
fn an_interval_extends_to_the_actors_top_only_if_allowed() {
    let mut history = History::default();
    let me = ActorIndex(0);
    assert_eq!(mint(&history, me, Hlc(9), true).interval(), interval(0, 9));
    assert_eq!(mint(&history, me, Hlc(9), false).interval(), interval(9, 9));
    history.insert(me, interval(0, 4));
    history.insert(ActorIndex(1), interval(0, 7));
    assert_eq!(mint(&history, me, Hlc(9), true).interval(), interval(5, 9));
    assert_eq!(mint(&history, me, Hlc(9), false).interval(), interval(9, 9));
    assert_eq!(mint(&history, me, Hlc(4), true).interval(), interval(4, 4));
}

#[test]
fn extending_requires_an_own_record_or_no_drop_above_the_floor() {
    assert!(may_extend(true, Some(Hlc(9)), None));
    assert!(may_extend(false, None, None));
    assert!(may_extend(false, Some(Hlc(4)), Some(Hlc(5))));
    assert!(!may_extend(false, Some(Hlc(5)), Some(Hlc(5))));
    assert!(!may_extend(false, Some(Hlc(9)), None));
}

#[test]
fn equal_times_are_ranked_by_full_actor_on_every_node() {
    let (low, high) = (Actor(1), Actor(2));
    let here = ActorTable::from_entries([low, high]).unwrap();
    let there = ActorTable::from_entries([high, low]).unwrap();
    assert_eq!(dot(0, 5).lww_order(dot(1, 5), &here), Ordering::Less);
    assert_eq!(dot(1, 5).lww_order(dot(0, 5), &there), Ordering::Less);
    assert_eq!(dot(0, 6).lww_order(dot(1, 5), &here), Ordering::Greater);
    let by_stamp = lww_order((Hlc(1), dot(1, 9)), (Hlc(8), dot(0, 8)), &here);
    assert_eq!(
        by_stamp,
        Ordering::Less,
        "EXPIRE's late dot does not lift an early value"
    );
}

#[test]
fn the_actor_table_is_append_only_and_round_trips() {
    let mut table = ActorTable::default();
    assert_eq!(table.intern(Actor(7)), (ActorIndex(0), true));
    assert_eq!(table.intern(Actor(3)), (ActorIndex(1), true));
    assert_eq!(table.intern(Actor(7)), (ActorIndex(0), false));
    let again = ActorTable::from_entries(table.entries().iter().copied()).unwrap();
    assert_eq!(again, table);
    assert_eq!(table.actor(ActorIndex(1)), Some(Actor(3)));
    assert_eq!(table.actor(ActorIndex(2)), None);
    assert_eq!(
        ActorTable::from_entries([Actor(1), Actor(1)]),
        Err(DuplicateActor(Actor(1)))
    );
}
