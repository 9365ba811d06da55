//! Tests of the order of one member's rebalance steps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::layout;
use crate::membership::{MemberEntry, Members, Status};
use crate::protocol::rebalance::{
    Effect, Input, Need, Progress, Report, Step, Transition, World, fact_name, node_of, wanted,
};
use crate::ring::{Layout, LayoutId};
use crate::types::{Actor, Hlc, NodeId};

/// One member's machine and its view of the cluster.
struct MemberState {
    machine: Transition,
    me: NodeId,
    layouts: Vec<Arc<Layout>>,
    members: Members,
    progress: BTreeMap<NodeId, Progress>,
    up: BTreeSet<NodeId>,
}

impl MemberState {
    fn of(me: u128, layouts: &[&Arc<Layout>]) -> Self {
        Self {
            machine: Transition::new(NodeId(me)),
            me: NodeId(me),
            layouts: layouts.iter().map(|layout| Arc::clone(layout)).collect(),
            members: Members::default(),
            progress: BTreeMap::new(),
            up: (1..6).map(NodeId).collect(),
        }
    }

    fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        let world = World {
            layouts: &self.layouts,
            members: &self.members,
            progress: &self.progress,
            up: &self.up,
            w: 2,
        };
        self.machine.step(&world, input, &mut effects);
        for effect in &effects {
            if let Effect::Say(progress) = effect {
                self.progress.insert(self.me, *progress);
            }
        }
        effects
    }

    fn report(&self) -> Option<Report> {
        let world = World {
            layouts: &self.layouts,
            members: &self.members,
            progress: &self.progress,
            up: &self.up,
            w: 2,
        };
        self.machine.report(&world)
    }

    fn hear(&mut self, from: u128, progress: Progress) -> Vec<Effect> {
        self.progress.insert(NodeId(from), progress);
        self.step(Input::Looked)
    }

    /// Completes every requested sync. Returns their number and the other effects.
    fn exchange(&mut self, mut effects: Vec<Effect>) -> (usize, Vec<Effect>) {
        let (mut count, mut rest) = (0, Vec::new());
        while !effects.is_empty() {
            let mut next = Vec::new();
            for effect in effects {
                let Effect::Exchange {
                    ticket,
                    partition,
                    with,
                    ..
                } = effect
                else {
                    rest.push(effect);
                    continue;
                };
                count += 1;
                next.extend(self.step(Input::Exchanged {
                    ticket,
                    partition,
                    with,
                    done: true,
                }));
            }
            effects = next;
        }
        (count, rest)
    }
}

fn settle(ticket: u64) -> Effect {
    Effect::Settle { ticket }
}

/// Counterexample F11: the order in which one node becomes two.
#[test]
fn a_single_node_adds_a_second_step_by_step() {
    let one = layout(None, &[1]);
    let two = layout(Some(&one), &[1, 2]);
    let mut known = MemberState::of(1, &[&one]);
    let first = Progress::at(one.id());
    assert_eq!(known.step(Input::Looked), [Effect::Publish, settle(1)]);
    assert_eq!(known.step(Input::Settled(1)), [Effect::Say(first)]);
    assert!(!known.machine.is_changing());

    // The new node must write to both layouts before the first node uses the new one.
    known.layouts.push(Arc::clone(&two));
    assert_eq!(known.step(Input::Looked), []);
    assert!(known.machine.is_changing() && known.machine.live().len() == 1);
    let ready = Progress {
        acknowledged: two.id(),
        ..first
    };
    // Writes under only the old layout stay valid until all members have acknowledged.
    assert_eq!(known.hear(2, ready), [Effect::Publish, settle(2)]);
    assert_eq!((known.machine.live().len(), known.machine.least()), (2, 1));
    assert_eq!(known.machine.reads(), Some(&one));
    // The first node has all the data, so it needs no sync.
    let both = Progress {
        synced: two.id(),
        ..ready
    };
    let announced = known.step(Input::Settled(2));
    assert_eq!(announced, [Effect::Say(ready)]);
    assert_eq!(
        known.step(Input::Looked),
        [Effect::Publish, Effect::Say(both)]
    );
    assert_eq!(known.machine.least(), 2);

    // The new node has synced. Reads switch, and the old layout retires once both nodes have
    // switched. Ticket 3 went to the empty set of syncs.
    assert_eq!(known.hear(2, both), [Effect::Publish, settle(4)]);
    assert_eq!(known.machine.reads(), Some(&two));
    let done = Progress::at(two.id());
    assert_eq!(known.step(Input::Settled(4)), [Effect::Say(done)]);
    assert_eq!(known.machine.live().len(), 2);
    assert_eq!(known.hear(2, done), [Effect::Publish]);
    assert_eq!(known.machine.live(), [two]);
    assert!(!known.machine.is_changing());
}

