//! The Merkle tree leaves to which a partition sync is limited.
//!
//! The replicas are equal outside these leaves, so the sync skips the rest. The encoding is:
//!
//! ```text
//!   for each database, ascending: database 1 | a bit for each leaf, 128 bytes
//! ```

use super::Place;
use crate::types::{Database, Token};

/// The number of leaves per tree. With 256 partitions, a leaf has about four keys of a million, or
/// a few pages of a billion.
pub const LEAVES: usize = 1024;

/// Bits of a token that choose its leaf.
const LEAF_BITS: u32 = LEAVES.trailing_zeros();

const BYTES: usize = LEAVES / 8;

/// The leaf that a token belongs to.
#[inline]
pub fn leaf_of(token: Token) -> u16 {
    (token.0 >> (u64::BITS - LEAF_BITS)) as u16
}

/// The first token of a leaf, or `None` past the last leaf.
fn first_token(leaf: u16) -> Option<Token> {
    (usize::from(leaf) < LEAVES).then(|| Token(u64::from(leaf) << (u64::BITS - LEAF_BITS)))
}

/// A set of Merkle leaves of one partition, as one bitmap per database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leaves(Vec<(Database, [u8; BYTES])>);

impl Leaves {
    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of leaves in the set.
    pub fn count(&self) -> usize {
        let bytes = self.0.iter().flat_map(|(_, bits)| bits);
        bytes.map(|byte| byte.count_ones() as usize).sum()
    }

    /// Adds a leaf.
    pub fn insert(&mut self, database: Database, leaf: u16) {
        let at = self.0.binary_search_by_key(&database, |(of, _)| *of);
        let at = at.unwrap_or_else(|at| {
            self.0.insert(at, (database, [0; BYTES]));
            at
        });
        let bits = self.0.get_mut(at).map(|(_, bits)| bits);
        if let Some(byte) = bits.and_then(|bits| bits.get_mut(usize::from(leaf / 8))) {
            *byte |= 1 << (leaf % 8);
        }
    }

    /// Whether `place` lies in a leaf of the set.
    #[inline]
    pub fn has(&self, place: Place) -> bool {
        self.bits(place.database)
            .is_some_and(|bits| is_set(bits, leaf_of(place.token)))
    }

    /// The first location at or after `from` that lies in a leaf of the set.
    pub fn next(&self, from: Place) -> Option<Place> {
        if self.has(from) {
            return Some(from);
        }
        self.0.iter().find_map(|(database, bits)| {
            let first = match (*database).cmp(&from.database) {
                std::cmp::Ordering::Less => return None,
                std::cmp::Ordering::Equal => leaf_of(from.token) + 1,
                std::cmp::Ordering::Greater => 0,
            };
            let leaf = (first..LEAVES as u16).find(|leaf| is_set(bits, *leaf))?;
            let (database, token) = (*database, first_token(leaf)?);
            Some(Place { database, token })
        })
    }

    /// The exclusive end of the run of adjacent leaves at `from`, or `None` if the run reaches the
    /// end of the database.
    pub fn end(&self, from: Place) -> Option<Token> {
        let bits = self.bits(from.database)?;
        let mut after = leaf_of(from.token)..LEAVES as u16;
        first_token(after.find(|leaf| !is_set(bits, *leaf))?)
    }

    fn bits(&self, database: Database) -> Option<&[u8; BYTES]> {
        let at = self.0.binary_search_by_key(&database, |(of, _)| *of).ok()?;
        self.0.get(at).map(|(_, bits)| bits)
    }

    /// Encodes the set.
    pub fn encode(&self) -> Vec<u8> {
        let each = |(database, bits): &(Database, [u8; BYTES])| {
            let database = std::iter::once(database.0);
            database.chain(*bits).collect::<Vec<_>>()
        };
        self.0.iter().flat_map(each).collect()
    }

    /// Reads what [`Self::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut leaves = Self::default();
        let (all, rest) = bytes.as_chunks::<{ 1 + BYTES }>();
        for [database, bits @ ..] in all {
            let database = Database(*database);
            if leaves.0.last().is_some_and(|(last, _)| *last >= database) {
                return None;
            }
            leaves.0.push((database, *bits));
        }
        rest.is_empty().then_some(leaves)
    }
}

fn is_set(bits: &[u8; BYTES], leaf: u16) -> bool {
    let byte = bits.get(usize::from(leaf / 8));
    byte.is_some_and(|byte| byte >> (leaf % 8) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn start(database: u8, leaf: u16) -> Place {
        Place {
            database: Database(database),
            token: first_token(leaf).expect("the leaf is in range"),
        }
    }

    proptest! {
        #[test]
        fn iteration_visits_each_leaf_once(all in proptest::collection::btree_set((0..4u8, 0..1024u16), 0..60)) {
            let mut leaves = Leaves::default();
            all.iter().for_each(|(database, leaf)| leaves.insert(Database(*database), *leaf));
            prop_assert_eq!((leaves.count(), leaves.is_empty()), (all.len(), all.is_empty()));
            prop_assert_eq!(Leaves::decode(&leaves.encode()), Some(leaves.clone()));
            let (mut at, mut met) = (Some(Place::FIRST), Vec::new());
            while let Some(from) = at.and_then(|at| leaves.next(at)) {
                let end = leaves.end(from);
                let last = end.map_or(LEAVES as u16, leaf_of);
                met.extend((leaf_of(from.token)..last).map(|leaf| (from.database.0, leaf)));
                at = match end {
                    Some(token) => Some(Place { token, ..from }),
                    None => Some(start(from.database.0 + 1, 0)),
                };
            }
            prop_assert_eq!(met, all.into_iter().collect::<Vec<_>>());
        }
    }

    #[test]
    fn the_encoding_is_frozen_and_canonical() {
        let mut leaves = Leaves::default();
        leaves.insert(Database(2), 9);
        let bytes = leaves.encode();
        assert_eq!((bytes.len(), &bytes[..3]), (129, &[2, 0, 2][..]));
        assert_eq!(Leaves::decode(&bytes[..128]), None);
        assert_eq!(Leaves::decode(&[bytes.clone(), bytes].concat()), None);
    }
}
