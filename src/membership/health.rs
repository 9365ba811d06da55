//! Decides when this node is *impaired*: alive, but too slow or too unreliable to hold seats.
//!
//! A node judges itself and gossips the verdict as `impaired/<node>`, so all nodes rank the owners of a partition
//! alike. Delays count only if most peers are much faster: when all nodes are slow, moving seats would gain nothing.
//!
//! | Part | Sign | Most peers |
//! |---|---|---|
//! | Timers, the commit log, cold reads | Delays in three of the last five periods | have a quarter of those delays |
//! | The flusher | Writes were slowed down in all five | are flushing half of the time at most |
//! | | Writes were stopped in three | have not slowed theirs down lately |
//!
//! A flusher is compared by its peers' spare time, and not by their delays. Under a full load, the slowest of equal
//! nodes paces the clients of all, so its peers have no delays, but they have no time to spare either.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::facts::Facts;
use super::staged::about;
use crate::types::{ColdCollect as _, MonoMs, NodeId};

const PREFIX: &str = "impaired/";

/// Delays are summed over periods of this length.
const PERIOD_MS: u64 = 1_000;

/// A period is bad if delays took this share of it.
const BAD_PERCENT: u64 = 25;

/// The number of recent periods that are kept.
const PERIODS: usize = 5;

/// The node is impaired if this many of the recent periods are bad. A pause of the whole process, however long, counts
/// as one period.
const BAD_PERIODS: usize = 3;

/// A peer whose flusher works for at most this share of the time could take twice the load.
const SPARE_PERCENT: u8 = 50;

/// A peer that reports at most this share has not been behind for [`BEHIND_MS`].
const KEEPS_UP_PERCENT: u8 = 90;

/// A flusher that has been behind reports a full load for this long. Equal flushers fall out of step, and the last of
/// them can then stop the clients, and so idle the others, for two of its flushes.
const BEHIND_MS: u64 = 12_000;

/// In each period, the reported load of the flusher falls by at most one part in this many. A stall of one node idles
/// the others, and must last for ten seconds before busy ones seem to have time to spare.
const LOAD_DECAY: u64 = 16;

/// A peer is much faster if this node's delays are this many times those of the peer's worst period.
const SLOWER_TIMES: u64 = 4;

/// A peer's report of outages counts once that peer has marked this node down this many times. The peer's count falls
/// by one per minute of uptime.
const OUTAGES: u8 = 2;

/// A peer's report counts for this long: more than the time between its probes.
const REPORT_MS: u64 = 5_000;

/// An impairment ends this long after its last sign. The time doubles with each relapse.
const RECOVERY_MS: u64 = 10_000;
const DOUBLINGS_MAX: u32 = 4;

/// After this long in good health, a new impairment does not count as a relapse.
const FORGIVE_MS: u64 = 300_000;

/// Why a node is impaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Impairment {
    /// Commits, or the fsyncs that requests wait for, are slow.
    Disk,
    /// Writes wait for its flusher, or for eviction at the disk limit.
    Flusher,
    /// Commands wait long for cold keys.
    Reads,
    /// The process is not scheduled when it is due.
    Cpu,
    /// Most peers keep losing contact with it, or its links to most have faults.
    Links,
}

impl Impairment {
    pub const ALL: [Self; 5] = [
        Self::Disk,
        Self::Flusher,
        Self::Reads,
        Self::Cpu,
        Self::Links,
    ];

    /// The value of the gossiped fact, and the label in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Flusher => "flusher",
            Self::Reads => "reads",
            Self::Cpu => "cpu",
            Self::Links => "links",
        }
    }

    /// What follows the node's name in the doctor's findings and the console's events.
    pub fn symptom(self) -> &'static str {
        match self {
            Self::Disk => "has a slow disk: commits take over 100 ms",
            Self::Flusher => "cannot keep up: writes wait for its flusher, or for eviction",
            Self::Reads => "has a slow disk: reads of keys that are not in memory take over 50 ms",
            Self::Cpu => "is short of CPU",
            Self::Links => "has been unreachable repeatedly",
        }
    }
}

/// The name and value of the gossiped fact that marks a member as impaired, or clears the mark.
pub fn impaired_fact(of: NodeId, impairment: Option<Impairment>) -> (Bytes, Bytes) {
    let value = impairment.map_or("", Impairment::name);
    (format!("{PREFIX}{of}").into(), value.into())
}

