//! Tests of the control task on one node.

use std::path::Path;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use tokio::task::LocalSet;

use super::rebalance::{ring_member, to_gossip_layout};
use super::*;
use crate::config::{Config, Engine};
use crate::engine::replication::routing_table::Route;
use crate::membership::{
    Capabilities, Capability, Fact, Item, ItemKey, MemberEntry, State, Status, refuses,
    refuses_fact,
};
use crate::node::Part;
use crate::node::control::admin_queue::{AdminRequest, Wanted};
use crate::peer::FrameKind;
use crate::peer::{
    Acceptor, Class, Dialer, FRAME_BYTES_MAX, HandshakeRefusal, Local, Nonce, parse,
};
use crate::protocol::rebalance::{Progress, fact_name};
use crate::protocol::seat::Standing;
use crate::ring::{Member, decode, with_fewest_moves};
use crate::types::Actor;
use crate::worker::net::path;

/// Another node.
const OTHER: NodeId = NodeId(2);

/// The control task of a node that has just founded its cluster.
fn with_control(test: impl FnOnce(&mut Control)) {
    with_memory(|_| {}, test);
}

/// Like `with_control`, for a restarted node whose saved state `more` extends.
fn with_memory(more: impl FnOnce(&mut State), test: impl FnOnce(&mut Control)) {
    let directory = tempfile::tempdir().expect("a directory");
    let mut config = Config::default();
    config.node.data_dir = directory.path().display().to_string();
    config.storage.engine = Engine::Memory;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    LocalSet::new().block_on(&runtime, async {
        let entered = enter(&config, &Clock::System, false).await;
        let (identity, mut joined) = entered.expect("it gets in");
        let mut state = joined.memory.state().clone();
        more(&mut state);
        joined.memory.keep(state).expect("it is kept");
        let part = Part {
            founds: true,
            alone: true,
            has_copies: false,
        };
        let node = Node::open_as(&identity, config, Clock::System, part).expect("opens");
        let mut started = Control::start(node, joined, Vec::new());
        test(&mut started.control);
    });
}

/// Adds a second node with this status, and a layout that contains it. The founder is in that layout only if `stays`.
fn remember_two(state: &mut State, status: Status, stays: bool) {
    let newest = state.layouts().newest().expect("it has founded");
    let first = decode(&newest.bytes).expect("a layout");
    let founder = first.members()[0].clone();
    let me = founder.id;
    let other = Member {
        id: OTHER,
        ..founder.clone()
    };
    let members = if stays {
        vec![founder, other]
    } else {
        vec![other]
    };
    let next = with_fewest_moves(&first, &members, 3).expect("a layout");
    let mut entry = state.members().get(me).expect("itself").clone();
    state.merge_item(Item::Member(MemberEntry {
        id: OTHER,
        name: "other".to_owned(),
        status,
        ..entry.clone()
    }));
    if !stays {
        entry.status = Status::Leaving;
        state.merge_item(Item::Member(entry));
    }
    state.merge_item(Item::Layout(to_gossip_layout(&next)));
    let read = Fact {
        stamp: (Hlc(1), me),
        value: Progress::at(next.id()).encode(),
    };
    state.merge_item(Item::Fact(fact_name(me), read));
}

/// A gossip frame with one item.
fn told(from: NodeId, item: Item) -> Event {
    Event::Frame {
        from,
        kind: FrameKind::GOSSIP,
        body: Message::Items(vec![item]).encode(),
        back: mpsc::channel(1).0,
    }
}

/// Gossips from a third node that `node` was declared lost.
fn lose(control: &mut Control, node: NodeId) {
    let known = control.gossip.state().members().get(node);
    let lost = MemberEntry {
        status: Status::Lost,
        ..known.expect("a member").clone()
    };
    control.handle_events([told(NodeId(9), Item::Member(lost))]);
}

/// A gossip frame with one fact.
fn fact_frame(by: u128, name: &'static str) -> Event {
    let from = NodeId(by);
    let fact = Fact {
        stamp: (Hlc(1), from),
        value: "1".into(),
    };
    told(from, Item::Fact(name.into(), fact))
}

/// Regression: while many nodes started, one with a slow disk saved its state once per message.
#[test]
fn a_batch_of_gossip_is_saved_once() {
    with_control(|control| {
        let before = control.memory.times;
        control.handle_events([fact_frame(2, "a"), fact_frame(3, "b"), fact_frame(4, "c")]);
        assert_eq!(control.memory.times, before + 1);
        let facts = control.memory.state().facts();
        for name in ["a", "b", "c"] {
            assert!(facts.get(name.as_bytes()).is_some(), "{name}");
        }
    });
}

