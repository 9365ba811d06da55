//! Runs one node's steps of a cluster snapshot (`protocol::snapshot`).
//!
//! The coordinator (`server/snapshot.rs`) tells each node to pause writes, freeze the partitions whose seats it holds,
//! and resume. It then reads those partitions. The pause and the frozen partitions have leases, so a coordinator that
//! dies leaves nothing behind.
//!
//! The pause makes the frozen partitions of all nodes show one instant. No transaction is decided during it, and each
//! node applies those that were decided before. So the snapshot has each transaction in all its partitions or in none.
//!
//! A partition's *ledger* is the hidden hash with its open transactions. Its fields include *intents* (prepared
//! writes), *decisions* (whether to apply those) and *commit records* (the writes of a transaction in one partition).
//!
//! | Step | This node |
//! |---|---|
//! | `Survey` | Fails if it holds a hint for a node that takes part. Reports its seats, and the losses of data |
//! | `Sync` | Syncs the partitions whose seat it is with their other owners (`repair/catch_up.rs`) |
//! | `Pause` | Holds back writes and decisions. Reports its seats, and the decisions in their ledgers |
//! | `Check` | Fails if it holds a hint or a missed key for a seat, even one that it considers down |
//! | `Freeze` | Gets the decisions of all nodes, waits until it has applied them, and freezes its partitions |
//! | `Resume` | Ends the pause. Fails if the pause has lapsed or a seat has moved, since a write may then have run |
//! | `Read`, `Renew`, `Release` | Returns a page, extends the lease, or drops the frozen partitions |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::floors;
use super::frozen::{Context, Frozen};
use super::{CATCH_UP_TIMEOUT, OVER_DISK_LIMIT, READINGS_MAX, is_authoritative, on_reader_thread};
use crate::engine::Keyspace;
use crate::engine::keyspace::lazy_free::free;
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::transaction::LedgerView;
use crate::env::clock::sleep;
use crate::node::Node;
use crate::node::repair::anti_entropy::CatchUp;
use crate::protocol::saved_floors::NamedFloor;
use crate::protocol::seat::Epoch;
use crate::protocol::snapshot::{Answer, Frame, Step};
use crate::protocol::transaction::TransactionId;
use crate::protocol::transaction::ledger::Field;
use crate::types::injected::{Bug, is_injected};
use crate::types::{Database, NodeId, PartitionId};

/// Frozen partitions are dropped if the coordinator is silent for this long.
const LEASE_MS: u64 = 20_000;

/// The size of a page, and of a piece of a collection. Pages share their link with writes, so they are small.
const PAGE_BYTES: usize = 256 << 10;

const POLL: Duration = Duration::from_millis(1);

const TOO_SLOW: &str = "the pause ended before all nodes were ready";
pub const SLOW_SYNC: &str = "its sync with the other owners has not ended in time";
const BUSY: &str = "a long script is running";
const GONE: &str = "the snapshot has expired, or the node has restarted";

/// The partitions for which this node is authoritative, each with its epoch.
type Seats = Vec<(PartitionId, Epoch)>;

/// The coordinator's position in a snapshot that a client reads.
#[derive(Debug)]
pub struct Cursor {
    pub id: u64,
    /// The node that has frozen each partition.
    pub seats: Vec<NodeIndex>,
    /// The partition that the next page comes from.
    pub next: PartitionId,
    /// When the client last used the snapshot.
    pub used_ms: u64,
}

/// The unread partitions that this node has frozen for one snapshot.
struct Open {
    partitions: BTreeMap<PartitionId, Frozen>,
    floors: Vec<(PartitionId, NamedFloor)>,
    renewed_ms: u64,
    /// The disk limit has ended the snapshot.
    is_cancelled: bool,
}

/// The snapshots in which this node takes part.
#[derive(Default)]
pub struct ClusterSnapshots {
    /// When the pause ends, in [`Node::mono_ms`], or 0.
    paused_until: AtomicU64,
    /// The snapshot that has paused this node last, and the seats at that time.
    paused_by: Mutex<Option<(u64, Seats)>>,
    /// The frozen partitions, by snapshot ID.
    open: Mutex<BTreeMap<u64, Open>>,
    /// The snapshots that this node coordinates, by client ID.
    pub cursors: Mutex<BTreeMap<u64, Cursor>>,
}

impl std::fmt::Debug for ClusterSnapshots {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterSnapshots").finish_non_exhaustive()
    }
}