/// The members that are impaired. A reason from a later release still counts.
pub fn impaired(facts: &Facts) -> BTreeMap<NodeId, Impairment> {
    let reason = |value: &[u8]| {
        let mut all = Impairment::ALL.into_iter();
        all.find(|it| it.name().as_bytes() == value)
            .unwrap_or(Impairment::Cpu)
    };
    let all = about(facts, PREFIX.as_bytes());
    all.map(|(of, value)| (of, reason(value))).cold_collect()
}

/// How hard it is for a node to store the writes that it gets. Each level includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Strain {
    #[default]
    Idle,
    /// A flush or an eviction is running or due.
    Busy,
    /// Clients' writes wait for that.
    Behind,
    /// The copies from other nodes have taken it beyond the level at which its own writes stop.
    Overrun,
}

/// What the storage engine has shown since the last observation.
#[derive(Clone, Copy, Debug, Default)]
pub struct StorageDelays {
    /// The time during which a slow commit or fsync was awaited.
    pub log_ms: u64,
    /// The same for cold keys.
    pub read_ms: u64,
    /// The present level.
    pub strain: Strain,
}

/// The delays from one cause.
#[derive(Clone, Copy, Debug, Default)]
struct Delays {
    sum_ms: u64,
    /// The percentage of each recent period that the delays took, newest first.
    percents: [u64; PERIODS],
}

impl Delays {
    fn end_period(&mut self, length_ms: u64) {
        debug_assert!(
            length_ms >= PERIOD_MS,
            "a short period would exaggerate one delay"
        );
        self.percents.rotate_right(1);
        self.percents[0] = (std::mem::take(&mut self.sum_ms) * 100 / length_ms).min(100);
    }

    /// If the last period was bad, and at least `periods` of the recent ones, the share that so many have reached.
    fn lasting(&self, periods: usize) -> Option<u64> {
        let mut sorted = self.percents;
        sorted.sort_unstable();
        let lasting = *sorted.get(PERIODS - periods)?;
        (self.percents[0].min(lasting) >= BAD_PERCENT).then_some(lasting)
    }

    fn worst(&self) -> u64 {
        self.percents.into_iter().fold(0, u64::max)
    }
}

/// The health data in a peer's probe.
#[derive(Clone, Copy, Debug)]
pub struct Report {
    /// How often the sender has recently marked this node down. Zero while it considers this node up.
    pub outages: u8,
    /// The sender's own [`Health::delay_percent`].
    pub delay_percent: u8,
    /// The sender's own [`Health::flusher_percent`]. It is 100 for a sender of 0.9.0, which does not tell.
    pub flusher_percent: u8,
}

impl Report {
    /// As the number of outages, this says that the sender's link to this node has a fault (`link.rs`).
    pub const LINK_FAULT: u8 = 254;

    /// Likewise, for a fault that keeps the sender's requests from reaching this node.
    pub const UNREACHED: u8 = 255;
}

/// Collects this node's delays and its peers' reports, from which the control task judges the node's health. Times
/// count from the start of the process.
#[derive(Clone, Debug, Default)]
pub struct Health {
    period_began: MonoMs,
    observed: MonoMs,
    disk: Delays,
    reads: Delays,
    cpu: Delays,
    /// The time at or above each level of [`Strain`].
    busy: Delays,
    behind: Delays,
    overrun: Delays,
    flusher_percent: u64,
    /// Until then, the flusher counts as fully loaded.
    behind_until: MonoMs,
    /// When each peer last reported repeated outages of this node, or either end saw a fault of their link.
    outages: BTreeMap<NodeId, MonoMs>,
    /// When each peer last reported, and what.
    reports: BTreeMap<NodeId, (MonoMs, Report)>,
    /// The latest impairment, and when it ends or ended.
    latest: Option<(Impairment, MonoMs)>,
    relapses: u32,
}

impl Health {
    /// Records the state of the storage engine. Call it many times in a period.
    pub fn observe(&mut self, now: MonoMs, seen: StorageDelays) {
        let elapsed_ms = now.0 - std::mem::replace(&mut self.observed, now).0;
        let time_at = |level| elapsed_ms * u64::from(seen.strain >= level);
        self.disk.sum_ms += seen.log_ms;
        self.reads.sum_ms += seen.read_ms;
        self.busy.sum_ms += time_at(Strain::Busy);
        self.behind.sum_ms += time_at(Strain::Behind);
        self.overrun.sum_ms += time_at(Strain::Overrun);
    }

