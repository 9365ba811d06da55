//! `Plane`: one worker's peer links and pending requests. The cluster as one worker drives it: its links to all peers,
//! and what its commands wait for. Never leaves the worker's thread; whoever waits is woken when something has come.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::codec::Malformed;
use super::codec::operations::{given_up, name_actors, stamps, take_ack};
use super::link::in_flight::Standing;
use super::link::{Fate, Link, Told};
use super::quorum::acks::Held;
use super::quorum::restamp::Again;
use super::route::reroute::Refusals;
use super::wakeups::Waiting;
use crate::node::replication::outbox::{Fanout, Missed};
use crate::node::replication::routing_table::{NodeIndex, View};
use crate::node::{Node, Stage};
use crate::peer::{FrameKind, Header, Parsed};
use crate::types::Actor;

/// See the module's head.
pub struct Plane {
    pub(crate) node: Arc<Node>,
    /// What this pass routes by.
    pub view: Arc<View>,
    links: Vec<Link>,
    /// Those that somebody has had in hand since the last group. Only these may have something to say, or to give up.
    pub(super) in_hand: Vec<NodeIndex>,
    /// Beyond so many bytes what would add to them is refused.
    pub(super) on_their_way_max: usize,
    /// Copy of the table of actors, by index.
    pub(super) actors: Vec<Actor>,
    pub(crate) waiting: Vec<Waiting>,
    /// Somebody waits for the disks of those to whom the next group goes.
    pub(super) wants_disk: bool,
    /// What peers have refused, for the missed lists.
    pub(super) refused: Vec<Missed>,
    /// Planted bugs: it writes unseated without reading, and lets count what was hidden.
    #[cfg(test)]
    pub(super) is_blind: bool,
    /// When the pass at hand began.
    pub(super) pass_us: u64,
    /// Something more is to go with the next group, and somebody may wait for it.
    pub(super) is_asking: bool,
    /// Acknowledgements that must not count yet, in the order in which they came.
    pub(super) held: Vec<Held>,
    /// Writes that are minted once more.
    pub(super) again: Again,
    pub(super) refusals: Refusals,
}

impl Plane {
    /// No link yet, and room for so many bytes on their way to each peer.
    pub fn new(node: Arc<Node>, on_their_way_max: usize) -> Self {
        let view = node.view.load_full();
        Self {
            node,
            view,
            links: Vec::new(),
            in_hand: Vec::new(),
            on_their_way_max,
            actors: Vec::new(),
            waiting: Vec::new(),
            wants_disk: false,
            refused: Vec::new(),
            #[cfg(test)]
            is_blind: false,
            pass_us: 0,
            is_asking: false,
            held: Vec::new(),
            again: Again::default(),
            refusals: Refusals::default(),
        }
    }

    /// Takes on the newest view; gives the stage what it needs to fan writes out.
    pub fn refresh(&mut self, stage: &mut Stage) {
        let newest = self.node.view.load();
        if !Arc::ptr_eq(&newest, &self.view) {
            let before = std::mem::replace(&mut self.view, Arc::clone(&newest));
            for (place, node) in newest.nodes.iter().enumerate().skip(1) {
                let to = NodeIndex(place as u16);
                // All are in hand now: by this view what is kept for one may have to be given up.
                let link = self.link(to);
                if !node.reachable {
                    link.abandoned();
                    continue;
                }
                // A cut that broke no connection ends without a new one: who is back is told all the same.
                if !before.is_reachable(to) && self.is_up(to) {
                    self.tell_markers(to);
                }
            }
            if let Some(fanout) = &mut stage.fanout {
                fanout.view = Arc::clone(&self.view);
            }
        }
        if !self.view.alone {
            self.node.renew_actor();
            // Also for a worker whose very first view is a cluster's: its writes would stay here.
            stage
                .fanout
                .get_or_insert_with(|| Box::new(Fanout::new(Arc::clone(&self.view))));
            self.pass_us = self.node.mono_us();
            self.refresh_actors();
        }
    }

    pub(super) fn refresh_actors(&mut self) {
        let keyspace = &self.node.keyspace;
        if keyspace.actors_met() > self.actors.len() {
            let actors = keyspace.actors.lock();
            let new = actors.entries().get(self.actors.len()..);
            self.actors.extend_from_slice(new.unwrap_or_default());
        }
    }

    /// What every frame of ours begins with.
    pub(super) fn header(&self) -> Header {
        Header {
            kind: FrameKind::ACK,
            cluster: self.node.cluster,
            layout: self.view.written,
            hlc: self.node.keyspace.clock.last(),
        }
    }