/// Regression: while two nodes were disconnected, one kept using the other's old incarnation, so a flush missed the
/// latest writes.
#[test]
fn gossip_from_a_third_node_updates_a_peers_incarnation() {
    with_control(|control| {
        let (peer, third) = (NodeId(2), NodeId(3));
        let mut entry = control.gossip.me().clone();
        (entry.id, entry.name, entry.actor) = (peer, "other".to_owned(), Actor(1));
        control.handle_events([told(third, Item::Member(entry.clone()))]);
        let index = control.publisher.index_of(peer);
        control
            .node
            .heartbeats
            .record_incarnation(index, Actor(1), Hlc(5));
        (entry.incarnation, entry.actor) = (entry.incarnation + 1, Actor(2));
        control.handle_events([told(third, Item::Member(entry))]);
        let minted = control.node.heartbeats.incarnation(index);
        assert_eq!(minted, Some((Actor(2), Hlc(0))));
    });
}

/// Regression: both got OK, but one of two layouts with the same number is dropped.
#[test]
fn the_second_of_two_concurrent_layout_changes_is_refused() {
    with_control(|control| {
        // The first layout is in effect.
        control.step_rebalance(Input::Settled(1));
        let node = Arc::clone(&control.node);
        let weigh = |thousandths| {
            node.admin_queue.ask(AdminRequest::Stage {
                mandate: Ok(None),
                node: node.id,
                wanted: Wanted::Weight(thousandths),
                now: true,
            })
        };
        let mut context = Context::from_waker(Waker::noop());
        let mut first = pin!(weigh(2_000));
        let mut second = pin!(weigh(3_000));
        assert!(first.as_mut().poll(&mut context).is_pending());
        assert!(second.as_mut().poll(&mut context).is_pending());
        control.serve_admin_queue();
        // The change is visible by the time its client gets the reply.
        assert!(node.transfers.report().is_some());
        assert_eq!(first.as_mut().poll(&mut context), Poll::Ready(Ok(None)));
        let Poll::Ready(Err(refused)) = second.as_mut().poll(&mut context) else {
            panic!("two layouts were committed at once");
        };
        assert!(refused.starts_with("TRYAGAIN"), "{refused}");
    });
}

/// Regression: the failure detector ignores removed members, so after a power cut all writes waited for one until its
/// layout retired.
#[test]
fn no_seat_waits_for_a_member_that_was_removed() {
    let waits = |control: &Control| {
        let seats = control.seats.cluster.map();
        let mut all = control.node.keyspace.partition_ids();
        all.any(|partition| matches!(seats.standing(partition), Standing::Elsewhere { .. }))
    };
    with_memory(
        |state| remember_two(state, Status::Lost, true),
        |control| assert!(!waits(control)),
    );
    // The same for a member that was considered up when it was removed.
    with_memory(
        |state| remember_two(state, Status::Member, true),
        |control| {
            assert!(waits(control));
            lose(control, OTHER);
            assert!(!waits(control));
        },
    );
}

/// Regression: the replacement node had died, but the leaving node still left with the only copy.
#[test]
fn a_layout_whose_members_are_all_removed_is_rolled_back() {
    with_control(|control| {
        let others = [OTHER, NodeId(3)];
        for id in others {
            let other = MemberEntry {
                id,
                name: id.to_string(),
                status: Status::Member,
                ..control.gossip.me().clone()
            };
            control.handle_events([told(id, Item::Member(other))]);
        }
        control.claim(&others);
        control.refresh_layouts();
        for id in others {
            lose(control, id);
        }
        control.refresh_layouts();
        let newest = control.layouts.newest().expect("a layout");
        assert_eq!(newest.number(), 3);
        assert!(newest.member(control.node.id).is_some());
        // Neither writes nor seats wait for the removed members.
        let routing = control.node.routing();
        let copies = |route: &Route| match &route.shares {
            Some(shares) => shares.iter().map(|share| share.n.min(routing.w)).max(),
            None => Some(routing.w),
        };
        let mut routes = routing.routes.iter();
        assert!(routes.all(|route| route.mine && copies(route) == Some(1)));
        assert!(!routing.unseated);
    });
}