impl ClusterSnapshots {
    /// Drops the frozen partitions and ends the pause, if their leases have expired.
    pub fn expire(&self, now_ms: u64) {
        self.open
            .lock()
            .retain(|_, open| now_ms < open.renewed_ms + LEASE_MS);
        // A pause begins under this lock, so none can begin between the test and the store.
        let _guard = self.paused_by.lock();
        if self.paused_until.load(Ordering::SeqCst) <= now_ms {
            self.paused_until.store(0, Ordering::SeqCst);
        }
    }

    /// The number of snapshots with unread partitions.
    pub fn count(&self) -> usize {
        self.open
            .lock()
            .values()
            .filter(|open| !open.partitions.is_empty())
            .count()
    }

    /// Drops all frozen partitions. Their readers get an error.
    pub(super) fn cancel_all(&self) {
        for open in self.open.lock().values_mut() {
            open.is_cancelled = true;
            // Drop them here instead of calling `free`. Its thread has a low priority, and writes may be waiting for
            // the disk space.
            open.partitions.clear();
        }
    }

    /// Reads the next page of a frozen partition.
    fn read_frozen(
        &self,
        keyspace: &Keyspace,
        id: u64,
        partition: PartitionId,
    ) -> Result<Answer, String> {
        // The partition leaves the map while it is read, so that no disk read holds the lock.
        let all = &self.open;
        let frozen = match all.lock().get_mut(&id) {
            Some(open) if open.is_cancelled => return Err(OVER_DISK_LIMIT.to_owned()),
            open => open.and_then(|open| open.partitions.remove(&partition)),
        };
        let mut frozen = frozen.ok_or(GONE)?;
        let mut pieces = Vec::new();
        let mut bytes = 0;
        while bytes < PAGE_BYTES
            && let Some(piece) = frozen.next(keyspace, PAGE_BYTES)?
        {
            bytes += size_of_val(&piece) + piece.position.key.len() + piece.record.len();
            pieces.push(piece);
        }
        let has_more = bytes >= PAGE_BYTES;
        // Put the partition back, unless the snapshot was released or cancelled during the read.
        if has_more
            && let Some(open) = all.lock().get_mut(&id)
            && !open.is_cancelled
        {
            open.partitions.insert(partition, frozen);
        }
        let frame = Frame::Pieces { pieces }.encode().into();
        Ok(Answer::Page { frame, has_more })
    }

    fn end_pause(&self, id: u64) {
        let mut paused_by = self.paused_by.lock();
        if paused_by.take_if(|(snapshot, _)| *snapshot == id).is_some() {
            self.paused_until.store(0, Ordering::SeqCst);
        }
    }
}

impl Node {
    /// Whether writes and the decisions of transactions must wait for a snapshot.
    #[inline]
    pub fn is_paused_for_snapshot(&self) -> bool {
        if is_injected(Bug::SnapshotPausesNothing) {
            return false;
        }
        has_pause_lease(self)
    }
}

#[inline]
fn has_pause_lease(node: &Node) -> bool {
    let until = node.snapshots.paused_until.load(Ordering::Acquire);
    until != 0 && node.mono_ms() < until
}

fn authoritative_seats(node: &Node) -> Seats {
    let routing = node.routing();
    let ids = node
        .keyspace
        .partition_ids()
        .filter(|id| is_authoritative(node, *id));
    ids.map(|id| (id, routing.seats.promised(id))).collect()
}

/// This node's part in one snapshot.
#[derive(Clone, Copy)]
pub struct SnapshotSteps<'n> {
    node: &'n Arc<Node>,
    id: u64,
}

impl<'n> SnapshotSteps<'n> {
    pub fn new(node: &'n Arc<Node>, id: u64) -> Self {
        Self { node, id }
    }

