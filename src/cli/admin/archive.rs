//! Opens and verifies a backup of any format. `tests/fixtures/backup-v*` freeze the formats.
//!
//! Format 1 is a commit log (`store::log`), and formats 2 and 3 are a `file` of frames. Beside self-contained records,
//! all hold commands to replay, such as POLICY SET, and these lists of words:
//!
//! ```text
//!   backup VERSION CLUSTER SCOPE     the scope is "cluster", or the name of the one node that was backed up
//!   instant ID TIME                  since 2: the backup's ID, and the time of its snapshot in Unix milliseconds
//!   since ID PATH                    since 2: the base of an increment. In 3, these two precede "backup"
//!   finished TIME                    since 2: when the last record was written
//!   settings NAME VALUE...           since 3, as are "keys COUNT" and "index BYTES"
//!   floors BYTES                     optional in 3: the reply of RING BACKUP FLOORS
//!   end RECORDS [incomplete PARTITIONS NODE...]      a backup without it is truncated. In 3, a last word follows
//!                                                    with the spans of the index's summary and directory
//!   recipients DIGEST                only in the index file of a backup with `encryption`
//! ```
//!
//! A record without versions says that its history is dead. An increment of format 3 omits the histories of its base
//! and the names of deleted keys, which a restore takes from the bases.

mod base;
mod chain;
mod encryption;
mod file;
mod index;

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Read};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};

pub(super) use self::base::Base;
pub(super) use self::chain::{Chain, UnreadableBase};
use self::encryption::{Checksum, Encrypted};
pub(super) use self::encryption::{Identities, Recipients};
use self::file::Reader;
pub(super) use self::file::{FILE_NAME, INDEX_SUFFIX, Writer};
pub(super) use self::index::{Entry, Fingerprint, IndexKey, Summary};
use super::location::{Input, Location, ReadAhead};
use super::progress::{Progress, size};
use super::settings;
use crate::env::rng;
use crate::node::backup::{Frame, Piece, Position, SavedValue};
use crate::store::disk::RealDisk;
use crate::store::log::{Body, EntryKind, EntryRef, LogConfig, SavedRef, about, replay, report};
use crate::types::{ColdCollect as _, MAX_BULK_BYTES, PartitionId, Token, WallMs};

/// The first words of the metadata frames.
pub(super) const BEGINS: &[u8] = b"backup";
pub(super) const INSTANT: &[u8] = b"instant";
pub(super) const SINCE: &[u8] = b"since";
pub(super) const SETTINGS: &[u8] = b"settings";
pub(super) const FLOORS: &[u8] = b"floors";
const INDEX: &[u8] = b"index";
const KEYS: &[u8] = b"keys";
const RECIPIENTS: &[u8] = b"recipients";
pub(super) const FINISHED: &[u8] = b"finished";
pub(super) const ENDS: &[u8] = b"end";

/// Appears in the last frame if data may be missing. The next word lists the affected partitions, and the rest name the
/// nodes whose hints were not read.
pub(super) const INCOMPLETE: &[u8] = b"incomplete";

/// Every node accepts a record of this size. A restore cuts larger collections into slices.
pub(super) const SMALL_BYTES: usize = 512 << 10;

const TRUNCATED: &str = "it is truncated: it was not finished, or files are missing";

