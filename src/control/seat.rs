//! Seat driver.
//!
//! Feeds peer status, frames, timers and worker events to the seat state machines (`docs/internals/seats.md`). There is
//! one for the cluster, and one for the zone once local writes are used. Both get an input before the effects of either
//! run, and the cluster's effects run first.
//!
//! - `ranking`: turns the layouts into an input.
//! - `effects`, `zone`: wrap the two machines, and order their effects.
//! - `execute`: executes the effects.

pub(crate) mod effects;
mod execute;
mod ranking;
pub(super) mod zone;

use std::collections::BTreeSet;

use self::effects::{Act, Seating};
use self::zone::ZoneSeating;
use super::Control;
use crate::membership::{Capability, DetectorInput};
use crate::protocol::seat::Input;
use crate::types::{Actor, Hlc, NodeId, Writes};

impl Control {
    fn hlc(&self) -> Hlc {
        self.node.time().next_epoch_time()
    }

    /// The seat machine of the cluster, or that of the zone if it has started.
    fn seat_machine(&mut self, scope: Writes) -> Option<&mut Seating> {
        match scope {
            Writes::Global => Some(&mut self.seating),
            Writes::Local => self.zone.as_mut().map(|zone| &mut zone.seating),
        }
    }

    /// Starts the zone's seat machine if a policy, a session or a peer needs it.
    pub(super) fn start_zone_seats(&mut self) {
        let node = &self.node;
        if self.zone.is_some()
            || !(node.seats.is_zone_wanted() || node.keyspace.policies.load().has_local())
            || !node.routing().supports(Capability::LocalWrites)
        {
            return;
        }
        let routing = node.shared_routing();
        self.zone = Some(ZoneSeating::new(self.node.id));
        for peer in routing
            .nodes
            .iter()
            .filter(|peer| !peer.reachable && !peer.name.is_empty())
        {
            // Without a layout, the machine has no effects.
            self.step_zone_seats(&Input::BelievedDown(peer.id));
        }
        self.layouts_changed();
    }

    /// The members that the live layouts put in this node's zone.
    fn zone_members(&self) -> BTreeSet<NodeId> {
        let config = self.node.config.load();
        let all = || self.layouts.live().iter().flat_map(|it| it.members());
        let me = all().find(|member| member.id == self.node.id);
        let zone = me.map_or(config.node.zone.as_str(), |me| &*me.zone);
        let in_zone = all().filter(|member| *member.zone == *zone && !self.is_removed(member.id));
        in_zone.map(|member| member.id).collect()
    }

    /// Passes an input to the zone's seat machine, and returns that machine's effects.
    fn step_zone_seats(&mut self, input: &Input) -> Vec<Act> {
        let Some(mut zone) = self.zone.take() else {
            return Vec::new();
        };
        if matches!(input, Input::LayoutsChanged { .. }) {
            zone.members = self.zone_members();
        }
        let acts = zone.follow(self.now(), || self.hlc(), input);
        self.zone = Some(zone);
        acts
    }

    /// Passes an input to the zone's seat machine and then to the cluster's. Executes the effects of both.
    pub(super) fn step_seats(&mut self, input: Input) {
        let zone_acts = self.step_zone_seats(&input);
        self.step_cluster_seats(input, zone_acts);
    }

    /// Steps the cluster's seat machine. Executes its effects, and then those of the zone's.
    fn step_cluster_seats(&mut self, input: Input, zone_acts: Vec<Act>) {
        let (now, hlc, mut acts) = (self.now(), self.hlc(), Vec::new());
        self.seating.step(now, hlc, input, &mut acts);
        self.execute_seat_effects(Writes::Global, acts);
        self.execute_seat_effects(Writes::Local, zone_acts);
    }

    /// Lets the claims that have waited for a disputed owner go on, and publishes the routes.
    pub(super) fn disputes_changed(&mut self) {
        self.step_cluster_seats(Input::Ticked, Vec::new());
        self.publish();
    }