#[test]
fn a_new_node_syncs_its_partitions_once_all_members_acknowledge() {
    let one = layout(None, &[1]);
    let three = layout(Some(&one), &[1, 2, 3]);
    let mut known = MemberState::of(2, &[&three]);
    assert_eq!(
        known.step(Input::Looked),
        [],
        "the previous layout is unknown"
    );
    known.layouts.insert(0, Arc::clone(&one));
    assert_eq!(known.step(Input::Looked), [Effect::Publish, settle(1)]);
    assert_eq!(known.machine.reads(), Some(&one));
    let before = Progress::at(one.id());
    let ready = Progress {
        acknowledged: three.id(),
        ..before
    };
    assert_eq!(known.step(Input::Settled(1)), [Effect::Say(ready)]);
    assert_eq!(known.hear(3, ready), []);
    let effects = known.hear(1, ready);
    let (count, rest) = known.exchange(effects);
    assert_eq!(count, 64, "each partition with the one old owner");
    let synced = Progress {
        synced: three.id(),
        ..ready
    };
    assert_eq!(rest, [Effect::Publish, Effect::Say(synced)]);
}

#[test]
fn an_unreachable_member_stalls_the_change_and_is_reported() {
    let one = layout(None, &[1]);
    let two = layout(Some(&one), &[1, 2]);
    let mut known = MemberState::of(1, &[&one, &two]);
    known.progress.insert(NodeId(1), Progress::at(one.id()));
    known.step(Input::Looked);
    known.step(Input::Settled(1));
    let report = known.report().unwrap();
    assert_eq!(
        (report.from, report.to, report.step, report.waits_for),
        (1, 2, Step::Acknowledge, vec![NodeId(2)])
    );
    assert_eq!(known.machine.live(), [one], "no write needs it");
    // Once node 2 is declared lost, the change continues without it.
    known.members.merge_entry(lost(2));
    known.step(Input::Looked);
    for ticket in 2..6 {
        known.step(Input::Settled(ticket));
        known.step(Input::Looked);
    }
    assert_eq!(known.machine.live(), [two]);
}

/// A non-owner must not report a finished change as stalled, or operators would remove healthy
/// members.
#[test]
fn a_non_owner_reports_the_start_and_end_of_a_change() {
    let one = layout(None, &[1]);
    let two = layout(Some(&one), &[1, 2]);
    let mut known = MemberState::of(9, &[&one]);
    assert_eq!(known.step(Input::Looked), [], "no progress is announced");
    assert_eq!(known.hear(1, Progress::at(one.id())), [Effect::Publish]);
    assert_eq!(known.report(), None);
    known.layouts.push(Arc::clone(&two));
    assert_eq!(known.step(Input::Looked), [], "it may never come up");
    let waits = |known: &MemberState| known.report().map(|it| (it.step, it.waits_for));
    let newcomer = (Step::Acknowledge, vec![NodeId(2)]);
    assert_eq!(waits(&known), Some(newcomer));
    let ready = Progress {
        acknowledged: two.id(),
        ..Progress::at(one.id())
    };
    assert_eq!(known.hear(2, ready), [Effect::Publish]);
    assert_eq!(known.machine.reads(), Some(&one));
    known.hear(1, Progress::at(two.id()));
    let last = (Step::Transfer, vec![NodeId(2)]);
    assert_eq!(waits(&known), Some(last));
    assert_eq!(known.hear(2, Progress::at(two.id())), [Effect::Publish]);
    assert_eq!((known.machine.live(), known.report()), (&[two][..], None));
    // A non-owner can never rule out that another change has begun.
    assert!(known.machine.is_changing());
}