/// Regression: the successor died within seconds, and this node would have left with the only copy.
#[test]
fn a_leaving_node_stays_while_all_new_owners_are_unreachable() {
    with_memory(
        |state| remember_two(state, Status::Member, false),
        |control| {
            control.step_rebalance(Input::Settled(1));
            control.leave_when_done();
            assert!(
                control.layouts.leaves_at().is_some()
                    && control.planner().non_owner_refusal().is_some()
            );
            lose(control, OTHER);
            control.leave_when_done();
            assert_eq!(control.layouts.leaves_at(), None);
            assert_eq!(
                control.planner().non_owner_refusal(),
                None,
                "nobody else could take it back"
            );
        },
    );
}

/// Regression: a node with a read-only file system could not announce it, and refused every write that it coordinated.
#[test]
fn a_node_that_cannot_save_state_still_announces_that_it_refuses_writes() {
    with_control(|control| {
        let (me, peer) = (control.node.id, NodeId(2));
        // Saving fails, because this path is not a directory.
        control.memory = Memory::new(Some(Path::new("/dev/null")), control.node.cluster, me);
        let (name, value) = refuses_fact(me, true);
        control.set_fact((name.clone(), value));
        assert!(control.memory.lags());
        let (back, mut heard) = mpsc::channel(8);
        // This summary would normally start a full gossip round.
        control.handle_events([Event::Frame {
            from: peer,
            kind: FrameKind::GOSSIP,
            body: Message::Summary(0).encode(),
            back,
        }]);
        let frame = heard.try_recv().expect("it answers");
        let frame = parse(&frame, FRAME_BYTES_MAX).expect("a frame");
        let fact = control.gossip.state().item(&ItemKey::Fact(name));
        let said = Message::Items(fact.into_iter().collect());
        assert_eq!(Message::decode(frame.body), Ok(said));
        assert!(heard.try_recv().is_err(), "and tells nothing else");
    });
}

/// The node could not save its "refuses writes" fact, and would otherwise rank last for seats forever.
#[test]
fn a_writable_node_clears_a_stale_refusal() {
    with_control(|control| {
        let me = control.node.id;
        let (name, value) = refuses_fact(me, true);
        let stamp = (Hlc(1), me);
        control.handle_events([told(NodeId(2), Item::Fact(name, Fact { stamp, value }))]);
        assert!(refuses(control.gossip.state().facts()).contains(&me));
        control.check_read_only();
        assert!(refuses(control.gossip.state().facts()).is_empty());
    });
}

/// Layouts take effect without this node, so it could reuse the number of one that it has missed.
#[test]
fn a_node_outside_the_layout_refers_commits_to_an_owner() {
    with_control(|control| {
        assert_eq!(control.planner().non_owner_refusal(), None);
        let mut owner = control.gossip.me().clone();
        (owner.id, owner.name) = (NodeId(2), "other".to_owned());
        let newest = control.layouts.newest().expect("it has founded one");
        let next =
            with_fewest_moves(newest, &[ring_member(&owner)], 1).expect("one member owns all");
        let (from, layout) = (owner.id, Item::Layout(to_gossip_layout(&next)));
        control.handle_events([told(from, Item::Member(owner)), told(from, layout)]);
        control.refresh_layouts();
        let why = control
            .planner()
            .non_owner_refusal()
            .expect("the other one owns all");
        assert!(why.contains("send COMMIT to other at "), "{why}");
    });
}

/// The other node announces this at a start. It is never reachable in these tests.
fn announce(control: &mut Control, incarnation: u64, later_fields: Bytes) {
    let entry = MemberEntry {
        id: OTHER,
        name: "other".to_owned(),
        status: Status::Joining,
        incarnation,
        later_fields,
        ..control.gossip.me().clone()
    };
    control.handle_events([told(OTHER, Item::Member(entry))]);
    control.handle_events([Event::Refused(OTHER)]);
}

