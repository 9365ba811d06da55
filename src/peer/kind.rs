//! Connection classes and frame kinds. Their numbers are frozen since version 1, and are never reused.

use std::fmt;

/// What a connection is for. Each class has its own connections, so that bulk transfers do not delay requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// Operations of replicas, forwarded commands, reads, and their answers, in order.
    Stream,
    /// Like `Stream`, for large values. The separate link keeps small requests from waiting behind them.
    Bulk,
    /// Gossip, joins, probes, seats.
    Control,
}

impl Class {
    /// All classes.
    pub const ALL: [Self; 3] = [Self::Stream, Self::Bulk, Self::Control];

    pub(super) fn byte(self) -> u8 {
        match self {
            Self::Stream => 1,
            Self::Bulk => 2,
            Self::Control => 3,
        }
    }

    pub(super) fn of_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|class| class.byte() == byte)
    }
}

/// The type of a frame. It is a newtype rather than an enum, because readers must skip unknown kinds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FrameKind(pub u8);

macro_rules! kinds {
    ($($id:ident = $number:literal, $name:literal, $doc:literal;)*) => {
        impl FrameKind {
            $(
                #[doc = $doc]
                pub const $id: Self = Self($number);
            )*
            /// All kinds of version 1.
            #[cfg(test)]
            pub const ALL: &[Self] = &[$(Self::$id),*];

            /// The kind's name, if this version knows it.
            pub fn name(self) -> Option<&'static str> {
                match self {
                    $(Self::$id => Some($name),)*
                    _ => None,
                }
            }
        }
    };
}

// 0 to 9 are reserved for the handshake.
kinds! {
    ACTORS = 10, "actors", "Maps the sender's actor indexes to IDs, before other frames use them.";
    APPLY = 11, "apply", "Operations for a replica.";
    ACK = 12, "ack", "Which operations are committed and synced.";
    COMMAND = 13, "command", "Forwarded commands.";
    ANSWER = 14, "answer", "The outcomes of forwarded commands.";
    READ = 15, "read", "Reads of records or of their digests.";
    READ_ANSWER = 16, "read-answer", "The replies to reads.";
    GOSSIP = 17, "gossip", "Membership, layouts, metadata.";
    SEAT = 18, "seat", "Claims, yields and handovers of seats.";
    PROBE = 19, "probe", "A liveness probe.";
    PROBE_ANSWER = 20, "probe-answer", "The reply to a probe.";
    CHUNK = 21, "chunk", "A part of a long frame.";
    JOIN = 22, "join", "A node asks to become a member.";
    JOIN_ANSWER = 23, "join-answer", "The reply to a join request.";
    PUBLISH = 24, "publish", "Messages of pub/sub.";
    FAREWELL = 25, "farewell", "The sender is stopping, and has answered every command that it ran.";
    FORMER = 26, "former", "The sender's last information about the receiver's previous incarnation.";
    RECEIPTS = 31, "receipts", "The replies to the forwarded writes among the next operations.";
    BOOTSTRAP = 32, "bootstrap", "A node without a cluster polls another one, or proposes a roster.";
    BOOTSTRAP_ANSWER = 33, "bootstrap-answer", "The other node's entry and vote.";
    ZONE_SEAT = 34, "zone-seat", "Like `seat`, for the seats of a zone.";
    EARLY_ANSWER = 35, "early-answer", "The replies to forwarded writes that the receiver's copy completes.";
    HURRY = 36, "hurry", "Asks for the acknowledgements that the receiver holds.";
    REMOVALS = 37, "removals", "The removals among the next operations that the receiver must remember.";
}

impl fmt::Debug for FrameKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => f.write_str(name),
            None => write!(f, "kind {}", self.0),
        }
    }
}
