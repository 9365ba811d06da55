//! A command as data. The tables of these rows are the only list of commands. They drive dispatch, routing, the
//! replies of COMMAND and the command reference.

mod acl;
mod arg;
mod cells;
mod dependence;
mod plan;
mod traits;

pub use acl::Acl;
pub use arg::{Arg, ArgKind};
pub use cells::{Asking, Cells};
pub use dependence::Dependence;
pub use plan::{Broadcast, Join, Plan, Scan};
pub use traits::Trait;

use super::CommandError;
use super::context::{Context, Outcome};
use crate::resp::Argv;

/// What runs a command: reads its arguments, acts on the keys it holds, writes one reply.
pub type Run = fn(&mut Context<'_>, Argv<'_>) -> Outcome;

/// One command or subcommand.
pub struct CommandSpec {
    /// Lower case, as COMMAND shows it; a subcommand without its container's name.
    pub name: &'static str,
    /// Redis's group in COMMAND DOCS.
    pub group: Group,
    /// The Redis version that brought it; ours for commands that Redis does not have.
    pub since: &'static str,
    /// Number of arguments with the name; negative: at least so many.
    pub arity: i16,
    /// What dispatch and clients need to know.
    pub flags: &'static [Flag],
    /// Where the keys are.
    pub keys: KeySpec,
    /// How the keys behind the first are used, where that is another way than the first.
    pub others: &'static [&'static str],
    /// What it needs of the collections under its keys.
    pub cells: Cells,
    /// ACL categories beyond those that follow from the flags.
    pub acl: &'static [Acl],
    /// One sentence, for people.
    pub summary: &'static str,
    /// Redis's own wording of time complexity.
    pub complexity: &'static str,
    /// The argument tree of COMMAND DOCS.
    pub args: &'static [Arg],
    /// Hints for proxies and clients (COMMAND INFO's tips).
    pub tips: &'static [&'static str],
    /// Subcommands of a container.
    pub subcommands: &'static [CommandSpec],
    /// What the cluster does for it.
    pub semantics: Semantics,
    /// Where it differs from Redis, in one sentence.
    pub divergence: Option<&'static str>,
    /// How it runs when it needs several nodes.
    pub plan: Plan,
    /// What else the server must know about it.
    pub traits: &'static [Trait],
    /// Whether the argument at an index is a secret, which MONITOR and SLOWLOG hide.
    pub secrets: Option<fn(Argv<'_>, usize) -> bool>,
    /// How a call uses its key, if its options need less than `keys` declares.
    pub narrower_usage: fn(Argv<'_>) -> Option<&'static [&'static str]>,
    /// Checks a blocking call's arguments, other than its keys and its timeout, before the client blocks.
    pub check_options: fn(Argv<'_>) -> Result<(), CommandError>,
    /// How a call depends on what its keys hold.
    pub dependence: fn(Argv<'_>) -> Dependence,
    /// The code.
    pub run: Run,
}

impl CommandSpec {
    /// What a spec has unless it says otherwise; for struct update syntax in tables.
    pub const DEFAULT: Self = Self {
        name: "",
        group: Group::Generic,
        since: "1.0.0",
        arity: 1,
        flags: &[],
        keys: KeySpec::None,
        others: &[],
        cells: Cells::All,
        acl: &[],
        summary: "",
        complexity: "O(1)",
        args: &[],
        tips: &[],
        subcommands: &[],
        semantics: Semantics::Local,
        divergence: None,
        plan: Plan::Keyed,
        traits: &[],
        secrets: None,
        narrower_usage: |_| None,
        check_options: |_| Ok(()),
        dependence: |_| Dependence::Reads,
        run: super::container,
    };

    /// Does it carry this flag?
    pub fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    /// The distance between its keys.
    pub(crate) fn key_step(&self) -> usize {
        match self.keys {
            KeySpec::Range { step, .. } => step.into(),
            _ => 1 + usize::from(self.traits.contains(&Trait::Pairs)),
        }
    }

    /// Does a call with `len` arguments, name included, fit the arity?
    pub fn fits(&self, len: usize) -> bool {
        let len = i64::try_from(len).unwrap_or(i64::MAX);
        let arity = i64::from(self.arity);
        if arity >= 0 {
            len == arity
        } else {
            len >= -arity
        }
    }
}

/// Redis's groups, as COMMAND DOCS names them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    /// Strings.
    String,
    /// Bitmaps.
    Bitmap,
    /// Hashes.
    Hash,
    /// Lists.
    List,
    /// Sets.
    Set,
    /// Sorted sets.
    SortedSet,
    /// Places, kept in sorted sets.
    Geo,
    /// Counts of distinct elements.
    HyperLogLog,
    /// Streams and their consumer groups.
    Stream,
    /// Keys of any type.
    Generic,
    /// The connection itself.
    Connection,
    /// The server.
    Server,
    /// MULTI and its kin.
    Transactions,
    /// EVAL and its kin.
    Scripting,
    /// Publish and subscribe.
    PubSub,
    /// Versions, contexts, quorums, the ring: what Redis does not have.
    Dynamo,
}

impl Group {
    /// The name in COMMAND DOCS.
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Bitmap => "bitmap",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "sorted-set",
            Self::Geo => "geo",
            Self::HyperLogLog => "hyperloglog",
            Self::Stream => "stream",
            Self::Generic => "generic",
            Self::Connection => "connection",
            Self::Server => "server",
            Self::Transactions => "transactions",
            Self::Scripting => "scripting",
            Self::PubSub => "pubsub",
            Self::Dynamo => "dynamo",
        }
    }
}

/// Redis's command flags, those that we have a use for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flag {
    /// May change a key.
    Write,
    /// Changes nothing.
    Readonly,
    /// Refused with OOM when memory is full and nothing can be evicted.
    Denyoom,
    /// For administrators.
    Admin,
    /// Publishes or subscribes.
    Pubsub,
    /// Not from scripts.
    Noscript,
    /// May block the connection.
    Blocking,
    /// Allowed while loading.
    Loading,
    /// Allowed on a stale replica.
    Stale,
    /// Not shown by MONITOR.
    SkipMonitor,
    /// Not logged as slow.
    SkipSlowlog,
    /// O(1) or O(log n).
    Fast,
    /// Allowed before AUTH.
    NoAuth,
    /// Its keys can't be told from the table alone.
    Movablekeys,
    /// It may name no keys at all.
    NoMandatoryKeys,
    /// Not allowed inside MULTI.
    NoMulti,
    /// Allowed while another client blocks the server.
    AllowBusy,
    /// Not by asynchronous loading.
    NoAsyncLoading,
}

