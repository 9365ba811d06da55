//! A new file or object. It gets its name only once it is complete, so an interrupted write never counts.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use super::Location;
use crate::cli::admin::s3::Upload;
use crate::env::directory::create_durably;

/// The extension of a local file while it is written.
pub(in crate::cli::admin) const PARTIAL: &str = "partial";

/// Dropping it discards what was written.
pub(in crate::cli::admin) enum Output {
    File(Partial),
    Object(Upload),
}

pub(in crate::cli::admin) struct Partial {
    file: File,
    /// The name of the complete file.
    path: PathBuf,
    is_in_new_directory: bool,
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

impl Output {
    pub(in crate::cli::admin) fn create(location: &Location) -> anyhow::Result<Self> {
        let path = match location {
            Location::Local(path) => path,
            Location::S3(bucket, key) => return Upload::new(bucket, key).map(Self::Object),
        };
        let is_in_new_directory = !directory_of(path).exists();
        create_durably(directory_of(path))?;
        let mut options = File::options();
        let options = options.write(true).create_new(true).mode(0o600);
        Ok(Self::File(Partial {
            file: options.open(path.with_added_extension(PARTIAL))?,
            path: path.clone(),
            is_in_new_directory,
        }))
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
            Self::File(partial) => Ok(partial.finish()?),
            Self::Object(upload) => upload.finish(),
        }
    }
}

impl Partial {
    fn finish(&self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(self.path.with_added_extension(PARTIAL), &self.path)?;
        File::open(directory_of(&self.path))?.sync_all()
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        // The error that has interrupted the write is the one to report.
        if fs::remove_file(self.path.with_added_extension(PARTIAL)).is_ok()
            && self.is_in_new_directory
        {
            let _ = fs::remove_dir(directory_of(&self.path));
        }
    }
}
