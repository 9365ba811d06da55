//! Takes and ends the turn of a client's change (`protocol::turn`).
//!
//! The change itself runs on the client's node. So its user's rules, its files, its entry in the audit log and a read
//! right after its OK need no other node. A member of release 0.9.0 keeps no claims, and only shows its facts.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Acquire;
use std::time::Duration;

use tokio::sync::OwnedMutexGuard;

use super::Subrequests;
use crate::commands::{Trait, acl, resolve};
use crate::engine::replication::routing_table::{NodeIndex, RoutingTable};
use crate::env::clock::sleep;
use crate::env::task;
use crate::membership::Capability;
use crate::node::clients::lease::ClientLease;
use crate::node::control::settings::UNSAVED;
use crate::node::control::turns::{answer, patience_ms};
use crate::protocol::turn::{Standing, Step, Ticket, TurnVerdict, is_current, is_outvoted};
use crate::replication::rpc;
use crate::resp::Argv;
use crate::server::suspend::CLIENT_GONE;
use crate::session::Mandate;
use crate::types::Hlc;
use crate::worker::Worker;
use crate::worker::rpc::Calls;

/// A change waits this long for others, unless its client has set a timeout. `dynamo admin` waits longer.
const TIMEOUT_MS: u64 = 20_000;

/// The pause between two rounds doubles from the first to the second of these.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(32);

const BUSY: &str =
    "TRYAGAIN other changes of the cluster have not ended in time; nothing was changed";
const BEHIND: &str =
    "TRYAGAIN this node may lack the latest changes of the cluster; nothing was changed";
const OVERTAKEN: &str = "UNCERTAIN this node stalled while another change ran, so one of the two may have replaced the other";
const UNSPREAD: &str =
    "UNCERTAIN most members still lack this change, so a change at one of them may replace it";

/// The members that must answer, this node included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Needs {
    /// None. The change has its own rules, or is the remedy for a lost quorum.
    Nobody,
    /// W of them, or a majority. Gossip carries a change to every member, so a node that is cut off must refuse it.
    Quorum,
    /// A majority. Gossip would keep only one of two such changes, so at most one side of a split may make any.
    Majority,
}

impl Needs {
    /// The number of members that it needs, and that of all. A client can lower the first with its own W.
    fn count(self, routing: &RoutingTable, own_w: Option<u8>) -> (usize, usize) {
        let all = routing
            .nodes
            .iter()
            .filter(|it| it.member && !it.gone)
            .count();
        let wanted = match self {
            Self::Nobody => 0,
            // W = 1 gives up decisions, and is the remedy for a lost majority.
            Self::Majority if routing.w > 1 => own_w.map_or(all, usize::from),
            Self::Quorum | Self::Majority => own_w.unwrap_or(routing.w).into(),
        };
        (wanted.min(all / 2 + 1), all)
    }
}

/// The answers to one step.
struct Round {
    verdict: TurnVerdict,
    /// The reachable peers.
    peers: Vec<(NodeIndex, Standing)>,
    down: Vec<NodeIndex>,
    /// `None` if this node has stalled meanwhile. The answers are then old, and its claim may have lapsed.
    took: Option<Duration>,
}

impl Round {
    async fn run(worker: &Worker, ticket: Ticket, step: Step) -> Self {
        let node = &worker.node;
        let (members, routing) = (worker.refreshed().members(), node.shared_routing());
        let keeps_claims = |to: &NodeIndex| {
            let known = routing.node(*to);
            known.is_some_and(|it| it.capabilities.contains(Capability::ReleaseTen))
        };
        let peers = members.up.into_iter().filter(|to| *to != NodeIndex::ME);
        let (new, old): (Vec<_>, Vec<_>) = peers.partition(keeps_claims);
        let (mut steps, mut hashes) = (Calls::new(), Calls::new());
        for to in &new {
            steps.send(worker, *to, &rpc::Turn::call(&(ticket, step)));
        }
        for to in &old {
            hashes.send(worker, *to, &rpc::SettingsHash::call(&()));
        }
        let patience = Duration::from_millis(patience_ms(node));
        let began = node.clock.now();
        let answers = steps.replies(worker, began + patience).await;
        let hashes = hashes.replies(worker, began + patience).await;
        let own = answer(node, ticket, step);
        let of_new = answers.iter().map(|it| match it {
            Ok(answer) => answer.standing(&own),
            Err(_) => Standing::Silent,
        });
        let of_old = hashes.iter().map(|it| match it {
            Ok(hash) if *hash == node.facts.summary() as i64 => Standing::Equal,
            Ok(_) if own.is_unsaved => Standing::Unsaved,
            Ok(_) => Standing::Differs,
            Err(_) => Standing::Silent,
        });
        let verdicts = answers.iter().flatten().map(|it| it.verdict);
        Self {
            verdict: verdicts.fold(own.verdict, Ord::max),
            peers: (new.into_iter().chain(old).zip(of_new.chain(of_old))).collect(),
            down: members.down,
            took: Some(node.clock.now() - began).filter(|it| *it < patience * 3 / 2),
        }
    }

