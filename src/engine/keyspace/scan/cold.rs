//! Scans the keys that are only on disk.
//!
//! In the LSM tree, a key's record or header comes first, and the cells of a collection follow it. The header usually
//! shows whether the key exists. After a FLUSHDB or an expiry that covers only some cells, the key stays *undecided*
//! until a surviving cell is found.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering::Relaxed;

use super::{KeysInRange, RangeQuery, Select, next_boundary};
use crate::engine::keyspace::Keyspace;
use crate::engine::storage::{DiskEngine, surviving_flushdb};
use crate::record::Kind;
use crate::record::collection::presence::{CellTest, Presence};
use crate::record::collection::stored::Head;
use crate::store::key::{parse_cell_name, parse_record_key, parse_record_value, token_range};
use crate::types::{Database, Token, WallMs};
use crate::version::Floor;

/// One pass over a range of the LSM tree.
pub(super) struct ColdScan<'a> {
    keyspace: &'a Keyspace,
    database: Database,
    now: WallMs,
    query: &'a RangeQuery<'a>,
    /// The database's FLUSHDB marker. Versions that it covers are deleted, although the tree may still have them.
    marker: Floor,
    keys: Vec<(Token, Vec<u8>, Kind)>,
    /// The key whose cells come next, if it exists only when one of them passes the test.
    undecided: Option<(Vec<u8>, CellTest)>,
    /// The test of the next cells at time 0. A key that passes only this one has expired.
    counted: Option<CellTest>,
}

impl<'a> ColdScan<'a> {
    pub(super) fn new(
        keyspace: &'a Keyspace,
        database: Database,
        now: WallMs,
        query: &'a RangeQuery<'a>,
    ) -> Self {
        Self {
            keyspace,
            database,
            now,
            query,
            marker: keyspace.flushed_by(database, Floor::clone),
            keys: Vec::new(),
            undecided: None,
            counted: None,
        }
    }

    /// Reads the selected keys up to the token `end`, except the `hot` keys of the memtable. Also returns whether the
    /// tree was readable. The result has an `end` only if the query's budget has stopped the scan earlier.
    pub(super) fn run(
        mut self,
        disk: &DiskEngine,
        end: Option<Token>,
        hot: &BTreeSet<&[u8]>,
    ) -> (KeysInRange, bool) {
        let query = self.query;
        // `end` is exclusive, and `token_range` takes the last token to include.
        let last = end.map_or(Token(u64::MAX), |end| Token(end.0.saturating_sub(1)));
        let (low, high) = token_range(query.id, self.database, query.from, last);
        let (mut stopped, mut last_seen, mut looked) = (None, None, 0);
        let mut expired = Vec::new();
        let visited = disk.tree().visit(&low, Some(&high), &mut |name, value| {
            let Some(parsed) = parse_record_key(name) else {
                return ControlFlow::Continue(());
            };
            // Once the budget is used, stop at the next token to which a cursor can point: it has only the top bits.
            let is_budget_used = self.keys.len() >= query.wanted || looked >= query.left;
            if is_budget_used
                && let Some(boundary) = last_seen.and_then(next_boundary)
                && parsed.token >= boundary
            {
                stopped = Some(boundary);
                return ControlFlow::Break(());
            }
            looked += 1;
            last_seen = Some(parsed.token);
            // `rest` is the name of a cell. It is empty for a record or a header, which begins the next key.
            if parsed.rest.is_empty() {
                (self.undecided, self.counted) = (None, None);
                if let Some((key, bytes)) = parse_record_value(parsed.name, value)
                    && !hot.contains(key)
                {
                    if let Some(kind) = self.kind_of(key, bytes) {
                        self.keys.push((parsed.token, key.to_vec(), kind));
                    } else if self.has_expired(key, bytes) {
                        expired.push(parsed.token);
                        // A second read of one key needs none of its cells.
                        if query.from == last {
                            return ControlFlow::Break(());
                        }
                    }
                }
            } else if let Some(kind) =
                self.kind_by_cell(self.undecided.as_ref().map(|it| &it.1), parsed.rest, value)
                && let Some((key, _)) = self.undecided.take()
            {
                self.keys.push((parsed.token, key, kind));
                self.counted = None;
                expired.pop_if(|it: &mut Token| *it == parsed.token);
            } else if self
                .kind_by_cell(self.counted.as_ref(), parsed.rest, value)
                .is_some()
            {
                self.counted = None;
                expired.push(parsed.token);
            }
            ControlFlow::Continue(())
        });
        if let Err(error) = &visited {
            tracing::error!(%error, "a scan failed to read the LSM tree");
            self.keyspace.sums.unreadable.fetch_add(1, Relaxed);
            expired.clear();
        }
        let range = KeysInRange {
            keys: self.keys,
            end: stopped,
            looked,
            expired,
        };
        (range, visited.is_ok())
    }