/// Node 3's last announcement names a layout that is no longer kept. A non-owner must still find
/// the live layout.
#[test]
fn stale_progress_of_a_departed_node_is_ignored() {
    let mut all = vec![layout(None, &[1])];
    for members in [&[1, 3][..], &[1, 2], &[1, 2, 4], &[1, 2], &[1, 2, 4]] {
        all.push(layout(all.last(), members));
    }
    let mut known = MemberState::of(9, &[&all[3], &all[4], &all[5]]);
    let newest = all[5].id();
    for (node, reads) in [(1, newest), (2, newest), (4, newest), (3, all[2].id())] {
        known.progress.insert(NodeId(node), Progress::at(reads));
    }
    assert_eq!(known.step(Input::Looked), [Effect::Publish]);
    assert_eq!(known.machine.reads(), Some(&all[5]));
}

fn lost(node: u128) -> MemberEntry {
    MemberEntry {
        id: NodeId(node),
        first_seen: Hlc(1),
        incarnation: 1,
        status: Status::Lost,
        name: node.to_string(),
        zone: String::new(),
        capacity_thousandths: 1_000,
        peer_address: String::new(),
        client_address: String::new(),
        http_address: String::new(),
        actor: Actor(1),
        later_fields: bytes::Bytes::new(),
    }
}

/// An old owner dies during a change. The change stalls until that owner is declared lost, and then
/// completes with the others.
#[test]
fn a_change_goes_on_without_an_old_owner_that_is_declared_lost() {
    let three = layout(Some(&layout(None, &[1])), &[1, 2, 3]);
    let four = layout(Some(&three), &[1, 2, 3, 4]);
    let mut known = MemberState::of(4, &[&three, &four]);
    known.up.remove(&NodeId(3));
    known.step(Input::Looked);
    known.step(Input::Settled(1));
    let ready = Progress {
        acknowledged: four.id(),
        ..Progress::at(three.id())
    };
    for node in [1, 2] {
        assert_eq!(known.hear(node, ready), [], "node 3 has not acknowledged");
    }
    known.members.merge_entry(lost(3));
    let effects = known.step(Input::Looked);
    let (count, rest) = known.exchange(effects);
    assert!(count >= 48, "{count}");
    let synced = Progress {
        synced: four.id(),
        ..ready
    };
    assert!(rest.contains(&Effect::Say(synced)), "{rest:?}");
    known.hear(1, synced);
    known.hear(2, synced);
    assert_eq!(known.machine.reads(), Some(&four));
}

/// The node is removed before the failure detector notices, so its syncs never report a result.
#[test]
fn a_sync_with_a_lost_node_is_not_awaited() {
    let three = layout(Some(&layout(None, &[1])), &[1, 2, 3]);
    let four = layout(Some(&three), &[1, 2, 3, 4]);
    let mut known = MemberState::of(4, &[&three, &four]);
    known.step(Input::Looked);
    known.step(Input::Settled(1));
    let ready = Progress {
        acknowledged: four.id(),
        ..Progress::at(three.id())
    };
    known.hear(1, ready);
    known.hear(2, ready);
    let mut effects = known.hear(3, ready);
    let asked = effects.len();
    effects.retain(|effect| {
        !matches!(
            effect,
            Effect::Exchange {
                with: NodeId(3),
                ..
            }
        )
    });
    assert!(effects.len() < asked, "no sync with node 3 was requested");
    known.members.merge_entry(lost(3));
    effects.extend(known.step(Input::Looked));
    let (_, rest) = known.exchange(effects);
    let synced = Progress {
        synced: four.id(),
        ..ready
    };
    assert!(rest.contains(&Effect::Say(synced)), "{rest:?}");
}