/// The summary of a verified backup.
#[derive(Debug, Default)]
pub(in crate::cli) struct Found {
    pub(in crate::cli) records: u64,
    /// The source: the cluster's ID, then `cluster` or a node's name.
    pub(in crate::cli) of: Vec<String>,
    /// Partitions of which acknowledged writes may be missing.
    pub(in crate::cli) incomplete: Vec<String>,
    /// Nodes whose hints may be missing.
    pub(in crate::cli) unread_hints: Vec<String>,
    /// When its last entry was written.
    pub(in crate::cli) finished: WallMs,
    /// The time of its snapshot. `None` if it is not a point-in-time backup.
    pub(in crate::cli) instant: Option<WallMs>,
    /// The ID and the path of its base, if it is incremental.
    pub(in crate::cli) base: Option<(String, PathBuf)>,
    pub(in crate::cli) is_encrypted: bool,
    /// The digest of its public keys, if it was read from its index file.
    recipients: Option<String>,
    pub(super) id: String,
    /// The size and key of the longest string or element that a node can be configured to accept.
    pub(super) longest: (usize, String),
    /// The commands that create its libraries, policies, indexes and users.
    pub(super) commands: Vec<Vec<Vec<u8>>>,
    /// Empty before format 3.
    pub(super) settings: settings::Values,
    /// What the snapshot's partitions had seen (`node::backup::floors`).
    pub(super) floors: Option<Vec<u8>>,
    /// The number of keys in the snapshot, changed or not. Format 3 has it.
    pub(super) keys: Option<u64>,
    /// It has format 3, so it has an index if it has a snapshot.
    pub(super) is_indexed: bool,
    /// The number of records according to the last frame.
    ends: Option<u64>,
}

enum Source {
    /// Format 1: a directory in the format of the commit log.
    Log(RealDisk),
    File(Input),
    /// An age file, with the keys for it.
    Encrypted(Input, Identities),
    /// An age file without a key. Its frames are those of its index file.
    IndexFile {
        index: Input,
        file: Input,
        checksum: Checksum,
    },
}

/// How much of a backup is read when it is opened.
#[derive(Clone, Copy)]
enum Check<'a> {
    /// Every record, which takes a key if it is encrypted.
    Contents(&'a Identities),
    /// Every byte, without a key.
    Stored,
    /// Only the frames that identify it and its base.
    Header,
}

/// An open backup.
pub(super) struct Archive {
    pub(super) location: Location,
    source: Source,
    pub(super) found: Found,
}

/// Verifies the entire backup, without its bases. The error names the damage and its position. It decrypts an encrypted
/// one if files of private keys are given, and otherwise compares it with its checksum.
pub(in crate::cli) fn verify(path: &Path, identities: &[PathBuf]) -> anyhow::Result<Found> {
    let location = Location::parse(path)?;
    if identities.is_empty() {
        return verify_at(&location);
    }
    let identities = Identities::read(identities)?;
    Ok(Archive::open(&location, Check::Contents(&identities))?.found)
}

pub(super) fn verify_at(location: &Location) -> anyhow::Result<Found> {
    Ok(Archive::open(location, Check::Stored)?.found)
}

/// Reads only the source, the ID and the base of a backup.
pub(super) fn header_at(location: &Location) -> anyhow::Result<Found> {
    Ok(Archive::open(location, Check::Header)?.found)
}

/// Whether the path stands for standard input or output.
pub(super) fn is_stream(path: &Path) -> bool {
    path.as_os_str() == "-"
}

fn shown(location: &Location) -> String {
    if location.is_stream() {
        "standard input".to_owned()
    } else {
        location.to_string()
    }
}

impl Archive {
    fn open(location: &Location, check: Check<'_>) -> anyhow::Result<Self> {
        let mut found = Found::default();
        let source = Source::open(location).and_then(|(file, source)| {
            match (found.read(&source, check), source) {
                (Err(error), Source::File(input)) if error.is::<Encrypted>() => {
                    let source = Source::of_age_file(&file, input, check)?;
                    found.read(&source, check).map(|()| source)
                }
                (read, source) => read.map(|()| source),
            }
        });
        let source =
            source.with_context(|| format!("cannot use the backup in {}", shown(location)))?;
        Ok(Self {
            location: location.clone(),
            source,
            found,
        })
    }

    /// Reads all of a backup whose header is open.
    pub(super) fn verify(&self) -> anyhow::Result<Found> {
        let mut found = Found::default();
        let read = found.read(&self.source, Check::Stored);
        read.with_context(|| self.unreadable()).map(|()| found)
    }

    fn unreadable(&self) -> UnreadableBase {
        UnreadableBase(shown(&self.location))
    }
}

