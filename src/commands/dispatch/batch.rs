//! Decides which pipelined scripts, safe writes and commands on strong keys share the previous request's transaction.
//!
//! Such a request skips dispatch. So it joins only if dispatch would accept it, and it can run as a transaction.
//! Any other request ends the batch, and dispatch handles it as usual.

use super::{guard, lookup};
use crate::commands::{
    Command, Group, Placement, Plan, Trait, is_script, placement, resolve, ring, scripting,
};
use crate::node::Node;
use crate::resp::Argv;
use crate::session::{Quorum, ReplyMode, Session};

/// Whether other scripts may join this request, which dispatch has routed as a multi-node command.
pub(crate) fn may_batch(node: &Node, session: &Session, argv: Argv<'_>) -> bool {
    // These states apply to one command, or need work around each command.
    let is_plain = session.quorum_once.is_none()
        && session.reply_mode == ReplyMode::On
        && !session.is_tracking
        && !session.is_reported
        && !session.handle.is_cluster_client;
    is_plain
        && resolve(argv).is_some_and(|command| {
            if is_strong(node, command, argv) {
                return !node.holds_strong_writes();
            }
            (is_script(command) || is_safe_write(node, session, command, argv))
                && !node.holds(true, true)
        })
        && node.routing().has_transactions()
}

/// Whether a request joins the batch that `first` began. If so, it counts against its user's rate.
pub(crate) fn admit_to_batch(
    node: &Node,
    session: &mut Session,
    argv: Argv<'_>,
    first: Argv<'_>,
) -> bool {
    let (Some(command), Some(leader)) = (resolve(argv), resolve(first)) else {
        return false;
    };
    if lookup::check(session, command, argv).is_err()
        || !scripting::missing_scripts(&node.scripts, command, argv).is_empty()
    {
        return false;
    }
    let policies = node.keyspace.policies.load();
    let names_strong = |command: &Command, argv: Argv<'_>| {
        policies.has_strong() && command.keys(argv).any(|key| policies.is_strong(key))
    };
    // An ordinary key must not come to depend on a majority.
    let fits = if names_strong(leader, first) {
        // The merge of a backup's record changes no copy, so another command would not see it.
        is_strong(node, command, argv)
            && ring::merged_key(command, argv).is_some()
                == ring::merged_key(leader, first).is_some()
    } else if is_safe_write(node, session, leader, first) {
        is_safe_write(node, session, command, argv)
    } else {
        is_script(command)
            && is_script(leader)
            && !names_strong(command, argv)
            && is_like(node, (command, argv), first)
    };
    // Dispatch has chosen this worker for the first request. Another script may need a script worker.
    fits && (!is_script(command)
        || argv.get(1) == first.get(1)
        || scripting::is_quick(node, command, argv))
        && !command.keys(argv).any(|key| {
            node.routing()
                .is_local(&node.keyspace, key, session.writes())
        })
        && (!node.users.need_checks() || guard::try_admit(node, session, (command, argv)))
}

/// Whether a script runs as a transaction, and with quorums like those of the script `first`.
fn is_like(node: &Node, (command, argv): (&Command, Argv<'_>), first: Argv<'_>) -> bool {
    // A batch takes the strictest quorums of its declared keys. A script without keys needs the cluster's defaults.
    let has_keys = |argv: Argv<'_>| command.keys(argv).next().is_some();
    if has_keys(argv) != has_keys(first) {
        return false;
    }
    let mut partitions = command
        .keys(argv)
        .map(|key| node.keyspace.partition_of(key));
    let is_spread = partitions
        .next()
        .is_some_and(|one| partitions.any(|other| other != one));
    is_spread || placement(node, command, argv) == Placement::Buffered
}

/// Whether a command names keys, and all of them are strong.
pub(crate) fn has_only_strong_keys(node: &Node, command: &Command, argv: Argv<'_>) -> bool {
    let policies = node.keyspace.policies.load();
    policies.has_strong()
        && command.keys(argv).next().is_some()
        && command.keys(argv).all(|key| policies.is_strong(key))
}

/// Whether a command on strong keys can share a commit. It must neither block nor show versions.
fn is_strong(node: &Node, command: &Command, argv: Argv<'_>) -> bool {
    matches!(command.spec.plan, Plan::Keyed | Plan::PerKey(_))
        && !command.waits
        && (command.spec.group != Group::Dynamo || command.is(Trait::Restores))
        && has_only_strong_keys(node, command, argv)
}

/// Whether `client.safe_writes = "all"` makes a write of ordinary keys a transaction that can share a commit.
fn is_safe_write(node: &Node, session: &Session, command: &Command, argv: Argv<'_>) -> bool {
    let policies = node.keyspace.policies.load();
    command.write
        && node.has_only_safe_writes()
        && matches!(command.spec.plan, Plan::Keyed | Plan::PerKey(_))
        && !command.waits
        && command.spec.group != Group::Dynamo
        && session.quorum == Quorum::default()
        && command.keys(argv).next().is_some()
        && !command
            .keys(argv)
            .any(|key| policies.is_strong(key) || policies.is_local(key, None))
}
