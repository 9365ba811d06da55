//! Routing: `Router` decides on which node a command runs.
//!
//! It sits between dispatch and the cluster, and also records what each reply waits for.
//!
//! Dispatch calls it through the trait `Elsewhere`, in three steps. `route` or `route_exec` chooses a `Path` and
//! follows it. For a command that runs here, `before` or `before_read` checks under the partition lock that it may run.
//! Afterwards, `ran` or `ran_reads` adds its quorum wait to the `PendingReplies`.
//!
//! | Step | Files |
//! |---|---|
//! | Choose a path | `path`, with `locate`, `atomicity`, `safe_writes` and `reroute` |
//! | Follow it | `forward`, `witness`, `precheck`, `postpone` |
//! | Check under the lock | `seat_check`, `locks` |
//! | Wait for a quorum | `quorum`, `read_batch` |
//!
//! `strong` and `zone` have all steps for strong and for local keys, and `deciding` those for writes that decide. A
//! command runs *in place* if it works directly on this node's stored keys, and not on the copies of a transaction.

mod atomicity;
mod deciding;
mod forward;
mod locate;
mod locks;
pub(super) mod path;
mod postpone;
mod precheck;
mod quorum;
mod read_batch;
pub mod reroute;
mod safe_writes;
mod seat_check;
mod state;
mod strong;
mod witness;
mod zone;

use smallvec::SmallVec;

use self::locate::Consistency;
use self::path::{Chooser, Path, RoutedRequest};
use self::read_batch::Batching;
use self::state::{Attempt, Batch, Declined, FULL_TIMEOUT, Hop, Origin, RoutedCommand};
use super::codec::transaction::quorum_of;
use super::pipeline::Waits;
use super::pipeline::fence::{Fence, Role};
use super::{DataPlane, ForwardedRequest, PendingReplies, SavedSession, Span};
use crate::commands::elsewhere::{Before, Elsewhere, Routed};
use crate::commands::{Command, CommandError, is_script};
use crate::engine::Locked;
use crate::protocol::transaction::error::{NO_MAJORITY, SEAT_MOVING};
use crate::resp::Argv;
use crate::session::{Queue, Session, Watched};
use crate::types::{Database, PartitionId};

/// Why a node that is not the seat does not run a command; never seen by a client.
const NOT_SEAT: &str = "TRYAGAIN not the seat";

/// The router for one pipeline batch of one connection.
pub struct Router<'a> {
    /// The worker's peer links and routing table.
    plane: &'a mut DataPlane,
    /// What the replies of this batch wait for.
    pending: &'a mut PendingReplies,
    /// This field and the next three differ in how long they last (`state.rs`).
    batch: Batch,
    hop: Hop,
    attempt: Attempt,
    command: RoutedCommand,
    /// Why the router has left a command to its caller, if it has.
    declined: Option<Declined>,
}

impl<'a> Router<'a> {
    /// Creates the router for a client connection.
    #[inline]
    pub fn new(plane: &'a mut DataPlane, pending: &'a mut PendingReplies) -> Self {
        Self {
            plane,
            pending,
            batch: Batch::default(),
            hop: Hop {
                left_ms: FULL_TIMEOUT,
                ..Hop::default()
            },
            attempt: Attempt::default(),
            command: RoutedCommand::default(),
            declined: None,
        }
    }

    /// Creates the router for a forwarded command.
    #[inline]
    pub fn forwarded(
        plane: &'a mut DataPlane,
        pending: &'a mut PendingReplies,
        request: &ForwardedRequest,
    ) -> Self {
        let hop = Hop {
            origin: match (request.local, request.passed_on) {
                (true, _) => Origin::Direct,
                (false, true) => Origin::Relayed,
                (false, false) => Origin::Forwarded,
            },
            left_ms: request.left_ms(plane.batch_us, plane.routing.request_timeout_ms),
            deadline_us: Some(request.deadline_us(plane.routing.request_timeout_ms)),
            is_unconfirmed: false,
            is_brief: request.is_brief,
            has_local_keys: request.has_local_keys,
            id: request.id,
        };
        let mut router = Self::new(plane, pending);
        (router.hop, router.attempt.repeat) = (hop, request.repeat.as_deref().copied());
        router
    }

    /// Whether the command was refused because this node is not its seat. The client's node then reroutes it.
    pub fn refuses(&self) -> bool {
        self.declined == Some(Declined::NotSeat)
    }

    /// Will a command run here, if its key is in this partition?
    pub fn runs_here(&self, command: &Command, partition: PartitionId) -> bool {
        self.plane.runs_here(command, partition)
    }

