//! Read repair: handles replicas whose digests differ from the coordinator's.
//!
//! Each side merges the other's versions. A key that is not fully in memory can be neither merged nor compared, so its
//! answer is deferred until it is loaded.
//!
//! A replica that differs answers with its record and its *floor*, the times up to which it has seen every write. A
//! local version that is below the floor and missing from the record was deleted, so the merge drops it. For a large
//! collection, the replica sends only its causal history (`collections.rs`).
//!
//! `handle_read_answers` stores a `Compared` for each answer, on which `quorum/read.rs` acts:
//!
//! | Result | The replica | The read |
//! |---|---|---|
//! | `Equal` | Has the same copy | Stands |
//! | `Behind` | Has no record, or one that cannot be merged | Stands |
//! | `Known` | Has another copy that adds nothing here, or sent a history | Runs again if it still can |
//! | `Grown` | Had something that this node lacked, or reports a lock | Runs again |

pub mod collections;

use std::sync::atomic::Ordering::Relaxed;

use super::codec::epochs::{DIGESTS, LOCKED, PROMISES, UNHEARD, take_number_list, take_promises};
use super::codec::operations::record_entry;
use super::codec::watermarks::{FLOOR_CHANGES, FLOORS, MARKERS, take_floors};
use super::codec::{self, DigestReply, Malformed};
use super::data_plane::DataPlane;
use super::link::{Compared, ReplicaAnswer};
use super::quorum::witness;
use crate::engine::keyspace::flushdb::Marker;
use crate::engine::repair::collection_sync::SyncView;
use crate::engine::replication::routing_table::NodeIndex;
use crate::engine::{Absorbed, Incoming, Locked, WriteBatch, translated_clock};
use crate::peer::Parsed;
use crate::protocol::seat::Epoch;
use crate::resp::gathered_bytes_max;
use crate::types::{ActorIndex, Database};
use crate::version::Floor;
use crate::version::wire::Reader;
use collections::PeerHistory;

/// A replica's answer, deferred until its key is loaded from disk.
#[derive(Debug)]
pub struct DeferredAnswer {
    /// The request's number on its link.
    number: u64,
    answer: ReplicaAnswer,
    database: Database,
    key: Box<[u8]>,
    /// The replica's record, as a log entry.
    entry: Box<[u8]>,
    /// Maps the replica's actor indexes to this node's.
    actors: Box<[ActorIndex]>,
    floor: Floor,
}

impl DeferredAnswer {
    /// The key to load.
    pub fn key(&self) -> (Database, &[u8]) {
        (self.database, &self.key)
    }
}

impl DataPlane {
    /// Takes the peer's answers that were deferred since the last call.
    pub fn take_late(&mut self, from: NodeIndex) -> Vec<DeferredAnswer> {
        std::mem::take(&mut self.links.get_mut(from).late)
    }

    /// Processes a deferred answer after a load. Returns false if the key is still not fully in memory and must be
    /// loaded again.
    pub fn answer_late(
        &mut self,
        from: NodeIndex,
        late: &DeferredAnswer,
        write_batch: &mut WriteBatch,
    ) -> bool {
        if !self.links.get_mut(from).reads.is_waiting(late.number) {
            // The read was abandoned.
            return true;
        }
        let merged =
            self.merge_and_repair(from, &late.entry, &late.actors, &late.floor, write_batch);
        let compared = match merged {
            Ok(Some(compared)) => compared,
            Ok(None) => return false,
            // This cannot happen, because the entry was validated on arrival.
            Err(Malformed) => Compared::Behind,
        };
        let answer = ReplicaAnswer {
            compared,
            ..late.answer.clone()
        };
        self.links
            .get_mut(from)
            .store_read_answer(late.number, answer);
        true
    }