    /// Runs one step.
    pub async fn run(self, step: Step) -> Answer {
        let (snapshots, id) = (&self.node.snapshots, self.id);
        let answer = match step {
            Step::Survey { up } => self.check_hints(&up).map(|()| {
                let seats = authoritative_seats(self.node).into_iter();
                let seats = seats.map(|(id, _)| id).collect();
                let losses = self.members_with_losses();
                Answer::Surveyed { seats, losses }
            }),
            Step::Sync { seats, up, spreads } => {
                let all = self.node.keyspace.partition_ids().zip(seats);
                let partitions = all.filter(|it| it.1 == self.node.id).map(|it| it.0);
                let request = CatchUp {
                    partitions: partitions.collect(),
                    up,
                    spreads,
                };
                // No coordinator waits longer. Dropping the request lets the next one run.
                let synced = self.node.repairs.catch_up(request);
                let synced = tokio::time::timeout(CATCH_UP_TIMEOUT, synced).await;
                let synced = synced.unwrap_or_else(|_| Err(SLOW_SYNC.to_owned()));
                synced.map(|()| Answer::Done)
            }
            Step::Pause { lease_ms } => self.pause_for(lease_ms).await,
            Step::Check { seats } => self.check_deliveries(&seats),
            Step::Freeze { decided } => self.freeze_after(decided.into_iter().collect()).await,
            Step::Resume => {
                // Check first, because the check needs the pause. It ends even if the check fails.
                let seats = self.paused_seats();
                snapshots.end_pause(id);
                seats.map(|_| Answer::Done)
            }
            Step::Floors => {
                let floors = snapshots.open.lock().get(&id).map(|it| it.floors.clone());
                (floors.map(|floors| Answer::Floors { floors })).ok_or_else(|| GONE.to_owned())
            }
            Step::Adopt { seats, floors } => {
                let adopted = floors::adopt(self.node, &seats, &floors).await;
                adopted.map(|()| Answer::Done)
            }
            Step::Read { partition } => {
                let node = Arc::clone(self.node);
                let read = move || node.snapshots.read_frozen(&node.keyspace, id, partition);
                on_reader_thread(self.node, read).await
            }
            Step::Renew => {
                if let Some(open) = snapshots.open.lock().get_mut(&id) {
                    open.renewed_ms = self.node.mono_ms();
                }
                Ok(Answer::Done)
            }
            Step::Release => {
                snapshots.end_pause(id);
                free(snapshots.open.lock().remove(&id));
                Ok(Answer::Done)
            }
        };
        answer.unwrap_or_else(|reason| Answer::Refused { reason })
    }

    /// Returns this node's seats, if the pause still lasts and none has moved. A single node freezes atomically, so its
    /// pause may lapse.
    fn paused_seats(self) -> Result<Vec<PartitionId>, String> {
        let paused_by = self.node.snapshots.paused_by.lock();
        let lasts = has_pause_lease(self.node) || self.node.routing().alone;
        let seats = match &*paused_by {
            Some((id, seats)) if *id == self.id && lasts => seats,
            _ => return Err(TOO_SLOW.to_owned()),
        };
        if *seats != authoritative_seats(self.node) {
            return Err("a seat has moved".to_owned());
        }
        Ok(seats.iter().map(|(id, _)| *id).collect())
    }

    /// The members with an unsettled loss, and this node while it rebuilds.
    fn members_with_losses(self) -> Vec<String> {
        let (state, routing) = (&self.node.rebuild_state, self.node.routing());
        let is_rebuilding = !state.lacking(&routing).is_empty();
        let me = routing.node(NodeIndex::ME).filter(|_| is_rebuilding);
        let unsettled = state.unsettled.lock();
        let names = unsettled.iter().map(|it| &it.member);
        names.chain(me.map(|it| &it.name)).cloned().collect()
    }

    /// Fails if this node holds a hint for one of these, because that may be an acknowledged write which no owner has.
    fn check_hints(self, up: &[NodeId]) -> Result<(), String> {
        let owner = self.node.keyspace.handoff.awaits_hint(up);
        owner.map_or(Ok(()), |it| Err(self.undelivered("hints", it)))
    }

    fn undelivered(self, what: &str, to: NodeId) -> String {
        let routing = self.node.routing();
        let Some(known) = routing.nodes.iter().find(|it| it.id == to) else {
            return format!("{what} for {to} have not been delivered yet");
        };
        let why = if known.condition.is_read_only {
            ", because it is full or read-only"
        } else {
            " yet"
        };
        format!("{what} for {} have not been delivered{why}", known.name)
    }

    fn begin_pause(self, lease_ms: u64) -> Result<(), String> {
        let routing = self.node.routing();
        let up = routing.nodes.iter().filter(|it| it.reachable && !it.gone);
        self.check_hints(&up.map(|it| it.id).collect::<Vec<_>>())?;
        // Only one snapshot can pause the node at a time.
        let is_full = self.node.snapshots.count() >= READINGS_MAX;
        let mut paused_by = self.node.snapshots.paused_by.lock();
        if is_full || has_pause_lease(self.node) {
            return Err("too many backups are in progress".to_owned());
        }
        *paused_by = Some((self.id, authoritative_seats(self.node)));
        let until = self.node.mono_ms().saturating_add(lease_ms);
        let paused_until = &self.node.snapshots.paused_until;
        paused_until.store(until, Ordering::SeqCst);
        Ok(())
    }

