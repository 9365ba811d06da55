//! Holds back the writes of clients while this node's indexer is behind, or its indexes are nearly full.
//!
//! Dispatch asks only while one of these applies. Writes from other nodes are never held back.

use crate::commands::{Command, CommandError, Group, Trait, is_script, queued, transaction};
use crate::node::Node;
use crate::resp::Argv;
use crate::session::Session;
use crate::types::Database;

const FULL: CommandError = CommandError::text(
    "OOM command not allowed when the search indexes are near search.max_memory.",
);

fn names_indexed_key(
    node: &Node,
    session: &Session,
    (command, argv): (&Command, Argv<'_>),
) -> bool {
    session.database == Database(0)
        && command.spec.fits(argv.len())
        && command.keys(argv).any(|key| node.search.covers(key))
}

/// Whether a call may write an indexed key, and must wait for the indexer.
pub(in crate::commands) fn must_wait(
    node: &Node,
    session: &Session,
    call: (&Command, Argv<'_>),
) -> bool {
    let may_write = |call: (&Command, Argv<'_>)| {
        (call.0.write || is_script(call.0)) && names_indexed_key(node, session, call)
    };
    node.search.is_behind()
        && (may_write(call) || transaction::is_exec(call.0) && queued(session).any(may_write))
}

/// Refuses a hash or JSON command that may add data to an index that has no room.
pub(in crate::commands) fn check_room(
    node: &Node,
    session: &Session,
    (command, argv): (&Command, Argv<'_>),
) -> Result<(), CommandError> {
    let is_of_documents = command.spec.group == Group::Hash || command.is(Trait::NeedsDocuments);
    if node.search.is_full()
        && command.denyoom
        && is_of_documents
        && names_indexed_key(node, session, (command, argv))
    {
        return Err(FULL);
    }
    Ok(())
}
