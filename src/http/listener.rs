//! Limits the number and lifetime of HTTP connections. A slow or idle client keeps its slot for 30 s at most, or until
//! a new client needs it.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use axum::extract::connect_info::Connected;
use axum::serve::IncomingStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::Https;
use crate::env::Clock;
use crate::env::clock::sleep;
use crate::env::net::tls::{self, Port};
use crate::env::net::{Stream, unmapped};

/// The connection limit: enough for a few scrapers, probes and browsers.
const CONNECTIONS_MAX: usize = 64;

/// The maximum age of a connection. A page takes milliseconds, and a scraper that uses keep-alive reconnects.
const LIFETIME: Duration = Duration::from_secs(30);

/// A connection keeps its slot for at least this long. After a stall, more health checks can be waiting than there are
/// slots, and each needs a moment for its answer.
const GRACE: Duration = Duration::from_millis(100);

/// A listener that accepts every connection, and closes the oldest at the limit.
pub(super) struct Bounded {
    listener: TcpListener,
    https: Option<Https>,
    /// The open connections, oldest first.
    visits: VecDeque<Slot>,
}

struct Slot {
    taken: Instant,
    /// Dropping it closes the connection.
    stays: oneshot::Sender<()>,
}

impl Bounded {
    pub(super) fn new(listener: TcpListener, https: Option<Https>) -> Self {
        Self {
            listener,
            https,
            visits: VecDeque::new(),
        }
    }

    /// Registers a new connection, and returns a future that completes when it must close.
    async fn take_place(&mut self) -> End {
        let clock = Clock::System;
        loop {
            self.visits.retain(|visit| !visit.stays.is_closed());
            let is_old = |oldest: &mut Slot| clock.now() >= oldest.taken + GRACE;
            if self.visits.len() < CONNECTIONS_MAX || self.visits.pop_front_if(is_old).is_some() {
                break;
            }
            sleep(Duration::from_millis(1)).await;
        }
        let (stays, goes) = oneshot::channel();
        let taken = clock.now();
        self.visits.push_back(Slot { taken, stays });
        Box::pin(async move {
            tokio::select! {
                biased;
                _ = goes => {}
                () = sleep(LIFETIME) => {}
            }
        })
    }
}

impl axum::serve::Listener for Bounded {
    type Io = Visit;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Visit, SocketAddr) {
        loop {
            // If accept fails, the client has to retry.
            if let Ok((stream, from)) = self.listener.accept().await {
                let end = Some(self.take_place().await);
                let state = match &self.https {
                    Some(https) => {
                        let handshake = tls::accept(stream.into(), https.config(), Port::Http);
                        State::Handshake(Box::pin(handshake))
                    }
                    None => State::Open(stream.into()),
                };
                return (Visit { state, end }, unmapped(from));
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// The visitor's address, for handlers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer(pub(super) SocketAddr);

impl Connected<IncomingStream<'_, Bounded>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Bounded>) -> Self {
        Self(*stream.remote_addr())
    }
}

/// A connection with a limited lifetime.
pub(super) struct Visit {
    state: State,
    /// `None` once the connection has expired.
    end: Option<End>,
}

type End = Pin<Box<dyn Future<Output = ()> + Send>>;

enum State {
    /// The TLS handshake runs in the connection's own task, within the connection's limits.
    Handshake(Pin<Box<dyn Future<Output = io::Result<Stream>> + Send>>),
    Open(Stream),
}

impl Visit {
    /// The stream, once the handshake is done. An error if that has failed or the time is up.
    fn poll_stream(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut Stream>>> {
        let end = self.end.as_mut();
        if end.is_none_or(|end| end.as_mut().poll(context).is_ready()) {
            self.end = None;
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        if let State::Handshake(handshake) = &mut self.state {
            let stream = ready!(handshake.as_mut().poll(context));
            // After a failure, the finished handshake is not polled again.
            self.state = State::Open(stream.inspect_err(|_| self.end = None)?);
        }
        match &mut self.state {
            State::Open(stream) => Poll::Ready(Ok(Pin::new(stream))),
            State::Handshake(_) => Poll::Pending,
        }
    }
}

impl AsyncRead for Visit {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_stream(context))?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Visit {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_stream(context))?.poll_write(context, bytes)
    }

    /// A [`Stream`] buffers nothing.
    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_stream(context))?.poll_shutdown(context)
    }
}
