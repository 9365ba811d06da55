//! The log's single writer: appends groups, seals full segments and deletes flushed ones.
//!
//! A *group* is the entries of one commit, under one checksum and one sequence number. The log is a series of numbered
//! files, its *segments*. Only the last one is open. A *rotation* ends it with a *seal*, which lets recovery tell a
//! complete segment from a truncated one, and begins the next.
//!
//! An I/O error fails the log for good (invariant 3). A full disk does not: the bytes wait in a *backlog*,
//! unacknowledged, until [`Log::resume`] has written them.

use std::collections::VecDeque;
use std::sync::Arc;

use super::backlog::Backlog;
use super::format::{
    Chain, GroupKind, HEADER_BYTES, MAX_GROUP_BYTES, Seal, SegmentHeader, group_header,
};
use super::recovery::{Examination, Recovery, examine};
use super::scan::{End, segment_name};
use super::sync::{Extent, Failure, Prepared, Rotation, Spent, SyncHandle, Synced};
use super::{LogConfig, LogError};
use crate::store::disk::{Disk, DiskFile, is_out_of_room};
use crate::types::WallMs;

/// The commit log, open for writing. Its owner guards it with one lock. Fsyncs can run outside that lock
/// ([`Log::sync_handle`], [`Log::rotation`]).
pub struct Log<D: Disk> {
    disk: D,
    config: LogConfig,
    /// Set by the first I/O error, here or in a [`SyncHandle`], and never cleared.
    failure: Failure,
    current: Current<D::File>,
    /// The bytes that a full disk has refused. All other fields count them as appended.
    backlog: Option<Backlog<D::File>>,
    /// The number of the next group. It is at least 1, and continues across segments.
    next_sequence: u64,
    last_time: WallMs,
    /// The number and length of each sealed segment on disk, ascending. All precede `current`.
    sealed: VecDeque<(u64, u64)>,
    /// The totals of `sealed` and `current`, for readers without the lock.
    extent: Arc<Extent>,
    /// A token that allows one rotation at a time: a rotation in progress holds a second reference.
    turn: Arc<()>,
    /// A buffer for the header of a group.
    head: Vec<u8>,
}

/// The segment in use.
struct Current<F> {
    file: F,
    header: SegmentHeader,
    groups: u64,
    entries: u64,
    /// The offset of the next group.
    length: u64,
    /// A checksum over the groups' checksums. The seal stores it, with the three counts above.
    chain: Chain,
}

impl<F> Current<F> {
    /// An empty segment. The caller writes its header.
    fn new(
        config: &LogConfig,
        file: F,
        segment: u64,
        first_sequence: u64,
        created: WallMs,
    ) -> Self {
        let header = SegmentHeader {
            salt: config.salt,
            segment,
            first_sequence,
            created,
        };
        Self {
            file,
            header,
            groups: 0,
            entries: 0,
            length: HEADER_BYTES as u64,
            chain: Chain::default(),
        }
    }
}

impl<D: Disk> Log<D> {
    /// Opens the log, cuts a torn tail, and syncs what it found. A damaged log is refused and left
    /// as it is.
    pub fn open(disk: D, config: LogConfig) -> Result<(Self, Recovery), LogError> {
        let found = examine(&disk, &config)?;
        if let Some(damage) = found.damage.first() {
            return Err(LogError::Damaged(damage.clone()));
        }
        if let Some(headerless) = found.headerless {
            disk.unlink(&segment_name(headerless))?;
            disk.sync_directory()?;
        }
        let recovery = found.recovery.clone();
        let log = Self::from_examined(disk, config, found)?;
        Ok((log, recovery))
    }

    /// Builds the writer for an examined log. Continues its open segment, or creates the next one.
    fn from_examined(disk: D, config: LogConfig, found: Examination) -> Result<Self, LogError> {
        let next_sequence = found.recovery.last_sequence + 1;
        let mut sealed: VecDeque<(u64, u64)> = found.applied.into_iter().collect();
        let mut open = None;
        let mut last = sealed.back().map_or(0, |&(number, _)| number);
        let mut last_header = None;
        for (number, (length, scan)) in found.scans {
            last = number;
            last_header = scan.header;
            // A flushed segment is never replayed, so never append to one. It can be unsealed if the directory was
            // copied from a running node, and the LSM tree is newer than the log.
            if scan.end == End::Sealed || number <= config.applied {
                sealed.push_back((number, length));
            } else {
                open = Some((number, length, scan));
            }
        }
        let current = if let (Some((number, length, scan)), Some(header)) = (open, last_header) {
            let name = segment_name(number);
            let good = scan.good as u64;
            if good < length {
                disk.truncate(&name, good)?;
            }
            let file = disk.open(&name)?;
            Current {
                file,
                header,
                groups: scan.groups,
                entries: scan.entries,
                length: good,
                chain: scan.chain,
            }
        } else {
            let segment = last.saturating_add(1); // `create` fails if the name exists
            let file = disk.create(&segment_name(segment))?;
            let current = Current::new(&config, file, segment, next_sequence, config.now);
            current.file.append([&current.header.encode(), &[]])?;
            current
        };
        // Recovered data may still be only in the page cache. Make it durable before serving it.
        current.file.sync()?;
        let extent = Extent::default();
        let sealed_bytes: u64 = sealed.iter().map(|(_, length)| length).sum();
        extent.grow(sealed.len() as u64 + 1, sealed_bytes + current.length);
        Ok(Self {
            disk,
            config,
            failure: Failure::default(),
            current,
            backlog: None,
            next_sequence,
            last_time: found.recovery.last_good_time,
            sealed,
            extent: Arc::new(extent),
            turn: Arc::default(),
            head: Vec::new(),
        })
    }

