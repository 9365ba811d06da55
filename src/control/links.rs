//! The control connections to peers.
//!
//! This node dials one connection to each member for sending, and receives on the connections that members dial.

use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{Notify, mpsc};

use super::frame_clocks::{self, FrameClocks};
use super::{Event, link_test, names, probes, relay};
use crate::config::PeerTls;
use crate::engine::replication::routing_table::NodeIndex;
use crate::env::clock::sleep;
use crate::env::net::Stream;
use crate::env::{rng, task};
use crate::membership::link::LinkState;
use crate::membership::opinions::Opinion;
use crate::membership::{MemberEntry, TOO_OLD};
use crate::node::Node;
use crate::node::clients::lease::ClientLease;
use crate::node::control::links::{PeerLink, UnreadProbe};
use crate::node::status::peers::TOO_FAR_AHEAD;
use crate::peer::dial::MEMBER;
use crate::peer::{
    Backoff, Class, DialError, Established, FRAME_BYTES_MAX, FrameKind, HANDSHAKE_TIMEOUT,
    HEADER_BYTES, HandshakeRefusal, Header, Parsed, Unparsed, encode_extended, parse,
};
use crate::protocol::cluster_time::TOLERANCE_US;
use crate::types::{MonoMs, NodeId};
use crate::worker::inbox::ShownTime;
use crate::worker::net::dead::{Opener, Watch};
use crate::worker::net::fault_injection::{until_receive_cut, until_send_cut, until_sent};
pub use crate::worker::net::path::local_of;
use crate::worker::net::path::{self, Dialled};
use crate::worker::net::reconnect;

/// The send queue per member. Excess frames are dropped, which gossip and probes tolerate.
const QUEUE: usize = 256;

/// Probes are still answered while the control task is blocked on the disk for up to this long. After that, peers
/// should treat the node as down.
pub(super) const BLOCKED_MAX_US: u64 = 2_000_000;

/// The extension of a probe or its answer that holds the sender's [`Opinion`]. It follows those of `frame_clocks`.
const OPINION: u64 = 7;

/// The extension that makes a probe large. The answer gets as much.
const PADDING: u64 = 8;

/// After a failed dial, a peer whose frames arrive is dialled again this soon.
const REDIAL: Duration = Duration::from_millis(100);

/// Encodes a control frame.
pub(super) fn framed(node: &Node, kind: FrameKind, body: &[u8]) -> Vec<u8> {
    framed_with(node, kind, body, &[])
}

/// Encodes a probe for `to`, or an answer to one.
pub(super) fn framed_with_opinion(
    node: &Node,
    to: NodeId,
    kind: FrameKind,
    body: &[u8],
) -> Vec<u8> {
    framed_with_padding(node, to, kind, body, 0)
}

/// Like [`framed_with_opinion`], for a frame that tests whether large packets arrive.
pub(super) fn framed_with_padding(
    node: &Node,
    to: NodeId,
    kind: FrameKind,
    body: &[u8],
    padding_bytes: usize,
) -> Vec<u8> {
    let opinion = node.opinions.lock().for_peer(MonoMs(node.mono_ms()), to);
    let mut more = vec![(OPINION, opinion.encode())];
    more.extend((padding_bytes > 0).then(|| (PADDING, vec![0; padding_bytes])));
    framed_with(node, kind, body, &more)
}

fn framed_with(node: &Node, kind: FrameKind, body: &[u8], more: &[(u64, Vec<u8>)]) -> Vec<u8> {
    let clocks = frame_clocks::extensions(node);
    let header = Header {
        kind,
        cluster: node.cluster,
        layout: node.routing().written,
        hlc: node.keyspace.clock.last(),
    };
    let mut out = Vec::with_capacity(2 * HEADER_BYTES + body.len());
    let body = |out: &mut Vec<u8>| out.extend_from_slice(body);
    let extensions: Vec<(u64, &[u8])> = clocks
        .iter()
        .map(|(tag, it)| (*tag, it.as_slice()))
        .chain(more.iter().map(|(tag, it)| (*tag, it.as_slice())))
        .collect();
    if let Err(error) = encode_extended(&header, &extensions, body, &mut out) {
        tracing::error!(%error, kind = kind.0, "failed to send a control frame");
    }
    out
}

