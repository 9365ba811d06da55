//! Tests of which waiting requests a peer's reply wakes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use super::*;
use crate::commands::elsewhere::{Elsewhere as _, Routed};
use crate::peer::FrameKind;
use crate::replication::codec::forwarded::take_commands;
use crate::replication::codec::operations;
use crate::replication::quorum::counter::HEDGE_MIN_US;

#[derive(Default)]
struct Woken(AtomicUsize);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Woken {
    fn times(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// Polls a batch once, and checks that it is pending. `times` holds the current time and the deadline.
fn wait_until(
    peer: &mut Peer,
    pending: &mut PendingReplies,
    times: (Instant, Instant),
) -> Arc<Woken> {
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(Arc::clone(&woken));
    let polled = peer
        .plane
        .poll(pending, times, &mut Context::from_waker(&waker));
    assert!(polled.is_pending());
    woken
}

/// Like `wait_until`, with a deadline that no test reaches.
fn wait(peer: &mut Peer, pending: &mut PendingReplies) -> Arc<Woken> {
    let now = peer.node.clock.now();
    wait_until(peer, pending, (now, now + Duration::from_hours(1)))
}

fn receive(peer: &mut Peer, from: NodeIndex, bytes: &[u8]) {
    let mut frames = arrived(bytes);
    while let Some(frame) = frames.next_frame().expect("parses") {
        let received = peer.plane.received(from, &frame, &mut peer.write_batch);
        received.expect("parses");
    }
    peer.plane.wake_concerned();
}

#[test]
fn an_answer_wakes_only_its_waiter() {
    let mut world = World::of_three();
    let (mut first, mut second) = (PendingReplies::default(), PendingReplies::default());
    let peer = &mut world.peers[1];
    peer.execute(&["SET", "k", "1"], Some(&mut first), &mut Vec::new());
    peer.execute(&["SET", "k", "2"], Some(&mut second), &mut Vec::new());
    peer.plane.flush(&mut peer.write_batch);
    let (a, b) = (wait(peer, &mut first), wait(peer, &mut second));
    let mut answers = Vec::new();
    let reply = b"+OK\r\n".as_slice();
    put_answers(&world.peers[0].plane, &[(1, Some(reply))], &mut answers);
    let peer = &mut world.peers[1];
    receive(peer, index(1, 0), &answers);
    assert_eq!((a.times(), b.times()), (1, 0));
    assert!(first.advance(&mut peer.plane, false));
    // A connect or disconnect wakes every waiter.
    peer.plane.wake();
    assert_eq!((a.times(), b.times()), (1, 1));
}

/// Regression: each hop restarted the timeout, so a write ran long after its client got an error.
#[test]
fn a_delayed_command_is_forwarded_with_its_remaining_timeout() {
    let mut world = World::of_three();
    let peer = &mut world.peers[1];
    let argv = OwnedArgv::from_words([b"SET".as_slice(), b"k", b"v"]);
    let command = Registry::get().find(b"SET").expect("it is known");
    let mut pending = PendingReplies::default();
    for left_ms in [400, 5_000] {
        let mut router = Router::new(&mut peer.plane, &mut pending);
        router.set_left(Duration::from_millis(left_ms));
        let routed = router.route(&mut peer.session, command, argv.argv());
        assert_eq!(routed, Routed::Sent);
    }
    peer.plane.flush(&mut peer.write_batch);
    let mut frames = arrived(&peer.plane.links.get_mut(index(1, 0)).out);
    let mut asks = Vec::new();
    while let Some(frame) = frames.next_frame().expect("parses") {
        if frame.header.kind == FrameKind::COMMAND {
            take_commands(&frame, 0, &mut asks).expect("parses");
        }
    }
    // A write states the cluster's timeout unless less is left.
    let times = asks.iter().map(|ask| ask.quorum.timeout_ms);
    assert_eq!(times.collect::<Vec<_>>(), [Some(400), Some(1_000)]);
}

/// Regression: each of 10,000 clients of a slow node was polled 100 times a second.
#[test]
fn a_tick_wakes_only_waiters_that_are_due() {
    let mut world = World::of_three();
    let (mut first, mut second) = (PendingReplies::default(), PendingReplies::default());
    let peer = &mut world.peers[1];
    peer.execute(&["SET", "k", "1"], Some(&mut first), &mut Vec::new());
    peer.execute(&["SET", "k", "2"], Some(&mut second), &mut Vec::new());
    peer.plane.flush(&mut peer.write_batch);
    let now = peer.node.clock.now();
    let at = |ms| now + Duration::from_millis(ms);
    let a = wait_until(peer, &mut first, (now, at(100)));
    let b = wait_until(peer, &mut second, (now, at(200)));
    for (ms, woken) in [(99, (0, 0)), (100, (1, 0)), (199, (1, 0)), (200, (1, 1))] {
        peer.plane.wake_due(at(ms));
        assert_eq!((a.times(), b.times()), woken, "after {ms} ms");
    }
}

/// No frame signals an abandoned link or a due hedge, so the timer must.
#[test]
fn a_tick_handles_hedges_and_abandoned_links() {
    let mut world = World::of_three();
    let (mut forwarded, mut read) = (PendingReplies::default(), PendingReplies::default());
    let peer = &mut world.peers[1];
    peer.execute(&["SET", "k", "1"], Some(&mut forwarded), &mut Vec::new());
    peer.plane.flush(&mut peer.write_batch);
    peer.execute(&["GET", "k"], Some(&mut read), &mut Vec::new());
    let (a, b) = (wait(peer, &mut forwarded), wait(peer, &mut read));
    let now = peer.node.clock.now();
    peer.plane.wake_due(now);
    assert_eq!((a.times(), b.times()), (0, 1));
    peer.plane.links.get_mut(index(1, 0)).abandon_requests();
    peer.pass_deadlines();
    peer.plane.wake_due(now);
    assert_eq!((a.times(), b.times()), (1, 1));
}

/// Regression: every frame woke every reader.
#[test]
fn a_read_answer_wakes_only_its_waiter() {
    let mut world = World::of_three();
    let (mut first, mut second) = (PendingReplies::default(), PendingReplies::default());
    let peer = &mut world.peers[0];
    peer.execute(&["GET", "k"], Some(&mut first), &mut Vec::new());
    let a = wait(peer, &mut first);
    peer.plane.flush(&mut peer.write_batch);
    let asked = std::mem::take(&mut peer.plane.links.get_mut(index(0, 1)).out);
    // This read has not been sent.
    peer.execute(&["GET", "k"], Some(&mut second), &mut Vec::new());
    let b = wait(peer, &mut second);
    let said = world.peers[1].serve(0, &asked);
    let peer = &mut world.peers[0];
    receive(peer, index(0, 1), &said);
    assert_eq!((a.times(), b.times()), (1, 0));
    assert!(first.advance(&mut peer.plane, false));
}

/// With only the timer, the hedge could be 10 ms late.
#[test]
fn any_frame_wakes_a_read_that_may_hedge() {
    let mut world = World::of_three();
    let mut pending = PendingReplies::default();
    let peer = &mut world.peers[0];
    peer.execute(&["GET", "k"], Some(&mut pending), &mut Vec::new());
    let woken = wait(peer, &mut pending);
    let began_us = peer.plane.batch_us;
    for (us, times) in [(HEDGE_MIN_US - 1, 0), (HEDGE_MIN_US, 1)] {
        peer.plane.batch_us = began_us + us;
        peer.plane.wake_concerned();
        assert_eq!(woken.times(), times, "after {us} us");
    }
}

#[test]
fn an_acknowledgement_wakes_only_its_waiter() {
    let mut world = World::of_three();
    let header = world.peers[1].plane.header();
    let (mut first, mut second) = (PendingReplies::default(), PendingReplies::default());
    let peer = &mut world.peers[0];
    peer.execute(&["SET", "k", "1"], Some(&mut first), &mut Vec::new());
    peer.execute(&["SET", "k", "2"], Some(&mut second), &mut Vec::new());
    peer.plane.flush(&mut peer.write_batch);
    let (a, b) = (wait(peer, &mut first), wait(peer, &mut second));
    for (committed, woken) in [(1, (1, 0)), (2, (1, 1))] {
        let mut ack = Vec::new();
        let taken = operations::Acknowledged {
            committed,
            ..Default::default()
        };
        operations::put_ack(&header, &mut ack, &taken);
        receive(peer, index(0, 1), &ack);
        assert_eq!((a.times(), b.times()), woken);
    }
    assert!(first.advance(&mut peer.plane, false) && second.advance(&mut peer.plane, false));
}

/// Regression: after the first restamp, every frame woke every waiter.
#[test]
fn a_restamp_wakes_no_other_waiter() {
    let mut world = World::of_three();
    let header = world.peers[1].plane.header();
    let (mut first, mut second) = (PendingReplies::default(), PendingReplies::default());
    let peer = &mut world.peers[0];
    peer.execute(&["SET", "k", "1"], Some(&mut first), &mut Vec::new());
    peer.execute(&["SET", "other", "2"], Some(&mut second), &mut Vec::new());
    peer.plane.flush(&mut peer.write_batch);
    let (a, b) = (wait(peer, &mut first), wait(peer, &mut second));
    for (committed, shadowed) in [(1, vec![1]), (1, Vec::new())] {
        let mut ack = Vec::new();
        let taken = operations::Acknowledged {
            committed,
            shadowed,
            ..Default::default()
        };
        operations::put_ack(&header, &mut ack, &taken);
        receive(peer, index(0, 1), &ack);
        peer.plane.flush(&mut peer.write_batch);
    }
    assert_eq!((a.times(), b.times()), (1, 0));
}