    /// Makes a request the current one, and returns its path.
    #[inline]
    pub(super) fn begin(&mut self, session: &Session, request: &RoutedRequest<'_>) -> Path {
        (self.command.database, self.command.quorum) = (session.database, Some(quorum_of(session)));
        self.command.decision = None;
        // Only a plain read can be confirmed together with others (`read_batch.rs`). `waits` marks a blocking command.
        self.command.may_batch = self.batch.batching != Batching::Off
            && matches!(request, RoutedRequest::Command(it, _) if !it.write && !it.waits && !is_script(it));
        // A ticket is a place in the queue for a transaction's locks. One that has timed out is given up here.
        let ticket = &mut self.attempt.ticket;
        let chooser = Chooser {
            has_timed_out: ticket.take_if(|it| it.has_timed_out()).is_some(),
            request,
            session,
            plane: self.plane,
            pending: self.pending,
            batch: &self.batch,
            hop: &self.hop,
            attempt: &self.attempt,
        };
        chooser.choose(&mut self.command.places)
    }

    /// Ends the session's WATCH if the current command may show an older copy of an ordinary key than WATCH saw.
    #[cold]
    fn check_watch_sources(&self, path: &Path, session: &mut Session) {
        let (places, routing) = (&self.command.places, &self.plane.routing);
        if places.consistency != Consistency::Quorum {
            return;
        }
        for &partition in &places.partitions {
            let node = match path {
                Path::InPlace | Path::Forward(_) => places.to,
                Path::Split(_) => routing.route(partition).seat,
                _ => return,
            };
            let node = node.and_then(|it| routing.node(it));
            session.check_watch_source(partition, node.map(|it| it.id));
        }
    }

    /// Acts on a path. A request that is about to start can still be held up by its pipeline, or by missing replicas.
    #[inline]
    fn follow(&mut self, path: Path, session: &Session, request: &RoutedRequest<'_>) -> Routed {
        tracing::trace!(?path, places = ?self.command.places, "routing a request");
        let starts = matches!(path, Path::InPlace | Path::Forward(_) | Path::AwaitOwner);
        if starts && !self.try_pass_fence(session, request) {
            return self.await_earlier();
        }
        match path {
            Path::InPlace if self.command.places.write => self.precheck(session, request),
            Path::InPlace | Path::ThisNode => Routed::Here,
            Path::Forward(to) => self.forward(session, request, to),
            Path::Split(split) => {
                self.declined = Some(Declined::Split(split));
                Routed::Split
            }
            Path::AwaitEarlier => self.await_earlier(),
            Path::AwaitOwner => self.wait_for_owner(session),
            Path::AwaitZoneSeat => {
                if self.plane.routing.zone.is_none() {
                    // No policy has started the zone's seat machine, and this is the first session to need it.
                    self.plane.node.seats.want_zone();
                }
                self.postpone(session, SEAT_MOVING.to_owned())
            }
            Path::HandBack => self.hand_back(),
            Path::NoMajority => {
                self.count_unreachable();
                Routed::Refused(CommandError::text(NO_MAJORITY))
            }
            Path::Reject(error) => Routed::Refused(error),
        }
    }

    fn await_earlier(&mut self) -> Routed {
        self.declined = Some(Declined::AwaitsEarlier);
        Routed::Again
    }

    /// Returns a request to its entry node. Later writes to its partitions follow it, so that none overtakes it.
    fn hand_back(&mut self) -> Routed {
        debug_assert!(self.hop.is_from_peer(), "a client would see the refusal");
        self.declined = Some(Declined::NotSeat);
        self.pending.order.refuse(&self.command.places.partitions);
        Routed::Refused(CommandError::text(NOT_SEAT))
    }

    /// Assigns the span of the command that has just run to its pending items. A *span* says where its request and its
    /// reply are in the connection's buffers.
    #[inline]
    pub fn place(&mut self, span: Span) {
        let unplaced = std::mem::take(&mut self.command.unplaced);
        if unplaced > 0 {
            self.pending.place_last(unplaced, span);
        }
        if std::mem::take(&mut self.command.is_batched)
            && let Some(reads) = &mut self.pending.reads
        {
            reads.place_last(span);
        }
    }

    /// Adds a wait to the current command, with the session state that a retry needs.
    #[inline]
    fn push(&mut self, waits: Waits) {
        self.command.unplaced += 1;
        // Reuse the list of an earlier batch, to save an allocation.
        if self.pending.items.capacity() == 0 {
            self.pending.items = self.plane.spare_lists.pop().unwrap_or_default();
        }
        let (database, once) = (self.command.database, self.command.quorum);
        // A reply may wait beyond the default timeout, but not beyond one that the client has set. Only the client's
        // node enforces that.
        if self.hop.is_from_peer() || once.is_none_or(|quorum| quorum.timeout_ms.is_none()) {
            self.pending.allow_overtime();
        }
        let asked = SavedSession {
            database,
            once,
            ..SavedSession::default()
        };
        // `place` fills in the span once the command has run.
        self.pending
            .push_with_session(waits, Span::default(), asked);
    }

