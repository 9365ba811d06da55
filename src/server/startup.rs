//! Joins the cluster and starts the peer listener and the control task.
//!
//! `cli` first joins the cluster, then opens the data, then starts the control task.

use std::net::{SocketAddr, TcpListener as StdListener};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::listener::Server;
use crate::commands::{acl, enable_merge_functions};
use crate::config::Config;
use crate::control::{
    self, Control, Event, JoinError, Joined, Started, accepted, local_of, second_cluster,
};
use crate::engine::ClockAtStart;
use crate::engine::storage::{OpenError, Storage};
use crate::env::clock::sleep;
use crate::env::net::{self, Stream};
use crate::env::{Clock, service, task};
use crate::membership::StopReason;
use crate::node::clients::missing_data::MissingData;
use crate::node::status::obstacles::watch_obstacles;
use crate::node::status::second_cluster::{Sighting, report_second_cluster};
use crate::node::{BootError, Identity, Node, Part};
use crate::peer::dial::RELAY;
use crate::peer::{Class, Door, Established, HANDSHAKE_TIMEOUT};
use crate::types::NodeId;
use crate::worker::inbox::WorkerMessage;
use crate::worker::net::path;
use crate::worker::pool::Workers;

/// The capacity of the queue of authenticated peer connections.
const AUTHENTICATED_QUEUE: usize = 256;

/// How long a node that `--found` has just made a cluster listens for an older one. A member dials each other member at
/// least every two seconds.
const LISTENING: Duration = Duration::from_millis(2_500);

/// For this long, a node that has founded a cluster believes a call from an older one that it cannot verify. Any longer
/// would let a local user without the password stop a single node that has data.
const NEW_FOUNDER_MS: u64 = 60_000;

/// Why a node cannot join its cluster. Nothing was changed.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct EnterError(#[from] JoinError);

impl EnterError {
    /// Whether the cluster has removed this node, so that no restart can help.
    pub fn is_removal(&self) -> bool {
        matches!(self.0, JoinError::Stopped(StopReason::Removed))
    }
}

/// A node that knows its cluster, and has not opened its data yet.
pub struct Entered {
    /// The node's identity.
    pub identity: Identity,
    /// The node's role in the cluster.
    pub part: Part,
    joined: Joined,
    /// The node serves neither clients nor peers for the time [`LISTENING`].
    listens: bool,
}

impl Entered {
    /// Whether the cluster has other members.
    pub fn has_others(&self) -> bool {
        let members = self.joined.memory.state().members();
        members.present().any(|one| one.id != self.identity.node)
    }

    /// Opens the node's data. A node with peers doubts its clock until [`take_part`] has compared it with theirs.
    pub fn open(
        &self,
        config: Config,
        clock: Clock,
        storage: impl FnOnce(&Path) -> Result<Storage, OpenError>,
    ) -> Result<Arc<Node>, BootError> {
        let has_layout = self.joined.memory.state().layouts().newest().is_some();
        let at_start = if has_layout && !self.has_others() {
            ClockAtStart::Trusted
        } else {
            ClockAtStart::Doubted
        };
        Node::open_with(&self.identity, config, clock, at_start, self.part, storage)
    }
}

/// Finds the cluster that this node belongs to, or founds one. Waits for its seeds.
pub async fn enter(config: &Config, clock: &Clock, found: bool) -> Result<Entered, EnterError> {
    let (identity, joined) = control::enter(config, clock, found).await?;
    Ok(Entered {
        identity,
        part: Part {
            founds: joined.memory.begins(),
            alone: joined.memory.is_alone(),
            has_copies: joined.memory.has_copies(),
        },
        joined,
        listens: false,
    })
}

/// Reads the files of a data directory that [`enter`] reads, for `dynamo check`.
pub fn check_identity(directory: &Path) -> Result<(), EnterError> {
    Ok(control::check_identity(directory)?)
}

/// Like [`enter`], but a one-node cluster without keys first gives way to the cluster of its seeds, and
/// `cluster.bootstrap_expect` applies.
pub async fn enter_or_rejoin(
    config: &Config,
    clock: &Clock,
    found: bool,
    peers: Option<&StdListener>,
) -> Result<Entered, EnterError> {
    let bootstraps = config.cluster.bootstrap_expect > 0 && !config.peer.seeds.is_empty();
    if bootstraps && found {
        let reason =
            "--found contradicts cluster.bootstrap_expect, which lets the nodes elect the founder";
        return Err(JoinError::Refused(reason.to_owned()).into());
    }
    second_cluster::leave_if_empty(config, clock).await?;
    // Seeds require a peer port.
    if let Some(listener) = peers.filter(|_| bootstraps) {
        control::bootstrap(config, clock, listener).await?;
    }
    let mut entered = enter(config, clock, found).await?;
    // Without seeds, only a call can show that the node was a member before it lost its disk.
    entered.listens = found && entered.part.founds && config.peer.seeds.is_empty();
    service::loading();
    Ok(entered)
}

