//! Routing: `Router` decides on which node a command runs.
//!
//! It sits between dispatch and the cluster, and also records what each reply waits for.
//!
//! Dispatch calls it through the trait `Elsewhere`, in three steps. `route` or `route_exec` chooses the node, and
//! forwards the command if that is a peer. For a local command, `before` or `before_read` checks under the partition
//! lock that it may run. Afterwards, `ran` or `ran_reads` adds its quorum wait to the `PendingReplies`.

mod atomicity;
mod locate;
mod locks;
mod postpone;
mod precheck;
mod quorum;
pub(crate) mod reroute;
mod retry;
mod safe_writes;
mod scripts;
mod seat_check;
mod strong;
mod zone;

use std::sync::atomic::Ordering::Relaxed;

use smallvec::SmallVec;

use self::atomicity::needs_transaction;
use self::locks::LockGate;
use self::scripts::user_for_scripts;
use super::codec::forwarded::ForwardedRequest;
use super::codec::transaction::{item, quorum_of, unit_words};
use super::codec::{LOCAL_KEYS, LOCAL_SESSION, MARKED, PASSED_ON, UNIT, as_user, by_client, marks};
use super::data_plane::DataPlane;
use super::pipeline::fence::{Fence, Role};
use super::pipeline::{PendingReplies, SavedSession, Span, Waits};
use super::quorum::read_before_write::Consulted;
use crate::commands::blocking::may_block;
use crate::commands::elsewhere::{Before, Elsewhere, Routed};
use crate::commands::sort::names_others;
use crate::commands::{Command, CommandError, Group, KeySpec, Semantics, Trait, queued};
use crate::config::SafeWrites;
use crate::membership::Capability;
use crate::node::Locked;
use crate::node::replication::routing_table::NodeIndex;
use crate::protocol::receipts::{Repeat, RequestId};
use crate::protocol::transaction::message::CONTENDED;
use crate::resp::Argv;
use crate::session::{Queue, Quorum, ReplyMode, Session, Watched};
use crate::types::{Database, PartitionId, Writes};
use locate::{Places, is_local_getversions};

/// The router for one pipeline batch of one connection.
pub struct Router<'a> {
    plane: &'a mut DataPlane,
    pending: &'a mut PendingReplies,
    /// Another node forwarded the command.
    forwarded: bool,
    /// The command has been forwarded twice, so it must not be forwarded again.
    passed_on: bool,
    /// The command runs here even if this node is not the seat.
    anyway: bool,
    /// The command reads only the local copy.
    local_only: bool,
    /// This node refused the command because it is not the seat.
    refuses: bool,
    /// The number of pending items that have no span yet.
    unplaced: usize,
    /// The partitions of the current command's keys.
    partitions: SmallVec<[PartitionId; 4]>,
    /// The reads made before the next command's write.
    consulted: Consulted,
    /// The command's keys for which no owner could be read.
    unread: Vec<(Database, Box<[u8]>)>,
    /// The command's reads have already been compared with other owners.
    compared: bool,
    /// The database and quorum options of the current command.
    asks: (Database, Option<Quorum>),
    /// How much longer the client's node will wait.
    left_ms: u64,
    /// The command has been sent to another node before, which did not run it.
    was_refused: bool,
    gate: LockGate,
    fence: Fence,
    /// Whether `client.pipeline_order` is `strict`. The setting is read when a command first needs it.
    is_strict: Option<bool>,
    /// `client.safe_writes`, read in the same way.
    safe_writes: Option<SafeWrites>,
    /// For a forwarded command, the time after which it must not begin to write.
    deadline_us: Option<u64>,
    /// The command was forwarded here with half the usual time to begin (see `link::request_age`).
    has_short_window: bool,
    /// The ID that a forwarded command keeps on its second hop.
    id: Option<RequestId>,
    /// Set if the command is the second run of a lost write.
    repeat: Option<Repeat>,
    /// The command is a repeat that must not run, because the first run may have arrived or the peer cannot check that.
    declines_repeat: bool,
    /// A request that cannot run now is retried.
    may_postpone: bool,
    /// Whether the current command goes to the seat of the cluster or of the zone.
    writes: Writes,
    /// The command was forwarded here as one on local keys.
    came_local: bool,
    /// The command reads one strong key in place.
    reads_strong: bool,
}

