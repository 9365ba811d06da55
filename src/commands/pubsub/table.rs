//! Publish and subscribe: the table.

use super::{channels, inspect};
use crate::commands::{Arg, ArgKind, Broadcast, CommandSpec, Flag, Group, Plan, Semantics, Trait};

/// The table.
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "subscribe",
        group: Group::PubSub,
        since: "2.0.0",
        arity: -2,
        flags: &[Flag::Pubsub, Flag::Noscript, Flag::Loading, Flag::Stale],
        summary: "Subscribes to channels.",
        complexity: "O(N), N channels",
        args: &[Arg::new("channel", ArgKind::String).many()],
        traits: &[
            Trait::UsesSession,
            Trait::ChangesReplies,
            Trait::WhileSubscribed,
            Trait::Subscribes,
        ],
        run: channels::subscribe,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "unsubscribe",
        group: Group::PubSub,
        since: "2.0.0",
        arity: -1,
        flags: &[Flag::Pubsub, Flag::Noscript, Flag::Loading, Flag::Stale],
        summary: "Unsubscribes from channels.",
        complexity: "O(N), N channels of the connection",
        args: &[Arg::new("channel", ArgKind::String).maybe().many()],
        traits: &[Trait::UsesSession, Trait::WhileSubscribed],
        run: channels::unsubscribe,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "psubscribe",
        group: Group::PubSub,
        since: "2.0.0",
        arity: -2,
        flags: &[Flag::Pubsub, Flag::Noscript, Flag::Loading, Flag::Stale],
        summary: "Subscribes to the channels that match patterns.",
        complexity: "O(N), N patterns",
        args: &[Arg::block("pattern", &[Arg::new("pattern", ArgKind::Pattern)]).many()],
        traits: &[
            Trait::UsesSession,
            Trait::ChangesReplies,
            Trait::WhileSubscribed,
            Trait::Subscribes,
            Trait::Patterns,
        ],
        run: channels::psubscribe,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "punsubscribe",
        group: Group::PubSub,
        since: "2.0.0",
        arity: -1,
        flags: &[Flag::Pubsub, Flag::Noscript, Flag::Loading, Flag::Stale],
        summary: "Unsubscribes from patterns.",
        complexity: "O(N), N patterns of the connection",
        args: &[Arg::new("pattern", ArgKind::Pattern).maybe().many()],
        traits: &[Trait::UsesSession, Trait::WhileSubscribed, Trait::Patterns],
        run: channels::punsubscribe,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "publish",
        semantics: Semantics::NodeWide,
        group: Group::PubSub,
        since: "2.0.0",
        arity: 3,
        flags: &[Flag::Pubsub, Flag::Loading, Flag::Stale, Flag::Fast],
        summary: "Sends a message to a channel.",
        complexity: "O(N+M), N subscribers of the channel, M patterns",
        args: &[
            Arg::new("channel", ArgKind::String),
            Arg::new("message", ArgKind::String),
        ],
        divergence: Some(
            "Subscribers on a node that is unreachable or far behind miss the message and are not counted.",
        ),
        plan: Plan::Broadcast(Broadcast::PubSub),
        traits: &[Trait::Publishes],
        run: channels::publish,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "ssubscribe",
        divergence: Some("It works on any node, and continues when the slot moves."),
        group: Group::PubSub,
        since: "7.0.0",
        arity: -2,
        flags: &[Flag::Pubsub, Flag::Noscript, Flag::Loading, Flag::Stale],
        summary: "Subscribes to shard channels.",
        complexity: "O(N), N channels",
        args: &[Arg::new("shardchannel", ArgKind::String).many()],
        traits: &[
            Trait::UsesSession,
            Trait::ChangesReplies,
            Trait::WhileSubscribed,
            Trait::Subscribes,
            Trait::Sharded,
        ],
        run: channels::ssubscribe,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "sunsubscribe",
        group: Group::PubSub,
        since: "7.0.0",
        arity: -1,
        flags: &[Flag::Pubsub, Flag::Noscript, Flag::Loading, Flag::Stale],
        summary: "Unsubscribes from shard channels.",
        complexity: "O(N), N channels",
        args: &[Arg::new("shardchannel", ArgKind::String).maybe().many()],
        traits: &[Trait::UsesSession, Trait::WhileSubscribed, Trait::Sharded],
        run: channels::sunsubscribe,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "spublish",
        semantics: Semantics::NodeWide,
        divergence: Some(
            "It goes to all nodes, like PUBLISH. In a script or EXEC, only one node's subscribers are counted.",
        ),
        group: Group::PubSub,
        since: "7.0.0",
        arity: 3,
        flags: &[Flag::Pubsub, Flag::Loading, Flag::Stale, Flag::Fast],
        summary: "Sends a message to a shard channel.",
        complexity: "O(N), N subscribers of the channel",
        args: &[
            Arg::new("shardchannel", ArgKind::String),
            Arg::new("message", ArgKind::String),
        ],
        plan: Plan::Broadcast(Broadcast::PubSub),
        traits: &[Trait::Publishes, Trait::Sharded],
        run: channels::publish,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "pubsub",
        group: Group::PubSub,
        since: "2.8.0",
        arity: -2,
        summary: "Commands about publish and subscribe.",
        complexity: "By subcommand",
        subcommands: &[
            CommandSpec {
                name: "channels",
                semantics: Semantics::NodeWide,
                group: Group::PubSub,
                since: "2.8.0",
                arity: -2,
                flags: &[Flag::Pubsub, Flag::Loading, Flag::Stale],
                summary: "Lists channels that have subscribers.",
                complexity: "O(N), N channels with subscribers",
                args: &[Arg::new("pattern", ArgKind::Pattern).maybe()],
                plan: Plan::Broadcast(Broadcast::PubSub),
                run: inspect::pubsub_channels,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "numsub",
                semantics: Semantics::NodeWide,
                group: Group::PubSub,
                since: "2.8.0",
                arity: -2,
                flags: &[Flag::Pubsub, Flag::Loading, Flag::Stale],
                summary: "Counts the subscribers of channels.",
                complexity: "O(N), N channels asked for",
                args: &[Arg::new("channel", ArgKind::String).maybe().many()],
                plan: Plan::Broadcast(Broadcast::PubSub),
                run: inspect::pubsub_numsub,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "numpat",
                semantics: Semantics::NodeWide,
                group: Group::PubSub,
                since: "2.8.0",
                arity: 2,
                flags: &[Flag::Pubsub, Flag::Loading, Flag::Stale],
                summary: "Counts the patterns subscribed to.",
                divergence: Some(
                    "A pattern counts once for each node that has a subscriber to it.",
                ),
                plan: Plan::Broadcast(Broadcast::PubSub),
                run: inspect::pubsub_numpat,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "shardchannels",
                semantics: Semantics::NodeWide,
                group: Group::PubSub,
                since: "7.0.0",
                arity: -2,
                flags: &[Flag::Pubsub, Flag::Loading, Flag::Stale],
                summary: "Lists shard channels that have subscribers.",
                complexity: "O(N), N channels with subscribers",
                args: &[Arg::new("pattern", ArgKind::Pattern).maybe()],
                plan: Plan::Broadcast(Broadcast::PubSub),
                run: inspect::pubsub_shardchannels,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "shardnumsub",
                semantics: Semantics::NodeWide,
                group: Group::PubSub,
                since: "7.0.0",
                arity: -2,
                flags: &[Flag::Pubsub, Flag::Loading, Flag::Stale],
                summary: "Counts the subscribers of shard channels.",
                complexity: "O(N), N channels asked for",
                args: &[Arg::new("shardchannel", ArgKind::String).maybe().many()],
                plan: Plan::Broadcast(Broadcast::PubSub),
                run: inspect::pubsub_shardnumsub,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "help",
                group: Group::PubSub,
                since: "6.2.0",
                arity: 2,
                flags: &[Flag::Loading, Flag::Stale],
                summary: "Lists the subcommands.",
                run: inspect::pubsub_help,
                ..CommandSpec::DEFAULT
            },
        ],
        ..CommandSpec::DEFAULT
    },
];
