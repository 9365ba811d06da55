//! Steps of a transaction at a seat that uses a fallback. The seat may be cut off from both other owners, and have
//! marked only one of them down. Those two then choose a seat that knows nothing of the fallback's copy.

use super::steps::{RunningStep, creation, ordinary_terms};
use super::*;
use crate::protocol::transaction::ledger::{Decision, Participants};
use crate::protocol::transaction::message::{Parts, Step, Terms, Want};
use crate::protocol::transaction::{Key, Verdict};
use crate::replication::codec::operations::Acknowledged;

const SEAT: usize = 0;
const OWNER: usize = 1;
const FALLBACK: usize = 2;

/// Whether a step has its quorum once only `replica` has acknowledged it.
fn has_quorum(replica: usize, is_sloppy: bool, step: fn(Key, Participants) -> Step) -> bool {
    let mut world = World::seated();
    world.has_capabilities = true;
    world.publish(SEAT);
    let (name, node) = (world.key_of(SEAT), Arc::clone(&world.peers[SEAT].node));
    let key = Key::new(Database(0), name.as_bytes());
    let partition = node.keyspace.partition_of(name.as_bytes());
    let terms = Terms {
        is_sloppy,
        ..ordinary_terms(1)
    };
    let start = |step| RunningStep::new(SEAT, terms, partition, step);
    let keys = vec![Want {
        key: key.clone(),
        parts: Parts::All,
    }];
    assert!(start(Step::Lock { keys }).finish(&mut world).is_success());

    // There is no fourth node, so the seat's routing table names the third as a fallback.
    let mut routing = RoutingTable::clone(&node.shared_routing());
    let mut routes = routing.routes.to_vec();
    for target in &mut routes[usize::from(partition.0)].targets {
        target.stands_for = (target.to == index(SEAT, FALLBACK)).then_some(target.to);
    }
    (routing.routes, routing.number) = (routes.into(), routing.number + 1);
    node.view.store(Arc::new(routing));

    world.cut.extend([(SEAT, OWNER), (SEAT, FALLBACK)]);
    let participants = Participants {
        home: partition,
        all: vec![partition],
        is_sloppy,
        is_strong: false,
    };
    let mut pending = start(step(key, participants)).attempt(&mut world);
    world.pump();
    let plane = &mut world.peers[SEAT].plane;
    assert!(!pending.advance(plane, false));
    plane
        .link(index(SEAT, replica))
        .acknowledged(&Acknowledged {
            committed: 1,
            ..Acknowledged::default()
        });
    pending.advance(plane, false)
}

fn assert_needs_owner_unless_sloppy(step: fn(Key, Participants) -> Step) {
    assert!(has_quorum(OWNER, false, step));
    assert!(has_quorum(FALLBACK, true, step));
    assert!(!has_quorum(FALLBACK, false, step));
}

/// Otherwise the next seat can abort a committed transaction, which its executor then runs again.
#[test]
fn a_decision_needs_w_owners() {
    assert_needs_owner_unless_sloppy(|_, participants| Step::Decide {
        is_strict: !participants.is_sloppy,
        proposal: Decision {
            verdict: Verdict::Commit,
            participants,
        },
    });
}

/// Otherwise the next seat can lack the intent, and report it as applied.
#[test]
fn an_intent_needs_w_owners() {
    assert_needs_owner_unless_sloppy(|key, participants| Step::Prepare {
        writes: creation(key),
        participants,
    });
}
