//! Backup and restore.
//!
//! - `snapshot`: this node's part in a snapshot of the cluster.
//! - `frozen`, `elements`: freeze a partition, and read it while the node serves (`engine::changes::preimages`).
//! - `reading`: reads a partition or the hints apart from such a snapshot.
//! - `saved_key`: joins and cuts the keys of a backup.
//! - `restore`, `merge`: write a portable record as a new version, or merge it like any other remote write.
//! - `claims`: finds the deleted versions among several copies of a partition.
//!
//! One connection reads a snapshot page by page. The snapshot is released when the connection closes or goes idle.
//!
//! There are two kinds. A snapshot of the cluster shows all partitions at one instant (`Node::snapshots`). A `Reading`
//! shows only this node's copy of one partition, or its hints (`Node::backups`). This file serves the pages of the
//! second kind, and applies the disk limit to both.

mod claims;
mod elements;
mod floors;
mod frozen;
mod merge;
mod reading;
mod restore;
mod saved_key;
mod snapshot;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use self::reading::Reading;
#[cfg(test)]
pub use crate::protocol::snapshot::{Answer, Step};
pub use crate::protocol::snapshot::{Frame, Piece, Position};
pub use crate::store::table::entry::SLOT_BYTES;
pub use claims::Claims;
pub use merge::{FOLDED, FOLDED_IN_BACKUP, RestoreTarget};
pub use restore::Restored;
pub use restore::{Restorer, with_scratch};
pub use saved_key::{Collector, SavedKey, SavedValue, piece_digest};
pub use snapshot::{ClusterSnapshots, Cursor, SLOW_SYNC, SnapshotSteps};

use super::Node;
use crate::engine::replication::routing_table::RoutingTable;
use crate::protocol::saved_floors::SavedFloors;
use crate::protocol::seat::Standing;
use crate::types::{PartitionId, WallMs};

/// The most open snapshots. Each prevents the LSM tree from discarding superseded data.
const READINGS_MAX: usize = 16;

/// A snapshot is released if its next page is not requested within this time.
pub const SILENT_MS: u64 = 300_000;

/// The prefix of the error reply when the cluster cannot take a snapshot now. The reason follows it.
pub const NO_INSTANT: &str = "TRYAGAIN cannot take a snapshot of one instant: ";

/// The prefix of the error reply to RING BACKUP CATCHUP. The reason follows it.
pub const NOT_CAUGHT_UP: &str = "TRYAGAIN acknowledged writes may be missing: ";

/// The longest catch-up. A seat compares all keys with an owner that is rebuilding or has crashed, which takes minutes.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(4);

/// The error of RING BACKUP PAGE without an open snapshot. `dynamo admin` matches this text to detect that a cluster
/// supports snapshots.
pub const NO_SNAPSHOT: &str = "this connection has no open snapshot, or it has timed out";

/// Why a node has cancelled its snapshots.
const OVER_DISK_LIMIT: &str = "the old files that the backup keeps open no longer fit in storage.max_disk; use a faster \
     destination, back up when clients write less, or raise the limit";

/// What a connection asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    /// The first page of a partition.
    Partition(PartitionId),
    /// The first page of this node's hints.
    Hints,
    /// The page that follows.
    Next,
}

/// What a connection asks of the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterAsk {
    /// That every majority of owners gets the writes that were acknowledged before.
    CatchUp,
    /// A snapshot.
    Snapshot,
    /// The floors of that snapshot's partitions.
    Floors,
    /// The next page of that snapshot.
    Page,
    /// That it adopts the floors of a backup which it has restored completely.
    Adopt(Box<SavedFloors>),
}

/// A part of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Records, as entries of a log ([`crate::store::log::EntryKind::SAVED`]).
    pub entries: Vec<u8>,
    /// The number of records.
    pub count: u32,
    /// More pages follow.
    pub more: bool,
    /// The snapshot has every write that was acknowledged before it began. If false, the other owners must be read too.
    pub vouches: bool,
    /// This node is still rebuilding the partition, so its copy does not count beside those of other owners.
    pub lacks: bool,
    /// The partition's floor, encoded as the history of a portable record, for [`Claims`].
    pub floor: Vec<u8>,
}

/// The open backup snapshots, by client ID.
#[derive(Debug, Default)]
pub struct Backups(Mutex<BTreeMap<u64, Open>>);

