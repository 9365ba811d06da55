//! Writes the files of a cluster, and gives no other user access. A new folder is written whole or not at all. An
//! update first saves the former files.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

use super::folder::{ADMIN, APPLY, BALANCER_SCRIPT, Files};

/// A directory that files can be written to.
#[derive(Debug)]
pub(super) struct Output {
    directory: PathBuf,
}

impl Output {
    /// Checks that the directory is missing or empty. Files of two runs would have different secrets.
    pub(super) fn new(directory: &Path) -> anyhow::Result<Self> {
        let shown = directory.display();
        match fs::read_dir(directory).map(|mut entries| entries.next().is_none()) {
            Ok(true) => {}
            Ok(false) => bail!(
                "{shown} is not empty, and may hold the secrets of a running cluster; nothing was written. Name \
                 another directory with --out, or change that cluster with --update"
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("cannot write to {shown}")),
        }
        Ok(Self {
            directory: directory.to_owned(),
        })
    }

    /// Writes the script of an update with its stages, and then gives each `changed` file its state in `after`.
    pub(super) fn update(
        directory: &Path,
        script: &Files,
        changed: &[&str],
        after: &Files,
    ) -> anyhow::Result<()> {
        // An operator who did the last steps by hand has left this. If it stays, the write reports it.
        let _ = fs::remove_file(directory.join(APPLY));
        let output = Self {
            directory: directory.to_owned(),
        };
        output.write(script)?;
        for name in changed {
            let path = directory.join(name);
            let failed = || {
                format!(
                    "cannot change {}; undo the update with `{APPLY} --cancel`",
                    path.display()
                )
            };
            match after.get(*name) {
                // This keeps the file's owner and mode, and any link to it.
                Some(text) if path.exists() => fs::write(&path, text),
                Some(text) => create(&path, text, &mut Vec::new()),
                None => fs::remove_file(&path),
            }
            .with_context(failed)?;
            // This succeeds only after the last file of a node that is removed.
            let _ = path.parent().map(fs::remove_dir);
        }
        Ok(())
    }

    /// Creates all files or none.
    pub(super) fn write(self, files: &Files) -> anyhow::Result<()> {
        let mut created = Vec::new();
        for (name, text) in files {
            let path = self.directory.join(name);
            if let Err(error) = create(&path, text, &mut created) {
                // A failed cleanup must not hide the cause.
                for path in created.iter().rev() {
                    let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
                }
                let failed = || format!("cannot write {}; nothing was kept", path.display());
                return Err(error).with_context(failed);
            }
        }
        Ok(())
    }
}

/// Creates a file and its missing directories, and adds them to `created`.
fn create(path: &Path, text: &str, created: &mut Vec<PathBuf>) -> io::Result<()> {
    let is_missing = |it: &&Path| !it.as_os_str().is_empty() && !it.exists();
    let missing: Vec<&Path> = path.ancestors().skip(1).take_while(is_missing).collect();
    for directory in missing.into_iter().rev() {
        DirBuilder::new().mode(0o700).create(directory)?;
        created.push(directory.to_owned());
    }
    let is_script = [ADMIN, APPLY, BALANCER_SCRIPT]
        .iter()
        .any(|it| path.ends_with(it));
    let mut options = OpenOptions::new();
    let mut opened = options
        .write(true)
        .create_new(true)
        .mode(if is_script { 0o700 } else { 0o600 })
        .open(path)?;
    created.push(path.to_owned());
    opened.write_all(text.as_bytes())?;
    opened.sync_all()
}