    /// Appends a group of `count` entries with one write, and returns its sequence number. After an error the group
    /// must not be acknowledged, although a restart may find it.
    pub fn append_group(
        &mut self,
        now: WallMs,
        count: u32,
        payload: &[u8],
    ) -> Result<u64, LogError> {
        let sequence = self.next_sequence;
        self.append(GroupKind::Data, sequence, now, count, payload)?;
        self.next_sequence += 1;
        self.current.groups += 1;
        self.current.entries += u64::from(count);
        // A salvaged segment can skip numbers.
        debug_assert!(
            self.current.header.first_sequence + self.current.groups <= self.next_sequence,
            "each group has its own number"
        );
        if self.has_backlog() {
            return Err(LogError::Full(sequence));
        }
        Ok(sequence)
    }

    fn append(
        &mut self,
        kind: GroupKind,
        sequence: u64,
        now: WallMs,
        count: u32,
        payload: &[u8],
    ) -> Result<(), LogError> {
        self.failure.check()?;
        if payload.len() > MAX_GROUP_BYTES {
            return Err(LogError::TooLarge(payload.len()));
        }
        let mut head = std::mem::take(&mut self.head);
        let salt = self.current.header.salt;
        let crc = group_header(salt, kind, sequence, now, count, payload, &mut head);
        self.write(self.current.length, [&head, payload])?;
        let written = (head.len() + payload.len()) as u64;
        self.head = head;
        self.current.length += written;
        self.extent.grow(0, written);
        self.current.chain.add(crc);
        self.last_time = now;
        Ok(())
    }

    /// Writes at the end of the segment in use, which is at `offset`, or adds to the backlog.
    fn write(&mut self, offset: u64, parts: [&[u8]; 2]) -> Result<(), LogError> {
        let (file, at) = (&self.current.file, self.position());
        let result = match &mut self.backlog {
            Some(backlog) => backlog.push(file, at.segment, offset, parts),
            None => match file.append(parts) {
                Err(error) if is_out_of_room(&error) => {
                    // A segment without its header does not count yet.
                    let segment = at.segment - u64::from(offset == 0);
                    let backlog = self
                        .backlog
                        .insert(Backlog::after(Synced { segment, ..at }));
                    backlog.push(file, at.segment, offset, parts)
                }
                result => result,
            },
        };
        result.or_else(|error| {
            self.failure
                .fail("append to", &segment_name(at.segment), &error)
        })
    }

    /// Whether appended bytes wait for room on the disk.
    pub(crate) fn has_backlog(&self) -> bool {
        self.backlog.is_some()
    }

    /// Writes what a full disk has refused, and returns the handle that makes it durable. After [`LogError::Full`] it
    /// can be called again.
    pub fn resume(&mut self) -> Result<SyncHandle<D::File>, LogError> {
        self.failure.check()?;
        let at = self.position();
        match self.backlog.as_mut().map(|all| all.write(&self.disk)) {
            Some(Err(error)) if is_out_of_room(&error) => Err(LogError::Full(at.sequence)),
            Some(Err(error)) => self
                .failure
                .fail("append to", &segment_name(at.segment), &error),
            _ => {
                self.backlog = None;
                Ok(self.sync_handle())
            }
        }
    }

    /// The last appended group.
    pub fn position(&self) -> Synced {
        Synced {
            segment: self.current.header.segment,
            sequence: self.next_sequence - 1,
        }
    }

    /// A handle that can sync all groups appended so far, except a backlog, without the lock.
    pub fn sync_handle(&self) -> SyncHandle<D::File> {
        let backlog = self.backlog.as_ref();
        let file = backlog.and_then(Backlog::file);
        SyncHandle {
            file: file.unwrap_or(&self.current.file).clone(),
            synced: backlog.map_or_else(|| self.position(), |backlog| backlog.written),
            failure: self.failure.clone(),
        }
    }