    /// Pauses writes, and reports this node's seats and the decided transactions in their ledgers.
    async fn pause_for(self, lease_ms: u64) -> Result<Answer, String> {
        self.begin_pause(lease_ms)?;
        let (seats, mut decided) = (self.paused_seats()?, Vec::new());
        // A seat checks the pause under the partition's lock before it stores a decision, so this scan misses none.
        for partition in &seats {
            for field in self.ledger_fields(*partition).await? {
                if let Field::Decision { id, .. } = field {
                    decided.push(id);
                }
            }
        }
        Ok(Answer::Paused { seats, decided })
    }

    /// Fails if a write waits here for one of `seats`. No node has frozen yet, so a write that has been delivered by
    /// now is in the snapshot.
    fn check_deliveries(self, seats: &[NodeId]) -> Result<Answer, String> {
        self.check_hints(seats)?;
        match self.node.keyspace.handoff.seat_with_missed_keys(seats) {
            Some(seat) => Err(self.undelivered("missed keys", seat)),
            None => Ok(Answer::Done),
        }
    }

    /// The intents and decisions of a ledger, and the commit records that this node has not merged.
    async fn ledger_fields(self, at: PartitionId) -> Result<Vec<Field>, String> {
        let keyspace = &self.node.keyspace;
        loop {
            {
                let partition = keyspace.lock_unless_busy(at).map_err(|_| BUSY)?;
                let ledger = LedgerView::of(keyspace, at, &partition);
                if ledger.is_unreadable() {
                    return Err("the transaction records of a partition cannot be read".to_owned());
                }
                if !matches!(ledger, LedgerView::Cold) {
                    // A *term* groups the commit records of one seat. Intents and decisions have none, so they always
                    // pass. An entry of a term passes only while its writes are not merged here.
                    let open = ledger.entries().filter(|(field, value)| {
                        field.term().is_none() || ledger.unapplied(*field, value).is_some()
                    });
                    return Ok(open.map(|(field, _)| field).collect());
                }
            }
            // The ledger is only on disk. Load it without the lock, unless the pause has ended.
            self.paused_seats()?;
            self.node
                .load(Database::INTERNAL, keyspace.ledger_key(at))
                .await;
        }
    }

    /// Waits until this node has applied its intents of the `decided` transactions, and then freezes its partitions.
    async fn freeze_after(self, decided: BTreeSet<TransactionId>) -> Result<Answer, String> {
        let seats = self.paused_seats()?;
        let is_awaited = |field: &Field| {
            if is_injected(Bug::SnapshotIgnoresIntents) {
                return false;
            }
            match field {
                // An undecided intent is applied nowhere during the pause, so the snapshot omits it everywhere.
                Field::Intent { id } => decided.contains(id),
                // A commit record needs no decision, so its transaction may have committed already.
                Field::Record { .. } => true,
                _ => false,
            }
        };
        for partition in &seats {
            while self.ledger_fields(*partition).await?.iter().any(is_awaited) {
                if !has_pause_lease(self.node) {
                    return Err("a decided transaction has not been applied yet".to_owned());
                }
                sleep(POLL).await;
            }
        }
        self.freeze(&seats)
    }

    /// Freezes the partitions with all their locks held together, because a command that began before the pause may
    /// write in several of them.
    fn freeze(self, seats: &[PartitionId]) -> Result<Answer, String> {
        let locks = seats
            .iter()
            .map(|at| self.node.keyspace.lock_unless_busy(*at));
        let mut locks = locks.collect::<Result<Vec<_>, _>>().map_err(|_| BUSY)?;
        let context = Arc::new(Context::of(&self.node.keyspace));
        let (mut partitions, mut floors) = (BTreeMap::new(), Vec::new());
        let last = self.node.keyspace.clock.last();
        for (at, partition) in seats.iter().zip(&mut locks) {
            floors.push((*at, floors::at_freeze(&self.node.keyspace, partition, last)));
            let frozen = Frozen::new(self.node, *at, partition, Arc::clone(&context));
            partitions.insert(*at, frozen);
        }
        let markers = self.node.keyspace.markers().into_iter();
        drop(locks);
        let open = Open {
            partitions,
            floors,
            renewed_ms: self.node.mono_ms(),
            is_cancelled: false,
        };
        self.node.snapshots.open.lock().insert(self.id, open);
        // Report the time of each database's last FLUSHDB. The coordinator checks that all nodes agree.
        let flushes = markers
            .filter_map(|(database, marker)| Some((database, marker.iter().map(|it| it.1).max()?)));
        Ok(Answer::Frozen {
            flushes: flushes.collect(),
        })
    }
}
