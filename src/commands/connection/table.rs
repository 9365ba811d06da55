//! Command table for connections.

use super::{basic, hello, identity, kill, list, tracking};
use crate::commands::{Acl, Arg, ArgKind, CommandSpec, Flag, Group, Trait, redact};

const CLIENT_TYPES: &[Arg] = &[
    Arg::word("normal", "NORMAL"),
    Arg::word("master", "MASTER"),
    Arg::word("primary", "PRIMARY"),
    Arg::word("slave", "SLAVE"),
    Arg::word("replica", "REPLICA"),
    Arg::word("pubsub", "PUBSUB"),
];

const FILTERS: Arg = Arg::one_of(
    "filters",
    &[
        Arg::new("client-id", ArgKind::Integer).many().with("ID"),
        Arg::new("client-id", ArgKind::Integer)
            .many()
            .with("NOT-ID"),
        Arg::one_of("type", CLIENT_TYPES).with("TYPE"),
        Arg::one_of("type", CLIENT_TYPES).with("NOT-TYPE"),
        Arg::new("db", ArgKind::Integer).with("DB"),
        Arg::new("db", ArgKind::Integer).with("NOT-DB"),
        Arg::new("user", ArgKind::String).with("USER"),
        Arg::new("user", ArgKind::String).with("NOT-USER"),
        Arg::new("addr", ArgKind::String).with("ADDR"),
        Arg::new("addr", ArgKind::String).with("NOT-ADDR"),
        Arg::new("laddr", ArgKind::String).with("LADDR"),
        Arg::new("laddr", ArgKind::String).with("NOT-LADDR"),
        Arg::new("ip", ArgKind::String).with("IP"),
        Arg::new("ip", ArgKind::String).with("NOT-IP"),
        Arg::new("name", ArgKind::String).with("NAME"),
        Arg::new("name", ArgKind::String).with("NOT-NAME"),
        Arg::new("flags", ArgKind::String).with("FLAGS"),
        Arg::new("flags", ArgKind::String).with("NOT-FLAGS"),
        Arg::new("lib-name", ArgKind::String).with("LIB-NAME"),
        Arg::new("lib-name", ArgKind::String).with("NOT-LIB-NAME"),
        Arg::new("lib-ver", ArgKind::String).with("LIB-VER"),
        Arg::new("lib-ver", ArgKind::String).with("NOT-LIB-VER"),
        Arg::new("seconds", ArgKind::Integer).with("MAXAGE"),
        Arg::new("seconds", ArgKind::Integer).with("IDLE"),
        Arg::one_of("skipme", &[Arg::word("yes", "YES"), Arg::word("no", "NO")]).with("SKIPME"),
    ],
)
.many();