/// A transfer without recipients must not count as done, or the only copy would leave with its
/// owner.
#[test]
fn a_layout_that_orphans_partitions_is_rolled_back() {
    let one = layout(None, &[1]);
    let two = layout(Some(&one), &[2]);
    let mut known = MemberState::of(1, &[&one, &two]);
    let first = Progress::at(one.id());
    known.progress.insert(NodeId(1), first);
    known.step(Input::Looked);
    known.step(Input::Settled(1));
    // The new node acknowledges the layout, and dies before it receives any data.
    let ready = Progress {
        acknowledged: two.id(),
        ..first
    };
    assert_eq!(known.hear(2, ready), [Effect::Publish, settle(2)]);
    known.members.merge_entry(lost(2));
    let taken_back = [Effect::TakeBack(one.id())];
    assert_eq!(known.step(Input::Looked), taken_back);
    assert_eq!(known.step(Input::Settled(2)), taken_back);
    assert_eq!(known.machine.reads(), Some(&one));
    let again = Arc::new(one.again(&two));
    known.layouts.push(Arc::clone(&again));
    known.step(Input::Looked);
    for ticket in 3..8 {
        known.step(Input::Settled(ticket));
        known.step(Input::Looked);
    }
    assert_eq!(known.machine.live(), [again]);
    assert!(!known.machine.is_changing());
}

/// Otherwise, writes that node 3 missed would be lost when nodes 1 and 2 leave.
#[test]
fn a_leaving_node_sends_its_data_to_the_surviving_owners() {
    let three = layout(Some(&layout(None, &[1])), &[1, 2, 3]);
    let next = layout(Some(&three), &[3, 4, 5]);
    let mut known = MemberState::of(1, &[&three, &next]);
    let first = Progress::at(three.id());
    known.progress.insert(NodeId(1), first);
    known.members.merge_entry(lost(4));
    known.members.merge_entry(lost(5));
    known.step(Input::Looked);
    known.step(Input::Settled(1));
    let ready = Progress {
        acknowledged: next.id(),
        ..first
    };
    known.hear(2, ready);
    let effects = known.hear(3, ready);
    let given = |effect: &Effect| {
        matches!(
            effect,
            Effect::Exchange {
                with: NodeId(3),
                gives: true,
                ..
            }
        )
    };
    assert!(effects.iter().any(given));
    let (count, rest) = known.exchange(effects);
    assert_eq!(count, 64, "each partition with the one owner that is left");
    let synced = Progress {
        synced: next.id(),
        ..ready
    };
    assert!(rest.contains(&Effect::Say(synced)), "{rest:?}");
}

/// The new owners die after the transfer and before reads switch, so the data is again only on the
/// old owners.
#[test]
fn data_sent_to_a_lost_node_is_resent_to_the_surviving_owners() {
    let three = layout(Some(&layout(None, &[1])), &[1, 2, 3]);
    let next = layout(Some(&three), &[3, 4, 5]);
    let mut known = MemberState::of(1, &[&three, &next]);
    let first = Progress::at(three.id());
    let ready = Progress {
        acknowledged: next.id(),
        ..first
    };
    known.progress.insert(NodeId(1), first);
    for node in 2..6 {
        known.progress.insert(NodeId(node), ready);
    }
    known.step(Input::Looked);
    known.step(Input::Settled(1));
    let synced = Effect::Say(Progress {
        synced: next.id(),
        ..ready
    });
    let effects = known.step(Input::Looked);
    let (count, rest) = known.exchange(effects);
    assert_eq!(count, 128, "each partition with both new owners");
    assert!(rest.contains(&synced), "{rest:?}");
    known.members.merge_entry(lost(4));
    known.members.merge_entry(lost(5));
    assert_eq!(known.step(Input::Looked), [Effect::Say(ready)]);
    let effects = known.step(Input::Looked);
    let (count, rest) = known.exchange(effects);
    assert_eq!(count, 64, "each partition with the one owner that is left");
    assert!(rest.contains(&synced), "{rest:?}");
}