impl Flag {
    /// The name in COMMAND INFO.
    pub fn name(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Readonly => "readonly",
            Self::Denyoom => "denyoom",
            Self::Admin => "admin",
            Self::Pubsub => "pubsub",
            Self::Noscript => "noscript",
            Self::Blocking => "blocking",
            Self::Loading => "loading",
            Self::Stale => "stale",
            Self::SkipMonitor => "skip_monitor",
            Self::SkipSlowlog => "skip_slowlog",
            Self::Fast => "fast",
            Self::NoAuth => "no_auth",
            Self::Movablekeys => "movablekeys",
            Self::NoMandatoryKeys => "no_mandatory_keys",
            Self::NoMulti => "no_multi",
            Self::AllowBusy => "allow_busy",
            Self::NoAsyncLoading => "no_async_loading",
        }
    }
}

/// Where the keys stand among the arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySpec {
    /// No key, and no need of the keyspace.
    None,
    /// Arguments `first` to `last` (negative: from the end), every `step`th; with the flags that
    /// COMMAND INFO gives of how the keys are used.
    Range {
        /// First key.
        first: u8,
        /// Last key; −1 is the last argument.
        last: i8,
        /// Distance between keys.
        step: u8,
        /// How they are used: `RO access`, `RW update`, ...
        usage: &'static [&'static str],
    },
    /// As many keys as the argument at `count` says, right behind it; before them, for the STORE
    /// forms, one that is written. A call whose count does not fit has no keys, and ends in an error.
    Counted {
        /// The key that is written; 0: none.
        destination: u8,
        /// Where the number of keys stands.
        count: u8,
        /// How the counted keys are used.
        usage: &'static [&'static str],
    },
    /// SORT: the first argument, and if it `stores` what stands behind STORE; what BY and GET name besides
    /// is told by the content of the first.
    Sorted {
        /// May it store?
        stores: bool,
    },
    /// GEORADIUS: the first argument, and behind each of some words a key that is written.
    Storing {
        /// The words.
        words: &'static [&'static str],
        /// The first argument that may be one of them.
        from: u8,
    },
    /// XREAD: the first half of the arguments behind STREAMS.
    Streams {
        /// The first argument that may be that word.
        from: u8,
    },
    /// MIGRATE: the third argument, or all that follow KEYS. Dispatch leaves the command to the connection.
    Migrated,
    /// The whole keyspace (SCAN, FLUSHALL, ...): it locks what it visits by itself.
    All,
}

impl KeySpec {
    /// A single key at this position.
    pub(crate) const fn one(position: u8, usage: &'static [&'static str]) -> Self {
        Self::Range {
            first: position,
            last: position as i8,
            step: 1,
            usage,
        }
    }
}

/// What the cluster does for a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Semantics {
    /// Answered by the node that has the connection.
    Local,
    /// Read with R.
    QuorumRead,
    /// Written with W.
    QuorumWrite,
    /// Read, changed and written at the key's seat.
    ReadModifyWrite,
    /// Asked of a covering set of partitions.
    Coverage,
    /// Done on every node.
    NodeWide,
}
