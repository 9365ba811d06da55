//! An open data directory.

use std::path::Path;
use std::sync::Arc;

use super::OpenError;
use super::recovery::rebuild_tree;
use crate::env::directory::create_durably;
use crate::store::disk::{NodeDisk, RealDisk};
use crate::store::lock::DirectoryLock;
use crate::store::tree::{FjallConfig, FjallTree, Tree};

/// The directory of the ordered tree, in that of the data.
pub(super) const TREE: &str = "tree";

/// That of the tree which is to take its place.
pub(super) const NEW_TREE: &str = "tree.new";

/// See the module's head.
#[derive(Clone)]
pub struct Storage {
    /// Keeps other processes out; `None`: there are none.
    pub lock: Option<Arc<DirectoryLock>>,
    /// The log's directory.
    pub log: NodeDisk,
    /// Apart from log and tree, so that neither takes it along when it is lost or put back.
    pub own: NodeDisk,
    /// The tree.
    pub tree: Arc<dyn Tree>,
    /// Fsyncs, ingestion and cache have threads of their own. Without them, the node's driver
    /// calls [`super::Durable::each_second`], and nothing is flushed unless it takes those steps too.
    pub threads: bool,
}

impl Storage {
    /// The machine's own.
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