    /// The link to a peer, which is in hand from now on.
    pub fn link(&mut self, to: NodeIndex) -> &mut Link {
        let place = usize::from(to.0);
        if place >= self.links.len() {
            self.links.resize_with(place + 1, Link::default);
        }
        let link = self.links.get_mut(place);
        let link = link.expect("the links reach to this node: resized above");
        if !std::mem::replace(&mut link.in_hand, true) {
            self.in_hand.push(to);
        }
        link
    }

    /// All of them, by node index.
    pub(super) fn links(&self) -> &[Link] {
        &self.links
    }

    pub(super) fn link_of(&self, to: NodeIndex) -> Option<&Link> {
        self.links.get(usize::from(to.0))
    }

    /// Has a peer this operation?
    #[inline]
    pub fn has(&self, to: NodeIndex, number: u64, synced: bool) -> bool {
        self.link_of(to)
            .is_some_and(|link| link.has(number, synced))
    }

    /// Has everything up to this operation been acknowledged, or given up?
    pub fn has_ended(&self, to: NodeIndex, number: u64) -> bool {
        self.link_of(to).is_none_or(|link| link.has_ended(number))
    }

    /// Bytes of operations that a peer has not acknowledged.
    pub fn unacknowledged_bytes(&self, to: NodeIndex) -> usize {
        self.link_of(to).map_or(0, Link::unacknowledged_bytes)
    }

    /// The same of whoever has most to acknowledge, and answers.
    pub fn most_unacknowledged_bytes(&self) -> usize {
        let peers = (1..self.links.len()).map(|place| NodeIndex(place as u16));
        let up = peers.filter(|to| self.is_up(*to));
        up.map(|to| self.unacknowledged_bytes(to))
            .max()
            .unwrap_or(0)
    }

    /// What has become of the operations from `first` to `last`, which is not before it.
    pub fn fate(&self, to: NodeIndex, (first, last): (u64, u64)) -> Fate {
        self.link_of(to)
            .map_or(Fate::Lost, |link| link.fate(first, last))
    }

    /// Was none of these operations refused, hidden or given up?
    pub(super) fn is_sound(&self, to: NodeIndex, (first, last): (u64, u64)) -> bool {
        self.link_of(to)
            .is_some_and(|link| link.is_sound(first, last))
    }

    /// Does a connection to this peer stand?
    pub fn is_linked(&self, to: NodeIndex) -> bool {
        self.link_of(to).is_some_and(|link| link.up)
    }

    /// Is a connection to this peer of no use any more? To one that has left all layouts it stands until
    /// what it was asked is answered: it may have run the command.
    pub fn is_needless(&self, view: &View, to: NodeIndex) -> bool {
        let Some(known) = view.node(to) else {
            return true;
        };
        let is_idle = self.link_of(to).is_none_or(Link::is_idle);
        !known.linked && (is_idle || !known.reachable)
    }

    /// Can this peer be asked: a connection stands, and it is believed to answer? One that is stopped
    /// keeps its connections.
    pub fn is_up(&self, to: NodeIndex) -> bool {
        self.view.is_reachable(to) && self.is_linked(to)
    }

    /// Has it kept a read waiting for too long, or had an answer that did not count?
    pub(super) fn lags(&self, to: NodeIndex) -> bool {
        let link = self.link_of(to);
        link.is_some_and(|link| link.lags || link.lacks_until_us > self.pass_us)
    }

    pub(super) fn is_full(&self, to: NodeIndex) -> bool {
        let link = self.link_of(to);
        link.is_some_and(|link| link.is_full(self.on_their_way_max))
    }

    pub(super) fn take_compared(
        &mut self,
        to: NodeIndex,
        number: u64,
        last: bool,
    ) -> Standing<Told> {
        self.link(to).reads.take(number, last)
    }

    /// A connection to a peer stands.
    pub fn connected(&mut self, to: NodeIndex) {
        self.refresh_actors();
        let header = self.header();
        let actors = std::mem::take(&mut self.actors);
        let view = Arc::clone(&self.view);
        self.link(to)
            .connected(&header, &actors, |ops| stamps(&view, to, ops));
        self.actors = actors;
        self.tell_markers(to);
        let latencies = Arc::clone(&self.link(to).timer.latencies);
        self.node.stats.peer_latencies.register(to, &latencies);
        self.node.stats.peers.links.fetch_add(1, Relaxed);
        self.wake();
    }

    /// It broke.
    pub fn disconnected(&mut self, to: NodeIndex) {
        self.link(to).disconnected();
        self.node.stats.peers.links.fetch_sub(1, Relaxed);
        self.node.stats.peers.links_lost.fetch_add(1, Relaxed);
        self.wake();
    }

    /// The connection is closed, and its successor is [connected](Self::connected) next.
    pub(crate) fn replaced(&mut self, to: NodeIndex) {
        self.link(to).replaced();
        self.node.stats.peers.links.fetch_sub(1, Relaxed);
    }

