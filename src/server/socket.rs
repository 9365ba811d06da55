//! The socket of a client connection: reads requests, and writes replies and pushed frames.
//!
//! Every reply leaves through [`Socket::reply`], so no path can skip the rules for replies.

use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::pipeline::Pipeline;
use super::tracking::append_invalidations;
use super::withheld::cut_replies;
use crate::commands::{acl, end_shard_subscriptions};
use crate::env::clock::sleep;
use crate::env::net::{Stream, end_with_next, has_ended};
use crate::node::clients::departures::Departure;
use crate::node::clients::fence::{Fence, FenceVerdict};
use crate::node::clients::lease::ClientLease;
use crate::resp::MAX_REQUEST_BYTES;
use crate::session::{Confirmation, Gauge, Session, Turn};
use crate::worker::Worker;
use crate::worker::backlog::{AHEAD_BYTES_MAX, Ahead};

/// What one read asks for; a request larger than this grows its buffer as it arrives.
const READ_BYTES: usize = 16 * 1024;

/// After a batch that has waited for an fsync, a read asks for twice its size, up to this. A bulk load then shares each
/// fsync among more requests.
const BULK_READ_BYTES: usize = 512 * 1024;

/// Reasons to close a client that does not read.
const TOO_MANY_PUSHES: &str = "its pending output exceeded client-output-buffer-limit";
const TOO_MANY_REQUESTS: &str = "it sent 1 GB of requests without reading the replies";

/// A killed client still gets its remaining replies, as long as it reads this often.
const KILLED_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// The input that a connection may buffer before AUTH.
const UNAUTHENTICATED_BUFFER_BYTES: usize = 64 * 1024;

/// A lingering close reads for this long at most, and before AUTH only this many bytes.
const LINGER: Duration = Duration::from_secs(2);
const UNAUTHENTICATED_LINGER_BYTES: usize = 1 << 20;

pub(super) struct Socket {
    pub(super) worker: Rc<Worker>,
    pub(super) stream: Stream,
    /// Input that arrived while a command or a reply was waiting.
    pub(super) backlog: Ahead,
    /// The client left while its command was waiting.
    pub(super) is_gone: bool,
    /// Its blocking command has found nothing, and must take no later element once the client has closed.
    pub(super) awaits_element: bool,
    /// The client closed at least its sending side while writes were held.
    pub(super) departure: Option<Departure>,
    /// No further request runs. The connection ends this long after its last reply.
    pub(super) closes_after: Option<Duration>,
    /// The fence's seal from when the unanswered requests were read.
    pub(super) read_under: u64,
}

/// What the rules for replies need to know about those that leave together.
#[derive(Clone, Copy)]
pub(super) struct Replies {
    /// One of them has depended on other nodes or on a failed commit.
    pub(super) has_waited: bool,
    /// They end a batch. This is the length of the input that is left, which is part of a request.
    pub(super) unexecuted: Option<usize>,
}

impl Replies {
    /// Replies that have waited, in the middle of a batch.
    pub(super) const AWAITED: Self = Self {
        has_waited: true,
        unexecuted: None,
    };
}

/// What ends the wait of a blocked client.
pub(super) enum Woken {
    /// A key has received an element, or its wait queue has moved.
    Turn(Turn),
    /// It is time to renew the place in the wait queues, or to check again.
    Due,
    /// Time is up, or CLIENT UNBLOCK says so.
    TimedOut,
    /// CLIENT UNBLOCK id ERROR.
    Unblocked,
    /// The client has left or was killed.
    Gone,
}

impl Socket {
    /// Waits for input, and writes pushed frames meanwhile. False: the connection has ended.
    pub(super) async fn receive(
        &mut self,
        session: &mut Session,
        pipeline: &mut Pipeline,
    ) -> io::Result<bool> {
        loop {
            let event = self.next_event(session).await;
            if session.handle.killed.load(Ordering::Acquire) {
                return Ok(false);
            }
            if matches!(event, Event::Mail) {
                self.deliver(session, &mut pipeline.output).await?;
                // Input goes before further frames, because it may be an UNSUBSCRIBE.
                if !self.has_sent_more().await {
                    continue;
                }
            }
            let wanted = (2 * pipeline.fsynced_bytes).clamp(READ_BYTES, BULK_READ_BYTES);
            if let Some(read) = self.read(&mut pipeline.input, wanted).await {
                session.confirmation = Confirmation::Missing;
                self.read_under = Fence(&self.worker.node).seal_id();
                return read.map(|bytes| bytes > 0);
            }
        }
    }

