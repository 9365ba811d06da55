//! Keeps the commands of a pipeline in order across nodes.
//!
//! What later commands of a pass must not overtake: a connection reads what it has written before, and nothing that it
//! writes afterwards.

use std::collections::BTreeSet;

use smallvec::SmallVec;

use super::Settled;
use crate::node::replication::routing_table::NodeIndex;
use crate::types::{PartitionId, Token};

/// A write waits for the reads of a pass where there are more than so many: then nobody looks which they are.
const MOST_READS: usize = 1_024;

/// Where the commands on a partition have gone.
#[derive(Debug)]
struct Followed {
    partition: PartitionId,
    to: NodeIndex,
    /// The last write among them, by its number there; 0: none.
    written: u64,
}

/// See the module's head.
#[derive(Debug, Default)]
pub(crate) struct Order {
    /// Keys whose reads other owners have yet to confirm.
    reads: SmallVec<[Token; 16]>,
    /// By partition: where commands of the pass have gone. Later ones follow them there, or wait.
    followed: SmallVec<[Followed; 4]>,
    /// A request is made anew later.
    postpones: bool,
    /// Where the keys of such requests are.
    postponed: BTreeSet<PartitionId>,
    /// Those of one of them may be anywhere.
    postpones_unseen: bool,
    /// Writes of these were not run where they had gone, or not here: they are made anew, and no later one runs before them.
    refused: BTreeSet<PartitionId>,
    /// The same holds for every partition.
    pub(super) refuses_all: bool,
}

impl Order {
    /// Other owners are asked about a key that was read.
    pub(in crate::replication) fn reads(&mut self, key: Token) {
        self.reads.push(key);
    }

    /// Does a read of this key wait? A write that overtook it would be what the others compare with, and the client
    /// would read what it has written afterwards.
    pub(in crate::replication) fn may_be_reading(&self, key: impl FnOnce() -> Token) -> bool {
        self.reads.len() > MOST_READS || !self.reads.is_empty() && self.reads.contains(&key())
    }

    fn find(&self, partition: PartitionId) -> Result<usize, usize> {
        let followed = &self.followed;
        followed.binary_search_by_key(&partition, |followed| followed.partition)
    }

    /// Where commands on this partition have gone.
    pub(in crate::replication) fn followed(&self, partition: PartitionId) -> Option<NodeIndex> {
        let place = self.find(partition).ok()?;
        self.followed.get(place).map(|followed| followed.to)
    }

    /// One has gone there; `written`: its number, if it writes, or 0.
    pub(in crate::replication) fn follow(
        &mut self,
        partition: PartitionId,
        to: NodeIndex,
        written: u64,
    ) {
        match self.find(partition) {
            Ok(place) => {
                if let Some(followed) = self.followed.get_mut(place) {
                    followed.written = followed.written.max(written);
                }
            }
            Err(place) => {
                let followed = Followed {
                    partition,
                    to,
                    written,
                };
                self.followed.insert(place, followed);
            }
        }
    }

    /// Has a write of these gone to where a read of them went, behind it?
    pub(super) fn is_overtaken(&self, read: u64, partitions: &[PartitionId]) -> bool {
        let mut places = partitions.iter().filter_map(|at| self.find(*at).ok());
        places.any(|place| {
            let followed = self.followed.get(place);
            followed.is_some_and(|followed| followed.written > read)
        })
    }

    /// A request is made anew later, with keys in these partitions. None: they may be anywhere.
    pub(in crate::replication) fn postpone(&mut self, partitions: &[PartitionId]) {
        self.postpones = true;
        self.postpones_unseen |= partitions.is_empty();
        self.postponed.extend(partitions);
    }

    /// Is there one? What reads must not run before it.
    pub(in crate::replication) fn postpones(&self) -> bool {
        self.postpones
    }

    /// Is there one that may have keys in these partitions? What writes there must not run before it.
    pub(in crate::replication) fn has_postponed(&self, partitions: &[PartitionId]) -> bool {
        let mut partitions = partitions.iter();
        self.postpones_unseen || partitions.any(|partition| self.postponed.contains(partition))
    }

    /// A write of these is not run here.
    pub(in crate::replication) fn refuse(&mut self, partitions: &[PartitionId]) {
        self.refused.extend(partitions);
    }

    /// Has one been refused?
    pub(in crate::replication) fn has_refused(&self, partitions: &[PartitionId]) -> bool {
        let mut refused = partitions.iter();
        self.refuses_all
            || !self.refused.is_empty() && refused.any(|partition| self.refused.contains(partition))
    }

    /// How a command on these came out that another node was sent. Whatever read them behind a write that was not run is
    /// made anew, behind that write; nothing else is, or it would show what was written behind it.
    pub(super) fn kept(
        &mut self,
        (write, partitions): (bool, &[PartitionId]),
        settled: Settled,
    ) -> Settled {
        match settled {
            Settled::Retry if write => {
                self.refuse(partitions);
                Settled::Retry
            }
            Settled::Reply(_) if !write && self.has_refused(partitions) => Settled::Retry,
            settled => settled,
        }
    }

    /// For commands that came with these, and run once these are done.
    pub(super) fn successor(&mut self) -> Self {
        Self {
            refused: std::mem::take(&mut self.refused),
            refuses_all: self.refuses_all,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_is_followed_to_where_its_first_command_went() {
        let mut order = Order::default();
        for (partition, to) in [(7, 1), (3, 2), (5, 1), (3, 1)] {
            order.follow(PartitionId(partition), NodeIndex(to), 0);
        }
        let followed = [3, 5, 7, 4].map(|partition| order.followed(PartitionId(partition)));
        let to = |to| Some(NodeIndex(to));
        assert_eq!(followed, [to(2), to(1), to(1), None]);
    }

    #[test]
    fn a_write_waits_for_what_is_made_anew_where_its_keys_are() {
        let mut order = Order::default();
        let waits = |order: &Order| [7, 3].map(|of| order.has_postponed(&[PartitionId(of)]));
        assert_eq!(waits(&order), [false, false]);
        order.postpone(&[PartitionId(7), PartitionId(5)]);
        assert_eq!(waits(&order), [true, false]);
        order.postpone(&[]);
        assert_eq!(waits(&order), [true, true], "that may have any key");
    }

    #[test]
    fn what_read_behind_a_refused_write_is_made_anew() {
        let mut order = Order::default();
        let reply = || Settled::Reply(b"$-1\r\n".as_slice().into());
        let (one, other) = ([PartitionId(7)], [PartitionId(3)]);
        assert_eq!(order.kept((false, &one), reply()), reply(), "before it");
        assert_eq!(order.kept((true, &one), Settled::Retry), Settled::Retry);
        assert_eq!(order.kept((false, &one), reply()), Settled::Retry);
        assert_eq!(order.kept((true, &one), reply()), reply(), "it has written");
        assert_eq!(order.kept((false, &other), reply()), reply());
        let next = order.successor();
        let refused = [7, 3].map(|partition| next.has_refused(&[PartitionId(partition)]));
        assert_eq!(refused, [true, false]);
    }
}
