//! Capabilities: features that a node may use only when every member supports them.
//!
//! A node announces its capabilities in the extension bytes of its member entry (`later_fields`), as one varint with a
//! bit per capability. A release without capabilities relays those bytes unchanged and leaves its own empty. Each start
//! replaces the whole entry, so a downgraded node withdraws its announcement.
//!
//! Length-prefixed texts follow the varint: the addresses of the node's TLS port and cluster port, its version, and its
//! replica port if it has one. Release 0.2.0 omits the version, and empty addresses at the end.

use std::fmt;

use bytes::Bytes;

use super::codec::{put_bytes, read_bytes};
use super::member::{MAX_TEXT_BYTES, MemberEntry};
use crate::version::wire::{Reader, put_varint};

/// A feature that needs a wire message or a record kind that older releases do not know.
///
/// The discriminant is the bit on the wire. Never change or reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Capability {
    /// Atomic transactions over keys on several nodes.
    Transactions = 0,
    /// Timed probes, relays, impaired nodes, and brief deadlines for forwarded writes.
    LinkHealth = 1,
    /// `READS AVAILABLE` in policies and forwarded commands.
    AvailableReads = 2,
    /// ACL users, and forwarded scripts that carry their user's rules.
    Users = 3,
    /// Records of streams, and their copies in transactions.
    Streams = 8,
    /// DUMPKEY, with which a node reads the keys of a snapshot.
    Export = 9,
    /// Function libraries.
    Functions = 10,
    /// Forwarded writes that name their client, for NOLOOP.
    Tracking = 11,
    /// Hash fields with a TTL, in records, excerpts and the effects of transactions.
    FieldExpiry = 12,
    /// CONFLICTS, and merge functions in policies.
    Conflicts = 14,
    /// Seats that answer a transaction with digests, so that its executor can copy from its own replica.
    LocalCopies = 15,
    /// Requests to evict keys on all their owners.
    SeatEviction = 17,
    /// Wait queues that know the consumer group of a blocked client.
    ConsumerTurns = 20,
    /// Receipts for forwarded writes, repeats of lost ones, and early replies.
    Replies = 21,
    /// Retirement of dead actors: the census, folded counter runs, and floors whose old entries are sent as a hash.
    Retirement = 25,
    /// Requests to shrink partitions of the disk engine.
    DiskEviction = 26,
    /// The commands on keys that Redis 8.2 to 8.8 added, such as DELEX and XACKDEL.
    Redis8Commands = 27,
    /// Pops that the next seat can confirm or revoke.
    RevocablePops = 24,
    /// Intents that hold finished deltas.
    DeltaIntents = 31,
    /// Snapshots of the cluster at one instant, and the options REPLACE, APPEND and DRYRUN of RING RESTORE.
    Snapshots = 29,
    /// Seats that replay RING RESTORE for a transaction.
    StrongRestores = 30,
    /// The replication barrier among reachable owners.
    Horizon = 41,
    /// The policy `STRONG`.
    Strong = 32,
    /// `WRITES LOCAL` in policies and forwarded commands.
    LocalWrites = 33,
    /// More than 16 databases.
    Databases = 51,
    /// Fewer than 64 partitions, and Merkle trees with subleaves.
    FewPartitions = 46,
    /// Transactions that copy parts of long strings and of pending lists, and write patches.
    PartialCopies = 47,
    /// The commit in one round: its steps, and terms and commit records in ledgers.
    OneRound = 49,
    /// Owners that report their digests to the entry node of a forwarded read.
    Witnesses = 40,
    /// Seats that gather on one node, and probes that report the load.
    Gathering = 44,
    /// Owners that confirm a batch of reads by the leaves of their Merkle trees.
    ReadBatches = 53,
    /// Numbered pub/sub messages, which a peer can fetch again.
    MessageBacklog = 37,
    /// Owners that confirm the keys of an optimistic read.
    OptimisticReads = 45,
    /// Full replicas that accept a removal although it has the dot of a volatile mark.
    VolatileMarks = 48,
    /// Flushes that run as transactions.
    AtomicFlushes = 58,
    /// Excerpts of streams that hold only the groups and consumers that a transaction names.
    SparseExcerpts = 38,
    /// Pre-votes, with which the seat of a cluster's only partition stays when another node returns.
    StickySeat = 55,
    /// Publishers that register with a quorum, and polls that ask about silent nodes.
    Registration = 56,
    /// Scores that store the result of their last increment, and replayed commands that refer to an earlier context.
    ExactReplies = 57,
    /// The JSON and search commands.
    Documents = 59,
    /// Aliases, altered indexes, cursors, hits that carry values, and eviction for indexes.
    WiderSearch = 54,
    /// Effects that only touch a key, surveys of a partition, and wait queues that report earlier clients of other nodes.
    ExactCommits = 60,
    /// Replicas that acknowledge the commit and the fsync of a strong write in one message.
    JoinedAcks = 62,
    /// Epochs whose time is ahead of hybrid time.
    EpochClock = 42,
    /// Executors that judge the TTLs of locked keys by their own clock reading, so that seats need not.
    LockedExpiry = 61,
    /// A slow node of 0.8.0 without subscribers tells publishers not to wait for it. Later releases refuse that
    /// RPC, which changes nothing for the sender.
    Waivers = 52,
    /// The round of a snapshot in which nodes confirm that they hold no write for a seat.
    CheckedSnapshots = 50,
    /// An owner that has missed many writes ranks behind the others until it has them.
    LaggingOwners = 43,
    /// On a cluster with fallbacks, a majority of the owners keeps a seat, however high W is.
    MajoritySeats = 39,
    /// Plans that give each seat few replica peers.
    GroupedPlacement = 23,
    /// A message goes only to the nodes whose filters pass it.
    MessageFilters = 36,
}