    /// Records how late a timer fired.
    pub fn waited_for_cpu(&mut self, ms: u64) {
        self.cpu.sum_ms += ms;
    }

    /// The percentage of this node's worst recent period that was lost to delays.
    pub fn delay_percent(&self) -> u8 {
        self.disk
            .worst()
            .max(self.reads.worst())
            .max(self.cpu.worst()) as u8
    }

    /// The percentage of the recent time in which the flusher has worked. It is 100 if that has been behind.
    pub fn flusher_percent(&self) -> u8 {
        self.flusher_percent as u8
    }

    /// Records a peer's report. Returns whether it is the first sign of a fault of the link to that peer.
    pub fn reported(&mut self, now: MonoMs, from: NodeId, report: Report) -> bool {
        self.reports.insert(from, (now, report));
        if report.outages >= Report::LINK_FAULT {
            return self.outages.insert(from, now).is_none();
        }
        // Just after a start, a report may be about the process before this one.
        if report.outages >= OUTAGES && now.0 > REPORT_MS {
            self.outages.insert(from, now);
        }
        false
    }

    /// Records that this node sees a fault of its link to a peer.
    pub fn link_failed(&mut self, now: MonoMs, peer: NodeId) {
        self.outages.insert(peer, now);
    }

    /// Whether this holds for most of the peers that have reported.
    fn most_peers(&self, holds: impl Fn(&Report) -> bool) -> bool {
        let peers = self.reports.values().filter(|(_, report)| holds(report));
        peers.count() > self.reports.len() / 2
    }

    /// Whether these delays last, and most peers are much faster.
    fn is_outlier(&self, delays: &Delays) -> bool {
        delays.lasting(BAD_PERIODS).is_some_and(|percent| {
            self.most_peers(|it| u64::from(it.delay_percent) * SLOWER_TIMES <= percent)
        })
    }

    /// Whether the flusher holds up writes that the peers could take.
    fn is_flusher_slow(&self, is_impaired: bool) -> bool {
        // Once the seats have moved, the clients may keep the peers busy. That is no reason to take the seats back.
        let stands_out = |most: u8| is_impaired || self.most_peers(|it| it.flusher_percent <= most);
        self.behind.lasting(PERIODS).is_some() && stands_out(SPARE_PERCENT)
            || self.overrun.lasting(BAD_PERIODS).is_some() && stands_out(KEEPS_UP_PERCENT)
    }

    /// Returns this node's current impairment, if any. `peers` is the number of other members.
    pub fn judge(&mut self, now: MonoMs, peers: usize) -> Option<Impairment> {
        let is_recent = |at: MonoMs| now.0 < at.0 + REPORT_MS;
        self.outages.retain(|_, at| is_recent(*at));
        self.reports.retain(|_, (at, _)| is_recent(*at));
        // One peer's report may be that peer's own fault.
        if self.outages.len() > (peers / 2).max(1) {
            self.impair(now, Impairment::Links);
        }
        if now.0 >= self.period_began.0 + PERIOD_MS {
            self.end_period(now);
        }
        self.impairment(now)
    }

    fn impairment(&self, now: MonoMs) -> Option<Impairment> {
        let lasting = self.latest.filter(|(_, until)| now < *until);
        lasting.map(|(impairment, _)| impairment)
    }

    fn end_period(&mut self, now: MonoMs) {
        let began = std::mem::replace(&mut self.period_began, now);
        let length_ms = now.0 - began.0;
        // A slow disk blocks the control task for each save. Time in which it has seen nothing shows no recovery.
        if let Some((_, until)) = self.latest.as_mut().filter(|(_, until)| began < *until) {
            until.0 += length_ms.saturating_sub(2 * PERIOD_MS);
        }
        let (waits, levels) = (
            [&mut self.disk, &mut self.reads, &mut self.cpu],
            [&mut self.busy, &mut self.behind, &mut self.overrun],
        );
        for delays in waits.into_iter().chain(levels) {
            delays.end_period(length_ms);
        }
        if self.behind.lasting(1).is_some() {
            self.behind_until = MonoMs(now.0 + BEHIND_MS);
        }
        let load = if now < self.behind_until {
            100
        } else {
            self.busy.percents.iter().sum::<u64>() / PERIODS as u64
        };
        self.flusher_percent = load.max(self.flusher_percent * (LOAD_DECAY - 1) / LOAD_DECAY);
        // Causes come before their effects: without CPU all is slow, and a flusher that is behind delays the commits.
        let signs = [
            (Impairment::Cpu, self.is_outlier(&self.cpu)),
            (
                Impairment::Flusher,
                self.is_flusher_slow(self.impairment(now).is_some()),
            ),
            (Impairment::Disk, self.is_outlier(&self.disk)),
            (Impairment::Reads, self.is_outlier(&self.reads)),
        ];
        if let Some((reason, _)) = signs.into_iter().find(|(_, holds)| *holds) {
            self.impair(now, reason);
        }
    }

