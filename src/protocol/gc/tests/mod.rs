//! Unit and model tests of tombstone GC.

mod model;

use super::{Due, Floors, Rising};
use crate::types::{ActorIndex, Hlc, NodeId, PartitionId};
use crate::version::Floor;

const P: PartitionId = PartitionId(1);
const Q: PartitionId = PartitionId(2);
const B: NodeId = NodeId(2);

fn floors(entries: &[(PartitionId, u32, u64)]) -> Floors {
    let mut floors = Floors::new();
    for (partition, actor, hlc) in entries {
        let floor: &mut Floor = floors.entry(*partition).or_default();
        floor.raise(ActorIndex(*actor), Hlc(*hlc));
    }
    floors
}

#[test]
fn a_learned_floor_waits_is_logged_and_then_takes_effect() {
    let (mut rising, none) = (Rising::default(), Floors::new());
    rising.told(B, floors(&[(P, 1, 10), (Q, 1, 10)]));
    rising.compared(B, &[P]);
    let due = rising.period(&floors(&[(P, 0, 5)]));
    assert_eq!(due, Due::default());
    let due = rising.period(&none);
    assert_eq!(due.keep, floors(&[(P, 1, 10)]));
    let due = rising.period(&none);
    assert_eq!(due.keep, floors(&[(P, 0, 5)]));
    assert_eq!(due.adopt, floors(&[(P, 1, 10)]));
    assert_eq!(rising.period(&none).adopt, floors(&[(P, 0, 5)]));
    assert_eq!(rising.period(&none), Due::default());
}

#[test]
fn the_floor_of_a_differing_partition_needs_a_successful_sync() {
    let none = Floors::new();
    for done in [true, false] {
        let mut rising = Rising::default();
        rising.told(B, floors(&[(P, 1, 10), (Q, 1, 10)]));
        rising.repairs(B, Q);
        rising.compared(B, &[P]);
        rising.repaired(B, Q, done);
        // A further repair, such as one that an operator requests, raises no floor.
        rising.repaired(B, Q, true);
        rising.period(&none);
        let wanted = [(P, 1, 10), (Q, 1, 10)];
        let wanted = if done { &wanted[..] } else { &wanted[..1] };
        assert_eq!(rising.period(&none).keep, floors(wanted));
    }
}
