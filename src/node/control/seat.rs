//! Queues events from the workers for the seat state machine, which the control task runs.
//!
//! The events are promises in acknowledgements, writes coordinated by non-seats, and finished partition syncs. They are
//! merged, so the queue's size is bounded by the numbers of partitions and nodes. Each event gets a ticket, with which
//! a worker can check that its effect has been published.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::protocol::seat::{Epoch, Input, Message, Partitions};
use crate::types::{Hlc, NodeId, PartitionId};

#[derive(Debug, Default)]
struct News {
    /// The latest epoch that each peer has reported as its promise for a partition.
    promised: BTreeMap<(NodeId, PartitionId), Epoch>,
    /// The nodes that coordinated a write without being the seat, with the latest epoch of those writes.
    foreign: BTreeMap<(NodeId, PartitionId), Option<Epoch>>,
    /// The synced partitions, by claim and peer.
    exchanged: BTreeMap<(Hlc, NodeId), Partitions>,
    /// The last ticket issued.
    given: u64,
}

/// The pending events for the seat machine.
#[derive(Debug, Default)]
pub struct SeatNews {
    news: Mutex<News>,
    /// The last ticket that the published routing table reflects.
    taken: AtomicU64,
    wake: Notify,
    is_zone_wanted: AtomicBool,
}

impl SeatNews {
    /// Adds an event with `put`, wakes the control task and returns the event's ticket.
    fn give(&self, put: impl FnOnce(&mut News)) -> u64 {
        let mut news = self.news.lock();
        put(&mut news);
        news.given += 1;
        let ticket = news.given;
        drop(news);
        self.wake.notify_one();
        ticket
    }

    /// Queues the promises in an acknowledgement by `from`. The acknowledgement counts only once the ticket is
    /// published.
    pub fn promised(&self, from: NodeId, notices: &[(PartitionId, Epoch)]) -> u64 {
        self.give(|news| {
            for (partition, epoch) in notices {
                let known = news.promised.entry((from, *partition)).or_insert(*epoch);
                *known = (*known).max(*epoch);
            }
        })
    }

    /// Reports that this node has applied writes which `from` coordinated without being the seat.
    pub fn wrote_foreign(&self, from: NodeId, writes: &[(PartitionId, Option<Epoch>)]) -> u64 {
        self.give(|news| {
            for (partition, epoch) in writes {
                let known = news.foreign.entry((from, *partition)).or_insert(*epoch);
                *known = (*known).max(*epoch);
            }
        })
    }

    /// Reports that a partition's sync with a peer, which the seat claim `claim` needed, has finished.
    pub fn exchanged(&self, claim: Hlc, partition: PartitionId, with: NodeId) -> u64 {
        self.give(|news| {
            let partitions = news.exchanged.entry((claim, with)).or_default();
            partitions.insert(partition);
        })
    }

    /// Asks the control task to start the seat machine of this node's zone.
    pub(crate) fn want_zone(&self) {
        self.is_zone_wanted.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    pub(crate) fn is_zone_wanted(&self) -> bool {
        self.is_zone_wanted.load(Ordering::Relaxed)
    }

    /// Takes all events, with the ticket to pass to [`Self::published`].
    pub fn take(&self) -> (Vec<Input>, u64) {
        let mut news = self.news.lock();
        let mut inputs = Vec::new();
        if self.is_published(news.given) {
            return (inputs, news.given);
        }
        let mut told: BTreeMap<NodeId, BTreeMap<Epoch, Partitions>> = BTreeMap::new();
        for ((from, partition), epoch) in std::mem::take(&mut news.promised) {
            let promises = told.entry(from).or_default();
            promises.entry(epoch).or_default().insert(partition);
        }
        for (from, promises) in told {
            let promises = promises.into_iter().collect();
            inputs.push(Input::Received {
                from,
                message: Message::Promised { promises },
            });
        }
        for ((from, partition), epoch) in std::mem::take(&mut news.foreign) {
            inputs.push(Input::WroteForeign {
                partition,
                epoch,
                from,
            });
        }
        for ((claim, with), partitions) in std::mem::take(&mut news.exchanged) {
            inputs.push(Input::Exchanged {
                claim,
                partitions,
                with,
            });
        }
        (inputs, news.given)
    }

    /// Records that the workers' view reflects all events up to this ticket.
    pub fn published(&self, ticket: u64) {
        self.taken.fetch_max(ticket, Ordering::Release);
    }

    /// Whether the workers' view reflects this ticket.
    pub fn is_published(&self, ticket: u64) -> bool {
        self.taken.load(Ordering::Acquire) >= ticket
    }

    /// Waits until there is something to take.
    pub async fn some(&self) {
        self.wake.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_merged_and_a_ticket_covers_earlier_ones() {
        let news = SeatNews::default();
        let (from, p) = (NodeId(2), PartitionId(3));
        let epoch = |hlc| Epoch {
            hlc: Hlc(hlc),
            node: NodeId(3),
        };
        news.promised(from, &[(p, epoch(7))]);
        news.promised(from, &[(p, epoch(5)), (PartitionId(4), epoch(7))]);
        let last = news.wrote_foreign(from, &[(p, None)]);
        let (inputs, ticket) = news.take();
        assert_eq!(ticket, last);
        let partitions = [p, PartitionId(4)].into_iter().collect();
        let message = Message::Promised {
            promises: vec![(epoch(7), partitions)],
        };
        assert_eq!(
            inputs,
            [
                Input::Received { from, message },
                Input::WroteForeign {
                    partition: p,
                    epoch: None,
                    from
                }
            ]
        );
        assert!(!news.is_published(1));
        news.published(ticket);
        assert!(news.is_published(1));
        assert_eq!(news.take().0, []);
    }
}