impl Source {
    /// Also returns the location of the file itself.
    fn open(location: &Location) -> anyhow::Result<(Location, Self)> {
        if location.is_stream() {
            ensure!(!io::stdin().is_terminal(), "it is a terminal");
            return Ok((location.clone(), Self::spool(io::stdin().lock())?));
        }
        for file in [location.join(FILE_NAME), location.clone()] {
            if let Some(input) = file.open()? {
                return Ok((file, Self::File(input)));
            }
        }
        let source = match location.local() {
            Some(path) if path.is_dir() => Self::Log(RealDisk::open_directory(path)?),
            Some(path) => Self::spool(File::open(path)?)?,
            None => bail!("it does not exist"),
        };
        Ok((location.clone(), source))
    }

    fn of_age_file(location: &Location, file: Input, check: Check<'_>) -> anyhow::Result<Self> {
        if let Check::Contents(identities) = check {
            return Ok(Self::Encrypted(file, identities.clone()));
        }
        ensure!(!location.is_stream(), Encrypted);
        let beside = location.with_suffix(INDEX_SUFFIX);
        let index = beside.open()?.with_context(|| {
            format!("it is encrypted, and {beside} is missing; only a restore or a check with --identity can read it")
        })?;
        Ok(Self::IndexFile {
            checksum: Checksum::read(&index, &file)?,
            index,
            file,
        })
    }

    fn reader(&self, ahead: ReadAhead) -> anyhow::Result<Reader<'_>> {
        match self {
            Self::Log(_) => bail!("its keys are not in order"),
            Self::File(input) => Reader::new(input.reader(ahead)),
            Self::Encrypted(input, keys) => Reader::new(keys.decrypt(input.reader(ahead))?),
            Self::IndexFile { index, .. } => Reader::of_index_file(index.reader(ahead)),
        }
    }

    /// Copies a pipe to a nameless file, because a restore verifies all of a backup before it writes any.
    fn spool(mut pipe: impl Read) -> anyhow::Result<Self> {
        let directory = std::env::temp_dir();
        let path = directory.join(format!("dynamo-{:016x}", rng::random_u64()));
        let mut copy = || -> io::Result<Input> {
            let mut file = File::options()
                .read(true)
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&path)?;
            fs::remove_file(&path)?;
            // The reader rejects anything else, so an endless pipe of other data fills no disk.
            io::copy(&mut pipe.by_ref().take(64), &mut file)?;
            let start = Input::of_file(file.try_clone()?)?;
            let refusal = Reader::new(start.reader(ReadAhead::Near)).err();
            if refusal.is_none_or(|it| it.is::<Encrypted>()) {
                io::copy(&mut pipe, &mut file)?;
            }
            Input::of_file(file)
        };
        let failure = || {
            format!(
                "cannot copy it to {}; set TMPDIR to a directory with room",
                directory.display()
            )
        };
        copy().map(Self::File).with_context(failure)
    }

    fn for_each(&self, mut visit: impl FnMut(Frame) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let Self::Log(disk) = self else {
            let mut reader = self.reader(ReadAhead::Far)?;
            while let Some(frame) = reader.frame()? {
                visit(frame)?;
            }
            return Ok(());
        };
        let mut done = Ok(());
        replay(disk, 1, &mut |_, entry| {
            if done.is_ok()
                && let Some(frame) = frame_of(&entry)
            {
                done = visit(frame);
            }
        })?;
        done
    }
}

/// Wraps a full record of an unordered backup as a single piece.
pub(super) fn piece_of(saved: &SavedRef<'_>) -> Piece {
    let position = Position {
        partition: PartitionId(0),
        database: saved.database,
        token: Token(0),
        key: saved.key.into(),
    };
    Piece {
        position,
        record: saved.record.into(),
        is_last: true,
        is_deleted: false,
    }
}