impl Capability {
    /// Every capability of this release.
    pub(crate) const ALL: &[Self] = &[
        Self::Transactions,
        Self::LinkHealth,
        Self::AvailableReads,
        Self::Users,
        Self::Streams,
        Self::Export,
        Self::Functions,
        Self::Tracking,
        Self::FieldExpiry,
        Self::Conflicts,
        Self::LocalCopies,
        Self::SeatEviction,
        Self::ConsumerTurns,
        Self::Replies,
        Self::Retirement,
        Self::DiskEviction,
        Self::Redis8Commands,
        Self::RevocablePops,
        Self::DeltaIntents,
        Self::Snapshots,
        Self::StrongRestores,
        Self::Horizon,
        Self::Strong,
        Self::LocalWrites,
        Self::Databases,
        Self::FewPartitions,
        Self::PartialCopies,
        Self::OneRound,
        Self::Witnesses,
        Self::Gathering,
        Self::ReadBatches,
        Self::MessageBacklog,
        Self::OptimisticReads,
        Self::VolatileMarks,
        Self::AtomicFlushes,
        Self::SparseExcerpts,
        Self::StickySeat,
        Self::Registration,
        Self::WiderSearch,
        Self::Documents,
        Self::ExactCommits,
        Self::JoinedAcks,
        Self::ExactReplies,
        Self::EpochClock,
        Self::LockedExpiry,
        Self::Waivers,
        Self::CheckedSnapshots,
        Self::LaggingOwners,
        Self::MajoritySeats,
        Self::GroupedPlacement,
        Self::MessageFilters,
    ];

