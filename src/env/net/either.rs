//! Either the system's sockets or a simulated network's: builds with the simulator have both, since
//! other tests of such a build use real ones.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BufMut;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

use super::simulated::{self, End, Port};

/// One side of a connection.
#[derive(Debug)]
pub enum Stream {
    /// A socket.
    Tcp(TcpStream),
    /// An end in the simulated network.
    Simulated(End),
}

/// Where connections arrive.
#[derive(Debug)]
pub enum Listener {
    /// A socket.
    Tcp(TcpListener),
    /// A port in the simulated network.
    Simulated(Port),
}

/// A stream on its way to another thread.
#[derive(Debug)]
pub enum Handed {
    /// A socket.
    Tcp(std::net::TcpStream),
    /// An end, which stays where it is.
    Simulated(End),
}

/// Takes a stream off this thread's runtime.
pub fn hand_over(stream: Stream) -> io::Result<Handed> {
    Ok(match stream {
        Stream::Tcp(stream) => Handed::Tcp(stream.into_std()?),
        Stream::Simulated(end) => Handed::Simulated(end),
    })
}

/// Takes it onto this thread's.
pub fn take_over(handed: Handed) -> io::Result<Stream> {
    Ok(match handed {
        Handed::Tcp(stream) => Stream::Tcp(TcpStream::from_std(stream)?),
        Handed::Simulated(end) => Stream::Simulated(end),
    })
}

/// A stream of the system.
pub fn of_tcp(stream: TcpStream) -> Stream {
    Stream::Tcp(stream)
}

/// A listener that is bound already.
pub fn listen(listener: std::net::TcpListener) -> io::Result<Listener> {
    listener.set_nonblocking(true)?;
    Ok(Listener::Tcp(TcpListener::from_std(listener)?))
}

/// The stream ends after what is written next: both travel together.
pub fn end_with_next(stream: &Stream) -> io::Result<()> {
    match stream {
        Stream::Tcp(stream) => super::cork(&SockRef::from(stream)),
        Stream::Simulated(_) => Ok(()),
    }
}

/// Has the other side closed, or shut its half? That shows behind bytes which nobody has read yet, too.
pub fn has_ended(stream: &Stream) -> bool {
    match stream {
        Stream::Tcp(stream) => super::is_shut(stream),
        Stream::Simulated(end) => end.has_ended(),
    }
}

/// The stream ends once the other side's system has acknowledged nothing of what was sent for so long.
pub fn end_when_unheard(stream: &Stream, time: Duration) -> io::Result<()> {
    match stream {
        Stream::Tcp(stream) => super::wait_unheard(&SockRef::from(stream), time),
        Stream::Simulated(_) => Ok(()),
    }
}

/// What the other side has not acknowledged when the stream is dropped is not sent again.
pub fn forget_unsent(stream: &Stream) -> io::Result<()> {
    match stream {
        Stream::Tcp(stream) => SockRef::from(stream).set_linger(Some(Duration::ZERO)),
        // It arrives as soon as it can, before anything that is sent on a new one.
        Stream::Simulated(_) => Ok(()),
    }
}

/// Reads what is there, or would block.
pub fn read_there(stream: &Stream, into: &mut Vec<u8>) -> io::Result<usize> {
    stream.try_read_buf(into)
}

/// Small writes go out at once, and a silent peer is probed.
pub fn set_options(stream: &Stream, keepalive: &TcpKeepalive) -> io::Result<()> {
    let Stream::Tcp(stream) = stream else {
        return Ok(());
    };
    stream.set_nodelay(true)?;
    super::retransmit_linearly(&SockRef::from(stream));
    SockRef::from(stream).set_tcp_keepalive(keepalive)
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        Self::Tcp(stream)
    }
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Self::Tcp(listener)
    }
}

impl Listener {
    /// Waits for the next connection.
    pub async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, from) = listener.accept().await?;
                Ok((Stream::Tcp(stream), from))
            }
            Self::Simulated(port) => {
                let end = port.accept().await;
                Ok((Stream::Simulated(end), simulated::NOWHERE))
            }
        }
    }
}

impl Stream {
    /// Do small writes go out at once?
    pub fn nodelay(&self) -> io::Result<bool> {
        match self {
            Self::Tcp(stream) => stream.nodelay(),
            Self::Simulated(_) => Ok(true),
        }
    }

    /// Connects: over the simulated network where this thread has one.
    pub async fn connect(address: &str) -> io::Result<Self> {
        if simulated::is_installed() {
            return simulated::connect(address).await.map(Self::Simulated);
        }
        TcpStream::connect(address).await.map(Self::Tcp)
    }

    /// Reads what is there, or would block.
    pub fn try_read_buf(&self, into: &mut impl BufMut) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.try_read_buf(into),
            Self::Simulated(end) => {
                let bytes = end.try_read(into.remaining_mut())?;
                into.put_slice(&bytes);
                Ok(bytes.len())
            }
        }
    }

    /// Writes what fits, or would block.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.try_write(bytes),
            Self::Simulated(end) => end.try_write(bytes),
        }
    }

    /// Waits until there may be something to read.
    pub async fn readable(&self) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => stream.readable().await,
            Self::Simulated(end) => {
                std::future::poll_fn(|context| end.poll_readable(context)).await;
                Ok(())
            }
        }
    }

    /// The same as a poll.
    pub fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(stream) => stream.poll_read_ready(context),
            Self::Simulated(end) => end.poll_readable(context).map(Ok),
        }
    }

    /// Waits until something may be written.
    pub async fn writable(&self) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => stream.writable().await,
            Self::Simulated(_) => Ok(()),
        }
    }

    /// The other side's address.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(stream) => stream.peer_addr(),
            Self::Simulated(_) => Ok(simulated::NOWHERE),
        }
    }

    /// This side's address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(stream) => stream.local_addr(),
            Self::Simulated(_) => Ok(simulated::NOWHERE),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Tcp(stream) => Pin::new(stream).poll_read(context, into),
            Self::Simulated(end) => {
                ready!(end.poll_readable(context));
                let bytes = end.try_read(into.remaining())?;
                into.put_slice(&bytes);
                Poll::Ready(Ok(()))
            }
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut *self {
            Self::Tcp(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Simulated(end) => Poll::Ready(end.try_write(bytes)),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Tcp(stream) => Pin::new(stream).poll_flush(context),
            Self::Simulated(_) => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut *self {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Simulated(_) => Poll::Ready(Ok(())),
        }
    }
}