    /// Renews this node's claims, because the other owners may have replaced it.
    pub(super) fn reclaim_seats(&mut self) {
        self.step_cluster_seats(Input::StoodStill, Vec::new());
    }

    /// Promises that the control task will run again within `within_us`. If it missed the previous deadline, it first
    /// reports the stall to the state machine. Until then, workers do not trust their seats.
    pub(super) fn renew_stall_deadline(&mut self, within_us: u64) {
        if self.node.heartbeats().has_stalled(self.node.mono_us()) {
            self.step_seats(Input::StoodStill);
        }
        self.node
            .heartbeats()
            .set_stall_deadline(self.node.mono_us() + within_us);
    }

    /// Handles a seat frame.
    pub(super) fn seat_frame_received(&mut self, scope: Writes, from: NodeId, body: &[u8]) {
        let (now, hlc, mut acts) = (self.now(), self.hlc(), Vec::new());
        if let Some(seating) = self.seat_machine(scope) {
            seating.received(now, hlc, (from, body), &mut acts);
        }
        self.execute_seat_effects(scope, acts);
        // The next frame may be a pre-vote, which needs the new ranking.
        self.check_incumbent();
    }

    /// Handles the end of a handover: the workers have sent all writes made under the old seat.
    pub(super) fn handed_over(&mut self, scope: Writes, ticket: u64) {
        let (now, mut acts) = (self.now(), Vec::new());
        if let Some(seating) = self.seat_machine(scope) {
            seating.handed_over(now, ticket, &mut acts);
        }
        self.execute_seat_effects(scope, acts);
    }

    /// Handles the workers' seat events and the state machine's timer.
    pub(super) fn seats_ticked(&mut self) {
        let (inputs, ticket) = self.node.seats.take();
        let (mut acts, mut zone_acts) = (Vec::new(), Vec::new());
        for input in inputs {
            // Data frames do not carry the clock of epochs.
            self.node.time().observe_epoch(input.latest_epoch().hlc);
            zone_acts.extend(self.step_zone_seats(&input));
            let (now, hlc) = (self.now(), self.hlc());
            self.seating.step(now, hlc, input, &mut acts);
        }
        self.execute_seat_effects(Writes::Global, acts);
        self.execute_seat_effects(Writes::Local, zone_acts);
        self.node.seats.published(ticket);
        self.start_zone_seats();
        for scope in [Writes::Global, Writes::Local] {
            let deadline = self.seat_machine(scope).and_then(|it| it.deadline());
            if deadline.is_none_or(|due| due > self.now()) {
                continue;
            }
            let (now, hlc, mut acts) = (self.now(), self.hlc(), Vec::new());
            if let Some(seating) = self.seat_machine(scope) {
                seating.ticked(now, hlc, &mut acts);
            }
            self.execute_seat_effects(scope, acts);
        }
        if self.quorum_of_seats != self.write_quorum() {
            self.layouts_changed();
        }
        if self.reported_rebuild_version != self.node.rebuild_state().changes() {
            self.report_rebuild_state();
        }
    }

    /// Records a peer's incarnation from a handshake. A restarted peer has forgotten its promises, even if it was never
    /// marked down.
    pub(super) fn note_incarnation(&mut self, peer: NodeId, actor: Actor) {
        if let Some(index) = self.node.routing().index_of(peer) {
            self.node
                .heartbeats()
                .record_incarnation(index, actor, Hlc(0));
        }
        self.ask_for_time(peer);
        self.send_last_incarnation(peer, actor);
        self.detect(DetectorInput::Contacted(peer));
        let before = self.incarnations.insert(peer, actor);
        if before.is_some_and(|before| before != actor) {
            self.node.opinions.lock().forget(peer);
            self.detect(DetectorInput::Restarted(peer));
            self.step_seats(Input::BelievedDown(peer));
            if self.up.contains(&peer) {
                self.step_seats(Input::BelievedUp(peer));
            }
        }
    }
}