    /// The name that operators see.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Transactions => "transactions",
            Self::LinkHealth => "link-health",
            Self::AvailableReads => "available-reads",
            Self::Users => "users",
            Self::Streams => "streams",
            Self::Export => "export",
            Self::Functions => "functions",
            Self::Tracking => "tracking",
            Self::FieldExpiry => "field-expiry",
            Self::Conflicts => "conflicts",
            Self::LocalCopies => "local-copies",
            Self::SeatEviction => "seat-eviction",
            Self::ConsumerTurns => "consumer-turns",
            Self::Replies => "replies",
            Self::Retirement => "retirement",
            Self::DiskEviction => "disk-eviction",
            Self::Redis8Commands => "redis-8-commands",
            Self::RevocablePops => "revocable-pops",
            Self::DeltaIntents => "delta-intents",
            Self::Snapshots => "snapshots",
            Self::StrongRestores => "strong-restores",
            Self::Horizon => "horizon",
            Self::Strong => "strong",
            Self::LocalWrites => "local-writes",
            Self::Databases => "databases",
            Self::FewPartitions => "few-partitions",
            Self::PartialCopies => "partial-copies",
            Self::OneRound => "one-round",
            Self::Witnesses => "witnesses",
            Self::Gathering => "gathering",
            Self::ReadBatches => "read-batches",
            Self::MessageBacklog => "message-backlog",
            Self::OptimisticReads => "optimistic-reads",
            Self::VolatileMarks => "volatile-marks",
            Self::AtomicFlushes => "atomic-flushes",
            Self::SparseExcerpts => "sparse-excerpts",
            Self::StickySeat => "sticky-seat",
            Self::WiderSearch => "wider-search",
            Self::Registration => "registration",
            Self::ExactReplies => "exact-replies",
            Self::JoinedAcks => "joined-acks",
            Self::Documents => "documents",
            Self::ExactCommits => "exact-commits",
            Self::EpochClock => "epoch-clock",
            Self::LockedExpiry => "locked-expiry",
            Self::Waivers => "waivers",
            Self::CheckedSnapshots => "checked-snapshots",
            Self::LaggingOwners => "lagging-owners",
            Self::MajoritySeats => "majority-seats",
            Self::GroupedPlacement => "grouped-placement",
            Self::MessageFilters => "message-filters",
        }
    }

    const fn bit(self) -> u64 {
        1 << self as u32
    }
}

/// A set of capabilities. The default is the empty set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Capabilities(u64);

impl Capabilities {
    /// The capabilities of this release.
    pub(crate) fn all() -> Self {
        Self::only(Capability::ALL.iter().copied())
    }

    pub(crate) fn only(capabilities: impl Iterator<Item = Capability>) -> Self {
        Self(capabilities.fold(0, |all, one| all | one.bit()))
    }

    /// The capabilities that a member has announced. Unknown bits and trailing bytes belong to later releases.
    pub(crate) fn of(entry: &MemberEntry) -> Self {
        Self::decode(&entry.later_fields)
    }

    fn decode(bytes: &[u8]) -> Self {
        Self(Reader::new(bytes).varint().unwrap_or(0)).intersection(Self::all())
    }

    /// The extension bytes of a member entry that announces this set.
    pub(crate) fn encode(self) -> Bytes {
        let mut bytes = Vec::new();
        put_varint(&mut bytes, self.0);
        bytes.into()
    }

    /// Whether the set has this capability.
    #[inline]
    pub(crate) fn contains(self, capability: Capability) -> bool {
        self.0 & capability.bit() != 0
    }

    /// The capabilities that both sets have.
    pub(crate) fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// The capabilities of this release that the set lacks.
    pub(crate) fn missing(self) -> Self {
        Self(Self::all().0 & !self.0)
    }

    /// The names of the capabilities in the set.
    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        let members = Capability::ALL
            .iter()
            .filter(move |one| self.contains(**one));
        members.map(|one| one.name())
    }
}