    /// Handles a frame of answers to digest reads: merges the records that differ, and stores each result on the link.
    ///
    /// The body has one entry for each request. The frame's extensions add to those: promises by position, and floors,
    /// digests and flags by request number. `replica/answers.rs` builds the frame.
    pub(super) fn handle_read_answers(
        &mut self,
        from: NodeIndex,
        frame: &Parsed<'_>,
        write_batch: &mut WriteBatch,
    ) -> Result<(), Malformed> {
        let field = |tag| frame.extensions.get(tag);
        // Flushes come first, because they may remove the copies with which the answers are compared.
        if let Some(markers) = field(MARKERS) {
            self.learn_flushes(markers, write_batch)?;
        }
        let promises = field(PROMISES).map_or(Ok(Vec::new()), take_promises)?;
        let mut promises = promises.into_iter();
        let uncounted = field(UNHEARD).map_or(Ok(Vec::new()), take_number_list)?;
        let locked = field(LOCKED).map_or(Ok(Vec::new()), take_number_list)?;
        // Short floors arrive in full, and long ones as changes to earlier ones.
        let link = self.links.get_mut(from);
        let mut floors =
            field(FLOORS).map_or(Ok(Vec::new()), |it| take_floors(it, &link.actors))?;
        if let Some(changes) = field(FLOOR_CHANGES) {
            floors.extend(link.floors.take(changes, &link.actors)?);
        }
        let floor_of = |number: u64| {
            let floor = floors.iter().find(|(of, _)| *of == number);
            floor.map_or(Floor::NONE, |(_, floor)| floor)
        };
        let mut reader = Reader::new(frame.body);
        let mut digests = field(DIGESTS).unwrap_or_default();
        let mut last_answered = 0;
        while !reader.is_empty() {
            let promised = promises.next();
            let (number, reply) = codec::take_digest_reply(&mut reader)?;
            let mut answer = ReplicaAnswer {
                compared: Compared::Equal,
                ahead: None,
                promised,
                digest: witness::take_digest(&mut digests, number)?,
                counts: !uncounted.contains(&number),
                is_unmerged: false,
            };
            match reply {
                // A transaction or a long script holds the key. The read runs again, at the seat.
                DigestReply::Equal if locked.contains(&number) => answer.compared = Compared::Grown,
                DigestReply::Equal => {}
                DigestReply::Nothing | DigestReply::Differs => {
                    let entry = reader.prefixed()?;
                    if !self.node.engine().fits_copy(entry.len(), write_batch) {
                        // This node's disk has no room for the value, so the answer must not confirm its own copy.
                        // `Epoch::NONE` withdraws the replica's promise too.
                        (answer.counts, answer.promised) = (false, Some(Epoch::NONE));
                        answer.is_unmerged = true;
                        self.links.get_mut(from).store_read_answer(number, answer);
                        continue;
                    }
                    let (floor, link) = (floor_of(number), self.links.get(from));
                    let actors: &[ActorIndex] = link.map_or(&[], |link| link.actors.as_slice());
                    let compared =
                        self.merge_and_repair(from, entry, actors, floor, write_batch)?;
                    let Some(compared) = compared else {
                        // The request stays open. The driver loads the key, and then calls `answer_late`.
                        let (named, ..) = record_entry(entry).ok_or(Malformed)?;
                        let late = DeferredAnswer {
                            number,
                            answer,
                            database: named.database,
                            key: named.key.into(),
                            entry: entry.into(),
                            actors: actors.into(),
                            floor: floor.clone(),
                        };
                        self.links.get_mut(from).late.push(late);
                        continue;
                    };
                    answer.compared = compared;
                }
                DigestReply::History => {
                    let entry = reader.prefixed()?;
                    let mut ahead = self.decode_history(from, entry, floor_of(number))?;
                    if let Some(digest) = answer.digest {
                        ahead.join_if_equal(self, digest, write_batch);
                    }
                    answer.compared = Compared::Known;
                    answer.ahead = Some(Box::new(ahead));
                }
            }
            last_answered = number;
            self.links.get_mut(from).store_read_answer(number, answer);
        }
        self.record_read_latency(from, last_answered);
        Ok(())
    }

    /// Takes a sample for the hedge delay and the metrics, if the answers up to this number complete a frame of reads.
    fn record_read_latency(&mut self, from: NodeIndex, last_answered: u64) {
        let now_us = self.node.mono_us();
        let link = self.links.get_mut(from);
        if let Some(sent_us) = link.reads.stop_timing(last_answered) {
            let took_us = now_us.saturating_sub(sent_us);
            link.latency.record(took_us);
            link.timer.latencies.reads.record(took_us * 1_000, 1);
        }
    }

