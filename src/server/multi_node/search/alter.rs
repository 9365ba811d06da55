//! FT.ALTER. The nodes build the wider index beside the old one, which answers until the definition changes.

use std::time::Duration;

use super::with_cutoff;
use crate::env::clock::sleep;
use crate::node::replication::routing_table::NodeIndex;
use crate::protocol::search::Preparation;
use crate::replication::rpc;
use crate::search::Definition;
use crate::server::multi_node::settings;
use crate::server::subrequests::Subrequests;

/// The pause between two questions to the nodes doubles from the first to the second of these.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(200);

const BUILD_TIMEOUT: Duration = Duration::from_mins(10);

const NO_ROOM: &str =
    "OOM the altered index does not fit beside the present one, which stays; see search.max_memory";
const UNFINISHED: &str =
    "TRYAGAIN the altered index is still being built, and the present one stays";

pub(super) async fn run(
    sub: &mut Subrequests<'_>,
    old: &Definition,
    altered: Definition,
) -> Result<(), String> {
    settings::require_quorum(sub).await?;
    let altered = with_cutoff(&sub.worker.node, altered)?;
    build(sub, &altered).await?;
    settings::require_quorum(sub).await?;
    let ticket = sub.worker.node.indexes().alter(old, altered.clone())?;
    settings::await_change(sub, ticket).await?;
    sub.worker.node.indexes().confirm_alteration(&altered)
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
