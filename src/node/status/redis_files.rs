//! Notices an RDB file or AOF in the data directory. Redis would load it, so a user may expect the same here.
//!
//! Keys in the cluster prove nothing, because an application writes as soon as it connects. So `dynamo admin import`
//! leaves a receipt in the directory. It names the cluster and the state of the files, and lapses if either changes.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::{fs, io};

use crate::types::{ClusterId, ColdSort as _, ShellWord};

const RECEIPT: &str = "redis-import.done";

/// The endings of Redis's file names. An AOF is first, because it has later writes than a snapshot beside it.
const ENDINGS: [&str; 3] = ["appendonlydir", ".aof", ".rdb"];

/// The data directory, if it had such files at the start. Otherwise it is never searched again.
#[derive(Debug, Default)]
pub(crate) struct RedisFiles(OnceLock<PathBuf>);

impl RedisFiles {
    /// Remembers the data directory if it has any of Redis's files.
    pub(crate) fn look_in(&self, directory: &str) {
        if let Ok(directory) = fs::canonicalize(directory)
            && !files_in(&directory).is_empty()
        {
            self.0.get_or_init(|| directory);
        }
    }

    /// Names the file and the command, unless the file was imported or is gone.
    pub(crate) fn advice(&self, cluster: ClusterId) -> Option<String> {
        let directory = self.0.get()?;
        let files = files_in(directory);
        let path = ShellWord::new(files.first()?.as_os_str().as_encoded_bytes());
        let stored = fs::read_to_string(directory.join(RECEIPT));
        if stored.is_ok_and(|it| it == receipt(&cluster.to_string(), &files)) {
            return None;
        }
        Some(format!(
            "{path} is not loaded. To load it, run `dynamo admin import {path}` on that machine."
        ))
    }
}

/// Leaves a receipt, if `source` is one of Redis's files in a data directory, or inside its `appendonlydir`.
pub(crate) fn record_import(source: &Path, cluster: &str) -> io::Result<()> {
    let source = std::path::absolute(source)?;
    // The data directory, which has a `node.toml`, can be the source's parent or its grandparent.
    let directories = source.ancestors().skip(1).take(2);
    for directory in directories.filter(|it| it.join("node.toml").exists()) {
        let files = files_in(directory);
        if files.iter().any(|it| source.starts_with(it)) {
            fs::write(directory.join(RECEIPT), receipt(cluster, &files))?;
        }
    }
    Ok(())
}

/// Redis's files, the best source first.
fn files_in(directory: &Path) -> Vec<PathBuf> {
    let rank = |path: &Path| {
        ENDINGS
            .iter()
            .position(|it| path.to_string_lossy().ends_with(it))
    };
    // An unreadable directory or entry counts as absent.
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut files: Vec<_> = entries
        .map(|it| it.path())
        .filter(|it| rank(it).is_some())
        .collect();
    files.cold_sort_by_key(|it| (rank(it), it.clone()));
    files
}

/// The text of a receipt: the cluster and the latest modification time. A later change of any file gives another text,
/// but the removal of an older file does not.
fn receipt(cluster: &str, files: &[PathBuf]) -> String {
    let times = files
        .iter()
        .filter_map(|it| Some(it.metadata().ok()?.mtime()));
    format!("{cluster} {}\n", times.max().unwrap_or(0))
}
