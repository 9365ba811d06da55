//! What differs between SCAN and CONFLICTS when they walk across nodes.

use super::replies::Told;
use crate::server::connection::await_quorum::request_of;

/// The keys that a walk lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Listing {
    Keys,
    Conflicts,
}

impl Listing {
    /// The command that walks one owner's partitions.
    pub(super) fn command(self) -> &'static [u8] {
        match self {
            Self::Keys => b"SCAN",
            Self::Conflicts => b"CONFLICTS",
        }
    }

    /// The quorum read that decides on a key which only some owners have listed.
    pub(super) fn probe(self, key: &[u8]) -> Vec<u8> {
        match self {
            Self::Keys => request_of([&b"EXISTS"[..], key].into_iter()),
            Self::Conflicts => request_of([&b"GETVERSIONS"[..], key, b"WITHMETA"].into_iter()),
        }
    }

    /// Whether the key is listed, given the reply to its probe. A key that cannot be read now is.
    pub(super) fn confirms(self, reply: &Told) -> bool {
        match (self, reply) {
            (Self::Keys, _) => *reply != Told::Integer(0),
            (Self::Conflicts, Told::Array(parts)) => matches!(
                parts.last(),
                Some(Told::Array(versions)) if versions.len() > 1 && versions.iter().any(is_live)
            ),
            (Self::Conflicts, _) => true,
        }
    }
}

/// The last field of a version is `tombstone`.
fn is_live(version: &Told) -> bool {
    matches!(version, Told::Array(fields) if fields.last() == Some(&Told::Integer(0)))
}