/// The outgoing connection to a member. It is redialled whenever it breaks.
pub(super) struct Outgoing {
    pub(super) address: String,
    frames: mpsc::Sender<Vec<u8>>,
    tasks: [tokio::task::JoinHandle<()>; 4],
}

impl Drop for Outgoing {
    fn drop(&mut self) {
        self.tasks.iter().for_each(tokio::task::JoinHandle::abort);
    }
}

impl Outgoing {
    /// `began` is the origin of the times in probes.
    pub(super) fn start(
        node: &Arc<Node>,
        member: &MemberEntry,
        began: Instant,
        events: mpsc::Sender<Event>,
    ) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUE);
        let (to, address) = (member.id, &member.peer_address);
        let link = PeerLink {
            advertised: address.clone(),
            state: LinkState::new(MonoMs(node.mono_ms())),
            addresses: names::first_addresses(address),
            unread_probe: None,
        };
        node.links.insert(to, link);
        let paths = relay::choose_paths(Arc::clone(node), to, events.clone());
        let run = maintain_connection(Arc::clone(node), to, began, receiver, events);
        let resolve = names::keep_resolved(Arc::clone(node), to, address.clone());
        Self {
            address: address.clone(),
            frames: sender,
            tasks: [
                task::local("control link", run),
                task::local("paths", paths),
                task::local("name", resolve),
                task::local("link test", link_test::test_on_doubt(Arc::clone(node), to)),
            ],
        }
    }

    pub(super) fn send(&self, frame: Vec<u8>) {
        // A full queue means that the peer is not reading, so drop the frame.
        let _ = self.frames.try_send(frame);
    }
}

/// Keeps a connection to one member open: dials it, sends the queued `frames`, and redials after a failure or a change
/// of path (direct or relayed).
async fn maintain_connection(
    node: Arc<Node>,
    to: NodeId,
    began: Instant,
    mut frames: mpsc::Receiver<Vec<u8>>,
    events: mpsc::Sender<Event>,
) {
    let elapsed = || MonoMs((node.clock.now() - began).as_millis() as u64);
    let now = || MonoMs(node.mono_ms());
    let address = node.links.with(to, |it| it.advertised.clone());
    let mut backoff = Backoff::default();
    let mut successor = None;
    let writes = Notify::new();
    loop {
        until_sent(&node, to).await;
        let dial_began = now();
        let dialled = match successor.take() {
            Some(dialled) => Ok(dialled),
            None => path::connect(&node, to, (Class::Control, MEMBER)).await,
        };
        let is_unanswered = matches!(
            dialled,
            Err(DialError::Unreachable(_) | DialError::TimedOut(_))
        );
        if let Err(error) = &dialled {
            note_failure(&node, to, error);
        }
        match dialled {
            Ok(mut dialled) if !node.observe(dialled.established.peer_hlc) => {
                node.others.dialled(to, Some(TOO_FAR_AHEAD.to_owned()));
                node.links.with(to, |it| it.state.dial_declined());
                // This node's own time may be the wrong one. The answer shows the peer's clocks, and ends the exchange.
                let time = elapsed().0.to_le_bytes();
                let probe = framed_with_opinion(&node, to, FrameKind::PROBE, &time);
                if dialled.stream.write_all(&probe).await.is_ok() {
                    let (_open, mut nothing) = mpsc::channel(1);
                    let peer = dialled.established.peer;
                    let answer =
                        exchange(&node, peer, dialled.stream, &mut nothing, &events, &writes);
                    let _ = tokio::time::timeout(HANDSHAKE_TIMEOUT, answer).await;
                }
            }
            Ok(Dialled {
                stream,
                established,
                path,
            }) if established.peer == to => {
                backoff.connected(elapsed());
                let _ = events.send(Event::Incarnation(to, established.actor)).await;
                node.links.with(to, |it| it.state.connected(now()));
                let _ = events.send(Event::Connected(to)).await;
                node.others.dialled(to, None);
                let watch = stream.gauge().detach();
                let watch = watch.map(|gauge| Watch::new(&node, to, Opener::ThisNode, gauge));
                tokio::select! {
                    biased;
                    () = exchange(&node, to, stream, &mut frames, &events, &writes) => {}
                    () = until_send_cut(&node, to) => {}
                    () = path::until_refused(&node, to, established.actor) => {}
                    next = path::successor(&node, to, path, (Class::Control, 0)) => {
                        successor = Some(next);
                        continue;
                    }
                    // Without a descriptor for the gauge, only the socket's own timeout applies.
                    Some(next) = async { Some(replace_when_dead(&node, to, watch.ok()?, &writes).await) } => {
                        successor = Some(next);
                        continue;
                    }
                    // A test of the link has found that no new connection can be opened.
                    () = node.links.until(to, |it| it.state.connected_since().is_none()) => {}
                }
                node.links.with(to, |it| it.state.disconnected(now()));
                let _ = events.send(Event::Unlinked(to)).await;
            }
            Ok(_) => {
                tracing::warn!(%to, address, "a different node answers at this member's address");
                let reason = format!("a different node answers at its address {address}");
                node.links
                    .with(to, |it| it.state.dial_failed(now(), reason.clone()));
                node.others.dialled(to, Some(reason));
            }
            Err(error) => {
                if report_failure(&node, to, &address, &error) {
                    let _ = events.send(Event::Refused(to)).await;
                }
            }
        }
        let wait = backoff.lost(elapsed(), rng::random_u64());
        // Queued frames would be stale by the time of the reconnect.
        while frames.try_recv().is_ok() {}
        tokio::select! {
            biased;
            () = reconnect::rest(&node, to, wait) => {}
            () = until_heard(&node, to, dial_began), if is_unanswered => {}
        }
    }
}