    fn standings(&self) -> impl Iterator<Item = Standing> + Clone {
        self.peers.iter().map(|(_, standing)| *standing)
    }

    /// The reachable peers that have not shown this node's state.
    fn unequal(&self) -> impl Iterator<Item = NodeIndex> {
        let unequal = self.peers.iter().filter(|(_, it)| *it != Standing::Equal);
        unequal.map(|(peer, _)| *peer)
    }

    /// Starts a gossip exchange with those peers. A push reaches only some, and the next round can be a second away.
    fn hasten_gossip(&self, worker: &Worker) {
        let routing = worker.node.routing();
        let ids = self.unequal().filter_map(|it| routing.node(it));
        worker.node.facts.gossip_with(ids.map(|it| it.id));
    }

    fn check_quorum(&self, sub: &Subrequests<'_>, needs: Needs) -> Result<(), String> {
        let (needed, all) = needs.count(&sub.worker.node.routing(), sub.session.quorum.w);
        let reached = 1 + (self.standings().filter(|it| *it != Standing::Silent)).count();
        if reached >= needed {
            return Ok(());
        }
        Err(format!(
            "TRYAGAIN this change needs {needed} members or a lower QUORUM W, but this node reaches {reached} of \
             {all}; nothing was changed"
        ))
    }
}

/// The right to change the cluster's definitions. If it is dropped, the other nodes wait until its claims lapse.
#[must_use]
pub(super) struct Turn {
    worker: Rc<Worker>,
    ticket: Ticket,
    own_w: Option<u8>,
    /// With a ballot, a majority must hold the change before its OK.
    pub(super) mandate: Mandate,
    _first_of_node: OwnedMutexGuard<()>,
}

impl Turn {
    /// Waits until no other change runs, and this node has the results of the earlier ones. The error is the reply to
    /// the command in `argv`.
    pub(super) async fn take(
        sub: &mut Subrequests<'_>,
        argv: Argv<'_>,
        needs: Needs,
    ) -> Result<Self, String> {
        let (worker, began) = (Rc::clone(&sub.worker), sub.now());
        let (node, ticket) = (&worker.node, new_ticket(&worker));
        let timeout = Duration::from_millis(sub.session.quorum.timeout_ms.unwrap_or(TIMEOUT_MS));
        let quorum_timeout = (needs != Needs::Nobody).then(|| sub.deadline() - began);
        let queued = Arc::clone(&node.facts.turns.queue).lock_owned();
        let first = tokio::time::timeout(timeout, queued).await;
        let mut turn = Self {
            worker: Rc::clone(&worker),
            ticket,
            own_w: sub.session.quorum.w,
            mandate: Ok(None),
            _first_of_node: first.map_err(|_| BUSY)?,
        };
        let (mut step, mut pause, mut free_since) = (Step::Claim, FIRST_PAUSE, sub.now());
        let is_exclusive =
            needs == Needs::Majority || resolve(argv).is_some_and(|it| it.is(Trait::RingAdmin));
        let mut next_ballot = None;
        let result = loop {
            let ballot = next_ballot.take();
            let round = Round::run(&worker, ticket, step).await;
            let (now, waited) = (sub.now(), sub.now() - began);
            if let Some(limit) = quorum_timeout
                && let Err(error) = round.check_quorum(sub, needs)
            {
                if waited >= limit {
                    break Err(error);
                }
            } else if step == Step::Claim
                && round.verdict == TurnVerdict::Free
                && round.took.is_some()
            {
                let patience = Duration::from_millis(patience_ms(node));
                let has_waited = now >= free_since + patience || waited >= timeout;
                if is_current(round.standings(), has_waited) {
                    turn.mandate = round.check_quorum(sub, Needs::Majority).map(|()| ballot);
                    if is_exclusive && turn.mandate == Ok(None) {
                        // The frames of this round have brought the members' clocks. The next takes ours to them.
                        next_ballot = Some(node.keyspace.clock.stamp(node.clock.wall()));
                        continue;
                    }
                    // The members may have changed since the first check.
                    if let (Needs::Majority, Err(error)) = (needs, &turn.mandate) {
                        break Err(error.clone());
                    }
                    break recheck(sub, argv);
                } else if waited >= timeout {
                    break Err(BEHIND.to_owned());
                }
                round.hasten_gossip(&worker);
            } else if waited >= timeout {
                break Err(BUSY.to_owned());
            } else {
                free_since = now;
            }
            let next = match round.verdict {
                TurnVerdict::Free | TurnVerdict::Younger => Step::Claim,
                TurnVerdict::Older | TurnVerdict::Overtaken => Step::Wait,
            };
            if std::mem::replace(&mut step, next) == next {
                sleep(pause).await;
                pause = PAUSE_MAX.min(2 * pause);
            }
        };
        if let Err(error) = result {
            turn.release();
            return Err(error);
        }
        Ok(turn)
    }

