//! Groups the replicas of each seat on few peers (`peers.rs`), by simulated annealing.
//!
//! A *slot* is one position in one partition's list of owners. Each step swaps the owners of two slots, so no load
//! changes. A swap that would break a zone rule or exceed the allowed moves is never made. Any other swap stays if it
//! lowers the cost, and otherwise with a probability that falls during the search. The search ends when no seat has a
//! stray, or after a fixed number of attempts. So it promises no optimum, but every state has valid owners.
//!
//! The arithmetic is in integers and the random numbers come from a counter, so every node gets the same result. The
//! golden tests pin it.

#![allow(
    clippy::indexing_slicing,
    reason = "members are indexes into the zones' member list, slots are indexes into `owners`, \
              and all lists made here have these lengths"
)]

use super::order::bounds;
use super::peers::{self, Peers};
use super::spread::{mix, rendezvous_score};
use super::zones::Zones;

/// The cost of a stray. The other costs are relative to it, and come from trials with 6 to 100 members.
const STRAY_COST: i64 = 100;
/// The cost of a peer beyond the wanted number, in addition to that of its strays.
const PEER_COST: i64 = 50;
/// The cost of a first position too many or too few. `order::balance` corrects those that remain.
const FIRST_COST: i64 = 200;
/// The cost of a replica that must be copied. Two moves are worth a stray, and three are not.
const MOVE_COST: i64 = 40;
/// A swap that adds this cost stays with a probability of a half, at the start of the search and at its end.
const HOT: i64 = 15;
const COLD: i64 = 5;

/// The attempts for each slot, after which a small layout rarely improves.
const ATTEMPTS_PER_SLOT: usize = 400;
/// The most attempts. They take about 0.1 s, during which the control task does nothing else.
const ATTEMPTS_MAX: usize = 600_000;
/// The attempts in each pass for a slot that adds to the cost of a seat. A slot that only costs a move gets one.
const ATTEMPTS_IF_COSTLY: usize = 16;
/// How often to draw again for a slot that is cheap to give up.
const REDRAWS: usize = 3;

/// Swaps owners between and within `lists` to leave few strays, so that at most `moves_max` replicas are not on a
/// previous owner (`kept`). The lists must be valid, of equal length, and within that limit.
pub(super) fn group(
    lists: &mut [Vec<u16>],
    kept: &[Vec<Option<u16>>],
    zones: &Zones,
    moves_max: usize,
) {
    let mut search = Search::new(lists, kept, zones, moves_max);
    if search.cost == 0 {
        return;
    }
    search.run();
    for (list, owners) in lists.iter_mut().zip(search.owners.chunks(search.width)) {
        list.copy_from_slice(owners);
    }
    spread_successors(lists, zones.of.len());
}

/// Spreads the second positions of each seat's partitions over its peers, so that they share its failover.
fn spread_successors(lists: &mut [Vec<u16>], members: usize) {
    let mut successors = vec![Peers::default(); members];
    for list in lists.iter().filter(|list| list.len() > 1) {
        successors[usize::from(list[0])].add(list[1]);
    }
    // Each swap makes the counts of one seat more even, so this ends.
    let mut has_changed = true;
    while std::mem::take(&mut has_changed) {
        for list in lists.iter_mut() {
            let successors = &mut successors[usize::from(list[0])];
            for later in 2..list.len() {
                if successors.shared(list[1]) > successors.shared(list[later]) + 1 {
                    successors.remove(list[1]);
                    successors.add(list[later]);
                    list.swap(1, later);
                    has_changed = true;
                }
            }
        }
    }
}

/// What the search knows about one member.
#[derive(Clone, Default)]
struct Holder {
    /// The slots that it holds. A swap changes which they are, but not their number.
    slots: Vec<usize>,
    /// Its peers as a seat.
    peers: Peers,
    /// The number of its first positions, and the bounds of that number.
    firsts: u32,
    firsts_min: u32,
    firsts_max: u32,
}

impl Holder {
    fn cost(&self, wanted: usize) -> i64 {
        let extra_peers = self.peers.all().len().saturating_sub(wanted);
        let unfair = self.firsts_min.saturating_sub(self.firsts)
            + self.firsts.saturating_sub(self.firsts_max);
        STRAY_COST * self.peers.strays(wanted) as i64
            + PEER_COST * extra_peers as i64
            + FIRST_COST * i64::from(unfair)
    }
}

