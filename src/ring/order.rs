//! Balances the order of owners. The first owner coordinates a partition's writes, so first
//! positions are spread like replicas. Later positions are too, because the second owner takes over
//! when the first is down.
//!
//! Swapping two owners moves no data, but it moves the seat. So the algorithm makes only the swaps
//! that balance needs, along shortest chains: a gives b its first position in one partition, b
//! gives c its first position in another, and so on up to a member that has too few.
//!
//! Each member ends up first on `1 / length` of its lists, rounded up or down. A chain always
//! exists: if no reachable member could take a position, those members together would be first more
//! often than their share of the lists allows.

#![allow(
    clippy::indexing_slicing,
    reason = "members are below `members`, partitions are places in `lists`, and all lists made \
              here have these lengths"
)]

/// Balances each position of the lists in turn. The lists must have equal lengths, and hold
/// distinct member indexes below `members`.
pub(super) fn balance(lists: &mut [Vec<u16>], members: usize) {
    let width = lists.first().map_or(0, Vec::len);
    for place in 0..width.saturating_sub(1) {
        Balance::new(lists, members, place).run();
    }
}

/// The minimum and maximum first positions for a member that is on `on` lists of length `width`.
pub(super) fn bounds(on: u32, width: usize) -> (u32, u32) {
    let width = width.max(1) as u32;
    (on / width, on.div_ceil(width))
}

struct Balance<'a> {
    lists: &'a mut [Vec<u16>],
    /// The position being balanced. Earlier positions are final.
    place: usize,
    /// For each member, the lists in which it has that position.
    first_on: Vec<Vec<u16>>,
    /// For each member, the minimum and maximum number of such lists.
    bounds: Vec<(u32, u32)>,
}

impl<'a> Balance<'a> {
    fn new(lists: &'a mut [Vec<u16>], members: usize, place: usize) -> Self {
        let mut first_on = vec![Vec::new(); members];
        let mut on = vec![0u32; members];
        let mut width = 1;
        for (partition, list) in lists.iter().enumerate() {
            let open = &list[place..];
            width = open.len();
            first_on[usize::from(open[0])].push(partition as u16);
            for member in open {
                on[usize::from(*member)] += 1;
            }
        }
        let bounds = on.iter().map(|on| bounds(*on, width)).collect();
        Self {
            lists,
            place,
            first_on,
            bounds,
        }
    }

    fn count(&self, member: usize) -> u32 {
        self.first_on[member].len() as u32
    }

    fn run(&mut self) {
        let members = 0..self.bounds.len();
        // First bring each member down to its maximum, then up to its minimum.
        for member in members.clone() {
            while self.count(member) > self.bounds[member].1
                && self.shift(&[member], |this, b| this.count(b) < this.bounds[b].1)
            {}
        }
        for member in members.clone() {
            while self.count(member) < self.bounds[member].0 {
                let spare: Vec<usize> = members
                    .clone()
                    .filter(|b| self.count(*b) > self.bounds[*b].0)
                    .collect();
                if !self.shift(&spare, |_, b| b == member) {
                    break;
                }
            }
        }
    }

    /// Moves one position along the shortest chain from a member in `from` to one that satisfies
    /// `takes`. Returns false if there is no chain.
    fn shift(&mut self, from: &[usize], takes: impl Fn(&Self, usize) -> bool) -> bool {
        // For each member reached, its predecessor and the list that links them.
        let mut came: Vec<Option<(usize, u16)>> = vec![None; self.bounds.len()];
        let mut seen = vec![false; self.bounds.len()];
        let mut queue = from.to_vec();
        for member in from {
            seen[*member] = true;
        }
        let mut at = 0;
        while at < queue.len() {
            let giver = queue[at];
            at += 1;
            for partition in &self.first_on[giver] {
                for taker in &self.lists[usize::from(*partition)][self.place + 1..] {
                    let taker = usize::from(*taker);
                    if seen[taker] {
                        continue;
                    }
                    seen[taker] = true;
                    came[taker] = Some((giver, *partition));
                    if takes(self, taker) {
                        self.swap(taker, &came);
                        return true;
                    }
                    queue.push(taker);
                }
            }
        }
        false
    }

    fn swap(&mut self, last: usize, came: &[Option<(usize, u16)>]) {
        let mut taker = last;
        while let Some((giver, partition)) = came[taker] {
            let open = &mut self.lists[usize::from(partition)][self.place..];
            let place = open.iter().position(|member| usize::from(*member) == taker);
            open.swap(0, place.unwrap_or_default());
            self.first_on[giver].retain(|p| *p != partition);
            self.first_on[taker].push(partition);
            taker = giver;
        }
    }
}