/// Tells the log and the doctor why a dial has failed. Returns whether the peer counts as down at once.
fn report_failure(node: &Node, to: NodeId, address: &str, error: &DialError) -> bool {
    match error {
        DialError::Unreachable(_) => {
            node.others.dialled(to, None);
            true
        }
        // Another node may answer at the address.
        DialError::Refused(HandshakeRefusal::TooOld(peer)) if *peer == to => {
            if !node.others.of(to).is_too_old() {
                let (name, release) =
                    path::look_up(node, to, |it| (it.name.clone(), it.version.clone()));
                tracing::error!(name, release, "refusing a member: {TOO_OLD}");
            }
            node.others.dialled(to, Some(TOO_OLD.to_owned()));
            true
        }
        _ => {
            tracing::debug!(%to, address, %error, "failed to open a control connection");
            let refuses = matches!(
                error,
                DialError::Closed | DialError::Refused(_) | DialError::Tls(_)
            );
            node.others.dialled(to, refuses.then(|| error.to_string()));
            false
        }
    }
}

fn note_failure(node: &Node, to: NodeId, error: &DialError) {
    // The certificates of a TLS handshake need large packets.
    let may_be_too_large =
        matches!(error, DialError::TimedOut(_)) && node.config.load().peer.tls != PeerTls::No;
    node.links.update(to, |link| {
        link.state
            .dial_failed(MonoMs(node.mono_ms()), error.to_string());
        if may_be_too_large {
            link.state.doubt();
        }
    });
}

/// Waits until a frame has arrived from the peer since this time.
async fn until_heard(node: &Node, from: NodeId, since: MonoMs) {
    loop {
        sleep(REDIAL).await;
        if node.links.with(from, |it| it.state.last_heard()) >= Some(since) {
            return;
        }
    }
}

