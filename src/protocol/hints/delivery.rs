//! Delivers hints to their owners.
//!
//! Each recipient has a send window. Delivery starts, or resumes after a failure, at startup, when
//! an owner is marked up, when the layouts change, and on a timer. It does not depend on client
//! traffic.
//!
//! ```text
//!                 BelievedUp
//!        .------------------------------------.
//!        |   timer           Delivered        v
//!   Held ----------> Probing ----------> Flowing
//!     ^   one hint      |     a window       |
//!     '---- Failed -----+---- Failed --------'
//! ```

use super::book::{HintBook, HintId};
use super::held::{Held, Progress};
use super::lane::Pace;
use super::{Delivery, Effect, Input, Owners};
use crate::types::{Hlc, MonoMs, NodeId};

/// The interval between periodic delivery attempts. It is long compared with the cost of a refused
/// connection, and short compared with an outage. Delivery also starts as soon as an owner is
/// marked up.
pub const LOOK_PERIOD_MS: u64 = 10_000;

/// A delivery in flight. It has no timeout, because the driver always reports the result.
#[derive(Debug)]
pub(super) struct InFlight {
    to: NodeId,
    hint: HintId,
    version: u64,
    bytes: u64,
}

impl HintBook {
    /// Handles one input and appends the resulting effects.
    pub fn step(&mut self, now: MonoMs, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Started { hlc } => self.retry(now, hlc, effects),
            Input::Ticked { hlc } => {
                if self.next_retry.is_none_or(|at| at <= now) {
                    self.retry(now, hlc, effects);
                }
            }
            Input::BelievedUp(node) => {
                if let Some(lane) = self.lanes.get_mut(&node) {
                    lane.pace = Pace::Flowing;
                    self.fill(node, effects);
                }
            }
            Input::OwnersChanged(owners) => self.retarget(owners, effects),
            Input::Delivered { delivery, to } => self.delivered(delivery, to, effects),
            Input::Failed { delivery, to } => self.failed(delivery, to),
        }
        debug_assert_eq!(
            self.lanes.values().map(|lane| lane.sent).sum::<usize>(),
            self.flights.len(),
            "each delivery counts in one window"
        );
        debug_assert!(
            !self.hints.is_empty() || self.bytes == 0,
            "delivered hints free their space"
        );
    }

    /// When [`Input::Ticked`] is next due, or `None` before the start.
    pub fn deadline(&self) -> Option<MonoMs> {
        self.next_retry
    }

    fn retry(&mut self, now: MonoMs, hlc: Hlc, effects: &mut Vec<Effect>) {
        self.next_retry = Some(MonoMs(now.0 + LOOK_PERIOD_MS));
        if self.faults.drop_by_age {
            self.drop_old(hlc, effects);
        }
        self.lanes.retain(|_, lane| !lane.is_idle());
        let nodes: Vec<NodeId> = self.lanes.keys().copied().collect();
        for node in nodes {
            if let Some(lane) = self.lanes.get_mut(&node) {
                lane.pace.retry();
            }
            self.fill(node, effects);
        }
        self.raise_alarm(hlc, effects);
    }

    fn raise_alarm(&mut self, hlc: Hlc, effects: &mut Vec<Effect>) {
        let oldest_age_ms = self.oldest_age_ms(hlc);
        if oldest_age_ms < self.limits.alarm_age_ms {
            self.alarmed_at = None;
            return;
        }
        let since = |at: Hlc| hlc.wall().0.saturating_sub(at.wall().0);
        if self
            .alarmed_at
            .is_none_or(|at| since(at) >= self.limits.alarm_age_ms)
        {
            self.alarmed_at = Some(hlc);
            effects.push(Effect::Alarm { oldest_age_ms });
        }
    }

    fn retarget(&mut self, owners: Owners, effects: &mut Vec<Effect>) {
        if owners == self.owners {
            return;
        }
        self.owners = owners;
        let ids: Vec<HintId> = self.hints.keys().copied().collect();
        for id in ids {
            self.update_recipients(id, Pace::Probing, false);
            self.remove_if_delivered(id, effects);
        }
        self.lanes.retain(|_, lane| !lane.is_idle());
        let nodes: Vec<NodeId> = self.lanes.keys().copied().collect();
        for node in nodes {
            self.fill(node, effects);
        }
    }

    fn delivered(&mut self, delivery: Delivery, to: NodeId, effects: &mut Vec<Effect>) {
        let Some(flight) = self.end_delivery(delivery, to) else {
            return;
        };
        if let Some(lane) = self.lanes.get_mut(&to) {
            lane.pace.acknowledged();
        }
        if let Some(held) = self.hints.get_mut(&flight.hint) {
            let mut is_current = held.version == flight.version;
            if self.faults.delete_unconditionally {
                is_current = true;
            }
            // Ignore the reply if the node has lost the partition since, even if it has regained
            // it.
            if let Some(progress) = held.progress(to)
                && *progress == Progress::Sent(delivery)
            {
                *progress = if is_current {
                    Progress::Acknowledged
                } else {
                    Progress::Waiting
                };
                if !is_current && let Some(lane) = self.lanes.get_mut(&to) {
                    lane.waiting.insert(flight.hint);
                }
            }
        }
        self.remove_if_delivered(flight.hint, effects);
        self.fill(to, effects);
    }

    fn failed(&mut self, delivery: Delivery, to: NodeId) {
        let Some(flight) = self.end_delivery(delivery, to) else {
            return;
        };
        let Some(lane) = self.lanes.get_mut(&to) else {
            return;
        };
        lane.pace = Pace::Held;
        if let Some(held) = self.hints.get_mut(&flight.hint)
            && let Some(progress) = held.progress(to)
            && *progress == Progress::Sent(delivery)
        {
            *progress = Progress::Waiting;
            lane.waiting.insert(flight.hint);
        }
    }

    /// Ends a delivery. Returns `None` if it has already ended or went to another node.
    fn end_delivery(&mut self, delivery: Delivery, to: NodeId) -> Option<InFlight> {
        if self.flights.get(&delivery)?.to != to {
            return None;
        }
        let flight = self.flights.remove(&delivery)?;
        if let Some(lane) = self.lanes.get_mut(&to) {
            lane.complete(flight.bytes);
        }
        Some(flight)
    }

    /// Removes the hint if all its recipients have acknowledged it.
    fn remove_if_delivered(&mut self, id: HintId, effects: &mut Vec<Effect>) {
        if self.hints.get(&id).is_some_and(Held::is_delivered) {
            effects.extend(self.remove(id).map(Effect::Remove));
        }
    }

    /// Sends hints to a node until its window is full.
    fn fill(&mut self, to: NodeId, effects: &mut Vec<Effect>) {
        loop {
            let Some(lane) = self.lanes.get_mut(&to) else {
                return;
            };
            let Some(id) = lane.next() else {
                return;
            };
            let Some(held) = self.hints.get_mut(&id) else {
                lane.waiting.remove(&id);
                continue;
            };
            self.bytes -= held.join();
            let bytes = held.bytes();
            if !lane.has_room(bytes, self.limits.window_bytes) {
                return;
            }
            let delivery = Delivery(self.next_delivery);
            self.next_delivery += 1;
            lane.mark_sent(id, bytes);
            if let Some(progress) = held.progress(to) {
                *progress = Progress::Sent(delivery);
            }
            let flight = InFlight {
                to,
                hint: id,
                version: held.version,
                bytes,
            };
            self.flights.insert(delivery, flight);
            effects.push(Effect::Deliver {
                delivery,
                to,
                hint: held.hint.clone(),
            });
        }
    }

    /// Injected bug: drops old hints undelivered.
    fn drop_old(&mut self, hlc: Hlc, effects: &mut Vec<Effect>) {
        while !self.hints.is_empty() && self.oldest_age_ms(hlc) >= self.limits.alarm_age_ms {
            let Some((&id, _)) = self.hints.first_key_value() else {
                return;
            };
            effects.extend(self.remove(id).map(Effect::Remove));
        }
    }
}
