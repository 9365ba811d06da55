//! One peer's requests as a worker serves them: its operations are merged, its digests compared, its
//! commands run. The answers gather in [`Served::out`] for a driver to write; acknowledgements only
//! once the group of the operations is committed.

mod glance;
mod hints;
mod reads;

use std::collections::VecDeque;
use std::sync::Arc;

use self::glance::glance;
use self::reads::Unread;
use super::asks::{Ask, commands};
use super::epochs::{self, Epochs};
use super::observed::Observed;
use super::operations::{Acknowledged, Payload, key_entry, key_entry_of, name_actors, put_ack};
use super::plane::Plane;
use super::wire::Malformed;
use crate::coordinator::seat::Epoch;
use crate::node::fanout::{EXACT, Named, PASSED_ON};
use crate::node::{Absorbed, Incoming, Locked, Node, NotAbsorbed, Place, Stage, TOGETHER};
use crate::peer::{FrameKind, Parsed};
use crate::store::log::{Body, Entries, EntryKind, EntryRef};
use crate::types::{ActorIndex, Database, NodeId, WallMs};
use crate::version::wire::Reader;

/// Keys that must be loaded before an operation can be merged.
#[derive(Debug)]
pub struct Cold {
    /// The operation, as it came.
    entry: Box<[u8]>,
    origin: Origin,
    /// In which database.
    pub database: Database,
    /// The key.
    pub key: Box<[u8]>,
}

/// Where an operation comes from.
#[derive(Clone, Copy, Debug)]
struct Origin {
    number: u64,
    /// Of the entry.
    flags: u8,
    /// The epoch that came with it.
    stamp: Option<Epoch>,
}

/// See the module's head.
#[derive(Debug, Default)]
pub struct Served {
    /// Bytes for the driver to write.
    pub out: Vec<u8>,
    actors: Vec<ActorIndex>,
    announced: usize,
    /// Operations taken in, committed or not.
    taken: u64,
    acknowledged: u64,
    /// Refused since the last acknowledgement.
    refused: Vec<u64>,
    /// Taken since then, and a greater sibling hides them (counterexample F6).
    hidden: Vec<u64>,
    /// Who the peer is; unknown, it is the seat of nothing.
    peer: Option<NodeId>,
    /// Its writes that were taken and are not looked at yet.
    observed: Observed,
    /// Epochs of the frame at hand.
    stamps: Epochs,
    /// Somebody there waits for this node's disk.
    wants_disk: bool,
    /// It was coordinated by a layout that nobody counts on any more.
    is_late: bool,
    /// Waiting for their keys: operations behind them are not acknowledged before.
    cold: VecDeque<Cold>,
    /// Reads that wait for theirs.
    unread: Vec<Unread>,
}

impl Served {
    /// For what this peer sends.
    pub fn of(peer: NodeId) -> Self {
        Self {
            peer: Some(peer),
            ..Self::default()
        }
    }

    /// Takes in one frame. Commands go to `asks`: the driver runs them, in order.
    pub fn received(
        &mut self,
        plane: &mut Plane,
        frame: &Parsed<'_>,
        stage: &mut Stage,
        asks: &mut Vec<Ask>,
    ) -> Result<(), Malformed> {
        let node = Arc::clone(&plane.node);
        if !node.observe(frame.header.hlc) {
            return Err(Malformed);
        }
        let now = node.clock.wall();
        self.is_late = frame.header.layout < plane.view.least;
        match frame.header.kind {
            FrameKind::ACTORS => name_actors(&node, &mut self.actors, frame.body)?,
            FrameKind::APPLY => {
                self.stamps = stamps(frame)?;
                self.wants_disk |= frame.extensions.get(epochs::DISK).is_some();
                self.apply(&node, frame.body, stage, now)?;
            }
            // Who reads by such a layout would take a "not found" of ours for one of an owner's: it asks
            // others, and learns better meanwhile.
            FrameKind::READ if self.is_late => {}
            FrameKind::READ => self.read(plane, frame, stage, now)?,
            FrameKind::COMMAND => commands(frame, node.mono_us(), asks)?,
            _ => {}
        }
        Ok(())
    }

