//! Anti-entropy: the Merkle trees of this node's partitions.
//!
//! The hash trees of this node's partitions (`protocol::anti_entropy`), one for each database in each,
//! beside the table it is of. A record that comes or goes is toggled in it under the partition's lock;
//! what merely moves between table and disk changes nothing.
//!
//! What is always true: the tree holds every key below `Kept::upto`, hot or cold, and none beyond; a
//! collection says under which digest it is in there. Who is alone keeps no tree, and pays a comparison
//! with nothing for each write; a tree grows page by page once there are others (`hashes/build.rs`), and
//! begins anew after a flush.

mod build;
pub mod status;

use std::sync::Arc;

use parking_lot::Mutex;
use smallvec::SmallVec;

pub use build::Hashing;

use crate::node::keyspace::merge::digest_of;
use crate::node::keyspace::partition::{Partition, Space};
use crate::protocol::anti_entropy::{DATABASES, HashTree, Row, UNREADY, contribution};
use crate::record::{self, Collection, Peek};
use crate::store::table::entry;
use crate::types::{Actor, Database, PartitionId, Token, fetch};
use crate::version::ActorTable;

/// The digest of what does not decode: it differs from whatever does.
const UNREADABLE: u64 = 1;

/// See the module's head.
#[derive(Debug, Default)]
pub struct Hashes(Option<Box<Kept>>);

/// In this order: what every write needs stands together, before the tree's root and its many leaves.
#[derive(Debug)]
#[repr(C)]
struct Kept {
    database: Database,
    /// Keys from this token on are still to come; `None`: all are here.
    upto: Option<Token>,
    /// Copy of the table of actors, as far as it was needed.
    actors: SmallVec<[Actor; 8]>,
    table: Arc<Mutex<ActorTable>>,
    tree: HashTree,
}

impl Hashes {
    /// The tree, if a change of this key concerns it.
    #[inline]
    fn of(&mut self, token: Token) -> Option<&mut Kept> {
        let kept = self.0.as_deref_mut()?;
        kept.upto.is_none_or(|upto| token < upto).then_some(kept)
    }

    /// Asks for what a change of this key will change.
    #[inline]
    pub fn fetch(&self, token: Token) {
        if let Some(kept) = self.0.as_deref() {
            fetch(&kept.upto);
            fetch(&kept.actors);
            kept.tree.fetch(token);
        }
    }

    /// A plain record comes, or goes.
    #[inline]
    pub fn toggle(&mut self, token: Token, record: &[u8]) {
        if let Some(kept) = self.of(token) {
            kept.toggle(token, record);
        }
    }

    /// Like [`Self::toggle`], but does not decode the record if the caller knows its digest.
    #[inline]
    pub(in crate::node) fn toggle_known(
        &mut self,
        token: Token,
        record: &[u8],
        digest: Option<u64>,
    ) {
        let Some(digest) = digest else {
            return self.toggle(token, record);
        };
        if let Some(kept) = self.of(token) {
            debug_assert_eq!(digest, kept.digest(|actors| digest_of(record, actors)));
            kept.tree
                .toggle(token, contribution(kept.database, token, digest));
        }
    }

    /// The digest of a collection, if the tree covers its key.
    #[inline]
    pub(in crate::node) fn digest(&mut self, token: Token, collection: &Collection) -> Option<u64> {
        Some(self.of(token)?.digest(|actors| collection.digest(actors)))
    }

    /// A collection comes, as it is now.
    pub fn enter(&mut self, token: Token, collection: &mut Collection) {
        if let Some(kept) = self.of(token) {
            kept.enter(token, collection);
        }
    }

    /// A collection goes, as it was when it came; it may have changed since.
    pub fn leave(&mut self, token: Token, collection: &Collection) {
        if let Some(kept) = self.of(token) {
            let gone = contribution(kept.database, token, collection.hashed());
            kept.tree.toggle(token, gone);
        }
    }

    /// A collection was read from the disk: the tree has it.
    pub fn met(&mut self, token: Token, collection: &mut Collection) {
        if let Some(kept) = self.of(token) {
            let digest = kept.digest(|actors| collection.digest(actors));
            collection.hash(digest);
        }
    }

    /// Where building goes on; `None`: the tree has everything.
    fn next(&self) -> Option<Token> {
        self.0.as_ref().map_or(Some(Token(0)), |kept| kept.upto)
    }
}

impl Kept {
    fn new(database: Database, table: &Arc<Mutex<ActorTable>>) -> Self {
        Self {
            database,
            tree: HashTree::default(),
            upto: Some(Token(0)),
            actors: SmallVec::new(),
            table: Arc::clone(table),
        }
    }

    /// A digest, which names actors that were met since the last one perhaps.
    #[inline]
    fn digest(&mut self, of: impl Fn(&[Actor]) -> Option<u64>) -> u64 {
        if let Some(digest) = of(&self.actors) {
            return digest;
        }
        self.meet();
        of(&self.actors).unwrap_or(UNREADABLE)
    }

    #[cold]
    fn meet(&mut self) {
        let table = self.table.lock();
        let new = table.entries().get(self.actors.len()..);
        self.actors.extend_from_slice(new.unwrap_or_default());
    }