    /// Puts the operations, commands and digests of the group into frames; tells whether there is something to
    /// [write](Self::write).
    pub fn flush(&mut self, stage: &mut Stage) -> bool {
        if self.view.alone {
            return false;
        }
        self.mint_hidden(stage);
        self.shed(stage);
        self.note_missed(stage);
        let header = self.header();
        self.refresh_actors();
        let actors = std::mem::take(&mut self.actors);
        let wants_disk = std::mem::take(&mut self.wants_disk);
        let restamp_until_us = self.again.take_deadline();
        if let Some(fanout) = &mut stage.fanout {
            let mut filled = std::mem::take(&mut fanout.filled);
            for to in filled.drain(..) {
                let batch = fanout.batch(to);
                let (count, ops) = batch.take();
                batch.reuse(self.link(to).take_spare());
                let stamps = stamps(&self.view, to, &ops);
                let link = self.link(to);
                let marks = (&stamps, wants_disk);
                link.push_ops(&header, &actors, marks, (batch.last, count), ops);
                link.limit_restamps(restamp_until_us);
            }
            fanout.filled = filled;
        }
        self.actors = actors;
        self.flush_links(&header)
    }

    fn flush_links(&mut self, header: &Header) -> bool {
        let now_us = self.node.mono_us();
        let mut any = false;
        let (node, links) = (&self.node, &mut self.links);
        self.in_hand.retain(|to| {
            let Some(link) = links.get_mut(usize::from(to.0)) else {
                return false;
            };
            link.flush(header, now_us);
            let speaks = !link.out.is_empty();
            if speaks {
                node.pulses.asked(*to, now_us);
                link.silent_since_us.get_or_insert(now_us);
                any = true;
            }
            // What is kept for a peer without a connection may have to be given up with the next group.
            link.in_hand = speaks || !link.up && !link.is_idle();
            link.in_hand
        });
        any
    }

    /// Hands out what there is to be written, peer by peer.
    pub fn write(&mut self, mut send: impl FnMut(NodeIndex, &mut Vec<u8>)) {
        for to in &self.in_hand {
            if let Some(link) = self.links.get_mut(usize::from(to.0)) {
                send(*to, &mut link.out);
            }
        }
    }

    /// Owners that nobody stands in for, and operations for peers that are believed down, go to the
    /// missed lists: durable with this group.
    fn note_missed(&mut self, stage: &mut Stage) {
        let view = Arc::clone(&self.view);
        let mut noted = match &mut stage.fanout {
            Some(fanout) => std::mem::take(&mut fanout.missed),
            None => Vec::new(),
        };
        if !self.refused.is_empty() {
            stage.parts.forget();
        }
        noted.append(&mut self.refused);
        for owner in &self.in_hand {
            // Whom nobody dials, or who does not answer.
            let known = view.node(*owner);
            let is_dialled = known.is_some_and(|known| known.linked && known.reachable);
            let link = self.links.get_mut(usize::from(owner.0));
            if let Some(link) = link.filter(|link| !link.up && !is_dialled) {
                given_up(*owner, &view, &link.give_up(), &mut noted);
            }
        }
        if !noted.is_empty() {
            self.node.keyspace.handoff.note(&view, &noted, stage);
        }
    }

    /// Takes in one frame that a peer answered with.
    pub fn received(
        &mut self,
        from: NodeIndex,
        frame: &Parsed<'_>,
        stage: &mut Stage,
    ) -> Result<(), Malformed> {
        if !self.node.observe(frame.header.hlc) {
            return Err(Malformed);
        }
        self.link(from).heard();
        let now_us = self.node.mono_us();
        self.node.pulses.heard(from, now_us);
        self.node.pulses.heard_at(from, frame.header.hlc);
        match frame.header.kind {
            FrameKind::ACTORS => self.actors_named(from, frame.body)?,
            FrameKind::ACK => {
                let ack = take_ack(frame)?;
                if !self.link(from).may_acknowledge(&ack) {
                    return Err(Malformed);
                }
                self.link(from).timer.acknowledged(ack.committed, now_us);
                self.acknowledged(from, ack);
            }
            FrameKind::ANSWER => self.link(from).take_answers(frame, now_us)?,
            FrameKind::READ_ANSWER => self.compared(from, frame, stage)?,
            FrameKind::FAREWELL => self.link(from).parted(),
            _ => {}
        }
        Ok(())
    }

    fn actors_named(&mut self, from: NodeIndex, body: &[u8]) -> Result<(), Malformed> {
        let node = Arc::clone(&self.node);
        name_actors(&node, &mut self.link(from).actors, body)
    }
}