    fn apply(
        &mut self,
        node: &Node,
        body: &[u8],
        stage: &mut Stage,
        now: WallMs,
    ) -> Result<(), Malformed> {
        let mut reader = Reader::new(body);
        let (first, count) = (reader.varint()?, reader.varint()?);
        if first == 0 || count == 0 {
            return Err(Malformed); // operations are counted from 1
        }
        let end = first.checked_add(count).ok_or(Malformed)?;
        if self.taken == 0 {
            // Numbers go on from one connection to the next: this one answers for what it has brought.
            self.acknowledged = first - 1;
        }
        let entries = reader.rest();
        let mut number = first;
        let mut left = Entries::new(entries);
        loop {
            if count > 1 && (number - first).is_multiple_of(TOGETHER as u64) {
                glance(node, left.clone());
            }
            let before = entries.len() - left.left();
            let Some(entry) = left.next() else { break };
            let after = entries.len() - left.left();
            let bytes = entries.get(before..after).unwrap_or_default();
            self.operation(
                node,
                &entry.map_err(|_| Malformed)?,
                bytes,
                number,
                stage,
                now,
            )?;
            number += 1;
        }
        if number != end {
            return Err(Malformed);
        }
        self.taken = self.taken.max(number - 1);
        Ok(())
    }

    /// One operation: merged, kept for another node, or waiting for its key.
    fn operation(
        &mut self,
        node: &Node,
        entry: &EntryRef<'_>,
        bytes: &[u8],
        number: u64,
        stage: &mut Stage,
        now: WallMs,
    ) -> Result<(), Malformed> {
        if self.is_late && entry.flags & PASSED_ON == 0 {
            // Others own it, and would miss it (counterexample F11). Gossip tells the sender.
            self.refused.push(number);
            return Ok(());
        }
        if let Some((named, payload)) = key_entry(entry) {
            if named.partition.0 >= node.keyspace.partition_count() {
                return Err(Malformed);
            }
            let behind = self
                .cold
                .iter()
                .any(|cold| cold.database == named.database && *cold.key == *named.key);
            let stamp = self.stamps.iter().find(|(at, _)| *at == named.partition);
            let origin = Origin {
                number,
                flags: entry.flags,
                stamp: stamp.map(|(_, epoch)| *epoch),
            };
            if behind || !self.merge(node, named, payload, origin, stage, now) {
                self.cold.push_back(Cold {
                    entry: bytes.into(),
                    origin,
                    database: named.database,
                    key: named.key.into(),
                });
            }
            return Ok(());
        }
        match entry.body {
            Body::Opaque(bytes) if entry.kind == EntryKind::HINT => {
                if !self.keep_hint(node, bytes, stage)? {
                    self.refused.push(number);
                }
                Ok(())
            }
            _ => Err(Malformed),
        }
    }