impl MemberEntry {
    /// The extension bytes that a node of this release announces.
    pub(crate) fn extension(
        tls_address: &str,
        cluster_address: &str,
        replica_port: u16,
        sentinel_port: u16,
    ) -> Bytes {
        let mut bytes = Capabilities::all().encode().to_vec();
        for text in [tls_address, cluster_address, env!("CARGO_PKG_VERSION")] {
            let text = if text.len() > MAX_TEXT_BYTES {
                ""
            } else {
                text
            };
            put_bytes(&mut bytes, text.as_bytes());
        }
        // A closed port is an empty text, and is left out at the end.
        match (replica_port, sentinel_port) {
            (0, 0) => {}
            (0, _) => put_bytes(&mut bytes, b""),
            (port, _) => put_bytes(&mut bytes, port.to_string().as_bytes()),
        }
        if sentinel_port != 0 {
            put_bytes(&mut bytes, sentinel_port.to_string().as_bytes());
        }
        bytes.into()
    }

    /// The address of the node's TLS client port, or empty if it has none.
    pub(crate) fn tls_address(&self) -> String {
        self.announced_text(0)
    }

    /// The address of the node's cluster port, or empty if it has none.
    pub(crate) fn cluster_address(&self) -> String {
        self.announced_text(1)
    }

    /// The release that the node ran at its last start. Releases 0.1.0 and 0.2.0 announce no version, and of those only
    /// 0.2.0 has extension bytes.
    pub(crate) fn version(&self) -> String {
        match self.announced_text(2) {
            version if !version.is_empty() => version,
            _ if self.later_fields.is_empty() => "0.1.0".to_owned(),
            _ => "0.2.0".to_owned(),
        }
    }

    /// The node's `client.replica_port`, if it has one.
    pub(crate) fn replica_port(&self) -> Option<u16> {
        self.announced_text(3).parse().ok()
    }

    /// The node's `client.sentinel_port`, if it has one.
    pub(crate) fn sentinel_port(&self) -> Option<u16> {
        self.announced_text(4).parse().ok()
    }

    fn announced_text(&self, position: usize) -> String {
        let mut reader = Reader::new(&self.later_fields);
        let _capabilities = reader.varint();
        let mut texts = std::iter::from_fn(|| read_bytes(&mut reader, MAX_TEXT_BYTES).ok());
        String::from_utf8_lossy(texts.nth(position).unwrap_or_default()).into_owned()
    }
}

/// The names, separated by commas, or `none`.
impl fmt::Display for Capabilities {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.names().collect();
        if names.is_empty() {
            return out.write_str("none");
        }
        out.write_str(&names.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wire_format_is_frozen() {
        assert_eq!(Capabilities::decode(&[1]).to_string(), "transactions");
        assert_eq!(Capabilities::decode(&[2]).to_string(), "link-health");
        assert_eq!(Capabilities::decode(&[4]).to_string(), "available-reads");
        assert_eq!(Capabilities::decode(&[8]).to_string(), "users");
        assert_eq!(Capabilities::decode(&[0x80, 2]).to_string(), "streams");
        assert_eq!(Capabilities::decode(&[0x80, 4]).to_string(), "export");
        assert_eq!(Capabilities::decode(&[0x80, 8]).to_string(), "functions");
        assert_eq!(Capabilities::decode(&[0x80, 16]).to_string(), "tracking");
        assert_eq!(
            Capabilities::decode(&[0x80, 32]).to_string(),
            "field-expiry"
        );
        assert_eq!(
            Capabilities::decode(&[0x80, 0x80, 1]).to_string(),
            "conflicts"
        );
        assert_eq!(
            Capabilities::decode(&[0x80, 0x80, 8]).to_string(),
            "seat-eviction"
        );
        let all = Capabilities::all();
        assert_eq!(Capabilities::decode(&all.encode()), all);
    }

    #[test]
    fn an_empty_or_damaged_announcement_grants_nothing() {
        for bytes in [&[][..], &[0], &[0x81]] {
            assert_eq!(Capabilities::decode(bytes).to_string(), "none");
        }
    }

    #[test]
    fn bits_and_fields_of_a_later_release_are_ignored() {
        let mut bytes = Vec::new();
        put_varint(&mut bytes, u64::MAX);
        bytes.extend_from_slice(b"another field");
        assert_eq!(Capabilities::decode(&bytes), Capabilities::all());
    }
}