    /// Makes all appended groups durable.
    pub fn sync(&mut self) -> Result<Synced, LogError> {
        self.sync_handle().sync()
    }

    /// Whether the segment in use is full and no rotation is under way.
    pub fn is_full(&self) -> bool {
        !self.is_rotating() && self.current.length >= self.config.segment_bytes
    }

    fn is_rotating(&self) -> bool {
        Arc::strong_count(&self.turn) > 1
    }

    /// Begins a rotation, one at a time: [`Rotation::prepare`] without the lock, then
    /// [`Log::rotate`] with it.
    pub fn rotation(&self) -> Result<Rotation<D>, LogError> {
        self.failure.check()?;
        if self.is_rotating() {
            return Err(LogError::Rotating);
        }
        if self.has_backlog() {
            return Err(LogError::Full(self.position().sequence));
        }
        Ok(Rotation {
            disk: self.disk.clone(),
            sync: self.sync_handle(),
            turn: Arc::clone(&self.turn),
        })
    }

    /// Finishes a rotation: seals the current segment, syncs the groups appended since [`Rotation::prepare`], and
    /// switches to the next segment. Returns the sealed segment's number, and a handle that syncs the new header. Use
    /// the handle, outside the lock, before relying on the new segment: once the earlier segments are deleted, it is
    /// the entire log.
    ///
    /// A segment gets no data until the previous one is sealed and durable, so a crash always leaves a prefix of the
    /// log.
    pub fn rotate(
        &mut self,
        prepared: Prepared<D>,
        now: WallMs,
    ) -> Result<(u64, SyncHandle<D::File>), LogError> {
        let sealed = self.current.header.segment;
        assert!(
            prepared.segment == sealed + 1,
            "one rotation at a time, in order"
        );
        let seal = Seal {
            groups: self.current.groups,
            entries: self.current.entries,
            bytes: self.current.length,
            chain: self.current.chain.value(),
        };
        let last = self.next_sequence - 1;
        self.append(GroupKind::Seal, last, now, 0, &seal.encode())?;
        self.sync()?;
        let first = self.next_sequence;
        let next = Current::new(&self.config, prepared.file, prepared.segment, first, now);
        self.extent.grow(1, next.length);
        let full = std::mem::replace(&mut self.current, next);
        debug_assert!(
            self.sealed.back().is_none_or(|(last, _)| *last < sealed),
            "segments are sealed in order"
        );
        self.sealed.push_back((sealed, full.length));
        self.write(0, [&self.current.header.encode(), &[]])?;
        Ok((sealed, self.sync_handle()))
    }

    /// A whole rotation under the lock.
    pub fn seal(&mut self) -> Result<u64, LogError> {
        let prepared = self.rotation()?.prepare()?;
        let (sealed, next) = self.rotate(prepared, self.last_time)?;
        next.sync()?;
        Ok(sealed)
    }

    /// A whole rotation under the lock, if the segment in use is full.
    pub fn seal_if_full(&mut self) -> Result<Option<u64>, LogError> {
        if self.is_full() {
            self.seal().map(Some)
        } else {
            Ok(None)
        }
    }

    /// The oldest sealed segment, if it is at most `through`, the last one that is durably flushed. Call
    /// [`Spent::unlink`] without the lock, then [`Log::unlinked`] with it.
    pub fn spent(&self, through: u64) -> Option<Spent<D>> {
        let (number, _) = *self.sealed.front()?;
        assert!(
            number < self.current.header.segment,
            "invariant 4: the segment in use is never deleted"
        );
        let disk = self.disk.clone();
        (number <= through).then_some(Spent { disk, number })
    }

    /// Records that a segment was deleted.
    pub fn unlinked(&mut self, spent: &Spent<D>) {
        let gone = self
            .sealed
            .pop_front_if(|(number, _)| *number == spent.number);
        if let Some((_, length)) = gone {
            self.extent.shrink(1, length);
        }
    }

    /// Why the log has failed, if it has.
    pub fn failed(&self) -> Option<&str> {
        self.failure.0.get().map(String::as_str)
    }

    /// The wall time of the last group.
    pub fn last_time(&self) -> WallMs {
        self.last_time
    }

    /// Live counters of the log's disk usage.
    pub fn extent(&self) -> &Arc<Extent> {
        &self.extent
    }

    /// The numbers and lengths of the sealed segments that await a flush or deletion, oldest first.
    pub fn sealed(&self) -> impl Iterator<Item = (u64, u64)> {
        self.sealed.iter().copied()
    }
}