/// One client's `Reading`. `vouches` and `lacks` are fixed when it begins, and are copied to each `Page`.
#[derive(Debug)]
struct Open {
    /// `None` once the disk limit has cancelled the snapshot.
    reading: Option<Reading>,
    vouches: bool,
    lacks: bool,
    /// When the client last requested a page.
    asked: WallMs,
}

impl Backups {
    /// Releases the snapshots of clients that have disconnected or gone idle.
    pub fn let_go(&self, now: WallMs, is_there: impl Fn(u64) -> bool) {
        let mut all = self.0.lock();
        all.retain(|client, open| is_there(*client) && now.0 < open.asked.0 + SILENT_MS);
    }

    fn check_room(&self) -> Result<(), String> {
        if self.0.lock().len() >= READINGS_MAX {
            return Err("TRYAGAIN too many backups are in progress".to_owned());
        }
        Ok(())
    }
}

impl Node {
    /// Reads a page for a client, on a reader thread. The error is the client's reply.
    pub async fn backup(self: &Arc<Self>, client: u64, ask: Ask) -> Result<Page, String> {
        let node = Arc::clone(self);
        on_reader_thread(self, move || node.backup_now(client, ask)).await
    }

    /// Cancels this node's snapshots if their files leave no room for `needed` more bytes under the disk limit. An open
    /// snapshot keeps every file that the LSM tree has replaced since. Returns whether a snapshot stays open.
    pub fn fit_snapshots_to_disk(&self, needed: u64) -> bool {
        let is_active = |open: &Open| open.reading.is_some();
        let is_reading = self.backups.0.lock().values().any(is_active);
        if !is_reading && self.snapshots.count() == 0 {
            return false;
        }
        let disk = self.disk.as_ref();
        if disk.is_none_or(|it| it.disk_limit.can_keep_old_files(needed)) {
            return true;
        }
        tracing::warn!("cancelled a backup or an export: {OVER_DISK_LIMIT}");
        self.snapshots.cancel_all();
        for open in self.backups.0.lock().values_mut() {
            open.reading = None;
        }
        false
    }

    /// Like [`Self::backup`], on the calling thread.
    pub fn backup_now(&self, client: u64, ask: Ask) -> Result<Page, String> {
        let mut open = match ask {
            Ask::Next => {
                // The entry leaves the map while it is read, so that no disk read holds the lock.
                let open = self.backups.0.lock().remove(&client);
                open.ok_or("ERR this connection has no open backup, or it has timed out")?
            }
            Ask::Partition(id) => {
                self.backups.check_room()?;
                Open {
                    vouches: is_authoritative(self, id),
                    lacks: self.rebuild_state.lacks(id),
                    reading: Some(Reading::of_partition(self, id)),
                    asked: self.clock.wall(),
                }
            }
            Ask::Hints => {
                self.backups.check_room()?;
                Open {
                    // Hints have no seat and are never rebuilt.
                    vouches: true,
                    lacks: false,
                    reading: Some(Reading::of_hints(self)),
                    asked: self.clock.wall(),
                }
            }
        };
        let page = match &mut open.reading {
            Some(reading) => reading.page(&self.keyspace),
            None => Err(OVER_DISK_LIMIT.to_owned()),
        };
        let mut page = page.map_err(|reason| format!("ERR {reason}"))?;
        (page.vouches, page.lacks) = (open.vouches, open.lacks);
        if page.more {
            open.asked = self.clock.wall();
            self.backups.0.lock().insert(client, open);
        }
        Ok(page)
    }
}

/// Runs a job that may read the disk.
async fn on_reader_thread<T: Send + 'static>(
    node: &Node,
    job: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    match &node.disk {
        Some(disk) => {
            let done = disk.loader.run(job).await;
            done.unwrap_or_else(|| Err("ERR the node is stopping".to_owned()))
        }
        None => job(),
    }
}

/// Whether this copy is authoritative. A seated replica has every acknowledged write (`docs/internals/seats.md`).
fn is_authoritative(node: &Node, id: PartitionId) -> bool {
    let routing: Arc<RoutingTable> = node.shared_routing();
    let is_seated = matches!(routing.seats.standing(id), Standing::Seated { .. });
    (routing.alone || is_seated) && !node.rebuild_state.lacks(id)
}

#[cfg(test)]
mod tests;