    #[inline]
    fn toggle(&mut self, token: Token, record: &[u8]) {
        // A marker says that there is no record.
        if !record.is_empty() {
            let digest = self.digest(|actors| digest_of(record, actors));
            let by = contribution(self.database, token, digest);
            self.tree.toggle(token, by);
        }
    }

    fn enter(&mut self, token: Token, collection: &mut Collection) {
        let digest = self.digest(|actors| collection.digest(actors));
        collection.hash(digest);
        let by = contribution(self.database, token, digest);
        self.tree.toggle(token, by);
    }
}

impl Partition {
    /// The first database of which a tree is to be built or built on, and where.
    fn unhashed(&self, databases: u8) -> Option<(Database, Token)> {
        let mut all = Database::replicated(databases);
        all.find_map(|database| match self.space(database) {
            Some(space) => Some((database, space.hashes.next()?)),
            // Nothing in the table: nothing at all, if it has everything.
            None => (!self.complete && !self.hashed).then_some((database, Token(0))),
        })
    }

    /// The trees, if they have everything, and nothing that the disk will show after a start is not in them: what was
    /// forgotten is in no group of the log, and a collection in doubt may have flushed cells.
    pub(in crate::node) fn whole_hashes(
        &self,
        databases: u8,
    ) -> Option<Vec<(Database, &HashTree)>> {
        let mut dirty = self.spaces().flat_map(|(_, space)| space.table.dirty());
        let mut collections = self
            .spaces()
            .flat_map(|(_, space)| space.collections.iter());
        if self.unhashed(databases).is_some()
            || dirty.any(|entry| entry.is(entry::ABSENT))
            || collections.any(Collection::is_doubtful)
        {
            return None;
        }
        let all = Database::replicated(databases);
        Some(
            all.filter_map(|database| Some((database, self.tree(database)?)))
                .collect(),
        )
    }

    /// Trees of all that the partition holds, in the table and on the disk.
    pub(in crate::node) fn restore_hashes(
        &mut self,
        trees: Vec<(Database, HashTree)>,
        actors: &Arc<Mutex<ActorTable>>,
    ) {
        self.hashed = true;
        for (database, tree) in trees {
            let mut kept = Kept::new(database, actors);
            (kept.tree, kept.upto) = (tree, None);
            let Space {
                table,
                collections,
                hashes,
                ..
            } = self.space_mut(database);
            *hashes = Hashes(Some(Box::new(kept)));
            for slot in table.iter() {
                if let Ok(Peek::Collection(number)) = record::peek(slot.entry.record())
                    && let Some(collection) = collections.get_mut(number)
                {
                    hashes.met(slot.token, collection);
                }
            }
        }
    }

    fn tree(&self, database: Database) -> Option<&HashTree> {
        let kept = self.space(database)?.hashes.0.as_ref()?;
        Some(&kept.tree)
    }

    /// The hashes of one row below its root.
    fn row(&self, row: Row) -> Vec<u64> {
        let of = |database: Database| self.tree(database);
        match row {
            Row::Partitions(..) => Vec::new(),
            Row::Databases(_) => {
                let all = (0..DATABASES).map(|database| Database(database as u8));
                all.map(|database| of(database).map_or(0, HashTree::root))
                    .collect()
            }
            Row::Groups(_, database) => {
                of(database).map_or_else(Vec::new, |tree| tree.groups().collect())
            }
            Row::Leaves(_, database, group) => {
                of(database).map_or_else(Vec::new, |tree| tree.leaves(group).to_vec())
            }
        }
    }

    fn root(&self, databases: u8) -> u64 {
        if self.unhashed(databases).is_some() {
            return UNREADY;
        }
        let trees = self
            .spaces()
            .filter_map(|(database, _)| self.tree(database));
        trees.fold(0, |sum, tree| sum ^ tree.root())
    }
}

impl crate::node::Keyspace {
    /// The hashes of these rows, one after the other. What is not built, `lacks` data or is not there is
    /// unready.
    pub fn hashes(
        &self,
        rows: &[Row],
        databases: u8,
        lacks: impl Fn(PartitionId) -> bool,
    ) -> Vec<u64> {
        let mut hashes = Vec::new();
        for row in rows {
            let (Row::Partitions(first, _)
            | Row::Databases(first)
            | Row::Groups(first, _)
            | Row::Leaves(first, ..)) = *row;
            let there = |id: &PartitionId| id.0 < self.partition_count();
            let wanted = hashes.len() + row.width();
            if let Row::Partitions(_, count) = *row {
                let ids = (first.0..first.0.saturating_add(count)).map(PartitionId);
                let ids = ids.take_while(there);
                hashes.extend(ids.map(|id| {
                    if lacks(id) {
                        UNREADY
                    } else {
                        self.lock(id).root(databases)
                    }
                }));
                hashes.resize(wanted, UNREADY);
            } else if there(&first) {
                let partition = self.lock(first);
                let ready = !lacks(first) && partition.unhashed(databases).is_none();
                if ready {
                    hashes.extend(partition.row(*row));
                }
                // A database that nobody has written has no tree.
                hashes.resize(wanted, if ready { 0 } else { UNREADY });
            } else {
                hashes.resize(wanted, UNREADY);
            }
        }
        hashes
    }
}

#[cfg(test)]
mod tests;
