//! A layout: an immutable, numbered assignment of partitions to nodes.
//!
//! Members are sorted by ID, and owners are indexes into that list. With 256 partitions and three
//! replicas, the owners take 1.5 KiB. The hash covers the encoded layout, including its parent's
//! hash, so equal hashes mean equal layouts with equal ancestry.

use std::fmt;
use std::hash::Hasher;

use siphasher::sip128::{Hasher128, SipHasher24};

use super::claim::{ClaimError, Placement, claim};
use super::{Member, PARTITIONS_MAX, PARTITIONS_MIN, ZONE_BYTES_MAX, encode};
use crate::types::{NodeId, PartitionId};

/// The key of layout hashes. It can be public, because the hash only breaks ties and identifies
/// plans. An attacker who can commit layouts needs no collision to do harm.
const HASH_KEY: &[u8; 16] = b"dynamo layout v1";

/// Identifies a layout. The number alone is not enough, because two layouts can be committed under
/// one number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LayoutId {
    /// The layout's sequence number in the cluster.
    pub number: u64,
    /// The hash of its content and ancestry.
    pub hash: [u8; 16],
}

/// One version of the ring.
#[derive(Clone, PartialEq, Eq)]
pub struct Layout {
    pub(super) number: u64,
    pub(super) parent: [u8; 16],
    pub(super) n: u8,
    pub(super) partitions: u16,
    pub(super) members: Box<[Member]>,
    /// The number of entries per partition in `owners`.
    pub(super) replicas: u16,
    /// The owners of partition 0, first owner first, then those of partition 1, and so on. There are `partitions *
    /// replicas` entries, each an index into `members`.
    pub(super) owners: Box<[u16]>,
    pub(super) hash: [u8; 16],
}

impl Layout {
    /// Layout 1, of a cluster of one member: it owns every partition.
    ///
    /// `partitions` is a power of two from [`PARTITIONS_MIN`] to [`PARTITIONS_MAX`]; `n` is the
    /// wanted number of replicas, at least 1.
    pub fn found(member: Member, partitions: u16, n: u8) -> Result<Self, ClaimError> {
        if !(PARTITIONS_MIN..=PARTITIONS_MAX).contains(&partitions) || !partitions.is_power_of_two()
        {
            return Err(ClaimError::Partitions { partitions });
        }
        if n == 0 {
            return Err(ClaimError::NoReplicas);
        }
        if member.zone.len() > ZONE_BYTES_MAX {
            return Err(ClaimError::ZoneTooLong { node: member.id });
        }
        let founder = Self {
            number: 1,
            parent: [0; 16],
            n,
            partitions,
            members: Box::new([member]),
            replicas: 1,
            owners: vec![0; partitions.into()].into(),
            hash: [0; 16],
        };
        Ok(founder.hashed())
    }

    /// Layout 1, of a cluster that begins with all these members.
    pub fn first(members: &[Member], partitions: u16, n: u8) -> Result<Self, ClaimError> {
        let one = members.first().ok_or(ClaimError::NoMembers)?;
        let alone = Self::found(one.clone(), partitions, n)?;
        let first = Self {
            number: 1,
            parent: [0; 16],
            ..claim(&alone, members, n, Placement::Regrouped)?.layout
        };
        Ok(first.hashed())
    }

    /// Returns the layout with its hash computed.
    pub(super) fn hashed(mut self) -> Self {
        let mut bytes = Vec::new();
        encode(&self, &mut bytes);
        let mut hasher = SipHasher24::new_with_key(HASH_KEY);
        hasher.write(&bytes);
        self.hash = hasher.finish128().as_bytes();
        self
    }

    /// A copy of this layout that succeeds `newest`. Committing it rolls a change back.
    #[must_use]
    pub fn again(&self, newest: &Self) -> Self {
        let next = Self {
            number: newest.number + 1,
            parent: newest.hash,
            ..self.clone()
        };
        next.hashed()
    }

    /// Its number and hash.
    pub fn id(&self) -> LayoutId {
        LayoutId {
            number: self.number,
            hash: self.hash,
        }
    }

    /// The sequence number. It starts at 1 and rises by one with each change.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Content hash, of the encoded bytes.
    pub fn hash(&self) -> [u8; 16] {
        self.hash
    }

    /// The hash of the preceding layout, or zeros for layout 1.
    pub fn parent(&self) -> [u8; 16] {
        self.parent
    }

    /// Wanted replicas of a partition.
    pub fn n(&self) -> u8 {
        self.n
    }

    /// Replicas that a partition has: `n`, or the number of members when that is less.
    pub fn replicas(&self) -> usize {
        usize::from(self.n).min(self.members.len())
    }

    /// The members, sorted by ID.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The member with this id.
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.members.get(usize::from(self.place(id)?))
    }

    /// Number of partitions, Q.
    pub fn partitions(&self) -> u16 {
        self.partitions
    }

    /// The owners of a partition, first owner first. None if there is no such partition.
    pub fn owners(&self, partition: PartitionId) -> impl Iterator<Item = NodeId> + '_ {
        let places = self.owner_indexes(partition).iter();
        places.filter_map(|place| self.members.get(usize::from(*place)).map(|m| m.id))
    }

    /// Whether `node` owns the partition.
    pub fn owns(&self, node: NodeId, partition: PartitionId) -> bool {
        self.place(node)
            .is_some_and(|place| self.owner_indexes(partition).contains(&place))
    }

    /// The partitions that a node owns, ascending.
    pub fn partitions_of(&self, node: NodeId) -> impl Iterator<Item = PartitionId> + '_ {
        let place = self.place(node);
        self.every_partition()
            .filter(move |p| place.is_some_and(|place| self.owner_indexes(*p).contains(&place)))
    }

    /// Partitions 0 to Q - 1.
    pub(super) fn every_partition(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.partitions).map(PartitionId)
    }

    /// The owners of a partition, as indexes into the member list. A peer can name a partition that does not exist. It
    /// has no owners.
    pub(super) fn owner_indexes(&self, partition: PartitionId) -> &[u16] {
        if partition.0 >= self.partitions {
            return &[];
        }
        let width = usize::from(self.replicas);
        let (_, rest) = self.owners.split_at(usize::from(partition.0) * width);
        rest.split_at(width).0
    }

    /// The index of a node in the member list.
    pub(super) fn place(&self, id: NodeId) -> Option<u16> {
        let place = self.members.binary_search_by_key(&id, |member| member.id);
        place.ok().map(|place| place as u16)
    }
}

impl fmt::Debug for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "layout {} {:032x}: {} partitions, n = {}, {} members",
            self.number,
            u128::from_be_bytes(self.hash),
            self.partitions,
            self.n,
            self.members.len()
        )
    }
}
