//! Writes the files of a new cluster. It replaces no file, leaves nothing behind after an error, and gives no other
//! user access.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

#[derive(Debug)]
struct File {
    /// Relative to the directory.
    path: PathBuf,
    text: String,
    mode: u32,
}

/// Files that are yet to be written.
#[derive(Debug)]
pub(super) struct Output {
    directory: PathBuf,
    files: Vec<File>,
}

impl Output {
    /// Checks that the directory is missing or empty. Files of two runs would have different secrets.
    pub(super) fn new(directory: &Path) -> anyhow::Result<Self> {
        let shown = directory.display();
        match fs::read_dir(directory).map(|mut entries| entries.next().is_none()) {
            Ok(true) => {}
            Ok(false) => bail!(
                "{shown} is not empty, and may hold the secrets of a running cluster; nothing was written. Name \
                 another directory with --out"
            ),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("cannot write to {shown}")),
        }
        Ok(Self {
            directory: directory.to_owned(),
            files: Vec::new(),
        })
    }

    pub(super) fn add(&mut self, path: PathBuf, text: String) {
        let mode = 0o600;
        self.files.push(File { path, text, mode });
    }

    pub(super) fn add_script(&mut self, path: PathBuf, text: String) {
        let mode = 0o700;
        self.files.push(File { path, text, mode });
    }

    pub(super) fn write(self) -> anyhow::Result<()> {
        let mut created = Vec::new();
        for file in &self.files {
            let path = self.directory.join(&file.path);
            if let Err(error) = create(&path, file, &mut created) {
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
fn create(path: &Path, file: &File, created: &mut Vec<PathBuf>) -> io::Result<()> {
    let is_missing = |it: &&Path| !it.as_os_str().is_empty() && !it.exists();
    let missing: Vec<&Path> = path.ancestors().skip(1).take_while(is_missing).collect();
    for directory in missing.into_iter().rev() {
        DirBuilder::new().mode(0o700).create(directory)?;
        created.push(directory.to_owned());
    }
    let mut options = OpenOptions::new();
    let mut opened = options
        .write(true)
        .create_new(true)
        .mode(file.mode)
        .open(path)?;
    created.push(path.to_owned());
    opened.write_all(file.text.as_bytes())?;
    opened.sync_all()
}