struct Search<'a> {
    /// The owner of each slot. Partition p has the slots from `p * width` on.
    owners: Vec<u16>,
    width: usize,
    /// For each slot, its index in its owner's `Holder::slots`.
    indexes: Vec<usize>,
    holders: Vec<Holder>,
    kept: &'a [Vec<Option<u16>>],
    zones: &'a Zones,
    wanted_peers: usize,
    /// How many more replicas may move.
    spare_moves: i64,
    /// The sum of the holders' costs.
    cost: i64,
    draws: u64,
}

impl<'a> Search<'a> {
    fn new(
        lists: &[Vec<u16>],
        kept: &'a [Vec<Option<u16>>],
        zones: &'a Zones,
        moves_max: usize,
    ) -> Self {
        let width = lists.first().map_or(1, Vec::len);
        let mut search = Self {
            owners: lists.concat(),
            width,
            indexes: Vec::new(),
            holders: vec![Holder::default(); zones.of.len()],
            kept,
            zones,
            wanted_peers: peers::wanted(width),
            spare_moves: moves_max.min(lists.len() * width) as i64,
            cost: 0,
            draws: 0,
        };
        for slot in 0..search.owners.len() {
            let owner = search.owners[slot];
            let slots = &mut search.holders[usize::from(owner)].slots;
            search.indexes.push(slots.len());
            slots.push(slot);
            search.spare_moves -= i64::from(search.would_move(slot, owner));
        }
        for holder in &mut search.holders {
            (holder.firsts_min, holder.firsts_max) = bounds(holder.slots.len() as u32, width);
            search.cost += holder.cost(search.wanted_peers);
        }
        for first in (0..search.owners.len()).step_by(width) {
            search.enter(first);
        }
        search
    }

    fn run(&mut self) {
        let slots = self.owners.len();
        let all = (ATTEMPTS_PER_SLOT * slots).min(ATTEMPTS_MAX);
        let mut left = all;
        while left > 0 && self.cost > 0 {
            let temperature = COLD + (HOT - COLD) * left as i64 / all as i64;
            for slot in 0..slots {
                let attempts = if self.is_costly(slot) {
                    ATTEMPTS_IF_COSTLY
                } else {
                    self.would_move(slot, self.owners[slot]).into()
                };
                for _ in 0..attempts.min(left) {
                    left -= 1;
                    self.attempt(slot, temperature);
                }
            }
            // Looking at every slot is work too.
            left = left.saturating_sub(slots.div_ceil(ATTEMPTS_IF_COSTLY));
        }
    }

    /// Proposes a swap for `slot`, and makes it if it is allowed and accepted.
    fn attempt(&mut self, slot: usize, temperature: i64) {
        let Some(other) = self.propose(slot) else {
            return;
        };
        let (ours, theirs) = (self.owners[slot], self.owners[other]);
        let moves = i64::from(self.would_move(slot, theirs))
            + i64::from(self.would_move(other, ours))
            - i64::from(self.would_move(slot, ours))
            - i64::from(self.would_move(other, theirs));
        let is_valid = self.first_slot(slot) == self.first_slot(other)
            || (self.admits(slot, theirs) && self.admits(other, ours));
        if ours == theirs || !is_valid || moves > self.spare_moves {
            return;
        }
        let before = self.cost;
        self.swap(slot, other);
        let added = self.cost - before + MOVE_COST * moves;
        // The score is an exponentially distributed number with 32 fractional bits.
        if added << 32 <= temperature * rendezvous_score(self.draw()) as i64 {
            self.spare_moves -= moves;
        } else {
            self.swap(slot, other);
        }
    }

    /// Draws the slot to swap with. Most random swaps would be useless, so most proposals have an aim.
    fn propose(&mut self, slot: usize) -> Option<usize> {
        let first = self.first_slot(slot);
        match self.below(8) {
            // Give the partition another seat, which moves no data.
            0 if slot == first => Some(self.later_slot(first)),
            0 => Some(first),
            1 => Some(self.below(self.owners.len())),
            // Take a move back.
            2 => {
                let kept = &self.kept[slot / self.width];
                let previous = kept[self.below(kept.len())]?;
                self.slot_of(previous)
            }
            // Send the owner to a seat that has it as a peer.
            3 => {
                let seat = self.seat_near(self.owners[slot])?;
                let other = self.slot_of(seat)?;
                Some(self.first_slot(other) + self.below(self.width))
            }
            // Fetch a seat that has one of the other owners as a peer.
            _ if slot == first => {
                let later = self.later_slot(first);
                let seat = self.seat_near(self.owners[later])?;
                self.cheap_slot_of(seat, slot)
            }
            // Fetch one of the seat's busiest peers.
            _ => {
                let seat = usize::from(self.owners[first]);
                let rank = self.below(self.holders[seat].peers.all().len().min(self.wanted_peers));
                self.cheap_slot_of(self.holders[seat].peers.all()[rank].member, slot)
            }
        }
    }