    /// Writes some pushed frames. Then yields, because writes to a fast client never wait.
    pub(super) async fn deliver(
        &mut self,
        session: &mut Session,
        output: &mut Vec<u8>,
    ) -> io::Result<()> {
        // The user may have lost a channel that these frames come from.
        if acl::refresh(&self.worker.node, session) {
            return Err(ErrorKind::PermissionDenied.into());
        }
        let node = &self.worker.node;
        if session.handle.is_cluster_client && node.steering.referral.ends_subscriptions() {
            end_shard_subscriptions(node, session);
        }
        release_invalidations(session);
        let is_borrowed = output.capacity() == 0;
        if is_borrowed {
            *output = self.worker.buffers.take();
        }
        if !session.handle.mailbox.drain(output) {
            return Err(report_slow_client(session, TOO_MANY_PUSHES));
        }
        let has_frames = !output.is_empty();
        if has_frames {
            self.write(session, output).await?;
        }
        // A subscriber may never reach the end of a batch, where buffers are trimmed.
        self.worker.buffers.reclaim_output(output, is_borrowed);
        if has_frames {
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn next_event(&mut self, session: &Session) -> Event {
        let mailbox = &session.handle.mailbox;
        std::future::poll_fn(|context| {
            if mailbox.poll_ready(context) {
                return Poll::Ready(Event::Mail);
            }
            self.poll_readable(context).map(|()| Event::Readable)
        })
        .await
    }

    /// Waits for more input.
    fn poll_readable(&self, context: &mut Context<'_>) -> Poll<()> {
        if self.backlog.is_empty() {
            self.stream.poll_read_ready(context).map(|_| ())
        } else {
            Poll::Ready(())
        }
    }

    /// Whether more input is ready now.
    async fn has_sent_more(&self) -> bool {
        std::future::poll_fn(|context| Poll::Ready(self.poll_readable(context).is_ready())).await
    }

    /// Reads the available input, and returns its length, or `None` if the read would block. It takes a buffer only
    /// now, so that an idle connection holds none. A short read tells tokio that the socket is drained, which saves a
    /// second system call.
    async fn read(&mut self, input: &mut Vec<u8>, wanted: usize) -> Option<io::Result<usize>> {
        if let Some(bytes) = self.backlog.move_chunk_to(input) {
            // Reading the backlog never waits, so yield to the worker's other clients.
            tokio::task::yield_now().await;
            return Some(Ok(bytes));
        }
        if input.capacity() == 0 {
            *input = self.worker.buffers.take();
        }
        if input.capacity() - input.len() < wanted {
            input.reserve(wanted.max(input.len()));
        }
        let mut read = pin!(self.stream.read_buf(input));
        let read = std::future::poll_fn(|context| match read.as_mut().poll(context) {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending => Poll::Ready(None),
        })
        .await;
        if let Some(Ok(bytes)) = &read {
            self.worker.stats.input_bytes.add(*bytes as u64);
        }
        read
    }

    /// Drops the first error that the client must not get, and all later replies. If there is one, no further request
    /// may run.
    #[inline]
    pub(super) fn withhold(&mut self, session: &Session, output: &mut Vec<u8>, has_waited: bool) {
        if let Some(delay) = cut_replies(&self.worker.node, &session.handle, output, has_waited) {
            self.closes_after = Some(delay);
        }
    }

    /// Sends replies, without the withheld ones and with the invalidations that are due. False: the connection must
    /// end now.
    #[inline]
    pub(super) async fn reply(
        &mut self,
        session: &mut Session,
        output: &mut Vec<u8>,
        replies: Replies,
    ) -> io::Result<bool> {
        if Fence(&self.worker.node).seal_id() != 0 && !output.is_empty() {
            Box::pin(self.await_fence(session, output)).await;
        }
        self.withhold(session, output, replies.has_waited);
        if let Some(order) = &mut session.reply_order
            && order.restore(output)
        {
            session.reply_order = None;
        }
        if session.is_tracking && (!output.is_empty() || replies.unexecuted.is_some()) {
            append_invalidations(&self.worker.node, session, output).await;
        }
        // A node that is closing sends its FIN with the last reply, so that the client sends no further request.
        let is_last = self.worker.node.shutdown.is_closing()
            && replies.unexecuted == Some(0)
            && !output.is_empty()
            && !self.has_sent_more().await
            && end_with_next(&self.stream).is_ok();
        self.write(session, output).await?;
        Ok(!is_last && self.closes_after.is_none())
    }

    /// Holds the replies to requests from before the node's seal. If the cluster is fenced meanwhile, they are dropped
    /// and the connection ends, because its successor may lack those writes.
    #[cold]
    async fn await_fence(&mut self, session: &Session, output: &mut Vec<u8>) {
        loop {
            match Fence(&self.worker.node).judge_reply(&session.handle, self.read_under) {
                FenceVerdict::Pass => return,
                FenceVerdict::Wait => self.worker.node.admission().hold().await,
                FenceVerdict::Refuse => break,
            }
        }
        output.clear();
        self.closes_after = Some(Duration::ZERO);
    }

    /// Sends a piece of the file that SYNC asks for, which is no reply.
    pub(super) async fn send_file(
        &mut self,
        session: &Session,
        piece: &mut Vec<u8>,
    ) -> io::Result<()> {
        self.write_all(session, piece).await
    }

    /// Writes replies or pushed frames, and discards them if the client has closed the connection. The requests that it
    /// sent before still run, and the end of its input ends the connection. The client lease stops those that a load
    /// balancer has given up.
    #[inline]
    async fn write(&mut self, session: &Session, output: &mut Vec<u8>) -> io::Result<()> {
        match self.write_all(session, output).await {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::BrokenPipe | ErrorKind::ConnectionReset
                ) && !session.handle.killed.load(Ordering::Acquire) =>
            {
                session.handle.gauges.set(Gauge::OutputBytes, 0);
                output.clear();
                release_invalidations(session);
                Ok(())
            }
            written => written,
        }
    }

    async fn write_all(&mut self, session: &Session, output: &mut Vec<u8>) -> io::Result<()> {
        if output.is_empty() {
            release_invalidations(session);
            return Ok(());
        }
        let length = output.len();
        let mut sent = 0;
        while sent < length {
            let (_, rest) = output.split_at(sent);
            match self.stream.try_write(rest) {
                Ok(count) => sent += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    let waiting = rest.len() as u64;
                    let handle = &session.handle;
                    handle.gauges.set(Gauge::OutputBytes, waiting);
                    self.await_writable(session).await?;
                }
                Err(error) => return Err(error),
            }
        }
        let handle = &session.handle;
        handle.gauges.set(Gauge::OutputBytes, 0);
        self.worker.stats.output_bytes.add(length as u64);
        output.clear();
        release_invalidations(session);
        Ok(())
    }