#[test]
fn a_capability_is_in_use_only_while_every_member_announces_it() {
    with_control(|control| {
        let check = |control: &Control| {
            let facts = crate::node::status::doctor::Observations::of(&control.node);
            let findings = crate::node::status::doctor::findings(&facts);
            let mixed = findings
                .iter()
                .filter(|it| it.ailment.name == "mixed-versions");
            let named: Vec<String> = mixed.map(|finding| finding.about.clone()).collect();
            (
                control.node.routing().supports(Capability::ReleaseTen),
                named,
            )
        };
        let (all, mixed) = ((true, vec![]), (false, vec!["other".to_owned()]));
        assert_eq!(check(control), all);
        announce(control, 1, Capabilities::default().encode());
        assert!(!control.monitor.up().contains(&OTHER));
        assert_eq!(check(control), mixed, "an old node has joined, and is down");
        announce(control, 2, Capabilities::all().encode());
        assert_eq!(check(control), all, "upgraded");
        announce(control, 3, Capabilities::default().encode());
        assert_eq!(check(control), mixed, "downgraded");
        announce(control, 2, Capabilities::all().encode());
        assert_eq!(check(control), mixed, "stale gossip");
        lose(control, OTHER);
        assert_eq!(check(control), all, "removed");
    });
}

/// Completes a handshake with the other node, which runs as `actor`.
fn shake_hands(control: &Control, actor: Actor) -> Result<(), HandshakeRefusal> {
    let ours = local_of(&control.node);
    let nonce = Nonce {
        process: [1; 16],
        random: [2; 16],
    };
    let theirs = Local {
        node: OTHER,
        actor,
        too_old: Vec::new(),
        ..ours.clone()
    };
    let [accepted, dialled] = [(&theirs, &ours), (&ours, &theirs)].map(|(dialer, acceptor)| {
        let dialer = Dialer::new(dialer.clone(), Class::Control, 0, nonce);
        let acceptor = Acceptor::greeted(acceptor, dialer.hello(), nonce, true)?;
        dialer.welcomed(acceptor.welcome()).map(drop)
    });
    assert_eq!(accepted, dialled, "it does not matter who dials");
    accepted
}

#[test]
fn a_member_is_refused_only_as_the_incarnation_whose_entry_is_too_old() {
    // The announcements of 0.1.0, and of a release that lacks one bit of 0.9.0.
    let mut lacking = Capabilities::default().encode().to_vec();
    lacking[0] &= !1;
    for old in [Bytes::new(), lacking.into()] {
        with_control(|control| {
            let start = |control: &mut Control, incarnation, later_fields| {
                let entry = MemberEntry {
                    id: OTHER,
                    name: "other".to_owned(),
                    incarnation,
                    actor: Actor(incarnation),
                    later_fields,
                    ..control.gossip.me().clone()
                };
                control.handle_events([told(OTHER, Item::Member(entry))]);
            };
            let carries_data = |control: &Control| !path::is_too_old(&control.node, OTHER);
            start(control, 1, old.clone());
            assert_eq!(
                shake_hands(control, Actor(1)),
                Err(HandshakeRefusal::TooOld(OTHER))
            );
            // It has restarted, with a release that only gossip can tell.
            assert_eq!(shake_hands(control, Actor(2)), Ok(()));
            assert!(!carries_data(control));
            assert!(
                control.node.routing().knows_members,
                "it holds back no feature"
            );
            start(control, 2, old.clone());
            assert_eq!(
                shake_hands(control, Actor(2)),
                Err(HandshakeRefusal::TooOld(OTHER))
            );
            start(control, 3, Capabilities::default().encode());
            assert_eq!(shake_hands(control, Actor(3)), Ok(()));
            assert!(carries_data(control));
            start(control, 4, old.clone());
            lose(control, OTHER);
            assert_eq!(
                shake_hands(control, Actor(4)),
                Ok(()),
                "it must learn of its removal"
            );
        });
    }
}

#[test]
fn a_node_that_is_too_old_is_told_so_and_not_admitted() {
    with_control(|control| {
        for (later_fields, is_admitted) in [
            (Bytes::new(), false),
            (Capabilities::default().encode(), true),
        ] {
            let entry = MemberEntry {
                id: OTHER,
                name: "other".to_owned(),
                peer_address: "127.0.0.1:1".to_owned(),
                status: Status::Joining,
                actor: Actor(0),
                later_fields,
                ..control.gossip.me().clone()
            };
            let (back, mut answers) = mpsc::channel(1);
            control.asked(&Message::Ask(entry).encode(), &back);
            let answer = answers.try_recv().expect("an answer");
            let is_told =
                String::from_utf8_lossy(&answer).contains("older than 0.9.0; upgrade this node");
            assert_eq!(is_told, !is_admitted);
            assert_eq!(
                control.gossip.state().members().get(OTHER).is_some(),
                is_admitted
            );
        }
    });
}