/// Waits until the control connection is dead, and returns its successor. No probe can overtake this connection, so a
/// new handshake shows that the link works.
async fn replace_when_dead(
    node: &Node,
    to: NodeId,
    mut watch: Watch<'_, OwnedFd>,
    writes: &Notify,
) -> Dialled {
    loop {
        watch.until_stalled(writes).await;
        node.links.update(to, |it| it.addresses.doubt());
        match path::connect(node, to, (Class::Control, 0)).await {
            Ok(next) if next.established.peer == to && watch.poll_stalled() => {
                watch.give_up();
                return next;
            }
            _ => reconnect::rest(node, to, path::RETRY.as_millis() as u64).await,
        }
    }
}

/// Writes frames and reads replies. A peer that does not know this node as a member yet can reply only on this
/// connection. `writes` is notified of each write.
pub(super) async fn exchange(
    node: &Node,
    peer: NodeId,
    mut stream: Stream,
    frames: &mut mpsc::Receiver<Vec<u8>>,
    events: &mpsc::Sender<Event>,
    writes: &Notify,
) {
    let (back, mut backwards) = mpsc::channel::<Vec<u8>>(QUEUE);
    let mut bytes = Vec::new();
    loop {
        let frame = tokio::select! {
            biased;
            read = stream.read_buf(&mut bytes) => match read {
                Ok(0) | Err(_) => return,
                Ok(_) => {
                    if !heard(node, peer, true, &mut bytes, &back, events).await {
                        return;
                    }
                    continue;
                }
            },
            frame = frames.recv() => frame,
            frame = backwards.recv() => frame,
        };
        let Some(frame) = frame else { return };
        writes.notify_one();
        if stream.write_all(&frame).await.is_err() {
            return;
        }
    }
}

/// Serves an incoming control connection until it breaks.
pub async fn accepted(
    node: Arc<Node>,
    mut stream: Stream,
    established: Established,
    events: mpsc::Sender<Event>,
) {
    if established.peer_belongs {
        // Report the peer's incarnation before any of its frames.
        let incarnation = Event::Incarnation(established.peer, established.actor);
        let _ = events.send(incarnation).await;
        names::note_caller(&node, established.peer, &stream);
    }
    let (back, mut backwards) = mpsc::channel::<Vec<u8>>(QUEUE);
    let mut bytes = Vec::new();
    let mut refused = pin!(path::until_refused(
        &node,
        established.peer,
        established.actor
    ));
    loop {
        tokio::select! {
            biased;
            frame = backwards.recv() => {
                let Some(frame) = frame else { return };
                let may_send = node.faults.may_send(established.peer);
                if may_send && stream.write_all(&frame).await.is_err() {
                    return;
                }
            }
            () = until_receive_cut(&node, established.peer) => return,
            () = &mut refused => return,
            read = stream.read_buf(&mut bytes) => match read {
                Ok(0) | Err(_) => return,
                Ok(_) => {
                    let (peer, belongs) = (established.peer, established.peer_belongs);
                    if !heard(&node, peer, belongs, &mut bytes, &back, &events).await {
                        return;
                    }
                }
            },
        }
    }
}

/// Whether the control task ran recently and the disk accepts writes. If the disk stalls, writes for this node pile up
/// at their senders.
fn is_responsive(node: &Node) -> bool {
    let (_, last_us) = node.heartbeats.last_contact(NodeIndex::ME);
    let now_us = node.mono_us();
    now_us.saturating_sub(last_us) < BLOCKED_MAX_US && !node.stats.waits_for_disk(now_us)
}