    /// Waits until the socket is writable, without a timeout, and buffers input meanwhile. Pending replies need no
    /// limit, because no command runs until they are written.
    async fn await_writable(&mut self, session: &Session) -> io::Result<()> {
        let mut may_send_more = true;
        loop {
            let handle = &session.handle;
            if handle.killed.load(Ordering::Acquire) {
                let writable = tokio::time::timeout(KILLED_WRITE_TIMEOUT, self.stream.writable());
                return writable.await.map_err(|_| ErrorKind::TimedOut)?;
            }
            let reads = may_send_more && self.backlog.bytes() < buffer_limit(session);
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
                Blocked::Overflowed => return Err(report_slow_client(session, TOO_MANY_PUSHES)),
                // A client that has closed only its sending half still gets its replies.
                Blocked::Readable => may_send_more = self.read_ahead(session)?,
            }
        }
    }

    /// Reads input into the backlog. False: the client has closed its sending half.
    pub(super) fn read_ahead(&mut self, session: &Session) -> io::Result<bool> {
        match self.backlog.read(&self.stream) {
            Ok(0) => return Ok(false),
            Ok(bytes) => self.worker.stats.input_bytes.add(bytes as u64),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        if self.backlog.bytes() > AHEAD_BYTES_MAX {
            return Err(report_slow_client(session, TOO_MANY_REQUESTS));
        }
        Ok(true)
    }

    /// Cancels the requests of a client that has closed during a fault of this node, and returns whether it did. That
    /// client may since have written the same keys through another node.
    pub(super) fn drop_if_abandoned(&mut self, session: &Session) -> bool {
        let node = &self.worker.node;
        let is_abandoned =
            ClientLease(node).doubts(&session.handle, node.mono_us()) && has_ended(&self.stream);
        if is_abandoned {
            self.is_gone = true;
            session.handle.cancel();
        }
        is_abandoned
    }

    /// Awaits `work`. If a client that awaits an element closes meanwhile, this cancels its request at once, because
    /// another client's transaction could serve it. So it does with an abandoned request.
    pub(super) async fn watch<T>(
        &mut self,
        session: &Session,
        mut work: Pin<&mut impl Future<Output = T>>,
    ) -> T {
        std::future::poll_fn(|context| {
            while self.awaits_element
                && !self.is_gone
                && self.stream.poll_read_ready(context).is_ready()
            {
                if !matches!(self.read_ahead(session), Ok(true)) {
                    self.is_gone = true;
                    session.handle.cancel();
                }
            }
            if !self.is_gone && self.stream.poll_read_ready(context).is_ready() {
                self.drop_if_abandoned(session);
            }
            work.as_mut().poll(context)
        })
        .await
    }

    /// Blocks the client until it is woken, the deadline passes or `due` elapses. Meanwhile it writes pushed frames,
    /// and reads input in order to notice a disconnect.
    pub(super) async fn block(
        &mut self,
        session: &mut Session,
        deadline: Option<Instant>,
        due: Option<Duration>,
    ) -> Woken {
        if !session.handle.is_delayed.load(Ordering::Relaxed) {
            session.handle.set_blocked(true);
        }
        let clock = self.worker.node.clock.clone();
        let left = deadline.map(|at| at.saturating_duration_since(clock.now()));
        let most = left.into_iter().chain(due).min();
        let mut time = pin!(sleep(most.unwrap_or(Duration::MAX)));
        loop {
            let event = std::future::poll_fn(|context| {
                // Check for a disconnect first, so that no element is taken for a client that has left.
                if self.stream.poll_read_ready(context).is_ready() {
                    return Poll::Ready(Event::Readable);
                }
                if session.handle.mailbox.poll_ready(context) {
                    return Poll::Ready(Event::Mail);
                }
                time.as_mut().poll(context).map(|()| Event::Time)
            })
            .await;
            match event {
                Event::Readable => {
                    if !matches!(self.read_ahead(session), Ok(true)) {
                        return Woken::Gone;
                    }
                }
                Event::Mail => {
                    if let Some(woken) = self.handle_mail(session).await {
                        return woken;
                    }
                }
                Event::Time if deadline.is_some_and(|at| at <= clock.now()) => {
                    return Woken::TimedOut;
                }
                Event::Time => return Woken::Due,
            }
        }
    }

    /// Handles a pushed frame or a signal.
    async fn handle_mail(&mut self, session: &mut Session) -> Option<Woken> {
        let delivered = self.deliver(session, &mut Vec::new()).await;
        let handle = &session.handle;
        if delivered.is_err() || handle.killed.load(Ordering::Acquire) {
            return Some(Woken::Gone);
        }
        match handle.unblock.load(Ordering::Acquire) {
            0 => {}
            2 => return Some(Woken::Unblocked),
            _ => return Some(Woken::TimedOut),
        }
        handle.take_invitation().map(Woken::Turn)
    }

    /// Shuts the sending half after a protocol error, and discards input for a while. Closing at once would reset a
    /// client that is still sending, which might then miss the error.
    pub(super) async fn linger(&mut self, session: &Session) {
        self.backlog = Ahead::default();
        let limit = if session.authenticated {
            MAX_REQUEST_BYTES
        } else {
            UNAUTHENTICATED_LINGER_BYTES
        };
        let discard = async {
            self.stream.shutdown().await?;
            let mut input = (&mut self.stream).take(limit as u64);
            tokio::io::copy(&mut input, &mut tokio::io::sink()).await
        };
        // The connection closes whatever the outcome.
        let _ = tokio::time::timeout(LINGER, discard).await;
    }
}

fn report_slow_client(session: &Session, why: &str) -> io::Error {
    let handle = &session.handle;
    let peer = handle.peer;
    tracing::warn!(client = handle.id, %peer, "closed a client because it reads too slowly: {why}");
    ErrorKind::TimedOut.into()
}

/// Sends the redirected invalidations that have waited for the replies so far.
#[inline]
fn release_invalidations(session: &Session) {
    if session.is_tracking {
        let handle = &session.handle;
        handle.with_tracker(|tracker| tracker.replied(handle));
    }
}

/// How much input a connection may buffer.
pub(super) fn buffer_limit(session: &Session) -> usize {
    if session.authenticated {
        usize::MAX
    } else {
        UNAUTHENTICATED_BUFFER_BYTES
    }
}

enum Event {
    /// The client's mailbox has a pushed frame or a signal, such as a kill or a wake-up.
    Mail,
    Readable,
    Time,
}

/// What ends a wait for the socket to become writable.
enum Blocked {
    Writable(io::Result<()>),
    Readable,
    Killed,
    /// The client's mailbox has exceeded its limit and dropped frames.
    Overflowed,
}
