//! The control connections to peers.
//!
//! This node dials one connection to each member for sending, and receives on the connections that members dial.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

use super::frame_clocks::{self, FrameClocks};
use super::{Event, probes, relay};
use crate::env::net::Stream;
use crate::env::{rng, task};
use crate::membership::MemberEntry;
use crate::membership::opinions::Opinion;
use crate::node::Node;
use crate::node::clients::lease::ClientLease;
use crate::node::replication::routing_table::NodeIndex;
use crate::node::status::peers::TOO_FAR_AHEAD;
use crate::peer::{
    Backoff, Class, DialError, Established, FRAME_BYTES_MAX, FrameKind, HANDSHAKE_TIMEOUT,
    HEADER_BYTES, Header, Parsed, Unparsed, encode_extended, parse,
};
use crate::protocol::cluster_time::TOLERANCE_US;
use crate::types::{MonoMs, NodeId};
use crate::worker::net::fault_injection::{until_receive_cut, until_send_cut, until_sent};
pub(crate) use crate::worker::net::path::local_of;
use crate::worker::net::path::{self, Dialled};
use crate::worker::net::reconnect;

/// The send queue per member. Excess frames are dropped, which gossip and probes tolerate.
const QUEUE: usize = 256;

/// Probes are still answered while the control task is blocked on the disk for up to this long. After that, peers
/// should treat the node as down.
pub(super) const BLOCKED_MAX_US: u64 = 2_000_000;

/// The extension of a probe or its answer that holds the sender's [`Opinion`]. It follows those of `frame_clocks`.
const OPINION: u64 = 7;

/// Encodes a control frame.
pub(super) fn framed(node: &Node, kind: FrameKind, body: &[u8]) -> Vec<u8> {
    framed_with(node, kind, body, None)
}

/// Encodes a probe for `to`, or an answer to one.
pub(super) fn framed_with_opinion(
    node: &Node,
    to: NodeId,
    kind: FrameKind,
    body: &[u8],
) -> Vec<u8> {
    let opinion = node.opinions.lock().for_peer(MonoMs(node.mono_ms()), to);
    framed_with(node, kind, body, Some(&opinion.encode()))
}

