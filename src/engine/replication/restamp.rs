//! Gives a new timestamp to a write that a sibling hides.
//!
//! Reads show the sibling with the latest timestamp. Suppose that a node with a fast clock writes `a` at time 100, and
//! this node, which has not seen `a`, then writes `b` at time 90. Reads would show `a`, although `b` came later.
//!
//! So a replica reports such a sibling, and the coordinator repeats the write with a new dot. Its clock has passed the
//! sibling by then. The new version supersedes only the write's own first dot, so the sibling is not lost.
//!
//! A record holds its versions in *cells*. A version's *stamp* is the timestamp by which reads rank it. To *mint* is to
//! assign a new dot.
//!
//! `docs/internals/records.md#counterexamples` has the full cases, as F6 and G5.

use crate::engine::keyspace::Place;
use crate::engine::keyspace::locked::Refusal;
use crate::engine::keyspace::locked::views::LocalReplica;
use crate::engine::keyspace::partition::Residency;
use crate::engine::keyspace::policy::Conflict;
use crate::engine::keyspace::write::Trimmer;
use crate::record::{self, Peek, WriteKind};

impl LocalReplica<'_, '_> {
    /// Restamps this node's write in `sent`, the encoded record that went to the replicas. Returns whether it has
    /// written a new version. It writes none if, for example, the write was superseded or the key's policy shows all
    /// siblings. Returns `None` if the key is cold or unreadable.
    pub fn mint_again(&mut self, place: Place, key: &[u8], sent: &[u8]) -> Option<bool> {
        let partition = self.locked.locks.partition(place.partition);
        match partition.look(self.locked.database, place.token, key) {
            Residency::Cold | Residency::Loading => None,
            _ => self.restamp_resident(place, key, sent).ok(),
        }
    }

    /// Returns whether it has written a new version.
    fn restamp_resident(&mut self, place: Place, key: &[u8], sent: &[u8]) -> Result<bool, Refusal> {
        // Under this policy, clients see all siblings, so none is hidden.
        if self.locked.keyspace.policies.load().of(key).conflict == Conflict::Siblings {
            return Ok(false);
        }
        let keyspace = self.locked.keyspace;
        let sent = record::decode(sent)?;
        let versions = sent.cells().iter().flat_map(|cell| &cell.versions);
        // The write is this node's latest version in the record. A volatile mark is no write of a client: it only says
        // that a deleted key had a TTL.
        let mine = versions.filter(|version| {
            keyspace.is_own_actor(version.dot.actor) && !version.is_volatile_mark()
        });
        let latest = mine.max_by_key(|version| version.dot.hlc);
        // An increment (a version with a run) is added to its siblings, so it cannot be hidden.
        let Some(sent_dot) = latest.filter(|it| it.counts.run.is_none()).map(|it| it.dot) else {
            return Ok(false);
        };
        // A client's context may name the dot of a PUTCTX or DELCTX, which a later write can send along.
        if WriteKind::of(sent_dot.hlc) == WriteKind::Contextual {
            return Ok(false);
        }
        // The key may have changed since the write was sent, so the rest works on its current record.
        let Some(bytes) = self.locked.record_bytes_at(place, key) else {
            return Ok(false);
        };
        // These are the two stored forms of a collection. Its cells merge by their own rule: none hides another.
        if matches!(record::peek(bytes)?, Peek::Collection(_) | Peek::Packed) {
            return Ok(false);
        }
        let mut record = record::decode(bytes)?;
        let mut live = record.cells().iter().flat_map(|cell| &cell.versions);
        // The version must still exist, and rank at the time of its dot. One from EXPIRE does not: it keeps its value's
        // original timestamp on purpose.
        if !live.any(|version| version.dot == sent_dot && version.stamp == sent_dot.hlc) {
            return Ok(false);
        }
        let mint = self.locked.mint_for(place, key, record.history());
        if !record.remint_own(sent_dot, mint) {
            return Ok(false);
        }
        // Shorten the history as any write does, but keep the first dot, so that replicas see it as superseded.
        Trimmer::at(self.locked, place).trim(&mut record, &[sent_dot]);
        self.locked.put_record(place, key, &record, mint.dot.hlc);
        Ok(true)
    }
}
