//! Socket I/O of a client connection.
//!
//! A connection's socket: bytes in, replies out with one write, frames that others push in between.

use std::io::ErrorKind;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::AsyncReadExt;

use super::Connection;
use crate::commands::acl;
use crate::env::net::end_with_next;
use crate::worker::backlog::AHEAD_BYTES_MAX;

/// What one read asks for; a request larger than this grows its buffer as it arrives.
const READ_BYTES: usize = 16 * 1024;

/// Room for the replies of a usual pipeline is kept: what a long one needed ten thousand idle connections would hold.
pub(super) const OUTPUT_KEPT_BYTES: usize = 64 * 1024;

/// Why a client is closed that does not read.
const DEAF: &str = "its pending messages exceeded 32 MB, or 8 MB for a minute";
const STUBBORN: &str = "it sent 1 GB of requests without reading the replies";

/// A client that is to go gets what is left of its replies, as long as it takes some this often.
const PARTING: Duration = Duration::from_secs(1);

impl Connection {
    /// Waits for bytes or for frames pushed by others. False: the connection is over.
    pub(super) async fn arrive(&mut self) -> std::io::Result<bool> {
        loop {
            let event = self.event().await;
            if self.session.handle.killed.load(Ordering::Acquire) {
                return Ok(false);
            }
            if matches!(event, Event::Mail) {
                self.deliver().await?;
                // What was sent meanwhile has its turn, however many frames there are: it may ask for an
                // end to them.
                if !self.has_sent_more().await {
                    continue;
                }
            }
            if let Some(read) = self.read().await {
                return read.map(|bytes| bytes > 0);
            }
        }
    }

