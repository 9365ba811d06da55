//! The commands that change indexes and aliases. Each does its long work first, and is checked again in its [`Turn`].
//!
//! For FT.ALTER, the nodes build the wider index beside the old one, which answers until the definition changes.

use std::sync::Arc;
use std::time::Duration;

use super::delete_documents;
use crate::commands::{Command, INDEXES_FULL, SearchCall};
use crate::engine::replication::routing_table::NodeIndex;
use crate::env::clock::sleep;
use crate::node::Node;
use crate::node::search::create_index;
use crate::protocol::search::Preparation;
use crate::replication::rpc;
use crate::resp::Argv;
use crate::search::{Definition, SearchError};
use crate::server::multi_node::turn::{Needs, Turn, await_saved};
use crate::server::subrequests::Subrequests;
use crate::types::Hlc;

/// The pause between two questions to the nodes doubles from the first to the second of these.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(200);

const BUILD_TIMEOUT: Duration = Duration::from_mins(10);

const NO_ROOM: &str =
    "OOM the altered index does not fit beside the present one, which stays; see search.max_memory";
const UNFINISHED: &str =
    "TRYAGAIN the altered index is still being built, and the present one stays";
const UNDROPPED: &str =
    "TRYAGAIN the documents were deleted, but the index could not be dropped yet";

/// `call` is the parsed form of `argv`.
pub(super) async fn run(
    sub: &mut Subrequests<'_>,
    command: &Command,
    argv: Argv<'_>,
    mut call: SearchCall,
) -> Result<(), String> {
    let node = Arc::clone(&sub.worker.node);
    let is_same =
        |a: &Definition, b: &Definition| a.name == b.name && a.schema.hash() == b.schema.hash();
    let (turn, queued) = loop {
        prepare(sub, argv, &mut call).await?;
        let turn = Turn::take(sub, argv, Needs::Majority).await;
        let turn = turn.map_err(|error| match call {
            SearchCall::Drop {
                deletes_documents: true,
                ..
            } => UNDROPPED.to_owned(),
            _ => error,
        })?;
        let ballot = turn.ballot();
        let queued = match (SearchCall::parse(&node, sub.session, command, argv), &call) {
            (Err(error), _) => Err(error),
            (Ok(SearchCall::Create(definition)), _) => create(&node, definition, ballot),
            (Ok(SearchCall::Alias(change)), _) => node.indexes().change_alias(change, ballot),
            (Ok(SearchCall::Alter { old: now, .. }), SearchCall::Alter { old, altered })
                if is_same(&now, old) =>
            {
                node.indexes().alter(old, altered.clone(), ballot)
            }
            (
                Ok(SearchCall::Drop {
                    definition: now, ..
                }),
                SearchCall::Drop { definition, .. },
            ) if is_same(&now, definition) => Ok(node.indexes().remove(Some(&now.name))),
            // Another client has changed the index, so the work was for the wrong definition.
            (Ok(current), _) => {
                turn.release();
                call = current;
                continue;
            }
        };
        break (turn, queued);
    };
    if let Err(error) = async { await_saved(&sub.worker, queued?).await }.await {
        turn.release();
        return Err(error);
    }
    turn.finish().await?;
    match &call {
        // A member of release 0.9.0 takes no turn, and nor does a flush.
        SearchCall::Alter { altered, .. } => node.indexes().confirm_alteration(altered),
        _ => Ok(()),
    }
}

/// Does what would hold up other changes. It first takes a turn, because a node without a quorum must not begin.
async fn prepare(
    sub: &mut Subrequests<'_>,
    argv: Argv<'_>,
    call: &mut SearchCall,
) -> Result<(), String> {
    match call {
        // An application that creates its index at each start gets the error that it expects, even in an outage.
        SearchCall::Create(definition) => check_unused(&sub.worker.node, definition),
        SearchCall::Alter { altered, .. } => {
            Turn::take(sub, argv, Needs::Majority).await?.release();
            *altered = with_cutoff(&sub.worker.node, altered.clone())?;
            build(sub, altered).await
        }
        SearchCall::Drop {
            definition,
            deletes_documents: true,
        } => {
            Turn::take(sub, argv, Needs::Majority).await?.release();
            delete_documents(sub, definition).await
        }
        _ => Ok(()),
    }
}

fn check_unused(node: &Node, definition: &Definition) -> Result<(), String> {
    match node.search.definitions.catalog().resolve(&definition.name) {
        Some(_) => Err(SearchError::IndexExists.to_string()),
        None => Ok(()),
    }
}

fn create(node: &Arc<Node>, definition: Definition, ballot: Hlc) -> Result<Option<u64>, String> {
    check_unused(node, &definition)?;
    if node.search.is_full_for(definition.schema.hash()) {
        return Err(INDEXES_FULL.to_owned());
    }
    create_index(node, with_cutoff(node, definition)?, ballot)
}

/// Applies SKIPINITIALSCAN. The messages that spread the definition take the peers' clocks beyond its time.
fn with_cutoff(node: &Node, definition: Definition) -> Result<Definition, String> {
    let now = || node.keyspace.tick(node.clock.wall());
    definition.with_cutoff(now).map_err(|it| it.to_string())
}

/// A node that does not answer builds the index when it learns the definition.
async fn build(sub: &mut Subrequests<'_>, altered: &Definition) -> Result<(), String> {
    let (encoded, deadline): (Box<[u8]>, _) = (altered.encode().into(), sub.now() + BUILD_TIMEOUT);
    let mut pause = FIRST_PAUSE;
    while sub.now() < deadline {
        let mut peers = sub.worker.refreshed().members().up;
        peers.retain(|it| *it != NodeIndex::ME);
        let replies = sub
            .rpcs(&rpc::PrepareIndex::call(&encoded).to_each(&peers))
            .await;
        let own = sub.worker.node.indexes().prepare(altered);
        match replies.into_iter().flatten().fold(own, Ord::max) {
            Preparation::Ready => return Ok(()),
            Preparation::Building => sleep(pause).await,
            Preparation::NoRoom => return Err(NO_ROOM.to_owned()),
        }
        pause = PAUSE_MAX.min(2 * pause);
    }
    Err(UNFINISHED.to_owned())
}
