//! The metadata that the tree keeps beside the records.

use super::OpenError;
use crate::engine::keyspace::policy::Policies;
use crate::engine::storage::metadata::clock_mark::ClockMark;
use crate::engine::storage::metadata::counts::Counts;
use crate::engine::storage::metadata::meta;
use crate::engine::storage::metadata::watermarks::LoggedFloors;
use crate::engine::storage::recovery::migrate;
use crate::store::log::EntryKind;
use crate::store::tree::Tree;
use crate::types::Hlc;
use crate::version::{ActorTable, Floor};

/// The decoded metadata, as of the last flush. Replay starts from it.
pub(super) struct Stored {
    /// The last log segment that the tree covers.
    pub(super) applied: u64,
    /// No write in the flushed segments is later.
    pub(super) last: Hlc,
    pub(super) actors: ActorTable,
    /// The time up to which the hybrid clock was allowed to run.
    pub(super) ceiling: Hlc,
    pub(super) clock_mark: Option<ClockMark>,
    pub(super) counts: Counts,
    /// The partitions' floors (GC watermarks).
    pub(super) known: LoggedFloors,
    /// The FLUSHDB marker of each database.
    pub(super) flushed: Vec<Floor>,
    pub(super) policies: Policies,
    /// The scan for dead records has work left.
    pub(super) sweep: bool,
    /// The tree has had elements of collections.
    pub(super) cells: bool,
    /// The hints, missed lists and removals for other owners, as log entries.
    pub(super) handoff: Vec<(EntryKind, Vec<u8>)>,
    /// Log entries up to this sequence number may refer to lost data.
    pub(super) gaps: u64,
    /// The metadata names a flushed segment, so the tree may have records.
    pub(super) any: bool,
}

impl Stored {
    pub(super) fn read(
        tree: &dyn Tree,
        partitions: u16,
        directory: &str,
    ) -> Result<Self, OpenError> {
        let get = |name: &'static [u8]| {
            tree.get_meta(name)
                .map_err(|error| OpenError::Tree(error, directory.to_owned()))
        };
        let applied = get(meta::APPLIED)?;
        let any = applied.is_some();
        let last = match get(meta::LAST)? {
            None if any => migrate::UNKNOWN_LAST,
            found => or_default(found, meta::decode_u64, "last")?,
        };
        let mut counts = match get(meta::COUNTS)? {
            None => Counts::new(partitions),
            Some(bytes) => {
                Counts::decode(&bytes, partitions).ok_or(OpenError::Metadata("counts"))?
            }
        };
        counts.needs_recount = get(meta::RECOUNT)?.is_some();
        let mut handoff = or_default(get(meta::HANDOFF)?, meta::decode_handoff, "handoff")?;
        handoff.extend(or_default(
            get(meta::REMOVALS)?,
            meta::decode_handoff,
            "removals",
        )?);
        let hints = tree.meta_prefix(meta::HINTS);
        for (_, bytes) in hints.map_err(|error| OpenError::Tree(error, directory.to_owned()))? {
            handoff.extend(meta::decode_handoff(&bytes).ok_or(OpenError::Metadata("hints"))?);
        }
        Ok(Self {
            last: Hlc(last),
            applied: or_default(applied, meta::decode_u64, "applied")?,
            actors: or_default(get(meta::ACTORS)?, meta::decode_actors, "actors")?,
            ceiling: or_default(get(meta::CEILING)?, meta::decode_u64, "ceiling").map(Hlc)?,
            clock_mark: get(meta::CLOCK_MARK)?.and_then(|it| ClockMark::decode(&it)),
            counts,
            known: or_default(get(meta::FLOORS)?, LoggedFloors::decode, "floors")?,
            flushed: or_default(get(meta::FLUSHED)?, meta::decode_flushed, "flushed")?,
            policies: or_default(get(meta::POLICIES)?, migrate::decode_policies, "policies")?,
            cells: or_default(get(meta::CELLS)?, meta::decode_u64, "cells")? != 0,
            sweep: or_default(get(meta::SWEEP)?, meta::decode_u64, "sweep")? != 0,
            gaps: or_default(get(meta::GAPS)?, meta::decode_u64, "gaps")?,
            handoff,
            any,
        })
    }
}

/// Decodes a metadata value, or returns the default if it is absent.
fn or_default<T: Default>(
    bytes: Option<Vec<u8>>,
    decode: impl FnOnce(&[u8]) -> Option<T>,
    name: &'static str,
) -> Result<T, OpenError> {
    match bytes {
        None => Ok(T::default()),
        Some(bytes) => decode(&bytes).ok_or(OpenError::Metadata(name)),
    }
}