    fn impair(&mut self, now: MonoMs, mut impairment: Impairment) {
        match self.latest {
            // The first reason stays, because each change is written to every member's disk.
            Some((first, until)) if now < until => impairment = first,
            Some((_, ended)) if now.0 < ended.0 + FORGIVE_MS => self.relapses += 1,
            _ => self.relapses = 0,
        }
        let recovery_ms = RECOVERY_MS << self.relapses.min(DOUBLINGS_MAX);
        self.latest = Some((impairment, MonoMs(now.0 + recovery_ms)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(health: &mut Health, at_ms: u64, from: u128, outages: u8, delay_percent: u8) {
        let report = Report {
            outages,
            delay_percent,
            flusher_percent: 0,
        };
        health.reported(MonoMs(at_ms), NodeId(from), report);
    }

    /// The seconds in which the node is impaired, if its disk is slow in the given ones.
    fn impaired_seconds(is_slow: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut health = Health::default();
        let seconds = (1..100).filter(|second| {
            health.disk.sum_ms += if is_slow(*second) { 300 } else { 200 };
            report(&mut health, second * 1_000, 1, 0, 0);
            health.judge(MonoMs(second * 1_000), 2).is_some()
        });
        seconds.collect()
    }

    #[test]
    fn three_slow_seconds_impair_and_a_relapse_lasts_twice_as_long() {
        assert_eq!(impaired_seconds(|second| second % 10 < 2), [0; 0]);
        let twice = impaired_seconds(|second| matches!(second, 1..=4 | 41..=43));
        assert_eq!(twice, (3..14).chain(43..63).collect::<Vec<u64>>());
    }

    /// Runs three nodes that exchange reports. `strain` gives the level of a node at a time, from the nodes that are
    /// impaired. Returns the seconds at whose end each node is impaired.
    fn strained(strain: impl Fn(usize, u64, [bool; 3]) -> Strain) -> [Vec<u64>; 3] {
        let (mut nodes, mut seconds) = <([Health; 3], [Vec<u64>; 3])>::default();
        let mut are_impaired = [false; 3];
        for now in (1..=1_000).map(|step| MonoMs(step * 100)) {
            let reports = nodes.each_ref().map(|it| Report {
                outages: 0,
                delay_percent: it.delay_percent(),
                flusher_percent: it.flusher_percent(),
            });
            for (index, node) in nodes.iter_mut().enumerate() {
                let strain = strain(index, now.0 - 100, are_impaired);
                node.observe(
                    now,
                    StorageDelays {
                        strain,
                        ..StorageDelays::default()
                    },
                );
                for peer in (0..3).filter(|it| *it != index) {
                    node.reported(now, NodeId(peer as u128), reports[peer]);
                }
                are_impaired[index] = node.judge(now, 2) == Some(Impairment::Flusher);
                if are_impaired[index] && now.0.is_multiple_of(1_000) {
                    seconds[index].push(now.0 / 1_000);
                }
            }
        }
        seconds
    }

    #[test]
    fn a_flusher_that_is_behind_counts_only_if_the_peers_have_time_to_spare() {
        use Strain::{Behind, Busy, Idle, Overrun};
        // Node 0 is at this level from the 20th second on, and the others flush for this share of each second.
        let first_second = |level, busy_percent: u64| {
            let [first, second, third] = strained(|node, ms, _| match node {
                0 if ms >= 20_000 => level,
                _ if ms % 1_000 < busy_percent * 10 => Busy,
                _ => Idle,
            });
            assert!(second.is_empty() && third.is_empty());
            first.first().copied()
        };
        assert_eq!(first_second(Busy, 0), None);
        assert_eq!(first_second(Behind, 50), Some(25));
        assert_eq!(first_second(Behind, 60), None);
        assert_eq!(first_second(Overrun, 90), Some(23));
        assert_eq!(first_second(Overrun, 100), None);
    }

    #[test]
    fn equal_flushers_impair_nothing_at_once_or_in_turn() {
        let nobody = <[Vec<u64>; 3]>::default();
        assert_eq!(strained(|_, _, _| Strain::Overrun), nobody);
        // Each stalls for eight seconds in its turn, which idles the others.
        let in_turn = strained(|node, ms, _| match ms % 15_000 {
            0..7_000 => Strain::Busy,
            _ if ms / 15_000 % 3 == node as u64 => Strain::Behind,
            _ => Strain::Idle,
        });
        assert_eq!(in_turn, nobody);
        // All fall behind, and the last to catch up stops the clients until this time.
        let last = |until_ms| {
            strained(|node, ms, _| match node {
                _ if ms < 8_000 => Strain::Overrun,
                2 if ms < until_ms => Strain::Overrun,
                _ => Strain::Idle,
            })
        };
        assert_eq!(last(20_000), nobody);
        assert_eq!(last(30_000)[2].first(), Some(&22));
    }

    #[test]
    fn a_slow_flusher_stays_impaired_while_its_peers_take_a_full_load_and_then_recovers() {
        let seconds = strained(|node, ms, are_impaired| match (node, are_impaired[0]) {
            _ if ms >= 60_000 => Strain::Busy,
            (0, true) => Strain::Overrun,
            (0, false) | (_, true) => Strain::Behind,
            (_, false) => Strain::Idle,
        });
        assert_eq!(seconds, [(5..70).collect(), vec![], vec![]]);
    }

    #[test]
    fn a_blocked_control_task_sees_no_recovery() {
        let mut health = Health::default();
        health.impair(MonoMs(0), Impairment::Disk);
        let seconds = (30..60).filter(|it| health.judge(MonoMs(it * 1_000), 2).is_some());
        assert_eq!(seconds.max(), Some(37));
    }

    #[test]
    fn one_long_pause_impairs_nothing() {
        let mut health = Health::default();
        health.waited_for_cpu(60_000);
        for second in 60..70 {
            report(&mut health, second * 1_000, 1, 0, 0);
            assert_eq!(health.judge(MonoMs(second * 1_000), 2), None);
        }
    }

    #[test]
    fn delays_count_only_if_most_peers_are_much_faster() {
        let verdict = |peer_percents: &[u8]| {
            let mut health = Health::default();
            (1..30).find_map(|second| {
                health.waited_for_cpu(800);
                for (from, percent) in (0..).zip(peer_percents) {
                    report(&mut health, second * 1_000, from, 0, *percent);
                }
                health.judge(MonoMs(second * 1_000), peer_percents.len())
            })
        };
        assert_eq!(verdict(&[0, 20]), Some(Impairment::Cpu));
        assert_eq!(verdict(&[0, 0, 0, 90]), Some(Impairment::Cpu));
        assert_eq!(verdict(&[30, 30]), None);
        assert_eq!(verdict(&[0, 80]), None);
        assert_eq!(verdict(&[]), None);
    }

    #[test]
    fn a_majority_must_report_repeated_outages() {
        let verdict = |at_ms: u64, outages: &[u8], peers: usize| {
            let mut health = Health::default();
            for (from, outages) in (0..).zip(outages) {
                report(&mut health, at_ms, from, *outages, 0);
            }
            health.judge(MonoMs(at_ms), peers)
        };
        assert_eq!(verdict(9_000, &[2, 2], 2), Some(Impairment::Links));
        assert_eq!(verdict(9_000, &[2, 1], 2), None);
        assert_eq!(verdict(9_000, &[9], 1), None);
        assert_eq!(verdict(9_000, &[9, 9], 4), None);
        assert_eq!(verdict(1_000, &[9, 9], 2), None, "just started");
        let faults = [Report::LINK_FAULT; 2];
        assert_eq!(verdict(1_000, &faults, 2), Some(Impairment::Links));
    }

    #[test]
    fn a_faulty_link_counts_once_whichever_end_sees_it() {
        let mut health = Health::default();
        report(&mut health, 100, 1, Report::LINK_FAULT, 0);
        health.link_failed(MonoMs(100), NodeId(1));
        assert_eq!(health.judge(MonoMs(100), 2), None);
        health.link_failed(MonoMs(100), NodeId(2));
        assert_eq!(health.judge(MonoMs(100), 2), Some(Impairment::Links));
    }
}
