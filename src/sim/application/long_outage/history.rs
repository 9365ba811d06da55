//! One random history of a case: its commands, their replies in each outage, and the checks of those replies.

use super::case::{Case, Phase, Side, Write};
use super::{Event, STEP_MS, Timeline, wait_until, zone};
use crate::env::clock::simulated_ms;
use crate::env::net::simulated::Host;
use crate::sim::application::{Ended, Response, Run};

/// A TTL that outlasts every run.
const LONG_MS: &str = "9000000000";

/// A write before the cut reaches the other zone in this time, whatever its W.
const REPLICATED_MS: u64 = 500;

struct Step {
    phase: Phase,
    node: Host,
    command: String,
}

pub(super) struct History {
    case: Case,
    prefix: &'static str,
    /// The hash tag of its two keys.
    tag: u64,
    steps: Vec<Step>,
}

/// What the client of one key has seen.
#[derive(Debug, Default)]
pub(super) struct Transcript {
    key: String,
    /// The node that ran each step. `None`: the step failed, or ended too late for its place in the order.
    nodes: Vec<Option<Host>>,
    replies: Vec<String>,
    /// The replies to the case's reads, for each zone and each time that they were sent.
    reads: Vec<Vec<String>>,
}

impl History {
    pub(super) fn draw(run: &Run, case: &Case, prefix: &'static str, event: Event) -> Self {
        let zone_a = run.below(2) as Host;
        let step = |write: &Write| {
            let side = match write.side {
                _ if write.phase == Phase::Late && event == Event::Absence => 0,
                Side::A => zone_a,
                Side::B => 1 - zone_a,
                Side::Any => run.below(2) as Host,
            };
            let field = *run.pick(&["a", "b"]);
            let number = (1 + run.below(999)).to_string();
            Step {
                phase: write.phase,
                node: *run.pick(&zone(run, side)),
                command: run
                    .pick(&write.choices)
                    .replace('%', field)
                    .replace('$', &number),
            }
        };
        Self {
            case: case.clone(),
            prefix,
            tag: run.next_id(),
            steps: case.writes.iter().map(step).collect(),
        }
    }

    fn steps(&self, phase: Phase) -> impl Iterator<Item = &Step> {
        self.steps.iter().filter(move |step| step.phase == phase)
    }

    /// The number of steps between the cut and the end of the short TTLs.
    pub(super) fn early_steps(&self) -> usize {
        self.steps(Phase::Early).count()
    }

    pub(super) async fn play(&self, run: &Run, timeline: Timeline) -> Transcript {
        let mut transcript = Transcript {
            key: format!("{}:{{{}}}{}", self.prefix, self.tag, timeline.name),
            ..Transcript::default()
        };
        for (phase, mut next_ms, step_ms) in [
            (Phase::Before, simulated_ms(), REPLICATED_MS),
            (Phase::Early, timeline.early_ms, STEP_MS),
            (Phase::Late, timeline.late_ms, STEP_MS),
        ] {
            wait_until(run, next_ms).await;
            for step in self.steps(phase) {
                let timely_ms = next_ms + step_ms * 3 / 4;
                let (node, response) = step.send(run, &transcript.key, timeline).await;
                let reply = comparable(&step.command, &response);
                let has_run = response.is_ok() || ["-CONFLICT", "-WRONGTYPE"].contains(&&*reply);
                transcript
                    .nodes
                    .push((has_run && simulated_ms() < timely_ms).then_some(node));
                transcript.replies.push(reply);
                next_ms += step_ms;
                wait_until(run, next_ms).await;
            }
        }
        transcript
    }

    /// Sends the case's reads to each zone.
    pub(super) async fn read(&self, run: &Run, transcript: &mut Transcript) {
        let reads = self.case.reads.iter();
        let commands: Vec<_> = reads
            .map(|it| it.command.replace('@', &transcript.key))
            .collect();
        for side in 0..2 {
            let responses = run.pipeline(*run.pick(&zone(run, side)), &commands).await;
            let replies = commands.iter().zip(&responses);
            transcript.reads.push(
                replies
                    .map(|(command, it)| comparable(command, it))
                    .collect(),
            );
        }
    }

    /// Checks the replies of both outages. Returns false if failed commands have made the two incomparable.
    pub(super) fn check(&self, run: &Run, short: &Transcript, long: &Transcript) -> bool {
        let steps = self
            .steps
            .iter()
            .map(|it| format!("{:?} {}", it.phase, it.command));
        let details = (&self.case.name, steps.collect::<Vec<_>>(), short, long);
        let is_exempt = self.case.exempt.iter().any(|it| it == self.prefix);
        let is_accepted = |replies: &Vec<String>| {
            let mut reads = self.case.reads.iter().zip(replies);
            reads.all(|(read, reply)| read.accepted.is_empty() || read.accepted.contains(reply))
        };
        let holds = |it: &Transcript| it.nodes.contains(&None) || it.reads.iter().all(is_accepted);
        run.require(
            is_exempt || holds(short) && holds(long),
            "an application's invariant holds after an outage",
            &details,
        );
        let is_stable =
            |it: &Transcript| it.reads.iter().all(|read| Some(read) == it.reads.first());
        run.require(
            is_stable(short) && is_stable(long),
            "all reads after the heal agree",
            &details,
        );
        let is_comparable = short.nodes == long.nodes && !long.nodes.contains(&None);
        if is_comparable {
            run.count("histories compared");
            run.require(
                short.replies == long.replies && short.reads.last() == long.reads.last(),
                "the length of an outage changes no reply",
                &details,
            );
        }
        is_comparable
    }
}

impl Step {
    /// Sends the command. If its zone refuses it, the client turns to the other zone.
    async fn send(&self, run: &Run, key: &str, timeline: Timeline) -> (Host, Response) {
        let send = async |node| {
            // In the late phase, a short TTL ends before the next step.
            let short_ms = timeline.expiry_ms.saturating_sub(simulated_ms()).max(100);
            let command = self.command.replace('@', key).replace("LONG", LONG_MS);
            (
                node,
                run.send(node, &command.replace("SHORT", &short_ms.to_string()))
                    .await,
            )
        };
        match send(self.node).await {
            (node, response) if response.ended() == Ended::Refused => send(1 - node % 2).await,
            answered => answered,
        }
    }
}

/// A reply without the parts that depend on the time or the key's name.
fn comparable(command: &str, response: &Response) -> String {
    let text = response.text();
    let is_ttl = command.starts_with("TTL") || command.starts_with("HTTL");
    match text.split_once(' ') {
        Some((code, _)) if !response.is_ok() => code.to_owned(),
        _ if is_ttl && text.trim_matches(['[', ']']).parse::<u64>().is_ok() => {
            "expiring".to_owned()
        }
        _ if command.starts_with("XADD") && response.is_ok() => "added".to_owned(),
        _ => text,
    }
}
