//! The file of a backup, formats 2 and 3: a magic line, then frames. It can be written to a pipe.
//!
//! ```text
//!   length 4 | CRC-32 of this payload and all before it 4 | payload
//! ```

use std::io::{BufReader, BufWriter, Read as _, Write};

use anyhow::{Context as _, ensure};
use crc32fast::Hasher;

use super::index::{self, Entry, IndexWriter, Span, Summary};
use super::{BEGINS, INDEX, KEYS};
use crate::cli::admin::location::{Cursor, Input, ReadAhead};
use crate::node::backup::{Frame, Piece};

/// The file's name in a backup directory.
pub(in crate::cli::admin) const FILE_NAME: &str = "backup.dyn";

const MAGIC: [u8; 16] = *b"dynamo backup 3\n";
const MAGIC_2: [u8; 16] = *b"dynamo backup 2\n";

/// A frame ends with the piece that reaches this size.
const FRAME_BYTES: usize = 256 << 10;

const CANNOT_WRITE: &str = "cannot write the backup";

pub(in crate::cli::admin) struct Writer<'a> {
    out: BufWriter<&'a mut dyn Write>,
    checksum: Hasher,
    /// The pieces of the next frame, and their size.
    pieces: Vec<Piece>,
    piece_bytes: usize,
    index: IndexWriter,
    /// The file's last bytes, which locate the index. A backup without a snapshot has none.
    trailer: Vec<u8>,
    pub(in crate::cli::admin) records: u64,
    pub(in crate::cli::admin) bytes: u64,
}

impl<'a> Writer<'a> {
    pub(in crate::cli::admin) fn new(out: &'a mut dyn Write) -> anyhow::Result<Self> {
        let mut out = BufWriter::new(out);
        out.write_all(&MAGIC)?;
        Ok(Self {
            out,
            checksum: Hasher::new(),
            pieces: Vec::new(),
            piece_bytes: 0,
            index: IndexWriter::default(),
            trailer: Vec::new(),
            records: 0,
            bytes: MAGIC.len() as u64,
        })
    }

    pub(in crate::cli::admin) fn about(&mut self, words: &[&[u8]]) -> anyhow::Result<()> {
        self.end_frame()?;
        let words = words.iter().map(|word| Box::from(*word)).collect();
        self.frame(&Frame::About { words })?;
        self.out.flush().context(CANNOT_WRITE)
    }

    pub(in crate::cli::admin) fn piece(&mut self, piece: Piece) -> anyhow::Result<()> {
        self.records += u64::from(piece.is_last);
        self.piece_bytes += piece.position.key.len() + piece.record.len();
        self.pieces.push(piece);
        if self.piece_bytes >= FRAME_BYTES {
            self.end_frame()?;
        }
        Ok(())
    }

    /// Adds the key whose pieces were just written to the index.
    pub(in crate::cli::admin) fn entry(&mut self, entry: Entry) -> anyhow::Result<()> {
        self.index.run.push(entry);
        if self.index.is_run_full() {
            self.end_run()?;
        }
        Ok(())
    }

    /// Completes the index of a snapshot that has this many keys.
    pub(in crate::cli::admin) fn summary(
        &mut self,
        summary: &Summary,
        keys: u64,
    ) -> anyhow::Result<()> {
        self.end_run()?;
        let directory = std::mem::take(&mut self.index.directory);
        for part in [index::encode(&summary.ranges), directory] {
            Span::new(self.index_part(&part)?, &part).put(&mut self.trailer);
        }
        self.about(&[KEYS, keys.to_string().as_bytes()])
    }

    /// Writes the last frame, with the trailer as a further word.
    pub(in crate::cli::admin) fn end(&mut self, words: &[&[u8]]) -> anyhow::Result<()> {
        let trailer = std::mem::take(&mut self.trailer);
        self.about(&[words, &[trailer.as_slice()]].concat())
    }

    fn end_run(&mut self) -> anyhow::Result<()> {
        let offset = self.index_part(&index::encode(&self.index.run))?;
        self.index.end_run(offset);
        Ok(())
    }

    /// Returns the offset of these bytes in the file. A frame ends with its last word.
    fn index_part(&mut self, bytes: &[u8]) -> anyhow::Result<u64> {
        self.about(&[INDEX, bytes])?;
        Ok(self.bytes - bytes.len() as u64)
    }

    fn end_frame(&mut self) -> anyhow::Result<()> {
        self.piece_bytes = 0;
        let pieces = std::mem::take(&mut self.pieces);
        if pieces.is_empty() {
            return Ok(());
        }
        self.frame(&Frame::Pieces { pieces })
    }

    fn frame(&mut self, frame: &Frame) -> anyhow::Result<()> {
        let payload = frame.encode();
        self.checksum.update(&payload);
        let header = [
            u32::try_from(payload.len())?,
            self.checksum.clone().finalize(),
        ]
        .map(u32::to_le_bytes);
        for part in [header.as_flattened(), payload.as_slice()] {
            self.out.write_all(part).context(CANNOT_WRITE)?;
            self.bytes += part.len() as u64;
        }
        Ok(())
    }
}

pub(super) struct Reader<'a> {
    input: BufReader<Cursor<'a>>,
    offset: u64,
    length: u64,
    checksum: Hasher,
    /// The format according to the magic line.
    version: &'static [u8],
}

impl<'a> Reader<'a> {
    pub(super) fn new(input: &'a Input, ahead: ReadAhead) -> anyhow::Result<Self> {
        let (length, mut magic) = (input.length(), [0; MAGIC.len()]);
        let (mut input, offset) = (input.reader(ahead), MAGIC.len() as u64);
        if length >= offset {
            input.read_exact(&mut magic)?;
        }
        ensure!(
            magic == MAGIC || magic == MAGIC_2,
            "it contains no backup that this version can read; if it is compressed, unpack it first"
        );
        Ok(Self {
            input,
            offset,
            length,
            checksum: Hasher::new(),
            version: if magic == MAGIC { b"3" } else { b"2" },
        })
    }

    pub(super) fn frame(&mut self) -> anyhow::Result<Option<Frame>> {
        let start = self.offset;
        if start == self.length {
            return Ok(None);
        }
        let (length, checksum) = (self.number()?, self.number()?);
        let payload = self.bytes(length)?;
        self.checksum.update(&payload);
        let is_intact = self.checksum.clone().finalize() == checksum;
        let frame = is_intact.then(|| Frame::decode(&payload)).flatten();
        ensure!(
            frame.is_some(),
            "it is damaged in the frame at byte {start}"
        );
        // No checksum covers the magic line.
        if let Some(Frame::About { words }) = &frame
            && let [first, version, ..] = words.as_slice()
            && **first == *BEGINS
        {
            ensure!(
                **version == *self.version,
                "it is damaged in its first line"
            );
        }
        Ok(frame)
    }

    fn number(&mut self) -> anyhow::Result<u32> {
        Ok(u32::from_le_bytes(self.bytes(4)?.as_slice().try_into()?))
    }

    fn bytes(&mut self, count: u32) -> anyhow::Result<Vec<u8>> {
        let start = self.offset;
        self.offset += u64::from(count);
        ensure!(
            self.offset <= self.length,
            "it is truncated or damaged after byte {start}"
        );
        let mut bytes = vec![0; count as usize];
        self.input.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}
