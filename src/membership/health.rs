//! Decides when this node is *impaired*: alive, but too slow or too unreliable to hold seats.
//!
//! A node judges itself and gossips the verdict as `impaired/<node>`, so all nodes rank the owners of a partition alike.
//! Delays count only if most peers are much faster: when all nodes are slow, moving seats would gain nothing.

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

/// The node is impaired if this many of the recent periods are bad. One stall, however long, counts as one period.
const BAD_PERIODS: usize = 3;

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
pub(crate) enum Impairment {
    /// Group commits are slow.
    Disk,
    /// The process is not scheduled when it is due.
    Cpu,
    /// Most peers keep losing contact with it, or its links to most have faults.
    Links,
}

/// The name and value of the gossiped fact that marks a member as impaired, or clears the mark.
pub(crate) fn impaired_fact(of: NodeId, impairment: Option<Impairment>) -> (Bytes, Bytes) {
    let value = match impairment {
        None => "",
        Some(Impairment::Disk) => "disk",
        Some(Impairment::Cpu) => "cpu",
        Some(Impairment::Links) => "links",
    };
    (format!("{PREFIX}{of}").into(), value.into())
}

/// The members that are impaired. A reason from a later release still counts.
pub(crate) fn impaired(facts: &Facts) -> BTreeMap<NodeId, Impairment> {
    let reason = |value: &[u8]| match value {
        b"disk" => Impairment::Disk,
        b"links" => Impairment::Links,
        _ => Impairment::Cpu,
    };
    let all = about(facts, PREFIX.as_bytes());
    all.map(|(of, value)| (of, reason(value))).cold_collect()
}

/// The delays from one cause.
#[derive(Clone, Copy, Debug, Default)]
struct Delays {
    sum_ms: u64,
    /// The percentage of each recent period that the delays took, newest first.
    percents: [u64; PERIODS],
}

impl Delays {
    /// Ends a period. If it and enough other recent periods were bad, returns the share of delays
    /// that [`BAD_PERIODS`] of them reached.
    fn end_period(&mut self, length_ms: u64) -> Option<u64> {
        debug_assert!(
            length_ms >= PERIOD_MS,
            "a short period would exaggerate one delay"
        );
        let percent = (std::mem::take(&mut self.sum_ms) * 100 / length_ms).min(100);
        self.percents.rotate_right(1);
        self.percents[0] = percent;
        let mut sorted = self.percents;
        sorted.sort_unstable();
        let lasting = sorted[PERIODS - BAD_PERIODS];
        (percent.min(lasting) >= BAD_PERCENT).then_some(lasting)
    }
}

/// The health data in a peer's probe.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report {
    /// How often the sender has recently marked this node down. Zero while it considers this node up.
    pub(crate) outages: u8,
    /// The sender's own [`Health::delay_percent`].
    pub(crate) delay_percent: u8,
}

impl Report {
    /// As the number of outages, this says that the sender's link to this node has a fault (`link.rs`). Releases up to
    /// 0.8.0 take it for many outages.
    pub(crate) const LINK_FAULT: u8 = 254;

    /// Likewise, for a fault that keeps the sender's requests from reaching this node.
    pub(crate) const UNREACHED: u8 = 255;
}

/// Collects this node's delays and its peers' reports, from which the control task judges the node's health. Times
/// count from the start of the process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Health {
    period_began: MonoMs,
    disk: Delays,
    cpu: Delays,
    /// When each peer last reported repeated outages of this node, or either end saw a fault of their link.
    outages: BTreeMap<NodeId, MonoMs>,
    /// When each peer last reported its own delays, and their share.
    peer_delays: BTreeMap<NodeId, (MonoMs, u8)>,
    /// The latest impairment, and when it ends or ended.
    latest: Option<(Impairment, MonoMs)>,
    relapses: u32,
}

impl Health {
    /// Records time spent in slow group commits.
    pub(crate) fn waited_for_disk(&mut self, ms: u64) {
        self.disk.sum_ms += ms;
    }

    /// Records how late a timer fired.
    pub(crate) fn waited_for_cpu(&mut self, ms: u64) {
        self.cpu.sum_ms += ms;
    }

    /// The percentage of this node's worst recent period that was lost to delays.
    pub(crate) fn delay_percent(&self) -> u8 {
        let all = self.disk.percents.iter().chain(&self.cpu.percents);
        all.max().map_or(0, |percent| *percent as u8)
    }

    /// Records a peer's report. Returns whether it is the first sign of a fault of the link to that peer.
    pub(crate) fn reported(&mut self, now: MonoMs, from: NodeId, report: Report) -> bool {
        self.peer_delays.insert(from, (now, report.delay_percent));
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
    pub(crate) fn link_failed(&mut self, now: MonoMs, peer: NodeId) {
        self.outages.insert(peer, now);
    }

    /// Whether most peers that have reported are much faster than a node with this share of delays.
    fn is_outlier(&self, percent: u64) -> bool {
        let peers = self.peer_delays.values();
        let faster = peers.filter(|(_, theirs)| u64::from(*theirs) * SLOWER_TIMES <= percent);
        faster.count() > self.peer_delays.len() / 2
    }

    /// Returns this node's current impairment, if any. `peers` is the number of other members.
    pub(crate) fn judge(&mut self, now: MonoMs, peers: usize) -> Option<Impairment> {
        let is_recent = |at: MonoMs| now.0 < at.0 + REPORT_MS;
        self.outages.retain(|_, at| is_recent(*at));
        self.peer_delays.retain(|_, (at, _)| is_recent(*at));
        // One peer's report may be that peer's own fault.
        if self.outages.len() > (peers / 2).max(1) {
            self.impair(now, Impairment::Links);
        }
        let length_ms = now.0.saturating_sub(self.period_began.0);
        if length_ms >= PERIOD_MS {
            self.period_began = now;
            let disk = self.disk.end_period(length_ms);
            let cpu = self.cpu.end_period(length_ms);
            // A process without CPU is slow to commit too.
            if cpu.is_some_and(|percent| self.is_outlier(percent)) {
                self.impair(now, Impairment::Cpu);
            } else if disk.is_some_and(|percent| self.is_outlier(percent)) {
                self.impair(now, Impairment::Disk);
            }
        }
        let lasting = self.latest.filter(|(_, until)| now < *until);
        lasting.map(|(impairment, _)| impairment)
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
        };
        health.reported(MonoMs(at_ms), NodeId(from), report);
    }

    /// The seconds in which the node is impaired, if its disk is slow in the given ones.
    fn impaired_seconds(is_slow: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut health = Health::default();
        let seconds = (1..100).filter(|second| {
            health.waited_for_disk(if is_slow(*second) { 300 } else { 200 });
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