/// Handles and removes the complete frames in `bytes`. `belongs` says whether the peer named a cluster in its
/// handshake. Returns false if the connection must close.
async fn heard(
    node: &Node,
    peer: NodeId,
    belongs: bool,
    bytes: &mut Vec<u8>,
    back: &mpsc::Sender<Vec<u8>>,
    events: &mpsc::Sender<Event>,
) -> bool {
    let mut from = 0;
    loop {
        let frame = match parse(bytes.split_at(from).1, FRAME_BYTES_MAX) {
            Ok(frame) => frame,
            Err(Unparsed::Incomplete { .. }) => break,
            Err(Unparsed::Bad(error)) => {
                tracing::warn!(%peer, %error, "control connection closed");
                return false;
            }
        };
        let kind = frame.header.kind;
        // A non-member may only ask to join.
        let ours = belongs && frame.header.cluster == node.cluster;
        if ours || kind == FrameKind::JOIN {
            let clocks = FrameClocks::of(&frame);
            if let Some(event) = note_clocks(node, peer, &frame, clocks) {
                let _ = events.send(event).await;
            }
            if !node.observe(frame.header.hlc) {
                return false;
            }
            node.time().observe_epoch(clocks.epoch.unwrap_or_default());
            let Some(has_news) = note_opinion(node, peer, &frame) else {
                tracing::warn!(%peer, "malformed probe; control connection closed");
                return false;
            };
            if kind == FrameKind::PROBE && is_responsive(node) {
                // The answer needs no state machine, so send it at once. If the queue is full, the peer is not reading.
                // A probe without a time gets an empty answer.
                let time = frame.body.first_chunk::<{ probes::TIME_BYTES }>();
                let echo = time.map_or(&[][..], |time| time);
                let padding_bytes = frame.extensions.get(PADDING).map_or(0, <[u8]>::len);
                let answer =
                    framed_with_padding(node, peer, FrameKind::PROBE_ANSWER, echo, padding_bytes);
                let _ = back.try_send(answer);
            }
            let can_wait =
                kind == FrameKind::PROBE && leave_probe(node, peer, frame.body, back, has_news);
            if !can_wait {
                let event = Event::Frame {
                    from: peer,
                    kind,
                    body: frame.body.to_vec(),
                    back: back.clone(),
                };
                if events.send(event).await.is_err() {
                    return false;
                }
            }
        }
        from += frame.consumed;
    }
    bytes.drain(..from);
    true
}

/// Leaves a probe for the control task's next scan, unless it should wake that task. Returns whether it was left.
fn leave_probe(
    node: &Node,
    from: NodeId,
    body: &[u8],
    back: &mpsc::Sender<Vec<u8>>,
    has_news: bool,
) -> bool {
    node.links.with(from, |link| {
        let can_wait = !has_news && !link.state.is_unreached && probes::reports_no_trouble(body);
        // An earlier probe must not be read after this one.
        link.unread_probe = can_wait.then(|| UnreadProbe {
            body: body.to_vec(),
            back: back.clone(),
        });
        can_wait
    })
}

/// Records the opinion in a probe or its answer. Returns whether it brings news, or `None` if it is malformed.
fn note_opinion(node: &Node, from: NodeId, frame: &Parsed<'_>) -> Option<bool> {
    if ![FrameKind::PROBE, FrameKind::PROBE_ANSWER].contains(&frame.header.kind) {
        return Some(false);
    }
    let told = match frame.extensions.get(OPINION) {
        Some(bytes) => Some(Opinion::decode(bytes)?),
        None => None,
    };
    let now = MonoMs(node.mono_ms());
    Some(node.opinions.lock().heard(now, node.id, from, told))
}