    /// Draws a slot of `member`. It prefers one that already has a cost, and is a first position just if `like` is.
    fn cheap_slot_of(&mut self, member: u16, like: usize) -> Option<usize> {
        for _ in 0..REDRAWS {
            let slot = self.slot_of(member)?;
            let is_alike = slot.is_multiple_of(self.width) == like.is_multiple_of(self.width);
            if is_alike && (self.would_move(slot, member) || self.is_costly(slot)) {
                return Some(slot);
            }
        }
        self.slot_of(member)
    }

    /// Draws a partition of `member`, and returns its seat.
    fn seat_near(&mut self, member: u16) -> Option<u16> {
        let slot = self.slot_of(member)?;
        Some(self.owners[self.first_slot(slot)])
    }

    fn slot_of(&mut self, member: u16) -> Option<usize> {
        let index = self.below(self.holder(member).slots.len());
        self.holder(member).slots.get(index).copied()
    }

    /// Draws one of the slots that follow a first position. A list with a cost has some.
    fn later_slot(&mut self, first: usize) -> usize {
        first + 1 + self.below(self.width - 1)
    }

    fn draw(&mut self) -> u64 {
        self.draws += 1;
        mix(self.draws)
    }

    /// Draws a number below `limit`, or 0.
    fn below(&mut self, limit: usize) -> usize {
        (((self.draw() >> 32) * limit as u64) >> 32) as usize
    }

    fn holder(&self, member: u16) -> &Holder {
        &self.holders[usize::from(member)]
    }

    /// The first slot of the partition that has `slot`.
    fn first_slot(&self, slot: usize) -> usize {
        slot - slot % self.width
    }

    /// Whether `member` would have to copy the partition of `slot`.
    fn would_move(&self, slot: usize, member: u16) -> bool {
        !self.kept[slot / self.width].contains(&Some(member))
    }

    /// Whether another owner in `slot` could lower the cost of a holder.
    fn is_costly(&self, slot: usize) -> bool {
        let owner = self.holder(self.owners[slot]);
        let first = self.first_slot(slot);
        if slot == first {
            return owner.firsts > owner.firsts_max
                || (first + 1..first + self.width).any(|later| self.is_costly(later));
        }
        let peers = &self.holder(self.owners[first]).peers;
        let busiest_extra = peers.all().get(self.wanted_peers);
        owner.firsts < owner.firsts_min
            || busiest_extra.is_some_and(|extra| peers.shared(self.owners[slot]) <= extra.shared)
    }

    /// Whether the owners stay distinct and the zone rules hold if `member` takes `slot`.
    fn admits(&self, slot: usize, member: u16) -> bool {
        let first = self.first_slot(slot);
        let list = &self.owners[first..first + self.width];
        let (from, to) = (self.zones.of(self.owners[slot]), self.zones.of(member));
        let held = |zone| list.iter().filter(|it| self.zones.of(**it) == zone).count() as u16;
        let limits = |zone| &self.zones.all[usize::from(zone)];
        !list.contains(&member)
            && (from == to || (held(from) > limits(from).least && held(to) < limits(to).most))
    }

    fn swap(&mut self, slot: usize, other: usize) {
        let firsts = [self.first_slot(slot), self.first_slot(other)];
        let firsts = &firsts[usize::from(firsts[0] == firsts[1])..];
        for first in firsts {
            self.withdraw(*first);
        }
        self.owners.swap(slot, other);
        self.indexes.swap(slot, other);
        for slot in [slot, other] {
            self.holders[usize::from(self.owners[slot])].slots[self.indexes[slot]] = slot;
        }
        for first in firsts {
            self.enter(*first);
        }
    }

    /// Counts the partition that begins at slot `first` for its seat.
    fn enter(&mut self, first: usize) {
        let seat = &mut self.holders[usize::from(self.owners[first])];
        self.cost -= seat.cost(self.wanted_peers);
        seat.firsts += 1;
        for peer in &self.owners[first + 1..first + self.width] {
            seat.peers.add(*peer);
        }
        self.cost += seat.cost(self.wanted_peers);
    }

    /// Undoes [`Self::enter`].
    fn withdraw(&mut self, first: usize) {
        let seat = &mut self.holders[usize::from(self.owners[first])];
        self.cost -= seat.cost(self.wanted_peers);
        seat.firsts -= 1;
        for peer in &self.owners[first + 1..first + self.width] {
            seat.peers.remove(*peer);
        }
        self.cost += seat.cost(self.wanted_peers);
    }
}