    /// The ballot of a turn that needs a majority.
    pub(super) fn ballot(&self) -> Hlc {
        let ballot = self.mandate.as_ref().ok().copied().flatten();
        ballot.expect("such a turn begins only with a ballot")
    }

    /// Ends the turn of a change that is saved here, once the reachable members have it. Returns the members that have
    /// not confirmed it. They learn it by gossip.
    pub(super) async fn finish(self) -> Result<Vec<NodeIndex>, String> {
        let needed = || match self.mandate {
            Ok(Some(_)) => {
                let (needed, _) = Needs::Majority.count(&self.worker.node.routing(), self.own_w);
                needed
            }
            _ => 0,
        };
        let lacking = spread(&self.worker, self.ticket, Step::Claim, &needed).await;
        self.release();
        lacking
    }

    /// Ends the turn at once.
    pub(super) fn release(self) {
        let Self { worker, ticket, .. } = self;
        answer(&worker.node, ticket, Step::End);
        task::local("end of turn", async move {
            Round::run(&worker, ticket, Step::End).await;
        });
    }
}

fn new_ticket(worker: &Worker) -> Ticket {
    let node = &worker.node;
    (node.keyspace.tick(node.clock.wall()), node.id)
}

/// An earlier change may have taken the user's rights away, and a stall may have outlasted the client's patience.
fn recheck(sub: &mut Subrequests<'_>, argv: Argv<'_>) -> Result<(), String> {
    let node = &sub.worker.node;
    acl::recheck(node, sub.session, argv).map_err(|it| it.to_string())?;
    let client = &sub.session.handle;
    if client.killed.load(Acquire) || !ClientLease(node).covers(client) {
        sub.socket.is_gone = true;
        return Err(CLIENT_GONE.to_owned());
    }
    Ok(())
}

/// Repeats a step until the reachable members have this node's state, and at least `needed` members. Returns those that
/// have not confirmed that.
async fn spread(
    worker: &Worker,
    ticket: Ticket,
    step: Step,
    needed: &dyn Fn() -> usize,
) -> Result<Vec<NodeIndex>, String> {
    let (node, mut pause) = (&worker.node, FIRST_PAUSE);
    // A stall of this node does not count, because only an answer after it shows whether a rival has come.
    let mut left = Duration::from_millis(patience_ms(node));
    let deadline = node.clock.now() + Duration::from_millis(TIMEOUT_MS);
    loop {
        let round = Round::run(worker, ticket, step).await;
        if round.verdict == TurnVerdict::Overtaken {
            return Err(OVERTAKEN.to_owned());
        }
        if let Some(took) = round.took {
            left = left.saturating_sub(took + pause);
            let holds = |it: &Standing| matches!(it, Standing::Equal | Standing::Unsaved);
            let is_short = 1 + round.standings().filter(holds).count() < needed();
            if is_short || step == Step::Claim && is_outvoted(round.standings()) {
                if left.is_zero() && node.clock.now() >= deadline {
                    return Err(UNSPREAD.to_owned());
                }
            } else if round.unequal().next().is_none() || left.is_zero() {
                return Ok(round.down.iter().copied().chain(round.unequal()).collect());
            }
        }
        // In the first round, the push of the change is still on its way.
        if pause > FIRST_PAUSE {
            round.hasten_gossip(worker);
        }
        sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
}

/// Waits until this node has saved the queued facts of this ticket, if there is one.
pub(super) async fn await_saved(worker: &Worker, queued: Option<u64>) -> Result<(), String> {
    if let Some(queued) = queued {
        worker.node.facts.until_kept(queued).await;
        if worker.node.facts.is_unsaved() {
            return Err(UNSAVED.to_owned());
        }
    }
    Ok(())
}

/// Waits until the reachable members have a change that has needed no turn.
pub(super) async fn await_gossip(worker: &Worker) -> Result<(), String> {
    spread(worker, new_ticket(worker), Step::End, &|| 0)
        .await
        .map(drop)
}
