//! An open file or object, which any number of readers can read from its start.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use crate::cli::admin::s3::Object;

/// Its length is fixed when it is opened, so every reader sees the same bytes.
pub(in crate::cli::admin) enum Input {
    File(File, u64),
    Object(Object),
}

/// How much of an object one request fetches.
#[derive(Clone, Copy)]
pub(in crate::cli::admin) enum ReadAhead {
    /// Enough that the transfer takes longer than the request's latency.
    Far,
    /// For one of many objects that are read side by side.
    Near,
    /// For the first few frames of a backup.
    Header,
}

impl Input {
    pub(in crate::cli::admin) fn of_file(file: File) -> io::Result<Self> {
        let length = file.metadata()?.len();
        Ok(Self::File(file, length))
    }

    pub(in crate::cli::admin) fn length(&self) -> u64 {
        match self {
            Self::File(_, length) => *length,
            Self::Object(object) => object.length,
        }
    }

    /// Reads these bytes, with one request.
    pub(in crate::cli::admin) fn read_range(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let mut cursor = Cursor {
            input: self,
            offset: range.start,
        };
        cursor.read_exact(&mut bytes).map(|()| bytes)
    }

    pub(in crate::cli::admin) fn reader(&self, ahead: ReadAhead) -> BufReader<Cursor<'_>> {
        let capacity: u64 = match (self, ahead) {
            (_, ReadAhead::Header) => 512,
            (Self::File(..), _) => 64 << 10,
            (Self::Object(_), ReadAhead::Near) => 512 << 10,
            (Self::Object(_), ReadAhead::Far) => 8 << 20,
        };
        let cursor = Cursor {
            input: self,
            offset: 0,
        };
        BufReader::with_capacity(capacity.min(self.length()) as usize, cursor)
    }
}

pub(in crate::cli::admin) struct Cursor<'a> {
    input: &'a Input,
    offset: u64,
}

impl Read for Cursor<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = (self.input.length() - self.offset).min(into.len() as u64);
        let (into, _) = into.split_at_mut(count as usize);
        match self.input {
            _ if into.is_empty() => {}
            Input::File(file, _) => file.read_exact_at(into, self.offset)?,
            Input::Object(object) => object.read_exact_at(into, self.offset)?,
        }
        self.offset += count;
        Ok(into.len())
    }
}
