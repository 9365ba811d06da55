//! Whom a request waits for, and the cause that a peer names for a slow answer (`node/status/phases.rs`).
//!
//! A frame of answers that took long carries the extension [`CAUSE`]. Any other frame has no further byte. A node that
//! does not know the extension skips it, and one that gets none blames the peer.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use super::data_plane::DataPlane;
use super::pipeline::{PendingReplies, Waits};
use super::quorum::write::Copies;
use crate::engine::replication::routing_table::NodeIndex;
use crate::node::status::phases::{self, Cause, Phase, Share};
use crate::peer::Parsed;
use crate::types::NodeId;

/// Extension of answers and early answers: the numbers of the first and the last command (8 bytes each), and the
/// microseconds (4), the number (1) and the node's ID (16) of their longest phase.
pub(super) const CAUSE: u64 = 3;

/// A connection looks its cause up as soon as it is woken, so a link keeps only a few.
const NAMED_MAX: usize = 32;

/// The latest causes that a peer has named, each with the numbers of its commands.
pub(super) type Named = VecDeque<(RangeInclusive<u64>, Share)>;

/// What holds up a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holdup {
    pub cause: Cause,
    /// The number of the forwarded command, if it is one.
    command: Option<u64>,
}

fn decode(plane: &DataPlane, field: &[u8]) -> Option<(RangeInclusive<u64>, Share)> {
    let (first, rest) = field.split_first_chunk()?;
    let (last, rest) = rest.split_first_chunk()?;
    let (micros, rest) = rest.split_first_chunk()?;
    let (phase, rest) = rest.split_first()?;
    let id = NodeId(u128::from_le_bytes(*rest.first_chunk()?));
    let phase = Phase::ALL.into_iter().find(|it| *it as u8 == *phase)?;
    let share = Share {
        cause: phase.at(plane.routing.index_of(id)?),
        micros: u32::from_le_bytes(*micros),
    };
    Some((
        u64::from_le_bytes(*first)..=u64::from_le_bytes(*last),
        share,
    ))
}

/// The field of [`CAUSE`] for these commands, if the running task has taken half the time of a slow request.
pub(super) fn cause_field(plane: &DataPlane, commands: RangeInclusive<u64>) -> Option<Vec<u8>> {
    let phases = phases::current();
    let elapsed_us = phases.elapsed_us();
    if elapsed_us == 0 || !plane.node.is_slow(2 * elapsed_us * 1_000) {
        return None;
    }
    let Share { cause, micros } = phases.longest(elapsed_us);
    let parts: [&[u8]; 5] = [
        &commands.start().to_le_bytes(),
        &commands.end().to_le_bytes(),
        &micros.to_le_bytes(),
        &[cause.phase as u8],
        &plane.routing.node(cause.node)?.id.0.to_le_bytes(),
    ];
    Some(parts.concat())
}

/// Keeps the cause in a frame of answers. One with an unknown phase or node is skipped, like the extension itself.
pub(super) fn note_cause(plane: &mut DataPlane, from: NodeIndex, frame: &Parsed<'_>) {
    if let Some(cause) = frame.extensions.get(CAUSE).and_then(|it| decode(plane, it)) {
        let named = &mut plane.links.get_mut(from).named;
        named.truncate(NAMED_MAX - 1);
        named.push_front(cause);
    }
}

/// A recipient that still owes its copy. One that is up comes first, because the others are not awaited.
fn lagging(plane: &DataPlane, all: &[Copies], needs_disk: bool) -> Option<NodeIndex> {
    let sent = all.iter().flat_map(|it| &it.sent);
    let owing = sent.filter(|(to, number)| !plane.links.has(*to, *number, needs_disk));
    owing.map(|(to, _)| *to).min_by_key(|to| !plane.is_up(*to))
}

impl Holdup {
    /// What the first unsettled reply waits for.
    pub fn of(plane: &DataPlane, pending: &PendingReplies) -> Self {
        let owing = |requests: &mut dyn Iterator<Item = (NodeIndex, u64)>| {
            let is_open = |&(to, number): &(NodeIndex, u64)| {
                let link = plane.links.get(to);
                link.is_some_and(|it| it.reads.is_waiting(number))
            };
            requests.filter(is_open).map(|(to, _)| to).next()
        };
        let (mut phase, mut command) = (Phase::Queue, None);
        let first = pending.items.get(pending.settled.len());
        let peer = match (&pending.reads, first.map(|it| &it.waits)) {
            (Some(reads), _) => owing(&mut reads.open()),
            (_, Some(Waits::Sent(sent))) => {
                let witness = sent.needed_witness(plane).map(|it| it.request.0);
                command = witness.is_none().then_some(sent.number);
                witness.or(Some(sent.to))
            }
            (_, Some(Waits::Written { copies, wanted })) => lagging(plane, copies, wanted.dw > 0),
            (_, Some(Waits::Majority(write))) => {
                lagging(plane, std::slice::from_ref(&write.copies), write.needs_disk)
            }
            (_, Some(Waits::Read(read))) => owing(&mut read.open()),
            (_, Some(Waits::Votes(votes))) => owing(&mut votes.open.iter().copied()),
            (_, Some(Waits::Consult(read))) => owing(&mut read.open.iter().copied()),
            (_, Some(Waits::Lock(_))) => {
                phase = Phase::Lock;
                None
            }
            (_, Some(_)) => None,
            (_, None) => pending.pushes.last().map(|(to, _)| *to),
        };
        let cause = peer.map_or(phase.here(), |to| Phase::Peer.at(to));
        Self { cause, command }
    }

    /// Ends the wait. If the peer has named a cause for the command, the time moves there.
    pub fn end(self, plane: &DataPlane) {
        if let Some(number) = self.command
            && let Some(link) = plane.links.get(self.cause.node)
            && let Some((_, share)) = link.named.iter().find(|it| it.0.contains(&number))
        {
            phases::reassign(self.cause, *share);
        }
    }
}
