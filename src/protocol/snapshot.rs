//! A snapshot of a cluster at one instant: its messages, and the coordinator's decisions.
//!
//! The coordinator first runs a *catch-up* on all reachable nodes, in three rounds: survey, check and sync. Each seat
//! then has every write that was acknowledged before, as long as fewer than W nodes are unreachable. Such a write is on
//! a reachable node: in a hint, which the survey waits for, or on an owner, from which the sync fetches it. Beside an
//! unreachable node, one that has lost data counts as missing too, until that is settled (`membership::losses`). A
//! second survey then finds the losses during the catch-up. A mirror needs only the catch-up.
//!
//! Four more rounds follow: pause, check, freeze and resume. So every node freezes its partitions while no node starts
//! a write or decides a transaction. `docs/internals/backups.md` has the argument.
//!
//! [`Frame`] is also the content of a backup, frozen by `tests/fixtures/backup-v2` and `backup-v3`.

use super::saved_floors::{NamedFloor, SavedFloors};
use super::transaction::TransactionId;
use crate::types::{Database, Hlc, NodeId, PartitionId, Token};
use crate::version::wire::codec::{self, wire_enum, wire_struct};

/// A request to one node. It travels with the snapshot's ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Asks for the node's seats. Refused while it holds a hint for one of the nodes that take part.
    Survey { up: Vec<NodeId> },
    /// The seats fetch what the other owners among `up` have. If it `spreads`, they also pass that on, so that every
    /// majority of the owners has it.
    Sync {
        seats: Vec<NodeId>,
        up: Vec<NodeId>,
        spreads: bool,
    },
    /// Holds writes and decisions back, for at most this long.
    Pause { lease_ms: u64 },
    /// Names the seat of each partition. Refused if the node has yet to deliver a write to its seat.
    Check { seats: Vec<NodeId> },
    /// Waits until these transactions are resolved here, then freezes the partitions of which the node is the seat.
    Freeze { decided: Vec<TransactionId> },
    /// Ends the pause. Refused if the pause has ended already, or if a seat has moved.
    Resume,
    /// Asks for the floors of the frozen partitions.
    Floors,
    /// Follows a restore and a catch-up. The seats adopt the backup's floors.
    Adopt {
        seats: Vec<NodeId>,
        floors: SavedFloors,
    },
    /// Reads the next page of a frozen partition.
    Read { partition: PartitionId },
    /// Renews the lease of the frozen partitions.
    Renew,
    /// Ends the pause and drops the frozen partitions.
    Release,
}

/// A node's reply to a `Step`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Done,
    Refused {
        reason: String,
    },
    /// The partitions of which the node is the seat.
    Surveyed {
        seats: Vec<PartitionId>,
        /// The members that the node knows to be rebuilding, or to have an unsettled loss.
        losses: Vec<String>,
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
    Floors {
        floors: Vec<(PartitionId, NamedFloor)>,
    },
    /// An encoded [`Frame::Pieces`].
    Page {
        frame: Box<[u8]>,
        has_more: bool,
    },
}

/// A key and its place in a snapshot. Snapshots list their keys in this order, which is that of the LSM tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    pub partition: PartitionId,
    pub database: Database,
    pub token: Token,
    pub key: Box<[u8]>,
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
pub struct Piece {
    pub position: Position,
    pub record: Box<[u8]>,
    pub is_last: bool,
    /// In an incremental backup: the key was deleted after the base was taken.
    pub is_deleted: bool,
}

/// The unit of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// Metadata, or a command to replay.
    About {
        words: Vec<Box<[u8]>>,
    },
    Pieces {
        pieces: Vec<Piece>,
    },
}

impl Frame {
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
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
    7 => Survey { up },
    8 => Sync { seats, up, spreads },
    9 => Floors {},
    10 => Adopt { seats, floors },
});
wire_enum!(Answer {
    0 => Done {},
    1 => Refused { reason },
    2 => Paused { seats, decided },
    3 => Frozen { flushes },
    4 => Page { frame, has_more },
    5 => Surveyed { seats, losses },
    6 => Floors { floors },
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

/// Each partition's seat, from the answers of `nodes` to the survey or the pause. Fails unless each has exactly one.
pub fn seats_in<N: Copy>(
    nodes: &[N],
    answers: &[Answer],
    partitions: u16,
) -> Result<Vec<N>, String> {
    let mut claims = vec![Vec::new(); partitions.into()];
    for (node, answer) in nodes.iter().zip(answers) {
        if let Answer::Surveyed { seats, .. } | Answer::Paused { seats, .. } = answer {
            for id in seats {
                if let Some(claims) = claims.get_mut(usize::from(id.0)) {
                    claims.push(*node);
                }
            }
        }
    }
    match claims.iter().position(|nodes| nodes.len() != 1) {
        Some(id) => Err(format!("partition {id} has no undisputed seat")),
        None => Ok(claims.concat()),
    }
}

/// Checks the answers to a survey. Fails if each of a write's `w` copies may be lost or on a node that is `down`. With
/// no node down, every copy that still exists can be fetched.
pub fn after_survey(answers: &[Answer], down: &[String], w: u8) -> Result<(), String> {
    let mut lost: Vec<&str> = Vec::new();
    for answer in answers {
        if let Answer::Surveyed { losses, .. } = answer {
            for name in losses {
                if !lost.contains(&name.as_str()) && !down.contains(name) {
                    lost.push(name);
                }
            }
        }
    }
    if down.is_empty() || lost.is_empty() || down.len() + lost.len() < usize::from(w) {
        return Ok(());
    }
    Err(format!(
        "too many nodes are unreachable or have lost data: {} (unreachable), {} (lost data)",
        down.join(", "),
        lost.join(", ")
    ))
}

/// The freeze request that follows from the answers to the pause.
pub fn after_pause(answers: Vec<Answer>) -> Step {
    let decided = answers.into_iter().flat_map(|answer| match answer {
        Answer::Paused { decided, .. } => decided,
        _ => Vec::new(),
    });
    Step::Freeze {
        decided: decided.collect(),
    }
}

/// Checks that all nodes froze with the same FLUSHDB times. FLUSHDB is not a transaction, so it may have reached only
/// some nodes.
pub fn after_freeze(answers: &[Answer]) -> Result<(), String> {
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
            let answers = claims.map(|ids| Answer::Paused {
                seats: ids.iter().copied().map(PartitionId).collect(),
                decided: Vec::new(),
            });
            seats_in(&[0, 1], &answers, 3).ok()
        };
        assert_eq!(seats([&[1], &[0, 2]]), Some(vec![1, 0, 1]));
        assert_eq!(seats([&[1], &[0]]), None);
        assert_eq!(seats([&[1, 2], &[0, 2]]), None);
    }

    #[test]
    fn a_node_that_has_lost_data_counts_once_against_w_beside_an_unreachable_one() {
        let names = |text: &str| Vec::from_iter(text.chars().map(String::from));
        let check = |reported: [&str; 2], down: &str, w| {
            let answers = reported.map(|it| Answer::Surveyed {
                seats: Vec::new(),
                losses: names(it),
            });
            after_survey(&answers, &names(down), w)
        };
        let reason = check(["", "b"], "c", 2).unwrap_err();
        assert!(reason.ends_with(": c (unreachable), b (lost data)"));
        assert!(check(["", "c"], "c", 2).is_ok());
        assert!(check(["b", "b"], "c", 3).is_ok());
        assert!(check(["a", "b"], "c", 3).is_err());
        assert!(check(["a", "b"], "", 2).is_ok());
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
