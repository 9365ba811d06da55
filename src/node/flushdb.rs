//! A node's part in FLUSHDB and FLUSHALL. `engine::keyspace::flushdb` explains the rounds and the markers.
//!
//! A seat that is cut off accepts writes until it notices, and those can carry what their keys held, as APPEND and INCR
//! do. So a flush waits until an absent member must have noticed, and covers its writes up to then.

use std::sync::atomic::Ordering;

use crate::engine::Locked;
use crate::engine::keyspace::flushdb::{Fixed, Marker, are_all_strong, flush_below};
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::storage::wal::commit::LOG_FAILED;
use crate::node::Node;
use crate::protocol::transaction::flush::Bounds;
use crate::types::{Database, Hlc, NodeId, PartitionId, WallMs};
use crate::version::Floor;

/// A node notices a cut within this time of its last contact. An idle one takes about 1.4 s.
const UNNOTICED_MS: u64 = 2_000;

/// How much the clock of an absent member may lose in that time.
const DRIFT_MS: u64 = 100;

impl Node {
    /// Whether a flush must wait, because an absent member may not have noticed its absence yet.
    pub fn awaits_absent_writers(&self) -> bool {
        let (routing, now_ms) = (self.routing(), self.mono_ms());
        let mut absent = routing.absent_members().map(|it| self.others.of(it.id));
        // A member whose frames still arrive has had the same time since it was marked down.
        let is_recent = absent.any(|it| {
            it.shown
                .is_some_and(|(_, at)| now_ms < at.min(it.since).0 + UNNOTICED_MS + DRIFT_MS)
        });
        // The writes of a strong key cannot be stranded.
        is_recent && !are_all_strong(&self.keyspace.policies.load())
    }

    /// The time up to which an absent member may have written unawares, as far as its clock has certainly passed that.
    fn unnoticed_until(&self, member: NodeId) -> Option<Hlc> {
        let (time, at) = self.others.of(member).shown?;
        let passed_ms = self.mono_ms().saturating_sub(at.0 + DRIFT_MS);
        Some(Hlc::from_wall(WallMs(time.0 + passed_ms.min(UNNOTICED_MS))))
    }

    /// The first round: reads this node's latest timestamps with all partitions locked.
    pub fn fix(&self, locked: &mut Locked<'_>) -> Fixed {
        locked.locks.lock_all();
        let last = self.keyspace.clock.last();
        // `reported_for` reads this in the second round, to detect writes that have arrived in between.
        self.keyspace.fixed_at.store(last.0, Ordering::Relaxed);
        let actors = self.keyspace.actors.lock();
        let routing = self.routing();
        // Index 0 is this node. The time 0 means that nothing has been received from the peer.
        let peers = (0..).map(NodeIndex).zip(&routing.nodes).skip(1);
        let peers = peers.filter_map(|(index, peer)| {
            let (actor, heard) = self.heartbeats.incarnation(index)?;
            let absent = (!peer.reachable).then_some(peer.id);
            let unnoticed = absent.and_then(|it| self.unnoticed_until(it));
            // No bound may pass this node's clock, because strong keys apply the greatest one to all actors.
            let bound = heard.max(unnoticed.unwrap_or_default().min(last));
            (heard > Hlc(0)).then_some((actor, bound))
        });
        let own = (self.keyspace.incarnation(), last);
        let mut named: Vec<_> = std::iter::once(own).chain(peers).collect();
        let mut others = Vec::new();
        for &actor in actors.entries() {
            match named.iter().find(|it| it.0.shares_incarnation(actor)) {
                Some(&(first, bound)) if first != actor => named.push((actor, bound)),
                Some(_) => {}
                None => others.push((actor, last)),
            }
        }
        Fixed { named, others }
    }

    /// Like [`Self::fix`], for a flush that runs as a transaction.
    pub fn flush_bounds(&self, locked: &mut Locked<'_>) -> Bounds {
        let Fixed { named, others } = self.fix(locked);
        Bounds {
            named,
            others,
            began: self.keyspace.began,
        }
    }

    /// The second round: persists the markers and deletes all that they cover. The error is the client's reply.
    pub fn take_markers(
        &self,
        locked: &mut Locked<'_>,
        markers: &[(Database, Marker)],
    ) -> Result<(), &'static str> {
        let mut wanted = Vec::new();
        for (database, marker) in markers {
            let mut floor = Floor::default();
            for (actor, hlc) in marker {
                floor.raise(self.engine().intern_actor(*actor)?, *hlc);
            }
            wanted.push((*database, floor));
        }
        let is_new = |(database, marker): &(Database, Floor)| {
            let known = self.keyspace.flushed.load();
            let before = known.get(usize::from(database.0)).unwrap_or(Floor::NONE);
            let mut after = before.clone();
            after.join(marker);
            after != *before
        };
        if wanted.iter().any(is_new) {
            locked.locks.lock_all();
        } else {
            // Another worker may still be applying them. It holds all locks until they are in the log, so taking any
            // one lock waits for that.
            locked.locks.lock_at(PartitionId(0));
        }
        // Check again under the lock, because another worker may have applied them meanwhile.
        wanted.retain(is_new);
        if wanted.is_empty() {
            return Ok(());
        }
        let left = flush_below(locked, &wanted);
        self.search.reconsider_limit();
        if let Some(disk) = &self.disk {
            let databases: Vec<Database> = wanted.iter().map(|(database, _)| *database).collect();
            disk.log_flush(&databases, &left).map_err(|_| LOG_FAILED)?;
        }
        Ok(())
    }

    /// Runs FLUSHDB, or FLUSHALL if `database` is `None`. All partitions stay locked until the log has the *marker*,
    /// the version vector at or below which all writes count as deleted.
    pub fn flush(
        &self,
        locked: &mut Locked<'_>,
        database: Option<Database>,
    ) -> Result<(), &'static str> {
        let databases: Vec<Database> = match database {
            Some(one) => vec![one],
            None => Database::selectable(self.config.load().client.databases).collect(),
        };
        let raises_markers = true;
        locked.flush(&databases, raises_markers);
        self.search.reconsider_limit();
        if let Some(disk) = &self.disk {
            // No key survives this flush, so the list of survivors is empty.
            disk.log_flush(&databases, &[]).map_err(|_| LOG_FAILED)?;
        }
        Ok(())
    }
}