fn frame_of(entry: &EntryRef<'_>) -> Option<Frame> {
    match (entry.kind, entry.body) {
        (EntryKind::SAVED, Body::Opaque(bytes)) => Some(Frame::Pieces {
            pieces: vec![piece_of(&SavedRef::parse(bytes)?)],
        }),
        (EntryKind::ABOUT, Body::Opaque(bytes)) => Some(Frame::About {
            words: about(bytes)?.into_iter().map(Box::from).collect(),
        }),
        _ => None,
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Found {
    pub(super) fn is_of(&self, cluster: &str) -> bool {
        self.of.first().is_some_and(|it| it == cluster)
    }

    /// Whether it has exactly these public keys. `None`: it is not encrypted.
    pub(super) fn is_encrypted_to(&self, recipients: Option<&Recipients>) -> bool {
        self.recipients.as_ref() == recipients.map(|it| &it.digest)
    }

    fn read(&mut self, source: &Source, check: Check<'_>) -> anyhow::Result<()> {
        self.is_encrypted = matches!(source, Source::Encrypted(..) | Source::IndexFile { .. });
        let read = match check {
            Check::Header if !matches!(source, Source::Log(_)) => self.read_header(source),
            _ => self.read_all(source),
        };
        let Source::IndexFile { file, checksum, .. } = source else {
            return read;
        };
        read.context("cannot read its index file")?;
        match check {
            Check::Header => Ok(()),
            _ => checksum.verify(file),
        }
    }

    fn read_header(&mut self, source: &Source) -> anyhow::Result<()> {
        let mut reader = source.reader(ReadAhead::Header)?;
        // In format 3, the frame with the version is the last of them.
        while !self.is_indexed
            && let Some(Frame::About { words }) = reader.frame()?
        {
            self.inspect_words(&words)?;
        }
        Ok(())
    }

    fn read_all(&mut self, source: &Source) -> anyhow::Result<()> {
        if let Source::Log(disk) = source {
            let log = report(disk, &LogConfig::default())?;
            if !log.damage.is_empty() {
                let damage: Vec<String> = log.damage.iter().map(ToString::to_string).collect();
                bail!("it is damaged: {}", damage.join("; "));
            }
            ensure!(log.recovery.torn_bytes == 0, TRUNCATED);
            self.finished = log.recovery.last_good_time;
        }
        let (mut progress, mut bytes) = (Progress::start(), 0);
        source.for_each(|frame| match frame {
            Frame::About { words } => self.inspect_words(&words),
            Frame::Pieces { pieces } => {
                bytes += pieces.iter().map(|it| it.record.len() as u64).sum::<u64>();
                progress.show(|| format!("checking: {} records, {}", self.records, size(bytes)));
                pieces.iter().try_for_each(|it| self.inspect_piece(it))
            }
        })?;
        ensure!(
            !self.of.is_empty(),
            "it contains no backup that this version can read"
        );
        if let Source::IndexFile { .. } = source {
            // It has no records to count.
            self.records = self.ends.context(TRUNCATED)?;
        }
        ensure!(self.ends == Some(self.records), TRUNCATED);
        Ok(())
    }

    fn inspect_words(&mut self, words: &[Box<[u8]>]) -> anyhow::Result<()> {
        let words: Vec<&[u8]> = words.iter().map(|word| &**word).collect();
        match words.as_slice() {
            [BEGINS, version @ (b"1" | b"2" | b"3"), of @ ..] => {
                self.of = of.iter().map(|word| text(word)).collect();
                self.is_indexed = *version == b"3";
            }
            [INDEX, ..] => {}
            [FLOORS, floors] => self.floors = Some(floors.to_vec()),
            [RECIPIENTS, digest] => self.recipients = Some(text(digest)),
            [KEYS, count] => self.keys = Some(text(count).parse()?),
            [SETTINGS, pairs @ ..] => {
                let pairs = pairs.as_chunks::<2>().0.iter();
                self.settings = pairs
                    .map(|[name, value]| (text(name), text(value)))
                    .cold_collect();
            }
            [INSTANT, id, time] => {
                (self.id, self.instant) = (text(id), Some(WallMs(text(time).parse()?)));
            }
            [SINCE, id, path] => self.base = Some((text(id), text(path).into())),
            [FINISHED, time] => self.finished = WallMs(text(time).parse()?),
            [ENDS, count, rest @ ..] => {
                self.ends = text(count).parse().ok();
                // The last word of format 3 is the trailer.
                let rest = match rest {
                    [before @ .., _] if self.is_indexed => before,
                    _ => rest,
                };
                if let [INCOMPLETE, partitions, nodes @ ..] = rest {
                    self.incomplete = text(partitions)
                        .split_whitespace()
                        .map(str::to_owned)
                        .collect();
                    self.unread_hints = nodes.iter().map(|word| text(word)).collect();
                }
            }
            _ => self
                .commands
                .push(words.iter().map(|word| word.to_vec()).collect()),
        }
        Ok(())
    }

    fn inspect_piece(&mut self, piece: &Piece) -> anyhow::Result<()> {
        self.records += u64::from(piece.is_last);
        if piece.record.len() > SMALL_BYTES {
            let element = SavedValue::of(&[&piece.record])?.largest_element();
            self.note_length(element.unwrap_or(piece.record.len()), &piece.position.key);
        }
        Ok(())
    }

    fn note_length(&mut self, bytes: usize, key: &[u8]) {
        if bytes > self.longest.0 && bytes <= MAX_BULK_BYTES {
            self.longest = (bytes, text(key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures");

    #[test]
    fn a_version_1_backup_verifies_unless_truncated() {
        let fixture = Path::new(FIXTURES).join("backup-v1");
        let found = verify(&fixture, &[]).expect("whole");
        assert_eq!((found.records, found.of[1].as_str()), (11, "cluster"));
        let directory = tempfile::tempdir().expect("a directory");
        let refused = |text: &str| {
            let error = verify(directory.path(), &[]).expect_err("not whole");
            assert!(format!("{error:#}").contains(text), "{error:#}");
        };
        refused("contains no backup");
        let name = "log-0000000000000001.seg";
        let bytes = fs::read(fixture.join(name)).expect("the fixture");
        for length in [200, 700, bytes.len() - 1] {
            fs::write(directory.path().join(name), &bytes[..length]).expect("written");
            refused("is truncated");
        }
    }

    #[test]
    fn a_backup_is_refused_if_any_byte_is_changed_or_missing() {
        refuses_any_damage("backup-v2/increment");
        refuses_any_damage("backup-v3/increment");
    }

    fn refuses_any_damage(name: &str) {
        let fixture = Path::new(FIXTURES).join(name);
        let chain = Chain::open(
            &Location::Local(fixture.clone()),
            &[],
            &Identities::default(),
        );
        assert_eq!(chain.expect("whole").bases.len(), 1);
        let bytes = fs::read(fixture).expect("the fixture");
        let is_accepted = |bytes: &[u8]| {
            Found::default()
                .read(&Source::spool(bytes).expect("a file"), Check::Stored)
                .is_ok()
        };
        assert!(is_accepted(&bytes));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(!is_accepted(&changed) && !is_accepted(&bytes[..at]), "{at}");
        }
    }

    /// An increment on a damaged base would lack the deletes of the lost keys, and could never be restored.
    #[test]
    fn a_base_without_an_index_is_refused_when_its_keys_are_read() {
        let bytes = fs::read(Path::new(FIXTURES).join("backup-v2/full")).expect("the fixture");
        let file = tempfile::NamedTempFile::new().expect("a file");
        let read = |bytes: &[u8]| -> anyhow::Result<()> {
            fs::write(file.path(), bytes)?;
            let chain = Chain::open_as_base(&Location::Local(file.path().into()))?;
            let mut base = Base::open(&chain)?;
            while base.next_through(IndexKey::END)?.is_some() {}
            Ok(())
        };
        read(&bytes).expect("whole");
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(
                read(&changed).is_err() && read(&bytes[..at]).is_err(),
                "{at}"
            );
        }
    }

    /// One string of the maximum length must not prevent the restore of other keys.
    #[test]
    fn a_record_above_the_hard_limit_does_not_count_as_the_longest() {
        let mut found = Found::default();
        for (bytes, key) in [(7, "a"), (MAX_BULK_BYTES + 24, "bitmap"), (5, "b")] {
            found.note_length(bytes, key.as_bytes());
        }
        assert_eq!(found.longest, (7, "a".to_owned()));
        found.note_length(MAX_BULK_BYTES, b"c");
        assert_eq!(found.longest.1, "c");
    }
}
