//! Decides which pipelined scripts may share the transaction of the script before them.
//!
//! Such a script skips dispatch. So it joins only if dispatch would accept it, and would route it as a transaction too.
//! Any other request ends the batch, and dispatch handles it as usual.

use super::{guard, known};
use crate::commands::{Placement, is_script, placement, resolve, scripting};
use crate::node::Node;
use crate::resp::Argv;
use crate::session::{ReplyMode, Session};

/// Whether other scripts may join this request, which dispatch has routed as a multi-node command.
pub(crate) fn may_batch(node: &Node, session: &Session, argv: Argv<'_>) -> bool {
    // These states apply to one command, or need work around each command.
    let is_plain = session.quorum_once.is_none()
        && session.reply_mode == ReplyMode::On
        && !session.is_tracking
        && !session.is_reported
        && !session.handle.is_cluster_client;
    is_plain
        && resolve(argv).is_some_and(is_script)
        && node.view.load().has_transactions()
        && !node.holds(true, true)
}

/// Whether a request joins the batch that `first` began. If so, it counts against its user's rate.
pub(crate) fn admit_to_batch(
    node: &Node,
    session: &mut Session,
    argv: Argv<'_>,
    first: Argv<'_>,
) -> bool {
    let Some(command) = resolve(argv).filter(|command| is_script(command)) else {
        return false;
    };
    // A batch takes the strictest quorums of its declared keys. A script without keys needs the cluster's defaults.
    let has_keys = |argv: Argv<'_>| command.keys(argv).next().is_some();
    if known::check(session, command, argv).is_err() || has_keys(argv) != has_keys(first) {
        return false;
    }
    let mut partitions = command
        .keys(argv)
        .map(|key| node.keyspace.partition_of(key));
    let is_spread = partitions
        .next()
        .is_some_and(|one| partitions.any(|other| other != one));
    // Dispatch has chosen this worker for the first script. Another one may need a script worker.
    (argv.get(1) == first.get(1) || scripting::is_quick(node, command, argv))
        && (is_spread || placement(node, command, argv) == Placement::Buffered)
        && (!node.users.need_checks() || guard::try_admit(node, session, (command, argv)))
}
