//! The TTL of a hash field, which is the expiry time of the field's version.
//!
//! HEXPIRE and HPERSIST write the value again under a new dot, so they survive a removal that has not seen them. They
//! keep the value's stamp, so they lose to a concurrent HSET. See `docs/internals/decisions.md#32-ttls-of-hash-fields`.

use super::field_index::FIELD_DEADLINE_MAX;
use crate::record::collection::ElementRef;
use crate::record::collection::memory::order;
use crate::record::collection::views::{FieldTtls, FieldTtlsMut};
use crate::record::counter::{Versions, retimed_base};
use crate::record::{Kind, Version};
use crate::types::WallMs;
use crate::types::injected::{Bug, is_injected};
use crate::version::{ActorTable, Dot, Mint};

/// Reads a version's `expiry` as a field deadline. Returns `None` if it holds a creation time instead (see
/// `memory/order.rs`).
#[inline]
pub(in crate::record::collection) fn deadline(expiry: Option<WallMs>) -> Option<WallMs> {
    expiry.filter(|at| *at <= FIELD_DEADLINE_MAX)
}

/// The deadline of a counter field: that of the value with the dot `shown`. If the field has only runs of increments,
/// it expires with the last of them, or never if one has no deadline.
pub(in crate::record::collection) fn deadline_of_counter(
    versions: &[Version],
    shown: Dot,
) -> Option<WallMs> {
    let is_shown = |version: &&Version| version.dot == shown && version.counts.run.is_none();
    if let Some(value) = versions.iter().find(is_shown) {
        return deadline(value.expiry);
    }
    let mut all = versions.iter().map(|run| deadline(run.expiry));
    all.try_fold(WallMs(0), |latest, at| Some(latest.max(at?)))
}

impl FieldTtls<'_> {
    /// When a field expires. `None`: it has no TTL, or is missing.
    #[inline]
    pub fn deadline(self, field: &[u8]) -> Option<WallMs> {
        self.0.field_index.as_ref()?;
        self.0
            .element(Kind::Hash, field)
            .and_then(ElementRef::deadline)
    }

    /// Has this field expired?
    #[inline]
    pub fn is_expired(self, field: &[u8], now: WallMs) -> bool {
        self.deadline(field).is_some_and(|at| at <= now)
    }
}

impl FieldTtlsMut<'_> {
    /// Adds a deadline to a value that was just put, before any other node or the log has it.
    pub fn attach(&mut self, field: &[u8], at: WallMs) {
        let mut versions = self.0.versions(Kind::Hash, field);
        for version in &mut versions {
            version.expiry = Some(at);
        }
        self.0
            .set_cell(Kind::Hash, field, versions, &ActorTable::default());
    }

    /// HEXPIRE, HPERSIST: replaces the values of a field by one version with the deadline `at`. Calls `known` with each
    /// dot that the field had.
    ///
    /// A counter keeps its runs of increments, and the new version has only the value to which they add. So it neither
    /// hides a concurrent increment, nor brings back one that another node removes.
    pub fn retime(
        &mut self,
        field: &[u8],
        at: Option<WallMs>,
        mint: Mint,
        actors: &ActorTable,
        known: impl FnMut(Dot),
    ) {
        self.0.cover(mint);
        let before = self.0.versions(Kind::Hash, field);
        if before.is_empty() {
            return;
        }
        let mut base = retimed_base(&before, mint.dot, actors);
        if is_injected(Bug::ExpireIsAWrite) {
            base.stamp = mint.dot.hlc;
        }
        let created =
            order::created(&before).and_then(|it| order::encode_created(it, mint.dot.hlc));
        base.expiry = at.or(created);
        let runs = before.iter().filter(|it| it.counts.run.is_some());
        let mut versions: Versions = runs.cloned().chain([base]).collect();
        versions.sort_by_key(Version::order);
        self.0.set_cell(Kind::Hash, field, versions, actors);
        before.iter().map(|version| version.dot).for_each(known);
    }
}