impl<'a> Router<'a> {
    /// Creates the router for a client connection.
    pub fn new(plane: &'a mut DataPlane, pending: &'a mut PendingReplies) -> Self {
        Self {
            plane,
            pending,
            forwarded: false,
            passed_on: false,
            anyway: false,
            local_only: false,
            refuses: false,
            unplaced: 0,
            partitions: SmallVec::new(),
            consulted: Consulted::default(),
            unread: Vec::new(),
            compared: false,
            asks: (Database(0), None),
            left_ms: u64::MAX,
            was_refused: false,
            gate: LockGate::default(),
            fence: Fence::default(),
            is_strict: None,
            safe_writes: None,
            deadline_us: None,
            has_short_window: false,
            id: None,
            repeat: None,
            declines_repeat: false,
            may_postpone: false,
            writes: Writes::Global,
            came_local: false,
            reads_strong: false,
        }
    }

    /// Creates the router for a forwarded command.
    pub fn forwarded(
        plane: &'a mut DataPlane,
        pending: &'a mut PendingReplies,
        ask: &ForwardedRequest,
    ) -> Self {
        let left_ms = ask.left_ms(plane.batch_us, plane.view.request_timeout_ms);
        Self {
            forwarded: true,
            passed_on: ask.passed_on,
            anyway: ask.local,
            left_ms,
            has_short_window: ask.is_brief,
            came_local: ask.has_local_keys,
            id: ask.id,
            repeat: ask.repeat.as_deref().copied(),
            deadline_us: Some(ask.deadline_us(plane.view.request_timeout_ms)),
            ..Self::new(plane, pending)
        }
    }

    /// Whether the command was refused because this node is not its seat. The client's node then reroutes it.
    pub fn refuses(&self) -> bool {
        self.refuses
    }

    fn refuse(&mut self, places: &Places, write: bool) -> Routed {
        self.refuses = true;
        if write {
            self.pending.order.refuse(&places.partitions);
        }
        Routed::Refused(CommandError::text(NOT_SEAT))
    }

    /// Assigns the span of the command that has just run to its pending items.
    pub fn place(&mut self, span: Span) {
        let unplaced = std::mem::take(&mut self.unplaced);
        if unplaced > 0 {
            self.pending.place_last(unplaced, span);
        }
    }

    fn push(&mut self, waits: Waits) {
        self.unplaced += 1;
        let (database, once) = self.asks;
        // The node that has the client enforces its timeout.
        if self.forwarded || once.is_none_or(|quorum| quorum.timeout_ms.is_none()) {
            self.pending.allow_overtime();
        }
        let asked = SavedSession {
            database,
            once,
            unit: None,
            repeat: None,
        };
        self.pending.push_of(waits, Span::default(), asked);
    }