const NO_CAPA: &str = "Valkey's filters CAPA and NOT-CAPA are absent.";

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "hello",
        group: Group::Connection,
        since: "6.0.0",
        arity: -1,
        flags: &[
            Flag::Noscript,
            Flag::Loading,
            Flag::Stale,
            Flag::Fast,
            Flag::NoAuth,
            Flag::AllowBusy,
        ],
        acl: &[Acl::Connection],
        summary: "Switches the protocol version; may authenticate and name the connection.",
        args: &[Arg::block(
            "arguments",
            &[
                Arg::new("protover", ArgKind::Integer),
                Arg::block(
                    "username_password",
                    &[
                        Arg::new("username", ArgKind::String),
                        Arg::new("password", ArgKind::String),
                    ],
                )
                .with("AUTH")
                .maybe(),
                Arg::new("clientname", ArgKind::String)
                    .with("SETNAME")
                    .maybe(),
            ],
        )
        .maybe()],
        traits: &[Trait::UsesSession, Trait::ChangesReplies],
        secrets: Some(redact::follows_auth),
        run: hello::hello,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "auth",
        group: Group::Connection,
        arity: -2,
        flags: &[
            Flag::Noscript,
            Flag::Loading,
            Flag::Stale,
            Flag::Fast,
            Flag::NoAuth,
            Flag::AllowBusy,
        ],
        acl: &[Acl::Connection],
        summary: "Authenticates the connection.",
        complexity: "O(N), N the user's passwords",
        args: &[
            Arg::new("username", ArgKind::String).maybe().since("6.0.0"),
            Arg::new("password", ArgKind::String),
        ],
        traits: &[Trait::UsesSession, Trait::ChangesReplies],
        secrets: Some(|_, index| index > 0),
        run: hello::auth,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "ping",
        group: Group::Connection,
        arity: -1,
        flags: &[Flag::Fast],
        acl: &[Acl::Connection],
        summary: "Returns PONG, or the given message.",
        args: &[Arg::new("message", ArgKind::String).maybe()],
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        traits: &[Trait::WhileSubscribed],
        run: basic::ping,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "echo",
        group: Group::Connection,
        arity: 2,
        flags: &[Flag::Loading, Flag::Stale, Flag::Fast],
        acl: &[Acl::Connection],
        summary: "Returns the given message.",
        args: &[Arg::new("message", ArgKind::String)],
        run: basic::echo,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "select",
        group: Group::Connection,
        arity: 2,
        flags: &[Flag::Loading, Flag::Stale, Flag::Fast],
        acl: &[Acl::Connection],
        summary: "Chooses the connection's database.",
        args: &[Arg::new("index", ArgKind::Integer)],
        traits: &[Trait::SelectsDatabase],
        run: basic::select,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "quit",
        group: Group::Connection,
        arity: -1,
        flags: &[
            Flag::Noscript,
            Flag::Loading,
            Flag::Stale,
            Flag::Fast,
            Flag::NoAuth,
            Flag::AllowBusy,
        ],
        acl: &[Acl::Connection],
        summary: "Closes the connection after an OK.",
        traits: &[Trait::WhileSubscribed, Trait::NotQueued],
        run: basic::quit,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "reset",
        group: Group::Connection,
        since: "6.2.0",
        arity: 1,
        flags: &[
            Flag::Noscript,
            Flag::Loading,
            Flag::Stale,
            Flag::Fast,
            Flag::NoAuth,
            Flag::AllowBusy,
        ],
        acl: &[Acl::Connection],
        summary: "Resets the connection to its initial state.",
        traits: &[
            Trait::ChangesReplies,
            Trait::WhileSubscribed,
            Trait::NotQueued,
            Trait::EndsMonitor,
        ],
        run: basic::reset,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "client",
        group: Group::Connection,
        since: "2.4.0",
        arity: -2,
        summary: "Commands about client connections.",
        complexity: "By subcommand",
        traits: &[Trait::UsesSession, Trait::KeepsCaching],
        subcommands: &[
            CommandSpec {
                name: "id",
                group: Group::Connection,
                since: "5.0.0",
                arity: 2,
                flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Returns the connection's ID.",
                run: identity::client_id,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "getname",
                group: Group::Connection,
                since: "2.6.9",
                arity: 2,
                flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Returns the connection's name.",
                run: identity::client_getname,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "setname",
                group: Group::Connection,
                since: "2.6.9",
                arity: 3,
                flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Names the connection.",
                args: &[Arg::new("connection-name", ArgKind::String)],
                run: identity::client_setname,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "setinfo",
                group: Group::Connection,
                since: "7.2.0",
                arity: 4,
                flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Sets the name or version of the client's library.",
                args: &[Arg::one_of(
                    "attr",
                    &[
                        Arg::new("libname", ArgKind::String).with("LIB-NAME"),
                        Arg::new("libver", ArgKind::String).with("LIB-VER"),
                    ],
                )],
                run: identity::client_setinfo,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "info",
                group: Group::Connection,
                since: "6.2.0",
                arity: 2,
                flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Describes this connection.",
                tips: &["nondeterministic_output"],
                run: list::client_info,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "list",
                group: Group::Connection,
                since: "2.4.0",
                arity: -2,
                flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Describes the open connections.",
                complexity: "O(N), N open connections",
                args: &[FILTERS.maybe()],
                divergence: Some(NO_CAPA),
                tips: &["nondeterministic_output"],
                traits: &[Trait::Report, Trait::CrossesTenants],
                run: list::client_list,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "kill",
                group: Group::Connection,
                since: "2.4.0",
                arity: -3,
                flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Closes connections.",
                complexity: "O(N), N open connections",
                args: &[Arg::one_of(
                    "filter",
                    &[Arg::new("ip:port", ArgKind::String), FILTERS],
                )],
                divergence: Some(NO_CAPA),
                run: kill::client_kill,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "reply",
                group: Group::Connection,
                since: "3.2.0",
                arity: 3,
                flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Switches replies to this connection on or off.",
                args: &[Arg::one_of(
                    "on_off_skip",
                    &[
                        Arg::word("on", "ON"),
                        Arg::word("off", "OFF"),
                        Arg::word("skip", "SKIP"),
                    ],
                )],
                run: identity::client_reply,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "pause",
                group: Group::Connection,
                since: "2.9.50",
                arity: -3,
                flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Pauses the commands of all clients for a time.",
                args: &[
                    Arg::new("timeout", ArgKind::Integer),
                    Arg::one_of(
                        "mode",
                        &[Arg::word("write", "WRITE"), Arg::word("all", "ALL")],
                    )
                    .maybe()
                    .since("6.2.0"),
                ],
                run: kill::client_pause,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "unpause",
                group: Group::Connection,
                since: "6.2.0",
                arity: 2,
                flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Ends a pause at once.",
                complexity: "O(N), N paused connections",
                run: kill::client_unpause,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "unblock",
                group: Group::Connection,
                since: "5.0.0",
                arity: -3,
                flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Wakes a connection that waits in a blocking command.",
                complexity: "O(log N), N open connections",
                args: &[
                    Arg::new("client-id", ArgKind::Integer),
                    Arg::one_of(
                        "timeout_error",
                        &[Arg::word("timeout", "TIMEOUT"), Arg::word("error", "ERROR")],
                    )
                    .maybe(),
                ],
                run: kill::client_unblock,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "no-evict",
                group: Group::Connection,
                since: "7.0.0",
                arity: 3,
                flags: &[Flag::Admin, Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Exempts the connection from eviction of clients.",
                divergence: Some("It has no effect."),
                args: &[Arg::one_of(
                    "enabled",
                    &[Arg::word("on", "ON"), Arg::word("off", "OFF")],
                )],
                run: identity::client_no_evict,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "no-touch",
                group: Group::Connection,
                since: "7.2.0",
                arity: 3,
                flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Sets whether this connection's reads count as use of a key.",
                args: &[Arg::one_of(
                    "enabled",
                    &[Arg::word("on", "ON"), Arg::word("off", "OFF")],
                )],
                divergence: Some(
                    "Writes still count as use, and so does a read on any other node.",
                ),
                run: identity::client_no_touch,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "tracking",
                group: Group::Connection,
                since: "6.0.0",
                arity: -3,
                flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Turns the invalidations of client-side caching on or off.",
                divergence: Some(
                    "On a cluster, an invalidation can follow the reply to another connection's write, and can be \
                     repeated. REDIRECT \
                     names a connection to the same node.",
                ),
                args: &[
                    Arg::one_of("status", &[Arg::word("on", "ON"), Arg::word("off", "OFF")]),
                    Arg::new("client-id", ArgKind::Integer)
                        .with("REDIRECT")
                        .maybe(),
                    Arg::new("prefix", ArgKind::String)
                        .with("PREFIX")
                        .maybe()
                        .many(),
                    Arg::word("bcast", "BCAST").maybe(),
                    Arg::word("optin", "OPTIN").maybe(),
                    Arg::word("optout", "OPTOUT").maybe(),
                    Arg::word("noloop", "NOLOOP").maybe(),
                ],
                run: tracking::client_tracking,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "caching",
                group: Group::Connection,
                since: "6.0.0",
                arity: 3,
                flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Sets whether the keys of the next command are tracked.",
                args: &[Arg::one_of(
                    "mode",
                    &[Arg::word("yes", "YES"), Arg::word("no", "NO")],
                )],
                traits: &[Trait::SetsCaching],
                run: tracking::client_caching,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "getredir",
                group: Group::Connection,
                since: "6.0.0",
                arity: 2,
                flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Returns the ID of the connection that receives this one's invalidations.",
                run: tracking::client_getredir,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "trackinginfo",
                group: Group::Connection,
                since: "6.2.0",
                arity: 2,
                flags: &[Flag::Noscript, Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Returns the connection's client-side caching state.",
                run: tracking::client_trackinginfo,
                ..CommandSpec::DEFAULT
            },
            CommandSpec {
                name: "help",
                group: Group::Connection,
                since: "5.0.0",
                arity: 2,
                flags: &[Flag::Loading, Flag::Stale],
                acl: &[Acl::Connection],
                summary: "Lists the subcommands.",
                run: identity::client_help,
                ..CommandSpec::DEFAULT
            },
        ],
        ..CommandSpec::DEFAULT
    },
];
