//! A new file or object. It gets its name only once it is complete, so an interrupted write never counts.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::ensure;

use super::Location;
use crate::cli::admin::cleanup::Cleanup;
use crate::cli::admin::s3::Upload;
use crate::env::directory::create_durably;

/// The extension of a local file while it is written.
pub(in crate::cli::admin) const PARTIAL: &str = "partial";

/// Another file or object has taken the name of an output.
#[derive(Debug, thiserror::Error)]
#[error("another backup has taken that name, and was left alone")]
pub(in crate::cli::admin) struct AlreadyExists;

/// Dropping it discards what was written.
pub(in crate::cli::admin) enum Output {
    File(Partial),
    Object(Upload),
}

pub(in crate::cli::admin) struct Partial {
    file: File,
    /// The name of the complete file.
    path: PathBuf,
    discard: Cleanup,
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

impl Output {
    /// An object can have at least `expected_bytes`.
    pub(in crate::cli::admin) fn create(
        location: &Location,
        expected_bytes: u64,
    ) -> anyhow::Result<Self> {
        let path = match location {
            Location::Local(path) => path,
            Location::S3(bucket, key) => {
                return Upload::new(bucket, key, expected_bytes).map(Self::Object);
            }
        };
        let is_in_new_directory = !directory_of(path).exists();
        create_durably(directory_of(path))?;
        let mut options = File::options();
        let options = options.write(true).create_new(true).mode(0o600);
        let partial = path.with_added_extension(PARTIAL);
        let file = options.open(&partial)?;
        let discard = Cleanup::new(move || {
            // The error that has interrupted the write is the one to report.
            if fs::remove_file(&partial).is_ok() && is_in_new_directory {
                let _ = fs::remove_dir(directory_of(&partial));
            }
        });
        Ok(Self::File(Partial {
            file,
            path: path.clone(),
            discard,
        }))
    }

    /// The size that an object has exceeded, if a larger `expected_bytes` would help.
    pub(in crate::cli::admin) fn outgrown_bytes(&self) -> Option<u64> {
        match self {
            Self::File(_) => None,
            Self::Object(upload) => upload.outgrown_bytes(),
        }
    }

    pub(in crate::cli::admin) fn writer(&mut self) -> &mut dyn Write {
        match self {
            Self::File(partial) => &mut partial.file,
            Self::Object(upload) => upload,
        }
    }

    /// Gives it its name, durably.
    pub(in crate::cli::admin) fn finish(self) -> anyhow::Result<()> {
        match self {
            Self::File(partial) => partial.finish(),
            Self::Object(upload) => upload.finish(),
        }
    }
}

impl Partial {
    fn finish(self) -> anyhow::Result<()> {
        self.file.sync_all()?;
        // No other writer can finish meanwhile, because it would need the same partial file.
        ensure!(!self.path.try_exists()?, AlreadyExists);
        fs::rename(self.path.with_added_extension(PARTIAL), &self.path)?;
        self.discard.cancel();
        Ok(File::open(directory_of(&self.path))?.sync_all()?)
    }
}
