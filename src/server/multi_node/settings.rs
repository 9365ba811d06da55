//! Commands that change the cluster's settings, policies, users or functions.
//!
//! Gossip carries such a change to every member sooner or later. So a node that is cut off must refuse it. A
//! change that withdraws a password is answered with OK only once every member has it.

use std::time::Duration;

use super::{Subrequests, With};
use crate::commands::acl::passwords_of;
use crate::commands::ring::name;
use crate::commands::{Trait, resolve};
use crate::config::settings::find;
use crate::env::clock::sleep;
use crate::node::Node;
use crate::node::control::settings::UNSAVED;
use crate::node::replication::routing_table::NodeIndex;
use crate::replication::rpc;
use crate::resp::{Argv, ErrorCode, request_of};

/// Gossip takes milliseconds. A member that lacks a setting after this long counts as unreachable.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The pause between two rounds of pings.
const PING_INTERVAL: Duration = Duration::from_millis(50);

/// The settings with which an operator lowers the quorums after a disaster.
const QUORUM_SETTINGS: [&str; 3] = ["cluster.r", "cluster.w", "cluster.dw"];

/// Makes the change if this node has a quorum.
pub(super) async fn change(sub: &mut Subrequests<'_>, argv: Argv<'_>) -> Vec<u8> {
    if needs_quorum(&sub.worker.node, argv)
        && let Err(error) = require_quorum(sub).await
    {
        return sub.reply(|reply| reply.error(&error));
    }
    let node = &sub.worker.node;
    let has_rules = resolve(argv).is_some_and(|it| it.is(Trait::CarriesRules));
    let user = argv.get(2).filter(|_| has_rules);
    let before = user.and_then(|user| passwords_of(node, user));
    let (reply, lacking) = spread(sub, argv).await;
    let node = &sub.worker.node;
    let after = user.and_then(|user| passwords_of(node, user));
    let withdraws_password = sets_password(argv)
        || before
            .zip(after)
            .is_some_and(|(before, after)| !after.includes(&before));
    let routing = node.shared_routing();
    let lacking = lacking.iter().filter_map(|it| routing.node(*it));
    let lacking: Vec<String> = lacking.filter(|it| !it.gone).map(name).collect();
    if !withdraws_password || lacking.is_empty() {
        return reply;
    }
    let error = format!(
        "ERR the password is changed, but not yet everywhere: the old one can stay valid on {} until the change \
         arrives there, which it does by itself",
        lacking.join(", ")
    );
    sub.reply(|reply| reply.error(&error))
}

/// Whether this is a CONFIG SET of `client.password`, which is the password of the default user.
fn sets_password(argv: Argv<'_>) -> bool {
    let mut names = argv.iter().skip(2).step_by(2).map(String::from_utf8_lossy);
    resolve(argv).is_some_and(|it| it.is(Trait::CarriesSettings))
        && names.any(|word| find(&word).is_some_and(|it| it.name == "client.password"))
}

/// A CONFIG SET needs none for the quorums, or for the settings of this node alone.
fn needs_quorum(node: &Node, argv: Argv<'_>) -> bool {
    if !resolve(argv).is_some_and(|it| it.is(Trait::CarriesSettings)) || sets_password(argv) {
        return true;
    }
    let current = node.config.load();
    (2..argv.len()).step_by(2).any(|at| {
        let word = |at| String::from_utf8_lossy(argv.get(at).unwrap_or_default());
        find(&word(at)).is_some_and(|setting| {
            let is_shared = setting.shared && !QUORUM_SETTINGS.contains(&setting.name);
            is_shared && setting.get(&current) != word(at + 1)
        })
    })
}

/// Waits until W members answer, this node included. A majority is always enough. The error is the client's reply.
pub(super) async fn require_quorum(sub: &mut Subrequests<'_>) -> Result<(), String> {
    let deadline = sub.deadline();
    loop {
        let routing = sub.worker.node.shared_routing();
        let members = routing.nodes.iter().filter(|it| it.member && !it.gone);
        let (all, w) = (members.count(), sub.session.quorum.w.unwrap_or(routing.w));
        let needed = usize::from(w).min(all / 2 + 1);
        if needed <= 1 {
            return Ok(());
        }
        let reached = 1 + sub.worker.ping_peers().await.len();
        if reached >= needed {
            return Ok(());
        }
        if sub.now() >= deadline {
            return Err(format!(
                "TRYAGAIN this change needs {needed} members or a lower QUORUM W, but this node reaches {reached} of \
                 {all}; nothing was changed"
            ));
        }
        sleep(PING_INTERVAL).await;
    }
}

/// Makes the change here, and waits until gossip has brought it to the reachable members. The others learn it when they
/// reconnect.
pub(super) async fn apply(sub: &mut Subrequests<'_>, argv: Argv<'_>) -> Vec<u8> {
    spread(sub, argv).await.0
}

/// Does the work of [`apply`]. Returns the reply, and the members that have not confirmed a change that was made.
async fn spread(sub: &mut Subrequests<'_>, argv: Argv<'_>) -> (Vec<u8>, Vec<NodeIndex>) {
    let request = request_of(argv.iter());
    let reply = sub.with([With::Unrouted(true)]).run(request).await;
    if ErrorCode::of_reply(&reply).is_some() {
        return (reply, Vec::new());
    }
    (reply, await_gossip(sub).await)
}

/// Waits until a queued change is saved here, and has reached the reachable members. The error is the client's reply.
pub(super) async fn await_change(
    sub: &mut Subrequests<'_>,
    ticket: Option<u64>,
) -> Result<(), String> {
    let Some(ticket) = ticket else {
        return Ok(());
    };
    let facts = &sub.worker.node.facts;
    facts.until_kept(ticket).await;
    if facts.is_unsaved() {
        return Err(UNSAVED.to_owned());
    }
    await_gossip(sub).await;
    Ok(())
}

/// Waits until the reachable members have this node's facts. Returns the members that have not confirmed that.
async fn await_gossip(sub: &mut Subrequests<'_>) -> Vec<NodeIndex> {
    let mut members = sub.worker.plane.borrow().members();
    members.up.retain(|to| *to != NodeIndex::ME);
    let deadline = sub.now() + GOSSIP_TIMEOUT;
    loop {
        let calls = rpc::SettingsHash::call(&()).to_each(&members.up);
        let digests = sub.rpcs(&calls).await;
        let ours = sub.worker.node.facts.summary() as i64;
        if digests.iter().flatten().all(|digest| *digest == ours) || sub.now() >= deadline {
            let answers = members.up.iter().zip(&digests);
            let behind = answers.filter(|(_, digest)| !matches!(digest, Ok(it) if *it == ours));
            let behind = behind.map(|(to, _)| *to);
            return members.down.iter().copied().chain(behind).collect();
        }
        sleep(POLL_INTERVAL).await;
    }
}