#[test]
fn a_restart_during_a_change_withdraws_synced() {
    let one = layout(None, &[1]);
    let three = layout(Some(&one), &[1, 2, 3]);
    let mut known = MemberState::of(2, &[&one, &three]);
    let synced = Progress {
        reads: one.id(),
        acknowledged: three.id(),
        synced: three.id(),
    };
    for node in 1..4 {
        known.progress.insert(NodeId(node), synced);
    }
    let effects = known.step(Input::Looked);
    assert_eq!(effects[..2], [Effect::Publish, settle(1)]);
    let (count, _) = known.exchange(effects);
    assert_eq!(count, 0, "the withdrawal is announced first");
    assert_eq!(known.machine.live().len(), 2);
    let taken_back = Progress {
        synced: one.id(),
        ..synced
    };
    let effects = known.step(Input::Settled(1));
    assert!(effects.contains(&Effect::Say(taken_back)));
    let effects = [effects, known.step(Input::Looked)].concat();
    assert_eq!(known.exchange(effects).0, 64);
}

#[test]
fn a_remaining_owner_syncs_only_if_a_write_could_have_too_few_copies() {
    let one = layout(None, &[1]);
    let three = layout(Some(&one), &[1, 2, 3]);
    let four = layout(Some(&three), &[1, 2, 3, 4]);
    let offered = wanted(&three, &four, NodeId(1), 2);
    let to_the_new = |need: &Need| need.with == [NodeId(4)] && need.count == 1 && need.gives;
    assert!(offered.len() == 16 && offered.values().all(to_the_new));
    let gained = wanted(&three, &four, NodeId(4), 2);
    assert_eq!(gained.len(), 48);
    let from_old = |need: &Need| need.count == 2 && !need.gives;
    assert!(gained.values().all(from_old), "N − W + 1");
    // Two of three stay: a write may be on one of them only.
    let two = layout(Some(&three), &[1, 2]);
    let all = wanted(&three, &two, NodeId(1), 2);
    let from_one = |need: &Need| need.count == 1 && !need.gives;
    assert!(all.len() == 64 && all.values().all(from_one));
    // The leaving node sends its data to both remaining nodes.
    let given = wanted(&three, &two, NodeId(3), 2);
    let to_both = |need: &Need| need.count == 2 && need.gives;
    assert!(given.len() == 64 && given.values().all(to_both));
    assert_eq!(wanted(&two, &two, NodeId(1), 2), BTreeMap::new());
}

#[test]
fn progress_version_1_is_frozen() {
    let id = |number, byte| LayoutId {
        number,
        hash: [byte; 16],
    };
    let progress = Progress {
        reads: id(1, 0x11),
        acknowledged: id(300, 0x22),
        synced: id(2, 0x33),
    };
    let one = |text: String, byte: &u8| text + &format!("{byte:02x}");
    let hex = |bytes: &[u8]| bytes.iter().fold(String::new(), one);
    let text = include_str!("../../../../tests/fixtures/progress_v1.hex");
    assert_eq!(hex(&progress.encode()), text.trim());
    assert_eq!(Progress::decode(&progress.encode()), Some(progress));
    let longer = [&*progress.encode(), &[7]].concat();
    assert_eq!(Progress::decode(&longer), Some(progress), "a later field");
    assert_eq!(Progress::decode(&[2]), None);
    assert_eq!(node_of(&fact_name(NodeId(77))), Some(NodeId(77)));
}
