//! Replays partial writes of long strings (`keyspace::write::patch`).
//!
//! A *patch* holds only the changed bytes. It turns its base version, `patch.changed`, into the version `patch.made`.
//! If the replayed record is just that base, it is edited in place. Otherwise the base's value is looked up, and the
//! patched record is merged like any logged one.

use super::Replay;
use crate::engine::keyspace::write::patch::Outline;
use crate::engine::storage::cells::Found;
use crate::record::{self, Collection, Kind, Patch};
use crate::store::table::entry::Splice;
use crate::types::KeyLocation;
use crate::version::Dot;

impl Replay {
    /// Applies a logged patch. Its base version is earlier in the log or in the tree, unless it was overwritten,
    /// deleted by FLUSHDB or lost with part of the log. Without the base, the patch is skipped. `change` is its effect
    /// on the key count.
    pub(super) fn apply_patch(
        &mut self,
        location: KeyLocation,
        key: &[u8],
        patch: &[u8],
        change: i8,
    ) {
        let Ok(patch) = Patch::decode(patch) else {
            self.has_later_format = true;
            return;
        };
        let KeyLocation {
            partition,
            database,
            token,
        } = location;
        // A FLUSHDB has deleted the patched version.
        if self.marker(database).covers(patch.made) {
            return;
        }
        // Edit in place, because one string may have thousands of patches. An `Outline` describes a string of one
        // version without its bytes, and `after` returns `None` unless that version is the patch's base.
        let spaces = self.spaces.get_mut(&partition);
        let space = spaces.and_then(|spaces| spaces.get_mut(&database));
        let is_dirty = true;
        if let Some(found) = space.and_then(|space| space.table.get_mut(token, key, is_dirty))
            && let Some(old) = Outline::of(found.record())
            && let Some(new) = old.after(&patch)
        {
            let edit = patch.edit();
            found.splice(&Splice {
                head: &new.hollow.head(new.length),
                old_value_len: old.length,
                value_len: new.length,
                edit: &|value| edit.write(value),
            });
            self.counts.change(partition, database, i64::from(change));
            return;
        }
        if let Some(value) = self.value_of(location, key, patch.changed) {
            match patch.apply(&value) {
                Ok(whole) => self.apply_record(location, key, &whole, change),
                Err(_) => self.has_later_format = true,
            }
        }
    }

    /// The value of a version, from the replayed state or else from the tree.
    fn value_of(&self, location: KeyLocation, key: &[u8], version: Dot) -> Option<Vec<u8>> {
        let KeyLocation {
            partition,
            database,
            token,
        } = location;
        let spaces = self.spaces.get(&partition);
        let space = spaces.and_then(|spaces| spaces.get(&database));
        let found = space.and_then(|space| space.table.get(token, key));
        if let (Some(space), Some(found)) = (space, found) {
            return match space.collections.of(found.record(), &self.element_key) {
                Some(collection) => in_collection(&collection, version),
                None => in_record(found.record(), version),
            };
        }
        // The node has released the partition, so its records in the tree are stale.
        if self.given_up.contains(&partition) {
            return None;
        }
        match self.read_key(location, key)? {
            Found::Record(bytes) => in_record(&bytes, version),
            Found::Collection(found) => in_collection(&found, version),
        }
    }
}

/// The value of a version in an encoded record. A record of one version (`plain`) is read without decoding it.
fn in_record(bytes: &[u8], version: Dot) -> Option<Vec<u8>> {
    if let Ok(Some(plain)) = record::plain(bytes) {
        let value = plain.version.value.filter(|_| plain.version.dot == version);
        return value.map(<[u8]>::to_vec);
    }
    let record = record::decode(bytes).ok()?;
    Some(record.version(version)?.value.as_ref()?.to_vec())
}

/// The value of a string version that is concurrent with a collection.
fn in_collection(collection: &Collection, version: Dot) -> Option<Vec<u8>> {
    let strings = collection.versions(Kind::String, b"");
    let found = strings.iter().find(|one| one.dot == version)?;
    Some(found.value.as_ref()?.to_vec())
}