    /// Queues a command on the link to `to`, and adds the wait for its reply.
    fn send_words<'k>(
        &mut self,
        session: &Session,
        (to, places): (NodeIndex, &Places),
        flags: u8,
        write: bool,
        words: impl ExactSizeIterator<Item = &'k [u8]>,
    ) {
        let (mut item, is_local) = (item(session, flags), self.writes == Writes::Local);
        if is_local {
            item.protocol |= LOCAL_KEYS;
            if session.writes() == Some(Writes::Local) {
                item.protocol |= LOCAL_SESSION;
            }
            self.pending.order.follow_in_zone(&places.partitions);
        }
        let number = self.send_in_time(to, item, write, words);
        self.plane.node.stats.peers.forwarded.fetch_add(1, Relaxed);
        let written = if write { number } else { 0 };
        for partition in &places.partitions {
            self.pending.order.follow(*partition, to, written);
        }
        // The search for a lost write asks the owners in all zones.
        let mut tracer = if write && !is_local {
            self.plane.tracer(to, number)
        } else {
            None
        };
        if let (Some(tracer), Some(id)) = (&mut tracer, self.id) {
            tracer.id = id;
        }
        let waits = Waits::Sent {
            tracer,
            to,
            number,
            write,
            is_last_try: self.is_last_try(to),
            partitions: places.partitions.clone(),
            silent: session.reply_mode != ReplyMode::On
                && session.reply_mode != ReplyMode::SkipNext,
        };
        self.push(waits);
    }

    /// Whether a request may begin before the earlier ones of its pipeline have ended.
    #[inline]
    fn passes_fence(&mut self, session: &Session, send: &Send<'_>) -> bool {
        // A retry, a forwarded request or a subrequest has passed the fence already, on the client's connection.
        if self.forwarded || session.is_reported {
            return true;
        }
        let role = match send.what {
            What::Command(command, argv) => Role::of(command, argv),
            What::Unit => Role::of_exec(session, send.write),
        };
        if self.pending.is_empty() {
            self.fence = Fence::default();
        } else if self.is_strict.is_none() {
            self.is_strict = Some(self.plane.node.config.load().client.has_strict_pipelines);
        }
        self.fence
            .admit(role, &self.partitions, self.is_strict == Some(true))
    }

    /// Decides whether a request whose keys are at `places` runs here, or is forwarded, split, postponed or refused.
    fn settle_route(&mut self, session: &Session, places: &Places, send: &Send<'_>) -> Routed {
        self.partitions.clear();
        places
            .partitions
            .iter()
            .for_each(|at| self.partitions.push(*at));
        let Some(to) = places.to else {
            return Routed::Here;
        };
        let order = &self.pending.order;
        // A local write waits too, but starts its quorum reads first. See `may_run`.
        let is_behind = send.write && to != NodeIndex::ME && order.has_postponed(&self.partitions);
        let follows = |at: &PartitionId| order.followed(*at).is_some();
        // Once the earlier commands have finished, this one need not go to their node.
        let cannot_follow = places.several && places.partitions.iter().any(follows);
        if places.overtakes || is_behind || cannot_follow {
            return Routed::Again;
        }
        if places.is_unreachable {
            return self.wait_for_owner(session, places, send);
        }
        let write = send.write;
        let is_behind_refused = write && order.has_refused(&places.partitions);
        if self.forwarded && (places.several || is_behind_refused) {
            // The client's node has a different routing table. It reroutes or splits the command.
            return self.refuse(places, write);
        }
        if places.several || write && to != NodeIndex::ME && self.is_safe_write(session, &send.what)
        {
            return Routed::Split;
        }
        if !self.passes_fence(session, send) {
            return Routed::Again;
        }
        if to == NodeIndex::ME {
            let unable = write
                .then(|| self.precheck_error(session, &send.what))
                .flatten();
            if self.forwarded && write && self.is_losing_seat(unable.is_some()) {
                return self.refuse(places, write);
            }
            return unable.map_or(Routed::Here, |error| {
                self.retry_or_reject(session, places, error)
            });
        }
        if self.anyway {
            return Routed::Here;
        }
        // A repeat is not forwarded again, because this node may still consider the failed seat to be up.
        if self.forwarded && (self.passed_on || self.repeat.is_some() || !self.plane.is_up(to)) {
            return self.refuse(places, write);
        }
        if self.plane.is_full(to) {
            return self.retry_or_reject(session, places, quorum::OVERLOAD);
        }
        self.forward(session, (to, places), send)
    }

    /// Whether a client's write for another seat runs as a transaction.
    #[inline]
    fn is_safe_write(&mut self, session: &Session, what: &What<'_>) -> bool {
        let config = &self.plane.node.config;
        let setting = self
            .safe_writes
            .get_or_insert_with(|| config.load().client.safe_writes);
        setting.covers(session.consumer_writes > 0)
            && !(self.forwarded || self.anyway || self.repeat.is_some())
            && safe_writes::can_be_transaction(self.plane, session, what)
    }

    /// Sends a request to the node that runs it.
    #[inline]
    fn forward(
        &mut self,
        session: &Session,
        (to, places): (NodeIndex, &Places),
        send: &Send<'_>,
    ) -> Routed {
        let write = send.write;
        let user = user_for_scripts(session, &send.what);
        let has = |wanted| {
            let known = self.plane.view.node(to);
            known.is_some_and(|known| known.capabilities.contains(wanted))
        };
        let writer = session
            .writer
            .filter(|_| write && has(Capability::Tracking));
        if user.is_some() && !has(Capability::Users) {
            // An older node cannot apply the rules, so the client's node runs the script.
            return if self.forwarded {
                self.refuse(places, write)
            } else {
                Routed::Split
            };
        }
        let is_marked =
            write && (self.id.is_some() || self.repeat.is_some()) && has(Capability::Replies);
        if self.repeat.is_some() && !is_marked {
            self.declines_repeat = true;
            return Routed::Again;
        }
        // At most two hops: the second recipient must run or refuse the command.
        let hop = if self.forwarded { PASSED_ON } else { 0 };
        self.send_scripts(session, to, &send.what);
        let (mut flags, words) = match send.what {
            What::Command(_, argv) if user.is_none() && writer.is_none() && !is_marked => {
                self.send_words(session, (to, places), hop, write, argv.iter());
                return Routed::Sent;
            }
            What::Command(_, argv) => (hop, argv.iter().map(Box::from).collect()),
            What::Unit => (hop | UNIT, unit_words(session)),
        };
        let mut words = by_client(writer, as_user(user, words));
        if is_marked {
            flags |= MARKED;
            words.splice(..0, marks(self.id, self.repeat));
        }
        let words = words.iter().map(|word| &**word);
        self.send_words(session, (to, places), flags, write, words);
        Routed::Sent
    }
}