    /// Writes some of the frames that others have pushed. Then everybody else of this worker has a turn: as long
    /// as the socket takes them nothing here waits.
    pub(super) async fn deliver(&mut self) -> std::io::Result<()> {
        // The user may have lost a channel that these frames come from.
        if acl::refresh(&self.worker.node, &mut self.session) {
            return Err(ErrorKind::PermissionDenied.into());
        }
        self.release_invalidations();
        if !self.session.handle.mailbox.drain(&mut self.output) {
            return Err(self.too_slow(DEAF));
        }
        if !self.output.is_empty() {
            self.flush().await?;
            // Whoever only listens never comes to the end of a batch.
            self.output.shrink_to(OUTPUT_KEPT_BYTES);
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    fn too_slow(&self, why: &str) -> std::io::Error {
        let handle = &self.session.handle;
        let peer = handle.peer;
        tracing::warn!(client = handle.id, %peer, "closed a client because it reads too slowly: {why}");
        ErrorKind::TimedOut.into()
    }

    async fn event(&mut self) -> Event {
        let mailbox = &self.session.handle.mailbox;
        std::future::poll_fn(|context| {
            if mailbox.poll_ready(context) {
                return Poll::Ready(Event::Mail);
            }
            self.poll_readable(context).map(|()| Event::Readable)
        })
        .await
    }

    /// Has the client sent more than the input holds? Waits until it has.
    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<()> {
        if self.ahead.is_empty() {
            self.stream.poll_read_ready(context).map(|_| ())
        } else {
            Poll::Ready(())
        }
    }

    /// The same, and does not wait.
    async fn has_sent_more(&self) -> bool {
        std::future::poll_fn(|context| Poll::Ready(self.poll_readable(context).is_ready())).await
    }

    /// Reads what is there into a buffer taken only now, so that an idle connection holds none.
    /// `None`: nothing was there after all. A short read tells tokio that the socket is drained,
    /// which saves a second system call.
    async fn read(&mut self) -> Option<std::io::Result<usize>> {
        if let Some(bytes) = self.ahead.hand_on(&mut self.input) {
            // Nothing here waits for a socket: the others of this worker have their turn between two pieces.
            tokio::task::yield_now().await;
            return Some(Ok(bytes));
        }
        if self.input.capacity() == 0 {
            self.input = self.worker.take_buffer();
        }
        if self.input.capacity() - self.input.len() < READ_BYTES {
            self.input.reserve(READ_BYTES.max(self.input.len()));
        }
        let Self {
            stream,
            input,
            worker,
            ..
        } = self;
        let mut read = pin!(stream.read_buf(input));
        let read = std::future::poll_fn(|context| match read.as_mut().poll(context) {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending => Poll::Ready(None),
        })
        .await;
        if let Some(Ok(bytes)) = &read {
            worker.stats.input_bytes.add(*bytes as u64);
        }
        read
    }

    /// Is the node closing, and nothing asked beyond this reply? Then the end of the connection comes with it:
    /// a client that looks before it asks again has lost nothing.
    pub(super) async fn ends_with_reply(&mut self) -> bool {
        let is_closing = self.worker.node.closing.load(Ordering::Relaxed);
        let asks = self.executed < self.input.len();
        if !is_closing || self.output.is_empty() || asks {
            return false;
        }
        !self.has_sent_more().await && end_with_next(&self.stream).is_ok()
    }

    pub(super) async fn flush(&mut self) -> std::io::Result<()> {
        if self.output.is_empty() {
            self.release_invalidations();
            return Ok(());
        }
        let written = self.output.len();
        let mut from = 0;
        while from < written {
            let rest = self.output.get(from..).unwrap_or_default();
            match self.stream.try_write(rest) {
                Ok(some) => from += some,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    let waiting = rest.len() as u64;
                    let handle = &self.session.handle;
                    handle.output_bytes.store(waiting, Ordering::Relaxed);
                    self.writable().await?;
                }
                Err(error) => return Err(error),
            }
        }
        let handle = &self.session.handle;
        handle.output_bytes.store(0, Ordering::Relaxed);
        self.worker.stats.output_bytes.add(written as u64);
        self.output.clear();
        self.release_invalidations();
        Ok(())
    }

    /// Sends the redirected invalidations that have waited for the replies so far.
    #[inline]
    fn release_invalidations(&self) {
        if self.session.is_tracking {
            let handle = &self.session.handle;
            handle.with_tracker(|tracker| tracker.replied(handle));
        }
    }

    /// The same before more is run. Others of this worker have their turn first, and among them whoever sends what the
    /// last pass has put in: as long as the socket takes the replies nothing here waits.
    pub(super) async fn flush_amid(&mut self) -> std::io::Result<()> {
        self.flush().await?;
        tokio::task::yield_now().await;
        Ok(())
    }

    /// Waits until the client takes more, for as long as it likes, and reads on meanwhile. Redis bounds the
    /// replies that wait; here they are few, for nothing more is run before they are out.
    async fn writable(&mut self) -> std::io::Result<()> {
        let mut sends = true;
        loop {
            let handle = &self.session.handle;
            if handle.killed.load(Ordering::Acquire) {
                let writable = tokio::time::timeout(PARTING, self.stream.writable());
                return writable.await.map_err(|_| ErrorKind::TimedOut)?;
            }
            let reads = sends && self.ahead.bytes() < self.buffer_limit();
            let blocked = {
                let mut writable = pin!(self.stream.writable());
                std::future::poll_fn(|context| {
                    if let Poll::Ready(writable) = writable.as_mut().poll(context) {
                        return Poll::Ready(Blocked::Writable(writable));
                    }
                    if !handle.mailbox.watch(context) {
                        return Poll::Ready(Blocked::Overflowed);
                    }
                    if handle.killed.load(Ordering::Acquire) {
                        return Poll::Ready(Blocked::Killed);
                    }
                    if reads && self.stream.poll_read_ready(context).is_ready() {
                        return Poll::Ready(Blocked::Readable);
                    }
                    Poll::Pending
                })
                .await
            };
            match blocked {
                Blocked::Writable(writable) => return writable,
                Blocked::Killed => {}
                Blocked::Overflowed => return Err(self.too_slow(DEAF)),
                // It may have closed its sending half only.
                Blocked::Readable => sends = self.read_ahead()?,
            }
        }
    }

    /// Reads on while the client waits for something. False: it sends no more.
    pub(super) fn read_ahead(&mut self) -> std::io::Result<bool> {
        match self.ahead.read(&self.stream) {
            Ok(0) => return Ok(false),
            Ok(bytes) => self.worker.stats.input_bytes.add(bytes as u64),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        if self.ahead.bytes() > AHEAD_BYTES_MAX {
            return Err(self.too_slow(STUBBORN));
        }
        Ok(true)
    }
}

enum Event {
    Mail,
    Readable,
}

/// What ends a wait for the client to take more.
enum Blocked {
    Writable(std::io::Result<()>),
    Readable,
    Killed,
    /// Frames for it have been lost.
    Overflowed,
}
