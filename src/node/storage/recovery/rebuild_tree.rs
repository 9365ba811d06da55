//! Rebuilds a damaged LSM tree.
//!
//! The node copies the readable records to a new tree, and sets the old tree aside. As after any loss, it then reports
//! that it lacks data (`node::repair::rebuild`), until it has received that data from the other owners.
//!
//! Not while it serves: behind what cannot be read no walk over a partition goes on, so that it can be compared with
//! nobody, and the next merge that meets it ends all writes. A life to which that happens leaves a note, as file
//! systems do. If others have copies the next one reads all of the tree before it begins; else `dynamo check
//! --accept-loss` does.
//!
//! What is always true: the new tree is whole, and that data is lacking is on disk, before the old one leaves its
//! place.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::atomic::Ordering;

use crate::env::files;
use crate::node::Wholeness;
use crate::node::storage::data_dir::{NEW_TREE, TREE, open_tree};
use crate::node::storage::{Durable, OpenError, Storage};
use crate::record::collection::stored::Head;
use crate::store::disk::Disk as _;
use crate::store::key::{append_record_value, parse_record_key, parse_record_value};
use crate::store::log::name_aside;
use crate::store::tree::{Readable, Tree, TreeError};

/// The name of the note.
const NOTE: &str = "unread";

const TEXT: &str = "Part of this node's LSM tree was unreadable, or the tree has failed. If other nodes have \
    copies, the next start verifies the whole tree and removes this file. Otherwise see `dynamo check`.\n";

impl Durable {
    /// Leaves the note if there is reason to.
    pub(in crate::node::storage) fn watch_tree(&self) {
        let unread = self.keyspace.sums.unreadable.load(Ordering::Relaxed) > 0;
        let is_due = unread || self.tree.failed().is_some();
        if !is_due || self.noted.swap(true, Ordering::AcqRel) {
            return;
        }
        if let Err(error) = files::replace(&self.directory.join(NOTE), TEXT.as_bytes()) {
            tracing::warn!(%error, "failed to write the marker that makes the next start verify the LSM tree");
        }
    }
}

/// Reads all of the tree if there is a note, and goes on with what the disk gives. Where no new tree can be made the
/// old one stays.
pub fn read_through(directory: &Path, storage: Storage) -> Result<Storage, OpenError> {
    let note = directory.join(NOTE);
    if !note.exists() {
        return Ok(storage);
    }
    tracing::warn!("the LSM tree had read errors; verifying all of it");
    match salvage(directory, &storage) {
        Ok(true) => adopt(directory, storage),
        Ok(false) => {
            files::remove(&note)?;
            Ok(storage)
        }
        Err(error) => {
            tracing::error!(%error, "failed to rebuild the LSM tree; keeping the existing one");
            Ok(storage)
        }
    }
}

/// Reads all of the tree. If the disk does not give all of it, a new one is made beside it, for [`adopt`]; else there
/// is nothing to be done. Takes its time, and as much room as the tree.
pub fn salvage(directory: &Path, storage: &Storage) -> Result<bool, OpenError> {
    let shown = directory.display().to_string();
    let failed = |error| OpenError::Tree(error, shown.clone());
    let readable = Readable::of(&*storage.tree).map_err(failed)?;
    if readable.gaps() == 0 {
        return Ok(false);
    }
    let place = directory.join(NEW_TREE);
    let made = open_tree(&place, &shown)?;
    let copied = readable.copy(&*storage.tree, &*made);
    let copied = copied.and_then(|()| disown_indexes(&*made));
    drop(made);
    if copied.is_err() {
        // It may have failed for want of the room that it takes.
        std::fs::remove_dir_all(&place)?;
    }
    copied.map(|()| true).map_err(failed)
}

/// A gap may have taken entries of an index by score, whose members no range would show then. Sorted sets that have
/// none are read whole, and get a new one.
pub(in crate::node::storage) fn disown_indexes(tree: &dyn Tree) -> Result<(), TreeError> {
    let mut heads = Vec::new();
    tree.visit(&[], None, &mut |name, value| {
        let at = parse_record_key(name).filter(|at| at.rest.is_empty());
        if let Some((key, bytes)) = at.and_then(|at| parse_record_value(at.name, value))
            && let Some(mut head) = Head::decode(bytes).ok().filter(|head| head.is_indexed)
        {
            let mut value = Vec::new();
            append_record_value(&mut value, key, &[]);
            head.is_indexed = false;
            head.encode(&mut value);
            heads.push((name.to_vec(), Some(value)));
        }
        ControlFlow::Continue(())
    })?;
    tree.ingest(&mut heads.into_iter()).map(|_| ())
}

/// The new tree takes the place of the old one.
pub fn adopt(directory: &Path, storage: Storage) -> Result<Storage, OpenError> {
    Wholeness::mark(directory)?;
    let Storage {
        lock,
        log,
        own,
        tree,
        threads,
    } = storage;
    // None of them moves while it is open.
    drop(tree);
    let (place, new) = (directory.join(TREE), directory.join(NEW_TREE));
    let aside = name_aside(TREE, |name| directory.join(name).exists());
    std::fs::rename(&place, directory.join(&aside))?;
    std::fs::rename(new, &place)?;
    own.sync_directory()?;
    files::remove(&directory.join(NOTE))?;
    tracing::error!(
        aside,
        "part of the LSM tree is unreadable; copied the rest to a new tree. The old tree was set aside and can \
         be deleted once the rebuild has finished"
    );
    Ok(Storage {
        lock,
        log,
        own,
        tree: open_tree(&place, &directory.display().to_string())?,
        threads,
    })
}

/// What a process has left that was killed meanwhile. Where the old tree has left its place the new one takes it;
/// otherwise it may be half a tree, and is made again.
pub(in crate::node::storage) fn finish(directory: &Path) -> io::Result<()> {
    let (place, new) = (directory.join(TREE), directory.join(NEW_TREE));
    match (new.exists(), place.exists()) {
        (false, _) => Ok(()),
        (true, true) => std::fs::remove_dir_all(new),
        (true, false) => std::fs::rename(new, place),
    }
}
