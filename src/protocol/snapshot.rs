//! A snapshot of a cluster at one instant: its messages, and the coordinator's decisions.
//!
//! The coordinator runs four rounds on all reachable nodes: pause, check, freeze and resume. So every node freezes its
//! partitions while no node starts a write or decides a transaction. `docs/internals/backups.md` has the argument.
//!
//! [`Frame`] is also the content of a backup, frozen by `tests/fixtures/backup-v2` and `backup-v3`.

use super::codec::{self, wire_enum, wire_struct};
use super::transaction::TransactionId;
use crate::types::{Database, Hlc, NodeId, PartitionId, Token};

/// A request to one node. It travels with the snapshot's ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Holds writes and decisions back, for at most this long.
    Pause { lease_ms: u64 },
    /// Names the seat of each partition. Refused if the node has yet to deliver a write to its seat.
    Check { seats: Vec<NodeId> },
    /// Waits until these transactions are resolved here, then freezes the partitions of which the node is the seat.
    Freeze { decided: Vec<TransactionId> },
    /// Ends the pause. Refused if the pause has ended already, or if a seat has moved.
    Resume,
    /// Reads the next page of a frozen partition.
    Read { partition: PartitionId },
    /// Renews the lease of the frozen partitions.
    Renew,
    /// Ends the pause and drops the frozen partitions.
    Release,
}

/// A node's reply to a `Step`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Done,
    Refused {
        reason: String,
    },
    /// The node has paused. It lists the partitions of which it is the seat, and the decided transactions that all
    /// nodes must resolve before they freeze.
    Paused {
        seats: Vec<PartitionId>,
        decided: Vec<TransactionId>,
    },
    /// The node has frozen its partitions. It reports the time of each database's last FLUSHDB.
    Frozen {
        flushes: Vec<(Database, Hlc)>,
    },
    /// An encoded [`Frame::Pieces`].
    Page {
        frame: Box<[u8]>,
        has_more: bool,
    },
}

/// A key and its place in a snapshot. Snapshots list their keys in this order, which is that of the LSM tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) partition: PartitionId,
    pub(crate) database: Database,
    pub(crate) token: Token,
    pub(crate) key: Box<[u8]>,
}

impl Ord for Position {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        let place = |it: &Self| (it.partition, it.database, it.token, it.key.len());
        (place(self), &self.key).cmp(&(place(other), &other.key))
    }
}

impl PartialOrd for Position {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// One key's record in portable form, or a part of a large record. The full record is the union of the elements and
/// histories of all its pieces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) position: Position,
    pub(crate) record: Box<[u8]>,
    pub(crate) is_last: bool,
    /// In an incremental backup: the key was deleted after the base was taken.
    pub(crate) is_deleted: bool,
}

/// The unit of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// Metadata, or a command to replay.
    About {
        words: Vec<Box<[u8]>>,
    },
    Pieces {
        pieces: Vec<Piece>,
    },
}

impl Frame {
    pub(crate) fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        codec::decode(bytes).ok()
    }
}

wire_enum!(Step {
    0 => Pause { lease_ms },
    1 => Freeze { decided },
    2 => Resume {},
    3 => Read { partition },
    4 => Renew {},
    5 => Release {},
    6 => Check { seats },
});
wire_enum!(Answer {
    0 => Done {},
    1 => Refused { reason },
    2 => Paused { seats, decided },
    3 => Frozen { flushes },
    4 => Page { frame, has_more },
});
wire_struct!(Position {
    partition,
    database,
    token,
    key
});
wire_struct!(Piece {
    position,
    record,
    is_last,
    is_deleted
});
wire_enum!(Frame {
    0 => About { words },
    1 => Pieces { pieces },
});

/// Evaluates the answers to the pause. Returns each partition's seat and the freeze request, or an error unless every
/// partition has exactly one seat.
pub(crate) fn after_pause<N: Copy>(
    answers: impl Iterator<Item = (N, Answer)>,
    partitions: u16,
) -> Result<(Vec<N>, Step), String> {
    let (mut claims, mut all) = (vec![Vec::new(); partitions.into()], Vec::new());
    for (node, answer) in answers {
        if let Answer::Paused { seats, decided } = answer {
            all.extend(decided);
            for id in seats {
                if let Some(claims) = claims.get_mut(usize::from(id.0)) {
                    claims.push(node);
                }
            }
        }
    }
    match claims.iter().position(|nodes| nodes.len() != 1) {
        Some(id) => Err(format!("partition {id} has no undisputed seat")),
        None => Ok((claims.concat(), Step::Freeze { decided: all })),
    }
}

/// Checks that all nodes froze with the same FLUSHDB times. FLUSHDB is not a transaction, so it may have reached only
/// some nodes.
pub(crate) fn after_freeze(answers: &[Answer]) -> Result<(), String> {
    if answers.iter().all(|it| Some(it) == answers.first()) {
        Ok(())
    } else {
        Err("a FLUSHDB or FLUSHALL has not reached all nodes".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_needs_exactly_one_seat() {
        let seats = |claims: [&[u16]; 2]| {
            let answers = claims.into_iter().map(|ids| Answer::Paused {
                seats: ids.iter().copied().map(PartitionId).collect(),
                decided: Vec::new(),
            });
            after_pause(answers.enumerate(), 3)
                .ok()
                .map(|(seats, _)| seats)
        };
        assert_eq!(seats([&[1], &[0, 2]]), Some(vec![1, 0, 1]));
        assert_eq!(seats([&[1], &[0]]), None);
        assert_eq!(seats([&[1, 2], &[0, 2]]), None);
    }

    #[test]
    fn a_flush_that_has_reached_only_some_nodes_is_refused() {
        let frozen = |at: u64| Answer::Frozen {
            flushes: vec![(Database(0), Hlc(at))],
        };
        assert!(after_freeze(&[frozen(1), frozen(1)]).is_ok());
        assert!(after_freeze(&[frozen(1), frozen(2)]).is_err());
    }
}
