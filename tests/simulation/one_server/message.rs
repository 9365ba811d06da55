//! What subscribers hear: published messages, keyspace events and invalidations.

use std::fmt;
use std::ops::Range;
use std::rc::Rc;

use super::model::Slot;
use super::reply::Value;
use super::request::{Call, key_number};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Channel,
    ShardChannel,
    Event(Slot),
    /// Of one key in all databases, or of all keys.
    Invalidation(Option<usize>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Message {
    pub(super) subject: Subject,
    pub(super) text: Rc<str>,
}

impl Message {
    pub(super) fn new(subject: Subject, text: &[u8]) -> Self {
        let text = String::from_utf8_lossy(text).into();
        Self { subject, text }
    }

    /// The messages of a push, without those about keys outside the model. `None`: it is a reply.
    pub(super) fn parse(push: &Value) -> Option<Vec<Self>> {
        let [Value::Bulk(kind), .., Value::Bulk(channel), content] = push.items() else {
            return None;
        };
        let invalidation = |key| Self::new(Subject::Invalidation(key), b"");
        kind.ends_with(b"message")
            .then(|| match (channel.as_slice(), content) {
                (b"channel", _) => vec![Self::new(Subject::Channel, content.bytes())],
                (b"shard", _) => vec![Self::new(Subject::ShardChannel, content.bytes())],
                (b"__redis__:invalidate", Value::Nil) => vec![invalidation(None)],
                (b"__redis__:invalidate", keys) => {
                    let keys = keys.items().iter().filter_map(|it| key_number(it.bytes()));
                    keys.map(Some).map(invalidation).collect()
                }
                _ => {
                    let rest = channel.strip_prefix(b"__keyspace@").unwrap();
                    let (database, key) =
                        (usize::from(rest[0] - b'0'), key_number(&rest[4..]).unwrap());
                    vec![Self::new(
                        Subject::Event(Slot { database, key }),
                        content.bytes(),
                    )]
                }
            })
    }

    pub(super) fn published_by(call: &Call) -> Option<Self> {
        let subject = match call.command.spec.name {
            "publish" => Subject::Channel,
            "spublish" => Subject::ShardChannel,
            _ => return None,
        };
        Some(Self::new(subject, &call.words[2]))
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.subject {
            Subject::Channel | Subject::ShardChannel => write!(f, "message {}", self.text),
            Subject::Event(slot) => write!(f, "`{}` of {slot}", self.text),
            Subject::Invalidation(Some(key)) => write!(f, "invalidation of key {key}"),
            Subject::Invalidation(None) => f.write_str("invalidation of all keys"),
        }
    }
}

/// What a connection subscribes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topic {
    Channel,
    Pattern,
    ShardChannel,
    /// The keyspace events, and the channel too, which shows the order between them.
    Events,
    Invalidations,
}

impl Topic {
    pub(super) fn command(self) -> &'static str {
        match self {
            Self::Channel => "SUBSCRIBE channel",
            Self::Pattern => "PSUBSCRIBE chan*",
            Self::ShardChannel => "SSUBSCRIBE shard",
            Self::Events => "PSUBSCRIBE __keyspace@?__:k* chan*",
            Self::Invalidations => "SUBSCRIBE __redis__:invalidate",
        }
    }

    /// The topics that receive a message.
    pub(super) fn of(subject: Subject) -> &'static [Self] {
        match subject {
            Subject::Channel => &[Self::Channel, Self::Pattern, Self::Events],
            Subject::ShardChannel => &[Self::ShardChannel],
            Subject::Event(_) => &[Self::Events],
            Subject::Invalidation(_) => &[Self::Invalidations],
        }
    }
}

/// A reply's number of subscriptions to some topics.
pub(super) struct Count {
    pub(super) topics: &'static [Topic],
    /// `None`: the reply is no number.
    pub(super) number: Option<usize>,
}

impl Count {
    pub(super) fn shown_by(call: &Call, reply: &Value) -> Option<Self> {
        let topics: &[Topic] = match call.command.full_name.as_str() {
            "pubsub|numsub" => &[Topic::Channel],
            "pubsub|shardnumsub" => &[Topic::ShardChannel],
            _ => Topic::of(Message::published_by(call)?.subject),
        };
        let number = match reply.items().last().unwrap_or(reply) {
            Value::Integer(number) => usize::try_from(*number).ok(),
            _ => None,
        };
        Some(Self { topics, number })
    }
}

pub(super) struct Heard {
    pub(super) message: Message,
    pub(super) at_ms: u64,
}

/// One subscription, as its client saw it.
pub(super) struct Subscription {
    pub(super) topic: Topic,
    pub(super) node: u8,
    /// From the request to its confirmation.
    pub(super) begins_ms: Range<u64>,
    /// The same for its end, or the moment at which the connection broke.
    pub(super) ends_ms: Range<u64>,
    pub(super) is_broken: bool,
    pub(super) heard: Vec<Heard>,
}