    /// Applies the flushes that this node has missed.
    #[cold]
    fn learn_flushes(&self, field: &[u8], write_batch: &mut WriteBatch) -> Result<(), Malformed> {
        let markers: Vec<(Database, Marker)> =
            crate::version::wire::codec::decode(field).map_err(|_| Malformed)?;
        let node = &self.node;
        let mut locked = Locked::new(&node.keyspace, Database(0), node.clock.wall(), write_batch);
        if let Err(error) = node.take_markers(&mut locked, &markers) {
            tracing::error!(error, "failed to log the flush markers of a peer");
        }
        Ok(())
    }

    /// Decodes a replica's causal history of a large collection that differs.
    fn decode_history(
        &mut self,
        from: NodeIndex,
        entry: &[u8],
        floor: &Floor,
    ) -> Result<PeerHistory, Malformed> {
        let (named, place, record) = record_entry(entry).ok_or(Malformed)?;
        let history = translated_clock(record, &self.links.get_mut(from).actors);
        Ok(PeerHistory {
            from,
            database: named.database,
            place,
            key: named.key.into(),
            history: history.map_err(|_| Malformed)?,
            floor: floor.clone(),
            since_us: Some(self.node.mono_us()),
        })
    }

    /// Merges a replica's differing record, and repairs the replica if it is behind. Returns `None` if the key must be
    /// loaded first, or a long script holds it.
    fn merge_and_repair(
        &self,
        from: NodeIndex,
        entry: &[u8],
        actors: &[ActorIndex],
        floor: &Floor,
        write_batch: &mut WriteBatch,
    ) -> Result<Option<Compared>, Malformed> {
        // An empty `record` means that the replica has none.
        let (named, place, record) = record_entry(entry).ok_or(Malformed)?;
        let node = &self.node;
        let now = node.clock.wall();
        // A large value is copied before the lock is taken.
        write_batch.command.ahead.copy_record(record);
        let mut locked = Locked::new(&node.keyspace, named.database, now, write_batch);
        if locked.locks.lock_unless_stuck(place.partition).is_err() {
            locked.batch.command.ahead.clear();
            return Ok(None);
        }
        // A key without versions has the digest 0.
        let was_missing_here = locked.export(place, named.key).digest(&self.actors) == Some(0);
        if record.is_empty() && was_missing_here && !node.keyspace.flushed.load().is_empty() {
            // The digests differed, yet neither side has a record now. So the copy that produced the reply has gone,
            // perhaps in a FLUSHDB that preceded the read and has only just arrived.
            return Ok(Some(Compared::Grown));
        }
        let incoming = Incoming {
            place,
            key: named.key,
            record,
            actors,
        };
        let absorbed = locked.replica().absorb_under(&incoming, floor);
        // The early copy of a large value is found by its address, which another value could later occupy.
        locked.batch.command.ahead.clear();
        // The replica has no record, and its floor proves that the local version was deleted.
        let is_refuted = record.is_empty() && matches!(absorbed, Ok(Absorbed::Changed { .. }));
        let is_known = matches!(absorbed, Ok(Absorbed::Known));
        // The replica needs a repair if this node may hold a version that its record lacks.
        let is_behind = match absorbed {
            Ok(Absorbed::Known) => true,
            Ok(Absorbed::Changed { .. }) => !was_missing_here && !is_refuted,
            // The replica has no record, and its floor cannot prove any local version deleted.
            Ok(Absorbed::Cold)
                if record.is_empty() && !SyncView(&locked).may_judge(place, named.key, floor) =>
            {
                return Ok(Some(Compared::Behind));
            }
            Ok(Absorbed::Cold) => return Ok(None),
            Err(error) => {
                tracing::error!(%error, "failed to merge a replica's record");
                return Ok(Some(Compared::Behind));
            }
        };
        // A pipeline can read one stale key many times, so repairs stop once the write batch holds half the memory
        // allowed for replies. Anti-entropy makes up for a repair that is left out.
        if is_behind
            && locked.batch.waiting_bytes() < gathered_bytes_max() / 2
            && let Some(record) = locked.replica().copy_against(&incoming)
        {
            if let Some(outbox) = &mut locked.batch.outbox {
                outbox.repair(from, named, &record);
            }
            node.stats.read_repairs.fetch_add(1, Relaxed);
        }
        // The replica's copy differs from the one that produced the reply. Rerun the read even if the merge changed
        // nothing: the newer version may have arrived by another path after the read.
        Ok(Some(if record.is_empty() && !is_refuted {
            Compared::Behind
        } else if is_known {
            Compared::Known
        } else {
            Compared::Grown
        }))
    }
}