    /// The type of a key, if its record or header shows that it is selected. If only its cells can tell, the key
    /// becomes `undecided`.
    fn kind_of(&mut self, key: &[u8], bytes: &[u8]) -> Option<Kind> {
        let (keyspace, select) = (self.keyspace, self.query.select);
        let bytes = surviving_flushdb(keyspace, self.database, bytes)?;
        if matches!(select, Select::Live | Select::Counted)
            && Head::is(&bytes)
            && let Ok(head) = Head::decode(&bytes)
        {
            return match self.presence(key, head, self.now) {
                Presence::Known(kind) => kind,
                Presence::ByCells(test) => {
                    self.undecided = Some((key.to_vec(), test));
                    None
                }
            };
        }
        select.in_tree(keyspace, key, &bytes, self.now)
    }

    /// Whether a listing omits this key only because of the time. If only its cells can tell, sets `counted`.
    fn has_expired(&mut self, key: &[u8], bytes: &[u8]) -> bool {
        let keyspace = self.keyspace;
        if matches!(self.query.select, Select::Counted | Select::Conflicts(_)) {
            return false;
        }
        let Some(bytes) = surviving_flushdb(keyspace, self.database, bytes) else {
            return false;
        };
        if matches!(self.query.select, Select::Live)
            && Head::is(&bytes)
            && let Ok(head) = Head::decode(&bytes)
            && let Presence::ByCells(test) = self.presence(key, head, WallMs(0))
        {
            self.counted = Some(test);
            return false;
        }
        let exists = |at: WallMs| {
            if !Head::is(&bytes) {
                return Some(Select::Live.in_tree(keyspace, key, &bytes, at).is_some());
            }
            let head = Head::decode(&bytes).ok()?;
            match self.presence(key, head, at) {
                Presence::Known(kind) => Some(kind.is_some()),
                Presence::ByCells(_) => None,
            }
        };
        exists(WallMs(0)) == Some(true) && exists(self.now) == Some(false)
    }

    /// What a collection's header says about its key at a time, under the key's policy.
    fn presence(&self, key: &[u8], mut head: Head, at: WallMs) -> Presence {
        let keyspace = self.keyspace;
        head.drop_flushed(&self.marker);
        if keyspace.lists_sibling(key, &head.single, at) {
            return Presence::Known(Some(Kind::String));
        }
        head.presence(&self.marker, at, || keyspace.actors.read().clone())
    }

    /// The type of the current key, if this cell passes the test.
    fn kind_by_cell(&self, test: Option<&CellTest>, rest: &[u8], value: &[u8]) -> Option<Kind> {
        let test = test?;
        // Cells of another generation belong to a deleted collection with the same key.
        let cell = parse_cell_name(rest).filter(|it| it.generation == test.generation)?;
        let (_, versions) = parse_record_value(cell.name, value)?;
        Kind::from_code(cell.kind).filter(|kind| test.passes(*kind, versions, &self.marker))
    }
}