/// Why a node that is not the seat does not run a command; never seen by a client.
const NOT_SEAT: &str = "TRYAGAIN not the seat";

/// A request that is being routed.
struct Send<'a> {
    write: bool,
    what: What<'a>,
}

enum What<'a> {
    Command(&'static Command, Argv<'a>),
    /// An EXEC. Its commands are in the session's queue.
    Unit,
}

impl Elsewhere for Router<'_> {
    fn route(&mut self, session: &Session, command: &'static Command, argv: Argv<'_>) -> Routed {
        self.local_only = false;
        self.writes = Writes::Global;
        self.reads_strong = false;
        self.asks = (session.database, Some(quorum_of(session)));
        self.gate.covers_partition = false;
        let is_strong = self.names_strong(command, argv);
        if !is_strong && self.gate.take_timeout() {
            return Routed::Refused(CommandError::text(CONTENDED));
        }
        if self.anyway {
            self.local_only = true;
            return Routed::Here;
        }
        match command.spec.semantics {
            // RING EXPLAIN shows what this very node holds.
            Semantics::Local if command.spec.group == Group::Dynamo => return Routed::Here,
            Semantics::Local if command.spec.keys != KeySpec::None => {
                return self.route_watch(session, command, argv);
            }
            Semantics::Local if !self.pending.is_empty() && command.is(Trait::ChangesReplies) => {
                return Routed::Again;
            }
            Semantics::Local => return Routed::Here,
            Semantics::Coverage | Semantics::NodeWide => {
                return if self.forwarded {
                    Routed::Here
                } else {
                    Routed::Split
                };
            }
            Semantics::QuorumRead | Semantics::QuorumWrite | Semantics::ReadModifyWrite => {}
        }
        if command.spec.keys == KeySpec::None {
            return Routed::Here;
        }
        if !command.write && is_local_getversions(command, argv) {
            self.local_only = true;
            return Routed::Here;
        }
        if self.may_be_local(session)
            && let Some(routed) = self.route_local(session, command, argv)
        {
            return routed;
        }
        // For a blocking command, the connection tries it, joins the wait queue and retries.
        if names_others(command, argv) || may_block(command, argv) && session.may_wait() {
            return Routed::Split;
        }
        if is_strong {
            return self.route_strong(session, command, argv);
        }
        let places = match self.place_command(session, command, argv) {
            Ok(places) => places,
            Err(error) => return Routed::Refused(error),
        };
        let send = Send {
            write: command.write,
            what: What::Command(command, argv),
        };
        self.settle_route(session, &places, &send)
    }

    fn route_exec(&mut self, session: &Session) -> Routed {
        self.local_only = false;
        self.writes = Writes::Global;
        self.reads_strong = false;
        self.asks = (session.database, Some(quorum_of(session)));
        self.gate.covers_partition = false;
        if self.gate.take_timeout() {
            return Routed::Refused(CommandError::text(CONTENDED));
        }
        let has_transactions = self.plane.view.has_transactions();
        if session.queue.as_ref().is_none_or(|queue| queue.aborted) {
            return Routed::Here;
        }
        if self.may_be_local(session)
            && let Some(routed) = self.route_local_exec(session)
        {
            return routed;
        }
        if let Some(routed) = self.route_strong_exec(session) {
            return routed;
        }
        let (mut write, mut of_session) = (false, false);
        let mut all = Places::default();
        for (command, argv) in queued(session) {
            // The node that runs the EXEC relays its messages, so publishing alone does not split it.
            let is_wide = !command.publishes
                && matches!(
                    command.spec.semantics,
                    Semantics::Coverage | Semantics::NodeWide
                );
            of_session |= command.own_copy || command.is(Trait::UsesSession);
            if !self.pending.is_empty() && command.is(Trait::ChangesReplies) {
                return Routed::Again;
            }
            let is_transaction =
                has_transactions && needs_transaction(&self.plane.node, command, argv);
            if is_wide || is_transaction || names_others(command, argv) {
                all.several = true;
                all.to.get_or_insert(NodeIndex::ME);
                continue;
            }
            write |= command.write || command.publishes;
            // The key of RING EXPLAIN does not affect routing.
            let keys = command.keys(argv).filter(|_| !command.own_copy);
            self.place_unit(&mut all, command.write, keys);
        }
        let watched = session.watched.iter().map(|watched| &*watched.key);
        self.place_unit(&mut all, false, watched);
        all.several |= has_transactions && write && all.partitions.len() > 1;
        if all.several && self.forwarded {
            return self.refuse(&all, write);
        }
        // Session commands must run here. So must the others, for MONITOR to show them.
        of_session |= has_transactions && !self.forwarded && self.plane.node.is_monitored();
        all.several |= of_session && all.to.is_some_and(|to| to != NodeIndex::ME);
        let send = Send {
            write,
            what: What::Unit,
        };
        self.settle_route(session, &all, &send)
    }

    fn before(
        &mut self,
        keys: &mut Locked<'_>,
        named: &mut dyn Iterator<Item = (Database, &[u8])>,
    ) -> Before {
        // Every write in place passes this point under its partition's lock, however it was routed.
        let (all, mut checked);
        let named: &mut dyn Iterator<Item = (Database, &[u8])> = if self.has_strong() {
            all = named.collect::<SmallVec<[_; 4]>>();
            if self.must_reroute(&all) {
                return Before::Again;
            }
            checked = all.iter().copied();
            &mut checked
        } else {
            named
        };
        match self.repeat {
            None if self.writes == Writes::Local => self.may_run_in_zone(keys, named, true),
            None => self.may_write(keys, named),
            // The key has become local since the first run.
            Some(_) if self.writes == Writes::Local => {
                self.declines_repeat = true;
                Before::Again
            }
            Some(repeat) => self.may_repeat(keys, named, repeat),
        }
    }

    fn before_read(
        &mut self,
        keys: &mut Locked<'_>,
        named: &mut dyn Iterator<Item = (Database, &[u8])>,
    ) -> Before {
        if self.writes == Writes::Local {
            return self.may_run_in_zone(keys, named, false);
        }
        self.may_read(keys, named)
    }

    fn unread(&self) -> &[(Database, Box<[u8]>)] {
        &self.unread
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
        if self.unplaced > 0 {
            self.pending.keep_last(queue, watched);
        }
    }

    fn ran(
        &mut self,
        session: &Session,
        keys: &mut Locked<'_>,
        read: &mut dyn Iterator<Item = &[u8]>,
        wrote: bool,
    ) {
        if self.reads_strong {
            return self.confirm_strong_read(keys, read);
        }
        self.await_quorum(session, keys, read, wrote);
    }
}