fn framed_with(node: &Node, kind: FrameKind, body: &[u8], opinion: Option<&[u8]>) -> Vec<u8> {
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
        .chain(opinion.map(|it| (OPINION, it)))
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
    is_connected: Arc<AtomicBool>,
    tasks: [tokio::task::JoinHandle<()>; 2],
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
        let is_connected = Arc::new(AtomicBool::new(false));
        let paths = relay::choose_paths(
            Arc::clone(node),
            member.id,
            Arc::clone(&is_connected),
            events.clone(),
        );
        let run = maintain_connection(
            Arc::clone(node),
            member.id,
            member.peer_address.clone(),
            began,
            Arc::clone(&is_connected),
            receiver,
            events,
        );
        Self {
            address: member.peer_address.clone(),
            frames: sender,
            is_connected,
            tasks: [
                task::local("control link", run),
                task::local("paths", paths),
            ],
        }
    }

    /// Whether the connection is open.
    pub(super) fn is_connected(&self) -> bool {
        self.is_connected.load(Ordering::Relaxed)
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
    address: String,
    began: Instant,
    is_connected: Arc<AtomicBool>,
    mut frames: mpsc::Receiver<Vec<u8>>,
    events: mpsc::Sender<Event>,
) {
    let elapsed = || MonoMs((node.clock.now() - began).as_millis() as u64);
    let mut backoff = Backoff::default();
    let mut successor = None;
    loop {
        until_sent(&node, to).await;
        let dialled = match successor.take() {
            Some(dialled) => Ok(dialled),
            None => path::connect(&node, to, &address, (Class::Control, 0)).await,
        };
        match dialled {
            Ok(mut dialled) if !node.observe(dialled.established.peer_hlc) => {
                node.others.dialled(to, Some(TOO_FAR_AHEAD.to_owned()));
                // This node's own time may be the wrong one. The answer shows the peer's clocks, and ends the exchange.
                let time = elapsed().0.to_le_bytes();
                let probe = framed_with_opinion(&node, to, FrameKind::PROBE, &time);
                if dialled.stream.write_all(&probe).await.is_ok() {
                    let (_open, mut nothing) = mpsc::channel(1);
                    let peer = dialled.established.peer;
                    let answer = exchange(&node, peer, dialled.stream, &mut nothing, &events);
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
                let _ = events.send(Event::Connected(to)).await;
                is_connected.store(true, Ordering::Relaxed);
                node.others.dialled(to, None);
                tokio::select! {
                    biased;
                    () = exchange(&node, to, stream, &mut frames, &events) => {}
                    () = until_send_cut(&node, to) => {}
                    next = path::successor(&node, to, path, (Class::Control, 0)) => {
                        successor = Some(next);
                        continue;
                    }
                }
                is_connected.store(false, Ordering::Relaxed);
                let _ = events.send(Event::Unlinked(to)).await;
            }
            Ok(_) => {
                tracing::warn!(%to, address, "a different node answers at this member's address");
                let reason = format!("a different node answers at its address {address}");
                node.others.dialled(to, Some(reason));
            }
            Err(DialError::Unreachable(_)) => {
                node.others.dialled(to, None);
                let _ = events.send(Event::Refused(to)).await;
            }
            Err(error) => {
                tracing::debug!(%to, address, %error, "failed to open a control connection");
                let refuses = matches!(
                    error,
                    DialError::Closed | DialError::Refused(_) | DialError::Tls(_)
                );
                node.others.dialled(to, refuses.then(|| error.to_string()));
            }
        }
        let wait = backoff.lost(elapsed(), rng::random_u64());
        // Queued frames would be stale by the time of the reconnect.
        while frames.try_recv().is_ok() {}
        reconnect::rest(&node, to, wait).await;
    }
}

/// Writes frames and reads replies. A peer that does not know this node as a member yet can reply only on this
/// connection.
pub(super) async fn exchange(
    node: &Node,
    peer: NodeId,
    mut stream: Stream,
    frames: &mut mpsc::Receiver<Vec<u8>>,
    events: &mpsc::Sender<Event>,
) {
    let (back, mut backwards) = mpsc::channel::<Vec<u8>>(QUEUE);
    let mut bytes = Vec::new();
    loop {
        tokio::select! {
            biased;
            read = stream.read_buf(&mut bytes) => match read {
                Ok(0) | Err(_) => return,
                Ok(_) => {
                    if !heard(node, peer, true, &mut bytes, &back, events).await {
                        return;
                    }
                }
            },
            frame = frames.recv() => {
                let Some(frame) = frame else { return };
                if stream.write_all(&frame).await.is_err() {
                    return;
                }
            }
            frame = backwards.recv() => {
                let Some(frame) = frame else { return };
                if stream.write_all(&frame).await.is_err() {
                    return;
                }
            }
        }
    }
}

/// Serves an incoming control connection until it breaks.
pub(crate) async fn accepted(
    node: Arc<Node>,
    mut stream: Stream,
    established: Established,
    events: mpsc::Sender<Event>,
) {
    if established.peer_belongs {
        // Report the peer's incarnation before any of its frames.
        let incarnation = Event::Incarnation(established.peer, established.actor);
        let _ = events.send(incarnation).await;
    }
    let (back, mut backwards) = mpsc::channel::<Vec<u8>>(QUEUE);
    let mut bytes = Vec::new();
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
    let (_, last_us) = node.heartbeats().last_contact(NodeIndex::ME);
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
            if !note_opinion(node, peer, &frame) {
                tracing::warn!(%peer, "malformed probe; control connection closed");
                return false;
            }
            if kind == FrameKind::PROBE && is_responsive(node) {
                // The answer needs no state machine, so send it at once. If the queue is full, the peer is not reading.
                // A probe without a time, as from an older release, gets an empty answer.
                let time = frame.body.first_chunk::<{ probes::TIME_BYTES }>();
                let echo = time.map_or(&[][..], |time| time);
                let answer = framed_with_opinion(node, peer, FrameKind::PROBE_ANSWER, echo);
                let _ = back.try_send(answer);
            }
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
        from += frame.consumed;
    }
    bytes.drain(..from);
    true
}

/// Records the opinion in a probe or its answer. Returns false if it is malformed.
fn note_opinion(node: &Node, from: NodeId, frame: &Parsed<'_>) -> bool {
    if ![FrameKind::PROBE, FrameKind::PROBE_ANSWER].contains(&frame.header.kind) {
        return true;
    }
    let told = match frame.extensions.get(OPINION).map(Opinion::decode) {
        Some(None) => return false,
        told => told.flatten(),
    };
    let now = MonoMs(node.mono_ms());
    node.opinions.lock().heard(now, node.id, from, told);
    true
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
    let answers_probe = frame.header.kind == FrameKind::PROBE_ANSWER;
    ClientLease(node).heard(from, clocks.uptime_us, answers_probe);
    let asked = probes::time_in(frame.body).filter(|_| answers_probe);
    let shown = clocks.shown?;
    (asked.is_some() || ahead_ms? > TOLERANCE_US / 1_000).then_some(Event::Clocks {
        from,
        shown,
        asked,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Engine};
    use crate::env::Clock;
    use crate::node::status::stats::WorkerStats;

    /// A node whose control task ran recently.
    fn node() -> Arc<Node> {
        let mut config = Config::default();
        config.storage.engine = Engine::Memory;
        let node = Node::open(config, Clock::System).expect("opens");
        node.heartbeats().heard(NodeIndex::ME, u64::MAX);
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
