//! Newtypes for numeric IDs, so that the compiler catches mix-ups.

use std::fmt;

/// The identity under which a node writes, chosen at random at every start. A node that has lost data thus never
/// continues a history that it no longer has.
///
/// One run of a process is an *incarnation*, and is named by its first actor. It can go on to a
/// [successor](Self::successor), which the ID itself relates to that name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Actor(pub u64);

/// An actor's index in the node's persisted actor table. Records and frames use it in place of the ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ActorIndex(pub u32);

/// A node's permanent ID: 128 random bits, stored in its data directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u128);

/// A cluster's permanent ID: 128 random bits, chosen by the node that created it. Every peer frame carries it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u128);

/// CRC16(hash tag or key) mod 16384, exactly as Redis Cluster computes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub u16);

/// One of Q equal, contiguous ranges of slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionId(pub u16);

/// The keyed 64-bit hash of an entire key, which orders it within its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// The database that SELECT chose: part of a key's identity, not of its slot.
///
/// The field is the stored number. From 16 on, it is one more than the index that clients see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Database(pub u8);

impl Database {
    /// Holds the ledgers of transactions. It is replicated like the others, but has no index.
    pub const INTERNAL: Self = Self(16);

    /// The most databases that release 0.4.0 and earlier support.
    pub const CLASSIC_COUNT: u8 = Self::INTERNAL.0;

    /// The database that a client names, if it is among the first `count`.
    pub fn of_index(index: impl TryInto<u8>, count: u8) -> Option<Self> {
        let index = index.try_into().ok().filter(|it| *it < count)?;
        Some(Self(index + u8::from(index >= Self::INTERNAL.0)))
    }

    /// The number that clients see.
    #[inline]
    pub fn index(self) -> u8 {
        self.0 - u8::from(self > Self::INTERNAL)
    }

    /// The first `count` databases of clients.
    pub fn selectable(count: u8) -> impl Iterator<Item = Self> {
        Self::replicated(count).filter(|it| *it != Self::INTERNAL)
    }

    /// The first `count` databases and the internal one, in stored order.
    pub fn replicated(count: u8) -> impl Iterator<Item = Self> {
        let classic = 0..count.min(Self::CLASSIC_COUNT);
        classic
            .chain(Self::INTERNAL.0..=Self::last(count).0)
            .map(Self)
    }

    /// The last of [`Self::replicated`].
    pub fn last(count: u8) -> Self {
        Self(count).max(Self::INTERNAL)
    }
}

impl Actor {
    /// These 12 bits are fixed since 0.9.0. That leaves 52 random ones, and one earlier ID in 4,096 has the same bits.
    const TAG_BITS: u64 = 0xfff0_0000;
    const TAG: u64 = 0x0900_0000;
    /// The actors of one incarnation differ only in these bits. Two of other incarnations have the same remaining bits
    /// once in 10^12.
    const SUCCESSOR_BITS: u64 = 0xfff << 52;

    /// The ID of a new actor.
    pub fn from_random(bits: u64) -> Self {
        Self(bits & !Self::TAG_BITS | Self::TAG)
    }

    /// One of the 4,096 IDs of this actor's incarnation. It may be in use already.
    #[must_use]
    pub fn successor(self, random_bits: u64) -> Self {
        Self(self.0 ^ (random_bits & Self::SUCCESSOR_BITS))
    }

    /// Whether both are actors of the same incarnation.
    pub fn shares_incarnation(self, other: Self) -> bool {
        (self.0 ^ other.0) & !Self::SUCCESSOR_BITS == 0
    }

    /// Whether the stamps of this actor's strings show their kind of write (`record/write_kind.rs`).
    pub fn marks_writes(self) -> bool {
        self.0 & Self::TAG_BITS == Self::TAG
    }
}

impl fmt::Debug for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Slot {
    /// The partition that holds this slot when the ring is cut into `partitions` equal parts.
    ///
    /// `partitions` is a power of two from 1 to 4096, as the configuration checks.
    pub fn partition(self, partitions: u16) -> PartitionId {
        PartitionId(self.0 / (super::SLOTS / partitions))
    }
}
