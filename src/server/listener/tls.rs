//! Accepts the clients of the TLS port. Handshakes run on their own thread, so that their signatures delay neither
//! commands, nor plain clients, nor peers. A client reaches a worker only after its handshake.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::{accept_failed, admit, prepare};
use crate::env::clock::sleep;
use crate::env::net::tls::{self, Port};
use crate::env::task;
use crate::node::Node;
use crate::worker::pool::WorkerPool;

/// Handshakes in progress. Each holds a file descriptor, and up to 64 KiB of input.
const HANDSHAKES_MAX: usize = 256;

/// The time limit of a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// At the limit, a handshake of this age gives way to a new client. Younger ones do not, so a burst of clients waits in
/// the listen backlog and none of them fails.
const EVICTABLE_AFTER: Duration = Duration::from_secs(1);

/// Starts the thread. It ends when the result is dropped.
pub(super) fn start(
    listeners: Vec<std::net::TcpListener>,
    node: Arc<Node>,
    spread: Arc<WorkerPool>,
) -> io::Result<oneshot::Sender<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let listeners: io::Result<Vec<_>> = {
        let _context = runtime.enter();
        listeners.into_iter().map(TcpListener::from_std).collect()
    };
    let (listeners, (running, stopped)) = (listeners?, oneshot::channel());
    task::thread("tls", move || {
        tokio::task::LocalSet::new().block_on(&runtime, async {
            tokio::select! {
                biased;
                _ = stopped => {}
                () = accept_on(listeners, &node, &spread) => {}
            }
        });
    })?;
    Ok(running)
}

async fn accept_on(mut listeners: Vec<TcpListener>, node: &Arc<Node>, spread: &Arc<WorkerPool>) {
    let mut handshakes = Handshakes::default();
    loop {
        let (socket, peer) = match accept_any(&mut listeners).await {
            Ok(accepted) => accepted,
            Err(error) => {
                accept_failed(&error).await;
                continue;
            }
        };
        handshakes.make_room().await;
        let run = handshake(Arc::clone(node), Arc::clone(spread), socket, peer);
        let begun = (node.clock.now(), peer, task::local("tls handshake", run));
        handshakes.0.push_back(begun);
        // Handshakes in progress go first, so that they do not age behind a burst of new ones.
        tokio::task::yield_now().await;
    }
}

async fn accept_any(listeners: &mut [TcpListener]) -> io::Result<(TcpStream, SocketAddr)> {
    // No address starves another.
    listeners.rotate_left(1);
    std::future::poll_fn(|context| {
        let mut polls = listeners.iter().map(|one| one.poll_accept(context));
        polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}

async fn handshake(node: Arc<Node>, spread: Arc<WorkerPool>, socket: TcpStream, peer: SocketAddr) {
    let credentials = node.config.load().tls.credentials.clone();
    let stream = prepare(socket, super::keepalive_seconds(&node));
    let (Some(credentials), Ok(stream)) = (credentials, stream) else {
        return;
    };
    let accept = tls::accept(stream, Arc::clone(&credentials.clients), Port::Client);
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, accept).await {
        // A task of its own: an eviction must not cancel it between registering the client and handing it over.
        Ok(Ok(stream)) => drop(task::local("tls client", async move {
            admit(&node, &spread, stream, peer).await;
        })),
        Ok(Err(error)) => tracing::debug!(%peer, %error, "closed a client of the TLS port"),
        Err(_) => tls::report_accept(Port::Client, peer, &"it timed out"),
    }
}

/// Handshakes in progress with their start times, oldest first.
#[derive(Default)]
struct Handshakes(VecDeque<(Instant, SocketAddr, JoinHandle<()>)>);

impl Handshakes {
    /// Waits until one more may begin.
    async fn make_room(&mut self) {
        loop {
            self.0.retain(|(.., task)| !task.is_finished());
            if self.0.len() < HANDSHAKES_MAX {
                return;
            }
            match self
                .0
                .pop_front_if(|(begun, ..)| begun.elapsed() > EVICTABLE_AFTER)
            {
                Some((_, peer, oldest)) => {
                    oldest.abort();
                    tls::report_accept(
                        Port::Client,
                        peer,
                        &"it stalled while other clients were waiting",
                    );
                }
                None => sleep(Duration::from_millis(2)).await,
            }
        }
    }
}
