//! Tells a paused update of `dynamo init` that a restore or a mirror has loaded its cluster completely.
//!
//! The receipt is an empty file whose name has the cluster's ID, so the script also sees one that root has written.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use super::Access;
use crate::cli::init::folder::{FOLDER_VARIABLE, PENDING};
use crate::resp::Value;

/// It has no path if no update waits.
#[derive(Default)]
pub(super) struct Receipt(Option<PathBuf>);

impl Receipt {
    /// Withdraws the receipt of an earlier load, because this one may end halfway.
    pub(super) fn begin(folder: &Path, cluster: Option<&Value>) -> anyhow::Result<Self> {
        let pending = folder.join(PENDING);
        let Some(cluster) = cluster.filter(|_| pending.is_dir()) else {
            return Ok(Self::default());
        };
        let path = pending.join(format!("loaded-{}", cluster.plain()));
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(error).with_context(|| format!("cannot remove {}", path.display()))
            }
            _ => Ok(Self(Some(path))),
        }
    }

    /// The same for the folder whose `admin` has started this process.
    pub(super) fn begin_here(access: &Access, address: &str) -> anyhow::Result<Self> {
        let Some(folder) = std::env::var_os(FOLDER_VARIABLE) else {
            return Ok(Self::default());
        };
        let status = access.connect_first(address)?.call(&["RING", "STATUS"])?;
        Self::begin(folder.as_ref(), status.field("cluster"))
    }

    pub(super) fn issue_unless(self, is_incomplete: bool) -> anyhow::Result<()> {
        // The update may have ended meanwhile.
        match self
            .0
            .filter(|it| !is_incomplete && it.parent().is_some_and(Path::is_dir))
        {
            Some(path) => {
                fs::write(&path, "").with_context(|| format!("cannot write {}", path.display()))
            }
            None => Ok(()),
        }
    }
}