/// Records the clocks in a frame. Returns the event for the control task, if they can change this node's time.
fn note_clocks(
    node: &Node,
    from: NodeId,
    frame: &Parsed<'_>,
    clocks: FrameClocks,
) -> Option<Event> {
    let ours = node.clock.wall().0 as i64;
    let ahead_ms = clocks
        .shown
        .map(|it| (it.machine.0 as i64).saturating_sub(ours));
    node.others
        .heard(from, frame.header.layout, ahead_ms, MonoMs(node.mono_ms()));
    node.links
        .with(from, |it| it.state.heard(MonoMs(node.mono_ms())));
    let answers_probe = frame.header.kind == FrameKind::PROBE_ANSWER;
    ClientLease(node).heard(from, clocks.uptime_us, answers_probe);
    let asked = probes::time_in(frame.body).filter(|_| answers_probe);
    let shown = clocks.shown?;
    if let ShownTime::Confirmed(time) = shown.time {
        node.others.note_time(from, time, MonoMs(node.mono_ms()));
    }
    (asked.is_some() || ahead_ms? > TOLERANCE_US / 1_000).then_some(Event::Clocks {
        from,
        shown,
        asked,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use super::*;
    use crate::config::{Config, Engine};
    use crate::env::Clock;
    use crate::membership::Belief;
    use crate::membership::opinions::Opinions;
    use crate::node::status::stats::WorkerStats;
    use crate::types::Hlc;

    /// A node whose control task ran recently.
    fn node() -> Arc<Node> {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        let node = Node::open(config, Clock::System).expect("opens");
        node.heartbeats.heard(NodeIndex::ME, u64::MAX);
        node
    }

    /// The node's answer to a probe while its control task is busy.
    fn answer(node: &Node) -> Option<FrameKind> {
        let (back, mut answers) = mpsc::channel(1);
        let (events, _busy) = mpsc::channel(1);
        let mut bytes = framed(node, FrameKind::PROBE, &[]);
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let hears = heard(node, NodeId(2), true, &mut bytes, &back, &events);
        assert!(runtime.expect("a runtime").block_on(hears));
        let answer = answers.try_recv().ok()?;
        let answer = parse(&answer, FRAME_BYTES_MAX).expect("a frame");
        Some(answer.header.kind)
    }

    #[test]
    fn only_a_probe_with_news_wakes_the_control_task() {
        let (node, peer) = (node(), NodeId(2));
        let link = PeerLink {
            advertised: String::new(),
            state: LinkState::new(MonoMs(0)),
            addresses: names::first_addresses("127.0.0.1:1"),
            unread_probe: None,
        };
        node.links.insert(peer, link);
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        let runtime = runtime.expect("a runtime");
        let wakes = |opinions: &Opinions, outages: u8| {
            let ((back, _answers), (events, mut queue)) = (mpsc::channel(1), mpsc::channel(1));
            let body = [&[0; probes::TIME_BYTES][..], &[outages, 0]].concat();
            let opinion = opinions.for_peer(MonoMs(0), node.id).encode();
            let mut bytes = framed_with(&node, FrameKind::PROBE, &body, &[(OPINION, opinion)]);
            assert!(runtime.block_on(heard(&node, peer, true, &mut bytes, &back, &events)));
            let is_left = node.links.with(peer, |it| it.unread_probe.is_some());
            assert_eq!(queue.try_recv().is_ok(), !is_left, "it goes one way");
            !is_left
        };
        let suspect = |opinions: &mut Opinions, id| {
            opinions.judge(MonoMs(0), &[(id, Belief::Down)].into(), Hlc::default);
        };
        let mut theirs = Opinions::default();
        assert!(wakes(&theirs, 0), "the first opinion");
        assert!(!wakes(&theirs, 0));
        assert!(wakes(&theirs, 1), "an outage");
        suspect(&mut theirs, NodeId(3));
        assert!(wakes(&theirs, 0), "a new suspect");
        assert!(!wakes(&theirs, 0));
        suspect(&mut node.opinions.lock(), peer);
        assert!(wakes(&theirs, 0), "a sign of life");
    }

    /// Regression: a node that was saving its state to a slow disk was marked down.
    #[test]
    fn a_probe_is_answered_while_the_control_task_is_busy() {
        assert_eq!(answer(&node()), Some(FrameKind::PROBE_ANSWER));
    }

    /// Regression: the node kept its seats, and writes for it piled up until its peers refused writes too.
    #[test]
    fn a_node_with_a_stalled_disk_answers_no_probe() {
        let (node, worker) = (node(), Arc::new(WorkerStats::new(0)));
        node.stats.add_worker(Arc::clone(&worker));
        // A commit has been overdue since the node started.
        worker.commit_due_us.store(0, Ordering::Relaxed);
        assert_eq!(answer(&node), None);
        worker.committed();
        assert_eq!(answer(&node), Some(FrameKind::PROBE_ANSWER));
    }
}
