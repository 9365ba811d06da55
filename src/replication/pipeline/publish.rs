//! Waits until other nodes have the messages that a script or transaction published.
//!
//! As with PUBLISH, the reply waits for delivery. This keeps a client's messages in order, and stops it from publishing
//! faster than the nodes receive.

use super::{Item, PendingReplies, Span};
use crate::replication::data_plane::DataPlane;
use crate::replication::link::in_flight::Standing;

impl PendingReplies {
    /// Whether every recipient has answered or gone. `last` means that the time is up.
    pub(super) fn is_publish_done(&mut self, plane: &mut DataPlane, last: bool) -> bool {
        while let Some((to, number)) = self.told.pop() {
            if plane.take_answer(to, number, last) == Standing::Waiting {
                self.told.push((to, number));
                return false;
            }
        }
        true
    }

    /// If the last request, at `asked_from`, published to other nodes, moves it to its own batch. The other replies
    /// then need not wait for delivery.
    pub fn part_told(&mut self, asked_from: usize) -> Option<Self> {
        if self.told.is_empty() {
            return None;
        }
        let is_its = |item: &mut Item| item.span.asked_from == asked_from;
        let item = self.items.pop_if(is_its).map(|item| Item {
            span: Span {
                from: 0,
                to: item.span.to - item.span.from,
                ..Span::default()
            },
            ..item
        });
        Some(Self {
            items: item.into_iter().collect(),
            told: std::mem::take(&mut self.told),
            ..Self::default()
        })
    }
}
