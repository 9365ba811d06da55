//! Computes each member's quota of replicas. Quotas are proportional to capacity, within the limits
//! of zones and of one replica per node and partition. Integer arithmetic makes them equal on every
//! machine.
//!
//! Replicas are dealt one at a time to the member with the greatest `capacity / (dealt + 1/2)`,
//! skipping full members (the Webster or Sainte-Laguë method). For equal members this matches the
//! largest remainder method. Unlike that method, a join never raises another member's quota and a
//! leave never lowers one. So quotas force no move between remaining members.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use super::Member;
use super::zones::Zones;

/// A member in the queue for its next replica.
#[derive(PartialEq, Eq)]
struct Candidate {
    capacity: u32,
    dealt: u32,
    /// Whether it already holds more than it was dealt. It then wins ties, so that ties move no
    /// data.
    holds_more: bool,
    member: u16,
}

impl Ord for Candidate {
    /// The greatest candidate gets the next replica.
    fn cmp(&self, other: &Self) -> Ordering {
        let ours = u64::from(self.capacity) * u64::from(2 * other.dealt + 1);
        let theirs = u64::from(other.capacity) * u64::from(2 * self.dealt + 1);
        ours.cmp(&theirs)
            .then(self.holds_more.cmp(&other.holds_more))
            .then(other.member.cmp(&self.member))
    }
}

impl PartialOrd for Candidate {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The quota of each member: they add up to `partitions * replicas`, and none is above `partitions`.
///
/// `held` is each member's current load. It only breaks ties, so that loads that are already
/// proportional equal their quotas.
pub(super) fn quotas(
    members: &[Member],
    zones: &Zones,
    partitions: u16,
    replicas: u16,
    held: &[u32],
) -> Vec<u32> {
    let mut deal = Deal {
        members,
        zones,
        partitions: partitions.into(),
        held,
        dealt: vec![0; members.len()],
        room: vec![0; zones.all.len()],
    };
    let all = u32::from(partitions) * u32::from(replicas);
    let mut left = all;
    // First deal each zone's minimum among its own members.
    for (place, zone) in zones.all.iter().enumerate() {
        let least = u32::from(zone.least) * u32::from(partitions);
        if let Some(room) = deal.room.get_mut(place) {
            *room = least;
        }
        left -= deal.run(&zone.members, least);
    }
    for (room, zone) in deal.room.iter_mut().zip(&zones.all) {
        *room = u32::from(zone.most - zone.least) * u32::from(partitions);
    }
    let everyone: Vec<u16> = (0..members.len() as u16).collect();
    deal.run(&everyone, left);
    deal.dealt
}

/// The state of dealing replicas to members. `dealt` becomes the quotas.
struct Deal<'a> {
    members: &'a [Member],
    zones: &'a Zones,
    partitions: u32,
    held: &'a [u32],
    dealt: Vec<u32>,
    /// How much each zone may still be dealt.
    room: Vec<u32>,
}

impl Deal<'_> {
    fn candidate(&self, member: u16) -> Option<Candidate> {
        let place = usize::from(member);
        let dealt = *self.dealt.get(place)?;
        (dealt < self.partitions).then_some(Candidate {
            capacity: self.members.get(place)?.capacity.thousandths(),
            dealt,
            holds_more: self.held.get(place).is_some_and(|held| *held > dealt),
            member,
        })
    }

    /// Deals up to `count` replicas among these members, and returns how many it dealt.
    fn run(&mut self, among: &[u16], count: u32) -> u32 {
        let mut queue: BinaryHeap<Candidate> =
            among.iter().filter_map(|m| self.candidate(*m)).collect();
        let mut done = 0;
        while done < count {
            let Some(Candidate { member, .. }) = queue.pop() else {
                break;
            };
            let Some(room) = self.room.get_mut(usize::from(self.zones.of(member))) else {
                continue;
            };
            // A full zone takes no more: its members leave the queue.
            if *room == 0 {
                continue;
            }
            *room -= 1;
            done += 1;
            if let Some(dealt) = self.dealt.get_mut(usize::from(member)) {
                *dealt += 1;
            }
            queue.extend(self.candidate(member));
        }
        done
    }
}