    /// Whether a request may begin before the earlier ones of its pipeline have ended. The *fence* has the rules
    /// (`pipeline/fence.rs`), and notes each request that it admits.
    #[inline]
    fn try_pass_fence(&mut self, session: &Session, request: &RoutedRequest<'_>) -> bool {
        // A retry, a forwarded request or a subrequest has passed the fence already, on the client's connection.
        if self.hop.is_from_peer() || session.is_reported {
            return true;
        }
        let role = match *request {
            RoutedRequest::Command(command, argv) => Role::of(command, argv),
            RoutedRequest::Exec => Role::of_exec(session, self.command.places.write),
        };
        // With nothing pending, the fence starts afresh, and the setting need not be loaded yet.
        if self.pending.is_empty() {
            self.batch.fence = Fence::default();
        } else if self.batch.is_strict.is_none() {
            self.batch.is_strict = Some(self.plane.node.config.load().client.has_strict_pipelines);
        }
        let (batch, partitions) = (&mut self.batch, &self.command.places.partitions);
        let is_strict = batch.is_strict == Some(true);
        batch.fence.admit(role, partitions, is_strict)
    }
}

impl Elsewhere for Router<'_> {
    fn route(
        &mut self,
        session: &mut Session,
        command: &'static Command,
        argv: Argv<'_>,
    ) -> Routed {
        if self.attempt.was_refused {
            atomicity::note_refused_script(self.plane, session, command, argv);
        }
        let request = RoutedRequest::Command(command, argv);
        let path = self.begin(session, &request);
        if !session.watched.is_empty() {
            self.check_watch_sources(&path, session);
        }
        self.follow(path, session, &request)
    }

    fn route_exec(&mut self, session: &Session) -> Routed {
        let path = self.begin(session, &RoutedRequest::Exec);
        self.follow(path, session, &RoutedRequest::Exec)
    }

    fn before(
        &mut self,
        keys: &mut Locked<'_>,
        named: &mut dyn Iterator<Item = (Database, &[u8])>,
    ) -> Before {
        // Every write in place passes this point under its partition's lock, however it was routed.
        // The keys are collected only if some prefix is strong, because that check needs a pass of its own.
        let (all, mut checked);
        let named: &mut dyn Iterator<Item = (Database, &[u8])> = if self.plane.needs_majorities() {
            all = named.collect::<SmallVec<_, 4>>();
            // A key has become strong since the write was routed.
            if self.must_reroute(&all) {
                return Before::Again;
            }
            checked = all.iter().copied();
            &mut checked
        } else {
            named
        };
        let is_write = true;
        // A repeat is the second run of a write whose seat failed before it answered.
        match self.attempt.repeat {
            None if self.command.places.is_in_zone() => self.check_zone_seat(keys, named, is_write),
            None => self.admit_write(keys, named),
            Some(repeat) => self.admit_repeat(keys, named, repeat),
        }
    }

    fn before_read(
        &mut self,
        keys: &mut Locked<'_>,
        named: &mut dyn Iterator<Item = (Database, &[u8])>,
    ) -> Before {
        if self.command.places.is_in_zone() {
            let is_write = false;
            return self.check_zone_seat(keys, named, is_write);
        }
        self.command.unread.clear();
        self.command.unlocked_epoch = None;
        if self.command.places.consistency == Consistency::OwnCopy || !self.may_be_locked(keys) {
            return Before::Run;
        }
        let named: SmallVec<_, 4> = named.collect();
        if self.command.places.consistency == Consistency::Majority
            && let [(_, key)] = *named.as_slice()
            && self.admit_strong_read(keys, key)
        {
            return Before::Run;
        }
        // A second run waits too. The lock's holder may have read its clock, and this run would show a later one.
        self.wait_for_locks(keys, &named)
    }

    fn unread(&self) -> &[(Database, Box<[u8]>)] {
        &self.command.unread
    }

    fn ran_reads(
        &mut self,
        session: &Session,
        keys: &mut Locked<'_>,
        read: &mut dyn Iterator<Item = (Database, &[u8])>,
    ) {
        self.await_reads(session, keys, read);
    }

    fn keep(&mut self, queue: Queue, watched: Vec<Watched>) {
        // Only an EXEC that waits for other nodes may have to run again.
        if self.command.unplaced > 0 {
            self.pending.save_exec(queue, watched);
        }
    }

    fn ran(
        &mut self,
        session: &Session,
        keys: &mut Locked<'_>,
        read: &mut dyn Iterator<Item = &[u8]>,
        wrote: bool,
    ) {
        // A strong read waits for votes. A plain read joins the pipeline's batch if it can. Any other command waits for
        // a quorum of its own.
        if self.command.places.consistency == Consistency::Majority {
            return self.confirm_strong_read(keys, read);
        }
        if wrote && self.may_have_written_several(keys) {
            return self.stamp_and_await_quorum(session, keys, read);
        }
        if !self.command.may_batch || wrote {
            return self.await_quorum(session, keys, read, wrote);
        }
        let mut names = SmallVec::<&[u8], 16>::new();
        read.for_each(|name| names.push(name));
        if !self.join_batch(keys, &names) {
            self.await_quorum(session, keys, &mut names.iter().copied(), wrote);
        }
    }
}