    /// False: the key must be loaded first.
    fn merge(
        &mut self,
        node: &Node,
        named: Named<'_>,
        payload: Payload<'_>,
        origin: Origin,
        stage: &mut Stage,
        now: WallMs,
    ) -> bool {
        let Origin {
            number,
            flags,
            stamp,
        } = origin;
        let (Payload::Record(record) | Payload::Delta(record) | Payload::Patch(record)) = payload;
        if node.may_merge(record.len(), stage).is_err() {
            self.refused.push(number);
            return true;
        }
        if let Payload::Record(record) = payload {
            stage.ahead.copy_record(record);
        }
        let mut locked = Locked::new(&node.keyspace, named.database, now, stage);
        locked.lock_at(named.partition);
        let incoming = Incoming {
            place: Place {
                partition: named.partition,
                token: named.token,
            },
            key: named.key,
            record,
            actors: &self.actors,
        };
        let absorbed = match payload {
            Payload::Record(_) => locked.absorb(&incoming),
            Payload::Delta(_) => locked.absorb_delta(&incoming),
            Payload::Patch(_) => locked.absorb_patch(&incoming),
        };
        let may_hide = flags & (PASSED_ON | EXACT) == 0;
        let is_hidden = may_hide
            && match absorbed {
                Ok(Absorbed::Changed { hidden }) => hidden,
                Ok(Absorbed::Known) => locked.hides(&incoming),
                _ => false,
            };
        drop(locked);
        stage.ahead.clear();
        if is_hidden {
            self.hidden.push(number);
        }
        match absorbed {
            Ok(Absorbed::Cold) => return false,
            Ok(Absorbed::Known | Absorbed::Changed { .. }) => {}
            Err(NotAbsorbed::Unfounded) => {
                self.refused.push(number);
                return true;
            }
            Err(error) => {
                tracing::error!(%error, "an operation of a peer was refused");
                self.refused.push(number);
                return true;
            }
        }
        if flags & PASSED_ON != 0 {
            let peer = self.peer.unwrap_or(NodeId(0));
            let bytes = named.key.len() + record.len();
            node.transfers.received(named.partition, peer, bytes);
        } else {
            // First it is taken, then it is looked at whether it was the seat's.
            self.observed.took(named.partition, stamp);
        }
        true
    }

    /// The next key to load before waiting operations can go on.
    pub fn cold(&self) -> Option<(Database, &[u8])> {
        self.cold.front().map(|cold| (cold.database, &*cold.key))
    }

    /// Its key is loaded: tries the operations that wait, in order.
    pub fn warmed(&mut self, node: &Node, stage: &mut Stage) {
        let now = node.clock.wall();
        while let Some(cold) = self.cold.pop_front() {
            let merged = match key_entry_of(&cold.entry) {
                Some((named, payload)) => self.merge(node, named, payload, cold.origin, stage, now),
                None => true,
            };
            if !merged {
                self.cold.push_front(cold);
                return;
            }
        }
    }

    /// Up to which operation everything taken in is merged.
    pub fn merged(&self) -> u64 {
        let waiting = self.cold.front();
        waiting.map_or(self.taken, |cold| cold.origin.number - 1)
    }

    /// Is an acknowledgement due?
    pub fn owes(&self, merged: u64) -> bool {
        merged > self.acknowledged
    }

    /// Is somebody to be told once they are fsynced? Once.
    pub fn take_wants_disk(&mut self) -> bool {
        std::mem::take(&mut self.wants_disk)
    }

    /// What was merged up to this operation and not acknowledged is in no log, and will not be.
    pub fn refuse_through(&mut self, merged: u64) {
        self.refused = (self.acknowledged + 1..=merged).collect();
        self.hidden.clear();
    }

    /// The group that holds the operations up to `number` is committed: says so, once, and whether
    /// they were the seat's.
    pub fn committed(&mut self, plane: &Plane, number: u64, synced: u64) {
        if number <= self.acknowledged {
            return;
        }
        self.acknowledged = number;
        let acknowledged = Acknowledged {
            committed: number,
            synced,
            refused: std::mem::take(&mut self.refused),
            hidden: std::mem::take(&mut self.hidden),
            notices: self
                .observed
                .notices(&plane.node, self.peer.unwrap_or(NodeId(0))),
        };
        put_ack(&plane.header(), &mut self.out, &acknowledged);
    }
}

/// Says, later than [`Served::committed`], that operations up to this number are fsynced.
pub fn put_synced(plane: &Plane, number: u64, out: &mut Vec<u8>) {
    let acknowledged = Acknowledged {
        committed: number,
        synced: number,
        refused: Vec::new(),
        hidden: Vec::new(),
        notices: Epochs::new(),
    };
    put_ack(&plane.header(), out, &acknowledged);
}

fn stamps(frame: &Parsed<'_>) -> Result<Epochs, Malformed> {
    match frame.extensions.get(epochs::STAMPS) {
        Some(field) => epochs::take_epochs(field),
        None => Ok(Epochs::new()),
    }
}

#[cfg(test)]
mod tests;
