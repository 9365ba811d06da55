//! An open data directory.

use std::path::Path;
use std::sync::Arc;

use super::OpenError;
use super::recovery::rebuild_tree;
use crate::env::directory::create_durably;
use crate::store::disk::{NodeDisk, RealDisk};
use crate::store::lock::DirectoryLock;
use crate::store::tree::{FjallConfig, FjallTree, Tree};

/// The subdirectory of the LSM tree.
pub(super) const TREE: &str = "tree";

/// The subdirectory in which a replacement tree is built.
pub(super) const NEW_TREE: &str = "tree.new";

/// The files of an open data directory.
#[derive(Clone)]
pub struct Storage {
    /// Locks other processes out. `None` if no other process can reach the files.
    pub lock: Option<Arc<DirectoryLock>>,
    /// The log's directory.
    pub log: NodeDisk,
    /// The node's own files. They are separate, so that losing or restoring the log or the tree does not affect them.
    pub own: NodeDisk,
    /// The tree.
    pub tree: Arc<dyn Tree>,
    /// Whether the engine starts its background threads. Without them, the node's driver calls
    /// [`super::DiskEngine::each_second`], and must run any flushes itself.
    pub threads: bool,
}

impl Storage {
    /// Opens and locks a directory on the real file system.
    #[allow(
        clippy::useless_conversion,
        reason = "with the simulator a node's disk is one of two kinds"
    )]
    pub fn of_directory(directory: &Path) -> Result<Self, OpenError> {
        create_durably(directory)?;
        let lock = DirectoryLock::acquire(directory)?;
        rebuild_tree::finish(directory)?;
        Ok(Self {
            lock: Some(Arc::new(lock)),
            log: RealDisk::open_directory(directory.join("log"))?.into(),
            own: RealDisk::open_directory(directory)?.into(),
            tree: open_tree(&directory.join(TREE), &directory.display().to_string())?,
            threads: true,
        })
    }
}

pub(super) fn open_tree(directory: &Path, shown: &str) -> Result<Arc<dyn Tree>, OpenError> {
    create_durably(directory)?;
    let tree = FjallTree::open(directory, FjallConfig::default())
        .map_err(|error| OpenError::Tree(error, shown.to_owned()))?;
    Ok(Arc::new(tree))
}