/// Starts the node's part in the cluster: the peer port and the control task, which run until the process ends.
/// Returns once the node has the users of the peers that it can reach.
pub async fn take_part(
    node: &Arc<Node>,
    server: &Server,
    entered: Entered,
    listener: Option<net::Listener>,
) -> std::io::Result<()> {
    let (workers, listens) = (server.workers(), entered.listens);
    let (is_first, founds) = (entered.joined.memory.is_first(), entered.part.founds);
    let (started, events) = oneshot::channel();
    let (its_node, its_workers) = (Arc::clone(node), workers.clone());
    // The control task has its own thread, so that saving the cluster state to a slow disk blocks nothing else.
    let run = move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime can be built where the main one could");
        tokio::task::LocalSet::new().block_on(&runtime, async move {
            let Started {
                mut control,
                events,
            } = start(&its_node, &its_workers, entered.joined);
            // `take_part` waits for this.
            let _ = started.send((control.events(), control.fetch_users()));
            control.run(events).await;
        });
    };
    task::thread("control", run)?;
    let (events, has_users) = events.await.map_err(std::io::Error::other)?;
    // A node that was admitted before the cluster had its users would ask nobody for a login.
    if is_first {
        load_users(node, is_first).await?;
    }
    hear(node, workers, events, listener, listens, founds);
    task::local("obstacles", watch_obstacles(Arc::clone(node)));
    task::local("seed check", second_cluster::watch_seeds(Arc::clone(node)));
    if listens {
        sleep(LISTENING).await;
    }
    has_users.await.map_err(std::io::Error::other)?;
    if !is_first {
        load_users(node, is_first).await?;
    }
    Ok(())
}

/// Gives a new cluster the users of this node's file, or compares the file with the cluster's users.
async fn load_users(node: &Node, is_first: bool) -> std::io::Result<()> {
    if let Some(ticket) = acl::load_at_start(node, is_first).map_err(std::io::Error::other)? {
        node.facts.until_kept(ticket).await;
    }
    Ok(())
}

/// Like `take_part`, but on the current thread.
#[cfg(feature = "simulation")]
pub fn part(node: &Arc<Node>, workers: Workers, entered: Entered, listener: Option<net::Listener>) {
    let Started { control, events } = start(node, &workers, entered.joined);
    let sender = control.events();
    task::local("control", control.run(events));
    hear(node, workers, sender, listener, false, false);
}

/// Creates the control task, and gives each worker its event channel.
fn start(node: &Arc<Node>, workers: &Workers, joined: Joined) -> Started {
    enable_merge_functions(node);
    let started = Control::start(Arc::clone(node), joined, workers.all());
    for worker in workers.all() {
        // The inbox is empty, because no connection has been accepted yet.
        let _ = worker.try_send(WorkerMessage::Events(started.control.events()));
    }
    started
}

/// Starts accepting peers, if the node has a peer port.
fn hear(
    node: &Arc<Node>,
    workers: Workers,
    events: mpsc::Sender<Event>,
    listener: Option<net::Listener>,
    listens: bool,
    founds: bool,
) {
    let Some(listener) = listener else {
        return;
    };
    let door = Door::new(listener);
    let (proven, peers) = mpsc::channel(AUTHENTICATED_QUEUE);
    let local = {
        let (node, new_until_ms) = (Arc::clone(node), node.mono_ms() + NEW_FOUNDER_MS);
        move || {
            let mut local = local_of(&node);
            if founds && node.mono_ms() < new_until_ms {
                local.secrets.mark_new();
            }
            local
        }
    };
    let other_cluster = {
        let node = Arc::clone(node);
        move |from: SocketAddr, cluster, is_taken_for_member| {
            let caller = from.ip().to_string();
            report_second_cluster(&node, Sighting::Caller, cluster, &caller);
            if is_taken_for_member {
                MissingData(&node).called_as_member(cluster, &caller);
            }
        }
    };
    task::local("peer door", async move {
        door.run_reporting(local, proven, other_cluster).await;
    });
    let dispatch = dispatch_peers(Arc::clone(node), peers, workers, events);
    task::local("peers", async move {
        if listens {
            sleep(LISTENING).await;
        }
        dispatch.await;
    });
}

/// Dispatches authenticated peer connections to the control task, a relay or a worker.
async fn dispatch_peers(
    node: Arc<Node>,
    mut peers: mpsc::Receiver<(Stream, Established)>,
    workers: Workers,
    events: mpsc::Sender<Event>,
) {
    while let Some((stream, established)) = peers.recv().await {
        // A node that joined a displaced one would serve its empty store.
        if MissingData(&node).is_displaced()
            || !node.faults.may_hear(established.peer)
            || !node.observe(established.peer_hlc)
        {
            continue;
        }
        match established.class {
            Class::Control if established.worker == RELAY => {
                if established.peer_belongs {
                    let run = control::relay::serve(Arc::clone(&node), established.peer, stream);
                    task::local("relay", run);
                }
            }
            Class::Control => {
                let run = accepted(Arc::clone(&node), stream, established, events.clone());
                task::local("control peer", run);
            }
            _ if !established.peer_belongs => {}
            Class::Stream | Class::Bulk
                if node.time().is_heard() && !path::is_too_old(&node, established.peer) =>
            {
                pass_to_worker(&workers, stream, established);
            }
            Class::Stream | Class::Bulk => {
                let (node, workers) = (Arc::clone(&node), workers.clone());
                task::local("early peer", async move {
                    node.time().until_heard().await;
                    if has_recent_release(&node, established.peer).await {
                        pass_to_worker(&workers, stream, established);
                    }
                });
            }
        }
    }
}

/// Whether a peer may send data. If its stored entry is too old, this waits for gossip to bring the current one.
async fn has_recent_release(node: &Node, peer: NodeId) -> bool {
    let upgraded = path::until(node, peer, |it| it.too_old.is_none());
    !path::is_too_old(node, peer)
        || tokio::time::timeout(HANDSHAKE_TIMEOUT, upgraded)
            .await
            .is_ok()
}

fn pass_to_worker(workers: &Workers, stream: Stream, established: Established) {
    if let Ok(stream) = net::hand_over(stream)
        && let Some(worker) = workers.of_peer(established.class, established.worker)
    {
        // A full queue: the peer dials again.
        let _ = worker.try_send(WorkerMessage::Peer(
            stream,
            established.peer,
            established.actor,
        ));
    }
}
