//! Commands that change the cluster's settings, policies, users, functions or layout.
//!
//! Each runs on this node, in its [`Turn`]. A change that withdraws a password is answered with OK only once every
//! member has it.

use super::turn::{Needs, Turn};
use super::{Subrequests, With};
use crate::commands::acl::passwords_of;
use crate::commands::ring::name;
use crate::commands::{Trait, resolve};
use crate::config::settings::find;
use crate::node::Node;
use crate::resp::{Argv, ErrorCode, request_of};

/// The settings with which an operator lowers the quorums after a disaster.
const QUORUM_SETTINGS: [&str; 3] = ["cluster.r", "cluster.w", "cluster.dw"];

pub(super) async fn change(sub: &mut Subrequests<'_>, argv: Argv<'_>) -> Vec<u8> {
    let Some(needs) = needs(&sub.worker.node, argv) else {
        return run_here(sub, argv).await;
    };
    let outcome = change_in_turn(sub, argv, needs).await;
    outcome.unwrap_or_else(|error| sub.reply(|reply| reply.error(&error)))
}

/// Returns the command's own reply, or an error that replaces it.
pub(super) async fn change_in_turn(
    sub: &mut Subrequests<'_>,
    argv: Argv<'_>,
    needs: Needs,
) -> Result<Vec<u8>, String> {
    let turn = Turn::take(sub, argv, needs).await?;
    let has_rules = resolve(argv).is_some_and(|it| it.is(Trait::CarriesRules));
    let user = argv.get(2).filter(|_| has_rules);
    let before = user.and_then(|user| passwords_of(&sub.worker.node, user));
    let reply = run_here(&mut sub.with([With::Mandate(turn.mandate.clone())]), argv).await;
    if ErrorCode::of_reply(&reply).is_some() {
        turn.release();
        return Ok(reply);
    }
    let after = user.and_then(|user| passwords_of(&sub.worker.node, user));
    let withdraws_password = sets_password(argv)
        || before
            .zip(after)
            .is_some_and(|(before, after)| !after.includes(&before));
    let lacking = turn.finish().await?;
    let routing = sub.worker.node.shared_routing();
    let lacking = lacking.iter().filter_map(|it| routing.node(*it));
    let lacking: Vec<String> = lacking.filter(|it| !it.gone).map(name).collect();
    if !withdraws_password || lacking.is_empty() {
        return Ok(reply);
    }
    Err(format!(
        "ERR the password is changed, but not yet everywhere: the old one can stay valid on {} until the change \
         arrives there, which it does by itself",
        lacking.join(", ")
    ))
}

async fn run_here(sub: &mut Subrequests<'_>, argv: Argv<'_>) -> Vec<u8> {
    let request = request_of(argv.iter());
    sub.with([With::Unrouted(true)]).run(request).await
}

/// Whether this is a CONFIG SET of `client.password`, which is the password of the default user.
fn sets_password(argv: Argv<'_>) -> bool {
    let mut names = argv.iter().skip(2).step_by(2).map(String::from_utf8_lossy);
    resolve(argv).is_some_and(|it| it.is(Trait::CarriesSettings))
        && names.any(|word| find(&word).is_some_and(|it| it.name == "client.password"))
}

/// The members that a change needs. `None`: it is a CONFIG SET for this node alone, and needs no turn.
fn needs(node: &Node, argv: Argv<'_>) -> Option<Needs> {
    let command = resolve(argv)?;
    if command.is(Trait::RingAdmin) {
        // Only the planner knows whether the command commits a layout that needs a majority.
        return Some(Needs::Nobody);
    }
    if !command.is(Trait::CarriesSettings) || sets_password(argv) {
        return Some(Needs::Quorum);
    }
    let current = node.config.load();
    let word = |at| String::from_utf8_lossy(argv.get(at).unwrap_or_default());
    let of_setting = |at| {
        let setting = find(&word(at)).filter(|it| it.shared)?;
        let changes = setting.get(&current) != word(at + 1);
        Some(if changes && !QUORUM_SETTINGS.contains(&setting.name) {
            Needs::Quorum
        } else {
            Needs::Nobody
        })
    };
    (2..argv.len()).step_by(2).filter_map(of_setting).max()
}
